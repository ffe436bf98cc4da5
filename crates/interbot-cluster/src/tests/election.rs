//! Elections, failover, and recovery from crashes and state loss.

use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::internal::crypto::Random;
use interbot_testkit::network::Simulation;

use super::SECOND;
use super::harness::{ClusterNetwork, RELAY, message_number};
use crate::directory::{DirectoryVersion, SignedDirectory, signing_input};
use crate::links::LinkPurpose;
use crate::message::ClusterMessage;
use crate::{Cluster, ClusterAction, ClusterEvent, Term};

const DIRECTORY: u8 = 85;

#[test]
fn backup_takes_over_after_controller_fails() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(5);
    let (old, backup) = (net.controller(members[0]), net.backup(members[0]));
    net.crash(old);
    let elapsed = net
        .run_until(60 * SECOND, |net| !net.lease_holders().is_empty())
        .expect("a member holds the lease");
    assert!(elapsed > 15 * SECOND, "{elapsed:?}");
    assert_eq!(net.lease_holders(), [backup]);
}

#[test]
fn unelected_controller_is_ignored() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let members = net.add_members(5);
    let (controller, backup) = (net.controller(members[0]), net.backup(members[0]));
    let before = net.directory(members[0]).cloned();
    for usurper in [backup, members[4]] {
        // The bot claims to be the controller with only its own vote, and requests votes.
        let key = net.id(usurper);
        let mut claim = before.clone().expect("the bot is in a cluster");
        claim.controller = key;
        claim.backup = None;
        claim.version = DirectoryVersion {
            term: Term(9),
            index: 0,
        };
        let signer = RustCrypto.signer(net.bots[usurper].identity.seed());
        let network = net.bots[usurper].config.network;
        let vote = crate::directory::vote_bytes(&claim.cluster, Term(9), &key);
        let vote = (key, signer.sign(&signing_input("vote", &network, &vote)));
        let claim = SignedDirectory::new(claim, [vote, vote, vote].into(), |bytes| {
            signer.sign(&signing_input("directory", &network, bytes))
        });
        for message in [
            ClusterMessage::Directory(claim.into()),
            ClusterMessage::RequestVote {
                term: Term(9),
                version: DirectoryVersion {
                    term: Term(9),
                    index: 0,
                },
            },
        ] {
            net.with(usurper, |cluster, _| cluster.send_to_members(&message));
        }
        net.run_for(SECOND);
        assert_eq!(net.directory(controller), before.as_ref());
        assert_eq!(net.directory(backup), before.as_ref());
        assert_eq!(net.lease_holders(), [controller]);
    }
}

#[test]
fn failover_appoints_new_backup_and_demotes_old_controller() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(5);
    let (first, second) = (net.controller(members[0]), net.backup(members[0]));
    net.crash(first);
    net.run_until(5 * SECOND, |net| net.lease_holders() == [second])
        .expect("the backup holds the lease");
    let third = net.backup(second);
    assert!(third != first && third != second);
    net.start(first);
    net.run_for(3 * SECOND);
    assert_eq!(net.directory(first), net.directory(second));
    assert_eq!(
        (net.lease_holders(), net.controller(first)),
        ([second].into(), second)
    );
    assert!(
        net.bots[first]
            .events
            .contains(&ClusterEvent::ControllerChanged(net.id(second)))
    );
}

#[test]
fn member_is_elected_if_controller_and_backup_fail() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(7);
    let failed = [net.controller(members[0]), net.backup(members[0])];
    for bot in failed {
        net.crash(bot);
    }
    let remaining: Vec<usize> = members
        .into_iter()
        .filter(|bot| !failed.contains(bot))
        .collect();
    net.run_until(20 * SECOND, |net| !net.lease_holders().is_empty())
        .expect("a member holds the lease");
    net.run_for(20 * SECOND);
    // The failed members have been removed.
    assert_eq!(
        net.directory(remaining[0])
            .expect("the bot is in a cluster")
            .members
            .len(),
        5
    );
    assert!(
        remaining
            .iter()
            .all(|bot| net.directory(*bot) == net.directory(remaining[0]))
    );
}

