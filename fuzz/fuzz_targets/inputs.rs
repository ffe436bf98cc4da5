//! Fuzzes a node with any sequence of inputs and requests. See [`HostileHost`].
#![no_main]

use interbot::sim::HostileHost;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|host: HostileHost| {
    if let Err(failure) = host.run() {
        panic!("{failure}");
    }
});
