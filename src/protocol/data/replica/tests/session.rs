//! The session that a bot initiates, and its limits (R-8, D-14).

use super::*;
use crate::protocol::data::replica::round::SessionEnd;
use crate::protocol::data::sync::SyncProgress;

fn start(local_entries: u64, remote_entries: u64) -> (SyncSession, Vec<Bytes>) {
    let entries = Vec::from_iter((0..local_entries).map(|key| entry(1, 0, &key.to_string(), b"")));
    let mut store = store_with(&entries);
    SyncSession::start(
        at(0),
        ANN,
        id(1),
        Some(remote_entries),
        u64::MAX,
        Duration::ZERO,
        &mut store,
    )
}

#[track_caller]
fn assert_expires_at(session: &SyncSession, ms: u64, is_contended: bool) {
    assert!(!session.is_expired(at(ms - 1), is_contended));
    assert_eq!(session.wake_at(at(ms - 1)), at(ms));
    assert!(session.is_expired(at(ms), is_contended));
}

#[test]
fn session_expires_if_it_is_contended_silent_or_too_long() {
    let (mut session, _) = start(0, 0);
    assert_expires_at(&session, 10_000, true);
    assert_expires_at(&session, 30_000, false);
    session.enqueue_response(at(590_000), zeros(1)).unwrap();
    assert_expires_at(&session, 600_000, false);
}

#[test]
fn progress_extends_a_session_by_ten_minutes_at_most() {
    let (mut session, _) = start(0, 0);
    let signed = entry(1, 0, "a", &zeros(60_000));
    session.on_entry_accepted(at(0), &signed);
    assert_expires_at(&session, 5_000, true);
    session.touch(at(9_000));
    assert!(!session.is_expired(at(10_601), true) && session.is_expired(at(10_602), true));

    for _ in 0..1_000 {
        session.on_entry_accepted(at(0), &signed);
    }
    assert_expires_at(&session, 14_000, true);
    session.touch(at(609_000));
    assert_expires_at(&session, 610_000, true);
}

#[test]
fn session_waits_five_seconds_for_its_responses_before_it_makes_way() {
    let (mut session, _) = start(0, 1_000);
    assert!(!session.is_drained(at(9_000)));
    session.drain(at(1_000));
    session.drain(at(2_000));
    assert_eq!(session.wake_at(at(2_000)), at(6_000));
    assert!(!session.is_drained(at(5_999)) && session.is_drained(at(6_000)));
}

///
#[test]
fn comparison_waits_only_if_it_states_far_more_entries_itself() {
    let notes = Vec::from_iter((0..65).map(|key| note(&key.to_string())));
    for (entries, is_deferred) in [(&notes[..65], true), (&notes[..64], false)] {
        // Ann announces 100 entries. A removal may have voided some of them since.
        let mut bot = Bot::linked();
        bot.receive(ANN, DataMessage::Status(SUMMARY)).unwrap();
        bot.replica.start_session(ANN);

        let mut store = store_with(entries);
        let (_, mut requests) = SyncSession::start(
            at(0),
            ANN,
            id(0),
            None,
            u64::MAX,
            Duration::ZERO,
            &mut store,
        );
        let request = DataMessage::SyncRequest(requests.remove(0));
        // Bob is not the source of the session, and never waits.
        for (link, is_deferred) in [(ANN, is_deferred), (BOB, false)] {
            bot.receive(link, request.clone()).unwrap();
            let is_response = |it: &DataMessage| matches!(it, DataMessage::SyncResponse(_));
            assert_eq!(bot.sent(link).iter().any(is_response), !is_deferred);
        }
    }
}

fn accepted(bot: &Bot) -> u64 {
    bot.replica.session.as_ref().unwrap().accepted()
}

#[test]
fn upload_counts_for_the_pace_of_a_session_on_the_same_link() {
    let mut bot = Bot::linked();
    bot.replica.start_session(ANN);
    for (link, key, expected) in [(BOB, "a", 0), (ANN, "b", 1)] {
        bot.receive(link, upload(&note(key))).unwrap();
        assert_eq!(accepted(&bot), expected);
    }
}