#[test]
fn newly_elected_controller_links_to_bootstrap_relay_and_admits_bots() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(4);
    let old = net.controller(members[0]);
    net.crash(old);
    net.run_for(5 * SECOND);
    let new = net.lease_holders()[0];
    let relay = net.cluster(RELAY);
    let linked: Vec<_> = relay
        .links_of(LinkPurpose::Controller)
        .into_iter()
        .map(|(_, peer)| peer)
        .collect();
    assert_eq!(linked, [net.id(new)]);
    let applicant = net.add_member();
    assert_eq!(net.controller(applicant), new);
}

#[test]
fn join_is_retried_until_bootstrap_relay_is_back_online() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    net.add_members(3);
    let applicant = net.add();
    net.crash(RELAY);
    net.join(applicant);
    net.run_for(20 * SECOND);
    net.start(RELAY);
    net.run_for(120 * SECOND);
    assert!(net.directory(applicant).is_some());
}

#[test]
fn bootstrap_relay_failure_does_not_affect_existing_members() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    net.max_members = 3;
    let members = net.add_members(6);
    net.crash(RELAY);
    let old = net.controller(members[0]);
    net.run_for(60 * SECOND);
    assert!(net.lease_holders().contains(&old) && net.lease_holders().len() == 2);
    net.crash(old);
    net.run_for(10 * SECOND);
    assert_eq!(net.lease_holders().len(), 2);
    assert!(members.iter().all(|bot| {
        net.bots[*bot]
            .events
            .iter()
            .all(|event| *event != ClusterEvent::LeftCluster)
    }));
}

#[test]
fn partitioned_two_member_cluster_has_no_lease_holder() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(2);
    net.partition(&members[..1], &members[1..]);
    net.run_for(10 * SECOND);
    assert!(net.lease_holders().is_empty());
    net.env.heal(&members[..1], &members[1..]);
    net.run_for(8 * SECOND);
    assert_eq!(net.lease_holders().len(), 1);
}

#[test]
fn member_leaves_leaderless_cluster_and_contacts_bootstrap_relay() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(2);
    net.crash(net.controller(members[0]));
    net.run_for(40 * SECOND);
    let remaining = if net.env.is_up(members[0]) {
        members[0]
    } else {
        members[1]
    };
    assert!(
        net.bots[remaining]
            .events
            .contains(&ClusterEvent::LeftCluster)
    );
    assert_eq!(net.lease_holders(), [remaining]);
}

#[test]
fn controller_that_has_left_its_cluster_joins_again() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let ann = net.add_member();
    let ben = net.add_member();

    net.crash(ben);
    net.run_for(340 * SECOND);
    assert!(net.bots[ann].events.contains(&ClusterEvent::LeftCluster));
    assert_eq!(net.lease_holders(), [ann]);

    net.start(ben);
    net.run_for(180 * SECOND);
    assert_eq!(net.directory(ben), net.directory(ann));
}

#[test]
fn leaving_cluster_emits_left_cluster_event_once() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(3);
    net.crash(RELAY);
    net.with(members[2], |cluster, _| cluster.leave_cluster());
    net.run_for(30 * SECOND);
    let events = net.bots[members[2]]
        .events
        .iter()
        .filter(|event| **event == ClusterEvent::LeftCluster);
    assert_eq!(events.count(), 1);
}

