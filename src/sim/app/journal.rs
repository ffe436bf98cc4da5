//! The timeline of a simulation: what each application asked, received and suffered.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::{self, Write};
use core::time::Duration;

use serde::Serialize;
use serde_json::{Map, Value};

use super::script::Script;
use crate::api::{Error, Event, NamedBot, Request, RequestId, Response};
use crate::time::Instant;

/// The number of lines that the timeline keeps.
const MAX_LINES: usize = 200;
/// Longer texts are truncated to this many characters.
const MAX_TEXT_CHARS: usize = 160;

struct Line {
    at: Instant,
    /// The name of the bot, which is empty for a line about the network.
    bot: String,
    /// The name of the bot that has caused an event.
    from: Option<String>,
    text: String,
}

#[derive(Default)]
pub(super) struct Journal {
    lines: VecDeque<Line>,
    dropped_lines: usize,
    /// The methods of the unanswered requests that have a line, by bot name and request id.
    open_requests: BTreeMap<(String, RequestId), &'static str>,
    /// The seed and the JSON form of the latest script that was played.
    pub(super) script: Option<(u64, String)>,
}

impl Journal {
    pub(super) fn add(&mut self, at: Instant, bot: &str, text: impl fmt::Display) {
        let mut text = text.to_string();
        if let Some((end, _)) = text.char_indices().nth(MAX_TEXT_CHARS) {
            text.replace_range(end.., "...");
        }
        if self.lines.len() == MAX_LINES {
            self.lines.pop_front();
            self.dropped_lines += 1;
        }
        self.lines.push_back(Line {
            at,
            bot: bot.into(),
            from: None,
            text,
        });
    }

    /// Returns the method and the parameters of `request`, or `None` if it would only be noise.
    pub(super) fn describe_request(request: &Request) -> Option<(&'static str, String)> {
        let is_noise = matches!(
            request,
            Request::Sleep(_) | Request::GetTime(_) | Request::Cancel(_)
        );
        (!is_noise).then(|| (request.name(), compact(request, Some("params"))))
    }

    pub(super) fn add_request(
        &mut self,
        at: Instant,
        bot: &str,
        id: RequestId,
        description: Option<(&'static str, String)>,
    ) {
        if let Some((method, params)) = description {
            self.add(at, bot, format_args!("{method} {params}"));
            self.open_requests.insert((bot.into(), id), method);
        }
    }

    pub(super) fn add_response(
        &mut self,
        at: Instant,
        bot: &str,
        id: RequestId,
        result: &Result<Response, Error>,
    ) {
        let Some(method) = self.open_requests.remove(&(bot.into(), id)) else {
            return;
        };
        let outcome = match result {
            Ok(response) => format!("ok {}", compact(response, Some("result"))),
            Err(error) => format!("failed: {error:?}"),
        };
        self.add(at, bot, format_args!("{method} -> {outcome}"));
    }

    pub(super) fn add_event(&mut self, at: Instant, bot: &str, event: &Event) {
        if *event == Event::Ended {
            return;
        }
        self.add(at, bot, format_args!("event {}", compact(event, None)));
        if let Some(line) = self.lines.back_mut() {
            line.from = origin(event).map(|from| from.name.clone());
        }
    }

    /// Forgets the unanswered requests of a bot that restarts, because request ids start again.
    pub(super) fn forget_requests(&mut self, bot: &str) {
        self.open_requests.retain(|(name, _), _| name != bot);
    }

    pub(super) fn set_script(&mut self, script: &Script<impl Serialize>) {
        self.script = serde_json::to_string(script)
            .ok()
            .map(|json| (script.seed, json));
    }

    pub(super) fn timeline(&self) -> String {
        let mut out = String::new();
        if self.dropped_lines > 0 {
            out = format!("({} earlier lines omitted)\n", self.dropped_lines);
        }
        let names = self.lines.iter().map(|line| line.bot.chars().count());
        let width = names.max().unwrap_or(0);
        for Line { at, bot, text, .. } in &self.lines {
            let _ = writeln!(
                out,
                "{:>9.3} s  {bot:width$}  {}",
                seconds(*at),
                text.trim_end()
            );
        }
        out
    }

    /// Draws each line as an arrow from the bot that has caused it, or else as a note.
    pub(super) fn mermaid(&self) -> String {
        // One lane for each bot, in the order of first appearance.
        let mut names: Vec<&str> = Vec::new();
        for line in &self.lines {
            for name in line.from.iter().chain([&line.bot]) {
                if !name.is_empty() && !names.contains(&name.as_str()) {
                    names.push(name);
                }
            }
        }
        let lane = |name: &str| names.iter().position(|other| *other == name);

        let mut out = String::from("sequenceDiagram\n");
        for (lane, name) in names.iter().enumerate() {
            let _ = writeln!(out, "    participant B{lane} as {}", escape(name));
        }
        for line in &self.lines {
            let shape = match (line.from.as_deref().and_then(lane), lane(&line.bot)) {
                (Some(from), Some(to)) if from != to => format!("B{from}->>B{to}"),
                (_, Some(bot)) => format!("Note over B{bot}"),
                // A line about the network has no bot, and spans all lanes.
                (_, None) => format!("Note over B0,B{}", names.len().saturating_sub(1)),
            };
            let text = escape(line.text.trim_end());
            let _ = writeln!(out, "    {shape}: {:.3} s {text}", seconds(line.at));
        }
        out
    }
}

/// Returns the member whose action an event reports.
fn origin(event: &Event) -> Option<&NamedBot> {
    match event {
        Event::Changed(change) => Some(&change.author),
        Event::CounterChanged(change) => Some(&change.author),
        Event::Post(post) => Some(&post.from),
        Event::Message(message) => Some(&message.from),
        Event::Invocation(invocation) => Some(&invocation.caller),
        Event::CallResult { from, .. } | Event::Voted { voter: from, .. } => Some(from),
        _ => None,
    }
}

/// Replaces the characters that Mermaid would interpret with its entity codes.
fn escape(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        if c.is_control() || "#;<>&%".contains(c) {
            let _ = write!(out, "#{};", u32::from(c));
        } else {
            out.push(c);
        }
    }
    out
}

pub(super) fn seconds(at: Instant) -> f64 {
    Duration::from_nanos(at.as_nanos()).as_secs_f64()
}

/// Formats the JSON form of `value`, or one member of it, as `key=value` pairs without nulls.
fn compact(value: &impl Serialize, member: Option<&str>) -> String {
    let json = serde_json::to_value(value).unwrap_or_default();
    match member.map_or(&json, |member| &json[member]) {
        Value::Null => String::new(),
        Value::Object(fields) => compact_fields(fields),
        other => other.to_string(),
    }
}

/// Formats the fields of a JSON object, without those that add little to a timeline.
fn compact_fields(fields: &Map<String, Value>) -> String {
    // The tag of an event comes first, and without its key.
    let tag = fields.get("type").and_then(Value::as_str);
    let mut out = tag.map(|tag| format!("{tag} ")).unwrap_or_default();

    for (key, value) in fields {
        let is_omitted = match key.as_str() {
            "type" | "kind" | "written_at" | "sent_at" => true,
            "id" => tag == Some("post"),
            _ => false,
        };
        if is_omitted || value.is_null() {
            continue;
        }
        // An object with an id and a name is a bot, which is shown by its name alone.
        let name = value.get("id").and(value.get("name"));
        let _ = write!(out, "{key}={} ", name.unwrap_or(value));
    }
    out
}
