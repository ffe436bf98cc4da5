//! Registering, calling and answering commands, and claiming tasks.

use interbot::api::Response;

use super::*;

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

fn demote_bob(hosts: &mut Hosts) {
    let change = ProposedChange::set_role("bob", MemberRole::Reader, None);
    hosts.ok(ANN, api::Propose::new(change));
    hosts.run(SECOND);
}

#[test]
fn commands_and_addresses_must_fit_the_bot_info() {
    let mut hosts = Hosts::fixed(1);
    let command = |n: usize| api::RegisterCommand::new(format!("c{n}")).with_help("h".repeat(100));
    let fitting = (0..32)
        .take_while(|n| hosts.call(ANN, command(*n)).is_ok())
        .count();
    let too_large = requests![
        command(fitting),
        api::SetAddresses::new(vec!["a".repeat(190)])
    ];
    hosts.assert_all_fail(ANN, TooLarge, &too_large);

    // A replacement needs no more room.
    hosts.ok(ANN, command(0));
    hosts.ok(ANN, api::SetAddresses::new(vec!["new".into()]));
    assert_eq!(
        hosts.ok(ANN, api::GetMember::new("ann")).commands.len(),
        fitting
    );
}

#[test]
fn at_most_256_calls_are_pending() {
    for callee in ["ann", "bob"] {
        let mut hosts = Hosts::fixed(2);
        register(&mut hosts, ANN, Allow::Members);
        hosts.net.pause(at(BOB), 5 * SECOND);
        for _ in 0..256 {
            hosts.send(ANN, call(Some(callee)));
        }
        assert_eq!(hosts.error(ANN, call(Some(callee))).kind, Busy);
        assert_eq!(hosts.unanswered(ANN), 256);
        assert_eq!(
            hosts.call(ANN, api::CallAll::new("echo")).is_ok(),
            callee == "ann"
        );
    }
}

#[test]
fn at_most_256_calls_wait_three_seconds_for_their_command() {
    let mut hosts = Hosts::isolated(2);
    hosts.ok(ANN, api::Ready::new());
    assert_eq!(hosts.time_to_answer(ANN, call(None)), 3 * SECOND);
    for _ in 0..257 {
        hosts.send(ANN, call(None));
    }
    assert_eq!(hosts.unanswered(ANN), 256);
}

#[test]
fn wait_for_a_command_counts_towards_the_timeout_of_the_call() {
    let mut hosts = Hosts::isolated(2);
    let expired = hosts.send(ANN, call(None).with_timeout_ms(1_000));
    hosts.send(ANN, call(None));
    assert_eq!(hosts.failure(ANN, expired), Some(UnknownCommand));
    let command = register(&mut hosts, ANN, Allow::Members);
    assert_eq!(invocation(&mut hosts, ANN, command).timeout_ms, 29_000);
}

#[test]
fn size_of_a_result_matters_only_if_it_is_sent() {
    let mut hosts = Hosts::fixed(1);
    let command = register(&mut hosts, ANN, Allow::Members);
    for (len, error) in [(16_384, None), (16_385, Some("no tea".to_string()))] {
        hosts.send(ANN, call(None));
        let respond = echo(invocation(&mut hosts, ANN, command));
        hosts.ok(
            ANN,
            respond.with_result(value_of_len(len)).with_error(error),
        );
    }
    let unknown = api::Respond::new(9).with_result(value_of_len(16_385));
    assert_eq!(hosts.error(ANN, unknown).kind, NotFound);
}

#[test]
fn cancelling_a_registration_withdraws_only_its_own_command() {
    let mut hosts = Hosts::fixed(2);
    let command = register(&mut hosts, ANN, Allow::Members);
    let other = hosts.subscribe(ANN, api::RegisterCommand::new("other"));
    hosts.send(BOB, call(None));
    let running = invocation(&mut hosts, ANN, command);

    hosts.ok(ANN, api::Cancel::new(other));
    hosts.ok(ANN, echo(running));
    hosts.run(5 * SECOND);
    assert_eq!(hosts.ok(BOB, api::GetMember::new("ann")).commands.len(), 1);
    assert_eq!(
        hosts
            .error(ANN, api::Call::new("other").with_member("ann".to_string()))
            .kind,
        UnknownCommand
    );
}

