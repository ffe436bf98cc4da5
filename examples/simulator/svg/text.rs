//! Escapes text, and formats times and coordinates for SVG.

use std::fmt;
use std::time::Duration;

use interbot::Instant;
pub(super) use interbot::sim::timeline::text::{
    byte_size, count, grouped, one_line, rounded_duration, shorten, width, wrap,
};

/// Maximum length of a tooltip in characters, so that long labels do not inflate the image.
const MAX_TOOLTIP_CHARS: usize = 600;

/// Escapes `text` for use inside an HTML or XML element.
///
/// Characters that XML forbids, and bidirectional control characters, become U+FFFD.
pub(super) fn escape_xml(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            c => out.push(visible(c)),
        }
    }
    out
}

fn visible(c: char) -> char {
    match c {
        '\n' | '\t' => c,
        '\u{200e}'
        | '\u{200f}'
        | '\u{202a}'..='\u{202e}'
        | '\u{2066}'..='\u{2069}'
        | '\u{fffe}'
        | '\u{ffff}' => '\u{fffd}',
        c if c.is_control() => '\u{fffd}',
        c => c,
    }
}

/// Escapes a tooltip, and truncates it to [`MAX_TOOLTIP_CHARS`].
pub(super) fn escape_tooltip(text: &str) -> String {
    match text.char_indices().nth(MAX_TOOLTIP_CHARS) {
        Some((end, _)) => format!("{}…", escape_xml(&text[..end])),
        None => escape_xml(text),
    }
}

/// Formats a duration exactly, such as `12.5ms` or `9m 41s 250ms`.
pub(super) fn duration(duration: Duration) -> String {
    if duration < Duration::from_secs(60) {
        format!("{duration:?}")
    } else {
        humantime::format_duration(duration).to_string()
    }
}

/// Formats a time as the label of a chart axis. Times of one second or more are truncated to whole
/// milliseconds.
pub(super) fn instant(at: Instant) -> String {
    let nanos = at.as_nanos();
    if nanos < 1_000_000_000 {
        duration(Duration::from_nanos(nanos))
    } else {
        duration(Duration::from_millis(nanos / 1_000_000))
    }
}

/// Returns the labels for the ticks of a time axis, given in ascending order. If two consecutive
/// labels would be identical, the second shows a time offset instead.
pub(super) fn tick_labels(instants: &[Instant]) -> Vec<String> {
    let mut base: Option<(String, Instant)> = None;
    let name = |at: &Instant| {
        let label = instant(*at);
        match &base {
            Some((before, from)) if *before == label && at > from => {
                format!("+{}", duration(at.since(*from)))
            }
            _ => {
                base = Some((label.clone(), *at));
                label
            }
        }
    };
    instants.iter().map(name).collect()
}

/// Formats an instant with nanosecond precision.
pub(super) fn exact_instant(at: Instant) -> String {
    format!("{:?}", at.since(Instant::ZERO))
}

/// A length in pixels, displayed with at most one decimal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Px(pub(super) f64);

impl fmt::Display for Px {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{:.1}", self.0);
        let text = text.trim_end_matches('0').trim_end_matches('.');
        f.write_str(if text == "-0" { "0" } else { text })
    }
}

/// A point, displayed as coordinates in SVG path data.
pub(super) struct Point(pub(super) f64, pub(super) f64);

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", Px(self.0), Px(self.1))
    }
}

/// A position, formatted as the SVG attributes `x` and `y`.
pub(super) struct Anchor(pub(super) f64, pub(super) f64);

impl fmt::Display for Anchor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "x=\"{}\" y=\"{}\"", Px(self.0), Px(self.1))
    }
}

/// The left, top, width and height of a rectangle, formatted as SVG attributes.
pub(super) struct Rect(
    pub(super) f64,
    pub(super) f64,
    pub(super) f64,
    pub(super) f64,
);

impl fmt::Display for Rect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} width=\"{}\" height=\"{}\"",
            Anchor(self.0, self.1),
            Px(self.2),
            Px(self.3)
        )
    }
}
