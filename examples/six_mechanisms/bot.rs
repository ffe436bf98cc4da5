//! One bot: the six mechanisms, and the loop that joins them.
//!
//! The numbers in the comments are those of the rules in the documentation of `interbot::machine`.

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::{Duration, SystemTime};

use interbot::bytes::Bytes;
use interbot::crypto::RustCrypto;
use interbot::heads::HeadGossip;
use interbot::link::{
    ChallengeCache, ChannelBinding, CloseCode, CloseReason, Link, LinkAction, LinkConfig,
    LinkInput, PeerError,
};
use interbot::machine::{GossipAction, GossipInput};
use interbot::membership::{Change, Choice, Voting, VotingEvent};
use interbot::merkle::{SyncAction, SyncInitiator, SyncReply, respond};
use interbot::{BotId, Genesis, Identity, Instant, LinkId, Now, Output, UnixMillis, UsageError};

use crate::net::{self, Stream};
use crate::quotes::{MAX_TEXT_LEN, Quotes};
use crate::random;

type Result<T = ()> = std::result::Result<T, UsageError>;

/// The first bytes of this program's own messages (7).
const SYNC_REQUEST: u8 = 1;
const SYNC_RESPONSE: u8 = 2;

/// How often the bot looks for members to dial, and for peers with another root.
const CHORE_INTERVAL: Duration = Duration::from_millis(250);
const MIN_REDIAL_DELAY: Duration = Duration::from_secs(1);
const MAX_REDIAL_DELAY: Duration = Duration::from_secs(60);
const SYNC_PAUSE: Duration = Duration::from_secs(2);
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of streams with peers that are not known as members (3).
const MAX_STRANGERS: usize = 32;
/// The number of links with one peer at which a new one from it replaces the oldest (4).
const MAX_LINKS_PER_PEER: usize = 2;

/// Where each bot listens.
pub(crate) type Addresses = BTreeMap<BotId, SocketAddr>;

/// What another thread tells the bot.
pub(crate) enum Event {
    Accepted(TcpStream),
    Dialled(BotId, io::Result<TcpStream>),
    Bytes(LinkId, Vec<u8>),
    Disconnected(LinkId),
    Command(Box<dyn FnOnce(&mut Bot) + Send>),
    Stop,
}

/// A stream, and the state machines that belong to it.
struct Connection {
    stream: Stream,
    link: Link,
    /// `None` until the client of an accepted stream has proved its identity.
    peer: Option<BotId>,
    sync: Option<SyncInitiator>,
    /// When the latest sync session has started or ended.
    sync_changed_at: Instant,
}

/// When to dial a member again (2).
#[derive(Default)]
struct Redial {
    is_dialling: bool,
    not_before: Instant,
    delay: Duration,
}

pub(crate) struct Bot {
    name: &'static str,
    voting: Voting,
    heads: HeadGossip,
    quotes: Quotes,

    link_config: Arc<LinkConfig>,
    challenges: ChallengeCache,
    connections: BTreeMap<LinkId, Connection>,
    last_link: LinkId,
    addresses: Addresses,
    redials: BTreeMap<BotId, Redial>,
    events: SyncSender<Event>,

    started_at: std::time::Instant,
    /// The time of the event that is being handled.
    now: Now,
    next_chores_at: Instant,
    /// The earliest deadline of any state machine, or of the chores.
    wake_at: Instant,
    is_stopping: bool,
}

// ---- What the owner can do ----

impl Bot {
    pub(crate) fn new(
        name: &'static str,
        identity: &Identity,
        genesis: &Genesis,
        addresses: &Addresses,
        events: SyncSender<Event>,
    ) -> Result<Self> {
        let started_at = std::time::Instant::now();
        let now = read_clocks(started_at);
        let community = genesis.community();
        let crypto = Arc::new(RustCrypto);

        // A bot with a disk passes all its stored items to both state machines (12).
        let voting = Voting::open(crypto.clone(), identity, genesis.clone(), now, [])?;
        let heads = HeadGossip::open(crypto, identity, community, random(), now, []);

        let mut bot = Self {
            name,
            voting,
            heads,
            quotes: Quotes::new(*community.as_bytes()),
            link_config: Arc::new(LinkConfig::new(identity, community)),
            challenges: ChallengeCache::new(),
            connections: BTreeMap::new(),
            last_link: LinkId(0),
            addresses: addresses.clone(),
            redials: BTreeMap::new(),
            events,
            started_at,
            now,
            next_chores_at: now.instant,
            wake_at: now.instant,
            is_stopping: false,
        };
        bot.announce_members()?;
        bot.announce_root()?;
        Ok(bot)
    }

