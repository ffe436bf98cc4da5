//! What a store comes to, told as simply as it can be: all entries that were ever seen, and what counts of them.

use alloc::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// The entries of a tree, from everything that was seen, the members and nothing else.
pub(super) fn tree(seen: &[EntryHeader], members: &Members) -> Vec<TreeEntry> {
    let places = Places::new(&community());
    let mut newest: BTreeMap<KeyId, &EntryHeader> = BTreeMap::new();
    for header in seen.iter().filter(|header| counts(header, members)) {
        let place = newest.entry(places.of(header)).or_insert(header);
        if (place.version(), place.hash(&community()))
            < (header.version(), header.hash(&community()))
        {
            *place = header;
        }
    }
    let of_floor = |header: &&&EntryHeader| header.namespace() == "floor";
    let floors = newest.values().filter(of_floor).filter_map(|header| {
        Some((
            (header.author(), String::from(header.key())),
            floor::floor(header)?,
        ))
    });
    let floors: BTreeMap<(BotId, String), EntryVersion> = floors.collect();
    newest.retain(|_, header| {
        floors.get(&(header.author(), header.namespace().into())) < Some(&header.version())
    });
    let mut shares: BTreeMap<(BotId, &str), u32> = BTreeMap::new();
    // In the order of places: the first ones stay.
    newest.retain(|_, header| {
        let share = shares
            .entry((header.author(), header.namespace()))
            .or_default();
        *share += 1;
        *share <= 2 * SMALL.entries
    });
    let entry = |(key, header): (KeyId, &EntryHeader)| TreeEntry {
        key,
        version: header.version(),
        header: header.hash(&community()),
    };
    newest.into_iter().map(entry).collect()
}

fn counts(header: &EntryHeader, members: &Members) -> bool {
    match members.standing(&header.author()) {
        MemberStanding::Member => true,
        MemberStanding::Former { until } => header.version().time().0 <= until.0 + MAX_LEAVING_MS,
        MemberStanding::Unknown => false,
    }
}

/// What somebody has ended, days before it says so.
pub(super) fn ended() -> impl Strategy<Value = EntryHeader> {
    let namespace = prop_oneof![Just("notes"), Just("topics"), Just("bans")];
    (1..=4_u8, 0..12_u64, 8..24_u64, namespace).prop_map(|(author, quarters, more, namespace)| {
        let at = |quarters: u64| UnixMillis(T0.0 - quarters * DAY / 4);
        floor_at(
            author,
            at(quarters),
            namespace,
            EntryVersion::at(at(quarters + more)),
        )
    })
}

/// Any entry of members 1 to 4 within a week before [`T0`], under few keys, so that they meet; 5 is a stranger.
pub(super) fn header() -> impl Strategy<Value = EntryHeader> {
    let namespace = prop_oneof![Just("notes"), Just("topics"), Just("bans")];
    let value = prop_oneof![
        4 => (0..3_u8).prop_map(|n| is(&alloc::format!("{n}"))),
        2 => Just(None),
    ];
    let version = (0..7 * 4_u64, 0..2_u64).prop_map(|(quarter, count)| {
        EntryVersion(EntryVersion::at(T0).0 + count).0 - ((quarter * DAY / 4) << 16)
    });
    let ends = prop_oneof![4 => Just(None), 1 => (0..14_u64).prop_map(|days| Some(UnixMillis(T0.0 + days * DAY - 7 * DAY)))];
    (
        1..=5_u8,
        version,
        0..2_u64,
        ends,
        namespace,
        0..12_u8,
        value,
    )
        .prop_map(|(author, version, age, end, namespace, key, value)| {
            let end = end.filter(|_| value.is_some());
            let times = [
                EntryVersion(version),
                EntryVersion(version - ((age * DAY) << 16)),
            ];
            renewed(
                author,
                times,
                end,
                [namespace, &alloc::format!("key {key}")],
                &value,
            )
        })
}
