//! Formatting of untrusted text, bots, values, times and sizes.

use std::fmt::Write;
use std::time::{Duration, SystemTime};

use interbot::api::{Json, NamedBot};
use interbot::{BotId, UnixMillis};
pub(crate) use interbot_os::terminal::{escape, escape_json, is_unsafe};
use serde::Serialize;
use serde_json::value::RawValue;

/// The last second that RFC 3339 can represent, at the end of the year 9999.
const MAX_UNIX_SECONDS: u64 = 253_402_300_799;

/// Like [`escape`], but keeps line breaks.
pub(crate) fn escape_lines(text: &str) -> String {
    text.split('\n').map(escape).collect::<Vec<_>>().join("\n")
}

/// Spreads JSON over lines, with two spaces of indentation per level. `json` must have no
/// whitespace between its tokens.
///
/// This works on the text, because parsing it would round large or very precise numbers.
pub(crate) fn indent_json(json: &RawValue) -> String {
    let mut indented = String::new();
    let mut depth = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;
    // Any character without a meaning in JSON would do as the start.
    let mut previous = ' ';

    for character in json.get().chars() {
        if is_in_string {
            // A string is copied unchanged, up to a quotation mark that is not escaped.
            is_in_string = is_escaped || character != '"';
            is_escaped = !is_escaped && character == '\\';
        } else {
            let has_opened = matches!(previous, '[' | '{');
            let closes = matches!(character, ']' | '}');
            // An opening bracket indents what follows it, and a closing one is itself indented
            // less.
            depth = depth + usize::from(has_opened) - usize::from(closes);

            // Start a line after an opening bracket or a comma, and before a closing bracket. An
            // empty array or object stays on its line.
            if has_opened != closes || previous == ',' {
                let _ = write!(indented, "\n{:width$}", "", width = 2 * depth);
            } else if previous == ':' {
                indented.push(' ');
            }
            is_in_string = character == '"';
        }
        indented.push(character);
        previous = character;
    }
    indented
}

/// Returns the first 20 characters of an id. They encode 80 bits, so that an attacker cannot search
/// for a key with the same prefix.
pub(crate) fn id_prefix(id: &BotId) -> String {
    id.to_string().chars().take(20).collect()
}

/// Returns a bot's name, or its short id if it has none.
pub(crate) fn name_or_id(name: &str, id: &BotId) -> String {
    match name {
        "" => id.short(),
        name => name.into(),
    }
}

/// Returns a bot's name followed by the start of its id, because names need not be unique.
pub(crate) fn label(bot: &NamedBot) -> String {
    if bot.name.is_empty() {
        bot.id.short()
    } else {
        format!("{} ({})", bot.name, bot.id.short())
    }
}

/// Returns the [labels](label) of several bots, or `none`.
pub(crate) fn labels(bots: &[NamedBot]) -> String {
    if bots.is_empty() {
        return "none".into();
    }
    bots.iter().map(label).collect::<Vec<_>>().join(", ")
}

/// Returns the contents of a JSON string, and the JSON text of any other value.
pub(crate) fn value_text(value: &Json) -> String {
    value.decode().unwrap_or_else(|_| value.to_string())
}

/// Returns the JSON token of an enumeration's value as words, such as `no peers`.
pub(crate) fn token(value: &impl Serialize) -> String {
    let json = serde_json::to_value(value).unwrap_or_default();
    json.as_str().unwrap_or("-").replace('_', " ")
}

/// Formats a time in UTC as in RFC 3339, such as `2026-01-01T00:00:00Z`.
pub(crate) fn time(at: UnixMillis) -> String {
    let since_epoch = Duration::from_secs((at.0 / 1_000).min(MAX_UNIX_SECONDS));
    humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + since_epoch).to_string()
}

/// Parses a time as in RFC 3339, from 1970 on. It must have `Z` or an offset, because a local time
/// would otherwise be taken for UTC.
pub(crate) fn parse_rfc3339(text: &str) -> Option<UnixMillis> {
    let time: jiff::Timestamp = text.parse().ok()?;
    u64::try_from(time.as_millisecond()).ok().map(UnixMillis)
}

/// Returns the current wall-clock time.
pub(crate) fn now() -> UnixMillis {
    UnixMillis(millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()))
}

/// Converts a duration to milliseconds, saturating.
pub(crate) fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Formats milliseconds by their two largest units, such as `6d 23h`, rounding down.
pub(crate) fn duration(millis: u64) -> String {
    let seconds = millis / 1_000;
    let minutes = seconds / 60;
    let hours = seconds / 3_600;
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{minutes}m {}s", seconds % 60),
        3_600..86_400 => format!("{hours}h {}m", minutes % 60),
        _ => format!("{}d {}h", hours / 24, hours % 24),
    }
}

/// Returns a number followed by the singular or plural of a noun.
pub(crate) fn count(number: u64, singular: &str, plural: &str) -> String {
    format!("{number} {}", if number == 1 { singular } else { plural })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indented_json_has_the_usual_layout() {
        let value = serde_json::json!({ "a": [1, {}, [[]]], "b,\":[": { "c": "\\" }, "d": null });
        let compact = serde_json::value::to_raw_value(&value).unwrap();
        assert_eq!(indent_json(&compact), format!("{value:#}"));
    }

    #[test]
    fn time_beyond_the_calendar_is_clamped() {
        assert_eq!(time(UnixMillis(u64::MAX)), "9999-12-31T23:59:59Z");
    }

    #[test]
    fn duration_shows_two_units() {
        let shown = [999, 61_000, 3_660_000, 604_799_000].map(duration);
        assert_eq!(shown, ["0s", "1m 1s", "1h 1m", "6d 23h"]);
    }
}
