//! The dates of local writes, and what a wrong clock or a backup does to them (E-5 to E-8).

use super::*;
use crate::protocol::data::sync::SyncStore;

#[test]
fn counter_with_a_future_shard_cannot_be_deleted() {
    let mut store = store(1);
    receive(&mut store, 2, HOUR, KARMA, "a", shard(7, 5));
    assert_eq!(store.delete(T0, KARMA, "a"), Err(WriteError::ClockBehind));
}

#[test]
fn increment_fails_only_if_a_future_entry_would_hide_it() {
    for (author, value, fails) in [
        (2, None, true),
        (1, shard(0, 5), true),
        (1, shard(7, 5), false),
        (2, shard(0, 5), false),
    ] {
        let mut store = store(1);
        receive(&mut store, author, HOUR, KARMA, "a", value);
        let error = store.increment(T0, KARMA, "a", 1).err();
        assert_eq!(error, fails.then_some(WriteError::ClockBehind));
    }
}

#[test]
fn counter_write_is_dated_after_only_the_entries_that_it_must_override() {
    let mut store = store(1);
    receive(&mut store, 2, 9 * MINUTE, KARMA, "a", shard(7, 5));
    assert_eq!(
        store.increment(T0, KARMA, "a", 1).unwrap().since().time(),
        T0
    );
    store.delete(T0, KARMA, "a").unwrap();
    store.increment(T0, KARMA, "a", 2).unwrap();
    assert_eq!(store.counter(KARMA, "a"), 2);
}

#[test]
fn only_the_first_entry_of_a_key_is_dated_back() {
    for (namespace, key, since, expected) in [
        (TOPICS, "new", 5, 5),
        (TOPICS, "a", 5, 9),
        (NOTES, "a", 5, 5),
        (TOPICS, "new", HOUR, 9),
    ] {
        let mut store = store(1);
        // With this floor, the version does not bound the date.
        merge_at(
            &mut store,
            after(DAY),
            &[floor_at(1, after(DAY), date(DAY - 1))],
        );
        receive(&mut store, 2, 0, namespace, "a", some_inline("x"));
        let signed = store.write_dated(
            after(9),
            namespace,
            key,
            inline("y"),
            None,
            Some(date(since)),
        );
        assert_eq!(signed.unwrap().since().time(), after(expected));
        assert_eq!(store.first_unsynchronised.unwrap().time(), after(9));
    }
}

#[test]
fn writes_keep_their_order_below_a_future_floor() {
    let mut store = store(1);
    merge_at(
        &mut store,
        after(DAY),
        &[floor_at(1, after(DAY), date(HOUR))],
    );
    let [first, second] = ["a", "b"].map(|key| put(&mut store, T0, NOTES, key, "x"));
    assert!(first.since() < second.since() && first.version() < second.version());
}

#[test]
fn earliest_unsynchronised_write_is_stored_until_the_store_is_synchronised() {
    let mut store = store(1);
    let mut disk = Disk::default();
    for (ms, earliest) in [(HOUR, HOUR), (DAY, HOUR), (0, 0)] {
        put(&mut store, after(ms), NOTES, "a", "x");
        disk.run(&mut store);
        let stored = disk.restart(T0, everyone()).first_unsynchronised;
        assert_eq!(stored.unwrap().time(), after(earliest));
    }

    store.set_synchronised();
    put(&mut store, T0, NOTES, "a", "x");
    disk.run(&mut store);
    assert_eq!(disk.restart(T0, everyone()).first_unsynchronised, None);
    assert!(store.new_writes.is_empty());
}

#[test]
fn only_an_own_marker_makes_a_writer_renew_its_unsynchronised_write() {
    for (author, namespace, members, renewals) in [
        (1, Namespace::GC, &[1, 2][..], 1),
        (2, Namespace::GC, &[1, 2], 0),
        (1, NOTES, &[1, 2], 0),
        (1, Namespace::GC, &[2], 0),
    ] {
        let mut store = store(1);
        receive(&mut store, 1, 1, NOTES, "from the backup", some_inline("x"));
        put(&mut store, after(5), NOTES, "a", "x");
        let former_members = [(id(1), None)].into();
        store.set_policy(
            T0,
            DataPolicy {
                former_members,
                ..policy(members)
            },
        );
        drain(&mut store);

        let marker = renewed(
            author,
            [date(DAY), date(0)],
            None,
            (namespace, MARKER_KEY),
            &marker_value(date(9)),
        );
        merge_at(&mut store, after(9), &[marker]);
        assert_eq!(announced(&mut store).len(), renewals);
    }
}

#[test]
fn write_of_this_run_survives_a_forgotten_marker_with_a_later_date() {
    let mut store = store(1);
    put(&mut store, T0, TOPICS, "a", "x");
    merge_at(&mut store, T0, &[floor_at(1, after(9), date(5))]);
    assert!(store.get(T0, TOPICS, None, "a").is_some());
}

#[test]
fn former_member_sets_its_own_future_entries_aside() {
    let mut store = store(4);
    put(&mut store, after(DAY), NOTES, "a", "x");
    store.set_policy(T0, policy_without_4(None));
    assert_eq!(
        store.redate(T0),
        Redated {
            own: 0,
            set_aside: 1
        }
    );
    assert!(!store.may_have_future_entries(T0));
}

