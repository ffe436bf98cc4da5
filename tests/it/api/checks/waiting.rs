//! What a response waits for, and for how long.

use super::*;

#[track_caller]
fn assert_each_waits_for_storage(hosts: &mut Hosts, requests: &[Request]) {
    for request in requests {
        hosts.net.set_disk_stalled(at(ANN), true);
        // Even a request that writes nothing has to wait for this earlier write.
        hosts.send(ANN, put("earlier", Json::NULL));
        let id = hosts.send(ANN, request.clone());
        assert_eq!(hosts.response(ANN, id), None, "{request:?}");
        hosts.net.set_disk_stalled(at(ANN), false);
        assert_eq!(hosts.failure(ANN, id), None, "{request:?}");
    }
}

#[test]
fn change_of_data_or_settings_is_answered_only_when_durable() {
    let mut hosts = Hosts::fixed(2);
    let send = api::SendMessage::new("ann", Json::NULL);
    let message = hosts.ok(ANN, send.clone());
    let requests = requests![
        api::PurgeHistory::new("bob"),
        api::PutBatch::new("facts", vec![api::BatchEntry::new("tea", Json::NULL)]),
        api::Delete::new("facts", "tea"),
        api::Increment::new("facts", "tea", 1),
        api::Append::new("facts", Json::NULL),
        api::RemoveRecord::new("facts", "earlier"),
        send,
        api::Acknowledge::new(message),
        api::Resume::new(),
        api::Connect::new("bob", "bob"),
        api::Disconnect::new("bob"),
        api::Connect::new("bob", "bob"),
        api::SetMembers::new(vec![named(BOB)]),
    ];
    assert_each_waits_for_storage(&mut hosts, &requests);
}

#[test]
fn change_of_membership_is_answered_only_when_durable() {
    let mut hosts = Hosts::pair();
    let invitation = hosts.ok(ANN, api::Invite::new());
    assert_each_waits_for_storage(
        &mut hosts,
        &requests![
            api::Invite::new(),
            api::RevokeInvitation::new(invitation.id)
        ],
    );

    hosts.crash(BOB);
    hosts.run(10 * SECOND);
    let preview = hosts.ok(ANN, api::PrepareRecovery::new(vec!["ann".into()]));
    assert_each_waits_for_storage(
        &mut hosts,
        &requests![
            admission(CAT),
            api::ConfirmCheckpoint::new(preview.checkpoint)
        ],
    );
}

#[test]
fn request_after_a_start_waits_for_links_only_if_they_could_help() {
    for (request, seconds) in [
        (Request::from(call(None)), 5),
        (call(None).with_timeout_ms(2_000).into(), 2),
        (api::CallAll::new("echo").into(), 5),
        (publish("", Json::NULL).into(), 5),
        (api::Ready::new().into(), 10),
        (call(Some("ann")).into(), 0),
        (api::Invite::new().into(), 0),
    ] {
        let times =
            [1, 2].map(|members| Hosts::isolated(members).time_to_answer(ANN, request.clone()));
        assert_eq!(times, [Duration::ZERO, seconds * SECOND], "{request:?}");
    }
}

#[test]
fn at_most_256_calls_wait_three_seconds_for_their_command() {
    let mut hosts = Hosts::isolated(2);
    hosts.ok(ANN, api::Ready::new());
    assert_eq!(hosts.time_to_answer(ANN, call(None)), 3 * SECOND);
    for _ in 0..257 {
        hosts.send(ANN, call(None));
    }
    assert_eq!(hosts.unanswered(ANN), 256);
}

#[test]
fn wait_for_a_command_counts_towards_the_timeout_of_the_call() {
    let mut hosts = Hosts::isolated(2);
    let expired = hosts.send(ANN, call(None).with_timeout_ms(1_000));
    hosts.send(ANN, call(None));
    assert_eq!(hosts.failure(ANN, expired), Some(UnknownCommand));
    let command = register(&mut hosts, ANN, Allow::Members);
    assert_eq!(invocation(&mut hosts, ANN, command).timeout_ms, 29_000);
}

#[test]
fn connect_is_ended_only_by_news_of_its_own_member() {
    let mut hosts = Hosts::isolated(3);
    let connect = hosts.send(ANN, api::Connect::new("bob", "nowhere"));
    hosts.start(CAT, fixed(3));
    hosts.ok(ANN, api::Connect::new("cat", "cat"));
    hosts.ok(ANN, api::Disconnect::new("cat"));
    assert_eq!(hosts.response(ANN, connect), None);
    hosts.ok(ANN, api::Disconnect::new("bob"));
    assert_eq!(hosts.failure(ANN, connect), Some(Cancelled));
}

