//! Wire format and signatures of posts (P-2) and envelopes (S-7).

use alloc::vec::Vec;
use core::fmt;

use bytes::{Bytes, BytesMut};

use super::plumtree::MessageId;
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId};
use crate::macros::redacted_debug;
use crate::time::UnixMillis;
use crate::wire::number::envelope::ENVELOPE;
use crate::wire::number::post::POST;
use crate::wire::{CborError, CborReader, CborWriter, Codec, MessageKind, struct_codec};

/// Maximum size of a post's body in bytes (63 KiB).
///
/// A post of this size still fits in one link-layer record together with its header and signature.
pub const MAX_POST_BODY: usize = 63 * 1024;

/// Maximum length of a post's topic in bytes of UTF-8.
pub const MAX_TOPIC_LEN: usize = 64;

/// Maximum size in bytes of the body of a post that is marked for flooding (P-2).
pub(super) const MAX_MARKED_BODY: usize = 1024;

/// The bit of the encoded topic length that marks a post for flooding (S-11).
const FLOOD_MARK: u8 = 1 << 7;

const POST_KIND: SignedKind = SignedKind {
    number: POST,
    domain: b"interbot post 1\0",
    header_len: 61,
    // The topic follows the fixed header.
    max_body: MAX_TOPIC_LEN + MAX_POST_BODY,
};

/// Unique identifier of a post.
///
/// The posts of one author are ordered by `incarnation`, then by `seq`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PostId {
    /// The member that signed the post.
    pub author: BotId,
    /// The incarnation number of the post's author at the time of signing. This number increases
    /// whenever the author restarts.
    ///
    /// It is derived from the author's clock and from random bits, so it is new even if the
    /// author's stored state was lost or restored from a backup.
    pub incarnation: u64,
    /// Sequence number among the author's posts. Starts at 1 and continues across restarts.
    pub seq: u64,
}

impl fmt::Debug for PostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{}/{}", self.author, self.incarnation, self.seq)
    }
}

/// An application message that its author has signed and broadcast to all members.
#[derive(Clone, PartialEq, Eq)]
pub struct Post {
    header: PostHeader,
    /// The encoded post. Its payload is the header, the topic and the body.
    signed: SignedMessage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct PostHeader {
    id: PostId,
    index: u32,
    time: UnixMillis,
    /// The length of the topic, plus [`FLOOD_MARK`] in a marked post.
    mark_and_topic_len: u8,
}

impl PostHeader {
    /// Creates the header of a post. `topic` must not exceed [`MAX_TOPIC_LEN`] bytes.
    pub(super) fn new(
        id: PostId,
        index: u32,
        time: UnixMillis,
        topic: &str,
        is_marked: bool,
    ) -> Self {
        let mark = if is_marked { FLOOD_MARK } else { 0 };
        let topic_len = u8::try_from(topic.len()).unwrap_or(u8::MAX);
        Self {
            id,
            index,
            time,
            mark_and_topic_len: mark | topic_len,
        }
    }
}

struct_codec!(PostHeader {
    id,
    index,
    time,
    mark_and_topic_len
});
struct_codec!(PostId {
    author,
    incarnation,
    seq
});

impl Post {
    /// Encodes and signs a post. `header` must have been created for `topic`.
    pub(super) fn new(
        header: PostHeader,
        topic: &str,
        body: &[u8],
        community: &CommunityId,
        signer: &dyn Signer,
    ) -> Self {
        let bytes = [&header.encoded(), topic.as_bytes(), body].concat();
        Self {
            header,
            signed: SignedMessage::new(&POST_KIND, &bytes, community, signer),
        }
    }

    /// Decodes a canonically encoded POST message without copying it or verifying its signature.
    ///
    /// # Errors
    ///
    /// Returns [`CborError`] if `message` is malformed or is not a POST.
    #[doc(hidden)]
    pub fn decode(message: &Bytes) -> Result<Self, CborError> {
        let signed = SignedMessage::decode(&POST_KIND, message)?;
        let post = Self {
            header: signed.header(),
            signed,
        };

        let max_body = if post.is_marked() {
            MAX_MARKED_BODY
        } else {
            MAX_POST_BODY
        };
        if post.try_topic().is_none() || post.body().len() > max_body {
            return Err(CborError::OutOfRange);
        }
        Ok(post)
    }

