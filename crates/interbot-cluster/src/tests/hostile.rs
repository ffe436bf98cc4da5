//! What hostile bots try: floods, forged lists, and controllers that lie.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};

use alloc::string::ToString;
use alloc::vec::Vec;

use super::SECOND;
use super::world::{ClusterWorld, RELAY};
use crate::directory::{ClusterMember, Edition, SignedDirectory, signed};
use crate::links::LinkErrand;
use crate::message::{ClusterMessage, Inquiry, Newcomer};
use crate::{ClusterEvent, Term};
use interbot::crypto::{Crypto, Pure};
use interbot::protocol::link::{Code, Fault};
use interbot::{BotId, Identity};

const ROOM: u8 = 81;
const EXPECT: u8 = 83;

fn stranger(number: u32) -> (BotId, IpAddr) {
    let mut seed = [9; 32];
    seed[..4].copy_from_slice(&number.to_be_bytes());
    (
        Identity::from_seed(seed).id(),
        IpAddr::V4(Ipv4Addr::from(0xc000_0000 + 256 * number)),
    )
}

/// A relay's question about somebody.
fn room(key: BotId, ip: IpAddr) -> bytes::Bytes {
    let entry = ClusterMember {
        key,
        address: SocketAddr::new(ip, 1),
        name: "x".into(),
    };
    ClusterMessage::Room(Newcomer {
        entry,
        nonce: [3; 16],
    })
    .encode()
}

#[test]
fn join_requests_without_end_cost_the_relay_little() {
    let mut world = ClusterWorld::new(30 * SECOND);
    let all = world.village(3);
    // From one address.
    let (_, ip) = stranger(0);
    let taken = (0..50)
        .filter(|number| world.knock_at(RELAY, stranger(*number).0, ip, &[]).is_ok())
        .count();
    assert_eq!(taken, 8);
    // From many.
    world.traffic.clear();
    for number in 0..1_000 {
        let (key, ip) = stranger(number);
        if let Ok(link) = world.knock_at(RELAY, key, ip, &[]) {
            let join = ClusterMessage::Join {
                port: 1,
                name: "x".into(),
                nonce: [3; 16],
            }
            .encode();
            world
                .with(RELAY, |cluster, now| {
                    cluster.handle_message(now, link, &join)
                })
                .expect("a good message");
        }
    }
    let relay = world.bots[RELAY].cluster.as_ref().expect("it runs");
    // Seven keys came twice, and have one link.
    assert_eq!(relay.links_of(LinkErrand::Applicant).len(), 512 - 7);
    world.run(SECOND);
    // The first eight did not say that they want to join.
    assert_eq!(world.traffic[&ROOM].0, 504);
    let seat = world.bots[all[0]]
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.seat.as_ref())
        .expect("a cluster");
    assert_eq!(seat.expected.len(), 64);
    // Whoever asks and does not come keeps nobody out for longer than the relay is busy.
    world.run(16 * SECOND);
    let newcomer = world.settle();
    assert_eq!(
        world
            .directory(newcomer)
            .expect("there is room")
            .members
            .len(),
        4
    );
}

#[test]
fn a_few_addresses_keep_no_newcomer_out() {
    let mut world = ClusterWorld::new(30 * SECOND);
    world.village(3);
    world.traffic.clear();
    let newcomer = world.add();
    world.join(newcomer);
    world.run(SECOND / 200);
    let join = ClusterMessage::Join {
        port: 1,
        name: "x".into(),
        nonce: [3; 16],
    }
    .encode();
    // 64 keys at 16 addresses ask again as soon as they have an answer.
    let mut links = [None; 64];
    for _ in 0..100 {
        for (number, link) in (0..).zip(&mut links) {
            let knock = world.knock_at(RELAY, stranger(number).0, stranger(number % 16).1, &[]);
            *link = knock.ok().or(*link);
            if let Some(link) = *link {
                world
                    .with(RELAY, |cluster, now| {
                        cluster.handle_message(now, link, &join)
                    })
                    .expect("a good message");
            }
        }
        world.run(SECOND / 100);
    }
    assert!(world.directory(newcomer).is_some());
    assert!(
        world.traffic[&ROOM].0 <= 16 * 8 + 1,
        "{:?}",
        world.traffic[&ROOM]
    );
}

