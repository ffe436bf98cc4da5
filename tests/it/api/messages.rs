//! Direct messages.

use interbot::internal::protocol::data::Namespace;
use interbot::internal::protocol::data::mailbox::{MAX_UNACKNOWLEDGED, MailId};
use interbot::sim::Attack;

use super::*;

fn messages(hosts: &mut Hosts, bot: usize, inbox: RequestId) -> Vec<Json> {
    let bodies = hosts
        .events(bot, inbox)
        .into_iter()
        .filter_map(|event| match event {
            Event::Message(message) => Some(message.body),
            _ => None,
        });
    bodies.collect()
}

#[test]
fn large_messages_are_loaded_one_at_a_time_and_keep_their_order() {
    let mut hosts = Hosts::fixed(1);
    let sent = [blob('a'), blob('b'), json("small")];
    for body in &sent {
        hosts.ok(ANN, api::SendMessage::new("ann", body.clone()));
    }
    hosts.net.set_disk_stalled(at(ANN), true);
    let inboxes = [(); 2].map(|()| hosts.subscribe(ANN, api::Inbox::new()));
    assert_eq!(hosts.net.stalled_loads(at(ANN)), 1);

    hosts.net.set_disk_stalled(at(ANN), false);
    for inbox in inboxes {
        assert_eq!(messages(&mut hosts, ANN, inbox), sent);
    }
}

#[test]
fn acknowledgement_of_a_reader_survives_a_crash() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Reader);
    let ids = ["one", "two"].map(|body| hosts.ok(ANN, api::SendMessage::new("bob", json(body))));
    hosts.run(SECOND);
    hosts.crash(ANN);
    hosts.ok(BOB, api::Acknowledge::new(&ids[0]));

    hosts.start(BOB, Start::Resume);
    let inbox = hosts.subscribe(BOB, api::Inbox::new());
    assert_eq!(messages(&mut hosts, BOB, inbox), [json("two")]);
}

#[test]
fn error_for_a_large_message_gives_the_limit_of_its_body() {
    let error = Hosts::fixed(1).error(ANN, api::SendMessage::new("ann", value_of_len(64_977)));
    assert!(error.message.ends_with("the limit of 64976 bytes"));
}

#[test]
fn clock_that_is_set_forward_spares_a_message_only_until_it_has_been_compared() {
    for is_compared in [false, true] {
        let mut hosts = Hosts::isolated(2);
        hosts.ok(
            ANN,
            api::SendMessage::new("ann", Json::NULL).with_ttl_ms(60_000),
        );
        if is_compared {
            hosts.start(BOB, fixed(2));
            hosts.ok(BOB, api::Connect::new("ann", "ann"));
            hosts.run(3 * SECOND);
        }
        hosts.net.set_clock_offset(at(ANN), 120_000);
        let inbox = hosts.subscribe(ANN, api::Inbox::new());
        assert_eq!(messages(&mut hosts, ANN, inbox).is_empty(), is_compared);
    }
}

#[test]
fn message_that_does_not_decrypt_is_acknowledged() {
    let mut net = Network::new(1);
    let attack = |bot| (bot == BOB).then_some(Attack::Scripted);
    net.open_fixed_with("test", 2, attack, |_| {});
    net.dial(at(BOB), at(ANN));
    net.call(at(ANN), api::Inbox::new()).unwrap();
    net.run_for(5 * SECOND);

    // The id of a message from Ann to herself is a valid key for any message to her.
    let key = Hosts::fixed(1).ok(ANN, api::SendMessage::new("ann", Json::NULL));
    net.with_adversary(at(BOB), |bob, now| {
        bob.put(now, Namespace::MAIL, &key, vec![7; 60].into())
    });
    net.run_for(5 * SECOND);
    assert_eq!(
        net.node(at(ANN)).data().len(),
        2,
        "the message and its acknowledgement"
    );
}

#[test]
fn message_that_does_not_decrypt_is_marked_even_if_the_acknowledgement_is_full() {
    let mut net = Network::new(1);
    let attack = |bot| (bot == BOB).then_some(Attack::Scripted);
    net.open_fixed_with("test", 2, attack, |_| {});
    net.dial(at(BOB), at(ANN));
    net.run_for(5 * SECOND);
    net.call(at(ANN), api::Inbox::new()).unwrap();

    // An acknowledgement lists 64 messages, and Bob deletes none.
    let peer = id(ANN);
    for number in 0..65 {
        let key = MailId { peer, number }.key();
        net.with_adversary(at(BOB), |bob, now| {
            bob.put(now, Namespace::MAIL, &key, vec![7; 60].into())
        });
        net.run_for(SECOND);
    }
    let items = net.stored_items(at(ANN));
    assert_eq!(
        items.filter(|item| item.key.starts_with(b"mail/")).count(),
        65
    );
}

