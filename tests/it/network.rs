//! Tests of whole nodes in the simulator: links, broadcast and remote commands under crashes,
//! partitions and load.

use std::collections::BTreeSet;
use std::time::Duration;

use interbot::api::{self, ErrorKind, Json, RequestId};
use interbot::heads::{Freshness, HeadVersion};
use interbot::internal::node::Event;
use interbot::internal::protocol::broadcast::{Post, PostDelivery};
use interbot::link::{Capabilities, CloseCode, CloseReason, PeerError, Side};
use interbot::sim::{Attack, BotRef, Latency, Network, PathConfig};
use interbot::{BotId, Instant, Options, Start};

use crate::unadvertised;

const SECOND: Duration = Duration::from_secs(1);

/// Connects `count` bots as a binary tree, in which each bot dials its parent.
fn tree(seed: u64, count: usize) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let bots = net.open_fixed("test", count, unadvertised);
    for index in 1..count {
        net.dial(bots[index], bots[(index - 1) / 2]);
    }
    net.run_for(5 * SECOND);
    (net, bots)
}

fn seqs(net: &Network, bot: BotRef, author: BotId) -> Vec<u64> {
    net.posts(bot)
        .iter()
        .map(|post| post.id())
        .filter(|id| id.author == author)
        .map(|id| id.seq)
        .collect()
}

fn close_reasons(net: &Network, bot: BotRef) -> Vec<CloseReason> {
    let reasons = net.events(bot).iter().filter_map(|(_, event)| match event {
        Event::LinkDown { reason, .. } => Some(*reason),
        _ => None,
    });
    reasons.collect()
}

#[test]
fn posts_reach_every_bot_once_in_per_author_fifo_order() {
    let (mut net, bots) = tree(1, 15);
    for n in 0..30u32 {
        for author in [bots[0], bots[7], bots[14]] {
            net.publish(author, &n.to_be_bytes());
        }
        net.run_for(Duration::from_millis(7));
    }
    net.run_for(2 * SECOND);
    let all: Vec<u64> = (1..=30).collect();
    for bot in &bots {
        for author in [bots[0], bots[7], bots[14]] {
            let expected = if *bot == author { &[][..] } else { &all };
            assert_eq!(seqs(&net, *bot, net.id(author)), expected);
        }
        assert_eq!(net.node(*bot).stats().broadcast.duplicates, 0);
    }
}

#[test]
fn broadcast_terminates_in_cyclic_topology() {
    let mut net = Network::new(2);
    let bots = net.open_fixed("test", 3, |_| {});
    for index in 0..3 {
        net.dial(bots[index], bots[(index + 1) % 3]);
    }
    net.run_for(5 * SECOND);
    let sent = |net: &Network| {
        bots.iter()
            .map(|bot| net.node(*bot).stats().sent_bytes)
            .sum::<u64>()
    };
    let before = sent(&net);
    net.publish(bots[0], b"round and round");
    net.run_for(SECOND);
    for bot in &bots[1..] {
        assert_eq!(net.posts(*bot).len(), 1);
    }
    // At most four copies: two from the author, and one in each direction between the others.
    assert!(sent(&net) - before < 4 * 220, "{}", sent(&net) - before);
    let duplicates = |bot: &BotRef| net.node(*bot).stats().broadcast.duplicates;
    assert!(bots.iter().map(duplicates).sum::<u64>() <= 2);

    // That post was flooded. Of those that follow the tree, only the first has duplicates.
    for _ in 0..3 {
        net.publish(bots[0], crate::TREE_BODY);
        net.run_for(SECOND);
    }
    let duplicates = |bot: &BotRef| net.node(*bot).stats().broadcast.duplicates;
    assert!(bots.iter().map(duplicates).sum::<u64>() <= 4);
}

