//! A reference model of the replicated key-value store, against which a simulation run's final
//! state is checked.
//!
//! The model tracks every write, the writes that it supersedes, and the disks on which it was
//! observed. From these it derives which values must and must not be readable at the end of a run.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::invariants::{Invariant, Violation};
use super::network::{BotRef, Network};
use crate::node::Event;
use crate::protocol::data::store::WriteError;
use crate::protocol::data::{DataEvent, EntryVersion, Namespace, Value, ValueHash};
use crate::time::{Instant, UnixMillis};

/// The time that the simulator's final data check allows a bot to load a large value (blob) from
/// disk or from a neighbour.
const BLOB_LOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// A write that is this much later than another one must win even if its author never saw the
/// other. The time exceeds the amount by which a wrong clock can advance a correct one's versions.
const CLEARLY_LATER: Duration = Duration::from_secs(36 * 3600);

/// A key of the replicated store that a simulated [`WriteWorkload`](super::WriteWorkload) writes
/// to. Each bot either has its own value under the key, or all bots share one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataKey {
    /// A key in the per-author namespace, where each bot has its own value.
    PerAuthor(u32),
    /// A key in the test namespace in which all bots share one value, and the last writer wins.
    Shared(u32),
}

impl DataKey {
    const fn namespace(self) -> Namespace {
        if matches!(self, Self::PerAuthor(_)) {
            Namespace::per_author("own")
        } else {
            Namespace::map("all")
        }
    }

    fn name(self) -> String {
        let (Self::PerAuthor(number) | Self::Shared(number)) = self;
        format!("key {number}")
    }
}

/// Identifies one value of the replicated store in the simulator's reference model: the author's
/// bot index (only if each author has its own value), and the key.
type ModelSlot = (Option<usize>, DataKey);

/// Identifies one put or delete of a simulation run, by its index in the reference model's list of
/// writes.
type WriteId = usize;

struct ModelWrite {
    author: usize,
    slot: ModelSlot,
    /// The written value, or `None` for a delete.
    value: Option<Value>,
    version: EntryVersion,
    /// When the write was made, or `None` if its author's wall clock was wrong.
    written_at: Option<Instant>,
    /// The earlier writes to the same key that this write overwrites, because it causally follows
    /// them or is newer by [`CLEARLY_LATER`].
    supersedes: BTreeSet<WriteId>,
}

/// The reference model's view of one honest simulated bot's disk: the key-value writes known to be
/// durable there.
#[derive(Clone, Default)]
struct DiskModel {
    stored: BTreeSet<WriteId>,
    /// The bot's latest write to each key.
    last_own_write: BTreeMap<DataKey, WriteId>,
}

/// The reference model of the replicated store: all writes of a simulation run, and which bots'
/// disks store them.
#[derive(Default)]
pub(super) struct DataModel {
    writes: Vec<ModelWrite>,
    writes_by_slot: BTreeMap<ModelSlot, Vec<WriteId>>,
    disks: BTreeMap<usize, DiskModel>,
    backups: BTreeMap<usize, DiskModel>,
    pub(super) violations: Vec<Violation>,
}

impl DataModel {
    /// Makes the simulated `bot` write a unique value of length `bytes` to the replicated store, or
    /// delete the key if `bytes` is `None`.
    pub(super) fn write(
        &mut self,
        net: &mut Network,
        bot: usize,
        key: DataKey,
        bytes: Option<usize>,
    ) {
        let slot = (matches!(key, DataKey::PerAuthor(_)).then_some(bot), key);
        let visible = self.read(net, bot, slot).ok().flatten();
        let last = self
            .disks
            .get(&bot)
            .and_then(|disk| disk.last_own_write.get(&key))
            .copied();
        let text = bytes.map(|bytes| format!("{:<bytes$}", self.writes.len()));
        let result = net.with_node(BotRef(bot), |node, now| match &text {
            Some(text) => node.put(now, key.namespace(), &key.name(), text.clone(), None),
            None => node.delete(now, key.namespace(), &key.name()),
        });
        match result {
            Ok(()) => {}
            // Expected: there is nothing to delete, or the wall clock is behind.
            Err(WriteError::NotFound | WriteError::ClockBehind) => return,
            Err(error) => {
                return self.report(
                    net,
                    Invariant::NoLostWrites,
                    bot,
                    format!("write to {slot:?} failed: {error}"),
                );
            }
        }
        let written_at = (net.hosts[bot].cold.clock_offset_ms == 0).then_some(net.now);
        let is_clearly_older = |id: &WriteId| {
            let times = self.writes[*id].written_at.zip(written_at);
            times.is_some_and(|(earlier, now)| earlier + CLEARLY_LATER < now)
        };
        let earlier = self.writes_by_slot.get(&slot).into_iter().flatten();
        let superseded = [visible, last]
            .into_iter()
            .flatten()
            .chain(earlier.copied().filter(is_clearly_older));
        let superseded = superseded
            .flat_map(|id| self.writes[id].supersedes.iter().copied().chain([id]))
            .collect();
        let version = self.own_version(net, bot, key).unwrap_or_default();
        let value = text.and_then(|text| Value::from_bytes(text.as_bytes()));
        let id = self.writes.len();
        self.writes.push(ModelWrite {
            author: bot,
            slot,
            value,
            version,
            written_at,
            supersedes: superseded,
        });
        self.writes_by_slot.entry(slot).or_default().push(id);
        self.disks
            .entry(bot)
            .or_default()
            .last_own_write
            .insert(key, id);
    }

