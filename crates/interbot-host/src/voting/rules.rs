//! The names under which owners read and change a community's rules.

use std::str::FromStr;
use std::time::Duration;

use interbot::membership::{FaultModel, Rules, Thresholds};

use crate::{format_duration, parse_duration};

/// Returns the name and value of each rule, in the form that [`set_rule`] accepts.
#[must_use]
pub fn rule_values(rules: &Rules) -> [(&'static str, String); 8] {
    let fault_model = match rules.fault_model {
        FaultModel::Byzantine => "byzantine",
        FaultModel::Crash => "crash",
    };
    let threshold = rules
        .early_threshold
        .map_or("none".into(), |percent| percent.to_string());
    let min_yes = match rules.min_yes {
        None => "auto".into(),
        Some(u16::MAX) => "all".into(),
        Some(count) => count.to_string(),
    };
    let remove_non_voters = if rules.remove_non_voters { "yes" } else { "no" };
    [
        ("voting-period", exact_duration(rules.voting_period)),
        ("fault-model", fault_model.into()),
        ("threshold", threshold),
        ("min-yes", min_yes),
        ("min-available", rules.min_available.to_string()),
        ("remove-non-voters", remove_non_voters.into()),
        ("max-entries", rules.max_entries.to_string()),
        ("max-bytes", rules.max_bytes.to_string()),
    ]
}

/// Formats `duration` in the largest unit that divides it, such as `36h`.
fn exact_duration(duration: Duration) -> String {
    let millis = duration.as_millis();
    let (unit, symbol) = [
        (86_400_000, "d"),
        (3_600_000, "h"),
        (60_000, "m"),
        (1_000, "s"),
    ]
    .into_iter()
    .find(|(unit, _)| millis.is_multiple_of(*unit))
    .unwrap_or((1, "ms"));
    format!("{}{symbol}", millis / unit)
}

/// Sets the rule with one of the names that [`rule_values`] returns.
///
/// The name `preset` takes `default`, `simple-majority` or `fixed-threshold`, and sets all rules
/// except the voting period and the quota.
///
/// # Errors
///
/// Returns a message for the owner if the name or the value is invalid. `rules` is then unchanged.
pub fn set_rule(rules: &mut Rules, name: &str, value: &str) -> Result<(), String> {
    fn number<T: FromStr>(name: &str, value: &str) -> Result<T, String> {
        value
            .parse()
            .map_err(|_| format!("`{value}` is not a valid number for {name}"))
    }
    let expected = |values: &str| format!("{name} must be {values}, not `{value}`");
    let mut new = *rules;
    match (name, value) {
        ("preset", _) => {
            new = match value {
                "default" => Rules::default(),
                "simple-majority" => Rules::simple_majority(),
                "fixed-threshold" => Rules::fixed_threshold(66, 1),
                _ => return Err(expected("default, simple-majority or fixed-threshold")),
            };
            new.voting_period = rules.voting_period;
            (new.max_entries, new.max_bytes) = (rules.max_entries, rules.max_bytes);
        }
        ("voting-period", _) => new.voting_period = parse_duration(value)?,
        ("fault-model", "byzantine") => new.fault_model = FaultModel::Byzantine,
        ("fault-model", "crash") => new.fault_model = FaultModel::Crash,
        ("fault-model", _) => return Err(expected("byzantine or crash")),
        ("threshold", "none") => new.early_threshold = None,
        ("threshold", _) => new.early_threshold = Some(number(name, value)?),
        ("min-yes", "auto") => new.min_yes = None,
        ("min-yes", "all") => new.min_yes = Some(u16::MAX),
        ("min-yes", _) => new.min_yes = Some(number(name, value)?),
        ("min-available", _) => new.min_available = number(name, value)?,
        ("remove-non-voters", "yes" | "no") => new.remove_non_voters = value == "yes",
        ("remove-non-voters", _) => return Err(expected("yes or no")),
        ("max-entries", _) => new.max_entries = number(name, value)?,
        ("max-bytes", _) => new.max_bytes = number(name, value)?,
        _ => {
            let names = rule_values(rules).map(|(name, _)| name).join(", ");
            return Err(format!(
                "unknown rule `{name}`; the rules are: preset, {names}"
            ));
        }
    }
    new.validate().map_err(|error| error.to_string())?;
    *rules = new;
    Ok(())
}

/// Lists the rules that differ, such as `voting-period 7d -> 3d`.
#[must_use]
pub fn rule_changes(old: &Rules, new: &Rules) -> Vec<String> {
    rule_values(old)
        .into_iter()
        .zip(rule_values(new))
        .filter(|(old, new)| old != new)
        .map(|((name, old), (_, new))| format!("{name} {old} -> {new}"))
        .collect()
}

/// Explains in sentences what `rules` mean for a community with these `thresholds`.
#[must_use]
pub fn describe_rules(rules: &Rules, thresholds: Thresholds) -> Vec<String> {
    let Thresholds {
        voters,
        validators,
        max_faulty,
        quorum,
        ..
    } = thresholds;
    let mut lines = vec![
        describe_thresholds(thresholds, rules.voting_period),
        format!("{quorum} of {validators} validators must be online for any decision."),
        format!("The community tolerates {max_faulty} of {voters} voters being malicious."),
    ];
    if rules.remove_non_voters {
        lines
            .push("A voter that ignores a proposal for its whole voting period is removed.".into());
    }
    lines
}

/// States the votes that a proposal needs if `time_left` remains of its voting period.
pub(super) fn describe_thresholds(thresholds: Thresholds, time_left: Duration) -> String {
    let (min_yes, time_left) = (thresholds.min_yes, format_duration(time_left));
    match thresholds.early_yes {
        Some(early) if early <= min_yes => {
            format!("Passing takes {early} yes within {time_left}.")
        }
        Some(early) => format!(
            "Passing takes {early} yes, or in {time_left} more yes than no and at least {min_yes} \
             yes."
        ),
        None => {
            format!("Passing takes more yes than no in {time_left}, and at least {min_yes} yes.")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_values_reproduce_every_preset() {
        for preset in [
            Rules::simple_majority(),
            Rules::fixed_threshold(75, 5),
            Rules::default(),
        ] {
            let mut rules = Rules::fixed_threshold(90, 9);
            for (name, value) in rule_values(&preset) {
                assert_eq!(set_rule(&mut rules, name, &value), Ok(()));
            }
            assert_eq!(rules, preset);
        }
    }

    #[test]
    fn preset_keeps_voting_period_and_quota() {
        let mut rules = Rules::default();
        for (name, value) in [
            ("voting-period", "36h"),
            ("max-bytes", "9"),
            ("preset", "simple-majority"),
        ] {
            assert_eq!(set_rule(&mut rules, name, value), Ok(()));
        }
        assert_eq!(
            rule_changes(&Rules::simple_majority(), &rules),
            ["voting-period 7d -> 36h", "max-bytes 268435456 -> 9"]
        );
    }

    #[test]
    fn invalid_value_leaves_rules_unchanged() {
        for (name, value) in [
            ("threshold", "50"),
            ("min-yes", "0"),
            ("voting-period", "0s"),
            ("colour", "red"),
        ] {
            let mut rules = Rules::default();
            assert!(set_rule(&mut rules, name, value).is_err(), "{name}={value}");
            assert_eq!(rules, Rules::default());
        }
    }
}
