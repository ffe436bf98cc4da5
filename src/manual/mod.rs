//! The protocol specification, and guides for bot owners, host authors and contributors.
//!
//! Start with the [tutorial] or the [overview]. The normative pages are [protocol], [network],
//! [data], [membership] and [cddl].

// Only rustdoc reads the pages, so that editing one recompiles nothing.
#![cfg_attr(not(doc), expect(missing_docs))]

// The pages link to each other by file name, so that they work in a repository browser. For
// rustdoc, `links.txt` overrides these links with module paths.

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("overview.md"))]
pub mod overview {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("tutorial.md"))]
pub mod tutorial {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("mechanisms.md"))]
pub mod mechanisms {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("protocol.md"))]
pub mod protocol {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("trace.md"))]
pub mod trace {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("network.md"))]
pub mod network {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("data.md"))]
pub mod data {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("membership.md"))]
pub mod membership {}

/// # Message definitions
///
/// This page defines every message in CDDL (RFC 8610). Its source is `src/manual/interbot.cddl`.
///
#[doc = "```cddl"]
#[cfg_attr(doc, doc = include_str!("interbot.cddl"))]
#[doc = "```"]
pub mod cddl {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("threats.md"))]
pub mod threats {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("limits.md"))]
pub mod limits {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("conformance.md"))]
pub mod conformance {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("host.md"))]
pub mod host {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("owners.md"))]
pub mod owners {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("deployment.md"))]
pub mod deployment {}

#[cfg_attr(doc, doc = include_str!("links.txt"))]
#[cfg_attr(doc, doc = include_str!("architecture.md"))]
pub mod architecture {}
