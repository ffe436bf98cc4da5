//! The documentation of the interface matches the program.

use std::fs;

use serde_json::{Value, json};

use super::Connection;
use crate::support::TestBot;

#[test]
fn committed_document_matches_the_program() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/openrpc.json");
    let bot = TestBot::create("ann");
    let document = Connection::open(&bot).call(1, "rpc.discover", json!({}));
    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        fs::write(path, format!("{document:#}\n")).unwrap();
    }
    let committed: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    assert!(
        document == committed,
        "openrpc.json is outdated; see codegen/generate.py"
    );
}

#[test]
fn conversation_in_the_reference_matches_the_program() {
    let bot = TestBot::new();
    let mut connection = Connection::spawn(&bot, "create --rpc --no-listen");
    let mut responses = 0;
    for line in include_str!("../../../RPC.md").lines() {
        if let Some(request) = line.strip_prefix("--> ") {
            connection.write(request);
        } else if let Some(expected) = line.strip_prefix("<-- ") {
            let actual = connection.read();
            let expected = serde_json::from_str(expected).unwrap();
            assert!(
                matches_pattern(&actual, &expected),
                "expected {expected}, got {actual}"
            );
            responses += 1;
        }
    }
    assert!(responses > 0 && connection.read().is_null());
}

/// Compares two values. In `pattern`, the string `...` matches anything.
fn matches_pattern(value: &Value, pattern: &Value) -> bool {
    match (value, pattern) {
        (Value::Object(value), Value::Object(pattern)) => {
            value.keys().eq(pattern.keys())
                && value
                    .iter()
                    .all(|(key, value)| matches_pattern(value, &pattern[key]))
        }
        _ => pattern == "..." || value == pattern,
    }
}
