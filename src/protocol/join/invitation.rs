//! An invitation: one line of text that tells a newcomer whom to dial, which key to expect, and
//! which history is the true one.
//!
//! The line is Bech32m with the prefix `ibot`, as a bot's id is with `bot`: letters and digits that
//! no chat changes, whatever their case, and a checksum.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use bech32::primitives::decode::CheckedHrpstring;
use bech32::{Bech32m, Hrp};

use super::tokens::Token;
use crate::identity::{BotId, CommunityId, IdError};
use crate::protocol::ledger::{HeaderId, Height, Place};
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

const PREFIX: Hrp = Hrp::parse_unchecked("ibot");
/// Most characters of all addresses: with them a line has 344 at most, which a chat shows uncut.
const MAX_ADDRESSES: usize = 80;

/// One line of text that invites one newcomer, until it expires.
///
/// It carries the community's id (so no other genesis is taken), the inviter's key (so no other bot
/// is trusted at the addresses), a token that is good once, an end, a checkpoint (without one, the
/// founders could show a newcomer a forged history), and addresses that mean something to the host
/// only.
///
/// Reading ignores what chats do to a line: IRC's formatting codes, and all that is no letter and
/// no digit.
///
/// ```
/// use interbot::protocol::join::Token;
/// use interbot::protocol::ledger::{HeaderId, Height, Place};
/// use interbot::{CommunityId, Identity, Invitation, UnixMillis};
///
/// let (ann, end) = (Identity::from_seed([1; 32]).id(), UnixMillis(1_800_000_000_000));
/// let checkpoint = Place { height: Height(52), header: HeaderId([9; 32]) };
/// let token = Token::from_bytes([7; 16]); // from the system's generator
/// let addresses = ["bot.example.org:7700", "192.0.2.7:7700"];
/// let invitation = Invitation::new(CommunityId::from_name("example"), ann, &addresses, token, end, checkpoint)?;
/// let line = invitation.to_string();
/// assert!(line.starts_with("ibot1") && line.bytes().all(|b| b.is_ascii_alphanumeric()));
///
/// let read: Invitation = format!("<\x0304{line}\x03> ").parse()?;
/// assert_eq!(read, invitation);
/// let cut = line[..100].parse::<Invitation>().unwrap_err();
/// assert!(cut.to_string().contains("cut off"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String", into = "String"))]
pub struct Invitation {
    community: CommunityId,
    inviter: BotId,
    token: Token,
    expires_at: UnixMillis,
    checkpoint: Place,
    /// With a blank between them.
    addresses: String,
}

/// The addresses cannot be in an invitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "an address is printable ASCII without blanks, and all together have at most {MAX_ADDRESSES} characters: write the name in its \
     `xn--` form, or give an IP address"
)]
pub struct InviteError;

/// Why a text is no invitation; each message says what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvitationError {
    /// The text starts with something else.
    #[error("an invitation starts with `ibot1`: this is something else")]
    Foreign,
    /// The checksum is wrong.
    #[error(
        "the invitation was cut off or mistyped, or more stands behind it: copy it again, whole and alone"
    )]
    Checksum,
    /// The inviter's key is none that a bot may have.
    #[error("the invitation names a bad key: do not join, and ask somebody else ({0})")]
    Inviter(IdError),
    /// The checksum is right, the contents are not in their one encoding.
    #[error("the invitation was made by a faulty program: ask for another one")]
    Malformed(#[from] DecodeError),
}

/// An invitation whose time is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the invitation expired {} minutes ago: ask for a new one, or set this machine's clock", ago_ms / 60_000)]
pub struct InvitationExpired {
    /// Milliseconds since its end.
    pub ago_ms: u64,
}

impl Invitation {
    /// Makes an invitation. `addresses` are one or more, printable ASCII as `bot.example.org:7700`
    /// or `[2001:db8::1]:7700`; `checkpoint` is where the inviter stands.
    ///
    /// # Errors
    /// [`InviteError`].
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn new(
        community: CommunityId,
        inviter: BotId,
        addresses: &[&str],
        token: Token,
        expires_at: UnixMillis,
        checkpoint: Place,
    ) -> Result<Self, InviteError> {
        let is_good = |address: &&str| {
            !address.is_empty() && address.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let all = addresses.join(" ");
        if !addresses.iter().all(is_good) || !(1..=MAX_ADDRESSES).contains(&all.len()) {
            return Err(InviteError);
        }
        Ok(Self {
            community,
            inviter,
            token,
            expires_at,
            checkpoint,
            addresses: all,
        })
    }

    /// The community: a genesis of another id is another community's.
    #[must_use]
    pub const fn community(&self) -> CommunityId {
        self.community
    }

    /// The key to expect at the addresses.
    #[must_use]
    pub const fn inviter(&self) -> BotId {
        self.inviter
    }

    /// The addresses to dial, one at least.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.addresses.split(' ')
    }