#[test]
fn redated_write_still_wins_and_leaves_no_copy_in_the_history() {
    let mut store = store(1);
    receive(&mut store, 2, 9 * MINUTE, TOPICS, "a", some_inline("old"));
    put(&mut store, after(DAY), TOPICS, "a", "new");
    store.redate(T0);
    assert_eq!(text(store.get(T0, TOPICS, None, "a")).unwrap(), "new");
    assert_eq!(history_usage(&store).entries, 0);
}

#[test]
fn redated_writes_follow_the_earlier_ones_in_their_old_order() {
    let mut store = store(1);
    put(&mut store, after(9 * MINUTE), NOTES, "kept", "x");
    let keys = ["kept", "a", "b", "c", "d"];
    for key in &keys[1..] {
        put(&mut store, after(DAY), NOTES, key, "x");
    }
    store.redate(T0);
    let dates = keys.map(|key| store.provenance(T0, NOTES, None, key).unwrap().entries[0].since());
    assert!(dates.is_sorted_by(|earlier, later| earlier < later));
}

#[test]
fn future_entry_that_its_author_has_replaced_casts_no_doubt() {
    let mut store = store(1);
    put(&mut store, after(DAY), NOTES, "a", "x");
    receive(&mut store, 2, DAY, NOTES, "a", some_inline("x"));
    merge_at(
        &mut store,
        T0,
        &[renewed(
            2,
            [date(DAY + 1), date(0)],
            None,
            (NOTES, "a"),
            &None,
        )],
    );
    assert!(!store.has_future_entry_of_others(T0));
    assert_eq!(history_usage(&store).entries, 1);
}

///
#[test]
fn entry_is_not_uploaded_if_the_other_members_would_refuse_it() {
    let mut store = store(1);
    let signed = put(&mut store, T0, NOTES, "a", "x");
    let entry = store.tree_entry(&signed);
    for (offset_secs, is_uploaded) in [(None, true), (Some(600), true), (Some(601), false)] {
        assert_eq!(
            store.for_initiator(T0, offset_secs).should_upload(&entry),
            is_uploaded
        );
    }
}

#[test]
fn earlier_roots_are_unknown_after_a_policy_has_moved_entries() {
    let mut store = store(1);
    receive(&mut store, 4, 9, NOTES, "a", None);
    for (ms, policy, newest) in [(1, policy(&[1, 2]), 1), (20, everyone(), 20)] {
        receive(&mut store, 2, ms, NOTES, "a", None);
        store.set_policy(T0, policy);
        assert_eq!(store.newest(), date(newest));
        assert_eq!(store.root_at(date(ms - 1)), None);
        assert_eq!(store.root_at(date(newest)), Some(store.root()));
    }
}

#[test]
fn future_value_of_another_author_does_not_block_a_per_author_write() {
    let mut store = store(1);
    receive(&mut store, 2, DAY, NOTES, "a", some_inline("x"));
    put(&mut store, T0, NOTES, "a", "y");
    let own = store.get(T0, NOTES, Some(&id(1)), "a");
    assert_eq!(text(own).as_deref(), Some("y"));
}

#[test]
fn rival_from_a_fast_clock_does_not_disturb_the_order_of_other_writes() {
    let mut store = store(1);
    receive(&mut store, 2, 9 * MINUTE, TOPICS, "b", None);
    let [first, _, last] = ["a", "b", "c"].map(|key| put(&mut store, T0, TOPICS, key, "x"));
    assert!(first.since() < last.since());
}

#[test]
fn import_is_not_dated_after_its_version() {
    let since = Some(EntryVersion(date(0).0 + 9));
    let signed = store(1)
        .write_dated(T0, NOTES, "a", inline("x"), None, since)
        .unwrap();
    assert_eq!(signed.since(), signed.version());
}

#[test]
fn future_entry_from_a_backup_is_not_renewed_like_a_new_write() {
    let mut store = store(1);
    receive(&mut store, 1, DAY, TOPICS, "a", some_inline("x"));
    put(&mut store, T0, TOPICS, "b", "x");
    merge_at(
        &mut store,
        T0,
        &[renewed(
            1,
            [date(DAY + 1), date(0)],
            None,
            (TOPICS, "a"),
            &None,
        )],
    );
    assert_eq!(store.get(T0, TOPICS, None, "a"), None);
}

#[test]
fn own_future_value_can_be_overwritten() {
    let mut store = store(1);
    put(&mut store, after(DAY), TOPICS, "a", "old");
    put(&mut store, T0, TOPICS, "a", "new");
    assert_eq!(text(store.get(T0, TOPICS, None, "a")).unwrap(), "new");
}

#[test]
fn late_change_does_not_make_a_full_undo_log_reach_further_back() {
    let mut log = UndoLog::default();
    let overflowing = (10..).take(undo_log::MAX_LOGGED_CHANGES + 1);
    for ms in overflowing.chain([0]) {
        log.append(date(ms), TreeKey([0; 32]), None);
    }
    assert!(log.undo(date(9)).is_none());
    assert!(log.undo(date(10)).is_some());
}