#[test]
fn c8_and_c16_a_relay_that_lies_fills_nobodys_memory_and_admits_nobody() {
    let mut world = ClusterWorld::new(30 * SECOND);
    let all = world.village(5);
    let (relay, controller) = (world.id(RELAY), world.controller(all[0]));
    let link = world.bots[controller]
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.link_with(&relay, LinkErrand::Relay));
    world.traffic.clear();
    for number in 0..3_000 {
        let (key, ip) = stranger(number);
        let room = room(key, ip);
        world
            .with(controller, |cluster, now| {
                cluster.handle_message(now, link.expect("a link"), &room)
            })
            .expect("good");
    }
    world.run(SECOND);
    for bot in &all {
        let seat = world.bots[*bot]
            .cluster
            .as_ref()
            .and_then(|cluster| cluster.seat.as_ref())
            .expect("a cluster");
        assert!(seat.expected.len() <= 64 && seat.list.directory.members.len() == 5);
    }
    assert_eq!(
        world.traffic[&EXPECT].0,
        4 * 2_000,
        "it is heard so often, and told to four members"
    );
}

#[test]
fn a_controller_of_others_lets_nobody_in() {
    let mut world = ClusterWorld::new(30 * SECOND);
    let all = world.village(5);
    let (relay, controller) = (world.id(RELAY), world.controller(all[0]));
    let newcomer = Identity::from_seed([3; 32]);
    let (key, to, network) = (
        newcomer.id(),
        world.id(controller),
        world.bots[controller].config.network,
    );
    // The relay lies, and works together with somebody who says that it leads.
    let link = world.bots[controller]
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.link_with(&relay, LinkErrand::Relay));
    let room = room(key, stranger(2).1);
    world
        .with(controller, |cluster, now| {
            cluster.handle_message(now, link.expect("a link"), &room)
        })
        .expect("good");
    let arrival = signed(
        "arrival",
        &network,
        &[&[3; 16][..], to.as_bytes(), key.as_bytes()].concat(),
    );
    let signature = Some(Pure.signer(newcomer.seed()).sign(&arrival));
    let (other, ip) = stranger(1);
    let link = world
        .knock_at(controller, other, ip, &[0, 1])
        .expect("there is room");
    let status = ClusterMessage::Status {
        newcomer: key,
        controller: to,
        signature,
    }
    .encode();
    world
        .with(controller, |cluster, now| {
            cluster.handle_message(now, link, &status)
        })
        .expect("it is signed");
    world.run(SECOND);
    assert_eq!(world.directory(all[1]).expect("a cluster").members.len(), 5);
}

#[test]
fn one_address_gets_four_places_in_a_cluster() {
    let mut world = ClusterWorld::new(30 * SECOND);
    let all = world.village(3);
    for port in 1..=6 {
        let bot = world.add();
        (world.bots[bot].ip, world.bots[bot].config.port) = (stranger(1).1, port);
        world.start(bot);
        world.join(bot);
        world.run(2 * SECOND);
    }
    assert_eq!(
        world.directory(all[0]).expect("a cluster").members.len(),
        3 + 4
    );
}

#[test]
fn one_address_does_not_lead_all_clusters_nor_keep_a_controller_from_the_others() {
    let mut world = ClusterWorld::new(30 * SECOND);
    let all = world.village(3);
    let controller = world.controller(all[0]);
    let (key, ip) = stranger(0);
    for (at, most) in [(RELAY, 16), (controller, 4)] {
        let taken = (1..30)
            .filter(|number| world.knock_at(at, stranger(*number).0, ip, &[0, 1]).is_ok())
            .count();
        assert_eq!(taken, most);
    }
    let other = ClusterMember {
        key,
        address: SocketAddr::new(ip, 1),
        name: "x".into(),
    };
    world.with(controller, |cluster, now| {
        cluster.learn_controllers([other].into());
        cluster.handle_tick(now);
    });
    let links = &world.bots[controller]
        .cluster
        .as_ref()
        .expect("it runs")
        .links;
    assert!(
        links
            .values()
            .any(|bond| bond.peer == key && bond.is_dialled)
    );
}

#[test]
fn nobody_lets_a_newcomer_into_a_list_of_strangers() {
    let mut world = ClusterWorld::new(30 * SECOND);
    let all = world.village(5);
    let newcomer = world.add();
    world.join(newcomer);
    let entrance = |world: &ClusterWorld| {
        let cluster = world.bots[newcomer].cluster.as_ref()?;
        cluster
            .links
            .iter()
            .find(|(_, bond)| bond.errand == LinkErrand::Entrance && bond.is_open)
            .map(|(link, _)| *link)
    };
    world
        .until(5 * SECOND, |world| entrance(world).is_some())
        .expect("somebody lets it in");
    let link = entrance(&world).expect("it is open");
    // Whoever lets it in has a list of its own.
    let liar = &world.bots[all[4]];
    let mut list = world.directory(all[4]).cloned().expect("a cluster");
    let (own, network) = (liar.identity.id(), liar.config.network);
    list.members = [own, world.id(newcomer)]
        .map(|key| {
            list.get(&key).cloned().unwrap_or(ClusterMember {
                key,
                ..list.members[0].clone()
            })
        })
        .into();
    (list.controller, list.backup) = (own, None);
    let signer = Pure.signer(liar.identity.seed());
    let list = SignedDirectory::new(list, Vec::new(), |bytes| {
        signer.sign(&signed("directory", &network, bytes))
    });
    let message = ClusterMessage::Directory(list.into()).encode();
    world
        .with(newcomer, |cluster, now| {
            cluster.handle_message(now, link, &message)
        })
        .expect("it is signed");
    assert!(world.directory(newcomer).is_none());
    world.run(SECOND);
    assert_eq!(
        world.directory(newcomer).expect("it is in").members.len(),
        6
    );
}

