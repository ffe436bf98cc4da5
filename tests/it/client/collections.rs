//! Logs, sets, counts and rankings.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use interbot::api::{CounterEntry, Json};
use interbot::prelude::*;
use interbot::sim::Sim;

use super::{kind, seconds};

async fn values(log: &Log<u32>) -> Vec<u32> {
    let records = log.scan().collect_valid().await.expect("scanned");
    records.iter().map(|record| record.value).collect()
}

#[test]
fn appends_on_both_sides_of_a_partition_are_kept_in_the_order_of_time() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let logs = [&ann, &bob].map(|bot| bot.log::<u32>("quotes"));
        sim.partition([&ann], [&bob]);
        let mut ids = Vec::new();
        for number in 0..40 {
            let log = &logs[number as usize % 2];
            ids.push(log.append(&number).await.expect("appended"));
        }
        sim.heal_and_settle().await;

        for log in &logs {
            assert_eq!(values(log).await, Vec::from_iter(0..40));
            assert_eq!(log.len().await, Ok(40));
            for (number, id) in (0..).zip(&ids) {
                let record = log.get(id).await.expect("read").expect("present");
                assert_eq!((record.value, record.id.len()), (number, 8));
                assert_eq!(record.author.name, ["ann", "bob"][number as usize % 2]);
            }
        }
    });
}

#[test]
fn append_after_a_restored_backup_replaces_no_record() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let backup = sim.back_up(&ann);
        ann.log("quotes").append(&1).await.expect("appended");
        sim.settle().await;
        sim.partition([&ann], [&bob]);
        let ann = sim.restore(&ann, &backup).await;
        assert_eq!(ann.log::<u32>("quotes").len().await, Ok(0));
        ann.log("quotes").append(&2).await.expect("appended");
        sim.heal_and_settle().await;
        assert_eq!(values(&bob.log("quotes")).await, [1, 2]);
    });
}

#[test]
fn removed_expired_or_impossible_id_has_no_record() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let log = ann.log::<u32>("quotes");
        let removed = log.append(&1).await.expect("appended");
        let expired = log.append_for(&2, seconds(60)).await.expect("appended");
        let scoped = log.scope("a").append(&3).await.expect("appended");
        sim.settle().await;
        assert_eq!(bob.log::<u32>("quotes").remove(&removed).await, Ok(true));
        sim.sleep(seconds(60)).await;

        let (other_scope, long) = (format!("a/{scoped}"), "x".repeat(600));
        for id in [
            &*removed,
            &expired,
            &scoped,
            &other_scope,
            &long,
            "",
            "a\nb",
        ] {
            assert_eq!(log.get(id).await, Ok(None), "{id}");
            assert_eq!(log.remove(id).await, Ok(false), "{id}");
        }
        assert_eq!((log.len().await, log.random().await), (Ok(0), Ok(None)));
        sim.settle().await;
    });
}

#[test]
fn scopes_are_separate_logs() {
    Sim::run(1, async |sim| {
        let [ann] = sim.fixed_community(["ann"]).await;
        let log = ann.log::<u32>("quotes");
        let scopes = ["", "#a", "#a/", "#a/b", "#ab", &"s".repeat(500)].map(|name| log.scope(name));
        for (number, log) in (0..).zip(&scopes) {
            log.append(&number).await.expect("appended");
        }
        for (number, log) in (0..).zip(&scopes) {
            assert_eq!((values(log).await, log.len().await), (vec![number], Ok(1)));
        }
        for scope in ["a\nb", &"s".repeat(501)] {
            let refused = log.scope(scope).append(&0).await;
            assert_eq!(kind(refused), ErrorKind::InvalidArgument);
        }
    });
}

/// Reads a page of at most two records, and advances `cursor`.
async fn next_page(bot: &Bot, newest_first: bool, cursor: &mut Option<String>) -> Vec<u32> {
    let request = api::ScanRecords::new("quotes")
        .with_newest_first(newest_first)
        .with_cursor(cursor.take())
        .with_limit(2);
    let page = bot.request(request).await.expect("scanned");
    *cursor = page.next;
    let decode = |record: &api::LogRecord| record.value.decode().expect("a number");
    page.items.iter().map(decode).collect()
}

