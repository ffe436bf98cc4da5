//! One node, and some in a network of their own.

mod channels;
mod chat;
mod hostile;
mod net;
mod originals;
mod vectors;
mod words;
