//! Signed entries of the store, their canonical encoding (E-1), and the derivation of their Merkle
//! tree keys.
//!
//! An entry's `since` is the time of the original write. Its `version` rises whenever the author
//! signs it again, and so is never less. A *tombstone* records a deletion. A *blob* is a value that
//! is too long for the entry, which holds only its hash and length. A *shard* is a part of one
//! author's contribution to a counter.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::ids::{EntryHash, EntryVersion, TreeKey, ValueHash};
use super::namespace::{MergeKind, Namespace};
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::time::UnixMillis;
use crate::wire::{Codec, DecodeError, FixedReader, struct_codec};

/// Maximum length of a key in the replicated key-value store, in bytes.
pub const MAX_KEY_LEN: usize = 512;
/// Maximum length in bytes of a value that is stored inline in its signed entry (1 KiB).
///
/// Inline values are held in memory. Longer ones are blobs, which are read from storage on demand.
pub(crate) const MAX_INLINE_LEN: usize = 1024;
/// Maximum length of a value in the replicated key-value store, in bytes (65,024).
pub const MAX_VALUE_LEN: usize = 64 * 1024 - 512;

/// Length of the [`EntryHeader`] and the merge kind that follows it.
const FIXED_FIELDS_LEN: usize = 1 + 32 + 8 + 8 + 8 + 1;
const SIGNATURE_LEN: usize = 64;

const FLAG_BLOB: u8 = 0;
const FLAG_TOMBSTONE: u8 = 1;
const FLAG_INLINE: u8 = 2;

/// The value of an entry: either the bytes themselves, or a reference to a blob.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// A value of at most 1,024 bytes, stored inside the signed entry.
    Inline(Bytes),
    /// A value of 1,025 to 65,024 bytes, which is stored and transferred separately from its entry.
    Blob {
        /// Length of the blob in bytes.
        length: u32,
        /// BLAKE3 hash of the blob.
        hash: ValueHash,
    },
}

impl Value {
    /// Converts `bytes` to the form in which a key-value entry holds a value: the bytes themselves
    /// if there are at most 1,024, and otherwise their hash and length.
    ///
    /// Returns `None` if `bytes` is longer than [`MAX_VALUE_LEN`].
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        if bytes.len() <= MAX_INLINE_LEN {
            return Some(Self::Inline(Bytes::copy_from_slice(bytes)));
        }
        if bytes.len() > MAX_VALUE_LEN {
            return None;
        }
        let length = u32::try_from(bytes.len()).ok()?;
        Some(Self::Blob {
            length,
            hash: ValueHash(*blake3::hash(bytes).as_bytes()),
        })
    }

    /// Returns the length in bytes of a key-value entry's value. For a separately stored value
    /// (blob), this is the length that the entry's author declared.
    #[must_use]
    pub fn length(&self) -> usize {
        match self {
            Self::Inline(bytes) => bytes.len(),
            Self::Blob { length, .. } => *length as usize,
        }
    }

    /// Returns the BLAKE3 hash of the value.
    #[must_use]
    pub fn hash(&self) -> ValueHash {
        match self {
            Self::Inline(bytes) => ValueHash(*blake3::hash(bytes).as_bytes()),
            Self::Blob { hash, .. } => *hash,
        }
    }
}

/// An entry's reference to a blob. Entries can declare different lengths for one hash, of which at
/// most one is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BlobRef {
    pub(super) hash: ValueHash,
    /// Length of the blob in bytes, as declared by the entry's author.
    pub(super) length: u32,
}

/// The value of a counter entry: what its author added to the counter during one run (E-13).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CounterShard {
    /// A random number that identifies the run, or [`BASE`](Self::BASE).
    pub(super) id: u64,
    pub(super) total: i64,
}

struct_codec!(CounterShard { id, total });
struct_codec!(BlobRef { length, hash });

impl CounterShard {
    /// The id of the shard that holds the sum of earlier ones.
    pub(super) const BASE: u64 = 0;
    /// The id that takes the place of a shard's in the tree key of a tombstone. No shard has it.
    pub(super) const TOMBSTONE: u64 = u64::MAX;

    pub(super) const fn is_base(self) -> bool {
        self.id == Self::BASE
    }

    pub(super) fn to_value(self) -> Value {
        Value::Inline(self.encoded().into())
    }
}

