//! A community's rules as arguments.

use interbot::api::Rules;

use crate::error::{Result, invalid};

/// The rules that `create --rule` and `propose amend` accept.
pub(crate) const RULES_HELP: &str = "\
Rules:
  voting-period=7d       how long a proposal stays open
  threshold=66           the percentage of all voters that passes it at once, or `none`
  min-yes=auto           the yes votes that it needs at the deadline: a number, `auto` or `all`
  fault-model=byzantine  whether voters may be malicious, or only `crash`
  min-available=1        the number of voters that must be online for any decision
  remove-non-voters=no   whether a voter that ignores a proposal is removed
  max-entries, max-bytes each member's share of the store
  protocol-version=1     what all bots must implement; raise it only after they are upgraded
  preset=default         sets several rules: `default`, `simple-majority` or `fixed-threshold`";

/// Applies assignments of the form `NAME=VALUE` to `rules`, in order.
pub(crate) fn apply_rules(mut rules: Rules, assignments: &[String]) -> Result<Rules> {
    for assignment in assignments {
        let (name, value) = assignment.split_once('=').ok_or_else(|| {
            invalid(format_args!("`{assignment}` is not a rule"))
                .with_hint("write NAME=VALUE, such as voting-period=3d")
        })?;
        rules.set(name, value)?;
    }
    Ok(rules)
}
