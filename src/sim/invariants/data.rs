//! A reference model of the replicated store.
//!
//! The model follows the applications' requests. It knows every write to a key, which writes
//! supersede which, and on whose disks each is certain to be. From these it derives what a settled
//! bot may read. Where it cannot know, it allows more: a write that was not confirmed may or may
//! not have happened, and either of two concurrent writes may win.
//!
//! A write is *held* by a bot if it is certain to be on that bot's disk. A *group* is a set of
//! running members that can reach each other. A *blob* is a large value that is stored apart from
//! its entry, which has only its hash. A *disturbance* is the beginning or end of a fault, or a
//! start or stop of a bot.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Invariant, Subjects, Verdict};
use crate::api::{self, Json, MergeKind, ProposedChange, Request, RequestId, Response, Rules};
use crate::identity::{BotId, CommunityId};
use crate::node::Event;
use crate::protocol::data::{Namespace, Value};
use crate::protocol::membership::{Change, MembershipEvent, ProposalOutcome};
use crate::sim::network::{BotRef, Network};
use crate::sim::observation::SimObservation;
use crate::time::{Instant, UnixMillis};

/// A write that is this much later than another one must win even if its author never saw the
/// other. The time exceeds the amount by which a wrong clock can advance a correct one's versions.
const CLEARLY_LATER: Duration = Duration::from_hours(36);
/// The retention period. A deletion that is older may have been garbage-collected, and then no
/// longer hides a write that its author has never seen (E-10).
const RETENTION: Duration = Duration::from_hours(30 * 24);
/// A write is dated after the value that it replaces, unless that is further ahead (E-5.1).
const MAX_AHEAD_MS: u64 = 10 * 60 * 1_000;

/// The place of one value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    community: CommunityId,
    namespace: String,
    key: String,
    /// The owner of the value in a per-author namespace.
    author: Option<BotId>,
}

impl Slot {
    /// Returns what a read at the running `bot` would find, or `LostBlob` if there is an entry but
    /// no intact copy of its blob. A bot repairs a damaged blob when it reads it, so a copy at any
    /// of the bots in `sources` will do.
    fn read(&self, net: &Network, bot: usize, sources: &[usize]) -> Result<Option<Json>, LostBlob> {
        // The model does not follow counters, so a slot without an author is last-writer-wins.
        let kind = match self.author {
            Some(_) => MergeKind::PerAuthor,
            None => MergeKind::LastWriterWins,
        };
        let store = net.node(BotRef(bot)).data();
        let wall = net.clocks(bot).wall;
        // The model also records requests that the node has refused. An invalid namespace has no
        // values.
        let namespace = Namespace::new(kind, &self.namespace).ok();
        let found =
            namespace.and_then(|name| store.get(wall, name, self.author.as_ref(), &self.key));

        let bytes = match found.map(|found| found.value) {
            None => return Ok(None),
            Some(Value::Inline(bytes)) => bytes,
            Some(Value::Blob { hash, .. }) => {
                // A node postpones some writes before it passes them to its host. The newest copy
                // of a blob is among those, or else on the disk. A torn write may have damaged it,
                // so check its hash. There is no `blob_key` if the node knows that it lacks the
                // blob.
                let load = |source: &usize| {
                    let node = net.node(BotRef(*source));
                    let key = node.blob_key(&hash)?;
                    let blob = node.postponed_value(&key);
                    let blob = blob.or_else(|| net.hosts[*source].load(&key));
                    blob.filter(|blob| *blake3::hash(blob).as_bytes() == hash.0)
                };
                sources.iter().find_map(load).ok_or(LostBlob)?
            }
        };
        Ok(Some(Json::from_raw(bytes)))
    }
}

struct LostBlob;

