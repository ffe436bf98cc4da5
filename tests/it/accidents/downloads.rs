//! What a returning bot downloads from four neighbours over one line, and how long its calls wait
//! meanwhile. `benches/README.md` has the figures that these tests print.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use interbot::api::{Event, WarningKind};
use interbot::bytes::Bytes;
use interbot::client::Command;
use interbot::sim::BotRef;
use interbot::{BotId, Direction, LinkId, Monitor};

use super::*;

const PING: Command<(), ()> = Command::new("ping");
const NAMES: [&str; 5] = ["ann", "bob", "cleo", "dan", "eve"];
/// The bot on the slow line.
const EVE: BotRef = BotRef::from_index(4);

/// Counts the bytes of the data messages that a bot receives.
#[derive(Debug, Default)]
struct DataBytes(AtomicUsize);

impl Monitor for DataBytes {
    fn on_message(&self, _: LinkId, _: Option<BotId>, direction: Direction, message: &Bytes) {
        // A message is a CBOR array that starts with its number. A long array has a longer header.
        let is_data = matches!(
            message[..],
            [0x80..0x98, 0x18, 40..=50, ..] | [0x98, _, 0x18, 40..=50, ..]
        );
        if is_data && direction == Direction::Inbound {
            self.0.fetch_add(message.len(), Ordering::Relaxed);
        }
    }
}

impl DataBytes {
    /// Returns the bytes since the last call, divided by those of `count` entries with values of
    /// `len` bytes.
    fn take_ratio(&self, count: u64, len: usize) -> f64 {
        let overhead = if len > 1_024 { 166 } else { 132 };
        self.0.swap(0, Ordering::Relaxed) as f64 / (count as usize * (len + overhead)) as f64
    }
}

/// Returns the five bots, and what eve receives from now on.
async fn community(sim: &Sim) -> ([Bot; 5], Arc<DataBytes>) {
    let received = Arc::new(DataBytes::default());
    let monitor = received.clone();
    sim.configure(move |options| {
        if options.name == "eve" {
            options.monitors.push(monitor.clone());
        }
    });
    sim.on_start(async |bot| bot.register(PING, |_, ()| async { Ok(()) }).await);
    let bots = sim.fixed_community(NAMES).await;
    sim.sleep(MINUTE).await;
    received.take_ratio(1, 0);
    (bots, received)
}

/// Writes a value of `len` bytes that no other key has.
async fn write(bot: &Bot, namespace: &str, key: u64, len: usize) {
    let value = format!(
        "{namespace}{key:0width$}",
        width = len - 2 - namespace.len()
    );
    let key = format!("{key:06}");
    bot.map(namespace).put(&key, &value).await.unwrap();
}

pub(super) async fn write_all(bot: &Bot, namespace: &str, count: u64, len: usize) {
    for key in 0..count {
        write(bot, namespace, key, len).await;
    }
}

pub(super) async fn count_of(bot: &Bot, namespace: &str) -> u64 {
    bot.map::<String>(namespace).len("").await.unwrap()
}

/// Lets eve miss `count` values of `len` bytes, and returns her after her restart.
async fn miss(sim: &Sim, bots: &[Bot; 5], count: u64, len: usize) -> Bot {
    sim.stop(&bots[4]).await;
    write_all(&bots[0], "v", count, len).await;
    sim.sleep(MINUTE).await;
    sim.restart(&bots[4]).await
}

