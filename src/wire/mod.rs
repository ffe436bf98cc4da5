//! Wire format primitives: stream framing, fixed binary layouts and deterministic CBOR.
//!
//! Decoding is strict. Lengths are checked before allocation, only canonical encodings are
//! accepted, and trailing bytes are an error.

mod cbor;
mod codec;
mod fixed;
mod frame;
mod kind;

pub use cbor::{CborError, CborReader, CborWriter};
pub use codec::Codec;
pub(crate) use codec::{enum_codec, struct_codec};
pub use fixed::{DecodeError, FixedReader};
pub use frame::{Frame, FrameError, FrameKind, FrameReader, HEADER_LEN, MAX_PLAINTEXT, put_header};
pub use kind::MessageKind;
pub use kind::number;
