//! Small data structures that several state machines share.

pub mod address;
pub mod address_list;
pub mod backoff;
pub mod head_order;
pub mod replay_window;
pub mod timers;
pub mod token_bucket;
