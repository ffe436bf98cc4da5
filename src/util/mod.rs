//! Small data structures that several state machines share.

pub(crate) mod address;
pub(crate) mod address_list;
pub(crate) mod backoff;
pub(crate) mod head_order;
pub(crate) mod replay_window;
pub(crate) mod timers;
pub(crate) mod token_bucket;
