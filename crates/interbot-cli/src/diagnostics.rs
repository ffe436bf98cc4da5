//! The diagnostic log on standard error, which `RUST_LOG` selects.

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;

use tracing_subscriber::EnvFilter;

/// What is logged without `RUST_LOG`. iroh's sockets report errors even during an ordinary restart,
/// and the plugins would pass those on to the bot's owner.
const DEFAULT_LOG_FILTER: &str = "error,iroh::socket=off";
/// Maximum number of lines that wait for a slow reader. Further ones are dropped.
const QUEUE_LEN: usize = 4_096;
/// How long the program waits at its end for the remaining lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

enum Message {
    Line(Vec<u8>),
    Flush(mpsc::Sender<()>),
}

/// Writes on a thread of its own, so that a full disk or a blocked or closed pipe does not affect
/// the bot.
#[derive(Clone)]
pub(crate) struct Diagnostics(SyncSender<Message>);

impl Diagnostics {
    /// Starts the thread, and installs the global `tracing` subscriber.
    pub(crate) fn start() -> Self {
        let (sender, messages) = mpsc::sync_channel(QUEUE_LEN);
        std::thread::spawn(move || {
            for message in messages {
                match message {
                    Message::Line(line) => drop(io::stderr().write_all(&line)),
                    Message::Flush(done) => drop(done),
                }
            }
        });

        let filter = match std::env::var(EnvFilter::DEFAULT_ENV) {
            Ok(directives) if !directives.is_empty() => EnvFilter::new(directives),
            _ => EnvFilter::new(DEFAULT_LOG_FILTER),
        };
        let writer = Self(sender.clone());
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(io::stderr().is_terminal())
            .with_writer(move || writer.clone())
            .init();
        Self(sender)
    }

    /// Waits until the queued lines are written, or for [`FLUSH_TIMEOUT`].
    pub(crate) fn finish(self) {
        let (done, flushed) = mpsc::channel();
        let _ = self.0.try_send(Message::Flush(done));
        let _ = flushed.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// Never fails, because the subscriber would report that with `eprintln!`, which can panic.
impl Write for Diagnostics {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let _ = self.0.try_send(Message::Line(line.into()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
