//! The trace of one bot as a story: what came in and went out, whoever was at the other end.
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::Value;

use super::draw::{Fate, Happening, Mood, Story, What};
use crate::trace::{TraceEvent, TraceKind};

impl Story {
    /// The story of one bot, from its trace: a lane for the bot and one for each of its links. A trace knows one end only, so bytes arrive
    /// in the picture at the moment at which they leave.
    #[must_use]
    pub fn from_trace(title: &str, events: &[TraceEvent]) -> Self {
        let mut story = Self {
            title: title.to_string(),
            ..Self::default()
        };
        let Some(first) = events.first() else {
            return story;
        };
        story.lanes.push(format!("{:?}", first.node));
        let mut lanes: BTreeMap<u64, usize> = BTreeMap::new();
        for event in events {
            let Some(span) = event.span.map(|span| span.0) else {
                continue;
            };
            let next = story.lanes.len();
            let lane = *lanes.entry(span).or_insert(next);
            if lane == next {
                story.lanes.push(format!("link {span}"));
            }
            if let (Some(peer), Some(name)) = (event.peer, story.lanes.get_mut(lane)) {
                *name = format!("link {span}: {peer:?}");
            }
        }
        for event in events {
            let lane = event.span.and_then(|span| lanes.get(&span.0).copied());
            story.events.extend(happening(event, lane));
        }
        story
    }
}

fn happening(event: &TraceEvent, lane: Option<usize>) -> Option<Happening> {
    let happens = |lane, what| {
        Some(Happening {
            at: event.t_mono,
            lane,
            what,
        })
    };
    let frame = |to| {
        let (label, bytes) = (String::new(), event.fields["bytes"].as_u64().unwrap_or(0));
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        What::Frame {
            to,
            label,
            bytes,
            fate: Fate::Arrived(event.t_mono),
            retransmit: false,
        }
    };
    match (event.kind, lane) {
        (TraceKind::BytesOut, Some(lane)) => happens(0, frame(lane)),
        (TraceKind::BytesIn, Some(lane)) => happens(lane, frame(0)),
        (TraceKind::BytesIn | TraceKind::BytesOut | TraceKind::MessageOut, _) => None,
        (TraceKind::MessageIn, _) if event.fields["post_seq"].is_null() => None,
        (TraceKind::Persist | TraceKind::Persisted | TraceKind::Dialled, _) => None,
        (kind, lane) => {
            let mood = match kind {
                TraceKind::LinkUp => Mood::Good,
                TraceKind::Closed | TraceKind::Refused => Mood::Bad,
                _ => Mood::Plain,
            };
            let link = lane.map(|_| event.span.map_or(0, |span| span.0));
            happens(
                0,
                What::Note {
                    text: note(event, link),
                    mood,
                },
            )
        }
    }
}

fn note(event: &TraceEvent, link: Option<u64>) -> String {
    let mut words: Vec<String> = [event.kind.to_string().replace('_', " ")].into();
    words.extend(link.map(|link| format!("link {link}")));
    for name in [
        "reason", "message", "suite", "post_seq", "members", "what", "state", "height",
    ] {
        match &event.fields[name] {
            Value::Null => {}
            Value::String(text) => words.push(text.clone()),
            value => words.push(format!("{} {value}", name.replace('_', " "))),
        }
    }
    words.join(", ")
}
