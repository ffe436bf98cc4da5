//! Operations on JSON text that never convert its numbers.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::value::RawValue;

use super::Json;

/// The reason why a value is not valid.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidJson {
    #[error("the value is not JSON: {0}")]
    Syntax(serde_json::Error),
    #[error("the value has a string with a lone surrogate")]
    LoneSurrogate,
    #[error("the value is nested more than {} levels deep", Json::MAX_DEPTH)]
    TooDeep,
}

/// Checks that `text` is a valid value, and returns it without white space between its tokens.
pub(super) fn compact(text: &[u8]) -> Result<String, InvalidJson> {
    Ok(compact_raw(parse(text)?)?.into_owned())
}

/// Checks the grammar of `text`, without recursion. [`compact_raw`] checks the rest.
pub(super) fn parse(text: &[u8]) -> Result<&RawValue, InvalidJson> {
    serde_json::from_slice(text).map_err(InvalidJson::Syntax)
}

/// Checks the depth of `raw` and that its surrogates are paired, and removes its white space.
pub(super) fn compact_raw(raw: &RawValue) -> Result<Cow<'_, str>, InvalidJson> {
    let mut rest = raw.get();
    if !rest.starts_with(['[', '{']) && !rest.contains('\\') {
        return Ok(rest.into());
    }

    let mut compact = String::with_capacity(rest.len());
    let mut depth = 0;
    while let Some(first) = rest.bytes().next() {
        // Take a whole string, or else one byte. Outside strings JSON is ASCII, so this never
        // splits a character.
        let len = if first == b'"' { string_len(rest) } else { 1 };
        let token;
        (token, rest) = rest.split_at(len);

        match first {
            b' ' | b'\t' | b'\n' | b'\r' => continue,
            b'[' | b'{' if depth == Json::MAX_DEPTH => return Err(InvalidJson::TooDeep),
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            b'"' if token.contains("\\u") && serde_json::from_str::<String>(token).is_err() => {
                return Err(InvalidJson::LoneSurrogate);
            }
            _ => {}
        }
        compact.push_str(token);
    }
    Ok(compact.into())
}

/// Returns the length, with both quotes, of the string with which `text` starts.
fn string_len(text: &str) -> usize {
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((index, byte)) = bytes.next() {
        match byte {
            b'"' => return index + 1,
            b'\\' => _ = bytes.next(),
            _ => {}
        }
    }
    text.len()
}

/// Returns `text` with sorted members and minimal escapes, or `None` if it is not a valid value.
pub(super) fn normalise(text: &[u8]) -> Option<String> {
    let mut normal = String::with_capacity(text.len());
    write_normal(&compact(text).ok()?, &mut normal).ok()?;
    Some(normal)
}

/// Appends the normal form of `text` to `out`. Values that differ only in the order of members or
/// in escapes have the same normal form. Numbers keep their spelling, so `1` and `1.0` differ.
///
/// `text` must come from [`compact`], whose limit on the depth bounds the recursion.
fn write_normal(text: &str, out: &mut String) -> serde_json::Result<()> {
    match text.as_bytes() {
        [b'{', ..] => {
            // The map sorts the members by name. Of several with the same name, it keeps the last.
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
            out.push('{');
            for (index, (name, value)) in members.iter().enumerate() {
                out.push_str(if index == 0 { "" } else { "," });
                out.push_str(&serde_json::to_string(name)?);
                out.push(':');
                write_normal(value.get(), out)?;
            }
            out.push('}');
        }
        [b'[', ..] => {
            let items: Vec<&RawValue> = serde_json::from_str(text)?;
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(if index == 0 { "" } else { "," });
                write_normal(item.get(), out)?;
            }
            out.push(']');
        }
        [b'"', ..] => {
            // Decoding and encoding again gives each character one spelling.
            let string: String = serde_json::from_str(text)?;
            out.push_str(&serde_json::to_string(&string)?);
        }
        // Numbers and literals are copied. Converting a number could round it.
        _ => out.push_str(text),
    }
    Ok(())
}
