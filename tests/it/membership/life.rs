//! Members of a town: votes, removals, leaving, silence, records.

use interbot::crypto::RustCrypto;
use interbot::node::DialError;
use interbot::protocol::ledger::{Ask, Change, Journal, Proof, Standing, Vote};
use interbot::{CloseCode, CloseReason, Config, Event, LedgerEvent};

use crate::membership::{Town, id};

const ROUND: u64 = 400;

fn remove(town: &mut Town, at: usize, subject: usize) {
    town.do_at(at, |node, now| {
        node.propose(now, Ask::Remove(id(subject)), &b"spam"[..])
    })
    .expect("a member asks");
}

#[test]
fn removed_member_is_disconnected_and_ignored() {
    let mut town = Town::found(5);
    town.everybody_says(Vote::Yes);
    town.bots[4].habit = Some(Vote::No);
    remove(&mut town, 1, 4);
    assert!(
        town.run_until(5, |town| !town.is_member(0, 4)),
        "four of five decide at once"
    );
    town.run(5);
    assert!(town.node(0).links().all(|link| link.peer != Some(id(4))));
    assert_eq!(town.node(4).links().count(), 0);
    let reason = |event: &Event| {
        matches!(
            event,
            Event::LinkDown {
                reason: CloseReason::Local(CloseCode::UnknownMember)
                    | CloseReason::Peer {
                        code: CloseCode::UnknownMember,
                        ..
                    },
                ..
            }
        )
    };
    assert!(
        town.bots[4].events.iter().any(reason),
        "{:?}",
        town.bots[4].events.last()
    );
    let refused = town.do_at(0, |node, now| node.dial(now, id(4), "bot4.example:7000"));
    assert_eq!(refused, Err(DialError::NotAMember(id(4))));
    assert!(knows_that_it_is_out(&town, 4));
}

fn knows_that_it_is_out(town: &Town, who: usize) -> bool {
    let is_told = |event: &Event| match event {
        Event::Ledger(event) => {
            matches!(&**event, LedgerEvent::Height(header) if header.removed().any(|gone| *gone == id(who)))
        }
        _ => false,
    };
    town.bots[who].events.iter().any(is_told)
}

#[test]
fn a_removed_member_that_did_not_see_the_commits_is_told_before_its_links_close() {
    let mut town = Town::found(5);
    town.everybody_says(Vote::Yes);
    // Without its own Commit, what it hears of the others' is one short.
    town.bots[4].slow_disk = true;
    remove(&mut town, 1, 4);
    assert!(town.run_until(ROUND, |town| !town.is_member(0, 4)));
    assert_eq!((town.height(0), town.height(4)), (1, 1));
    assert_eq!(town.node(4).links().count(), 0);
}

#[test]
fn who_was_removed_while_it_was_off_learns_it_at_its_next_start() {
    let mut town = Town::found(5);
    town.everybody_says(Vote::Yes);
    town.crash(4);
    remove(&mut town, 1, 4);
    assert!(town.run_until(5, |town| !town.is_member(0, 4)));
    town.restart(4);
    town.dial(4, 0);
    assert!(town.run_until(60, |town| !town.is_member(4, 4)));
    assert!(knows_that_it_is_out(&town, 4));
    town.run(200);
    assert_eq!(
        town.node(4).links().count(),
        0,
        "it leaves the others alone"
    );
}

#[test]
fn who_was_away_reads_on_from_one_that_was_removed_and_is_back() {
    // Its peer is a member where it begins to read, or is not.
    for reads_the_removal in [false, true] {
        let mut town = Town::found(4);
        town.everybody_says(Vote::Yes);
        if !reads_the_removal {
            town.crash(3);
        }
        remove(&mut town, 0, 1);
        assert!(town.run_until(ROUND, |town| !town.is_member(0, 1) && !town.is_member(2, 1)));
        town.run(1);
        if reads_the_removal {
            town.crash(3);
        }
        let (line, wall) = (town.invite(0), town.wall());
        town.restart_with(1, Config::from_invitation(line, &b""[..], wall));
        assert!(town.run_until(ROUND, |town| town.is_member(0, 1)
            && town.node(1).join_state().is_none()));
        let height = town.height(1);
        town.crash(0);
        town.crash(2);
        town.restart(3);
        if reads_the_removal {
            town.dial(1, 3);
        } else {
            town.dial(3, 1);
        }
        assert!(town.run_until(60, |town| town.height(3) == height
            && town.node(3).links().count() == 1));
    }
}

#[test]
fn a_member_leaves_at_once() {
    let mut town = Town::found(5);
    remove(&mut town, 4, 4);
    assert!(town.run_until(10, |town| (0..5).all(|at| !town.is_member(at, 4))));
    assert_eq!(town.node(4).links().count(), 0);
}

