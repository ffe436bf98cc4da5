//! Tests of the flight recorder: what a recording contains, that it can be replayed, and that a
//! replay detects differing behaviour.

mod corruption;
mod golden;
pub(crate) mod harness;
mod membership;
mod network;
mod random;
mod secrets;
