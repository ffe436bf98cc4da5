//! Tests of simulated attacks: message floods, forged member lists, and Byzantine bootstrap relays
//! and cluster controllers.

use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};

use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::link::{CloseCode, PeerError};
use interbot::{BotId, Identity};
use interbot_testkit::network::Simulation;

use super::SECOND;
use super::harness::{ClusterNetwork, RELAY};
use crate::directory::{ClusterMember, DirectoryVersion, SignedDirectory, signing_input};
use crate::links::LinkPurpose;
use crate::message::{Applicant, ClusterMessage, KeyLookup};
use crate::{ClusterEvent, Term};

const AVAILABILITY: u8 = 81;
const EXPECT: u8 = 83;

pub(super) fn outsider_identity(number: u32) -> Identity {
    let mut seed = [9; 32];
    seed[..4].copy_from_slice(&number.to_be_bytes());
    Identity::from_seed(seed)
}

/// Returns the key and the address of a bot that is not part of the simulated network.
pub(super) fn outsider(number: u32) -> (BotId, IpAddr) {
    (
        outsider_identity(number).id(),
        IpAddr::V4(Ipv4Addr::from(0xc000_0000 + 256 * number)),
    )
}

/// Encodes the relay's AVAILABILITY request, which asks a controller whether its cluster has room
/// for an applicant.
fn availability(key: BotId, ip: IpAddr) -> bytes::Bytes {
    let entry = ClusterMember {
        key,
        address: SocketAddr::new(ip, 1),
        name: "x".into(),
    };
    ClusterMessage::Availability(Applicant {
        member: entry,
        nonce: [3; 16],
    })
    .encode()
}

#[test]
fn join_request_flood_is_bounded_at_relay() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(3);
    // Flood from one address.
    let (_, ip) = outsider(0);
    let accepted = (0..50)
        .filter(|number| net.connect_as(RELAY, outsider(*number).0, ip, &[]).is_ok())
        .count();
    assert_eq!(accepted, 8);
    // Flood from many addresses.
    net.traffic.clear();
    for number in 0..1_000 {
        let (key, ip) = outsider(number);
        if let Ok(link) = net.connect_as(RELAY, key, ip, &[]) {
            let join = ClusterMessage::Join {
                port: 1,
                name: "x".into(),
                nonce: [3; 16],
            }
            .encode();
            net.with(RELAY, |cluster, now| {
                cluster.handle_message(now, link, &join)
            })
            .expect("the message is valid");
        }
    }
    let relay = net.cluster(RELAY);
    // Seven keys connected twice, and have one link each.
    assert_eq!(relay.links_of(LinkPurpose::JoinRequest).len(), 512 - 7);
    net.run_for(SECOND);
    // The first eight connections did not send JOIN.
    assert_eq!(net.traffic[&AVAILABILITY].0, 504);
    let membership = net.membership(members[0]).expect("the bot is in a cluster");
    assert_eq!(membership.expected.len(), 64);
    // Once the relay's rate limit has recovered, the absent applicants do not block a real one.
    net.run_for(16 * SECOND);
    let applicant = net.add_member();
    assert_eq!(
        net.directory(applicant)
            .expect("the applicant has joined")
            .members
            .len(),
        4
    );
}

#[test]
fn join_flood_from_few_addresses_does_not_block_applicant() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    net.add_members(3);
    net.traffic.clear();
    let applicant = net.add();
    net.join(applicant);
    net.run_for(SECOND / 200);
    let join = ClusterMessage::Join {
        port: 1,
        name: "x".into(),
        nonce: [3; 16],
    }
    .encode();
    // 64 keys at 16 addresses reconnect as soon as they get a response.
    let mut links = [None; 64];
    for _ in 0..100 {
        for (number, link) in (0..).zip(&mut links) {
            let attempt = net.connect_as(RELAY, outsider(number).0, outsider(number % 16).1, &[]);
            *link = attempt.ok().or(*link);
            if let Some(link) = *link {
                net.with(RELAY, |cluster, now| {
                    cluster.handle_message(now, link, &join)
                })
                .expect("the message is valid");
            }
        }
        net.run_for(SECOND / 100);
    }
    assert!(net.directory(applicant).is_some());
    assert!(
        net.traffic[&AVAILABILITY].0 <= 16 * 8 + 1,
        "{:?}",
        net.traffic[&AVAILABILITY]
    );
}

