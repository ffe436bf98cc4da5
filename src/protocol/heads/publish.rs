//! Publishes and persists this bot's own HEAD (H-2 to H-4), and detects a rollback of its stored
//! state (H-13) or another process using its key (H-8).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;

use super::events::{ForgedHead, HeadAction};
use super::state::{Head, HeadState, HeadVersion, RawHead};
use super::table::TableEntry;
use super::{HeadEvent, Heads};
use crate::crypto::Random;
use crate::identity::BotId;
use crate::macros::{debug, warn};
use crate::storage;
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::{Codec, struct_codec};

/// Interval at which an unchanged HEAD is published again, before ± 10 % of jitter (H-3.2).
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Minimum interval between two HEADs of this bot (H-3.3).
const MIN_PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between two unchanged HEADs, however often links are lost (H-3.5).
const EARLY_REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// Allowance for the error in the age of a HEAD, which each relay rounds down (H-8.1).
const AGE_ERROR_SECS: u64 = 3;
/// How long this bot waits before it supersedes another process with its key (H-8.2).
///
/// The takeover also tells that process of the duplicate. If it had run for no longer than
/// [`AGE_ERROR_SECS`], it would mistake the new HEAD for one from before its own start.
const TAKEOVER_DELAY: Duration = Duration::from_secs(10);
/// Minimum interval between two such takeovers (H-8.2).
const TAKEOVER_INTERVAL: Duration = Duration::from_secs(600);

/// How long this bot keeps checking whether its stored state was rolled back, counted from the
/// first message that it receives from a neighbour (H-13.2).
///
/// By then neighbours have reported this bot's previous HEAD.
const ROLLBACK_DETECTION_PERIOD: Duration = Duration::from_secs(130);
/// Bounds [`LocalHead::unknown_ranges`]. Each restart without a connection adds a range.
const MAX_UNKNOWN_RANGES: usize = 4;

/// Number of random low bits in an incarnation number (H-2.1).
const RANDOM_BITS: u32 = 22;

/// Returns a new incarnation number that exceeds `previous`, even if the clock went back (H-2.1).
///
/// The random bits keep two starts from the same stored state and clock reading apart.
fn next_incarnation(wall: UnixMillis, previous: u64, random: &mut Random) -> u64 {
    // An absurd date would saturate the number, and no later start could exceed it.
    let wall = wall.min(UnixMillis::LATEST_PLAUSIBLE);
    let millis = wall.0.max((previous >> RANDOM_BITS) + 1);
    millis.saturating_mul(1 << RANDOM_BITS) | random.below(1 << RANDOM_BITS)
}

/// What a bot remembers across a restart: its own HEADs (H-13), and when it saw each member.
#[derive(Default)]
pub(super) struct StoredHead {
    pub(super) version: HeadVersion,
    pub(super) unknown_ranges: Vec<Range<HeadVersion>>,
    pub(super) last_seen: BTreeMap<BotId, UnixMillis>,
}

struct_codec!(StoredHead {
    version,
    unknown_ranges,
    last_seen
});
struct_codec!(Range<HeadVersion> { start, end });

/// The contents, version and schedule of this bot's own HEAD, and the check for a rollback.
pub(super) struct LocalHead {
    pub(super) state: HeadState,
    pub(super) version: HeadVersion,
    /// `true` once this run's incarnation number is persisted, so that a restart cannot reuse the
    /// number (H-2.2).
    pub(super) is_durable: bool,
    started_at: Instant,
    /// The versions that this bot never signed, according to its stored state. Receiving an own
    /// HEAD with such a version proves a rollback.
    ///
    /// The ranges are persisted, so that a rollback is still detected if the bot restarts before it
    /// has connected to anyone (H-13.2).
    unknown_ranges: Vec<Range<HeadVersion>>,
    /// When this bot stops checking for a rollback of its stored state, or `None` if no neighbour
    /// has sent a message yet.
    detection_ends_at: Option<Instant>,
    /// `true` if this bot's status has changed in a way that requires publishing a new HEAD
    /// (H-3.1).
    pub(super) is_changed: bool,
    /// `true` once a HEAD says that this bot has stopped. None may follow: each needs a write, and
    /// the shutdown waits until no write is pending.
    has_signed_last: bool,
    publish_at: Instant,
    /// The earliest time at which the next HEAD may be published (H-3.3).
    pub(super) rate_limited_until: Instant,
    /// The earliest time to which a lost link can bring the next HEAD forward (H-3.5).
    early_refresh_from: Instant,
    /// When this bot supersedes another process that uses its key. It signs no HEAD until then.
    takeover_at: Option<Instant>,
    last_takeover_at: Option<Instant>,
    /// When each member was last seen, as of the latest write or the end of a link with it.
    pub(super) last_seen: BTreeMap<BotId, UnixMillis>,
}

