//! Fuzzes a whole node with members, non-members and raw bytes as peers, slow storage, and a host
//! that calls it in any order.
#![no_main]

use interbot_fuzz::node::{Input, run};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: Input| run(&input));
