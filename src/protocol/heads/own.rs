//! This bot's own HEAD: what it says, and when.

use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;

use super::events::{ForgedHead, HeadAction};
use super::state::{Head, HeadState, HeadVersion, RawHead};
use super::table::HeardHead;
use super::{Freshness, HeadEvent, Heads};
use crate::identity::BotId;
use crate::storage;
use crate::time::{Instant, Now};

/// How often a bot speaks though nothing changed, ± 10 %.
const INTERVAL: Duration = Duration::from_secs(300);
/// How often at most.
const LEAST_INTERVAL: Duration = Duration::from_secs(1);
/// By how much an age may be too low: each bot that passes a HEAD on leaves out a part of a second.
const AGE_ERROR_SECS: u64 = 3;

/// After so long a neighbour has told what it heard of this bot, and serves no live message any more from before the start.
const PAST: Duration = Duration::from_secs(130);
/// Starts that reached nobody are told apart up to here.
const MAX_UNKNOWN: usize = 4;
/// Bytes of a version in the record.
const VERSION: usize = 12;

pub(super) struct Own {
    pub(super) state: HeadState,
    /// What the others were told last.
    pub(super) said: HeadState,
    pub(super) version: HeadVersion,
    /// Whether the start is written down, so that it is not used twice.
    pub(super) is_durable: bool,
    started_at: Instant,
    /// Versions of earlier lives that the records do not know. They are written down, too, so that a start that reached nobody
    /// hides nothing, and forgotten once neighbours had time to tell.
    unknown: Vec<Range<HeadVersion>>,
    forget_at: Option<Instant>,
    /// A neighbour knew one of them, in this life or shortly before.
    pub(super) is_told_old: bool,
    pub(super) is_changed: bool,
    publish_at: Instant,
    /// Before that it does not speak again.
    quiet_until: Instant,
    /// The other life that its owner knows of.
    other_life: u64,
}

impl Own {
    pub(super) fn new(id: &BotId, now: Now, record: Option<&Bytes>) -> Self {
        let clock = now.wall.0 / 1000;
        let before = record.and_then(|value| storage::open(id, Heads::RECORD, value).ok());
        let is_told_old = before
            .as_ref()
            .is_some_and(|body| body.len() % VERSION == 1);
        let mut read = before
            .iter()
            .flat_map(|body| body.chunks_exact(VERSION))
            .map(|bytes| {
                let (boot, seq) = bytes.split_at(8);
                HeadVersion {
                    boot: u64::from_be_bytes(boot.try_into().expect("8 of 12 bytes")),
                    seq: u32::from_be_bytes(seq.try_into().expect("4 of 12 bytes")),
                }
            });
        let before = read.next();
        let mut unknown = Vec::new();
        while let (Some(start), Some(end)) = (read.next(), read.next()) {
            unknown.push(start..end);
        }
        // The first of many is where it went wrong.
        unknown.truncate(MAX_UNKNOWN - 1);
        let boot = before.map_or(clock, |before| clock.max(before.boot.saturating_add(1)));
        // One more may have left before its write was durable.
        let next = before.map(|before| HeadVersion {
            seq: before.seq.saturating_add(2),
            ..before
        });
        unknown.push(next.unwrap_or_default()..HeadVersion { boot, seq: 0 });
        Self {
            state: HeadState::default(),
            said: HeadState::default(),
            version: HeadVersion { boot, seq: 0 },
            is_durable: false,
            started_at: now.instant,
            unknown,
            forget_at: None,
            is_told_old,
            is_changed: true,
            publish_at: now.instant,
            quiet_until: now.instant,
            other_life: 0,
        }
    }

    /// Changes what is said; if that is something else then, it is said soon.
    pub(super) fn change(&mut self, change: impl FnOnce(&mut HeadState)) {
        let before = self.state;
        change(&mut self.state);
        self.is_changed |= self.state != before;
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        let at = if self.is_changed {
            self.quiet_until
        } else {
            self.publish_at
        };
        self.is_durable.then_some(at)
    }
}

impl Heads {
    /// The key of the one record: the version of what this bot said last.
    pub const RECORD: &[u8] = b"heads/boot";

    pub(super) fn store_boot(&mut self) {
        self.own.is_durable = false;
        self.store_version();
    }

