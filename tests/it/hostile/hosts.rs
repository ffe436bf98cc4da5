//! Tests of the timers and writes that a node asks of its host, and of a host that misuses the API
//! or has a faulty clock.

use super::*;

fn is_idle(node: &mut Host) -> bool {
    matches!(node.poll(), Output::Idle { .. })
}

#[test]
fn restart_from_log_of_writes_uses_last_item_of_each_key() {
    let mut node = Host::open(fixed_members(&[1, 2, 3]), 1, 9, []).expect("the options are valid");
    let mut log = node.drain(T0).written;
    let members = vec![id(1).into(), id(2).into()];
    node.request(T0, api::SetMembers::new(members));
    log.extend(node.drain(T0).written);

    let mut node = Host::open(Options::default(), 1, 10, log).expect("the log is intact");
    let Ok(api::Response::ListMembers(members)) = node.call(T0, api::ListMembers::new()) else {
        panic!("the members are listed");
    };
    assert_eq!(members.len(), 2);
    assert!(members.iter().all(|member| member.id != id(3)));
}

#[test]
fn limit_that_stops_all_traffic_is_refused_by_name() {
    type Change = fn(&mut Options);
    let cases: [(&str, Change); 14] = [
        ("idle_timeout", |o| o.limits.idle_timeout = Duration::ZERO),
        ("idle_timeout", |o| {
            o.limits.idle_timeout = Duration::from_secs(36)
        }),
        ("max_pending_handshakes", |o| {
            o.limits.max_pending_handshakes = 0
        }),
        ("handshake_rate", |o| o.limits.handshake_rate.burst = 0),
        ("link_message_rate.burst", |o| {
            o.limits.link_message_rate.burst = 99
        }),
        ("link_message_rate", |o| {
            o.limits.link_message_rate.per_second = 0
        }),
        ("max_author_posts", |o| o.limits.max_author_posts = 1),
        ("max_queued_outputs", |o| o.limits.max_queued_outputs = 0),
        ("call_rate", |o| o.command_limits.call_rate.burst = 0),
        ("broadcast_rate", |o| {
            o.command_limits.broadcast_rate.burst = 0
        }),
        ("max_running_per_caller", |o| {
            o.command_limits.max_running_per_caller = 0
        }),
        ("max_running", |o| o.command_limits.max_running = 0),
        ("max_stored_bytes_per_caller", |o| {
            o.command_limits.max_stored_bytes_per_caller = 16_639
        }),
        ("max_stored_bytes", |o| {
            o.command_limits.max_stored_bytes = 16_639
        }),
    ];
    for (name, change) in cases {
        let mut options = fixed_members(&[1, 2]);
        change(&mut options);
        let error = Host::open(options, 1, 9, []).err().expect(name);
        assert_eq!(error.kind, ErrorKind::InvalidArgument);
        assert!(error.message.contains(&format!("`{name}`")), "{error}");
    }
}

#[test]
fn disconnecting_peer_also_closes_its_inbound_link() {
    let mut node = node();
    let member = connect(&mut node, 2);
    node.request(T0, disconnect_request(2));
    assert_eq!(node.drain(T0).closed, [member.id]);
}

#[test]
fn unknown_capability_bits_are_sent_as_zero() {
    let mut node = node_with(|options| options.capabilities = Capabilities::from_bits(u32::MAX));
    let link = dial(&mut node, 2);
    node.input(T0, Input::Dialled(link, ChannelBinding::None));
    let mut server = TestLink::from(Link::accept(
        handshake_config(2),
        T0,
        [1; 32],
        ChannelBinding::None,
    ));
    let mut steps = Vec::new();
    for _ in 0..2 {
        let bytes = node
            .drain(T0)
            .sent
            .remove(&link)
            .expect("the client sends a handshake message");
        steps.extend(server.receive(T0, &bytes));
        node.receive(T0, link, &server.take_output());
    }
    assert!(matches!(steps[..], [LinkAction::PeerAuthenticated { .. }]));
    let params = &server.peer().expect("the peer has authenticated").params;
    assert_eq!(params.capabilities.bits(), 3);
}

