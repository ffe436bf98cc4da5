//! Recordings of nodes that find their neighbours and run commands on each other.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use interbot::lab::replay::{Replay, ReplayOutcome};
use interbot::protocol::commands::{Outcome as Ended, Target, Which, Who, Words};
use interbot::tape::{Recorder, Recording};
use interbot::{Card, CommandEvent, CommandName, Config, Event, NeighbourConfig, Request};

use super::stage::File;
use crate::membership::{Town, address, id, rules};

#[test]
fn neighbours_heads_and_commands_replay_to_the_same() {
    let files = Rc::<RefCell<Vec<File>>>::default();
    let keep = files.clone();
    let configure = move |bot, config: &mut Config| {
        let wanted = NeighbourConfig {
            address: Some(address(bot)),
            children: 2,
            ..NeighbourConfig::default()
        };
        *config = config.clone().finding_neighbours(wanted);
        let file = File::default();
        config.monitors.push(Arc::new(Recorder::new(file.clone())));
        keep.borrow_mut().push(file);
    };
    let mut town = Town::found_configured(rules(), 6, Box::new(configure));
    let name = |text| CommandName::new(text).expect("a good name");
    for bot in 0..6 {
        town.do_at(bot, |node, now| {
            node.offer(now, name("ping"), "answers")
                .expect("there is room");
            node.offer(now, name("pong"), "is taken back")
                .expect("there is room");
            node.withdraw_offer(now, "pong");
            node.allow(now, Who::Everybody, Which::All);
            node.allow(now, Who::One(id(0)), Which::One(name("ping")));
            node.forbid(now, Who::One(id(0)), Which::One(name("ping")));
            let card = Card {
                software: "recorded".into(),
                ..Card::default()
            };
            node.set_card(now, &card).expect("short");
        });
    }
    town.run(30);
    // More come than a link is eager for: they are told of, asked for by name, and come twice.
    for round in 0..20 {
        for bot in 0..6 {
            town.do_at(bot, |node, now| node.publish(now, &[round]))
                .expect("nothing is busy");
        }
        town.run(1);
    }
    (1..6).for_each(|bot| town.do_at(bot, |node, now| node.forget(now, id(0))));
    for target in [Target::All, Target::Any, Target::One(id(3))] {
        let request = Request::new(target, name("ping"), &[0xf6][..]);
        town.do_at(1, |node, now| node.call(now, request))
            .expect("a good call");
        town.run(1);
        for bot in 0..6 {
            for event in std::mem::take(&mut town.bots[bot].events) {
                if let Event::Command(event) = event
                    && let CommandEvent::Run(run) = *event
                {
                    let outcome = if bot == 2 {
                        Ended::Failed(Words::new("no"))
                    } else {
                        Ended::Done(run.arguments)
                    };
                    town.do_at(bot, |node, now| node.finish(now, &run.id, outcome))
                        .expect("it runs");
                }
            }
        }
    }
    town.crash(4);
    town.restart(4);
    town.run(90);
    drop(town);
    let files = files.borrow();
    assert_eq!(files.len(), 7);
    for (life, file) in files.iter().enumerate() {
        match Replay::new(Recording::read(&file.bytes()).expect("whole")).run() {
            ReplayOutcome::Same { inputs, outputs } => {
                assert!(inputs > 50 && outputs > inputs, "life {life}")
            }
            diverged => panic!("life {life}: {diverged}"),
        }
    }
}
