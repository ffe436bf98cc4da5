//! Tests of the dates of writes, and of what a wrong clock or a backup does to them (E-5 to E-8).

use super::*;
use crate::protocol::data::sync::SyncStore;

/// Merges the new entries that the store `from` has queued for its neighbours into the store `to`,
/// and returns the outcomes.
fn transfer(now: UnixMillis, from: &mut EntryStore, to: &mut EntryStore) -> Vec<MergeOutcome> {
    let signed_entries = announced(from);
    signed_entries
        .iter()
        .map(|signed| to.merge(now, signed))
        .collect()
}

fn read(store: &EntryStore, now: UnixMillis, key: &str) -> Option<String> {
    text(store.get(now, NOTES, Some(&id(1)), key))
}

#[test]
fn entry_version_with_reserved_top_bit_is_rejected() {
    let mut store = store(1);
    for (version, outcome) in [
        (
            EntryVersion(1 << 63),
            MergeOutcome::Rejected(RejectReason::VersionOutOfRange),
        ),
        (
            EntryVersion(u64::MAX),
            MergeOutcome::Rejected(RejectReason::VersionOutOfRange),
        ),
        (EntryVersion((1 << 63) - 1), MergeOutcome::Future),
    ] {
        let signed = signed_with_expiry(2, version, None, NOTES, "key", &some_inline("value"));
        assert_eq!(store.merge(T0, &signed), outcome, "{version:?}");
    }
    assert_eq!((store.len(), store.newest()), (0, EntryVersion(0)));
}

#[test]
fn future_entry_is_refused_until_it_is_due() {
    let mut store = store(1);
    let signed = signed_at(2, after(DAY), NOTES, "key", &some_inline("early"));
    let due = after(DAY - crate::protocol::data::MAX_AHEAD_MS);
    for now in [T0, UnixMillis(due.0 - 1)] {
        assert!(!store.would_keep(now, &signed));
        assert_eq!(store.merge(now, &signed), MergeOutcome::Future);
    }
    assert_eq!(store.merge(due, &signed), MergeOutcome::New);
    assert_consistent(&store);
}

#[test]
fn entry_dated_within_clock_skew_limit_is_accepted() {
    let mut store = store(1);
    let last = after(crate::protocol::data::MAX_AHEAD_MS);
    assert_eq!(
        store.merge(T0, &signed_at(2, last, NOTES, "a", &some_inline("x"))),
        MergeOutcome::New
    );
    let too_late = signed_at(2, UnixMillis(last.0 + 1), NOTES, "b", &some_inline("x"));
    assert_eq!(store.merge(T0, &too_late), MergeOutcome::Future);
}

#[test]
fn fast_clock_of_another_member_advances_only_writes_to_its_keys() {
    let mut store = store(1);
    let ahead = signed_at(2, after(9 * MINUTE), TOPICS, "a", &some_inline("theirs"));
    merge_at(&mut store, T0, &[ahead]);
    let times =
        ["b", "a", "c"].map(|key| put(&mut store, T0, TOPICS, key, "mine").version().time());
    assert_eq!(times, [T0, after(9 * MINUTE), T0]);
    assert_eq!(text(store.get(T0, TOPICS, None, "a")), Some("mine".into()));
}

#[test]
fn future_entries_are_neither_kept_nor_reported_twice() {
    let mut store = store(1);
    let early = |author, key: &str| signed_at(author, after(DAY), NOTES, key, &some_inline("x"));
    let _ = store.merge(T0, &forged(&early(4, "key")));
    for author in [2, 3] {
        for key in 0..500 {
            let outcome = store.merge(T0, &early(author, &alloc::format!("{key}")));
            assert_eq!(outcome, MergeOutcome::Future);
        }
    }
    let report = |author| StoreAction::Notify(StoreEvent::FutureEntry(early(author, "0")));
    assert_eq!(drain(&mut store), [report(2), report(3)]);
    assert_eq!((store.len(), store.wake_at()), (0, None));
}

