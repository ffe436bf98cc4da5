//! Tracks how much of a byte stream reached its reader unmodified.

use interbot::wire::{HEADER_LEN, MAX_PLAINTEXT};

use crate::edit::frames;

/// Compares the bytes written to one direction of a stream with the bytes delivered to the reader.
#[derive(Debug, Default)]
pub struct Flow {
    /// All bytes that the writer has written.
    pub emitted: Vec<u8>,
    /// Length of the prefix of [`emitted`](Self::emitted) that was delivered unmodified.
    pub clean: usize,
    /// The delivered bytes from the first modified byte onwards.
    altered: Vec<u8>,
}

impl Flow {
    /// Registers `bytes` as delivered to the reader.
    pub fn fed(&mut self, bytes: &[u8]) {
        let mut same = 0;
        if self.altered.is_empty() {
            same = self.emitted[self.clean..]
                .iter()
                .zip(bytes)
                .take_while(|(a, b)| a == b)
                .count();
        }
        self.clean += same;
        self.altered.extend_from_slice(&bytes[same..]);
    }

    /// Returns `true` if the delivered bytes are not a prefix of the written bytes.
    #[must_use]
    pub fn is_altered(&self) -> bool {
        !self.altered.is_empty()
    }

    /// Returns `true` if the reader has enough data to detect a modification: the first modified
    /// record is complete, or its header is invalid.
    #[must_use]
    pub fn altered_record_is_whole(&self) -> bool {
        let ends = frames(&self.emitted).into_iter().map(|record| record.end);
        let start = ends
            .take_while(|end| *end <= self.clean)
            .last()
            .unwrap_or(0);
        let record = [&self.emitted[start..self.clean], &self.altered[..]].concat();
        let Some(([a, b, c, d, kind], body)) = record.split_first_chunk::<HEADER_LEN>() else {
            return false;
        };
        let len = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
        self.is_altered()
            && (*kind != 16 || len == 0 || len > 1 + MAX_PLAINTEXT + 16 || body.len() >= len - 1)
    }
}
