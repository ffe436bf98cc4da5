//! Which members are online, and when each was last seen (H-11).

use super::{Freshness, HeadEntry, Heads};
use crate::identity::BotId;
use crate::time::UnixMillis;

impl Heads {
    /// Notes that the link with `member` was lost. Its stored HEAD no longer shows it online.
    pub(crate) fn handle_link_lost(&mut self, member: &BotId) {
        // A working link delivers each HEAD of its peer. One that has come only through relays
        // shows that its author has outlived the link.
        if let Some(entry) = self.table.get_mut_by_id(member)
            && entry.hops == 0
        {
            entry.is_link_lost = true;
            entry.was_unreachable = true;
        }
        self.handle_link_lost_by(member);
    }

    /// Notes that `peer` has lost its link with this bot. A member that still runs then takes this
    /// bot for offline, and tells others so, until the next HEAD (H-3.5).
    pub(crate) fn handle_link_lost_by(&mut self, peer: &BotId) {
        let Some(index) = self.table.index_of(peer) else {
            return;
        };
        let entry = self.table.get(index);
        if entry.is_none_or(|entry| !entry.head.state().is_stopped) {
            self.local.refresh_early(self.now.instant);
        }
    }

    /// Returns `true` if `member` has a link with this bot, or its HEAD shows it online.
    pub(crate) fn is_online(&self, member: &BotId) -> bool {
        // The stored HEADs stay fresh for ten minutes after the last link has closed. But this bot
        // can then neither reach their authors, nor learn that they have stopped.
        if !self.has_links() {
            return false;
        }
        self.is_linked(member) || self.get(member).is_some_and(|entry| entry.is_online())
    }

    /// Returns `true` if this bot has a link with any member.
    pub(crate) fn has_links(&self) -> bool {
        !self.peers.is_empty()
    }

    /// Returns the latest time at which `member` is known to have been running, on this bot's wall
    /// clock. It survives restarts.
    pub(crate) fn last_seen(&self, member: &BotId) -> Option<UnixMillis> {
        let now = self.now.wall;
        if *member == self.local_id || self.is_linked(member) {
            return Some(now);
        }

        // Otherwise it is the later of the time when the member sent its HEAD, and the time that
        // this bot has noted. A noted time in the future comes from a wrong clock, and is ignored.
        let by_head = self
            .get(member)
            .map(|entry| UnixMillis(now.0.saturating_sub(entry.age.as_secs() * 1_000)));
        let noted = self.local.last_seen.get(member).filter(|at| **at <= now);
        by_head.max(noted.copied())
    }

    /// Updates the times at which the members were last seen, before those times are persisted, and
    /// forgets former members.
    pub(super) fn note_last_seen(&mut self) {
        // There is no member list before the first call of `set_members`, or during a recovery. The
        // stored times must survive that, although every bot then looks like a former member.
        if !self.members().is_empty() {
            let others = self.members().iter().filter(|id| **id != self.local_id);
            self.local.last_seen = others
                .filter_map(|member| Some((*member, self.last_seen(member)?)))
                .collect();
        }
    }

    fn is_linked(&self, member: &BotId) -> bool {
        self.peers.values().any(|peer| peer.id == *member)
    }
}

impl HeadEntry {
    /// Returns `true` if the HEAD is recent, is not its author's last, and this bot has not lost
    /// its link with the author since. No relay can make this `false` (M-39).
    pub(crate) fn is_current(&self) -> bool {
        // The age is an unsigned hint, which the relay that delivers the HEAD can overstate. The
        // signing time cannot be changed, so a recent one is accepted too.
        let is_recent = self.freshness() == Freshness::Fresh || self.is_dated_recently;
        is_recent && !self.is_link_lost && !self.head.state().is_stopped
    }

    /// Like [`is_current`](Self::is_current), but also believes the neighbours that have lost their
    /// links with the author (H-14.3).
    pub(crate) fn is_online(&self) -> bool {
        self.is_current() && self.hops.is_some()
    }

    /// Returns `true` if the author has not merely fallen silent, but is known to have gone.
    pub(crate) fn has_departed(&self) -> bool {
        self.is_link_lost || self.hops.is_none() || self.head.state().is_stopped
    }
}
