//! What waits for a link, and when a peer is dialled again, without any node.

use alloc::string::String;
use alloc::sync::Arc;
use core::time::Duration;

use bytes::Bytes;

use super::flow::Flow;
use super::*;
use crate::crypto::{Pure, Random};
use crate::identity::{CommunityId, Identity};
use crate::protocol::link::{
    Binding, CloseReason, Code, LinkKind, LinkStep, Setup, Strings, Times,
};

fn at(seconds: u64) -> Instant {
    Instant::from_millis(1_000 * seconds)
}

fn random() -> Random {
    Random::child(&[7; 32], "links")
}

/// An open link.
fn linked() -> Link {
    let community = CommunityId::from_name("links");
    let setup = |seed| {
        Setup::new(
            Arc::new(Pure),
            &Identity::from_seed([seed; 32]),
            community,
            false,
            Default::default(),
        )
    };
    let [ann, bob] = [1, 2].map(|seed| Arc::new(setup(seed).expect("no credentials")));
    let (expect, strings) = (bob.id(), &mut Strings::default());
    let mut client = Link::dial(
        ann,
        at(0),
        [3; 32],
        Binding::None,
        LinkKind::Member,
        expect,
        strings,
        Times::default(),
    );
    let mut server = Link::accept(bob, at(0), [4; 32], Binding::None, Times::default());
    while !client.is_open() {
        let bytes = client.take_output();
        let mut input = &bytes[..];
        loop {
            match server.step(at(0), &mut input) {
                LinkStep::Hello => server.answer().expect("a good point"),
                LinkStep::Proved => server.admit(at(0)),
                _ => break,
            }
        }
        let bytes = server.take_output();
        let _ = client.step(at(0), &mut &bytes[..]);
    }
    client
}

#[test]
fn what_is_more_than_the_window_waits_and_follows_as_the_stream_takes_it() {
    let (limits, mut link) = (Limits::default(), linked());
    let mut flow = Flow::new(&limits, &mut random());
    let message = Bytes::from(alloc::vec![7; 10_000]);
    let mut sent = 0;
    for n in 1..=20 {
        flow.enqueue(at(0), &mut link, message.clone(), &limits, true);
        // Whoever writes takes all that is sealed, and does not say yet that it is gone.
        let bytes = link.take_output().len();
        (sent, flow.in_flight) = (sent + bytes, flow.in_flight + bytes);
        assert_eq!(
            flow.congested,
            flow.queued_bytes > limits.queue_high_bytes,
            "message {n}"
        );
    }
    assert!(
        (limits.window_bytes..limits.window_bytes + 20_000).contains(&sent),
        "{sent}"
    );
    assert_eq!(flow.queued_bytes, 200_000 - 10_000 * (sent / 10_000));
    while flow.has_backlog() {
        assert!(flow.written(at(1), Some(&mut link), 10_000, &limits));
        flow.in_flight += link.take_output().len();
    }
    assert!(flow.queued_bytes == 0 && !flow.congested && flow.wake_at().is_none());
}

#[test]
fn a_queue_that_moves_too_little_is_stalled_and_a_late_timer_is_forgiven_once() {
    let (limits, mut link) = (Limits::default(), linked());
    let mut flow = Flow::new(&limits, &mut random());
    for _ in 0..10 {
        flow.enqueue(
            at(0),
            &mut link,
            Bytes::from(alloc::vec![7; 10_000]),
            &limits,
            true,
        );
        flow.in_flight += link.take_output().len();
    }
    let first = flow.wake_at().expect("it waits");
    assert!((at(10)..=at(15)).contains(&first), "{first:?}");
    flow.written(at(5), Some(&mut link), limits.stall_bytes, &limits);
    assert!(!flow.is_stalled(first, &limits), "it moved");
    let second = flow.wake_at().expect("it still waits");
    let late = second + Duration::from_secs(5);
    assert!(!flow.is_stalled(late, &limits), "this bot was away");
    let third = flow.wake_at().expect("it still waits");
    assert!(
        flow.is_stalled(third + Duration::from_secs(5), &limits),
        "now it is the peer"
    );
}

#[test]
fn a_lost_peer_is_dialled_ever_more_rarely_and_at_once_after_a_link_that_lasted() {
    let (limits, mut random) = (Limits::default(), random());
    let mut target = LinkTarget {
        address: String::new(),
        state: DialState::Waiting(at(0)),
        failures: 0,
    };
    let mut wait = |open_for, reason: &CloseReason| {
        let retry = target.retry(at(100), open_for, reason, &limits, &mut random);
        assert_eq!(target.dial_at(), Some(retry));
        retry.since(at(100))
    };
    for failure in 0..12 {
        let doubled = Duration::from_secs(1 << failure).min(limits.retry_max);
        let waited = wait(None, &CloseReason::Unreachable);
        assert!(
            (doubled / 2..=doubled * 3 / 2).contains(&waited),
            "{waited:?} after {failure} failures"
        );
    }
    assert!(wait(Some(Duration::from_secs(59)), &CloseReason::Ended) >= limits.retry_max / 2);
    assert!(
        wait(Some(Duration::from_secs(60)), &CloseReason::Ended) <= Duration::from_millis(1_500)
    );
    let asked = CloseReason::Peer {
        code: Code::Full,
        retry_after: Duration::from_secs(3_000),
    };
    assert_eq!(wait(None, &asked), Duration::from_secs(3_000));
}
