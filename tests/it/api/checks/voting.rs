//! Proposals, invitations and recoveries.

use super::*;

#[test]
fn change_must_suit_its_subject() {
    let mut hosts = Hosts::founder();
    let bob = id(BOB).to_string();
    hosts.ok(ANN, admission(BOB));
    hosts.ok(ANN, api::Propose::new(ProposedChange::remove(&bob, None)));
    let cutoff = Some(Network::START_TIME);
    let seconds = Some(UnixMillis(Network::START_TIME.0 / 1_000));
    for (change, expected) in [
        (admission(ANN).change, Some(InvalidState)),
        (ProposedChange::remove(&bob, None), Some(InvalidState)),
        (ProposedChange::remove(&bob, cutoff), None),
        (ProposedChange::remove(&bob, Some(UnixMillis(0))), None),
        (ProposedChange::remove(&bob, seconds), Some(InvalidArgument)),
        (ProposedChange::rename("ann", ""), Some(InvalidArgument)),
        (
            ProposedChange::set_role("ann", MemberRole::Learner, cutoff),
            Some(InvalidArgument),
        ),
    ] {
        let request = hosts.send(ANN, api::CheckProposal::new(change.clone()));
        assert_eq!(hosts.failure(ANN, request), expected, "{change:?}");
    }
    assert_eq!(
        hosts.error(ANN, api::SetMembers::new(Vec::new())).kind,
        InvalidState
    );
}

#[test]
fn removal_keeps_the_cutoff_of_a_reader_and_the_largest_json_integer_means_none() {
    let mut hosts = Hosts::founder();
    let bob = id(BOB).to_string();
    hosts.ok(ANN, admission(BOB));
    let earlier = Network::START_TIME.0 - 5;
    let demotion = ProposedChange::set_role(&bob, MemberRole::Reader, Some(UnixMillis(earlier)));
    hosts.ok(ANN, api::Propose::new(demotion));
    for (given, expected) in [(None, earlier), (Some(UnixMillis((1 << 53) - 1)), u64::MAX)] {
        let receipt = hosts.ok(ANN, api::Propose::new(ProposedChange::remove(&bob, given)));
        let proposal = hosts.ok(
            ANN,
            api::GetProposal::new(receipt.proposal.unwrap().to_string()),
        );
        let api::ProposalSubject::Remove { cutoff_at, .. } = proposal.change else {
            panic!("{proposal:?}")
        };
        assert_eq!(cutoff_at.0, expected);
    }
}

#[test]
fn submission_that_is_not_committed_in_ten_seconds_gets_a_pending_receipt() {
    let mut hosts = Hosts::pair();
    let feed = hosts.subscribe(ANN, api::Events::new());
    let settings = hosts.stored_settings();
    hosts.net.set_disk_stalled(at(BOB), true);
    assert_eq!(hosts.time_to_answer(ANN, admission(CAT)), 10 * SECOND);
    hosts.net.set_disk_stalled(at(BOB), false);
    hosts.run(10 * SECOND);
    assert_eq!(
        hosts.event_names(ANN, feed, "submission"),
        ["submission_ended"]
    );
    assert_eq!(
        hosts.stored_settings(),
        settings,
        "the submission is forgotten"
    );
}

#[test]
fn number_that_a_recovery_has_freed_does_not_identify_a_proposal() {
    let mut hosts = Hosts::pair();
    let height = hosts.status(ANN).height;
    hosts.ok(ANN, admission(CAT));
    let recovery = api::PrepareRecovery::new(vec!["ann".into(), "bob".into()]).with_height(height);
    let checkpoint = hosts.ok(ANN, recovery).checkpoint;
    hosts.ok(ANN, api::ConfirmCheckpoint::new(checkpoint));
    hosts.ok(
        BOB,
        api::FetchCheckpoint::new(checkpoint).with_source("ann@ann".to_string()),
    );
    hosts.ok(BOB, api::ConfirmCheckpoint::new(checkpoint));
    hosts.run(10 * SECOND);

    let number = hosts.ok(ANN, admission(4)).proposal.unwrap().to_string();
    assert_eq!(
        hosts.error(ANN, api::Withdraw::new(&number)).kind,
        Ambiguous
    );
    let exact = hosts.ok(ANN, api::GetProposal::new(number)).id;
    hosts.ok(ANN, api::Withdraw::new(exact.to_string()));
}

#[test]
fn source_of_a_checkpoint_is_checked_and_stored() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, admission(BOB));
    let fetch = |source: &str| {
        api::FetchCheckpoint::new(unknown_checkpoint(9)).with_source(source.to_string())
    };
    hosts.assert_all_fail(
        ANN,
        InvalidArgument,
        &requests![fetch("ann"), fetch("ann@a b")],
    );

    hosts.send(ANN, fetch(&format!("{}@bob", id(BOB))));
    hosts.run(SECOND);
    hosts.start(ANN, Start::Resume);
    hosts.run(5 * SECOND);
    assert_eq!(hosts.dials(ANN)[0], ("bob".into(), false));
}

