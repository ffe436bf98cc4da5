//! Tests of replicas: their messages, and networks of honest and Byzantine members.

mod blobs;
mod byzantine;
mod checks;
mod cold_sync;
mod convergence;
mod messages;
mod network;
mod policy;
mod pushing;
mod randomized;

use alloc::boxed::Box;

use super::*;
use crate::protocol::data::SignedEntry;
