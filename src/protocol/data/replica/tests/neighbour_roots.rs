//! When roots are announced, and when a differing root leads to a session.

use super::*;
use crate::protocol::data::replica::neighbour_roots::LocalExtent;

const LOCAL: LocalExtent = LocalExtent {
    entries: 100,
    newest: date(0),
};

/// Returns the neighbours of a bot whose id is above Ann's and below Bob's.
fn linked() -> NeighbourRoots {
    let [ann, local, bob] = [1, 2, 3].map(|byte| BotId::from_bytes_unchecked([byte; 32]));
    let mut neighbours = NeighbourRoots::new(at(0), local);
    neighbours.insert(ANN, ann);
    neighbours.insert(BOB, bob);
    neighbours
}

fn with_entries(entries: u64) -> RootSummary {
    RootSummary { entries, ..SUMMARY }
}

/// Delivers a STATUS with another root. Returns `true` if it is answered.
fn differ(neighbours: &mut NeighbourRoots, ms: u64, link: LinkId, summary: RootSummary) -> bool {
    neighbours.handle_mismatch(at(ms), link, summary, false, false, LOCAL)
}

fn backlog(neighbours: &mut NeighbourRoots, ms: u64, summary: RootSummary) {
    neighbours.handle_mismatch(at(ms), BOB, summary, false, true, LOCAL);
}

/// Runs a session with Bob that delivers nothing.
fn session(neighbours: &mut NeighbourRoots, ms: u64, outcome: SyncOutcome) {
    neighbours.on_session_started(at(ms), BOB);
    neighbours.on_session_ended(at(ms), BOB, outcome, 0);
}

#[test]
fn root_is_announced_only_where_it_is_news() {
    let mut neighbours = linked();
    neighbours.set_announced(at(0), ANN, ROOT);
    assert_eq!(neighbours.begin_announcement(at(0), ROOT), [BOB]);
    neighbours.remove(BOB);
    assert_eq!(neighbours.begin_announcement(at(0), OTHER_ROOT), [ANN]);
}

#[test]
fn announcement_is_brought_forward_but_never_postponed() {
    let mut neighbours = linked();
    neighbours.begin_announcement(at(0), ROOT);
    assert_eq!(neighbours.announce_at(), at(60_000));
    for ms in [0, 1] {
        neighbours.announce_to_muted(at(ms));
    }
    assert_eq!(neighbours.announce_at(), at(10_000));
    for ms in [2, 3] {
        neighbours.announce_soon(at(ms));
    }
    assert_eq!(neighbours.announce_at(), at(202));
}

#[test]
fn smaller_id_initiates_and_the_other_side_answers_with_its_root() {
    for (link, due, is_answered) in [(BOB, 0, false), (ANN, 5_000, true)] {
        let mut neighbours = linked();
        assert!(!differ(&mut neighbours, 0, link, SUMMARY));
        assert_eq!(differ(&mut neighbours, 1, link, SUMMARY), is_answered);
        assert_eq!(neighbours.next_session_at(), Some(at(due)));

        neighbours.handle_match(link, SUMMARY);
        assert_eq!(neighbours.next_session_at(), None);
    }
}

#[test]
fn neighbour_that_is_behind_gets_limited_time_to_catch_up() {
    for (entries, due) in [(1_100, 11_000), (9_000_000, 610_000)] {
        let mut neighbours = linked();
        let local = LocalExtent { entries, ..LOCAL };
        neighbours.handle_mismatch(at(0), BOB, SUMMARY, true, false, local);
        assert_eq!(neighbours.next_session_at(), Some(at(due)));

        differ(&mut neighbours, 1, BOB, SUMMARY);
        assert_eq!(neighbours.next_session_at(), Some(at(1)));
    }
}

#[test]
fn progress_is_announced_every_two_seconds_to_neighbours_with_far_more_entries() {
    let mut neighbours = linked();
    differ(&mut neighbours, 0, ANN, with_entries(164));
    differ(&mut neighbours, 0, BOB, with_entries(165));
    neighbours.set_announced(at(0), BOB, ROOT);
    for (ms, has_progress, expected) in [
        (1_999, true, &[][..]),
        (2_000, false, &[]),
        (2_000, true, &[BOB]),
    ] {
        if has_progress {
            neighbours.on_progress();
        }
        assert_eq!(
            neighbours.begin_progress_announcement(at(ms), 100, None),
            expected
        );
    }
}

