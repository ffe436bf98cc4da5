//! Checks `cluster.cddl`, `SPEC.md` and `CONFORMANCE.md` against the test vectors and the code.

use std::collections::BTreeSet;

use cddl_cat::context::BasicContext;
use cddl_cat::flatten::flatten_from_str;
use cddl_cat::validate_cbor;
use ciborium::Value;
use interbot_testkit::citations;
use interbot_testkit::vectors::{committed, unhex};

const CLUSTER_CDDL: &str = include_str!("../cluster.cddl");
/// The CDDL schema of the core wire protocol, which defines the shared rules that `cluster.cddl`
/// refers to.
const WIRE_CDDL: &str = include_str!("../../../src/manual/interbot.cddl");

/// The names of the malformed test vectors that the CDDL schema cannot reject, because their defect
/// is inside an opaque byte string.
const NOT_EXPRESSIBLE_IN_CDDL: [&str; 3] = [
    "AVAILABILITY with a space in the name",
    "DIRECTORY with a duplicate member",
    "DIRECTORY whose controller is not a member",
];

/// The parsed CDDL rules.
struct Schema(BasicContext);

impl Schema {
    fn new() -> Self {
        let rules = flatten_from_str(&format!("{WIRE_CDDL}\n{CLUSTER_CDDL}"));
        let rules = rules.expect("the CDDL is valid");
        // An undefined rule would make every message look invalid.
        assert!(rules.contains_key("plumtree-message"));
        Self(BasicContext::new(rules))
    }

    fn validate(&self, message: &Value) -> Result<(), String> {
        validate_cbor(&self.0.rules["cluster-message"], message, &self.0)
            .map_err(|error| error.to_string())
    }

    /// Validates an encoded message against the CDDL schema, and checks that its CBOR encoding is
    /// canonical.
    fn validate_bytes(&self, bytes: &[u8]) -> Result<(), String> {
        let message: Value = ciborium::from_reader(bytes).map_err(|error| error.to_string())?;
        let mut canonical = Vec::new();
        ciborium::into_writer(&message, &mut canonical).expect("writing to a Vec succeeds");
        if canonical != bytes {
            return Err("non-canonical encoding".into());
        }
        self.validate(&message)
    }
}

/// Returns the name and the bytes of each test vector in the given list of `cluster.json`.
fn vectors(list: &str) -> Vec<(String, Vec<u8>)> {
    let file = committed("cluster.json");
    let read = |vector: &serde_json::Value| {
        let field = |key: &str| vector[key].as_str().expect("the field is a string");
        (field("name").to_owned(), unhex(field("message")))
    };
    file[list]
        .as_array()
        .expect("the list exists")
        .iter()
        .map(read)
        .collect()
}

/// Decodes a message into the items of its CBOR array.
fn items(bytes: &[u8]) -> Vec<Value> {
    let message: Value = ciborium::from_reader(bytes).expect("the message is valid CBOR");
    message.into_array().expect("the message is an array")
}

#[test]
fn valid_vectors_match_cddl_and_cover_all_messages() {
    let schema = Schema::new();
    let mut numbers = BTreeSet::new();
    for (name, bytes) in vectors("messages") {
        assert_eq!(schema.validate_bytes(&bytes), Ok(()), "{name}");
        let number = items(&bytes)[0]
            .as_integer()
            .expect("the first item is the message number");
        numbers.insert(i128::from(number));
    }
    assert_eq!(numbers, (80..=97).collect());
}

#[test]
fn altered_test_vectors_violate_cddl_schema() {
    let schema = Schema::new();
    for (name, bytes) in vectors("messages") {
        let items = items(&bytes);
        let assert_invalid = |change: &str, altered: Vec<Value>| {
            let result = schema.validate(&Value::Array(altered));
            assert!(result.is_err(), "{name} is accepted with {change}");
        };
        let replace = |index: usize, value: Value| {
            let mut altered = items.clone();
            altered[index] = value;
            altered
        };
        assert_invalid("an extra item", [&items[..], &[0.into()]].concat());
        assert_invalid("a missing item", items[..items.len() - 1].to_vec());
        assert_invalid("an unassigned message number", replace(0, 59.into()));
        for (index, item) in items.iter().enumerate().skip(1) {
            assert_invalid("a text string", replace(index, "text".into()));
            if item.is_bytes() {
                assert_invalid("an integer for bytes", replace(index, 0.into()));
                assert_invalid(
                    "too many bytes",
                    replace(index, Value::Bytes(vec![0; 65_536])),
                );
            } else {
                assert_invalid(
                    "bytes for an integer",
                    replace(index, Value::Bytes(vec![0])),
                );
                assert_invalid("a negative integer", replace(index, (-1).into()));
                assert_invalid(
                    "an integer over 32 bits",
                    replace(index, (1_u64 << 32).into()),
                );
            }
        }
    }
}

#[test]
fn malformed_vectors_violate_cddl() {
    let schema = Schema::new();
    let accepted: Vec<String> = vectors("refused")
        .into_iter()
        .filter(|(_, bytes)| schema.validate_bytes(bytes).is_ok())
        .map(|(name, _)| name)
        .collect();
    assert_eq!(accepted, NOT_EXPRESSIBLE_IN_CDDL);
}

#[test]
fn cddl_in_spec_matches_cddl_file() {
    let (_, rest) = include_str!("../SPEC.md")
        .split_once("```cddl")
        .expect("SPEC.md has a CDDL block");
    let (block, _) = rest.split_once("```").expect("the block is closed");
    assert!(CLUSTER_CDDL.ends_with(block.trim_start()));
}

#[test]
fn conformance_table_cites_existing_tests() {
    citations::check("CONFORMANCE.md", &["src", "tests"]);
}
