//! Test vectors from Dunitrust and the `pkstl` crate.

use interbot_testkit::vectors::{array, check};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::*;
use crate::head::HeadLine;
use crate::v2::bincode::{self, BincodeReader};
use crate::v2::message::Encoding;
use crate::v2::{card, head, pkstl};

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// Checks that messages encoded by Dunitrust, another WS2P version 2 implementation, decode and
/// re-encode to the same bytes. In each test vector, the `bincode` field is Dunitrust's output, and
/// the `message` (JSON) and `cbor` fields were derived from it by this crate.
#[test]
fn dunitrust_messages_round_trip_byte_for_byte() {
    let mut vectors = committed("v2.json");
    let identity = Identity::from_seed(array(text(&vectors["secret"])));
    let signer = identity.signer(&RustCrypto);
    for vector in vectors["messages"].as_array_mut().unwrap() {
        let bytes = unhex(text(&vector["bincode"]));
        let message = Envelope::decode_signed(&bytes, &RustCrypto).unwrap();
        assert_eq!(
            PubKey::from(message.issuer_pubkey),
            PubKey::from_identity(&identity)
        );
        assert_eq!(
            hex(&message.encode_signed(&*signer)),
            hex(&bytes),
            "{message:?}"
        );
        let cbor = message.encode(Encoding::Cbor);
        assert_eq!(Envelope::decode(&cbor).as_ref(), Ok(&message));
        assert_eq!(
            Envelope::decode(&message.encode(Encoding::Bincode)).as_ref(),
            Ok(&message)
        );
        vector["message"] = serde_json::to_value(&message).unwrap();
        vector["cbor"] = hex(&cbor).into();
    }
    for vector in vectors["payloads"].as_array_mut().unwrap() {
        let bytes = unhex(text(&vector["bincode"]));
        let mut reader = BincodeReader(&bytes);
        let payload = Payload::deserialize(&mut reader).unwrap();
        assert_eq!(
            (reader.0.len(), bincode::to_vec(&payload)),
            (0, bytes),
            "{payload:?}"
        );
        vector["message"] = serde_json::to_value(&payload).unwrap();
    }
    check("v2.json", &vectors);
}

#[test]
fn endpoint_lists_and_chain_tip_announcements_match_dunitrust_vectors() {
    let vectors = committed("v2.json");
    for line in vectors["endpoints"].as_array().unwrap() {
        assert_eq!(
            text(line).parse::<EndpointV2>().unwrap().to_string(),
            text(line)
        );
    }
    let head = &vectors["head"];
    let key: PubKey = HeadLine::parse(text(&head["line"]))
        .unwrap()
        .pubkey
        .parse()
        .unwrap();
    let signature = crate::text::parse_signature(text(&head["signature"])).unwrap();
    let [line, end] = [
        text(&head["line"]),
        &(String::from(text(&head["line"])) + "\n"),
    ];
    assert!(RustCrypto.verify(key.as_bytes(), end.as_bytes(), &signature));
    assert!(
        !RustCrypto.verify(key.as_bytes(), line.as_bytes(), &signature),
        "the signature must cover the trailing LF"
    );
    let card = &vectors["card"];
    let endpoints: Vec<EndpointV2> = card["endpoints"]
        .as_array()
        .unwrap()
        .iter()
        .map(|line| text(line).parse().unwrap())
        .collect();
    let signer = ScriptedPeer::new("dunitrust");
    let local = (signer.key(), Ws2pId(0));
    let made = card::PeerCard::sign(
        signer.signing_context().signer,
        "g1",
        local,
        50,
        &endpoints,
        &[],
    );
    assert_eq!(
        (
            made.signed_text().as_str(),
            signer.key().to_string().as_str()
        ),
        (text(&card["text"]), text(&card["issuer"]))
    );
    assert_eq!(
        serde_json::to_value(&made).unwrap()["signature"]["content"],
        {
            let signature = crate::text::parse_signature(text(&card["signature"])).unwrap();
            json!(signature.to_vec())
        }
    );
    assert!(made.verify("g1", &RustCrypto) && !made.verify("g1-test", &RustCrypto));
    // A HEAD survives the round trip through its binary form.
    let signed = serde_json::json!({ "message": line, "sig": head["signature"], "step": 1 });
    let raw = crate::head::RawHead::deserialize(&signed).unwrap();
    let wire = head::HeadV3::new(&raw.to_head()).unwrap();
    assert_eq!((wire.line().as_str(), wire.step), (line, 2));
    assert_eq!(
        wire.to_head().unwrap().line(),
        HeadLine::parse(line).unwrap()
    );
}

#[test]
fn secure_transport_framing_key_derivation_and_encryption_match_vectors() {
    let vectors = &committed("v2.json")["pkstl"];
    let key: [u8; 32] = core::array::from_fn(|index| index as u8 % 16);
    let data = [5, 4, 4, 5];
    let connect = pkstl::message(1, &[&[0; 32], &[0; 4], &key, &data]);
    let ack = pkstl::message(2, &[&sha256(&[&[0; 32]]), &data]);
    let user = pkstl::message(0, &[&123_456_u64.to_be_bytes(), &data]);
    assert_eq!(
        [hex(&connect), hex(&ack), hex(&user)],
        ["connect", "ack", "user"].map(|name| text(&vectors[name]))
    );
    let keys = array(text(&vectors["keys"]));
    assert_eq!(
        hex(&pkstl::seal(&keys, text(&vectors["text"]).as_bytes())),
        text(&vectors["sealed"])
    );
    // The key pairs are from RFC 7748, section 6.1. The expected key material was derived with
    // Python.
    let exchange = &vectors["exchange"];
    let [first, other] = [0, 1].map(|index| array::<32>(text(&exchange["public"][index])));
    let derived = pkstl::derive_keys(&array(text(&exchange["shared"])), &first.max(other));
    assert_eq!(hex(&derived[..]), text(&exchange["keys"]));
}
