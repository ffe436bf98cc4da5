//! Recordings: what is in them, that they replay, and that damage and changes are found.

mod corruption;
mod golden;
pub(crate) mod harness;
mod ledger;
mod network;
mod random;
mod secrets;
