//! What members sign: one layout for all kinds, bound to the community and to the place where the
//! author stood.

use alloc::vec::Vec;

use bytes::Bytes;

use super::application::Application;
use super::ids::{HeaderId, Place, StatementId, View};
use super::layout::{put_place, put_text, read_known_key, read_place, read_text};
use super::listing::Listing;
use super::rules::Rules;
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::macros::redacted_debug;
use crate::wire::{DecodeError, FixedReader};

/// Most bytes of a statement with its signature; in a PrePrepare there is a listing besides.
pub const MAX_STATEMENT: usize = 8 * 1024;
/// Most questions that one ballot answers: 33 bytes each fill a statement.
pub const MAX_ANSWERS: usize = 240;

const SIGNATURE: usize = 64;
/// kind, author, height, header
const HEAD: usize = 1 + 32 + 8 + 32;

/// What is asked of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "Bytes", into = "Bytes"))]
#[non_exhaustive]
pub enum Ask {
    /// Take this key in; the application names who asks.
    Admit(Application),
    /// Remove this member, or let the author go.
    Remove(BotId),
    /// Live by other rules.
    Amend(Rules),
}

impl Ask {
    /// Whom it is about; nobody when it is about the rules.
    #[must_use]
    pub const fn subject(&self) -> Option<&BotId> {
        match self {
            Self::Admit(application) => Some(&application.key),
            Self::Remove(key) => Some(key),
            Self::Amend(_) => None,
        }
    }

    pub(super) fn is_removal_of(&self, member: &BotId) -> bool {
        matches!(self, Self::Remove(key) if key == member)
    }

    /// The one encoding.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let (number, mut rest) = match self {
            Self::Admit(application) => (1, application.to_bytes()),
            Self::Remove(key) => (2, key.as_bytes().to_vec()),
            Self::Amend(rules) => (3, rules.to_bytes().to_vec()),
        };
        rest.insert(0, number);
        rest
    }

    /// Reads the one encoding.
    ///
    /// # Errors
    /// [`DecodeError`] for any other bytes.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let ask = Self::read(&mut r)?.ok_or(DecodeError)?;
        r.end()?;
        Ok(ask)
    }

    fn read(r: &mut FixedReader<'_>) -> Result<Option<Self>, DecodeError> {
        Ok(match r.u8()? {
            0 => None,
            1 => Some(Self::Admit(Application::read(r)?)),
            2 => Some(Self::Remove(read_known_key(r)?)),
            3 => Some(Self::Amend(Rules::from_bytes(r.bytes(Rules::LEN)?)?)),
            _ => return Err(DecodeError),
        })
    }
}

impl From<Ask> for Bytes {
    fn from(ask: Ask) -> Self {
        ask.to_bytes().into()
    }
}

impl TryFrom<Bytes> for Ask {
    type Error = DecodeError;

    fn try_from(bytes: Bytes) -> Result<Self, DecodeError> {
        Self::from_bytes(&bytes)
    }
}

/// An answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Vote {
    /// Against it.
    No,
    /// For it.
    Yes,
    /// Neither; it counts as an answer.
    Abstain,
}

impl Vote {
    /// The answer with this number; by `as u8` it has it.
    pub(super) fn from_number(number: u8) -> Option<Self> {
        [Self::No, Self::Yes, Self::Abstain]
            .get(usize::from(number))
            .copied()
    }
}

/// All of an author's answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ballot {
    /// The greatest one of an author counts; of equals that with the least name.
    pub number: u64,
    /// By question, sorted, each once.
    pub answers: Vec<(StatementId, Vote)>,
}

impl Ballot {
    /// The answer to a question.
    #[must_use]
    pub fn answer(&self, question: &StatementId) -> Option<Vote> {
        let at = self
            .answers
            .binary_search_by(|(id, _)| id.cmp(question))
            .ok()?;
        Some(self.answers[at].1)
    }
}

/// A lock: the view of a member's last Commit at a height, and its header.
pub type Lock = Option<(View, HeaderId)>;

/// What a statement is, by its number. Whoever gets them in this order has what each speaks about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StatementKind {
    Question = 1,
    Ballot,
    Here,
    PrePrepare,
    Prepare,
    Commit,
    ViewChange,
}

