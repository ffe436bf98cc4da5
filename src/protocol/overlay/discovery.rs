//! Looking for neighbours.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::link_state::OverlayLink;
use super::message::{Role, ShortId};
use super::{DisconnectReason, Overlay, OverlayAction, Topology};
use crate::crypto::{Random, sha256};
use crate::identity::BotId;
use crate::time::Instant;

/// Neighbours that a bot chooses itself, whoever comes by himself: nobody can surround it.
const MIN_OUTBOUND_MESH_LINKS: usize = 2;
/// Fewer neighbours among equals are too few.
pub(super) const MIN_MESH_DEGREE: usize = 4;
/// In a tree: one to take the parent's place, and two whom anybody can foresee and nobody choose.
pub(super) const STANDBY_PARENTS: usize = 3;
/// Dials under way at once.
pub(super) const MAX_CONCURRENT_DIALS: usize = 3;
/// Somebody else is visited soon after anything happened, then ever more rarely.
const MIN_DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_DISCOVERY_INTERVAL: Duration = Duration::from_secs(240);
/// Between visits for a question that is open.
const ECLIPSE_PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// Whoever was visited is left alone for so long.
const REDISCOVERY_DELAY: Duration = Duration::from_secs(60);
/// After so many visits that brought nobody, a bot with a parent dials nobody for spares: all others may hang below it.
const MAX_STANDBY_ATTEMPTS: u8 = 8;
/// How long a visit may last.
const DISCOVERY_LINK_TIMEOUT: Duration = Duration::from_secs(20);
/// With so many dials one goes to a member that is long silent.
const SILENT_DIAL_RATIO: usize = 4;
/// A dial of which nothing was heard for so long is forgotten.
const DIAL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Discovery {
    dialling: Vec<(BotId, Instant)>,
    discover_at: Instant,
    /// How long after that one the next visit is.
    interval: Duration,
    /// Visits that brought nobody since something happened.
    failures: u8,
    dials: usize,
    /// Whose turn it is among the silent ones.
    silent_rotation: usize,
}

impl Discovery {
    pub(super) fn new(now: Instant, local_id: &BotId) -> Self {
        // Everybody begins with another one.
        let silent_rotation = usize::from(u16::from_be_bytes([
            local_id.as_bytes()[0],
            local_id.as_bytes()[1],
        ]));
        Self {
            dialling: Vec::new(),
            discover_at: now,
            interval: MIN_DISCOVERY_INTERVAL,
            failures: 0,
            dials: 0,
            silent_rotation,
        }
    }

    /// A dial came to its end, good or bad.
    pub(super) fn finish_dial(&mut self, peer: &BotId) {
        self.dialling.retain(|(other, _)| other != peer);
    }

    /// Somebody answered: the next visit is later, by a fifth more or less, or soon as long as there is a question.
    pub(super) fn schedule_next(&mut self, now: Instant, is_probing: bool, random: &mut Random) {
        if is_probing {
            self.discover_at = now + ECLIPSE_PROBE_INTERVAL;
            return;
        }
        let jitter = random.below(self.interval.as_millis() as u64 * 2 / 5);
        self.discover_at = now + self.interval * 4 / 5 + Duration::from_millis(jitter);
        self.interval = (2 * self.interval).min(MAX_DISCOVERY_INTERVAL);
    }

    /// There is a question.
    pub(super) fn discover_now(&mut self, now: Instant) {
        self.discover_at = self.discover_at.min(now);
    }

    /// Something happened: it is time to look around.
    pub(super) fn reset_backoff(&mut self, now: Instant) {
        (self.interval, self.failures) = (MIN_DISCOVERY_INTERVAL, 0);
        self.discover_at = self.discover_at.min(now + MIN_DISCOVERY_INTERVAL);
    }
}

impl Overlay {
    /// How many neighbours are to be looked for.
    pub(super) fn missing_neighbours(&self) -> usize {
        let outbound = |role: Role| {
            self.links
                .iter()
                .filter(|state| state.is_outbound && state.role == role)
                .count()
        };
        match self.config.topology {
            Topology::PeerToPeer => {
                let all = self
                    .links
                    .iter()
                    .filter(|state| state.is_neighbour())
                    .count();
                MIN_MESH_DEGREE
                    .saturating_sub(all)
                    .max(MIN_OUTBOUND_MESH_LINKS.saturating_sub(outbound(Role::Mesh)))
            }
            Topology::Hub if self.links.iter().any(|state| state.role == Role::Parent) => {
                STANDBY_PARENTS.saturating_sub(outbound(Role::Standby))
            }
            // A root has nobody above it; one with few children hangs on them.
            Topology::Hub => STANDBY_PARENTS.saturating_sub(
                self.links
                    .iter()
                    .filter(|state| state.is_neighbour())
                    .count(),
            ),
        }
    }

    /// For how many of them somebody is dialled, besides whoever is visited now and then.
    fn dials_needed(&self) -> usize {
        if self.parent().is_some() && self.discovery.failures >= MAX_STANDBY_ATTEMPTS {
            0
        } else {
            self.missing_neighbours()
        }
    }

    /// Ends visits.
    pub(super) fn close_discovery_links(&mut self) {
        let now = self.now;
        for state in self.links.iter_mut().filter(|state| !state.is_neighbour()) {
            let is_expired = now >= state.since + DISCOVERY_LINK_TIMEOUT;
            if is_expired && !state.is_outbound && !state.has_contacts && state.position.is_none() {
                // It knows nothing of all this, and wants live messages.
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
                // Once is enough: the router closes it.
                (state.since, state.is_closing) = (now + DIAL_TIMEOUT, true);
                self.outbox.push_back(OverlayAction::Close {
                    link: state.link,
                    reason: DisconnectReason::DiscoveryDone,
                });
            }
        }
    }

    /// Dials whoever is needed, and now and then somebody else: so parts that lost each other meet (INV10).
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
                        return Some((false, false, Reverse((last, [0; 32]))));
                    }
                    // Everybody can foresee whom a bot turns to, and nobody can choose it.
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
            let Some(contact) = chosen else {
                if is_discovery_due {
                    // There is nobody whom it does not know well.
                    let is_probing = self.eclipse.next_probe(now);
                    self.discovery
                        .schedule_next(now, is_probing, &mut self.random);
                }
                break;
            };
            self.discovery
                .dialling
                .push((contact.id, now + DIAL_TIMEOUT));
            self.outbox.push_back(OverlayAction::Dial {
                peer: contact.id,
                address: contact.address,
            });
            self.discovery.dials = self.discovery.dials.wrapping_add(1);
            if self.discovery.dials.is_multiple_of(SILENT_DIAL_RATIO) {
                self.discovery.silent_rotation = self.discovery.silent_rotation.wrapping_add(1);
                self.outbox.push_back(OverlayAction::DialSilent {
                    rotation: self.discovery.silent_rotation,
                });
            }
        }
    }

    /// When there is something to do without any input.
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
        // Whoever is about to visit somebody, or does, visits nobody else: nothing is due until that ends.
        let is_discovering = !self.discovery.dialling.is_empty()
            || self
                .links
                .iter()
                .any(|state| state.is_outbound && !state.is_neighbour());
        let next_discovery = (!is_discovering).then_some(self.discovery.discover_at);
        discovery_deadlines
            .chain(dials)
            .chain(retry)
            .chain(self.announce_at)
            .chain(next_discovery)
            .chain(self.eclipse.due_at())
            .fold(heartbeat, Instant::min)
    }
}
