//! Consensus links, which connect the voters with the validators independently of the overlay
//! (rules M-58 and M-59 of the [specification](crate::manual::membership)).
//!
//! A malicious member can become a bot's only neighbour, put itself on the path of a member link,
//! or congest such a link with posts. A consensus link therefore shares nothing with member links:
//! it has a slot of its own at both ends, leads to one address, and carries only membership and
//! HEAD messages. Section 15 of the specification has the argument.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::{LinkContext, Links};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::node::machines::Machines;
use crate::node::{Action, DialAddress};
use crate::protocol::link::{CloseCode, CloseReason};
use crate::protocol::link_table::{LinkEntry, LinkPurpose};
use crate::protocol::membership::consensus::timeout_factor;
use crate::time::Instant;
use crate::util::address_list::AddressList;
use crate::util::backoff;

/// Maximum interval at which a stalled voter dials the validators.
const REDIAL_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum interval at which a member of a small community checks the ledger with the validators.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// A learner checks the ledger at most once in this time per member, which bounds the load that all
/// learners together put on the validators.
const CHECK_INTERVAL_PER_MEMBER: Duration = Duration::from_secs(1);
/// How long the consensus links of a periodic check stay open at least.
const CHECK_HOLD_TIME: Duration = Duration::from_secs(30);
/// How long consensus links stay open after a stall, so that the next blocks are not delayed too.
const STALL_HOLD_TIME: Duration = Duration::from_secs(600);

/// The times at which a bot opens and closes its outbound consensus links.
pub(super) struct ConsensusTimers {
    /// When the bot dials even if it is not stalled.
    check_at: Instant,
    /// The earliest time at which a stall makes the bot dial again.
    redial_at: Instant,
    /// When the links that are no longer needed are closed, or `None` if there are no links.
    release_at: Option<Instant>,
}

impl ConsensusTimers {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            check_at: now + CHECK_INTERVAL,
            redial_at: now,
            release_at: None,
        }
    }
}

/// One address of a validator, to which one consensus link leads.
struct Route {
    peer: BotId,
    /// The position of the address among those of the validator.
    slot: u8,
    address: DialAddress,
}

impl Route {
    fn is_used_by(&self, entry: &LinkEntry) -> bool {
        entry.dialled == Some(self.peer)
            && entry.purpose == LinkPurpose::Consensus(self.slot)
            && entry.address() == Some(&self.address.address)
    }
}

impl Links {
    /// Returns when [`Self::run_consensus_timers`] is due, or `None` if this bot is not a member of
    /// a ledger.
    pub(super) fn consensus_timers_at(&self, machines: &Machines) -> Option<Instant> {
        if self.is_shutting_down || !machines.is_voted() || machines.members().is_empty() {
            return None;
        }
        let timers = &self.consensus_timers;
        let redial_at = stalled_at(machines).map(|at| at.max(timers.redial_at));
        let deadlines = [Some(timers.check_at), redial_at, timers.release_at];
        deadlines.into_iter().flatten().min()
    }

    /// Opens the links for a stall or a periodic check, and closes those that are no longer needed.
    pub(super) fn run_consensus_timers(&mut self, cx: &mut LinkContext<'_>) {
        let now = cx.now.instant;
        let is_stalled = stalled_at(cx.machines).is_some_and(|at| at <= now);
        let timers = &self.consensus_timers;
        if timers.check_at <= now || is_stalled && timers.redial_at <= now {
            let interval = if cx.machines.has_reserved_slot(&cx.machines.local_id()) {
                let hold_time = if is_stalled {
                    STALL_HOLD_TIME
                } else {
                    CHECK_HOLD_TIME
                };
                self.dial_validators(cx, now + hold_time);
                let validators = cx
                    .machines
                    .ledger()
                    .map(|ledger| ledger.state().validators());
                CHECK_INTERVAL * timeout_factor(validators.map_or(1, <[_]>::len))
            } else {
                self.check_with_random_validator(cx);
                CHECK_INTERVAL.max(CHECK_INTERVAL_PER_MEMBER * cx.machines.members().len() as u32)
            };
            // The jitter keeps an attacker from timing a burst of handshakes to meet these dials.
            let timers = &mut self.consensus_timers;
            timers.check_at = now + backoff::at_most(interval, &mut self.random);
            timers.redial_at = now + backoff::at_most(REDIAL_INTERVAL, &mut self.random);
        }
        if self.consensus_timers.release_at.is_some_and(|at| at <= now) {
            self.release_consensus_links(cx);
        }
    }

    /// Returns the slot that the handshake `credentials` of a consensus link name, or `None` if
    /// they are invalid (M-58.2).
    pub(super) fn consensus_slot(credentials: &[u8]) -> Option<u8> {
        match credentials {
            [slot] if usize::from(*slot) < AddressList::MAX_COUNT => Some(*slot),
            _ => None,
        }
    }

    /// Returns the open consensus link that `peer` has dialled in `slot`, if there is one.
    pub(super) fn inbound_consensus_link(&self, peer: BotId, slot: u8) -> Option<LinkId> {
        let is_match = |entry: &LinkEntry| {
            entry.dialled.is_none()
                && entry.is_open()
                && entry.peer() == Some(peer)
                && entry.purpose == LinkPurpose::Consensus(slot)
        };
        self.table.ids_where(is_match).pop()
    }

    /// Restricts the consensus links that have been dialled by members which are no longer voters
    /// or candidates, and so frees their slots (M-58.2).
    pub(super) fn demote_consensus_links(&mut self, cx: &mut LinkContext<'_>) {
        let has_no_slot = |entry: &LinkEntry| {
            entry.is_consensus_link()
                && entry.dialled.is_none()
                && entry
                    .peer()
                    .is_some_and(|peer| !cx.machines.has_reserved_slot(&peer))
        };
        for id in self.table.ids_where(has_no_slot) {
            self.demote(cx, id);
        }
    }

