//! The SIGMA-I handshake, with one type per state.
//!
//! The client goes through [`WaitConnectAck`] and [`WaitVerdict`]. The server goes through
//! [`ConnectReceived`], [`WaitAck`], [`WaitChallenge`] and [`PeerAuthenticated`]. Each transition
//! consumes its state, so a handshake cannot continue after an error. Variable names such as `th2`
//! and `ee` are those of sections 5 and 6 of the [specification](crate::manual::protocol).
//!
//! The *channel binding* ties the handshake to the TLS session below it, if there is one (L-11). A
//! *proof* is one side's id, parameters and signature, which are sent encrypted.
//!
//! The *prologue* is the start of the transcript, which both sides compute and neither sends.
//! `head1` and `head2` are the cleartext fields of CONNECT and CONNECT+ACK, and `ee` is the X25519
//! shared secret. `th2`, `th3` and `th4` hash the transcript up to `head2`, the server's proof and
//! the client's proof. The keys `client` and `server` are named after the side that encrypts with
//! them.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{BufMut, BytesMut};
use subtle::ConstantTimeEq;

use super::close::{CloseCode, CloseReason, PeerError};
use super::config::LinkConfig;
use super::key_schedule::{
    ApplicationKeys, ChannelBinding, HandshakeKeys, Prologue, client_signature_payload,
    extend_transcript, server_signature_payload,
};
use super::message::{
    self, ConnectAckHeader, ConnectHeader, IdentityProof, LinkKind, PeerParams, TAG_LEN, VERSION,
    choose_suite, reverse,
};
use super::records::{Opener, Plaintext, Sealer};
use crate::crypto::{CipherSuite, Ephemeral, Random, is_wire_key};
use crate::identity::BotId;
use crate::macros::redacted_debug;
use crate::time::Instant;
use crate::wire::{FrameKind, HEADER_LEN, put_header};

/// Whether a bot is the client or the server of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Side {
    /// The bot opened the connection, and is the client in the handshake.
    Client,
    /// The bot accepted the connection, and is the server in the handshake.
    Server,
}

/// The result of a successful handshake: the peer's identity and the negotiated parameters.
///
/// Only a handshake can construct this type, so a value shows that the peer signed the transcript.
#[non_exhaustive]
pub struct AuthenticatedPeer {
    /// The authenticated id of the peer.
    pub peer: BotId,
    /// Whether the local bot is the client or the server of the link.
    pub side: Side,
    /// Whether the client asked for a member link or a restricted link (L-18). Both handshake
    /// signatures cover this.
    pub kind: LinkKind,
    /// The negotiated cipher suite.
    pub suite: CipherSuite,
    /// `true` if the link is bound to an underlying TLS session.
    pub channel_bound: bool,
    /// The capabilities, ledger position and credentials that the peer advertised and signed in the
    /// handshake.
    pub params: PeerParams,
    /// The hash of the complete handshake transcript (`th4` in the specification). Both peers
    /// compute the same value, and it is unique to the link.
    pub transcript: [u8; 32],
    /// The random string that the client sent (L-24).
    pub challenge: String,
    /// The server's reply, which is the challenge with its characters in reverse order (L-25). At
    /// the client this is the string that arrived, and at the server the one that it sends.
    pub reply: String,
}

redacted_debug!(AuthenticatedPeer: peer, side, kind, suite, channel_bound);

/// The encryption state for both directions of a link.
pub(super) struct RecordLayer {
    pub(super) sealer: Sealer,
    pub(super) opener: Opener,
}

/// Writes a handshake frame that consists of the cleartext `head`, followed by the local bot's id,
/// parameters and transcript signature in encrypted form.
fn write_proof(
    config: &LinkConfig,
    suite: CipherSuite,
    key: &[u8; 32],
    kind: FrameKind,
    head: &[u8],
    signature: &[u8; 64],
    out: &mut BytesMut,
) {
    // The frame header is the associated data of the encryption (L-33), so its length field must be
    // known first.
    let sealed_len = 32 + config.params_bytes.len() + 64 + crate::crypto::TAG_LEN;
    let header = put_header(out, kind, head.len() + sealed_len);
    out.put_slice(head);

    // Append the identity proof, and encrypt it in place. Each handshake key encrypts only this one
    // plaintext, so the counter is 0.
    let start = out.len();
    out.put_slice(config.id.as_bytes());
    out.put_slice(&config.params_bytes);
    out.put_slice(signature);
    let tag = config
        .crypto
        .aead(suite, key)
        .seal(0, &header, &mut out[start..]);
    out.put_slice(&tag);
}