#[test]
fn simulation_output_is_deterministic_despite_early_timer_calls() {
    let run = |seed, early: Option<u64>| {
        let mut net = Network::new(seed);
        if let Some(early) = early {
            net.enable_spurious_wakeups(early);
        }
        let bots = net.open_fixed("test", 7, unadvertised);
        for index in 1..7 {
            net.dial(bots[index], bots[(index - 1) / 2]);
        }
        net.run_for(3 * SECOND);
        for n in 0..50u8 {
            net.publish(bots[3], &[n; 100]);
            net.run_for(Duration::from_millis(3));
        }
        net.run_for(SECOND);
        net.crash(bots[1]);
        net.run_for(40 * SECOND);
        net.restart(bots[1]);
        net.dial(bots[1], bots[0]);
        net.run_for(60 * SECOND);
        net.publish(bots[4], b"after");
        net.run_for(30 * SECOND);
        assert_eq!(net.posts(bots[6]).len(), 51);
        net.transcript()
    };
    let plain = run(5, None);
    assert_eq!(run(5, None), plain);
    for early in 0..5 {
        assert_eq!(run(5, Some(early)), plain, "early wake-ups of seed {early}");
    }
    assert_ne!(run(6, None), plain);
}

#[test]
fn links_time_out_in_partition_and_recover_after_heal() {
    let (mut net, bots) = tree(3, 7);
    net.partition(&[&[bots[1], bots[3], bots[4]]]);
    net.run_for(60 * SECOND);
    assert!(close_reasons(&net, bots[0]).contains(&PeerError::IdleTimeout.into()));
    assert!(close_reasons(&net, bots[1]).contains(&PeerError::IdleTimeout.into()));
    net.publish(bots[3], b"in here");
    net.run_for(SECOND);
    assert_eq!((net.posts(bots[4]).len(), net.posts(bots[6]).len()), (1, 0));
    net.heal();
    net.run_for(120 * SECOND);
    assert!(net.peers(bots[0]).contains(&net.id(bots[1])));
    net.publish(bots[3], b"everywhere");
    net.run_for(SECOND);
    assert_eq!(
        (net.posts(bots[4]).len(), net.posts(bots[6]).len()),
        (2, 2),
        "the post from during the partition is delivered too"
    );
}

fn assert_idle_network_stays_linked(duration: Duration) {
    let (mut net, bots) = tree(4, 7);
    net.enable_fast_mode();
    net.run_for(duration);
    for bot in &bots {
        assert_eq!(close_reasons(&net, *bot), []);
    }
    net.publish(bots[5], b"still here");
    net.run_for(SECOND);
    assert_eq!(net.posts(bots[3]).len(), 1);
}

#[test]
fn idle_network_stays_linked_for_two_hours() {
    assert_idle_network_stays_linked(2 * 3600 * SECOND);
}

#[test]
#[ignore = "simulates every keepalive of a day; run by .ci/long"]
fn idle_network_stays_linked_for_a_day() {
    assert_idle_network_stays_linked(24 * 3600 * SECOND);
}

#[test]
fn post_is_sent_only_after_incarnation_is_durable() {
    let (mut net, bots) = tree(5, 3);
    net.set_disk_latency(10 * SECOND);
    net.crash(bots[0]);
    net.restart(bots[0]);
    net.set_disk_latency(Duration::from_millis(1));
    net.dial(bots[0], bots[1]);
    net.publish(bots[0], b"slow disk");
    net.run_for(9 * SECOND);
    assert_eq!((net.peers(bots[1]).len(), net.posts(bots[1]).len()), (1, 0));
    net.run_for(2 * SECOND);
    assert_eq!(net.posts(bots[1]).len(), 1);
}

#[test]
fn post_ids_stay_unique_across_crashes() {
    for crash_after in 0..12 {
        let (mut net, bots) = tree(6 + crash_after, 3);
        net.set_disk_latency(Duration::from_millis(4));
        let mut bodies = BTreeSet::new();
        for round in 0..4u8 {
            for n in 0..3u8 {
                net.publish(bots[1], &[round, n]);
                net.run_for(Duration::from_millis(2));
            }
            net.run_for(Duration::from_millis(crash_after));
            net.crash(bots[1]);
            net.run_for(SECOND);
            net.restart(bots[1]);
            net.dial(bots[1], bots[0]);
            net.run_for(30 * SECOND);
        }
        for post in net.posts(bots[0]).iter().chain(&net.posts(bots[2])) {
            bodies.insert((post.id(), post.body()));
        }
        let ids: BTreeSet<_> = bodies.iter().map(|(id, _)| *id).collect();
        assert_eq!(ids.len(), bodies.len(), "crash after {crash_after} ms");
        assert!(ids.len() >= 4, "posts got through: {ids:?}");
    }
}

