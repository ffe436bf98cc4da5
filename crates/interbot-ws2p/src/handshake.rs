//! The handshake: both sides run the same two halves over one socket. In one half a node proves the other's key with a challenge
//! of its own, in the other it proves its own key.
//!
//! | message | signed text |
//! | --- | --- |
//! | CONNECT, SYNC | `WS2P:CONNECT:CURRENCY:KEY:CHALLENGE`, the challenge chosen by who sends it |
//! | ACK | `WS2P:ACK:CURRENCY:KEY:CHALLENGE`, that of the CONNECT which it answers |
//! | OK | `WS2P:OK:CURRENCY:KEY:CHALLENGE`, that of the sender's own CONNECT |
//!
//! The key is always that of who signs.

use alloc::format;
use alloc::string::String;

use serde_json::{Map, Value};

use super::access::RejectReason;
use super::frame::{ProtocolError, quoted};
use super::text::{PubKey, encode_signature, parse_signature};
use interbot::crypto::{CryptoProvider, Signer};

/// Two UUIDs have 72 letters. What is longer is no challenge here, while the reference takes any.
const MAX_CHALLENGE_LEN: usize = 256;

/// A message of the handshake.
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
                let currency = text("currency");
                let is_typed = currency.is_some() || !object.contains_key("currency");
                let challenge =
                    text("challenge").filter(|item| item.len() <= MAX_CHALLENGE_LEN && is_typed);
                let fields = text("pub").zip(text("sig")).zip(challenge);
                let ((key, signature), challenge) =
                    fields.ok_or(ProtocolError::MalformedConnect)?;
                Ok(Self::Connect {
                    is_sync: keyword.as_deref() == Some("SYNC"),
                    key,
                    challenge,
                    signature,
                    currency,
                })
            }
            Some("ACK") => {
                let (key, signature) = text("pub")
                    .zip(text("sig"))
                    .ok_or(ProtocolError::MalformedAck)?;
                Ok(Self::Ack { key, signature })
            }
            Some("OK") => Ok(Self::Ok {
                signature: text("sig").ok_or(ProtocolError::MalformedOk)?,
            }),
            _ => Err(ProtocolError::UnknownAuth),
        }
    }
}

/// Who this node is, for everything that it signs.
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

/// What follows from a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HandshakeStep {
    /// Send this.
    Reply(String),
    /// There is nothing to say.
    Continue,
    /// This link is not for it: say nothing, and let it end when its time is over; or close it.
    Rejected(RejectReason),
    /// It counts against the peer.
    Error(ProtocolError),
    /// Close the link: a proof is wrong.
    AuthenticationFailed,
}

/// What a handshake finds out about the other end, in either version of the protocol.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HandshakeStatus {
    /// Its key: the one that was dialled, or the first that it said.
    pub(super) key: Option<PubKey>,
    /// Whether this side came to fetch the chain only.
    pub(super) is_local_sync: bool,
    /// Whether the peer did.
    pub(super) is_peer_sync: bool,
    /// Whether the peer proved its key.
    pub(super) is_authenticated: bool,
    /// Whether the peer said that this side did.
    pub(super) is_confirmed: bool,
}

impl HandshakeStatus {
    /// Whether either side came to fetch the chain only.
    pub(super) const fn is_for_sync(&self) -> bool {
        self.is_local_sync || self.is_peer_sync
    }
}

/// One link's handshake.
#[derive(Debug)]
pub(super) struct Handshake {
    /// Chosen by this side.
    challenge: String,
    pub(super) status: HandshakeStatus,
    /// The peer's challenge, to which this side said ACK.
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

    /// What to say first. The challenge has no letters that need escapes.
    pub(super) fn connect_message(&self, local: &SigningContext<'_>) -> String {
        let (keyword, challenge) = (
            if self.status.is_local_sync {
                "SYNC"
            } else {
                "CONNECT"
            },
            &self.challenge,
        );
        let (signature, currency) = (local.sign(keyword, challenge), quoted(local.currency));
        let key = local.key;
        format!(
            r#"{{"auth":"{keyword}","pub":"{key}","challenge":"{challenge}","sig":"{signature}","currency":{currency}}}"#
        )
    }

    /// Whether both sides know each other.
    pub(super) fn is_done(&self) -> bool {
        self.status.is_authenticated && self.status.is_confirmed
    }

    /// Takes a message. `admits` says whether a key may have this link; the second word is whether it comes for SYNC.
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
                if !local.verify(
                    if *is_sync { "SYNC" } else { "CONNECT" },
                    &key,
                    challenge,
                    signature,
                ) {
                    return HandshakeStep::Rejected(RejectReason::BadSignature);
                }
                (self.status.key, self.status.is_peer_sync) = (Some(key), *is_sync);
                self.peer_challenge = Some(challenge.clone());
                let (own, signature) = (local.key, local.sign("ACK", challenge));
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
                (self.status.key, self.status.is_authenticated) = (Some(key), true);
                HandshakeStep::Reply(format!(
                    r#"{{"auth":"OK","sig":"{}"}}"#,
                    local.sign("OK", &self.challenge)
                ))
            }
            AuthMessage::Ok { signature } => {
                // Before a CONNECT nobody knows whose word it is.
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

    /// The key that a peer says, if it is the one that it has to be.
    fn parse_expected_key(&self, text: &str) -> Option<PubKey> {
        text.parse()
            .ok()
            .filter(|key| self.status.key.is_none_or(|expected| expected == *key))
    }
}
