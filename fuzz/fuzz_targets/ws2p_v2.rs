//! Fuzzes a WS2P version 2 node with arbitrary binary frames, with signature verification disabled.
//!
//! Checks that memory is bounded, in addition to the checks in [`Harness::drain`]. An input that
//! parses as a version 2 endpoint must also round-trip.
//!
//! An input is a sequence of frames, each prefixed by a little-endian `u16` length. A length of 0
//! is followed by one byte, which advances the clock by that many seconds.
//! [`CHALLENGE_PLACEHOLDER`] in a frame is replaced by the node's challenge.
#![no_main]

use std::alloc::System;
use std::time::Duration;

use interbot_fuzz::ws2p::{CHALLENGE_PLACEHOLDER, Harness};
use interbot_ws2p::{EndpointV2, V2Config, Ws2pConfig, Ws2pId};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Heap usage in bytes at which the fuzz target fails, far above what one input can legitimately
/// cause.
const MAX_HEAP_BYTES: usize = 64 << 20;

fuzz_target!(|input: &[u8]| {
    if let Some(endpoint) = core::str::from_utf8(input)
        .ok()
        .and_then(|line| line.parse::<EndpointV2>().ok())
    {
        assert_eq!(endpoint.to_string().as_bytes(), input);
        assert!(
            endpoint
                .url()
                .is_none_or(|url| url.starts_with("ws") && !url.contains(char::is_control))
        );
    }
    let region = Region::new(ALLOCATOR);
    let endpoints = vec![
        "WS2P V2 WS 0x6 127.0.0.1 20900 v2"
            .parse()
            .expect("valid endpoint"),
    ];
    let mut v2 = V2Config::default();
    v2.endpoints = endpoints;
    v2.accept_plaintext = true;
    let mut config = Ws2pConfig::new("g1", Ws2pId(1));
    config.v2 = Some(v2);
    let mut harness = Harness::new(config);
    let mut rest = input;
    while let Some((length, tail)) = rest.split_first_chunk() {
        let length = usize::from(u16::from_le_bytes(*length));
        let (frame, tail) = tail.split_at(length.max(1).min(tail.len()));
        rest = tail;
        if length == 0 {
            let seconds = frame.first().copied().unwrap_or_default();
            harness.now = harness.now + Duration::from_secs(seconds.into());
            harness.node.handle_timeout(harness.now);
        } else {
            let mut frame = frame.to_vec();
            if let Some(offset) = frame
                .windows(CHALLENGE_PLACEHOLDER.len())
                .position(|window| window == CHALLENGE_PLACEHOLDER)
            {
                frame[offset..offset + CHALLENGE_PLACEHOLDER.len()]
                    .copy_from_slice(&harness.challenge);
            }
            harness
                .node
                .handle_binary(harness.now, harness.link, &frame);
        }
        harness.drain();
    }
    let used = region.change();
    assert!(
        used.bytes_allocated.saturating_sub(used.bytes_deallocated) < MAX_HEAP_BYTES,
        "{used:?}"
    );
});
