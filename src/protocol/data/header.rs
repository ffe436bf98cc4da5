//! Entries as their authors sign them: one layout, one encoding for each.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::ids::{EntryVersion, HeaderHash, KeyId, ValueHash};
use crate::crypto::{Crypto, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::ids::serde_as_encoded;
use crate::time::UnixMillis;
use crate::wire::{FixedReader, LayoutError};

/// Most bytes of a namespace's name.
pub const MAX_NAMESPACE: usize = 32;
/// Most bytes of a key.
pub const MAX_KEY: usize = 128;
/// Most bytes of a value that travels inside its header: as many as the hash of a longer one.
pub const MAX_INSIDE: usize = 32;
/// Most bytes of a value, so that it fits a record with its header.
pub const MAX_VALUE: usize = 64 * 1024 - 512;
/// Most bytes of a header.
pub const MAX_HEADER: usize = HEAD + 2 + MAX_NAMESPACE + MAX_KEY + 4 + 32 + SIGNATURE;

/// flags, author, version, since, expiry
const HEAD: usize = 1 + 32 + 8 + 8 + 8;
const SIGNATURE: usize = 64;

const DELETED: u8 = 1;
const INSIDE: u8 = 2;

/// What is under a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// At most [`MAX_INSIDE`] bytes, which travel inside the header.
    Inside(Bytes),
    /// A longer one: the host has it, by its hash.
    Outside {
        /// Its length in bytes.
        length: u32,
        /// Its name.
        hash: ValueHash,
    },
}

impl Value {
    /// What a header says of these bytes; nothing when they are more than [`MAX_VALUE`].
    #[must_use]
    pub fn of(bytes: &[u8]) -> Option<Self> {
        if bytes.len() <= MAX_INSIDE {
            return Some(Self::Inside(Bytes::copy_from_slice(bytes)));
        }
        let length = u32::try_from(bytes.len())
            .ok()
            .filter(|_| bytes.len() <= MAX_VALUE)?;
        Some(Self::Outside {
            length,
            hash: ValueHash(*blake3::hash(bytes).as_bytes()),
        })
    }

    /// Its length in bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        match self {
            Self::Inside(bytes) => bytes.len(),
            Self::Outside { length, .. } => *length as usize,
        }
    }

    /// BLAKE3 of it.
    #[must_use]
    pub fn hash(&self) -> ValueHash {
        match self {
            Self::Inside(bytes) => ValueHash(*blake3::hash(bytes).as_bytes()),
            Self::Outside { hash, .. } => *hash,
        }
    }
}

/// An entry as it is before it is signed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Draft<'a> {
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

impl Draft<'_> {
    /// Signs it.
    pub(crate) fn sign(&self, community: &CommunityId, signer: &dyn Signer) -> EntryHeader {
        let mut out = Vec::with_capacity(MAX_HEADER);
        let flags = match self.value {
            Some(Value::Inside(_)) => INSIDE,
            Some(Value::Outside { .. }) => 0,
            None => DELETED,
        };
        out.push(flags);
        out.extend(self.author.as_bytes());
        out.extend(
            [
                self.version.0,
                self.since.0,
                self.expiry.map_or(0, |at| at.0),
            ]
            .map(u64::to_be_bytes)
            .as_flattened(),
        );
        for name in [self.namespace, self.key] {
            out.push(u8::try_from(name.len()).expect("names are short"));
            out.extend(name.as_bytes());
        }
        match self.value {
            Some(Value::Inside(bytes)) => {
                out.push(u8::try_from(bytes.len()).unwrap_or(u8::MAX));
                out.extend(bytes);
            }
            Some(Value::Outside { length, hash }) => {
                out.extend(length.to_be_bytes());
                out.extend(hash.0);
            }
            None => {}
        }
        let signature = signer.sign(&[TAG, community.as_bytes(), &out].concat());
        out.extend(signature);
        EntryHeader(out.into())
    }
}

const TAG: &[u8] = b"interbot entry 1\0";

/// A signed entry: who says what about a key, since when, until when, and the proof.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryHeader(Bytes);

serde_as_encoded!(EntryHeader, Self::bytes, Self::read);

impl EntryHeader {
    /// Reads the one encoding; the signature is not checked yet, see [`EntryHeader::is_genuine`].
    ///
    /// # Errors
    /// [`LayoutError`] for any other bytes.
    pub fn read(bytes: Bytes) -> Result<Self, LayoutError> {
        if Self::first_length(&bytes)? == bytes.len() {
            Ok(Self(bytes))
        } else {
            Err(LayoutError)
        }
    }

    /// Reads the first of several that stand one after the other.
    ///
    /// # Errors
    /// [`LayoutError`] as for [`EntryHeader::read`].
    pub(super) fn read_first(headers: &[u8]) -> Result<Self, LayoutError> {
        Self::first_length(headers).map(|length| Self(Bytes::copy_from_slice(&headers[..length])))
    }

