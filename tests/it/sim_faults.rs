//! Communities of a dozen bots and more, under one kind of fault or attack at a time.
//!
//! The simulator checks the invariants. These tests add what holds only for their kind of fault,
//! which is mostly that no post is lost.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use interbot::prelude::*;
use interbot::sim::{
    Attack, Fault, FaultPoint, Latency, Network, PathConfig, Script, Sim, strategies,
};
use proptest::prelude::*;
use proptest::test_runner::TestRunner;

const MINUTE: Duration = Duration::from_secs(60);
const NEVER_SUBSCRIBES: usize = 0;
const SUBSCRIBES_LATE: usize = 2;

fn id_of(index: usize) -> BotId {
    Network::identity_of(index).id()
}

/// Starts a community of bots that are called `bot0`, `bot1` and so on.
pub(crate) async fn numbered<const N: usize>(sim: &Sim, is_voting: bool) -> [Bot; N] {
    let names: [String; N] = std::array::from_fn(|index| format!("bot{index}"));
    let names = names.each_ref().map(String::as_str);
    if is_voting {
        sim.community(names).await
    } else {
        sim.fixed_community(names).await
    }
}

/// Publishes numbered posts, and notes which bots receive them.
#[derive(Clone, Default)]
pub(crate) struct Posts {
    count: Rc<Cell<u32>>,
    /// The author and the number of each confirmed post.
    published: Rc<RefCell<Vec<(BotId, u32)>>>,
    received: Rc<RefCell<BTreeSet<(BotId, u32)>>>,
}

impl Posts {
    /// Subscribes the bots at each start, but one late and one never, because a subscription
    /// changes when a bot stores its cursors.
    pub(crate) fn subscribe(sim: &Sim) -> Self {
        let posts = Self::default();
        let received = Rc::clone(&posts.received);
        sim.on_start(move |bot| {
            let received = received.clone();
            async move {
                if bot.id() == id_of(NEVER_SUBSCRIBES) {
                    return Ok(());
                } else if bot.id() == id_of(SUBSCRIBES_LATE) {
                    // The subscription still begins with the posts since the start.
                    bot.sleep(MINUTE / 3).await?;
                }
                let mut posts = bot.topic::<(u32, String)>("count").subscribe();
                while let Some(post) = posts.next().await {
                    received
                        .borrow_mut()
                        .extend(post.map(|post| (bot.id(), post.body.0)));
                }
                Ok(())
            }
        });
        posts
    }

    pub(crate) async fn publish(self, bot: Bot) -> Result<(), Error> {
        let number = self.count.replace(self.count.get() + 1);

        // Five of seven posts follow the tree. The others are small enough to be flooded.
        let padding = if number % 7 < 5 {
            crate::TREE_BODY.len()
        } else {
            0
        };
        let body = (number, " ".repeat(padding));
        bot.topic("count").publish(&body).await?;
        self.published.borrow_mut().push((bot.id(), number));
        Ok(())
    }

    /// Asserts that each running subscriber has received all posts of the other running bots.
    fn assert_complete(&self, sim: &Sim) {
        let ids: Vec<BotId> = running(sim).iter().map(Bot::id).collect();
        let unsubscribed = id_of(NEVER_SUBSCRIBES);
        for (author, number) in self
            .published
            .borrow()
            .iter()
            .filter(|(id, _)| ids.contains(id))
        {
            for (index, id) in ids
                .iter()
                .enumerate()
                .filter(|(_, id)| ![author, &unsubscribed].contains(id))
            {
                let is_received = self.received.borrow().contains(&(*id, *number));
                assert!(is_received, "running bot {index} lacks post {number}");
            }
        }
    }

