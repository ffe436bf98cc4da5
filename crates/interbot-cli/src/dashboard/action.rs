//! What an owner can do in the dashboard.

use interbot::api::{
    self, Choice, InvitedRole, Json, MemberRole, MergeKind, ProposalId, ProposedChange,
};
use interbot::{BotId, UnixMillis};
use interbot_host::control::Client;
use serde::{Deserialize, Serialize};

use super::browse::{Page, Query};
use crate::error::{Result, invalid};
use crate::output::{Table, complete_commands, escape, escape_json, is_unsafe, label, now, views};
use crate::rules::apply_rules;
use crate::verbs::{parse_cutoff, stored_entry};

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    /// Reads one page of keys.
    Browse(Query),
    History {
        namespace: String,
        kind: MergeKind,
        key: String,
    },
    Vote {
        proposal: ProposalId,
        choice: Choice,
    },
    Invite {
        role: InvitedRole,
    },
    Revoke {
        invitation: String,
    },
    /// Makes a proposal, unless there is a warning about it that is not in `seen`.
    Propose {
        change: Change,
        reason: String,
        #[serde(default)]
        seen: Vec<String>,
    },
    Withdraw {
        proposal: ProposalId,
    },
    /// Reads a value for editing. In a per-author namespace, it is this bot's own.
    Get {
        namespace: String,
        kind: MergeKind,
        key: String,
    },
    Put {
        namespace: String,
        kind: MergeKind,
        key: String,
        /// A string or, if `is_json` is `true`, JSON text.
        text: String,
        is_json: bool,
        /// `true` if the owner takes the key to have a value. An edit keeps that value's expiry.
        #[serde(default)]
        is_edit: bool,
        /// A value is replaced, or a deletion undone, only if this has the warning about that.
        seen: Vec<String>,
    },
    /// Reads what a deletion would remove.
    PreviewDeletion {
        namespace: String,
        kind: MergeKind,
        key: String,
    },
    Delete {
        namespace: String,
        kind: MergeKind,
        key: String,
        /// A value is deleted only if this has the warning about it.
        #[serde(default)]
        seen: Vec<String>,
    },
    Increment {
        namespace: String,
        key: String,
        /// An integer as the owner has typed it, because JavaScript would round a large one.
        amount: String,
        /// Given if this may repeat an increment. It must have the warning with the present total.
        seen: Option<Vec<String>>,
    },
}

/// The subject of a proposal. Cutoffs and rules are written as on the command line.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Change {
    Admit {
        bot: BotId,
        role: Option<MemberRole>,
        #[serde(default)]
        name: String,
    },
    SetRole {
        member: String,
        role: MemberRole,
        cutoff: Option<String>,
    },
    Rename {
        member: String,
        name: String,
    },
    Remove {
        member: String,
        cutoff: Option<String>,
    },
    /// Changes only these rules, each given as `NAME=VALUE`.
    Amend {
        rules: Vec<String>,
    },
}