#[test]
fn bot_downloads_what_it_lacks_once_and_its_calls_pass() {
    // At 64 kB/s all links deliver at once, and their windows add up in the line's one queue.
    for (line, count, len, max_call_secs) in [
        (8_000, 4_000, 100, 10),
        (8_000, 500, 2_000, 10),
        (8_000, 50, 20_000, 10),
        (64_000, 50, 65_000, 20),
    ] {
        Sim::run(1, async |sim| {
            let (bots, received) = community(&sim).await;
            sim.with_network(|net| {
                net.set_downlink(EVE, Some(line));
                net.set_uplink(EVE, Some(line));
            });
            let eve = miss(&sim, &bots, count, len).await;

            let start = sim.now();
            let mut calls = Vec::new();
            for callee in bots[..4].iter().cycle() {
                sim.sleep(SECOND).await;
                if count_of(&eve, "v").await == count {
                    break;
                }
                // This makes a neighbour look for others whose data differs from its own.
                if (12..16).contains(&calls.len()) {
                    callee.request(api::CompareData::new()).await.unwrap();
                }

                let sent_at = sim.now();
                let call = eve.call(PING, ()).on(callee.id());
                call.timeout(2 * MINUTE).await.unwrap();
                calls.push(sim.now().since(sent_at));
            }
            let time = sim.now().since(start);
            // Copies may still be under way.
            sim.sleep(2 * MINUTE).await;

            calls.sort();
            let (median, longest) = (calls[calls.len() / 2], calls[calls.len() - 1]);
            let ratio = received.take_ratio(count, len);
            println!(
                "{line} B/s, {count} × {len} B: {ratio:.2} times in {time:.0?}, \
                 calls {median:.1?} and at most {longest:.1?}"
            );
            assert!((1.0..=1.15).contains(&ratio));
            assert!(longest <= max_call_secs * SECOND);
            assert!(median <= max_call_secs * SECOND * 3 / 10);
        });
    }
}

#[test]
fn download_returns_to_the_only_fast_neighbour() {
    for fast in [0, 3] {
        Sim::run(1, async |sim| {
            let (bots, _) = community(&sim).await;
            let eve = miss(&sim, &bots, 2_500, 900).await;
            sim.with_network(|net| {
                for bot in 0..4 {
                    let rate = if bot == fast { 64_000 } else { 8_000 };
                    net.set_uplink(BotRef::from_index(bot), Some(rate));
                }
            });

            // That neighbour needs 40 s, and the others get a trial each.
            sim.sleep(90 * SECOND).await;
            assert_eq!(count_of(&eve, "v").await, 2_500);
        });
    }
}

#[test]
fn bot_that_serves_on_a_slow_uplink_downloads_quickly() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        sim.stop(&bob).await;
        write_all(&ann, "v", 60, 60_000).await;
        sim.stop(&ann).await;
        let bob = sim.restart(&bob).await;
        write_all(&bob, "own", 50, 60_000).await;
        sim.with_network(|net| net.set_uplink(BotRef::from_index(1), Some(30_000)));

        sim.restart(&ann).await;
        while count_of(&bob, "v").await == 0 {
            sim.sleep(SECOND / 10).await;
        }
        let start = sim.now();
        while count_of(&bob, "v").await < 60 {
            sim.sleep(SECOND / 10).await;
        }
        // Each request waits up to 5 s behind bob's own values, so only a few are affordable.
        let time = sim.now().since(start);
        println!("3.6 MB while serving at 30 kB/s: {time:.1?}");
        assert!(time <= 25 * SECOND);
    });
}

/// A bot that leaves waits for such an upload, and fails if it does not advance.
#[test]
fn upload_that_awaits_confirmation_advances_while_its_receiver_downloads_from_others() {
    for (count, len) in [(1_000, 100), (100, 2_000)] {
        Sim::run(1, async |sim| {
            let (bots, _) = community(&sim).await;
            let [ann, _, _, dan, eve] = &bots;
            sim.stop(eve).await;
            write_all(ann, "v", 10_000, 100).await;
            sim.sleep(MINUTE).await;

            // Only eve can reach dan, who has all that she lacks and some values of his own.
            sim.with_network(|net| {
                net.set_downlink(EVE, Some(8_000));
                for other in (0..3).map(BotRef::from_index) {
                    net.set_blocked(BotRef::from_index(3), other, true);
                }
            });
            write_all(dan, "own", count, len).await;
            let eve = sim.restart(eve).await;
            sim.sleep(MINUTE).await;
            assert!(count_of(&eve, "v").await < 5_000);

            let replication = dan.request(api::ReplicateData::new(1_200_000));
            let mut arrived = 0;
            while arrived < count {
                sim.sleep(25 * SECOND).await;
                let before = std::mem::replace(&mut arrived, count_of(&eve, "own").await);
                assert!(arrived > before, "{arrived} of {count} × {len} B");
            }
            let unconfirmed = replication.await.unwrap();
            assert!(unconfirmed.iter().all(|bot| bot.id != eve.id()));
        });
    }
}

