//! The timeline of a simulation: what each application asked, received and suffered.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use core::fmt::{self, Write};
use core::time::Duration;

use serde::Serialize;
use serde_json::Value;

use super::script::Script;
use crate::api::{Error, Event, Request, RequestId, Response};
use crate::time::Instant;

/// The number of lines that the timeline keeps.
const MAX_LINES: usize = 200;
/// Longer texts are truncated to this many characters.
const MAX_TEXT_CHARS: usize = 160;

#[derive(Default)]
pub(super) struct Journal {
    /// The time, the bot's name and the text of each line.
    lines: VecDeque<(Instant, String, String)>,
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
        self.lines.push_back((at, bot.into(), text));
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
        if *event != Event::Ended {
            self.add(at, bot, format_args!("event {}", compact(event, None)));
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
        let names = self.lines.iter().map(|(_, bot, _)| bot.chars().count());
        let width = names.max().unwrap_or(0);
        for (at, bot, text) in &self.lines {
            let _ = writeln!(
                out,
                "{:>9.3} s  {bot:width$}  {}",
                seconds(*at),
                text.trim_end()
            );
        }
        out
    }
}

pub(super) fn seconds(at: Instant) -> f64 {
    Duration::from_nanos(at.as_nanos()).as_secs_f64()
}

/// Formats the JSON form of `value`, or one member of it, as `key=value` pairs without nulls.
fn compact(value: &impl Serialize, member: Option<&str>) -> String {
    let json = serde_json::to_value(value).unwrap_or_default();
    match member.map_or(&json, |member| &json[member]) {
        Value::Null => String::new(),
        Value::Object(fields) => {
            let mut out = String::new();
            // The tag of an event comes first. The merge kind and the timestamps add little.
            if let Some(Value::String(tag)) = fields.get("type") {
                out = format!("{tag} ");
            }
            for (key, value) in fields {
                let is_shown = !matches!(key.as_str(), "type" | "kind" | "written_at" | "sent_at");
                if is_shown && !value.is_null() {
                    // A bot is shown by its name alone.
                    let name = value.get("id").and(value.get("name"));
                    let _ = write!(out, "{key}={} ", name.unwrap_or(value));
                }
            }
            out
        }
        other => other.to_string(),
    }
}