    /// Waits until the invariants about the overlay apply, and asserts that a new post of each
    /// running bot reaches all others.
    pub(crate) async fn assert_recovered(&self, sim: &Sim) {
        sim.sleep(10 * MINUTE).await;
        sim.settle().await;
        self.published.take();
        for bot in running(sim) {
            assert_eq!(self.clone().publish(bot).await, Ok(()));
        }
        sim.settle().await;
        self.assert_complete(sim);
    }
}

pub(crate) fn running(sim: &Sim) -> Vec<Bot> {
    let mut bots = sim.bots();
    bots.retain(|bot| sim.is_running(bot));
    bots
}

/// Starts `N` bots that each know one address, and lets them discover each other.
async fn community<const N: usize>(sim: &Sim) -> Posts {
    let path = PathConfig::new(Latency::Uniform {
        min_ms: 10,
        max_ms: 100,
    });
    sim.with_network(|net| net.set_default_path(path));
    sim.configure(move |options| {
        let contact = options.peers.get(options.peers.len() / 2).cloned();
        options.peers = contact.into_iter().collect();
    });
    let posts = Posts::subscribe(sim);
    numbered::<N>(sim, false).await;
    sim.sleep(2 * MINUTE).await;
    posts
}

/// Whether a kind of fault may keep a post from a bot.
#[derive(Clone, Copy, PartialEq)]
enum Delivery {
    Complete,
    BestEffort,
}

/// Plays `cases` scripts of posts and `faults` on `N` bots, and shrinks one that fails.
fn play<const N: usize>(
    cases: u32,
    delivery: Delivery,
    faults: impl Strategy<Value = Fault> + 'static,
    prepare: impl Fn(&Sim),
) {
    let config = ProptestConfig {
        failure_persistence: None,
        max_shrink_iters: 100,
        ..ProptestConfig::with_cases(cases)
    };
    let scripts = strategies::script_with_faults(N as u8, Just(()), faults);
    let result = TestRunner::new(config).run(&scripts, |script: Script<()>| {
        Ok(Sim::try_run(script.seed, async |sim| {
            let posts = community::<N>(&sim).await;
            prepare(&sim);
            sim.play(&script, |bot, ()| posts.clone().publish(bot))
                .await;
            if delivery == Delivery::Complete {
                sim.sleep(MINUTE).await;
                posts.assert_complete(&sim);
            }
            posts.assert_recovered(&sim).await;
        })?)
    });
    result.unwrap_or_else(|error| panic!("{error}"));
}

fn crash() -> impl Strategy<Value = Fault> {
    use FaultPoint::{AfterPersist, BeforePersist, Now, TornWrite};
    prop::sample::select(&[Now, BeforePersist, AfterPersist, TornWrite][..]).prop_map(Fault::Crash)
}

fn pause() -> impl Strategy<Value = Fault> {
    any::<u16>().prop_map(|ms| Fault::Pause { ms })
}

fn slow_disks(sim: &Sim) {
    sim.with_network(|net| net.set_disk_latency(Duration::from_millis(200)));
}

#[test]
fn bots_recover_from_crashes_at_every_fault_point() {
    play::<12>(4, Delivery::BestEffort, crash(), slow_disks);
}

#[test]
fn bots_rejoin_from_their_stored_state_after_restarts() {
    let forget_addresses = |sim: &Sim| {
        sim.configure(|options| {
            options.peers.clear();
        });
    };
    play::<12>(
        4,
        Delivery::BestEffort,
        Just(Fault::Restart),
        forget_addresses,
    );
}

#[test]
fn bots_recover_from_partitions() {
    let faults = prop_oneof![3 => Just(Fault::Partition), 1 => Just(Fault::Heal)];
    play::<12>(4, Delivery::BestEffort, faults, |_| {});
}

#[test]
fn bots_recover_from_one_way_partitions() {
    let block = any::<u8>().prop_map(|from| Fault::Block { from });
    let faults = prop_oneof![3 => block, 3 => Just(Fault::BlockInbound), 1 => Just(Fault::Heal)];
    play::<16>(4, Delivery::BestEffort, faults, |_| {});
}