/// What a statement says.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Body {
    /// An author's one open question to all members.
    Question {
        /// The greatest one of an author counts; of equals that with the least name.
        number: u64,
        /// What is asked; nothing when the author takes its question back.
        ask: Option<Ask>,
        /// The author's words.
        text: Bytes,
    },
    /// All answers of a member.
    Ballot(Ballot),
    /// A member that has no vote, or lost its records, is here; random, so that no two are alike.
    Here([u8; 16]),
    /// The offer of the next header, by the one whose turn it is.
    PrePrepare {
        /// The attempt.
        view: View,
        /// The offered header.
        header: HeaderId,
        /// What comes to it.
        listing: Listing,
    },
    /// A voter agrees to an offer; at most one in a view.
    Prepare {
        /// The attempt.
        view: View,
        /// The offered header.
        header: HeaderId,
    },
    /// A voter saw a quorum of Prepares, and stays with this header in later views.
    Commit {
        /// The attempt.
        view: View,
        /// The header.
        header: HeaderId,
    },
    /// A voter enters a view, with its last Commit at this height.
    ViewChange {
        /// The attempt that begins.
        view: View,
        /// The last Commit, of an earlier view.
        locked: Lock,
    },
}

impl Body {
    pub(super) const fn kind(&self) -> StatementKind {
        match self {
            Self::Question { .. } => StatementKind::Question,
            Self::Ballot(_) => StatementKind::Ballot,
            Self::Here(_) => StatementKind::Here,
            Self::PrePrepare { .. } => StatementKind::PrePrepare,
            Self::Prepare { .. } => StatementKind::Prepare,
            Self::Commit { .. } => StatementKind::Commit,
            Self::ViewChange { .. } => StatementKind::ViewChange,
        }
    }

    /// The header that is offered, or agreed to.
    #[must_use]
    pub const fn header(&self) -> Option<HeaderId> {
        match self {
            Self::PrePrepare { header, .. }
            | Self::Prepare { header, .. }
            | Self::Commit { header, .. } => Some(*header),
            _ => None,
        }
    }

    /// The view of a promise: what a member that lost its records must not say again in another
    /// way.
    #[must_use]
    pub const fn view(&self) -> Option<View> {
        match self {
            Self::PrePrepare { view, .. }
            | Self::Prepare { view, .. }
            | Self::Commit { view, .. }
            | Self::ViewChange { view, .. } => Some(*view),
            Self::Question { .. } | Self::Ballot(_) | Self::Here(_) => None,
        }
    }

    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Question { number, ask, text } => {
                out.extend(number.to_be_bytes());
                out.extend(ask.as_ref().map_or_else(|| [0].into(), Ask::to_bytes));
                put_text(out, text);
            }
            Self::Ballot(Ballot { number, answers }) => {
                out.extend(number.to_be_bytes());
                out.extend(
                    u16::try_from(answers.len())
                        .unwrap_or(u16::MAX)
                        .to_be_bytes(),
                );
                for (question, answer) in answers {
                    out.extend(question.0);
                    out.push(*answer as u8);
                }
            }
            Self::Here(nonce) => out.extend(nonce),
            Self::PrePrepare {
                view,
                header,
                listing,
            } => {
                out.extend(view.0.to_be_bytes());
                out.extend(header.0);
                out.extend(listing.to_bytes());
            }
            Self::Prepare { view, header } | Self::Commit { view, header } => {
                out.extend(view.0.to_be_bytes());
                out.extend(header.0);
            }
            Self::ViewChange { view, locked } => {
                out.extend(view.0.to_be_bytes());
                out.push(u8::from(locked.is_some()));
                if let Some((view, header)) = locked {
                    out.extend(view.0.to_be_bytes());
                    out.extend(header.0);
                }
            }
        }
    }

    fn read(kind: u8, r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let promise = |r: &mut FixedReader<'_>| Ok((View(r.u32()?), HeaderId(*r.array()?)));
        Ok(match kind {
            1 => Self::Question {
                number: r.u64()?,
                ask: Ask::read(r)?,
                text: read_text(r)?,
            },
            2 => {
                let (number, count) = (r.u64()?, usize::from(r.u16()?));
                let answer = |r: &mut FixedReader<'_>| {
                    Ok((
                        StatementId(*r.array()?),
                        Vote::from_number(r.u8()?).ok_or(DecodeError)?,
                    ))
                };
                let answers = (0..count.min(MAX_ANSWERS + 1))
                    .map(|_| answer(r))
                    .collect::<Result<Vec<_>, _>>()?;
                if count > MAX_ANSWERS || !answers.is_sorted_by(|(a, _), (b, _)| a < b) {
                    return Err(DecodeError);
                }
                Self::Ballot(Ballot { number, answers })
            }
            3 => Self::Here(*r.array()?),
            4..=6 => {
                let (view, header) = promise(r)?;
                let rest = r.rest().len();
                match kind {
                    4 => Self::PrePrepare {
                        view,
                        header,
                        listing: Listing::from_bytes(r.bytes(rest)?)?,
                    },
                    5 => Self::Prepare { view, header },
                    _ => Self::Commit { view, header },
                }
            }
            7 => {
                let view = View(r.u32()?);
                let locked = r.bool()?.then(|| promise(r)).transpose()?;
                if locked.is_some_and(|(locked, _)| locked >= view) {
                    return Err(DecodeError);
                }
                Self::ViewChange { view, locked }
            }
            _ => return Err(DecodeError),
        })
    }
}

