//! The handshake: four messages, and a type for each state. A step consumes its state, so after a
//! failure nothing goes on.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{BufMut, BytesMut};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::close::{CloseCode, CloseReason, PeerError};
use super::key_schedule::{
    self, ApplicationKeys, ChannelBinding, HandshakeKeys, Prologue, client_signature_payload,
    extend_transcript, server_signature_payload,
};
use super::message::{
    self, ConnectAckHeader, ConnectHeader, IdentityProof, LinkKind, MAX_CREDENTIALS_LEN,
    PeerParams, TAG_LEN, VERSION, choose_suite, reverse,
};
use super::records::{Opener, Plaintext, Sealer};
use crate::crypto::{CipherSuite, CryptoProvider, Ephemeral, Random, Signer, is_wire_key};
use crate::identity::{BotId, CommunityId, Identity};
use crate::macros::redacted_debug;
use crate::time::Instant;
use crate::wire::{FrameKind, HEADER_LEN, put_header};

/// What all links of one bot share.
#[derive(Clone)]
pub struct HandshakeConfig {
    pub(super) crypto: Arc<dyn CryptoProvider>,
    signer: Arc<dyn Signer>,
    id: BotId,
    community: CommunityId,
    tag_key: Zeroizing<[u8; 32]>,
    suites: Vec<CipherSuite>,
    params: PeerParams,
    params_bytes: Vec<u8>,
    /// Takes its own key for another's, as a forger does.
    #[cfg(test)]
    skip_self_check: bool,
}

/// Credentials that are too long for a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("credentials have {0} bytes, the limit is {MAX_CREDENTIALS_LEN}")]
pub struct CredentialsTooLong(pub usize);

impl HandshakeConfig {
    /// Prepares a bot's side of its handshakes.
    ///
    /// `aes` tells that this machine has AES instructions: AES-256-GCM is then the first choice.
    /// Nothing is detected here, so that a recorded run replays on any machine.
    ///
    /// # Errors
    /// [`CredentialsTooLong`].
    pub fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
        prefer_aes: bool,
        params: PeerParams,
    ) -> Result<Self, CredentialsTooLong> {
        let mut suites = [CipherSuite::Aes256Gcm, CipherSuite::ChaCha20Poly1305].to_vec();
        if !prefer_aes {
            suites.reverse();
        }
        let config = Self {
            signer: crypto.signer(identity.seed()).into(),
            crypto,
            id: identity.id(),
            tag_key: key_schedule::tag_key(&community),
            community,
            suites,
            params_bytes: Vec::new(),
            params: PeerParams::default(),
            #[cfg(test)]
            skip_self_check: false,
        };
        config.with_params(params)
    }

    /// The same bot, which says something else about itself from now on.
    ///
    /// # Errors
    /// [`CredentialsTooLong`].
    pub fn with_params(&self, params: PeerParams) -> Result<Self, CredentialsTooLong> {
        if params.credentials.len() > MAX_CREDENTIALS_LEN {
            return Err(CredentialsTooLong(params.credentials.len()));
        }
        Ok(Self {
            params_bytes: params.encode(),
            params,
            ..self.clone()
        })
    }

    /// Makes the bot claim another id, and spoil its signatures, as a hostile peer would.
    #[cfg(test)]
    pub(super) fn forge(&mut self, id: [u8; 32], spoil: fn(&mut [u8; 64])) {
        struct Spoiled(Arc<dyn Signer>, fn(&mut [u8; 64]));
        impl Signer for Spoiled {
            fn sign(&self, message: &[u8]) -> [u8; 64] {
                let mut signature = self.0.sign(message);
                self.1(&mut signature);
                signature
            }
        }
        let signer = self.signer.clone();
        self.signer = Arc::new(Spoiled(signer, spoil));
        self.id = BotId::from_bytes_unchecked(id);
        self.skip_self_check = true;
    }

    /// The bot's own id.
    #[must_use]
    pub const fn id(&self) -> BotId {
        self.id
    }

    /// What the bot says about itself.
    #[must_use]
    pub const fn params(&self) -> &PeerParams {
        &self.params
    }
}

redacted_debug!(HandshakeConfig: id, suites);

/// Which side of a link this is. Exhaustive: there is no third.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Side {
    /// It dialled.
    Client,
    /// It was dialled.
    Server,
}