#[test]
fn byzantine_relay_cannot_exhaust_memory_or_admit_members() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(5);
    let (relay, controller) = (net.id(RELAY), net.controller(members[0]));
    let link = net
        .cluster(controller)
        .link_with(&relay, LinkPurpose::Relay);
    net.traffic.clear();
    for number in 0..3_000 {
        let (key, ip) = outsider(number);
        let request = availability(key, ip);
        net.with(controller, |cluster, now| {
            cluster.handle_message(now, link.expect("the link is open"), &request)
        })
        .expect("the message is valid");
    }
    net.run_for(SECOND);
    for bot in &members {
        let membership = net.membership(*bot).expect("the bot is in a cluster");
        assert!(membership.expected.len() <= 64 && membership.signed.directory.members.len() == 5);
    }
    assert_eq!(
        net.traffic[&EXPECT].0,
        4 * 2_000,
        "a burst of 2,000 requests is accepted, and each is announced to four members"
    );
}

#[test]
fn controller_cannot_admit_bot_to_another_cluster() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(5);
    let (relay, controller) = (net.id(RELAY), net.controller(members[0]));
    let applicant = Identity::from_seed([3; 32]);
    let (key, to, network) = (
        applicant.id(),
        net.id(controller),
        net.bots[controller].config.network,
    );
    // A Byzantine relay colludes with a bot that claims to be a controller.
    let link = net
        .cluster(controller)
        .link_with(&relay, LinkPurpose::Relay);
    let request = availability(key, outsider(2).1);
    net.with(controller, |cluster, now| {
        cluster.handle_message(now, link.expect("the link is open"), &request)
    })
    .expect("the message is valid");
    let arrival = signing_input(
        "arrival",
        &network,
        &[&[3; 16][..], to.as_bytes(), key.as_bytes()].concat(),
    );
    let signature = Some(RustCrypto.signer(applicant.seed()).sign(&arrival));
    let (other, ip) = outsider(1);
    let link = net
        .connect_as(controller, other, ip, &[0, 1])
        .expect("the link is accepted");
    let status = ClusterMessage::JoinStatus {
        applicant: key,
        controller: to,
        signature,
    }
    .encode();
    net.with(controller, |cluster, now| {
        cluster.handle_message(now, link, &status)
    })
    .expect("the signature is valid");
    net.run_for(SECOND);
    assert_eq!(
        net.directory(members[1])
            .expect("the bot is in a cluster")
            .members
            .len(),
        5
    );
}

#[test]
fn cluster_admits_at_most_four_members_per_ip_address() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(3);
    for port in 1..=6 {
        let bot = net.add();
        (net.bots[bot].ip, net.bots[bot].config.port) = (outsider(1).1, port);
        net.start(bot);
        net.join(bot);
        net.run_for(2 * SECOND);
    }
    assert_eq!(
        net.directory(members[0])
            .expect("the bot is in a cluster")
            .members
            .len(),
        3 + 4
    );
}

#[test]
fn links_from_other_cluster_controllers_are_limited_per_ip_address() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(3);
    let controller = net.controller(members[0]);
    let (key, ip) = outsider(0);
    for (index, max) in [(RELAY, 16), (controller, 4)] {
        let accepted = (1..30)
            .filter(|number| {
                net.connect_as(index, outsider(*number).0, ip, &[0, 1])
                    .is_ok()
            })
            .count();
        assert_eq!(accepted, max);
    }
    let other = ClusterMember {
        key,
        address: SocketAddr::new(ip, 1),
        name: "x".into(),
    };
    net.with(controller, |cluster, now| {
        cluster.handle_controllers([other].into());
        cluster.handle_timeout(now);
    });
    let links = &net.cluster(controller).links;
    assert!(
        links
            .values()
            .any(|link_state| link_state.peer == key && link_state.is_dialled)
    );
}