#[test]
fn client_only_node_refuses_inbound_streams() {
    let mut node = node_with(|options| options.capabilities = Capabilities::CLIENT_ONLY);
    assert_eq!(
        node.try_accept(T0).map_err(|error| error.kind),
        Err(ErrorKind::InvalidState)
    );
    assert!(node.links().count() == 0 && is_idle(&mut node));
}

#[test]
fn full_output_queue_rejects_input_without_losing_output() {
    let mut node = node_with(|options| options.limits.max_queued_outputs = 4);
    let mut refused = 0;
    for _ in 0..20 {
        let result = node.try_accept(T0).and_then(|link| {
            let hello = dial_as(2, LinkKind::Member, 1).take_output();
            node.try_input(T0, Input::Bytes(link, hello))
        });
        if let Err(error) = result {
            assert_eq!(error.kind, ErrorKind::Busy);
            refused += 1;
        }
    }
    assert_eq!(refused, 16);
    let drained = node.drain(T0);
    assert_eq!(drained.sent.len(), 4);
}

#[test]
fn full_output_queue_refuses_both_streams_and_bytes() {
    let mut node = node_with(|options| options.limits.max_queued_outputs = 8);
    let link = node.accept(T0);
    for queued in 1..=8 {
        node.request(T0, api::GetTime::new());
        let errors = [
            node.try_accept(T0).err(),
            node.try_input(T0, Input::Bytes(link, Bytes::new())).err(),
        ];
        let expected = (queued == 8).then_some(ErrorKind::Busy);
        assert_eq!(errors.map(|error| Some(error?.kind)), [expected; 2]);
    }
}

#[test]
fn invalid_host_requests_fail_without_side_effects() {
    let mut node = node();
    connect(&mut node, 2);
    let too_long = publish_request(&vec![0; MAX_POST_BODY + 1]);
    for (request, kind) in [
        (connect_request(1).into(), ErrorKind::InvalidArgument),
        (connect_request(8).into(), ErrorKind::NotFound),
        (api::Request::from(too_long), ErrorKind::TooLarge),
    ] {
        node.request(T0, request);
        let Output::Do(Action::Respond { result, .. }) = node.poll() else {
            panic!("the response is the only action")
        };
        assert_eq!(result.map_err(|error| error.kind), Err(kind));
        assert!(is_idle(&mut node));
    }
}

#[test]
fn corrupted_post_counter_prevents_the_start() {
    let item = interbot::StorageItem {
        key: "posts/counter".into(),
        value: "?".into(),
    };
    let error = Host::open(fixed_members(&[1]), 1, 9, [item]).err();
    assert!(error.is_some_and(|error| {
        error.kind == ErrorKind::StorageCorrupted && error.message.contains("posts/counter")
    }));
}

#[test]
fn input_for_closed_link_is_ignored() {
    let mut node = node();
    let scripted = connect(&mut node, 2);
    node.request(T0, disconnect_request(2));
    assert_eq!(
        node.drain(T0).reasons(),
        [CloseReason::Local(CloseCode::GoingAway)]
    );
    node.receive(T0, scripted.id, b"late");
    node.input(T0, Input::Written(scripted.id, 1_000_000));
    node.input(T0, Input::Disconnected(scripted.id));
    node.input(T0, Input::Dialled(scripted.id, ChannelBinding::None));
    assert!(is_idle(&mut node));
}

