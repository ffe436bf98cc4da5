//! Subcommands about the bot itself: its state, links and shutdown.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Subcommand;
use interbot::api::{self, ErrorKind};
use serde_json::json;
use serde_json::value::RawValue;

use crate::error::{Result, invalid};
use crate::output::{Output, count, escape_json, indent_json, millis, views};
use crate::session::{Session, connect};

/// The interval at which a starting or stopping bot is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long `stop` waits for the data directory to be released.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
/// How a former member that runs in a Rust program returns.
const EMBEDDED_RETURN: &str =
    "This bot runs in a Rust program, which takes the invitation in `Builder::create_or_join`.";

#[derive(Subcommand)]
pub(crate) enum StatusVerb {
    /// Show the state of the bot and its community
    Status,
    /// Wait until the bot runs, is a member and has its neighbours' data
    ///
    /// Its neighbours are the members that it has links with. They may be catching up themselves,
    /// and writes may still be on their way, so a ready bot can lack data. It is also ready if
    /// synchronising makes no progress for 10 seconds, or takes 10 minutes.
    Ready {
        /// Fail after this time, such as 30s [default: no limit]
        #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
        timeout: Option<Duration>,
    },
    /// Print proposals, votes, warnings and other events as they happen
    Events {
        /// Exit after this number of events
        #[arg(short = 'n', long)]
        count: Option<u64>,
    },
    /// List the bot's links, with their state and traffic
    Peers,
    /// Store a member's address, and keep a link with it
    Connect {
        /// The member's name, id, or the start of its id
        member: String,
        /// Its address
        #[arg(value_name = "HOST:PORT")]
        address: String,
    },
    /// Close the links with a member, and undo `connect`
    Disconnect {
        /// The member's name, id, or the start of its id
        member: String,
    },
    /// Stop waiting for other members after a restore or a change of the clock
    ///
    /// Read `interbot doctor` first. If an absent member has later decisions than a restored sole
    /// voter, the community forks. If the clock is slow, the bot's entries get wrong dates for good.
    Resume,
    /// Print the bot's metrics in Prometheus' text format
    Metrics,
    /// Send one JSON-RPC request, and print its result
    Rpc {
        /// The name of the method; `rpc.discover` lists all
        method: String,
        /// The parameters as a JSON object
        #[arg(default_value = "{}")]
        params: String,
    },
    /// Stop the bot, and wait until it has released its data directory
    Stop,
}

impl StatusVerb {
    pub(crate) async fn execute(self, data_dir: &Path, output: Output) -> Result<()> {
        // `ready` also waits for the bot to start, so it must not fail for lack of a connection.
        if let Self::Ready { timeout } = self {
            return wait_until_ready(data_dir, timeout, output).await;
        }

        let session = Session::connect(data_dir, output).await?;
        match self {
            // This was handled above.
            Self::Ready { .. } => Ok(()),
            Self::Status => {
                // A bot without a ledger has no health report.
                let health = session.request(api::GetHealth::new()).await.ok();
                // Only a bot that this program runs has the methods for a move.
                let report = session.client.call("migration_report", json!({})).await;
                let is_embedded = report.map(|_: Option<String>| ()).is_err();
                session
                    .show(api::GetStatus::new(), |status| {
                        let table = views::status(status, health.as_ref()).to_string();
                        match is_embedded && !status.is_member && status.joining.is_none() {
                            true => format!("{}\n{EMBEDDED_RETURN}", table.trim_end()),
                            false => table,
                        }
                    })
                    .await
            }
            Self::Events { count } => {
                // `follow` prints each event, and then calls the closure, which has nothing to add.
                session
                    .follow(api::Events::new(), count, async |_| Ok(()))
                    .await
            }
            Self::Peers => {
                session
                    .show(api::ListPeers::new(), |peers| {
                        views::peers(peers).to_string()
                    })
                    .await
            }
            Self::Connect { member, address } => {
                // The bot stores an address without knowing its syntax, so reject a mistyped one
                // here.
                interbot_host::check_address(&address)?;
                session
                    .show(api::Connect::new(member, address), |()| {
                        "The link is open.".into()
                    })
                    .await
            }
            Self::Disconnect { member } => session.perform(api::Disconnect::new(member)).await,
            Self::Resume => {
                session.show(api::Resume::new(), describe_resume).await?;
                // The bot may still be paused. If it waits because of both a restore and its clock,
                // one request ends only the first wait.
                if let Some(paused) = session.request(api::GetStatus::new()).await?.paused {
                    output.warning(&paused);
                }
                Ok(())
            }
            Self::Metrics => {
                session
                    .show(api::GetMetrics::new(), |metrics| {
                        metrics.to_prometheus().trim_end().into()
                    })
                    .await
            }
            Self::Rpc { method, params } => call(&session, &method, &params).await,
            Self::Stop => stop(&session, data_dir).await,
        }
    }
}

/// Sends one JSON-RPC request. The parameters and the result stay JSON text, so that their numbers
/// are not converted.
async fn call(session: &Session, method: &str, params: &str) -> Result<()> {
    let not_json = |error| invalid(format_args!("the parameters are not JSON: {error}"));
    serde_json::from_str::<&RawValue>(params).map_err(not_json)?;

    // A request must be one line. Valid JSON has line breaks only between tokens, so after the
    // check above, replacing them changes no value.
    let params = RawValue::from_string(params.replace('\n', " ")).map_err(not_json)?;

    let result: Box<RawValue> = session.client.call(method, params).await?;
    session
        .output
        .print(&result, || escape_json(&indent_json(&result)))
}

/// Stops the bot, and waits until it has released `data_dir`.
async fn stop(session: &Session, data_dir: &Path) -> Result<()> {
    let stopped = match session.request(api::Stop::new()).await {
        // A program that embeds the bot may exit before the response is written.
        Err(error) if error.kind == ErrorKind::Stopped => Ok(()),
        result => result,
    };

    // The bot closes its socket after it has unlocked the directory, so a failure to connect shows
    // that the directory is free.
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while connect(data_dir).await.is_ok() && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    stopped?;
    session.output.print(&json!(null), String::new)
}

fn describe_resume(report: &api::ResumeReport) -> String {
    if report.was_restored {
        return "This bot no longer waits for other members.".into();
    }
    let redated = count(report.redated_entries, "entry", "entries");
    let set_aside = count(report.set_aside_entries, "entry", "entries");
    match (report.redated_entries, report.set_aside_entries) {
        (0, 0) => "This bot was not waiting. Nothing has changed.".into(),
        (_, 0) => format!("Dated {redated} to the present."),
        _ => format!(
            "Dated {redated} to the present, and set aside {set_aside} that this bot cannot sign. \
             Ask the other owners to check their clocks, and to run `interbot doctor`."
        ),
    }
}

async fn wait_until_ready(
    data_dir: &Path,
    timeout: Option<Duration>,
    output: Output,
) -> Result<()> {
    let start = Instant::now();
    let remaining = || timeout.map(|timeout| timeout.saturating_sub(start.elapsed()));

    // The bot may not have started yet.
    let session = loop {
        match Session::connect(data_dir, output).await {
            Err(error)
                if error.kind == ErrorKind::Stopped && remaining() != Some(Duration::ZERO) =>
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => break result?,
        }
    };

    let ready = session.perform(api::Ready::new().with_timeout_ms(remaining().map(millis)));
    let timeout = remaining().unwrap_or(Duration::MAX);
    session.unless_hung(timeout, ready).await
}
