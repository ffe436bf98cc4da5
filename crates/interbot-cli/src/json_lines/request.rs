//! What a program may ask, and how it is done.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use interbot::membership::{Change, Checkpoint, Choice, MemberRole, MemberStatus, ProposalId};
use interbot::protocol::data::Value as Said;
use interbot::{BotId, Instant, Node};
use interbot_host::voting::{self, OwnerCommand, find_bot};
use interbot_host::{
    BAN_DAYS, ChatLine, CommunityError, HandlerError, HostMask, Relocation, SharedBan, wall_clock,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::JsonSession;
use crate::run::{Fields, name, post_name};
use crate::{PeerAddress, data, events, network, owner, words};

/// Entries in one answer to `list`, about: those of one key stay together.
const PAGE: usize = 1_000;

/// A request without its id.
#[derive(Deserialize)]
#[serde(tag = "method", rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum JsonRequest {
    Status {},
    Members {},
    Health {},
    Rules {},
    Invite {
        #[serde(default)]
        role: InvitedRole,
    },
    Requests {},
    Proposals {},
    Vote {
        proposal: ProposalRef,
        choice: JsonChoice,
    },
    Propose(ProposeRequest),
    Withdraw {
        proposal: ProposalRef,
    },
    Resign {},
    Leave {},
    Explain {
        proposal: Option<u64>,
    },
    Recover {
        voters: Vec<String>,
        height: Option<u64>,
    },
    Follow {
        checkpoint: String,
        source: Option<String>,
    },
    Confirm {
        checkpoint: String,
    },
    Post {
        text: Option<String>,
        base64: Option<String>,
    },
    Put {
        namespace: String,
        key: String,
        text: Option<String>,
        base64: Option<String>,
    },
    Get {
        namespace: String,
        key: String,
        bot: Option<String>,
    },
    Delete {
        namespace: String,
        key: String,
    },
    List {
        namespace: String,
        after: Option<String>,
    },
    Offer {
        command: String,
    },
    Unoffer {
        command: String,
    },
    Answer {
        call: u64,
        #[serde(default)]
        result: Value,
        error: Option<String>,
    },
    Call {
        command: String,
        #[serde(default)]
        arguments: Value,
        bot: Option<String>,
    },
    Chat {
        line: String,
        #[serde(default)]
        from: String,
        #[serde(default)]
        owner: bool,
        #[serde(default)]
        private: bool,
        channel: Option<String>,
    },
    Overhear {
        channel: String,
        from: String,
        line: String,
    },
    Turn {
        channel: String,
        line: String,
    },
    Ban {
        mask: String,
        #[serde(default)]
        reason: String,
        #[serde(default = "ban_days")]
        days: u32,
    },
    Unban {
        mask: String,
    },
    Bans {},
    Owners {
        masks: Vec<String>,
    },
    OnDuty {
        duty: String,
    },
    OffDuty {
        duty: String,
    },
    Stop {},
}

const fn ban_days() -> u32 {
    BAN_DAYS
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum JsonChoice {
    Yes,
    No,
}

/// What an invitation is for.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum InvitedRole {
    #[default]
    Voter,
    Learner,
    Rejoin,
}

/// A proposal's number, or its full id.
#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum ProposalRef {
    Number(u64),
    Id(String),
}

impl ProposalRef {
    fn resolve(&self, node: &Node) -> Result<ProposalId, String> {
        match self {
            Self::Number(number) => voting::find_proposal(node, &number.to_string()),
            Self::Id(id) => voting::find_proposal(node, id),
        }
    }
}

/// The fields of the method `propose`. Exactly one of the first five must be given.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProposeRequest {
    admit: Option<String>,
    promote: Option<String>,
    demote: Option<String>,
    remove: Option<String>,
    amend: Option<BTreeMap<String, String>>,
    role: Option<String>,
    name: Option<String>,
    cutoff: Option<String>,
    reason: Option<String>,
}