#[test]
fn download_of_a_checkpoint_is_replaced_only_by_that_of_another() {
    let mut hosts = Hosts::founder();
    let fetches = [(1, BOB), (2, CAT), (2, CAT)].map(|(height, source)| {
        let source = format!("{}@{}", id(source), named(source));
        hosts.send(
            ANN,
            api::FetchCheckpoint::new(unknown_checkpoint(height)).with_source(source),
        )
    });
    let failures = fetches.map(|fetch| hosts.failure(ANN, fetch));
    assert_eq!(failures, [Cancelled, Unavailable, Unavailable].map(Some));
    assert_eq!(
        hosts
            .dials(ANN)
            .iter()
            .filter(|(address, _)| address == "bob")
            .count(),
        1
    );
}

#[test]
fn bot_that_accepts_no_links_cannot_invite_despite_its_address() {
    let mut hosts = Hosts::default();
    let mut options = options(ANN, create());
    options.capabilities = interbot::link::Capabilities::CLIENT_ONLY;
    hosts.open(ANN, options).unwrap();
    assert_eq!(hosts.error(ANN, api::Invite::new()).kind, InvalidState);
}

#[test]
fn restored_voter_refuses_decisions_and_warns_after_45_seconds() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, admission(BOB));
    hosts.restore();
    assert_eq!(hosts.time_to_answer(ANN, admission(CAT)), 5 * SECOND);
    let decisions = requests![
        admission(CAT),
        api::Invite::new(),
        api::Vote::new("1", Choice::No),
        api::Withdraw::new("1")
    ];
    hosts.assert_all_fail(ANN, NoQuorum, &decisions);
    hosts.ok(ANN, api::Invite::new().with_role(InvitedRole::Rejoin));

    hosts.run(39 * SECOND);
    assert_eq!(hosts.warnings(ANN), []);
    hosts.run(SECOND);
    assert_eq!(hosts.warnings(ANN), [WarningKind::Paused]);

    assert!(hosts.ok(ANN, api::Resume::new()).was_restored);
    for mark in ["membership/restored", "data/restored"] {
        assert_eq!(hosts.count_stored(ANN, mark), 0, "{mark}");
    }
}

#[test]
fn outdated_bot_refuses_what_needs_other_members() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    let mut upgraded = options(ANN, Start::Resume);
    upgraded.simulate_next_version = true;
    hosts.open(ANN, upgraded).unwrap();
    let mut rules = hosts.ok(ANN, api::GetRules::new());
    rules.protocol_version += 1;
    hosts.ok(ANN, api::Propose::new(ProposedChange::amend(rules)));
    hosts.run(10 * SECOND);

    hosts.start(BOB, Start::Resume);
    let started = hosts.net.now();
    hosts.ok(BOB, api::Ready::new());
    let requests = requests![
        api::Connect::new("ann", "ann"),
        api::Invite::new(),
        api::Vote::new("1", Choice::No),
        api::Withdraw::new("1"),
        call(Some("ann")),
    ];
    hosts.assert_all_fail(BOB, UnsupportedVersion, &requests);
    assert_eq!(hosts.net.now(), started);
}

#[test]
fn stop_stores_the_elapsed_part_of_a_voting_period() {
    let mut hosts = Hosts::pair();
    hosts.ok(ANN, admission(CAT));
    hosts.run(20 * SECOND);
    let remaining = |hosts: &mut Hosts| hosts.ok(ANN, api::GetProposal::new("2")).remaining_ms;
    let before = remaining(&mut hosts);
    hosts.ok(ANN, api::Stop::new());
    hosts.start(ANN, Start::Resume);
    assert_eq!(remaining(&mut hosts), before);
}

#[test]
fn vote_waits_only_for_an_unknown_proposal_with_a_full_id() {
    let mut hosts = Hosts::pair();
    hosts.ok(ANN, admission(CAT));
    let proposals = hosts.ok(ANN, api::ListProposals::new().with_include_closed(true));
    assert_eq!(proposals[0].remaining_ms, None);
    let mut unknown = proposals[1].id;
    unknown.number = 9;
    for (proposal, seconds) in [(proposals[0].id, 0), (proposals[1].id, 0), (unknown, 10)] {
        let vote = api::Vote::new(proposal.to_string(), Choice::No);
        assert_eq!(hosts.time_to_answer(BOB, vote).as_secs(), seconds);
    }
}

