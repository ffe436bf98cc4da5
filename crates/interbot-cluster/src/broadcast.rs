//! Network-wide broadcast among the controllers (elected leaders) of all clusters (G-18 to G-20),
//! and helpers for sending messages.
//!
//! Controllers disseminate network-wide messages with Plumtree (Leitão, Pereira and Rodrigues,
//! "Epidemic Broadcast Trees", 2007), so each of them normally receives one copy.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::Rate;
use interbot::internal::crypto::sha256;
use interbot::internal::protocol::broadcast::{MessageId, PlumtreeAction, PlumtreeMessage};
use interbot::link::PeerError;
use interbot::macros::trace;
use interbot::{BotId, LinkId};

use super::Cluster;
use super::directory::ClusterMember;
use super::events::{ClusterAction, ClusterError};
use super::links::LinkPurpose;
use super::message::ClusterMessage;

/// Maximum number of other clusters' controllers that are remembered as candidates to dial.
const MAX_KNOWN_CONTROLLERS: usize = 64;

/// Rate limit that a member applies to the messages that it sends via its cluster's controller. The
/// controller's own limit allows a burst of ten more, because messages can bunch up in transit.
pub(super) const MEMBER_SEND_RATE: Rate = Rate::new(1, 20);

/// Derives the id of a broadcast message from its hash, so that a peer cannot suppress the
/// broadcast by sending different content under the same id.
fn message_id(message: &[u8]) -> MessageId {
    let mut id = [0; 64];
    id[..32].copy_from_slice(&sha256(&[message]));
    MessageId::from_signature(&id)
}

impl Cluster {
    /// Handles a new link to another cluster's controller.
    pub(super) fn handle_controller_link_up(&mut self, link: LinkId, round_trip: Duration) {
        if self.is_relay() {
            self.send_observed_address(link);
        } else {
            self.plumtree
                .handle_link_up(self.now.instant, link, round_trip);
            self.send_controllers_to_backup();
        }
        self.send_controllers(link);
    }

    /// Sends the addresses of other clusters' controllers to this cluster's backup controller, so
    /// that the backup can reach them after a failover without asking the bootstrap relay (G-20).
    pub(super) fn send_controllers_to_backup(&mut self) {
        let backup = self.directory().and_then(|directory| directory.backup);
        let link = backup.and_then(|backup| self.link_with(&backup, LinkPurpose::Member));
        if let Some(link) = link {
            self.send_controllers(link);
        }
    }

    /// Handles a CONTROLLERS message from the relay, whose first entry is this bot's successor.
    pub(super) fn handle_successors(&mut self, controllers: Vec<ClusterMember>) {
        self.successor = controllers.first().map(|controller| controller.key);

        // Make room for the successor.
        if self.known_controllers.len() >= MAX_KNOWN_CONTROLLERS {
            self.known_controllers.pop_last();
        }
        self.handle_controllers(controllers);
    }

    /// Handles a CONTROLLERS message by remembering the listed controllers of other clusters.
    pub(super) fn handle_controllers(&mut self, controllers: Vec<ClusterMember>) {
        for controller in controllers {
            let is_own_member = self.membership.as_ref().is_some_and(|membership| {
                membership.signed.directory.get(&controller.key).is_some()
            });
            let has_room = self.known_controllers.len() < MAX_KNOWN_CONTROLLERS
                || self.known_controllers.contains_key(&controller.key);
            // G-20: a second link to the relay would replace the first, again and again.
            let is_relay = self
                .config
                .relay
                .is_some_and(|(key, _)| key == controller.key);
            if !is_own_member && !is_relay && has_room {
                self.known_controllers.insert(controller.key, controller);
            }
        }
    }

    /// Sends a message to the wider network via the controller of this bot's cluster.
    pub(super) fn send_via_controller(
        &mut self,
        message: &ClusterMessage,
    ) -> Result<(), ClusterError> {
        if self.is_controller() {
            self.route(message);
            return Ok(());
        }

        let controller = self.directory().map(|directory| directory.controller);
        let link =
            controller.and_then(|controller| self.link_with(&controller, LinkPurpose::Member));
        let link = link.ok_or(ClusterError::NoController)?;

        if !self.send_limit.try_consume(self.now.instant) {
            return Err(ClusterError::RateLimited);
        }
        self.send(link, message);
        Ok(())
    }

    /// Routes a message that originated in this cluster: delivers it within the cluster, and also
    /// broadcasts it to the other clusters unless its recipient was found here (G-19).
    pub(super) fn route(&mut self, message: &ClusterMessage) {
        if !self.deliver_locally(message) {
            self.broadcast(message);
        }
    }

