//! The tables that show the results of requests.

use indicatif::DecimalBytes;
use interbot::api::{
    Branch, Checkpoint, CounterEntry, Entry, Health, InvitedRole, JoinPhase, JoinProgress,
    JoinRequest, LinkState, LogRecord, Member, MemberStatus, MergeKind, NamespaceInfo,
    OpenInvitation, Peer, Presence, Proposal, ProposalOutcome, ProposalSubject, Revision, Status,
    SyncPhase,
};
use interbot::{BotId, UnixMillis};
use interbot_chat::import::is_dated_back;

use super::events::describe_progress;
use super::{
    Cell, Table, Tone, bot_options, complete_commands, count, duration, id_prefix, label, labels,
    name_or_id, now, shell_word, time, token, value_text,
};

/// Shows the state of a bot. `health` is `None` if the bot has no ledger.
pub(crate) fn status(status: &Status, health: Option<&Health>) -> Table {
    let mut members = format!(
        "{} of {} online, {}",
        status.online_members,
        status.members,
        count(status.links, "link", "links")
    );
    let branches = status.other_branches.iter();
    let elsewhere: usize = branches.map(|other| other.members.len()).sum();
    if elsewhere > 0 {
        members += &format!("; {elsewhere} on another branch");
    }

    let data = &status.data;
    // The other phases are no fault: the bot is still synchronising, or has no peer to ask.
    let data_tone = if data.phase == SyncPhase::Synchronised {
        Tone::Good
    } else {
        Tone::Normal
    };
    let entries = format!(
        "{}, {}",
        count(data.entries, "entry", "entries"),
        token(&data.phase)
    );

    let addresses = match &status.addresses[..] {
        [] => "none; this bot only dials".into(),
        addresses => addresses.join(", "),
    };

    // Problems come first, where the owner cannot miss them.
    let others = status.other_branches.iter();
    let upgrade = status.upgrade.iter().map(|upgrade| &upgrade.message);
    let mut rows: Vec<_> = upgrade
        .chain(others.map(|other| &other.message))
        .chain(&status.clock_warning)
        .chain(&status.paused)
        .chain(status.leaving.iter().map(|leaving| &leaving.message))
        .map(|message| ("Problem", problem(message)))
        .collect();

    rows.extend([
        ("Name", or_dash(&status.bot.name)),
        ("Id", status.bot.id.to_string().into()),
        ("Community", status.community.as_str().into()),
        ("Description", or_dash(&status.description)),
    ]);
    rows.extend(status.branch.iter().map(|it| ("Branch", branch(it))));
    rows.extend([
        ("Membership", membership(status)),
        ("Addresses", addresses.into()),
        ("Members", members.into()),
        ("Data", data_tone.cell(entries)),
    ]);
    if let Some(health) = health {
        let summary = &health.summary;
        let voting = match health.can_decide {
            true => Tone::Good.cell(summary),
            false => Tone::Bad.cell(format!(
                "{summary} `interbot doctor{}` has the next step.",
                bot_options()
            )),
        };
        rows.push(("Voting", voting));
    }
    rows.push(("Version", status.version.as_str().into()));
    rows.push(("Uptime", duration(status.uptime_ms).into()));
    Table::properties(rows)
}

/// Returns a cell for a message that may advise a command.
fn problem(message: &str) -> Cell {
    Tone::Bad.cell(complete_commands(message))
}

pub(crate) fn branch(
    Branch {
        id, height, signer, ..
    }: &Branch,
) -> Cell {
    match signer {
        None => format!("{id}, never recovered").into(),
        Some(signer) => format!("{id}, recovered at height {height} by {}", label(signer)).into(),
    }
}

/// Returns the command with which another bot fetches `checkpoint` from this one.
pub(crate) fn follow_command(status: &Status, checkpoint: Checkpoint) -> String {
    match status.addresses.first() {
        Some(address) => {
            let source = shell_word(&format!("{}@{address}", status.bot.id), "ID@HOST:PORT");
            format!("interbot follow {checkpoint} {source}")
        }
        None => format!("interbot follow {checkpoint}"),
    }
}

