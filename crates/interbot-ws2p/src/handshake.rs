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

use super::access::Rejection;
use super::frame::{ProtocolError, quoted};
use super::text::{PubKey, read_signature, signature_text};
use interbot::crypto::{Crypto, Signer};

/// Two UUIDs have 72 letters. What is longer is no challenge here, while the reference takes any.
const MAX_CHALLENGE: usize = 256;

/// A message of the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Auth {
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

impl Auth {
    pub(super) fn read(object: &Map<String, Value>) -> Result<Self, ProtocolError> {
        let text = |name| {
            object
                .get(name)
                .and_then(Value::as_str)
                .filter(|text| !text.is_empty())
                .map(String::from)
        };
        let word = text("auth");
        match word.as_deref() {
            Some("CONNECT" | "SYNC") => {
                let currency = text("currency");
                let is_typed = currency.is_some() || !object.contains_key("currency");
                let challenge =
                    text("challenge").filter(|it| it.len() <= MAX_CHALLENGE && is_typed);
                let fields = text("pub").zip(text("sig")).zip(challenge);
                let ((key, signature), challenge) = fields.ok_or(ProtocolError::ConnectFields)?;
                Ok(Self::Connect {
                    is_sync: word.as_deref() == Some("SYNC"),
                    key,
                    challenge,
                    signature,
                    currency,
                })
            }
            Some("ACK") => {
                let (key, signature) = text("pub")
                    .zip(text("sig"))
                    .ok_or(ProtocolError::AckFields)?;
                Ok(Self::Ack { key, signature })
            }
            Some("OK") => Ok(Self::Ok {
                signature: text("sig").ok_or(ProtocolError::OkFields)?,
            }),
            _ => Err(ProtocolError::UnknownAuth),
        }
    }
}

/// Who this node is, for everything that it signs.
pub(super) struct Signatory<'a> {
    pub(super) currency: &'a str,
    pub(super) key: PubKey,
    pub(super) signer: &'a dyn Signer,
    pub(super) crypto: &'a dyn Crypto,
}

