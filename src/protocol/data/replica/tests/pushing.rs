//! What is pushed to each neighbour and within which limits, how the flood is pruned, and what
//! becomes of the entries that pushes do not deliver.

use std::cell::Cell;
use std::rc::Rc;

use super::*;
use crate::protocol::data::replica::push::PushQueue;
use crate::protocol::data::replica::sources::MuteRequest;

const SYNC_TIMEOUT: Duration = Duration::from_secs(90);

/// Returns ten synchronised bots. Bot 0 is linked to the bots 1 and 2, and all others to each other.
fn dense_community() -> ReplicaSim {
    let mut sim = ReplicaSim::new(10, 1);
    sim.link(0, 1);
    sim.link(0, 2);
    for from in 1..10 {
        for to in 1..from {
            sim.link(from, to);
        }
    }
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    sim
}

/// Lets bot 0 write `key`, and returns whether all of `bots` have it after `delay`.
fn spreads(sim: &mut ReplicaSim, key: &str, bots: &[usize], delay: Duration) -> bool {
    sim.put(0, key, "value");
    sim.run_for(delay);
    let root = sim.replica(0).status().root;
    bots.iter()
        .all(|bot| sim.replica(*bot).status().root == root)
}

#[test]
fn each_bot_receives_an_entry_once_however_many_links_it_has() {
    let mut sim = dense_community();
    let all = sim.all_bots();
    assert!(spreads(&mut sim, "first", &all, SECOND));
    let (entries, requests) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
    for bot in 0..10 {
        let (entries, requests) = (entries.clone(), requests.clone());
        sim.intercept(
            bot,
            Box::new(move |_, message| {
                match message {
                    DataMessage::Entry { .. } => entries.update(|count| count + 1),
                    DataMessage::SyncRequest(_) => requests.update(|count| count + 1),
                    _ => {}
                }
                vec![message]
            }),
        );
    }
    for key in 0..50 {
        assert!(spreads(&mut sim, &format!("{key}"), &all, SECOND));
    }
    assert_eq!((entries.get(), requests.get()), (50 * 9, 0));
}

#[test]
fn entries_take_another_way_at_once_if_a_source_stops() {
    for (stopped, other) in [(1, 2), (2, 1)] {
        let mut sim = dense_community();
        let rest = Vec::from_iter((3..10).chain([other]));
        assert!(spreads(&mut sim, "first", &rest, SECOND));
        // This entry is lost with the bot.
        sim.put(0, "second", "value");
        sim.crash(stopped);
        assert!(spreads(&mut sim, "third", &rest, 3 * SECOND));
        assert!(spreads(&mut sim, "fourth", &rest, 3 * SECOND));
    }
}

#[test]
fn source_that_withholds_entries_delays_them_by_seconds() {
    for (silent, other) in [(1, 2), (2, 1)] {
        let mut sim = dense_community();
        let rest = Vec::from_iter((3..10).chain([other]));
        assert!(spreads(&mut sim, "first", &rest, SECOND));
        sim.filter_sent(silent, |_| false);
        assert!(spreads(&mut sim, "second", &rest, 20 * SECOND));
        assert!(spreads(&mut sim, "third", &rest, SECOND));
    }
}

#[test]
fn mute_of_an_unknown_author_is_not_stored() {
    let mut sim = ReplicaSim::new(2, 1);
    let link = LinkId(sim.link(0, 1).0);
    sim.run_for(SECOND);
    for (author, is_stored) in [(7, false), (1, true)] {
        let (author, is_muted) = (identity(author).id(), true);
        let mute = DataMessage::Mute { author, is_muted };
        sim.with(0, |replica, now| replica.handle_message(now, link, mute))
            .unwrap();
        assert_eq!(sim.replica(0).queues.is_any_muted(), is_stored);
    }
}

#[test]
fn bot_whose_storage_lags_drops_pushed_entries_and_then_fetches_them() {
    let mut sim = ReplicaSim::new(2, 1);
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], SYNC_TIMEOUT);
    sim.net.disk_latency = Some(5 * SECOND);
    sim.with(1, |replica, _| {
        for key in 0..300 {
            replica
                .out
                .persist(format!("other/{key}").into(), vec![0; 60_000].into());
        }
    });
    sim.net.disk_latency = Some(Duration::from_millis(3));
    assert!(!spreads(&mut sim, "key", &[1], 4 * SECOND));
    assert_eq!(sim.bots[1].errors, [DataMessageError::Dropped]);
    sim.run_for(2 * SECOND);
    assert_eq!(sim.replica(1).status().entries, 1);
}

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

// ---- Pushes ----

#[test]
fn push_above_the_authors_rate_is_dropped_and_pulled() {
    let mut bot = Bot::synchronised();
    let author = id(3);
    for _ in 0..50_000 {
        bot.replica
            .push_limits
            .charge_author(bot.now.instant, author);
    }
    assert_eq!(bot.receive(ANN, push_of(&note("a"))), Ok(()));
    assert_eq!(bot.receive(ANN, push_of(&note("b"))), DROPPED);
    assert_eq!(bot.session_link(), Some(ANN));

    // The limit of a removed member is forgotten.
    bot.replica.set_policy(bot.now, policy(3));
    assert!(
        bot.replica
            .push_limits
            .is_within_author_rate(bot.now.instant, author)
    );
}

#[test]
fn push_of_a_stranger_is_dropped_before_any_limit_applies() {
    let mut bot = Bot::synchronised();
    bot.overload_storage();
    for (author, pulled) in [(9, None), (3, Some(ANN))] {
        assert_eq!(
            bot.receive(ANN, push_of(&entry(author, 0, "a", b""))),
            DROPPED
        );
        assert_eq!(bot.session_link(), pulled);
    }
}

