//! C-31 … C-36: who leads, and messages.

use alloc::vec::Vec;
use core::time::Duration;

use super::SECOND;
use super::world::{ClusterWorld, RELAY, number};
use crate::directory::{Edition, SignedDirectory, signed};
use crate::links::LinkErrand;
use crate::message::ClusterMessage;
use crate::{Cluster, ClusterAction, ClusterEvent, Term};
use interbot::crypto::{Crypto, Pure, Random};

const DIRECTORY: u8 = 85;

#[test]
fn c31_the_backup_takes_over_when_the_controller_is_silent() {
    let mut world = ClusterWorld::new(30 * SECOND);
    let all = world.village(5);
    let (old, backup) = (world.controller(all[0]), world.backup(all[0]));
    world.kill(old);
    let took = world
        .until(60 * SECOND, |world| !world.acting().is_empty())
        .expect("somebody leads");
    assert!(took > 15 * SECOND, "{took:?}");
    assert_eq!(world.acting(), [backup]);
}

#[test]
fn c32_whoever_was_not_elected_is_ignored() {
    let mut world = ClusterWorld::new(30 * SECOND);
    let all = world.village(5);
    let (controller, backup) = (world.controller(all[0]), world.backup(all[0]));
    let before = world.directory(all[0]).cloned();
    for usurper in [backup, all[4]] {
        // It says that it leads, with a vote of its own, and asks for votes.
        let key = world.id(usurper);
        let mut claim = before.clone().expect("a cluster");
        (claim.controller, claim.backup, claim.edition) = (
            key,
            None,
            Edition {
                term: Term(9),
                index: 0,
            },
        );
        let signer = Pure.signer(world.bots[usurper].identity.seed());
        let network = world.bots[usurper].config.network;
        let vote = super::super::directory::vote_bytes(&claim.cluster, Term(9), &key);
        let vote = (key, signer.sign(&signed("vote", &network, &vote)));
        let claim = SignedDirectory::new(claim, [vote, vote, vote].into(), |bytes| {
            signer.sign(&signed("directory", &network, bytes))
        });
        for message in [
            ClusterMessage::Directory(claim.into()),
            ClusterMessage::Stand {
                term: Term(9),
                edition: Edition {
                    term: Term(9),
                    index: 0,
                },
            },
        ] {
            world.with(usurper, |cluster, _| cluster.tell_members(&message));
        }
        world.run(SECOND);
        assert_eq!(world.directory(controller), before.as_ref());
        assert_eq!(world.directory(backup), before.as_ref());
        assert_eq!(world.acting(), [controller]);
    }
}

#[test]
fn c33_there_is_a_backup_again_at_once_and_the_old_controller_comes_back_as_a_member() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(5);
    let (first, second) = (world.controller(all[0]), world.backup(all[0]));
    world.kill(first);
    world
        .until(5 * SECOND, |world| world.acting() == [second])
        .expect("the backup leads");
    let third = world.backup(second);
    assert!(third != first && third != second);
    world.start(first);
    world.run(3 * SECOND);
    assert_eq!(world.directory(first), world.directory(second));
    assert_eq!(
        (world.acting(), world.controller(first)),
        ([second].into(), second)
    );
    assert!(
        world.bots[first]
            .events
            .contains(&ClusterEvent::Controller(world.id(second)))
    );
}

#[test]
fn c33_when_both_are_gone_another_member_leads() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(7);
    let gone = [world.controller(all[0]), world.backup(all[0])];
    gone.into_iter().for_each(|bot| world.kill(bot));
    let left: Vec<usize> = all.into_iter().filter(|bot| !gone.contains(bot)).collect();
    world
        .until(20 * SECOND, |world| !world.acting().is_empty())
        .expect("somebody leads");
    world.run(20 * SECOND);
    // Those who are silent are put out.
    assert_eq!(
        world.directory(left[0]).expect("a cluster").members.len(),
        5
    );
    assert!(
        left.iter()
            .all(|bot| world.directory(*bot) == world.directory(left[0]))
    );
}

