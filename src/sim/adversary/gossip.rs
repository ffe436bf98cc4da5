//! Simulated attacks on the gossip of HEADs and on Plumtree broadcast.
//!
//! A *HEAD* is a member's signed status report, of which every bot keeps the newest. *Plumtree*
//! pushes posts along a spanning tree, and announces their ids on the other links with IHAVE
//! messages, so that a neighbour can request those that it lacks.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::{AdversaryConfig, Attack};
use crate::crypto::Random;
use crate::identity::{BotId, Identity};
use crate::ids::LinkId;
use crate::protocol::broadcast::{MessageId, Plumtree, PlumtreeAction, PlumtreeMessage, Post};
use crate::protocol::heads::{
    BotInfo, Epoch, HeadAction, HeadMessage, Heads, RawHead, RelayedHead,
};
use crate::sim::random_index;
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::MessageKind;

/// Maximum number of received HEADs that the adversary keeps as
/// material for forgeries, including outdated ones.
const MAX_STORED_HEADS: usize = 256;
const DAY_MS: i64 = 24 * 3_600_000;

/// The output of a simulated adversary: encoded messages, each with the link to send it on.
pub(super) type AdversaryOutput = Vec<(LinkId, Bytes)>;

/// The part of a simulated Byzantine member that handles gossip messages. It follows
/// the protocol except as required by the configured attack.
pub(super) struct GossipAdversary {
    attack: Attack,
    heads: Heads,
    wall: UnixMillis,
    started: Instant,
    received: VecDeque<RawHead>,
    rng: Random,
    /// `None` unless the attack is to forward only some posts. Other adversaries flood.
    plumtree: Option<Plumtree>,
}

impl GossipAdversary {
    pub(super) fn new(
        attack: Attack,
        config: &AdversaryConfig,
        identity: &Identity,
        seed: &[u8; 32],
        now: Instant,
    ) -> Self {
        let offset_ms = match attack {
            Attack::ClockOffset { days } => i64::from(days) * DAY_MS,
            // HEADs are ordered by incarnation, a number for one run of a bot that is derived from
            // the wall clock at its start (H-1, H-2). Peers would drop the clone's HEADs if they
            // were older than the original's. Starting a minute later makes them newer, which the
            // original must detect (H-8).
            Attack::DuplicateIdentity { .. } => 60_000,
            _ => 0,
        };
        let wall = UnixMillis(config.wall_clock.0.saturating_add_signed(offset_ms));
        let clocks = Now { instant: now, wall };

        // The adversary signs and relays HEADs like any member, but with that wall clock. It stores
        // nothing, so it has no state of an earlier run to pass (`None`).
        let seed = Random::derive(seed, "gossip").secret();
        let mut heads = Heads::new(
            config.crypto.clone(),
            identity,
            config.community,
            *seed,
            clocks,
            None,
        );
        let members: Arc<[BotId]> = config.members.iter().copied().collect();
        // A HEAD names the membership that its author knows, as an `Epoch`. The adversary follows
        // no ledger, so it uses a hash of the member list, like a bot of a fixed community.
        heads.set_members(clocks, Epoch::of_list(&*members), members);
        // A HEAD also refers to its author's name and addresses. If these exceed their size limits,
        // the adversary runs without announcing them.
        if let Ok(info) = BotInfo::new("adversary", config.addresses.clone()).to_bytes() {
            heads.set_info_bytes(clocks, info);
        }

        let is_selective = matches!(attack, Attack::SelectiveForwarder { .. });
        Self {
            attack,
            heads,
            wall,
            started: now,
            received: VecDeque::new(),
            rng: Random::derive(&seed, "forger"),
            plumtree: is_selective.then(Plumtree::default),
        }
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        let plumtree_at = self.plumtree.as_ref().and_then(Plumtree::wake_at);
        plumtree_at.into_iter().chain(self.heads.wake_at()).min()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) -> AdversaryOutput {
        let mut messages = self.drive_heads(now, Heads::handle_timeout);
        messages.extend(self.drive_plumtree(|plumtree| plumtree.handle_timeout(now)));
        messages
    }

    pub(super) fn handle_link_up(
        &mut self,
        now: Instant,
        id: LinkId,
        peer: BotId,
    ) -> AdversaryOutput {
        let mut messages = self.drive_heads(now, |heads, now| heads.handle_link_up(now, id, peer));
        messages.extend(
            self.drive_plumtree(|plumtree| plumtree.handle_link_up(now, id, Duration::ZERO)),
        );
        messages
    }

    pub(super) fn handle_link_down(&mut self, now: Instant, id: LinkId) -> AdversaryOutput {
        let _ = self.drive_plumtree(|plumtree| plumtree.handle_link_down(now, id));
        self.drive_heads(now, |heads, now| heads.handle_link_down(now, id))
    }

