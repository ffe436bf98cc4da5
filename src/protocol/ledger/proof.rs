//! The proof of a decision, for anybody to check without network and clock, and what it says.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::certificate::{Certificate, ChainError, Genesis};
use super::header::{Change, Decision};
use super::ids::{HeaderId, Height, StatementId};
use super::layout::put_list;
use super::listing::{InvalidStatement, Listing};
use super::next::Tally;
use super::rules::Numbers;
use super::state::LedgerState;
use super::statement::{Ask, Body, Statement, Vote};
use crate::crypto::CryptoProvider;
use crate::identity::{BotId, CommunityId};
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

/// Most bytes of a proof: a height of 1,000 members, with a ballot and a question of the greatest
/// size each.
pub const MAX_PROOF: usize = 16 * 1024 * 1024;

/// A question, the certificate of the height that decided it, and everything that this height
/// counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    community: CommunityId,
    question: StatementId,
    certificate: Certificate,
    listing: Listing,
    /// Exactly those that are listed.
    statements: BTreeMap<StatementId, Statement>,
}

/// Why a proof proves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProofError {
    /// It is another community's.
    #[error("the proof is of another community")]
    OtherCommunity,
    /// The heights that were given do not reach the one before the proof's.
    #[error("the proof is of height {}, the certificates end at {}: give those between too", height.0, reached.0)]
    History {
        /// The proof's height.
        height: Height,
        /// The last one reached.
        reached: Height,
    },
    /// A certificate does not follow.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// What is listed is not what the header was made of, or statements of it are missing, or
    /// others are there.
    #[error("the proof does not hold exactly what the header was made of")]
    Contents,
    /// A signature in it is wrong, or made for another community.
    #[error("{0:?} was not signed by its author, for this community")]
    Forged(StatementId),
    /// A statement's author stood on a header that the community never had.
    #[error("the author of {0:?} stood on a header that this community never had")]
    Elsewhere(StatementId),
    /// A statement does not belong where it is listed.
    #[error("{0:?} does not count: {1}")]
    InvalidStatement(StatementId, InvalidStatement),
    /// By the rules something else came of it.
    #[error(
        "the rules do not lead from what was counted to this header: a quorum signed what is not true"
    )]
    Outcome,
    /// The height did not decide this question.
    #[error("{0:?} was not decided at this height")]
    NotDecided(StatementId),
}

impl Proof {
    /// Puts a proof together from what a member holds; nothing when something is missing.
    pub(super) fn new<'a>(
        community: CommunityId,
        certificate: Certificate,
        listing: Listing,
        statements: impl Fn(&StatementId) -> Option<&'a Statement>,
    ) -> Option<Self> {
        let question = *listing.questions.first()?;
        let held = listing
            .names()
            .map(|id| Some((*id, statements(id)?.clone())))
            .collect::<Option<_>>()?;
        Some(Self {
            community,
            question,
            certificate,
            listing,
            statements: held,
        })
    }

    /// The same proof, about another question that its height decided; nothing when it did not.
    #[must_use]
    pub fn about(self, question: StatementId) -> Option<Self> {
        self.listing
            .questions
            .contains(&question)
            .then_some(Self { question, ..self })
    }

    /// The height that decided it.
    #[must_use]
    pub const fn height(&self) -> Height {
        self.certificate.header.height
    }

    /// Checks everything, and says who voted what and why it came as it did.
    ///
    /// `before` is the community at the height before. Where authors stood at earlier heights a
    /// quorum is believed; see [`Proof::verify_from_genesis`].
    ///
    /// # Errors
    /// [`ProofError`] for the first thing that is wrong.
    pub fn verify(
        &self,
        before: &LedgerState,
        crypto: &dyn CryptoProvider,
    ) -> Result<Explanation, ProofError> {
        if self.community != *before.community() {
            return Err(ProofError::OtherCommunity);
        }
        let after = before.follow(&self.certificate, crypto)?;
        let header = &self.certificate.header;
        let names: BTreeSet<&StatementId> = self.listing.names().collect();
        if self.listing.id(&self.community) != header.contents
            || !names.into_iter().eq(self.statements.keys())
        {
            return Err(ProofError::Contents);
        }
        let forged = self
            .statements
            .values()
            .find(|statement| !statement.verify(&self.community, crypto));
        if let Some(forged) = forged {
            return Err(ProofError::Forged(forged.id()));
        }
        let made = before.next(&self.listing, |id| self.statements.get(id));
        let (made, _) = made.map_err(|(id, why)| ProofError::InvalidStatement(id, why))?;
        if made != *header {
            return Err(ProofError::Outcome);
        }
        let at = self
            .listing
            .questions
            .iter()
            .position(|id| *id == self.question);
        let decided = at.zip(self.statements.get(&self.question));
        let (at, question) = decided.ok_or(ProofError::NotDecided(self.question))?;
        let Body::Question {
            ask: Some(ask),
            text,
            ..
        } = question.body()
        else {
            unreachable!("it was decided")
        };
        let ballots = self
            .statements
            .values()
            .filter_map(|it| Some((it.author(), it.ballot()?)))
            .collect();
        let tally = LedgerState::tally(question, &ballots);
        let vote = |key: &BotId| Some((*key, ballots.get(key)?.answer(&self.question)?));
        Ok(Explanation {
            decision: header.decisions[at].clone(),
            height: header.height,
            date: header.date,
            ask: ask.clone(),
            words: text.clone(),
            votes: before.voters().iter().filter_map(vote).collect(),
            tally,
            is_at_once: before.is_decided_at_once(question, &tally),
            before: before.numbers(),
            after: after.numbers(),
            signers: self.certificate.signers(before).copied().collect(),
        })
    }

    /// The same for who trusts nothing but the genesis: walks the heights before, and holds every
    /// statement's place against them. What `certificates` has beyond is not looked at.
    ///
    /// # Errors
    /// [`ProofError`] for the first thing that is wrong.
    pub fn verify_from_genesis<'a>(
        &self,
        genesis: &Genesis,
        certificates: impl IntoIterator<Item = &'a Certificate>,
        crypto: &dyn CryptoProvider,
    ) -> Result<Explanation, ProofError> {
        let mut state = genesis.state();
        let mut history: Vec<HeaderId> = [state.place().header].into();
        let mut certificates = certificates.into_iter();
        while state.place().height.next() < self.height() {
            let (height, reached) = (self.height(), state.place().height);
            state = state.follow(
                certificates
                    .next()
                    .ok_or(ProofError::History { height, reached })?,
                crypto,
            )?;
            history.push(state.place().header);
        }
        let explanation = self.verify(&state, crypto)?;
        let is_elsewhere = |statement: &&Statement| {
            let place = statement.place();
            let header = usize::try_from(place.height.0)
                .ok()
                .and_then(|height| history.get(height));
            header != Some(&place.header)
        };
        let elsewhere = self.statements.values().find(is_elsewhere);
        elsewhere.map_or(Ok(explanation), |statement| {
            Err(ProofError::Elsewhere(statement.id()))
        })
    }

    /// The one encoding: the community, the question, the certificate and the listing with their
    /// lengths, and the statements by name.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = [&self.community.as_bytes()[..], &self.question.0].concat();
        for part in [self.certificate.to_bytes(), self.listing.to_bytes()] {
            out.extend(u32::try_from(part.len()).unwrap_or(u32::MAX).to_be_bytes());
            out.extend(part);
        }
        put_list(&mut out, self.statements.values(), |out, statement| {
            out.extend(
                u16::try_from(statement.bytes().len())
                    .unwrap_or(u16::MAX)
                    .to_be_bytes(),
            );
            out.extend(statement.bytes());
        });
        out
    }

    /// Reads the one encoding; nothing is verified yet.
    ///
    /// # Errors
    /// [`DecodeError`] for any other bytes, and for more than 16 MiB.
    pub fn from_bytes(bytes: &Bytes) -> Result<Self, DecodeError> {
        if bytes.len() > MAX_PROOF {
            return Err(DecodeError);
        }
        let mut r = FixedReader::new(bytes);
        let (community, question) = (
            CommunityId::from_bytes(*r.array()?),
            StatementId(*r.array()?),
        );
        let length = r.u32()? as usize;
        let certificate = Certificate::from_bytes(r.bytes(length)?)?;
        let length = r.u32()? as usize;
        let listing = Listing::from_bytes(r.bytes(length)?)?;
        let mut statements: BTreeMap<StatementId, Statement> = BTreeMap::new();
        for _ in 0..r.u32()? {
            let length = usize::from(r.u16()?);
            let statement = Statement::read(&community, bytes.slice_ref(r.bytes(length)?))?;
            if statements
                .last_key_value()
                .is_some_and(|(last, _)| *last >= statement.id())
            {
                return Err(DecodeError);
            }
            statements.insert(statement.id(), statement);
        }
        r.end()?;
        Ok(Self {
            community,
            question,
            certificate,
            listing,
            statements,
        })
    }
}

