//! The flight recorder: what a recording contains, that it replays, and that divergence is
//! detected.

mod corruption;
mod golden;
pub(crate) mod harness;
mod ledger;
mod network;
mod random;
mod secrets;