#[test]
fn work_per_record_of_a_whole_scan_does_not_grow_with_the_log() {
    let allocated = |records: u32, scan: Option<bool>| {
        let run = async |sim: Sim| {
            let [ann] = sim.fixed_community(["ann"]).await;
            let entries = (0..records).map(|number| (number.to_string(), number));
            #[deny(unfulfilled_lint_expectations)]
            #[expect(unused_must_use, reason = "discarding the report must cause a warning")]
            ann.map("quotes").put_many(entries).await.expect("written");
            let (mut cursor, mut count) = (None, 0);
            for _ in 0..records / 2 {
                // The log is in use meanwhile.
                let log = ann.log::<u32>("quotes");
                let id = log.append(&0).await.expect("appended");
                log.remove(&id).await.expect("removed");
                if let Some(newest_first) = scan {
                    count += next_page(&ann, newest_first, &mut cursor).await.len();
                }
            }
            assert_eq!(count, scan.map_or(0, |_| records as usize));
        };
        allocation_counter::measure(|| Sim::run(1, run)).bytes_total
    };
    for newest_first in [false, true] {
        let [short, long] = [200, 1_000].map(|records| {
            (allocated(records, Some(newest_first)) - allocated(records, None)) / u64::from(records)
        });
        assert!(long < short * 3 / 2, "{short} and {long} bytes");
    }
}

#[test]
fn later_pages_of_a_log_reflect_the_changes_since_the_earlier_ones() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let log = ann.log::<u32>("quotes");
        sim.partition([&ann], [&bob]);
        let mut ids = Vec::new();
        for number in 0..14 {
            let author = if number == 8 { &bob } else { &ann };
            let record = author.log("quotes").append(&number).await;
            ids.push(record.expect("appended"));
        }
        let mut cursor = None;
        assert_eq!(next_page(&ann, false, &mut cursor).await, [0, 1]);
        assert_eq!(next_page(&ann, false, &mut cursor).await, [2, 3]);
        log.remove(&ids[4]).await.expect("removed");
        assert_eq!(next_page(&ann, false, &mut cursor).await, [5, 6]);
        sim.heal_and_settle().await;
        assert_eq!(next_page(&ann, false, &mut cursor).await, [7, 8]);
        // An overwritten record moves to the end, even if its value stays the same.
        ann.map("quotes").put(&ids[9], &9).await.expect("written");
        assert_eq!(next_page(&ann, false, &mut cursor).await, [10, 11]);
        log.append(&14).await.expect("appended");
        assert_eq!(next_page(&ann, false, &mut cursor).await, [12, 13]);
        assert_eq!(next_page(&ann, false, &mut cursor).await, [9, 14]);
        assert_eq!(cursor, None);
    });
}

#[test]
fn pages_of_a_log_continue_in_both_directions_after_a_removal() {
    Sim::run(1, async |sim| {
        let [ann] = sim.fixed_community(["ann"]).await;
        for (scope, newest_first) in [("forwards", false), ("backwards", true)] {
            let log = ann.log::<String>("quotes").scope(scope);
            // These are blobs, and are all written in the same millisecond.
            let texts = Vec::from_iter((0..7).map(|number| number.to_string().repeat(2_000)));
            let appends = texts.iter().map(|text| log.append(text));
            let ids = try_join_all(appends).await.expect("appended");
            let mut expected = Vec::from_iter(ids.into_iter().zip(texts));
            let mut records = log.scan();
            if newest_first {
                expected.reverse();
                records = log.scan_newest_first();
            }
            let first = records.next().await.expect("a record").expect("a text");
            assert_eq!(first.id, expected[0].0);
            let mut request = api::ScanRecords::new("quotes")
                .with_scope(scope)
                .with_newest_first(newest_first)
                .with_limit(3);
            for chunk in expected.chunks(3) {
                let page = ann.request(request.clone()).await.expect("scanned");
                let found = page
                    .items
                    .iter()
                    .map(|record| (record.id.clone(), record.value.decode().expect("a string")));
                assert_eq!(Vec::<(String, String)>::from_iter(found), chunk);
                assert_eq!(page.next.is_some(), chunk.len() == 3);
                assert_eq!(log.remove(&chunk[chunk.len() - 1].0).await, Ok(true));
                request.cursor = page.next;
            }
            request.cursor = Some("key".into());
            assert_eq!(kind(ann.request(request).await), ErrorKind::InvalidArgument);
        }
    });
}

