//! Tests of the delivery guarantees of posts in the simulator: topics, crashes, storage writes,
//! gaps, flooding and slow members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use interbot::api::{self, ErrorKind, Json};
use interbot::internal::node::Event;
use interbot::internal::protocol::broadcast::{Post, PostDelivery};
use interbot::link::{CloseCode, CloseReason};
use interbot::sim::{Attack, BotRef, Latency, Network, PathConfig};
use interbot::{Action, MAX_TOPIC_LEN, Monitor, Output, Start};

use crate::fixed::{close_reasons, seqs, tree, unlinked};
use crate::{TREE_BODY, unadvertised};

const SECOND: Duration = Duration::from_secs(1);
const HOUR_MS: i64 = 3_600_000;

/// Creates a community in which all other bots are linked to bot 0.
fn star<const N: usize>(seed: u64) -> (Network, [BotRef; N]) {
    let mut net = Network::new(seed);
    net.enable_fast_mode();
    let bots = net.open_fixed("test", N, unadvertised);
    for bot in &bots[1..] {
        net.dial(*bot, bots[0]);
    }
    net.run_for(5 * SECOND);
    (net, bots.try_into().expect("there are N bots"))
}

/// Publishes `count` posts of `bytes` bytes, and runs the network until they have spread.
fn publish(net: &mut Network, author: BotRef, count: usize, bytes: usize) {
    let mut last = None;
    for _ in 0..count {
        last = net.publish(author, &vec![7; bytes]);
    }
    while last.is_some_and(|last| net.response(author, last).is_none()) {
        net.run_for(SECOND / 10);
    }
    net.run_for(SECOND);
}

fn restart(net: &mut Network, bot: BotRef, peer: BotRef) {
    net.restart(bot);
    net.dial(bot, peer);
    net.run_for(15 * SECOND);
}

/// Returns the number of posts that `bot` has delivered, and the number that it has reported in
/// gaps. Panics if it delivered a post twice.
fn delivered_and_skipped(net: &Network, bot: BotRef) -> (usize, u64) {
    let (mut ids, mut skipped) = (BTreeSet::new(), 0);
    for (_, event) in net.events(bot) {
        match event {
            Event::Broadcast(PostDelivery::Post(post, _)) => {
                assert!(ids.insert(post.id()), "{post:?} was repeated")
            }
            Event::Broadcast(PostDelivery::Gap { count, .. }) => skipped += count,
            _ => {}
        }
    }
    (ids.len(), skipped)
}

#[test]
fn topic_is_delivered_with_post_unless_too_long() {
    let (mut net, [reader, author]) = star(1);
    let mut publish = |topic: &str| {
        let result = net.call(author, api::Publish::new(topic, Json::from_raw("hi")));
        result.map_err(|error| error.kind)
    };
    let longest = "é".repeat(MAX_TOPIC_LEN / 2);
    assert!(publish("karma").is_ok() && publish(&longest).is_ok());
    assert_eq!(publish(&"x".repeat(65)), Err(ErrorKind::InvalidArgument));
    net.run_for(SECOND);
    let posts = net.posts(reader);
    let received: Vec<_> = posts
        .iter()
        .map(|post| (post.topic(), post.body()))
        .collect();
    assert_eq!(received, [("karma", "hi".into()), (&*longest, "hi".into())]);
}

#[test]
fn bot_that_lost_its_storage_skips_the_posts_from_before_its_start() {
    let (mut net, [author, reader]) = star(2);
    publish(&mut net, author, 10, 10);
    net.replace_disk(reader, true);
    restart(&mut net, reader, author);
    publish(&mut net, author, 1, 10);
    assert_eq!(delivered_and_skipped(&net, reader), (11, 10));
}

#[test]
fn new_bot_skips_the_posts_of_a_slow_clock_for_two_minutes_only() {
    let (mut net, [author, reader]) = star(3);
    net.set_clock_offset(author, -HOUR_MS);
    publish(&mut net, author, 2, 10);
    net.run_for(120 * SECOND);
    publish(&mut net, author, 3, 10);
    assert_eq!(delivered_and_skipped(&net, reader), (3, 2));
}

