//! Runs a [`Storage`] on its own thread, with group commit: while one batch becomes durable, the
//! next one accumulates. The node pauses its links if that one grows too large.

use std::io;
use std::sync::mpsc;
use std::task::{Context, Poll, ready};

use futures_channel::mpsc::{UnboundedReceiver, unbounded};
use futures_util::StreamExt;
use interbot::api::{Error, Warning, WarningKind};
use interbot::bytes::Bytes;
use interbot::{Input, PersistId, StorageItem};

use super::io_error;
use crate::Storage;
use crate::files::storage_error;

/// The writes and reads that are executed together.
#[derive(Default)]
struct Batch {
    writes: Vec<StorageItem>,
    last_write: Option<PersistId>,
    reads: Vec<Bytes>,
}

impl Batch {
    /// Executes the batch, and returns the inputs that report it to the node.
    fn execute(self, storage: &mut dyn Storage) -> io::Result<Vec<Input>> {
        let mut inputs = Vec::new();
        if let Some(id) = self.last_write {
            storage.write(&self.writes)?;
            inputs.push(Input::Persisted(id));
        }
        // A read may overtake later writes, because the node does not change what it is reading.
        for key in self.reads {
            let value = storage.read(&key)?;
            inputs.push(Input::Loaded(key, value));
        }
        inputs.extend(damage_warnings(storage));
        Ok(inputs)
    }
}

/// Returns the inputs that report the damage which `storage` has repaired.
pub(super) fn damage_warnings(storage: &mut dyn Storage) -> impl Iterator<Item = Input> + use<> {
    storage.take_damage_reports().into_iter().map(|message| {
        Input::Warning(Warning {
            kind: WarningKind::StorageCorrupted,
            member: None,
            message,
        })
    })
}

pub(super) struct StorageThread {
    batches: mpsc::Sender<Batch>,
    results: UnboundedReceiver<io::Result<Vec<Input>>>,
    next: Batch,
    is_busy: bool,
}

impl StorageThread {
    pub(super) fn spawn(mut storage: Box<dyn Storage>) -> Result<Self, Error> {
        let ((batches, queue), (done, results)) = (mpsc::channel::<Batch>(), unbounded());
        let run = move || {
            for batch in queue {
                let result = batch.execute(&mut *storage);
                let has_failed = result.is_err();
                if done.unbounded_send(result).is_err() || has_failed {
                    break;
                }
            }
            // Closing the channel signals that the storage is closed.
            drop(storage);
            drop(done);
        };
        let thread = std::thread::Builder::new()
            .name("interbot-storage".into())
            .spawn(run);
        thread.map_err(io_error("cannot start a thread"))?;
        Ok(Self {
            batches,
            results,
            next: Batch::default(),
            is_busy: false,
        })
    }

    pub(super) fn write(&mut self, id: PersistId, item: StorageItem) {
        self.next.last_write = Some(id);
        self.next.writes.push(item);
    }

    pub(super) fn read(&mut self, key: Bytes) {
        self.next.reads.push(key);
    }

    /// Starts the next batch unless one is running. Returns `false` if there is nothing to do.
    pub(super) fn submit(&mut self) -> bool {
        if !self.is_busy && (self.next.last_write.is_some() || !self.next.reads.is_empty()) {
            self.is_busy = true;
            // If the thread has ended, `poll_batch` reports it.
            let _ = self.batches.send(std::mem::take(&mut self.next));
        }
        self.is_busy
    }

    /// Returns the inputs that result from the running batch. No later write is executed after an
    /// error.
    pub(super) fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Result<Vec<Input>, Error>> {
        let result = ready!(self.results.poll_next_unpin(cx));
        self.is_busy = false;
        let result = result.unwrap_or_else(|| Err(io::Error::other("the storage has panicked")));
        Poll::Ready(result.map_err(|error| storage_error("the stored state", &error)))
    }

    /// Waits until the running batch has ended and the storage has been dropped.
    pub(super) async fn close(self) {
        drop(self.batches);
        self.results.count().await;
    }
}
