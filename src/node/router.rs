//! The router.

use alloc::boxed::Box;

use bytes::{Bytes, BytesMut};

use super::machines::{MachineId, Machines};
use super::{Action, Event, Node};
use crate::ids::LinkId;
use crate::protocol::broadcast::{
    BroadcastAction, Envelope, PlumtreeAction, PlumtreeMessage, Post, PostVerdict,
};
use crate::protocol::commands::{CommandAction, CommandMessage};
use crate::protocol::data::replica::DataMessageError;
use crate::protocol::data::{DataAction, DataEvent, DataMessage};
use crate::protocol::heads::{HeadAction, HeadEvent, HeadMessage};
use crate::protocol::join::{AdmissionAction, ApplicantAction, JoinMessage};
use crate::protocol::ledger::{LedgerAction, LedgerEvent, LedgerMessage, Refusal};
use crate::protocol::link::{CloseCode, PeerError};
use crate::protocol::overlay::{DisconnectReason, OverlayAction, OverlayMessage};
use crate::time::Now;
use crate::wire::MessageKind;

// A link's budget (`Limits::posts`) is counted in posts. Each message costs one, and these cost
// more.
/// Bytes of a message about the ledger that cost one post: a statement and its signature have some
/// 200.
const LEDGER_BYTES_PER_TOKEN: usize = 200;
/// Bytes of HEADs that cost one post: a signature to check.
const HEAD_BYTES_PER_TOKEN: usize = 140;
/// Bytes of a message about data that cost one post.
const DATA_BYTES_PER_TOKEN: usize = 1024;
/// A question that makes this bot look through all that it holds: it has few bytes, and is seldom
/// asked in good faith.
const SCAN_REQUEST_TOKENS: usize = 50;
/// A message about neighbours: some hundred a second are far more than an honest one has to say.
const OVERLAY_MESSAGE_TOKENS: usize = 20;