#[test]
fn own_future_dated_entries_are_redated_after_clock_correction() {
    let (mut author, mut other) = (store(1), store(2));
    // The author's clock is one day fast.
    let wrong_time = after(DAY);
    author
        .write(wrong_time, NOTES, "changed", inline("old"), None)
        .expect("write is within the quota");
    author
        .write(wrong_time, NOTES, "kept", inline("same"), None)
        .expect("write is within the quota");
    author
        .write(wrong_time, NOTES, "deleted", inline("gone"), None)
        .expect("write is within the quota");
    let originals = announced(&mut author);
    // After the correction, the author writes all entries again with present dates.
    let now = after(MINUTE);
    author.set_synchronised();
    assert_eq!(author.redate(now).own, 3);
    assert_eq!(
        transfer(now, &mut author, &mut other),
        [MergeOutcome::New; 3]
    );
    author
        .write(now, NOTES, "changed", inline("new"), None)
        .expect("write is within the quota");
    author.delete(now, NOTES, "deleted").expect("key exists");
    assert_eq!(
        transfer(now, &mut author, &mut other),
        [MergeOutcome::Replaced; 2]
    );
    assert_eq!(author.root(), other.root());
    let values =
        |store: &EntryStore, now| ["changed", "kept", "deleted"].map(|key| read(store, now, key));
    let right = [Some("new".into()), Some("same".into()), None];
    assert_eq!(values(&other, now), right);
    // A day later the original entries are due, and somebody replays them.
    let due = after(DAY);
    for signed in &originals {
        assert_eq!(author.merge(due, signed), MergeOutcome::Superseded);
        assert_eq!(other.merge(due, signed), MergeOutcome::Superseded);
    }
    assert_eq!(
        (values(&author, due), values(&other, due)),
        (right.clone(), right)
    );
    assert_eq!(author.root(), other.root());
    assert_consistent(&author);
    assert_consistent(&other);
}

#[test]
fn write_after_clock_correction_replaces_future_entry() {
    let (mut author, mut other) = (store(1), store(2));
    author
        .write(after(DAY), NOTES, "key", inline("old"), None)
        .expect("write is within the quota");
    assert_eq!(
        transfer(T0, &mut author, &mut other),
        [MergeOutcome::Future]
    );
    author
        .write(T0, NOTES, "key", inline("new"), None)
        .expect("write is within the quota");
    assert_eq!(transfer(T0, &mut author, &mut other), [MergeOutcome::New]);
    assert_eq!(
        (read(&author, T0, "key"), author.root()),
        (Some("new".into()), other.root())
    );
}

#[test]
fn write_fails_with_clock_error_if_future_dated_entry_would_override_it() {
    let mut store = store(1);
    assert_eq!(
        store.merge(
            T0,
            &signed_at(2, T0, TOPICS, "topic", &some_inline("theirs"))
        ),
        MergeOutcome::New
    );
    let behind = UnixMillis(T0.0 - 26 * MINUTE);
    assert_eq!(
        store.write(behind, TOPICS, "topic", inline("mine"), None),
        Err(WriteError::ClockBehind)
    );
    assert_eq!(
        store.delete(behind, TOPICS, "topic"),
        Err(WriteError::ClockBehind)
    );
    assert!(
        store
            .write(
                UnixMillis(T0.0 - 9 * MINUTE),
                TOPICS,
                "topic",
                inline("mine"),
                None
            )
            .is_ok()
    );
    assert_eq!(
        text(store.get(T0, TOPICS, None, "topic")),
        Some("mine".into())
    );
}

#[test]
fn timers_leave_stored_entries_unchanged_when_the_clock_is_set_back() {
    let mut store = synchronised_store(1);
    put(&mut store, T0, NOTES, "mine", "x");
    let (root, _) = (store.root(), drain(&mut store));
    store.handle_timeout(UnixMillis(1000));
    assert_eq!((store.root(), drain(&mut store)), (root, Vec::new()));
}