impl Signatory<'_> {
    fn text(&self, word: &str, key: &PubKey, challenge: &str) -> String {
        format!("WS2P:{word}:{}:{key}:{challenge}", self.currency)
    }

    fn sign(&self, word: &str, challenge: &str) -> String {
        signature_text(
            &self
                .signer
                .sign(self.text(word, &self.key, challenge).as_bytes()),
        )
    }

    fn verify(&self, word: &str, key: &PubKey, challenge: &str, signature: &str) -> bool {
        let text = self.text(word, key, challenge);
        read_signature(signature).is_some_and(|signature| {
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
    Nothing,
    /// This link is not for it: say nothing, and let it end when its time is over; or close it.
    Refused(Rejection),
    /// It counts against the peer.
    Error(ProtocolError),
    /// Close the link: a proof is wrong.
    Forged,
}

/// What a handshake finds out about the other end, in either version of the protocol.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Party {
    /// Its key: the one that was dialled, or the first that it said.
    pub(super) key: Option<PubKey>,
    /// Whether this side came to fetch the chain only.
    pub(super) is_sync: bool,
    /// Whether the peer did.
    pub(super) is_peer_sync: bool,
    /// Whether the peer proved its key.
    pub(super) is_authenticated: bool,
    /// Whether the peer said that this side did.
    pub(super) is_confirmed: bool,
}

impl Party {
    /// Whether either side came to fetch the chain only.
    pub(super) const fn is_for_sync(&self) -> bool {
        self.is_sync || self.is_peer_sync
    }
}

/// One link's handshake.
#[derive(Debug)]
pub(super) struct Handshake {
    /// Chosen by this side.
    challenge: String,
    pub(super) party: Party,
    /// The peer's challenge, to which this side said ACK.
    acknowledged: Option<String>,
}

impl Handshake {
    pub(super) fn new(challenge: String, key: Option<PubKey>, is_sync: bool) -> Self {
        Self {
            challenge,
            party: Party {
                key,
                is_sync,
                ..Party::default()
            },
            acknowledged: None,
        }
    }

    /// What to say first. The challenge has no letters that need escapes.
    pub(super) fn hello(&self, me: &Signatory<'_>) -> String {
        let (word, challenge) = (
            if self.party.is_sync {
                "SYNC"
            } else {
                "CONNECT"
            },
            &self.challenge,
        );
        let (signature, currency) = (me.sign(word, challenge), quoted(me.currency));
        let key = me.key;
        format!(
            r#"{{"auth":"{word}","pub":"{key}","challenge":"{challenge}","sig":"{signature}","currency":{currency}}}"#
        )
    }

    /// Whether both sides know each other.
    pub(super) fn is_done(&self) -> bool {
        self.party.is_authenticated && self.party.is_confirmed
    }

    /// Takes a message. `admits` says whether a key may have this link; the second word is whether it comes for SYNC.
    pub(super) fn handle(
        &mut self,
        me: &Signatory<'_>,
        message: &Auth,
        admits: impl FnOnce(&PubKey, bool) -> Result<(), Rejection>,
    ) -> HandshakeStep {
        match message {
            Auth::Connect { .. } | Auth::Ok { .. } if self.party.is_confirmed => {
                HandshakeStep::Error(ProtocolError::AlreadyAuthenticated)
            }
            Auth::Connect {
                is_sync,
                key,
                challenge,
                signature,
                currency,
            } => {
                if currency
                    .as_ref()
                    .is_some_and(|currency| currency != me.currency)
                {
                    return HandshakeStep::Refused(Rejection::OtherCurrency);
                }
                let Some(key) = self.expected(key) else {
                    return HandshakeStep::Refused(Rejection::OtherKey);
                };
                if let Err(rejection) = admits(&key, *is_sync || self.party.is_sync) {
                    return HandshakeStep::Refused(rejection);
                }
                if !me.verify(
                    if *is_sync { "SYNC" } else { "CONNECT" },
                    &key,
                    challenge,
                    signature,
                ) {
                    return HandshakeStep::Refused(Rejection::BadSignature);
                }
                (self.party.key, self.party.is_peer_sync) = (Some(key), *is_sync);
                self.acknowledged = Some(challenge.clone());
                let (own, signature) = (me.key, me.sign("ACK", challenge));
                HandshakeStep::Reply(format!(
                    r#"{{"auth":"ACK","pub":"{own}","sig":"{signature}"}}"#
                ))
            }
            Auth::Ack { .. } if self.party.is_authenticated => {
                HandshakeStep::Error(ProtocolError::AlreadyAcknowledged)
            }
            Auth::Ack { key, signature } => {
                let Some(key) = self.expected(key) else {
                    return HandshakeStep::Refused(Rejection::OtherKey);
                };
                if let Err(rejection) = admits(&key, self.party.is_for_sync()) {
                    return HandshakeStep::Refused(rejection);
                }
                if !me.verify("ACK", &key, &self.challenge, signature) {
                    return HandshakeStep::Forged;
                }
                (self.party.key, self.party.is_authenticated) = (Some(key), true);
                HandshakeStep::Reply(format!(
                    r#"{{"auth":"OK","sig":"{}"}}"#,
                    me.sign("OK", &self.challenge)
                ))
            }
            Auth::Ok { signature } => {
                // Before a CONNECT nobody knows whose word it is.
                if let Some((challenge, key)) =
                    self.acknowledged.as_ref().zip(self.party.key.as_ref())
                {
                    if !me.verify("OK", key, challenge, signature) {
                        return HandshakeStep::Forged;
                    }
                    self.party.is_confirmed = true;
                }
                HandshakeStep::Nothing
            }
        }
    }

    /// The key that a peer says, if it is the one that it has to be.
    fn expected(&self, text: &str) -> Option<PubKey> {
        text.parse()
            .ok()
            .filter(|key| self.party.key.is_none_or(|expected| expected == *key))
    }
}