#[test]
fn applicant_ignores_member_list_not_signed_by_controller() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(5);
    let applicant = net.add();
    net.join(applicant);
    let entry_point = |net: &ClusterNetwork| {
        let cluster = net.bots[applicant].cluster.as_ref()?;
        cluster
            .links
            .iter()
            .find(|(_, link_state)| {
                link_state.purpose == LinkPurpose::EntryPoint && link_state.is_open
            })
            .map(|(link, _)| *link)
    };
    net.run_until(5 * SECOND, |net| entry_point(net).is_some())
        .expect("the applicant is referred to an entry point");
    let link = entry_point(&net).expect("the link is open");
    // A member forges a directory that names it as the controller.
    let byzantine = &net.bots[members[4]];
    let mut forged = net
        .directory(members[4])
        .cloned()
        .expect("the bot is in a cluster");
    let (own_id, network) = (byzantine.identity.id(), byzantine.config.network);
    forged.members = [own_id, net.id(applicant)]
        .map(|key| {
            forged.get(&key).cloned().unwrap_or(ClusterMember {
                key,
                ..forged.members[0].clone()
            })
        })
        .into();
    (forged.controller, forged.backup) = (own_id, None);
    let signer = RustCrypto.signer(byzantine.identity.seed());
    let forged = SignedDirectory::new(forged, Vec::new(), |bytes| {
        signer.sign(&signing_input("directory", &network, bytes))
    });
    let message = ClusterMessage::Directory(forged.into()).encode();
    net.with(applicant, |cluster, now| {
        cluster.handle_message(now, link, &message)
    })
    .expect("the signature is valid");
    assert!(net.directory(applicant).is_none());
    net.run_for(SECOND);
    assert_eq!(
        net.directory(applicant)
            .expect("the applicant has joined")
            .members
            .len(),
        6
    );
}

/// Builds a simulated cluster of five bots, and returns the indices of its members and of its
/// controller.
fn cluster_of_five(net: &mut ClusterNetwork) -> (Vec<usize>, usize) {
    let members = net.add_members(5);
    let controller = net.controller(members[0]);
    (members, controller)
}

fn is_convicted(net: &ClusterNetwork, members: &[usize], controller: usize) -> bool {
    let event = ClusterEvent::ControllerMisbehaved(net.id(controller));
    members
        .iter()
        .filter(|bot| **bot != controller)
        .all(|bot| net.bots[*bot].events.contains(&event))
}

#[test]
fn controller_that_alters_key_lookup_is_detected_and_removed() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let (members, controller) = cluster_of_five(&mut net);
    let requester = net.add_member();
    let handle = net
        .directory(controller)
        .expect("the bot is in a cluster")
        .members[2]
        .handle();
    let bot = &net.bots[requester];
    let (address, seed) = (SocketAddr::new(bot.ip, 7700), bot.identity.seed());
    let mut lookup =
        KeyLookup::new(bot.identity.id(), address, [5; 16], &handle).expect("the handle is valid");
    lookup.signature = RustCrypto.signer(seed).sign(&signing_input(
        "lookup",
        &bot.config.network,
        &lookup.to_bytes(),
    ));
    lookup.address.set_port(1);
    // One member receives the altered address, and forwards the proof to the others.
    let victim = net.id(members
        .iter()
        .copied()
        .find(|bot| *bot != controller)
        .expect("the cluster has other members"));
    net.with(controller, |cluster, _| {
        let signature = cluster.sign("poll", &lookup.poll_bytes());
        let link = cluster
            .link_with(&victim, LinkPurpose::Member)
            .expect("the link is open");
        cluster.send(link, &ClusterMessage::Poll(lookup, signature));
    });
    net.run_for(SECOND);
    assert!(is_convicted(&net, &members, controller));
    net.run_for(10 * SECOND);
    let new = net.controller(requester);
    assert_ne!(new, controller);
    assert!(net.lease_holders().contains(&new));
    assert!(
        net.directory(new)
            .expect("the bot is in a cluster")
            .get(&net.id(controller))
            .is_none(),
        "the convicted controller is removed"
    );
}

