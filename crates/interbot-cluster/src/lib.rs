//! A sans-IO protocol that organises thousands of bots into small clusters with elected
//! controllers.
//!
//! The network is a two-tier overlay. A bot knows only the members of its own cluster. Each cluster
//! elects a controller, using Raft's leader election and leader leases, and the controllers forward
//! traffic between clusters with Plumtree. An untrusted relay refers applicants to a cluster that
//! has capacity. On top of this, any two bots can look up each other's keys and open a direct,
//! authenticated link.
//!
//! The entry point is [`Cluster`], which implements every role: applicant, member, controller and
//! relay. It runs beside a [`Node`](interbot::Node), on links of its own. To give the members of a
//! cluster posts, shared data and commands, run a `Node` with the same member list.
//!
//! The [specification](crate::spec) defines rules G-1 to G-31, and explains when a single community
//! is the better choice. With the feature `tokio`, `Host` runs a bot with TLS and storage.
//!
//! # Examples
//!
//! ```
//! use std::sync::Arc;
//!
//! use interbot::crypto::RustCrypto;
//! use interbot::{CommunityId, Identity, Instant, Now, UnixMillis};
//! use interbot_cluster::{Cluster, ClusterAction, ClusterConfig};
//!
//! let relay = (Identity::from_seed([1; 32]).id(), "192.0.2.1:7700".parse()?);
//! let config = ClusterConfig::new(CommunityId::from_name("demo"), Some(relay), "ann", 7700);
//! let identity = Identity::from_seed([2; 32]);
//! let now = Now { instant: Instant::ZERO, wall: UnixMillis(1_700_000_000_000) };
//!
//! // A real host passes a fresh random seed and the items that it has stored.
//! let mut cluster = Cluster::new(config, Arc::new(RustCrypto), &identity, [3; 32], now, []);
//! cluster.join(now);
//! assert!(matches!(cluster.poll(), Some(ClusterAction::Dial { peer, .. }) if peer == relay.0));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(not(test), no_std)]

extern crate alloc;
#[cfg(feature = "tokio")]
extern crate std;

// The first definition of a link wins, so these replace the file paths in SPEC.md.
#[doc = "[protocol]: interbot::manual::protocol"]
#[doc = "[network]: interbot::manual::network"]
#[doc = ""]
#[doc = include_str!("../SPEC.md")]
pub mod spec {}

mod broadcast;
mod calls;
mod directory;
mod election;
mod events;
mod friends;
#[cfg(feature = "tokio")]
mod host;
mod joining;
mod key_lookup;
mod leadership;
mod links;
mod membership;
mod message;
mod relay;
#[cfg(test)]
mod tests;
mod texts;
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
use interbot::Rate;
use interbot::crypto::{CryptoProvider, Signer};
use interbot::internal::crypto::{Random, sha256};
use interbot::internal::protocol::broadcast::Plumtree;
use interbot::internal::storage;
use interbot::internal::util::timers::Deadlines;
use interbot::internal::util::token_bucket::TokenBucket;
use interbot::internal::wire::MessageKind;
use interbot::link::PeerError;
use interbot::macros::{debug, redacted_debug, warn};
use interbot::{BotId, Identity, Instant, LinkId, Now};

use links::{ClusterLink, LinkPurpose};
use message::ClusterMessage;

pub use calls::MAX_UNSENT_TEXTS;
pub use directory::{
    ClusterId, ClusterMember, Directory, DirectoryVersion, MAX_CLUSTER_SIZE, MAX_NAME_LEN, handle,
};
pub use election::{Election, Lease, Term, VoteRefusal};
pub use events::{ClusterAction, ClusterConfig, ClusterError, ClusterEvent, Incoming, MAX_FRIENDS};
#[cfg(feature = "tokio")]
pub use host::{Host, HostEvent};
pub use key_lookup::MIN_BALLOTS;
pub use message::MAX_TEXT_LEN;
pub use texts::MAX_UNCONFIRMED_TEXTS;

