//! Tests of whole nodes whose peers read slowly or send too much, or whose lines are saturated.

use std::time::Duration;

use interbot::internal::node::Event;
use interbot::internal::protocol::broadcast::PostDelivery;
use interbot::link::PeerError;
use interbot::sim::{Attack, BotRef, Network, PathConfig};

use crate::fixed::{close_reasons, seqs, succeeded, tree, unlinked};
use crate::unadvertised;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn peer_that_stops_reading_is_disconnected_and_others_lose_no_posts() {
    let (mut net, bots) = tree(11, 7);
    net.enable_fast_mode();
    net.set_reads_paused(bots[2], bots[0], true);
    let mut requests = Vec::new();
    for _ in 0..6000 {
        requests.extend(net.publish(bots[3], &[7; 1000]));
        net.run_for(Duration::from_millis(5));
    }
    net.run_for(10 * SECOND);
    let published = succeeded(&net, bots[3], &requests) as u64;
    assert_eq!(published, 6000);
    assert!(
        close_reasons(&net, bots[0]).contains(&PeerError::Stalled.into()),
        "{:?}",
        close_reasons(&net, bots[0])
    );
    let all: Vec<u64> = (1..=published).collect();
    for bot in [0, 1, 4] {
        assert_eq!(seqs(&net, bots[bot], net.id(bots[3])), all);
        let lost: Vec<_> = close_reasons(&net, bots[bot])
            .into_iter()
            .filter(|r| *r != PeerError::Stalled.into())
            .collect();
        assert!(bot == 0 || lost.is_empty(), "bot {bot}: {lost:?}");
    }
}

#[test]
fn peer_that_reads_in_bursts_does_not_time_out() {
    let (mut net, bots) = tree(14, 3);
    let mut requests = Vec::new();
    // Bot 1 reads for one second in nine, so keepalive responses are delayed behind the queued
    // posts.
    for tick in 0..6000 {
        let is_reading = tick % 180 < 20;
        net.set_reads_paused(bots[1], bots[0], !is_reading);
        requests.extend(net.publish(bots[0], &[9; 3000]));
        net.run_for(Duration::from_millis(50));
    }
    net.set_reads_paused(bots[1], bots[0], false);
    net.run_for(30 * SECOND);
    assert_eq!(
        (close_reasons(&net, bots[0]), close_reasons(&net, bots[1])),
        (vec![], vec![])
    );
    let published = succeeded(&net, bots[0], &requests) as u64;
    let all: Vec<u64> = (1..=published).collect();
    assert!(published > 1000, "{published}");
    assert_eq!(
        (
            seqs(&net, bots[1], net.id(bots[0])),
            seqs(&net, bots[2], net.id(bots[0]))
        ),
        (all.clone(), all)
    );
}

#[test]
fn link_on_saturated_slow_network_does_not_time_out() {
    for capacity_bytes in [16 * 1024, 128 * 1024] {
        let mut net = Network::new(5);
        let bots = net.open_fixed("slow path", 2, |_| {});
        let mut slow = PathConfig::default();
        slow.bytes_per_second = Some(8_000);
        slow.capacity_bytes = capacity_bytes;
        net.set_path(bots[0], bots[1], slow);
        net.dial(bots[1], bots[0]);
        net.run_for(5 * SECOND);
        let mut published = 0;
        for _ in 0..100 {
            published += publish_until_held(&mut net, bots[0], &[7; 2000]);
            net.run_for(Duration::from_millis(100));
        }
        net.run_for(600 * SECOND);
        assert_eq!(close_reasons(&net, bots[0]), [], "{capacity_bytes} bytes");
        assert_eq!(net.posts(bots[1]).len(), published);
    }
}

