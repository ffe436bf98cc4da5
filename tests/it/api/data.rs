//! Reads and writes of the shared data.

use interbot::api::WriteMode;

use super::*;

fn batch(entries: impl IntoIterator<Item = (String, Json)>) -> api::PutBatch {
    let entries = entries
        .into_iter()
        .map(|(key, value)| api::BatchEntry::new(key, value));
    api::PutBatch::new("facts", entries.collect())
}

/// Returns the pages of a scan of the namespace `facts`.
fn scan(hosts: &mut Hosts, kind: MergeKind, limit: Option<u32>) -> Vec<Vec<api::Entry>> {
    let mut request = api::Scan::new("facts").with_kind(kind).with_limit(limit);
    let mut pages = Vec::new();
    loop {
        let page = hosts.ok(ANN, request.clone());
        pages.push(page.items);
        request.cursor = page.next;
        if request.cursor.is_none() {
            return pages;
        }
    }
}

fn corrupt_blobs(hosts: &mut Hosts, bot: usize) {
    hosts.corrupt(bot, StorageItem::BLOB_PREFIX.as_bytes());
}

#[test]
fn write_is_answered_only_when_durable() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, put("milk", json("cold")));
    hosts.net.set_disk_stalled(at(ANN), true);
    hosts.send(ANN, put("tea", json("hot")));
    hosts.send(ANN, api::Delete::new("facts", "milk"));
    hosts.send(ANN, api::Increment::new("karma", "tea", 1));
    hosts.send(ANN, batch([("coffee".into(), blob('c'))]));
    hosts.send(ANN, api::Invite::default());
    hosts.run(30 * SECOND);
    assert_eq!(hosts.unanswered(ANN), 5);

    hosts.net.set_disk_stalled(at(ANN), false);
    assert_eq!(hosts.unanswered(ANN), 0);
    hosts.start(ANN, Start::Resume);
    let values = ["tea", "milk", "coffee"].map(|key| hosts.value(ANN, key));
    assert_eq!(values, [Some(json("hot")), None, Some(blob('c'))]);
}

#[test]
fn change_of_data_or_settings_is_answered_only_when_durable() {
    let mut hosts = Hosts::fixed(2);
    let send = api::SendMessage::new("ann", Json::NULL);
    let message = hosts.ok(ANN, send.clone());
    let requests = requests![
        api::PurgeHistory::new("bob"),
        api::PutBatch::new("facts", vec![api::BatchEntry::new("tea", Json::NULL)]),
        api::Delete::new("facts", "tea"),
        api::Increment::new("facts", "tea", 1),
        api::Append::new("facts", Json::NULL),
        api::RemoveRecord::new("facts", "earlier"),
        send,
        api::Acknowledge::new(message),
        api::Resume::new(),
        api::Connect::new("bob", "bob"),
        api::Disconnect::new("bob"),
        api::Connect::new("bob", "bob"),
        api::SetMembers::new(vec![named(BOB)]),
    ];
    assert_each_waits_for_storage(&mut hosts, &requests);
}

#[test]
fn write_behind_crowded_output_queue_is_answered_only_when_durable() {
    let mut hosts = Hosts::default();
    let mut options = options(ANN, create());
    options.limits.max_queued_outputs = 16;
    hosts.open(ANN, options).expect("the options are valid");
    let request = hosts.send(ANN, batch((0..100).map(|key| (key.to_string(), json("x")))));
    assert_eq!(hosts.failure(ANN, request), None);
    hosts.start(ANN, Start::Resume);
    assert_eq!(hosts.status(ANN).data.entries, 100);
}