#[test]
fn offline_writes_do_not_wait_for_a_long_download() {
    Sim::run(1, async |sim| {
        let ([ann, .., dan, eve], _) = community(&sim).await;
        sim.partition([&dan, &eve], []);
        sim.sleep(MINUTE).await;
        write_all(&eve, "short", 20, 100).await;
        write_all(&eve, "long", 2, 4_000).await;
        write_all(&dan, "later", 1, 100).await;
        sim.sleep(SECOND).await;
        sim.stop(&dan).await;
        sim.stop(&eve).await;
        write_all(&ann, "v", 500, 2_000).await;
        sim.heal();
        sim.with_network(|net| net.set_downlink(EVE, Some(8_000)));

        let eve = sim.restart(&eve).await;
        sim.sleep(15 * SECOND).await;
        assert!(count_of(&eve, "v").await < 100);
        assert_eq!(count_of(&ann, "short").await, 20);
        assert_eq!(count_of(&ann, "long").await, 2);
    });
}

#[test]
fn hub_keeps_up_with_leaves_whose_slow_uplinks_share_no_line() {
    Sim::run(1, async |sim| {
        let (bots, _) = community(&sim).await;
        sim.with_network(|net| {
            for leaf in 0..4 {
                net.set_uplink(BotRef::from_index(leaf), Some(12_000));
                for other in (0..leaf).map(BotRef::from_index) {
                    net.set_blocked(BotRef::from_index(leaf), other, true);
                }
            }
        });
        sim.sleep(MINUTE).await;

        for round in 1..=10 {
            for (leaf, bot) in (0..).zip(&bots[..4]) {
                write(bot, "v", 4 * round + leaf, 60_000).await;
            }
            sim.sleep(7 * SECOND).await;
            assert_eq!(count_of(&bots[4], "v").await, 4 * round);
        }
    });
}

#[test]
fn long_download_is_not_reported_as_divergence() {
    for (count, len) in [(200, 20_000), (60, 65_000)] {
        Sim::run(1, async |sim| {
            let (bots, _) = community(&sim).await;
            sim.with_network(|net| net.set_downlink(EVE, Some(8_000)));
            let eve = miss(&sim, &bots, count, len).await;
            let events = [&bots[0], &bots[1], &bots[2], &bots[3], &eve].map(Bot::events);
            sim.sleep(12 * MINUTE).await;
            assert_eq!(count_of(&eve, "v").await, count);

            for mut events in events {
                while let Some(Some(Ok(event))) = sim.timeout(SECOND, events.next()).await {
                    if let Event::Warning(warning) = event {
                        assert_ne!(warning.kind, WarningKind::DataDiverged);
                    }
                }
            }
        });
    }
}

#[test]
fn pushed_values_arrive_about_once_on_a_slow_line() {
    // Only an author's first write on a link can make eve mute it there, so a burst comes second.
    for (earlier, period) in [(0, 2 * SECOND), (1, SECOND / 10)] {
        Sim::run(1, async |sim| {
            let ([ann, .., eve], received) = community(&sim).await;
            sim.with_network(|net| net.set_downlink(EVE, Some(8_000)));
            write_all(&ann, "earlier", earlier, 100).await;
            sim.sleep(MINUTE).await;

            for key in 0..50 {
                write(&ann, "v", key, 8_000).await;
                sim.sleep(period).await;
            }
            sim.sleep(5 * MINUTE).await;

            assert_eq!(count_of(&eve, "v").await, 50);
            let ratio = received.take_ratio(50, 8_000);
            println!("8000 B/s, 50 × 8000 B pushed every {period:?}: {ratio:.2} times");
            assert!((1.0..=1.5).contains(&ratio));
        });
    }
}