#[test]
fn neighbour_that_announces_progress_is_left_alone_unless_a_confirmation_is_needed() {
    let mut neighbours = linked();
    let downloading = RootSummary {
        is_synchronised: false,
        ..with_entries(0)
    };
    for ms in [0, 5_000] {
        backlog(&mut neighbours, ms, downloading);
    }
    assert_eq!(neighbours.due_pull(at(5_000), LOCAL), None);
    assert_eq!(neighbours.next_session_at(), Some(at(15_100)));
    assert_eq!(
        [14_999, 15_000].map(|ms| neighbours.candidates(at(ms), 100).len()),
        [0, 1]
    );

    // A dropped push needs a session in the same way as a confirmation does.
    neighbours.on_push_dropped(at(6_000), BOB);
    backlog(&mut neighbours, 6_000, downloading);
    assert_eq!(neighbours.due_pull(at(6_000), LOCAL), Some(BOB));
}

#[test]
fn sessions_and_pulls_keep_their_minimum_intervals() {
    let mut neighbours = linked();
    session(&mut neighbours, 0, Converged);
    assert_eq!(neighbours.next_session_at(), None);
    differ(&mut neighbours, 1, BOB, SUMMARY);
    assert_eq!(neighbours.due_session(at(4_999), 100), None);
    assert_eq!(neighbours.due_session(at(5_000), 100), Some(BOB));

    session(&mut neighbours, 5_000, Converged);
    backlog(&mut neighbours, 5_001, SUMMARY);
    assert_eq!(neighbours.due_pull(at(5_499), LOCAL), None);
    assert_eq!(neighbours.due_pull(at(5_500), LOCAL), Some(BOB));

    session(&mut neighbours, 5_500, Converged);
    backlog(&mut neighbours, 9_000, SUMMARY);
    assert_eq!(neighbours.next_pull_at(), Some(at(9_000)));
}

#[test]
fn backlog_replaces_the_scheduled_session_with_a_pull() {
    let mut neighbours = linked();
    differ(&mut neighbours, 0, BOB, SUMMARY);
    assert_eq!(neighbours.next_pull_at(), None);
    backlog(&mut neighbours, 0, SUMMARY);
    assert_eq!(neighbours.next_pull_at(), Some(at(0)));
    assert_eq!(neighbours.next_session_at(), Some(at(10_000)));
}

#[test]
fn session_is_postponed_while_the_neighbour_pulls() {
    for (is_served, entries, due) in [(true, 0, 10_100), (false, 0, 0), (true, 100, 0)] {
        let mut neighbours = linked();
        if is_served {
            neighbours.on_sync_request(at(0), BOB);
        }
        for due in [0, due] {
            differ(&mut neighbours, 0, BOB, with_entries(entries));
            assert_eq!(neighbours.next_session_at(), Some(at(due)));
        }
    }
}

#[test]
fn unproductive_sessions_back_off_up_to_an_hour_despite_backlogs() {
    let mut neighbours = linked();
    for count in 1..40 {
        session(&mut neighbours, 0, Diverged);
        backlog(&mut neighbours, 1, SUMMARY);
        assert_eq!(
            neighbours.next_session_at(),
            Some(at(HOUR.min(20_000 << count)))
        );
        assert_eq!(neighbours.next_pull_at(), None);
    }
}

#[test]
fn match_or_converged_session_ends_the_backoff() {
    for is_match in [true, false] {
        let mut neighbours = linked();
        session(&mut neighbours, 0, Diverged);
        if is_match {
            neighbours.handle_match(BOB, SUMMARY);
        } else {
            session(&mut neighbours, 0, Converged);
        }
        differ(&mut neighbours, 0, BOB, SUMMARY);
        assert_eq!(neighbours.next_session_at(), Some(at(5_000)));
    }
}

#[test]
fn only_consecutive_aborted_sessions_count() {
    let mut neighbours = linked();
    for (outcome, count) in [(Aborted, 1), (Aborted, 2), (Diverged, 0)] {
        session(&mut neighbours, 0, outcome);
        assert_eq!(neighbours.aborted_sessions(BOB), count);
    }
}

