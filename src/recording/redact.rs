//! What is left out of a recording: secrets, what posts say, and tokens of invitations.

use bytes::Bytes;

use crate::node::Input;
use crate::protocol::broadcast::{MessageId, Post};
use crate::protocol::join::{JoinMessage, Token};
use crate::protocol::link::ChannelBinding;
use crate::wire::{FrameKind, MessageKind};

/// The first byte of a record that holds a message.
const MESSAGE_RECORD_KIND: u8 = 16;

pub(super) fn redact_input(input: Input) -> Input {
    let hidden = |binding| {
        if binding == ChannelBinding::None {
            binding
        } else {
            ChannelBinding::TlsExporter([0; 32])
        }
    };
    match input {
        Input::Accepted(binding) => Input::Accepted(hidden(binding)),
        Input::Dialled(link, binding) => Input::Dialled(link, hidden(binding)),
        Input::Publish(body) => Input::Publish(alloc::vec![0; body.len()].into()),
        input => input,
    }
}

/// Zeroes what is left out of a record's plaintext. A message of such a kind that does not decode is zeroed whole; it does not decode
/// afterwards, either.
pub(super) fn redact_plaintext(associated: &[u8], text: &mut [u8]) {
    let is_record = associated.last() == Some(&(FrameKind::Record as u8));
    let Some((&mut MESSAGE_RECORD_KIND, message)) = text.split_first_mut().filter(|_| is_record)
    else {
        return;
    };
    match MessageKind::of(message) {
        Some(MessageKind::Apply | MessageKind::Receipt) => {
            match JoinMessage::decode(&Bytes::copy_from_slice(message)) {
                // The token may be good still. It is the last item, and these its last bytes.
                Ok(JoinMessage::Apply { .. }) => {
                    let start = message.len() - Token::LEN;
                    message[start..].fill(0);
                }
                Ok(_) => {}
                Err(_) => message.fill(0),
            }
        }
        Some(MessageKind::Post) => match Post::decode(&Bytes::copy_from_slice(message)) {
            // The last items are the post, which ends with its body, and 64 bytes of signature with a head of two. The signature would
            // prove a guess, and its first bytes are the post's name.
            Ok(post) => {
                let (rest, signature) = message.split_at_mut(message.len() - 64);
                signature[MessageId::LEN..].fill(0);
                let end = rest.len() - 2;
                rest[end - post.body().len()..end].fill(0);
            }
            Err(_) => message.fill(0),
        },
        _ => {}
    }
}
