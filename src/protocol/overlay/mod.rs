//! Chooses whom a bot is linked with.
//!
//! In *hub mode* every member has a parent, three spares, and children; in *peer-to-peer mode* some neighbours among equals.
//! Both look around now and then, so that parts of the community that lost each other meet again.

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
use discovery::Discovery;
use eclipse::EclipseDetector;
use heartbeat::HeartbeatAuth;
pub use link_state::Neighbour;
use link_state::OverlayLink;
use local_pause::LocalPauseDetector;
pub use message::{
    Contact, MAX_ADDRESS_LEN, MAX_CONTACTS, MAX_PATH_LEN, OverlayMessage, Position, Role,
    RootHeartbeat, ShortId,
};
use partition::Partition;
use penalty::PenalizedPeers;

use crate::crypto::{CryptoProvider, Random};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::redacted_debug;
use crate::protocol::{OpenLink, StateMachine};
use crate::time::{Instant, Now, UnixMillis};
use crate::util::token_bucket::{Rate, TokenBucket};

/// The address book is stored when a bot has been about for some seconds, then at most every ten minutes.
const FIRST_PERSIST_DELAY: Duration = Duration::from_secs(5);
const PERSIST_INTERVAL: Duration = Duration::from_secs(600);
/// How often a bot says where it is. A neighbour whose place changes all the time makes nobody talk who is further away.
const POSITION_RATE: Rate = Rate {
    per_second: 1,
    burst: 8,
};

/// How members are linked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Topology {
    /// A tree.
    #[default]
    Hub,
    /// A graph without a middle.
    PeerToPeer,
}

/// What the owner wants of this bot's neighbourhood.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct OverlayConfig {
    /// How members are linked; the same in the whole community.
    pub topology: Topology,
    /// Where others can dial this bot; nothing for a client, which accepts nobody.
    pub address: Option<String>,
    /// Most children in hub mode: 8 are usual, 32 for a machine that is made for it.
    pub children: u8,
    /// Whom to dial first, and whom to make room for.
    pub preferred: BTreeSet<BotId>,
}

/// Why a link is to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DisconnectReason {
    /// One of the two only asked its way.
    DiscoveryDone,
    /// There is no room; others were named.
    Full,
    /// The peer keeps live messages back.
    Withholding,
}

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "without it the bot loses its neighbours"]
pub enum OverlayAction {
    /// Open a link, once; [`Overlay::handle_link_up`] or [`Overlay::handle_dial_failed`] says what came of it.
    Dial {
        /// To whom.
        peer: BotId,
        /// Where.
        address: String,
    },
    /// Open one to a member that is long silent, if its card says where it takes links: the address book is small and forgets who does not
    /// answer. So two parts of a community find each other after days apart.
    DialSilent {
        /// Which of the silent ones, counted round and round.
        rotation: usize,
    },
    /// Close a link.
    Close {
        /// Which one.
        link: LinkId,
        /// Why.
        reason: DisconnectReason,
    },
    /// Send a message.
    Send {
        /// To whom.
        link: LinkId,
        /// The message.
        message: OverlayMessage,
    },
    /// Send live messages themselves on this link, or only their names.
    SetEager {
        /// Which one.
        link: LinkId,
        /// Whether the messages themselves.
        is_eager: bool,
    },
    /// Store a record; it need not be durable.
    Persist {
        /// Its name.
        key: Bytes,
        /// Its value.
        value: Bytes,
    },
}

/// One bot's neighbourhood.
pub struct Overlay {
    local_id: BotId,
    config: OverlayConfig,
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
    /// When the last live message spread.
    last_broadcast_at: Option<Instant>,
    /// When to say what could not be said yet.
    announce_at: Option<Instant>,
    persist_at: Instant,
    outbox: VecDeque<OverlayAction>,
    /// Without it beats are not signed, which does in a simulation of thousands.
    heartbeat_auth: Option<HeartbeatAuth>,
}

