//! Posts and letters, and their encoding. Both are bytes under their author's signature; a letter
//! is for one member, or for all.

use alloc::vec::Vec;
use core::fmt;

use bytes::{BufMut, Bytes, BytesMut};

use super::plumtree::MessageId;
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId};
use crate::ids::serde_as_encoded;
use crate::macros::redacted_debug;
use crate::wire::number::letter::LETTER;
use crate::wire::number::post::POST;
use crate::wire::{CborError, CborReader, CborWriter};

/// Most bytes of a post's body: 63 KiB, so that a post with everything around it fits a record.
pub const MAX_POST_BODY: usize = 63 * 1024;

const POST_KIND: SignedKind = SignedKind {
    number: POST,
    domain: b"interbot post 1\0",
    header_len: 48,
    max_body: MAX_POST_BODY,
};

/// A post's name, and its place in its author's order: by start, then by number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct PostId {
    /// Who wrote it.
    pub author: BotId,
    /// When the author started, in seconds since 1970, as in its HEADs, or one more than the last
    /// time: later starts have greater ones, whatever became of its records.
    pub incarnation: u64,
    /// Counts the author's posts, from 1; it goes on after the next start.
    pub seq: u64,
}

impl fmt::Debug for PostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{}/{}", self.author, self.incarnation, self.seq)
    }
}

/// A signed post: what its author said, and the proof.
#[derive(Clone, PartialEq, Eq)]
pub struct Post {
    id: PostId,
    /// origin ‖ boot ‖ seq ‖ body.
    signed: SignedMessage,
}

impl Post {
    pub(super) fn new(
        id: PostId,
        body: &[u8],
        community: &CommunityId,
        signer: &dyn Signer,
    ) -> Self {
        let mut bytes = Vec::with_capacity(POST_KIND.header_len + body.len());
        bytes.extend_from_slice(id.author.as_bytes());
        bytes.extend_from_slice(&id.incarnation.to_be_bytes());
        bytes.extend_from_slice(&id.seq.to_be_bytes());
        bytes.extend_from_slice(body);
        Self {
            id,
            signed: SignedMessage::new(&POST_KIND, &bytes, community, signer),
        }
    }

    /// Reads a message that is a post, in its one encoding, and shares its memory. The signature is
    /// checked later.
    ///
    /// # Errors
    /// [`CborError`], also for another message.
    pub fn decode(message: &Bytes) -> Result<Self, CborError> {
        let signed = SignedMessage::decode(&POST_KIND, message)?;
        let number = |offset| u64::from_be_bytes(signed.bytes_at(offset));
        let id = PostId {
            author: signed.author(),
            incarnation: number(32),
            seq: number(40),
        };
        Ok(Self { id, signed })
    }

    /// The message that carries it, the same on all its way.
    #[must_use]
    pub const fn message(&self) -> &Bytes {
        self.signed.message()
    }

    /// Its name.
    #[must_use]
    pub const fn id(&self) -> PostId {
        self.id
    }

    /// What the author said: at most [`MAX_POST_BODY`] bytes, opaque to the protocol.
    #[must_use]
    pub fn body(&self) -> Bytes {
        self.signed.body(&POST_KIND)
    }

    /// The author's Ed25519 signature.
    #[must_use]
    pub fn signature(&self) -> &[u8; 64] {
        self.signed.signature()
    }

    /// The bytes that the author signed, for somebody who wants to check again.
    #[must_use]
    pub fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        self.signed.signed_bytes(&POST_KIND, community)
    }

    pub(super) fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        self.signed.verify(&POST_KIND, community, crypto)
    }
}

redacted_debug!(Post: id);
serde_as_encoded!(Post, Self::message, |bytes| Self::decode(&bytes));

/// Most bytes of a letter's body: 17 KiB, a command's arguments and what stands around them.
pub const MAX_ENVELOPE_BODY: usize = 17 * 1024;

const ENVELOPE_KIND: SignedKind = SignedKind {
    number: LETTER,
    domain: b"interbot envelope 1\0",
    header_len: 80,
    max_body: MAX_ENVELOPE_BODY,
};

/// When a letter was written, by its author's HEADs: old ones are known without a clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnvelopeSeq {
    /// The author's start.
    pub incarnation: u64,
    /// Its HEADs since then.
    pub head_seq: u32,
    /// Its letters since then: one that says the same again is another one.
    pub count: u32,
}

/// A signed letter: from ‖ boot ‖ seq ‖ count ‖ to, zeros for all ‖ body.
#[derive(Clone, PartialEq, Eq)]
pub struct Envelope(SignedMessage);

impl Envelope {
    /// Writes a letter with a body of at most [`MAX_ENVELOPE_BODY`] bytes.
    #[must_use]
    pub fn new(
        author: BotId,
        envelope_seq: EnvelopeSeq,
        recipient: Option<BotId>,
        body: &[u8],
        community: &CommunityId,
        signer: &dyn Signer,
    ) -> Self {
        let mut bytes = Vec::with_capacity(ENVELOPE_KIND.header_len + body.len());
        bytes.extend_from_slice(author.as_bytes());
        bytes.extend_from_slice(&envelope_seq.incarnation.to_be_bytes());
        bytes.extend_from_slice(&envelope_seq.head_seq.to_be_bytes());
        bytes.extend_from_slice(&envelope_seq.count.to_be_bytes());
        bytes.extend_from_slice(
            recipient
                .as_ref()
                .map_or(&[0; 32], |recipient| recipient.as_bytes()),
        );
        bytes.extend_from_slice(body);
        Self(SignedMessage::new(
            &ENVELOPE_KIND,
            &bytes,
            community,
            signer,
        ))
    }

