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
/// This many of the latest lines are kept whatever their [`Kind`].
const RECENT_LINES: usize = 50;
/// Longer texts are truncated to this many characters.
const MAX_TEXT_CHARS: usize = 160;

/// What a line is about. A full timeline drops the lowest kind first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// A request that changes nothing, or its response.
    Read,
    /// Any other request or response, or an event.
    Activity,
    /// A write to the shared data, a fault, or a note of the test.
    Cause,
}

impl Kind {
    const fn of(request: &Request) -> Self {
        use Request as R;
        match request {
            R::Put(_) | R::PutBatch(_) | R::Delete(_) | R::Increment(_) => Self::Cause,
            R::Append(_) | R::RemoveRecord(_) | R::PurgeHistory(_) => Self::Cause,

            R::Get(_) | R::Scan(_) | R::Count(_) | R::History(_) | R::ScanPast(_) => Self::Read,
            R::GetCounter(_) | R::ScanCounters(_) | R::TopCounters(_) => Self::Read,
            R::GetRecord(_) | R::ScanRecords(_) | R::RandomRecord(_) => Self::Read,
            R::CountRecords(_) | R::GetEndorsed(_) | R::ScanEndorsed(_) => Self::Read,
            R::ListNamespaces(_) | R::CompareData(_) | R::GetClaimWinner(_) => Self::Read,
            R::Ready(_) | R::GetStatus(_) | R::GetMetrics(_) | R::ListPeers(_) => Self::Read,
            R::ListMembers(_) | R::GetMember(_) | R::GetHealth(_) | R::GetRules(_) => Self::Read,
            R::ListProposals(_) | R::GetProposal(_) | R::CheckProposal(_) => Self::Read,
            R::ListInvitations(_) | R::ListJoinRequests(_) | R::GetProof(_) => Self::Read,

            _ => Self::Activity,
        }
    }
}

struct Line {
    at: Instant,
    /// The name of the bot, which is empty for a line about the network.
    bot: String,
    /// The name of the bot that has caused an event.
    from: Option<String>,
    kind: Kind,
    text: String,
    /// For the response to a read, the text of its request.
    read: Option<String>,
    /// How often that read has had this response in all, and when last, if it was repeated.
    repeated: Option<(usize, Instant)>,
}

impl Line {
    fn new(at: Instant, bot: &str, kind: Kind, text: impl fmt::Display) -> Self {
        Self {
            at,
            bot: bot.into(),
            from: None,
            kind,
            text: truncate(text),
            read: None,
            repeated: None,
        }
    }

    fn full_text(&self) -> String {
        let text = self.text.trim_end();
        match self.repeated {
            Some((count, last)) => format!("{text} ({count} times, until {:.3} s)", seconds(last)),
            None => text.into(),
        }
    }
}

/// What the timeline shows of a request.
pub(super) struct Description {
    method: &'static str,
    kind: Kind,
    text: String,
}

#[derive(Default)]
pub(super) struct Journal {
    lines: VecDeque<Line>,
    dropped_lines: usize,
    /// The unanswered requests that have a line, by bot name and request id.
    open_requests: BTreeMap<(String, RequestId), Description>,
    /// The seed and the JSON form of the latest script that was played.
    pub(super) script: Option<(u64, String)>,
}

impl Journal {
    /// Adds a line about a fault, or a note of the test.
    pub(super) fn add(&mut self, at: Instant, bot: &str, text: impl fmt::Display) {
        self.push(Line::new(at, bot, Kind::Cause, text));
    }

    fn push(&mut self, line: Line) {
        if self.lines.len() == MAX_LINES {
            // Of several lines of the lowest kind, this finds the oldest.
            let older = 0..MAX_LINES - RECENT_LINES;
            let least = older.min_by_key(|&index| self.lines[index].kind);
            self.lines.remove(least.unwrap_or(0));
            self.dropped_lines += 1;
        }
        self.lines.push_back(line);
    }

    /// Returns `None` if `request` would only be noise.
    pub(super) fn describe_request(request: &Request) -> Option<Description> {
        let is_noise = matches!(
            request,
            Request::Sleep(_) | Request::GetTime(_) | Request::Cancel(_)
        );
        let method = request.name();
        (!is_noise).then(|| Description {
            method,
            kind: Kind::of(request),
            text: truncate(format!("{method} {}", compact(request, Some("params")))),
        })
    }

    pub(super) fn add_request(
        &mut self,
        at: Instant,
        bot: &str,
        id: RequestId,
        description: Option<Description>,
    ) {
        if let Some(request) = description {
            self.push(Line::new(at, bot, request.kind, &request.text));
            self.open_requests.insert((bot.into(), id), request);
        }
    }

    pub(super) fn add_response(
        &mut self,
        at: Instant,
        bot: &str,
        id: RequestId,
        result: &Result<Response, Error>,
    ) {
        let Some(request) = self.open_requests.remove(&(bot.into(), id)) else {
            return;
        };
        let outcome = match result {
            Ok(response) => format!("ok {}", compact(response, Some("result"))),
            Err(error) => format!("failed: {error:?}"),
        };
        let text = format!("{} -> {outcome}", request.method);
        let mut line = Line::new(at, bot, request.kind, text);
        line.read = (request.kind == Kind::Read).then_some(request.text);
        if !self.fold(&line) {
            self.push(line);
        }
    }

    /// If `response` only repeats what its read has returned the last time, counts it there,
    /// removes the line of its request, and returns `true`.
    ///
    /// The first read after a [cause](Kind::Cause) always keeps its lines: that it has *not* seen a
    /// write may be the fault.
    fn fold(&mut self, response: &Line) -> bool {
        let Some(request) = &response.read else {
            return false;
        };
        let newest_first = self.lines.iter_mut().rev();
        let previous = newest_first
            .take_while(|line| line.kind != Kind::Cause)
            .find(|line| line.bot == response.bot && line.read == response.read);
        let Some(previous) = previous.filter(|line| line.text == response.text) else {
            return false;
        };
        let count = previous.repeated.map_or(1, |(count, _)| count);
        previous.repeated = Some((count + 1, response.at));

        let is_request = |line: &Line| line.bot == response.bot && line.text == *request;
        if let Some(index) = self.lines.iter().rposition(is_request) {
            self.lines.remove(index);
        }
        true
    }

    pub(super) fn add_event(&mut self, at: Instant, bot: &str, event: &Event) {
        if *event == Event::Ended {
            return;
        }
        let text = format!("event {}", compact(event, None));
        let mut line = Line::new(at, bot, Kind::Activity, text);
        line.from = origin(event).map(|from| from.name.clone());
        self.push(line);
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
            out = format!(
                "({} older lines omitted, reads first)\n",
                self.dropped_lines
            );
        }
        let names = self.lines.iter().map(|line| line.bot.chars().count());
        let width = names.max().unwrap_or(0);
        for line in &self.lines {
            let at = seconds(line.at);
            let _ = writeln!(
                out,
                "{at:>9.3} s  {:width$}  {}",
                line.bot,
                line.full_text()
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
            let text = escape(&line.full_text());
            let _ = writeln!(out, "    {shape}: {:.3} s {text}", seconds(line.at));
        }
        out
    }
}

fn truncate(text: impl fmt::Display) -> String {
    let mut text = text.to_string();
    if let Some((end, _)) = text.char_indices().nth(MAX_TEXT_CHARS) {
        text.replace_range(end.., "...");
    }
    text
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
