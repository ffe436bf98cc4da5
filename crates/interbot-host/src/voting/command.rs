//! The commands with which an owner takes part in join/leave voting.

use std::collections::BTreeSet;

use interbot::membership::{
    Change, Checkpoint, CheckpointPreview, Choice, InvalidTransaction, MemberRole, MembershipError,
    MembershipState, ProposalId, SubmissionId,
};
use interbot::{BotId, Instant, Node, UnixMillis};

use super::rules::set_rule;
use super::text::{describe_change, describe_preview};
use crate::{Hint, check_address, parse_duration, wall_clock};

const PROPOSE_USAGE: &str = "type `propose admit ID`, `propose promote BOT`, `propose demote BOT`, \
                             `propose remove BOT` or `propose amend RULE=VALUE`";

/// A command that changes, or prepares to change, the membership ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnerCommand {
    /// Proposes a change and votes yes on it.
    Propose {
        /// The change that is put to the vote.
        change: Change,
        /// The explanation for the voters, one line of at most 256 bytes.
        reason: String,
    },
    /// Votes on an open proposal.
    Vote(ProposalId, Choice),
    /// Withdraws one of this bot's open proposals.
    Withdraw(ProposalId),
    /// Gives up this bot's vote.
    Resign,
    /// Leaves the community.
    Leave,
    /// Prepares a recovery, and previews it.
    Recover {
        /// The members that are to be the only voters.
        voters: Vec<BotId>,
        /// The height above which blocks are discarded, or `None` to keep all.
        height: Option<u64>,
    },
    /// Downloads another owner's recovery. An event delivers its preview.
    Follow {
        /// The checkpoint that the other owner has sent.
        checkpoint: Checkpoint,
        /// The key and address of a bot that has the checkpoint, if no linked member does.
        source: Option<(BotId, String)>,
    },
    /// Adopts the previewed recovery with this checkpoint.
    Confirm(Checkpoint),
}

/// The result of an [`OwnerCommand`] that the node has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The confirmation for the owner, one line per paragraph. It repeats the command's subject
    /// (M-50).
    pub text: String,
    /// The submission that has yet to be committed to the ledger, if there is one.
    pub pending: Option<SubmissionId>,
    /// The proposal that the command concerns. A new proposal has no id until it is committed.
    pub proposal: Option<ProposalId>,
    /// What a prepared recovery would change.
    pub preview: Option<CheckpointPreview>,
}

impl OwnerCommand {
    /// The first words of all commands that [`parse`](Self::parse) accepts.
    pub const VERBS: [&str; 8] = [
        "propose", "vote", "withdraw", "resign", "leave", "recover", "follow", "confirm",
    ];

