//! Neighbours tell each other the root hash of their data (a data head, not a HEAD), and compare their data when it differs.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::Replica;
use super::events::{DataAction, DataEvent, Disagreement, MergeReport};
use super::message::DataMessage;
use super::poll::DataHead;
use crate::ids::LinkId;
use crate::protocol::data::store::Verdict;
use crate::protocol::data::sync::End;
use crate::protocol::data::{EntryHeader, EntryVersion, Root};
use crate::time::UnixMillis;
use crate::util::token_bucket::Rate;

/// Entries that came by a comparison and go on live: what a bot wrote while it was away. For more the neighbours compare too,
/// which costs less when they have most of it.
pub(super) const LATE: Rate = Rate {
    per_second: 8,
    burst: 64,
};
/// How often neighbours are told, if anything changed.
const TELL: Duration = Duration::from_secs(60);
/// How long entries of a comparison are gathered before the neighbours that lack them are told.
const GATHER: Duration = Duration::from_millis(200);
/// How long the other side has to begin a comparison when it is its turn.
const TURN: Duration = Duration::from_secs(5);
/// The least time between two comparisons that one neighbour's word causes.
const APART: Duration = Duration::from_secs(5);
/// How soon to compare again with one that has something else and nothing to show; doubled each time, up to [`MAX_PAUSE`].
const PAUSE: Duration = Duration::from_secs(20);
const MAX_PAUSE: Duration = Duration::from_secs(3_600);
/// How long two neighbours may disagree before their owners hear of it.
const ALARM: Duration = Duration::from_secs(300);

/// How far ahead of a bot's clock entries are compared: what is further ahead is taken by some already, and by others soon.
const AHEAD_MS: u64 = crate::protocol::data::MAX_AHEAD_MS / 2;

impl MergeReport {
    pub(super) fn count(&mut self, verdict: &Verdict) {
        match verdict {
            Verdict::New => self.taken += 1,
            Verdict::Replaced => self.overridden += 1,
            Verdict::Parked => self.parked += 1,
            Verdict::Refused | Verdict::Forged => self.refused += 1,
            Verdict::Known | Verdict::Older => {}
        }
    }
}

impl Replica {
    /// Where this bot's data stand, or stood.
    pub(super) fn head(&mut self, cut: EntryVersion) -> DataHead {
        DataHead {
            cut,
            root: self.root_at(cut),
            entries: self.store.len() as u64,
            newest: self.store.newest(),
            is_synchronised: !self.is_asking(),
            is_further: cut < self.settled(),
        }
    }

    /// The newest moment of which bots can tell each other, though their clocks differ by some minutes.
    fn edge(&self) -> EntryVersion {
        EntryVersion::at(UnixMillis(self.now.wall.0.saturating_add(AHEAD_MS)))
    }

    /// What others have too, if they have everything.
    pub(super) fn cut(&self) -> EntryVersion {
        self.watermark.cut().min(self.edge())
    }

    /// What everybody has who has everything, however late it looked, and whatever its clock says.
    pub(super) fn settled(&self) -> EntryVersion {
        self.watermark
            .settled()
            .min(EntryVersion::at(self.now.wall))
    }

    /// Whether there is a neighbour that shares data: each says at once where its own stand.
    pub(super) fn has_neighbour(&self) -> bool {
        self.peers.values().any(|peer| peer.head.is_some())
    }

    /// Whether somebody has what this bot has, but for what is on its way.
    pub(super) fn agrees(&mut self, head: &DataHead) -> bool {
        head.cut >= self.settled() && head.root.is_some() && head.root == self.root_at(head.cut)
    }

    pub(super) fn root_at(&mut self, cut: EntryVersion) -> Option<Root> {
        if cut >= self.store.newest() {
            Some(self.store.root())
        } else {
            self.store.root_at(cut)
        }
    }

    /// Tells a neighbour where the data stand at this moment, as nothing is on its way to it.
    pub(super) fn say_here(&mut self, link: LinkId) {
        self.say_head(link, self.edge());
    }

