//! The machine alone, then many of them.

mod net;
mod steps;
mod wire;

use super::*;

/// A message's name and bytes, by its number.
fn live(number: u64) -> (LiveName, Bytes) {
    let mut signature = [0; 64];
    signature[..8].copy_from_slice(&number.to_be_bytes());
    (
        LiveName::of(&signature),
        Bytes::copy_from_slice(&number.to_be_bytes()),
    )
}

fn name(number: u64) -> LiveName {
    live(number).0
}

const fn ms(millis: u64) -> Instant {
    Instant::from_millis(millis)
}
