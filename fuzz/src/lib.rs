//! Harnesses, reference models and helpers that the fuzz targets share.
#![forbid(unsafe_code)]

pub mod crypto;
pub mod edit;
pub mod flow;
pub mod handshake;
pub mod keys;
pub mod model;
pub mod node;
pub mod sync;
pub mod watched;
pub mod ws2p;
