//! Overlay maintenance: chooses which members a bot is linked to.
//!
//! - In *hub mode* the members form a spanning tree. Each has one parent, three standby parents for
//!   fast failover, and a bounded number of children.
//! - In *p2p mode* they form a random mesh in which each member has four to six neighbours.
//!
//! In both modes a partition is identified by its root, which signs a periodic heartbeat. As in the
//! spanning tree protocol (Perlman, SIGCOMM 1985), the root with the lowest id wins when partitions
//! meet. Bots find other partitions by opening short-lived discovery links to members from a
//! bounded address book.
//!
//! The entry point is [`Overlay`]. Rules N-1 to N-9 of the [specification](crate::manual::network)
//! define the protocol.

mod address_book;
mod discovery;
mod eclipse;
mod heartbeat;
mod link_state;
mod local_pause;
mod message;
mod partition;
mod penalty;
mod roles;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use address_book::AddressBook;
pub(crate) use address_book::Origin;
use discovery::Discovery;
use eclipse::EclipseDetector;
use heartbeat::HeartbeatAuth;
pub(crate) use link_state::Neighbour;
use link_state::OverlayLink;
use local_pause::LocalPauseDetector;
pub(crate) use message::MAX_CONTACTS;
pub use message::{Contact, MAX_PATH_LEN, OverlayMessage, Position, Role, RootHeartbeat, ShortId};
use partition::Partition;
use penalty::PenalizedPeers;

use crate::crypto::{CryptoProvider, Random};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::{debug, redacted_debug};
use crate::protocol::{OpenLink, StateMachine};
use crate::time::{Instant, Now, UnixMillis};
use crate::util::address_list::AddressList;
use crate::util::token_bucket::{Rate, TokenBucket};

/// Delay after startup before the address book is first persisted.
const FIRST_PERSIST_DELAY: Duration = Duration::from_secs(5);
/// Minimum interval between later writes of the address book.
const PERSIST_INTERVAL: Duration = Duration::from_secs(600);
/// Rate limit for announcing changes of this bot's overlay position, so that a flapping ancestor
/// cannot flood the spanning tree (N-2.4).
const POSITION_RATE: Rate = Rate {
    per_second: 1,
    burst: 8,
};

/// The shape of the overlay network. All members of a community must use the same topology.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Topology {
    /// The hub topology, in which the bots form a spanning tree and each keeps links to standby
    /// parents.
    #[default]
    Hub,
    /// The peer-to-peer topology, in which the bots form a random mesh with four to six neighbours
    /// each.
    PeerToPeer,
}

/// Configuration of the overlay, which chooses a bot's neighbours automatically.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct OverlayConfig {
    /// The shape of the overlay. Must be the same for all members of the community.
    pub topology: Topology,
    /// The address at which other members can dial this bot. If `None`, a node uses the
    /// addresses that it advertises. A bot without any accepts children only while it has an
    /// inbound link.
    pub address: Option<String>,
    /// Maximum number of children that this bot accepts in the spanning tree (hub mode). Defaults
    /// to 8, and 32 suits a dedicated hub.
    pub children: u8,
    /// Members that the overlay dials first. If this bot has no room for another neighbour, it may
    /// drop an inbound neighbour in favour of one of these.
    pub preferred: BTreeSet<BotId>,
}

impl Default for OverlayConfig {
    /// Returns the configuration of a bot in hub mode that accepts 8 children.
    fn default() -> Self {
        Self::new(Topology::Hub, None, 8)
    }
}

impl OverlayConfig {
    /// Creates an overlay configuration without preferred members.
    ///
    /// `address` is where other members can dial this bot, or `None` if it accepts no inbound
    /// links. `children` is the maximum number of children in hub mode.
    #[must_use]
    pub const fn new(topology: Topology, address: Option<String>, children: u8) -> Self {
        Self {
            topology,
            address,
            children,
            preferred: BTreeSet::new(),
        }
    }
}

/// The reason why the overlay closes a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DisconnectReason {
    /// A link that was opened only for peer discovery has served its purpose or timed out (N-6.1).
    DiscoveryDone,
    /// The overlay closes the link because the bot has too many neighbours, or needs room for
    /// another peer (N-5).
    Full,
    /// The peer has repeatedly withheld broadcast messages (S-6.2).
    Withholding,
}

