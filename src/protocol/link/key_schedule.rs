//! Transcript hashes and the HKDF key schedule of the handshake.
//!
//! Names follow section 6 of the [specification](crate::manual::protocol).

use alloc::sync::Arc;
use core::fmt;

use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::message::{TAG_LEN, VERSION};
use super::records::RecordKey;
use crate::crypto::{CipherSuite, CryptoProvider, expand, extract, sha256};
use crate::identity::CommunityId;

/// A value that binds a link to its underlying transport, in the manner of RFC 9266.
///
/// Both hosts must supply the same value. Otherwise the handshake fails with
/// [`PeerError::BadTag`](super::PeerError::BadTag), which exposes a proxy that terminates TLS.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum ChannelBinding {
    /// No channel binding, for a stream without TLS.
    #[default]
    None,
    /// 32 bytes of TLS 1.3 keying material, exported with [`ChannelBinding::TLS_LABEL`] and an
    /// empty context.
    TlsExporter(#[cfg_attr(feature = "serde", serde(with = "crate::ids::as_bytes"))] [u8; 32]),
}

impl ChannelBinding {
    /// The label for the TLS exporter (RFC 8446, section 7.5).
    pub const TLS_LABEL: &'static [u8] = b"EXPORTER-interbot-link-1";

    fn encode(&self) -> [u8; 33] {
        let mut out = [0; 33];
        if let Self::TlsExporter(bytes) = self {
            out[0] = 1;
            out[1..].copy_from_slice(bytes);
        }
        out
    }
}

impl fmt::Debug for ChannelBinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "None",
            Self::TlsExporter(_) => "TlsExporter(…)",
        })
    }
}

/// Derives the key for the MAC of CONNECT from the community id.
pub(super) fn tag_key(community: &CommunityId) -> Zeroizing<[u8; 32]> {
    let mut key = Zeroizing::new([0; 32]);
    expand(
        &extract(b"interbot link 1 tag", community.as_bytes()),
        &[],
        &mut key[..],
    );
    key
}

/// The prefix of the handshake transcript (`T0`), which both peers compute and neither sends: the
/// protocol label, the channel binding and the community id.
pub(super) struct Prologue([u8; 16 + 33 + 32]);

impl Prologue {
    pub(super) fn new(binding: &ChannelBinding, community: &CommunityId) -> Self {
        let mut out = [0; 81];
        out[..16].copy_from_slice(b"interbot link 1\0");
        out[16..49].copy_from_slice(&binding.encode());
        out[49..].copy_from_slice(community.as_bytes());
        Self(out)
    }

    /// Computes the MAC in CONNECT, which shows that the client knows the community id.
    pub(super) fn tag(&self, tag_key: &[u8; 32], head1: &[u8]) -> [u8; TAG_LEN] {
        let mut mac = <Hmac<Sha256> as KeyInit>::new_from_slice(tag_key)
            .expect("HMAC takes a key of any length");
        mac.update(&self.0);
        mac.update(&[1]);
        mac.update(head1);
        *mac.finalize()
            .into_bytes()
            .first_chunk()
            .expect("a hash is longer than a tag")
    }

    /// Returns the handshake transcript hash `th2`, which covers the client's first message and the
    /// cleartext part of the server's response.
    pub(super) fn th2(&self, body1: &[u8], head2: &[u8]) -> [u8; 32] {
        sha256(&[&self.0, &[1], body1, &[2], head2])
    }
}

/// Returns the bytes that the server signs in the handshake.
pub(super) fn server_signature_payload(th2: &[u8; 32], id: &[u8; 32], params: &[u8]) -> [u8; 55] {
    signature_payload(b"interbot link 1 server\0", &sha256(&[th2, id, params]))
}

/// Returns the bytes that the client signs in the handshake.
pub(super) fn client_signature_payload(th3: &[u8; 32], id: &[u8; 32], params: &[u8]) -> [u8; 55] {
    signature_payload(b"interbot link 1 client\0", &sha256(&[th3, id, params]))
}

