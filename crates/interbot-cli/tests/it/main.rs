//! End-to-end tests of the `interbot` program, as real processes on loopback sockets.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    reason = "clippy does not treat the helpers of tests as tests"
)]

mod backup;
#[cfg(feature = "dashboard")]
mod dashboard;
mod embedded;
mod generated_files;
mod log;
mod network;
mod operations;
mod readme;
mod relay;
mod rpc;
mod socks;
mod start;
mod support;
mod transfer;
mod upgrades;
mod verbs;