#[test]
fn post_is_held_until_output_queue_drains() {
    let mut options = fixed_members(&[1]);
    options.limits.max_queued_outputs = 1;
    let mut node = Host::start(options, 1, 9);
    let posts = [b"one", b"two"].map(|body| node.request(T0, publish_request(body)));
    assert!(matches!(node.poll(), Output::Do(Action::Respond { .. })));
    let Output::Idle { wake_at: Some(now) } = node.poll() else {
        panic!("the second post is held")
    };
    assert!(now < at(100));
    let responses = run_timers(&mut node, now).responses;
    assert!(responses[&posts[1]].is_ok());
}

#[test]
fn clock_at_maximum_value_does_not_cause_busy_loop() {
    let end = Instant::from_nanos(u64::MAX);
    let mut node = node();
    node.request(end, connect_request(2));
    for _ in 0..100 {
        for link in node.drain(end).dialled {
            node.input(end, Input::Disconnected(link));
        }
        node.input(end, Input::Timeout);
    }
    assert_eq!(node.poll(), Output::Idle { wake_at: Some(end) });
}

#[test]
fn node_that_is_opened_at_maximum_clock_value_becomes_idle() {
    let now = interbot::Now {
        instant: Instant::from_nanos(u64::MAX),
        wall: interbot::UnixMillis(1_800_000_000_000),
    };
    let mut node = interbot::Node::open(fixed_members(&[1]), &identity(1), [9; 32], now, [])
        .expect("the options are valid");
    for _ in 0..100 {
        match node.poll() {
            Output::Do(Action::Persist { id, .. }) => {
                node.handle(now, Input::Persisted(id)).unwrap();
            }
            Output::Do(_) => {}
            Output::Idle { .. } => return,
        }
    }
    panic!("the node keeps writing");
}

#[test]
fn clock_going_backwards_is_clamped() {
    // Returns all outputs of a node whose host passes the time `earlier` after it has passed 10 s.
    let run = |earlier: Instant| {
        let mut node = node();
        let mut member = connect(&mut node, 2);
        connect(&mut node, 3);
        let dial = dial(&mut node, 4);
        node.input(at(10_000), Input::Timeout);
        let mut outputs = Vec::new();
        let mut collect_outputs = |node: &mut Host| loop {
            let output = node.poll();
            match &output {
                Output::Do(Action::Send { link, bytes }) => {
                    node.input(earlier, Input::Written(*link, bytes.len()))
                }
                Output::Do(Action::Persist { id, .. }) => {
                    node.input(earlier, Input::Persisted(*id))
                }
                _ => {}
            }
            let is_idle = matches!(output, Output::Idle { .. });
            outputs.push(output);
            if is_idle {
                break;
            }
        };
        collect_outputs(&mut node);
        node.input(earlier, Input::Timeout);
        collect_outputs(&mut node);
        assert!(
            member
                .link
                .send(
                    at(10_000),
                    &encoded(&author(2, 1).sign(crate::POST_TIME, "", b"hello"))
                )
                .is_ok()
        );
        node.receive(earlier, member.id, &member.link.take_output());
        collect_outputs(&mut node);
        node.request(earlier, publish_request(b"mine"));
        collect_outputs(&mut node);
        node.accept(earlier);
        collect_outputs(&mut node);
        node.input(earlier, Input::Disconnected(dial));
        collect_outputs(&mut node);
        node.request(earlier, disconnect_request(3));
        collect_outputs(&mut node);
        outputs
    };
    let still = run(at(10_000));
    let idle = |output: &&Output<Action>| matches!(output, Output::Idle { .. });
    assert_eq!(still.iter().filter(idle).count(), 7);
    let closings = still
        .iter()
        .filter(|output| matches!(output, Output::Do(Action::CloseLink { .. })))
        .count();
    assert_eq!(closings, 1, "only the link that the host closed is closed");
    for earlier in [Instant::ZERO, T0, at(9_999)] {
        assert_eq!(run(earlier), still, "{earlier:?}");
    }
}