/// The storage key for the election term, this bot's vote and the cluster's signed member list.
const MEMBERSHIP_KEY: &[u8] = b"cluster/membership";
/// Prefix of the storage keys for the entries of the friend list. Each entry is stored separately,
/// because every connection request updates its anti-replay counters.
const FRIEND_KEY_PREFIX: &str = "cluster/friend/";
/// Rate limit for [`ClusterEvent::UnknownSender`].
const UNKNOWN_SENDER_RATE: Rate = Rate::new(1, 10);
/// The threshold in milliseconds for detecting a system suspend or a clock change: by how much the
/// wall clock may advance further than the monotonic clock between two inputs (G-13).
const SUSPEND_THRESHOLD_MS: u64 = 1_000;
/// Maximum number of passes over the expired timers per input, because a timer handler may set new
/// timers.
const MAX_TIMER_PASSES: usize = 8;

/// The kinds of timer that the state machine sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// The timeout of a dial, or of a short-lived link that was opened for a single request.
    Link(LinkId),
    /// The backoff before the next dial to this peer ends.
    Redial(BotId),
    /// The deadline for a bot that is joining the cluster to connect to a member (G-8).
    Applicant(BotId),
    /// The deadline for the cluster controllers to tell the bootstrap relay whether they have room
    /// for this joining bot (G-4).
    PendingJoin(BotId),
    /// The relay's next repetition of CONTROLLERS (G-20).
    Successors,
    /// The next attempt or expiry in the pending call to this friend (G-21).
    Call(BotId),
    /// The timeout of a connection request to this friend, or the idle timeout of a relayed
    /// messaging session with it.
    Session(BotId),
    /// The next check of the texts that this friend has not acknowledged (G-31).
    Texts(BotId),
    /// The deadline for delivering this bot's vote to the given bot, which requested a public key
    /// lookup.
    Poll(BotId),
    /// The deadline at which a public key lookup that this bot started stops collecting votes
    /// (G-26).
    Lookup,
    /// The next lease renewal or election step is due. See [`Cluster::schedule_election_timer`].
    Election,
    /// The timeout after which this bot leaves a cluster that has had no working controller for ten
    /// lease durations (G-16).
    Leaderless,
}

/// An action that is deferred until the membership state is durable (persist-before-send).
enum AfterPersist {
    AnnounceDirectory(membership::DirectoryStamp),
    RequestVotes,
    SendVote(LinkId, Term, BotId),
}

/// The state machine of one bot in a cluster network.
///
/// After every call that takes `now`, drain [`poll`](Self::poll) and arrange to call
/// [`handle_timeout`](Self::handle_timeout) at [`wake_at`](Self::wake_at).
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
    /// Consecutive failed dials per peer, for exponential backoff.
    dial_failures: BTreeMap<BotId, u32>,
    /// This bot's public address, as observed by the bootstrap relay or by its cluster's
    /// controller.
    address: Option<SocketAddr>,
    join_state: joining::JoinState,
    /// Whether the relay has reported that no cluster has capacity since this bot began to join.
    was_refused: bool,
    /// The nonce of this bot's latest request to join a cluster.
    join_nonce: [u8; 16],
    membership: Option<Box<membership::ClusterMembership>>,
    /// The time and source address of recent requests to join a cluster, for rate limiting. Used
    /// only if this bot is the bootstrap relay (G-4).
    recent_applicants: Vec<(Instant, IpAddr)>,
    /// The join requests for which this bot is asking the cluster controllers whether they have
    /// room. Used only if this bot is the bootstrap relay.
    pending_joins: BTreeMap<BotId, relay::PendingJoin>,
    /// The number of the latest of those requests.
    last_join: u64,
    /// Controllers of other clusters that this bot can dial.
    known_controllers: BTreeMap<BotId, ClusterMember>,
    /// The first controller in the relay's latest list, to which this bot keeps a link (G-20).
    successor: Option<BotId>,
    plumtree: Plumtree,
    friends: BTreeMap<BotId, friends::CallNumbers>,
    friend_names: BTreeMap<BotId, String>,
    sessions: BTreeMap<BotId, friends::FriendSession>,
    calls: BTreeMap<BotId, calls::PendingCall>,
    /// When each unknown sender of the last minute was reported. Bounded by the rate limit.
    unknown_senders: BTreeMap<BotId, Instant>,
    unknown_sender_limit: TokenBucket,
    /// Rate limiter for the messages that this bot sends via its cluster's controller, which would
    /// drop any excess (G-18).
    send_limit: TokenBucket,
    lookup: Option<key_lookup::PendingLookup>,
    polls: BTreeMap<BotId, key_lookup::OpenPoll>,
    last_write: u64,
    after_persist: VecDeque<(u64, AfterPersist)>,
    outbox: VecDeque<ClusterAction>,
}

