//! Generates the `scenarios` section of the test vector file `data-entries.json`: scripted inputs
//! to one key-value store, with the expected results.

use serde_json::{Value as Json, json};

use super::vectors::{BASE_MS, sign, sign_renewed};
use super::*;
use interbot_testkit::vectors::hex;

/// A scripted test scenario for the key-value store of bot 1. Bots 1 to 3 are members, and bot 4 is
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
    let mut store = EntryStore::new(Arc::new(RustCrypto), identity(1), community(), namespaces());
    store.set_members(Members::new([1, 2, 3].map(id)).with_former(id(4), at(0)));
    Scenario {
        name,
        store,
        steps: Vec::new(),
    }
}

/// Signs an entry as the test bot number `seed`, dated `ms` milliseconds after the start of the
/// scenario.
fn entry(seed: u8, ms: u64, names: [&str; 2], value: &Option<Value>) -> SignedEntry {
    sign(seed, EntryVersion::at(at(ms)), None, names, value)
}

fn outcome_name(outcome: MergeOutcome) -> &'static str {
    match outcome {
        MergeOutcome::New | MergeOutcome::Replaced => "accepted",
        MergeOutcome::Duplicate | MergeOutcome::Superseded => "stale",
        MergeOutcome::Deferred => "deferred",
        MergeOutcome::Rejected | MergeOutcome::InvalidSignature => "rejected",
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
        [namespace, key]: [&str; 2],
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
            "{}: {namespace}/{key} of {author:?}",
            self.name
        );
        self.step(
            ms,
            "read",
            json!({ "namespace": namespace, "key": key, "author": author, "value": value }),
        )
    }

    fn write(mut self, ms: u64, version: EntryVersion) -> Self {
        let signed = self
            .store
            .write(at(ms), "notes", "own", inline("x"), None)
            .expect("write is within the quota");
        assert_eq!(signed.version(), version, "{}", self.name);
        self.step(
            ms,
            "write",
            json!({ "namespace": "notes", "key": "own", "value": "x", "version": version.0 }),
        )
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
    let key = ["notes", "a"];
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
    let key = ["topics", "a"];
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
    let (a, b) = (["topics", "a"], ["topics", "b"]);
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
    let key = ["marks", "a"];
    let pairs = ('a'..='y')
        .zip('b'..='z')
        .map(|(low, high)| [low, high].map(String::from));
    let [low, high] = pairs
        .into_iter()
        .find(|[low, high]| inline(high).hash() < inline(low).hash())
        .expect("some pair hashes in reverse order");
    scenario("threshold 1")
        .merge(9, &entry(2, 0, key, &some_inline(&low)), "accepted")
        .read(9, key, None, Some(&low))
        .merge(9, &entry(3, 0, key, &some_inline(&high)), "accepted")
        .read(9, key, None, Some(&high))
        .merge(9, &entry(1, 0, key, &some_inline(&low)), "accepted")
        .read(9, key, None, Some(&low))
}

fn threshold() -> Scenario {
    let key = ["bans", "a"];
    let smallest = ["x", "y"]
        .into_iter()
        .min_by_key(|text| inline(text).hash())
        .expect("array is not empty");
    scenario("threshold 2")
        .merge(9, &entry(2, 0, key, &some_inline("x")), "accepted")
        .merge(9, &entry(4, 0, key, &some_inline("x")), "accepted")
        .read(9, key, None, None)
        .merge(9, &entry(3, 0, key, &some_inline("x")), "accepted")
        .read(9, key, None, Some("x"))
        .merge(9, &entry(3, 1, key, &some_inline("y")), "accepted")
        .read(9, key, None, None)
        .merge(9, &entry(1, 1, key, &some_inline(smallest)), "accepted")
        .read(9, key, None, Some(smallest))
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
        .read(9, key, None, Some("z"))
        .read(10, key, None, None)
}

/// Returns the test scenario for assigning versions to writes (E-5) and holding back future-dated
/// entries (E-6).
fn versions() -> Scenario {
    let ahead = 10 * MINUTE;
    let next = |version: EntryVersion| EntryVersion(version.0 + 1);
    let last = EntryVersion(EntryVersion::at(at(ahead)).0 + 7);
    scenario("versions")
        .write(0, next(EntryVersion::at(at(0))))
        .write(0, EntryVersion(EntryVersion::at(at(0)).0 + 2))
        .merge(
            0,
            &entry(2, ahead + 1, ["notes", "b"], &some_inline("x")),
            "deferred",
        )
        .write(0, EntryVersion(EntryVersion::at(at(0)).0 + 3))
        .merge(
            0,
            &sign(2, last, None, ["notes", "a"], &some_inline("x")),
            "accepted",
        )
        .write(0, next(last))
        .wait(0)
        .wait(1)
        .write(1, next(EntryVersion::at(at(ahead + 1))))
        .merge(
            1,
            &sign(
                2,
                EntryVersion(1 << 63),
                None,
                ["notes", "c"],
                &some_inline("x"),
            ),
            "rejected",
        )
        .merge(
            1,
            &sign(
                2,
                EntryVersion((1 << 63) - 1),
                None,
                ["notes", "c"],
                &some_inline("x"),
            ),
            "deferred",
        )
}

