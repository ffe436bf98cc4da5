//! A community's rules as arguments.

use interbot::api::Rules;

use crate::error::{Result, invalid};

/// Lists the rules that `create --rule` and `propose amend` accept, with their defaults.
pub(crate) fn rules_help() -> String {
    let defaults = Rules::default().values();
    let mut help = String::from("Rules:");
    for (name, value) in defaults.into_iter().chain([("preset", "default".into())]) {
        let (meaning, accepted) = Rules::explain(name).unwrap_or_default();
        let rule = format!("{name}={value}");
        help += &format!("\n  {rule:22} {meaning}:\n  {:22} {accepted}", "");
    }
    help
}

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
