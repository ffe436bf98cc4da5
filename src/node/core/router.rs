//! The router, which connects the state machines to the links, to the host and to each other.
//!
//! [`Core::dispatch_message`] decodes an inbound message and passes it to its state machine.
//! [`Core::poll_machine`] takes the next action of a state machine, and turns it into a message, a
//! write, an event, or an input of another state machine.
//!
//! A message reaches a link in one of two ways. What must not wait is *pushed* in an action. What
//! can be bulky is *pulled* by [`Core::fill_next_link`] when the link has room, so that it takes no
//! memory while the peer is slow.
//!
//! A *post* is a broadcast of the application. An *envelope* is a signed message that other members
//! relay, to one member or to all. *Plumtree* messages maintain the tree along which broadcasts
//! spread.

use alloc::boxed::Box;

use bytes::{Bytes, BytesMut};

use super::Core;
use crate::crypto::SealPurpose;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::debug;
use crate::node::links::Links;
use crate::node::machines::MachineId;
use crate::node::{Action, Event};
use crate::protocol::broadcast::{
    AuthorStatus, BroadcastAction, Envelope, PlumtreeAction, PlumtreeMessage, Post, PostVerdict,
};
use crate::protocol::claims::{Agreement, ClaimAction, ClaimMessage};
use crate::protocol::commands::{CommandAction, CommandMessage, CommandName};
use crate::protocol::data::replica::DataMessageError;
use crate::protocol::data::{DataAction, DataMessage};
use crate::protocol::heads::{HeadAction, HeadEvent, HeadMessage, HeadVersion, Heads};
use crate::protocol::link::PeerError;
use crate::protocol::link_table::Lane;
use crate::protocol::membership::{MembershipAction, MembershipMessage, MembershipViolation};
use crate::wire::MessageKind;

// P-9: a message costs one token of its link's rate limit, and one more for each unit of work.

/// About the size of one consensus vote.
const MEMBERSHIP_BYTES_PER_TOKEN: usize = 100;
/// About the size of one HEAD.
const HEAD_BYTES_PER_TOKEN: usize = 140;
const DATA_BYTES_PER_TOKEN: usize = 1024;
/// The size of eight message ids.
const PLUMTREE_BYTES_PER_TOKEN: usize = 64;
/// The cost of a small request that makes the receiver scan a whole table.
const SCAN_REQUEST_TOKENS: usize = 50;

/// Inbound messages. Each handler returns the number of tokens that the message costs in addition
/// to the first, or the violation for which the link must be closed.
impl Core {
    /// Decodes a message of this `kind`, and passes it to its state machine.
    pub(super) fn dispatch_message(
        &mut self,
        link: LinkId,
        kind: MessageKind,
        bytes: &Bytes,
    ) -> Result<usize, PeerError> {
        match kind {
            MessageKind::Post => self.on_post(link, decoded(Post::decode(bytes))?),
            MessageKind::Envelope => self.on_envelope(link, &decoded(Envelope::decode(bytes))?),
            MessageKind::Plumtree => {
                let message = decoded(PlumtreeMessage::decode(bytes))?;
                self.machines
                    .broadcast
                    .handle_message(self.now.instant, link, message);
                Ok(bytes.len() / PLUMTREE_BYTES_PER_TOKEN)
            }
            MessageKind::BlockSync | MessageKind::MembershipGossip | MessageKind::Join => {
                self.on_membership_message(link, bytes)
            }
            MessageKind::Head => self.on_head_message(link, bytes),
            MessageKind::Data => self.on_data_message(link, bytes),
            MessageKind::Command => {
                let message = decoded(CommandMessage::decode(bytes))?;
                // A command message without an envelope is never forwarded, so its author is the
                // peer of this link (K-8.3).
                let from = self.links.peer(link).ok_or(PeerError::BadMessage)?;
                self.on_command_message(from, message);
                // Arguments and results are charged by size, at the same rate as shared data.
                Ok(bytes.len() / DATA_BYTES_PER_TOKEN)
            }
            // These should never get here. `Links::read` handles CONTACTS itself, and lets neither
            // of the others through: claims travel only inside envelopes, and the cluster protocol
            // has its own connections.
            MessageKind::Contacts | MessageKind::Claim | MessageKind::Cluster => {
                Err(PeerError::BadMessage)
            }
        }
    }

