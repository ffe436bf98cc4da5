//! The contents, byte layout and signature of a HEAD.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use super::info::BotInfoHash;
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::time::UnixMillis;
use crate::wire::{Codec, struct_codec};

/// Length of an encoded HEAD in bytes, including its signature.
pub(crate) const HEAD_LEN: usize = 149;
/// Length in bytes of an encoded HEAD without its signature.
const BODY_LEN: usize = HEAD_LEN - 64;
/// Domain separation string of HEAD signatures.
const DOMAIN: &[u8] = b"interbot head 1\0";
/// The bit of a HEAD's flags that says that its author has stopped.
const STOPPED: u8 = 1;

/// Version of a HEAD, which alone decides which of an author's HEADs is newer: first by
/// `incarnation`, then by `seq` (H-1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct HeadVersion {
    /// The number that identifies the author's current run, and increases with each restart (H-2).
    /// The upper 42 bits are normally the start time in Unix milliseconds, and the rest is random.
    pub incarnation: u64,
    /// Sequence number of the HEAD since its author's last restart, starting at 1.
    pub seq: u32,
}

/// Identifies the member list that a HEAD's author is using.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Epoch {
    /// Block height of the membership ledger of the HEAD's author, or 0 if it has no ledger.
    pub height: u32,
    /// The first 8 bytes of the id of the membership ledger block at `height`. In a community with
    /// a static member list, the first 8 bytes of a hash of all member ids.
    pub id: [u8; 8],
}

impl Epoch {
    /// Returns the identifier (epoch) of a static member list, for a community that has no
    /// membership ledger. The order of `members` is irrelevant.
    #[must_use]
    pub(crate) fn of_list<'a>(members: impl IntoIterator<Item = &'a BotId>) -> Self {
        let mut members: Vec<&[u8]> = members
            .into_iter()
            .map(|member| &member.as_bytes()[..])
            .collect();
        members.sort_unstable();
        members.insert(0, b"interbot members\0");
        Self {
            height: 0,
            id: truncate_hash(&sha256(&members)),
        }
    }
}

/// The status that a member reports about itself in its HEAD.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HeadState {
    /// The ledger height and hash prefix that identify the member list which the reporting member
    /// uses.
    pub epoch: Epoch,
    /// Hash of the member's published metadata (software, addresses and commands), or zeros if it
    /// publishes none.
    pub info_hash: BotInfoHash,
    /// `true` in the last HEAD before an orderly stop.
    pub is_stopped: bool,
    /// Sequence number of the member's latest post, or 0 if it has published none. Other members
    /// detect from it that they have missed posts.
    pub last_post: u64,
}

/// The part of a HEAD that its signature covers.
struct HeadBody {
    /// The full id, although a prefix would be shorter. An attacker can generate two keys with the
    /// same prefix. A valid HEAD of one would look forged to a bot that knows only the other, and
    /// that bot would close its link with an honest relay.
    author: BotId,
    version: HeadVersion,
    epoch: Epoch,
    info_hash: BotInfoHash,
    time_secs: u32,
    flags: u8,
    last_post: u64,
}

struct_codec!(HeadBody {
    author,
    version,
    epoch,
    info_hash,
    time_secs,
    flags,
    last_post
});
struct_codec!(HeadVersion { incarnation, seq });
struct_codec!(Epoch { height, id });
struct_codec!(BotInfoHash { 0 });

/// A member's signed, versioned status report, which gossip spreads to all members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Head {
    bytes: [u8; HEAD_LEN],
}

impl Head {
    /// Encodes and signs a HEAD. `time` is truncated to whole seconds.
    pub(super) fn sign(
        author: BotId,
        version: HeadVersion,
        state: &HeadState,
        time: UnixMillis,
        community: &CommunityId,
        signer: &dyn Signer,
    ) -> Self {
        let mut body = HeadBody {
            author,
            version,
            epoch: state.epoch,
            info_hash: state.info_hash,
            time_secs: u32::try_from(time.0 / 1000).unwrap_or(u32::MAX),
            flags: if state.is_stopped { STOPPED } else { 0 },
            last_post: state.last_post,
        }
        .encoded();

        let signature = signer.sign(&signed_bytes(community, &body));
        body.extend_from_slice(&signature);
        Self {
            bytes: body.try_into().expect("fields add up to HEAD_LEN bytes"),
        }
    }

