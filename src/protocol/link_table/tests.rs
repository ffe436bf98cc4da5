//! Unit tests of the send queue and the redial backoff.

use alloc::sync::Arc;
use core::time::Duration;

use bytes::Bytes;

use super::limits::{BACKOFF_MAX, QUEUE_HIGH_BYTES, SEND_WINDOW_BYTES, STALL_MIN_BYTES};
use super::send_queue::SendQueue;
use super::*;
use crate::crypto::{Random, RustCrypto};
use crate::identity::{CommunityId, Identity};
use crate::protocol::link::{
    ChallengeCache, ChannelBinding, CloseCode, CloseReason, HandshakeConfig, LinkKind, LinkStep,
    LinkTimeouts,
};

fn at(seconds: u64) -> Instant {
    Instant::from_millis(1_000 * seconds)
}

fn random() -> Random {
    Random::derive(&[7; 32], "links")
}

/// Returns a message of `len` bytes that starts like a post.
fn broadcast(len: usize) -> Bytes {
    let mut bytes = alloc::vec![0x83, 1];
    bytes.resize(len, 7);
    bytes.into()
}

/// Runs a test handshake, and returns the client side of the established link.
fn open_link() -> Link {
    let community = CommunityId::from_name("links");
    let config = |seed| {
        HandshakeConfig::new(
            Arc::new(RustCrypto),
            &Identity::from_seed([seed; 32]),
            community,
            false,
            Default::default(),
        )
    };
    let [ann, bob] =
        [1, 2].map(|seed| Arc::new(config(seed).expect("empty credentials are valid")));
    let (server_id, challenges) = (bob.id(), &mut ChallengeCache::default());
    let mut client = Link::dial(
        ann,
        at(0),
        [3; 32],
        ChannelBinding::None,
        LinkKind::Member,
        server_id,
        challenges,
        LinkTimeouts::default(),
    );
    let mut server = Link::accept(
        bob,
        at(0),
        [4; 32],
        ChannelBinding::None,
        LinkTimeouts::default(),
    );
    while !client.is_open() {
        let bytes = client.take_output();
        let mut input = &bytes[..];
        loop {
            match server.step(at(0), &mut input) {
                LinkStep::ConnectReceived => {
                    server.send_connect_ack().expect("valid ephemeral key")
                }
                LinkStep::PeerAuthenticated => server.admit(at(0)),
                _ => break,
            }
        }
        let bytes = server.take_output();
        let _ = client.step(at(0), &mut &bytes[..]);
    }
    client
}

#[test]
fn messages_beyond_send_window_queue_until_bytes_are_written() {
    let mut link = open_link();
    let mut send_queue = SendQueue::new(&mut random());
    let message = broadcast(10_000);
    let mut sent = 0;
    for n in 1..=20 {
        send_queue.enqueue(at(0), &mut link, message.clone(), None);
        // The host polls the output, but does not report it as written yet.
        let bytes = link.take_output().len();
        (sent, send_queue.in_flight) = (sent + bytes, send_queue.in_flight + bytes);
        assert_eq!(
            send_queue.congested,
            send_queue.broadcast_bytes > QUEUE_HIGH_BYTES,
            "message {n}"
        );
    }
    assert!(
        (SEND_WINDOW_BYTES..SEND_WINDOW_BYTES + 20_000).contains(&sent),
        "{sent}"
    );
    assert_eq!(
        send_queue.broadcast_bytes,
        200_000 - 10_000 * (sent / 10_000)
    );
    while send_queue.has_backlog() {
        assert!(send_queue.handle_written(at(1), Some(&mut link), 10_000));
        send_queue.in_flight += link.take_output().len();
    }
    assert!(
        send_queue.broadcast_bytes == 0 && !send_queue.congested && send_queue.wake_at().is_none()
    );
}

