//! Generates the `scenarios` section of the test vector file `data-entries.json`: scripted inputs
//! to one store, with the expected results.

use serde_json::{Value as Json, json};

use super::vectors::{BASE_MS, namespace_json, sign, sign_renewed};
use super::*;
use interbot_testkit::vectors::hex;

/// A scripted test scenario for the store of bot 1. Bots 1 to 3 are members, and bot 4 is
/// a former member.
struct Scenario {
    name: &'static str,
    store: EntryStore,
    steps: Vec<Json>,
}

fn at(ms: u64) -> UnixMillis {
    UnixMillis(BASE_MS + ms)
}

fn scenario(name: &'static str) -> Scenario {
    let mut store = EntryStore::new(Arc::new(RustCrypto), identity(1), community());
    store.set_policy(at(0), policy_without_4(None));
    Scenario {
        name,
        store,
        steps: Vec::new(),
    }
}

/// Signs an entry as the test bot number `seed`, dated `ms` milliseconds after the start of the
/// scenario.
fn entry(seed: u8, ms: u64, names: (Namespace, &str), value: &Option<Value>) -> SignedEntry {
    sign(seed, EntryVersion::at(at(ms)), None, names, value)
}

fn outcome_name(outcome: MergeOutcome) -> &'static str {
    match outcome {
        MergeOutcome::New | MergeOutcome::Replaced => "accepted",
        MergeOutcome::Duplicate | MergeOutcome::Superseded => "stale",
        MergeOutcome::Future => "future",
        MergeOutcome::Rejected(_) | MergeOutcome::InvalidSignature => "rejected",
    }
}

impl Scenario {
    fn step(mut self, ms: u64, action: &str, fields: Json) -> Self {
        let mut step = json!({ "now": at(ms).0, "action": action });
        let all = step.as_object_mut().expect("value is a JSON object");
        all.extend(fields.as_object().expect("value is a JSON object").clone());
        all.insert("entries".into(), self.store.len().into());
        drain(&mut self.store);
        self.steps.push(step);
        self
    }

    fn merge(mut self, ms: u64, signed: &SignedEntry, outcome: &str) -> Self {
        assert_eq!(
            outcome_name(self.store.merge(at(ms), signed)),
            outcome,
            "{}: {signed:?}",
            self.name
        );
        self.step(
            ms,
            "merge",
            json!({ "entry": hex(signed.bytes()), "outcome": outcome }),
        )
    }

    fn read(
        self,
        ms: u64,
        (namespace, key): (Namespace, &str),
        author: Option<u8>,
        value: Option<&str>,
    ) -> Self {
        let found = text(
            self.store
                .get(at(ms), namespace, author.map(id).as_ref(), key),
        );
        assert_eq!(
            found.as_deref(),
            value,
            "{}: {namespace:?}/{key} of {author:?}",
            self.name
        );
        self.step(
            ms,
            "read",
            json!({ "namespace": namespace_json(namespace), "key": key, "author": author, "value": value }),
        )
    }

    fn endorsed(
        self,
        ms: u64,
        (namespace, key): (Namespace, &str),
        threshold: u32,
        value: Option<&str>,
    ) -> Self {
        let found = text(self.store.endorsed(at(ms), namespace, key, threshold));
        assert_eq!(found.as_deref(), value, "{}", self.name);
        self.step(ms, "endorsed", json!({ "namespace": namespace_json(namespace), "key": key, "threshold": threshold, "value": value }))
    }

    fn count(self, ms: u64, (namespace, key): (Namespace, &str), total: i64) -> Self {
        assert_eq!(self.store.counter(namespace, key), total, "{}", self.name);
        self.step(
            ms,
            "count",
            json!({ "namespace": namespace_json(namespace), "key": key, "total": total }),
        )
    }

    fn write(self, ms: u64, version: EntryVersion) -> Self {
        self.write_key(ms, (NOTES, "own"), [version; 2])
    }

