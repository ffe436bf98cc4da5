//! CRDT properties: the merged state does not depend on the order or repetition of entries.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::subsequence;

use super::model::{any_entry, any_floor_entry, expected_tree};
use super::*;

fn small_policy() -> DataPolicy {
    DataPolicy {
        quota: SMALL_QUOTA,
        ..policy_without_4(Some(UnixMillis(T0.0 - 3 * DAY)))
    }
}

/// Generates property test input: entries and two delivery orders, one with every entry
/// twice and one with a random subset.
fn deliveries() -> impl Strategy<Value = (Vec<SignedEntry>, Vec<usize>, Vec<usize>)> {
    deliveries_of(any_entry())
}

fn deliveries_of(
    strategy: impl Strategy<Value = SignedEntry>,
) -> impl Strategy<Value = (Vec<SignedEntry>, Vec<usize>, Vec<usize>)> {
    vec(strategy, 1..60).prop_flat_map(|signed_entries| {
        let all: Vec<usize> = (0..signed_entries.len())
            .chain(0..signed_entries.len())
            .collect();
        let count = all.len();
        let some = subsequence(all.clone(), 0..=count).prop_shuffle();
        (Just(signed_entries), Just(all).prop_shuffle(), some)
    })
}

fn merge_in_order(store: &mut EntryStore, signed_entries: &[SignedEntry], order: &[usize]) {
    for index in order {
        let before = store.root();
        let outcome = store.merge(T0, &signed_entries[*index]);
        let is_accepted = matches!(outcome, MergeOutcome::New | MergeOutcome::Replaced);
        assert_eq!(is_accepted, store.root() != before, "{outcome:?}");
    }
    assert_consistent(store);
    drain(store);
}

/// Merges all entries of `from` into `to`, and returns how many were accepted.
fn merge_all(from: &EntryStore, to: &mut EntryStore) -> usize {
    let outcomes = stored_entries(from)
        .iter()
        .map(|signed| to.merge(T0, signed))
        .collect::<Vec<_>>();
    outcomes
        .iter()
        .filter(|outcome| matches!(outcome, MergeOutcome::New | MergeOutcome::Replaced))
        .count()
}

proptest! {
    #[test]
    fn merging_entries_in_any_order_yields_their_union((signed_entries, all, some) in deliveries()) {
        let mut stores = [store(1), store(2)];
        for store in &mut stores {
            store.set_policy(T0, small_policy());
        }
        let [one, other] = &mut stores;
        merge_in_order(one, &signed_entries, &all);
        merge_in_order(other, &signed_entries, &some);
        prop_assert!(
            one.tree
                .iter()
                .eq(expected_tree(&signed_entries, &small_policy()))
        );
        let seen: Vec<SignedEntry> = some
            .iter()
            .map(|index| signed_entries[*index].clone())
            .collect();
        prop_assert!(other.tree.iter().eq(expected_tree(&seen, &small_policy())));
        // The store that received everything learns nothing from the other.
        prop_assert_eq!(merge_all(other, one), 0);
        merge_all(one, other);
        prop_assert_eq!(one.root(), other.root());
    }

    #[test]
    fn forged_entries_are_never_merged((signed_entries, all, _) in deliveries()) {
        let mut store = store(1);
        for index in all {
            let root = store.root();
            let _ = store.merge(T0, &forged(&signed_entries[index]));
            prop_assert_eq!(store.root(), root);
            let _ = store.merge(T0, &signed_entries[index]);
        }
    }

    #[test]
    fn stores_converge_in_any_order_of_member_removals_and_gc(
        (signed_entries, all, some) in
            deliveries_of(prop_oneof![6 => any_entry(), 1 => any_floor_entry()]),
        leave in 0..60_usize,
    ) {
        let mut stores = [store(1), store(2)];
        for (store, order) in stores.iter_mut().zip([&all, &some]) {
            let (before, rest) = order.split_at(leave.min(order.len()));
            merge_in_order(store, &signed_entries, before);
            store.set_policy(T0, small_policy());
            merge_in_order(store, &signed_entries, rest);
        }
        let [one, other] = &mut stores;
        // An entry that was over quota before a floor arrived needs a second exchange.
        for _ in 0..2 {
            merge_all(one, other);
            merge_all(other, one);
        }
        prop_assert_eq!(one.root(), other.root());
        // After a replay of all entries, the result matches the model regardless of the earlier
        // order.
        for signed in signed_entries.iter().chain(&signed_entries) {
            let _ = one.merge(T0, signed);
        }
        assert_consistent(one);
        prop_assert!(
            one.tree
                .iter()
                .eq(expected_tree(&signed_entries, &small_policy()))
        );
    }
}
