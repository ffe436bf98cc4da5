//! Orderly shutdown, and the cancellation of requests.

use super::*;

#[test]
fn stop_answers_every_request_and_ends_every_subscription() {
    let mut hosts = Hosts::fixed(2);
    let watch = hosts.subscribe(ANN, api::Subscribe::new(""));
    let sleep = hosts.send(ANN, api::Sleep::new(60_000));
    let write = hosts.send(ANN, put("tea", blob('t')));
    let stops = [(); 2].map(|()| hosts.send(ANN, api::Stop::new()));
    let late = hosts.send(ANN, get("tea"));
    let failures =
        [write, stops[0], stops[1], sleep, late].map(|request| hosts.failure(ANN, request));
    assert_eq!(
        failures,
        [
            None,
            None,
            None,
            Some(ErrorKind::Stopped),
            Some(ErrorKind::Stopped)
        ]
    );
    assert_eq!(hosts.events(ANN, watch), [Event::Ended]);
    assert!(hosts.has_stopped(ANN));

    assert_eq!(
        hosts.error(ANN, api::GetStatus::new()).kind,
        ErrorKind::Stopped
    );
    hosts.ok(ANN, api::Stop::new());
    hosts.net.inject(at(ANN), Input::ShutDown);
    hosts.run(60 * SECOND);
    assert_eq!(hosts.value(BOB, "tea"), Some(blob('t')));
}

#[test]
fn post_between_start_and_stop_is_delivered() {
    let mut hosts = Hosts::fixed(2);
    let subscription = hosts.subscribe(ANN, api::Subscribe::new(""));
    hosts.start(BOB, Start::Resume);
    hosts.send(BOB, publish("", json("bye")));
    hosts.ok(BOB, api::Stop::new());
    hosts.run(5 * SECOND);
    assert_eq!(bodies(hosts.events(ANN, subscription)), [json("bye")]);
}

#[test]
fn unsent_post_fails_the_stop_after_five_seconds() {
    let mut hosts = Hosts::fixed(2);
    hosts.crash(BOB);
    hosts.ok(ANN, publish("", json("hello")));
    let started = hosts.net.now();
    assert_eq!(
        hosts.error(ANN, api::Stop::new()).kind,
        ErrorKind::Unavailable
    );
    assert_eq!(hosts.net.now().since(started), 5 * SECOND);
    assert!(hosts.has_stopped(ANN));
}

#[test]
fn sole_member_stops_at_once_despite_its_posts() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, publish("", json("hello")));
    let started = hosts.net.now();
    hosts.ok(ANN, api::Stop::new());
    assert_eq!(hosts.net.now(), started);
}

#[test]
fn running_command_finishes_and_new_calls_are_refused() {
    let mut hosts = Hosts::fixed(2);
    let command = register(&mut hosts, BOB, Allow::Members);
    let running = hosts.send(ANN, call(Some("bob")));
    let invocation = invocation(&mut hosts, BOB, command);
    let stop = hosts.send(BOB, api::Stop::new());
    assert_eq!(
        hosts.error(ANN, call(Some("bob"))).kind,
        ErrorKind::Unavailable
    );
    hosts.ok(BOB, put("tea", json("written by the handler")));
    assert_eq!(hosts.response(BOB, stop), None);

    hosts.ok(BOB, echo(invocation));
    assert_eq!(
        [hosts.failure(ANN, running), hosts.failure(BOB, stop)],
        [None, None]
    );
}

#[test]
fn stop_waits_for_slow_storage_beyond_the_drain_timeout() {
    let mut hosts = Hosts::fixed(2);
    hosts.net.set_disk_stalled(at(ANN), true);
    let write = hosts.send(ANN, put("tea", json("hot")));
    let stop = hosts.send(ANN, api::Stop::new());
    hosts.run(20 * SECOND);
    assert_eq!((hosts.unanswered(ANN), hosts.has_stopped(ANN)), (2, false));
    hosts.net.set_disk_stalled(at(ANN), false);
    assert_eq!(
        [write, stop].map(|request| hosts.failure(ANN, request)),
        [None, None]
    );
}

#[test]
fn stop_completes_even_if_a_head_becomes_due_during_every_write() {
    // A HEAD is refreshed after five minutes, and a drifting clock makes one due much sooner.
    for (latency, drift_ppm) in [(600 * SECOND, 0), (60 * SECOND, -100_000)] {
        for mut hosts in [Hosts::founder(), Hosts::pair(), Hosts::fixed(2)] {
            hosts.net.set_disk_latency(latency);
            hosts.net.set_drift(at(ANN), drift_ppm);
            let write = hosts.send(ANN, put("tea", json("hot")));
            hosts.send(ANN, api::Stop::new());

            hosts.run(4 * latency);
            assert!(hosts.has_stopped(ANN), "with writes of {latency:?}");
            assert_eq!(hosts.failure(ANN, write), None);
        }
    }
}

#[test]
fn immediate_shutdown_fails_held_requests() {
    let mut hosts = Hosts::default();
    hosts.start(ANN, fixed(2));
    let post = hosts.send(ANN, publish("", json("held")));
    hosts.net.inject(at(ANN), Input::ShutDown);
    assert_eq!(hosts.failure(ANN, post), Some(ErrorKind::Stopped));
    assert!(hosts.has_stopped(ANN));
}

#[test]
fn repeated_shutdown_does_not_keep_the_node_from_stopping() {
    let mut hosts = Hosts::pair();
    hosts.net.set_disk_latency(SECOND);
    for _ in 0..10 {
        hosts.net.inject(at(ANN), Input::ShutDown);
        hosts.run(SECOND / 2);
    }
    assert!(hosts.has_stopped(ANN));
}

#[test]
fn shutdown_during_the_last_write_does_not_hide_a_lost_post() {
    let mut hosts = Hosts::fixed(2);
    hosts.net.partition(&[&[at(ANN)]]);
    hosts.ok(ANN, publish("", json("lost")));
    hosts.net.set_disk_stalled(at(ANN), true);
    let stop = hosts.send(ANN, api::Stop::new());
    hosts.run(6 * SECOND);

    hosts.net.inject(at(ANN), Input::ShutDown);
    hosts.net.set_disk_stalled(at(ANN), false);
    assert_eq!(hosts.failure(ANN, stop), Some(ErrorKind::Unavailable));
}

#[test]
fn stop_turns_uncommitted_submission_into_pending_receipt() {
    let mut hosts = Hosts::pair();
    hosts.net.set_disk_stalled(at(BOB), true);
    let resign = hosts.send(ANN, api::Resign::new());
    hosts.ok(ANN, api::Stop::new());
    assert!(
        matches!(hosts.wait(ANN, resign), Ok(api::Response::Resign(receipt)) if receipt.pending.is_some())
    );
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
