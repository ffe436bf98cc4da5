//! The typed commands of a bot whose community decides its members by vote.

use std::fs::File;
use std::io::Write;

use interbot::membership::{InvitationOptions, Ledger, MemberRole, MembershipError};
use interbot::node::DialError;
use interbot::{BotId, Instant, Node};
use interbot_host::voting::{self, OpenProposal, OwnerCommand};
use interbot_host::{Hint, check_address, parse_duration};
use serde_json::json;

use crate::run::{Fields, TerminalApp, say};
use crate::{PeerAddress, calls, data, events, network, words};

/// One line of help per command. The first word is the command's name.
const HELP: [&str; 23] = [
    "post TEXT: send a post to all members",
    "links, stats: show the links, or the traffic counters",
    "dial ID@HOST:PORT: keep a link with a member, also after a restart",
    "invite [voter|learner|rejoin] [HOST:PORT...] [for 7d]: create an invitation for one bot",
    "requests: list the join requests that learners have forwarded",
    "proposals: list the open proposals",
    "vote NUMBER yes|no: vote on a proposal; a vote can be changed twice",
    "propose admit ID|FILE.pem [role=learner] [name=NAME] [REASON]: admit a bot by its public key",
    "propose promote|demote BOT [REASON]: grant or revoke a vote; BOT is a name or the start of an id",
    "propose remove BOT [cutoff=now|all|3d] [REASON]: remove a member, and void its data after the cutoff",
    "propose amend RULE=VALUE... [REASON]: change the rules that `rules` shows, or set a preset=NAME",
    "withdraw NUMBER: withdraw one of this bot's proposals",
    "explain [NUMBER [FILE]]: list the last decisions, or explain one and write its proof to a file",
    "members: list the members and their status",
    "rules: show the rules of the community",
    "health: show whether anything can be decided, and what to do if not",
    "resign: give up this bot's vote, and remain a member",
    "leave: leave the community",
    "recover BOT... [height=HEIGHT]: preview a recovery that makes these bots the only voters",
    "follow CHECKPOINT [ID@HOST:PORT]: download and preview another owner's recovery",
    "confirm CHECKPOINT: adopt the recovery that was just previewed",
    "help: show this list",
    "quit: stop the bot",
];

/// Executes a typed command and prints its result. An error is a message for the owner.
pub(crate) fn command(
    app: &mut TerminalApp,
    node: &mut Node,
    now: Instant,
    line: &str,
) -> Result<(), String> {
    let typed: Vec<&str> = line.split_whitespace().collect();
    match typed[..] {
        ["help", ..] => {
            for line in HELP
                .iter()
                .chain(&network::HELP)
                .chain(&calls::HELP)
                .chain(&data::HELP)
            {
                say("help", &[("type", json!(line))]);
            }
        }
        ["dial", peer] => dial(app, node, now, peer.parse()?)?,
        ["invite", ref rest @ ..] => invite(app, node, now, rest)?,
        ["requests"] => list("requests", "request", &join_requests(node)?),
        ["proposals"] => list("proposals", "proposal", &proposals(node)),
        ["explain"] => list("decisions", "decision", &decisions(ledger(node)?)),
        ["explain", number] => say(
            "explanation",
            &explain(ledger(node)?, read_number(number)?)?,
        ),
        ["explain", number, file] => {
            let (ledger, number) = (ledger(node)?, read_number(number)?);
            let mut fields = explain(ledger, number)?;
            fields.extend(write_proof(ledger, number, file)?);
            say("explanation", &fields);
        }
        ["members"] => members(node)?,
        ["rules"] => say("rules", &rules(ledger(node)?)),
        ["health"] => say("health", &health(node)?),
        ["propose", "admit", file, ref rest @ ..] if !file.starts_with("bot1") => {
            let pem = std::fs::read_to_string(file).map_err(|error| {
                format!("`{file}` is not a bot id, and cannot be read as a PEM file: {error}")
            })?;
            let key = BotId::from_pem(&pem).map_err(|error| format!("{file}: {error}"))?;
            execute(
                app,
                node,
                now,
                &format!("propose admit {key} {}", rest.join(" ")),
            )?;
        }
        [verb, ..] if OwnerCommand::VERBS.contains(&verb) => execute(app, node, now, line)?,
        _ => {
            return Err(match help_for(line) {
                Some(help) => format!("usage: {help}"),
                None => format!("`{line}` is not a command; type `help`"),
            });
        }
    }
    Ok(())
}

