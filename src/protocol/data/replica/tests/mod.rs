//! Whole towns of replicas, honest and not.

mod blobs;
mod byzantine;
mod convergence;
mod messages;
mod network;
mod randomized;

use super::*;
