//! Computes the inner hash of a Duniter block, which is the hash of its content in canonical text
//! form.
//!
//! A block's signature covers only its inner hash and nonce, so the content is authenticated only
//! if it matches that hash (WS-15).

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Write as _;

use interbot::internal::crypto::sha256;
use serde_json::{Map, Value};

use crate::text::is_single_line;

/// The header fields in the canonical text form of a Duniter block. Each entry has the label of the
/// text line, the name of the JSON field, and whether the line is omitted if the value is empty or
/// zero.
const SCALAR_FIELDS: [(&str, &str, bool); 16] = [
    ("Version", "version", false),
    ("Type", "", false),
    ("Currency", "currency", false),
    ("Number", "number", false),
    ("PoWMin", "powMin", false),
    ("Time", "time", false),
    ("MedianTime", "medianTime", false),
    ("UniversalDividend", "dividend", true),
    ("UnitBase", "unitbase", false),
    ("Issuer", "issuer", false),
    ("IssuersFrame", "issuersFrame", false),
    ("IssuersFrameVar", "issuersFrameVar", false),
    ("DifferentIssuersCount", "issuersCount", false),
    ("PreviousHash", "previousHash", true),
    ("PreviousIssuer", "previousIssuer", true),
    ("Parameters", "parameters", true),
];

/// The list-valued sections, such as certifications, in the canonical text form of a Duniter block.
/// Each entry has the section's label and the name of the JSON field.
const LIST_FIELDS: [(&str, &str); 7] = [
    ("Identities", "identities"),
    ("Joiners", "joiners"),
    ("Actives", "actives"),
    ("Leavers", "leavers"),
    ("Revoked", "revoked"),
    ("Excluded", "excluded"),
    ("Certifications", "certifications"),
];

/// Returns the hash of a Duniter block's content (its inner hash), or `None` if a field is missing
/// or malformed.
pub(super) fn content_hash(block: &Map<String, Value>) -> Option<[u8; 32]> {
    let mut out = String::new();
    for (title, name, is_optional) in SCALAR_FIELDS {
        let value = if name.is_empty() {
            "Block".into()
        } else {
            scalar_text(block.get(name)?)?
        };
        if !is_optional || !matches!(value.as_str(), "" | "0") {
            let _ = writeln!(out, "{title}: {value}");
        }
    }
    let _ = writeln!(
        out,
        "MembersCount: {}",
        scalar_text(block.get("membersCount")?)?
    );

    for (title, name) in LIST_FIELDS {
        let _ = writeln!(out, "{title}:");
        write_lines(block, name, &mut out)?;
    }

    out.push_str("Transactions:\n");
    for transaction in block.get("transactions")?.as_array()? {
        write_compact_transaction(transaction.as_object()?, &mut out)?;
    }

    Some(sha256(&[out.as_bytes()]))
}

/// Writes a transaction in the compact text form used inside Duniter blocks: a header with counts,
/// followed by the transaction's fields on separate lines.
fn write_compact_transaction(transaction: &Map<String, Value>, out: &mut String) -> Option<()> {
    const SECTIONS: [&str; 4] = ["issuers", "inputs", "unlocks", "outputs"];
    let value = |name: &str| scalar_text(transaction.get(name)?);

    let counts: Option<Vec<usize>> = SECTIONS
        .iter()
        .map(|name| Some(transaction.get(*name)?.as_array()?.len()))
        .collect();
    let _ = write!(out, "TX:{}", value("version")?);
    for count in counts? {
        let _ = write!(out, ":{count}");
    }
    let comment = value("comment")?;
    let _ = writeln!(
        out,
        ":{}:{}\n{}",
        u8::from(!comment.is_empty()),
        value("locktime")?,
        value("blockstamp")?
    );

    for name in SECTIONS {
        write_lines(transaction, name, out)?;
    }
    if !comment.is_empty() {
        let _ = writeln!(out, "{comment}");
    }
    write_lines(transaction, "signatures", out)
}

/// Appends each string of the array `name` as a line. Returns `None` if the array is malformed.
fn write_lines(object: &Map<String, Value>, name: &str, out: &mut String) -> Option<()> {
    for line in object.get(name)?.as_array()? {
        out.extend([line.as_str().filter(|line| is_single_line(line))?, "\n"]);
    }
    Some(())
}

/// Formats a JSON scalar for the canonical text from which a Duniter block's hash is computed.
/// Returns `None` if the value contains control characters, because a line break would make that
/// text ambiguous.
fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::String(text) => is_single_line(text).then(|| text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}
