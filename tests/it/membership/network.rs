//! Whole nodes that know of each other and run commands on each other.

use std::time::Duration;

use interbot::protocol::commands::{
    CallStatus, CallTarget, CommandScope, HandlerResult, Invocation, Principal,
};
use interbot::protocol::heads::Freshness;
use interbot::protocol::overlay::Topology;
use interbot::{
    BotId, BotInfo, CallRequest, CommandEvent, CommandName, Event, HeadEvent, Node, OverlayConfig,
};

use crate::membership::{Town, address, id, rules};

fn name(text: &str) -> CommandName {
    CommandName::new(text).expect("a good name")
}

fn card(bot: usize) -> BotInfo {
    BotInfo::new("town", [address(bot)])
}

/// Members that announce themselves, all linked with the first, and offer `ping`.
fn talkative(members: usize) -> Town {
    let mut town = Town::found_configured(
        rules(),
        members,
        Box::new(|bot, config| {
            *config = config.clone().with_info(&card(bot)).expect("a short card");
        }),
    );
    for bot in 0..members {
        offer(&mut town, bot);
    }
    town.run(20);
    town
}

fn offer(town: &mut Town, bot: usize) {
    town.do_at(bot, |node, now| {
        node.register_command(now, name("ping"), "answers its argument")
            .expect("there is room");
        node.grant(now, Principal::AnyMember, CommandScope::All);
    });
}

/// Runs what is to be run, until nothing is; returns by whom it was run.
fn work(town: &mut Town) -> Vec<usize> {
    let mut ran = Vec::new();
    loop {
        let runs: Vec<(usize, Invocation)> = (0..town.bots.len())
            .flat_map(|bot| {
                let runs = town.bots[bot].events.extract_if(
                    ..,
                    |event| matches!(event, Event::Command(event) if matches!(**event, CommandEvent::Invocation(_))),
                );
                runs.map(move |event| match event {
                    Event::Command(event) => match *event {
                        CommandEvent::Invocation(run) => (bot, run),
                        _ => unreachable!(),
                    },
                    _ => unreachable!(),
                })
                .collect::<Vec<_>>()
            })
            .collect();
        if runs.is_empty() {
            return ran;
        }
        for (bot, run) in runs {
            ran.push(bot);
            let result = HandlerResult::Done(run.arguments.clone());
            town.do_at(bot, |node, now| node.respond(now, &run.id, result))
                .expect("it runs");
        }
    }
}

/// Who answered a call with what, the last words only.
fn answers(town: &mut Town, bot: usize) -> Vec<(BotId, CallStatus)> {
    let mut answers = Vec::new();
    for event in town.bots[bot].events.drain(..) {
        if let Event::Command(event) = event
            && let CommandEvent::Status {
                from,
                status: answer,
                ..
            } = *event
            && answer.is_final()
        {
            answers.push((from, answer));
        }
    }
    answers.sort_unstable_by_key(|(from, _)| *from);
    answers
}

fn call(node: &mut Node, now: interbot::Instant, target: CallTarget) {
    node.call(now, CallRequest::new(target, name("ping"), &[0x18, 42][..]))
        .expect("a good call");
}

#[test]
fn every_bot_knows_how_every_other_is() {
    let mut town = talkative(6);
    for bot in 0..6 {
        let heads = town.node(bot).heads();
        assert_eq!(heads.iter().count(), 6, "bot {bot}");
        for other in 0..6 {
            let seen = heads.get(&id(other)).expect("it was heard");
            assert_eq!(seen.freshness(), Freshness::Fresh);
            let shown = heads.info(&id(other)).expect("it has a card");
            assert_eq!(
                (shown.endpoints, shown.commands.len()),
                (vec![address(other)], 1)
            );
        }
        let appeared = town.bots[bot]
            .events
            .iter()
            .filter(|event| matches!(event, Event::Head(event) if matches!(**event, HeadEvent::Appeared { .. })));
        assert_eq!(appeared.count(), 5);
    }
    town.crash(3);
    town.run(3_700);
    let heads = town.node(1).heads();
    assert_eq!(
        heads.get(&id(3)).map(|seen| seen.freshness()),
        Some(Freshness::Silent)
    );
    assert_eq!(
        heads.get(&id(4)).map(|seen| seen.freshness()),
        Some(Freshness::Fresh)
    );
}

#[test]
fn call_to_all_runs_once_on_each_member() {
    let mut town = talkative(7);
    town.do_at(4, |node, now| call(node, now, CallTarget::All));
    let mut ran = work(&mut town);
    ran.sort_unstable();
    assert_eq!(ran, [0, 1, 2, 3, 5, 6]);
    town.run(40);
    let answers = answers(&mut town, 4);
    assert_eq!(answers.len(), 6);
    assert!(
        answers
            .iter()
            .all(|(_, answer)| *answer == CallStatus::Done([0x18, 42][..].into())),
        "{answers:?}"
    );
    assert_eq!(work(&mut town), [0_usize; 0]);
}

#[test]
fn a_command_for_one_runs_there_and_one_for_whoever_offers_it_runs_at_one() {
    let mut town = talkative(7);
    town.do_at(4, |node, now| call(node, now, CallTarget::One(id(5))));
    assert_eq!(work(&mut town), [5]);
    town.run(1);
    assert_eq!(
        answers(&mut town, 4),
        [(id(5), CallStatus::Done([0x18, 42][..].into()))]
    );
    town.do_at(5, |node, now| call(node, now, CallTarget::Any));
    let mut ran = work(&mut town);
    for _ in 0..40 {
        town.run(1);
        ran.extend(work(&mut town));
    }
    assert_eq!(ran.len(), 1, "{ran:?}");
}

