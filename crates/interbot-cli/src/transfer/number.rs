//! Totals and times, as people and spreadsheets write them.

use interbot::UnixMillis;
use interbot::api::Json;

use crate::error::{Result, invalid};
use crate::output::parse_rfc3339;

/// A float is exact for the whole numbers below this.
const MAX_EXACT: f64 = 9e15;

/// Returns the text of a JSON string, or else the JSON itself.
fn text_of(value: &Json) -> String {
    let text = value.decode().unwrap_or_else(|_| value.to_string());
    text.trim().into()
}

/// Removes thousands separators, and turns a decimal comma into a point. Returns `None` for `1,250`
/// and `1.250`, whose separator could be either.
fn delocalise(text: &str) -> Option<String> {
    let separator = text.chars().find(|it| ",.' \u{a0}\u{202f}".contains(*it));
    let groups: Vec<_> = text.split(separator.unwrap_or(',')).collect();
    let is_grouped = groups[0].trim_start_matches(['-', '+']).len() <= 3
        && groups[1..]
            .iter()
            .all(|it| it.len() == 3 && it.parse::<u16>().is_ok());

    match (is_grouped, groups.len(), separator) {
        (true, 2, Some(',' | '.')) => None,
        (true, ..) => Some(groups.concat()),
        (false, ..) => Some(text.replace(',', ".")),
    }
}

/// Reads the total of a counter, such as `1250`, `"1250.0"` or `1.25E+3`.
pub(super) fn total(value: &Json) -> Result<i64> {
    let text = text_of(value);
    let refuse = |cause| invalid(format_args!("the total `{text:.32}` {cause}"));
    let number = delocalise(&text).ok_or_else(|| refuse("is ambiguous; omit its separator"))?;

    match (number.parse(), number.parse::<f64>()) {
        (Ok(total), _) => Ok(total),
        (_, Ok(float)) if float.fract() == 0.0 && float.abs() < MAX_EXACT => Ok(float as i64),
        _ => Err(refuse("is not a 64-bit integer")),
    }
}

/// Reads Unix milliseconds in any numeric form, or a time as in RFC 3339.
pub(super) fn time(value: &Json) -> Option<UnixMillis> {
    let text = text_of(value);
    let number = delocalise(&text)?;

    match (number.parse(), number.parse::<f64>()) {
        (Ok(millis), _) => Some(UnixMillis(millis)),
        (_, Ok(float)) if float.is_finite() && float >= 0.0 => Some(UnixMillis(float as u64)),
        _ => parse_rfc3339(&text),
    }
}
