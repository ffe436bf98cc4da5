//! `membership-messages.json`: CBOR messages, and the text forms of checkpoints and invitations.

use bech32::{Bech32, Bech32m, ByteIterExt, Fe32, Fe32IterExt, Hrp};
use bytes::{Bytes, BytesMut};
use ciborium::Value as Cbor;
use interbot::UnixMillis;
use interbot::internal::protocol::membership::*;
use interbot::internal::wire::Codec;
use interbot::membership::*;
use interbot_testkit::vectors::{check, hex, unhex, with};
use serde_json::{Value, json};

use super::super::fixture::{Chain, START, key};
use super::{mixed_order_key, padded};

fn messages(chain: &Chain) -> Vec<Value> {
    use MembershipMessage::{Blocks, Credit, GetBlocks, Have, Items, Join, Status, Want};
    let tip = chain.ledger.tip();
    let items: Vec<GossipItem> = chain
        .sample_items()
        .into_iter()
        .map(|(_, item)| item)
        .take(2)
        .collect();
    let ids: Vec<ItemId> = items.iter().map(GossipItem::id).collect();
    let items = items.iter().map(|item| item.encoded().into()).collect();
    let blocks = vec![
        chain.ledger.genesis().encoded().into(),
        chain.certify(chain.block_by(1)).encoded().into(),
    ];
    let join = |name: &str, reason: &str| Join {
        name: name.into(),
        reason: reason.into(),
        token: Token::from_bytes([9; 16]),
    };
    let status = MembershipMessage::JoinStatus;
    let cases = [
        (
            "STATUS",
            Status {
                tip,
                round: 0,
                resend: false,
            },
        ),
        (
            "STATUS with the largest values",
            Status {
                tip: Checkpoint {
                    height: u64::MAX,
                    ..tip
                },
                round: u32::MAX,
                resend: true,
            },
        ),
        (
            "HAVE",
            Have {
                lane: GossipLane::Mempool,
                ids: ids.clone(),
                is_complete: false,
            },
        ),
        (
            "HAVE without ids",
            Have {
                lane: GossipLane::Consensus,
                ids: Vec::new(),
                is_complete: true,
            },
        ),
        (
            "CREDIT",
            Credit {
                lane: GossipLane::JoinRequests,
                count: OFFER_WINDOW,
            },
        ),
        ("WANT", Want(ids.clone())),
        ("WANT with 256 ids", Want(vec![ids[0]; 256])),
        ("ITEMS", Items { answered: 2, items }),
        (
            "ITEMS without items",
            Items {
                answered: 256,
                items: Vec::new(),
            },
        ),
        (
            "GET_BLOCKS",
            GetBlocks {
                from: 1,
                anchor: tip,
            },
        ),
        ("BLOCKS with a genesis and a block", Blocks(blocks)),
        ("BLOCKS without blocks", Blocks(Vec::new())),
        ("JOIN", join("zoë", "A karma bot")),
        (
            "JOIN with the longest texts",
            join(&"n".repeat(32), &"r".repeat(256)),
        ),
        (
            "JOIN_STATUS invalid invitation",
            status(JoinStatus::InvalidInvitation),
        ),
        ("JOIN_STATUS pending", status(JoinStatus::Pending)),
        ("JOIN_STATUS voting", status(JoinStatus::Voting(300))),
        ("JOIN_STATUS rejected", status(JoinStatus::Rejected)),
        ("JOIN_STATUS member", status(JoinStatus::Member)),
        ("JOIN_STATUS revoked", status(JoinStatus::Revoked)),
    ];
    let to_json = |(name, message): (&str, MembershipMessage)| {
        let mut out = BytesMut::new();
        message.encode(&mut out);
        let bytes = out.freeze();
        assert_eq!(MembershipMessage::decode(&bytes), Ok(message), "{name}");
        json!({ "name": name, "message": hex(&bytes) })
    };
    cases.into_iter().map(to_json).collect()
}

