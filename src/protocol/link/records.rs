//! The record layer: AEAD with one key and one implicit counter per direction, and rekeying.
//!
//! See section 8 of the [specification](crate::manual::protocol).

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::fmt;
use core::time::Duration;

use bytes::{BufMut, BytesMut};
use zeroize::Zeroizing;

use super::close::{CloseCode, PeerError};
use super::key_schedule::ratchet;
use super::message::MAX_CHALLENGE_LEN;
use crate::crypto::{Aead, CipherSuite, CryptoProvider, TAG_LEN};
use crate::time::Instant;
use crate::wire::{DecodeError, FixedReader, FrameKind, HEADER_LEN, MAX_PLAINTEXT, put_header};

/// Maximum number of records that a link encrypts under one key, including the final REKEY record
/// that announces the next key (rule L-40).
///
/// This is far below the usage limits of AES-GCM (RFC 9001, appendix B.1).
pub(crate) const RECORDS_PER_KEY: u64 = 1 << 20;

/// Age at which a sender replaces its record key, which limits what a key compromise exposes (rule
/// L-40).
pub const KEY_LIFETIME: Duration = Duration::from_secs(3600);

/// The key and the record counter for one direction of a link.
pub(super) struct RecordKey {
    aead: Box<dyn Aead>,
    counter: u64,
    material: Box<KeyMaterial>,
}

/// The inputs for deriving the link's next encryption key. Boxed, because only rekeying accesses
/// them.
struct KeyMaterial {
    crypto: Arc<dyn CryptoProvider>,
    suite: CipherSuite,
    key: Zeroizing<[u8; 32]>,
}

impl RecordKey {
    pub(super) fn new(
        crypto: Arc<dyn CryptoProvider>,
        suite: CipherSuite,
        key: Zeroizing<[u8; 32]>,
    ) -> Self {
        let aead = crypto.aead(suite, &key);
        Self {
            aead,
            counter: 0,
            material: Box::new(KeyMaterial { crypto, suite, key }),
        }
    }

    /// Replaces the encryption key with the next one in the key ratchet, and resets the record
    /// counter.
    fn ratchet(&mut self) {
        let KeyMaterial { crypto, suite, key } = &mut *self.material;
        *key = ratchet(key, *suite);
        self.aead = crypto.aead(*suite, key);
        self.counter = 0;
    }
}

impl fmt::Debug for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suite = self.material.suite;
        f.debug_struct("RecordKey")
            .field("suite", &suite)
            .field("counter", &self.counter)
            .finish_non_exhaustive()
    }
}

/// Encrypts outgoing records, and rekeys when the key reaches its record limit or lifetime.
#[derive(Debug)]
pub(super) struct Sealer {
    key: RecordKey,
    key_created_at: Instant,
}

impl Sealer {
    pub(super) fn new(key: RecordKey, now: Instant) -> Self {
        Self {
            key,
            key_created_at: now,
        }
    }

    /// Encrypts the plaintext that `write` produces, and appends it to `out` as one record. If the
    /// key is due for replacement, first appends a REKEY record and switches keys.
    pub(super) fn seal_with(
        &mut self,
        now: Instant,
        out: &mut BytesMut,
        write: impl FnOnce(&mut BytesMut),
    ) {
        // L-40: REKEY is itself encrypted under the old key, so the last counter value is reserved
        // for it.
        let is_exhausted = self.key.counter + 1 >= RECORDS_PER_KEY;
        if is_exhausted || now.since(self.key_created_at) >= KEY_LIFETIME {
            self.seal_one(out, |out| Plaintext::Rekey.encode(out));
            self.key.ratchet();
            self.key_created_at = now;
        }

        self.seal_one(out, write);
    }

    pub(super) fn seal(&mut self, now: Instant, out: &mut BytesMut, plaintext: Plaintext<'_>) {
        self.seal_with(now, out, |out| plaintext.encode(out));
    }

    pub(super) fn seal_message(&mut self, now: Instant, out: &mut BytesMut, message: &[u8]) {
        out.reserve(HEADER_LEN + 1 + message.len() + TAG_LEN);
        self.seal_with(now, out, |out| {
            out.put_u8(record_type::MESSAGE);
            out.put_slice(message);
        });
    }

    #[cfg(test)]
    pub(super) fn reset_counter(&mut self) {
        self.key.counter = 0;
    }

