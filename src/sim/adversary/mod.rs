//! Simulated Byzantine members, which hold a valid key but deviate from the protocol.
//!
//! An [`Adversary`] takes the place of a node on a simulated host. It is assembled from the same
//! state machines as a node, and tampers with their inputs and outputs according to its [`Attack`].

mod data;
mod gossip;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use self::data::DataAdversary;
use self::gossip::{AdversaryOutput, GossipAdversary};
use crate::crypto::{CryptoProvider, Random};
use crate::identity::{BotId, CommunityId, Identity};
use crate::node::{Action, DialAddress, Event, Input, LinkId, Options, Output, Start};
use crate::protocol::broadcast::{DeliveryCursors, Post, PostCounter, PostDelivery, PostSequencer};
use crate::protocol::data::Namespace;
use crate::protocol::data::Quota;
use crate::protocol::link::{
    Capabilities, ChannelBinding, CloseCode, CloseReason, Link, LinkConfig, LinkStep, PeerParams,
};
use crate::time::{Instant, UnixMillis};

/// The behaviour of a Byzantine member.
///
/// Unless a variant states otherwise, the member completes handshakes, answers keepalives and
/// forwards posts like an honest bot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Attack {
    /// The adversary does not attack by itself. A test can script its messages.
    Scripted,
    /// The simulated adversary equivocates: it signs two different posts under each post id, and
    /// sends each version to half of its peers.
    Equivocator,
    /// The simulated adversary floods the community by publishing posts continuously. It marks all
    /// of them to be forwarded on every link.
    Flooder {
        /// The number of posts that the flooding adversary publishes per second, rounded up to a
        /// multiple of 10.
        posts_per_second: u32,
    },
    /// The adversary completes the handshake and then sends nothing, not even keepalive responses.
    Silent,
    /// The adversary runs its link timers 1,000 times too fast, so it constantly pings, times out
    /// and rekeys.
    FastClock,
    /// Ten times per second, the simulated adversary resends its 64 most recently received posts to
    /// all its peers.
    Replayer,
    /// The simulated adversary mounts a slowloris attack: it sends only one byte per second on each
    /// link.
    SlowLoris,
    /// The adversary does not forward the posts and HEADs (signed status reports) of some authors.
    SelectiveForwarder {
        /// The adversary withholds the messages of about one in this many authors. A value of 1
        /// censors all authors.
        drops_one_in: u32,
    },
    /// The adversary replays other members' HEADs (signed status reports) as fresh, and alters
    /// some, which invalidates their signatures.
    HeadForger,
    /// The simulated adversary attacks the replicated store: it replays superseded entries,
    /// withholds other entries, and echoes each neighbour's Merkle root to appear in sync.
    DataReplayer,
    /// The adversary signs its HEADs (status reports) with timestamps from a wrong wall clock.
    ClockOffset {
        /// The error of the adversary's wall clock, in days.
        days: i32,
    },
    /// The simulated adversary runs under an honest bot's identity key, as if a clone of that bot
    /// had been started a minute after the original.
    DuplicateIdentity {
        /// The index of the bot whose key the adversary uses.
        of: usize,
    },
    /// The simulated adversary mounts a Sybil attack: it keeps opening many parallel connections to
    /// each peer, each with a new key that is not a member's.
    Sybil {
        /// The number of connections that the Sybil attacker opens to each peer in parallel.
        links: u32,
    },
}

impl Attack {
    /// Returns the interval at which the adversary acts on its own initiative, or `None` if it only
    /// reacts to messages.
    fn interval(self) -> Option<Duration> {
        match self {
            Self::Flooder { .. } | Self::Replayer => Some(Duration::from_millis(100)),
            Self::SlowLoris | Self::HeadForger | Self::DataReplayer => Some(Duration::from_secs(1)),
            _ => None,
        }
    }

