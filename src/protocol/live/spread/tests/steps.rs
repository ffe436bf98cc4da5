//! One machine, and whole lists of what it asks.

use alloc::vec;

use super::*;

const ANN: LinkId = LinkId(1);
const BOB: LinkId = LinkId(2);
const EVE: LinkId = LinkId(3);
const ROUND_TRIP: Duration = Duration::from_millis(40);

/// What is said, and who keeps things back.
fn actions(spread: &mut Spread) -> Vec<SpreadAction> {
    let all = core::iter::from_fn(|| spread.poll());
    all.filter(|action| {
        !matches!(
            action,
            SpreadAction::Eager { .. } | SpreadAction::Compared { .. }
        )
    })
    .collect()
}

/// Links that became eager or lazy, and which.
fn turned(spread: &mut Spread) -> Vec<(LinkId, bool)> {
    let turned = |action| {
        if let SpreadAction::Eager { link, is_eager } = action {
            Some((link, is_eager))
        } else {
            None
        }
    };
    core::iter::from_fn(|| spread.poll())
        .filter_map(turned)
        .collect()
}

fn pass(link: LinkId, number: u64) -> SpreadAction {
    SpreadAction::Pass {
        link,
        bytes: live(number).1,
    }
}

fn send(link: LinkId, message: SpreadMessage) -> SpreadAction {
    SpreadAction::Send { link, message }
}

fn have(numbers: &[u64]) -> SpreadMessage {
    SpreadMessage::Told {
        names: numbers.iter().copied().map(name).collect(),
    }
}

fn graft(turn: u32, numbers: &[u64]) -> SpreadMessage {
    SpreadMessage::Graft {
        turn: Turn(turn),
        names: numbers.iter().copied().map(name).collect(),
    }
}

fn accept(spread: &mut Spread, at: u64, from: Option<LinkId>, number: u64) {
    let (name, bytes) = live(number);
    spread.accept(ms(at), from, name, &bytes);
}

/// Linked with these, who know all messages.
fn linked(links: &[LinkId]) -> Spread {
    let mut spread = Spread::default();
    for link in links {
        spread.handle_link_up(ms(0), *link, ROUND_TRIP);
        assert_eq!(actions(&mut spread), [send(*link, have(&[]))]);
        spread.handle_message(ms(0), *link, have(&[]));
    }
    spread
}

/// The same, and these links are lazy.
fn lazy(links: &[LinkId], lazy: &[LinkId]) -> Spread {
    let mut spread = linked(links);
    for link in lazy {
        spread.handle_message(
            ms(0),
            *link,
            SpreadMessage::Prune {
                turn: Turn(1),
                twice: None,
            },
        );
    }
    assert_eq!(actions(&mut spread), []);
    spread
}

#[test]
fn a_new_message_goes_to_all_but_the_one_it_came_from() {
    let mut spread = linked(&[ANN, BOB, EVE]);
    accept(&mut spread, 1, Some(ANN), 7);
    assert_eq!(actions(&mut spread), [pass(BOB, 7), pass(EVE, 7)]);
    assert_eq!(
        spread.wake_at(),
        Some(ms(180_001)),
        "nobody is to be told of it"
    );
}

#[test]
fn a_second_copy_makes_the_link_lazy_once() {
    let mut spread = linked(&[ANN, BOB]);
    spread.note_duplicate(ms(1), BOB, name(2));
    assert_eq!(
        actions(&mut spread),
        [],
        "its author said something else here"
    );
    accept(&mut spread, 1, Some(ANN), 3);
    spread.note_duplicate(ms(1), BOB, name(3));
    spread.note_duplicate(ms(1), BOB, name(3));
    let prune = SpreadMessage::Prune {
        turn: Turn(1),
        twice: Some(name(3)),
    };
    assert_eq!(actions(&mut spread), [pass(BOB, 3), send(BOB, prune)]);
    assert!(spread.is_eager(ANN) && !spread.is_eager(BOB));
    accept(&mut spread, 2, Some(ANN), 7);
    assert_eq!(actions(&mut spread), [send(BOB, have(&[7]))]);
}

#[test]
fn names_of_a_burst_go_together() {
    let mut spread = lazy(&[BOB], &[BOB]);
    accept(&mut spread, 10, None, 1);
    assert_eq!(actions(&mut spread), [send(BOB, have(&[1]))]);
    accept(&mut spread, 11, None, 2);
    accept(&mut spread, 13, None, 3);
    assert_eq!(
        (actions(&mut spread), spread.wake_at()),
        (vec![], Some(ms(60)))
    );
    spread.handle_tick(ms(60));
    assert_eq!(actions(&mut spread), [send(BOB, have(&[2, 3]))]);
    assert_eq!(
        spread.wake_at(),
        Some(ms(180_010)),
        "they are forgotten then"
    );
}

