//! Tests of recording and replaying nodes that use the overlay, status (HEAD) gossip and remote
//! commands.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use interbot::protocol::commands::{CallTarget, CommandScope, HandlerResult, Principal, ShortText};
use interbot::protocol::overlay::Topology;
use interbot::recording::{Recorder, Recording};
use interbot::sim::replay::{Replay, ReplayOutcome};
use interbot::{BotInfo, CallRequest, CommandEvent, CommandName, Config, Event, OverlayConfig};

use super::harness::MemoryFile;
use crate::membership::{VotingNetwork, address, id, rules};

#[test]
fn recorded_overlay_gossip_and_commands_replay_identically() {
    let files = Rc::<RefCell<Vec<MemoryFile>>>::default();
    let keep = files.clone();
    let configure = move |bot, config: &mut Config| {
        let overlay = OverlayConfig::new(Topology::Hub, Some(address(bot)), 2);
        *config = config.clone().with_overlay(overlay);
        let file = MemoryFile::default();
        config.monitors.push(Arc::new(Recorder::new(file.clone())));
        keep.borrow_mut().push(file);
    };
    let mut network = VotingNetwork::found_configured(rules(), 6, Box::new(configure));
    let name = |text| CommandName::new(text).expect("the name is valid");
    for bot in 0..6 {
        network.do_at(bot, |node, now| {
            node.register_command(now, name("ping"), "answers")
                .expect("no limit is reached");
            node.register_command(now, name("pong"), "is unregistered again")
                .expect("no limit is reached");
            node.unregister_command(now, "pong");
            node.grant(now, Principal::AnyMember, CommandScope::All);
            node.grant(
                now,
                Principal::Member(id(0)),
                CommandScope::Named(name("ping")),
            );
            node.revoke(
                now,
                Principal::Member(id(0)),
                CommandScope::Named(name("ping")),
            );
            let info = BotInfo::new("recorded", []);
            node.set_info(now, &info).expect("the info fits");
        });
    }
    network.run(30);
    // Exercise Plumtree's lazy path: IHAVE, GRAFT and duplicates.
    for round in 0..20 {
        for bot in 0..6 {
            network
                .do_at(bot, |node, now| node.publish(now, &[round]))
                .expect("publishing is not blocked");
        }
        network.run(1);
    }
    for bot in 1..6 {
        network.do_at(bot, |node, now| node.disconnect(now, id(0)));
    }
    for target in [CallTarget::All, CallTarget::Any, CallTarget::One(id(3))] {
        let request = CallRequest::new(target, name("ping"), &[0xf6][..]);
        network
            .do_at(1, |node, now| node.call(now, request))
            .expect("the call is valid");
        network.run(1);
        for bot in 0..6 {
            for event in std::mem::take(&mut network.bots[bot].events) {
                if let Event::Command(event) = event
                    && let CommandEvent::Invocation(run) = *event
                {
                    let outcome = if bot == 2 {
                        HandlerResult::Failed(ShortText::new("no"))
                    } else {
                        HandlerResult::Done(run.arguments)
                    };
                    network
                        .do_at(bot, |node, now| node.respond(now, &run.id, outcome))
                        .expect("the invocation is pending");
                }
            }
        }
    }
    network.crash(4);
    network.restart(4);
    network.run(90);
    drop(network);
    let files = files.borrow();
    assert_eq!(files.len(), 7);
    for (index, file) in files.iter().enumerate() {
        match Replay::new(Recording::read(&file.bytes()).expect("the recording is valid")).run() {
            ReplayOutcome::Identical { inputs, outputs } => {
                assert!(inputs > 50 && outputs > inputs, "recording {index}")
            }
            diverged => panic!("recording {index}: {diverged}"),
        }
    }
}
