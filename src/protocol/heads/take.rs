//! Checks the HEADs that neighbours send, the cheapest test first, and takes the new ones.

use core::time::Duration;

use bytes::Bytes;

use super::Heads;
use super::card::CardHash;
use super::events::{ForgedHead, Freshness, HeadAction, HeadEvent, Heard, Seen};
use super::message::{HeadMessage, Told};
use super::state::{Head, HeadVersion, RawHead};
use super::table::{HeardHead, MemberIndex};
use crate::ids::LinkId;
use crate::util::head_order::{Newness, newness};

/// Most proofs kept; there is at most one of each author.
const MAX_PROOFS: usize = 64;
/// How often another HEAD of an author is taken; as many as [`BURST`] at once.
const PACE: Duration = Duration::from_secs(1);
const BURST: u32 = 5;
/// How long an author is not heard that was caught: so seldom does it make others speak of it.
const PENANCE: Duration = Duration::from_secs(60);

impl Heads {
    pub(super) fn take(&mut self, from: LinkId, message: HeadMessage) -> Result<Heard, ForgedHead> {
        match message {
            HeadMessage::Heads(told) => return self.take_heads(from, &told),
            HeadMessage::Proof(proof) => self.take_proof(from, *proof)?,
            HeadMessage::Compare { cut, sum } => {
                if self.answer_comparison(from, cut, sum) {
                    self.outbox.push_back(HeadAction::Differs(from));
                }
            }
            HeadMessage::Parts { cut, sums } => self.name_differences(from, cut, &sums),
            HeadMessage::Have { bits, parts, held } => self.even_out(from, bits, &parts, &held),
            HeadMessage::Ask(names) => {
                let places = names
                    .iter()
                    .filter_map(|name| self.table.find(name))
                    .collect();
                self.give(from, places);
            }
            HeadMessage::AskCards(cards) => {
                for card in cards {
                    if self.cards.serve(&card, from).is_some() {
                        self.give_card(from, card);
                    }
                }
            }
            HeadMessage::Card(card) => self.take_card(card),
        }
        Ok(Heard::default())
    }

    fn take_heads(&mut self, from: LinkId, told: &[Told]) -> Result<Heard, ForgedHead> {
        let mut heard = Heard::default();
        for told in told {
            // An author that is no member here may be one elsewhere.
            let Some(place) = self.table.find(&told.head.name()) else {
                continue;
            };
            let version = told.head.version();
            if self.table.member(place) == Some(self.id) {
                self.recall(&told.head)?;
                if version < self.own.version {
                    continue;
                }
            }
            if self.is_caught(place, version) {
                // Whoever still passes it on has not heard of the proof.
                self.show_proof(from, place);
                continue;
            }
            let held = self.table.get(place).map(|entry| entry.head.version());
            if let Some(peer) = self.peers.get_mut(&from).filter(|_| held <= Some(version)) {
                // It has what was to go there.
                peer.fresh.remove(&place);
                peer.due.remove(&place);
            }
            let held = self
                .table
                .get(place)
                .map(|entry| (entry.head.version(), Some(entry.step)));
            let worth = newness(held, (version, Some(told.step)));
            match self.table.get(place) {
                Some(_) if worth == Newness::Old => {}
                Some(entry) if worth != Newness::New => {
                    heard.duplicates += 1;
                    let other = told.head.of(entry.head.origin());
                    if other.body() != entry.head.body() {
                        let proof = [*entry.head.as_bytes(), told.head.0].map(RawHead);
                        self.take_proof(from, proof)?;
                        self.show_proof(from, place);
                    } else if let Some(entry) = self
                        .table
                        .get_mut(place)
                        .filter(|_| worth == Newness::Nearer)
                    {
                        // A shorter way is good to know and nothing to talk about.
                        entry.step = told.step;
                    }
                }
                _ if self.may_take(place) => {
                    self.take_new(from, place, told)?;
                    heard.new += 1;
                }
                // Refused: its author changes its HEAD too often.
                _ => {}
            }
        }
        Ok(heard)
    }

    /// Whether a newer HEAD is worth a signature check. Nothing that is not signed counts against its author here.
    fn may_take(&self, place: MemberIndex) -> bool {
        self.table
            .get(place)
            .is_none_or(|entry| entry.next_at <= self.now.instant + PACE * (BURST - 1))
    }

    /// Whether there is a proof against this life of a member.
    fn is_caught(&self, place: MemberIndex, version: HeadVersion) -> bool {
        let proof = self
            .table
            .member(place)
            .and_then(|member| self.proofs.get(&member));
        proof.is_some_and(|([one, _], _)| version.boot <= one.version().boot)
    }

    pub(super) fn show_proof(&mut self, to: LinkId, place: MemberIndex) {
        let proof = self
            .table
            .member(place)
            .and_then(|member| self.proofs.get(&member));
        if let Some(proof) = proof.map(|(proof, _)| proof.map(|head| RawHead(*head.as_bytes()))) {
            self.say(to, HeadMessage::Proof(proof.into()));
        }
    }

