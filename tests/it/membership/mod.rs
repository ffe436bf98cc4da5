//! Tests of join/leave voting.

mod harness;
mod rounds;