impl ProposeRequest {
    fn resolve(self, node: &Node) -> Result<OwnerCommand, String> {
        let (verb, bot) = match (
            self.admit,
            self.promote,
            self.demote,
            self.remove,
            &self.amend,
        ) {
            (Some(bot), None, None, None, None) => ("admit", bot),
            (None, Some(bot), None, None, None) => ("promote", bot),
            (None, None, Some(bot), None, None) => ("demote", bot),
            (None, None, None, Some(bot), None) => ("remove", bot),
            (None, None, None, None, Some(changes)) => {
                let mut rules = *owner::ledger(node)?.state().rules();
                let (preset, others): (Vec<_>, Vec<_>) =
                    changes.iter().partition(|(name, _)| *name == "preset");
                for (name, value) in preset.into_iter().chain(others) {
                    voting::set_rule(&mut rules, name, value)?;
                }
                let reason = self.reason.unwrap_or_default();
                return Ok(OwnerCommand::Propose {
                    change: Change::Amend(rules),
                    reason,
                });
            }
            _ => {
                return Err(
                    "give exactly one of `admit`, `promote`, `demote`, `remove` and `amend`".into(),
                );
            }
        };
        let key = if bot.starts_with("-----BEGIN") {
            BotId::from_pem(&bot).map_err(|error| error.to_string())?
        } else {
            find_bot(node, &bot)?
        };
        let mut line = format!("propose {verb} {key}");
        for (option, value) in [("role", self.role), ("cutoff", self.cutoff)] {
            match value {
                Some(value) if value.contains(char::is_whitespace) => {
                    return Err(format!("`{option}` must be one word"));
                }
                Some(value) => line += &format!(" {option}={value}"),
                None => {}
            }
        }
        let mut command = OwnerCommand::parse(node, &line)?;
        // A name and a reason are free text, so they do not go through the parser.
        if let OwnerCommand::Propose { change, reason } = &mut command {
            if let (Change::SetRole { name, .. }, Some(given)) = (change, self.name) {
                *name = given;
            }
            if let Some(given) = self.reason {
                *reason = given;
            }
        }
        Ok(command)
    }
}

/// Why a request is not carried out: a word for programs, and what to do for people.
pub(super) struct Problem {
    code: &'static str,
    message: String,
}

impl Problem {
    pub(super) const fn bad_request(message: String) -> Self {
        Self {
            code: "bad_request",
            message,
        }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({ "code": self.code, "message": self.message })
    }
}

impl From<String> for Problem {
    fn from(message: String) -> Self {
        Self {
            code: "refused",
            message,
        }
    }
}

impl From<CommunityError> for Problem {
    fn from(error: CommunityError) -> Self {
        let code = match error {
            CommunityError::Stopped
            | CommunityError::Disk(_)
            | CommunityError::Unsent(_)
            | CommunityError::Unheard => "stopped",
            CommunityError::NoValue => "no_value",
            CommunityError::NoResult(_) => "no_result",
            _ => "refused",
        };
        Self {
            code,
            message: error.to_string(),
        }
    }
}

/// A value as text, or in base64 when it is none.
pub(super) fn bytes(value: &[u8]) -> (&'static str, Value) {
    match std::str::from_utf8(value) {
        Ok(text) => ("text", json!(text)),
        Err(_) => ("base64", json!(STANDARD.encode(value))),
    }
}

/// What a request has as one of the two.
fn value(text: Option<String>, base64: Option<String>) -> Result<Vec<u8>, Problem> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into_bytes()),
        (None, Some(base64)) => STANDARD.decode(base64).map_err(|error| {
            Problem::bad_request(format!("`base64`: {error}; write the alphabet of RFC 4648"))
        }),
        _ => Err(Problem::bad_request(
            "write the value as `text`, or as `base64` when it is no UTF-8".to_string(),
        )),
    }
}

fn object(fields: Fields) -> Value {
    fields
        .into_iter()
        .map(|(name, value)| (name.to_string(), value))
        .collect()
}

fn array(items: Vec<Fields>) -> Value {
    items.into_iter().map(object).collect()
}

fn read_checkpoint(text: &str) -> Result<Checkpoint, String> {
    text.parse::<Checkpoint>()
        .map_err(|error| error.to_string())
}

