//! The vectors of entries, as the end of their page in the manual describes them.

use serde_json::{Value as Json, json};

use super::*;
use interbot_testkit::vectors::{check, hex};

/// A morning.
pub(super) const COUNT: u64 = 1_760_000_000_000;

pub(super) fn sign(
    seed: u8,
    version: EntryVersion,
    expiry: Option<UnixMillis>,
    names: [&str; 2],
    value: &Option<Value>,
) -> EntryHeader {
    sign_again(seed, [version; 2], expiry, names, value)
}

/// The same, first said with an earlier version.
pub(super) fn sign_again(
    seed: u8,
    [version, since]: [EntryVersion; 2],
    expiry: Option<UnixMillis>,
    [namespace, key]: [&str; 2],
    value: &Option<Value>,
) -> EntryHeader {
    let draft = Draft {
        author: id(seed),
        version,
        since,
        expiry,
        namespace,
        key,
        value: value.as_ref(),
    };
    draft.sign(&community(), &*Pure.signer(&[seed; 32]))
}

/// Entries with everything that there is, and at each limit.
fn entries() -> Vec<(&'static str, EntryHeader)> {
    let (version, end) = (EntryVersion((COUNT << 16) + 3), Some(UnixMillis(COUNT + 1)));
    let value = |length| Some(Value::of(&alloc::vec![7; length]).expect("within the limit"));
    let names = ["notes", "key"];
    let long = ["a-z-0123456789-abcdefghijklmnopq", &"ü".repeat(64)];
    [
        ("empty value", sign(1, version, None, names, &value(0))),
        ("value with an end", sign(1, version, end, names, &value(5))),
        (
            "longest value inside",
            sign(2, EntryVersion(0), None, ["a", "b"], &value(32)),
        ),
        (
            "shortest value outside",
            sign(2, version, end, names, &value(33)),
        ),
        (
            "longest of all",
            sign(
                3,
                EntryVersion((1 << 63) - 1),
                Some(UnixMillis(u64::MAX)),
                long,
                &value(65_024),
            ),
        ),
        ("deleted", sign(1, version, None, names, &None)),
        (
            "renewed",
            sign_again(
                1,
                [version, EntryVersion(COUNT << 16)],
                end,
                names,
                &value(5),
            ),
        ),
    ]
    .into()
}

fn told((name, header): &(&str, EntryHeader)) -> Json {
    let value = header
        .value()
        .map(|value| json!({ "length": value.length(), "hash": hex(&value.hash().0) }));
    assert_eq!(
        EntryHeader::read(header.bytes().clone()).as_ref(),
        Ok(header),
        "{name}"
    );
    assert!(header.is_genuine(&community(), &Pure), "{name}");
    json!({
        "name": name,
        "header": hex(header.bytes()),
        "author": hex(header.author().as_bytes()),
        "version": header.version().0,
        "since": header.since().0,
        "end": header.expiry().map(|end| end.0),
        "namespace": header.namespace(),
        "key": header.key(),
        "value": value,
        "signed": hex(&header.signed_bytes(&community())),
        "hash": hex(&header.hash(&community()).0),
        "place": hex(&Places::new(&community()).of(header).0),
    })
}

/// One header after another with something wrong; where it matters they are signed as they stand.
fn refused() -> Vec<Json> {
    let all = entries();
    let of = |name: &str| {
        all.iter()
            .find(|(other, _)| *other == name)
            .expect("one of them")
            .1
            .bytes()
            .to_vec()
    };
    let (short, outside, deleted) = (
        of("value with an end"),
        of("shortest value outside"),
        of("deleted"),
    );
    // namespace at 58 … 63, key at 64 … 67, value from 67 on
    let signed = |body: &[u8]| {
        let message = [b"interbot entry 1\0", &community().as_bytes()[..], body].concat();
        [body, &Pure.signer(&[1; 32]).sign(&message)[..]].concat()
    };
    let unsigned = |bytes: &[u8]| bytes[..bytes.len() - 64].to_vec();
    let with = |bytes: &[u8], at: usize, part: &[u8]| {
        let body = unsigned(bytes);
        signed(&[&body[..at], part, &body[at + part.len()..]].concat())
    };
    let named = |namespace: &[u8], key: &[u8]| {
        let lengths = [namespace, key].map(|name| u8::try_from(name.len()).expect("short"));
        let names = [&lengths[..1], namespace, &lengths[1..], key].concat();
        signed(&[&unsigned(&short)[..57], &names, &[0][..]].concat())
    };
    assert!(EntryHeader::read(named(b"notes", b"key").into()).is_ok());
    let mut last = short.clone();
    *last.last_mut().expect("a signature") ^= 1;
    let elsewhere = {
        let message = [
            b"interbot entry 1\0",
            &CommunityId::from_name("elsewhere").as_bytes()[..],
            &unsigned(&short),
        ]
        .concat();
        [
            unsigned(&short),
            Pure.signer(&[1; 32]).sign(&message).to_vec(),
        ]
        .concat()
    };
    let mut anothers = short.clone();
    anothers[1..33].copy_from_slice(id(2).as_bytes());
    let odd = [
        ("nothing", Vec::new()),
        ("one byte short", short[..short.len() - 1].to_vec()),
        ("trailing byte", [&short[..], &[0]].concat()),
        ("flags 3", with(&short, 0, &[3])),
        ("flags 4", with(&deleted, 0, &[4])),
        ("flags 5", with(&deleted, 0, &[5])),
        (
            "first said after its version",
            with(&short, 41, &((COUNT << 16) + 4).to_be_bytes()),
        ),
        (
            "deleted with an end",
            with(&deleted, 49, &1_u64.to_be_bytes()),
        ),
        (
            "deleted with a value",
            signed(&[unsigned(&deleted), [0].into()].concat()),
        ),
        (
            "a short value outside",
            with(&outside, 67, &32_u32.to_be_bytes()),
        ),
        (
            "a value of 65,025 bytes",
            with(&outside, 67, &65_025_u32.to_be_bytes()),
        ),
        (
            "33 bytes inside",
            signed(&[&unsigned(&short)[..67], &[33], &[7; 33][..]].concat()),
        ),
        ("no namespace", named(b"", b"key")),
        ("a namespace of 33 bytes", named(&[b'a'; 33], b"key")),
        ("a namespace in upper case", named(b"Notes", b"key")),
        ("no key", named(b"notes", b"")),
        ("a key of 129 bytes", named(b"notes", &[b'k'; 129])),
        ("a key with a line end", named(b"notes", b"a\nb")),
        ("a key with U+0085", named(b"notes", "a\u{85}b".as_bytes())),
        ("a key that is no UTF-8", named(b"notes", &[0xff])),
        ("a bit of the signature flipped", last),
        ("signed for another community", elsewhere),
        ("another author", anothers),
    ];
    let told = odd.map(|(name, bytes)| {
        let reason = match EntryHeader::read(bytes.clone().into()) {
            Err(_) => "layout",
            Ok(header) if !header.is_genuine(&community(), &Pure) => "signature",
            Ok(_) => panic!("{name} is fine"),
        };
        json!({ "name": name, "header": hex(&bytes), "reason": reason })
    });
    told.into()
}

