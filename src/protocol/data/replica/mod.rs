//! The data machine: one bot's replica of what its community shares.
//!
//! What changes travels live to everybody (hub mode). A bot that may have missed something asks all where their data
//! stand, takes what it lacks from a neighbour, and is *synchronised* once the others confirm that it has what they have (p2p
//! mode). The host stores records and values, tells the time, and carries messages.

mod compare;
mod events;
mod heads;
mod live;
mod message;
mod peers;
mod poll;
mod relay;
mod round;
#[cfg(test)]
mod tests;
mod values;
mod watermark;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use compare::Session;
pub use events::{DataAction, DataEvent, DataStatus, Disagreement, MergeReport, SyncState};
use live::{Outgoing, Updates};
pub use message::{DataMessage, MAX_DATA_MESSAGE};
use peers::DataPeer;
pub use poll::{Claim, DataHead, Poll, PollId};
use relay::Relay;
use round::SyncRound;
use values::ValueStock;
use watermark::Watermark;

use super::store::{Store, StoreAction, StoreEvent, Verdict, WriteError};
use super::{EntryHeader, MemberStanding, Members, Mode, Namespaces, Value, ValueHash};
use crate::crypto::{Crypto, Random, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::brief_debug;
use crate::protocol::{Machine, OpenLink};
use crate::time::{Instant, Now, UnixMillis};
use crate::util::token_bucket::{Budget, Rate};

/// The host is not woken more often.
const MIN_SLEEP: Duration = Duration::from_millis(5);
/// And at least once an hour: wall clocks are set.
const MAX_SLEEP: Duration = Duration::from_secs(3_600);

/// Why a peer's message was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DataRefusal {
    /// A signature does not verify: no honest bot passes such a thing on. Close the link.
    #[error("a signature does not verify")]
    Forged,
    /// Bytes that are nothing in its one encoding. Close the link.
    #[error("the bytes are no entry")]
    Layout,
    /// Nobody's fault: its author is no member here, it is too old, or too much at once.
    #[error("it does not count here")]
    Unwanted,
}

/// One bot's part in the shared data.
pub struct Replica {
    own: BotId,
    community: CommunityId,
    crypto: Arc<dyn Crypto>,
    signer: Box<dyn Signer>,
    random: Random,
    now: Now,
    store: Store,
    members: Members,
    peers: BTreeMap<LinkId, DataPeer>,
    /// New entries on their way.
    live: Updates,
    /// How much an author may change live, and how much of it is left to each.
    live_rate: Rate,
    authors: BTreeMap<BotId, Budget>,
    relay: Relay,
    round: SyncRound,
    session: Option<Session>,
    watermark: Watermark,
    values: ValueStock,
    /// Entries that came by a comparison and may go on live.
    late: Budget,
    /// When the neighbours are told where the data stand.
    tell_at: Instant,
    report: MergeReport,
    /// The state that the owner knows.
    told: SyncState,
    /// A value that was put and its entry not announced yet.
    fresh: Option<(ValueHash, Bytes)>,
    writes: u64,
    durable: u64,
    /// The write of the newest own entry: what is said from then on waits for it.
    own_write: u64,
    outbox: VecDeque<DataAction>,
}

