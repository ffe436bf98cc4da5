//! The table of a bot's links: their send queues, their rate limits, and when a peer is dialled again.

mod entry;
mod lifecycle;
mod limits;
mod penalties;
mod send_queue;
mod targets;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

pub(crate) use entry::{ApplicantLink, LinkEntry, LinkStage};
pub use lifecycle::{AcceptError, DialError, OutputQueueFull};
pub use limits::Limits;
use penalties::Penalties;
pub(crate) use targets::{DialState, DialTarget};

use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::link::{Link, Side};
use crate::time::Instant;
use crate::util::timers::Deadlines;

/// What a link is right now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct LinkInfo {
    /// Its id.
    pub link: LinkId,
    /// Who is there, as far as it was proved; on a dialled link who is expected.
    pub peer: Option<BotId>,
    /// Whether this bot dialled.
    pub side: Side,
    /// Since when it is open; nothing before it is.
    pub open_since: Option<Instant>,
    /// Whether posts go over it by themselves: it is a branch of the tree. Over the others go only their names, until somebody
    /// misses one.
    pub is_eager: bool,
}

/// Which links settling has to look at.
#[derive(Clone, Copy, Default)]
enum Touched {
    #[default]
    None,
    One(LinkId),
    /// More than one; looking at those that did not change does no harm.
    All,
}

/// All links and targets. A node looks after its links once an input is worked off, but only after those that it touched.
#[derive(Default)]
pub(crate) struct LinkTable {
    /// By id, which is the order in which they were made.
    slots: Vec<(LinkId, Box<LinkEntry>)>,
    deadlines: Deadlines<LinkId>,
    touched: Touched,
    /// How many entries are congested, as far as they were settled.
    congested: usize,
    storage_backlogged: bool,
    /// Whom this bot wants to be linked to.
    pub(crate) targets: BTreeMap<BotId, DialTarget>,
    /// Members whose links broke, or that said good-bye, and when.
    pub(crate) departed: BTreeMap<BotId, Instant>,
    pub(crate) penalties: Penalties,
    /// Sealed bytes that were taken to be sent.
    pub(crate) sent_bytes: u64,
    last_id: u64,
}

impl LinkTable {
    pub(crate) fn insert(&mut self, entry: LinkEntry) -> LinkId {
        self.last_id += 1;
        let id = LinkId(self.last_id);
        self.slots.push((id, Box::new(entry)));
        self.update_deadline(self.slots.len() - 1);
        id
    }

    pub(crate) fn remove(&mut self, id: LinkId) -> Option<LinkEntry> {
        let (_, entry) = self.slots.remove(self.index_of(id)?);
        self.deadlines.set(id, None);
        if entry.send_queue.counted_as_congested {
            self.congested -= 1;
            self.touched = Touched::All;
        }
        Some(*entry)
    }

    pub(crate) fn get(&self, id: LinkId) -> Option<&LinkEntry> {
        Some(&self.slots[self.index_of(id)?].1)
    }

    /// To be changed; settling looks at it.
    pub(crate) fn touch(&mut self, id: LinkId) -> Option<&mut LinkEntry> {
        let index = self.index_of(id)?;
        self.touched = match self.touched {
            Touched::None => Touched::One(id),
            Touched::One(other) if other == id => Touched::One(id),
            _ => Touched::All,
        };
        Some(&mut self.slots[index].1)
    }

    /// For changes that settling need not see.
    pub(crate) fn get_mut(&mut self, id: LinkId) -> Option<&mut LinkEntry> {
        let index = self.index_of(id)?;
        Some(&mut self.slots[index].1)
    }