/// Decrypts and decodes the id, parameters and transcript signature that the peer sent in the
/// handshake. The caller must verify the signature.
fn open_proof<'a>(
    config: &LinkConfig,
    suite: CipherSuite,
    key: &[u8; 32],
    header: &[u8; HEADER_LEN],
    sealed: &'a mut [u8],
) -> Result<(IdentityProof, &'a [u8]), PeerError> {
    let text = config
        .crypto
        .aead(suite, key)
        .open(0, header, sealed)
        .ok_or(PeerError::DecryptFailed)?;
    let (proof, params) = IdentityProof::decode(text)?;

    // L-6: anyone can forge a signature for a key of small order, and Ed25519 libraries disagree
    // about keys that are not canonically encoded.
    if !is_wire_key(&proof.id) {
        return Err(PeerError::BadSignature);
    }

    let is_own_id = proof.id == *config.id.as_bytes();
    #[cfg(test)]
    let is_own_id = is_own_id && !config.skip_self_check;
    if is_own_id {
        return Err(PeerError::SelfConnection);
    }
    Ok((proof, params))
}

/// The client's state between sending CONNECT and receiving CONNECT+ACK.
pub(super) struct WaitConnectAck {
    prologue: Prologue,
    channel_bound: bool,
    kind: LinkKind,
    ephemeral: Box<dyn Ephemeral>,
    connect_body: Vec<u8>,
    peer: BotId,
    challenge_string: String,
}

impl WaitConnectAck {
    /// Starts the client's handshake by writing CONNECT to `out` (rule L-16).
    pub(super) fn start(
        config: &LinkConfig,
        binding: &ChannelBinding,
        peer: BotId,
        string: String,
        random: &mut Random,
        out: &mut BytesMut,
    ) -> Self {
        let prologue = Prologue::new(binding, &config.community);
        let kind = config.kind;

        // The header has 32 random bytes of its own, which make the transcript unique. They are not
        // the challenge `string`, which is kept until it can be sent encrypted, after ACK.
        let ephemeral = config.crypto.ephemeral(random.secret());
        let mut challenge = [0; 32];
        random.fill(&mut challenge);
        let suites: Vec<u8> = config.suites.iter().map(|s| s.to_wire()).collect();
        let head1 = ConnectHeader {
            // The lowest and the highest version offered. This library implements only one.
            versions: (VERSION, VERSION),
            kind,
            suites,
            ephemeral_key: ephemeral.public(),
            challenge,
        };

        // The tag proves that the client knows the community id. The server ignores a CONNECT
        // without a valid one. The capacity of 96 bytes suffices for the longest header and its
        // tag.
        let mut body1 = BytesMut::with_capacity(96);
        head1.encode(&mut body1);
        let tag = prologue.tag(&config.tag_key, &body1);
        body1.put_slice(&tag);
        put_header(out, FrameKind::Connect, body1.len());
        out.put_slice(&body1);

        Self {
            prologue,
            channel_bound: *binding != ChannelBinding::None,
            kind,
            ephemeral,
            connect_body: body1.into(),
            peer,
            challenge_string: string,
        }
    }

