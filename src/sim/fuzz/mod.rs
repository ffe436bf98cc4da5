//! Harnesses for coverage-guided fuzzers, and the `Arbitrary` implementations that they need.

mod deliveries;
mod generate;
mod hostile_host;
mod hostile_member;
mod shapes;
mod targets;

pub use deliveries::Deliveries;
pub use hostile_host::HostileHost;
pub use hostile_member::HostileMember;