    /// Appends one record under the current key, encrypting in place.
    fn seal_one(&mut self, out: &mut BytesMut, write: impl FnOnce(&mut BytesMut)) {
        // Write the plaintext behind a header whose length field is still a placeholder.
        let start = out.len();
        put_header(out, FrameKind::Record, 0);
        write(out);
        let len = out.len() - start - HEADER_LEN;
        assert!(
            (1..=MAX_PLAINTEXT).contains(&len),
            "record plaintext is empty or too long"
        );

        // The header is the associated data (L-33), so it must be complete before the encryption.
        // Its length counts the frame kind, the ciphertext and the tag.
        let length = u32::try_from(1 + len + TAG_LEN).expect("frame limits fit in a u32");
        let (header, text) = out[start..].split_at_mut(HEADER_LEN);
        header[..4].copy_from_slice(&length.to_be_bytes());

        let tag = self.key.aead.seal(self.key.counter, header, text);
        out.put_slice(&tag);
        self.key.counter += 1;
    }
}

/// Decrypts and authenticates the records that arrive on a link.
#[derive(Debug)]
pub(super) struct Opener(RecordKey);

impl Opener {
    pub(super) const fn new(key: RecordKey) -> Self {
        Self(key)
    }

    /// Decrypts the next record in place and returns its plaintext.
    pub(super) fn open<'a>(
        &mut self,
        header: &[u8; HEADER_LEN],
        sealed: &'a mut [u8],
    ) -> Result<&'a [u8], PeerError> {
        // L-41: the peer has used up its key without sending REKEY.
        if self.0.counter >= RECORDS_PER_KEY {
            return Err(PeerError::KeyLimitExceeded);
        }

        let text = self
            .0
            .aead
            .open(self.0.counter, header, sealed)
            .ok_or(PeerError::DecryptFailed)?;
        self.0.counter += 1;
        Ok(text)
    }

    /// Switches to the next key after a REKEY from the peer.
    pub(super) fn ratchet(&mut self) {
        self.0.ratchet();
    }
}

/// The length, excluding the type byte, to which OK and KO are padded, so that an eavesdropper
/// cannot tell them apart.
const VERDICT_LEN: usize = 2 + MAX_CHALLENGE_LEN;

/// Maximum body length in bytes of the first encrypted record in each direction: the client's
/// handshake challenge, or the server's admission or refusal.
pub(super) const MAX_FIRST_RECORD: usize = 1 + VERDICT_LEN + TAG_LEN;

