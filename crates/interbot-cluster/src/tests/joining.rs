//! Tests of how bots join clusters, and of the resulting links and member lists.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use interbot::BotId;
use interbot::link::CloseCode;
use interbot_testkit::network::Simulation;

use super::SECOND;
use super::harness::{ClusterNetwork, RELAY};
use crate::joining::JoinState;
use crate::links::LinkPurpose;
use crate::message::ClusterMessage;
use crate::{ClusterEvent, MAX_CLUSTER_SIZE};

const JOIN: u8 = 80;
const AVAILABILITY: u8 = 81;
const EXPECT: u8 = 83;
const JOIN_STATUS: u8 = 84;

fn new_network() -> ClusterNetwork {
    ClusterNetwork::new(30 * SECOND)
}

/// Builds a simulated network with two clusters of two bots each, and then raises the maximum
/// cluster size so that both have room for more.
fn two_clusters() -> (ClusterNetwork, Vec<usize>) {
    let mut net = new_network();
    net.max_members = 2;
    let members = net.add_members(4);
    for bot in &members {
        net.with(*bot, |cluster, _| cluster.config.max_members = 8);
    }
    assert_ne!(net.controller(members[0]), net.controller(members[3]));
    (net, members)
}

fn is_expected(net: &ClusterNetwork, index: usize, applicant: usize) -> bool {
    let membership = net.membership(index);
    membership.is_some_and(|membership| membership.expected.contains_key(&net.id(applicant)))
}

/// Adds a simulated bot, and runs the simulation until the bot dials a cluster member in order to
/// join. Returns the indices of the new bot and of that member.
fn start_joining(net: &mut ClusterNetwork) -> (usize, usize) {
    let applicant = net.add();
    net.join(applicant);
    let dials = |net: &ClusterNetwork| {
        let links = &net.bots[applicant].cluster.as_ref()?.links;
        links
            .values()
            .find(|link_state| link_state.purpose == LinkPurpose::EntryPoint)
            .map(|link_state| link_state.peer)
    };
    net.run_until(5 * SECOND, |net| dials(net).is_some())
        .expect("the applicant is referred to an entry point");
    let entry_point = dials(net).expect("an entry point is being dialled");
    (applicant, net.index_of(&entry_point))
}

/// Returns the signature that a simulated joining bot presents to a cluster member, to prove that
/// it has connected to that cluster.
fn arrival(net: &mut ClusterNetwork, applicant: usize, entry_point: usize) -> [u8; 64] {
    let controller = net.id(net.controller(entry_point));
    net.with(applicant, |cluster, _| cluster.sign_arrival(&controller))
}

#[test]
fn new_bot_joins_cluster_knowing_only_the_bootstrap_relay() {
    let mut net = new_network();
    net.add_members(3);
    let applicant = net.add();
    net.join(applicant);
    net.run_for(2 * SECOND);
    assert_eq!(
        net.directory(applicant)
            .expect("the applicant has joined")
            .members
            .len(),
        4
    );
}

#[test]
fn each_cluster_has_one_controller_and_one_backup() {
    let (net, members) = two_clusters();
    for bot in members {
        assert_ne!(net.controller(bot), net.backup(bot));
        assert_eq!(net.directory(net.controller(bot)), net.directory(bot));
    }
    assert_eq!(net.lease_holders().len(), 2);
}

#[test]
fn every_member_has_the_full_member_list() {
    let mut net = new_network();
    let members = net.add_members(8);
    let keys: BTreeSet<BotId> = members.iter().map(|bot| net.id(*bot)).collect();
    for bot in members {
        assert_eq!(
            net.directory(bot)
                .expect("the bot is in a cluster")
                .keys()
                .into_iter()
                .collect::<BTreeSet<_>>(),
            keys
        );
    }
}

