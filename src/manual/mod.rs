//! The protocol specification, and guides for bot owners, host authors and contributors.
//!
//! Start with the [tutorial] or the [overview]. The normative pages are [protocol], [network],
//! [data], [membership] and [cddl].

// The pages link to each other by file name, so that they work in a repository browser. For
// rustdoc, `links.txt` overrides these links with module paths.

#[doc = include_str!("links.txt")]
#[doc = include_str!("overview.md")]
pub mod overview {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("tutorial.md")]
pub mod tutorial {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("mechanisms.md")]
pub mod mechanisms {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("protocol.md")]
pub mod protocol {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("trace.md")]
pub mod trace {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("network.md")]
pub mod network {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("data.md")]
pub mod data {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("membership.md")]
pub mod membership {}

/// # Message definitions
///
/// This page defines every message in CDDL (RFC 8610). Its source is `src/manual/interbot.cddl`.
///
#[doc = "```cddl"]
#[doc = include_str!("interbot.cddl")]
#[doc = "```"]
pub mod cddl {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("threats.md")]
pub mod threats {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("limits.md")]
pub mod limits {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("conformance.md")]
pub mod conformance {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("host.md")]
pub mod host {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("owners.md")]
pub mod owners {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("deployment.md")]
pub mod deployment {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("architecture.md")]
pub mod architecture {}
