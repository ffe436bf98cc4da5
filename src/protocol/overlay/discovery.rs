//! Dials members to fill the neighbour set (N-3, N-4), and opens short-lived discovery links to
//! random members to merge partitions (N-6).

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::link_state::OverlayLink;
use super::message::{Role, ShortId};
use super::{DisconnectReason, Overlay, OverlayAction, Topology};
use crate::crypto::{Random, sha256};
use crate::identity::BotId;
use crate::macros::{debug, trace};
use crate::time::Instant;
use crate::util::backoff;

/// Minimum number of mesh neighbours that a bot dials itself, so that inbound links alone cannot
/// eclipse it (N-4).
const MIN_OUTBOUND_MESH_LINKS: usize = 2;
/// Number of mesh neighbours below which a bot dials for more (N-4).
pub(super) const MIN_MESH_DEGREE: usize = 4;
/// Number of standby parents in hub mode, one of which can replace a failed parent at once (N-3.4).
pub(super) const STANDBY_PARENTS: usize = 3;
/// Maximum number of dials that the overlay has in progress at once.
pub(super) const MAX_CONCURRENT_DIALS: usize = 3;
/// Initial interval between dials for peer discovery, after startup or the loss of a neighbour.
/// Doubles with each dial (N-6.3).
const MIN_DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);
/// Upper bound of the exponential backoff between dials for peer discovery (N-6.3).
const MAX_DISCOVERY_INTERVAL: Duration = Duration::from_secs(240);
/// Interval between dials for peer discovery while the bot is probing for an eclipse attack (N-7).
const ECLIPSE_PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// Time for which a member is not dialled again after a short-lived peer discovery link with it.
const REDISCOVERY_DELAY: Duration = Duration::from_secs(60);
/// Number of fruitless attempts after which a bot that has a parent stops looking for standby
/// parents.
///
/// There may be no candidate at all, because all other members can be its descendants.
const MAX_STANDBY_ATTEMPTS: u8 = 8;
/// Maximum lifetime of a link that was opened only for peer discovery (N-6.1).
const DISCOVERY_LINK_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of regular dials per extra dial to a silent member, which may be in another partition
/// (N-6.6).
const SILENT_DIAL_RATIO: usize = 4;
/// Maximum interval between the dials with which a bot without links, or the root of a partition,
/// looks for unreachable members (N-6.7).
const RECONNECT_INTERVAL: Duration = Duration::from_secs(30);
/// Time after which the overlay gives up on a connection attempt for which the host has reported
/// neither success nor failure.
const DIAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The overlay's dials in progress, and the schedule of its periodic dials for peer discovery.
#[derive(Debug)]
pub(super) struct Discovery {
    /// Members being dialled, each with the time at which its dial is abandoned.
    dialling: Vec<(BotId, Instant)>,
    /// When the next periodic dial for peer discovery is due.
    discover_at: Instant,
    /// When the next dials that disregard the backoff are due (N-6.7).
    reconnect_at: Instant,
    /// Current backoff, before jitter, between periodic dials for peer discovery.
    interval: Duration,
    /// Number of peer discovery attempts that yielded no neighbour since the backoff was last
    /// reset.
    failures: u8,
    /// Total number of dials that the overlay has started, wrapping on overflow.
    dials: usize,
    /// Selects the next silent member to dial, in turn.
    silent_rotation: usize,
}

impl Discovery {
    pub(super) fn new(now: Instant, local_id: &BotId) -> Self {
        // Start the rotation at an offset derived from the id, so that bots pick different members.
        let silent_rotation = usize::from(u16::from_be_bytes([
            local_id.as_bytes()[0],
            local_id.as_bytes()[1],
        ]));
        Self {
            dialling: Vec::new(),
            discover_at: now,
            reconnect_at: now + RECONNECT_INTERVAL,
            interval: MIN_DISCOVERY_INTERVAL,
            failures: 0,
            dials: 0,
            silent_rotation,
        }
    }

    /// Removes `peer` from the dials in progress, after the dial has succeeded or failed.
    pub(super) fn finish_dial(&mut self, peer: &BotId) {
        self.dialling.retain(|(other, _)| other != peer);
    }

    /// Schedules the next dial for peer discovery by exponential backoff with ± 20 % jitter, or
    /// after [`ECLIPSE_PROBE_INTERVAL`] while probing for an eclipse attack.
    pub(super) fn schedule_next(&mut self, now: Instant, is_probing: bool, random: &mut Random) {
        if is_probing {
            self.discover_at = now + ECLIPSE_PROBE_INTERVAL;
            return;
        }
        let jitter = random.below(self.interval.as_millis() as u64 * 2 / 5);
        self.discover_at = now + self.interval * 4 / 5 + Duration::from_millis(jitter);
        self.interval = (2 * self.interval).min(MAX_DISCOVERY_INTERVAL);
    }

