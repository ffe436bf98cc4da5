//! Simulated attacks by a Byzantine member on the replication of the key-value store.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::gossip::AdversaryOutput;
use super::{AdversaryConfig, Attack};
use crate::crypto::Random;
use crate::identity::{BotId, Identity};
use crate::ids::LinkId;
use crate::protocol::data::replica::RootSummary;
use crate::protocol::data::{DataAction, DataMessage, DataPolicy, Replica, SignedEntry};
use crate::sim::random_index;
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::MessageKind;

/// Maximum number of received key-value entries that the adversary keeps for replay attacks.
const MAX_STORED_ENTRIES: usize = 4_096;

/// A simulated Byzantine member's replica of the key-value store. It follows the protocol except as
/// required by the configured attack.
pub(super) struct DataAdversary {
    attack: Attack,
    id: BotId,
    replica: Replica,
    wall: UnixMillis,
    started: Instant,
    disk: BTreeMap<Bytes, Bytes>,
    /// The encoded key-value entries that the adversary has received and can replay, including
    /// superseded ones.
    received: Vec<Bytes>,
    /// The Merkle root that each neighbour last announced.
    neighbour_roots: BTreeMap<LinkId, RootSummary>,
    rng: Random,
}

impl DataAdversary {
    pub(super) fn new(
        attack: Attack,
        config: &AdversaryConfig,
        identity: &Identity,
        seed: &[u8; 32],
        now: Instant,
    ) -> Self {
        let quota = config.quota;
        let clocks = Now {
            instant: now,
            wall: config.wall_clock,
        };
        let seed = Random::derive(seed, "data adversary").secret();
        let crypto = config.crypto.clone();
        // The replica starts without stored items, so there are no corrupted ones to report.
        let (mut replica, _) =
            Replica::restore(crypto, identity, config.community, *seed, clocks, []);
        // The adversary follows no ledger, so its list of authors never changes.
        replica.set_policy(
            clocks,
            DataPolicy::fixed(config.members.iter().copied().chain([identity.id()]), quota),
        );

        Self {
            attack,
            id: identity.id(),
            replica,
            wall: config.wall_clock,
            started: now,
            disk: BTreeMap::new(),
            received: Vec::new(),
            neighbour_roots: BTreeMap::new(),
            rng: Random::derive(&seed, "entry replay"),
        }
    }

    pub(super) fn wake_at(&self) -> Instant {
        self.replica.wake_at()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) -> AdversaryOutput {
        self.drive_replica(now, Replica::handle_timeout)
    }

    pub(super) fn handle_link_up(
        &mut self,
        now: Instant,
        id: LinkId,
        peer: BotId,
    ) -> AdversaryOutput {
        self.drive_replica(now, |replica, now| replica.handle_link_up(now, id, peer))
    }

    pub(super) fn handle_link_down(&mut self, now: Instant, id: LinkId) -> AdversaryOutput {
        self.neighbour_roots.remove(&id);
        self.drive_replica(now, |replica, now| replica.handle_link_down(now, id))
    }

    /// Lets the simulated adversary handle a data replication message, and returns its responses.
    /// Returns `None` for other types of message.
    pub(super) fn handle_message(
        &mut self,
        now: Instant,
        from: LinkId,
        bytes: &Bytes,
    ) -> Option<AdversaryOutput> {
        if MessageKind::of(bytes) != Some(MessageKind::Data) {
            return None;
        }
        let message = DataMessage::decode(bytes).ok()?;
        match &message {
            DataMessage::Status(summary) => {
                self.neighbour_roots.insert(from, *summary);
            }
            DataMessage::Entry { .. } if self.received.len() < MAX_STORED_ENTRIES => {
                self.received.push(bytes.clone())
            }
            _ => {}
        }
        Some(self.drive_replica(now, |replica, now| {
            let _ = replica.handle_message(now, from, message);
        }))
    }

    /// Picks a random key-value entry that the simulated adversary received earlier, for a replay
    /// attack. The entry may since have been overwritten or deleted.
    pub(super) fn replay_entry(&mut self) -> Option<Bytes> {
        let index = random_index(&mut self.rng, self.received.len());
        self.received.get(index).cloned()
    }

    /// Calls `f` on the replica, and acts as its host until it is idle: storage is a map in memory,
    /// on which writes and loads complete at once. There is thus nothing to flush, and no
    /// application to notify. Returns the messages to send, after the attack has tampered with
    /// them.
    pub(super) fn drive_replica(
        &mut self,
        now: Instant,
        f: impl FnOnce(&mut Replica, Now),
    ) -> AdversaryOutput {
        // The adversary is given only the monotonic time. Its wall clock is the reading at its
        // start plus the time since then.
        let elapsed_ms = u64::try_from(now.since(self.started).as_millis()).unwrap_or(u64::MAX);
        let clocks = Now {
            instant: now,
            wall: UnixMillis(self.wall.0.saturating_add(elapsed_ms)),
        };
        f(&mut self.replica, clocks);

        let mut messages = AdversaryOutput::new();
        while let Some(action) = self.replica.poll() {
            match action {
                DataAction::HasMessages(link) => {
                    // The action only names the link. The messages have to be fetched one by one.
                    while let Some(message) = self.replica.next_message(now, link) {
                        if let Some(message) = self.tamper(link, message) {
                            let mut bytes = BytesMut::new();
                            message.encode(&mut bytes);
                            messages.push((link, bytes.freeze()));
                        }
                    }
                }
                DataAction::Persist { write, key, value } => {
                    self.disk.insert(key, value);
                    self.replica.handle_persisted(clocks, write);
                }
                DataAction::Flush => {}
                DataAction::Load { key } => {
                    // An empty value is a deletion.
                    let value = self
                        .disk
                        .get(&key)
                        .filter(|value| !value.is_empty())
                        .cloned();
                    self.replica.handle_loaded(clocks, &key, value);
                }
                DataAction::Notify(_) => {}
            }
        }
        messages
    }

    /// Applies the simulated attack to an outgoing data replication message. Returns the message to
    /// send instead, or `None` to withhold it.
    fn tamper(&self, to: LinkId, message: DataMessage) -> Option<DataMessage> {
        if self.attack != Attack::DataReplayer {
            return Some(message);
        }
        match message {
            // Echo the neighbour's root, so that it sees no reason to sync.
            DataMessage::Status(summary) => Some(DataMessage::Status(
                self.neighbour_roots.get(&to).copied().unwrap_or(summary),
            )),
            DataMessage::Entry { ref signed, .. } => {
                let author = SignedEntry::decode(signed.clone()).ok()?.author();
                // Withhold the entries of about a third of the other authors.
                (author == self.id || !author.as_bytes()[0].is_multiple_of(3)).then_some(message)
            }
            DataMessage::RootQuery(query) => (query.requester == self.id).then_some(message),
            other => Some(other),
        }
    }
}
