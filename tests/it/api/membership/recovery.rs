//! Recoveries, checkpoints, and the pause after a restore.

use super::*;

#[test]
fn recovery_is_prepared_fetched_and_confirmed() {
    let mut hosts = Hosts::pair();
    let preview = hosts.ok(ANN, api::PrepareRecovery::new(vec!["ann".into()]));
    assert_eq!(
        (&preview.voters[..], &preview.demoted[..]),
        (&[named(ANN)][..], &[named(BOB)][..])
    );
    let checkpoint = preview.checkpoint;
    let fetch = api::FetchCheckpoint::new(checkpoint).with_source(Some("ann@ann".into()));
    assert_eq!(hosts.error(BOB, fetch.clone()).kind, ErrorKind::Unavailable);
    assert_eq!(
        hosts
            .error(BOB, api::ConfirmCheckpoint::new(checkpoint))
            .kind,
        ErrorKind::InvalidState
    );

    hosts.ok(ANN, api::ConfirmCheckpoint::new(checkpoint));
    assert_eq!(hosts.ok(BOB, fetch.clone()), Some(preview));
    hosts.ok(BOB, api::ConfirmCheckpoint::new(checkpoint));
    assert_eq!(hosts.ok(BOB, api::GetHealth::new()).checkpoint, checkpoint);
    assert_eq!(hosts.ok(BOB, fetch), None);
}

#[test]
fn end_of_a_download_keeps_the_member_link_with_its_source() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    let feed = hosts.subscribe(BOB, api::Events::new());
    let fetch = api::FetchCheckpoint::new(unknown_checkpoint(9));
    hosts.error(BOB, fetch.with_source("ann@ann".to_string()));
    assert_eq!(hosts.event_names(BOB, feed, "link").len(), 0);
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
