//! Simulated attacks on the gossip of HEADs, on Plumtree broadcast
//! and on the overlay.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::{AdversaryConfig, Attack};
use crate::crypto::Random;
use crate::identity::{BotId, Identity};
use crate::ids::LinkId;
use crate::protocol::broadcast::{MessageId, Plumtree, PlumtreeAction, PlumtreeMessage, Post};
use crate::protocol::heads::{Epoch, HeadAction, HeadMessage, Heads, RawHead, RelayedHead};
use crate::protocol::overlay::{Contact, OverlayMessage, Position, Role, RootHeartbeat, ShortId};
use crate::sim::random_index;
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::MessageKind;

/// Maximum number of received HEADs that the adversary keeps as
/// material for forgeries, including outdated ones.
const MAX_STORED_HEADS: usize = 256;
/// How long the simulated adversary waits for a new heartbeat from the root of the overlay's
/// spanning tree before it accepts another bot as the root.
const ROOT_TIMEOUT: Duration = Duration::from_secs(200);
const DAY_MS: i64 = 24 * 3_600_000;

/// The output of a simulated adversary: encoded messages, each with the link to send it on.
pub(super) type AdversaryOutput = Vec<(LinkId, Bytes)>;

/// The part of a simulated Byzantine member that handles gossip and overlay messages. It follows
/// the protocol except as required by the configured attack.
pub(super) struct GossipAdversary {
    attack: Attack,
    id: BotId,
    heads: Heads,
    wall: UnixMillis,
    started: Instant,
    received: VecDeque<RawHead>,
    rng: Random,
    /// The network address that the simulated adversary advertises to the other members.
    address: Option<String>,
    /// The latest heartbeat from the root of the overlay's spanning tree, with its arrival time.
    /// The simulated adversary relays it to pose as a direct child of the root.
    heartbeat: Option<(RootHeartbeat, Instant)>,
    /// Open links, with `true` for those that the adversary dialled.
    links: BTreeMap<LinkId, bool>,
    /// The simulated adversary's Plumtree broadcast state. `None` unless the adversary takes part
    /// in the overlay and its attack is to forward only some posts.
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
            // The clone started a minute after the original.
            Attack::DuplicateIdentity { .. } => 60_000,
            _ => 0,
        };
        let wall = UnixMillis(config.wall_clock.0.saturating_add_signed(offset_ms));
        let clocks = Now { instant: now, wall };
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
        heads.set_members(clocks, Epoch::of_list(&*members), members);
        let address = config.address.clone();
        let attracts_children =
            matches!(attack, Attack::SelectiveForwarder { .. }) && address.is_some();
        Self {
            attack,
            id: identity.id(),
            heads,
            wall,
            started: now,
            received: VecDeque::new(),
            rng: Random::derive(&seed, "forger"),
            address,
            heartbeat: None,
            links: BTreeMap::new(),
            plumtree: attracts_children.then(Plumtree::default),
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
        dialled: bool,
    ) -> AdversaryOutput {
        self.links.insert(id, dialled);
        let mut messages = self.drive_heads(now, |heads, now| {
            heads.handle_link_up(now, id, peer, dialled)
        });
        messages.extend(
            self.drive_plumtree(|plumtree| plumtree.handle_link_up(now, id, Duration::ZERO)),
        );
        if self.attracts_children() {
            let own = self.address.as_deref().map(|address| Contact {
                id: self.id,
                addresses: address.into(),
                free_slots: u8::MAX,
            });
            messages.push((
                id,
                encoded(|out| OverlayMessage::Contacts(own.into_iter().collect()).encode(out)),
            ));
            if let Some(position) = self.position_message() {
                messages.push((id, position));
            }
            if dialled {
                // Take a role on the link, so that the peer shares its contacts.
                let role = OverlayMessage::Role(Role::Standby);
                messages.push((id, encoded(|out| role.encode(out))));
            }
        }
        messages
    }

    pub(super) fn handle_link_down(&mut self, now: Instant, id: LinkId) -> AdversaryOutput {
        self.links.remove(&id);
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
        if MessageKind::of(bytes) == Some(MessageKind::Overlay) {
            let message = OverlayMessage::decode(bytes)
                .ok()
                .filter(|_| self.attracts_children());
            return Some(if let Some(OverlayMessage::Position(position)) = message {
                self.handle_position(now, &position)
            } else {
                AdversaryOutput::new()
            });
        }
        if MessageKind::of(bytes) == Some(MessageKind::Plumtree) {
            let message = PlumtreeMessage::decode(bytes).ok();
            return Some(message.map_or_else(AdversaryOutput::new, |message| {
                self.drive_plumtree(|plumtree| plumtree.handle_message(now, from, message))
            }));
        }
        let message = HeadMessage::decode(bytes).ok()?;
        if let HeadMessage::Heads(relayed) = &message {
            self.received
                .extend(relayed.iter().map(|relayed| relayed.head));
            self.received
                .drain(..self.received.len().saturating_sub(MAX_STORED_HEADS));
        }
        // Keep the link even if another adversary forged the message.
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
        if !self.attracts_children() {
            return None;
        }
        let message_id = MessageId::from_signature(post.signature());
        Some(self.drive_plumtree(|plumtree| {
            if is_new {
                plumtree.broadcast(now, Some(from), message_id, post.message());
            } else {
                plumtree.handle_duplicate(now, from, message_id);
            }
        }))
    }

    /// Returns `true` if the adversary tries to attract children in the overlay's spanning tree, in
    /// order to withhold messages from them.
    const fn attracts_children(&self) -> bool {
        self.plumtree.is_some()
    }

    /// Returns an overlay POSITION message with which the simulated adversary lures children: it
    /// claims to be directly below the spanning tree's root and to have maximum free capacity.
    fn position_message(&self) -> Option<Bytes> {
        let (heartbeat, _) = self.heartbeat?;
        let path = [heartbeat.root, self.id]
            .iter()
            .map(ShortId::from)
            .collect();
        let position = OverlayMessage::Position(Position {
            heartbeat,
            path,
            free_slots: u8::MAX,
        });
        Some(encoded(|out| position.encode(out)))
    }

    fn handle_position(
        &mut self,
        now: Instant,
        Position { heartbeat: new, .. }: &Position,
    ) -> AdversaryOutput {
        let is_newer = self.heartbeat.is_none_or(|(heartbeat, at)| {
            new.root < heartbeat.root
                || now.since(at) > ROOT_TIMEOUT
                || (new.root == heartbeat.root && new.count > heartbeat.count)
        });
        if new.count == 0 || !is_newer {
            return AdversaryOutput::new();
        }
        self.heartbeat = Some((*new, now));
        self.links
            .keys()
            .filter_map(|id| Some((*id, self.position_message()?)))
            .collect()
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
                HeadAction::Notify(_)
                | HeadAction::DigestMismatch(_)
                | HeadAction::PostsReported { .. } => {}
            }
        }
        messages
    }

    /// Calls `f` on the simulated adversary's Plumtree broadcast state, and returns the resulting
    /// messages except for the posts that the adversary censors.
    ///
    /// Plumtree considers those posts sent. An attack that withholds all posts also empties IHAVEs.
    fn drive_plumtree(&mut self, f: impl FnOnce(&mut Plumtree)) -> AdversaryOutput {
        let Some(plumtree) = &mut self.plumtree else {
            return AdversaryOutput::new();
        };
        f(plumtree);
        let mut messages = AdversaryOutput::new();
        while let Some(action) = plumtree.poll() {
            let (id, bytes) = match action {
                PlumtreeAction::Forward { link: id, bytes } => {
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
                    let withholds_all =
                        self.attack == Attack::SelectiveForwarder { drops_one_in: 1 };
                    if withholds_all && let PlumtreeMessage::IHave { ids } = &mut message {
                        ids.clear();
                    }
                    (id, encoded(|out| message.encode(out)))
                }
                _ => continue,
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