#[test]
fn own_blob_is_written_before_its_entry_and_pushed_with_it_once_durable() {
    let mut bot = Bot::linked();
    let blob = zeros(2_000);
    bot.replica
        .put(bot.now, NOTES, "a", blob.clone(), None)
        .unwrap();
    assert!(matches!(
        &bot.actions()[..],
        [DataAction::Persist { value, .. }, .., DataAction::Flush] if *value == blob
    ));
    assert_eq!(bot.sent(ANN), []);
    assert_eq!(bot.replica.pending_blobs(), 0, "no neighbour replicates");

    bot.complete_writes();
    assert!(matches!(&bot.sent(ANN)[..], [DataMessage::Entry { value, .. }] if *value == blob));
}

#[test]
fn entries_above_the_push_rates_are_announced_as_a_backlog() {
    for is_own in [true, false] {
        let mut bot = Bot::synchronised();
        let limits = &mut bot.replica.push_limits;
        assert_limit(2_048, || limits.try_charge_own(at(5_000)));
        assert_limit(64, || limits.try_charge_synced(at(5_000)));
        if is_own {
            bot.replica
                .put(bot.now, NOTES, "a", zeros(1), None)
                .unwrap();
        } else {
            bot.receive(ANN, upload(&note("a"))).unwrap();
        }
        bot.complete_writes();
        bot.wait_until(5_200);

        let root = bot.summary().root;
        assert!(matches!(bot.sent(BOB)[..], [DataMessage::Backlog(sent)] if sent.root == root));
    }
}

#[test]
fn neighbour_that_falls_behind_the_push_queue_gets_a_backlog() {
    let mut bot = Bot::linked();
    let signed = note("a");
    for _ in 0..4_097 {
        bot.replica.queues.forward(signed.clone(), None, ANN);
    }
    assert!(matches!(bot.sent(BOB).pop(), Some(DataMessage::Backlog(_))));
}

#[test]
fn duplicate_mutes_a_link_until_the_source_closes_or_misses_an_entry() {
    for is_closed in [true, false] {
        let mut bot = Bot::linked();
        bot.receive(ANN, push_of(&note("a"))).unwrap();
        bot.discard_output();
        bot.receive(BOB, push_of(&entry(3, 0, "a", b""))).unwrap();
        assert_eq!(bot.sent(BOB), [], "an older version is no duplicate");

        bot.receive(BOB, push_of(&note("a"))).unwrap();
        bot.receive(BOB, upload(&note("a"))).unwrap();
        assert_eq!(bot.sent(BOB), [mute(3, true)]);

        if is_closed {
            bot.replica.handle_link_down(bot.now, ANN);
        } else {
            bot.receive(BOB, upload(&note("b"))).unwrap();
        }
        assert_eq!(bot.sent(BOB), [mute(3, false)]);
    }
}

#[test]
fn unmuting_is_answered_with_a_backlog_even_after_the_authors_removal() {
    let mut bot = Bot::linked();
    bot.receive(ANN, mute(3, false)).unwrap();
    bot.receive(ANN, mute(3, true)).unwrap();
    assert_eq!(bot.sent(ANN), []);

    bot.replica.set_policy(bot.now, policy(3));
    bot.receive(ANN, mute(3, false)).unwrap();
    assert!(matches!(bot.sent(ANN)[..], [DataMessage::Backlog(_)]));
}

#[test]
fn muted_link_gets_roots_until_they_cover_the_skipped_entries() {
    let mut bot = Bot::linked();
    bot.receive(BOB, mute(3, true)).unwrap();
    bot.receive(ANN, push_of(&note("a"))).unwrap();
    bot.wait_until(9_999);
    bot.receive(ANN, push_of(&entry(3, 9_999, "b", b"")))
        .unwrap();
    for ms in [10_000, 20_000] {
        assert_eq!(bot.replica.roots.announce_at(), at(ms));
        bot.wait_until(ms);
        assert!(matches!(bot.sent(BOB)[..], [DataMessage::Status(_)]));
    }
    assert_eq!(bot.replica.roots.announce_at(), at(80_000));
}

///
#[test]
fn announcement_is_neither_repeated_nor_hastened_without_a_muted_link() {
    let mut bot = Bot::linked();
    bot.wait_until(59_999);
    let too_recent = entry(3, 59_999, "a", b"");
    bot.receive(ANN, push_of(&too_recent)).unwrap();

    bot.wait_until(60_000);
    assert_eq!(bot.sent(ANN), []);
    assert_eq!(bot.replica.roots.announce_at(), at(120_000));
}

#[test]
fn new_blob_is_not_attached_to_a_renewal_that_makes_room_for_it() {
    let mut bot = Bot::synchronised();
    let replica = &mut bot.replica;
    let quota = Quota::new(4, 1 << 20);
    replica.set_policy(bot.now, DataPolicy { quota, ..policy(4) });
    replica
        .put(bot.now, NOTES, "old", zeros(2_000), None)
        .unwrap();
    for key in ["a", "b", "c", "d", "e", "f"] {
        replica.put(bot.now, NOTES, key, zeros(1), None).unwrap();
        replica.delete(bot.now, NOTES, key).unwrap();
    }
    bot.complete_writes();
    bot.discard_output();

    bot.replica
        .put(bot.now, NOTES, "new", zeros(3_000), None)
        .unwrap();
    bot.complete_writes();
    let attached = bot.sent(ANN).into_iter().map(|message| match message {
        DataMessage::Entry { value, .. } => value.len(),
        other => panic!("expected an entry, but got {other:?}"),
    });
    // The renewal and the marker come first.
    assert_eq!(Vec::from_iter(attached), [0, 0, 3_000]);
}
