//! Vectors of what one bot comes to, step by step.

use serde_json::{Value as Json, json};

use super::vectors::{COUNT, sign, sign_again};
use super::*;
use interbot_testkit::vectors::hex;

/// Bot 1, with the members 1, 2, 3 and the former member 4.
struct StoreStory {
    name: &'static str,
    store: Store,
    steps: Vec<Json>,
}

fn at(ms: u64) -> UnixMillis {
    UnixMillis(COUNT + ms)
}

fn story(name: &'static str) -> StoreStory {
    let mut store = Store::new(Arc::new(Pure), identity(1), community(), namespaces());
    store.set_members(Members::new([1, 2, 3].map(id)).with_former(id(4), at(0)));
    StoreStory {
        name,
        store,
        steps: Vec::new(),
    }
}

/// An entry of this bot, so long after the beginning.
fn entry(seed: u8, ms: u64, names: [&str; 2], value: &Option<Value>) -> EntryHeader {
    sign(seed, EntryVersion::at(at(ms)), None, names, value)
}

fn told(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::New | Verdict::Replaced => "taken",
        Verdict::Known | Verdict::Older => "old",
        Verdict::Parked => "waits",
        Verdict::Refused | Verdict::Forged => "refused",
    }
}

impl StoreStory {
    fn step(mut self, ms: u64, does: &str, with: Json) -> Self {
        let mut step = json!({ "now": at(ms).0, "does": does });
        let all = step.as_object_mut().expect("it is one");
        all.extend(with.as_object().expect("it is one").clone());
        all.insert("entries".into(), self.store.len().into());
        drain(&mut self.store);
        self.steps.push(step);
        self
    }

    fn hears(mut self, ms: u64, header: &EntryHeader, verdict: &str) -> Self {
        assert_eq!(
            told(self.store.merge(at(ms), header)),
            verdict,
            "{}: {header:?}",
            self.name
        );
        self.step(
            ms,
            "hear",
            json!({ "header": hex(header.bytes()), "verdict": verdict }),
        )
    }

    fn reads(
        self,
        ms: u64,
        [namespace, key]: [&str; 2],
        of: Option<u8>,
        value: Option<&str>,
    ) -> Self {
        let found = text(self.store.get(at(ms), namespace, of.map(id).as_ref(), key));
        assert_eq!(
            found.as_deref(),
            value,
            "{}: {namespace}/{key} of {of:?}",
            self.name
        );
        self.step(
            ms,
            "read",
            json!({ "namespace": namespace, "key": key, "of": of, "value": value }),
        )
    }

    fn writes(mut self, ms: u64, version: EntryVersion) -> Self {
        let header = self
            .store
            .write(at(ms), "notes", "own", inside("x"), None)
            .expect("within its budget");
        assert_eq!(header.version(), version, "{}", self.name);
        self.step(
            ms,
            "write",
            json!({ "namespace": "notes", "key": "own", "value": "x", "version": version.0 }),
        )
    }

    fn waits(mut self, ms: u64) -> Self {
        self.store.handle_tick(at(ms));
        self.step(ms, "wait", json!({}))
    }

    fn tell(self) -> Json {
        check(&self.store);
        json!({ "name": self.name, "steps": self.steps })
    }
}

fn own() -> StoreStory {
    let key = ["notes", "a"];
    let ends = sign(3, EntryVersion::at(at(0)), Some(at(5)), key, &is("three"));
    story("own")
        .hears(1, &entry(2, 0, key, &is("two")), "taken")
        .hears(1, &ends, "taken")
        .hears(1, &entry(4, 0, key, &is("four")), "taken")
        .reads(1, key, Some(2), Some("two"))
        .reads(4, key, Some(3), Some("three"))
        .reads(5, key, Some(3), None)
        // What a former member said stays in effect.
        .reads(1, key, Some(4), Some("four"))
        .hears(2, &entry(2, 1, key, &None), "taken")
        .reads(2, key, Some(2), None)
        // An empty value is one, and by the version the newest is there, whatever it was first said with.
        .hears(
            3,
            &sign_again(
                2,
                [2, 0].map(|ms| EntryVersion::at(at(ms))),
                None,
                key,
                &is(""),
            ),
            "taken",
        )
        .hears(3, &entry(2, 1, key, &is("between")), "old")
        .reads(3, key, Some(2), Some(""))
}

