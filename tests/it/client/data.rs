//! Maps, per-author namespaces, counters and endorsements.

use futures_util::StreamExt;
use interbot::api::{ChangeCause, Json};
use interbot::prelude::*;
use interbot::sim::Sim;
use serde::{Deserialize, Serialize};

use super::{kind, seconds};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Fact {
    text: String,
    by: String,
}

fn fact(text: &str) -> Fact {
    Fact {
        text: text.into(),
        by: "ann".into(),
    }
}

#[test]
fn map_write_is_read_by_other_member_with_author() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let (small, large) = (fact("hot"), fact(&"x".repeat(60_000)));
        ann.map("facts")
            .put("small", &small)
            .await
            .expect("written");
        ann.map("facts")
            .put("large", &large)
            .await
            .expect("written");
        sim.settle().await;

        let facts = bob.map::<Fact>("facts");
        assert_eq!(facts.get("large").await, Ok(Some(large)));
        let entry = facts.entry("small").await.expect("read").expect("present");
        assert_eq!(
            (entry.value, entry.author.id, &*entry.author.name),
            (small, ann.id(), "ann")
        );
        assert_eq!(facts.delete("small").await, Ok(true));
        assert_eq!(facts.delete("small").await, Ok(false));
        assert_eq!(
            kind(bob.map::<Fact>("Not Valid").get("small").await),
            ErrorKind::InvalidArgument
        );
    });
}

#[test]
fn long_keys_and_punctuated_names_reach_a_member_that_was_away() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let (name, value) = ("my_plugin.v2:urls", "x".repeat(1_022));
        let keys = [127, 128, 255, 256, 512].map(|length| "k".repeat(length));
        sim.partition([&ann], [&bob]);
        for key in &keys {
            ann.map(name).put(key, &value).await.expect("written");
            assert_eq!(ann.counter(name).add(key, 1).await, Ok(1));
        }
        sim.heal_and_settle().await;

        let bob = sim.restart(&bob).await;
        for key in &keys {
            assert_eq!(bob.map(name).get(key).await, Ok(Some(value.clone())));
            assert_eq!(bob.counter(name).get(key).await, Ok(1));
        }
        for (name, key) in [(name, "k".repeat(513)), ("_mine", "k".into())] {
            let refused = ann.map(name).put(&key, &value).await;
            assert_eq!(kind(refused), ErrorKind::InvalidArgument);
        }
    });
}

#[test]
fn value_of_wrong_type_names_key_and_author_and_ends_neither_scan_nor_watch() {
    Sim::run(2, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let facts = bob.map::<Fact>("facts");
        let mut changes = facts.watch("");
        ann.map("facts").put("a", &42).await.expect("written");
        ann.map("facts")
            .put("b", &fact("hot"))
            .await
            .expect("written");
        sim.settle().await;

        let mut scan = facts.scan("");
        let errors = [
            facts.get("a").await.map(drop),
            scan.next().await.expect("first entry").map(drop),
            changes.next().await.expect("first change").map(drop),
        ];
        for error in errors.map(|result| result.expect_err("42 is no fact")) {
            assert_eq!(error.kind, ErrorKind::InvalidValue);
            assert!(
                error.message.starts_with("invalid value of \"a\" by ann: "),
                "{error}"
            );
        }
        assert_eq!(
            scan.next().await.expect("second entry").expect("valid").key,
            "b"
        );
        assert_eq!(scan.next().await, None);
        assert_eq!(
            changes
                .next()
                .await
                .expect("second change")
                .expect("valid")
                .key,
            "b"
        );
    });
}

#[test]
fn bulk_write_reports_bad_key_and_scan_spans_pages() {
    Sim::run(3, async |sim| {
        let [ann] = sim.community(["ann"]).await;
        let numbers = ann.map::<u32>("numbers");
        let entries = (0..2_500).map(|n| (format!("n/{n:04}"), n));
        let report = numbers
            .put_many(entries.chain([(String::new(), 0)]))
            .await
            .expect("written");
        assert_eq!((report.written, report.rejected.len()), (2_500, 1));
        numbers.put("other", &0).await.expect("written");

        let entries = numbers.scan("n/").collect_valid().await.expect("scanned");
        assert!(entries.iter().map(|entry| entry.value).eq(0..2_500));
    });
}

