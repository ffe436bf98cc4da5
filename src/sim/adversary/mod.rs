//! Hostile members: a real key, and what no honest node would say.

mod data;
mod gossip;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use self::data::DataAdversary;
use self::gossip::{GossipAdversary, Outgoing};
use crate::crypto::Random;
use crate::identity::{BotId, Identity};
use crate::node::{Action, Config, Event, LinkId, Output};
use crate::protocol::broadcast::{DeliveryCursors, Post, PostCounter, PostSequencer};
use crate::protocol::link::{
    ChallengeCache, ChannelBinding, CloseCode, CloseReason, HandshakeConfig, Link, LinkKind,
    LinkStep, PeerParams,
};
use crate::time::Instant;

/// What a hostile member does. Unless said otherwise it links up, answers keepalives and passes
/// posts on like an honest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Attack {
    /// Nothing by itself: a test says what it sends, by
    /// [`Network::with_adversary`](super::Network::with_adversary).
    Scripted,
    /// Signs two posts with each name, and sends one to every other link.
    Equivocator,
    /// Sends posts of its own all the time.
    Flooder {
        /// How many.
        posts_per_second: u32,
    },
    /// Links up and reads, but never says a word, not even an echo.
    Silent,
    /// Its clock runs a thousand times too fast: it asks for signs of life, gives up, and replaces
    /// its keys all the time.
    FastClock,
    /// Sends what it heard again and again, to everybody.
    Replayer,
    /// Sends one byte a second.
    SlowLoris,
    /// Passes on only some of the others' posts and HEADs. Where bots find their neighbours it says
    /// that nobody is a better parent.
    SelectiveForwarder {
        /// Of so many authors, the posts of one are dropped; 1 drops all.
        drops_one_in: u32,
    },
    /// Repeats others' HEADs, old ones too, as if they were new, and raises the numbers of some,
    /// which breaks their signatures.
    HeadForger,
    /// Brings entries of shared data again, whatever has become of them, keeps back some others,
    /// and says that it has what its neighbour has.
    DataReplayer,
    /// Signs HEADs as if it had started on another day.
    ClockOffset {
        /// How many days later.
        days: i32,
    },
    /// Uses the key of another bot, as a copy of its machine does that was started a minute later.
    DuplicateIdentity {
        /// The other bot's place.
        of: usize,
    },
    /// Opens many links to each peer, all the time and each with a new key that nobody knows.
    Sybil {
        /// How many at once.
        links: u32,
    },
}

impl Attack {
    /// How often it acts by itself.
    fn interval(self) -> Option<Duration> {
        match self {
            Self::Flooder { .. } | Self::Replayer => Some(Duration::from_millis(100)),
            Self::SlowLoris | Self::HeadForger | Self::DataReplayer => Some(Duration::from_secs(1)),
            _ => None,
        }
    }

    /// Whether it keeps back what the author says whose id begins with this byte.
    pub(super) fn withholds(self, first_id_byte: u8) -> bool {
        matches!(self, Self::SelectiveForwarder { drops_one_in } if u32::from(first_id_byte) % drops_one_in.max(1) == 0)
    }
}

/// Posts that a replayer keeps, so that it costs no more than it hears in a while.
const MAX_REPLAY_POSTS: usize = 64;
/// How long a puppet waits before it dials again.
const REDIAL_INTERVAL: Duration = Duration::from_secs(5);

