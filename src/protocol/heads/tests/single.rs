//! One machine against neighbours that the test plays.

use proptest::prelude::*;

use super::village::{START, Village, community, head, id, identity, members, told};
use super::*;
use crate::crypto::Counting;
use crate::time::UnixMillis;

const BOOT: u64 = START / 1000;

fn now(ms: u64) -> Now {
    Now {
        instant: Instant::from_millis(ms),
        wall: UnixMillis(START + ms),
    }
}

/// Bot 0 of eight, with links to bots 1 and 2 by the numbers 1 and 2, all said that is said at first.
fn bot() -> (Heads, Arc<Counting>) {
    let crypto = Arc::new(Counting::default());
    let mut heads = Heads::new(
        crypto.clone(),
        &identity(0),
        community(),
        [1; 32],
        now(0),
        None,
    );
    heads.set_members(now(0), Epoch::of_list(members(0..8).iter()), members(0..8));
    heads.persisted(now(0), 1);
    for peer in [1, 2] {
        heads.handle_link_up(now(0), LinkId(peer), id(peer as usize), false);
    }
    drain(&mut heads);
    (heads, crypto)
}

/// Everything that it says, by link, and what it tells its host.
fn drain(heads: &mut Heads) -> (Vec<(u64, HeadMessage)>, Vec<HeadEvent>) {
    let (mut said, mut events) = (Vec::new(), Vec::new());
    while let Some(action) = heads.poll() {
        match action {
            HeadAction::HasMessages(link) => {
                said.extend(
                    core::iter::from_fn(|| heads.next_message(link))
                        .map(|message| (link.0, message)),
                );
            }
            HeadAction::Notify(event) => events.push(event),
            HeadAction::Persist { .. } | HeadAction::Differs(_) => {}
        }
    }
    (said, events)
}

fn hear(heads: &mut Heads, ms: u64, from: u64, said: &[Head]) -> Result<Heard, ForgedHead> {
    heads.handle_message(
        now(ms),
        LinkId(from),
        HeadMessage::Heads(said.iter().map(told).collect()),
    )
}

fn plain() -> HeadState {
    HeadState {
        epoch: Epoch::of_list(members(0..8).iter()),
        ..HeadState::default()
    }
}

#[test]
fn a_new_head_goes_on_after_the_window_to_all_but_its_bringer_and_its_author() {
    let (mut heads, _) = bot();
    let (third, first) = (
        head(3, (BOOT, 1), &plain(), START),
        head(1, (BOOT, 1), &plain(), START),
    );
    assert_eq!(
        hear(&mut heads, 100, 2, &[third]),
        Ok(Heard {
            new: 1,
            duplicates: 0
        })
    );
    assert_eq!(
        hear(&mut heads, 110, 2, &[first]),
        Ok(Heard {
            new: 1,
            duplicates: 0
        })
    );
    let appeared = |bot| HeadEvent::Appeared {
        member: id(bot),
        age: Duration::ZERO,
        hops: 0,
    };
    assert_eq!(drain(&mut heads), (vec![], vec![appeared(3), appeared(1)]));
    assert_eq!(heads.wake_at(), Some(Instant::from_millis(120)));
    heads.handle_tick(now(120));
    let passed_on = Told {
        step: 1,
        ..told(&third)
    };
    assert_eq!(
        drain(&mut heads),
        (vec![(1, HeadMessage::Heads(vec![passed_on]))], vec![])
    );
    heads.handle_tick(now(900));
    assert_eq!(drain(&mut heads), (vec![], vec![]));
}

#[test]
fn a_slow_link_gets_the_newest_head_alone() {
    let (mut heads, _) = bot();
    let [old, new] = [1, 2].map(|seq| head(3, (BOOT, seq), &plain(), START));
    for (ms, head) in [(100, old), (200, new)] {
        hear(&mut heads, ms, 2, &[head]).expect("genuine");
        heads.handle_tick(now(ms + 50));
    }
    let said = core::iter::from_fn(|| heads.next_message(LinkId(1))).collect::<Vec<_>>();
    assert_eq!(
        said,
        [HeadMessage::Heads(vec![Told {
            step: 1,
            ..told(&new)
        }])]
    );
}

