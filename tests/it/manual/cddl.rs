//! The messages in the CDDL file: every vector is as it says, and what was altered is not.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use cddl_cat::context::BasicContext;
use cddl_cat::flatten::flatten_from_str;
use cddl_cat::validate_cbor;
use ciborium::Value;
use serde_json::Value as Json;

const ENVELOPE_BODY: &str = "command-message";
const MESSAGE: &str = "message";

/// Where messages are, those that must be refused among them, and the rule that they follow.
const VECTORS: [(&str, &str, &str, &str); 8] = [
    ("posts", "posts", "refused", MESSAGE),
    ("network", "envelopes", "", MESSAGE),
    ("network", "messages", "refused", MESSAGE),
    ("heads", "messages", "refused", MESSAGE),
    ("data-messages", "messages", "refused", MESSAGE),
    ("ledger-messages", "messages", "refused_messages", MESSAGE),
    (
        "ledger-messages",
        "join_messages",
        "refused_join_messages",
        MESSAGE,
    ),
    ("command-messages", "messages", "refused", ENVELOPE_BODY),
];

/// What only the comments in the file forbid, or a layout inside a byte string.
const NOT_EXPRESSIBLE_IN_CDDL: [&str; 17] = [
    "IHAVE with a truncated id",
    "CONTACTS with invalid UTF-8 in an address",
    "BUCKETS with three digests",
    "SUMMARIES with a bucket out of range",
    "SUMMARIES with unsorted buckets",
    "a head with a flag that there is not",
    "a root where the flags say that there is none",
    "an entry with another value",
    "an entry with a value that is inside",
    "names out of order",
    "a name twice",
    "names of 33 bytes",
    "a part behind the last",
    "16,385 bytes",
    "an application with a byte behind it",
    "CALL of a name with a capital",
    "ANSWER: failed, in two lines",
];

/// Numbers that may have any value, by message and place.
const UNBOUNDED_INTEGERS: [(u64, usize); 5] = [(16, 1), (17, 1), (18, 1), (52, 2), (70, 3)];

pub(crate) fn manual() -> PathBuf {
    [crate::ROOT, "src/manual"].iter().collect()
}

fn cddl() -> String {
    fs::read_to_string(manual().join("interbot.cddl")).expect("the CDDL file")
}

/// The rules, ready to check with.
struct Schema(BasicContext);

impl Schema {
    fn read() -> Self {
        Self(BasicContext::new(
            flatten_from_str(&cddl()).expect("good CDDL"),
        ))
    }

    fn validate(&self, rule: &str, message: &Value) -> Result<(), String> {
        validate_cbor(&self.0.rules[rule], message, &self.0).map_err(|error| error.to_string())
    }

    /// The same of bytes, which are to be in the one encoding of P-1.
    fn validate_bytes(&self, rule: &str, bytes: &[u8]) -> Result<(), String> {
        let message: Value = ciborium::from_reader(bytes).map_err(|error| error.to_string())?;
        let mut again = Vec::new();
        ciborium::into_writer(&message, &mut again).expect("a vector takes it");
        if again == bytes {
            self.validate(rule, &message)
        } else {
            Err("another encoding".into())
        }
    }
}

/// Names and bytes of one list of a vector file.
fn vectors(file: &str, list: &str) -> Vec<(String, Vec<u8>)> {
    let path = format!("{}/tests/vectors/{file}.json", crate::ROOT);
    let all: Json =
        serde_json::from_str(&fs::read_to_string(path).expect("vectors")).expect("JSON");
    let read = |vector: &Json| {
        // What is dropped, or badly signed, is a message all the same.
        let is_message = vector
            .get("reason")
            .is_none_or(|reason| reason == "bad message");
        let hex = vector
            .get("message")
            .or(vector.get("bytes"))
            .and_then(Json::as_str)
            .expect("hex");
        let byte = |index| u8::from_str_radix(&hex[index..index + 2], 16).expect("hex");
        let bytes = (0..hex.len()).step_by(2).map(byte).collect();
        is_message.then(|| (vector["name"].as_str().expect("a name").to_owned(), bytes))
    };
    all[list]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(read)
        .collect()
}