    /// Parses a typed command, and resolves the names and numbers in it against `node`'s ledger.
    ///
    /// ```text
    /// propose admit ID [role=voter|learner] [name=NAME] [REASON]
    /// propose promote|demote BOT [REASON]
    /// propose remove BOT [cutoff=now|all|DURATION] [REASON]
    /// propose amend RULE=VALUE... [REASON]
    /// vote NUMBER yes|no
    /// withdraw NUMBER
    /// resign
    /// leave
    /// recover BOT... [height=HEIGHT]
    /// follow CHECKPOINT [BOT@HOST:PORT]
    /// confirm CHECKPOINT
    /// ```
    ///
    /// Without `cutoff`, a removal keeps what the member writes until the end of the voting period.
    ///
    /// # Errors
    ///
    /// Returns a message for the owner if the line is malformed, or if it refers to an unknown or
    /// ambiguous bot or proposal.
    pub fn parse(node: &Node, line: &str) -> Result<Self, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let checkpoint = |text: &str| {
            text.parse::<Checkpoint>()
                .map_err(|error| error.to_string())
        };
        Ok(match words[..] {
            ["propose", ref rest @ ..] => parse_proposal(node, rest)?,
            ["vote", number, choice] => {
                let choice = match choice.to_ascii_lowercase().as_str() {
                    "yes" => Choice::Yes,
                    "no" => Choice::No,
                    _ => return Err("type `vote NUMBER yes` or `vote NUMBER no`".into()),
                };
                Self::Vote(find_proposal(node, number)?, choice)
            }
            ["vote", ..] => return Err("type `vote NUMBER yes` or `vote NUMBER no`".into()),
            ["withdraw", number] => Self::Withdraw(find_proposal(node, number)?),
            ["withdraw", ..] => return Err("type `withdraw NUMBER`".into()),
            ["resign"] => Self::Resign,
            ["leave"] => Self::Leave,
            [verb @ ("resign" | "leave"), ..] => return Err(format!("type `{verb}` alone")),
            ["recover"] => return Err("type `recover BOT...`, with all the new voters".into()),
            ["recover", ref rest @ ..] => {
                let (mut voters, mut height) = (Vec::new(), None);
                for word in rest {
                    match word.strip_prefix("height=") {
                        Some(number) => {
                            let error = |_| format!("`{number}` is not a height");
                            height = Some(number.parse().map_err(error)?);
                        }
                        None => voters.push(find_bot(node, word)?),
                    }
                }
                Self::Recover { voters, height }
            }
            ["follow", code] => Self::Follow {
                checkpoint: checkpoint(code)?,
                source: None,
            },
            ["follow", code, source] => {
                let (bot, address) = source
                    .split_once('@')
                    .ok_or("give the source as ID@HOST:PORT")?;
                check_address(address).map_err(|error| error.to_string())?;
                let source = Some((find_bot(node, bot)?, address.to_owned()));
                Self::Follow {
                    checkpoint: checkpoint(code)?,
                    source,
                }
            }
            ["follow", ..] => return Err("type `follow CHECKPOINT [ID@HOST:PORT]`".into()),
            ["confirm", code] => Self::Confirm(checkpoint(code)?),
            ["confirm", ..] => return Err("type `confirm CHECKPOINT`".into()),
            _ => return Err(format!("expected one of: {}", Self::VERBS.join(", "))),
        })
    }

    /// Executes the command on `node`. Show the receipt once the node's writes are durable.
    ///
    /// # Errors
    ///
    /// Returns the node's error if it refuses the command, which then has no effect.
    pub fn execute(self, node: &mut Node, now: Instant) -> Result<Receipt, MembershipError> {
        let state = state(node)?;
        let subject_of = |id: ProposalId| {
            let proposal = state
                .proposal(id.number)
                .filter(|proposal| proposal.id == id);
            let proposal = proposal.ok_or(InvalidTransaction::ProposalNotOpen(id.number))?;
            let subject = describe_change(state, &proposal.change);
            Ok::<_, MembershipError>(format!("proposal {}: {subject}", id.number))
        };
        let mut receipt = Receipt {
            text: String::new(),
            pending: None,
            proposal: None,
            preview: None,
        };
        match self {
            Self::Propose { change, reason } => {
                receipt.text = format!(
                    "This bot proposes to {}, and votes yes.",
                    describe_change(state, &change)
                );
                receipt.pending = Some(node.propose(now, change, &reason)?);
            }
            Self::Vote(id, choice) => {
                let word = if choice == Choice::Yes { "yes" } else { "no" };
                receipt.text = format!("This bot votes {word} on {}.", subject_of(id)?);
                receipt.proposal = Some(id);
                receipt.pending = Some(node.vote(now, id, choice)?);
            }
            Self::Withdraw(id) => {
                receipt.text = format!("This bot withdraws {}.", subject_of(id)?);
                receipt.proposal = Some(id);
                receipt.pending = Some(node.withdraw_proposal(now, id)?);
            }
            Self::Resign => {
                receipt.text = "This bot gives up its vote.".into();
                receipt.pending = Some(node.resign(now)?);
            }
            Self::Leave => {
                receipt.text = "This bot leaves the community. Keep it running until it reports \
                                that it has left."
                    .into();
                receipt.pending = Some(node.leave(now)?);
            }
            Self::Recover { voters, height } => {
                let state = state.clone();
                let preview = node.prepare_recovery(now, voters, height)?;
                receipt.text = describe_preview(&state, &preview).join("\n");
                receipt.preview = Some(preview);
            }
            Self::Follow { checkpoint, source } => {
                node.fetch_checkpoint(now, checkpoint, source.clone())?;
                if let Some((peer, address)) = source {
                    node.add_peer_address(now, peer, &address);
                }
                receipt.text = "This bot is downloading the checkpoint, and will show what it \
                                would change."
                    .into();
            }
            Self::Confirm(checkpoint) => {
                node.confirm_checkpoint(now, checkpoint)?;
                let info = node.heads().info(&node.id()).unwrap_or_default();
                let address = info
                    .endpoints
                    .first()
                    .and_then(|list| list.split(',').next());
                let source = address.map(|address| format!(" {}@{address}", node.id()));
                receipt.text = format!(
                    "This bot follows the checkpoint. Every other owner must do the same, starting \
                     with `follow {checkpoint}{}`.",
                    source.unwrap_or_default()
                );
            }
        }
        if receipt.pending.is_some() && node.health().is_some_and(|health| !health.can_decide()) {
            receipt.text += " Too few validators are reachable, so this takes effect when more \
                             are online.";
        }
        Ok(receipt)
    }
}

fn state(node: &Node) -> Result<&MembershipState, MembershipError> {
    Ok(node.ledger().ok_or(MembershipError::NoLedger)?.state())
}