struct Write {
    author: usize,
    /// `None` for a deletion.
    value: Option<Json>,
    can_expire: bool,
    /// When the write was made, or `None` if its author's wall clock was wrong.
    at: Option<Instant>,
    /// Whether its author's wall clock was ahead of the true time.
    has_fast_clock: bool,
    /// The time on that clock.
    wall: UnixMillis,
    /// Whether its author has lost stored state since.
    may_be_forgotten: bool,
    /// An upper bound on the entry's date, which can follow that of any earlier entry.
    latest_date: UnixMillis,
    /// The later writes whose authors knew this one.
    superseded_by: Vec<usize>,
    /// The bots on whose disks the write, or one that has won against it, is certain to be.
    holders: BTreeSet<usize>,
}

impl Write {
    /// Returns `true` if the author may renew `earlier` in place of this write, because it fetches
    /// both again and finds that `earlier` has the later date (E-7.2).
    fn may_lose_to(&self, earlier: &Self) -> bool {
        let has_slow_clock = self.at.is_none() && !self.has_fast_clock;
        let is_backdated = has_slow_clock && self.wall.0 + MAX_AHEAD_MS < earlier.wall.0;
        is_backdated && self.may_be_forgotten && self.author == earlier.author
    }
}

/// The writes to one slot, in the order of their requests.
#[derive(Default)]
struct SlotHistory {
    writes: Vec<Write>,
    /// The writes that each bot knows, and that its next write supersedes.
    known: BTreeMap<usize, BTreeSet<usize>>,
}

/// A request whose response tells the model something.
enum AwaitedResponse {
    Write(Slot, usize),
    Read(Slot),
    Append(api::Append),
}

#[derive(Default)]
pub(super) struct DataModel {
    slots: BTreeMap<Slot, SlotHistory>,
    awaited: BTreeMap<(usize, RequestId), AwaitedResponse>,
    /// The bots that some ledger has removed. The others do not accept their writes.
    removed: BTreeSet<usize>,
    /// The bots that have ever lost stored state. Only they may lack a blob.
    damaged: BTreeSet<usize>,
    /// The latest wall clock of any write. An entry from the future is refused (E-6).
    latest_write: UnixMillis,
    /// `true` after a request that can invalidate confirmed writes, such as a recovery. The model
    /// does not follow that, so it checks no reads from then on.
    is_in_doubt: bool,
    /// The bots that have proposed a removal which may have a cutoff.
    may_set_cutoffs: BTreeSet<usize>,
}

impl DataModel {
    /// Forgets the open requests of `bot`, and the writes that it knew but may not have stored.
    pub(super) fn on_start(&mut self, bot: usize) {
        self.awaited.retain(|(other, _), _| *other != bot);
        for SlotHistory { writes, known, .. } in self.slots.values_mut() {
            if let Some(known) = known.get_mut(&bot) {
                known.retain(|write| writes[*write].holders.contains(&bot));
            }
        }
    }

    /// Updates the model. Nothing is checked until the bots settle.
    pub(super) fn observe(
        &mut self,
        net: &Network,
        subjects: &Subjects,
        bot: usize,
        seen: &SimObservation,
    ) {
        match seen {
            SimObservation::Request(id, request) => {
                if let Some(awaited) = self.on_request(net, subjects, bot, request) {
                    self.awaited.insert((bot, *id), awaited);
                }
            }
            SimObservation::Response(id, result) => {
                // An error teaches nothing: a write that has failed stays in the model as
                // unconfirmed.
                match (self.awaited.remove(&(bot, *id)), result) {
                    (Some(AwaitedResponse::Append(append)), Ok(Response::Append(id))) => {
                        self.on_appended(net, subjects, bot, append, id);
                    }
                    (Some(awaited), Ok(response)) => self.on_response(bot, awaited, response),
                    _ => {}
                }
            }
            // A torn write, or a disk that was lost or replaced by a backup.
            SimObservation::StorageLost => {
                self.damaged.insert(bot);
                self.forget_disk(net, bot);
                for write in self.slots.values_mut().flat_map(|it| &mut it.writes) {
                    write.may_be_forgotten |= write.author == bot;
                }
            }
            SimObservation::Protocol(Event::Membership(event)) => {
                // A key that belongs to no simulated bot has no writes in the model. A member
                // without a status has been removed.
                if let MembershipEvent::MemberChanged { member, status, .. } = &**event
                    && let Some(member) = net.index_of(member)
                {
                    self.on_member_changed(net, bot, member, status.is_some());
                }
            }
            _ => {}
        }
    }