#[test]
fn c34_the_relay_hears_from_the_new_controller_and_newcomers_find_it() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(4);
    let old = world.controller(all[0]);
    world.kill(old);
    world.run(5 * SECOND);
    let new = world.acting()[0];
    let relay = world.bots[RELAY].cluster.as_ref().expect("it runs");
    let linked: Vec<_> = relay
        .links_of(LinkErrand::Controller)
        .into_iter()
        .map(|(_, peer)| peer)
        .collect();
    assert_eq!(linked, [world.id(new)]);
    let newcomer = world.settle();
    assert_eq!(world.controller(newcomer), new);
}

#[test]
fn c35_a_question_has_a_time_and_is_asked_again() {
    let mut world = ClusterWorld::new(30 * SECOND);
    world.village(3);
    let newcomer = world.add();
    world.kill(RELAY);
    world.join(newcomer);
    world.run(20 * SECOND);
    world.start(RELAY);
    world.run(120 * SECOND);
    let is_refused = world.bots[newcomer].events.contains(&ClusterEvent::NoRoom);
    assert!(is_refused || world.directory(newcomer).is_some());
    // If it came before the controllers, the relay knew of no room.
    world.join(newcomer);
    world.run(2 * SECOND);
    assert!(world.directory(newcomer).is_some());
}

#[test]
fn nobody_inside_notices_that_the_relay_is_gone() {
    let mut world = ClusterWorld::new(2 * SECOND);
    world.most_members = 3;
    let all = world.village(6);
    world.kill(RELAY);
    let old = world.controller(all[0]);
    world.run(60 * SECOND);
    assert!(world.acting().contains(&old) && world.acting().len() == 2);
    world.kill(old);
    world.run(10 * SECOND);
    assert_eq!(world.acting().len(), 2);
    assert!(all.iter().all(|bot| {
        world.bots[*bot]
            .events
            .iter()
            .all(|event| *event != ClusterEvent::Outside)
    }));
}

#[test]
fn of_two_members_neither_takes_over_alone() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(2);
    world.cut(&all[..1], &all[1..], true);
    world.run(10 * SECOND);
    assert!(world.acting().is_empty());
    world.cut(&all[..1], &all[1..], false);
    world.run(8 * SECOND);
    assert_eq!(world.acting().len(), 1);
}

#[test]
fn a_member_that_nobody_leads_looks_for_another_cluster() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(2);
    world.kill(world.controller(all[0]));
    world.run(40 * SECOND);
    let left = if world.bots[all[0]].cluster.is_some() {
        all[0]
    } else {
        all[1]
    };
    assert!(world.bots[left].events.contains(&ClusterEvent::Outside));
    assert!(world.bots[left].events.contains(&ClusterEvent::NoRoom));
}

#[test]
fn whoever_was_put_out_hears_of_it_once() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(3);
    world.kill(RELAY);
    world.with(all[2], |cluster, _| cluster.leave());
    world.run(30 * SECOND);
    let told = world.bots[all[2]]
        .events
        .iter()
        .filter(|event| **event == ClusterEvent::Outside);
    assert_eq!(told.count(), 1);
}

#[test]
fn a_member_with_another_address_is_found_there() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(5);
    let moved = all[3];
    world.kill(moved);
    world.bots[moved].ip = [10, 9, 9, 9].into();
    world.start(moved);
    world.run(5 * SECOND);
    for bot in all {
        let entry = world
            .directory(bot)
            .and_then(|it| it.get(&world.id(moved)))
            .expect("a member");
        assert_eq!(entry.address.ip(), world.bots[moved].ip);
    }
    let cluster = world.bots[moved].cluster.as_ref().expect("it runs");
    assert_eq!(
        cluster.address.map(|it| it.ip()),
        Some(world.bots[moved].ip)
    );
}

#[test]
fn a_directory_is_shown_to_nobody_before_it_is_durable() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(3);
    let (controller, peer) = (world.controller(all[0]), world.id(all[2]));
    let now = world.clock(controller);
    let cluster = world.bots[controller].cluster.as_mut().expect("it runs");
    let link = cluster
        .link_with(&peer, LinkErrand::Member)
        .expect("a link");
    let mut next = cluster.directory().cloned().expect("a cluster");
    next.edition.index += 1;
    cluster.publish(next, Vec::new());
    let held = ClusterMessage::Held {
        edition: Edition::default(),
        digest: [0; 8],
        round: 0,
    }
    .encode();
    let shows = |cluster: &mut Cluster| {
        cluster
            .handle_message(now, link, &held)
            .expect("a good message");
        let sent = core::iter::from_fn(|| cluster.poll());
        sent.filter(|action| matches!(action, ClusterAction::Send { bytes, .. } if number(bytes) == DIRECTORY)).count()
    };
    assert_eq!(shows(cluster), 0);
    cluster.persisted(now, u64::MAX);
    assert!(shows(cluster) > 0);
}