    fn say_head(&mut self, link: LinkId, cut: EntryVersion) {
        let head = self.head(cut);
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.told = head.root;
        }
        self.say(link, DataMessage::Here(head));
    }

    /// Tells everybody who was told something else.
    fn say_here_to_all(&mut self) {
        let head = self.head(self.cut());
        let others = self.peers.iter().filter(|(_, peer)| peer.told != head.root);
        for link in others.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.say_head(link, head.cut);
        }
    }

    /// A neighbour says where its data stand.
    pub(super) fn take_here(&mut self, link: LinkId, head: DataHead) {
        let agrees = self.agrees(&head);
        let is_behind = head.cut < self.settled() || !head.is_synchronised;
        let now = self.now.instant;
        let is_first = self
            .peers
            .get(&link)
            .is_some_and(|peer| peer.head.is_none());
        if is_first {
            self.look_for_company();
        }
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        peer.head = Some(head);
        if agrees {
            (
                peer.compare_at,
                peer.differs_since,
                peer.is_reported,
                peer.in_vain,
            ) = (None, None, false, 0);
            let key = peer.key;
            if !self.is_resting() {
                self.round.compared.insert(key, End::Equal);
            }
            return;
        }
        peer.differs_since.get_or_insert(now);
        let pause = match peer.in_vain {
            // Who lacks something asks for it; else one side begins, as both would do everything twice.
            0 if is_behind => 2 * TURN,
            0 if self.own < peer.key => Duration::ZERO,
            0 => TURN,
            times => PAUSE.saturating_mul(1 << times.min(10)).min(MAX_PAUSE),
        };
        // Whoever says something else all the time does not keep this bot busy.
        let at = peer
            .compared_at
            .map_or(now, |last| last + APART)
            .max(now + pause);
        peer.compare_at = Some(peer.compare_at.map_or(at, |before| before.min(at)));
        if pause == TURN && !is_first {
            // It may not know that this bot has something else; when a link opens both say so.
            self.say_here(link);
        }
    }

    /// Compares with a neighbour that has something else, one at a time.
    pub(super) fn repair(&mut self) {
        let now = self.now.instant;
        if !self.is_resting() || self.session.is_some() {
            return;
        }
        let due = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.compare_at.is_some_and(|at| at <= now));
        if let Some(link) = due
            .min_by_key(|(_, peer)| peer.compare_at)
            .map(|(link, _)| *link)
        {
            self.compare(link);
        }
    }

    /// An entry came by a comparison: the other neighbours may lack it too.
    pub(super) fn pass_on_late(&mut self, header: EntryHeader, from: LinkId) {
        if self.late.try_take(self.now.instant) {
            self.live
                .push(header, &Bytes::new(), Some(from), self.own_write);
        } else {
            // Entries of any age: what had settled before says nothing.
            self.watermark.jump(self.store.newest());
            self.tell_at = self.tell_at.min(self.now.instant + GATHER);
        }
    }

    /// Tells the neighbours where the data stand, from time to time and after many entries came at once; and the owner who never
    /// agrees.
    pub(super) fn tick_heads(&mut self) {
        let now = self.now.instant;
        if self.tell_at <= now && self.session.is_none() {
            self.tell_at = now + TELL;
            self.say_here_to_all();
        }
        for peer in self
            .peers
            .values_mut()
            .filter(|peer| !peer.is_reported && peer.in_vain > 1)
        {
            let theirs = peer.head.and_then(|head| head.root);
            if let Some(theirs) = theirs.filter(|_| {
                peer.differs_since
                    .is_some_and(|since| now.since(since) >= ALARM)
            }) {
                peer.is_reported = true;
                let found = Disagreement {
                    peer: peer.key,
                    ours: self.store.root(),
                    theirs,
                    entry: peer.refused,
                };
                self.outbox
                    .push_back(DataAction::Notify(DataEvent::Diverged(Box::new(found))));
            }
        }
    }

    /// Tells the owner what comparisons brought.
    pub(super) fn report_merge(&mut self) {
        let report = core::mem::take(&mut self.report);
        if report != MergeReport::default() {
            self.notify(DataEvent::Merged(report));
        }
    }
}