impl Replica {
    /// Goes on from the records that the host stored, in any order; those whose keys do not begin with `data/` are ignored.
    /// Returns besides the names of records that are damaged: what was in them comes back from the other members. `seed` is 32 random
    /// bytes, new ones at each start.
    #[must_use]
    pub fn restore(
        crypto: Arc<dyn Crypto>,
        identity: &Identity,
        community: CommunityId,
        namespaces: Namespaces,
        seed: [u8; 32],
        now: Now,
        records: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> (Self, Vec<String>) {
        let live_rate = live_rate(&namespaces);
        let mut values = ValueStock::default();
        // Values stay with the host: only their names are noted, one after the other.
        let others = records
            .into_iter()
            .filter(|(key, value)| !values.restore(key, value));
        let (store, damaged) =
            Store::restore(crypto.clone(), identity, community, namespaces, others);
        let mut replica = Self {
            own: identity.id(),
            community,
            signer: identity.signer(&*crypto),
            crypto,
            random: Random::child(&seed, "data"),
            now,
            watermark: Watermark::new(store.newest(), now.instant),
            store,
            members: Members::default(),
            peers: BTreeMap::new(),
            live: Updates::default(),
            live_rate,
            authors: BTreeMap::new(),
            relay: Relay::default(),
            round: SyncRound::new(now.instant),
            session: None,
            values,
            late: Budget::new(heads::LATE, now.instant),
            tell_at: now.instant,
            report: MergeReport::default(),
            told: SyncState::Alone,
            fresh: None,
            writes: 0,
            durable: 0,
            own_write: 0,
            outbox: VecDeque::new(),
        };
        replica.sweep();
        replica.settle();
        (replica, damaged)
    }

    // ---- what happened ----

    /// Tells that a link to a member is open.
    pub fn handle_link_up(&mut self, now: Now, link: LinkId, peer: BotId) {
        self.tell_time(now);
        self.peers
            .insert(link, DataPeer::new(peer, self.live.end(), now.instant));
        self.say_here(link);
        self.ask_newcomer(link);
        self.ask_for_values_again();
        self.settle();
    }

    /// Tells that a link is closed.
    pub fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.tell_time(now);
        if let Some(peer) = self.peers.remove(&link) {
            self.lose_session(link);
            self.lose_parcels(peer.parcels);
        }
        self.settle();
    }

