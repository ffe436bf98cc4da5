//! Members and strangers that say what no honest one would, and too much of it.

use super::world::LedgerWorld;
use super::*;
use crate::crypto::Signer;
use crate::ids::LinkId;

fn village(founders: usize, bots: usize) -> LedgerWorld {
    let mut world = LedgerWorld::new(rules(Preset::Bft), founders, bots, 1);
    world.relink();
    world.run(U);
    world
}

fn signer(bot: usize) -> alloc::boxed::Box<dyn Signer> {
    InsecureCrypto.signer(identity(bot).seed())
}

fn say(world: &LedgerWorld, author: usize, place: Place, body: Body) -> Bytes {
    let said = Statement::new(
        world.newest.community(),
        id(author),
        place,
        body,
        &*signer(author),
    );
    said.expect("in order").bytes().clone()
}

/// Hands bytes to a bot as if another one had sent them.
fn hand(world: &mut LedgerWorld, to: usize, from: usize, statement: Bytes) -> Result<(), Refusal> {
    let now = world.clock(to);
    let result = world.ledger(to).handle_message(
        now,
        LinkId(from as u64),
        LedgerMessage::Statements([statement].into()),
    );
    world.attend(to);
    result
}

fn question(number: u64, ask: Ask) -> Body {
    Body::Question {
        number,
        ask: Some(ask),
        text: Bytes::new(),
    }
}

#[test]
fn inv36_what_is_not_said_here_by_a_member_is_refused_and_not_held() {
    let mut world = village(4, 5);
    let (place, held) = (world.newest.place(), world.ledger(0).statements());
    let elsewhere = Place {
        height: Height(0),
        header: HeaderId([1; 32]),
    };
    let later = Place {
        height: Height(1),
        header: HeaderId([1; 32]),
    };
    let ballot = || {
        Body::Ballot(Ballot {
            number: 1,
            answers: Vec::new(),
        })
    };
    let prepare = || Body::Prepare {
        view: View(0),
        header: HeaderId([3; 32]),
    };
    let other = found(rules(Preset::Majority), 4).state();
    let foreign =
        Statement::new(other.community(), id(1), place, ballot(), &*signer(1)).expect("in order");
    for (name, said, expected) in [
        (
            "a stranger's",
            say(&world, 4, place, ballot()),
            Refusal::Unwanted,
        ),
        (
            "of another history",
            say(&world, 1, elsewhere, ballot()),
            Refusal::Unwanted,
        ),
        (
            "of a later height",
            say(&world, 1, later, prepare()),
            Refusal::Unwanted,
        ),
        (
            "for another community",
            foreign.bytes().clone(),
            Refusal::Forged,
        ),
        (
            "about nobody",
            say(&world, 1, place, question(1, Ask::Remove(id(9)))),
            Refusal::Unwanted,
        ),
        ("garbage", Bytes::from_static(b"garbage"), Refusal::Layout),
    ] {
        assert_eq!(hand(&mut world, 0, 1, said), Err(expected), "{name}");
    }
    let good = say(&world, 1, place, question(1, Ask::Remove(id(3))));
    for at in 0..good.len() {
        let mut altered = good.to_vec();
        altered[at] ^= 1 << (at % 8);
        assert!(hand(&mut world, 0, 1, altered.into()).is_err(), "byte {at}");
        assert!(
            hand(&mut world, 0, 1, good.slice(..at)).is_err(),
            "cut at {at}"
        );
    }
    assert_eq!(world.ledger(0).statements(), held);
    assert_eq!(hand(&mut world, 0, 1, good), Ok(()));
}

#[test]
fn questions_and_ballots_by_the_thousand_are_bounded_and_stop_nothing() {
    let mut world = village(7, 8);
    world.everybody_says(Vote::No);
    let (place, liar) = (world.newest.place(), 6);
    for number in 0..2_000 {
        let ask = Ask::Remove(id(number as usize % 5));
        let asked = say(&world, liar, place, question(number, ask));
        let _ = hand(&mut world, 0, liar, asked);
        let answers = Vec::from([(StatementId([number as u8; 32]), Vote::No)]);
        let answered = say(
            &world,
            liar,
            place,
            Body::Ballot(Ballot { number, answers }),
        );
        let _ = hand(&mut world, 0, liar, answered);
        let mut nonce = [0; 16];
        nonce[..8].copy_from_slice(&number.to_be_bytes());
        let here = say(&world, liar, place, Body::Here(nonce));
        let _ = hand(&mut world, 0, liar, here);
    }
    assert!(
        world.ledger(0).statements() < 20,
        "{}",
        world.ledger(0).statements()
    );
    // What the others were told of it is no more than they may be asked in a day.
    world.run(U);
    let asked = |event: &&LedgerEvent| matches!(event, LedgerEvent::Proposed(question) if question.author == id(liar));
    let asked = world.bots[1].events.iter().filter(asked).count();
    assert!((1..=10).contains(&asked), "{asked}");
    world.everybody_says(Vote::Yes);
    world.admit(1, 7);
    assert!(world.until(U, |world| world.all(|state| state.get(&id(7)).is_some())));
}

