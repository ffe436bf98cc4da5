//! The owner's questions and votes, and those that a bot signs by itself.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::super::header::Header;
use super::super::ids::{StatementId, View};
use super::super::layout::{MAX_TEXT, is_text};
use super::super::listing::InvalidStatement;
use super::super::state::LedgerState;
use super::super::statement::{Ask, Ballot, Body, MAX_ANSWERS, Statement, StatementKind, Vote};
use super::pool::{Slot, number, slot};
use super::{Ledger, LedgerEvent, Question};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::{Instant, UnixMillis};
use crate::util::token_bucket::{Rate, TokenBucket};

/// Ballots, or questions, of an author that are passed on at once at each height, and then in each
/// span.
const IN_HAND: Rate = Rate {
    per_second: 1,
    burst: 8,
};

/// What members' owners read of a question that no owner asked.
const SLEEPS: &[u8] =
    b"Asked by no owner: it has been away for four weeks. Voting no lets it sleep on.";
const CONTRADICTED: &[u8] =
    b"Asked by no owner: it promised two things that cannot both be honest. It lies, or its key is on two machines.";

/// Why a wish is not carried out; nothing is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WishError {
    /// There is no ledger.
    #[error(
        "this bot has no ledger: it was started with a list of members, or waits for its inviter's first answer"
    )]
    NoLedger,
    /// Only members ask and answer.
    #[error("this bot is no member of the community: a member's invitation brings it in")]
    NotAMember,
    /// Two headers of one height are known.
    #[error("the community forked: more members cheated than it bears; found a new one")]
    Forked,
    /// It cannot be asked now.
    #[error("this cannot be asked: {0}")]
    Question(#[from] InvalidStatement),
    /// There is no such question any more.
    #[error("there is no such question open: it may be decided already")]
    NoSuchQuestion,
    /// This bot has asked nothing that is open.
    #[error("this bot has no question open")]
    NothingAsked,
    /// Nobody with this key waits for this bot's word.
    #[error("{0} did not ask this bot to speak for it, or was asked for already")]
    NoSuchApplicant(BotId),
    /// The words cannot be read.
    #[error("the text has {0} bytes: write at most {MAX_TEXT}, in UTF-8")]
    Text(usize),
}

impl Ledger {
    /// Asks the members something, and says yes to it. It takes this bot's last question back, if
    /// that is still open, and leaves once it is durable.
    ///
    /// # Errors
    /// [`WishError`].
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn propose(
        &mut self,
        now: UnixMillis,
        ask: Ask,
        text: Bytes,
    ) -> Result<StatementId, WishError> {
        self.handle_tick(now);
        self.check_member()?;
        if !is_text(&text) {
            return Err(WishError::Text(text.len()));
        }
        self.state.what_if(self.own, &ask)?;
        let question = Body::Question {
            number: self.next_number(StatementKind::Question),
            ask: Some(ask),
            text,
        };
        let question = self.sign(question).ok_or(WishError::NotAMember)?;
        let id = question.id();
        self.will.insert(id, Vote::Yes);
        self.write_self();
        self.publish(question);
        self.settle();
        Ok(id)
    }

    /// Takes this bot's question back.
    ///
    /// # Errors
    /// [`WishError`].
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn withdraw(&mut self, now: UnixMillis) -> Result<(), WishError> {
        self.handle_tick(now);
        self.check_member()?;
        if !self.has_asked() {
            return Err(WishError::NothingAsked);
        }
        let number = self.next_number(StatementKind::Question);
        self.say(Body::Question {
            number,
            ask: None,
            text: Bytes::new(),
        });
        self.settle();
        Ok(())
    }

    /// Answers a question; the last answer before it is decided counts.
    ///
    /// # Errors
    /// [`WishError`].
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn vote(
        &mut self,
        now: UnixMillis,
        question: &StatementId,
        answer: Vote,
    ) -> Result<(), WishError> {
        self.handle_tick(now);
        self.check_member()?;
        if !self.open().iter().any(|(open, _)| open.id() == *question) {
            return Err(WishError::NoSuchQuestion);
        }
        self.will.insert(*question, answer);
        self.write_self();
        self.settle();
        Ok(())
    }

    /// Questions that are not decided yet, the oldest first.
    #[must_use]
    pub fn questions(&self) -> Vec<Question> {
        self.open()
            .into_iter()
            .map(|(question, age)| self.show(question, age))
            .collect()
    }

    /// What voters answered to a question so far, as far as this bot knows; each may change its
    /// answer until it is decided.
    #[must_use]
    pub fn votes(&self, question: &StatementId) -> Vec<(BotId, Vote)> {
        let ballots = self.ballots();
        let vote = |key: &BotId| Some((*key, ballots.get(key)?.answer(question)?));
        self.state.voters().iter().filter_map(vote).collect()
    }