#[test]
fn controller_that_signs_conflicting_member_lists_is_detected() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let (members, controller) = cluster_of_five(&mut net);
    let backup = net.backup(controller);
    let victim = members
        .iter()
        .copied()
        .find(|bot| *bot != controller && *bot != backup)
        .expect("the cluster has other members");
    let key = net.id(victim);
    let mut next = net
        .directory(controller)
        .cloned()
        .expect("the bot is in a cluster");
    next.version.index += 1;
    net.with(controller, |cluster, _| {
        let sign = |directory| {
            let signed = SignedDirectory::new(directory, Vec::new(), |bytes| {
                cluster.sign("directory", bytes)
            });
            ClusterMessage::Directory(signed.into())
        };
        let mut other = next.clone();
        other.members[1].address.set_port(1);
        let (one, other) = (sign(next), sign(other));
        for (link, peer) in cluster.links_of(LinkPurpose::Member) {
            cluster.send(link, if peer == key { &one } else { &other });
        }
    });
    net.run_for(SECOND);
    assert!(is_convicted(&net, &members, controller));
}

#[test]
fn controller_that_changes_more_than_one_member_per_version_is_detected() {
    for (steps, is_allowed) in [(1, false), (2, false), (3, true)] {
        let mut net = ClusterNetwork::new(30 * SECOND);
        let (members, controller) = cluster_of_five(&mut net);
        let before = net.directory(controller).cloned();

        // Change one member, and add two.
        let mut next = before.clone().expect("the bot is in a cluster");
        next.version.index += steps;
        next.members[4].address.set_port(1);
        for (key, ip) in [outsider(0), outsider(1)] {
            let address = SocketAddr::new(ip, 1);
            let name = "x".into();
            next.members.push(ClusterMember { key, address, name });
        }

        // Only the backup gets the directory. The others need its proof.
        let backup = net.backup(controller);
        let key = net.id(backup);
        net.with(controller, |cluster, _| {
            let sign = |bytes: &[u8]| cluster.sign("directory", bytes);
            let signed = SignedDirectory::new(next.clone(), Vec::new(), sign);
            cluster.send_to_member(&key, &ClusterMessage::Directory(signed.into()))
        });
        net.run_for(SECOND);

        let expected = if is_allowed { Some(next) } else { before };
        assert_eq!(net.directory(backup), expected.as_ref());
        assert_eq!(is_convicted(&net, &members, controller), !is_allowed);
    }
}

#[test]
fn invalid_equivocation_proof_is_ignored() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let (members, controller) = cluster_of_five(&mut net);
    let signed_directory = net
        .membership(members[1])
        .expect("the bot is in a cluster")
        .signed
        .clone();
    let mut forged = signed_directory.clone();
    forged.directory.members.pop();
    let signer = RustCrypto.signer(net.bots[members[1]].identity.seed());
    let forged = SignedDirectory::new(forged.directory, Vec::new(), |bytes| signer.sign(bytes));
    for proof in [
        [signed_directory.clone(), signed_directory.clone()],
        [signed_directory, forged],
    ] {
        let proof = ClusterMessage::Equivocation(proof.into());
        net.with(members[1], |cluster, _| cluster.send_to_members(&proof));
    }
    net.run_for(20 * SECOND);
    assert!(!is_convicted(&net, &members[2..3], controller));
    assert_eq!(net.lease_holders(), [controller]);
}

#[test]
fn key_lookup_not_signed_by_sender_closes_link() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let (members, controller) = cluster_of_five(&mut net);
    let handle = net
        .directory(controller)
        .expect("the bot is in a cluster")
        .members[2]
        .handle();
    // One lookup has an invalid signature, and one is validly signed by another member.
    for (requester, flaw) in [(members[3], 1), (members[4], 0)] {
        let bot = &net.bots[requester];
        let address = SocketAddr::new(bot.ip, 7700);
        let mut lookup = KeyLookup::new(bot.identity.id(), address, [5; 16], &handle)
            .expect("the handle is valid");
        let text = signing_input("lookup", &bot.config.network, &lookup.to_bytes());
        lookup.signature = RustCrypto.signer(bot.identity.seed()).sign(&text);
        lookup.signature[0] ^= flaw;
        let message = ClusterMessage::Lookup(lookup);
        net.with(members[3], |cluster, _| cluster.send_to_members(&message));
        net.run_for(2 * SECOND);
    }
    assert_eq!(net.bots[controller].faults, [PeerError::BadSignature; 2]);
    assert!(!is_convicted(&net, &members[2..3], controller));
    assert_eq!(net.lease_holders(), [controller]);
}