    /// Returns `true` if this simulated attack censors an author's messages. The decision depends
    /// on the first byte of the author's id.
    pub(super) fn withholds(self, first_id_byte: u8) -> bool {
        match self {
            Self::SelectiveForwarder { drops_one_in } => {
                u32::from(first_id_byte) % drops_one_in.max(1) == 0
            }
            _ => false,
        }
    }
}

/// Maximum number of received posts that the simulated adversary keeps for replay attacks.
const MAX_REPLAY_POSTS: usize = 64;
/// The time in an adversary's posts. Even a receiver that has just started does not skip a post
/// from the future (P-7.3).
const POST_TIME: UnixMillis = UnixMillis(u64::MAX);
/// Delay before an adversary redials a peer.
const REDIAL_INTERVAL: Duration = Duration::from_secs(5);

struct AdversaryLink {
    link: Link,
    /// The outgoing bytes that a slowloris attacker ([`Attack::SlowLoris`]) is still holding back.
    withheld: VecDeque<u8>,
    /// `true` once this link's handshake is complete, from when an [`Attack::Silent`] adversary
    /// sends nothing more.
    muted: bool,
}

impl AdversaryLink {
    fn new(link: Link) -> Self {
        Self {
            link,
            withheld: VecDeque::new(),
            muted: false,
        }
    }
}

struct AdversaryDialTarget {
    peer: BotId,
    address: String,
    link: Option<LinkId>,
    dial_at: Instant,
}

/// What an adversary knows about itself and its community.
pub(super) struct AdversaryConfig {
    crypto: Arc<dyn CryptoProvider>,
    community: CommunityId,
    /// The fixed members, or the founders.
    members: Arc<BTreeSet<BotId>>,
    wall_clock: UnixMillis,
    addresses: Vec<String>,
    quota: Quota,
    prefer_aes: bool,
    capabilities: Capabilities,
}

impl AdversaryConfig {
    pub(super) fn new(
        options: &Options,
        crypto: Arc<dyn CryptoProvider>,
        wall: UnixMillis,
    ) -> Self {
        let (community, members) = match &options.start {
            Start::Fixed { community, members } => (
                CommunityId::from_name(community),
                members.iter().map(|member| member.id).collect(),
            ),
            Start::Genesis(genesis) => (
                genesis.community(),
                genesis.draft().founders().map(|(id, _)| id).collect(),
            ),
            _ => panic!("an adversary must be a fixed member or a founder"),
        };
        Self {
            crypto,
            community,
            members: Arc::new(members),
            wall_clock: wall,
            addresses: options.addresses.clone(),
            quota: options.quota,
            prefer_aes: options.prefer_aes,
            capabilities: options.capabilities,
        }
    }
}

/// A simulated Byzantine member, which a simulated host runs instead of an honest node.
pub struct Adversary {
    attack: Attack,
    config: AdversaryConfig,
    handshake_config: Arc<LinkConfig>,
    /// Two post signers with the same key and sequence counter, with which the adversary signs
    /// conflicting posts under one id.
    sequencers: [PostSequencer; 2],
    /// The latest post that was received from each author, to recognise duplicates.
    cursors: DeliveryCursors,
    received: VecDeque<Post>,
    rng: Random,
    /// The state of each link, which is `None` while its dial is under way.
    links: BTreeMap<LinkId, Option<AdversaryLink>>,
    gossip: GossipAdversary,
    data: DataAdversary,
    dial_targets: Vec<AdversaryDialTarget>,
    last_link_id: u64,
    started: Instant,
    /// When `run_attack` is next due, or `None` if the attack only reacts to messages.
    tick_at: Option<Instant>,
    actions: VecDeque<Action>,
    /// The received posts and closed links that the host has yet to add to its history.
    pub(super) events: Vec<Event>,
}

