//! The ledger in the node: the owner's questions and votes, the messages of other members, and who may link.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use core::time::Duration;

use bytes::Bytes;

use super::{Machine, Machines};
use crate::data::Members;
use crate::heads::{Epoch, Freshness, Seen};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::ledger::{
    Ask, Health, Ledger, LedgerAction, LedgerEvent, LedgerMessage, Place, Presence, Refusal, StatementId, Vote,
    WishError,
};
use crate::link::{Code, Facts, Fault};
use crate::links::LinkEntry;
use crate::node::Node;
use crate::node::interface::{Event, Input};
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::MessageKind;

/// Bytes of a message about the ledger that cost as much as one post: a statement and its signature have some 200.
const BYTES_A_POST: usize = 200;
/// What a question costs that makes this bot look through all that it holds: few bytes, and seldom asked in good faith.
pub(super) const POSTS_A_SEARCH: usize = 50;

pub(super) const MACHINE: Machine = Machine {
    is_for_applicants: true,
    link_up: |machines, now, link| {
        machines.ledger.iter_mut().for_each(|ledger| ledger.handle_link_up(now.wall, link.id, link.peer));
    },
    link_down: |machines, _, link| machines.ledger.iter_mut().for_each(|ledger| ledger.handle_link_down(link)),
    hear,
    next_message: |machines, _, link, out| {
        let message = machines.ledger.as_mut().and_then(|ledger| ledger.next_message(link));
        message.inspect(|message| message.encode(out)).is_some()
    },
    wake_at: |machines, now| {
        let rest = machines.ledger.as_ref()?.wake_at().0.saturating_sub(now.wall.0);
        Some(now.instant + Duration::from_millis(rest))
    },
    tick: |node, now| {
        // A peer that claimed a later height may not have proved it.
        node.leave_others(now.instant);
        node.machines.ledger.iter_mut().for_each(|ledger| ledger.handle_tick(now.wall));
    },
    persisted: |machines, _, write| machines.ledger.iter_mut().for_each(|ledger| ledger.persisted(write)),
    act,
    ..Machine::new(&[MessageKind::Ledger])
};

fn hear(node: &mut Node, now: Now, link: LinkId, _: MessageKind, bytes: &Bytes) -> Result<usize, Fault> {
    let message = LedgerMessage::decode(bytes).map_err(|_| Fault::BadMessage)?;
    let makes_search = matches!(message, LedgerMessage::Have { .. } | LedgerMessage::AskCertificates { .. });
    let cost = bytes.len() / BYTES_A_POST + if makes_search { POSTS_A_SEARCH } else { 0 };
    let ledger = match &mut node.machines {
        Machines { ledger: Some(ledger), .. } => ledger,
        // Heights that come behind the genesis are asked for again.
        Machines { applicant: Some(applicant), .. } => {
            applicant.handle_message(&message);
            return Ok(cost);
        }
        _ => return Err(Fault::BadMessage),
    };
    match ledger.handle_message(now.wall, link, message) {
        Err(Refusal::Forged) => Err(Fault::BadSignature),
        Err(Refusal::Layout) => Err(Fault::BadMessage),
        // What counts for another place, or comes late, is nobody's fault.
        Ok(()) | Err(_) => Ok(cost),
    }
}

fn act(node: &mut Node, _: Instant) -> bool {
    let Machines { ledger: Some(ledger), applicant, admissions, .. } = &mut node.machines else { return false };
    let Some(action) = ledger.poll() else { return false };
    match action {
        LedgerAction::HasMessages(link) => drop(node.work.links.insert(link)),
        LedgerAction::Persist { write, key, value } => node.write(MessageKind::Ledger, write, key, value),
        LedgerAction::Notify(event) => {
            if let LedgerEvent::Height(header) = &event {
                node.work.is_new_height = true;
                applicant.iter_mut().for_each(|applicant| applicant.handle_height(header));
                admissions.handle_height(header);
            }
            node.outbox.notify(Event::Ledger(Box::new(event)));
        }
    }
    true
}

impl Node {
    /// The ledger, to be read: questions, members, rules, what would happen if, why something was decided. Nothing without one,
    /// and for an applicant whose inviter has not answered yet.
    #[must_use]
    pub fn ledger(&self) -> Option<&Ledger> {
        // What is read there, and what that takes of crypto, is no part of a recording.
        self.monitors.iter().for_each(|monitor| monitor.look());
        self.machines.ledger.as_deref()
    }

    /// Whether the community can decide anything now, whom it waits for, and what to do; nothing without a ledger.
    #[must_use]
    pub fn health(&self) -> Option<Health> {
        Some(self.ledger()?.health(|voter| self.presence(voter)))
    }

    /// How a member does: by its link, or by its last HEAD, unless that is older than the end of its link.
    pub(crate) fn presence(&self, member: &BotId) -> Presence {
        let seen = self.machines.heads.get(member);
        let is_linked = self.links.iter().any(|(_, entry)| entry.is_open() && entry.peer() == Some(*member));
        let gone_for = self.links.gone.get(member).map(|at| self.now.since(*at));
        let is_there =
            |seen: &Seen| seen.freshness() == Freshness::Fresh && gone_for.is_none_or(|gone| seen.age < gone);
        if *member != self.id() && !is_linked && !seen.as_ref().is_some_and(is_there) {
            return Presence::Away;
        }
        let own = self.wall.at(self.now).0 / 1000;
        let theirs = seen.map(|seen| seen.head.time().0 / 1000 + seen.age.as_secs());
        Presence::There { ahead_secs: theirs.map_or(0, |theirs| theirs.cast_signed() - own.cast_signed()) }
    }

