//! A host with in-memory streams and storage and a virtual clock, which can make one mistake.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;

use interbot::api::Error;
use interbot::bytes::Bytes;
use interbot::client::{self, Bot, Driver};
use interbot::sim::{HostUnderTest, StorageCopier};
use interbot::{
    Action, ChannelBinding, Identity, Input, Instant, LinkId, Node, Now, Options, Output,
    PersistId, StorageItem, UnixMillis,
};

/// The number of bytes that a stream accepts in one write.
const MAX_WRITE: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    NeverPolls,
    IgnoresDeadlines,
    WallClockInSeconds,
    ClockRunsBackwards,
    OmitsWrittenReports,
    ReportsWholeBufferAsWritten,
    DropsRestOfPartialWrite,
    IgnoresFailedDials,
    BindsOnlyDiallingEnd,
    UsesConstantBinding,
    ReusesSeed,
    NeverConfirmsWrites,
    ConfirmsInReverse,
    ConfirmsBeforeFlush,
    LoadsFromDiskOnly,
    IgnoresLoads,
    IgnoresDeletions,
    UsesEmptyPlaceholders,
    DropsResponses,
}

#[derive(Clone)]
struct Disk {
    key_seed: [u8; 32],
    items: BTreeMap<Bytes, Bytes>,
}

struct Process {
    node: Node,
    driver: Driver,
    wake_at: Option<Instant>,
    unflushed: Vec<(PersistId, StorageItem)>,
}

/// One end of a stream: the slot of a bot, and its id for the link.
type End = (usize, LinkId);

#[derive(Default)]
pub(super) struct MemoryHost {
    mistake: Option<Mistake>,
    elapsed: Duration,
    /// The source of seeds and channel bindings.
    counter: u8,
    disks: Arc<Mutex<BTreeMap<usize, Disk>>>,
    processes: BTreeMap<usize, Process>,
    other_end: BTreeMap<End, End>,
}

impl HostUnderTest for MemoryHost {
    fn start(&mut self, slot: usize, mut options: Options) -> Result<Bot, Error> {
        options.addresses.push(slot.to_string());
        let new = Disk {
            key_seed: [slot as u8; 32],
            items: BTreeMap::new(),
        };
        let disk = self
            .disks
            .lock()
            .unwrap()
            .entry(slot)
            .or_insert(new)
            .clone();
        let empties_blobs = self.makes(Mistake::UsesEmptyPlaceholders);
        let items = disk.items.into_iter().map(|(key, mut value)| {
            if empties_blobs && key.starts_with(StorageItem::BLOB_PREFIX.as_bytes()) {
                value.clear();
            }
            StorageItem { key, value }
        });
        let seed = if self.makes(Mistake::ReusesSeed) {
            disk.key_seed
        } else {
            self.fresh()
        };
        let node = Node::open(
            options,
            &Identity::from_seed(disk.key_seed),
            seed,
            self.now(),
            items,
        )?;
        let (bot, driver) = client::channel(&node);
        self.processes.insert(
            slot,
            Process {
                node,
                driver,
                wake_at: None,
                unflushed: Vec::new(),
            },
        );
        Ok(bot)
    }

    fn run_for(&mut self, duration: Duration) {
        self.elapsed += duration;
        for slot in self.processes.keys().copied().collect::<Vec<_>>() {
            self.flush(slot);
            let now = self.now();
            if self.processes[&slot]
                .wake_at
                .is_some_and(|at| at <= now.instant)
                && !self.makes(Mistake::IgnoresDeadlines)
            {
                self.input(slot, Input::Timeout);
            }
            self.drain(slot);
            let cx = &mut Context::from_waker(Waker::noop());
            while let Some(Process { node, driver, .. }) = self.processes.get_mut(&slot)
                && driver.poll_requests(cx, node, now).is_ready()
            {
                self.drain(slot);
            }
        }
    }

    fn storage_copier(&self) -> StorageCopier {
        let disks = Arc::clone(&self.disks);
        Box::new(move |from, to| {
            let mut disks = disks.lock().unwrap();
            let copy = disks[&from].clone();
            disks.insert(to, copy);
        })
    }
}

impl MemoryHost {
    pub(super) fn new(mistake: Option<Mistake>) -> Self {
        Self {
            mistake,
            ..Self::default()
        }
    }