/// Returns `true` if `line` starts with a command that requires voting.
pub(crate) fn is_command(line: &str) -> bool {
    help_for(line).is_some_and(|help| !help.starts_with("quit"))
}

fn help_for(line: &str) -> Option<&'static str> {
    let verb = line.split_whitespace().next();
    HELP.into_iter()
        .find(|help| help.split([':', ' ', ',']).next() == verb)
}

/// Prints an event `heading` with the number of `items`, and then one event for each.
fn list(heading: &str, event: &str, items: &[Fields]) {
    say(heading, &[("count", json!(items.len()))]);
    for fields in items {
        say(event, fields);
    }
}

fn execute(app: &mut TerminalApp, node: &mut Node, now: Instant, line: &str) -> Result<(), String> {
    let command = OwnerCommand::parse(node, line)?;
    let (event, source) = match &command {
        OwnerCommand::Recover { .. } => ("preview", None),
        OwnerCommand::Follow { source, .. } => ("fetching", source.clone()),
        OwnerCommand::Confirm(_) => ("confirmed", None),
        _ => ("submitted", None),
    };
    let receipt = command
        .execute(node, now)
        .map_err(|error| error.with_hint())?;
    app.say_when_durable(event, events::receipt(&receipt));
    // The source may be the only reachable member after the recovery.
    match source.filter(|(id, _)| *id != node.id()) {
        Some((id, address)) => app.remember(PeerAddress { id, address }),
        None => Ok(()),
    }
}

/// Returns the node's ledger, or a message for the owner if it has none.
pub(crate) fn ledger(node: &Node) -> Result<&Ledger, String> {
    node.ledger()
        .ok_or_else(|| MembershipError::NoLedger.with_hint())
}

fn read_number(text: &str) -> Result<u64, String> {
    text.parse()
        .map_err(|_| format!("`{text}` is not a proposal number"))
}

fn dial(
    app: &mut TerminalApp,
    node: &mut Node,
    now: Instant,
    peer: PeerAddress,
) -> Result<(), String> {
    node.dial(now, peer.id, &peer.address)
        .map_err(|error| match error {
            DialError::NotAMember(id) => format!("{id} is not a member; see `members`"),
            error => error.to_string(),
        })?;
    app.remember(peer)
}

fn invite(
    app: &mut TerminalApp,
    node: &mut Node,
    now: Instant,
    typed: &[&str],
) -> Result<(), String> {
    let mut options = InvitationOptions::new("");
    let (role, rest) = match typed {
        ["learner", rest @ ..] => (Some(MemberRole::Learner), rest),
        ["rejoin", rest @ ..] => (None, rest),
        ["voter", rest @ ..] | rest => (Some(MemberRole::Voter), rest),
    };
    options.role = role;
    let addresses = match rest {
        [addresses @ .., "for", lifetime] => {
            options.lifetime = parse_duration(lifetime)?;
            addresses
        }
        addresses => addresses,
    };
    for address in addresses {
        check_address(address).map_err(|error| error.to_string())?;
    }
    options.addresses = addresses.iter().map(ToString::to_string).collect();
    if addresses.is_empty() {
        let own = app.address.clone();
        options
            .addresses
            .push(own.ok_or("this bot's address is unknown; type `invite HOST:PORT`")?);
    }
    let invitation = node
        .invite(now, &options)
        .map_err(|error| error.with_hint())?;
    let mut says = String::from(
        "Send this line privately. The other owner runs `interbot join -` and pastes it.",
    );
    if options
        .addresses
        .iter()
        .all(|address| words::is_loopback(address) || words::is_private(address))
    {
        says += " Its address is not reachable from the internet; if necessary, type `invite HOST:PORT`.";
    }
    if role.is_some() && !ledger(node)?.state().is_voter(&node.id()) {
        says += " This bot has no vote, so it will ask the voters to propose the admission.";
    }
    let fields = vec![
        ("line", json!(invitation.to_string())),
        ("expires", json!(words::utc(invitation.expires_at()))),
        ("says", json!(says)),
    ];
    app.say_when_durable("invitation", fields);
    Ok(())
}

