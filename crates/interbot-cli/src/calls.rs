//! Commands that this bot offers to others, and those that it has others run.

use std::collections::BTreeMap;

use bytes::Bytes;
use interbot::protocol::commands::{
    CallError, CallId, CallStatus, CallTarget, CommandScope, HandlerResult, Invocation,
    InvocationId, Principal, ShortText,
};
use interbot::{BotId, CallRequest, CommandEvent, CommandName, Instant, Node};
use interbot_host::Hint;
use serde_json::{Value, json};

use crate::run::{Fields, TerminalApp, name, say};
use crate::words;

/// Everything that can be typed; the first word names the command.
pub(crate) const HELP: [&str; 5] = [
    "offer NAME [TEXT]: let members call NAME; the bot answers TEXT, or waits until you answer",
    "answer CALL TEXT, refuse CALL WORDS: answer a call that waits for you",
    "unoffer NAME: offer it no longer",
    "offers: what everybody offers",
    "call all|any|ID NAME [TEXT]: have all run it, one of those who offer it, or this bot",
];

/// What is offered and called here.
#[derive(Default)]
pub(crate) struct Calls {
    /// What is answered by itself.
    texts: BTreeMap<String, String>,
    /// What waits for the owner.
    waiting: Vec<InvocationId>,
}

/// Carries out a command about commands; nothing when it is none. The error says what to do
/// instead.
pub(crate) fn command(
    app: &mut TerminalApp,
    node: &mut Node,
    now: Instant,
    line: &str,
) -> Option<Result<(), String>> {
    let (verb, rest) = split(line.trim());
    let (first, more) = split(rest);
    Some(match verb {
        "offer" if !first.is_empty() => offer(app, node, now, first, more),
        "offer" => Err("write `offer NAME`, or `offer NAME TEXT`".to_string()),
        "unoffer" if !first.is_empty() && more.is_empty() => {
            let card = node.heads().info(&node.id()).unwrap_or_default();
            if !card.commands.iter().any(|offer| offer.name == first) {
                return Some(Err(format!(
                    "this bot does not offer `{first}`: see `offers`"
                )));
            }
            app.calls.texts.remove(first);
            node.unregister_command(now, first);
            say("offered_no_longer", &[("command", json!(first))]);
            Ok(())
        }
        "unoffer" => Err("write `unoffer NAME`".to_string()),
        "offers" if rest.is_empty() => offers(node),
        "answer" | "refuse" if first.is_empty() => Err(format!(
            "write `{verb} CALL TEXT`, with the `call` that `called` named"
        )),
        "answer" => finish(app, node, now, first, HandlerResult::Done(text(more))),
        "refuse" => finish(
            app,
            node,
            now,
            first,
            HandlerResult::Refused(ShortText::new(more)),
        ),
        "call" => call(node, now, first, more),
        _ => return None,
    })
}

fn split(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace)
        .map_or((text, ""), |(first, rest)| (first, rest.trim_start()))
}

fn command_name(typed: &str) -> Result<CommandName, String> {
    CommandName::new(typed).map_err(|error| format!("`{typed}`: {error}"))
}

fn offer(
    app: &mut TerminalApp,
    node: &mut Node,
    now: Instant,
    typed: &str,
    text: &str,
) -> Result<(), String> {
    let offered = command_name(typed)?;
    let help = if text.is_empty() {
        "its owner answers"
    } else {
        "answers by itself"
    };
    node.register_command(now, offered.clone(), help)
        .map_err(|error| error.to_string())?;
    node.grant(now, Principal::AnyMember, CommandScope::Named(offered));
    app.calls.texts.remove(typed);
    if !text.is_empty() {
        app.calls.texts.insert(typed.to_string(), text.to_string());
    }
    say("offered", &[("command", json!(typed))]);
    Ok(())
}

fn offers(node: &Node) -> Result<(), String> {
    let heads = node.heads();
    let mut count = 0;
    for member in heads.members() {
        for offer in heads
            .info(member)
            .into_iter()
            .flat_map(|card| card.commands)
        {
            say(
                "offer",
                &[
                    ("command", json!(offer.name)),
                    ("by", name(*member)),
                    ("help", json!(offer.help)),
                ],
            );
            count += 1;
        }
    }
    say("listed", &[("offers", json!(count))]);
    Ok(())
}

