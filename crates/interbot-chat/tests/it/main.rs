//! The chat layer on simulated bots, in virtual time and with the default timers.

#![allow(clippy::unwrap_used, reason = "test support code")]

mod answers;
mod bans;
mod facts;
mod owners;
mod support;