    pub(crate) fn add_quote(&mut self, topic: &str, text: &str) -> Result {
        if topic.len().max(text.len()) > MAX_TEXT_LEN {
            return Err(UsageError::InvalidArgument("the quote is too long"));
        }
        self.quotes.put(topic, text);
        self.announce_root()
    }

    pub(crate) fn quote(&self, topic: &str) -> Option<String> {
        self.quotes.get(topic)
    }

    pub(crate) fn propose(&mut self, change: Change, reason: &str) -> Result {
        self.voting.propose(self.now, change, reason).map(drop)
    }

    pub(crate) fn is_member(&self, bot: &BotId) -> bool {
        self.voting.ledger().state().member(bot).is_some()
    }
}

// ---- The event loop ----

impl Bot {
    /// Runs the bot until [`Event::Stop`]. No peer can make it fail.
    pub(crate) fn run(mut self, events: &Receiver<Event>) -> Result {
        loop {
            self.execute_actions()?;
            let event = events.recv_timeout(self.wake_at.since(self.now.instant));
            self.now = read_clocks(self.started_at);

            match event {
                Ok(Event::Accepted(socket)) => self.on_accepted(socket),
                Ok(Event::Dialled(peer, result)) => self.on_dialled(peer, result),
                Ok(Event::Bytes(id, bytes)) => self.tell_link(id, LinkInput::Bytes(&bytes))?,
                Ok(Event::Disconnected(id)) => self.tell_link(id, LinkInput::Disconnected)?,
                Ok(Event::Command(command)) => command(&mut self),
                Ok(Event::Stop) => return self.stop(),
                Err(_timeout) => {}
            }

            // The timers must fire even if events keep arriving.
            if self.wake_at <= self.now.instant {
                self.on_timeout()?;
            }
        }
    }

    fn on_timeout(&mut self) -> Result {
        self.tell_both(GossipInput::Timeout)?;
        for id in self.link_ids() {
            self.tell_link(id, LinkInput::Timeout)?;
        }

        if self.next_chores_at <= self.now.instant {
            self.next_chores_at = self.now.instant + CHORE_INTERVAL;
            self.dial_members();
            for id in self.link_ids() {
                self.schedule_sync(id);
            }
        }
        Ok(())
    }

    fn stop(mut self) -> Result {
        // This queues a last HEAD, which must be sent before the links close.
        self.is_stopping = true;
        self.tell_both(GossipInput::ShutDown)?;
        self.execute_actions()?;

        for id in self.link_ids() {
            self.close(id, CloseCode::GoingAway);
        }
        self.execute_actions()
    }

    /// Polls all state machines until none has an action, and notes their earliest deadline (9).
    fn execute_actions(&mut self) -> Result {
        let mut is_busy = true;
        while is_busy {
            self.wake_at = self.next_chores_at;
            is_busy = self.poll_voting()?;
            is_busy |= self.poll_heads()?;
            for id in self.link_ids() {
                is_busy |= self.poll_sync(id)?;
                is_busy |= self.poll_link(id)?;
            }
        }
        Ok(())
    }

    /// Returns the action in `output`, or else notes its deadline.
    fn action_of<A>(&mut self, output: Output<A>) -> Option<A> {
        match output {
            Output::Do(action) => return Some(action),
            Output::Idle { wake_at: Some(at) } => self.wake_at = self.wake_at.min(at),
            Output::Idle { wake_at: None } => {}
        }
        None
    }
}

// ---- Handshake, challenge and keepalive ----

impl Bot {
    /// Dials the members with which there is no link (1).
    ///
    /// This bot dials only those in its ledger, which suffices while a founder remains. A real one
    /// also dials a bot that its owner names, in case all the members that it knows have left.
    fn dial_members(&mut self) {
        let state = self.voting.ledger().state();
        let own_id = self.voting.id();
        if !self.is_member(&own_id) && state.former_member(&own_id).is_some() {
            return;
        }

        for (member, _) in state.members().filter(|(member, _)| *member != own_id) {
            let is_linked = self
                .connections
                .values()
                .any(|other| other.peer == Some(member));
            let redial = self.redials.entry(member).or_default();
            if is_linked || redial.is_dialling || self.now.instant < redial.not_before {
                continue;
            }
            if let Some(&address) = self.addresses.get(&member) {
                redial.is_dialling = true;
                net::dial(member, address, self.events.clone());
            }
        }
    }