impl Adversary {
    pub(super) fn new(
        attack: Attack,
        config: AdversaryConfig,
        identity: &Identity,
        seed: &[u8; 32],
        now: Instant,
    ) -> Self {
        let params = PeerParams {
            capabilities: config.capabilities,
            ..PeerParams::default()
        };
        // `with_params` fails only if the credentials are too long, and the default has none.
        let handshake_config =
            LinkConfig::new_with_crypto(config.crypto.clone(), identity, config.community)
                .with_prefer_aes(config.prefer_aes)
                .with_params(params)
                .expect("there are no credentials");

        // Both sequencers start from the same counter, so they assign the same post ids. An id has
        // an incarnation, which identifies one run of the author, and a sequence number from 1. The
        // adversary stores no counter, so it draws its incarnation at random.
        let counter = PostCounter {
            incarnation: Random::derive(seed, "adversary incarnation").u64(),
            next_seq: 1,
        };
        // The sequencers only sign. Received posts are tracked in `self.cursors`, so their own
        // delivery cursors stay empty.
        let sequencers = || {
            let members = config.members.clone();
            PostSequencer::new(
                config.crypto.clone(),
                identity,
                config.community,
                members,
                counter,
                DeliveryCursors::default(),
            )
        };

        Self {
            attack,
            handshake_config: Arc::new(handshake_config),
            sequencers: [sequencers(), sequencers()],
            cursors: DeliveryCursors::default(),
            received: VecDeque::new(),
            rng: Random::derive(seed, "adversary"),
            links: BTreeMap::new(),
            gossip: GossipAdversary::new(attack, &config, identity, seed, now),
            data: DataAdversary::new(attack, &config, identity, seed, now),
            dial_targets: Vec::new(),
            last_link_id: 0,
            started: now,
            tick_at: attack.interval().map(|interval| now + interval),
            actions: VecDeque::new(),
            events: Vec::new(),
            config,
        }
    }

    /// Returns the attack that this adversary carries out.
    #[must_use]
    pub const fn attack(&self) -> Attack {
        self.attack
    }

    /// Returns the adversary's open links, each with the id of the peer.
    pub fn links(&self) -> impl Iterator<Item = (LinkId, BotId)> {
        let open = |(id, state): (&LinkId, &Option<AdversaryLink>)| {
            let link = state
                .as_ref()
                .map(|state| &state.link)
                .filter(|link| link.is_open())?;
            Some((*id, link.peer()?.peer))
        };
        self.links.iter().filter_map(open)
    }

    /// Signs the simulated adversary's next post. If `twin` is `true`, the post is numbered by a
    /// duplicate sequence counter, so that a test can create two different posts with the same id.
    pub fn sign(&mut self, body: &[u8], twin: bool) -> Post {
        self.sequencers[usize::from(twin)].sign(POST_TIME, "", body)
    }

    /// Sends `post` on `link`. Returns `false` if the link is not open.
    pub fn send(&mut self, now: Instant, link: LinkId, post: &Post) -> bool {
        self.send_raw(now, link, post.message())
    }

    /// Sends arbitrary bytes as a message on `link`. Returns `false` if the link is not open.
    pub fn send_raw(&mut self, now: Instant, link: LinkId, bytes: &[u8]) -> bool {
        let local_now = self.local_time(now);
        let state = self.links.get_mut(&link).and_then(Option::as_mut);
        let sent = state
            .is_some_and(|state| state.link.is_open() && state.link.send(local_now, bytes).is_ok());
        self.flush(link);
        sent
    }

    /// Writes to the shared data, also in the namespaces that requests cannot name.
    ///
    /// # Panics
    ///
    /// Panics if the entry is invalid.
    pub fn put(&mut self, now: Instant, namespace: Namespace, key: &str, value: bytes::Bytes) {
        let messages = self.data.drive_replica(now, |replica, now| {
            let written = replica.put(now, namespace, key, value, None);
            written.expect("the entry is valid");
        });
        self.send_all(now, messages);
    }

