//! Whole villages, single machines, and messages.

mod convergence;
mod messages;
mod network;
mod single;

use super::*;