    /// Notes that the ledger of `bot` has changed the status of `member`, or has removed it.
    fn on_member_changed(&mut self, net: &Network, bot: usize, member: usize, is_member: bool) {
        if is_member {
            // Only the member's own report ends its removal. Other bots report an admission later,
            // or again when they replay old blocks.
            if member == bot {
                self.removed.remove(&member);
            }
        } else if self.removed.insert(member) {
            // The others no longer accept its writes, so what only its disk holds may be lost.
            self.forget_disk(net, member);
        }
    }

    /// Records the writes of `request`, which may take effect even if they are never confirmed.
    /// Returns what the model will learn from the response, if anything.
    fn on_request(
        &mut self,
        net: &Network,
        subjects: &Subjects,
        bot: usize,
        request: &Request,
    ) -> Option<AwaitedResponse> {
        // In a per-author namespace, a request that names no author is about the bot's own slot.
        // Only a read can name one, so all writes pass `None`.
        let slot = |kind, namespace: &str, key: &str, author: Option<BotId>| Slot {
            community: subjects.bots[&bot].community,
            namespace: namespace.into(),
            key: key.into(),
            author: (kind == MergeKind::PerAuthor).then(|| author.unwrap_or(net.id(BotRef(bot)))),
        };

        match request {
            Request::Get(get) => {
                let slot = slot(get.kind, &get.namespace, &get.key, get.author);
                return Some(AwaitedResponse::Read(slot));
            }
            Request::Put(put) => {
                let slot = slot(put.kind, &put.namespace, &put.key, None);
                let can_expire = put.ttl_ms.is_some() || put.expires_at.is_some();
                return Some(self.write(net, bot, slot, Some(put.value.clone()), can_expire));
            }
            // The model does not follow counters. A deletion is a write without a value (`None`)
            // that cannot expire (`false`).
            Request::Delete(delete) if delete.kind != MergeKind::Counter => {
                let slot = slot(delete.kind, &delete.namespace, &delete.key, None);
                return Some(self.write(net, bot, slot, None, false));
            }
            // The node chooses the record's id, so the slot is unknown until the response.
            Request::Append(append) => return Some(AwaitedResponse::Append(append.clone())),
            Request::RemoveRecord(remove) => {
                // The records of a log are last-writer-wins entries. An id that no record can have
                // deletes nothing.
                let key = api::record_key(&remove.scope, &remove.id)?;
                let slot = slot(MergeKind::LastWriterWins, &remove.namespace, &key, None);
                return Some(self.write(net, bot, slot, None, false));
            }
            // An entry of a batch may be skipped or rejected, so it is never taken as confirmed.
            Request::PutBatch(batch) => {
                for entry in &batch.entries {
                    let slot = slot(batch.kind, &batch.namespace, &entry.key, None);
                    let value = Some(entry.value.clone());
                    self.write(net, bot, slot, value, entry.expires_at.is_some());
                }
            }
            // No other request writes to a slot, but some can void entries that were confirmed.
            _ => {
                self.is_in_doubt |= can_void_entries(request);
                if may_remove_with_cutoff(net, bot, request) {
                    self.may_set_cutoffs.insert(bot);
                }
            }
        }
        None
    }

    /// Records a confirmed append. Only its response names the slot.
    fn on_appended(
        &mut self,
        net: &Network,
        subjects: &Subjects,
        bot: usize,
        append: api::Append,
        id: &str,
    ) {
        let slot = Slot {
            community: subjects.bots[&bot].community,
            namespace: append.namespace,
            key: api::record_prefix(&append.scope) + id,
            author: None,
        };

        // A watcher can remove the record before this response arrives. Recording the append now
        // would make it supersede that removal, so it is recorded only in a slot without history.
        if !self.slots.contains_key(&slot) {
            let write = self.write(net, bot, slot, Some(append.value), append.ttl_ms.is_some());
            self.on_response(bot, write, &Response::Put(()));
        }
    }

