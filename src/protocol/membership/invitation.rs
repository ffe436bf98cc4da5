//! Invitations: one line of text that tells a bot whom to dial and which history to trust (rule
//! M-51).

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use bech32::Hrp;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::block::Checkpoint;
use super::text::{self, ParseCodeError};
use super::transaction::MemberRole;
use crate::crypto::sha256;
use crate::identity::{BotId, CommunityId};
use crate::ids::hash_id;
use crate::time::UnixMillis;
use crate::util::address_list::AddressList;
use crate::wire::{Codec, DecodeError, FixedReader, struct_codec};

/// The Bech32m prefix of an invitation's text form.
const PREFIX: Hrp = Hrp::parse_unchecked("ibot");
/// Maximum number of unexpired invitations that a bot keeps track of.
pub(super) const MAX_OPEN_INVITATIONS: usize = 256;

/// The random secret that entitles the holder of an invitation to apply, once.
///
/// It is hidden from `Debug` output, compared in constant time and zeroed on drop.
#[derive(Clone, Eq)]
pub struct Token(Zeroizing<[u8; Self::LEN]>);

impl Token {
    /// Length of a token in bytes.
    pub const LEN: usize = 16;

    /// Creates a token from random bytes.
    #[must_use]
    pub fn from_bytes(bytes: [u8; Self::LEN]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    /// Returns the secret bytes of the token.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8; Self::LEN] {
        &self.0
    }

    /// Returns the hash that the inviter stores in place of the token.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash(sha256(&[b"interbot invitation token\0", &self.0[..]]))
    }
}

impl PartialEq for Token {
    fn eq(&self, other: &Self) -> bool {
        self.0[..].ct_eq(&other.0[..]).into()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

hash_id! {
    /// The hash of an invitation's [`Token`]. It identifies the invitation but cannot redeem it.
    TokenHash
}

struct_codec!(TokenHash { 0 });

/// The settings of an invitation, for `Membership::invite`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InvitationOptions {
    /// The addresses at which the invited bot can reach this one, such as `bot.example.org:7700`.
    ///
    /// They consist of printable ASCII characters without spaces, and differ from each other. There
    /// may be 8, with 768 characters in total. Only an invitation without a role may have none.
    pub addresses: Vec<String>,
    /// How long the invitation can be redeemed. Defaults to 7 days.
    pub lifetime: Duration,
    /// The role that is proposed for the first bot that presents the invitation. Defaults to
    /// [`MemberRole::Learner`].
    ///
    /// If `None`, the invitation admits no new bot. It serves a member that has lost its stored
    /// state, or a bot whose key was proposed directly, and can be created without a quorum.
    pub role: Option<MemberRole>,
}

impl InvitationOptions {
    /// Returns the default settings for an invitation with one address.
    #[must_use]
    pub fn new(address: impl Into<String>) -> Self {
        Self {
            addresses: alloc::vec![address.into()],
            lifetime: Duration::from_hours(7 * 24),
            role: Some(MemberRole::Learner),
        }
    }
}

/// One line of text with which one bot can apply for membership. Keep it secret until it is used.
///
/// It contains the community id, the inviter's key and addresses, a single-use token, an expiry
/// time and a [`Checkpoint`]. The checkpoint keeps former members from presenting a forged history,
/// so accept invitations only from people you trust.
///
/// The text form is Bech32m with the prefix `ibot`. Parsing ignores case, IRC formatting and all
/// characters other than letters and digits.
///
/// # Examples
///
/// ```
/// # #[cfg(feature = "node")] {
/// use interbot::membership::ParseCodeError;
/// use interbot::{Invitation, Start};
///
/// /// `line` is the result of an `api::Invite` request, as the owner has pasted it.
/// fn join(line: &str) -> Result<Start, ParseCodeError> {
///     let invitation: Invitation = line.parse()?;
///     println!("asking {} for admission", invitation.inviter());
///     Ok(Start::Join { invitation: Box::new(invitation), reason: "Bob's karma bot".into() })
/// }
///
/// assert!(join("ibot1truncated").is_err());
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String", into = "String"))]
pub struct Invitation {
    community: CommunityId,
    inviter: BotId,
    token: Token,
    expires_at: UnixMillis,
    checkpoint: Checkpoint,
    addresses: AddressList,
}

impl Invitation {
    /// Creates an invitation. `checkpoint` is the tip of the inviter's ledger.
    ///
    /// # Errors
    ///
    /// Returns an error if an address is invalid, or they are too long.
    #[doc(hidden)]
    pub fn new(
        community: CommunityId,
        inviter: BotId,
        addresses: &[&str],
        token: Token,
        expires_at: UnixMillis,
        checkpoint: Checkpoint,
    ) -> Result<Self, InviteError> {
        let list: AddressList = addresses.iter().collect();
        if list.iter().count() != addresses.len() {
            return Err(InviteError::InvalidAddress);
        }
        Ok(Self {
            community,
            inviter,
            token,
            expires_at,
            checkpoint,
            addresses: list,
        })
    }

