//! Checks that the CDDL schema accepts all valid test vectors and rejects modified or invalid ones.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use cddl_cat::context::BasicContext;
use cddl_cat::flatten::flatten_from_str;
use cddl_cat::validate_cbor;
use ciborium::Value;
use serde_json::Value as Json;

const MESSAGE: &str = "message";

/// The test vector files to check against the CDDL schema: file name, JSON keys of the valid and
/// the invalid messages, and CDDL rule.
const VECTORS: [(&str, &str, &str, &str); 8] = [
    ("posts", "posts", "refused", MESSAGE),
    ("network", "envelopes", "", MESSAGE),
    ("network", "messages", "refused", MESSAGE),
    ("heads", "messages", "refused", MESSAGE),
    ("data-messages", "messages", "refused", MESSAGE),
    ("membership-messages", "messages", "refused", MESSAGE),
    ("command-messages", "messages", "refused", MESSAGE),
    ("claims", "messages", "refused", "claim-message"),
];

/// The names of the invalid test vectors that the CDDL schema cannot reject, because the constraint
/// that they violate is stated only in a comment or concerns the contents of a byte string.
const NOT_EXPRESSIBLE_IN_CDDL: [&str; 19] = [
    "topic of 65 bytes",
    "topic beyond the end of the post",
    "topic is not UTF-8",
    "marked topic of 65 bytes",
    "marked body of 1,025 bytes",
    "IHAVE with a truncated id",
    "CONTACTS with invalid UTF-8 in an address",
    "ANNOUNCE with a truncated id",
    "summary with an unknown flag",
    "summary with a root but no root flag",
    "blob request of 33 bytes",
    "entry with a blob that does not match its hash",
    "inline entry with an attached blob",
    "HAVE with a truncated id",
    "ITEMS with more items than answered ids",
    "BLOCKS of 16,385 bytes in total",
    "JOIN with a line break in its reason",
    "CALL with an upper-case command name",
    "STATUS failed with a line break in its text",
];

/// Integer fields that have no upper bound in the CDDL schema, each as message type number and
/// index in the CBOR array.
const UNBOUNDED_INTEGERS: [(u64, usize); 11] = [
    (16, 1),
    (20, 1),
    (20, 2),
    (23, 2),
    (70, 3),
    (74, 4),
    (74, 8),
    (75, 2),
    (75, 4),
    (49, 1),
    (49, 2),
];

pub(crate) fn manual() -> PathBuf {
    [crate::ROOT, "src/manual"].iter().collect()
}

fn cddl() -> String {
    fs::read_to_string(manual().join("interbot.cddl")).expect("the CDDL file")
}

/// The parsed CDDL schema.
struct Schema(BasicContext);

impl Schema {
    fn read() -> Self {
        Self(BasicContext::new(
            flatten_from_str(&cddl()).expect("valid CDDL"),
        ))
    }

    fn validate(&self, rule: &str, message: &Value) -> Result<(), String> {
        validate_cbor(&self.0.rules[rule], message, &self.0).map_err(|error| error.to_string())
    }

    /// Validates an encoded message against the CDDL rule `rule`, and checks that its encoding is
    /// canonical (P-1).
    fn validate_bytes(&self, rule: &str, bytes: &[u8]) -> Result<(), String> {
        let message: Value = ciborium::from_reader(bytes).map_err(|error| error.to_string())?;
        let mut canonical = Vec::new();
        ciborium::into_writer(&message, &mut canonical).expect("writing to a Vec cannot fail");
        if canonical == bytes {
            self.validate(rule, &message)
        } else {
            Err("non-canonical encoding".into())
        }
    }
}

/// Returns the name and the bytes of each message under the JSON key `list` of a test vector file.
fn vectors(file: &str, list: &str) -> Vec<(String, Vec<u8>)> {
    let path = format!("{}/tests/vectors/{file}.json", crate::ROOT);
    let all: Json =
        serde_json::from_str(&fs::read_to_string(path).expect("vectors")).expect("JSON");
    let read = |vector: &Json| {
        // Skip vectors that are well-formed but are dropped or have a bad signature.
        let is_message = vector
            .get("reason")
            .is_none_or(|reason| reason == "bad message");
        let hex = vector
            .get("message")
            .or(vector.get("bytes"))
            .and_then(Json::as_str)
            .expect("hex");
        let bytes = interbot_testkit::vectors::unhex(hex);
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
fn test_vectors_match_cddl_schema_and_cover_every_message_type() {
    let (schema, mut numbers) = (Schema::read(), BTreeSet::new());
    for (rule, name, bytes) in valid_messages() {
        assert_eq!(schema.validate_bytes(rule, &bytes), Ok(()), "{name}");
        let message: Value = ciborium::from_reader(&bytes[..]).expect("valid CBOR");
        numbers.insert(number(message.as_array().expect("a message is an array")));
    }
    let all = [1..=2, 16..=24, 40..=53, 55..=58, 60..=62, 66..=66, 70..=75];
    assert_eq!(numbers, all.into_iter().flatten().collect());
}

#[test]
fn cddl_schema_rejects_mutated_test_vectors() {
    let schema = Schema::read();
    for (rule, name, bytes) in valid_messages() {
        let message: Value = ciborium::from_reader(&bytes[..]).expect("valid CBOR");
        let items = message.into_array().expect("an array");
        let kind = number(&items);
        let refused = |what: &str, change: &dyn Fn(&mut Vec<Value>)| {
            let mut altered = items.clone();
            change(&mut altered);
            let verdict = schema.validate(rule, &Value::Array(altered));
            assert!(verdict.is_err(), "{name}: {what}");
        };
        refused("extra item", &|items| items.push(0.into()));
        if items.len() > 1 {
            refused("missing item", &|items| items.truncate(items.len() - 1));
        }
        refused("unknown message number", &|items| items[0] = 59.into());
        for index in 1..items.len() {
            refused("text string", &|items| {
                items[index] = Value::Text("text".into())
            });
            if items[index].is_bytes() {
                refused("integer instead of bytes", &|items| items[index] = 0.into());
                refused("oversized byte string", &|items| {
                    items[index] = Value::Bytes(vec![0; 65_536])
                });
            } else {
                refused("bytes instead of an integer", &|items| {
                    items[index] = Value::Bytes(vec![0])
                });
                refused("negative integer", &|items| items[index] = (-1).into());
                if !UNBOUNDED_INTEGERS.contains(&(kind, index)) {
                    refused("integer out of range", &|items| {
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
fn cddl_excerpts_in_manual_match_schema_file() {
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
                "{}: excerpt differs from interbot.cddl:\n{block}",
                page.display()
            );
            seen += 1;
        }
    }
    assert!(seen > 0, "the manual has no CDDL excerpt");
}