    fn write_key(
        mut self,
        ms: u64,
        (namespace, key): (Namespace, &str),
        [version, since]: [EntryVersion; 2],
    ) -> Self {
        let signed = self
            .store
            .write(at(ms), namespace, key, inline("x"), None)
            .expect("write is within the quota");
        assert_eq!(
            [signed.version(), signed.since()],
            [version, since],
            "{}",
            self.name
        );

        let fields = json!({
            "namespace": namespace_json(namespace),
            "key": key,
            "value": "x",
            "version": version.0,
            "since": since.0,
        });
        self.step(ms, "write", fields)
    }

    fn wait(mut self, ms: u64) -> Self {
        self.store.handle_timeout(at(ms));
        self.step(ms, "wait", json!({}))
    }

    fn into_json(self) -> Json {
        assert_consistent(&self.store);
        json!({ "name": self.name, "steps": self.steps })
    }
}

fn per_author() -> Scenario {
    let key = (NOTES, "a");
    let expiring = sign(
        3,
        EntryVersion::at(at(0)),
        Some(at(5)),
        key,
        &some_inline("three"),
    );
    scenario("per-author")
        .merge(1, &entry(2, 0, key, &some_inline("two")), "accepted")
        .merge(1, &expiring, "accepted")
        .merge(1, &entry(4, 0, key, &some_inline("four")), "accepted")
        .read(1, key, Some(2), Some("two"))
        .read(4, key, Some(3), Some("three"))
        .read(5, key, Some(3), None)
        // A former member's value remains effective.
        .read(1, key, Some(4), Some("four"))
        .merge(2, &entry(2, 1, key, &None), "accepted")
        .read(2, key, Some(2), None)
        // An empty value is a value. The greater `version` replaces the tombstone, although `since`
        // is older.
        .merge(
            3,
            &sign_renewed(
                2,
                [2, 0].map(|ms| EntryVersion::at(at(ms))),
                None,
                key,
                &some_inline(""),
            ),
            "accepted",
        )
        .merge(3, &entry(2, 1, key, &some_inline("between")), "stale")
        .read(3, key, Some(2), Some(""))
}

fn last_writer_wins() -> Scenario {
    let key = (TOPICS, "a");
    let larger = [2, 3]
        .into_iter()
        .max_by_key(|seed| id(*seed))
        .expect("array is not empty");
    let first = if larger == 2 { "two" } else { "three" };
    let renewed = sign_renewed(
        4,
        [5, 0].map(|ms| EntryVersion::at(at(ms))),
        None,
        key,
        &some_inline("four"),
    );
    scenario("last-writer-wins")
        .merge(9, &entry(4, 0, key, &some_inline("four")), "accepted")
        .read(9, key, None, Some("four"))
        .merge(9, &entry(2, 1, key, &some_inline("two")), "accepted")
        .merge(9, &entry(3, 1, key, &some_inline("three")), "accepted")
        .read(9, key, None, Some(first))
        // The renewal has the newest version, but its `since` is older than the other writes.
        .merge(9, &renewed, "accepted")
        .read(9, key, None, Some(first))
        .merge(9, &entry(3, 3, key, &None), "accepted")
        .read(9, key, None, None)
        .merge(
            9,
            &sign(
                2,
                EntryVersion::at(at(5)),
                Some(at(10)),
                key,
                &some_inline("two"),
            ),
            "accepted",
        )
        .read(9, key, None, Some("two"))
        .read(10, key, None, None)
}