#[test]
fn match_cancels_a_pull_only_if_it_covers_all_entries() {
    let mut neighbours = linked();
    backlog(&mut neighbours, 0, SUMMARY);
    for (newest, pull_at) in [(date(1), Some(at(0))), (date(0), None)] {
        neighbours.handle_match(BOB, RootSummary { newest, ..SUMMARY });
        assert_eq!(neighbours.next_pull_at(), pull_at);
    }
}

#[test]
fn pull_is_cancelled_once_this_bot_has_overtaken_the_neighbour() {
    for (entries, ms, is_due) in [
        (164, 0, true),
        (165, 0, false),
        (100, 1, false),
        (99, 1, true),
    ] {
        let mut neighbours = linked();
        backlog(&mut neighbours, 0, SUMMARY);
        let newest = date(ms);
        let due = neighbours.due_pull(at(0), LocalExtent { entries, newest });
        assert_eq!(due.is_some(), is_due, "{entries} entries");
    }
}

#[test]
fn only_a_session_settles_a_dropped_push() {
    let mut neighbours = linked();
    neighbours.on_push_dropped(at(0), ANN);
    assert_eq!(neighbours.next_pull_at(), None, "Ann has announced no root");

    neighbours.handle_match(BOB, SUMMARY);
    neighbours.on_push_dropped(at(0), BOB);
    neighbours.handle_match(BOB, with_entries(0));
    assert_eq!(neighbours.due_pull(at(0), LOCAL), Some(BOB));

    session(&mut neighbours, 0, Converged);
    backlog(&mut neighbours, 0, with_entries(0));
    assert_eq!(neighbours.due_pull(at(500), LOCAL), None);
}

///
#[test]
fn neighbour_with_fewer_entries_has_precedence_while_it_is_served() {
    let mut neighbours = linked();
    differ(&mut neighbours, 0, BOB, SUMMARY);
    neighbours.on_sync_request(at(0), BOB);
    for (ms, entries, has_precedence) in [(1_999, 101, true), (2_000, 101, false), (0, 100, false)]
    {
        assert_eq!(
            neighbours.is_any_catching_up(at(ms), entries),
            has_precedence
        );
        assert_eq!(
            neighbours.candidates(at(ms), entries).is_empty(),
            has_precedence
        );
    }
    assert_eq!(neighbours.due_session(at(0), 101), None);
    assert_eq!(neighbours.next_session_at(), Some(at(5_000)));

    neighbours.handle_match(BOB, SUMMARY);
    assert!(!neighbours.is_any_catching_up(at(0), 101));
}

#[test]
fn only_the_first_status_of_an_unsynchronised_neighbour_counts_as_a_session() {
    let mut neighbours = linked();
    let summary = RootSummary {
        is_synchronised: false,
        ..SUMMARY
    };
    for (ms, is_served) in [(0, true), (2_000, false)] {
        differ(&mut neighbours, ms, BOB, summary);
        assert_eq!(neighbours.is_being_served(at(ms), BOB), is_served);
    }
}

#[test]
fn sent_blobs_prolong_a_session_but_do_not_begin_one() {
    let mut neighbours = linked();
    let blobs = DataMessage::Blobs(Vec::new());
    let response = DataMessage::SyncResponse(zeros(1));
    for (ms, message, is_served) in [
        (0, &blobs, false),
        (0, &response, true),
        (1_000, &blobs, true),
        (2_000, &mute(1, true), false),
    ] {
        neighbours.on_message_sent(at(ms), BOB, message);
        assert_eq!(neighbours.is_being_served(at(ms + 1_999), BOB), is_served);
    }
}

///
#[test]
fn neighbour_is_avoided_while_it_alone_holds_refused_future_entries() {
    for (refused, remote, local, is_avoided) in [
        (HOUR, HOUR, 0, true),
        (0, HOUR, 0, false),
        (HOUR, 1, 0, false),
        (HOUR, HOUR, HOUR, false),
    ] {
        let mut neighbours = linked();
        let newest = date(remote);
        backlog(&mut neighbours, 0, RootSummary { newest, ..SUMMARY });
        neighbours.set_refused_until(BOB, date(refused));
        let newest = date(local);
        neighbours.update_ahead(now(0).wall, LocalExtent { newest, ..LOCAL });

        assert_eq!(neighbours.ahead().count(), usize::from(is_avoided));
        assert_eq!(neighbours.due_pull(at(0), LOCAL).is_none(), is_avoided);
        assert_eq!(neighbours.due_session(at(10_000), 0).is_none(), is_avoided);
        assert_eq!(neighbours.next_session_at() == Some(at(70_000)), is_avoided);
    }
}

