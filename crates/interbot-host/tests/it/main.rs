//! Tests of whole bots on real sockets and files.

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
