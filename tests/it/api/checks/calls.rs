//! Commands and claims.

use super::*;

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
