//! Redaction of secrets, post bodies and invitation tokens from a recording.

use bytes::Bytes;

use crate::api::{self, Json, Request};
use crate::crypto::DIRECT_MESSAGE_DOMAIN;
use crate::node::Input;
use crate::protocol::broadcast::{MessageId, Post};
use crate::protocol::link::ChannelBinding;
use crate::protocol::membership::{MembershipMessage, Token};
use crate::wire::{FrameKind, MessageKind};

/// The type byte that starts the plaintext of an encrypted link frame if it carries a protocol
/// message.
const MESSAGE_RECORD_KIND: u8 = 16;
/// The length of an Ed25519 signature.
const SIGNATURE_LEN: usize = 64;
/// The length of the CBOR header in front of a signature.
const SIGNATURE_HEADER_LEN: usize = 2;

/// Redacts a node input for the flight recording, by replacing its TLS channel binding or post body
/// with zeros of the same length.
pub(super) fn redact_input(input: Input) -> Input {
    let redacted = |binding| {
        if binding == ChannelBinding::None {
            binding
        } else {
            ChannelBinding::TlsExporter([0; 32])
        }
    };
    match input {
        Input::Accepted(binding) => Input::Accepted(redacted(binding)),
        Input::Dialled(link, binding) => Input::Dialled(link, redacted(binding)),
        Input::Publish(topic, body) => Input::Publish(topic, alloc::vec![0; body.len()].into()),
        Input::Request(mut request) => {
            if let Request::Publish(api::Publish { body, .. })
            | Request::SendMessage(api::SendMessage { body, .. }) = &mut *request
            {
                *body = Json::from_raw(alloc::vec![0; body.as_bytes().len()]);
            }
            Input::Request(request)
        }
        input => input,
    }
}

/// Redacts the result of an HPKE decryption with the context `info` for the flight recording, by
/// zeroing it if it is a direct message.
pub(super) fn redact_unsealed(info: &[u8], text: &[u8]) -> Bytes {
    if info.starts_with(DIRECT_MESSAGE_DOMAIN.as_bytes()) {
        alloc::vec![0; text.len()].into()
    } else {
        Bytes::copy_from_slice(text)
    }
}

/// Redacts a decrypted link record for the flight recording, by zeroing any post body, post
/// signature or invitation token in it.
///
/// A malformed post or join message is zeroed completely, which keeps it malformed for the replay.
pub(super) fn redact_plaintext(associated: &[u8], text: &mut [u8]) {
    let is_record = associated.last() == Some(&(FrameKind::Record as u8));
    let Some((&mut MESSAGE_RECORD_KIND, message)) = text.split_first_mut().filter(|_| is_record)
    else {
        return;
    };
    match MessageKind::of(message) {
        Some(MessageKind::Join) => {
            match MembershipMessage::decode(&Bytes::copy_from_slice(message)) {
                // The token, which may still be valid, is at the end of the message.
                Ok(MembershipMessage::Join { .. }) => {
                    let start = message.len() - Token::LEN;
                    message[start..].fill(0);
                }
                Ok(_) => {}
                Err(_) => message.fill(0),
            }
        }
        Some(MessageKind::Post) => match Post::decode(&Bytes::copy_from_slice(message)) {
            // The message ends with the body and the signature. The start of the signature is the
            // message id and must stay; the rest could confirm a guess at the body.
            Ok(post) => {
                let (rest, signature) = message.split_at_mut(message.len() - SIGNATURE_LEN);
                signature[MessageId::LEN..].fill(0);
                let end = rest.len() - SIGNATURE_HEADER_LEN;
                rest[end - post.body().len()..end].fill(0);
            }
            Err(_) => message.fill(0),
        },
        _ => {}
    }
}
