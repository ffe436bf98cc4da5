//! What hostile members do with shared data.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::gossip::Sends;
use super::puppet::Lie;
use crate::crypto::Random;
use crate::identity::{BotId, Identity};
use crate::ids::LinkId;
use crate::node::Config;
use crate::protocol::data::replica::DataHead;
use crate::protocol::data::{DataAction, DataMessage, EntryHeader, Members, Replica};
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::MessageKind;

/// Entries that it can bring again: more than a scenario writes.
const KEPT: usize = 4_096;

/// A puppet's part in shared data, where its community has them: an honest one, but for what its lie says.
pub(super) struct Hoard {
    lie: Lie,
    id: BotId,
    replica: Replica,
    wall: UnixMillis,
    started: Instant,
    disk: BTreeMap<Bytes, Bytes>,
    /// Entries that it heard, old ones too.
    heard: Vec<Bytes>,
    /// Where its neighbours say that their data stand.
    heads: BTreeMap<LinkId, DataHead>,
    random: Random,
}

impl Hoard {
    pub(super) fn begin(
        lie: Lie,
        config: &Config,
        identity: &Identity,
        seed: &[u8; 32],
        now: Instant,
    ) -> Option<Self> {
        let namespaces = config.data.clone()?;
        let (both, seed) = (
            Now {
                instant: now,
                wall: config.wall,
            },
            Random::child(seed, "hoard").secret(),
        );
        let crypto = config.crypto.clone();
        let (mut replica, _) = Replica::restore(
            crypto,
            identity,
            config.community,
            namespaces,
            *seed,
            both,
            [],
        );
        replica.set_members(
            both,
            Members::new(config.members.iter().copied().chain([identity.id()])),
        );
        Some(Self {
            lie,
            id: identity.id(),
            replica,
            wall: config.wall,
            started: now,
            disk: BTreeMap::new(),
            heard: Vec::new(),
            heads: BTreeMap::new(),
            random: Random::child(&seed, "hoarder"),
        })
    }

    pub(super) fn wake_at(&self) -> Instant {
        self.replica.wake_at()
    }

    pub(super) fn tick(&mut self, now: Instant) -> Sends {
        self.work(now, Replica::handle_tick)
    }

    pub(super) fn open(&mut self, now: Instant, id: LinkId, peer: BotId) -> Sends {
        self.work(now, |replica, now| replica.handle_link_up(now, id, peer))
    }

    pub(super) fn close(&mut self, now: Instant, id: LinkId) -> Sends {
        self.heads.remove(&id);
        self.work(now, |replica, now| replica.handle_link_down(now, id))
    }

    /// Whether a message was for this, and what is said to it.
    pub(super) fn hear(&mut self, now: Instant, from: LinkId, bytes: &Bytes) -> Option<Sends> {
        if MessageKind::of(bytes) != Some(MessageKind::Data) {
            return None;
        }
        let message = DataMessage::decode(bytes).ok()?;
        match &message {
            DataMessage::Here(head) => {
                self.heads.insert(from, *head);
            }
            DataMessage::Entry { .. } if self.heard.len() < KEPT => self.heard.push(bytes.clone()),
            _ => {}
        }
        Some(self.work(now, |replica, now| {
            let _ = replica.handle_message(now, from, message);
        }))
    }

    /// One of the entries that it heard, whatever has become of it since.
    pub(super) fn bring_again(&mut self) -> Option<Bytes> {
        let at = usize::try_from(self.random.below(self.heard.len() as u64)).ok()?;
        self.heard.get(at).cloned()
    }

    fn work(&mut self, now: Instant, work: impl FnOnce(&mut Replica, Now)) -> Sends {
        let lived = u64::try_from(now.since(self.started).as_millis()).unwrap_or(u64::MAX);
        let both = Now {
            instant: now,
            wall: UnixMillis(self.wall.0.saturating_add(lived)),
        };
        work(&mut self.replica, both);
        let mut said = Sends::new();
        while let Some(action) = self.replica.poll() {
            match action {
                DataAction::HasMessages(link) => {
                    while let Some(message) = self.replica.next_message(now, link) {
                        said.extend(self.twisted(link, message).map(|message| {
                            let mut bytes = BytesMut::new();
                            message.encode(&mut bytes);
                            (link, bytes.freeze())
                        }));
                    }
                }
                DataAction::Persist { write, key, value } => {
                    self.disk.insert(key, value);
                    self.replica.persisted(both, write);
                }
                DataAction::LoadValue { key } => {
                    let value = self
                        .disk
                        .get(&key)
                        .filter(|value| !value.is_empty())
                        .cloned();
                    self.replica.handle_value(both, &key, value);
                }
                DataAction::Notify(_) => {}
            }
        }
        said
    }

    /// What it says in place of this.
    fn twisted(&self, to: LinkId, message: DataMessage) -> Option<DataMessage> {
        if self.lie != Lie::FalseData {
            return Some(message);
        }
        match message {
            // Whatever its neighbour has, it has the same.
            DataMessage::Here(head) => Some(DataMessage::Here(
                self.heads.get(&to).copied().unwrap_or(head),
            )),
            DataMessage::Entry { ref header, .. } => {
                let author = EntryHeader::read(header.clone()).ok()?.author();
                // It keeps back what a third of the others say, and questions of all.
                (author == self.id || !author.as_bytes()[0].is_multiple_of(3)).then_some(message)
            }
            DataMessage::Poll(poll) => (poll.asker == self.id).then_some(message),
            other => Some(other),
        }
    }
}
