//! Renders a timeline as a Mermaid sequence diagram.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write as _;
use core::time::Duration;

use super::scene::{FanOut, Scene, SceneItem};
use super::text::{byte_size, count, one_line, rounded_duration, shorten, wrap};
use super::{Delivery, Severity, Timeline};

/// Maximum length of the generated Mermaid source: Mermaid's default limit of 50,000 UTF-16 code
/// units, minus room for a closing note about omitted events.
const MAX_CHARS: usize = 49_500;

/// Maximum number of characters in one label or line of text in a Mermaid diagram.
const MAX_TEXT_CHARS: usize = 200;

/// Width in pixels at which notes are wrapped, because Mermaid does not wrap text.
const NOTE_WIDTH: f64 = 220.0;
const NOTE_LINES: usize = 8;
const LABEL_WIDTH: f64 = 360.0;

pub(super) fn render(timeline: &Timeline) -> String {
    let scene = Scene::new(timeline);
    let mut out = String::from("sequenceDiagram\n");
    if !timeline.title.trim().is_empty() {
        let _ = writeln!(out, "    title {}", escape(&timeline.title));
    }
    for (lane, name) in timeline.lanes.iter().enumerate() {
        let name = escape(&shorten(name, 12.0, NOTE_WIDTH));
        let name = if name.is_empty() {
            format!("{lane}")
        } else {
            name
        };
        let _ = writeln!(out, "    participant B{lane} as {name}");
    }
    let Some(last) = timeline.lanes.len().checked_sub(1) else {
        out += "    participant B0 as none\n    Note over B0: No bots.\n";
        return out;
    };
    let all_lanes = if last == 0 {
        "B0".into()
    } else {
        format!("B0,B{last}")
    };
    let mut omitted = scene.frames_omitted + scene.others_omitted + scene.invalid_lane_events;
    let mut used = utf16_len(&out);
    let mut clock = None;
    for item in &scene.items {
        let idle = item.at().since(clock.unwrap_or(item.at()));
        clock = clock.max(Some(end_time(item)));
        let mut lines = String::new();
        if idle > scene.idle_threshold() {
            let _ = writeln!(
                lines,
                "    Note over {all_lanes}: {} later",
                rounded_duration(idle)
            );
        }
        write_item(&mut lines, item);
        used += utf16_len(&lines);
        if used > MAX_CHARS {
            omitted += event_count(item);
        } else {
            out += &lines;
        }
    }
    if omitted > 0 {
        let _ = writeln!(
            out,
            "    Note over {all_lanes}: {} omitted",
            count(omitted, "event")
        );
    } else if timeline.events.is_empty() {
        let _ = writeln!(out, "    Note over {all_lanes}: No events.");
    }
    out
}

fn utf16_len(text: &str) -> usize {
    text.chars().map(char::len_utf16).sum()
}

/// Returns the time at which an element of the sequence diagram ends, for measuring the idle gap
/// before the next element.
fn end_time(item: &SceneItem<'_>) -> crate::time::Instant {
    match item {
        SceneItem::Run { to, .. } => *to,
        SceneItem::FanOut(fan) => {
            let arrivals = fan.targets.iter().filter_map(|(_, delivery)| {
                if let Delivery::Arrived(at) = delivery {
                    Some(*at)
                } else {
                    None
                }
            });
            arrivals.fold(fan.at, Ord::max)
        }
        _ => item.at(),
    }
}

/// Returns the number of timeline events that one diagram element represents.
fn event_count(item: &SceneItem<'_>) -> usize {
    match item {
        SceneItem::FanOut(fan) => fan.targets.len(),
        SceneItem::Run { frames, .. } => frames.iter().map(|repeated| repeated.count).sum(),
        _ => 1,
    }
}

fn write_item(out: &mut String, item: &SceneItem<'_>) {
    let _ = match item {
        SceneItem::FanOut(fan) => {
            for (to, delivery) in &fan.targets {
                let _ = writeln!(
                    out,
                    "    B{}{}B{to}: {}",
                    fan.lane,
                    arrow(fan, *delivery),
                    frame_label(fan.label, fan.bytes)
                );
            }
            Ok(())
        }
        SceneItem::Run { from, to, frames } => {
            for repeated in frames {
                let (caption, times) =
                    (frame_label(repeated.label, repeated.bytes), repeated.count);
                let _ = writeln!(
                    out,
                    "    B{}->>B{}: {caption} × {times}",
                    repeated.lane, repeated.to
                );
            }
            let first = frames.first().map_or(0, |repeated| repeated.lane);
            let length: Duration = to.since(*from);
            writeln!(
                out,
                "    Note over B{first}: … for {}",
                rounded_duration(length)
            )
        }
        SceneItem::Note {
            lane,
            text,
            severity,
            ..
        } => {
            let sign = match severity {
                Severity::Success => "✓ ",
                Severity::Info => "",
                Severity::Error => "✗ ",
            };
            let lines: Vec<String> = wrap(text, 12.0, NOTE_WIDTH, NOTE_LINES)
                .iter()
                .map(|line| escape(line))
                .collect();
            let caption = if lines.is_empty() {
                "–".into()
            } else {
                lines.join("<br/>")
            };
            writeln!(out, "    Note over B{lane}: {sign}{caption}")
        }
        SceneItem::Down { lane, .. } => writeln!(out, "    Note over B{lane}: ✗ down"),
        SceneItem::Up { lane, .. } => writeln!(out, "    Note over B{lane}: ✓ up"),
    };
}

fn arrow(fan: &FanOut<'_>, delivery: Delivery) -> &'static str {
    match (delivery, fan.retransmit) {
        (Delivery::Arrived(_), false) => "->>",
        (Delivery::Arrived(_), true) => "-->>",
        (Delivery::Lost, false) => "-x",
        (Delivery::Lost, true) => "--x",
        (Delivery::InFlight, false) => "-)",
        (Delivery::InFlight, true) => "--)",
    }
}

fn frame_label(label: &str, bytes: usize) -> String {
    let label = escape(&shorten(label, 12.0, LABEL_WIDTH));
    if label.is_empty() {
        byte_size(bytes)
    } else {
        format!("{label}, {}", byte_size(bytes))
    }
}

/// Escapes text for a Mermaid diagram, by replacing all characters outside an allowlist with entity
/// codes.
///
/// A denylist would have to track Mermaid's grammar, which recognises comments, directives and
/// styles anywhere in the input.
fn escape(text: &str) -> String {
    let mut out = String::new();
    for (index, c) in one_line(text).chars().enumerate() {
        if index == MAX_TEXT_CHARS {
            out.push('…');
            break;
        }
        match c {
            c if c.is_control() => out.push(' '),
            // Mermaid uses this ligature internally to mark entity codes, and it counts as a
            // letter.
            '\u{fb02}' => out += "fl",
            c if c.is_alphanumeric() || " .,_+-/=×→↔…–✓✗".contains(c) => out.push(c),
            c => {
                let _ = write!(out, "#{};", u32::from(c));
            }
        }
    }
    out
}