impl Change {
    async fn resolve(self, client: &Client) -> Result<ProposedChange> {
        let parse = |cutoff: Option<String>| {
            let cutoff_at = cutoff.as_deref().map(parse_cutoff);
            cutoff_at.transpose().map_err(invalid)
        };
        Ok(match self {
            Self::Admit { bot, role, name } => ProposedChange::admit(bot, role, name),
            Self::SetRole {
                member,
                role,
                cutoff,
            } => ProposedChange::set_role(member, role, parse(cutoff)?),
            Self::Rename { member, name } => ProposedChange::rename(member, name),
            Self::Remove { member, cutoff } => ProposedChange::remove(member, parse(cutoff)?),
            Self::Amend { rules } => ProposedChange::amend(apply_rules(
                client.request(api::GetRules::new()).await?,
                &rules,
            )?),
        })
    }
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Outcome {
    Page(Page),
    History {
        table: Table,
    },
    /// A value in the form that [`Action::Put`] takes.
    Value {
        text: String,
        is_json: bool,
        expires_at: Option<UnixMillis>,
        /// The warning about replacing this very value, which the owner need not be given.
        seen: Vec<String>,
    },
    Deletable {
        /// The present value or total.
        table: Table,
        /// The warning about deleting this very value, which the owner need not be given.
        seen: Vec<String>,
    },
    Saved {
        /// The key as it is stored, not escaped.
        key: String,
        message: String,
    },
    Receipt {
        message: String,
    },
    /// Nothing was changed. The owner can repeat the action with these warnings as `seen`.
    Warnings {
        warnings: Vec<String>,
    },
    Invitation {
        invitation: String,
        /// The id under which it is listed, or `None` for an invitation to rejoin, which is not.
        id: Option<String>,
        /// A snapshot from before this time need not list the invitation.
        created_at: UnixMillis,
        message: String,
    },
}

impl Action {
    /// Returns `true` if the action changes nothing.
    pub(super) const fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Browse(_)
                | Self::History { .. }
                | Self::Get { .. }
                | Self::PreviewDeletion { .. }
        )
    }

    /// Sends the action's requests to the bot, and returns the outcome for the page to display.
    pub(super) async fn perform(self, client: &Client) -> Result<Outcome> {
        let receipt = |receipt: api::Receipt| confirmation(&receipt.message);

        Ok(match self {
            Self::Browse(query) => Outcome::Page(query.read(client).await?),
            Self::History {
                namespace,
                kind,
                key,
            } => {
                let request = api::History::new(namespace, key).with_kind(kind);
                let revisions = client.request(request).await?;
                Outcome::History {
                    table: views::history(&revisions),
                }
            }

            Self::Vote { proposal, choice } => {
                let request = api::Vote::new(proposal.to_string(), choice);
                receipt(client.request(request).await?)
            }
            Self::Propose {
                change,
                reason,
                seen,
            } => propose(client, change, reason, &seen).await?,
            Self::Withdraw { proposal } => {
                let proposal = proposal.to_string();
                receipt(client.request(api::Withdraw::new(proposal)).await?)
            }

            Self::Get {
                namespace,
                kind,
                key,
            } => {
                let request = api::Get::new(namespace, key).with_kind(kind);
                editable(client.request(request).await?)
            }
            Self::Put {
                namespace,
                kind,
                key,
                text,
                is_json,
                is_edit,
                seen,
            } => {
                // Plain text is stored as a JSON string, even if it looks like a number or an
                // object.
                let value = match is_json {
                    true => Json::parse(&text)?,
                    false => Json::encode(&text)?,
                };
                let message = escape(&format!("Saved {key}."));
                let (key, value) = stored_entry(&namespace, kind, &key, &value)?;

                let request = api::Get::new(&namespace, &key).with_kind(kind);
                let present = client.request(request).await?;
                let warning = match &present {
                    Some(entry) => Some(replacement_warning(entry)),
                    None => is_edit.then(|| deletion_warning(&key)),
                };
                if let Some(warning) = warning.filter(|warning| !seen.contains(warning)) {
                    let warnings = vec![warning];
                    return Ok(Outcome::Warnings { warnings });
                }

                let edited = present.filter(|_| is_edit);
                let request = api::Put::new(namespace, &key, value)
                    .with_kind(kind)
                    .with_expires_at(edited.and_then(|entry| entry.expires_at));
                client.request(request).await?;
                Outcome::Saved { key, message }
            }
            Self::PreviewDeletion {
                namespace,
                kind,
                key,
            } => {
                let (table, warning) = deletable(client, &namespace, kind, &key).await?;
                Outcome::Deletable {
                    table,
                    seen: Vec::from_iter(warning),
                }
            }
            Self::Delete {
                namespace,
                kind,
                key,
                seen,
            } => delete(client, namespace, kind, key, &seen).await?,
            Self::Increment {
                namespace,
                key,
                amount,
                seen,
            } => increment(client, &namespace, &key, &amount, seen).await?,

            Self::Revoke { invitation } => {
                client
                    .request(api::RevokeInvitation::new(invitation))
                    .await?;
                confirmation("The invitation is revoked.")
            }
            Self::Invite { role } => invite(client, role).await?,
        })
    }
}

/// Returns the warning about replacing `entry`. It has the whole value, so that the owner's consent
/// does not extend to a later one.
fn replacement_warning(entry: &api::Entry) -> String {
    let api::Entry { key, value, .. } = entry;
    let author = label(&entry.author);
    let expiry = entry.expires_at.map_or("", |_| ", which will expire");
    escape(&format!(
        "{key} already has a value by {author}{expiry}. Saving replaces it. It is now: {value}"
    ))
}

fn deletion_warning(key: &str) -> String {
    escape(&format!(
        "{key} has been deleted or has expired meanwhile. Saving adds it again, without an expiry."
    ))
}

/// Returns what a deletion would remove, and the warning about that unless there is nothing.
///
/// The warning has the whole value or total, so that consent does not extend to a later one.
async fn deletable(
    client: &Client,
    namespace: &str,
    kind: MergeKind,
    key: &str,
) -> Result<(Table, Option<String>)> {
    let (table, present) = if kind == MergeKind::Counter {
        let total = client.request(api::GetCounter::new(namespace, key)).await?;
        let total = total.to_string();
        let table = Table::properties([("Total", total.as_str().into())]);
        (table, Some(format!("Its total is now {total}.")))
    } else {
        let request = api::Get::new(namespace, key).with_kind(kind);
        let entry = client.request(request).await?;
        let describe =
            |it: &api::Entry| format!("{} has set it to: {}", label(&it.author), it.value);
        (
            views::entries(entry.as_slice()),
            entry.as_ref().map(describe),
        )
    };
    let warn = |present| escape(&format!("{key} has changed meanwhile. {present}"));
    Ok((table, present.map(warn)))
}

