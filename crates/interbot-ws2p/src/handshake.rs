//! The version 1 handshake: mutual challenge-response authentication (WS-5).
//!
//! Both sides run the same exchange concurrently on one socket: CONNECT with a challenge, the
//! peer's ACK, and then OK.
//!
//! | message | signed text | challenge |
//! | --- | --- | --- |
//! | CONNECT | `WS2P:CONNECT:CURRENCY:KEY:CHALLENGE` | chosen by the sender |
//! | SYNC | `WS2P:SYNC:CURRENCY:KEY:CHALLENGE` | chosen by the sender |
//! | ACK | `WS2P:ACK:CURRENCY:KEY:CHALLENGE` | from the peer's CONNECT |
//! | OK | `WS2P:OK:CURRENCY:KEY:CHALLENGE` | from the sender's own CONNECT |
//!
//! `KEY` is always the signer's key.

use alloc::format;
use alloc::string::String;

use interbot::crypto::{CryptoProvider, Signer};
use serde_json::{Map, Value};

use crate::access::RejectReason;
use crate::frame::{ProtocolError, quoted};
use crate::text::{PubKey, encode_signature, parse_signature};

/// Maximum length in bytes of a handshake challenge. Duniter's own challenges are two UUIDs (72
/// bytes), and Duniter accepts any length.
const MAX_CHALLENGE_LEN: usize = 256;

/// A handshake message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AuthMessage {
    Connect {
        is_sync: bool,
        key: String,
        challenge: String,
        signature: String,
        currency: Option<String>,
    },
    Ack {
        key: String,
        signature: String,
    },
    Ok {
        signature: String,
    },
}

impl AuthMessage {
    pub(super) fn decode(object: &Map<String, Value>) -> Result<Self, ProtocolError> {
        let text = |name| {
            object
                .get(name)
                .and_then(Value::as_str)
                .filter(|text| !text.is_empty())
                .map(String::from)
        };

        let keyword = text("auth");
        match keyword.as_deref() {
            Some("CONNECT" | "SYNC") => {
                let required = |name| text(name).ok_or(ProtocolError::MalformedConnect);
                let key = required("pub")?;
                let signature = required("sig")?;
                let challenge = required("challenge")?;

                // The currency may be absent, but not malformed.
                let currency = text("currency");
                let is_currency_valid = currency.is_some() || !object.contains_key("currency");
                if challenge.len() > MAX_CHALLENGE_LEN || !is_currency_valid {
                    return Err(ProtocolError::MalformedConnect);
                }

                Ok(Self::Connect {
                    is_sync: keyword.as_deref() == Some("SYNC"),
                    key,
                    challenge,
                    signature,
                    currency,
                })
            }
            Some("ACK") => {
                let key = text("pub").ok_or(ProtocolError::MalformedAck)?;
                let signature = text("sig").ok_or(ProtocolError::MalformedAck)?;
                Ok(Self::Ack { key, signature })
            }
            Some("OK") => Ok(Self::Ok {
                signature: text("sig").ok_or(ProtocolError::MalformedOk)?,
            }),
            _ => Err(ProtocolError::UnknownAuth),
        }
    }
}

/// This node's signing key and the name of the Duniter currency, which are needed to sign and
/// verify handshake messages.
pub(super) struct SigningContext<'a> {
    pub(super) currency: &'a str,
    pub(super) key: PubKey,
    pub(super) signer: &'a dyn Signer,
    pub(super) crypto: &'a dyn CryptoProvider,
}

impl SigningContext<'_> {
    fn signed_text(&self, keyword: &str, key: &PubKey, challenge: &str) -> String {
        format!("WS2P:{keyword}:{}:{key}:{challenge}", self.currency)
    }

    fn sign(&self, keyword: &str, challenge: &str) -> String {
        encode_signature(
            &self
                .signer
                .sign(self.signed_text(keyword, &self.key, challenge).as_bytes()),
        )
    }

    fn verify(&self, keyword: &str, key: &PubKey, challenge: &str, signature: &str) -> bool {
        let text = self.signed_text(keyword, key, challenge);
        parse_signature(signature).is_some_and(|signature| {
            self.crypto
                .verify(key.as_bytes(), text.as_bytes(), &signature)
        })
    }
}

/// What the caller must do after a handshake message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HandshakeStep {
    /// Send this frame.
    Reply(String),
    /// Send no reply.
    Continue,
    /// Reject the peer: close the link, or let it time out.
    Rejected(RejectReason),
    /// Count this protocol error towards the limit at which the peer is disconnected.
    Error(ProtocolError),
    /// Close the link, because a signature is invalid.
    AuthenticationFailed,
}

/// The progress of a handshake of either protocol version.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HandshakeStatus {
    /// The peer's public key: the expected one if this node dialled a known peer, and otherwise the
    /// first one that the peer presented in the handshake.
    pub(super) key: Option<PubKey>,
    /// Whether this node opened the link only to download the blockchain (a sync link).
    pub(super) is_local_sync: bool,
    /// Whether the peer opened the link only to download the blockchain (a sync link).
    pub(super) is_peer_sync: bool,
    /// Whether the peer has sent a valid ACK, which proves that it holds its key.
    pub(super) is_authenticated: bool,
    /// Whether the peer has confirmed that it authenticated this node.
    pub(super) is_confirmed: bool,
}