    /// Who wrote it.
    #[must_use]
    pub fn author(&self) -> BotId {
        self.0.author()
    }

    /// When.
    #[must_use]
    pub fn seq(&self) -> EnvelopeSeq {
        let number = |offset| u32::from_be_bytes(self.0.bytes_at(offset));
        EnvelopeSeq {
            incarnation: u64::from_be_bytes(self.0.bytes_at(32)),
            head_seq: number(40),
            count: number(44),
        }
    }

    /// Whom it is for; nothing for everybody.
    #[must_use]
    pub fn recipient(&self) -> Option<BotId> {
        Some(self.0.bytes_at(48))
            .filter(|recipient| *recipient != [0; 32])
            .map(BotId::from_bytes_unchecked)
    }

    /// What it says.
    #[must_use]
    pub fn body(&self) -> Bytes {
        self.0.body(&ENVELOPE_KIND)
    }

    /// Its short name.
    #[must_use]
    pub fn message_id(&self) -> MessageId {
        self.0.message_id()
    }

    /// Whether the signature is its author's.
    #[must_use]
    pub fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        self.0.verify(&ENVELOPE_KIND, community, crypto)
    }

    /// Reads a letter in its one encoding, and shares its memory. The signature is checked later.
    ///
    /// # Errors
    /// [`CborError`].
    pub fn decode(message: &Bytes) -> Result<Self, CborError> {
        SignedMessage::decode(&ENVELOPE_KIND, message).map(Self)
    }

    /// The message that carries it, the same on all its way.
    #[must_use]
    pub const fn message(&self) -> &Bytes {
        self.0.message()
    }
}

redacted_debug!(Envelope: author(), recipient(), seq());

/// A kind of live message.
struct SignedKind {
    /// With which it begins on the wire.
    number: u64,
    /// What stands under the signature before the community.
    domain: &'static [u8],
    /// Bytes before the body.
    header_len: usize,
    /// Most bytes of the body.
    max_body: usize,
}

/// A live message as it travels. Nobody on its way changes it.
#[derive(Clone, PartialEq, Eq)]
struct SignedMessage {
    message: Bytes,
    /// Where in it the signed bytes begin: the author's id, the rest of the head, and the body.
    payload_start: usize,
}

impl SignedMessage {
    /// The signature, and the head of its byte string: they end each message.
    const TRAILER_LEN: usize = 2 + 64;

    fn new(kind: &SignedKind, signed: &[u8], community: &CommunityId, signer: &dyn Signer) -> Self {
        let signature = signer.sign(&[kind.domain, community.as_bytes(), signed].concat());
        // The heads of the first items take some bytes less.
        let mut message = BytesMut::with_capacity(signed.len() + Self::TRAILER_LEN + 8);
        CborWriter(&mut message)
            .array(3)
            .uint(kind.number)
            .bytes(signed)
            .bytes(&signature);
        Self {
            payload_start: message.len() - Self::TRAILER_LEN - signed.len(),
            message: message.freeze(),
        }
    }

    /// Reads a message in its one encoding, and shares its memory.
    fn decode(kind: &SignedKind, message: &Bytes) -> Result<Self, CborError> {
        let mut r = CborReader::new(message);
        if (r.array()?, r.uint()?) != (3, kind.number) {
            return Err(CborError::OutOfRange);
        }
        let signed = r.bytes()?;
        r.byte_array::<64>()?;
        r.end()?;
        if !(kind.header_len..=kind.header_len + kind.max_body).contains(&signed.len()) {
            return Err(CborError::OutOfRange);
        }
        Ok(Self {
            payload_start: message.len() - Self::TRAILER_LEN - signed.len(),
            message: message.clone(),
        })
    }

    const fn message(&self) -> &Bytes {
        &self.message
    }

    fn bytes_at<const N: usize>(&self, offset: usize) -> [u8; N] {
        *self.payload()[offset..]
            .first_chunk()
            .expect("the length was checked on reading")
    }

    fn author(&self) -> BotId {
        BotId::from_bytes_unchecked(self.bytes_at(0))
    }

    fn body(&self, kind: &SignedKind) -> Bytes {
        self.message
            .slice(self.payload_start + kind.header_len..self.message.len() - Self::TRAILER_LEN)
    }

    fn signature(&self) -> &[u8; 64] {
        self.message
            .last_chunk()
            .expect("each message ends with it")
    }

    fn message_id(&self) -> MessageId {
        MessageId::from_signature(self.signature())
    }

    fn signed_bytes(&self, kind: &SignedKind, community: &CommunityId) -> Vec<u8> {
        [kind.domain, community.as_bytes(), self.payload()].concat()
    }

    /// Whether the signature is the author's. The usual short message is put together on the stack,
    /// which is in the cache.
    fn verify(
        &self,
        kind: &SignedKind,
        community: &CommunityId,
        crypto: &dyn CryptoProvider,
    ) -> bool {
        let parts = [kind.domain, community.as_bytes(), self.payload()];
        let (length, mut buffer) = (parts.iter().map(|part| part.len()).sum::<usize>(), [0; 512]);
        let Some(signed) = buffer.get_mut(..length) else {
            return crypto.verify(
                self.author().as_bytes(),
                &self.signed_bytes(kind, community),
                self.signature(),
            );
        };
        let mut rest = &mut *signed;
        parts.iter().for_each(|part| rest.put_slice(part));
        crypto.verify(self.author().as_bytes(), signed, self.signature())
    }

    fn payload(&self) -> &[u8] {
        &self.message[self.payload_start..self.message.len() - Self::TRAILER_LEN]
    }
}
