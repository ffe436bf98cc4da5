//! Tests of join/leave voting.

mod attacks;
mod backlog;
mod bad_input;
mod block_sync;
mod checks;
mod departures;
mod fixture;
mod gossip;
mod governance;
mod harness;
mod nodes;
mod owners;
mod restarts;
mod rounds;
mod scale;
mod tendermint;
mod twins;
mod vectors;
mod verifier;
mod versions;
mod years;