/// A decision that was verified, with everything that led to it. Its text is for owners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// What became of which question, and who asked it.
    pub decision: Decision,
    /// The height that decided it.
    pub height: Height,
    /// When that was offered, by the clock of who did.
    pub date: UnixMillis,
    /// What was asked.
    pub ask: Ask,
    /// What its author wrote with it.
    pub words: Bytes,
    /// Who answered what, in the order of turns.
    pub votes: Vec<(BotId, Vote)>,
    /// What was counted.
    pub tally: Tally,
    /// Whether it needed no week.
    pub is_at_once: bool,
    /// Before the height.
    pub before: Numbers,
    /// After all that it decided.
    pub after: Numbers,
    /// Who signed it.
    pub signers: Vec<BotId>,
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tally { yes, no, abstain } = self.tally;
        let Numbers { voters, quorum, .. } = self.before;
        let is_leaving = matches!(self.ask, Ask::Remove(key) if key == self.decision.author);
        match (&self.decision.change, &self.ask) {
            (Some(Change::Removed(key)), _) if is_leaving => {
                return write!(
                    f,
                    "{key} wanted to go, and is no member since height {}.",
                    self.height.0
                );
            }
            (Some(Change::Admitted(key)), _) => write!(f, "{key} is a member")?,
            (Some(Change::Removed(key)), _) => write!(f, "{key} is no member any more")?,
            (Some(Change::Amended(_)), _) => f.write_str("the rules were changed")?,
            (None, Ask::Admit(application)) => write!(f, "{} was not let in", application.key)?,
            (None, Ask::Remove(key)) => write!(f, "{key} stays a member")?,
            (None, Ask::Amend(_)) => f.write_str("the rules stay as they are")?,
        }
        let since = if self.decision.change.is_some() {
            "since"
        } else {
            "by the vote at"
        };
        write!(
            f,
            " {since} height {}: {yes} of {voters} voters said yes, {no} no, {abstain} neither. ",
            self.height.0
        )?;
        match (self.is_at_once, &self.ask) {
            (true, _) => write!(f, "{quorum} yes decide at once."),
            (_, Ask::Amend(_)) => write!(f, "New rules take {quorum} yes."),
            (_, Ask::Remove(_)) => {
                f.write_str("At the deadline more than half of the others who answered decide, and two at least.")
            }
            _ => f.write_str("At the deadline more than half of those who answered decide."),
        }
    }
}
