//! The router, which connects the state machines to the links, to the host and to each other.
//!
//! [`Node::dispatch_message`] decodes an inbound message and passes it to its state machine.
//! [`Node::poll_machine`] takes the next action of a state machine and turns it into a message, an
//! output, or an input of another state machine. `machines/README.md` explains how to add one.

use alloc::boxed::Box;

use bytes::{Bytes, BytesMut};

use super::machines::{MachineId, Machines};
use super::{Action, Event, Node};
use crate::crypto::SealPurpose;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, trace};
use crate::protocol::broadcast::{
    AuthorStatus, BroadcastAction, Envelope, PlumtreeAction, PlumtreeMessage, Post, PostDelivery,
    PostVerdict,
};
use crate::protocol::claims::{ClaimAction, ClaimMessage};
use crate::protocol::commands::{CommandAction, CommandMessage};
use crate::protocol::data::replica::DataMessageError;
use crate::protocol::data::{DataAction, DataMessage};
use crate::protocol::heads::{HeadAction, HeadEvent, HeadMessage, HeadVersion, Heads};
use crate::protocol::link::{CloseCode, PeerError};
use crate::protocol::membership::{MembershipAction, MembershipMessage, MembershipViolation};
use crate::protocol::overlay::{DisconnectReason, OverlayAction, OverlayMessage};
use crate::time::{Instant, Now};
use crate::wire::MessageKind;

/// For rate limiting, a membership message costs one extra token per this many bytes (P-9), which
/// is about the size of one consensus vote.
const MEMBERSHIP_BYTES_PER_TOKEN: usize = 100;
/// For rate limiting, a status gossip message costs one extra token per this many bytes (P-9),
/// which is about the size of one signed status report (HEAD).
const HEAD_BYTES_PER_TOKEN: usize = 140;
/// For rate limiting, a data replication message costs one extra token per this many bytes (P-9).
const DATA_BYTES_PER_TOKEN: usize = 1024;
/// For rate limiting, a Plumtree control message costs one extra token per this many bytes (P-9),
/// which is the size of eight message ids.
const PLUMTREE_BYTES_PER_TOKEN: usize = 64;
/// The extra cost, in tokens of the link's rate limit, of a small request that makes the receiver
/// scan a whole table (P-9).
const SCAN_REQUEST_TOKENS: usize = 50;
/// The extra cost of an overlay maintenance message, in tokens of the link's rate limit (N-8). This
/// allows a few hundred such messages per second, far more than an honest peer sends.
pub(super) const OVERLAY_MESSAGE_TOKENS: usize = 20;