impl HandshakeStatus {
    /// Returns whether either side opened the link only to download the blockchain.
    pub(super) const fn is_for_sync(&self) -> bool {
        self.is_local_sync || self.is_peer_sync
    }
}

/// The state of a version 1 handshake.
#[derive(Debug)]
pub(super) struct Handshake {
    /// The random handshake challenge that this node chose for the peer to sign.
    challenge: String,
    pub(super) status: HandshakeStatus,
    /// The most recent handshake challenge from the peer that this node has answered.
    peer_challenge: Option<String>,
}

impl Handshake {
    pub(super) fn new(challenge: String, key: Option<PubKey>, is_sync: bool) -> Self {
        Self {
            challenge,
            status: HandshakeStatus {
                key,
                is_local_sync: is_sync,
                ..HandshakeStatus::default()
            },
            peer_challenge: None,
        }
    }

    /// Returns the JSON frame that opens the handshake: CONNECT, or SYNC if the link is for
    /// downloading the blockchain.
    pub(super) fn connect_message(&self, local: &SigningContext<'_>) -> String {
        let keyword = if self.status.is_local_sync {
            "SYNC"
        } else {
            "CONNECT"
        };
        let challenge = &self.challenge;
        let signature = local.sign(keyword, challenge);
        let currency = quoted(local.currency);
        let key = local.key;
        format!(
            r#"{{"auth":"{keyword}","pub":"{key}","challenge":"{challenge}","sig":"{signature}","currency":{currency}}}"#
        )
    }

    /// Returns whether `message` asks this node to sign the challenge that it chose itself.
    pub(super) fn is_reflected_in(&self, message: &AuthMessage) -> bool {
        matches!(message, AuthMessage::Connect { challenge, .. } if *challenge == self.challenge)
    }

    /// Returns whether both sides have authenticated each other.
    pub(super) fn is_done(&self) -> bool {
        self.status.is_authenticated && self.status.is_confirmed
    }

    /// Handles a handshake message.
    ///
    /// `check_access` decides whether the peer with a given public key may connect. Its second
    /// argument is `true` if the link is for downloading the blockchain.
    pub(super) fn handle(
        &mut self,
        local: &SigningContext<'_>,
        message: &AuthMessage,
        check_access: impl FnOnce(&PubKey, bool) -> Result<(), RejectReason>,
    ) -> HandshakeStep {
        match message {
            AuthMessage::Connect { .. } | AuthMessage::Ok { .. } if self.status.is_confirmed => {
                HandshakeStep::Error(ProtocolError::AlreadyAuthenticated)
            }

            AuthMessage::Connect {
                is_sync,
                key,
                challenge,
                signature,
                currency,
            } => {
                if currency
                    .as_ref()
                    .is_some_and(|currency| currency != local.currency)
                {
                    return HandshakeStep::Rejected(RejectReason::CurrencyMismatch);
                }
                let Some(key) = self.parse_expected_key(key) else {
                    return HandshakeStep::Rejected(RejectReason::KeyMismatch);
                };
                if let Err(reason) = check_access(&key, *is_sync || self.status.is_local_sync) {
                    return HandshakeStep::Rejected(reason);
                }

                let keyword = if *is_sync { "SYNC" } else { "CONNECT" };
                if !local.verify(keyword, &key, challenge, signature) {
                    return HandshakeStep::Rejected(RejectReason::BadSignature);
                }

                // The peer chose this challenge, so its CONNECT could be a replay. Only its ACK
                // authenticates it.
                self.status.key = Some(key);
                self.status.is_peer_sync = *is_sync;
                self.peer_challenge = Some(challenge.clone());

                let own = local.key;
                let signature = local.sign("ACK", challenge);
                HandshakeStep::Reply(format!(
                    r#"{{"auth":"ACK","pub":"{own}","sig":"{signature}"}}"#
                ))
            }

            AuthMessage::Ack { .. } if self.status.is_authenticated => {
                HandshakeStep::Error(ProtocolError::AlreadyAcknowledged)
            }
            AuthMessage::Ack { key, signature } => {
                let Some(key) = self.parse_expected_key(key) else {
                    return HandshakeStep::Rejected(RejectReason::KeyMismatch);
                };
                if let Err(reason) = check_access(&key, self.status.is_for_sync()) {
                    return HandshakeStep::Rejected(reason);
                }
                if !local.verify("ACK", &key, &self.challenge, signature) {
                    return HandshakeStep::AuthenticationFailed;
                }

                self.status.key = Some(key);
                self.status.is_authenticated = true;
                HandshakeStep::Reply(format!(
                    r#"{{"auth":"OK","sig":"{}"}}"#,
                    local.sign("OK", &self.challenge)
                ))
            }

            AuthMessage::Ok { signature } => {
                // WS-5: before CONNECT there is no challenge to verify an OK against.
                if let Some((challenge, key)) =
                    self.peer_challenge.as_ref().zip(self.status.key.as_ref())
                {
                    if !local.verify("OK", key, challenge, signature) {
                        return HandshakeStep::AuthenticationFailed;
                    }
                    self.status.is_confirmed = true;
                }
                HandshakeStep::Continue
            }
        }
    }

    /// Parses a key. Returns `None` if it is malformed or differs from the expected key.
    fn parse_expected_key(&self, text: &str) -> Option<PubKey> {
        text.parse()
            .ok()
            .filter(|key| self.status.key.is_none_or(|expected| expected == *key))
    }
}