#[test]
fn who_told_of_a_message_is_neither_told_nor_sent_it() {
    let mut spread = lazy(&[ANN, BOB, EVE], &[BOB]);
    spread.handle_message(ms(1), BOB, have(&[7]));
    spread.handle_message(ms(1), EVE, have(&[7]));
    accept(&mut spread, 2, Some(ANN), 7);
    assert_eq!(actions(&mut spread), []);
}

#[test]
fn s9_who_forgot_what_it_heard_asks_for_nothing_from_before() {
    let mut spread = linked(&[ANN]);
    spread.handle_message(ms(1), ANN, have(&[7]));
    spread.forget_past(ms(2));
    spread.handle_message(ms(3), ANN, have(&[8]));
    spread.handle_tick(ms(9_000));
    assert_eq!(actions(&mut spread), []);
    // Later it is of now, and comes soon.
    spread.handle_message(ms(11_000), ANN, have(&[9]));
    spread.handle_tick(ms(11_200));
    assert_eq!(actions(&mut spread), [send(ANN, graft(0, &[9]))]);
}

#[test]
fn a_message_that_does_not_come_is_asked_for_on_the_link_that_told_it_then_on_others() {
    let mut spread = lazy(&[ANN, BOB, EVE], &[BOB, EVE]);
    spread.handle_message(ms(100), BOB, have(&[7]));
    spread.handle_message(ms(101), EVE, have(&[7]));
    // Three round trips of 40 ms and four deviations of 20.
    assert_eq!(
        (actions(&mut spread), spread.wake_at()),
        (vec![], Some(ms(300)))
    );
    spread.handle_tick(ms(300));
    assert_eq!(actions(&mut spread), [send(BOB, graft(2, &[7]))]);
    assert!(spread.is_eager(BOB));
    spread.handle_tick(ms(500));
    assert_eq!(actions(&mut spread), [send(EVE, graft(2, &[7]))]);
    spread.handle_tick(ms(700));
    assert_eq!(
        (actions(&mut spread), spread.wake_at()),
        (vec![], None),
        "nobody else has it"
    );
}

#[test]
fn what_was_asked_for_comes_once() {
    let mut spread = lazy(&[BOB], &[BOB]);
    accept(&mut spread, 1, None, 7);
    assert_eq!(actions(&mut spread), [send(BOB, have(&[7]))]);
    spread.handle_message(ms(2), BOB, graft(2, &[7, 8]));
    spread.handle_message(ms(3), BOB, graft(2, &[7]));
    assert_eq!(actions(&mut spread), [pass(BOB, 7)]);
    assert!(spread.is_eager(BOB));
}

#[test]
fn a_link_that_opens_is_told_what_is_served() {
    let mut spread = linked(&[ANN]);
    (1..=3).for_each(|number| accept(&mut spread, number * 1_000, Some(ANN), number));
    accept(&mut spread, 122_000, Some(ANN), 4);
    spread.handle_link_up(ms(122_000), BOB, ROUND_TRIP);
    assert_eq!(actions(&mut spread), [send(BOB, have(&[3, 4]))]);

    (5..700).for_each(|number| accept(&mut spread, 123_000, Some(ANN), number));
    actions(&mut spread);
    spread.handle_link_up(ms(123_000), EVE, ROUND_TRIP);
    let newest: Vec<u64> = (188..700).collect();
    let told: Vec<SpreadAction> = newest
        .chunks(64)
        .map(|some| send(EVE, have(some)))
        .collect();
    assert_eq!(actions(&mut spread), told);
}

#[test]
fn what_is_ignored_is_neither_asked_for_nor_told() {
    let mut spread = lazy(&[ANN, BOB], &[ANN, BOB]);
    spread.handle_message(ms(1), ANN, have(&[7]));
    spread.ignore(ms(2), name(7));
    spread.handle_message(ms(3), BOB, have(&[7]));
    spread.handle_tick(ms(5_000));
    spread.handle_link_up(ms(5_000), EVE, ROUND_TRIP);
    assert_eq!(actions(&mut spread), [send(EVE, have(&[]))]);
    assert_eq!(spread.missed(), 0);
}

#[test]
fn what_nobody_gives_is_counted() {
    let mut spread = lazy(&[ANN, BOB], &[ANN, BOB]);
    spread.handle_message(ms(1), ANN, have(&[7, 8]));
    (1..10).for_each(|second| spread.handle_tick(ms(second * 1_000)));
    assert_eq!(actions(&mut spread), [send(ANN, graft(2, &[7, 8]))]);
    assert_eq!(spread.missed(), 2);
}