#[test]
fn send_queue_stall_detection_forgives_one_late_timer() {
    let mut link = open_link();
    let mut send_queue = SendQueue::new(&mut random());
    for _ in 0..10 {
        send_queue.enqueue(at(0), &mut link, Bytes::from(alloc::vec![7; 10_000]), None);
        send_queue.in_flight += link.take_output().len();
    }
    let first = send_queue.wake_at().expect("messages are queued");
    assert!((at(10)..=at(15)).contains(&first), "{first:?}");
    send_queue.handle_written(at(5), Some(&mut link), STALL_MIN_BYTES);
    assert!(!send_queue.is_stalled(first), "the queue made progress");
    let second = send_queue.wake_at().expect("messages are still queued");
    let late = second + Duration::from_secs(5);
    assert!(
        !send_queue.is_stalled(late),
        "the first late timer is ignored"
    );
    let third = send_queue.wake_at().expect("messages are still queued");
    assert!(
        send_queue.is_stalled(third + Duration::from_secs(5)),
        "the second late timer is not ignored"
    );
}

#[test]
fn backlog_of_broadcasts_leaves_half_of_the_link_to_other_messages() {
    let mut link = open_link();
    let mut send_queue = SendQueue::new(&mut random());
    for message in [broadcast(4_000), Bytes::from(alloc::vec![7; 500])] {
        for _ in 0..400 {
            send_queue.enqueue(at(0), &mut link, message.clone(), None);
        }
    }
    let before = (send_queue.broadcast_bytes, send_queue.queued_bytes);
    for _ in 0..5 {
        let _ = link.take_output();
        send_queue.handle_written(at(0), Some(&mut link), 0);
    }
    let broadcasts = before.0 - send_queue.broadcast_bytes;
    let others = before.1 - send_queue.queued_bytes;
    assert!(
        others > 64_000 && broadcasts.abs_diff(others) <= 4_000,
        "{broadcasts} and {others} bytes"
    );
}

#[test]
fn redial_backoff_grows_and_resets_after_stable_link() {
    let mut random = random();
    let mut target = DialTarget::new("".into(), DialState::Waiting(at(0)));
    let mut wait = |open_for, reason: &CloseReason| {
        let retry = target.schedule_retry(at(100), open_for, reason, &mut random);
        assert_eq!(target.dial_at(), Some(retry));
        retry.since(at(100))
    };
    for failure in 0..12 {
        let doubled = Duration::from_secs(1 << failure).min(BACKOFF_MAX);
        let waited = wait(None, &CloseReason::Unreachable);
        assert!(
            (doubled / 2..=doubled * 3 / 2).contains(&waited),
            "{waited:?} after {failure} failures"
        );
    }
    assert!(wait(Some(Duration::from_secs(59)), &CloseReason::Disconnected) >= BACKOFF_MAX / 2);
    assert!(
        wait(Some(Duration::from_secs(60)), &CloseReason::Disconnected)
            <= Duration::from_millis(1_500)
    );
    let asked = CloseReason::Peer {
        code: CloseCode::Full,
        retry_after: Duration::from_secs(3_000),
    };
    assert_eq!(wait(None, &asked), Duration::from_secs(3_000));
}

#[test]
fn redial_without_any_link_starts_within_30_seconds_unless_peer_asks_to_wait() {
    let mut random = random();
    let mut next_dial = |failed_at, reason: CloseReason| {
        let mut target = DialTarget::new("".into(), DialState::Waiting(at(0)));
        (target.failures, target.dialled_at) = (20, at(100));
        target.schedule_retry(at(failed_at), None, &reason, &mut random);
        target.limit_backoff(at(failed_at), &mut random);
        target.dial_at().expect("the target has no link")
    };
    // A dial fails at once if it is refused, and after 30 s if its packets are lost.
    for failed_at in [100, 130] {
        assert!((at(120)..=at(130)).contains(&next_dial(failed_at, CloseReason::Unreachable)));
    }
    let full = CloseReason::Peer {
        code: CloseCode::Full,
        retry_after: Duration::from_secs(60),
    };
    assert_eq!(next_dial(100, full), at(160));
}
