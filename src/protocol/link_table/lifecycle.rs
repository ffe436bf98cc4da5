//! Dialling, removing and redialling links.

use bytes::Bytes;

use super::limits::{DIAL_TIMEOUT, MAX_DIAL_TARGETS};
use super::{
    DialState, DialTarget, Limits, LinkEntry, LinkPurpose, LinkStage, LinkTable, RestrictedLink,
};
use crate::crypto::Random;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, warn};
use crate::protocol::link::{CloseReason, Link, PeerError};
use crate::time::Instant;
use crate::util::address_list::AddressList;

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
    /// The node has no room for an inbound handshake and none to evict, because
    /// [`Limits::max_pending_handshakes`] is 0.
    #[error("too many pending handshakes")]
    TooManyHandshakes,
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
    /// The node already has the maximum number of dial targets.
    #[error("limit of {0} dial targets reached")]
    TooManyTargets(usize),
}

impl LinkTable {
    /// Makes `peer` a dial target. If it is one already, replaces its addresses and ends its
    /// backoff.
    pub(crate) fn add_target(
        &mut self,
        now: Instant,
        peer: BotId,
        addresses: AddressList,
    ) -> Result<(), DialError> {
        if let Some(target) = self.targets.get_mut(&peer) {
            target.addresses = addresses;
            if let DialState::Waiting(at) = &mut target.state {
                *at = now;
            }
            return Ok(());
        }
        if self.targets.len() >= MAX_DIAL_TARGETS {
            return Err(DialError::TooManyTargets(MAX_DIAL_TARGETS));
        }
        // The overlay may already have a link to this peer. A dial that has not opened may lead to
        // another address, and must not delay this one.
        let is_to_peer = |entry: &LinkEntry| {
            entry.is_open() && entry.peer() == Some(peer) && satisfies_target(entry)
        };
        let linked = self.iter().find(|(_, entry)| is_to_peer(entry));
        let state = linked.map_or(DialState::Waiting(now), |(id, _)| DialState::Linked(id));
        self.targets.insert(peer, DialTarget::new(addresses, state));
        Ok(())
    }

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

    /// Lets the link `id` satisfy the dial target for its peer, so that a previous link can close
    /// without causing a redial.
    pub(crate) fn bind_target(&mut self, id: LinkId) {
        let entry = self.get(id).filter(|entry| satisfies_target(entry));
        if let Some(target) = entry
            .and_then(LinkEntry::peer)
            .and_then(|peer| self.targets.get_mut(&peer))
        {
            target.state = DialState::Linked(id);
        }
    }

    /// Pings the older link to the same peer as `new_link`, to find out whether that duplicate
    /// connection is still alive (rule L-56).
    pub(crate) fn probe_duplicate(&mut self, now: Instant, new_link: LinkId) {
        let peer = self.get(new_link).and_then(LinkEntry::peer);
        let Some((old, _)) = peer.and_then(|peer| self.find_duplicate(new_link, peer)) else {
            return;
        };
        if let Some(link) = self.get_mut(old).and_then(LinkEntry::link_mut) {
            link.probe(now);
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
        let bytes = entry
            .link_mut()
            .map(Link::take_output)
            .filter(|bytes| !bytes.is_empty())?;
        entry.send_queue.in_flight += bytes.len();
        self.sent_bytes += bytes.len() as u64;
        Some(bytes)
    }

    /// Removes a link, and schedules a redial if its peer is a dial target.
    ///
    /// Returns the entry and whether it has done so, or `None` if the link is unknown.
    pub(crate) fn remove_closed(
        &mut self,
        now: Instant,
        id: LinkId,
        reason: &CloseReason,
        random: &mut Random,
    ) -> Option<(LinkEntry, bool)> {
        let entry = self.remove(id)?;
        // L-61: penalise a member that relayed an invalid signature.
        if let Some(member) = entry.authenticated
            && entry.is_member_link()
            && *reason == PeerError::BadSignature.into()
        {
            warn!(link = ?id, %member, "penalising member for an invalid signature");
            self.penalties.penalize(now, member);
        }
        let Some(peer) = entry
            .peer()
            .filter(|_| entry.purpose == LinkPurpose::General)
        else {
            return Some((entry, false));
        };
        let mut will_redial = false;
        if let Some(target) = self.targets.get_mut(&peer)
            && matches!(target.state, DialState::Linked(link) if link == id)
        {
            let open_for = entry.opened_at.map(|opened| now.since(opened));
            let retry_at = target.schedule_retry(now, open_for, reason, random);
            let penalty = self.penalties.remaining(now, &peer).unwrap_or_default();
            let dial_at = retry_at.max(now + penalty);
            debug!(link = ?id, %peer, delay = ?dial_at.since(now), "scheduling redial");
            target.state = DialState::Waiting(dial_at);
            target.not_before = target.not_before.max(now + penalty);
            will_redial = true;
        }
        // L-57: a bot without any link redials often.
        if self.open_member_links().next().is_none() {
            for (other, target) in &mut self.targets {
                if *other == peer || entry.opened_at.is_some() {
                    target.limit_backoff(now, random);
                }
            }
        }
        Some((entry, will_redial))
    }
}

/// Returns `true` if this link makes it unnecessary to dial its peer as a target. Inbound
/// restricted links and the links of M-58 and M-59 do not.
fn satisfies_target(entry: &LinkEntry) -> bool {
    entry.purpose == LinkPurpose::General && (entry.restricted.is_none() || entry.dialled.is_some())
}
