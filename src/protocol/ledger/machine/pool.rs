//! The pool: what members said since the last certificate. Its size is bounded, and what counts of
//! it does not depend on the order of arrival.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::super::consensus::contradict;
use super::super::ids::{StatementId, View};
use super::super::listing::Listing;
use super::super::statement::{Body, Statement, StatementKind};
use crate::crypto::sha256;
use crate::identity::BotId;

/// The first 16 bytes of a hash of names.
pub(super) type Digest = [u8; 16];

/// Ballots of one author that newer ones replaced and that are kept for a while: who signs more has
/// them forgotten.
const KEPT_OF_ONE: usize = 8;

/// No author comes before it.
const FIRST: BotId = BotId::from_bytes_unchecked([0; 32]);

/// A place for statements of which one or two count.
pub(super) type Slot = (StatementKind, View, BotId);

pub(super) fn slot(statement: &Statement) -> Slot {
    (
        statement.body().kind(),
        statement.body().view().unwrap_or_default(),
        statement.author(),
    )
}

/// How many count in a slot: two promises that contradict each other both do, so that everybody
/// sees them.
fn room((kind, ..): &Slot) -> usize {
    if *kind < StatementKind::PrePrepare {
        1
    } else {
        2
    }
}

/// What decides between statements of one slot, before their names do.
pub(super) fn number(statement: &Statement) -> u64 {
    match statement.body() {
        Body::Question { number, .. } => *number,
        Body::Ballot(ballot) => ballot.number,
        _ => 0,
    }
}

/// A statement that is held.
#[derive(Clone, Debug)]
pub(super) struct Pooled {
    pub(super) statement: Arc<Statement>,
    /// When it came, on the ledger's own count of time.
    pub(super) since: u64,
    /// Whether others of its slot count in its place.
    pub(super) is_replaced: bool,
}

#[derive(Debug, Default)]
pub(super) struct Pool {
    /// In each slot that with the greatest number first.
    slots: BTreeMap<Slot, Vec<Pooled>>,
    places: BTreeMap<StatementId, Slot>,
    /// Nothing when anything came or went since.
    whole: Option<Digest>,
    views: Option<Arc<[(BotId, View)]>>,
    changes: u64,
}

impl Pool {
    /// Puts a statement in that was checked; returns the name of one that it leaves no room for.
    /// One that is replaced already is taken only if an offer lists it.
    pub(super) fn put(&mut self, statement: Arc<Statement>, since: u64) -> Option<StatementId> {
        let (id, at) = (statement.id(), slot(&statement));
        let rank = |it: &Statement| (Reverse(number(it)), it.id());
        let place = self.slots.get(&at).map_or(0, |said| {
            said.partition_point(|other| rank(&other.statement) < rank(&statement))
        });
        let room = room(&at);
        if place >= room && !self.is_listed(&id) {
            return None;
        }
        let said = self.slots.entry(at).or_default();
        said.insert(
            place,
            Pooled {
                statement,
                since,
                is_replaced: false,
            },
        );
        said.iter_mut()
            .skip(room)
            .for_each(|other| other.is_replaced = true);
        self.places.insert(id, at);
        self.change();
        let said = &self.slots[&at];
        if said.len() <= if room == 1 { 1 + KEPT_OF_ONE } else { room } {
            return None;
        }
        let gone = (room..said.len())
            .rev()
            .find(|last| !self.is_listed(&said[*last].statement.id()))?;
        let gone = self.slots.get_mut(&at)?.remove(gone).statement.id();
        self.places.remove(&gone);
        Some(gone)
    }

    fn change(&mut self) {
        (self.whole, self.views) = (None, None);
        self.changes += 1;
    }

    /// How often statements came or went.
    pub(super) const fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether an offer lists it: then it is not forgotten.
    fn is_listed(&self, id: &StatementId) -> bool {
        let mut listings = self
            .of(StatementKind::PrePrepare)
            .filter_map(|offer| offer.statement.listing());
        listings.any(|listing| listing.names().any(|listed| listed == id))
    }

