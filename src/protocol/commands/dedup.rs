//! The calls that came here. They are remembered, so that none runs twice, however late or often it comes, and whatever clocks say.
//!
//! A call that begins is in the memory, and only calls whose time is over leave it. With them the caller's *horizon* rises to
//! the latest end of those that left, and what ends at the horizon or before it never begins. Both are compared as the caller
//! signed them, so no clock has to be right. Clocks decide only when to forget: a wrong one refuses calls, and repeats none.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::message::{Call, CallId, CallStatus, MAX_PAYLOAD};
use crate::identity::BotId;
use crate::time::UnixMillis;

/// What one caller's calls may take: 2,000 without a result, or 30 with the longest.
const MAX_BYTES_PER_CALLER: usize = 512 * 1024;
/// What all may take: 32 callers can use up their own.
const MAX_TOTAL_BYTES: usize = 16 * 1024 * 1024;
/// What each may take however much others take: one of so many parts of [`MAX_TOTAL_BYTES`], enough for one run.
const GUARANTEED_SHARE_DIVISOR: usize = 512;
/// What a call takes besides its result, in memory and on disk.
const ENTRY_OVERHEAD: usize = 256;

/// A call that came here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DedupEntry {
    pub(super) created_at: UnixMillis,
    pub(super) expires_at: UnixMillis,
    /// [`Answer::Accepted`] as long as it runs.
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

    fn size(&self) -> usize {
        // A run has its place for a result from the start.
        ENTRY_OVERHEAD
            + if self.status.is_final() {
                self.status.to_parts().1.len()
            } else {
                MAX_PAYLOAD
            }
    }
}

#[derive(Clone, Debug, Default)]
struct CallerEntries {
    horizon: UnixMillis,
    calls: BTreeMap<CallId, DedupEntry>,
    size: usize,
}

/// Calls that left the memory.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Eviction {
    pub(super) caller: BotId,
    pub(super) horizon: UnixMillis,
    pub(super) calls: Vec<CallId>,
}

#[derive(Clone, Debug)]
pub(super) struct DedupTable {
    pub(super) max_bytes_per_caller: usize,
    pub(super) max_total_bytes: usize,
    /// All that ever called: there are no more than were ever members.
    callers: BTreeMap<BotId, CallerEntries>,
}

impl Default for DedupTable {
    fn default() -> Self {
        Self {
            max_bytes_per_caller: MAX_BYTES_PER_CALLER,
            max_total_bytes: MAX_TOTAL_BYTES,
            callers: BTreeMap::new(),
        }
    }
}

impl DedupTable {
    pub(super) fn get(&self, caller: &BotId, call: &CallId) -> Option<&DedupEntry> {
        self.callers.get(caller)?.calls.get(call)
    }

    /// What ends then or earlier never begins.
    pub(super) fn horizon(&self, caller: &BotId) -> UnixMillis {
        self.callers
            .get(caller)
            .map_or(UnixMillis(0), |caller| caller.horizon)
    }

    fn size(&self) -> usize {
        self.callers.values().map(|caller| caller.size).sum()
    }

    pub(super) fn has_capacity(&self, caller: &BotId, entry: &DedupEntry) -> bool {
        let size = entry.size();
        let caller_size = self.callers.get(caller).map_or(0, |caller| caller.size) + size;
        caller_size <= self.max_bytes_per_caller
            && (self.size() + size <= self.max_total_bytes
                || caller_size <= self.max_total_bytes / GUARANTEED_SHARE_DIVISOR)
    }

    /// Adds a call, or takes its answer in place of the one before.
    pub(super) fn insert(&mut self, caller: BotId, call: CallId, entry: DedupEntry) {
        let all = self.callers.entry(caller).or_default();
        all.size += entry.size();
        all.size -= all
            .calls
            .insert(call, entry)
            .map_or(0, |before| before.size());
    }

    /// Makes room for a call: its caller says by its date that it waits no longer for what ended before.
    pub(super) fn evict_for(
        &mut self,
        caller: &BotId,
        created_at: UnixMillis,
        entry: &DedupEntry,
    ) -> Vec<Eviction> {
        let mut evictions: Vec<Eviction> =
            self.evict_expired(caller, created_at).into_iter().collect();
        if self.size() + entry.size() > self.max_total_bytes {
            let latest =
                |all: &CallerEntries| all.calls.values().map(|entry| entry.created_at).max();
            let all: Vec<_> = self
                .callers
                .iter()
                .filter_map(|(who, all)| Some((*who, latest(all)?)))
                .collect();
            evictions.extend(
                all.iter()
                    .filter_map(|(who, latest)| self.evict_expired(who, *latest)),
            );
        }
        evictions
    }

    /// Forgets one caller's calls that ended by then, by its own clock; those that run stay.
    pub(super) fn evict_expired(&mut self, caller: &BotId, cutoff: UnixMillis) -> Option<Eviction> {
        let all = self.callers.get_mut(caller)?;
        let is_evictable =
            |entry: &DedupEntry| entry.expires_at <= cutoff && entry.status.is_final();
        let calls: Vec<CallId> = all
            .calls
            .iter()
            .filter(|(_, entry)| is_evictable(entry))
            .map(|(call, _)| *call)
            .collect();
        for call in &calls {
            let Some(entry) = all.calls.remove(call) else {
                continue;
            };
            all.horizon = all.horizon.max(entry.expires_at);
            all.size -= entry.size();
        }
        (!calls.is_empty()).then_some(Eviction {
            caller: *caller,
            horizon: all.horizon,
            calls,
        })
    }

    /// Forgets what ended by then, of all.
    pub(super) fn sweep(&mut self, cutoff: UnixMillis) -> Vec<Eviction> {
        let all: Vec<BotId> = self.callers.keys().copied().collect();
        all.iter()
            .filter_map(|caller| self.evict_expired(caller, cutoff))
            .collect()
    }

    /// Takes a horizon from the records.
    pub(super) fn raise_horizon(&mut self, caller: BotId, horizon: UnixMillis) {
        let caller = self.callers.entry(caller).or_default();
        caller.horizon = caller.horizon.max(horizon);
    }
}