impl JsonSession {
    /// The bot may have to go over to another community then.
    pub(super) async fn carry_out(
        &self,
        request: JsonRequest,
        relocation: &mut Option<Relocation>,
    ) -> Result<Value, Problem> {
        let village = &self.village;
        let done = json!({});
        Ok(match request {
            JsonRequest::Status {} => self.ask(|node, _| Ok(status(node))).await?,
            JsonRequest::Members {} => self.ask(|node, _| Ok(members(node))).await?,
            JsonRequest::Health {} => self.ask(|node, _| owner::health(node).map(object)).await?,
            JsonRequest::Rules {} => {
                self.ask(|node, _| Ok(object(owner::rules(owner::ledger(node)?))))
                    .await?
            }
            JsonRequest::Invite { role } => {
                let role = match role {
                    InvitedRole::Voter => Some(MemberRole::Voter),
                    InvitedRole::Learner => Some(MemberRole::Learner),
                    InvitedRole::Rejoin => None,
                };
                let invitation = village.invite_as(role).await?;
                json!({ "line": invitation.to_string(), "expires": words::utc(invitation.expires_at()) })
            }
            JsonRequest::Requests {} => {
                self.ask(|node, _| owner::join_requests(node).map(array))
                    .await?
            }
            JsonRequest::Proposals {} => {
                self.ask(|node, _| Ok(array(owner::proposals(node))))
                    .await?
            }
            JsonRequest::Vote { proposal, choice } => {
                let choice = match choice {
                    JsonChoice::Yes => Choice::Yes,
                    JsonChoice::No => Choice::No,
                };
                self.execute(move |node| Ok(OwnerCommand::Vote(proposal.resolve(node)?, choice)))
                    .await?
            }
            JsonRequest::Propose(request) => self.execute(|node| request.resolve(node)).await?,
            JsonRequest::Withdraw { proposal } => {
                self.execute(move |node| proposal.resolve(node).map(OwnerCommand::Withdraw))
                    .await?
            }
            JsonRequest::Resign {} => self.execute(|_| Ok(OwnerCommand::Resign)).await?,
            JsonRequest::Leave {} => self.execute(|_| Ok(OwnerCommand::Leave)).await?,
            JsonRequest::Explain { proposal } => {
                self.ask(move |node, _| match proposal {
                    Some(number) => owner::explain(owner::ledger(node)?, number).map(object),
                    None => Ok(array(owner::decisions(owner::ledger(node)?))),
                })
                .await?
            }
            JsonRequest::Recover { voters, height } => {
                self.execute(move |node| {
                    let voters = voters
                        .iter()
                        .map(|bot| find_bot(node, bot))
                        .collect::<Result<_, _>>()?;
                    Ok(OwnerCommand::Recover { voters, height })
                })
                .await?
            }
            JsonRequest::Follow { checkpoint, source } => {
                let source = source.map(|text| text.parse::<PeerAddress>()).transpose()?;
                let command = OwnerCommand::Follow {
                    checkpoint: read_checkpoint(&checkpoint)?,
                    source: source.map(|peer| (peer.id, peer.address)),
                };
                self.execute(|_| Ok(command)).await?
            }
            JsonRequest::Confirm { checkpoint } => {
                self.execute(move |_| read_checkpoint(&checkpoint).map(OwnerCommand::Confirm))
                    .await?
            }
            JsonRequest::Post { text, base64 } => {
                let id = village.post(value(text, base64)?).await?;
                object(post_name(&id).into())
            }
            JsonRequest::Put {
                namespace,
                key,
                text,
                base64,
            } => {
                village.put(&namespace, &key, value(text, base64)?).await?;
                done
            }
            JsonRequest::Get {
                namespace,
                key,
                bot,
            } => {
                let is_own = namespace == data::OWN;
                let found = match bot {
                    Some(bot) => {
                        let member = self.ask(move |node, _| find_bot(node, &bot)).await?;
                        village.get_of(member, &namespace, &key).await?
                    }
                    None if is_own => village.get_of(village.id(), &namespace, &key).await?,
                    None => village.get(&namespace, &key).await?,
                };
                found.map_or(Value::Null, |value| object([bytes(&value)].into()))
            }
            JsonRequest::Delete { namespace, key } => {
                village.delete(&namespace, &key).await?;
                done
            }
            JsonRequest::List { namespace, after } => {
                self.ask(move |node, _| list(node, &namespace, after.as_deref()))
                    .await?
            }
            JsonRequest::Offer { command } => {
                self.offer(command).await?;
                done
            }
            JsonRequest::Unoffer { command } => {
                village
                    .with(move |node, now| node.unregister_command(now, &command))
                    .await?;
                done
            }
            JsonRequest::Answer {
                call,
                result,
                error,
            } => {
                let waiting = self.calls().waiting.remove(&call);
                let is_heard = waiting
                    .is_some_and(|waiting| waiting.send(error.map_or(Ok(result), Err)).is_ok());
                if !is_heard {
                    return Err(format!(
                        "no call {call} waits for an answer: it has one, or its time is over"
                    )
                    .into());
                }
                done
            }
            JsonRequest::Call {
                command,
                arguments,
                bot: None,
            } => village.call(&command, &arguments).await?,
            JsonRequest::Call {
                command,
                arguments,
                bot: Some(bot),
            } => {
                let member = self.ask(move |node, _| find_bot(node, &bot)).await?;
                village.call_one(member, &command, &arguments).await?
            }
            JsonRequest::Chat {
                line,
                from,
                owner,
                private,
                channel,
            } => {
                let turn = channel.map(|channel| village.turn_to_answer(&channel, &from));
                let typed = ChatLine {
                    line: &line,
                    from: &from,
                    is_owner: owner,
                    is_private: private,
                };
                let reply = match turn {
                    Some(turn) => self.chat.answer_in_turn(&typed, &turn).await,
                    None => self.chat.answer(&typed).await,
                };
                *relocation = reply.relocation;
                json!({ "lines": reply.lines, "secret": reply.is_secret })
            }
            JsonRequest::Overhear {
                channel,
                from,
                line,
            } => {
                village.overhear(&channel, &from, &line);
                done
            }
            JsonRequest::Turn { channel, line } => {
                json!(village.turn_to_tell(&channel, &line).comes().await)
            }
            JsonRequest::Ban { mask, reason, days } => {
                village.ban(&read_mask(&mask)?, &reason, days).await?;
                done
            }
            JsonRequest::Unban { mask } => {
                village.unban(&read_mask(&mask)?).await?;
                done
            }
            JsonRequest::Bans {} => village.bans().await?.iter().map(ban).collect(),
            JsonRequest::Owners { masks } => {
                let masks: Result<Vec<HostMask>, Problem> =
                    masks.iter().map(|mask| read_mask(mask)).collect();
                village.set_owners(masks?).await?;
                done
            }
            JsonRequest::OnDuty { duty } => {
                let place = village.on_duty(&duty).await?;
                json!({ "place": place.place, "of": place.of })
            }
            JsonRequest::OffDuty { duty } => {
                village.off_duty(&duty).await?;
                done
            }
            // Whoever reads requests stops the bot.
            JsonRequest::Stop {} => done,
        })
    }

