//! Publishing and subscribing to posts.

use interbot::Start;
use interbot::api::{self, ErrorKind, Event, Json};

use super::harness::*;

pub(super) fn publish(topic: &str, body: Json) -> api::Publish {
    api::Publish {
        topic: topic.into(),
        body,
    }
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
    let subscriptions = ["news", "news.*", "*"].map(|topic| {
        hosts.subscribe(
            BOB,
            api::Subscribe {
                topic: topic.into(),
            },
        )
    });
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
    let subscription = hosts.subscribe(BOB, api::Subscribe::default());
    let body = |index: usize| json(&format!("{index:060000}"));
    hosts.net.set_disk_stalled(at(ANN), true);
    // This is more than the rate limit allows at once.
    let requests: Vec<_> = (0..120)
        .map(|index| hosts.send(ANN, publish("", body(index))))
        .collect();
    hosts.run(20 * SECOND);
    assert_eq!(hosts.unanswered(ANN), 120);
    hosts.ok(
        ANN,
        api::Cancel {
            request: requests[50],
        },
    );

    hosts.net.set_disk_stalled(at(ANN), false);
    for (index, request) in requests.into_iter().enumerate() {
        assert_eq!(
            hosts.failure(ANN, request),
            (index == 50).then_some(ErrorKind::Cancelled)
        );
    }
    hosts.run(SECOND);
    let expected = (0..120).filter(|index| *index != 50).map(body);
    assert!(
        bodies(hosts.events(BOB, subscription))
            .into_iter()
            .eq(expected)
    );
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
    let mut hosts = Hosts::fixed(2);
    hosts.crash(BOB);
    hosts.ok(ANN, publish("old", json("missed")));
    hosts.run(180 * SECOND);
    hosts.start(BOB, Start::Resume);
    let subscription = hosts.subscribe(
        BOB,
        api::Subscribe {
            topic: "new".into(),
        },
    );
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
