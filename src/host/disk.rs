//! A node's disk: a quick one works in the node's own task, a slow one in another thread, while the node goes on.

use std::future::pending;
use std::mem;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::JoinSet;

use super::driver::Happened;
use super::store::{RecordStore, StoreError};
use crate::node::{PersistId, Record};

/// What the disk is to do.
pub(super) enum Errand {
    /// A record of the node, or a note of the host.
    Write(Option<PersistId>, Record),
    Read(Bytes),
}

/// What it did.
type Done = Result<Vec<Happened>, StoreError>;

/// Works errands off in batches: while one is made durable, the next gathers.
pub(super) struct DiskWorker {
    /// Nothing while another thread has it, and after an error: nothing may be written behind what is missing.
    store: Option<Box<dyn RecordStore>>,
    away: JoinSet<(Box<dyn RecordStore>, Done)>,
    errands: Vec<Errand>,
}

impl DiskWorker {
    pub(super) fn new(store: impl RecordStore) -> Self {
        Self { store: Some(Box::new(store)), away: JoinSet::new(), errands: Vec::new() }
    }

    pub(super) fn add(&mut self, errand: Errand) {
        self.errands.push(errand);
    }

    /// Begins what waits, and returns what is done already.
    pub(super) fn work(&mut self) -> Done {
        if self.errands.is_empty() {
            return Ok(Vec::new());
        }
        let Some(mut store) = self.store.take() else { return Ok(Vec::new()) };
        let errands = mem::take(&mut self.errands);
        if !store.is_quick() {
            self.away.spawn_blocking(move || {
                let done = carry_out(&mut *store, errands);
                (store, done)
            });
            return Ok(Vec::new());
        }
        let done = carry_out(&mut *store, errands)?;
        self.store = Some(store);
        Ok(done)
    }

    /// Waits for what another thread does; for ever if there is nothing.
    pub(super) async fn done(&mut self) -> Done {
        let (store, done) = match self.away.join_next().await {
            Some(Err(error)) if !error.is_cancelled() => return Err(error.into()),
            Some(Ok(ended)) => ended,
            // The runtime stops, and this task with it: the disk is not at fault.
            _ => return pending().await,
        };
        let done = done?;
        self.store = Some(store);
        Ok(done)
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

    /// The same in this thread; another one that is at work has so much time.
    pub(super) fn finish_blocking(&mut self, patience: Duration) -> Done {
        let (began, mut all) = (Instant::now(), Vec::new());
        while !self.away.is_empty() && began.elapsed() < patience {
            let Some(ended) = self.away.try_join_next() else {
                std::thread::sleep(Duration::from_millis(1));
                continue;
            };
            let (store, done) = ended?;
            all = done?;
            self.store = Some(store);
        }
        if let Some(mut store) = self.store.take() {
            all.extend(carry_out(&mut *store, mem::take(&mut self.errands))?);
            self.store = Some(store);
        }
        Ok(all)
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
    // Read after all that was written before it, and some that came later: what is asked for does not change.
    let read = wanted.into_iter().map(|key| {
        Ok({
            let value = store.get(&key)?;
            Happened::Loaded(key, value)
        })
    });
    last.map(Happened::Persisted).into_iter().map(Ok).chain(read).collect()
}
