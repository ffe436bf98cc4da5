//! Moving the running bot to another community, on top of [`interbot_host::Migration`].

use std::path::{Path, PathBuf};
use std::sync::Arc;

use interbot::CommunityId;
use interbot::api::{Error, ErrorKind};
use interbot::client::Bot;
use interbot_chat::{migration_failure, migration_notice};
use interbot_host::{Migration, MigrationOutcome, parse_invitation, wait_for_admission};
use tokio::sync::{Notify, mpsc, oneshot};

use super::log::Log;
use super::network::Network;
use super::relay;
use crate::error::{Context, Result};
use crate::files::{read_text, replace_file};

/// The file in the data directory that describes the latest migration.
const REPORT_FILE: &str = "last-migration.txt";
/// An empty file that exists until a chat session has passed the report to the owners.
const UNREAD_FILE: &str = "last-migration.unread";
/// A file with the id of the community that the bot applies to, until the outcome is reported.
const PENDING_FILE: &str = "last-migration.pending";

/// Returns the latest report of the bot in `data_dir`, if it is moving away from `community`.
pub(crate) fn pending_report(data_dir: &Path, community: &str) -> Option<String> {
    let is_moving = read_text(&data_dir.join(PENDING_FILE)).is_ok_and(|to| to != community);
    is_moving.then(|| read_text(&data_dir.join(REPORT_FILE)).ok())?
}

/// A client's request for a migration.
struct Request {
    invitation: String,
    force: bool,
    /// The channel for the result of starting to apply.
    reply: oneshot::Sender<Result<&'static str>>,
}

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
    /// The request is queued at once. The future completes when the application has started, and
    /// says what becomes of the data.
    pub(crate) fn begin(
        &self,
        invitation: &str,
        force: bool,
    ) -> impl Future<Output = Result<&'static str>> + use<> {
        let (reply, outcome) = oneshot::channel();
        // If the bot has stopped, the reply is dropped.
        let _ = self.requests.send(Request {
            invitation: invitation.into(),
            force,
            reply,
        });
        async { outcome.await.unwrap_or_else(|_| Err(Error::stopped())) }
    }

    /// Returns `true` if the latest migration is to `community`, and has no outcome yet.
    pub(super) fn is_applying_to(&self, community: CommunityId) -> bool {
        read_text(&self.data_dir.join(PENDING_FILE)).is_ok_and(|id| id == community.to_string())
    }

    /// Returns the outcome of the latest migration, or what delays it.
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

    /// Reports the outcome of a migration that was under way when the bot last stopped.
    async fn conclude_pending(&self, bot: &Bot, log: &Log) {
        let Ok(community) = read_text(&self.data_dir.join(PENDING_FILE)) else {
            return;
        };

        // If the bot is not in the new community, it has stopped before the move. Otherwise it may
        // still be waiting for its admission.
        let outcome = async {
            if bot.status().await?.community != community {
                let message = "the move was interrupted, because the bot stopped";
                return Err(Error::new(ErrorKind::InvalidState, message).with_hint(
                    "use the same invitation again, or ask that community to remove this bot if \
                     it has admitted it",
                ));
            }
            wait_for_admission(bot, |delay| self.publish(delay, log)).await
        };

        match outcome.await {
            Ok(()) => self.conclude(
                "The community has admitted this bot. If it has moved there, its old community \
                 may still list it.",
                log,
            ),
            // The file stays, so the next start reports the outcome.
            Err(error) if error.kind == ErrorKind::Stopped => {}
            Err(error) => self.conclude(&migration_failure(&error), log),
        }
    }

    fn conclude(&self, outcome: &str, log: &Log) {
        self.publish(outcome, log);
        let _ = std::fs::remove_file(self.data_dir.join(PENDING_FILE));
    }

    /// Passes a report to the log, to `interbot migrate` and to a chat session.
    fn publish(&self, report: &str, log: &Log) {
        log.notice(report);
        if let Err(error) = replace_file(&self.data_dir, REPORT_FILE, report)
            .and_then(|()| replace_file(&self.data_dir, UNREAD_FILE, ""))
        {
            log.notice(&format!("Cannot write {REPORT_FILE}: {error}."));
        }
        self.reported.notify_one();
    }
}

