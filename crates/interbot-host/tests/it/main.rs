//! Tests of whole bots on real sockets and files.
#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic too")]

mod addresses;
mod blocking;
mod community;
mod conformance;
mod examples;
mod frozen;
mod migration;
mod other_formats;
mod scale;
mod start;
mod stop;
mod storage;
mod support;
mod transport;
#[cfg(feature = "websocket")]
mod websocket;