#[test]
fn entry_has_author_time_and_expiry_on_every_member() {
    let mut hosts = Hosts::fixed(2);
    let wall = hosts.ok(ANN, api::GetTime::new()).wall;
    hosts.ok(ANN, put("tea", blob('t')).with_ttl_ms(5_000));
    hosts.run(SECOND);
    let entry = hosts.ok(BOB, get("tea")).expect("the value has arrived");
    assert_eq!((entry.value, entry.author), (blob('t'), named(ANN)));
    assert_eq!(
        (entry.written_at, entry.expires_at.map(|at| at.0)),
        (wall, Some(wall.0 + 5_000))
    );
    hosts.run(5 * SECOND);
    assert_eq!(hosts.value(BOB, "tea"), None);
}

#[test]
fn scan_pages_end_at_item_or_byte_limit() {
    let mut hosts = Hosts::founder();
    let value = |key: usize| json(&format!("{key:060000}"));
    let _ = hosts.ok(
        ANN,
        batch((0..20).map(|key| (format!("{key:02}"), value(key)))),
    );
    for (limit, sizes) in [(None, &[18, 2][..]), (Some(10), &[10, 10])] {
        let pages = scan(&mut hosts, MergeKind::LastWriterWins, limit);
        assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), sizes);
        assert!(
            pages
                .into_iter()
                .flatten()
                .map(|entry| entry.value)
                .eq((0..20).map(value))
        );
    }
}

#[test]
fn per_author_scan_continues_within_a_key() {
    let mut hosts = Hosts::fixed(2);
    for (bot, key) in [(ANN, "a"), (BOB, "a"), (ANN, "b")] {
        hosts.ok(bot, put(key, json(key)).with_kind(MergeKind::PerAuthor));
    }
    hosts.run(SECOND);
    let pages = scan(&mut hosts, MergeKind::PerAuthor, Some(1));
    let found: Vec<_> = pages
        .into_iter()
        .flatten()
        .map(|entry| (entry.key, entry.author.id))
        .collect();
    let mut expected =
        [("a", ANN), ("a", BOB), ("b", ANN)].map(|(key, bot)| (key.to_string(), id(bot)));
    expected.sort();
    assert_eq!(found, expected);
}

#[test]
fn history_lists_writes_and_deletions_with_their_blobs() {
    let mut hosts = Hosts::founder();
    let delete = api::Delete::new("facts", "tea");
    hosts.ok(ANN, put("tea", blob('a')));
    assert_eq!(
        [hosts.ok(ANN, delete.clone()), hosts.ok(ANN, delete)],
        [true, false]
    );
    hosts.ok(ANN, put("tea", json("small")));
    hosts.ok(ANN, put("tea", blob('b')));
    let history = hosts.ok(ANN, api::History::new("facts", "tea"));
    let values: Vec<_> = history
        .into_iter()
        .map(|revision| Some(revision.entry?.value))
        .collect();
    assert_eq!(
        values,
        [Some(blob('b')), Some(json("small")), None, Some(blob('a'))]
    );
}

#[test]
fn batch_report_is_the_same_for_a_dry_run() {
    for (mode, skipped) in [
        (WriteMode::Overwrite, &[][..]),
        (WriteMode::SkipExisting, &["live", "new"]),
        (
            WriteMode::SkipExistingAndDeleted,
            &["live", "deleted", "new"],
        ),
    ] {
        let mut hosts = Hosts::founder();
        let _ = hosts.ok(
            ANN,
            batch(["live", "deleted"].map(|key| (key.into(), json("old")))),
        );
        hosts.ok(ANN, api::Delete::new("facts", "deleted"));
        let entries = ["live", "deleted", "", "new", "new"].map(|key| (key.into(), json("new")));
        let request = batch(entries).with_mode(mode);
        let planned = hosts.ok(ANN, request.clone().with_dry_run(true));
        assert_eq!(hosts.value(ANN, "new"), None);

        let report = hosts.ok(ANN, request);
        assert_eq!(report, planned);
        assert_eq!(report.skipped, skipped);
        assert_eq!(
            (report.written as usize, report.rejected.len()),
            (4 - skipped.len(), 1)
        );
        assert_eq!(hosts.value(ANN, "new"), Some(json("new")));
    }
}