/// Parses the words after `propose`: a verb, a bot, `NAME=VALUE` options and a reason.
fn parse_proposal(node: &Node, words: &[&str]) -> Result<OwnerCommand, String> {
    let state = state(node).map_err(|error| error.with_hint())?;
    let mut reason = String::new();
    let (mut change, rest) = match *words {
        ["admit", bot, ref rest @ ..] => {
            let key = find_bot(node, bot)?;
            if state.member(&key).is_some() {
                return Err(
                    "that bot is already a member; use `propose promote` or `propose demote`"
                        .into(),
                );
            }
            let change = match node
                .join_requests()
                .find(|request| request.applicant == key)
            {
                Some(request) => {
                    reason.clone_from(&request.reason);
                    request.change()
                }
                None => Change::SetRole {
                    key,
                    role: MemberRole::Voter,
                    name: String::new(),
                },
            };
            (change, rest)
        }
        [verb @ ("promote" | "demote"), bot, ref rest @ ..] => {
            let key = find_bot(node, bot)?;
            if state.member(&key).is_none() {
                return Err("that bot is not a member; use `propose admit`".into());
            }
            let role = if verb == "promote" {
                MemberRole::Voter
            } else {
                MemberRole::Learner
            };
            (
                Change::SetRole {
                    key,
                    role,
                    name: String::new(),
                },
                rest,
            )
        }
        ["remove", bot, ref rest @ ..] => (
            Change::Remove {
                key: find_bot(node, bot)?,
                cutoff: state.rules().default_cutoff(wall_clock()),
            },
            rest,
        ),
        ["amend", first, ..] if first.contains('=') => (Change::Amend(*state.rules()), &words[1..]),
        _ => return Err(PROPOSE_USAGE.into()),
    };
    let options: Vec<_> = rest.iter().map_while(|word| word.split_once('=')).collect();
    for &(option, value) in &options {
        match (&mut change, option, value) {
            (Change::SetRole { role, .. }, "role", "voter") => *role = MemberRole::Voter,
            (Change::SetRole { role, .. }, "role", "learner") => *role = MemberRole::Learner,
            (Change::SetRole { name, .. }, "name", _) => *name = value.into(),
            (Change::Remove { cutoff, .. }, "cutoff", _) => *cutoff = parse_cutoff(value)?,
            (Change::Amend(rules), ..) => set_rule(rules, option, value)?,
            _ => {
                return Err(format!(
                    "`{option}={value}` is not an option of `propose {}`",
                    words[0]
                ));
            }
        }
    }
    if rest.len() > options.len() {
        reason = rest[options.len()..].join(" ");
    }
    Ok(OwnerCommand::Propose { change, reason })
}

/// Parses the cutoff of a removal: `now`, `all` to void all of the member's data, or a duration
/// such as `3d` to void what it has written since that long ago.
///
/// # Errors
///
/// Returns a message for the owner if `text` is none of these.
pub fn parse_cutoff(text: &str) -> Result<UnixMillis, String> {
    let age = match text {
        "all" => return Ok(UnixMillis(0)),
        "now" => 0,
        _ => parse_duration(text)
            .map_err(|_| format!("cutoff must be now, all or a duration such as 3d, not `{text}`"))?
            .as_secs(),
    };
    Ok(UnixMillis(
        wall_clock().0.saturating_sub(age.saturating_mul(1_000)),
    ))
}

/// Returns the open proposal that `text` denotes: its number, or its full id (M-50).
///
/// # Errors
///
/// Returns a message for the owner if no such proposal is open, or if a recovery has made the
/// number ambiguous.
pub fn find_proposal(node: &Node, text: &str) -> Result<ProposalId, String> {
    if text.contains(':') {
        return text
            .parse::<ProposalId>()
            .map_err(|error| error.to_string());
    }
    let number = text
        .parse()
        .map_err(|_| format!("`{text}` is not a proposal number"))?;
    node.find_proposal(number)
        .map_err(|error| error.with_hint())
}

/// Returns the bot that `text` denotes: any bot by its full id, or
/// a bot that the ledger knows by the start of its id or by its name.
///
/// # Errors
///
/// Returns a message for the owner if no bot matches, or more than one. Bots choose their own
/// names, so one can take the name of another, or a name that looks like an id.
pub fn find_bot(node: &Node, text: &str) -> Result<BotId, String> {
    if text.len() >= BotId::TEXT_LEN {
        return text.parse::<BotId>().map_err(|error| error.with_hint());
    }
    let state = node.ledger().map(|ledger| ledger.state());
    let mut known: BTreeSet<BotId> = node.heads().members().iter().copied().collect();
    known.extend(node.join_requests().map(|request| request.applicant));
    if let Some(state) = state {
        known.extend(state.members().map(|(key, _)| key));
        known.extend(state.former_members().map(|(key, _)| key));
        known.extend(
            state
                .proposals()
                .filter_map(|proposal| proposal.change.subject()),
        );
    }
    let wanted = text.to_lowercase();
    let is_prefix = wanted.len() > "bot1".len();
    let mut matches: Vec<BotId> = known
        .iter()
        .filter(|key| is_prefix && key.to_string().starts_with(&wanted))
        .copied()
        .collect();
    // Ids take precedence, so that no choice of name makes a bot harder to remove.
    if matches.is_empty() && !wanted.is_empty() && !wanted.starts_with("bot1") {
        matches.extend(known.into_iter().filter(|key| {
            let registered = state.and_then(|state| Some(state.member(key)?.name.clone()));
            let mut names = registered.into_iter().chain(crate::chat::name(node, key));
            names.any(|name| name.to_lowercase() == wanted)
        }));
    }
    match matches[..] {
        [key] => Ok(key),
        [] => Err(format!("no known bot has the name or id `{text}`")),
        _ => Err(format!(
            "`{text}` matches {} bots; type more of the id",
            matches.len()
        )),
    }
}