/// Describes this bot's place in its community. Its commands must not be completed again.
pub(crate) fn membership(status: &Status) -> Cell {
    match &status.joining {
        _ if status.is_member && status.has_fixed_members => "member of a fixed list".into(),
        // A bot that a recovery has omitted is a member of the old branch until its owner confirms.
        Some(joining) if joining.phase == JoinPhase::ConfirmationRequired => {
            Tone::Warning.cell(describe_progress(joining))
        }
        _ if status.is_member => role(status.status),
        Some(joining) if has_failed(joining) => problem(&joining.message),
        Some(joining) => Tone::Warning.cell(describe_progress(joining)),
        None => problem(
            "not a member; to return, get a new invitation, and send ``interbot join INVITATION`` \
             to the bot in a private chat, or give it to `interbot migrate -`",
        ),
    }
}

/// Returns `true` if an application to join cannot succeed in this run of the bot.
pub(crate) const fn has_failed(progress: &JoinProgress) -> bool {
    matches!(
        progress.phase,
        JoinPhase::InvalidInvitation
            | JoinPhase::Revoked
            | JoinPhase::Rejected
            | JoinPhase::LedgerMismatch
            | JoinPhase::UpgradeRequired
    )
}

/// Returns `true` if the bot can vote now.
pub(crate) fn is_voter(status: &Status) -> bool {
    status.status.is_some_and(MemberStatus::is_voter)
}

fn role(status: Option<MemberStatus>) -> Cell {
    match status {
        None => "member".into(),
        Some(status) => token(&status).into(),
    }
}

/// Returns `true` if `member` has said that it is on another branch than the bot with `status`.
pub(crate) fn is_on_other_branch(member: &Member, status: &Status) -> bool {
    let mut others = status.other_branches.iter().flat_map(|it| &it.members);
    others.any(|other| other.id == member.id)
}

/// Returns the key by which members are listed: by name, ignoring case.
pub(crate) fn member_order(member: &Member) -> (String, BotId) {
    let name = name_or_id(&member.name, &member.id);
    (name.to_lowercase(), member.id)
}

/// Lists members. `format_id` determines how much of each id is shown.
pub(crate) fn members(
    members: &[Member],
    status: &Status,
    format_id: fn(&BotId) -> String,
) -> Table {
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by_cached_key(|member| member_order(member));

    let row = |member: &Member| {
        // A member on another branch may be running, but exchanges no data with this bot. That
        // matters more than its presence.
        let presence = match member.presence {
            _ if member.id == status.bot.id => Tone::Good.cell("this bot"),
            _ if is_on_other_branch(member, status) => Tone::Bad.cell("other branch"),
            Presence::Online => Tone::Good.cell("online"),
            Presence::Offline => Tone::Bad.cell("offline"),
            other => Tone::Warning.cell(token(&other)),
        };
        let last_seen = match member.last_seen {
            None => String::new(),
            Some(at) => match now().0.saturating_sub(at.0) {
                ..1_000 => "now".into(),
                age => format!("{} ago", duration(age)),
            },
        };
        let commands: Vec<&str> = member
            .commands
            .iter()
            .map(|command| &*command.name)
            .collect();

        vec![
            name_or_id(&member.name, &member.id).into(),
            Tone::Muted.cell(format_id(&member.id)),
            role(member.status),
            presence,
            or_dash(&last_seen),
            or_dash(&member.addresses.join(", ")),
            or_dash(&commands.join(", ")),
        ]
    };

    let header = &[
        "Name",
        "Id",
        "Role",
        "Presence",
        "Last seen",
        "Addresses",
        "Commands",
    ];
    Table::new(
        header,
        "No members are known yet.",
        members.into_iter().map(row),
    )
}

