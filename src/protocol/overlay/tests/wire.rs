//! Tests of the canonical encoding of overlay messages.

use alloc::vec;

use bytes::BytesMut;
use proptest::prelude::*;

use super::*;
use crate::wire::{CborError, MessageKind};

fn encoded(message: &OverlayMessage) -> Vec<u8> {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.to_vec()
}

#[test]
fn overlay_messages_encode_to_expected_bytes() {
    let position = Position {
        heartbeat: RootHeartbeat::new(id(0), 3),
        path: vec![ShortId([7; 8])],
        free_slots: 24,
    };
    let mut bytes = vec![0x86, 0x18, 63, 0x58, 32];
    bytes.extend_from_slice(id(0).as_bytes());
    bytes.extend_from_slice(&[3, 0x58, 64]);
    bytes.extend_from_slice(&[0; 64]);
    bytes.extend_from_slice(&[0x48, 7, 7, 7, 7, 7, 7, 7, 7, 0x18, 24]);
    assert_eq!(encoded(&OverlayMessage::Position(position)), bytes);
    assert_eq!(
        encoded(&OverlayMessage::Role(Role::Parent)),
        [0x82, 0x18, 64, 3]
    );
    assert_eq!(encoded(&OverlayMessage::Refuse), [0x81, 0x18, 65]);
    let mut bytes = vec![0x84, 0x18, 66, 0x58, 32];
    bytes.extend_from_slice(id(5).as_bytes());
    bytes.extend_from_slice(&[0x41, b'5', 2]);
    assert_eq!(
        encoded(&OverlayMessage::Contacts(vec![contact(5, 2)])),
        bytes
    );
}

#[test]
fn oversized_overlay_message_is_rejected() {
    let path = vec![ShortId([0; 8]); MAX_PATH_LEN + 1];
    let position = OverlayMessage::Position(Position {
        heartbeat: RootHeartbeat::new(id(0), 0),
        path,
        free_slots: 0,
    });
    let no_address = OverlayMessage::Contacts(vec![Contact {
        addresses: AddressList::default(),
        ..contact(0, 0)
    }]);
    let many = OverlayMessage::Contacts(vec![contact(0, 0); MAX_CONTACTS + 1]);
    for message in [position, no_address, many] {
        assert_eq!(
            OverlayMessage::decode(&encoded(&message)),
            Err(CborError::OutOfRange)
        );
    }
}

proptest! {
    #[test]
    fn overlay_messages_round_trip_through_encoding(
        heartbeat: u32,
        free_slots: u8,
        path in prop::collection::vec(any::<[u8; 8]>(), 0..=MAX_PATH_LEN),
        contacts in prop::collection::vec(
            (0_usize..50, "[a-z]{1,20}:[0-9]{1,5}"),
            0..=MAX_CONTACTS,
        ),
    ) {
        let path = path.into_iter().map(ShortId).collect();
        let contacts = contacts
            .into_iter()
            .map(|(index, address)| Contact { id: id(index), addresses: address.as_str().into(), free_slots })
            .collect();
        let heartbeat = RootHeartbeat::new(id(1), heartbeat);
        let position = Position { heartbeat, path, free_slots };
        for message in [OverlayMessage::Position(position), OverlayMessage::Contacts(contacts)] {
            let bytes = encoded(&message);
            prop_assert!(MessageKind::of(&bytes) == Some(MessageKind::Overlay));
            prop_assert_eq!(OverlayMessage::decode(&bytes), Ok(message));
        }
    }

    #[test]
    fn decoded_overlay_message_reencodes_identically(
        number in 63_u8..67,
        rest in prop::collection::vec(any::<u8>(), 0..8),
    ) {
        for items in 0x81..0x87 {
            let mut bytes = vec![items, 0x18, number];
            bytes.extend_from_slice(&rest);
            if let Ok(message) = OverlayMessage::decode(&bytes) {
                prop_assert_eq!(encoded(&message), bytes);
            }
        }
    }
}