    /// Processes CONNECT+ACK, and writes ACK and a random challenge string to `out`.
    ///
    /// The server is fully authenticated before the client reveals its identity (L-19).
    pub(super) fn handle_connect_ack(
        self,
        config: &LinkConfig,
        now: Instant,
        header: &[u8; HEADER_LEN],
        body: &mut [u8],
        out: &mut BytesMut,
    ) -> Result<WaitVerdict, PeerError> {
        // The server must have chosen a version and a cipher suite that the client's offer allows.
        let (head2, head2_bytes, sealed) = ConnectAckHeader::split(body)?;
        let suite = CipherSuite::from_wire(head2.suite).ok_or(PeerError::BadOffer)?;
        if head2.version != VERSION || !self.is_suite_allowed(config, suite) {
            return Err(PeerError::BadOffer);
        }

        // Complete the key exchange. Its keys encrypt the identity proofs of both sides.
        let th2 = self.prologue.th2(&self.connect_body, &head2_bytes);
        let ee = self
            .ephemeral
            .agree(&head2.ephemeral_key)
            .ok_or(PeerError::LowOrderPoint)?;
        let keys = HandshakeKeys::new(&th2, &ee, suite);
        // L-32: erase the shared secret as soon as the handshake keys exist.
        drop(ee);

        // Authenticate the server: it must be the bot that was dialled, and must have signed the
        // transcript, which includes both ephemeral keys.
        let (proof, params_bytes) = open_proof(config, suite, &keys.server, header, sealed)?;
        if proof.id != *self.peer.as_bytes() {
            return Err(PeerError::WrongPeer);
        }
        let signed = server_signature_payload(&th2, &proof.id, params_bytes);
        if !config.crypto.verify(&proof.id, &signed, &proof.signature) {
            return Err(PeerError::BadSignature);
        }
        let th3 = extend_transcript(&th2, &proof.id, params_bytes, &proof.signature);

        // Only now is it safe to reveal the client's identity, in ACK. Its signature covers the
        // server's identity through `th3`.
        let payload = client_signature_payload(&th3, config.id.as_bytes(), &config.params_bytes);
        let signature = config.signer.sign(&payload);
        let th4 = extend_transcript(&th3, config.id.as_bytes(), &config.params_bytes, &signature);
        write_proof(
            config,
            suite,
            &keys.client,
            FrameKind::Ack,
            &[],
            &signature,
            out,
        );

        // Switch to the application keys, and send the challenge string as the first record. By
        // returning it reversed, the server will confirm that it has derived the same keys.
        let ApplicationKeys { client, server } = keys.application(config.crypto.clone(), &th4);
        let mut sealer = Sealer::new(client, now);
        sealer.seal(now, out, Plaintext::Challenge(&self.challenge_string));
        let records = RecordLayer {
            sealer,
            opener: Opener::new(server),
        };

        let authenticated = AuthenticatedPeer {
            challenge: self.challenge_string,
            // The reply arrives with the verdict.
            reply: String::new(),
            peer: self.peer,
            side: Side::Client,
            kind: self.kind,
            suite,
            channel_bound: self.channel_bound,
            params: proof.params,
            transcript: th4,
        };
        Ok(WaitVerdict {
            authenticated,
            records,
        })
    }

    /// Returns `true` if the client accepts the server's choice of cipher suite. The server may
    /// choose AES only if that is the client's first preference (rule L-36).
    fn is_suite_allowed(&self, config: &LinkConfig, suite: CipherSuite) -> bool {
        suite == CipherSuite::ChaCha20Poly1305 || config.suites.first() == Some(&suite)
    }
}

/// The client's state between sending ACK and its challenge, and receiving OK or KO.
pub(super) struct WaitVerdict {
    authenticated: AuthenticatedPeer,
    records: RecordLayer,
}

impl WaitVerdict {
    /// Replaces the client's first encrypted record, which normally holds the handshake challenge
    /// string, with arbitrary plaintext, so that tests can simulate a malicious client.
    #[cfg(test)]
    pub(super) fn reseal_first(
        &mut self,
        now: Instant,
        out: &mut BytesMut,
        write: impl FnOnce(&mut BytesMut),
    ) {
        self.records.sealer.reset_counter();
        self.records.sealer.seal_with(now, out, write);
    }

    /// Processes OK or KO. After a valid OK, returns the state of the established link.
    pub(super) fn handle_verdict(
        mut self,
        header: &[u8; HEADER_LEN],
        body: &mut [u8],
    ) -> Result<(AuthenticatedPeer, RecordLayer), CloseReason> {
        let text = self.records.opener.open(header, body)?;
        match Plaintext::decode(text)? {
            Plaintext::Ok(returned) => {
                // L-26: the reversed string shows that the server can both decrypt and encrypt
                // under the application keys. It is compared in constant time (L-4).
                let expected = reverse(&self.authenticated.challenge);
                if !bool::from(expected.as_bytes().ct_eq(returned.as_bytes())) {
                    return Err(PeerError::BadChallenge.into());
                }
                self.authenticated.reply = returned.into();
                Ok((self.authenticated, self.records))
            }
            Plaintext::Ko(code, retry_after_secs) => Err(CloseReason::Peer {
                code,
                retry_after: super::retry_after(retry_after_secs),
            }),
            _ => Err(PeerError::BadFrame.into()),
        }
    }
}

/// The server's state after a valid CONNECT, while the caller decides whether to respond.
pub(super) struct ConnectReceived {
    prologue: Prologue,
    channel_bound: bool,
    pub(super) kind: LinkKind,
    suite: CipherSuite,
    client_ephemeral: [u8; 32],
    connect_body: Vec<u8>,
}