fn signature_payload(label: &[u8; 23], hash: &[u8; 32]) -> [u8; 55] {
    let mut out = [0; 55];
    out[..23].copy_from_slice(label);
    out[23..].copy_from_slice(hash);
    out
}

/// Extends a handshake transcript hash with one peer's id, parameters and signature: first the
/// server's (`th2` to `th3`), then the client's (`th3` to `th4`).
pub(super) fn extend_transcript(
    previous: &[u8; 32],
    id: &[u8; 32],
    params: &[u8],
    signature: &[u8; 64],
) -> [u8; 32] {
    sha256(&[previous, id, params, signature])
}

/// Expands a 32-byte key for `label`, bound to the protocol version and the cipher suite.
fn derive(prk: &Hkdf<Sha256>, label: &[u8], suite: CipherSuite) -> Zeroizing<[u8; 32]> {
    let mut out = Zeroizing::new([0; 32]);
    prk.expand_multi_info(&[label, &[0, VERSION, suite.to_wire()]], &mut out[..])
        .expect("32 bytes is a valid HKDF output length");
    out
}

/// The secret from the handshake's key exchange (`prk0`), and the two keys derived from it that
/// encrypt the client's and the server's identity and signature.
pub(super) struct HandshakeKeys {
    prk0: Hkdf<Sha256>,
    suite: CipherSuite,
    pub(super) server: Zeroizing<[u8; 32]>,
    pub(super) client: Zeroizing<[u8; 32]>,
}

impl HandshakeKeys {
    /// Derives the handshake keys from the transcript hash `th2` and the X25519 shared secret `ee`.
    pub(super) fn new(th2: &[u8; 32], ee: &[u8; 32], suite: CipherSuite) -> Self {
        let prk0 = Hkdf::<Sha256>::new(Some(th2), ee);
        let server = derive(&prk0, b"hs server", suite);
        let client = derive(&prk0, b"hs client", suite);
        Self {
            prk0,
            suite,
            server,
            client,
        }
    }

    /// Derives the application keys from the final transcript hash, consuming the handshake keys.
    pub(super) fn application(
        self,
        crypto: Arc<dyn CryptoProvider>,
        th4: &[u8; 32],
    ) -> ApplicationKeys {
        let chain = derive(&self.prk0, b"chain", self.suite);
        let master = Hkdf::<Sha256>::new(Some(th4), &chain[..]);

        let key = |label| {
            RecordKey::new(
                crypto.clone(),
                self.suite,
                derive(&master, label, self.suite),
            )
        };
        ApplicationKeys {
            client: key(b"app client"),
            server: key(b"app server"),
        }
    }
}

/// The initial traffic keys of a link, one per direction, each named after the side that encrypts
/// with it.
pub(super) struct ApplicationKeys {
    pub(super) client: RecordKey,
    pub(super) server: RecordKey,
}

/// Derives the next traffic key from `key`, when one direction of a link is rekeyed.
pub(super) fn ratchet(key: &[u8; 32], suite: CipherSuite) -> Zeroizing<[u8; 32]> {
    let mut out = Zeroizing::new([0; 32]);
    expand(
        key,
        &[b"rekey", &[0, VERSION, suite.to_wire()]],
        &mut out[..],
    );
    out
}

/// Returns the first 8 bytes of SHA-256 over `key` and `text`, the form in which the replay cache
/// stores a handshake challenge string.
pub(crate) fn short_hash(key: &[u8; 32], text: &str) -> u64 {
    let mut hash = Sha256::new();
    hash.update(key);
    hash.update(text.as_bytes());
    let digest: [u8; 32] = hash.finalize().into();
    u64::from_be_bytes(
        *digest
            .first_chunk()
            .expect("a hash is longer than eight bytes"),
    )
}
