//! The state of a WS2P version 2 link: its encryption layer (PKSTL) and its handshake.

use alloc::boxed::Box;
use alloc::vec::Vec;

use interbot::Instant;
use interbot::crypto::CryptoProvider;
use zeroize::Zeroizing;

use super::message::{Encoding, Envelope, EnvelopeError, Hash};
use super::negotiation::{ConnectKind, Negotiation};
use super::pkstl::{self, Pkstl, PkstlOutput};
use crate::DisconnectReason;
use crate::handshake::{HandshakeStatus, SigningContext};
use crate::text::PubKey;

/// The result of decoding a frame.
pub(super) enum DecodedFrame {
    /// The received frame belonged to the encryption layer's handshake, which may now be complete.
    /// Holds the frames to send in response.
    Handshake(Vec<Vec<u8>>),
    Message(Box<Envelope>),
    Malformed,
}

/// The encryption layer and the handshake of one version 2 link.
pub(crate) struct SessionV2 {
    pub(super) negotiation: Negotiation,
    /// Whether the link is unencrypted. `None` until the initiator's first frame shows whether it
    /// uses the PKSTL encryption layer.
    pub(super) is_plaintext: Option<bool>,
    pkstl: Pkstl,
    /// When the last frame arrived.
    pub(super) last_received: Instant,
}

impl SessionV2 {
    pub(super) fn new(
        crypto: &dyn CryptoProvider,
        (secret, challenge): (Zeroizing<[u8; 32]>, Hash),
        (key, kind): (Option<PubKey>, ConnectKind),
        is_plaintext: Option<bool>,
        now: Instant,
    ) -> Self {
        Self {
            negotiation: Negotiation::new(challenge, key, kind),
            is_plaintext,
            pkstl: Pkstl::new(crypto, secret),
            last_received: now,
        }
    }

    pub(crate) const fn status(&self) -> &HandshakeStatus {
        &self.negotiation.status
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.negotiation.is_done()
    }

    pub(crate) const fn is_low_bandwidth(&self) -> bool {
        self.negotiation.is_low_bandwidth
    }

    /// Returns whether messages can be sent, because the link is unencrypted or its encryption
    /// handshake is complete.
    pub(super) fn is_open(&self) -> bool {
        self.is_plaintext == Some(true) || self.pkstl.peer().is_some()
    }

    /// Returns the opening handshake message of the PKSTL encryption layer, or `None` if the link
    /// is unencrypted.
    pub(super) fn pkstl_connect(&mut self, local: &SigningContext<'_>) -> Option<Vec<u8>> {
        (self.is_plaintext == Some(false)).then(|| self.pkstl.connect_message(local))
    }

    /// Encodes a message envelope as a frame. Returns `None` if the encryption handshake is not
    /// complete.
    pub(super) fn encode(
        &mut self,
        local: &SigningContext<'_>,
        message: &Envelope,
    ) -> Option<Vec<u8>> {
        if self.is_plaintext == Some(true) {
            return Some(message.encode_signed(local.signer));
        }

        let has_bincode = self.negotiation.features & super::EndpointV2::BINCODE != 0;
        let encoding = if has_bincode {
            Encoding::Bincode
        } else {
            Encoding::Cbor
        };
        self.pkstl.seal(&message.encode(encoding))
    }

    /// Decodes a received frame, and authenticates the sender of the message in it. An error means
    /// that the link must be closed.
    pub(super) fn decode(
        &mut self,
        local: &SigningContext<'_>,
        frame: &[u8],
    ) -> Result<DecodedFrame, DisconnectReason> {
        let is_plaintext = *self.is_plaintext.get_or_insert(!pkstl::has_magic(frame));
        let message = if is_plaintext {
            Envelope::decode_signed(frame, local.crypto)
        } else {
            // WS-25: the peer must not skip the PKSTL handshake.
            if !self.is_open() && !pkstl::has_magic(frame) {
                return Err(DisconnectReason::Downgrade);
            }
            match self.pkstl.handle(local, frame) {
                Ok(PkstlOutput::Handshake(replies)) => return Ok(DecodedFrame::Handshake(replies)),
                Ok(PkstlOutput::Message(message)) => {
                    // The envelope has no signature, so its issuer must be the peer that PKSTL has
                    // authenticated.
                    match Envelope::decode(&message) {
                        Ok(envelope)
                            if self.pkstl.peer() != Some(envelope.issuer_pubkey.into()) =>
                        {
                            Err(EnvelopeError::BadSignature)
                        }
                        result => result,
                    }
                }
                Err(_) => return Err(DisconnectReason::AuthenticationFailed),
            }
        };

        match message {
            Ok(message) => Ok(DecodedFrame::Message(Box::new(message))),
            Err(EnvelopeError::Malformed) => Ok(DecodedFrame::Malformed),
            Err(EnvelopeError::BadSignature) => Err(DisconnectReason::AuthenticationFailed),
        }
    }
}