    /// Makes the simulated adversary encrypt and send an arbitrary link-layer record. The first
    /// byte of the plaintext is the record type.
    ///
    /// Returns `false` if the link is not open.
    pub fn send_record(&mut self, now: Instant, link: LinkId, plaintext: &[u8]) -> bool {
        let local_now = self.local_time(now);
        let state = self.links.get_mut(&link).and_then(Option::as_mut);
        let sent = state.is_some_and(|state| state.link.seal_raw(local_now, plaintext));
        self.flush(link);
        sent
    }

    /// Writes arbitrary bytes to the stream of `link`, without framing or encryption.
    pub fn send_bytes(&mut self, link: LinkId, bytes: &[u8]) {
        self.actions.push_back(Action::Send {
            link,
            bytes: bytes.to_vec().into(),
        });
    }

    pub(super) fn dial(&mut self, now: Instant, peer: BotId, address: String) {
        if let Some(target) = self
            .dial_targets
            .iter_mut()
            .find(|target| target.peer == peer)
        {
            target.address = address;
            return;
        }

        let count = if let Attack::Sybil { links } = self.attack {
            links
        } else {
            1
        };
        for _ in 0..count {
            self.dial_targets.push(AdversaryDialTarget {
                peer,
                address: address.clone(),
                link: None,
                dial_at: now,
            });
        }
        self.dial_due(now);
    }

    /// Sends a new post on all links. An equivocator sends a conflicting one on every second link.
    pub(super) fn publish(&mut self, now: Instant, body: &[u8]) -> Post {
        // Sign both versions whatever the attack, so that the two sequencers advance together.
        let post = self.sign(body, false);
        let mut twin_body = body.to_vec();
        twin_body.extend_from_slice(b" (twin)");
        let twin = self.sign(&twin_body, true);

        let equivocates = self.attack == Attack::Equivocator;
        let links: Vec<LinkId> = self.links().map(|(link, _)| link).collect();
        for (index, link) in links.into_iter().enumerate() {
            let post = if equivocates && index % 2 == 1 {
                twin.clone()
            } else {
                post.clone()
            };
            self.send(now, link, &post);
        }
        post
    }

