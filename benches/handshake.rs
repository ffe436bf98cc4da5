//! Benchmarks a complete in-memory handshake, with both sides on one thread, against the
//! public-key operations that any mutually authenticated handshake needs.
//!
//! Prints `ratio NAME VALUE` and `figure NAME VALUE` lines. Times are in microseconds.

#[path = "support/pair.rs"]
mod pair;
#[path = "support/public_key.rs"]
mod public_key;

use std::sync::Arc;

use interbot::crypto::RustCrypto;
use interbot_testkit::timing::{Case, take_turns};

use pair::Pair;
use public_key::PublicKeyOperations;

fn main() {
    let mut operations = PublicKeyOperations::new();
    let (mut aes, mut chacha) = (
        Pair::new(Arc::new(RustCrypto), true),
        Pair::new(Arc::new(RustCrypto), false),
    );
    let rounds = take_turns(vec![
        Case::new("primitives", || operations.both_sides()),
        Case::new("aes", || {
            std::hint::black_box(aes.handshake());
        }),
        Case::new("chacha", || {
            std::hint::black_box(chacha.handshake());
        }),
    ]);
    println!(
        "ratio handshake_vs_primitives {:.3}",
        rounds.ratio("aes", "primitives")
    );
    println!(
        "ratio handshake_chacha_vs_primitives {:.3}",
        rounds.ratio("chacha", "primitives")
    );
    println!(
        "figure handshake_primitives_us {:.1}",
        rounds.micros("primitives")
    );
    println!("figure handshake_us {:.1}", rounds.micros("aes"));
    println!("figure handshake_chacha_us {:.1}", rounds.micros("chacha"));
}
