//! The messages of the handshake.

use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::close::PeerError;
use crate::crypto::CipherSuite;
use crate::macros::redacted_debug;
use crate::wire::{DecodeError, FixedReader};

/// The protocol's version; it appears in offers and in every key.
pub const VERSION: u8 = 1;

/// Most bytes of credentials.
pub const MAX_CREDENTIALS_LEN: usize = 1024;

/// Most bytes of a challenge string.
pub const MAX_CHALLENGE_LEN: usize = 256;

pub(super) const TAG_LEN: usize = 16;
const CONNECT_ACK_HEADER_LEN: usize = 66;

/// What the client asks to be on this link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
#[repr(u8)]
pub enum LinkKind {
    /// A member of the community.
    Member = 0,
    /// Somebody who wants to become one.
    Applicant = 1,
}

/// What a bot can do, as bits of a u32; bits without a name here are kept and ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Capabilities(u32);

impl Capabilities {
    /// Nothing declared: a member that serves.
    pub const NONE: Self = Self(0);
    /// Takes no links.
    pub const CLIENT_ONLY: Self = Self(1);
    /// Runs where waking is costly: keepalive times are three times as long on its links.
    pub const MOBILE: Self = Self(2);

    /// Bits that have a name.
    const KNOWN: Self = Self::CLIENT_ONLY.with(Self::MOBILE);

    /// Those that have a name: a node sends others as 0, and a test may send them all the same.
    pub(crate) const fn known(self) -> Self {
        Self(self.0 & Self::KNOWN.0)
    }

    /// Keeps all bits.
    #[must_use]
    pub const fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// The bits as they travel.
    #[must_use]
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// Both sets of bits.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether all bits of `other` are set.
    #[must_use]
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// What each side says about itself, under its signature.
#[derive(Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct PeerParams {
    /// What the bot can do.
    pub capabilities: Capabilities,
    /// Height of the newest epoch the bot knows; 0 without a ledger.
    pub epoch_height: u32,
    /// Id of that epoch; zeros without a ledger.
    pub epoch_id: [u8; 32],
    /// Proof of membership or an invitation; at most [`MAX_CREDENTIALS_LEN`] bytes, empty without a ledger.
    pub credentials: Bytes,
}

redacted_debug!(PeerParams: capabilities, epoch_height);

impl PeerParams {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(42 + self.credentials.len());
        out.put_u32(self.capabilities.0);
        out.put_u32(self.epoch_height);
        out.put_slice(&self.epoch_id);
        out.put_u16(
            u16::try_from(self.credentials.len())
                .expect("credentials were checked against their limit"),
        );
        out.put_slice(&self.credentials);
        out
    }

    fn decode(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let (capabilities, epoch_height, epoch_id) =
            (Capabilities(r.u32()?), r.u32()?, *r.array()?);
        let len = usize::from(r.u16()?);
        if len > MAX_CREDENTIALS_LEN {
            return Err(DecodeError);
        }
        let credentials = Bytes::copy_from_slice(r.bytes(len)?);
        Ok(Self {
            capabilities,
            epoch_height,
            epoch_id,
            credentials,
        })
    }
}

/// CONNECT without its tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConnectHeader {
    pub(super) versions: (u8, u8),
    pub(super) kind: LinkKind,
    /// Numbers, because later versions may offer suites that this one does not know.
    pub(super) suites: Vec<u8>,
    pub(super) ephemeral_key: [u8; 32],
    pub(super) challenge: [u8; 32],
}

impl ConnectHeader {
    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_slice(&[self.versions.0, self.versions.1, self.kind as u8]);
        out.put_u8(u8::try_from(self.suites.len()).expect("at most four suites are offered"));
        out.put_slice(&self.suites);
        out.put_slice(&self.ephemeral_key);
        out.put_slice(&self.challenge);
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, PeerError> {
        let parse = |mut r: FixedReader<'_>| {
            let versions = (r.u8()?, r.u8()?);
            let kind = if r.bool()? {
                LinkKind::Applicant
            } else {
                LinkKind::Member
            };
            let count = usize::from(r.u8()?);
            let suites = r.bytes(count)?.to_vec();
            let has_duplicate = (1..count).any(|index| suites[..index].contains(&suites[index]));
            if versions.0 > versions.1 || !(1..=4).contains(&count) || has_duplicate {
                return Err(DecodeError);
            }
            let head = Self {
                versions,
                kind,
                suites,
                ephemeral_key: *r.array()?,
                challenge: *r.array()?,
            };
            r.end().map(|()| head)
        };
        parse(FixedReader::new(bytes)).map_err(|DecodeError| PeerError::BadFrame)
    }
}

/// CONNECT+ACK without its box.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConnectAckHeader {
    pub(super) version: u8,
    pub(super) suite: u8,
    pub(super) ephemeral_key: [u8; 32],
    pub(super) challenge: [u8; 32],
}

impl ConnectAckHeader {
    pub(super) fn encode(&self) -> [u8; CONNECT_ACK_HEADER_LEN] {
        let mut out = [0; CONNECT_ACK_HEADER_LEN];
        out[0] = self.version;
        out[1] = self.suite;
        out[2..34].copy_from_slice(&self.ephemeral_key);
        out[34..].copy_from_slice(&self.challenge);
        out
    }

