//! Wire format primitives: stream framing, fixed binary layouts and deterministic CBOR.
//!
//! Decoding is strict. Lengths are checked before allocation, only canonical encodings are
//! accepted, and trailing bytes are an error.

mod cbor;
mod fixed;
mod frame;
mod kind;

pub use cbor::{CborError, CborReader, CborWriter};
pub use fixed::{DecodeError, FixedReader};
pub use frame::{Frame, FrameError, FrameKind, FrameReader, HEADER_LEN, MAX_PLAINTEXT, put_header};
pub use kind::MessageKind;
pub use kind::number;
