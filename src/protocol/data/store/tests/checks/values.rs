//! Which values can be written, and which of them a read returns.

use super::*;

#[test]
fn value_must_suit_its_representation() {
    let blob = |length| Value::Blob {
        length,
        hash: ValueHash([0; 32]),
    };
    for (value, is_valid) in [
        (inline(&"x".repeat(1_024)), true),
        (inline(&"x".repeat(1_025)), false),
        (blob(1_024), false),
        (blob(1_025), true),
        (blob(65_024), true),
        (blob(65_025), false),
    ] {
        assert_eq!(
            store(1).write(T0, NOTES, "a", value, None).is_ok(),
            is_valid
        );
    }
}

#[test]
fn neither_the_total_nor_the_own_shard_may_overflow() {
    for (others, own) in [(i64::MAX, 0), (-9, i64::MAX)] {
        let mut store = store(1);
        receive(&mut store, 2, 0, KARMA, "a", shard(7, others));
        store.increment(T0, KARMA, "a", own).unwrap();
        assert_eq!(
            store.increment(T0, KARMA, "a", 1),
            Err(WriteError::CounterOverflow)
        );
    }
}

#[test]
fn reads_skip_expired_values_before_the_timer_has_run() {
    let mut store = store(1);
    store
        .write(T0, NOTES, "a", inline("x"), Some(after(1)))
        .unwrap();
    for (now, count) in [(T0, 1), (after(1), 0)] {
        assert_eq!(store.effective_entries(now, NOTES, "", None).count(), count);
        assert_eq!(store.endorsements(now, NOTES, "a").count(), count);
    }
}

#[test]
fn reads_skip_reserved_namespaces_and_those_of_another_kind() {
    let mut store = store(1);
    put(&mut store, T0, TOPICS, "a", "x");
    put(&mut store, T0, Namespace::MAIL, "a", "x");
    assert_eq!(Vec::from_iter(store.namespaces()), [TOPICS]);
    assert_eq!(store.endorsements(T0, TOPICS, "a").count(), 0);
    assert_eq!(store.scan_counters(TOPICS, "", None).count(), 0);
    assert_eq!(store.get(T0, Namespace::MAIL, None, "a"), None);
}

#[test]
fn change_of_voters_is_reported_only_if_it_can_change_a_value() {
    let mut store = store(1);
    store.set_policy(T0, policy(&[1, 2]));
    put(&mut store, T0, NOTES, "a", "x");
    set_quota(&mut store, SMALL_QUOTA);
    store.set_policy(T0, DataPolicy::default());
    store.set_policy(T0, policy(&[1, 2]));
    assert_eq!(events(&mut store), []);
    store.set_policy(T0, everyone());
    assert_eq!(events(&mut store), [StoreEvent::VotersChanged]);
}

#[test]
fn full_share_admits_an_old_marker_but_no_old_entry() {
    let mut store = store(1);
    set_quota(&mut store, SMALL_QUOTA);
    write_keys(&mut store, 8, 9, &None);
    assert_eq!(
        store.merge(T0, &signed_at(4, after(1), NOTES, "a", &None)),
        MergeOutcome::Rejected(RejectReason::OverQuota)
    );
    merge_at(&mut store, T0, &[floor_at(4, after(1), date(0))]);
}

#[test]
fn author_without_a_marker_has_no_floor() {
    merge_at(
        &mut store(1),
        T0,
        &[signed_at(2, UnixMillis(0), NOTES, "a", &None)],
    );
}

#[test]
fn replaced_entry_makes_room_only_once() {
    let mut store = store(1);
    receive(&mut store, 2, 0, NOTES, "a", some_inline("x"));
    let size = store.index.total_usage(&id(2)).bytes;
    set_quota(&mut store, Quota::new(100, size));
    receive(&mut store, 2, 9, NOTES, "b", some_inline("x"));
    assert_eq!(
        store.merge(
            T0,
            &signed_at(2, after(1), NOTES, "a", &some_inline("longer"))
        ),
        MergeOutcome::Rejected(RejectReason::OverQuota)
    );
}

#[test]
fn overwritten_value_leaves_no_timer() {
    let mut store = store(1);
    for expiry in [Some(after(1)), None] {
        store.write(T0, NOTES, "a", inline("x"), expiry).unwrap();
        assert_eq!(store.index.next_expiry(), expiry);
    }
}

#[test]
fn sum_saturates_below_zero() {
    let mut store = store(1);
    for author in [2, 3] {
        receive(&mut store, author, 0, KARMA, "a", shard(7, i64::MIN));
    }
    assert_eq!(store.counter(KARMA, "a"), i64::MIN);
}

#[test]
fn repair_removes_and_reports_only_the_affected_value() {
    let repairs: [fn(&mut EntryStore); 3] = [
        |store| _ = store.discard_blobs(|_| true),
        |store| _ = store.redate(T0),
        |store| store.set_policy(T0, policy(&[1])),
    ];
    for repair in repairs {
        let mut store = store(1);
        put(&mut store, T0, NOTES, "kept", "x");
        receive(
            &mut store,
            2,
            DAY,
            NOTES,
            "a",
            Value::from_bytes(&[0; 2_000]),
        );
        drain(&mut store);
        repair(&mut store);
        let events = Disk::default().run(&mut store);
        assert!(matches!(&events[0], StoreEvent::Changed(change) if change.key == "a"));
        assert_eq!(store.len(), 1);
    }
}

#[test]
fn marker_is_not_reported_as_a_value() {
    let mut store = store(1);
    merge_at(&mut store, T0, &[floor_at(2, after(1), date(0))]);
    assert_eq!(Disk::default().run(&mut store), []);
}
