//! A set of members, and the targets that have been drawn from it (N-1 to N-3).

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::crypto::Random;
use crate::identity::BotId;
use crate::time::Instant;
use crate::util::backoff;

/// The number of targets in a pool, which has one more while the oldest is being replaced.
pub(crate) const TARGETS_PER_POOL: usize = 4;
/// The mean time after which the oldest target is replaced.
const REPLACE_INTERVAL: Duration = Duration::from_secs(600);

/// What the members of a pool have in common.
///
/// Each pool is drawn independently. If one target filled a place in several pools, attackers could
/// become the only members of one, such as that of a rare scheme, and so take the others' places.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PoolId {
    /// They have an address with this URL scheme.
    Transport(String),
    /// They and this bot are voters or candidates.
    Voters,
}

impl PoolId {
    pub(crate) fn of_address(address: &str) -> Self {
        let scheme = address.split_once("://").map_or("", |(scheme, _)| scheme);
        Self::Transport(scheme.into())
    }
}

pub(super) struct Pool {
    members: BTreeSet<BotId>,
    /// Oldest first.
    targets: Vec<BotId>,
    replace_at: Instant,
}

impl Pool {
    pub(super) fn new(now: Instant, random: &mut Random) -> Self {
        Self {
            members: BTreeSet::new(),
            targets: Vec::new(),
            replace_at: next_replacement(now, random),
        }
    }

    pub(super) fn contains(&self, peer: &BotId) -> bool {
        self.members.contains(peer)
    }

    pub(super) fn targets(&self) -> &[BotId] {
        &self.targets
    }

    pub(super) fn insert(&mut self, peer: BotId) {
        self.members.insert(peer);
    }

    /// Stops `peer` from being drawn. If it is a target, it keeps its place while its link lasts.
    pub(super) fn remove(&mut self, peer: &BotId) {
        self.members.remove(peer);
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&BotId) -> bool) {
        self.members.retain(&keep);
        self.targets.retain(&keep);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.targets.is_empty()
    }

    pub(super) fn vacate(&mut self, peer: &BotId) {
        self.targets.retain(|target| target != peer);
    }

    pub(super) fn clear(&mut self) {
        self.targets.clear();
    }

    /// Draws targets for the vacant places among the members whose `ready_at` has come, and drops
    /// the oldest once its replacement `is_linked`. Returns when to call this again.
    pub(super) fn fill(
        &mut self,
        now: Instant,
        ready_at: impl Fn(&BotId) -> Instant,
        is_linked: impl Fn(&BotId) -> bool,
        random: &mut Random,
    ) -> Option<Instant> {
        // N-2: a target that has left the pool keeps its place only while it has a link.
        self.targets
            .retain(|target| self.members.contains(target) || is_linked(target));

        // N-3: while a replacement is due, the pool has one additional place.
        let is_replacing = self.replace_at <= now;
        while self.targets.len() < TARGETS_PER_POOL + usize::from(is_replacing) {
            let ready: Vec<_> = self.others().filter(|one| ready_at(one) <= now).collect();
            if ready.is_empty() {
                // The place stays vacant until the first backoff has passed.
                return self.others().map(ready_at).min();
            }
            let drawn = *ready[random.below(ready.len() as u64) as usize];
            self.targets.push(drawn);
        }

        // The oldest target goes only once the newest is linked, so a replacement costs no link.
        if is_replacing && self.targets.last().is_some_and(is_linked) {
            self.targets.remove(0);
            self.replace_at = next_replacement(now, random);
        }

        // A replacement that is under way waits for a link, not for a time.
        (self.replace_at > now).then_some(self.replace_at)
    }

    /// Returns the members that are not targets of this pool.
    pub(super) fn others(&self) -> impl Iterator<Item = &BotId> {
        let members = self.members.iter();
        members.filter(|member| !self.targets.contains(member))
    }
}

/// Returns when a pool next replaces its oldest target.
///
/// The jitter spreads the replacements of bots that have started together, so that the first one
/// after a partition comes early.
fn next_replacement(now: Instant, random: &mut Random) -> Instant {
    now + backoff::delay(REPLACE_INTERVAL, REPLACE_INTERVAL, 0, random)
}
