//! A connection to the running bot, for the subcommands that are its clients.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use interbot::api::{Error, ErrorKind, Event, GetTime, Method};
use interbot_host::control::Client;
use tokio::time;

use crate::error::{Context, Result};
use crate::interrupt::cancel_on_interrupt;
use crate::output::{Output, describe_event};

/// How often a command that has outlasted its timeout checks that the bot still responds.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the bot may take to respond to such a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The advice for a bot that is running, but does not respond.
pub(crate) const HUNG_HINT: &str =
    "check whether its process is suspended, or its computer overloaded";

/// The running bot, and the format in which its responses are printed.
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) output: Output,
    pub(crate) data_dir: PathBuf,
}

/// Connects to the control socket in `data_dir`. Fails with [`ErrorKind::Stopped`] if no bot is
/// running there.
pub(crate) async fn connect(data_dir: &Path) -> Result<Client> {
    let shown = data_dir.display();
    match Client::connect(data_dir).await {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
            ) =>
        {
            let hint = if crate::keys::path(data_dir).exists() {
                // A bot that is started by hand would lock out the application that it belongs to.
                "start the application or service that runs it; only if it ran on its own, use \
                 `interbot run`"
            } else {
                "start one with `interbot create` or `interbot join`, or check --data-dir"
            };
            Err(
                Error::new(ErrorKind::Stopped, format!("no bot is running in {shown}"))
                    .with_hint(hint),
            )
        }
        result => result
            .context(format_args!("cannot connect to the bot in {shown}"))
            .map_err(|error| {
                error.with_hint("run this command as the user that owns the data directory")
            }),
    }
}

impl Session {
    pub(crate) async fn connect(data_dir: &Path, output: Output) -> Result<Self> {
        let client = connect(data_dir).await?;
        cancel_on_interrupt(client.clone(), output);
        Ok(Self {
            client,
            output,
            data_dir: data_dir.into(),
        })
    }

    pub(crate) async fn request<M: Method>(&self, params: M) -> Result<M::Output> {
        self.client.request(params).await
    }

    /// Runs a `command` that has the option `--timeout`. Fails with [`ErrorKind::Timeout`] if the
    /// bot hangs when that `timeout` has passed, or later.
    ///
    /// The command keeps the timeout itself while the bot responds, and can then explain it. It may
    /// also have work left after its wait, as an import has, so it is not simply cut off.
    pub(crate) async fn unless_hung(
        &self,
        timeout: Duration,
        command: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let hang = async {
            time::sleep(timeout).await;
            // The bot answers this request without waiting for its disk or for other members.
            let probe = || time::timeout(PROBE_TIMEOUT, self.request(GetTime::new()));
            while probe().await.is_ok() {
                time::sleep(PROBE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            result = command => result,
            () = hang => Err(Error::new(ErrorKind::Timeout, "the bot does not respond")
                .with_hint(HUNG_HINT)),
        }
    }

    /// Sends a request, and prints its result as JSON or as the text that `format` returns.
    pub(crate) async fn show<M: Method>(
        &self,
        params: M,
        format: impl FnOnce(&M::Output) -> String,
    ) -> Result<()> {
        let result = self.request(params).await?;
        self.output.print(&result, || format(&result))
    }

    /// Sends a request whose success needs no comment.
    pub(crate) async fn perform<M: Method>(&self, params: M) -> Result<()> {
        self.show(params, |_| String::new()).await
    }

    /// Opens a subscription, prints its events, and calls `after` with each. Returns after `count`
    /// events, if that is given, or when the reader has closed the pipe. Fails with
    /// [`ErrorKind::Stopped`] if the subscription ends first.
    pub(crate) async fn follow<M: Method>(
        &self,
        params: M,
        count: Option<u64>,
        mut after: impl AsyncFnMut(&Event) -> Result<()>,
    ) -> Result<()> {
        let mut events = self.client.subscribe(params).await?;
        self.output
            .note("Waiting for events. Press Ctrl-C to stop.");
        for _ in 0..count.unwrap_or(u64::MAX) {
            let event = events.next().await.ok_or_else(Error::stopped)?;
            let text = || describe_event(&event).unwrap_or_default();
            match self.output.try_print(&event, text) {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
                result => result.context("cannot write to standard output")?,
            }
            after(&event).await?;
        }
        Ok(())
    }
}