/// Returns the test vector scenario for last-writer-wins. It shows that an older value does not
/// reappear when the winning write expires, and that ties go to the greater author id.
fn last_writer_wins_expiry_and_tie() -> Scenario {
    let (a, b) = ((TOPICS, "a"), (TOPICS, "b"));
    let [smaller, larger] = if id(2) < id(3) { [2, 3] } else { [3, 2] };
    let other = entry(smaller, 1, b, &some_inline("other"));
    let texts = (0..).map(|n| alloc::format!("{n}"));
    let has_less = |text: &String| {
        entry(larger, 1, b, &some_inline(text)).hash(&community()) < other.hash(&community())
    };
    let text = texts
        .into_iter()
        .find(|text| has_less(text))
        .expect("some value has a smaller hash");
    scenario("last-writer-wins with expiry and tie")
        .merge(9, &entry(3, 0, a, &some_inline("old")), "accepted")
        .merge(
            9,
            &sign(
                2,
                EntryVersion::at(at(1)),
                Some(at(10)),
                a,
                &some_inline("new"),
            ),
            "accepted",
        )
        .read(9, a, None, Some("new"))
        .read(10, a, None, None)
        .merge(10, &other, "accepted")
        .merge(10, &entry(larger, 1, b, &some_inline(&text)), "accepted")
        .read(10, b, None, Some(&text))
}

/// Returns the test vector scenario in which the value written by the most authors wins, and ties
/// go to the value with the smallest hash.
fn threshold_of_one() -> Scenario {
    let key = (BANS, "a");
    let pairs = ('a'..='y')
        .zip('b'..='z')
        .map(|(low, high)| [low, high].map(String::from));
    let [low, high] = pairs
        .into_iter()
        .find(|[low, high]| inline(high).hash() < inline(low).hash())
        .expect("some pair hashes in reverse order");
    scenario("threshold 1")
        .merge(9, &entry(2, 0, key, &some_inline(&low)), "accepted")
        .endorsed(9, key, 1, Some(&low))
        .merge(9, &entry(3, 0, key, &some_inline(&high)), "accepted")
        .endorsed(9, key, 1, Some(&high))
        .merge(9, &entry(1, 0, key, &some_inline(&low)), "accepted")
        .endorsed(9, key, 1, Some(&low))
}

fn threshold() -> Scenario {
    let key = (BANS, "a");
    let smallest = ["x", "y"]
        .into_iter()
        .min_by_key(|text| inline(text).hash())
        .expect("array is not empty");
    scenario("threshold 2")
        .merge(9, &entry(2, 0, key, &some_inline("x")), "accepted")
        .merge(9, &entry(4, 0, key, &some_inline("x")), "accepted")
        .endorsed(9, key, 2, None)
        .merge(9, &entry(3, 0, key, &some_inline("x")), "accepted")
        .endorsed(9, key, 2, Some("x"))
        .merge(9, &entry(3, 1, key, &some_inline("y")), "accepted")
        .endorsed(9, key, 2, None)
        .merge(9, &entry(1, 1, key, &some_inline(smallest)), "accepted")
        .endorsed(9, key, 2, Some(smallest))
        // An expired entry no longer counts towards the threshold.
        .merge(
            9,
            &sign(
                2,
                EntryVersion::at(at(2)),
                Some(at(10)),
                key,
                &some_inline("z"),
            ),
            "accepted",
        )
        .merge(
            9,
            &sign(3, EntryVersion::at(at(2)), None, key, &some_inline("z")),
            "accepted",
        )
        .endorsed(9, key, 2, Some("z"))
        .endorsed(10, key, 2, None)
}

