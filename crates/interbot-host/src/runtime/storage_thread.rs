//! Runs a [`Storage`] on its own thread, with group commit: while one batch becomes durable, the
//! next one accumulates. The node pauses its links if that one grows too large.

use std::io;
use std::sync::mpsc;
use std::task::{Context, Poll, ready};

use futures_channel::mpsc::{UnboundedReceiver, unbounded};
use futures_util::StreamExt;
use interbot::Input;
use interbot::api::Error;

use super::io_error;
use crate::files::{DirLock, storage_error};
use crate::{Storage, StorageBatch};

pub(super) struct StorageThread {
    batches: mpsc::Sender<StorageBatch>,
    results: UnboundedReceiver<io::Result<Vec<Input>>>,
    /// The actions that wait for the running batch.
    pub(super) next: StorageBatch,
    is_busy: bool,
}

impl StorageThread {
    /// Starts the thread. It releases `lock` when it has closed the storage.
    pub(super) fn spawn(
        mut storage: Box<dyn Storage>,
        lock: Option<DirLock>,
    ) -> Result<Self, Error> {
        let ((batches, queue), (done, results)) = (mpsc::channel::<StorageBatch>(), unbounded());
        let run = move || {
            for batch in queue {
                let result = batch.execute(&mut *storage);
                let has_failed = result.is_err();
                if done.unbounded_send(result).is_err() || has_failed {
                    break;
                }
            }
            // Closing the channel signals that the storage is closed.
            drop((storage, lock));
            drop(done);
        };
        let thread = std::thread::Builder::new()
            .name("interbot-storage".into())
            .spawn(run);
        thread.map_err(io_error("cannot start a thread"))?;
        Ok(Self {
            batches,
            results,
            next: StorageBatch::default(),
            is_busy: false,
        })
    }

    /// Starts the next batch unless one is running. Returns `false` if there is nothing to do.
    pub(super) fn submit(&mut self) -> bool {
        if !self.is_busy && !self.next.is_empty() {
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
