//! Tests of the canonical encoding of Plumtree control messages.

use alloc::vec;

use bytes::BytesMut;
use proptest::prelude::*;
use smallvec::SmallVec;

use super::*;
use crate::wire::{CborError, MessageKind};

fn encoded(message: &PlumtreeMessage) -> Vec<u8> {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.to_vec()
}

#[test]
fn plumtree_messages_encode_to_expected_bytes() {
    let graft = PlumtreeMessage::Graft {
        version: ModeVersion(3),
        ids: vec![message_id(0x0102)],
    };
    let prune = PlumtreeMessage::Prune {
        version: ModeVersion(24),
    };
    let ihave = PlumtreeMessage::IHave {
        ids: SmallVec::new(),
    };
    assert_eq!(
        encoded(&graft),
        [0x83, 0x18, 60, 3, 0x48, 0, 0, 0, 0, 0, 0, 1, 2]
    );
    assert_eq!(encoded(&prune), [0x82, 0x18, 61, 0x18, 24]);
    assert_eq!(encoded(&ihave), [0x82, 0x18, 62, 0x40]);
    for message in [graft, prune, ihave] {
        assert!(MessageKind::of(&encoded(&message)) == Some(MessageKind::Plumtree));
        assert_eq!(PlumtreeMessage::decode(&encoded(&message)), Ok(message));
    }
}

#[test]
fn ihave_with_too_many_or_truncated_ids_is_rejected() {
    let ids = (0..=MAX_IDS as u64).map(message_id).collect();
    assert_eq!(
        PlumtreeMessage::decode(&encoded(&PlumtreeMessage::IHave { ids })),
        Err(CborError::OutOfRange)
    );
    assert_eq!(
        PlumtreeMessage::decode(&[0x82, 0x18, 62, 0x41, 0]),
        Err(CborError::OutOfRange)
    );
}

proptest! {
    #[test]
    fn decoded_plumtree_message_reencodes_identically(
        bytes in prop::collection::vec(any::<u8>(), 0..40),
        number in 60_u8..63,
    ) {
        let mut prefixed = vec![0x82 + u8::from(number == 60), 0x18, number];
        prefixed.extend_from_slice(&bytes);
        for bytes in [bytes, prefixed] {
            if let Ok(message) = PlumtreeMessage::decode(&bytes) {
                prop_assert_eq!(encoded(&message), bytes);
            }
        }
    }
}

#[test]
fn control_message_with_a_trailing_byte_is_rejected() {
    let mut out = bytes::BytesMut::new();
    PlumtreeMessage::Prune {
        version: ModeVersion(1),
    }
    .encode(&mut out);
    out.extend_from_slice(&[0]);
    assert!(PlumtreeMessage::decode(&out).is_err());
}
