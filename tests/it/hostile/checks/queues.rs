//! The output queue, the send queues, and what messages cost (P-9 to P-12).

use interbot::internal::protocol::broadcast::{MessageId, PlumtreeMessage};
use interbot::internal::protocol::data::{DataMessage, Value};
use interbot::internal::protocol::heads::HeadMessage;
use interbot::internal::protocol::membership::ItemId;

use super::*;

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
fn no_open_link_is_read_while_too_many_posts_wait_for_storage() {
    let mut node = node();
    node.call(T0, api::Subscribe::new("")).unwrap();
    let [mut peer, idle] = [2, 3].map(|seed| connect(&mut node, seed));
    node.accept(T0);
    // Posts are not relayed to their author, whose link therefore stays idle.
    let mut author = author(3, 1);
    for _ in 0..70 {
        let post = author.sign(crate::POST_TIME, "", &vec![b'1'; MAX_POST_BODY]);
        peer.link.send(T0, post.message()).unwrap();
    }
    node.receive(T0, peer.id, &peer.link.take_output());
    let drained = node.drain(T0);
    assert_eq!([drained.paused, drained.resumed], [[peer.id, idle.id]; 2]);
}

/// Makes `count` calls of 16 KiB to the member 2, which does not read them.
fn queue_calls(node: &mut Host, count: usize) -> Drained {
    let call = api::Call::new("echo").with_member(id(2).to_string());
    for _ in 0..count {
        node.request(
            T0,
            call.clone()
                .with_arguments(Json::from_raw(vec![b'1'; 16 * 1024])),
        );
    }
    node.drain_stalled(T0, |_| true)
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
fn message_costs_tokens_for_its_size_and_for_the_work_that_it_causes() {
    let tip = founder().ledger().unwrap().tip();
    let membership = |message: MembershipMessage| bytes_of(|out| message.encode(out));
    let heads = |message: HeadMessage| bytes_of(|out| message.encode(out));
    let ids = vec![MessageId::from_signature(&[0; 64]); 64].into();
    let blob_request = DataMessage::BlobRequest(vec![Value::Inline(Bytes::new()).hash(); 32]);
    for (message, tokens) in [
        (
            membership(MembershipMessage::Status {
                tip,
                round: 0,
                resend: false,
            }),
            51,
        ),
        (
            membership(MembershipMessage::GetBlocks {
                from: 0,
                anchor: tip,
            }),
            51,
        ),
        (
            membership(MembershipMessage::Want(vec![
                ItemId(Default::default());
                14
            ])),
            18,
        ),
        (heads(HeadMessage::GetHeads(vec![id(3); 10])), 13),
        (heads(HeadMessage::GetInfo(vec![Default::default(); 5])), 11),
        (
            bytes_of(|out| PlumtreeMessage::IHave { ids }.encode(out)),
            9,
        ),
        (bytes_of(|out| blob_request.encode(out)), 2),
    ] {
        let mut node = founder_with(|it| it.limits.link_message_rate = Rate::new(100, 100));
        let mut peer = link_as(&mut node, 2, LinkKind::Member);
        assert_eq!(
            send(&mut node, &mut peer, &message).reasons(),
            [],
            "{tokens}"
        );

        // Count the remaining tokens with messages that cost one each.
        let is_affordable = |_: &u8| {
            send(&mut node, &mut peer, UNKNOWN_MESSAGE)
                .paused
                .is_empty()
        };
        assert_eq!(100 - (0..100).take_while(is_affordable).count(), tokens);
    }
}

#[test]
fn membership_message_closes_a_link_in_a_community_without_voting() {
    let mut node = node();
    let mut peer = connect(&mut node, 2);
    let message =
        bytes_of(|out| MembershipMessage::Want(vec![ItemId(Default::default())]).encode(out));
    assert_eq!(
        send(&mut node, &mut peer, &message).reasons(),
        [PeerError::BadMessage.into()]
    );
}

#[test]
fn completed_write_releases_queued_messages_at_once() {
    let mut node = node();
    let link = connect(&mut node, 2).id;
    let in_flight = queue_calls(&mut node, 4).sent[&link].len();
    node.input(T0, Input::Written(link, in_flight));
    assert!(in_flight + node.drain(T0).sent[&link].len() > 64 * 1024);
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
fn messages_for_one_link_take_one_place_in_the_output_queue() {
    let mut node = node_with(|options| options.limits.max_queued_outputs = 8);
    connect(&mut node, 2);
    for _ in 0..10 {
        node.request(T0, api::Call::new("echo").with_member(id(2).to_string()));
    }
    assert!(node.try_accept(T0).is_ok());
}

#[test]
fn messages_that_were_held_for_the_ledger_are_sent_when_the_hold_ends() {
    let mut node = sole_voter(&[2]);
    let link = link_as(&mut node, 2, LinkKind::Member).id;
    let in_flight = queue_calls(&mut node, 12).sent[&link].len();

    // The hold lasts as long again as the backlog has existed.
    let rename = api::ProposedChange::rename(id(2).to_string(), "bob");
    node.request(at(10), api::Propose::new(rename));
    node.drain(at(10));
    node.input(at(10), Input::Written(link, in_flight));
    run_timers(&mut node, at(19));
    assert!(run_timers(&mut node, at(20)).sent[&link].len() > 64 * 1024);
}
