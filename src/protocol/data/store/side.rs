//! The store as a comparison with another bot reads it.

use bytes::Bytes;

use super::Store;
use crate::protocol::data::EntryHeader;
use crate::protocol::data::sync::{Found, SyncSide};
use crate::protocol::data::tree::{Tree, TreeEntry};

impl SyncSide for Store {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn header(&self, entry: &TreeEntry) -> Option<Bytes> {
        Self::header(self, &entry.key).map(|header| header.bytes().clone())
    }

    fn read_first(&self, headers: &[u8]) -> Option<Found> {
        let header = EntryHeader::read_first(headers).ok()?;
        Some(Found {
            entry: self.entry_of(&header),
            header: header.bytes().clone(),
        })
    }
}