/// The receiving end of a [`Migrator`].
pub(super) struct Applications {
    network: Network,
    requests: mpsc::UnboundedReceiver<Request>,
    migrator: Migrator,
}

pub(super) fn channel(data_dir: &Path, network: Network) -> (Migrator, Applications) {
    let (sender, requests) = mpsc::unbounded_channel();
    let migrator = Migrator {
        data_dir: data_dir.into(),
        requests: sender,
        reported: Arc::default(),
    };
    // The bot restarts after a migration, so there may already be a report.
    migrator.reported.notify_one();
    (
        migrator.clone(),
        Applications {
            network,
            requests,
            migrator,
        },
    )
}

impl Applications {
    /// Handles requests to migrate until a community has admitted `bot`, and returns that
    /// migration.
    pub(super) async fn next_admitted(&mut self, bot: &Bot, log: &Log) -> Migration {
        let migrator = &self.migrator;

        // First report on a migration of an earlier run, unless a new request supersedes it. A
        // request that is already queued goes first. `next` is the request to handle, or `None` if
        // one must be awaited.
        let mut next = tokio::select! {
            biased;
            request = self.requests.recv() => request,
            () = migrator.conclude_pending(bot, log) => None,
        };

        loop {
            let Some(Request {
                invitation,
                force,
                reply,
            }) = next.take()
            else {
                // This never yields `None`, because `migrator` holds a sender.
                next = self.requests.recv().await;
                continue;
            };

            let (migration, notice) = match self.apply(bot, &invitation, log).await {
                Ok(started) => started,
                Err(error) => {
                    // The requester may not be waiting for the reply, so the failure is also
                    // published as a report.
                    migrator.conclude(&migration_failure(&error), log);
                    let _ = reply.send(Err(error));
                    continue;
                }
            };
            let _ = reply.send(Ok(notice));

            // Wait for the admission, and publish what delays it. A failure or a newer request ends
            // this application.
            tokio::select! {
                outcome = migration.admitted(|delay| migrator.publish(delay, log)) => match outcome {
                    Ok(()) => return migration.with_force(force),
                    Err(error) => migrator.conclude(&migration_failure(&error), log),
                },
                request = self.requests.recv() => next = request,
            }
            // The application runs in a second node, which must stop before the next one can start.
            migration.cancel().await;
        }
    }

    /// Starts an application, and returns it with the notice of what becomes of the data.
    async fn apply(
        &self,
        bot: &Bot,
        invitation: &str,
        log: &Log,
    ) -> Result<(Migration, &'static str)> {
        let dir = &self.migrator.data_dir;
        let status = bot.status().await?;
        let _ = replace_file(dir, REPORT_FILE, "The bot is applying.");
        let parsed = parse_invitation(invitation)?;
        let notice = migration_notice(&status, &parsed);
        log.notice(notice);

        // If the bot stops during the move, this file lets the next start report the outcome.
        let community = parsed.community().to_string();
        replace_file(dir, PENDING_FILE, &community)
            .context(format_args!("cannot write {PENDING_FILE}"))?;

        let warnings = [
            relay::invitation_warning(&self.network.settings, invitation),
            relay::migration_warning(&status.addresses, invitation),
        ];
        for warning in warnings.into_iter().flatten() {
            log.notice(&warning);
        }

        let network = self.network.clone();
        let configure = move |builder| network.for_dialling(builder);
        let migration = Migration::start(dir, bot, invitation, configure).await?;
        Ok((migration, notice))
    }

    /// Stops the bot, moves it, and reports the outcome. The bot can then start in either case.
    ///
    /// Returns `true` if its owner has cancelled the move by stopping it.
    pub(super) async fn finish(&self, migration: Migration, log: &Log) -> bool {
        let report = "The bot is admitted, and moves once its old community has its data.";
        let _ = replace_file(&self.migrator.data_dir, REPORT_FILE, report);
        let result = migration.finish().await;
        match &result {
            // The outcome follows after the restart.
            Ok(report) if report.outcome == MigrationOutcome::Reapplying => {}
            Ok(report) => self.migrator.conclude(&report.to_string(), log),
            Err(error) => self.migrator.conclude(&migration_failure(error), log),
        }
        result.is_err_and(|error| error.kind == ErrorKind::Stopped)
    }
}
