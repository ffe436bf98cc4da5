//! C-1 … C-17: structure and joining.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::SECOND;
use super::world::{ClusterWorld, RELAY};
use crate::joining::PlaceSearch;
use crate::links::LinkErrand;
use crate::message::ClusterMessage;
use crate::{ClusterError, ClusterEvent, MAX_CLUSTER};
use interbot::BotId;
use interbot::protocol::link::Code;

const ROOM: u8 = 81;
const EXPECT: u8 = 83;
const STATUS: u8 = 84;

fn world() -> ClusterWorld {
    ClusterWorld::new(30 * SECOND)
}

/// A world with two clusters of two, which now have room for more.
fn two_clusters() -> (ClusterWorld, Vec<usize>) {
    let mut world = world();
    world.most_members = 2;
    let all = world.village(4);
    for bot in &all {
        world.with(*bot, |cluster, _| cluster.config.most_members = 8);
    }
    assert_ne!(world.controller(all[0]), world.controller(all[3]));
    (world, all)
}

fn is_expected(world: &ClusterWorld, at: usize, newcomer: usize) -> bool {
    let seat = world.bots[at]
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.seat.as_ref());
    seat.is_some_and(|seat| seat.expected.contains_key(&world.id(newcomer)))
}

/// A newcomer on its way to its first entrance, and who that is.
fn on_its_way(world: &mut ClusterWorld) -> (usize, usize) {
    let newcomer = world.add();
    world.join(newcomer);
    let dials = |world: &ClusterWorld| {
        let links = &world.bots[newcomer].cluster.as_ref()?.links;
        links
            .values()
            .find(|bond| bond.errand == LinkErrand::Entrance)
            .map(|bond| bond.peer)
    };
    world
        .until(5 * SECOND, |world| dials(world).is_some())
        .expect("somebody lets it in");
    let entrance = dials(world).expect("it is dialled");
    (newcomer, world.who(&entrance))
}

/// What a newcomer shows to a bot that is to let it in.
fn arrival(world: &mut ClusterWorld, newcomer: usize, entrance: usize) -> [u8; 64] {
    let controller = world.id(world.controller(entrance));
    world.with(newcomer, |cluster, _| cluster.arrival(&controller))
}

#[test]
fn c1_a_newcomer_needs_to_know_the_relay_alone() {
    let mut world = world();
    world.village(3);
    let newcomer = world.add();
    world.join(newcomer);
    world.run(2 * SECOND);
    assert_eq!(
        world.directory(newcomer).expect("it is in").members.len(),
        4
    );
}

#[test]
fn c2_each_cluster_has_one_controller_and_one_backup() {
    let (world, all) = two_clusters();
    for bot in all {
        assert_ne!(world.controller(bot), world.backup(bot));
        assert_eq!(world.directory(world.controller(bot)), world.directory(bot));
    }
    assert_eq!(world.acting().len(), 2);
}

#[test]
fn c4_every_member_knows_all_members() {
    let mut world = world();
    let all = world.village(8);
    let keys: BTreeSet<BotId> = all.iter().map(|bot| world.id(*bot)).collect();
    for bot in all {
        assert_eq!(
            world
                .directory(bot)
                .expect("a cluster")
                .keys()
                .into_iter()
                .collect::<BTreeSet<_>>(),
            keys
        );
    }
}

#[test]
fn c5_every_controller_is_linked_with_the_relay_and_nobody_else_is() {
    let (world, all) = two_clusters();
    let relay = world.bots[RELAY].cluster.as_ref().expect("it runs");
    let linked: BTreeSet<BotId> = relay.links.values().map(|bond| bond.peer).collect();
    assert_eq!(
        linked,
        all.iter()
            .map(|bot| world.directory(*bot).expect("a cluster").controller)
            .collect()
    );
}

#[test]
fn c6_no_cluster_grows_beyond_its_limit_when_many_come_at_once() {
    let mut world = world();
    world.most_members = 4;
    let first = world.settle();
    let crowd: Vec<usize> = (0..12).map(|_| world.add()).collect();
    crowd.iter().for_each(|bot| world.join(*bot));
    world.run(10 * SECOND);
    assert_eq!(world.directory(first).expect("a cluster").members.len(), 4);
    let refused = crowd
        .iter()
        .filter(|bot| world.bots[**bot].events.contains(&ClusterEvent::NoRoom))
        .count();
    assert_eq!(refused, 9);
}

#[test]
fn c7_a_newcomer_proves_its_key_and_names_itself_and_its_port() {
    let mut world = world();
    let first = world.settle();
    let newcomer = world.settle();
    let directory = world.directory(first).expect("a cluster");
    let entry = directory
        .get(&world.id(newcomer))
        .expect("under the key that its links proved");
    assert_eq!((entry.name.as_str(), entry.address.port()), ("bot2", 7700));
}

