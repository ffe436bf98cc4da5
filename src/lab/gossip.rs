//! What hostile members do with HEADs, live messages and neighbours.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::puppet::Lie;
use crate::crypto::Random;
use crate::identity::{BotId, Identity};
use crate::ids::LinkId;
use crate::node::Config;
use crate::protocol::heads::{Epoch, HeadAction, HeadMessage, Heads, RawHead, Told};
use crate::protocol::live::{LiveName, Post, Spread, SpreadAction, SpreadMessage};
use crate::protocol::neighbours::{Beat, Contact, NeighbourMessage, Position, Role, ShortId};
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::MessageKind;

/// HEADs that a forger keeps: of some dozens of members, old ones too.
const KEPT: usize = 256;
/// A root of which a liar heard nothing new for so long is none.
const SILENCE: Duration = Duration::from_secs(200);
const DAY_MS: i64 = 24 * 3_600_000;

/// Messages, and by which link each goes.
pub(super) type Sends = Vec<(LinkId, Bytes)>;

/// A puppet's part in HEADs, where its community has them: an honest one, but for what its lie says.
pub(super) struct Gossip {
    lie: Lie,
    id: BotId,
    heads: Heads,
    wall: UnixMillis,
    started: Instant,
    heard: VecDeque<RawHead>,
    random: Random,
    /// Where others can dial it.
    address: Option<String>,
    /// The latest beat of the root that it says it is next to, and when it came.
    beat: Option<(Beat, Instant)>,
    /// Its links, and whether it dialled.
    links: BTreeMap<LinkId, bool>,
    /// Live messages as an honest bot passes them on, but for those that it keeps back.
    spread: Option<Spread>,
}

impl Gossip {
    pub(super) fn begin(
        lie: Lie,
        config: &Config,
        identity: &Identity,
        seed: &[u8; 32],
        now: Instant,
    ) -> Self {
        let ahead = match lie {
            Lie::WrongDate { days } => i64::from(days) * DAY_MS,
            // Somebody started a copy of the machine later.
            Lie::SecondLife { .. } => 60_000,
            _ => 0,
        };
        let wall = UnixMillis(config.wall.0.saturating_add_signed(ahead));
        let both = Now { instant: now, wall };
        let seed = Random::child(seed, "gossip").secret();
        let mut heads = Heads::new(
            config.crypto.clone(),
            identity,
            config.community,
            *seed,
            both,
            None,
        );
        let members: Arc<[BotId]> = config.members.iter().copied().collect();
        heads.set_members(both, Epoch::of_list(&*members), members);
        let address = config
            .neighbours
            .as_ref()
            .and_then(|neighbours| neighbours.address.clone());
        let lures = matches!(lie, Lie::SelectiveForwarder { .. }) && address.is_some();
        Self {
            lie,
            id: identity.id(),
            heads,
            wall,
            started: now,
            heard: VecDeque::new(),
            random: Random::child(&seed, "forger"),
            address,
            beat: None,
            links: BTreeMap::new(),
            spread: lures.then(Spread::default),
        }
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        let live = self.spread.as_ref().and_then(Spread::wake_at);
        live.into_iter().chain(self.heads.wake_at()).min()
    }

    pub(super) fn tick(&mut self, now: Instant) -> Sends {
        let mut said = self.work(now, Heads::handle_tick);
        said.extend(self.work_live(|spread| spread.handle_tick(now)));
        said
    }

    pub(super) fn open(&mut self, now: Instant, id: LinkId, peer: BotId, dialled: bool) -> Sends {
        self.links.insert(id, dialled);
        let mut said = self.work(now, |heads, now| {
            heads.handle_link_up(now, id, peer, dialled)
        });
        said.extend(self.work_live(|spread| spread.handle_link_up(now, id, Duration::ZERO)));
        if self.lures() {
            let own = self.address.clone().map(|address| Contact {
                id: self.id,
                address,
                free: u8::MAX,
            });
            said.push((
                id,
                encoded(|out| NeighbourMessage::Contacts(own.into_iter().collect()).encode(out)),
            ));
            said.extend(self.place().map(|place| (id, place)));
            // So it is told where others are.
            said.extend(dialled.then(|| {
                (
                    id,
                    encoded(|out| NeighbourMessage::Role(Role::Spare).encode(out)),
                )
            }));
        }
        said
    }

    pub(super) fn close(&mut self, now: Instant, id: LinkId) -> Sends {
        self.links.remove(&id);
        let _ = self.work_live(|spread| spread.handle_link_down(now, id));
        self.work(now, |heads, now| heads.handle_link_down(now, id))
    }

    /// Whether a message was for this, and what is said to it.
    pub(super) fn hear(&mut self, now: Instant, from: LinkId, bytes: &Bytes) -> Option<Sends> {
        if MessageKind::of(bytes) == Some(MessageKind::Neighbour) {
            let message = NeighbourMessage::decode(bytes)
                .ok()
                .filter(|_| self.lures());
            return Some(if let Some(NeighbourMessage::Place(place)) = message {
                self.hear_place(now, &place)
            } else {
                Sends::new()
            });
        }
        if MessageKind::of(bytes) == Some(MessageKind::Spread) {
            let message = SpreadMessage::decode(bytes).ok();
            return Some(message.map_or_else(Sends::new, |message| {
                self.work_live(|spread| spread.handle_message(now, from, message))
            }));
        }
        let message = HeadMessage::decode(bytes).ok()?;
        if let HeadMessage::Heads(told) = &message {
            self.heard.extend(told.iter().map(|told| told.head));
            self.heard.drain(..self.heard.len().saturating_sub(KEPT));
        }
        // What another liar forged is no reason to part.
        Some(self.work(now, |heads, now| {
            let _ = heads.handle_message(now, from, message);
        }))
    }

