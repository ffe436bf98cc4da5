//! Tests of the pruning of the flood, and of the entries that pushes do not deliver.

use std::cell::Cell;
use std::rc::Rc;

use interbot_testkit::network::Simulation;

use super::network::*;
use super::*;

const SECOND: Duration = Duration::from_secs(1);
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
