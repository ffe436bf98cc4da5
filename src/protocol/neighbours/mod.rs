//! Chooses whom a bot is linked with.
//!
//! In *hub mode* every member has a parent, three spares, and children; in *peer-to-peer mode* some neighbours among equals.
//! Both look around now and then, so that parts of the community that lost each other meet again.

mod beats;
mod book;
mod health;
mod message;
mod partition;
mod roles;
mod search;
mod silence;
#[cfg(test)]
mod tests;
mod tie;
mod trust;

use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use beats::Beats;
use book::Book;
use health::NeighbourHealth;
pub use message::{
    Beat, Contact, MAX_ADDRESS, MAX_CONTACTS, MAX_PATH, NeighbourMessage, Position, Role, ShortId,
};
use partition::Partition;
use search::Search;
use silence::SilenceWatch;
pub use tie::Neighbour;
use tie::Tie;
use trust::Shunned;

use crate::crypto::{Crypto, Random};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::brief_debug;
use crate::protocol::{Machine, OpenLink};
use crate::time::{Instant, Now, UnixMillis};
use crate::util::token_bucket::{Budget, Rate};

/// The address book is stored when a bot has been about for some seconds, then at most every ten minutes.
const FIRST_STORE: Duration = Duration::from_secs(5);
const STORE: Duration = Duration::from_secs(600);
/// How often a bot says where it is. A neighbour whose place changes all the time makes nobody talk who is further away.
const TELL: Rate = Rate {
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
pub struct NeighbourConfig {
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
pub enum Parting {
    /// One of the two only asked its way.
    Visit,
    /// There is no room; others were named.
    Full,
    /// The peer keeps live messages back.
    Unreliable,
}

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "without it the bot loses its neighbours"]
pub enum NeighbourAction {
    /// Open a link, once; [`Neighbours::handle_link_up`] or [`Neighbours::handle_dial_failed`] says what came of it.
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
        turn: usize,
    },
    /// Close a link.
    Close {
        /// Which one.
        link: LinkId,
        /// Why.
        why: Parting,
    },
    /// Send a message.
    Send {
        /// To whom.
        link: LinkId,
        /// The message.
        message: NeighbourMessage,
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
pub struct Neighbours {
    own: BotId,
    config: NeighbourConfig,
    now: Instant,
    random: Random,
    members: Arc<BTreeSet<BotId>>,
    ties: Vec<Tie>,
    partition: Partition,
    book: Book,
    search: Search,
    health: NeighbourHealth,
    shunned: Shunned,
    silence: SilenceWatch,
    telling: Budget,
    /// When the last live message spread.
    live_at: Option<Instant>,
    /// When to say what could not be said yet.
    tell_at: Option<Instant>,
    store_at: Instant,
    outbox: VecDeque<NeighbourAction>,
    /// Without it beats are not signed, which does in a simulation of thousands.
    beats: Option<Beats>,
}

impl Neighbours {
    /// Starts without neighbours. `seed` is 32 random bytes, new ones at each start.
    #[must_use]
    pub fn new(own: BotId, config: NeighbourConfig, seed: [u8; 32], now: Instant) -> Self {
        let random = Random::child(&seed, "neighbours");
        Self {
            own,
            config,
            now,
            members: Arc::default(),
            ties: Vec::new(),
            partition: Partition::new(own, now),
            book: Book::default(),
            search: Search::new(now, &own),
            health: NeighbourHealth::default(),
            shunned: Shunned::default(),
            silence: SilenceWatch::default(),
            telling: Budget::new(TELL, now),
            live_at: None,
            tell_at: None,
            store_at: now + FIRST_STORE,
            random,
            outbox: VecDeque::new(),
            beats: None,
        }
    }

    /// The same, which signs its beats and checks those of others, as real ones do.
    #[must_use]
    pub fn signing(
        mut self,
        identity: &Identity,
        community: CommunityId,
        crypto: Arc<dyn Crypto>,
    ) -> Self {
        self.beats = Some(Beats::new(identity, community, crypto));
        self
    }

    /// Takes back what [`NeighbourAction::Persist`] stored. A damaged record is ignored: others know the addresses, too.
    pub fn restore(&mut self, key: &[u8], value: &Bytes) {
        if key == book::KEY {
            self.book = Book::from_record(&self.own, value).unwrap_or_default();
        }
    }

    /// Tells people's time at the start: this bot's beats as a root begin with its minutes, and so above those of earlier lives,
    /// which others remember as silent.
    pub fn outdo_past(&mut self, wall: UnixMillis) {
        self.partition
            .remember(u32::try_from(wall.0 / 60_000).unwrap_or_default());
    }

    // ---- what happened ----

    /// Tells that a link to a member is open, whether this bot dialled, and whether the host wants it whatever happens.
    pub fn handle_link_up(
        &mut self,
        now: Instant,
        link: LinkId,
        peer: BotId,
        is_own: bool,
        is_fixed: bool,
    ) {
        self.tell_time(now);
        self.search.note_end(&peer);
        self.book.note_answer(&peer, is_own);
        if is_own {
            let has_question = self.silence.ask(self.now);
            self.search
                .note_visit(self.now, has_question, &mut self.random);
        }
        self.ties.reserve_exact(1);
        self.ties.push(Tie {
            link,
            peer,
            is_own,
            is_fixed,
            role: Role::Guest,
            serves_as: Role::Guest,
            place: None,
            told: false,
            is_awaited: false,
            has_agreed: false,
            is_eager: true,
            is_parting: false,
            since: self.now,
        });
        self.send(link, NeighbourMessage::Place(self.place()));
        let contacts = self.contacts(&peer, !is_own);
        self.send(link, NeighbourMessage::Contacts(contacts));
        self.settle();
    }

    /// Tells that a live message spread: this bot's own, or another one's.
    pub fn note_live(&mut self, now: Instant, is_own: bool) {
        self.live_at = Some(now);
        if !is_own {
            self.silence.end(now);
            self.silence
                .due_at()
                .into_iter()
                .for_each(|at| self.health.hasten(at));
        }
    }

    /// Tells whether live messages take their way over a link. As long as they do, it is not closed for want of room.
    pub fn note_eager(&mut self, link: LinkId, is_eager: bool) {
        let Some(tie) = self.ties.iter_mut().find(|tie| tie.link == link) else {
            return;
        };
        tie.is_eager = is_eager;
        if is_eager && tie.is_awaited && !tie.is_kept() {
            // What was asked for comes, and the visit is soon over.
            self.outbox.push_back(NeighbourAction::SetEager {
                link,
                is_eager: false,
            });
        }
    }

    /// Tells that a link is closed.
    pub fn handle_link_down(&mut self, now: Instant, link: LinkId) {
        self.tell_time(now);
        let Some(at) = self.ties.iter().position(|tie| tie.link == link) else {
            return;
        };
        let tie = self.ties.remove(at);
        self.ties.shrink_to_fit();
        if tie.is_kept() {
            self.search.hurry(self.now);
        }
        if tie.role == Role::Parent {
            self.replace_parent();
        }
        self.settle();
    }

    /// Tells that a member did not answer at its address, or refused.
    pub fn handle_dial_failed(&mut self, now: Instant, peer: BotId) {
        self.tell_time(now);
        self.search.note_end(&peer);
        self.book.note_failure(self.now, &peer, &mut self.random);
        self.settle();
    }

    /// Whether the beat in a peer's message, if there is one, is its root's. Look before handing it in.
    pub fn is_genuine(&mut self, message: &NeighbourMessage) -> bool {
        self.beats
            .as_mut()
            .is_none_or(|beats| beats.are_genuine(message))
    }

    /// Takes a peer's message, which is [genuine](Self::is_genuine).
    pub fn handle_message(&mut self, now: Instant, link: LinkId, message: NeighbourMessage) {
        self.tell_time(now);
        let Some(at) = self.ties.iter().position(|tie| tie.link == link) else {
            return;
        };
        match message {
            NeighbourMessage::Place(place) => self.hear_place(at, place),
            NeighbourMessage::Role(role) => self.hear_role(at, role),
            NeighbourMessage::Refuse => self.hear_refusal(at),
            NeighbourMessage::Contacts(contacts) => {
                self.ties[at].told = true;
                let peer = self.ties[at].peer;
                contacts
                    .into_iter()
                    .for_each(|contact| self.note(contact, &peer));
            }
        }
        self.settle();
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_tick(&mut self, now: Instant) {
        self.tell_time(now);
        self.settle();
    }

    /// Tells how a member can be reached: from its card, an invitation, the owner.
    pub fn learn(&mut self, now: Instant, contact: Contact) {
        self.tell_time(now);
        let member = contact.id;
        self.note(contact, &member);
        self.settle();
    }

    /// Tells who is a member now.
    pub fn set_members(&mut self, now: Instant, members: Arc<BTreeSet<BotId>>) {
        self.tell_time(now);
        self.members = members;
        self.book.retain_members(&self.members);
        self.partition.retain_members(&self.members);
        self.settle();
    }

    /// Most children in hub mode.
    #[must_use]
    pub fn children(&self) -> usize {
        self.config.children.into()
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<NeighbourAction> {
        let mut next = self.outbox.pop_front();
        if let (Some(NeighbourAction::Send { message, .. }), Some(beats)) =
            (&mut next, &mut self.beats)
        {
            beats.sign(&self.own, message);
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
        self.health.due_at()
    }

    /// The parent, in hub mode; a bot without one is a root.
    #[must_use]
    pub fn parent(&self) -> Option<BotId> {
        self.ties
            .iter()
            .find(|tie| tie.role == Role::Parent)
            .map(|tie| tie.peer)
    }

    /// All neighbours who are more than visitors.
    pub fn iter(&self) -> impl Iterator<Item = Neighbour> {
        let kept = self.ties.iter().filter(|tie| tie.is_kept());
        kept.map(
            |Tie {
                 link,
                 peer,
                 role,
                 serves_as,
                 ..
             }| Neighbour {
                link: *link,
                peer: *peer,
                role: *role,
                serves_as: *serves_as,
            },
        )
    }

    /// Everybody who is linked with this bot, visitors too.
    pub fn peers(&self) -> impl Iterator<Item = BotId> {
        self.ties.iter().map(|tie| tie.peer)
    }

    /// Whose neighbourhood it is.
    #[must_use]
    pub const fn own(&self) -> BotId {
        self.own
    }

    /// The member after whom this part of the community is named: two who name the same one are connected, or were minutes ago.
    #[must_use]
    pub const fn root(&self) -> BotId {
        self.partition.beat.root
    }

    // ---- what every input ends with ----

    fn settle(&mut self) {
        if !self.health.is_dazed(self.now) {
            self.beat();
            if self.tell_at.is_some_and(|at| at <= self.now) {
                self.tell_place(None);
            }
            self.part();
            if self.silence.begins(self.now) {
                self.search.visit_now(self.now);
            }
            self.search();
            self.store();
        }
        let due = self.due_at();
        self.health.set_due(self.now, due);
    }

    /// The book is stored rarely: it changes all the time, and an old one does.
    fn store(&mut self) {
        if self.book.is_new && self.now >= self.store_at {
            (self.book.is_new, self.store_at) = (false, self.now + STORE);
            let (key, value) = self.record();
            self.outbox
                .push_back(NeighbourAction::Persist { key, value });
        }
    }

    fn record(&self) -> (Bytes, Bytes) {
        (
            Bytes::from_static(book::KEY),
            self.book.to_record(&self.own, &self.members),
        )
    }

    /// Ends it: a record to be stored, where it learned something since the last one.
    pub fn into_record(self) -> Option<(Bytes, Bytes)> {
        self.book.is_new.then(|| self.record())
    }

    /// Notes what somebody says of a member, or it of itself.
    fn note(&mut self, contact: Contact, by: &BotId) {
        if contact.id != self.own && self.members.contains(&contact.id) {
            self.book.learn(contact, by, &mut self.random);
        }
    }

    /// What a peer is told when its link opens: where this bot is, and to one who came by itself also others.
    fn contacts(&mut self, peer: &BotId, with_others: bool) -> Vec<Contact> {
        let (id, free) = (self.own, self.free());
        let own = self
            .config
            .address
            .clone()
            .map(|address| Contact { id, address, free });
        let others = if with_others {
            self.book.some(peer, &self.members, &mut self.random)
        } else {
            Vec::new()
        };
        own.into_iter().chain(others).collect()
    }

    fn send(&mut self, link: LinkId, message: NeighbourMessage) {
        self.outbox
            .push_back(NeighbourAction::Send { link, message });
    }

    fn tell_time(&mut self, now: Instant) {
        self.now = self.now.max(now);
        self.health.note_time(self.now);
    }
}

impl Machine for Neighbours {
    fn handle_link_up(&mut self, now: Now, link: &OpenLink) {
        self.handle_link_up(now.instant, link.id, link.peer, link.is_own, link.is_fixed);
    }

    fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.handle_link_down(now.instant, link);
    }

    fn wake_at(&self, _: Now) -> Option<Instant> {
        Some(self.wake_at())
    }

    fn handle_tick(&mut self, now: Now) {
        self.handle_tick(now.instant);
    }
}

brief_debug!(Neighbours: own, ties);
