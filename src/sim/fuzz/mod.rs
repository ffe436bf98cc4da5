//! Harnesses for coverage-guided fuzzers, and the `Arbitrary` implementations that they need.

mod generate;
#[cfg(feature = "internals")]
mod hostile_host;
mod hostile_member;
mod targets;

#[cfg(feature = "internals")]
pub use hostile_host::HostileHost;
pub use hostile_member::HostileMember;
