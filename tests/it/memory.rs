//! Tests of memory bounds: after each simulated attack, the heap memory that a node retains must be
//! within what its configured limits allow.

use std::sync::Arc;
use std::time::Duration;

use allocation_counter::measure;
use bytes::Bytes;
use interbot::crypto::RustCrypto;
use interbot::internal::protocol::broadcast::{DeliveryCursors, PostCounter, PostSequencer};
use interbot::internal::protocol::link_table::limits::{
    BROADCAST_QUEUE_MAX_BYTES, SEND_WINDOW_BYTES,
};
use interbot::link::{Link, LinkAction, LinkConfig};
use interbot::{ChannelBinding, CommunityId, Input, Instant, LinkId};

use crate::host::{Host, T0, fixed_members, identity};
use crate::link::TestLink;

const KIB: i64 = 1024;
/// An allowance for the capacity that the replica and the overlay keep once they have had a link.
const SPARE_CAPACITY: i64 = 8 * KIB;

fn community() -> CommunityId {
    CommunityId::from_name("test")
}

/// Runs `attack` against a node, and returns how many heap bytes the node retains afterwards, beyond
/// those of a node that has just started. Memory held by the attacking test code is not counted.
fn retained_bytes(attack: impl FnOnce(&mut Host)) -> i64 {
    let mut node = Host::start(fixed_members(&[1, 2, 3]), 1, 9);
    measure(|| attack(&mut node)).bytes_current
}

/// Polls the node under test until it is idle, and returns the bytes that it sent on `link`. If
/// `reads` is `false`, the writes are never acknowledged, which simulates a peer that does not
/// read.
fn drain(node: &mut Host, now: Instant, link: LinkId, reads: bool) -> Vec<u8> {
    let mut drained = node.drain_stalled(now, |other| other == link && !reads);
    drained.sent.remove(&link).unwrap_or_default()
}

/// Advances the test's clock until the node has evicted all posts from its Plumtree broadcast
/// cache, which keeps them for three minutes.
fn expire_post_cache(node: &mut Host, now: Instant) {
    for minute in 1..6 {
        node.input(now + minute * Duration::from_secs(60), Input::Timeout);
        let _ = drain(node, now, LinkId(0), true);
    }
}

fn dial_as(seed: u8, link_seed: u64) -> TestLink {
    let setup = LinkConfig::new(&identity(seed), community());
    let mut full = [seed; 32];
    full[..8].copy_from_slice(&link_seed.to_be_bytes());
    let expect = identity(1).id();
    let setup = Arc::new(setup);
    TestLink::from(Link::dial(setup, T0, full, ChannelBinding::None, expect))
}

/// Connects a test member, whose key is derived from `seed`, to the node. Returns the node's id for
/// the link and the member's link state machine.
fn connect(node: &mut Host, now: Instant, seed: u8, link_seed: u64) -> (LinkId, TestLink) {
    let id = node.accept(now);
    let mut link = dial_as(seed, link_seed);
    while !link.is_open() {
        let bytes = link.take_output();
        node.receive(now, id, &bytes);
        let steps = link.receive(now, &drain(node, now, id, true));
        assert!(!link.is_closed(), "{steps:?}");
    }
    (id, link)
}

fn sequencer(seed: u8, incarnation: u64) -> PostSequencer {
    let counter = PostCounter {
        incarnation,
        next_seq: 1,
    };
    PostSequencer::new(
        Arc::new(RustCrypto),
        &identity(seed),
        community(),
        Arc::default(),
        counter,
        DeliveryCursors::default(),
    )
}

fn encoded_post(posts: &mut PostSequencer, body: &[u8]) -> Bytes {
    posts.sign(crate::POST_TIME, "", body).message().clone()
}

/// Asserts that the measured heap usage `bytes` is at most `bound`, and more than a sixteenth of it
/// so that the bound stays meaningful.
fn assert_bound(name: &str, bytes: i64, bound: i64) {
    println!("{name}: {bytes} bytes, bound {bound}");
    assert!(
        bytes <= bound,
        "{name}: {bytes} bytes are retained, but the bound is {bound}"
    );
    assert!(
        bytes * 16 > bound,
        "{name}: the bound of {bound} is far above the {bytes} bytes retained"
    );
}

#[test]
fn flood_of_half_open_connections_retains_memory_for_at_most_256() {
    let hello = dial_as(2, 1).take_output();
    let bytes = retained_bytes(|node| {
        for n in 0..10_000u64 {
            let now = T0 + Duration::from_micros(n * 100);
            let link = node.accept(now);
            node.receive(now, link, &hello[..hello.len() - 1]);
            drain(node, now, link, true);
        }
    });
    // 256 pending links, each with a partial CONNECT.
    assert_bound("half-open links", bytes, 256 * 2 * KIB);
}