#[test]
fn watch_reports_own_write_and_expiry() {
    Sim::run(4, async |sim| {
        let [ann] = sim.community(["ann"]).await;
        let facts = ann.map::<Fact>("facts");
        let changes = facts.watch("drink/");
        facts
            .put("food/rice", &fact("warm"))
            .await
            .expect("written");
        facts
            .put("drink/tea", &fact("hot"))
            .ttl(seconds(60))
            .await
            .expect("written");

        let changes = changes.take(2).map(|change| {
            let change = change.expect("valid");
            (change.entry.map(|entry| entry.value), change.cause)
        });
        let expected = [
            (Some(fact("hot")), ChangeCause::LocalWrite),
            (None, ChangeCause::Expiry),
        ];
        assert_eq!(changes.collect::<Vec<_>>().await, expected);
    });
}

#[test]
fn history_lists_writes_and_deletion_newest_first() {
    Sim::run(5, async |sim| {
        let [ann] = sim.community(["ann"]).await;
        let numbers = ann.map::<u8>("numbers");
        numbers.put("n", &1).await.expect("written");
        numbers.put("n", &2).await.expect("written");
        numbers.delete("n").await.expect("deleted");

        let history = numbers.history("n").await.expect("read").into_iter();
        let values =
            history.map(|revision| revision.expect("valid").entry.map(|entry| entry.value));
        assert_eq!(values.collect::<Vec<_>>(), [None, Some(2), Some(1)]);
    });
}

#[test]
fn counter_with_concurrent_increments_counts_all() {
    Sim::run(6, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        for _ in 0..50 {
            let (first, second) = (
                ann.counter("karma").add("rust", 1),
                bob.counter("karma").add("rust", 1),
            );
            futures_util::future::try_join(first, second)
                .await
                .expect("added");
        }
        sim.settle().await;
        for bot in [ann, bob] {
            assert_eq!(bot.counter("karma").get("rust").await, Ok(100));
        }
    });
}

#[test]
fn per_author_get_all_returns_only_that_key() {
    Sim::run(7, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        ann.per_author("seen")
            .put("cat", &1)
            .await
            .expect("written");
        ann.per_author("seen")
            .put("catherine", &2)
            .await
            .expect("written");
        bob.per_author("seen")
            .put("cat", &3)
            .await
            .expect("written");
        sim.settle().await;

        let seen = ann.per_author::<u8>("seen");
        let entries = seen.get_all("cat").collect_valid().await.expect("read");
        let mut values: Vec<_> = entries
            .into_iter()
            .map(|e| (e.author.name, e.value))
            .collect();
        values.sort();
        assert_eq!(values, [("ann".into(), 1), ("bob".into(), 3)]);
        assert_eq!(seen.get(bob.id(), "catherine").await, Ok(None));
    });
}

/// Returns a batch that writes 2 under `keys` in the map `n`, dated to the time 0.
fn backdated(keys: &[&str], mode: api::WriteMode) -> api::PutBatch {
    let entries = keys.iter().map(|&key| {
        api::BatchEntry::new(key, api::Json::from_raw("2")).with_written_at(UnixMillis(0))
    });
    api::PutBatch::new("n", entries.collect()).with_mode(mode)
}

#[test]
fn backdated_write_loses_to_an_unseen_write() {
    Sim::run(8, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        sim.partition([&ann], [&bob]);
        ann.map::<u8>("n").put("unseen", &1).await.expect("written");
        sim.sleep(seconds(60)).await;
        let batch = backdated(&["unseen"], api::WriteMode::SkipExisting);
        assert_eq!(bob.request(batch).await.expect("written").written, 1);
        sim.heal_and_settle().await;
        assert_eq!(bob.map::<u8>("n").get("unseen").await, Ok(Some(1)));
    });
}

