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
    let mut peer = connect(&mut node, 2);
    node.accept(T0);
    let mut author = author(2, 1);
    for _ in 0..70 {
        let post = author.sign(crate::POST_TIME, "", &vec![b'1'; MAX_POST_BODY]);
        peer.link.send(T0, post.message()).unwrap();
    }
    node.receive(T0, peer.id, &peer.link.take_output());
    let drained = node.drain(T0);
    assert_eq!([drained.paused, drained.resumed], [[peer.id]; 2]);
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
