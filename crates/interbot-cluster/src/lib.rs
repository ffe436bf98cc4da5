//! Joins many small communities, the clusters, into one network of thousands of bots. It runs beside a node, not in it.
//!
//! [`Cluster`] is one bot's part: a newcomer, a member, a controller, or the relay. Each cluster has a controller that leads it and a backup;
//! the relay introduces newcomers, and need not be trusted; controllers pass on what is for other clusters. What members of one cluster say to
//! each other, share and run is the matter of a [`Node`](interbot::Node) whose members are those of the cluster.
//!
//! [The manual](crate::spec) has the rules, and says when one community is better. `examples/cluster/host.rs` is a host to copy.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

#[doc = include_str!("../SPEC.md")]
pub mod spec {}

mod calls;
mod directory;
mod events;
mod joining;
mod leading;
mod links;
mod message;
mod network;
mod polls;
mod relay;
mod seat;
mod succession;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod vectors;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

use bytes::Bytes;

pub use directory::{ClusterId, ClusterMember, Directory, Edition, MAX_CLUSTER, MAX_NICKNAME};
pub use events::{ClusterAction, ClusterConfig, ClusterError, ClusterEvent, Knock, MAX_FRIENDS};
pub use message::MAX_TEXT;
pub use succession::{Lease, NoVote, Succession, Term};

use interbot::LinkId;
use interbot::crypto::{Crypto, Random, Signer, sha256};
use interbot::macros::brief_debug;
use interbot::protocol::link::Fault;
use interbot::protocol::live::Spread;
use interbot::storage;
use interbot::util::timers::Deadlines;
use interbot::util::token_bucket::{Budget, Rate};
use interbot::wire::MessageKind;
use interbot::{BotId, Identity};
use interbot::{Instant, Now};
use links::{Bond, LinkErrand};
use message::ClusterMessage;

const SEAT: &[u8] = b"cluster/seat";
/// A friend's record: each has its own, as each call changes it.
const FRIEND: &str = "cluster/friend/";
/// Strangers of whom the host hears.
const STRANGERS: Rate = Rate {
    per_second: 1,
    burst: 10,
};
/// By how many milliseconds people's clock may run ahead of the host's between two calls: beyond that the machine slept, or the clock was set.
const ASLEEP: u64 = 1_000;
/// Rounds of timers in one call.
const MAX_TURNS: usize = 8;

/// What has a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// A link that is opened, or made for one thing, had its time.
    Link(LinkId),
    /// Somebody may be dialled again.
    Dial(BotId),
    Newcomer(BotId),
    Case(BotId),
    Call(BotId),
    Poll(BotId),
    Question,
    /// See [`Cluster::plan`].
    Lead,
    /// Nobody led this bot for long.
    Stranded,
}

/// What waits for a write.
enum SeatWrite {
    Directory(seat::Stored),
    Stand,
    Vote(LinkId, Term, BotId),
}

/// One bot of a network of clusters.
pub struct Cluster {
    own: BotId,
    identity: Identity,
    crypto: Arc<dyn Crypto>,
    signer: Box<dyn Signer>,
    config: ClusterConfig,
    random: Random,
    now: Now,
    timers: Deadlines<Timer>,
    links: BTreeMap<LinkId, Bond>,
    last_link: u64,
    /// How often somebody could not be dialled.
    retries: BTreeMap<BotId, u32>,
    /// Where others see this bot.
    address: Option<SocketAddr>,
    search: joining::PlaceSearch,
    /// The one in its last JOIN.
    nonce: [u8; 16],
    seat: Option<Box<seat::Seat>>,
    /// When newcomers came to a relay lately, and from where.
    visits: Vec<(Instant, IpAddr)>,
    /// A relay's newcomers.
    cases: BTreeMap<BotId, relay::JoinCase>,
    /// Other clusters' controllers.
    controllers: BTreeMap<BotId, ClusterMember>,
    spread: Spread,
    friends: BTreeMap<BotId, calls::LastCalls>,
    calls: BTreeMap<BotId, calls::Talk>,
    strangers: Budget,
    /// What this bot may send into the network: its controller drops what is more.
    notes: Budget,
    question: Option<polls::KeySearch>,
    polls: BTreeMap<BotId, polls::OpenPoll>,
    writes: u64,
    waiting: VecDeque<(u64, SeatWrite)>,
    outbox: VecDeque<ClusterAction>,
}

