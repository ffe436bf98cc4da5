//! Per-link Plumtree state: mode and round-trip time.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::message::ModeVersion;
use crate::ids::LinkId;

/// Lower and upper bound of the wait between an IHAVE and the GRAFT for its message (S-3.2).
const GRAFT_TIMEOUT_BOUNDS: (Duration, Duration) =
    (Duration::from_millis(60), Duration::from_secs(2));

/// Plumtree state of one link.
///
/// Every broadcast iterates over all peers, so the rarely used state is boxed in [`PeerScore`].
#[derive(Debug)]
pub(super) struct PlumtreePeer {
    pub(super) id: LinkId,
    /// Whether the Plumtree link is eager, paired with a counter of mode changes. The two peers
    /// agree on the mode by each keeping the greatest pair (S-4).
    mode: (ModeVersion, bool),
    /// `true` once the peer has sent a Plumtree control message. Until then the link stays eager
    /// (S-1.3).
    pub(super) supports_lazy_push: bool,
    pub(super) score: Box<PeerScore>,
}

/// Measurements of one Plumtree peer.
#[derive(Debug, Default)]
pub(super) struct PeerScore {
    pub(super) rtt: RttEstimator,
    /// Number of messages that this peer was the first to announce and that have not arrived yet.
    pub(super) outstanding: usize,
}

impl PlumtreePeer {
    pub(super) fn new(id: LinkId, rtt: Duration) -> Self {
        let mut score = Box::<PeerScore>::default();
        score.rtt.update(rtt);
        Self {
            id,
            mode: (ModeVersion::default(), true),
            supports_lazy_push: false,
            score,
        }
    }

    pub(super) fn is_eager(&self) -> bool {
        self.mode.1
    }

    pub(super) const fn mode_version(&self) -> ModeVersion {
        self.mode.0
    }

    /// Switches the local side of a Plumtree link to eager or lazy, and returns the incremented
    /// counter of mode changes to send to the peer.
    pub(super) fn set_mode(&mut self, is_eager: bool) -> ModeVersion {
        let version = ModeVersion(self.mode.0.0.saturating_add(1));
        self.mode = (version, is_eager);
        version
    }

    /// Returns how long to wait for a message that this peer announced before requesting it.
    pub(super) fn graft_timeout(&self) -> Duration {
        self.score.rtt.graft_timeout()
    }

    /// Applies the peer's switch of the link to eager or lazy, unless a later change supersedes it
    /// (S-4).
    pub(super) fn merge_mode(&mut self, version: ModeVersion, is_eager: bool) {
        // `true > false`, so GRAFT wins if the versions are equal.
        self.mode = self.mode.max((version, is_eager));
    }
}

/// The table of Plumtree peers. Each peer keeps its index (slot) while its link is open.
///
/// Slots are the bit positions of [`PeerSet`](super::cache::PeerSet), so the lowest free one is
/// always reused.
#[derive(Debug, Default)]
pub(super) struct PeerSlots(Vec<Option<PlumtreePeer>>);

impl PeerSlots {
    /// Stores a peer at the lowest free index of the Plumtree peer table, and returns that index.
    pub(super) fn insert(&mut self, peer: PlumtreePeer) -> usize {
        let free = self
            .0
            .iter()
            .position(Option::is_none)
            .unwrap_or(self.0.len());
        if free == self.0.len() {
            self.0.push(None);
        }
        self.0[free] = Some(peer);
        free
    }

    /// Removes the peer on link `id` from the Plumtree peer table, and returns its former index, or
    /// `None` if the link is unknown.
    pub(super) fn remove(&mut self, id: LinkId) -> Option<usize> {
        let slot = self.slot_of(id)?;
        self.0[slot] = None;
        while self.0.last().is_some_and(Option::is_none) {
            self.0.pop();
        }
        self.0.shrink_to_fit();
        Some(slot)
    }

    pub(super) fn slot_of(&self, id: LinkId) -> Option<usize> {
        self.iter()
            .find(|(_, peer)| peer.id == id)
            .map(|(slot, _)| slot)
    }

    pub(super) fn get_mut(&mut self, slot: usize) -> Option<&mut PlumtreePeer> {
        self.0.get_mut(slot)?.as_mut()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (usize, &mut PlumtreePeer)> {
        self.0
            .iter_mut()
            .enumerate()
            .filter_map(|(slot, peer)| Some((slot, peer.as_mut()?)))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &PlumtreePeer)> {
        self.0
            .iter()
            .enumerate()
            .filter_map(|(slot, peer)| Some((slot, peer.as_ref()?)))
    }
}

/// Smoothed round-trip time and its mean deviation as in RFC 6298, in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RttEstimator {
    smoothed: u32,
    deviation: u32,
}

impl RttEstimator {
    /// Adds a round-trip sample to the estimate, clamping it to between 1 µs and 60 s.
    pub(super) fn update(&mut self, sample: Duration) {
        let sample = u32::try_from(sample.as_micros())
            .unwrap_or(u32::MAX)
            .clamp(1, 60_000_000);
        if self.smoothed == 0 {
            self.smoothed = sample;
            self.deviation = sample / 2;
        } else {
            self.deviation =
                self.deviation - self.deviation / 4 + sample.abs_diff(self.smoothed) / 4;
            self.smoothed = self.smoothed - self.smoothed / 8 + sample / 8;
        }
    }

    /// Returns how long to wait for an announced message before requesting it: three round-trip
    /// times plus four deviations, clamped to [`GRAFT_TIMEOUT_BOUNDS`] (S-3.2).
    fn graft_timeout(self) -> Duration {
        let micros = match self.smoothed {
            // Without a sample, assume a round-trip time of 100 ms.
            0 => 300_000,
            smoothed => 3 * u64::from(smoothed) + 4 * u64::from(self.deviation),
        };
        Duration::from_micros(micros).clamp(GRAFT_TIMEOUT_BOUNDS.0, GRAFT_TIMEOUT_BOUNDS.1)
    }
}