/// What a store comes to that saw some entries, in any order.
fn unions() -> Vec<Json> {
    let at = |ms| EntryVersion::at(UnixMillis(COUNT + ms));
    let say = |seed, ms, names, text| sign(seed, at(ms), None, names, &is(text));
    let some = [
        say(1, 0, ["notes", "a"], "old"),
        say(1, 1, ["notes", "a"], "new"),
        say(2, 2, ["topics", "a"], "two"),
        say(3, 3, ["topics", "a"], "three"),
        sign(2, at(4), None, ["notes", "b"], &None),
    ];
    let ties = [
        say(1, 5, ["notes", "tie"], "one"),
        say(1, 5, ["notes", "tie"], "other"),
    ];
    let keys: Vec<String> = (0..10).map(|n| alloc::format!("{n}")).collect();
    let flood: Vec<EntryHeader> = keys
        .iter()
        .map(|key| say(1, 6, ["notes", key], "x"))
        .collect();
    let renewed = sign_again(
        4,
        [at(3 * DAY), at(0)],
        None,
        ["notes", "c"],
        &is("renewed too late"),
    );
    let left = [
        say(4, 0, ["notes", "a"], "in time"),
        say(4, 3 * DAY, ["notes", "b"], "too late"),
        renewed,
    ];
    let last = [
        say(4, 2 * DAY, ["notes", "a"], "a day"),
        say(4, 2 * DAY + 1, ["notes", "b"], "and a millisecond"),
    ];
    let counted = sign(
        4,
        EntryVersion(at(2 * DAY).0 + 5),
        None,
        ["notes", "a"],
        &is("a day and a counter"),
    );
    let floor = sign(
        1,
        at(2 * DAY + 6),
        None,
        ["floor", "notes"],
        &Some(number(at(6).0)),
    );
    // Three of ten are deleted, and each author and namespace has room of its own.
    let gone = keys
        .iter()
        .take(3)
        .map(|key| sign(1, at(7), None, ["notes", key], &None));
    let others = keys.iter().flat_map(|key| {
        [
            say(1, 6, ["topics", key], "x"),
            say(2, 6, ["notes", key], "x"),
        ]
    });
    let many: Vec<EntryHeader> = flood.iter().cloned().chain(gone).chain(others).collect();
    let former = UnixMillis(COUNT + DAY);
    let members = Members::new([1, 2, 3].map(id)).with_former(id(4), former);
    [
        ("nothing", [].into()),
        ("some", some.to_vec()),
        ("one version twice", ties.to_vec()),
        ("ten keys", flood),
        (
            "ten keys of two authors in two namespaces, three deleted",
            many,
        ),
        (
            "a floor",
            some.iter()
                .cloned()
                .chain([
                    say(1, 6, ["notes", "x"], "below"),
                    say(1, 7, ["notes", "y"], "above"),
                    floor,
                ])
                .collect(),
        ),
        ("a former member", left.to_vec()),
        ("a former member, a day after it left", last.to_vec()),
        ("a former member, within that millisecond", [counted].into()),
    ]
    .into_iter()
    .map(|(name, headers): (&str, Vec<EntryHeader>)| {
        let now = UnixMillis(COUNT + 4 * DAY);
        let roots = [false, true].map(|is_backwards| {
            let mut store = Store::new(Arc::new(Pure), identity(1), community(), namespaces());
            store.set_members(members.clone());
            let mut order: Vec<&EntryHeader> = headers.iter().collect();
            if is_backwards {
                order.reverse();
            }
            for header in order {
                let _ = store.merge(now, header);
            }
            (store.root(), store.len())
        });
        assert_eq!(roots[0], roots[1], "{name}");
        let (root, entries) = roots[0];
        let headers: Vec<String> = headers.iter().map(|header| hex(header.bytes())).collect();
        json!({ "name": name, "headers": headers, "entries": entries, "root": hex(&root.0) })
    })
    .collect()
}

#[test]
fn vectors_of_entries() {
    let entries: Vec<Json> = entries().iter().map(told).collect();
    check(
        "data-entries.json",
        &json!({
            "com": hex(community().as_bytes()),
            "entries": entries,
            "refused": refused(),
            "unions": { "until": COUNT + DAY, "most": 2 * SMALL.entries, "cases": unions() },
            "stories": super::steps::stories(),
        }),
    );
}