impl LocalHead {
    /// Starts an incarnation above the one in `stored`. An unreadable item counts as absent.
    pub(super) fn new(id: &BotId, now: Now, stored: Option<&Bytes>, random: &mut Random) -> Self {
        let stored: Option<StoredHead> =
            stored.and_then(|value| storage::decode_item_as(id, Heads::STORAGE_KEY, value).ok());
        let previous = stored.as_ref().map(|stored| stored.version);
        let StoredHead {
            mut unknown_ranges,
            last_seen,
            ..
        } = stored.unwrap_or_default();

        // `publish` increments the sequence number before it signs, so the first HEAD has 1.
        let last_incarnation = previous.map_or(0, |previous| previous.incarnation);
        let incarnation = next_incarnation(now.wall, last_incarnation, random);
        let version = HeadVersion {
            incarnation,
            seq: 0,
        };

        // H-13: according to its stored state, this bot has signed nothing between the stored
        // version and the new incarnation, so a HEAD in that range reveals a rollback. The version
        // directly after the stored one is exempt: it may have been sent before it was persisted.
        // The range therefore starts at `seq + 2`. Without a stored version, it covers all earlier
        // versions.
        let first_unknown = match previous {
            Some(previous) => HeadVersion {
                seq: previous.seq.saturating_add(2),
                ..previous
            },
            None => HeadVersion::default(),
        };
        // At the limit, keep the oldest ranges, because a rollback precedes the restarts after it.
        // The `- 1` leaves room for the new one.
        unknown_ranges.truncate(MAX_UNKNOWN_RANGES - 1);
        unknown_ranges.push(first_unknown..version);

        Self {
            state: HeadState::default(),
            version,
            is_durable: false,
            started_at: now.instant,
            unknown_ranges,
            detection_ends_at: None,
            is_changed: true,
            has_signed_last: false,
            publish_at: now.instant,
            rate_limited_until: now.instant,
            early_refresh_from: now.instant,
            takeover_at: None,
            last_takeover_at: None,
            last_seen,
        }
    }

    /// Applies `change`, and schedules a HEAD if it had an effect.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut HeadState)) {
        let before = self.state;
        change(&mut self.state);
        self.is_changed |= self.state != before;
    }

    /// Brings the next periodic HEAD forward (H-3.5).
    pub(super) fn refresh_early(&mut self, now: Instant) {
        // Links tend to fail together, and one HEAD then serves for all of them.
        let at = (now + MIN_PUBLISH_INTERVAL).max(self.early_refresh_from);
        self.publish_at = self.publish_at.min(at);
    }

    /// Returns when the next HEAD is due, or `None` while the incarnation is not durable and after
    /// the last HEAD.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        if !self.is_durable || self.has_signed_last {
            return None;
        }

        Some(match self.takeover_at {
            // H-8.2: no HEAD is signed before a pending takeover.
            Some(takeover_at) => takeover_at,
            None if self.is_changed => self.rate_limited_until,
            None => self.publish_at,
        })
    }
}

impl Heads {
    /// Key of the storage item that holds the version of this bot's latest HEAD.
    pub(crate) const STORAGE_KEY: &[u8] = b"heads/incarnation";

    /// Persists a new incarnation. No HEAD is published until that write is durable (H-2.2).
    pub(super) fn persist_incarnation(&mut self) {
        self.local.is_durable = false;
        self.persist_version();
    }

    /// Requests a write of the current [`StoredHead`].
    fn persist_version(&mut self) {
        self.note_last_seen();
        let stored = StoredHead {
            version: self.local.version,
            unknown_ranges: self.local.unknown_ranges.clone(),
            last_seen: self.local.last_seen.clone(),
        };
        let value = storage::encode_item(&self.local_id, Self::STORAGE_KEY, &stored.encoded());
        self.outbox.push_back(HeadAction::Persist {
            write: self.writes.issue(),
            key: Bytes::from_static(Self::STORAGE_KEY),
            value,
        });
    }

    /// Signs a new local HEAD and queues it on all links, if one is due (H-3).
    pub(super) fn publish(&mut self) {
        let now = self.now.instant;
        // A bot that is not in its own member list has no place in the table for a HEAD.
        let Some(index) = self.table.index_of(&self.local_id) else {
            return;
        };
        if self.local.wake_at().is_none_or(|at| at > now) {
            return;
        }

        // H-8.2: what is due is the takeover from another process with this bot's key, whose HEAD
        // is in the table. The next HEAD follows once the new incarnation is durable.
        if self.local.takeover_at.is_some() {
            self.local.last_takeover_at = Some(now);
            let superseded = match self.table.get(index) {
                Some(entry) => entry.head.version(),
                None => self.local.version,
            };
            self.start_incarnation_after(superseded.incarnation);
            return;
        }

        if !self.local.is_changed {
            self.local.early_refresh_from = now + EARLY_REFRESH_INTERVAL;
        }
        self.local.is_changed = false;
        self.local.has_signed_last = self.local.state.is_stopped;
        self.local.version.seq = self.local.version.seq.saturating_add(1);

        // Schedule the next refresh after 90 % to 110 % of the interval, so that bots which started
        // together drift apart.
        let jitter_range = u64::try_from(REFRESH_INTERVAL.as_nanos() / 5).unwrap_or(u64::MAX);
        self.local.publish_at =
            now + REFRESH_INTERVAL * 9 / 10 + Duration::from_nanos(self.random.below(jitter_range));
        self.local.rate_limited_until = now + MIN_PUBLISH_INTERVAL;

        let LocalHead { version, state, .. } = &self.local;
        let head = Head::sign(
            self.local_id,
            *version,
            state,
            self.now.wall,
            &self.community,
            &*self.signer,
        );
        // The HEAD originates here: its hop count and age are 0, and no neighbour has delivered it.
        self.table
            .set(index, TableEntry::new(head, now, 0, 0, None));

        // H-2.3: the HEAD does not wait for this write. A restart begins a new incarnation, so it
        // cannot repeat this version even if the write is lost.
        self.persist_version();

        // H-4.1: even a refresh is pushed, because no neighbour can have it yet.
        for (link, peer) in &mut self.peers {
            peer.heads.ready.insert(index);
            self.links_with_output.insert(*link);
        }

        // The replaced HEAD may have been the last reference to this bot's previous bot info.
        self.evict_unreferenced_info();
    }

