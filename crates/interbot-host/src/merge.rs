//! What comes late, because its author or this bot could not be reached. It is told in short, once
//! all is there.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::bans::BANS;
use super::chat::FACTS;
use super::clock::wall_clock;
use interbot::BotId;
use interbot::UnixMillis;
use interbot::node::Node;
use interbot::protocol::data::store::ValueChange;

/// Between bots that reach each other nothing takes as long, also on slow machines.
const LATE: Duration = Duration::from_secs(30);
/// Once nothing more came for so long, all is there.
const QUIET: Duration = Duration::from_secs(5);

/// What was written while others, or this bot, could not be reached, and has come together now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Merge {
    /// Who wrote it; nobody where this bot has just been started, or let in.
    pub from: BTreeSet<BotId>,
    /// How old the oldest of it is: for about as long they were apart.
    pub age: Duration,
    /// Facts, as [`ChatCommands`](super::ChatCommands) has them.
    pub facts: usize,
    /// Bans that hold here since.
    pub bans: usize,
}

/// Gathers what comes late.
pub(super) struct LateNews {
    /// Since when this bot runs and is a member. What is older it could not hear.
    since: UnixMillis,
    merge: Merge,
    last: Option<Instant>,
}

impl LateNews {
    pub(super) fn new() -> Self {
        Self {
            since: wall_clock(),
            merge: Merge::default(),
            last: None,
        }
    }

    /// This bot is a member from now on.
    pub(super) fn begin(&mut self) {
        self.since = wall_clock();
    }

    /// Looks at what another member wrote, and says whether it comes late.
    pub(super) fn look(&mut self, node: &Node, change: &ValueChange) -> bool {
        let author = change.author;
        // The author's latest HEAD shows how far its clock is ahead of this bot's.
        let ahead_ms = node.heads().get(&author).map_or(0, |entry| {
            let sent_at = wall_clock()
                .0
                .saturating_sub(entry.age.as_secs().saturating_mul(1_000));
            entry
                .head
                .time()
                .0
                .cast_signed()
                .saturating_sub(sent_at.cast_signed())
        });
        let written = change
            .written_at
            .0
            .saturating_add_signed(ahead_ms.saturating_neg());
        let (age, is_old) = (
            Duration::from_millis(wall_clock().0.saturating_sub(written)),
            written < self.since.0,
        );
        if !is_old
            && age >= LATE
            && change.value.is_some()
            && [FACTS, BANS].contains(&change.namespace.name())
        {
            self.merge.from.insert(author);
            self.merge.age = self.merge.age.max(age);
            self.merge.facts += usize::from(change.namespace.name() == FACTS);
            self.last = Some(Instant::now());
        }
        is_old || age >= LATE
    }

    pub(super) fn add_ban(&mut self) {
        self.merge.bans += 1;
        self.last = Some(Instant::now());
    }

    /// What came together, once it is all there.
    pub(super) fn take(&mut self) -> Option<Merge> {
        self.last.take_if(|last| last.elapsed() >= QUIET)?;
        Some(std::mem::take(&mut self.merge)).filter(|merge| merge.facts + merge.bans > 0)
    }
}
