//! Orderly shutdown.

use interbot::api::{self, Allow, ErrorKind, Event};
use interbot::{Input, Start};

use super::commands::{call, echo, invocation, register};
use super::harness::*;
use super::posts::{bodies, publish};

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
