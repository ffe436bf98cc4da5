//! Entries as their authors sign them: one layout, one encoding for each.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::ids::{EntryHash, EntryVersion, TreeKey, ValueHash};
use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::ids::serde_as_encoded;
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

/// Most bytes of a namespace's name.
pub const MAX_NAMESPACE_LEN: usize = 32;
/// Most bytes of a key.
pub const MAX_KEY_LEN: usize = 128;
/// Most bytes of a value that travels inside its header: as many as the hash of a longer one.
pub const MAX_INLINE_LEN: usize = 32;
/// Most bytes of a value, so that it fits a record with its header.
pub const MAX_VALUE_LEN: usize = 64 * 1024 - 512;
/// Most bytes of a header.
pub const MAX_ENTRY_LEN: usize =
    FIXED_FIELDS_LEN + 2 + MAX_NAMESPACE_LEN + MAX_KEY_LEN + 4 + 32 + SIGNATURE_LEN;

/// flags, author, version, since, expiry
const FIXED_FIELDS_LEN: usize = 1 + 32 + 8 + 8 + 8;
const SIGNATURE_LEN: usize = 64;

const FLAG_TOMBSTONE: u8 = 1;
const FLAG_INLINE: u8 = 2;

/// What is under a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// At most [`MAX_INLINE_LEN`] bytes, which travel inside the header.
    Inline(Bytes),
    /// A longer one: the host has it, by its hash.
    Blob {
        /// Its length in bytes.
        length: u32,
        /// Its name.
        hash: ValueHash,
    },
}

impl Value {
    /// What a header says of these bytes; nothing when they are more than [`MAX_VALUE`].
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        if bytes.len() <= MAX_INLINE_LEN {
            return Some(Self::Inline(Bytes::copy_from_slice(bytes)));
        }
        let length = u32::try_from(bytes.len())
            .ok()
            .filter(|_| bytes.len() <= MAX_VALUE_LEN)?;
        Some(Self::Blob {
            length,
            hash: ValueHash(*blake3::hash(bytes).as_bytes()),
        })
    }

    /// Its length in bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        match self {
            Self::Inline(bytes) => bytes.len(),
            Self::Blob { length, .. } => *length as usize,
        }
    }

    /// BLAKE3 of it.
    #[must_use]
    pub fn hash(&self) -> ValueHash {
        match self {
            Self::Inline(bytes) => ValueHash(*blake3::hash(bytes).as_bytes()),
            Self::Blob { hash, .. } => *hash,
        }
    }
}

/// An entry as it is before it is signed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnsignedEntry<'a> {
    pub(crate) author: BotId,
    pub(crate) version: EntryVersion,
    /// The version with which it was first said: its own, unless it is renewed.
    pub(crate) since: EntryVersion,
    pub(crate) expiry: Option<UnixMillis>,
    pub(crate) namespace: &'a str,
    pub(crate) key: &'a str,
    /// Nothing when it is deleted.
    pub(crate) value: Option<&'a Value>,
}

impl UnsignedEntry<'_> {
    /// Signs it.
    pub(crate) fn sign(&self, community: &CommunityId, signer: &dyn Signer) -> SignedEntry {
        let mut out = Vec::with_capacity(MAX_ENTRY_LEN);
        let flags = match self.value {
            Some(Value::Inline(_)) => FLAG_INLINE,
            Some(Value::Blob { .. }) => 0,
            None => FLAG_TOMBSTONE,
        };
        out.push(flags);
        out.extend(self.author.as_bytes());
        out.extend(
            [
                self.version.0,
                self.since.0,
                self.expiry.map_or(0, |expiry| expiry.0),
            ]
            .map(u64::to_be_bytes)
            .as_flattened(),
        );
        for name in [self.namespace, self.key] {
            out.push(u8::try_from(name.len()).expect("names are short"));
            out.extend(name.as_bytes());
        }
        match self.value {
            Some(Value::Inline(bytes)) => {
                out.push(u8::try_from(bytes.len()).unwrap_or(u8::MAX));
                out.extend(bytes);
            }
            Some(Value::Blob { length, hash }) => {
                out.extend(length.to_be_bytes());
                out.extend(hash.0);
            }
            None => {}
        }
        let signature = signer.sign(&[ENTRY_DOMAIN, community.as_bytes(), &out].concat());
        out.extend(signature);
        SignedEntry(out.into())
    }
}

