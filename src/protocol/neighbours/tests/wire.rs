//! Every message has one encoding.

use alloc::vec;

use bytes::BytesMut;
use proptest::prelude::*;

use super::*;
use crate::wire::{CborError, MessageKind};

fn encoded(message: &NeighbourMessage) -> Vec<u8> {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.to_vec()
}

#[test]
fn messages_have_these_bytes() {
    let place = Position {
        beat: Beat::new(id(0), 3),
        path: vec![ShortId([7; 8])],
        free: 24,
    };
    let mut bytes = vec![0x86, 0x18, 63, 0x58, 32];
    bytes.extend_from_slice(id(0).as_bytes());
    bytes.extend_from_slice(&[3, 0x58, 64]);
    bytes.extend_from_slice(&[0; 64]);
    bytes.extend_from_slice(&[0x48, 7, 7, 7, 7, 7, 7, 7, 7, 0x18, 24]);
    assert_eq!(encoded(&NeighbourMessage::Place(place)), bytes);
    assert_eq!(
        encoded(&NeighbourMessage::Role(Role::Parent)),
        [0x82, 0x18, 64, 3]
    );
    assert_eq!(encoded(&NeighbourMessage::Refuse), [0x81, 0x18, 65]);
    let mut bytes = vec![0x84, 0x18, 66, 0x58, 32];
    bytes.extend_from_slice(id(5).as_bytes());
    bytes.extend_from_slice(&[0x41, b'5', 2]);
    assert_eq!(
        encoded(&NeighbourMessage::Contacts(vec![contact(5, 2)])),
        bytes
    );
}

#[test]
fn what_is_too_long_is_refused() {
    let path = vec![ShortId([0; 8]); MAX_PATH + 1];
    let place = NeighbourMessage::Place(Position {
        beat: Beat::new(id(0), 0),
        path,
        free: 0,
    });
    let address = "a".repeat(MAX_ADDRESS + 1);
    let far = NeighbourMessage::Contacts(vec![Contact {
        id: id(0),
        address,
        free: 0,
    }]);
    let many = NeighbourMessage::Contacts(vec![contact(0, 0); MAX_CONTACTS + 1]);
    for message in [place, far, many] {
        assert_eq!(
            NeighbourMessage::decode(&encoded(&message)),
            Err(CborError::Range)
        );
    }
}

proptest! {
    #[test]
    fn what_is_written_is_read(
        beat: u32,
        free: u8,
        path in prop::collection::vec(any::<[u8; 8]>(), 0..=MAX_PATH),
        contacts in prop::collection::vec((0_usize..50, "[a-z]{1,20}:[0-9]{1,5}"), 0..=MAX_CONTACTS),
    ) {
        let path = path.into_iter().map(ShortId).collect();
        let contacts = contacts.into_iter().map(|(at, address)| Contact { id: id(at), address, free }).collect();
        let place = Position { beat: Beat::new(id(1), beat), path, free };
        for message in [NeighbourMessage::Place(place), NeighbourMessage::Contacts(contacts)] {
            let bytes = encoded(&message);
            prop_assert!(MessageKind::of(&bytes) == Some(MessageKind::Neighbour));
            prop_assert_eq!(NeighbourMessage::decode(&bytes), Ok(message));
        }
    }

    #[test]
    fn what_is_accepted_is_written_the_same_way(number in 63_u8..67, rest in prop::collection::vec(any::<u8>(), 0..8)) {
        for items in 0x81..0x87 {
            let mut bytes = vec![items, 0x18, number];
            bytes.extend_from_slice(&rest);
            if let Ok(message) = NeighbourMessage::decode(&bytes) {
                prop_assert_eq!(encoded(&message), bytes);
            }
        }
    }
}