#[test]
fn pending_receipt_waits_for_the_first_links_and_names_the_missing_quorum() {
    let mut hosts = Hosts::pair();
    hosts.crash(BOB);
    hosts.start(ANN, Start::Resume);
    let rejoin = api::Invite::new().with_role(InvitedRole::Rejoin);
    assert_eq!(hosts.time_to_answer(ANN, rejoin), Duration::ZERO);
    assert_eq!(hosts.time_to_answer(ANN, admission(CAT)), 10 * SECOND);
    assert!(
        hosts
            .ok(ANN, api::Resign::new())
            .message
            .contains("Too few voters")
    );
}

#[test]
fn restored_bot_without_other_members_refuses_a_decision_at_once() {
    let mut hosts = Hosts::founder();
    hosts.restore();
    assert_eq!(hosts.time_to_answer(ANN, admission(BOB)), Duration::ZERO);
}

#[test]
fn recovery_ends_the_member_links_with_those_that_do_not_follow() {
    let mut hosts = Hosts::pair();
    let feed = hosts.subscribe(ANN, api::Events::new());
    let checkpoint = hosts
        .ok(ANN, api::PrepareRecovery::new(vec!["ann".into()]))
        .checkpoint;
    hosts.ok(ANN, api::ConfirmCheckpoint::new(checkpoint));
    assert!(!hosts.ok(ANN, api::GetMember::new("bob")).is_linked);
    let events = hosts.event_names(ANN, feed, "");
    assert!(events.contains(&"checkpoint_adopted") && !events.contains(&"member_added"));

    hosts.start(ANN, Start::Resume);
    let connect = api::Connect::new("bob", "bob");
    assert_eq!(hosts.error(ANN, connect.clone()).kind, InvalidState);
    let timeout = hosts.error(ANN, api::Ready::new().with_timeout_ms(1));
    assert!(timeout.message.contains("another branch"));
    hosts.crash(BOB);
    assert_eq!(hosts.error(ANN, connect).kind, Unavailable);
}

#[test]
fn fetch_times_out_after_30_minutes_although_the_download_goes_on() {
    let mut hosts = Hosts::founder();
    let fetch = api::FetchCheckpoint::new(unknown_checkpoint(9));
    let first = hosts.send(ANN, fetch.clone());
    for _ in 0..36 {
        assert!(hosts.response(ANN, first).is_none());
        // Like progress, a repetition gives the download another minute.
        hosts.send(ANN, fetch.clone());
        hosts.run(50 * SECOND);
    }
    assert_eq!(
        hosts.response(ANN, first).unwrap().unwrap_err().kind,
        Timeout
    );
}

#[test]
fn fetch_ends_when_its_checkpoint_is_adopted_in_another_way() {
    let mut hosts = Hosts::founder();
    let recovery = api::PrepareRecovery::new(vec!["ann".into()]);
    let checkpoint = hosts.ok(ANN, recovery.clone()).checkpoint;
    let [fetch, other] = [checkpoint, unknown_checkpoint(9)].map(api::FetchCheckpoint::new);
    for (fetch, is_answered) in [(fetch, true), (other, false)] {
        let fetch = hosts.send(ANN, fetch);
        let checkpoint = hosts.ok(ANN, recovery.clone()).checkpoint;
        hosts.ok(ANN, api::ConfirmCheckpoint::new(checkpoint));
        assert_eq!(
            matches!(hosts.response(ANN, fetch), Some(Ok(_))),
            is_answered
        );
    }
}

#[test]
fn preview_takes_no_names_from_the_downloaded_ledger() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    hosts.crash(BOB);
    hosts.ok(
        ANN,
        api::Propose::new(ProposedChange::rename("ann", "trusted")),
    );
    let recovery = api::PrepareRecovery::new(vec!["trusted".into()]);
    let checkpoint = hosts.ok(ANN, recovery).checkpoint;
    hosts.ok(ANN, api::ConfirmCheckpoint::new(checkpoint));

    hosts.start(BOB, Start::Resume);
    let preview = hosts
        .ok(BOB, api::FetchCheckpoint::new(checkpoint))
        .unwrap();
    assert_eq!(preview.voters, [named(ANN)]);
}

#[test]
fn invitations_are_listed_in_the_order_of_their_expiry() {
    let mut hosts = Hosts::founder();
    for minutes in [3, 1, 5, 2, 4] {
        hosts.ok(ANN, api::Invite::new().with_lifetime_ms(minutes * 60_000));
    }
    let invitations = hosts.ok(ANN, api::ListInvitations::new());
    assert!(invitations.is_sorted_by_key(|invitation| invitation.expires_at));
}

