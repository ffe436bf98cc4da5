//! Tests of join/leave voting.

mod governance;
mod harness;
mod nodes;
mod rounds;
mod years;
