//! Draws the log of a run as pictures.
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::log::{self, LogEntry};
use super::network::Network;
use super::timeline::{
    self, EventKind, LinkSpan, Outage, Series, Severity, Timeline, TimelineEvent,
};
use crate::node::Event;
use crate::protocol::broadcast::PostId;
use crate::time::Instant;

impl Network {
    /// The run so far as a story; empty unless a [log is kept](Network::enable_log).
    #[must_use]
    pub fn timeline(&self, title: &str) -> Timeline {
        let entries = self.log.iter().flat_map(|log| &log.entries);
        let events = entries.map(|(at, entry)| TimelineEvent {
            at: *at,
            lane: lane(entry),
            kind: event_kind(entry),
        });
        Timeline {
            title: title.to_string(),
            lanes: self.lanes(),
            events: events.collect(),
        }
    }

    /// Who was linked with whom, and when, as an SVG; empty unless a [log is kept](Network::enable_log).
    #[must_use]
    pub fn link_map(&self, title: &str) -> String {
        let Some(log) = &self.log else {
            return timeline::link_map(title, &self.lanes(), &[], &[], self.now);
        };
        // Both ends tell of a link: one story is enough, that of the end which saw it longer.
        let mut spans: BTreeMap<(usize, usize, u64), LinkSpan> = BTreeMap::new();
        for lifetime in &log.links {
            let (a, b) = (
                lifetime.bot.min(lifetime.peer),
                lifetime.bot.max(lifetime.peer),
            );
            let second = lifetime.from.as_nanos() / 1_000_000_000;
            let (to, end) = match &lifetime.to {
                Some((to, reason)) => (Some(*to), reason.clone()),
                None => (None, String::new()),
            };
            let key = (0..=1)
                .map(|early| (a, b, second.saturating_sub(early)))
                .find(|key| spans.contains_key(key));
            let merged = spans
                .entry(key.unwrap_or((a, b, second)))
                .or_insert(LinkSpan {
                    a,
                    b,
                    from: lifetime.from,
                    to,
                    close_reason: end.clone(),
                });
            if merged
                .to
                .is_some_and(|merged| to.is_none_or(|to| to > merged))
            {
                (merged.to, merged.close_reason) = (to, end);
            }
        }
        let spans: Vec<LinkSpan> = spans.into_values().collect();
        timeline::link_map(title, &self.lanes(), &spans, &outages(log), self.now)
    }

    /// How fast posts spread, as an SVG: for each share of the time since its publishing, how much of the copies of all
    /// posts had been handed over.
    #[must_use]
    pub fn convergence(&self, title: &str) -> String {
        let mut published: BTreeMap<PostId, Instant> = BTreeMap::new();
        let mut deliveries: Vec<(PostId, Instant)> = Vec::new();
        for bot in self.bots() {
            for (at, event) in self.events(bot) {
                match event {
                    Event::Published { id } => drop(published.entry(*id).or_insert(*at)),
                    Event::Post { post, .. } => deliveries.push((post.id(), *at)),
                    _ => {}
                }
            }
        }
        let mut delays: Vec<u64> = deliveries
            .iter()
            .filter_map(|(id, at)| {
                Some(at.as_nanos().saturating_sub(published.get(id)?.as_nanos()))
            })
            .collect();
        delays.sort_unstable();
        let total = delays.len().max(1);
        let mut points: Vec<(Instant, f64)> = [(Instant::ZERO, 0.0)].into();
        for (number, delay) in delays.iter().enumerate() {
            // A thousand steps are more than a picture has pixels.
            if number % total.div_ceil(1000) == 0 || number + 1 == delays.len() {
                points.push((
                    Instant::from_nanos(*delay),
                    (number + 1) as f64 / total as f64,
                ));
            }
        }
        let name = format!("{} copies of {} posts", delays.len(), published.len());
        timeline::convergence(title, &[Series { name, points }])
    }

    fn lanes(&self) -> Vec<String> {
        let name = |host: &super::host::SimHost, at: usize| match host.cold.attack {
            Some(attack) => format!(
                "bot {at}, {}",
                format!("{attack:?}")
                    .split(' ')
                    .next()
                    .unwrap_or("liar")
                    .to_lowercase()
            ),
            None => format!("bot {at}"),
        };
        self.hosts
            .iter()
            .enumerate()
            .map(|(at, host)| name(host, at))
            .collect()
    }
}

fn lane(entry: &LogEntry) -> usize {
    match entry {
        LogEntry::Frames { from, .. } => *from,
        LogEntry::Note { bot, .. } | LogEntry::Down(bot) | LogEntry::Up(bot) => *bot,
    }
}

fn event_kind(entry: &LogEntry) -> EventKind {
    match entry {
        LogEntry::Frames {
            to,
            label,
            bytes,
            delivery,
            ..
        } => EventKind::Frame {
            to: *to,
            label: label.clone(),
            bytes: *bytes,
            delivery: *delivery,
            retransmit: false,
        },
        LogEntry::Note { text, good, .. } => {
            let severity = match good {
                Some(true) => Severity::Success,
                Some(false) => Severity::Error,
                None => Severity::Info,
            };
            EventKind::Note {
                text: text.clone(),
                severity,
            }
        }
        LogEntry::Down(_) => EventKind::Down,
        LogEntry::Up(_) => EventKind::Up,
    }
}

fn outages(log: &log::Log) -> Vec<Outage> {
    let mut outages: Vec<Outage> = Vec::new();
    for (at, entry) in &log.entries {
        match entry {
            LogEntry::Down(lane) => outages.push(Outage {
                lane: *lane,
                from: *at,
                to: None,
            }),
            LogEntry::Up(lane) => {
                if let Some(outage) = outages.iter_mut().rev().find(|outage| outage.lane == *lane) {
                    outage.to.get_or_insert(*at);
                }
            }
            LogEntry::Frames { .. } | LogEntry::Note { .. } => {}
        }
    }
    outages
}
