//! The state of a bot, formatted for display.

use std::cmp::Reverse;
use std::path::Path;

use interbot::api::{
    self, Error, ErrorKind, Event, JoinRequest, Member, MemberStatus, NamespaceInfo,
    OpenInvitation, Presence, Proposal, ProposalId,
};
use interbot::{BotId, UnixMillis};
use interbot_host::control::{Client, PastEvent};
use serde::Serialize;

use crate::doctor::{self, Check, Facts, Reachability};
use crate::error::Result;
use crate::finding::Finding;
use crate::output::{
    Table, Tone, describe_event, escape, id_prefix, label, name_or_id, now, time, views,
};

/// Maximum number of closed proposals that are shown.
const MAX_CLOSED_PROPOSALS: usize = 50;

/// Everything that the dashboard shows without being asked. All text is safe to display.
#[derive(Serialize)]
pub(super) struct Snapshot {
    /// The snapshot is complete up to this time.
    taken_at: UnixMillis,
    /// The bot's name and short id.
    title: String,
    /// The community's description, which may be empty.
    description: String,
    /// The reason why the snapshot is out of date, or `None` if it is current.
    pub(super) problem: Option<Finding>,
    /// The checks of `doctor`, the most urgent first.
    checks: Vec<Check>,
    status: Table,
    #[serde(skip)]
    is_member: bool,
    /// `true` if the bot can propose and vote.
    is_voter: bool,
    /// `true` if one yes vote passes a proposal at once.
    decides_alone: bool,
    /// `true` if the bot can change the shared data.
    is_writer: bool,
    /// `true` if the bot is neither a member nor an applicant, and so learns of no decisions.
    is_outside: bool,
    /// Empty if the bot has no ledger.
    rules: Vec<Rule>,
    members: Table,
    /// The details of each row of `members`.
    member_details: Vec<MemberDetails>,
    peers: Table,
    /// The open proposals, and then the latest closed ones. Each part starts with the newest.
    proposals: Table,
    /// The details of each row of `proposals`.
    proposal_details: Vec<ProposalDetails>,
    /// The source of each row of `proposals`.
    #[serde(skip)]
    pub(super) known: Vec<Proposal>,
    /// The bot's proposals, votes and withdrawals that wait to be committed.
    pending: Vec<String>,
    /// The reason why the bot cannot invite a new member, or `None` if it can.
    invitation_obstacle: Option<&'static str>,
    /// `true` if the bot can invite a member to return.
    can_invite_back: bool,
    /// The one that expires last is the first.
    invitations: Table,
    /// The source of each row of `invitations`. Its text is not escaped.
    invitation_details: Vec<OpenInvitation>,
    requests: Table,
    /// The source of each row of `requests`. Its text is not escaped.
    request_details: Vec<JoinRequest>,
    namespaces: Table,
    /// The source of each row of `namespaces`.
    namespace_details: Vec<NamespaceInfo>,
    /// The bot's recent events, newest first.
    events: Table,
}

#[derive(Serialize)]
struct Rule {
    name: &'static str,
    value: String,
    meaning: &'static str,
    /// The values that it can have, with their unit.
    accepted: &'static str,
}

#[derive(Serialize)]
struct ProposalDetails {
    /// The full id, so that a vote applies only to the proposal that was shown (M-50).
    id: ProposalId,
    is_open: bool,
    can_vote: bool,
    own_vote: Option<api::Choice>,
    can_withdraw: bool,
    table: Table,
}

#[derive(Serialize)]
struct MemberDetails {
    id: BotId,
    /// The member's name, or the start of its id if it has none.
    name: String,
    is_reader: bool,
    route: Route,
}

/// How a member is connected with this bot, which knows only its own links.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Route {
    Local,
    Direct,
    /// The member is online, and other members relay its messages.
    Indirect,
    /// The member is on another branch, and exchanges no data with this bot.
    Diverged,
    Absent,
}

