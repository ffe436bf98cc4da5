//! The header of a height: what the members decided there.

use alloc::vec::Vec;

use super::ids::{ContentsId, HeaderId, Height, StatementId};
use super::layout::{put_list, read_key, read_known_key, read_list};
use super::rules::Rules;
use crate::crypto::sha256;
use crate::identity::{BotId, CommunityId};
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

/// Most bytes of a header: one in which 1,000 members have a question each stays below.
pub const MAX_HEADER: usize = 256 * 1024;

/// What a question that passed has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Change {
    /// This key is a member.
    Admitted(BotId),
    /// This one is none any more.
    Removed(BotId),
    /// These are the rules.
    Amended(Rules),
}

/// What became of a question.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Decision {
    /// The question.
    pub question: StatementId,
    /// Who asked.
    pub author: BotId,
    /// Nothing when it was refused.
    pub change: Option<Change>,
}

/// A height.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Header {
    /// Its number.
    pub height: Height,
    /// The header before; at height 1 the community's id.
    pub previous: HeaderId,
    /// When it was offered, by the clock of who did; for people, and nothing is decided by it.
    pub date: UnixMillis,
    /// Everything that was counted.
    pub contents: ContentsId,
    /// In the order in which they were made.
    pub decisions: Vec<Decision>,
    /// Voters that were away for a whole question, where the rules make something of it; sorted.
    pub silent: Vec<BotId>,
    /// Members that said that they are here, with what they said: voters from now on; sorted.
    pub activations: Vec<(BotId, [u8; 16])>,
}

impl Header {
    /// Its name in a community.
    #[must_use]
    pub fn id(&self, community: &CommunityId) -> HeaderId {
        HeaderId(sha256(&[
            b"interbot header\0",
            community.as_bytes(),
            &self.to_bytes(),
        ]))
    }

    /// Whom it let in.
    pub fn admitted(&self) -> impl Iterator<Item = &BotId> {
        self.decisions
            .iter()
            .filter_map(|decision| match &decision.change {
                Some(Change::Admitted(key)) => Some(key),
                _ => None,
            })
    }

    /// Whom it took out by a vote.
    pub fn removed(&self) -> impl Iterator<Item = &BotId> {
        self.decisions
            .iter()
            .filter_map(|decision| match &decision.change {
                Some(Change::Removed(key)) => Some(key),
                _ => None,
            })
    }

    /// The one encoding.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(192);
        out.extend(self.height.0.to_be_bytes());
        out.extend(self.previous.0);
        out.extend(self.date.0.to_be_bytes());
        out.extend(self.contents.0);
        put_list(
            &mut out,
            self.decisions.iter(),
            |out,
             Decision {
                 question,
                 author,
                 change,
             }| {
                out.extend(question.0);
                out.extend(author.as_bytes());
                match change {
                    None => out.push(0),
                    Some(Change::Admitted(key)) => {
                        out.push(1);
                        out.extend(key.as_bytes());
                    }
                    Some(Change::Removed(key)) => {
                        out.push(2);
                        out.extend(key.as_bytes());
                    }
                    Some(Change::Amended(rules)) => {
                        out.push(3);
                        out.extend(rules.to_bytes());
                    }
                }
            },
        );
        put_list(&mut out, self.silent.iter(), |out, key| {
            out.extend(key.as_bytes())
        });
        put_list(&mut out, self.activations.iter(), |out, (key, nonce)| {
            out.extend(key.as_bytes());
            out.extend(nonce);
        });
        out
    }

    /// Reads a header from the front of something longer.
    pub(super) fn read(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let before = r.rest().len();
        let header = Self {
            height: Height(r.u64()?),
            previous: HeaderId(*r.array()?),
            date: UnixMillis(r.u64()?),
            contents: ContentsId(*r.array()?),
            decisions: read_list(r, |r| {
                let (question, author) = (StatementId(*r.array()?), read_known_key(r)?);
                let change = match r.u8()? {
                    0 => None,
                    1 => Some(Change::Admitted(read_key(r)?)),
                    2 => Some(Change::Removed(read_known_key(r)?)),
                    3 => Some(Change::Amended(Rules::from_bytes(r.bytes(Rules::LEN)?)?)),
                    _ => return Err(DecodeError),
                };
                Ok(Decision {
                    question,
                    author,
                    change,
                })
            })?,
            silent: read_list(r, read_known_key)?,
            activations: read_list(r, |r| Ok((read_known_key(r)?, *r.array()?)))?,
        };
        let is_sorted = header.silent.is_sorted_by(|a, b| a < b)
            && header.activations.is_sorted_by(|a, b| a.0 < b.0);
        if is_sorted && before - r.rest().len() <= MAX_HEADER {
            Ok(header)
        } else {
            Err(DecodeError)
        }
    }
}