impl Node {
    /// Decodes a message received from a peer, and passes it to the state machine that handles its
    /// type.
    ///
    /// Returns the number of rate-limit tokens that the message costs in addition to the first
    /// (P-9).
    ///
    /// # Errors
    ///
    /// Returns the protocol violation for which the link must be closed.
    pub(super) fn dispatch_message(
        &mut self,
        now: Now,
        link: LinkId,
        kind: MessageKind,
        bytes: &Bytes,
    ) -> Result<usize, PeerError> {
        let Machines {
            membership,
            broadcast,
            heads,
            overlay,
            data,
            ..
        } = &mut self.machines;
        match kind {
            MessageKind::Post => {
                let post = decoded(Post::decode(bytes))?;
                let status = author_status(heads, &post.id().author);
                match broadcast.handle_post(
                    now,
                    link,
                    post,
                    status,
                    heads.is_previous_run_confirmed(),
                ) {
                    // P-6: only an invalid signature closes the link.
                    PostVerdict::Forged => Err(PeerError::BadSignature),
                    PostVerdict::New | PostVerdict::Duplicate | PostVerdict::NonMember => Ok(0),
                }
            }
            MessageKind::Envelope => {
                let envelope = decoded(Envelope::decode(bytes))?;
                let status = author_status(heads, &envelope.author());
                let via = next_hop(heads, envelope.recipient());
                broadcast
                    .handle_envelope(now.instant, link, &envelope, status, via)
                    .map_err(|_| PeerError::BadSignature)?;
                Ok(0)
            }
            MessageKind::Plumtree => {
                broadcast.handle_message(
                    now.instant,
                    link,
                    decoded(PlumtreeMessage::decode(bytes))?,
                );
                Ok(bytes.len() / PLUMTREE_BYTES_PER_TOKEN)
            }
            MessageKind::BlockSync | MessageKind::MembershipGossip | MessageKind::Join => {
                // P-16: these messages are invalid in a community with a fixed member list.
                let membership = membership.as_mut().ok_or(PeerError::BadMessage)?;
                let message = decoded(MembershipMessage::decode(bytes))?;
                let request_tokens = match &message {
                    MembershipMessage::Status { .. } | MembershipMessage::GetBlocks { .. } => {
                        SCAN_REQUEST_TOKENS
                    }
                    MembershipMessage::Want(ids) => ids.len(),
                    _ => 0,
                };
                if let Err(violation) = membership.handle_message(now, link, message) {
                    debug!(?link, %violation, "rejecting membership message");
                    return Err(match violation {
                        MembershipViolation::InvalidSignature => PeerError::BadSignature,
                        _ => PeerError::BadMessage,
                    });
                }
                Ok(bytes.len() / MEMBERSHIP_BYTES_PER_TOKEN + request_tokens)
            }
            MessageKind::Head => {
                let message = decoded(HeadMessage::decode(bytes))?;
                let request_tokens = match &message {
                    HeadMessage::Digest { .. }
                    | HeadMessage::Buckets { .. }
                    | HeadMessage::Summaries { .. } => SCAN_REQUEST_TOKENS,
                    HeadMessage::GetHeads(authors) => authors.len(),
                    HeadMessage::GetInfo(hashes) => 2 * hashes.len(),
                    _ => 0,
                };
                heads
                    .handle_message(now, link, message)
                    .map_err(|_| PeerError::BadSignature)?;
                // M-39: online time resumes as soon as a quorum is back. Otherwise the HEAD timer
                // keeps presence accurate enough.
                self.work.presence_changed |= membership
                    .as_ref()
                    .is_some_and(|membership| !membership.has_quorum());
                Ok(bytes.len() / HEAD_BYTES_PER_TOKEN + request_tokens)
            }
            MessageKind::Overlay => {
                let message = decoded(OverlayMessage::decode(bytes))?;
                if let Some(overlay) = overlay {
                    // N-1: a heartbeat with an invalid signature closes the link.
                    if !overlay.verify(&message) {
                        return Err(PeerError::BadSignature);
                    }
                    match message {
                        OverlayMessage::Contacts(contacts) => {
                            self.handle_contacts(now.instant, link, contacts)
                        }
                        message => overlay.handle_message(now.instant, link, message),
                    }
                } else {
                    // P-16: a bot without an overlay ignores overlay messages.
                    trace!(?link, "dropping overlay message: overlay is disabled");
                }
                Ok(OVERLAY_MESSAGE_TOKENS)
            }
            MessageKind::Data => {
                let message = decoded(DataMessage::decode(bytes))?;
                let tokens = match message {
                    // The receiver's own requests pace these, and unsolicited ones are cheap to
                    // drop.
                    DataMessage::SyncResponse(_) | DataMessage::Blobs(_) if data.is_some() => 0,
                    _ => bytes.len() / DATA_BYTES_PER_TOKEN,
                };
                let Some(data) = data else {
                    // P-16: a bot without shared data ignores data messages.
                    trace!(?link, "dropping data message: shared data is disabled");
                    return Ok(tokens);
                };
                match data.handle_message(now, link, message) {
                    Err(DataMessageError::InvalidSignature) => Err(PeerError::BadSignature),
                    Err(DataMessageError::Malformed) => Err(PeerError::BadMessage),
                    // A message that the replica merely drops is not the peer's fault.
                    Ok(()) | Err(_) => Ok(tokens),
                }
            }
            // Commands and claims travel only inside envelopes, and clusters use separate links.
            MessageKind::Command | MessageKind::Claim | MessageKind::Cluster => {
                Err(PeerError::BadMessage)
            }
        }
    }

    /// Fires the timers of one protocol state machine, after passing it the current values of any
    /// outside state that those timers depend on.
    pub(super) fn dispatch_timeout(&mut self, now: Now, id: MachineId) {
        self.work.last_timeouts[id as usize] = now.instant;
        match id {
            // M-41: an absence is attested only on current information.
            MachineId::Membership
                if self
                    .machines
                    .membership
                    .as_ref()
                    .is_some_and(|m| m.is_tick_due(now.instant)) =>
            {
                self.propagate_presence(now.instant);
            }
            MachineId::Heads => self.work.presence_changed = true,
            _ => {}
        }
        if let Some(machine) = self.machines.get(id) {
            machine.handle_timeout(now);
        }
    }

    /// Executes the next action of one state machine. Returns `false` if the state machine has
    /// none, or is disabled or throttled.
    pub(super) fn poll_machine(&mut self, now: Now, id: MachineId) -> bool {
        self.try_poll_machine(now, id).is_some()
    }