fn refused() -> Vec<Value> {
    fn array(number: u8, fields: &[Cbor]) -> Vec<u8> {
        let mut bytes = Vec::new();
        ciborium::into_writer(&[&[number.into()], fields].concat(), &mut bytes)
            .expect("writing to a Vec cannot fail");
        bytes
    }
    let n = |number: u64| Cbor::from(number);
    let b = |length: usize| Cbor::Bytes(vec![b'a'; length]);
    let list = |lengths: &[usize]| Cbor::Array(lengths.iter().copied().map(b).collect());
    let cases = [
        (
            "STATUS with a block id of 31 bytes",
            array(16, &[n(0), b(31), n(0), n(0)]),
        ),
        (
            "STATUS with round 2^32",
            array(16, &[n(0), b(32), n(1 << 32), n(0)]),
        ),
        (
            "STATUS with resend 2",
            array(16, &[n(0), b(32), n(0), n(2)]),
        ),
        ("STATUS without resend", array(16, &[n(0), b(32), n(0)])),
        ("HAVE with a truncated id", array(17, &[n(0), b(16), n(1)])),
        ("HAVE with 257 ids", array(17, &[n(0), b(6168), n(1)])),
        ("HAVE in lane 3", array(17, &[n(3), b(24), n(1)])),
        ("CREDIT in lane 3", array(24, &[n(3), n(1)])),
        ("CREDIT of 0", array(24, &[n(0), n(0)])),
        ("CREDIT of 1,025", array(24, &[n(0), n(1025)])),
        ("WANT without ids", array(18, &[b(0)])),
        ("ITEMS that answers no id", array(19, &[n(0), list(&[])])),
        (
            "ITEMS that answers 257 ids",
            array(19, &[n(257), list(&[])]),
        ),
        (
            "ITEMS with more items than answered ids",
            array(19, &[n(1), list(&[1, 1])]),
        ),
        ("ITEMS with an empty item", array(19, &[n(1), list(&[0])])),
        ("GET_BLOCKS without an anchor", array(20, &[n(1)])),
        (
            "BLOCKS of 16,385 bytes in total",
            array(21, &[list(&[16_384, 1])]),
        ),
        (
            "JOIN with a name of 33 bytes",
            array(22, &[b(33), b(0), b(16)]),
        ),
        (
            "JOIN with a line break in its reason",
            array(22, &[b(1), Cbor::Bytes(b"a\nb".into()), b(16)]),
        ),
        (
            "JOIN with a text string",
            array(22, &["a".into(), b(0), b(16)]),
        ),
        (
            "JOIN with a token of 15 bytes",
            array(22, &[b(1), b(0), b(15)]),
        ),
        (
            "JOIN_STATUS voting without a number",
            array(23, &[n(2), n(0)]),
        ),
        (
            "JOIN_STATUS pending with a number",
            array(23, &[n(1), n(1)]),
        ),
        ("JOIN_STATUS 6", array(23, &[n(6), n(0)])),
        (
            "JOIN_STATUS with a non-minimal integer",
            unhex("8317180100"),
        ),
        ("JOIN_STATUS with a trailing byte", unhex("8317010000")),
        (
            "BLOCKS with an array of indefinite length",
            unhex("82159fff"),
        ),
    ];
    let to_json = |(name, bytes): (&str, Vec<u8>)| {
        assert!(
            MembershipMessage::decode(&Bytes::from(bytes.clone())).is_err(),
            "{name}"
        );
        json!({ "name": name, "message": hex(&bytes) })
    };
    cases.into_iter().map(to_json).collect()
}

fn bech32m(prefix: &str, bytes: &[u8]) -> String {
    bech32::encode::<Bech32m>(Hrp::parse_unchecked(prefix), bytes).expect("a short text")
}

fn checkpoints(chain: &Chain) -> Vec<Value> {
    let checkpoint = Checkpoint {
        height: 258,
        ..chain.ledger.tip()
    };
    let (text, bytes, prefix) = (
        checkpoint.to_string(),
        checkpoint.encoded(),
        Hrp::parse_unchecked("ibotcp"),
    );
    // The tail starts with the separator, which is the digit 1.
    let (head, tail) = text.split_at(6);
    let extra_group = bytes.iter().copied().bytes_to_fes().chain([Fe32::Q]);
    let cases = [
        ("plain", true, text.clone()),
        (
            "in mixed case",
            true,
            format!("{head}{}", tail.to_uppercase()),
        ),
        (
            "with spaces and punctuation",
            true,
            format!(" <{head}-\u{200b}é\n{tail}>."),
        ),
        (
            "with IRC styles",
            true,
            format!("\x02{head}\x1d\x1f{tail}\x0f"),
        ),
        (
            "with IRC colours",
            true,
            format!("\x034{head}\x0312,04{tail}\x03"),
        ),
        (
            "with a digit after a colour of two digits",
            true,
            format!("{head}\x0304{tail}"),
        ),
        (
            "with a comma after a colour code without digits",
            true,
            format!("{head}\x03,{tail}"),
        ),
        ("with a word after it", false, format!("{text} thanks")),
        (
            "with a wrong character",
            false,
            text.replacen("1q", "1p", 1),
        ),
        ("truncated", false, text[..text.len() - 1].into()),
        (
            "with the checksum of BIP 173",
            false,
            bech32::encode::<Bech32>(prefix, &bytes).expect("a short text"),
        ),
        (
            "with the prefix of an invitation",
            false,
            bech32m("ibot", &bytes),
        ),
        (
            "with a trailing byte",
            false,
            bech32m("ibotcp", &padded(&bytes)),
        ),
        (
            "with five bits of padding",
            false,
            extra_group
                .with_checksum::<Bech32m>(&prefix)
                .chars()
                .collect(),
        ),
    ];
    let to_json = |(name, is_valid, text): (&str, bool, String)| {
        let parsed = text.parse::<Checkpoint>().ok();
        assert_eq!(parsed, is_valid.then_some(checkpoint), "{name}");
        let result =
            parsed.map(|parsed| json!({ "height": parsed.height, "block_id": hex(&parsed.id.0) }));
        json!({ "name": name, "text": text, "result": result })
    };
    cases.into_iter().map(to_json).collect()
}

