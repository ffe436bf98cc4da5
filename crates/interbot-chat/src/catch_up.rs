//! What a bot must know before it imports. Every interface asks here.
//!
//! An import skips the keys that exist, but a bot cannot skip a key that only another member has.
//! Suppose that Ann's bot has the key `rust`, and is off while Bob's imports it:
//!
//! - Two counters add up, so a score of 100 becomes 200. Bob's bot therefore [refuses](catch_up).
//! - Of two values, the later one wins. Bob's bot therefore [dates its value back](dating).
//!
//! A reader cannot write, so nothing waits for one.

use std::time::Duration;

use interbot::UnixMillis;
use interbot::api::{self, Error, ErrorKind, Member, MemberStatus, MergeKind, Presence, SyncPhase};
use interbot::client::Requester;

/// How long an import waits for the other members, unless its caller chooses a time.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Long enough for a bot that has just asked the members about its data to ask again, after 10.5 s.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(12);
const POLL_INTERVAL_MS: u64 = 200;

/// Whose data a bot must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Requirement {
    /// That of the members that it can reach.
    Synchronised,
    /// That of every member that can write, as confirmed by [`api::CompareData`].
    AllWriters,
}

impl Requirement {
    /// Returns the requirement for an import into a namespace of this `kind`.
    #[must_use]
    pub const fn of(kind: MergeKind) -> Self {
        match kind {
            MergeKind::Counter => Self::AllWriters,
            _ => Self::Synchronised,
        }
    }
}

/// The date that an import gives to the values that have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dating {
    /// The present time, so that a removal with a dated cutoff can undo the import.
    Present,
    /// An old date, so that they lose to the values that this bot lacks.
    Back {
        /// The latest such date. All members that can write were seen at this time or later.
        latest: UnixMillis,
    },
}

/// Waits until `bot` meets `requirement`. Before each pause, `on_wait` gets the [`obstacle`].
///
/// # Errors
///
/// Fails with [`ErrorKind::Unavailable`] after `timeout`, and at once with
/// [`ErrorKind::UnsupportedVersion`] if the bot is outdated. The message is the obstacle.
pub async fn catch_up(
    bot: &impl Requester,
    requirement: Requirement,
    timeout: Duration,
    mut on_wait: impl FnMut(&str),
) -> Result<(), Error> {
    let start = bot.request(api::GetTime::new()).await?.instant;

    while let Some(obstacle) = obstacle(bot, requirement).await? {
        // Waiting cannot help a bot that needs an upgrade.
        if bot.request(api::GetStatus::new()).await?.is_outdated() {
            return Err(Error::new(ErrorKind::UnsupportedVersion, obstacle)
                .with_hint("nothing was written; upgrade, restart the bot and try again"));
        }
        if bot.request(api::GetTime::new()).await?.instant.since(start) >= timeout {
            let advice = match requirement {
                Requirement::Synchronised => "try again when another member is online, or use",
                Requirement::AllWriters => {
                    "try again when those members are online, or, if none has these counters, use"
                }
            };
            return Err(
                Error::new(ErrorKind::Unavailable, obstacle).with_hint(format!(
                    "nothing was written; {advice} --no-wait (in a program, `no_wait`)"
                )),
            );
        }

        on_wait(&obstacle);
        bot.request(api::Sleep::new(POLL_INTERVAL_MS)).await?;
    }
    Ok(())
}

/// Decides the date of an import's undated values. Call it once for the whole import.
///
/// If all members that can write are online, it waits for them to confirm the bot's data, for at
/// most `timeout` or 12 s. Before each pause, `on_wait` gets the [`obstacle`].
///
/// # Errors
///
/// Returns an error if the bot has stopped.
pub async fn dating(
    bot: &impl Requester,
    timeout: Duration,
    on_wait: impl FnMut(&str),
) -> Result<Dating, Error> {
    let writers = other_writers(bot).await?;
    let are_all_online = writers.iter().all(|it| it.presence == Presence::Online);
    let timeout = match are_all_online {
        true => timeout.min(CONFIRMATION_WAIT),
        false => Duration::ZERO,
    };

    match catch_up(bot, Requirement::AllWriters, timeout, on_wait).await {
        Ok(()) => Ok(Dating::Present),
        Err(error) if error.kind == ErrorKind::Stopped => Err(error),
        Err(_) => {
            // `None` is the least option, so a member that was never seen leaves only the date 0.
            let earliest = writers.iter().map(|it| it.last_seen).min().flatten();
            let latest = earliest.unwrap_or(UnixMillis(0));
            Ok(Dating::Back { latest })
        }
    }
}

/// Returns the reason why `bot` may lack data, or `None` if it meets `requirement`.
///
/// # Errors
///
/// Returns an error if the bot has stopped.
pub async fn obstacle(
    bot: &impl Requester,
    requirement: Requirement,
) -> Result<Option<String>, Error> {
    let status = bot.request(api::GetStatus::new()).await?;
    let because = |cause: &str| Ok(Some(format!("this bot has not caught up: {cause}")));
    if !status.is_member {
        return because("it is not a member");
    }
    if status.is_outdated() {
        return because("it needs an upgrade of interbot");
    }

    let mut writers = other_writers(bot).await?;
    let phase = status.data.phase;
    if writers.is_empty() && (status.members == 1 || phase == SyncPhase::NoPeers) {
        // A restored bot may only seem to be the only one that writes.
        return match status.paused {
            Some(_) => because("it has paused, which `interbot doctor` explains"),
            None => Ok(None),
        };
    }

    if requirement == Requirement::AllWriters {
        // A confirmation counts for some seconds, in which this bot must get that member's writes.
        // Without a link it gets none.
        if phase != SyncPhase::NoPeers {
            let unconfirmed = bot.request(api::CompareData::new()).await?;
            writers.retain(|writer| unconfirmed.iter().any(|it| it.id == writer.id));
        }
        if !writers.is_empty() {
            let names = Vec::from_iter(writers.iter().map(label)).join(", ");
            return because(&format!("it has no confirmation of its data from {names}"));
        }
    }

    match phase {
        SyncPhase::Synchronised => Ok(None),
        SyncPhase::NoPeers => because("it cannot reach another member"),
        _ => because("it is still synchronising"),
    }
}

/// Returns the other members that can write.
async fn other_writers(bot: &impl Requester) -> Result<Vec<Member>, Error> {
    let local = bot.request(api::GetStatus::new()).await?.bot.id;
    let mut members = bot.request(api::ListMembers::new()).await?;
    members.retain(|it| it.id != local && it.status != Some(MemberStatus::Reader));
    Ok(members)
}

fn label(member: &Member) -> String {
    match &*member.name {
        "" => member.id.short(),
        name => format!("{name} ({})", member.id.short()),
    }
}