    /// Delays the next dial of `peer`, by twice as much as the last time (2).
    fn back_off(&mut self, peer: BotId, retry_after: Duration) {
        if let Some(redial) = self.redials.get_mut(&peer) {
            redial.delay = (2 * redial.delay).clamp(MIN_REDIAL_DELAY, MAX_REDIAL_DELAY);
            redial.not_before = self.now.instant + redial.delay.max(retry_after);
        }
    }

    fn on_dialled(&mut self, peer: BotId, result: io::Result<TcpStream>) {
        self.redials.entry(peer).or_default().is_dialling = false;
        let added = result.and_then(|socket| {
            let config = self.link_config.clone();
            let link = Link::dial(
                config,
                self.now.instant,
                random(),
                ChannelBinding::None,
                peer,
            );
            self.add_connection(socket, link, Some(peer))
        });
        if added.is_err() {
            self.back_off(peer, Duration::ZERO);
        }
    }

    fn on_accepted(&mut self, socket: TcpStream) {
        // The new client may be a member, so an older stranger gives way to it (3).
        let strangers = self.links_with(|peer| !peer.is_some_and(|peer| self.is_member(&peer)));
        self.make_room(&strangers, MAX_STRANGERS, CloseCode::Full);

        let config = self.link_config.clone();
        let link = Link::accept(config, self.now.instant, random(), ChannelBinding::None);
        // If this fails, the socket is dropped and the client dials again.
        _ = self.add_connection(socket, link, None);
    }

    /// Returns the links whose peer meets `condition` and that have not closed, oldest first.
    fn links_with(&self, condition: impl Fn(Option<BotId>) -> bool) -> Vec<LinkId> {
        self.connections
            .iter()
            .filter(|(_, connection)| !connection.link.is_closed() && condition(connection.peer))
            .map(|(&id, _)| id)
            .collect()
    }

    /// Closes the oldest of `links`, so that one more does not exceed `limit`.
    fn make_room(&mut self, links: &[LinkId], limit: usize, code: CloseCode) {
        let excess = (links.len() + 1).saturating_sub(limit);
        for &id in &links[..excess] {
            self.close(id, code);
        }
    }

    fn add_connection(
        &mut self,
        socket: TcpStream,
        link: Link,
        peer: Option<BotId>,
    ) -> io::Result<()> {
        self.last_link.0 += 1;
        let connection = Connection {
            stream: Stream::start(self.last_link, socket, self.events.clone())?,
            link,
            peer,
            sync: None,
            sync_changed_at: Instant::ZERO,
        };
        self.connections.insert(self.last_link, connection);
        Ok(())
    }

    /// Executes the next action of a link. Returns `false` if it has none.
    fn poll_link(&mut self, id: LinkId) -> Result<bool> {
        let output = self.connection(id).link.poll();
        let Some(action) = self.action_of(output) else {
            return Ok(false);
        };

        match action {
            LinkAction::Send(bytes) => {
                if !self.connection(id).stream.write(bytes) {
                    self.close(id, PeerError::Stalled);
                }
            }
            // Everybody is admitted, because this bot's ledger may be out of date (3).
            LinkAction::PeerAuthenticated { peer, .. } => {
                let earlier = self.links_with(|other| other == Some(peer));
                self.make_room(&earlier, MAX_LINKS_PER_PEER, CloseCode::Replaced);

                let connection = self.connections.get_mut(&id).expect("it was just polled");
                connection.peer = Some(peer);
                connection
                    .link
                    .admit(self.now.instant, &mut self.challenges)?;
            }
            LinkAction::Open { peer, kind } => {
                // A link that may carry only blocks counts as a failure (2).
                if self.voting.may_share_with(&peer)
                    && let Some(redial) = self.redials.get_mut(&peer)
                {
                    redial.delay = Duration::ZERO;
                }
                self.tell_both(GossipInput::LinkUp {
                    link: id,
                    peer,
                    kind,
                })?;
            }
            LinkAction::Message(message) => self.on_message(id, message)?,
            LinkAction::Closed(reason) => self.on_closed(id, reason)?,
        }
        Ok(true)
    }

