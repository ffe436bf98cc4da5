//! The route that a connection's packets take, which can change while the connection is open.

use std::time::Duration;

use interbot::LinkPath;

/// The current route of a [`Connection`](super::Connection).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PathStatus {
    /// `true` if the packets pass through a relay.
    pub is_relayed: bool,
    /// The transport's estimate of the round-trip time, or `None` if it has none.
    pub round_trip: Option<Duration>,
}

pub(crate) type PathSource = Box<dyn Fn() -> PathStatus + Send + Sync>;

impl PathStatus {
    /// Copies this status to `path` and returns `true`, unless the only difference is jitter: a
    /// change of the round-trip time by at most a fifth plus a millisecond.
    pub(crate) fn update(self, path: &mut LinkPath) -> bool {
        let is_similar = match (self.round_trip, path.round_trip) {
            (Some(new), Some(old)) => new.abs_diff(old) <= old / 5 + Duration::from_millis(1),
            (new, old) => new == old,
        };
        let has_changed = !is_similar || self.is_relayed != path.is_relayed;
        if has_changed {
            path.is_relayed = self.is_relayed;
            path.round_trip = self.round_trip;
        }
        has_changed
    }
}