    fn on_post(&mut self, link: LinkId, post: Post) -> Result<usize, PeerError> {
        // A reader may not post (M-64). The neighbour that has relayed the post may not know of the
        // demotion yet, so the post is dropped and the link stays open.
        if self.machines.is_reader(&post.id().author) {
            return Ok(0);
        }
        match self.machines.broadcast.handle_post(self.now, link, post) {
            // P-6: only an invalid signature closes the link.
            PostVerdict::Forged => Err(PeerError::BadSignature),
            PostVerdict::New | PostVerdict::Duplicate | PostVerdict::NonMember => Ok(0),
        }
    }

    fn on_envelope(&mut self, link: LinkId, envelope: &Envelope) -> Result<usize, PeerError> {
        let heads = &self.machines.heads;
        let broadcast = &mut self.machines.broadcast;
        let status = author_status(heads, &envelope.author());
        let via = next_hop(heads, envelope.recipient());
        broadcast
            .handle_envelope(self.now.instant, link, envelope, status, via)
            .map_err(|_| PeerError::BadSignature)?;
        Ok(0)
    }

    fn on_command_message(&mut self, from: BotId, message: CommandMessage) {
        match message {
            CommandMessage::Call(call) if !self.allows(&call.name, &from) => {
                self.machines
                    .commands
                    .handle_forbidden_call(self.now, from, call);
            }
            message => self
                .machines
                .commands
                .handle_message(self.now, from, message),
        }
    }

    fn on_membership_message(&mut self, link: LinkId, bytes: &Bytes) -> Result<usize, PeerError> {
        // P-16: these messages are invalid in a community with a fixed member list.
        let membership = self
            .machines
            .membership
            .as_mut()
            .ok_or(PeerError::BadMessage)?;
        let message = decoded(MembershipMessage::decode(bytes))?;

        // A request is small, but costs extra for the work that it causes. `Status` counts as one,
        // because it can make this bot offer all its gossip again (M-36).
        let request_tokens = match &message {
            MembershipMessage::Status { .. } | MembershipMessage::GetBlocks { .. } => {
                SCAN_REQUEST_TOKENS
            }
            MembershipMessage::Want(ids) => ids.len(),
            _ => 0,
        };

        if let Err(violation) = membership.handle_message(self.now, link, message) {
            debug!(?link, %violation, "rejecting membership message");
            return Err(match violation {
                MembershipViolation::InvalidSignature => PeerError::BadSignature,
                _ => PeerError::BadMessage,
            });
        }
        Ok(bytes.len() / MEMBERSHIP_BYTES_PER_TOKEN + request_tokens)
    }