#[test]
fn only_an_unknown_name_in_an_allow_list_causes_a_warning() {
    let mut hosts = Hosts::founder();
    register(
        &mut hosts,
        ANN,
        Allow::Only(vec!["ann".into(), id(BOB).to_string()]),
    );
    assert_eq!(hosts.warnings(ANN), []);
    register(&mut hosts, ANN, Allow::Only(vec!["bob".into()]));
    assert_eq!(hosts.warnings(ANN), [WarningKind::AllowList]);
}

#[test]
fn demoted_member_runs_no_command_and_is_not_reported_as_a_callee() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    let command = register(&mut hosts, BOB, Allow::Members);
    hosts.run(3 * SECOND);
    let earlier = hosts.subscribe(ANN, api::CallAll::new("echo").with_timeout_ms(8_000));
    invocation(&mut hosts, BOB, command);

    demote_bob(&mut hosts);
    let later = hosts.subscribe(ANN, api::CallAll::new("echo").with_timeout_ms(8_000));
    hosts.run(10 * SECOND);
    assert_eq!(hosts.events(BOB, command), []);
    for request in [earlier, later] {
        assert_eq!(hosts.events(ANN, request), [Event::Ended]);
    }
    hosts.assert_all_fail(
        ANN,
        UnknownCommand,
        &requests![call(None), call(Some("bob"))],
    );
}

#[test]
fn silent_member_without_the_command_is_not_reported_as_a_callee() {
    let mut hosts = Hosts::fixed(2);
    hosts.run(3 * SECOND);
    hosts.net.pause(at(BOB), 5 * SECOND);
    let request = hosts.subscribe(ANN, api::CallAll::new("echo").with_timeout_ms(1_000));
    hosts.run(3 * SECOND);
    assert_eq!(hosts.events(ANN, request), [Event::Ended]);
}

#[test]
fn waiting_claim_cannot_be_renewed_and_fails_at_a_demotion() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    hosts.ok(ANN, claim().with_needs_renewal(true));
    let waiting = hosts.send(BOB, claim().with_needs_renewal(true));
    assert!(!hosts.ok(BOB, api::RenewClaim::new("jobs", "tea")));
    assert!(!hosts.ok(ANN, api::RenewClaim::new("jobs", "other")));
    demote_bob(&mut hosts);
    assert_eq!(hosts.failure(BOB, waiting), Some(PermissionDenied));
}

#[test]
fn claim_that_has_ended_cannot_be_renewed() {
    for is_cancelled in [false, true] {
        let mut hosts = Hosts::fixed(1);
        let held = hosts.subscribe(ANN, claim().with_needs_renewal(true));
        if is_cancelled {
            hosts.ok(ANN, api::Cancel::new(held));
        } else {
            hosts.ok(ANN, api::CompleteClaim::new("jobs", "tea"));
        }
        assert_eq!(hosts.events(ANN, held), [Event::Ended]);
        assert!(!hosts.ok(ANN, api::RenewClaim::new("jobs", "tea")));
    }
}

#[test]
fn call_prefers_another_member_and_outlasts_the_cancellation_of_another_request() {
    let mut hosts = Hosts::fixed(2);
    let [own, remote] = [ANN, BOB].map(|bot| register(&mut hosts, bot, Allow::Members));
    hosts.run(3 * SECOND);
    let request = hosts.send(ANN, call(None));
    hosts.ok(ANN, api::Cancel::new(own));
    let running = invocation(&mut hosts, BOB, remote);
    hosts.ok(BOB, echo(running));
    assert_eq!(hosts.failure(ANN, request), None);
}
