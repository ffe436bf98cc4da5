//! Peers that lie.

use proptest::prelude::*;

use super::super::encoding::{SyncAnswer, SyncQuestion, Tag, pack};
use super::*;
use crate::protocol::data::tree::{Label, SketchShape, Spot};

/// A comparison with somebody who says what it likes, from the question and from an honest answer: the end, the questions that it
/// took, and the asker.
fn against(mut lie: impl FnMut(&SyncQuestion, SyncAnswer) -> SyncAnswer) -> (End, usize, SyncBot) {
    let mut asker = SyncBot::new((0..3_000).map(|number| entry(number, 1)));
    let mut holder =
        SyncBot::new((300..3_300).map(|number| entry(number, 1 + u64::from(number % 10 == 0))));
    let (mut session, mut up, mut questions) = (Asker::default(), Vec::new(), 0);
    session.start(&mut asker, 0, &mut up);
    loop {
        let mut down = Vec::new();
        for asked in core::mem::take(&mut up) {
            questions += 1;
            let question = SyncQuestion::decode(&asked).expect("honest");
            let mut honest = Vec::new();
            let given = answer(&mut holder, &asked, &mut honest).expect("honest");
            holder.merge(given);
            for honest in honest {
                let (tag, honest) = SyncAnswer::decode(&honest).expect("honest");
                down.push(lie(&question, honest).encode(tag));
            }
        }
        let mut end = None;
        for answer in down {
            if let Ok(progress) = session.handle(&mut asker, &answer, &mut up) {
                // What came with a lie is in the holder's tree all the same.
                for Found { entry, .. } in &progress.found {
                    assert_eq!(holder.tree.get(&entry.key), Some(*entry));
                }
                asker.merge(progress.found);
                end = end.or(progress.end);
            }
        }
        if let Some(end) = end {
            return (end, questions, asker);
        }
    }
}

#[test]
fn an_answer_that_does_not_fit_its_label_is_not_taken_and_labels_find_the_truth() {
    // Every sketch is answered with something wrong; lists are honest.
    let mut lies = 0;
    let (end, questions, asker) = against(|question, mut answer| {
        if let (
            SyncQuestion::Compare { cells, .. },
            SyncAnswer::Difference {
                lacking, entries, ..
            },
        ) = (question, &mut answer)
            && !cells.is_empty()
        {
            lies += 1;
            if lies % 2 == 0 {
                lacking.clear()
            } else {
                entries.clear()
            }
        }
        answer
    });
    assert_eq!(end, End::Equal);
    assert_eq!(asker.entries().len(), 3_300);
    assert!(lies > 10 && questions < 3_000, "{lies} {questions}");
}

#[test]
fn liars_come_to_an_end() {
    let label = Label([0xff; 32]);
    let many = |count| move |_: &SyncQuestion, _| SyncAnswer::Many { count };
    let overview = |byte| {
        move |question: &SyncQuestion, answer| match question {
            SyncQuestion::Compare {
                part: Prefix::ALL, ..
            } => SyncAnswer::Overview {
                label,
                overview: [byte; 256],
            },
            _ => answer,
        }
    };
    let wrong_label = |_: &SyncQuestion, mut answer| {
        if let SyncAnswer::Difference { label, .. } = &mut answer {
            label.0[31] ^= 1;
        }
        answer
    };
    let hidden = |question: &SyncQuestion, answer| match question {
        SyncQuestion::Compare { part, cells, .. } if !cells.is_empty() && *part != Prefix::ALL => {
            SyncAnswer::Difference {
                label: Label([3; 32]),
                lacking: vec![],
                entries: Bytes::new(),
            }
        }
        _ => answer,
    };
    let ends = [
        against(many(u32::MAX)),
        against(many(0)),
        against(overview(0)),
        against(overview(0xff)),
        against(wrong_label),
        against(hidden),
    ];
    for (at, (end, questions, _)) in ends.iter().enumerate() {
        std::println!("test liar {at}: {end:?} after {questions}");
        assert!(*questions < 3_000, "{at}: {end:?} after {questions}");
    }
}