    /// Returns the encoded POST message, which relays forward unchanged.
    #[must_use]
    #[doc(hidden)]
    pub const fn message(&self) -> &Bytes {
        self.signed.message()
    }

    /// Returns the unique id of the post.
    #[must_use]
    pub const fn id(&self) -> PostId {
        self.header.id
    }

    /// Returns the application payload of the post, at most [`MAX_POST_BODY`] bytes.
    #[must_use]
    pub fn body(&self) -> Bytes {
        let topic_len = self.try_topic().map_or(0, str::len);
        self.signed.body(&POST_KIND).slice(topic_len..)
    }

    /// Returns the topic of the post: up to [`MAX_TOPIC_LEN`] bytes of text, possibly empty, by
    /// which applications tell their kinds of post apart.
    ///
    /// The author chooses the text freely, so sanitise it before display.
    #[must_use]
    pub fn topic(&self) -> &str {
        self.try_topic().unwrap_or_default()
    }

    /// Returns the reading of the author's wall clock when it signed the post.
    #[must_use]
    pub const fn time(&self) -> UnixMillis {
        self.header.time
    }

    /// Returns the number of the post among those of its author's incarnation, starting at 1.
    pub(super) fn index(&self) -> u32 {
        self.header.index
    }

    /// Returns `true` if the author has marked the post for flooding (S-11).
    pub(super) const fn is_marked(&self) -> bool {
        self.header.mark_and_topic_len & FLOOD_MARK != 0
    }

    /// Returns the id under which Plumtree announces the post.
    pub(super) fn message_id(&self) -> MessageId {
        self.signed.message_id()
    }

    /// Returns the topic, or `None` if it is truncated, too long or not UTF-8.
    fn try_topic(&self) -> Option<&str> {
        let len = usize::from(self.header.mark_and_topic_len & !FLOOD_MARK);
        if len > MAX_TOPIC_LEN {
            return None;
        }
        let topic = self.signed.payload()[POST_KIND.header_len..].get(..len)?;
        core::str::from_utf8(topic).ok()
    }

    /// Returns the author's Ed25519 signature of the post.
    #[must_use]
    pub fn signature(&self) -> &[u8; 64] {
        self.signed.signature()
    }

    /// Returns the bytes that the post's signature covers, so that a third party can verify it.
    #[must_use]
    pub fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        self.signed.signed_bytes(&POST_KIND, community)
    }

    /// Returns `true` if the post carries a valid signature of its author for `community`.
    pub(super) fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        self.signed.verify(&POST_KIND, community, crypto)
    }
}

redacted_debug!(Post: id());

/// Maximum size of an envelope's body in bytes (17 KiB), enough for the largest command message.
pub(crate) const MAX_ENVELOPE_BODY: usize = 17 * 1024;

const ENVELOPE_KIND: SignedKind = SignedKind {
    number: ENVELOPE,
    domain: b"interbot envelope 1\0",
    header_len: 80,
    max_body: MAX_ENVELOPE_BODY,
};

/// The sequence number of an envelope, by which receivers detect replays.
///
/// Contains the version of the author's latest HEAD, so that receivers can recognise stale
/// envelopes without relying on a clock (S-7.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnvelopeSeq {
    /// The sender's incarnation (restart) number, taken from its latest HEAD when it signed the
    /// envelope.
    pub incarnation: u64,
    /// The sequence number that the sender's latest HEAD had when the sender signed the envelope.
    pub head_seq: u32,
    /// Number of envelopes that the sender has signed since it started. A retransmission gets a new
    /// value.
    pub count: u32,
}