#[test]
fn cutoff_undoes_a_backdated_write_that_replaces_an_entry() {
    Sim::run(8, async |sim| {
        let ann = sim.create("ann").await;
        let mallory = sim
            .join("mallory", ann.invite().await.expect("invited"))
            .await;
        mallory.ready().await.expect("admitted");
        let (at_ann, at_mallory) = (ann.map::<u8>("n"), mallory.map::<u8>("n"));
        at_ann.put("other", &1).await.expect("written");
        at_mallory.put("own", &1).await.expect("written");
        sim.settle().await;
        let cutoff_at = Some(ann.now().await.expect("running").wall);
        sim.sleep(seconds(60)).await;

        let keys = ["other", "own"];
        let overwrite = backdated(&["new"], api::WriteMode::Overwrite);
        assert_eq!(
            kind(mallory.request(overwrite).await),
            api::ErrorKind::InvalidArgument
        );
        for key in keys {
            assert_eq!(at_mallory.delete(key).await, Ok(true));
        }
        let batch = backdated(&keys, api::WriteMode::SkipExisting);
        assert_eq!(mallory.request(batch).await.expect("written").written, 2);
        sim.settle().await;

        let removal = api::ProposedChange::remove("mallory", cutoff_at);
        ann.propose(removal, "").await.expect("proposed");
        sim.sleep(seconds(60)).await;
        for key in keys {
            assert_eq!(at_ann.get(key).await, Ok(Some(1)));
        }
        assert_eq!(at_ann.get("new").await, Ok(None));
    });
}

#[test]
fn comparison_names_a_returning_member_until_its_data_has_arrived() {
    Sim::run(8, async |sim| {
        let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
        let unconfirmed = async || {
            ann.request(api::CompareData::new())
                .await
                .expect("compared")
        };
        sim.partition([&ann, &bob], [&cleo]);
        for key in 0..300 {
            cleo.counter("n")
                .add(&key.to_string(), 1)
                .await
                .expect("added");
        }
        sim.sleep(seconds(600)).await;
        assert_eq!(unconfirmed().await.len(), 2);
        sim.sleep(seconds(1)).await;
        let [absent] = &unconfirmed().await[..] else {
            panic!("only cleo has not answered");
        };
        assert_eq!(absent.id, cleo.id());

        sim.heal();
        while !unconfirmed().await.is_empty() {
            sim.sleep(seconds(1) / 20).await;
        }
        let counters = ann.counter("n").scan("").collect_valid().await;
        assert_eq!(counters.expect("read").len(), 300);
    });
}

#[test]
fn endorsements_match_regardless_of_field_order() {
    Sim::run(8, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let facts = ann.endorsements::<Fact>("facts", 2);
        let mut changes = facts.watch("");
        facts.put("tea", &fact("hot")).await.expect("written");
        assert_eq!(facts.get("tea").await, Ok(None));

        let reordered = serde_json::json!({ "by": "ann", "text": "hot" });
        bob.endorsements("facts", 2)
            .put("tea", &reordered)
            .await
            .expect("written");
        let entry = changes
            .next()
            .await
            .expect("open")
            .expect("valid")
            .entry
            .expect("endorsed");
        assert_eq!((entry.value, entry.endorsers.len()), (fact("hot"), 2));

        facts.delete("tea").await.expect("withdrawn");
        assert_eq!(
            changes.next().await.expect("open").expect("valid").entry,
            None
        );
    });
}

#[test]
fn unread_subscription_lags_without_affecting_other_subscribers() {
    Sim::run(9, async |sim| {
        let [ann] = sim.community(["ann"]).await;
        let texts = ann.map::<String>("texts");
        let (unread, mut read) = (texts.watch(""), texts.watch(""));
        let value = "x".repeat(60_000);
        for key in (0..300).map(|n| n.to_string()) {
            texts.put(&key, &value).await.expect("written");
            assert_eq!(read.next().await.expect("open").expect("no lag").key, key);
        }
        ann.stop().await.expect("stopped");

        let mut items: Vec<_> = unread.collect().await;
        let lag = items
            .pop()
            .expect("not empty")
            .expect_err("16 MiB were exceeded");
        assert_eq!(lag.kind, ErrorKind::Lagged);
        assert!(items.iter().all(Result::is_ok));
        assert!(
            lag.message
                .starts_with(&format!("{} events", 300 - items.len())),
            "{lag}"
        );
    });
}

#[test]
fn per_author_value_with_unsorted_members_violates_no_invariant() {
    Sim::run(1, async |sim| {
        let [ann] = sim.community(["ann"]).await;
        let value = Json::from_raw(r#"{"b":1,"a":2}"#);
        let opinions = ann.per_author("opinions");
        opinions.put("tea", &value).await.expect("written");
        sim.settle().await;
    });
}