/// The decoded plaintext of one encrypted record on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Plaintext<'a> {
    /// The client's first encrypted record: a random handshake challenge string, which the server
    /// must return reversed.
    Challenge(&'a str),
    /// OK, with the client's challenge string reversed.
    Ok(&'a str),
    /// The server refuses the client, with a close code and a retry-after in seconds.
    Ko(CloseCode, u32),
    /// A keepalive request with a random nonce.
    Ping(&'a [u8; 16]),
    /// A keepalive response with the nonce of the PING.
    Echo(&'a [u8; 16]),
    /// The sender switches to its next key after this record.
    Rekey,
    /// The sender closes the link, with a close code and a retry-after in seconds.
    Close(CloseCode, u32),
    /// A message for the layers above the link, encoded as one CBOR array.
    Message(&'a [u8]),
}

/// The values of the first plaintext byte of a record, which gives its type.
pub(super) mod record_type {
    pub(in crate::protocol::link) const CHALLENGE: u8 = 1;
    pub(in crate::protocol::link) const OK: u8 = 2;
    pub(in crate::protocol::link) const KO: u8 = 3;
    pub(in crate::protocol::link) const PING: u8 = 4;
    pub(in crate::protocol::link) const ECHO: u8 = 5;
    pub(in crate::protocol::link) const REKEY: u8 = 6;
    pub(in crate::protocol::link) const CLOSE: u8 = 7;
    pub(in crate::protocol::link) const MESSAGE: u8 = 16;
}

impl<'a> Plaintext<'a> {
    /// Decodes a decrypted record. The caller checks that its state allows the record's type.
    pub(super) fn decode(bytes: &'a [u8]) -> Result<Self, PeerError> {
        let (&kind, body) = bytes.split_first().ok_or(PeerError::BadFrame)?;
        match kind {
            record_type::MESSAGE => Ok(Self::Message(body)),
            record_type::CHALLENGE => {
                // L-24: a challenge is neither empty nor longer than the limit.
                if body.is_empty() || body.len() > MAX_CHALLENGE_LEN {
                    return Err(PeerError::BadChallenge);
                }
                let string = core::str::from_utf8(body).map_err(|_| PeerError::BadChallenge)?;
                Ok(Self::Challenge(string))
            }
            _ => Self::decode_fixed(kind, body).map_err(|DecodeError| PeerError::BadFrame),
        }
    }

    /// Decodes the plaintext of a link record whose type has a fixed size, such as a keepalive PING
    /// or a CLOSE (rules L-27 and L-39).
    fn decode_fixed(kind: u8, body: &'a [u8]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(body);
        let plaintext = match kind {
            record_type::OK => {
                let len = usize::from(r.u16()?);
                let padding = MAX_CHALLENGE_LEN.checked_sub(len).ok_or(DecodeError)?;
                let string = core::str::from_utf8(r.bytes(len)?).map_err(|_| DecodeError)?;
                read_padding(&mut r, padding)?;
                Self::Ok(string)
            }
            record_type::KO => {
                let ko = Self::Ko(CloseCode::from_wire(r.u8()?), r.u32()?);
                read_padding(&mut r, VERDICT_LEN - 5)?;
                ko
            }
            record_type::PING => Self::Ping(r.array()?),
            record_type::ECHO => Self::Echo(r.array()?),
            record_type::REKEY => Self::Rekey,
            record_type::CLOSE => Self::Close(CloseCode::from_wire(r.u8()?), r.u32()?),
            _ => return Err(DecodeError),
        };

        r.end()?;
        Ok(plaintext)
    }

    /// Appends the record's type byte and payload to `out`. OK and KO are padded with zeros to
    /// [`VERDICT_LEN`], so that their size does not reveal the verdict.
    pub(super) fn encode(&self, out: &mut BytesMut) {
        let start = out.len();
        match self {
            Self::Challenge(text) => {
                out.put_u8(record_type::CHALLENGE);
                out.put_slice(text.as_bytes());
            }
            Self::Ok(text) => {
                // Padding follows the text, so the text needs an explicit length.
                out.put_u8(record_type::OK);
                out.put_u16(
                    u16::try_from(text.len()).expect("a challenge string has at most 256 bytes"),
                );
                out.put_slice(text.as_bytes());
                out.resize(start + 1 + VERDICT_LEN, 0);
            }
            Self::Ko(code, retry_after_secs) => {
                out.put_slice(&[record_type::KO, code.to_wire()]);
                out.put_u32(*retry_after_secs);
                out.resize(start + 1 + VERDICT_LEN, 0);
            }
            Self::Ping(nonce) => {
                out.put_u8(record_type::PING);
                out.put_slice(&nonce[..]);
            }
            Self::Echo(nonce) => {
                out.put_u8(record_type::ECHO);
                out.put_slice(&nonce[..]);
            }
            Self::Rekey => out.put_u8(record_type::REKEY),
            Self::Close(code, retry_after_secs) => {
                out.put_slice(&[record_type::CLOSE, code.to_wire()]);
                out.put_u32(*retry_after_secs);
            }
            Self::Message(body) => {
                out.put_u8(record_type::MESSAGE);
                out.put_slice(body);
            }
        }
    }
}

/// Reads `len` padding bytes and checks that they are all zero.
fn read_padding(r: &mut FixedReader<'_>, len: usize) -> Result<(), DecodeError> {
    if r.bytes(len)?.iter().all(|byte| *byte == 0) {
        Ok(())
    } else {
        Err(DecodeError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::RustCrypto;
    use alloc::vec::Vec;
    use proptest::prelude::*;

    fn pair() -> (Sealer, Opener) {
        let key = || {
            RecordKey::new(
                Arc::new(RustCrypto),
                CipherSuite::Aes256Gcm,
                Zeroizing::new([5; 32]),
            )
        };
        (Sealer::new(key(), Instant::ZERO), Opener::new(key()))
    }

    fn open(opener: &mut Opener, wire: &[u8]) -> Result<Vec<u8>, PeerError> {
        let mut body = wire[HEADER_LEN..].to_vec();
        opener
            .open(wire[..HEADER_LEN].try_into().expect("a header"), &mut body)
            .map(<[u8]>::to_vec)
    }

    fn sealed(sealer: &mut Sealer, now: Instant) -> Vec<u8> {
        let mut out = BytesMut::new();
        sealer.seal_message(now, &mut out, b"hello");
        out.to_vec()
    }

    #[test]
    fn decryption_rejects_replayed_reordered_and_modified_records() {
        let (mut sealer, mut opener) = pair();
        let records: Vec<_> = (0..3).map(|_| sealed(&mut sealer, Instant::ZERO)).collect();
        assert_eq!(
            open(&mut opener, &records[1]),
            Err(PeerError::DecryptFailed)
        );
        assert!(open(&mut opener, &records[0]).is_ok());
        assert_eq!(
            open(&mut opener, &records[0]),
            Err(PeerError::DecryptFailed)
        );
        for bit in 0..records[1].len() * 8 {
            let mut changed = records[1].clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                open(&mut opener, &changed),
                Err(PeerError::DecryptFailed),
                "bit {bit}"
            );
        }
        assert!(open(&mut opener, &records[1]).is_ok());
    }

    #[test]
    fn sender_rekeys_at_limit_of_records_per_key() {
        let (mut sealer, mut opener) = pair();
        sealer.key.counter = RECORDS_PER_KEY - 2;
        opener.0.counter = RECORDS_PER_KEY - 2;
        assert_eq!(
            open(&mut opener, &sealed(&mut sealer, Instant::ZERO)),
            Ok(b"\x10hello".to_vec())
        );
        let two = sealed(&mut sealer, Instant::ZERO);
        let rekey_len = HEADER_LEN + 1 + TAG_LEN;
        assert_eq!(
            open(&mut opener, &two[..rekey_len]),
            Ok([record_type::REKEY].to_vec())
        );
        assert_eq!(opener.0.counter, RECORDS_PER_KEY);
        opener.ratchet();
        assert_eq!(
            open(&mut opener, &two[rekey_len..]),
            Ok(b"\x10hello".to_vec())
        );
        assert_eq!((sealer.key.counter, opener.0.counter), (1, 1));
    }

    #[test]
    fn receiver_rejects_record_beyond_limit_of_records_per_key() {
        let (mut sealer, mut opener) = pair();
        opener.0.counter = RECORDS_PER_KEY;
        assert_eq!(
            open(&mut opener, &sealed(&mut sealer, Instant::ZERO)),
            Err(PeerError::KeyLimitExceeded)
        );
    }

    #[test]
    fn debug_output_of_record_cipher_omits_secret_key() {
        let key = pair().1.0;
        assert_eq!(
            alloc::format!("{key:?}"),
            "RecordKey { suite: Aes256Gcm, counter: 0, .. }"
        );
    }

    #[test]
    fn sender_rekeys_after_one_hour() {
        let (mut sealer, _) = pair();
        let plain = sealed(&mut sealer, Instant::ZERO).len();
        let hour = Instant::ZERO + KEY_LIFETIME;
        assert_eq!(
            sealed(&mut sealer, hour).len(),
            plain + HEADER_LEN + 1 + TAG_LEN
        );
        assert_eq!(sealed(&mut sealer, hour).len(), plain);
    }

    #[test]
    fn handshake_acceptance_and_refusal_have_equal_length_and_strict_padding() {
        let mut ok = BytesMut::new();
        Plaintext::Ok("x").encode(&mut ok);
        let mut ko = BytesMut::new();
        Plaintext::Ko(CloseCode::Banned, 7).encode(&mut ko);
        assert_eq!((ok.len(), ko.len()), (1 + VERDICT_LEN, 1 + VERDICT_LEN));
        let mut long = BytesMut::from(&[record_type::OK, 1, 1][..]);
        long.resize(3 + 257, b'x');
        assert_eq!(Plaintext::decode(&long), Err(PeerError::BadFrame));
        for mut bytes in [ok, ko] {
            assert!(Plaintext::decode(&bytes).is_ok());
            let last = bytes.len() - 1;
            assert_eq!(Plaintext::decode(&bytes[..last]), Err(PeerError::BadFrame));
            bytes[last] = 1;
            assert_eq!(Plaintext::decode(&bytes), Err(PeerError::BadFrame));
        }
    }

    proptest! {
        #[test]
        fn link_record_plaintext_encoding_is_canonical(mut bytes in proptest::collection::vec(any::<u8>(), 0..40), kind in 0u8..20) {
            if let Some(first) = bytes.first_mut() { *first = kind; }
            if let Ok(inner) = Plaintext::decode(&bytes) {
                let mut again = BytesMut::new();
                inner.encode(&mut again);
                prop_assert_eq!(&again[..], &bytes[..]);
            }
        }
    }
}
