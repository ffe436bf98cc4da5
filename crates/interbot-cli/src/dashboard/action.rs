//! What an owner can do in the dashboard.

use interbot::api::{
    self, Choice, InvitedRole, Json, MemberRole, MergeKind, ProposalId, ProposedChange,
};
use interbot::{BotId, UnixMillis};
use interbot_host::control::Client;
use serde::{Deserialize, Serialize};

use crate::error::{Result, invalid};
use crate::output::{
    Cell, Table, complete_commands, escape, escape_json, is_unsafe, label, now, time, views,
};
use crate::rules::apply_rules;
use crate::verbs::{parse_cutoff, stored_entry};

/// The number of keys on one page of the data browser.
const PAGE_LEN: u32 = 100;

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    /// Reads one page of keys.
    Browse {
        namespace: String,
        kind: MergeKind,
        prefix: String,
        cursor: Option<String>,
    },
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
    Delete {
        namespace: String,
        kind: MergeKind,
        key: String,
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
    Page {
        table: Table,
        /// The key of each row, not escaped.
        keys: Vec<String>,
        /// The author of each row. Counters have none.
        authors: Vec<BotId>,
        /// The expiry of each row. Counters have none.
        expiries: Vec<Cell>,
        /// The cursor of the next page, or `None` if this is the last.
        next: Option<String>,
    },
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
            Self::Browse { .. } | Self::History { .. } | Self::Get { .. }
        )
    }

    /// Sends the action's requests to the bot, and returns the outcome for the page to display.
    pub(super) async fn perform(self, client: &Client) -> Result<Outcome> {
        let receipt = |receipt: api::Receipt| confirmation(&receipt.message);

        Ok(match self {
            Self::Browse {
                namespace,
                kind,
                prefix,
                cursor,
            } => browse(client, namespace, kind, prefix, cursor).await?,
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
            Self::Delete {
                namespace,
                kind,
                key,
            } => {
                let request = api::Delete::new(namespace, key.clone()).with_kind(kind);
                confirmation(&match client.request(request).await? {
                    true => format!("Deleted {key}."),
                    false => format!("There was no value of {key} that this bot can delete."),
                })
            }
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
    let expiry = entry.expires_at.map(|at| format!(", until {}", time(at)));
    let expiry = expiry.unwrap_or_default();
    escape(&format!(
        "{key} already has a value by {author}{expiry}. Saving replaces it. It is now: {value}"
    ))
}

fn deletion_warning(key: &str) -> String {
    escape(&format!(
        "{key} has been deleted or has expired meanwhile. Saving adds it again, without an expiry."
    ))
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
    let (key, _) = stored_entry(namespace, MergeKind::Counter, key, &Json::encode(&amount)?)?;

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

/// Reads one page of a namespace. Counters have a request and a table of their own.
async fn browse(
    client: &Client,
    namespace: String,
    kind: MergeKind,
    prefix: String,
    cursor: Option<String>,
) -> Result<Outcome> {
    if kind == MergeKind::Counter {
        let request = api::ScanCounters::new(namespace)
            .with_prefix(prefix)
            .with_cursor(cursor)
            .with_limit(Some(PAGE_LEN));
        let page = client.request(request).await?;
        return Ok(Outcome::Page {
            table: views::counters(&page.items),
            authors: Vec::new(),
            expiries: Vec::new(),
            keys: page.items.into_iter().map(|entry| entry.key).collect(),
            next: page.next,
        });
    }

    let request = api::Scan::new(namespace)
        .with_kind(kind)
        .with_prefix(prefix)
        .with_cursor(cursor)
        .with_limit(Some(PAGE_LEN));
    let page = client.request(request).await?;
    Ok(Outcome::Page {
        table: views::entries(&page.items),
        authors: page.items.iter().map(|entry| entry.author.id).collect(),
        expiries: page
            .items
            .iter()
            .map(|entry| views::optional_time(entry.expires_at))
            .collect(),
        keys: page.items.into_iter().map(|entry| entry.key).collect(),
        next: page.next,
    })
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
