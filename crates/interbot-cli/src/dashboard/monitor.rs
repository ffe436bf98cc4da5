//! Keeps a snapshot current, also across restarts of the bot.
//!
//! Snapshots are also taken while nobody looks, so that the page can show what preceded a crash.
//! The list of decisions grows with the ledger, so those snapshots read only its new entries.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use interbot::api::{self, Error, ErrorKind, Event, JoinProgress, Proposal};
use interbot_host::control::Client;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::{Action, Outcome, Snapshot};
use crate::doctor::Reachability;
use crate::error::Result;
use crate::output::views;
use crate::session::{HUNG_HINT, connect};

/// Shorter than `RECOVERY_TIMEOUT`, so that a browser's wait includes an attempt.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// The interval between snapshots while no browser asks. An open page asks more often.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a browser waits for the recovery of a bot that is known not to respond.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// A bot that is frozen keeps its connections open, so only this timeout reveals it.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the 10 s for which a proposal or vote waits for its commit.
const ACTION_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval at which the bot dials its own addresses.
const REACHABILITY_INTERVAL: Duration = Duration::from_mins(5);

/// The dashboard's access to the bot.
pub(super) struct Monitor {
    data_dir: PathBuf,
    /// Asks the task for a new snapshot.
    demand: Arc<Notify>,
    snapshots: watch::Receiver<Snapshot>,
}

impl Monitor {
    /// Takes a first snapshot, and starts a task that refreshes it. Fails if no bot responds.
    pub(super) async fn start(data_dir: &Path) -> Result<Self> {
        let snapshot = take_snapshot(&connect(data_dir).await?, data_dir, None, None).await?;
        let (sender, snapshots) = watch::channel(snapshot);
        let demand = Arc::new(Notify::new());

        let dir = data_dir.to_owned();
        let task_demand = demand.clone();
        tokio::spawn(async move {
            let mut rejection = None;
            loop {
                let started_at = Instant::now();
                let Err(error) = follow(&dir, &task_demand, &sender, &mut rejection).await;
                // The end of an old connection proves nothing, as the bot may be running again.
                if error.kind == ErrorKind::Stopped && started_at.elapsed() > RECONNECT_DELAY {
                    continue;
                }

                let rejection = rejection.as_deref();
                sender.send_modify(|snapshot| snapshot.mark_out_of_date(&error, rejection));
                sleep(RECONNECT_DELAY).await;
            }
        });

        Ok(Self {
            data_dir: data_dir.into(),
            demand,
            snapshots,
        })
    }

    /// Returns a new snapshot or, if the bot does not respond, the latest one with that problem.
    pub(super) async fn snapshot(&self) -> watch::Ref<'_, Snapshot> {
        let mut updates = self.snapshots.clone();
        updates.mark_unchanged();
        self.demand.notify_one();

        // The first failure needs no limit here, because the task publishes its own timeout.
        let has_problem = updates.borrow().problem.is_some();
        let patience = match has_problem {
            true => RECOVERY_TIMEOUT,
            false => Duration::MAX,
        };
        let _ = timeout(patience, updates.changed()).await;
        self.snapshots.borrow()
    }

    /// Fails with [`ErrorKind::Timeout`] if the bot may have performed the action without replying.
    pub(super) async fn perform(&self, action: Action) -> Result<Outcome> {
        let client = connect(&self.data_dir).await?;
        let message = match timeout(ACTION_TIMEOUT, action.perform(&client)).await {
            Ok(Err(error)) if error.kind == ErrorKind::Stopped => "The bot has stopped.",
            Ok(result) => return result,
            Err(_) => "The bot does not respond.",
        };
        Err(Error::new(ErrorKind::Timeout, message))
    }
}

/// Publishes a snapshot on each `demand` or idle interval, until the connection to the bot fails.
///
/// Keeps `rejection` at the reason for which the bot's application to join has failed, if it has.
async fn follow(
    data_dir: &Path,
    demand: &Notify,
    sender: &watch::Sender<Snapshot>,
    rejection: &mut Option<String>,
) -> Result<Infallible> {
    let client = connect(data_dir).await?;

    // `interbot join` ends as soon as its application has failed, so no snapshot shows that.
    let observe = async {
        let mut events = client.subscribe(api::ObserveEvents::new()).await?;
        let reason =
            |progress: JoinProgress| views::has_failed(&progress).then_some(progress.message);
        *rejection = client
            .request(api::GetStatus::new())
            .await?
            .joining
            .and_then(reason);
        loop {
            if let Event::JoinProgress(progress) = events.next().await.ok_or_else(Error::stopped)? {
                *rejection = reason(*progress);
            }
        }
    };

    // Checking the reachability can take a minute, so it runs beside the refreshes, which use its
    // latest result.
    let latest = watch::Sender::new(None);
    let check = async {
        loop {
            latest.send_replace(Some(Reachability::check(&client).await?));
            sleep(REACHABILITY_INTERVAL).await;
        }
    };
    let refresh = async {
        loop {
            // The monitor has one receiver, and each waiting browser has another.
            let is_awaited = sender.receiver_count() > 1;
            let known = (!is_awaited).then(|| sender.borrow().known.clone());
            let reachability = latest.borrow().clone();
            let new = take_snapshot(&client, data_dir, reachability.as_ref(), known).await?;

            // A browser that has arrived meanwhile waits on for a full read, because the known
            // decisions have the names that their members had when they were read.
            sender.send_if_modified(|snapshot| {
                *snapshot = new;
                is_awaited
            });
            let _ = timeout(IDLE_INTERVAL, demand.notified()).await;
        }
    };

    tokio::select! {
        // The last events are read before the end of the connection is noticed.
        biased;
        failure = observe => failure,
        failure = check => failure,
        failure = refresh => failure,
    }
}

async fn take_snapshot(
    client: &Client,
    data_dir: &Path,
    reachability: Option<&Reachability>,
    known: Option<Vec<Proposal>>,
) -> Result<Snapshot> {
    let snapshot = Snapshot::take(client, data_dir, reachability, known);
    timeout(SNAPSHOT_TIMEOUT, snapshot).await.map_err(|_| {
        let seconds = SNAPSHOT_TIMEOUT.as_secs();
        let message = format!("the bot has not responded within {seconds} seconds");
        Error::new(ErrorKind::Timeout, message).with_hint(HUNG_HINT)
    })?
}
