//! Tests of whole bots on real sockets and files.
#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic too")]

mod addresses;
mod blocking;
mod community;
mod conformance;
#[cfg(feature = "aws-lc-rs")]
mod crypto;
mod examples;
mod frozen;
mod migration;
mod other_formats;
mod scale;
mod start;
mod stop;
mod storage;
mod support;
#[cfg(feature = "aws-lc-rs")]
mod tls;
mod transport;
#[cfg(feature = "websocket")]
mod websocket;