#[test]
fn entry_that_two_neighbours_offer_counts_for_the_one_that_delivers_its_blob() {
    let mut bot = Bot::linked();
    bot.replica.start_session(BOB);
    let signed = entry(3, 0, "a", &zeros(2_000));
    for link in [BOB, ANN] {
        bot.receive(link, upload(&signed)).unwrap();
    }

    let blob = fragment(blob_of_zeros(2_000), 0, 2_000);
    bot.receive(BOB, DataMessage::Blobs(vec![blob])).unwrap();
    assert!(bot.has(&signed));
    assert_eq!(accepted(&bot), 1);
}

#[test]
fn silent_session_makes_way_for_a_postponed_neighbour_unless_that_has_stalled() {
    for (end, next) in [(SessionEnd::CutShort, BOB), (SessionEnd::Stalled, ANN)] {
        let mut bot = Bot::linked();
        for link in [ANN, BOB] {
            bot.receive(link, DataMessage::Status(SUMMARY)).unwrap();
        }
        bot.replica.round.on_session_ended(at(0), id(2), end);
        bot.receive(ANN, upload(&note("a"))).unwrap();

        bot.wait_until(4_999);
        assert_eq!(accepted(&bot), 1);
        bot.wait_until(5_000);
        assert_eq!(bot.session_link(), Some(next));
        assert_eq!(accepted(&bot), u64::from(next == ANN));
    }
}

#[test]
fn silent_session_does_not_make_way_for_an_outpaced_neighbour() {
    const CLEO: LinkId = LinkId(3);
    for (bobs_bytes, next) in [(100_000, BOB), (10_000, ANN)] {
        let mut bot = Bot::linked();
        bot.replica.handle_link_up(bot.now, CLEO, id(3));
        for link in [ANN, BOB, CLEO] {
            bot.receive(link, DataMessage::Status(SUMMARY)).unwrap();
        }
        for (member, bytes, end) in [
            (2, bobs_bytes, SessionEnd::CutShort),
            (3, 100_000, SessionEnd::Stalled),
        ] {
            let link = LinkId(member.into());
            let window = bot.replica.fetchers.window_mut(link).unwrap();
            window.on_response(at(1_000), window.ticket(at(0)), bytes);
            bot.replica.round.on_session_ended(at(0), id(member), end);
        }

        bot.receive(ANN, upload(&note("a"))).unwrap();
        bot.wait_until(5_000);
        assert_eq!(bot.session_link(), Some(next));
    }
}

#[test]
fn resumed_session_does_not_make_way_for_a_neighbour_with_the_same_root() {
    let mut bot = Bot::linked();
    let same = bot.summary();
    bot.receive(BOB, DataMessage::Status(same)).unwrap();
    bot.receive(ANN, DataMessage::Status(SUMMARY)).unwrap();

    // Bob confirms the root by his report, so that the round never needs a session with him.
    bot.replica.round = SyncRound::new(at(0));
    let query = query(0, 0);
    bot.replica.round.on_query_sent(at(0), &query);
    bot.receive(BOB, DataMessage::RootReport(report(2, &query, same)))
        .unwrap();
    bot.replica
        .round
        .on_session_ended(at(0), id(1), SessionEnd::CutShort);

    assert_eq!(bot.session_link(), Some(ANN));
    bot.wait_until(10_000);
    bot.wait_until(30_000);
    assert!(bot.replica.round.has_outcome(&id(1)));
}

#[test]
fn neighbour_that_uploads_is_not_silent() {
    let mut bot = Bot::linked();
    for link in [ANN, BOB] {
        bot.receive(link, DataMessage::Status(SUMMARY)).unwrap();
    }
    let round = &mut bot.replica.round;
    round.on_session_ended(at(0), id(2), SessionEnd::CutShort);

    bot.wait_until(6_000);
    bot.receive(ANN, upload(&note("a"))).unwrap();
    for (ms, link) in [(10_999, ANN), (11_000, BOB)] {
        bot.wait_until(ms);
        assert_eq!(bot.session_link(), Some(link));
    }
}

#[test]
fn queued_responses_are_limited() {
    let (mut session, _) = start(0, 0);
    assert_limit(128, || session.enqueue_response(at(0), zeros(1)).is_ok());
}

#[test]
fn only_the_last_response_waits_for_blobs() {
    for remote_entries in [0, 4_096] {
        let (mut session, requests) = start(0, remote_entries);
        session.enqueue_response(at(0), zeros(1)).unwrap();
        assert_eq!(session.next_response(true).is_none(), requests.len() == 1);
    }
}