#[test]
fn restart_after_shutdown_remembers_delivered_posts_and_own_sequence_number() {
    let mut net = Network::new(20);
    let attack = |index| (index == 3).then_some(Attack::Scripted);
    let bots = net.open_fixed_with("test", 4, attack, unadvertised);
    let adversary = bots[3];
    net.dial(bots[1], bots[0]);
    net.dial(bots[2], bots[0]);
    net.dial(adversary, bots[1]);
    net.run_for(5 * SECOND);
    let send_posts = |net: &mut Network, posts: &[Post]| {
        net.with_adversary(adversary, |adversary, now| {
            let (link, _) = adversary.links().next().expect("the adversary has a link");
            let mut send = |post: &Post| adversary.send(now, link, post);
            assert!(posts.iter().all(&mut send));
        });
        net.run_for(SECOND);
    };
    let adversary_post =
        net.with_adversary(adversary, |adversary, _| adversary.sign(b"theirs", false));
    send_posts(&mut net, std::slice::from_ref(&adversary_post));
    net.publish(bots[0], b"one");
    net.publish(bots[1], b"own");
    net.run_for(SECOND);
    let old = [net.posts(adversary), vec![adversary_post]].concat();
    assert_eq!(
        old.iter().map(Post::body).collect::<Vec<_>>(),
        [&b"own"[..], b"one", b"theirs"]
    );
    assert_eq!(net.posts(bots[1]).len(), 2);
    net.stop(bots[1]);
    net.run_for(SECOND);
    let reason = CloseReason::Peer {
        code: CloseCode::GoingAway,
        retry_after: Duration::ZERO,
    };
    assert_eq!(close_reasons(&net, bots[0]), [reason]);
    net.restart(bots[1]);
    net.dial(bots[1], bots[0]);
    net.run_for(10 * SECOND);
    send_posts(&mut net, &old);
    assert_eq!(
        net.posts(bots[1]).len(),
        2,
        "no old post is delivered again"
    );
    assert!(net.node(bots[1]).stats().broadcast.duplicates >= 3);
    net.publish(bots[1], b"own again");
    net.run_for(SECOND);

    assert_eq!(seqs(&net, bots[0], net.id(bots[1])), [1, 2]);
}

#[test]
fn non_member_receives_authenticated_refusal() {
    let mut net = Network::new(7);
    let bots = net.open_fixed("test", 2, unadvertised);
    let non_member = add_stranger(&mut net, "test", bots[0]);
    net.dial(non_member, bots[0]);
    net.run_for(SECOND / 4);
    let expected = CloseReason::Peer {
        code: CloseCode::UnknownMember,
        retry_after: Duration::ZERO,
    };
    assert_eq!(close_reasons(&net, non_member), [expected]);
    assert_eq!(
        close_reasons(&net, bots[0]),
        [CloseReason::Local(CloseCode::UnknownMember)]
    );
    assert_eq!(net.peers(bots[0]), []);
}

#[test]
fn peer_from_other_community_gets_no_response() {
    let mut net = Network::new(8);
    let bots = net.open_fixed("test", 2, unadvertised);
    let other = add_stranger(&mut net, "other", bots[0]);
    net.dial(other, bots[0]);
    net.run_for(SECOND / 4);
    assert_eq!(close_reasons(&net, bots[0]), [PeerError::BadTag.into()]);
    assert_eq!(close_reasons(&net, other), [CloseReason::Disconnected]);
}

