//! Set reconciliation between two Merkle [`Tree`]s, in few round trips and with traffic
//! proportional to their difference.
//!
//! A *sync session* has two sides. The [`SyncInitiator`] drives it: it downloads the entries that
//! it lacks or holds in an older version, and uploads those that the other side needs. The
//! responder is the stateless function [`respond`]. Both are sans-IO, and access their data
//! through the [`SyncStore`] trait.
//!
//! # Algorithm
//!
//! 1. The initiator sends an invertible Bloom lookup table, or *sketch*, of its tree (Goodrich and
//!    Mitzenmacher, "Invertible Bloom Lookup Tables", 2011). The responder subtracts it from its
//!    own, decodes the keys that differ, and returns its entries for them.
//! 2. If the sketch is too short, the responder returns its entry count or a 256-byte
//!    set-difference estimator. The initiator then sends sketches of a suitable size, for several
//!    subtrees in parallel if necessary. This follows Eppstein et al., "What's the Difference?
//!    Efficient Set Reconciliation without Prior Context" (2011), but the estimator counts
//!    differing hash buckets instead of using strata.
//! 3. Sketches can fail or be forged, so the initiator returns entries only after they reproduce
//!    the responder's Merkle hash for the subtree. On a mismatch it descends into smaller subtrees.
//! 4. The session has converged when the hashes of the two whole trees are equal.
//!
//! Equal trees need one round trip and 52 bytes. A single missing entry also needs one round trip.
//! Up to about 1,000 differences typically need two, or three if entries are uploaded as well.
//!
//! Rules D-1 to D-15 of the [specification](crate::manual::data) define the protocol.
//!
//! # Requirements
//!
//! - Both trees must have been created with the same seed.
//! - The transport must deliver messages reliably, whole and in order. Each is at most
//!   [`MAX_SYNC_MESSAGE_LEN`] bytes long. Requests and responses are opaque byte strings, and the
//!   transport must keep the two kinds apart.
//! - The caller provides timeouts, and authenticates the peer and the entries. A session proves
//!   only that the entries are in the responder's tree.
//! - A session never removes a key. Represent a deletion as a tombstone with a newer version.
//!
//! Either tree may change during a session. An interrupted session loses nothing: the next one
//! transfers what is still missing.
//!
//! # Limits
//!
//! An initiator has at most 64 requests outstanding and buffers at most 8,192 unverified entries.
//! It ends the session after 131,072 requests, after more than 512 consecutive responses without
//! progress, or after it has compared the whole tree 8 more times, so a Byzantine responder cannot
//! keep it running.
//!
//! # Examples
//!
//! This store sends each 72-byte [`TreeEntry`] as its own payload. A real store sends the
//! application's data, and computes the tree entry from it on receipt.
//!
//! ```
//! use bytes::Bytes;
//! use interbot::protocol::data::sync::{
//!     ReceivedEntry, SyncInitiator, SyncOutcome, SyncStore, respond,
//! };
//! use interbot::protocol::data::{EntryHash, EntryVersion, Tree, TreeEntry, TreeKey};
//!
//! struct Store(Tree);
//!
//! impl SyncStore for Store {
//!     fn tree(&mut self) -> &mut Tree {
//!         &mut self.0
//!     }
//!
//!     fn encode_entry(&self, entry: &TreeEntry) -> Option<Bytes> {
//!         Some(Bytes::copy_from_slice(&entry.to_bytes()))
//!     }
//!
//!     fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
//!         let payload = bytes.first_chunk()?;
//!         Some(ReceivedEntry {
//!             entry: TreeEntry::from_bytes(payload),
//!             payload: Bytes::copy_from_slice(payload),
//!         })
//!     }
//! }
//!
//! let entry = |n: u32| TreeEntry {
//!     key: TreeKey(blake3::hash(&n.to_be_bytes()).into()),
//!     version: EntryVersion(1),
//!     hash: EntryHash(blake3::hash(format!("value {n}").as_bytes()).into()),
//! };
//!
//! // Each side has ten entries that the other lacks.
//! let seed = [7; 32];
//! let mut local = Store(Tree::build(seed, (0..1_000).map(entry).collect()));
//! let mut remote = Store(Tree::build(seed, (10..1_010).map(entry).collect()));
//!
//! let mut initiator = SyncInitiator::default();
//! let mut requests = Vec::new();
//! initiator.start(&mut local, 0, &mut requests);
//!
//! let outcome = 'session: loop {
//!     // The remote side serves the requests and merges the uploaded entries.
//!     let mut responses = Vec::new();
//!     for request in requests.drain(..) {
//!         for uploaded in respond(&mut remote, &request, &mut responses)? {
//!             remote.0.insert(uploaded.entry);
//!         }
//!     }
//!     // The local side merges the verified entries after each response.
//!     for response in responses {
//!         let progress = initiator.handle_response(&mut local, &response, &mut requests)?;
//!         for received in progress.received {
//!             local.0.insert(received.entry);
//!         }
//!         if let Some(outcome) = progress.outcome {
//!             break 'session outcome;
//!         }
//!     }
//! };
//!
//! assert_eq!(outcome, SyncOutcome::Converged);
//! assert_eq!(local.0.len(), 1_010);
//! assert_eq!(local.0.root(), remote.0.root());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod encoding;
mod initiator;
mod responder;
mod verify;