#[test]
fn ack_of_future_member_list_version_does_not_block_admission() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(5);
    net.with(members[4], |cluster, _| {
        let membership = cluster
            .membership
            .as_mut()
            .expect("the bot is in a cluster");
        membership.stored.0.index = u32::MAX;
    });
    net.run_for(2 * SECOND);
    let applicant = net.add_member();
    assert_eq!(
        net.directory(applicant)
            .expect("the applicant has joined")
            .members
            .len(),
        6
    );
}

#[test]
fn malformed_or_forged_message_closes_link() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(3);
    let (key, ip) = outsider(1);
    let link = net
        .connect_as(RELAY, key, ip, &[])
        .expect("the link is accepted");
    for bytes in [&b""[..], b"\x80", b"\x82\x18\x50\x00", b"\x82\x18\x60\x41x"] {
        let bytes = bytes::Bytes::copy_from_slice(bytes);
        let result = net.with(RELAY, |cluster, now| {
            cluster.handle_message(now, link, &bytes)
        });
        assert_eq!(result, Err(PeerError::BadMessage), "{bytes:?}");
    }
    // A member may send any message at any time, but an invalid signature closes its link.
    let controller = net.controller(members[0]);
    let mut signed_directory = net
        .membership(members[2])
        .expect("the bot is in a cluster")
        .signed
        .clone();
    signed_directory.signature[0] ^= 1;
    net.with(members[2], |cluster, _| {
        cluster.send_to_members(&ClusterMessage::Directory(signed_directory.into()))
    });
    net.run_for(SECOND);
    assert_eq!(net.bots[controller].faults, [PeerError::BadSignature]);
}

#[test]
fn election_term_far_ahead_is_ignored() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(5);
    let controller = net.controller(members[0]);
    let before = net
        .directory(controller)
        .expect("the bot is in a cluster")
        .version;
    for term in [u64::MAX, before.term.0 + (1 << 20)].repeat(10) {
        let stale_term = ClusterMessage::StaleTerm { term: Term(term) };
        let request_vote = ClusterMessage::RequestVote {
            term: Term(u64::MAX),
            version: DirectoryVersion {
                term: Term(u64::MAX),
                index: 0,
            },
        };
        net.with(members[3], |cluster, _| {
            cluster.send_to_members(&stale_term);
            cluster.send_to_members(&request_vote);
        });
        net.run_for(SECOND);
    }
    net.run_for(5 * SECOND);
    assert_eq!(net.lease_holders(), [controller]);
    assert_eq!(
        net.directory(controller)
            .expect("the bot is in a cluster")
            .version,
        before
    );
}

#[test]
fn stale_term_message_flood_causes_at_most_one_election_per_lease() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(5);
    let term = |net: &ClusterNetwork| {
        net.directory(members[0])
            .expect("the bot is in a cluster")
            .version
            .term
            .0
    };
    let before = term(&net);
    for _ in 0..100 {
        let stale_term = ClusterMessage::StaleTerm {
            term: Term(term(&net)),
        };
        net.with(members[3], |cluster, _| {
            cluster.send_to_members(&stale_term)
        });
        net.run_for(SECOND / 5);
    }
    assert!(term(&net) - before <= 10, "{}", term(&net));
}

#[test]
fn removed_member_cannot_rejoin_by_replaying_its_join_signature() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(4);
    let (applicant, ip, controller) = (
        net.id(members[3]),
        net.bots[members[3]].ip,
        net.id(net.controller(members[0])),
    );
    let arrival = net.with(members[3], |cluster, _| cluster.sign_arrival(&controller));
    // After its removal, the old arrival signature does not admit it again.
    net.crash(members[3]);
    net.run_for(200 * SECOND);
    let directory = net.directory(members[0]).expect("the bot is in a cluster");
    assert!(directory.get(&applicant).is_none(), "{directory:?}");
    assert_eq!(
        net.connect_as(members[1], applicant, ip, &arrival),
        Err(CloseCode::UnknownMember)
    );
}