    /// Broadcasts a message to the controllers of all clusters.
    pub(super) fn broadcast(&mut self, message: &ClusterMessage) {
        let bytes = message.encode();
        self.plumtree
            .broadcast(self.now.instant, None, message_id(&bytes), &bytes);
    }

    /// Deduplicates, validates, delivers and forwards a broadcast message from another cluster's
    /// controller.
    pub(super) fn handle_broadcast(
        &mut self,
        link: LinkId,
        message: ClusterMessage,
        bytes: &Bytes,
    ) -> Result<(), PeerError> {
        let now = self.now.instant;
        let id = message_id(bytes);
        if self.plumtree.is_cached(id) {
            trace!(?link, "dropping duplicate broadcast");
            self.plumtree.handle_duplicate(now, link, id);
            return Ok(());
        }

        if !self.take_receive_token(link) {
            // G-18: each controller link has its own rate limit.
            self.plumtree.ignore(now, id);
            return Ok(());
        }

        // G-24: the requester's controller had to verify the signature, so the sender is at fault.
        if let ClusterMessage::Lookup(lookup) = &message
            && !self.verify_lookup(lookup)
        {
            return Err(PeerError::BadSignature);
        }

        self.deliver_locally(&message);
        self.plumtree.broadcast(now, Some(link), id, bytes);
        Ok(())
    }

    /// Delivers a network-wide broadcast within this cluster. Returns `true` if the message was
    /// addressed to a single bot and reached it.
    fn deliver_locally(&mut self, message: &ClusterMessage) -> bool {
        match message {
            ClusterMessage::Sealed { to, sealed } if *to == self.own_id => {
                self.handle_sealed(sealed);
                true
            }
            ClusterMessage::Sealed { to, .. } => self.send_to_member(to, message),
            ClusterMessage::Lookup(lookup) => {
                self.start_poll(lookup);
                false
            }
            ClusterMessage::JoinStatus {
                applicant,
                controller,
                signature: Some(signature),
            } => {
                // G-7: only an arrival reported by one of our members admits an applicant here.
                if *controller != self.own_id
                    && self.verify_arrival(applicant, controller, signature)
                {
                    self.reject_applicant(*applicant);
                }
                false
            }
            _ => false,
        }
    }

    /// Runs the timers of the Plumtree broadcast protocol, and performs the actions that it has
    /// queued.
    pub(super) fn drive_plumtree(&mut self) {
        self.plumtree.handle_timeout(self.now.instant);
        while let Some(action) = self.plumtree.poll() {
            match action {
                PlumtreeAction::Forward { link, bytes } => self.send_bytes(link, bytes),
                PlumtreeAction::Send { link, message } => {
                    let mut out = BytesMut::new();
                    message.encode(&mut out);
                    self.send_bytes(link, out.freeze());
                }
            }
        }
    }

    /// Handles a Plumtree control message (IHAVE, GRAFT or PRUNE) from another cluster's
    /// controller.
    pub(super) fn handle_plumtree_message(
        &mut self,
        link: LinkId,
        bytes: &[u8],
    ) -> Result<(), PeerError> {
        let mut message = PlumtreeMessage::decode(bytes).map_err(|_| PeerError::BadMessage)?;

        // G-18: each id takes memory, and broadcasts above this rate would be dropped anyway.
        if let PlumtreeMessage::IHave { ids } = &mut message {
            ids.retain(|id| self.plumtree.is_cached(*id) || self.take_repair_token(link));
        }

        self.plumtree
            .handle_message(self.now.instant, link, message);
        Ok(())
    }

    pub(super) fn send(&mut self, link: LinkId, message: &ClusterMessage) {
        self.send_bytes(link, message.encode());
    }

    /// Sends an encoded message, or drops it if the link is not open.
    pub(super) fn send_bytes(&mut self, link: LinkId, bytes: Bytes) {
        if self
            .links
            .get(&link)
            .is_some_and(|link_state| link_state.is_open)
        {
            self.outbox.push_back(ClusterAction::Send { link, bytes });
        }
    }

    /// Sends a message to a member. Returns `false` if there is no open link to it.
    pub(super) fn send_to_member(&mut self, member: &BotId, message: &ClusterMessage) -> bool {
        let Some(link) = self.link_with(member, LinkPurpose::Member) else {
            return false;
        };
        self.send(link, message);
        true
    }

    /// Sends a message to all members with an open link.
    pub(super) fn send_to_members(&mut self, message: &ClusterMessage) {
        let bytes = message.encode();
        for (link, _) in self.links_of(LinkPurpose::Member) {
            self.send_bytes(link, bytes.clone());
        }
    }
}