#[test]
fn member_list_is_updated_when_member_address_changes() {
    let private = IpAddr::from([10, 9, 9, 9]);
    let public = IpAddr::from([93, 184, 216, 34]);
    let loopback = IpAddr::from([127, 0, 0, 1]);

    // An ordinary member, the controller, and a sole controller.
    for (size, position) in [(5, 3), (5, 0), (1, 0)] {
        let mut net = ClusterNetwork::new(2 * SECOND);
        let members = net.add_members(size);
        let moved = members[position];

        let after_public = if size == 1 { private } else { public };
        for (ip, listed) in [
            (private, private),
            (loopback, private),
            (public, public),
            (private, after_public),
        ] {
            net.bots[moved].ip = ip;
            net.start(moved);
            net.run_for(5 * SECOND);

            let listed = Some(SocketAddr::new(listed, 7700));
            for &bot in &members {
                let directory = net.directory(bot).expect("the bot is in a cluster");
                let entry = directory.get(&net.id(moved));
                assert_eq!(entry.map(|entry| entry.address), listed);
            }
            assert_eq!(net.cluster(moved).address, listed);
        }

        let applicant = net.add_member();
        assert_eq!(net.controller(applicant), members[0]);
    }
}

#[test]
fn restarted_member_links_at_once_while_the_controller_is_dialling_it() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    net.dials_hang = true;
    let mut bots = [net.add(), net.add(), net.add()];
    bots.sort_by_key(|bot| net.id(*bot));
    let [lower, controller, higher] = bots;
    for bot in [controller, lower, higher] {
        net.join(bot);
        net.run_for(10 * SECOND);
    }

    for member in [lower, higher] {
        let key = net.id(member);
        let links = |net: &ClusterNetwork| -> Vec<bool> {
            let links = net.cluster(controller).links.values();
            let links = links.filter(|link_state| link_state.peer == key);
            links.map(|link_state| link_state.is_open).collect()
        };

        // The controller's dial hangs.
        net.crash(member);
        net.run_for(10 * SECOND);
        assert_eq!(links(&net), [false]);
        net.start(member);
        net.run_for(SECOND / 2);
        assert!(links(&net).contains(&true), "{member} is locked out");

        // Both dials arrive, and one link remains.
        net.crash(member);
        net.run_for(20 * SECOND);
        net.start(member);
        let address = (net.bots[member].ip, 7700).into();
        net.with(controller, |cluster, _| {
            cluster.dial(key, address, LinkPurpose::Member, &[])
        });
        net.run_for(SECOND / 2);
        assert_eq!(links(&net), [true]);
    }
}

#[test]
fn member_list_is_not_sent_before_it_is_durable() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(3);
    let (controller, peer) = (net.controller(members[0]), net.id(members[2]));
    let now = net.clock(controller);
    let cluster = net.cluster_mut(controller);
    let link = cluster
        .link_with(&peer, LinkPurpose::Member)
        .expect("the link is open");
    let mut next = cluster
        .directory()
        .cloned()
        .expect("the bot is in a cluster");
    next.version.index += 1;
    cluster.publish_directory(next, Vec::new());
    let ack = ClusterMessage::Ack {
        version: DirectoryVersion::default(),
        digest: [0; 8],
        round: 0,
    }
    .encode();
    let directories_sent = |cluster: &mut Cluster| {
        cluster
            .handle_message(now, link, &ack)
            .expect("the message is valid");
        let sent = core::iter::from_fn(|| cluster.poll());
        let is_directory = |action: &ClusterAction| match action {
            ClusterAction::Send { bytes, .. } => message_number(bytes) == DIRECTORY,
            _ => false,
        };
        sent.filter(is_directory).count()
    };
    assert_eq!(directories_sent(cluster), 0);
    cluster.handle_persisted(now, u64::MAX);
    assert!(directories_sent(cluster) > 0);
}

#[test]
fn suspended_controller_loses_its_lease() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(5);
    let old = net.controller(members[0]);
    // The monotonic clock stops, so by that clock the lease is still valid on resume.
    assert!(net.cluster(old).can_act(net.clock(old)));
    net.env.suspend(old, 20 * SECOND);
    net.run_for(19 * SECOND);
    // A host may ask before it has passed in any input.
    assert!(!net.cluster(old).can_act(net.clock(old)));

    net.run_for(11 * SECOND);
    assert_eq!(net.lease_holders().len(), 1);
    assert_ne!(net.lease_holders(), [old]);
    assert_eq!(net.directory(old), net.directory(net.lease_holders()[0]));
}

