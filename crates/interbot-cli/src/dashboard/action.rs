//! What an owner can do in a dashboard.

use interbot::BotId;
use interbot::api::{self, Choice, InvitedRole, MemberRole, MergeKind, ProposalId, ProposedChange};
use interbot_host::control::Client;
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::output::{Table, escape, time, views};

/// The number of keys on one page of the data browser.
const PAGE_LEN: u32 = 100;

#[derive(Clone, Debug, PartialEq, Deserialize)]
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
    /// Proposes the applicant of a join request.
    Admit {
        bot: BotId,
        role: MemberRole,
    },
}

#[derive(Clone, Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Outcome {
    Page {
        table: Table,
        /// The key of each row, not escaped. Empty for counters, which have no history.
        keys: Vec<String>,
        /// The cursor of the next page, or `None` if this is the last.
        next: Option<String>,
    },
    History {
        table: Table,
    },
    Receipt {
        message: String,
    },
    Invitation {
        invitation: String,
        message: String,
    },
}

impl Action {
    /// Returns `true` if the action changes nothing.
    pub(super) const fn is_read(&self) -> bool {
        matches!(self, Self::Browse { .. } | Self::History { .. })
    }

    pub(super) async fn perform(self, client: &Client) -> Result<Outcome> {
        let limit = Some(PAGE_LEN);
        let receipt = |receipt: api::Receipt| Outcome::Receipt {
            message: escape(&receipt.message),
        };
        Ok(match self {
            Self::Browse {
                namespace,
                kind: MergeKind::Counter,
                prefix,
                cursor,
            } => {
                let page = client
                    .request(api::ScanCounters {
                        namespace,
                        prefix,
                        cursor,
                        limit,
                    })
                    .await?;
                Outcome::Page {
                    table: views::counters(&page.items),
                    keys: Vec::new(),
                    next: page.next,
                }
            }
            Self::Browse {
                namespace,
                kind,
                prefix,
                cursor,
            } => {
                let request = api::Scan {
                    namespace,
                    kind,
                    prefix,
                    cursor,
                    limit,
                };
                let page = client.request(request).await?;
                let table = views::entries(&page.items);
                let keys = page.items.into_iter().map(|entry| entry.key).collect();
                Outcome::Page {
                    table,
                    keys,
                    next: page.next,
                }
            }
            Self::History {
                namespace,
                kind,
                key,
            } => {
                let revisions = client
                    .request(api::History {
                        namespace,
                        kind,
                        key,
                        author: None,
                    })
                    .await?;
                Outcome::History {
                    table: views::history(&revisions),
                }
            }
            Self::Vote { proposal, choice } => receipt(
                client
                    .request(api::Vote {
                        proposal: proposal.to_string(),
                        choice,
                    })
                    .await?,
            ),
            Self::Admit { bot, role } => {
                let change = ProposedChange::Admit {
                    bot,
                    role,
                    name: String::new(),
                };
                receipt(
                    client
                        .request(api::Propose {
                            change,
                            reason: String::new(),
                        })
                        .await?,
                )
            }
            Self::Invite { role } => {
                let created = client
                    .request(api::Invite {
                        role,
                        lifetime_ms: None,
                    })
                    .await?;
                let mut message = format!(
                    "Send this privately. One bot can join with it, through {}, until {}.",
                    created.addresses.join(", "),
                    time(created.expires_at)
                );
                if let Some(warning) = created.warning {
                    message = format!("{message} Warning: {warning}.");
                }
                Outcome::Invitation {
                    invitation: created.invitation,
                    message,
                }
            }
        })
    }
}
