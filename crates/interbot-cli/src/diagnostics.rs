//! The log on standard error: what `RUST_LOG` selects, and the remarks of a bot's own process.

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;

use tracing_subscriber::EnvFilter;

use crate::log_queue::LogQueue;

/// What is logged without `RUST_LOG`. iroh's sockets report errors even during an ordinary restart,
/// and the plugins would pass those on to the bot's owner.
const DEFAULT_LOG_FILTER: &str = "error,iroh::socket=off";

static QUEUE: OnceLock<LogQueue<Vec<u8>>> = OnceLock::new();

/// Installs the global `tracing` subscriber.
pub(crate) fn start() {
    let filter = match std::env::var(EnvFilter::DEFAULT_ENV) {
        Ok(directives) if !directives.is_empty() => EnvFilter::new(directives),
        _ => EnvFilter::new(DEFAULT_LOG_FILTER),
    };
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(io::stderr().is_terminal())
        .with_writer(|| Writer)
        .init();
}

/// Queues `line`, which ends with a newline.
pub(crate) fn push(line: Vec<u8>) {
    let write = |line: Vec<u8>| drop(anstream::stderr().write_all(&line));
    QUEUE.get_or_init(|| LogQueue::start(write)).push(line);
}

/// Waits briefly for the queued lines to be written.
pub(crate) fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush();
    }
}

struct Writer;

/// Never fails, because the subscriber would report that with `eprintln!`, which can panic.
impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        push(line.into());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
