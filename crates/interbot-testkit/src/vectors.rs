//! Test vectors: `tests/vectors/*.json`, computed by the code and compared value for value.
//!
//! `INTERBOT_WRITE_VECTORS=1 cargo test vectors` writes them anew.

use core::fmt::Display;
use std::path::PathBuf;

use serde_json::Value;

/// Encodes `bytes` as lowercase hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes hexadecimal text.
pub fn unhex(text: &str) -> Vec<u8> {
    assert_eq!(text.len() % 2, 0, "{text}");
    (0..text.len())
        .step_by(2)
        .map(|index| u8::from_str_radix(&text[index..index + 2], 16).expect("hex"))
        .collect()
}

/// `bytes` with one byte changed.
pub fn changed(bytes: &[u8], index: usize, byte: u8) -> Vec<u8> {
    assert_ne!(bytes[index], byte, "nothing would change");
    with(bytes, index, &[byte])
}

/// `bytes` with others in place of some.
pub fn with(bytes: &[u8], index: usize, part: &[u8]) -> Vec<u8> {
    [&bytes[..index], part, &bytes[index + part.len()..]].concat()
}

/// Decodes exactly `N` bytes of hexadecimal text.
pub fn array<const N: usize>(text: &str) -> [u8; N] {
    unhex(text).try_into().expect("the right number of digits")
}

fn path(name: &str) -> PathBuf {
    // Cargo runs tests in the root directory of their package.
    ["tests", "vectors", name].iter().collect()
}

/// Reads `tests/vectors/{name}` of the package under test.
pub fn committed(name: &str) -> Value {
    let text = std::fs::read_to_string(path(name)).expect("the vectors are committed");
    serde_json::from_str(&text).expect("the vectors are JSON")
}

/// Compares with the committed file, or writes it where the environment asks for that.
pub fn check(name: &str, value: &Value) {
    if std::env::var_os("INTERBOT_WRITE_VECTORS").is_some() {
        let text = serde_json::to_string_pretty(value).expect("JSON of strings and numbers") + "\n";
        std::fs::write(path(name), text).expect("the folder of vectors is writable");
    }
    if let Some(index) = first_difference(&committed(name), value) {
        panic!(
            "{name} and the code differ at {index}; INTERBOT_WRITE_VECTORS=1 cargo test vectors writes what the code says"
        );
    }
}

/// Where two values first differ: a whole file on the screen helps nobody.
fn first_difference(expected: &Value, actual: &Value) -> Option<String> {
    let below = |key: &dyn Display, expected, actual| {
        first_difference(expected, actual).map(|index| format!("/{key}{index}"))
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
