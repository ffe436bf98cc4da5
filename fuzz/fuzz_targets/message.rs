//! Fuzzes the CBOR reader against `ciborium`, and the message decoders that are built on it.
//!
//! Checks that both libraries decode the same values, that only canonical encodings are accepted,
//! and that at most one decoder accepts a message.
#![no_main]

use bytes::{Bytes, BytesMut};
use ciborium::Value;
use interbot::internal::protocol::broadcast::{Envelope, PlumtreeMessage, Post};
use interbot::internal::protocol::commands::CommandMessage;
use interbot::internal::protocol::heads::HeadMessage;
use interbot::internal::protocol::overlay::Contacts;
use interbot::internal::wire::{CborError, CborReader, CborWriter};
use libfuzzer_sys::fuzz_target;

/// Maximum nesting depth of CBOR arrays that the fuzz target reads, well below `ciborium`'s
/// recursion limit.
const DEPTH: usize = 64;

/// Reads one CBOR unsigned integer, byte string or array, nested at most `depth` levels deep.
fn read_item(reader: &mut CborReader<'_>, depth: usize) -> Result<Value, CborError> {
    let start = *reader;
    match reader.uint() {
        Err(CborError::TypeMismatch) => *reader = start,
        other => return other.map(Value::from),
    }
    match reader.bytes() {
        Err(CborError::TypeMismatch) => *reader = start,
        other => return other.map(|bytes| Value::Bytes(bytes.to_vec())),
    }
    let count = reader.array()?;
    if depth == 0 {
        return Err(CborError::OutOfRange);
    }
    // `collect` would preallocate for the untrusted count.
    let mut items = Vec::new();
    for _ in 0..count {
        items.push(read_item(reader, depth - 1)?);
    }
    Ok(Value::Array(items))
}

/// Encodes as CBOR a value that [`read_item`] returned.
fn write(value: &Value, out: &mut BytesMut) {
    match value {
        Value::Integer(n) => {
            CborWriter(out)
                .uint(u64::try_from(*n).expect("read_item returns only unsigned integers"));
        }
        Value::Bytes(bytes) => {
            CborWriter(out).bytes(bytes);
        }
        Value::Array(items) => {
            CborWriter(out).array(items.len() as u64);
            for item in items {
                write(item, out);
            }
        }
        other => unreachable!("read_item never returns {other:?}"),
    }
}

/// Returns `true` if `value` has only types that [`CborReader`] supports, nested at most `depth`
/// levels deep.
fn is_supported(value: &Value, depth: usize) -> bool {
    match value {
        Value::Integer(n) => u64::try_from(*n).is_ok(),
        Value::Bytes(_) => true,
        Value::Array(items) => depth > 0 && items.iter().all(|item| is_supported(item, depth - 1)),
        _ => false,
    }
}

fuzz_target!(|bytes: &[u8]| {
    let mut reader = CborReader::new(bytes);
    let actual = read_item(&mut reader, DEPTH).and_then(|value| reader.end().map(|()| value));
    let mut rest = bytes;
    let reference = ciborium::from_reader::<Value, _>(&mut rest)
        .ok()
        .filter(|_| rest.is_empty());
    if let Ok(value) = &actual {
        assert_eq!(
            reference.as_ref(),
            Some(value),
            "ciborium decodes the input differently"
        );
        let mut out = BytesMut::new();
        write(value, &mut out);
        assert_eq!(&out[..], bytes, "non-canonical encoding was accepted");
    } else if let Some(value) = reference.filter(|value| is_supported(value, DEPTH)) {
        let mut canonical = Vec::new();
        ciborium::into_writer(&value, &mut canonical).expect("decoded value can be encoded");
        assert_ne!(canonical, bytes, "canonical encoding was rejected");
    }
    let message = Bytes::copy_from_slice(bytes);
    let mut out = BytesMut::new();
    let mut accepted_by = 0;
    if let Ok(post) = Post::decode(&message) {
        out.extend_from_slice(post.message());
        accepted_by += 1;
    }
    if let Ok(decoded) = HeadMessage::decode(&message) {
        decoded.encode(&mut out);
        accepted_by += 1;
    }
    if let Ok(decoded) = PlumtreeMessage::decode(&message) {
        decoded.encode(&mut out);
        accepted_by += 1;
    }
    if let Ok(decoded) = Contacts::decode(&message) {
        decoded.encode(&mut out);
        accepted_by += 1;
    }
    if let Ok(decoded) = CommandMessage::decode(&message) {
        decoded.encode(&mut out);
        accepted_by += 1;
    }
    if let Ok(envelope) = Envelope::decode(&message) {
        out.extend_from_slice(envelope.message());
        accepted_by += 1;
    }
    if accepted_by > 0 {
        assert!(
            actual.is_ok() && accepted_by == 1,
            "message is not valid CBOR, or several decoders accept it"
        );
        assert_eq!(out, message, "non-canonical encoding was accepted");
    }
});
