//! End-to-end tests of the `interbot` program, as real processes on loopback sockets.

mod cli;
mod irc;
mod json_lines;
mod readme;
#[cfg(feature = "watch")]
mod watch;
#[allow(dead_code, reason = "the dashboard uses only some of these helpers")]
#[cfg(feature = "watch")]
#[path = "../../src/words.rs"]
mod words;

/// The root of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
