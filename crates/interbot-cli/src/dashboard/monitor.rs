//! Takes snapshots when a browser asks for them, also across restarts of the bot.
//!
//! A snapshot reads every decision in the ledger, so none is taken while nobody looks.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use interbot::api::{Error, ErrorKind};
use interbot_host::control::Client;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::{Action, Outcome, Snapshot};
use crate::doctor::{Finding, Reachability};
use crate::error::Result;
use crate::session::connect;

const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// A bot that is frozen keeps its connections open, so only this timeout reveals it.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the 10 s for which a proposal or vote waits for its commit.
const ACTION_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval at which the bot dials its own addresses.
const REACHABILITY_INTERVAL: Duration = Duration::from_secs(5 * 60);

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
        let snapshot = take_snapshot(&connect(data_dir).await?, data_dir, None).await?;
        let (sender, snapshots) = watch::channel(snapshot);
        let demand = Arc::new(Notify::new());

        let dir = data_dir.to_owned();
        let task_demand = demand.clone();
        tokio::spawn(async move {
            loop {
                let Err(error) = follow(&dir, &task_demand, &sender).await;
                let problem = Finding::failed(format_args!("Out of date: {error}. Reconnecting."))
                    .advise("if the bot has stopped, start it with `interbot run`");
                sender.send_modify(|snapshot| snapshot.problem = Some(problem));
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
        // This fails only if the task has ended, which it never does.
        let _ = updates.changed().await;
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

/// Publishes a snapshot on each `demand`, until the connection to the bot fails.
async fn follow(
    data_dir: &Path,
    demand: &Notify,
    sender: &watch::Sender<Snapshot>,
) -> Result<Infallible> {
    let client = connect(data_dir).await?;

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
            demand.notified().await;
            let reachability = latest.borrow().clone();
            sender.send_replace(take_snapshot(&client, data_dir, reachability.as_ref()).await?);
        }
    };

    tokio::select! {
        failure = check => failure,
        failure = refresh => failure,
    }
}

async fn take_snapshot(
    client: &Client,
    data_dir: &Path,
    reachability: Option<&Reachability>,
) -> Result<Snapshot> {
    let snapshot = Snapshot::take(client, data_dir, reachability);
    timeout(SNAPSHOT_TIMEOUT, snapshot).await.map_err(|_| {
        let seconds = SNAPSHOT_TIMEOUT.as_secs();
        let message = format!("the bot has not responded within {seconds} seconds");
        Error::new(ErrorKind::Timeout, message)
    })?
}
