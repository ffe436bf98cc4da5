//! A community's rules, one by one, as owners read and change them.

use interbot::protocol::ledger::{Numbers, Rules, Silence, Tolerance};

use crate::words;

/// Every rule with its value.
pub(crate) fn fields(rules: &Rules) -> [(&'static str, String); 4] {
    let of =
        |is_first, first: &str, second: &str| if is_first { first } else { second }.to_string();
    [
        ("window", short_span(rules.vote_window_ms)),
        (
            "faults",
            of(rules.faults == Tolerance::Third, "third", "nobody"),
        ),
        (
            "silence",
            of(rules.silence == Silence::Sleeps, "sleeps", "leaves"),
        ),
        ("least", rules.least.to_string()),
    ]
}

/// What they mean for so many voters, in words.
pub(crate) fn explained(
    rules: &Rules,
    Numbers {
        voters,
        faults,
        quorum,
    }: Numbers,
) -> [String; 3] {
    let (window, least) = (words::span(rules.vote_window_ms), rules.least);
    let does = if rules.silence == Silence::Sleeps {
        "sleeps until it is back"
    } else {
        "is out"
    };
    [
        format!(
            "{quorum} yes of {voters} decide a question at once; after {window} more than half of those who answered do"
        ),
        format!(
            "whoever is away for a whole question {does}, unless fewer than {least} voters would be left"
        ),
        match faults {
            0 => "one voter that lies can split the community; that shows".to_string(),
            _ => format!("{faults} of {voters} voters may lie without harm"),
        },
    ]
}

/// As it is typed: in the largest unit that leaves no rest.
fn short_span(millis: u64) -> String {
    let units = [
        (86_400_000, "d"),
        (3_600_000, "h"),
        (60_000, "m"),
        (1000, "s"),
    ];
    let whole = units
        .into_iter()
        .find(|(unit, _)| millis.is_multiple_of(*unit));
    whole.map_or_else(
        || format!("{millis} ms"),
        |(unit, name)| format!("{}{name}", millis / unit),
    )
}

/// Changes one rule by `RULE=VALUE`.
pub(crate) fn set(rules: &mut Rules, change: &str) -> Result<(), String> {
    let (field, value) = change
        .split_once('=')
        .ok_or_else(|| format!("`{change}` changes nothing: write RULE=VALUE"))?;
    let one_of = |allowed: &str| format!("{field} cannot be `{value}`: write {allowed}");
    match (field, value) {
        ("window", _) => *rules = rules.clone().with_vote_window(words::read_span(value)?),
        ("faults", "third") => rules.faults = Tolerance::Third,
        ("faults", "nobody") => rules.faults = Tolerance::Nobody,
        ("faults", _) => return Err(one_of("third or nobody")),
        ("silence", "sleeps") => rules.silence = Silence::Sleeps,
        ("silence", "leaves") => rules.silence = Silence::Leaves,
        ("silence", _) => return Err(one_of("sleeps or leaves")),
        ("least", _) => rules.least = value.parse().map_err(|_| one_of("a number of voters"))?,
        _ => {
            let names = fields(rules)
                .iter()
                .map(|(name, _)| *name)
                .collect::<Vec<_>>()
                .join(", ");
            return Err(format!("there is no rule `{field}`; there are: {names}"));
        }
    }
    rules.check().map_err(|error| error.to_string())
}

/// What other rules change, such as `window 7d -> 10m`.
pub(crate) fn changes(from: &Rules, to: &Rules) -> Vec<String> {
    let pairs = fields(from).into_iter().zip(fields(to));
    pairs
        .filter(|(old, new)| old != new)
        .map(|((name, old), (_, new))| format!("{name} {old} -> {new}"))
        .collect()
}
