//! WS2P version 2 messages: the common envelope and the payload types, encoded as bincode or CBOR
//! (WS-24).
//!
//! The bincode encoding matches Dunitrust. For CBOR, the drafts specify only that an envelope is a
//! map, that bytes are arrays of numbers, and the names `issuer_node_id`, `issuer_pubkey`,
//! `payload`, `type`, `algo` and `content`. This crate chose the other names.
//!
//! The names and the order of all serialised fields and variants are part of the wire format.

use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use ciborium_ll::{Decoder, Header};
use interbot::crypto::{CryptoProvider, Signer};
use interbot::internal::crypto::sha256;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::ser::SerializeTuple as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::bincode::{self, BincodeError, BincodeReader};
use super::card::PeerCard;
use super::head::{HeadV2, HeadV3};
use super::request::{ChainRequest, ReqRes, SyncTarget};
use crate::document::{Document, DocumentKind};
use crate::text::{Blockstamp, PubKey};

pub(super) type Hash = [u8; 32];

/// The protocol version number in the envelope of every WS2P version 2 message.
pub(super) const VERSION: u32 = 2;
/// Maximum number of data items in a CBOR envelope (WS-24). An item of one byte can take over a
/// hundred in memory. The response for a full pool has less than half as many.
const MAX_CBOR_ITEMS: usize = 1 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Algorithm {
    #[default]
    Ed25519,
}

/// The wire form of a public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "PubKey")]
pub(super) struct WireKey {
    algo: Algorithm,
    content: [u8; 32],
}

impl From<PubKey> for WireKey {
    fn from(key: PubKey) -> Self {
        Self {
            algo: Algorithm::Ed25519,
            content: *key.as_bytes(),
        }
    }
}

impl From<WireKey> for PubKey {
    fn from(key: WireKey) -> Self {
        Self::from_bytes(key.content)
    }
}

/// The wire form of a signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sig {
    algo: Algorithm,
    #[serde(serialize_with = "write_64", deserialize_with = "read_64")]
    pub(super) content: [u8; 64],
}

impl From<[u8; 64]> for Sig {
    fn from(content: [u8; 64]) -> Self {
        Self {
            algo: Algorithm::Ed25519,
            content,
        }
    }
}

/// Serialises a 64-byte array. serde's own implementations end at 32 elements.
fn write_64<S: Serializer>(bytes: &[u8; 64], serializer: S) -> Result<S::Ok, S::Error> {
    let mut tuple = serializer.serialize_tuple(bytes.len())?;
    for byte in bytes {
        tuple.serialize_element(byte)?;
    }
    tuple.end()
}

fn read_64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u8; 64], D::Error> {
    struct Bytes;

    impl<'de> Visitor<'de> for Bytes {
        type Value = [u8; 64];

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("64 bytes")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<[u8; 64], A::Error> {
            let mut bytes = [0; 64];
            for (index, byte) in bytes.iter_mut().enumerate() {
                *byte = seq
                    .next_element()?
                    .ok_or_else(|| A::Error::invalid_length(index, &self))?;
            }
            Ok(bytes)
        }
    }

    deserializer.deserialize_tuple(64, Bytes)
}

/// The wire form of a Duniter block's number and hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireStamp {
    pub(super) number: u32,
    hash: Hash,
}

impl From<Blockstamp> for WireStamp {
    fn from(Blockstamp { number, hash }: Blockstamp) -> Self {
        // At one block per five minutes, a `u32` lasts 40,000 years.
        Self {
            number: u32::try_from(number).unwrap_or(u32::MAX),
            hash,
        }
    }
}

impl From<WireStamp> for Blockstamp {
    fn from(WireStamp { number, hash }: WireStamp) -> Self {
        Self {
            number: number.into(),
            hash,
        }
    }
}

/// The first message of each side in the version 2 handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Connect {
    pub(super) challenge: Hash,
    /// A bit set of the optional protocol features that the sender supports, such as compression,
    /// encoded as in an endpoint.
    pub(super) api_features: [u8; 4],
    /// Handshake flags that state what the link is for, such as downloading the blockchain.
    pub(super) flags_queries: Vec<u8>,
    pub(super) peer_card: Option<PeerCard>,
    /// The block up to which the sender wants to download the blockchain.
    pub(super) chunkstamp: Option<WireStamp>,
}

/// An optional handshake message with flags that are disclosed only to an authenticated peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecretFlags {
    pub(super) flags: Vec<u8>,
    /// An optional proof that the sender acts for a member of the currency's web of trust: the
    /// member's public key, and the member's signature over the recipient's handshake challenge.
    ///
    /// The signature does not cover the sender's identity, so another node could relay the proof as
    /// its own. This crate neither sends nor trusts it.
    pub(super) member_proof: Option<(WireKey, Sig)>,
}

impl SecretFlags {
    /// The handshake flag with which a node asks its peer to save bandwidth by not pushing
    /// documents to it.
    pub(super) const LOW_FLOW_DEMAND: u8 = 1;
}

/// The last message of each side in the version 2 handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OkMessage {
    /// The prefix that the sending Duniter node puts on its proof-of-work nonces, if it chooses to
    /// disclose it.
    pub(super) prefix: Option<u16>,
    pub(super) sync_target: Option<SyncTarget>,
}