    /// Returns the version of the simulated bot's own write to `key` in the replicated store, or
    /// `None` if the bot crashed during the write.
    fn own_version(&self, net: &Network, bot: usize, key: DataKey) -> Option<EntryVersion> {
        if !net.is_up(BotRef(bot)) {
            return None;
        }
        let own = net.id(BotRef(bot));
        let node = net.node(BotRef(bot));
        let provenance =
            node.data()?
                .provenance(UnixMillis(0), key.namespace(), Some(&own), &key.name())?;
        Some(provenance.entries.first()?.version())
    }

    /// Updates the reference model with the writes that `bot` has stored. Does nothing while the
    /// bot has pending writes that a crash could lose.
    pub(super) fn observe(&mut self, net: &mut Network, bot: usize) {
        if !net.is_up(BotRef(bot)) || !net.hosts[bot].cold.pending_writes.is_empty() {
            return;
        }
        let stored = self.disks.get(&bot).map(|disk| &disk.stored);
        let is_stored = |id: &WriteId| stored.is_some_and(|stored| stored.contains(id));
        // Skip slots for which the disk already has the latest write of every author.
        let is_up_to_date = |ids: &[WriteId]| {
            let mut authors = BTreeSet::new();
            ids.iter()
                .rev()
                .filter(|id| authors.insert(self.writes[**id].author))
                .all(is_stored)
        };
        let changed: Vec<(&ModelSlot, &Vec<WriteId>)> = self
            .writes_by_slot
            .iter()
            .filter(|(_, ids)| !is_up_to_date(ids))
            .collect();
        if changed.is_empty() {
            return;
        }
        let Some(data) = net.node(BotRef(bot)).data() else {
            return;
        };
        let mut found: Vec<WriteId> = Vec::new();
        for ((key_author, key), ids) in changed {
            let key_author = key_author.map(|key_author| net.id(BotRef(key_author)));
            let provenance = data.provenance(
                UnixMillis(0),
                key.namespace(),
                key_author.as_ref(),
                &key.name(),
            );
            let Some(provenance) = provenance else {
                continue;
            };
            for entry in provenance.entries {
                let author = net.index_by_id.get(&entry.author()).copied();
                let by_author = ids
                    .iter()
                    .filter(|id| Some(self.writes[**id].author) == author);
                let id = match entry.value() {
                    Some(value) => by_author
                        .clone()
                        .find(|id| self.writes[**id].value.as_ref() == Some(&value)),
                    // A tombstone that was re-signed with a new version may match any delete.
                    None => {
                        let mut deleted = by_author
                            .clone()
                            .filter(|id| self.writes[**id].value.is_none());
                        let first = deleted.clone().next();
                        deleted
                            .find(|id| self.writes[**id].version == entry.version())
                            .or(first)
                    }
                };
                found.extend(id);
            }
        }
        self.disks.entry(bot).or_default().stored.extend(found);
    }

    pub(super) fn observe_all(&mut self, net: &mut Network) {
        for bot in net.bots() {
            self.observe(net, bot.0);
        }
    }

    /// Records in the reference model which writes a backup of the bot's disk contains.
    pub(super) fn back_up_disk(&mut self, net: &mut Network, bot: usize) {
        self.observe(net, bot);
        self.backups
            .insert(bot, self.disks.get(&bot).cloned().unwrap_or_default());
    }

    /// Updates the reference model after a simulated bot's disk was replaced: the disk now holds
    /// only the writes in its backup, or none if there is no backup.
    pub(super) fn replace_disk(&mut self, bot: usize, has_backup: bool) {
        let backup = self.backups.get(&bot).filter(|_| has_backup).cloned();
        self.disks.insert(bot, backup.unwrap_or_default());
    }

