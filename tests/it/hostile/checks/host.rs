//! The timers and writes that a node asks of its host.

use super::*;

/// Discards all actions, and returns how many there were and when the node wants to be woken.
fn discard_actions(node: &mut Host) -> (usize, Option<Instant>) {
    let mut count = 0;
    loop {
        match node.poll() {
            Output::Do(_) => count += 1,
            Output::Idle { wake_at } => return (count, wake_at),
        }
    }
}

#[test]
fn cancelled_request_leaves_no_timer() {
    let requests: [api::Request; 2] = [
        api::Sleep::new(1).into(),
        api::Ready::new().with_timeout_ms(1).into(),
    ];
    for request in requests {
        let mut node = node();
        run_timers(&mut node, T0);
        let id = node.request(T0, request);
        assert_eq!(discard_actions(&mut node).1, Some(at(1)));
        node.request(T0, api::Cancel::new(id));
        assert!(discard_actions(&mut node).1 > Some(at(1)));
    }
}

#[test]
fn replica_leaves_room_in_the_output_queue_and_continues_at_a_timer() {
    let mut node = node_with(|options| options.limits.max_queued_outputs = 16);
    run_timers(&mut node, T0);
    let entries = (0..40).map(|key| api::BatchEntry::new(key.to_string(), Json::NULL));
    let batch = node.request(T0, api::PutBatch::new("facts", entries.collect()));
    let mut writes = Vec::new();
    while let Output::Do(Action::Persist { id, .. }) = node.poll() {
        writes.push(id);
    }
    assert!(writes.len() < 16);
    assert_eq!(discard_actions(&mut node), (0, Some(at(5))));

    // The response waits for the writes that have not been issued yet.
    node.input(T0, Input::Persisted(writes.pop().unwrap()));
    while let Output::Do(action) = node.poll() {
        assert!(matches!(action, Action::Persist { .. }));
    }
    assert!(run_timers(&mut node, at(5)).responses[&batch].is_ok());
}

#[test]
fn post_behind_a_full_output_queue_gets_a_timer_and_is_not_overtaken() {
    let mut node = node_with(|options| options.limits.max_queued_outputs = 8);
    connect(&mut node, 2);
    run_timers(&mut node, at(50));
    let now = at(100);
    run_timers(&mut node, now);
    for _ in 0..8 {
        node.request(now, api::GetTime::new());
    }
    let first = node.request(now, publish_request(b"1"));
    assert_eq!(discard_actions(&mut node), (8, Some(at(105))));
    node.request(now, publish_request(b"2"));
    assert!(matches!(node.poll(), Output::Do(Action::Respond { id, .. }) if id == first));
}

#[test]
fn repeated_confirmation_does_not_postpone_the_warning_about_a_stalled_write() {
    let mut node = node();
    node.request(T0, api::Events::new());
    node.request(T0, api::Put::new("facts", "tea", Json::NULL));
    discard_actions(&mut node);
    node.input(at(20_000), Input::Persisted(interbot::PersistId(1)));
    node.input(at(25_000), Input::Timeout);
    discard_actions(&mut node);
    let events = run_timers(&mut node, at(30_000)).delivered;
    assert!(matches!(events[..], [api::Event::Warning(_)]));
}

#[test]
fn each_seed_creates_another_community() {
    let [first, second] = [1, 2].map(|seed| {
        let mut options = Options::default();
        options.start = create();
        Host::start(options, 1, seed).ledger().unwrap().tip()
    });
    assert_ne!(first, second);
}