#[test]
fn change_of_address_does_not_bypass_the_limit_per_ip_address() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(8);
    let (controller, backup) = (net.controller(members[0]), net.backup(members[0]));
    let ip = IpAddr::from([93, 184, 216, 34]);
    for bot in members
        .into_iter()
        .filter(|bot| ![controller, backup].contains(bot))
    {
        net.crash(bot);
        net.bots[bot].seen_from = Some(ip);
        net.start(bot);
        net.run_for(20 * SECOND);
    }
    let directory = net.directory(controller).expect("the bot is in a cluster");
    let moved = directory
        .members
        .iter()
        .filter(|member| member.address.ip() == ip);
    assert_eq!(moved.count(), 4);
}

#[test]
fn directories_of_a_convicted_controller_are_ignored() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let (members, controller) = cluster_of_five(&mut net);
    let member = net.backup(members[0]);
    let before = net
        .directory(member)
        .expect("the bot is in a cluster")
        .clone();
    let membership = net.cluster_mut(member).membership.as_mut();
    membership.expect("the bot is in a cluster").convicted = Some(before.controller);
    let mut next = before.clone();
    next.version.index += 1;
    net.with(controller, |cluster, _| {
        cluster.publish_directory(next, Vec::new())
    });
    net.run_for(SECOND);
    assert_ne!(net.directory(controller), Some(&before));
    assert_eq!(net.directory(member), Some(&before));
}

#[test]
fn controllers_listed_on_an_inbound_link_are_ignored() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let (_, controller) = cluster_of_five(&mut net);
    let ((peer, ip), (key, _)) = (outsider(0), outsider(1));
    let link = net
        .connect_as(controller, peer, ip, &[0, 1])
        .expect("there is room");
    let listed = ClusterMember {
        key,
        address: SocketAddr::new(ip, 1),
        name: "x".into(),
    };
    let message = ClusterMessage::Controllers([listed].into()).encode();
    net.with(controller, |cluster, now| {
        cluster.handle_message(now, link, &message)
    })
    .expect("the message is well formed");
    assert!(!net.cluster(controller).known_controllers.contains_key(&key));
}

#[test]
fn relay_that_is_listed_as_a_controller_is_not_dialled_again() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    net.max_members = 1;
    let stranger = net.add_member();
    let controller = net.add_member();
    let links = net.cluster(RELAY).links_of(LinkPurpose::Controller);

    let (key, address) = net.bots[stranger].config.relay.expect("it has a relay");
    let name = "x".into();
    let message = ClusterMessage::Controllers([ClusterMember { key, address, name }].into());
    net.with(stranger, |cluster, _| {
        for (link, _) in cluster.links_of(LinkPurpose::Controller) {
            cluster.send(link, &message);
        }
    });
    net.run_for(10 * SECOND);

    assert_eq!(net.cluster(controller).outbound_controller_links().len(), 1);
    assert_eq!(net.bots[RELAY].faults, []);
    assert_eq!(net.cluster(RELAY).links_of(LinkPurpose::Controller), links);
}

#[test]
fn controller_with_enough_links_and_a_full_list_links_to_each_new_successor() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    net.max_members = 1;
    let others = net.add_members(8);
    let controller = net.add_member();
    let established = net.cluster(controller).outbound_controller_links();
    assert_eq!(established.len(), 3);
    net.crash(RELAY);

    let entry = |(key, ip)| ClusterMember {
        key,
        address: SocketAddr::new(ip, 7700),
        name: "".into(),
    };
    net.with(controller, |cluster, _| {
        cluster.known_controllers.clear();
        cluster.handle_controllers((0..100).map(outsider).map(entry).collect());
    });

    for other in others {
        let key = net.id(other);
        let successor = entry((key, net.bots[other].ip));
        net.with(controller, |cluster, now| {
            cluster.handle_successors([successor].into());
            cluster.handle_timeout(now);
        });
        net.run_for(SECOND);

        let cluster = net.cluster(controller);
        assert!(cluster.link_with(&key, LinkPurpose::Controller).is_some());
        assert_eq!(cluster.outbound_controller_links().len(), 3);
        assert!(cluster.known_controllers.len() <= 64);

        // Anybody can become the successor, which must not cost the oldest links.
        assert_eq!(cluster.outbound_controller_links()[..2], established[..2]);
    }
}