    /// What to show to the inviter, once.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) const fn token(&self) -> &Token {
        &self.token
    }

    /// The same with a token of zeros, which lets nobody in.
    #[cfg(feature = "serde")]
    pub(crate) fn without_token(&self) -> Self {
        Self {
            token: Token::from_bytes([0; Token::LEN]),
            ..self.clone()
        }
    }

    /// When it ends.
    #[must_use]
    pub const fn expires_at(&self) -> UnixMillis {
        self.expires_at
    }

    /// Refuses an invitation whose time is over; look before dialling.
    ///
    /// # Errors
    /// [`InvitationExpired`].
    pub fn check_expiry(&self, now: UnixMillis) -> Result<(), InvitationExpired> {
        match now.0.checked_sub(self.expires_at.0) {
            Some(ago_ms) => Err(InvitationExpired { ago_ms }),
            None => Ok(()),
        }
    }

    /// Where the inviter stood: a history with another header at this height is another one, and a
    /// shorter one is not to be trusted yet.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) const fn checkpoint(&self) -> Place {
        self.checkpoint
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut out = [*self.community.as_bytes(), *self.inviter.as_bytes()].concat();
        out.extend(self.token.as_bytes());
        out.extend(self.expires_at.0.to_be_bytes());
        out.extend(self.checkpoint.height.0.to_be_bytes());
        out.extend(self.checkpoint.header.0);
        out.extend(self.addresses.as_bytes());
        out
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, InvitationError> {
        let mut r = FixedReader::new(bytes);
        let community = CommunityId::from_bytes(*r.array()?);
        let inviter = BotId::from_bytes(*r.array()?).map_err(InvitationError::Inviter)?;
        let (token, expires_at) = (Token::from_bytes(*r.array()?), UnixMillis(r.u64()?));
        let checkpoint = Place {
            height: Height(r.u64()?),
            header: HeaderId(*r.array()?),
        };
        let addresses = core::str::from_utf8(r.rest()).map_err(|_| DecodeError)?;
        let addresses: Vec<&str> = addresses.split(' ').collect();
        Ok(Self::new(
            community, inviter, &addresses, token, expires_at, checkpoint,
        )
        .map_err(|InviteError| DecodeError)?)
    }
}

/// The line for bytes.
pub(super) fn line_of(bytes: &[u8]) -> String {
    bech32::encode::<Bech32m>(PREFIX, bytes).expect("it has fewer than 1,023 characters")
}

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&line_of(&self.to_bytes()))
    }
}

impl From<Invitation> for String {
    fn from(invitation: Invitation) -> Self {
        invitation.to_string()
    }
}

impl TryFrom<String> for Invitation {
    type Error = InvitationError;

    fn try_from(line: String) -> Result<Self, InvitationError> {
        line.parse()
    }
}

impl FromStr for Invitation {
    type Err = InvitationError;

    fn from_str(text: &str) -> Result<Self, InvitationError> {
        let mut line = unformatted(text);
        line.retain(|c| c.is_ascii_alphanumeric());
        line.make_ascii_lowercase();
        if !line.starts_with("ibot1") {
            return Err(InvitationError::Foreign);
        }
        let checked =
            CheckedHrpstring::new::<Bech32m>(&line).map_err(|_| InvitationError::Checksum)?;
        let read = Self::from_bytes(&checked.byte_iter().collect::<Vec<_>>())?;
        // The last character has bits that are of no byte.
        if read.to_string() == line {
            Ok(read)
        } else {
            Err(DecodeError.into())
        }
    }
}

/// The text without the formatting codes of IRC.
pub fn unformatted(text: &str) -> String {
    let mut coloured = text.split('\x03');
    let mut line = String::from(coloured.next().unwrap_or_default());
    line.extend(coloured.map(behind_colours));
    // Bold, reset, monospace, reverse, italics, strikethrough, underline.
    line.retain(|c| {
        !matches!(
            c,
            '\x02' | '\x0f' | '\x11' | '\x16' | '\x1d' | '\x1e' | '\x1f'
        )
    });
    line
}

/// What follows a colour, and a comma and another one, as IRC clients do.
fn behind_colours(text: &str) -> &str {
    let Some(rest) = behind_colour(text) else {
        return text;
    };
    rest.strip_prefix(',')
        .and_then(behind_colour)
        .unwrap_or(rest)
}

/// What follows a colour's one or two digits; nothing where there is none.
fn behind_colour(text: &str) -> Option<&str> {
    let digits = text.bytes().take(2).take_while(u8::is_ascii_digit).count();
    (digits > 0).then(|| &text[digits..])
}