/// The bit of the encoded `head_seq` that marks a retransmission (S-8.3).
pub(super) const RETRANSMISSION_FLAG: u32 = 1 << 31;

struct EnvelopeHeader {
    author: BotId,
    seq: EnvelopeSeq,
    /// The recipient's id, or zeros for all members.
    recipient: [u8; 32],
}

struct_codec!(EnvelopeHeader {
    author,
    seq,
    recipient
});
struct_codec!(EnvelopeSeq {
    incarnation,
    head_seq,
    count
});

/// A signed wrapper that carries a command message or claims to one member or to all members.
#[derive(Clone, PartialEq, Eq)]
pub struct Envelope(SignedMessage);

impl Envelope {
    /// Encodes and signs an envelope for `recipient`, or for all members if that is `None`.
    ///
    /// Receivers reject the envelope if `body` exceeds [`MAX_ENVELOPE_BODY`] bytes.
    #[must_use]
    pub fn new(
        author: BotId,
        envelope_seq: EnvelopeSeq,
        recipient: Option<BotId>,
        body: &[u8],
        community: &CommunityId,
        signer: &dyn Signer,
    ) -> Self {
        let header = EnvelopeHeader {
            author,
            seq: envelope_seq,
            recipient: recipient.map_or([0; 32], |recipient| *recipient.as_bytes()),
        };
        let bytes = [&header.encoded(), body].concat();
        Self(SignedMessage::new(
            &ENVELOPE_KIND,
            &bytes,
            community,
            signer,
        ))
    }

    /// Returns the member that the envelope names as its author.
    #[must_use]
    pub fn author(&self) -> BotId {
        self.0.author()
    }

    /// Returns the sequence number of the envelope.
    #[must_use]
    pub fn seq(&self) -> EnvelopeSeq {
        let mut seq = self.0.header::<EnvelopeHeader>().seq;
        seq.head_seq &= !RETRANSMISSION_FLAG;
        seq
    }

    /// Returns `true` if the author has sent the same body to the same recipient before (S-8.3).
    pub(super) fn is_retransmission(&self) -> bool {
        self.0.header::<EnvelopeHeader>().seq.head_seq & RETRANSMISSION_FLAG != 0
    }

    /// Returns the member to which the envelope is addressed, or `None` if it is for all members.
    #[must_use]
    pub fn recipient(&self) -> Option<BotId> {
        let recipient = self.0.header::<EnvelopeHeader>().recipient;
        (recipient != [0; 32]).then(|| BotId::from_bytes_unchecked(recipient))
    }

    /// Returns the body of the envelope: an encoded message, which is encrypted if the envelope has
    /// a recipient.
    #[must_use]
    pub fn body(&self) -> Bytes {
        self.0.body(&ENVELOPE_KIND)
    }

    /// Returns `true` if the envelope carries claims, which are flooded on all links and bypass
    /// Plumtree (C-2).
    pub(super) fn is_flooded(&self) -> bool {
        let body = &self.0.payload()[ENVELOPE_KIND.header_len..];
        self.recipient().is_none() && MessageKind::of(body) == Some(MessageKind::Claim)
    }

    /// Returns `true` if Plumtree disseminates the envelope (S-8.1).
    pub(super) fn is_broadcast(&self) -> bool {
        self.recipient().is_none() && !self.is_flooded()
    }

    /// Returns the id under which Plumtree announces the envelope.
    #[must_use]
    pub fn message_id(&self) -> MessageId {
        self.0.message_id()
    }

    /// Returns `true` if the envelope carries a valid signature of its author for `community`.
    #[must_use]
    pub fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        self.0.verify(&ENVELOPE_KIND, community, crypto)
    }

    /// Decodes a canonically encoded ENVELOPE message without copying it or verifying its
    /// signature.
    ///
    /// # Errors
    ///
    /// Returns [`CborError`] if `message` is malformed or is not an ENVELOPE.
    pub fn decode(message: &Bytes) -> Result<Self, CborError> {
        SignedMessage::decode(&ENVELOPE_KIND, message).map(Self)
    }

    /// Returns the encoded ENVELOPE message, which relays forward unchanged.
    #[must_use]
    pub const fn message(&self) -> &Bytes {
        self.0.message()
    }
}