/// An output of [`Overlay`]. The enum is exhaustive because the caller must handle every variant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "ignoring an action can disconnect the bot from the overlay"]
pub enum OverlayAction {
    /// Dial a member once. Report the result with [`Overlay::handle_link_up`] or
    /// [`Overlay::handle_dial_failed`].
    Dial {
        /// The member to dial.
        peer: BotId,
    },
    /// Dial a member that has sent no HEAD for an hour, at an address that it advertised, to repair
    /// a possible partition (N-6.6).
    ///
    /// The address book evicts unreachable members, so this is what merges partitions after a long
    /// separation.
    DialSilent {
        /// Round-robin counter that selects the member to dial: it is taken modulo the number of
        /// members without a recent HEAD.
        rotation: usize,
    },
    /// Close an overlay link.
    Close {
        /// The link to close.
        link: LinkId,
        /// Why the overlay is closing the link.
        reason: DisconnectReason,
    },
    /// Send an overlay message.
    Send {
        /// The link on which to send the overlay message.
        link: LinkId,
        /// The overlay message to send.
        message: OverlayMessage,
    },
    /// Set the Plumtree mode of a link.
    SetEager {
        /// The link whose Plumtree mode is to change.
        link: LinkId,
        /// `true` to send full broadcast messages on the link, `false` to send only their ids.
        is_eager: bool,
    },
    /// Store the address book. No confirmation is needed, and the write may be lost.
    Persist {
        /// Key of the storage item.
        key: Bytes,
        /// Value of the storage item.
        value: Bytes,
    },
}

/// A bot's neighbours in the overlay network, and the state machine that chooses and replaces them.
pub struct Overlay {
    local_id: BotId,
    config: OverlayConfig,
    /// The addresses that this bot announces on new links.
    addresses: AddressList,
    now: Instant,
    random: Random,
    members: Arc<BTreeSet<BotId>>,
    links: Vec<OverlayLink>,
    partition: Partition,
    address_book: AddressBook,
    discovery: Discovery,
    local_pause: LocalPauseDetector,
    penalized: PenalizedPeers,
    eclipse: EclipseDetector,
    position_limit: TokenBucket,
    /// When this bot last sent or received a new broadcast message.
    last_broadcast_at: Option<Instant>,
    /// When this bot will send its neighbours an update of its partition and tree path that the
    /// rate limit has delayed, or `None` if no update is pending.
    announce_at: Option<Instant>,
    persist_at: Instant,
    outbox: VecDeque<OverlayAction>,
    /// Signs and verifies the heartbeats of roots. `None` disables both, which speeds up large
    /// simulations.
    heartbeat_auth: Option<HeartbeatAuth>,
}

impl Overlay {
    /// Creates an overlay state machine without neighbours. `seed` must be 32 fresh random bytes at
    /// each start.
    ///
    /// Outside simulations, also call [`Overlay::with_signing`].
    #[must_use]
    pub fn new(local_id: BotId, config: OverlayConfig, seed: [u8; 32], now: Instant) -> Self {
        let random = Random::derive(&seed, "neighbours");
        Self {
            local_id,
            addresses: config.address.iter().collect(),
            config,
            now,
            members: Arc::default(),
            links: Vec::new(),
            partition: Partition::new(local_id, now),
            address_book: AddressBook::default(),
            discovery: Discovery::new(now, &local_id),
            local_pause: LocalPauseDetector::default(),
            penalized: PenalizedPeers::default(),
            eclipse: EclipseDetector::default(),
            position_limit: TokenBucket::new(POSITION_RATE, now),
            last_broadcast_at: None,
            announce_at: None,
            persist_at: now + FIRST_PERSIST_DELAY,
            random,
            outbox: VecDeque::new(),
            heartbeat_auth: None,
        }
    }

    /// Enables the signing and verification of the heartbeats that roots issue (N-1.3).
    #[must_use]
    pub(crate) fn with_signing(
        mut self,
        identity: &Identity,
        community: CommunityId,
        crypto: Arc<dyn CryptoProvider>,
    ) -> Self {
        self.heartbeat_auth = Some(HeartbeatAuth::new(identity, community, crypto));
        self
    }

    /// Restores the address book from a storage item that [`OverlayAction::Persist`] wrote.
    ///
    /// Items with other keys are ignored. A corrupted item yields an empty address book, which
    /// peers refill.
    pub fn restore(&mut self, key: &[u8], value: &Bytes) {
        if key == address_book::STORAGE_KEY {
            self.address_book = AddressBook::decode(&self.local_id, value).unwrap_or_default();
        }
    }

