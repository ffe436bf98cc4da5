//! The deduplication table, which makes incoming calls run at most once (K-1, K-2).
//!
//! Every call that starts is entered in the table, and only expired calls are evicted. An eviction
//! raises the caller's *horizon* to the latest expiry time among the evicted calls, and a call that
//! expires at or before the horizon never starts. Both times come from the caller's own
//! calls, so safety does not depend on any clock. Clocks only decide when to evict: a wrong clock
//! can cause a call to be rejected, but never to run twice.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::CommandLimits;
use super::message::{Call, CallId, CallStatus};
use crate::identity::BotId;
use crate::time::UnixMillis;

/// Divisor that gives each caller's guaranteed share of the command deduplication table's total
/// size. The share is available even if the table is full.
const GUARANTEED_SHARE_DIVISOR: usize = 512;
/// The bytes that each call in the deduplication table is charged in addition to its result, to
/// cover its overhead in memory and on disk.
pub(super) const ENTRY_OVERHEAD: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DedupEntry {
    pub(super) created_at: UnixMillis,
    pub(super) expires_at: UnixMillis,
    /// The status of the incoming call: [`CallStatus::Accepted`] while the command is running, and
    /// then its final status.
    pub(super) status: CallStatus,
}

impl DedupEntry {
    pub(super) fn new(call: &Call, status: CallStatus) -> Self {
        Self {
            created_at: call.created_at,
            expires_at: call.expires_at(),
            status,
        }
    }

    /// Returns the number of bytes that this call counts towards the deduplication table's size
    /// limits.
    fn size(&self) -> usize {
        if self.status.is_final() {
            ENTRY_OVERHEAD + self.status.to_parts().1.len()
        } else {
            // Reserve space for the largest result, so that storing the result cannot fail.
            CommandLimits::RUNNING_CALL_BYTES
        }
    }
}

#[derive(Clone, Debug, Default)]
struct CallerEntries {
    horizon: UnixMillis,
    calls: BTreeMap<CallId, DedupEntry>,
    /// The number of bytes that this caller's calls occupy in the deduplication table.
    size: usize,
}

/// One caller's evicted calls, and its new horizon.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Eviction {
    pub(super) caller: BotId,
    pub(super) horizon: UnixMillis,
    pub(super) calls: Vec<CallId>,
}

/// The statuses of incoming calls by caller and call id, bounded in size.
#[derive(Clone, Debug)]
pub(super) struct DedupTable {
    pub(super) max_bytes_per_caller: usize,
    pub(super) max_total_bytes: usize,
    /// The deduplication state of each caller. Callers are never removed; their number is bounded
    /// by the number of bots that were ever members.
    callers: BTreeMap<BotId, CallerEntries>,
}

impl Default for DedupTable {
    fn default() -> Self {
        let limits = CommandLimits::default();
        Self {
            max_bytes_per_caller: limits.max_stored_bytes_per_caller,
            max_total_bytes: limits.max_stored_bytes,
            callers: BTreeMap::new(),
        }
    }
}

impl DedupTable {
    pub(super) fn get(&self, caller: &BotId, call: &CallId) -> Option<&DedupEntry> {
        self.callers.get(caller)?.calls.get(call)
    }

    /// Returns the latest expiry time among the evicted calls of `caller`. A call that expires at
    /// or before it may be a replay, and must not start.
    pub(super) fn horizon(&self, caller: &BotId) -> UnixMillis {
        self.callers
            .get(caller)
            .map_or(UnixMillis(0), |entries| entries.horizon)
    }

    fn size(&self) -> usize {
        self.callers.values().map(|entries| entries.size).sum()
    }

    /// Returns `true` if `entry` can be inserted for `caller` within the deduplication table's size
    /// limits.
    pub(super) fn has_capacity(&self, caller: &BotId, entry: &DedupEntry) -> bool {
        let size = entry.size();
        let caller_size = self.callers.get(caller).map_or(0, |entries| entries.size) + size;
        let guaranteed_share = self.max_total_bytes / GUARANTEED_SHARE_DIVISOR;
        caller_size <= self.max_bytes_per_caller
            && (self.size() + size <= self.max_total_bytes || caller_size <= guaranteed_share)
    }

    /// Inserts or replaces a call in the deduplication table, without checking the size limits.
    pub(super) fn insert(&mut self, caller: BotId, call: CallId, entry: DedupEntry) {
        let entries = self.callers.entry(caller).or_default();
        entries.size += entry.size();
        if let Some(previous) = entries.calls.insert(call, entry) {
            entries.size -= previous.size();
        }
    }

    /// Evicts expired calls from the deduplication table to make room for `entry`, a new call from
    /// `caller`.
    ///
    /// The creation time of a call shows that its caller no longer waits for calls that expired
    /// before then. If evicting those is not enough for the total limit, the entries of all callers
    /// are evicted in the same way, each by the creation time of its latest call.
    pub(super) fn evict_for(&mut self, caller: &BotId, entry: &DedupEntry) -> Vec<Eviction> {
        let mut evictions = Vec::from_iter(self.evict_expired(caller, entry.created_at));

        if self.size() + entry.size() > self.max_total_bytes {
            let expiry_limits: Vec<(BotId, UnixMillis)> = self
                .callers
                .iter()
                .filter_map(|(caller, entries)| {
                    let latest = entries.calls.values().map(|entry| entry.created_at).max()?;
                    Some((*caller, latest))
                })
                .collect();
            for (caller, expiry_limit) in expiry_limits {
                evictions.extend(self.evict_expired(&caller, expiry_limit));
            }
        }
        evictions
    }

    /// Evicts from the deduplication table the completed calls of `caller` that expired at or
    /// before `expiry_limit`. Returns `None` if there are none.
    fn evict_expired(&mut self, caller: &BotId, expiry_limit: UnixMillis) -> Option<Eviction> {
        let entries = self.callers.get_mut(caller)?;
        let mut evicted = Vec::new();
        entries.calls.retain(|call, entry| {
            // K-2: a call that is running or has not expired must stay.
            let is_evictable = entry.expires_at <= expiry_limit && entry.status.is_final();
            if is_evictable {
                entries.horizon = entries.horizon.max(entry.expires_at);
                entries.size -= entry.size();
                evicted.push(*call);
            }
            !is_evictable
        });
        (!evicted.is_empty()).then_some(Eviction {
            caller: *caller,
            horizon: entries.horizon,
            calls: evicted,
        })
    }

    /// Evicts the completed calls of all callers that expired at or before `expiry_limit`.
    pub(super) fn sweep(&mut self, expiry_limit: UnixMillis) -> Vec<Eviction> {
        let callers: Vec<BotId> = self.callers.keys().copied().collect();
        callers
            .iter()
            .filter_map(|caller| self.evict_expired(caller, expiry_limit))
            .collect()
    }

    /// Restores a caller's horizon from storage.
    pub(super) fn raise_horizon(&mut self, caller: BotId, horizon: UnixMillis) {
        let entries = self.callers.entry(caller).or_default();
        entries.horizon = entries.horizon.max(horizon);
    }
}