    fn take_new(
        &mut self,
        from: LinkId,
        place: MemberIndex,
        told: &Told,
    ) -> Result<(), ForgedHead> {
        let Some(member) = self.table.member(place) else {
            return Ok(());
        };
        let head = told.head.of(member);
        if !head.is_genuine(&self.community, &*self.crypto) {
            return Err(ForgedHead);
        }
        let now = self.now.instant;
        let before = self
            .table
            .get(place)
            .map(|entry| (entry.head, self.seen(entry).freshness()));
        let via = self.peers.get(&from).map_or(member, |peer| peer.id);
        self.table.set(
            place,
            HeardHead::new(head, now, (told.step, told.age), Some(via)),
        );
        if let Some(entry) = self.table.get_mut(place) {
            entry.next_at = entry.next_at.max(now) + PACE;
        }
        if member == self.id {
            self.meet_other_life(head, told.age);
        } else {
            self.clock.note(now);
        }
        self.pass_on(from, place);
        if let Some(seen) = self.table.get(place).map(|entry| self.seen(entry)) {
            self.follow(from, before, &seen);
        }
        Ok(())
    }

    /// What follows from a new HEAD: its card, and news for the application.
    fn follow(&mut self, from: LinkId, before: Option<(Head, Freshness)>, seen: &Seen) {
        let (head, age, hops) = (seen.head, seen.age, seen.hops);
        let (member, state) = (head.origin(), head.state());
        let old = before.map(|(head, _)| head.state());
        let is_back = before.is_none_or(|(old, freshness)| {
            old.version().boot != head.version().boot || freshness == Freshness::Silent
        });
        if is_back && member != self.id && seen.freshness() != Freshness::Silent {
            self.notify(HeadEvent::Appeared { member, age, hops });
        }
        if old.is_none_or(|old| old.card != state.card) {
            if old.is_some_and(|old| old.card != CardHash::NONE) {
                self.drop_cards();
            }
            if self.cards.get(&state.card).is_some() {
                self.notify(HeadEvent::Card { member });
            }
        }
        self.cards.want(self.now.instant, state.card, from, member);
        let own = self.own.state.epoch;
        let disagrees = state.epoch.height == own.height && state.epoch.id != own.id;
        if disagrees && old.is_none_or(|old| old.epoch != state.epoch) {
            self.notify(HeadEvent::OtherMembers {
                member,
                epoch: state.epoch,
            });
        }
    }

    /// A new HEAD goes on along the tree, with whatever else is new by then.
    fn pass_on(&mut self, from: LinkId, place: MemberIndex) {
        let author = self.table.member(place);
        for (link, peer) in &mut self.peers {
            if *link != from && peer.is_eager && Some(peer.id) != author {
                peer.fresh.insert(place);
                self.relay_at.get_or_insert(self.now.instant + self.window);
            }
        }
    }

    /// Two HEADs of one version. Whoever has the proof hands it on once, and takes no more of this life of their author.
    fn take_proof(&mut self, from: LinkId, mut proof: [RawHead; 2]) -> Result<(), ForgedHead> {
        proof.sort_unstable_by_key(|head| head.0);
        let place = self
            .table
            .find(&proof[0].name())
            .filter(|_| proof[0].name() == proof[1].name());
        let Some(member) = place.and_then(|place| self.table.member(place)) else {
            return Ok(());
        };
        let [one, other] = proof.map(|head| head.of(member));
        let now = self.now.instant;
        // An author that is caught again and again is spoken of once a minute.
        let is_known = self
            .proofs
            .get(&member)
            .is_some_and(|([known, _], came_at)| {
                known.version().boot >= one.version().boot || now < *came_at + PENANCE
            });
        if is_known || one.version() != other.version() || one.body() == other.body() {
            return Ok(());
        }
        let is_full = self.proofs.len() >= MAX_PROOFS && !self.proofs.contains_key(&member);
        if is_full
            || ![one, other]
                .iter()
                .all(|head| head.is_genuine(&self.community, &*self.crypto))
        {
            return if is_full { Ok(()) } else { Err(ForgedHead) };
        }
        self.proofs.insert(member, ([one, other], now));
        if let Some(entry) = place.and_then(|place| self.table.get_mut(place)) {
            entry.is_caught |= entry.head.version().boot <= one.version().boot;
            entry.next_at = entry.next_at.max(self.now.instant) + PENANCE;
        }
        let others = self.peers.keys().copied().filter(|link| *link != from);
        for link in others.collect::<alloc::vec::Vec<_>>() {
            self.say(link, HeadMessage::Proof(proof.into()));
        }
        self.notify(HeadEvent::Equivocation {
            member,
            proof: [one, other].into(),
        });
        Ok(())
    }

    fn take_card(&mut self, card: Bytes) {
        let Some((hash, waiting, whose)) = self.cards.take(card) else {
            return;
        };
        for link in waiting {
            self.give_card(link, hash);
        }
        for member in whose {
            self.notify(HeadEvent::Card { member });
        }
    }

    fn give_card(&mut self, to: LinkId, card: CardHash) {
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.give_card(card);
            self.speaking.insert(to);
        }
    }
}