#[test]
fn memory_for_stalled_peer_is_bounded_by_send_window_and_queue() {
    let bound =
        i64::try_from(SEND_WINDOW_BYTES + BROADCAST_QUEUE_MAX_BYTES).expect("the size fits an i64");
    let mut posts = sequencer(3, 1);
    let bytes = retained_bytes(|node| {
        let (stalled, _link) = connect(node, T0, 2, 1);
        let (sender, mut link) = connect(node, T0, 3, 2);
        // Fill the stalled link's queue almost completely.
        for _ in 0..820 {
            assert!(
                link.send(T0, &encoded_post(&mut posts, &[7; 10_000]))
                    .is_ok()
            );
            let bytes = link.take_output();
            node.receive(T0, sender, &bytes);
            let _ = drain(node, T0, stalled, false);
        }
        assert_eq!(node.links().count(), 2, "not closed yet");
    });
    assert_bound("a full queue", bytes, bound + 600 * KIB);
    let after = retained_bytes(|node| {
        let (stalled, _link) = connect(node, T0, 2, 1);
        let (sender, mut link) = connect(node, T0, 3, 2);
        for _ in 0..850 {
            assert!(
                link.send(T0, &encoded_post(&mut posts, &[7; 10_000]))
                    .is_ok()
            );
            let bytes = link.take_output();
            node.receive(T0, sender, &bytes);
            let _ = drain(node, T0, stalled, false);
        }
        node.input(T0, Input::Disconnected(stalled));
        expire_post_cache(node, T0);
    });
    assert_bound(
        "after the link was closed",
        after,
        256 * KIB + SPARE_CAPACITY,
    );
}

#[test]
fn posts_with_ever_new_incarnation_numbers_use_constant_memory() {
    let mut bytes = [0; 2];
    for (index, incarnations) in [1_000, 20_000].into_iter().enumerate() {
        bytes[index] = retained_bytes(|node| {
            let (id, mut link) = connect(node, T0, 2, 1);
            for incarnation in 0..incarnations {
                let now = T0 + Duration::from_millis(incarnation);
                assert!(
                    link.send(now, &encoded_post(&mut sequencer(2, incarnation), b"x"))
                        .is_ok()
                );
                let sealed = link.take_output();
                node.receive(now, id, &sealed);
                let _ = drain(node, now, id, true);
            }
            expire_post_cache(node, T0 + Duration::from_millis(incarnations));
        });
    }
    assert_eq!(
        bytes[0], bytes[1],
        "1,000 incarnations retain as much as 20,000"
    );
    assert_bound("incarnations", bytes[1], 40 * KIB);
}

#[test]
fn handshake_challenge_cache_per_member_is_bounded() {
    // The cache holds 1,024 hashes of 8 bytes, in a buffer that grows by doubling.
    let bytes = retained_bytes(|node| {
        for n in 0..3_000 {
            let now = T0 + Duration::from_millis(n * 10);
            let (id, _) = connect(node, now, 2, n);
            node.input(now, Input::Disconnected(id));
            let _ = drain(node, now, id, true);
        }
    });
    assert_bound("challenge strings", bytes, 2 * 8 * KIB + 32 * KIB);
}

/// Checks that non-members cannot use up a node's memory by completing handshakes, because
/// handshake challenges are cached only for members (L-24).
#[test]
fn authenticated_non_members_retain_no_memory() {
    let bytes = [4..=13, 4..=253].map(|non_members| {
        retained_bytes(|node| {
            for seed in non_members {
                let id = node.accept(T0);
                let mut link = dial_as(seed, 1);
                for _ in 0..2 {
                    let bytes = link.take_output();
                    node.receive(T0, id, &bytes);
                    let back = drain(node, T0, id, true);
                    let actions = link.receive(T0, &back);
                    let has_closed = matches!(actions[..], [LinkAction::Closed(_)]);
                    assert_eq!(has_closed, link.is_closed(), "{actions:?}");
                }
                assert!(link.is_closed(), "the non-member is refused");
            }
        })
    });
    assert_eq!(bytes[0], bytes[1], "250 non-members retain as much as 10");
}

#[test]
fn peer_that_floods_pings_without_reading_replies_is_disconnected() {
    let max =
        i64::try_from(SEND_WINDOW_BYTES + BROADCAST_QUEUE_MAX_BYTES).expect("the size fits an i64");
    let mut peak = 0;
    let bytes = retained_bytes(|node| {
        let (id, mut link) = connect(node, T0, 2, 1);
        let mut echo_bytes = 0i64;
        for n in 0..100_000u64 {
            let now = T0 + Duration::from_micros(n);
            // Only one probe can be outstanding, so the peer must process each echo before the
            // next.
            link.probe(now).expect("the link is open");
            let sealed = link.take_output();
            if sealed.is_empty() {
                let echo = drain(node, now, id, false);
                echo_bytes += i64::try_from(echo.len()).expect("the size fits an i64");
                link.receive(now, &echo);
            } else {
                node.receive(now, id, &sealed);
            }
            peak = peak.max(echo_bytes);
            if node.links().count() == 0 {
                return;
            }
        }
        panic!("the link was not closed after {echo_bytes} bytes of echoes");
    });
    assert!(peak <= max + KIB, "{peak} bytes of echoes");
    // The crypto provider allocates its fixed-size key cache at the first handshake.
    let key_cache = 6 * KIB;
    assert_bound(
        "after the flood",
        bytes,
        16 * KIB + key_cache + SPARE_CAPACITY,
    );
}