    /// Returns `true` if the HEAD carries a valid signature of its author for `community`.
    pub(super) fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        let (body, signature) = self
            .bytes
            .split_last_chunk::<64>()
            .expect("a HEAD is longer than its signature");
        crypto.verify(
            self.author().as_bytes(),
            &signed_bytes(community, body),
            signature,
        )
    }

    /// Returns the member that signed the HEAD.
    #[must_use]
    pub const fn author(&self) -> BotId {
        RawHead(self.bytes).author()
    }

    /// Returns the version of the HEAD, which orders the HEADs of one author.
    #[must_use]
    pub fn version(&self) -> HeadVersion {
        RawHead(self.bytes).version()
    }

    /// Returns the status that the HEAD reports.
    #[must_use]
    pub(crate) fn state(&self) -> HeadState {
        let body = self.decode_body();
        HeadState {
            epoch: body.epoch,
            info_hash: body.info_hash,
            is_stopped: body.flags & STOPPED != 0,
            last_post: body.last_post,
        }
    }

    /// Returns when the HEAD was signed, by the author's wall clock, truncated to whole seconds.
    #[must_use]
    pub fn time(&self) -> UnixMillis {
        UnixMillis(u64::from(self.decode_body().time_secs) * 1000)
    }

    /// Returns the wire encoding of the HEAD, including its signature.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; HEAD_LEN] {
        &self.bytes
    }

    /// Returns the encoded HEAD without its signature. Different bodies with the same version prove
    /// equivocation.
    pub(super) fn body(&self) -> &[u8] {
        &self.bytes[..BODY_LEN]
    }

    fn decode_body(&self) -> HeadBody {
        HeadBody::decode_exact(self.body()).expect("any body of the fixed length decodes")
    }
}

/// Writes the [wire encoding](Head::as_bytes) as a byte string.
#[cfg(feature = "serde")]
impl serde::Serialize for Head {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&self.bytes)
    }
}

/// Checks the length, and that the author is a valid id. It cannot check the signature, which
/// depends on the community.
#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Head {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let head = RawHead(crate::ids::as_bytes::deserialize(from)?);
        BotId::from_bytes(*head.author().as_bytes()).map_err(serde::de::Error::custom)?;
        Ok(head.into_head())
    }
}

impl fmt::Debug for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HeadVersion { incarnation, seq } = self.version();
        write!(f, "Head({} {incarnation}/{seq})", self.author().short())
    }
}

fn signed_bytes(community: &CommunityId, body: &[u8]) -> Box<[u8]> {
    [DOMAIN, community.as_bytes(), body].concat().into()
}

fn truncate_hash<const N: usize>(hash: &[u8; 32]) -> [u8; N] {
    core::array::from_fn(|offset| hash[offset])
}

/// An encoded HEAD as received, before its author and signature are checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RawHead(pub [u8; HEAD_LEN]);

impl RawHead {
    /// Returns the version field of the encoded HEAD.
    #[must_use]
    pub fn version(&self) -> HeadVersion {
        self.into_head().decode_body().version
    }

    /// Returns the claimed author of the encoded HEAD. It is a valid key only if it is a member's.
    pub(super) const fn author(&self) -> BotId {
        BotId::from_bytes_unchecked(*self.0.first_chunk().expect("a HEAD is longer than an id"))
    }

    /// Converts a received HEAD whose author is a member. Does not verify the signature.
    pub(super) const fn into_head(self) -> Head {
        Head { bytes: self.0 }
    }
}

impl fmt::Debug for RawHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HeadVersion { incarnation, seq } = self.version();
        let prefix = u32::from_be_bytes([self.0[0], self.0[1], self.0[2], self.0[3]]);
        write!(f, "RawHead({prefix:08x}… {incarnation}/{seq})")
    }
}
