//! Whole nodes in virtual time: links, posts, and what goes wrong.
#![cfg(feature = "sim")]

use std::collections::BTreeSet;
use std::time::Duration;

use interbot::lab::{BotRef, Latency, Lie, Line, Network, ToyCrypto};
use interbot::node::PublishError;
use interbot::protocol::commands::{Answer, Outcome, Run, Target, Which, Who};
use interbot::protocol::data::{Quota, Rule};
use interbot::protocol::heads::{Freshness, HeadVersion};
use interbot::protocol::link::{Fault, Side};
use interbot::{
    Action, BotId, Card, CloseReason, Code, CommandEvent, CommandName, CommunityId, Config, Event,
    Identity, Instant, Namespaces, NeighbourConfig, Node, Output, Post, Request, UnixMillis,
};

const SECOND: Duration = Duration::from_secs(1);

/// A tree: everybody but the first dials the bot at half its place.
fn tree(seed: u64, count: usize) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let bots = net.add_members("test", count);
    for at in 1..count {
        net.dial(bots[at], bots[(at - 1) / 2]);
    }
    net.run_for(5 * SECOND);
    (net, bots)
}

fn seqs(net: &Network, bot: BotRef, origin: BotId) -> Vec<u64> {
    net.posts(bot)
        .iter()
        .map(|post| post.id())
        .filter(|id| id.origin == origin)
        .map(|id| id.seq)
        .collect()
}

fn closings(net: &Network, bot: BotRef) -> Vec<CloseReason> {
    let reasons = net.events(bot).iter().filter_map(|(_, event)| match event {
        Event::Closed { reason, .. } => Some(*reason),
        _ => None,
    });
    reasons.collect()
}

