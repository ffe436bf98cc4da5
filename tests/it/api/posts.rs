//! Publishing and subscribing to posts.

use interbot::Start;
use interbot::api::{self, ErrorKind, Event, Json};

use super::harness::*;

pub(super) fn publish(topic: &str, body: Json) -> api::Publish {
    api::Publish::new(topic, body)
}

/// Returns the bodies of the posts among `events`.
pub(super) fn bodies(events: Vec<Event>) -> Vec<Json> {
    let posts = events.into_iter().filter_map(|event| match event {
        Event::Post(post) => Some(post.body),
        _ => None,
    });
    posts.collect()
}

#[test]
fn subscription_matches_topic_or_prefix() {
    let mut hosts = Hosts::fixed(2);
    let subscriptions =
        ["news", "news.*", "*"].map(|topic| hosts.subscribe(BOB, api::Subscribe::new(topic)));
    let topics = ["news", "news.rust", "other"];
    for topic in topics {
        hosts.ok(ANN, publish(topic, json(topic)));
    }
    hosts.run(SECOND);
    let received = subscriptions.map(|subscription| bodies(hosts.events(BOB, subscription)));
    let all = topics.map(json);
    assert_eq!(received, [&all[..1], &all[1..2], &all[..]]);
}

#[test]
fn posts_wait_under_backpressure_in_order_and_can_be_cancelled() {
    let mut hosts = Hosts::fixed(2);
    let subscription = hosts.subscribe(BOB, api::Subscribe::new(""));
    let body = |index: usize| json(&format!("{index:060000}"));
    // The rate limit allows 85 of these at once.
    let requests: Vec<_> = (0..120)
        .map(|index| hosts.send(ANN, publish("", body(index))))
        .collect();
    hosts.run(SECOND);
    assert_eq!(hosts.unanswered(ANN), 120 - 85);
    hosts.ok(ANN, api::Cancel::new(requests[100]));

    for (index, request) in requests.into_iter().enumerate() {
        assert_eq!(
            hosts.failure(ANN, request),
            (index == 100).then_some(ErrorKind::Cancelled)
        );
    }
    hosts.run(SECOND);
    let expected = (0..120).filter(|index| *index != 100).map(body);
    assert!(
        bodies(hosts.events(BOB, subscription))
            .into_iter()
            .eq(expected)
    );
}

#[test]
fn large_posts_wait_only_until_earlier_ones_are_written() {
    let mut hosts = Hosts::fixed(2);
    for length in [20_000, 50_000].repeat(20) {
        hosts.send(ANN, publish("", json(&"x".repeat(length))));
    }
    // The path has no latency, so no time needs to pass.
    assert_eq!(hosts.unanswered(ANN), 0);
}

#[test]
fn post_right_after_start_waits_at_most_five_seconds_for_a_link() {
    let mut hosts = Hosts::fixed(2);
    hosts.crash(BOB);
    hosts.start(ANN, Start::Resume);
    let started = hosts.net.now();
    hosts.ok(ANN, publish("", json("hello")));
    assert_eq!(hosts.net.now().since(started), 5 * SECOND);
}

#[test]
fn missed_posts_are_reported_as_gap() {
    // Cat gets the post, so Ann does not keep it for Bob.
    let mut hosts = Hosts::fixed(3);
    hosts.crash(BOB);
    hosts.ok(ANN, publish("old", json("missed")));
    hosts.run(180 * SECOND);
    hosts.start(BOB, Start::Resume);
    let subscription = hosts.subscribe(BOB, api::Subscribe::new("new"));
    hosts.ok(BOB, api::Ready::default());
    hosts.ok(ANN, publish("new", json("hello")));
    hosts.run(10 * SECOND);
    let events = hosts.events(BOB, subscription);
    assert_eq!(
        events[0],
        Event::PostGap {
            from: named(ANN),
            count: 1
        }
    );
    assert_eq!(bodies(events), [json("hello")]);
}

fn subscribe(hosts: &mut Hosts, topic: &str) -> api::RequestId {
    hosts.subscribe(BOB, api::Subscribe::new(topic))
}