#[test]
fn simultaneous_dials_keep_link_dialled_by_lower_id() {
    for seed in 0..20 {
        let mut net = Network::new(100 + seed);
        let bots = net.open_fixed("test", 2, unadvertised);
        net.dial(bots[0], bots[1]);
        net.run_for(Duration::from_millis(seed * 4));
        net.dial(bots[1], bots[0]);
        net.run_for(30 * SECOND);
        let (low, high) = if net.id(bots[0]) < net.id(bots[1]) {
            (0, 1)
        } else {
            (1, 0)
        };
        let links: Vec<_> = [low, high]
            .map(|index| net.node(bots[index]).links().collect::<Vec<_>>())
            .into();
        assert_eq!(
            (links[0].len(), links[1].len()),
            (1, 1),
            "seed {seed}: {links:?}"
        );
        let sides = (links[0][0].side, links[1][0].side);
        assert!(
            matches!(
                sides,
                (Side::Client, Side::Server) | (Side::Server, Side::Client)
            ),
            "seed {seed}"
        );
        if seed == 0 {
            assert_eq!(sides, (Side::Client, Side::Server));
        }
        net.publish(bots[0], b"once");
        net.run_for(SECOND);
        assert_eq!(net.posts(bots[1]).len(), 1);
    }
}

#[test]
fn reconnecting_peer_is_refused_until_its_dead_link_times_out() {
    let mut net = Network::new(9);
    let bots = net.open_fixed("test", 2, |_| {});
    let mut slow = PathConfig::default();
    slow.bytes_per_second = Some(1_000);
    net.set_path(bots[1], bots[0], slow);
    net.dial(bots[1], bots[0]);
    net.run_for(5 * SECOND);
    // The client restarts before the server notices: the end of the old stream is stuck behind a
    // long post.
    net.publish(bots[1], &[7; 60_000]);
    net.run_for(SECOND);
    net.crash(bots[1]);
    net.restart(bots[1]);
    net.set_path(bots[1], bots[0], PathConfig::default());
    net.dial(bots[1], bots[0]);
    // The probe times out after 10 s. Without it, the old link would stay until its 35 s idle
    // timeout.
    net.run_for(11 * SECOND);
    let refused = CloseReason::Local(CloseCode::AlreadyConnected);
    let (refusals, others): (Vec<_>, Vec<_>) = close_reasons(&net, bots[0])
        .into_iter()
        .partition(|reason| *reason == refused);
    assert_eq!(
        (refusals.is_empty(), others),
        (false, vec![PeerError::IdleTimeout.into()])
    );
    net.run_for(20 * SECOND);
    assert_eq!(net.peers(bots[0]), [net.id(bots[1])]);
    net.publish(bots[1], b"back");
    // Wait out the reorder timeout, because the preceding long post was lost.
    net.run_for(5 * SECOND);
    assert_eq!(net.posts(bots[0]).len(), 1);
}

#[test]
fn client_only_bot_dials_but_accepts_no_links() {
    let mut net = Network::new(10);
    let bots = net.open_fixed("test", 2, |options| {
        if options.name == "bot1" {
            options.capabilities = Capabilities::CLIENT_ONLY;
        }
    });
    let (server, client) = (bots[0], bots[1]);
    net.dial(server, client);
    net.run_for(2 * SECOND);
    assert_eq!(net.peers(server), []);
    assert!(
        close_reasons(&net, server)
            .iter()
            .all(|reason| *reason == CloseReason::Unreachable)
    );
    net.dial(client, server);
    net.run_for(5 * SECOND);
    assert_eq!(net.peers(server), [net.id(client)]);
}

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

/// Returns the intervals between the failed dials of `bot`.
fn redial_intervals(net: &Network, bot: BotRef) -> Vec<Duration> {
    let failures = net
        .events(bot)
        .iter()
        .filter_map(|(at, event)| match event {
            Event::LinkDown { reason, .. } if *reason == CloseReason::Unreachable => Some(*at),
            _ => None,
        });
    let times: Vec<Instant> = failures.collect();
    times
        .windows(2)
        .map(|pair| pair[1].since(pair[0]))
        .collect()
}

