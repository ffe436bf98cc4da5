//! Comparing two tables, so that what was lost on the way arrives all the same (anti-entropy).
//!
//! Both sum what was signed up to some seconds ago, when it has reached everybody: two bots that miss nothing have equal sums,
//! though new HEADs are always on their way.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::Heads;
use super::message::{Cut, HeadMessage, HeldHead, MAX_ASKED, MAX_HELD};
use super::table::{self, MemberIndex};
use crate::ids::LinkId;

/// Seconds after which a HEAD has reached everybody whom it reaches live.
const SETTLED: u64 = 5;
/// How often the two ends of a lazy link compare, ± 20 %.
const LAZY: Duration = Duration::from_secs(10);
/// The same on an eager one, where hardly anything is lost.
const EAGER: Duration = Duration::from_secs(60);
/// A comparison that found something is followed by the next after this, which doubles while nothing helps.
const SOON: Duration = Duration::from_secs(1);
/// Most HEADs that one question brings: 36 kB. What is still missing then comes by the next.
const MAX_GIVEN: usize = 256;

impl Heads {
    pub(super) fn start_comparisons(&mut self) {
        let now = self.now.instant;
        let due = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.compare_at.is_some_and(|at| at <= now));
        for link in due.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.compare(link);
        }
    }

    fn compare(&mut self, link: LinkId) {
        let until =
            u32::try_from((self.now.wall.0 / 1000).saturating_sub(SETTLED)).unwrap_or(u32::MAX);
        let cut = Cut {
            salt: self.random.u64() as u32,
            until,
        };
        let sum = self.table.sum(cut);
        self.say(link, HeadMessage::Compare { cut, sum });
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        peer.differences = if core::mem::take(&mut peer.differs) {
            peer.differences + 1
        } else {
            0
        };
        // The first time leaves out what was under way while there was no link.
        let span = if !peer.is_eager || core::mem::take(&mut peer.is_new) {
            LAZY
        } else {
            EAGER
        };
        let spread = u64::try_from(span.as_nanos() * 2 / 5).unwrap_or(u64::MAX);
        let next =
            self.now.instant + span * 4 / 5 + Duration::from_nanos(self.random.below(spread));
        peer.compare_at = peer.asks.then_some(next);
    }

    /// Compares again once what is under way has come.
    pub(super) fn compare_soon(&mut self) {
        for peer in self.peers.values_mut().filter(|peer| peer.asks) {
            peer.compare_at = Some(self.now.instant + SOON);
        }
    }

    /// Says where the tables differ, if they do.
    pub(super) fn answer_comparison(&mut self, from: LinkId, cut: Cut, sum: u64) -> bool {
        let differs = self.table.sum(cut) != sum;
        if differs {
            let sums = self
                .table
                .sums(cut, self.table.bits())
                .into_iter()
                .map(|sum| sum as u32)
                .collect();
            self.say(from, HeadMessage::Parts { cut, sums });
        }
        differs
    }

    /// Lists what this bot has where the sums differ.
    pub(super) fn name_differences(&mut self, from: LinkId, cut: Cut, theirs: &[u32]) {
        let bits = theirs.len().trailing_zeros() as u8;
        let ours = self.table.sums(cut, bits);
        let differs = ours
            .iter()
            .zip(theirs)
            .map(|(ours, theirs)| *ours as u32 != *theirs);
        let mut held: BTreeMap<u16, Vec<HeldHead>> = (0..)
            .zip(differs)
            .filter(|(_, differs)| *differs)
            .map(|(part, _)| (part, Vec::new()))
            .collect();
        for (_, entry) in self.table.iter().filter(|(_, entry)| !entry.is_caught) {
            if let Some(held) = held.get_mut(&table::part(&entry.head.origin(), bits)) {
                held.push(entry.held());
            }
        }
        // Whole parts only: what is not named counts as missing. Each time from another one on, as some differences last.
        let mut order: Vec<u16> = held.keys().copied().collect();
        let first = cut.salt as usize % order.len().max(1);
        order.rotate_left(first);
        let mut count = 0;
        for part in order {
            count += held.get(&part).map_or(0, Vec::len);
            if count > MAX_HELD {
                held.remove(&part);
            }
        }
        if let Some(peer) = self
            .peers
            .get_mut(&from)
            .filter(|peer| peer.asks || count > MAX_HELD)
        {
            let soon = self.now.instant + SOON * (1 << peer.differences.min(5));
            peer.compare_at = Some(peer.compare_at.map_or(soon, |at| at.min(soon)));
            peer.differs = true;
        }
        if !held.is_empty() {
            let (parts, held) = (
                held.keys().copied().collect(),
                held.into_values().flatten().collect(),
            );
            self.say(from, HeadMessage::Have { bits, parts, held });
        }
    }

    /// Gives what is newer here, and asks for what is newer there.
    pub(super) fn even_out(&mut self, from: LinkId, bits: u8, parts: &[u16], held: &[HeldHead]) {
        let mut theirs: BTreeMap<MemberIndex, &HeldHead> = BTreeMap::new();
        theirs.extend(
            held.iter()
                .filter_map(|held| Some((self.table.find(&held.name)?, held))),
        );
        let mut give = Vec::new();
        for (place, entry) in self.table.iter().filter(|(_, entry)| !entry.is_caught) {
            let is_named = parts
                .binary_search(&table::part(&entry.head.origin(), bits))
                .is_ok();
            let ours = entry.held();
            let lacks = |theirs: &&HeldHead| theirs.version < ours.version;
            // Two of one version that differ are to meet somewhere: a proof comes of it.
            let clashes =
                |theirs: &&HeldHead| theirs.version == ours.version && theirs.tag != ours.tag;
            if is_named
                && theirs
                    .get(&place)
                    .is_none_or(|theirs| lacks(theirs) || clashes(theirs))
            {
                give.push(place);
            }
        }
        let is_caught =
            |place: &MemberIndex| self.table.get(*place).is_some_and(|entry| entry.is_caught);
        let caught: Vec<MemberIndex> = theirs.keys().copied().filter(is_caught).collect();
        let newer = |place: MemberIndex, held: &HeldHead| {
            self.table
                .get(place)
                .is_none_or(|ours| ours.held().version < held.version)
        };
        let ask: Vec<_> = theirs
            .iter()
            .filter(|(place, held)| newer(**place, held))
            .map(|(_, held)| held.name)
            .collect();
        caught
            .into_iter()
            .for_each(|place| self.show_proof(from, place));
        for names in ask.chunks(MAX_ASKED) {
            self.say(from, HeadMessage::Ask(names.to_vec()));
        }
        self.give(from, give);
    }

    /// Hands over these members' HEADs; after as many as one question may bring, the peer is asked whether that was all.
    pub(super) fn give(&mut self, to: LinkId, mut places: Vec<MemberIndex>) {
        let is_cut = places.len() > MAX_GIVEN;
        if is_cut {
            let first = self.random.below(places.len() as u64);
            places.rotate_left(usize::try_from(first).unwrap_or_default());
            places.truncate(MAX_GIVEN);
        }
        let Some(peer) = self.peers.get_mut(&to) else {
            return;
        };
        peer.due.extend(places);
        self.speaking.insert(to);
        if is_cut {
            self.compare(to);
        }
    }
}
