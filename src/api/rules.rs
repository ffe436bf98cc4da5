//! The names under which owners read and change a community's rules.

use alloc::format;
use alloc::string::{String, ToString};
use core::str::FromStr;
use core::time::Duration;

use super::{Error, ErrorKind, FaultModel, Rules};

/// The units of durations, each with its length in milliseconds.
const UNITS: [(u64, &str); 5] = [
    (86_400_000, "d"),
    (3_600_000, "h"),
    (60_000, "m"),
    (1_000, "s"),
    (1, "ms"),
];

/// Formats `duration` in the largest unit that divides it, such as `36h`.
pub(super) fn format_duration(duration: Duration) -> String {
    let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let unit = UNITS
        .into_iter()
        .find(|(unit, _)| millis.is_multiple_of(*unit));
    unit.map(|(unit, symbol)| format!("{}{symbol}", millis / unit))
        .unwrap_or_default()
}

fn parse_duration(text: &str) -> Option<Duration> {
    let parse = |(unit, symbol)| {
        text.strip_suffix(symbol)?
            .parse::<u64>()
            .ok()?
            .checked_mul(unit)
    };
    UNITS.into_iter().find_map(parse).map(Duration::from_millis)
}

impl Rules {
    /// Returns the name and value of each rule, in the form that [`set`](Self::set) accepts.
    #[must_use]
    pub fn values(&self) -> [(&'static str, String); 9] {
        let fault_model = match self.fault_model {
            FaultModel::Byzantine => "byzantine",
            FaultModel::Crash => "crash",
        };
        let threshold = match self.early_threshold {
            None => "none".into(),
            Some(percent) => percent.to_string(),
        };
        let min_yes = match self.min_yes {
            None => "auto".into(),
            Some(u16::MAX) => "all".into(),
            Some(count) => count.to_string(),
        };
        let remove_non_voters = if self.remove_non_voters { "yes" } else { "no" };

        [
            ("voting-period", format_duration(self.voting_period)),
            ("fault-model", fault_model.into()),
            ("threshold", threshold),
            ("min-yes", min_yes),
            ("min-available", self.min_available.to_string()),
            ("remove-non-voters", remove_non_voters.into()),
            ("max-entries", self.max_entries.to_string()),
            ("max-bytes", self.max_bytes.to_string()),
            ("protocol-version", self.protocol_version.to_string()),
        ]
    }

    /// Sets a rule by one of the names that [`values`](Self::values) returns.
    ///
    /// The name `preset` takes `default`, `simple-majority` or `fixed-threshold`, and sets all
    /// rules except the voting period, the quota and the protocol version.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidArgument`], and changes nothing, if the name or value is
    /// invalid.
    ///
    /// # Examples
    ///
    /// ```
    /// let mut rules = interbot::api::Rules::default();
    /// rules.set("voting-period", "36h")?;
    /// assert_eq!(rules.voting_period.as_secs(), 36 * 60 * 60);
    /// # Ok::<(), interbot::api::Error>(())
    /// ```
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        fn number<T: FromStr>(value: &str) -> Result<T, &'static str> {
            value.parse().map_err(|_| "a number within its range")
        }
        let invalid = |message| Error::new(ErrorKind::InvalidArgument, message);
        let expected = |values| invalid(format!("{name} must be {values}, not `{value}`"));

        // Change a copy, so that an error leaves the rules as they were.
        let mut new = *self;
        match (name, value) {
            ("preset", _) => {
                new = match value {
                    "default" => Self::default(),
                    "simple-majority" => Self::simple_majority(),
                    // 66 % of all voters must approve, and at least one voter must be online.
                    "fixed-threshold" => Self::fixed_threshold(66, 1),
                    _ => return Err(expected("default, simple-majority or fixed-threshold")),
                };
                // A preset says only how votes are decided, so keep the other rules.
                new.voting_period = self.voting_period;
                new.protocol_version = self.protocol_version;
                new.max_entries = self.max_entries;
                new.max_bytes = self.max_bytes;
            }
            ("voting-period", _) => {
                new.voting_period = parse_duration(value)
                    .ok_or_else(|| expected("a duration such as 7d or 12h"))?;
            }
            ("fault-model", "byzantine") => new.fault_model = FaultModel::Byzantine,
            ("fault-model", "crash") => new.fault_model = FaultModel::Crash,
            ("fault-model", _) => return Err(expected("byzantine or crash")),
            ("threshold", "none") => new.early_threshold = None,
            ("threshold", _) => new.early_threshold = Some(number(value).map_err(expected)?),
            ("min-yes", "auto") => new.min_yes = None,
            // The number is capped at the number of voters, so the greatest one means all.
            ("min-yes", "all") => new.min_yes = Some(u16::MAX),
            ("min-yes", _) => new.min_yes = Some(number(value).map_err(expected)?),
            ("min-available", _) => new.min_available = number(value).map_err(expected)?,
            ("remove-non-voters", "yes" | "no") => new.remove_non_voters = value == "yes",
            ("remove-non-voters", _) => return Err(expected("yes or no")),
            ("max-entries", _) => new.max_entries = number(value).map_err(expected)?,
            ("max-bytes", _) => new.max_bytes = number(value).map_err(expected)?,
            ("protocol-version", _) => new.protocol_version = number(value).map_err(expected)?,
            _ => {
                let names = self.values().map(|(name, _)| name).join(", ");
                let error = invalid(format!("unknown rule `{name}`"));
                return Err(error.with_hint(format!("the rules are: preset, {names}")));
            }
        }

        new.validate().map_err(|error| invalid(error.to_string()))?;
        *self = new;
        Ok(())
    }
}
