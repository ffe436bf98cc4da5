//! Tests of join/leave voting.

mod governance;
mod harness;
mod rounds;
