//! The ledger machine: one bot's part in its community's votes.
//!
//! Questions and ballots of all members are collected and passed on; as soon as enough say yes, or
//! a week is over, the voters agree on what was decided, and everybody goes one height on. The host
//! stores records, tells the time, and carries messages.

mod admit;
mod clock;
mod decisions;
mod events;
mod exchange;
mod message;
mod owner;
mod peers;
mod pool;
mod records;
mod rounds;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

pub use admit::Refusal;
pub use events::{Fork, LedgerAction, LedgerEvent, Question};
pub use message::{LedgerMessage, MAX_FRAME, Whole};
pub use owner::WishError;
pub(crate) use peers::Assembly;
pub use records::RestoreError;

use clock::Clock;
use peers::{COMPARISONS, Peer, Peers};
use pool::{Pool, Slot};
use rounds::Judged;

use super::certificate::{Certificate, ChainError, Genesis};
use super::consensus::{Promises, view_time_ms};
use super::ids::{HeaderId, Height, Place, StatementId, View};
use super::state::{LedgerState, Standing};
use super::statement::{Body, Statement, StatementKind, Vote};
use crate::crypto::{CryptoProvider, Random, Signer};
use crate::identity::{BotId, Identity};
use crate::ids::LinkId;
use crate::macros::redacted_debug;
use crate::protocol::{OpenLink, StateMachine};
use crate::time::{Instant, Now, UnixMillis};
use crate::util::token_bucket::TokenBucket;

/// Heights whose states are kept: peers may stand there.
const KEPT_STATES: usize = 8;

/// Whether this key may have signed anything in this community before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Journal {
    /// It never did: a founder at the founding.
    New,
    /// It may have, and the records of it are lost.
    Lost,
}

/// What a bot without its records knows of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Lost {
    at: u64,
    /// What it said since.
    activations: BTreeSet<[u8; 16]>,
}

/// What a test takes away, to see that it would be missed.
#[cfg(test)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Weakness {
    #[default]
    Nothing,
    /// A quorum of Prepares is a certificate.
    OneSignature,
    /// A later view may offer anything.
    NoLocks,
    /// A view's time runs also where no quorum is in it.
    ViewsRunAlone,
    /// Who lost its records waits for a height, also when none can come.
    NoTwoDays,
}

/// One bot's view of the membership ledger: the members, the rules, open proposals and past
/// decisions.
pub struct Ledger {
    own: BotId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    random: Random,
    genesis: Bytes,
    state: LedgerState,
    /// At earlier heights, the oldest first.
    past: VecDeque<LedgerState>,
    /// By height: the header, and since when this bot stands there.
    headers: Vec<(HeaderId, u64)>,
    /// From height 1.
    certificates: Vec<Bytes>,
    former: decisions::FormerMembers,
    clock: Clock,
    pool: Pool,
    writes: u64,
    /// The write of the last own statement, and the last durable one: in between nothing leaves.
    said: u64,
    durable: u64,
    outbox: VecDeque<LedgerAction>,
    peers: Peers,
    /// Who held the same as this bot at this height, since it started.
    level: BTreeSet<BotId>,
    compared_at: u64,
    ticked_at: u64,
    /// Whether anything waits for time to pass.
    is_busy: bool,
    /// What was promised at this height.
    promises: Promises,
    /// Since when there is something to agree on in this view, and a quorum in it.
    view_since: Option<u64>,
    judged: BTreeMap<StatementId, Judged>,
    /// Whether the records may be older than what this bot said last.
    is_unsure: bool,
    started_at: u64,
    lost: Option<Lost>,
    /// The owner's answers.
    will: BTreeMap<StatementId, Vote>,
    /// Whether this bot has just started, and answers all that it missed.
    has_slept: bool,
    /// How much of each author may still be passed on at this height, and what waits for that.
    hands: BTreeMap<Slot, TokenBucket>,
    held_back: BTreeSet<Slot>,
    forked: Option<Box<Fork>>,
    proofs: decisions::Proofs,
    /// Members that sleep, or were caught contradicting themselves, and since when.
    suspects: BTreeMap<BotId, u64>,
    /// Those of whom the members were asked already.
    accused: BTreeSet<BotId>,
    /// Up to when the owner was reminded of what ends soon.
    reminded_at: u64,
    #[cfg(test)]
    pub(super) weakness: Weakness,
}

