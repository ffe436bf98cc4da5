//! Tests of the traffic and the round trips with which an empty replica obtains all data.

use alloc::rc::Rc;
use core::cell::Cell;

use interbot_testkit::network::LinkConfig;

use super::blobs::{blob, has_blob};
use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(50);

/// Returns a community of `bots` members in which bot 0 has written `count` values of `length`
/// bytes.
fn populated(bots: usize, count: usize, length: usize) -> ReplicaSim {
    let mut sim = ReplicaSim::new(bots, 1);
    for key in 0..count {
        sim.put(0, &format!("{key}"), blob(key, length));
    }
    sim.run_for(10 * SECOND);
    sim
}

/// Returns a counter of the bytes that `bot` sends from now on.
fn count_sent(sim: &mut ReplicaSim, bot: usize) -> Rc<Cell<usize>> {
    let sent = Rc::new(Cell::new(0));
    let counter = sent.clone();
    sim.intercept(
        bot,
        Box::new(move |_, message| {
            counter.set(counter.get() + encode(&message).len());
            vec![message]
        }),
    );
    sent
}

#[test]
fn cold_sync_of_any_value_length_takes_few_round_trips_and_little_upload() {
    for (count, length) in [
        (3_000, 20),
        (3_000, 200),
        (1_000, 1_024),
        (3_000, 1_025),
        (200, 60_000),
    ] {
        let mut sim = populated(2, count, length);
        let [downloaded, uploaded] = [0, 1].map(|bot| count_sent(&mut sim, bot));
        sim.connect(0, 1, LinkConfig::new(ROUND_TRIP / 2));
        let mut round_trips = 0;
        while !matches!(
            sim.replica(1).status().state,
            SyncState::Synchronised { .. }
        ) {
            round_trips += 1;
            assert!(round_trips <= 12, "{length} bytes: {}", sim.describe());
            sim.run_for(ROUND_TRIP);
        }
        assert_eq!(sim.replica(1).status().root, sim.replica(0).status().root);
        sim.run_for(120 * SECOND);
        assert!(sim.is_synced(&[0, 1]), "{}", sim.describe());
        let (downloaded, uploaded) = (downloaded.get(), uploaded.get());
        assert!(
            downloaded < count * (length + length / 100 + 250),
            "{length} bytes: downloaded {downloaded}"
        );
        assert!(
            uploaded < downloaded / 30,
            "{length} bytes: uploaded {uploaded} for {downloaded}"
        );
        assert_eq!([&sim.bots[0].errors[..], &sim.bots[1].errors].concat(), []);
    }
}

#[test]
fn cold_sync_lasting_minutes_is_not_duplicated_by_responder() {
    let mut sim = populated(3, 600, 5_000);
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], 60 * SECOND);
    sim.bandwidth = 20_000;
    let [downloaded, uploaded] = [1, 2].map(|bot| count_sent(&mut sim, bot));
    sim.link(1, 2);
    let elapsed = sim.run_until_synced(&sim.all_bots(), 300 * SECOND);
    assert!(elapsed > 120 * SECOND, "{elapsed:?}");
    assert!(downloaded.get() < 600 * 5_300, "{downloaded:?}");
    assert!(uploaded.get() < downloaded.get() / 50, "{uploaded:?}");
}

/// Tests the backpressure in both directions, with more blobs than may wait at a time.
#[test]
fn sync_of_more_blobs_than_may_wait_drops_nothing() {
    const COUNT: usize = 8_500;
    let mut sim = populated(3, COUNT, 1_025);
    sim.bandwidth = 2_000_000;
    // Bot 1 downloads the entries. Bot 2 never initiates a session, so they are uploaded to it.
    sim.filter_sent(2, |message| !matches!(message, DataMessage::SyncRequest(_)));
    for bot in [1, 2] {
        let link = sim.link(0, bot);
        let deadline = sim.net.now() + 60 * SECOND;
        while sim.replica(bot).status().entries < COUNT as u64 {
            assert!(sim.replica(bot).status().missing_blobs < 4_200);
            assert!(sim.net.now() < deadline, "{}", sim.describe());
            sim.run_for(Duration::from_millis(500));
        }
        sim.run_for(SECOND);
        assert!(has_blob(&sim, bot, &blob(COUNT - 1, 1_025)));
        assert_eq!(
            [&sim.bots[0].errors[..], &sim.bots[bot].errors].concat(),
            []
        );
        sim.disconnect(link);
    }
}

#[test]
fn cold_sync_pauses_while_storage_is_behind() {
    let mut sim = populated(2, 500, 60_000);
    sim.net.disk_latency = Some(10 * SECOND);
    sim.connect(0, 1, LinkConfig::new(ROUND_TRIP / 2));
    sim.run_for(9 * SECOND);
    // 16 MiB may wait for storage, and another 4 MiB may have been requested by then.
    let entries = sim.replica(1).status().entries;
    assert!((270..=355).contains(&entries), "{entries} entries");
    sim.run_until_synced(&[0, 1], 60 * SECOND);
}

#[test]
fn pushed_entries_are_dropped_while_storage_is_behind_and_synchronised_later() {
    let mut sim = ReplicaSim::new(3, 1);
    sim.link(0, 1);
    sim.run_until_synced(&[0, 1], 60 * SECOND);
    sim.net.disk_latency = Some(10 * SECOND);
    sim.put(0, "pushed", "value");
    sim.run_for(5 * SECOND);
    for key in 0..300 {
        sim.put(1, &format!("{key}"), blob(key, 60_000));
    }
    // Bot 0 pushes its entry after 10 s, while the 18 MB of bot 1 wait for storage.
    sim.run_for(7 * SECOND);
    assert_eq!(sim.replica(1).status().entries, 300);
    sim.run_until_synced(&[0, 1], 120 * SECOND);
    assert_eq!(sim.replica(1).status().entries, 301);
}
