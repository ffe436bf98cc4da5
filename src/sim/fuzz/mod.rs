//! Harnesses for coverage-guided fuzzers, and the `Arbitrary` implementations that they need.

mod generate;
mod hostile_host;
mod hostile_member;
mod targets;

pub use hostile_host::HostileHost;
pub use hostile_member::HostileMember;
