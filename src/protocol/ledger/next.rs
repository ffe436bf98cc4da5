//! Counts the votes and decides every question: a pure function of the ballots that a height lists.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::header::{Change, Decision, Header};
use super::ids::{Height, StatementId};
use super::listing::{InvalidStatement, Listing};
use super::rules::Numbers;
use super::state::{LedgerState, Standing};
use super::statement::{Ask, Ballot, Body, Statement, Vote};
use crate::identity::BotId;

/// The answers to a question.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Tally {
    /// For it.
    pub yes: u32,
    /// Against it.
    pub no: u32,
    /// Neither; they count as answers.
    pub abstain: u32,
}

impl LedgerState {
    /// Whether a question counts here.
    ///
    /// # Errors
    /// [`InvalidStatement`].
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn allows(&self, question: &Statement) -> Result<(), InvalidStatement> {
        let ask = question.ask().ok_or(InvalidStatement::Misplaced)?;
        self.allows_ask(&question.author(), question.place().height, ask)
    }

    fn allows_ask(&self, by: &BotId, height: Height, ask: &Ask) -> Result<(), InvalidStatement> {
        let author = self.get(by).ok_or(InvalidStatement::Author)?;
        let turned = match ask {
            Ask::Admit(application) if application.by != *by => {
                return Err(InvalidStatement::Sponsor);
            }
            Ask::Admit(application) if self.get(&application.key).is_some() => {
                return Err(InvalidStatement::Subject);
            }
            Ask::Admit(application) => self.turned(&application.key),
            Ask::Remove(key) if self.get(key).is_none() => return Err(InvalidStatement::Subject),
            Ask::Remove(key) if self.voters() == [*key] => return Err(InvalidStatement::LastVoter),
            Ask::Remove(key) => self.turned(key),
            Ask::Amend(rules) if rules.check().is_err() => return Err(InvalidStatement::Rules),
            Ask::Amend(_) => self.amended(),
        };
        if author.standing != Standing::Voter && !ask.is_removal_of(by) {
            return Err(InvalidStatement::Author);
        }
        let since = turned.max(author.turned).max(author.asked);
        if height < since {
            Err(InvalidStatement::Over)
        } else {
            Ok(())
        }
    }

    /// Counts the answers to a question; in a removal the subject's is none.
    #[must_use]
    pub(crate) fn tally(question: &Statement, ballots: &BTreeMap<BotId, &Ballot>) -> Tally {
        let mut tally = Tally::default();
        for (_, ballot) in ballots
            .iter()
            .filter(|(author, _)| !question.is_removal_of(author))
        {
            match ballot.answer(&question.id()) {
                Some(Vote::Yes) => tally.yes += 1,
                Some(Vote::No) => tally.no += 1,
                Some(Vote::Abstain) => tally.abstain += 1,
                None => {}
            }
        }
        tally
    }