#[test]
fn entries_made_to_hide_from_sketches_are_found() {
    // One begins like the other, and has its weight; and far too many begin alike.
    let twin = |last: u8| {
        let mut key = hash(b"twin", 0);
        key[31] = last;
        TreeEntry {
            key: KeyId(key),
            version: EntryVersion(1),
            header: HeaderHash([5; 32]),
        }
    };
    let common = || (0..5_000).map(|number| entry(number, 1));
    let mut asker = SyncBot::new(common().chain([twin(1)]));
    let mut holder = SyncBot::new(common().chain([twin(2)]));
    assert_eq!(
        asker.tree.cells(&Prefix::ALL, SketchShape::LONGEST),
        holder.tree.cells(&Prefix::ALL, SketchShape::LONGEST)
    );
    assert_eq!(compare(&mut asker, &mut holder, 0).0, End::Equal);
    assert_eq!(asker.entries(), holder.entries());
    let crowd = |from: u16| {
        (from..from + 1_500).map(|number| {
            // More bits than anybody can choose.
            let mut key = hash(b"crowd", number.into());
            key[..8].fill(7);
            TreeEntry {
                key: KeyId(key),
                version: EntryVersion(1),
                header: HeaderHash(hash(b"crowd", number.into())),
            }
        })
    };
    let mut asker = SyncBot::new(common().chain(crowd(0)));
    let mut holder = SyncBot::new(common().chain(crowd(700)));
    assert_eq!(compare(&mut asker, &mut holder, 0).0, End::Equal);
    assert_eq!(asker.entries(), holder.entries());
}

fn part() -> impl Strategy<Value = Prefix> {
    (any::<[u8; 32]>(), 0..=255_u16).prop_map(|(key, bits)| Prefix::new(&KeyId(key), bits))
}

fn question() -> impl Strategy<Value = SyncQuestion> {
    let cells = prop::sample::select(&[0, 1, 12, 36, 144][..])
        .prop_flat_map(|count| prop::collection::vec(any::<u64>(), count));
    (prop_oneof![part(), Just(Prefix::ALL)], any::<u32>(), cells).prop_map(
        |(part, count, cells)| {
            let part = if cells.is_empty() {
                part
            } else {
                Prefix::new(part.first(), part.bits().min(31))
            };
            SyncQuestion::Compare { part, count, cells }
        },
    )
}

fn answers() -> impl Strategy<Value = SyncAnswer> {
    let label = any::<[u8; 32]>().prop_map(Label);
    let entries = || {
        prop::collection::vec(any::<([u8; 32], u64, [u8; 32])>(), 0..20).prop_map(|entries| {
            let entries = entries.into_iter().map(|(key, version, header)| TreeEntry {
                key: KeyId(key),
                version: EntryVersion(version),
                header: HeaderHash(header),
            });
            pack(&SyncBot::new([]), &entries.collect::<Vec<_>>(), MAX_SYNC).expect("few")
        })
    };
    let spots = prop::collection::btree_set(any::<u32>(), 0..20);
    prop_oneof![
        any::<u32>().prop_map(|count| SyncAnswer::Many { count }),
        (label.clone(), any::<[[u8; 32]; 8]>()).prop_map(|(label, bytes)| SyncAnswer::Overview {
            label,
            overview: bytes.concat().try_into().expect("256"),
        }),
        (label, spots, entries()).prop_map(|(label, lacking, entries)| {
            SyncAnswer::Difference {
                label,
                lacking: lacking.into_iter().map(Spot).collect(),
                entries,
            }
        }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn questions_and_answers_have_one_encoding(question in question(), answer in answers()) {
        prop_assert_eq!(SyncQuestion::decode(&question.encode()), Ok(question));
        let tag = Tag([1, 2, 3, 4]);
        prop_assert_eq!(SyncAnswer::decode(&answer.encode(tag)), Ok((tag, answer)));
    }

    #[test]
    fn whatever_is_asked_the_answer_is_short_and_nothing_changes(
        question in question(),
        bytes in prop::collection::vec(any::<u8>(), 0..100),
        size in prop_oneof![Just(10_u64), Just(2_000), Just(5_000)],
    ) {
        let mut holder = SyncBot::new((0..size).map(|number| entry(number, 1)));
        let mut out = Vec::new();
        prop_assert_eq!(answer(&mut holder, &question.encode(), &mut out), Ok(Vec::new()));
        prop_assert!(out.len() == 1 && out[0].len() <= MAX_SYNC);
        let _ = answer(&mut holder, &bytes, &mut out);
    }

    #[test]
    fn whatever_is_answered_nothing_is_taken_that_no_label_confirms(
        answers in prop::collection::vec(answers(), 1..30),
        size in 0..2_000_u64,
    ) {
        let mut asker = SyncBot::new((0..size).map(|number| entry(number, 1)));
        let (mut session, mut up, mut answers) = (Asker::default(), Vec::new(), answers.into_iter().cycle());
        session.start(&mut asker, 0, &mut up);
        for _ in 0..200 {
            let Some(question) = up.pop() else { break };
            let answer = answers.next().expect("a cycle");
            if let Ok(progress) = session.handle(&mut asker, &answer.encode(Tag::of(&question)), &mut up) {
                prop_assert_eq!(progress.found, Vec::new());
            }
            prop_assert!(up.len() <= 64);
        }
    }
}