#[test]
fn random_returns_every_record_and_loads_large_ones() {
    Sim::run(1, async |sim| {
        let [ann] = sim.fixed_community(["ann"]).await;
        let log = ann.log::<String>("quotes");
        let texts = BTreeSet::from(["a".into(), "b".into(), "c".repeat(5_000)]);
        for text in &texts {
            log.append(text).await.expect("appended");
        }
        let mut seen = BTreeSet::new();
        for _ in 0..60 {
            seen.insert(log.random().await.expect("read").expect("present").value);
        }
        assert_eq!(seen, texts);
    });
}

#[test]
fn record_of_wrong_type_is_an_error_that_names_it_and_can_be_removed() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let log = ann.log::<u32>("quotes");
        let id = bob.log("quotes").append(&"text").await.expect("appended");
        // A record from another database keeps its number.
        bob.map("quotes").put("17", &1).await.expect("written");
        sim.settle().await;

        let error = log.get(&id).await.expect_err("not a number");
        assert_eq!(error.kind, ErrorKind::InvalidValue);
        assert!(
            error.message.contains(&id) && error.message.contains("bob"),
            "{error}"
        );
        assert_eq!((values(&log).await, log.len().await), (vec![1], Ok(2)));
        assert_eq!(log.remove(&id).await, Ok(true));
        assert_eq!(log.random().await.expect("read").expect("present").id, "17");
    });
}

#[test]
fn set_merges_concurrent_changes_and_the_later_one_of_an_element_wins() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let [anns, bobs] = [&ann, &bob].map(|bot| bot.set("ignored"));
        for element in ["kept", "removed"] {
            anns.add(element).await.expect("added");
        }
        sim.settle().await;
        sim.partition([&ann], [&bob]);
        anns.add("ann's").await.expect("added");
        anns.add("removed").await.expect("added");
        assert_eq!(anns.remove("kept").await, Ok(true));
        sim.sleep(seconds(1)).await;
        bobs.add("kept").await.expect("added");
        assert_eq!(bobs.remove("removed").await, Ok(true));
        // Any value makes its key an element.
        let other = api::Put::new("ignored", "bob's", Json::from_raw("not JSON"));
        bob.request(other).await.expect("written");
        sim.heal_and_settle().await;

        for set in [anns, bobs] {
            let elements = set.scan("").collect_valid().await.expect("scanned");
            assert_eq!(elements, ["ann's", "bob's", "kept"]);
            assert_eq!((set.len("").await, set.len("k").await), (Ok(3), Ok(1)));
            assert_eq!(set.contains("bob's").await, Ok(true));
            assert_eq!(set.contains("removed").await, Ok(false));
            assert_eq!(kind(set.add("").await), ErrorKind::InvalidArgument);
        }
    });
}

#[test]
fn counters_are_ranked_and_counted_by_prefix() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let karma = ann.counter("karma");
        for (key, amount) in [
            ("#a x", 2),
            ("#a y", 1),
            ("#a z", -4),
            ("#a w", 2),
            ("#b x", 9),
        ] {
            karma.add(key, amount).await.expect("added");
        }
        bob.counter("karma").add("#a y", 5).await.expect("added");
        for bot in [&ann, &bob] {
            bot.per_author("karma")
                .put("mood", &1)
                .await
                .expect("written");
        }
        sim.settle().await;

        let shown = |entries: Result<Vec<CounterEntry>, Error>| {
            let entries = entries.expect("ranked").into_iter();
            Vec::from_iter(entries.map(|entry| format!("{} {}", entry.key, entry.total)))
        };
        assert_eq!(
            shown(karma.top("#a ", 3).await),
            ["#a y 6", "#a w 2", "#a x 2"]
        );
        assert_eq!(shown(karma.bottom("", 2).await), ["#a z -4", "#a w 2"]);
        assert_eq!(shown(karma.top("#b ", 1_000).await), ["#b x 9"]);
        assert_eq!(kind(karma.top("", 0).await), ErrorKind::InvalidArgument);
        assert_eq!(
            (karma.len("").await, karma.len("#a ").await),
            (Ok(5), Ok(4))
        );
        assert_eq!(ann.per_author::<u8>("karma").len("").await, Ok(2));
        assert_eq!(ann.map::<u8>("karma").len("").await, Ok(0));
    });
}
