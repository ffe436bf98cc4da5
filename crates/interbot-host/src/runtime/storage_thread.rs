//! Runs a [`Storage`] on its own thread, with group commit: while one batch becomes durable, the
//! next one accumulates. The node pauses its links if that one grows too large.

use std::io;
use std::sync::mpsc;
use std::task::{Context, Poll, ready};

use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures_util::StreamExt;
use interbot::Input;
use interbot::api::Error;
use tokio::sync::oneshot;

use super::io_error;
use crate::files::{DirLock, storage_error};
use crate::{Storage, StorageBatch};

type StorageOperation = Box<dyn FnOnce(&mut dyn Storage) + Send>;

enum Job {
    Batch(StorageBatch),
    Other(StorageOperation),
}

/// Access to the storage of a running bot. It does not keep the storage open.
#[derive(Clone)]
pub(crate) struct StorageHandle(UnboundedSender<StorageOperation>);

impl StorageHandle {
    /// Runs `work` between two batches, so that it sees a state that a crash could have left. That
    /// state includes everything that the node has at present.
    pub(crate) async fn run(
        &self,
        work: impl FnOnce(&mut dyn Storage) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let (done, result) = oneshot::channel();
        let operation: StorageOperation = Box::new(move |storage| drop(done.send(work(storage))));
        // If the bot has stopped, the operation is dropped.
        drop(self.0.unbounded_send(operation));
        result.await.unwrap_or_else(|_| Err(Error::stopped()))
    }
}

pub(super) struct StorageThread {
    jobs: mpsc::Sender<Job>,
    handle: StorageHandle,
    operations: UnboundedReceiver<StorageOperation>,
    /// The operation that follows the `next` batch.
    next_operation: Option<StorageOperation>,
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
        let (jobs, queue) = mpsc::channel();
        let (done, results) = unbounded();

        let run = move || {
            for job in queue {
                let batch = match job {
                    Job::Batch(batch) => batch,
                    // An operation from a `StorageHandle`, such as a backup. It reports its own
                    // result.
                    Job::Other(work) => {
                        work(&mut *storage);
                        continue;
                    }
                };

                // After a failed batch no later one may run, or the stored state would have holes.
                // The thread also ends if nobody receives the results any more.
                let result = batch.execute(&mut *storage);
                let has_failed = result.is_err();
                if done.unbounded_send(result).is_err() || has_failed {
                    break;
                }
            }

            // `close` takes the end of this channel to mean that the storage is closed and the
            // directory unlocked, so the channel is dropped last.
            drop((storage, lock));
            drop(done);
        };
        let thread = std::thread::Builder::new()
            .name("interbot-storage".into())
            .spawn(run);
        thread.map_err(io_error("cannot start a thread"))?;

        let (handle, operations) = unbounded();
        Ok(Self {
            jobs,
            handle: StorageHandle(handle),
            operations,
            next_operation: None,
            results,
            next: StorageBatch::default(),
            is_busy: false,
        })
    }

    pub(super) fn handle(&self) -> StorageHandle {
        self.handle.clone()
    }

    /// Accepts an operation from a handle, to run after the next batch. Returns `false` if there is
    /// none. Otherwise the caller must add the node's postponed writes to that batch.
    pub(super) fn poll_operation(&mut self, cx: &mut Context<'_>) -> bool {
        if self.next_operation.is_none()
            && let Poll::Ready(Some(operation)) = self.operations.poll_next_unpin(cx)
        {
            self.next_operation = Some(operation);
            return true;
        }
        false
    }

    /// Starts the next batch unless one is running. Returns `false` if there is nothing to do.
    pub(super) fn submit(&mut self) -> bool {
        if self.is_busy {
            return true;
        }

        if !self.next.is_empty() {
            self.is_busy = true;
            // If the thread has ended, `poll_batch` reports it.
            let _ = self.jobs.send(Job::Batch(std::mem::take(&mut self.next)));
        }
        if let Some(operation) = self.next_operation.take() {
            let _ = self.jobs.send(Job::Other(operation));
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
        drop((self.jobs, self.operations));
        self.results.count().await;
    }
}
