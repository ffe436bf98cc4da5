//! In whatever order entries come, and however often, the same is there.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::subsequence;

use super::model::{ended, header, tree};
use super::*;

fn members() -> Members {
    Members::new([1, 2, 3].map(id)).with_former(id(4), UnixMillis(T0.0 - 3 * DAY))
}

/// Entries, and the order in which two bots get them: each some, and some twice.
fn deliveries() -> impl Strategy<Value = (Vec<EntryHeader>, Vec<usize>, Vec<usize>)> {
    deliveries_of(header())
}

fn deliveries_of(
    header: impl Strategy<Value = EntryHeader>,
) -> impl Strategy<Value = (Vec<EntryHeader>, Vec<usize>, Vec<usize>)> {
    vec(header, 1..60).prop_flat_map(|headers| {
        let all: Vec<usize> = (0..headers.len()).chain(0..headers.len()).collect();
        let count = all.len();
        let some = subsequence(all.clone(), 0..=count).prop_shuffle();
        (Just(headers), Just(all).prop_shuffle(), some)
    })
}

fn take(store: &mut Store, headers: &[EntryHeader], order: &[usize]) {
    for at in order {
        let before = store.root();
        let verdict = store.merge(T0, &headers[*at]);
        let is_taken = matches!(verdict, Verdict::New | Verdict::Replaced);
        assert_eq!(is_taken, store.root() != before, "{verdict:?}");
    }
    check(store);
    drain(store);
}

/// Gives everything that one has to the other.
fn give(from: &Store, to: &mut Store) -> usize {
    let taken = headers(from)
        .iter()
        .map(|header| to.merge(T0, header))
        .collect::<Vec<_>>();
    taken
        .iter()
        .filter(|verdict| matches!(verdict, Verdict::New | Verdict::Replaced))
        .count()
}

proptest! {
    #[test]
    fn a_store_is_the_union_of_what_it_saw((headers, all, some) in deliveries()) {
        let mut stores = [store(1), store(2)];
        stores.iter_mut().for_each(|store| store.set_members(members()));
        let [one, other] = &mut stores;
        take(one, &headers, &all);
        take(other, &headers, &some);
        prop_assert!(one.tree.iter().eq(tree(&headers, &members())));
        let seen: Vec<EntryHeader> = some.iter().map(|at| headers[*at].clone()).collect();
        prop_assert!(other.tree.iter().eq(tree(&seen, &members())));
        // What one has of the other's is known there.
        prop_assert_eq!(give(other, one), 0);
        give(one, other);
        prop_assert_eq!(one.root(), other.root());
    }

    #[test]
    fn nothing_is_taken_whose_signature_is_not_its_authors((headers, all, _) in deliveries()) {
        let mut store = store(1);
        for at in all {
            let root = store.root();
            let _ = store.merge(T0, &forged(&headers[at]));
            prop_assert_eq!(store.root(), root);
            let _ = store.merge(T0, &headers[at]);
        }
    }

    #[test]
    fn who_hears_at_another_time_that_somebody_left_or_ended_something_comes_to_the_same(
        (headers, all, some) in deliveries_of(prop_oneof![6 => header(), 1 => ended()]),
        leave in 0..60_usize,
    ) {
        let mut stores = [store(1), store(2)];
        for (store, order) in stores.iter_mut().zip([&all, &some]) {
            let (before, behind) = order.split_at(leave.min(order.len()));
            take(store, &headers, before);
            store.set_members(members());
            take(store, &headers, behind);
        }
        let [one, other] = &mut stores;
        // What finds no room before a floor is there comes with the next comparison.
        for _ in 0..2 {
            give(one, other);
            give(other, one);
        }
        prop_assert_eq!(one.root(), other.root());
        // With everything once more it is what it would have been without the detour.
        for header in headers.iter().chain(&headers) {
            let _ = one.merge(T0, header);
        }
        check(one);
        prop_assert!(one.tree.iter().eq(tree(&headers, &members())));
    }
}
