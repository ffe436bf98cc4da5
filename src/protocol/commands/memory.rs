//! The calls that came here. They are remembered, so that none runs twice, however late or often it comes, and whatever clocks say.
//!
//! A call that begins is in the memory, and only calls whose time is over leave it. With them the caller's *horizon* rises to
//! the latest end of those that left, and what ends at the horizon or before it never begins. Both are compared as the caller
//! signed them, so no clock has to be right. Clocks decide only when to forget: a wrong one refuses calls, and repeats none.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::message::{Answer, Call, CallId, MAX_VALUE};
use crate::identity::BotId;
use crate::time::UnixMillis;

/// What one caller's calls may take: 2,000 without a result, or 30 with the longest.
const MOST_OF_ONE: usize = 512 * 1024;
/// What all may take: 32 callers can use up their own.
const MOST_OF_ALL: usize = 16 * 1024 * 1024;
/// What each may take however much others take: one of so many parts of [`MOST_OF_ALL`], enough for one run.
const LEAST_SHARE: usize = 512;
/// What a call takes besides its result, in memory and on disk.
const WEIGHT: usize = 256;

/// A call that came here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HeardCall {
    pub(super) made_at: UnixMillis,
    pub(super) until: UnixMillis,
    /// [`Answer::Accepted`] as long as it runs.
    pub(super) answer: Answer,
}

impl HeardCall {
    pub(super) fn new(call: &Call, answer: Answer) -> Self {
        Self {
            made_at: call.made_at,
            until: call.until(),
            answer,
        }
    }

    fn weight(&self) -> usize {
        // A run has its place for a result from the start.
        WEIGHT
            + if self.answer.is_last() {
                self.answer.parts().1.len()
            } else {
                MAX_VALUE
            }
    }
}

#[derive(Clone, Debug, Default)]
struct Caller {
    horizon: UnixMillis,
    calls: BTreeMap<CallId, HeardCall>,
    weight: usize,
}

/// Calls that left the memory.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Forgotten {
    pub(super) caller: BotId,
    pub(super) horizon: UnixMillis,
    pub(super) calls: Vec<CallId>,
}

#[derive(Clone, Debug)]
pub(super) struct Memory {
    pub(super) most_of_one: usize,
    pub(super) most_of_all: usize,
    /// All that ever called: there are no more than were ever members.
    callers: BTreeMap<BotId, Caller>,
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            most_of_one: MOST_OF_ONE,
            most_of_all: MOST_OF_ALL,
            callers: BTreeMap::new(),
        }
    }
}

impl Memory {
    pub(super) fn get(&self, caller: &BotId, call: &CallId) -> Option<&HeardCall> {
        self.callers.get(caller)?.calls.get(call)
    }

    /// What ends then or earlier never begins.
    pub(super) fn horizon(&self, caller: &BotId) -> UnixMillis {
        self.callers
            .get(caller)
            .map_or(UnixMillis(0), |caller| caller.horizon)
    }

    fn weight(&self) -> usize {
        self.callers.values().map(|caller| caller.weight).sum()
    }

    pub(super) fn has_room(&self, caller: &BotId, entry: &HeardCall) -> bool {
        let weight = entry.weight();
        let own = self.callers.get(caller).map_or(0, |caller| caller.weight) + weight;
        own <= self.most_of_one
            && (self.weight() + weight <= self.most_of_all || own <= self.most_of_all / LEAST_SHARE)
    }

    /// Adds a call, or takes its answer in place of the one before.
    pub(super) fn put(&mut self, caller: BotId, call: CallId, entry: HeardCall) {
        let all = self.callers.entry(caller).or_default();
        all.weight += entry.weight();
        all.weight -= all
            .calls
            .insert(call, entry)
            .map_or(0, |before| before.weight());
    }

    /// Makes room for a call: its caller says by its date that it waits no longer for what ended before.
    pub(super) fn make_room(
        &mut self,
        caller: &BotId,
        made_at: UnixMillis,
        entry: &HeardCall,
    ) -> Vec<Forgotten> {
        let mut forgotten: Vec<Forgotten> = self.forget(caller, made_at).into_iter().collect();
        if self.weight() + entry.weight() > self.most_of_all {
            let latest = |all: &Caller| all.calls.values().map(|entry| entry.made_at).max();
            let all: Vec<_> = self
                .callers
                .iter()
                .filter_map(|(who, all)| Some((*who, latest(all)?)))
                .collect();
            forgotten.extend(
                all.iter()
                    .filter_map(|(who, latest)| self.forget(who, *latest)),
            );
        }
        forgotten
    }

    /// Forgets one caller's calls that ended by then, by its own clock; those that run stay.
    pub(super) fn forget(&mut self, caller: &BotId, by: UnixMillis) -> Option<Forgotten> {
        let all = self.callers.get_mut(caller)?;
        let is_over = |entry: &HeardCall| entry.until <= by && entry.answer.is_last();
        let calls: Vec<CallId> = all
            .calls
            .iter()
            .filter(|(_, entry)| is_over(entry))
            .map(|(call, _)| *call)
            .collect();
        for call in &calls {
            let Some(entry) = all.calls.remove(call) else {
                continue;
            };
            all.horizon = all.horizon.max(entry.until);
            all.weight -= entry.weight();
        }
        (!calls.is_empty()).then_some(Forgotten {
            caller: *caller,
            horizon: all.horizon,
            calls,
        })
    }

    /// Forgets what ended by then, of all.
    pub(super) fn sweep(&mut self, by: UnixMillis) -> Vec<Forgotten> {
        let all: Vec<BotId> = self.callers.keys().copied().collect();
        all.iter()
            .filter_map(|caller| self.forget(caller, by))
            .collect()
    }

    /// Takes a horizon from the records.
    pub(super) fn raise(&mut self, caller: BotId, horizon: UnixMillis) {
        let caller = self.callers.entry(caller).or_default();
        caller.horizon = caller.horizon.max(horizon);
    }
}
