//! This bot's own HEAD: what it says, and when.

use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;

use super::events::{ForgedHead, HeadAction};
use super::state::{Head, HeadState, HeadVersion, RawHead};
use super::table::TableEntry;
use super::{Freshness, HeadEvent, Heads};
use crate::identity::BotId;
use crate::storage;
use crate::time::{Instant, Now};

/// How often a bot speaks though nothing changed, ± 10 %.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// How often at most.
const MIN_PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// By how much an age may be too low: each bot that passes a HEAD on leaves out a part of a second.
const AGE_ERROR_SECS: u64 = 3;

/// After so long a neighbour has told what it heard of this bot, and serves no live message any
/// more from before the start.
const ROLLBACK_DETECTION_PERIOD: Duration = Duration::from_secs(130);
/// Starts that reached nobody are told apart up to here.
const MAX_UNKNOWN_RANGES: usize = 4;
/// Bytes of a version in the record.
const VERSION_LEN: usize = 12;

pub(super) struct LocalHead {
    pub(super) state: HeadState,
    /// What the others were told last.
    pub(super) published: HeadState,
    pub(super) version: HeadVersion,
    /// Whether the start is written down, so that it is not used twice.
    pub(super) is_durable: bool,
    started_at: Instant,
    /// Versions of earlier lives that the records do not know. They are written down, too, so that
    /// a start that reached nobody hides nothing, and forgotten once neighbours had time to tell.
    unknown_ranges: Vec<Range<HeadVersion>>,
    detection_ends_at: Option<Instant>,
    /// A neighbour knew one of them, in this life or shortly before.
    pub(super) rollback_detected: bool,
    pub(super) is_changed: bool,
    publish_at: Instant,
    /// Before that it does not speak again.
    rate_limited_until: Instant,
    /// The other life that its owner knows of.
    reported_duplicate: u64,
}

impl LocalHead {
    pub(super) fn new(id: &BotId, now: Now, stored: Option<&Bytes>) -> Self {
        let now_secs = now.wall.0 / 1000;
        let before =
            stored.and_then(|value| storage::decode_item(id, Heads::STORAGE_KEY, value).ok());
        let rollback_detected = before
            .as_ref()
            .is_some_and(|body| body.len() % VERSION_LEN == 1);
        let mut versions = before
            .iter()
            .flat_map(|body| body.chunks_exact(VERSION_LEN))
            .map(|bytes| {
                let (incarnation, seq) = bytes.split_at(8);
                HeadVersion {
                    incarnation: u64::from_be_bytes(incarnation.try_into().expect("8 of 12 bytes")),
                    seq: u32::from_be_bytes(seq.try_into().expect("4 of 12 bytes")),
                }
            });
        let before = versions.next();
        let mut unknown_ranges = Vec::new();
        while let (Some(start), Some(end)) = (versions.next(), versions.next()) {
            unknown_ranges.push(start..end);
        }
        // The first of many is where it went wrong.
        unknown_ranges.truncate(MAX_UNKNOWN_RANGES - 1);
        let incarnation = before.map_or(now_secs, |before| {
            now_secs.max(before.incarnation.saturating_add(1))
        });
        // One more may have left before its write was durable.
        let next = before.map(|before| HeadVersion {
            seq: before.seq.saturating_add(2),
            ..before
        });
        unknown_ranges.push(
            next.unwrap_or_default()..HeadVersion {
                incarnation,
                seq: 0,
            },
        );
        Self {
            state: HeadState::default(),
            published: HeadState::default(),
            version: HeadVersion {
                incarnation,
                seq: 0,
            },
            is_durable: false,
            started_at: now.instant,
            unknown_ranges,
            detection_ends_at: None,
            rollback_detected,
            is_changed: true,
            publish_at: now.instant,
            rate_limited_until: now.instant,
            reported_duplicate: 0,
        }
    }

    /// Changes what is said; if that is something else then, it is said soon.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut HeadState)) {
        let before = self.state;
        change(&mut self.state);
        self.is_changed |= self.state != before;
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        let at = if self.is_changed {
            self.rate_limited_until
        } else {
            self.publish_at
        };
        self.is_durable.then_some(at)
    }
}

impl Heads {
    /// The key of the one record: the version of what this bot said last.
    pub const STORAGE_KEY: &[u8] = b"heads/incarnation";

    pub(super) fn persist_incarnation(&mut self) {
        self.local.is_durable = false;
        self.persist_version();
    }

