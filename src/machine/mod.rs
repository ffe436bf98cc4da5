//! The convention that all state machines of this crate follow.
//!
//! A *host* drives each of them in the same loop:
//!
//! 1. Pass what has happened to `handle`, or call a command such as `send` or `vote`. The state
//!    machine does all its work during that call.
//! 2. Call `poll` and execute each [`Output::Do`], in order, until it returns [`Output::Idle`].
//!    Further calls are allowed between two polls.
//! 3. Wait for the next input. Once the deadline in [`Output::Idle`] has passed, pass the input
//!    `Timeout`, even if other inputs keep arriving. An early or repeated one has no effect.
//!
//! | state machine | input | action |
//! | --- | --- | --- |
//! | [`Node`](crate::Node) | [`Input`](crate::Input) | [`Action`](crate::Action) |
//! | [`Link`](crate::link::Link) | [`LinkInput`](crate::link::LinkInput) | [`LinkAction`](crate::link::LinkAction) |
//! | [`SyncInitiator`](crate::merkle::SyncInitiator), which has no timers | a response | [`SyncAction`](crate::merkle::SyncAction) |
//!
//! # Errors
//!
//! - A host's mistake, such as a command in the wrong state, returns an error and changes nothing.
//! - A peer's protocol violation is no error of the call. It results in an action that ends the
//!   link or the session.
//! - An input for a link or session that has ended is ignored, because a host cannot rule it out.
//!
//! The [manual](crate::manual::mechanisms) has an example of each mechanism.

#[cfg(doc)]
use crate::convention::Output;