#[test]
fn overlay_recovers_from_suspended_hosts() {
    play::<16>(4, Delivery::BestEffort, pause(), |_| {});
}

#[test]
fn bots_recover_from_clocks_that_jump_and_drift() {
    let faults = prop_oneof![
        3 => (0..3_600_u16).prop_map(|seconds| Fault::JumpClock { seconds }),
        2 => any::<i8>().prop_map(|per_mille| Fault::SetDrift { per_mille }),
        1 => pause(),
    ];
    let latency = Latency::LongTail {
        ms: 20,
        rare_ms: 2_000,
        one_in: 50,
    };
    let long_tail =
        |sim: &Sim| sim.with_network(|net| net.set_default_path(PathConfig::new(latency)));
    play::<10>(4, Delivery::BestEffort, faults, long_tail);
}

#[test]
fn bots_recover_from_restarts_with_wrong_wall_clocks() {
    let offset = any::<i16>().prop_map(|seconds| Fault::SetClockOffset { seconds });
    let faults = prop_oneof![2 => offset, 1 => crash()];
    play::<12>(4, Delivery::BestEffort, faults, |_| {});
}

#[test]
fn reset_connections_lose_no_post() {
    let faults = Just(Fault::ResetConnections);
    play::<16>(4, Delivery::Complete, faults, |_| {});
}

#[test]
fn invariants_hold_under_any_faults() {
    play::<6>(24, Delivery::BestEffort, strategies::any_fault(), |_| {});
}

/// The script ends by suspending all hosts for hours, to let the time catch up with a fast clock. A
/// post has then reached most bots, which deliver it afterwards but can no longer supply it.
#[test]
fn suspension_between_arrival_and_delivery_excuses_a_post_that_is_not_forwarded() {
    let script = r#"{"seed": 3850581649, "steps": [
        {"after_ms": 287, "bot": 5, "do": {"fault": "partition"}},
        {"after_ms": 30741, "bot": 2, "do": {"run": null}},
        {"after_ms": 266, "bot": 7, "do": {"run": null}},
        {"after_ms": 0, "bot": 0, "do": {"run": null}},
        {"after_ms": 587, "bot": 0, "do": {"fault": {"set_drift": {"per_mille": 0}}}},
        {"after_ms": 218, "bot": 5, "do": {"run": null}},
        {"after_ms": 1846, "bot": 5, "do": {"run": null}},
        {"after_ms": 5, "bot": 0, "do": {"fault": {"set_clock_offset": {"seconds": 25249}}}},
        {"after_ms": 27, "bot": 0, "do": {"fault": {"set_disk_latency": {"ms": 343}}}},
        {"after_ms": 9, "bot": 5, "do": {"fault": "heal"}}
    ]}"#;
    let script: Script<()> = serde_json::from_str(script).unwrap();
    Sim::run(script.seed, async |sim| {
        let posts = community::<8>(&sim).await;
        sim.play(&script, |bot, ()| posts.clone().publish(bot))
            .await;
        posts.assert_recovered(&sim).await;
    });
}

#[test]
#[ignore = "takes minutes"]
fn invariants_hold_under_many_more_faults() {
    play::<8>(1_000, Delivery::BestEffort, strategies::any_fault(), |_| {});
}

/// Lets the running bots take turns to publish one post per second for a minute.
async fn publish_for_a_minute(sim: &Sim, posts: &Posts) {
    for bot in running(sim).into_iter().cycle().take(60) {
        assert_eq!(posts.clone().publish(bot).await, Ok(()));
        sim.sleep(MINUTE / 60).await;
    }
}

#[test]
fn bots_that_start_together_lose_no_post() {
    Sim::run(1, async |sim| {
        let posts = Posts::subscribe(&sim);
        numbered::<15>(&sim, false).await;
        publish_for_a_minute(&sim, &posts).await;
        posts.assert_complete(&sim);
        posts.assert_recovered(&sim).await;
    });
}

