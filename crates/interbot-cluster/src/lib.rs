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

mod broadcast;
mod directory;
mod election;
mod events;
mod friends;
mod joining;
mod key_lookup;
mod leadership;
mod links;
mod membership;
mod message;
mod relay;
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

pub use directory::{
    ClusterId, ClusterMember, Directory, DirectoryVersion, MAX_CLUSTER_SIZE, MAX_NAME_LEN,
};
pub use election::{Election, Lease, Term, VoteRefusal};
pub use events::{ClusterAction, ClusterConfig, ClusterError, ClusterEvent, Incoming, MAX_FRIENDS};
pub use message::MAX_TEXT_LEN;

use interbot::LinkId;
use interbot::crypto::{CryptoProvider, Random, Signer, sha256};
use interbot::macros::brief_debug;
use interbot::protocol::broadcast::Plumtree;
use interbot::protocol::link::PeerError;
use interbot::storage;
use interbot::util::timers::Deadlines;
use interbot::util::token_bucket::{Rate, TokenBucket};
use interbot::wire::MessageKind;
use interbot::{BotId, Identity};
use interbot::{Instant, Now};
use links::{ClusterLink, LinkPurpose};
use message::ClusterMessage;

const MEMBERSHIP_KEY: &[u8] = b"cluster/seat";
/// A friend's record: each has its own, as each call changes it.
const FRIEND_KEY_PREFIX: &str = "cluster/friend/";
/// Strangers of whom the host hears.
const UNKNOWN_SENDER_RATE: Rate = Rate {
    per_second: 1,
    burst: 10,
};
/// By how many milliseconds people's clock may run ahead of the host's between two calls: beyond that the machine slept, or the clock was set.
const SUSPEND_THRESHOLD_MS: u64 = 1_000;
/// Rounds of timers in one call.
const MAX_TIMER_PASSES: usize = 8;

/// What has a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// A link that is opened, or made for one thing, had its time.
    Link(LinkId),
    /// Somebody may be dialled again.
    Redial(BotId),
    Applicant(BotId),
    PendingJoin(BotId),
    Session(BotId),
    Poll(BotId),
    Lookup,
    /// See [`Cluster::plan`].
    Election,
    /// Nobody led this bot for long.
    Leaderless,
}

/// What waits for a write.
enum AfterPersist {
    AnnounceDirectory(membership::DirectoryStamp),
    RequestVotes,
    SendVote(LinkId, Term, BotId),
}

/// One bot of a network of clusters.
pub struct Cluster {
    own_id: BotId,
    identity: Identity,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    config: ClusterConfig,
    random: Random,
    now: Now,
    timers: Deadlines<Timer>,
    links: BTreeMap<LinkId, ClusterLink>,
    last_link: u64,
    /// How often somebody could not be dialled.
    dial_failures: BTreeMap<BotId, u32>,
    /// Where others see this bot.
    address: Option<SocketAddr>,
    join_state: joining::JoinState,
    /// The one in its last JOIN.
    join_nonce: [u8; 16],
    membership: Option<Box<membership::ClusterMembership>>,
    /// When newcomers came to a relay lately, and from where.
    recent_applicants: Vec<(Instant, IpAddr)>,
    /// A relay's newcomers.
    pending_joins: BTreeMap<BotId, relay::PendingJoin>,
    /// Other clusters' controllers.
    known_controllers: BTreeMap<BotId, ClusterMember>,
    plumtree: Plumtree,
    friends: BTreeMap<BotId, friends::CallNumbers>,
    sessions: BTreeMap<BotId, friends::FriendSession>,
    unknown_sender_limit: TokenBucket,
    /// What this bot may send into the network: its controller drops what is more.
    send_limit: TokenBucket,
    lookup: Option<key_lookup::PendingLookup>,
    polls: BTreeMap<BotId, key_lookup::OpenPoll>,
    last_write: u64,
    after_persist: VecDeque<(u64, AfterPersist)>,
    outbox: VecDeque<ClusterAction>,
}

