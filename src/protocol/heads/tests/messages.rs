//! One encoding for each message, and nothing else is read.

use bytes::BytesMut;
use proptest::prelude::*;

use super::*;
use crate::wire::MessageKind;

fn cut() -> impl Strategy<Value = Cut> {
    (any::<u32>(), any::<u32>()).prop_map(|(salt, until)| Cut { salt, until })
}

fn raw() -> impl Strategy<Value = RawHead> {
    prop::collection::vec(any::<u8>(), HEAD_LEN)
        .prop_map(|bytes| RawHead(bytes.try_into().expect("as long")))
}

fn have() -> impl Strategy<Value = HeadMessage> {
    let held = (any::<[u8; 12]>(), any::<u64>(), any::<u32>(), any::<u32>());
    let held = held.prop_map(|(name, boot, seq, tag)| HeldHead {
        name,
        version: HeadVersion { boot, seq },
        tag,
    });
    (
        0_u8..=10,
        prop::collection::btree_set(any::<u16>(), 1..40),
        prop::collection::vec(held, 0..40),
    )
        .prop_map(|(bits, parts, held)| {
            let parts: BTreeSet<u16> = parts.into_iter().map(|part| part % (1 << bits)).collect();
            HeadMessage::Have {
                bits,
                parts: parts.into_iter().collect(),
                held,
            }
        })
}

pub(super) fn any_message() -> impl Strategy<Value = HeadMessage> {
    let told =
        (any::<u8>(), any::<u32>(), raw()).prop_map(|(step, age, head)| Told { step, age, head });
    prop_oneof![
        prop::collection::vec(told, 1..5).prop_map(HeadMessage::Heads),
        (cut(), any::<u64>()).prop_map(|(cut, sum)| HeadMessage::Compare { cut, sum }),
        (cut(), 0_u32..=10, any::<u32>()).prop_map(|(cut, bits, sum)| {
            HeadMessage::Parts {
                cut,
                sums: (0..1 << bits)
                    .map(|part: u32| part.wrapping_mul(sum))
                    .collect(),
            }
        }),
        have(),
        prop::collection::vec(any::<[u8; 12]>(), 1..=MAX_ASKED).prop_map(HeadMessage::Ask),
        (raw(), raw()).prop_map(|(one, other)| HeadMessage::Proof([one, other].into())),
        prop::collection::vec(any::<[u8; 16]>().prop_map(CardHash), 1..=MAX_ASKED)
            .prop_map(HeadMessage::AskCards),
        prop::collection::vec(any::<u8>(), 1..300).prop_map(|card| HeadMessage::Card(card.into())),
    ]
}

proptest! {
    /// INV16: what is written is read, and what is read has no other form.
    #[test]
    fn every_message_has_one_encoding(message in any_message(), at: prop::sample::Index, change in 1_u8..) {
        let mut out = BytesMut::new();
        message.encode(&mut out);
        prop_assert!(MessageKind::of(&out) == Some(MessageKind::Head));
        let bytes = out.split().freeze();
        prop_assert_eq!(HeadMessage::decode(&bytes), Ok(message));
        ciborium::from_reader::<ciborium::Value, _>(&bytes[..]).expect("it is CBOR");
        let mut other = bytes.to_vec();
        other[at.index(bytes.len())] ^= change;
        let other = Bytes::from(other);
        if let Ok(read) = HeadMessage::decode(&other) {
            read.encode(&mut out);
            prop_assert_eq!(out.split().freeze(), other);
        }
        prop_assert!(HeadMessage::decode(&bytes.slice(..at.index(bytes.len()))).is_err());
    }

    #[test]
    fn a_card_says_after_the_way_what_it_said_before(
        software in ".{0,20}",
        endpoints in prop::collection::vec("[a-z.]{1,30}:[0-9]{1,5}", 0..5),
        offers in prop::collection::vec(("[a-z]{1,9}", ".{0,20}"), 0..9),
        more in prop::collection::vec(any::<u8>(), 0..20),
    ) {
        let offers = offers.into_iter().map(|(name, help)| Offer { name, help }).collect();
        let card = Card { software, endpoints, features: Vec::new(), offers };
        let mut bytes = card.to_bytes().expect("short").to_vec();
        prop_assert_eq!(Card::from_bytes(&bytes), Ok(card.clone()));
        // A later version says more.
        bytes.extend(more);
        prop_assert_eq!(Card::from_bytes(&bytes), Ok(card));
    }
}

#[test]
fn a_card_that_others_would_not_read_is_refused_with_advice() {
    let long = |texts: usize| Card {
        endpoints: (0..texts).map(|_| "x".repeat(200)).collect(),
        ..Card::default()
    };
    assert_eq!(
        Card {
            software: "x".repeat(256),
            ..Card::default()
        }
        .to_bytes(),
        Err(CardError::LongText(256))
    );
    assert_eq!(long(33).to_bytes(), Err(CardError::LongList(33)));
    assert_eq!(long(11).to_bytes(), Err(CardError::Long(2_215)));
    assert!(long(10).to_bytes().is_ok());
}