impl Node {
    /// Decodes a member's message, and hands it to its machine. Says how many posts it costs
    /// besides the first, or why the link is to be closed.
    pub(super) fn dispatch_message(
        &mut self,
        now: Now,
        link: LinkId,
        kind: MessageKind,
        bytes: &Bytes,
    ) -> Result<usize, PeerError> {
        let Machines {
            ledger,
            applicant,
            admissions,
            broadcast,
            heads,
            overlay,
            data,
            ..
        } = &mut self.machines;
        match kind {
            MessageKind::Post => {
                match broadcast.handle_post(now.instant, link, decoded(Post::decode(bytes))?) {
                    PostVerdict::Forged => Err(PeerError::BadSignature),
                    PostVerdict::New | PostVerdict::Duplicate | PostVerdict::NonMember => Ok(0),
                }
            }
            MessageKind::Envelope => broadcast
                .handle_envelope(now.instant, link, &decoded(Envelope::decode(bytes))?, heads)
                .map(|()| 0),
            MessageKind::Plumtree => {
                broadcast.handle_message(
                    now.instant,
                    link,
                    decoded(PlumtreeMessage::decode(bytes))?,
                );
                Ok(0)
            }
            MessageKind::Ledger => {
                let message = decoded(LedgerMessage::decode(bytes))?;
                let is_search = matches!(
                    message,
                    LedgerMessage::Have { .. } | LedgerMessage::AskCertificates { .. }
                );
                match (ledger, applicant) {
                    (Some(ledger), _) => match ledger.handle_message(now.wall, link, message) {
                        Err(Refusal::Forged) => return Err(PeerError::BadSignature),
                        Err(Refusal::Layout) => return Err(PeerError::BadMessage),
                        // What counts for another place, or comes late, is nobody's fault.
                        Ok(()) | Err(_) => {}
                    },
                    // Heights that come behind the genesis are asked for again.
                    (None, Some(applicant)) => applicant.handle_message(&message),
                    (None, None) => return Err(PeerError::BadMessage),
                }
                Ok(bytes.len() / LEDGER_BYTES_PER_TOKEN
                    + if is_search { SCAN_REQUEST_TOKENS } else { 0 })
            }
            MessageKind::Apply => {
                let ledger = ledger.as_deref().ok_or(PeerError::BadMessage)?;
                admissions
                    .handle_message(now, link, decoded(JoinMessage::decode(bytes))?, ledger)
                    .map(|()| 0)
            }
            MessageKind::Receipt => {
                let JoinMessage::Receipt(receipt) = decoded(JoinMessage::decode(bytes))? else {
                    return Err(PeerError::BadMessage);
                };
                applicant
                    .iter_mut()
                    .for_each(|applicant| applicant.handle_receipt(receipt));
                Ok(0)
            }
            MessageKind::Head => {
                let message = decoded(HeadMessage::decode(bytes))?;
                let more = match &message {
                    HeadMessage::Digest { .. }
                    | HeadMessage::Buckets { .. }
                    | HeadMessage::Summaries { .. } => SCAN_REQUEST_TOKENS,
                    HeadMessage::GetHeads(names) => names.len(),
                    HeadMessage::GetInfo(cards) => 2 * cards.len(),
                    _ => 0,
                };
                heads
                    .handle_message(now, link, message)
                    .map_err(|_| PeerError::BadSignature)?;
                Ok(bytes.len() / HEAD_BYTES_PER_TOKEN + more)
            }
            MessageKind::Overlay => {
                let message = decoded(OverlayMessage::decode(bytes))?;
                // A bot that dials only whom it is told to has no use for it.
                if let Some(overlay) = overlay {
                    if !overlay.verify(&message) {
                        return Err(PeerError::BadSignature);
                    }
                    overlay.handle_message(now.instant, link, message);
                }
                Ok(OVERLAY_MESSAGE_TOKENS)
            }
            MessageKind::Data => {
                let message = decoded(DataMessage::decode(bytes))?;
                match data
                    .as_mut()
                    .map(|data| data.handle_message(now, link, message))
                {
                    Some(Err(DataMessageError::InvalidSignature)) => Err(PeerError::BadSignature),
                    Some(Err(DataMessageError::Malformed)) => Err(PeerError::BadMessage),
                    // What counts for nobody, is too much at once, or comes to a bot that shares no
                    // data, closes nothing.
                    Some(Ok(()) | Err(_)) | None => Ok(bytes.len() / DATA_BYTES_PER_TOKEN),
                }
            }
            // Commands come inside letters, and clusters have links of their own.
            MessageKind::Command | MessageKind::Cluster => Err(PeerError::BadMessage),
        }
    }

    /// Tells a machine the time, and first what it is to know of the others by then.
    pub(super) fn dispatch_timeout(&mut self, now: Now, id: MachineId) {
        self.work.last_timeouts[id as usize] = now.instant;
        match id {
            // A former member keeps its link only while the ledger waits for the later height that
            // it claims.
            MachineId::Ledger => self.disconnect_non_members(now.instant),
            // The next HEAD says where the data stand.
            MachineId::Heads => self.propagate_data_root(now.instant),
            _ => {}
        }
        self.machines
            .get(id)
            .into_iter()
            .for_each(|machine| machine.handle_timeout(now));
    }

    /// Carries out the next thing that a machine asks for; whether there was one.
    pub(super) fn poll_machine(&mut self, now: Now, id: MachineId) -> bool {
        let Machines {
            ledger,
            applicant,
            admissions,
            broadcast,
            heads,
            overlay,
            commands,
            data,
            ..
        } = &mut self.machines;
        let result = match id {
            MachineId::Ledger => ledger
                .as_mut()
                .and_then(|it| it.poll())
                .map(|action| self.on_ledger_action(action)),
            MachineId::Applicant => applicant
                .as_mut()
                .and_then(|it| it.poll())
                .map(|action| self.on_applicant_action(now, action)),
            MachineId::Admissions => admissions
                .poll()
                .map(|action| self.on_admission_action(now, action)),
            MachineId::Broadcast => broadcast
                .poll()
                .map(|action| self.on_broadcast_action(now, action)),
            MachineId::Heads => heads.poll().map(|action| self.on_head_action(now, action)),
            MachineId::Overlay => overlay
                .as_mut()
                .and_then(|it| it.poll())
                .map(|action| self.on_overlay_action(now, action)),
            MachineId::Commands => commands
                .poll()
                .map(|action| self.on_command_action(now, action)),
            // Data may have thousands of records to delete at once. They leave half of the outbox
            // to the others, unless the node shuts down.
            MachineId::Data
                if self.outbox.len() >= self.limits.max_queued_outputs / 2
                    && !self.work.is_shutting_down =>
            {
                self.work.is_deferred = true;
                None
            }
            MachineId::Data => data
                .as_mut()
                .and_then(|it| it.poll())
                .map(|action| self.on_data_action(action)),
        };
        result.is_some()
    }