/// Crashes all but `survivors` of `N` bots for good, in the middle of a stream of posts.
fn mass_crash<const N: usize>(survivors: usize, delivery: Delivery) {
    for seed in 1..=2 {
        Sim::run(seed, async |sim| {
            let posts = community::<N>(&sim).await;
            publish_for_a_minute(&sim, &posts).await;
            // The stride is coprime to every `N`, so this picks distinct bots all over the overlay.
            for victim in survivors..N {
                sim.crash(&sim.bots()[(7 * victim + seed as usize) % N]);
            }
            publish_for_a_minute(&sim, &posts).await;
            if delivery == Delivery::Complete {
                sim.sleep(MINUTE).await;
                posts.assert_complete(&sim);
            }
            posts.assert_recovered(&sim).await;
        });
    }
}

#[test]
fn survivors_lose_no_post_when_a_third_of_the_bots_crash() {
    mass_crash::<18>(12, Delivery::Complete);
}

#[test]
fn survivors_reconnect_when_half_of_the_bots_crash() {
    mass_crash::<20>(10, Delivery::BestEffort);
}

#[test]
fn survivors_reconnect_when_four_fifths_of_the_bots_crash() {
    mass_crash::<30>(6, Delivery::BestEffort);
}

/// Asserts that no honest post is lost if every third of `N` bots carries out one of `attacks`.
fn withstand<const N: usize>(attacks: &[Attack]) {
    for seed in 1..=2 {
        Sim::run(seed, async |sim| {
            let posts = community::<N>(&sim).await;
            for (bot, attack) in sim.bots().iter().skip(2).step_by(3).zip(attacks) {
                sim.corrupt(bot, *attack);
            }
            sim.settle().await;
            publish_for_a_minute(&sim, &posts).await;
            sim.settle().await;
            posts.assert_complete(&sim);
            posts.assert_recovered(&sim).await;
        });
    }
}

#[test]
fn forged_heads_and_sybil_dials_lose_no_post() {
    let attacks = [
        Attack::HeadForger,
        Attack::ClockOffset { days: 2 },
        Attack::ClockOffset { days: -700 },
        Attack::Sybil { links: 5 },
    ];
    withstand::<15>(&attacks);
}

#[test]
fn neighbours_that_withhold_posts_lose_none() {
    withstand::<16>(&[Attack::SelectiveForwarder { drops_one_in: 3 }; 2]);
}

#[test]
fn flood_at_ten_times_the_rate_limit_loses_no_other_post() {
    Sim::run(1, async |sim| {
        sim.configure(|options| {
            options.limits.link_message_rate.per_second = 50;
            options.limits.link_message_rate.burst = 100;
        });
        let posts = Posts::subscribe(&sim);
        let bots = numbered::<8>(&sim, false).await;
        sim.corrupt(
            &bots[7],
            Attack::Flooder {
                posts_per_second: 500,
            },
        );
        sim.sleep(MINUTE / 2).await;
        publish_for_a_minute(&sim, &posts).await;
        sim.sleep(MINUTE).await;
        posts.assert_complete(&sim);
    });
}

#[test]
fn equivocated_and_replayed_posts_are_delivered_once_despite_crashes() {
    Sim::run(1, async |sim| {
        let posts = community::<12>(&sim).await;
        let bots = sim.bots();
        sim.corrupt(&bots[1], Attack::Equivocator);
        sim.corrupt(&bots[11], Attack::Replayer);
        for victim in &bots[2..5] {
            sim.settle().await;
            sim.with_network(|net| net.publish(interbot::sim::BotRef::from_index(1), b"two faces"));
            publish_for_a_minute(&sim, &posts).await;
            sim.restart(victim).await;
        }
        sim.crash(&bots[11]);
        posts.assert_recovered(&sim).await;
    });
}
