//! Root queries and root reports: signed messages with which a bot learns the other members' Merkle
//! roots.

use alloc::vec::Vec;

use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::ids::hash_id;
use crate::protocol::data::{EntryVersion, Root};
use crate::time::UnixMillis;
use crate::wire::{Codec, DecodeError, FixedReader, struct_codec};

const ROOT_QUERY_DOMAIN: &[u8] = b"interbot root query 1\0";
const ROOT_REPORT_DOMAIN: &[u8] = b"interbot root report 1\0";

const IS_SYNCHRONISED: u8 = 1;
const HAS_ROOT: u8 = 2;
const HAS_NEWER_ENTRIES: u8 = 4;

/// What a replica announces about itself to other members: its Merkle root over the writes up to an
/// as-of date, its entry count and its synchronisation state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootSummary {
    /// The timestamp of the newest writes that the reported Merkle [`root`](Self::root) covers.
    /// Newer writes are excluded, because they may still be propagating.
    pub as_of: EntryVersion,
    /// The sender's Merkle root over the writes up to the as-of date, or `None` if the sender
    /// can no longer reconstruct so old a state.
    pub root: Option<Root>,
    /// Current number of entries in the sender's replica, including those too recent to be covered
    /// by the reported Merkle root.
    pub entries: u64,
    /// Latest date of an entry in the sender's replica, even if it is too recent to be covered by
    /// the reported Merkle root.
    pub newest: EntryVersion,
    /// `true` unless the sender knows that it is missing entries and is catching up.
    pub is_synchronised: bool,
    /// `true` if the reporting member has held entries newer than the query's as-of date for
    /// over six seconds, which shows that the querying member is missing writes.
    pub has_newer_entries: bool,
}

/// The layout of a [`RootSummary`].
struct EncodedSummary {
    flags: u8,
    /// Zeros unless [`HAS_ROOT`] is set.
    root: [u8; 32],
    as_of: EntryVersion,
    entries: u64,
    newest: EntryVersion,
}

struct_codec!(EncodedSummary {
    flags,
    root,
    as_of,
    entries,
    newest
});

impl Codec for RootSummary {
    fn encode(&self, out: &mut Vec<u8>) {
        let flag = |is_set, bit| if is_set { bit } else { 0 };
        let encoded = EncodedSummary {
            flags: flag(self.is_synchronised, IS_SYNCHRONISED)
                | flag(self.root.is_some(), HAS_ROOT)
                | flag(self.has_newer_entries, HAS_NEWER_ENTRIES),
            root: self.root.map_or([0; 32], |root| root.0),
            as_of: self.as_of,
            entries: self.entries,
            newest: self.newest,
        };
        encoded.encode(out);
    }

    fn decode(reader: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let EncodedSummary {
            flags,
            root,
            as_of,
            entries,
            newest,
        } = EncodedSummary::decode(reader)?;

        // a summary has only one encoding.
        let has_root = flags & HAS_ROOT != 0;
        let has_unknown_flags = flags > IS_SYNCHRONISED | HAS_ROOT | HAS_NEWER_ENTRIES;
        if has_unknown_flags || (!has_root && root != [0; 32]) {
            return Err(DecodeError);
        }

        Ok(Self {
            as_of,
            root: has_root.then_some(Root(root)),
            entries,
            newest,
            is_synchronised: flags & IS_SYNCHRONISED != 0,
            has_newer_entries: flags & HAS_NEWER_ENTRIES != 0,
        })
    }
}

/// Returns the bytes that the signature at the end of `message` covers.
fn signed_bytes(domain: &[u8], community: &CommunityId, message: &impl Codec) -> Vec<u8> {
    let encoded = message.encoded();
    let (body, _) = encoded
        .split_last_chunk::<64>()
        .expect("the message ends with a signature");
    [domain, community.as_bytes(), body].concat()
}

hash_id! {
    /// Identifies a root query: the first 16 bytes of the query's hash.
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
    pub as_of: EntryVersion,
    /// Random bytes that make the query id unique.
    pub nonce: [u8; 8],
    signature: [u8; 64],
}

struct_codec!(RootQuery {
    requester,
    timestamp,
    as_of,
    nonce,
    signature
});
struct_codec!(RootQueryId { 0 });

impl RootQuery {
    pub(super) fn new(
        community: &CommunityId,
        signer: &dyn Signer,
        requester: BotId,
        timestamp: UnixMillis,
        as_of: EntryVersion,
        nonce: [u8; 8],
    ) -> Self {
        let mut query = Self {
            requester,
            timestamp,
            as_of,
            nonce,
            signature: [0; 64],
        };
        query.signature = signer.sign(&query.signed_bytes(community));
        query
    }

    pub(super) fn id(&self) -> RootQueryId {
        let hash = sha256(&[ROOT_QUERY_DOMAIN, &self.encoded()]);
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

    fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        signed_bytes(ROOT_QUERY_DOMAIN, community, self)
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
    /// The responding member's Merkle root at the as-of date that the query specified, with
    /// its entry count and synchronisation state.
    pub summary: RootSummary,
    signature: [u8; 64],
}

struct_codec!(RootReport {
    query,
    member,
    summary,
    signature
});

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

    fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        signed_bytes(ROOT_REPORT_DOMAIN, community, self)
    }
}