    fn on_ledger_action(&mut self, action: LedgerAction) {
        match action {
            LedgerAction::HasMessages(link) => drop(self.work.links.insert(link)),
            LedgerAction::Persist { write, key, value } => {
                self.persist_tracked(MachineId::Ledger, write, key, value)
            }
            LedgerAction::Notify(event) => {
                if let LedgerEvent::Height(header) = &event {
                    self.work.members_changed = true;
                    self.machines
                        .applicant
                        .iter_mut()
                        .for_each(|applicant| applicant.handle_height(header));
                    self.machines.admissions.handle_height(header);
                }
                self.outbox.notify(Event::Ledger(Box::new(event)));
            }
        }
    }

    fn on_applicant_action(&mut self, Now { instant: now, wall }: Now, action: ApplicantAction) {
        let Some(applicant) = &mut self.machines.applicant else {
            return;
        };
        let inviter = applicant.inviter();
        match action {
            ApplicantAction::Send { link, bytes } => self.send(now, link, bytes),
            ApplicantAction::Persist { key, value } => drop(self.persist(key, value)),
            ApplicantAction::Begin(genesis) => {
                let mut seed = [0; 32];
                self.random.fill(&mut seed);
                self.machines.ledger = Some(Box::new(applicant.begin_ledger(&genesis, seed, wall)));
                self.work.members_changed = true;
                let links = self.links.ids_where(|entry| entry.is_applying_to(inviter));
                links
                    .into_iter()
                    .for_each(|link| self.notify_link_up(now, link));
            }
            ApplicantAction::Notify(state) => self.outbox.notify(Event::JoinProgress(state)),
            ApplicantAction::Leave => {
                self.links.targets.remove(&inviter);
                self.close_applicant_links(now, inviter);
            }
            ApplicantAction::End { has_joined } => {
                self.machines.applicant = None;
                if has_joined {
                    self.work.members_changed = true;
                    self.redial_as_member(now);
                }
            }
        }
    }

    fn on_admission_action(&mut self, Now { instant: now, .. }: Now, action: AdmissionAction) {
        match action {
            AdmissionAction::Send { link, message } => {
                self.send_encoded(now, link, |out| message.encode(out))
            }
            AdmissionAction::Persist { key, value } => drop(self.persist(key, value)),
            AdmissionAction::Ask {
                application,
                words: reason,
            } => {
                let _ = self.propose_admission(now, application, reason);
            }
            AdmissionAction::Applied {
                applicant,
                words: reason,
            } => self
                .outbox
                .notify(Event::JoinRequested { applicant, reason }),
        }
    }

    fn on_broadcast_action(&mut self, clocks: Now, action: BroadcastAction) {
        let (
            now,
            Machines {
                heads,
                overlay,
                commands,
                ..
            },
        ) = (clocks.instant, &mut self.machines);
        let overlay = overlay.iter_mut();
        match action {
            BroadcastAction::HasMessages(link) => drop(self.work.links.insert(link)),
            BroadcastAction::Persist { write, key, value } => {
                self.persist_tracked(MachineId::Broadcast, write, key, value)
            }
            BroadcastAction::Published(id) => self.outbox.notify(Event::Published { id }),
            BroadcastAction::Post(post, link) => self.outbox.notify(Event::Post { post, link }),
            // It can only be about commands; its author wrote it, and not the neighbour that
            // brought it.
            BroadcastAction::Envelope { from, body } => {
                CommandMessage::decode(&body)
                    .into_iter()
                    .for_each(|it| commands.handle_message(clocks, from, it));
            }
            BroadcastAction::Activity { is_local: is_own } => {
                overlay.for_each(|it| it.handle_broadcast(now, is_own))
            }
            BroadcastAction::Plumtree(action) => match action {
                PlumtreeAction::Forward { link, bytes } => self.send(now, link, bytes),
                PlumtreeAction::Send { link, message } => {
                    self.send_encoded(now, link, |out| message.encode(out))
                }
                PlumtreeAction::ModeChanged { link, is_eager } => {
                    heads.set_eager(clocks, link, is_eager);
                    overlay.for_each(|it| it.handle_mode_changed(link, is_eager));
                }
                PlumtreeAction::BacklogAnnounced {
                    link,
                    has_missing: has_news,
                } => overlay.for_each(|it| it.handle_backlog_announced(now, link, has_news)),
                PlumtreeAction::SoleSource { link } => {
                    overlay.for_each(|it| it.handle_sole_source(now, link))
                }
                PlumtreeAction::Withholding {
                    link,
                    offences: times,
                } => overlay.for_each(|it| it.handle_withholding(now, link, times)),
            },
        }
    }