    /// Opens a restricted link if a validator has refused the consensus link `entry`, because one
    /// of the two bots is then behind the other (M-59.4).
    pub(super) fn follow_up_refusal(
        &mut self,
        cx: &mut LinkContext<'_>,
        entry: &LinkEntry,
        reason: &CloseReason,
    ) {
        if let CloseReason::Peer {
            code: CloseCode::UnknownMember,
            ..
        } = reason
            && entry.opened_at.is_none()
            && let Some(route) = self
                .routes(cx)
                .into_iter()
                .find(|one| one.is_used_by(entry))
        {
            self.check_ledger(cx, route);
        }
    }

    /// Returns a route for each address of each other validator.
    fn routes(&self, cx: &LinkContext<'_>) -> Vec<Route> {
        let validators = cx
            .machines
            .ledger()
            .map(|ledger| ledger.state().validators());
        let mut routes = Vec::new();
        for &peer in validators.unwrap_or_default() {
            if peer == cx.machines.local_id() || !cx.is_member(&peer) {
                continue;
            }
            // M-59.1: the stored addresses come first, so that no other source can displace them.
            let known = self.known_addresses(cx, &peer);
            let stored = self.voter_addresses.get(&peer).into_iter();
            let addresses: AddressList = (stored.flat_map(AddressList::iter))
                .chain(known.iter().map(|one| one.address.as_str()))
                .collect();
            for (slot, address) in (0..).zip(addresses.iter()) {
                let is_trusted = |one: &DialAddress| one.address == address && !one.is_untrusted;
                let address = DialAddress {
                    address: String::from(address),
                    is_untrusted: !known.iter().any(is_trusted),
                };
                routes.push(Route {
                    peer,
                    slot,
                    address,
                });
            }
        }
        routes
    }

    /// Dials each route that has no consensus link, closes the links whose route is gone, and keeps
    /// the others open at least until `hold_until`.
    fn dial_validators(&mut self, cx: &mut LinkContext<'_>, hold_until: Instant) {
        let routes = self.routes(cx);
        let is_outdated = |entry: &LinkEntry| {
            is_outbound_consensus_link(entry) && !routes.iter().any(|one| one.is_used_by(entry))
        };
        for id in self.table.ids_where(is_outdated) {
            self.close(cx, id, CloseCode::OtherBranch);
        }
        for route in routes {
            if !self.table.iter().any(|(_, entry)| route.is_used_by(entry)) {
                let purpose = LinkPurpose::Consensus(route.slot);
                self.dial_route(cx, route, purpose);
            }
        }
        let release_at = &mut self.consensus_timers.release_at;
        *release_at = Some(hold_until).max(*release_at);
    }

    /// Closes the outbound consensus links, except those on which this bot waits for a block or
    /// whose two ends have different tips (M-59.3).
    fn release_consensus_links(&mut self, cx: &mut LinkContext<'_>) {
        let is_waiting = stalled_at(cx.machines).is_some();
        self.consensus_timers.release_at = None;
        for id in self.table.ids_where(is_outbound_consensus_link) {
            let membership = cx.machines.membership.as_ref();
            if is_waiting || membership.is_some_and(|membership| membership.is_syncing(id)) {
                self.consensus_timers.release_at = Some(cx.now.instant + CHECK_HOLD_TIME);
            } else {
                self.close(cx, id, CloseCode::OtherBranch);
            }
        }
    }

    /// Lets a learner compare its ledger with that of one validator (M-59.5).
    fn check_with_random_validator(&mut self, cx: &mut LinkContext<'_>) {
        let mut routes = self.routes(cx);
        if !routes.is_empty() {
            let index = self.random.below(routes.len() as u64) as usize;
            self.check_ledger(cx, routes.swap_remove(index));
        }
    }

    /// Opens a restricted link on `route`, which closes as soon as both ends have the same tip.
    /// Does nothing if it would replace another restricted link to that peer (M-57).
    fn check_ledger(&mut self, cx: &mut LinkContext<'_>, route: Route) {
        let is_check = |entry: &LinkEntry| {
            entry.dialled == Some(route.peer) && entry.purpose == LinkPurpose::LedgerCheck
        };
        if !self.is_restricted_target(&route.peer) && self.table.ids_where(is_check).is_empty() {
            self.dial_route(cx, route, LinkPurpose::LedgerCheck);
        }
    }

    /// Creates an outbound link that leads to the one address of `route`. No backoff, penalty or
    /// other link with the peer prevents it.
    fn dial_route(&mut self, cx: &mut LinkContext<'_>, route: Route, purpose: LinkPurpose) {
        let Route { peer, address, .. } = route;
        let link = self
            .table
            .dial(cx.now.instant, peer, &self.limits, &mut self.random);
        debug!(?link, %peer, ?purpose, address = %address.address, "dialling validator");
        if let Some(entry) = self.table.get_mut(link) {
            entry.purpose = purpose;
            entry.addresses = [address.address.clone()].into();
        }
        cx.outbox.push(Action::Dial {
            link,
            peer,
            addresses: [address].into(),
        });
    }
}

/// Returns the time from which this bot is stalled, or `None` if it waits for no block or is
/// neither a voter nor a candidate.
fn stalled_at(machines: &Machines) -> Option<Instant> {
    let stalled_at = machines.membership.as_ref()?.stalled_at();
    stalled_at.filter(|_| machines.has_reserved_slot(&machines.local_id()))
}

fn is_outbound_consensus_link(entry: &LinkEntry) -> bool {
    entry.is_consensus_link() && entry.dialled.is_some()
}
