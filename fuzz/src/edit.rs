//! Modifications that an on-path attacker makes to a byte stream.

use std::ops::Range;

use arbitrary::Arbitrary;
use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use interbot::internal::wire::HEADER_LEN;
use sha2::Sha256;

use crate::keys::community;

/// One modification that a simulated attacker makes to a byte stream. Out-of-range offsets and
/// frame indices wrap around.
#[derive(Arbitrary, Clone, Debug)]
pub enum Edit {
    /// Flips one bit of the byte at `offset` in the attacked stream.
    Flip { offset: u16, bit: u8 },
    /// Overwrites the byte at `offset` in the attacked stream.
    Set { offset: u16, byte: u8 },
    /// Drops all bytes of the attacked stream from `offset` onwards.
    Truncate { offset: u16 },
    /// Drops a range of bytes from the attacked stream.
    Remove { offset: u16, len: u8 },
    /// Inserts `bytes` into the attacked stream at `offset`.
    Insert { offset: u16, bytes: Vec<u8> },
    /// Duplicates a range of bytes in the attacked stream.
    Duplicate { offset: u16, len: u8 },
    /// Overwrites the length field in the header of one frame of the attacked stream.
    SetLength { frame: u8, length: u32 },
    /// Overwrites the kind field in the header of one frame of the attacked stream.
    SetKind { frame: u8, kind: u8 },
    /// Swaps two frames of the attacked stream.
    SwapFrames { a: u8, b: u8 },
    /// Drops one frame from the attacked stream.
    DropFrame { frame: u8 },
    /// Duplicates one frame of the attacked stream.
    DuplicateFrame { frame: u8 },
    /// Replaces the ephemeral X25519 key in a CONNECT or CONNECT+ACK handshake frame by a
    /// small-order or non-canonical point.
    WeakKey { index: u8 },
    /// Rewrites the frame header and the authentication tag so that the attacked bytes form one
    /// CONNECT handshake frame with a valid tag. An attacker needs only the community id to compute
    /// the tag.
    Retag,
}

/// X25519 public keys that must be rejected: points of small order, and the non-canonical value p.
const WEAK_KEYS: [[u8; 32]; 5] = [
    [0; 32],
    {
        let mut one = [0; 32];
        one[0] = 1;
        one
    },
    [
        0xe0, 0xeb, 0x7a, 0x7c, 0x3b, 0x41, 0xb8, 0xae, 0x16, 0x56, 0xe3, 0xfa, 0xf1, 0x9f, 0xc4,
        0x6a, 0xda, 0x09, 0x8d, 0xeb, 0x9c, 0x32, 0xb1, 0xfd, 0x86, 0x62, 0x05, 0x16, 0x5f, 0x49,
        0xb8, 0x00,
    ],
    {
        let mut minus_one = [0xff; 32];
        minus_one[0] = 0xec;
        minus_one[31] = 0x7f;
        minus_one
    },
    {
        let mut p = [0xff; 32];
        p[0] = 0xed;
        p[31] = 0x7f;
        p
    },
];