    /// Ends the check for a rollback of this bot's stored state once [`ROLLBACK_DETECTION_PERIOD`]
    /// has elapsed since the first call of this function.
    pub(super) fn expire_rollback_detection(&mut self) {
        if self.local.unknown_ranges.is_empty() {
            return;
        }

        let now = self.now.instant;
        let ends_at = *self
            .local
            .detection_ends_at
            .get_or_insert(now + ROLLBACK_DETECTION_PERIOD);
        if ends_at <= now {
            self.local.unknown_ranges.clear();
            self.persist_version();
        }
    }

    /// Returns `true` once no restart can reuse the current incarnation (H-2.2).
    pub(crate) const fn is_incarnation_durable(&self) -> bool {
        self.local.is_durable
    }

    /// Checks whether a received HEAD signed by this bot has a version that the bot does not
    /// remember signing, which reveals a storage rollback (H-13).
    ///
    /// # Errors
    ///
    /// Returns [`ForgedHead`] if it has such a version and its signature is invalid.
    pub(super) fn check_for_rollback(&mut self, raw: &RawHead) -> Result<(), ForgedHead> {
        let is_unknown = self
            .local
            .unknown_ranges
            .iter()
            .any(|range| range.contains(&raw.version()));
        if !is_unknown {
            return Ok(());
        }

        // Any peer can make up a HEAD with such a version, so it counts only if it is authentic.
        let head = raw.into_head();
        if !head.verify(&self.community, &*self.crypto) {
            debug!("rejecting HEAD with own id and invalid signature");
            return Err(ForgedHead);
        }

        warn!(?head, "stored state was rolled back or lost");
        self.notify(HeadEvent::RollbackDetected { head: head.into() });

        // One report covers all that the bot has forgotten so far. The write comes second, so that
        // a crash cannot lose the report.
        self.local.unknown_ranges.clear();
        self.persist_version();
        Ok(())
    }

    /// Starts an incarnation whose HEADs supersede those of `incarnation`.
    fn start_incarnation_after(&mut self, incarnation: u64) {
        self.local.version = HeadVersion {
            incarnation: next_incarnation(self.now.wall, incarnation, &mut self.random),
            seq: 0,
        };
        self.local.is_changed = true;
        self.local.takeover_at = None;
        self.persist_incarnation();
    }

    /// Handles a valid HEAD of this bot's key that is newer than any which this process has
    /// published (H-8).
    pub(super) fn handle_newer_own_head(&mut self, head: Head, age: u32) {
        let HeadVersion { incarnation, .. } = head.version();
        let uptime_secs = self.now.instant.since(self.local.started_at).as_secs();
        let predates_this_run = u64::from(age) + AGE_ERROR_SECS >= uptime_secs;

        if predates_this_run {
            // H-8.1: an earlier run had a greater incarnation, so the stored state was lost and the
            // clock went back. The members ignore this run's HEADs until it supersedes that one.
            warn!(?head, "stored state was rolled back or lost");
            self.notify(HeadEvent::RollbackDetected { head: head.into() });
            self.start_incarnation_after(incarnation);
        } else if head.state().is_stopped {
            // H-8.3: another process has used the key during this run, but it has stopped, so there
            // is no reason to wait.
            self.start_incarnation_after(incarnation);
        } else {
            // H-8.2: another process is running with this key. Takeovers are delayed and spaced
            // out, or the two processes would supersede each other without pause.
            warn!(?head, "another process is using this bot's key");
            let earliest = self.local.last_takeover_at.map(|at| at + TAKEOVER_INTERVAL);
            let takeover_at = (self.now.instant + TAKEOVER_DELAY).max(earliest.unwrap_or_default());
            self.local.takeover_at.get_or_insert(takeover_at);
            self.notify(HeadEvent::DuplicateIdentity {
                member: self.local_id,
                reporter: None,
            });
        }
    }
}