#[test]
fn a_peer_that_knows_only_live_messages_gets_them_all() {
    let mut spread = linked(&[ANN]);
    spread.handle_link_up(ms(0), BOB, ROUND_TRIP);
    accept(&mut spread, 1, Some(ANN), 3);
    spread.note_duplicate(ms(1), BOB, name(3));
    actions(&mut spread);
    accept(&mut spread, 2, Some(ANN), 7);
    assert_eq!(actions(&mut spread), [pass(BOB, 7)]);
}

#[test]
fn every_change_from_eager_to_lazy_and_back_is_told_once_whoever_made_it() {
    let mut spread = linked(&[ANN, BOB]);
    spread.set_eager(ms(1), BOB, false);
    spread.set_eager(ms(1), BOB, false);
    assert_eq!(turned(&mut spread), [(BOB, false)]);
    spread.handle_message(
        ms(2),
        BOB,
        SpreadMessage::Prune {
            turn: Turn(9),
            twice: None,
        },
    );
    assert_eq!(turned(&mut spread), []);
    spread.handle_message(ms(3), BOB, graft(10, &[]));
    spread.handle_message(ms(3), BOB, graft(11, &[]));
    assert_eq!(turned(&mut spread), [(BOB, true)]);
    for at in [4, 5] {
        accept(&mut spread, at, Some(ANN), at);
        spread.note_duplicate(ms(at), BOB, name(at));
    }
    assert_eq!(turned(&mut spread), [(BOB, false)]);
}

#[test]
fn heads_make_links_eager_and_lazy_like_messages_do() {
    let mut spread = lazy(&[ANN, BOB], &[BOB]);
    spread.set_eager(ms(1), BOB, true);
    spread.set_eager(ms(1), ANN, true);
    assert_eq!(actions(&mut spread), [send(BOB, graft(2, &[]))]);
}

#[test]
fn inv12_one_question_brings_little_more_than_64_kib() {
    let mut spread = lazy(&[BOB], &[BOB]);
    let big = Bytes::from(vec![0; 30 * 1024]);
    for number in 0..10 {
        spread.accept(ms(number * 5), None, name(number), &big);
    }
    actions(&mut spread);
    let all: Vec<u64> = (0..10).collect();
    spread.handle_message(ms(60), BOB, graft(2, &all));
    let sent = SpreadAction::Pass {
        link: BOB,
        bytes: big,
    };
    assert_eq!(
        actions(&mut spread),
        [
            sent.clone(),
            sent.clone(),
            sent,
            send(BOB, have(&[3, 4, 5, 6, 7, 8, 9]))
        ]
    );
}

#[test]
fn inv11_a_flood_of_names_is_forgotten() {
    let mut spread = lazy(&[ANN, BOB], &[BOB]);
    for at in 0..10_000 {
        let numbers: Vec<u64> = (at * 64..at * 64 + 64).collect();
        spread.handle_message(ms(at), BOB, have(&numbers));
        spread.handle_tick(ms(at));
        assert!(spread.wanted.len() <= 512);
    }
    let questions = actions(&mut spread).len();
    assert!(questions <= 200, "{questions}: at most 20 a second");
    spread.handle_tick(ms(20_000));
    spread.handle_tick(ms(30_000));
    assert_eq!((spread.wanted.len(), spread.wake_at()), (0, None));
}

#[test]
fn inv11_a_flood_of_messages_is_forgotten() {
    let mut spread = linked(&[ANN, BOB]);
    let big = Bytes::from(vec![0; 60 * 1024]);
    for number in 0..20_000 {
        spread.accept(ms(number), Some(ANN), name(number), &big);
        actions(&mut spread);
        assert!(
            spread.recent.len() <= 8_192 && spread.recent.bytes() <= recent::MAX_BYTES + big.len()
        );
    }
    spread.handle_tick(ms(140_000));
    spread.handle_tick(ms(270_000));
    assert_eq!(
        (spread.recent.len(), spread.recent.bytes(), spread.wake_at()),
        (0, 0, None)
    );
}

#[test]
fn a_peer_that_keeps_messages_back_is_found_out_and_one_that_was_only_late_is_not() {
    let mut spread = linked(&[ANN, BOB]);
    let mut ask_and_refuse = |number: u64, is_late: bool| {
        let at = number * 10_000;
        // Ann tells of a message that does not come from Bob.
        spread.handle_message(ms(at), ANN, have(&[number]));
        spread.handle_tick(ms(at + 5_000));
        accept(&mut spread, at + 5_100, Some(ANN), number);
        if is_late {
            spread.note_duplicate(ms(at + 5_150), BOB, name(number));
        }
        let twice = Some(name(number));
        let turn = Turn(100 * u32::try_from(number).unwrap());
        spread.handle_message(ms(at + 5_200), BOB, SpreadMessage::Prune { turn, twice });
        spread.handle_message(ms(at + 5_300), BOB, graft(turn.0 + 50, &[]));
        actions(&mut spread)
            .into_iter()
            .find_map(|action| match action {
                SpreadAction::Unreliable { link: BOB, times } => Some(times),
                _ => None,
            })
    };
    let late: Vec<Option<u8>> = (1..10).map(|number| ask_and_refuse(number, true)).collect();
    assert_eq!(late, [None; 9]);
    let kept_back: Vec<Option<u8>> = (10..14)
        .map(|number| ask_and_refuse(number, false))
        .collect();
    assert_eq!(kept_back, [1, 2, 3, 4].map(Some));
}

