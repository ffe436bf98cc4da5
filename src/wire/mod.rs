//! The wire format: frames on a stream, fixed layouts, and the CBOR of messages.
//!
//! Decoding is strict: a length is checked before anything is allocated for it, a value has one
//! encoding, and nothing may be left over.

mod cbor;
mod fixed;
mod frame;
mod kind;

pub use cbor::{CborError, CborReader, CborWriter};
pub use fixed::{DecodeError, FixedReader};
pub use frame::{Frame, FrameError, FrameKind, FrameReader, HEADER_LEN, MAX_PLAINTEXT, put_header};
pub use kind::MessageKind;
pub use kind::number;
