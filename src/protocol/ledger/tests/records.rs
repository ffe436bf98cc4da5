//! Disks that lose power at any write, and records that are lost, altered or another bot's.

use alloc::collections::BTreeMap;

use super::world::{LedgerWorld, STEP};
use super::*;
use crate::ids::LinkId;

/// A newcomer comes in and votes, while one member loses its power at one of its writes; whether it
/// did.
fn lives_on(dies: usize, after: u64) -> bool {
    let mut world = LedgerWorld::new(rules(Preset::Bft), 4, 5, 1);
    world.relink();
    world.run(U);
    world.everybody_says(Vote::Yes);
    world.bots[dies].writes_left = Some(after);
    world.admit(0, 4);
    let mut died = false;
    for _ in 0..10 * DAY / (U / 4) {
        world.run(U / 4);
        if world.bots[dies].ledger.is_none() {
            died = true;
            world.relink();
            world.run(U);
            world.start(dies);
            if world.newest.get(&id(4)).is_none() && world.ledger(0).questions().is_empty() {
                world.admit(0, 4);
            }
            for question in world.ledger(dies).questions() {
                let _ = world.vote(dies, &question.id, Vote::Yes);
            }
            world.attend(dies);
        }
        if world.all(|state| state.is_voter(&id(4))) {
            break;
        }
    }
    assert!(
        world.all(|state| state.is_voter(&id(4))),
        "bot {dies} died after {after} writes"
    );
    let told = world.bots.iter().flat_map(|bot| &bot.events);
    let is_caught = |event: &LedgerEvent| matches!(event, LedgerEvent::Contradicted(_));
    assert!(
        !told.into_iter().any(is_caught),
        "bot {dies} died after {after} writes"
    );
    died
}

#[test]
fn inv30_a_bot_that_dies_at_any_write_never_contradicts_itself() {
    for dies in [0, 2] {
        // All that it writes until the newcomer is in, and some of what follows.
        let deaths = (0..40)
            .chain((40..).step_by(7))
            .take_while(|after| lives_on(dies, *after))
            .count();
        assert!(deaths > 20, "{deaths}");
    }
}

#[test]
fn whoever_is_behind_asks_the_next_one_at_once_when_the_link_goes_on_which_it_had_asked() {
    let mut world = LedgerWorld::new(rules(Preset::Bft), 4, 4, 1);
    let (now, header) = (world.clock(0), HeaderId([7; 32]));
    let ledger = world.ledger(0);
    while ledger.poll().is_some() {}
    let here = LedgerMessage::Here {
        place: Place {
            height: Height(3),
            header,
        },
        whole: [0; 16],
    };
    for peer in 1..3 {
        ledger.handle_link_up(now, LinkId(peer), id(peer as usize));
        ledger
            .handle_message(now, LinkId(peer), here.clone())
            .expect("it may be there");
    }
    let mut said_on = |link| {
        let is_told = core::iter::from_fn(|| ledger.poll())
            .any(|action| action == LedgerAction::HasMessages(LinkId(link)));
        let said: Vec<_> = core::iter::from_fn(|| ledger.next_message(LinkId(link))).collect();
        let asks = said
            .iter()
            .any(|message| matches!(message, LedgerMessage::AskCertificates { .. }));
        if link == 1 {
            ledger.handle_link_down(LinkId(1));
        }
        (is_told, asks)
    };
    assert_eq!((said_on(1), said_on(2)), ((true, true), (true, true)));
}

/// The disk of a member in the middle of a vote, with a height behind it.
fn busy_disk() -> BTreeMap<Bytes, Bytes> {
    let mut world = LedgerWorld::new(rules(Preset::Bft), 4, 5, 1);
    world.relink();
    world.run(U);
    world.everybody_says(Vote::Yes);
    world.admit(0, 4);
    world.run(U);
    world.everybody_says(Vote::No);
    world.ask(1, Ask::Remove(id(3)));
    world.run(STEP);
    assert_eq!(world.chain.len(), 1);
    world.bots[2].disk.clone()
}

fn restore(bot: usize, disk: &BTreeMap<Bytes, Bytes>) -> Result<Ledger, RestoreError> {
    Ledger::restore(
        Arc::new(InsecureCrypto),
        identity(bot),
        [1; 32],
        UnixMillis(1_700_000_000_000),
        disk.clone(),
    )
}

#[test]
fn a_missing_record_is_named_or_does_no_harm_and_an_altered_one_is_named() {
    let disk = busy_disk();
    assert!(restore(2, &disk).is_ok());
    for (key, value) in &disk {
        let name = String::from_utf8(key.to_vec()).expect("plain text");
        let mut missing = disk.clone();
        missing.remove(key);
        let is_needed = ["genesis", "self", "clock"]
            .iter()
            .any(|end| name.ends_with(end));
        let error = restore(2, &missing).err();
        assert_eq!(
            error,
            is_needed.then(|| RestoreError::Missing(name.clone())),
            "{name}"
        );
        for at in (0..value.len()).step_by(1 + value.len() / 20) {
            let mut altered = value.to_vec();
            altered[at] ^= 1 << (at % 8);
            for odd in [altered, value[..at.max(1)].to_vec()] {
                let mut disk = disk.clone();
                disk.insert(key.clone(), odd.into());
                assert_eq!(
                    restore(2, &disk).err(),
                    Some(RestoreError::Damaged(name.clone())),
                    "byte {at}"
                );
            }
        }
    }
    assert_eq!(restore(1, &disk).err(), Some(RestoreError::OtherBot(id(2))));
}

#[test]
fn records_do_not_pile_up() {
    let mut world = LedgerWorld::new(rules(Preset::Bft), 4, 5, 1);
    world.relink();
    world.run(U);
    world.everybody_says(Vote::Yes);
    for round in 0..30 {
        let subject = if world.newest.get(&id(4)).is_some() {
            Ask::Remove(id(4))
        } else {
            Ask::Admit(application(&world.newest, 4, round % 4))
        };
        world.ask(round % 4, subject);
        world.run(U);
    }
    assert_eq!(world.chain.len(), 30);
    let others = |disk: &BTreeMap<Bytes, Bytes>| {
        disk.keys()
            .filter(|key| {
                !key.starts_with(b"ledger/certificate/") && !key.starts_with(b"ledger/proof/")
            })
            .count()
    };
    assert!((0..4).all(|bot| others(&world.bots[bot].disk) < 40));
}
