//! Keeps a snapshot up to date, also across restarts of the bot.

use std::path::{Path, PathBuf};
use std::time::Duration;

use interbot::api::{self, Error, Event};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::{Action, Outcome, Snapshot};
use crate::error::Result;
use crate::output::{Table, Tone, describe_event, now, time};
use crate::session::connect;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of events that are kept.
const MAX_EVENTS: usize = 200;

/// A dashboard's access to the bot.
#[derive(Clone)]
pub(super) struct Monitor {
    data_dir: PathBuf,
    pub(super) snapshots: watch::Receiver<Snapshot>,
}

impl Monitor {
    /// Takes a first snapshot, and starts a task that refreshes it. Fails if no bot is running.
    pub(super) async fn start(data_dir: &Path) -> Result<Self> {
        let events = Table::new(&[], "Nothing has happened since the dashboard started.", []);
        let mut snapshot = Snapshot {
            events,
            ..Snapshot::default()
        };
        snapshot.refresh(&connect(data_dir).await?).await?;
        let (sender, snapshots) = watch::channel(snapshot.clone());
        let dir = data_dir.to_owned();
        tokio::spawn(async move {
            loop {
                let Err(error) = follow(&dir, &mut snapshot, &sender).await;
                snapshot.problem =
                    Some(Tone::Bad.cell(format!("Out of date: {error}. Reconnecting.")));
                sender.send_replace(snapshot.clone());
                tokio::time::sleep(REFRESH_INTERVAL).await;
            }
        });
        Ok(Self {
            data_dir: data_dir.into(),
            snapshots,
        })
    }

    pub(super) async fn perform(&self, action: Action) -> Result<Outcome> {
        action.perform(&connect(&self.data_dir).await?).await
    }
}

/// Publishes snapshots until the connection to the bot fails.
async fn follow(
    data_dir: &Path,
    snapshot: &mut Snapshot,
    sender: &watch::Sender<Snapshot>,
) -> Result<std::convert::Infallible> {
    let client = connect(data_dir).await?;
    let mut events = client.subscribe(api::Events {}).await?;
    let mut ticks = tokio::time::interval(REFRESH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            event = events.next() => record(&mut snapshot.events, &event.ok_or_else(Error::stopped)?),
            _ = ticks.tick() => {
                snapshot.refresh(&client).await?;
                sender.send_replace(snapshot.clone());
            }
        }
    }
}

fn record(events: &mut Table, event: &Event) {
    if let Some(text) = describe_event(event) {
        let tone = if matches!(event, Event::Warning(_)) {
            Tone::Warning
        } else {
            Tone::Normal
        };
        events
            .rows
            .insert(0, vec![Tone::Muted.cell(time(now())), tone.cell(text)]);
        events.rows.truncate(MAX_EVENTS);
    }
}