impl ConnectReceived {
    /// Validates CONNECT without any public-key operation (L-17).
    ///
    /// If the outer `Result` is an error, the server closes the link silently. If the inner one is,
    /// the server sends a cleartext KO with that code, because the client has shown that it knows
    /// the community id.
    pub(super) fn handle_connect(
        config: &LinkConfig,
        binding: &ChannelBinding,
        body: &[u8],
    ) -> Result<Result<Self, CloseCode>, PeerError> {
        let (head1_bytes, tag) = body
            .split_last_chunk::<TAG_LEN>()
            .ok_or(PeerError::BadFrame)?;
        let head1 = ConnectHeader::decode(head1_bytes)?;

        // The tag is checked before anything that could cause a response, so that the server stays
        // hidden from a peer that does not know the community id.
        let prologue = Prologue::new(binding, &config.community);
        let is_tag_valid = bool::from(prologue.tag(&config.tag_key, head1_bytes).ct_eq(tag));
        if !is_tag_valid {
            return Err(PeerError::BadTag);
        }

        if !(head1.versions.0..=head1.versions.1).contains(&VERSION) {
            return Ok(Err(CloseCode::Version));
        }
        let suite = choose_suite(&config.suites, &head1.suites).ok_or(PeerError::BadOffer)?;

        Ok(Ok(Self {
            prologue,
            channel_bound: *binding != ChannelBinding::None,
            kind: head1.kind,
            suite,
            client_ephemeral: head1.ephemeral_key,
            connect_body: body.to_vec(),
        }))
    }

    /// Writes CONNECT+ACK to `out`. This costs one X25519 exchange and one signature.
    pub(super) fn send_connect_ack(
        self,
        config: &LinkConfig,
        random: &mut Random,
        out: &mut BytesMut,
    ) -> Result<WaitAck, PeerError> {
        let ephemeral = config.crypto.ephemeral(random.secret());
        // Like those in CONNECT, these random bytes make the transcript unique. They are not the
        // challenge string.
        let mut challenge = [0; 32];
        random.fill(&mut challenge);
        let head2 = ConnectAckHeader {
            version: VERSION,
            suite: self.suite.to_wire(),
            ephemeral_key: ephemeral.public(),
            challenge,
        }
        .encode();

        // Complete the key exchange. Its keys encrypt the identity proofs of both sides.
        let th2 = self.prologue.th2(&self.connect_body, &head2);
        let ee = ephemeral
            .agree(&self.client_ephemeral)
            .ok_or(PeerError::LowOrderPoint)?;
        let keys = HandshakeKeys::new(&th2, &ee, self.suite);

        // The server proves its identity first, by signing the transcript so far. The client
        // reveals its own only after it has verified this signature.
        let payload = server_signature_payload(&th2, config.id.as_bytes(), &config.params_bytes);
        let signature = config.signer.sign(&payload);
        let th3 = extend_transcript(&th2, config.id.as_bytes(), &config.params_bytes, &signature);
        write_proof(
            config,
            self.suite,
            &keys.server,
            FrameKind::ConnectAck,
            &head2,
            &signature,
            out,
        );

        Ok(WaitAck {
            channel_bound: self.channel_bound,
            kind: self.kind,
            suite: self.suite,
            keys,
            th3,
        })
    }
}

/// Writes the unauthenticated refusal that a server can send instead of CONNECT+ACK (L-28).
/// `retry_after` is in seconds.
pub(super) fn write_cleartext_ko(code: CloseCode, retry_after: u32, out: &mut BytesMut) {
    put_header(out, FrameKind::CleartextKo, 5);
    out.put_u8(code.to_wire());
    out.put_u32(retry_after);
}

/// Decodes a cleartext KO, and returns its close code and retry delay.
///
/// An on-path attacker can forge the frame, so the delay has a low cap (L-29).
pub(super) fn read_cleartext_ko(body: &[u8]) -> Result<(CloseCode, Duration), PeerError> {
    let &[code, ref retry_after_secs @ ..] = body else {
        return Err(PeerError::BadFrame);
    };
    let seconds = u32::from_be_bytes(
        retry_after_secs
            .try_into()
            .map_err(|_| PeerError::BadFrame)?,
    );
    let retry_after =
        Duration::from_secs(u64::from(seconds)).min(super::MAX_UNAUTHENTICATED_RETRY_AFTER);

    // L-28: only these two codes are allowed before keys exist.
    match CloseCode::from_wire(code) {
        code @ (CloseCode::Full | CloseCode::Version) => Ok((code, retry_after)),
        _ => Err(PeerError::BadFrame),
    }
}

/// The server's state between sending CONNECT+ACK and receiving ACK.
pub(super) struct WaitAck {
    channel_bound: bool,
    kind: LinkKind,
    suite: CipherSuite,
    keys: HandshakeKeys,
    th3: [u8; 32],
}