struct AdversaryLink {
    link: Link,
    /// What a slow-loris has not sent yet.
    withheld: VecDeque<u8>,
    /// Whether a silent member has said its last word.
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

struct DialTarget {
    peer: BotId,
    address: String,
    link: Option<LinkId>,
    dial_at: Instant,
}

/// A member that lies.
pub struct Adversary {
    attack: Attack,
    config: Config,
    handshake_config: Arc<HandshakeConfig>,
    /// Two counters for one key, which no honest bot has.
    sequencers: [PostSequencer; 2],
    cursors: DeliveryCursors,
    received: VecDeque<Post>,
    rng: Random,
    challenges: ChallengeCache,
    links: BTreeMap<LinkId, Option<AdversaryLink>>,
    gossip: GossipAdversary,
    data: Option<DataAdversary>,
    dial_targets: Vec<DialTarget>,
    last_link_id: u64,
    started: Instant,
    tick_at: Option<Instant>,
    actions: VecDeque<Action>,
}

impl Adversary {
    pub(super) fn new(
        attack: Attack,
        config: Config,
        identity: &Identity,
        seed: &[u8; 32],
        now: Instant,
    ) -> Self {
        let params = PeerParams {
            capabilities: config.capabilities,
            ..PeerParams::default()
        };
        let handshake_config = HandshakeConfig::new(
            config.crypto.clone(),
            identity,
            config.community,
            config.prefer_aes,
            params,
        );
        let counter = PostCounter {
            incarnation: Random::derive(seed, "puppet stream").u64(),
            next_seq: 1,
        };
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
            handshake_config: Arc::new(handshake_config.expect("there are no credentials")),
            sequencers: [sequencers(), sequencers()],
            cursors: DeliveryCursors::default(),
            received: VecDeque::new(),
            rng: Random::derive(seed, "puppet"),
            challenges: ChallengeCache::default(),
            links: BTreeMap::new(),
            gossip: GossipAdversary::new(attack, &config, identity, seed, now),
            data: DataAdversary::new(attack, &config, identity, seed, now),
            dial_targets: Vec::new(),
            last_link_id: 0,
            started: now,
            tick_at: attack.interval().map(|interval| now + interval),
            actions: VecDeque::new(),
            config,
        }
    }

    /// What it does.
    #[must_use]
    pub const fn attack(&self) -> Attack {
        self.attack
    }

    /// Its open links, with who is there.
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

    /// Signs its next post; the second story about the same name when `twin` is set.
    pub fn sign(&mut self, body: &[u8], twin: bool) -> Post {
        self.sequencers[usize::from(twin)].publish(body)
    }

    /// Sends a message over one link, whatever it says; false when the link is not open.
    pub fn send(&mut self, now: Instant, link: LinkId, post: &Post) -> bool {
        self.send_raw(now, link, post.message())
    }

    /// Sends any bytes as a message; false when the link is not open.
    pub fn send_raw(&mut self, now: Instant, link: LinkId, bytes: &[u8]) -> bool {
        let local_now = self.local_time(now);
        let state = self.links.get_mut(&link).and_then(Option::as_mut);
        let sent = state.is_some_and(|state| state.link.send(local_now, bytes));
        self.flush(link);
        sent
    }

    /// Seals any plaintext of a record, its inner kind first; false when the link is not open.
    pub fn send_record(&mut self, now: Instant, link: LinkId, plaintext: &[u8]) -> bool {
        let local_now = self.local_time(now);
        let state = self.links.get_mut(&link).and_then(Option::as_mut);
        let sent = state.is_some_and(|state| state.link.seal_raw(local_now, plaintext));
        self.flush(link);
        sent
    }

