//! Measures, shortens and wraps text, and formats numbers for diagrams.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

/// The estimated width of each printable ASCII character in diagram text, in hundredths of the font
/// size.
///
/// Each is the maximum over DejaVu Sans and Liberation Sans (which has the metrics of Arial and
/// Helvetica), so measurements are upper bounds.
const WIDTHS: [u8; 95] = [
    32, 41, 46, 84, 64, 96, 78, 28, 40, 40, 50, 84, 32, 37, 32, 34, 64, 64, 64, 64, 64, 64, 64, 64,
    64, 64, 34, 34, 84, 84, 84, 56, 102, 69, 69, 73, 77, 67, 62, 78, 76, 30, 50, 67, 56, 87, 75,
    79, 67, 79, 73, 67, 62, 74, 69, 99, 69, 67, 69, 40, 34, 40, 84, 56, 50, 62, 64, 55, 64, 62, 36,
    64, 64, 28, 28, 58, 28, 98, 64, 62, 64, 64, 42, 53, 40, 64, 60, 82, 60, 60, 53, 64, 34, 64, 84,
];

/// Returns an upper bound on the width of `text` in pixels, at a font size of `size` pixels.
#[must_use]
pub fn width(text: &str, size: f64) -> f64 {
    let hundredths: u32 = text.chars().map(char_width).sum();
    f64::from(hundredths) * size / 100.0
}

fn char_width(c: char) -> u32 {
    let index = u32::from(c)
        .checked_sub(32)
        .and_then(|index| usize::try_from(index).ok());
    match index.and_then(|index| WIDTHS.get(index)) {
        Some(width) => u32::from(*width),
        // East Asian scripts, emoji and these symbols are slightly wider than the font size.
        None if u32::from(c) >= 0x1100 || "…→×".contains(c) => 110,
        None => 75,
    }
}

/// Collapses each run of whitespace into one space.
#[must_use]
pub fn one_line(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ")
}

/// Elides the middle of `text` until it fits in `max_width` pixels.
///
/// The end is preserved because related names often differ only there.
#[must_use]
pub fn shorten(text: &str, size: f64, max_width: f64) -> String {
    let text = one_line(text);
    if width(&text, size) <= max_width {
        return text;
    }
    let max_width = max_width - width("…", size);
    let chars: Vec<char> = text.chars().collect();
    let (mut head, mut tail, mut used) = (0, chars.len(), 0.0);
    while head < tail {
        // Keep two leading characters for each trailing one.
        let from_head = head <= 2 * (chars.len() - tail);
        let c = if from_head {
            chars[head]
        } else {
            chars[tail - 1]
        };
        used += f64::from(char_width(c)) * size / 100.0;
        if used > max_width {
            break;
        }
        if from_head {
            head += 1;
        } else {
            tail -= 1;
        }
    }
    chars[..head]
        .iter()
        .chain(&['…'])
        .chain(&chars[tail..])
        .collect()
}

/// Wraps `text` into at most `max_lines` lines of `max_width` pixels, marking truncation with `…`.
#[must_use]
pub fn wrap(text: &str, size: f64, max_width: f64, max_lines: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let mut line = String::new();
    // Bound the work for very long texts.
    for word in text.split_whitespace().take(max_lines * 200) {
        let joined = if line.is_empty() {
            word.to_string()
        } else {
            format!("{line} {word}")
        };
        if width(&joined, size) <= max_width {
            line = joined;
            continue;
        }
        if !line.is_empty() {
            lines.push(core::mem::take(&mut line));
        }
        for c in word.chars() {
            if lines.len() > max_lines {
                break;
            }
            line.push(c);
            if width(&line, size) > max_width && line.chars().nth(1).is_some() {
                line.pop();
                lines.push(core::mem::replace(&mut line, c.to_string()));
            }
        }
        if lines.len() > max_lines {
            break;
        }
    }
    if !line.is_empty() {
        lines.push(line);
    }
    if lines.len() > max_lines {
        lines.truncate(max_lines);
        if let Some(last) = lines.last_mut() {
            while width(last, size) > max_width - width("…", size) && last.pop().is_some() {}
            last.push('…');
        }
    }
    lines
}

/// Formats a number with thousands separators.
#[must_use]
pub fn grouped(number: u128) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a byte count, such as `91 B` or `12.3 kB`.
#[must_use]
pub fn byte_size(bytes: usize) -> String {
    let bytes = bytes as u128;
    match bytes {
        0..10_000 => format!("{} B", grouped(bytes)),
        10_000..10_000_000 => format!("{} kB", (bytes / 100) as f64 / 10.0),
        _ => format!("{} MB", grouped(bytes / 1_000_000)),
    }
}

/// Formats a count with a singular or plural noun, such as `1 frame` or `2 frames`.
#[must_use]
pub fn count(number: usize, noun: &str) -> String {
    format!(
        "{} {noun}{}",
        grouped(number as u128),
        if number == 1 { "" } else { "s" }
    )
}

/// Formats a duration rounded to three significant digits, or to whole seconds from one minute.
#[must_use]
pub fn rounded_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    let unit = match nanos {
        0..1_000 => 1,
        1_000..60_000_000_000 => 10_u128.pow(nanos.ilog10() - 2),
        _ => 1_000_000_000,
    };
    let rounded = u64::try_from((nanos + unit / 2) / unit * unit).unwrap_or(u64::MAX);
    format!("{:?}", Duration::from_nanos(rounded))
}
