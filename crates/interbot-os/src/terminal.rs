//! Makes a stranger's text safe for a terminal.

use std::fmt::Write;

/// Returns `true` if `character` can control a terminal, break a line or override the direction of
/// the text after it.
fn is_disruptive(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{206f}')
}

/// Returns `true` if `character` can control a terminal, break a line, reorder text or hide in it.
/// Joiners are permitted, because emoji and several scripts need them.
#[must_use]
pub fn is_unsafe(character: char) -> bool {
    is_disruptive(character)
        || matches!(character,
            '\u{ad}' | '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}'..='\u{2065}'
            | '\u{feff}' | '\u{e0000}'..='\u{e007f}')
}

/// Returns `text` as one line that is safe to display, with unsafe characters as Rust escapes.
#[must_use]
pub fn escape(text: &str) -> String {
    escape_where(text, is_unsafe)
}

/// Like [`escape`], but for a chat message or a post. It keeps the characters that are merely
/// invisible, because right-to-left text, Thai and some flags need them.
#[must_use]
pub fn escape_prose(text: &str) -> String {
    escape_where(text, is_disruptive)
}

/// Returns `true` if `text` has only printable ASCII. Without an early exit, the loop is vectorised.
fn is_printable_ascii(text: &str) -> bool {
    let bytes = text.bytes();
    bytes.fold(true, |all, byte| all & matches!(byte, b' '..=b'~'))
}

fn escape_where(text: &str, needs_escape: fn(char) -> bool) -> String {
    if is_printable_ascii(text) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escape(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Rewrites JSON so that it is safe to display, without changing its value. The only control
/// characters between its tokens must be line feeds.
#[must_use]
pub fn escape_json(json: &str) -> String {
    if is_printable_ascii(json) {
        return json.into();
    }
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character != '\n' && is_unsafe(character) {
            for unit in character.encode_utf16(&mut [0; 2]) {
                let _ = write!(escaped, "\\u{unit:04x}");
            }
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "süß\n\u{1b}[2J\u{9b}\u{202e}\u{e0041}";

    #[test]
    fn escape_replaces_control_and_bidi_characters() {
        assert_eq!(escape(HOSTILE), r"süß\n\u{1b}[2J\u{9b}\u{202e}\u{e0041}");
    }

    #[test]
    fn prose_keeps_emoji_and_direction_marks_but_no_override() {
        let family = "👩\u{200d}👧";
        let wales = "🏴\u{e0067}\u{e0062}\u{e0077}\u{e006c}\u{e0073}\u{e007f}";
        for text in [
            family,
            wales,
            "שלום!\u{200f}",
            "می\u{200c}روم",
            "ไป\u{200b}มา",
        ] {
            assert_eq!(escape_prose(text), text);
        }

        let hostile = "\r\u{1b}[2J\u{9b}\u{2028}\u{202e}\u{2067}";
        assert_eq!(
            escape_prose(hostile),
            r"\r\u{1b}[2J\u{9b}\u{2028}\u{202e}\u{2067}"
        );
    }

    #[test]
    fn escaped_json_keeps_its_value() {
        let json = escape_json(&serde_json::to_string(HOSTILE).unwrap());
        assert!(!json.chars().any(is_unsafe), "{json:?}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), HOSTILE);
    }
}