/// The fields with which every entry starts. The namespace, the key and the value follow.
#[derive(Clone, Copy, PartialEq, Eq)]
struct EntryHeader {
    flags: u8,
    author: BotId,
    version: EntryVersion,
    since: EntryVersion,
    /// Unix milliseconds, or 0 if the entry never expires.
    expiry: u64,
}

struct_codec!(EntryHeader {
    flags,
    author,
    version,
    since,
    expiry
});

/// The length of a key: one byte if it is below 128, and otherwise two with the highest bit set.
struct KeyLength(usize);

impl KeyLength {
    const LONG: u16 = 0x8000;

    const fn encoded_len(&self) -> usize {
        if self.0 < 0x80 { 1 } else { 2 }
    }

    fn write(&self, out: &mut Vec<u8>) {
        let length = u16::try_from(self.0).expect("key length was validated");
        match self.encoded_len() {
            1 => out.push(length as u8),
            _ => out.extend((Self::LONG | length).to_be_bytes()),
        }
    }

    fn read(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let first = r.u8()?;
        if first < 0x80 {
            return Ok(Self(first.into()));
        }
        let length = Self((u16::from_be_bytes([first, r.u8()?]) - Self::LONG).into());
        // E-1: a short key has no second encoding.
        if length.encoded_len() == 1 {
            return Err(DecodeError);
        }
        Ok(length)
    }
}

/// Returns the [size](SignedEntry::size) of an entry with these fields. `value` is `None` for a
/// tombstone.
pub(super) fn entry_size(namespace: Namespace, key: &str, value: Option<&Value>) -> u64 {
    let blob_len = match value {
        Some(Value::Blob { length, .. }) => u64::from(*length),
        _ => 0,
    };
    encoded_len(namespace, key, value) as u64 + blob_len
}

fn encoded_len(namespace: Namespace, key: &str, value: Option<&Value>) -> usize {
    let value_len = match value {
        Some(Value::Inline(bytes)) => 2 + bytes.len(),
        Some(Value::Blob { .. }) => 4 + 32,
        None => 0,
    };
    value_offset(namespace.name_bytes(), key.as_bytes()) + value_len + SIGNATURE_LEN
}

/// Returns the position of the value in an entry with this namespace name and key.
const fn value_offset(namespace: &[u8], key: &[u8]) -> usize {
    FIXED_FIELDS_LEN + 1 + namespace.len() + KeyLength(key.len()).encoded_len() + key.len()
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct UnsignedEntry<'a> {
    pub(crate) author: BotId,
    pub(crate) version: EntryVersion,
    /// The version of the original write. It is less than `version` in a renewal (E-8), or if a
    /// fast clock has left the author's versions in the future (E-5.2).
    pub(crate) since: EntryVersion,
    pub(crate) expiry: Option<UnixMillis>,
    pub(crate) namespace: Namespace,
    pub(crate) key: &'a str,
    /// The value to write under the key, or `None` for a deletion (tombstone).
    pub(crate) value: Option<&'a Value>,
}

impl UnsignedEntry<'_> {
    /// Encodes the entry and appends its signature, which is valid only in `community`.
    pub(crate) fn sign(&self, community: &CommunityId, signer: &dyn Signer) -> SignedEntry {
        let mut out = Vec::with_capacity(encoded_len(self.namespace, self.key, self.value));
        let flags = match self.value {
            Some(Value::Inline(_)) => FLAG_INLINE,
            Some(Value::Blob { .. }) => FLAG_BLOB,
            None => FLAG_TOMBSTONE,
        };
        let header = EntryHeader {
            flags,
            author: self.author,
            version: self.version,
            since: self.since,
            expiry: self.expiry.map_or(0, |expiry| expiry.0),
        };
        header.encode(&mut out);

        // The header of a namespace is its merge kind and the length of its name, a byte each.
        out.extend(self.namespace.header());
        out.extend(self.namespace.name_bytes());
        KeyLength(self.key.len()).write(&mut out);
        out.extend(self.key.as_bytes());

        match self.value {
            Some(Value::Inline(bytes)) => {
                // An inline value has at most `MAX_INLINE_LEN` bytes, so its length fits.
                out.extend(u16::try_from(bytes.len()).unwrap_or(u16::MAX).to_be_bytes());
                out.extend(bytes);
            }
            Some(&Value::Blob { length, hash }) => BlobRef { hash, length }.encode(&mut out),
            None => {}
        }

        let signature = signer.sign(&[ENTRY_DOMAIN, community.as_bytes(), &out].concat());
        out.extend(signature);
        SignedEntry(out.into())
    }
}

