//! Moving the running bot to another community, on top of [`interbot_host::Migration`].

use std::path::{Path, PathBuf};
use std::sync::Arc;

use interbot::api::{Error, Event};
use interbot::client::Bot;
use interbot_host::Migration;
use tokio::sync::{Notify, mpsc, oneshot};

use super::log::Log;
use super::network::Network;
use super::relay;
use crate::config::{read_text, write_file};
use crate::error::Result;

/// The file in the data directory that describes the latest migration.
const REPORT_FILE: &str = "last-migration.txt";
/// An empty file that exists until a chat session has passed the report to the owners.
const UNREAD_FILE: &str = "last-migration.unread";

/// An invitation, and the channel for the result of starting to apply with it.
type Request = (String, oneshot::Sender<Result<()>>);

/// A handle with which clients ask for a migration.
#[derive(Clone)]
pub(crate) struct Migrator {
    data_dir: PathBuf,
    requests: mpsc::UnboundedSender<Request>,
    reported: Arc<Notify>,
}

impl Migrator {
    /// Applies to the invitation's community, in place of any earlier application.
    ///
    /// The request is queued at once. The future completes when the application has started.
    pub(crate) fn begin(&self, invitation: &str) -> impl Future<Output = Result<()>> + use<> {
        let (reply, outcome) = oneshot::channel();
        // If the bot has stopped, the reply is dropped.
        let _ = self.requests.send((invitation.into(), reply));
        async { outcome.await.unwrap_or_else(|_| Err(Error::stopped())) }
    }

    /// Returns the outcome of the latest migration that has succeeded or failed, if there is one.
    pub(crate) fn report(&self) -> Option<String> {
        read_text(&self.data_dir.join(REPORT_FILE)).ok()
    }

    /// Waits for a report that no earlier call has returned, even in an earlier process.
    pub(crate) async fn take_unread_report(&self) -> String {
        loop {
            self.reported.notified().await;
            if std::fs::remove_file(self.data_dir.join(UNREAD_FILE)).is_ok()
                && let Some(report) = self.report()
            {
                return report;
            }
        }
    }
}

/// The receiving end of a [`Migrator`].
pub(super) struct Applications {
    data_dir: PathBuf,
    network: Network,
    requests: mpsc::UnboundedReceiver<Request>,
    reported: Arc<Notify>,
}

pub(super) fn channel(data_dir: &Path, network: Network) -> (Migrator, Applications) {
    let (sender, requests) = mpsc::unbounded_channel();
    let reported = Arc::new(Notify::new());
    // The bot restarts after a migration, so there may already be a report.
    reported.notify_one();
    let migrator = Migrator {
        data_dir: data_dir.into(),
        requests: sender,
        reported: reported.clone(),
    };
    (
        migrator,
        Applications {
            data_dir: data_dir.into(),
            network,
            requests,
            reported,
        },
    )
}

impl Applications {
    /// Handles requests until another community has admitted `bot`.
    pub(super) async fn next_admitted(&mut self, bot: &Bot, log: &Log) -> Migration {
        let mut next = None;
        loop {
            let (invitation, reply) = match next.take() {
                Some(request) => request,
                None => self.next_request().await,
            };
            let network = self.network.clone();
            let configure = move |builder| network.for_dialling(builder);
            let migration =
                match Migration::start(&self.data_dir, bot, &invitation, configure).await {
                    Ok(migration) => migration,
                    Err(error) => {
                        log.notice(&format!("Cannot migrate: {error}."));
                        let _ = reply.send(Err(error));
                        continue;
                    }
                };
            let _ = std::fs::remove_file(self.data_dir.join(REPORT_FILE));
            let _ = reply.send(Ok(()));
            log.notice("Applying to another community. This bot stays in its current one until it is admitted.");
            let addresses = bot.status().await.map(|status| status.addresses);
            let warnings = [
                relay::invitation_warning(&self.network.settings, &invitation),
                relay::migration_warning(&addresses.unwrap_or_default(), &invitation),
            ];
            for warning in warnings.into_iter().flatten() {
                log.notice(&warning);
            }
            tokio::select! {
                outcome = follow(&migration, log) => match outcome {
                    Ok(()) => return migration,
                    Err(error) => self.report(&format!("This bot stays in its current community: {error}."), log),
                },
                request = self.next_request() => next = Some(request),
            }
            // The next application needs the staging directory.
            let _ = migration.bot().stop().await;
        }
    }

    async fn next_request(&mut self) -> Request {
        match self.requests.recv().await {
            Some(request) => request,
            None => std::future::pending().await,
        }
    }

    /// Stops the bot, switches its data directory to the new community, and saves the report.
    pub(super) async fn finish(&self, migration: Migration, log: &Log) -> Result<()> {
        self.report(&migration.finish().await?.to_string(), log);
        Ok(())
    }

    fn report(&self, outcome: &str, log: &Log) {
        log.notice(outcome);
        if let Err(error) = write_file(&self.data_dir, REPORT_FILE, outcome)
            .and_then(|()| write_file(&self.data_dir, UNREAD_FILE, ""))
        {
            log.notice(&format!("Cannot write {REPORT_FILE}: {error}."));
        }
        self.reported.notify_one();
    }
}

/// Logs the progress of an application until it has succeeded or failed.
async fn follow(migration: &Migration, log: &Log) -> Result<()> {
    let mut events = migration.bot().events();
    let mut admitted = std::pin::pin!(migration.admitted());
    loop {
        tokio::select! {
            outcome = &mut admitted => return outcome,
            Some(Ok(event)) = events.next() => {
                if let Event::JoinProgress(progress) = event {
                    log.notice(&progress.message);
                }
            }
        }
    }
}