    /// Checks, once the simulated network has converged, that no durable write was lost and no
    /// deleted or overwritten value reappeared.
    pub(super) fn check_final_state(&mut self, net: &mut Network) {
        let honest: Vec<usize> = net
            .bots()
            .filter(|bot| net.is_up(*bot))
            .map(|bot| bot.0)
            .collect();
        let stored: BTreeSet<WriteId> = self
            .disks
            .values()
            .flat_map(|disk| disk.stored.iter().copied())
            .collect();
        let superseded: BTreeSet<WriteId> = stored
            .iter()
            .flat_map(|id| self.writes[*id].supersedes.iter().copied())
            .collect();
        let loaded = self.load_blobs(net, &honest, stored.difference(&superseded));
        for (slot, ids) in &self.writes_by_slot.clone() {
            let valid = || ids.iter().filter(|id| !superseded.contains(id));
            let is_deleted = valid().any(|id| self.writes[*id].value.is_none());
            let expected = valid()
                .find(|id| stored.contains(id) && !is_deleted)
                .copied();
            for bot in &honest {
                let (invariant, text) = match (self.read(net, *bot, *slot), expected) {
                    (Ok(Some(id)), _) if superseded.contains(&id) => (
                        Invariant::NoResurrection,
                        self.describe(id, "was superseded but is readable"),
                    ),
                    (Ok(Some(id)), _)
                        if stored.contains(&id) && !self.is_loaded(&loaded, *bot, id) =>
                    {
                        (
                            Invariant::NoLostWrites,
                            self.describe(id, "has an entry but its blob cannot be loaded"),
                        )
                    }
                    (Ok(None), Some(id)) => {
                        (Invariant::NoLostWrites, self.describe(id, "is missing"))
                    }
                    (Err(text), _) => (Invariant::NoLostWrites, text),
                    _ => continue,
                };
                self.report(net, invariant, *bot, text);
            }
        }
    }

    /// Checks that all honest bots have the same Merkle root.
    pub(super) fn compare_roots(&mut self, net: &mut Network) {
        let honest: Vec<BotRef> = net
            .bots()
            .filter(|bot| net.is_up(*bot) && net.attack(*bot).is_none())
            .collect();
        let root = |bot: &BotRef| {
            Some((
                bot.0,
                net.with_node(*bot, |node, _| node.data_status())?.root,
            ))
        };
        let roots: Vec<_> = honest.iter().filter_map(root).collect();
        if let Some((bot, _)) = roots.iter().find(|(_, root)| *root != roots[0].1) {
            self.report(
                net,
                Invariant::DataConverges,
                *bot,
                format!("Merkle root differs from that of bot {}", roots[0].0),
            );
        }
    }

    /// Makes `bots` fetch the large values (blobs) of the given writes, and returns the bot and
    /// value hash of each fetch that succeeded.
    fn load_blobs<'a>(
        &self,
        net: &mut Network,
        bots: &[usize],
        ids: impl Iterator<Item = &'a WriteId>,
    ) -> BTreeSet<(usize, ValueHash)> {
        let started = net.now;
        let hashes: Vec<ValueHash> = ids.filter_map(|id| self.blob_hash(*id)).collect();
        for &bot in bots {
            net.with_node(BotRef(bot), |node, now| {
                for hash in &hashes {
                    node.load_blob(now, *hash);
                }
            });
        }
        net.run_for(BLOB_LOAD_TIMEOUT);

        let mut loaded = BTreeSet::new();
        for &bot in bots {
            let events = net.events(BotRef(bot)).iter().rev();
            for (_, event) in events.take_while(|(at, _)| *at >= started) {
                if let Event::Data(event) = event
                    && let DataEvent::Blob {
                        hash,
                        value: Some(_),
                    } = &**event
                {
                    loaded.insert((bot, *hash));
                }
            }
        }
        loaded
    }

    fn is_loaded(&self, loaded: &BTreeSet<(usize, ValueHash)>, bot: usize, id: WriteId) -> bool {
        self.blob_hash(id)
            .is_none_or(|hash| loaded.contains(&(bot, hash)))
    }

    /// Returns the hash of the value that a simulated write stored, or `None` if the write is a
    /// delete or its value is too small to be stored separately as a blob.
    fn blob_hash(&self, id: WriteId) -> Option<ValueHash> {
        self.writes[id]
            .value
            .as_ref()
            .filter(|value| matches!(value, Value::Blob { .. }))
            .map(Value::hash)
    }

    /// Reads a key from the replica of the simulated `bot`, and returns which of the run's writes
    /// produced that value, if any.
    fn read(
        &self,
        net: &Network,
        bot: usize,
        (key_author, key): ModelSlot,
    ) -> Result<Option<WriteId>, String> {
        let wall = net.hosts[bot].wall_clock(net.now);
        let id = key_author.map(|key_author| net.id(BotRef(key_author)));
        let data = net
            .node(BotRef(bot))
            .data()
            .ok_or("data replication is disabled")?;
        let Some(resolved) = data.get(wall, key.namespace(), id.as_ref(), &key.name()) else {
            return Ok(None);
        };
        let ids = self
            .writes_by_slot
            .get(&(key_author, key))
            .into_iter()
            .flatten();
        let write = ids
            .copied()
            .find(|write| self.writes[*write].value.as_ref() == Some(&resolved.value));
        write.map(Some).ok_or_else(|| {
            format!("{key:?} of author {key_author:?} has a value that was never written")
        })
    }

    fn describe(&self, id: WriteId, problem: &str) -> String {
        let ModelWrite {
            author,
            slot: (_, key),
            ..
        } = &self.writes[id];
        format!("write {id} of bot {author} to {key:?} {problem}")
    }

    fn report(&mut self, net: &Network, invariant: Invariant, bot: usize, text: impl ToString) {
        self.violations.push(Violation {
            invariant,
            bot,
            at: net.now,
            message: text.to_string(),
        });
    }
}
