//! Dialling and removing links.

use bytes::Bytes;

use super::limits::DIAL_TIMEOUT;
use super::{Limits, LinkEntry, LinkStage, LinkTable, RestrictedLink};
use crate::crypto::Random;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::warn;
use crate::protocol::link::{CloseReason, PeerError};
use crate::time::Instant;

/// The node's output queue is full, so the input was rejected without any effect.
///
/// Poll the node until it is idle, then retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("output queue is full")]
pub struct OutputQueueFull;

/// The reason why a node rejected an inbound stream. The host should close the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcceptError {
    /// The node's output queue is full. Poll the node until it is idle.
    #[error(transparent)]
    OutputQueueFull(#[from] OutputQueueFull),
    /// The node has the capability `CLIENT_ONLY`, so its host should not listen for connections.
    #[error("client-only node cannot accept connections")]
    ClientOnly,
    /// The node has been shut down.
    #[error("the node has been shut down")]
    ShutDown,
}

/// The reason why a node rejected a request to dial a peer. The request had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The node was asked to connect to its own bot id.
    #[error("cannot dial the local bot's own id")]
    SelfConnection,
    /// The address is empty, too long, or not printable ASCII without spaces.
    #[error("an address must have 1 to 255 printable ASCII characters, without spaces")]
    InvalidAddress,
}

impl LinkTable {
    /// Adds an outbound link whose stream the host has yet to open.
    pub(crate) fn dial(
        &mut self,
        now: Instant,
        peer: BotId,
        limits: &Limits,
        random: &mut Random,
    ) -> LinkId {
        let stage = LinkStage::Dialling {
            until: now + DIAL_TIMEOUT,
        };
        self.insert(LinkEntry::new(stage, Some(peer), limits, random, now))
    }

    /// Pings the older link to the same peer as `new_link`, to find out whether that duplicate
    /// connection is still alive (rule L-56).
    pub(crate) fn probe_duplicate(&mut self, now: Instant, new_link: LinkId) {
        let peer = self.get(new_link).and_then(LinkEntry::peer);
        let Some((old, _)) = peer.and_then(|peer| self.find_duplicate(new_link, peer)) else {
            return;
        };
        if let Some(link) = self.get_mut(old).and_then(LinkEntry::link_mut) {
            _ = link.probe(now);
        }
    }

    /// Adds `bytes` to the number of bytes received on a link, unless it is still being dialled.
    pub(crate) fn count_received(&mut self, id: LinkId, bytes: usize) {
        if let Some(entry) = self.get_mut(id).filter(|entry| entry.link().is_some()) {
            entry.received_bytes += bytes as u64;
            self.received_bytes += bytes as u64;
        }
    }

    /// Counts `bytes` received from the client of a restricted link, including keepalives, against
    /// the link's byte limit.
    ///
    /// Returns `true` if the client has exceeded [`RestrictedLink::MAX_RECEIVED_BYTES`].
    pub(crate) fn charge_restricted(&mut self, id: LinkId, bytes: usize) -> bool {
        let Some(entry) = self.get_mut(id).filter(|entry| entry.dialled.is_none()) else {
            return false;
        };
        let Some(restricted) = &mut entry.restricted else {
            return false;
        };
        restricted.received_bytes = restricted.received_bytes.saturating_add(bytes);
        restricted.received_bytes > RestrictedLink::MAX_RECEIVED_BYTES
    }

    /// Removes and returns the encrypted bytes that a link has ready for the host to write, and
    /// counts them against the link's send window. Returns `None` if there are none.
    pub(crate) fn take_output(&mut self, id: LinkId) -> Option<Bytes> {
        let entry = self.get_mut(id)?;
        entry.send_queue.send_pending = false;
        let bytes = entry.link_mut()?.take_output();
        if bytes.is_empty() {
            return None;
        }

        entry.send_queue.in_flight += bytes.len();
        self.sent_bytes += bytes.len() as u64;
        Some(bytes)
    }

    /// Removes a link that has ended for `reason`. Returns `None` if the link is unknown.
    pub(crate) fn remove_closed(
        &mut self,
        now: Instant,
        id: LinkId,
        reason: &CloseReason,
    ) -> Option<LinkEntry> {
        let entry = self.remove(id)?;

        // L-61: an honest member never relays an invalid signature, so one that does is denied
        // links for a while. That bounds the work that its forgeries cause.
        if let Some(member) = entry.authenticated
            && entry.is_member_link()
            && *reason == PeerError::BadSignature.into()
        {
            warn!(link = ?id, %member, "penalising member for an invalid signature");
            self.penalties.penalize(now, member);
        }
        Some(entry)
    }
}
