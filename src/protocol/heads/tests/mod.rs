//! HEAD gossip tests: simulated networks, a single state machine, and the wire format.

mod checks;
mod convergence;
mod limits;
mod messages;
mod network;
mod restarts;
mod single;

use super::*;