/// Returns the fields of each open proposal.
pub(crate) fn proposals(node: &Node) -> Vec<Fields> {
    OpenProposal::all(node)
        .iter()
        .map(|open| events::open_proposal(node, open))
        .collect()
}

/// Returns the fields of each join request that waits for a voter to propose it.
pub(crate) fn join_requests(node: &Node) -> Result<Vec<Fields>, String> {
    let state = ledger(node)?.state();
    Ok(node
        .join_requests()
        .map(|request| events::join_request(state, request))
        .collect())
}

/// Returns the fields of all closed proposals, in ascending order.
pub(crate) fn decisions(ledger: &Ledger) -> Vec<Fields> {
    ledger.decisions().map(events::decision).collect()
}

/// Returns the fields of a closed proposal, including who voted how.
pub(crate) fn explain(ledger: &Ledger, number: u64) -> Result<Fields, String> {
    let decision = ledger.decision(number).ok_or_else(|| not_decided(number))?;
    let mut fields = events::decision(decision);
    fields.push(("says", json!(voting::explain(ledger.state(), decision))));
    Ok(fields)
}

fn not_decided(number: u64) -> String {
    format!("proposal {number} has not been decided; see `proposals`")
}

/// Writes the proof of a decision to a new file, and returns the fields that say how to verify it.
fn write_proof(ledger: &Ledger, number: u64, file: &str) -> Result<Fields, String> {
    let proof = ledger.proof(number).ok_or_else(|| not_decided(number))?;
    // A mistyped name must not overwrite a key.
    File::create_new(file)
        .and_then(|mut out| out.write_all(&proof))
        .map_err(|error| format!("cannot write {file}: {error}"))?;
    let (community, checkpoint) = (
        words::community(&ledger.genesis().community()),
        ledger.tip(),
    );
    let command =
        format!("interbot verify {file} --community {community} --checkpoint {checkpoint}");
    Ok(vec![
        ("proof", json!(file)),
        ("verify_with", json!(command)),
    ])
}

fn members(node: &Node) -> Result<(), String> {
    let ledger = ledger(node)?;
    let state = ledger.state();
    let mut fields: Fields = vec![(
        "community",
        json!(words::community(&ledger.genesis().community())),
    )];
    fields.extend(events::tip(ledger));
    fields.push(("members", json!(state.members().len())));
    fields.push(("voters", json!(state.thresholds().voters)));
    say("members", &fields);
    for (key, member) in state.members() {
        let is_linked = node
            .links()
            .any(|link| link.peer == Some(key) && link.open_since.is_some());
        let mut fields = events::who(&key);
        fields.extend([
            ("name", events::text(member.name.as_bytes())),
            ("status", json!(member.status.name())),
            (
                "linked",
                if key == node.id() {
                    json!("this bot")
                } else {
                    json!(is_linked)
                },
            ),
        ]);
        say("member", &fields);
    }
    Ok(())
}

/// Returns each rule with its value, and what the rules mean for the current voters.
pub(crate) fn rules(ledger: &Ledger) -> Fields {
    let state = ledger.state();
    let mut fields: Fields = voting::rule_values(state.rules())
        .map(|(name, value)| (name, json!(value)))
        .into();
    fields.push((
        "says",
        json!(voting::describe_rules(state.rules(), state.thresholds())),
    ));
    fields
}

/// Returns the fields that say whether the community can decide anything now.
pub(crate) fn health(node: &Node) -> Result<Fields, String> {
    let health = node
        .health()
        .ok_or_else(|| MembershipError::NoLedger.with_hint())?;
    Ok(vec![
        ("can_decide", json!(health.can_decide())),
        ("voters", json!(health.thresholds.voters)),
        ("validators", json!(health.thresholds.validators)),
        ("quorum", json!(health.thresholds.quorum)),
        ("reachable", json!(health.reachable.len())),
        ("unreachable", events::names(&health.unreachable)),
        ("suspended", events::names(&health.suspended)),
        ("diverged", events::names(&health.diverged)),
        ("pending", json!(health.pending_submissions)),
        ("says", json!(health.to_string())),
    ])
}
