//! Flight recordings of nodes that are driven through the typed API.

use std::sync::Arc;

use interbot::Start;
use interbot::api::{self, Allow, MemberRole, ProposedChange};
use interbot::membership::Invitation;
use interbot::recording::{Recorder, Recording};
use interbot::sim::replay::{Replay, ReplayOutcome};

use super::commands::{call, echo, invocation, register};
use super::harness::*;
use super::posts::publish;
use crate::recording::harness::MemoryFile;

fn start_recorded(hosts: &mut Hosts, bot: usize, start: Start) -> MemoryFile {
    let (file, mut options) = (MemoryFile::default(), options(bot, start));
    options.monitors.push(Arc::new(Recorder::new(file.clone())));
    hosts.open(bot, options).expect("the bot starts");
    file
}

#[test]
fn recording_of_requests_replays_and_has_no_invitation_or_post_body() {
    let mut hosts = Hosts::default();
    let founder = start_recorded(&mut hosts, ANN, create());
    hosts.subscribe(ANN, api::Events {});
    hosts.subscribe(ANN, api::Subscribe::default());
    hosts.subscribe(
        ANN,
        api::Watch {
            namespace: "facts".into(),
            ..Default::default()
        },
    );
    let command = register(&mut hosts, ANN, Allow::Only(vec!["bob".into()]));
    let invitation = hosts.ok(ANN, api::Invite::default());
    let applicant = start_recorded(&mut hosts, BOB, join(&invitation));
    hosts.ok(BOB, put("tea", blob('t')));
    hosts.ok(BOB, publish("", json("confidential")));
    hosts.hosts[BOB].clock_offset_ms = 1_000;
    let change = ProposedChange::Admit {
        bot: id(CAT),
        role: MemberRole::Learner,
        name: "cat".into(),
    };
    hosts.ok(
        BOB,
        api::Propose {
            change,
            reason: String::new(),
        },
    );
    hosts.send(BOB, call(None));
    let invocation = invocation(&mut hosts, ANN, command);
    hosts.ok(ANN, echo(invocation));
    hosts.ok(BOB, api::Stop {});
    let resumed = start_recorded(&mut hosts, BOB, join(&invitation));
    hosts.ok(BOB, api::Ready::default());
    hosts.ok(ANN, api::Stop {});

    let parsed: Invitation = invitation
        .invitation
        .parse()
        .expect("the invitation is valid");
    for file in [founder, applicant, resumed] {
        let bytes = file.bytes();
        for secret in [
            invitation.invitation.as_bytes(),
            parsed.token().as_bytes(),
            b"confidential",
        ] {
            assert!(!bytes.windows(secret.len()).any(|window| window == secret));
        }
        let outcome =
            Replay::new(Recording::read(&bytes).expect("the recording is complete")).run();
        assert!(
            matches!(outcome, ReplayOutcome::Identical { inputs: 10.., .. }),
            "{outcome}"
        );
    }
}
