//! HEADs are signed status reports: every bot knows the newest one of every other, and its age.
//!
//! [`Heads`] is the machine. A member signs what it says of itself (WS2P's HEAD) when that changes and every five minutes; each
//! bot checks it once, keeps the newest, and passes it on along the tree. Neighbours compare what they have, so that nothing
//! stays missing. Whoever is not heard is silent; nobody declares anybody dead. `take.rs` refuses HEADs: it
//! drops most bad ones, and a forged one closes the link.

mod card;
mod cards;
mod clock;
mod compare;
mod events;
mod message;
mod own;
mod peers;
mod state;
mod table;
mod take;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod vectors;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

pub use card::{Card, CardError, CardHash, MAX_CARD, MAX_LISTED, Offer};
use cards::Cards;
use clock::ClockCheck;
pub use events::{ForgedHead, Freshness, HeadAction, HeadEvent, Heard, Seen};
pub use message::{Cut, HeadMessage, HeldHead, MAX_ASKED, MAX_HELD, MAX_PARTS, MAX_TOLD, Told};
use own::Own;
use peers::HeadPeer;
pub use state::{Epoch, HEAD_LEN, Head, HeadState, HeadVersion, RawHead};
use table::{HeardHead, Table};

use crate::crypto::{Crypto, Random, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::brief_debug;
use crate::protocol::{Machine, OpenLink};
use crate::time::{Instant, Now};

/// One bot's part in the HEADs of its community.
pub struct Heads {
    id: BotId,
    community: CommunityId,
    crypto: Arc<dyn Crypto>,
    signer: Box<dyn Signer>,
    random: Random,
    now: Now,
    table: Table,
    own: Own,
    clock: ClockCheck,
    cards: Cards,
    /// Proofs against authors and when they came: at most one of each, and [`take::MAX_PROOFS`].
    proofs: BTreeMap<BotId, ([Head; 2], Instant)>,
    peers: BTreeMap<LinkId, HeadPeer>,
    /// How long new HEADs wait for others to travel with.
    window: Duration,
    /// When those that wait are passed on.
    relay_at: Option<Instant>,
    /// Links that have something to say, until the host is told.
    speaking: BTreeSet<LinkId>,
    writes: u64,
    outbox: VecDeque<HeadAction>,
}

impl Heads {
    /// How long a HEAD waits for others before it is passed on, in hub mode: 20 ms a hop. A window that each HEAD began anew
    /// made the median 3.4 times slower with 1,000 members.
    pub const HUB_WINDOW: Duration = Duration::from_millis(20);

    /// Begins. `seed` is 32 random bytes, new ones at each start; `record` is what was stored last under
    /// [`Heads::RECORD`], if anything was.
    #[must_use]
    pub fn new(
        crypto: Arc<dyn Crypto>,
        identity: &Identity,
        community: CommunityId,
        seed: [u8; 32],
        now: Now,
        record: Option<&Bytes>,
    ) -> Self {
        let id = identity.id();
        let mut heads = Self {
            id,
            community,
            signer: identity.signer(&*crypto),
            crypto,
            random: Random::child(&seed, "heads"),
            now,
            table: Table::default(),
            own: Own::new(&id, now, record),
            clock: ClockCheck::default(),
            cards: Cards::default(),
            proofs: BTreeMap::new(),
            peers: BTreeMap::new(),
            window: Self::HUB_WINDOW,
            relay_at: None,
            speaking: BTreeSet::new(),
            writes: 0,
            outbox: VecDeque::new(),
        };
        heads.store_boot();
        heads
    }

    /// Tells that a link to a member is open, and whether this bot dialled: who dialled asks first whether both have the same.
    pub fn handle_link_up(&mut self, now: Now, link: LinkId, peer: BotId, dialled: bool) {
        self.tell_time(now);
        // Neighbours know each other at once, and a peer learns what it said before, in case it forgot.
        let both = [self.id, peer].map(|member| {
            self.table
                .place(&member)
                .filter(|place| self.table.get(*place).is_some())
        });
        let mut peer = HeadPeer::new(peer, dialled, self.now.instant);
        for place in both.into_iter().flatten() {
            peer.due.insert(place);
            self.speaking.insert(link);
        }
        self.peers.insert(link, peer);
        self.settle();
    }

    /// Tells that a link is closed.
    pub fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.tell_time(now);
        self.peers.remove(&link);
        self.cards.forget_link(link);
        self.settle();
    }

    /// Takes a peer's message, and says what it was worth.
    ///
    /// # Errors
    /// [`ForgedHead`]: close the link.
    pub fn handle_message(
        &mut self,
        now: Now,
        link: LinkId,
        message: HeadMessage,
    ) -> Result<Heard, ForgedHead> {
        self.tell_time(now);
        let heard = if self.peers.contains_key(&link) {
            self.take(link, message)
        } else {
            Ok(Heard::default())
        };
        self.follow_past();
        self.settle();
        heard
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_tick(&mut self, now: Now) {
        self.tell_time(now);
        self.settle();
    }

    /// Tells that this write, and all before it, are durable: only then this bot speaks.
    pub fn persisted(&mut self, now: Now, write: u64) {
        self.tell_time(now);
        self.own.is_durable |= write >= self.writes;
        self.settle();
    }

    /// Tells who the members are, by id, this bot among them.
    pub fn set_members(&mut self, now: Now, epoch: Epoch, members: Arc<[BotId]>) {
        self.tell_time(now);
        let moved = self.table.set_members(members);
        for peer in self.peers.values_mut() {
            for places in [&mut peer.due, &mut peer.fresh] {
                *places = places.iter().filter_map(|place| moved(*place)).collect();
            }
        }
        let table = &self.table;
        self.proofs
            .retain(|member, _| table.place(member).is_some());
        self.own.change(|state| state.epoch = epoch);
        self.drop_cards();
        // What others said of newcomers before this bot knew them is fetched.
        self.compare_soon();
        self.settle();
    }

    /// Tells which way new HEADs go; a link is eager at first.
    pub fn set_eager(&mut self, now: Now, link: LinkId, is_eager: bool) {
        self.tell_time(now);
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.is_eager = is_eager;
        }
        self.settle();
    }

    /// Says where this bot's shared data stand, and whether others confirmed that it has all. The root travels with the next HEAD
    /// and makes none of its own: with everybody's data every bot's state changes, and all would speak at once. So does a doubt;
    /// that it is over is said.
    pub fn set_data(&mut self, now: Now, root: [u8; 16], is_synchronised: bool) {
        self.tell_time(now);
        self.own.state.data = root;
        self.own.state.is_synchronised = is_synchronised;
        self.own.is_changed |= is_synchronised && !self.own.said.is_synchronised;
        self.settle();
    }

    /// Says how many more links this bot takes; others hear at once when it becomes none, or is none no longer.
    pub fn set_free_slots(&mut self, now: Now, free: u8) {
        self.tell_time(now);
        if (free == 0) == (self.own.state.free_slots == 0) {
            self.own.state.free_slots = free;
        } else {
            self.own.change(|state| state.free_slots = free);
        }
        self.settle();
    }

    /// Says what this bot can do, as in the handshake.
    pub fn set_capabilities(&mut self, now: Now, capabilities: u8) {
        self.tell_time(now);
        self.own.change(|state| state.capabilities = capabilities);
        self.settle();
    }

    /// Replaces this bot's card.
    ///
    /// # Errors
    /// [`CardError`]; the old one stays.
    pub fn set_card(&mut self, now: Now, card: &Card) -> Result<(), CardError> {
        self.set_card_bytes(now, card.to_bytes()?);
        Ok(())
    }

    pub(crate) fn set_card_bytes(&mut self, now: Now, card: Bytes) {
        self.tell_time(now);
        self.own.change(|state| state.card = CardHash::of(&card));
        self.cards.insert(card);
        self.settle();
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<HeadAction> {
        self.outbox.pop_front()
    }

    /// The next message for a peer whose link has room. What became old while it waited is not sent.
    pub fn next_message(&mut self, link: LinkId) -> Option<HeadMessage> {
        let peer = self.peers.get_mut(&link)?;
        peer.next(self.now.instant, &self.table, &self.cards)
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        let compare_at = self.peers.values().filter_map(|peer| peer.compare_at).min();
        let own = self.table.place(&self.id).and_then(|_| self.own.wake_at());
        let cards = self.cards.wake_at().filter(|_| !self.peers.is_empty());
        [self.relay_at, compare_at, cards, own, self.clock.wake_at()]
            .into_iter()
            .flatten()
            .min()
    }

    /// All members that were heard, by id, this bot among them once it has spoken.
    pub fn iter(&self) -> impl Iterator<Item = Seen> {
        self.table.iter().map(|(_, entry)| self.seen(entry))
    }

    /// All members, by id.
    #[must_use]
    pub fn members(&self) -> &[BotId] {
        self.table.members()
    }

    /// A member's newest HEAD.
    #[must_use]
    pub fn get(&self, member: &BotId) -> Option<Seen> {
        Some(self.seen(self.table.get(self.table.place(member)?)?))
    }

    /// A member's card, if it has one that is there and can be read.
    #[must_use]
    pub fn card(&self, member: &BotId) -> Option<Card> {
        let entry = self.table.get(self.table.place(member)?)?;
        Card::from_bytes(self.cards.get(&entry.head.state().card)?).ok()
    }

    /// The version of what this bot said last.
    #[must_use]
    pub const fn version(&self) -> HeadVersion {
        self.own.version
    }

    /// What this bot says of itself now.
    #[must_use]
    pub const fn state(&self) -> &HeadState {
        &self.own.state
    }

    fn seen(&self, entry: &HeardHead) -> Seen {
        let age = Duration::from_secs(entry.age_at(self.now.instant).into());
        Seen {
            head: entry.head,
            age,
            hops: entry.step,
            via: entry.via,
        }
    }

    /// The host's clock does not go back; people's may.
    pub(crate) fn tell_time(&mut self, now: Now) {
        self.now = Now {
            instant: self.now.instant.max(now.instant),
            wall: now.wall,
        };
    }

    /// Does what is due, and tells the host who has something to say.
    fn settle(&mut self) {
        self.publish();
        self.relay();
        self.start_comparisons();
        self.ask_for_cards();
        self.check_clock();
        for link in core::mem::take(&mut self.speaking) {
            self.outbox.push_back(HeadAction::HasMessages(link));
        }
    }

    /// Passes on what has waited long enough.
    fn relay(&mut self) {
        if self.relay_at.is_none_or(|at| at > self.now.instant) {
            return;
        }
        self.relay_at = None;
        for (link, peer) in &mut self.peers {
            if !peer.fresh.is_empty() {
                peer.due.append(&mut peer.fresh);
                self.speaking.insert(*link);
            }
        }
    }

    fn ask_for_cards(&mut self) {
        let links: Vec<LinkId> = self.peers.keys().copied().collect();
        for (link, cards) in self.cards.questions(self.now.instant, &links) {
            for cards in cards.chunks(MAX_ASKED) {
                self.say(link, HeadMessage::AskCards(cards.to_vec()));
            }
        }
    }

    /// Drops the cards that no HEAD names any more.
    fn drop_cards(&mut self) {
        let mut named: BTreeSet<CardHash> = self
            .table
            .iter()
            .map(|(_, entry)| entry.head.state().card)
            .collect();
        named.insert(self.own.state.card);
        self.cards.keep(|card| named.contains(card));
    }

    fn say(&mut self, link: LinkId, message: HeadMessage) {
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.say(message);
            self.speaking.insert(link);
        }
    }

    fn notify(&mut self, event: HeadEvent) {
        self.outbox.push_back(HeadAction::Notify(event));
    }
}

impl Machine for Heads {
    fn handle_link_up(&mut self, now: Now, link: &OpenLink) {
        self.handle_link_up(now, link.id, link.peer, link.is_own);
    }

    fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.handle_link_down(now, link);
    }

    fn next_message(&mut self, _: Now, link: LinkId, out: &mut BytesMut) -> bool {
        self.next_message(link)
            .inspect(|message| message.encode(out))
            .is_some()
    }

    fn wake_at(&self, _: Now) -> Option<Instant> {
        self.wake_at()
    }

    fn handle_tick(&mut self, now: Now) {
        self.handle_tick(now);
    }

    fn persisted(&mut self, now: Now, write: u64) {
        self.persisted(now, write);
    }
}

brief_debug!(Heads: id);
