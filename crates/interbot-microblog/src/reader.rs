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
const MAX_BUFFERED_BYTES: usize = 16 << 20;
/// How many nodes ahead are looked at for some to ask for. One that is lost holds up the reading for seconds, and meanwhile so many
/// others can come.
const LOOK_AHEAD: usize = 1_024;
/// The first byte of a record that names what was read, in place of a type of node.
const VISITED_TAG: u8 = 255;

#[derive(Debug)]
enum TreeNodeState {
    Requested,
    /// It came, and its turn has not, or what is below it is being read.
    Buffered(Box<[u8]>),
    /// What is below it is being read, and there is no room to hold it.
    Expanded,
    /// It was read, with all below it.
    Visited {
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
    stack: Vec<WalkStep>,
    pub(super) buffered_bytes: usize,
    post_bytes: usize,
}

impl TreeReader {
    /// Takes back what was to be kept.
    pub(super) fn restore(&mut self, item: &[u8]) {
        let (hash, is_post) = match item {
            [VISITED_TAG, hash @ ..] if hash.len() == 32 => {
                (BlogHash(hash.try_into().unwrap_or_default()), false)
            }
            _ => (BlogHash::of(item), true),
        };
        self.post_bytes += if is_post { item.len() } else { 0 };
        self.nodes.insert(hash, TreeNodeState::Visited { is_post });
    }

    /// Whether all of this tree was read.
    pub(super) fn has_read(&self, root: &BlogHash) -> bool {
        *root == BlogHash::EMPTY
            || matches!(self.nodes.get(root), Some(TreeNodeState::Visited { .. }))
    }

    pub(super) fn is_done(&self) -> bool {
        self.stack.is_empty()
    }

    /// Begins at this root, and keeps what is there.
    pub(super) fn start(&mut self, root: BlogHash) {
        self.stack.clear();
        if self.has_read(&root) {
            return;
        }
        // Groups of messages can be read again; a message that was forgotten would be told again.
        let is_full = self.nodes.len() > MAX_NODES / 2;
        self.nodes.retain(|_, node| match node {
            TreeNodeState::Expanded => false,
            TreeNodeState::Visited { is_post } => *is_post || !is_full,
            TreeNodeState::Requested | TreeNodeState::Buffered(_) => true,
        });
        if self.buffered_bytes > MAX_BUFFERED_BYTES / 2 {
            self.drop_buffered();
        }
        // Nobody has a node for nothing.
        self.nodes
            .insert(BlogHash::EMPTY, TreeNodeState::Visited { is_post: true });
        self.stack.push(WalkStep::Visit(root));
    }

    /// Takes a node whose hash was checked; others than those asked for are ignored.
    pub(super) fn insert(&mut self, hash: BlogHash, value: &[u8]) {
        if let Some(node @ TreeNodeState::Requested) = self.nodes.get_mut(&hash) {
            self.buffered_bytes += value.len();
            *node = TreeNodeState::Buffered(value.into());
        }
    }

    /// Forgets that a node was asked for: it does not come.
    pub(super) fn cancel(&mut self, hash: &BlogHash) {
        if let Some(TreeNodeState::Requested) = self.nodes.get(hash) {
            self.nodes.remove(hash);
        }
    }

    /// Goes on to the next node that was not read before, as far as nodes are there. The record is to be kept.
    pub(super) fn next(&mut self) -> Result<Option<(Visited, Bytes)>, TooLarge> {
        while let Some(step) = self.stack.last().copied() {
            if self.stack.len().max(self.nodes.len()) > MAX_NODES
                || self.post_bytes > MAX_POST_BYTES
            {
                self.stack.clear();
                self.drop_buffered();
                return Err(TooLarge);
            }
            let hash = match step {
                WalkStep::Visit(hash) => hash,
                WalkStep::Leave(hash) => {
                    self.stack.pop();
                    if let Some(TreeNodeState::Buffered(value)) = self
                        .nodes
                        .insert(hash, TreeNodeState::Visited { is_post: false })
                    {
                        self.buffered_bytes -= value.len();
                    }
                    return Ok(Some(visited_non_post(hash)));
                }
            };
            let node = match self.nodes.get_mut(&hash) {
                Some(node @ (TreeNodeState::Buffered(_) | TreeNodeState::Visited { .. })) => node,
                _ => return Ok(None),
            };
            self.stack.pop();
            let TreeNodeState::Buffered(value) = node else {
                continue;
            };
            if let Some(children) = children(value) {
                self.stack.push(WalkStep::Leave(hash));
                self.stack.extend(
                    children
                        .iter()
                        .rev()
                        .map(|child| WalkStep::Visit(BlogHash(*child))),
                );
                if self.buffered_bytes > MAX_BUFFERED_BYTES {
                    self.buffered_bytes -= value.len();
                    *node = TreeNodeState::Expanded;
                }
                continue;
            }
            let item = Bytes::from(core::mem::take(value));
            self.buffered_bytes -= item.len();
            let post = BlogPost::decode(&item);
            *node = TreeNodeState::Visited {
                is_post: post.is_some(),
            };
            let Some(post) = post else {
                return Ok(Some(visited_non_post(hash)));
            };
            self.post_bytes += item.len();
            return Ok(Some((Visited::Post(hash, post), item)));
        }
        self.drop_buffered();
        Ok(None)
    }

    /// At most so many nodes to ask for now, in the order in which they will be read.
    pub(super) fn next_requests(&mut self, max: usize) -> Vec<BlogHash> {
        let (mut wanted, mut ahead) = (Vec::new(), Vec::new());
        // Of what cannot be held only the next is of use.
        let look_ahead = if self.buffered_bytes > MAX_BUFFERED_BYTES / 2 {
            1
        } else {
            LOOK_AHEAD
        };
        let mut steps = self.stack.iter().rev();
        for _ in 0..look_ahead {
            if wanted.len() >= max {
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
                    node.insert(TreeNodeState::Requested);
                    wanted.push(hash);
                }
                Entry::Occupied(node) => {
                    if let TreeNodeState::Buffered(value) = node.get() {
                        ahead.extend(children(value).into_iter().flatten().rev());
                    }
                }
            }
        }
        wanted
    }

    /// Drops nodes of former trees.
    fn drop_buffered(&mut self) {
        if self.buffered_bytes > 0 {
            self.nodes
                .retain(|_, node| !matches!(node, TreeNodeState::Buffered(_)));
            self.buffered_bytes = 0;
        }
    }
}

/// An inner node or an unknown one, and its record.
fn visited_non_post(hash: BlogHash) -> (Visited, Bytes) {
    (
        Visited::Other,
        [VISITED_TAG].into_iter().chain(hash.0).collect(),
    )
}
