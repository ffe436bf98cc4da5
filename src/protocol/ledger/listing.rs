//! Listings: the ids of the questions and ballots that a height counts.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::ids::{ContentsId, StatementId};
use super::layout::{put_list, read_list};
use super::state::LedgerState;
use crate::crypto::sha256;
use crate::identity::CommunityId;
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

/// Most bytes of a listing.
pub const MAX_LISTING: usize = 256 * 1024;

/// The statements that a header is made of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// When it was made.
    pub date: UnixMillis,
    /// Questions, in the order in which they are decided.
    pub questions: Vec<StatementId>,
    /// Of each voter that has one, its ballot.
    pub ballots: BTreeSet<StatementId>,
    /// Members that are here.
    pub activations: BTreeSet<StatementId>,
}

impl Listing {
    /// Its hash.
    #[must_use]
    pub fn id(&self, community: &CommunityId) -> ContentsId {
        ContentsId(sha256(&[
            b"interbot sealed\0",
            community.as_bytes(),
            &self.to_bytes(),
        ]))
    }

    /// All that it names.
    pub fn names(&self) -> impl Iterator<Item = &StatementId> {
        self.questions
            .iter()
            .chain(&self.ballots)
            .chain(&self.activations)
    }

    /// Whether it names more than there can be: one of each kind by each.
    pub(super) fn is_too_long(&self, state: &LedgerState) -> bool {
        let (members, voters) = (state.members().count(), state.voters().len());
        self.questions.len() > members
            || self.activations.len() > members
            || self.ballots.len() > voters
    }

    /// The one encoding.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = self.date.0.to_be_bytes().to_vec();
        put_list(&mut out, self.questions.iter(), |out, id| out.extend(id.0));
        put_list(&mut out, self.ballots.iter(), |out, id| out.extend(id.0));
        put_list(&mut out, self.activations.iter(), |out, id| {
            out.extend(id.0)
        });
        out
    }

    /// Reads the one encoding.
    ///
    /// # Errors
    /// [`DecodeError`] for any other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let date = UnixMillis(r.u64()?);
        let mut list = || read_list(&mut r, |r| Ok(StatementId(*r.array()?)));
        let (questions, ballots, activations) = (list()?, list()?, list()?);
        r.end()?;
        let is_sorted = [&ballots, &activations]
            .iter()
            .all(|list| list.is_sorted_by(|a, b| a < b));
        if !is_sorted || bytes.len() > MAX_LISTING {
            return Err(DecodeError);
        }
        Ok(Self {
            date,
            questions,
            ballots: ballots.into_iter().collect(),
            activations: activations.into_iter().collect(),
        })
    }
}

/// Why a statement does not fit into a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidStatement {
    /// It is not here.
    #[error("it is not here: ask for it")]
    Missing,
    /// It is of another kind than those of its list, its author has another one there, or too many
    /// get their vote at once.
    #[error("it does not belong into its list, or not beside the others")]
    Misplaced,
    /// Its author is no voter, or no member, whichever it must be.
    #[error("its author may not say that here")]
    Author,
    /// The applicant named another sponsor.
    #[error("the applicant wants another member to ask for it")]
    Sponsor,
    /// Who is to come in is a member already, or who is to go is none.
    #[error("it admits a member, or removes somebody who is not a member")]
    Subject,
    /// Nobody would be left who votes.
    #[error("nobody would be left who votes")]
    LastVoter,
    /// The rules are out of range.
    #[error("the rules are out of range")]
    Rules,
    /// Its author, its subject or the rules have changed since.
    #[error("it was said before its author, its subject or the rules changed: say it again")]
    Over,
}
