//! Length-prefixed framing of a byte stream: `u32 length ‖ u8 kind ‖ body`.
//!
//! See section 4 of the [specification](crate::manual::protocol).

use bytes::{BufMut, BytesMut};

/// Length in bytes of a frame header: a `u32` length and a `u8` kind.
pub const HEADER_LEN: usize = 5;

/// Maximum length in bytes of the plaintext in one encrypted record on a link.
pub const MAX_PLAINTEXT: usize = 64 * 1024;

/// Allowance in bytes for reusing an oversized read buffer: the buffer is reused for a frame if its
/// capacity is at most twice the frame's body length plus this.
const MAX_SLACK: usize = 1024;

/// The type of a frame. The discriminant is its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    /// CONNECT, the client's first handshake message.
    Connect = 1,
    /// CONNECT+ACK, the server's response to CONNECT.
    ConnectAck = 2,
    /// ACK, the client's second handshake message.
    Ack = 3,
    /// An unauthenticated refusal of the handshake, which the server may send instead of its normal
    /// response (CONNECT+ACK).
    CleartextKo = 4,
    /// A record that is encrypted under the link's application keys.
    Record = 16,
}

impl FrameKind {
    /// Returns the frame kind with this wire number, or `None` if the number is unknown.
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

    /// Returns the maximum body length in bytes for frames of this kind.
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

/// An invalid frame header. The stream cannot be resynchronised and must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The frame length is zero or exceeds the limit for its kind.
    #[error("invalid length {length} for frame kind {kind}")]
    InvalidLength {
        /// The kind field of the frame header.
        kind: u8,
        /// The length field of the frame header, which counts the kind byte and the body.
        length: u32,
    },
    /// The frame kind is unknown, or is not allowed in the current state of the link.
    #[error("unexpected frame kind {0}")]
    UnexpectedKind(u8),
}

/// A complete frame. Its body borrows the reader's buffer, so that it can be decrypted in place.
#[derive(Debug)]
pub struct Frame<'a> {
    /// The type of the frame.
    pub kind: FrameKind,
    /// The frame header as received. It is the associated data for decrypting the body.
    pub header: [u8; HEADER_LEN],
    /// The bytes that follow the frame header.
    pub body: &'a mut BytesMut,
}

/// An incremental parser that splits a byte stream into frames. It buffers at most one frame.
#[derive(Debug, Default)]
pub struct FrameReader {
    header: [u8; HEADER_LEN],
    header_len: usize,
    body: BytesMut,
    /// The capacity in bytes of the buffer allocated for frame bodies. A message that is split off
    /// the buffer keeps the whole allocation alive.
    capacity: usize,
    /// `true` if the buffered frame was already returned to the caller, so the buffer must be
    /// cleared before the next frame is read.
    done: bool,
}

impl FrameReader {
    /// Consumes bytes from `input` up to the end of the next frame, and returns that frame.
    ///
    /// Returns `Ok(None)` if `input` ends before the frame is complete. `limit` is called as soon
    /// as the header is complete, before any allocation. It returns the maximum body length for the
    /// kind, or `None` if the kind is not allowed now. It cannot raise the limit above
    /// [`FrameKind::max_body`]. The caller may take the body; the next call discards what is left.
    ///
    /// # Errors
    ///
    /// Returns an error if the header is invalid. The reader must not be used afterwards.
    pub fn next<'a>(
        &'a mut self,
        input: &mut &[u8],
        limit: impl FnOnce(FrameKind) -> Option<usize>,
    ) -> Result<Option<Frame<'a>>, FrameError> {
        // The frame that the previous call has returned borrows the buffer, so it could not be
        // discarded until now.
        if core::mem::take(&mut self.done) {
            self.header_len = 0;
            self.body.clear();
        }

        // Complete the header, unless an earlier call has already read and validated it.
        let is_new_frame = self.header_len < HEADER_LEN;
        if is_new_frame && !self.read_header(input) {
            return Ok(None);
        }
        let [a, b, c, d, number] = self.header;
        let length = u32::from_be_bytes([a, b, c, d]);
        let kind = FrameKind::from_wire(number).ok_or(FrameError::UnexpectedKind(number))?;

        if is_new_frame {
            // L-2, L-14: the peer chooses the length, so it is checked before anything is
            // allocated. It counts the kind byte as well as the body.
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

        // The length has been checked, so one allocation can hold the whole body, however many
        // pieces it arrives in.
        let body_len = length as usize - 1;
        let missing = body_len - self.body.len();
        if self.body.is_empty() {
            // The caller may split the body off and cache it, which keeps the whole allocation
            // alive. A small frame therefore does not reuse the buffer of a much larger one.
            if self.capacity > MAX_SLACK + 2 * body_len {
                self.body = BytesMut::new();
                self.capacity = 0;
            }
            self.body.reserve(body_len);
            self.capacity = self.capacity.max(body_len);
        }

        // Take only this frame's bytes. The rest of `input` is left for the next call.
        let (chunk, rest) = input.split_at(missing.min(input.len()));
        self.body.extend_from_slice(chunk);
        *input = rest;
        if chunk.len() < missing {
            return Ok(None);
        }

        self.done = true;
        Ok(Some(Frame {
            kind,
            header: self.header,
            body: &mut self.body,
        }))
    }

    /// Consumes the missing header bytes from `input`. Returns `true` if the header is complete.
    fn read_header(&mut self, input: &mut &[u8]) -> bool {
        let n = input.len().min(HEADER_LEN - self.header_len);
        let (head, rest) = input.split_at(n);
        self.header[self.header_len..][..n].copy_from_slice(head);
        self.header_len += n;
        *input = rest;
        self.header_len == HEADER_LEN
    }

    /// Returns the number of buffered bytes of an incomplete frame, including its header.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        if self.done {
            0
        } else {
            self.header_len + self.body.len()
        }
    }
}

/// Appends a frame header for a body of `body_len` bytes to `out`, and returns the header.
///
/// # Panics
///
/// Panics if `body_len` exceeds [`FrameKind::max_body`].
pub fn put_header(out: &mut BytesMut, kind: FrameKind, body_len: usize) -> [u8; HEADER_LEN] {
    assert!(
        body_len <= kind.max_body(),
        "frame body exceeds the limit of its kind"
    );
    let length = u32::try_from(body_len + 1).expect("frame limits fit in a u32");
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
        let whole = read_all(&wire, wire.len()).expect("valid frames");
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
        let long = reader.next(&mut input, accept_any).expect("valid frame");
        // Take the body and release it, as the consumer of a message would.
        drop(long.expect("complete frame").body.split());
        let short = reader
            .next(&mut input, accept_any)
            .expect("valid frame")
            .expect("complete frame")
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
                "truncated to {len} bytes"
            );
            assert_eq!(reader.buffered_bytes(), len);
        }
    }

    #[test]
    fn oversized_frame_is_rejected_before_allocation() {
        for (kind, limit) in [(1u8, 128u32), (2, 2048), (3, 2048), (4, 5), (16, 65_552)] {
            for (length, is_valid) in [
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
                    if is_valid {
                        Ok(false)
                    } else {
                        Err(FrameError::InvalidLength { kind, length })
                    }
                );
                assert!(is_valid || reader.body.capacity() == 0);
            }
        }
    }

    #[test]
    fn caller_can_lower_but_not_raise_maximum_frame_length() {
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
