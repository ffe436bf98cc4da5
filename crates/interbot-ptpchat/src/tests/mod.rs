//! One node, and some in a network of their own.

mod channels;
mod chat;
mod fields;
mod hostile;
mod net;
mod reference_server;
mod vectors;
