//! The content of a HEAD, its layout and its signature.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use super::info::BotInfoHash;
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

/// Bytes of a HEAD as it travels.
pub const HEAD_LEN: usize = 138;
/// First bytes of an id that say whose HEAD it is: nobody makes a key that has twelve bytes of another's.
pub(super) const PREFIX_LEN: usize = 12;
/// The bytes before the signature.
const BODY_LEN: usize = HEAD_LEN - 64;
/// The bit beside the capabilities.
const SYNCHRONISED_FLAG: u8 = 0x80;
const DOMAIN: &[u8] = b"interbot head 1\0";

/// How new a HEAD is: of two the one with the later start of its author counts, then the one with the higher number. Nothing
/// else makes a HEAD newer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HeadVersion {
    /// When the author started, in seconds since 1970; one more than before where its clock went back.
    pub incarnation: u64,
    /// Counts the HEADs since then, from 1.
    pub seq: u32,
}

/// Who the members are in the eyes of a HEAD's author.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Epoch {
    /// The ledger's height; 0 without a ledger.
    pub height: u32,
    /// First bytes of its header's id; without a ledger, of the hash of all members' ids.
    pub id: [u8; 8],
}

impl Epoch {
    /// That of a list which no ledger keeps: two bots that were given different lists see it by this.
    #[must_use]
    pub fn of_list<'a>(members: impl IntoIterator<Item = &'a BotId>) -> Self {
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

/// What a member says of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HeadState {
    /// Who the members are.
    pub epoch: Epoch,
    /// First bytes of the root of its shared data: equal where the data are. Zeros in a bot that shares none.
    pub data_root: [u8; 16],
    /// Its card; all zeros for none.
    pub info_hash: BotInfoHash,
    /// Its capabilities, as in the handshake: seven bits.
    pub capabilities: u8,
    /// Whether it has all shared data, as others confirmed.
    pub is_synchronised: bool,
    /// How many more links it takes.
    pub free_slots: u8,
}

/// A member's signed state.
#[derive(Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Head {
    author: BotId,
    #[cfg_attr(feature = "serde", serde(with = "crate::ids::as_bytes"))]
    bytes: [u8; HEAD_LEN],
}

impl Head {
    pub(super) fn sign(
        author: BotId,
        version: HeadVersion,
        state: &HeadState,
        time: UnixMillis,
        community: &CommunityId,
        signer: &dyn Signer,
    ) -> Self {
        let mut body = Vec::with_capacity(HEAD_LEN);
        body.extend_from_slice(&author.as_bytes()[..PREFIX_LEN]);
        body.extend_from_slice(&version.incarnation.to_be_bytes());
        body.extend_from_slice(&version.seq.to_be_bytes());
        body.extend_from_slice(&state.epoch.height.to_be_bytes());
        body.extend_from_slice(&state.epoch.id);
        body.extend_from_slice(&state.data_root);
        body.extend_from_slice(&state.info_hash.0);
        body.extend_from_slice(
            &u32::try_from(time.0 / 1000)
                .unwrap_or(u32::MAX)
                .to_be_bytes(),
        );
        let flags = state.capabilities & !SYNCHRONISED_FLAG
            | if state.is_synchronised {
                SYNCHRONISED_FLAG
            } else {
                0
            };
        body.extend_from_slice(&[flags, state.free_slots]);
        let signature = signer.sign(&signed_bytes(community, &author, &body));
        body.extend_from_slice(&signature);
        Self {
            author,
            bytes: body.try_into().expect("the layout has this length"),
        }
    }

    /// Whether the signature is its author's.
    pub(super) fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        let (body, signature) = self
            .bytes
            .split_last_chunk::<64>()
            .expect("a HEAD is longer than its signature");
        crypto.verify(
            self.author.as_bytes(),
            &signed_bytes(community, &self.author, body),
            signature,
        )
    }

    /// Whose it is.
    #[must_use]
    pub const fn author(&self) -> BotId {
        self.author
    }

    /// How new it is.
    #[must_use]
    pub fn version(&self) -> HeadVersion {
        RawHead(self.bytes).version()
    }

    /// What it says.
    #[must_use]
    pub fn state(&self) -> HeadState {
        self.decode_body()
            .expect("every filling of the layout says something")
            .0
    }

    /// When it was signed, by its author's clock, to the second.
    #[must_use]
    pub fn time(&self) -> UnixMillis {
        self.decode_body()
            .expect("every filling of the layout says something")
            .1
    }

    /// The bytes as they travel.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; HEAD_LEN] {
        &self.bytes
    }

    /// Everything but the signature: two of one version that differ here are a proof against their author.
    pub(super) fn body(&self) -> &[u8] {
        &self.bytes[..BODY_LEN]
    }

    fn decode_body(&self) -> Result<(HeadState, UnixMillis), DecodeError> {
        let mut r = FixedReader::new(&self.bytes[PREFIX_LEN + 12..BODY_LEN]);
        let epoch = Epoch {
            height: r.u32()?,
            id: *r.array()?,
        };
        let (data_root, info_hash) = (*r.array()?, BotInfoHash(*r.array()?));
        let time = UnixMillis(u64::from(r.u32()?) * 1000);
        let (flags, free_slots) = (r.u8()?, r.u8()?);
        let (capabilities, is_synchronised) =
            (flags & !SYNCHRONISED_FLAG, flags & SYNCHRONISED_FLAG != 0);
        let state = HeadState {
            epoch,
            data_root,
            info_hash,
            capabilities,
            is_synchronised,
            free_slots,
        };
        r.end()?;
        Ok((state, time))
    }
}

impl fmt::Debug for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HeadVersion { incarnation, seq } = self.version();
        write!(f, "Head({} {incarnation}/{seq})", self.author.short())
    }
}

/// The bytes under the signature.
fn signed_bytes(community: &CommunityId, author: &BotId, body: &[u8]) -> Box<[u8]> {
    [
        DOMAIN,
        community.as_bytes(),
        author.as_bytes(),
        &body[PREFIX_LEN..],
    ]
    .concat()
    .into()
}

fn truncate_hash<const N: usize>(hash: &[u8; 32]) -> [u8; N] {
    core::array::from_fn(|offset| hash[offset])
}

/// A HEAD that arrived: nobody has looked yet whose it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RawHead(pub [u8; HEAD_LEN]);

impl RawHead {
    /// How new it is.
    #[must_use]
    pub fn version(&self) -> HeadVersion {
        let bytes_at =
            |offset: usize| core::array::from_fn::<u8, 4, _>(|byte| self.0[offset + byte]);
        let incarnation = u64::from(u32::from_be_bytes(bytes_at(PREFIX_LEN))) << 32
            | u64::from(u32::from_be_bytes(bytes_at(PREFIX_LEN + 4)));
        HeadVersion {
            incarnation,
            seq: u32::from_be_bytes(bytes_at(PREFIX_LEN + 8)),
        }
    }

    /// The first bytes of its author's id.
    pub(super) fn prefix(&self) -> [u8; PREFIX_LEN] {
        core::array::from_fn(|offset| self.0[offset])
    }

    /// The HEAD of the member whose id begins so.
    pub(super) const fn with_author(self, author: BotId) -> Head {
        Head {
            author,
            bytes: self.0,
        }
    }
}

impl fmt::Debug for RawHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HeadVersion { incarnation, seq } = self.version();
        let prefix = u32::from_be_bytes([self.0[0], self.0[1], self.0[2], self.0[3]]);
        write!(f, "RawHead({prefix:08x}… {incarnation}/{seq})")
    }
}
