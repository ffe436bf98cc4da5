//! Tests of whole bots on real sockets and files.
#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic too")]

mod addresses;
mod blocking;
mod community;
mod examples;
mod migration;
mod start;
mod stop;
mod storage;
mod support;
mod transport;