fn call(node: &mut Node, now: Instant, whom: &str, rest: &str) -> Result<(), String> {
    let (typed, argument) = split(rest);
    if typed.is_empty() {
        return Err(
            "write `call all NAME`, `call any NAME` or `call ID NAME`, with a text if you like"
                .to_string(),
        );
    }
    let target = match whom {
        "all" => CallTarget::All,
        "any" => CallTarget::Any,
        id => CallTarget::One(find(node, id)?),
    };
    let call = node.call(
        now,
        CallRequest::new(target, command_name(typed)?, text(argument)),
    );
    let call = call.map_err(|error| match error {
        CallError::NoTarget if whom == "any" => {
            format!("nobody else offers `{typed}`: `offers` shows what there is")
        }
        error => error.with_hint(),
    })?;
    say(
        "calling",
        &[("call", short(&call)), ("command", json!(typed))],
    );
    Ok(())
}

/// A member, by the first characters of its id.
fn find(node: &Node, typed: &str) -> Result<BotId, String> {
    let members = node.heads().members();
    let mut found = members
        .iter()
        .filter(|member| typed.len() > 4 && member.to_string().starts_with(typed));
    match (found.next(), found.next()) {
        (Some(member), None) => Ok(*member),
        (Some(_), Some(_)) => Err(format!(
            "`{typed}` stands for several members: write more of the id"
        )),
        (None, _) => Err(format!("no member is named `{typed}`: see `who`")),
    }
}

fn finish(
    app: &mut TerminalApp,
    node: &mut Node,
    now: Instant,
    typed: &str,
    outcome: HandlerResult,
) -> Result<(), String> {
    let found = app
        .calls
        .waiting
        .iter()
        .position(|run| !typed.is_empty() && words::hex(&run.call.0).starts_with(typed));
    let Some(at) = found else {
        return Err(format!("no call named `{typed}` waits for an answer"));
    };
    node.respond(now, &app.calls.waiting[at], outcome)
        .map_err(|error| error.to_string())?;
    app.calls.waiting.remove(at);
    Ok(())
}

/// Tells what happened to calls, and answers what can be answered at once.
pub(crate) fn tell(app: &mut TerminalApp, node: &mut Node, now: Instant, event: &CommandEvent) {
    match event {
        CommandEvent::Invocation(run) => on_run(app, node, now, run),
        CommandEvent::Status {
            call,
            from,
            status: answer,
        } => {
            let mut fields: Fields = [("call", short(call)), ("from", name(*from))].into();
            fields.extend(about(answer));
            say("answer", &fields);
        }
        CommandEvent::Ended {
            call,
            unfinished: missing,
        } => {
            let missing: Vec<Value> = missing.iter().map(|(who, _)| name(*who)).collect();
            say(
                "call_over",
                &[("call", short(call)), ("no_answer", json!(missing))],
            );
        }
        // Nothing that this version knows.
        _ => {}
    }
}

fn on_run(app: &mut TerminalApp, node: &mut Node, now: Instant, run: &Invocation) {
    let called = run.name.as_str();
    let mut fields: Fields = [
        ("call", short(&run.id.call)),
        ("by", name(run.id.caller)),
        ("command", json!(called)),
    ]
    .into();
    fields.push(("text", value(&run.arguments)));
    if let Some(answer) = app.calls.texts.get(called) {
        // It was begun just now.
        let _ = node.respond(now, &run.id, HandlerResult::Done(text(answer)));
    } else {
        app.calls.waiting.push(run.id);
        fields.push((
            "says",
            json!(format!(
                "type `answer {} TEXT`",
                &words::hex(&run.id.call.0)[..8]
            )),
        ));
    }
    say("called", &fields);
}

fn about(answer: &CallStatus) -> Fields {
    let says = match answer {
        CallStatus::Accepted => "runs it",
        CallStatus::Busy => "is busy, and asked again",
        CallStatus::ClockSkew => "has a clock that is more than a day off",
        CallStatus::Done(result) => {
            return [("says", json!("done")), ("text", value(result))].into();
        }
        CallStatus::Failed(why) => {
            return [("says", json!("failed")), ("why", json!(why.as_str()))].into();
        }
        CallStatus::Refused(why) => {
            return [("says", json!("refused")), ("why", json!(why.as_str()))].into();
        }
        CallStatus::Interrupted => "stopped while it ran: nobody knows how far it came",
        CallStatus::UnknownCommand => "does not offer it",
        CallStatus::NotAllowed => "does not let this bot run it",
        _ => "came too late to it",
    };
    [("says", json!(says))].into()
}

/// A text as these bots send it: one CBOR value.
fn text(text: &str) -> Bytes {
    let mut out = Vec::new();
    ciborium::into_writer(text, &mut out).expect("a vector takes all");
    out.into()
}

fn value(bytes: &[u8]) -> Value {
    ciborium::from_reader::<String, _>(bytes)
        .map_or_else(|_| json!({ "cbor": words::hex(bytes) }), |text| json!(text))
}

fn short(call: &CallId) -> Value {
    json!(words::hex(&call.0[..4]))
}