    /// How many of these bytes the first header takes.
    fn first_length(headers: &[u8]) -> Result<usize, LayoutError> {
        let mut r = FixedReader::new(headers);
        let flags = r.u8()?;
        r.bytes(32)?;
        let (version, since) = (r.u64()?, r.u64()?);
        let expiry = r.u64()?;
        let namespace_length = r.u8()?;
        let namespace = r.bytes(namespace_length.into())?;
        let key_length = r.u8()?;
        let key = r.bytes(key_length.into())?;
        let is_good = since <= version
            && is_namespace(namespace)
            && core::str::from_utf8(key).is_ok_and(is_key);
        match flags {
            0 => {
                let length = r.u32()? as usize;
                r.bytes(32)?;
                if !(MAX_INSIDE + 1..=MAX_VALUE).contains(&length) {
                    return Err(LayoutError);
                }
            }
            INSIDE => {
                let length = r.u8()?.into();
                r.bytes(length)?;
                if length > MAX_INSIDE {
                    return Err(LayoutError);
                }
            }
            // What is deleted has no end.
            DELETED if expiry == 0 => {}
            _ => return Err(LayoutError),
        }
        r.bytes(SIGNATURE)?;
        if is_good {
            Ok(headers.len() - r.rest().len())
        } else {
            Err(LayoutError)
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
        BotId::proved(self.array(1))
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
        let at = u64::from_be_bytes(self.array(49));
        (at > 0).then_some(UnixMillis(at))
    }

    /// The namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        text(self.names().0)
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> &str {
        text(self.names().1)
    }

    /// The value; nothing when it is deleted.
    #[must_use]
    pub fn value(&self) -> Option<Value> {
        let (namespace, key) = self.names();
        let rest = &self.0[HEAD + 2 + namespace.len() + key.len()..];
        match self.0[0] {
            0 => {
                let (length, hash) = rest
                    .split_first_chunk()
                    .expect("the layout was checked on reading");
                let hash = *hash
                    .first_chunk()
                    .expect("the layout was checked on reading");
                Some(Value::Outside {
                    length: u32::from_be_bytes(*length),
                    hash: ValueHash(hash),
                })
            }
            INSIDE => Some(Value::Inside(Bytes::copy_from_slice(
                &rest[1..rest.len() - SIGNATURE],
            ))),
            _ => None,
        }
    }

    /// Its name: the hash of what was signed.
    #[must_use]
    pub fn hash(&self, community: &CommunityId) -> HeaderHash {
        HeaderHash(sha256(&[TAG, community.as_bytes(), self.unsigned()]))
    }

    /// Whether its author signed it for this community.
    #[must_use]
    pub fn is_genuine(&self, community: &CommunityId, crypto: &dyn Crypto) -> bool {
        let signature = self.array(self.0.len() - SIGNATURE);
        crypto.verify(&self.array(1), &self.signed_bytes(community), &signature)
    }

    /// The bytes under the signature, for somebody who wants to check again.
    #[must_use]
    pub fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        [TAG, community.as_bytes(), self.unsigned()].concat()
    }

    /// The same in memory of its own, where the bytes may be a part of more.
    pub(super) fn copied(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// Namespace and key as bytes: these have the order of the texts, and a search need not check them again.
    pub(super) fn names(&self) -> (&[u8], &[u8]) {
        let counted = |at: usize| &self.0[at + 1..][..self.0[at].into()];
        let namespace = counted(HEAD);
        (namespace, counted(HEAD + 1 + namespace.len()))
    }

    /// Bytes of the value, wherever it is.
    pub(super) fn value_length(&self) -> u64 {
        self.value().map_or(0, |value| value.length() as u64)
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.0[0] == DELETED
    }

    /// Whether it is deleted, or counts as deleted now.
    pub(super) fn is_over(&self, now: UnixMillis) -> bool {
        self.is_deleted() || self.expiry().is_some_and(|end| end <= now)
    }

    /// Of what several members say about a shared key the highest holds: by when it was first said.
    pub(super) fn rank(&self) -> (EntryVersion, BotId) {
        (self.since(), self.author())
    }

    fn unsigned(&self) -> &[u8] {
        &self.0[..self.0.len() - SIGNATURE]
    }

    fn array<const N: usize>(&self, at: usize) -> [u8; N] {
        *self.0[at..]
            .first_chunk()
            .expect("the layout was checked on reading")
    }
}

fn text(name: &[u8]) -> &str {
    core::str::from_utf8(name).expect("the text was checked on reading")
}

impl fmt::Debug for EntryHeader {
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
pub(super) fn is_namespace(name: &[u8]) -> bool {
    let is_good = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || *byte == b'-';
    (1..=MAX_NAMESPACE).contains(&name.len()) && name.iter().all(is_good)
}

/// Whether a text can be an entry's key: 1 to [`MAX_KEY`] bytes without control characters.
#[must_use]
pub fn is_key(key: &str) -> bool {
    (1..=MAX_KEY).contains(&key.len()) && !key.chars().any(char::is_control)
}

/// Where a community's entries stand in its tree: each community has another order, so that nobody prepares keys for it.
#[derive(Clone)]
pub struct Places([u8; 32]);

impl Places {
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
    pub fn key_id(&self, namespace: &str, author: &BotId, key: &str) -> KeyId {
        let mut hash = blake3::Hasher::new_keyed(&self.0);
        hash.update(&[u8::try_from(namespace.len()).unwrap_or(u8::MAX)])
            .update(namespace.as_bytes());
        hash.update(author.as_bytes()).update(key.as_bytes());
        KeyId(*hash.finalize().as_bytes())
    }

    /// The place of an entry.
    #[must_use]
    pub fn of(&self, header: &EntryHeader) -> KeyId {
        self.key_id(header.namespace(), &header.author(), header.key())
    }
}

impl fmt::Debug for Places {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Places(…)")
    }
}