    /// Initialises this bot's heartbeat counter to the Unix time in minutes. The counter numbers
    /// the heartbeats that the bot issues while it is the root (N-1.2).
    ///
    /// The counter then exceeds those of earlier incarnations, which peers may have marked as
    /// expired.
    pub(crate) fn init_heartbeat_counter(&mut self, wall: UnixMillis) {
        self.partition
            .raise_counter(u32::try_from(wall.0 / 60_000).unwrap_or_default());
    }

    /// Handles a newly opened link to the member `peer`, and sends it this bot's overlay position
    /// and a list of member addresses (N-2.1).
    ///
    /// `is_outbound` is `true` if this bot dialled. `is_pinned` is `true` if the host requested the
    /// link, in which case the overlay never closes it.
    pub fn handle_link_up(
        &mut self,
        now: Instant,
        link: LinkId,
        peer: BotId,
        is_outbound: bool,
        is_pinned: bool,
    ) {
        self.advance_time(now);
        self.discovery.finish_dial(&peer);
        self.address_book.mark_connected(&peer, is_outbound);
        if is_outbound {
            let is_probing = self.eclipse.next_probe(self.now);
            self.discovery
                .schedule_next(self.now, is_probing, &mut self.random);
        }
        self.links.push(OverlayLink {
            link,
            peer,
            is_outbound,
            is_pinned,
            role: Role::Discovery,
            local_role: Role::Discovery,
            position: None,
            has_contacts: false,
            awaits_backlog: false,
            confirmed_silence: false,
            is_eager: true,
            is_closing: false,
            since: self.now,
        });
        self.send(link, OverlayMessage::Position(self.position()));
        let contacts = self.contacts(&peer, !is_outbound);
        self.send(link, OverlayMessage::Contacts(contacts));
        self.run_due_tasks();
    }

    /// Handles a new broadcast message, for eclipse detection (N-7). `is_local` is `true` if this
    /// bot is its author.
    pub fn handle_broadcast(&mut self, now: Instant, is_local: bool) {
        self.last_broadcast_at = Some(now);
        if !is_local {
            self.eclipse.handle_broadcast(now);
            if let Some(due_at) = self.eclipse.due_at() {
                self.local_pause.advance_deadline(due_at);
            }
        }
    }

    /// Notes that a link switched between eager and lazy in Plumtree. When the overlay has too many
    /// links, it prefers to close lazy ones (N-5.5).
    pub fn handle_mode_changed(&mut self, link: LinkId, is_eager: bool) {
        let Some(state) = self.links.iter_mut().find(|state| state.link == link) else {
            return;
        };
        state.is_eager = is_eager;
        if is_eager && state.awaits_backlog && !state.is_neighbour() {
            // N-6.4: a GRAFT made this discovery link eager, but it is about to close.
            self.outbox.push_back(OverlayAction::SetEager {
                link,
                is_eager: false,
            });
        }
    }

    /// Handles the closing of an overlay link. If the peer was this bot's parent in the spanning
    /// tree, selects a new parent (N-3.5).
    pub fn handle_link_down(&mut self, now: Instant, link: LinkId) {
        self.advance_time(now);
        let Some(index) = self.links.iter().position(|state| state.link == link) else {
            return;
        };
        let state = self.links.remove(index);
        self.links.shrink_to_fit();
        if state.is_neighbour() {
            self.discovery.reset_backoff(self.now);
        }
        if state.role == Role::Parent {
            self.replace_parent();
        }
        self.run_due_tasks();
    }

    /// Handles a dial to `peer` that failed or was refused, and backs off from that address.
    pub fn handle_dial_failed(&mut self, now: Instant, peer: BotId) {
        self.advance_time(now);
        self.discovery.finish_dial(&peer);
        self.address_book
            .mark_failed(self.now, &peer, &mut self.random);
        self.run_due_tasks();
    }

    /// Returns `false` if `message` contains an overlay root's heartbeat with an invalid signature.
    /// The caller must then close the link (N-1.3).
    pub fn verify(&mut self, message: &OverlayMessage) -> bool {
        self.heartbeat_auth
            .as_mut()
            .is_none_or(|heartbeat_auth| heartbeat_auth.verify(message))
    }