/// Lists the bot's links, including those that are not open yet.
pub(crate) fn peers(peers: &[Peer]) -> Table {
    let row = |peer: &Peer| {
        let tone = if peer.state == LinkState::Open {
            Tone::Good
        } else {
            Tone::Warning
        };
        // The path is the transport, if the host has reported it, and whether the packets pass
        // through a relay.
        let path = match (&peer.transport, peer.is_relayed) {
            (None, _) => or_dash(""),
            (Some(transport), false) => format!("{transport} direct").into(),
            (Some(transport), true) => Tone::Warning.cell(format!("{transport} relayed")),
        };
        // The address is the one that this bot has dialled, so an inbound link has none.
        let address = match peer.address.as_deref() {
            Some(address) => address,
            None if peer.is_outbound => "-",
            None => "inbound",
        };
        // Posts are broadcast with Plumtree, in which an eager link carries them in full, and a
        // lazy one only the flooded ones and the ids of the others.
        let posts = if peer.is_eager { "eager" } else { "lazy" };
        let age = peer.open_ms.map(duration);
        let round_trip = peer.round_trip_ms.map(|rtt| format!("{rtt} ms"));

        vec![
            label(&peer.bot).into(),
            tone.cell(token(&peer.state)),
            path,
            address.into(),
            posts.into(),
            or_dash(&age.unwrap_or_default()),
            or_dash(&round_trip.unwrap_or_default()),
            DecimalBytes(peer.sent_bytes).to_string().into(),
            DecimalBytes(peer.received_bytes).to_string().into(),
        ]
    };

    let header = &[
        "Peer", "State", "Path", "Address", "Posts", "Age", "RTT", "Sent", "Received",
    ];
    Table::new(header, "This bot has no links.", peers.iter().map(row))
}

pub(crate) fn proposals(proposals: &[Proposal]) -> Table {
    let row = |proposal: &Proposal| {
        vec![
            proposal.number.to_string().into(),
            proposal_state(proposal),
            proposal.yes.len().to_string().into(),
            proposal.no.len().to_string().into(),
            token(&proposal.own_vote).into(),
            proposal.summary.as_str().into(),
        ]
    };
    let header = &["#", "State", "Yes", "No", "You", "Change"];
    Table::new(header, "There are no proposals.", proposals.iter().map(row))
}

fn proposal_state(proposal: &Proposal) -> Cell {
    match (proposal.outcome, proposal.remaining_ms) {
        (Some(ProposalOutcome::Passed), _) => Tone::Good.cell("passed"),
        (Some(outcome), _) => Tone::Muted.cell(token(&outcome)),
        (None, remaining) => {
            Tone::Warning.cell(format!("{} left", duration(remaining.unwrap_or_default())))
        }
    }
}

/// Shows everything about one proposal.
pub(crate) fn proposal(proposal: &Proposal) -> Table {
    // A proposal passes at once with `early_yes` votes, or at its deadline with `min_yes` and a
    // majority. The latter is mentioned only if it can need fewer votes.
    let thresholds = &proposal.thresholds;
    let at_deadline = format!("{} yes and a majority at the deadline", thresholds.min_yes);
    let needed = match thresholds.early_yes {
        Some(early) if early <= thresholds.min_yes => format!("{early} yes"),
        Some(early) => format!("{early} yes, or {at_deadline}"),
        // The rules let every proposal run for its whole voting period.
        None => at_deadline,
    };

    let voters = count(thresholds.voters as u64, "voter", "voters");

    let mut rows = vec![
        ("Proposal", proposal.number.to_string().into()),
        ("Change", proposal.summary.as_str().into()),
    ];
    // Names need not be unique, so show the full id of the member that the change affects.
    if let ProposalSubject::SetRole { bot, .. } | ProposalSubject::Remove { bot, .. } =
        &proposal.change
    {
        rows.push(("Subject", bot.id.to_string().into()));
    }
    let warnings = proposal.warnings.iter();
    rows.extend(warnings.map(|warning| ("Warning", Tone::Warning.cell(warning))));
    rows.extend([
        ("Author", label(&proposal.author).into()),
        ("Reason", or_dash(&proposal.reason)),
        ("State", proposal_state(proposal)),
    ]);
    let explanation = proposal.explanation.as_deref();
    rows.extend(explanation.map(|text| ("Cause", text.into())));
    rows.extend([
        ("Needs", format!("{needed}, among {voters}").into()),
        ("Yes", labels(&proposal.yes).into()),
        ("No", labels(&proposal.no).into()),
        // The block that has closed the proposal or, while it is open, has opened it.
        ("Height", proposal.height.to_string().into()),
    ]);
    Table::properties(rows)
}

/// Says what to do with a new invitation.
pub(crate) fn invitation_advice(role: InvitedRole, expires_at: UnixMillis) -> String {
    let expiry = time(expires_at);
    let effect = match role {
        // This only leads a bot that is a member already back to the community.
        InvitedRole::Rejoin => format!(
            "Until {expiry}, a member that still has its key can return with this after losing its \
             data directory. It admits no new member, and none that has left or was removed."
        ),
        _ => format!("Send this privately. It admits one bot until {expiry}."),
    };
    // A returning member has its name already.
    let name = if role == InvitedRole::Rejoin {
        ""
    } else {
        " --name NAME"
    };
    format!(
        "{effect} Ask the bot's owner to run ``interbot join -{name}`` and to paste it, or to send \
         ``interbot join INVITATION`` to the bot in a private chat."
    )
}

