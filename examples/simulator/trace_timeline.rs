//! Builds a sequence diagram timeline from the trace events of a single bot.

use std::collections::BTreeMap;

use interbot::sim::timeline::{Delivery, EventKind, Severity, Timeline, TimelineEvent};
use interbot::trace::{TraceEvent, TraceKind};
use serde_json::Value;

/// Converts one bot's trace events into a sequence diagram timeline, with one column for that bot
/// and one for each of its links.
///
/// A trace covers only one end of a link, so frames are drawn with zero transit time.
pub(crate) fn from_trace(title: &str, events: &[TraceEvent]) -> Timeline {
    let mut timeline = Timeline {
        title: title.to_string(),
        ..Timeline::default()
    };
    let Some(first) = events.first() else {
        return timeline;
    };
    timeline.lanes.push(format!("{:?}", first.node));
    let mut lanes: BTreeMap<u64, usize> = BTreeMap::new();
    for event in events {
        let Some(link) = event.link.map(|link| link.0) else {
            continue;
        };
        let next = timeline.lanes.len();
        let lane = *lanes.entry(link).or_insert(next);
        if lane == next {
            timeline.lanes.push(format!("link {link}"));
        }
        if let (Some(peer), Some(name)) = (event.peer, timeline.lanes.get_mut(lane)) {
            *name = format!("link {link}: {peer:?}");
        }
    }
    for event in events {
        let lane = event.link.and_then(|link| lanes.get(&link.0).copied());
        timeline.events.extend(timeline_event(event, lane));
    }
    timeline
}

fn timeline_event(event: &TraceEvent, lane: Option<usize>) -> Option<TimelineEvent> {
    let event_at = |lane, kind| {
        Some(TimelineEvent {
            at: event.t_mono,
            lane,
            kind,
        })
    };
    let frame = |to| {
        let (label, bytes) = (String::new(), event.fields["bytes"].as_u64().unwrap_or(0));
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        EventKind::Frame {
            to,
            label,
            bytes,
            delivery: Delivery::Arrived(event.t_mono),
            retransmit: false,
        }
    };
    match (event.kind, lane) {
        (TraceKind::BytesOut, Some(lane)) => event_at(0, frame(lane)),
        (TraceKind::BytesIn, Some(lane)) => event_at(lane, frame(0)),
        (TraceKind::BytesIn | TraceKind::BytesOut | TraceKind::MessageOut, _) => None,
        (TraceKind::MessageIn, _) if event.fields["post_seq"].is_null() => None,
        (TraceKind::Persist | TraceKind::Persisted | TraceKind::Dialled, _) => None,
        (kind, lane) => {
            let severity = match kind {
                TraceKind::LinkUp => Severity::Success,
                TraceKind::LinkDown | TraceKind::Refused => Severity::Error,
                _ => Severity::Info,
            };
            let link = lane.map(|_| event.link.map_or(0, |link| link.0));
            event_at(
                0,
                EventKind::Note {
                    text: note(event, link),
                    severity,
                },
            )
        }
    }
}

fn note(event: &TraceEvent, link: Option<u64>) -> String {
    let mut parts: Vec<String> = [event.kind.to_string().replace('_', " ")].into();
    parts.extend(link.map(|link| format!("link {link}")));
    for name in [
        "reason", "message", "suite", "post_seq", "members", "event", "state", "height",
    ] {
        match &event.fields[name] {
            Value::Null => {}
            Value::String(text) => parts.push(text.clone()),
            value => parts.push(format!("{} {value}", name.replace('_', " "))),
        }
    }
    parts.join(", ")
}
