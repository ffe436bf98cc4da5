//! The observer: local timers that decide when this bot attests that time has passed (rules M-39 to
//! M-42).
//!
//! The timers count *online time*, which runs only while a quorum of voters is reachable. An
//! outage, a partition or a wrong wall clock therefore neither shortens a voting period nor makes
//! a member look absent.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use super::events::MembershipEvent;
use super::state::MembershipState;
use super::transaction::{Change, ProposalId};
use crate::identity::BotId;
use crate::time::Instant;
use crate::wire::struct_codec;

/// The number of ticks per voting period. With the default period, a tick is one hour.
const TICKS_PER_PERIOD: u32 = 168;
/// The number of voting periods after which the removal of an absent member is proposed (M-42).
const REMOVAL_PERIODS: u32 = 4;
/// The owner is reminded of a proposal when this fraction of its voting period remains.
const REMINDER_FRACTION: u32 = 7;

/// The timer of a member that is currently unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Absence {
    /// The online time at which the member became unreachable.
    since: Duration,
    /// `true` if the member's removal has been proposed during this absence.
    is_removal_proposed: bool,
}

struct_codec!(Absence {
    since,
    is_removal_proposed
});

/// The observer's timers, which are persisted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Timers {
    /// The total online time of this bot.
    online_time: Duration,
    /// The online time at which this bot executed each proposal, by proposal number.
    opened: BTreeMap<u64, Duration>,
    absences: BTreeMap<BotId, Absence>,
}

struct_codec!(Timers {
    online_time,
    opened,
    absences
});

/// Measures voting periods and absences in online time.
#[derive(Default)]
pub(super) struct Observer {
    timers: Timers,
    /// The instant up to which online time has been counted, or `None` while it is not running.
    counted_until: Option<Instant>,
    /// The online time at the last write of the timers.
    saved_at: Duration,
    /// The proposals for which a reminder has been due.
    reminded: BTreeSet<u64>,
}

impl Observer {
    pub(super) fn restore(timers: Timers) -> Self {
        Self {
            saved_at: timers.online_time,
            timers,
            ..Self::default()
        }
    }

    /// Returns the timers to persist, and notes that they are being persisted.
    pub(super) fn save(&mut self) -> Timers {
        self.saved_at = self.timers.online_time;
        self.timers.clone()
    }

    /// Returns `true` if timers have run for a whole tick since they were last persisted.
    pub(super) fn needs_saving(&self, state: &MembershipState) -> bool {
        self.has_timers() && self.elapsed(self.saved_at) >= tick(state)
    }

    /// Counts the online time up to `now` (M-39).
    pub(super) fn advance(&mut self, now: Instant, state: &MembershipState) {
        if let Some(counted_until) = &mut self.counted_until {
            // The bot wakes at every tick while a timer runs. A much longer gap means that the
            // process or the computer was suspended, and could not have received votes.
            let step = now.since(*counted_until).min(2 * tick(state));
            self.timers.online_time = self.timers.online_time.saturating_add(step);
            *counted_until = now;
        }
    }

    /// Starts and stops the timers to match `state` and the set of `reachable` members, which
    /// includes this bot. Call [`advance`](Self::advance) first.
    pub(super) fn update(
        &mut self,
        now: Instant,
        state: &MembershipState,
        reachable: &BTreeSet<BotId>,
    ) {
        let Timers {
            online_time,
            opened,
            absences,
        } = &mut self.timers;

        // Each proposal in the state has a timer, including void ones, whose periods must end too.
        opened.retain(|number, _| state.proposals.contains_key(number));
        self.reminded
            .retain(|number| state.proposals.contains_key(number));
        for number in state.proposals.keys() {
            opened.entry(*number).or_insert(*online_time);
        }

        // Each member that is unreachable has a timer, which is discarded when it returns.
        absences.retain(|key, _| state.member(key).is_some() && !reachable.contains(key));
        for (key, _) in state.members().filter(|(key, _)| !reachable.contains(key)) {
            absences.entry(key).or_insert(Absence {
                since: *online_time,
                is_removal_proposed: false,
            });
        }

        // M-39.3: online time runs only while a quorum of voters is reachable.
        let voters = state
            .voters()
            .iter()
            .filter(|key| reachable.contains(key))
            .count();
        self.counted_until = (voters >= state.thresholds().quorum).then_some(now);
    }

