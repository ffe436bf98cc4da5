//! Generates and checks the test vectors in `tests/vectors/cluster.json`.

use alloc::vec::Vec;
use core::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use serde_json::{Value, json};

use super::directory::{
    ClusterId, ClusterMember, Directory, DirectoryVersion, SignedDirectory, signing_input,
    vote_bytes,
};
use super::election::Term;
use super::friends::FriendMessage;
use super::message::{Applicant, ClusterMessage, KeyLookup};
use interbot::crypto::{CryptoProvider, Random, RustCrypto, seal};
use interbot::wire::CborWriter;
use interbot::{BotId, CommunityId, Identity};
use interbot_testkit::vectors::{check, hex};

/// Returns the id of the key whose seed is 32 times the byte `number`.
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
    let address = "192.0.2.4:7700".parse().expect("an address");
    let mut lookup = KeyLookup::new(key(4), address, [5; 16], &directory().members[0].handle())
        .expect("a handle");
    lookup.signature = sign(4, "inquiry", &lookup.to_bytes());
    lookup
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
    let text = [&key(4).as_bytes()[..], &call.to_bytes()].concat();
    let signature = sign(4, "letter", &[key(1).as_bytes(), &text[..]].concat());
    let text = [&text[..], &signature].concat();
    let sealed = seal(
        &RustCrypto,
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
        ("ROOM", M::Availability(joining.clone())),
        (
            "ENTRY",
            M::Referral {
                applicant: applicant.clone(),
                controller: key(2),
                entry_points: directory().members,
            },
        ),
        (
            "ENTRY: no room",
            M::Referral {
                applicant,
                controller: key(2),
                entry_points: Vec::new(),
            },
        ),
        ("EXPECT", M::Expect(joining)),
        (
            "STATUS: it came",
            M::JoinStatus {
                applicant: key(4),
                controller: key(2),
                signature: Some(arrival),
            },
        ),
        (
            "STATUS: it does not come",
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
            "DIRECTORY of a founder",
            M::Directory(sign_directory(directory(), false).into()),
        ),
        ("RENEW", M::Renew { version, round: 7 }),
        (
            "HELD",
            M::Ack {
                version,
                digest: sign_directory(directory(), true).digest(),
                round: 7,
            },
        ),
        (
            "STAND",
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
        ("LATER", M::StaleTerm { term: Term(4) }),
        (
            "CONTROLLERS",
            M::Controllers([member(5, "192.0.2.5:7700", "")].into()),
        ),
        (
            "PARCEL with a call",
            M::Sealed {
                to: key(1),
                sealed: sealed.into(),
            },
        ),
        ("INQUIRY", M::Lookup(lookup())),
        ("POLL", M::Poll(lookup(), poll_signature)),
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
    let directory_with = |change: &dyn Fn(&mut Directory)| {
        let mut directory = directory();
        change(&mut directory);
        ClusterMessage::Directory(sign_directory(directory, false).into()).encode()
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
            "DIRECTORY with a member twice",
            directory_with(&|changed| changed.members.push(changed.members[0].clone())),
        ),
        (
            "DIRECTORY of a controller that is no member",
            directory_with(&|changed| changed.controller = key(7)),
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
