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
    let mut node = node_with(|options| options.limits.max_queued_outputs = 64);
    for _ in 0..64 {
        node.request(T0, api::Ready::new().with_timeout_ms(600_000));
    }
    let first = node.request(T0, publish_request(b"1"));
    node.drain(T0);

    // The node gives up waiting for links. Its responses fill the queue only after the replica has
    // been polled, which would otherwise set the same timer.
    let now = at(60_000);
    node.input(now, Input::Timeout);
    assert_eq!(discard_actions(&mut node).1, Some(at(60_005)));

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

#[test]
fn accepted_stream_that_stays_silent_is_evicted_or_times_out() {
    let mut node = node_with(|options| options.limits.max_pending_handshakes = 1);
    let [evicted, link] = [(); 2].map(|()| node.accept(T0));

    // The eviction is reported without a further input.
    let drained = node.drain(T0);
    assert_eq!(drained.closed, [evicted]);
    assert_eq!(drained.reasons(), [CloseReason::Local(CloseCode::Full)]);

    assert_eq!(run_timers(&mut node, at(60_000)).closed, [link]);
}

#[test]
fn monitor_sees_the_start_and_the_end_of_its_node() {
    #[derive(Debug, Default)]
    struct Hooks(std::sync::Mutex<Vec<&'static str>>);

    impl interbot::Monitor for Hooks {
        fn on_open(&self, _: &[interbot::StorageItem]) {
            self.0.lock().unwrap().push("open");
        }

        fn on_drop(&self) {
            self.0.lock().unwrap().push("drop");
        }
    }

    let hooks = Arc::new(Hooks::default());
    drop(node_with(|options| options.monitors.push(hooks.clone())));
    assert_eq!(*hooks.0.lock().unwrap(), ["open", "drop"]);
}

#[test]
fn step_of_the_wall_clock_takes_effect_with_any_input_unless_the_node_has_stopped() {
    let expiry = interbot::UnixMillis(crate::host::WALL_T0.0 + 3_600_000);
    for has_stopped in [false, true] {
        let mut node = node();
        let link = node.accept(T0);
        let entry = api::BatchEntry::new("tea", Json::NULL).with_expires_at(expiry);
        node.request(T0, api::PutBatch::new("facts", vec![entry]));
        node.call(T0, api::Watch::new("facts")).unwrap();
        if has_stopped {
            node.call(T0, api::Stop::new()).unwrap();
        }
        node.input_with_wall_clock(expiry, Input::Written(link, 0));
        assert_eq!(discard_actions(&mut node).0 == 0, has_stopped);
    }
}

#[test]
fn node_that_is_shutting_down_has_no_timer_for_a_redial() {
    let mut node = node();
    let link = dial(&mut node, 2);
    node.input(T0, Input::Disconnected(link));
    // This write is never confirmed, so the shutdown does not end.
    node.request(T0, api::Put::new("facts", "tea", Json::NULL));
    node.input(T0, Input::ShutDown);
    node.input(at(4_000), Input::Timeout);
    assert!(discard_actions(&mut node).1 > Some(at(4_005)));
}
