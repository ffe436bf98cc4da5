//! The protocol between bots: a state machine each for links, joining, posts, HEADs, neighbours, shared data, commands, votes, and networks of
//! clusters. Each can be used and tested alone.
//!
//! They are alike. `handle_link_up`, `handle_link_down`, `handle_message` and `handle_tick` tell what happened, and when by the clock that the
//! machine goes by: the host's (`Instant`), people's (`UnixMillis`), or both (`Now`). `persisted` tells which writes are durable. Afterwards
//! `poll` says what to do until it has nothing more, and `wake_at` when to tell the time again. Where a machine says `HasMessages` of a link,
//! `next_message` gives them once the link has room. A promise is sent only after its write is durable. A machine without timers or records, such
//! as the two of joining, lacks those methods; one link is driven by `step`, and is told the time like a node, by `handle_timeout`.
//!
//! A machine's `message.rs` has its messages and their `decode`, which the node calls in `hear` of `node/machines/*.rs` (only letters are
//! decoded in `live`). The node's side of a machine is a file in `node/machines/`; `README.md` there says how to add one.

pub mod cluster;
pub mod commands;
pub mod data;
pub mod heads;
pub mod join;
pub mod ledger;
pub mod link;
pub(crate) mod links;
pub mod live;
pub mod neighbours;
