//! What a node still sends and writes when it stops, and what it no longer starts.

use interbot::internal::protocol::broadcast::PlumtreeMessage;

use super::*;

#[test]
fn shutdown_pushes_a_post_that_was_only_announced() {
    let mut node = node();
    let mut peer = connect(&mut node, 2);
    let mut prune = PlumtreeMessage::Prune {
        version: Default::default(),
    };
    if let PlumtreeMessage::Prune { version } = &mut prune {
        version.0 += 1;
    }
    send(&mut node, &mut peer, &bytes_of(|out| prune.encode(out)));
    node.call(T0, publish_request(&[b'1'; 8_000])).unwrap();
    assert_eq!(node.pending_posts(), 1);

    node.input(T0, Input::ShutDown);
    assert!(node.drain(T0).sent[&peer.id].len() > 8_000);
}

#[test]
fn relayed_post_does_not_count_as_the_own_one_with_the_same_number() {
    let mut node = node();
    node.request(T0, publish_request(b"1"));
    run_timers(&mut node, at(5_000));

    // By now the post is too old to be pushed on a new link.
    run_timers(&mut node, at(40_000));
    let [mut from, to] = [2, 3].map(|seed| connect(&mut node, seed));
    let post = author(2, 1).sign(crate::POST_TIME, "", &[7; 1_000]);
    assert!(send(&mut node, &mut from, post.message()).sent[&to.id].len() > 1_000);
    assert_eq!(node.pending_posts(), 1);
}

#[test]
fn node_that_has_shut_down_accepts_no_stream_and_has_no_timer() {
    let mut node = node();
    node.input(T0, Input::ShutDown);
    node.drain(T0);
    assert_eq!(node.try_accept(T0).unwrap_err().kind, ErrorKind::Stopped);
    for input in [Input::Timeout, Input::ShutDown] {
        node.input(at(3_600_000), input);
        assert_eq!(node.poll(), Output::Idle { wake_at: None });
    }
}

#[test]
fn shutdown_behind_a_crowded_output_queue_loses_no_write() {
    let mut node = node_with(|options| options.limits.max_queued_outputs = 4);
    let puts =
        ["a", "b", "c", "d"].map(|key| node.request(T0, api::Put::new("facts", key, Json::NULL)));
    node.input(T0, Input::ShutDown);
    let mut writes = 0;
    while let Output::Do(action) = node.poll() {
        writes += usize::from(
            matches!(action, Action::Persist { item, .. } if item.key.starts_with(b"data/")),
        );
    }
    assert!(writes >= puts.len());
}

#[test]
fn stop_waits_for_the_send_queues() {
    let mut node = node();
    let link = connect(&mut node, 2).id;
    let in_flight = queue_calls(&mut node, 4).sent[&link].len();
    node.request(T0, api::Stop::new());
    assert_eq!(node.drain(T0).closed, []);
    node.input(T0, Input::Written(link, in_flight));
    assert_eq!(node.drain(T0).closed, [link]);
}

#[test]
fn stop_ends_as_soon_as_the_last_post_has_arrived() {
    let mut node = node();
    let mut peer = connect(&mut node, 2);
    let link = peer.id;
    node.request(T0, publish_request(b"1"));
    node.request(T0, api::Stop::new());
    let drained = node.drain_stalled(T0, |_| true);
    assert_eq!(drained.closed, []);
    node.input(T0, Input::Written(link, drained.sent[&link].len()));
    let probed = node.drain(T0);
    assert_eq!(probed.closed, []);

    for sent in [drained.sent, probed.sent] {
        peer.link.receive(T0, &sent[&link]);
    }
    assert_eq!(exchange(&mut node, &mut peer, T0).0.closed, [link]);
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

#[test]
fn overlay_stops_dialling_after_shutdown() {
    let mut options = fixed_members(&[1, 2, 3, 4, 5, 6]);
    options.peers = (2..=6).map(|seed| (id(seed), seed.to_string())).collect();
    let mut node = Host::start(options, 1, 9);
    run_timers(&mut node, at(5_000));
    assert!(node.links().count() > 0, "the node dials");
    node.input(at(5_000), Input::ShutDown);
    assert_eq!(run_timers(&mut node, at(65_000)).dialled, []);
}