#[test]
fn invitation_has_only_the_warnings_that_apply_to_its_role() {
    let mut hosts = Hosts::pair();
    let warning =
        |hosts: &mut Hosts, role| hosts.ok(ANN, api::Invite::new().with_role(role)).warning;
    hosts.ok(
        ANN,
        api::SetAddresses::new(vec!["ann.example.org:7700".into()]),
    );
    assert_eq!(warning(&mut hosts, InvitedRole::Voter), None);

    for bot in 2..5 {
        hosts.ok(ANN, admission(bot));
    }
    assert!(
        warning(&mut hosts, InvitedRole::Learner)
            .unwrap()
            .contains("limit of 3 proposals")
    );
    assert_eq!(warning(&mut hosts, InvitedRole::Rejoin), None);

    hosts.ok(ANN, api::SetAddresses::new(Vec::new()));
    assert!(
        warning(&mut hosts, InvitedRole::Rejoin)
            .unwrap()
            .contains("its earlier address")
    );
}

#[test]
fn receipt_names_the_new_proposal_or_says_that_it_is_unconfirmed() {
    let mut hosts = Hosts::pair();
    assert!(
        hosts
            .ok(ANN, admission(CAT))
            .message
            .ends_with("It is proposal 2.")
    );
    hosts.net.set_disk_stalled(at(BOB), true);
    let request = hosts.send(ANN, admission(4));
    hosts.send(ANN, api::Stop::new());
    let Ok(api::Response::Propose(receipt)) = hosts.wait(ANN, request) else {
        panic!("the submission is pending");
    };
    assert!(receipt.message.contains("have not confirmed"));
}

#[test]
fn check_mentions_an_open_proposal_only_if_its_details_differ() {
    let mut hosts = Hosts::pair();
    let admit_as = |name: &str| ProposedChange::admit(id(CAT), None, name);
    hosts.ok(ANN, api::Propose::new(admit_as("cat")));
    for (name, warnings) in [("cat", 0), ("kitty", 1)] {
        assert_eq!(
            hosts.ok(ANN, api::CheckProposal::new(admit_as(name))).len(),
            warnings
        );
    }
}

#[test]
fn pause_after_a_restore_says_that_there_is_no_other_member() {
    let mut hosts = Hosts::founder();
    hosts.restore();
    assert!(
        hosts
            .status(ANN)
            .paused
            .unwrap()
            .contains("lists no other member")
    );
}

#[test]
fn proposals_of_a_former_voter_do_not_delay_its_applicants() {
    let mut hosts = Hosts::pair();
    for bot in 2..5 {
        hosts.ok(ANN, admission(bot));
    }
    hosts.ok(ANN, api::Resign::new());
    let warning = hosts.ok(ANN, api::Invite::new()).warning;
    assert!(!warning.unwrap_or_default().contains("proposals"));
}

#[test]
fn cancelled_submission_ends_without_an_event() {
    let mut hosts = Hosts::pair();
    let feed = hosts.subscribe(ANN, api::Events::new());
    hosts.net.set_disk_stalled(at(BOB), true);
    let request = hosts.send(ANN, admission(CAT));
    hosts.ok(ANN, api::Cancel::new(request));
    hosts.run(11 * SECOND);
    hosts.net.set_disk_stalled(at(BOB), false);
    hosts.run(10 * SECOND);
    hosts.ok(ANN, api::GetProposal::new("2"));
    assert_eq!(hosts.event_names(ANN, feed, "submission").len(), 0);
}

#[test]
fn timeout_of_a_new_voter_says_that_only_its_vote_is_missing() {
    let mut hosts = Hosts::founder();
    let invitation = hosts.ok(ANN, api::Invite::new().with_role(InvitedRole::Voter));
    hosts.net.set_disk_latency(SECOND / 2);
    hosts.start(BOB, join(&invitation));
    let ready = api::Ready::new().with_timeout_ms(200);
    let timeouts = (0..100).map_while(|_| hosts.call(BOB, ready.clone()).err());
    let message = timeouts.last().unwrap().message;
    assert!(message.contains("taken up its vote"), "{message}");
}

#[test]
fn receipt_of_a_bot_that_has_become_outdated_asks_for_an_upgrade() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    hosts.crash(BOB);
    let mut upgraded = options(ANN, Start::Resume);
    upgraded.simulate_next_version = true;
    hosts.open(ANN, upgraded).unwrap();
    let mut rules = hosts.ok(ANN, api::GetRules::new());
    rules.protocol_version += 1;
    hosts.ok(ANN, api::Propose::new(ProposedChange::amend(rules)));

    hosts.start(BOB, Start::Resume);
    let message = hosts.ok(BOB, api::Leave::new()).message;
    assert!(message.contains("after you upgrade"), "{message}");
}

#[test]
fn ambiguous_name_is_not_looked_up_among_former_members() {
    let mut hosts = Hosts::founder();
    for bot in [BOB, CAT] {
        hosts.ok(
            ANN,
            api::Propose::new(ProposedChange::admit(id(bot), None, "twin")),
        );
    }
    assert_eq!(
        hosts.error(ANN, api::PurgeHistory::new("twin")).kind,
        Ambiguous
    );
}