    /// Handles an overlay message received on `link`. The caller must have checked it with
    /// [`Overlay::verify`].
    pub fn handle_message(&mut self, now: Instant, link: LinkId, message: OverlayMessage) {
        self.advance_time(now);
        let Some(index) = self.links.iter().position(|state| state.link == link) else {
            debug!(?link, "dropping overlay message from unknown link");
            return;
        };
        match message {
            OverlayMessage::Position(position) => self.handle_position(index, position),
            OverlayMessage::Role(role) => self.handle_role(index, role),
            OverlayMessage::Refuse => self.handle_refuse(index),
            OverlayMessage::Contacts(contacts) => {
                let contacts = contacts.into_iter().map(|one| (one, Origin::SecondHand));
                return self.handle_contacts(now, link, contacts);
            }
        }
        self.run_due_tasks();
    }

    /// Handles the entries of a CONTACTS message received on `link`, each with the origin that the
    /// caller can vouch for. The sender's own entry always has [`Origin::Member`].
    pub(crate) fn handle_contacts(
        &mut self,
        now: Instant,
        link: LinkId,
        contacts: impl IntoIterator<Item = (Contact, Origin)>,
    ) {
        self.advance_time(now);
        let Some(state) = self.links.iter_mut().find(|state| state.link == link) else {
            return;
        };
        state.has_contacts = true;
        let sender = state.peer;
        for (contact, origin) in contacts {
            let origin = if contact.id == sender {
                Origin::Member
            } else {
                origin
            };
            self.insert_contact(contact, origin);
        }
        self.run_due_tasks();
    }