#[test]
fn garbage_collecting_many_store_entries_fills_at_most_half_of_output_queue() {
    let mut options = fixed_members(&[1]);
    options.limits.max_queued_outputs = 1_000;
    let mut node = Host::start(options, 1, 9);
    for key in 0..3_000 {
        let (namespace, kind, key) = ("own", api::MergeKind::PerAuthor, key.to_string());
        let put = api::Put::new(namespace, key.clone(), Default::default()).with_kind(kind);
        node.call(T0, put).expect("no limit is reached");
        let delete = api::Delete::new(namespace, key).with_kind(kind);
        node.call(T0, delete).expect("the key exists");
    }
    let entries = |node: &Host| node.data().len();
    assert_eq!(entries(&node), 3_000);

    let start = T0 + Duration::from_hours(31 * 24);
    let (mut now, mut deleted) = (start, 0);
    // Each tombstone has two storage items: itself, and the note on it.
    while entries(&node) > 1 || deleted < 2 * 3_000 {
        node.input(now, Input::Timeout);
        // The host polls all queued actions before it executes them.
        let mut writes = Vec::new();
        while let Output::Do(Action::Persist { id, item }) = node.poll() {
            deleted += usize::from(item.value.is_empty());
            writes.push(id);
        }
        assert!(writes.len() <= 501, "{}", writes.len());
        for id in writes {
            node.input(now, Input::Persisted(id));
        }
        now = now + Duration::from_millis(5);
        assert!(now.since(start) < Duration::from_secs(1), "{deleted}");
    }
    assert_eq!(entries(&node), 1, "only the GC marker remains");
}

/// Stores and reads a large value on a host that does not answer an action if `is_lost` holds.
/// Returns the warnings of the first two minutes, each with its second.
fn warnings_of_host_that_loses(is_lost: fn(&Action) -> bool) -> Vec<(u64, api::Warning)> {
    let mut node = Host::start(fixed_members(&[1]), 1, 9);
    node.request(T0, api::Events::new());
    let value = Json::parse(&format!("\"{}\"", "a".repeat(2_000))).expect("it is a string");
    node.request(T0, api::Put::new("facts", "tea", value));
    let mut read = Some(api::Get::new("facts", "tea"));
    let (mut now, mut stored, mut warnings) = (T0, std::collections::BTreeMap::new(), Vec::new());
    while now < at(120_000) {
        match node.poll() {
            Output::Do(action) if is_lost(&action) => {
                if let Action::Persist { item, .. } = action {
                    stored.insert(item.key, item.value);
                }
            }
            Output::Do(Action::Persist { id, item }) => {
                stored.insert(item.key, item.value);
                node.input(now, Input::Persisted(id));
            }
            Output::Do(Action::Load { key }) => {
                let value = stored.get(&key).cloned();
                node.input(now, Input::Loaded(key, value));
            }
            Output::Do(Action::Deliver {
                event: api::Event::Warning(warning),
                ..
            }) => {
                warnings.push((now.since(T0).as_secs(), warning));
            }
            Output::Do(_) => {}
            Output::Idle { wake_at } => match read.take() {
                Some(read) => _ = node.request(now, read),
                None => {
                    now = wake_at.expect("a timer is running");
                    node.input(now, Input::Timeout);
                }
            },
        }
    }
    warnings
}

#[test]
fn unanswered_write_or_load_causes_one_warning_that_names_the_input() {
    assert_eq!(warnings_of_host_that_loses(|_| false), []);
    let writes = warnings_of_host_that_loses(|action| matches!(action, Action::Persist { .. }));
    let loads = warnings_of_host_that_loses(|action| matches!(action, Action::Load { .. }));
    for (warnings, input) in [(writes, "Input::Persisted"), (loads, "Input::Loaded")] {
        let [(30, warning)] = &warnings[..] else {
            panic!("{input}: {warnings:?}");
        };
        assert_eq!(warning.kind, api::WarningKind::StorageStalled);
        assert!(warning.message.contains(input), "{warning:?}");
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