#[test]
fn c8_the_relay_asks_all_controllers() {
    let (mut world, _) = two_clusters();
    world.traffic.clear();
    world.settle();
    assert_eq!(world.traffic[&ROOM].0, 2);
}

#[test]
fn c9_a_newcomer_is_let_in_by_others_than_the_controller_unless_that_is_alone() {
    let mut world = world();
    let founder = world.settle();
    assert_eq!(on_its_way(&mut world).1, founder);
    world.run(SECOND);
    for others in 1..7 {
        let (newcomer, entrance) = on_its_way(&mut world);
        assert_ne!(entrance, founder);
        // It knows some more, for the case that this one is gone.
        let PlaceSearch::Entering { entrances, .. } = &world.bots[newcomer]
            .cluster
            .as_ref()
            .expect("it runs")
            .search
        else {
            panic!("it is on its way")
        };
        assert_eq!(1 + entrances.len(), others.min(3));
        assert!(
            entrances
                .iter()
                .all(|it| it.key != world.id(founder) && it.key != world.id(entrance))
        );
        world.run(SECOND);
        assert!(world.directory(newcomer).is_some());
    }
}

#[test]
fn c10_members_expect_a_newcomer_from_its_address_only() {
    let (mut world, all) = two_clusters();
    world.traffic.clear();
    let (newcomer, _) = on_its_way(&mut world);
    world.run(SECOND / 20);
    assert!(all.iter().all(|bot| is_expected(&world, *bot, newcomer)));
    assert_eq!(
        world.traffic[&EXPECT].0, 2,
        "each controller tells its other member"
    );
    let (key, ip) = (world.id(newcomer), world.bots[newcomer].ip);
    let (elsewhere, arrival) = (world.bots[RELAY].ip, arrival(&mut world, newcomer, all[0]));
    assert_eq!(
        world.knock_at(all[0], key, elsewhere, &arrival),
        Err(Code::UnknownMember)
    );
    assert!(world.knock_at(all[0], key, ip, &arrival).is_ok());
}

#[test]
fn c11_a_newcomer_goes_to_the_next_member_when_one_is_gone() {
    let mut world = world();
    world.village(5);
    let (newcomer, entrance) = on_its_way(&mut world);
    world.kill(entrance);
    world.run(3 * SECOND);
    assert_eq!(
        world.directory(newcomer).expect("it is in").members.len(),
        6
    );
}

#[test]
fn c11_each_cluster_with_room_gets_some_of_the_newcomers() {
    let (mut world, all) = two_clusters();
    (0..8).for_each(|_| _ = world.settle());
    assert!(
        all.iter()
            .all(|bot| world.directory(*bot).expect("a cluster").members.len() > 2)
    );
}

#[test]
fn c12_whoever_comes_from_elsewhere_gets_in_nowhere_and_nobody_hears_of_it() {
    let (mut world, all) = two_clusters();
    let (newcomer, _) = on_its_way(&mut world);
    let shown: Vec<_> = all
        .iter()
        .map(|bot| arrival(&mut world, newcomer, *bot))
        .collect();
    world.kill(newcomer);
    world.run(SECOND);
    world.traffic.clear();
    let thief = world.add();
    let (key, ip) = (world.id(newcomer), world.bots[newcomer].ip);
    let (other_key, other_ip) = (world.id(thief), world.bots[thief].ip);
    for (bot, arrival) in all.into_iter().zip(shown) {
        // The right key from the wrong place, the right place with the wrong key, and both without what the newcomer signed.
        for (key, ip, shown) in [
            (key, other_ip, &arrival[..]),
            (other_key, ip, &arrival),
            (key, ip, &[]),
            (key, ip, &[1; 64]),
        ] {
            assert_eq!(
                world.knock_at(bot, key, ip, shown),
                Err(Code::UnknownMember)
            );
        }
    }
    world.run(SECOND);
    assert!(world.traffic.is_empty());
}

#[test]
fn c13_the_directory_has_the_address_that_others_saw() {
    let mut world = world();
    let all = world.village(4);
    for bot in &all {
        for other in &all {
            let entry = world
                .directory(*bot)
                .and_then(|it| it.get(&world.id(*other)))
                .expect("a member");
            assert_eq!(entry.address.ip(), world.bots[*other].ip);
        }
    }
}

