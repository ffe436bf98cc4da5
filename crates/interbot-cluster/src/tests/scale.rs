//! Tests that measure message counts and latencies in simulated networks of realistic size.
//!
//! To print the measurements, run:
//!
//! ```sh
//! cargo test -p interbot-cluster --lib -- --include-ignored --nocapture tests::scale
//! ```

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use std::println;

use interbot_testkit::network::Simulation;

use super::SECOND;
use super::harness::{ClusterNetwork, LATENCY};
use crate::directory::SignedDirectory;
use crate::{ClusterEvent, ClusterId, ClusterMember, Directory, DirectoryVersion, Term};

const CLUSTER_SIZE: usize = 32;
const AVAILABILITY: u8 = 81;
const SEALED: u8 = 92;
const IHAVE: u8 = 62;

/// Builds a simulated network of `bots` bots in clusters of 32. The last cluster has room for one
/// more bot.
///
/// Unless `is_populated` is set, the clusters between the first and the last consist of a
/// controller only. Their members would not affect the measurements.
fn large_network(bots: usize, is_populated: bool) -> ClusterNetwork {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let clusters = bots.div_ceil(CLUSTER_SIZE);
    net.is_checked = false;
    for number in 0..clusters {
        let is_populated = is_populated || number == 0 || number + 1 == clusters;
        net.max_members = if is_populated { CLUSTER_SIZE } else { 1 };
        let size = net.max_members.min(bots - number * CLUSTER_SIZE);
        let cluster: Vec<usize> = (0..size).map(|_| net.add()).collect();
        let member = |index: &usize| {
            let address = SocketAddr::new(net.bots[*index].ip, 7700);
            ClusterMember {
                key: net.id(*index),
                address,
                name: "bot".into(),
            }
        };
        let members: Vec<ClusterMember> = cluster.iter().map(member).collect();
        let (controller, backup) = (members[0].key, members.get(1).map(|member| member.key));
        let directory = Directory {
            cluster: ClusterId((number as u128).to_be_bytes()),
            version: DirectoryVersion {
                term: Term(1),
                index: 1,
            },
            controller,
            backup,
            members,
        };
        let signed_directory = net.with(cluster[0], |bot, _| {
            SignedDirectory::new(directory, Vec::new(), |bytes| bot.sign("directory", bytes))
        });
        for index in &cluster {
            let address = SocketAddr::new(net.bots[*index].ip, 7700);
            net.with(*index, |bot, now| {
                bot.address = Some(address);
                bot.enter_cluster(signed_directory.clone(), *index == cluster[0]);
                bot.handle_timeout(now);
            });
        }
    }
    // The links are open after the first lease round, and every controller has a lease after the
    // second.
    net.run_for(11 * SECOND);
    assert_eq!(net.lease_holders().len(), clusters);
    net
}

/// Returns how many messages of one type the simulated network has delivered since its traffic
/// counters were last cleared.
fn count(net: &ClusterNetwork, kind: u8) -> usize {
    net.traffic.get(&kind).map_or(0, |(count, _)| *count)
}

/// Measures, in a simulated network, how many round trips a bot needs to join a cluster, and how
/// many copies of one broadcast are sent per cluster controller.
fn measure(bots: usize, is_populated: bool) -> (f64, f64) {
    let mut net = large_network(bots, is_populated);
    let clusters = bots.div_ceil(CLUSTER_SIZE);
    let (ann, bob) = (3, net.bots.len() - 1);
    let applicant = net.add();
    net.join(applicant);
    net.traffic.clear();
    let elapsed = net
        .run_until(SECOND, |net| net.directory(applicant).is_some())
        .expect("the applicant has joined");
    // Subtract two handshakes of two round trips each.
    let round_trips = elapsed.as_secs_f64() / (2 * LATENCY).as_secs_f64() - 4.0;
    println!("{bots} bots in {clusters} clusters: joining takes {round_trips:.1} round trips");
    assert_eq!(count(&net, AVAILABILITY), clusters);

    let friend = net.id(bob);
    for (one, other) in [(ann, bob), (bob, ann)] {
        let friend = net.id(other);
        net.with(one, |cluster, now| cluster.add_friend(now, friend))
            .expect("the friend list is not full");
    }
    let mut copies = 0.0;
    // The first calls build the broadcast tree.
    for round in 0..4 {
        net.traffic.clear();
        net.with(ann, |cluster, now| cluster.call(now, friend))
            .expect("the callee is a friend");
        let event = ClusterEvent::FriendConnected {
            friend,
            is_direct: true,
        };
        let elapsed = net
            .run_until(SECOND, |net| net.bots[ann].events.contains(&event))
            .expect("the friend connects");
        net.run_for(SECOND / 2);
        let announcements = count(&net, IHAVE) as f64 / clusters as f64;
        copies = count(&net, SEALED) as f64 / clusters as f64;
        println!(
            "  call {round}: {elapsed:?}, {copies:.2} copies and {announcements:.2} IHAVE \
             per controller"
        );
        net.with(ann, |cluster, _| cluster.lose_session(friend));
        net.bots[ann].events.clear();
        net.run_for(SECOND / 2);
    }
    (round_trips, copies)
}

#[test]
fn join_and_broadcast_cost_is_bounded_with_ten_thousand_bots() {
    let (trips, copies) = measure(10_000, false);
    assert!(
        trips <= 4.0 && copies <= 1.1,
        "{trips} round trips, {copies} copies"
    );
}

#[test]
fn idle_member_exchanges_twelve_messages_per_minute() {
    let mut net = large_network(CLUSTER_SIZE, true);
    net.traffic.clear();
    net.run_for(600 * SECOND);
    let count: usize = net.traffic.values().map(|(count, _)| count).sum();
    let bytes: usize = net.traffic.values().map(|(_, bytes)| bytes).sum();
    // The link layer adds 22 bytes to each message.
    let each = |sum: usize| sum / 10 / (CLUSTER_SIZE - 1);
    println!(
        "{} messages and {} bytes per member per minute",
        each(count),
        each(bytes + 22 * count)
    );
    assert_eq!(each(count), 12);
    assert!(each(bytes + 22 * count) < 1_000);
}

#[test]
fn failover_time_is_bounded() {
    for (lease, max) in [(30 * SECOND, 33 * SECOND), (2 * SECOND, 4 * SECOND)] {
        let mut net = ClusterNetwork::new(lease);
        net.add_members(5);
        let take_over = |phase: u32| {
            // Let the previous controller rejoin, and vary the phase of the crash within the lease
            // round.
            net.run_for(2 * lease + lease / 3 * phase / 100);
            let old = net.lease_holders()[0];
            net.crash(old);
            let elapsed = net
                .run_until(2 * lease, |net| !net.lease_holders().is_empty())
                .expect("a member holds the lease");
            net.start(old);
            elapsed
        };
        let mut times: Vec<Duration> = (0..100).map(take_over).collect();
        times.sort();
        println!(
            "failover with a lease of {lease:?}: median {:?}, 99th percentile {:?}",
            times[49], times[98]
        );
        assert!(times[98] <= max);
    }
}

#[test]
#[ignore = "takes about 15 s; prints the measurements for the README"]
fn print_scaling_measurements() {
    for bots in [100, 1_000, 10_000] {
        measure(bots, true);
    }
}