/// The payload of a WS2P version 2 message, with one variant per message type.
///
/// Documents are JSON objects as in version 1. Dunitrust serialises its internal structs instead,
/// which is not a usable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", content = "content", rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Payload {
    Connect(Connect),
    Ack(Hash),
    SecretFlags(SecretFlags),
    Ok(OkMessage),
    Ko(u16),
    Request(ChainRequest),
    ReqRes(ReqRes),
    Peers(Vec<PeerCard>),
    HeadsV2(Vec<HeadV2>),
    HeadsV3(Vec<HeadV3>),
    Blocks(Vec<String>),
    PendingIdentities(Vec<String>),
    PendingMemberships(Vec<String>),
    PendingCerts(Vec<String>),
    PendingRevocations(Vec<String>),
    PendingTxs(Vec<String>),
}

impl Payload {
    /// Converts a Duniter document, such as a block, to a WS2P version 2 message payload. Returns
    /// `None` for a version 1 peer document (a node's endpoint list), which version 2 cannot carry.
    pub(crate) fn from_document(document: &Document) -> Option<Self> {
        let variant = match document.kind() {
            DocumentKind::Block => Self::Blocks,
            DocumentKind::Identity => Self::PendingIdentities,
            DocumentKind::Membership => Self::PendingMemberships,
            DocumentKind::Certification => Self::PendingCerts,
            DocumentKind::Transaction => Self::PendingTxs,
            DocumentKind::Peer => return None,
        };
        Some(variant(vec![document.json().to_string()]))
    }
}

/// The serialisation format of a WS2P version 2 message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Encoding {
    #[default]
    Cbor,
    Bincode,
}

/// The reason why a received WS2P version 2 message could not be decoded or authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EnvelopeError {
    Malformed,
    BadSignature,
}

impl From<BincodeError> for EnvelopeError {
    fn from(_: BincodeError) -> Self {
        Self::Malformed
    }
}

/// A version 2 message: the sender's identity and a payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Envelope {
    pub(super) version: u32,
    pub(super) currency_name: String,
    pub(super) issuer_node_id: u32,
    pub(super) issuer_pubkey: WireKey,
    pub(super) payload: Payload,
}

impl Envelope {
    /// Encodes the message without a signature, for a link whose encryption layer (PKSTL) already
    /// authenticates the sender.
    pub(super) fn encode(&self, encoding: Encoding) -> Vec<u8> {
        match encoding {
            Encoding::Cbor => {
                let mut bytes = Vec::new();
                ciborium::into_writer(self, &mut bytes).expect("writing to a `Vec` cannot fail");
                bytes
            }
            Encoding::Bincode => bincode::to_vec(&(self, None::<Hash>, None::<Sig>)),
        }
    }

    /// Decodes a message envelope that the PKSTL encryption layer has decrypted, detecting whether
    /// it is bincode or CBOR.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, EnvelopeError> {
        // A bincode envelope starts with the version, whose first byte cannot start a CBOR map.
        if bytes.first() == Some(&VERSION.to_le_bytes()[0]) {
            let mut reader = BincodeReader(bytes);
            let (envelope, _, _) = reader.next::<(Self, Option<Hash>, Option<Sig>)>()?;
            return if reader.0.is_empty() {
                Ok(envelope)
            } else {
                Err(EnvelopeError::Malformed)
            };
        }

        if bytes.len() > MAX_CBOR_ITEMS && count_cbor_items(bytes) > MAX_CBOR_ITEMS {
            return Err(EnvelopeError::Malformed);
        }

        let mut rest = bytes;
        let envelope = ciborium::from_reader(&mut rest).map_err(|_| EnvelopeError::Malformed)?;
        if rest.is_empty() {
            Ok(envelope)
        } else {
            Err(EnvelopeError::Malformed)
        }
    }

    /// Encodes the envelope as bincode and signs it, for a plaintext link.
    pub(super) fn encode_signed(&self, signer: &dyn Signer) -> Vec<u8> {
        let mut bytes = bincode::to_vec(&(self, None::<Hash>));
        bytes.extend(bincode::to_vec(&Some(Sig::from(signer.sign(&bytes)))));
        bytes
    }

    /// Decodes an envelope from a plaintext link, and verifies its signature and its optional hash.
    pub(super) fn decode_signed(
        bytes: &[u8],
        crypto: &dyn CryptoProvider,
    ) -> Result<Self, EnvelopeError> {
        // The hash and the signature each cover all the bytes before them.
        let mut reader = BincodeReader(bytes);
        let envelope: Self = reader.next()?;
        let hashed = &bytes[..bytes.len() - reader.0.len()];
        let hash: Option<Hash> = reader.next()?;
        let signed = &bytes[..bytes.len() - reader.0.len()];
        let signature: Option<Sig> = reader.next()?;
        if !reader.0.is_empty() {
            return Err(EnvelopeError::Malformed);
        }

        let is_signed =
            |sig: Sig| crypto.verify(&envelope.issuer_pubkey.content, signed, &sig.content);
        let is_valid =
            hash.is_none_or(|hash| hash == sha256(&[hashed])) && signature.is_some_and(is_signed);
        if is_valid {
            Ok(envelope)
        } else {
            Err(EnvelopeError::BadSignature)
        }
    }
}

/// Counts the data items in CBOR up to the first error, without allocating.
fn count_cbor_items(mut bytes: &[u8]) -> usize {
    let mut count = 0;
    while let Ok(header) = Decoder::from(&mut bytes).pull() {
        count += 1;
        if let Header::Bytes(Some(length)) | Header::Text(Some(length)) = header {
            bytes = bytes.get(length..).unwrap_or_default();
        }
    }
    count
}
