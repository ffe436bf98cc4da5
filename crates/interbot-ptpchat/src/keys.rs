//! Certificates, message signatures, and the sender keys of closed channels (PT-18 to PT-22).
//!
//! Ed25519, X25519 and XChaCha20-Poly1305 replace the draft's RSA-1024, MD5 and DES, which are
//! insecure.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use interbot::crypto::{CryptoProvider, Signer};
use interbot::internal::crypto::{Random, expand, extract};
use interbot::internal::util::replay_window::ReplayWindow;
use interbot::{Identity, UnixMillis};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::ids::{ChatNode, Guid, MAX_NAME_LEN};
use crate::message::{Message, parse_base64, to_base64};

/// The cipher name in the KEY message, with which a channel member distributes its encryption key.
pub(super) const CIPHER: &str = "XCHACHA20-POLY1305";

/// A node's self-signed certificate, encoded as the concatenation of the signature, the Ed25519
/// key, the X25519 key and the node's name.
#[derive(Clone)]
pub(super) struct ChatCertificate {
    pub(super) node: ChatNode,
    verifying_key: [u8; 32],
    exchange_key: [u8; 32],
    pub(super) bytes: Vec<u8>,
}

/// Returns the bytes that a certificate's signature covers (PT-18).
fn certificate_signing_input(contents: &[u8]) -> Vec<u8> {
    [b"interbot ptpchat certificate\0", contents].concat()
}

/// Returns the bytes that a message's signature covers: all fields that hops do not change, as
/// canonical JSON (PT-19).
fn message_signing_input(message: &Message) -> Vec<u8> {
    let mut data = message.data.clone();
    data.remove("signature");
    let id = |node: &Option<ChatNode>| node.as_ref().map(|node| node.id.to_string());

    let mut all = json!([
        message.verb,
        message.id.map(|id| id.to_string()),
        id(&message.from),
        id(&message.to),
        data
    ]);
    all.sort_all_objects();
    [b"interbot ptpchat message\0", all.to_string().as_bytes()].concat()
}

impl ChatCertificate {
    /// Decodes a certificate and verifies its signature. The node's id is derived from the key.
    pub(super) fn decode(bytes: Vec<u8>, crypto: &dyn CryptoProvider) -> Option<Self> {
        let (signature, contents) = bytes.split_first_chunk()?;
        let (verifying_key, rest) = contents.split_first_chunk()?;
        let (exchange_key, name) = rest.split_first_chunk()?;
        let node = ChatNode::new(
            Guid::from_public_key(verifying_key),
            core::str::from_utf8(name).ok()?,
        )?;

        let is_valid = crypto.verify(
            verifying_key,
            &certificate_signing_input(contents),
            signature,
        );
        is_valid.then_some(Self {
            node,
            verifying_key: *verifying_key,
            exchange_key: *exchange_key,
            bytes,
        })
    }

    /// Returns whether `message` has a valid signature by this certificate's key.
    pub(super) fn verify_message(&self, message: &Message, crypto: &dyn CryptoProvider) -> bool {
        let signature = message
            .data
            .get("signature")
            .and_then(parse_base64)
            .and_then(|bytes| bytes.try_into().ok());
        signature.is_some_and(|signature| {
            crypto.verify(
                &self.verifying_key,
                &message_signing_input(message),
                &signature,
            )
        })
    }
}

/// This node's secret keys and certificate.
pub(super) struct LocalKeys {
    signer: Box<dyn Signer>,
    secret: Zeroizing<[u8; 32]>,
    pub(super) crypto: Arc<dyn CryptoProvider>,
    pub(super) certificate: ChatCertificate,
}

impl LocalKeys {
    /// Derives the keys from `identity`, and signs a certificate for them.
    pub(super) fn new(crypto: Arc<dyn CryptoProvider>, identity: &Identity, name: &str) -> Self {
        let mut secret = Zeroizing::new([0; 32]);
        expand(
            &extract(b"interbot ptpchat", identity.seed()),
            &[b"exchange"],
            &mut secret[..],
        );
        let signer = identity.signer(&*crypto);
        let verifying_key = *identity.id().as_bytes();
        let exchange_key = crypto.ephemeral(secret.clone()).public();

        let name: String = name
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(MAX_NAME_LEN)
            .collect();
        let contents = [&verifying_key, &exchange_key, name.as_bytes()].concat();
        let signature = signer.sign(&certificate_signing_input(&contents));
        let bytes = [&signature[..], &contents].concat();

        let node = ChatNode {
            id: Guid::from_public_key(&verifying_key),
            name: name.into(),
        };
        Self {
            signer,
            secret,
            crypto,
            certificate: ChatCertificate {
                node,
                verifying_key,
                exchange_key,
                bytes,
            },
        }
    }