#[test]
fn first_requests_are_sized_for_a_plausible_difference() {
    let size = |local, remote| start(local, remote).1.concat().len();
    let shortest = size(65, 65);
    assert!(size(65, 1) > shortest);
    assert_eq!(size(65, 0), shortest);
    assert_eq!(start(0, 1_000_000).1, start(0, 4_096).1);
}

#[test]
fn progress_is_reported_every_thousand_entries_until_the_end() {
    let (mut session, _) = start(0, 0);
    for (done, outcome, is_reported) in [
        (999, None, false),
        (1_000, None, true),
        (1_999, None, false),
        (2_000, Some(Converged), false),
    ] {
        let progress = SyncProgress {
            received: Vec::new(),
            done,
            expected: 2_000,
            outcome,
        };
        assert_eq!(session.progress_event(&progress).is_some(), is_reported);
    }
}

#[test]
fn only_a_new_entry_from_a_session_is_flushed_at_once() {
    let mut bot = Bot::restore(4, Vec::new());
    assert_eq!(
        bot.actions(),
        [DataAction::Flush],
        "so are the repairs of a start"
    );

    let mut bot = Bot::linked();
    for (message, is_flushed) in [
        (push_of(&note("a")), false),
        (upload(&note("b")), true),
        (upload(&note("b")), false),
    ] {
        bot.receive(ANN, message).unwrap();
        assert_eq!(bot.actions().contains(&DataAction::Flush), is_flushed);
    }
    assert_eq!(bot.sent(BOB), [push_of(&note("a")), push_of(&note("b"))]);
    assert_eq!((bot.replica.progress(), bot.replica.report.added), (1, 1));
}

#[test]
fn session_ends_with_a_status_unless_it_found_no_difference() {
    assert_eq!(Bot::synchronised().fetch(&[]), []);
    for (author, is_retried) in [(3, false), (9, true)] {
        let mut bot = Bot::synchronised();
        let sent = bot.fetch(&[entry(author, 1, "a", b"")]);
        assert!(matches!(sent[..], [DataMessage::Status(_)]), "{sent:?}");
        assert_eq!(bot.replica.roots.next_session_at().is_some(), is_retried);
        assert!(bot.is_synchronised());
    }
}

///
#[test]
fn future_entry_is_fetched_once_and_suspends_the_sessions_with_its_holder() {
    let mut bot = Bot::synchronised();
    bot.fetch(&[entry(3, HOUR, "a", b"")]);
    assert_eq!(bot.replica.report.future, 1);

    // An aborted session says nothing about the entry.
    bot.replica.start_session(ANN);
    bot.wait_until(35_000);
    let newest = date(HOUR);
    bot.receive(ANN, DataMessage::Status(RootSummary { newest, ..SUMMARY }))
        .unwrap();
    bot.replica.sync(bot.now);
    bot.wait_until(35_001);
    assert_eq!(bot.session_link(), None);
}

#[test]
fn session_converges_only_once_its_blobs_have_arrived() {
    let blob = blob_of_zeros(2_000);
    for (len, is_retried) in [(2_000, false), (0, true)] {
        let mut bot = Bot::synchronised();
        let sent = bot.fetch(&[entry(3, 1, "a", &zeros(2_000))]);
        assert_eq!(sent, [DataMessage::BlobRequest(vec![blob.hash])]);
        assert_eq!(bot.session_link(), Some(ANN));

        bot.receive(ANN, DataMessage::Blobs(vec![fragment(blob, 0, len)]))
            .unwrap();
        assert_eq!(bot.session_link(), None);
        assert_eq!(bot.replica.roots.next_session_at().is_some(), is_retried);
    }
}

#[test]
fn only_traffic_of_a_session_restarts_its_timeout() {
    let blob = blob_of_zeros(9_000);
    let request = DataMessage::BlobRequest(vec![blob.hash]);
    for (link, message, is_restarted) in [
        (ANN, request.clone(), true),
        (BOB, request, false),
        (ANN, DataMessage::Blobs(vec![fragment(blob, 0, 0)]), true),
        (ANN, DataMessage::Blobs(vec![fragment(blob, 1, 1)]), false),
        (ANN, comparison(), false),
    ] {
        let mut bot = Bot::linked();
        bot.replica.start_session(ANN);
        bot.discard_output();
        bot.await_blobs(1);
        bot.wait_until(20_000);
        bot.receive(link, message).unwrap();
        bot.sent(link);
        bot.wait_until(30_000);
        assert_eq!(bot.session_link().is_some(), is_restarted);
    }
}

