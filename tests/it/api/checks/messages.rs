//! Posts and direct messages.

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
