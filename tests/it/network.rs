//! Tests of whole nodes in the simulator: links, broadcast and remote commands under crashes,
//! partitions and load.
#![cfg(feature = "sim")]

use std::collections::BTreeSet;
use std::time::Duration;

use interbot::internal::node::PublishError;
use interbot::internal::protocol::commands::{
    CallStatus, CallTarget, CommandScope, HandlerResult, Invocation, Principal,
};

use interbot::internal::protocol::heads::{Freshness, HeadVersion};
use interbot::internal::protocol::link::{PeerError, Side};
use interbot::internal::protocol::overlay::Topology;
use interbot::sim::{Attack, BotRef, InsecureCrypto, Latency, Network, PathConfig};
use interbot::{
    Action, BotId, BotInfo, CallRequest, CloseCode, CloseReason, CommandEvent, CommandName,
    CommunityId, Config, Event, Identity, Instant, Namespace, Node, Output, OverlayConfig, Post,
    Quota, UnixMillis,
};

const SECOND: Duration = Duration::from_secs(1);

/// Connects `count` bots as a binary tree, in which each bot dials its parent.
fn tree(seed: u64, count: usize) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let bots = net.add_members("test", count);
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
            net.publish(author, &n.to_be_bytes())
                .expect("publishing is not blocked");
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
    let bots = net.add_members("test", 3);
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
    net.publish(bots[0], b"round and round")
        .expect("publishing is not blocked");
    net.run_for(SECOND);
    for bot in &bots[1..] {
        assert_eq!(net.posts(*bot).len(), 1);
    }
    // Four copies: two from the author, and one in each direction between the other two bots.
    assert!(sent(&net) - before < 4 * 220, "{}", sent(&net) - before);
    assert_eq!(
        bots.iter()
            .map(|bot| net.node(*bot).stats().broadcast.duplicates)
            .sum::<u64>(),
        2
    );
}