/// Proof that a peer holds its key, took part in this very handshake, and answered for it.
///
/// Only a handshake makes one; functions that need a checked peer ask for it.
#[non_exhaustive]
pub struct AuthenticatedPeer {
    /// Whose key it is.
    pub peer: BotId,
    /// Our side.
    pub side: Side,
    /// What the client asked to be; covered by both signatures.
    pub kind: LinkKind,
    /// The cipher.
    pub suite: CipherSuite,
    /// Whether the link is bound to a TLS session below it.
    pub channel_bound: bool,
    /// What the peer says about itself.
    pub params: PeerParams,
    /// The transcript's hash: equal at both ends, different for every link.
    pub transcript: [u8; 32],
}

redacted_debug!(AuthenticatedPeer: peer, side, kind, suite, channel_bound);

/// An open link's two directions.
pub(super) struct RecordLayer {
    pub(super) sealer: Sealer,
    pub(super) opener: Opener,
}

/// Writes a frame whose body ends with the sealed proof of `setup`'s bot.
fn write_proof(
    config: &HandshakeConfig,
    suite: CipherSuite,
    key: &[u8; 32],
    (kind, head): (FrameKind, &[u8]),
    signature: &[u8; 64],
    out: &mut BytesMut,
) {
    let sealed_len = 32 + config.params_bytes.len() + 64 + crate::crypto::TAG_LEN;
    let header = put_header(out, kind, head.len() + sealed_len);
    out.put_slice(head);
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

/// Opens a proof; its signature is not checked yet.
fn open_proof<'a>(
    config: &HandshakeConfig,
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
    if !is_wire_key(&proof.id) {
        return Err(PeerError::BadSignature);
    }
    let own = proof.id == *config.id.as_bytes();
    #[cfg(test)]
    let own = own && !config.skip_self_check;
    if own {
        return Err(PeerError::SelfConnection);
    }
    Ok((proof, params))
}

/// Client, after CONNECT.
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
    pub(super) fn start(
        config: &HandshakeConfig,
        binding: &ChannelBinding,
        kind: LinkKind,
        peer: BotId,
        string: String,
        random: &mut Random,
        out: &mut BytesMut,
    ) -> Self {
        let prologue = Prologue::new(binding, &config.community);
        let ephemeral = config.crypto.ephemeral(random.secret());
        let mut challenge = [0; 32];
        random.fill(&mut challenge);
        let suites: Vec<u8> = config.suites.iter().map(|s| s.to_wire()).collect();
        let head1 = ConnectHeader {
            versions: (VERSION, VERSION),
            kind,
            suites,
            ephemeral_key: ephemeral.public(),
            challenge,
        };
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

    /// Takes CONNECT+ACK: everything is checked before a byte about this side is sent.
    pub(super) fn handle_connect_ack(
        self,
        config: &HandshakeConfig,
        now: Instant,
        header: &[u8; HEADER_LEN],
        body: &mut [u8],
        out: &mut BytesMut,
    ) -> Result<WaitVerdict, PeerError> {
        let (head2, head2_bytes, sealed) = ConnectAckHeader::split(body)?;
        let suite = CipherSuite::from_wire(head2.suite)
            .filter(|suite| self.is_suite_allowed(config, *suite));
        let (Some(suite), VERSION) = (suite, head2.version) else {
            return Err(PeerError::BadOffer);
        };
        let th2 = self.prologue.th2(&self.connect_body, &head2_bytes);
        let ee = self
            .ephemeral
            .agree(&head2.ephemeral_key)
            .ok_or(PeerError::LowOrderPoint)?;
        let keys = HandshakeKeys::new(&th2, &ee, suite);
        drop(ee);
        let (proof, params_bytes) = open_proof(config, suite, &keys.server, header, sealed)?;
        if proof.id != *self.peer.as_bytes() {
            return Err(PeerError::WrongPeer);
        }
        if !config.crypto.verify(
            &proof.id,
            &server_signature_payload(&th2, &proof.id, params_bytes),
            &proof.signature,
        ) {
            return Err(PeerError::BadSignature);
        }
        let th3 = extend_transcript(&th2, &proof.id, params_bytes, &proof.signature);
        let signature = config.signer.sign(&client_signature_payload(
            &th3,
            config.id.as_bytes(),
            &config.params_bytes,
        ));
        let th4 = extend_transcript(&th3, config.id.as_bytes(), &config.params_bytes, &signature);
        write_proof(
            config,
            suite,
            &keys.client,
            (FrameKind::Ack, &[]),
            &signature,
            out,
        );
        let ApplicationKeys { client, server } = keys.application(config.crypto.clone(), &th4);
        let mut sealer = Sealer::new(client, now);
        sealer.seal(now, out, Plaintext::Challenge(&self.challenge_string));
        let records = RecordLayer {
            sealer,
            opener: Opener::new(server),
        };
        let authenticated = AuthenticatedPeer {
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
            challenge_string: self.challenge_string,
        })
    }

    /// AES can only have been chosen where this side put it first.
    fn is_suite_allowed(&self, config: &HandshakeConfig, suite: CipherSuite) -> bool {
        suite == CipherSuite::ChaCha20Poly1305 || config.suites.first() == Some(&suite)
    }
}