impl Ledger {
    /// The key of the record without which there is no ledger.
    pub(crate) const GENESIS: &'static [u8] = b"ledger/genesis";

    /// Begins at the genesis, without records. `seed` is 32 random bytes, new ones at each start.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        genesis: &Genesis,
        journal: Journal,
        seed: [u8; 32],
        now: UnixMillis,
    ) -> Self {
        let mut ledger = Self::start(crypto, identity, genesis, seed, now);
        ledger.lost = (journal == Journal::Lost).then(Lost::default);
        ledger.write_self();
        // Last: with it there is a ledger, and nothing else may be missing then.
        ledger.persist(Self::GENESIS.into(), ledger.genesis.clone());
        ledger
    }

    fn start(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        genesis: &Genesis,
        seed: [u8; 32],
        now: UnixMillis,
    ) -> Self {
        let state = genesis.state();
        Self {
            own: identity.id(),
            signer: crypto.signer(identity.seed()),
            crypto,
            random: Random::derive(&seed, "ledger"),
            genesis: genesis.to_bytes().into(),
            headers: alloc::vec![(state.place().header, 0)],
            state,
            past: VecDeque::new(),
            certificates: Vec::new(),
            former: decisions::FormerMembers::default(),
            clock: Clock {
                wall: now,
                ..Clock::default()
            },
            pool: Pool::default(),
            writes: 0,
            said: 0,
            durable: 0,
            outbox: VecDeque::new(),
            peers: Peers::new(),
            level: BTreeSet::new(),
            compared_at: 0,
            ticked_at: 0,
            is_busy: false,
            promises: Promises::default(),
            view_since: None,
            judged: BTreeMap::new(),
            is_unsure: false,
            started_at: 0,
            lost: None,
            will: BTreeMap::new(),
            has_slept: true,
            hands: BTreeMap::new(),
            held_back: BTreeSet::new(),
            forked: None,
            proofs: VecDeque::new(),
            suspects: BTreeMap::new(),
            accused: BTreeSet::new(),
            reminded_at: 0,
            #[cfg(test)]
            weakness: Weakness::default(),
        }
    }

    // ---- what happened ----

    /// Tells that a link is open. Who is no member yet, or no more, hears heights and nothing else.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn handle_link_up(&mut self, now: UnixMillis, link: LinkId, peer: BotId) {
        self.tell_time(now);
        self.peers.insert(link, Peer::new(peer));
        self.say_here(link);
        self.settle();
    }

    /// Tells that a link is closed.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn handle_link_down(&mut self, link: LinkId) {
        self.peers.remove(&link);
        self.ask_certificates(None);
        self.send_what_waits();
    }

    /// Takes a peer's message. Statements that do not count here are left out, and the worst reason
    /// is told.
    ///
    /// # Errors
    /// [`Refusal`]; everything else in the message was taken.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn handle_message(
        &mut self,
        now: UnixMillis,
        link: LinkId,
        message: LedgerMessage,
    ) -> Result<(), Refusal> {
        self.tell_time(now);
        let before = (self.pool.changes(), self.state.place());
        let result = self.take_message(link, message);
        // Most messages of a quiet day only say that nothing is new.
        if before == (self.pool.changes(), self.state.place()) && self.is_sure() {
            self.send_what_waits();
        } else {
            self.settle();
        }
        result
    }

    /// Tells the time. Early and repeated calls do no harm.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn handle_tick(&mut self, now: UnixMillis) {
        self.tell_time(now);
        self.ticked_at = self.clock.elapsed;
        let unit = self.unit();
        if self.clock.age(self.clock.saved) >= unit {
            self.write_clock();
        }
        if self.clock.age(self.compared_at) >= 2 * unit {
            self.compared_at = self.clock.elapsed;
            self.peers.values_mut().for_each(|peer| {
                peer.comparisons = COMPARISONS;
                peer.in_vain = peer
                    .in_vain
                    .saturating_add(u32::from(peer.asked.take().is_some()));
            });
            self.say_here_to_all();
            self.ask_certificates(None);
        }
        self.spread_held_back();
        self.ask_for_listed();
        self.remind();
        self.accuse();
        self.settle();
    }

    /// Tells that this write, and all before it, are durable: what waited for it leaves.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn persisted(&mut self, write: u64) {
        let has_waited = !self.may_speak();
        self.durable = self.durable.max(write);
        if has_waited && self.may_speak() {
            self.settle();
        }
    }

    /// When to tell the time again.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn wake_at(&self) -> UnixMillis {
        /// No clock ticks faster.
        const LEAST: u64 = 5;
        let unit = self.unit();
        let view_ends = self.view_since.map(|since| {
            view_time_ms(&self.state, self.promises.view()).saturating_sub(self.clock.age(since))
        });
        let span = if self.is_busy { unit / 4 } else { unit };
        let rest = span.saturating_sub(self.clock.age(self.ticked_at));
        UnixMillis(
            self.clock
                .wall
                .0
                .saturating_add(view_ends.map_or(rest, |ends| ends.min(rest)).max(LEAST)),
        )
    }

    /// What to do next; nothing when all is done.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn poll(&mut self) -> Option<LedgerAction> {
        self.outbox.pop_front()
    }

    /// The next message for a peer whose link has room.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn next_message(&mut self, link: LinkId) -> Option<LedgerMessage> {
        if !self.may_speak() {
            return None;
        }
        let (own, pool) = (self.state.place(), &self.pool);
        let bytes = |id: &StatementId| Some(pool.get(id)?.statement.bytes().clone());
        self.peers
            .get_mut(&link)?
            .next(own, bytes, &self.certificates)
    }

    // ---- what it knows ----

    pub(crate) fn crypto(&self) -> &dyn CryptoProvider {
        &*self.crypto
    }

    /// The community at the newest height.
    #[must_use]
    pub const fn state(&self) -> &LedgerState {
        &self.state
    }

    /// The community at this height, if it is one of the last eight.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn state_at(&self, height: Height) -> Option<&LedgerState> {
        self.past
            .iter()
            .chain([&self.state])
            .find(|state| state.place().height == height)
    }

    /// Whether a voter says that it lost its records.
    pub(super) fn is_without_records(&self, voter: &BotId) -> bool {
        self.state.is_voter(voter) && self.pool.by(StatementKind::Here, voter).is_some()
    }

    /// How everything began: the bytes of the [`Genesis`].
    #[must_use]
    pub const fn genesis(&self) -> &Bytes {
        &self.genesis
    }

    /// Where the community stood at a height.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn place_at(&self, height: Height) -> Option<Place> {
        let (header, _) = *self.headers.get(usize::try_from(height.0).ok()?)?;
        Some(Place { height, header })
    }

    /// How many statements count now: questions, ballots, and what was said of the next height.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn statements(&self) -> usize {
        self.pool.iter().count()
    }

    /// A certificate, by its height from 1.
    #[must_use]
    pub fn certificate(&self, height: Height) -> Option<&Bytes> {
        self.certificates
            .get(usize::try_from(height.0).ok()?.checked_sub(1)?)
    }

    /// The view in which this bot is, and whether there is something to agree on.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) const fn view(&self) -> (View, bool) {
        (self.promises.view(), self.view_since.is_some())
    }

    /// Whether this bot signs heights: it is a voter, and knows what it has signed.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn is_sure(&self) -> bool {
        self.state.is_voter(&self.own) && !self.is_unsure && self.lost.is_none()
    }

    /// Two headers of one height, when somebody showed them; the ledger has stopped then.
    #[must_use]
    pub fn fork(&self) -> Option<&Fork> {
        self.forked.as_deref()
    }

    // ---- inside ----

    fn unit(&self) -> u64 {
        self.state.rules().unit_ms()
    }

    fn window(&self) -> u64 {
        self.state.rules().vote_window_ms
    }

    fn tell_time(&mut self, now: UnixMillis) {
        self.clock.tick(now, self.window());
    }

    fn notify(&mut self, event: LedgerEvent) {
        self.outbox.push_back(LedgerAction::Notify(event));
    }

    /// After every input: what has become possible is done, and whoever is to be told is.
    fn settle(&mut self) {
        while self.forked.is_none() {
            let before = self.pool.changes();
            self.judge_offers();
            while self.may_speak() && self.close_height() {}
            self.answer();
            self.say_that_it_is_here();
            if self.may_promise() {
                self.take_part();
            } else {
                self.view_since = None;
            }
            // What this bot said may have made more possible.
            if self.pool.changes() == before {
                break;
            }
        }
        self.is_busy = self
            .pool
            .of(StatementKind::Question)
            .any(|question| question.statement.ask().is_some())
            || self.pool.of(StatementKind::Here).next().is_some()
            || self.is_unsure
            || !self.held_back.is_empty();
        self.send_what_waits();
    }

    /// Whether all that this bot signed is durable.
    const fn may_speak(&self) -> bool {
        self.said <= self.durable
    }

    fn send_what_waits(&mut self) {
        if !self.may_speak() {
            return;
        }
        let own = self.state.place();
        for (link, peer) in &self.peers {
            let already = self
                .outbox
                .iter()
                .any(|action| *action == LedgerAction::HasMessages(*link));
            if peer.has_something(own) && !already {
                self.outbox.push_back(LedgerAction::HasMessages(*link));
            }
        }
    }

    /// Signs something that leaves once it is durable.
    fn say(&mut self, body: Body) {
        if let Some(statement) = self.sign(body) {
            self.publish(statement);
        }
    }

    fn sign(&self, body: Body) -> Option<Statement> {
        Statement::new(
            self.state.community(),
            self.own,
            self.state.place(),
            body,
            &*self.signer,
        )
        .ok()
    }

    fn publish(&mut self, statement: Statement) {
        self.put(Arc::new(statement), self.clock.elapsed, None);
        self.said = self.writes;
    }

    /// Whether this bot and a peer are both members: all others hear heights and nothing else.
    fn is_among_members(&self, link: LinkId) -> bool {
        let is_member = |key: &BotId| self.state.get(key).is_some();
        is_member(&self.own)
            && self
                .peers
                .get(&link)
                .is_some_and(|peer| is_member(&peer.key))
    }

    /// Whoever has no vote, or lost its records, says at each height that it is here.
    fn say_that_it_is_here(&mut self) {
        let Some(known) = self.state.get(&self.own) else {
            return;
        };
        let is_voter = known.standing == Standing::Voter;
        let has_said = self.pool.by(StatementKind::Here, &self.own).is_some();
        if is_voter && self.lost.is_none() || has_said || self.is_behind() {
            return;
        }
        let mut nonce = [0; 16];
        self.random.fill(&mut nonce);
        if let Some(lost) = &mut self.lost {
            let is_first = lost.activations.is_empty();
            lost.activations.insert(nonce);
            self.write_self();
            if is_first && is_voter {
                self.notify(LedgerEvent::Lost);
            }
        }
        self.say(Body::Here(nonce));
    }

    /// Whether some member is further, and has not failed yet to show it.
    fn is_behind(&self) -> bool {
        self.peers
            .values()
            .any(|peer| self.state.get(&peer.key).is_some() && self.is_further(&peer.key))
    }

    /// Whether a peer says that it is further, and has not failed yet to show it. If it is no
    /// member here, it may be one there.
    pub(crate) fn is_further(&self, key: &BotId) -> bool {
        let height = self.state.place().height;
        self.peers
            .values()
            .any(|peer| peer.key == *key && peer.in_vain == 0 && peer.is_further(height))
    }

    /// Goes one height on.
    fn follow(&mut self, certificate: &Certificate) -> Result<(), ChainError> {
        if self.forked.is_some() {
            return Err(ChainError::Previous);
        }
        let after = self.state.follow(certificate, &*self.crypto)?;
        let before = core::mem::replace(&mut self.state, after);
        let header = &certificate.header;
        self.headers
            .push((self.state.place().header, self.clock.elapsed));
        let bytes = Bytes::from(certificate.to_bytes());
        self.write_since(
            records::height_key(records::CERTIFICATE, header.height),
            self.clock.elapsed,
            &bytes,
        );
        self.certificates.push(bytes);
        self.keep_proof(certificate);
        (self.promises, self.view_since) = (Promises::default(), None);
        self.judged.clear();
        self.level.clear();
        // It was certified after this bot said that it is here: so it never stood there before.
        let is_ours = |lost: &Lost| {
            header
                .activations
                .iter()
                .any(|(key, it)| *key == self.own && lost.activations.contains(it))
        };
        if self.lost.as_ref().is_some_and(is_ours) {
            self.find_itself();
        }
        self.note_suspects(header);
        self.sweep();
        let goes = |key: &BotId| before.get(key).is_some() && self.state.get(key).is_none();
        // Whoever is out loses its links and can ask nobody: it is told without being asked. One
        // that is out itself tells all: they may have heard of the others' Commits through it
        // alone.
        let tells_all = goes(&self.own);
        let gone: BTreeSet<BotId> = self
            .peers
            .values()
            .map(|peer| peer.key)
            .filter(|key| tells_all || goes(key))
            .collect();
        let height = header.height;
        for peer in self.peers.values_mut() {
            // What it was asked for is here already.
            let place = peer.place();
            peer.asked
                .take_if(|_| place.is_none_or(|place| place.height <= height));
            peer.queue.retain(|(_, id)| self.pool.get(id).is_some());
            peer.comparisons = COMPARISONS;
            if gone.contains(&peer.key) {
                let last = Height(header.height.0.saturating_sub(1));
                let from = place.map_or(last, |place| place.height.min(last));
                peer.send_certificates(Some(from), &self.genesis);
            }
        }
        self.past.push_back(before);
        if self.past.len() > KEPT_STATES {
            self.past.pop_front();
        }
        self.notify(LedgerEvent::Height(Box::new(header.clone())));
        self.say_here_to_all();
        Ok(())
    }

    /// Forgets what does not count at the new height.
    fn sweep(&mut self) {
        let (mut pool, settled) = (
            core::mem::take(&mut self.pool),
            self.clock.elapsed.saturating_sub(self.unit()),
        );
        let gone = pool.sweep(settled, |statement| self.counts(statement));
        self.pool = pool;
        gone.iter().for_each(|id| self.forget_record(id));
        self.will
            .retain(|question, _| self.pool.get(question).is_some());
        // A quorum made this height, so none of it was a flood.
        self.hands.clear();
    }

    /// Since when a member is in, by this bot's own count.
    fn member_since(&self, key: &BotId) -> u64 {
        let height = usize::try_from(self.state.turned(key).0).unwrap_or(usize::MAX);
        self.headers
            .get(height)
            .map_or(u64::MAX, |(_, since)| *since)
    }

    fn is_on_the_chain(&self, place: Place) -> bool {
        let at = usize::try_from(place.height.0)
            .ok()
            .and_then(|height| self.headers.get(height));
        at.is_some_and(|(header, _)| *header == place.header)
    }
}

impl StateMachine for Ledger {
    fn handle_link_up(&mut self, now: Now, link: &OpenLink) {
        self.handle_link_up(now.wall, link.id, link.peer);
    }

    fn handle_link_down(&mut self, _: Now, link: LinkId) {
        self.handle_link_down(link);
    }

    fn next_message(&mut self, _: Now, link: LinkId, out: &mut BytesMut) -> bool {
        self.next_message(link)
            .inspect(|message| message.encode(out))
            .is_some()
    }

    fn wake_at(&self, now: Now) -> Option<Instant> {
        Some(now.instant + Duration::from_millis(self.wake_at().0.saturating_sub(now.wall.0)))
    }

    fn handle_timeout(&mut self, now: Now) {
        self.handle_tick(now.wall);
    }

    fn handle_persisted(&mut self, _: Now, write: u64) {
        self.persisted(write);
    }
}

redacted_debug!(Ledger: own, promises);
