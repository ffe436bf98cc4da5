//! Incremental depth-first traversal of another peer's Merkle tree, of any shape.
//!
//! Nodes are content addressed, so the reader remembers only the hash of a subtree that it has
//! visited. A new root therefore costs only the nodes that changed. The entry point is
//! [`TreeReader`].

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;

use bytes::Bytes;

use super::tree::{BlogHash, BlogPost, children};

/// Maximum number of Merkle tree nodes remembered per followed peer, which is enough for one post
/// every five minutes for two years. It also limits the traversal stack. The node table and the
/// stack each take at most about 20 MB.
pub(super) const MAX_NODES: usize = 1 << 18;
/// Maximum total size of the posts accepted from one peer, which bounds the host's disk usage.
const MAX_POST_BYTES: usize = 256 << 20;
/// Maximum total size in bytes of the buffered Merkle tree nodes of one peer. Prefetching stops at
/// half of this.
const MAX_BUFFERED_BYTES: usize = 16 << 20;
/// The prefetch window: how many Merkle tree nodes ahead of the current traversal position may be
/// requested. It keeps the download busy while a lost reply stalls the traversal for seconds.
const LOOK_AHEAD: usize = 1_024;
/// The first byte of a persisted item that holds the hash of an already visited Merkle tree node.
/// It distinguishes such items from persisted posts and keys.
const VISITED_TAG: u8 = 255;

/// The fetch state of one Merkle tree node, from its request to the end of its subtree's traversal.
#[derive(Debug)]
enum TreeNodeState {
    Requested,
    /// The Merkle tree node has been received and is held in memory, because the depth-first
    /// traversal has not finished with it and its subtree yet.
    Buffered(Box<[u8]>),
    /// State of a Merkle tree node whose children are still being read. The node's own bytes were
    /// dropped to save memory.
    Expanded,
    /// The traversal has visited this Merkle tree node and its whole subtree.
    Visited {
        is_post: bool,
    },
}

/// A pending step on the stack of the depth-first Merkle tree traversal.
#[derive(Clone, Copy, Debug)]
enum WalkStep {
    Visit(BlogHash),
    /// Marks an inner Merkle tree node as visited, after all its children have been visited.
    Leave(BlogHash),
}

/// A Merkle tree node that the traversal has finished visiting.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Visited {
    Post(BlogHash, BlogPost),
    /// A Merkle tree node that is not a post: an inner node, or one that is malformed or of an
    /// unknown type.
    Other,
}

/// The error that a followed peer's Merkle tree exceeds the size limits [`MAX_NODES`] or
/// [`MAX_POST_BYTES`].
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TooLarge;

/// The state of the traversal of one peer's Merkle tree. It is kept when the root hash changes.
#[derive(Debug, Default)]
pub(super) struct TreeReader {
    nodes: BTreeMap<BlogHash, TreeNodeState>,
    /// The pending steps of the depth-first Merkle tree traversal, with the next one last.
    /// Recursion is avoided, because some implementations build trees whose depth equals the number
    /// of posts.
    stack: Vec<WalkStep>,
    pub(super) buffered_bytes: usize,
    post_bytes: usize,
    /// Whether this traversal has forgotten inner nodes. If it could do so again and again, a tree
    /// of countless inner nodes would never be abandoned.
    has_made_room: bool,
}

impl TreeReader {
    /// Marks a Merkle tree node as already visited, given the data that was persisted for it before
    /// a restart.
    pub(super) fn restore(&mut self, item: &[u8]) {
        let (hash, is_post) = match item {
            [VISITED_TAG, hash @ ..] if hash.len() == 32 => {
                (BlogHash(hash.try_into().unwrap_or_default()), false)
            }
            _ => (BlogHash::of(item), true),
        };
        if is_post {
            self.post_bytes += item.len();
        }
        self.nodes.insert(hash, TreeNodeState::Visited { is_post });
    }

    /// Returns `true` if the traversal has visited every node of the Merkle tree with the root hash
    /// `root`.
    pub(super) fn has_read(&self, root: &BlogHash) -> bool {
        *root == BlogHash::EMPTY
            || matches!(self.nodes.get(root), Some(TreeNodeState::Visited { .. }))
    }

    pub(super) fn is_done(&self) -> bool {
        self.stack.is_empty()
    }

    /// Restarts the Merkle tree traversal at `root`, and keeps the nodes that are already known.
    pub(super) fn start(&mut self, root: BlogHash) {
        self.stack.clear();
        if self.has_read(&root) {
            return;
        }

        self.has_made_room = false;
        self.nodes
            .retain(|_, node| !matches!(node, TreeNodeState::Expanded));
        if self.buffered_bytes > MAX_BUFFERED_BYTES / 2 {
            self.drop_buffered();
        }

        // The empty tree has no node to request.
        self.nodes
            .insert(BlogHash::EMPTY, TreeNodeState::Visited { is_post: true });
        self.stack.push(WalkStep::Visit(root));
    }

    /// Buffers a received Merkle tree node whose hash has been verified. Ignores it if it was not
    /// requested.
    pub(super) fn insert(&mut self, hash: BlogHash, value: &[u8]) {
        if let Some(node @ TreeNodeState::Requested) = self.nodes.get_mut(&hash) {
            self.buffered_bytes += value.len();
            *node = TreeNodeState::Buffered(value.into());
        }
    }

    /// Forgets the request for a Merkle tree node, so that the node can be requested again.
    pub(super) fn cancel(&mut self, hash: &BlogHash) {
        if let Some(TreeNodeState::Requested) = self.nodes.get(hash) {
            self.nodes.remove(hash);
        }
    }

    /// Forgets all requests, so that their nodes can be requested again.
    pub(super) fn cancel_all(&mut self) {
        self.nodes
            .retain(|_, node| !matches!(node, TreeNodeState::Requested));
    }

    /// Advances to the next unvisited Merkle tree node, and returns it with the bytes to persist
    /// for it. Returns `Ok(None)` if the traversal is finished or is waiting for a node.
    pub(super) fn next(&mut self) -> Result<Option<(Visited, Bytes)>, TooLarge> {
        while let Some(step) = self.stack.last().copied() {
            // Inner nodes can be forgotten and fetched again, but a forgotten post would be
            // delivered twice.
            if self.nodes.len() > MAX_NODES && !self.has_made_room {
                self.has_made_room = true;
                self.nodes
                    .retain(|_, node| !matches!(node, TreeNodeState::Visited { is_post: false }));
            }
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

    /// Returns the hashes of up to `max` Merkle tree nodes to fetch, in traversal order, and marks
    /// them as requested.
    pub(super) fn next_requests(&mut self, max: usize) -> Vec<BlogHash> {
        // If the buffer is half full, request only the node that is needed next.
        let look_ahead = if self.buffered_bytes > MAX_BUFFERED_BYTES / 2 {
            1
        } else {
            LOOK_AHEAD
        };

        let mut wanted = Vec::new();
        let mut ahead = Vec::new();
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

    /// Drops all buffered Merkle tree nodes, such as those left over from earlier versions of the
    /// tree.
    fn drop_buffered(&mut self) {
        if self.buffered_bytes > 0 {
            self.nodes
                .retain(|_, node| !matches!(node, TreeNodeState::Buffered(_)));
            self.buffered_bytes = 0;
        }
    }
}

/// Returns the result of visiting a Merkle tree node that is not a post, together with the bytes to
/// persist so that the node is not fetched again after a restart.
fn visited_non_post(hash: BlogHash) -> (Visited, Bytes) {
    (
        Visited::Other,
        [VISITED_TAG].into_iter().chain(hash.0).collect(),
    )
}