use bytes::Bytes;

pub use initiator::{SyncInitiator, SyncOutcome, SyncProgress};
pub use responder::respond;

use super::tree::{EstimatorCells, Prefix, Tree, TreeEntry};
use crate::wire::DecodeError;
use encoding::SyncRequest;

/// Maximum length of a sync request or response, in bytes.
pub const MAX_SYNC_MESSAGE_LEN: usize = 16_128;

/// The data that a sync session reconciles: a [`Tree`], and a codec for the entries in it.
///
/// The bytes that are transferred for an entry are its *payload*. Payloads are concatenated without
/// framing, so the encoding must be self-delimiting. A payload must not be empty, and must be at
/// most [`MAX_SYNC_MESSAGE_LEN`] − 64 bytes long. Short payloads work best; transfer large values
/// separately and refer to them by hash.
pub trait SyncStore {
    /// Returns the tree of all entries.
    ///
    /// A session does not insert or remove entries. It needs mutable access because hashes are
    /// computed lazily.
    fn tree(&mut self) -> &mut Tree;

    /// Returns the payload for an entry of the tree, or `None` to omit the entry from the message.
    fn encode_entry(&self, entry: &TreeEntry) -> Option<Bytes>;

    /// Decodes the first of the concatenated payloads in `bytes`. Returns `None` if it is
    /// malformed.
    ///
    /// The returned [`payload`](ReceivedEntry::payload) must be exactly the non-empty prefix of
    /// `bytes` that was consumed, because its length locates the next payload. Compute the tree key
    /// and the hash from the payload's content instead of trusting the peer. Expensive checks, such
    /// as signatures, can wait until the entry is merged.
    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry>;
}

/// An entry received in a sync session, as decoded by [`SyncStore::decode_entry`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedEntry {
    /// The tree key, version and hash that were computed from the payload.
    pub entry: TreeEntry,
    /// The bytes that were transferred. In a community's store, this is the encoded signed entry.
    pub payload: Bytes,
}

/// Returns `true` for a Compare request, and `false` for an Upload, which has no response.
///
/// # Errors
///
/// Returns [`DecodeError`] if the request is malformed.
pub(super) fn expects_response(request: &[u8]) -> Result<bool, DecodeError> {
    Ok(matches!(
        SyncRequest::decode(request)?,
        SyncRequest::Compare { .. }
    ))
}

/// Iterates in key order over the subtrees `bits` levels below `prefix`.
fn descendants(prefix: &Prefix, bits: u32) -> impl Iterator<Item = Prefix> + use<> {
    let prefix = *prefix;
    (0..1_u32 << bits).map(move |index| {
        (0..bits).rev().fold(prefix, |prefix, bit| {
            prefix
                .children()
                .map_or(prefix, |children| children[(index >> bit & 1) as usize])
        })
    })
}

/// A set-difference estimator: four bits from the middle of each of the 512 estimator cells.
type DiffEstimator = [u8; 256];

fn diff_estimator(estimator_cells: &EstimatorCells) -> DiffEstimator {
    core::array::from_fn(|index| {
        let high = (estimator_cells[2 * index] >> 20) & 0x0f;
        let low = (estimator_cells[2 * index + 1] >> 20) & 0x0f;
        ((high << 4) | low) as u8
    })
}

#[cfg(test)]
mod tests;
