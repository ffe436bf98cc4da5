//! In-memory recordings of the inputs and outputs of simulated bots, for later replay.

use alloc::sync::Arc;
use alloc::vec::Vec;
use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};

use crate::node::Monitor;
use crate::recording::Recorder;

/// A shared in-memory buffer for the flight recording of one simulated bot, from one start until
/// the bot stops.
#[derive(Clone, Debug, Default)]
pub(super) struct RecordingBuffer(Arc<Mutex<Vec<u8>>>);

impl RecordingBuffer {
    pub(super) fn recorder(&self) -> Arc<dyn Monitor> {
        Arc::new(Recorder::new(self.clone()))
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

impl Write for RecordingBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
