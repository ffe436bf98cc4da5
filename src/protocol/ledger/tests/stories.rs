//! What honest owners live through, and how each of it ends.

use super::world::LedgerWorld;
use super::*;

fn village(founders: usize, bots: usize) -> LedgerWorld {
    let mut world = LedgerWorld::new(rules(Preset::Bft), founders, bots, 1);
    world.relink();
    world.run(U);
    world
}

fn is_in(bot: usize) -> impl Fn(&mut LedgerWorld) -> bool {
    move |world| world.all(|state| state.get(&id(bot)).is_some())
}

fn votes(bot: usize) -> impl Fn(&mut LedgerWorld) -> bool {
    move |world| world.all(|state| state.is_voter(&id(bot)))
}

#[test]
fn what_enough_say_yes_to_is_decided_at_once() {
    let mut world = village(7, 8);
    world.everybody_says(Vote::Yes);
    world.admit(0, 7);
    assert!(world.until(U, is_in(7)), "within minutes");
    assert!(!votes(7)(&mut world));
    // It lives with them for a week, and votes a day later by itself.
    assert!(!world.until(WEEK - DAY, votes(7)) && world.until(3 * DAY, votes(7)));
    assert!(world.until(DAY, |world| (0..8).all(|bot| world.ledger(bot).is_sure())));
}

#[test]
fn a_founder_lets_a_dozen_friends_in_on_one_evening() {
    let mut world = village(1, 13);
    for friend in 1..13 {
        world.admit(0, friend);
        world.run(super::world::STEP);
        assert!(is_in(friend)(&mut world), "friend {friend} waits");
    }
}

#[test]
fn every_decision_is_explained_and_proved_to_anybody() {
    let mut world = village(4, 5);
    let asked = world.admit(0, 4);
    world.run(super::world::STEP);
    for bot in [1, 2] {
        world.vote(bot, &asked, Vote::Yes).expect("it is open");
        world.attend(bot);
    }
    assert!(world.until(U, is_in(4)));
    world.ask(1, Ask::Remove(id(4)));
    assert!(world.until(2 * WEEK, |world| world.chain.len() == 2));
    for bot in [0, 3] {
        // The others know as well, and after a restart.
        world.stop(bot);
        world.start(bot);
        let (proof, explanation) = world.ledger(bot).explain(&asked).expect("it took part");
        let told = alloc::format!("{explanation}");
        let expected = "is a member since height 1: 3 of 4 voters said yes, 0 no, 0 neither. 3 yes decide at once.";
        assert!(told.ends_with(expected), "{told}");
        let bytes = Bytes::from(proof.to_bytes());
        assert_eq!(Proof::from_bytes(&bytes).as_ref(), Ok(&proof));
        let genesis = found(rules(Preset::Bft), 4);
        assert_eq!(
            proof.verify_from_genesis(&genesis, [], &InsecureCrypto),
            Ok(explanation)
        );
        let other = found(rules(Preset::Majority), 4);
        assert_eq!(
            proof.verify_from_genesis(&other, [], &InsecureCrypto),
            Err(ProofError::OtherCommunity)
        );
        for at in (0..bytes.len()).step_by(7) {
            let mut altered = bytes.to_vec();
            altered[at] ^= 1 << (at % 8);
            let read = Proof::from_bytes(&altered.into());
            let is_taken = read.is_ok_and(|proof| {
                proof
                    .verify_from_genesis(&genesis, [], &InsecureCrypto)
                    .is_ok()
            });
            assert!(!is_taken, "byte {at} of {}", bytes.len());
        }
    }
}

#[test]
fn proposal_without_quorum_is_decided_after_voting_period() {
    let mut world = village(4, 5);
    let asked = world.admit(0, 4);
    world.run(DAY);
    assert!(world.vote(1, &asked, Vote::Yes).is_ok());
    world.attend(1);
    assert!(!world.until(WEEK - 2 * DAY, |world| !world.chain.is_empty()));
    assert!(world.until(3 * DAY, |world| !world.chain.is_empty()));
    // Two of four said yes, and the others' bots that they are there.
    assert!(!is_in(4)(&mut world) && world.all(|state| state.voters().len() == 4));
}

#[test]
fn one_founder_decides_alone_until_two_others_can_vote() {
    let mut world = village(1, 4);
    world.everybody_says(Vote::Yes);
    for newcomer in [1, 2] {
        world.admit(0, newcomer);
        assert!(world.until(U, is_in(newcomer)));
        world.run(WEEK + 3 * DAY);
    }
    assert!(world.until(WEEK, |world| world.all(|state| state.voters().len() == 3)));
    world.admit(2, 3);
    assert!(world.until(U, is_in(3)));
}

#[test]
fn a_lost_key_is_replaced_by_a_newcomer() {
    let mut world = village(4, 5);
    world.everybody_says(Vote::Yes);
    // The owner of bot 3 has lost its key, and comes again with another one.
    world.stop(3);
    world.admit(0, 4);
    assert!(world.until(U, is_in(4)));
    world.ask(1, Ask::Remove(id(3)));
    assert!(world.until(U, |world| world.all(|state| state.get(&id(3)).is_none())));
    assert!(world.until(2 * WEEK, votes(4)));
}

#[test]
fn a_bot_without_its_records_counts_again_after_a_day_or_two() {
    let mut world = village(4, 4);
    world.everybody_says(Vote::Yes);
    world.stop(2);
    world.begin(2, Journal::Lost);
    world.relink();
    assert!(world.until(3 * DAY, |world| world.ledger(2).is_sure()));
    assert!(world.all(|state| state.voters().len() == 4));
}

