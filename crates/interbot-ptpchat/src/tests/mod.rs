//! Unit tests, with single nodes and with simulated networks.

mod channels;
mod chat;
mod fields;
mod hostile;
mod net;
mod reference_server;
mod vectors;