    /// Implements [`Node::poll_machine`], returning `None` if no action was executed.
    fn try_poll_machine(&mut self, now: Now, id: MachineId) -> Option<()> {
        match id {
            MachineId::Membership => {
                let action = self.machines.membership.as_mut()?.poll()?;
                self.on_membership_action(now.instant, action);
            }
            MachineId::Broadcast => {
                let action = self.machines.broadcast.poll()?;
                self.on_broadcast_action(now, action);
            }
            MachineId::Heads => {
                let action = self.machines.heads.poll()?;
                self.on_head_action(now.instant, action);
            }
            MachineId::Overlay => {
                let action = self.machines.overlay.as_mut()?.poll()?;
                self.on_overlay_action(now.instant, action);
            }
            MachineId::Commands => {
                let action = self.machines.commands.poll()?;
                self.on_command_action(now, action);
            }
            MachineId::Claims => match self.machines.claims.poll()? {
                ClaimAction::Broadcast(message) => {
                    self.send_envelope(now.instant, None, |out| message.encode(out))
                }
                ClaimAction::Notify(ticket, update) => self.on_claim_update(ticket, update),
            },
            MachineId::Data => {
                // Garbage collection can delete thousands of storage items at once. Leave half of
                // the output queue to the other state machines, except during shutdown.
                let is_crowded = self.outbox.len() >= self.limits.max_queued_outputs / 2;
                if is_crowded && !self.work.is_shutting_down {
                    self.work.is_deferred = true;
                    return None;
                }
                let action = self.machines.data.as_mut()?.poll()?;
                self.on_data_action(action);
            }
        }
        Some(())
    }

    /// Executes an action of the membership state machine.
    fn on_membership_action(&mut self, now: Instant, action: MembershipAction) {
        match action {
            MembershipAction::HasMessages(link) => {
                self.work.links.insert(link);
            }
            MembershipAction::Persist { write, key, value } => {
                self.persist_tracked(MachineId::Membership, write, key, value)
            }
            // M-46: membership is polled first, so no other state machine acts on the old list.
            MembershipAction::LedgerChanged => self.propagate_members(now),
            MembershipAction::Connect { peer, addresses } => {
                self.connect_restricted(now, peer, addresses)
            }
            MembershipAction::Release => self.release_restricted(now),
            MembershipAction::Close(link) => self.close_restricted(now, link),
            MembershipAction::Notify(event) => {
                self.outbox.notify(Event::Membership(Box::new(event)))
            }
        }
    }

    /// Executes an action of the broadcast state machine.
    fn on_broadcast_action(&mut self, now: Now, action: BroadcastAction) {
        match action {
            BroadcastAction::HasMessages(link) => {
                self.work.links.insert(link);
            }
            BroadcastAction::Persist { write, key, value } => {
                self.persist_tracked(MachineId::Broadcast, write, key, value)
            }
            BroadcastAction::Published(id) => {
                self.machines.heads.set_last_post(id.seq);
                self.outbox.notify(Event::Published { id });
            }
            BroadcastAction::Deliver(delivery) => self.outbox.notify(match delivery {
                PostDelivery::Post(post, link) => Event::Post { post, link },
                PostDelivery::Gap { author, count } => Event::PostGap { author, count },
            }),
            BroadcastAction::Envelope {
                from,
                body,
                is_sealed,
            } => {
                // K-8: the author is at fault, not the neighbour that relayed the envelope, so the
                // link stays open.
                if self.dispatch_envelope(now, from, body, is_sealed).is_none() {
                    debug!(%from, "dropping envelope with malformed body");
                }
            }
            BroadcastAction::Activity { is_local } => {
                if let Some(overlay) = &mut self.machines.overlay {
                    overlay.handle_broadcast(now.instant, is_local);
                }
            }
            BroadcastAction::Plumtree(action) => self.on_plumtree_action(now, action),
        }
    }

    /// Decrypts and decodes the body of an envelope, and passes it to its state machine. Returns
    /// `None` if the body is invalid.
    fn dispatch_envelope(
        &mut self,
        now: Now,
        from: BotId,
        mut body: Bytes,
        is_sealed: bool,
    ) -> Option<()> {
        if is_sealed {
            body = self
                .sealer
                .open(SealPurpose::Envelope, from.as_bytes(), &body)?
                .into();
        } else if let Ok(message) = ClaimMessage::decode(&body) {
            self.machines.claims.handle_message(now, from, &message);
            return Some(());
        }
        let message = CommandMessage::decode(&body).ok()?;
        self.machines.commands.handle_message(now, from, message);
        Some(())
    }

    /// Sends the message that `encode` writes in an envelope: encrypted for the member `to`,
    /// or in plaintext to all members if `to` is `None`.
    fn send_envelope(
        &mut self,
        now: Instant,
        to: Option<BotId>,
        encode: impl FnOnce(&mut BytesMut),
    ) {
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
        let Machines {
            broadcast, heads, ..
        } = &mut self.machines;
        let HeadVersion { incarnation, seq } = heads.version();
        broadcast.send_envelope(now, to, &body, (incarnation, seq), next_hop(heads, to));
    }

