//! Makes a stranger's text safe for a terminal.

use std::fmt::Write;

/// Returns `true` if `character` can control a terminal, break a line, reorder text or hide in it.
/// Joiners are permitted, because emoji and several scripts need them.
#[must_use]
pub fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character,
            '\u{ad}' | '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{e0000}'..='\u{e007f}')
}

/// Returns `text` as one line that is safe to display, with unsafe characters as Rust escapes.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unsafe(character) {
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
    fn escaped_json_keeps_its_value() {
        let json = escape_json(&serde_json::to_string(HOSTILE).unwrap());
        assert!(!json.chars().any(is_unsafe), "{json:?}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), HOSTILE);
    }
}
