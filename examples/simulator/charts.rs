//! Extracts the data for two charts from a simulated network: link lifetimes and post delivery
//! latencies.

use std::collections::BTreeMap;

use interbot::sim::Network;
use interbot::sim::timeline::{EventKind, LinkLifetime, Timeline};
use interbot::{Event, Instant, PostId};

use crate::svg::{self, LinkSpan, Outage, Series};

/// Maximum number of points in the plot of delivery latencies. More would exceed its horizontal
/// resolution.
const MAX_POINTS: usize = 1000;

/// Renders an SVG chart of when each link was open and each bot was down in the simulated network
/// `net`.
pub(crate) fn link_map(net: &Network, title: &str) -> String {
    let timeline = net.timeline(title);
    let spans = merge_endpoints(net.link_lifetimes());
    svg::link_map(
        title,
        &timeline.lanes,
        &spans,
        &outages(&timeline),
        net.now(),
    )
}

/// Renders the cumulative distribution of post delivery latencies as an SVG image.
pub(crate) fn delivery_latency(net: &Network, title: &str) -> String {
    let mut published: BTreeMap<PostId, Instant> = BTreeMap::new();
    let mut deliveries: Vec<(PostId, Instant)> = Vec::new();
    for (at, event) in net.bots().flat_map(|bot| net.events(bot)) {
        match event {
            Event::Published { id } => {
                published.entry(*id).or_insert(*at);
            }
            Event::Post { post, .. } => deliveries.push((post.id(), *at)),
            _ => {}
        }
    }
    let mut latencies: Vec<_> = deliveries
        .iter()
        .filter_map(|(id, at)| Some(at.since(*published.get(id)?)))
        .collect();
    latencies.sort_unstable();

    let total = latencies.len();
    let mut points = vec![(Instant::ZERO, 0.0)];
    for (index, latency) in latencies.into_iter().enumerate() {
        if index % total.div_ceil(MAX_POINTS) == 0 || index + 1 == total {
            points.push((Instant::ZERO + latency, (index + 1) as f64 / total as f64));
        }
    }
    let name = format!("{total} deliveries of {} posts", published.len());
    svg::convergence(title, &[Series { name, points }])
}

/// Merges the two records of each link's lifetime, one logged by each endpoint, into a single
/// interval that lasts until both have closed the link.
///
/// Two observations belong to the same link if they start in the same or in consecutive seconds.
fn merge_endpoints(lifetimes: &[LinkLifetime]) -> Vec<LinkSpan> {
    let mut spans: BTreeMap<(usize, usize, u64), LinkSpan> = BTreeMap::new();
    for lifetime in lifetimes {
        let a = lifetime.bot.min(lifetime.peer);
        let b = lifetime.bot.max(lifetime.peer);
        let second = lifetime.from.as_nanos() / 1_000_000_000;
        let (to, close_reason) = match &lifetime.to {
            Some((to, reason)) => (Some(*to), reason.clone()),
            None => (None, String::new()),
        };
        let key = [second, second.saturating_sub(1)]
            .map(|second| (a, b, second))
            .into_iter()
            .find(|key| spans.contains_key(key));
        if let Some(span) = key.and_then(|key| spans.get_mut(&key)) {
            if span.to.is_some_and(|end| to.is_none_or(|to| to > end)) {
                span.to = to;
                span.close_reason = close_reason;
            }
        } else {
            let from = lifetime.from;
            spans.insert(
                (a, b, second),
                LinkSpan {
                    a,
                    b,
                    from,
                    to,
                    close_reason,
                },
            );
        }
    }
    spans.into_values().collect()
}

fn outages(timeline: &Timeline) -> Vec<Outage> {
    let mut outages: Vec<Outage> = Vec::new();
    for event in &timeline.events {
        let lane = event.lane;
        match event.kind {
            EventKind::Down => outages.push(Outage {
                lane,
                from: event.at,
                to: None,
            }),
            EventKind::Up => {
                if let Some(outage) = outages.iter_mut().rfind(|outage| outage.lane == lane) {
                    outage.to.get_or_insert(event.at);
                }
            }
            _ => {}
        }
    }
    outages
}
