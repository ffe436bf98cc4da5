//! Fuzzes a WS2P version 1 node with arbitrary text frames, with signature verification disabled.
//!
//! Checks that memory is bounded, in addition to the checks in [`Harness::drain`].
//!
//! Each line of an input is a frame, except that a number advances the clock by that many
//! milliseconds.
#![no_main]

use std::alloc::System;
use std::time::Duration;

use interbot_fuzz::ws2p::Harness;
use interbot_ws2p::{Ws2pConfig, Ws2pId};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Heap usage in bytes at which the fuzz target fails, far above what one input can legitimately
/// cause.
const MAX_HEAP_BYTES: usize = 64 << 20;

fuzz_target!(|input: &str| {
    let region = Region::new(ALLOCATOR);
    let mut harness = Harness::new(Ws2pConfig::new("g1", Ws2pId(1)));
    for line in input.lines() {
        if let Ok(millis) = line.parse::<u32>() {
            harness.now = harness.now + Duration::from_millis(millis.into());
            harness.node.handle_timeout(harness.now);
        } else {
            harness.node.handle_text(harness.now, harness.link, line);
        }
        harness.drain();
    }
    let used = region.change();
    assert!(
        used.bytes_allocated.saturating_sub(used.bytes_deallocated) < MAX_HEAP_BYTES,
        "{used:?}"
    );
});
