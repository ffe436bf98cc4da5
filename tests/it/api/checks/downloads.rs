//! Direct messages and posts that arrive during a long sync.

use interbot::internal::protocol::data::mailbox::MAX_UNACKNOWLEDGED;
use interbot::sim::PathConfig;

use super::messages::messages;
use super::*;

/// Starts Bob for the first time, and links him with Ann over a slow path.
fn link_bob(hosts: &mut Hosts, bytes_per_second: u32) {
    let mut path = PathConfig::default();
    path.bytes_per_second = Some(bytes_per_second);
    hosts.net.set_default_path(path);
    hosts.start(BOB, fixed(2));
    hosts.ok(BOB, api::Connect::new("ann", "ann"));
}

/// Sends Bob about 300 kB of messages, and returns their bodies.
fn send_backlog(hosts: &mut Hosts) -> Vec<Json> {
    let bodies: Vec<_> = (0..250).map(|n| json(&format!("{n:0900}"))).collect();
    for body in &bodies {
        hosts.ok(ANN, api::SendMessage::new("bob", body.clone()));
    }
    bodies
}

#[test]
fn messages_of_a_sync_are_delivered_in_order_when_it_ends() {
    let mut hosts = Hosts::isolated(2);
    let sent = send_backlog(&mut hosts);
    link_bob(&mut hosts, 100_000);
    let inbox = hosts.subscribe(BOB, api::Inbox::new());

    hosts.ok(BOB, api::Ready::new());
    assert!(messages(&mut hosts, BOB, inbox) == sent[..MAX_UNACKNOWLEDGED]);
}

#[test]
fn sync_delays_messages_for_at_most_ten_seconds() {
    let mut hosts = Hosts::isolated(2);
    send_backlog(&mut hosts);
    link_bob(&mut hosts, 12_000);
    let inbox = hosts.subscribe(BOB, api::Inbox::new());

    hosts.run(9 * SECOND);
    hosts.net.inject(at(BOB), Input::Timeout);
    assert_ne!(hosts.status(BOB).data.entries, 0);
    assert_eq!(messages(&mut hosts, BOB, inbox).len(), 0);

    hosts.run(3 * SECOND);
    assert_ne!(messages(&mut hosts, BOB, inbox).len(), 0);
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
