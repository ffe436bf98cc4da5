//! Tests against vectors from Duniter and its clients, and against a recorded WebSocket session
//! with Duniter 1.8.6.

use interbot::internal::crypto::sha256;
use serde::Deserialize;

use super::*;
use crate::document::DocumentKind;
use crate::frame::{self, V1Message};
use crate::handshake::{Handshake, HandshakeStep};
use crate::head::RawHead;
use crate::text::parse_signature;

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn verifies(key: &str, signed: &str, signature: &str) -> bool {
    let key: PubKey = key.parse().unwrap();
    RustCrypto.verify(
        key.as_bytes(),
        signed.as_bytes(),
        &parse_signature(signature).unwrap(),
    )
}

#[test]
fn duniter_pubsec_key_files_are_parsed() {
    for key in committed("signatures.json")["keys"].as_array().unwrap() {
        let (public, secret) = (text(&key["public"]), text(&key["secret"]));
        let file = format!("Type: PubSec\nVersion: 1\npub: {public}\nsec: {secret}\n");
        let identity = parse_pubsec(&file).unwrap();
        assert_eq!(format!("{}", PubKey::from_identity(&identity)), public);
        assert_eq!(array::<32>(text(&key["seed"])), *identity.seed());
        let cut = &file[..file.len() - 5];
        assert_eq!(
            parse_pubsec(cut).err(),
            Some(ParseError("PubSec secret key"))
        );
        let other = file.replace(public, "D9D2zaJoWYWveii1JRYLVK3J4Z7ZH3QczoKrnQeiM6mx");
        assert_eq!(
            parse_pubsec(&other).err(),
            Some(ParseError("PubSec key pair"))
        );
    }
}

#[test]
fn signatures_match_duniter_vectors() {
    let vectors = committed("signatures.json");
    for vector in vectors["deterministic"].as_array().unwrap() {
        let signer = ScriptedPeer::new(text(&vector["signer"]));
        assert_eq!(
            signer.sign(text(&vector["text"])),
            text(&vector["signature"])
        );
    }
    let connect = &vectors["connect"];
    let signed = text(&connect["text"]);
    let key = signed.split(':').nth(3).unwrap();
    assert!(verifies(key, signed, text(&connect["signature"])));
    for other in [
        signed.replace(":g1:", ":g1-test:"),
        signed.replace(":g1:", ":"),
    ] {
        assert!(
            !verifies(key, &other, text(&connect["signature"])),
            "{other}"
        );
    }
}

#[test]
fn chain_tip_announcement_verification_matches_vectors() {
    let vectors = committed("heads.json");
    for vector in vectors["signed"].as_array().unwrap() {
        let line = HeadLine::parse(text(&vector["line"])).unwrap();
        let is_valid = verifies(
            line.pubkey,
            text(&vector["line"]),
            text(&vector["signature"]),
        );
        assert_eq!(is_valid, vector["verifies"].as_bool().unwrap(), "{line:?}");
    }
    // Adjacent lines that differ only in their version form one HEAD.
    let pairs = vectors["signed"]
        .as_array()
        .unwrap()
        .windows(2)
        .filter_map(|pair| {
            let value = serde_json::json!({
                "message": pair[0]["line"], "sig": pair[0]["signature"],
                "messageV2": pair[1]["line"], "sigV2": pair[1]["signature"], "step": 2,
            });
            let raw = RawHead::deserialize(&value).ok()?;
            Some(raw.verify(
                &raw.parse()?.pubkey.parse().ok()?,
                &raw.parse()?,
                HeadValidation::Strict,
                &RustCrypto,
            ))
        });
    assert_eq!(pairs.filter(|is_valid| *is_valid).count(), 6);
    for line in vectors["lines"]["good"].as_array().unwrap() {
        assert!(HeadLine::parse(text(line)).is_some(), "{line}");
    }
    for line in vectors["lines"]["bad"].as_array().unwrap() {
        assert_eq!(HeadLine::parse(text(line)), None, "{line}");
    }
}

#[test]
fn endpoint_parsing_and_formatting_match_vectors() {
    let vectors = committed("endpoints.json");
    for vector in vectors["urls"].as_array().unwrap() {
        let [host, path] = ["host", "path"].map(|name| String::from(text(&vector[name])));
        let port = vector["port"].as_u64().unwrap().try_into().unwrap();
        let endpoint = Endpoint {
            is_tor: false,
            version: None,
            node: Ws2pId(1),
            host,
            port,
            path,
        };
        assert_eq!(endpoint.url(), text(&vector["url"]));
    }
    for line in vectors["good"].as_array().unwrap() {
        assert_eq!(
            text(line).parse::<Endpoint>().unwrap().to_string(),
            text(line)
        );
    }
    for line in vectors["bad"].as_array().unwrap() {
        assert_eq!(
            text(line).parse::<Endpoint>(),
            Err(ParseError("WS2P endpoint")),
            "{line}"
        );
    }
}

