//! What is promised of networks in their full size. `cargo test --all-features --lib -- --include-ignored --nocapture cluster::tests::figures`
//! prints the manual's figures.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use std::println;

use super::SECOND;
use super::world::{ClusterWorld, LATENCY};
use crate::directory::SignedDirectory;
use crate::{ClusterEvent, ClusterId, ClusterMember, Directory, Edition, Term};

const CLUSTER: usize = 32;
const ROOM: u8 = 81;
const PARCEL: u8 = 92;
const TOLD: u8 = 62;

/// So many bots in clusters of 32, of which the last has room for one more. If it is not whole, only the first and the last cluster have their
/// members, and the others a controller alone: no member of theirs hears of what is measured.
fn network(bots: usize, is_whole: bool) -> ClusterWorld {
    let (mut world, clusters) = (ClusterWorld::new(30 * SECOND), bots.div_ceil(CLUSTER));
    world.is_checked = false;
    for number in 0..clusters {
        let is_whole = is_whole || number == 0 || number + 1 == clusters;
        world.most_members = if is_whole { CLUSTER } else { 1 };
        let size = world.most_members.min(bots - number * CLUSTER);
        let cluster: Vec<usize> = (0..size).map(|_| world.add()).collect();
        let member = |at: &usize| {
            let address = SocketAddr::new(world.bots[*at].ip, 7700);
            ClusterMember {
                key: world.id(*at),
                address,
                name: "bot".into(),
            }
        };
        let members: Vec<ClusterMember> = cluster.iter().map(member).collect();
        let (controller, backup) = (members[0].key, members.get(1).map(|member| member.key));
        let (cluster_id, edition) = (
            ClusterId((number as u128).to_be_bytes()),
            Edition {
                term: Term(1),
                index: 1,
            },
        );
        let directory = Directory {
            cluster: cluster_id,
            edition,
            controller,
            backup,
            members,
        };
        let list = world.with(cluster[0], |it, _| {
            SignedDirectory::new(directory, Vec::new(), |bytes| it.sign("directory", bytes))
        });
        for at in &cluster {
            let address = SocketAddr::new(world.bots[*at].ip, 7700);
            world.with(*at, |it, now| {
                it.address = Some(address);
                it.sit_down(list.clone(), *at == cluster[0]);
                it.handle_tick(now);
            });
        }
    }
    // All links are open after the first round, and all have a lease after the second.
    world.run(11 * SECOND);
    assert_eq!(world.acting().len(), clusters);
    world
}

/// Messages of one kind that arrived lately.
fn count(world: &ClusterWorld, kind: u8) -> usize {
    world.traffic.get(&kind).map_or(0, |(count, _)| *count)
}

/// How many round trips a newcomer takes in a network of so many bots, and how many messages a call for each controller.
fn measure(bots: usize, is_whole: bool) -> (f64, f64) {
    let (mut world, clusters) = (network(bots, is_whole), bots.div_ceil(CLUSTER));
    let (ann, bob) = (3, world.bots.len() - 1);
    let newcomer = world.add();
    world.join(newcomer);
    world.traffic.clear();
    let took = world
        .until(SECOND, |world| world.directory(newcomer).is_some())
        .expect("there is room");
    // Two handshakes of two round trips are in it.
    let trips = took.as_secs_f64() / (2 * LATENCY).as_secs_f64() - 4.0;
    println!(
        "{bots} bots in {clusters} clusters. A newcomer is in after {trips:.1} round trips and two handshakes"
    );
    assert_eq!(count(&world, ROOM), clusters);

    let friend = world.id(bob);
    for (one, other) in [(ann, bob), (bob, ann)] {
        let friend = world.id(other);
        world
            .with(one, |cluster, now| cluster.befriend(now, friend))
            .expect("there is room");
    }
    let mut copies = 0.0;
    // The first ones make the tree.
    for round in 0..4 {
        world.traffic.clear();
        world
            .with(ann, |cluster, now| cluster.call(now, friend))
            .expect("a friend");
        let event = ClusterEvent::Reached {
            friend,
            is_direct: true,
        };
        let took = world
            .until(SECOND, |world| world.bots[ann].events.contains(&event))
            .expect("it comes");
        world.run(SECOND / 2);
        let names = count(&world, TOLD) as f64 / clusters as f64;
        copies = count(&world, PARCEL) as f64 / clusters as f64;
        println!(
            "  call {round}: {copies:.2} copies and {names:.2} lists of names for each controller, {took:?}"
        );
        world.with(ann, |cluster, _| cluster.lose_call(friend));
        world.bots[ann].events.clear();
        world.run(SECOND / 2);
    }
    (trips, copies)
}

#[test]
fn ten_thousand_bots_join_and_call_for_the_promised_price() {
    let (trips, copies) = measure(10_000, false);
    assert!(
        trips <= 4.0 && copies <= 1.1,
        "{trips} round trips, {copies} copies"
    );
}

#[test]
fn a_member_of_a_full_cluster_pays_for_the_lease_twelve_messages_a_minute() {
    let mut world = network(CLUSTER, true);
    world.traffic.clear();
    world.run(600 * SECOND);
    let (count, bytes) = world
        .traffic
        .values()
        .fold((0, 0), |all, one| (all.0 + one.0, all.1 + one.1));
    // A record takes 22 bytes more than its message.
    let each = |sum: usize| sum / 10 / (CLUSTER - 1);
    println!(
        "{} messages and {} bytes a minute for each member",
        each(count),
        each(bytes + 22 * count)
    );
    assert_eq!(each(count), 12);
    assert!(each(bytes + 22 * count) < 1_000);
}

#[test]
fn another_controller_leads_in_the_promised_time() {
    for (lease, most) in [(30 * SECOND, 33 * SECOND), (2 * SECOND, 4 * SECOND)] {
        let mut world = ClusterWorld::new(lease);
        world.village(5);
        let take_over = |moment: u32| {
            // The last one comes back, and the next one dies at another moment between two rounds.
            world.run(2 * lease + lease / 3 * moment / 100);
            let old = world.acting()[0];
            world.kill(old);
            let took = world
                .until(2 * lease, |world| !world.acting().is_empty())
                .expect("somebody leads");
            world.start(old);
            took
        };
        let mut times: Vec<Duration> = (0..100).map(take_over).collect();
        times.sort();
        println!(
            "take-over with a lease of {lease:?}: median {:?}, 99 of 100 {:?}",
            times[49], times[98]
        );
        assert!(times[98] <= most);
    }
}

#[test]
#[ignore = "a quarter of a minute: it prints the manual's other figures"]
fn figures_of_clusters() {
    [100, 1_000, 10_000]
        .into_iter()
        .for_each(|bots| _ = measure(bots, true));
}