/// A signed statement of one author, at one place of one community.
#[derive(Clone, PartialEq, Eq)]
pub struct Statement {
    author: BotId,
    place: Place,
    body: Body,
    id: StatementId,
    bytes: Bytes,
}

impl Statement {
    /// Signs a statement.
    ///
    /// # Errors
    /// [`DecodeError`] when it would be longer than [`MAX_STATEMENT`], or its answers are not in
    /// their one order.
    pub fn new(
        community: &CommunityId,
        author: BotId,
        place: Place,
        body: Body,
        signer: &dyn Signer,
    ) -> Result<Self, DecodeError> {
        let mut bytes = unsigned(&author, &place, &body);
        let signature = signer.sign(&signed(community, &bytes));
        bytes.extend(signature);
        // What cannot be read back cannot be said.
        Self::read(community, bytes.into())
    }

    /// Reads a statement in its one encoding; the signature is not checked yet, see
    /// [`Statement::verify`].
    ///
    /// # Errors
    /// [`DecodeError`] for any other bytes.
    pub fn read(community: &CommunityId, bytes: Bytes) -> Result<Self, DecodeError> {
        if bytes.len() > MAX_STATEMENT && bytes[0] != StatementKind::PrePrepare as u8 {
            return Err(DecodeError);
        }
        let (unsigned, _) = bytes.split_last_chunk::<SIGNATURE>().ok_or(DecodeError)?;
        let mut r = FixedReader::new(unsigned);
        let kind = r.u8()?;
        let (author, place) = (read_known_key(&mut r)?, read_place(&mut r)?);
        let body = Body::read(kind, &mut r)?;
        r.end()?;
        let id = StatementId(sha256(&[DOMAIN, community.as_bytes(), unsigned]));
        Ok(Self {
            author,
            place,
            body,
            id,
            bytes,
        })
    }

    /// Whether its author signed it, for this community, and an applicant its application.
    #[must_use]
    pub fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        let Some((unsigned, signature)) = self.bytes.split_last_chunk::<SIGNATURE>() else {
            return false;
        };
        let applied = match self.ask() {
            Some(Ask::Admit(application)) => application.verify(community, crypto),
            _ => true,
        };
        applied
            && crypto.verify(
                self.author.as_bytes(),
                &signed(community, unsigned),
                signature,
            )
    }

    /// Its name: the hash of what was signed.
    #[must_use]
    pub const fn id(&self) -> StatementId {
        self.id
    }

    /// Who signed it.
    #[must_use]
    pub const fn author(&self) -> BotId {
        self.author
    }

    /// Where the author stood.
    #[must_use]
    pub const fn place(&self) -> Place {
        self.place
    }

    /// What it says.
    #[must_use]
    pub const fn body(&self) -> &Body {
        &self.body
    }

    /// Its one encoding, signature included.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The signature alone, for a certificate.
    #[must_use]
    pub fn signature(&self) -> [u8; 64] {
        *self
            .bytes
            .last_chunk()
            .expect("a statement ends with a signature")
    }

    /// What it asks, if it does.
    #[must_use]
    pub const fn ask(&self) -> Option<&Ask> {
        match &self.body {
            Body::Question { ask, .. } => ask.as_ref(),
            _ => None,
        }
    }

    pub(super) fn is_removal_of(&self, member: &BotId) -> bool {
        self.ask().is_some_and(|ask| ask.is_removal_of(member))
    }

    /// What it offers to decide.
    #[must_use]
    pub const fn listing(&self) -> Option<&Listing> {
        match &self.body {
            Body::PrePrepare { listing, .. } => Some(listing),
            _ => None,
        }
    }

    /// The ballot in it.
    #[must_use]
    pub const fn ballot(&self) -> Option<&Ballot> {
        match &self.body {
            Body::Ballot(ballot) => Some(ballot),
            _ => None,
        }
    }
}

redacted_debug!(Statement: author, place, body);

const DOMAIN: &[u8; 16] = b"interbot ledger\0";

fn unsigned(author: &BotId, place: &Place, body: &Body) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEAD + 64 + SIGNATURE);
    out.push(body.kind() as u8);
    out.extend(author.as_bytes());
    put_place(&mut out, place);
    body.put(&mut out);
    out
}

fn signed(community: &CommunityId, unsigned: &[u8]) -> Vec<u8> {
    [DOMAIN, &community.as_bytes()[..], unsigned].concat()
}

/// What an author signs, for a verifier that has the signature without the statement.
pub(super) fn signed_by(
    community: &CommunityId,
    author: &BotId,
    place: &Place,
    body: &Body,
) -> Vec<u8> {
    signed(community, &unsigned(author, place, body))
}
