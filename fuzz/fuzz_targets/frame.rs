//! Fuzzes [`FrameReader`] against a reference parser.
//!
//! Checks that the frames do not depend on how the stream is split into chunks, that a rejected
//! frame allocates nothing, and that any other frame allocates no more than its size limit allows.
#![no_main]

use std::alloc::System;

use arbitrary::Arbitrary;
use bytes::BytesMut;
use interbot::wire::{FrameError, FrameKind, FrameReader, HEADER_LEN, put_header};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[derive(Arbitrary, Debug)]
struct Input {
    parts: Vec<Part>,
    /// Lengths of the chunks in which the stream is fed, used cyclically.
    cuts: Vec<u16>,
    /// Selects the accepted frame kinds and their size limit. See [`limit`].
    limits: u8,
    /// Whether frame bodies are split off the reader's buffer and retained.
    keep: bool,
}

/// A segment of the byte stream: a complete frame, a bare header, or raw bytes.
#[derive(Arbitrary, Debug)]
enum Part {
    Frame {
        kind: u8,
        len: u16,
        limit: bool,
        fill: u8,
    },
    Header {
        length: u32,
        kind: u8,
    },
    Raw(Vec<u8>),
}

const KINDS: [FrameKind; 5] = [
    FrameKind::Connect,
    FrameKind::ConnectAck,
    FrameKind::Ack,
    FrameKind::CleartextKo,
    FrameKind::Record,
];

/// Concatenates the first 16 segments into a byte stream.
fn wire(parts: &[Part]) -> Vec<u8> {
    let mut out = Vec::new();
    for part in parts.iter().take(16) {
        match part {
            Part::Frame {
                kind,
                len,
                limit,
                fill,
            } => {
                let kind = KINDS[usize::from(*kind) % KINDS.len()];
                // Use a length around the limit, or an arbitrary one.
                let len = if *limit {
                    kind.max_body() + 2 - usize::from(*len) % 4
                } else {
                    usize::from(*len)
                };
                let len = len.min(kind.max_body() + 2);
                out.extend_from_slice(
                    &u32::try_from(len + 1)
                        .expect("frame length fits in u32")
                        .to_be_bytes(),
                );
                out.push(kind as u8);
                out.resize(out.len() + len, *fill);
            }
            Part::Header { length, kind } => {
                out.extend_from_slice(&length.to_be_bytes());
                out.push(*kind);
            }
            Part::Raw(bytes) => out.extend_from_slice(bytes),
        }
    }
    out
}

/// The result of parsing a stream: its frames, the first error, and the number of leftover bytes.
#[derive(Debug, PartialEq)]
struct Read {
    frames: Vec<(FrameKind, [u8; HEADER_LEN], Vec<u8>)>,
    error: Option<FrameError>,
    held: usize,
}

/// Returns the caller's limit on the body length of `kind`, or `None` if the kind is not accepted.
///
/// Each of the low five bits of `limits` rejects one kind. The high three bits select the limit.
fn limit(limits: u8, kind: FrameKind) -> Option<usize> {
    let at = KINDS
        .iter()
        .position(|known| *known == kind)
        .expect("KINDS lists every frame kind");
    let most = match limits >> 5 {
        0 => kind.max_body(),
        7 => usize::MAX,
        power => 4usize.pow(power.into()),
    };
    (limits >> at & 1 == 0).then_some(most)
}