    pub(super) fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Dialled(link, binding) => self.handle_dialled(now, link, binding),
            Input::Bytes(link, bytes) => self.handle_bytes(now, link, &bytes),
            Input::Disconnected(link) | Input::Failed(link, _) | Input::Unsupported(link, _) => {
                self.close_link(now, link, CloseReason::Disconnected);
            }
            Input::Timeout => self.handle_timeout(now),
            Input::ShutDown => self.shut_down(now),
            _ => {}
        }
    }

    pub(super) fn accept(&mut self, now: Instant, binding: ChannelBinding) -> LinkId {
        let id = self.next_link();
        let seed = *self.rng.secret();
        let local_now = self.local_time(now);
        let link = Link::accept(self.handshake_config.clone(), local_now, seed, binding);
        self.links.insert(id, Some(AdversaryLink::new(link)));
        id
    }

    fn handle_dialled(&mut self, now: Instant, id: LinkId, binding: ChannelBinding) {
        let Some(peer) = self
            .dial_targets
            .iter()
            .find(|target| target.link == Some(id))
            .map(|target| target.peer)
        else {
            return;
        };

        let handshake_config = self.dial_handshake_config();
        let seed = *self.rng.secret();
        let local_now = self.local_time(now);
        let link = Link::dial(handshake_config, local_now, seed, binding, peer);
        self.links.insert(id, Some(AdversaryLink::new(link)));
        self.flush(id);
    }

    /// Feeds received bytes to the link `id`, and acts on each of its steps. Unlike a node, the
    /// adversary accepts every peer that authenticates, without checking that it is a member.
    fn handle_bytes(&mut self, now: Instant, id: LinkId, mut bytes: &[u8]) {
        let local_now = self.local_time(now);
        loop {
            let Some(state) = self.links.get_mut(&id).and_then(Option::as_mut) else {
                return;
            };
            match state.link.step(local_now, &mut bytes) {
                LinkStep::NeedMore => break,
                LinkStep::ConnectReceived => {
                    _ = state.link.send_connect_ack();
                    if let Some(reason) = state.link.close_reason() {
                        return self.close_link(now, id, reason);
                    }
                }
                LinkStep::PeerAuthenticated => {
                    _ = state.link.send_ok(local_now);
                    self.handle_link_up(now, id);
                }
                LinkStep::Open => {
                    // Only the dialling side gets this step. It has sent all of its handshake, so a
                    // silent adversary can stop sending. `flush` decides that for the other side.
                    state.muted = true;
                    self.handle_link_up(now, id);
                }
                LinkStep::Message(message) => self.handle_message(now, id, &message),
                LinkStep::Closed(reason) => return self.close_link(now, id, reason),
            }
        }
        self.flush(id);
    }

    /// Passes `message` to the first part that recognises it: gossip, data, or the relay of posts.
    fn handle_message(&mut self, now: Instant, from: LinkId, message: &bytes::Bytes) {
        if let Some(messages) = self.gossip.handle_message(now, from, message) {
            self.send_all(now, messages);
        } else if let Some(messages) = self.data.handle_message(now, from, message) {
            self.send_all(now, messages);
        } else if let Ok(post) = Post::decode(message) {
            self.handle_post(now, from, post);
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        let local_now = self.local_time(now);
        let ids: Vec<LinkId> = self.links.keys().copied().collect();
        for id in ids {
            let Some(state) = self.links.get_mut(&id).and_then(Option::as_mut) else {
                continue;
            };
            match state.link.handle_timeout(local_now) {
                Some(reason) => self.close_link(now, id, reason),
                None => self.flush(id),
            }
        }
        self.dial_due(now);

        if self.gossip.wake_at().is_some_and(|at| at <= now) {
            let messages = self.gossip.handle_timeout(now);
            self.send_all(now, messages);
        }
        if self.data.wake_at() <= now {
            let messages = self.data.handle_timeout(now);
            self.send_all(now, messages);
        }

        if self.tick_at.is_some_and(|at| at <= now) {
            self.tick_at = self.attack.interval().map(|interval| now + interval);
            self.run_attack(now);
        }
    }

    pub(super) fn poll(&mut self) -> Output<Action> {
        if let Some(action) = self.actions.pop_front() {
            return Output::Do(action);
        }

        // The links run on the adversary's own clock, which `FastClock` speeds up, so their
        // deadlines must be converted. All others are already in the host's time.
        let links = self
            .links
            .values()
            .flatten()
            .filter_map(|state| state.link.wake_at());
        let links = links.map(|at| self.true_time(at));
        let dial_targets = self
            .dial_targets
            .iter()
            .filter(|target| target.link.is_none())
            .map(|target| target.dial_at);
        let gossip = self.gossip.wake_at();
        let data = Some(self.data.wake_at());
        Output::Idle {
            wake_at: links
                .chain(dial_targets)
                .chain(self.tick_at)
                .chain(gossip)
                .chain(data)
                .min(),
        }
    }

    /// Converts the host's time to the time on the simulated adversary's own clock, which runs
    /// faster if the attack is `FastClock`.
    fn local_time(&self, now: Instant) -> Instant {
        if self.attack != Attack::FastClock {
            return now;
        }
        self.started + now.since(self.started).saturating_mul(1000)
    }

    /// Converts a deadline from the simulated adversary's own clock, which may run fast, back to
    /// the host's time, rounding up.
    fn true_time(&self, local: Instant) -> Instant {
        if self.attack != Attack::FastClock {
            return local;
        }
        let nanos = local.since(self.started).as_nanos().div_ceil(1000);
        self.started + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Returns the handshake configuration for a dial. A Sybil attacker uses a new key each time.
    fn dial_handshake_config(&mut self) -> Arc<LinkConfig> {
        if !matches!(self.attack, Attack::Sybil { .. }) {
            return self.handshake_config.clone();
        }
        let config = &self.config;
        let identity = Identity::from_seed(*self.rng.secret());
        let handshake_config =
            LinkConfig::new_with_crypto(config.crypto.clone(), &identity, config.community)
                .with_prefer_aes(config.prefer_aes);
        Arc::new(handshake_config)
    }

    fn handle_link_up(&mut self, now: Instant, id: LinkId) {
        let peer = self
            .links
            .get(&id)
            .and_then(Option::as_ref)
            .and_then(|state| state.link.peer())
            .map(|peer| peer.peer);
        let Some(peer) = peer else { return };
        let messages = self.gossip.handle_link_up(now, id, peer);
        self.send_all(now, messages);
        let messages = self.data.handle_link_up(now, id, peer);
        self.send_all(now, messages);
    }

    fn send_all(&mut self, now: Instant, messages: AdversaryOutput) {
        for (link, bytes) in messages {
            self.send_raw(now, link, &bytes);
        }
    }

    fn next_link(&mut self) -> LinkId {
        self.last_link_id += 1;
        LinkId(self.last_link_id)
    }

    fn dial_due(&mut self, now: Instant) {
        for index in 0..self.dial_targets.len() {
            if self.dial_targets[index].link.is_none() && self.dial_targets[index].dial_at <= now {
                let link = self.next_link();
                let AdversaryDialTarget { peer, address, .. } = &self.dial_targets[index];
                let peer = *peer;
                let address = address.clone();
                self.actions.push_back(Action::Dial {
                    link,
                    peer,
                    addresses: [DialAddress {
                        address,
                        is_untrusted: false,
                    }]
                    .into(),
                });
                self.links.insert(link, None);
                self.dial_targets[index].link = Some(link);
            }
        }
    }

    /// Records a received post if it is new, and relays it unless the attack prevents that.
    fn handle_post(&mut self, now: Instant, from: LinkId, post: Post) {
        let id = post.id();
        // The adversary's own posts can come back from its peers, and count as duplicates. Plumtree
        // must see duplicates too, because it prunes the links that bring them.
        let is_new = id.author != self.handshake_config.id() && self.cursors.advance(id);
        let forwarded = self.gossip.handle_post(now, from, &post, is_new);
        if !is_new {
            return self.send_all(now, forwarded.unwrap_or_default());
        }

        // Record the post for the host's history, and keep the latest ones for `Attack::Replayer`.
        self.events
            .push(Event::Broadcast(PostDelivery::Post(post.clone(), from)));
        if self.received.len() == MAX_REPLAY_POSTS {
            self.received.pop_front();
        }
        self.received.push_back(post.clone());

        // `forwarded` is `Some` if the adversary runs Plumtree, which has then chosen the links.
        // The others flood: they send the post on every link but the one that has brought it.
        if let Some(messages) = forwarded {
            return self.send_all(now, messages);
        }
        // A silent adversary sends nothing. A slowloris sends one byte per second, so relayed posts
        // would only pile up in `withheld`.
        if matches!(self.attack, Attack::Silent | Attack::SlowLoris) {
            return;
        }
        let links: Vec<LinkId> = self
            .links()
            .map(|(link, _)| link)
            .filter(|link| *link != from)
            .collect();
        for link in links {
            self.send(now, link, &post);
        }
    }

    /// Does what the attack does on its own initiative, once per [`Attack::interval`].
    fn run_attack(&mut self, now: Instant) {
        let links: Vec<LinkId> = self.links().map(|(link, _)| link).collect();
        match self.attack {
            Attack::Flooder { posts_per_second } => {
                // This runs ten times per second. A flooder does not equivocate, so it needs only
                // the first sequencer.
                for _ in 0..posts_per_second.div_ceil(10) {
                    let post = self.sequencers[0].sign_marked(POST_TIME, "", b"flood");
                    for link in &links {
                        self.send(now, *link, &post);
                    }
                }
            }
            Attack::Replayer => {
                for post in self.received.clone() {
                    for link in &links {
                        self.send(now, *link, &post);
                    }
                }
            }
            Attack::HeadForger => {
                for link in links {
                    if let Some(bytes) = self.gossip.forge() {
                        self.send_raw(now, link, &bytes);
                    }
                }
            }
            Attack::DataReplayer => {
                for link in links {
                    if let Some(bytes) = self.data.replay_entry() {
                        self.send_raw(now, link, &bytes);
                    }
                }
            }
            Attack::SlowLoris => {
                // Release one of the bytes that `flush` has held back on each link.
                for (id, state) in &mut self.links {
                    if let Some(byte) = state.as_mut().and_then(|state| state.withheld.pop_front())
                    {
                        self.actions.push_back(Action::Send {
                            link: *id,
                            bytes: [byte].to_vec().into(),
                        });
                    }
                }
            }
            // The other attacks have no interval, and only react to messages.
            _ => {}
        }
    }

    /// Sends the simulated adversary's pending bytes on a link, unless its attack is to delay or
    /// suppress them.
    fn flush(&mut self, id: LinkId) {
        let Some(state) = self.links.get_mut(&id).and_then(Option::as_mut) else {
            return;
        };
        let bytes = state.link.take_output();
        if bytes.is_empty() {
            return;
        }
        match self.attack {
            Attack::SlowLoris => state.withheld.extend(bytes),
            Attack::Silent if state.muted => {}
            _ => {
                // A silent responder still has to send the OK that opens the link.
                state.muted = state.link.is_open();
                self.actions.push_back(Action::Send { link: id, bytes });
            }
        }
    }

    /// Forgets the link `id`, and schedules a redial if the adversary had dialled it.
    fn close_link(&mut self, now: Instant, id: LinkId, reason: CloseReason) {
        let Some(state) = self.links.remove(&id) else {
            return;
        };

        // After a disconnection, the host has no stream left to close.
        if reason != CloseReason::Disconnected {
            self.actions.push_back(Action::CloseLink { link: id });
        }
        // Record the end for the host's history. The peer is known only if the handshake has
        // authenticated it. The last three fields are placeholders: `retry_at` does not show the
        // redial below.
        let peer = state
            .as_ref()
            .and_then(|state| state.link.peer())
            .map(|peer| peer.peer);
        self.events.push(Event::LinkDown {
            link: id,
            peer,
            reason,
            detail: None,
            retry_at: None,
            is_routine: false,
        });

        for target in &mut self.dial_targets {
            if target.link == Some(id) {
                target.link = None;
                target.dial_at = now + REDIAL_INTERVAL;
            }
        }

        let messages = self.gossip.handle_link_down(now, id);
        self.send_all(now, messages);
        let messages = self.data.handle_link_down(now, id);
        self.send_all(now, messages);
    }

    /// Closes all links gracefully and stops redialling.
    fn shut_down(&mut self, now: Instant) {
        let local_now = self.local_time(now);
        self.dial_targets.clear();
        let ids: Vec<LinkId> = self.links.keys().copied().collect();
        for id in ids {
            if let Some(Some(state)) = self.links.get_mut(&id) {
                state
                    .link
                    .close(local_now, CloseCode::GoingAway, Duration::ZERO);
            }
            self.flush(id);
            self.close_link(now, id, CloseReason::Local(CloseCode::GoingAway));
        }
    }
}

impl fmt::Debug for Adversary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Adversary")
            .field("attack", &self.attack)
            .field("links", &self.links.len())
            .finish_non_exhaustive()
    }
}

/// The state machine that runs on a simulated host: an honest node or an adversary.
pub(super) enum Actor {
    Node(Box<crate::node::Node>),
    Adversary(Box<Adversary>),
}