    /// Whether a question needs no week: as many say yes as it takes to sign, or its author only
    /// wants to go.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn is_decided_at_once(&self, question: &Statement, tally: &Tally) -> bool {
        tally.yes >= self.numbers().quorum || question.is_removal_of(&question.author())
    }

    /// What becomes of a question that counts, by these answers.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn judge(&self, question: &Statement, tally: &Tally) -> Decision {
        let is_at_once = self.is_decided_at_once(question, tally);
        let passed = question.ask().filter(|ask| is_at_once || tally.passes(ask));
        let change = passed.map(|ask| match ask {
            Ask::Admit(application) => Change::Admitted(application.key),
            Ask::Remove(key) => Change::Removed(*key),
            Ask::Amend(rules) => Change::Amended(rules.clone()),
        });
        Decision {
            question: question.id(),
            author: question.author(),
            change,
        }
    }

    /// What the numbers are once something passed, and a newcomer has its vote.
    ///
    /// # Errors
    /// [`InvalidStatement`] when it cannot be asked.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn what_if(&self, author: BotId, ask: &Ask) -> Result<Numbers, InvalidStatement> {
        self.allows_ask(&author, self.place().height, ask)?;
        let voters = self.numbers().voters;
        Ok(match ask {
            Ask::Admit(_) => self.rules().numbers(voters + 1),
            Ask::Remove(key) => self.rules().numbers(voters - u32::from(self.is_voter(key))),
            Ask::Amend(rules) => rules.numbers(voters),
        })
    }

    /// Makes the next header of what is listed, and the state that follows. `statements` gives
    /// those that are genuine and stand on the chain.
    ///
    /// # Errors
    /// The first statement that does not fit, and why: the whole listing is wrong then.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn next<'a>(
        &self,
        listing: &Listing,
        statements: impl Fn(&StatementId) -> Option<&'a Statement>,
    ) -> Result<(Header, Self), (StatementId, InvalidStatement)> {
        let find = |id: &StatementId| statements(id).ok_or((*id, InvalidStatement::Missing));
        let (ballots, activations) = (
            self.listed_ballots(listing, find)?,
            self.listed_heres(listing, find)?,
        );
        let (height, mut after, mut slow) =
            (self.place().height.next(), self.clone(), BTreeSet::new());
        let mut header = Header {
            height,
            previous: self.place().header,
            date: listing.date,
            contents: listing.id(self.community()),
            decisions: Vec::with_capacity(listing.questions.len()),
            silent: Vec::new(),
            activations: activations.into_iter().collect(),
        };
        for id in &listing.questions {
            let question = find(id)?;
            after.allows(question).map_err(|why| (*id, why))?;
            let tally = Self::tally(question, &ballots);
            if !self.is_decided_at_once(question, &tally) {
                slow.insert(*id);
            }
            let decision = self.judge(question, &tally);
            after
                .decide(height, &decision)
                .ok_or((*id, InvalidStatement::Subject))?;
            header.decisions.push(decision);
        }
        if !slow.is_empty() {
            let names_one =
                |ballot: &&Ballot| ballot.answers.iter().any(|(id, _)| slow.contains(id));
            let is_there = |key: &BotId| ballots.get(key).is_some_and(names_one);
            let (there, mut silent): (Vec<BotId>, Vec<BotId>) =
                after.voters().iter().partition(|key| is_there(key));
            if there.len() >= self.rules().least as usize {
                silent.sort_unstable();
                header.silent = silent;
            }
        }
        after
            .finish(self.rules().silence, &header)
            .expect("the last voter stays, and all others are known");
        Ok((header, after))
    }

    fn listed_ballots<'a>(
        &self,
        listing: &Listing,
        find: impl Fn(&StatementId) -> Result<&'a Statement, (StatementId, InvalidStatement)>,
    ) -> Result<BTreeMap<BotId, &'a Ballot>, (StatementId, InvalidStatement)> {
        let mut ballots = BTreeMap::new();
        for id in &listing.ballots {
            let statement = find(id)?;
            let (author, ballot) = (
                statement.author(),
                statement
                    .ballot()
                    .ok_or((*id, InvalidStatement::Misplaced))?,
            );
            if !self.is_voter(&author) || statement.place().height < self.turned(&author) {
                return Err((*id, InvalidStatement::Author));
            }
            if ballots.insert(author, ballot).is_some() {
                return Err((*id, InvalidStatement::Misplaced));
            }
        }
        Ok(ballots)
    }

    fn listed_heres<'a>(
        &self,
        listing: &Listing,
        find: impl Fn(&StatementId) -> Result<&'a Statement, (StatementId, InvalidStatement)>,
    ) -> Result<BTreeMap<BotId, [u8; 16]>, (StatementId, InvalidStatement)> {
        let (mut activations, mut fresh) = (BTreeMap::new(), 0);
        for id in &listing.activations {
            let statement = find(id)?;
            let Body::Here(nonce) = statement.body() else {
                return Err((*id, InvalidStatement::Misplaced));
            };
            let member = self
                .get(&statement.author())
                .ok_or((*id, InvalidStatement::Author))?;
            if statement.place() != self.place() {
                return Err((*id, InvalidStatement::Over));
            }
            fresh += usize::from(member.standing != Standing::Voter);
            if activations.insert(statement.author(), *nonce).is_some() || fresh > self.most_fresh()
            {
                return Err((*id, InvalidStatement::Misplaced));
            }
        }
        // Two voters, of whom one is gone, could decide nothing any more.
        match listing.activations.first() {
            Some(first) if fresh == 1 && self.voters().len() == 1 => {
                Err((*first, InvalidStatement::Misplaced))
            }
            _ => Ok(activations),
        }
    }

    /// How many members may get their vote at once: so many as a quorum bears, if they vanish
    /// again.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn most_fresh(&self) -> usize {
        if self.voters().len() == 1 {
            2
        } else {
            self.numbers().faults.max(1) as usize
        }
    }
}

impl Tally {
    /// Whether a week's answers are enough: more than half of those who answered, and two for a
    /// removal.
    const fn passes(&self, ask: &Ask) -> bool {
        let is_majority = self.yes > self.no + self.abstain;
        match ask {
            Ask::Admit(_) => is_majority,
            Ask::Remove(_) => is_majority && self.yes >= 2,
            Ask::Amend(_) => false,
        }
    }
}
