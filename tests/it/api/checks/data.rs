//! Batches, logs, the history, watches and the quota.

use super::*;

#[test]
fn dry_run_rejects_what_cannot_be_written_and_skips_what_has_expired() {
    let mut hosts = Hosts::fixed(1);
    hosts.ok(ANN, api::Increment::new("facts", "tea", -1));
    let entry = |value| api::BatchEntry::new("tea", value);
    let mut try_write = |kind, entry| {
        let batch = api::PutBatch::new("facts", vec![entry]).with_mode(api::WriteMode::Overwrite);
        let report = hosts.ok(ANN, batch.with_kind(kind).with_dry_run(true));
        (
            report.written,
            report.rejected.first().map(|it| it.error.kind),
        )
    };

    let map = MergeKind::LastWriterWins;
    assert_eq!(try_write(map, entry(value_of_len(65_024))), (1, None));
    assert_eq!(
        try_write(map, entry(value_of_len(65_025))),
        (0, Some(TooLarge))
    );
    assert_eq!(
        try_write(map, entry(Json::NULL).with_expires_at(Network::START_TIME)),
        (0, None)
    );
    for invalid in [
        entry(value_of_len(1)).with_expires_at(UnixMillis(u64::MAX)),
        entry(json("one")),
        entry(Json::from_raw(i64::MAX.to_string())),
    ] {
        assert_eq!(
            try_write(MergeKind::Counter, invalid),
            (0, Some(InvalidArgument))
        );
    }
}

#[test]
fn scan_of_the_past_returns_an_overwritten_value() {
    let mut hosts = Hosts::fixed(1);
    for letter in ['a', 'b'] {
        hosts.ok(ANN, put("tea", blob(letter)));
        hosts.run(SECOND);
    }
    let between = UnixMillis(Network::START_TIME.0 + 500);
    let page = hosts.ok(ANN, api::ScanPast::new("facts", between));
    assert_eq!(page.items[0].entry.value, blob('a'));
}

#[test]
fn interleaved_scans_of_logs_return_only_their_own_records() {
    let mut hosts = Hosts::fixed(1);
    let mut scans = [("a", "x"), ("a", "y"), ("b", "x")].map(|(name, scope)| {
        let append = api::Append::new(name, Json::NULL).with_scope(scope);
        let ids = [(); 4].map(|()| hosts.ok(ANN, append.clone()));
        (
            api::ScanRecords::new(name).with_scope(scope).with_limit(1),
            ids,
        )
    });
    for index in 0..4 {
        for (scan, ids) in &mut scans {
            let page = hosts.ok(ANN, scan.clone());
            assert_eq!(page.items[0].id, ids[index]);
            assert_eq!(page.next.is_some(), index < 3);
            scan.cursor = page.next;
        }
    }
}

#[test]
fn key_without_an_id_is_no_record() {
    let mut hosts = Hosts::fixed(1);
    for key in ["x/", "x/y/z", "x/id"] {
        hosts.ok(ANN, put(key, Json::NULL));
    }
    assert_eq!(
        hosts.ok(ANN, api::CountRecords::new("facts").with_scope("x")),
        1
    );
}

#[test]
fn voter_with_another_value_is_no_endorser() {
    let mut hosts = Hosts::fixed(3);
    for (bot, value) in [(ANN, "hot"), (BOB, "hot"), (CAT, "cold")] {
        hosts.ok(bot, put("tea", json(value)).with_kind(MergeKind::PerAuthor));
    }
    hosts.run(SECOND);
    let entry = hosts
        .ok(ANN, api::GetEndorsed::new("facts", "tea", 2))
        .unwrap();
    assert_eq!(entry.endorsers.len(), 2);
}

#[test]
fn watch_reports_a_damaged_value_as_a_lost_event() {
    let mut hosts = Hosts::fixed(1);
    let endorse = |key, value| put(key, value).with_kind(MergeKind::PerAuthor);
    hosts.ok(ANN, endorse("first", blob('t')));
    let watch = hosts.subscribe(ANN, api::WatchEndorsed::new("facts", 1));
    let blob_prefix = StorageItem::BLOB_PREFIX.as_bytes();
    let stored = hosts
        .net
        .stored_items(at(ANN))
        .find(|item| item.key.starts_with(blob_prefix));
    let key = stored.unwrap().key.clone();

    hosts.net.set_disk_stalled(at(ANN), true);
    hosts.send(ANN, endorse("second", blob('t')));
    hosts.send(ANN, endorse("third", json("inline")));
    hosts.net.inject(at(ANN), Input::Loaded(key, None));
    hosts.run(60 * SECOND);
    assert_eq!(
        hosts.event_names(ANN, watch, "")[..2],
        ["lagged", "endorsement_changed"]
    );
}

