//! Watches of values, counters and endorsements.

use interbot::api::{ChangeCause, NamedBot};

use super::*;

fn watch(prefix: &str) -> api::Watch {
    api::Watch::new("facts").with_prefix(prefix)
}

fn changes(events: Vec<Event>) -> Vec<(Option<Json>, NamedBot, ChangeCause)> {
    let changes = events.into_iter().map(|event| match event {
        Event::Changed(change) => (
            change.entry.map(|entry| entry.value),
            change.author,
            change.cause,
        ),
        other => panic!("unexpected {other:?}"),
    });
    changes.collect()
}

#[test]
fn watch_reports_local_and_remote_writes_deletions_and_expiry() {
    let mut hosts = Hosts::fixed(2);
    let subscription = hosts.subscribe(ANN, watch("t"));
    hosts.ok(ANN, put("coffee", json("other prefix")));
    hosts.ok(
        ANN,
        put("tea", json("other kind")).with_kind(MergeKind::PerAuthor),
    );
    hosts.ok(ANN, put("tea", json("hot")));
    hosts.ok(BOB, api::Delete::new("facts", "tea"));
    hosts.ok(BOB, put("tea", blob('b')).with_ttl_ms(2_000));
    hosts.run(3 * SECOND);
    assert_eq!(
        changes(hosts.events(ANN, subscription)),
        [
            (Some(json("hot")), named(ANN), ChangeCause::LocalWrite),
            (None, named(BOB), ChangeCause::RemoteWrite),
            (Some(blob('b')), named(BOB), ChangeCause::RemoteWrite),
            (None, named(BOB), ChangeCause::Expiry),
        ]
    );
}

#[test]
fn watch_keeps_order_while_blobs_are_loaded() {
    let mut hosts = Hosts::founder();
    let subscription = hosts.subscribe(ANN, watch(""));
    // Small values, distinct blobs and repeats of one blob.
    let value = |index: usize| match index % 3 {
        0 => json(&format!("{index:02000}")),
        1 => json(&index.to_string()),
        _ => blob('x'),
    };
    hosts.net.set_disk_stalled(at(ANN), true);
    for index in 0..300 {
        hosts.send(ANN, put(&index.to_string(), value(index)));
    }
    assert_eq!(hosts.events(ANN, subscription), []);
    assert!(hosts.net.stalled_loads(at(ANN)) <= 64);

    hosts.net.set_disk_stalled(at(ANN), false);
    let values = changes(hosts.events(ANN, subscription))
        .into_iter()
        .map(|(value, ..)| value);
    assert!(values.eq((0..300).map(value).map(Some)));
}

#[test]
fn watch_behind_stuck_storage_reports_dropped_events() {
    let mut hosts = Hosts::founder();
    let subscription = hosts.subscribe(ANN, watch(""));
    hosts.net.set_disk_stalled(at(ANN), true);
    hosts.send(ANN, put("first", blob('x')));
    for index in 0..16_390 {
        hosts.send(ANN, put("tea", json(&index.to_string())));
    }
    hosts.run(SECOND);
    hosts.net.set_disk_stalled(at(ANN), false);
    let events = hosts.events(ANN, subscription);
    assert_eq!(events[16_384..], [Event::Lagged { count: 7 }]);
}

#[test]
fn cancelled_watch_ends_and_stays_silent() {
    let mut hosts = Hosts::founder();
    let request = hosts.subscribe(ANN, watch(""));
    hosts.net.set_disk_stalled(at(ANN), true);
    hosts.send(ANN, put("tea", blob('x')));
    hosts.ok(ANN, api::Cancel::new(request));
    hosts.net.set_disk_stalled(at(ANN), false);
    hosts.ok(ANN, put("tea", json("hot")));
    assert_eq!(hosts.events(ANN, request), [Event::Ended]);
}

#[test]
fn counter_watch_reports_totals() {
    let mut hosts = Hosts::fixed(2);
    let subscription = hosts.subscribe(ANN, watch("").with_kind(MergeKind::Counter));
    for (bot, amount) in [(ANN, 3), (BOB, -1)] {
        hosts.ok(bot, api::Increment::new("facts", "tea", amount));
    }
    let totals = hosts
        .events(ANN, subscription)
        .into_iter()
        .map(|event| match event {
            Event::CounterChanged(change) => (change.total, change.author),
            other => panic!("unexpected {other:?}"),
        });
    assert_eq!(
        totals.collect::<Vec<_>>(),
        [(3, named(ANN)), (2, named(BOB))]
    );
}

#[test]
fn endorsement_appears_at_threshold_and_ends_when_a_voter_resigns() {
    let mut hosts = Hosts::pair();
    let subscription = hosts.subscribe(ANN, api::WatchEndorsed::new("facts", 2));
    let endorse = put("spam", blob('s')).with_kind(MergeKind::PerAuthor);
    hosts.ok(ANN, endorse.clone());
    assert_eq!(hosts.events(ANN, subscription), []);

    hosts.ok(BOB, endorse);
    hosts.run(SECOND);
    let entry = hosts.ok(ANN, api::GetEndorsed::new("facts", "spam", 2));
    let page = hosts.ok(ANN, api::ScanEndorsed::new("facts", 2));
    assert_eq!(page.items, entry.as_slice());
    assert_eq!(
        entry
            .as_ref()
            .map(|entry| (&entry.value, entry.endorsers.len())),
        Some((&blob('s'), 2))
    );

    hosts.ok(BOB, api::Resign::new());
    let entries = hosts
        .events(ANN, subscription)
        .into_iter()
        .map(|event| match event {
            Event::EndorsementChanged(change) => change.entry,
            other => panic!("unexpected {other:?}"),
        });
    assert_eq!(entries.collect::<Vec<_>>(), [entry, None]);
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
