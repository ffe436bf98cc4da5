//! Helpers for test vectors. A test computes its vectors and compares them with a JSON file in
//! `tests/vectors`.
//!
//! To regenerate the files, run `INTERBOT_WRITE_VECTORS=1 cargo test vectors`.

use core::fmt::Display;
use std::path::{Path, PathBuf};

use serde_json::Value;

/// Encodes `bytes` as lowercase hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Decodes hexadecimal text.
pub fn unhex(text: &str) -> Vec<u8> {
    hex::decode(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Returns a copy of `bytes` with the byte at `index` replaced by `byte`. Panics if this changes
/// nothing.
pub fn changed(bytes: &[u8], index: usize, byte: u8) -> Vec<u8> {
    assert_ne!(bytes[index], byte, "replacement equals the original byte");
    with(bytes, index, &[byte])
}

/// Returns a copy of `bytes` that is overwritten with `patch`, starting at `index`.
pub fn with(bytes: &[u8], index: usize, patch: &[u8]) -> Vec<u8> {
    [&bytes[..index], patch, &bytes[index + patch.len()..]].concat()
}

/// Decodes exactly `N` bytes of hexadecimal text.
pub fn array<const N: usize>(text: &str) -> [u8; N] {
    unhex(text).try_into().expect("wrong number of hex digits")
}

fn path(name: &str) -> PathBuf {
    // Cargo runs tests in the root directory of their package. For the integration tests of the
    // root crate, that is `tests` itself.
    let directory = if Path::new("vectors").is_dir() {
        "vectors"
    } else {
        "tests/vectors"
    };
    Path::new(directory).join(name)
}

/// Reads the committed JSON test vector file `tests/vectors/{name}` of the package under test.
pub fn committed(name: &str) -> Value {
    let text = std::fs::read_to_string(path(name)).expect("cannot read vector file");
    serde_json::from_str(&text).expect("vector file is not valid JSON")
}

/// Asserts that `tests/vectors/{name}` contains `value`. If the environment variable
/// `INTERBOT_WRITE_VECTORS` is set, writes `value` to that file first.
pub fn check(name: &str, value: &Value) {
    if std::env::var_os("INTERBOT_WRITE_VECTORS").is_some() {
        let text = serde_json::to_string_pretty(value).expect("cannot serialise vectors") + "\n";
        std::fs::write(path(name), text).expect("cannot write vector file");
    }
    if let Some(pointer) = first_difference(&committed(name), value) {
        panic!(
            "{name} differs from the computed vectors at `{pointer}`; to regenerate it, run \
             `INTERBOT_WRITE_VECTORS=1 cargo test vectors`"
        );
    }
}

/// Returns the JSON pointer of the first difference, or `None` if the values are equal.
fn first_difference(expected: &Value, actual: &Value) -> Option<String> {
    let below = |key: &dyn Display, expected, actual| {
        first_difference(expected, actual).map(|rest| format!("/{key}{rest}"))
    };
    match (expected, actual) {
        (Value::Object(a), Value::Object(b)) if a.keys().eq(b.keys()) => a
            .iter()
            .zip(b.values())
            .find_map(|((key, expected), actual)| below(key, expected, actual)),
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => (0..)
            .zip(a.iter().zip(b))
            .find_map(|(index, (expected, actual)): (usize, _)| below(&index, expected, actual)),
        _ => (expected != actual).then(String::new),
    }
}