/// Domain separation string for the signature and the hash of an entry.
const ENTRY_DOMAIN: &[u8] = b"interbot entry 1\0";

/// One write or deletion of a key, signed by its author.
///
/// The entry is held in its canonical encoding of 126 to 1,695 bytes (rule E-1 of the
/// [specification](crate::manual::data)). Decoding does not check the signature; use
/// [`verify`](Self::verify) for that.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SignedEntry(Bytes);

impl SignedEntry {
    /// Decodes an entry without verifying its signature; see [`verify`](Self::verify).
    ///
    /// # Errors
    ///
    /// Returns [`DecodeError`] if `bytes` is not exactly one canonically encoded entry.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        if Self::validate_first(&bytes)? == bytes.len() {
            Ok(Self(bytes))
        } else {
            Err(DecodeError)
        }
    }

    /// Decodes the first of several concatenated signed entries, copying its bytes.
    ///
    /// # Errors
    ///
    /// Returns [`DecodeError`] if `bytes` does not start with a canonically encoded entry.
    pub(super) fn decode_first(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::validate_first(bytes).map(|length| Self(Bytes::copy_from_slice(&bytes[..length])))
    }

    /// Validates the encoding of the signed entry at the start of `bytes`, and returns the entry's
    /// length in bytes.
    fn validate_first(bytes: &[u8]) -> Result<usize, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let EntryHeader {
            flags,
            version,
            since,
            expiry,
            ..
        } = EntryHeader::decode(&mut r)?;
        // An entry cannot have been signed before it was first written.
        if since > version {
            return Err(DecodeError);
        }

        let kind = r.u8()?;
        let name_length = r.u8()?;
        let namespace = Namespace::decode(kind, r.bytes(name_length.into())?).ok_or(DecodeError)?;
        let KeyLength(key_length) = KeyLength::read(&mut r)?;
        let key = r.bytes(key_length)?;
        if !core::str::from_utf8(key).is_ok_and(is_valid_key) {
            return Err(DecodeError);
        }

        // E-13.1: a counter entry holds one shard or is a tombstone, and never expires.
        let is_counter = namespace.kind() == MergeKind::Counter;
        if is_counter && (flags == FLAG_BLOB || expiry != 0) {
            return Err(DecodeError);
        }

        // Each value has one encoding: inline up to `MAX_INLINE_LEN`, and as a blob beyond (E-1).
        match flags {
            FLAG_BLOB => {
                let length = BlobRef::decode(&mut r)?.length as usize;
                if !(MAX_INLINE_LEN + 1..=MAX_VALUE_LEN).contains(&length) {
                    return Err(DecodeError);
                }
            }
            FLAG_INLINE => {
                let length = r.u16()?.into();
                let value = r.bytes(length)?;
                // The id `TOMBSTONE` is reserved for the tree key of the counter's tombstone.
                let is_shard = || {
                    CounterShard::decode_exact(value)
                        .is_ok_and(|shard| shard.id != CounterShard::TOMBSTONE)
                };
                if length > MAX_INLINE_LEN || (is_counter && !is_shard()) {
                    return Err(DecodeError);
                }
            }
            // A tombstone reads as deleted from the start, so it has no expiry (E-1).
            FLAG_TOMBSTONE if expiry == 0 => {}
            _ => return Err(DecodeError),
        }

        // The signature only has to be present. `verify` checks it.
        r.bytes(SIGNATURE_LEN)?;
        Ok(bytes.len() - r.rest().len())
    }

    /// Returns the canonical encoding of this key-value entry, including its signature.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns the id of the bot that wrote and signed this key-value entry.
    #[must_use]
    pub fn author(&self) -> BotId {
        self.header().author
    }

    /// Returns the hybrid logical clock timestamp at which the entry was signed.
    #[must_use]
    pub fn version(&self) -> EntryVersion {
        self.header().version
    }

    /// Returns the timestamp at which the value was first written, even if the entry was re-signed
    /// later. Last-writer-wins conflicts are decided by this timestamp.
    ///
    /// It is less than [`version`](Self::version) if the author has renewed the entry, that is,
    /// signed the same content again before collecting garbage (E-8), or if a fast clock has left
    /// the author's versions in the future (E-5.2).
    #[must_use]
    pub fn since(&self) -> EntryVersion {
        self.header().since
    }

    /// Returns the time from which the entry reads as deleted, or `None` if it never expires.
    #[must_use]
    pub fn expiry(&self) -> Option<UnixMillis> {
        let millis = self.header().expiry;
        (millis > 0).then_some(UnixMillis(millis))
    }

    /// Returns the entry's namespace.
    #[must_use]
    pub fn namespace(&self) -> Namespace {
        let namespace = Namespace::decode(self.0[FIXED_FIELDS_LEN - 1], self.namespace_and_key().0);
        namespace.expect("entry format was validated when decoding")
    }

    /// Returns the entry's key within its namespace.
    #[must_use]
    pub fn key(&self) -> &str {
        core::str::from_utf8(self.namespace_and_key().1).expect("UTF-8 was validated when decoding")
    }

    /// Returns the entry's value, or `None` if the entry is a tombstone.
    #[must_use]
    pub fn value(&self) -> Option<Value> {
        match self.blob() {
            Some(BlobRef { hash, length }) => Some(Value::Blob { length, hash }),
            None => Some(Value::Inline(Bytes::copy_from_slice(self.inline_value()?))),
        }
    }

    /// Returns the hash and the declared length of the entry's blob, or `None` if the entry has an
    /// inline value or is a tombstone.
    pub(super) fn blob(&self) -> Option<BlobRef> {
        (self.header().flags == FLAG_BLOB).then(|| {
            BlobRef::decode_exact(self.value_field())
                .expect("entry format was validated when decoding")
        })
    }

    /// Returns the SHA-256 hash of the [signed bytes](Self::signed_bytes), which identifies the
    /// entry.
    #[must_use]
    pub fn hash(&self, community: &CommunityId) -> EntryHash {
        EntryHash(sha256(&[
            ENTRY_DOMAIN,
            community.as_bytes(),
            self.unsigned(),
        ]))
    }

    /// Returns `true` if the signature is the author's and was made for `community`.
    #[must_use]
    pub fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        let signature = self
            .0
            .last_chunk()
            .expect("an entry ends with its signature");
        crypto.verify(
            self.author().as_bytes(),
            &self.signed_bytes(community),
            signature,
        )
    }

    /// Returns the message that the signature covers, for verification with external tools.
    #[must_use]
    pub fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        [ENTRY_DOMAIN, community.as_bytes(), self.unsigned()].concat()
    }

    /// Copies the entry into its own allocation, so that it does not keep a larger buffer alive.
    pub(super) fn deep_clone(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// Returns the entry's namespace name and key as raw bytes.
    fn namespace_and_key(&self) -> (&[u8], &[u8]) {
        let name_length = self.0[FIXED_FIELDS_LEN].into();
        let (namespace, rest) = self.0[FIXED_FIELDS_LEN + 1..].split_at(name_length);
        let length = KeyLength::read(&mut FixedReader::new(rest))
            .expect("entry format was validated when decoding");
        (namespace, &rest[length.encoded_len()..][..length.0])
    }

    /// Returns the bytes between the key and the signature.
    fn value_field(&self) -> &[u8] {
        let (namespace, key) = self.namespace_and_key();
        &self.unsigned()[value_offset(namespace, key)..]
    }

    /// Returns the entry's value if it is inline, and otherwise `None`.
    pub(super) fn inline_value(&self) -> Option<&[u8]> {
        (self.header().flags == FLAG_INLINE).then(|| &self.value_field()[2..])
    }

    /// Returns the shard that a counter entry holds, or `None` for any other entry. For a
    /// tombstone, this is an empty shard with the id [`CounterShard::TOMBSTONE`].
    pub(super) fn counter_shard(&self) -> Option<CounterShard> {
        if self.0[FIXED_FIELDS_LEN - 1] != MergeKind::Counter as u8 {
            return None;
        }
        match self.inline_value() {
            Some(value) => CounterShard::decode_exact(value).ok(),
            None => Some(CounterShard {
                id: CounterShard::TOMBSTONE,
                total: 0,
            }),
        }
    }

    /// Returns the number of bytes that the entry counts towards its author's quota: the lengths of
    /// its encoding and of its blob, if any (E-4).
    pub(super) fn size(&self) -> u64 {
        self.0.len() as u64 + self.blob().map_or(0, |blob| u64::from(blob.length))
    }

    /// Returns `true` if this entry differs from `old` only in its version and signature (E-8).
    pub(super) fn is_renewal_of(&self, old: &Self) -> bool {
        let (header, content) = self.split_header();
        let (old_header, old_content) = old.split_header();
        let version = old_header.version;
        EntryHeader { version, ..header } == old_header && content == old_content
    }

    /// Returns `true` if the entry is a tombstone, which marks its key as deleted.
    pub(super) fn is_tombstone(&self) -> bool {
        self.header().flags == FLAG_TOMBSTONE
    }

    /// Returns `true` if the entry is a tombstone or has expired at `now`.
    pub(super) fn is_deleted_at(&self, now: UnixMillis) -> bool {
        self.is_tombstone() || self.expiry().is_some_and(|expiry| expiry <= now)
    }

    /// Returns the sort key for last-writer-wins. Among all authors' entries for a key, the
    /// greatest wins.
    pub(super) fn lww_order(&self) -> (EntryVersion, BotId) {
        (self.since(), self.author())
    }

    /// Returns the encoded entry without its signature.
    fn unsigned(&self) -> &[u8] {
        &self.0[..self.0.len() - SIGNATURE_LEN]
    }

    fn header(&self) -> EntryHeader {
        self.split_header().0
    }

    /// Returns the header, and the bytes between it and the signature.
    fn split_header(&self) -> (EntryHeader, &[u8]) {
        EntryHeader::decode_prefix(self.unsigned())
            .expect("entry format was validated when decoding")
    }
}

