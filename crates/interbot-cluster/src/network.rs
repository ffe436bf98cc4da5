//! Controllers among each other: what is for the whole network goes once to each, along a tree of their links.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::Cluster;
use super::directory::ClusterMember;
use super::events::{ClusterAction, ClusterError};
use super::links::LinkErrand;
use super::message::ClusterMessage;
use interbot::BotId;
use interbot::LinkId;
use interbot::crypto::sha256;
use interbot::protocol::link::{Code, Fault};
use interbot::protocol::live::{LiveName, SpreadAction, SpreadMessage};
use interbot::util::token_bucket::Rate;

/// Controllers that are remembered, to be dialled when others are gone.
const MAX_KNOWN: usize = 64;

/// What a member sends. Its controller takes ten more at once, as some come sooner after each other than they left.
pub(super) const NOTES: Rate = Rate {
    per_second: 1,
    burst: 20,
};

/// A note is named by its hash, so that nobody can make another one of its name.
fn name_of(note: &[u8]) -> LiveName {
    let mut name = [0; 64];
    name[..32].copy_from_slice(&sha256(&[note]));
    LiveName::of(&name)
}

impl Cluster {
    /// A link with another controller is open, or one of a controller with the relay.
    pub(super) fn greet_controller(&mut self, link: LinkId, round_trip: Duration) {
        if !self.is_relay() {
            self.spread
                .handle_link_up(self.now.instant, link, round_trip);
            self.brief_backup();
        }
        self.name_controllers(link);
    }

    /// The backup is to find the other controllers without the relay.
    pub(super) fn brief_backup(&mut self) {
        let backup = self.directory().and_then(|directory| directory.backup);
        let link = backup.and_then(|backup| self.link_with(&backup, LinkErrand::Member));
        link.into_iter()
            .for_each(|link| self.name_controllers(link));
    }

    /// Somebody names other clusters' controllers.
    pub(super) fn learn_controllers(&mut self, controllers: Vec<ClusterMember>) {
        for controller in controllers {
            let is_ours = self
                .seat
                .as_ref()
                .is_some_and(|seat| seat.list.directory.get(&controller.key).is_some());
            if !is_ours
                && (self.controllers.len() < MAX_KNOWN
                    || self.controllers.contains_key(&controller.key))
            {
                self.controllers.insert(controller.key, controller);
            }
        }
    }

    /// Sends something into the network, by way of this bot's controller.
    pub(super) fn send_note(&mut self, note: &ClusterMessage) -> Result<(), ClusterError> {
        if self.leads() {
            self.carry(note);
            return Ok(());
        }
        let controller = self
            .seat
            .as_ref()
            .map(|seat| seat.list.directory.controller);
        let link =
            controller.and_then(|controller| self.link_with(&controller, LinkErrand::Member));
        let link = link.ok_or(ClusterError::NoController)?;
        if !self.notes.try_take(self.now.instant) {
            return Err(ClusterError::TooFast);
        }
        self.send(link, note);
        Ok(())
    }

    /// A controller takes a note of a member: what is for its own cluster goes no further.
    pub(super) fn carry(&mut self, note: &ClusterMessage) {
        if !self.deliver(note) {
            self.note(note);
        }
    }

    /// Gives a note to all controllers.
    pub(super) fn note(&mut self, note: &ClusterMessage) {
        let bytes = note.encode();
        self.spread
            .accept(self.now.instant, None, name_of(&bytes), &bytes);
    }

    /// Another controller passes a note on.
    pub(super) fn take_note(
        &mut self,
        link: LinkId,
        note: ClusterMessage,
        bytes: &Bytes,
    ) -> Result<(), Fault> {
        let (now, name) = (self.now.instant, name_of(bytes));
        if self.spread.is_recent(name) {
            self.spread.note_duplicate(now, link, name);
            return Ok(());
        }
        if !self.may_note(link) {
            self.spread.ignore(now, name);
            return Ok(());
        }
        if let ClusterMessage::Inquiry(inquiry) = &note
            && !self.is_genuine(inquiry)
        {
            return Err(Fault::BadSignature);
        }
        self.deliver(&note);
        self.spread.accept(now, Some(link), name, bytes);
        Ok(())
    }

    /// Does what a note asks of this cluster. Whether it was for nobody else.
    fn deliver(&mut self, note: &ClusterMessage) -> bool {
        match note {
            ClusterMessage::Parcel { to, sealed } if *to == self.own => {
                self.open_parcel(sealed);
                true
            }
            ClusterMessage::Parcel { to, .. } => self.tell_member(to, note),
            ClusterMessage::Inquiry(inquiry) => {
                self.hand_out(inquiry);
                false
            }
            ClusterMessage::Status {
                newcomer,
                controller,
                signature: Some(signature),
            } => {
                // Into this cluster only members let somebody.
                if *controller != self.own && self.has_come(newcomer, controller, signature) {
                    self.miss_newcomer(*newcomer);
                }
                false
            }
            _ => false,
        }
    }

    /// Does what the spreading of notes asks for.
    pub(super) fn spread_notes(&mut self) {
        self.spread.handle_tick(self.now.instant);
        while let Some(action) = self.spread.poll() {
            match action {
                SpreadAction::Pass { link, bytes } => self.send_bytes(link, bytes),
                SpreadAction::Send { link, message } => {
                    let mut out = BytesMut::new();
                    message.encode(&mut out);
                    self.send_bytes(link, out.freeze());
                }
                SpreadAction::Unreliable { link, times: 3.. } => {
                    self.close(link, Code::LowerPriority)
                }
                _ => {}
            }
        }
    }

    /// Another controller speaks of the way of notes.
    pub(super) fn take_spread(&mut self, link: LinkId, bytes: &[u8]) -> Result<(), Fault> {
        let message = SpreadMessage::decode(bytes).map_err(|_| Fault::BadMessage)?;
        self.spread.handle_message(self.now.instant, link, message);
        Ok(())
    }

    pub(super) fn send(&mut self, link: LinkId, message: &ClusterMessage) {
        self.send_bytes(link, message.encode());
    }

    pub(super) fn send_bytes(&mut self, link: LinkId, bytes: Bytes) {
        if self.links.get(&link).is_some_and(|bond| bond.is_open) {
            self.outbox.push_back(ClusterAction::Send { link, bytes });
        }
    }

    /// Tells a member. Whether it is linked.
    pub(super) fn tell_member(&mut self, member: &BotId, message: &ClusterMessage) -> bool {
        let link = self.link_with(member, LinkErrand::Member);
        link.into_iter().for_each(|link| self.send(link, message));
        link.is_some()
    }

    /// Tells all members that are linked.
    pub(super) fn tell_members(&mut self, message: &ClusterMessage) {
        let bytes = message.encode();
        self.links_of(LinkErrand::Member)
            .into_iter()
            .for_each(|(link, _)| self.send_bytes(link, bytes.clone()));
    }
}