#[test]
fn running_session_holds_up_other_sessions_and_the_announcement() {
    for message in [DataMessage::Status(SUMMARY), DataMessage::Backlog(SUMMARY)] {
        let mut bot = Bot::synchronised();
        bot.receive(BOB, push_of(&entry(3, 0, "a", b""))).unwrap();
        bot.wait_until(50_000);
        bot.replica.start_session(ANN);
        bot.receive(BOB, message).unwrap();
        bot.discard_output();
        bot.wait_until(70_000);
        assert_eq!(bot.sent(BOB), []);
        assert_eq!(bot.replica.wake_at(), at(80_000));

        bot.replica.handle_link_down(bot.now, ANN);
        assert_eq!(bot.session_link(), Some(BOB));
    }
}

#[test]
fn closed_link_leaves_no_state_and_ends_no_other_session() {
    let mut bot = Bot::linked();
    bot.await_blobs(1);
    bot.receive(ANN, mute(3, true)).unwrap();
    bot.replica.start_session(BOB);
    bot.replica.handle_link_down(bot.now, ANN);
    assert_eq!(bot.session_link(), Some(BOB));

    let mut replica = bot.replica;
    assert!(!replica.requests.contains_key(&ANN) && !replica.servers.contains_key(&ANN));
    assert!(!replica.queues.is_any_muted());
    assert_eq!(replica.roots.id(ANN), None);
    assert_eq!(replica.status().missing_blobs, 0);
}

///
#[test]
fn session_uploads_no_entry_that_is_in_the_future_for_the_other_members() {
    for (offset_secs, is_uploaded) in [(0, true), (3_600, false)] {
        let mut bot = Bot::linked();
        bot.receive(ANN, push_of(&note("a"))).unwrap();
        bot.replica.set_clock_offset(Some(offset_secs), true);
        bot.replica.start_session(ANN);
        bot.round_trip(&mut store_with(&[]));
        assert_eq!(bot.sent(ANN).contains(&upload(&note("a"))), is_uploaded);
    }
}

#[test]
fn session_does_not_time_out_while_its_request_advances_in_the_send_queue() {
    let mut bot = Bot::linked();
    bot.receive(BOB, push_of(&note("a"))).unwrap();
    bot.replica.start_session(ANN);
    let sent = bot.replica.next_message(at(20_000), ANN);
    assert_eq!(sent, Some(push_of(&note("a"))));

    for (ms, session) in [(49_999, Some(ANN)), (50_000, None)] {
        bot.wait_until(ms);
        assert_eq!(bot.session_link(), session);
    }
}

#[test]
fn refused_upload_does_not_count_against_the_own_session_on_its_link() {
    let mut bot = Bot::synchronised();
    bot.replica.start_session(ANN);
    bot.receive(ANN, upload(&entry(3, HOUR, "a", b""))).unwrap();
    assert_eq!(bot.replica.session_on(ANN).unwrap().refused_until(), None);

    bot.round_trip(&mut store_with(&[]));
    assert_eq!(bot.session_link(), None);
    assert_eq!(bot.replica.roots.next_session_at(), None);
}

#[test]
fn session_without_new_entries_does_not_settle_a_recent_push() {
    let mut bot = Bot::synchronised();
    let recent = entry(3, 5_000, "a", b"");
    bot.receive(BOB, push_of(&recent)).unwrap();
    bot.fetch(&[recent]);
    assert!(bot.replica.watermark.as_of(bot.now.wall) < date(5_000));
}

#[test]
fn session_that_uploads_does_not_fetch_a_future_entry_twice() {
    let mut bot = Bot::linked();
    bot.receive(ANN, push_of(&note("a"))).unwrap();
    bot.fetch(&[entry(3, HOUR, "b", b"")]);
    assert_eq!(bot.replica.report.future, 1);
}

#[test]
fn long_session_reports_its_progress() {
    let mut bot = Bot::linked();
    bot.fetch(&Vec::from_iter(
        (0..1_200).map(|key| note(&key.to_string())),
    ));
    let is_progress =
        |action: &DataAction| matches!(action, DataAction::Notify(DataEvent::Progress { .. }));
    assert!(bot.actions().iter().any(is_progress));
}