#[test]
fn only_cluster_controllers_stay_linked_to_the_bootstrap_relay() {
    let (net, members) = two_clusters();
    let relay = net.cluster(RELAY);
    let linked: BTreeSet<BotId> = relay
        .links
        .values()
        .map(|link_state| link_state.peer)
        .collect();
    assert_eq!(
        linked,
        members
            .iter()
            .map(|bot| net
                .directory(*bot)
                .expect("the bot is in a cluster")
                .controller)
            .collect()
    );
}

#[test]
fn concurrent_joins_do_not_exceed_cluster_size() {
    let mut net = new_network();
    net.max_members = 4;
    let first = net.add_member();
    let applicants: Vec<usize> = (0..12).map(|_| net.add()).collect();
    for bot in &applicants {
        net.join(*bot);
    }
    net.run_for(30 * SECOND);
    assert_eq!(
        net.directory(first)
            .expect("the bot is in a cluster")
            .members
            .len(),
        4
    );
    let refused = applicants
        .iter()
        .filter(|bot| net.controller(**bot) != first)
        .count();
    assert_eq!(refused, 9);
}

#[test]
fn member_list_contains_applicant_key_name_and_port() {
    let mut net = new_network();
    let first = net.add_member();
    let applicant = net.add_member();
    let directory = net.directory(first).expect("the bot is in a cluster");
    let entry = directory
        .get(&net.id(applicant))
        .expect("the directory lists the applicant's key");
    assert_eq!((entry.name.as_str(), entry.address.port()), ("bot2", 7700));
}

#[test]
fn relay_asks_all_controllers_for_capacity_on_join() {
    let (mut net, _) = two_clusters();
    net.traffic.clear();
    net.add_member();
    assert_eq!(net.traffic[&AVAILABILITY].0, 2);
}

#[test]
fn new_bot_joins_through_controller_only_as_last_resort() {
    let mut net = new_network();
    let founder = net.add_member();
    assert_eq!(start_joining(&mut net).1, founder);
    net.run_for(SECOND);
    for others in 1..7 {
        let (applicant, entry_point) = start_joining(&mut net);
        assert_ne!(entry_point, founder);
        // The applicant has further entry points to fall back on.
        let JoinState::Entering { entry_points, .. } = &net.cluster(applicant).join_state else {
            panic!("the applicant is not dialling an entry point")
        };
        assert_eq!(entry_points.len(), others.min(2));
        assert_eq!(entry_points[0].key, net.id(founder));
        assert!(
            entry_points[1..]
                .iter()
                .all(|candidate| candidate.key != net.id(founder)
                    && candidate.key != net.id(entry_point))
        );
        net.run_for(SECOND);
        assert!(net.directory(applicant).is_some());
    }
}

#[test]
fn members_accept_joining_bot_only_from_its_announced_ip_address() {
    let (mut net, members) = two_clusters();
    net.traffic.clear();
    let (applicant, _) = start_joining(&mut net);
    net.run_for(SECOND / 20);
    assert!(members.iter().all(|bot| is_expected(&net, *bot, applicant)));
    assert_eq!(
        net.traffic[&EXPECT].0, 2,
        "each controller notifies its one other member"
    );
    let (key, ip) = (net.id(applicant), net.bots[applicant].ip);
    let (elsewhere, arrival) = (net.bots[RELAY].ip, arrival(&mut net, applicant, members[0]));
    assert_eq!(
        net.connect_as(members[0], key, elsewhere, &arrival),
        Err(CloseCode::UnknownMember)
    );
    assert!(net.connect_as(members[0], key, ip, &arrival).is_ok());
}

#[test]
fn joining_bot_tries_next_cluster_member_if_first_fails() {
    let mut net = new_network();
    net.add_members(5);
    let (applicant, entry_point) = start_joining(&mut net);
    net.crash(entry_point);
    net.run_for(3 * SECOND);
    assert_eq!(
        net.directory(applicant)
            .expect("the applicant has joined")
            .members
            .len(),
        6
    );
}