#[test]
fn simulation_output_is_deterministic_despite_early_timer_calls() {
    let run = |seed, early: Option<u64>| {
        let mut net = Network::new(seed);
        if let Some(early) = early {
            net.enable_spurious_wakeups(early);
        }
        let bots = net.add_members("test", 7);
        for index in 1..7 {
            net.dial(bots[index], bots[(index - 1) / 2]);
        }
        net.run_for(3 * SECOND);
        for n in 0..50u8 {
            net.publish(bots[3], &[n; 100])
                .expect("publishing is not blocked");
            net.run_for(Duration::from_millis(3));
        }
        net.run_for(SECOND);
        net.crash(bots[1]);
        net.run_for(40 * SECOND);
        net.restart(bots[1]);
        net.dial(bots[1], bots[0]);
        net.run_for(60 * SECOND);
        net.publish(bots[4], b"after")
            .expect("publishing is not blocked");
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
    net.publish(bots[3], b"in here")
        .expect("publishing is not blocked");
    net.run_for(SECOND);
    assert_eq!((net.posts(bots[4]).len(), net.posts(bots[6]).len()), (1, 0));
    net.heal();
    net.run_for(120 * SECOND);
    assert!(net.peers(bots[0]).contains(&net.id(bots[1])));
    net.publish(bots[3], b"everywhere")
        .expect("publishing is not blocked");
    net.run_for(SECOND);
    assert_eq!(
        (net.posts(bots[4]).len(), net.posts(bots[6]).len()),
        (2, 2),
        "the post from during the partition is delivered too"
    );
}

#[test]
fn idle_network_stays_linked_for_a_day() {
    let (mut net, bots) = tree(4, 7);
    net.run_for(24 * 3600 * SECOND);
    for bot in &bots {
        assert_eq!(close_reasons(&net, *bot), []);
    }
    net.publish(bots[5], b"still here")
        .expect("publishing is not blocked");
    net.run_for(SECOND);
    assert_eq!(net.posts(bots[3]).len(), 1);
}

#[test]
fn post_is_sent_only_after_sequence_number_is_durable() {
    let (mut net, bots) = tree(5, 3);
    net.set_disk_latency(10 * SECOND);
    net.publish(bots[0], b"slow disk")
        .expect("publishing is not blocked");
    net.set_disk_latency(Duration::from_millis(1));
    net.run_for(9 * SECOND);
    assert_eq!(net.posts(bots[1]), []);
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
                net.publish(bots[1], &[round, n])
                    .expect("publishing is not blocked");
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
    let config = Config::new(
        CommunityId::from_name("test"),
        (0..4).map(|index| Network::identity_of(index).id()),
        Network::START_TIME,
    );
    let bots = [0; 3].map(|_| net.add_bot(config.clone()));
    let adversary = net.add_adversary(config, Attack::Scripted);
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
    net.publish(bots[0], b"one")
        .expect("publishing is not blocked");
    net.publish(bots[1], b"own")
        .expect("publishing is not blocked");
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
    let again = net
        .publish(bots[1], b"own again")
        .expect("publishing is not blocked");
    net.run_for(SECOND);
    assert_eq!(again.seq, 2);
    assert_eq!(seqs(&net, bots[0], net.id(bots[1])), [1, 2]);
}

#[test]
fn non_member_receives_authenticated_refusal() {
    let mut net = Network::new(7);
    let bots = net.add_members("test", 2);
    let ids = [net.id(bots[0]), net.id(bots[1])].to_vec();
    let non_member = net.add_bot(Config::new(
        CommunityId::from_name("test"),
        ids,
        Network::START_TIME,
    ));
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
    let bots = net.add_members("test", 2);
    let ids = vec![net.id(bots[0])];
    let other = net.add_bot(Config::new(
        CommunityId::from_name("other"),
        ids,
        Network::START_TIME,
    ));
    net.dial(other, bots[0]);
    net.run_for(SECOND / 4);
    assert_eq!(close_reasons(&net, bots[0]), [PeerError::BadTag.into()]);
    assert_eq!(close_reasons(&net, other), [CloseReason::Disconnected]);
}

#[test]
fn simultaneous_dials_keep_link_dialled_by_lower_id() {
    for seed in 0..20 {
        let mut net = Network::new(100 + seed);
        let bots = net.add_members("test", 2);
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
        net.publish(bots[0], b"once")
            .expect("publishing is not blocked");
        net.run_for(SECOND);
        assert_eq!(net.posts(bots[1]).len(), 1);
    }
}

#[test]
fn reconnecting_peer_is_refused_until_its_dead_link_times_out() {
    let mut net = Network::new(9);
    let bots = net.add_members("test", 2);
    let mut slow = PathConfig::default();
    slow.bytes_per_second = Some(1_000);
    net.set_path(bots[1], bots[0], slow);
    net.dial(bots[1], bots[0]);
    net.run_for(5 * SECOND);
    // The client restarts before the server notices: the end of the old stream is stuck behind a
    // long post.
    net.publish(bots[1], &[7; 60_000])
        .expect("publishing is not blocked");
    net.run_for(SECOND);
    net.crash(bots[1]);
    net.restart(bots[1]);
    net.set_path(bots[1], bots[0], PathConfig::default());
    net.dial(bots[1], bots[0]);
    // The probe times out after 10 s. Without it, the old link would stay until its 25 s idle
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
    net.publish(bots[1], b"back")
        .expect("publishing is not blocked");
    // Wait out the reorder timeout, because the preceding long post was lost.
    net.run_for(5 * SECOND);
    assert_eq!(net.posts(bots[0]).len(), 1);
}

#[test]
fn client_only_bot_dials_but_accepts_no_links() {
    let mut net = Network::new(10);
    let mut config = Config::new(CommunityId::from_name("test"), vec![], Network::START_TIME);
    config.members = std::sync::Arc::new(
        (0..2)
            .map(|index| Network::identity_of(index).id())
            .collect(),
    );
    let server = net.add_bot(config.clone());
    config.capabilities = interbot::internal::protocol::link::Capabilities::CLIENT_ONLY;
    let client = net.add_bot(config);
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
    net.set_reads_paused(bots[2], bots[0], true);
    let mut published = 0u64;
    for _ in 0..6000 {
        match net.publish(bots[3], &[7; 1000]) {
            Ok(_) => published += 1,
            Err(PublishError::Busy) => {}
            Err(other) => panic!("{other}"),
        }
        net.run_for(Duration::from_millis(5));
    }
    net.run_for(10 * SECOND);
    assert!(published > 1500, "{published}");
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
    let mut published = 0;
    // Bot 1 reads for one second in nine, so keepalive responses are delayed behind the queued
    // posts.
    for tick in 0..6000 {
        let is_reading = tick % 180 < 20;
        net.set_reads_paused(bots[1], bots[0], !is_reading);
        published += u64::from(net.publish(bots[0], &[9; 3000]).is_ok());
        net.run_for(Duration::from_millis(50));
    }
    net.set_reads_paused(bots[1], bots[0], false);
    net.run_for(30 * SECOND);
    assert_eq!(
        (close_reasons(&net, bots[0]), close_reasons(&net, bots[1])),
        (vec![], vec![])
    );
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
        let bots = net.add_members("slow path", 2);
        let mut slow = PathConfig::default();
        slow.bytes_per_second = Some(8_000);
        slow.capacity_bytes = capacity_bytes;
        net.set_path(bots[0], bots[1], slow);
        net.dial(bots[1], bots[0]);
        net.run_for(5 * SECOND);
        let mut published = 0;
        for _ in 0..100 {
            while net.publish(bots[0], &[7; 2000]).is_ok() {
                published += 1;
            }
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
    let (mut published, mut busy) = (0u64, 0);
    for _ in 0..4000 {
        match net.publish(bots[6], &[1; 4000]) {
            Ok(_) => published += 1,
            Err(PublishError::Busy) => {
                busy += 1;
                net.run_for(Duration::from_millis(20));
            }
            Err(other) => panic!("{other}"),
        }
        if published % 50 == 0 {
            net.run_for(Duration::from_millis(1));
        }
    }
    net.run_for(60 * SECOND);
    assert!(busy > 0 && published > 500, "{busy} {published}");
    assert!(
        net.events(bots[6])
            .iter()
            .any(|(_, event)| *event == Event::PublishReady)
    );
    let all: Vec<u64> = (1..=published).collect();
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
fn bot_with_another_link_redials_unreachable_peer_with_backoff() {
    let (mut net, bots) = tree(13, 4);
    net.crash(bots[0]);
    net.run_for(3600 * SECOND);
    let waits = redial_intervals(&net, bots[1]);
    assert!((7..19).contains(&waits.len()), "{waits:?}");
    let expected = SECOND / 2..=901 * SECOND;
    assert!(
        waits.iter().all(|wait| expected.contains(wait)),
        "{waits:?}"
    );

    // The loss of the last link ends the long backoff.
    net.restart(bots[0]);
    net.crash(bots[3]);
    net.run_for(31 * SECOND);
    assert_eq!(net.peers(bots[1]), [net.id(bots[0])]);
}

#[test]
fn bot_without_links_redials_every_30_seconds() {
    let (mut net, bots) = tree(13, 2);
    net.crash(bots[0]);
    net.run_for(3600 * SECOND);
    let waits = redial_intervals(&net, bots[1]);
    assert!((120..190).contains(&waits.len()), "{waits:?}");
    assert!(waits.iter().all(|wait| *wait <= 30 * SECOND), "{waits:?}");
}

#[test]
fn overlay_merges_within_a_minute_after_long_partition() {
    for (seed, count) in (0..).zip([2, 2, 3, 4, 6, 10, 10, 16]) {
        let topology = [Topology::Hub, Topology::PeerToPeer][seed as usize % 2];
        let mut net = Network::new(seed);
        net.enable_fast_mode();
        let ids = (0..count).map(|index| Network::identity_of(index).id());
        let config = Config::new(CommunityId::from_name("test"), ids, Network::START_TIME);
        let mut bots = Vec::new();
        for index in 0..count {
            let overlay = OverlayConfig::new(topology, Some(index.to_string()), 8);
            let bot = net.add_bot(config.clone().with_overlay(overlay));
            let first = Network::identity_of(0).id();
            net.with_node(bot, |node, now| node.add_peer_address(now, first, "0"));
            bots.push(bot);
        }
        net.run_for(120 * SECOND);
        net.partition(&[&bots[..count / 2]]);
        net.run_for(1_500 * SECOND);
        net.heal();
        net.publish(bots[0], b"healed")
            .expect("publishing is not blocked");
        net.run_for(60 * SECOND);
        for bot in &bots[1..] {
            assert_eq!(net.posts(*bot).len(), 1, "{count} bots, {topology:?}");
        }
    }
}

#[test]
fn congestion_on_all_links_of_a_ring_closes_no_link() {
    for seed in 0..3 {
        let (mut net, bots) = unlinked(200 + seed, 6);
        for index in 0..6 {
            net.dial(bots[index], bots[(index + 1) % 6]);
        }
        net.run_for(5 * SECOND);
        // Fill all send queues during a partition.
        let alone: Vec<[BotRef; 1]> = bots.iter().map(|bot| [*bot]).collect();
        net.partition(&alone.iter().map(|bot| &bot[..]).collect::<Vec<_>>());
        let mut published = 0;
        for bot in &bots {
            while net.publish(*bot, &[3; 4000]).is_ok() {
                published += 1;
                net.run_for(Duration::from_millis(2));
            }
        }
        net.heal();
        net.run_for(30 * SECOND);
        assert!(bots.iter().all(|bot| close_reasons(&net, *bot).is_empty()));
        let delivered: usize = bots.iter().map(|bot| net.posts(*bot).len()).sum();
        assert_eq!(delivered, published * 5, "seed {seed}");
    }
}

/// Simulates 30 posts that travel from bot 1 via bot 0 to bot 2, optionally while another member
/// floods the network, and returns the highest latency in milliseconds.
fn max_latency_millis(with_flooder: bool) -> u128 {
    let mut net = Network::new(21);
    net.set_crypto(InsecureCrypto);
    let config = Config::new(
        CommunityId::from_name("test"),
        (0..4).map(|published_at| Network::identity_of(published_at).id()),
        Network::START_TIME,
    );
    let mut bots: Vec<BotRef> = (0..3).map(|_| net.add_bot(config.clone())).collect();
    if with_flooder {
        bots.push(net.add_adversary(
            config,
            Attack::Flooder {
                posts_per_second: 20_000,
            },
        ));
    }
    for index in 1..bots.len() {
        net.dial(bots[index], bots[0]);
    }
    net.run_for(10 * SECOND);
    let mut latencies = Vec::new();
    for number in 0..30_u8 {
        let published_at = net.now();
        let id = net
            .publish(bots[1], &[number])
            .expect("publishing is not blocked");
        net.run_for(Duration::from_millis(300));
        let delivery = net
            .events(bots[2])
            .iter()
            .rev()
            .find(|(_, event)| matches!(event, Event::Post { post, .. } if post.id() == id));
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
        let config = Config::new(
            CommunityId::from_name("test"),
            all.clone(),
            Network::START_TIME,
        );
        let bots: Vec<BotRef> = (0..12).map(|_| net.add_bot(config.clone())).collect();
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
    let all = (0..count).map(|index| Network::identity_of(index).id());
    let config = Config::new(CommunityId::from_name("test"), all, Network::START_TIME);
    let bots = (0..count).map(|_| net.add_bot(config.clone())).collect();
    (net, bots)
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
            net.publish(bots[0], &[number])
                .expect("publishing is not blocked");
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
        // Each crash loses the posts that were in transit or waiting for storage.
        assert!(
            received.len() >= 4 * 3,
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
                net.publish(bots[0], &[number])
                    .expect("publishing is not blocked");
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
    let config = Config::new(
        CommunityId::from_name("test"),
        (0..3).map(|index| Network::identity_of(index).id()),
        Network::START_TIME,
    );
    let (author, reader) = (net.add_bot(config.clone()), net.add_bot(config.clone()));
    let relay = net.add_adversary(config, Attack::Replayer);
    net.dial(author, relay);
    net.dial(reader, relay);
    net.run_for(5 * SECOND);
    net.publish(author, b"the server moves today")
        .expect("publishing is not blocked");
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
        net.publish(bots[0], &[number])
            .expect("publishing is not blocked");
        net.run_for(SECOND);
    }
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
        net.publish(bots[0], &body)
            .expect("publishing is not blocked");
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
        let other = net.id(bots[1]);
        net.with_node(bots[0], |node, now| {
            node.handle_timeout(now);
            node.heads().get(&other).expect("a HEAD was received").age
        })
    };
    let before = age(&mut net);
    net.run_for(7 * SECOND);
    assert_eq!(age(&mut net) - before, 7 * SECOND);
}

#[test]
fn manual_and_automatic_dials_to_same_peer_result_in_one_link() {
    let mut net = Network::new(10);
    let config = Config::new(
        CommunityId::from_name("test"),
        (0..3).map(|index| Network::identity_of(index).id()),
        Network::START_TIME,
    );
    let bots = [0, 1, 2].map(|index: usize| {
        let overlay = OverlayConfig::new(Topology::Hub, Some(index.to_string()), 3);
        net.add_bot(config.clone().with_overlay(overlay))
    });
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

#[test]
fn member_evicted_from_address_book_is_redialled_at_its_gossiped_address() {
    let mut net = Network::new(11);
    let all: Vec<BotId> = (0..100)
        .map(|index| Network::identity_of(index).id())
        .collect();
    let config = Config::new(
        CommunityId::from_name("test"),
        all.clone(),
        Network::START_TIME,
    );
    let at_address = |address: &str| {
        let info = BotInfo::new("", [address.to_string()]);
        config.clone().with_info(&info).expect("the info fits")
    };
    let overlay = OverlayConfig::new(Topology::Hub, Some("0".to_string()), 3);
    let seeker = net.add_bot(at_address("0").with_overlay(overlay));
    // This bot has no overlay, so it never dials.
    let quiet = net.add_bot(at_address("1"));
    net.with_node(seeker, |node, now| node.add_peer_address(now, all[1], "1"));
    net.run_for(60 * SECOND);
    let handshakes = |net: &Network| net.node(seeker).stats().handshakes;
    assert!(handshakes(&net) > 0);
    net.partition(&[&[quiet]]);
    for _ in 0..120 {
        net.run_for(60 * SECOND);
        // Flood the address book, so that the address of the unreachable member is evicted.
        net.with_node(seeker, |node, now| {
            for peer in &all[2..] {
                node.add_peer_address(now, *peer, "nowhere");
            }
        });
    }
    let before = handshakes(&net);
    net.heal();
    net.run_for(1_200 * SECOND);
    assert!(handshakes(&net) > before);
}

fn ping(target: CallTarget) -> CallRequest {
    CallRequest::new(
        target,
        CommandName::new("ping").expect("the name is valid"),
        &[0x18, 42][..],
    )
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
    for number in 0..30_u8 {
        net.publish(bots[0], &[number])
            .expect("publishing is not blocked");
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
    net.with_node(bots[3], |node, now| {
        node.register_command(
            now,
            CommandName::new("ping").expect("the name is valid"),
            "answers",
        )
        .expect("no limit is reached");
        node.grant(now, Principal::AnyMember, CommandScope::All);
    });
    net.run_for(5 * SECOND);
    net.pause(bots[1], 60 * SECOND);
    let last = net.id(bots[3]);
    net.with_node(bots[0], |node, now| {
        node.call(now, ping(CallTarget::One(last)))
    })
    .expect("the call is valid");
    for _ in 0..20 {
        net.run_for(SECOND);
        let invocations: Vec<Invocation> = command_events(&net, bots[3])
            .filter_map(|event| {
                if let CommandEvent::Invocation(invocation) = event {
                    Some(invocation.clone())
                } else {
                    None
                }
            })
            .collect();
        for invocation in invocations {
            let result = HandlerResult::Done(invocation.arguments.clone());
            // Responding to the same invocation in a later round fails, which is harmless.
            let _ = net.with_node(bots[3], |node, now| {
                node.respond(now, &invocation.id, result)
            });
        }
    }
    let is_done = |event: &CommandEvent| {
        matches!(
            event,
            CommandEvent::Status {
                status: CallStatus::Done(_),
                ..
            }
        )
    };
    assert!(
        command_events(&net, bots[0]).any(is_done),
        "the call completes within 20 s, before the link to the paused relay times out"
    );
}

fn command_events(net: &Network, bot: BotRef) -> impl Iterator<Item = &CommandEvent> {
    net.events(bot).iter().filter_map(|(_, event)| {
        if let Event::Command(event) = event {
            Some(&**event)
        } else {
            None
        }
    })
}

#[test]
fn broadcast_command_calls_are_rate_limited_at_first_hop() {
    let (mut net, bots) = unlinked(7, 3);
    for index in 1..3 {
        net.dial(bots[index], bots[0]);
    }
    net.run_for(20 * SECOND);
    for _ in 0..120 {
        net.with_node(bots[1], |node, now| node.call(now, ping(CallTarget::All)))
            .expect("the call is valid");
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
fn sustained_calls(seconds: u32, configure: impl FnOnce(&mut Config)) -> (usize, usize) {
    let mut net = Network::new(3);
    net.enable_fast_mode();
    let ids = (0..2).map(|index| Network::identity_of(index).id());
    let mut config = Config::new(CommunityId::from_name("test"), ids, Network::START_TIME);
    configure(&mut config);
    let (caller, callee) = (net.add_bot(config.clone()), net.add_bot(config));
    net.dial(caller, callee);
    net.with_node(callee, |node, now| {
        let name = CommandName::new("ping").expect("the name is valid");
        node.register_command(now, name, "").expect("it fits");
        node.grant(now, Principal::AnyMember, CommandScope::All);
    });
    net.run_for(5 * SECOND);
    let (target, mut handled) = (CallTarget::One(net.id(callee)), 0);
    for tick in 0..(seconds + 1) * 100 {
        if tick < seconds * 100 {
            net.with_node(caller, |node, now| node.call(now, ping(target)))
                .expect("the call is valid");
        }
        net.run_for(SECOND / 100);
        while let Some((at, event)) = net.events(callee).get(handled).cloned()
            && at + 6 * SECOND / 10 <= net.now()
        {
            handled += 1;
            if let Event::Command(event) = event
                && let CommandEvent::Invocation(call) = *event
            {
                let result = HandlerResult::Done(call.arguments);
                net.with_node(callee, |node, now| node.respond(now, &call.id, result))
                    .expect("the call is running");
            }
        }
    }
    let (mut done, mut busy) = (0, 0);
    for (_, event) in net.events(caller) {
        if let Event::Command(event) = event
            && let CommandEvent::Status { status, .. } = &**event
        {
            done += usize::from(matches!(status, CallStatus::Done(_)));
            busy += usize::from(*status == CallStatus::Busy);
        }
    }
    (done, busy)
}

#[test]
fn default_command_limits_sustain_100_calls_a_second_with_60_running() {
    assert_eq!(sustained_calls(30, |_| {}), (3_000, 0));
}

#[test]
fn configured_call_rate_refuses_further_calls_as_busy() {
    let limit = |config: &mut Config| config.command_limits.call_rate = interbot::Rate::new(1, 10);
    assert_eq!(sustained_calls(1, limit), (10, 90));
}

#[test]
fn bulk_import_into_key_value_store_replicates_within_an_hour() {
    let mut net = Network::new(9);
    net.set_crypto(InsecureCrypto);
    net.enable_fast_mode();
    let ids = (0..2).map(|index| Network::identity_of(index).id());
    let config = Config::new(CommunityId::from_name("test"), ids, Network::START_TIME)
        .with_data(Quota::default());
    let bots = [net.add_bot(config.clone()), net.add_bot(config)];
    net.dial(bots[1], bots[0]);
    for index in 0..5_000 {
        let text = format!("{index}: {}", "text ".repeat(40));
        net.with_node(bots[0], |node, now| {
            node.put(
                now,
                Namespace::map("facts"),
                &format!("fact{index}"),
                text,
                None,
            )
        })
        .expect("no limit is reached");
        net.run_for(SECOND / 5);
    }
    net.run_for(60 * SECOND);
    let data = net.node(bots[1]).data().expect("shared data is enabled");
    assert_eq!(
        data.scan(UnixMillis(0), Namespace::map("facts"), "", None)
            .count(),
        5_000
    );
}

#[test]
fn overlay_stops_dialling_after_shutdown() {
    let all: Vec<BotId> = (0..6)
        .map(|index| Network::identity_of(index).id())
        .collect();
    let config = Config::new(
        CommunityId::from_name("test"),
        all.clone(),
        Network::START_TIME,
    );
    let config = config.with_overlay(OverlayConfig::new(Topology::Hub, None, 8));
    let mut node = Node::new(config, &Network::identity_of(0), [1; 32], Instant::ZERO);
    for id in &all[1..] {
        node.add_peer_address(Instant::ZERO, *id, format!("{id:?}"));
    }
    let dials = |node: &mut Node| {
        let actions = std::iter::from_fn(|| {
            if let Output::Do(action) = node.poll() {
                Some(action)
            } else {
                None
            }
        });
        actions
            .filter(|action| matches!(action, Action::Dial { .. }))
            .count()
    };
    let now = Instant::ZERO + 5 * SECOND;
    node.handle_timeout(now);
    assert!(dials(&mut node) > 0);
    node.shut_down(now);
    node.handle_timeout(now + 60 * SECOND);
    assert_eq!(dials(&mut node), 0);
}

#[test]
fn posts_published_while_isolated_are_all_delivered_after_reconnecting() {
    let (mut net, bots) = unlinked(12, 2);
    for second in 0..8_u32 {
        for number in 0..1_000 {
            // Each post is as long as a chat message. Together they exceed a link's send window.
            let text = format!("{:<60}", second * 1_000 + number);
            net.publish(bots[0], text.as_bytes())
                .expect("publishing is not blocked");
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

#[test]
fn garbage_collecting_many_store_entries_fills_at_most_half_of_output_queue() {
    const START: u64 = 1_800_000_000_000;
    let identity = Identity::from_seed([1; 32]);
    let mut config = Config::new(
        CommunityId::from_name("test"),
        [identity.id()],
        UnixMillis(START),
    )
    .with_data(Quota::default());
    config.limits.max_queued_outputs = 1_000;
    let mut node = Node::new(config, &identity, [9; 32], Instant::ZERO);
    // Polls all queued actions before executing them. Returns their number and the number of
    // deletions.
    let drain = |node: &mut Node, now| {
        let actions: Vec<Action> = std::iter::from_fn(|| match node.poll() {
            Output::Do(action) => Some(action),
            Output::Idle { .. } => None,
        })
        .collect();
        let (count, mut deleted) = (actions.len(), 0);
        for action in actions {
            if let Action::Persist { id, item } = action {
                deleted += usize::from(item.value.is_empty());
                node.handle_persisted(now, id);
            }
        }
        (count, deleted)
    };
    for key in 0..3_000 {
        node.put(
            Instant::ZERO,
            Namespace::per_author("own"),
            &key.to_string(),
            "x",
            None,
        )
        .expect("no limit is reached");
        node.delete(
            Instant::ZERO,
            Namespace::per_author("own"),
            &key.to_string(),
        )
        .expect("the key exists");
        while drain(&mut node, Instant::ZERO).0 > 0 {}
    }
    assert_eq!(node.data().expect("shared data is enabled").len(), 3_000);
    node.set_wall_clock(Instant::ZERO, UnixMillis(START + 31 * 24 * 3_600 * 1000));
    assert_eq!(
        node.data().expect("shared data is enabled").len(),
        1,
        "only the GC marker remains"
    );
    let (mut now, mut deleted) = (Instant::ZERO, 0);
    while deleted < 3_000 {
        let (queued, newly_deleted) = drain(&mut node, now);
        assert!(queued <= 501, "{queued}");
        deleted += newly_deleted;
        now = now + Duration::from_millis(5);
        node.handle_timeout(now);
        assert!(now < Instant::from_millis(1_000), "{deleted}");
    }
}
