//! Encoding of the handshake messages (section 5 of the [specification](crate::manual::protocol)).

use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::close::PeerError;
use crate::crypto::CipherSuite;
use crate::macros::redacted_debug;
use crate::wire::{DecodeError, FixedReader};

/// The version of the wire protocol. It is negotiated in the handshake and bound into every key.
pub(crate) const VERSION: u8 = 1;

/// Maximum length in bytes of [`PeerParams::credentials`].
pub(crate) const MAX_CREDENTIALS_LEN: usize = 1024;

/// Maximum length in bytes of the challenge string that a client sends in the handshake (rule
/// L-24).
pub(crate) const MAX_CHALLENGE_LEN: usize = 256;

/// Length of the truncated HMAC in CONNECT.
pub(super) const TAG_LEN: usize = 16;
/// Length of the cleartext part of CONNECT+ACK.
const CONNECT_ACK_HEADER_LEN: usize = 66;

/// The kind of link that a client asks for, which determines the messages that the link carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
#[repr(u8)]
pub enum LinkKind {
    /// The client connects as a member of the community.
    Member = 0,
    /// The client may not be a member. The link carries only an application for membership and
    /// blocks of the membership ledger (rule L-18).
    Restricted = 1,
}

/// Bit flags that a bot advertises in the handshake. Unknown bits are preserved and ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Capabilities(u32);

impl Capabilities {
    /// No capability flags, which describes an ordinary bot that accepts inbound links.
    pub const NONE: Self = Self(0);
    /// The bot does not accept inbound links.
    pub const CLIENT_ONLY: Self = Self(1);
    /// Wake-ups are expensive for the bot, as on a mobile device, so its links use tripled
    /// keepalive intervals (rule L-44).
    pub const MOBILE: Self = Self(2);

    /// All capability bits that this version defines.
    const KNOWN: Self = Self::CLIENT_ONLY.with(Self::MOBILE);

    /// Clears the undefined capability bits, which must be sent as 0 (rule L-20).
    pub(crate) const fn known(self) -> Self {
        Self(self.0 & Self::KNOWN.0)
    }

    /// Creates capabilities from their wire representation, keeping unknown bits.
    #[must_use]
    #[doc(hidden)]
    pub const fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// Returns the wire representation of the capabilities.
    #[must_use]
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// Returns the union of two sets of capabilities.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns `true` if all capabilities in `other` are set in `self`.
    #[must_use]
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// The parameters that a bot advertises and signs in the handshake.
#[derive(Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct PeerParams {
    /// The bot's capability flags.
    pub capabilities: Capabilities,
    /// The height of the bot's latest recovery block, or 0 if there is none.
    pub branch_height: u32,
    /// The id of the bot's latest recovery block or else of its genesis, or all zeros if it has no
    /// membership ledger.
    pub branch_id: [u8; 32],
    /// The credentials that a bot presents in the handshake, at most 1,024 bytes.
    ///
    /// On a member link, a node sends its run id: 8 random bytes that it chooses at each start, by
    /// which a server detects a second process with the same key (L-55.2). An applicant sends its
    /// inviter the hash of its invitation token. The credentials may also be empty.
    pub credentials: Bytes,
}

redacted_debug!(PeerParams: capabilities, branch_height);

impl PeerParams {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(42 + self.credentials.len());
        out.put_u32(self.capabilities.0);
        out.put_u32(self.branch_height);
        out.put_slice(&self.branch_id);
        out.put_u16(
            u16::try_from(self.credentials.len())
                .expect("credentials were checked against their limit"),
        );
        out.put_slice(&self.credentials);
        out
    }

    fn decode(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let capabilities = Capabilities(r.u32()?);
        let branch_height = r.u32()?;
        let branch_id = *r.array()?;

        let len = usize::from(r.u16()?);
        if len > MAX_CREDENTIALS_LEN {
            return Err(DecodeError);
        }
        let credentials = Bytes::copy_from_slice(r.bytes(len)?);

        Ok(Self {
            capabilities,
            branch_height,
            branch_id,
            credentials,
        })
    }
}