impl Cluster {
    /// Begins, or goes on from the records that the host stored; those with other keys are ignored. `seed` is 32 random bytes, new ones at
    /// each start. A record that cannot be read is as good as none: the bot asks for a place anew, and its friends for their keys.
    #[must_use]
    pub fn new(
        config: ClusterConfig,
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        seed: [u8; 32],
        now: Now,
        stored_items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Self {
        let mut cluster = Self {
            own_id: identity.id(),
            identity: identity.duplicate(),
            signer: identity.signer(&*crypto),
            crypto,
            config: ClusterConfig {
                name: directory::sanitize_name(&config.name),
                ..config
            },
            random: Random::derive(&seed, "cluster"),
            now,
            timers: Deadlines::default(),
            links: BTreeMap::new(),
            last_link: 0,
            dial_failures: BTreeMap::new(),
            address: None,
            join_state: joining::JoinState::Idle,
            join_nonce: [0; 16],
            membership: None,
            recent_applicants: Vec::new(),
            pending_joins: BTreeMap::new(),
            known_controllers: BTreeMap::new(),
            plumtree: Plumtree::default(),
            friends: BTreeMap::new(),
            sessions: BTreeMap::new(),
            unknown_sender_limit: TokenBucket::new(UNKNOWN_SENDER_RATE, now.instant),
            send_limit: TokenBucket::new(broadcast::MEMBER_SEND_RATE, now.instant),
            lookup: None,
            polls: BTreeMap::new(),
            last_write: 0,
            after_persist: VecDeque::new(),
            outbox: VecDeque::new(),
        };
        for (key, value) in stored_items {
            let Ok(body) = storage::decode_item(&cluster.own_id, &key, &value) else {
                continue;
            };
            if key == MEMBERSHIP_KEY {
                cluster.restore_membership(&body);
            } else if key.starts_with(FRIEND_KEY_PREFIX.as_bytes()) {
                // One that is cut off is left out.
                let _ = cluster.restore_friend(&body);
            }
        }
        cluster.drive();
        cluster
    }

    /// Takes a message.
    ///
    /// # Errors
    /// [`PeerError`]: close the link, and tell so.
    pub fn handle_message(
        &mut self,
        now: Now,
        link: LinkId,
        bytes: &Bytes,
    ) -> Result<(), PeerError> {
        self.advance_clock(now);
        let result = self.dispatch_message(link, bytes);
        self.drive();
        result
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Now) {
        self.advance_clock(now);
        self.drive();
    }

    /// Tells that this write, and all before it, are durable: what waited for it leaves.
    pub fn handle_persisted(&mut self, now: Now, write: u64) {
        self.advance_clock(now);
        while self
            .after_persist
            .front()
            .is_some_and(|(awaited, _)| *awaited <= write)
        {
            let Some((_, next_step)) = self.after_persist.pop_front() else {
                break;
            };
            match next_step {
                AfterPersist::AnnounceDirectory(stored) => self.announce_directory(stored),
                AfterPersist::RequestVotes => self.request_votes(),
                AfterPersist::SendVote(link, term, candidate) => {
                    self.send_vote(link, term, &candidate)
                }
            }
        }
        self.drive();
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
            .chain(self.plumtree.wake_at())
            .min()
    }

    /// The cluster in which this bot is.
    #[must_use]
    pub fn directory(&self) -> Option<&Directory> {
        self.membership
            .as_ref()
            .map(|membership| &membership.signed.directory)
    }

    /// Twenty digits that two friends see alike, to be compared over another way: nobody finds keys that have the same ones.
    #[must_use]
    pub fn safety_code(&self, friend: &BotId) -> String {
        let (lower, higher) = if self.own_id < *friend {
            (&self.own_id, friend)
        } else {
            (friend, &self.own_id)
        };
        let hash = sha256(&[
            b"interbot cluster friends 1\0",
            lower.as_bytes(),
            higher.as_bytes(),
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
    pub fn can_act(&self) -> bool {
        self.membership
            .as_ref()
            .is_some_and(|membership| membership.election.can_act(self.now.instant))
    }

    // ---- inside ----

    const fn is_relay(&self) -> bool {
        self.config.relay.is_none()
    }

    fn advance_clock(&mut self, now: Now) {
        let instant = self.now.instant.max(now.instant);
        let elapsed_ms =
            u64::try_from(instant.since(self.now.instant).as_millis()).unwrap_or(u64::MAX);
        let was_suspended = now.wall.0.saturating_sub(self.now.wall.0)
            > elapsed_ms.saturating_add(SUSPEND_THRESHOLD_MS);
        self.now = Now {
            instant,
            wall: now.wall,
        };
        if let Some(membership) = self.membership.as_mut().filter(|_| was_suspended) {
            membership.election.invalidate_lease();
        }
    }

    fn sign(&self, label: &str, bytes: &[u8]) -> [u8; 64] {
        self.signer.sign(&directory::signing_input(
            label,
            &self.config.network,
            bytes,
        ))
    }

    fn verify(&self, signer: &BotId, label: &str, bytes: &[u8], signature: &[u8; 64]) -> bool {
        self.crypto.verify(
            signer.as_bytes(),
            &directory::signing_input(label, &self.config.network, bytes),
            signature,
        )
    }

    fn persist(&mut self, key: impl Into<Bytes>, value: Bytes) -> u64 {
        self.last_write += 1;
        let (write, key) = (self.last_write, key.into());
        self.outbox
            .push_back(ClusterAction::Persist { write, key, value });
        write
    }

    /// Hands a message to whom it is for. Between members all are allowed at any time: one that comes late is no fault.
    fn dispatch_message(&mut self, link: LinkId, bytes: &Bytes) -> Result<(), PeerError> {
        use ClusterMessage as M;
        let Some(link_state) = self
            .links
            .get(&link)
            .filter(|link_state| link_state.is_open)
        else {
            return Ok(());
        };
        let (peer, purpose) = (link_state.peer, link_state.purpose);
        let is_controller_link = purpose == LinkPurpose::Controller && !self.is_relay();
        if is_controller_link && MessageKind::of(bytes) == Some(MessageKind::Spread) {
            return self.handle_plumtree_message(link, bytes);
        }
        let message = M::decode(bytes).map_err(|_| PeerError::BadMessage)?;
        let is_from_controller = || {
            self.directory()
                .is_some_and(|directory| directory.controller == peer)
        };
        match (purpose, message) {
            (LinkPurpose::JoinRequest, M::Join { port, name, nonce }) => {
                self.handle_join(link, port, name, nonce)
            }
            (
                LinkPurpose::Controller,
                M::Referral {
                    applicant,
                    entry_points,
                    ..
                },
            ) if !is_controller_link => {
                self.handle_controller_referral(link, peer, applicant.key, entry_points);
            }
            (
                LinkPurpose::Relay,
                M::Referral {
                    applicant,
                    controller,
                    entry_points,
                },
            ) => {
                self.handle_referral(link, &applicant, controller, entry_points);
            }
            (LinkPurpose::Relay, M::Availability(applicant)) => {
                if self.check_receive_limit(link) {
                    self.handle_availability(link, applicant);
                }
            }
            (LinkPurpose::Relay | LinkPurpose::Controller, M::Controllers(payload)) => {
                self.handle_controllers(payload)
            }
            (
                LinkPurpose::Controller,
                note @ (M::Sealed { .. }
                | M::Lookup(_)
                | M::JoinStatus {
                    signature: Some(_), ..
                }),
            ) if is_controller_link => {
                self.handle_broadcast(link, note, bytes)?;
            }
            (
                LinkPurpose::Member,
                M::JoinStatus {
                    applicant,
                    signature: Some(signature),
                    ..
                },
            ) if self.is_controller() => {
                self.handle_arrival(applicant, signature);
            }
            (
                LinkPurpose::Member,
                M::JoinStatus {
                    applicant,
                    signature: None,
                    ..
                },
            ) if is_from_controller() => {
                self.reject_applicant(applicant);
            }
            (LinkPurpose::EntryPoint | LinkPurpose::Member, M::Directory(payload)) => {
                self.handle_directory(link, *payload)?
            }
            (LinkPurpose::Friend, M::Text(text)) => self.handle_text(peer, text),
            (
                LinkPurpose::Voter,
                M::Ballot {
                    cluster,
                    members,
                    key,
                },
            ) => self.handle_ballot(link, cluster, members, key),
            (LinkPurpose::Member, M::Controllers(payload)) if is_from_controller() => {
                self.handle_controllers(payload)
            }
            (LinkPurpose::Member, M::Expect(applicant)) if is_from_controller() => {
                self.expect_applicant(applicant)
            }
            (LinkPurpose::Member, M::Poll(lookup, signature)) => {
                self.handle_poll(&peer, lookup, signature)
            }
            (LinkPurpose::Member, M::Sealed { to, sealed })
                if is_from_controller() && to == self.own_id =>
            {
                self.handle_sealed(&sealed)
            }
            (LinkPurpose::Member, note @ (M::Sealed { .. } | M::Lookup(_)))
                if self.is_controller() =>
            {
                if self.check_receive_limit(link) {
                    // This bot signs what it hands out, and has to answer for it.
                    if let M::Lookup(lookup) = &note
                        && (lookup.requester != peer || !self.verify_lookup(lookup))
                    {
                        return Err(PeerError::BadSignature);
                    }
                    self.route(&note);
                }
            }
            (LinkPurpose::Member, M::Renew { version, round }) => {
                self.handle_renew(link, peer, version, round)
            }
            (
                LinkPurpose::Member,
                M::Ack {
                    version,
                    digest,
                    round,
                },
            ) => self.handle_ack(link, peer, version, digest, round),
            (LinkPurpose::Member, M::RequestVote { term, version }) => {
                self.handle_request_vote(link, peer, term, version)
            }
            (LinkPurpose::Member, M::Vote { term, signature }) => {
                self.handle_vote(peer, term, signature)
            }
            (LinkPurpose::Member, M::StaleTerm { term }) => self.handle_stale_term(term),
            (LinkPurpose::Member, M::Equivocation(directories)) => {
                self.handle_equivocation(directories)
            }
            (LinkPurpose::EntryPoint | LinkPurpose::Member, _) => {}
            _ => return Err(PeerError::BadMessage),
        }
        Ok(())
    }

    /// Does what is due.
    fn drive(&mut self) {
        for _ in 0..MAX_TIMER_PASSES {
            while let Some(timer) = { self.timers.due(self.now.instant).next() } {
                self.timers.set(timer, None);
                self.handle_timer(timer);
            }
            self.update_directory();
            self.maintain_links();
            self.schedule_election_timer();
            if self
                .timers
                .earliest()
                .is_none_or(|deadline| deadline > self.now.instant)
            {
                break;
            }
        }
        if !self.is_relay() {
            self.drive_plumtree();
        }
    }

    fn handle_timer(&mut self, timer: Timer) {
        match timer {
            Timer::Link(link) => self.time_out_link(link),
            // Whoever is missing is dialled afterwards.
            Timer::Redial(_) => {}
            Timer::Applicant(key) => self.reject_applicant(key),
            Timer::PendingJoin(key) => self.finish_join(key, true),
            Timer::Session(friend) => self.lose_session(friend),
            Timer::Poll(requester) => drop(self.polls.remove(&requester)),
            Timer::Lookup => self.finish_lookup(),
            Timer::Election => self.handle_election_timer(),
            Timer::Leaderless => self.leave_cluster(),
        }
    }
}

brief_debug!(Cluster: own_id);
