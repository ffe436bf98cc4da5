//! Harnesses, reference models and helpers that the fuzz targets share.
#![forbid(unsafe_code)]

pub mod crypto;
pub mod edit;
pub mod handshake;
pub mod keys;
pub mod monitor;
pub mod node;
pub mod sync;
pub mod tracker;
pub mod ws2p;
