//! Plumtree tests: a single state machine, a simulated network, and the wire format.

mod network;
mod steps;
mod wire;

use super::*;

/// Returns the id and bytes of a fake broadcast message derived from `number`.
fn test_message(number: u64) -> (MessageId, Bytes) {
    let mut signature = [0; 64];
    signature[..8].copy_from_slice(&number.to_be_bytes());
    (
        MessageId::from_signature(&signature),
        Bytes::copy_from_slice(&number.to_be_bytes()),
    )
}

fn message_id(number: u64) -> MessageId {
    test_message(number).0
}

const fn ms(millis: u64) -> Instant {
    Instant::from_millis(millis)
}
