//! The state of one link: whether it is eager, its delay, and what the peer owes.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::message::{LiveName, Turn};
use crate::ids::LinkId;
use crate::time::Instant;

/// Names that a peer may tell in a second, and times that it may ask: far above what an honest one needs.
const NAMES: u16 = 1_000;
const GRAFTS: u16 = 20;
/// How long it may say that it had sent what this bot did not take at first: it serves messages for two minutes.
const EXCUSED: Duration = Duration::from_secs(180);
/// How long a link is new: longer than most visits last.
const NEW: Duration = Duration::from_secs(10);
/// Bounds of the time that a message may come later on its usual way than its name on a shorter one.
const PATIENCE: (Duration, Duration) = (Duration::from_millis(60), Duration::from_secs(2));

/// A link. All are looked through with each message, so what only some messages are about stands apart.
#[derive(Debug)]
pub(super) struct Branch {
    pub(super) id: LinkId,
    opened_at: Instant,
    spent: Spent,
    /// The last change; both ends come to hold the greatest that either of them made.
    eager: (Turn, bool),
    /// Whether the peer showed that it knows more than live messages: one that does not is never lazy.
    pub(super) is_versed: bool,
    pub(super) peer: Box<Conduct>,
}

/// How a peer behaves.
#[derive(Debug, Default)]
pub(super) struct Conduct {
    pub(super) round_trip: RoundTrip,
    /// Names told that did not come yet.
    pub(super) owed: u16,
    /// The last message sent to it that had to be asked for elsewhere. If it says that it had sent that here, it kept it back: what
    /// a link carries stays in order.
    suspected: Option<LiveName>,
    /// Until then it is not suspected.
    excused_until: Instant,
    caught: u8,
}

/// What a peer used in the second that runs: a bucket for each would be five times as big as all the rest of a link.
#[derive(Debug, Default)]
struct Spent {
    second: u32,
    names: u16,
    grafts: u16,
}

impl Branch {
    pub(super) fn new(id: LinkId, opened_at: Instant, round_trip: Duration) -> Self {
        let mut peer = Box::<Conduct>::default();
        peer.round_trip.learn(round_trip);
        Self {
            id,
            opened_at,
            spent: Spent::default(),
            eager: (Turn::default(), true),
            is_versed: false,
            peer,
        }
    }

    /// It is sent a message that had to be asked for elsewhere.
    pub(super) fn suspect(&mut self, now: Instant, name: LiveName) {
        if now >= self.peer.excused_until {
            self.peer.suspected = Some(name);
        }
    }

    /// It sent something that this bot did not take, and may take from others later.
    pub(super) fn excuse(&mut self, now: Instant) {
        self.peer.excused_until = now + EXCUSED;
    }

    /// It sent a message.
    pub(super) fn clear(&mut self, name: LiveName) {
        self.peer.suspected.take_if(|suspected| *suspected == name);
    }

    /// It says that it had sent a message; how often it showed then that it keeps some back, if it does.
    pub(super) fn is_caught(&mut self, name: LiveName) -> Option<u8> {
        self.peer
            .suspected
            .take_if(|suspected| *suspected == name)?;
        self.peer.caught = self.peer.caught.saturating_add(1);
        Some(self.peer.caught)
    }

    /// Whether it may be a visit, which is soon over.
    pub(super) fn is_new(&self, now: Instant) -> bool {
        now < self.opened_at + NEW
    }

    pub(super) const fn is_reliable(&self) -> bool {
        self.peer.caught == 0
    }

    pub(super) fn is_eager(&self) -> bool {
        self.eager.1
    }

    /// Whether the peer may tell so many more names.
    pub(super) fn may_tell(&mut self, now: Instant, names: usize) -> bool {
        let spent = self.spent(now);
        spent.names = spent
            .names
            .saturating_add(u16::try_from(names).unwrap_or(u16::MAX));
        spent.names <= NAMES
    }

    /// Whether the peer may ask once more.
    pub(super) fn may_ask(&mut self, now: Instant) -> bool {
        let spent = self.spent(now);
        spent.grafts = spent.grafts.saturating_add(1);
        spent.grafts <= GRAFTS
    }

    fn spent(&mut self, now: Instant) -> &mut Spent {
        // Any second that is not this one will do.
        let second = (now.as_nanos() / 1_000_000_000) as u32;
        if self.spent.second != second {
            self.spent = Spent {
                second,
                ..Spent::default()
            };
        }
        &mut self.spent
    }

    pub(super) const fn turn(&self) -> Turn {
        self.eager.0
    }

    /// Makes it eager or lazy here; the peer is to be told.
    pub(super) fn set(&mut self, is_eager: bool) -> Turn {
        let turn = Turn(self.eager.0.0.saturating_add(1));
        self.eager = (turn, is_eager);
        turn
    }

    /// How long to wait for a message whose name came on this link.
    pub(super) fn patience(&self) -> Duration {
        self.peer.round_trip.patience()
    }

    /// The peer made it eager or lazy, unless a later change holds: whether that is news.
    pub(super) fn hear(&mut self, turn: Turn, is_eager: bool) -> bool {
        let before = self.eager;
        self.eager = before.max((turn, is_eager));
        self.eager.1 != before.1
    }
}

/// The open links, each at its place for as long as it lasts.
#[derive(Debug, Default)]
pub(super) struct Branches(Vec<Option<Branch>>);

impl Branches {
    /// Gives a link the first free place.
    pub(super) fn insert(&mut self, link: Branch) -> usize {
        let free = self
            .0
            .iter()
            .position(Option::is_none)
            .unwrap_or(self.0.len());
        if free == self.0.len() {
            self.0.push(None);
        }
        self.0[free] = Some(link);
        free
    }

    pub(super) fn remove(&mut self, id: LinkId) -> Option<usize> {
        let place = self.place(id)?;
        self.0[place] = None;
        while self.0.pop_if(|link| link.is_none()).is_some() {}
        self.0.shrink_to_fit();
        Some(place)
    }

    pub(super) fn place(&self, id: LinkId) -> Option<usize> {
        self.iter()
            .find(|(_, link)| link.id == id)
            .map(|(place, _)| place)
    }

    pub(super) fn at(&mut self, place: usize) -> Option<&mut Branch> {
        self.0.get_mut(place)?.as_mut()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (usize, &mut Branch)> {
        self.0
            .iter_mut()
            .enumerate()
            .filter_map(|(place, link)| Some((place, link.as_mut()?)))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &Branch)> {
        self.0
            .iter()
            .enumerate()
            .filter_map(|(place, link)| Some((place, link.as_ref()?)))
    }
}

/// How long an answer takes, as TCP reckons it (RFC 6298), in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RoundTrip {
    smoothed: u32,
    deviation: u32,
}

impl RoundTrip {
    pub(super) fn learn(&mut self, sample: Duration) {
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

    fn patience(self) -> Duration {
        let micros = match self.smoothed {
            // As for 100 ms: nothing was measured.
            0 => 300_000,
            smoothed => 3 * u64::from(smoothed) + 4 * u64::from(self.deviation),
        };
        Duration::from_micros(micros).clamp(PATIENCE.0, PATIENCE.1)
    }
}