    /// Makes the next dial for peer discovery due immediately.
    pub(super) fn discover_now(&mut self, now: Instant) {
        self.discover_at = self.discover_at.min(now);
    }

    /// Resets the interval between dials for peer discovery to its minimum, because the set of
    /// overlay neighbours has changed.
    pub(super) fn reset_backoff(&mut self, now: Instant) {
        self.interval = MIN_DISCOVERY_INTERVAL;
        self.failures = 0;
        self.discover_at = self.discover_at.min(now + MIN_DISCOVERY_INTERVAL);
    }
}

impl Overlay {
    /// Returns how many more neighbours this bot needs to reach the target for its topology (N-3.4,
    /// N-4).
    pub(super) fn missing_neighbours(&self) -> usize {
        let outbound = |role: Role| {
            self.links
                .iter()
                .filter(|state| state.is_outbound && state.role == role)
                .count()
        };
        let neighbours = self
            .links
            .iter()
            .filter(|state| state.is_neighbour())
            .count();
        match self.config.topology {
            Topology::PeerToPeer => MIN_MESH_DEGREE
                .saturating_sub(neighbours)
                .max(MIN_OUTBOUND_MESH_LINKS.saturating_sub(outbound(Role::Mesh))),
            Topology::Hub if self.parent().is_some() => {
                STANDBY_PARENTS.saturating_sub(outbound(Role::Standby))
            }
            // A root needs no standby parent, but should not depend on very few links.
            Topology::Hub => STANDBY_PARENTS.saturating_sub(neighbours),
        }
    }

    /// Returns how many members this bot should dial now to reach its target number of overlay
    /// neighbours. Periodic dials for peer discovery are not included.
    fn dials_needed(&self) -> usize {
        if self.parent().is_some() && self.discovery.failures >= MAX_STANDBY_ATTEMPTS {
            0
        } else {
            self.missing_neighbours()
        }
    }

    /// Closes the temporary links for peer discovery that have finished exchanging addresses or
    /// have timed out (N-6.1, N-6.2).
    pub(super) fn close_discovery_links(&mut self) {
        let now = self.now;
        for state in self.links.iter_mut().filter(|state| !state.is_neighbour()) {
            let is_expired = now >= state.since + DISCOVERY_LINK_TIMEOUT;
            if is_expired && !state.is_outbound && !state.has_contacts && state.position.is_none() {
                // N-6.2: the peer does not implement the overlay, but still needs broadcasts.
                state.local_role = if self.config.topology == Topology::Hub {
                    Role::Parent
                } else {
                    Role::Mesh
                };
            } else if is_expired
                || (state.is_discovery_done() && !state.is_closing && now >= state.close_at())
            {
                if state.is_outbound {
                    self.address_book
                        .defer_dial(now + REDISCOVERY_DELAY, &state.peer);
                    self.discovery.failures = self.discovery.failures.saturating_add(1);
                }
                // Postpone the timeout, so that the close is not requested again while pending.
                state.since = now + DIAL_TIMEOUT;
                state.is_closing = true;
                trace!(link = ?state.link, peer = %state.peer, "closing discovery link");
                self.outbox.push_back(OverlayAction::Close {
                    link: state.link,
                    reason: DisconnectReason::DiscoveryDone,
                });
            }
        }
    }

