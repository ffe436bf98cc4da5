//! Tests of the history of overwritten values, and of removals with a cutoff (E-3, E-11).

use super::*;
use crate::protocol::data::store::history::{MAX_VERSIONS, MAX_VERSIONS_BYTES, MIN_AUTHOR_LIMIT};

fn history(store: &EntryStore, key: &str) -> Vec<Option<String>> {
    let entries = store.history(TOPICS, None, key);
    entries
        .iter()
        .map(|signed| signed.value().map(value_text))
        .collect()
}

fn history_bytes(store: &EntryStore) -> u64 {
    store
        .history
        .iter()
        .map(|(_, retired)| retired.signed.size())
        .sum()
}

#[test]
fn overwritten_and_deleted_values_are_recoverable_for_retention_period() {
    for (voting_days, retention_days) in [(7, 30), (10, 40)] {
        let mut store = store(1);
        let voting_period = Some(Duration::from_millis(voting_days * DAY));
        store.set_policy(
            T0,
            DataPolicy {
                voting_period,
                ..policy(&[1, 2])
            },
        );
        put(&mut store, T0, TOPICS, "a", "first");
        put(&mut store, T0, TOPICS, "a", "second");
        merge_at(
            &mut store,
            T0,
            &[signed_at(2, after(1), TOPICS, "a", &None)],
        );
        let end = after(retention_days * DAY);
        store.handle_timeout(UnixMillis(end.0 - 1));
        assert_eq!(
            history(&store, "a"),
            [None, Some("second".into()), Some("first".into())]
        );
        assert_eq!(store.wake_at(), Some(end));
        store.handle_timeout(end);
        assert_eq!(history(&store, "a"), [None, Some("second".into())]);
        assert_eq!(store.wake_at(), None);
    }
}

#[test]
fn flood_of_overwrites_keeps_history_bounded_and_spares_long_standing_value() {
    for length in [10, 60_000] {
        let mut store = store(1);
        let first = signed_at(4, T0, TOPICS, "a", &some_inline("long-standing"));
        merge_at(&mut store, T0, core::slice::from_ref(&first));
        let junk = |n: u8| {
            signed_at(
                4,
                after(DAY + u64::from(n)),
                TOPICS,
                "a",
                &Value::from_bytes(&alloc::vec![n; length]),
            )
        };
        merge_at(&mut store, after(DAY), &Vec::from_iter((0..=100).map(junk)));
        let kept = store.history(TOPICS, None, "a");
        assert!(kept.len() <= 1 + MAX_VERSIONS && history_bytes(&store) <= MAX_VERSIONS_BYTES);
        assert_eq!(
            (&kept[..2], kept.last()),
            (&[junk(100), junk(99)][..], Some(&first))
        );
        // Evicted entries release their blobs.
        assert!(store.blob_refs.iter().count() < kept.len());
    }
}

#[test]
fn flood_of_tombstones_keeps_number_of_history_entries_bounded() {
    let mut store = store(1);
    set_quota(&mut store, Quota::new(4, 1 << 30));
    let flood = (0..2 * MIN_AUTHOR_LIMIT.max_entries)
        .map(|n| signed_at(4, after(n), TOPICS, &alloc::format!("{n}"), &None));
    merge_at(&mut store, T0, &Vec::from_iter(flood));
    assert_eq!(
        store.history.iter().count() as u64,
        MIN_AUTHOR_LIMIT.max_entries
    );
}

#[test]
fn one_author_cannot_evict_history_of_another() {
    let mut store = store(1);
    let quota = Quota::new(100, 2 << 20);
    set_quota(&mut store, quota);
    put(&mut store, T0, TOPICS, "a", "first");
    put(&mut store, T0, TOPICS, "a", "second");
    let (own_bytes, value) = (history_bytes(&store), Value::from_bytes(&[7; 60_000]));
    for n in 0..200 {
        merge_at(
            &mut store,
            after(n),
            &[signed_at(
                4,
                after(n),
                TOPICS,
                &alloc::format!("{n}"),
                &value,
            )],
        );
    }
    assert!((quota.max_bytes / 2..=quota.max_bytes).contains(&(history_bytes(&store) - own_bytes)));
    assert_eq!(
        history(&store, "a"),
        [Some("second".into()), Some("first".into())]
    );
}

#[test]
fn cutoff_restores_values_that_author_collected_or_counted_afterwards() {
    let mut store = store(1);
    let before = [
        signed_at(4, T0, NOTES, "a", &some_inline("x")),
        signed_at(4, T0, KARMA, "a", &shard(7, 1)),
    ];
    merge_at(&mut store, T0, &before);
    let root = store.root();
    let later = [
        signed_at(4, after(2), KARMA, "a", &shard(7, -1_000)),
        floor_at(4, after(3), EntryVersion::at(after(1))),
    ];
    merge_at(&mut store, T0, &later);
    assert_eq!(
        (
            store.get(T0, NOTES, Some(&id(4)), "a"),
            store.counter(KARMA, "a")
        ),
        (None, -1_000)
    );

    store.set_policy(T0, policy_without_4(Some(after(1))));
    assert_eq!((store.root(), store.counter(KARMA, "a")), (root, 1));
    assert_eq!(store.history(KARMA, None, "a"), before[1..]);
    for signed in &later {
        assert_eq!(
            store.merge(T0, signed),
            MergeOutcome::Rejected(RejectReason::AfterCutoff)
        );
    }
    assert_consistent(&store);
}

#[test]
fn cutoff_of_zero_voids_entries_of_any_date() {
    let mut store = store(1);
    merge_at(
        &mut store,
        T0,
        &[UnixMillis(0), T0]
            .map(|at| signed_at(4, at, NOTES, &alloc::format!("{}", at.0), &some_inline("x"))),
    );
    store.set_policy(T0, policy_without_4(None));
    assert_eq!(store.len(), 2);
    store.set_policy(T0, policy_without_4(Some(UnixMillis(0))));
    assert_eq!(store.len(), 0);
}
