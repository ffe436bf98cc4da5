//! Generates and checks the test vectors in `tests/vectors/cluster.json`.

use alloc::vec::Vec;
use core::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::internal::wire::CborWriter;
use interbot::{BotId, CommunityId, Identity};
use interbot_testkit::vectors::{check, hex};
use serde_json::{Value, json};

use super::directory::{
    ClusterId, ClusterMember, Directory, DirectoryVersion, SignedDirectory, signing_input,
    vote_bytes,
};
use super::election::Term;
use super::friends::FriendMessage;
use super::message::{Applicant, ClusterMessage, KeyLookup, SEALED_INFO};
use super::texts::Segment;

/// Returns the bot id of the test key whose 32-byte seed repeats the byte `number`.
fn key(number: u8) -> BotId {
    Identity::from_seed([number; 32]).id()
}

fn sign(number: u8, label: &str, bytes: &[u8]) -> [u8; 64] {
    RustCrypto.signer(&[number; 32]).sign(&signing_input(
        label,
        &CommunityId::from_name("test"),
        bytes,
    ))
}

fn member(number: u8, address: &str, name: &str) -> ClusterMember {
    let address: SocketAddr = address.parse().expect("the address is valid");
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
    let version = DirectoryVersion {
        term: Term(2),
        index: 5,
    };
    Directory {
        cluster: ClusterId([9; 16]),
        version,
        controller: key(2),
        backup: Some(key(1)),
        members: members.into(),
    }
}

fn sign_directory(directory: Directory, has_votes: bool) -> SignedDirectory {
    let vote = vote_bytes(&directory.cluster, directory.version.term, &key(2));
    let votes = [2, 3].map(|voter| (key(voter), sign(voter, "vote", &vote)));
    SignedDirectory::new(
        directory,
        if has_votes { votes.into() } else { Vec::new() },
        |bytes| sign(2, "directory", bytes),
    )
}

fn lookup() -> KeyLookup {
    let address = "192.0.2.4:7700".parse().expect("the address is valid");
    let mut lookup = KeyLookup::new(key(4), address, [5; 16], &directory().members[0].handle())
        .expect("the handle is valid");
    lookup.signature = sign(4, "lookup", &lookup.to_bytes());
    lookup
}

fn segment(number: u32, text: &'static [u8]) -> Segment {
    Segment {
        acknowledged: 2,
        number,
        text: Bytes::from_static(text),
    }
}

/// Returns a SEALED from key 4 to key 1, whose ephemeral key is derived from `seed`.
fn sealed(message: &FriendMessage, seed: u8) -> ClusterMessage {
    let text = [&key(4).as_bytes()[..], &message.to_bytes()].concat();
    let signature = sign(4, "sealed", &[key(1).as_bytes(), &text[..]].concat());
    let text = [&text[..], &signature].concat();
    let sealed = RustCrypto
        .hpke_seal(key(1).as_bytes(), SEALED_INFO, &text, &[seed; 32])
        .expect("the key is valid");
    ClusterMessage::Sealed {
        to: key(1),
        sealed: sealed.into(),
    }
}