/// Client, after ACK and its string.
pub(super) struct WaitVerdict {
    authenticated: AuthenticatedPeer,
    records: RecordLayer,
    challenge_string: String,
}

impl WaitVerdict {
    /// Seals a first record of any content, as a hostile client would.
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

    /// Takes the verdict.
    pub(super) fn handle_verdict(
        mut self,
        header: &[u8; HEADER_LEN],
        body: &mut [u8],
    ) -> Result<(AuthenticatedPeer, RecordLayer), CloseReason> {
        let text = self.records.opener.open(header, body)?;
        match Plaintext::decode(text)? {
            Plaintext::Ok(back) => {
                let same = reverse(&self.challenge_string)
                    .as_bytes()
                    .ct_eq(back.as_bytes());
                if !bool::from(same) {
                    return Err(PeerError::BadChallenge.into());
                }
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

/// Server, after a CONNECT of its community.
pub(super) struct ConnectReceived {
    prologue: Prologue,
    channel_bound: bool,
    pub(super) kind: LinkKind,
    suite: CipherSuite,
    client_ephemeral: [u8; 32],
    connect_body: Vec<u8>,
}

impl ConnectReceived {
    /// Takes CONNECT. Nothing dear is computed before the tag is known to be good, and nothing is
    /// answered if it is not.
    ///
    /// The inner result is the code to refuse a known community's bot with.
    pub(super) fn handle_connect(
        config: &HandshakeConfig,
        binding: &ChannelBinding,
        body: &[u8],
    ) -> Result<Result<Self, CloseCode>, PeerError> {
        let (head1_bytes, tag) = body
            .split_last_chunk::<TAG_LEN>()
            .ok_or(PeerError::BadFrame)?;
        let head1 = ConnectHeader::decode(head1_bytes)?;
        let prologue = Prologue::new(binding, &config.community);
        let is_good = bool::from(prologue.tag(&config.tag_key, head1_bytes).ct_eq(tag));
        if !config.crypto.observe_comparison(is_good) {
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

    /// Sends CONNECT+ACK: one exchange and one signature.
    pub(super) fn send_connect_ack(
        self,
        config: &HandshakeConfig,
        random: &mut Random,
        out: &mut BytesMut,
    ) -> Result<WaitAck, PeerError> {
        let ephemeral = config.crypto.ephemeral(random.secret());
        let mut challenge = [0; 32];
        random.fill(&mut challenge);
        let head2 = ConnectAckHeader {
            version: VERSION,
            suite: self.suite.to_wire(),
            ephemeral_key: ephemeral.public(),
            challenge,
        }
        .encode();
        let th2 = self.prologue.th2(&self.connect_body, &head2);
        let ee = ephemeral
            .agree(&self.client_ephemeral)
            .ok_or(PeerError::LowOrderPoint)?;
        let keys = HandshakeKeys::new(&th2, &ee, self.suite);
        let signature = config.signer.sign(&server_signature_payload(
            &th2,
            config.id.as_bytes(),
            &config.params_bytes,
        ));
        let th3 = extend_transcript(&th2, config.id.as_bytes(), &config.params_bytes, &signature);
        write_proof(
            config,
            self.suite,
            &keys.server,
            (FrameKind::ConnectAck, &head2),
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

/// Writes a refusal in clear.
pub(super) fn write_cleartext_ko(code: CloseCode, retry_after: u32, out: &mut BytesMut) {
    put_header(out, FrameKind::CleartextKo, 5);
    out.put_u8(code.to_wire());
    out.put_u32(retry_after);
}

/// Reads a refusal in clear. Before keys exist only two codes make sense; any other is no KO.
pub(super) fn read_cleartext_ko(body: &[u8]) -> Result<(CloseCode, Duration), PeerError> {
    let &[code, ref retry_after_secs @ ..] = body else {
        return Err(PeerError::BadFrame);
    };
    let seconds = u32::from_be_bytes(
        retry_after_secs
            .try_into()
            .map_err(|_| PeerError::BadFrame)?,
    );
    match CloseCode::from_wire(code) {
        code @ (CloseCode::Full | CloseCode::Version) => Ok((
            code,
            Duration::from_secs(u64::from(seconds)).min(super::MAX_UNAUTHENTICATED_RETRY_AFTER),
        )),
        _ => Err(PeerError::BadFrame),
    }
}

/// Server, after CONNECT+ACK.
pub(super) struct WaitAck {
    channel_bound: bool,
    kind: LinkKind,
    suite: CipherSuite,
    keys: HandshakeKeys,
    th3: [u8; 32],
}

impl WaitAck {
    /// Takes ACK.
    pub(super) fn handle_ack(
        self,
        config: &HandshakeConfig,
        now: Instant,
        header: &[u8; HEADER_LEN],
        body: &mut [u8],
    ) -> Result<WaitChallenge, PeerError> {
        let (proof, params_bytes) =
            open_proof(config, self.suite, &self.keys.client, header, body)?;
        if !config.crypto.verify(
            &proof.id,
            &client_signature_payload(&self.th3, &proof.id, params_bytes),
            &proof.signature,
        ) {
            return Err(PeerError::BadSignature);
        }
        let th4 = extend_transcript(&self.th3, &proof.id, params_bytes, &proof.signature);
        let ApplicationKeys { client, server } = self.keys.application(config.crypto.clone(), &th4);
        let authenticated = AuthenticatedPeer {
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

/// Server, after ACK.
pub(super) struct WaitChallenge {
    authenticated: AuthenticatedPeer,
    records: RecordLayer,
}

impl WaitChallenge {
    /// Takes the string; what is wrong with it in itself closes the link.
    pub(super) fn handle_challenge(
        mut self,
        header: &[u8; HEADER_LEN],
        body: &mut [u8],
    ) -> Result<PeerAuthenticated, PeerError> {
        let text = self.records.opener.open(header, body)?;
        let Plaintext::Challenge(string) = Plaintext::decode(text)? else {
            return Err(PeerError::BadFrame);
        };
        let reversed = reverse(string);
        if string == reversed {
            return Err(PeerError::BadChallenge);
        }
        Ok(PeerAuthenticated {
            authenticated: self.authenticated,
            records: self.records,
            reversed,
        })
    }
}

/// Server, after everything the client had to show; only the verdict is missing.
pub(super) struct PeerAuthenticated {
    pub(super) authenticated: AuthenticatedPeer,
    records: RecordLayer,
    pub(super) reversed: String,
}

impl PeerAuthenticated {
    pub(super) fn admit(
        mut self,
        now: Instant,
        out: &mut BytesMut,
    ) -> (AuthenticatedPeer, RecordLayer) {
        self.records
            .sealer
            .seal(now, out, Plaintext::Ok(&self.reversed));
        (self.authenticated, self.records)
    }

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

/// Draws the client's string: 32 letters and digits, no palindrome.
pub(super) fn generate_challenge_string(random: &mut Random) -> String {
    reject_palindromes(|| random_alphanumeric(random))
}

/// Draws again as long as a string is its own reverse.
pub(super) fn reject_palindromes(mut draw: impl FnMut() -> String) -> String {
    loop {
        let string = draw();
        if message::reverse(&string) != string {
            return string;
        }
    }
}

fn random_alphanumeric(random: &mut Random) -> String {
    const ALPHABET: &[u8; 62] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let mut string = String::with_capacity(32);
    while string.len() < 32 {
        // The top values are thrown away, so that every character is equally likely.
        let mut byte = [0];
        random.fill(&mut byte);
        if byte[0] < 248 {
            string.push(char::from(ALPHABET[usize::from(byte[0] % 62)]));
        }
    }
    string
}