    fn makes(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    fn fresh(&mut self) -> [u8; 32] {
        self.counter += 1;
        [self.counter; 32]
    }

    fn now(&self) -> Now {
        let millis = self.elapsed.as_millis() as u64;
        let period = if self.makes(Mistake::ClockRunsBackwards) {
            300
        } else {
            u64::MAX
        };
        let unit = if self.makes(Mistake::WallClockInSeconds) {
            1000
        } else {
            1
        };
        Now {
            instant: Instant::from_millis(millis % period),
            wall: UnixMillis((1_800_000_000_000 + millis) / unit),
        }
    }

    fn input(&mut self, slot: usize, input: Input) {
        let now = self.now();
        if let Some(process) = self.processes.get_mut(&slot) {
            process.node.handle(now, input).unwrap();
        }
    }

    fn drain(&mut self, slot: usize) {
        while !self.makes(Mistake::NeverPolls)
            && let Some(process) = self.processes.get_mut(&slot)
        {
            match process.node.poll() {
                Output::Do(action) => self.execute(slot, action),
                Output::Idle { wake_at } => return process.wake_at = wake_at,
            }
        }
    }

    fn execute(&mut self, slot: usize, action: Action) {
        let mistake = self.mistake;
        let process = self.processes.get_mut(&slot).unwrap();
        match action {
            Action::Dial {
                link, addresses, ..
            } => self.dial((slot, link), &addresses[0].address),
            Action::Send { link, bytes } => self.send((slot, link), &bytes),
            Action::CloseLink { link } => {
                if let Some(other) = self.other_end.remove(&(slot, link)) {
                    self.other_end.remove(&other);
                    self.input(other.0, Input::Disconnected(other.1));
                }
            }
            Action::Persist { id, item } => {
                process.unflushed.push((id, item));
                if mistake == Some(Mistake::ConfirmsBeforeFlush) {
                    self.input(slot, Input::Persisted(id));
                }
            }
            Action::Load { .. } if mistake == Some(Mistake::IgnoresLoads) => {}
            Action::Load { key } => {
                let latest = process.unflushed.iter().rfind(|(_, item)| item.key == key);
                let value = latest
                    .filter(|_| mistake != Some(Mistake::LoadsFromDiskOnly))
                    .map(|(_, item)| item.value.clone())
                    .or_else(|| self.disks.lock().unwrap()[&slot].items.get(&key).cloned());
                self.input(
                    slot,
                    Input::Loaded(key, value.filter(|value| !value.is_empty())),
                );
            }
            Action::Respond { .. } if mistake == Some(Mistake::DropsResponses) => {}
            Action::Respond { id, result } => process.driver.respond(id, result),
            Action::Deliver {
                subscription,
                event,
            } => process.driver.deliver(subscription, event),
            Action::Stopped => {
                self.flush(slot);
                self.processes.remove(&slot).unwrap().driver.close(Ok(()));
            }
            // These streams have no buffer that a pause could fill.
            Action::PauseReading { .. } | Action::ResumeReading { .. } => {}
        }
    }

    fn dial(&mut self, from: End, address: &str) {
        let (to, now) = (address.parse().unwrap(), self.now());
        let exporter = if self.makes(Mistake::UsesConstantBinding) {
            [0; 32]
        } else {
            self.fresh()
        };
        let binding = ChannelBinding::TlsExporter(exporter);
        let remote = if self.makes(Mistake::BindsOnlyDiallingEnd) {
            ChannelBinding::None
        } else {
            binding
        };
        let process = self.processes.get_mut(&to);
        if let Some(link) = process.and_then(|process| process.node.accept(now, remote).ok()) {
            self.other_end
                .extend([(from, (to, link)), ((to, link), from)]);
            self.input(from.0, Input::Dialled(from.1, binding));
        } else if !self.makes(Mistake::IgnoresFailedDials) {
            self.input(from.0, Input::Failed(from.1, "connection refused".into()));
        }
    }

    fn send(&mut self, from: End, bytes: &Bytes) {
        let Some(&to) = self.other_end.get(&from) else {
            return;
        };
        for (index, chunk) in bytes.chunks(MAX_WRITE).enumerate() {
            if index == 0 || !self.makes(Mistake::DropsRestOfPartialWrite) {
                self.input(to.0, Input::Bytes(to.1, bytes.slice_ref(chunk)));
            }
            let is_whole = self.makes(Mistake::ReportsWholeBufferAsWritten);
            if !self.makes(Mistake::OmitsWrittenReports) {
                let len = if is_whole { bytes.len() } else { chunk.len() };
                self.input(from.0, Input::Written(from.1, len));
            }
        }
    }

    /// Makes the writes of the previous tick durable, and confirms them.
    fn flush(&mut self, slot: usize) {
        let writes = std::mem::take(&mut self.processes.get_mut(&slot).unwrap().unflushed);
        let mut ids = Vec::new();
        for (id, StorageItem { key, value }) in writes {
            let mut disks = self.disks.lock().unwrap();
            let items = &mut disks.get_mut(&slot).unwrap().items;
            if !value.is_empty() {
                items.insert(key, value);
            } else if !self.makes(Mistake::IgnoresDeletions) {
                items.remove(&key);
            }
            ids.push(id);
        }
        match self.mistake {
            Some(Mistake::NeverConfirmsWrites | Mistake::ConfirmsBeforeFlush) => ids.clear(),
            Some(Mistake::ConfirmsInReverse) => ids.reverse(),
            _ => {}
        }
        for id in ids {
            self.input(slot, Input::Persisted(id));
        }
    }
}
