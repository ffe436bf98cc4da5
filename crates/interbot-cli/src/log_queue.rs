//! The queue between the bot and each of its logs.

use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;

/// Maximum number of entries that wait for a slow reader. Further ones are dropped.
const QUEUE_LEN: usize = 4_096;
/// How long the program waits at its end for the remaining entries to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

enum Message<T> {
    Entry(T),
    Flush(mpsc::Sender<()>),
}

/// Writes entries on a thread of its own, so that a blocked pipe does not affect the bot.
#[derive(Clone)]
pub(crate) struct LogQueue<T>(SyncSender<Message<T>>);

impl<T: Send + 'static> LogQueue<T> {
    /// Starts the thread, which passes each entry to `write`.
    pub(crate) fn start(write: impl Fn(T) + Send + 'static) -> Self {
        let (sender, messages) = mpsc::sync_channel(QUEUE_LEN);
        std::thread::spawn(move || {
            for message in messages {
                match message {
                    Message::Entry(entry) => write(entry),
                    Message::Flush(done) => drop(done),
                }
            }
        });
        Self(sender)
    }

    pub(crate) fn push(&self, entry: T) {
        let _ = self.0.try_send(Message::Entry(entry));
    }

    /// Blocks until the queued entries are written, or for at most [`FLUSH_TIMEOUT`].
    pub(crate) fn flush(&self) {
        let (done, flushed) = mpsc::channel();
        let _ = self.0.try_send(Message::Flush(done));
        let _ = flushed.recv_timeout(FLUSH_TIMEOUT);
    }
}
