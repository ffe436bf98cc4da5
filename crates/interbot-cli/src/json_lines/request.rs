//! What a program may ask, and how it is done.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use interbot::protocol::data::Value as Said;
use interbot::protocol::ledger::{Ask, Question, Standing, Vote};
use interbot::{BotId, Instant, Node};
use interbot_host::{
    BAN_DAYS, ChatLine, CommunityError, HandlerError, HostMask, Relocation, SharedBan, wall_clock,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::JsonSession;
use crate::run::{Fields, name, post_name};
use crate::{data, events, network, owner, rules, words};

/// Entries in one answer to `list`, about: those of one key stay together.
const PAGE: usize = 1_000;

/// A request without its id.
#[derive(Deserialize)]
#[serde(tag = "method", rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum JsonRequest {
    Status {},
    Members {},
    Health {},
    Invite {},
    Applicants {},
    Sponsor {
        bot: String,
        #[serde(default)]
        words: String,
    },
    Dismiss {
        bot: String,
    },
    Questions {},
    Vote {
        question: String,
        answer: OwnersVote,
    },
    Propose {
        remove: Option<String>,
        amend: Option<BTreeMap<String, String>>,
        #[serde(default)]
        words: String,
    },
    Withdraw {},
    Leave {},
    Explain {
        question: Option<String>,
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
pub(super) enum OwnersVote {
    Yes,
    No,
    Abstain,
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

/// A question as its owner answers it.
pub(super) fn about(node: &Node, question: &Question) -> Fields {
    let Ok(ledger) = owner::ledger(node) else {
        return Fields::new();
    };
    let newest = ledger
        .questions()
        .into_iter()
        .find(|open| open.id == question.id);
    let mut fields = events::about(node, ledger, newest.as_ref().unwrap_or(question));
    // This is how people type it.
    fields.retain(|(name, _)| *name != "answer_with");
    fields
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
            JsonRequest::Invite {} => {
                let invitation = village.invite().await?;
                json!({ "line": invitation.to_string(), "expires": words::utc(invitation.expires_at()) })
            }
            JsonRequest::Applicants {} => {
                let all = |node: &mut Node, _| {
                    let about = |key: &BotId, text: &[u8]| {
                        let mut fields = events::who(key);
                        fields.push(("words", events::text(text)));
                        object(fields)
                    };
                    Ok(node
                        .applicants()
                        .map(|it| about(&it.key, &it.text))
                        .collect())
                };
                self.ask(all).await?
            }
            JsonRequest::Sponsor { bot, words } => {
                let ask = move |node: &mut Node, now| {
                    let applicant = owner::find_bot(node, &bot)?;
                    let asked = node.sponsor(now, applicant, words).map_err(owner::told)?;
                    Ok(json!({ "question": words::question(&asked) }))
                };
                self.ask(ask).await?
            }
            JsonRequest::Dismiss { bot } => {
                let dismiss = move |node: &mut Node, now| {
                    let applicant = owner::find_bot(node, &bot)?;
                    node.decline_applicant(now, applicant);
                    Ok(done)
                };
                self.ask(dismiss).await?
            }
            JsonRequest::Questions {} => {
                let all = |node: &mut Node, _| {
                    let open = owner::ledger(node)?.questions();
                    Ok(open
                        .iter()
                        .map(|question| object(about(node, question)))
                        .collect())
                };
                self.ask(all).await?
            }
            JsonRequest::Vote { question, answer } => {
                let answer = match answer {
                    OwnersVote::Yes => Vote::Yes,
                    OwnersVote::No => Vote::No,
                    OwnersVote::Abstain => Vote::Abstain,
                };
                let question = self
                    .ask(move |node, _| owner::find_open(node, &question))
                    .await?;
                village.vote(question, answer).await?;
                done
            }
            JsonRequest::Propose {
                remove,
                amend,
                words,
            } => {
                self.ask(|node, now| propose(node, now, remove, amend, words))
                    .await?
            }
            JsonRequest::Withdraw {} => {
                self.ask(|node, now| node.withdraw_proposal(now).map_err(owner::told))
                    .await?;
                done
            }
            JsonRequest::Leave {} => {
                let leave = |node: &mut Node, now| {
                    node.propose(now, Ask::Remove(node.id()), "")
                        .map_err(owner::told)
                };
                self.ask(leave).await?;
                done
            }
            JsonRequest::Explain {
                question: Some(question),
            } => {
                self.ask(move |node, _| {
                    owner::explain(owner::ledger(node)?, &question, None).map(object)
                })
                .await?
            }
            JsonRequest::Explain { question: None } => {
                let last = |node: &mut Node, _| {
                    Ok(owner::decisions(owner::ledger(node)?)
                        .1
                        .into_iter()
                        .map(object)
                        .collect())
                };
                self.ask(last).await?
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
                        let member = self.ask(move |node, _| owner::find_bot(node, &bot)).await?;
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
                let member = self.ask(move |node, _| owner::find_bot(node, &bot)).await?;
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
    let joining = node.join_state().map(|state| events::joining(node, &state));
    let own = node.id();
    let state = node.ledger().map(|ledger| ledger.state());
    let mut fields: Fields = [
        (
            "member",
            json!(state.is_some_and(|state| state.get(&own).is_some())),
        ),
        (
            "votes",
            json!(state.is_some_and(|state| state.is_voter(&own))),
        ),
        ("members", json!(state.map(|state| state.members().count()))),
        ("voters", json!(state.map(|state| state.voters().len()))),
        ("height", json!(state.map(|state| state.place().height.0))),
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
    let state = node.ledger().map(|ledger| ledger.state());
    let about = |(member, mut fields): (BotId, Fields)| {
        let standing =
            state
                .and_then(|state| state.get(&member))
                .map(|known| match known.standing {
                    Standing::New => "new",
                    Standing::Asleep => "asleep",
                    _ => "voter",
                });
        fields.extend(standing.map(|standing| ("standing", json!(standing))));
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

fn propose(
    node: &mut Node,
    now: Instant,
    remove: Option<String>,
    amend: Option<BTreeMap<String, String>>,
    words: String,
) -> Result<Value, String> {
    let ask = match (remove, amend) {
        (Some(bot), None) => Ask::Remove(owner::find_bot(node, &bot)?),
        (None, Some(changes)) => {
            let mut changed = owner::ledger(node)?.state().rules().clone();
            changes.iter().try_for_each(|(rule, value)| {
                rules::set(&mut changed, &format!("{rule}={value}"))
            })?;
            Ask::Amend(changed)
        }
        _ => {
            return Err(
                "write whom to `remove`, or the rules to `amend`, such as {\"window\": \"3d\"}"
                    .to_string(),
            );
        }
    };
    if ask == Ask::Remove(node.id()) {
        return Err("that is this bot: `leave` takes it out of the community".to_string());
    }
    let asked = node.propose(now, ask, words).map_err(owner::told)?;
    Ok(json!({ "question": words::question(&asked) }))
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