impl Cluster {
    /// Creates the state machine, and restores its state from `stored_items`.
    ///
    /// `seed` must be 32 fresh random bytes on every start. Stored items whose keys do not belong
    /// to this crate are ignored. A corrupted item is treated as absent, so the bot has to rejoin a
    /// cluster or add the affected friend again.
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
            was_refused: false,
            join_nonce: [0; 16],
            membership: None,
            recent_applicants: Vec::new(),
            pending_joins: BTreeMap::new(),
            last_join: 0,
            known_controllers: BTreeMap::new(),
            successor: None,
            plumtree: Plumtree::default(),
            friends: BTreeMap::new(),
            friend_names: BTreeMap::new(),
            sessions: BTreeMap::new(),
            calls: BTreeMap::new(),
            unknown_senders: BTreeMap::new(),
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
                debug!(
                    ?key,
                    "skipping storage item that is corrupted or belongs to another bot"
                );
                continue;
            };

            let is_restored = if key == MEMBERSHIP_KEY {
                cluster.restore_membership(&body).is_some()
            } else if key.starts_with(FRIEND_KEY_PREFIX.as_bytes()) {
                cluster.restore_friend(&body).is_ok()
            } else {
                continue;
            };
            if !is_restored {
                warn!(?key, "skipping malformed storage item");
            }
        }

        cluster.drive();
        cluster
    }

    /// Handles a message received on `link`.
    ///
    /// # Errors
    ///
    /// Returns a [`PeerError`] if the peer violated the protocol. The host must then close the link
    /// and call [`handle_link_down`](Self::handle_link_down).
    pub fn handle_message(
        &mut self,
        now: Now,
        link: LinkId,
        bytes: &Bytes,
    ) -> Result<(), PeerError> {
        self.advance_clock(now);
        let result = self.dispatch_message(link, bytes);
        if let Err(error) = &result {
            debug!(?link, %error, "peer violated the cluster protocol");
        }
        self.drive();
        result
    }

    /// Runs the timers that have expired. Early and repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Now) {
        self.advance_clock(now);
        self.drive();
    }

    /// Reports that the storage write with the id `write` and all earlier ones are durable, which
    /// releases the outgoing messages that were waiting for them.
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

    /// Returns the next action, or `None` if the queue is empty.
    pub fn poll(&mut self) -> Option<ClusterAction> {
        self.outbox.pop_front()
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next, or `None` if no timer is
    /// set.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.timers
            .earliest()
            .into_iter()
            .chain(self.plumtree.wake_at())
            .min()
    }

    /// Returns the directory (member list) of this bot's cluster, or `None` if the bot is not in a
    /// cluster.
    #[must_use]
    pub fn directory(&self) -> Option<&Directory> {
        self.membership
            .as_ref()
            .map(|membership| &membership.signed.directory)
    }

    /// Returns a fingerprint of this bot's and `friend`'s keys, as 20 hexadecimal digits (G-28).
    ///
    /// Both friends compute the same code. Their owners can compare it out of band to verify the
    /// keys.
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

    /// Returns `true` if this bot is its cluster's controller and holds the leader lease with at
    /// least a fifth of its duration left at `now`. No other member can then hold the lease.
    #[must_use]
    pub fn can_act(&self, now: Now) -> bool {
        !self.was_suspended(now)
            && self
                .membership
                .as_ref()
                .is_some_and(|membership| membership.election.can_act(now.instant))
    }

    /// Returns the address of the relay, or `None` if this bot is the relay.
    #[must_use]
    pub fn relay_address(&self) -> Option<SocketAddr> {
        self.config.relay.map(|(_, address)| address)
    }

    const fn is_relay(&self) -> bool {
        self.config.relay.is_none()
    }

    /// Updates the current time, and gives up the leader lease if the clocks show that the computer
    /// was suspended (G-13).
    fn advance_clock(&mut self, now: Now) {
        if self.was_suspended(now)
            && let Some(membership) = &mut self.membership
        {
            membership.election.invalidate_lease();
        }
        self.now = Now {
            instant: self.now.instant.max(now.instant),
            wall: now.wall,
        };
    }

    /// Returns `true` if the wall clock has gone on since the latest input while the monotonic
    /// clock stood still.
    fn was_suspended(&self, now: Now) -> bool {
        let elapsed = now.instant.since(self.now.instant);
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let wall_elapsed_ms = now.wall.0.saturating_sub(self.now.wall.0);
        wall_elapsed_ms > elapsed_ms.saturating_add(SUSPEND_THRESHOLD_MS)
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

    /// Queues a storage write for the host to perform, and returns the write's id.
    fn persist(&mut self, key: impl Into<Bytes>, value: Bytes) -> u64 {
        self.last_write += 1;
        let write = self.last_write;
        let key = key.into();
        self.outbox
            .push_back(ClusterAction::Persist { write, key, value });
        write
    }

    /// Decodes a received message, and dispatches it according to the kind of link on which it
    /// arrived (G-3).
    fn dispatch_message(&mut self, link: LinkId, bytes: &Bytes) -> Result<(), PeerError> {
        use ClusterMessage as M;
        let Some(link_state) = self
            .links
            .get(&link)
            .filter(|link_state| link_state.is_open)
        else {
            debug!(?link, "dropping message on a link that is not open");
            return Ok(());
        };
        let ClusterLink {
            peer,
            purpose,
            is_dialled,
            ..
        } = *link_state;

        let is_controller_link = purpose == LinkPurpose::Controller && !self.is_relay();
        if is_controller_link && MessageKind::of(bytes) == Some(MessageKind::Plumtree) {
            return self.handle_plumtree_message(link, bytes);
        }

        let message = M::decode(bytes).map_err(|_| PeerError::BadMessage)?;
        match (purpose, message) {
            (LinkPurpose::Member, message) => self.dispatch_member_message(link, peer, message)?,

            // Joining, first as the relay sees it, and then as its clients do.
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
                if self.take_receive_token(link) {
                    self.handle_availability(link, applicant);
                }
            }
            (LinkPurpose::EntryPoint, M::Directory(directory)) => {
                self.handle_directory(link, *directory)?
            }
            (LinkPurpose::EntryPoint, _) => {
                debug!(?link, %peer, "dropping message that does not apply in the current role");
            }

            // The overlay of controllers.
            (LinkPurpose::Relay, M::Controllers(controllers)) => {
                self.handle_successors(controllers)
            }
            (LinkPurpose::Controller, M::Controllers(controllers)) => {
                // G-20: any bot can open a controller link, and would fill the list with itself.
                if is_dialled {
                    self.handle_controllers(controllers);
                }
            }
            (
                LinkPurpose::Controller,
                message @ (M::Sealed { .. }
                | M::Lookup(_)
                | M::JoinStatus {
                    signature: Some(_), ..
                }),
            ) if is_controller_link => {
                self.handle_broadcast(link, message, bytes)?;
            }

            // Direct links between bots of any two clusters.
            (LinkPurpose::Friend, M::Text(segment)) => {
                self.handle_segment(peer, friends::Path::Direct(link), segment)
            }
            (
                LinkPurpose::Voter,
                M::Ballot {
                    cluster,
                    members,
                    key,
                },
            ) => self.handle_ballot(link, cluster, members, key),
            _ => return Err(PeerError::BadMessage),
        }
        Ok(())
    }

    /// Dispatches a message from a member of this bot's cluster, according to the roles of both.
    fn dispatch_member_message(
        &mut self,
        link: LinkId,
        peer: BotId,
        message: ClusterMessage,
    ) -> Result<(), PeerError> {
        use ClusterMessage as M;
        let is_from_controller = self
            .directory()
            .is_some_and(|directory| directory.controller == peer);

        match message {
            // Changes of membership.
            M::Expect(applicant) if is_from_controller => self.expect_applicant(applicant),
            M::JoinStatus {
                applicant,
                signature: Some(signature),
                ..
            } if self.is_controller() => self.handle_arrival(applicant, signature),
            M::JoinStatus {
                applicant,
                signature: None,
                ..
            } if is_from_controller => self.reject_applicant(applicant),
            M::Directory(directory) => self.handle_directory(link, *directory)?,
            M::Join { port, .. } if self.is_controller() => {
                // G-29: each new port costs every member a storage write.
                if self.take_receive_token(link)
                    && let Some(link_state) = self.links.get_mut(&link)
                {
                    link_state.address.set_port(port);
                }
            }

            // Traffic from and to the rest of the network.
            M::Controllers(controllers) if is_from_controller => {
                self.handle_controllers(controllers)
            }
            M::Poll(lookup, signature) => self.handle_poll(&peer, lookup, signature),
            M::Sealed { to, sealed } if is_from_controller && to == self.own_id => {
                self.handle_sealed(&sealed)
            }
            message @ (M::Sealed { .. } | M::Lookup(_)) if self.is_controller() => {
                if self.take_receive_token(link) {
                    // G-24: this bot signs the POLL, and would be convicted for a forged lookup.
                    if let M::Lookup(lookup) = &message
                        && (lookup.requester != peer || !self.verify_lookup(lookup))
                    {
                        return Err(PeerError::BadSignature);
                    }
                    self.route(&message);
                }
            }

            // Leases and elections.
            M::Renew { version, round } => self.handle_renew(link, peer, version, round),
            M::Ack {
                version,
                digest,
                round,
            } => self.handle_ack(link, peer, version, digest, round),
            M::RequestVote { term, version } => {
                // Each vote costs a storage write.
                if self.take_receive_token(link) {
                    self.handle_request_vote(link, peer, term, version);
                }
            }
            M::Vote { term, signature } => self.handle_vote(peer, term, signature),
            M::StaleTerm { term } => self.handle_stale_term(term),
            M::Equivocation(directories) => self.handle_equivocation(directories),

            // G-3: between members, a message that no longer applies is not a violation.
            _ => {
                debug!(?link, %peer, "dropping message that does not apply in the current role");
            }
        }
        Ok(())
    }

    /// Runs expired timers, and then brings the cluster's member list, the links and the Plumtree
    /// broadcast up to date.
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
            // `maintain_links` redials once this timer is cleared.
            Timer::Redial(_) => {}
            Timer::Applicant(key) => self.reject_applicant(key),
            Timer::PendingJoin(key) => self.finish_join(key, true),
            Timer::Successors => self.send_successors(),
            Timer::Call(friend) => self.drive_call(friend),
            Timer::Session(friend) => self.lose_session(friend),
            Timer::Texts(friend) => self.handle_texts_timer(friend),
            Timer::Poll(requester) => {
                self.polls.remove(&requester);
            }
            Timer::Lookup => self.finish_lookup(),
            Timer::Election => self.handle_election_timer(),
            Timer::Leaderless => self.leave_cluster(),
        }
    }
}

redacted_debug!(Cluster: own_id);