#[test]
fn each_divergence_is_reported_once_after_two_unproductive_sessions() {
    let mut neighbours = linked();
    let root = || Root([2; 32]);
    for start in [0, HOUR] {
        let due = start + 300_000;
        differ(&mut neighbours, start, BOB, SUMMARY);
        session(&mut neighbours, start, Diverged);
        neighbours.on_entry_rejected(BOB, || TreeKey([1; 32]));
        assert_eq!(neighbours.pop_divergence(at(due), root), None);

        session(&mut neighbours, due, Diverged);
        neighbours.on_entry_rejected(BOB, || TreeKey([2; 32]));
        let divergence = neighbours.pop_divergence(at(due), root).unwrap();
        assert_eq!(divergence.first_rejected, Some(TreeKey([2; 32])));
        assert_eq!(neighbours.pop_divergence(at(due), root), None);
        neighbours.handle_match(BOB, SUMMARY);
    }
}

///
#[test]
fn watermark_trails_the_newest_entry_and_is_bounded_by_the_clock() {
    let mut watermark = Watermark::new(date(0), at(0));
    for ms in (0..=9_000).step_by(1_000) {
        watermark.advance(at(ms), date(ms));
    }
    let wall = now(9_000).wall;
    assert_eq!(watermark.as_of(wall), date(6_000));
    assert_eq!(watermark.settled(wall), date(2_000));

    watermark.reset(date(HOUR));
    assert_eq!(watermark.as_of(wall), date(309_000));
    assert_eq!(watermark.settled(wall), date(9_000));
}

// ---- Rounds and policies ----

#[test]
fn equal_root_at_an_old_date_is_no_match() {
    let mut bot = Bot::synchronised();
    let old = bot.summary();
    bot.receive(ANN, push_of(&entry(3, 6_000, "a", b"")))
        .unwrap();
    bot.wait_until(20_000);
    bot.receive(ANN, DataMessage::Status(old)).unwrap();
    assert_eq!(bot.replica.roots.next_session_at(), Some(at(30_001)));
}

#[test]
fn two_unknown_roots_are_no_match() {
    let mut bot = Bot::synchronised();
    bot.receive(ANN, push_of(&entry(3, 9_000, "a", b"")))
        .unwrap();
    bot.receive(ANN, push_of(&entry(1, 9_000, "a", b"")))
        .unwrap();
    // The removal makes the earlier roots unknown.
    bot.replica.set_policy(bot.now, policy(3));
    bot.receive(
        ANN,
        DataMessage::Backlog(RootSummary {
            root: None,
            ..SUMMARY
        }),
    )
    .unwrap();
    assert_eq!(bot.session_link(), Some(ANN));
}

#[test]
fn bot_claims_to_be_catching_up_only_if_a_round_is_about_to_confirm_it() {
    for (mut bot, has_round, is_catching_up) in [
        (Bot::linked(), false, true),
        (unconfirmed(), false, false),
        (unconfirmed(), true, true),
        (Bot::synchronised(), true, false),
    ] {
        if has_round {
            bot.replica.sync(bot.now);
        }
        bot.replica.send_status(ANN);
        assert!(matches!(
            bot.sent(ANN).pop(),
            Some(DataMessage::Status(sent)) if sent.is_synchronised != is_catching_up
        ));
    }
}

#[test]
fn differing_status_of_a_smaller_id_is_answered_unless_it_is_catching_up() {
    for is_synchronised in [true, false] {
        let mut bot = Bot::synchronised();
        let link = LinkId(3);
        bot.replica
            .handle_link_up(bot.now, link, BotId::from_bytes_unchecked([0; 32]));
        bot.sent(link);
        for _ in 0..2 {
            bot.receive(
                link,
                DataMessage::Status(RootSummary {
                    is_synchronised,
                    ..SUMMARY
                }),
            )
            .unwrap();
        }
        assert_eq!(bot.sent(link).len(), usize::from(is_synchronised));
    }
}
