//! Reads somebody's tree from left to right, whatever its shape, and says which nodes to ask for.
//!
//! A node never changes under its hash. So what was read with all below it is known by its hash alone, and a new root costs the nodes
//! that changed.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;

use bytes::Bytes;

use super::tree::{BlogHash, BlogPost, children};

/// Most nodes that are remembered of one peer, and most steps still to be made in its tree: 20 MB each at worst. Enough for a
/// message every five minutes of two years.
pub(super) const MAX_NODES: usize = 1 << 18;
/// Most bytes of messages that are taken of one peer, so that nobody fills the host's disk.
const MAX_POST_BYTES: usize = 256 << 20;
/// Most bytes of nodes that came before their turn or are being read. Half of them are for those that came early.
const MAX_HELD_BYTES: usize = 16 << 20;
/// How many nodes ahead are looked at for some to ask for. One that is lost holds up the reading for seconds, and meanwhile so many
/// others can come.
const LOOK_AHEAD: usize = 1_024;
/// The first byte of a record that names what was read, in place of a type of node.
const READ: u8 = 255;

#[derive(Debug)]
enum TreeNodeState {
    Asked,
    /// It came, and its turn has not, or what is below it is being read.
    Held(Box<[u8]>),
    /// What is below it is being read, and there is no room to hold it.
    Open,
    /// It was read, with all below it.
    Read {
        is_post: bool,
    },
}

#[derive(Clone, Copy, Debug)]
enum WalkStep {
    Visit(BlogHash),
    /// All below it was visited.
    Leave(BlogHash),
}

/// What the reader came past.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Visited {
    Post(BlogHash, BlogPost),
    /// An inner node, or one that says nothing to this edition.
    Other,
}

/// A tree has more than [`MAX_NODES`] or [`MAX_POST_BYTES`].
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TooLarge;

#[derive(Debug, Default)]
pub(super) struct TreeReader {
    nodes: BTreeMap<BlogHash, TreeNodeState>,
    /// What is still to be done, the next at the end. No recursion: some trees are as deep as they have messages.
    steps: Vec<WalkStep>,
    pub(super) held_bytes: usize,
    post_bytes: usize,
}

impl TreeReader {
    /// Takes back what was to be kept.
    pub(super) fn restore(&mut self, record: &[u8]) {
        let (hash, is_post) = match record {
            [READ, hash @ ..] if hash.len() == 32 => {
                (BlogHash(hash.try_into().unwrap_or_default()), false)
            }
            _ => (BlogHash::of(record), true),
        };
        self.post_bytes += if is_post { record.len() } else { 0 };
        self.nodes.insert(hash, TreeNodeState::Read { is_post });
    }

    /// Whether all of this tree was read.
    pub(super) fn has_read(&self, root: &BlogHash) -> bool {
        *root == BlogHash::EMPTY || matches!(self.nodes.get(root), Some(TreeNodeState::Read { .. }))
    }

    pub(super) fn is_done(&self) -> bool {
        self.steps.is_empty()
    }

    /// Begins at this root, and keeps what is there.
    pub(super) fn start(&mut self, root: BlogHash) {
        self.steps.clear();
        if self.has_read(&root) {
            return;
        }
        // Groups of messages can be read again; a message that was forgotten would be told again.
        let is_full = self.nodes.len() > MAX_NODES / 2;
        self.nodes.retain(|_, node| match node {
            TreeNodeState::Open => false,
            TreeNodeState::Read { is_post } => *is_post || !is_full,
            TreeNodeState::Asked | TreeNodeState::Held(_) => true,
        });
        if self.held_bytes > MAX_HELD_BYTES / 2 {
            self.drop_held();
        }
        // Nobody has a node for nothing.
        self.nodes
            .insert(BlogHash::EMPTY, TreeNodeState::Read { is_post: true });
        self.steps.push(WalkStep::Visit(root));
    }

    /// Takes a node whose hash was checked; others than those asked for are ignored.
    pub(super) fn take(&mut self, hash: BlogHash, value: &[u8]) {
        if let Some(node @ TreeNodeState::Asked) = self.nodes.get_mut(&hash) {
            self.held_bytes += value.len();
            *node = TreeNodeState::Held(value.into());
        }
    }