pub(crate) fn invitations(invitations: &[OpenInvitation]) -> Table {
    let row = |invitation: &OpenInvitation| {
        vec![
            invitation.id.as_str().into(),
            token(&invitation.role).into(),
            optional_time(Some(invitation.expires_at)),
            if invitation.includes_vote {
                "included"
            } else {
                "not included"
            }
            .into(),
            or_dash(&invitation.applicant.as_ref().map(label).unwrap_or_default()),
        ]
    };
    let header = &["Id", "Role", "Expires", "Your vote", "Used by"];
    Table::new(
        header,
        "This bot has no open invitations.",
        invitations.iter().map(row),
    )
}

pub(crate) fn join_requests(requests: &[JoinRequest]) -> Table {
    let row = |request: &JoinRequest| {
        let sponsor = match request.sponsor.name.as_str() {
            "" => id_prefix(&request.sponsor.id),
            name => format!("{name} ({})", id_prefix(&request.sponsor.id)),
        };
        vec![
            name_or_id(&request.applicant.name, &request.applicant.id).into(),
            request.applicant.id.to_string().into(),
            token(&request.role).into(),
            sponsor.into(),
            or_dash(&request.reason),
        ]
    };
    let header = &["Applicant", "Id", "Role", "Invited by", "Reason"];
    Table::new(
        header,
        "No applicant is waiting to be proposed.",
        requests.iter().map(row),
    )
}

pub(crate) fn namespaces(namespaces: &[NamespaceInfo]) -> Table {
    let row = |info: &NamespaceInfo| {
        let kind = match info.kind {
            MergeKind::LastWriterWins => "map".into(),
            other => token(&other).replace(' ', "-"),
        };
        vec![info.namespace.as_str().into(), kind.into()]
    };
    Table::new(
        &["Namespace", "Kind"],
        "There is no shared data.",
        namespaces.iter().map(row),
    )
}

pub(crate) fn entries(entries: &[Entry]) -> Table {
    let row = |entry: &Entry| {
        vec![
            entry.key.as_str().into(),
            Tone::Muted.cell(label(&entry.author)),
            optional_time(Some(entry.written_at)),
            value_text(&entry.value).into(),
        ]
    };
    Table::new(
        &["Key", "Author", "Written", "Value"],
        "No keys match.",
        entries.iter().map(row),
    )
}

pub(crate) fn records(records: &[LogRecord]) -> Table {
    let row = |record: &LogRecord| {
        vec![
            record.id.as_str().into(),
            Tone::Muted.cell(label(&record.author)),
            optional_time(Some(record.written_at)),
            value_text(&record.value).into(),
        ]
    };
    Table::new(
        &["Id", "Author", "Written", "Value"],
        "There are no records.",
        records.iter().map(row),
    )
}

pub(crate) fn counters(counters: &[CounterEntry]) -> Table {
    let row =
        |entry: &CounterEntry| vec![entry.key.as_str().into(), entry.total.to_string().into()];
    Table::new(
        &["Key", "Total"],
        "No keys match.",
        counters.iter().map(row),
    )
}

pub(crate) fn history(revisions: &[Revision]) -> Table {
    let row = |revision: &Revision| {
        let value = match &revision.entry {
            Some(entry) => value_text(&entry.value).into(),
            None => Tone::Muted.cell("(deleted)"),
        };
        vec![
            optional_time(Some(revision.written_at)),
            label(&revision.author).into(),
            value,
        ]
    };
    Table::new(
        &["Written", "Author", "Value"],
        "This key has no history.",
        revisions.iter().map(row),
    )
}

pub(crate) fn optional_time(at: Option<UnixMillis>) -> Cell {
    let known = at.filter(|at| !is_dated_back(*at, now()));
    Tone::Muted.cell(known.map_or("-".into(), time))
}

fn or_dash(text: &str) -> Cell {
    if text.is_empty() {
        Tone::Muted.cell("-")
    } else {
        text.into()
    }
}
