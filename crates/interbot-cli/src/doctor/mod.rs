//! The subcommand `doctor`, which looks for the usual causes of trouble.

pub(crate) mod reachability;
pub(crate) mod relays;

use std::path::Path;

use interbot::api::{self, Error, ErrorKind, LinkState, Status, SyncPhase};
use interbot_host::control::Client;
use serde::Serialize;

use self::reachability::Reachability;
use crate::error::Result;
use crate::output::{Output, Table, Tone, count, duration, token, views};

/// The clock offset in seconds from which the clock counts as wrong.
const MAX_CLOCK_OFFSET: u64 = 60;
/// How long a sign of a second process counts, in milliseconds. Signs recur while it runs (H-8).
const DUPLICATE_MS: u64 = 11 * 60 * 1_000;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Ok,
    Warning,
    Failed,
}

/// The result of one check, with a message that says what to do if it is not `Ok`.
type Finding = (Outcome, String);

#[derive(Serialize)]
struct Check {
    check: &'static str,
    outcome: Outcome,
    message: String,
}

/// Prints the result of each check. Fails if any check has failed; warnings do not count.
pub(crate) async fn run(data_dir: &Path, output: Output) -> Result<()> {
    let client = crate::session::connect(data_dir).await;
    if client.is_err() {
        crate::keys::require(data_dir)?;
    }
    let mut findings = vec![("permissions", permissions(data_dir))];
    match client {
        Ok(client) => {
            output.note("Checking. An address that does not respond can take half a minute.");
            findings.extend(check_running(&client).await?);
        }
        Err(error) => {
            let message = format!("{error}; {}", error.hint.as_deref().unwrap_or_default());
            findings.push(("running", (Outcome::Failed, message)));
        }
    }
    let checks: Vec<Check> = findings
        .into_iter()
        .map(|(check, (outcome, message))| Check {
            check,
            outcome,
            message,
        })
        .collect();
    let row = |check: &Check| {
        let tone = match check.outcome {
            Outcome::Ok => Tone::Good,
            Outcome::Warning => Tone::Warning,
            Outcome::Failed => Tone::Bad,
        };
        vec![
            tone.cell(token(&check.outcome)),
            check.check.into(),
            check.message.as_str().into(),
        ]
    };
    output.print(&checks, || {
        Table::new(&[], "", checks.iter().map(row)).to_string()
    })?;
    match checks
        .iter()
        .filter(|check| check.outcome == Outcome::Failed)
        .count() as u64
    {
        0 => Ok(()),
        failed => Err(Error::new(
            ErrorKind::InvalidState,
            format!("{} failed", count(failed, "check", "checks")),
        )),
    }
}

async fn check_running(client: &Client) -> Result<Vec<(&'static str, Finding)>> {
    let status = client.request(api::GetStatus {}).await?;
    let peers = client.request(api::ListPeers {}).await?;
    let inbound = peers
        .iter()
        .filter(|peer| !peer.is_outbound && peer.state == LinkState::Open);
    let reachability = Reachability::check(client).await?;
    let mut findings = vec![("membership", membership(&status))];
    if let Some(age_ms) = status.duplicate_seen_ms.filter(|age| *age < DUPLICATE_MS) {
        // The status does not tell proof from a member's claim, but the warning does.
        let message = format!(
            "another process may be running with this bot's key: the latest sign was {} ago. If \
             the warning in the log names a member, this is only that member's report. If the \
             data directory was copied, stop one of the two bots, and run this again in a quarter \
             of an hour",
            duration(age_ms)
        );
        findings.push(("identity", (Outcome::Failed, message)));
        // The members refuse a second process, so the other checks would give false advice.
        if status.links == 0 {
            return Ok(findings);
        }
    }
    findings.extend(reachability.findings(inbound.count() as u64));
    findings.extend([
        ("links", links(&status)),
        ("clock", clock(status.clock_offset_s)),
        ("data", data(&status)),
        ("quota", quota(&status.quota)),
    ]);
    // A bot without a ledger has no health report.
    if let Ok(health) = client.request(api::GetHealth {}).await {
        let outcome = match health.can_decide {
            false => Outcome::Failed,
            true if health.unreachable.is_empty() && health.diverged.is_empty() => Outcome::Ok,
            true => Outcome::Warning,
        };
        findings.push(("quorum", (outcome, health.summary)));
    }
    Ok(findings)
}

