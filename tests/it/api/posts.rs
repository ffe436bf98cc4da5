//! Publishing and subscribing to posts.

use super::*;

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

#[test]
fn new_post_does_not_overtake_an_early_one_that_waits_for_storage() {
    let mut hosts = Hosts::fixed(2);
    hosts.subscribe(BOB, api::Subscribe::new("second"));
    hosts.ok(ANN, publish("first", json("first")));
    hosts.run(SECOND);
    hosts.net.set_disk_latency(SECOND);
    hosts.ok(ANN, publish("second", json("second")));
    hosts.run(SECOND / 2);

    hosts.send(BOB, put("tea", Json::NULL));
    let all = hosts.subscribe(BOB, api::Subscribe::new("*"));
    hosts.run(5 * SECOND);
    assert_eq!(
        bodies(hosts.events(BOB, all)),
        ["first", "second"].map(json)
    );
}

#[test]
fn stop_stores_the_cursor_of_a_post_that_had_no_subscriber() {
    let mut hosts = Hosts::fixed(2);
    hosts.ok(ANN, publish("news", Json::NULL));
    hosts.run(SECOND);
    hosts.ok(BOB, api::Stop::new());
    hosts.start(BOB, Start::Resume);
    let subscription = hosts.subscribe(BOB, api::Subscribe::new("news"));
    hosts.run(10 * SECOND);
    assert_eq!(hosts.events(BOB, subscription), []);
}

#[test]
fn cancelled_subscription_takes_its_early_posts_and_their_gap_along() {
    let mut hosts = Hosts::fixed(2);
    for (count, first_event) in [(70, "post_gap"), (1, "post")] {
        for _ in 0..count {
            hosts.ok(ANN, publish("news", value_of_len(60_000)));
        }
        hosts.run(SECOND);
        let subscription = hosts.subscribe(BOB, api::Subscribe::new("news"));
        let events = hosts.event_names(BOB, subscription, "");
        assert_eq!((events.len(), events[0]), (count, first_event));
        hosts.ok(BOB, api::Cancel::new(subscription));
    }
}

#[test]
fn head_reports_the_last_post_of_the_previous_run() {
    let mut hosts = Hosts::fixed(2);
    hosts.ok(ANN, publish("news", Json::NULL));
    hosts.ok(ANN, api::Stop::new());
    hosts.start(ANN, Start::Resume);
    assert_eq!(hosts.net.node(at(ANN)).heads().state().last_post, 1);
}

#[test]
fn missed_post_is_reported_unless_its_author_has_become_a_reader() {
    for (is_demoted, gaps) in [(false, 1), (true, 0)] {
        let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
        let news = hosts.subscribe(ANN, api::Subscribe::new("news"));
        hosts.ok(BOB, publish("news", json("received")));
        hosts.run(SECOND);
        hosts.net.partition(&[&[at(ANN)], &[at(BOB)]]);
        hosts.ok(BOB, publish("news", json("missed")));
        hosts.run(400 * SECOND);

        if is_demoted {
            let demotion = ProposedChange::set_role("bob", MemberRole::Reader, None);
            hosts.ok(ANN, api::Propose::new(demotion));
        }
        hosts.net.heal();
        hosts.run(400 * SECOND);
        let events = hosts.event_names(ANN, news, "");
        assert_eq!(events[1..], ["post_gap"][..gaps]);
    }
}

#[test]
fn bot_that_does_not_become_ready_keeps_early_posts_for_three_minutes() {
    let mut hosts = Hosts::isolated(2);
    for namespace in ["a", "b", "c"] {
        let entries =
            (0..500).map(|key| api::BatchEntry::new(key.to_string(), value_of_len(1_000)));
        let report = hosts.ok(ANN, api::PutBatch::new(namespace, entries.collect()));
        assert_eq!(report.rejected, []);
    }
    link_bob(&mut hosts, 8_000);
    hosts.ok(ANN, publish("news", Json::NULL));
    let ready = hosts.send(BOB, api::Ready::new());

    for (wait, count) in [(179, 1), (2, 0)] {
        hosts.run(wait * SECOND);
        assert!(hosts.response(BOB, ready).is_none());
        let subscription = hosts.subscribe(BOB, api::Subscribe::new("news"));
        assert_eq!(hosts.events(BOB, subscription).len(), count);
    }
}