    /// Records an unconfirmed write of `bot`, or a deletion if `value` is `None`.
    fn write(
        &mut self,
        net: &Network,
        bot: usize,
        slot: Slot,
        value: Option<Json>,
        can_expire: bool,
    ) -> AwaitedResponse {
        // A node stores a per-author value in its normal form.
        let value = match slot.author {
            Some(_) => value.map(Json::normalised),
            None => value,
        };
        let history = self.slots.entry(slot.clone()).or_default();
        let id = history.writes.len();

        // The write supersedes all that its author knows, and is then the only one that it knows.
        let known = history.known.insert(bot, [id].into());
        for earlier in known.into_iter().flatten() {
            history.writes[earlier].superseded_by.push(id);
        }

        let wall = net.clocks(bot).wall;
        self.latest_write = self.latest_write.max(wall);
        history.writes.push(Write {
            author: bot,
            value,
            can_expire,
            at: (wall == net.true_wall_clock()).then(|| net.now()),
            has_fast_clock: wall > net.true_wall_clock(),
            wall,
            may_be_forgotten: false,
            latest_date: self.latest_write,
            superseded_by: Vec::new(),
            holders: BTreeSet::new(),
        });
        AwaitedResponse::Write(slot, id)
    }

    /// Learns from a successful response: a confirmed write is on the disk of `bot`, and a write
    /// that it has read is known to it.
    fn on_response(&mut self, bot: usize, awaited: AwaitedResponse, response: &Response) {
        match (awaited, response) {
            (
                AwaitedResponse::Write(slot, id),
                Response::Put(()) | Response::Delete(true) | Response::RemoveRecord(true),
            ) => {
                if let Some(history) = self.slots.get_mut(&slot)
                    && !self.removed.contains(&bot)
                {
                    history.writes[id].holders.insert(bot);
                }
            }
            (AwaitedResponse::Read(slot), Response::Get(Some(entry))) => {
                if let Some(history) = self.slots.get_mut(&slot)
                    && let Some(id) = history.only_write_of(&entry.value)
                {
                    history.known.entry(bot).or_default().insert(id);
                }
            }
            _ => {}
        }
    }

    /// Stops counting on the disk of `bot`, after noting which of its writes the others have.
    fn forget_disk(&mut self, net: &Network, bot: usize) {
        for (slot, history) in &mut self.slots {
            let mut was_holder = false;
            for write in &mut history.writes {
                was_holder |= write.holders.remove(&bot);
            }
            if !was_holder {
                continue;
            }

            // A write must still survive if another member reads it and has stored all it knows.
            let is_other_member =
                |other: &BotRef| other.0 != bot && !self.removed.contains(&other.0);
            for other in net.bots().filter(is_other_member) {
                if net.is_up(other)
                    && net.is_durable(other)
                    && let Ok(Some(value)) = slot.read(net, other.0, &[other.0])
                    && let Some(id) = history.only_write_of(&value)
                {
                    history.writes[id].holders.insert(other.0);
                }
            }
        }
    }

    /// Returns `true` if the model knows what `bots` may read now.
    fn is_decidable(&self, net: &Network, bots: &[usize]) -> bool {
        let wall = net.true_wall_clock();
        !self.is_in_doubt
            && self.latest_write <= wall
            && bots.iter().all(|bot| net.clocks(*bot).wall == wall)
    }