fn messages() -> Vec<(&'static str, ClusterMessage)> {
    use ClusterMessage as M;
    let (version, poll_signature) = (directory().version, sign(2, "poll", &lookup().poll_bytes()));
    let (applicant, nonce) = (member(4, "192.0.2.4:7700", "dan"), [3; 16]);
    let joining = Applicant {
        member: applicant.clone(),
        nonce,
    };
    let arrival = sign(
        4,
        "arrival",
        &[&nonce[..], key(2).as_bytes(), key(4).as_bytes()].concat(),
    );
    let mut other = directory();
    other.members.pop();
    let call = FriendMessage::Call {
        address: applicant.address,
        password: [6; 16],
        number: 8,
        accepted: 7,
        reply_to: None,
    };
    let routed = FriendMessage::Text {
        session: [5; 16],
        segment: segment(3, b"hello"),
    };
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
        ("AVAILABILITY", M::Availability(joining.clone())),
        (
            "REFERRAL",
            M::Referral {
                applicant: applicant.clone(),
                controller: key(2),
                entry_points: directory().members,
            },
        ),
        (
            "REFERRAL: no capacity",
            M::Referral {
                applicant,
                controller: key(2),
                entry_points: Vec::new(),
            },
        ),
        ("EXPECT", M::Expect(joining)),
        (
            "JOIN_STATUS: arrival",
            M::JoinStatus {
                applicant: key(4),
                controller: key(2),
                signature: Some(arrival),
            },
        ),
        (
            "JOIN_STATUS: cancellation",
            M::JoinStatus {
                applicant: key(4),
                controller: key(2),
                signature: None,
            },
        ),
        (
            "DIRECTORY",
            M::Directory(sign_directory(directory(), true).into()),
        ),
        (
            "DIRECTORY without votes",
            M::Directory(sign_directory(directory(), false).into()),
        ),
        ("RENEW", M::Renew { version, round: 7 }),
        (
            "ACK",
            M::Ack {
                version,
                digest: sign_directory(directory(), true).digest(),
                round: 7,
            },
        ),
        (
            "REQUEST_VOTE",
            M::RequestVote {
                term: Term(3),
                version,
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
        ("STALE_TERM", M::StaleTerm { term: Term(4) }),
        (
            "CONTROLLERS",
            M::Controllers([member(5, "192.0.2.5:7700", "")].into()),
        ),
        ("SEALED with a call", sealed(&call, 7)),
        ("SEALED with a routed text", sealed(&routed, 8)),
        ("LOOKUP", M::Lookup(lookup())),
        ("POLL", M::Poll(lookup(), poll_signature)),
        (
            "BALLOT",
            M::Ballot {
                cluster: ClusterId([9; 16]),
                members: 3,
                key: key(1),
            },
        ),
        ("TEXT", M::Text(segment(3, b"hello"))),
        ("TEXT: bare acknowledgement", M::Text(segment(0, b""))),
        (
            "EQUIVOCATION",
            M::Equivocation(
                [
                    sign_directory(directory(), false),
                    sign_directory(other, false),
                ]
                .into(),
            ),
        ),
    ]
    .into()
}

/// Returns malformed messages, which the decoder must reject.
fn refused() -> Vec<(&'static str, Bytes)> {
    let join = |port: u64| {
        let mut out = BytesMut::new();
        CborWriter(&mut out)
            .array(4)
            .uint(80)
            .uint(port)
            .bytes(b"dan")
            .bytes(&[3; 16]);
        out.freeze()
    };
    let ack = |digest: &[u8]| {
        let mut out = BytesMut::new();
        CborWriter(&mut out)
            .array(4)
            .uint(87)
            .bytes(&[0; 12])
            .bytes(digest)
            .uint(1);
        out.freeze()
    };
    let member_with = |name: &str| {
        let member = member(4, "192.0.2.4:7700", name);
        ClusterMessage::Availability(Applicant {
            member,
            nonce: [3; 16],
        })
        .encode()
    };
    let directory_with = |change: &dyn Fn(&mut Directory)| {
        let mut directory = directory();
        change(&mut directory);
        ClusterMessage::Directory(sign_directory(directory, false).into()).encode()
    };
    [
        ("JOIN with port 65,536", join(65_536)),
        (
            "AVAILABILITY with a name of 33 characters",
            member_with("abcdefghijklmnopqrstuvwxyzabcdefg"),
        ),
        ("AVAILABILITY with a space in the name", member_with("d n")),
        (
            "REFERRAL with four entry points",
            ClusterMessage::Referral {
                applicant: member(4, "192.0.2.4:7700", ""),
                controller: key(2),
                entry_points: [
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
            "DIRECTORY with a duplicate member",
            directory_with(&|changed| changed.members.push(changed.members[0].clone())),
        ),
        (
            "DIRECTORY whose controller is not a member",
            directory_with(&|changed| changed.controller = key(7)),
        ),
        ("ACK with a digest of 7 bytes", ack(&[0; 7])),
        (
            "BALLOT with a cluster size of 65",
            ClusterMessage::Ballot {
                cluster: ClusterId([0; 16]),
                members: 65,
                key: key(1),
            }
            .encode(),
        ),
        (
            "TEXT of 4,097 bytes",
            ClusterMessage::Text(segment(3, &[0; 4_097])).encode(),
        ),
    ]
    .into()
}

#[test]
fn messages_match_vectors() {
    let all = messages();
    for (name, message) in &all {
        let bytes = message.encode();
        assert_eq!(
            ClusterMessage::decode(&bytes).as_ref(),
            Ok(message),
            "{name}"
        );
        assert!(
            (0..bytes.len()).all(|len| ClusterMessage::decode(&bytes.slice(..len)).is_err()),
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
    let accepted: Vec<Value> = all
        .iter()
        .map(|(name, message)| named((name, message.encode())))
        .collect();
    let refused: Vec<Value> = refused.into_iter().map(named).collect();
    let vectors = json!({ "messages": accepted, "refused": refused });
    check("cluster.json", &vectors);
}

proptest::proptest! {
    #[test]
    fn mutated_message_is_rejected_or_round_trips(which in 0_usize..24, offset: usize, byte: u8) {
        let (_, message) = &messages()[which];
        let mut bytes = message.encode().to_vec();
        let offset = offset % bytes.len();
        bytes[offset] = byte;
        let bytes = Bytes::from(bytes);
        if let Ok(message) = ClusterMessage::decode(&bytes) {
            proptest::prop_assert_eq!(message.encode(), bytes);
        }
    }
}