    /// Does something with the node, whose table of members then tells ages as of now.
    async fn ask<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Node, Instant) -> Result<T, String> + Send + 'static,
    ) -> Result<T, Problem> {
        let done = self.village.with(move |node, now| {
            node.handle_timeout(now);
            act(node, now)
        });
        Ok(done.await??)
    }

    /// Executes the owner's command that `resolve` builds from the node's state.
    async fn execute(
        &self,
        resolve: impl FnOnce(&Node) -> Result<OwnerCommand, String> + Send + 'static,
    ) -> Result<Value, Problem> {
        let command = self.ask(|node, _| resolve(node)).await?;
        Ok(object(events::receipt(
            &self.village.execute(command).await?,
        )))
    }

    /// Lets members run a command that the program answers.
    async fn offer(&self, command: String) -> Result<(), CommunityError> {
        // A handler that kept the bot itself would keep it running.
        let (out, calls, called) = (self.out.clone(), self.calls.clone(), command.clone());
        let handler = move |caller: BotId, arguments: Value| {
            let (out, calls, command) = (out.clone(), calls.clone(), called.clone());
            async move {
                let (reply, answer) = oneshot::channel();
                let call = {
                    let mut calls = calls
                        .lock()
                        .unwrap_or_else(std::sync::PoisonError::into_inner);
                    // Nobody waits any more for those whose time is over.
                    calls.waiting.retain(|_, waiting| !waiting.is_closed());
                    calls.last += 1;
                    let call = calls.last;
                    calls.waiting.insert(call, reply);
                    call
                };
                let fields = [
                    ("event", json!("called")),
                    ("call", json!(call)),
                    ("command", json!(command)),
                    ("from", name(caller)),
                    ("arguments", arguments),
                ];
                out.send(Some(crate::run::line(&fields)))
                    .await
                    .map_err(|_| "the program there has stopped")?;
                let answer = answer
                    .await
                    .unwrap_or_else(|_| Err("the program there has stopped".to_string()));
                answer.map_err(HandlerError::from)
            }
        };
        self.village.offer(&command, handler).await
    }
}

