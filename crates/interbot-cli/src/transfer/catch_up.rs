//! Waiting until the bot knows which keys exist.

use std::time::{Duration, Instant};

use clap::Args;
use interbot::api::{self, Error, ErrorKind, SyncPhase};

use crate::error::Result;
use crate::output::{escape, labels};
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A shorter wait is normal, and is not mentioned.
const QUIET_WAIT: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(super) struct CatchUpArgs {
    /// How long to wait for the bot to catch up with its neighbours
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = humantime::parse_duration)]
    pub(super) timeout: Duration,
    /// Import even if the bot has not caught up. Undated rows then replace the other members'
    /// values, and their counters are doubled
    #[arg(long, conflicts_with = "timeout")]
    no_wait: bool,
}

/// What the bot must know.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Requirement {
    /// The data of its neighbours, which an undated value would overwrite.
    Synchronised,
    /// The data of all members, because imported counters add to theirs.
    AllMembers,
}

impl CatchUpArgs {
    /// Waits until the bot meets `requirement`. With `--no-wait`, it only warns if the bot does
    /// not.
    ///
    /// Fails with [`ErrorKind::Unavailable`] on a timeout, and at once with
    /// [`ErrorKind::UnsupportedVersion`] if the bot is outdated.
    pub(super) async fn wait(&self, session: &Session, requirement: Requirement) -> Result<()> {
        let start = Instant::now();
        let mut is_announced = false;

        while let Some(obstacle) = obstacle(session, requirement).await? {
            if self.no_wait {
                session.output.warning(&obstacle);
                break;
            }

            // Waiting cannot help a bot that needs an upgrade.
            if session.request(api::GetStatus::new()).await?.is_outdated() {
                return Err(Error::new(ErrorKind::UnsupportedVersion, obstacle)
                    .with_hint("nothing was written; upgrade, restart the bot and try again"));
            }
            if start.elapsed() >= self.timeout {
                let hint = match requirement {
                    Requirement::Synchronised => {
                        "nothing was written; try again when another member is online, or add --no-wait"
                    }
                    Requirement::AllMembers => {
                        "nothing was written; try again when all members are online, or add --no-wait if none has these counters"
                    }
                };
                return Err(Error::new(ErrorKind::Unavailable, obstacle).with_hint(hint));
            }

            if start.elapsed() >= QUIET_WAIT && !is_announced {
                is_announced = true;
                // The obstacle can contain the names of other members.
                let message = escape(&format!("Waiting, because {obstacle}."));
                session.output.note(&message);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Returns the reason why the bot may lack data, or `None` if it meets `requirement`.
pub(super) async fn obstacle(
    session: &Session,
    requirement: Requirement,
) -> Result<Option<String>> {
    let status = session.request(api::GetStatus::new()).await?;
    let cause = match status.data.phase {
        _ if !status.is_member => "it is not a member".into(),
        _ if status.is_outdated() => "it needs an upgrade of interbot".into(),
        // The only member counts as synchronised, but a restored one may only seem to be alone.
        _ if status.members == 1 && status.paused.is_some() => {
            "it has paused, which `interbot doctor` explains".into()
        }
        SyncPhase::Synchronised if requirement == Requirement::Synchronised => return Ok(None),
        SyncPhase::Synchronised => {
            let unconfirmed = session.request(api::CompareData::new()).await?;
            if unconfirmed.is_empty() {
                return Ok(None);
            }
            format!(
                "it has no confirmation of its data from {}",
                labels(&unconfirmed)
            )
        }
        SyncPhase::NoPeers => "it cannot reach another member".into(),
        _ => String::from("it is still synchronising"),
    };
    Ok(Some(format!("this bot has not caught up: {cause}")))
}