#[test]
fn i5_every_bot_gets_every_post_once_and_in_its_authors_order() {
    let (mut net, bots) = tree(1, 15);
    for n in 0..30u32 {
        for author in [bots[0], bots[7], bots[14]] {
            net.publish(author, &n.to_be_bytes())
                .expect("nothing is busy");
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
        assert_eq!(net.node(*bot).stats().live.duplicates, 0);
    }
}

#[test]
fn i5_a_cycle_of_three_terminates() {
    let mut net = Network::new(2);
    let bots = net.add_members("test", 3);
    for at in 0..3 {
        net.dial(bots[at], bots[(at + 1) % 3]);
    }
    net.run_for(5 * SECOND);
    let sent = |net: &Network| {
        bots.iter()
            .map(|bot| net.node(*bot).stats().sent_bytes)
            .sum::<u64>()
    };
    let before = sent(&net);
    net.publish(bots[0], b"round and round")
        .expect("nothing is busy");
    net.run_for(SECOND);
    for bot in &bots[1..] {
        assert_eq!(net.posts(*bot).len(), 1);
    }
    // Four copies: two from the author, one each way between the others.
    assert!(sent(&net) - before < 4 * 220, "{}", sent(&net) - before);
    assert_eq!(
        bots.iter()
            .map(|bot| net.node(*bot).stats().live.duplicates)
            .sum::<u64>(),
        2
    );
}

#[test]
fn the_same_run_gives_the_same_bytes_and_early_wake_ups_change_nothing() {
    let run = |seed, early: Option<u64>| {
        let mut net = Network::new(seed);
        if let Some(early) = early {
            net.wake_early(early);
        }
        let bots = net.add_members("test", 7);
        for at in 1..7 {
            net.dial(bots[at], bots[(at - 1) / 2]);
        }
        net.run_for(3 * SECOND);
        for n in 0..50u8 {
            net.publish(bots[3], &[n; 100]).expect("nothing is busy");
            net.run_for(Duration::from_millis(3));
        }
        net.run_for(SECOND);
        net.crash(bots[1]);
        net.run_for(40 * SECOND);
        net.restart(bots[1]);
        net.dial(bots[1], bots[0]);
        net.run_for(60 * SECOND);
        net.publish(bots[4], b"after").expect("nothing is busy");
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
fn i28_a_partition_closes_links_and_they_come_back() {
    let (mut net, bots) = tree(3, 7);
    net.partition(&[&[bots[1], bots[3], bots[4]]]);
    net.run_for(60 * SECOND);
    assert!(closings(&net, bots[0]).contains(&Fault::Silence.into()));
    assert!(closings(&net, bots[1]).contains(&Fault::Silence.into()));
    net.publish(bots[3], b"in here").expect("nothing is busy");
    net.run_for(SECOND);
    assert_eq!((net.posts(bots[4]).len(), net.posts(bots[6]).len()), (1, 0));
    net.heal();
    net.run_for(120 * SECOND);
    assert!(net.peers(bots[0]).contains(&net.id(bots[1])));
    net.publish(bots[3], b"everywhere")
        .expect("nothing is busy");
    net.run_for(SECOND);
    assert_eq!(
        (net.posts(bots[4]).len(), net.posts(bots[6]).len()),
        (2, 2),
        "what was said meanwhile comes too"
    );
}

#[test]
fn an_idle_network_stays_linked_for_a_day() {
    let (mut net, bots) = tree(4, 7);
    net.run_for(24 * 3600 * SECOND);
    for bot in &bots {
        assert_eq!(closings(&net, *bot), []);
    }
    net.publish(bots[5], b"still here")
        .expect("nothing is busy");
    net.run_for(SECOND);
    assert_eq!(net.posts(bots[3]).len(), 1);
}

#[test]
fn a_post_leaves_only_once_its_number_is_durable() {
    let (mut net, bots) = tree(5, 3);
    net.set_disk_latency(10 * SECOND);
    net.publish(bots[0], b"slow disk").expect("nothing is busy");
    net.set_disk_latency(Duration::from_millis(1));
    net.run_for(9 * SECOND);
    assert_eq!(net.posts(bots[1]), []);
    net.run_for(2 * SECOND);
    assert_eq!(net.posts(bots[1]).len(), 1);
}

#[test]
fn a_crash_at_any_moment_never_lets_two_posts_have_one_name() {
    for crash_after in 0..12 {
        let (mut net, bots) = tree(6 + crash_after, 3);
        net.set_disk_latency(Duration::from_millis(4));
        let mut bodies = BTreeSet::new();
        for round in 0..4u8 {
            for n in 0..3u8 {
                net.publish(bots[1], &[round, n]).expect("nothing is busy");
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
        let names: BTreeSet<_> = bodies.iter().map(|(id, _)| *id).collect();
        assert_eq!(names.len(), bodies.len(), "crash after {crash_after} ms");
        assert!(names.len() >= 4, "posts got through: {names:?}");
    }
}

#[test]
fn an_orderly_stop_keeps_what_was_seen_and_a_new_start_goes_on_counting() {
    let mut net = Network::new(20);
    let config = Config::new(
        CommunityId::from_name("test"),
        (0..4).map(|at| Network::identity_of(at).id()),
        Network::DATE,
    );
    let bots = [0; 3].map(|_| net.add(config.clone()));
    let puppet = net.add_liar(config, Lie::Nothing);
    net.dial(bots[1], bots[0]);
    net.dial(bots[2], bots[0]);
    net.dial(puppet, bots[1]);
    net.run_for(5 * SECOND);
    let say = |net: &mut Network, posts: &[Post]| {
        net.with_puppet(puppet, |puppet, now| {
            let (link, _) = puppet.links().next().expect("a link");
            let mut send = |post: &Post| puppet.send(now, link, post);
            assert!(posts.iter().all(&mut send));
        });
        net.run_for(SECOND);
    };
    let theirs = net.with_puppet(puppet, |puppet, _| puppet.sign(b"theirs", false));
    say(&mut net, std::slice::from_ref(&theirs));
    net.publish(bots[0], b"one").expect("nothing is busy");
    net.publish(bots[1], b"own").expect("nothing is busy");
    net.run_for(SECOND);
    let old = [net.posts(puppet), vec![theirs]].concat();
    assert_eq!(
        old.iter().map(Post::body).collect::<Vec<_>>(),
        [&b"own"[..], b"one", b"theirs"]
    );
    assert_eq!(net.posts(bots[1]).len(), 2);
    net.stop(bots[1]);
    net.run_for(SECOND);
    let reason = CloseReason::Peer {
        code: Code::GoingAway,
        retry_after: Duration::ZERO,
    };
    assert_eq!(closings(&net, bots[0]), [reason]);
    net.restart(bots[1]);
    net.dial(bots[1], bots[0]);
    net.run_for(10 * SECOND);
    say(&mut net, &old);
    assert_eq!(
        net.posts(bots[1]).len(),
        2,
        "no old post is handed over again"
    );
    assert!(net.node(bots[1]).stats().live.duplicates >= 3);
    let again = net.publish(bots[1], b"own again").expect("nothing is busy");
    net.run_for(SECOND);
    assert_eq!(again.seq, 2);
    assert_eq!(seqs(&net, bots[0], net.id(bots[1])), [1, 2]);
}

#[test]
fn an_unlisted_key_is_refused_and_told_so_under_the_links_keys() {
    let mut net = Network::new(7);
    let bots = net.add_members("test", 2);
    let ids = [net.id(bots[0]), net.id(bots[1])].to_vec();
    let stranger = net.add(Config::new(
        CommunityId::from_name("test"),
        ids,
        Network::DATE,
    ));
    net.dial(stranger, bots[0]);
    net.run_for(SECOND / 4);
    let told = CloseReason::Peer {
        code: Code::UnknownMember,
        retry_after: Duration::ZERO,
    };
    assert_eq!(closings(&net, stranger), [told]);
    assert_eq!(
        closings(&net, bots[0]),
        [CloseReason::Here(Code::UnknownMember)]
    );
    assert_eq!(net.peers(bots[0]), []);
}

#[test]
fn another_community_is_met_with_silence() {
    let mut net = Network::new(8);
    let bots = net.add_members("test", 2);
    let ids = vec![net.id(bots[0])];
    let other = net.add(Config::new(
        CommunityId::from_name("other"),
        ids,
        Network::DATE,
    ));
    net.dial(other, bots[0]);
    net.run_for(SECOND / 4);
    assert_eq!(closings(&net, bots[0]), [Fault::BadTag.into()]);
    assert_eq!(closings(&net, other), [CloseReason::Ended]);
}

#[test]
fn two_bots_that_dial_each_other_keep_the_link_of_the_lower_id() {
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
            .map(|at| net.node(bots[at]).links().collect::<Vec<_>>())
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
        net.publish(bots[0], b"once").expect("nothing is busy");
        net.run_for(SECOND);
        assert_eq!(net.posts(bots[1]).len(), 1);
    }
}

#[test]
fn a_second_link_in_one_direction_is_refused_and_a_dead_first_one_gives_way() {
    let mut net = Network::new(9);
    let bots = net.add_members("test", 2);
    net.set_line_between(
        bots[1],
        bots[0],
        Line {
            bytes_per_second: Some(1_000),
            ..Line::default()
        },
    );
    net.dial(bots[1], bots[0]);
    net.run_for(5 * SECOND);
    // The child restarts so fast that its parent has not noticed: its old stream is stuck behind a long post, not closed.
    net.publish(bots[1], &[7; 60_000]).expect("nothing is busy");
    net.run_for(SECOND);
    net.crash(bots[1]);
    net.restart(bots[1]);
    net.set_line_between(bots[1], bots[0], Line::default());
    net.dial(bots[1], bots[0]);
    // A probe takes 10 s; without it the first one would stay until 25 s of silence have passed.
    net.run_for(11 * SECOND);
    let refused = CloseReason::Here(Code::AlreadyConnected);
    let (refusals, others): (Vec<_>, Vec<_>) = closings(&net, bots[0])
        .into_iter()
        .partition(|why| *why == refused);
    assert_eq!(
        (refusals.is_empty(), others),
        (false, vec![Fault::Silence.into()])
    );
    net.run_for(20 * SECOND);
    assert_eq!(net.peers(bots[0]), [net.id(bots[1])]);
    net.publish(bots[1], b"back").expect("nothing is busy");
    // The long post before it never left.
    net.run_for(5 * SECOND);
    assert_eq!(net.posts(bots[0]).len(), 1);
}

#[test]
fn i2_a_client_only_bot_takes_no_links() {
    let mut net = Network::new(10);
    let mut config = Config::new(CommunityId::from_name("test"), vec![], Network::DATE);
    config.members = std::sync::Arc::new((0..2).map(|at| Network::identity_of(at).id()).collect());
    let server = net.add(config.clone());
    config.capabilities = interbot::protocol::link::Capabilities::CLIENT_ONLY;
    let client = net.add(config);
    net.dial(server, client);
    net.run_for(2 * SECOND);
    assert_eq!(net.peers(server), []);
    assert!(
        closings(&net, server)
            .iter()
            .all(|reason| *reason == CloseReason::Unreachable)
    );
    net.dial(client, server);
    net.run_for(5 * SECOND);
    assert_eq!(net.peers(server), [net.id(client)]);
}

#[test]
fn a_peer_that_stops_reading_is_cut_off_and_nobody_else_loses_anything() {
    let (mut net, bots) = tree(11, 7);
    net.set_deaf(bots[2], bots[0], true);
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
        closings(&net, bots[0]).contains(&Fault::Stalled.into()),
        "{:?}",
        closings(&net, bots[0])
    );
    let all: Vec<u64> = (1..=published).collect();
    for bot in [0, 1, 4] {
        assert_eq!(seqs(&net, bots[bot], net.id(bots[3])), all);
        let lost: Vec<_> = closings(&net, bots[bot])
            .into_iter()
            .filter(|r| *r != Fault::Stalled.into())
            .collect();
        assert!(bot == 0 || lost.is_empty(), "bot {bot}: {lost:?}");
    }
}

#[test]
fn a_slow_link_that_moves_is_not_taken_for_silence() {
    let (mut net, bots) = tree(14, 3);
    let mut published = 0;
    // Bot 1 reads in gulps, with eight seconds between them: answers to keepalives come late, behind all that is queued.
    for tick in 0..6000 {
        let gulp = tick % 180 < 20;
        net.set_deaf(bots[1], bots[0], !gulp);
        published += u64::from(net.publish(bots[0], &[9; 3000]).is_ok());
        net.run_for(Duration::from_millis(50));
    }
    net.set_deaf(bots[1], bots[0], false);
    net.run_for(30 * SECOND);
    assert_eq!(
        (closings(&net, bots[0]), closings(&net, bots[1])),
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
fn a_line_of_8_kb_a_second_with_full_buffers_is_not_taken_for_silence() {
    for capacity_bytes in [16 * 1024, 128 * 1024] {
        let mut net = Network::new(5);
        let bots = net.add_members("slow line", 2);
        let slow = Line {
            bytes_per_second: Some(8_000),
            capacity_bytes,
            ..Line::default()
        };
        net.set_line_between(bots[0], bots[1], slow);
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
        assert_eq!(closings(&net, bots[0]), [], "{capacity_bytes} bytes");
        assert_eq!(net.posts(bots[1]).len(), published);
    }
}

#[test]
fn backpressure_reaches_the_author_and_nothing_is_lost() {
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
            .any(|(_, event)| *event == Event::Ready)
    );
    let all: Vec<u64> = (1..=published).collect();
    for bot in &bots[..6] {
        assert_eq!(seqs(&net, *bot, net.id(bots[6])), all);
    }
    assert!(bots.iter().all(|bot| closings(&net, *bot).is_empty()));
}

#[test]
fn a_lost_peer_is_dialled_again_ever_more_rarely() {
    let (mut net, bots) = tree(13, 2);
    net.crash(bots[0]);
    net.run_for(3600 * SECOND);
    let times: Vec<Instant> = net
        .events(bots[1])
        .iter()
        .filter(|(_, event)| {
            matches!(
                event,
                Event::Closed {
                    reason: CloseReason::Unreachable,
                    ..
                }
            )
        })
        .map(|(at, _)| *at)
        .collect();
    assert!(
        (8..20).contains(&times.len()),
        "{} attempts in an hour",
        times.len()
    );
    for pair in times.windows(2) {
        let wait = pair[1].since(pair[0]);
        assert!(
            wait >= Duration::from_millis(500) && wait <= Duration::from_secs(901),
            "{wait:?}"
        );
    }
    net.restart(bots[0]);
    net.run_for(901 * SECOND);
    assert_eq!(net.peers(bots[1]), [net.id(bots[0])]);
}

#[test]
fn a_ring_that_holds_itself_up_is_cut_in_one_place_and_goes_on() {
    for seed in 0..10 {
        let mut net = Network::new(200 + seed);
        let bots = net.add_members("test", 6);
        for at in 0..6 {
            net.dial(bots[at], bots[(at + 1) % 6]);
        }
        net.run_for(5 * SECOND);
        // Everybody's queues fill while nothing flows; then nobody reads because everybody's queues are full.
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
        let stalled: CloseReason = Fault::Stalled.into();
        let cut = bots
            .iter()
            .flat_map(|bot| closings(&net, *bot))
            .filter(|reason| *reason == stalled)
            .count();
        assert_eq!(cut, 1, "seed {seed}");
        let delivered: usize = bots.iter().map(|bot| net.posts(*bot).len()).sum();
        assert_eq!(delivered, published * 5, "seed {seed}");
    }
}

/// Milliseconds until posts of the second bot are at the third, each through the first; the slowest of thirty.
fn slowest(with_flooder: bool) -> u128 {
    let mut net = Network::new(21);
    net.set_crypto(ToyCrypto);
    let config = Config::new(
        CommunityId::from_name("test"),
        (0..4).map(|at| Network::identity_of(at).id()),
        Network::DATE,
    );
    let mut bots: Vec<BotRef> = (0..3).map(|_| net.add(config.clone())).collect();
    if with_flooder {
        bots.push(net.add_liar(
            config,
            Lie::Flooder {
                posts_per_second: 20_000,
            },
        ));
    }
    (1..bots.len()).for_each(|at| net.dial(bots[at], bots[0]));
    net.run_for(10 * SECOND);
    let mut took = Vec::new();
    for number in 0..30_u8 {
        let at = net.now();
        let id = net.publish(bots[1], &[number]).expect("nothing is busy");
        net.run_for(Duration::from_millis(300));
        let came = net
            .events(bots[2])
            .iter()
            .rev()
            .find(|(_, event)| matches!(event, Event::Post { post, .. } if post.id() == id));
        took.push(came.expect("it came").0.since(at).as_millis());
    }
    took.into_iter().max().unwrap_or_default()
}

#[test]
fn inv13_a_member_above_its_budget_slows_nobody_else() {
    let (calm, flooded) = (slowest(false), slowest(true));
    assert!(
        flooded * 10 <= calm * 11,
        "{flooded} ms with a flooder, {calm} ms without"
    );
}

#[test]
fn inv14_whoever_pauses_is_silent_and_nothing_else_is_said_of_it() {
    for seed in 0..10 {
        let mut net = Network::new(seed);
        let all: Vec<BotId> = (0..12).map(|at| Network::identity_of(at).id()).collect();
        let config = Config::new(CommunityId::from_name("test"), all.clone(), Network::DATE);
        let bots: Vec<BotRef> = (0..12).map(|_| net.add(config.clone())).collect();
        (1..12).for_each(|at| net.dial(bots[at], bots[(at - 1) / 2]));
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
            .filter(|at| (at * 7 + seed as usize).is_multiple_of(3))
            .map(|at| bots[at])
            .collect();
        paused
            .iter()
            .for_each(|bot| net.pause(*bot, Duration::from_secs(20 * (seed + 1))));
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
                .filter(|seen| seen.freshness() == Freshness::Fresh)
                .count()
        };
        assert_eq!(
            bots.iter().map(fresh).collect::<Vec<_>>(),
            [12; 12],
            "seed {seed}: all are back"
        );
    }
}

/// Bots that announce themselves, not linked yet.
fn announcing(seed: u64, count: usize) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let all = (0..count).map(|at| Network::identity_of(at).id());
    let config = Config::new(CommunityId::from_name("test"), all, Network::DATE);
    let bots = (0..count).map(|_| net.add(config.clone())).collect();
    (net, bots)
}

fn bodies(net: &Network, bot: BotRef) -> Vec<u8> {
    net.posts(bot).iter().map(|post| post.body()[0]).collect()
}

#[test]
fn posts_come_once_and_in_order_whenever_their_reader_crashes() {
    for crash_after in 0..12 {
        let (mut net, bots) = announcing(30 + crash_after, 2);
        net.set_disk_latency(Duration::from_millis(4));
        net.dial(bots[1], bots[0]);
        net.run_for(5 * SECOND);
        for number in 0..40 {
            net.publish(bots[0], &[number]).expect("nothing is busy");
            net.run_for(Duration::from_millis(3));
            if number % 10 == 9 {
                net.run_for(Duration::from_millis(crash_after));
                net.crash(bots[1]);
                net.run_for(SECOND);
                net.restart(bots[1]);
                net.dial(bots[1], bots[0]);
            }
        }
        net.run_for(20 * SECOND);
        let heard = bodies(&net, bots[1]);
        assert!(
            heard.is_sorted_by(|one, next| one < next),
            "crash after {crash_after} ms: {heard:?}"
        );
        // What was written down when the power went, and not shown yet, is lost: a write's worth.
        assert!(
            heard.len() >= 40 - 3 * 4,
            "crash after {crash_after} ms: {heard:?}"
        );
    }
}

#[test]
fn what_was_said_during_an_absence_comes_before_what_is_said_now() {
    for seed in 0..10 {
        let (mut net, bots) = announcing(50 + seed, 4);
        (1..4).for_each(|at| net.dial(bots[at], bots[at - 1]));
        net.run_for(10 * SECOND);
        let say = |net: &mut Network, numbers: std::ops::Range<u8>, pause: u64| {
            for number in numbers {
                net.publish(bots[0], &[number]).expect("nothing is busy");
                net.run_for(Duration::from_millis(pause));
            }
        };
        say(&mut net, 0..10, 50);
        net.crash(bots[3]);
        // Its author starts anew meanwhile, too.
        say(&mut net, 10..60, 500);
        net.stop(bots[0]);
        net.restart(bots[0]);
        net.dial(bots[0], bots[1]);
        net.run_for(10 * SECOND);
        say(&mut net, 60..100, 500);
        net.restart(bots[3]);
        net.dial(bots[3], bots[2]);
        // Live from the first moment, while the rest is still asked for.
        say(&mut net, 100..200, 10);
        net.run_for(10 * SECOND);
        assert_eq!(
            bodies(&net, bots[3]),
            (0..200).collect::<Vec<u8>>(),
            "seed {seed}"
        );
    }
}

#[test]
fn an_old_post_is_not_new_after_a_power_cut() {
    let mut net = Network::new(7);
    let config = Config::new(
        CommunityId::from_name("test"),
        (0..3).map(|at| Network::identity_of(at).id()),
        Network::DATE,
    );
    let (author, reader) = (net.add(config.clone()), net.add(config.clone()));
    let relay = net.add_liar(config, Lie::Replayer);
    [author, reader]
        .iter()
        .for_each(|bot| net.dial(*bot, relay));
    net.run_for(5 * SECOND);
    net.publish(author, b"the server moves today")
        .expect("nothing is busy");
    net.run_for(5 * SECOND);
    net.crash(reader);
    net.run_for(3_600 * SECOND);
    net.restart(reader);
    net.dial(reader, relay);
    net.run_for(30 * SECOND);
    assert_eq!(net.posts(reader).len(), 1);
}

#[test]
fn a_bot_knows_what_it_sent_to_nobody_yet() {
    let (mut net, bots) = announcing(8, 2);
    let unsent = |net: &Network| net.node(bots[0]).unsent();
    for number in 0..3 {
        net.publish(bots[0], &[number]).expect("nothing is busy");
        net.run_for(SECOND);
    }
    assert_eq!(unsent(&net), 3, "nobody is linked");
    net.dial(bots[0], bots[1]);
    net.run_for(5 * SECOND);
    assert_eq!((unsent(&net), bodies(&net, bots[1])), (0, vec![0, 1, 2]));
    net.set_line_between(
        bots[0],
        bots[1],
        Line {
            bytes_per_second: Some(1_000),
            capacity_bytes: 4_096,
            ..Line::default()
        },
    );
    net.crash(bots[1]);
    net.restart(bots[1]);
    net.run_for(30 * SECOND);
    for body in [[9; 30_000], [10; 30_000]] {
        net.publish(bots[0], &body).expect("nothing is busy");
        net.run_for(SECOND);
    }
    assert_eq!(unsent(&net), 1, "the line takes one after the other");
}

#[test]
fn ages_go_on_while_nobody_says_anything() {
    let (mut net, bots) = announcing(9, 2);
    net.dial(bots[1], bots[0]);
    net.run_for(10 * SECOND);
    net.crash(bots[1]);
    let age = |net: &mut Network| {
        let other = net.id(bots[1]);
        net.with(bots[0], |node, now| {
            node.handle_timeout(now);
            node.heads().get(&other).expect("it was heard").age
        })
    };
    let before = age(&mut net);
    net.run_for(7 * SECOND);
    assert_eq!(age(&mut net) - before, 7 * SECOND);
}

#[test]
fn a_bot_that_is_told_to_dial_whom_it_dials_by_itself_has_one_link_with_it() {
    let mut net = Network::new(10);
    let config = Config::new(
        CommunityId::from_name("test"),
        (0..3).map(|at| Network::identity_of(at).id()),
        Network::DATE,
    );
    let bots = [0, 1, 2].map(|at: usize| {
        let wanted = NeighbourConfig {
            address: Some(at.to_string()),
            children: 3,
            ..NeighbourConfig::default()
        };
        net.add(config.clone().finding_neighbours(wanted))
    });
    let first = net.id(bots[0]);
    (1..3).for_each(|at| net.dial(bots[at], bots[0]));
    // Until the others' addresses are on disk.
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
fn a_member_whose_address_was_forgotten_is_found_by_its_card() {
    let mut net = Network::new(11);
    let all: Vec<BotId> = (0..100).map(|at| Network::identity_of(at).id()).collect();
    let config = Config::new(CommunityId::from_name("test"), all.clone(), Network::DATE);
    let at_address = |address: &str| {
        let card = Card {
            endpoints: vec![address.to_string()],
            ..Card::default()
        };
        config.clone().announcing(&card).expect("a short card")
    };
    let wanted = NeighbourConfig {
        address: Some("0".to_string()),
        children: 3,
        ..NeighbourConfig::default()
    };
    let seeker = net.add(at_address("0").finding_neighbours(wanted));
    // It dials nobody.
    let quiet = net.add(at_address("1"));
    net.with(seeker, |node, now| node.introduce(now, all[1], "1"));
    net.run_for(60 * SECOND);
    let visits = |net: &Network| net.node(seeker).stats().handshakes;
    assert!(visits(&net) > 0);
    net.partition(&[&[quiet]]);
    for _ in 0..120 {
        net.run_for(60 * SECOND);
        // Each takes the place of somebody who does not answer.
        net.with(seeker, |node, now| {
            (2..100).for_each(|at| node.introduce(now, all[at], "nowhere"))
        });
    }
    let before = visits(&net);
    net.heal();
    net.run_for(1_200 * SECOND);
    assert!(visits(&net) > before);
}

fn ping(target: Target) -> Request {
    Request::new(
        target,
        CommandName::new("ping").expect("a good name"),
        &[0x18, 42][..],
    )
}

#[test]
fn who_comes_back_in_order_gets_what_it_had_once_more_and_not_from_everybody() {
    let (mut net, bots) = announcing(5, 5);
    let dial_all = |net: &mut Network| (0..4).for_each(|at| net.dial(bots[4], bots[at]));
    (1..4).for_each(|at| net.dial(bots[at], bots[0]));
    dial_all(&mut net);
    net.run_for(20 * SECOND);
    for number in 0..30_u8 {
        net.publish(bots[0], &[number]).expect("nothing is busy");
        net.run_for(SECOND);
    }
    net.stop(bots[4]);
    net.run_for(SECOND);
    net.restart(bots[4]);
    dial_all(&mut net);
    net.run_for(60 * SECOND);
    let stats = net.node(bots[4]).stats().live;
    assert_eq!((net.posts(bots[4]).len(), stats.missed), (30, 0));
    assert!(
        stats.duplicates <= 30,
        "{} posts came again",
        stats.duplicates
    );
}

#[test]
fn a_member_that_keeps_letters_back_stops_no_command() {
    let (mut net, bots) = announcing(6, 4);
    // From the first to the last there are two ways, and HEADs come by the shorter one.
    for (from, to, millis) in [(0, 1, 5), (1, 3, 5), (0, 2, 80), (2, 3, 80)] {
        let line = Line {
            latency: Latency::Fixed { ms: millis },
            ..Line::default()
        };
        net.set_line_between(bots[from], bots[to], line);
        net.set_line_between(bots[to], bots[from], line);
        net.dial(bots[from], bots[to]);
    }
    net.run_for(20 * SECOND);
    net.with(bots[3], |node, now| {
        node.offer(
            now,
            CommandName::new("ping").expect("a good name"),
            "answers",
        )
        .expect("there is room");
        node.allow(now, Who::Everybody, Which::All);
    });
    net.run_for(5 * SECOND);
    net.pause(bots[1], 60 * SECOND);
    let last = net.id(bots[3]);
    net.with(bots[0], |node, now| node.call(now, ping(Target::One(last))))
        .expect("a good call");
    for _ in 0..20 {
        net.run_for(SECOND);
        let runs: Vec<Run> = commands(&net, bots[3])
            .filter_map(|event| {
                if let CommandEvent::Run(run) = event {
                    Some(run.clone())
                } else {
                    None
                }
            })
            .collect();
        for run in runs {
            let result = Outcome::Done(run.arguments.clone());
            // The second time it is over.
            let _ = net.with(bots[3], |node, now| node.finish(now, &run.id, result));
        }
    }
    let is_done = |event: &CommandEvent| {
        matches!(
            event,
            CommandEvent::Answer {
                answer: Answer::Done(_),
                ..
            }
        )
    };
    assert!(
        commands(&net, bots[0]).any(is_done),
        "within 20 s, and before the link to the silent one ends"
    );
}

fn commands(net: &Network, bot: BotRef) -> impl Iterator<Item = &CommandEvent> {
    net.events(bot).iter().filter_map(|(_, event)| {
        if let Event::Command(event) = event {
            Some(&**event)
        } else {
            None
        }
    })
}

#[test]
fn a_member_that_calls_everybody_all_the_time_is_heard_up_to_a_limit() {
    let (mut net, bots) = announcing(7, 3);
    (1..3).for_each(|at| net.dial(bots[at], bots[0]));
    net.run_for(20 * SECOND);
    for _ in 0..60 {
        net.with(bots[1], |node, now| node.call(now, ping(Target::All)))
            .expect("a good call");
    }
    net.run_for(SECOND);
    let excess: Vec<u64> = bots
        .iter()
        .map(|bot| net.node(*bot).stats().live.excess)
        .collect();
    assert_eq!(excess, [20, 0, 0], "the first neighbour passes on forty");
}

#[test]
fn what_another_program_has_collected_over_years_moves_in_within_an_hour() {
    let mut net = Network::new(9);
    net.set_crypto(ToyCrypto);
    net.run_fast();
    let ids = (0..2).map(|at| Network::identity_of(at).id());
    let facts = Namespaces::default()
        .declare("facts", Rule::Shared, Quota::default())
        .expect("a good name");
    let config = Config::new(CommunityId::from_name("test"), ids, Network::DATE).sharing(facts);
    let bots = [net.add(config.clone()), net.add(config)];
    net.dial(bots[1], bots[0]);
    for at in 0..5_000 {
        let text = format!("{at}: {}", "text ".repeat(40));
        net.with(bots[0], |node, now| {
            node.put(now, "facts", &format!("fact{at}"), text, None)
        })
        .expect("there is room");
        net.run_for(SECOND / 5);
    }
    net.run_for(60 * SECOND);
    let data = net.node(bots[1]).data().expect("it shares data");
    assert_eq!(data.list(UnixMillis(0), "facts").count(), 5_000);
}

#[test]
fn whoever_shuts_down_dials_nobody_any_more() {
    let all: Vec<BotId> = (0..6).map(|at| Network::identity_of(at).id()).collect();
    let config = Config::new(CommunityId::from_name("test"), all.clone(), Network::DATE);
    let config = config.finding_neighbours(NeighbourConfig {
        children: 8,
        ..NeighbourConfig::default()
    });
    let mut node = Node::new(config, &Network::identity_of(0), [1; 32], Instant::ZERO);
    all[1..]
        .iter()
        .for_each(|id| node.introduce(Instant::ZERO, *id, format!("{id:?}")));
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
fn what_was_said_during_minutes_alone_arrives_however_much_it_is() {
    let (mut net, bots) = announcing(12, 2);
    net.crash(bots[1]);
    for second in 0..8_u32 {
        for number in 0..1_000 {
            // As long as a line of a chat: all of them together do not fit a link's queue.
            let line = format!("{:<60}", second * 1_000 + number);
            net.publish(bots[0], line.as_bytes())
                .expect("nothing is busy");
        }
        net.run_for(2 * SECOND);
    }
    net.run_for(180 * SECOND);
    net.restart(bots[1]);
    net.dial(bots[1], bots[0]);
    // Sooner than anybody would say anything else.
    net.run_for(5 * SECOND);
    let number = |body: &[u8]| {
        std::str::from_utf8(body)
            .expect("text")
            .trim()
            .parse()
            .expect("a number")
    };
    let heard: Vec<u32> = net
        .posts(bots[1])
        .iter()
        .map(|post| number(&post.body()))
        .collect();
    assert_eq!(heard, (0..8_000).collect::<Vec<_>>());
}

#[test]
fn however_much_data_are_forgotten_at_once_there_is_room_for_other_outputs() {
    const START: u64 = 1_800_000_000_000;
    let me = Identity::from_seed([1; 32]);
    let budget = Quota {
        entries: 3_000,
        bytes: 1 << 20,
        writes_per_hour: 6_000,
    };
    let spaces = Namespaces::default()
        .declare("own", Rule::Own, budget)
        .expect("a good name");
    let mut config =
        Config::new(CommunityId::from_name("test"), [me.id()], UnixMillis(START)).sharing(spaces);
    config.limits.outbox = 1_000;
    let mut node = Node::new(config, &me, [9; 32], Instant::ZERO);
    // Takes all that waits, and does it then; how much it was, and how many records went.
    let drain = |node: &mut Node, now| {
        let waits: Vec<Action> = std::iter::from_fn(|| match node.poll() {
            Output::Do(action) => Some(action),
            Output::Idle { .. } => None,
        })
        .collect();
        let (count, mut gone) = (waits.len(), 0);
        for action in waits {
            if let Action::Persist { id, record } = action {
                gone += usize::from(record.value.is_empty());
                node.persisted(now, id);
            }
        }
        (count, gone)
    };
    for key in 0..3_000 {
        node.put(Instant::ZERO, "own", &key.to_string(), "x", None)
            .expect("there is room");
        node.delete(Instant::ZERO, "own", &key.to_string())
            .expect("it is there");
        while drain(&mut node, Instant::ZERO).0 > 0 {}
    }
    assert_eq!(node.data().expect("it shares data").len(), 3_000);
    node.set_wall_clock(Instant::ZERO, UnixMillis(START + 3 * 24 * 3_600 * 1000));
    assert_eq!(node.data().expect("it shares data").len(), 1, "the floor");
    let (mut now, mut gone) = (Instant::ZERO, 0);
    while gone < 3_000 {
        let (waited, went) = drain(&mut node, now);
        assert!(waited <= 501, "{waited}");
        gone += went;
        now = now + Duration::from_millis(5);
        node.handle_timeout(now);
        assert!(now < Instant::from_millis(1_000), "{gone}");
    }
}
