//! The self-describing form in which an item is stored as a redb value.
//!
//! ```text
//! marker (8) ‖ length of the frame (4) ‖ sequence (8) ‖ key length (1) ‖ key ‖ value ‖ checksum (8)
//! ```
//!
//! redb refuses a whole file if one of its pages is damaged. Frames can be found in such a file
//! without its B-trees, by searching for the marker ("file carving"). The marker is derived from
//! the bot's secret key, so a peer cannot embed a frame of its own in a value that it sends.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use interbot::Identity;

const MARKER_LEN: usize = 8;
const CHECKSUM_LEN: usize = 8;
/// Number of bytes that a salvage searches at once.
const SCAN_CHUNK_LEN: u64 = 1 << 20;
/// Bounds the memory that a damaged length field can claim. No storage item is nearly as long.
const MAX_SALVAGED_LEN: u64 = 64 << 20;

/// The bytes with which all frames of one bot start.
#[derive(Clone, Copy)]
pub(super) struct Marker([u8; MARKER_LEN]);

impl Marker {
    pub(super) fn new(identity: &Identity) -> Self {
        let secret = identity.secret_text();
        let hash = blake3::derive_key("interbot storage frame marker", secret.as_bytes());
        Self(std::array::from_fn(|index| hash[index]))
    }
}

/// One version of a storage item.
#[derive(Clone, Copy)]
pub(super) struct Frame<'a> {
    /// The number of the write. Of two frames with the same key, the higher one is current.
    pub(super) sequence: u64,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Fails if the key is longer than 255 bytes, or the frame longer than 4 GiB.
    pub(super) fn encode(&self, marker: Marker) -> io::Result<Vec<u8>> {
        let too_long = |error| io::Error::new(io::ErrorKind::InvalidInput, error);
        let len = MARKER_LEN + 4 + 8 + 1 + self.key.len() + self.value.len() + CHECKSUM_LEN;
        let mut bytes = Vec::with_capacity(len);
        bytes.extend(marker.0);
        bytes.extend(u32::try_from(len).map_err(too_long)?.to_be_bytes());
        bytes.extend(self.sequence.to_be_bytes());
        bytes.push(u8::try_from(self.key.len()).map_err(too_long)?);
        bytes.extend_from_slice(self.key);
        bytes.extend_from_slice(self.value);
        let checksum = blake3::hash(&bytes);
        bytes.extend_from_slice(&checksum.as_bytes()[..CHECKSUM_LEN]);
        Ok(bytes)
    }

    /// Parses a frame without verifying its checksum.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (contents, _) = bytes.split_last_chunk::<CHECKSUM_LEN>()?;
        let (sequence, rest) = contents.get(MARKER_LEN + 4..)?.split_first_chunk()?;
        let (key_len, rest) = rest.split_first()?;
        let (key, value) = rest.split_at_checked(usize::from(*key_len))?;
        Some(Self {
            sequence: u64::from_be_bytes(*sequence),
            key,
            value,
        })
    }

    /// Parses a frame, or returns `None` if it is damaged.
    pub(super) fn verify(bytes: &'a [u8]) -> Option<Self> {
        let (contents, checksum) = bytes.split_last_chunk::<CHECKSUM_LEN>()?;
        Self::parse(bytes).filter(|_| blake3::hash(contents).as_bytes().starts_with(checksum))
    }
}

/// Calls `found` with every intact frame in `file`, including superseded ones in free pages.
pub(super) fn scan<E: From<io::Error>>(
    mut file: &File,
    marker: Marker,
    mut found: impl FnMut(Frame<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let file_len = file.metadata()?.len();
    let mut read = |offset: u64, len: u64| {
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(offset))?;
        file.take(len).read_to_end(&mut bytes).map(|_| bytes)
    };
    for start in (0..file_len).step_by(SCAN_CHUNK_LEN as usize) {
        // The overlap completes the marker and the length of a frame that starts in this chunk.
        let chunk = read(start, SCAN_CHUNK_LEN + MARKER_LEN as u64 + 3)?;
        for offset in memchr::memmem::find_iter(&chunk, &marker.0) {
            let Some(len) = chunk[offset + MARKER_LEN..].first_chunk() else {
                continue;
            };
            let len = u64::from(u32::from_be_bytes(*len)).min(MAX_SALVAGED_LEN);
            if let Some(frame) = Frame::verify(&read(start + offset as u64, len)?) {
                found(frame)?;
            }
        }
    }
    Ok(())
}