    /// The newest ballots of all voters.
    pub(super) fn ballots(&self) -> BTreeMap<BotId, &Ballot> {
        let all = self
            .pool
            .of(StatementKind::Ballot)
            .map(|held| &held.statement);
        let voters = all.filter(|ballot| self.state.is_voter(&ballot.author()));
        voters
            .filter_map(|ballot| Some((ballot.author(), ballot.ballot()?)))
            .collect()
    }

    /// Whether this bot has a question open.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn has_asked(&self) -> bool {
        let newest = self.pool.by(StatementKind::Question, &self.own);
        newest.is_some_and(|held| self.state.allows(&held.statement).is_ok())
    }

    pub(super) fn show(&self, question: &Statement, age: u64) -> Question {
        let Body::Question {
            ask: Some(ask),
            text,
            ..
        } = question.body()
        else {
            unreachable!("it asks")
        };
        let id = question.id();
        let tally = LedgerState::tally(question, &self.ballots());
        // In the past when it waits for voters.
        let ends_at = UnixMillis(
            self.clock
                .wall
                .0
                .saturating_add(self.window())
                .saturating_sub(age),
        );
        let (answer, text) = (self.will.get(&id).copied(), text.clone());
        Question {
            id,
            author: question.author(),
            ask: ask.clone(),
            text,
            ends_at,
            tally,
            answer,
        }
    }

    fn check_member(&self) -> Result<(), WishError> {
        if self.forked.is_some() {
            return Err(WishError::Forked);
        }
        self.state
            .get(&self.own)
            .map(drop)
            .ok_or(WishError::NotAMember)
    }

    /// Reminds an owner who has not answered, a day before a question ends.
    pub(super) fn remind(&mut self) {
        let (before, now) = (self.reminded_at, self.clock.elapsed);
        self.reminded_at = now;
        if !self.state.is_voter(&self.own) {
            return;
        }
        let due = self.window() - 24 * self.unit();
        let is_due = |age: u64| age >= due && self.clock.elapsed - age + due > before;
        let questions = self
            .open()
            .into_iter()
            .filter(|(question, _)| !self.will.contains_key(&question.id()));
        let ending: Vec<Question> = questions
            .filter(|(_, age)| is_due(*age))
            .map(|(question, age)| self.show(question, age))
            .collect();
        ending
            .into_iter()
            .for_each(|question| self.notify(LedgerEvent::Reminder(Box::new(question))));
    }

    // ---- what no owner asks ----

    /// Notes who fell asleep, or is there again.
    pub(super) fn note_suspects(&mut self, header: &Header) {
        let now = self.clock.elapsed;
        self.suspects
            .extend(header.silent.iter().map(|key| (*key, now)));
        let (state, accused) = (&self.state, self.accused.len());
        let is_over = |key: &BotId| {
            state.get(key).is_none() || header.activations.iter().any(|(here, _)| here == key)
        };
        self.suspects.retain(|key, _| !is_over(key));
        self.accused.retain(|key| !is_over(key));
        if self.accused.len() != accused {
            self.write_self();
        }
    }

    /// Asks by itself, once, whether somebody is to be removed who slept for four weeks, or
    /// contradicted itself. The members take turns, a day each, and their bots abstain.
    pub(super) fn accuse(&mut self) {
        let (day, window) = (24 * self.unit(), self.window());
        // Whoever asked may have known the reason before this bot did.
        let removal = |question: &Statement| {
            if let Ask::Remove(subject) = question.ask()? {
                Some(*subject)
            } else {
                None
            }
        };
        let asked_about: Vec<BotId> = self
            .open()
            .iter()
            .filter_map(|(question, _)| removal(question))
            .collect();
        asked_about
            .into_iter()
            .for_each(|subject| self.note_accused(subject));
        if self.suspects.is_empty() || !self.is_sure() || self.forked.is_some() || self.has_asked()
        {
            return;
        }
        let place = |subject: &BotId| {
            let rank = |key: &BotId| sha256(&[subject.as_bytes(), key.as_bytes()]);
            let own = rank(&self.own);
            self.state
                .voters()
                .iter()
                .filter(|key| *key != subject && rank(key) < own)
                .count() as u64
        };
        let is_due = |subject: &BotId, since: u64| {
            let patience = if self.state.is_voter(subject) {
                0
            } else {
                4 * window
            };
            self.clock.age(since) >= patience + day.saturating_mul(place(subject))
        };
        let is_known = |subject: &BotId| self.accused.contains(subject) || *subject == self.own;
        let mut due = self
            .suspects
            .iter()
            .filter(|(key, since)| !is_known(key) && is_due(key, **since));
        let Some(subject) = due.next().map(|(key, _)| *key) else {
            return;
        };
        let why = if self.state.is_voter(&subject) {
            CONTRADICTED
        } else {
            SLEEPS
        };
        let ask = Ask::Remove(subject);
        if self.state.what_if(self.own, &ask).is_ok() {
            let number = self.next_number(StatementKind::Question);
            self.say(Body::Question {
                number,
                ask: Some(ask),
                text: Bytes::from_static(why),
            });
        }
        self.note_accused(subject);
    }

    /// The members were asked: nobody asks again by itself.
    pub(super) fn note_accused(&mut self, subject: BotId) {
        if self.suspects.contains_key(&subject) && self.accused.insert(subject) {
            self.write_self();
        }
    }

    /// Greater than all before, whatever the records say.
    fn next_number(&self, kind: StatementKind) -> u64 {
        let last = self
            .pool
            .by(kind, &self.own)
            .map_or(0, |held| number(&held.statement));
        last.saturating_add(1).max(self.clock.wall.0)
    }

    /// Names every open question in a ballot: as the owner said, else with an abstention when it is
    /// a day old, or this bot was away.
    pub(super) fn answer(&mut self) {
        if self.state.get(&self.own).is_none() {
            return;
        }
        let (open, day) = (self.open(), 24 * self.unit());
        if open.is_empty() {
            self.has_slept &= !self.is_sure();
            return;
        }
        let last: BTreeMap<StatementId, Vote> = self
            .pool
            .by(StatementKind::Ballot, &self.own)
            .and_then(|held| held.statement.ballot())
            .map(|ballot| ballot.answers.iter().copied().collect())
            .unwrap_or_default();
        let is_due = |id: &StatementId, age: u64| {
            self.will.contains_key(id) || last.contains_key(id) || self.has_slept || age >= day
        };
        let due = open
            .into_iter()
            .filter(|(question, age)| is_due(&question.id(), *age));
        let answer = |id: StatementId| {
            (
                id,
                *self
                    .will
                    .get(&id)
                    .or(last.get(&id))
                    .unwrap_or(&Vote::Abstain),
            )
        };
        let answers: BTreeMap<StatementId, Vote> = due
            .map(|(question, _)| answer(question.id()))
            .take(MAX_ANSWERS)
            .collect();
        self.has_slept &= !self.is_sure();
        if answers == last || answers.is_empty() {
            return;
        }
        if !self.may_spread((StatementKind::Ballot, View(0), self.own)) {
            return;
        }
        let number = self.next_number(StatementKind::Ballot);
        self.say(Body::Ballot(Ballot {
            number,
            answers: answers.into_iter().collect(),
        }));
    }

    /// Whether one more of a slot may leave now: after the first ones a question a day, and
    /// anything else each quarter of a unit.
    fn may_spread(&mut self, slot: Slot) -> bool {
        let span = if slot.0 == StatementKind::Question {
            24 * self.unit()
        } else {
            self.unit() / 4
        };
        // A second of the budget is such a span.
        let now = Instant::from_millis(self.clock.elapsed.saturating_mul(1_000) / span.max(1));
        let may = self
            .hands
            .entry(slot)
            .or_insert_with(|| TokenBucket::new(IN_HAND, now))
            .try_consume(now);
        if may {
            self.held_back.remove(&slot)
        } else {
            self.held_back.insert(slot)
        };
        may
    }

    // ---- what is passed on ----

    /// Passes a statement on to the owner and to all other members; what its author says again and
    /// again waits.
    pub(super) fn spread(&mut self, statement: &Arc<Statement>, from: Option<LinkId>) {
        let slot = slot(statement);
        if slot.2 != self.own && !self.may_spread(slot) {
            return;
        }
        if statement.ask().is_some() {
            self.notify(LedgerEvent::Proposed(Box::new(self.show(statement, 0))));
        }
        let others: Vec<LinkId> = self
            .peers
            .keys()
            .filter(|to| Some(**to) != from && self.is_among_members(**to))
            .copied()
            .collect();
        for to in others {
            self.peers
                .get_mut(&to)
                .into_iter()
                .for_each(|peer| peer.queue.extend([(slot.0, statement.id())]));
        }
    }

    pub(super) fn spread_held_back(&mut self) {
        for slot in core::mem::take(&mut self.held_back) {
            if let Some(newest) = self.pool.first(&slot).map(|held| held.statement.clone()) {
                self.spread(&newest, None);
            }
        }
    }
}