#[test]
fn nothing_is_said_before_it_is_durable_and_what_was_said_stays() {
    let mut town = Town::found(4);
    town.everybody_says(Vote::Yes);
    town.amend(0, 2);
    assert!(town.run_until(5, |town| town.height(3) == 1));
    town.bots.iter_mut().for_each(|bot| bot.habit = None);
    town.amend(0, 3);
    let question = town.questions(3)[0];
    town.bots[3].slow_disk = true;
    town.do_at(3, |node, now| node.vote(now, question, Vote::No))
        .expect("a member votes");
    let is_counted = |town: &mut Town| town.voted(3, question, Vote::No);
    town.run(5);
    assert!(!is_counted(&mut town), "the disk has not said so");
    town.crash(3);
    town.bots[3].slow_disk = false;
    town.restart(3);
    town.dial(3, 0);
    town.run(5);
    // What was not durable was never said; the owner is asked again.
    let answer = |town: &mut Town| {
        town.node(3)
            .ledger()
            .map(|ledger| ledger.questions()[0].answer)
    };
    assert_eq!(answer(&mut town), Some(None));
    town.do_at(3, |node, now| node.vote(now, question, Vote::No))
        .expect("a member votes");
    town.run(5);
    assert!(is_counted(&mut town));
    town.crash(3);
    town.restart(3);
    town.dial(3, 0);
    town.run(5);
    assert_eq!(answer(&mut town), Some(Some(Vote::No)));
    assert!(is_counted(&mut town));
}

#[test]
fn a_bot_that_slept_through_heights_catches_up_from_its_records() {
    let mut town = Town::found(4);
    town.everybody_says(Vote::Yes);
    town.crash(3);
    for (at, least) in [(0, 1), (1, 2), (2, 3)] {
        let height = town.height(0) + 1;
        town.amend(at, least);
        assert!(town.run_until(5, |town| town.height(0) == height));
    }
    town.restart(3);
    town.dial(3, 0);
    town.run(2);
    assert_eq!((town.height(3), town.height(0)), (3, 3));
    let here =
        |town: &mut Town, at: usize| town.node(at).ledger().map(|ledger| ledger.state().place());
    assert_eq!(here(&mut town, 3), here(&mut town, 0));
}

#[test]
fn a_founder_that_lost_its_records_comes_back_with_the_genesis_and_signs_again_after_a_day_or_two()
{
    let mut town = Town::found(4);
    town.everybody_says(Vote::Yes);
    town.amend(1, 2);
    assert!(town.run_until(ROUND, |town| town.height(0) == 1));
    town.crash(3);
    town.bots[3].disk.clear();
    let (genesis, wall) = (town.genesis.clone(), town.wall());
    town.restart_with(3, Config::from_genesis(genesis, Journal::Lost, wall));
    town.dial(3, 0);
    town.run(5);
    assert_eq!(town.height(3), 1);
    let health = town.node(0).health().expect("it has a ledger");
    assert_eq!((health.able, health.without_records), (3, vec![id(3)]));
    let is_sure = |town: &mut Town| town.node(3).ledger().is_some_and(|ledger| ledger.is_sure());
    assert!(town.run_until(3 * 24, is_sure));
    town.amend(3, 1);
    assert!(town.run_until(ROUND, |town| (0..4).all(|at| town.height(at) == 3)));
}

#[test]
fn four_weeks_of_suspension_trigger_one_removal_proposal() {
    let mut town = Town::found(6);
    town.crash(5);
    // A question that few answer is decided after a week.
    let asked = town.amend(0, 2);
    let standing = |town: &mut Town, at: usize, who: usize| {
        town.node(at)
            .ledger()
            .and_then(|ledger| ledger.state().get(&id(who)).map(|known| known.standing))
    };
    assert!(town.run_until(ROUND, |town| standing(town, 0, 5) == Some(Standing::Asleep)));
    assert!(town.questions(0).iter().all(|open| *open != asked));
    let is_asked = |town: &mut Town| {
        let ledger = town.node(0).ledger().expect("it has one");
        ledger
            .questions()
            .iter()
            .filter(|question| question.ask == Ask::Remove(id(5)))
            .count()
            == 1
    };
    assert!(town.run_until(6 * 168, is_asked));
    // Nobody says yes, and nobody asks again.
    assert!(town.run_until(2 * 168, |town| town.questions(0).is_empty()));
    town.run(4 * 168);
    assert!(town.questions(0).is_empty() && town.is_member(0, 5));
    town.restart(5);
    town.dial(5, 0);
    assert!(town.run_until(168, |town| {
        (0..6).all(|at| standing(town, at, 5) == Some(Standing::Voter))
    }));
}

#[test]
fn every_decision_explains_itself_and_its_proof_holds_offline() {
    let mut town = Town::found(4);
    town.everybody_says(Vote::Yes);
    town.bots[3].habit = Some(Vote::No);
    let question = town.amend(0, 2);
    assert!(town.run_until(ROUND, |town| (0..4).all(|at| town.height(at) == 1)));
    let (proof, explanation) = town
        .node(2)
        .ledger()
        .expect("it has one")
        .explain(&question)
        .expect("it was there");
    assert!(matches!(
        explanation.decision.change,
        Some(Change::Amended(_))
    ));
    let read = Proof::from_bytes(&proof.to_bytes().into()).expect("its own bytes");
    assert_eq!(
        read.verify_from_genesis(&town.genesis, [], &RustCrypto),
        Ok(explanation)
    );
    // It is kept.
    town.crash(2);
    town.restart(2);
    assert!(
        town.node(2)
            .ledger()
            .expect("it has one")
            .explain(&question)
            .is_some()
    );
    // Who was not there has no proof.
    let invitation = town.invite(0);
    town.everybody_says(Vote::Yes);
    let late = town.invited(&invitation);
    assert!(town.run_until(ROUND, |town| town.is_member(late, late)));
    assert!(
        town.node(late)
            .ledger()
            .expect("it has one")
            .explain(&question)
            .is_none()
    );
}