#[test]
fn backpressure_propagates_to_publisher_without_losing_posts() {
    let (mut net, bots) = tree(12, 7);
    net.set_latency(Duration::from_millis(200));
    let requests: Vec<_> = (0..1_000)
        .filter_map(|_| net.publish(bots[6], &[1; 4000]))
        .collect();
    net.run_for(SECOND / 10);
    let accepted = succeeded(&net, bots[6], &requests);
    assert!((1..500).contains(&accepted), "{accepted}");
    net.run_for(60 * SECOND);
    assert_eq!(succeeded(&net, bots[6], &requests), 1_000);
    let all: Vec<u64> = (1..=1_000).collect();
    for bot in &bots[..6] {
        assert_eq!(seqs(&net, *bot, net.id(bots[6])), all);
    }
    assert!(bots.iter().all(|bot| close_reasons(&net, *bot).is_empty()));
}

#[test]
fn congestion_on_all_links_of_a_ring_closes_no_link() {
    // More than the path, the send window and the high watermark of a link hold together.
    const POSTS: usize = 100;
    for seed in 0..3 {
        let (mut net, bots) = unlinked(200 + seed, 6);
        for index in 0..6 {
            net.dial(bots[index], bots[(index + 1) % 6]);
        }
        net.run_for(5 * SECOND);
        // Fill all send queues during a partition.
        let alone: Vec<[BotRef; 1]> = bots.iter().map(|bot| [*bot]).collect();
        net.partition(&alone.iter().map(|bot| &bot[..]).collect::<Vec<_>>());

        for bot in &bots {
            for _ in 0..POSTS {
                net.publish(*bot, &[3; 4000]);
                net.run_for(Duration::from_millis(2));
            }
        }
        net.heal();
        net.run_for(30 * SECOND);
        assert!(bots.iter().all(|bot| close_reasons(&net, *bot).is_empty()));
        let delivered: usize = bots.iter().map(|bot| net.posts(*bot).len()).sum();
        assert_eq!(delivered, POSTS * 6 * 5, "seed {seed}");
    }
}

/// Simulates 30 posts that travel from bot 1 via bot 0 to bot 2, optionally while another member
/// floods the network, and returns the highest latency in milliseconds.
fn max_latency_millis(with_flooder: bool) -> u128 {
    let mut net = Network::new(21);
    net.enable_fast_mode();
    let flooder = Attack::Flooder {
        posts_per_second: 20_000,
    };
    let attack = |index| (index == 3).then_some(flooder);
    let bots = net.open_fixed_with("test", 3 + usize::from(with_flooder), attack, unadvertised);
    for index in 1..bots.len() {
        net.dial(bots[index], bots[0]);
    }
    net.run_for(10 * SECOND);
    let mut latencies = Vec::new();
    for number in 0..30_u8 {
        let published_at = net.now();
        net.publish(bots[1], &[number]);
        net.run_for(Duration::from_millis(300));
        let delivery = net
            .events(bots[2])
            .iter()
            .rev()
            .find(|(_, event)| matches!(event, Event::Broadcast(PostDelivery::Post(post, _)) if post.id().author == net.id(bots[1]) && post.body() == [number][..]));
        latencies.push(
            delivery
                .expect("the post is delivered")
                .0
                .since(published_at)
                .as_millis(),
        );
    }
    latencies.into_iter().max().unwrap_or_default()
}

#[test]
fn flooding_member_does_not_delay_other_posts() {
    let (baseline, flooded) = (max_latency_millis(false), max_latency_millis(true));
    assert!(
        flooded * 10 <= baseline * 11,
        "{flooded} ms with a flooder, {baseline} ms without"
    );
}

/// Publishes `body` until backpressure holds a post back, and returns the number of requests.
fn publish_until_held(net: &mut Network, bot: BotRef, body: &[u8]) -> usize {
    let is_held = |_: &usize| {
        let request = net.publish(bot, body).expect("the bot is honest");
        net.run_for(Duration::from_millis(2));
        net.response(bot, request).is_none()
    };
    (1..).find(is_held).expect("the range is unbounded")
}