impl fmt::Debug for SignedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?}/{:?}/{} {:?} {:?}",
            self.namespace(),
            self.author(),
            self.key(),
            self.version(),
            self.value()
        )
    }
}

/// Returns `true` if `key` is 1 to [`MAX_KEY_LEN`] bytes long and has no control characters.
#[must_use]
pub(crate) fn is_valid_key(key: &str) -> bool {
    (1..=MAX_KEY_LEN).contains(&key.len()) && !key.chars().any(char::is_control)
}

/// Keyed BLAKE3 hash that maps a namespace, author and key to a [`TreeKey`].
///
/// The hash key is derived from the community id, so colliding keys cannot be precomputed for all
/// communities.
#[derive(Clone)]
pub struct TreeKeyHasher([u8; 32]);

impl TreeKeyHasher {
    /// Creates the hasher that derives Merkle tree keys for the entries of `community`.
    #[must_use]
    pub fn new(community: &CommunityId) -> Self {
        Self(blake3::derive_key(
            "interbot data key 1",
            community.as_bytes(),
        ))
    }

    /// Returns the Merkle tree key of `author`'s entry for `key` in `namespace`. For a counter,
    /// this is the key of the author's base.
    #[must_use]
    pub fn tree_key(&self, namespace: Namespace, author: &BotId, key: &str) -> TreeKey {
        self.shard_key(namespace, author, key, CounterShard::BASE)
    }