fn valid_messages() -> impl Iterator<Item = (&'static str, String, Vec<u8>)> {
    let of = |(file, list, _, rule)| {
        vectors(file, list)
            .into_iter()
            .map(move |(name, bytes)| (rule, name, bytes))
    };
    VECTORS.into_iter().flat_map(of)
}

fn number(items: &[Value]) -> u64 {
    items[0]
        .as_integer()
        .and_then(|number| number.try_into().ok())
        .expect("a message begins with its number")
}

#[test]
fn vectors_match_cddl_and_cover_every_message() {
    let (schema, mut numbers) = (Schema::read(), BTreeSet::new());
    for (rule, name, bytes) in valid_messages() {
        assert_eq!(schema.validate_bytes(rule, &bytes), Ok(()), "{name}");
        let message: Value = ciborium::from_reader(&bytes[..]).expect("it was read");
        numbers.insert(number(message.as_array().expect("it is one")));
    }
    let all = [1..=2, 16..=23, 41..=48, 51..=58, 60..=66, 70..=73];
    assert_eq!(numbers, all.into_iter().flatten().collect());
}

#[test]
fn cddl_rejects_modified_messages() {
    let schema = Schema::read();
    for (rule, name, bytes) in valid_messages() {
        let message: Value = ciborium::from_reader(&bytes[..]).expect("a good message");
        let items = message.into_array().expect("an array");
        let kind = number(&items);
        let refused = |what: &str, change: &dyn Fn(&mut Vec<Value>)| {
            let mut altered = items.clone();
            change(&mut altered);
            let verdict = schema.validate(rule, &Value::Array(altered));
            assert!(verdict.is_err(), "{name}: {what}");
        };
        refused("an item too many", &|items| items.push(0.into()));
        // Of several pieces one can be missing.
        if items.len() > 1 && (kind, items.len()) != (20, 3) {
            refused("an item too few", &|items| drop(items.pop()));
        }
        refused("a number that there is not", &|items| items[0] = 59.into());
        for index in 1..items.len() {
            refused("a text", &|items| items[index] = Value::Text("text".into()));
            if items[index].is_bytes() {
                refused("a number in place of bytes", &|items| {
                    items[index] = 0.into()
                });
                if kind != 20 {
                    refused("too many bytes", &|items| {
                        items[index] = Value::Bytes(vec![0; 65_536])
                    });
                }
            } else {
                refused("bytes in place of a number", &|items| {
                    items[index] = Value::Bytes(vec![0])
                });
                refused("a number below 0", &|items| items[index] = (-1).into());
                if !UNBOUNDED_INTEGERS.contains(&(kind, index)) {
                    refused("too great a number", &|items| {
                        items[index] = (1_u64 << 32).into()
                    });
                }
            }
        }
    }
}

#[test]
fn cddl_rejects_invalid_vectors() {
    let schema = Schema::read();
    let refused = VECTORS.into_iter().flat_map(|(file, _, list, rule)| {
        vectors(file, list)
            .into_iter()
            .map(move |(name, bytes)| (rule, name, bytes))
    });
    let allowed = refused.filter(|(rule, _, bytes)| schema.validate_bytes(rule, bytes).is_ok());
    assert_eq!(
        allowed.map(|(_, name, _)| name).collect::<Vec<_>>(),
        NOT_EXPRESSIBLE_IN_CDDL
    );
}

#[test]
fn cddl_excerpts_in_manual_match_file() {
    let (file, mut seen) = (cddl(), 0);
    for page in fs::read_dir(manual())
        .expect("the manual")
        .map(|entry| entry.expect("an entry").path())
    {
        let text = fs::read_to_string(&page).expect("a text");
        for block in text.split("```cddl\n").skip(1) {
            let block = block.split("```").next().unwrap_or_default();
            assert!(
                file.contains(block),
                "{}: not as in interbot.cddl:\n{block}",
                page.display()
            );
            seen += 1;
        }
    }
    assert!(seen > 0, "no page has any");
}
