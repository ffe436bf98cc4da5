//! A flight recorder, which writes everything that happens to a node to a file, and the replay of
//! such a file.
//!
//! A node is deterministic, so the arguments of [`Node::open`](crate::Node::open) and its later
//! inputs reproduce a run exactly. A [`Recorder`] writes them together with a summary of each
//! output. A [`Replay`] passes them to a new node, and stops at the first output that differs.
//!
//! **A recording is as secret as the bot's key file.** It contains the secret key, the seed of all
//! ephemeral keys, the stored state, and everything that the bot has sent and received.
//!
//! # Examples
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use interbot::recording::{Recorder, Recording, Replay};
//!
//! # let mut options = interbot::Options::default();
//! # let private_file = Vec::new();
//! options.monitors.push(Arc::new(Recorder::new(private_file)));
//!
//! // Later, perhaps in a debugger:
//! let recording = Recording::read(&std::fs::read("bot.rec")?)?;
//! println!("{}", Replay::new(recording).run());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # File format
//!
//! A recording is a CBOR sequence (RFC 8742) of serde-encoded items:
//!
//! 1. The header `["interbot recording", crate version]`. Only that version reads the file.
//! 2. The arguments of `Node::open`, without the crypto provider and the monitors.
//! 3. Any number of inputs and outputs, in the order in which they occurred.

mod arguments;
mod file;
mod replay;

use alloc::sync::Arc;
use core::fmt;
use std::io::{self, BufWriter, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use arguments::OpenArguments;
use file::Entry;
pub use file::{Recording, RecordingError};
pub use replay::{Divergence, Replay, ReplayOutcome, ReplayStep};

use crate::identity::Identity;
use crate::node::{Input, Monitor, Options, Output, StorageItem};
use crate::time::Now;

/// The reason why a [`Recorder`] has stopped. The node keeps running without it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecorderError {
    /// The underlying writer returned an error of this kind.
    #[error("failed to write the recording: {0}")]
    Write(io::ErrorKind),
    /// A second node was started with the same recorder. Create a new recorder for every start of a
    /// node.
    #[error("recorder was already used by another node")]
    AlreadyUsed,
}

/// A [`Monitor`] that records one node from its start until it is dropped. Clones share the same
/// recording.
#[derive(Clone)]
pub struct Recorder(Arc<Mutex<RecorderState>>);

type Writer = BufWriter<Box<dyn Write + Send>>;

struct RecorderState {
    writer: Result<Writer, RecorderError>,
    has_node: bool,
}

impl Recorder {
    /// Creates a recorder that writes to `writer`.
    ///
    /// Output is buffered, and is flushed before each input is processed and whenever the node
    /// becomes idle. Writes happen inside the node's methods, so a slow writer slows the node down.
    #[must_use]
    pub fn new(writer: impl Write + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(RecorderState {
            writer: Ok(BufWriter::new(Box::new(writer))),
            has_node: false,
        })))
    }

    /// Returns the error that stopped the recording, or `None` if there was none.
    #[must_use]
    pub fn error(&self) -> Option<RecorderError> {
        self.lock().writer.as_ref().err().cloned()
    }

    fn lock(&self) -> MutexGuard<'_, RecorderState> {
        // A panic cannot leave the buffer inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends to the recording, unless it has stopped. An I/O error stops it.
    fn write(&self, write: impl FnOnce(&mut Writer) -> io::Result<()>) {
        let mut state = self.lock();
        if let Ok(writer) = &mut state.writer
            && let Err(error) = write(writer)
        {
            state.writer = Err(RecorderError::Write(error.kind()));
        }
    }
}

impl Monitor for Recorder {
    fn on_open(
        &self,
        options: &Options,
        identity: &Identity,
        seed: &[u8; 32],
        now: Now,
        items: &[StorageItem],
    ) {
        if core::mem::replace(&mut self.lock().has_node, true) {
            self.lock().writer = Err(RecorderError::AlreadyUsed);
        }
        let arguments = OpenArguments::new(options, identity, seed, now, items);
        self.write(|writer| file::write_header(writer, &arguments));
    }

    fn on_input(&self, now: Now, input: &Input) {
        self.write(|writer| {
            file::write_item(writer, &Entry::Input(now, input.clone()))?;
            // An input that crashes the node must be in the file.
            writer.flush()
        });
    }

    fn on_output(&self, output: &Output) {
        self.write(|writer| {
            file::write_item(writer, &Entry::Output(file::summarise(output)))?;
            match output {
                Output::Idle { .. } => writer.flush(),
                Output::Do(_) => Ok(()),
            }
        });
    }

    fn on_drop(&self) {
        self.write(Write::flush);
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder")
            .field("error", &self.error())
            .finish_non_exhaustive()
    }
}
