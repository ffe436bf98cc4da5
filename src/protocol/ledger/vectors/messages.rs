//! What bots say to each other.

use bytes::BytesMut;

use super::*;
use crate::ids::LinkId;
use crate::protocol::join::{JoinMessage, Receipt, Token};

fn name(n: u8) -> StatementId {
    StatementId([n; 32])
}

fn encoded(message: &LedgerMessage) -> Vec<u8> {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.to_vec()
}

fn messages() -> Vec<Value> {
    let place = Place {
        height: Height(300),
        header: HeaderId([7; 32]),
    };
    let part = |whole, at, of| LedgerMessage::Part {
        whole,
        at,
        of,
        bytes: Bytes::from_static(b"a part"),
    };
    let messages = [
        (
            "here",
            LedgerMessage::Here {
                place,
                whole: [4; 16],
            },
        ),
        (
            "ask, for the genesis too",
            LedgerMessage::AskCertificates { after: None },
        ),
        (
            "ask, what follows the genesis",
            LedgerMessage::AskCertificates {
                after: Some(Height(0)),
            },
        ),
        (
            "ask",
            LedgerMessage::AskCertificates {
                after: Some(Height(299)),
            },
        ),
        (
            "have",
            LedgerMessage::Have {
                above: name(0),
                names: [name(1), name(0xfd)].into(),
            },
        ),
        (
            "have nothing more",
            LedgerMessage::Have {
                above: name(0xfd),
                names: Vec::new(),
            },
        ),
        (
            "want",
            LedgerMessage::Want {
                names: [name(1), name(9)].into(),
            },
        ),
        (
            "statements",
            LedgerMessage::Statements([&b"one"[..], b"two"].map(Bytes::from_static).into()),
        ),
        ("part of the genesis", part(Whole::Genesis, 0, 1)),
        ("part of a certificate", part(Whole::Certificate, 23, 24)),
        (
            "part of a statement, the last there can be",
            part(Whole::Statement, 65_534, 65_535),
        ),
    ];
    let messages = messages.into_iter().map(|(name, message)| {
        let bytes = encoded(&message);
        assert_eq!(
            LedgerMessage::decode(&bytes.clone().into()),
            Ok(message),
            "{name}"
        );
        json!({ "name": name, "bytes": hex(&bytes) })
    });
    messages.collect()
}

fn refused_messages() -> Vec<Value> {
    let place = Place {
        height: Height(1),
        header: HeaderId([7; 32]),
    };
    let want = |names: Vec<StatementId>| encoded(&LedgerMessage::Want { names });
    let part = |at, of, bytes: &'static [u8]| {
        encoded(&LedgerMessage::Part {
            whole: Whole::Statement,
            at,
            of,
            bytes: Bytes::from_static(bytes),
        })
    };
    let here = encoded(&LedgerMessage::Here {
        place,
        whole: [4; 16],
    });
    let many = |n: u16| {
        let name = |n: u16| {
            [&n.to_be_bytes()[..], &[0; 30]]
                .concat()
                .try_into()
                .expect("32 bytes")
        };
        (0..n).map(|n| StatementId(name(n))).collect()
    };
    assert!(LedgerMessage::decode(&want(many(480)).into()).is_ok());
    [
        ("empty", Vec::new()),
        ("one byte short", shorter(&here)),
        ("trailing byte", longer(&here)),
        ("an item too many", longer(&changed(&here, 0, 0x85))),
        (
            "kind 16 in three bytes",
            [&[0x84, 0x18, 16][..], &here[2..]].concat(),
        ),
        (
            "a header of 31 bytes",
            [&[0x84, 16, 1, 0x58, 31][..], &[7; 31], &[0x50], &[4; 16]].concat(),
        ),
        (
            "height 1 in two bytes",
            [&[0x84, 16, 0x18, 1][..], &here[3..]].concat(),
        ),
        ("kind 63", [0x82, 0x18, 63, 0].into()),
        ("an ask with a negative number", [0x82, 17, 0x20].into()),
        ("names out of order", want([name(2), name(1)].into())),
        ("a name twice", want([name(2), name(2)].into())),
        (
            "names of 33 bytes",
            [&[0x82, 19, 0x58, 33][..], &[1; 33]].concat(),
        ),
        ("481 names", want(many(481))),
        (
            "no statement",
            encoded(&LedgerMessage::Statements(Vec::new())),
        ),
        ("a part behind the last", part(3, 3, b"part")),
        ("an empty part", part(0, 3, b"")),
        (
            "a part of something else",
            changed(&part(0, 3, b"part"), 2, 3),
        ),
        (
            "65,536 parts",
            [&[0x85, 21, 2, 0, 0x1a, 0, 1, 0, 0][..], b"\x44part"].concat(),
        ),
        ("kind 22", [0x84, 22, 1, 0x41, 7, 0x41, 7].into()),
        (
            "16,385 bytes",
            encoded(&LedgerMessage::Statements(
                [Bytes::from(vec![0; 16_385 - 5])].into(),
            )),
        ),
    ]
    .into_iter()
    .map(|(name, bytes)| {
        assert!(
            LedgerMessage::decode(&bytes.clone().into()).is_err(),
            "{name}"
        );
        json!({ "name": name, "bytes": hex(&bytes) })
    })
    .collect()
}

