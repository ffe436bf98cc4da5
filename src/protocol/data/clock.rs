//! A hybrid logical clock: what a bot writes is newer than all that it has seen, and hardly ever dated ahead.

use super::ids::EntryVersion;
use crate::time::UnixMillis;

/// How far another bot's clock may be ahead of this one: a machine that sets its clock over the network is seconds off, one that
/// does not loses minutes in a month.
pub const MAX_AHEAD_MS: u64 = 10 * 60 * 1000;

/// Versions from here on are of no time that comes: the highest bit stays free.
pub(super) const VERSION_LIMIT: EntryVersion = EntryVersion(1 << 63);

/// The version of a new entry, above those that were seen. What is ahead of time is not followed: a clock that was wrong once would
/// be wrong for ever.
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

/// Whether a version is of a time that has not come yet, whatever the clocks of honest bots say.
pub(super) const fn is_future(now: UnixMillis, version: EntryVersion) -> bool {
    version.time().0 > now.0.saturating_add(MAX_AHEAD_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_000_000_000);

    #[test]
    fn next_version_exceeds_clock_and_observed_versions() {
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
    fn next_version_ignores_future_versions() {
        let tomorrow = EntryVersion::at(UnixMillis(NOW.0 + MAX_AHEAD_MS + 1));
        assert_eq!(
            next_version(NOW, [tomorrow; 3]),
            EntryVersion(EntryVersion::at(NOW).0 + 1)
        );
        // What else was seen counts all the same.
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