    /// Lets the simulated adversary handle a gossip message, and returns its responses. Returns
    /// `None` for other types of message.
    pub(super) fn handle_message(
        &mut self,
        now: Instant,
        from: LinkId,
        bytes: &Bytes,
    ) -> Option<AdversaryOutput> {
        if MessageKind::of(bytes) == Some(MessageKind::Plumtree) {
            let Ok(message) = PlumtreeMessage::decode(bytes) else {
                return Some(AdversaryOutput::new());
            };
            return Some(
                self.drive_plumtree(|plumtree| plumtree.handle_message(now, from, message)),
            );
        }

        // Keep the latest HEADs as material for `forge`.
        let message = HeadMessage::decode(bytes).ok()?;
        if let HeadMessage::Heads(relayed) = &message {
            self.received
                .extend(relayed.iter().map(|relayed| relayed.head));
            self.received
                .drain(..self.received.len().saturating_sub(MAX_STORED_HEADS));
        }

        // Another adversary may have forged the message. Ignore the error, so that the link stays
        // open.
        Some(self.drive_heads(now, |heads, now| {
            let _ = heads.handle_message(now, from, message);
        }))
    }

    /// Returns an attack message that presents a random, previously received HEAD
    /// of a member as fresh. In one of eight cases the report is also tampered with.
    pub(super) fn forge(&mut self) -> Option<Bytes> {
        let index = random_index(&mut self.rng, self.received.len());
        let mut head = *self.received.get(index)?;
        if self.rng.below(8) == 0 {
            // Raise the sequence number, which invalidates the signature.
            head.0[42] = head.0[42].wrapping_add(1);
        }
        let relayed = RelayedHead {
            hops: 0,
            age: 0,
            head,
        };
        Some(encoded(|out| {
            HeadMessage::Heads([relayed].into()).encode(out)
        }))
    }

    /// Makes the simulated adversary relay a received post through Plumtree broadcast. Returns
    /// `None` if this adversary does not run Plumtree.
    pub(super) fn handle_post(
        &mut self,
        now: Instant,
        from: LinkId,
        post: &Post,
        is_new: bool,
    ) -> Option<AdversaryOutput> {
        self.plumtree.as_ref()?;
        let message_id = MessageId::from_signature(post.signature());
        Some(self.drive_plumtree(|plumtree| {
            if is_new {
                plumtree.broadcast(now, Some(from), message_id, post.message());
            } else {
                plumtree.handle_duplicate(now, from, message_id);
            }
        }))
    }

    fn drive_heads(&mut self, now: Instant, f: impl FnOnce(&mut Heads, Now)) -> AdversaryOutput {
        let elapsed_ms = u64::try_from(now.since(self.started).as_millis()).unwrap_or(u64::MAX);
        let clocks = Now {
            instant: now,
            wall: UnixMillis(self.wall.0.saturating_add(elapsed_ms)),
        };
        f(&mut self.heads, clocks);

        let mut messages = AdversaryOutput::new();
        while let Some(action) = self.heads.poll() {
            match action {
                HeadAction::HasMessages(id) => {
                    while let Some(message) = self.heads.next_message(id) {
                        if let Some(message) = self.censor(message) {
                            messages.push((id, encoded(|out| message.encode(out))));
                        }
                    }
                }
                HeadAction::Persist { write, .. } => self.heads.handle_persisted(clocks, write),
                HeadAction::Notify(_) | HeadAction::PostsReported { .. } => {}
            }
        }
        messages
    }

    /// Calls `f` on the simulated adversary's Plumtree broadcast state, and returns the resulting
    /// messages except for the posts that the adversary censors.
    ///
    /// Plumtree considers those posts sent. An attack that withholds all posts also removes their
    /// ids from IHAVE messages, so that it does not announce them either.
    fn drive_plumtree(&mut self, f: impl FnOnce(&mut Plumtree)) -> AdversaryOutput {
        let Some(plumtree) = &mut self.plumtree else {
            return AdversaryOutput::new();
        };
        f(plumtree);

        let mut messages = AdversaryOutput::new();
        while let Some(action) = plumtree.poll() {
            let (id, bytes) = match action {
                PlumtreeAction::Forward { link: id, bytes } => {
                    // Plumtree treats a post as opaque bytes, but censoring depends on its author.
                    let Ok(post) = Post::decode(&bytes) else {
                        continue;
                    };
                    if self.attack.withholds(post.id().author.as_bytes()[0]) {
                        continue;
                    }
                    (id, bytes)
                }
                PlumtreeAction::Send {
                    link: id,
                    mut message,
                } => {
                    // The ids in an IHAVE do not reveal the authors, so only an attack that censors
                    // all authors can tell which to remove. The empty IHAVE is still sent. A
                    // neighbour that gets no control message assumes that its peer only floods
                    // (S-1).
                    let withholds_all =
                        self.attack == Attack::SelectiveForwarder { drops_one_in: 1 };
                    if withholds_all && let PlumtreeMessage::IHave { ids } = &mut message {
                        ids.clear();
                    }
                    (id, encoded(|out| message.encode(out)))
                }
            };
            messages.push((id, bytes));
        }
        messages
    }

    /// Filters a gossip message, removing the HEADs of the authors that the
    /// adversary censors.
    fn censor(&self, message: HeadMessage) -> Option<HeadMessage> {
        let HeadMessage::Heads(mut relayed) = message else {
            return Some(message);
        };
        relayed.retain(|relayed| !self.attack.withholds(relayed.head.0[0]));
        (!relayed.is_empty()).then_some(HeadMessage::Heads(relayed))
    }
}

fn encoded(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut bytes = BytesMut::new();
    encode(&mut bytes);
    bytes.freeze()
}