    /// Reads every slot on each of `bots`, and checks that one of the slot's
    /// [candidates](SlotHistory::candidates) explains the result.
    pub(super) fn check_reads(
        &self,
        net: &Network,
        subjects: &Subjects,
        bots: &[usize],
    ) -> Verdict {
        if !self.is_decidable(net, bots) {
            return Ok(());
        }

        let may_set_cutoff = |proposer: &BotId| {
            let proposer = subjects.honest(net, proposer);
            proposer.is_none_or(|bot| self.may_set_cutoffs.contains(&bot))
        };
        let cutoffs = decided_cutoffs(net, bots, may_set_cutoff);
        let may_be_void = |write: &Write| {
            let author = net.id(BotRef(write.author));
            let mut cutoffs = cutoffs.iter().filter(|(key, _)| *key == author);
            // A reader or former member cannot redate what it wrote with a fast clock (E-7.1).
            cutoffs.any(|(_, cutoff)| write.latest_date >= *cutoff || write.has_fast_clock)
        };

        for (slot, history) in &self.slots {
            // If no write is certain to be on a disk of this group, the group may read anything.
            let is_held = |write: &Write| bots.iter().any(|bot| write.holders.contains(bot));
            if !history.writes.iter().any(is_held) {
                continue;
            }

            // What a void write uncovers depends on the bots' histories (E-11.2). That no longer
            // matters once it is overwritten with a lasting value that has a later date.
            let candidates = history.candidates(net.now(), is_held);
            let is_lasting = |id: &usize| {
                let write = &history.writes[*id];
                write.value.is_some() && !write.can_expire && !may_be_void(write)
            };
            let is_overwritten =
                candidates.iter().all(is_lasting) && !net.disturbances().has_had_wrong_clock();
            if !is_overwritten && history.writes.iter().any(may_be_void) {
                continue;
            }

            for &bot in bots {
                let Slot { namespace, key, .. } = slot;
                // Only a bot that has lost stored state may have to fetch a blob from the others.
                let sources = if self.damaged.contains(&bot) {
                    bots
                } else {
                    &[bot]
                };
                let problem = match slot.read(net, bot, sources) {
                    Ok(value) => history.judge(&candidates, value),
                    Err(LostBlob) => {
                        Some((Invariant::NoLostWrites, "a value that it lacks".into()))
                    }
                };
                if let Some((invariant, found)) = problem {
                    let expected = history.describe(subjects, &candidates);
                    let message =
                        format!("reads {found} under {namespace}/{key}, instead of {expected}");
                    return invariant.violated(bot, message);
                }
            }
        }
        Ok(())
    }

    /// Notes that the bots of each group have the same entries.
    pub(super) fn on_settled(&mut self, net: &Network, groups: &[Vec<usize>]) {
        if !groups.iter().all(|bots| self.is_decidable(net, bots)) {
            return;
        }

        for history in self.slots.values_mut() {
            // A write that one bot of a group holds is now known to all of them, and held by those
            // that have nothing left to store.
            for bots in groups {
                let is_held = |write: &Write| bots.iter().any(|bot| write.holders.contains(bot));
                for id in history.candidates(net.now(), is_held) {
                    if is_held(&history.writes[id]) {
                        let durable = bots.iter().filter(|bot| net.is_durable(BotRef(**bot)));
                        history.writes[id].holders.extend(durable);
                        for bot in bots {
                            history.known.entry(*bot).or_default().insert(id);
                        }
                    }
                }
            }
        }
    }
}

impl SlotHistory {
    /// Returns the write that has stored `value`, or `None` if there are none or several.
    fn only_write_of(&self, value: &Json) -> Option<usize> {
        let ids = 0..self.writes.len();
        let mut ids = ids.filter(|id| self.writes[*id].value.as_ref() == Some(value));
        let first = ids.next()?;
        ids.next().is_none().then_some(first)
    }

    /// Returns the writes that can determine the value: those that no held write supersedes,
    /// directly or indirectly, and that are not clearly earlier than a held write.
    fn candidates(&self, now: Instant, is_held: impl Fn(&Write) -> bool) -> BTreeSet<usize> {
        // A held write beats all that are clearly earlier. That is no longer certain once a
        // deletion or an expiring write is old enough to have been garbage-collected. A write whose
        // time is unknown is assumed to be as old as the simulation.
        let may_be_collected = |write: &Write| {
            (write.value.is_none() || write.can_expire)
                && write.at.unwrap_or(Instant::ZERO) + RETENTION <= now
        };
        let latest_held_at = if self.writes.iter().any(may_be_collected) {
            None
        } else {
            let held = self.writes.iter().filter(|write| is_held(write));
            held.filter_map(|write| write.at).max()
        };

        // Superseding is transitive: a write that has lost also rules out those that it supersedes.
        // Going from the newest to the oldest decides each write before those.
        let mut candidates = BTreeSet::new();
        for (id, write) in self.writes.iter().enumerate().rev() {
            let wins = |later: &Write| is_held(later) && !later.may_lose_to(write);
            let rules_out = |id: &usize| wins(&self.writes[*id]) || !candidates.contains(id);
            // This is `false` if either time is unknown, because no `Some` is less than `None`.
            let is_clearly_earlier = write
                .at
                .is_some_and(|at| Some(at + CLEARLY_LATER) < latest_held_at);
            if !is_clearly_earlier && !write.superseded_by.iter().any(rules_out) {
                candidates.insert(id);
            }
        }
        candidates
    }