    /// Takes note of an event of a committed block.
    pub(super) fn handle_event(&mut self, event: &MembershipEvent) {
        if let MembershipEvent::Proposed(proposal) = event
            && let Change::Remove { key, .. } = &proposal.change
        {
            self.set_removal_proposed(key);
        }
    }

    pub(super) fn set_removal_proposed(&mut self, key: &BotId) {
        if let Some(absence) = self.timers.absences.get_mut(key) {
            absence.is_removal_proposed = true;
        }
    }

    /// Returns `true` if a quorum of voters is reachable, so that online time is running.
    pub(super) const fn is_online(&self) -> bool {
        self.counted_until.is_some()
    }

    /// Returns the online time that remains of a proposal's voting period at `now`.
    pub(super) fn time_left(
        &self,
        now: Instant,
        state: &MembershipState,
        number: u64,
    ) -> Option<Duration> {
        let uncounted = self
            .counted_until
            .map_or(Duration::ZERO, |until| now.since(until));
        let elapsed = self
            .elapsed(*self.timers.opened.get(&number)?)
            .saturating_add(uncounted);
        Some(state.rules().voting_period.saturating_sub(elapsed))
    }

    /// Returns the proposals whose voting periods have expired (M-40).
    pub(super) fn expired_proposals(&self, state: &MembershipState) -> Vec<ProposalId> {
        let opened = self.timers.opened.iter();
        opened
            .filter(|(_, since)| self.elapsed(**since) >= state.rules().voting_period)
            .filter_map(|(number, _)| Some(state.proposals.get(number)?.id))
            .collect()
    }

    /// Returns the numbers of the proposals whose reminder has become due since the last call.
    pub(super) fn take_reminders(&mut self, state: &MembershipState) -> Vec<u64> {
        let mut due = Vec::new();
        for (&number, &since) in &self.timers.opened {
            if self.elapsed(since) >= reminder_delay(state) && self.reminded.insert(number) {
                due.push(number);
            }
        }
        due
    }

    /// Returns the members whose removal the voter `local` should propose now (M-42).
    pub(super) fn due_removals(&self, state: &MembershipState, local: &BotId) -> Vec<BotId> {
        let earliest = REMOVAL_PERIODS * state.rules().voting_period;
        let candidates = self.timers.absences.iter().filter(|(_, absence)| {
            !absence.is_removal_proposed && self.elapsed(absence.since) >= earliest
        });
        candidates
            .filter(|(_, absence)| {
                // Each voter waits one tick longer than its predecessor, so usually one proposes.
                let rank = state.voters().partition_point(|voter| voter < local) as u32;
                self.elapsed(absence.since) >= earliest + rank * tick(state)
            })
            .map(|(key, _)| *key)
            .collect()
    }

    /// Returns the next tick or expiry of a timer, or `None` if no timer is running.
    pub(super) fn wake_at(&self, state: &MembershipState) -> Option<Instant> {
        let counted_until = self.counted_until?;
        if !self.has_timers() {
            return None;
        }

        // Each timer is a start and a duration: the reminder and the end of each voting period, and
        // the next write of the timers. Absences are only checked at each tick.
        let period = state.rules().voting_period;
        let proposals = self.timers.opened.values();
        let delay = proposals
            .flat_map(|&since| [(since, reminder_delay(state)), (since, period)])
            .chain([(self.saved_at, tick(state))])
            .map(|(since, duration)| duration.saturating_sub(self.elapsed(since)))
            .filter(|remaining| !remaining.is_zero())
            .fold(tick(state), Duration::min);
        Some(counted_until + delay)
    }

    fn has_timers(&self) -> bool {
        !self.timers.opened.is_empty() || !self.timers.absences.is_empty()
    }

    /// Returns the online time that has passed since the online time `since`.
    const fn elapsed(&self, since: Duration) -> Duration {
        self.timers.online_time.saturating_sub(since)
    }
}

/// Returns the interval at which running timers are updated and persisted, at least one second.
fn tick(state: &MembershipState) -> Duration {
    (state.rules().voting_period / TICKS_PER_PERIOD).max(Duration::from_secs(1))
}

fn reminder_delay(state: &MembershipState) -> Duration {
    let period = state.rules().voting_period;
    period - period / REMINDER_FRACTION
}
