//! Frames: u32 length, u8 kind, body.

use bytes::{BufMut, BytesMut};

/// Bytes of a frame's header.
pub const HEADER_LEN: usize = 5;

/// Longest plaintext of a record: 64 KiB (design of the link, section 7).
pub const MAX_PLAINTEXT: usize = 64 * 1024;

/// A body's memory may be greater by so much, for the sake of the next one, and twice as big as
/// that.
const MAX_SLACK: usize = 1024;

/// What a frame is, by its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    /// Client's first message.
    Connect = 1,
    /// Server's answer to it.
    ConnectAck = 2,
    /// Client's second message.
    Ack = 3,
    /// A refusal in clear, before keys exist.
    CleartextKo = 4,
    /// Something sealed under the link's keys.
    Record = 16,
}

impl FrameKind {
    /// The kind with this number.
    #[must_use]
    pub const fn from_wire(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Connect,
            2 => Self::ConnectAck,
            3 => Self::Ack,
            4 => Self::CleartextKo,
            16 => Self::Record,
            _ => return None,
        })
    }

    /// Most bytes that a body of this kind may have.
    #[must_use]
    pub const fn max_body(self) -> usize {
        match self {
            Self::Connect => 128,
            Self::ConnectAck | Self::Ack => 2048,
            Self::CleartextKo => 5,
            Self::Record => MAX_PLAINTEXT + crate::crypto::TAG_LEN,
        }
    }
}

/// A frame that cannot be read; the stream is worthless after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The length is zero or above the limit of its kind; nothing was allocated for it.
    #[error("invalid length {length} for frame kind {kind}")]
    InvalidLength {
        /// Kind as received.
        kind: u8,
        /// Length as received: kind and body.
        length: u32,
    },
    /// No such kind, or not at this point of the link.
    #[error("unexpected frame kind {0}")]
    UnexpectedKind(u8),
}

/// One whole frame; the reader's own buffer, so that a record can be opened in place.
#[derive(Debug)]
pub struct Frame<'a> {
    /// What it is.
    pub kind: FrameKind,
    /// Length and kind as they stood on the wire; the associated data of sealed bodies.
    pub header: [u8; HEADER_LEN],
    /// What follows the header.
    pub body: &'a mut BytesMut,
}

/// Cuts a stream of bytes into frames, one at a time, and holds at most one.
#[derive(Debug, Default)]
pub struct FrameReader {
    header: [u8; HEADER_LEN],
    header_len: usize,
    body: BytesMut,
    /// How much memory the body has: a message that somebody keeps holds all of it.
    capacity: usize,
    /// Whether `body` was handed out and must be emptied before the next frame.
    done: bool,
}

impl FrameReader {
    /// Takes from the front of `input` what the next frame needs, and returns the frame once it is
    /// whole.
    ///
    /// `limit` says how long a body of this kind may be now, or that none is expected; it is asked
    /// as soon as the header is there, before memory is reserved, and never allows more than
    /// [`FrameKind::max_body`]. Bytes behind the frame stay in `input`. The body is the caller's to
    /// take; what it leaves is dropped by the next call.
    ///
    /// # Errors
    /// [`FrameError`]; the reader must not be used after it.
    pub fn next<'a>(
        &'a mut self,
        input: &mut &[u8],
        limit: impl FnOnce(FrameKind) -> Option<usize>,
    ) -> Result<Option<Frame<'a>>, FrameError> {
        if core::mem::take(&mut self.done) {
            self.header_len = 0;
            self.body.clear();
        }
        let begins = self.header_len < HEADER_LEN;
        if begins && !self.read_header(input) {
            return Ok(None);
        }
        let [a, b, c, d, number] = self.header;
        let length = u32::from_be_bytes([a, b, c, d]);
        let kind = FrameKind::from_wire(number).ok_or(FrameError::UnexpectedKind(number))?;
        if begins {
            let limit = limit(kind)
                .ok_or(FrameError::UnexpectedKind(number))?
                .min(kind.max_body());
            if length == 0 || length as usize - 1 > limit {
                return Err(FrameError::InvalidLength {
                    kind: number,
                    length,
                });
            }
        }
        let body_len = length as usize - 1;
        let missing = body_len - self.body.len();
        if self.body.is_empty() {
            if self.capacity > MAX_SLACK + 2 * body_len {
                (self.body, self.capacity) = (BytesMut::new(), 0);
            }
            self.body.reserve(body_len);
            self.capacity = self.capacity.max(body_len);
        }
        let (now, rest) = input.split_at(missing.min(input.len()));
        self.body.extend_from_slice(now);
        *input = rest;
        if now.len() < missing {
            return Ok(None);
        }
        self.done = true;
        Ok(Some(Frame {
            kind,
            header: self.header,
            body: &mut self.body,
        }))
    }

    /// Takes what is missing of the header; whether it is whole now.
    fn read_header(&mut self, input: &mut &[u8]) -> bool {
        let n = input.len().min(HEADER_LEN - self.header_len);
        let (head, rest) = input.split_at(n);
        self.header[self.header_len..][..n].copy_from_slice(head);
        self.header_len += n;
        *input = rest;
        self.header_len == HEADER_LEN
    }

    /// Bytes of an unfinished frame that are held, and whether there is one.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        if self.done {
            0
        } else {
            self.header_len + self.body.len()
        }
    }
}