    /// Executes an action of the Plumtree broadcast protocol: sends a message, or reports a link's
    /// state (such as eager or lazy) to the status gossip and the overlay.
    fn on_plumtree_action(&mut self, now: Now, action: PlumtreeAction) {
        match action {
            PlumtreeAction::Forward { link, bytes } => self.send(now.instant, link, bytes),
            PlumtreeAction::Send { link, message } => {
                self.send_encoded(now.instant, link, |out| message.encode(out))
            }
            PlumtreeAction::ModeChanged { link, is_eager } => {
                // H-7: HEADs are forwarded over the eager links.
                self.machines.heads.set_eager(now, link, is_eager);
                if let Some(overlay) = &mut self.machines.overlay {
                    overlay.handle_mode_changed(link, is_eager);
                }
            }
            PlumtreeAction::BacklogAnnounced { link, has_missing } => {
                if let Some(overlay) = &mut self.machines.overlay {
                    overlay.handle_backlog_announced(now.instant, link, has_missing);
                }
            }
            PlumtreeAction::SoleSource { link } => {
                if let Some(overlay) = &mut self.machines.overlay {
                    overlay.handle_sole_source(now.instant, link);
                }
            }
            PlumtreeAction::Withholding { link, offences } => {
                if let Some(overlay) = &mut self.machines.overlay {
                    overlay.handle_withholding(now.instant, link, offences);
                }
            }
        }
    }

    /// Executes an action of the state machine that gossips status reports (HEADs).
    fn on_head_action(&mut self, now: Instant, action: HeadAction) {
        match action {
            HeadAction::HasMessages(link) => {
                self.work.links.insert(link);
            }
            HeadAction::DigestMismatch(link) => {
                // N-6: a differing HEAD digest also shows that the peer has something new.
                if let Some(overlay) = &mut self.machines.overlay {
                    overlay.handle_backlog_announced(now, link, true);
                }
            }
            HeadAction::PostsReported { author } => {
                if let Some(status) = author_status(&self.machines.heads, &author) {
                    self.machines
                        .broadcast
                        .handle_posts_reported(now, author, status);
                }
            }
            HeadAction::Persist { write, key, value } => {
                self.persist_tracked(MachineId::Heads, write, key, value)
            }
            HeadAction::Notify(event) => {
                self.work.presence_changed |= matches!(event, HeadEvent::Appeared { .. });
                if let HeadEvent::InfoAvailable { member } = &event {
                    self.propagate_member_info(now, member);
                }
                self.outbox.notify(Event::Head(Box::new(event)));
            }
        }
    }

    /// Executes an action of the overlay.
    fn on_overlay_action(&mut self, now: Instant, action: OverlayAction) {
        match action {
            OverlayAction::Dial { peer } => self.dial_once(now, peer),
            OverlayAction::DialSilent { rotation } => self.dial_silent_member(now, rotation),
            OverlayAction::Close { link, reason } => match reason {
                // S-6, L-53: the peer is not informed of its misbehaviour.
                DisconnectReason::Withholding => {
                    self.terminate_link(now, link, PeerError::Withholding.into())
                }
                DisconnectReason::Full => self.close_link(now, link, CloseCode::Full),
                DisconnectReason::DiscoveryDone => {
                    self.close_link(now, link, CloseCode::OtherBranch)
                }
            },
            OverlayAction::Send { link, message } => {
                self.send_encoded(now, link, |out| message.encode(out))
            }
            OverlayAction::SetEager { link, is_eager } => {
                self.machines.broadcast.set_eager(now, link, is_eager)
            }
            OverlayAction::Persist { key, value } => {
                self.persist(key, value);
            }
        }
    }

    /// Executes an action of the state machine for remote command calls, whose messages are signed
    /// and routed between members.
    fn on_command_action(&mut self, now: Now, action: CommandAction) {
        match action {
            CommandAction::Send { to, message } => {
                self.send_envelope(now.instant, to, |out| message.encode(out))
            }
            CommandAction::Persist { write, key, value } => {
                self.persist_tracked(MachineId::Commands, write, key, value)
            }
            CommandAction::Notify(event) => self.outbox.notify(Event::Command(Box::new(event))),
        }
    }

    /// Executes an action of the shared data replica.
    fn on_data_action(&mut self, action: DataAction) {
        match action {
            DataAction::HasMessages(link) => {
                self.work.links.insert(link);
            }
            DataAction::Persist { write, key, value } => {
                self.persist_tracked(MachineId::Data, write, key, value)
            }
            DataAction::LoadBlob { key } => self.outbox.push(Action::Load { key }),
            DataAction::Notify(event) => self.outbox.notify(Event::Data(Box::new(event))),
        }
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
        signed_at: entry.head.time(),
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
