//! Looking for neighbours.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::message::{Role, ShortId};
use super::tie::Tie;
use super::{NeighbourAction, Neighbours, Parting, Topology};
use crate::crypto::{Random, sha256};
use crate::identity::BotId;
use crate::time::Instant;

/// Neighbours that a bot chooses itself, whoever comes by himself: nobody can surround it.
const OWN_CHOICE: usize = 2;
/// Fewer neighbours among equals are too few.
pub(super) const LEAST: usize = 4;
/// In a tree: one to take the parent's place, and two whom anybody can foresee and nobody choose.
pub(super) const SPARES: usize = 3;
/// Dials under way at once.
pub(super) const AT_ONCE: usize = 3;
/// Somebody else is visited soon after anything happened, then ever more rarely.
const FIRST_VISIT: Duration = Duration::from_secs(1);
const LAST_VISIT: Duration = Duration::from_secs(240);
/// Between visits for a question that is open.
const INSISTENT: Duration = Duration::from_secs(3);
/// Whoever was visited is left alone for so long.
const REST: Duration = Duration::from_secs(60);
/// After so many visits that brought nobody, a bot with a parent dials nobody for spares: all others may hang below it.
const TRIES: u8 = 8;
/// How long a visit may last.
const STAY: Duration = Duration::from_secs(20);
/// With so many dials one goes to a member that is long silent.
const DIALS_A_SILENT_ONE: usize = 4;
/// A dial of which nothing was heard for so long is forgotten.
const DIAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Search {
    dialling: Vec<(BotId, Instant)>,
    visit_at: Instant,
    /// How long after that one the next visit is.
    pace: Duration,
    /// Visits that brought nobody since something happened.
    in_vain: u8,
    dials: usize,
    /// Whose turn it is among the silent ones.
    silent: usize,
}

impl Search {
    pub(super) fn new(now: Instant, own: &BotId) -> Self {
        // Everybody begins with another one.
        let silent = usize::from(u16::from_be_bytes([own.as_bytes()[0], own.as_bytes()[1]]));
        Self {
            dialling: Vec::new(),
            visit_at: now,
            pace: FIRST_VISIT,
            in_vain: 0,
            dials: 0,
            silent,
        }
    }

    /// A dial came to its end, good or bad.
    pub(super) fn note_end(&mut self, peer: &BotId) {
        self.dialling.retain(|(other, _)| other != peer);
    }

    /// Somebody answered: the next visit is later, by a fifth more or less, or soon as long as there is a question.
    pub(super) fn note_visit(&mut self, now: Instant, has_question: bool, random: &mut Random) {
        if has_question {
            self.visit_at = now + INSISTENT;
            return;
        }
        let spread = random.below(self.pace.as_millis() as u64 * 2 / 5);
        self.visit_at = now + self.pace * 4 / 5 + Duration::from_millis(spread);
        self.pace = (2 * self.pace).min(LAST_VISIT);
    }

    /// There is a question.
    pub(super) fn visit_now(&mut self, now: Instant) {
        self.visit_at = self.visit_at.min(now);
    }

    /// Something happened: it is time to look around.
    pub(super) fn hurry(&mut self, now: Instant) {
        (self.pace, self.in_vain) = (FIRST_VISIT, 0);
        self.visit_at = self.visit_at.min(now + FIRST_VISIT);
    }
}

impl Neighbours {
    /// How many neighbours are to be looked for.
    pub(super) fn lacks(&self) -> usize {
        let own = |role: Role| {
            self.ties
                .iter()
                .filter(|tie| tie.is_own && tie.role == role)
                .count()
        };
        match self.config.topology {
            Topology::PeerToPeer => {
                let all = self.ties.iter().filter(|tie| tie.is_kept()).count();
                LEAST
                    .saturating_sub(all)
                    .max(OWN_CHOICE.saturating_sub(own(Role::Near)))
            }
            Topology::Hub if self.ties.iter().any(|tie| tie.role == Role::Parent) => {
                SPARES.saturating_sub(own(Role::Spare))
            }
            // A root has nobody above it; one with few children hangs on them.
            Topology::Hub => {
                SPARES.saturating_sub(self.ties.iter().filter(|tie| tie.is_kept()).count())
            }
        }
    }

    /// For how many of them somebody is dialled, besides whoever is visited now and then.
    fn wanted(&self) -> usize {
        if self.parent().is_some() && self.search.in_vain >= TRIES {
            0
        } else {
            self.lacks()
        }
    }

