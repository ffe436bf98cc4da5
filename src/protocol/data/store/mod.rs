//! What one bot holds of the community's data: a set of signed entries that comes out the same in whatever order they arrive.
//!
//! Which entries are in the tree follows from those that were seen and the members alone: of each author and key the newest; of each
//! author and namespace what is above its floor, and of that at most twice its budget, those with the smallest places. Only its author's
//! word ends an entry.

mod events;
mod floor;
mod index;
mod log;
mod order;
mod read;
mod records;
mod side;
#[cfg(test)]
mod tests;
mod waiting;
mod write;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use events::{By, Reading, StoreAction, StoreEvent, Verdict, Why, WriteError};
pub use waiting::MAX_WAITING;

use self::index::EntryIndex;
use self::log::ChangeLog;
use self::waiting::{Parked, ParkedEntries, ticket};
use super::clock::{NEVER, is_ahead};
use super::header::{EntryHeader, Places, Value};
use super::ids::{EntryVersion, KeyId};
use super::namespace::{FLOOR, MemberStanding, Members, Mode, Namespaces, Space};
use super::tree::{Insertion, Root, Tree, TreeEntry};
use crate::crypto::{Crypto, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::macros::brief_debug;
use crate::time::UnixMillis;

/// How long after its time a former member's entries count: as long as it takes until everybody knows that it left. It could give
/// them an earlier time anyway.
pub const MAX_LEAVING_MS: u64 = 24 * 60 * 60 * 1000;

/// One bot's copy of what its community shares.
///
/// Everything that a call brings about comes out of [`Store::poll`], in order.
pub struct Store {
    own: BotId,
    community: CommunityId,
    crypto: Arc<dyn Crypto>,
    signer: Box<dyn Signer>,
    members: Members,
    index: EntryIndex,
    tree: Tree,
    log: ChangeLog,
    /// The newest versions: this bot's own, and the others'.
    newest: [EntryVersion; 2],
    /// The last version that this bot gave: the newest may be one of a clock that was wrong.
    issued: EntryVersion,
    parked: ParkedEntries,
    overrides: BTreeMap<records::OverrideName, Option<Value>>,
    /// Own writes: since when they are counted, and how many.
    writes: BTreeMap<Space, (UnixMillis, u32)>,
    /// When this bot last forgot what is over.
    tidied: UnixMillis,
    /// What ended up to this time was told.
    expired_to: UnixMillis,
    outbox: VecDeque<StoreAction>,
}

impl Store {
    /// An empty store.
    #[must_use]
    pub fn new(
        crypto: Arc<dyn Crypto>,
        identity: &Identity,
        community: CommunityId,
        namespaces: Namespaces,
    ) -> Self {
        Self {
            own: identity.id(),
            community,
            signer: identity.signer(&*crypto),
            crypto,
            members: Members::default(),
            index: EntryIndex::new(Places::new(&community), namespaces),
            tree: Tree::new(sketch_seed(&community)),
            log: ChangeLog::default(),
            newest: [EntryVersion::default(); 2],
            issued: EntryVersion::default(),
            parked: ParkedEntries::default(),
            overrides: BTreeMap::new(),
            writes: BTreeMap::new(),
            tidied: UnixMillis(0),
            expired_to: UnixMillis(0),
            outbox: VecDeque::new(),
        }
    }

    /// Says who may write from now on. What no longer counts leaves the store.
    pub fn set_members(&mut self, members: Members) {
        self.members = members;
        let mut lapsed: BTreeMap<BotId, u32> = BTreeMap::new();
        let places: Vec<KeyId> = (self.index.iter())
            .filter(|kept| !self.counts(&kept.author(), kept.version()))
            .map(|kept| {
                *lapsed.entry(kept.author()).or_default() += 1;
                self.index.places.of(kept)
            })
            .collect();
        for place in places {
            // The record stays: a list may be wrong for a day, and a member that was put out may come back.
            if self.tree.remove(&place).is_some() {
                self.index.take(&place);
            }
        }
        for (author, entries) in lapsed {
            self.notify(StoreEvent::Lapsed { author, entries });
        }
    }

    /// Says what this bot makes of a namespace.
    pub fn set_mode(&mut self, namespace: &str, mode: Mode) {
        self.index.namespaces.set_mode(namespace, mode);
    }

    /// Takes an entry that somebody sent.
    pub fn merge(&mut self, now: UnixMillis, header: &EntryHeader) -> Verdict {
        let Some(space) = self.judge(header) else {
            return Verdict::Refused;
        };
        let entry = self.entry_of(header);
        let old = self.tree.get(&entry.key);
        if old == Some(entry) {
            return Verdict::Known;
        }
        let is_older =
            old.is_some_and(|old| (old.version, old.header) > (entry.version, entry.header));
        if is_older || self.is_below(space, &header.author(), entry.version) {
            return Verdict::Older;
        }
        if header.author() == self.own && self.is_void(header) {
            // The others may take it, or have taken it: this bot says again what holds, once that is newer.
            if !is_ahead(now, entry.version) && self.is_genuine(header) {
                self.say_again(now, header);
            }
            return Verdict::Older;
        }
        if is_ahead(now, entry.version) {
            return self.make_wait(header, &entry);
        }
        if old.is_none() && !self.has_room(space, &entry.key, &header.author()) {
            return Verdict::Refused;
        }
        if !self.is_genuine(header) {
            return Verdict::Forged;
        }
        self.put(space, header, entry);
        if self.index.namespaces.declared(space).mode != Mode::Ignore {
            self.notify(StoreEvent::Changed(header.clone()));
        }
        if old.is_some() {
            Verdict::Replaced
        } else {
            Verdict::New
        }
    }

    /// Does what is due: entries that waited for their time are taken, others expire.
    pub fn handle_tick(&mut self, now: UnixMillis) {
        self.follow_clock(now);
        let due: Vec<_> = (self.parked.iter())
            .filter(|((_, version, _), _)| !is_ahead(now, *version))
            .collect();
        let mut due: Vec<_> = due.into_iter().map(|(ticket, _)| *ticket).collect();
        due.sort_unstable_by_key(|(_, version, hash)| (*version, *hash));
        for ticket in due {
            if let Some(parked) = self.unpark(&ticket) {
                self.release(now, &parked);
            }
        }
        self.expire(now);
    }

    /// When [`Store::handle_tick`] has something to do next.
    #[must_use]
    pub fn wake_at(&self) -> Option<UnixMillis> {
        let due = self
            .parked
            .iter()
            .map(|((_, version, _), _)| UnixMillis(version.time().0 - super::clock::MAX_AHEAD_MS));
        due.chain(self.index.next_end(self.expired_to)).min()
    }

    /// The next thing to do, in order.
    pub fn poll(&mut self) -> Option<StoreAction> {
        self.outbox.pop_front()
    }

    /// How many entries there are, deleted ones among them.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tree.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tree.is_empty()
    }

    /// The hash of all entries: two bots that hold the same have the same.
    pub fn root(&mut self) -> Root {
        self.tree.root()
    }

    /// What the root was with nothing newer than `cut`; nothing when that is too many changes ago.
    pub fn root_at(&mut self, cut: EntryVersion) -> Option<Root> {
        let undo = self.log.undo(cut)?;
        Some(if undo.is_empty() {
            self.tree.root()
        } else {
            self.tree.root_if(&undo)
        })
    }

    /// The newest version that was taken.
    #[must_use]
    pub fn newest(&self) -> EntryVersion {
        self.newest[0].max(self.newest[1])
    }

    /// What the tree has for a header.
    #[must_use]
    pub fn entry_of(&self, header: &EntryHeader) -> TreeEntry {
        TreeEntry {
            key: self.index.places.of(header),
            version: header.version(),
            header: header.hash(&self.community),
        }
    }

    /// The header that lies on a place.
    #[must_use]
    pub fn header(&self, place: &KeyId) -> Option<EntryHeader> {
        self.index.find(place).map(EntryHeader::copied)
    }

    // ---- what may be here ----

    /// The cheapest tests, which need nothing but the header and who is a member.
    fn judge(&self, header: &EntryHeader) -> Option<Space> {
        let space = self.index.namespaces.find(header.namespace())?;
        let is_known =
            || self.index.namespaces.find(header.key()).is_some() && header.key() != FLOOR;
        let is_floor = || floor::floor(header).is_some() && is_known();
        let may_be = header.version() < NEVER
            && self.counts(&header.author(), header.version())
            && (header.namespace() != FLOOR || is_floor());
        may_be.then_some(space)
    }

    fn counts(&self, author: &BotId, version: EntryVersion) -> bool {
        match self.members.standing(author) {
            MemberStanding::Member => true,
            MemberStanding::Former { until } => {
                version.time().0 <= until.0.saturating_add(MAX_LEAVING_MS)
            }
            MemberStanding::Unknown => false,
        }
    }

    fn is_genuine(&self, header: &EntryHeader) -> bool {
        header.is_genuine(&self.community, &*self.crypto)
    }

    /// Whether a new place of this author may be taken: the smallest ones may, so that all bots agree.
    fn has_room(&mut self, space: Space, place: &KeyId, author: &BotId) -> bool {
        self.index.share(space, author).entries < self.index.namespaces.most(space)
            || self
                .index
                .last_place(space, author)
                .is_some_and(|last| *place < last)
    }

    // ---- changes ----

    /// Takes an entry whose signature was checked, and lets go what its arrival makes superfluous.
    fn put(&mut self, space: Space, header: &EntryHeader, entry: TreeEntry) {
        let old = match self.tree.insert(entry) {
            Insertion::New => None,
            Insertion::Replaced(old) => Some(old),
            // What is there is ahead of time: for the others it never was.
            Insertion::Kept => {
                self.tree.remove(&entry.key);
                self.tree.insert(entry);
                None
            }
        };
        self.log.note(entry.version, entry.key, old);
        self.index.put(&entry.key, space, header);
        self.write_entry(&entry.key, header);
        let newest = &mut self.newest[usize::from(header.author() != self.own)];
        *newest = (*newest).max(entry.version);
        self.cut_share(space, &header.author(), Some(entry.version));
        if header.namespace() == FLOOR
            && let Some(space) = self.index.namespaces.find(header.key())
        {
            self.clear_below(space, &header.author(), Some(entry.version));
        }
    }

    /// Takes away what an author has in a namespace beyond twice its budget.
    fn cut_share(&mut self, space: Space, author: &BotId, cause: Option<EntryVersion>) {
        while self.index.share(space, author).entries > self.index.namespaces.most(space)
            && let Some(last) = self.index.last_place(space, author)
        {
            self.remove(&last, cause);
        }
    }

    /// Takes an entry away because of a newer one, or for a reason that has no version.
    fn remove(&mut self, place: &KeyId, cause: Option<EntryVersion>) {
        if let Some(old) = self.tree.remove(place) {
            if let Some(version) = cause {
                self.log.note(version, old.key, Some(old));
            }
            self.index.take(place);
            self.forget_entry(place);
        }
    }

    fn notify(&mut self, event: StoreEvent) {
        self.outbox.push_back(StoreAction::Notify(event));
    }

    // ---- what waits ----

    fn make_wait(&mut self, header: &EntryHeader, entry: &TreeEntry) -> Verdict {
        if header.namespace() == FLOOR {
            return Verdict::Refused;
        }
        let ticket = ticket(header, entry.header);
        if self.parked.has(&ticket) || !self.parked.has_room(&ticket) {
            return Verdict::Parked;
        }
        if !self.is_genuine(header) {
            return Verdict::Forged;
        }
        self.park(
            ticket,
            Parked {
                header: header.clone(),
                is_void: false,
            },
        );
        self.notify(StoreEvent::Parked(header.clone()));
        Verdict::Parked
    }

    /// An entry's time has come.
    fn release(&mut self, now: UnixMillis, parked: &Parked) {
        if parked.is_void {
            return self.say_again(now, &parked.header);
        }
        if matches!(
            self.merge(now, &parked.header),
            Verdict::New | Verdict::Replaced
        ) {
            self.notify(StoreEvent::Released(parked.header.clone()));
        }
    }

    fn expire(&mut self, now: UnixMillis) {
        // What ended before the start was never in effect in this run.
        let since = if self.expired_to == UnixMillis(0) {
            now
        } else {
            self.expired_to
        };
        let expired: Vec<EntryHeader> = self
            .index
            .ended_between(since, now)
            .map(EntryHeader::copied)
            .collect();
        self.expired_to = now.max(since);
        expired
            .into_iter()
            .for_each(|header| self.notify(StoreEvent::Expired(header)));
    }
}

/// Members of one community compare their sketches, so they make them with one key.
fn sketch_seed(community: &CommunityId) -> [u8; 32] {
    blake3::derive_key("interbot data sketch 1", community.as_bytes())
}

brief_debug!(Store: own, len());
