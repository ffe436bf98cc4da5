//! Whole bots: machines and networks in virtual time, and real processes that meet over sockets. The latter mostly wait, and the former
//! work meanwhile.
//!
//! `cargo test --all-features --workspace --test all own_bot::` runs those of one file. Without `--workspace` only the library's own tests run.

/// The repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

#[cfg(feature = "sim")]
mod accidents;
#[cfg(feature = "cli")]
mod bot;
mod crypto;
#[cfg(feature = "sim")]
mod determinism;
#[cfg(feature = "tokio")]
mod host;
mod hostile;
#[cfg(feature = "cli")]
mod irc;
#[cfg(feature = "cli")]
mod json_lines;
#[cfg(feature = "sim")]
mod lab;
mod manual;
mod memory;
#[cfg(all(feature = "microblog", feature = "sim"))]
mod microblog;
mod modules;
mod network;
#[cfg(feature = "sim")]
mod own_bot;
#[cfg(all(feature = "cli", feature = "sim"))]
mod readme;
#[cfg(feature = "trace")]
mod tape;
#[allow(
    dead_code,
    reason = "with fewer features, some of its methods have no test"
)]
mod town;
#[cfg(feature = "trace")]
mod trace;
#[cfg(feature = "watch")]
mod watch;
/// The program's own, as its users read it.
#[allow(dead_code, reason = "the program uses the rest")]
#[cfg(feature = "watch")]
#[path = "../src/bin/interbot/words.rs"]
mod words;
