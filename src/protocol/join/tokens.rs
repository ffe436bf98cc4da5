//! The inviter's side of invitations: which are open, so that each is used once.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;

use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::admissions::InviteWishError;
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

/// What makes an invitation good for one newcomer: 16 bytes that the inviter draws at random for
/// it.
///
/// Whoever shows it first is let in, so `Debug` hides it and it is wiped on drop.
#[derive(Clone, Eq)]
pub struct Token(Zeroizing<[u8; 16]>);

impl Token {
    /// Bytes of a token: nobody guesses 128 bits.
    pub const LEN: usize = 16;

    /// Takes 16 bytes; draw them from the system's generator, anew for each invitation.
    #[must_use]
    pub fn from_bytes(bytes: [u8; Self::LEN]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    /// The 16 bytes, for the credentials that the newcomer shows.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8; Self::LEN] {
        &self.0
    }

    /// What the inviter remembers, so that its records let nobody in.
    pub(crate) fn name(&self) -> TokenName {
        TokenName(sha256(&[b"interbot invitation token\0", &self.0[..]]))
    }
}

/// A token's hash: it tells which one is meant, and lets nobody in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TokenName(pub(crate) [u8; 32]);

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

#[derive(Clone, Copy, PartialEq, Eq)]
struct Issued {
    expires_at: UnixMillis,
    /// Whoever came with it. From then on it is good for this key alone, until what it is used for
    /// is durable.
    holder: Option<BotId>,
}

/// The invitations that a bot issued and that are not used up, until they expire; at most
/// [`MAX`](Self::MAX) of them.
///
/// Tokens are remembered by their hash.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Invitations(BTreeMap<TokenName, Issued>);

impl Invitations {
    /// Most invitations remembered; chosen because people write them by hand, and so that the
    /// record stays below 19 kB.
    pub(super) const MAX: usize = 256;

    /// Reads what this bot wrote.
    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut r, mut all) = (FixedReader::new(bytes), BTreeMap::new());
        while !r.rest().is_empty() {
            let (name, expires_at) = (TokenName(*r.array()?), UnixMillis(r.u64()?));
            let holder = if r.bool()? {
                Some(BotId::from_bytes_unchecked(*r.array()?))
            } else {
                None
            };
            all.insert(name, Issued { expires_at, holder });
        }
        Ok(Self(all))
    }

    /// Remembers an invitation, before its line is shown to anybody; expired ones are forgotten.
    pub(super) fn issue(
        &mut self,
        now: UnixMillis,
        name: TokenName,
        expires_at: UnixMillis,
    ) -> Result<(), InviteWishError> {
        self.0.retain(|_, issued| issued.expires_at > now);
        if expires_at <= now {
            return Err(InviteWishError::Expired);
        }
        if self.0.len() >= Self::MAX {
            return Err(InviteWishError::Full);
        }
        self.0.insert(
            name,
            Issued {
                expires_at,
                holder: None,
            },
        );
        Ok(())
    }

    /// Whether a token lets this key in: nobody else came with it, and it was in time.
    pub(super) fn lets_in(&self, now: UnixMillis, name: TokenName, key: &BotId) -> bool {
        self.0.get(&name).is_some_and(|issued| match issued.holder {
            Some(holder) => holder == *key,
            None => issued.expires_at > now,
        })
    }

    /// Keeps a token for the one key that came with it.
    pub(super) fn keep_for(&mut self, name: TokenName, key: &BotId) {
        if let Some(issued) = self.0.get_mut(&name) {
            issued.holder = Some(*key);
        }
    }

    /// Uses a token up: it lets nobody in any more. Whether it was there.
    pub(super) fn spend(&mut self, name: TokenName) -> bool {
        self.0.remove(&name).is_some()
    }

    /// For the host's records: of each 32 bytes of hash, u64 end, u8 0, or 1 and the 32 bytes of
    /// the key that came with it.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(73 * self.0.len());
        for (name, Issued { expires_at, holder }) in &self.0 {
            out.extend(name.0);
            out.extend(expires_at.0.to_be_bytes());
            out.push(u8::from(holder.is_some()));
            out.extend(holder.iter().flat_map(|key| key.as_bytes()));
        }
        out
    }
}

impl fmt::Debug for Invitations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} invitations", self.0.len())
    }
}