    fn on_head_message(&mut self, link: LinkId, bytes: &Bytes) -> Result<usize, PeerError> {
        let message = decoded(HeadMessage::decode(bytes))?;

        // A request is small, but costs extra for the response that it causes, at about one token
        // for each HEAD. The weights are estimates, which P-9 leaves to the receiver.
        let request_tokens = match &message {
            // An announcement lists the short ids of HEADs. For each unknown one, this bot requests
            // the HEAD by its 32-byte author id, so four cause about as much traffic as one HEAD.
            HeadMessage::Announce(ids) => ids.len() / 4,
            HeadMessage::GetHeads(authors) => authors.len(),
            // Each hash is answered with one bot info, of up to 2 KiB. It counts as two HEADs,
            // whatever its size.
            HeadMessage::GetInfo(hashes) => 2 * hashes.len(),
            _ => 0,
        };

        // The only error is a forged HEAD.
        self.machines
            .heads
            .handle_message(self.now, link, message)
            .map_err(|_| PeerError::BadSignature)?;

        // Until other members confirm this bot's wall clock, the replica does not prune its history
        // by that clock. HEADs carry their authors' clocks, so this message may be the
        // confirmation.
        if self.machines.data.doubts_clock() {
            self.machines.check_clock(self.now);
        }

        // Voting periods run only while a quorum is reachable (M-39), which is judged by
        // *presence*: who is online according to the HEADs. Without a quorum, any HEAD may restore
        // it, so presence is marked for an update in the next step. With one, the update at each
        // timeout of HEAD gossip is frequent enough.
        let membership = self.machines.membership.as_ref();
        if membership.is_some_and(|membership| !membership.has_quorum()) {
            self.machines.invalidate_presence();
        }

        Ok(bytes.len() / HEAD_BYTES_PER_TOKEN + request_tokens)
    }

    fn on_data_message(&mut self, link: LinkId, bytes: &Bytes) -> Result<usize, PeerError> {
        let message = decoded(DataMessage::decode(bytes))?;
        let tokens = match message {
            // These are responses, whose rate this bot controls with its own requests. An
            // unsolicited one is cheap to drop.
            DataMessage::SyncResponse(_) | DataMessage::Blobs(_) => 0,
            _ => bytes.len() / DATA_BYTES_PER_TOKEN,
        };
        match self.machines.data.handle_message(self.now, link, message) {
            Err(DataMessageError::InvalidSignature) => Err(PeerError::BadSignature),
            Err(DataMessageError::Malformed) => Err(PeerError::BadMessage),
            // A message that the replica merely drops is not the peer's fault.
            Ok(()) | Err(_) => Ok(tokens),
        }
    }
}

/// Timers and actions of the state machines.
impl Core {
    pub(super) fn dispatch_timeout(&mut self, id: MachineId) {
        let machines = &mut self.machines;
        let now = self.now;
        self.last_timeouts[id as usize] = now.instant;

        // Some timers depend on the state of other state machines. Bring that up to date.
        match (id, &machines.membership) {
            // This tick can propose the removal of an absent member (M-42), so it must not act on
            // stale presence.
            (MachineId::Membership, Some(membership)) if membership.is_tick_due(now.instant) => {
                machines.propagate_presence(now);
            }
            (MachineId::Heads, _) => machines.invalidate_presence(),
            (MachineId::Data, _) => machines.check_clock(now),
            _ => {}
        }

        if let Some(machine) = machines.get(id) {
            machine.handle_timeout(now);
        }
    }

    /// Executes the next action of one state machine. Returns `None` if it has none, or must wait.
    pub(super) fn poll_machine(&mut self, id: MachineId) -> Option<()> {
        match id {
            MachineId::Membership => {
                let action = self.machines.membership.as_mut()?.poll()?;
                self.on_membership_action(action);
            }
            MachineId::Broadcast => {
                let action = self.machines.broadcast.poll()?;
                self.on_broadcast_action(action);
            }
            MachineId::Heads => {
                let action = self.machines.heads.poll()?;
                self.on_head_action(action);
            }
            MachineId::Commands => {
                let action = self.machines.commands.poll()?;
                self.on_command_action(action);
            }
            MachineId::Claims => {
                let action = self.machines.claims.poll()?;
                self.on_claim_action(action);
            }
            // Garbage collection can delete thousands of storage items at once. Leave half of the
            // output queue to the other state machines, and let a timer continue after the host has
            // polled. A shutdown cannot wait for that timer, so it takes all actions.
            MachineId::Data if self.outbox.is_half_full() && !self.links.is_shutting_down() => {
                self.is_deferred = true;
                return None;
            }
            MachineId::Data => {
                let action = self.machines.data.poll()?;
                self.on_data_action(action);
            }
        }
        Some(())
    }

