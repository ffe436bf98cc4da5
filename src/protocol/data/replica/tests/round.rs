//! The timing and the evaluation of a round.

use super::*;
use crate::protocol::data::replica::neighbour_roots::SyncCandidate;
use crate::protocol::data::replica::round::SessionEnd;
use crate::protocol::data::replica::round::SyncRoundStep::{
    self, CollectReports, Evaluate, Query, Wait,
};

const SAME: RootSummary = SUMMARY;
const OTHER: RootSummary = RootSummary {
    root: OTHER_ROOT,
    ..SAME
};
const UNKNOWN: RootSummary = RootSummary { root: None, ..SAME };
const NEWER: RootSummary = RootSummary {
    has_newer_entries: true,
    ..SAME
};

fn random() -> Random {
    Random::derive(&[0; 32], "test")
}

/// Sends a query, and receives `reports` from the members 1, 2 and so on. Member 2 is a neighbour.
fn ask(round: &mut SyncRound, reports: &[RootSummary]) {
    let query = query(0, 0);
    round.on_query_sent(at(0), &query);
    for (member, summary) in (1..).zip(reports) {
        round.handle_report(
            at(0),
            &report(member, &query, *summary),
            [id(2)].into_iter(),
        );
    }
}

fn round_with(reports: &[RootSummary]) -> SyncRound {
    let mut round = SyncRound::new(at(0));
    ask(&mut round, reports);
    round
}

/// Advances the round of a bot that has four other members.
fn advance(round: &mut SyncRound, ms: u64) -> SyncRoundStep {
    round.advance(at(ms), 4, |_| ROOT)
}

/// Leaves the round without a neighbour to try. Returns `true` if it settles for its reports.
fn exhaust(round: &mut SyncRound) -> bool {
    round.handle_exhaustion(at(0), round.tally(|_| ROOT))
}

fn confirm(round: &mut SyncRound) {
    round.confirm(at(0), round.tally(|_| ROOT), &mut random());
}

#[test]
fn root_is_confirmed_by_more_matches_than_mismatches() {
    let unknown_and_newer = RootSummary {
        root: None,
        ..NEWER
    };
    for (reports, is_confirmed) in [
        (&[SAME][..], true),
        (&[NEWER], false),
        (&[SAME, OTHER], false),
        (&[SAME, UNKNOWN], false),
        (&[SAME, SAME, OTHER, UNKNOWN], true),
        (&[SAME, SAME, OTHER, OTHER], false),
        (&[SAME, SAME, OTHER, unknown_and_newer], false),
    ] {
        let tally = round_with(reports).tally(|_| ROOT);
        assert_eq!(tally.is_confirmed(), is_confirmed, "{tally:?}");
    }
    assert!(!round_with(&[UNKNOWN]).tally(|_| None).is_confirmed());
}

#[test]
fn outcome_of_a_session_replaces_a_differing_or_missing_report() {
    for (outcome, equivalent) in [(Converged, SAME), (Diverged, UNKNOWN), (Aborted, UNKNOWN)] {
        let expected = round_with(&[equivalent]).tally(|_| ROOT);
        for mut round in [round_with(&[OTHER]), round_with(&[])] {
            assert!(!round.is_confirming());
            round.set_outcome(id(1), outcome);
            assert_eq!(round.tally(|_| ROOT), expected);
            assert!(round.is_confirming());
        }
    }
}

#[test]
fn report_counts_only_for_the_latest_query_and_its_date() {
    let mut round = round_with(&[SAME]);
    ask(&mut round, &[]);
    for (ms, as_of) in [(1, date(0)), (0, date(1))] {
        let report = report(1, &query(0, ms), RootSummary { as_of, ..SAME });
        round.handle_report(at(0), &report, core::iter::empty());
        assert!(!round.tally(|_| ROOT).is_confirmed());
    }
}

#[test]
fn reports_are_awaited_until_they_are_decisive_or_overdue() {
    for reports in [&[SAME; 3][..], &[OTHER; 4]] {
        assert_eq!(advance(&mut round_with(reports), 0), Evaluate);
    }
    for (reports, deadline) in [(&[SAME][..], 5_000), (&[SAME, SAME, OTHER], 1_000)] {
        let mut round = round_with(reports);
        assert_eq!(advance(&mut round, deadline - 1), CollectReports);
        round.advance(at(deadline - 1), 4, |_| panic!("there is no new report"));
        assert_eq!(advance(&mut round, deadline), Evaluate);
        assert_eq!(round.wake_at(), None);
    }
}