#[test]
fn bootstrap_relay_spreads_joining_bots_over_clusters() {
    let (mut net, members) = two_clusters();
    for _ in 0..8 {
        net.add_member();
    }
    assert!(members.iter().all(|bot| {
        net.directory(*bot)
            .expect("the bot is in a cluster")
            .members
            .len()
            > 2
    }));
}

#[test]
fn applicant_with_wrong_address_key_or_signature_is_refused() {
    let (mut net, members) = two_clusters();
    let (applicant, _) = start_joining(&mut net);
    let presented: Vec<_> = members
        .iter()
        .map(|bot| arrival(&mut net, applicant, *bot))
        .collect();
    net.crash(applicant);
    net.run_for(SECOND);
    net.traffic.clear();
    let thief = net.add();
    let (key, ip) = (net.id(applicant), net.bots[applicant].ip);
    let (other_key, other_ip) = (net.id(thief), net.bots[thief].ip);
    for (bot, arrival) in members.into_iter().zip(presented) {
        // Wrong address, wrong key, missing signature, and invalid signature.
        for (key, ip, presented) in [
            (key, other_ip, &arrival[..]),
            (other_key, ip, &arrival),
            (key, ip, &[]),
            (key, ip, &[1; 64]),
        ] {
            assert_eq!(
                net.connect_as(bot, key, ip, presented),
                Err(CloseCode::UnknownMember)
            );
        }
    }
    net.run_for(SECOND);
    assert!(net.traffic.is_empty());
}

#[test]
fn member_list_contains_observed_ip_addresses() {
    let mut net = new_network();
    let members = net.add_members(4);
    for bot in &members {
        for other in &members {
            let entry = net
                .directory(*bot)
                .and_then(|directory| directory.get(&net.id(*other)))
                .expect("the directory lists the bot");
            assert_eq!(entry.address.ip(), net.bots[*other].ip);
        }
    }
}

#[test]
fn forged_join_confirmation_does_not_add_cluster_member() {
    let mut net = new_network();
    let members = net.add_members(4);
    let (applicant, _) = start_joining(&mut net);
    net.crash(applicant);
    let (byzantine, controller) = (members[3], net.id(net.controller(members[0])));
    // Report an expected applicant that has signed nothing, and a bot that is not expected.
    let signature = Some(arrival(&mut net, byzantine, byzantine));
    for key in [net.id(applicant), net.id(RELAY)] {
        let status = ClusterMessage::JoinStatus {
            applicant: key,
            controller,
            signature,
        };
        net.with(byzantine, |cluster, _| cluster.send_to_members(&status));
    }
    net.run_for(2 * SECOND);
    assert_eq!(
        net.directory(members[0])
            .expect("the bot is in a cluster")
            .members
            .len(),
        4
    );
}

#[test]
fn applicant_receives_the_full_member_list() {
    let mut net = new_network();
    net.add_members(6);
    let (applicant, entry_point) = start_joining(&mut net);
    net.run_until(SECOND, |net| net.directory(applicant).is_some())
        .expect("the applicant has joined");
    assert_eq!(net.directory(applicant), net.directory(entry_point));
    assert_eq!(
        net.directory(applicant)
            .expect("the applicant has joined")
            .members
            .len(),
        7
    );
}

#[test]
fn other_clusters_stop_expecting_bot_once_it_has_joined_one() {
    let (mut net, members) = two_clusters();
    let (applicant, _) = start_joining(&mut net);
    net.run_for(2 * SECOND);
    assert!(net.directory(applicant).is_some());
    assert!(
        members
            .iter()
            .all(|bot| !is_expected(&net, *bot, applicant))
    );
}

