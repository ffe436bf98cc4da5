//! The typed interface between an application and its bot: requests, responses, events and errors.
//!
//! Everything that an application can do is a [`Request`]. A host passes it to
//! [`Node::request`](crate::Node::request), and the node answers it exactly once with
//! [`Action::Respond`](crate::Action::Respond), when it is complete: a write when it is durable, a
//! read when its value has arrived, a call when it has a result or has timed out. Most applications
//! do not use these types directly, but through `client::Bot`.
//!
//! Each request has a struct of its own, such as [`Put`], which implements [`Method`]. Its `new`
//! takes the required fields, and each option has a setter. Later versions may add options.
//!
//! ```
//! use interbot::api::{self, Json};
//!
//! let put = api::Put::new("facts", "tea", Json::parse("\"hot\"")?).with_ttl_ms(60_000);
//! assert_eq!(put.ttl_ms, Some(60_000));
//! # Ok::<(), api::Error>(())
//! ```
//!
//! # Subscriptions
//!
//! Some requests, such as [`Watch`], open a subscription. If the response is not an error,
//! [`Action::Deliver`](crate::Action::Deliver) then carries the subscription's [`Event`]s. The last
//! one is [`Event::Ended`], after a [`Cancel`], when the bot stops, or when there is nothing more
//! to report.
//!
//! # Conventions
//!
//! - Application values are [`Json`], so that bots in different languages can share them.
//! - A field whose name ends in `_ms` is a duration in milliseconds. One that ends in `_at` is a
//!   wall-clock time in Unix milliseconds.
//! - A request identifies a member by a string: its id, its name, or a prefix of its id. The
//!   request fails with [`ErrorKind::Ambiguous`] if several members match.
//! - A name that is also in [`membership`](crate::membership) or [`heads`](crate::heads), such as
//!   [`Rules`], is the same type. [`Member`] and [`Proposal`] combine the ledger's
//!   [`MemberRecord`](crate::membership::MemberRecord) and
//!   [`ProposalRecord`](crate::membership::ProposalRecord) with what else this bot knows.
//! - With the features `serde` and `schemars`, all types have a JSON form and a JSON Schema.
//!   Enumerations are `snake_case` tokens. English text for people is in fields such as `message`,
//!   `hint`, `summary`, `help`, `paused` and `warning`.

/// Applies the derives and the JSON conventions that all API types share.
macro_rules! api_types {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
        #[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
        #[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
        $item
    )*};
}

/// Like `api_types!`, for requests and their parts. An unknown field is an error, so that a
/// misspelt option is not silently ignored. Each has its constructor in `constructors.rs`.
macro_rules! request_types {
    ($($item:item)*) => {
        api_types! {$(
            #[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
            #[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
            #[non_exhaustive]
            $item
        )*}
    };
}

#[cfg(feature = "serde")]
mod author_serde;
mod collections;
mod constructors;
mod data;
mod error;
mod event;
#[cfg(feature = "serde")]
mod event_serde;
pub(crate) mod format;
mod json;
mod membership;
mod messaging;
mod method;
mod rules;
#[cfg(feature = "schemars")]
mod schema;
mod status;
pub(crate) mod text;

pub use collections::*;
pub use data::*;
pub use error::{Error, ErrorKind};
pub use event::*;
pub use json::Json;
pub use membership::*;
pub use messaging::*;
pub use method::{Cancel, Method, MethodVisitor, Request, RequestId, Response};
pub use status::*;

pub use crate::protocol::data::MergeKind;
pub use crate::protocol::data::store::ChangeCause;
// Requests and results contain these types of the mechanisms, which are documented there.
#[doc(no_inline)]
pub use crate::protocol::heads::CommandInfo;
#[doc(no_inline)]
pub use crate::protocol::membership::{
    Checkpoint, Choice, FaultModel, MemberRole, MemberStatus, ProposalId, ProposalOutcome, Rules,
    Thresholds,
};