#[test]
fn concurrent_increments_add_up() {
    let mut hosts = Hosts::fixed(2);
    for bot in [ANN, BOB].repeat(50) {
        hosts.send(bot, api::Increment::new("karma", "rust", 1));
    }
    hosts.run(SECOND);
    assert_eq!(hosts.ok(ANN, api::GetCounter::new("karma", "rust")), 100);
    let page = hosts.ok(BOB, api::ScanCounters::new("karma"));
    assert_eq!(
        (page.items[0].total, page.items.len(), page.next),
        (100, 1, None)
    );
}

#[test]
fn namespaces_with_values_are_listed_by_kind_and_name() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, api::Increment::new("karma", "a", 1));
    for namespace in ["z", "facts", "facts-2", "empty"] {
        hosts.ok(ANN, api::Put::new(namespace, "a", json("a")));
    }
    hosts.ok(ANN, api::Delete::new("empty", "a"));
    let names: Vec<_> = hosts
        .ok(ANN, api::ListNamespaces::new())
        .into_iter()
        .map(|info| info.namespace)
        .collect();
    assert_eq!(names, ["facts", "facts-2", "z", "karma"]);
}

#[test]
fn corrupted_blob_is_reported_and_fetched_again() {
    let mut hosts = Hosts::fixed(2);
    hosts.ok(ANN, put("tea", blob('t')));
    // Bob stores the value after 30 s.
    hosts.run(31 * SECOND);
    corrupt_blobs(&mut hosts, BOB);
    let events = hosts.subscribe(BOB, api::Events::new());
    assert_eq!(hosts.value(BOB, "tea"), Some(blob('t')));
    let is_warning = |event: &Event| matches!(event, Event::Warning(warning) if warning.kind == WarningKind::StorageCorrupted);
    assert!(hosts.events(BOB, events).iter().any(is_warning));
}

#[test]
fn corrupted_blob_without_copy_fails_one_read() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, put("tea", blob('t')));
    corrupt_blobs(&mut hosts, ANN);
    assert_eq!(hosts.error(ANN, get("tea")).kind, ErrorKind::Unavailable);
    assert_eq!(hosts.value(ANN, "tea"), None);
}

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
fn session_before_a_write_confirms_nothing_although_the_clock_has_not_advanced() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    hosts.ok(BOB, put("tea", json("hot")));
    assert_eq!(hosts.ok(BOB, api::ReplicateData::new(5_000)), []);
    let confirmed_at = hosts.net.now();

    hosts.net.set_blocked(at(BOB), at(ANN), true);
    hosts.ok(BOB, put("tea", json("cold")));
    assert_eq!(hosts.net.now(), confirmed_at);
    assert_that_nobody_confirms_bobs_data(&mut hosts);
}

#[test]
fn query_before_a_request_confirms_nothing_although_the_clock_has_not_advanced() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    hosts.run(60 * SECOND);
    hosts.ok(BOB, put("tea", json("hot")));
    hosts.run(5 * SECOND);
    let queried_at = hosts.net.now();
    assert_eq!(hosts.ok(BOB, api::CompareData::new()), [named(ANN)]);
    assert_eq!(hosts.ok(BOB, api::CompareData::new()), []);

    // Ann has not stored the value yet, and Bob does not notice her crash.
    hosts.net.partition(&[&[at(ANN)]]);
    hosts.crash(ANN);
    assert_eq!(hosts.net.now(), queried_at);
    assert_that_nobody_confirms_bobs_data(&mut hosts);
}

#[track_caller]
fn assert_that_nobody_confirms_bobs_data(hosts: &mut Hosts) {
    let replication = hosts.send(BOB, api::ReplicateData::new(5_000));
    let departure = hosts.send(BOB, api::Leave::new());
    let unconfirmed = api::Response::ReplicateData(vec![named(ANN)]);
    assert_eq!(hosts.wait(BOB, replication), Ok(unconfirmed));
    assert_eq!(hosts.failure(BOB, departure), Some(Unavailable));
}