#[test]
fn premature_or_incomplete_block_gets_no_quorum() {
    let mut world = village(4, 5);
    let leader = world.newest.leader(View(0)).expect("somebody is");
    let leader = (0..4).find(|bot| id(*bot) == leader).expect("a founder");
    let asker = (leader + 1) % 4;
    let asked = world.admit(asker, 4);
    world.run(U);
    // Its own yes and the asker's, and nobody else's word, a week too early.
    let place = world.newest.place();
    let answers = Vec::from([(asked, Vote::Yes)]);
    let own = say(
        &world,
        leader,
        place,
        Body::Ballot(Ballot {
            number: u64::from(u32::MAX),
            answers,
        }),
    );
    let own = Statement::read(world.newest.community(), own).expect("its own bytes");
    let state = world.newest.clone();
    let records = world.bots[asker]
        .disk
        .iter()
        .filter(|(key, _)| key.starts_with(b"ledger/statement/"));
    let bodies =
        records.filter_map(|(key, value)| crate::storage::decode_item(&id(asker), key, value).ok());
    let mut held: Vec<Statement> = bodies
        .filter_map(|body| Statement::read(state.community(), body.slice(8..)).ok())
        .collect();
    held.push(own.clone());
    let listing = Listing {
        date: world.clock(leader),
        questions: [asked].into(),
        ballots: [own.id()].into(),
        activations: Default::default(),
    };
    let find = |id: &StatementId| held.iter().find(|statement| statement.id() == *id);
    let (header, _) = state.next(&listing, find).expect("it comes to something");
    let offer = say(
        &world,
        leader,
        place,
        Body::PrePrepare {
            view: View(0),
            header: header.id(state.community()),
            listing,
        },
    );
    // Nobody else can put another listing into a PrePrepare.
    let mut forged = offer.to_vec();
    forged[1 + 32 + 40 + 4 + 32 + 7] ^= 1;
    assert_eq!(
        hand(&mut world, leader, asker, forged.into()),
        Err(Refusal::Forged)
    );
    for to in (0..4).filter(|to| *to != leader) {
        assert_eq!(hand(&mut world, to, leader, own.bytes().clone()), Ok(()));
        assert_eq!(hand(&mut world, to, leader, offer.clone()), Ok(()));
    }
    world.run(3 * DAY);
    // Its own bot takes what it never signed for a loss of its records, and says that it is here.
    assert!(
        world.newest.get(&id(4)).is_none() && !world.ledger(asker).questions().is_empty(),
        "nobody signed it"
    );
}

#[test]
fn two_stories_of_one_height_stop_the_ledger_and_name_who_signed_both() {
    let mut world = village(4, 6);
    world.everybody_says(Vote::Yes);
    let before = world.newest.clone();
    world.admit(0, 4);
    assert!(world.until(U, |world| world.chain.len() == 1));
    // All four keys sign another height 1, which lets somebody else in.
    let decision = Decision {
        question: StatementId([1; 32]),
        author: id(0),
        change: Some(Change::Admitted(id(5))),
    };
    let header = Header {
        height: Height(1),
        previous: before.place().header,
        date: UnixMillis(0),
        contents: ContentsId([1; 32]),
        decisions: [decision].into(),
        silent: Vec::new(),
        activations: Vec::new(),
    };
    let body = Body::Commit {
        view: View(0),
        header: header.id(before.community()),
    };
    let commit = |bot| {
        let signed = Statement::new(
            before.community(),
            id(bot),
            before.place(),
            body.clone(),
            &*signer(bot),
        );
        (id(bot), signed.expect("in order").signature())
    };
    let commits: Vec<_> = (0..4).map(commit).collect();
    let other = Certificate::new(
        header,
        View(0),
        &before,
        commits.iter().map(|(key, signature)| (key, signature)),
    );
    let bytes = other.expect("a quorum").to_bytes().into();
    let now = world.clock(1);
    let message = LedgerMessage::Part {
        whole: Whole::Certificate,
        at: 0,
        of: 1,
        bytes,
    };
    world
        .ledger(1)
        .handle_message(now, LinkId(0), message)
        .expect("it is no fault of whoever shows it");
    let fork = world.ledger(1).fork().expect("it stopped");
    assert!(fork.signed_both.len() >= 2);
    let refused = world.propose(1, Ask::Remove(id(0)));
    assert_eq!(refused, Err(WishError::Forked));
}

#[test]
fn i18_whoever_contradicts_itself_is_asked_about_once_even_if_the_question_comes_before_the_reason()
{
    let mut world = village(4, 4);
    world.everybody_says(Vote::Abstain);
    let place = world.newest.place();
    world.ask(1, Ask::Remove(id(3)));
    world.run(U);
    for header in [1, 2] {
        let prepare = say(
            &world,
            3,
            place,
            Body::Prepare {
                view: View(0),
                header: HeaderId([header; 32]),
            },
        );
        (0..3).for_each(|to| {
            hand(&mut world, to, 3, prepare.clone()).expect("a promise of a member")
        });
    }
    world.run(4 * 7 * 24 * U);
    let events = &world.bots[0].events;
    assert!(
        events
            .iter()
            .any(|event| matches!(event, LedgerEvent::Contradicted(key) if *key == id(3)))
    );
    let is_about_it = |event: &&LedgerEvent| matches!(event, LedgerEvent::Proposed(question) if question.ask == Ask::Remove(id(3)));
    assert_eq!(events.iter().filter(is_about_it).count(), 1);
}

#[test]
fn a_stranger_hears_heights_and_nothing_else() {
    let mut world = village(4, 5);
    world.ask(0, Ask::Remove(id(3)));
    world.run(U);
    assert_eq!(world.ledger(4).statements(), 0);
    let now = world.clock(0);
    for message in [
        LedgerMessage::Have {
            above: StatementId([0; 32]),
            names: Vec::new(),
        },
        LedgerMessage::Want { names: Vec::new() },
        LedgerMessage::Statements([Bytes::from_static(b"?")].into()),
    ] {
        let refused = world.ledger(0).handle_message(now, LinkId(4), message);
        assert_eq!(refused, Err(Refusal::Unwanted));
        while let Some(told) = world.ledger(0).next_message(LinkId(4)) {
            assert!(matches!(told, LedgerMessage::Here { .. }), "{told:?}");
        }
    }
}