    /// Adds the `signature` field to a message (PT-19).
    pub(super) fn sign(&self, message: &mut Message) {
        let signature = to_base64(&self.signer.sign(&message_signing_input(message)));
        message
            .data
            .insert("signature".into(), Value::String(signature));
    }

    /// Encrypts this node's chat channel key to the X25519 public key in the certificate `to`.
    /// Returns the ephemeral public key followed by the ciphertext, or `None` if the recipient's
    /// key is a low-order point.
    pub(super) fn wrap_key(
        &self,
        key: &ChannelKey,
        to: &ChatCertificate,
        random: &mut Random,
    ) -> Option<Vec<u8>> {
        let ephemeral = self.crypto.ephemeral(random.secret());
        let public = ephemeral.public();
        let cipher = wrapping_cipher(
            &*ephemeral.agree(&to.exchange_key)?,
            &public,
            &to.exchange_key,
        );

        let contents = Zeroizing::new([&key.created.0.to_be_bytes()[..], &key.secret[..]].concat());
        let sealed = cipher.encrypt(&XNonce::default(), &contents[..]).ok()?;
        Some([&public[..], &sealed].concat())
    }

    /// Decrypts another member's chat channel key, which was encrypted to this node's public key.
    /// Returns `None` if the ciphertext is invalid.
    pub(super) fn unwrap_key(&self, sealed: &[u8]) -> Option<ChannelKey> {
        let (public, sealed) = sealed.split_first_chunk()?;
        let shared = self.crypto.ephemeral(self.secret.clone()).agree(public)?;
        let cipher = wrapping_cipher(&shared, public, &self.certificate.exchange_key);
        let contents = Zeroizing::new(cipher.decrypt(&XNonce::default(), sealed).ok()?);

        let (created, secret) = contents.split_first_chunk()?;
        Some(ChannelKey::new(
            Zeroizing::new(secret.try_into().ok()?),
            UnixMillis(u64::from_be_bytes(*created)),
        ))
    }
}

/// Derives from an X25519 shared secret the cipher that encrypts one chat channel key for one
/// recipient. The derived key is used only once, so a zero nonce is safe.
fn wrapping_cipher(shared: &[u8; 32], public: &[u8; 32], to: &[u8; 32]) -> XChaCha20Poly1305 {
    let mut key = Zeroizing::new([0; 32]);
    expand(
        &extract(b"interbot ptpchat key", shared),
        &[public, to],
        &mut key[..],
    );
    XChaCha20Poly1305::new((&*key).into())
}

/// The symmetric key with which one member encrypts its messages in a closed (members-only) chat
/// channel.
///
/// Each member has its own key, so a member can rotate it without agreement from the others.
pub(super) struct ChannelKey {
    secret: Zeroizing<[u8; 32]>,
    /// When the encryption key was created. Receivers use this to reject the replay of an older
    /// key.
    pub(super) created: UnixMillis,
    send_counter: u64,
    replay_window: ReplayWindow,
}

impl ChannelKey {
    pub(super) fn new(secret: Zeroizing<[u8; 32]>, created: UnixMillis) -> Self {
        Self {
            secret,
            created,
            send_counter: 0,
            replay_window: ReplayWindow::default(),
        }
    }

    /// Returns `true` if this node has encrypted anything with the key.
    pub(super) const fn is_used(&self) -> bool {
        self.send_counter > 0
    }

    /// Encrypts a text or an attachment together with a replay counter. Returns the nonce followed
    /// by the ciphertext.
    pub(super) fn seal(&mut self, plaintext: &[u8], aad: &[u8], random: &mut Random) -> Vec<u8> {
        let mut nonce = XNonce::default();
        random.fill(&mut nonce);

        self.send_counter += 1;
        let msg = &[&self.send_counter.to_be_bytes()[..], plaintext].concat();
        let sealed =
            XChaCha20Poly1305::new((&*self.secret).into()).encrypt(&nonce, Payload { msg, aad });
        [
            &nonce,
            &sealed.expect("text length is within the cipher's limit")[..],
        ]
        .concat()
    }

    /// Decrypts a text. Returns `None` if authentication fails or the text is a replay.
    pub(super) fn open(&mut self, sealed: &[u8], aad: &[u8]) -> Option<Vec<u8>> {
        let (nonce, msg) = sealed.split_first_chunk::<24>()?;
        let text = XChaCha20Poly1305::new((&*self.secret).into())
            .decrypt(&(*nonce).into(), Payload { msg, aad })
            .ok()?;

        let (number, text) = text.split_first_chunk()?;
        self.replay_window
            .insert(u64::from_be_bytes(*number))
            .then(|| text.to_vec())
    }
}