    /// Forgets that a node was asked for: it does not come.
    pub(super) fn give_up(&mut self, hash: &BlogHash) {
        if let Some(TreeNodeState::Asked) = self.nodes.get(hash) {
            self.nodes.remove(hash);
        }
    }

    /// Goes on to the next node that was not read before, as far as nodes are there. The record is to be kept.
    pub(super) fn next(&mut self) -> Result<Option<(Visited, Bytes)>, TooLarge> {
        while let Some(step) = self.steps.last().copied() {
            if self.steps.len().max(self.nodes.len()) > MAX_NODES
                || self.post_bytes > MAX_POST_BYTES
            {
                self.steps.clear();
                self.drop_held();
                return Err(TooLarge);
            }
            let hash = match step {
                WalkStep::Visit(hash) => hash,
                WalkStep::Leave(hash) => {
                    self.steps.pop();
                    if let Some(TreeNodeState::Held(value)) = self
                        .nodes
                        .insert(hash, TreeNodeState::Read { is_post: false })
                    {
                        self.held_bytes -= value.len();
                    }
                    return Ok(Some(passed(hash)));
                }
            };
            let node = match self.nodes.get_mut(&hash) {
                Some(node @ (TreeNodeState::Held(_) | TreeNodeState::Read { .. })) => node,
                _ => return Ok(None),
            };
            self.steps.pop();
            let TreeNodeState::Held(value) = node else {
                continue;
            };
            if let Some(children) = children(value) {
                self.steps.push(WalkStep::Leave(hash));
                self.steps.extend(
                    children
                        .iter()
                        .rev()
                        .map(|child| WalkStep::Visit(BlogHash(*child))),
                );
                if self.held_bytes > MAX_HELD_BYTES {
                    self.held_bytes -= value.len();
                    *node = TreeNodeState::Open;
                }
                continue;
            }
            let record = Bytes::from(core::mem::take(value));
            self.held_bytes -= record.len();
            let post = BlogPost::decode(&record);
            *node = TreeNodeState::Read {
                is_post: post.is_some(),
            };
            let Some(post) = post else {
                return Ok(Some(passed(hash)));
            };
            self.post_bytes += record.len();
            return Ok(Some((Visited::Post(hash, post), record)));
        }
        self.drop_held();
        Ok(None)
    }

    /// At most so many nodes to ask for now, in the order in which they will be read.
    pub(super) fn wanted(&mut self, most: usize) -> Vec<BlogHash> {
        let (mut wanted, mut ahead) = (Vec::new(), Vec::new());
        // Of what cannot be held only the next is of use.
        let far = if self.held_bytes > MAX_HELD_BYTES / 2 {
            1
        } else {
            LOOK_AHEAD
        };
        let mut steps = self.steps.iter().rev();
        for _ in 0..far {
            if wanted.len() >= most {
                break;
            }
            let hash = match ahead.pop() {
                Some(child) => BlogHash(child),
                None => match steps.next() {
                    Some(WalkStep::Visit(hash)) => *hash,
                    Some(WalkStep::Leave(_)) => continue,
                    None => break,
                },
            };
            match self.nodes.entry(hash) {
                Entry::Vacant(node) => {
                    node.insert(TreeNodeState::Asked);
                    wanted.push(hash);
                }
                Entry::Occupied(node) => {
                    if let TreeNodeState::Held(value) = node.get() {
                        ahead.extend(children(value).into_iter().flatten().rev());
                    }
                }
            }
        }
        wanted
    }

    /// Drops nodes of former trees.
    fn drop_held(&mut self) {
        if self.held_bytes > 0 {
            self.nodes
                .retain(|_, node| !matches!(node, TreeNodeState::Held(_)));
            self.held_bytes = 0;
        }
    }
}

/// An inner node or an unknown one, and its record.
fn passed(hash: BlogHash) -> (Visited, Bytes) {
    (Visited::Other, [READ].into_iter().chain(hash.0).collect())
}