#[test]
fn unreachable_peer_is_redialled_within_30_seconds() {
    let (mut net, bots) = tree(13, 2);
    net.crash(bots[0]);
    net.run_for(3600 * SECOND);
    let waits = redial_intervals(&net, bots[1]);
    assert!((160..200).contains(&waits.len()), "{waits:?}");
    // The backoff starts when a dial has failed, which takes one round trip.
    let limit = 30 * SECOND + Duration::from_millis(20);
    assert!(waits.iter().all(|wait| *wait <= limit), "{waits:?}");
}

#[test]
fn overlay_merges_within_a_minute_after_long_partition() {
    for (seed, count) in (0..).zip([2, 2, 3, 4, 6, 10, 16, 24]) {
        let mut net = Network::new(seed);
        net.enable_fast_mode();
        let bots = net.open_fixed("test", count, move |options| {
            options.peers = vec![(Network::identity_of(0).id(), "0".into())];
        });
        net.run_for(120 * SECOND);
        net.partition(&[&bots[..count / 2]]);
        net.run_for(1_500 * SECOND);
        net.heal();
        net.publish(bots[0], b"healed");
        net.run_for(60 * SECOND);
        for bot in &bots[1..] {
            assert_eq!(net.posts(*bot).len(), 1, "{count} bots");
        }
    }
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

#[test]
fn suspended_members_stay_in_status_table_and_are_up_to_date_after_resuming() {
    for seed in 0..10 {
        let mut net = Network::new(seed);
        let all: Vec<BotId> = (0..12)
            .map(|index| Network::identity_of(index).id())
            .collect();
        let bots = net.open_fixed("test", 12, unadvertised);
        for index in 1..12 {
            net.dial(bots[index], bots[(index - 1) / 2]);
        }
        net.run_for(20 * SECOND);
        let versions = |net: &Network, bot: BotRef| -> Vec<Option<HeadVersion>> {
            let heads = net.node(bot).heads();
            all.iter()
                .map(|id| Some(heads.get(id)?.head.version()))
                .collect()
        };
        let before: Vec<_> = bots.iter().map(|bot| versions(&net, *bot)).collect();
        assert!(before.iter().flatten().all(Option::is_some));
        let paused: Vec<BotRef> = (0..12)
            .filter(|index| (index * 7 + seed as usize).is_multiple_of(3))
            .map(|index| bots[index])
            .collect();
        for bot in paused {
            net.pause(bot, Duration::from_secs(20 * (seed + 1)));
        }
        for _ in 0..12 {
            net.run_for(100 * SECOND);
            for (bot, before) in bots.iter().zip(&before) {
                assert_eq!(net.node(*bot).heads().members().len(), 12);
                assert!(
                    versions(&net, *bot)
                        .iter()
                        .zip(before)
                        .all(|(now, before)| now >= before),
                    "seed {seed}"
                );
            }
        }
        let fresh = |bot: &BotRef| {
            net.node(*bot)
                .heads()
                .iter()
                .filter(|entry| entry.freshness() == Freshness::Fresh)
                .count()
        };
        assert_eq!(
            bots.iter().map(fresh).collect::<Vec<_>>(),
            [12; 12],
            "seed {seed}: all HEADs are fresh again"
        );
    }
}

/// Creates a simulated network of `count` members without any links.
fn unlinked(seed: u64, count: usize) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let bots = net.open_fixed("test", count, unadvertised);
    (net, bots)
}

/// Adds a bot that counts `member` among the members of its own `community`.
fn add_stranger(net: &mut Network, community: &'static str, member: BotRef) -> BotRef {
    let start = Start::Fixed {
        community: community.into(),
        members: vec![net.id(member).into()],
    };
    let stranger = net.open(move |options| options.start = start.clone());
    stranger.expect("the options are valid")
}