    /// Splits a body into the head and the box behind it.
    pub(super) fn split(
        body: &mut [u8],
    ) -> Result<(Self, [u8; CONNECT_ACK_HEADER_LEN], &mut [u8]), PeerError> {
        let (head, sealed) = body
            .split_first_chunk_mut::<CONNECT_ACK_HEADER_LEN>()
            .ok_or(PeerError::BadFrame)?;
        let parse = |mut r: FixedReader<'_>| {
            Ok::<_, DecodeError>(Self {
                version: r.u8()?,
                suite: r.u8()?,
                ephemeral_key: *r.array()?,
                challenge: *r.array()?,
            })
        };
        let parsed = parse(FixedReader::new(head)).map_err(|DecodeError| PeerError::BadFrame)?;
        Ok((parsed, *head, sealed))
    }
}

/// The inside of both sides' boxes.
pub(super) struct IdentityProof {
    pub(super) id: [u8; 32],
    pub(super) params: PeerParams,
    pub(super) signature: [u8; 64],
}

impl IdentityProof {
    /// Returns the proof and the bytes of its facts.
    pub(super) fn decode(bytes: &[u8]) -> Result<(Self, &[u8]), PeerError> {
        Self::parse(FixedReader::new(bytes)).map_err(|DecodeError| PeerError::BadFrame)
    }

    fn parse(mut r: FixedReader<'_>) -> Result<(Self, &[u8]), DecodeError> {
        let id = *r.array()?;
        let before = r.rest();
        let params = PeerParams::decode(&mut r)?;
        let params_bytes = &before[..before.len() - r.rest().len()];
        let proof = Self {
            id,
            params,
            signature: *r.array()?,
        };
        r.end()?;
        Ok((proof, params_bytes))
    }
}

/// The suite that both preferences lead to: AES only where both put it first, else ChaCha20 where it is offered.
pub(super) fn choose_suite(preferences: &[CipherSuite], offered: &[u8]) -> Option<CipherSuite> {
    let prefer_aes = CipherSuite::Aes256Gcm;
    if preferences.first() == Some(&prefer_aes) && offered.first() == Some(&prefer_aes.to_wire()) {
        return Some(prefer_aes);
    }
    let chacha = CipherSuite::ChaCha20Poly1305;
    offered.contains(&chacha.to_wire()).then_some(chacha)
}

/// The string that comes back: its Unicode scalar values in reverse order.
pub(super) fn reverse(text: &str) -> alloc::string::String {
    text.chars().rev().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reverse_operates_on_unicode_scalar_values() {
        for (text, reversed) in [
            ("test123", "321tset"),
            ("ab", "ba"),
            ("été", "été"),
            ("e\u{301}te", "et\u{301}e"),
            ("", ""),
        ] {
            assert_eq!(reverse(text), reversed);
        }
    }

    #[test]
    fn choose_suite_picks_aes_only_if_both_sides_prefer_it() {
        let (prefer_aes, chacha) = (CipherSuite::Aes256Gcm, CipherSuite::ChaCha20Poly1305);
        assert_eq!(
            choose_suite(&[prefer_aes, chacha], &[1, 2]),
            Some(prefer_aes)
        );
        assert_eq!(choose_suite(&[prefer_aes, chacha], &[1]), Some(prefer_aes));
        assert_eq!(choose_suite(&[chacha, prefer_aes], &[1, 2]), Some(chacha));
        assert_eq!(choose_suite(&[prefer_aes, chacha], &[2, 1]), Some(chacha));
        assert_eq!(
            choose_suite(&[prefer_aes, chacha], &[9, 1, 2]),
            Some(chacha)
        );
        assert_eq!(choose_suite(&[chacha, prefer_aes], &[1]), None);
        assert_eq!(choose_suite(&[prefer_aes, chacha], &[7]), None);
    }

    #[test]
    fn capabilities_preserve_unknown_bits() {
        let (mobile, both) = (
            Capabilities::MOBILE,
            Capabilities::CLIENT_ONLY.with(Capabilities::MOBILE),
        );
        assert_eq!((both.bits(), both.with(mobile)), (3, both));
        assert!(both.contains(mobile) && both.contains(both) && both.contains(Capabilities::NONE));
        assert!(!mobile.contains(both) && !mobile.contains(Capabilities::CLIENT_ONLY));
        let all = Capabilities::from_bits(u32::MAX);
        assert_eq!((all.bits(), all.known().bits()), (u32::MAX, 3));
    }

    #[test]
    fn connect_header_rejects_malformed_input() {
        let head = ConnectHeader {
            versions: (1, 1),
            kind: LinkKind::Applicant,
            suites: [1, 2].into(),
            ephemeral_key: [3; 32],
            challenge: [4; 32],
        };
        let mut bytes = BytesMut::new();
        head.encode(&mut bytes);
        assert_eq!(ConnectHeader::decode(&bytes), Ok(head));
        for len in 0..bytes.len() {
            assert_eq!(
                ConnectHeader::decode(&bytes[..len]),
                Err(PeerError::BadFrame)
            );
        }
        let with = |index: usize, value: u8| {
            let mut changed = bytes.clone();
            changed[index] = value;
            ConnectHeader::decode(&changed)
        };
        for (index, value) in [(0, 2), (2, 2), (3, 0), (3, 5), (3, 1), (5, 1)] {
            assert_eq!(
                with(index, value),
                Err(PeerError::BadFrame),
                "byte {index} = {value}"
            );
        }
        bytes.put_u8(0);
        assert_eq!(ConnectHeader::decode(&bytes), Err(PeerError::BadFrame));
    }
}