    fn on_command_action(&mut self, action: CommandAction) {
        match action {
            CommandAction::Send { to, message } => {
                let encode = |out: &mut BytesMut| message.encode(out);
                // A direct link already authenticates and encrypts end to end, so only a message
                // without one needs an envelope (K-8).
                match to.and_then(|to| self.links.member_link(&to)) {
                    Some(link) => self.links.send_encoded(self.now.instant, link, encode),
                    None => self.send_envelope(to, encode),
                }
            }
            CommandAction::Persist { write, key, value } => {
                self.persist(MachineId::Commands, write, key, value)
            }
            CommandAction::Notify(event) => self.outbox.notify(Event::Command(Box::new(event))),
        }
    }

    fn on_claim_action(&mut self, action: ClaimAction) {
        match action {
            ClaimAction::Broadcast(message) => self.send_envelope(None, |out| message.encode(out)),
            // An agreement reveals no more than the bid, which all members have seen. It is
            // therefore sent unencrypted, which saves a key exchange.
            ClaimAction::Agree(bidder, agreement) => {
                let mut body = BytesMut::new();
                agreement.encode(&mut body);
                self.send_envelope_body(Some(bidder), &body);
            }
            ClaimAction::Notify(ticket, update) => self.outbox.notify(Event::Claim(ticket, update)),
        }
    }

    fn on_data_action(&mut self, action: DataAction) {
        match action {
            DataAction::HasMessages(link) => self.links.request_fill(link),
            // The replica's writes are postponed, to share one commit of the host. It asks for a
            // flush when something waits for them.
            DataAction::Persist { write, key, value } => {
                let number = self.outbox.postpone(self.now.instant, key, value);
                self.writes.push(number, (MachineId::Data, write));
            }
            DataAction::Flush => self.outbox.flush(),
            // The host has not seen the postponed writes, and would load an outdated value for
            // their keys. An empty value is a deletion.
            DataAction::Load { key } => match self.outbox.postponed_value(&key).cloned() {
                Some(value) if value.is_empty() => self.handle_loaded(&key, None),
                Some(value) => self.handle_loaded(&key, Some(value)),
                None => self.outbox.push(Action::Load { key }),
            },
            DataAction::Notify(event) => self.outbox.notify(Event::Data(Box::new(event))),
        }
    }

    fn on_membership_action(&mut self, action: MembershipAction) {
        match action {
            MembershipAction::HasMessages(link) => self.links.request_fill(link),
            MembershipAction::Persist { write, key, value } => {
                self.persist(MachineId::Membership, write, key, value)
            }
            // Membership is always polled first, so the new member list is in force before any
            // other state machine can act on the old one (M-46).
            MembershipAction::LedgerChanged => self.propagate_members(),
            MembershipAction::Connect { peer, addresses } => {
                self.with_links(|links, cx| links.connect_restricted(cx, peer, addresses));
            }
            MembershipAction::Release => self.with_links(Links::release_restricted),
            MembershipAction::Close(link) => {
                self.with_links(|links, cx| links.close_restricted(cx, link))
            }
            MembershipAction::Notify(event) => {
                self.outbox.notify(Event::Membership(Box::new(event)))
            }
        }
    }

    /// Applies the current member list to the links and to every state machine.
    pub(super) fn propagate_members(&mut self) {
        let were_readers = self.machines.data.policy().readers.clone();

        self.machines.adopt_members(self.settings.fixed_ids());
        self.with_links(Links::handle_members_changed);
        self.machines.propagate_members(self.now, &self.settings);

        // A reader offers no commands, so a change of role can add or remove a member's commands.
        let readers = self.machines.data.policy().readers.clone();
        for member in were_readers.keys().chain(readers.keys()) {
            self.propagate_commands(member);
        }
    }

