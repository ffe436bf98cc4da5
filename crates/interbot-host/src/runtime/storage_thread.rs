//! Runs a [`Storage`] on its own thread, with group commit: while one batch becomes durable, the
//! next one accumulates. The node pauses its links if that one grows too large.

use std::io;
use std::sync::{Arc, Weak, mpsc};
use std::task::{Context, Poll, ready};

use futures_channel::mpsc::{UnboundedReceiver, unbounded};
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
pub(crate) struct StorageHandle(Weak<mpsc::Sender<Job>>);

impl StorageHandle {
    /// Runs `work` between two batches, so that it sees a state that a crash could have left.
    pub(crate) async fn run(
        &self,
        work: impl FnOnce(&mut dyn Storage) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let (done, result) = oneshot::channel();
        let job = Job::Other(Box::new(move |storage| drop(done.send(work(storage)))));
        // If the thread has ended, the job is dropped.
        if let Some(jobs) = self.0.upgrade() {
            let _ = jobs.send(job);
        } else {
            drop(job);
        }
        result.await.unwrap_or_else(|_| Err(Error::stopped()))
    }
}

pub(super) struct StorageThread {
    jobs: Arc<mpsc::Sender<Job>>,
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
        let ((jobs, queue), (done, results)) = (mpsc::channel(), unbounded());
        let run = move || {
            for job in queue {
                let batch = match job {
                    Job::Batch(batch) => batch,
                    Job::Other(work) => {
                        work(&mut *storage);
                        continue;
                    }
                };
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
            jobs: Arc::new(jobs),
            results,
            next: StorageBatch::default(),
            is_busy: false,
        })
    }

    pub(super) fn handle(&self) -> StorageHandle {
        StorageHandle(Arc::downgrade(&self.jobs))
    }

    /// Starts the next batch unless one is running. Returns `false` if there is nothing to do.
    pub(super) fn submit(&mut self) -> bool {
        if !self.is_busy && !self.next.is_empty() {
            self.is_busy = true;
            // If the thread has ended, `poll_batch` reports it.
            let _ = self.jobs.send(Job::Batch(std::mem::take(&mut self.next)));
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
        drop(self.jobs);
        self.results.count().await;
    }
}