/// Feeds `chunks` to a [`FrameReader`], and checks its allocations after every call.
fn read<'a>(pieces: impl Iterator<Item = &'a [u8]>, limits: u8, keep: bool) -> Read {
    let (mut reader, mut read) = (
        FrameReader::default(),
        Read {
            frames: Vec::new(),
            error: None,
            held: 0,
        },
    );
    let mut kept = Vec::new();
    // A growing buffer may double its capacity.
    let most = 2 * (FrameKind::Record.max_body() + 128);
    for mut piece in pieces {
        loop {
            let region = Region::new(ALLOCATOR);
            let next = reader.next(&mut piece, |kind| limit(limits, kind));
            let change = region.change();
            let allocated = change.bytes_allocated;
            assert!(
                allocated <= most,
                "{allocated} bytes allocated for one frame"
            );
            match next {
                Ok(None) => {
                    assert!(
                        piece.is_empty(),
                        "reader left input unconsumed without returning a frame"
                    );
                    break;
                }
                Ok(Some(frame)) => {
                    assert_eq!(frame.header[4], frame.kind as u8);
                    assert!(
                        limit(limits, frame.kind)
                            .is_some_and(|most| frame.body.len() <= most.min(frame.kind.max_body()))
                    );
                    assert!(frame.body.capacity() <= most);
                    if read.frames.is_empty() {
                        assert!(
                            allocated <= frame.kind.max_body() + 128,
                            "{allocated} bytes allocated for {:?}",
                            frame.kind
                        );
                    }
                    read.frames
                        .push((frame.kind, frame.header, frame.body.to_vec()));
                    if keep {
                        kept.push(frame.body.split().freeze());
                    }
                }
                Err(error) => {
                    assert_eq!(allocated, 0, "rejected frame caused an allocation");
                    read.error = Some(error);
                    return read;
                }
            }
            assert_eq!(reader.buffered_bytes(), 0);
        }
        assert!(reader.buffered_bytes() <= HEADER_LEN + FrameKind::Record.max_body());
    }
    for (kept, (_, _, body)) in kept.iter().zip(&read.frames) {
        assert_eq!(kept, body, "retained body was overwritten");
    }
    read.held = reader.buffered_bytes();
    read
}

/// Parses `bytes` as the specification describes, without using [`FrameReader`].
fn expected(mut bytes: &[u8], limits: u8) -> Read {
    let mut read = Read {
        frames: Vec::new(),
        error: None,
        held: 0,
    };
    while let Some((header, rest)) = bytes.split_first_chunk::<HEADER_LEN>() {
        let (length, number) = (
            u32::from_be_bytes([header[0], header[1], header[2], header[3]]),
            header[4],
        );
        let Some(kind) = KINDS.into_iter().find(|kind| *kind as u8 == number) else {
            read.error = Some(FrameError::UnexpectedKind(number));
            return read;
        };
        let Some(most) = limit(limits, kind).map(|most| most.min(kind.max_body())) else {
            read.error = Some(FrameError::UnexpectedKind(number));
            return read;
        };
        if length == 0 || length as usize > most + 1 {
            read.error = Some(FrameError::InvalidLength {
                kind: number,
                length,
            });
            return read;
        }
        let Some((body, rest)) = rest.split_at_checked(length as usize - 1) else {
            break;
        };
        read.frames.push((kind, *header, body.to_vec()));
        bytes = rest;
    }
    read.held = bytes.len();
    read
}

fuzz_target!(|input: Input| {
    let bytes = wire(&input.parts);
    let whole = read([&bytes[..]].into_iter(), input.limits, input.keep);
    assert_eq!(whole, expected(&bytes, input.limits));
    if !input.cuts.is_empty() {
        let (mut rest, mut cuts) = (&bytes[..], input.cuts.iter().cycle());
        let pieces = std::iter::from_fn(|| {
            // Limit the number of non-empty chunks to a few thousand. Chunks may be empty.
            let len = usize::from(*cuts.next()?).max(bytes.len() / 4096);
            let (piece, after) = rest.split_at(len.min(rest.len()));
            let more = !rest.is_empty();
            rest = after;
            more.then_some(piece)
        });
        if input.cuts.iter().any(|cut| *cut > 0) || bytes.len() >= 4096 {
            assert_eq!(read(pieces, input.limits, !input.keep), whole);
        }
    }
    let mut again = BytesMut::new();
    for (kind, header, body) in &whole.frames {
        assert_eq!(put_header(&mut again, *kind, body.len()), *header);
        again.extend_from_slice(body);
    }
    assert!(
        bytes.starts_with(&again),
        "re-encoded frames are not a prefix of the stream"
    );
});
