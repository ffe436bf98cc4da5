//! Downloads from neighbours whose lines differ, by a bot that may have a part of the data.
//!
//! Each is compared with the time that the fastest neighbour alone would need.

use interbot::sim::{BotRef, Latency, PathConfig};
use interbot_testkit::network::Rng;

use super::downloads::{count_of, write_all};
use super::*;

const EVE: BotRef = BotRef::from_index(3);

/// A neighbour's uplink in bytes per second, and its round trip to eve in milliseconds.
type Line = (u32, u64);

#[derive(Debug)]
struct Situation {
    lines: [Line; 3],
    /// The number of values that eve lacks, and their length.
    count: u64,
    len: usize,
    /// The number of further values that she has, which are scattered among those.
    common: u64,
    /// She restarts once she has this percentage of what she lacks.
    restart_at: Option<u64>,
}

impl Situation {
    fn random(rng: &mut Rng) -> Self {
        let mut line = || {
            let rate = rng.choice([8, 30, 64, 250, 10_000]).unwrap();
            (rate * 1_000, rng.choice([20, 150, 600]).unwrap())
        };
        let lines = [line(), line(), line()];
        let len = rng.choice([100, 900, 16_000]).unwrap();
        let count = (rng.u64(500_000..4_000_000) / len as u64).min(3_000);
        Self {
            lines,
            count,
            len,
            common: rng.choice([0, count]).unwrap(),
            restart_at: rng.bool().then(|| rng.u64(30..90)),
        }
    }

    /// Returns the time that the fastest neighbour needs to transmit the missing entries.
    fn ideal_time(&self) -> Duration {
        let rate = self.lines.iter().map(|line| line.0).max().unwrap();
        SECOND * self.count as u32 * (self.len as u32 + 150) / rate
    }

    /// Returns eve just after her return.
    async fn prepare(&self, sim: &Sim) -> Bot {
        let [ann, _, _, eve] = sim.fixed_community(["ann", "bob", "cleo", "eve"]).await;
        write_all(&ann, "common", self.common, self.len).await;
        sim.sleep(MINUTE).await;
        sim.stop(&eve).await;
        write_all(&ann, "v", self.count, self.len).await;
        sim.sleep(MINUTE).await;

        sim.with_network(|net| {
            for (index, (rate, round_trip_ms)) in self.lines.into_iter().enumerate() {
                let neighbour = BotRef::from_index(index);
                let mut path = PathConfig::new(Latency::Fixed {
                    ms: round_trip_ms / 2,
                });
                path.capacity_bytes = 4 << 20;
                net.set_uplink(neighbour, Some(rate));
                net.set_path(neighbour, EVE, path);
                net.set_path(EVE, neighbour, path);
            }
        });
        sim.restart(&eve).await
    }

    /// Returns the time until eve has all values.
    async fn download(&self, sim: &Sim) -> Duration {
        let mut eve = self.prepare(sim).await;
        let start = sim.now();
        if let Some(percent) = self.restart_at {
            wait_for(sim, &eve, self.count * percent / 100).await;
            eve = sim.restart(&eve).await;
        }
        wait_for(sim, &eve, self.count).await;
        sim.now().since(start)
    }
}

async fn wait_for(sim: &Sim, bot: &Bot, count: u64) {
    while count_of(bot, "v").await < count {
        sim.sleep(SECOND / 5).await;
    }
}

#[test]
fn download_takes_little_longer_than_from_the_fastest_neighbour_alone() {
    for seed in 1..=16 {
        let situation = Situation::random(&mut Rng::with_seed(seed));
        let time = Sim::run(seed, async |sim| situation.download(&sim).await);

        // After each start, finding the fastest neighbour can take a turn with each of the others.
        let starts = 1 + u32::from(situation.restart_at.is_some());
        let ideal = situation.ideal_time();
        println!("{time:.1?} instead of {ideal:.1?} in {situation:?}");
        assert!(time <= ideal * 5 / 4 + starts * 20 * SECOND, "seed {seed}");
    }
}

#[test]
fn bot_is_ready_only_with_all_values_although_a_neighbour_freezes() {
    let situation = Situation {
        lines: [(100_000, 50); 3],
        count: 3_000,
        len: 900,
        common: 0,
        restart_at: None,
    };
    // By then each neighbour has had a turn, and any of them may be sending.
    for name in ["ann", "bob", "cleo"] {
        Sim::run(1, async |sim| {
            let eve = situation.prepare(&sim).await;
            wait_for(&sim, &eve, 2_000).await;
            sim.pause(&sim.bot(name), MINUTE);
            eve.ready().await.unwrap();
            assert_eq!(count_of(&eve, "v").await, situation.count, "{name}");
        });
    }
}

#[test]
fn resumed_download_passes_what_it_has_in_a_few_round_trips() {
    let situation = Situation {
        lines: [(100_000, 600); 3],
        count: 12_000,
        len: 20,
        common: 0,
        restart_at: None,
    };
    Sim::run(1, async |sim| {
        let eve = situation.prepare(&sim).await;
        wait_for(&sim, &eve, 10_000).await;
        let eve = sim.restart(&eve).await;
        let before = count_of(&eve, "v").await;
        let next = sim.timeout(7 * SECOND, wait_for(&sim, &eve, before + 1));
        assert_eq!(next.await, Some(()));
    });
}