const ENTRY_DOMAIN: &[u8] = b"interbot entry 1\0";

/// A signed entry: who says what about a key, since when, until when, and the proof.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SignedEntry(Bytes);

serde_as_encoded!(SignedEntry, Self::bytes, Self::decode);

impl SignedEntry {
    /// Reads the one encoding; the signature is not checked yet, see [`SignedEntry::is_genuine`].
    ///
    /// # Errors
    /// [`DecodeError`] for any other bytes.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        if Self::validate_first(&bytes)? == bytes.len() {
            Ok(Self(bytes))
        } else {
            Err(DecodeError)
        }
    }

    /// Reads the first of several that stand one after the other.
    ///
    /// # Errors
    /// [`DecodeError`] as for [`SignedEntry::read`].
    pub(super) fn decode_first(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::validate_first(bytes).map(|length| Self(Bytes::copy_from_slice(&bytes[..length])))
    }

    /// How many of these bytes the first header takes.
    fn validate_first(bytes: &[u8]) -> Result<usize, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let flags = r.u8()?;
        r.bytes(32)?;
        let (version, since) = (r.u64()?, r.u64()?);
        let expiry = r.u64()?;
        let namespace_length = r.u8()?;
        let namespace = r.bytes(namespace_length.into())?;
        let key_length = r.u8()?;
        let key = r.bytes(key_length.into())?;
        let is_valid = since <= version
            && is_valid_namespace(namespace)
            && core::str::from_utf8(key).is_ok_and(is_valid_key);
        match flags {
            0 => {
                let length = r.u32()? as usize;
                r.bytes(32)?;
                if !(MAX_INLINE_LEN + 1..=MAX_VALUE_LEN).contains(&length) {
                    return Err(DecodeError);
                }
            }
            FLAG_INLINE => {
                let length = r.u8()?.into();
                r.bytes(length)?;
                if length > MAX_INLINE_LEN {
                    return Err(DecodeError);
                }
            }
            // What is deleted has no end.
            FLAG_TOMBSTONE if expiry == 0 => {}
            _ => return Err(DecodeError),
        }
        r.bytes(SIGNATURE_LEN)?;
        if is_valid {
            Ok(bytes.len() - r.rest().len())
        } else {
            Err(DecodeError)
        }
    }

    /// The one encoding.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Who wrote it.
    #[must_use]
    pub fn author(&self) -> BotId {
        BotId::from_bytes_unchecked(self.array(1))
    }

    /// When.
    #[must_use]
    pub fn version(&self) -> EntryVersion {
        EntryVersion(u64::from_be_bytes(self.array(33)))
    }

    /// When this was first said: an author signs what holds again before it forgets what it wrote earlier.
    #[must_use]
    pub fn since(&self) -> EntryVersion {
        EntryVersion(u64::from_be_bytes(self.array(41)))
    }

    /// From when on it counts as deleted, if ever.
    #[must_use]
    pub fn expiry(&self) -> Option<UnixMillis> {
        let millis = u64::from_be_bytes(self.array(49));
        (millis > 0).then_some(UnixMillis(millis))
    }

    /// The namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        validated_str(self.namespace_and_key().0)
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> &str {
        validated_str(self.namespace_and_key().1)
    }

    /// The value; nothing when it is deleted.
    #[must_use]
    pub fn value(&self) -> Option<Value> {
        let (namespace, key) = self.namespace_and_key();
        let rest = &self.0[FIXED_FIELDS_LEN + 2 + namespace.len() + key.len()..];
        match self.0[0] {
            0 => {
                let (length, hash) = rest
                    .split_first_chunk()
                    .expect("the layout was checked on reading");
                let hash = *hash
                    .first_chunk()
                    .expect("the layout was checked on reading");
                Some(Value::Blob {
                    length: u32::from_be_bytes(*length),
                    hash: ValueHash(hash),
                })
            }
            FLAG_INLINE => Some(Value::Inline(Bytes::copy_from_slice(
                &rest[1..rest.len() - SIGNATURE_LEN],
            ))),
            _ => None,
        }
    }

    /// Its name: the hash of what was signed.
    #[must_use]
    pub fn hash(&self, community: &CommunityId) -> EntryHash {
        EntryHash(sha256(&[
            ENTRY_DOMAIN,
            community.as_bytes(),
            self.unsigned(),
        ]))
    }

    /// Whether its author signed it for this community.
    #[must_use]
    pub fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        let signature = self.array(self.0.len() - SIGNATURE_LEN);
        crypto.verify(&self.array(1), &self.signed_bytes(community), &signature)
    }

    /// The bytes under the signature, for somebody who wants to check again.
    #[must_use]
    pub fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        [ENTRY_DOMAIN, community.as_bytes(), self.unsigned()].concat()
    }

    /// The same in memory of its own, where the bytes may be a part of more.
    pub(super) fn deep_clone(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// Namespace and key as bytes: these have the order of the texts, and a search need not check them again.
    pub(super) fn namespace_and_key(&self) -> (&[u8], &[u8]) {
        let length_prefixed = |offset: usize| &self.0[offset + 1..][..self.0[offset].into()];
        let namespace = length_prefixed(FIXED_FIELDS_LEN);
        (
            namespace,
            length_prefixed(FIXED_FIELDS_LEN + 1 + namespace.len()),
        )
    }

    /// Bytes of the value, wherever it is.
    pub(super) fn value_length(&self) -> u64 {
        self.value().map_or(0, |value| value.length() as u64)
    }

    pub(super) fn is_tombstone(&self) -> bool {
        self.0[0] == FLAG_TOMBSTONE
    }

    /// Whether it is deleted, or counts as deleted now.
    pub(super) fn is_deleted_at(&self, now: UnixMillis) -> bool {
        self.is_tombstone() || self.expiry().is_some_and(|expiry| expiry <= now)
    }

    /// Of what several members say about a shared key the highest holds: by when it was first said.
    pub(super) fn lww_order(&self) -> (EntryVersion, BotId) {
        (self.since(), self.author())
    }

    fn unsigned(&self) -> &[u8] {
        &self.0[..self.0.len() - SIGNATURE_LEN]
    }

    fn array<const N: usize>(&self, offset: usize) -> [u8; N] {
        *self.0[offset..]
            .first_chunk()
            .expect("the layout was checked on reading")
    }
}

