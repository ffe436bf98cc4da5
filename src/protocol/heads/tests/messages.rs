//! Tests of the canonical encoding of HEAD gossip messages and bot info.

use bytes::BytesMut;
use proptest::prelude::*;

use super::*;
use crate::wire::MessageKind;

fn any_raw_head() -> impl Strategy<Value = RawHead> {
    prop::collection::vec(any::<u8>(), HEAD_LEN)
        .prop_map(|bytes| RawHead(bytes.try_into().expect("vector has HEAD_LEN bytes")))
}

pub(super) fn any_message() -> impl Strategy<Value = HeadMessage> {
    let relayed = (any::<u8>(), any::<u32>(), any_raw_head())
        .prop_map(|(hops, age, head)| RelayedHead { hops, age, head });
    prop_oneof![
        prop::collection::vec(relayed, 1..5).prop_map(HeadMessage::Heads),
        prop::collection::vec(any::<[u8; 8]>().prop_map(HeadId), 1..40)
            .prop_map(HeadMessage::Announce),
        Just(HeadMessage::SecondProcess),
        prop::collection::vec(
            any::<[u8; 32]>().prop_map(BotId::from_bytes_unchecked),
            1..=MAX_REQUESTED
        )
        .prop_map(HeadMessage::GetHeads),
        (any_raw_head(), any_raw_head())
            .prop_map(|(one, other)| HeadMessage::Proof([one, other].into())),
        prop::collection::vec(any::<[u8; 16]>().prop_map(BotInfoHash), 1..=MAX_REQUESTED)
            .prop_map(HeadMessage::GetInfo),
        prop::collection::vec(any::<u8>(), 1..300).prop_map(|info| HeadMessage::Info(info.into())),
    ]
}

proptest! {
    /// Tests that the encoding of gossip messages is canonical: every message round-trips, and no
    /// other byte string decodes to the same message.
    #[test]
    fn gossip_message_encoding_is_canonical(
        message in any_message(),
        at: prop::sample::Index,
        change in 1_u8..,
    ) {
        let mut out = BytesMut::new();
        message.encode(&mut out);
        prop_assert!(MessageKind::of(&out) == Some(MessageKind::Head));
        let bytes = out.split().freeze();
        prop_assert_eq!(HeadMessage::decode(&bytes), Ok(message));
        ciborium::from_reader::<ciborium::Value, _>(&bytes[..]).expect("valid CBOR");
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
    fn bot_info_round_trips_and_ignores_trailing_bytes(
        software in ".{0,20}",
        endpoints in prop::collection::vec("[a-z.]{1,30}:[0-9]{1,5}", 0..5),
        commands in prop::collection::vec(("[a-z]{1,9}", ".{0,20}"), 0..9),
        more in prop::collection::vec(any::<u8>(), 0..20),
    ) {
        let commands =
            commands.into_iter().map(|(name, help)| CommandInfo { name, help }).collect();
        let info = BotInfo { software, endpoints, commands };
        let mut bytes = info.to_bytes().expect("info fits").to_vec();
        prop_assert_eq!(BotInfo::from_bytes(&bytes), Ok(info.clone()));
        // A later version may append fields.
        bytes.extend(more);
        prop_assert_eq!(BotInfo::from_bytes(&bytes), Ok(info));
    }
}

#[test]
fn oversized_bot_info_fails_to_encode() {
    let long = |texts: usize| BotInfo {
        endpoints: (0..texts).map(|_| "x".repeat(200)).collect(),
        ..BotInfo::default()
    };
    assert_eq!(
        BotInfo {
            software: "x".repeat(256),
            ..BotInfo::default()
        }
        .to_bytes(),
        Err(BotInfoError::TextTooLong(256))
    );
    assert_eq!(long(33).to_bytes(), Err(BotInfoError::ListTooLong(33)));
    assert_eq!(long(11).to_bytes(), Err(BotInfoError::TooLarge(2_228)));
    assert!(long(10).to_bytes().is_ok());
}
