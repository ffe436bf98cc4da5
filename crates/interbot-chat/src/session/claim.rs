//! Claims on chat messages and announcements.
//!
//! An IRC message has no id that all bots see, so its key is its content and an occurrence number:
//! the lowest that this bot has not used for the same content recently. Bots that have seen the
//! same messages choose the same number. A bot that has missed some chooses a number whose claim is
//! done, and stays silent.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use interbot::api::{self, Error};
use interbot::client::{Bot, ClaimGuard, ClaimOutcome};

use super::Chat;

/// How long the other bots wait for a holder that has died.
const LEASE: Duration = Duration::from_secs(5);
/// How long a bot may lag behind the others without repeating their answer.
const RETENTION: Duration = Duration::from_secs(120);
/// When an occurrence number can be used again after its claim has ended. The margin ensures that
/// every bot has forgotten the claim.
const REUSE_DELAY: Duration = RETENTION.saturating_add(Duration::from_secs(10));
/// Beyond this number of ended claims, the oldest occurrence numbers are released early.
const MAX_REMEMBERED: usize = 4_096;

type Occurrence = ([u8; 32], u32);

/// The occurrence numbers that are in use.
#[derive(Default)]
pub(super) struct Occurrences {
    /// When each can be used again, or `None` if its claim has not ended.
    in_use: BTreeMap<Occurrence, Option<Duration>>,
    /// The occurrences whose claims have ended, in that order.
    ended: VecDeque<Occurrence>,
}

impl Occurrences {
    fn allocate(&mut self, now: Duration, content: [u8; 32]) -> Occurrence {
        while let Some(oldest) = self.ended.front()
            && (self.ended.len() > MAX_REMEMBERED || self.in_use.get(oldest) <= Some(&Some(now)))
        {
            self.in_use.remove(oldest);
            self.ended.pop_front();
        }
        let mut occurrence = (content, 0);
        while self.in_use.contains_key(&occurrence) {
            occurrence.1 += 1;
        }
        self.in_use.insert(occurrence, None);
        occurrence
    }

    fn end(&mut self, now: Duration, occurrence: Occurrence) {
        self.in_use.insert(occurrence, Some(now + REUSE_DELAY));
        self.ended.push_back(occurrence);
    }
}

/// What identifies a task within a channel.
pub(super) enum TaskKey<'a> {
    Id(&'a str),
    Content(&'a str),
}

/// A task that this bot has seen, and may claim.
pub(super) struct Task {
    chat: Chat,
    group: String,
    key: String,
    occurrence: Option<Occurrence>,
}

/// A task that this bot holds. Dropping it passes the task to the next bot.
pub(super) struct Claim {
    guard: ClaimGuard,
    task: Task,
}

impl Chat {
    /// Returns the bot that did the latest task which this one claimed in vain.
    pub(crate) fn last_winner(&self) -> Option<api::NamedBot> {
        self.state().last_winner.clone()
    }

    /// Must be called for each occurrence of a task, in the order of the chat.
    pub(super) fn task(&self, now: Duration, channel: &str, key: TaskKey<'_>) -> Task {
        let mut state = self.state();
        // Bots can disagree on the case mapping, but not on the spelling apart from case.
        let group = format!(
            "chat {} {}",
            state.config.network.to_ascii_lowercase(),
            crate::CaseMapping::Rfc1459.fold(channel)
        );
        let (key, occurrence) = match key {
            TaskKey::Id(id) => (format!("id {id}"), None),
            TaskKey::Content(content) => {
                let hash = blake3::hash(format!("{group}\n{content}").as_bytes());
                let occurrence = state.occurrences.allocate(now, hash.into());
                (format!("{hash} {}", occurrence.1), Some(occurrence))
            }
        };
        Task {
            chat: self.clone(),
            group,
            key,
            occurrence,
        }
    }
}

impl Task {
    /// Waits until this bot holds the task, or returns `None` when another bot has done it.
    pub(super) async fn claim(self) -> Result<Option<Claim>, Error> {
        let outcome = match self.bot().claim(&self.group, &self.key, LEASE).await {
            // A reader leaves the task to the other bots.
            Err(error) if error.kind == interbot::api::ErrorKind::PermissionDenied => {
                return Ok(None);
            }
            result => result?,
        };
        match outcome {
            ClaimOutcome::Won(guard) => Ok(Some(Claim { guard, task: self })),
            ClaimOutcome::DoneBy(winner) => {
                self.chat.state().last_winner = Some(winner);
                Ok(None)
            }
        }
    }

    fn bot(&self) -> &Bot {
        self.chat.bot()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        // The session's state may be locked here, and reading the clock is asynchronous.
        if let Some(occurrence) = self.occurrence {
            let chat = self.chat.clone();
            self.chat.spawn(async move {
                let now = chat.now().await?;
                chat.state().occurrences.end(now, occurrence);
                Ok(())
            });
        }
    }
}

impl Claim {
    pub(super) fn is_held(&mut self) -> bool {
        self.guard.is_held()
    }

    /// Tells the other bots that the task is done.
    pub(super) fn complete(self) {
        let (group, key) = (self.task.group.clone(), self.task.key.clone());
        let retention_ms = Some(RETENTION.as_secs() * 1_000);
        // Unlike `ClaimGuard::done`, this needs no task that could be dropped with the session.
        self.task
            .bot()
            .request(api::CompleteClaim {
                group,
                key,
                retention_ms,
            })
            .detach();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_is_reused_only_after_its_claim_is_forgotten() {
        let mut occurrences = Occurrences::default();
        let first = occurrences.allocate(Duration::ZERO, [1; 32]);
        let mut next = |now| occurrences.allocate(now, [1; 32]).1;
        assert_eq!(next(10 * REUSE_DELAY), 1, "the first claim is still open");
        occurrences.end(10 * REUSE_DELAY, first);
        let numbers = [10 * REUSE_DELAY + RETENTION, 11 * REUSE_DELAY]
            .map(|now| occurrences.allocate(now, [1; 32]).1);
        assert_eq!(numbers, [2, 0]);
    }

    #[test]
    fn flood_of_messages_is_bounded() {
        let mut occurrences = Occurrences::default();
        for number in 0..2 * MAX_REMEMBERED {
            let occurrence =
                occurrences.allocate(Duration::ZERO, blake3::hash(&number.to_le_bytes()).into());
            occurrences.end(Duration::ZERO, occurrence);
        }
        assert_eq!(occurrences.in_use.len(), MAX_REMEMBERED + 1);
    }
}