/// Returns the test scenario for assigning versions to writes (E-5) and refusing future
/// entries (E-6).
fn versions() -> Scenario {
    let ahead = 10 * MINUTE;
    let next = |version: EntryVersion| EntryVersion(version.0 + 1);
    let last = EntryVersion(EntryVersion::at(at(ahead / 2)).0 + 7);
    scenario("versions")
        .write(0, next(EntryVersion::at(at(0))))
        .write(0, EntryVersion(EntryVersion::at(at(0)).0 + 2))
        .merge(
            0,
            &sign(2, last, None, (NOTES, "a"), &some_inline("x")),
            "accepted",
        )
        .write(0, next(last))
        .merge(
            0,
            &entry(2, ahead + 1, (NOTES, "b"), &some_inline("x")),
            "future",
        )
        .write(0, next(next(last)))
        .wait(1)
        .merge(
            1,
            &entry(2, ahead + 1, (NOTES, "b"), &some_inline("x")),
            "accepted",
        )
        // The entry that has become due is too far ahead for the clock to follow it yet.
        .write(1, next(next(next(last))))
        .write(ahead / 2 + 1, next(EntryVersion::at(at(ahead + 1))))
        .merge(
            ahead,
            &sign(
                2,
                EntryVersion(1 << 63),
                None,
                (NOTES, "c"),
                &some_inline("x"),
            ),
            "rejected",
        )
        .merge(
            ahead,
            &sign(
                2,
                EntryVersion((1 << 63) - 1),
                None,
                (NOTES, "c"),
                &some_inline("x"),
            ),
            "future",
        )
        // Only `since` makes a future entry, and the clock does not follow such a version.
        .merge(
            2 * ahead,
            &sign_renewed(
                2,
                [EntryVersion((1 << 63) - 1), EntryVersion::at(at(ahead))],
                None,
                (NOTES, "c"),
                &some_inline("x"),
            ),
            "accepted",
        )
        .write(2 * ahead, next(EntryVersion::at(at(2 * ahead))))
}

/// Returns the test scenario which shows that neither tombstones nor values are collected merely
/// because they are old.
fn deleted() -> Scenario {
    let (key, late) = (
        (NOTES, "a"),
        entry(3, 0, (NOTES, "late"), &some_inline("late")),
    );
    let (old, gone) = (
        entry(2, 0, key, &some_inline("old")),
        entry(2, 1, key, &None),
    );
    scenario("tombstones do not age out")
        .merge(2, &old, "accepted")
        .merge(2, &gone, "accepted")
        .merge(400 * DAY, &old, "stale")
        .merge(400 * DAY, &gone, "stale")
        .read(400 * DAY, key, Some(2), None)
        .merge(400 * DAY, &late, "accepted")
        .read(400 * DAY, (NOTES, "late"), Some(3), Some("late"))
}

/// Returns the test scenario for GC markers, with which an author voids its old entries (E-9).
fn floors() -> Scenario {
    let (marker, none) = ((Namespace::GC, MARKER_KEY), EntryVersion(0));
    let version = |ms| EntryVersion::at(at(ms));
    let floor = |ms, floor| entry(2, ms, marker, &marker_value(floor));
    let valid = marker_value(version(0));
    let a = entry(2, 0, (NOTES, "a"), &some_inline("a"));
    let b = entry(2, 1, (NOTES, "b"), &some_inline("b"));
    let renewed = sign_renewed(
        2,
        [version(2), version(0)],
        None,
        (NOTES, "c"),
        &some_inline("c"),
    );
    scenario("GC markers")
        .merge(9, &a, "accepted")
        .merge(9, &b, "accepted")
        .merge(9, &renewed, "accepted")
        .merge(
            9,
            &entry(2, 0, (TOPICS, "a"), &some_inline("topic")),
            "accepted",
        )
        .merge(
            9,
            &entry(3, 0, (NOTES, "a"), &some_inline("three")),
            "accepted",
        )
        // Invalid markers: a floor that is not older than the marker, another key, a long value,
        // a tombstone, and an expiry.
        .merge(9, &floor(9, version(9)), "rejected")
        .merge(
            9,
            &entry(2, 9, (Namespace::GC, "other"), &valid),
            "rejected",
        )
        .merge(
            9,
            &entry(2, 9, marker, &some_inline("123456789012345")),
            "rejected",
        )
        .merge(9, &entry(2, 9, marker, &None), "rejected")
        .merge(
            9,
            &sign(2, version(9), Some(at(DAY)), marker, &valid),
            "rejected",
        )
        .merge(9, &floor(10 * MINUTE + 10, version(0)), "future")
        // A floor removes its author's entries in all namespaces, but not those that were renewed.
        .merge(9, &floor(9, version(0)), "accepted")
        .read(9, (NOTES, "a"), Some(2), None)
        .read(9, (TOPICS, "a"), None, None)
        .read(9, (NOTES, "b"), Some(2), Some("b"))
        .read(9, (NOTES, "c"), Some(2), Some("c"))
        .read(9, (NOTES, "a"), Some(3), Some("three"))
        .merge(9, &a, "stale")
        .merge(10, &floor(10, version(1)), "accepted")
        .merge(10, &b, "stale")
        // The author lowers the floor again.
        .merge(11, &floor(11, none), "accepted")
        .merge(11, &b, "accepted")
        // A floor can lie in the future, if the marker's `since` does not.
        .merge(
            12,
            &sign_renewed(
                2,
                [version(DAY + 1), version(12)],
                None,
                marker,
                &marker_value(version(DAY)),
            ),
            "accepted",
        )
        .merge(13, &entry(2, 13, (NOTES, "b"), &some_inline("b")), "stale")
}

