//! Tests of the delivery guarantees of posts in the simulator: topics, restored backups, gaps and
//! slow members.
#![cfg(feature = "sim")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use interbot::api::{self, ErrorKind, Json};
use interbot::bytes::Bytes;
use interbot::internal::node::Event;
use interbot::sim::{Attack, BotRef, Network, PathConfig};
use interbot::{MAX_TOPIC_LEN, StorageItem};

use crate::host::{Host, T0, fixed_members};
use crate::unadvertised;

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
            Event::Post { post, .. } => assert!(ids.insert(post.id()), "{post:?} was repeated"),
            Event::PostGap { count, .. } => skipped += count,
            _ => {}
        }
    }
    (ids.len(), skipped)
}

#[test]
fn topic_is_delivered_with_post_unless_too_long() {
    let (mut net, [reader, author]) = star(1);
    let mut publish = |topic: &str| {
        let (topic, body) = (topic.into(), Json::from_raw("hi"));
        let result = net.call(author, api::Publish { topic, body });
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
fn restored_or_lost_storage_repeats_no_post() {
    for (is_backup_of_stopped_bot, backup_lost) in [(false, false), (true, false), (false, true)] {
        let (mut net, [author, reader]) = star(2);
        if is_backup_of_stopped_bot {
            net.stop(reader);
            net.back_up_disk(reader);
            restart(&mut net, reader, author);
        } else {
            net.back_up_disk(reader);
        }
        publish(&mut net, author, 10, 10);
        net.replace_disk(reader, backup_lost);
        restart(&mut net, reader, author);
        publish(&mut net, author, 1, 10);
        assert_eq!(delivered_and_skipped(&net, reader), (11, 10));
    }
}

#[test]
fn graceful_restart_right_after_restore_repeats_no_post() {
    let (mut net, [author, reader]) = star(3);
    net.back_up_disk(reader);
    publish(&mut net, author, 10, 10);
    net.replace_disk(reader, false);
    net.restart(reader);
    net.dial(reader, author);
    // The link opens and carries a HEAD, but the announced posts have not been requested yet.
    while net.peers(reader).is_empty() {
        net.run_for(SECOND / 1_000);
    }
    net.stop(reader);
    restart(&mut net, reader, author);
    assert_eq!(delivered_and_skipped(&net, reader), (10, 10));
}

#[test]
fn restored_backup_repeats_no_post_although_clocks_differ() {
    for offset_ms in [-5 * HOUR_MS, -20_000, 20_000, 5 * HOUR_MS] {
        let (mut net, [author, reader]) = star(4);
        net.set_clock_offset(author, offset_ms);
        net.run_for(400 * SECOND);
        net.back_up_disk(reader);
        publish(&mut net, author, 10, 10);
        net.replace_disk(reader, false);
        restart(&mut net, reader, author);
        net.run_for(60 * SECOND);
        publish(&mut net, author, 1, 10);
        assert_eq!(
            delivered_and_skipped(&net, reader),
            (11, 10),
            "{offset_ms} ms"
        );
    }
}

#[test]
fn lost_storage_repeats_no_post_of_author_whose_clock_just_jumped_ahead() {
    let (mut net, [relay, author, reader]) = star(4);
    net.set_clock_offset(author, 3 * HOUR_MS);
    publish(&mut net, author, 10, 10);
    net.replace_disk(reader, true);
    restart(&mut net, reader, relay);
    publish(&mut net, author, 1, 10);
    assert_eq!(delivered_and_skipped(&net, reader), (11, 10));
}

#[test]
fn lost_storage_repeats_no_post_of_author_whose_clock_was_set_back() {
    let (mut net, [relay, author, reader]) = star(4);
    publish(&mut net, author, 10, 10);
    net.replace_disk(reader, true);
    net.restart(reader);
    net.run_for(5 * SECOND);
    net.set_clock_offset(author, -7 * HOUR_MS);
    net.run_for(SECOND);
    net.dial(reader, relay);
    net.run_for(15 * SECOND);
    assert_eq!(delivered_and_skipped(&net, reader), (10, 10));
}

#[test]
fn replay_by_only_neighbour_repeats_no_post_after_storage_loss() {
    for backup_lost in [false, true] {
        let mut net = Network::new(5);
        let attack = |index| (index == 2).then_some(Attack::Replayer);
        let bots = net.open_fixed_with("test", 3, attack, unadvertised);
        let (author, reader, relay) = (bots[0], bots[1], bots[2]);
        net.dial(author, relay);
        net.dial(reader, relay);
        net.run_for(5 * SECOND);
        net.back_up_disk(reader);
        publish(&mut net, author, 3, 10);
        net.replace_disk(reader, backup_lost);
        net.run_for(600 * SECOND);
        restart(&mut net, reader, relay);
        assert_eq!(delivered_and_skipped(&net, reader), (3, 3));
    }
}

#[test]
fn starts_from_one_backup_with_same_clock_use_different_post_ids() {
    // Starts from `disk`, publishes a post, and returns the new contents of the disk.
    let run = |mut disk: BTreeMap<Bytes, StorageItem>, seed| {
        let node = Host::open(fixed_members(&[1]), 1, seed, disk.values().cloned());
        let mut node = node.expect("the disk is intact");
        node.request(T0, api::Publish::default());
        for item in node.drain(T0).written {
            disk.insert(item.key.clone(), item);
        }
        disk
    };
    let backup = run(BTreeMap::new(), 0);
    // The counter holds the id of the next post.
    let counter = |seed| {
        run(backup.clone(), seed)[&b"posts/counter"[..]]
            .value
            .clone()
    };
    assert_eq!((1..=20).map(counter).collect::<BTreeSet<_>>().len(), 20);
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
fn posts_missed_during_crash_are_reported_as_gap() {
    let (mut net, [hub, author, reader]) = star(9);
    publish(&mut net, author, 2, 10);
    net.crash(reader);
    publish(&mut net, author, 1_000, 10);
    restart(&mut net, reader, hub);
    assert_eq!(delivered_and_skipped(&net, reader), (2, 1_000));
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
    let gap = Event::PostGap {
        author: net.id(author),
        count: 7,
    };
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