#[test]
fn cluster_recovers_after_all_members_restart() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(5);
    let before = (
        net.controller(members[0]),
        net.directory(members[0])
            .expect("the bot is in a cluster")
            .keys(),
    );
    for bot in &members {
        net.crash(*bot);
    }
    net.run_for(30 * SECOND);
    for bot in &members {
        net.start(*bot);
    }
    net.run_for(5 * SECOND);
    assert_eq!(
        (
            net.controller(members[4]),
            net.directory(members[4])
                .expect("the bot is in a cluster")
                .keys()
        ),
        before
    );
    assert_eq!(net.lease_holders(), [before.0]);
}

#[test]
fn controller_restored_from_old_state_catches_up() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(4);
    let controller = net.controller(members[0]);
    let old = net.env.disk(controller).items.clone();
    net.add_members(2);
    let newest = net.directory(controller).cloned();
    net.crash(controller);
    net.env.disk_mut(controller).items = old;
    net.start(controller);
    // An applicant arrives right after the restart.
    let applicant = net.add();
    net.run_for(SECOND);
    net.join(applicant);
    net.run_for(5 * SECOND);
    assert_eq!(
        net.directory(applicant)
            .expect("the applicant has joined")
            .members
            .len(),
        7
    );
    assert!(
        net.directory(controller).map(|directory| directory.version)
            > newest.map(|directory| directory.version)
    );
    let conviction = ClusterEvent::ControllerMisbehaved(net.id(controller));
    assert!(
        members
            .iter()
            .all(|bot| !net.bots[*bot].events.contains(&conviction))
    );
}

#[test]
fn controller_state_loss_does_not_dissolve_cluster() {
    let mut net = ClusterNetwork::new(2 * SECOND);
    let members = net.add_members(5);
    let controller = net.controller(members[0]);
    net.crash(controller);
    net.env.disk_mut(controller).items.clear();
    net.start(controller);
    net.join(controller);
    net.run_for(30 * SECOND);
    for bot in members.into_iter().filter(|bot| *bot != controller) {
        assert!(
            !net.bots[bot].events.contains(&ClusterEvent::LeftCluster),
            "{bot}"
        );
        assert!(
            net.directory(bot)
                .is_some_and(|directory| directory.members.len() >= 4),
            "{bot}"
        );
    }
}

/// Checks that a cluster never has two leader lease holders at once, while simulated bots are
/// randomly crashed, suspended and partitioned for minutes.
#[test]
fn leases_never_overlap_under_random_faults() {
    for seed in 0..8 {
        let mut random = Random::from_seed(&[seed; 32]);
        let mut net = ClusterNetwork::new(2 * SECOND);
        let members = net.add_members(5);
        let mut draw = |below: usize| random.below(below as u64) as usize;
        for _ in 0..40 {
            let (bot_index, split) = (members[draw(5)], draw(5));
            match draw(6) {
                0 if net.env.is_up(bot_index) => net.crash(bot_index),
                1 => net.env.suspend(bot_index, SECOND * (1 + draw(5) as u32)),
                2 => net.partition(&members[..split], &members[split..]),
                3 | 4 => net.env.heal(&members, &members),
                _ if !net.env.is_up(bot_index) => net.start(bot_index),
                _ => {}
            }
            net.run_for(Duration::from_millis(200 + 100 * draw(40) as u64));
        }
        net.env.heal(&members, &members);
        for bot in &members {
            if !net.env.is_up(*bot) {
                net.start(*bot);
            }
            net.join(*bot);
        }
        net.run_for(90 * SECOND);
        for bot in members {
            let controller = net.controller(bot);
            assert!(net.lease_holders().contains(&controller), "seed {seed}");
        }
    }
}
