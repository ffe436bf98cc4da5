//! PKSTL version 1, the encryption layer of WS2P version 2 (WS-23).
//!
//! Each side signs an ephemeral X25519 key. Later messages are encrypted with ChaCha20-Poly1305.
//!
//! | type | content, after an 18-byte header | trailer |
//! | --- | --- | --- |
//! | 1 CONNECT | ephemeral key, 0 for Ed25519, signing key | signature |
//! | 2 ACK | SHA-256 of the peer's ephemeral key | signature |
//! | 0 USER (encrypted) | sequence number, payload | SHA-256 |
//!
//! # Security
//!
//! PKSTL uses the same key and nonce for all messages in both directions. An attacker who sees two
//! messages learns their XOR and can forge further ones. The layer therefore authenticates only the
//! opening of the link. Documents, HEADs and peer cards rely on their own signatures.

use alloc::vec;
use alloc::vec::Vec;

use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{ChaCha20Poly1305, KeyInit as _};
use hmac::{Hmac, Mac};
use interbot::crypto::CryptoProvider;
use interbot::internal::crypto::sha256;
use sha2::Sha384;
use zeroize::Zeroizing;

use crate::handshake::SigningContext;
use crate::text::PubKey;

const MAGIC: [u8; 4] = [0xe2, 0xc2, 0xe2, 0xd2];
const VERSION: [u8; 4] = 1_u32.to_be_bytes();
const USER: u16 = 0;
const CONNECT: u16 = 1;
const ACK: u16 = 2;
const ED25519: [u8; 4] = 0_u32.to_be_bytes();
/// Size of the receive window for encrypted messages. A message is accepted only if its sequence
/// number is less than this far ahead of the expected one.
const MAX_SEQUENCE_GAP: u64 = 10_000;

/// Returns whether `frame` starts with the magic bytes of the PKSTL encryption layer, as its
/// handshake messages do and encrypted messages do not.
pub(super) fn has_magic(frame: &[u8]) -> bool {
    frame.starts_with(&MAGIC)
}

/// A frame violates the rules of the PKSTL encryption layer, or was tampered with. The link must be
/// closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PkstlError;

/// The result of handling a frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PkstlOutput {
    /// The frame was a handshake message. Send these frames in response.
    Handshake(Vec<Vec<u8>>),
    /// The decrypted payload of an application data (USER) message.
    Message(Vec<u8>),
}

/// The state of the PKSTL encryption layer on one link.
pub(super) struct Pkstl {
    secret: Zeroizing<[u8; 32]>,
    /// This node's ephemeral public key.
    public: [u8; 32],
    connect_sent: bool,
    /// The peer's public signing key, and the 48 bytes of derived session key material: the
    /// encryption key, the nonce and the associated data.
    peer: Option<(PubKey, Zeroizing<[u8; 48]>)>,
    /// The peer's handshake acknowledgement, buffered because it arrived before the peer's opening
    /// CONNECT message.
    early_ack: Option<Vec<u8>>,
    /// Whether the peer's valid handshake acknowledgement has arrived, so that encrypted messages
    /// can be exchanged.
    is_open: bool,
    /// The sequence number of the next message to send.
    send_seq: u64,
    recv_seq: u64,
}

impl Pkstl {
    pub(super) fn new(crypto: &dyn CryptoProvider, secret: Zeroizing<[u8; 32]>) -> Self {
        let public = crypto.ephemeral(secret.clone()).public();
        Self {
            secret,
            public,
            connect_sent: false,
            peer: None,
            early_ack: None,
            is_open: false,
            send_seq: 0,
            recv_seq: 0,
        }
    }

    /// Returns the peer's key once the handshake is complete.
    pub(super) fn peer(&self) -> Option<PubKey> {
        self.peer
            .as_ref()
            .filter(|_| self.is_open)
            .map(|(key, _)| *key)
    }

    /// Returns CONNECT, this node's opening message in the handshake of the PKSTL encryption layer.
    pub(super) fn connect_message(&mut self, local: &SigningContext<'_>) -> Vec<u8> {
        self.connect_sent = true;
        signed_message(
            local,
            CONNECT,
            &[&self.public, &ED25519, local.key.as_bytes()],
        )
    }