/// The fields of CONNECT before its MAC. The specification calls them `head1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConnectHeader {
    /// The lowest and the highest protocol version that the client offers.
    pub(super) versions: (u8, u8),
    pub(super) kind: LinkKind,
    /// The offered cipher suites in order of preference, as wire numbers because some may be
    /// unknown.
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

    /// Decodes the header and checks its layout (L-17.1). Unknown versions and cipher suites are
    /// not errors here, because a later release may offer them.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, PeerError> {
        Self::parse(FixedReader::new(bytes)).map_err(|DecodeError| PeerError::BadFrame)
    }

    fn parse(mut r: FixedReader<'_>) -> Result<Self, DecodeError> {
        let min_version = r.u8()?;
        let max_version = r.u8()?;
        let kind = match r.u8()? {
            0 => LinkKind::Member,
            1 => LinkKind::Restricted,
            _ => return Err(DecodeError),
        };
        let count = usize::from(r.u8()?);
        let suites = r.bytes(count)?.to_vec();

        let has_duplicate = (1..count).any(|index| suites[..index].contains(&suites[index]));
        if min_version > max_version || !(1..=4).contains(&count) || has_duplicate {
            return Err(DecodeError);
        }

        let head = Self {
            versions: (min_version, max_version),
            kind,
            suites,
            ephemeral_key: *r.array()?,
            challenge: *r.array()?,
        };
        r.end()?;
        Ok(head)
    }
}

/// The cleartext fields of CONNECT+ACK. The specification calls them `head2`.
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

    /// Splits CONNECT+ACK into its decoded header, the header's raw bytes, and the encrypted
    /// remainder that authenticates the server.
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

/// The data with which a peer authenticates itself in the handshake, before encryption: its id, its
/// advertised parameters and its signature of the transcript.
pub(super) struct IdentityProof {
    pub(super) id: [u8; 32],
    pub(super) params: PeerParams,
    pub(super) signature: [u8; 64],
}

impl IdentityProof {
    /// Decodes a peer's id, parameters and signature from a decrypted handshake message. Also
    /// returns the raw bytes of the parameters, for the transcript hash.
    pub(super) fn decode(bytes: &[u8]) -> Result<(Self, &[u8]), PeerError> {
        Self::parse(FixedReader::new(bytes)).map_err(|DecodeError| PeerError::BadFrame)
    }

    fn parse(mut r: FixedReader<'_>) -> Result<(Self, &[u8]), DecodeError> {
        let id = *r.array()?;

        // The transcript covers the parameters as they were transmitted, never a new encoding.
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

/// Selects the cipher suite at the server (rule L-35).
///
/// Returns AES-256-GCM if both sides prefer it, otherwise ChaCha20-Poly1305 if the client offered
/// it, and otherwise `None`.
pub(super) fn choose_suite(preferences: &[CipherSuite], offered: &[u8]) -> Option<CipherSuite> {
    let aes = CipherSuite::Aes256Gcm;
    if preferences.first() == Some(&aes) && offered.first() == Some(&aes.to_wire()) {
        return Some(aes);
    }
    let chacha = CipherSuite::ChaCha20Poly1305;
    offered.contains(&chacha.to_wire()).then_some(chacha)
}

/// Reverses a handshake challenge string by Unicode scalar values, as the server must do before it
/// returns the string (rule L-25).
pub(super) fn reverse(text: &str) -> alloc::string::String {
    text.chars().rev().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_reversal_operates_on_unicode_scalar_values() {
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
    fn cipher_suite_selection_picks_aes_only_if_both_sides_prefer_it() {
        let (aes, chacha) = (CipherSuite::Aes256Gcm, CipherSuite::ChaCha20Poly1305);
        assert_eq!(choose_suite(&[aes, chacha], &[1, 2]), Some(aes));
        assert_eq!(choose_suite(&[aes, chacha], &[1]), Some(aes));
        assert_eq!(choose_suite(&[chacha, aes], &[1, 2]), Some(chacha));
        assert_eq!(choose_suite(&[aes, chacha], &[2, 1]), Some(chacha));
        assert_eq!(choose_suite(&[aes, chacha], &[9, 1, 2]), Some(chacha));
        assert_eq!(choose_suite(&[chacha, aes], &[1]), None);
        assert_eq!(choose_suite(&[aes, chacha], &[7]), None);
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
    fn malformed_header_of_first_handshake_message_is_rejected() {
        let head = ConnectHeader {
            versions: (1, 1),
            kind: LinkKind::Restricted,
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
        for (index, value) in [(0, 2), (2, 3), (3, 0), (3, 5), (3, 1), (5, 1)] {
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