    /// Sends any bytes on the stream, unsealed.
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
            self.dial_targets.push(DialTarget {
                peer,
                address: address.clone(),
                link: None,
                dial_at: now,
            });
        }
        self.dial_due(now);
    }

    pub(super) fn publish(&mut self, now: Instant, body: &[u8]) -> Post {
        let (post, mut twin) = (self.sign(body, false), body.to_vec());
        twin.extend_from_slice(b" (twin)");
        let twin = self.sign(&twin, true);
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

    pub(super) fn handle_accepted(&mut self, now: Instant, binding: ChannelBinding) -> LinkId {
        let (id, seed, local_now) = (self.next_link(), *self.rng.secret(), self.local_time(now));
        let link = Link::accept(
            self.handshake_config.clone(),
            local_now,
            seed,
            binding,
            self.config.limits.link_timeouts,
        );
        self.links.insert(id, Some(AdversaryLink::new(link)));
        id
    }

    pub(super) fn handle_dialled(&mut self, now: Instant, id: LinkId, binding: ChannelBinding) {
        let Some(peer) = self
            .dial_targets
            .iter()
            .find(|target| target.link == Some(id))
            .map(|target| target.peer)
        else {
            return;
        };
        let (handshake_config, seed, local_now) = (
            self.dial_handshake_config(),
            *self.rng.secret(),
            self.local_time(now),
        );
        let (expect, timeouts) = (peer, self.config.limits.link_timeouts);
        let link = Link::dial(
            handshake_config,
            local_now,
            seed,
            binding,
            LinkKind::Member,
            expect,
            &mut self.challenges,
            timeouts,
        );
        self.links.insert(id, Some(AdversaryLink::new(link)));
        self.flush(id);
    }

    pub(super) fn handle_bytes(&mut self, now: Instant, id: LinkId, mut bytes: &[u8]) {
        let local_now = self.local_time(now);
        loop {
            let Some(state) = self.links.get_mut(&id).and_then(Option::as_mut) else {
                return;
            };
            match state.link.step(local_now, &mut bytes) {
                LinkStep::NeedMore => break,
                LinkStep::ConnectReceived => {
                    if state.link.send_connect_ack().is_err() {
                        return self.close_link(now, id, CloseReason::Disconnected);
                    }
                }
                LinkStep::PeerAuthenticated => {
                    state.link.admit(local_now);
                    self.handle_link_up(now, id, false);
                }
                LinkStep::Open => {
                    state.muted = true;
                    self.handle_link_up(now, id, true);
                }
                LinkStep::Message(message) => {
                    let messages = self.gossip.handle_message(now, id, &message);
                    let messages =
                        messages.or_else(|| self.data.as_mut()?.handle_message(now, id, &message));
                    if let Some(messages) = messages {
                        self.send_all(now, messages);
                    } else if let Ok(post) = Post::decode(&message) {
                        self.handle_post(now, id, post);
                    }
                }
                LinkStep::Closed(reason) => return self.close_link(now, id, reason),
            }
        }
        self.flush(id);
    }

    pub(super) fn handle_disconnected(&mut self, now: Instant, id: LinkId) {
        self.close_link(now, id, CloseReason::Disconnected);
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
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
        let data = self.data.as_mut().filter(|data| data.wake_at() <= now);
        if let Some(messages) = data.map(|data| data.handle_timeout(now)) {
            self.send_all(now, messages);
        }
        if self.tick_at.is_some_and(|at| at <= now) {
            self.tick_at = self.attack.interval().map(|interval| now + interval);
            self.run_attack(now);
        }
    }

    pub(super) fn poll(&mut self) -> Output {
        if let Some(action) = self.actions.pop_front() {
            return Output::Do(action);
        }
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
        let data = self.data.as_ref().map(DataAdversary::wake_at);
        Output::Idle {
            wake_at: links
                .chain(dial_targets)
                .chain(self.tick_at)
                .chain(gossip)
                .chain(data)
                .min(),
        }
    }

    /// What its own clock says.
    fn local_time(&self, now: Instant) -> Instant {
        if self.attack != Attack::FastClock {
            return now;
        }
        self.started + now.since(self.started).saturating_mul(1000)
    }

    /// When its own clock will say so.
    fn true_time(&self, local: Instant) -> Instant {
        if self.attack != Attack::FastClock {
            return local;
        }
        let nanos = local.since(self.started).as_nanos().div_ceil(1000);
        self.started + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// With which key it shows up.
    fn dial_handshake_config(&mut self) -> Arc<HandshakeConfig> {
        if !matches!(self.attack, Attack::Sybil { .. }) {
            return self.handshake_config.clone();
        }
        let (config, identity) = (&self.config, Identity::from_seed(*self.rng.secret()));
        let handshake_config = HandshakeConfig::new(
            config.crypto.clone(),
            &identity,
            config.community,
            config.prefer_aes,
            PeerParams::default(),
        );
        Arc::new(handshake_config.expect("there are no credentials"))
    }

    fn handle_link_up(&mut self, now: Instant, id: LinkId, dialled: bool) {
        let peer = self
            .links
            .get(&id)
            .and_then(Option::as_ref)
            .and_then(|state| state.link.peer())
            .map(|peer| peer.peer);
        if let Some(peer) = peer {
            let messages = self.gossip.handle_link_up(now, id, peer, dialled);
            self.send_all(now, messages);
        }
        if let (Some(data), Some(peer)) = (&mut self.data, peer) {
            let messages = data.handle_link_up(now, id, peer);
            self.send_all(now, messages);
        }
    }

    fn send_all(&mut self, now: Instant, messages: Outgoing) {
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
                let DialTarget { peer, address, .. } = &self.dial_targets[index];
                let (peer, address) = (*peer, address.clone());
                self.actions.push_back(Action::Dial {
                    link,
                    peer,
                    address,
                    untrusted_address: false,
                });
                self.links.insert(link, None);
                self.dial_targets[index].link = Some(link);
            }
        }
    }

    fn handle_post(&mut self, now: Instant, from: LinkId, post: Post) {
        let id = post.id();
        let is_new = id.author != self.handshake_config.id() && self.cursors.advance(id);
        let forwarded = self.gossip.handle_post(now, from, &post, is_new);
        if !is_new {
            return self.send_all(now, forwarded.unwrap_or_default());
        }
        self.actions.push_back(Action::Notify(Event::Post {
            post: post.clone(),
            link: from,
        }));
        if self.received.len() == MAX_REPLAY_POSTS {
            self.received.pop_front();
        }
        self.received.push_back(post.clone());
        if let Some(messages) = forwarded {
            return self.send_all(now, messages);
        }
        if self.attack.withholds(id.author.as_bytes()[0])
            || matches!(self.attack, Attack::Silent | Attack::SlowLoris)
        {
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

    fn run_attack(&mut self, now: Instant) {
        let links: Vec<LinkId> = self.links().map(|(link, _)| link).collect();
        match self.attack {
            Attack::Flooder { posts_per_second } => {
                for _ in 0..posts_per_second.div_ceil(10) {
                    let post = self.sign(b"flood", false);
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
                    if let Some(bytes) = self.data.as_mut().and_then(DataAdversary::replay_entry) {
                        self.send_raw(now, link, &bytes);
                    }
                }
            }
            Attack::SlowLoris => {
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
            _ => {}
        }
    }

    /// Hands over what a link has sealed, as the lie allows.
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
                // As a server it says OK, which opens the link, and nothing after it.
                state.muted = state.link.is_open();
                self.actions.push_back(Action::Send { link: id, bytes });
            }
        }
    }

    fn close_link(&mut self, now: Instant, id: LinkId, reason: CloseReason) {
        let Some(state) = self.links.remove(&id) else {
            return;
        };
        if reason != CloseReason::Disconnected {
            self.actions.push_back(Action::CloseLink { link: id });
        }
        let peer = state
            .as_ref()
            .and_then(|state| state.link.peer())
            .map(|peer| peer.peer);
        self.actions.push_back(Action::Notify(Event::LinkDown {
            link: id,
            peer,
            reason,
            retry_at: None,
        }));
        for target in &mut self.dial_targets {
            if target.link == Some(id) {
                (target.link, target.dial_at) = (None, now + REDIAL_INTERVAL);
            }
        }
        let messages = self.gossip.handle_link_down(now, id);
        self.send_all(now, messages);
        if let Some(messages) = self
            .data
            .as_mut()
            .map(|data| data.handle_link_down(now, id))
        {
            self.send_all(now, messages);
        }
    }

    /// Says goodbye on all links.
    pub(super) fn shut_down(&mut self, now: Instant) {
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
        f.debug_struct("Puppet")
            .field("lie", &self.attack)
            .field("links", &self.links.len())
            .finish_non_exhaustive()
    }
}

/// Who lives on a host.
pub(super) enum Actor {
    Node(Box<crate::node::Node>),
    Adversary(Box<Adversary>),
}