    /// Returns the invariant that reading `value` violates, if any, and a description of the value.
    fn judge(
        &self,
        candidates: &BTreeSet<usize>,
        value: Option<Json>,
    ) -> Option<(Invariant, String)> {
        let explains =
            |write: &Write| write.value == value || (value.is_none() && write.can_expire);
        if candidates.iter().any(|id| explains(&self.writes[*id])) {
            return None;
        }

        Some(match &value {
            None => (Invariant::NoLostWrites, "nothing".into()),
            Some(value) if self.writes.iter().any(explains) => (
                Invariant::NoResurrection,
                format!("the superseded {value:.40}"),
            ),
            Some(value) => (
                Invariant::NoLostWrites,
                format!("the unwritten {value:.40}"),
            ),
        })
    }

    fn describe(&self, subjects: &Subjects, candidates: &BTreeSet<usize>) -> String {
        let describe = |id: &usize| {
            let Write { author, value, .. } = &self.writes[*id];
            match value {
                Some(value) => format!("{value:.40} by {}", subjects.name(*author)),
                None => format!("a deletion by {}", subjects.name(*author)),
            }
        };
        candidates
            .iter()
            .map(describe)
            .collect::<Vec<_>>()
            .join(" or ")
    }
}

/// Returns the subject and the cutoff of each removal and demotion in the ledgers of `bots`.
///
/// A removal counts only if its proposer `may_set_cutoff`. Any other must void nothing, whatever
/// the ledger says.
fn decided_cutoffs(
    net: &Network,
    bots: &[usize],
    may_set_cutoff: impl Fn(&BotId) -> bool,
) -> BTreeSet<(BotId, UnixMillis)> {
    bots.iter()
        .filter_map(|bot| net.node(BotRef(*bot)).ledger())
        .flat_map(|ledger| ledger.decisions())
        .filter(|decision| decision.outcome == ProposalOutcome::Passed)
        .filter_map(|decision| match decision.proposal.change {
            Change::Remove { .. } if !may_set_cutoff(&decision.proposal.author) => None,
            Change::Remove { key, cutoff } | Change::Restrict { key, cutoff } => {
                Some((key, cutoff))
            }
            _ => None,
        })
        .collect()
}

/// Returns `true` if `request` proposes a removal that may have a cutoff: the owner gives one, or
/// the subject may be a reader (M-49.4).
fn may_remove_with_cutoff(net: &Network, bot: usize, request: &Request) -> bool {
    let Request::Propose(api::Propose {
        change: ProposedChange::Remove { cutoff_at, .. },
        ..
    }) = request
    else {
        return false;
    };
    let Some(state) = net.node(BotRef(bot)).ledger().map(|ledger| ledger.state()) else {
        return false;
    };

    cutoff_at.is_some() || state.members().any(|(_, member)| member.cutoff.is_some())
}

/// Returns `true` if `request` can invalidate confirmed writes, which the model does not follow.
fn can_void_entries(request: &Request) -> bool {
    let Request::Propose(proposal) = request else {
        return matches!(
            request,
            Request::SetMembers(_) | Request::ConfirmCheckpoint(_)
        );
    };
    match &proposal.change {
        ProposedChange::Amend { rules } => {
            let default = Rules::default();
            rules.max_entries < default.max_entries || rules.max_bytes < default.max_bytes
        }
        _ => false,
    }
}
