//! The event log of a simulation run, from which sequence diagrams are built.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::timeline::{Delivery, LinkLifetime, Severity};
use crate::node::LinkId;
use crate::time::Instant;
use crate::wire::FrameKind;

#[derive(Clone, Debug)]
pub(super) enum LogEntry {
    Frames {
        from: usize,
        to: usize,
        label: String,
        bytes: usize,
        delivery: Delivery,
    },
    Note {
        bot: usize,
        text: String,
        severity: Severity,
    },
    Down(usize),
    Up(usize),
}

/// The event log of a simulation run: its entries in chronological order, and when each link opened
/// and closed.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) entries: Vec<(Instant, LogEntry)>,
    pub(super) links: Vec<LinkLifetime>,
    open: BTreeMap<(usize, LinkId), usize>,
}

impl Log {
    pub(super) fn add(&mut self, at: Instant, entry: LogEntry) -> usize {
        self.entries.push((at, entry));
        self.entries.len() - 1
    }

    pub(super) fn set_delivery(&mut self, index: Option<usize>, outcome: Delivery) {
        if let Some((_, LogEntry::Frames { delivery, .. })) =
            index.and_then(|index| self.entries.get_mut(index))
        {
            *delivery = outcome;
        }
    }

    pub(super) fn link_up(&mut self, at: Instant, bot: usize, link: LinkId, peer: usize) {
        self.open.insert((bot, link), self.links.len());
        self.links.push(LinkLifetime {
            bot,
            peer,
            from: at,
            to: None,
        });
    }

    pub(super) fn link_down(&mut self, at: Instant, bot: usize, link: LinkId, reason: String) {
        if let Some(index) = self.open.remove(&(bot, link)) {
            self.links[index].to = Some((at, reason));
        }
    }

    /// Records in the simulation's event log that all links of a bot closed because the bot crashed
    /// or stopped.
    pub(super) fn close_all_links(&mut self, at: Instant, bot: usize) {
        let links: Vec<LinkId> = self
            .open
            .keys()
            .filter(|(endpoint, _)| *endpoint == bot)
            .map(|(_, link)| *link)
            .collect();
        for link in links {
            self.link_down(at, bot, link, "crash".into());
        }
    }
}

/// Returns a diagram label that lists the types of the link-layer frames in `bytes`, such as
/// `ACK + RECORD` or `RECORD × 3`.
///
/// `bytes` must start at a frame boundary.
pub(super) fn frame_label(mut bytes: &[u8]) -> String {
    let mut names: Vec<(&str, usize)> = Vec::new();
    while let Some((header, rest)) = bytes.split_first_chunk::<5>() {
        let [a, b, c, d, kind] = *header;
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        let name = match FrameKind::from_wire(kind) {
            Some(FrameKind::Connect) => "CONNECT",
            Some(FrameKind::ConnectAck) => "CONNECT+ACK",
            Some(FrameKind::Ack) => "ACK",
            Some(FrameKind::CleartextKo) => "cleartext KO",
            Some(FrameKind::Record) => "RECORD",
            None => "?",
        };
        match names.last_mut() {
            Some((last, count)) if *last == name => *count += 1,
            _ => names.push((name, 1)),
        }
        bytes = rest.get(length.saturating_sub(1)..).unwrap_or_default();
    }
    if names.is_empty() {
        return "bytes".into();
    }
    let names: Vec<String> = names
        .into_iter()
        .map(|(name, count)| {
            if count == 1 {
                name.into()
            } else {
                format!("{name} × {count}")
            }
        })
        .collect();
    names.join(" + ")
}
