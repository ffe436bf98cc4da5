//! Every message has one encoding.

use alloc::vec;

use bytes::BytesMut;
use proptest::prelude::*;
use smallvec::SmallVec;

use super::*;
use crate::wire::{CborError, MessageKind};

fn encoded(message: &SpreadMessage) -> Vec<u8> {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.to_vec()
}

#[test]
fn messages_have_these_bytes() {
    let graft = SpreadMessage::Graft {
        turn: Turn(3),
        names: vec![name(0x0102)],
    };
    let prune = SpreadMessage::Prune {
        turn: Turn(24),
        twice: None,
    };
    let named = SpreadMessage::Prune {
        turn: Turn(1),
        twice: Some(name(2)),
    };
    let have = SpreadMessage::Told {
        names: SmallVec::new(),
    };
    assert_eq!(
        encoded(&graft),
        [0x83, 0x18, 60, 3, 0x48, 0, 0, 0, 0, 0, 0, 1, 2]
    );
    assert_eq!(encoded(&prune), [0x83, 0x18, 61, 0x18, 24, 0x40]);
    assert_eq!(
        encoded(&named),
        [0x83, 0x18, 61, 1, 0x48, 0, 0, 0, 0, 0, 0, 0, 2]
    );
    assert_eq!(encoded(&have), [0x82, 0x18, 62, 0x40]);
    for message in [graft, prune, named, have] {
        assert!(MessageKind::of(&encoded(&message)) == Some(MessageKind::Spread));
        assert_eq!(SpreadMessage::decode(&encoded(&message)), Ok(message));
    }
}

#[test]
fn too_many_names_and_half_ones_are_refused() {
    let names = (0..=MAX_NAMES as u64).map(name).collect();
    assert_eq!(
        SpreadMessage::decode(&encoded(&SpreadMessage::Told { names })),
        Err(CborError::Range)
    );
    assert_eq!(
        SpreadMessage::decode(&[0x82, 0x18, 62, 0x41, 0]),
        Err(CborError::Range)
    );
}

proptest! {
    #[test]
    fn what_is_accepted_is_written_the_same_way(bytes in prop::collection::vec(any::<u8>(), 0..40), number in 60_u8..63) {
        let (mut started, prune) = (vec![0x82 + u8::from(number == 60), 0x18, number], bytes.clone());
        started.extend(prune);
        for bytes in [bytes, started] {
            if let Ok(message) = SpreadMessage::decode(&bytes) {
                prop_assert_eq!(encoded(&message), bytes);
            }
        }
    }
}