#[test]
fn an_older_copy_of_the_records_expels_nobody() {
    let mut world = village(4, 5);
    world.back_up(2);
    world.everybody_says(Vote::Yes);
    world.admit(0, 4);
    assert!(world.until(U, is_in(4)));
    world.bring_back(2);
    let asked = world.propose(2, Ask::Remove(id(4)));
    world.attend(2);
    world.run(U);
    assert!(
        asked.is_err()
            || world.until(2 * DAY, |world| world
                .all(|state| state.get(&id(4)).is_none()))
    );
    assert!(world.until(3 * DAY, |world| world.ledger(2).is_sure()));
    let told = world.bots.iter().flat_map(|bot| &bot.events);
    assert!(
        !told
            .into_iter()
            .any(|event| matches!(event, LedgerEvent::Contradicted(_)))
    );
    assert!(world.all(|state| state.voters().len() == 4));
}

#[test]
fn what_is_asked_right_after_an_older_copy_came_back_is_heard() {
    for after in [1, 20, 999] {
        let mut world = village(4, 4);
        world.back_up(2);
        let before = world.ask(2, Ask::Remove(id(3)));
        world.run(0);
        world.now += after;
        // It does not know yet what it asked.
        world.stop(2);
        world.bring_back(2);
        let asked = world.ask(2, Ask::Remove(id(1)));
        world.run(U);
        for bot in 0..4 {
            let open: Vec<StatementId> = world
                .ledger(bot)
                .questions()
                .iter()
                .map(|question| question.id)
                .collect();
            assert_eq!(
                open,
                [asked],
                "{before:?} is over at bot {bot}, {after} ms later"
            );
        }
    }
}

#[test]
fn who_was_removed_while_off_may_come_again() {
    let mut world = village(5, 5);
    world.everybody_says(Vote::Yes);
    world.stop(4);
    world.ask(0, Ask::Remove(id(4)));
    assert!(world.until(U, |world| world.all(|state| state.get(&id(4)).is_none())));
    world.start(4);
    assert!(
        world.until(U, |world| world.ledger(4).state().get(&id(4)).is_none()),
        "it learns it"
    );
    world.admit(1, 4);
    assert!(world.until(U, is_in(4)) && world.until(2 * WEEK, votes(4)));
}

#[test]
fn a_clock_that_is_ahead_stops_nothing() {
    let mut world = village(4, 5);
    world.everybody_says(Vote::Yes);
    world.bots[1].skew = 400 * 24 * 3_600_000;
    world.admit(1, 4);
    assert!(world.until(DAY, is_in(4)));
    world.bots[1].skew = 0;
    world.ask(1, Ask::Remove(id(4)));
    assert!(world.until(DAY, |world| world.all(|state| state.get(&id(4)).is_none())));
}

/// One of four is gone for good, and another one loses its records; whether the others can let
/// somebody in.
fn goes_on_without_two(weakness: Weakness) -> bool {
    let mut world = village(4, 5);
    world.weakness = weakness;
    world.everybody_says(Vote::Yes);
    world.stop(0);
    world.stop(1);
    world.begin(1, Journal::Lost);
    world.relink();
    world.run(3 * DAY);
    world.admit(2, 4);
    world.until(3 * DAY, is_in(4))
}

#[test]
fn one_of_four_is_gone_and_another_one_lost_its_records() {
    assert!(goes_on_without_two(Weakness::Nothing));
    assert!(
        !goes_on_without_two(Weakness::NoTwoDays),
        "without the two days they wait for ever"
    );
}

/// Two and two of four are apart for five weeks; how long they take to decide once they are
/// together.
fn decides_after_a_partition(weakness: Weakness) -> u64 {
    let mut world = village(4, 5);
    world.weakness = weakness;
    (0..4).for_each(|bot| world.ledger(bot).weakness = weakness);
    world.admit(0, 4);
    world.run(U);
    (2..4).for_each(|bot| world.bots[bot].group = 1);
    world.relink();
    world.run(5 * WEEK);
    assert!(world.chain.is_empty(), "neither side decides");
    world.bots.iter_mut().for_each(|bot| bot.group = 0);
    world.relink();
    // One of them is gone by now, perhaps the one whose turn it is.
    let view = world.ledger(0).view().0;
    let leader = world.newest.leader(view).expect("somebody is");
    world.stop((0..4).find(|bot| id(*bot) == leader).expect("a founder"));
    let together = world.now;
    assert!(world.until(4 * WEEK, |world| !world.chain.is_empty()));
    world.now - together
}

#[test]
fn inv31_views_do_not_grow_where_nobody_can_decide() {
    assert!(decides_after_a_partition(Weakness::Nothing) < 2 * U);
    assert!(decides_after_a_partition(Weakness::ViewsRunAlone) > DAY);
}

/// Two clocks stand still while the members vote.
#[test]
fn clocks_that_stand_still_delay_and_do_not_stop() {
    let mut world = village(4, 5);
    world.admit(1, 4);
    let stopped = world.clock(2);
    for _ in 0..8 * 24 {
        world.run(U);
        for bot in [2, 3] {
            world.bots[bot].skew =
                stopped.0 as i64 - (world.clock(bot).0 as i64 - world.bots[bot].skew);
        }
    }
    assert!(world.chain.is_empty(), "for two of them no week has passed");
    (2..4).for_each(|bot| world.bots[bot].skew = 0);
    assert!(world.until(2 * DAY, |world| !world.chain.is_empty()));
}