impl WaitAck {
    /// Authenticates the client by its ACK, and derives the traffic keys (L-22).
    pub(super) fn handle_ack(
        self,
        config: &LinkConfig,
        now: Instant,
        header: &[u8; HEADER_LEN],
        body: &mut [u8],
    ) -> Result<WaitChallenge, PeerError> {
        // The signature proves only that the client holds the key that it presents. Whether that
        // key is admitted is the caller's decision, after the challenge (L-23).
        let (proof, params_bytes) =
            open_proof(config, self.suite, &self.keys.client, header, body)?;
        let signed = client_signature_payload(&self.th3, &proof.id, params_bytes);
        if !config.crypto.verify(&proof.id, &signed, &proof.signature) {
            return Err(PeerError::BadSignature);
        }

        // The application keys depend on the complete transcript, and thus on both identities.
        let th4 = extend_transcript(&self.th3, &proof.id, params_bytes, &proof.signature);
        let ApplicationKeys { client, server } = self.keys.application(config.crypto.clone(), &th4);

        let authenticated = AuthenticatedPeer {
            // The challenge arrives in the next record.
            challenge: String::new(),
            reply: String::new(),
            // `open_proof` has already checked the key (L-6).
            peer: BotId::from_bytes_unchecked(proof.id),
            side: Side::Server,
            kind: self.kind,
            suite: self.suite,
            channel_bound: self.channel_bound,
            params: proof.params,
            transcript: th4,
        };
        let records = RecordLayer {
            sealer: Sealer::new(server, now),
            opener: Opener::new(client),
        };
        Ok(WaitChallenge {
            authenticated,
            records,
        })
    }
}

/// The server's handshake state after verifying the client's signature, while it waits for the
/// random challenge string that it must return reversed.
pub(super) struct WaitChallenge {
    authenticated: AuthenticatedPeer,
    records: RecordLayer,
}

impl WaitChallenge {
    /// Decrypts and validates the challenge string that the client sends at the end of the
    /// handshake. The caller checks separately that the string is not a replay.
    pub(super) fn handle_challenge(
        mut self,
        header: &[u8; HEADER_LEN],
        body: &mut [u8],
    ) -> Result<PeerAuthenticated, PeerError> {
        let text = self.records.opener.open(header, body)?;
        let Plaintext::Challenge(string) = Plaintext::decode(text)? else {
            return Err(PeerError::BadFrame);
        };

        // L-24: a palindrome is its own reverse, so a mere reflection would pass as the reply.
        let reversed = reverse(string);
        if string == reversed {
            return Err(PeerError::BadChallenge);
        }

        self.authenticated.challenge = string.into();
        self.authenticated.reply = reversed;
        Ok(PeerAuthenticated {
            authenticated: self.authenticated,
            records: self.records,
        })
    }
}

/// The server's handshake state after authenticating the client, while the caller decides whether
/// to admit or refuse that client.
pub(super) struct PeerAuthenticated {
    pub(super) authenticated: AuthenticatedPeer,
    records: RecordLayer,
}

impl PeerAuthenticated {
    /// Writes OK, with the client's challenge string reversed, to `out`, and returns the state of
    /// the established link.
    pub(super) fn admit(
        mut self,
        now: Instant,
        out: &mut BytesMut,
    ) -> (AuthenticatedPeer, RecordLayer) {
        self.records
            .sealer
            .seal(now, out, Plaintext::Ok(&self.authenticated.reply));
        (self.authenticated, self.records)
    }

    /// Writes an encrypted KO to `out`. `retry_after` is in seconds.
    pub(super) fn refuse(
        mut self,
        now: Instant,
        code: CloseCode,
        retry_after: u32,
        out: &mut BytesMut,
    ) {
        self.records
            .sealer
            .seal(now, out, Plaintext::Ko(code, retry_after));
    }
}

/// Generates the client's handshake challenge: 32 random ASCII letters and digits. The server must
/// return it reversed, so it is never a palindrome (rule L-24).
pub(super) fn generate_challenge_string(random: &mut Random) -> String {
    reject_palindromes(|| random_alphanumeric(random))
}

/// Calls `generate` until it returns a string that is not a palindrome.
pub(super) fn reject_palindromes(mut generate: impl FnMut() -> String) -> String {
    loop {
        let string = generate();
        if message::reverse(&string) != string {
            return string;
        }
    }
}

/// Returns 32 uniformly distributed ASCII letters and digits.
fn random_alphanumeric(random: &mut Random) -> String {
    const ALPHABET: &[u8; 62] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let mut string = String::with_capacity(32);
    while string.len() < 32 {
        // Rejection sampling avoids modulo bias: 248 is the largest multiple of 62 in a byte.
        let mut byte = [0];
        random.fill(&mut byte);
        if byte[0] < 248 {
            string.push(char::from(ALPHABET[usize::from(byte[0] % 62)]));
        }
    }
    string
}
