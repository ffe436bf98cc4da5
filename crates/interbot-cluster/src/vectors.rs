//! Messages, signatures and boxes of a network of clusters, for peers in other languages.

use alloc::vec::Vec;
use core::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use serde_json::{Value, json};

use super::calls::SealedNote;
use super::directory::{
    ClusterId, ClusterMember, Directory, Edition, SignedDirectory, signed, vote_bytes,
};
use super::message::{ClusterMessage, Inquiry, Newcomer};
use super::succession::Term;
use interbot::crypto::{Crypto, Pure, Random, seal};
use interbot::wire::CborWriter;
use interbot::{BotId, CommunityId, Identity};
use interbot_testkit::vectors::{check, hex};

/// The key with this number has the seed of 32 such bytes.
fn key(number: u8) -> BotId {
    Identity::from_seed([number; 32]).id()
}

fn sign(number: u8, what: &str, bytes: &[u8]) -> [u8; 64] {
    Pure.signer(&[number; 32])
        .sign(&signed(what, &CommunityId::from_name("test"), bytes))
}

fn member(number: u8, address: &str, name: &str) -> ClusterMember {
    let address: SocketAddr = address.parse().expect("an address");
    ClusterMember {
        key: key(number),
        address,
        name: name.into(),
    }
}

fn directory() -> Directory {
    let members = [
        member(1, "192.0.2.1:7700", "ann"),
        member(2, "[2001:db8::2]:7700", "bob"),
        member(3, "192.0.2.3:1", ""),
    ];
    let edition = Edition {
        term: Term(2),
        index: 5,
    };
    Directory {
        cluster: ClusterId([9; 16]),
        edition,
        controller: key(2),
        backup: Some(key(1)),
        members: members.into(),
    }
}

fn list(directory: Directory, has_votes: bool) -> SignedDirectory {
    let vote = vote_bytes(&directory.cluster, directory.edition.term, &key(2));
    let votes = [2, 3].map(|voter| (key(voter), sign(voter, "vote", &vote)));
    SignedDirectory::new(
        directory,
        if has_votes { votes.into() } else { Vec::new() },
        |bytes| sign(2, "directory", bytes),
    )
}

fn inquiry() -> Inquiry {
    let address = "192.0.2.4:7700".parse().expect("an address");
    let mut inquiry =
        Inquiry::new(key(4), address, [5; 16], &directory().members[0].handle()).expect("a handle");
    inquiry.signature = sign(4, "inquiry", &inquiry.to_bytes());
    inquiry
}

fn messages() -> Vec<(&'static str, ClusterMessage)> {
    use ClusterMessage as M;
    let (edition, handed_out) = (
        directory().edition,
        sign(2, "poll", &inquiry().handed_out()),
    );
    let (newcomer, nonce) = (member(4, "192.0.2.4:7700", "dan"), [3; 16]);
    let joins = Newcomer {
        entry: newcomer.clone(),
        nonce,
    };
    let arrival = sign(
        4,
        "arrival",
        &[&nonce[..], key(2).as_bytes(), key(4).as_bytes()].concat(),
    );
    let mut other = directory();
    other.members.pop();
    let letter = SealedNote::Call {
        address: newcomer.address,
        password: [6; 16],
        number: 8,
        taken: 7,
        answers: None,
    };
    let text = [&key(4).as_bytes()[..], &letter.to_bytes()].concat();
    let signature = sign(4, "letter", &[key(1).as_bytes(), &text[..]].concat());
    let text = [&text[..], &signature].concat();
    let sealed = seal(
        &Pure,
        &mut Random::from_seed(&[7; 32]),
        key(1).as_bytes(),
        &text,
    )
    .expect("a key");
    [
        (
            "JOIN",
            M::Join {
                port: 7700,
                name: "dan".into(),
                nonce,
            },
        ),
        (
            "JOIN without a name",
            M::Join {
                port: 0,
                name: "".into(),
                nonce,
            },
        ),
        ("ROOM", M::Room(joins.clone())),
        (
            "ENTRY",
            M::Entry {
                newcomer: newcomer.clone(),
                controller: key(2),
                entrances: directory().members,
            },
        ),
        (
            "ENTRY: no room",
            M::Entry {
                newcomer,
                controller: key(2),
                entrances: Vec::new(),
            },
        ),
        ("EXPECT", M::Expect(joins)),
        (
            "STATUS: it came",
            M::Status {
                newcomer: key(4),
                controller: key(2),
                signature: Some(arrival),
            },
        ),
        (
            "STATUS: it does not come",
            M::Status {
                newcomer: key(4),
                controller: key(2),
                signature: None,
            },
        ),
        ("DIRECTORY", M::Directory(list(directory(), true).into())),
        (
            "DIRECTORY of a founder",
            M::Directory(list(directory(), false).into()),
        ),
        ("RENEW", M::Renew { edition, round: 7 }),
        (
            "HELD",
            M::Held {
                edition,
                digest: list(directory(), true).digest(),
                round: 7,
            },
        ),
        (
            "STAND",
            M::Stand {
                term: Term(3),
                edition,
            },
        ),
        (
            "VOTE",
            M::Vote {
                term: Term(3),
                signature: sign(
                    3,
                    "vote",
                    &vote_bytes(&ClusterId([9; 16]), Term(3), &key(1)),
                ),
            },
        ),
        ("LATER", M::Later { term: Term(4) }),
        (
            "CONTROLLERS",
            M::Controllers([member(5, "192.0.2.5:7700", "")].into()),
        ),
        (
            "PARCEL with a call",
            M::Parcel {
                to: key(1),
                sealed: sealed.into(),
            },
        ),
        ("INQUIRY", M::Inquiry(inquiry())),
        ("POLL", M::Poll(inquiry(), handed_out)),
        (
            "BALLOT",
            M::Ballot {
                cluster: ClusterId([9; 16]),
                members: 3,
                key: key(1),
            },
        ),
        ("TEXT", M::Text(Bytes::from_static(b"hello"))),
        (
            "LIE",
            M::Lie([list(directory(), false), list(other, false)].into()),
        ),
    ]
    .into()
}