#[test]
fn answers_find_their_way_when_the_one_that_a_head_came_by_is_gone() {
    let mut town = talkative(5);
    // 4 leaves the hub for 3, which has heard of it by the hub only.
    town.do_at(4, |node, now| node.disconnect(now, id(0)));
    town.dial(4, 3);
    town.run(2);
    town.do_at(1, |node, now| call(node, now, CallTarget::One(id(4))));
    let mut ran = work(&mut town);
    for _ in 0..30 {
        town.run(1);
        ran.extend(work(&mut town));
    }
    assert_eq!(ran, [4]);
    assert_eq!(answers(&mut town, 1).len(), 1);
}

#[test]
fn a_ring_of_links_carries_each_post_and_each_head_once_after_a_while() {
    let mut town = talkative(6);
    for bot in 1..6 {
        let next = bot % 5 + 1;
        if next > bot {
            town.dial(bot, next);
        }
    }
    for round in 0..5 {
        for bot in 0..6 {
            town.do_at(bot, |node, now| node.publish(now, b"hello"))
                .expect("there is room");
            town.run(1);
            let heard = |town: &Town| {
                let posts = |bot: usize| {
                    town.bots[bot]
                        .events
                        .iter()
                        .filter(|event| matches!(event, Event::Post { .. }))
                };
                (0..6).map(|bot| posts(bot).count()).sum::<usize>()
            };
            assert_eq!(heard(&town), 5, "round {round}: everybody hears it once");
            town.bots.iter_mut().for_each(|bot| bot.events.clear());
        }
    }
    let duplicates = |town: &mut Town| {
        (0..6)
            .map(|bot| town.node(bot).stats().broadcast.duplicates)
            .sum::<u64>()
    };
    let before = duplicates(&mut town);
    for bot in 0..6 {
        town.do_at(bot, |node, now| node.publish(now, b"hello"))
            .expect("there is room");
        town.run(1);
    }
    assert!(
        duplicates(&mut town) - before <= 2,
        "the links that are too many have become lazy"
    );
}

#[test]
fn a_call_that_a_crash_interrupts_is_not_run_again() {
    let mut town = talkative(4);
    town.do_at(1, |node, now| call(node, now, CallTarget::One(id(2))));
    let began = town.bots[2]
        .events
        .iter()
        .filter(|event| matches!(event, Event::Command(_)))
        .count();
    assert_eq!(began, 1);
    town.bots[2].events.clear();
    town.crash(2);
    town.restart(2);
    offer(&mut town, 2);
    town.dial(2, 0);
    let mut ran = Vec::new();
    for _ in 0..30 {
        town.run(1);
        ran.extend(work(&mut town));
    }
    assert_eq!(ran, [0_usize; 0]);
    assert_eq!(answers(&mut town, 1), [(id(2), CallStatus::Interrupted)]);
    town.run(Duration::from_secs(1).as_secs());
}

/// The same, but nobody dials whom it was told to, except for its first contact.
fn self_made(members: usize, topology: Topology) -> Town {
    let mut town = Town::found_configured(
        rules(),
        members,
        Box::new(move |bot, config| {
            let address = Some(address(bot));
            let wanted = OverlayConfig::new(topology, address, 3);
            *config = config
                .clone()
                .with_info(&card(bot))
                .expect("a short card")
                .with_overlay(wanted);
        }),
    );
    town.run(60);
    for bot in 1..members {
        town.do_at(bot, |node, now| node.disconnect(now, id(0)));
    }
    town.run(240);
    town
}

fn everybody_hears(town: &mut Town, from: usize, word: &[u8]) -> Vec<usize> {
    town.do_at(from, |node, now| node.publish(now, word))
        .expect("there is room");
    town.run(5);
    let is_up = |bot: &usize| town.bots[*bot].node.is_some() && *bot != from;
    let all: Vec<usize> = (0..town.bots.len()).filter(is_up).collect();
    all.into_iter()
        .filter(|bot| !town.heard(*bot, word))
        .collect()
}

#[test]
fn members_find_neighbours_and_go_on_when_a_third_of_them_dies() {
    for topology in [Topology::Hub, Topology::PeerToPeer] {
        let mut town = self_made(15, topology);
        assert_eq!(
            everybody_hears(&mut town, 7, b"one"),
            [0_usize; 0],
            "{topology:?}"
        );
        let links: usize = (0..15).map(|bot| town.node(bot).links().count()).sum();
        assert!(links <= 15 * 10, "{topology:?}: {links} ends of links");
        // The one that all knew first among them.
        for gone in [0, 4, 6, 9, 13] {
            town.crash(gone);
        }
        town.run(90);
        for (from, word) in [(7, b"two"), (14, b"six")] {
            assert_eq!(
                everybody_hears(&mut town, from, word),
                [0_usize; 0],
                "{topology:?}"
            );
        }
        // Who comes back with its records needs nobody to tell it where the others are.
        town.restart(4);
        town.run(90);
        assert_eq!(
            everybody_hears(&mut town, 14, b"ten"),
            [0_usize; 0],
            "{topology:?}"
        );
    }
}

#[test]
fn a_call_for_which_there_was_no_time_runs_when_there_is() {
    let mut town = talkative(3);
    (0..65).for_each(|_| town.do_at(1, |node, now| call(node, now, CallTarget::One(id(2)))));
    let busy = |event: &Event| matches!(event, Event::Command(event) if matches!(**event, CommandEvent::Status { status: CallStatus::Busy, .. }));
    assert_eq!(
        town.bots[1]
            .events
            .iter()
            .filter(|event| busy(event))
            .count(),
        1
    );
    assert_eq!(work(&mut town).len(), 64);
    town.run(10);
    assert_eq!(work(&mut town), [2]);
    assert_eq!(answers(&mut town, 1).len(), 65);
}