#[test]
fn c13_a_member_that_lies_adds_nobody() {
    let mut world = world();
    let all = world.village(4);
    let (newcomer, _) = on_its_way(&mut world);
    world.kill(newcomer);
    let (liar, controller) = (all[3], world.id(world.controller(all[0])));
    // Neither whoever is expected and has signed nothing, nor a bot of its own that nobody expects.
    let signature = Some(arrival(&mut world, liar, liar));
    for key in [world.id(newcomer), world.id(RELAY)] {
        let status = ClusterMessage::Status {
            newcomer: key,
            controller,
            signature,
        };
        world.with(liar, |cluster, _| cluster.tell_members(&status));
    }
    world.run(2 * SECOND);
    assert_eq!(world.directory(all[0]).expect("a cluster").members.len(), 4);
}

#[test]
fn c14_a_newcomer_gets_the_whole_directory_that_its_controller_signed() {
    let mut world = world();
    world.village(6);
    let (newcomer, entrance) = on_its_way(&mut world);
    world
        .until(SECOND, |world| world.directory(newcomer).is_some())
        .expect("it is in");
    assert_eq!(world.directory(newcomer), world.directory(entrance));
    assert_eq!(
        world.directory(newcomer).expect("it is in").members.len(),
        7
    );
}

#[test]
fn c15_other_clusters_forget_a_newcomer_that_is_in() {
    let (mut world, all) = two_clusters();
    let (newcomer, _) = on_its_way(&mut world);
    world.run(2 * SECOND);
    assert!(world.directory(newcomer).is_some());
    assert!(all.iter().all(|bot| !is_expected(&world, *bot, newcomer)));
}

#[test]
fn c15_an_old_arrival_that_somebody_sends_again_keeps_no_newcomer_out() {
    let (mut world, all) = two_clusters();
    let newcomer = world.settle();
    let first = world.controller(newcomer);
    let (key, controller) = (world.id(newcomer), world.id(first));
    let signature = Some(arrival(&mut world, newcomer, first));
    let old = ClusterMessage::Status {
        newcomer: key,
        controller,
        signature,
    };
    // It is put out, and comes again, to the other cluster.
    world.kill(newcomer);
    world.run(200 * SECOND);
    world.bots[newcomer].records.clear();
    world.start(newcomer);
    world.with(first, |cluster, _| cluster.config.most_members = 1);
    world.join(newcomer);
    let is_awaited = |world: &ClusterWorld| {
        all.iter()
            .all(|bot| is_expected(world, *bot, newcomer) || world.controller(*bot) == first)
    };
    world
        .until(SECOND, is_awaited)
        .expect("the other cluster has room");
    world.with(first, |cluster, now| {
        cluster.note(&old);
        cluster.handle_tick(now);
    });
    world.run(SECOND / 10);
    assert!(is_awaited(&world));
    world.run(2 * SECOND);
    assert_ne!(world.controller(newcomer), first);
}

#[test]
fn c16_and_c17_a_newcomer_that_does_not_come_is_forgotten_after_a_minute() {
    let (mut world, all) = two_clusters();
    let (newcomer, _) = on_its_way(&mut world);
    world.kill(newcomer);
    world.run(58 * SECOND);
    assert!(all.iter().all(|bot| is_expected(&world, *bot, newcomer)));
    world.traffic.clear();
    world.run(3 * SECOND);
    assert!(all.iter().all(|bot| !is_expected(&world, *bot, newcomer)));
    assert_eq!(
        world.traffic[&STATUS].0, 2,
        "each controller tells its other member"
    );
}

#[test]
fn only_whoever_was_refused_founds_a_cluster() {
    let mut world = world();
    let newcomer = world.add();
    assert_eq!(
        world.with(newcomer, |cluster, now| cluster.found(now)),
        Err(ClusterError::NotRefused)
    );
    let founder = world.settle();
    assert_eq!(
        world.with(founder, |cluster, now| cluster.found(now)),
        Err(ClusterError::NotRefused)
    );
}

#[test]
fn a_member_without_its_records_gets_its_place_again() {
    let mut world = world();
    let all = world.village(5);
    for poor in [all[4], world.backup(all[0])] {
        world.kill(poor);
        world.bots[poor].records.clear();
        world.start(poor);
        world.join(poor);
        world.run(5 * SECOND);
        assert_eq!(world.directory(poor), world.directory(all[0]));
        assert_eq!(world.directory(poor).expect("a cluster").members.len(), 5);
    }
}

#[test]
fn a_cluster_of_the_greatest_size_fits_in_every_message() {
    let mut world = world();
    world.most_members = 1_000;
    let all = world.village(MAX_CLUSTER);
    let refused = world.settle();
    let cluster = |bot| world.directory(bot).expect("a cluster");
    assert_eq!(cluster(all[0]).members.len(), MAX_CLUSTER);
    assert!(all.iter().all(|bot| cluster(*bot) == cluster(all[0])));
    assert_ne!(cluster(refused).cluster, cluster(all[0]).cluster);
}