    /// Ends visits.
    pub(super) fn part(&mut self) {
        let now = self.now;
        for tie in self.ties.iter_mut().filter(|tie| !tie.is_kept()) {
            let is_late = now >= tie.since + STAY;
            if is_late && !tie.is_own && !tie.told && tie.place.is_none() {
                // It knows nothing of all this, and wants live messages.
                tie.serves_as = if self.config.topology == Topology::Hub {
                    Role::Parent
                } else {
                    Role::Near
                };
            } else if is_late || (tie.is_done() && !tie.is_parting && now >= tie.done_at()) {
                if tie.is_own {
                    self.book.rest(now + REST, &tie.peer);
                    self.search.in_vain = self.search.in_vain.saturating_add(1);
                }
                // Once is enough: the router closes it.
                (tie.since, tie.is_parting) = (now + DIAL, true);
                self.outbox.push_back(NeighbourAction::Close {
                    link: tie.link,
                    why: Parting::Visit,
                });
            }
        }
    }

    /// Dials whoever is needed, and now and then somebody else: so parts that lost each other meet (INV10).
    pub(super) fn search(&mut self) {
        let now = self.now;
        self.search.dialling.retain(|(_, until)| now < *until);
        let is_visiting = now >= self.search.visit_at;
        let visitors = self
            .ties
            .iter()
            .filter(|tie| tie.is_own && !tie.is_kept() && !tie.is_done())
            .count();
        let wanted = self.wanted().min(AT_ONCE).max(usize::from(is_visiting));
        for _ in self.search.dialling.len() + visitors..wanted {
            let (ties, dialling) = (&self.ties, &self.search.dialling);
            let (own, config) = (&self.own, &self.config);
            let is_tree = config.topology == Topology::Hub;
            let chosen = self.book.choose(
                now,
                &mut self.random,
                &self.members,
                |peer, has_room, last| {
                    let mut taken = ties
                        .iter()
                        .map(|tie| &tie.peer)
                        .chain(dialling.iter().map(|(other, _)| other));
                    if taken.any(|other| ShortId::from(other) == peer) {
                        return None;
                    }
                    if is_visiting {
                        return Some((false, false, Reverse((last, [0; 32]))));
                    }
                    // Everybody can foresee whom a bot turns to, and nobody can choose it.
                    let lot = if is_tree {
                        sha256(&[own.as_bytes(), &peer.0])
                    } else {
                        [0; 32]
                    };
                    Some((
                        peer.find(&config.preferred).is_some(),
                        has_room,
                        Reverse((Instant::ZERO, lot)),
                    ))
                },
            );
            let Some(contact) = chosen else {
                if is_visiting {
                    // There is nobody whom it does not know well.
                    let has_question = self.silence.ask(now);
                    self.search.note_visit(now, has_question, &mut self.random);
                }
                break;
            };
            self.search.dialling.push((contact.id, now + DIAL));
            self.outbox.push_back(NeighbourAction::Dial {
                peer: contact.id,
                address: contact.address,
            });
            self.search.dials = self.search.dials.wrapping_add(1);
            if self.search.dials.is_multiple_of(DIALS_A_SILENT_ONE) {
                self.search.silent = self.search.silent.wrapping_add(1);
                self.outbox.push_back(NeighbourAction::DialSilent {
                    turn: self.search.silent,
                });
            }
        }
    }

    /// When there is something to do without any input.
    pub(super) fn due_at(&self) -> Instant {
        let end = |tie: &Tie| {
            if tie.is_done() && !tie.is_parting {
                tie.done_at()
            } else {
                tie.since + STAY
            }
        };
        let visits = self.ties.iter().filter(|tie| !tie.is_kept()).map(end);
        let dials = self.search.dialling.iter().map(|(_, until)| *until);
        let retry = if self.wanted() > 0 {
            self.book.next_at(self.now)
        } else {
            None
        };
        let beat = self.partition.due_at(&self.own);
        // Whoever is about to visit somebody, or does, visits nobody else: nothing is due until that ends.
        let is_out = !self.search.dialling.is_empty()
            || self.ties.iter().any(|tie| tie.is_own && !tie.is_kept());
        let next_visit = (!is_out).then_some(self.search.visit_at);
        visits
            .chain(dials)
            .chain(retry)
            .chain(self.tell_at)
            .chain(next_visit)
            .chain(self.silence.due_at())
            .fold(beat, Instant::min)
    }
}