    /// Dials as many members as this bot lacks overlay neighbours, up to [`MAX_CONCURRENT_DIALS`]
    /// at a time. If it lacks none, dials one member when peer discovery is due (N-6.3).
    pub(super) fn dial_peers(&mut self) {
        let now = self.now;
        self.discovery.dialling.retain(|(_, until)| now < *until);
        let is_discovery_due = now >= self.discovery.discover_at;
        let open_discovery_links = self
            .links
            .iter()
            .filter(|state| {
                state.is_outbound && !state.is_neighbour() && !state.is_discovery_done()
            })
            .count();
        let wanted = self
            .dials_needed()
            .min(MAX_CONCURRENT_DIALS)
            .max(usize::from(is_discovery_due));
        for _ in self.discovery.dialling.len() + open_discovery_links..wanted {
            let (links, dialling) = (&self.links, &self.discovery.dialling);
            let (local_id, config) = (&self.local_id, &self.config);
            let is_tree = config.topology == Topology::Hub;
            let chosen = self.address_book.choose(
                now,
                &mut self.random,
                &self.members,
                |peer, has_room, last| {
                    let mut busy = links
                        .iter()
                        .map(|state| &state.peer)
                        .chain(dialling.iter().map(|(other, _)| other));
                    if busy.any(|other| ShortId::from(other) == peer) {
                        return None;
                    }
                    if is_discovery_due {
                        // N-6.3: explore the address that was dialled least recently.
                        return Some((false, false, Reverse((last, [0; 32]))));
                    }
                    // N-3.4: a hash orders the candidates, so an attacker cannot influence the
                    // choice.
                    let tiebreak = if is_tree {
                        sha256(&[local_id.as_bytes(), &peer.0])
                    } else {
                        [0; 32]
                    };
                    Some((
                        peer.resolve(&config.preferred).is_some(),
                        has_room,
                        Reverse((Instant::ZERO, tiebreak)),
                    ))
                },
            );
            let Some(peer) = chosen else {
                if is_discovery_due {
                    // Every known member is already linked or in backoff. Skip this round.
                    let is_probing = self.eclipse.next_probe(now);
                    self.discovery
                        .schedule_next(now, is_probing, &mut self.random);
                }
                break;
            };
            debug!(%peer, "dialling overlay peer");
            if self.links.is_empty() {
                self.discovery.reconnect_at = now + RECONNECT_INTERVAL;
            }
            self.discovery.dialling.push((peer, now + DIAL_TIMEOUT));
            self.outbox.push_back(OverlayAction::Dial { peer });
            self.discovery.dials = self.discovery.dials.wrapping_add(1);
            // N-6.6: the address book evicts unreachable members, so also try a silent one.
            if self.discovery.dials.is_multiple_of(SILENT_DIAL_RATIO) {
                self.discovery.silent_rotation = self.discovery.silent_rotation.wrapping_add(1);
                self.outbox.push_back(OverlayAction::DialSilent {
                    rotation: self.discovery.silent_rotation,
                });
            }
        }
    }

    /// Returns how many members this bot dials regardless of their backoff in each
    /// [`RECONNECT_INTERVAL`] (N-6.7).
    ///
    /// Each partition has one root, so its dials merge partitions at a cost that does not grow with
    /// the number of members.
    fn reconnect_dials(&self) -> usize {
        if self.links.is_empty() {
            MAX_CONCURRENT_DIALS
        } else {
            usize::from(self.root() == self.local_id)
        }
    }

    /// Dials unreachable members regardless of their backoff, if that is due (N-6.7).
    ///
    /// If there is no such member or all are being dialled, the dials stay due, and start as soon
    /// as another dial fails.
    pub(super) fn reconnect(&mut self) {
        let now = self.now;
        if now < self.discovery.reconnect_at {
            return;
        }
        for _ in 0..self.reconnect_dials() {
            let (links, dialling) = (&self.links, &self.discovery.dialling);
            let is_eligible = |peer, has_failed| {
                let mut busy = links
                    .iter()
                    .map(|state| &state.peer)
                    .chain(dialling.iter().map(|(other, _)| other));
                (has_failed || links.is_empty()) && !busy.any(|other| ShortId::from(other) == peer)
            };
            let Some(peer) = self.address_book.choose_early(&self.members, is_eligible) else {
                return;
            };
            debug!(%peer, "dialling unreachable member ahead of its backoff");
            self.discovery.reconnect_at =
                now + backoff::at_most(RECONNECT_INTERVAL, &mut self.random);
            self.discovery.dialling.push((peer, now + DIAL_TIMEOUT));
            self.outbox.push_back(OverlayAction::Dial { peer });
        }
    }

    /// Returns the earliest deadline among all overlay timers.
    pub(super) fn due_at(&self) -> Instant {
        let end = |state: &OverlayLink| {
            if state.is_discovery_done() && !state.is_closing {
                state.close_at()
            } else {
                state.since + DISCOVERY_LINK_TIMEOUT
            }
        };
        let discovery_deadlines = self
            .links
            .iter()
            .filter(|state| !state.is_neighbour())
            .map(end);
        let dials = self.discovery.dialling.iter().map(|(_, until)| *until);
        let retry = if self.dials_needed() > 0 {
            self.address_book.next_dial_at(self.now)
        } else {
            None
        };
        let heartbeat = self.partition.due_at(&self.local_id);
        // The next discovery link waits for the current dial or discovery link to end.
        let is_discovering = !self.discovery.dialling.is_empty()
            || self
                .links
                .iter()
                .any(|state| state.is_outbound && !state.is_neighbour());
        let next_discovery = (!is_discovering).then_some(self.discovery.discover_at);
        let reconnect = Some(self.discovery.reconnect_at)
            .filter(|at| *at > self.now && self.reconnect_dials() > 0);
        discovery_deadlines
            .chain(reconnect)
            .chain(dials)
            .chain(retry)
            .chain(self.announce_at)
            .chain(next_discovery)
            .chain(self.eclipse.due_at())
            .fold(heartbeat, Instant::min)
    }
}