/// Returns the number of `requests` that `bot` has answered with success.
fn succeeded(net: &Network, bot: BotRef, requests: &[RequestId]) -> usize {
    let responses = requests.iter().filter_map(|id| net.response(bot, *id));
    responses.filter(|result| result.is_ok()).count()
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

fn bodies(net: &Network, bot: BotRef) -> Vec<u8> {
    net.posts(bot).iter().map(|post| post.body()[0]).collect()
}

#[test]
fn posts_are_delivered_at_most_once_in_order_across_receiver_crashes() {
    for crash_after in 0..12 {
        let (mut net, bots) = unlinked(30 + crash_after, 2);
        net.set_disk_latency(Duration::from_millis(4));
        net.dial(bots[1], bots[0]);
        net.run_for(5 * SECOND);
        for number in 0..40 {
            net.publish(bots[0], &[number]);
            net.run_for(Duration::from_millis(3));
            if number % 10 == 9 {
                net.run_for(Duration::from_millis(crash_after));
                net.crash(bots[1]);
                net.run_for(SECOND);
                net.restart(bots[1]);
                net.dial(bots[1], bots[0]);
                net.run_for(SECOND);
            }
        }
        net.run_for(20 * SECOND);
        let received = bodies(&net, bots[1]);
        assert!(
            received.is_sorted_by(|one, next| one < next),
            "crash after {crash_after} ms: {received:?}"
        );
        // A crash loses only the posts whose cursor is durable but not confirmed.
        assert!(
            received.len() >= 40 - 4 * 2,
            "crash after {crash_after} ms: {received:?}"
        );
    }
}

#[test]
fn missed_posts_are_delivered_before_new_ones() {
    for seed in 0..10 {
        let (mut net, bots) = unlinked(50 + seed, 4);
        for index in 1..4 {
            net.dial(bots[index], bots[index - 1]);
        }
        net.run_for(10 * SECOND);
        let send_posts = |net: &mut Network, numbers: std::ops::Range<u8>, pause: u64| {
            for number in numbers {
                net.publish(bots[0], &[number]);
                net.run_for(Duration::from_millis(pause));
            }
        };
        send_posts(&mut net, 0..10, 50);
        net.stop(bots[3]);
        // The author restarts too while the receiver is down.
        send_posts(&mut net, 10..60, 500);
        net.stop(bots[0]);
        net.restart(bots[0]);
        net.dial(bots[0], bots[1]);
        net.run_for(10 * SECOND);
        send_posts(&mut net, 60..100, 500);
        net.restart(bots[3]);
        net.dial(bots[3], bots[2]);
        // New posts arrive while the backlog is still being fetched.
        send_posts(&mut net, 100..200, 10);
        net.run_for(10 * SECOND);
        assert_eq!(
            bodies(&net, bots[3]),
            (0..200).collect::<Vec<u8>>(),
            "seed {seed}"
        );
    }
}

#[test]
fn replayed_post_is_not_redelivered_after_crash() {
    let mut net = Network::new(7);
    let attack = |index| (index == 2).then_some(Attack::Replayer);
    let bots = net.open_fixed_with("test", 3, attack, unadvertised);
    let (author, reader, relay) = (bots[0], bots[1], bots[2]);
    net.dial(author, relay);
    net.dial(reader, relay);
    net.run_for(5 * SECOND);
    net.publish(author, b"the server moves today");
    net.run_for(5 * SECOND);
    net.crash(reader);
    net.run_for(3_600 * SECOND);
    net.restart(reader);
    net.dial(reader, relay);
    net.run_for(30 * SECOND);
    assert_eq!(net.posts(reader).len(), 1);
}

#[test]
fn pending_posts_counts_posts_not_yet_written_to_any_link() {
    let (mut net, bots) = unlinked(8, 2);
    let pending = |net: &Network| net.node(bots[0]).pending_posts();
    for number in 0..3 {
        net.publish(bots[0], &[number]);
        net.run_for(SECOND);
    }
    // Right after its start, a bot holds posts back for its first link.
    net.run_for(5 * SECOND);
    assert_eq!(pending(&net), 3, "there is no link yet");
    net.dial(bots[0], bots[1]);
    net.run_for(5 * SECOND);
    assert_eq!((pending(&net), bodies(&net, bots[1])), (0, vec![0, 1, 2]));
    let mut slow = PathConfig::default();
    slow.bytes_per_second = Some(1_000);
    slow.capacity_bytes = 4_096;
    net.set_path(bots[0], bots[1], slow);
    net.crash(bots[1]);
    net.restart(bots[1]);
    net.run_for(30 * SECOND);
    for body in [[9; 30_000], [10; 30_000]] {
        net.publish(bots[0], &body);
        net.run_for(SECOND);
    }
    assert_eq!(
        pending(&net),
        1,
        "the slow path has carried only the first post"
    );
}

#[test]
fn age_of_status_report_advances_without_traffic() {
    let (mut net, bots) = unlinked(9, 2);
    net.dial(bots[1], bots[0]);
    net.run_for(10 * SECOND);
    net.crash(bots[1]);
    let age = |net: &mut Network| {
        let member = net.call(bots[0], api::GetMember::new("bot1"));
        let age = member.expect("it is a member").head_age_ms;
        Duration::from_millis(age.expect("a HEAD was received"))
    };
    let before = age(&mut net);
    net.run_for(7 * SECOND);
    assert_eq!(age(&mut net) - before, 7 * SECOND);
}

#[test]
fn manual_and_automatic_dials_to_same_peer_result_in_one_link() {
    let mut net = Network::new(10);
    let bots = net.open_fixed("test", 3, |_| {});
    let first = net.id(bots[0]);
    for index in 1..3 {
        net.dial(bots[index], bots[0]);
    }
    // Wait until the address books have been persisted.
    net.run_for(120 * SECOND);
    for bot in &bots[1..] {
        net.crash(*bot);
        net.restart(*bot);
        net.dial(*bot, bots[0]);
        net.run_for(20 * SECOND);
        assert_eq!(
            net.peers(*bot)
                .iter()
                .filter(|peer| **peer == first)
                .count(),
            1
        );
    }
}

fn ping(member: &str) -> api::Call {
    api::Call::new("ping")
        .with_arguments(Json::from_raw("42"))
        .with_member(Some(member.into()))
}

/// A bot that offers the command `ping`, which returns its arguments.
struct PingHandler {
    bot: BotRef,
    /// The number of the bot's events that have been handled.
    handled: usize,
}

impl PingHandler {
    fn register(net: &mut Network, bot: BotRef) -> Self {
        let command = api::RegisterCommand::new("ping");
        net.call(bot, command).expect("the command is valid");
        Self { bot, handled: 0 }
    }

    /// Responds to the invocations that have been running for `duration`.
    fn respond_after(&mut self, net: &mut Network, duration: Duration) {
        while let Some(delivered) = net.delivered(self.bot).get(self.handled).cloned()
            && delivered.at + duration <= net.now()
        {
            self.handled += 1;
            if let api::Event::Invocation(invocation) = delivered.event {
                let response = api::Respond::new(invocation.id).with_result(invocation.arguments);
                net.request(self.bot, response);
            }
        }
    }
}

#[test]
fn restarted_bot_receives_at_most_one_duplicate_of_each_recent_post() {
    let (mut net, bots) = unlinked(5, 5);
    let dial_all = |net: &mut Network| {
        for index in 0..4 {
            net.dial(bots[4], bots[index]);
        }
    };
    for index in 1..4 {
        net.dial(bots[index], bots[0]);
    }
    dial_all(&mut net);
    net.run_for(20 * SECOND);
    for _ in 0..30 {
        net.publish(bots[0], crate::TREE_BODY);
        net.run_for(SECOND);
    }
    net.stop(bots[4]);
    net.run_for(SECOND);
    net.restart(bots[4]);
    dial_all(&mut net);
    net.run_for(60 * SECOND);
    let stats = net.node(bots[4]).stats().broadcast;
    assert_eq!((net.posts(bots[4]).len(), stats.missed), (30, 0));
    assert!(
        stats.duplicates <= 30,
        "{} duplicate posts",
        stats.duplicates
    );
}

#[test]
fn command_call_completes_although_relay_drops_its_messages() {
    let (mut net, bots) = unlinked(6, 4);
    // There are two paths from bot 0 to bot 3. HEADs arrive over the faster one, through bot 1.
    for (from, to, millis) in [(0, 1, 5), (1, 3, 5), (0, 2, 80), (2, 3, 80)] {
        let path = PathConfig::new(Latency::Fixed { ms: millis });
        net.set_path(bots[from], bots[to], path);
        net.set_path(bots[to], bots[from], path);
        net.dial(bots[from], bots[to]);
    }
    net.run_for(20 * SECOND);
    let mut handler = PingHandler::register(&mut net, bots[3]);
    net.run_for(5 * SECOND);
    net.pause(bots[1], 60 * SECOND);
    let call = net.request(bots[0], ping("bot3"));
    for _ in 0..20 {
        net.run_for(SECOND);
        handler.respond_after(&mut net, Duration::ZERO);
    }
    assert!(
        net.response(bots[0], call).is_some_and(Result::is_ok),
        "the call completes within 20 s, before the link to the paused relay times out"
    );
}

#[test]
fn broadcast_command_calls_are_rate_limited_at_first_hop() {
    let (mut net, bots) = unlinked(7, 3);
    for index in 1..3 {
        net.dial(bots[index], bots[0]);
    }
    net.run_for(20 * SECOND);
    for _ in 0..120 {
        let call = api::CallAll::new("ping");
        net.request(bots[1], call);
    }
    net.run_for(SECOND);
    let excess: Vec<u64> = bots
        .iter()
        .map(|bot| net.node(*bot).stats().broadcast.rate_limited)
        .collect();
    assert_eq!(excess, [20, 0, 0], "the first hop forwards only 100");
}

/// Calls `ping` on another bot 100 times a second for `seconds`, with handlers that take 600 ms,
/// and returns how many calls were completed and how many were refused as busy.
fn sustained_calls(seconds: u32, configure: fn(&mut Options)) -> (usize, usize) {
    let mut net = Network::new(3);
    net.enable_fast_mode();
    let bots = net.open_fixed("test", 2, configure);
    let (caller, callee) = (bots[0], bots[1]);
    net.dial(caller, callee);
    let mut handler = PingHandler::register(&mut net, callee);
    net.run_for(5 * SECOND);
    let mut calls = Vec::new();
    for tick in 0..(seconds + 1) * 100 {
        if tick < seconds * 100 {
            // A call that was refused as busy fails with that cause at its timeout.
            let timeout_ms = Some(900);
            calls.push(net.request(caller, ping("bot1").with_timeout_ms(timeout_ms)));
        }
        net.run_for(SECOND / 100);
        handler.respond_after(&mut net, 6 * SECOND / 10);
    }
    let is_busy = |call: &&RequestId| matches!(net.response(caller, **call), Some(Err(error)) if error.kind == ErrorKind::Busy);
    let busy = calls.iter().filter(is_busy).count();
    (succeeded(&net, caller, &calls), busy)
}

#[test]
fn default_command_limits_sustain_100_calls_a_second_with_60_running() {
    assert_eq!(sustained_calls(30, |_| {}), (3_000, 0));
}

#[test]
fn configured_call_rate_refuses_further_calls_as_busy() {
    let limit =
        |options: &mut Options| options.command_limits.call_rate = interbot::Rate::new(1, 10);
    assert_eq!(sustained_calls(1, limit), (10, 90));
}

#[test]
fn posts_published_while_isolated_are_all_delivered_after_reconnecting() {
    let (mut net, bots) = unlinked(12, 2);
    for second in 0..8_u32 {
        for number in 0..1_000 {
            // Each post is as long as a chat message. Together they exceed a link's send window.
            let text = format!("{:<60}", second * 1_000 + number);
            net.publish(bots[0], text.as_bytes());
        }
        net.run_for(2 * SECOND);
    }
    net.run_for(180 * SECOND);
    net.dial(bots[1], bots[0]);
    // The backlog must arrive without being triggered by other traffic.
    net.run_for(5 * SECOND);
    let number = |body: &[u8]| {
        std::str::from_utf8(body)
            .expect("the body is UTF-8")
            .trim()
            .parse()
            .expect("the body is a number")
    };
    let received: Vec<u32> = net
        .posts(bots[1])
        .iter()
        .map(|post| number(&post.body()))
        .collect();
    assert_eq!(received, (0..8_000).collect::<Vec<_>>());
}
