//! Fuzzes [`FrameReader`] against a reference parser.
//!
//! Checks that the frames do not depend on how the stream is split into chunks, that a rejected
//! frame allocates nothing, and that any other frame allocates no more than its size limit allows.
#![no_main]

use std::alloc::System;

use arbitrary::Arbitrary;
use bytes::BytesMut;
use interbot::internal::wire::{FrameError, FrameKind, FrameReader, HEADER_LEN, put_header};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[derive(Arbitrary, Debug)]
struct Input {
    segments: Vec<Segment>,
    /// Lengths of the chunks in which the fuzzed byte stream is fed to the frame reader, used
    /// cyclically.
    chunk_lens: Vec<u16>,
    /// Selects which frame kinds the frame reader accepts, and their size limit. See [`limit`].
    limits: u8,
    /// Whether the fuzz target keeps each parsed frame body, to check that later reads do not
    /// overwrite it.
    keep: bool,
}

/// A segment of the fuzzed byte stream: a complete frame, a bare frame header, or raw bytes.
#[derive(Arbitrary, Debug)]
enum Segment {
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

/// Builds the byte stream to parse by concatenating the first 16 segments of the fuzz input.
fn build_stream(segments: &[Segment]) -> Vec<u8> {
    let mut out = Vec::new();
    for segment in segments.iter().take(16) {
        match segment {
            Segment::Frame {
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
            Segment::Header { length, kind } => {
                out.extend_from_slice(&length.to_be_bytes());
                out.push(*kind);
            }
            Segment::Raw(bytes) => out.extend_from_slice(bytes),
        }
    }
    out
}

/// The result of parsing a stream: its frames, the first error, and the number of leftover bytes.
#[derive(Debug, PartialEq)]
struct Parsed {
    frames: Vec<(FrameKind, [u8; HEADER_LEN], Vec<u8>)>,
    error: Option<FrameError>,
    buffered: usize,
}

/// Returns the maximum body length for frames of `kind` under the fuzzed `limits`, or `None` if
/// such frames are rejected.
///
/// Each of the low five bits of `limits` rejects one kind. The high three bits select the limit.
fn limit(limits: u8, kind: FrameKind) -> Option<usize> {
    let index = KINDS
        .iter()
        .position(|known| *known == kind)
        .expect("KINDS lists every frame kind");
    let max_len = match limits >> 5 {
        0 => kind.max_body(),
        7 => usize::MAX,
        power => 4usize.pow(power.into()),
    };
    (limits >> index & 1 == 0).then_some(max_len)
}

/// Feeds `chunks` to a [`FrameReader`], and checks its allocations after every call.
fn read<'a>(chunks: impl Iterator<Item = &'a [u8]>, limits: u8, keep: bool) -> Parsed {
    let (mut reader, mut parsed) = (
        FrameReader::default(),
        Parsed {
            frames: Vec::new(),
            error: None,
            buffered: 0,
        },
    );
    let mut kept = Vec::new();
    // A growing buffer may double its capacity.
    let max_len = 2 * (FrameKind::Record.max_body() + 128);
    for mut chunk in chunks {
        loop {
            let region = Region::new(ALLOCATOR);
            let next = reader.next(&mut chunk, |kind| limit(limits, kind));
            let change = region.change();
            let allocated = change.bytes_allocated;
            assert!(
                allocated <= max_len,
                "{allocated} bytes allocated for one frame"
            );
            match next {
                Ok(None) => {
                    assert!(
                        chunk.is_empty(),
                        "reader left input unconsumed without returning a frame"
                    );
                    break;
                }
                Ok(Some(frame)) => {
                    assert_eq!(frame.header[4], frame.kind as u8);
                    assert!(limit(limits, frame.kind).is_some_and(
                        |max_len| frame.body.len() <= max_len.min(frame.kind.max_body())
                    ));
                    assert!(frame.body.capacity() <= max_len);
                    if parsed.frames.is_empty() {
                        assert!(
                            allocated <= frame.kind.max_body() + 128,
                            "{allocated} bytes allocated for {:?}",
                            frame.kind
                        );
                    }
                    parsed
                        .frames
                        .push((frame.kind, frame.header, frame.body.to_vec()));
                    if keep {
                        kept.push(frame.body.split().freeze());
                    }
                }
                Err(error) => {
                    assert_eq!(allocated, 0, "rejected frame caused an allocation");
                    parsed.error = Some(error);
                    return parsed;
                }
            }
            assert_eq!(reader.buffered_bytes(), 0);
        }
        assert!(reader.buffered_bytes() <= HEADER_LEN + FrameKind::Record.max_body());
    }
    for (kept, (_, _, body)) in kept.iter().zip(&parsed.frames) {
        assert_eq!(kept, body, "retained body was overwritten");
    }
    parsed.buffered = reader.buffered_bytes();
    parsed
}

/// Parses `bytes` into frames directly from the specification, as a reference to compare
/// [`FrameReader`] with.
fn reference_parse(mut bytes: &[u8], limits: u8) -> Parsed {
    let mut parsed = Parsed {
        frames: Vec::new(),
        error: None,
        buffered: 0,
    };
    while let Some((header, rest)) = bytes.split_first_chunk::<HEADER_LEN>() {
        let (length, number) = (
            u32::from_be_bytes([header[0], header[1], header[2], header[3]]),
            header[4],
        );
        let Some(kind) = KINDS.into_iter().find(|kind| *kind as u8 == number) else {
            parsed.error = Some(FrameError::UnexpectedKind(number));
            return parsed;
        };
        let Some(max_len) = limit(limits, kind).map(|max_len| max_len.min(kind.max_body())) else {
            parsed.error = Some(FrameError::UnexpectedKind(number));
            return parsed;
        };
        if length == 0 || length as usize > max_len + 1 {
            parsed.error = Some(FrameError::InvalidLength {
                kind: number,
                length,
            });
            return parsed;
        }
        let Some((body, rest)) = rest.split_at_checked(length as usize - 1) else {
            break;
        };
        parsed.frames.push((kind, *header, body.to_vec()));
        bytes = rest;
    }
    parsed.buffered = bytes.len();
    parsed
}

fuzz_target!(|input: Input| {
    let bytes = build_stream(&input.segments);
    let unchunked = read([&bytes[..]].into_iter(), input.limits, input.keep);
    assert_eq!(unchunked, reference_parse(&bytes, input.limits));
    if !input.chunk_lens.is_empty() {
        let (mut rest, mut chunk_lens) = (&bytes[..], input.chunk_lens.iter().cycle());
        let chunks = std::iter::from_fn(|| {
            // Limit the number of non-empty chunks to a few thousand. Chunks may be empty.
            let len = usize::from(*chunk_lens.next()?).max(bytes.len() / 4096);
            let (chunk, tail) = rest.split_at(len.min(rest.len()));
            let more = !rest.is_empty();
            rest = tail;
            more.then_some(chunk)
        });
        if input.chunk_lens.iter().any(|len| *len > 0) || bytes.len() >= 4096 {
            assert_eq!(read(chunks, input.limits, !input.keep), unchunked);
        }
    }
    let mut reencoded = BytesMut::new();
    for (kind, header, body) in &unchunked.frames {
        assert_eq!(put_header(&mut reencoded, *kind, body.len()), *header);
        reencoded.extend_from_slice(body);
    }
    assert!(
        bytes.starts_with(&reencoded),
        "re-encoded frames are not a prefix of the stream"
    );
});
