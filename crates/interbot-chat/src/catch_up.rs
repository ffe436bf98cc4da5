//! Decides whether a bot has the other members' data. An import fails if it does not get it in time,
//! whereas a [session](crate::Chat::catch_up) then goes ahead.
//!
//! An import skips the keys that exist, but a bot cannot skip a key that only another member has.
//! Suppose that Ann's bot has the key `rust`, and is off while Bob's imports it:
//!
//! - Two counters add up, so a score of 100 becomes 200. Bob's bot therefore [refuses](catch_up).
//! - Of two values, the later one wins. Bob's bot therefore [dates its value back](dating).
//!
//! A reader cannot write, so nothing waits for one.

use std::fmt;
use std::time::Duration;

use interbot::UnixMillis;
use interbot::api::{self, Error, ErrorKind, Member, MemberStatus, MergeKind, Presence, SyncPhase};
use interbot::client::Requester;

/// How long an import waits for the other members, unless its caller chooses a time.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Long enough for a bot that has just asked the members about its data to ask again, after 10.5 s.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(12);
pub(crate) const POLL_INTERVAL_MS: u64 = 200;

/// The age that an import gives an undated row which must lose to the writes of other members: 50
/// years. With a fixed date, the records of two imports into one log would be interleaved.
pub const BACKDATING_MS: u64 = 50 * YEAR_MS;
const YEAR_MS: u64 = 365 * 86_400_000;

/// Returns `true` if `date` is so old that an import has made it up. Do not show such a date.
#[must_use]
pub const fn is_dated_back(date: UnixMillis, now: UnixMillis) -> bool {
    // The importing bot's clock may be ahead of this one.
    date.0 <= now.0.saturating_sub(BACKDATING_MS - YEAR_MS)
}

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
    let writers = Progress::read(bot).await?.writers;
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
    let mut progress = Progress::read(bot).await?;
    let confirmations = match requirement {
        Requirement::Synchronised => Confirmations::None,
        Requirement::AllWriters => {
            progress.compare_data(bot).await?;
            Confirmations::AllWriters
        }
    };
    Ok(progress.obstacle(confirmations).map(|it| it.to_string()))
}

/// Who must have confirmed a bot's data within the last seconds.
#[derive(Clone, Copy)]
pub(crate) enum Confirmations {
    None,
    AnyMember,
    AllWriters,
}

/// How far a bot has come in getting the other members' data.
pub(crate) struct Progress {
    pub(crate) status: api::Status,
    /// The other members that can write.
    pub(crate) writers: Vec<Member>,
    /// The members that have not confirmed the bot's data, or `None` if none was asked.
    unconfirmed: Option<Vec<api::NamedBot>>,
}

impl Progress {
    pub(crate) async fn read(bot: &impl Requester) -> Result<Self, Error> {
        let status = bot.request(api::GetStatus::new()).await?;
        let mut writers = bot.request(api::ListMembers::new()).await?;
        writers.retain(|it| it.id != status.bot.id && it.status != Some(MemberStatus::Reader));
        Ok(Self {
            status,
            writers,
            unconfirmed: None,
        })
    }

    /// Collects the members' confirmations, and asks for the missing ones.
    pub(crate) async fn compare_data(&mut self, bot: &impl Requester) -> Result<(), Error> {
        // A confirmation counts for some seconds, in which this bot must get that member's writes.
        // Without a link it gets none.
        let has_link = self.status.data.phase != SyncPhase::NoPeers;
        if self.status.is_member && has_link && !self.writers.is_empty() {
            self.unconfirmed = Some(bot.request(api::CompareData::new()).await?);

            // The comparison can start a download.
            self.status = bot.request(api::GetStatus::new()).await?;
        }
        Ok(())
    }

    /// Returns the reason why the bot may lack data, if there is one.
    pub(crate) fn obstacle(&self, needed: Confirmations) -> Option<Obstacle> {
        let status = &self.status;
        if !status.is_member {
            return Some(Obstacle::NotAMember);
        }
        if status.is_outdated() {
            return Some(Obstacle::Outdated);
        }

        let phase = status.data.phase;
        if self.writers.is_empty() && (status.members == 1 || phase == SyncPhase::NoPeers) {
            // A restored bot may only seem to be the only one that writes.
            return status.paused.is_some().then_some(Obstacle::Paused);
        }

        let awaited = self.awaited_writers(needed);
        if !awaited.is_empty() {
            let names = awaited.into_iter().map(label).collect();
            return Some(Obstacle::Unconfirmed(names));
        }

        // One stale member can confirm this bot while it is still fetching from another.
        match phase {
            SyncPhase::Synchronised => None,
            SyncPhase::NoPeers => Some(Obstacle::NoPeers),
            _ => Some(Obstacle::Synchronising),
        }
    }

    /// Returns the writers from which a confirmation is still `needed`.
    fn awaited_writers(&self, needed: Confirmations) -> Vec<&Member> {
        let writers = self.writers.iter();
        let others = self.status.members.saturating_sub(1);
        match (needed, &self.unconfirmed) {
            (Confirmations::None, _) => Vec::new(),
            (Confirmations::AnyMember, Some(list)) if (list.len() as u64) < others => Vec::new(),
            (_, Some(list)) => writers
                .filter(|writer| list.iter().any(|it| it.id == writer.id))
                .collect(),
            (_, None) => writers.collect(),
        }
    }
}

/// Why a bot may lack data.
pub(crate) enum Obstacle {
    NotAMember,
    Outdated,
    Paused,
    /// Has the labels of the members.
    Unconfirmed(Vec<String>),
    NoPeers,
    Synchronising,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self {
            Self::NotAMember => "it is not a member",
            Self::Outdated => "it needs an upgrade of interbot",
            Self::Paused => "it has paused, which `interbot doctor` explains",
            Self::Unconfirmed(names) => &format!(
                "it has no confirmation of its data from {}",
                names.join(", ")
            ),
            Self::NoPeers => "it cannot reach another member",
            Self::Synchronising => "it is still synchronising",
        };
        write!(f, "this bot has not caught up: {cause}")
    }
}

fn label(member: &Member) -> String {
    match &*member.name {
        "" => member.id.short(),
        name => format!("{name} ({})", member.id.short()),
    }
}
