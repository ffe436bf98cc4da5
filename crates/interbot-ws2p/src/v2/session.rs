//! One link of version 2: its secure layer, and how far hands are shaken.

use alloc::boxed::Box;
use alloc::vec::Vec;

use zeroize::Zeroizing;

use super::super::LinkEnd;
use super::super::handshake::{Party, Signatory};
use super::super::text::PubKey;
use super::message::{Encoding, Envelope, Flaw, Hash};
use super::negotiation::{ConnectKind, Negotiation};
use super::pkstl::{self, Pkstl, PkstlOutput};
use interbot::Instant;
use interbot::crypto::Crypto;

/// What came of a frame.
pub(super) enum Opened {
    /// Send these; the layer may be open now.
    Layer(Vec<Vec<u8>>),
    Message(Box<Envelope>),
    Unreadable,
}

pub(crate) struct SessionV2 {
    pub(super) negotiation: Negotiation,
    /// Whether the secure layer is left out; not known before the first frame of somebody who dials.
    pub(super) is_clear: Option<bool>,
    pkstl: Pkstl,
    /// When the peer said something.
    pub(super) heard: Instant,
}

impl SessionV2 {
    pub(super) fn new(
        crypto: &dyn Crypto,
        (secret, challenge): (Zeroizing<[u8; 32]>, Hash),
        (key, kind): (Option<PubKey>, ConnectKind),
        is_clear: Option<bool>,
        heard: Instant,
    ) -> Self {
        Self {
            negotiation: Negotiation::new(challenge, key, kind),
            is_clear,
            pkstl: Pkstl::new(crypto, secret),
            heard,
        }
    }

    pub(crate) const fn party(&self) -> &Party {
        &self.negotiation.party
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.negotiation.is_done()
    }

    pub(crate) const fn is_slow(&self) -> bool {
        self.negotiation.is_slow
    }

    /// Whether messages can be sent.
    pub(super) fn is_open(&self) -> bool {
        self.is_clear == Some(true) || self.pkstl.peer().is_some()
    }

    /// The first frame of the secure layer, if there is one.
    pub(super) fn hello(&mut self, me: &Signatory<'_>) -> Option<Vec<u8>> {
        (self.is_clear == Some(false)).then(|| self.pkstl.hello(me))
    }

    /// Writes a message as it travels here; nothing before that is possible.
    pub(super) fn write(&mut self, me: &Signatory<'_>, message: &Envelope) -> Option<Vec<u8>> {
        if self.is_clear == Some(true) {
            return Some(message.to_signed(me.signer));
        }
        let has_bincode = self.negotiation.features & super::EndpointV2::BINCODE != 0;
        let encoding = if has_bincode {
            Encoding::Bincode
        } else {
            Encoding::Cbor
        };
        self.pkstl.seal(&message.to_bytes(encoding))
    }

    /// Reads a frame. In clear its signature proves who wrote it.
    pub(super) fn read(&mut self, me: &Signatory<'_>, frame: &[u8]) -> Result<Opened, LinkEnd> {
        let is_clear = *self.is_clear.get_or_insert(!pkstl::is_in_clear(frame));
        let message = if is_clear {
            Envelope::read_signed(frame, me.crypto)
        } else {
            // Whoever was asked for the secure layer cannot do without.
            if !self.is_open() && !pkstl::is_in_clear(frame) {
                return Err(LinkEnd::Downgrade);
            }
            match self.pkstl.handle(me, frame) {
                Ok(PkstlOutput::Handshake(replies)) => return Ok(Opened::Layer(replies)),
                Ok(PkstlOutput::Message(message)) => {
                    let is_own = |message: &Envelope| {
                        self.pkstl.peer() == Some(message.issuer_pubkey.into())
                    };
                    Envelope::read(&message).and_then(|it| {
                        if is_own(&it) {
                            Ok(it)
                        } else {
                            Err(Flaw::Forged)
                        }
                    })
                }
                Err(_) => return Err(LinkEnd::Forged),
            }
        };
        match message {
            Ok(message) => Ok(Opened::Message(Box::new(message))),
            Err(Flaw::Unreadable) => Ok(Opened::Unreadable),
            Err(Flaw::Forged) => Err(LinkEnd::Forged),
        }
    }
}
