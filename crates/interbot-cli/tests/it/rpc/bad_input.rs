//! Malformed input gets an error with the request's id, and the connection stays usable.

use serde_json::{Value, json};

use super::{Connection, failure, request};
use crate::support::TestBot;

/// Returns a `put` request whose value is `value` verbatim, and whose id comes last.
fn put(value: &[u8]) -> Vec<u8> {
    let head = br#"{"jsonrpc":"2.0","method":"put","params":{"namespace":"n","key":"k","value":"#;
    [head, value, br#"},"id":7}"#].concat()
}

#[test]
fn malformed_line_gets_error_with_its_id() {
    let bot = TestBot::create("ann");
    let mut connection = Connection::open(&bot);
    let text = |line: &str| line.as_bytes().to_vec();
    let call = |method, params| text(&request(7, method, params).to_string());
    let long_string = |len| format!("\"{}\"", "x".repeat(len)).into_bytes();
    let nested = ["[".repeat(100_000), "]".repeat(100_000)].concat();
    let invalid = |id: Value, code: i32| json!([id, code, "invalid_argument"]);
    let cases = [
        (text("status"), invalid(Value::Null, -32700)),
        (
            text(r#"{"jsonrpc":"2.0","id":"a","method":"#),
            invalid(json!("a"), -32700),
        ),
        (put(br#""cut here \ud83d""#), invalid(json!(7), -32602)),
        (put(b"\"caf\xe9\""), invalid(json!(7), -32700)),
        (put(nested.as_bytes()), invalid(json!(7), -32602)),
        (
            put(&long_string(10_000_000)),
            json!([7, -32600, "too_large"]),
        ),
        (put(&long_string(100_000)), json!([7, -32000, "too_large"])),
        (
            call("cancel", json!({ "request": vec![[0]; 20_000] })),
            json!([7, -32000, "too_large"]),
        ),
        (
            call("propose", json!({ "change": vec![[0]; 20_000] })),
            json!([7, -32000, "too_large"]),
        ),
        (text("42"), invalid(Value::Null, -32600)),
        (text("[]"), invalid(Value::Null, -32600)),
        (
            text(&json!(vec![0; 101]).to_string()),
            invalid(Value::Null, -32600),
        ),
        (
            text(r#"{"id":7,"method":"status"}"#),
            invalid(json!(7), -32600),
        ),
        (
            text(r#"{"jsonrpc":"2.0","id":[],"method":"status"}"#),
            invalid(Value::Null, -32600),
        ),
        (
            text(r#"{"jsonrpc":"2.0","id":7,"method":"get","key":"k"}"#),
            invalid(json!(7), -32600),
        ),
        (call("status", json!("all")), invalid(json!(7), -32600)),
        (call("stat", json!({})), invalid(json!(7), -32601)),
        (
            call("status", json!({ "verbose": true })),
            invalid(json!(7), -32602),
        ),
        (
            call("get", json!({ "namespace": "n" })),
            invalid(json!(7), -32602),
        ),
        (call("sleep", json!([1])), invalid(json!(7), -32602)),
        (
            call("member", json!({ "member": "" })),
            json!([7, -32000, "not_found"]),
        ),
    ];
    for (line, expected) in cases {
        connection.write(&line);
        assert_eq!(
            failure(&connection.read()),
            expected,
            "{:.200}",
            line.escape_ascii().to_string()
        );
    }
    assert_eq!(
        connection.call(1, "get", json!({ "namespace": "n", "key": "k" })),
        Value::Null
    );

    let long_text = "très tôt".repeat(10_000);
    let response = connection.exchange(2, "sleep", json!({ "duration_ms": long_text }));
    let message = response["error"]["message"].as_str().unwrap();
    assert!(
        message.starts_with("duration_ms: invalid type"),
        "{message}"
    );
    assert!(message.len() < 1_100 && message.ends_with("expected u64"));
}

#[test]
fn byte_order_mark_blank_lines_and_failed_notifications_get_no_response() {
    let bot = TestBot::create("ann");
    let mut connection = Connection::open(&bot);
    connection.write("\n \r\n{\"jsonrpc\":\"2.0\",\"method\":\"stat\"}");
    connection.write(r#"{"jsonrpc":"2.0","method":"events"}"#);
    connection.write(format!("\u{feff}{}\r", request(1, "ready", json!([]))));
    assert_eq!(
        connection.read(),
        json!({ "jsonrpc": "2.0", "id": 1, "result": null })
    );
}

#[test]
fn batch_is_answered_as_a_whole_before_its_events() {
    let bot = TestBot::create("ann");
    let mut connection = Connection::open(&bot);
    let counter = json!({ "namespace": "n", "key": "k", "amount": 2 });
    let batch = json!([
        request(1, "watch", json!({ "namespace": "n", "kind": "counter" })),
        { "jsonrpc": "2.0", "method": "increment", "params": counter },
        request(1, "status", json!({})),
        "status",
        request("slow", "sleep", json!({ "duration_ms": 200 })),
    ]);
    connection.write(batch.to_string());
    let responses = connection.read();
    let outcomes: Value = responses.as_array().unwrap().iter().map(failure).collect();
    let expected = json!([
        [1, null, null],
        [1, -32600, "invalid_argument"],
        [null, -32600, "invalid_argument"],
        ["slow", null, null],
    ]);
    assert_eq!(outcomes, expected);
    assert_eq!(connection.read()["params"]["event"]["total"], 2);
}