    /// Runs the overlay timers that are due at `now`. Early or repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance_time(now);
        self.run_due_tasks();
    }

    /// Adds a member's addresses to the address book.
    pub(crate) fn add_contact(&mut self, now: Instant, contact: Contact, origin: Origin) {
        self.advance_time(now);
        self.insert_contact(contact, origin);
        self.run_due_tasks();
    }

    /// Removes the addresses of `member` from the address book.
    pub(crate) fn remove_contact(&mut self, member: &BotId) {
        self.address_book.remove(member);
    }

    /// Returns `true` if the address book has an address of `member`.
    pub(crate) fn has_contact(&self, member: &BotId) -> bool {
        self.addresses_of(member).is_some()
    }

    /// Lets the dial backoff of `peer` end no later than `at`.
    pub(crate) fn advance_dial(&mut self, now: Instant, peer: &BotId, at: Instant) {
        self.advance_time(now);
        self.address_book.advance_dial(at, peer);
        self.run_due_tasks();
    }

    /// Replaces the addresses that this bot announces on new links.
    pub(crate) fn set_addresses(&mut self, addresses: AddressList) {
        self.addresses = addresses;
    }

    /// Replaces the set of members, and discards the addresses of bots that are no longer members.
    pub fn set_members(&mut self, now: Instant, members: Arc<BTreeSet<BotId>>) {
        self.advance_time(now);
        self.members = members;
        self.address_book.retain_members(&self.members);
        self.partition.retain_members(&self.members);
        self.run_due_tasks();
    }

    /// Returns the addresses that the address book has for `peer` and their origin, or `None` if it
    /// has none.
    #[must_use]
    pub(crate) fn addresses_of(&self, peer: &BotId) -> Option<(&AddressList, Origin)> {
        self.address_book.addresses(peer)
    }

    /// Returns the configured maximum number of this bot's children in the spanning tree.
    #[must_use]
    pub(crate) fn max_children(&self) -> usize {
        self.config.children.into()
    }

    /// Returns the next overlay action, or `None` if there is none.
    pub fn poll(&mut self) -> Option<OverlayAction> {
        let mut next = self.outbox.pop_front();
        if let (Some(OverlayAction::Send { message, .. }), Some(heartbeat_auth)) =
            (&mut next, &mut self.heartbeat_auth)
        {
            heartbeat_auth.sign(&self.local_id, message);
        }
        if next.is_none() {
            // Release the allocation, because overlay actions come in rare bursts.
            self.outbox = VecDeque::new();
        }
        next
    }

    /// Returns when [`Overlay::handle_timeout`] is next due.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        self.local_pause.due_at()
    }

    /// Returns this bot's parent in the spanning tree, or `None` if it is a root or uses p2p mode.
    #[must_use]
    pub fn parent(&self) -> Option<BotId> {
        self.links
            .iter()
            .find(|state| state.role == Role::Parent)
            .map(|state| state.peer)
    }

    /// Iterates over this bot's neighbours, excluding peers on short-lived discovery links.
    pub fn iter(&self) -> impl Iterator<Item = Neighbour> {
        let neighbours = self.links.iter().filter(|state| state.is_neighbour());
        neighbours.map(|state| Neighbour {
            link: state.link,
            peer: state.peer,
            role: state.role,
            local_role: state.local_role,
        })
    }

    /// Iterates over all linked members, including those on short-lived discovery links.
    pub fn peers(&self) -> impl Iterator<Item = BotId> {
        self.links.iter().map(|state| state.peer)
    }

    /// Returns the overlay root: the elected leader whose id identifies this bot's network
    /// partition.
    ///
    /// Two bots with the same root are connected, or were within the last few minutes.
    #[must_use]
    pub const fn root(&self) -> BotId {
        self.partition.heartbeat.root
    }

    /// Runs all overlay timers that are due and schedules the next wake-up. Timers are skipped for
    /// a short time after the local process resumes from a pause.
    fn run_due_tasks(&mut self) {
        if !self.local_pause.in_pause_grace(self.now) {
            self.check_heartbeat();
            if self.announce_at.is_some_and(|at| at <= self.now) {
                self.announce_position(None);
            }
            self.close_discovery_links();
            if self.eclipse.check_timeout(self.now) {
                debug!("no broadcasts received for unusually long, probing other members");
                self.discovery.discover_now(self.now);
            }
            self.dial_peers();
            self.reconnect();
            self.persist_if_due();
        }
        let due = self.due_at();
        self.local_pause.set_deadline(self.now, due);
    }

    /// Persists the address book if it has changed, at most once per [`PERSIST_INTERVAL`]. An
    /// outdated copy is good enough.
    fn persist_if_due(&mut self) {
        if self.address_book.is_dirty && self.now >= self.persist_at {
            self.address_book.is_dirty = false;
            self.persist_at = self.now + PERSIST_INTERVAL;
            let (key, value) = self.storage_item();
            self.outbox.push_back(OverlayAction::Persist { key, value });
        }
    }

    /// Returns the key and value under which the address book is stored.
    fn storage_item(&self) -> (Bytes, Bytes) {
        (
            Bytes::from_static(address_book::STORAGE_KEY),
            self.address_book.encode(&self.local_id, &self.members),
        )
    }

    /// Consumes the overlay at shutdown, and returns the address book's storage item if it has
    /// unsaved changes.
    pub(crate) fn unsaved_item(&self) -> Option<(Bytes, Bytes)> {
        self.address_book.is_dirty.then(|| self.storage_item())
    }

    /// Adds a contact to the address book, if it belongs to a member other
    /// than this bot.
    fn insert_contact(&mut self, contact: Contact, origin: Origin) {
        if contact.id != self.local_id && self.members.contains(&contact.id) {
            self.address_book.insert(contact, origin, &mut self.random);
        }
    }

    /// Returns the member addresses to send on a new link: this bot's own and, if `with_others` is
    /// set, a sample of other members' (N-2.3).
    fn contacts(&mut self, peer: &BotId, with_others: bool) -> Vec<Contact> {
        let (id, free_slots) = (self.local_id, self.free_slots());
        let local_contact = (!self.addresses.is_empty()).then(|| Contact {
            id,
            addresses: self.addresses.clone(),
            free_slots,
        });
        let others = if with_others {
            self.address_book
                .sample(peer, &self.members, &mut self.random)
        } else {
            Vec::new()
        };
        local_contact.into_iter().chain(others).collect()
    }

    fn send(&mut self, link: LinkId, message: OverlayMessage) {
        self.outbox.push_back(OverlayAction::Send { link, message });
    }

    /// Advances the overlay's clock to `now`, never moving it backwards, and checks whether the
    /// local process was paused in the meantime.
    fn advance_time(&mut self, now: Instant) {
        self.now = self.now.max(now);
        self.local_pause.observe_time(self.now);
    }
}

impl StateMachine for Overlay {
    fn handle_link_up(&mut self, now: Now, link: &OpenLink) {
        self.handle_link_up(
            now.instant,
            link.id,
            link.peer,
            link.is_outbound,
            link.is_pinned,
        );
    }

    fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.handle_link_down(now.instant, link);
    }

    fn wake_at(&self, _: Now) -> Option<Instant> {
        Some(self.wake_at())
    }

    fn handle_timeout(&mut self, now: Now) {
        self.handle_timeout(now.instant);
    }
}

redacted_debug!(Overlay: local_id, links);