/// What is no message.
fn refused() -> Vec<(&'static str, Bytes)> {
    let write = |write: &dyn Fn(&mut CborWriter<'_>)| {
        let mut out = BytesMut::new();
        write(&mut CborWriter(&mut out));
        out.freeze()
    };
    let member_with = |name: &str| {
        let out = ClusterMember {
            name: name.into(),
            ..member(4, "192.0.2.4:7700", "")
        }
        .to_bytes();
        write(&|w| _ = w.array(3).uint(81).bytes(&out).bytes(&[3; 16]))
    };
    let list_of = |change: &dyn Fn(&mut Directory)| {
        let mut directory = directory();
        change(&mut directory);
        ClusterMessage::Directory(list(directory, false).into()).encode()
    };
    [
        (
            "JOIN at port 65,536",
            write(&|w| {
                _ = w
                    .array(4)
                    .uint(80)
                    .uint(65_536)
                    .bytes(b"dan")
                    .bytes(&[3; 16])
            }),
        ),
        (
            "ROOM for a name of 33 letters",
            member_with("abcdefghijklmnopqrstuvwxyzabcdefg"),
        ),
        ("ROOM for a name with a blank", member_with("d n")),
        (
            "ENTRY by four",
            ClusterMessage::Entry {
                newcomer: member(4, "192.0.2.4:7700", ""),
                controller: key(2),
                entrances: [
                    member(1, "192.0.2.1:7700", "abcdefghijklmnopqrstuvwxyzabcdef"),
                    member(2, "192.0.2.1:7700", "abcdefghijklmnopqrstuvwxyzabcdef"),
                    member(3, "192.0.2.1:7700", "abcdefghijklmnopqrstuvwxyzabcdef"),
                    member(5, "192.0.2.1:7700", "a"),
                ]
                .into(),
            }
            .encode(),
        ),
        (
            "DIRECTORY with a member twice",
            list_of(&|list| list.members.push(list.members[0].clone())),
        ),
        (
            "DIRECTORY of a controller that is no member",
            list_of(&|list| list.controller = key(7)),
        ),
        (
            "HELD with a digest of 7 bytes",
            write(&|w| _ = w.array(4).uint(87).bytes(&[0; 12]).bytes(&[0; 7]).uint(1)),
        ),
        (
            "BALLOT of a cluster of 65",
            write(&|w| {
                _ = w
                    .array(4)
                    .uint(95)
                    .bytes(&[0; 16])
                    .uint(65)
                    .bytes(key(1).as_bytes())
            }),
        ),
        (
            "TEXT of 4,097 bytes",
            write(&|w| _ = w.array(2).uint(96).bytes(&[0; 4_097])),
        ),
    ]
    .into()
}

#[test]
fn c36_every_message_is_that_of_the_vectors() {
    let all = messages();
    for (name, message) in &all {
        let bytes = message.encode();
        assert_eq!(
            ClusterMessage::decode(&bytes).as_ref(),
            Ok(message),
            "{name}"
        );
        assert!(
            (0..bytes.len()).all(|cut| ClusterMessage::decode(&bytes.slice(..cut)).is_err()),
            "{name}"
        );
        assert!(
            ClusterMessage::decode(&[&bytes[..], &[0]].concat().into()).is_err(),
            "{name}"
        );
    }
    let refused = refused();
    for (name, bytes) in &refused {
        assert!(ClusterMessage::decode(bytes).is_err(), "{name}");
    }
    let named = |(name, bytes): (&str, Bytes)| json!({ "name": name, "message": hex(&bytes) });
    let vectors = json!({
        "messages": all.iter().map(|(name, message)| named((name, message.encode()))).collect::<Vec<Value>>(),
        "refused": refused.into_iter().map(named).collect::<Vec<Value>>(),
    });
    check("cluster.json", &vectors);
}

proptest::proptest! {
    #[test]
    fn what_reads_as_a_message_is_written_as_it_was(which in 0_usize..22, at: usize, byte: u8) {
        let (_, message) = &messages()[which];
        let mut bytes = message.encode().to_vec();
        let at = at % bytes.len();
        bytes[at] = byte;
        let bytes = Bytes::from(bytes);
        if let Ok(message) = ClusterMessage::decode(&bytes) {
            proptest::prop_assert_eq!(message.encode(), bytes);
        }
    }
}
