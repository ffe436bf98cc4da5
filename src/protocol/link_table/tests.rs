//! Unit tests of the send queue.

use alloc::sync::Arc;
use core::time::Duration;

use bytes::Bytes;

use super::broadcast_lane::BroadcastLane;
use super::limits::{BROADCAST_QUEUE_MAX_BYTES, SEND_WINDOW_BYTES, STALL_MIN_BYTES};
use super::send_queue::{QueuedMessage, SendQueue};
use super::*;
use crate::crypto::Random;
use crate::identity::{CommunityId, Identity};
use crate::protocol::link::{ChannelBinding, LinkConfig, LinkStep};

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
    let config = |seed| LinkConfig::new(&Identity::from_seed([seed; 32]), community);
    let [ann, bob] = [1, 2].map(|seed| Arc::new(config(seed)));
    let server_id = bob.id();
    let mut client = Link::dial(ann, at(0), [3; 32], ChannelBinding::None, server_id);
    let mut server = Link::accept(bob, at(0), [4; 32], ChannelBinding::None);
    while !client.is_open() {
        let bytes = client.take_output();
        let mut input = &bytes[..];
        loop {
            match server.step(at(0), &mut input) {
                LinkStep::ConnectReceived => {
                    server.send_connect_ack().expect("valid ephemeral key")
                }
                LinkStep::PeerAuthenticated => server.send_ok(at(0)).expect("a client waits"),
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
        send_queue.enqueue(at(0), &mut link, message.clone(), Some(n));
        // The host polls the output, but does not report it as written yet.
        let bytes = link.take_output().len();
        (sent, send_queue.in_flight) = (sent + bytes, send_queue.in_flight + bytes);
    }
    assert!(
        (SEND_WINDOW_BYTES..SEND_WINDOW_BYTES + 20_000).contains(&sent),
        "{sent}"
    );
    assert_eq!(
        send_queue.broadcasts.bytes(),
        200_000 - 10_000 * (sent / 10_000)
    );
    while send_queue.has_backlog() {
        assert!(send_queue.handle_written(at(1), Some(&mut link), 10_000));
        send_queue.in_flight += link.take_output().len();
    }
    assert!(send_queue.broadcasts.bytes() == 0 && send_queue.wake_at().is_none());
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
    let before = (send_queue.broadcasts.bytes(), send_queue.queued_bytes());
    for _ in 0..5 {
        let _ = link.take_output();
        send_queue.handle_written(at(0), Some(&mut link), 0);
    }
    let broadcasts = before.0 - send_queue.broadcasts.bytes();
    let others = before.1 - send_queue.queued_bytes();
    assert!(
        others > 64_000 && broadcasts.abs_diff(others) <= 4_000,
        "{broadcasts} and {others} bytes"
    );
}

#[test]
fn ledger_messages_overtake_all_others() {
    let mut link = open_link();
    let mut send_queue = SendQueue::new(&mut random());
    for message in [broadcast(40_000), Bytes::from(alloc::vec![7; 40_000])] {
        for _ in 0..3 {
            send_queue.enqueue(at(0), &mut link, message.clone(), None);
        }
    }
    assert!(!send_queue.request_room(Lane::General) && send_queue.request_room(Lane::Ledger));
    let mut status = alloc::vec![0x83, 16];
    status.resize(40_000, 7);
    send_queue.enqueue(at(0), &mut link, status.into(), None);
    assert!(!send_queue.request_room(Lane::Ledger) && !send_queue.take_awaited_room());
    let _ = link.take_output();
    send_queue.handle_written(at(0), Some(&mut link), 0);
    assert!(send_queue.take_awaited_room() && send_queue.request_room(Lane::Ledger));
    assert_eq!(send_queue.queued_bytes(), 120_000);
    assert_eq!(send_queue.broadcasts.bytes(), 80_000);
}

#[test]
fn flooding_author_delays_and_loses_only_its_own_posts() {
    let mut lane = BroadcastLane::default();
    let mut push = |author: u8, len: usize, number| {
        let mut bytes = bytes::BytesMut::new();
        let post = alloc::vec![author; len];
        crate::wire::CborWriter(&mut bytes)
            .array(3)
            .uint(1)
            .bytes(&post);
        let (bytes, receipt) = (bytes.freeze(), Some(number));
        lane.push(at(0), QueuedMessage { bytes, receipt });
    };
    (0..200).for_each(|number| push(1, 60_000, number));
    (1_000..1_100).for_each(|number| push(2, 500, number));
    assert!(lane.bytes() <= BROADCAST_QUEUE_MAX_BYTES);
    let sent: Vec<u64> = core::iter::from_fn(|| lane.pop()?.receipt).collect();
    let expected: Vec<u64> = (0..1).chain(1_000..1_100).chain(1..138).collect();
    assert_eq!(sent, expected);
}

#[test]
fn ledger_message_holds_a_flood_for_as_long_as_it_has_lasted() {
    let mut link = open_link();
    let mut send_queue = SendQueue::new(&mut random());
    for _ in 0..5 {
        send_queue.enqueue(at(0), &mut link, broadcast(40_000), None);
    }
    send_queue.enqueue(at(7), &mut link, Bytes::from_static(&[0x81, 16]), None);
    while !link.take_output().is_empty() {
        send_queue.handle_written(at(8), Some(&mut link), 0);
    }
    assert_eq!(send_queue.broadcasts.bytes(), 120_000);
    assert!(!send_queue.has_backlog(), "held messages are no stall");
    assert_eq!(send_queue.wake_at(), Some(at(14)));
    send_queue.fill_window(at(14), &mut link);
    assert_eq!(send_queue.broadcasts.bytes(), 80_000);
}

#[test]
fn hold_of_a_flood_of_small_posts_spares_the_other_authors() {
    let post = |author: u8| {
        let mut bytes = bytes::BytesMut::new();
        crate::wire::CborWriter(&mut bytes)
            .array(3)
            .uint(1)
            .bytes(&[author; 200]);
        let (bytes, receipt) = (bytes.freeze(), Some(u64::from(author)));
        QueuedMessage { bytes, receipt }
    };
    let mut lane = BroadcastLane::default();
    (0..1_000).for_each(|_| lane.push(at(0), post(1)));
    lane.hold(at(60));
    assert_eq!(core::iter::from_fn(|| lane.pop()).count(), 161);
    for _ in 0..500 {
        lane.push(at(61), post(2));
        assert_eq!(lane.pop().and_then(|sent| sent.receipt), Some(2));
        assert!(!lane.has_next(), "the flood is still held");
    }
}

#[test]
fn backlog_of_command_messages_neither_closes_the_link_nor_delays_plumtree() {
    let mut link = open_link();
    let mut send_queue = SendQueue::new(&mut random());
    let mut status = alloc::vec![0x84, 0x18, 72];
    status.resize(16_000, 7);
    for _ in 0..1_000 {
        send_queue.enqueue(at(0), &mut link, status.clone().into(), None);
    }
    assert_eq!(send_queue.queued_bytes(), 0);
    assert!(send_queue.broadcasts.bytes() <= BROADCAST_QUEUE_MAX_BYTES);
    let prune = Bytes::from_static(&[0x82, 0x18, 61, 0]);
    send_queue.enqueue(at(0), &mut link, prune.clone(), None);
    let next = send_queue.broadcasts.pop().map(|message| message.bytes);
    assert_eq!(next, Some(prune));
}