fn invitations(chain: &Chain) -> Vec<Value> {
    let invite = |addresses: &[&str]| {
        let (community, expiry) = (chain.ledger.genesis().community(), UnixMillis(START.0 + 1));
        let token = Token::from_bytes([9; 16]);
        Invitation::new(
            community,
            key(0),
            addresses,
            token,
            expiry,
            chain.ledger.tip(),
        )
        .expect("valid addresses")
    };
    let bytes = invite(&["a"]).encoded();
    let to = |addresses: &str| {
        bech32m(
            "ibot",
            &[&bytes[..bytes.len() - 1], addresses.as_bytes()].concat(),
        )
    };
    let mut groups: Vec<Fe32> = bytes.iter().copied().bytes_to_fes().collect();
    *groups.last_mut().expect("a group") += Fe32::P;
    let prefix = Hrp::parse_unchecked("ibot");
    let cases = [
        (
            "one address",
            true,
            invite(&["bot.example.org:7700"]).to_string(),
        ),
        (
            "two addresses",
            true,
            invite(&["192.0.2.1:7700", "[2001:db8::1]:7700"]).to_string(),
        ),
        (
            "an address of 255 bytes",
            true,
            invite(&[&"a".repeat(255)]).to_string(),
        ),
        ("an address of 256 bytes", false, to(&"a".repeat(256))),
        (
            "addresses of 768 bytes in total",
            true,
            invite(&[&"a".repeat(254), &"b".repeat(254), &"c".repeat(254), "ddd"]).to_string(),
        ),
        ("nine addresses", false, to("1 2 3 4 5 6 7 8 9")),
        ("the same address twice", false, to("a a")),
        ("no address", true, to("")),
        ("two spaces between addresses", false, to("a  b")),
        ("a space at the end", false, to("a ")),
        ("an address that is not ASCII", false, to("é")),
        (
            "an inviter of mixed order",
            false,
            bech32m("ibot", &with(&bytes, 32, mixed_order_key().as_bytes())),
        ),
        (
            "a padding bit of 1",
            false,
            groups
                .into_iter()
                .with_checksum::<Bech32m>(&prefix)
                .chars()
                .collect(),
        ),
    ];
    let to_json = |(name, is_valid, text): (&str, bool, String)| {
        let result = text.parse::<Invitation>().ok().map(|invitation| {
            json!({
                "community_id": hex(invitation.community().as_bytes()),
                "inviter": hex(invitation.inviter().as_bytes()),
                "token": hex(invitation.token().as_bytes()),
                "token_hash": hex(&invitation.token().hash().0),
                "expiry": invitation.expires_at().0,
                "height": invitation.checkpoint().height,
                "block_id": hex(&invitation.checkpoint().id.0),
                "addresses": invitation.addresses().collect::<Vec<_>>(),
            })
        });
        assert_eq!(result.is_some(), is_valid, "{name}");
        json!({ "name": name, "text": text, "result": result })
    };
    cases.into_iter().map(to_json).collect()
}

#[test]
fn membership_messages_match_test_vectors() {
    let chain = Chain::new(5, Rules::default());
    let vectors = json!({
        "messages": messages(&Chain::with_open_proposal()),
        "refused": refused(),
        "checkpoints": checkpoints(&chain),
        "invitations": invitations(&chain),
    });
    check("membership-messages.json", &vectors);
}