#[test]
fn request_cannot_cancel_itself() {
    let mut hosts = Hosts::fixed(1);
    let previous = hosts.send(ANN, api::GetTime::new());
    hosts.ok(ANN, api::Cancel::new(RequestId(previous.0 + 1)));
}

#[test]
fn stopping_bot_finishes_its_reads_and_can_complete_a_claim() {
    let mut hosts = Hosts::fixed(1);
    hosts.ok(ANN, put("tea", blob('t')));
    hosts.ok(ANN, claim());
    hosts.net.set_disk_stalled(at(ANN), true);
    let read = hosts.send(ANN, get("tea"));
    hosts.send(ANN, api::Stop::new());
    let complete = api::CompleteClaim::new("jobs", "tea");
    hosts.ok(ANN, complete.clone());

    hosts.net.set_disk_stalled(at(ANN), false);
    assert_eq!(hosts.failure(ANN, read), None);
    assert_eq!(hosts.error(ANN, complete).kind, Stopped);
}

#[test]
fn stop_keeps_the_links_until_the_writes_are_durable() {
    let mut hosts = Hosts::fixed(2);
    hosts.net.set_disk_stalled(at(ANN), true);
    hosts.send(ANN, put("tea", Json::NULL));
    hosts.send(ANN, api::Stop::new());
    hosts.run(4 * SECOND);
    assert_eq!(hosts.status(BOB).links, 1);

    // This is still before the time limit of five seconds.
    hosts.net.set_disk_stalled(at(ANN), false);
    hosts.run(SECOND / 2);
    assert_eq!(hosts.status(BOB).links, 0);
    assert!(hosts.ok(BOB, get("tea")).is_some());
}

#[test]
fn stop_ends_the_wait_for_the_first_links() {
    let mut hosts = Hosts::isolated(2);
    let held = hosts.send(ANN, call(None));
    hosts.send(ANN, api::Stop::new());
    assert_eq!(hosts.failure(ANN, held), Some(UnknownCommand));
}

#[test]
fn command_that_outlasts_the_stop_can_make_no_more_requests() {
    let mut hosts = Hosts::fixed(1);
    register(&mut hosts, ANN, Allow::Members);
    hosts.send(ANN, call(None));
    hosts.ok(ANN, api::Stop::new());
    assert_eq!(hosts.error(ANN, get("tea")).kind, Stopped);
}

#[test]
fn cancelled_request_causes_no_more_work() {
    let mut hosts = Hosts::isolated(2);
    for request in requests![call(None), api::Watch::new("facts"), api::Inbox::new()] {
        let id = hosts.send(ANN, request);
        hosts.ok(ANN, api::Cancel::new(id));
    }
    let command = register(&mut hosts, ANN, Allow::Members);
    assert_eq!(hosts.events(ANN, command), []);

    hosts.net.set_disk_stalled(at(ANN), true);
    hosts.send(ANN, put("tea", blob('t')));
    hosts.send(ANN, api::SendMessage::new("ann", blob('m')));
    hosts.run(SECOND);
    assert_eq!(hosts.net.stalled_loads(at(ANN)), 0);
}

#[test]
fn cancelled_read_does_not_delay_a_stop() {
    let mut hosts = Hosts::fixed(1);
    hosts.ok(ANN, put("tea", blob('t')));
    hosts.net.set_disk_stalled(at(ANN), true);
    let read = hosts.send(ANN, get("tea"));
    hosts.ok(ANN, api::Cancel::new(read));
    hosts.send(ANN, api::Stop::new());

    // Only a bot that still waits for its work would accept this.
    assert_eq!(
        hosts
            .error(ANN, api::CompleteClaim::new("jobs", "tea"))
            .kind,
        Stopped
    );
}

#[test]
fn bot_is_ready_as_soon_as_it_has_synchronised() {
    let mut hosts = Hosts::fixed(2);
    assert!(hosts.status(BOB).uptime_ms < 5_000);
    assert_eq!(hosts.net.node(at(BOB)).stats().handshakes, 1);
}

#[test]
fn connect_does_not_wait_for_the_backoff() {
    let mut hosts = Hosts::isolated(2);
    for _ in 0..3 {
        assert_eq!(
            hosts.time_to_answer(ANN, api::Connect::new("bob", "bob")),
            Duration::ZERO
        );
    }
}

#[test]
fn received_entry_is_written_when_a_stop_begins() {
    let mut hosts = Hosts::fixed(2);
    // The running command delays the end of the stop.
    register(&mut hosts, ANN, Allow::Members);
    hosts.send(ANN, call(None));
    hosts.ok(BOB, put("tea", blob('t')));
    assert_eq!(hosts.count_stored(ANN, StorageItem::BLOB_PREFIX), 0);
    hosts.send(ANN, api::Stop::new());
    assert_eq!(hosts.count_stored(ANN, StorageItem::BLOB_PREFIX), 1);
}