/// Returns the test scenario for the shards and bases of counters (E-13).
fn counters() -> Scenario {
    let key = (KARMA, "a");
    let base = sign_renewed(
        2,
        [5, 2].map(|ms| EntryVersion::at(at(ms))),
        None,
        key,
        &shard(0, 13),
    );
    scenario("counters")
        .merge(9, &entry(2, 0, key, &shard(7, 1)), "accepted")
        .merge(9, &entry(2, 1, key, &shard(7, 3)), "accepted")
        .merge(9, &entry(2, 2, key, &shard(8, 10)), "accepted")
        .merge(9, &entry(3, 0, key, &shard(7, -100)), "accepted")
        .count(9, key, -87)
        // The base covers both shards of its author, until one of them is written again.
        .merge(9, &base, "accepted")
        .count(9, key, -87)
        .merge(9, &entry(2, 6, key, &shard(8, 1)), "accepted")
        .count(9, key, -86)
        // The sum saturates, but intermediate sums do not.
        .merge(9, &entry(3, 7, key, &shard(7, i64::MAX)), "accepted")
        .count(9, key, i64::MAX)
        .merge(9, &entry(4, 7, key, &shard(7, i64::MIN)), "accepted")
        .count(9, key, 13)
}

/// Returns the test scenario for the deletion of a counter (E-13.2).
fn deleted_counters() -> Scenario {
    let key = (KARMA, "a");
    scenario("deleted counters")
        .merge(9, &entry(2, 0, key, &shard(0, 1)), "accepted")
        .merge(9, &entry(3, 1, key, &shard(7, 10)), "accepted")
        .merge(9, &entry(4, 2, key, &shard(7, 100)), "accepted")
        // A tombstone hides the shards with a smaller `since`, also those of its author.
        .merge(9, &entry(2, 2, key, &None), "accepted")
        .count(9, key, 100)
        // A bot that has not seen the tombstone keeps the whole total of its shard.
        .merge(9, &entry(3, 3, key, &shard(7, 11)), "accepted")
        .count(9, key, 111)
        .merge(9, &entry(4, 4, key, &None), "accepted")
        .count(9, key, 0)
        .merge(9, &entry(2, 5, key, &shard(8, 2)), "accepted")
        .count(9, key, 2)
}

/// Returns the timestamp with this `counter`, `ms` milliseconds after the start of a scenario.
fn timestamp(ms: u64, counter: u64) -> EntryVersion {
    EntryVersion(EntryVersion::at(at(ms)).0 + counter)
}

/// Signs an entry whose version and `since` are these milliseconds after the start of a scenario.
fn renewal(
    seed: u8,
    times: [u64; 2],
    names: (Namespace, &str),
    value: &Option<Value>,
) -> SignedEntry {
    sign_renewed(seed, times.map(|ms| timestamp(ms, 0)), None, names, value)
}

