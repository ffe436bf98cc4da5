//! Identifies a message without an id by its content.
//!
//! All bots receive the same bytes, so case and combining marks need no normalisation. But IRC has
//! no encoding, and bots decode those bytes differently:
//!
//! | bytes | eggdrop | Limnoria, `irc_bot` | a bot that assumes Latin-1 |
//! | --- | --- | --- | --- |
//! | `käse` in UTF-8 | `käse` | `käse` | `kÃ¤se` |
//! | `käse` in Latin-1 | `käse` | `k�se` | `käse` |
//!
//! [`redecode`] reverses the mistake in the first row. The second cannot be reversed, and treating
//! `ä` as `�` would confuse `bär` with `bör`. A bot that reads `käse` therefore claims that text,
//! and also marks `k�se` as done. A bot that reads `k�se` waits for that before it makes its claim.

/// The forms in which the bots can have read one message.
#[derive(Debug, PartialEq)]
pub(super) struct Fingerprint {
    /// The message, or `None` if this bot could not decode all of it.
    pub(super) exact: Option<String>,
    /// The message with one U+FFFD for each run of characters that may stand for invalid UTF-8, or
    /// `None` if it has no such characters.
    pub(super) lossy: Option<String>,
}

impl Fingerprint {
    /// `text` must have been passed through [`redecode`] before its formatting was removed.
    pub(super) fn new(nick: &str, text: &str) -> Self {
        let mut words = vec![redecode(nick)];
        words.extend(text.split_ascii_whitespace().map(String::from));
        let exact = words.join(" ");

        let mut lossy = String::with_capacity(exact.len());
        for character in exact.chars() {
            if !matches!(character, '\u{80}'..='\u{ff}' | UNDECODED) {
                lossy.push(character);
            } else if !lossy.ends_with(UNDECODED) {
                lossy.push(UNDECODED);
            }
        }

        Self {
            exact: (!exact.contains(UNDECODED)).then_some(exact),
            lossy: lossy.contains(UNDECODED).then_some(lossy),
        }
    }
}

const UNDECODED: char = char::REPLACEMENT_CHARACTER;

/// Restores UTF-8 that was decoded as Latin-1. Any C1 control character that remains is a byte of
/// some other encoding, and becomes U+FFFD.
pub(super) fn redecode(text: &str) -> String {
    let mut text = text.to_owned();
    // The sender's text may itself contain this mistake, so one bot can see it applied once and
    // another twice. Repeating until none is left gives both the same result.
    while !text.is_ascii()
        && let Ok(bytes) = text.chars().map(u8::try_from).collect()
        && let Ok(decoded) = String::from_utf8(bytes)
    {
        text = decoded;
    }

    text.chars()
        .map(|character| match character {
            '\u{80}'..='\u{9f}' => UNDECODED,
            _ => character,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::text;

    fn fingerprint(text: &str) -> Fingerprint {
        Fingerprint::new("ann", &text::plain(&redecode(text)))
    }

    fn latin1(bytes: &[u8]) -> String {
        bytes.iter().copied().map(char::from).collect()
    }

    #[test]
    fn different_texts_and_senders_differ() {
        for (one, other) in [
            ("чай++", "кот++"),
            ("你好吗", "什么是茶"),
            ("bär", "bör"),
            ("🍵", "☕"),
            ("👍🏻", "👍🏿"),
            ("e\u{301}", "e\u{300}"),
            ("чай", "Чай"),
        ] {
            assert_ne!(fingerprint(one).exact, fingerprint(other).exact);
        }
        assert_ne!(fingerprint("чай\u{fffd}"), fingerprint("кот\u{fffd}"));
        assert_ne!(Fingerprint::new("аня", "hi"), Fingerprint::new("оля", "hi"));
    }

    #[test]
    fn spacing_and_formatting_are_ignored() {
        assert_eq!(fingerprint(" what  \x0304чай\x03"), fingerprint("what чай"));
    }

    #[test]
    fn line_that_is_cut_inside_a_character_has_one_lossy_form() {
        let replaced = fingerprint("你好\u{fffd}");
        assert_eq!(replaced.exact, None);
        for rest in [&b"\xe4"[..], b"\xe4\xbd", b"\xf0\x9f\x8d"] {
            let as_eggdrop = fingerprint(&format!("你好{}", latin1(rest)));
            assert_eq!(as_eggdrop.lossy, replaced.lossy);
        }
    }

    proptest! {
        #[test]
        fn utf8_may_be_decoded_as_latin1(text in "[a àÃ©…ч茶🍵\u{a0}\u{301}\x02]{0,12}") {
            prop_assert_eq!(fingerprint(&latin1(text.as_bytes())), fingerprint(&text));
        }

        #[test]
        fn invalid_utf8_has_one_lossy_form(text in "[a \u{c0}-\u{ff}]{0,12}") {
            let bytes: Vec<u8> = text.chars().map(|character| character as u8).collect();
            let replaced = fingerprint(&String::from_utf8_lossy(&bytes));
            prop_assert_eq!(replaced.lossy, fingerprint(&text).lossy);
        }
    }
}
