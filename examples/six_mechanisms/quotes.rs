//! A table with one quote per topic, in which the latest write wins.
//!
//! The quotes are not signed, so every member can replace any of them, and add any number.

use std::collections::BTreeMap;

use interbot::bytes::{Buf, BufMut, Bytes};
use interbot::merkle::{
    EntryHash, EntryVersion, ReceivedEntry, Root, SyncStore, Tree, TreeEntry, TreeKey,
};

/// The maximum length of a topic or a text, in bytes.
pub(crate) const MAX_TEXT_LEN: usize = u8::MAX as usize;

pub(crate) struct Quotes {
    tree: Tree,
    /// The payload of each entry of the tree.
    payloads: BTreeMap<TreeKey, Bytes>,
}

impl Quotes {
    /// Creates an empty table. All bots must use the same `seed`.
    pub(crate) fn new(seed: [u8; 32]) -> Self {
        Self {
            tree: Tree::new(seed),
            payloads: BTreeMap::new(),
        }
    }

    pub(crate) fn root(&mut self) -> Root {
        self.tree.root()
    }

    pub(crate) fn get(&self, topic: &str) -> Option<String> {
        let mut payload = &self.payloads.get(&key_of(topic))?[..];
        Some(Quote::decode(&mut payload)?.text.to_owned())
    }

    /// Replaces the quote on `topic`. Both strings must have at most [`MAX_TEXT_LEN`] bytes.
    pub(crate) fn put(&mut self, topic: &str, text: &str) {
        let previous = self.tree.get(&key_of(topic));
        let version = previous.map_or(1, |entry| entry.version.0.saturating_add(1));
        let quote = Quote {
            version,
            topic,
            text,
        };
        let payload = quote.encode();
        self.insert(quote.tree_entry(&payload), payload);
    }

    pub(crate) fn merge(&mut self, entries: Vec<ReceivedEntry>) {
        for received in entries {
            self.insert(received.entry, received.payload);
        }
    }

    fn insert(&mut self, entry: TreeEntry, payload: Bytes) {
        // The tree decides which version of a key wins, and the payloads follow it.
        self.tree.insert(entry);
        if self.tree.get(&entry.key) == Some(entry) {
            self.payloads.insert(entry.key, payload);
        }
    }
}

impl SyncStore for Quotes {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Bytes {
        self.payloads[&entry.key].clone()
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        let mut rest = bytes;
        let quote = Quote::decode(&mut rest)?;
        let payload = Bytes::copy_from_slice(&bytes[..bytes.len() - rest.len()]);
        let entry = quote.tree_entry(&payload);
        Some(ReceivedEntry { entry, payload })
    }
}

/// A row of the table. Its payload is the version, and then each string after its length.
struct Quote<'a> {
    version: u64,
    topic: &'a str,
    text: &'a str,
}

impl<'a> Quote<'a> {
    fn encode(&self) -> Bytes {
        let mut payload = Vec::new();
        payload.put_u64(self.version);
        for string in [self.topic, self.text] {
            payload.put_u8(u8::try_from(string.len()).expect("the caller has checked the length"));
            payload.put_slice(string.as_bytes());
        }
        payload.into()
    }

    /// Decodes one quote, and advances `bytes` past it.
    fn decode(bytes: &mut &'a [u8]) -> Option<Self> {
        Some(Self {
            version: bytes.try_get_u64().ok()?,
            topic: decode_string(bytes)?,
            text: decode_string(bytes)?,
        })
    }

    fn tree_entry(&self, payload: &[u8]) -> TreeEntry {
        TreeEntry {
            key: key_of(self.topic),
            version: EntryVersion(self.version),
            hash: EntryHash(blake3::hash(payload).into()),
        }
    }
}

fn decode_string<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let len = usize::from(bytes.try_get_u8().ok()?);
    str::from_utf8(bytes.split_off(..len)?).ok()
}

fn key_of(topic: &str) -> TreeKey {
    TreeKey(blake3::hash(topic.as_bytes()).into())
}
