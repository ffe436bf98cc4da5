//! Measures complete interbot nodes, including links and keepalives, as a 4-ary tree in
//! [`interbot::sim`].

use std::time::Duration;

use interbot::sim::{BotRef, InsecureCrypto, Network, PathConfig};
use interbot::{CommunityId, Config, Event, Instant};

use super::sim::{Latency, splitmix};
use super::{PAYLOAD_BYTES, cpu_us, percentile};

const NODES: usize = 1000;
const BROADCASTS: usize = 100;

/// Measures the CPU time that one broadcast costs each complete interbot node, in microseconds.
pub(super) fn measure(seed: u64) -> f64 {
    let mut net = build_tree(seed);
    net.disable_event_history();
    let mut delivered = 0;
    let start = cpu_us();
    for n in 0..BROADCASTS as u64 {
        let from = usize::try_from(splitmix(seed << 32 | n) % NODES as u64)
            .expect("a node index fits in usize");
        net.publish(BotRef::from_index(from), &[7; PAYLOAD_BYTES])
            .expect("there is no backpressure");
        net.run_for(Duration::from_secs(4));
        delivered += NODES as u64 - 1;
        let reached: u64 = net
            .bots()
            .map(|bot| net.node(bot).stats().broadcast.posts)
            .sum();
        assert_eq!(reached, delivered, "a broadcast did not reach every node");
    }
    (cpu_us() - start) / (BROADCASTS * NODES) as f64
}

/// Measures failure detection: silently drops all traffic on every link, and returns the 99th
/// percentile of the seconds until a node closes such a link.
pub(super) fn measure_failure_detection(seed: u64) -> f64 {
    let mut net = build_tree(seed);
    let mut cuts = Vec::new();
    for (bot, parent) in (0..NODES).filter_map(edge_to_parent) {
        net.set_blocked(bot, parent, true);
        net.set_blocked(parent, bot, true);
        cuts.extend([(bot, parent, net.now()), (parent, bot, net.now())]);
        // Stagger the failures, so that they hit all phases of the keepalive interval.
        net.run_for(Duration::from_millis(37));
    }
    net.run_for(Duration::from_secs(300));
    let detection_time = |&(bot, peer, cut): &(BotRef, BotRef, Instant)| {
        let peer = net.id(peer);
        let is_link_down = |event: &Event| matches!(event, Event::LinkDown { peer: Some(closed), .. } if *closed == peer);
        let closed = net
            .events(bot)
            .iter()
            .find(|(time, event)| *time >= cut && is_link_down(event));
        closed.map_or(f64::INFINITY, |(time, _)| time.since(cut).as_secs_f64())
    };
    percentile(&mut cuts.iter().map(detection_time).collect::<Vec<_>>(), 99)
}

/// Returns the simulated bot with the given index and its parent in the 4-ary tree topology, or
/// `None` for the tree's root.
fn edge_to_parent(index: usize) -> Option<(BotRef, BotRef)> {
    Some((
        BotRef::from_index(index),
        BotRef::from_index(index.checked_sub(1)? / 4),
    ))
}

/// Creates a simulated network in which each node is linked to its parent in a 4-ary tree, and lets
/// it settle for a minute.
fn build_tree(seed: u64) -> Network {
    let mut net = Network::new(seed);
    net.enable_fast_mode();
    net.set_crypto(InsecureCrypto);
    let ids = (0..NODES).map(|index| Network::identity_of(index).id());
    let config = Config::new(CommunityId::from_name("gossip"), ids, Network::START_TIME);
    for index in 0..NODES {
        net.add_bot(config.clone());
        let Some((bot, parent)) = edge_to_parent(index) else {
            continue;
        };
        let path = PathConfig::fixed(Duration::from_micros(
            Latency::Wan.between(bot.index(), parent.index()),
        ));
        net.set_path(bot, parent, path);
        net.set_path(parent, bot, path);
        net.dial(bot, parent);
    }
    net.run_for(Duration::from_secs(60));
    net
}
