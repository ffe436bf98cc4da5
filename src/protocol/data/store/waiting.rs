//! Genuine entries that are dated in the future, and wait for their time.

use alloc::collections::BTreeMap;

use crate::identity::BotId;
use crate::protocol::data::{EntryHeader, EntryVersion, HeaderHash};

/// Most entries of one author that wait to be taken: whose clock is right has none, and what finds no room comes again with the next
/// synchronisation.
pub const MAX_WAITING: usize = 32;

#[derive(Clone, Debug)]
pub(super) struct Parked {
    pub(super) header: EntryHeader,
    /// Its author has written under this key since: it is not to come back.
    pub(super) is_void: bool,
}

/// What waits, by author, the oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct ParkedEntries(BTreeMap<Ticket, Parked>);

pub(super) type Ticket = (BotId, EntryVersion, HeaderHash);

pub(super) fn ticket(header: &EntryHeader, hash: HeaderHash) -> Ticket {
    (header.author(), header.version(), hash)
}

impl ParkedEntries {
    pub(super) fn has(&self, ticket: &Ticket) -> bool {
        self.0.contains_key(ticket)
    }

    /// Whether there is room for one of this version: the author's oldest stay.
    pub(super) fn has_room(&self, (author, version, _): &Ticket) -> bool {
        self.to_take(author)
            .nth(MAX_WAITING - 1)
            .is_none_or(|(_, last, _)| version < last)
    }

    /// Lets one wait, in a copy of its own; the author's newest goes when there are too many, and is returned.
    pub(super) fn put(&mut self, ticket: Ticket, parked: Parked) -> Option<Ticket> {
        let header = EntryHeader::copied(&parked.header);
        self.0.insert(ticket, Parked { header, ..parked });
        let beyond = self.to_take(&ticket.0).nth(MAX_WAITING).copied();
        beyond.inspect(|beyond| drop(self.0.remove(beyond)))
    }

    /// Those of one author that are to be taken, and not only to be written over: of these there is one for each own key at most.
    fn to_take(&self, author: &BotId) -> impl Iterator<Item = &Ticket> {
        let author = *author;
        let all = self
            .0
            .range((author, EntryVersion(0), HeaderHash([0; 32]))..);
        all.take_while(move |((other, ..), _)| *other == author)
            .filter(|(_, parked)| !parked.is_void)
            .map(|(at, _)| at)
    }

    pub(super) fn take(&mut self, ticket: &Ticket) -> Option<Parked> {
        self.0.remove(ticket)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Ticket, &Parked)> {
        self.0.iter()
    }

    /// Those of one author.
    pub(super) fn of_mut(
        &mut self,
        author: &BotId,
    ) -> impl Iterator<Item = (&Ticket, &mut Parked)> {
        let author = *author;
        let all = self
            .0
            .range_mut((author, EntryVersion(0), HeaderHash([0; 32]))..);
        all.take_while(move |((other, ..), _)| *other == author)
    }
}
