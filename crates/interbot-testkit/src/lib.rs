//! Test and benchmark helpers that the packages of this workspace share.
//!
//! This crate is not published. It does not depend on `interbot`, so that the unit tests of that
//! crate can use it.

pub mod citations;
pub mod frozen;
pub mod network;
pub mod process;
#[cfg(unix)]
pub mod timing;
pub mod vectors;