#[test]
fn replaying_old_join_signature_does_not_stop_bot_from_joining() {
    let (mut net, members) = two_clusters();
    let applicant = net.add_member();
    let first = net.controller(applicant);
    let (key, controller) = (net.id(applicant), net.id(first));
    let signature = Some(arrival(&mut net, applicant, first));
    let old = ClusterMessage::JoinStatus {
        applicant: key,
        controller,
        signature,
    };
    // The member is removed, and then applies to the other cluster.
    net.crash(applicant);
    net.run_for(200 * SECOND);
    net.env.disk_mut(applicant).items.clear();
    net.start(applicant);
    net.with(first, |cluster, _| cluster.config.max_members = 1);
    net.join(applicant);
    let is_awaited = |net: &ClusterNetwork| {
        members
            .iter()
            .all(|bot| is_expected(net, *bot, applicant) || net.controller(*bot) == first)
    };
    net.run_until(SECOND, is_awaited)
        .expect("the other cluster expects the applicant");
    net.with(first, |cluster, now| {
        cluster.broadcast(&old);
        cluster.handle_timeout(now);
    });
    net.run_for(SECOND / 10);
    assert!(is_awaited(&net));
    net.run_for(2 * SECOND);
    assert_ne!(net.controller(applicant), first);
}

#[test]
fn pending_join_expires_if_bot_does_not_connect_within_one_minute() {
    let (mut net, members) = two_clusters();
    let (applicant, _) = start_joining(&mut net);
    net.crash(applicant);
    net.run_for(58 * SECOND);
    assert!(members.iter().all(|bot| is_expected(&net, *bot, applicant)));
    net.traffic.clear();
    net.run_for(3 * SECOND);
    assert!(
        members
            .iter()
            .all(|bot| !is_expected(&net, *bot, applicant))
    );
    assert_eq!(
        net.traffic[&JOIN_STATUS].0, 2,
        "each controller notifies its one other member"
    );
}

#[test]
fn applicant_creates_a_cluster_after_two_refusals() {
    let mut net = new_network();
    let founder = net.add_member();
    assert_eq!(net.controller(founder), founder);
    assert_eq!(net.traffic[&JOIN].0, 2);
}

#[test]
fn member_rejoins_after_state_loss() {
    let mut net = new_network();
    let members = net.add_members(5);
    for wiped in [members[4], net.backup(members[0])] {
        net.crash(wiped);
        net.env.disk_mut(wiped).items.clear();
        net.start(wiped);
        net.join(wiped);
        net.run_for(5 * SECOND);
        assert_eq!(net.directory(wiped), net.directory(members[0]));
        assert_eq!(
            net.directory(wiped)
                .expect("the bot is in a cluster")
                .members
                .len(),
            5
        );
    }
}

#[test]
fn cluster_grows_to_maximum_size_and_no_further() {
    let mut net = new_network();
    net.max_members = 1_000;
    let members = net.add_members(MAX_CLUSTER_SIZE);
    let refused = net.add_member();
    let cluster = |bot| net.directory(bot).expect("the bot is in a cluster");
    assert_eq!(cluster(members[0]).members.len(), MAX_CLUSTER_SIZE);
    assert!(
        members
            .iter()
            .all(|bot| cluster(*bot) == cluster(members[0]))
    );
    assert_ne!(cluster(refused).cluster, cluster(members[0]).cluster);
}

#[test]
fn members_behind_firewalls_block_no_join() {
    let mut net = new_network();
    let founder = net.add_member();
    for _ in 0..5 {
        let member = net.add_member();
        assert_eq!(net.controller(member), founder);
        net.bots[member].is_behind_nat = true;
    }
}

#[test]
fn applicant_that_reaches_no_entry_point_reports_it_and_keeps_trying() {
    let mut net = new_network();
    let founder = net.add_member();
    net.bots[founder].is_behind_nat = true;

    let (applicant, _) = start_joining(&mut net);
    net.run_for(SECOND);
    let tried = vec![(net.bots[founder].ip, 7700).into()];
    assert_eq!(
        net.bots[applicant].events,
        [ClusterEvent::JoinFailed { tried }]
    );

    net.traffic.clear();
    net.run_for(2 * SECOND);
    assert!(!net.traffic.contains_key(&JOIN));

    net.bots[founder].is_behind_nat = false;
    net.run_for(5 * SECOND);
    assert_eq!(net.controller(applicant), founder);
}
