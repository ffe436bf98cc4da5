//! The diagnostic log on standard error, which `RUST_LOG` selects.

use std::io::{self, IsTerminal, Write};

use tracing_subscriber::EnvFilter;

use crate::log_queue::LogQueue;

/// What is logged without `RUST_LOG`. iroh's sockets report errors even during an ordinary restart,
/// and the plugins would pass those on to the bot's owner.
const DEFAULT_LOG_FILTER: &str = "error,iroh::socket=off";

#[derive(Clone)]
pub(crate) struct Diagnostics(LogQueue<Vec<u8>>);

impl Diagnostics {
    /// Installs the global `tracing` subscriber.
    pub(crate) fn start() -> Self {
        let queue = LogQueue::start(|line: Vec<u8>| drop(io::stderr().write_all(&line)));

        let filter = match std::env::var(EnvFilter::DEFAULT_ENV) {
            Ok(directives) if !directives.is_empty() => EnvFilter::new(directives),
            _ => EnvFilter::new(DEFAULT_LOG_FILTER),
        };
        let writer = Self(queue.clone());
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(io::stderr().is_terminal())
            .with_writer(move || writer.clone())
            .init();
        Self(queue)
    }

    /// Waits briefly for the queued lines to be written.
    pub(crate) fn finish(self) {
        self.0.flush();
    }
}

/// Never fails, because the subscriber would report that with `eprintln!`, which can panic.
impl Write for Diagnostics {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.push(line.into());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
