//! Times, spans and names as people write and read them.

use std::net::IpAddr;
use std::time::Duration;

use interbot::{BotId, CommunityId, UnixMillis};

/// The two largest units of a span, such as `6 d 23 h`.
pub(crate) fn span(millis: u64) -> String {
    interbot_host::format_duration(Duration::from_millis(millis))
}

/// A time in UTC, to the second, as in RFC 3339.
pub(crate) fn utc(time: UnixMillis) -> String {
    interbot_host::format_time(time)
}

/// The beginning of a key, in groups: what two owners read to each other. 80 bits, so that nobody
/// finds another key with it.
pub(crate) fn fingerprint(id: &BotId) -> String {
    let text = id.to_string();
    let data: Vec<char> = text.trim_start_matches("bot1").chars().take(16).collect();
    data.chunks(4)
        .map(|group| group.iter().collect())
        .collect::<Vec<String>>()
        .join(" ")
}

pub(crate) fn community(id: &CommunityId) -> String {
    hex(id.as_bytes())
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) fn unhex(text: &str) -> Option<Vec<u8>> {
    let digits: Option<Vec<u8>> = text
        .chars()
        .map(|digit| Some(digit.to_digit(16)? as u8))
        .collect();
    let digits = digits.filter(|digits| digits.len() % 2 == 0)?;
    Some(
        digits
            .chunks(2)
            .map(|pair| pair[0] << 4 | pair[1])
            .collect(),
    )
}

/// A variant's name as words: `LastMember` is `last member`.
pub(crate) fn spaced(variant: impl std::fmt::Debug) -> String {
    let mut words = String::new();
    for letter in format!("{variant:?}").chars() {
        if letter.is_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.extend(letter.to_lowercase());
    }
    words
}

/// Whether a character steers a terminal, ends a line for some who read it, turns the direction of
/// writing, or is not seen.
fn is_hidden(letter: char) -> bool {
    let turns =
        matches!(letter, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}');
    turns
        || matches!(letter, '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{e0000}'..='\u{e007f}')
        || letter.is_control()
}

/// A text whose characters all show: the others are spelled out. JSON escapes line breaks by
/// itself.
pub(crate) fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_hidden(letter) && !matches!(letter, '\n' | '\t') {
            shown.extend(letter.escape_unicode());
        } else {
            shown.push(letter);
        }
    }
    shown
}

/// The same JSON, in which no character of a string can act on a terminal.
pub(crate) fn harmless(json: &str) -> String {
    let mut shown = String::with_capacity(json.len());
    for letter in json.chars() {
        if is_hidden(letter) {
            letter
                .encode_utf16(&mut [0; 2])
                .iter()
                .for_each(|unit| shown.push_str(&format!("\\u{unit:04x}")));
        } else {
            shown.push(letter);
        }
    }
    shown
}

/// Whether an address is one of this machine and of no other.
pub(crate) fn is_loopback(address: &str) -> bool {
    ip(address).map_or_else(|| host(address) == "localhost", |ip| ip.is_loopback())
}

/// Whether only a home or an office finds it.
pub(crate) fn is_private(address: &str) -> bool {
    ip(address).is_some_and(|ip| match ip {
        IpAddr::V4(ip) => ip.is_private() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local(),
    })
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn ip(address: &str) -> Option<IpAddr> {
    host(address)
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>()
        .ok()
        .map(|ip| ip.to_canonical())
}

#[cfg(test)]
mod tests {
    use interbot_host::parse_duration;

    use super::*;

    #[test]
    fn spans_are_read_and_written() {
        assert_eq!(parse_duration("10m"), Ok(Duration::from_secs(600)));
        for wrong in [
            "",
            "7",
            "d",
            "-1d",
            "7w",
            "1.5h",
            "99999999999999999999d",
            "213503982334602d",
            "7ü",
        ] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
        for (millis, text) in [
            (0, "0 s"),
            (1, "1 s"),
            (60_000, "1 m"),
            (3_599_001, "1 h"),
            (604_740_000, "6 d 23 h"),
            (61_000, "1 m 1 s"),
        ] {
            assert_eq!(span(millis), text);
        }
    }

    #[test]
    fn times_are_those_of_the_calendar() {
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (1_709_251_199, "2024-02-29T23:59:59Z"),
            (1_735_689_600, "2025-01-01T00:00:00Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
        ] {
            assert_eq!(utc(UnixMillis(seconds * 1000)), text);
        }
    }

    #[test]
    fn what_does_not_show_is_spelled_out() {
        assert_eq!(
            visible("süß\n \u{1b}[2J\u{9b}K \u{202e}tob"),
            "süß\n \\u{1b}[2J\\u{9b}K \\u{202e}tob"
        );
    }

    #[test]
    fn what_acts_on_a_terminal_is_escaped_and_stays_what_it_was() {
        let text = "süß\n\u{7f}\u{9b}2J\u{202e}\u{feff}\u{2028}\u{85}\u{e0041}\"\\";
        let json = serde_json::Value::from(text).to_string();
        assert_eq!(
            harmless(&json),
            r#""süß\n\u007f\u009b2J\u202e\ufeff\u2028\u0085\udb40\udc41\"\\""#
        );
        assert_eq!(
            serde_json::from_str::<String>(&harmless(&json))
                .ok()
                .as_deref(),
            Some(text)
        );
    }

    #[test]
    fn hex_digits_are_read_in_pairs() {
        assert_eq!(unhex("00fF"), Some(vec![0, 255]));
        assert_eq!((unhex("0"), unhex("0g"), unhex("ü")), (None, None, None));
    }
}