fn read_mask(text: &str) -> Result<HostMask, Problem> {
    Ok(text.parse().map_err(CommunityError::from)?)
}

fn ban(ban: &SharedBan) -> Value {
    let said_by = ban.said_by.iter().map(|voice| {
        let reason = events::text(voice.reason.as_bytes());
        json!({ "bot": name(voice.bot), "reason": reason, "since": words::utc(voice.since) })
    });
    json!({
        "mask": ban.mask.to_string(),
        "reason": events::text(ban.reason().as_bytes()),
        "holds": ban.holds,
        "until": words::utc(ban.until),
        "said_by": said_by.collect::<Vec<_>>(),
        "ignored_here": ban.ignored_here,
    })
}

fn status(node: &mut Node) -> Value {
    let joining = node.join_state().map(events::joining);
    let own = node.id();
    let state = node.ledger().map(|ledger| ledger.state());
    let mut fields: Fields = [
        (
            "member",
            json!(state.is_some_and(|state| state.member(&own).is_some())),
        ),
        (
            "votes",
            json!(state.is_some_and(|state| state.is_voter(&own))),
        ),
        ("members", json!(state.map(|state| state.members().len()))),
        (
            "voters",
            json!(state.map(|state| state.thresholds().voters)),
        ),
        ("height", json!(state.map(|state| state.tip().height))),
        (
            "links",
            json!(
                node.links()
                    .filter(|link| link.open_since.is_some())
                    .count()
            ),
        ),
    ]
    .into();
    fields.extend(joining.map(|joining| ("joining", object(joining))));
    fields.extend(data::status(node).ok().map(|data| ("data", object(data))));
    object(fields)
}

/// Every member, with the age of what it said last.
fn members(node: &Node) -> Value {
    let about = |(member, mut fields): (BotId, Fields)| {
        let status = events::member_status(node, &member).map(MemberStatus::name);
        fields.extend(status.map(|status| ("status", json!(status))));
        let card = node.heads().info(&member).unwrap_or_default();
        let offers: Vec<&str> = card
            .commands
            .iter()
            .map(|offer| offer.name.as_str())
            .collect();
        fields.push(("offers", json!(offers)));
        object(fields)
    };
    network::members(node).0.into_iter().map(about).collect()
}

/// A page of a namespace, by key.
fn list(node: &Node, namespace: &str, after: Option<&str>) -> Result<Value, String> {
    let data = node.data().ok_or("this bot shares no data")?;
    let namespace = data::namespace(namespace)?;
    let (mut entries, mut last, mut has_more) = (Vec::new(), None, false);
    for (owner, key, reading) in interbot_host::list_values(data, wall_clock(), namespace) {
        if after.is_some_and(|after| key <= after) {
            continue;
        }
        has_more = entries.len() >= PAGE && last != Some(key);
        if has_more {
            break;
        }
        last = Some(key);
        let mut fields: Fields = [("key", json!(key))].into();
        fields.extend(owner.map(|owner| ("bot", name(owner))));
        fields.push(match &reading.value {
            Said::Inline(value) => bytes(value),
            // `get` has it.
            Said::Blob { length, .. } => ("bytes", json!(length)),
        });
        entries.push(object(fields));
    }
    Ok(json!({ "entries": entries, "has_more": has_more }))
}
