//! A node's disk: a quick one works in the node's own task, a slow one in another thread, while the
//! node goes on.

use std::future::pending;
use std::mem;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::task::JoinSet;

use super::driver::Happened;
use super::store::{RecordStore, StoreError};
use interbot::node::{PersistId, StorageItem};

const PANICKED: &str = "the store panicked";

/// What the disk is to do.
pub(super) enum Errand {
    /// A record of the node, or a note of the host.
    Write(Option<PersistId>, StorageItem),
    Read(Bytes),
}

/// What it did.
type Done = Result<Vec<Happened>, StoreError>;

/// Works errands off in batches: while one is made durable, the next gathers.
pub(super) struct DiskWorker {
    /// Shared, and not handed over: a runtime that ends drops a thread's work before it has begun.
    batch: Arc<Mutex<DiskBatch>>,
    away: JoinSet<()>,
    errands: Vec<Errand>,
    /// Nothing may be written behind what is missing.
    has_failed: bool,
}

/// The store, with what it is to do or has done.
struct DiskBatch {
    store: Box<dyn RecordStore>,
    errands: Vec<Errand>,
    done: Option<Done>,
}

impl DiskBatch {
    fn work(&mut self) {
        if !self.errands.is_empty() {
            self.done = Some(carry_out(&mut *self.store, mem::take(&mut self.errands)));
        }
    }
}

impl DiskWorker {
    pub(super) fn new(store: impl RecordStore) -> Self {
        let batch = DiskBatch {
            store: Box::new(store),
            errands: Vec::new(),
            done: None,
        };
        Self {
            batch: Arc::new(Mutex::new(batch)),
            away: JoinSet::new(),
            errands: Vec::new(),
            has_failed: false,
        }
    }

    pub(super) fn add(&mut self, errand: Errand) {
        self.errands.push(errand);
    }

    /// Begins what waits, and returns what is done already.
    pub(super) fn work(&mut self) -> Done {
        if self.errands.is_empty() || self.has_failed || !self.away.is_empty() {
            return Ok(Vec::new());
        }
        if self.begin()? {
            return self.collect();
        }
        let batch = self.batch.clone();
        self.away
            .spawn_blocking(move || batch.lock().iter_mut().for_each(|batch| batch.work()));
        Ok(Vec::new())
    }

    /// Waits for what another thread does; for ever if there is nothing.
    pub(super) async fn done(&mut self) -> Done {
        if self.away.join_next().await.is_none() {
            return pending().await;
        }
        self.collect()
    }

    /// Waits until all is durable, and returns what was done meanwhile.
    pub(super) async fn finish(&mut self) -> Done {
        let mut all = self.work()?;
        while !self.away.is_empty() {
            all.extend(self.done().await?);
            all.extend(self.work()?);
        }
        Ok(all)
    }

    /// The same in this thread.
    pub(super) fn finish_blocking(&mut self) -> Done {
        let mut all = self.collect()?;
        if !self.has_failed {
            self.begin()?;
            all.extend(self.collect()?);
        }
        Ok(all)
    }

    /// Makes a batch of what waits; whether the store is quick.
    fn begin(&mut self) -> Result<bool, StoreError> {
        let mut batch = self.batch.lock().map_err(|_| PANICKED)?;
        batch.errands = mem::take(&mut self.errands);
        Ok(batch.store.is_quick())
    }

    /// What the last batch came to. It is done here unless another thread has begun it.
    fn collect(&mut self) -> Done {
        let done = self
            .batch
            .lock()
            .map_err(|_| PANICKED.into())
            .and_then(|mut batch| {
                batch.work();
                batch.done.take().unwrap_or(Ok(Vec::new()))
            });
        self.has_failed |= done.is_err();
        done
    }
}

fn carry_out(store: &mut dyn RecordStore, errands: Vec<Errand>) -> Done {
    let (mut last, mut records, mut wanted) = (None, Vec::new(), Vec::new());
    for errand in errands {
        match errand {
            Errand::Write(id, record) => {
                last = id.or(last);
                records.push(record);
            }
            Errand::Read(key) => wanted.push(key),
        }
    }
    if !records.is_empty() {
        store.put(&records)?;
    }
    // Read after all that was written before it, and some that came later: what is asked for does
    // not change.
    let read = wanted.into_iter().map(|key| {
        Ok({
            let value = store.get(&key)?;
            Happened::Loaded(key, value)
        })
    });
    last.map(Happened::Persisted)
        .into_iter()
        .map(Ok)
        .chain(read)
        .collect()
}