/// Deletes `key` if the owner has `seen` its present value, and otherwise returns that.
async fn delete(
    client: &Client,
    namespace: String,
    kind: MergeKind,
    key: String,
    seen: &[String],
) -> Result<Outcome> {
    let (_, warning) = deletable(client, &namespace, kind, &key).await?;
    if let Some(warning) = warning.filter(|warning| !seen.contains(warning)) {
        let warnings = vec![warning];
        return Ok(Outcome::Warnings { warnings });
    }

    let request = api::Delete::new(namespace, &key).with_kind(kind);
    let is_deleted = interbot_chat::delete(client, request).await?;
    Ok(confirmation(&match is_deleted {
        true => format!("Deleted {key}."),
        false => format!("There was no value of {key} that this bot can delete."),
    }))
}

async fn increment(
    client: &Client,
    namespace: &str,
    key: &str,
    amount: &str,
    seen: Option<Vec<String>>,
) -> Result<Outcome> {
    let amount: i64 = amount.trim().parse().map_err(|_| {
        invalid(format_args!(
            "The amount must be a whole number in digits, from {} to {}.",
            i64::MIN,
            i64::MAX
        ))
    })?;
    let (converted, _) = stored_entry(namespace, MergeKind::Counter, key, &Json::encode(&amount)?)?;

    // A listed counter keeps its key, even if the chat would spell it differently.
    let scan = api::ScanCounters::new(namespace)
        .with_prefix(key)
        .with_limit(1);
    let first = client.request(scan).await;
    let is_listed = first.is_ok_and(|page| page.items.iter().any(|it| it.key == key));
    let key = if is_listed { key.into() } else { converted };

    if let Some(seen) = seen {
        let total = client
            .request(api::GetCounter::new(namespace, &key))
            .await?;
        let warning = escape(&format!(
            "{key} is now {total}. Your earlier change may have been made, so add {amount} only if \
             this total lacks it."
        ));
        if !seen.contains(&warning) {
            let warnings = vec![warning];
            return Ok(Outcome::Warnings { warnings });
        }
    }

    let request = api::Increment::new(namespace, &key, amount);
    let total = client.request(request).await?;
    let message = escape(&format!("{key} is now {total}."));
    Ok(Outcome::Saved { key, message })
}

/// Proposes `change` if the owner has `seen` all warnings about it, and otherwise returns them.
async fn propose(
    client: &Client,
    change: Change,
    reason: String,
    seen: &[String],
) -> Result<Outcome> {
    let change = change.resolve(client).await?;

    // `seen` holds the warnings as the page has received them, so they are compared escaped.
    let check = api::CheckProposal::new(change.clone());
    let warnings = client.request(check).await?;
    let warnings: Vec<_> = warnings.iter().map(|text| escape(text)).collect();
    if warnings.iter().any(|warning| !seen.contains(warning)) {
        return Ok(Outcome::Warnings { warnings });
    }

    let request = api::Propose::new(change).with_reason(reason);
    let receipt = client.request(request).await?;
    Ok(confirmation(&receipt.message))
}

async fn invite(client: &Client, role: InvitedRole) -> Result<Outcome> {
    let created = client.request(api::Invite::new().with_role(role)).await?;

    let mut message = complete_commands(&views::invitation_advice(role, created.expires_at));
    if !created.addresses.is_empty() {
        message += &format!(" It leads to {}.", created.addresses.join(", "));
    }
    if let Some(warning) = created.warning {
        message = format!("{message} Warning: {warning}.");
    }
    Ok(Outcome::Invitation {
        invitation: created.invitation,
        id: (role != InvitedRole::Rejoin).then_some(created.id),
        created_at: now(),
        message,
    })
}

fn confirmation(message: &str) -> Outcome {
    Outcome::Receipt {
        message: escape(message),
    }
}

/// Returns a value in the form in which the owner edits it. That is plain text for a string that a
/// text field shows completely and returns unchanged, and JSON for anything else.
fn editable(entry: Option<api::Entry>) -> Outcome {
    let is_plain = |text: &String| text.chars().all(|c| c == '\n' || !is_unsafe(c));
    let (text, is_json) = match entry.as_ref().map(|entry| &entry.value) {
        None => (String::new(), false),
        Some(value) => match value.decode::<String>().ok().filter(is_plain) {
            Some(text) => (text, false),
            None => (escape_json(&value.to_string()), true),
        },
    };
    Outcome::Value {
        text,
        is_json,
        seen: entry.iter().map(replacement_warning).collect(),
        expires_at: entry.and_then(|entry| entry.expires_at),
    }
}