/// The controller of a cluster of five, which signs what the test wants.
fn liar(world: &mut ClusterWorld) -> (Vec<usize>, usize) {
    let all = world.village(5);
    let controller = world.controller(all[0]);
    (all, controller)
}

fn is_convicted(world: &ClusterWorld, all: &[usize], controller: usize) -> bool {
    let event = ClusterEvent::Liar(world.id(controller));
    all.iter()
        .filter(|bot| **bot != controller)
        .all(|bot| world.bots[*bot].events.contains(&event))
}

#[test]
fn c28_a_controller_that_hands_out_another_address_is_found_out_and_replaced() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let (all, controller) = liar(&mut world);
    let asker = world.settle();
    let handle = world.directory(controller).expect("a cluster").members[2].handle();
    let it = &world.bots[asker];
    let (address, seed) = (SocketAddr::new(it.ip, 7700), it.identity.seed());
    let mut inquiry = Inquiry::new(it.identity.id(), address, [5; 16], &handle).expect("a handle");
    inquiry.signature =
        Pure.signer(seed)
            .sign(&signed("inquiry", &it.config.network, &inquiry.to_bytes()));
    inquiry.address.set_port(1);
    // One member is told the wrong address, and shows it to all.
    let victim = world.id(all
        .iter()
        .copied()
        .find(|bot| *bot != controller)
        .expect("several"));
    world.with(controller, |cluster, _| {
        let signature = cluster.sign("poll", &inquiry.handed_out());
        let link = cluster
            .link_with(&victim, LinkErrand::Member)
            .expect("a link");
        cluster.send(link, &ClusterMessage::Poll(inquiry, signature));
    });
    world.run(SECOND);
    assert!(is_convicted(&world, &all, controller));
    world.run(10 * SECOND);
    assert_ne!(world.acting(), [controller]);
    assert_eq!(world.acting().len(), 1);
    let new = world.acting()[0];
    assert!(
        world
            .directory(new)
            .expect("a cluster")
            .get(&world.id(controller))
            .is_none(),
        "it is put out"
    );
}

#[test]
fn c4_a_controller_that_shows_two_lists_is_found_out() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let (all, controller) = liar(&mut world);
    let backup = world.backup(controller);
    let victim = all
        .iter()
        .copied()
        .find(|bot| *bot != controller && *bot != backup)
        .expect("several");
    let key = world.id(victim);
    let mut list = world.directory(controller).cloned().expect("a cluster");
    list.edition.index += 1;
    world.with(controller, |cluster, _| {
        let sign = |cluster: &super::super::Cluster, list| {
            let list =
                SignedDirectory::new(list, Vec::new(), |bytes| cluster.sign("directory", bytes));
            ClusterMessage::Directory(list.into())
        };
        let mut other = list.clone();
        other.members[1].address.set_port(1);
        let (one, other) = (sign(cluster, list), sign(cluster, other));
        for (link, peer) in cluster.links_of(LinkErrand::Member) {
            cluster.send(link, if peer == key { &one } else { &other });
        }
    });
    world.run(SECOND);
    assert!(is_convicted(&world, &all, controller));
}

#[test]
fn an_honest_controller_is_convicted_by_nothing() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let (all, controller) = liar(&mut world);
    let list = world.bots[all[1]]
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.seat.as_ref())
        .expect("a cluster")
        .list
        .clone();
    let mut forged = list.clone();
    forged.directory.members.pop();
    let signer = Pure.signer(world.bots[all[1]].identity.seed());
    let forged = SignedDirectory::new(forged.directory, Vec::new(), |bytes| signer.sign(bytes));
    for lie in [[list.clone(), list.clone()], [list, forged]] {
        let lie = ClusterMessage::Lie(lie.into());
        world.with(all[1], |cluster, _| cluster.tell_members(&lie));
    }
    world.run(20 * SECOND);
    assert!(!is_convicted(&world, &all[2..3], controller));
    assert_eq!(world.acting(), [controller]);
}

