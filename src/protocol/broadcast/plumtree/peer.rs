//! The state of one link: whether it is eager, its delay, and what the peer owes.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::message::{MessageId, ModeVersion};
use crate::ids::LinkId;
use crate::time::Instant;

/// Names that a peer may tell in a second, and times that it may ask: far above what an honest one needs.
const MAX_IDS_PER_SECOND: u16 = 1_000;
const MAX_GRAFTS_PER_SECOND: u16 = 20;
/// How long it may say that it had sent what this bot did not take at first: it serves messages for two minutes.
const EXEMPTION_PERIOD: Duration = Duration::from_secs(180);
/// How long a link is new: longer than most visits last.
const NEW_LINK_PERIOD: Duration = Duration::from_secs(10);
/// Bounds of the time that a message may come later on its usual way than its name on a shorter one.
const GRAFT_TIMEOUT_BOUNDS: (Duration, Duration) =
    (Duration::from_millis(60), Duration::from_secs(2));

/// A link. All are looked through with each message, so what only some messages are about stands apart.
#[derive(Debug)]
pub(super) struct PlumtreePeer {
    pub(super) id: LinkId,
    opened_at: Instant,
    counters: RateCounters,
    /// The last change; both ends come to hold the greatest that either of them made.
    mode: (ModeVersion, bool),
    /// Whether the peer showed that it knows more than live messages: one that does not is never lazy.
    pub(super) supports_lazy_push: bool,
    pub(super) score: Box<PeerScore>,
}

/// How a peer behaves.
#[derive(Debug, Default)]
pub(super) struct PeerScore {
    pub(super) rtt: RttEstimator,
    /// Names told that did not come yet.
    pub(super) outstanding: u16,
    /// The last message sent to it that had to be asked for elsewhere. If it says that it had sent that here, it kept it back: what
    /// a link carries stays in order.
    suspected: Option<MessageId>,
    /// Until then it is not suspected.
    exempt_until: Instant,
    offences: u8,
}

/// What a peer used in the second that runs: a bucket for each would be five times as big as all the rest of a link.
#[derive(Debug, Default)]
struct RateCounters {
    second: u32,
    ids: u16,
    grafts: u16,
}

impl PlumtreePeer {
    pub(super) fn new(id: LinkId, opened_at: Instant, rtt: Duration) -> Self {
        let mut score = Box::<PeerScore>::default();
        score.rtt.update(rtt);
        Self {
            id,
            opened_at,
            counters: RateCounters::default(),
            mode: (ModeVersion::default(), true),
            supports_lazy_push: false,
            score,
        }
    }

    /// It is sent a message that had to be asked for elsewhere.
    pub(super) fn suspect(&mut self, now: Instant, message_id: MessageId) {
        if now >= self.score.exempt_until {
            self.score.suspected = Some(message_id);
        }
    }

    /// It sent something that this bot did not take, and may take from others later.
    pub(super) fn exempt(&mut self, now: Instant) {
        self.score.exempt_until = now + EXEMPTION_PERIOD;
    }

    /// It sent a message.
    pub(super) fn clear_suspicion(&mut self, message_id: MessageId) {
        self.score
            .suspected
            .take_if(|suspected| *suspected == message_id);
    }

    /// It says that it had sent a message; how often it showed then that it keeps some back, if it does.
    pub(super) fn confirm_withholding(&mut self, message_id: MessageId) -> Option<u8> {
        self.score
            .suspected
            .take_if(|suspected| *suspected == message_id)?;
        self.score.offences = self.score.offences.saturating_add(1);
        Some(self.score.offences)
    }

    /// Whether it may be a visit, which is soon over.
    pub(super) fn is_new(&self, now: Instant) -> bool {
        now < self.opened_at + NEW_LINK_PERIOD
    }

    pub(super) const fn is_reliable(&self) -> bool {
        self.score.offences == 0
    }

    pub(super) fn is_eager(&self) -> bool {
        self.mode.1
    }

    /// Whether the peer may tell so many more names.
    pub(super) fn allow_ihave(&mut self, now: Instant, id_count: usize) -> bool {
        let counters = self.counters_at(now);
        counters.ids = counters
            .ids
            .saturating_add(u16::try_from(id_count).unwrap_or(u16::MAX));
        counters.ids <= MAX_IDS_PER_SECOND
    }

    /// Whether the peer may ask once more.
    pub(super) fn allow_graft(&mut self, now: Instant) -> bool {
        let counters = self.counters_at(now);
        counters.grafts = counters.grafts.saturating_add(1);
        counters.grafts <= MAX_GRAFTS_PER_SECOND
    }

    fn counters_at(&mut self, now: Instant) -> &mut RateCounters {
        // Any second that is not this one will do.
        let second = (now.as_nanos() / 1_000_000_000) as u32;
        if self.counters.second != second {
            self.counters = RateCounters {
                second,
                ..RateCounters::default()
            };
        }
        &mut self.counters
    }

    pub(super) const fn mode_version(&self) -> ModeVersion {
        self.mode.0
    }

    /// Makes it eager or lazy here; the peer is to be told.
    pub(super) fn set_mode(&mut self, is_eager: bool) -> ModeVersion {
        let version = ModeVersion(self.mode.0.0.saturating_add(1));
        self.mode = (version, is_eager);
        version
    }

    /// How long to wait for a message whose name came on this link.
    pub(super) fn graft_timeout(&self) -> Duration {
        self.score.rtt.graft_timeout()
    }

    /// The peer made it eager or lazy, unless a later change holds: whether that is news.
    pub(super) fn merge_mode(&mut self, version: ModeVersion, is_eager: bool) -> bool {
        let before = self.mode;
        self.mode = before.max((version, is_eager));
        self.mode.1 != before.1
    }
}

/// The open links, each at its place for as long as it lasts.
#[derive(Debug, Default)]
pub(super) struct PeerSlots(Vec<Option<PlumtreePeer>>);

impl PeerSlots {
    /// Gives a link the first free place.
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

    pub(super) fn remove(&mut self, id: LinkId) -> Option<usize> {
        let slot = self.slot_of(id)?;
        self.0[slot] = None;
        while self.0.pop_if(|peer| peer.is_none()).is_some() {}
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

/// How long an answer takes, as TCP reckons it (RFC 6298), in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RttEstimator {
    smoothed: u32,
    deviation: u32,
}

impl RttEstimator {
    pub(super) fn update(&mut self, sample: Duration) {
        let sample = u32::try_from(sample.as_micros())
            .unwrap_or(u32::MAX)
            .clamp(1, 60_000_000);
        if self.smoothed == 0 {
            (self.smoothed, self.deviation) = (sample, sample / 2);
        } else {
            self.deviation =
                self.deviation - self.deviation / 4 + sample.abs_diff(self.smoothed) / 4;
            self.smoothed = self.smoothed - self.smoothed / 8 + sample / 8;
        }
    }

    fn graft_timeout(self) -> Duration {
        let micros = match self.smoothed {
            // As for 100 ms: nothing was measured.
            0 => 300_000,
            smoothed => 3 * u64::from(smoothed) + 4 * u64::from(self.deviation),
        };
        Duration::from_micros(micros).clamp(GRAFT_TIMEOUT_BOUNDS.0, GRAFT_TIMEOUT_BOUNDS.1)
    }
}
