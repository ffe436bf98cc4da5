//! The state of a bot, formatted for display.

use interbot::api::{self, JoinRequest, NamespaceInfo, ProposalId};
use interbot_host::control::Client;
use serde::Serialize;

use crate::error::Result;
use crate::output::{Cell, Table, escape, id_prefix, label, views};

/// Maximum number of closed proposals that are shown.
const MAX_CLOSED_PROPOSALS: usize = 50;

/// Everything that a dashboard shows without being asked. All text is safe to display.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Snapshot {
    /// The bot's name and short id.
    pub(super) title: String,
    /// The reason why the snapshot is out of date, or `None` if it is current.
    pub(super) problem: Option<Cell>,
    pub(super) status: Table,
    pub(super) members: Table,
    pub(super) peers: Table,
    /// The open proposals, and then the latest closed ones. Each part starts with the newest.
    pub(super) proposals: Table,
    /// The details of each row of `proposals`.
    pub(super) proposal_details: Vec<ProposalDetails>,
    pub(super) requests: Table,
    /// The source of each row of `requests`. Its text is not escaped.
    pub(super) request_details: Vec<JoinRequest>,
    pub(super) namespaces: Table,
    /// The source of each row of `namespaces`.
    pub(super) namespace_details: Vec<NamespaceInfo>,
    /// The events since the dashboard started, newest first.
    pub(super) events: Table,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct ProposalDetails {
    /// The full id, so that a vote applies only to the proposal that was shown (M-50).
    pub(super) id: ProposalId,
    pub(super) is_open: bool,
    pub(super) can_vote: bool,
    pub(super) table: Table,
}

impl Snapshot {
    /// Replaces everything except the events with the bot's current state.
    pub(super) async fn refresh(&mut self, client: &Client) -> Result<()> {
        let status = client.request(api::GetStatus {}).await?;
        let members = client.request(api::ListMembers {}).await?;
        let peers = client.request(api::ListPeers {}).await?;
        let namespaces = client.request(api::ListNamespaces {}).await?;
        // These fail on a bot without a ledger.
        let health = client.request(api::GetHealth {}).await.ok();
        let requests = client
            .request(api::ListJoinRequests {})
            .await
            .unwrap_or_default();
        let mut proposals = client
            .request(api::ListProposals {
                include_closed: true,
            })
            .await
            .unwrap_or_default();

        proposals.reverse();
        proposals.sort_by_key(|proposal| proposal.outcome.is_some());
        let open = proposals.partition_point(|proposal| proposal.outcome.is_none());
        proposals.truncate(open + MAX_CLOSED_PROPOSALS);
        let is_voter = views::is_voter(&status);
        let details = proposals.iter().map(|proposal| ProposalDetails {
            id: proposal.id,
            is_open: proposal.outcome.is_none(),
            can_vote: is_voter && proposal.outcome.is_none(),
            table: views::proposal(proposal),
        });
        *self = Self {
            title: escape(&label(&status.bot)),
            problem: None,
            status: views::status(&status, health.as_ref()),
            members: views::members(&members, status.bot.id, id_prefix),
            peers: views::peers(&peers),
            proposals: views::proposals(&proposals),
            proposal_details: details.collect(),
            requests: views::join_requests(&requests),
            request_details: requests,
            namespaces: views::namespaces(&namespaces),
            namespace_details: namespaces,
            events: std::mem::take(&mut self.events),
        };
        Ok(())
    }
}
