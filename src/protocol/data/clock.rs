//! Hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014) for entry versions.
//!
//! A new version is greater than the wall clock and than every version seen so far. Unlike the
//! published algorithm, versions more than [`MAX_AHEAD_MS`] in the future are ignored (E-5).

use super::ids::EntryVersion;
use crate::time::UnixMillis;

/// Maximum time by which the timestamp of a data entry may be ahead of the local wall clock, in
/// milliseconds (10 minutes).
///
/// Entries further ahead are deferred (E-6). The limit allows for a computer without NTP, whose
/// clock drifts by minutes per month.
pub(crate) const MAX_AHEAD_MS: u64 = 10 * 60 * 1000;

/// Exclusive upper bound for the 64-bit versions of data entries. The top bit is reserved (E-5).
pub(super) const VERSION_LIMIT: EntryVersion = EntryVersion(1 << 63);

/// Returns the version for a new write: one more than the maximum of `now` and `seen` (E-5).
///
/// Future versions in `seen` are ignored. Otherwise one wrong clock would push all later versions
/// into the future.
pub(super) fn next_version(
    now: UnixMillis,
    seen: impl IntoIterator<Item = EntryVersion>,
) -> EntryVersion {
    let plausible = seen.into_iter().filter(|version| !is_future(now, *version));
    let last = plausible
        .max()
        .unwrap_or_default()
        .max(EntryVersion::at(now));
    EntryVersion((last.0 + 1).min(VERSION_LIMIT.0 - 1))
}

/// Returns `true` if `version` is more than [`MAX_AHEAD_MS`] ahead of `now`.
pub(super) const fn is_future(now: UnixMillis, version: EntryVersion) -> bool {
    version.time().0 > now.0.saturating_add(MAX_AHEAD_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_000_000_000);

    #[test]
    fn hybrid_clock_timestamp_exceeds_wall_clock_and_observed_timestamps() {
        let none = EntryVersion::default();
        let first = next_version(NOW, [none; 3]);
        assert_eq!(first, EntryVersion(EntryVersion::at(NOW).0 + 1));
        assert_eq!(
            next_version(NOW, [first, none, none]),
            EntryVersion(first.0 + 1)
        );
        let ahead = EntryVersion::at(UnixMillis(NOW.0 + MAX_AHEAD_MS));
        assert_eq!(
            next_version(NOW, [first, ahead, none]),
            EntryVersion(ahead.0 + 1)
        );
        assert_eq!(
            next_version(NOW, [first, ahead, EntryVersion(ahead.0 + 5)]),
            EntryVersion(ahead.0 + 6)
        );
    }

    #[test]
    fn hybrid_clock_ignores_observed_versions_far_in_future() {
        let tomorrow = EntryVersion::at(UnixMillis(NOW.0 + MAX_AHEAD_MS + 1));
        assert_eq!(
            next_version(NOW, [tomorrow; 3]),
            EntryVersion(EntryVersion::at(NOW).0 + 1)
        );
        // Ignoring a future version does not hide the other observed versions.
        let plausible = EntryVersion(EntryVersion::at(NOW).0 + 7);
        assert_eq!(
            next_version(NOW, [plausible, tomorrow, EntryVersion::default()]),
            EntryVersion(plausible.0 + 1)
        );
        assert_eq!(
            next_version(UnixMillis(u64::MAX >> 16), [EntryVersion::default(); 3]).0,
            VERSION_LIMIT.0 - 1
        );
    }
}
