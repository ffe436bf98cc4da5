//! Bots make progress while the writes never stop.

use interbot::internal::crypto::Random;

use super::*;

const MILLISECOND: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug)]
enum Write {
    Increment,
    Append,
    Overwrite,
}

/// The time between two writes of one bot.
#[derive(Clone, Copy, Debug)]
enum Interval {
    Fixed(Duration),
    /// A random time with this mean.
    Random(Duration),
}

/// Makes `bot` write until the test ends.
fn keep_writing(sim: &Sim, bot: &Bot, write: Write, interval: Interval) {
    let (writer, clock) = (bot.clone(), sim.clone());
    let mut random = Random::from_seed(bot.id().as_bytes());
    sim.spawn(bot, async move {
        for serial in 0..=u64::MAX {
            match write {
                Write::Increment => _ = writer.counter("lines").add("#tea", 1).await.unwrap(),
                Write::Append => _ = writer.log("log").append(&serial).await.unwrap(),
                Write::Overwrite => writer.map("seen").put("eve", &serial).await.unwrap(),
            }

            let pause = match interval {
                Interval::Fixed(pause) => pause,
                Interval::Random(mean) => mean * random.below(200) as u32 / 100,
            };
            clock.sleep(pause).await;
        }
    });
}

/// Writes so many values that no sync response can list them all.
async fn fill(bot: &Bot, count: u64) {
    let entries: Vec<_> = (0..count).map(|key| (key.to_string(), key)).collect();
    let report = bot.map("old").put_many(entries).await.unwrap();
    assert!(report.rejected.is_empty());
}

#[test]
fn missed_values_arrive_and_a_new_member_becomes_ready() {
    // With a round trip of 200 ms, both intervals change the tree before any response arrives.
    let intervals = [
        Interval::Fixed(150 * MILLISECOND),
        Interval::Random(50 * MILLISECOND),
    ];
    for write in [Write::Increment, Write::Append, Write::Overwrite] {
        for interval in intervals {
            println!("{write:?}, {interval:?}");
            Sim::run(1, async |sim| {
                sim.with_network(|net| net.set_latency(100 * MILLISECOND));
                let ann = sim.create("ann").await;
                let bob = admit(&sim, "bob", &ann).await;
                fill(&ann, 200).await;
                sim.sleep(MINUTE).await;
                keep_writing(&sim, &ann, write, interval);
                keep_writing(&sim, &bob, write, interval);

                sim.partition([&ann], [&bob]);
                sim.reset_connections(&bob);
                put(&ann, "tea", "hot").await;
                put(&bob, "milk", "cold").await;
                sim.sleep(5 * SECOND).await;
                sim.heal();
                sim.sleep(30 * SECOND).await;
                assert_eq!(get(&bob, "tea").await.as_deref(), Some("hot"));
                assert_eq!(get(&ann, "milk").await.as_deref(), Some("cold"));

                let invitation = ann.invite_as(InvitedRole::Learner).await.unwrap();
                let cleo = sim.join("cleo", invitation).await;
                assert_eq!(cleo.ready_within(30 * SECOND).await, Ok(()));
                assert_eq!(cleo.map::<u64>("old").len("").await, Ok(200));
                assert_eq!(get(&cleo, "milk").await.as_deref(), Some("cold"));
            });
        }
    }
}

/// A bot that split the tree whenever a write has spoiled a sketch would miss many deadlines.
#[test]
fn neighbours_confirm_the_data_in_the_five_seconds_that_a_departure_waits() {
    Sim::run(1, async |sim| {
        sim.with_network(|net| net.set_latency(250 * MILLISECOND));
        let bots = sim.fixed_community(["ann", "bob", "cleo"]).await;
        fill(&bots[0], 2_000).await;
        sim.sleep(MINUTE).await;
        for bot in &bots {
            keep_writing(&sim, bot, Write::Append, Interval::Random(SECOND));
        }

        let mut failures = 0;
        for _ in 0..30 {
            sim.sleep(30 * SECOND).await;
            let unconfirmed = bots[2].request(api::ReplicateData::new(5_000)).await;
            failures += u32::from(!unconfirmed.unwrap().is_empty());
        }
        assert!(failures <= 3, "{failures} of 30 were not confirmed");
    });
}
