//! When a GC marker is held back, and when it is merged.

use super::*;

#[test]
fn early_markers_use_up_the_work_limit_and_a_push_above_it_is_pulled() {
    let mut bot = Bot::synchronised();
    bot.receive(ANN, push_of(&note("a"))).unwrap();
    let early = push_of(&marker(2, 1));
    // Each costs 33 of the 20,000 tokens.
    for _ in 0..607 {
        assert_eq!(bot.receive(ANN, early.clone()), DROPPED);
    }
    assert_eq!(bot.receive(ANN, mute(3, true)), DROPPED);
    assert_eq!(bot.session_link(), None);

    assert_eq!(bot.receive(ANN, push_of(&note("b"))), DROPPED);
    assert_eq!(bot.session_link(), Some(ANN));
}

/// E-9.3
#[test]
fn uploaded_markers_wait_for_the_end_of_the_upload() {
    let mut bot = Bot::linked();
    let [harmless, early, later] = [marker(2, 0), marker(3, 1), marker(5, 1)];
    for signed in [
        &note("a"),
        &harmless,
        &early,
        &entry(3, 4, "a", b""),
        &later,
    ] {
        bot.receive(ANN, upload(signed)).unwrap();
    }
    assert!(bot.has(&harmless) && bot.has(&entry(3, 4, "a", b"")));
    bot.receive(ANN, comparison()).unwrap();
    assert!(bot.has(&later));
}

/// E-9.3
#[test]
fn marker_does_not_overtake_the_renewal_of_an_evicted_entry() {
    let early = marker(5, 1);
    for (message, result) in [(upload(&early), Ok(())), (push_of(&early), DROPPED)] {
        let mut bot = Bot::linked();
        let mut policy = policy(4);
        policy.quota.max_entries = 1;
        bot.replica.set_policy(bot.now, policy);
        for signed in [note("a"), entry(3, 2, "b", b""), entry(3, 3, "c", b"")] {
            bot.receive(ANN, upload(&signed)).unwrap();
        }
        assert!(!bot.has(&note("a")), "only two entries fit");

        assert_eq!(bot.receive(ANN, message), result);
        assert!(!bot.has(&early));

        bot.fetch(&[entry(3, 4, "a", b""), early.clone()]);
        assert!(bot.has(&entry(3, 4, "a", b"")) && bot.has(&early));
    }
}

#[test]
fn forged_marker_is_a_violation_when_it_is_released() {
    let mut bot = Bot::linked();
    bot.receive(ANN, upload(&note("a"))).unwrap();
    bot.receive(ANN, upload(&forged(&marker(2, 1)))).unwrap();
    assert_eq!(
        bot.receive(ANN, comparison()),
        Err(DataMessageError::InvalidSignature)
    );
}

#[test]
fn fetched_marker_is_merged_at_the_end_of_the_pass() {
    let mut bot = Bot::linked();
    bot.receive(ANN, push_of(&note("a"))).unwrap();
    bot.fetch(&[marker(2, 1)]);
    assert!(bot.has(&marker(2, 1)));
}

#[test]
fn new_session_discards_the_requests_and_markers_of_an_aborted_one() {
    let mut bot = Bot::linked();
    bot.replica.start_session(ANN);
    bot.replica
        .requests
        .get_mut(&ANN)
        .unwrap()
        .hold_marker(marker(2, 1), EntryOrigin::Session);
    bot.replica.start_session(ANN);
    assert_eq!(bot.sent(ANN), [comparison()]);
    assert!(!bot.replica.requests[&ANN].holds_marker_of(&id(3)));
}

/// E-9.3
#[test]
fn held_marker_is_merged_neither_during_a_pass_nor_after_an_aborted_one() {
    let entries = (0..100).map(|key| entry(2, 1, &key.to_string(), b"x"));
    let mut ann = store_with(&Vec::from_iter(entries));
    for is_honest in [true, false] {
        let mut bot = Bot::linked();
        bot.replica.start_session(ANN);
        let peer = bot.replica.requests.get_mut(&ANN).unwrap();
        peer.hold_marker(marker(2, 1), EntryOrigin::Session);

        // The first response only shows that many entries are missing. The next ones list them.
        bot.round_trip(&mut ann);
        for response in bot.responses(&mut ann) {
            assert!(!bot.has(&marker(2, 1)));
            let mut response = response.to_vec();
            if !is_honest {
                // Only its signature follows the last value.
                let last_value = response.len() - 64 - 1;
                response[last_value] ^= 1;
            }
            bot.receive(ANN, DataMessage::SyncResponse(response.into()))
                .unwrap();
        }

        assert_eq!(bot.session_link(), None);
        assert_eq!(bot.has(&marker(2, 1)), is_honest);
    }
}

#[test]
fn held_markers_are_released_by_origin() {
    let mut peer = NeighbourRequests::new(at(0));
    let [uploaded, fetched] = [1, 2].map(|author| entry(author, 0, "a", b""));
    peer.hold_marker(uploaded.clone(), EntryOrigin::Upload);
    peer.hold_marker(fetched.clone(), EntryOrigin::Session);
    assert_eq!(peer.take_markers(EntryOrigin::Upload), [uploaded]);
    assert_eq!(peer.take_markers(EntryOrigin::Session), [fetched]);
}