#[test]
fn a_lazy_link_gets_only_what_this_bot_says_itself() {
    let (mut heads, _) = bot();
    heads.set_eager(now(0), LinkId(1), false);
    hear(&mut heads, 100, 2, &[head(3, (BOOT, 1), &plain(), START)]).expect("genuine");
    heads.handle_tick(now(900));
    assert_eq!(drain(&mut heads).0, []);
    heads.set_capabilities(now(2_000), 2);
    let (said, _) = drain(&mut heads);
    assert_eq!(said.iter().map(|(to, _)| *to).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn inv6_a_shorter_way_is_noted_and_not_talked_about() {
    let (mut heads, crypto) = bot();
    let third = head(3, (BOOT, 1), &plain(), START);
    let from_afar = HeadMessage::Heads(vec![Told {
        step: 5,
        ..told(&third)
    }]);
    heads
        .handle_message(now(0), LinkId(1), from_afar)
        .expect("genuine");
    heads.handle_tick(now(100));
    drain(&mut heads);
    let checks = crypto.checks();
    assert_eq!(
        hear(&mut heads, 200, 2, &[third]),
        Ok(Heard {
            new: 0,
            duplicates: 1
        })
    );
    heads.handle_tick(now(900));
    assert_eq!(
        (drain(&mut heads).0, heads.get(&id(3)).map(|seen| seen.hops)),
        (vec![], Some(0))
    );
    assert_eq!(crypto.checks(), checks, "INV4: duplicates cost no check");
}

#[test]
fn what_cannot_count_is_dropped_before_its_signature_is_checked() {
    let (mut heads, crypto) = bot();
    let newest = head(3, (BOOT, 7), &plain(), START);
    hear(&mut heads, 0, 1, &[newest]).expect("genuine");
    let useless = [
        head(9, (BOOT, 1), &plain(), START),
        head(3, (BOOT, 6), &plain(), START),
        head(3, (BOOT - 1, 9), &plain(), START),
    ];
    assert_eq!(hear(&mut heads, 0, 1, &useless), Ok(Heard::default()));
    assert_eq!(crypto.checks(), 1);
    assert_eq!(heads.iter().count(), 2);
}

#[test]
fn inv12b_forged_heads_close_their_link_and_cost_their_alleged_author_nothing() {
    let (mut heads, _) = bot();
    for round in 0..50 {
        let mut forged = *head(3, (BOOT + 1000, round + 1), &plain(), START).as_bytes();
        forged[100] ^= 1;
        let forged = HeadMessage::Heads(vec![Told {
            step: 0,
            age: 0,
            head: RawHead(forged),
        }]);
        assert_eq!(
            heads.handle_message(now(0), LinkId(1), forged),
            Err(ForgedHead)
        );
    }
    assert_eq!(
        hear(&mut heads, 0, 2, &[head(3, (BOOT, 1), &plain(), START)]),
        Ok(Heard {
            new: 1,
            duplicates: 0
        })
    );
}

#[test]
fn an_author_that_never_stops_talking_is_heard_once_a_second() {
    let (mut heads, _) = bot();
    let mut taken = 0;
    for number in 0..1000 {
        let said = head(3, (BOOT, number + 1), &plain(), START);
        taken += hear(&mut heads, u64::from(number) * 10, 1, &[said])
            .expect("genuine")
            .new;
    }
    assert_eq!(taken, 5 + 9, "five at once and one in each second after");
}

#[test]
fn inv8_two_heads_of_one_version_prove_it_to_everybody_in_any_order() {
    let one = head(3, (BOOT, 4), &plain(), START);
    let other = head(
        3,
        (BOOT, 4),
        &HeadState {
            free_slots: 9,
            ..plain()
        },
        START,
    );
    let mut proofs = Vec::new();
    for [first, second] in [[one, other], [other, one]] {
        let (mut heads, _) = bot();
        hear(&mut heads, 0, 1, &[first]).expect("genuine");
        heads.handle_tick(now(50));
        drain(&mut heads);
        hear(&mut heads, 100, 1, &[second]).expect("genuine");
        let (said, events) = drain(&mut heads);
        let [
            (1, HeadMessage::Proof(shown)),
            (2, HeadMessage::Proof(proof)),
        ] = &said[..]
        else {
            panic!("{said:?}")
        };
        assert_eq!(proof, shown);
        let [HeadEvent::Equivocation { member, .. }] = &events[..] else {
            panic!("{events:?}")
        };
        assert_eq!(*member, id(3));
        proofs.push(proof.clone());
        // It is not said again, and what its author says in this life is not passed on.
        heads
            .handle_message(now(200), LinkId(2), HeadMessage::Proof(proof.clone()))
            .expect("a good proof");
        hear(
            &mut heads,
            90_000,
            1,
            &[head(3, (BOOT, 5), &plain(), START)],
        )
        .expect("genuine");
        heads.handle_tick(now(91_000));
        assert_eq!(
            drain(&mut heads),
            (vec![(1, HeadMessage::Proof(proof.clone()))], vec![]),
            "whoever passes it on is told"
        );
        assert_eq!(
            heads.get(&id(3)).map(|seen| seen.head.version().seq),
            Some(4)
        );
        let new_life = head(3, (BOOT + 90, 1), &plain(), START);
        assert_eq!(
            hear(&mut heads, 92_000, 1, &[new_life]),
            Ok(Heard {
                new: 1,
                duplicates: 0
            })
        );
    }
    assert_eq!(proofs[0], proofs[1]);
}

#[test]
fn a_proof_that_proves_nothing_closes_its_link_or_is_ignored() {
    let (mut heads, _) = bot();
    let raw = |head: Head| RawHead(*head.as_bytes());
    let [one, next] = [4, 5].map(|seq| raw(head(3, (BOOT, seq), &plain(), START)));
    let other = raw(head(4, (BOOT, 4), &plain(), START));
    for proof in [[one, one], [one, next], [one, other]] {
        assert_eq!(
            heads.handle_message(now(0), LinkId(1), HeadMessage::Proof(proof.into())),
            Ok(Heard::default())
        );
    }
    let mut forged = one;
    forged.0[60] ^= 1;
    let forged = heads.handle_message(now(0), LinkId(1), HeadMessage::Proof([one, forged].into()));
    assert_eq!(forged, Err(ForgedHead));
    assert_eq!(drain(&mut heads), (vec![], vec![]));
}

#[test]
fn nothing_is_said_before_the_start_is_written_down() {
    let mut heads = Heads::new(
        Arc::new(Counting::default()),
        &identity(0),
        community(),
        [1; 32],
        now(0),
        None,
    );
    heads.set_members(now(0), Epoch::default(), members(0..8));
    heads.handle_link_up(now(0), LinkId(1), id(1), false);
    heads.handle_tick(now(60_000));
    assert!(
        matches!(&drain(&mut heads).0[..], [(1, HeadMessage::Compare { .. })]),
        "nothing of itself"
    );
    assert_eq!(heads.wake_at(), None, "the host is not woken for it");
    heads.persisted(now(60_001), 1);
    assert!(matches!(&drain(&mut heads).0[..], [(1, HeadMessage::Heads(told))] if told.len() == 1));
}

#[test]
fn h13_a_bot_with_an_older_copy_of_its_records_is_told_so_by_its_neighbours() {
    let record = |boot: u64, seq: u32| {
        crate::storage::close(
            &id(0),
            Heads::RECORD,
            &[&boot.to_be_bytes()[..], &seq.to_be_bytes()].concat(),
        )
    };
    let known = record(BOOT - 100, 3);
    for (record, version, is_old) in [
        (Some(&known), (BOOT - 100, 3), false),
        (Some(&known), (BOOT - 200, 9), false),
        (Some(&known), (BOOT - 100, 4), false),
        (Some(&known), (BOOT - 100, 5), true),
        (Some(&known), (BOOT - 50, 1), true),
        (None, (BOOT - 100, 1), true),
    ] {
        let crypto = Arc::new(Counting::default());
        let mut heads = Heads::new(crypto, &identity(0), community(), [1; 32], now(0), record);
        heads.set_members(now(0), Epoch::of_list(members(0..8).iter()), members(0..8));
        heads.persisted(now(0), 1);
        heads.handle_link_up(now(0), LinkId(1), id(1), true);
        drain(&mut heads);
        let said = head(0, version, &plain(), START);
        let told = is_old.then(|| HeadEvent::OldRecords { head: said.into() });
        hear(&mut heads, 10, 1, &[said]).expect("genuine");
        assert_eq!(
            drain(&mut heads).1,
            told.into_iter().collect::<Vec<_>>(),
            "{version:?}"
        );
        hear(&mut heads, 20, 1, &[said]).expect("genuine");
        assert_eq!(drain(&mut heads).1, [], "once is enough");
    }
}

#[test]
fn h13_a_start_that_reached_nobody_hides_nothing() {
    let begin = |ms, record: Option<&Bytes>| {
        let crypto = Arc::new(Counting::default());
        let mut heads = Heads::new(crypto, &identity(0), community(), [1; 32], now(ms), record);
        heads.set_members(now(ms), Epoch::of_list(members(0..8).iter()), members(0..8));
        heads
    };
    let record = |heads: &mut Heads| {
        let written = core::iter::from_fn(|| heads.poll()).filter_map(|action| match action {
            HeadAction::Persist { value, .. } => Some(value),
            _ => None,
        });
        written.last().expect("it wrote something")
    };
    // Without records, and alone; then again.
    let alone = record(&mut begin(0, None));
    let mut heads = begin(60_000, Some(&alone));
    heads.handle_link_up(now(60_000), LinkId(1), id(1), true);
    let said = head(0, (BOOT - 100, 1), &plain(), START);
    hear(&mut heads, 60_010, 1, &[said]).expect("genuine");
    assert_eq!(
        drain(&mut heads).1,
        [HeadEvent::OldRecords { head: said.into() }]
    );
    // Once neighbours had time to tell, all is known.
    hear(&mut heads, 240_000, 1, &[said]).expect("genuine");
    let known = record(&mut heads);
    let mut heads = begin(300_000, Some(&known));
    heads.handle_link_up(now(300_000), LinkId(1), id(1), true);
    hear(&mut heads, 300_010, 1, &[said]).expect("genuine");
    assert_eq!(drain(&mut heads).1, []);
}

#[test]
fn h4_whoever_opens_a_link_is_told_what_it_said_last() {
    let (mut heads, _) = bot();
    let third = head(3, (BOOT, 7), &plain(), START);
    hear(&mut heads, 0, 1, &[third]).expect("genuine");
    drain(&mut heads);
    heads.handle_link_up(now(10), LinkId(3), id(3), false);
    let (said, _) = drain(&mut heads);
    let is_it = |told: &Told| told.head == RawHead(*third.as_bytes());
    assert!(
        said.iter().any(|(to, said)| *to == 3
            && matches!(said, HeadMessage::Heads(told) if told.iter().any(is_it)))
    );
}

#[test]
fn a_card_is_asked_for_once_and_given_to_those_who_asked_meanwhile() {
    let (mut heads, _) = bot();
    let card = Card {
        software: "heron".into(),
        ..Card::default()
    };
    let bytes = card.to_bytes().expect("short");
    let state = HeadState {
        card: CardHash::of(&bytes),
        ..plain()
    };
    hear(&mut heads, 0, 1, &[head(3, (BOOT, 1), &state, START)]).expect("genuine");
    let question = HeadMessage::AskCards(vec![state.card]);
    assert_eq!(drain(&mut heads).0, [(1, question.clone())]);
    heads
        .handle_message(now(100), LinkId(2), question.clone())
        .expect("a question");
    heads.handle_tick(now(100));
    drain(&mut heads);
    heads
        .handle_message(now(300), LinkId(1), HeadMessage::Card(bytes.clone()))
        .expect("a card");
    assert_eq!(
        drain(&mut heads),
        (
            vec![(2, HeadMessage::Card(bytes.clone()))],
            vec![HeadEvent::Card { member: id(3) }]
        )
    );
    assert_eq!(heads.card(&id(3)), Some(card));
    // Others that nobody wants are dropped.
    heads
        .handle_message(
            now(300),
            LinkId(1),
            HeadMessage::Card(Bytes::from_static(b"spam")),
        )
        .expect("no harm");
    assert_eq!(drain(&mut heads), (vec![], vec![]));
    // A card is large and its name is short: whoever names it again and again gets it once.
    let question = HeadMessage::AskCards(vec![state.card; MAX_ASKED]);
    heads
        .handle_message(now(300), LinkId(2), question)
        .expect("a question");
    assert_eq!(drain(&mut heads).0, [(2, HeadMessage::Card(bytes))]);
}

#[test]
fn a_neighbour_that_does_not_answer_is_followed_by_another() {
    let (mut heads, _) = bot();
    let state = HeadState {
        card: CardHash([7; 16]),
        ..plain()
    };
    hear(&mut heads, 0, 1, &[head(3, (BOOT, 1), &state, START)]).expect("genuine");
    let mut asked = Vec::new();
    for second in 0..2_000 {
        heads.handle_tick(now(second * 1000));
        let said = drain(&mut heads).0.into_iter();
        asked.extend(
            said.filter(|(_, said)| matches!(said, HeadMessage::AskCards(_)))
                .map(|(to, _)| (second, to)),
        );
    }
    assert_eq!(
        asked,
        [
            (0, 1),
            (2, 2),
            (6, 1),
            (14, 2),
            (30, 1),
            (62, 2),
            (126, 1),
            (254, 2)
        ]
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    /// INV1, INV3, INV4, INV7: in whatever order, however often and over however many steps HEADs come, the same ones stay, and
    /// none that was not checked.
    #[test]
    fn the_newest_stay_in_any_order(
        said in prop::collection::vec((1_usize..8, 0_u64..3, 1_u32..4), 1..12),
        order in prop::collection::vec((any::<prop::sample::Index>(), 1_u64..3, 0_u8..20), 0..40),
    ) {
        let heads: Vec<Head> = said.iter().map(|(bot, boot, seq)| head(*bot, (BOOT + boot, *seq), &plain(), START)).collect();
        let tables: Vec<_> = [false, true].map(|is_shuffled| {
            let (mut machine, crypto) = bot();
            let mut ms = 0;
            let mut taken = 0;
            let shuffled = order.iter().map(|(which, link, step)| (which.get(&heads), *link, *step));
            let mut all: Vec<_> = heads.iter().map(|head| (head, 1, 0)).collect();
            if is_shuffled {
                // So the last one is another one, too.
                all.reverse();
            }
            for (head, link, step) in shuffled.filter(|_| is_shuffled).chain(all) {
                ms += 5_000;
                let message = HeadMessage::Heads(vec![Told { step, ..told(head) }]);
                taken += machine.handle_message(now(ms), LinkId(link), message).expect("genuine").new;
            }
            assert_eq!(crypto.checks(), taken as u64);
            let others = machine.iter().filter(|seen| seen.head.origin() != id(0));
            others.map(|seen| *seen.head.as_bytes()).collect::<Vec<_>>()
        }).into();
        prop_assert_eq!(&tables[0], &tables[1]);
    }

    /// INV11, INV12: whatever a neighbour says, what it gets for it is bounded, and so is what is kept.
    #[test]
    fn no_message_is_answered_with_much_more(messages in prop::collection::vec(messages::any_message(), 1..40)) {
        let mut village = Village::new(200, 1);
        village.link(1, 0);
        village.run(Duration::from_secs(5));
        let (mut heads, _) = (village.bots[0].heads.take().expect("it runs"), ());
        heads.handle_link_up(village.clock(0), LinkId(77), id(2), false);
        drain(&mut heads);
        for message in messages {
            let mut bytes = bytes::BytesMut::new();
            message.encode(&mut bytes);
            let asked = bytes.split().len();
            let _ = heads.handle_message(village.clock(0), LinkId(77), message);
            for (_, said) in drain(&mut heads).0 {
                said.encode(&mut bytes);
            }
            prop_assert!(bytes.len() <= 64 * asked + 40_000, "{} bytes for {asked}", bytes.len());
        }
    }
}