#[test]
fn quota_warning_starts_at_80_percent_and_names_who_holds_up_deletions() {
    let mut hosts = Hosts::fixed(2);
    for bot in [ANN, BOB] {
        let mut options = options(bot, fixed(2));
        options.quota.max_entries = 5;
        hosts.open(bot, options).unwrap();
    }
    hosts.ok(BOB, api::Ready::new());
    let warning = |hosts: &mut Hosts| hosts.status(ANN).quota.warning.unwrap_or_default();
    for key in ["a", "b"] {
        hosts.ok(BOB, put(key, Json::NULL));
        hosts.run(SECOND);
        hosts.ok(ANN, api::Delete::new("facts", key));
    }
    hosts.ok(ANN, put("c", Json::NULL));
    assert_eq!(warning(&mut hosts), "");

    hosts.ok(ANN, put("d", Json::NULL));
    assert!(warning(&mut hosts).contains("2 values and 2 deletions"));
    assert!(warning(&mut hosts).contains("bob does that after"));
    hosts.crash(BOB);
    assert!(warning(&mut hosts).contains("bob is offline"));
    let former = vec![api::FormerBot::new(id(BOB))];
    hosts.ok(
        ANN,
        api::SetMembers::new(Vec::new()).with_former_members(former),
    );
    assert!(warning(&mut hosts).contains("has left"));

    hosts.ok(ANN, put("e", Json::NULL));
    let hint = hosts.error(ANN, put("f", Json::NULL)).hint.unwrap();
    assert!(hint.starts_with("delete values") && hint.ends_with("on all members"));
}

#[test]
fn received_values_are_written_as_soon_as_they_amount_to_a_mebibyte() {
    let mut hosts = Hosts::fixed(2);
    for index in 0..19 {
        hosts.ok(BOB, put(&index.to_string(), value_of_len(64_000 + index)));
    }
    hosts.run(SECOND);
    assert_eq!(hosts.count_stored(ANN, StorageItem::BLOB_PREFIX), 17);
}

#[test]
fn full_quota_suggests_a_proposal_in_a_community_with_voting() {
    let mut hosts = Hosts::default();
    let mut rules = api::Rules::default();
    rules.max_entries = 60;
    let description = String::new();
    hosts.start(ANN, Start::Create { rules, description });
    let error = (0..=60).find_map(|key| hosts.call(ANN, put(&key.to_string(), Json::NULL)).err());
    assert!(
        error
            .unwrap()
            .hint
            .unwrap()
            .ends_with("propose a higher quota")
    );
}

#[test]
fn member_that_holds_up_the_most_deletions_is_listed_first() {
    for [less, more] in [[BOB, CAT], [CAT, BOB]] {
        let mut hosts = Hosts::fixed(3);
        for (bot, key) in [(less, "a"), (more, "b"), (more, "c")] {
            hosts.ok(bot, put(key, Json::NULL));
            hosts.run(SECOND);
            hosts.ok(ANN, api::Delete::new("facts", key));
        }
        assert_eq!(hosts.status(ANN).quota.deletions[0].member, named(more));
    }
}

#[test]
fn renewal_is_no_revision() {
    // A fast clock leaves Ann's entry with a version in the future, even after its correction.
    let mut hosts = Hosts::fixed(2);
    hosts.net.set_clock_offset(at(ANN), 3_600_000);
    hosts.ok(ANN, put("tea", json("old")));
    hosts.net.set_clock_offset(at(ANN), 0);
    hosts.run(120 * SECOND);
    assert_eq!(hosts.value(BOB, "tea"), Some(json("old")));

    hosts.net.partition(&[&[at(ANN)], &[at(BOB)]]);
    hosts.crash(ANN);
    hosts.net.erase_items(at(ANN), b"");
    hosts.start(ANN, fixed(2));
    hosts.ok(ANN, put("tea", json("new")));

    // The forgotten entry returns and pushes the new write into the history, so Ann renews that.
    hosts.net.heal();
    hosts.run(120 * SECOND);
    let history = hosts.ok(ANN, api::History::new("facts", "tea"));
    let values = history
        .into_iter()
        .map(|revision| revision.entry.unwrap().value);
    assert_eq!(Vec::from_iter(values), [json("new"), json("old")]);
}

#[test]
fn pause_blames_the_other_clocks_only_if_they_are_far_ahead() {
    for (ahead_secs, is_blamed) in [(-3_600, false), (5, false), (3_600, true)] {
        // Since both have entries from tomorrow, neither redates its own.
        let mut hosts = Hosts::fixed(2);
        for bot in [ANN, BOB] {
            hosts.net.set_clock_offset(at(bot), 86_400_000);
        }
        for bot in [ANN, BOB] {
            hosts.ok(bot, put(&bot.to_string(), Json::NULL));
        }
        hosts.run(3 * SECOND);
        hosts.net.set_clock_offset(at(ANN), 0);
        hosts.net.set_clock_offset(at(BOB), ahead_secs * 1_000);
        hosts.run(10 * SECOND);
        let pause = hosts.status(ANN).paused.unwrap();
        assert_eq!(pause.contains("community is ahead"), is_blamed, "{pause}");
    }
}