/// Returns the test scenario which shows that neither tombstones nor values are dropped merely
/// because they are old.
fn deleted() -> Scenario {
    let (key, late) = (
        ["notes", "a"],
        entry(3, 0, ["notes", "late"], &some_inline("late")),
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
        .read(400 * DAY, ["notes", "late"], Some(3), Some("late"))
}

/// Returns the test scenario for GC floors, the signed markers with which an author voids its old
/// entries (E-9).
fn floors() -> Scenario {
    let floor =
        |ms, namespace, floor: u64| entry(2, ms, ["floor", namespace], &Some(u64_value(floor)));
    let version = |ms| EntryVersion::at(at(ms));
    let (a, b) = (
        entry(2, 0, ["notes", "a"], &some_inline("a")),
        entry(2, 1, ["notes", "b"], &some_inline("b")),
    );
    let renewed = sign_renewed(
        2,
        [version(2), version(0)],
        None,
        ["notes", "c"],
        &some_inline("c"),
    );
    let expiring = sign(
        2,
        version(2 * DAY),
        Some(at(9 * DAY)),
        ["floor", "notes"],
        &Some(u64_value(version(0).0)),
    );
    scenario("GC floors")
        .merge(9, &a, "accepted")
        .merge(9, &b, "accepted")
        .merge(9, &renewed, "accepted")
        .merge(
            9,
            &sign(
                2,
                EntryVersion(version(0).0 + 1),
                None,
                ["notes", "d"],
                &some_inline("d"),
            ),
            "accepted",
        )
        .merge(
            9,
            &entry(2, 0, ["topics", "a"], &some_inline("topic")),
            "accepted",
        )
        .merge(
            9,
            &entry(3, 0, ["notes", "a"], &some_inline("three")),
            "accepted",
        )
        // Invalid floors: one millisecond too recent, for an undeclared namespace, for `floor`
        // itself, seven bytes long, a tombstone, with an expiry, and dated in the future.
        .merge(
            2 * DAY,
            &floor(2 * DAY, "notes", version(0).0 + (1 << 16)),
            "rejected",
        )
        .merge(
            2 * DAY,
            &floor(2 * DAY, "nowhere", version(0).0),
            "rejected",
        )
        .merge(2 * DAY, &floor(2 * DAY, "floor", version(0).0), "rejected")
        .merge(
            2 * DAY,
            &entry(2, 2 * DAY, ["floor", "notes"], &some_inline("1234567")),
            "rejected",
        )
        .merge(
            2 * DAY,
            &entry(2, 2 * DAY, ["floor", "notes"], &None),
            "rejected",
        )
        .merge(2 * DAY, &expiring, "rejected")
        .merge(
            2 * DAY,
            &floor(2 * DAY + 10 * MINUTE + 1, "notes", version(0).0),
            "rejected",
        )
        // A valid floor removes the entries up to its version, but not those that were renewed
        // later.
        .merge(2 * DAY, &floor(2 * DAY, "notes", version(0).0), "accepted")
        .read(2 * DAY, ["notes", "a"], Some(2), None)
        .read(2 * DAY, ["notes", "b"], Some(2), Some("b"))
        .read(2 * DAY, ["notes", "d"], Some(2), Some("d"))
        .read(2 * DAY, ["notes", "c"], Some(2), Some("c"))
        .read(2 * DAY, ["notes", "a"], Some(3), Some("three"))
        .read(2 * DAY, ["topics", "a"], None, Some("topic"))
        .merge(2 * DAY, &a, "stale")
        .merge(3 * DAY, &floor(3 * DAY, "notes", version(1).0), "accepted")
        .merge(3 * DAY, &b, "stale")
        // The author lowers the floor again.
        .merge(4 * DAY, &floor(4 * DAY, "notes", 0), "accepted")
        .merge(4 * DAY, &b, "accepted")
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
    ]
    .map(Scenario::into_json)
    .into()
}