    /// Routes a message by its first byte (6, 7).
    fn on_message(&mut self, id: LinkId, message: Bytes) -> Result {
        match message[..] {
            [0x80..=0xff, ..] => self.tell_both(GossipInput::Message(id, message))?,
            _ if !self.may_share_on(id) => {}
            [SYNC_REQUEST, ..] => self.on_sync_request(id, &message[1..])?,
            [SYNC_RESPONSE, ..] => self.on_sync_response(id, &message[1..])?,
            _ => self.close(id, PeerError::BadMessage),
        }
        Ok(())
    }

    fn on_closed(&mut self, id: LinkId, reason: CloseReason) -> Result {
        let retry_after = match reason {
            CloseReason::Peer { retry_after, .. }
            | CloseReason::UnauthenticatedReject { retry_after, .. } => retry_after,
            _ => Duration::ZERO,
        };
        if let Some(peer) = self.connections.remove(&id).and_then(|closed| closed.peer) {
            self.back_off(peer, retry_after);
        }
        self.tell_both(GossipInput::LinkDown(id))
    }

    /// Passes an input to a link. The threads of a stream may report after its link has gone.
    fn tell_link(&mut self, id: LinkId, input: LinkInput<'_>) -> Result {
        match self.connections.get_mut(&id) {
            Some(connection) => connection.link.handle(self.now.instant, input),
            None => Ok(()),
        }
    }

    fn send(&mut self, id: LinkId, message: &[u8]) -> Result {
        let now = self.now.instant;
        self.connection(id).link.send(now, message)
    }

    fn close(&mut self, id: LinkId, reason: impl Into<CloseReason>) {
        let now = self.now.instant;
        self.connection(id).link.close(now, reason, Duration::ZERO);
    }

    /// Returns a connection that has not reported `Closed`. No action refers to any other.
    fn connection(&mut self, id: LinkId) -> &mut Connection {
        self.connections.get_mut(&id).expect("the link exists")
    }

    fn link_ids(&self) -> Vec<LinkId> {
        self.connections.keys().copied().collect()
    }
}

// ---- Voting and HEAD gossip ----

impl Bot {
    /// Passes an input to both state machines that share the links (5, 6).
    fn tell_both(&mut self, input: GossipInput) -> Result {
        self.voting.handle(self.now, input.clone())?;
        self.heads.handle(self.now, input)
    }

    /// Executes the next action of the voting. Returns `false` if it has none.
    fn poll_voting(&mut self) -> Result<bool> {
        let output = self.voting.poll();
        let Some(action) = self.action_of(output) else {
            return Ok(false);
        };

        match action {
            GossipAction::Send { link, message } => self.send(link, &message)?,
            GossipAction::CloseLink { link, reason } => self.close(link, reason),
            // A bot that restarts with the same key must write the item to disk first. Otherwise
            // it could contradict a vote that it has already sent.
            GossipAction::Persist { id, .. } => {
                self.voting.handle(self.now, GossipInput::Persisted(id))?;
            }
            // Commands fail after a shutdown.
            GossipAction::Notify(_) if self.is_stopping => {}
            GossipAction::Notify(event) => self.on_voting_event(event)?,
        }
        Ok(true)
    }

