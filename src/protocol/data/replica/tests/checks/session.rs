//! The limits of the session that a bot initiates (R-8, D-14).

use super::*;
use crate::protocol::data::sync::SyncProgress;

fn start(local_entries: u64, remote_entries: u64) -> (SyncSession, Vec<Bytes>) {
    let entries = Vec::from_iter((0..local_entries).map(|key| entry(1, 0, &key.to_string(), b"")));
    let mut store = single::store_with(&entries);
    SyncSession::start(at(0), ANN, id(1), Some(remote_entries), &mut store)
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
    session.on_entry_accepted(&signed);
    assert_expires_at(&session, 10_620, true);

    for _ in 0..1_000 {
        session.on_entry_accepted(&signed);
    }
    assert_expires_at(&session, 30_000, true);
    session.touch(at(600_000));
    assert_expires_at(&session, 610_000, true);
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
