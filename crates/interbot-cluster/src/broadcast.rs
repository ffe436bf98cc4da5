//! Controllers among each other: what is for the whole network goes once to each, along a tree of their links.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::Cluster;
use super::directory::ClusterMember;
use super::events::{ClusterAction, ClusterError};
use super::links::LinkPurpose;
use super::message::ClusterMessage;
use interbot::BotId;
use interbot::LinkId;
use interbot::crypto::sha256;
use interbot::protocol::broadcast::{MessageId, PlumtreeAction, PlumtreeMessage};
use interbot::protocol::link::{CloseCode, PeerError};
use interbot::util::token_bucket::Rate;

/// Controllers that are remembered, to be dialled when others are gone.
const MAX_KNOWN_CONTROLLERS: usize = 64;

/// What a member sends. Its controller takes ten more at once, as some come sooner after each other than they left.
pub(super) const MEMBER_SEND_RATE: Rate = Rate {
    per_second: 1,
    burst: 20,
};

/// A note is named by its hash, so that nobody can make another one of its name.
fn message_id(message: &[u8]) -> MessageId {
    let mut id = [0; 64];
    id[..32].copy_from_slice(&sha256(&[message]));
    MessageId::from_signature(&id)
}

impl Cluster {
    /// A link with another controller is open, or one of a controller with the relay.
    pub(super) fn handle_controller_link_up(&mut self, link: LinkId, round_trip: Duration) {
        if !self.is_relay() {
            self.plumtree
                .handle_link_up(self.now.instant, link, round_trip);
            self.send_controllers_to_backup();
        }
        self.send_controllers(link);
    }

    /// The backup is to find the other controllers without the relay.
    pub(super) fn send_controllers_to_backup(&mut self) {
        let backup = self.directory().and_then(|directory| directory.backup);
        let link = backup.and_then(|backup| self.link_with(&backup, LinkPurpose::Member));
        link.into_iter()
            .for_each(|link| self.send_controllers(link));
    }

    /// Somebody names other clusters' controllers.
    pub(super) fn handle_controllers(&mut self, controllers: Vec<ClusterMember>) {
        for controller in controllers {
            let is_own_member = self.membership.as_ref().is_some_and(|membership| {
                membership.signed.directory.get(&controller.key).is_some()
            });
            if !is_own_member
                && (self.known_controllers.len() < MAX_KNOWN_CONTROLLERS
                    || self.known_controllers.contains_key(&controller.key))
            {
                self.known_controllers.insert(controller.key, controller);
            }
        }
    }

    /// Sends something into the network, by way of this bot's controller.
    pub(super) fn send_via_controller(
        &mut self,
        message: &ClusterMessage,
    ) -> Result<(), ClusterError> {
        if self.is_controller() {
            self.route(message);
            return Ok(());
        }
        let controller = self
            .membership
            .as_ref()
            .map(|membership| membership.signed.directory.controller);
        let link =
            controller.and_then(|controller| self.link_with(&controller, LinkPurpose::Member));
        let link = link.ok_or(ClusterError::NoController)?;
        if !self.send_limit.try_consume(self.now.instant) {
            return Err(ClusterError::RateLimited);
        }
        self.send(link, message);
        Ok(())
    }

    /// A controller takes a note of a member: what is for its own cluster goes no further.
    pub(super) fn route(&mut self, message: &ClusterMessage) {
        if !self.deliver_locally(message) {
            self.broadcast(message);
        }
    }

    /// Gives a note to all controllers.
    pub(super) fn broadcast(&mut self, message: &ClusterMessage) {
        let bytes = message.encode();
        self.plumtree
            .broadcast(self.now.instant, None, message_id(&bytes), &bytes);
    }

    /// Another controller passes a note on.
    pub(super) fn handle_broadcast(
        &mut self,
        link: LinkId,
        message: ClusterMessage,
        bytes: &Bytes,
    ) -> Result<(), PeerError> {
        let (now, id) = (self.now.instant, message_id(bytes));
        if self.plumtree.is_cached(id) {
            self.plumtree.handle_duplicate(now, link, id);
            return Ok(());
        }
        if !self.check_receive_limit(link) {
            self.plumtree.ignore(now, id);
            return Ok(());
        }
        if let ClusterMessage::Lookup(lookup) = &message
            && !self.verify_lookup(lookup)
        {
            return Err(PeerError::BadSignature);
        }
        self.deliver_locally(&message);
        self.plumtree.broadcast(now, Some(link), id, bytes);
        Ok(())
    }

    /// Does what a note asks of this cluster. Whether it was for nobody else.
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
                // Into this cluster only members let somebody.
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

    /// Does what the spreading of notes asks for.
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
                PlumtreeAction::Withholding {
                    link,
                    offences: 3..,
                } => self.close(link, CloseCode::LowerPriority),
                _ => {}
            }
        }
    }

    /// Another controller speaks of the way of notes.
    pub(super) fn handle_plumtree_message(
        &mut self,
        link: LinkId,
        bytes: &[u8],
    ) -> Result<(), PeerError> {
        let message = PlumtreeMessage::decode(bytes).map_err(|_| PeerError::BadMessage)?;
        self.plumtree
            .handle_message(self.now.instant, link, message);
        Ok(())
    }

    pub(super) fn send(&mut self, link: LinkId, message: &ClusterMessage) {
        self.send_bytes(link, message.encode());
    }

    pub(super) fn send_bytes(&mut self, link: LinkId, bytes: Bytes) {
        if self
            .links
            .get(&link)
            .is_some_and(|link_state| link_state.is_open)
        {
            self.outbox.push_back(ClusterAction::Send { link, bytes });
        }
    }

    /// Tells a member. Whether it is linked.
    pub(super) fn send_to_member(&mut self, member: &BotId, message: &ClusterMessage) -> bool {
        let link = self.link_with(member, LinkPurpose::Member);
        link.into_iter().for_each(|link| self.send(link, message));
        link.is_some()
    }

    /// Tells all members that are linked.
    pub(super) fn send_to_members(&mut self, message: &ClusterMessage) {
        let bytes = message.encode();
        self.links_of(LinkPurpose::Member)
            .into_iter()
            .for_each(|(link, _)| self.send_bytes(link, bytes.clone()));
    }
}