/// Returns Ann and Bob, one second after Bob has started again. He has missed `posts` on `news`.
fn after_downtime(is_crash: bool, posts: &[Json]) -> Hosts {
    let mut hosts = Hosts::fixed(2);
    if !is_crash {
        hosts.ok(BOB, api::Stop::new());
    }
    hosts.crash(BOB);
    for body in posts {
        hosts.ok(ANN, publish("news", body.clone()));
    }
    hosts.start(BOB, Start::Resume);
    hosts.ok(BOB, api::Ready::default());
    hosts.run(SECOND);
    hosts
}

#[test]
fn post_waits_for_the_storage_of_a_subscriber_but_not_of_its_author() {
    let mut hosts = Hosts::fixed(2);
    let subscription = subscribe(&mut hosts, "news");
    hosts.net.set_disk_stalled(at(ANN), true);
    hosts.net.set_disk_stalled(at(BOB), true);
    hosts.ok(ANN, publish("news", json("hello")));
    hosts.run(SECOND);
    assert_eq!(hosts.events(BOB, subscription), []);
    hosts.net.set_disk_stalled(at(BOB), false);
    assert_eq!(bodies(hosts.events(BOB, subscription)), [json("hello")]);
}

#[test]
fn subscription_just_after_the_start_gets_the_posts_of_the_downtime() {
    for is_crash in [false, true] {
        let posts = ["one", "two", "three"].map(json);
        let mut hosts = after_downtime(is_crash, &posts[..2]);
        let subscriptions = ["news", "*", "other"].map(|topic| subscribe(&mut hosts, topic));
        hosts.ok(ANN, publish("news", posts[2].clone()));
        hosts.run(SECOND);
        let received = subscriptions.map(|id| bodies(hosts.events(BOB, id)));
        assert_eq!(received, [&posts[..], &posts, &[]]);
    }
}

#[test]
fn early_posts_are_delivered_at_most_once() {
    let posts = [json("one")];
    let mut hosts = after_downtime(true, &posts);
    hosts.net.set_disk_stalled(at(BOB), true);
    let first = subscribe(&mut hosts, "news");
    assert_eq!(hosts.events(BOB, first), [], "the cursor is not durable");
    hosts.net.set_disk_stalled(at(BOB), false);
    assert_eq!(bodies(hosts.events(BOB, first)), posts);

    hosts.ok(BOB, api::Cancel::new(first));
    let second = subscribe(&mut hosts, "news");
    assert_eq!(hosts.events(BOB, second), []);

    hosts.start(BOB, Start::Resume);
    let third = subscribe(&mut hosts, "news");
    hosts.run(20 * SECOND);
    assert_eq!(hosts.events(BOB, third), []);
}

#[test]
fn early_posts_are_kept_for_thirty_seconds() {
    let mut hosts = after_downtime(true, &[json("one")]);
    for (wait, count) in [(28, 1), (1, 0)] {
        hosts.run(wait * SECOND);
        let subscription = subscribe(&mut hosts, "news");
        assert_eq!(hosts.events(BOB, subscription).len(), count);
    }
}

#[test]
fn early_posts_beyond_the_limit_become_a_gap() {
    let mut hosts = Hosts::fixed(2);
    for index in 0..80 {
        hosts.ok(ANN, publish("news", json(&format!("{index:060000}"))));
    }
    hosts.run(SECOND);
    let subscription = subscribe(&mut hosts, "news");
    let events = hosts.events(BOB, subscription);
    // 4 MiB hold 69 of these posts.
    let (from, count) = (named(ANN), 80 - 69);
    assert_eq!(events[0], Event::PostGap { from, count });
    assert_eq!(bodies(events).len(), 69);
}

#[test]
fn gap_is_kept_for_a_subscription_just_after_the_start() {
    let mut hosts = Hosts::fixed(3);
    hosts.crash(BOB);
    hosts.ok(ANN, publish("old", json("missed")));
    hosts.run(400 * SECOND);
    hosts.start(BOB, Start::Resume);
    hosts.run(13 * SECOND);
    hosts.ok(ANN, publish("old", json("ignored")));
    hosts.run(12 * SECOND);
    let subscription = subscribe(&mut hosts, "new");
    let (from, count) = (named(ANN), 1);
    assert_eq!(
        hosts.events(BOB, subscription),
        [Event::PostGap { from, count }]
    );
}