#[test]
fn peer_document_and_block_verification_match_vectors() {
    for vector in committed("documents.json")["peers"].as_array().unwrap() {
        let (peer, currency) = (&vector["peer"], text(&vector["peer"]["currency"]));
        let read =
            Document::from_json(DocumentKind::Peer, &peer.to_string(), currency, &RustCrypto);
        assert_eq!(
            read.is_ok(),
            vector["verifies"].as_bool().unwrap(),
            "{read:?}"
        );
        if let Ok(document) = read {
            let endpoints: Vec<&str> = peer["endpoints"]
                .as_array()
                .unwrap()
                .iter()
                .map(text)
                .collect();
            assert_eq!(document.endpoint_lines().collect::<Vec<_>>(), endpoints);
        }
    }
    for vector in committed("signatures.json")["blocks"].as_array().unwrap() {
        let signed = format!(
            "InnerHash: {}\nNonce: {}\n",
            text(&vector["inner_hash"]),
            vector["nonce"]
        );
        let hash = sha256(&[
            signed.as_bytes(),
            text(&vector["signature"]).as_bytes(),
            b"\n",
        ]);
        let hash = Blockstamp { number: 0, hash }.to_string().split_off(2);
        assert!(vector.get("hash").is_none_or(|known| text(known) == hash));
        let block = serde_json::json!({
            "number": 0, "hash": hash, "issuer": vector["key"], "inner_hash": vector["inner_hash"],
            "nonce": vector["nonce"], "signature": vector["signature"],
        });
        let read = Document::from_json(DocumentKind::Block, &block.to_string(), "g1", &RustCrypto);
        assert_eq!(read.is_ok(), vector["verifies"].as_bool().unwrap());
        assert!(
            read.is_ok_and(|block| block.signed_text() == signed && !block.is_content_verified())
                || vector["verifies"] == false
        );
    }
}

/// Checks that this crate's handshake, as initiator and as responder, sends the same messages as a
/// recorded session with Duniter 1.8.6.
#[test]
fn handshake_reproduces_duniter_transcript_in_both_roles() {
    let transcript = committed("transcript.json");
    let frames = transcript["frames"].as_array().unwrap();
    for side in ["client", "server"] {
        let (local, key) = (
            ScriptedPeer::new(text(&transcript[side])),
            PubKey::from_identity(&test_identity(text(&transcript[side]))),
        );
        let local = SigningContext {
            currency: text(&transcript["currency"]),
            key,
            ..local.signing_context()
        };
        let mut own = frames[..6]
            .iter()
            .filter(|frame| frame["from"] == side)
            .map(|frame| text(&frame["text"]));
        let hello: Value = serde_json::from_str(own.next().unwrap()).unwrap();
        let mut handshake = Handshake::new(text(&hello["challenge"]).into(), None, false);
        assert_eq!(
            serde_json::from_str::<Value>(&handshake.connect_message(&local)).unwrap(),
            hello
        );
        for frame in frames[..6].iter().filter(|frame| frame["from"] != side) {
            let Ok(V1Message::Auth(message)) = frame::decode(text(&frame["text"])) else {
                panic!("{frame}")
            };
            match handshake.handle(&local, &message, |_, _| Ok(())) {
                HandshakeStep::Reply(reply) => assert_eq!(reply, own.next().unwrap()),
                other => assert_eq!(other, HandshakeStep::Continue),
            }
        }
        assert!(handshake.is_done() && own.next().is_none());
    }
}

#[test]
fn recorded_documents_verify_and_altered_ones_do_not() {
    let transcript = committed("transcript.json");
    let currency = text(&transcript["currency"]);
    let mut kinds = Vec::new();
    for frame in &transcript["frames"].as_array().unwrap()[6..] {
        let frame: Value = serde_json::from_str(text(&frame["text"])).unwrap();
        let body = frame["body"].as_object().unwrap();
        let Some(kind) = DocumentKind::ALL
            .into_iter()
            .find(|kind| kind.name() == body["name"])
        else {
            let raw = RawHead::deserialize(&body["heads"][0]).unwrap();
            let line = raw.parse().unwrap();
            assert!(raw.verify(
                &line.pubkey.parse().unwrap(),
                &line,
                HeadValidation::Strict,
                &RustCrypto
            ));
            continue;
        };
        let value = &body[kind.json_key()];
        let read = |value: &Value, currency| {
            Document::from_value(kind, &mut value.clone(), currency, &RustCrypto)
        };
        let document = read(value, currency).unwrap();
        assert!(document.is_content_verified());
        if kind == DocumentKind::Block || kind == DocumentKind::Transaction {
            assert!(
                document.stamp().to_string().contains(text(&value["hash"]))
                    || kind == DocumentKind::Transaction
            );
        }
        if kind == DocumentKind::Transaction {
            let hash = Blockstamp {
                number: 0,
                hash: *document.hash(),
            }
            .to_string();
            assert_eq!(hash.split_once('-').unwrap().1, text(&value["hash"]));
        }
        // An identity has no currency field, but its signed text includes the currency.
        let has_currency = value.get("currency").is_some();
        let error = if has_currency {
            DocumentError::CurrencyMismatch
        } else {
            DocumentError::BadSignature
        };
        assert_eq!(read(value, "g1"), Err(error));
        for (name, field) in value.as_object().unwrap() {
            let mut altered = value.clone();
            altered[name] = match field {
                Value::String(text) if text.is_empty() => "x".into(),
                Value::String(text) => text.replace(['1', 'a', 'A'], "2").into(),
                Value::Number(number) => (number.as_u64().unwrap() + 1).into(),
                Value::Array(list) if !list.is_empty() => list[1..].to_vec().into(),
                _ => continue,
            };
            let read = read(&altered, currency);
            let is_signed = document
                .signed_text()
                .contains(&field.as_str().map_or(field.to_string(), Into::into))
                && !matches!(
                    name.as_str(),
                    "status" | "hash" | "expires_on" | "statusTS" | "block_number"
                );
            match read {
                _ if altered == *value => {}
                // The inner hash covers all of a block's content except `monetaryMass`, which is
                // derived from the chain.
                Ok(block) if kind == DocumentKind::Block => {
                    assert_eq!(
                        block.is_content_verified(),
                        name == "monetaryMass",
                        "{name}"
                    )
                }
                read => assert!(read.is_err() || !is_signed, "{kind:?} {name} {altered}"),
            }
        }
        kinds.push(kind);
    }
    kinds.sort_unstable();
    kinds.dedup();
    assert_eq!(kinds.len(), 6);
}
