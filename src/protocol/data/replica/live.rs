//! New entries on their way to the neighbours: one queue for all, with a position for each neighbour.

use alloc::collections::VecDeque;

use bytes::Bytes;

use super::message::{DataMessage, PAYLOAD};
use crate::ids::LinkId;
use crate::protocol::data::EntryHeader;

/// Entries that wait for the slowest neighbour: 4,096, some seconds of a busy community. Who falls behind that compares.
const MAX_WAITING: usize = 4_096;
/// Bytes of them: 4 MiB.
const MAX_BYTES: usize = 4 * 1024 * 1024;

#[derive(Debug)]
struct NewEntry {
    header: EntryHeader,
    value: Bytes,
    from: Option<LinkId>,
    /// The write that must be durable before it leaves.
    needs: u64,
}

impl NewEntry {
    fn weight(&self) -> usize {
        self.header.bytes().len() + self.value.len()
    }
}

/// What came a moment ago, in its order.
#[derive(Debug, Default)]
pub(super) struct Updates {
    /// The place of the first item.
    first: u64,
    items: VecDeque<NewEntry>,
    bytes: usize,
}

/// What there is for a neighbour.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outgoing {
    Message(DataMessage),
    /// Nothing new, or nothing that may leave yet.
    Nothing,
    /// Some entries are gone before it had them: it is to be told where this bot's data stand.
    Missed,
}

impl Updates {
    /// Adds an entry for everybody but the neighbour that it came from. A value that is too long for one message is asked for.
    pub(super) fn push(
        &mut self,
        header: EntryHeader,
        value: &Bytes,
        from: Option<LinkId>,
        needs: u64,
    ) {
        let fits = header.bytes().len() + value.len() <= PAYLOAD;
        let item = NewEntry {
            header,
            value: if fits { value.clone() } else { Bytes::new() },
            from,
            needs,
        };
        self.bytes += item.weight();
        self.items.push_back(item);
        while self.items.len() > MAX_WAITING || self.bytes > MAX_BYTES {
            self.drop_first();
        }
    }

    /// The place behind everything.
    pub(super) fn end(&self) -> u64 {
        self.first + self.items.len() as u64
    }

    /// The next entry for a neighbour; its place moves on.
    pub(super) fn next(&self, place: &mut u64, link: LinkId, durable: u64) -> Outgoing {
        if *place < self.first {
            *place = self.first;
            return Outgoing::Missed;
        }
        while let Some(item) = self.at(*place) {
            if item.from != Some(link) {
                if item.needs > durable {
                    return Outgoing::Nothing;
                }
                *place += 1;
                return Outgoing::Message(DataMessage::Entry {
                    header: item.header.bytes().clone(),
                    value: item.value.clone(),
                });
            }
            *place += 1;
        }
        Outgoing::Nothing
    }

    /// Forgets what everybody has: all before this place.
    pub(super) fn forget_before(&mut self, place: u64) {
        while self.first < place && !self.items.is_empty() {
            self.drop_first();
        }
    }

    fn at(&self, place: u64) -> Option<&NewEntry> {
        self.items
            .get(usize::try_from(place.checked_sub(self.first)?).ok()?)
    }

    fn drop_first(&mut self) {
        if let Some(item) = self.items.pop_front() {
            self.bytes -= item.weight();
            self.first += 1;
        }
    }
}
