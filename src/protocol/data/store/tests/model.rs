//! A reference model of the store, and proptest strategies for entries.

use alloc::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// The reference model of the key-value store: computes which entries its Merkle tree should
/// contain, given all received entries and the member list.
pub(super) fn expected_tree(seen: &[SignedEntry], members: &Members) -> Vec<TreeEntry> {
    let hasher = TreeKeyHasher::new(&community());
    let mut newest: BTreeMap<TreeKey, &SignedEntry> = BTreeMap::new();
    for signed in seen.iter().filter(|signed| is_authorised(signed, members)) {
        let winner = newest.entry(hasher.tree_key_of(signed)).or_insert(signed);
        if (winner.version(), winner.hash(&community()))
            < (signed.version(), signed.hash(&community()))
        {
            *winner = signed;
        }
    }
    let of_floor = |signed: &&&SignedEntry| signed.namespace() == "floor";
    let floors = newest.values().filter(of_floor).filter_map(|signed| {
        Some((
            (signed.author(), String::from(signed.key())),
            gc::validate_floor(signed)?,
        ))
    });
    let floors: BTreeMap<(BotId, String), EntryVersion> = floors.collect();
    newest.retain(|_, signed| {
        floors.get(&(signed.author(), signed.namespace().into())) < Some(&signed.version())
    });
    let mut counts_by_author: BTreeMap<(BotId, &str), u32> = BTreeMap::new();
    // E-4.2: the map is in tree key order, so the smallest keys are kept.
    newest.retain(|_, signed| {
        let count = counts_by_author
            .entry((signed.author(), signed.namespace()))
            .or_default();
        *count += 1;
        *count <= 2 * SMALL_QUOTA.entries
    });
    let entry = |(key, signed): (TreeKey, &SignedEntry)| TreeEntry {
        key,
        version: signed.version(),
        hash: signed.hash(&community()),
    };
    newest.into_iter().map(entry).collect()
}

fn is_authorised(signed: &SignedEntry, members: &Members) -> bool {
    match members.status(&signed.author()) {
        AuthorStatus::Member => true,
        AuthorStatus::Former { until } => {
            signed.version().time().0 <= until.0 + FORMER_MEMBER_GRACE_MS
        }
        AuthorStatus::Unknown => false,
    }
}

/// Generates a valid garbage collection marker (GC floor entry), signed by one of the test members
/// 1 to 4.
pub(super) fn any_floor_entry() -> impl Strategy<Value = SignedEntry> {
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

/// Generates a random key-value entry for property tests, dated in the week before [`T0`]. Few keys
/// are used, to provoke conflicts, and one of the five authors is not a member.
pub(super) fn any_entry() -> impl Strategy<Value = SignedEntry> {
    let namespace = prop_oneof![Just("notes"), Just("topics"), Just("bans")];
    let value = prop_oneof![
        4 => (0..3_u8).prop_map(|n| some_inline(&alloc::format!("{n}"))),
        2 => Just(None),
    ];
    let version = (0..7 * 4_u64, 0..2_u64).prop_map(|(quarter, count)| {
        EntryVersion(EntryVersion::at(T0).0 + count).0 - ((quarter * DAY / 4) << 16)
    });
    let expiring = prop_oneof![
        4 => Just(None),
        1 => (0..14_u64).prop_map(|days| Some(UnixMillis(T0.0 + days * DAY - 7 * DAY))),
    ];
    (
        1..=5_u8,
        version,
        0..2_u64,
        expiring,
        namespace,
        0..12_u8,
        value,
    )
        .prop_map(|(author, version, age, expiry, namespace, key, value)| {
            let expiry = expiry.filter(|_| value.is_some());
            let times = [
                EntryVersion(version),
                EntryVersion(version - ((age * DAY) << 16)),
            ];
            renewed(
                author,
                times,
                expiry,
                [namespace, &alloc::format!("key {key}")],
                &value,
            )
        })
}