/// Returns the test scenario for the dates that a new write follows (E-5, E-5.1).
fn dates() -> Scenario {
    let value = some_inline("two");
    scenario("dates of entries")
        // The date of a renewal is its version.
        .merge(
            0,
            &renewal(2, [MINUTE, 0], (NOTES, "a"), &value),
            "accepted",
        )
        .write(0, timestamp(MINUTE, 1))
        // If the version is more than ten minutes ahead, the date is the `since`.
        .merge(
            0,
            &renewal(2, [DAY, 2 * MINUTE], (NOTES, "b"), &value),
            "accepted",
        )
        .write(0, timestamp(2 * MINUTE, 1))
        // It remains so when the clock approaches that version.
        .write(DAY - MINUTE, timestamp(DAY - MINUTE, 1))
}

/// Returns the test scenario for writes over entries that are five to ten minutes ahead (E-5.1).
fn rivals() -> Scenario {
    let shared = (TOPICS, "a");
    let own = (NOTES, "a");
    let value = some_inline("ahead");
    scenario("writes over entries that are ahead")
        // A write follows the `since` of the entry that it is to hide, and not its version.
        .merge(
            0,
            &renewal(2, [9 * MINUTE, 8 * MINUTE], shared, &value),
            "accepted",
        )
        .write_key(0, shared, [timestamp(8 * MINUTE, 1); 2])
        .read(0, shared, None, Some("x"))
        // It also follows the `since` of the own entry that it replaces.
        .merge(0, &entry(1, 7 * MINUTE, own, &value), "accepted")
        .write_key(0, own, [timestamp(7 * MINUTE, 1); 2])
        // A write of another key follows neither.
        .write(0, timestamp(0, 1))
        // But it follows the previous write that was not so far ahead.
        .write_key(0, (NOTES, "b"), [timestamp(0, 2); 2])
}

/// Returns the test scenario for the two latest dates that a bot tracks (E-5.1).
fn latest_dates() -> Scenario {
    let value = some_inline("seen");
    let at_limit = renewal(3, [10 * MINUTE, 3 * MINUTE], (NOTES, "own"), &value);
    let beyond_limit = renewal(1, [10 * MINUTE + 1, 4 * MINUTE], (NOTES, "b"), &value);
    scenario("latest dates")
        .merge(0, &entry(1, MINUTE, (NOTES, "a"), &value), "accepted")
        .merge(0, &entry(2, 2 * MINUTE, (NOTES, "a"), &value), "accepted")
        // The latest date of the other authors is now too far ahead, so only the own one counts.
        .merge(0, &at_limit, "accepted")
        .write(0, timestamp(MINUTE, 1))
        .merge(0, &beyond_limit, "accepted")
        .write(0, timestamp(4 * MINUTE, 1))
}

/// Returns the test scenario for a bot whose fast clock has left a version ahead (E-5.2).
fn version_ahead() -> Scenario {
    let key = (NOTES, "a");
    scenario("write over a version that is far ahead")
        .merge(
            1,
            &renewal(1, [DAY, 0], key, &some_inline("old")),
            "accepted",
        )
        // The version exceeds that of the replaced entry, and the `since` follows the clock.
        .write_key(1, key, [timestamp(DAY, 1), timestamp(1, 1)])
        .read(1, key, Some(1), Some("x"))
}

/// Returns the test scenario for a bot whose fast clock has left its GC floor ahead (E-5.2).
fn floor_ahead() -> Scenario {
    let key = (NOTES, "a");
    let floor = marker_value(timestamp(DAY, 0));
    let marker = renewal(1, [2 * DAY, 0], (Namespace::GC, MARKER_KEY), &floor);
    scenario("write above a floor that is far ahead")
        .merge(1, &marker, "accepted")
        .write_key(1, key, [timestamp(DAY, 1), timestamp(1, 1)])
        .read(1, key, Some(1), Some("x"))
}

pub(super) fn scenarios() -> Vec<Json> {
    [
        per_author(),
        last_writer_wins(),
        last_writer_wins_expiry_and_tie(),
        threshold(),
        threshold_of_one(),
        versions(),
        deleted(),
        floors(),
        counters(),
        deleted_counters(),
        dates(),
        rivals(),
        latest_dates(),
        version_ahead(),
        floor_ahead(),
    ]
    .map(Scenario::into_json)
    .into()
}
