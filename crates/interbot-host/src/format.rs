//! Formats times and durations for people.

use std::time::Duration;

use interbot::UnixMillis;
use jiff::fmt::friendly::{Designator, Spacing, SpanPrinter};
use jiff::{RoundMode, Span, SpanRound, Timestamp, Unit};

/// Longer durations are shown as this many seconds, about 1,000 years.
const MAX_SECONDS: u64 = 365_000 * 86_400;

/// Formats `time` in UTC as in RFC 3339, truncated to seconds, such as `2025-01-01T00:00:00Z`.
///
/// Times after the year 9999 are shown as the last representable second.
#[must_use]
pub fn format_time(time: UnixMillis) -> String {
    let timestamp = i64::try_from(time.0 / 1_000)
        .ok()
        .and_then(|seconds| Timestamp::from_second(seconds).ok())
        .unwrap_or(Timestamp::MAX);
    format!("{timestamp:.0}")
}

/// Formats `duration` by its two largest units, such as `6 d 23 h`. Rounds up to whole seconds.
#[must_use]
pub fn format_duration(duration: Duration) -> String {
    let seconds = duration
        .as_secs()
        .saturating_add(u64::from(duration.subsec_nanos() > 0));
    let smallest = match seconds {
        0..3_600 => Unit::Second,
        3_600..86_400 => Unit::Minute,
        _ => Unit::Hour,
    };
    print(seconds, smallest)
}

/// Formats `duration` by its largest unit, such as `3 h`. Rounds down.
#[must_use]
pub fn format_duration_briefly(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let smallest = match seconds {
        0..60 => Unit::Second,
        60..3_600 => Unit::Minute,
        3_600..86_400 => Unit::Hour,
        _ => Unit::Day,
    };
    print(seconds, smallest)
}

/// Parses a whole number of days, hours, minutes or seconds, such as `7d`, `12h`, `10m` or `60s`.
///
/// # Errors
///
/// Returns a message for the owner if `text` has another form, or exceeds 2^64 seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)]
        .into_iter()
        .find_map(|(symbol, seconds)| {
            text.strip_suffix(symbol)?
                .parse::<u64>()
                .ok()?
                .checked_mul(seconds)
        })
        .map(Duration::from_secs)
        .ok_or_else(|| {
            format!("`{text}` is not a duration; type a number and d, h, m or s, such as 7d")
        })
}

fn print(seconds: u64, smallest: Unit) -> String {
    let rounding = SpanRound::new()
        .largest(Unit::Day)
        .smallest(smallest)
        .mode(RoundMode::Trunc)
        .days_are_24_hours();
    let span = Span::new()
        .seconds(seconds.min(MAX_SECONDS).cast_signed())
        .round(rounding)
        .expect("MAX_SECONDS is within the range of a span");
    SpanPrinter::new()
        .designator(Designator::Compact)
        .spacing(Spacing::BetweenUnitsAndDesignators)
        .span_to_string(&span)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_beyond_the_calendar_are_clamped() {
        assert!(format_time(UnixMillis(u64::MAX)).starts_with("9999-12-"));
        assert_eq!(format_duration(Duration::MAX), "365000 d");
        assert_eq!(format_duration_briefly(Duration::MAX), "365000 d");
    }
}
