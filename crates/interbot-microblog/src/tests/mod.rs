//! Unit tests, using datagrams recorded from other implementations where available.

mod limits;
mod peer;
mod server;
mod trees;
mod wire;

use alloc::vec;

use interbot::UnixMillis;
use interbot_testkit::vectors::{array, committed, unhex};
use serde_json::Value;

use super::*;

/// The wall clock time at which tests start, in Unix milliseconds: 2023-01-21T12:03:24Z, as in the
/// test vectors.
const WALL: u64 = 1_674_302_604_000;

fn at(millis: u64) -> Now {
    Now {
        instant: Instant::from_millis(millis),
        wall: UnixMillis(WALL + millis),
    }
}

fn name(name: &str) -> BlogName {
    BlogName::new(name).unwrap()
}

fn key(seed: u8) -> BlogKey {
    BlogKey::from_bytes(&[seed; 32]).unwrap()
}

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn hash(value: &Value) -> BlogHash {
    BlogHash::from_hex(value.as_str().unwrap()).unwrap()
}

/// Encodes a test post whose text is `m` followed by `number`, as in the test vectors.
fn numbered(number: u32) -> Bytes {
    BlogPost {
        date: number,
        reply_to: None,
        text: alloc::format!("m{number}"),
    }
    .encode()
    .unwrap()
}

#[test]
fn conformance_table_cites_existing_tests() {
    interbot_testkit::citations::check("CONFORMANCE.md", &["src", "tests"]);
}