    fn on_voting_event(&mut self, event: VotingEvent) -> Result {
        match event {
            // This bot agrees to everything. A real one asks its owner.
            VotingEvent::Proposed(proposal) => {
                match self.voting.vote(self.now, proposal.id, Choice::Yes) {
                    Ok(_) => println!("  {} votes yes", self.name),
                    // It has voted as the author, is no voter, or comes too late.
                    Err(UsageError::Refused(_)) => {}
                    Err(error) => return Err(error),
                }
            }
            VotingEvent::MemberChanged { member, status } => {
                let status = status.map_or("former member", |status| status.name());
                println!("  {} sees that {} is a {status}", self.name, member.short());
                self.announce_members()?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Executes the next action of the HEAD gossip. Returns `false` if it has none.
    fn poll_heads(&mut self) -> Result<bool> {
        let output = self.heads.poll();
        let Some(action) = self.action_of(output) else {
            return Ok(false);
        };

        match action {
            GossipAction::Send { link, message } => self.send(link, &message)?,
            GossipAction::CloseLink { link, reason } => self.close(link, reason),
            GossipAction::Persist { id, .. } => {
                self.heads.handle(self.now, GossipInput::Persisted(id))?;
            }
            // The chores compare the roots at intervals, so no event is needed.
            GossipAction::Notify(_) => {}
        }
        Ok(true)
    }

    /// Tells the HEAD gossip who is in the ledger (10).
    fn announce_members(&mut self) -> Result {
        let members = self.voting.ledger().state().members();
        self.heads.set_members(self.now, members.map(|(id, _)| id))
    }

    /// Tells all members the root of the table (13).
    fn announce_root(&mut self) -> Result {
        self.heads.set_state(self.now, &self.quotes.root().0)
    }

    /// Returns `true` if the link is open, and its peer may have the quotes (11).
    fn may_share_on(&self, id: LinkId) -> bool {
        let connection = &self.connections[&id];
        let is_member = |peer| self.voting.may_share_with(&peer);
        connection.link.is_open() && connection.peer.is_some_and(is_member)
    }
}

// ---- Merkle-tree sync ----

impl Bot {
    /// Starts a session if the peer has another root, or ends one that has stalled (14, 15).
    fn schedule_sync(&mut self, id: LinkId) {
        let may_share = self.may_share_on(id);
        let connection = self.connections.get_mut(&id).expect("the link exists");
        let elapsed = self.now.instant.since(connection.sync_changed_at);
        if connection.sync.is_some() {
            if elapsed > SYNC_TIMEOUT {
                connection.sync = None;
                self.close(id, PeerError::Stalled);
            }
            return;
        }

        let own_root = self.quotes.root();
        let peer_root = connection.peer.and_then(|peer| self.heads.state(&peer));
        if may_share && elapsed > SYNC_PAUSE && peer_root.is_some_and(|root| root != own_root.0) {
            connection.sync = Some(SyncInitiator::new(&mut self.quotes, 0));
            connection.sync_changed_at = self.now.instant;
        }
    }

    /// Executes the next action of a link's sync session. Returns `false` if it has none.
    fn poll_sync(&mut self, id: LinkId) -> Result<bool> {
        if !self.may_share_on(id) {
            self.connection(id).sync = None;
        }
        let output = self.connection(id).sync.as_mut().map(SyncInitiator::poll);
        let Some(Output::Do(action)) = output else {
            return Ok(false);
        };

        match action {
            SyncAction::Send(request) => self.send(id, &tagged(SYNC_REQUEST, &request))?,
            SyncAction::Merge(entries) => {
                println!("  {} downloads {} of the quotes", self.name, entries.len());
                self.quotes.merge(entries);
                self.announce_root()?;
            }
            SyncAction::Finished(result) => {
                self.connection(id).sync = None;
                self.connection(id).sync_changed_at = self.now.instant;
                if result.is_err() {
                    self.close(id, PeerError::BadMessage);
                }
            }
        }
        Ok(true)
    }

    fn on_sync_request(&mut self, id: LinkId, request: &[u8]) -> Result {
        match respond(&mut self.quotes, request)? {
            SyncReply::Send(response) => self.send(id, &tagged(SYNC_RESPONSE, &response))?,
            SyncReply::Merge(entries) => {
                self.quotes.merge(entries);
                self.announce_root()?;
            }
            SyncReply::Reject(_) => self.close(id, PeerError::BadMessage),
        }
        Ok(())
    }

    fn on_sync_response(&mut self, id: LinkId, response: &[u8]) -> Result {
        let connection = self.connections.get_mut(&id).expect("the link exists");
        if let Some(session) = &mut connection.sync {
            session.handle(&mut self.quotes, response)?;
        }
        // The entries of this response must be merged before the next one is passed (16).
        while self.poll_sync(id)? {}
        Ok(())
    }
}

fn tagged(tag: u8, message: &[u8]) -> Vec<u8> {
    [&[tag], message].concat()
}

fn read_clocks(started_at: std::time::Instant) -> Now {
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Now {
        instant: Instant::ZERO + started_at.elapsed(),
        wall: UnixMillis(since_epoch.as_millis() as u64),
    }
}