    /// One of the HEADs that it heard, as it was or with a higher number that nobody signed; as if it were news.
    pub(super) fn forge(&mut self) -> Option<Bytes> {
        let at = usize::try_from(self.random.below(self.heard.len() as u64)).ok()?;
        let mut head = *self.heard.get(at)?;
        if self.random.below(8) == 0 {
            // Its number, two bytes from the end of what says how new it is.
            head.0[22] = head.0[22].wrapping_add(1);
        }
        let told = Told {
            step: 0,
            age: 0,
            head,
        };
        Some(encoded(|out| HeadMessage::Heads([told].into()).encode(out)))
    }

    /// Takes a post and says what follows, where it passes on posts as an honest bot does.
    pub(super) fn take_post(
        &mut self,
        now: Instant,
        from: LinkId,
        post: &Post,
        is_new: bool,
    ) -> Option<Sends> {
        let name = LiveName::of(post.signature());
        self.lures().then(|| {
            self.work_live(|spread| {
                if is_new {
                    spread.accept(now, Some(from), name, post.message());
                } else {
                    spread.note_duplicate(now, from, name);
                }
            })
        })
    }

    /// Whether it wants to be everybody's parent, to keep things back.
    const fn lures(&self) -> bool {
        self.spread.is_some()
    }

    /// Nobody is nearer to the root, and has more room.
    fn place(&self) -> Option<Bytes> {
        let (beat, _) = self.beat?;
        let path = [beat.root, self.id].iter().map(ShortId::from).collect();
        let place = NeighbourMessage::Place(Position {
            beat,
            path,
            free: u8::MAX,
        });
        Some(encoded(|out| place.encode(out)))
    }

    fn hear_place(&mut self, now: Instant, Position { beat: new, .. }: &Position) -> Sends {
        let is_news = self.beat.is_none_or(|(beat, at)| {
            new.root < beat.root
                || now.since(at) > SILENCE
                || (new.root == beat.root && new.count > beat.count)
        });
        if new.count == 0 || !is_news {
            return Sends::new();
        }
        self.beat = Some((*new, now));
        self.links
            .keys()
            .filter_map(|id| Some((*id, self.place()?)))
            .collect()
    }

    fn work(&mut self, now: Instant, work: impl FnOnce(&mut Heads, Now)) -> Sends {
        let lived = u64::try_from(now.since(self.started).as_millis()).unwrap_or(u64::MAX);
        let both = Now {
            instant: now,
            wall: UnixMillis(self.wall.0.saturating_add(lived)),
        };
        work(&mut self.heads, both);
        let mut said = Sends::new();
        while let Some(action) = self.heads.poll() {
            match action {
                HeadAction::HasMessages(id) => {
                    while let Some(message) = self.heads.next_message(id) {
                        said.extend(
                            self.censored(message)
                                .map(|message| (id, encoded(|out| message.encode(out)))),
                        );
                    }
                }
                HeadAction::Persist { write, .. } => self.heads.persisted(both, write),
                HeadAction::Notify(_) | HeadAction::Differs(_) => {}
            }
        }
        said
    }

    /// It believes that it sent what it keeps back; who keeps back everything names nothing, either.
    fn work_live(&mut self, work: impl FnOnce(&mut Spread)) -> Sends {
        let Some(spread) = &mut self.spread else {
            return Sends::new();
        };
        work(spread);
        let mut said = Sends::new();
        while let Some(action) = spread.poll() {
            let (id, bytes) = match action {
                SpreadAction::Pass { link: id, bytes } => {
                    let Ok(post) = Post::decode(&bytes) else {
                        continue;
                    };
                    if self.lie.drops(post.id().origin.as_bytes()[0]) {
                        continue;
                    }
                    (id, bytes)
                }
                SpreadAction::Send {
                    link: id,
                    mut message,
                } => {
                    if let SpreadMessage::Told { names } = &mut message {
                        names.retain(|_| self.lie != Lie::SelectiveForwarder { drops_one_in: 1 });
                    }
                    (id, encoded(|out| message.encode(out)))
                }
                _ => continue,
            };
            said.push((id, bytes));
        }
        said
    }

    /// Whose posts it keeps back, of those it says nothing either.
    fn censored(&self, message: HeadMessage) -> Option<HeadMessage> {
        let HeadMessage::Heads(mut told) = message else {
            return Some(message);
        };
        told.retain(|told| !self.lie.drops(told.head.0[0]));
        (!told.is_empty()).then_some(HeadMessage::Heads(told))
    }
}

fn encoded(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut bytes = BytesMut::new();
    encode(&mut bytes);
    bytes.freeze()
}