fn shared() -> StoreStory {
    let key = ["topics", "a"];
    let most = [2, 3]
        .into_iter()
        .max_by_key(|seed| id(*seed))
        .expect("two");
    let first = if most == 2 { "two" } else { "three" };
    let renewed = sign_again(
        4,
        [5, 0].map(|ms| EntryVersion::at(at(ms))),
        None,
        key,
        &is("four"),
    );
    story("shared")
        .hears(9, &entry(4, 0, key, &is("four")), "taken")
        .reads(9, key, None, Some("four"))
        .hears(9, &entry(2, 1, key, &is("two")), "taken")
        .hears(9, &entry(3, 1, key, &is("three")), "taken")
        .reads(9, key, None, Some(first))
        // It is the newest entry, and says what it had said before the others.
        .hears(9, &renewed, "taken")
        .reads(9, key, None, Some(first))
        .hears(9, &entry(3, 3, key, &None), "taken")
        .reads(9, key, None, None)
        .hears(
            9,
            &sign(2, EntryVersion::at(at(5)), Some(at(10)), key, &is("two")),
            "taken",
        )
        .reads(9, key, None, Some("two"))
        .reads(10, key, None, None)
}

/// What had another one's place does not come back, and of one moment the larger author holds, whatever the hashes say.
fn shared_ends() -> StoreStory {
    let (a, b) = (["topics", "a"], ["topics", "b"]);
    let [least, most] = if id(2) < id(3) { [2, 3] } else { [3, 2] };
    let other = entry(least, 1, b, &is("other"));
    let texts = (0..).map(|n| alloc::format!("{n}"));
    let has_less =
        |text: &String| entry(most, 1, b, &is(text)).hash(&community()) < other.hash(&community());
    let text = texts
        .into_iter()
        .find(|text| has_less(text))
        .expect("one of some");
    story("shared, ended and at once")
        .hears(9, &entry(3, 0, a, &is("old")), "taken")
        .hears(
            9,
            &sign(2, EntryVersion::at(at(1)), Some(at(10)), a, &is("new")),
            "taken",
        )
        .reads(9, a, None, Some("new"))
        .reads(10, a, None, None)
        .hears(10, &other, "taken")
        .hears(10, &entry(most, 1, b, &is(&text)), "taken")
        .reads(10, b, None, Some(&text))
}

/// Of several values that one that most say, and else the one with the smallest hash, which is not the smallest value.
fn threshold_of_one() -> StoreStory {
    let key = ["marks", "a"];
    let pairs = ('a'..='y')
        .zip('b'..='z')
        .map(|(low, high)| [low, high].map(String::from));
    let [low, high] = pairs
        .into_iter()
        .find(|[low, high]| inside(high).hash() < inside(low).hash())
        .expect("a pair");
    story("threshold 1")
        .hears(9, &entry(2, 0, key, &is(&low)), "taken")
        .reads(9, key, None, Some(&low))
        .hears(9, &entry(3, 0, key, &is(&high)), "taken")
        .reads(9, key, None, Some(&high))
        .hears(9, &entry(1, 0, key, &is(&low)), "taken")
        .reads(9, key, None, Some(&low))
}

fn threshold() -> StoreStory {
    let key = ["bans", "a"];
    let least = ["x", "y"]
        .into_iter()
        .min_by_key(|text| inside(text).hash())
        .expect("two");
    story("threshold 2")
        .hears(9, &entry(2, 0, key, &is("x")), "taken")
        .hears(9, &entry(4, 0, key, &is("x")), "taken")
        .reads(9, key, None, None)
        .hears(9, &entry(3, 0, key, &is("x")), "taken")
        .reads(9, key, None, Some("x"))
        .hears(9, &entry(3, 1, key, &is("y")), "taken")
        .reads(9, key, None, None)
        .hears(9, &entry(1, 1, key, &is(least)), "taken")
        .reads(9, key, None, Some(least))
        // What has ended counts no more.
        .hears(
            9,
            &sign(2, EntryVersion::at(at(2)), Some(at(10)), key, &is("z")),
            "taken",
        )
        .hears(
            9,
            &sign(3, EntryVersion::at(at(2)), None, key, &is("z")),
            "taken",
        )
        .reads(9, key, None, Some("z"))
        .reads(10, key, None, None)
}

/// E-5 and E-6.
fn versions() -> StoreStory {
    let ahead = 10 * MINUTE;
    let next = |version: EntryVersion| EntryVersion(version.0 + 1);
    let last = EntryVersion(EntryVersion::at(at(ahead)).0 + 7);
    story("versions")
        .writes(0, next(EntryVersion::at(at(0))))
        .writes(0, EntryVersion(EntryVersion::at(at(0)).0 + 2))
        .hears(0, &entry(2, ahead + 1, ["notes", "b"], &is("x")), "waits")
        .writes(0, EntryVersion(EntryVersion::at(at(0)).0 + 3))
        .hears(0, &sign(2, last, None, ["notes", "a"], &is("x")), "taken")
        .writes(0, next(last))
        .waits(0)
        .waits(1)
        .writes(1, next(EntryVersion::at(at(ahead + 1))))
        .hears(
            1,
            &sign(2, EntryVersion(1 << 63), None, ["notes", "c"], &is("x")),
            "refused",
        )
        .hears(
            1,
            &sign(
                2,
                EntryVersion((1 << 63) - 1),
                None,
                ["notes", "c"],
                &is("x"),
            ),
            "waits",
        )
}

