//! Tests of join/leave voting.

mod attacks;
mod block_sync;
mod gossip;
mod governance;
mod harness;
mod nodes;
mod restarts;
mod rounds;
mod tendermint;
mod twins;
mod years;