impl Snapshot {
    /// Reads the state of the bot in `data_dir`.
    ///
    /// `reachability` is the result of the bot's latest attempt to dial its own addresses, which
    /// can take a minute and so runs separately. While it is `None`, the checks that need it are
    /// left out. The decisions that are `known` from an earlier snapshot are not read again.
    pub(super) async fn take(
        client: &Client,
        data_dir: &Path,
        reachability: Option<&Reachability>,
        known: Option<Vec<Proposal>>,
    ) -> Result<Self> {
        let taken_at = now();
        let mut facts = Facts::gather(client, known).await?;
        facts.invitations.sort_by_key(|one| Reverse(one.expires_at));
        let namespaces = client.request(api::ListNamespaces::new()).await?;
        // This fails on a bot without a ledger.
        let rules = client.request(api::GetRules::new()).await.ok();
        let checks = doctor::diagnose(data_dir, &facts, reachability);

        // The proposals arrive oldest first. Put the open ones in front, the newest first in each
        // part, and keep only the latest closed ones.
        let mut proposals = facts.proposals;
        proposals.reverse();
        proposals.sort_by_key(|proposal| proposal.outcome.is_some());
        let open = proposals.partition_point(|proposal| proposal.outcome.is_none());
        proposals.truncate(open + MAX_CLOSED_PROPOSALS);

        let status = &facts.status;
        let health = facts.health.as_ref();
        let local = status.bot.id;
        let is_voter = views::is_voter(status);
        let details = proposals.iter().map(|proposal| {
            let is_open = proposal.outcome.is_none();
            ProposalDetails {
                id: proposal.id,
                is_open,
                can_vote: is_voter && is_open,
                own_vote: proposal.own_vote,
                can_withdraw: is_open && proposal.author.id == local,
                table: views::proposal(proposal),
            }
        });

        let members = facts.members.iter();
        let pending = health.iter().flat_map(|health| &health.pending_summaries);
        Ok(Self {
            taken_at,
            title: escape(&label(&status.bot)),
            description: escape(&status.description),
            problem: None,
            checks,
            status: views::status(status, health),
            is_member: status.is_member,
            is_voter,
            decides_alone: health.is_some_and(|health| health.thresholds.early_yes == Some(1)),
            is_writer: status.is_member && !status.is_read_only(),
            is_outside: !status.is_member && status.joining.as_ref().is_none_or(views::has_failed),
            rules: rules
                .iter()
                .flat_map(api::Rules::values)
                .map(rule)
                .collect(),
            members: views::members(&facts.members, status, id_prefix),
            member_details: members.map(|one| member_details(one, status)).collect(),
            peers: views::peers(&facts.peers),
            proposals: views::proposals(&proposals),
            proposal_details: details.collect(),
            known: proposals,
            pending: pending.map(|summary| escape(summary)).collect(),
            invitation_obstacle: invitation_obstacle(status, health),
            can_invite_back: status.is_member && health.is_some(),
            invitations: views::invitations(&facts.invitations),
            invitation_details: facts.invitations,
            requests: views::join_requests(&facts.requests),
            request_details: facts.requests,
            namespaces: views::namespaces(&namespaces),
            namespace_details: namespaces,
            events: events(&facts.events),
        })
    }

    /// Records the `error` that prevents a refresh. `rejection` is the reason for which the bot's
    /// application has failed before, if it has.
    pub(super) fn mark_out_of_date(&mut self, error: &Error, rejection: Option<&str>) {
        // Starting an applicant again would only repeat its failure. A member keeps running.
        let rejection = rejection.filter(|_| !self.is_member && error.kind == ErrorKind::Stopped);
        self.is_outside |= rejection.is_some();

        let finding = Finding::failed(format_args!("Out of date: {error}. Reconnecting."));
        self.problem = Some(match (rejection, &error.hint) {
            (Some(reason), _) => Finding::failed(format_args!(
                "This bot was not admitted, and has stopped. {reason}"
            )),
            (None, Some(hint)) => finding.advise(hint),
            (None, None) => finding,
        });
    }
}

fn rule((name, value): (&'static str, String)) -> Rule {
    let (meaning, accepted) = api::Rules::explain(name).unwrap_or_default();
    Rule {
        name,
        value,
        meaning,
        accepted,
    }
}

fn invitation_obstacle(status: &api::Status, health: Option<&api::Health>) -> Option<&'static str> {
    Some(if status.has_fixed_members {
        "This community has a fixed member list. To add a bot, change that list at every member."
    } else if !status.is_member {
        "This bot cannot invite, because it is not a member."
    } else if status.status == Some(MemberStatus::Reader) {
        "This bot cannot invite a new member, because it is a reader."
    } else if status.leaving.is_some() {
        "This bot cannot invite a new member, because it is leaving."
    } else if status.addresses.is_empty() {
        "This bot cannot invite a new member, because it has no address and only dials."
    } else if !health.is_some_and(|health| health.can_decide) {
        "This bot cannot invite a new member while nothing can be decided."
    } else {
        return None;
    })
}

fn member_details(member: &Member, status: &api::Status) -> MemberDetails {
    let route = match member.presence {
        _ if member.id == status.bot.id => Route::Local,
        _ if views::is_on_other_branch(member, status) => Route::Diverged,
        _ if member.is_linked => Route::Direct,
        Presence::Online => Route::Indirect,
        _ => Route::Absent,
    };
    MemberDetails {
        id: member.id,
        name: escape(&name_or_id(&member.name, &member.id)),
        is_reader: member.status == Some(MemberStatus::Reader),
        route,
    }
}

fn events(events: &[PastEvent]) -> Table {
    let row = |past: &PastEvent| {
        let tone = match past.event {
            Event::Warning(_) => Tone::Warning,
            _ => Tone::Normal,
        };
        let text = tone.cell(describe_event(&past.event)?);
        Some(vec![Tone::Muted.cell(time(past.occurred_at)), text])
    };
    let placeholder = "Nothing has happened since the bot started.";
    Table::new(&[], placeholder, events.iter().filter_map(row))
}