    fn on_head_action(&mut self, Now { instant: now, .. }: Now, action: HeadAction) {
        match action {
            HeadAction::HasMessages(link) => drop(self.work.links.insert(link)),
            HeadAction::DigestMismatch(link) => self
                .machines
                .overlay
                .iter_mut()
                .for_each(|it| it.handle_backlog_announced(now, link, true)),
            HeadAction::Persist { write, key, value } => {
                self.persist_tracked(MachineId::Heads, write, key, value)
            }
            HeadAction::Notify(event) => {
                match &event {
                    HeadEvent::InfoAvailable { member } => self.propagate_member_info(now, member),
                    HeadEvent::RollbackDetected { .. } => self.machines.broadcast.skip_backlog(now),
                    _ => {}
                }
                self.outbox.notify(Event::Head(Box::new(event)));
            }
        }
    }

    fn on_overlay_action(&mut self, Now { instant: now, .. }: Now, action: OverlayAction) {
        match action {
            OverlayAction::Dial { peer, address } => self.dial_once(now, peer, address),
            OverlayAction::DialSilent { rotation: turn } => self.dial_silent_member(now, turn),
            OverlayAction::Close {
                link,
                reason: DisconnectReason::Withholding,
            } => {
                self.remove_link(now, link, PeerError::Withholding.into(), true);
            }
            OverlayAction::Close {
                link,
                reason: error,
            } => {
                self.close_link(
                    now,
                    link,
                    if error == DisconnectReason::Full {
                        CloseCode::Full
                    } else {
                        CloseCode::OtherBranch
                    },
                );
            }
            OverlayAction::Send { link, message } => {
                self.send_encoded(now, link, |out| message.encode(out))
            }
            OverlayAction::SetEager { link, is_eager } => {
                self.machines.broadcast.set_eager(now, link, is_eager)
            }
            OverlayAction::Persist { key, value } => drop(self.persist(key, value)),
        }
    }

    fn on_command_action(&mut self, now: Now, action: CommandAction) {
        match action {
            CommandAction::Send { to, message } => {
                let mut body = BytesMut::new();
                message.encode(&mut body);
                self.machines
                    .broadcast
                    .send_envelope(now.instant, to, &body, &self.machines.heads);
            }
            CommandAction::Persist { write, key, value } => {
                self.persist_tracked(MachineId::Commands, write, key, value)
            }
            CommandAction::Notify(event) => self.outbox.notify(Event::Command(Box::new(event))),
        }
    }

    fn on_data_action(&mut self, action: DataAction) {
        match action {
            DataAction::HasMessages(link) => drop(self.work.links.insert(link)),
            DataAction::Persist { write, key, value } => {
                self.persist_tracked(MachineId::Data, write, key, value)
            }
            DataAction::LoadBlob { key } => self.outbox.push(Action::Load { key }),
            DataAction::Notify(event) => {
                self.work.sync_state_changed |= matches!(event, DataEvent::State(_));
                self.outbox.notify(Event::Data(Box::new(event)));
            }
        }
    }
}

/// What cannot be decoded closes its link.
fn decoded<M, E>(message: Result<M, E>) -> Result<M, PeerError> {
    message.map_err(|_| PeerError::BadMessage)
}
