//! The subcommand `doctor`, which looks for the usual causes of trouble.
//!
//! The checks run in the order of cause and effect, and are listed with the failures first. The
//! first line therefore names the problem to solve first.

mod applicants;
mod community;
mod proposals;
mod reachability;
mod relays;

use std::path::Path;

use interbot::api::{Error, ErrorKind, NamedBot};
use serde::Serialize;

pub(crate) use self::community::Facts;
pub(crate) use self::reachability::Reachability;
use crate::error::Result;
use crate::finding::{Finding, Outcome};
use crate::output::{Output, Table, Tone, count, token};
use crate::permissions;
use crate::run::pending_report;

/// A finding, with the name of its check.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Check {
    check: &'static str,
    #[serde(flatten)]
    pub(crate) finding: Finding,
}

/// Returns the checks of a running bot. `reachability` is `None` if it is not known yet.
pub(crate) fn diagnose(
    data_dir: &Path,
    facts: &Facts,
    reachability: Option<&Reachability>,
) -> Vec<Check> {
    let report = pending_report(data_dir, &facts.status.community);
    let mut findings = Vec::from_iter(report.map(|report| {
        let message = format_args!("this bot is moving to another community. {report}");
        ("move", Finding::warning(message))
    }));
    findings.extend(facts.findings(reachability.and_then(Reachability::proxy)));
    findings.extend(reachability.into_iter().flat_map(|one| one.findings(facts)));
    in_order(data_dir, findings)
}

/// Adds the check of the permissions, and puts failures first. The sort is stable, so causes stay
/// ahead of their effects.
fn in_order(data_dir: &Path, mut findings: Vec<(&'static str, Finding)>) -> Vec<Check> {
    findings.push(("permissions", permissions::check(data_dir)));
    findings.sort_by_key(|(_, finding)| finding.outcome);
    let check = |(check, finding)| Check { check, finding };
    findings.into_iter().map(check).collect()
}

/// Names `bot` in a finding. A name with the punctuation of a message is quoted, so that it cannot
/// pass for a command or for a part of the sentence.
fn mention(bot: &NamedBot) -> String {
    match bot.name.contains(['`', '"', '(', ')', '.', ';']) {
        true => format!("{:?}", bot.name),
        false => bot.to_string(),
    }
}

/// Prints the result of each check. Fails if any check has failed; warnings do not count.
pub(crate) async fn run(data_dir: &Path, output: Output) -> Result<()> {
    let checks = match crate::session::connect(data_dir).await {
        Ok(client) => {
            output.note("Checking. An address that does not respond can take half a minute.");
            let reachability = Reachability::check(&client).await?;
            let facts = Facts::gather(&client, None).await?;
            diagnose(data_dir, &facts, Some(&reachability))
        }
        Err(error) => {
            // A bot that is not running is a finding, but a directory without a bot is an error.
            crate::keys::require(data_dir)?;
            let finding = Finding::failed(&error).advise(error.hint.unwrap_or_default());
            in_order(data_dir, vec![("running", finding)])
        }
    };
    output.print(&checks, || table(&checks).to_string())?;

    let is_failure = |check: &&Check| check.finding.outcome == Outcome::Failed;
    match checks.iter().filter(is_failure).count() as u64 {
        0 => Ok(()),
        failed => Err(Error::new(
            ErrorKind::InvalidState,
            format!("{} failed", count(failed, "check", "checks")),
        )),
    }
}

pub(crate) fn table(checks: &[Check]) -> Table {
    let mut rows = Vec::new();
    for Check { check, finding } in checks {
        let tone = match finding.outcome {
            Outcome::Ok => Tone::Good,
            Outcome::Warning => Tone::Warning,
            Outcome::Failed => Tone::Bad,
        };
        let outcome = tone.cell(token(&finding.outcome));
        rows.push(vec![outcome, check.into(), (&finding.message).into()]);
        if let Some(advice) = &finding.advice {
            rows.push(vec!["".into(), "".into(), format!("-> {advice}").into()]);
        }
    }
    Table::new(&[], "", rows)
}