#[test]
fn an_inquiry_that_its_sender_did_not_sign_is_not_handed_out() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let (all, controller) = liar(&mut world);
    let handle = world.directory(controller).expect("a cluster").members[2].handle();
    // One with a wrong signature, and one in the name of another.
    for (asker, flaw) in [(all[3], 1), (all[4], 0)] {
        let it = &world.bots[asker];
        let address = SocketAddr::new(it.ip, 7700);
        let mut inquiry =
            Inquiry::new(it.identity.id(), address, [5; 16], &handle).expect("a handle");
        let text = signed("inquiry", &it.config.network, &inquiry.to_bytes());
        inquiry.signature = Pure.signer(it.identity.seed()).sign(&text);
        inquiry.signature[0] ^= flaw;
        let note = ClusterMessage::Inquiry(inquiry);
        world.with(all[3], |cluster, _| cluster.tell_members(&note));
        world.run(2 * SECOND);
    }
    assert_eq!(world.bots[controller].faults, [Fault::BadSignature; 2]);
    assert!(!is_convicted(&world, &all[2..3], controller));
    assert_eq!(world.acting(), [controller]);
}

#[test]
fn a_member_that_claims_a_newer_list_keeps_nobody_out() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(5);
    world.with(all[4], |cluster, _| {
        cluster.seat.as_mut().expect("a cluster").stored.0.index = u32::MAX
    });
    world.run(2 * SECOND);
    let newcomer = world.settle();
    assert_eq!(
        world.directory(newcomer).expect("it is in").members.len(),
        6
    );
}

#[test]
fn what_is_no_message_or_not_for_this_link_closes_it() {
    let mut world = ClusterWorld::new(30 * SECOND);
    let all = world.village(3);
    let (key, ip) = stranger(1);
    let link = world.knock_at(RELAY, key, ip, &[]).expect("there is room");
    for bytes in [&b""[..], b"\x80", b"\x82\x18\x50\x00", b"\x82\x18\x60\x41x"] {
        let bytes = bytes::Bytes::copy_from_slice(bytes);
        let done = world.with(RELAY, |cluster, now| {
            cluster.handle_message(now, link, &bytes)
        });
        assert_eq!(done, Err(Fault::BadMessage), "{bytes:?}");
    }
    // A member may say anything at any time, and a forged word closes its link.
    let controller = world.controller(all[0]);
    let mut list = world.bots[all[2]]
        .cluster
        .as_ref()
        .and_then(|it| it.seat.as_ref())
        .expect("a cluster")
        .list
        .clone();
    list.signature[0] ^= 1;
    world.with(all[2], |cluster, _| {
        cluster.tell_members(&ClusterMessage::Directory(list.into()))
    });
    world.run(SECOND);
    assert_eq!(world.bots[controller].faults, [Fault::BadSignature]);
}

#[test]
fn a_term_far_ahead_is_not_followed() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(5);
    let controller = world.controller(all[0]);
    let before = world.directory(controller).expect("a cluster").edition;
    for term in [u64::MAX, before.term.0 + (1 << 20)].repeat(10) {
        let later = ClusterMessage::Later { term: Term(term) };
        let stand = ClusterMessage::Stand {
            term: Term(u64::MAX),
            edition: Edition {
                term: Term(u64::MAX),
                index: 0,
            },
        };
        world.with(all[3], |cluster, _| {
            [later, stand]
                .iter()
                .for_each(|message| cluster.tell_members(message))
        });
        world.run(SECOND);
    }
    world.run(5 * SECOND);
    assert_eq!(world.acting(), [controller]);
    assert_eq!(
        world.directory(controller).expect("a cluster").edition,
        before
    );
}

#[test]
fn one_member_makes_a_controller_stand_again_once_in_a_promise_at_most() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(5);
    let term = |world: &ClusterWorld| world.directory(all[0]).expect("a cluster").edition.term.0;
    let before = term(&world);
    for _ in 0..100 {
        let later = ClusterMessage::Later {
            term: Term(term(&world)),
        };
        world.with(all[3], |cluster, _| cluster.tell_members(&later));
        world.run(SECOND / 5);
    }
    assert!(term(&world) - before <= 10, "{}", term(&world));
}

#[test]
fn c12_a_place_is_worth_nothing_to_others_and_a_used_one_to_nobody() {
    let mut world = ClusterWorld::new(30 * SECOND);
    let all = world.village(4);
    let (newcomer, ip, controller) = (
        world.id(all[3]),
        world.bots[all[3]].ip,
        world.id(world.controller(all[0])),
    );
    let arrival = world.with(all[3], |cluster, _| cluster.arrival(&controller));
    // It is put out, and its old place does not let it in again.
    world.kill(all[3]);
    world.run(200 * SECOND);
    let left = world.directory(all[0]).expect("a cluster");
    assert!(
        left.get(&newcomer).is_none(),
        "{}",
        left.members.len().to_string()
    );
    assert_eq!(
        world.knock_at(all[1], newcomer, ip, &arrival),
        Err(Code::UnknownMember)
    );
}