#[test]
fn clock_rollback_does_not_resurrect_deleted_value() {
    let mut author = synchronised_store(1);
    let first = author
        .write(T0, NOTES, "key", inline("first"), None)
        .expect("write is within the quota");
    author.delete(after(DAY), NOTES, "key").expect("key exists");
    // The clock jumps back by years, and the author keeps writing.
    let wrong_time = UnixMillis(T0.0 / 2);
    author.redate(wrong_time);
    author
        .write(wrong_time, NOTES, "key", inline("last"), None)
        .expect("write is within the quota");
    // A peer replays the deleted value.
    assert_eq!(author.merge(wrong_time, &first), MergeOutcome::Superseded);
    let right = after(2 * DAY);
    author.handle_timeout(right);
    assert_eq!(read(&author, right, "key"), Some("last".into()));
    assert_consistent(&author);
}

#[test]
fn hidden_value_of_another_author_casts_doubt_on_a_clock_that_was_set_back() {
    let mut store = store(1);
    let theirs = signed_at(2, T0, TOPICS, "key", &some_inline("theirs"));
    merge_at(&mut store, T0, &[theirs]);
    store
        .delete(after(2 * MINUTE), TOPICS, "key")
        .expect("key exists");
    assert!(!store.has_future_entry_of_others(T0));
    assert!(store.has_future_entry_of_others(UnixMillis(T0.0 - 30 * MINUTE)));
}

/// Tests that two writes made with a fast clock, and overwritten after the clock was corrected,
/// stay overwritten at a peer as each of them becomes due.
#[test]
fn future_dated_writes_do_not_resurface_after_being_overwritten() {
    let (mut author, mut other) = (synchronised_store(1), store(2));
    let mut originals = Vec::new();
    for hour in 0..2 {
        let original = author
            .write(
                after(DAY + hour * 60 * MINUTE),
                NOTES,
                "key",
                inline(&alloc::format!("{hour}")),
                None,
            )
            .expect("input is valid");
        originals.push(original);
        assert_eq!(
            transfer(T0, &mut author, &mut other),
            [MergeOutcome::Future]
        );
    }
    author.redate(T0);
    author
        .write(after(MINUTE), NOTES, "key", inline("right"), None)
        .expect("write is within the quota");
    transfer(after(MINUTE), &mut author, &mut other);
    for hour in 0..3 {
        let now = after(DAY + hour * 60 * MINUTE);
        for signed in &originals {
            assert_eq!(author.merge(now, signed), MergeOutcome::Superseded);
            assert_eq!(other.merge(now, signed), MergeOutcome::Superseded);
        }
        assert_eq!(
            (read(&author, now, "key"), read(&other, now, "key")),
            (Some("right".into()), Some("right".into()))
        );
        assert_eq!(author.root(), other.root());
    }
    assert_consistent(&author);
    assert_consistent(&other);
}

/// Two bots on one computer always share its clock.
#[test]
fn redating_after_a_shared_fast_clock_sets_the_entries_of_the_other_bot_aside() {
    let (mut ann, mut bob) = (store(1), store(2));
    let wrong_time = after(3 * DAY);
    put(&mut ann, wrong_time, TOPICS, "both", "ann");
    transfer(wrong_time, &mut ann, &mut bob);
    put(&mut bob, wrong_time, TOPICS, "both", "bob");
    transfer(wrong_time, &mut bob, &mut ann);
    assert!(ann.has_future_entry_of_others(T0) && bob.has_future_entry_of_others(T0));

    let both = Redated {
        own: 1,
        set_aside: 1,
    };
    assert_eq!(ann.redate(T0), both);
    assert_eq!(transfer(T0, &mut ann, &mut bob), [MergeOutcome::Replaced]);
    assert!(!bob.has_future_entry_of_others(T0));
    assert_eq!(bob.redate(T0).own, 1);
    assert_eq!(transfer(T0, &mut bob, &mut ann), [MergeOutcome::New]);

    put(&mut ann, T0, TOPICS, "both", "right");
    transfer(T0, &mut ann, &mut bob);
    assert_eq!(ann.root(), bob.root());
    assert_eq!(
        text(bob.get(T0, TOPICS, None, "both")),
        Some("right".into())
    );
    assert_consistent(&ann);
    assert_consistent(&bob);
}