    fn on_broadcast_action(&mut self, action: BroadcastAction) {
        match action {
            BroadcastAction::HasMessages(link) => self.links.request_fill(link),
            BroadcastAction::Persist { write, key, value } => {
                self.persist(MachineId::Broadcast, write, key, value)
            }
            BroadcastAction::Deliver(delivery) => self.outbox.notify(Event::Broadcast(delivery)),
            BroadcastAction::Envelope {
                from,
                body,
                is_sealed,
            } => {
                // K-8: the author is at fault, not the neighbour that relayed the envelope, so the
                // link stays open.
                if self.open_envelope(from, body, is_sealed).is_none() {
                    debug!(%from, "dropping envelope with malformed body");
                }
            }
            BroadcastAction::Plumtree(action) => self.on_plumtree_action(action),
        }
    }

    fn on_plumtree_action(&mut self, action: PlumtreeAction) {
        let now = self.now.instant;
        match action {
            PlumtreeAction::Forward { link, bytes } => self.send(MachineId::Broadcast, link, bytes),
            PlumtreeAction::Send { link, message } => {
                self.links
                    .send_encoded(now, link, |out| message.encode(out));
            }
        }
    }

    fn on_head_action(&mut self, action: HeadAction) {
        let machines = &mut self.machines;
        let now = self.now.instant;
        match action {
            HeadAction::HasMessages(link) => self.links.request_fill(link),
            HeadAction::PostsReported { author } if machines.is_reader(&author) => {}
            HeadAction::PostsReported { author } => {
                if let Some(status) = author_status(&machines.heads, &author) {
                    machines
                        .broadcast
                        .handle_posts_reported(now, author, status);
                }
            }
            HeadAction::Persist { write, key, value } => {
                self.persist(MachineId::Heads, write, key, value)
            }
            HeadAction::Notify(event) => {
                match &event {
                    HeadEvent::PresenceChanged { .. } => machines.invalidate_presence(),
                    HeadEvent::InfoAvailable { member } => self.propagate_info(member),
                    _ => {}
                }
                self.outbox.notify(Event::Head(Box::new(event)));
            }
        }
    }

    /// Passes on the addresses and commands in a member's new bot info.
    fn propagate_info(&mut self, member: &BotId) {
        self.with_links(|links, cx| links.adopt_signed_addresses(cx, *member));
        self.propagate_commands(member);
    }

    /// Passes on the commands that a member offers. A reader offers none (M-64).
    fn propagate_commands(&mut self, member: &BotId) {
        let info = self.machines.heads.info(member).unwrap_or_default();
        let is_reader = self.machines.is_reader(member);
        let commands = info.commands.iter().filter(|_| !is_reader);
        let names = commands.filter_map(|command| CommandName::new(&command.name).ok());
        self.machines.commands.set_remote_commands(*member, names);
    }

    /// Queues a write, and arranges for `machine` to be told when it is durable.
    fn persist(&mut self, machine: MachineId, write: u64, key: Bytes, value: Bytes) {
        let id = self.outbox.persist(key, value);
        self.writes.push(id, (machine, write));
    }
}

/// Envelopes and outbound messages.
impl Core {
    /// Passes the body of an envelope to its state machine. Returns `None` if it is invalid.
    fn open_envelope(&mut self, from: BotId, mut body: Bytes, is_sealed: bool) -> Option<()> {
        // Claim messages are never encrypted, not even an agreement for one member.
        if is_sealed {
            if let Ok(agreement) = Agreement::decode(&body) {
                self.machines
                    .claims
                    .handle_agreement(self.now, from, &agreement);
                return Some(());
            }
            body = self
                .sealer
                .open(SealPurpose::Envelope, from.as_bytes(), &body)?
                .into();
        } else if let Ok(message) = ClaimMessage::decode(&body) {
            self.machines
                .claims
                .handle_message(self.now, from, &message);
            return Some(());
        }

        // Any other body must be a command message.
        self.on_command_message(from, CommandMessage::decode(&body).ok()?);
        Some(())
    }