/// Only its author ends an entry, however old it is.
fn deleted() -> StoreStory {
    let (key, late) = (["notes", "a"], entry(3, 0, ["notes", "late"], &is("late")));
    let (old, gone) = (entry(2, 0, key, &is("old")), entry(2, 1, key, &None));
    story("deleted")
        .hears(2, &old, "taken")
        .hears(2, &gone, "taken")
        .hears(400 * DAY, &old, "old")
        .hears(400 * DAY, &gone, "old")
        .reads(400 * DAY, key, Some(2), None)
        .hears(400 * DAY, &late, "taken")
        .reads(400 * DAY, ["notes", "late"], Some(3), Some("late"))
}

/// E-9.
fn floors() -> StoreStory {
    let floor =
        |ms, namespace, floor: u64| entry(2, ms, ["floor", namespace], &Some(number(floor)));
    let version = |ms| EntryVersion::at(at(ms));
    let (a, b) = (
        entry(2, 0, ["notes", "a"], &is("a")),
        entry(2, 1, ["notes", "b"], &is("b")),
    );
    let renewed = sign_again(2, [version(2), version(0)], None, ["notes", "c"], &is("c"));
    let ends = sign(
        2,
        version(2 * DAY),
        Some(at(9 * DAY)),
        ["floor", "notes"],
        &Some(number(version(0).0)),
    );
    story("floors")
        .hears(9, &a, "taken")
        .hears(9, &b, "taken")
        .hears(9, &renewed, "taken")
        .hears(
            9,
            &sign(
                2,
                EntryVersion(version(0).0 + 1),
                None,
                ["notes", "d"],
                &is("d"),
            ),
            "taken",
        )
        .hears(9, &entry(2, 0, ["topics", "a"], &is("topic")), "taken")
        .hears(9, &entry(3, 0, ["notes", "a"], &is("three")), "taken")
        // A millisecond too early, a namespace that there is not, its own one, seven bytes, deleted, an end, and a time to come.
        .hears(
            2 * DAY,
            &floor(2 * DAY, "notes", version(0).0 + (1 << 16)),
            "refused",
        )
        .hears(2 * DAY, &floor(2 * DAY, "nowhere", version(0).0), "refused")
        .hears(2 * DAY, &floor(2 * DAY, "floor", version(0).0), "refused")
        .hears(
            2 * DAY,
            &entry(2, 2 * DAY, ["floor", "notes"], &is("1234567")),
            "refused",
        )
        .hears(
            2 * DAY,
            &entry(2, 2 * DAY, ["floor", "notes"], &None),
            "refused",
        )
        .hears(2 * DAY, &ends, "refused")
        .hears(
            2 * DAY,
            &floor(2 * DAY + 10 * MINUTE + 1, "notes", version(0).0),
            "refused",
        )
        // One that can be: up to its version all is over, what was renewed since is not.
        .hears(2 * DAY, &floor(2 * DAY, "notes", version(0).0), "taken")
        .reads(2 * DAY, ["notes", "a"], Some(2), None)
        .reads(2 * DAY, ["notes", "b"], Some(2), Some("b"))
        .reads(2 * DAY, ["notes", "d"], Some(2), Some("d"))
        .reads(2 * DAY, ["notes", "c"], Some(2), Some("c"))
        .reads(2 * DAY, ["notes", "a"], Some(3), Some("three"))
        .reads(2 * DAY, ["topics", "a"], None, Some("topic"))
        .hears(2 * DAY, &a, "old")
        .hears(3 * DAY, &floor(3 * DAY, "notes", version(1).0), "taken")
        .hears(3 * DAY, &b, "old")
        // Its author takes it back.
        .hears(4 * DAY, &floor(4 * DAY, "notes", 0), "taken")
        .hears(4 * DAY, &b, "taken")
}

pub(super) fn stories() -> Vec<Json> {
    [
        own(),
        shared(),
        shared_ends(),
        threshold(),
        threshold_of_one(),
        versions(),
        deleted(),
        floors(),
    ]
    .map(StoreStory::tell)
    .into()
}
