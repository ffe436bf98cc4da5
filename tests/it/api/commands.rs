//! Registering, calling and answering commands.

use interbot::api::{self, Allow, ErrorKind, Event, Json, RequestId, Response};

use super::harness::*;

pub(super) fn register(hosts: &mut Hosts, bot: usize, allow: Allow) -> RequestId {
    hosts.subscribe(
        bot,
        api::RegisterCommand::new("echo")
            .with_help("repeats")
            .with_allow(allow),
    )
}

pub(super) fn call(member: Option<&str>) -> api::Call {
    api::Call::new("echo")
        .with_arguments(json("hi"))
        .with_member(member.map(Into::into))
}

/// Waits for the only invocation of a command.
#[track_caller]
pub(super) fn invocation(hosts: &mut Hosts, bot: usize, command: RequestId) -> api::Invocation {
    hosts.run(2 * SECOND);
    match &hosts.events(bot, command)[..] {
        [Event::Invocation(invocation)] => invocation.clone(),
        other => panic!("unexpected {other:?}"),
    }
}

pub(super) fn echo(invocation: api::Invocation) -> api::Respond {
    api::Respond::new(invocation.id).with_result(invocation.arguments)
}

#[test]
fn call_right_after_registration_returns_the_result() {
    for (callee, member) in [
        (BOB, None),
        (BOB, Some("bob")),
        (ANN, None),
        (ANN, Some("ANN")),
    ] {
        let mut hosts = Hosts::fixed(2);
        let command = register(&mut hosts, callee, Allow::Members);
        let request = hosts.send(ANN, call(member));
        let invocation = invocation(&mut hosts, callee, command);
        assert_eq!(invocation.caller, named(ANN));
        hosts.ok(callee, echo(invocation.clone()));
        let Ok(Response::Call(reply)) = hosts.wait(ANN, request) else {
            panic!("the call failed");
        };
        assert_eq!((reply.from, reply.result), (named(callee), json("hi")));
        assert_eq!(
            hosts.error(callee, echo(invocation)).kind,
            ErrorKind::NotFound
        );
    }
}

#[test]
fn unknown_command_fails_for_every_target() {
    let mut hosts = Hosts::fixed(2);
    for member in [None, Some("ann"), Some("bob")] {
        assert_eq!(
            hosts.error(ANN, call(member)).kind,
            ErrorKind::UnknownCommand
        );
    }
    assert_eq!(
        hosts.error(ANN, call(Some("dan"))).kind,
        ErrorKind::NotFound
    );
}

#[test]
fn handler_that_fails_hangs_or_disappears_fails_the_call() {
    for callee in [ANN, BOB] {
        let mut hosts = Hosts::fixed(2);
        let command = register(&mut hosts, callee, Allow::Members);
        let start = |hosts: &mut Hosts| {
            let request = hosts.send(ANN, call(Some(&named(callee).name)));
            (request, echo(invocation(hosts, callee, command)))
        };
        let (request, respond) = start(&mut hosts);
        hosts.ok(callee, respond.with_error(Some("out of tea".into())));
        let error = hosts.wait(ANN, request).expect_err("the handler failed");
        assert_eq!(error.kind, ErrorKind::CommandFailed);
        assert!(error.message.ends_with("out of tea"));

        let (request, respond) = start(&mut hosts);
        let result = json(&"x".repeat(20_000));
        assert_eq!(
            hosts.error(callee, respond.with_result(result)).kind,
            ErrorKind::TooLarge
        );
        assert_eq!(hosts.failure(ANN, request), Some(ErrorKind::CommandFailed));

        let (request, _) = start(&mut hosts);
        assert_eq!(hosts.failure(ANN, request), Some(ErrorKind::Timeout));
        hosts.run(SECOND);
        assert_eq!(
            hosts
                .ok(callee, api::GetMetrics::new())
                .get("interbot_running_commands"),
            Some(0)
        );

        let (request, _) = start(&mut hosts);
        hosts.ok(callee, api::Cancel::new(command));
        assert_eq!(hosts.failure(ANN, request), Some(ErrorKind::CommandFailed));
    }
}

#[test]
fn new_registration_replaces_allow_list_and_subscription() {
    let mut hosts = Hosts::fixed(3);
    let old = register(&mut hosts, ANN, Allow::Members);
    let id_prefix = id(CAT).short();
    let new = register(&mut hosts, ANN, Allow::Only(vec!["bob".into(), id_prefix]));
    assert_eq!(hosts.events(ANN, old), [Event::Ended]);
    assert_eq!(
        hosts.error(CAT, call(Some("ann"))).kind,
        ErrorKind::PermissionDenied
    );
    hosts.send(BOB, call(Some("ann")));
    assert_eq!(invocation(&mut hosts, ANN, new).caller, named(BOB));

    hosts.ok(ANN, api::UnregisterCommand::new("echo"));
    assert_eq!(hosts.events(ANN, new), [Event::Ended]);
    assert_eq!(
        hosts.error(BOB, call(Some("ann"))).kind,
        ErrorKind::UnknownCommand
    );
}

#[test]
fn allowed_name_stops_matching_once_it_is_ambiguous() {
    let mut hosts = Hosts::fixed(3);
    register(&mut hosts, ANN, Allow::Only(vec!["bob".into()]));
    let impostor = api::NamedBot {
        name: "Bob".into(),
        ..named(CAT)
    };
    hosts.ok(
        ANN,
        api::SetMembers::new(vec![named(ANN), named(BOB), impostor]),
    );
    for caller in [BOB, CAT] {
        assert_eq!(
            hosts.error(caller, call(Some("ann"))).kind,
            ErrorKind::PermissionDenied
        );
    }
}

#[test]
fn voter_that_resigns_loses_access() {
    let mut hosts = Hosts::pair();
    let command = register(&mut hosts, ANN, Allow::Voters);
    hosts.send(BOB, call(Some("ann")));
    invocation(&mut hosts, ANN, command);
    hosts.ok(BOB, api::Resign::new());
    assert_eq!(
        hosts.error(BOB, call(Some("ann"))).kind,
        ErrorKind::PermissionDenied
    );
}

#[test]
fn call_all_reports_each_member_that_has_the_command() {
    let mut hosts = Hosts::fixed(3);
    let command = register(&mut hosts, BOB, Allow::Members);
    let call_all = api::CallAll::new("echo")
        .with_arguments(json("hi"))
        .with_timeout_ms(10_000);
    let results = |hosts: &mut Hosts, request| {
        hosts.run(11 * SECOND);
        let mut events = hosts.events(ANN, request);
        assert_eq!(events.pop(), Some(Event::Ended));
        let results = events.into_iter().map(|event| match event {
            Event::CallResult {
                from,
                result,
                error,
            } => (from, result, error.map(|error| error.kind)),
            other => panic!("unexpected {other:?}"),
        });
        results.collect::<Vec<_>>()
    };
    let request = hosts.subscribe(ANN, call_all.clone());
    let invocation = invocation(&mut hosts, BOB, command);
    hosts.ok(BOB, echo(invocation));
    assert_eq!(
        results(&mut hosts, request),
        [(named(BOB), json("hi"), None)]
    );

    let earlier = hosts.subscribe(ANN, call_all.clone());
    hosts.crash(BOB);
    hosts.crash(CAT);
    hosts.run(SECOND);
    let later = hosts.subscribe(ANN, call_all);
    for (request, error) in [
        (earlier, ErrorKind::Timeout),
        (later, ErrorKind::Unavailable),
    ] {
        assert_eq!(
            results(&mut hosts, request),
            [(named(BOB), Json::NULL, Some(error))]
        );
    }
}