    /// Sends the message that `encode` writes in an envelope: encrypted for the member `to`,
    /// or in plaintext to all members if `to` is `None`.
    fn send_envelope(&mut self, to: Option<BotId>, encode: impl FnOnce(&mut BytesMut)) {
        let mut plaintext = BytesMut::new();
        encode(&mut plaintext);
        let body = match to {
            Some(to) => self
                .sealer
                .seal(SealPurpose::Envelope, to.as_bytes(), &plaintext),
            None => Some(plaintext.into()),
        };
        let Some(body) = body else {
            debug!(?to, "dropping envelope: recipient's key is invalid");
            return;
        };
        self.send_envelope_body(to, &body);
    }

    fn send_envelope_body(&mut self, to: Option<BotId>, body: &[u8]) {
        let heads = &self.machines.heads;
        let broadcast = &mut self.machines.broadcast;
        let HeadVersion { incarnation, seq } = heads.version();

        // H-2.2: receivers drop the envelopes of lower incarnations from now on. The next run must
        // therefore find this one, on its disk or in a HEAD.
        if seq == 0 {
            debug!(?to, "dropping envelope: this incarnation has no HEAD yet");
            return;
        }

        broadcast.send_envelope(
            self.now.instant,
            to,
            body,
            (incarnation, seq),
            next_hop(heads, to),
        );
    }

    /// Picks a link for which messages are waiting, and pulls them from the state machines in order
    /// of priority while the link has room. Returns `false` if there is no such link.
    pub(super) fn fill_next_link(&mut self) -> bool {
        let Some(link) = self.links.next_to_fill() else {
            return false;
        };

        // Membership, which comes first in `MachineId::ALL`, has a lane of its own in the send
        // queue. The other state machines are asked while the general lane has room.
        let mut buffer = BytesMut::new();
        let (ledger, others) = MachineId::ALL.split_at(1);
        for (lane, sources) in [(Lane::Ledger, ledger), (Lane::General, others)] {
            while self.with_links(|links, cx| links.has_room(cx, link, lane)) {
                let source = sources.iter().find(|id| {
                    let machine = self.machines.get(**id);
                    machine.is_some_and(|machine| machine.next_message(self.now, link, &mut buffer))
                });
                let Some(&source) = source else {
                    break;
                };
                self.send(source, link, buffer.split().freeze());
            }
        }
        true
    }

    fn send(&mut self, source: MachineId, link: LinkId, bytes: Bytes) {
        // Broadcast keeps each post of this bot until the host has written it to some stream. Ask
        // the link for a receipt if this message is such a post.
        let own_post = match source {
            MachineId::Broadcast => Post::decode(&bytes).ok().map(|post| post.id()),
            _ => None,
        };
        let receipt = own_post
            .filter(|id| id.author == self.id())
            .map(|id| id.seq);
        self.links.send(self.now.instant, link, bytes, receipt);
    }
}

/// Extracts what the broadcast state machine needs from the newest HEAD of `author`.
fn author_status(heads: &Heads, author: &BotId) -> Option<AuthorStatus> {
    let entry = heads.get(author)?;
    let HeadVersion { incarnation, seq } = entry.head.version();
    Some(AuthorStatus {
        incarnation,
        head_seq: seq,
        last_post: entry.head.state().last_post,
        age: entry.age,
    })
}

/// Returns the neighbour on the reverse path of the recipient's newest HEAD (S-8.2).
fn next_hop(heads: &Heads, recipient: Option<BotId>) -> Option<BotId> {
    heads.get(&recipient?)?.via
}

/// Maps a decoding error to the protocol violation that closes the link (P-1).
fn decoded<M, E>(message: Result<M, E>) -> Result<M, PeerError> {
    message.map_err(|_| PeerError::BadMessage)
}
