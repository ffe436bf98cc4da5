//! A reference model of the store, and proptest strategies for entries.

use alloc::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// The reference model of the store: computes which entries its Merkle tree should
/// contain, given all received entries and the member list.
pub(super) fn expected_tree(seen: &[SignedEntry], policy: &DataPolicy) -> Vec<TreeEntry> {
    let hasher = TreeKeyHasher::new(&community());
    let mut newest: BTreeMap<TreeKey, &SignedEntry> = BTreeMap::new();
    for signed in seen.iter().filter(|signed| is_authorised(signed, policy)) {
        let winner = newest.entry(hasher.tree_key_of(signed)).or_insert(signed);
        if (winner.version(), winner.hash(&community()))
            < (signed.version(), signed.hash(&community()))
        {
            *winner = signed;
        }
    }
    let markers = newest
        .values()
        .filter(|signed| signed.namespace() == Namespace::GC);
    let floors: BTreeMap<BotId, EntryVersion> = markers
        .filter_map(|signed| Some((signed.author(), Marker::of(signed)?.floor)))
        .collect();
    newest.retain(|_, signed| floors.get(&signed.author()) < Some(&signed.version()));
    // E-4.2: keep an entry if its author has fewer newer ones than the limit.
    let mut counted = newest.clone();
    counted.retain(|_, signed| signed.namespace() != Namespace::GC);
    newest.retain(|key, signed| {
        let newer = counted.iter().filter(|(other_key, other)| {
            other.author() == signed.author()
                && (other.version(), *other_key) > (signed.version(), key)
        });
        signed.namespace() == Namespace::GC || (newer.count() as u64) < 2 * policy.quota.max_entries
    });
    let entry = |(key, signed): (TreeKey, &SignedEntry)| TreeEntry {
        key,
        version: signed.version(),
        hash: signed.hash(&community()),
    };
    newest.into_iter().map(entry).collect()
}

fn is_authorised(signed: &SignedEntry, policy: &DataPolicy) -> bool {
    let is_before = |cutoff: &Option<RemovalCutoff>| {
        cutoff.is_none_or(|cutoff| signed.since().time() <= cutoff.to_time())
    };
    policy.members.contains(&signed.author())
        || policy
            .former_members
            .get(&signed.author())
            .is_some_and(is_before)
}

/// Generates a valid garbage collection marker (GC floor entry), signed by one of the test members
/// 1 to 4.
pub(super) fn any_floor_entry() -> impl Strategy<Value = SignedEntry> {
    (1..=4_u8, 0..12_u64, 1..24_u64).prop_map(|(author, quarters, more)| {
        let at = |quarters: u64| UnixMillis(T0.0 - quarters * DAY / 4);
        floor_at(author, at(quarters), EntryVersion::at(at(quarters + more)))
    })
}

/// Generates a random entry for property tests, dated in the week before [`T0`]. Few keys
/// are used, to provoke conflicts, and one of the five authors is not a member.
pub(super) fn any_entry() -> impl Strategy<Value = SignedEntry> {
    let namespace = prop_oneof![Just(NOTES), Just(TOPICS), Just(BANS), Just(KARMA)];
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
            let (key, value) = match namespace {
                KARMA => (key % 2, value.and(shard(u64::from(key / 4), key.into()))),
                _ => (key, value),
            };
            let expiry = expiry.filter(|_| value.is_some() && namespace != KARMA);
            let times = [
                EntryVersion(version),
                EntryVersion(version - ((age * DAY) << 16)),
            ];
            renewed(
                author,
                times,
                expiry,
                (namespace, &alloc::format!("key {key}")),
                &value,
            )
        })
}