    /// Handles a received frame, which is a handshake message or encrypted application data.
    pub(super) fn handle(
        &mut self,
        local: &SigningContext<'_>,
        frame: &[u8],
    ) -> Result<PkstlOutput, PkstlError> {
        if !has_magic(frame) {
            return self.open(frame).map(PkstlOutput::Message).ok_or(PkstlError);
        }

        // Both handshake messages start with 32 bytes: an ephemeral key in CONNECT, and the hash of
        // one in ACK.
        let (message, signature) = frame.split_last_chunk().ok_or(PkstlError)?;
        let (kind, content) = parse(message).ok_or(PkstlError)?;
        let (first, rest) = content.split_first_chunk::<32>().ok_or(PkstlError)?;
        match (kind, &self.peer) {
            (CONNECT, None) => {
                let key = rest
                    .strip_prefix(&ED25519)
                    .and_then(<[u8]>::first_chunk)
                    .ok_or(PkstlError)?;
                if !local.crypto.verify(key, message, signature) {
                    return Err(PkstlError);
                }

                // The salt is the greater of the two ephemeral keys, so that both sides choose the
                // same.
                let shared = local
                    .crypto
                    .ephemeral(self.secret.clone())
                    .agree(first)
                    .ok_or(PkstlError)?;
                self.peer = Some((
                    PubKey::from_bytes(*key),
                    derive_keys(&shared, &self.public.max(*first)),
                ));

                let mut replies = if self.connect_sent {
                    Vec::new()
                } else {
                    vec![self.connect_message(local)]
                };
                replies.push(signed_message(local, ACK, &[&sha256(&[first])]));
                if let Some(early_ack) = self.early_ack.take() {
                    self.handle(local, &early_ack)?;
                }
                Ok(PkstlOutput::Handshake(replies))
            }

            // An ACK cannot be verified until CONNECT has named the peer's key.
            (ACK, None) if self.early_ack.is_none() => {
                self.early_ack = Some(frame.into());
                Ok(PkstlOutput::Handshake(Vec::new()))
            }

            (ACK, Some((key, _))) if !self.is_open => {
                let is_valid = *first == sha256(&[&self.public])
                    && local.crypto.verify(key.as_bytes(), message, signature);
                self.is_open = is_valid;
                if is_valid {
                    Ok(PkstlOutput::Handshake(Vec::new()))
                } else {
                    Err(PkstlError)
                }
            }
            _ => Err(PkstlError),
        }
    }

    /// Encrypts application data as a USER message. Returns `None` if the handshake is not
    /// complete.
    pub(super) fn seal(&mut self, text: &[u8]) -> Option<Vec<u8>> {
        let (_, keys) = self.peer.as_ref().filter(|_| self.is_open)?;
        let mut message = message(USER, &[&self.send_seq.to_be_bytes(), text]);
        self.send_seq += 1;
        message.extend(sha256(&[&message]));
        Some(seal(keys, &message))
    }

    /// Decrypts an application data (USER) message. WebSockets preserve order, so a sequence number
    /// below the expected one is a replay.
    fn open(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        let (_, keys) = self.peer.as_ref().filter(|_| self.is_open)?;
        let (key, nonce, associated) = split_keys(keys);
        let message = ChaCha20Poly1305::new(key.into())
            .decrypt(
                nonce.into(),
                Payload {
                    msg: frame,
                    aad: associated,
                },
            )
            .ok()?;

        let (message, hash) = message.split_last_chunk()?;
        let (kind, content) = parse(message).filter(|_| *hash == sha256(&[message]))?;
        let (number, text) = content.split_first_chunk()?;
        let number = u64::from_be_bytes(*number);

        let is_valid = kind == USER
            && (self.recv_seq..self.recv_seq.saturating_add(MAX_SEQUENCE_GAP)).contains(&number);
        if !is_valid {
            return None;
        }
        self.recv_seq = number + 1;
        Some(text.into())
    }
}

/// Encodes the header and the content of a message, without its trailer.
pub(super) fn message(kind: u16, content: &[&[u8]]) -> Vec<u8> {
    let content = content.concat();
    let length = (content.len() as u64 + 2).to_be_bytes();
    [&MAGIC[..], &VERSION, &length, &kind.to_be_bytes(), &content].concat()
}

/// Validates a message's header, and returns its type and its content.
fn parse(bytes: &[u8]) -> Option<(u16, &[u8])> {
    let (kind, content) = bytes.get(16..)?.split_first_chunk()?;
    let kind = u16::from_be_bytes(*kind);
    (bytes == message(kind, &[content])).then_some((kind, content))
}

fn signed_message(local: &SigningContext<'_>, kind: u16, content: &[&[u8]]) -> Vec<u8> {
    let mut message = message(kind, content);
    message.extend(local.signer.sign(&message));
    message
}

/// Derives the key material: one 48-byte block of PBKDF2 (RFC 8018) with HMAC-SHA-384 and three
/// iterations.
pub(super) fn derive_keys(shared: &[u8; 32], salt: &[u8; 32]) -> Zeroizing<[u8; 48]> {
    let round = |input: &[&[u8]]| {
        let mut mac = <Hmac<Sha384> as hmac::KeyInit>::new_from_slice(shared)
            .expect("HMAC accepts keys of any length");
        for part in input {
            mac.update(part);
        }
        Zeroizing::new(<[u8; 48]>::from(mac.finalize().into_bytes()))
    };

    let mut last = round(&[salt, &1_u32.to_be_bytes()]);
    let mut keys = last.clone();
    for _ in 1..3 {
        last = round(&[&last[..]]);
        for (output, byte) in keys.iter_mut().zip(last.iter()) {
            *output ^= byte;
        }
    }
    keys
}

/// Splits the key material into key, nonce and associated data.
fn split_keys(keys: &[u8; 48]) -> (&[u8; 32], &[u8; 12], &[u8]) {
    let (key, rest) = keys
        .split_first_chunk()
        .expect("the key material includes a 32-byte key");
    let (nonce, associated) = rest
        .split_first_chunk()
        .expect("the key material includes a 12-byte nonce");
    (key, nonce, associated)
}

/// Encrypts `text` with the key, nonce and associated data in `keys`.
pub(super) fn seal(keys: &[u8; 48], text: &[u8]) -> Vec<u8> {
    let (key, nonce, associated) = split_keys(keys);
    let cipher = ChaCha20Poly1305::new(key.into());
    cipher
        .encrypt(
            nonce.into(),
            Payload {
                msg: text,
                aad: associated,
            },
        )
        .expect("frame length is within the cipher's limit")
}