    fn store_version(&mut self) {
        self.writes += 1;
        let mut body = Vec::new();
        let unknown = self
            .own
            .unknown
            .iter()
            .flat_map(|range| [range.start, range.end]);
        for HeadVersion { boot, seq } in core::iter::once(self.own.version).chain(unknown) {
            body.extend(boot.to_be_bytes());
            body.extend(seq.to_be_bytes());
        }
        if self.own.is_told_old {
            body.push(1);
        }
        let value = storage::close(&self.id, Self::RECORD, &body);
        self.outbox.push_back(HeadAction::Persist {
            write: self.writes,
            key: Bytes::from_static(Self::RECORD),
            value,
        });
    }

    /// Says where this bot stands when that is due.
    pub(super) fn publish(&mut self) {
        let now = self.now.instant;
        let Some(place) = self.table.place(&self.id) else {
            return;
        };
        if self.own.wake_at().is_none_or(|at| at > now) {
            return;
        }
        self.own.is_changed = false;
        self.own.said = self.own.state;
        self.own.version.seq = self.own.version.seq.saturating_add(1);
        let tenth = u64::try_from(INTERVAL.as_nanos() / 5).unwrap_or(u64::MAX);
        self.own.publish_at =
            now + INTERVAL * 9 / 10 + Duration::from_nanos(self.random.below(tenth));
        self.own.quiet_until = now + LEAST_INTERVAL;
        if let Some(other) = self
            .table
            .get(place)
            .filter(|entry| entry.head.version() > self.own.version)
        {
            // Another life of this key is heard; nobody would take this until that one is over.
            let boot = other.head.version().boot;
            if self.seen(other).freshness() != Freshness::Fresh {
                self.begin_after(boot);
            }
            return;
        }
        let Own { version, state, .. } = &self.own;
        let head = Head::sign(
            self.id,
            *version,
            state,
            self.now.wall,
            &self.community,
            &*self.signer,
        );
        self.table
            .set(place, HeardHead::new(head, now, (0, 0), None));
        // Nothing waits for it: it is for a start from an older copy, which learns from others that it is one.
        self.store_version();
        // To everybody, not only along the tree: it is short, and no neighbour can keep it back.
        for (link, peer) in &mut self.peers {
            peer.due.insert(place);
            self.speaking.insert(*link);
        }
        self.drop_cards();
    }

    /// Neighbours tell at once what they heard of this bot, and nobody serves a live message for longer than that.
    pub(super) fn follow_past(&mut self) {
        if self.own.unknown.is_empty() {
            return;
        }
        let now = self.now.instant;
        if *self.own.forget_at.get_or_insert(now + PAST) <= now {
            self.own.unknown.clear();
            self.own.is_told_old = false;
            self.store_version();
        }
    }

    /// Whether a neighbour told, minutes ago at most, that this bot began with an older copy of its records, or without them.
    #[must_use]
    pub const fn has_old_records(&self) -> bool {
        self.own.is_told_old
    }

    /// A neighbour tells what it heard of this bot.
    pub(super) fn recall(&mut self, told: &RawHead) -> Result<(), ForgedHead> {
        if !self.own.is_told_old
            && self
                .own
                .unknown
                .iter()
                .any(|range| range.contains(&told.version()))
        {
            let head = told.of(self.id);
            if !head.is_genuine(&self.community, &*self.crypto) {
                return Err(ForgedHead);
            }
            self.own.is_told_old = true;
            self.store_version();
            self.notify(HeadEvent::OldRecords { head: head.into() });
        }
        Ok(())
    }

    /// Others hear this bot rather than the life of its key that began then.
    fn begin_after(&mut self, boot: u64) {
        self.own.version = HeadVersion {
            boot: boot.saturating_add(1),
            seq: 0,
        };
        self.own.is_changed = true;
        self.store_boot();
    }

    /// A newer HEAD with this bot's key, of which it knows nothing. One from before its start is its own past: it lost its
    /// records, and its clock went back. Else somebody else uses the key now.
    pub(super) fn meet_other_life(&mut self, head: Head, age: u32) {
        let HeadVersion { boot, .. } = head.version();
        let lived = self.now.instant.since(self.own.started_at).as_secs();
        if u64::from(age) + AGE_ERROR_SECS >= lived {
            self.begin_after(boot);
            self.notify(HeadEvent::OldRecords { head: head.into() });
        } else if self.own.other_life != boot {
            self.own.other_life = boot;
            self.notify(HeadEvent::SecondLife { head: head.into() });
        }
    }
}