/// Writes a frame's header for a body of `body_len` bytes and returns it.
///
/// # Panics
/// When the body is longer than its kind allows; callers check their own input before.
pub fn put_header(out: &mut BytesMut, kind: FrameKind, body_len: usize) -> [u8; HEADER_LEN] {
    assert!(
        body_len <= kind.max_body(),
        "a frame is built within its limit"
    );
    let length = u32::try_from(body_len + 1).expect("a limit fits 32 bits");
    let [a, b, c, d] = length.to_be_bytes();
    let header = [a, b, c, d, kind as u8];
    out.put_slice(&header);
    header
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    fn accept_any(kind: FrameKind) -> Option<usize> {
        Some(kind.max_body())
    }

    fn frame(kind: FrameKind, body: &[u8]) -> Vec<u8> {
        let mut out = BytesMut::new();
        put_header(&mut out, kind, body.len());
        out.extend_from_slice(body);
        out.to_vec()
    }

    fn read_all(mut input: &[u8], step: usize) -> Result<Vec<(FrameKind, Vec<u8>)>, FrameError> {
        let (mut reader, mut out) = (FrameReader::default(), Vec::new());
        while !input.is_empty() {
            let (mut chunk, rest) = input.split_at(step.min(input.len()));
            input = rest;
            while !chunk.is_empty() {
                if let Some(frame) = reader.next(&mut chunk, accept_any)? {
                    out.push((frame.kind, frame.body.to_vec()));
                }
            }
        }
        Ok(out)
    }

    #[test]
    fn framing_is_independent_of_chunk_boundaries() {
        let wire = [
            frame(FrameKind::Connect, b"abc"),
            frame(FrameKind::CleartextKo, b""),
            frame(FrameKind::Record, &[7; 300]),
        ]
        .concat();
        let whole = read_all(&wire, wire.len()).expect("good frames");
        assert_eq!(whole.len(), 3);
        for step in 1..wire.len() {
            assert_eq!(read_all(&wire, step).as_ref(), Ok(&whole), "step {step}");
        }
    }

    #[test]
    fn short_frame_does_not_retain_large_buffer() {
        let wire = [
            frame(FrameKind::Record, &[7; 60_000]),
            frame(FrameKind::Record, &[7; 300]),
        ]
        .concat();
        let (mut reader, mut input) = (FrameReader::default(), &wire[..]);
        drop(
            reader
                .next(&mut input, accept_any)
                .expect("good")
                .expect("whole")
                .body
                .split(),
        );
        let short = reader
            .next(&mut input, accept_any)
            .expect("good")
            .expect("whole")
            .body
            .capacity();
        assert!((300..3_000).contains(&short), "{short}");
    }

    #[test]
    fn truncated_frame_is_buffered() {
        let wire = frame(FrameKind::Ack, &[1; 40]);
        for len in 0..wire.len() {
            let mut reader = FrameReader::default();
            assert!(
                matches!(reader.next(&mut &wire[..len], accept_any), Ok(None)),
                "cut {len}"
            );
            assert_eq!(reader.buffered_bytes(), len);
        }
    }

    #[test]
    fn oversized_frame_is_rejected_before_allocation() {
        for (kind, limit) in [(1u8, 128u32), (2, 2048), (3, 2048), (4, 5), (16, 65_552)] {
            for (length, good) in [
                (0, false),
                (limit + 1, true),
                (limit + 2, false),
                (u32::MAX, false),
            ] {
                let mut header = length.to_be_bytes().to_vec();
                header.push(kind);
                let mut reader = FrameReader::default();
                let got = reader
                    .next(&mut &header[..], accept_any)
                    .map(|f| f.is_some());
                assert_eq!(
                    got,
                    if good {
                        Ok(false)
                    } else {
                        Err(FrameError::InvalidLength { kind, length })
                    }
                );
                assert!(good || reader.body.capacity() == 0);
            }
        }
    }

    #[test]
    fn caller_limit_can_only_lower_frame_limit() {
        let next = |length: u32, limit| {
            let mut header = length.to_be_bytes().to_vec();
            header.push(16);
            FrameReader::default()
                .next(&mut &header[..], |_| Some(limit))
                .map(|f| f.is_some())
        };
        assert_eq!(
            (next(276, 275), next(277, 275)),
            (
                Ok(false),
                Err(FrameError::InvalidLength {
                    kind: 16,
                    length: 277
                })
            )
        );
        assert_eq!(
            next(65_554, usize::MAX),
            Err(FrameError::InvalidLength {
                kind: 16,
                length: 65_554
            })
        );
    }

    #[test]
    fn unknown_or_unexpected_frame_kind_is_rejected() {
        for kind in [0u8, 5, 15, 17, 255] {
            let wire = [0, 0, 0, 2, kind, 0];
            assert_eq!(read_all(&wire, 6), Err(FrameError::UnexpectedKind(kind)));
        }
        let wire = frame(FrameKind::Record, b"x");
        let got = FrameReader::default()
            .next(&mut &wire[..], |kind| {
                (kind != FrameKind::Record).then_some(9)
            })
            .map(|_| ());
        assert_eq!(got, Err(FrameError::UnexpectedKind(16)));
    }
}