    /// Returns the id of the community.
    #[must_use]
    pub const fn community(&self) -> CommunityId {
        self.community
    }

    /// Returns the key of the member that created the invitation.
    #[must_use]
    pub const fn inviter(&self) -> BotId {
        self.inviter
    }

    /// Returns the inviter's addresses. There is none if the inviter only dials, and so has to dial
    /// the returning member (M-54).
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.addresses.iter()
    }

    /// Returns the time after which the inviter no longer accepts a new applicant with this
    /// invitation. A member can still use it to download the ledger.
    #[must_use]
    pub const fn expires_at(&self) -> UnixMillis {
        self.expires_at
    }

    /// Returns the tip of the inviter's ledger at the time of the invitation.
    #[must_use]
    pub const fn checkpoint(&self) -> Checkpoint {
        self.checkpoint
    }

    /// Returns the secret token.
    #[must_use]
    #[doc(hidden)]
    pub const fn token(&self) -> &Token {
        &self.token
    }
}

/// The addresses extend to the end of the input, so an invitation must be the last field.
impl Codec for Invitation {
    fn encode(&self, out: &mut Vec<u8>) {
        (*self.community.as_bytes(), self.inviter).encode(out);
        self.token.as_bytes().encode(out);
        (self.expires_at, self.checkpoint).encode(out);
        out.extend_from_slice(self.addresses.as_bytes());
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let community = CommunityId::from_bytes(*reader.array()?);
        let inviter = BotId::from_bytes(*reader.array()?).map_err(|_| DecodeError)?;
        let token = Token::from_bytes(*reader.array()?);
        let (expires_at, checkpoint) = Codec::decode(reader)?;

        let addresses = reader.bytes(reader.rest().len())?;
        let addresses = core::str::from_utf8(addresses).map_err(|_| DecodeError)?;
        let addresses: Vec<&str> = match addresses {
            "" => Vec::new(),
            _ => addresses.split(' ').collect(),
        };

        Self::new(
            community, inviter, &addresses, token, expires_at, checkpoint,
        )
        .map_err(|_| DecodeError)
    }
}

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&text::encode(PREFIX, &self.encoded()))
    }
}

impl FromStr for Invitation {
    type Err = ParseCodeError;

    fn from_str(code: &str) -> Result<Self, Self::Err> {
        Ok(Self::decode_exact(&text::decode(PREFIX, "ibot1", code)?)?)
    }
}

impl From<Invitation> for String {
    fn from(invitation: Invitation) -> Self {
        invitation.to_string()
    }
}

impl TryFrom<String> for Invitation {
    type Error = ParseCodeError;

    fn try_from(code: String) -> Result<Self, Self::Error> {
        code.parse()
    }
}

/// The reason why a node cannot create an invitation that would work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InviteError {
    /// This bot is not a member of a community that decides its members by vote.
    #[error("only a member of a community with voting can invite")]
    NotAMember,
    /// This bot accepts no connections, so the invited bot could not reach it. Ask another member.
    #[error("a bot that only dials cannot invite a new member")]
    ClientOnly,
    /// An address is missing or invalid. Write an internationalised name in its `xn--` form.
    #[error(
        "an invitation needs 1 to 8 different addresses of printable ASCII without spaces, with at \
         most 768 characters in total"
    )]
    InvalidAddress,
    /// The invitation would expire immediately.
    #[error("the lifetime of an invitation must be at least 1 ms")]
    ZeroLifetime,
    /// Too many invitations are open. Revoke one, or wait until one expires.
    #[error("limit of {MAX_OPEN_INVITATIONS} open invitations reached")]
    TooManyInvitations,
    /// The community has no room for another member with the requested role.
    #[error("the community has reached its maximum number of voters or members")]
    CommunityFull,
    /// Too few voters are reachable to admit a bot; see `Membership::health`.
    #[error("only {reachable} voters are reachable, and an admission needs {quorum}")]
    NoQuorum {
        /// The number of reachable voters.
        reachable: usize,
        /// The number of voters that must be online.
        quorum: usize,
    },
}
