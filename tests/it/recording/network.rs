//! Tests of recording and replaying nodes that use the overlay, status (HEAD) gossip and remote
//! commands.

use interbot::protocol::commands::{CallTarget, CommandScope, HandlerResult, Principal, ShortText};
use interbot::protocol::overlay::Topology;
use interbot::recording::Recording;
use interbot::sim::replay::{Replay, ReplayOutcome};
use interbot::sim::{BotRef, Network};
use interbot::{BotInfo, CallRequest, CommandEvent, CommandName, Config, Event, OverlayConfig};

use crate::voting_fixture::VotingFixture;

#[test]
fn recorded_overlay_gossip_and_commands_replay_identically() {
    let id = |bot| Network::identity_of(bot).id();
    let bot_at = BotRef::from_index;
    let mut network = VotingFixture::new(6, |bot, config: &mut Config| {
        config.overlay = Some(OverlayConfig::new(Topology::Hub, Some(bot.to_string()), 2));
    });
    let name = |text| CommandName::new(text).expect("the name is valid");
    for bot in 0..6 {
        network.net.with_node(bot_at(bot), |node, now| {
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
                .net
                .with_node(bot_at(bot), |node, now| node.publish(now, &[round]))
                .expect("publishing is not blocked");
        }
        network.run(1);
    }
    for bot in 1..6 {
        network
            .net
            .with_node(bot_at(bot), |node, now| node.disconnect(now, id(0)));
    }
    for target in [CallTarget::All, CallTarget::Any, CallTarget::One(id(3))] {
        let request = CallRequest::new(target, name("ping"), &[0xf6][..]);
        network
            .net
            .with_node(bot_at(1), |node, now| node.call(now, request))
            .expect("the call is valid");
        let called_at = network.net.now();
        network.run(1);
        for bot in 0..6 {
            for (at, event) in network.net.events(bot_at(bot)).to_vec() {
                if let Event::Command(event) = event
                    && at >= called_at
                    && let CommandEvent::Invocation(run) = *event
                {
                    let outcome = if bot == 2 {
                        HandlerResult::Failed(ShortText::new("no"))
                    } else {
                        HandlerResult::Done(run.arguments)
                    };
                    network
                        .net
                        .with_node(bot_at(bot), |node, now| node.respond(now, &run.id, outcome))
                        .expect("the invocation is pending");
                }
            }
        }
    }
    network.net.restart(bot_at(4));
    network.run(90);
    let files = network.finish().concat();
    assert_eq!(files.len(), 7);
    for (index, file) in files.iter().enumerate() {
        match Replay::new(Recording::read(file).expect("the recording is valid")).run() {
            ReplayOutcome::Identical { inputs, outputs } => {
                assert!(inputs > 50 && outputs > inputs, "recording {index}")
            }
            diverged => panic!("recording {index}: {diverged}"),
        }
    }
}