#[test]
fn second_query_waits_for_propagation_and_third_for_the_rate_limit() {
    let mut round = round_with(&[]);
    assert!(!exhaust(&mut round));
    assert_eq!(advance(&mut round, 2_999), Wait);
    assert_eq!(advance(&mut round, 3_000), Query);

    ask(&mut round, &[]);
    assert!(!exhaust(&mut round));
    assert_eq!(advance(&mut round, 10_000), Wait);
    assert_eq!(round.wake_at(), Some(at(10_500)));
    assert_eq!(advance(&mut round, 10_500), Query);
}

#[test]
fn new_round_forgets_its_sessions_and_queries_at_a_recent_date() {
    let wall = now(2 * HOUR).wall;
    let mut round = round_with(&[SAME]);
    round.set_outcome(id(1), Converged);
    assert_eq!(round.next_as_of(wall, date(0)), date(0));
    confirm(&mut round);
    assert!(!round.is_active(at(HOUR - 1)) && round.is_active(at(2 * HOUR)));
    assert_eq!(advance(&mut round, HOUR - 1), Wait);

    assert_eq!(advance(&mut round, 2 * HOUR), Query);
    assert!(!round.has_outcome(&id(1)));
    assert_eq!(round.next_as_of(wall, date(0)), date(2 * HOUR - 3_000));
}

#[test]
fn rounds_without_a_match_withdraw_the_confirmation_and_back_off() {
    let mut round = round_with(&[SAME]);
    confirm(&mut round);
    for seconds in [10, 20, 40, 80, 160, 320, 640, 1_280, 2_560, 2_560] {
        ask(&mut round, &[UNKNOWN]);
        assert!(!exhaust(&mut round));
        assert_eq!(round.wake_at(), Some(at(seconds * 1_000)));
        assert_eq!((round.confirmations(), round.mismatches()), (None, 1));
        assert!(round.is_confirming());
    }
}

#[test]
fn tie_suffices_at_once_and_a_minority_after_three_rounds() {
    let mut round = round_with(&[]);
    for _ in 0..2 {
        ask(&mut round, &[SAME, OTHER]);
        assert!(exhaust(&mut round));
        confirm(&mut round);
        assert_eq!((round.confirmations(), round.mismatches()), (Some(1), 1));

        ask(&mut round, &[SAME, OTHER, OTHER]);
        assert_limit(3, || !exhaust(&mut round));
        confirm(&mut round);
        assert!(exhaust(&mut round));
    }
}

#[test]
fn round_is_brought_forward_only_without_a_confirmation() {
    let mut round = round_with(&[SAME]);
    confirm(&mut round);
    round.start_if_unconfirmed(at(0), true);
    assert!(!round.is_active(at(5_000)));

    round.mark_unsynchronised(at(0), &mut random());
    round.schedule(at(HOUR));
    assert!(!round.is_active(at(2_999)) && round.is_active(at(5_000)));
    round.start_if_unconfirmed(at(0), true);
    assert!(round.is_active(at(0)));

    round.suspend(at(0), false);
    for has_other_members in [false, true] {
        round.start_if_unconfirmed(at(0), has_other_members);
        assert_eq!(round.is_active(at(0)), has_other_members);
    }
}

#[test]
fn round_is_not_repeated_while_reports_may_arrive() {
    let mut round = round_with(&[SAME]);
    confirm(&mut round);
    for (ms, is_repeated) in [(999, false), (1_000, true)] {
        round.repeat(at(ms));
        assert_eq!(round.is_active(at(ms)), is_repeated);
    }
}

#[test]
fn round_waits_a_minute_for_a_neighbour_that_is_catching_up() {
    let mut round = round_with(&[]);
    assert!(round.try_wait_for_neighbour(at(59_999)));
    assert!(!round.try_wait_for_neighbour(at(60_000)));
    assert_eq!(round.wake_at(), Some(at(60_999)));
}

#[test]
fn confirmation_of_a_member_lasts_fifteen_seconds() {
    let mut round = round_with(&[SAME, OTHER, OTHER]);
    round.set_outcome(id(2), Converged);
    let unconfirmed =
        |ms| round.unconfirmed(at(ms), (1..=5).map(id), |_, bot| *bot != id(5), |_| ROOT);
    assert_eq!(unconfirmed(14_999), [3, 4].map(id));
    assert_eq!(unconfirmed(15_000), [1, 2, 3, 4, 5].map(id));
}

#[test]
fn member_outside_the_sample_is_unconfirmed_until_another_has_confirmed() {
    let round = round_with(&[OTHER]);
    let unconfirmed = round.unconfirmed(at(0), (1..=3).map(id), |_, bot| *bot != id(3), |_| ROOT);
    assert_eq!(unconfirmed, [1, 2, 3].map(id));
}

fn candidate(member: u8, aborted_sessions: u32) -> SyncCandidate {
    SyncCandidate {
        link: LinkId(member.into()),
        id: id(member),
        summary: SAME,
        aborted_sessions,
    }
}

