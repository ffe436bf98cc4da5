//! HEAD gossip tests: simulated networks, a single state machine, and the wire format.

mod convergence;
mod messages;
mod network;
mod single;

use super::*;
