//! Tests of a node whose host misuses the API or has a faulty clock.

use super::*;

fn is_idle(node: &mut Node) -> bool {
    matches!(node.poll(), Output::Idle { .. })
}

#[test]
fn disconnecting_peer_also_closes_its_inbound_link() {
    let mut node = node();
    let member = connect(&mut node, 2);
    node.disconnect(T0, id(2));
    assert_eq!(drain(&mut node, T0).closed, [member.id]);
}

#[test]
fn dial_fails_while_output_queue_is_full() {
    let mut node = node_with(|config| config.limits.max_queued_outputs = 10);
    let refused = (0..100).find_map(|_| {
        let refused = node.dial(T0, id(2), "here").err();
        node.disconnect(T0, id(2));
        refused
    });
    assert_eq!(refused, Some(DialError::OutputQueueFull(OutputQueueFull)));
    drain(&mut node, T0);
    assert_eq!(node.dial(T0, id(2), "here"), Ok(()));
}

#[test]
fn unknown_capability_bits_are_sent_as_zero() {
    let mut node = node_with(|config| config.capabilities = Capabilities::from_bits(u32::MAX));
    node.dial(T0, id(2), "here").expect("the bot is a member");
    let Output::Do(Action::Dial { link, .. }) = node.poll() else {
        panic!("the node dials")
    };
    node.handle_dialled(T0, link, ChannelBinding::None);
    let mut server = Link::accept(
        handshake_config(2),
        T0,
        [1; 32],
        ChannelBinding::None,
        LinkTimeouts::default(),
    );
    let mut steps = Vec::new();
    for _ in 0..2 {
        let bytes = drain(&mut node, T0)
            .sent
            .remove(&link)
            .expect("the client sends a handshake message");
        let mut input = &bytes[..];
        loop {
            match server.step(T0, &mut input) {
                LinkStep::NeedMore => break,
                LinkStep::ConnectReceived => server
                    .send_connect_ack()
                    .expect("the ephemeral key is valid"),
                step => {
                    steps.push(step);
                    break;
                }
            }
        }
        node.handle_bytes(T0, link, &server.take_output())
            .expect("the output queue has room");
    }
    assert_eq!(steps, [LinkStep::PeerAuthenticated]);
    let params = &server.peer().expect("the peer has authenticated").params;
    assert_eq!(params.capabilities.bits(), 3);
}

#[test]
fn client_only_node_refuses_inbound_streams() {
    let mut node = node_with(|config| config.capabilities = Capabilities::CLIENT_ONLY);
    assert_eq!(
        node.handle_accepted(T0, ChannelBinding::None),
        Err(AcceptError::ClientOnly)
    );
    assert!(node.links().count() == 0 && is_idle(&mut node));
}

#[test]
fn full_output_queue_rejects_input_without_losing_output() {
    let mut node = node_with(|config| config.limits.max_queued_outputs = 4);
    let mut refused = 0;
    for _ in 0..20 {
        match node.handle_accepted(T0, ChannelBinding::None) {
            Ok(link) => {
                let hello = dial_as(2, LinkKind::Member, 1).take_output();
                refused += usize::from(node.handle_bytes(T0, link, &hello) == Err(OutputQueueFull));
            }
            Err(error) => {
                assert_eq!(error, AcceptError::OutputQueueFull(OutputQueueFull));
                refused += 1;
            }
        }
    }
    assert_eq!(refused, 16);
    let drained = drain(&mut node, T0);
    assert_eq!(drained.sent.len(), 4);
}

#[test]
fn invalid_host_requests_fail_without_side_effects() {
    let mut node = node();
    assert_eq!(node.dial(T0, id(1), "me"), Err(DialError::SelfConnection));
    assert_eq!(
        node.dial(T0, id(8), "non-member"),
        Err(DialError::NotAMember(id(8)))
    );
    let error = node
        .dial(T0, id(8), "non-member")
        .expect_err("the peer is not a member")
        .to_string();
    assert!(error.ends_with(": not a member"), "{error}");
    assert_eq!(
        node.publish(T0, &vec![0; MAX_POST_BODY + 1]),
        Err(PublishError::TooLong(MAX_POST_BODY + 1))
    );
    assert!(is_idle(&mut node));
    let members: Vec<u8> = (1..=66).collect();
    let mut full = Node::new(config(&members), &identity(1), [1; 32], T0);
    for member in 2..66 {
        assert_eq!(full.dial(T0, id(member), "a"), Ok(()));
    }
    assert_eq!(
        full.dial(T0, id(66), "b"),
        Err(DialError::TooManyTargets(64))
    );
    assert_eq!(full.dial(T0, id(2), "another"), Ok(()));
    let item = StorageItem {
        key: "posts/counter".into(),
        value: "?".into(),
    };
    let corrupted = Node::restore(config(&[1]), &identity(1), [1; 32], T0, [item]).err();
    assert_eq!(
        corrupted,
        Some(RestoreError::Corrupted("posts/counter".into()))
    );
}