#[test]
fn neighbours_are_tried_by_support_for_their_root_and_aborted_ones_last() {
    let newest = date(1);
    let boastful = RootSummary { newest, ..SAME };
    let mut round = round_with(&[OTHER, boastful, UNKNOWN, OTHER, UNKNOWN]);
    let candidates = [
        candidate(4, 1),
        candidate(3, 0),
        candidate(2, 0),
        candidate(1, 0),
    ];
    for next in candidates.iter().rev() {
        assert_eq!(round.best_neighbour(&candidates), Some(next.link));
        round.set_outcome(next.id, Diverged);
    }
    assert_eq!(round.best_neighbour(&candidates), None);
}

#[test]
fn stalled_neighbour_comes_after_one_that_was_cut_short() {
    // Each id would win a tie in one of the two orders.
    for (stalled, cut_short) in [(1, 2), (2, 1)] {
        let mut round = round_with(&[OTHER; 2]);
        round.on_session_ended(at(0), id(stalled), SessionEnd::Stalled);
        round.on_session_ended(at(0), id(cut_short), SessionEnd::CutShort);
        let best = round.best_neighbour(&[candidate(1, 0), candidate(2, 0)]);
        assert_eq!(best, Some(LinkId(cut_short.into())));
    }
}

#[test]
fn new_entries_are_confirmed_by_the_remaining_query_before_another_session() {
    let mut round = SyncRound::new(at(0));
    round.on_entry_accepted();
    for next in [None, Some(ANN)] {
        ask(&mut round, &[]);
        assert_eq!(round.best_neighbour(&[candidate(1, 0)]), Some(ANN));
        round.on_entry_accepted();
        assert_eq!(round.best_neighbour(&[candidate(1, 0)]), next);
    }
}

///
#[test]
fn fetching_an_old_entry_withdraws_the_confirmation() {
    let mut bot = Bot::synchronised();
    let recent = entry(3, 5_000, "b", b"");
    bot.fetch(core::slice::from_ref(&recent));
    assert!(bot.is_synchronised());
    bot.fetch(&[recent, note("a")]);
    assert!(!bot.is_synchronised());
}

///
#[test]
fn diverged_session_with_a_neighbour_of_another_quota_withdraws_the_confirmation() {
    let mut bot = Bot::synchronised();
    for (quota, warnings) in [
        (Quota::default(), 0),
        (Quota::new(1, 1), 1),
        (Quota::new(2, 2), 0),
    ] {
        bot.receive(ANN, DataMessage::Quota(quota)).unwrap();
        assert_eq!(bot.actions().len(), warnings);
    }
    bot.fetch(&[]);
    assert!(bot.is_synchronised());
    bot.fetch(&[entry(9, 1, "a", b"")]);
    assert!(!bot.is_synchronised());
}

///
#[test]
fn diverged_session_leaves_the_confirmation_to_a_round_in_progress() {
    let mut bot = Bot::synchronised();
    bot.receive(ANN, DataMessage::Quota(Quota::new(1, 1)))
        .unwrap();
    bot.replica.sync(bot.now);
    bot.fetch(&[entry(9, 1, "a", b"")]);
    assert!(bot.is_synchronised());
}

#[test]
fn comparing_roots_asks_again_only_if_a_member_has_not_confirmed() {
    for (members, unconfirmed) in [(3, vec![]), (4, vec![id(3)])] {
        let mut bot = Bot::synchronised();
        bot.replica.set_policy(bot.now, policy(members));
        bot.fetch(&[]);
        assert_eq!(bot.replica.compare_roots(bot.now), unconfirmed);
        assert_eq!(bot.sent(ANN).len(), unconfirmed.len());
    }
}

#[test]
fn converged_session_of_either_side_starts_the_round_at_once() {
    for is_served in [false, true] {
        let mut bot = unconfirmed();
        if is_served {
            bot.receive(ANN, comparison()).unwrap();
        }
        let status = DataMessage::Status(bot.summary());
        bot.receive(ANN, status).unwrap();
        assert_eq!(bot.replica.round.is_collecting_reports(), is_served);
    }
    for (author, state) in [(3, SyncState::Querying), (9, SyncState::Confirming)] {
        let mut bot = unconfirmed();
        bot.fetch(&[entry(author, 1, "a", b"")]);
        assert_eq!(bot.replica.state(), state);
    }
}

#[test]
fn round_starts_one_session_without_waiting_for_reports() {
    let mut bot = Bot::linked();
    bot.receive(ANN, DataMessage::Status(SUMMARY)).unwrap();
    bot.discard_output();
    for (ms, has_requests) in [(1, true), (2, false), (5_000, false)] {
        bot.wait_until(ms);
        assert_eq!(!bot.sent(ANN).is_empty(), has_requests);
    }
}

