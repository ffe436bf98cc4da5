//! Vectors of questions and answers, as the manual's page on comparisons describes them.

use serde_json::{Value, json};

use super::super::encoding::{SyncAnswer, SyncQuestion, Tag, pack};
use super::*;
use crate::protocol::data::tree::{Label, SketchShape, Spot};
use interbot_testkit::vectors::{check, hex};

/// The entry with this number in the vectors of the tree.
fn numbered(number: u64) -> TreeEntry {
    let (key, header) = (
        KeyId(hash(b"key", number)),
        HeaderHash(hash(b"header", number)),
    );
    TreeEntry {
        key,
        version: EntryVersion(number),
        header,
    }
}

fn older(number: u64) -> TreeEntry {
    TreeEntry {
        version: EntryVersion(0),
        header: HeaderHash(hash(b"older", number)),
        ..numbered(number)
    }
}

/// Holds the entries 0 … 299.
fn holder() -> SyncBot {
    SyncBot::new((0..300).map(numbered))
}

/// A holder's answer to a question of somebody who has this.
fn exchange(name: &str, holder: &mut SyncBot, question: &SyncQuestion) -> Value {
    let (bytes, mut answers) = (question.encode(), Vec::new());
    assert_eq!(SyncQuestion::decode(&bytes).as_ref(), Ok(question));
    assert_eq!(answer(holder, &bytes, &mut answers), Ok(Vec::new()));
    json!({ "name": name, "question": hex(&bytes), "answer": hex(&answers[0]) })
}

fn exchanges() -> Vec<Value> {
    let part = |bits| Prefix::new(&KeyId([0xa5; 32]), bits);
    let cells = |bot: &SyncBot, part: &Prefix, count| {
        SketchShape::with(count).map_or(vec![], |shape| bot.tree.cells(part, shape))
    };
    let compare = |bot: &mut SyncBot, part: Prefix, count| SyncQuestion::Compare {
        part,
        count: bot.tree.label(&part).count(),
        cells: cells(bot, &part, count),
    };
    // Lacks 3 and 4, has an older 5 and a newer 6, and 300 and 301 besides.
    let mut asker = holder();
    for number in [3, 4, 5] {
        asker.tree.remove(&numbered(number).key);
    }
    for entry in [
        older(5),
        TreeEntry {
            version: EntryVersion(7),
            ..numbered(6)
        },
        numbered(300),
        numbered(301),
    ] {
        asker.tree.insert(entry);
    }
    let mut lacks_one = holder();
    lacks_one.tree.remove(&numbered(77).key);
    let mut first = SyncBot::new((0..290).map(numbered));
    let holder = &mut holder();
    vec![
        exchange(
            "all the same",
            holder,
            &compare(&mut holder.clone(), part(0), 1),
        ),
        exchange(
            "one entry is missing",
            holder,
            &compare(&mut lacks_one, part(0), 1),
        ),
        exchange(
            "too few cells, and the numbers say why",
            holder,
            &compare(&mut first, part(0), 1),
        ),
        exchange(
            "too few cells, and the numbers do not say why",
            holder,
            &compare(&mut asker, part(0), 1),
        ),
        exchange(
            "too few cells a second time",
            holder,
            &compare(&mut first, part(0), 12),
        ),
        exchange(
            "all kinds of differences",
            holder,
            &compare(&mut asker, part(0), 24),
        ),
        exchange(
            "a part in which nothing differs",
            holder,
            &compare(&mut asker, part(2), 12),
        ),
        exchange(
            "a part in which something differs",
            holder,
            &compare(&mut asker, part(1), 18),
        ),
        exchange(
            "a part with too few cells",
            holder,
            &compare(&mut SyncBot::new([]), part(2), 12),
        ),
        exchange("all of a part", holder, &compare(&mut first, part(2), 0)),
        exchange(
            "too much for a list",
            &mut SyncBot::new((0..1_000).map(numbered)),
            &compare(&mut asker, part(0), 0),
        ),
    ]
}

fn gift() -> Value {
    let (entries, mut gifts) = ([numbered(8), numbered(7)], Vec::new());
    super::super::encoding::give(&holder(), &entries, &mut gifts);
    let given = answer(&mut holder(), &gifts[0], &mut Vec::new()).expect("good");
    assert_eq!(
        (given.len(), given[0].entry, given[1].entry),
        (2, entries[0], entries[1])
    );
    json!(hex(&gifts[0]))
}

fn refused_questions() -> Vec<Value> {
    let count = [0, 0, 0, 7];
    let question = |parts: &[&[u8]]| parts.concat();
    [
        ("nothing", vec![]),
        ("kind 0", question(&[&[0, 0], &count])),
        ("kind 3", question(&[&[3, 0], &count])),
        ("a short number", question(&[&[1, 0], &count[1..]])),
        ("half a cell", question(&[&[1, 0], &count, &[1; 12]])),
        ("two cells", question(&[&[1, 0], &count, &[1; 8 * 2]])),
        (
            "a prefix with a bit too many",
            question(&[&[1, 3, 0b1011_0000], &count]),
        ),
        ("a prefix that is too short", question(&[&[1, 9, 0xff]])),
        ("a gift of half an entry", vec![2; 37]),
    ]
    .map(|(name, bytes)| {
        let mut out = Vec::new();
        assert!(
            answer(&mut holder(), &bytes, &mut out).is_err() && out.is_empty(),
            "{name}"
        );
        json!({ "name": name, "question": hex(&bytes) })
    })
    .into()
}

/// Answers to the question of somebody without entries, by one cell.
fn refused_answers() -> Vec<Value> {
    let label = Label([7; 32]);
    let difference = |lacking, entries: &[TreeEntry]| {
        let entries = pack(&holder(), entries, 1_000).expect("few");
        SyncAnswer::Difference {
            label,
            lacking,
            entries,
        }
        .encode(Tag([0; 4]))[4..]
            .to_vec()
    };
    let mut two = [numbered(1), numbered(2)];
    two.sort_by(|a, b| b.cmp(a));
    let (mut asker, mut up) = (SyncBot::new([]), Vec::new());
    let mut session = Asker::default();
    session.start(&mut asker, 0, &mut up);
    let refused = [
        ("nothing", vec![]),
        ("kind 4", vec![4]),
        ("too much, with a byte behind it", vec![1, 0, 0, 0, 9, 0]),
        ("half an overview", vec![2; 100]),
        (
            "lacking spots out of order",
            difference(vec![Spot(2), Spot(1)], &[]),
        ),
        (
            "a lacking spot twice",
            difference(vec![Spot(1), Spot(1)], &[]),
        ),
        ("entries out of order", difference(vec![], &two)),
        ("an entry twice", difference(vec![], &[two[0], two[0]])),
        (
            "half an entry",
            [&difference(vec![], &[])[..], &[1; 36]].concat(),
        ),
    ];
    let refused = refused.map(|(name, body)| {
        let (answer, before) = ([&Tag::of(&up[0]).0[..], &body].concat(), up.clone());
        assert_eq!(
            session.handle(&mut asker, &answer, &mut up),
            Err(LayoutError),
            "{name}"
        );
        assert_eq!(up, before);
        json!({ "name": name, "answer": hex(&answer) })
    });
    vec![json!({ "question": hex(&up[0]), "answers": refused })]
}

#[test]
fn vectors_of_comparisons() {
    let value = json!({
        "exchanges": exchanges(),
        "gift": gift(),
        "refused_questions": refused_questions(),
        "refused_answers": refused_answers(),
    });
    check("data-sync.json", &value);
}