#[test]
fn input_for_closed_link_is_ignored() {
    let mut node = node();
    let scripted = connect(&mut node, 2);
    node.close(T0, scripted.id, CloseCode::GoingAway);
    assert_eq!(
        drain(&mut node, T0).reasons(),
        [CloseReason::Local(CloseCode::GoingAway)]
    );
    node.handle_bytes(T0, scripted.id, b"late")
        .expect("the output queue has room");
    node.handle_written(T0, scripted.id, 1_000_000);
    node.handle_disconnected(T0, scripted.id);
    node.handle_dialled(T0, scripted.id, ChannelBinding::None);
    node.close(T0, scripted.id, CloseCode::GoingAway);
    assert!(is_idle(&mut node));
}

#[test]
fn node_signals_that_publishing_can_resume_after_output_queue_drains() {
    let mut node = node_with(|config| config.limits.max_queued_outputs = 1);
    node.publish(T0, b"one").expect("publishing is not blocked");
    assert_eq!(node.publish(T0, b"two"), Err(PublishError::Busy));
    let persist = |output| matches!(output, Output::Do(Action::Persist { .. }));
    assert!(persist(node.poll()));
    assert_eq!(node.poll(), Output::Do(Action::Notify(Event::PublishReady)));
    assert_eq!(node.publish(T0, b"two").map(|id| id.seq), Ok(2));
    assert!(persist(node.poll()));
    assert!(is_idle(&mut node), "no publish has failed since");
}

#[test]
fn extreme_timeouts_do_not_panic() {
    let mut node = node_with(|config| {
        config.limits.link_timeouts.keepalive.client_idle_timeout = Duration::MAX;
        config.capabilities = Capabilities::MOBILE;
    });
    connect(&mut node, 2);
    node.dial(T0, id(3), "nowhere")
        .expect("the bot is a member");
    let dialled = node.links().last().expect("the node dials").link;
    node.handle_disconnected(T0, dialled);
    drain(&mut node, T0);
    assert!(node.publish(T0, b"still here").is_ok());
}

#[test]
fn clock_at_maximum_value_does_not_cause_busy_loop() {
    let end = Instant::from_nanos(u64::MAX);
    let mut node = node();
    node.dial(end, id(2), "nowhere")
        .expect("the bot is a member");
    for _ in 0..100 {
        let Output::Do(Action::Dial { link, .. }) = node.poll() else {
            break;
        };
        node.handle_disconnected(end, link);
        node.handle_timeout(end);
        let Output::Do(Action::Notify(Event::LinkDown { .. })) = node.poll() else {
            panic!("the failed dial emits LinkDown")
        };
    }
    assert_eq!(node.poll(), Output::Idle { wake_at: Some(end) });
}

#[test]
fn clock_going_backwards_is_clamped() {
    // Returns all outputs of a node whose host passes the time `earlier` after it has passed 10 s.
    let run = |earlier: Instant| {
        let mut node = node();
        let (mut member, other) = (connect(&mut node, 2), connect(&mut node, 3));
        node.dial(T0, id(4), "nowhere")
            .expect("the bot is a member");
        let dial = node.links().last().expect("the node dials").link;
        drain(&mut node, T0);
        node.handle_timeout(at(10_000));
        let mut outputs = Vec::new();
        let mut collect_outputs = |node: &mut Node| loop {
            let output = node.poll();
            match &output {
                Output::Do(Action::Send { link, bytes }) => {
                    node.handle_written(earlier, *link, bytes.len())
                }
                Output::Do(Action::Persist { id, .. }) => node.handle_persisted(earlier, *id),
                _ => {}
            }
            let is_idle = matches!(output, Output::Idle { .. });
            outputs.push(output);
            if is_idle {
                break;
            }
        };
        collect_outputs(&mut node);
        node.handle_timeout(earlier);
        collect_outputs(&mut node);
        assert!(member.link.send(
            at(10_000),
            &encoded(&author(2, 1).sign(crate::POST_TIME, "", b"hello"))
        ));
        node.handle_bytes(earlier, member.id, &member.link.take_output())
            .expect("the output queue has room");
        collect_outputs(&mut node);
        node.publish(earlier, b"mine")
            .expect("publishing is not blocked");
        collect_outputs(&mut node);
        node.handle_accepted(earlier, ChannelBinding::None)
            .expect("a handshake slot is free");
        collect_outputs(&mut node);
        node.handle_disconnected(earlier, dial);
        collect_outputs(&mut node);
        node.close(earlier, other.id, CloseCode::GoingAway);
        collect_outputs(&mut node);
        outputs
    };
    let still = run(at(10_000));
    let idle = |output: &&Output| matches!(output, Output::Idle { .. });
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