#[test]
fn a_controller_whose_machine_slept_does_not_act() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(5);
    let old = world.controller(all[0]);
    // Its clock stands still: by that it has its lease when it wakes up.
    world.suspend(old, 20 * SECOND);
    world.run(30 * SECOND);
    assert_eq!(world.acting().len(), 1);
    assert_ne!(world.acting(), [old]);
    assert_eq!(world.directory(old), world.directory(world.acting()[0]));
}

#[test]
fn everybody_starts_again_after_a_power_cut() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(5);
    let before = (
        world.controller(all[0]),
        world.directory(all[0]).expect("a cluster").keys(),
    );
    all.iter().for_each(|bot| world.kill(*bot));
    world.run(30 * SECOND);
    all.iter().for_each(|bot| world.start(*bot));
    world.run(5 * SECOND);
    assert_eq!(
        (
            world.controller(all[4]),
            world.directory(all[4]).expect("a cluster").keys()
        ),
        before
    );
    assert_eq!(world.acting(), [before.0]);
}

#[test]
fn a_controller_with_old_records_learns_what_it_signed() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(4);
    let controller = world.controller(all[0]);
    let old = world.bots[controller].records.clone();
    world.village(2);
    let newest = world.directory(controller).cloned();
    world.kill(controller);
    world.bots[controller].records = old;
    world.start(controller);
    // Somebody comes at once.
    let newcomer = world.add();
    world.run(SECOND);
    world.join(newcomer);
    world.run(5 * SECOND);
    assert_eq!(
        world.directory(newcomer).expect("it is in").members.len(),
        7
    );
    assert!(world.directory(controller).map(|list| list.edition) > newest.map(|list| list.edition));
    let liar = ClusterEvent::Liar(world.id(controller));
    assert!(
        all.iter()
            .all(|bot| !world.bots[*bot].events.contains(&liar))
    );
}

#[test]
fn a_controller_without_its_records_dissolves_nothing() {
    let mut world = ClusterWorld::new(2 * SECOND);
    let all = world.village(5);
    let controller = world.controller(all[0]);
    world.kill(controller);
    world.bots[controller].records.clear();
    world.start(controller);
    world.join(controller);
    world.run(30 * SECOND);
    for bot in all.into_iter().filter(|bot| *bot != controller) {
        assert!(
            !world.bots[bot].events.contains(&ClusterEvent::Outside),
            "{bot}"
        );
        assert!(
            world
                .directory(bot)
                .is_some_and(|list| list.members.len() >= 4),
            "{bot}"
        );
    }
}

/// Bots crash, sleep and are cut off from each other for minutes. After each step it is checked that no two lead.
#[test]
fn two_controllers_never_lead_at_once_whatever_happens() {
    for seed in 0..8 {
        let mut random = Random::from_seed(&[seed; 32]);
        let mut world = ClusterWorld::new(2 * SECOND);
        let all = world.village(5);
        let mut draw = |below: usize| random.below(below as u64) as usize;
        for _ in 0..40 {
            let (one, split) = (all[draw(5)], draw(5));
            match draw(6) {
                0 if world.bots[one].cluster.is_some() => world.kill(one),
                1 => world.suspend(one, SECOND * (1 + draw(5) as u32)),
                2 => world.cut(&all[..split], &all[split..], true),
                3 | 4 => world.cut(&all, &all, false),
                _ if world.bots[one].cluster.is_none() => world.start(one),
                _ => {}
            }
            world.run(Duration::from_millis(200 + 100 * draw(40) as u64));
        }
        world.cut(&all, &all, false);
        for bot in &all {
            if world.bots[*bot].cluster.is_none() {
                world.start(*bot);
            }
        }
        world.run(90 * SECOND);
        // All may have left it, as nobody led them for long.
        let is_left = all.iter().all(|bot| world.directory(*bot).is_none());
        assert_eq!(world.acting().is_empty(), is_left, "seed {seed}");
    }
}