impl Edit {
    /// Applies this attacker's modification to the byte stream `bytes`.
    pub fn apply(&self, bytes: &mut Vec<u8>) {
        let len = bytes.len();
        let wrap = |offset: u16| usize::from(offset) % len.max(1);
        let range = |offset: u16, n: u8| wrap(offset)..(wrap(offset) + usize::from(n)).min(len);
        let frames = frames(bytes);
        let frame = |n: u8| frames.get(usize::from(n) % frames.len().max(1)).cloned();
        match self {
            Self::Insert { offset, bytes: new } => {
                let offset = usize::from(*offset) % (len + 1);
                bytes.splice(offset..offset, new.iter().copied());
            }
            _ if len == 0 => {}
            Self::Flip { offset, bit } => bytes[wrap(*offset)] ^= 1 << (bit % 8),
            Self::Set { offset, byte } => bytes[wrap(*offset)] = *byte,
            Self::Truncate { offset } => bytes.truncate(wrap(*offset)),
            Self::Remove { offset, len } => {
                bytes.drain(range(*offset, *len));
            }
            Self::Duplicate { offset, len } => {
                let copy = bytes[range(*offset, *len)].to_vec();
                let offset = wrap(*offset);
                bytes.splice(offset..offset, copy);
            }
            Self::SetLength { frame: n, length } => {
                if let Some(head) =
                    frame(*n).and_then(|frame| bytes.get_mut(frame.start..frame.start + 4))
                {
                    head.copy_from_slice(&length.to_be_bytes());
                }
            }
            Self::SetKind { frame: n, kind } => {
                if let Some(byte) = frame(*n).and_then(|frame| bytes.get_mut(frame.start + 4)) {
                    *byte = *kind;
                }
            }
            Self::SwapFrames { a, b } => {
                let mut contents: Vec<Vec<u8>> = frames
                    .iter()
                    .map(|frame| bytes[frame.clone()].to_vec())
                    .collect();
                let count = contents.len();
                contents.swap(usize::from(*a) % count, usize::from(*b) % count);
                *bytes = contents.concat();
            }
            Self::DropFrame { frame: n } => {
                if let Some(frame) = frame(*n) {
                    bytes.drain(frame);
                }
            }
            Self::DuplicateFrame { frame: n } => {
                if let Some(frame) = frame(*n) {
                    let copy = bytes[frame.clone()].to_vec();
                    bytes.splice(frame.start..frame.start, copy);
                }
            }
            Self::WeakKey { index } => {
                // In CONNECT, the key follows the header, two versions, the link kind, the suite
                // count and two suites. In CONNECT+ACK, it follows the header, version and suite.
                let offset = if bytes.get(4) == Some(&1) {
                    HEADER_LEN + 6
                } else {
                    HEADER_LEN + 2
                };
                if let Some(key) = bytes.get_mut(offset..offset + 32) {
                    key.copy_from_slice(&WEAK_KEYS[usize::from(*index) % WEAK_KEYS.len()]);
                }
            }
            Self::Retag => retag(bytes),
        }
    }
}

/// Modifies the byte stream `bytes` by applying the first eight of the attacker's `edits`, in
/// order.
pub fn apply(edits: &[Edit], bytes: &mut Vec<u8>) {
    for edit in edits.iter().take(8) {
        edit.apply(bytes);
    }
}

/// Splits `bytes` into frames according to their length fields. The last frame may be incomplete.
#[must_use]
pub fn frames(bytes: &[u8]) -> Vec<Range<usize>> {
    let (mut start, mut out) = (0, Vec::new());
    while start < bytes.len() {
        let claimed = bytes[start..]
            .first_chunk()
            .map_or(usize::MAX, |head| u32::from_be_bytes(*head) as usize);
        let end = start
            .saturating_add(4)
            .saturating_add(claimed)
            .clamp(start + 1, bytes.len());
        out.push(start..end);
        start = end;
    }
    out
}

/// Rewrites `bytes` into a CONNECT handshake frame with a valid authentication tag, assuming no TLS
/// channel binding. Implements [`Edit::Retag`].
fn retag(bytes: &mut [u8]) {
    const TAG_LEN: usize = 16;
    let Some((header, body)) = bytes.split_first_chunk_mut::<HEADER_LEN>() else {
        return;
    };
    let len = u32::try_from(body.len() + 1).expect("input length fits in u32");
    header[..4].copy_from_slice(&len.to_be_bytes());
    header[4] = 1;
    let Some((head, tag)) = body.split_last_chunk_mut::<TAG_LEN>() else {
        return;
    };
    let mut key = [0; 32];
    Hkdf::<Sha256>::new(Some(b"interbot link 1 tag"), community().as_bytes())
        .expand(&[], &mut key)
        .expect("32 bytes is a valid HKDF output length");
    let mut mac =
        <Hmac<Sha256> as KeyInit>::new_from_slice(&key).expect("HMAC accepts keys of any length");
    mac.update(b"interbot link 1\0");
    mac.update(&[0; 33]);
    mac.update(community().as_bytes());
    mac.update(&[1]);
    mac.update(head);
    tag.copy_from_slice(&mac.finalize().into_bytes()[..TAG_LEN]);
}