    fn persist_version(&mut self) {
        self.last_write += 1;
        let mut body = Vec::new();
        let unknown_ranges = self
            .local
            .unknown_ranges
            .iter()
            .flat_map(|range| [range.start, range.end]);
        for HeadVersion { incarnation, seq } in
            core::iter::once(self.local.version).chain(unknown_ranges)
        {
            body.extend(incarnation.to_be_bytes());
            body.extend(seq.to_be_bytes());
        }
        if self.local.rollback_detected {
            body.push(1);
        }
        let value = storage::encode_item(&self.local_id, Self::STORAGE_KEY, &body);
        self.outbox.push_back(HeadAction::Persist {
            write: self.last_write,
            key: Bytes::from_static(Self::STORAGE_KEY),
            value,
        });
    }

    /// Says where this bot stands when that is due.
    pub(super) fn publish(&mut self) {
        let now = self.now.instant;
        let Some(index) = self.table.index_of(&self.local_id) else {
            return;
        };
        if self.local.wake_at().is_none_or(|at| at > now) {
            return;
        }
        self.local.is_changed = false;
        self.local.published = self.local.state;
        self.local.version.seq = self.local.version.seq.saturating_add(1);
        let jitter_range = u64::try_from(REFRESH_INTERVAL.as_nanos() / 5).unwrap_or(u64::MAX);
        self.local.publish_at =
            now + REFRESH_INTERVAL * 9 / 10 + Duration::from_nanos(self.random.below(jitter_range));
        self.local.rate_limited_until = now + MIN_PUBLISH_INTERVAL;
        if let Some(other) = self
            .table
            .get(index)
            .filter(|entry| entry.head.version() > self.local.version)
        {
            // Another life of this key is heard; nobody would take this until that one is over.
            let incarnation = other.head.version().incarnation;
            if self.to_entry(other).freshness() != Freshness::Fresh {
                self.start_incarnation_after(incarnation);
            }
            return;
        }
        let LocalHead { version, state, .. } = &self.local;
        let head = Head::sign(
            self.local_id,
            *version,
            state,
            self.now.wall,
            &self.community,
            &*self.signer,
        );
        self.table
            .set(index, TableEntry::new(head, now, (0, 0), None));
        // Nothing waits for it: it is for a start from an older copy, which learns from others that
        // it is one.
        self.persist_version();
        // To everybody, not only along the tree: it is short, and no neighbour can keep it back.
        for (link, peer) in &mut self.peers {
            peer.due.insert(index);
            self.links_with_output.insert(*link);
        }
        self.evict_unreferenced_info();
    }

    /// Neighbours tell at once what they heard of this bot, and nobody serves a live message for
    /// longer than that.
    pub(super) fn expire_rollback_detection(&mut self) {
        if self.local.unknown_ranges.is_empty() {
            return;
        }
        let now = self.now.instant;
        if *self
            .local
            .detection_ends_at
            .get_or_insert(now + ROLLBACK_DETECTION_PERIOD)
            <= now
        {
            self.local.unknown_ranges.clear();
            self.local.rollback_detected = false;
            self.persist_version();
        }
    }

    /// Whether a neighbour told, minutes ago at most, that this bot began with an older copy of its
    /// records, or without them.
    #[must_use]
    pub const fn is_rollback_detected(&self) -> bool {
        self.local.rollback_detected
    }

    /// A neighbour tells what it heard of this bot.
    pub(super) fn check_for_rollback(&mut self, raw: &RawHead) -> Result<(), ForgedHead> {
        if !self.local.rollback_detected
            && self
                .local
                .unknown_ranges
                .iter()
                .any(|range| range.contains(&raw.version()))
        {
            let head = raw.with_author(self.local_id);
            if !head.verify(&self.community, &*self.crypto) {
                return Err(ForgedHead);
            }
            self.local.rollback_detected = true;
            self.persist_version();
            self.notify(HeadEvent::RollbackDetected { head: head.into() });
        }
        Ok(())
    }

    /// Others hear this bot rather than the life of its key that began then.
    fn start_incarnation_after(&mut self, incarnation: u64) {
        self.local.version = HeadVersion {
            incarnation: incarnation.saturating_add(1),
            seq: 0,
        };
        self.local.is_changed = true;
        self.persist_incarnation();
    }

    /// A newer HEAD with this bot's key, of which it knows nothing. One from before its start is
    /// its own past: it lost its records, and its clock went back. Else somebody else uses the key
    /// now.
    pub(super) fn handle_newer_own_head(&mut self, head: Head, age: u32) {
        let HeadVersion { incarnation, .. } = head.version();
        let uptime_secs = self.now.instant.since(self.local.started_at).as_secs();
        if u64::from(age) + AGE_ERROR_SECS >= uptime_secs {
            self.start_incarnation_after(incarnation);
            self.notify(HeadEvent::RollbackDetected { head: head.into() });
        } else if self.local.reported_duplicate != incarnation {
            self.local.reported_duplicate = incarnation;
            self.notify(HeadEvent::DuplicateIdentity { head: head.into() });
        }
    }
}
