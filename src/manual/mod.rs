//! The manual: the protocols, the threat model, and guides for owners and hosts.
//!
//! In the repository the pages link to each other as files. `links.txt` makes the same links lead to these modules.

#[doc = include_str!("links.txt")]
#[doc = include_str!("protocol.md")]
pub mod protocol {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("trace.md")]
pub mod trace {}

/// Every message, in CDDL (RFC 8610). The file is `src/manual/interbot.cddl`.
///
#[doc = "```cddl"]
#[doc = include_str!("interbot.cddl")]
#[doc = "```"]
pub mod cddl {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("ledger.md")]
pub mod ledger {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("data.md")]
pub mod data {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("network.md")]
pub mod network {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("owners.md")]
pub mod owners {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("threats.md")]
pub mod threats {}

#[doc = include_str!("links.txt")]
#[doc = include_str!("host.md")]
pub mod host {}