    /// Takes a peer's message.
    ///
    /// # Errors
    /// [`DataRefusal`] says whether the peer is to blame.
    pub fn handle_message(
        &mut self,
        now: Now,
        link: LinkId,
        message: DataMessage,
    ) -> Result<(), DataRefusal> {
        self.tell_time(now);
        let result = self.take_message(link, message);
        self.settle();
        result
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_tick(&mut self, now: Now) {
        self.tell_time(now);
        self.settle();
    }

    /// Tells that this write, and all before it, are durable: what waited for it leaves.
    pub fn persisted(&mut self, now: Now, write: u64) {
        self.tell_time(now);
        self.durable = self.durable.max(write);
        self.settle();
    }

    /// Hands over the value of a record that [`DataAction::LoadValue`] asked for; nothing when there is none.
    pub fn handle_value(&mut self, now: Now, key: &Bytes, value: Option<Bytes>) {
        self.tell_time(now);
        self.take_record(key, value);
        self.settle();
    }

    /// Tells who is a member now, and who was one.
    pub fn set_members(&mut self, now: Now, members: Members) {
        self.tell_time(now);
        self.store.set_members(members.clone());
        let is_member = |who: &BotId| members.standing(who) == MemberStanding::Member;
        self.relay.keep(is_member);
        self.authors.retain(|who, _| is_member(who));
        self.members = members;
        if self.round.witnesses == Some(0) {
            self.look_for_company();
        }
        self.settle();
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<DataAction> {
        self.outbox.pop_front()
    }

    /// The next message for a peer whose link has room.
    pub fn next_message(&mut self, now: Instant, link: LinkId) -> Option<DataMessage> {
        loop {
            self.answer_next(now, link);
            match self
                .peers
                .get_mut(&link)?
                .next(link, &self.live, self.durable)
            {
                Outgoing::Message(message) => {
                    self.note_sent(now, link, &message);
                    self.note_given(&message);
                    return Some(message);
                }
                Outgoing::Nothing => return None,
                Outgoing::Missed => self.say_here(link),
            }
        }
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        let tell_at = if self.session.is_none() {
            Some(self.tell_at)
        } else {
            None
        };
        let may_repair = self.session.is_none() && self.is_resting();
        let compare_at = self
            .peers
            .values()
            .filter_map(|peer| peer.compare_at)
            .filter(|_| may_repair);
        let parcels = self
            .peers
            .values()
            .filter_map(|peer| peer.parcels.wake_at());
        let questions = self.peers.values().filter_map(DataPeer::answers_at);
        let store = self.store.wake_at().map(|wall| {
            self.now.instant + Duration::from_millis(wall.0.saturating_sub(self.now.wall.0))
        });
        let next = (self.round.wake_at().into_iter())
            .chain(
                self.session
                    .as_ref()
                    .map(|session| session.wake_at(self.now.instant)),
            )
            .chain(tell_at)
            .chain(compare_at)
            .chain(parcels)
            .chain(questions)
            .chain(self.values.wake_at())
            .chain(store)
            .min();
        // Whatever is due was done at the last input, or waits for something else.
        next.map_or(self.now.instant + MAX_SLEEP, |next| {
            next.clamp(self.now.instant + MIN_SLEEP, self.now.instant + MAX_SLEEP)
        })
    }

    // ---- what the owner wants ----

    /// Puts a value under one of this bot's keys; it leaves once it is durable.
    ///
    /// # Errors
    /// [`WriteError`]; nothing is changed.
    pub fn put(
        &mut self,
        now: Now,
        namespace: &str,
        key: &str,
        value: Bytes,
        expiry: Option<UnixMillis>,
    ) -> Result<(), WriteError> {
        self.tell_time(now);
        let said = Value::of(&value).ok_or(WriteError::Value)?;
        let before = self.store.len();
        let header = self.store.write(now.wall, namespace, key, said, expiry)?;
        if let Some((hash, length)) = values::outside(&header) {
            // The value's record goes before its header's: after a crash there is none without the other.
            self.keep_value(hash, &value);
            self.values.is_to_give(self.now.instant, (hash, length));
            self.fresh = Some((hash, value));
        }
        // A new key leaves no value behind.
        self.loosen(usize::from(self.store.len() <= before));
        self.settle();
        self.fresh = None;
        Ok(())
    }

    /// Takes away what is under a key.
    ///
    /// # Errors
    /// [`WriteError`]; nothing is changed.
    pub fn delete(&mut self, now: Now, namespace: &str, key: &str) -> Result<(), WriteError> {
        self.tell_time(now);
        self.store.delete(now.wall, namespace, key)?;
        self.loosen(1);
        self.settle();
        Ok(())
    }

    /// Says what this bot makes of a namespace.
    pub fn set_mode(&mut self, now: Now, namespace: &str, mode: Mode) {
        self.tell_time(now);
        self.store.set_mode(namespace, mode);
        self.sweep();
        self.settle();
    }

    /// Puts a value of the owner's over whatever the community has under a key, here alone; with nothing the key is hidden.
    ///
    /// # Errors
    /// [`WriteError`]; nothing is changed.
    pub fn set_override(
        &mut self,
        now: Now,
        namespace: &str,
        owner: Option<&BotId>,
        key: &str,
        value: Option<Bytes>,
    ) -> Result<(), WriteError> {
        self.tell_time(now);
        let said = value
            .as_ref()
            .map(|value| Value::of(value).ok_or(WriteError::Value))
            .transpose()?;
        let outside = said.as_ref().and_then(values::outside_of);
        self.store.set_override(namespace, owner, key, said)?;
        if let (Some((hash, _)), Some(value)) = (outside, value) {
            self.keep_value(hash, &value);
        }
        self.loosen(1);
        self.settle();
        Ok(())
    }

    /// Takes the owner's value away again.
    pub fn clear_override(&mut self, now: Now, namespace: &str, owner: Option<&BotId>, key: &str) {
        self.tell_time(now);
        self.store.clear_override(namespace, owner, key);
        self.loosen(1);
        self.settle();
    }

    /// Checks now whether data is missing.
    pub fn sync(&mut self, now: Now) {
        self.tell_time(now);
        self.look_within(Duration::ZERO);
        self.settle();
    }

    /// Asks for a value that stands outside of its header; it comes as [`DataEvent::Value`].
    pub fn load(&mut self, now: Now, value: ValueHash) {
        self.tell_time(now);
        self.load_for_owner(value);
        self.settle();
    }

    // ---- what it knows ----

    /// All entries, for reading: what is in effect, and why.
    #[must_use]
    pub const fn store(&self) -> &Store {
        &self.store
    }

    /// How many long values this bot put just now and no neighbour has fetched yet, as long as there is one who might.
    #[must_use]
    pub fn ungiven_values(&self) -> usize {
        if self.has_neighbour() {
            self.values.ungiven(self.now.instant)
        } else {
            0
        }
    }

    /// How things stand.
    pub fn status(&mut self) -> DataStatus {
        DataStatus {
            state: self.state(),
            root: self.store.root(),
            entries: self.store.len() as u64,
            missing_values: self.values.missing() as u64,
            dissent: self.round.dissent,
        }
    }

    // ---- inside ----

    fn tell_time(&mut self, now: Now) {
        let instant = now.instant.max(self.now.instant);
        self.now = Now {
            instant,
            wall: now.wall,
        };
        self.watermark.follow(instant, self.store.newest());
    }

    fn take_message(&mut self, link: LinkId, message: DataMessage) -> Result<(), DataRefusal> {
        let Some(peer) = self.peers.get_mut(&link) else {
            return Ok(());
        };
        let cost = match &message {
            // It was asked for, waits for its turn, or is paid by the entry.
            DataMessage::Answer(_) | DataMessage::Value { .. } | DataMessage::Ask(_) => 0,
            DataMessage::Entry { .. } | DataMessage::Claim(_) | DataMessage::Want { .. } => 1,
            DataMessage::Here(_) => 4,
            DataMessage::Poll(_) => 10,
        };
        if cost > 0 && peer.budget.spend(self.now.instant, 0).is_some() {
            return Err(DataRefusal::Unwanted);
        }
        peer.budget.spend(self.now.instant, cost);
        match message {
            DataMessage::Here(head) => self.take_here(link, head),
            DataMessage::Entry { header, value } => return self.take_entry(link, header, &value),
            DataMessage::Poll(poll) => return self.take_poll(link, &poll),
            DataMessage::Claim(claim) => return self.take_claim(link, &claim),
            DataMessage::Ask(question) => return self.take_ask(link, question),
            DataMessage::Answer(answer) => return self.take_answer(link, &answer),
            DataMessage::Want { entry, value } => self.take_want(link, entry, value),
            DataMessage::Value { value, at, bytes } => {
                return self.take_part(link, value, at, &bytes);
            }
        }
        Ok(())
    }

    /// A new entry, live.
    fn take_entry(
        &mut self,
        link: LinkId,
        header: Bytes,
        value: &Bytes,
    ) -> Result<(), DataRefusal> {
        let header = EntryHeader::read(header).map_err(|_| DataRefusal::Layout)?;
        if !value.is_empty() {
            let is_its_value = values::outside(&header).is_some_and(|(hash, length)| {
                value.len() == length as usize && *blake3::hash(value).as_bytes() == hash.0
            });
            if !is_its_value {
                return Err(DataRefusal::Layout);
            }
        }
        let (author, now) = (header.author(), self.now.instant);
        if self.members.standing(&author) == MemberStanding::Unknown {
            return Err(DataRefusal::Unwanted);
        }
        if !self.may_change(author) {
            // It comes with the next comparison: so one that writes without end changes everybody's data seldom.
            return Err(DataRefusal::Unwanted);
        }
        match self.store.merge(self.now.wall, &header) {
            verdict @ (Verdict::New | Verdict::Replaced) => {
                self.author(author).spend(now, 1);
                self.loosen(usize::from(verdict == Verdict::Replaced));
                self.take_value_of(&header, value, Some(link));
                self.live.push(header, value, Some(link), self.own_write);
                Ok(())
            }
            Verdict::Known | Verdict::Older => Ok(()),
            Verdict::Forged => Err(DataRefusal::Forged),
            Verdict::Parked | Verdict::Refused => Err(DataRefusal::Unwanted),
        }
    }

    fn may_change(&mut self, author: BotId) -> bool {
        let now = self.now.instant;
        self.author(author).spend(now, 0).is_none()
    }

    fn author(&mut self, author: BotId) -> &mut Budget {
        let (rate, now) = (self.live_rate, self.now.instant);
        self.authors
            .entry(author)
            .or_insert_with(|| Budget::new(rate, now))
    }

    fn is_member(&self, who: &BotId) -> bool {
        self.members.standing(who) == MemberStanding::Member
    }

    /// Queues a message behind the entries that are on their way.
    fn say(&mut self, link: LinkId, message: DataMessage) {
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.say(message, self.live.end(), self.own_write);
        }
    }

    fn say_to_all(&mut self, message: &DataMessage, but: Option<LinkId>) {
        for (_, peer) in self
            .peers
            .iter_mut()
            .filter(|(link, _)| Some(**link) != but)
        {
            peer.say(message.clone(), self.live.end(), self.own_write);
        }
    }

    fn notify(&mut self, event: DataEvent) {
        self.outbox.push_back(DataAction::Notify(event));
    }

    fn persist(&mut self, key: Bytes, value: Bytes) {
        self.writes += 1;
        self.outbox.push_back(DataAction::Persist {
            write: self.writes,
            key,
            value,
        });
    }

    /// Does what is due, and tells the host.
    fn settle(&mut self) {
        self.store.handle_tick(self.now.wall);
        self.settle_store();
        self.tick_session();
        self.tick_heads();
        self.go_on();
        self.repair();
        self.tick_values();
        self.ask_for_values();
        self.load_for_others();
        self.settle_store();
        let state = self.state();
        if state != self.told {
            self.told = state;
            self.notify(DataEvent::State(state));
        }
        let slowest = self.peers.values().map(|peer| peer.place).min();
        self.live
            .forget_before(slowest.unwrap_or_else(|| self.live.end()));
        for (link, peer) in &mut self.peers {
            if peer.is_to_be_called(*link, &self.live, self.durable, self.now.instant) {
                self.outbox.push_back(DataAction::HasMessages(*link));
            }
        }
    }

    /// Hands on what the store asks.
    fn settle_store(&mut self) {
        while let Some(action) = self.store.poll() {
            match action {
                StoreAction::Persist { key, value } => self.persist(key, value),
                StoreAction::Announce(header) => {
                    self.own_write = self.writes;
                    let value = values::outside(&header).and_then(|(hash, _)| {
                        self.fresh
                            .as_ref()
                            .filter(|(fresh, _)| *fresh == hash)
                            .map(|(_, value)| value.clone())
                    });
                    self.live
                        .push(header, &value.unwrap_or_default(), None, self.own_write);
                }
                StoreAction::Notify(event) => {
                    if let StoreEvent::Released(header) = &event {
                        // What came with it was not kept as long as it waited.
                        self.take_value_of(header, &Bytes::new(), None);
                    }
                    self.notify(DataEvent::Store(event));
                }
            }
        }
    }
}

/// Twice what an author may write, as its own bot counts a little differently.
fn live_rate(namespaces: &Namespaces) -> Rate {
    let writes = namespaces
        .iter()
        .map(|(_, _, budget)| budget.writes_per_hour);
    let burst = writes.fold(0, u32::saturating_add).saturating_mul(2);
    Rate {
        per_second: burst / 3_600 + 1,
        burst,
    }
}

impl Machine for Replica {
    fn handle_link_up(&mut self, now: Now, link: &OpenLink) {
        self.handle_link_up(now, link.id, link.peer);
    }

    fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.handle_link_down(now, link);
    }

    fn next_message(&mut self, now: Now, link: LinkId, out: &mut BytesMut) -> bool {
        self.next_message(now.instant, link)
            .inspect(|message| message.encode(out))
            .is_some()
    }

    fn wake_at(&self, _: Now) -> Option<Instant> {
        Some(self.wake_at())
    }

    fn handle_tick(&mut self, now: Now) {
        self.handle_tick(now);
    }

    fn persisted(&mut self, now: Now, write: u64) {
        self.persisted(now, write);
    }
}

brief_debug!(Replica: own);