impl Cluster {
    /// Begins, or goes on from the records that the host stored; those with other keys are ignored. `seed` is 32 random bytes, new ones at
    /// each start. A record that cannot be read is as good as none: the bot asks for a place anew, and its friends for their keys.
    #[must_use]
    pub fn new(
        config: ClusterConfig,
        crypto: Arc<dyn Crypto>,
        identity: &Identity,
        seed: [u8; 32],
        now: Now,
        records: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Self {
        let mut cluster = Self {
            own: identity.id(),
            identity: identity.again(),
            signer: identity.signer(&*crypto),
            crypto,
            config: ClusterConfig {
                name: directory::nickname(&config.name),
                ..config
            },
            random: Random::child(&seed, "cluster"),
            now,
            timers: Deadlines::default(),
            links: BTreeMap::new(),
            last_link: 0,
            retries: BTreeMap::new(),
            address: None,
            search: joining::PlaceSearch::Idle,
            nonce: [0; 16],
            seat: None,
            visits: Vec::new(),
            cases: BTreeMap::new(),
            controllers: BTreeMap::new(),
            spread: Spread::default(),
            friends: BTreeMap::new(),
            calls: BTreeMap::new(),
            strangers: Budget::new(STRANGERS, now.instant),
            notes: Budget::new(network::NOTES, now.instant),
            question: None,
            polls: BTreeMap::new(),
            writes: 0,
            waiting: VecDeque::new(),
            outbox: VecDeque::new(),
        };
        for (key, value) in records {
            let Ok(body) = storage::open(&cluster.own, &key, &value) else {
                continue;
            };
            if key == SEAT {
                cluster.restore_seat(&body);
            } else if key.starts_with(FRIEND.as_bytes()) {
                // One that is cut off is left out.
                let _ = cluster.restore_friend(&body);
            }
        }
        cluster.settle();
        cluster
    }

    /// Takes a message.
    ///
    /// # Errors
    /// [`Fault`]: close the link, and tell so.
    pub fn handle_message(&mut self, now: Now, link: LinkId, bytes: &Bytes) -> Result<(), Fault> {
        self.tell_time(now);
        let done = self.take(link, bytes);
        self.settle();
        done
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_tick(&mut self, now: Now) {
        self.tell_time(now);
        self.settle();
    }

    /// Tells that this write, and all before it, are durable: what waited for it leaves.
    pub fn persisted(&mut self, now: Now, write: u64) {
        self.tell_time(now);
        while self
            .waiting
            .front()
            .is_some_and(|(waits_for, _)| *waits_for <= write)
        {
            let Some((_, then)) = self.waiting.pop_front() else {
                break;
            };
            match then {
                SeatWrite::Directory(stored) => self.tell_directory(stored),
                SeatWrite::Stand => self.ask_votes(),
                SeatWrite::Vote(link, term, candidate) => self.give_vote(link, term, &candidate),
            }
        }
        self.settle();
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<ClusterAction> {
        self.outbox.pop_front()
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.timers
            .earliest()
            .into_iter()
            .chain(self.spread.wake_at())
            .min()
    }

    /// The cluster in which this bot is.
    #[must_use]
    pub fn directory(&self) -> Option<&Directory> {
        self.seat.as_ref().map(|seat| &seat.list.directory)
    }

    /// Twenty digits that two friends see alike, to be compared over another way: nobody finds keys that have the same ones.
    #[must_use]
    pub fn code_with(&self, friend: &BotId) -> String {
        let (one, other) = if self.own < *friend {
            (&self.own, friend)
        } else {
            (friend, &self.own)
        };
        let hash = sha256(&[
            b"interbot cluster friends 1\0",
            one.as_bytes(),
            other.as_bytes(),
        ]);
        let digits = |pair: &[u8; 2]| format!("{:04x}", u16::from_be_bytes(*pair));
        hash.as_chunks()
            .0
            .iter()
            .take(5)
            .map(digits)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Whether this bot leads its cluster, and nobody else can.
    #[must_use]
    pub fn may_act(&self) -> bool {
        self.seat
            .as_ref()
            .is_some_and(|seat| seat.succession.may_act(self.now.instant))
    }

    // ---- inside ----

    const fn is_relay(&self) -> bool {
        self.config.relay.is_none()
    }

    fn tell_time(&mut self, now: Now) {
        let instant = self.now.instant.max(now.instant);
        let passed = u64::try_from(instant.since(self.now.instant).as_millis()).unwrap_or(u64::MAX);
        let slept = now.wall.0.saturating_sub(self.now.wall.0) > passed.saturating_add(ASLEEP);
        self.now = Now {
            instant,
            wall: now.wall,
        };
        if let Some(seat) = self.seat.as_mut().filter(|_| slept) {
            seat.succession.void_lease();
        }
    }

    fn sign(&self, what: &str, bytes: &[u8]) -> [u8; 64] {
        self.signer
            .sign(&directory::signed(what, &self.config.network, bytes))
    }

    fn is_signed(&self, by: &BotId, what: &str, bytes: &[u8], signature: &[u8; 64]) -> bool {
        self.crypto.verify(
            by.as_bytes(),
            &directory::signed(what, &self.config.network, bytes),
            signature,
        )
    }

    fn persist(&mut self, key: impl Into<Bytes>, value: Bytes) -> u64 {
        self.writes += 1;
        let (write, key) = (self.writes, key.into());
        self.outbox
            .push_back(ClusterAction::Persist { write, key, value });
        write
    }

    /// Hands a message to whom it is for. Between members all are allowed at any time: one that comes late is no fault.
    fn take(&mut self, link: LinkId, bytes: &Bytes) -> Result<(), Fault> {
        use ClusterMessage as M;
        let Some(bond) = self.links.get(&link).filter(|bond| bond.is_open) else {
            return Ok(());
        };
        let (peer, errand) = (bond.peer, bond.errand);
        let is_between = errand == LinkErrand::Controller && !self.is_relay();
        if is_between && MessageKind::of(bytes) == Some(MessageKind::Spread) {
            return self.take_spread(link, bytes);
        }
        let message = M::decode(bytes).map_err(|_| Fault::BadMessage)?;
        let is_led = || {
            self.directory()
                .is_some_and(|directory| directory.controller == peer)
        };
        match (errand, message) {
            (LinkErrand::Applicant, M::Join { port, name, nonce }) => {
                self.take_join(link, port, name, nonce)
            }
            (
                LinkErrand::Controller,
                M::Entry {
                    newcomer,
                    entrances,
                    ..
                },
            ) if !is_between => {
                self.take_offer(link, peer, newcomer.key, entrances);
            }
            (
                LinkErrand::Relay,
                M::Entry {
                    newcomer,
                    controller,
                    entrances,
                },
            ) => {
                self.take_entry(link, &newcomer, controller, entrances);
            }
            (LinkErrand::Relay, M::Room(newcomer)) => {
                if self.may_note(link) {
                    self.offer_room(link, newcomer);
                }
            }
            (LinkErrand::Relay | LinkErrand::Controller, M::Controllers(list)) => {
                self.learn_controllers(list)
            }
            (
                LinkErrand::Controller,
                note @ (M::Parcel { .. }
                | M::Inquiry(_)
                | M::Status {
                    signature: Some(_), ..
                }),
            ) if is_between => {
                self.take_note(link, note, bytes)?;
            }
            (
                LinkErrand::Member,
                M::Status {
                    newcomer,
                    signature: Some(signature),
                    ..
                },
            ) if self.leads() => {
                self.take_arrival(newcomer, signature);
            }
            (
                LinkErrand::Member,
                M::Status {
                    newcomer,
                    signature: None,
                    ..
                },
            ) if is_led() => {
                self.miss_newcomer(newcomer);
            }
            (LinkErrand::Entrance | LinkErrand::Member, M::Directory(list)) => {
                self.take_directory(link, *list)?
            }
            (LinkErrand::Friend, M::Text(text)) => self.take_text(peer, text),
            (
                LinkErrand::Voter,
                M::Ballot {
                    cluster,
                    members,
                    key,
                },
            ) => self.take_ballot(link, cluster, members, key),
            (LinkErrand::Member, M::Controllers(list)) if is_led() => self.learn_controllers(list),
            (LinkErrand::Member, M::Expect(newcomer)) if is_led() => self.expect(newcomer),
            (LinkErrand::Member, M::Poll(inquiry, signature)) => {
                self.take_poll(&peer, inquiry, signature)
            }
            (LinkErrand::Member, M::Parcel { to, sealed }) if is_led() && to == self.own => {
                self.open_parcel(&sealed)
            }
            (LinkErrand::Member, note @ (M::Parcel { .. } | M::Inquiry(_))) if self.leads() => {
                if self.may_note(link) {
                    // This bot signs what it hands out, and has to answer for it.
                    if let M::Inquiry(inquiry) = &note
                        && (inquiry.asker != peer || !self.is_genuine(inquiry))
                    {
                        return Err(Fault::BadSignature);
                    }
                    self.carry(&note);
                }
            }
            (LinkErrand::Member, M::Renew { edition, round }) => {
                self.take_renewal(link, peer, edition, round)
            }
            (
                LinkErrand::Member,
                M::Held {
                    edition,
                    digest,
                    round,
                },
            ) => self.take_held(link, peer, edition, digest, round),
            (LinkErrand::Member, M::Stand { term, edition }) => {
                self.take_candidate(link, peer, term, edition)
            }
            (LinkErrand::Member, M::Vote { term, signature }) => {
                self.take_vote(peer, term, signature)
            }
            (LinkErrand::Member, M::Later { term }) => self.take_later(term),
            (LinkErrand::Member, M::Lie(two)) => self.take_lie(two),
            (LinkErrand::Entrance | LinkErrand::Member, _) => {}
            _ => return Err(Fault::BadMessage),
        }
        Ok(())
    }

    /// Does what is due.
    fn settle(&mut self) {
        for _ in 0..MAX_TURNS {
            while let Some(timer) = { self.timers.due(self.now.instant).next() } {
                self.timers.set(timer, None);
                self.act(timer);
            }
            self.lead();
            self.keep_links();
            self.plan();
            if self
                .timers
                .earliest()
                .is_none_or(|at| at > self.now.instant)
            {
                break;
            }
        }
        if !self.is_relay() {
            self.spread_notes();
        }
    }

    fn act(&mut self, timer: Timer) {
        match timer {
            Timer::Link(link) => self.give_up(link),
            // Whoever is missing is dialled afterwards.
            Timer::Dial(_) => {}
            Timer::Newcomer(key) => self.miss_newcomer(key),
            Timer::Case(key) => self.decide(key, true),
            Timer::Call(friend) => self.lose_call(friend),
            Timer::Poll(asker) => drop(self.polls.remove(&asker)),
            Timer::Question => self.count(),
            Timer::Lead => self.take_turn(),
            Timer::Stranded => self.leave(),
        }
    }
}

brief_debug!(Cluster: own);