#[test]
fn recent_entry_of_one_author_casts_doubt_on_a_clock_however_idle_the_rest_are() {
    let mut store = store(1);
    let yesterday = UnixMillis(T0.0 - DAY);
    let old = signed_at(3, UnixMillis(T0.0 - 9 * DAY), NOTES, "key", &None);
    merge_at(&mut store, T0, &[old]);
    assert!(!store.has_future_entry_of_others(yesterday));
    let recent = signed_at(2, T0, KARMA, "key", &shard(7, 1));
    merge_at(&mut store, T0, &[recent]);
    assert!(store.has_future_entry_of_others(yesterday));
}

#[test]
fn forgotten_own_entry_displaces_no_write_that_was_made_before_synchronising() {
    let far = EntryVersion::at(after(365 * DAY));
    let dates = [EntryVersion(far.0 + 1), EntryVersion::at(T0)];
    let replacing = renewed(1, dates, None, (NOTES, "key"), &some_inline("old"));
    let voiding = renewed(
        1,
        dates,
        None,
        (Namespace::GC, MARKER_KEY),
        &marker_value(far),
    );
    for forgotten in [replacing, voiding] {
        let (mut restored, mut other) = (store(1), store(2));
        let now = after(MINUTE);
        merge_at(&mut other, now, core::slice::from_ref(&forgotten));
        let write = put(&mut restored, now, NOTES, "key", "new");
        assert_eq!(
            transfer(now, &mut restored, &mut other),
            [MergeOutcome::Superseded]
        );

        merge_at(&mut restored, now, &[forgotten]);
        let renewals = announced(&mut restored);
        assert!(matches!(&renewals[..], [renewal] if renewal.is_renewal_of(&write)));
        merge_at(&mut other, now, &renewals);
        assert_eq!(read(&other, now, "key"), Some("new".into()));
        assert_eq!(restored.root(), other.root());
        assert_consistent(&restored);
    }
}

#[test]
fn entry_from_a_backup_gives_way_to_its_replacement_although_a_fast_clock_dated_it_later() {
    let mut original = synchronised_store(1);
    let stale = put(&mut original, after(DAY), NOTES, "key", "old");
    let replacement = put(&mut original, T0, NOTES, "key", "new");

    let (mut restored, now) = (store(1), after(2 * DAY));
    merge_at(&mut restored, now, &[stale]);
    put(&mut restored, now, NOTES, "other", "x");
    merge_at(&mut restored, now, &[replacement]);
    assert_eq!(read(&restored, now, "key"), Some("new".into()));
}

#[test]
fn root_as_of_a_date_includes_the_entries_that_were_redated_after_a_fast_clock() {
    let mut store = store(1);
    put(&mut store, after(DAY), NOTES, "key", "value");
    store.redate(T0);
    let root = store.root();
    put(&mut store, after(2 * MINUTE), NOTES, "later", "value");
    assert_eq!(store.root_at(EntryVersion::at(after(MINUTE))), Some(root));
}

#[test]
fn write_that_a_later_own_entry_has_replaced_is_not_renewed_by_it_or_by_a_marker() {
    let mut restored = store(1);
    put(&mut restored, T0, NOTES, "key", "earlier");
    let later = signed_at(1, after(DAY), NOTES, "key", &some_inline("later"));
    let now = after(2 * DAY);
    let marker = floor_at(1, now, later.version());

    merge_at(&mut restored, now, &[later]);
    assert_eq!(read(&restored, now, "key"), Some("later".into()));
    merge_at(&mut restored, now, &[marker]);
    assert_eq!(read(&restored, now, "key"), None);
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
fn unsynchronised_bot_remembers_no_more_writes_than_its_share_holds() {
    let mut store = store(1);
    set_quota(&mut store, SMALL_QUOTA);
    for key in (0..100).map(|key| key.to_string()) {
        put(&mut store, T0, NOTES, &key, "queued");
        store.delete(T0, NOTES, &key).unwrap();
        assert!(store.new_writes.len() as u64 <= 2 * SMALL_QUOTA.max_entries);
    }

    store.set_synchronised();
    put(&mut store, T0, NOTES, "key", "value");
    assert!(store.new_writes.is_empty());
}