#[test]
fn restored_bot_receives_the_posts_since_its_backup_again() {
    let (mut net, [author, reader]) = star(4);
    publish(&mut net, author, 2, 10);
    net.back_up_disk(reader);
    publish(&mut net, author, 2, 10);
    net.replace_disk(reader, false);
    restart(&mut net, reader, author);
    let seqs: Vec<_> = net.posts(reader).iter().map(|post| post.id().seq).collect();
    assert_eq!(seqs, [1, 2, 3, 4, 3, 4]);
}

#[test]
fn author_that_starts_from_one_backup_with_one_clock_uses_new_post_ids() {
    let (mut net, [reader, author]) = star(5);
    // The reader applies no dates from here on.
    net.run_for(120 * SECOND);
    net.back_up_disk(author);
    for round in 1..=3 {
        net.replace_disk(author, false);
        net.set_clock_offset(author, -HOUR_MS - round * 16_000);
        restart(&mut net, author, reader);
        publish(&mut net, author, 1, 10);
    }
    assert_eq!(delivered_and_skipped(&net, reader), (3, 0));
}

/// Counts the writes of post counters and delivery cursors.
#[derive(Debug, Default)]
struct PostWrites(AtomicUsize);

impl Monitor for PostWrites {
    fn on_output(&self, output: &Output<Action>) {
        if let Output::Do(Action::Persist { item, .. }) = output
            && item.key.starts_with(b"posts/")
        {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[test]
fn only_a_subscription_to_its_topic_makes_a_post_cost_a_write() {
    let mut net = Network::new(6);
    let members: Vec<_> = (0..4)
        .map(|index| Network::identity_of(index).id().into())
        .collect();
    let start = Start::Fixed {
        community: "test".into(),
        members,
    };
    let bots = [None, None, Some("other"), Some("news")].map(|topic| {
        let (start, writes) = (start.clone(), Arc::new(PostWrites::default()));
        let monitor = writes.clone();
        let bot = net.open(move |options| {
            options.start = start.clone();
            options.monitors.push(monitor.clone());
        });
        let bot = bot.expect("the options are valid");
        if let Some(topic) = topic.map(String::from) {
            net.keep_subscribed(bot, api::Subscribe::new(topic));
        }
        (bot, writes)
    });
    let author = bots[0].0;
    for (bot, _) in &bots[1..] {
        net.dial(*bot, author);
    }
    net.run_for(5 * SECOND);
    let take_writes = || {
        bots.each_ref()
            .map(|(_, writes)| writes.0.swap(0, Ordering::Relaxed))
    };
    take_writes();
    for _ in 0..100 {
        net.request(author, api::Publish::new("news", Json::from_raw("1")));
        net.run_for(SECOND / 10);
    }
    assert_eq!(take_writes(), [0, 0, 0, 100]);
    net.run_for(60 * SECOND);
    assert_eq!(take_writes(), [1, 1, 1, 0]);
    net.run_for(600 * SECOND);
    assert_eq!(take_writes(), [0; 4]);

    // The late write keeps a crash from turning these posts into a gap.
    let (bot, _) = bots[2];
    net.crash(bot);
    restart(&mut net, bot, author);
    assert_eq!(delivered_and_skipped(&net, bot), (100, 0));
}

#[test]
fn bot_that_was_stopped_briefly_receives_all_posts() {
    for (count, bytes) in [(3_000, 10), (50, 60_000)] {
        let (mut net, [hub, author, reader]) = star(7);
        net.stop(reader);
        publish(&mut net, author, count, bytes);
        restart(&mut net, reader, hub);
        assert_eq!(delivered_and_skipped(&net, reader), (count, 0));
    }
}

#[test]
fn posts_beyond_catch_up_buffer_are_reported_as_gap() {
    let (mut net, [hub, author, reader]) = star(8);
    net.stop(reader);
    publish(&mut net, author, 100, 60_000);
    restart(&mut net, reader, hub);
    // 4 MiB hold 70 of these posts, counting the one that exceeds the limit.
    let (delivered, skipped) = delivered_and_skipped(&net, reader);
    assert!((69..=70).contains(&delivered), "{delivered}");
    assert_eq!(delivered as u64 + skipped, 100);
}

#[test]
fn crashed_bot_catches_up() {
    // Without an earlier post, the reader has no cursor.
    for earlier in [0, 2] {
        let (mut net, [hub, author, reader]) = star(9);
        publish(&mut net, author, earlier, 10);
        net.crash(reader);
        publish(&mut net, author, 1_000, 10);
        restart(&mut net, reader, hub);
        assert_eq!(delivered_and_skipped(&net, reader), (earlier + 1_000, 0));
    }
}

#[test]
fn gap_is_reported_across_a_crash_of_the_author() {
    // The author saves its counter after 30 s. If it crashes earlier, it forgets its last posts.
    for (uptime, reported) in [(31, 4 + 2), (0, 2)] {
        let (mut net, [hub, author, reader]) = star(13);
        publish(&mut net, author, 1, 10);
        net.stop(reader);
        publish(&mut net, author, 4, 10);
        net.run_for(uptime * SECOND);
        net.crash(author);
        restart(&mut net, author, hub);
        publish(&mut net, author, 2, 10);
        net.run_for(200 * SECOND);
        restart(&mut net, reader, hub);
        publish(&mut net, author, 1, 10);
        net.run_for(10 * SECOND);
        assert_eq!(delivered_and_skipped(&net, reader), (2, reported));
    }
}

#[test]
fn slow_path_slows_the_author_down_and_loses_no_post() {
    for is_author_listening in [false, true] {
        let (mut net, [hub, leaf]) = star(14);
        let mut path = PathConfig::default();
        path.bytes_per_second = Some(8_000);
        net.set_default_path(path);
        net.stop(leaf);
        restart(&mut net, leaf, hub);
        let (author, reader) = if is_author_listening {
            (hub, leaf)
        } else {
            (leaf, hub)
        };
        publish(&mut net, author, 270, 16_000);
        net.run_for(60 * SECOND);
        assert_eq!(delivered_and_skipped(&net, reader), (270, 0));
    }
}

#[test]
fn last_posts_of_author_that_left_are_reported_after_long_partition() {
    let (mut net, [_, author, reader]) = star(10);
    publish(&mut net, author, 2, 10);
    net.partition(&[&[reader]]);
    net.run_for(60 * SECOND);
    publish(&mut net, author, 7, 10);
    net.stop(author);
    net.run_for(600 * SECOND);
    net.heal();
    net.run_for(60 * SECOND);
    let gap = Event::Broadcast(PostDelivery::Gap {
        author: net.id(author),
        count: 7,
    });
    assert!(net.events(reader).iter().any(|(_, event)| *event == gap));
    assert_eq!(delivered_and_skipped(&net, reader), (2, 7));
}

/// Publishes 80 kB/s for `seconds`, and asserts that `reader` receives each post within 100 ms.
fn assert_prompt_delivery(net: &mut Network, author: BotRef, reader: BotRef, seconds: u64) {
    let before = net.node(reader).stats().broadcast.posts;
    for number in 1..=10 * seconds {
        net.publish(author, &[7; 8_000]);
        net.run_for(SECOND / 10);
        assert_eq!(net.node(reader).stats().broadcast.posts, before + number);
    }
}

#[test]
fn frozen_member_delays_no_other_and_catches_up() {
    for is_author_hub in [false, true] {
        let (mut net, [hub, leaf, reader, frozen]) = star(11);
        net.pause(frozen, 40 * SECOND);
        assert_prompt_delivery(&mut net, if is_author_hub { hub } else { leaf }, reader, 45);
        net.run_for(60 * SECOND);
        assert_eq!(delivered_and_skipped(&net, frozen), (450, 0));
    }
}

#[test]
fn slow_member_delays_no_other_and_learns_of_every_post() {
    let (mut net, [hub, author, reader, slow]) = star(12);
    let mut path = PathConfig::default();
    path.bytes_per_second = Some(20_000);
    net.set_path(hub, slow, path);
    net.stop(slow);
    restart(&mut net, slow, hub);
    assert_prompt_delivery(&mut net, author, reader, 200);
    net.run_for(900 * SECOND);
    let (delivered, skipped) = delivered_and_skipped(&net, slow);
    assert!(delivered > 300 && skipped > 0, "{delivered} delivered");
    assert_eq!(delivered as u64 + skipped, 2_000);
}

/// Creates a community whose bots choose their own links. The bandwidth is that of the last bot's.
fn graph<const N: usize>(seed: u64, bytes_per_second: Option<u32>) -> (Network, [BotRef; N]) {
    let mut net = Network::new(seed);
    net.enable_fast_mode();
    let bots = net.open_fixed("test", N, |_| {});
    let mut path = PathConfig::default();
    path.bytes_per_second = bytes_per_second;
    for bot in &bots[..N - 1] {
        net.set_path(*bot, bots[N - 1], path);
        net.set_path(bots[N - 1], *bot, path);
    }
    for bot in &bots[1..] {
        net.dial(*bot, bots[0]);
    }
    net.run_for(120 * SECOND);
    (net, bots.try_into().expect("there are N bots"))
}

#[test]
fn posts_of_many_authors_cross_few_redundant_links() {
    let (mut net, bots) = graph::<16>(15, None);
    let mut round = |posts: usize| {
        for author in bots.iter().cycle().take(posts) {
            net.publish(*author, TREE_BODY);
            net.run_for(SECOND / 4);
        }
        net.run_for(SECOND);
        let stats = bots.map(|bot| net.node(bot).stats().broadcast);
        let posts: u64 = stats.iter().map(|stats| stats.posts).sum();
        (
            posts,
            stats.iter().map(|stats| stats.duplicates).sum::<u64>(),
        )
    };
    let ((_, before), (posts, after)) = (round(16), round(160));
    assert_eq!(posts, 176 * 15);
    // Flooding would cause about six duplicates per delivery.
    assert!(after - before < 160 * 15 / 4, "{before}, {after}");
}

fn duplicates(net: &Network, bots: &[BotRef]) -> u64 {
    let stats = bots.iter().map(|bot| net.node(*bot).stats().broadcast);
    stats.map(|stats| stats.duplicates).sum()
}

fn eager_links(net: &Network, bot: BotRef) -> usize {
    net.node(bot).links().filter(|link| link.is_eager).count()
}

#[test]
fn single_post_reaches_all_neighbours_in_one_hop_and_leaves_the_tree_alone() {
    let (mut net, bots) = graph::<5>(18, None);
    net.set_latency(Duration::from_millis(20));
    publish(&mut net, bots[0], 1, TREE_BODY.len());
    assert_eq!(bots.map(|bot| eager_links(&net, bot)), [4, 1, 1, 1, 1]);

    for (number, author) in (0..).zip(bots) {
        net.publish(author, &[number]);
        net.run_for(Duration::from_millis(30));
        for reader in bots.into_iter().filter(|bot| *bot != author) {
            let latest = net.posts(reader).pop().expect("there are posts");
            assert_eq!(latest.body(), [number][..]);
        }
        net.run_for(SECOND);
    }
    assert_eq!(bots.map(|bot| eager_links(&net, bot)), [4, 1, 1, 1, 1]);
}

#[test]
fn burst_builds_the_tree_if_all_earlier_posts_were_flooded() {
    for seed in 0..3 {
        let (mut net, bots) = graph::<11>(seed, None);
        publish(&mut net, bots[0], 1, 200);
        for bot in bots {
            assert_eq!(eager_links(&net, bot), net.peers(bot).len());
        }

        publish(&mut net, bots[0], 400, 200);
        let before = duplicates(&net, &bots);
        publish(&mut net, bots[1], 400, 200);
        let during_second = duplicates(&net, &bots) - before;

        // Flooding would cause about four duplicates per delivery.
        assert!(during_second < 400 * 10 / 4, "seed {seed}: {during_second}");
        for reader in &bots[2..] {
            assert_eq!(
                delivered_and_skipped(&net, *reader),
                (801, 0),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn author_that_marks_every_post_causes_few_duplicates() {
    let mut net = Network::new(19);
    net.enable_fast_mode();
    let posts_per_second = 200;
    let attack = |index| (index == 11).then_some(Attack::Flooder { posts_per_second });
    let mut bots = net.open_fixed_with("test", 12, attack, |_| {});
    let flooder = bots.pop().expect("there is a flooder");
    for bot in &bots[1..] {
        net.dial(*bot, bots[0]);
    }
    net.run_for(30 * SECOND);

    net.dial(flooder, bots[0]);
    net.run_for(20 * SECOND);
    let (delivered, _) = delivered_and_skipped(&net, bots[1]);
    assert!(delivered > 3_900, "{delivered} delivered");

    // Flooding would cause about four duplicates per delivery.
    let duplicates = duplicates(&net, &bots);
    assert!(duplicates < 4_000 * 11 / 4, "{duplicates}");
}

#[test]
fn small_post_does_not_turn_a_large_one_on_slow_links_into_a_gap() {
    let mut net = Network::new(20);
    let mut path = PathConfig::default();
    path.bytes_per_second = Some(8_000);
    net.set_default_path(path);

    // In a ring, a post of bot 0 leaves the opposite link lazy: that between bots 2 and 3.
    let bots = net.open_fixed("test", 5, unadvertised);
    for index in 0..5 {
        net.dial(bots[index], bots[(index + 1) % 5]);
    }
    net.run_for(30 * SECOND);
    publish(&mut net, bots[0], 1, TREE_BODY.len());

    // A flooded post would cross that link before the large one has been requested on it.
    net.publish(bots[2], &[7; 60_000]);
    net.publish(bots[2], b"1");
    net.run_for(60 * SECOND);
    let counts = [0, 1, 3, 4].map(|index| delivered_and_skipped(&net, bots[index]));
    assert_eq!(counts, [(2, 0), (3, 0), (3, 0), (3, 0)]);
}

/// Saturated links differ in their delay by more than the reorder timeout, so a post can be
/// overtaken for good (P-7).
#[test]
fn posts_of_an_author_that_saturates_several_slow_links_are_delivered_or_reported() {
    let (mut net, [readers @ .., author]) = graph::<6>(16, Some(8_000));
    publish(&mut net, author, 270, 16_000);
    net.run_for(120 * SECOND);
    for reader in readers {
        let (delivered, skipped) = delivered_and_skipped(&net, reader);
        assert!(delivered > 200, "{delivered} delivered");
        assert_eq!(delivered as u64 + skipped, 270);
    }
}

#[test]
fn slow_and_frozen_neighbours_do_not_stall_an_author() {
    let (mut net, [author, reader, frozen, _, _, slow]) = graph(17, Some(8_000));
    for number in 0..1_550 {
        if number == 50 {
            net.pause(frozen, 40 * SECOND);
        }
        let request = net
            .publish(author, &[7; 8_000])
            .expect("the author is honest");
        net.run_for(SECOND / 10);
        assert!(net.response(author, request).is_some(), "post {number}");
    }
    net.run_for(SECOND);
    assert_eq!(delivered_and_skipped(&net, reader), (1_550, 0));
    net.run_for(900 * SECOND);
    assert_eq!(delivered_and_skipped(&net, frozen), (1_550, 0));
    let (delivered, skipped) = delivered_and_skipped(&net, slow);
    assert!(delivered > 50 && skipped > 0, "{delivered} delivered");
    assert_eq!(delivered as u64 + skipped, 1_550);
}

#[test]
fn bot_catches_up_over_a_slow_path_while_new_posts_arrive() {
    let (mut net, [author, reader]) = star(1);
    publish(&mut net, author, 1, 10);
    net.stop(reader);
    publish(&mut net, author, 20, 10);

    let mut path = PathConfig::default();
    path.latency = Latency::Fixed { ms: 1_000 };
    net.set_path(author, reader, path);
    net.set_path(reader, author, path);
    net.restart(reader);
    net.dial(reader, author);
    for _ in 0..80 {
        net.publish(author, b"1");
        net.run_for(SECOND / 4);
    }
    net.run_for(20 * SECOND);
    assert_eq!(delivered_and_skipped(&net, reader), (101, 0));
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