#[test]
fn start_deletes_the_mark_of_a_message_that_is_gone() {
    let mut hosts = Hosts::fixed(2);
    let message = hosts.ok(ANN, api::SendMessage::new("bob", Json::NULL));
    hosts.run(SECOND);
    hosts.crash(ANN);
    hosts.ok(BOB, api::Acknowledge::new(message));
    assert_eq!(hosts.count_stored(BOB, "mail/"), 1);

    hosts.net.erase_items(at(BOB), b"data/");
    hosts.start(BOB, Start::Resume);
    assert_eq!(hosts.count_stored(BOB, "mail/"), 0);
}

fn note_to_self(ttl_secs: u64) -> api::SendMessage {
    api::SendMessage::new("ann", Json::NULL).with_ttl_ms(ttl_secs * 1_000)
}

/// Returns after how many seconds no message for Ann is left, if that is within 100 s.
fn seconds_until_expiry(hosts: &mut Hosts) -> Option<u64> {
    (0..100).find(|_| {
        let inbox = hosts.subscribe(ANN, api::Inbox::new());
        hosts.ok(ANN, api::Cancel::new(inbox));
        hosts.run(SECOND);
        messages(hosts, ANN, inbox).is_empty()
    })
}

#[test]
fn expiry_follows_the_clock_of_the_others_if_that_is_more_than_five_seconds_ahead() {
    for (ahead_secs, lifetime) in [(-20, 10..=10), (4, 10..=10), (7, 16..=18)] {
        let mut hosts = Hosts::isolated(2);
        hosts.net.set_clock_offset(at(BOB), ahead_secs * 1_000);
        hosts.start(BOB, fixed(2));
        hosts.ok(BOB, api::Connect::new("ann", "ann"));
        hosts.run(3 * SECOND);

        hosts.ok(ANN, note_to_self(10));
        let seconds = seconds_until_expiry(&mut hosts).unwrap();
        assert!(lifetime.contains(&seconds), "{ahead_secs}: {seconds}");
    }
}

#[test]
fn expiry_is_corrected_once_the_clock_has_gained_more_than_five_seconds() {
    for (ttl, offsets, lifetime) in [
        (20, &[5][..], 15),
        (20, &[3, 6], 20),
        (20, &[120], 20),
        (20, &[-30], 50),
        (20, &[-30, -10], 20),
        // This message was about to expire anyway.
        (5, &[120], 0),
    ] {
        let mut hosts = Hosts::isolated(2);
        hosts.ok(ANN, note_to_self(ttl));
        for offset_secs in offsets {
            hosts.net.set_clock_offset(at(ANN), offset_secs * 1_000);
            // A later message must not hide the step from the earlier one.
            hosts.ok(ANN, api::SendMessage::new("bob", Json::NULL));
        }
        assert_eq!(
            seconds_until_expiry(&mut hosts),
            Some(lifetime),
            "{ttl} {offsets:?}"
        );
    }
}

#[test]
fn clock_step_before_a_message_does_not_count_towards_its_correction() {
    let mut hosts = Hosts::isolated(2);
    hosts.net.set_clock_offset(at(ANN), 4_000);
    hosts.ok(ANN, note_to_self(20));
    hosts.net.set_clock_offset(at(ANN), 8_000);
    assert_eq!(seconds_until_expiry(&mut hosts), Some(16));
}

#[test]
fn message_whose_lifetime_is_over_gets_no_new_expiry() {
    let mut hosts = Hosts::isolated(2);
    hosts.ok(ANN, note_to_self(10));
    hosts.net.set_clock_offset(at(ANN), -60_000);
    hosts.run(30 * SECOND);

    // Ann's clock stays slow, so her store would accept Bob's present time as an expiry.
    hosts.start(BOB, fixed(2));
    hosts.ok(BOB, api::Connect::new("ann", "ann"));
    assert_eq!(seconds_until_expiry(&mut hosts), Some(40));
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
