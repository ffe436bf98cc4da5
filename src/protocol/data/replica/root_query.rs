//! Root queries and root reports: signed messages with which a bot learns the other members' Merkle
//! roots.

use alloc::vec::Vec;

use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::ids::hash_id;
use crate::protocol::data::{EntryVersion, Root};
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

const ROOT_QUERY_DOMAIN: &[u8] = b"interbot root query 1\0";
const ROOT_REPORT_DOMAIN: &[u8] = b"interbot root report 1\0";

const IS_SYNCHRONISED: u8 = 1;
const HAS_ROOT: u8 = 2;
const HAS_NEWER_ENTRIES: u8 = 4;

/// What a replica announces about itself to other members: its Merkle root over the writes up to a
/// cutoff timestamp, its entry count and its synchronisation state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootSummary {
    /// The timestamp of the newest writes that the reported Merkle [`root`](Self::root) covers.
    /// Newer writes are excluded, because they may still be propagating.
    pub cutoff: EntryVersion,
    /// The sender's Merkle root over the writes up to the cutoff timestamp, or `None` if the sender
    /// can no longer reconstruct so old a state.
    pub root: Option<Root>,
    /// Current number of entries in the sender's replica, including those too recent to be covered
    /// by the reported Merkle root.
    pub entries: u64,
    /// Newest entry version in the sender's replica, even if it is too recent to be covered by the
    /// reported Merkle root.
    pub newest: EntryVersion,
    /// `true` unless the sender knows that it is missing entries and is catching up.
    pub is_synchronised: bool,
    /// `true` if the reporting member has held entries newer than the query's cutoff timestamp for
    /// over six seconds, which shows that the querying member is missing writes.
    pub has_newer_entries: bool,
}

impl RootSummary {
    pub(super) fn to_bytes(self) -> Vec<u8> {
        let mut flags = 0;
        if self.is_synchronised {
            flags |= IS_SYNCHRONISED;
        }
        if self.root.is_some() {
            flags |= HAS_ROOT;
        }
        if self.has_newer_entries {
            flags |= HAS_NEWER_ENTRIES;
        }
        let mut out = alloc::vec![flags];
        out.extend(self.root.map_or([0; 32], |root| root.0));
        out.extend(self.cutoff.0.to_be_bytes());
        out.extend(self.entries.to_be_bytes());
        out.extend(self.newest.0.to_be_bytes());
        out
    }

    /// Decodes a replica's Merkle root summary, rejecting non-canonical encodings.
    pub(super) fn decode(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let (flags, root) = (r.u8()?, *r.array()?);
        let summary = Self {
            root: (flags & HAS_ROOT != 0).then_some(Root(root)),
            cutoff: EntryVersion(r.u64()?),
            entries: r.u64()?,
            newest: EntryVersion(r.u64()?),
            is_synchronised: flags & IS_SYNCHRONISED != 0,
            has_newer_entries: flags & HAS_NEWER_ENTRIES != 0,
        };
        let is_canonical = flags <= IS_SYNCHRONISED | HAS_ROOT | HAS_NEWER_ENTRIES
            && (summary.root.is_some() || root == [0; 32]);
        if is_canonical {
            Ok(summary)
        } else {
            Err(DecodeError)
        }
    }
}

hash_id! {
    /// Identifies a flooded query for Merkle roots: the first 16 bytes of the query's hash.
    RootQueryId, 16
}

/// A request for the Merkle roots of all members. It is signed, so that it cannot be sent in
/// another member's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootQuery {
    /// The member that is asking for the others' Merkle roots.
    pub requester: BotId,
    /// The requester's wall-clock time. It increases strictly from one query to the next.
    pub timestamp: UnixMillis,
    /// The entry version as of which members must compute their Merkle roots, ignoring newer
    /// writes.
    pub cutoff: EntryVersion,
    /// Random bytes that make the query id unique.
    pub nonce: [u8; 8],
    signature: [u8; 64],
}

impl RootQuery {
    pub(super) fn new(
        community: &CommunityId,
        signer: &dyn Signer,
        requester: BotId,
        timestamp: UnixMillis,
        cutoff: EntryVersion,
        nonce: [u8; 8],
    ) -> Self {
        let mut query = Self {
            requester,
            timestamp,
            cutoff,
            nonce,
            signature: [0; 64],
        };
        query.signature = signer.sign(&query.signed_bytes(community));
        query
    }

    pub(super) fn id(&self) -> RootQueryId {
        let hash = sha256(&[ROOT_QUERY_DOMAIN, &self.to_bytes()]);
        RootQueryId(
            *hash
                .first_chunk()
                .expect("a hash is longer than a query id"),
        )
    }

    pub(super) fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        crypto.verify(
            self.requester.as_bytes(),
            &self.signed_bytes(community),
            &self.signature,
        )
    }

    fn body(&self) -> Vec<u8> {
        let (timestamp, cutoff) = (self.timestamp.0.to_be_bytes(), self.cutoff.0.to_be_bytes());
        [
            &self.requester.as_bytes()[..],
            &timestamp,
            &cutoff,
            &self.nonce,
        ]
        .concat()
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&self.body()[..], &self.signature].concat()
    }

    pub(super) fn decode(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            requester: BotId::from_bytes_unchecked(*r.array()?),
            timestamp: UnixMillis(r.u64()?),
            cutoff: EntryVersion(r.u64()?),
            nonce: *r.array()?,
            signature: *r.array()?,
        })
    }

    fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        [ROOT_QUERY_DOMAIN, community.as_bytes(), &self.body()].concat()
    }
}

/// A member's response to a [`RootQuery`]. It is signed, so that forwarding bots cannot alter or
/// forge it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootReport {
    /// Id of the query to which this report responds.
    pub query: RootQueryId,
    /// The member whose Merkle root is reported, and that signed the report.
    pub member: BotId,
    /// The responding member's Merkle root at the cutoff timestamp that the query specified, with
    /// its entry count and synchronisation state.
    pub summary: RootSummary,
    signature: [u8; 64],
}

impl RootReport {
    pub(super) fn new(
        community: &CommunityId,
        signer: &dyn Signer,
        query: RootQueryId,
        member: BotId,
        summary: RootSummary,
    ) -> Self {
        let mut report = Self {
            query,
            member,
            summary,
            signature: [0; 64],
        };
        report.signature = signer.sign(&report.signed_bytes(community));
        report
    }

    pub(super) fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        crypto.verify(
            self.member.as_bytes(),
            &self.signed_bytes(community),
            &self.signature,
        )
    }

    fn body(&self) -> Vec<u8> {
        [
            &self.query.0[..],
            self.member.as_bytes(),
            &self.summary.to_bytes(),
        ]
        .concat()
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&self.body()[..], &self.signature].concat()
    }

    pub(super) fn decode(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            query: RootQueryId(*r.array()?),
            member: BotId::from_bytes_unchecked(*r.array()?),
            summary: RootSummary::decode(r)?,
            signature: *r.array()?,
        })
    }

    fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        [ROOT_REPORT_DOMAIN, community.as_bytes(), &self.body()].concat()
    }
}