fn joining(community: &CommunityId) -> Vec<(&'static str, Vec<u8>)> {
    let (application, question) = (application(community, 9, 1), StatementId([5; 32]));
    let messages = [
        (
            "apply",
            JoinMessage::Apply {
                application,
                token: Token::from_bytes([7; 16]),
            },
        ),
        ("receipt, waiting", JoinMessage::Receipt(Receipt::Waiting)),
        (
            "receipt, asked",
            JoinMessage::Receipt(Receipt::Asked(question)),
        ),
        ("receipt, declined", JoinMessage::Receipt(Receipt::Declined)),
        ("receipt, later", JoinMessage::Receipt(Receipt::Later)),
    ];
    let messages = messages.into_iter().map(|(name, message)| {
        let mut out = BytesMut::new();
        message.encode(&mut out);
        let bytes = out.freeze();
        assert_eq!(JoinMessage::decode(&bytes), Ok(message), "{name}");
        (name, bytes.to_vec())
    });
    messages.collect()
}

fn refused_join_messages(good: &[(&str, Vec<u8>)]) -> Vec<Value> {
    let of = |wanted: &str| {
        &good
            .iter()
            .find(|(name, _)| *name == wanted)
            .expect("one of the good ones")
            .1
    };
    let (apply, waiting, asked) = (of("apply"), of("receipt, waiting"), of("receipt, asked"));
    [
        ("one byte short", shorter(apply)),
        ("a trailing byte", longer(apply)),
        (
            "a token of 15 bytes",
            [&apply[..apply.len() - 17], &[0x4f], &[7; 15]].concat(),
        ),
        ("an application with a byte behind it", {
            let length = apply.len() - 17 - 4;
            let longer = u8::try_from(length + 1).expect("short");
            [
                &[0x83, 22, 0x58, longer][..],
                &apply[4..apply.len() - 17],
                &[0],
                &apply[apply.len() - 17..],
            ]
            .concat()
        }),
        ("waiting, with a question", changed(asked, 2, 0)),
        ("asked, without a question", changed(waiting, 2, 1)),
        ("a state 4", changed(waiting, 2, 4)),
        (
            "a question of 31 bytes",
            [&asked[..3], &[0x58, 31], &[5; 31]].concat(),
        ),
    ]
    .into_iter()
    .map(|(name, bytes)| {
        assert!(
            JoinMessage::decode(&bytes.clone().into()).is_err(),
            "{name}"
        );
        json!({ "name": name, "bytes": hex(&bytes) })
    })
    .collect()
}

/// What a member holds of these statements, and how it says so.
fn pool(town: &VoterTown) -> Value {
    let ballot = |number, question| {
        Body::Ballot(Ballot {
            number,
            answers: [(StatementId([question; 32]), Vote::Yes)].into(),
        })
    };
    let prepare = |view, header| Body::Prepare {
        view: View(view),
        header: HeaderId([header; 32]),
    };
    let said = [
        (2, ballot(256, 1)),
        (2, ballot(257, 1)),
        (2, ballot(257, 2)),
        (2, ballot(257, 3)),
        (2, ballot(3, 4)),
        (3, ballot(0, 1)),
        (3, prepare(0, 1)),
        (3, prepare(0, 2)),
        (3, prepare(0, 3)),
        (3, prepare(0, 4)),
        (3, prepare(1, 1)),
        (4, prepare(0, 1)),
        (4, Body::Here([1; 16])),
        (4, Body::Here([2; 16])),
        (4, Body::Here([3; 16])),
    ];
    let said = said.map(|(author, body)| town.say(author, body).bytes().clone());
    let (own, link, place) = (
        Identity::from_seed([1; 32]),
        LinkId(1),
        town.state().place(),
    );
    let mut member = Ledger::new(
        alloc::sync::Arc::new(RustCrypto),
        &own,
        &town.genesis,
        Journal::New,
        [0; 32],
        DATE,
    );
    let peer = (2..=4)
        .map(key)
        .find(|peer| own.id() < *peer)
        .expect("one with a greater key");
    member.handle_link_up(DATE, link, peer);
    // Something else is held there, so all names are told; an hour or two later the hash of
    // everything is.
    let other = LedgerMessage::Here {
        place,
        whole: [0; 16],
    };
    for message in [LedgerMessage::Statements(said.clone().into()), other] {
        assert_eq!(member.handle_message(DATE, link, message), Ok(()));
    }
    let mut told: Vec<LedgerMessage> = core::iter::from_fn(|| member.next_message(link)).collect();
    member.handle_tick(UnixMillis(DATE.0 + 2 * 3_600_000));
    told.extend(core::iter::from_fn(|| member.next_message(link)));
    let held = told.iter().find_map(|message| match message {
        LedgerMessage::Have { names, .. } => {
            Some(names.iter().map(|name| hex(&name.0)).collect::<Vec<_>>())
        }
        _ => None,
    });
    let whole = told.iter().rev().find_map(|message| match message {
        LedgerMessage::Here { whole, .. } => Some(hex(whole)),
        _ => None,
    });
    json!({ "statements": said.map(|said| hex(&said)).to_vec(), "held": held, "whole": whole })
}

#[test]
fn messages_are_those_of_the_vectors() {
    let town = VoterTown::found(Rules::preset(Preset::Bft), 4);
    let joining = joining(town.state().community());
    check(
        "ledger-messages.json",
        &json!({
            "messages": messages(),
            "refused_messages": refused_messages(),
            "genesis": hex(&town.genesis.to_bytes()),
            "join_messages":
                joining.iter().map(|(name, bytes)| json!({ "name": name, "bytes": hex(bytes) })).collect::<Vec<_>>(),
            "refused_join_messages": refused_join_messages(&joining),
            "pool": pool(&town),
        }),
    );
}