redacted_debug!(Envelope: author(), recipient(), seq());

/// What distinguishes the encoding of a post from that of an envelope.
struct SignedKind {
    /// The number that identifies the message type, encoded as the first element of the CBOR array.
    number: u64,
    /// Domain separation string that precedes the community id in the signed bytes.
    domain: &'static [u8],
    header_len: usize,
    max_body: usize,
}

/// An encoded post or envelope: the CBOR array `[number, payload, signature]`.
#[derive(Clone, PartialEq, Eq)]
struct SignedMessage {
    message: Bytes,
    /// Offset in `message` of the payload, which is a header followed by the body. The header
    /// starts with the author's id.
    payload_start: usize,
}

impl SignedMessage {
    /// Length of the encoded signature that ends each message: a 2-byte CBOR header and 64 bytes.
    const TRAILER_LEN: usize = 2 + 64;

    /// Signs `payload` and encodes it as a message of the given kind.
    fn new(
        kind: &SignedKind,
        payload: &[u8],
        community: &CommunityId,
        signer: &dyn Signer,
    ) -> Self {
        let signature = signer.sign(&[kind.domain, community.as_bytes(), payload].concat());
        // 8 bytes are enough for the CBOR headers that precede the payload.
        let mut message = BytesMut::with_capacity(payload.len() + Self::TRAILER_LEN + 8);
        CborWriter(&mut message)
            .array(3)
            .uint(kind.number)
            .bytes(payload)
            .bytes(&signature);
        Self {
            payload_start: message.len() - Self::TRAILER_LEN - payload.len(),
            message: message.freeze(),
        }
    }

    /// Checks that `message` is a canonically encoded message of the given kind, and wraps it
    /// without copying.
    fn decode(kind: &SignedKind, message: &Bytes) -> Result<Self, CborError> {
        let mut r = CborReader::new(message);
        if (r.array()?, r.uint()?) != (3, kind.number) {
            return Err(CborError::OutOfRange);
        }
        let payload = r.bytes()?;
        r.byte_array::<64>()?;
        r.end()?;

        if !(kind.header_len..=kind.header_len + kind.max_body).contains(&payload.len()) {
            return Err(CborError::OutOfRange);
        }
        Ok(Self {
            payload_start: message.len() - Self::TRAILER_LEN - payload.len(),
            message: message.clone(),
        })
    }

    const fn message(&self) -> &Bytes {
        &self.message
    }

    /// Decodes the header of the payload, or a prefix of it.
    fn header<H: Codec>(&self) -> H {
        let (header, _) = H::decode_prefix(self.payload()).expect("the header is complete");
        header
    }

    fn author(&self) -> BotId {
        self.header()
    }

    fn body(&self, kind: &SignedKind) -> Bytes {
        self.message
            .slice(self.payload_start + kind.header_len..self.message.len() - Self::TRAILER_LEN)
    }

    fn signature(&self) -> &[u8; 64] {
        self.message
            .last_chunk()
            .expect("message ends with a signature")
    }

    fn message_id(&self) -> MessageId {
        MessageId::from_signature(self.signature())
    }

    fn signed_bytes(&self, kind: &SignedKind, community: &CommunityId) -> Vec<u8> {
        [kind.domain, community.as_bytes(), self.payload()].concat()
    }

    /// Returns `true` if the message carries a valid signature of its author.
    fn verify(
        &self,
        kind: &SignedKind,
        community: &CommunityId,
        crypto: &dyn CryptoProvider,
    ) -> bool {
        crypto.verify(
            self.author().as_bytes(),
            &self.signed_bytes(kind, community),
            self.signature(),
        )
    }

    fn payload(&self) -> &[u8] {
        &self.message[self.payload_start..self.message.len() - Self::TRAILER_LEN]
    }
}
