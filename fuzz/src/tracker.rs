//! Tracks how much of a byte stream reached its reader unmodified.

use interbot::internal::wire::{HEADER_LEN, MAX_PLAINTEXT};

use crate::edit::frames;

/// Compares the bytes written to one direction of a stream with the bytes delivered to the reader.
#[derive(Debug, Default)]
pub struct StreamTracker {
    /// All bytes that the sender has written to the tracked stream, before any tampering.
    pub emitted: Vec<u8>,
    /// Length of the prefix of [`emitted`](Self::emitted) that was delivered unmodified.
    pub intact_len: usize,
    /// The bytes that the stream's reader has received, starting at the first byte that an attacker
    /// modified.
    modified: Vec<u8>,
}

impl StreamTracker {
    /// Records that the stream's reader has received `bytes`, and compares them with what the
    /// sender wrote.
    pub fn deliver(&mut self, bytes: &[u8]) {
        let mut matching = 0;
        if self.modified.is_empty() {
            matching = self.emitted[self.intact_len..]
                .iter()
                .zip(bytes)
                .take_while(|(a, b)| a == b)
                .count();
        }
        self.intact_len += matching;
        self.modified.extend_from_slice(&bytes[matching..]);
    }

    /// Returns `true` if the stream was tampered with, that is, the delivered bytes are not a
    /// prefix of the written bytes.
    #[must_use]
    pub fn is_modified(&self) -> bool {
        !self.modified.is_empty()
    }

    /// Returns `true` if the stream's reader has received enough to detect tampering: the first
    /// modified encrypted record is complete, or its header is invalid.
    #[must_use]
    pub fn is_modification_detectable(&self) -> bool {
        let ends = frames(&self.emitted).into_iter().map(|record| record.end);
        let start = ends
            .take_while(|end| *end <= self.intact_len)
            .last()
            .unwrap_or(0);
        let record = [&self.emitted[start..self.intact_len], &self.modified[..]].concat();
        let Some(([a, b, c, d, kind], body)) = record.split_first_chunk::<HEADER_LEN>() else {
            return false;
        };
        let len = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
        self.is_modified()
            && (*kind != 16 || len == 0 || len > 1 + MAX_PLAINTEXT + 16 || body.len() >= len - 1)
    }
}
