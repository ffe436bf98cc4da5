//! Checks the statements that come in, and acts on those that count here.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::super::state::Standing;
use super::super::statement::{Ask, Body, Statement, StatementKind};
use super::{Ledger, LedgerEvent, Lost, records};
use crate::ids::LinkId;

/// Views beyond this one's own in which a voter may already be.
const VIEWS_AHEAD: u32 = 64;

/// Why a statement is not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// A signature in it is wrong.
    #[error("a signature in it is wrong")]
    Forged,
    /// Its bytes are no statement.
    #[error("the bytes are no statement in its one encoding")]
    Layout,
    /// It does not count here and now, which may be nobody's fault.
    #[error("it does not count here and now")]
    Unwanted,
}

impl Ledger {
    /// Takes a statement that came from a peer.
    pub(super) fn admit(&mut self, statement: Statement, from: LinkId) -> Result<(), Refusal> {
        let (kind, id) = (statement.body().kind(), statement.id());
        if self.pool.get(&id).is_none() {
            let last = self.promises.view().0.saturating_add(VIEWS_AHEAD);
            if !self.counts(&statement) || statement.body().view().is_some_and(|view| view.0 > last)
            {
                return Err(Refusal::Unwanted);
            }
            if !statement.verify(self.state.community(), &*self.crypto) {
                return Err(Refusal::Forged);
            }
            self.recognise(&statement);
            self.put(Arc::new(statement), self.clock.elapsed, Some(from));
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.queue.remove(&(kind, id));
        }
        Ok(())
    }

    /// A promise of its own that a bot does not know shows that its records were lost.
    fn recognise(&mut self, statement: &Statement) {
        let is_own_promise = statement.author() == self.own && statement.body().view().is_some();
        if is_own_promise && self.lost.is_none() {
            self.lost = Some(Lost {
                at: self.clock.elapsed,
                ..Lost::default()
            });
            self.write_self();
        }
    }

    /// Puts a statement that was checked into the pool, and passes it on.
    pub(super) fn put(&mut self, statement: Arc<Statement>, since: u64, from: Option<LinkId>) {
        let (id, author) = (statement.id(), statement.author());
        if self.pool.contradicts(&statement) && !self.suspects.contains_key(&author) {
            self.suspects.insert(author, since);
            self.notify(LedgerEvent::Contradicted(author));
        }
        if let Some(gone) = self.pool.put(statement.clone(), since) {
            self.forget_record(&gone);
            self.forget_offer(&gone);
        }
        let Some(held) = self.pool.get(&id) else {
            return;
        };
        let is_replaced = held.is_replaced;
        self.write_since(records::statement_key(&id), since, statement.bytes());
        if is_replaced {
            return;
        }
        if statement.listing().is_some() {
            self.ask_for_listed();
        }
        if let Some(Ask::Remove(subject)) = statement.ask() {
            self.note_accused(*subject);
        }
        self.spread(&statement, from);
    }

    /// Whether a statement counts here and now; signatures are not looked at.
    pub(super) fn counts(&self, statement: &Statement) -> bool {
        let (author, place) = (statement.author(), statement.place());
        let Some(known) = self.state.get(&author) else {
            return false;
        };
        let is_of_now = place == self.state.place();
        let may_say_it = match statement.body() {
            Body::Question { ask, .. } => ask.is_none() || self.state.allows(statement).is_ok(),
            Body::Ballot(_) => true,
            Body::Here(_) => is_of_now,
            Body::PrePrepare { view, listing, .. } => {
                is_of_now
                    && self.state.leader(*view) == Some(author)
                    && !listing.is_too_long(&self.state)
            }
            Body::Prepare { .. } | Body::Commit { .. } | Body::ViewChange { .. } => {
                is_of_now && known.standing == Standing::Voter
            }
        };
        may_say_it && self.is_on_the_chain(place) && place.height >= known.turned
    }

    /// All open questions, with their names and ages, the oldest first.
    pub(super) fn open(&self) -> Vec<(&Statement, u64)> {
        let questions = self
            .pool
            .of(StatementKind::Question)
            .map(|held| (&*held.statement, self.clock.age(held.since)));
        let mut open: Vec<_> = questions
            .filter(|(it, _)| self.state.allows(it).is_ok())
            .collect();
        open.sort_by_key(|(question, age)| (core::cmp::Reverse(*age), question.author()));
        open
    }
}
