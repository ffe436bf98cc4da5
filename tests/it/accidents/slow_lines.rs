//! What a bot reports as complete is so at that instant, also on a slow line.

use std::cell::Cell;
use std::rc::Rc;

use interbot::api::{ErrorKind, SyncPhase};
use interbot::sim::PathConfig;

use super::*;

pub(super) async fn slow_community(sim: &Sim, bytes_per_second: u32) -> [Bot; 3] {
    let mut path = PathConfig::default();
    path.bytes_per_second = Some(bytes_per_second);
    sim.with_network(|net| net.set_default_path(path));
    sim.community(["ann", "bob", "cleo"]).await
}

pub(super) async fn put_large_values(bot: &Bot, count: u64) {
    for key in 0..count {
        put(bot, &key.to_string(), &format!("{key:020000}")).await;
    }
}

pub(super) async fn count_values(bot: &Bot) -> u64 {
    bot.map::<String>("facts").len("").await.unwrap()
}

/// Leaves ann as the only bot that runs, and the only one with 60 large values.
async fn write_alone(sim: &Sim) -> [Bot; 3] {
    let [ann, bob, cleo] = slow_community(sim, 40_000).await;
    for bot in [&bob, &cleo] {
        sim.stop(bot).await;
    }
    put_large_values(&ann, 60).await;
    sim.sleep(MINUTE).await;
    [ann, bob, cleo]
}

async fn is_synchronised(bot: &Bot) -> bool {
    bot.status().await.unwrap().data.phase == SyncPhase::Synchronised
}

#[test]
fn bots_do_not_confirm_each_other_while_their_source_restarts() {
    for seconds in [5, 15] {
        Sim::run(1, async |sim| {
            let [ann, bob, cleo] = write_alone(&sim).await;
            let bots = [sim.restart(&bob).await, sim.restart(&cleo).await];
            sim.sleep(seconds * SECOND).await;
            sim.crash(&ann);

            for second in 0..120 {
                if second == 8 {
                    sim.restart(&ann).await;
                }
                for bot in &bots {
                    let is_synchronised = is_synchronised(bot).await;
                    assert!(!is_synchronised || count_values(bot).await == 60);
                }
                sim.sleep(SECOND).await;
            }
            assert!(is_synchronised(&bots[0]).await && is_synchronised(&bots[1]).await);
        });
    }
}

#[test]
fn bots_do_not_confirm_each_other_while_their_downloads_stall() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = write_alone(&sim).await;
        let bots = [sim.restart(&bob).await, sim.restart(&cleo).await];
        sim.sleep(25 * SECOND).await;

        // Their sessions time out, but the links survive.
        sim.partition([&ann], []);
        for second in 0..120 {
            if second == 32 {
                sim.heal();
            }
            for bot in &bots {
                assert!(!is_synchronised(bot).await || count_values(bot).await == 60);
            }
            sim.sleep(SECOND).await;
        }
        assert!(is_synchronised(&bots[0]).await && is_synchronised(&bots[1]).await);
    });
}

#[test]
fn source_that_stalls_does_not_confirm_a_bot_that_lacks_its_latest_values() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = slow_community(&sim, 40_000).await;
        for bot in [&bob, &cleo] {
            sim.stop(bot).await;
        }

        // The values are so new that the roots are equal as of bob's first query.
        put_large_values(&ann, 60).await;
        let bob = sim.restart(&bob).await;
        while bob.status().await.unwrap().data.phase != SyncPhase::Fetching {
            sim.sleep(SECOND / 100).await;
        }
        sim.sleep(SECOND / 2).await;

        // His session times out before the first value, but the link survives.
        sim.partition([&ann], [&bob]);
        for second in 0..120 {
            if second == 32 {
                sim.heal();
            }
            assert!(!is_synchronised(&bob).await || count_values(&bob).await == 60);
            sim.sleep(SECOND).await;
        }
        assert!(is_synchronised(&bob).await);
    });
}

#[test]
fn bot_is_no_longer_synchronised_once_a_neighbour_with_more_data_returns() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = write_alone(&sim).await;
        sim.stop(&ann).await;
        let bots = [sim.restart(&bob).await, sim.restart(&cleo).await];
        sim.settle().await;

        // Ann would be slow to tell them by a session of her own.
        sim.with_network(|net| net.set_latency(SECOND));
        let ann = sim.restart(&ann).await;
        while ann.status().await.unwrap().links < 2 {
            sim.sleep(SECOND / 10).await;
        }
        sim.sleep(2 * SECOND).await;
        assert!(!is_synchronised(&bots[0]).await && !is_synchronised(&bots[1]).await);
    });
}

#[test]
fn replication_ends_when_every_neighbour_has_the_data_although_the_bot_keeps_writing() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = slow_community(&sim, 40_000).await;
        put_large_values(&ann, 100).await;
        let writer = ann.clone();
        sim.spawn(&ann, async move {
            while writer.counter("karma").add("tea", 1).await.is_ok() {
                writer.sleep(SECOND).await.unwrap();
            }
        });

        let unconfirmed = ann.request(api::ReplicateData::new(1_000)).await.unwrap();
        assert_eq!(unconfirmed.len(), 2);
        let unconfirmed = ann.request(api::ReplicateData::new(120_000)).await;
        assert_eq!(unconfirmed, Ok(Vec::new()));
        for bot in [&bob, &cleo] {
            assert_eq!(count_values(bot).await, 100);
        }
    });
}

#[test]
fn stop_succeeds_only_if_the_posts_have_arrived() {
    for (count, expected) in [(2, Ok(())), (10, Err(ErrorKind::Unavailable))] {
        Sim::run(1, async |sim| {
            let [ann, bob, _] = slow_community(&sim, 8_000).await;
            let received = Rc::new(Cell::new(0));
            let counter = received.clone();
            let mut posts = bob.topic::<String>("news").subscribe();
            sim.spawn(&bob, async move {
                while posts.next().await.is_some() {
                    counter.set(counter.get() + 1);
                }
            });

            // All of these fit into the buffers of a connection.
            let body = "x".repeat(8_000);
            for _ in 0..count {
                ann.topic("news").publish(&body).await.unwrap();
            }
            assert_eq!(ann.stop().await.map_err(|error| error.kind), expected);
            assert_eq!(received.get() == count, expected.is_ok());
        });
    }
}