    /// Returns the Merkle tree key of `author`'s tombstone for `key`.
    pub(super) fn tombstone_key(&self, namespace: Namespace, author: &BotId, key: &str) -> TreeKey {
        self.shard_key(namespace, author, key, CounterShard::TOMBSTONE)
    }

    /// Returns the Merkle tree key of `author`'s entry for `key`. `shard` selects the shard of a
    /// counter, and is ignored in other namespaces.
    pub(super) fn shard_key(
        &self,
        namespace: Namespace,
        author: &BotId,
        key: &str,
        shard: u64,
    ) -> TreeKey {
        let shard: &[u8] = match namespace.kind() {
            MergeKind::Counter => &shard.to_be_bytes(),
            _ => &[],
        };
        // For so short an input, one call is faster than the incremental hasher.
        let input = [
            &namespace.header(),
            namespace.name_bytes(),
            author.as_bytes(),
            shard,
            key.as_bytes(),
        ];
        TreeKey(blake3::keyed_hash(&self.0, &input.concat()).into())
    }

    /// Returns the key under which a signed entry is stored in the Merkle tree.
    #[must_use]
    pub(crate) fn tree_key_of(&self, signed: &SignedEntry) -> TreeKey {
        let shard = signed.counter_shard().map_or(0, |shard| shard.id);
        self.shard_key(signed.namespace(), &signed.author(), signed.key(), shard)
    }
}

impl fmt::Debug for TreeKeyHasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TreeKeyHasher(…)")
    }
}
