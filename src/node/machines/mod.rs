#![doc = include_str!("README.md")]

mod admissions;
mod applicant;
mod between;
mod commands;
mod data;
mod heads;
mod ledger;
mod live;
mod neighbours;

use alloc::boxed::Box;

use bytes::{Bytes, BytesMut};

use super::start::Start;
use super::{Action, Config, Event, Node};
use crate::ids::LinkId;
use crate::protocol::Machine;
use crate::protocol::commands::{CommandAction, CommandMessage, Commands};
use crate::protocol::data::replica::DataRefusal;
use crate::protocol::data::{DataAction, DataEvent, DataMessage, Replica};
use crate::protocol::heads::{HeadAction, HeadEvent, HeadMessage, Heads};
use crate::protocol::join::{AdmissionAction, Admissions, Applicant, ApplicantAction, JoinMessage};
use crate::protocol::ledger::{
    Ledger, LedgerAction, LedgerEvent, LedgerMessage, Refusal, RestoreError,
};
use crate::protocol::link::{Code, Fault};
use crate::protocol::live::{
    Letter, Live, LiveAction, Post, PostVerdict, SpreadAction, SpreadMessage,
};
use crate::protocol::neighbours::{NeighbourAction, NeighbourMessage, Neighbours, Parting};
use crate::time::Now;
use crate::wire::MessageKind;

// A link's budget (`Limits::posts`) is counted in posts. Each message costs one, and these cost more.
/// Bytes of a message about the ledger that cost one post: a statement and its signature have some 200.
const LEDGER_BYTES_A_POST: usize = 200;
/// Bytes of HEADs that cost one post: a signature to check.
const HEAD_BYTES_A_POST: usize = 140;
/// Bytes of a message about data that cost one post.
const DATA_BYTES_A_POST: usize = 1024;
/// A question that makes this bot look through all that it holds: it has few bytes, and is seldom asked in good faith.
const POSTS_A_SEARCH: usize = 50;
/// A message about neighbours: some hundred a second are far more than an honest one has to say.
const POSTS_A_NEIGHBOUR: usize = 20;

/// Names a machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MachineId {
    Ledger,
    Applicant,
    Admissions,
    Live,
    Heads,
    Neighbours,
    Commands,
    Data,
}

impl MachineId {
    /// All of them, the most urgent first.
    pub(super) const ALL: &[Self] = &[
        Self::Ledger,
        Self::Applicant,
        Self::Admissions,
        Self::Live,
        Self::Heads,
        Self::Neighbours,
        Self::Commands,
        Self::Data,
    ];
}

/// What a node is made of, besides its links.
pub(super) struct Machines {
    /// Nothing when the members stay who they are, and while an applicant fetches the genesis.
    pub(super) ledger: Option<Box<Ledger>>,
    /// This bot's way into the community; nothing for a member.
    pub(super) applicant: Option<Box<Applicant>>,
    pub(super) admissions: Box<Admissions>,
    pub(super) live: Box<Live>,
    pub(super) heads: Box<Heads>,
    /// Nothing in a bot that dials only whom it is told to.
    pub(super) neighbours: Option<Box<Neighbours>>,
    pub(super) commands: Box<Commands>,
    /// Nothing in a bot that shares no data.
    pub(super) data: Option<Box<Replica>>,
}

impl Machines {
    pub(super) fn begin(config: &mut Config, start: &mut Start<'_>) -> Result<Self, RestoreError> {
        let (ledger, applicant) = match config.ledger.take() {
            Some(origin) => {
                let (community, seed, wall) =
                    (config.community, start.seed("ledger"), start.now.wall);
                origin.begin(
                    community,
                    start.identity,
                    &start.crypto,
                    seed,
                    wall,
                    &mut start.records,
                )?
            }
            None => (None, None),
        };
        let admissions = admissions::begin(start)?;
        let heads = heads::begin(config, start);
        let live = live::begin(config, start, heads.version().boot)?;
        let commands = commands::begin(start);
        let neighbours = neighbours::begin(config, start);
        let data = data::begin(config, start);
        Ok(Self {
            ledger,
            applicant,
            admissions,
            live,
            heads,
            neighbours,
            commands,
            data,
        })
    }

    /// Tells all that this bot has.
    pub(super) fn for_each(&mut self, mut tell: impl FnMut(&mut dyn Machine)) {
        MachineId::ALL
            .iter()
            .for_each(|id| self.get(*id).into_iter().for_each(&mut tell));
    }

