//! Tests of simulated overlay networks: their formation, their repair after crashes and partitions,
//! and their reaction to bots that withhold broadcasts.

use core::ops::{Range, RangeInclusive};

use interbot_testkit::network::{Link, Simulation};
use proptest::prelude::*;

use super::network::{Message, OverlaySim};
use super::*;
use crate::protocol::broadcast::PlumtreeMessage;

const SECOND: Duration = Duration::from_secs(1);

/// Crashes `count` distinct bots in a simulated overlay network of 40 bots.
fn crash_bots(sim: &mut OverlaySim, count: usize, seed: u64) {
    for index in 0..count {
        sim.crash((index * 7 + seed as usize) % 40);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn overlay_rebuilds_single_spanning_tree_after_crashes(
        seed in 0_u64..1_000,
        crashes in 0_usize..30,
    ) {
        let mut sim = OverlaySim::new(Topology::Hub, 40, 1, seed);
        sim.run_to(120 * SECOND);
        prop_assert_eq!(sim.roots(), Some(1));
        for (bot, overlay) in sim.running() {
            let children = overlay.links.iter().filter(|link| link.is_child()).count();
            prop_assert!(children <= 16, "bot {bot} has {children} children");
        }
        crash_bots(&mut sim, crashes, seed);
        sim.run_to(600 * SECOND);
        prop_assert_eq!(sim.roots(), Some(1));
        prop_assert_eq!(sim.components(), 1);
    }

    #[test]
    fn p2p_mode_stays_connected_with_bounded_degree_after_crashes(
        seed in 0_u64..1_000,
        crashes in 0_usize..30,
    ) {
        let mut sim = OverlaySim::new(Topology::PeerToPeer, 40, 1, seed);
        sim.run_to(120 * SECOND);
        prop_assert_eq!(sim.components(), 1);
        crash_bots(&mut sim, crashes, seed);
        sim.run_to(1_200 * SECOND);
        prop_assert_eq!(sim.components(), 1);
        for (bot, overlay) in sim.running() {
            let degree = overlay.iter().count();
            prop_assert!((4..=9).contains(&degree), "bot {bot} has {degree} neighbours");
        }
    }

    #[test]
    fn overlay_partitions_merge_once_a_bot_learns_address_in_other_partition(seed in 0_u64..1_000, is_tree: bool) {
        let topology = if is_tree { Topology::Hub } else { Topology::PeerToPeer };
        let mut sim = OverlaySim::new(topology, 30, 3, seed);
        sim.run_to(300 * SECOND);
        prop_assert_eq!(sim.components(), 3);
        // Bots 3, 7 and 11 are in different partitions.
        sim.add_contact(3, 7);
        sim.add_contact(7, 11);
        // A bot opens a discovery link every few minutes, and may try other addresses first.
        sim.run_to(2_100 * SECOND);
        prop_assert_eq!(sim.components(), 1);
        prop_assert!(!is_tree || sim.roots() == Some(1));
    }
}

#[test]
fn overlay_is_deterministic() {
    let [first, second] = [(); 2].map(|()| {
        let mut sim = OverlaySim::new(Topology::Hub, 20, 1, 3);
        sim.run_to(100 * SECOND);
        sim
    });
    assert_eq!(first.net.stats, second.net.stats);
    assert!(first.net.in_flight().eq(second.net.in_flight()));
    assert!(first.net.links().eq(second.net.links()));
}

#[test]
fn idle_overlay_sends_few_messages() {
    let mut sim = OverlaySim::new(Topology::PeerToPeer, 40, 1, 1);
    sim.run_for(3_600 * SECOND);
    let before = sim.net.stats.events;
    sim.run_for(3_600 * SECOND);
    let rate = (sim.net.stats.events - before) / 40 / 60;
    assert!(rate <= 8, "{rate} events per bot and minute");
}

/// Returns the index of the simulated bot, out of 30, that publishes the post with this number.
const fn author(number: u64) -> usize {
    (number * 7 % 30) as usize
}

/// Publishes a post every ten seconds, and returns the simulated bots that were reported for
/// withholding posts.
fn publish_posts(sim: &mut OverlaySim, numbers: RangeInclusive<u64>) -> BTreeSet<usize> {
    for number in numbers {
        sim.publish(author(number), number);
        sim.run_for(10 * SECOND);
    }
    core::mem::take(&mut sim.accused)
}

/// Simulates a withholding attack, by making `bot` drop the outgoing messages for which
/// `is_withheld` returns `true`.
fn withhold(sim: &mut OverlaySim, bot: usize, is_withheld: fn(&Message) -> bool) {
    sim.net.set_interceptor(
        bot,
        Box::new(move |_, message| Vec::from_iter((!is_withheld(&message)).then_some(message))),
    );
}

/// Selects the overlay topology for a randomised test: the spanning tree for even seeds, and the
/// mesh for odd ones.
fn topology_for(seed: u64) -> Topology {
    if seed.is_multiple_of(2) {
        Topology::Hub
    } else {
        Topology::PeerToPeer
    }
}

#[test]
fn spanning_tree_parent_that_withholds_posts_is_replaced_without_losing_posts() {
    let children = |sim: &OverlaySim, parent: usize| {
        sim.running()
            .filter(|(_, overlay)| overlay.parent() == Some(id(parent)))
            .count()
    };
    let (mut children_before, mut children_after) = (0, 0);
    for seed in 0..10 {
        let mut sim = OverlaySim::new(Topology::Hub, 30, 1, seed);
        sim.run_to(120 * SECOND);
        // The non-root bot with the most children withholds every third post.
        let byzantine = sim
            .running()
            .filter(|(_, overlay)| overlay.parent().is_some())
            .map(|(bot, _)| bot)
            .max_by_key(|bot| children(&sim, *bot))
            .unwrap();
        children_before += children(&sim, byzantine);
        withhold(
            &mut sim,
            byzantine,
            |message| matches!(message, Message::Post(number) if number.is_multiple_of(3)),
        );

        let accused = publish_posts(&mut sim, 1..=240);
        assert!(
            accused.iter().all(|bot| *bot == byzantine),
            "{accused:?} were accused, but only {byzantine} withholds posts"
        );
        children_after += children(&sim, byzantine);
        let was_sent = |number: &u64| !number.is_multiple_of(3) || author(*number) != byzantine;
        for (index, bot) in sim.bots.iter().enumerate() {
            let lost: Vec<u64> = (1..=240)
                .filter(|number| was_sent(number) && !bot.received.contains(number))
                .collect();
            assert!(lost.is_empty(), "bot {index} missed posts {lost:?}");
        }
    }
    assert!(
        children_after * 3 < children_before,
        "{children_after} of {children_before} children stayed with a withholding parent"
    );
}

#[test]
fn crashes_do_not_get_honest_neighbours_penalized_for_withholding() {
    for seed in 0..10 {
        let mut sim = OverlaySim::new(topology_for(seed), 30, 1, seed);
        sim.run_to(120 * SECOND);
        for victim in [5, 12, 19] {
            let accused = publish_posts(&mut sim, victim * 100..=victim * 100 + 40);
            assert_eq!(accused, BTreeSet::new());
            sim.crash(victim as usize);
        }
    }
}

#[test]
fn eclipsed_bot_finds_honest_neighbours() {
    for seed in 0..10 {
        let mut sim = OverlaySim::new(topology_for(seed), 30, 1, seed);
        sim.run_to(600 * SECOND);
        // All peers of the victim stop forwarding posts, and do not announce them either.
        let victim = author(seed);
        let links = sim.bots[victim].overlay.links.iter();
        let peers: Vec<usize> = links
            .map(|state| sim.net.peer(victim, Link(state.link.0)))
            .collect();
        for peer in &peers {
            withhold(&mut sim, *peer, |message| {
                matches!(
                    message,
                    Message::Post(_) | Message::Plumtree(PlumtreeMessage::IHave { .. })
                )
            });
        }
        let honest: Vec<usize> = (0..30).filter(|bot| !peers.contains(bot)).collect();
        let mut publish_and_count_received = |numbers: Range<u64>| {
            for number in numbers.clone() {
                let author = honest[number as usize % honest.len()];
                if author != victim {
                    sim.publish(author, number);
                    sim.run_for(10 * SECOND);
                }
            }
            sim.bots[victim].received.range(numbers).count()
        };
        publish_and_count_received(1..90);
        let received = publish_and_count_received(90..120);
        assert!(received > 25, "victim received {received} of 30 posts");
    }
}
