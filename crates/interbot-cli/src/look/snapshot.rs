//! What a bot told last of its community, in the form in which people look at it.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::words;

/// Events that are kept, the newest first: as many as somebody reads.
const MAX_EVENTS: usize = 100;
/// Letters of an id that are enough to know it by.
const SHORT: usize = 12;

/// The answers of `JSON.md`, named by their methods.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Snapshot {
    pub(crate) ready: Value,
    pub(crate) status: Value,
    pub(crate) health: Value,
    /// How things are, in three lines.
    pub(crate) summary: [String; 3],
    /// This bot, its neighbours, and behind each of them whom it hears through it: `depth` says so,
    /// and `away` who is.
    pub(crate) members: Vec<Value>,
    pub(crate) proposals: Vec<Value>,
    /// The newest first, with the explanation of each.
    pub(crate) decisions: Vec<Value>,
    pub(crate) events: VecDeque<EventLine>,
    /// Seconds since 1970.
    pub(crate) at: u64,
    /// Why there is nothing newer.
    pub(crate) trouble: Option<String>,
}

/// An event in words.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct EventLine {
    /// Seconds since 1970.
    pub(crate) at: u64,
    pub(crate) says: String,
}

impl Snapshot {
    /// Takes what the bot says of the members; who it is and how they are is known by then.
    pub(crate) fn set_members(&mut self, members: &Value) {
        let mut all = members.as_array().cloned().unwrap_or_default();
        let is_linked = |member: &Value| member["linked"] == true;
        let neighbours: Vec<Value> = all
            .iter()
            .filter(|one| is_linked(one))
            .map(|one| one["member"].clone())
            .collect();
        for member in &mut all {
            member["depth"] = json!(match () {
                () if member["member"] == self.ready["bot"] => 0,
                () if !is_linked(member) && neighbours.contains(&member["via"]) => 2,
                () => 1,
            });
            let is_missed = self.health["unreachable"]
                .as_array()
                .is_some_and(|away| away.contains(&member["member"]));
            member["away"] = json!(is_missed || member["is"] != "there");
        }
        all.sort_by_cached_key(|member| {
            let depth = member["depth"].as_u64();
            let branch = if depth == Some(2) {
                &member["via"]
            } else {
                &member["member"]
            };
            (
                depth != Some(0),
                branch.to_string(),
                depth,
                member["hops"].as_u64(),
            )
        });
        self.members = all;
        self.summary = self.summarised();
    }

    fn summarised(&self) -> [String; 3] {
        let (status, data) = (&self.status, &self.status["data"]);
        let says = |answer: &Value| answer["says"].as_str().unwrap_or_default().to_string();
        let count = |field: &str| status[field].as_u64().unwrap_or(0);
        let people = format!(
            "{} members, {} vote, linked with {}",
            count("members"),
            count("voters"),
            count("links")
        );
        // On its way in, a bot does not know how the others are.
        let health = if self.health.is_null() {
            says(&status["joining"])
        } else {
            says(&self.health)
        };
        // People know names.
        let named = |word: &str| {
            let short = word.trim_end_matches([',', '.']);
            let ids = self
                .members
                .iter()
                .filter_map(|member| member["member"].as_str());
            let id = ids
                .filter(|_| short.len() == SHORT)
                .find(|id| id.starts_with(short));
            id.map_or(word.to_string(), |id| self.name(id) + &word[short.len()..])
        };
        let health = health.split(' ').map(named).collect::<Vec<_>>().join(" ");
        let has_all = |member: &&Value| member["has_all_data"] == true && member["away"] == false;
        let whole = self.members.iter().filter(has_all).count();
        let data = match data["state"].as_str() {
            None => "no data are shared".to_string(),
            Some("synchronised") => {
                format!(
                    "{} entries of data; {whole} of {} members have all of them",
                    data["entries"],
                    self.members.len()
                )
            }
            Some(_) => format!(
                "{} entries of data; this bot {}",
                data["entries"],
                says(data)
            ),
        };
        [people, health, data]
    }

    /// A bot by its name, if it has one, and the beginning of its id, which nobody can take from
    /// it.
    pub(crate) fn name(&self, id: &str) -> String {
        let short = id.get(..SHORT).unwrap_or(id);
        let member = self.members.iter().find(|member| member["member"] == id);
        match member.and_then(|member| member["name"].as_str()) {
            Some(name) => format!("{name} ({short})"),
            None => short.to_string(),
        }
    }

    /// What a proposal or a decision is about.
    pub(crate) fn subject(&self, proposal: &Value) -> String {
        let action = proposal["action"]
            .as_str()
            .unwrap_or("something that is not known any more");
        if let Some(who) = proposal["who"].as_str() {
            return format!("{action}: {}", self.name(who));
        }
        let changes: Vec<&str> = proposal["changes"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect();
        if changes.is_empty() {
            action.to_string()
        } else {
            format!("{action}: {}", changes.join(", "))
        }
    }

    pub(crate) fn add_event(&mut self, at: u64, event: &Value) {
        if event["event"] == "ready" {
            self.ready = event.clone();
        } else if let Some(says) = self.told(event) {
            self.events.push_front(EventLine {
                at,
                says: words::visible(&says),
            });
            self.events.truncate(MAX_EVENTS);
        }
    }

    fn told(&self, event: &Value) -> Option<String> {
        let text = |field: &str| event[field].as_str().unwrap_or_default();
        let who = |field: &str| self.name(text(field));
        Some(match text("event") {
            "post" if event["text"].is_string() => format!("{}: {}", who("from"), text("text")),
            "post" => format!("{} posts something that is no text", who("from")),
            "proposed" => format!("{} proposes to {}", who("author"), self.subject(event)),
            "decided" => format!("proposal {}: {}", event["proposal"], text("outcome")),
            "admitted" => format!("{} is a member now", who("who")),
            "removed" => format!("{} is no member any more", who("who")),
            "changed" => format!("{}/{} was written", text("namespace"), text("key")),
            "missed" => format!("{} events came too fast to be shown", event["events"]),
            // Those that come later say so themselves.
            _ => match event["lines"].as_array() {
                Some(lines) => lines
                    .iter()
                    .filter_map(Value::as_str)
                    .collect::<Vec<_>>()
                    .join(" "),
                None => event["says"].as_str()?.to_string(),
            },
        })
    }
}

/// A span by its largest unit, such as `3 m`.
pub(crate) fn brief(seconds: u64) -> String {
    interbot_host::format_duration_briefly(std::time::Duration::from_secs(seconds))
}
