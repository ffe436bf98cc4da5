//! The list of channels that other nodes announce (PT-25).

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use interbot::Instant;

use crate::Ptpchat;

/// Maximum number of announced channels that are remembered.
const MAX_ANNOUNCED_CHANNELS: usize = 256;
/// How long a channel is listed after its latest announcement: two announcement intervals and the
/// longest time in transit.
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(152);

/// A channel that this node has joined, or that another node has announced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChannelSummary {
    /// The name of the channel. It may contain any characters.
    pub name: String,
    /// `true` if the members must admit each other.
    pub is_closed: bool,
    /// `true` if this node has joined the channel.
    pub is_joined: bool,
    /// The number of members. For a channel that is not joined, this is an unverified claim, and
    /// normally 1 if the channel is closed, since its member list is not flooded.
    pub members: usize,
}

/// The channels that this node has not joined, by name and closed flag, each with its number of
/// members and the time of its latest announcement.
#[derive(Default)]
pub(super) struct ChannelDirectory(BTreeMap<(String, bool), (usize, Instant)>);

impl ChannelDirectory {
    /// Records an announcement. If the directory is full, the least recently announced channel is
    /// evicted.
    pub(super) fn record(&mut self, now: Instant, name: &str, is_closed: bool, members: usize) {
        self.0.insert((name.into(), is_closed), (members, now));
        if self.0.len() > MAX_ANNOUNCED_CHANNELS {
            let oldest = self
                .0
                .iter()
                .min_by_key(|(_, (_, announced_at))| *announced_at);
            if let Some(key) = oldest.map(|(key, _)| key.clone()) {
                self.0.remove(&key);
            }
        }
    }
}

impl Ptpchat {
    /// Returns the joined channels and those announced in the last 152 s, ordered by name.
    #[must_use]
    pub fn channels(&self) -> Vec<ChannelSummary> {
        let mut all = BTreeMap::new();
        for ((name, is_closed), (members, announced_at)) in &self.directory.0 {
            if self.now.instant.since(*announced_at) < ANNOUNCEMENT_LIFETIME {
                all.insert((name, *is_closed), (false, *members));
            }
        }

        for (name, channel) in &self.channels {
            let members = channel.reachable_members(&self.local).len() + 1;
            all.insert((name, channel.is_closed), (true, members));
        }

        let summary =
            |((name, is_closed), (is_joined, members)): ((&String, _), _)| ChannelSummary {
                name: name.clone(),
                is_closed,
                is_joined,
                members,
            };
        all.into_iter().map(summary).collect()
    }
}