#[test]
fn who_sent_what_was_not_taken_at_first_kept_nothing_back() {
    let mut spread = linked(&[ANN, BOB]);
    for number in 1..10 {
        let at = number * 10_000;
        spread.note_untimely(ms(at), BOB);
        spread.handle_message(ms(at), ANN, have(&[number]));
        spread.handle_tick(ms(at + 5_000));
        accept(&mut spread, at + 5_100, Some(ANN), number);
        let turn = 100 * u32::try_from(number).unwrap();
        let twice = Some(name(number));
        spread.handle_message(
            ms(at + 5_200),
            BOB,
            SpreadMessage::Prune {
                turn: Turn(turn),
                twice,
            },
        );
        spread.handle_message(ms(at + 5_300), BOB, graft(turn + 50, &[]));
        assert!(
            !actions(&mut spread)
                .iter()
                .any(|action| matches!(action, SpreadAction::Unreliable { .. }))
        );
    }
}

#[test]
fn a_refused_message_is_named_only_where_it_was_sent_as_well() {
    let mut spread = linked(&[ANN, BOB]);
    accept(&mut spread, 1, Some(ANN), 7);
    spread.note_duplicate(ms(2), BOB, name(7));
    let prune = |twice| {
        send(
            BOB,
            SpreadMessage::Prune {
                turn: Turn(1),
                twice,
            },
        )
    };
    assert_eq!(actions(&mut spread), [pass(BOB, 7), prune(Some(name(7)))]);

    let mut spread = lazy(&[ANN, BOB], &[BOB]);
    accept(&mut spread, 1, Some(ANN), 7);
    spread.handle_message(ms(1), BOB, graft(2, &[]));
    spread.note_duplicate(ms(2), BOB, name(7));
    assert!(actions(&mut spread).contains(&send(
        BOB,
        SpreadMessage::Prune {
            turn: Turn(3),
            twice: None
        }
    )));
}

#[test]
fn nobody_is_accused_of_keeping_back_what_was_ignored() {
    let mut bob = linked(&[ANN]);
    bob.ignore(ms(1), name(7));
    bob.note_duplicate(ms(2), ANN, name(7));
    assert_eq!(
        actions(&mut bob),
        [send(
            ANN,
            SpreadMessage::Prune {
                turn: Turn(1),
                twice: None
            }
        )]
    );
}

#[test]
fn a_new_link_that_brings_what_no_other_told_of_shows_that_the_others_lack_it() {
    let informs = |opened_at: u64, told_by: &[LinkId], from: LinkId| {
        let mut spread = linked(&[ANN, BOB]);
        spread.handle_link_up(ms(opened_at), EVE, Duration::from_millis(100));
        for link in told_by {
            spread.handle_message(ms(60_000), *link, have(&[7]));
        }
        spread.handle_tick(ms(65_000));
        accept(&mut spread, 65_100, Some(from), 7);
        actions(&mut spread).contains(&SpreadAction::Informed { link: told_by[0] })
    };
    assert!(informs(59_900, &[EVE], EVE));
    assert!(
        !informs(59_900, &[EVE, BOB], EVE),
        "a neighbour has it, too"
    );
    assert!(!informs(59_900, &[EVE], ANN), "a neighbour was only slow");
    assert!(!informs(59_900, &[ANN], ANN), "an old link");
    assert!(!informs(10_000, &[EVE], EVE));
}

#[test]
fn a_new_link_is_to_stay_until_the_named_messages_came() {
    let mut spread = linked(&[ANN]);
    accept(&mut spread, 1, None, 7);
    actions(&mut spread);
    spread.handle_message(ms(2), ANN, have(&[7]));
    assert_eq!(
        spread.poll(),
        Some(SpreadAction::Compared {
            link: ANN,
            has_news: false
        })
    );
    spread.handle_message(ms(3), ANN, have(&[8]));
    assert_eq!(
        spread.poll(),
        Some(SpreadAction::Compared {
            link: ANN,
            has_news: true
        })
    );
    spread.handle_message(ms(10_001), ANN, have(&[9]));
    assert_eq!(spread.poll(), None, "an old link");
}