#[test]
fn round_is_held_up_for_a_minute_by_a_neighbour_that_fetches_from_this_bot() {
    let mut bot = Bot::linked();
    bot.receive(BOB, push_of(&note("a"))).unwrap();
    bot.receive(
        ANN,
        DataMessage::Status(RootSummary {
            entries: 0,
            ..SUMMARY
        }),
    )
    .unwrap();
    for (ms, is_waiting) in [(5_000, true), (59_000, true), (60_000, false)] {
        bot.now = now(ms);
        bot.receive(ANN, comparison()).unwrap();
        assert_eq!(bot.replica.round.is_collecting_reports(), is_waiting);
    }
    let next_query = bot.replica.round.wake_at();
    assert_eq!(next_query, Some(at(63_000)));
}

///
#[test]
fn round_queries_again_before_the_next_session_if_one_has_delivered_entries() {
    // The entry of a stranger keeps the session from confirming the root.
    let refused = entry(9, 1, "a", b"");
    for (entries, next_session) in [
        (vec![refused.clone()], Some(BOB)),
        (vec![refused, note("a")], None),
    ] {
        let mut bot = Bot::linked();
        for link in [ANN, BOB] {
            bot.receive(link, DataMessage::Status(SUMMARY)).unwrap();
        }
        bot.wait_until(5_000);
        bot.fetch(&entries);
        assert_eq!(bot.session_link(), next_session);
    }
}

/// Returns a bot in its first round, whose root Bob and member 3 have confirmed.
fn confirmed_without_ann() -> Bot {
    let mut bot = Bot::linked();
    bot.replica.handle_link_up(bot.now, LinkId(3), id(3));
    let status = DataMessage::Status(bot.summary());
    // The first STATUS only starts the round.
    for link in [BOB, BOB, LinkId(3)] {
        bot.receive(link, status.clone()).unwrap();
    }
    bot
}

///
#[test]
fn confirmed_round_does_not_skip_a_neighbour_with_another_root() {
    let mut bot = confirmed_without_ann();
    // Ann's root arrives just as the wait for the reports ends.
    bot.now = now(5_000);
    bot.receive(ANN, DataMessage::Status(SUMMARY)).unwrap();
    assert_eq!(bot.replica.state(), SyncState::Fetching { from: id(1) });
}

///
#[test]
fn round_returns_to_a_neighbour_that_reconnects_with_more_entries() {
    let mut bot = confirmed_without_ann();
    let matching = DataMessage::Status(bot.summary());
    bot.receive(ANN, matching).unwrap();

    bot.replica.handle_link_down(bot.now, ANN);
    bot.replica.handle_link_up(bot.now, ANN, id(1));
    bot.receive(ANN, DataMessage::Status(SUMMARY)).unwrap();
    bot.wait_until(5_000);
    assert_eq!(bot.replica.state(), SyncState::Fetching { from: id(1) });
}

/// The limit that follows R-16.
#[test]
fn neighbour_with_a_slow_clock_confirms_a_bot_that_lacks_its_entries() {
    let mut bot = confirmed_without_ann();
    // Ann's clock is 400 s slow. Her entries are recent, so the root that she announces is empty.
    let summary = RootSummary {
        as_of: watermark::max_as_of(UnixMillis(START - 400_000)),
        entries: 100,
        ..bot.summary()
    };
    bot.receive(ANN, DataMessage::Status(summary)).unwrap();
    bot.wait_until(5_000);
    let confirmed_by_all = SyncState::Synchronised { confirmations: 3 };
    assert_eq!(bot.replica.state(), confirmed_by_all);
}

#[test]
fn round_that_has_merged_nothing_reports_only_the_state() {
    let mut bot = Bot::linked();
    let status = DataMessage::Status(bot.summary());
    for link in [ANN, BOB] {
        bot.receive(link, status.clone()).unwrap();
    }
    bot.discard_output();

    bot.wait_until(5_000);
    assert!(matches!(
        bot.actions()[..],
        [DataAction::Notify(DataEvent::State(_))]
    ));
}

#[test]
fn round_settles_for_one_confirmation_and_reports_what_it_has_merged() {
    let mut bot = Bot::linked();
    let status = DataMessage::Status(bot.summary());
    for _ in 0..2 {
        bot.receive(BOB, status.clone()).unwrap();
    }
    bot.fetch(&[entry(9, 1, "a", b"")]);
    for (ms, is_synchronised) in [(5_000, false), (8_000, false), (13_000, true)] {
        bot.wait_until(ms);
        assert_eq!(bot.is_synchronised(), is_synchronised);
    }
    let report = MergeReport {
        rejected: 1,
        ..MergeReport::default()
    };
    assert!(
        bot.actions()
            .contains(&DataAction::Notify(DataEvent::Merged(report)))
    );
}