    /// A machine, if this bot has it.
    pub(super) fn get(&mut self, id: MachineId) -> Option<&mut dyn Machine> {
        Some(match id {
            MachineId::Ledger => self.ledger.as_deref_mut()?,
            MachineId::Applicant => self.applicant.as_deref_mut()?,
            MachineId::Admissions => &mut *self.admissions,
            MachineId::Live => &mut *self.live,
            MachineId::Heads => &mut *self.heads,
            MachineId::Neighbours => self.neighbours.as_deref_mut()?,
            MachineId::Commands => &mut *self.commands,
            MachineId::Data => self.data.as_deref_mut()?,
        })
    }
}

impl Node {
    /// Decodes a member's message, and hands it to its machine. Says how many posts it costs besides the first, or why the link is to be
    /// closed.
    pub(super) fn hear(
        &mut self,
        now: Now,
        link: LinkId,
        kind: MessageKind,
        bytes: &Bytes,
    ) -> Result<usize, Fault> {
        let Machines {
            ledger,
            applicant,
            admissions,
            live,
            heads,
            neighbours,
            data,
            ..
        } = &mut self.machines;
        match kind {
            MessageKind::Post => {
                match live.handle_post(now.instant, link, decoded(Post::decode(bytes))?) {
                    PostVerdict::Forged => Err(Fault::BadSignature),
                    PostVerdict::New | PostVerdict::Duplicate | PostVerdict::Stranger => Ok(0),
                }
            }
            MessageKind::Letter => live
                .handle_letter(now.instant, link, &decoded(Letter::decode(bytes))?, heads)
                .map(|()| 0),
            MessageKind::Spread => {
                live.handle_message(now.instant, link, decoded(SpreadMessage::decode(bytes))?);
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
                        Err(Refusal::Forged) => return Err(Fault::BadSignature),
                        Err(Refusal::Layout) => return Err(Fault::BadMessage),
                        // What counts for another place, or comes late, is nobody's fault.
                        Ok(()) | Err(_) => {}
                    },
                    // Heights that come behind the genesis are asked for again.
                    (None, Some(applicant)) => applicant.handle_message(&message),
                    (None, None) => return Err(Fault::BadMessage),
                }
                Ok(bytes.len() / LEDGER_BYTES_A_POST + if is_search { POSTS_A_SEARCH } else { 0 })
            }
            MessageKind::Apply => {
                let ledger = ledger.as_deref().ok_or(Fault::BadMessage)?;
                admissions
                    .handle_message(now, link, decoded(JoinMessage::decode(bytes))?, ledger)
                    .map(|()| 0)
            }
            MessageKind::Receipt => {
                let JoinMessage::Receipt(receipt) = decoded(JoinMessage::decode(bytes))? else {
                    return Err(Fault::BadMessage);
                };
                applicant
                    .iter_mut()
                    .for_each(|applicant| applicant.handle_receipt(receipt));
                Ok(0)
            }
            MessageKind::Head => {
                let message = decoded(HeadMessage::decode(bytes))?;
                let more = match &message {
                    HeadMessage::Compare { .. }
                    | HeadMessage::Parts { .. }
                    | HeadMessage::Have { .. } => POSTS_A_SEARCH,
                    HeadMessage::Ask(names) => names.len(),
                    HeadMessage::AskCards(cards) => 2 * cards.len(),
                    _ => 0,
                };
                heads
                    .handle_message(now, link, message)
                    .map_err(|_| Fault::BadSignature)?;
                Ok(bytes.len() / HEAD_BYTES_A_POST + more)
            }
            MessageKind::Neighbour => {
                let message = decoded(NeighbourMessage::decode(bytes))?;
                // A bot that dials only whom it is told to has no use for it.
                if let Some(neighbours) = neighbours {
                    if !neighbours.is_genuine(&message) {
                        return Err(Fault::BadSignature);
                    }
                    neighbours.handle_message(now.instant, link, message);
                }
                Ok(POSTS_A_NEIGHBOUR)
            }
            MessageKind::Data => {
                let message = decoded(DataMessage::decode(bytes))?;
                match data
                    .as_mut()
                    .map(|data| data.handle_message(now, link, message))
                {
                    Some(Err(DataRefusal::Forged)) => Err(Fault::BadSignature),
                    Some(Err(DataRefusal::Layout)) => Err(Fault::BadMessage),
                    // What counts for nobody, is too much at once, or comes to a bot that shares no data, closes nothing.
                    Some(Ok(()) | Err(_)) | None => Ok(bytes.len() / DATA_BYTES_A_POST),
                }
            }
            // Commands come inside letters, and clusters have links of their own.
            MessageKind::Command | MessageKind::Cluster => Err(Fault::BadMessage),
        }
    }

    /// Tells a machine the time, and first what it is to know of the others by then.
    pub(super) fn tick(&mut self, now: Now, id: MachineId) {
        self.work.ticks[id as usize] = now.instant;
        match id {
            // A former member keeps its link only while the ledger waits for the later height that it claims.
            MachineId::Ledger => self.leave_others(now.instant),
            // The next HEAD says where the data stand.
            MachineId::Heads => self.tell_data(now.instant),
            _ => {}
        }
        self.machines
            .get(id)
            .into_iter()
            .for_each(|machine| machine.handle_tick(now));
    }

    /// Carries out the next thing that a machine asks for; whether there was one.
    pub(super) fn act(&mut self, now: Now, id: MachineId) -> bool {
        let Machines {
            ledger,
            applicant,
            admissions,
            live,
            heads,
            neighbours,
            commands,
            data,
            ..
        } = &mut self.machines;
        let done = match id {
            MachineId::Ledger => ledger
                .as_mut()
                .and_then(|it| it.poll())
                .map(|action| self.act_for_ledger(action)),
            MachineId::Applicant => applicant
                .as_mut()
                .and_then(|it| it.poll())
                .map(|action| self.act_for_applicant(now, action)),
            MachineId::Admissions => admissions
                .poll()
                .map(|action| self.act_for_admissions(now, action)),
            MachineId::Live => live.poll().map(|action| self.act_for_live(now, action)),
            MachineId::Heads => heads.poll().map(|action| self.act_for_heads(now, action)),
            MachineId::Neighbours => neighbours
                .as_mut()
                .and_then(|it| it.poll())
                .map(|action| self.act_for_neighbours(now, action)),
            MachineId::Commands => commands
                .poll()
                .map(|action| self.act_for_commands(now, action)),
            // Data may have thousands of records to delete at once. They leave half of the outbox to the others, unless the node shuts down.
            MachineId::Data
                if self.outbox.len() >= self.limits.outbox / 2 && !self.work.is_ending =>
            {
                self.work.waits_for_room = true;
                None
            }
            MachineId::Data => data
                .as_mut()
                .and_then(|it| it.poll())
                .map(|action| self.act_for_data(action)),
        };
        done.is_some()
    }

    fn act_for_ledger(&mut self, action: LedgerAction) {
        match action {
            LedgerAction::HasMessages(link) => drop(self.work.links.insert(link)),
            LedgerAction::Persist { write, key, value } => {
                self.write(MachineId::Ledger, write, key, value)
            }
            LedgerAction::Notify(event) => {
                if let LedgerEvent::Height(header) = &event {
                    self.work.are_members_new = true;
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

    fn act_for_applicant(&mut self, Now { instant: now, wall }: Now, action: ApplicantAction) {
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
                self.work.are_members_new = true;
                let links = self.links.filter(|entry| entry.is_applying_to(inviter));
                links
                    .into_iter()
                    .for_each(|link| self.tell_link_up(now, link));
            }
            ApplicantAction::Notify(state) => self.outbox.notify(Event::Joining(state)),
            ApplicantAction::Leave => {
                self.links.targets.remove(&inviter);
                self.stop_applying(now, inviter);
            }
            ApplicantAction::End { has_joined } => {
                self.machines.applicant = None;
                if has_joined {
                    self.work.are_members_new = true;
                    self.come_as_oneself(now);
                }
            }
        }
    }

    fn act_for_admissions(&mut self, Now { instant: now, .. }: Now, action: AdmissionAction) {
        match action {
            AdmissionAction::Send { link, message } => {
                self.send_encoded(now, link, |out| message.encode(out))
            }
            AdmissionAction::Persist { key, value } => drop(self.persist(key, value)),
            AdmissionAction::Ask { application, words } => {
                let _ = self.ask_to_admit(now, application, words);
            }
            AdmissionAction::Applied { applicant, words } => {
                self.outbox.notify(Event::Applied { applicant, words })
            }
        }
    }

    fn act_for_live(&mut self, clocks: Now, action: LiveAction) {
        let (
            now,
            Machines {
                heads,
                neighbours,
                commands,
                ..
            },
        ) = (clocks.instant, &mut self.machines);
        let neighbours = neighbours.iter_mut();
        match action {
            LiveAction::HasMessages(link) => drop(self.work.links.insert(link)),
            LiveAction::Persist { write, key, value } => {
                self.write(MachineId::Live, write, key, value)
            }
            LiveAction::Published(id) => self.outbox.notify(Event::Published { id }),
            LiveAction::Post(post, link) => self.outbox.notify(Event::Post { post, link }),
            // It can only be about commands; its author wrote it, and not the neighbour that brought it.
            LiveAction::Letter { from, body } => {
                CommandMessage::decode(&body)
                    .into_iter()
                    .for_each(|it| commands.handle_message(clocks, from, it));
            }
            LiveAction::News { is_own } => neighbours.for_each(|it| it.note_live(now, is_own)),
            LiveAction::Spread(action) => match action {
                SpreadAction::Pass { link, bytes } => self.send(now, link, bytes),
                SpreadAction::Send { link, message } => {
                    self.send_encoded(now, link, |out| message.encode(out))
                }
                SpreadAction::Eager { link, is_eager } => {
                    heads.set_eager(clocks, link, is_eager);
                    neighbours.for_each(|it| it.note_eager(link, is_eager));
                }
                SpreadAction::Compared { link, has_news } => {
                    neighbours.for_each(|it| it.handle_compared(now, link, has_news))
                }
                SpreadAction::Informed { link } => {
                    neighbours.for_each(|it| it.handle_informed(now, link))
                }
                SpreadAction::Unreliable { link, times } => {
                    neighbours.for_each(|it| it.handle_unreliable(now, link, times))
                }
            },
        }
    }

    fn act_for_heads(&mut self, Now { instant: now, .. }: Now, action: HeadAction) {
        match action {
            HeadAction::HasMessages(link) => drop(self.work.links.insert(link)),
            HeadAction::Differs(link) => self
                .machines
                .neighbours
                .iter_mut()
                .for_each(|it| it.handle_compared(now, link, true)),
            HeadAction::Persist { write, key, value } => {
                self.write(MachineId::Heads, write, key, value)
            }
            HeadAction::Notify(event) => {
                match &event {
                    HeadEvent::Card { member } => self.read_card(now, member),
                    HeadEvent::OldRecords { .. } => self.machines.live.forget_past(now),
                    _ => {}
                }
                self.outbox.notify(Event::Head(Box::new(event)));
            }
        }
    }

    fn act_for_neighbours(&mut self, Now { instant: now, .. }: Now, action: NeighbourAction) {
        match action {
            NeighbourAction::Dial { peer, address } => self.dial_once(now, peer, address),
            NeighbourAction::DialSilent { turn } => self.dial_silent(now, turn),
            NeighbourAction::Close {
                link,
                why: Parting::Unreliable,
            } => {
                self.close_entry(now, link, Fault::Unreliable.into(), true);
            }
            NeighbourAction::Close { link, why } => {
                self.close_link(
                    now,
                    link,
                    if why == Parting::Full {
                        Code::Full
                    } else {
                        Code::OtherBranch
                    },
                );
            }
            NeighbourAction::Send { link, message } => {
                self.send_encoded(now, link, |out| message.encode(out))
            }
            NeighbourAction::SetEager { link, is_eager } => {
                self.machines.live.set_eager(now, link, is_eager)
            }
            NeighbourAction::Persist { key, value } => drop(self.persist(key, value)),
        }
    }

    fn act_for_commands(&mut self, now: Now, action: CommandAction) {
        match action {
            CommandAction::Send { to, message } => {
                let mut body = BytesMut::new();
                message.encode(&mut body);
                self.machines
                    .live
                    .write_letter(now.instant, to, &body, &self.machines.heads);
            }
            CommandAction::Persist { write, key, value } => {
                self.write(MachineId::Commands, write, key, value)
            }
            CommandAction::Notify(event) => self.outbox.notify(Event::Command(Box::new(event))),
        }
    }

    fn act_for_data(&mut self, action: DataAction) {
        match action {
            DataAction::HasMessages(link) => drop(self.work.links.insert(link)),
            DataAction::Persist { write, key, value } => {
                self.write(MachineId::Data, write, key, value)
            }
            DataAction::LoadValue { key } => self.outbox.push(Action::Load { key }),
            DataAction::Notify(event) => {
                self.work.is_other_data |= matches!(event, DataEvent::State(_));
                self.outbox.notify(Event::Data(Box::new(event)));
            }
        }
    }
}

/// What cannot be decoded closes its link.
fn decoded<M, E>(message: Result<M, E>) -> Result<M, Fault> {
    message.map_err(|_| Fault::BadMessage)
}