    /// The entry at this place of the list.
    pub(crate) fn entry_at(&mut self, index: usize) -> (LinkId, &mut LinkEntry) {
        let (id, entry) = &mut self.slots[index];
        (*id, entry)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (LinkId, &LinkEntry)> {
        self.slots.iter().map(|(id, entry)| (*id, &**entry))
    }

    /// The links whose entries are like this, to be changed one by one.
    pub(crate) fn ids_where(&self, is: impl Fn(&LinkEntry) -> bool) -> Vec<LinkId> {
        self.iter()
            .filter(|(_, entry)| is(entry))
            .map(|(id, _)| id)
            .collect()
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = LinkId> {
        self.slots.iter().map(|(id, _)| *id)
    }

    /// The places of what was touched since the last call, and how many links are congested. Whether any is, and whether the disk
    /// is behind, decides what all may read: where that changed, all are named.
    pub(crate) fn take_touched(&mut self, storage_backlogged: bool) -> (Range<usize>, usize) {
        let all = 0..self.slots.len();
        let touched = match core::mem::take(&mut self.touched) {
            Touched::None => 0..0,
            Touched::One(id) => self.index_of(id).map_or(0..0, |index| index..index + 1),
            Touched::All => all.clone(),
        };
        let before = self.congested;
        for (_, entry) in &mut self.slots[touched.clone()] {
            let send_queue = &mut entry.send_queue;
            self.congested = self.congested + usize::from(send_queue.congested)
                - usize::from(send_queue.counted_as_congested);
            send_queue.counted_as_congested = send_queue.congested;
        }
        let is_same = core::mem::replace(&mut self.storage_backlogged, storage_backlogged)
            == storage_backlogged;
        (
            if self.congested == before && is_same {
                touched
            } else {
                all
            },
            self.congested,
        )
    }

    /// Brings the deadline of an entry that is settled up to date.
    pub(crate) fn update_deadline(&mut self, index: usize) {
        let (id, entry) = &self.slots[index];
        self.deadlines.set(*id, entry.wake_at());
    }

    /// The earliest deadline of all links and targets.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        self.deadlines
            .earliest()
            .into_iter()
            .chain(self.targets.values().filter_map(DialTarget::dial_at))
            .min()
    }

    /// The peers that are to be dialled now.
    pub(crate) fn due_dials(&self, now: Instant) -> impl Iterator<Item = BotId> {
        let is_due = move |target: &DialTarget| target.dial_at().is_some_and(|at| at <= now);
        self.targets
            .iter()
            .filter(move |(_, target)| is_due(target))
            .map(|(peer, _)| *peer)
    }

    /// The links whose deadlines have come.
    pub(crate) fn due(&self, now: Instant) -> impl Iterator<Item = LinkId> {
        self.deadlines.due(now)
    }

    pub(crate) const fn any_congested(&self) -> bool {
        self.congested > 0
    }

    pub(crate) fn pending_handshakes(&self) -> usize {
        self.slots
            .iter()
            .filter(|(_, entry)| entry.is_pending_handshake())
            .count()
    }

    /// Applicants that were answered and have proved nothing yet, the oldest first.
    pub(crate) fn pending_applicants(&self) -> impl Iterator<Item = LinkId> {
        let knocks = |entry: &LinkEntry| entry.applicant.is_some() && entry.is_pending_handshake();
        self.iter()
            .filter(move |(_, entry)| knocks(entry))
            .map(|(id, _)| id)
    }

    pub(crate) fn inbound_links(&self) -> usize {
        let is_child = |entry: &LinkEntry| {
            entry.dialled.is_none() && entry.applicant.is_none() && entry.is_open()
        };
        self.slots
            .iter()
            .filter(|(_, entry)| is_child(entry))
            .count()
    }

    /// The accepted stream that makes room for another: the oldest that has not sent its CONNECT, else the oldest that is no
    /// open link yet.
    pub(crate) fn oldest_pending_handshake(&self) -> Option<LinkId> {
        let waits = |entry: &LinkEntry| entry.link().is_some_and(Link::is_waiting_for_connect);
        let first = |is: &dyn Fn(&LinkEntry) -> bool| {
            self.iter().find(|(_, entry)| is(entry)).map(|(id, _)| id)
        };
        first(&waits).or_else(|| first(&LinkEntry::is_pending_handshake))
    }

    /// Another link with this peer whose stream is up: an accepted one that is open before one that this bot dialled.
    pub(crate) fn find_duplicate(&self, of: LinkId, peer: BotId) -> Option<(LinkId, Side)> {
        let is_rival = |entry: &LinkEntry| entry.applicant.is_none() && entry.peer() == Some(peer);
        let others = || {
            self.iter()
                .filter(|(id, entry)| *id != of && is_rival(entry))
        };
        let accepted = others().find(|(_, entry)| entry.dialled.is_none() && entry.is_open());
        let dialled =
            || others().find(|(_, entry)| entry.dialled.is_some() && entry.link().is_some());
        accepted
            .or_else(dialled)
            .map(|(id, entry)| (id, entry.side()))
    }

    /// A dial to this peer whose stream is not up yet.
    pub(crate) fn dialling(&self, peer: BotId) -> Option<LinkId> {
        let waits = |entry: &LinkEntry| {
            entry.dialled == Some(peer) && matches!(entry.stage, LinkStage::Dialling { .. })
        };
        self.iter()
            .find(|(_, entry)| waits(entry))
            .map(|(id, _)| id)
    }

    fn index_of(&self, id: LinkId) -> Option<usize> {
        self.slots.binary_search_by_key(&id, |(id, _)| *id).ok()
    }
}
