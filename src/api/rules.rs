//! The names under which owners read and change a community's rules.

use alloc::format;
use alloc::string::{String, ToString};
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

    /// Returns two phrases for an owner: what the rule `name` means, and which values
    /// [`set`](Self::set) accepts for it. Returns `None` if there is no such rule.
    #[must_use]
    pub fn explain(name: &str) -> Option<(&'static str, &'static str)> {
        Some(match name {
            "voting-period" => (
                "how long a proposal stays open",
                "a duration from 1s to 366d, such as 12h",
            ),
            "fault-model" => (
                "whether voters may be malicious, or only fail",
                "byzantine or crash",
            ),
            "threshold" => (
                "the share of all voters that passes a proposal at once; with none, each proposal \
                 stays open for its whole period",
                "a whole percentage from 51 to 100, or none",
            ),
            "min-yes" => (
                "the yes votes that a proposal needs at its deadline; auto is one more than the \
                 tolerated number of malicious voters, and at least 2 with several voters",
                "a number from 1 to 65535, all or auto",
            ),
            "min-available" => (
                "a lower limit on the voters that must be online; any decision also needs a majority \
                 of all voters, or about two thirds if they may be malicious",
                "a number from 1 to 100",
            ),
            "remove-non-voters" => (
                "whether a voter that ignores a proposal is removed",
                "yes or no",
            ),
            "max-entries" => (
                "how many entries each member may store",
                "a number of at least 1, in digits",
            ),
            "max-bytes" => (
                "how much data each member may store",
                "a number of bytes of at least 1, in digits",
            ),
            "protocol-version" => (
                "what all bots must implement, so upgrade them before you raise it",
                "a number from the present version to 65535",
            ),
            "preset" => (
                "several rules at once",
                "default, simple-majority or fixed-threshold",
            ),
            _ => return None,
        })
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
        let invalid = |message| Error::new(ErrorKind::InvalidArgument, message);
        let Some((_, accepted)) = Self::explain(name) else {
            let names = self.values().map(|(name, _)| name).join(", ");
            let error = invalid(format!("unknown rule `{name}`"));
            return Err(error.with_hint(format!("the rules are: preset, {names}")));
        };

        let new = self.with(name, value).filter(|new| new.validate().is_ok());
        *self = new.ok_or_else(|| invalid(format!("{name} must be {accepted}, not `{value}`")))?;
        Ok(())
    }

    /// Returns these rules with one changed, or `None` if `value` does not have that rule's form.
    fn with(mut self, name: &str, value: &str) -> Option<Self> {
        match (name, value) {
            ("preset", _) => {
                let preset = match value {
                    "default" => Self::default(),
                    "simple-majority" => Self::simple_majority(),
                    // 66 % of all voters must approve, and at least one voter must be online.
                    "fixed-threshold" => Self::fixed_threshold(66, 1),
                    _ => return None,
                };
                // A preset says only how votes are decided, so keep the other rules.
                self = Self {
                    voting_period: self.voting_period,
                    protocol_version: self.protocol_version,
                    max_entries: self.max_entries,
                    max_bytes: self.max_bytes,
                    ..preset
                };
            }
            ("voting-period", _) => self.voting_period = parse_duration(value)?,
            ("fault-model", "byzantine") => self.fault_model = FaultModel::Byzantine,
            ("fault-model", "crash") => self.fault_model = FaultModel::Crash,
            ("threshold", "none") => self.early_threshold = None,
            ("threshold", _) => {
                let percent = value.strip_suffix('%').map_or(value, str::trim_end);
                self.early_threshold = Some(percent.parse().ok()?);
            }
            ("min-yes", "auto") => self.min_yes = None,
            // The number is capped at the number of voters, so the greatest one means all.
            ("min-yes", "all") => self.min_yes = Some(u16::MAX),
            ("min-yes", _) => self.min_yes = Some(value.parse().ok()?),
            ("min-available", _) => self.min_available = value.parse().ok()?,
            ("remove-non-voters", "yes" | "no") => self.remove_non_voters = value == "yes",
            ("max-entries", _) => self.max_entries = value.parse().ok()?,
            ("max-bytes", _) => self.max_bytes = value.parse().ok()?,
            ("protocol-version", _) => self.protocol_version = value.parse().ok()?,
            _ => return None,
        }
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_the_accepted_values() {
        let mut rules = Rules::default();
        rules.set("threshold", "75%").unwrap();
        for value in ["50", "300", "66.6", "most"] {
            let error = rules.set("threshold", value).unwrap_err();
            assert!(error.message.contains("51 to 100"), "{error}");
        }
        assert_eq!(rules.early_threshold, Some(75));
    }
}