/// Returns a message if other users can open the key in `dir` or replace it.
pub(crate) fn permission_problem(dir: &Path) -> Option<String> {
    let (outcome, message) = permissions(dir);
    (outcome == Outcome::Failed).then_some(message)
}

#[cfg(unix)]
fn permissions(dir: &Path) -> Finding {
    use std::os::unix::fs::MetadataExt;

    /// Returns a file below `dir` that does not belong to `owner`.
    fn find_foreign(dir: &Path, owner: u32) -> std::io::Result<Option<std::path::PathBuf>> {
        for entry in dir.read_dir()? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.uid() != owner {
                return Ok(Some(entry.path()));
            } else if metadata.is_dir()
                && let Some(file) = find_foreign(&entry.path(), owner)?
            {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    let (key, shown) = (crate::keys::path(dir), dir.display());
    let check = || {
        let metadata = dir.metadata()?;
        let owner = metadata.uid();
        std::io::Result::Ok(if key.exists() && key.metadata()?.mode() & 0o077 != 0 {
            (
                Outcome::Failed,
                format!(
                    "other users may open the key; run `chmod 600 {}`",
                    key.display()
                ),
            )
        } else if metadata.mode() & 0o022 != 0 {
            (
                Outcome::Failed,
                format!("other users may replace the bot's files; run `chmod 700 {shown}`"),
            )
        } else if let Some(file) = find_foreign(dir, owner)? {
            (
                Outcome::Warning,
                format!(
                    "{} belongs to another user; run `chown -R {owner} {shown}`",
                    file.display()
                ),
            )
        } else {
            (Outcome::Ok, "only the owner can open the key".into())
        })
    };
    check().unwrap_or_else(|error| (Outcome::Failed, format!("cannot inspect {shown}: {error}")))
}

#[cfg(not(unix))]
fn permissions(_: &Path) -> Finding {
    (
        Outcome::Warning,
        "not checked on this system; keep the data directory private".into(),
    )
}

fn membership(status: &Status) -> Finding {
    let cell = views::membership(status);
    let outcome = match cell.tone {
        Tone::Bad => Outcome::Failed,
        Tone::Warning => Outcome::Warning,
        _ => Outcome::Ok,
    };
    (outcome, cell.text)
}

fn links(status: &Status) -> Finding {
    let Status {
        links,
        members,
        online_members,
        ..
    } = *status;
    if links == 0 && members != 1 {
        let advice = "if a member has moved, run `interbot connect MEMBER HOST:PORT`";
        return (Outcome::Failed, format!("no member is reachable; {advice}"));
    }
    (
        Outcome::Ok,
        format!(
            "{}; {online_members} of {members} members online",
            count(links, "link", "links")
        ),
    )
}

fn clock(offset_s: Option<i64>) -> Finding {
    match offset_s {
        Some(offset) if offset.unsigned_abs() >= MAX_CLOCK_OFFSET => {
            let direction = if offset > 0 { "ahead of" } else { "behind" };
            let seconds = offset.unsigned_abs();
            (
                Outcome::Failed,
                format!(
                    "{seconds} s {direction} the other members; enable time synchronisation (NTP)"
                ),
            )
        }
        Some(_) => (Outcome::Ok, "agrees with the other members".into()),
        None => (
            Outcome::Ok,
            "no difference from the other members is known".into(),
        ),
    }
}

fn data(status: &Status) -> Finding {
    let data = &status.data;
    let is_complete =
        data.phase == SyncPhase::Synchronised || (status.is_member && status.members == 1);
    let outcome = if is_complete {
        Outcome::Ok
    } else {
        Outcome::Warning
    };
    (
        outcome,
        format!(
            "{}, {}",
            count(data.entries, "entry", "entries"),
            token(&data.phase)
        ),
    )
}

fn quota(quota: &api::QuotaStatus) -> Finding {
    let Some(warning) = &quota.warning else {
        let message = format!(
            "{} of {} entries and {} of {} bytes are used",
            quota.entries, quota.max_entries, quota.bytes, quota.max_bytes
        );
        return (Outcome::Ok, message);
    };
    let is_full = quota.entries >= quota.max_entries || quota.bytes >= quota.max_bytes;
    let outcome = if is_full {
        Outcome::Failed
    } else {
        Outcome::Warning
    };
    (outcome, warning.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_offset_of_a_minute_fails() {
        assert!(clock(Some(-59)).0 == Outcome::Ok);
        let (outcome, message) = clock(Some(-60));
        assert!(
            outcome == Outcome::Failed && message.starts_with("60 s behind"),
            "{message}"
        );
    }
}