    /// Asks all members something; it takes this bot's last question back, and leaves once it is durable.
    ///
    /// # Errors
    /// [`WishError`].
    pub fn propose(&mut self, now: Instant, ask: Ask, words: impl Into<Bytes>) -> Result<StatementId, WishError> {
        let words = words.into();
        let now = self.enter(now, |_| Input::Propose(ask.clone(), words.clone()));
        let asked = self.in_ledger(now, |ledger, now| ledger.propose(now, ask, words));
        self.end(now, asked)
    }

    /// Takes this bot's question back.
    ///
    /// # Errors
    /// [`WishError`].
    pub fn withdraw(&mut self, now: Instant) -> Result<(), WishError> {
        let now = self.enter(now, |_| Input::Withdraw);
        let (own, ledger) = (self.id(), self.machines.ledger.as_ref());
        let open = ledger.and_then(|ledger| ledger.questions().into_iter().find(|open| open.author == own));
        let done = self.in_ledger(now, Ledger::withdraw);
        if let (Ok(()), Some(open)) = (&done, open) {
            self.machines.admissions.handle_withdrawn(open.id);
            self.work.is_joining_news = true;
        }
        self.end(now, done)
    }

    /// Answers a question; the last answer before it is decided counts.
    ///
    /// # Errors
    /// [`WishError`].
    pub fn vote(&mut self, now: Instant, question: StatementId, answer: Vote) -> Result<(), WishError> {
        let now = self.enter(now, |_| Input::Vote(question, answer));
        let done = self.in_ledger(now, |ledger, now| ledger.vote(now, &question, answer));
        self.end(now, done)
    }

    fn in_ledger<R>(
        &mut self,
        now: Instant,
        wish: impl FnOnce(&mut Ledger, UnixMillis) -> Result<R, WishError>,
    ) -> Result<R, WishError> {
        let wall = self.wall.at(now);
        wish(self.machines.ledger.as_mut().ok_or(WishError::NoLedger)?, wall)
    }

    // ---- members and links ----

    /// Whether the members are those of a ledger, also while its genesis is fetched.
    pub(in crate::node) const fn has_ledger(&self) -> bool {
        self.machines.ledger.is_some() || self.machines.applicant.is_some()
    }

    /// Says who is a member from now on, where each owner decides and nobody votes; links with others are closed. Where there are
    /// votes, they decide, and nothing changes.
    pub fn set_members(&mut self, now: Instant, members: impl IntoIterator<Item = BotId>) {
        let members: BTreeSet<BotId> = members.into_iter().collect();
        let now = self.enter(now, |_| Input::SetMembers(members.clone()));
        if !self.has_ledger() {
            self.members = Arc::new(members);
            self.follow_members(now);
        }
        self.settle(now);
    }

    /// At the start, and when the members are others or the ledger is one height on: links with others are closed, and all machines hear
    /// whose word counts.
    pub(in crate::node) fn follow_members(&mut self, now: Instant) {
        let (own, both) = (self.id(), self.both(now));
        let mut epoch = Epoch::default();
        if let Some(ledger) = &self.machines.ledger {
            // Nobody, before this bot is one of them.
            let members = ledger.state().members().filter(|_| ledger.state().get(&own).is_some());
            self.members = Arc::new(members.map(|(key, _)| *key).collect());
            let Place { height, header } = ledger.state().place();
            let epoch_height = u32::try_from(height.0).unwrap_or(u32::MAX);
            epoch = Epoch { height: epoch_height, id: core::array::from_fn(|at| header.0[at]) };
            // From now on this bot says on its links where it stands.
            let facts = Facts { epoch_height, epoch_id: header.0, ..self.setup.facts().clone() };
            self.setup = Arc::new(self.setup.saying(facts).expect("no more than before"));
        }
        self.leave_others(now);
        let mut members = (*self.members).clone();
        if !self.has_ledger() {
            members.insert(own);
            epoch = Epoch::of_list(&members);
        }
        let Machines { ledger, data, live, heads, commands, neighbours, .. } = &mut self.machines;
        if let Some(data) = data {
            let all = match ledger {
                // Also of those who were, up to the height that took them out.
                Some(ledger) => {
                    let current = Members::new(ledger.state().members().map(|(key, _)| *key));
                    ledger.former_members().fold(current, |all, (who, until)| all.with_former(who, until))
                }
                None => Members::new(members.iter().copied()),
            };
            data.set_members(both, all);
        }
        live.set_members(self.members.clone());
        commands.set_members(both, members.iter().copied());
        heads.set_members(both, epoch, members.iter().copied().collect());
        neighbours.iter_mut().for_each(|neighbours| neighbours.set_members(now, Arc::new(members.clone())));
    }

    /// Closes links with whoever is no member, and forgets what concerns them.
    fn leave_others(&mut self, now: Instant) {
        let inviter = self.machines.applicant.as_ref().map(|applicant| applicant.inviter());
        let (members, ledger) = (&self.members, self.machines.ledger.as_ref());
        let is_further = |peer: &BotId| ledger.is_some_and(|ledger| ledger.is_further(peer));
        // Whoever was away reads on, also from one that was removed meanwhile and is back.
        let goes = |peer: &BotId| !members.contains(peer) && !is_further(peer);
        self.links.targets.retain(|peer, _| !goes(peer) || Some(*peer) == inviter);
        let is_members = |entry: &LinkEntry| entry.applicant.is_none() && entry.link().is_some();
        for id in self.links.filter(|entry| is_members(entry) && entry.peer().as_ref().is_some_and(goes)) {
            self.close_link(now, id, Code::UnknownMember);
        }
        let members = &self.members;
        self.peer_strings.retain(|peer, _| members.contains(peer));
        self.links.gone.retain(|peer, _| members.contains(peer));
    }
}