    /// At a new height: forgets what does not count any more, and of what was replaced all but the
    /// last ballots up to one that is `settled`. Returns the names.
    pub(super) fn sweep(
        &mut self,
        settled: u64,
        counts: impl Fn(&Statement) -> bool,
    ) -> Vec<StatementId> {
        // Whoever lacks what a good offer lists asks for it as long as the offer counts.
        let offers = self
            .of(StatementKind::PrePrepare)
            .filter(|offer| counts(&offer.statement));
        let listings = offers.filter_map(|offer| offer.statement.listing());
        let listed: BTreeSet<StatementId> = listings.flat_map(Listing::names).copied().collect();
        let mut gone = Vec::new();
        for ((kind, ..), said) in &mut self.slots {
            let (is_ballot, mut is_over) = (*kind == StatementKind::Ballot, false);
            said.retain(|held| {
                let stays = counts(&held.statement) && (!held.is_replaced || is_ballot && !is_over)
                    || listed.contains(&held.statement.id());
                is_over |= held.since <= settled;
                if !stays {
                    gone.push(held.statement.id());
                }
                stays
            });
        }
        self.slots.retain(|_, said| !said.is_empty());
        for id in &gone {
            self.places.remove(id);
        }
        self.change();
        gone
    }

    /// A statement, also one that was replaced.
    pub(super) fn get(&self, id: &StatementId) -> Option<&Pooled> {
        self.slots
            .get(self.places.get(id)?)?
            .iter()
            .find(|held| held.statement.id() == *id)
    }

    /// What counts.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Pooled> {
        self.slots
            .values()
            .flatten()
            .filter(|held| !held.is_replaced)
    }

    /// What counts of one kind, by view and author.
    pub(super) fn of(&self, kind: StatementKind) -> impl Iterator<Item = &Pooled> {
        let slots = self
            .slots
            .range((kind, View(0), FIRST)..)
            .take_while(move |((other, ..), _)| *other == kind);
        slots
            .flat_map(|(_, said)| said)
            .filter(|held| !held.is_replaced)
    }

    /// What each author promised in a view.
    pub(super) fn in_view(
        &self,
        kind: StatementKind,
        view: View,
    ) -> impl Iterator<Item = &[Pooled]> {
        let slots = self.slots.range((kind, view, FIRST)..);
        slots
            .take_while(move |((other, of, _), _)| (*other, *of) == (kind, view))
            .map(|(_, said)| &said[..])
    }

    /// What counts of a kind that has no views, by one author.
    pub(super) fn by(&self, kind: StatementKind, author: &BotId) -> Option<&Pooled> {
        self.first(&(kind, View(0), *author))
    }

    pub(super) fn first(&self, slot: &Slot) -> Option<&Pooled> {
        self.slots
            .get(slot)?
            .first()
            .filter(|held| !held.is_replaced)
    }

    /// The greatest number of an author's that was held before a moment.
    pub(super) fn settled(&self, kind: StatementKind, author: &BotId, before: u64) -> Option<u64> {
        let mut said = self.slots.get(&(kind, View(0), *author))?.iter();
        said.find(|held| held.since <= before)
            .map(|held| number(&held.statement))
    }

    /// Whether a promise contradicts another one of its author.
    pub(super) fn contradicts(&self, promise: &Statement) -> bool {
        let promises = self
            .slots
            .range((StatementKind::PrePrepare, View(0), FIRST)..);
        let mut own = promises
            .filter(|((.., author), _)| *author == promise.author())
            .flat_map(|(_, said)| said);
        own.any(|other| contradict(other.statement.body(), promise.body()))
    }

    /// The names of what counts, sorted.
    pub(super) fn names(&self) -> Vec<StatementId> {
        let mut names: Vec<StatementId> = self.iter().map(|held| held.statement.id()).collect();
        names.sort_unstable();
        names
    }

    /// The last view of which each author gave a ViewChange, the greatest first.
    pub(super) fn views(&mut self) -> Arc<[(BotId, View)]> {
        if let Some(views) = &self.views {
            return views.clone();
        }
        // Those of later views come later.
        let of_view_changes = |((kind, view, author), _): (&Slot, _)| {
            (*kind == StatementKind::ViewChange).then_some((*author, *view))
        };
        let slots = self
            .slots
            .range((StatementKind::ViewChange, View(0), FIRST)..);
        let newest: BTreeMap<BotId, View> = slots.map_while(of_view_changes).collect();
        let mut newest: Vec<(BotId, View)> = newest.into_iter().collect();
        newest.sort_unstable_by_key(|(_, view)| Reverse(*view));
        self.views.insert(newest.into()).clone()
    }

    /// What the pool holds; two with the same answer hold the same.
    pub(super) fn digest(&mut self) -> Digest {
        if let Some(whole) = self.whole {
            return whole;
        }
        let names = self.names();
        let hash = sha256(&names.iter().map(|name| &name.0[..]).collect::<Vec<_>>());
        let whole = *hash.first_chunk().expect("a hash is longer");
        self.whole = Some(whole);
        whole
    }
}