impl Overlay {
    /// Starts without neighbours. `seed` is 32 random bytes, new ones at each start.
    #[must_use]
    pub fn new(local_id: BotId, config: OverlayConfig, seed: [u8; 32], now: Instant) -> Self {
        let random = Random::derive(&seed, "neighbours");
        Self {
            local_id,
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

    /// The same, which signs its beats and checks those of others, as real ones do.
    #[must_use]
    pub fn with_signing(
        mut self,
        identity: &Identity,
        community: CommunityId,
        crypto: Arc<dyn CryptoProvider>,
    ) -> Self {
        self.heartbeat_auth = Some(HeartbeatAuth::new(identity, community, crypto));
        self
    }

    /// Takes back what [`OverlayAction::Persist`] stored. A damaged record is ignored: others know the addresses, too.
    pub fn restore(&mut self, key: &[u8], value: &Bytes) {
        if key == address_book::STORAGE_KEY {
            self.address_book = AddressBook::decode(&self.local_id, value).unwrap_or_default();
        }
    }

    /// Tells people's time at the start: this bot's beats as a root begin with its minutes, and so above those of earlier lives,
    /// which others remember as silent.
    pub fn init_heartbeat_counter(&mut self, wall: UnixMillis) {
        self.partition
            .raise_counter(u32::try_from(wall.0 / 60_000).unwrap_or_default());
    }

    // ---- what happened ----

    /// Tells that a link to a member is open, whether this bot dialled, and whether the host wants it whatever happens.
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
        self.links.reserve_exact(1);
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

    /// Tells that a live message spread: this bot's own, or another one's.
    pub fn handle_broadcast(&mut self, now: Instant, is_local: bool) {
        self.last_broadcast_at = Some(now);
        if !is_local {
            self.eclipse.handle_broadcast(now);
            self.eclipse
                .due_at()
                .into_iter()
                .for_each(|at| self.local_pause.advance_deadline(at));
        }
    }

    /// Tells whether live messages take their way over a link. As long as they do, it is not closed for want of room.
    pub fn handle_mode_changed(&mut self, link: LinkId, is_eager: bool) {
        let Some(state) = self.links.iter_mut().find(|state| state.link == link) else {
            return;
        };
        state.is_eager = is_eager;
        if is_eager && state.awaits_backlog && !state.is_neighbour() {
            // What was asked for comes, and the visit is soon over.
            self.outbox.push_back(OverlayAction::SetEager {
                link,
                is_eager: false,
            });
        }
    }

    /// Tells that a link is closed.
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

    /// Tells that a member did not answer at its address, or refused.
    pub fn handle_dial_failed(&mut self, now: Instant, peer: BotId) {
        self.advance_time(now);
        self.discovery.finish_dial(&peer);
        self.address_book
            .mark_failed(self.now, &peer, &mut self.random);
        self.run_due_tasks();
    }

    /// Whether the beat in a peer's message, if there is one, is its root's. Look before handing it in.
    pub fn verify(&mut self, message: &OverlayMessage) -> bool {
        self.heartbeat_auth
            .as_mut()
            .is_none_or(|heartbeat_auth| heartbeat_auth.verify(message))
    }

    /// Takes a peer's message, which is [genuine](Self::is_genuine).
    pub fn handle_message(&mut self, now: Instant, link: LinkId, message: OverlayMessage) {
        self.advance_time(now);
        let Some(index) = self.links.iter().position(|state| state.link == link) else {
            return;
        };
        match message {
            OverlayMessage::Position(position) => self.handle_position(index, position),
            OverlayMessage::Role(role) => self.handle_role(index, role),
            OverlayMessage::Refuse => self.handle_refuse(index),
            OverlayMessage::Contacts(contacts) => {
                self.links[index].has_contacts = true;
                let peer = self.links[index].peer;
                contacts
                    .into_iter()
                    .for_each(|contact| self.insert_contact(contact, &peer));
            }
        }
        self.run_due_tasks();
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance_time(now);
        self.run_due_tasks();
    }

    /// Tells how a member can be reached: from its card, an invitation, the owner.
    pub fn add_contact(&mut self, now: Instant, contact: Contact) {
        self.advance_time(now);
        let member = contact.id;
        self.insert_contact(contact, &member);
        self.run_due_tasks();
    }

    /// Tells who is a member now.
    pub fn set_members(&mut self, now: Instant, members: Arc<BTreeSet<BotId>>) {
        self.advance_time(now);
        self.members = members;
        self.address_book.retain_members(&self.members);
        self.partition.retain_members(&self.members);
        self.run_due_tasks();
    }

    /// Most children in hub mode.
    #[must_use]
    pub fn max_children(&self) -> usize {
        self.config.children.into()
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<OverlayAction> {
        let mut next = self.outbox.pop_front();
        if let (Some(OverlayAction::Send { message, .. }), Some(heartbeat_auth)) =
            (&mut next, &mut self.heartbeat_auth)
        {
            heartbeat_auth.sign(&self.local_id, message);
        }
        if next.is_none() {
            // It is rarely needed, and then much at once.
            self.outbox = VecDeque::new();
        }
        next
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        self.local_pause.due_at()
    }

    /// The parent, in hub mode; a bot without one is a root.
    #[must_use]
    pub fn parent(&self) -> Option<BotId> {
        self.links
            .iter()
            .find(|state| state.role == Role::Parent)
            .map(|state| state.peer)
    }

    /// All neighbours who are more than visitors.
    pub fn iter(&self) -> impl Iterator<Item = Neighbour> {
        let neighbours = self.links.iter().filter(|state| state.is_neighbour());
        neighbours.map(
            |OverlayLink {
                 link,
                 peer,
                 role,
                 local_role: serves_as,
                 ..
             }| Neighbour {
                link: *link,
                peer: *peer,
                role: *role,
                local_role: *serves_as,
            },
        )
    }

    /// Everybody who is linked with this bot, visitors too.
    pub fn peers(&self) -> impl Iterator<Item = BotId> {
        self.links.iter().map(|state| state.peer)
    }

    /// Whose neighbourhood it is.
    #[must_use]
    pub const fn local_id(&self) -> BotId {
        self.local_id
    }

    /// The member after whom this part of the community is named: two who name the same one are connected, or were minutes ago.
    #[must_use]
    pub const fn root(&self) -> BotId {
        self.partition.heartbeat.root
    }

    // ---- what every input ends with ----

    fn run_due_tasks(&mut self) {
        if !self.local_pause.in_pause_grace(self.now) {
            self.check_heartbeat();
            if self.announce_at.is_some_and(|at| at <= self.now) {
                self.announce_position(None);
            }
            self.close_discovery_links();
            if self.eclipse.check_timeout(self.now) {
                self.discovery.discover_now(self.now);
            }
            self.dial_peers();
            self.persist_if_due();
        }
        let due = self.due_at();
        self.local_pause.set_deadline(self.now, due);
    }

    /// The book is stored rarely: it changes all the time, and an old one does.
    fn persist_if_due(&mut self) {
        if self.address_book.is_dirty && self.now >= self.persist_at {
            (self.address_book.is_dirty, self.persist_at) = (false, self.now + PERSIST_INTERVAL);
            let (key, value) = self.storage_item();
            self.outbox.push_back(OverlayAction::Persist { key, value });
        }
    }

    fn storage_item(&self) -> (Bytes, Bytes) {
        (
            Bytes::from_static(address_book::STORAGE_KEY),
            self.address_book.encode(&self.local_id, &self.members),
        )
    }

    /// Ends it: a record to be stored, where it learned something since the last one.
    pub fn into_storage_item(self) -> Option<(Bytes, Bytes)> {
        self.address_book.is_dirty.then(|| self.storage_item())
    }

    /// Notes what somebody says of a member, or it of itself.
    fn insert_contact(&mut self, contact: Contact, source: &BotId) {
        if contact.id != self.local_id && self.members.contains(&contact.id) {
            self.address_book.insert(contact, source, &mut self.random);
        }
    }

    /// What a peer is told when its link opens: where this bot is, and to one who came by itself also others.
    fn contacts(&mut self, peer: &BotId, with_others: bool) -> Vec<Contact> {
        let (id, free_slots) = (self.local_id, self.free_slots());
        let local_contact = self.config.address.clone().map(|address| Contact {
            id,
            address,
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
