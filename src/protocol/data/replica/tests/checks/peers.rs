//! The limits on a neighbour's messages, and on the work that it can cause.

use super::*;
use crate::protocol::data::sync::RequestKind::{CompareSubtree, CompareTree, Upload};
use crate::wire::CborWriter;

#[test]
fn messages_are_decoded_only_up_to_their_limits() {
    #[track_caller]
    fn assert_maximum(limit: usize, message: impl Fn(usize) -> DataMessage) {
        let is_decoded = |size| {
            let mut out = BytesMut::new();
            message(size).encode(&mut out);
            DataMessage::decode(&out.freeze()).is_ok()
        };
        assert_eq!([limit, limit + 1].map(is_decoded), [true, false]);
    }

    let blob = numbered_blob(0, 0);
    assert_maximum(16_128, |len| DataMessage::SyncRequest(zeros(len)));
    assert_maximum(16_128, |len| DataMessage::SyncResponse(zeros(len)));
    assert_maximum(16_128, |len| {
        DataMessage::Blobs(vec![fragment(blob, 0, len)])
    });
    assert_maximum(64, |count| {
        DataMessage::Blobs(vec![fragment(blob, 0, 1); count])
    });
    assert_maximum(504, |count| {
        DataMessage::BlobRequest(vec![blob.hash; count])
    });
    // The framing takes 7 bytes.
    assert_maximum(16_384 - 7, |len| DataMessage::Entry {
        signed: zeros(len),
        value: Bytes::new(),
    });
}

#[test]
fn empty_response_incomplete_fragment_and_unknown_flag_are_malformed() {
    let mut response = BytesMut::new();
    DataMessage::SyncResponse(Bytes::new()).encode(&mut response);
    let mut blobs = BytesMut::new();
    CborWriter(&mut blobs)
        .array(5)
        .uint(48)
        .bytes(&[0; 32])
        .uint(0)
        .bytes(&[]);
    let mut flag = BytesMut::new();
    mute(1, true).encode(&mut flag);
    *flag.last_mut().unwrap() = 2;

    for bytes in [response, blobs, flag].map(BytesMut::freeze) {
        assert!(DataMessage::decode(&bytes).is_err(), "{bytes:?}");
    }
}

#[test]
fn only_unsolicited_messages_are_dropped_above_the_work_limit() {
    for (message, cost) in [
        (push_of(&entry(1, 0, "a", b"")), 1),
        (DataMessage::Status(SUMMARY), 4),
        (DataMessage::RootQuery(query(1, 0)), 10),
    ] {
        let mut peer = DataPeer::new(at(0));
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
        let mut peer = DataPeer::new(at(0));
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
        let mut peer = DataPeer::new(at(0));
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
    let mut peer = DataPeer::new(at(0));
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
    let mut peer = DataPeer::new(at(0));
    peer.charge_upload(at(0), 102_000);
    peer.enqueue_request(zeros(1), Upload);
    assert_eq!(peer.next_upload(at(0)), None);
    assert_eq!(peer.unthrottle_at(at(0), false, false), Some(at(1_000)));
    assert_eq!(peer.unthrottle_at(at(1_000), false, false), None);
    assert_eq!(peer.next_upload(at(1_000)), Some(zeros(1)));
}

#[test]
fn uploads_stop_at_a_violation() {
    let mut peer = DataPeer::new(at(0));
    peer.enqueue_request(zeros(1), Upload);
    peer.blame(DataMessageError::Dropped);
    peer.blame(DataMessageError::Malformed);
    assert_eq!(peer.next_upload(at(0)), None);
    assert_eq!(peer.take_violation(), Some(DataMessageError::Malformed));
}

#[test]
fn held_markers_are_released_by_origin() {
    let mut peer = DataPeer::new(at(0));
    let [uploaded, fetched] = [1, 2].map(|author| entry(author, 0, "a", b""));
    peer.hold_marker(uploaded.clone(), EntryOrigin::Upload);
    peer.hold_marker(fetched.clone(), EntryOrigin::Session);
    assert_eq!(peer.take_markers(EntryOrigin::Upload), [uploaded]);
    assert_eq!(peer.take_markers(EntryOrigin::Session), [fetched]);
}
