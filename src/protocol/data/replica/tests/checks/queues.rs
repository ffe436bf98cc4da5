//! What is pushed to each neighbour, in which order, and within which limits.

use super::*;
use crate::protocol::data::replica::push::PushQueue;
use crate::protocol::data::replica::sources::MuteRequest;

const STATUS: DataMessage = DataMessage::Status(SUMMARY);
const BACKLOG: DataMessage = DataMessage::Backlog(SUMMARY);

fn linked() -> DataSendQueues {
    let mut queues = DataSendQueues::default();
    queues.insert(ANN);
    queues.insert(BOB);
    queues
}

fn drain(queues: &mut DataSendQueues, link: LinkId, durable: u64) -> Vec<DataMessage> {
    let next = || match queues.next(link, durable, || None) {
        Outgoing::Message(message) => Some(message),
        Outgoing::Idle | Outgoing::Lagged => None,
    };
    from_fn(next).collect()
}

///
#[test]
fn no_message_overtakes_the_write_of_an_own_entry() {
    let senders: [fn(&mut DataSendQueues); 3] = [
        |queues| queues.send(ANN, STATUS),
        |queues| queues.send_sync_response(ANN, zeros(1)),
        |queues| queues.forward(entry(2, 0, "a", b""), None, BOB),
    ];
    for send in senders {
        for is_pushed in [true, false] {
            let mut queues = linked();
            if is_pushed {
                queues.push_own(entry(0, 0, "a", b""), None, 1);
            } else {
                queues.withhold_own(1);
            }
            send(&mut queues);
            assert!(!queues.signal(ANN, 0, false));
            assert_eq!(drain(&mut queues, ANN, 0), []);

            assert_limit(1, || queues.signal(ANN, 1, false));
            assert_eq!(drain(&mut queues, ANN, 1).len(), 1 + usize::from(is_pushed));
        }
    }
}

#[test]
fn status_keeps_its_place_among_entries_and_no_entry_is_echoed() {
    let mut queues = linked();
    let signed = entry(2, 0, "a", b"");
    queues.forward(signed.clone(), None, BOB);
    queues.send_to_all(&STATUS, Some(BOB));
    queues.forward(signed.clone(), None, BOB);
    assert_eq!(
        drain(&mut queues, ANN, 0),
        [push_of(&signed), STATUS, push_of(&signed)]
    );
    assert_eq!(drain(&mut queues, BOB, 0), []);
}

#[test]
fn summary_replaces_the_queued_one_and_stays_a_backlog() {
    let mut queues = linked();
    queues.withhold(Some(BOB));
    for (link, message) in [(ANN, BACKLOG), (ANN, STATUS), (BOB, STATUS)] {
        queues.send_summary(link, SUMMARY);
        queues.send_summary(link, SUMMARY);
        assert_eq!(drain(&mut queues, link, 0), [message]);
    }
}

#[test]
fn control_messages_and_responses_are_limited() {
    let mut queues = linked();
    queues.send_sync_requests(ANN, vec![zeros(1); 2_049]);
    assert_eq!(drain(&mut queues, ANN, 0).len(), 2_048);

    for has_room in [true, false] {
        queues.send_sync_response(ANN, zeros(16 * 1024));
        assert_eq!(queues.has_room_for_response(ANN), has_room);
    }
    drain(&mut queues, ANN, 0);
    assert!(queues.has_room_for_response(ANN));
}

#[test]
fn skipped_entry_of_a_muted_author_is_noted_unless_it_is_an_echo() {
    let mut queues = linked();
    queues.set_muted(ANN, id(3), true);
    for (from, is_noted) in [(BOB, true), (ANN, false)] {
        queues.forward(entry(3, 0, "a", b""), None, from);
        assert_eq!(drain(&mut queues, ANN, 0), []);
        assert_eq!(queues.take_has_skipped(), is_noted);
    }
}

#[test]
fn push_queue_is_limited_in_entries_and_bytes() {
    let signed = entry(1, 0, "a", b"");
    for (size, limit) in [(256, 4_096), (8_192, 512)] {
        let blob = zeros(size - signed.bytes().len());
        let mut queue = PushQueue::default();
        assert_limit(limit, || {
            queue.push(signed.clone(), Some(&blob), None, 0);
            queue.next(&mut 0, 0) != Outgoing::Lagged
        });
        let mut cursor = 0;
        queue.next(&mut cursor, 0);
        assert_eq!(cursor, 1);
    }
}

#[test]
fn blob_is_attached_only_if_it_fits_and_is_freed_once_it_is_sent() {
    let signed = entry(2, 0, "a", b"");
    let room = MAX_PAYLOAD_LEN - signed.bytes().len();
    for (blob, is_omitted) in [(zeros(room), false), (zeros(room + 1), true)] {
        let mut queues = linked();
        queues.forward(signed.clone(), Some(&blob), BOB);
        assert_eq!(drain(&mut queues, ANN, 0) == [push_of(&signed)], is_omitted);
        queues.discard_sent_entries();
        assert!(blob.is_unique());
    }
}

#[test]
fn own_and_synced_entries_are_pushed_up_to_their_rates() {
    let mut limits = PushLimits::new(at(0));
    assert_limit(2_048, || limits.try_charge_own(at(0)));
    assert!(!limits.try_charge_own(at(499)));
    assert!(limits.try_charge_own(at(500)));

    assert_limit(64, || limits.try_charge_synced(at(0)));
    assert_limit(8, || limits.try_charge_synced(at(1_000)));
}

#[test]
fn source_is_the_author_or_else_the_first_to_deliver() {
    let mut sources = PushSources::default();
    for (sender, is_new, is_muted) in [
        (1, true, None),
        (2, false, Some(true)),
        (2, false, None),
        (2, true, Some(false)),
        (1, false, Some(true)),
        (3, false, None),
        (2, true, Some(true)),
    ] {
        let request = sources.on_push((LinkId(u64::from(sender)), id(sender)), id(3), is_new);
        assert_eq!(request.map(|request| request.is_muted), is_muted);
    }

    assert_eq!(sources.remove_link(ANN), []);
    let unmute = MuteRequest {
        link: BOB,
        author: id(3),
        is_muted: false,
    };
    assert_eq!(sources.remove_link(LinkId(3)), [unmute]);
}