fn validated_str(name: &[u8]) -> &str {
    core::str::from_utf8(name).expect("the text was checked on reading")
}

impl fmt::Debug for SignedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{:?}/{} {:?} {:?}",
            self.namespace(),
            self.author(),
            self.key(),
            self.version(),
            self.value()
        )
    }
}

/// Lower-case letters, digits and `-`, 1 to 32 of them.
pub(super) fn is_valid_namespace(name: &[u8]) -> bool {
    let is_valid = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || *byte == b'-';
    (1..=MAX_NAMESPACE_LEN).contains(&name.len()) && name.iter().all(is_valid)
}

/// Whether a text can be an entry's key: 1 to [`MAX_KEY_LEN`] bytes without control characters.
#[must_use]
pub fn is_valid_key(key: &str) -> bool {
    (1..=MAX_KEY_LEN).contains(&key.len()) && !key.chars().any(char::is_control)
}

/// Where a community's entries stand in its tree: each community has another order, so that nobody prepares keys for it.
#[derive(Clone)]
pub struct TreeKeyHasher([u8; 32]);

impl TreeKeyHasher {
    /// The order of this community.
    #[must_use]
    pub fn new(community: &CommunityId) -> Self {
        Self(blake3::derive_key(
            "interbot data key 1",
            community.as_bytes(),
        ))
    }

    /// The place of what an author says about a key.
    #[must_use]
    pub fn tree_key(&self, namespace: &str, author: &BotId, key: &str) -> TreeKey {
        let mut hash = blake3::Hasher::new_keyed(&self.0);
        hash.update(&[u8::try_from(namespace.len()).unwrap_or(u8::MAX)])
            .update(namespace.as_bytes());
        hash.update(author.as_bytes()).update(key.as_bytes());
        TreeKey(*hash.finalize().as_bytes())
    }

    /// The place of an entry.
    #[must_use]
    pub fn tree_key_of(&self, signed: &SignedEntry) -> TreeKey {
        self.tree_key(signed.namespace(), &signed.author(), signed.key())
    }
}

impl fmt::Debug for TreeKeyHasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Places(…)")
    }
}
