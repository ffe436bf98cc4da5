//! The limits on the work that a neighbour can cause.

use super::*;
use crate::protocol::data::sync::RequestKind::{CompareSubtree, CompareTree, Upload};

#[test]
fn only_unsolicited_messages_are_dropped_above_the_work_limit() {
    for (message, cost) in [
        (push_of(&entry(1, 0, "a", b"")), 1),
        (DataMessage::Status(SUMMARY), 4),
        (DataMessage::RootQuery(query(1, 0)), 10),
    ] {
        let mut peer = NeighbourRequests::new(at(0));
        assert_limit(20_000 / cost + 1, || peer.admit(at(0), &message));
        assert_limit(2_000 / cost, || peer.admit(at(1_000), &message));
        assert!(peer.admit(at(1_000), &DataMessage::SyncResponse(zeros(1))));
    }
}

#[test]
fn queued_requests_and_uploads_are_limited() {
    for (kind, len, limit) in [
        (CompareTree, 1, 128),
        (Upload, 1, 1_024),
        (Upload, 8_192, 512),
    ] {
        let mut peer = NeighbourRequests::new(at(0));
        let request = zeros(len);
        assert_limit(limit, || peer.enqueue_request(request.clone(), kind));
        peer.next_upload(at(0));
        peer.next_request(at(0), false, true);
        assert_limit(1, || peer.enqueue_request(request.clone(), kind));
    }
}

#[test]
fn request_waits_for_earlier_uploads_and_a_whole_comparison_for_their_blobs() {
    for kind in [CompareTree, CompareSubtree] {
        let mut peer = NeighbourRequests::new(at(0));
        peer.hold_marker(entry(1, 0, "a", b""), EntryOrigin::Upload);
        peer.enqueue_request(zeros(1), Upload);
        peer.enqueue_request(zeros(2), kind);
        assert_eq!(peer.next_request(at(0), false, true), None);
        assert!(!peer.has_finished_uploading(false));

        peer.next_upload(at(0));
        assert_eq!(peer.has_finished_uploading(false), kind == CompareTree);
        assert_eq!(peer.can_respond(at(0), true), kind == CompareSubtree);
        assert_eq!(peer.next_request(at(0), false, false), None);
        assert_eq!(peer.next_request(at(0), false, true), Some(zeros(2)));
    }
}

#[test]
fn requests_wait_for_the_rate_limit() {
    let mut peer = NeighbourRequests::new(at(0));
    peer.charge_upload(at(0), 100_000);
    for served in [Some(zeros(1)), None] {
        peer.enqueue_request(zeros(1), CompareTree);
        assert_eq!(peer.next_request(at(0), false, true), served);
    }
    assert_eq!(peer.unthrottle_at(at(0), false, false), Some(at(2)));
    assert_eq!(peer.unthrottle_at(at(0), true, false), None);
    assert_eq!(peer.unthrottle_at(at(0), false, true), None);
    assert!(!peer.can_respond(at(1), false) && peer.can_respond(at(2), false));
}

#[test]
fn uploads_wait_for_the_rate_limit() {
    let mut peer = NeighbourRequests::new(at(0));
    peer.charge_upload(at(0), 102_000);
    peer.enqueue_request(zeros(1), Upload);
    assert_eq!(peer.next_upload(at(0)), None);
    assert_eq!(peer.unthrottle_at(at(0), false, false), Some(at(1_000)));
    assert_eq!(peer.unthrottle_at(at(1_000), false, false), None);
    assert_eq!(peer.next_upload(at(1_000)), Some(zeros(1)));
}

#[test]
fn uploads_stop_at_a_violation() {
    let mut peer = NeighbourRequests::new(at(0));
    peer.enqueue_request(zeros(1), Upload);
    peer.blame(DataMessageError::Dropped);
    peer.blame(DataMessageError::Malformed);
    assert_eq!(peer.next_upload(at(0)), None);
    assert_eq!(peer.take_violation(), Some(DataMessageError::Malformed));
}

// ---- Sessions ----

#[test]
fn slow_storage_pauses_uploads_responses_and_blob_requests() {
    let mut bot = Bot::linked();
    bot.overload_storage();
    bot.await_blobs(1);
    bot.receive(ANN, upload(&note("a"))).unwrap();
    assert_eq!(bot.fetch(&[note("b")]), []);
    assert!(bot.replica.store().is_empty());

    bot.complete_writes();
    assert!(bot.has(&note("a")) && bot.replica.fetchers.has_next(ANN));
}

#[test]
fn too_many_missing_blobs_pause_uploads_and_responses_and_drop_pushes() {
    let mut bot = Bot::linked();
    bot.await_blobs(8_192);
    bot.receive(ANN, upload(&note("a"))).unwrap();
    bot.fetch(&[note("b")]);
    assert!(bot.replica.store().is_empty());
    assert_eq!(
        bot.receive(ANN, push_of(&entry(3, 0, "c", &zeros(2_000)))),
        DROPPED
    );
}

#[test]
fn uploaded_entries_count_towards_the_rate_limit() {
    let mut bot = Bot::linked();
    bot.replica
        .requests
        .get_mut(&ANN)
        .unwrap()
        .charge_upload(at(0), 100_000);
    for (key, is_merged) in [("a", true), ("b", false)] {
        bot.receive(ANN, upload(&note(key))).unwrap();
        assert_eq!(bot.has(&note(key)), is_merged);
    }
    assert_eq!(bot.replica.wake_at(), at(5));
}

#[test]
fn requests_beyond_the_queues_are_dropped() {
    let mut bot = Bot::linked();
    let request = comparison();
    assert_limit(128, || bot.receive(ANN, request.clone()).is_ok());
    assert!(bot.replica.roots.is_being_served(at(0), ANN));
    let request = DataMessage::BlobRequest(vec![ValueHash([0; 32]); 4_097]);
    assert_eq!(bot.receive(ANN, request), DROPPED);
}

#[test]
fn malformed_sync_message_is_a_violation_and_aborts_only_its_own_session() {
    let mut bot = Bot::linked();
    for request in [vec![0xff], vec![2, 0]] {
        assert_eq!(
            bot.receive(ANN, DataMessage::SyncRequest(request.into())),
            MALFORMED
        );
    }

    bot.replica.start_session(ANN);
    for (link, result, session) in [(BOB, Ok(()), Some(ANN)), (ANN, MALFORMED, None)] {
        assert_eq!(
            bot.receive(link, DataMessage::SyncResponse(vec![0xff].into())),
            result
        );
        assert_eq!(bot.session_link(), session);
    }
}
