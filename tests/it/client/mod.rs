//! Tests of `client::Bot` and its typed handles, in the simulator.

mod collections;
mod commands;
mod data;
mod lifecycle;

use std::time::Duration;

use interbot::api::{Error, ErrorKind};

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Returns the kind of the error in `result`.
#[track_caller]
fn kind<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorKind {
    result.expect_err("the operation fails").kind
}
