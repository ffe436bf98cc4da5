//! Whatever the start order, crashes, outages and aliases, and despite strangers that are silent,
//! echo or push, every node reaches its source's tip. None ever links with itself, or sends a frame
//! that another refuses.
//!
//! `INTERBOT_SEED` repeats one seed.

use interbot_testkit::network::{Rng, check_seeds};

use super::*;

/// How long the nodes may take after the last fault. The strangers never stop.
const RECOVERY_TIME: Duration = Duration::from_secs(300);
/// The host at which new blocks appear.
const ORIGIN: usize = 0;

fn random_address(rng: &mut Rng, host: usize) -> String {
    let address = if rng.bool() { url(host) } else { alias(host) };
    if rng.u8(..3) == 0 {
        address + "/v2"
    } else {
        address
    }
}

/// Returns `nodes` honest hosts, each with a path to the origin's blocks, and then the strangers.
fn random_hosts(rng: &mut Rng, nodes: usize) -> Vec<Host> {
    let honest = |_| Host {
        knows_members: rng.u8(..4) == 0,
        is_plaintext: rng.bool(),
        peer_file: (rng.u8(..4) > 0).then(Vec::new),
        ..Host::default()
    };
    let mut hosts: Vec<Host> = (0..nodes).map(honest).collect();
    // The longer chain takes two requests.
    hosts[ORIGIN].blocks = if rng.u8(..20) == 0 { 55 } else { 1 };

    // A node that knows the members can also get the chain from a peer that dials it.
    for node in 1..nodes {
        let supplier = rng.usize(..node);
        if hosts[node].knows_members && rng.bool() {
            hosts[supplier].sources.push(random_address(rng, node));
        } else {
            hosts[node].sources.push(random_address(rng, supplier));
        }
    }

    // Further sources form cycles, name one peer twice, or lead to the echo.
    hosts.push(Host::stranger(Role::Echo(rng.usize(..nodes))));
    for _ in 0..nodes {
        let node = rng.usize(..nodes);
        let other = rng.usize(..=nodes);
        if node != other {
            hosts[node].sources.push(random_address(rng, other));
        }
    }

    if rng.u8(..3) == 0 {
        let silent = Host::stranger(Role::Silent(rng.usize(1..nodes)));
        hosts.extend([silent.clone(), silent]);
    }
    if rng.u8(..3) == 0 {
        hosts.push(Host::stranger(Role::Pusher(rng.usize(..nodes))));
    }
    hosts
}

/// Runs for a time that ends either within a handshake or download, or after several timeouts.
fn pause(net: &mut Network, rng: &mut Rng) {
    let limit = if rng.bool() { 500 } else { 40_000 };
    net.run_for(Duration::from_millis(rng.u64(..limit)));
}

fn check_recovery(seed: u64) {
    let rng = &mut Rng::with_seed(seed);
    // The larger network has more nodes than one of them has outbound links.
    let nodes = if rng.u8(..16) == 0 {
        8
    } else {
        rng.usize(2..=4)
    };
    let mut net = Network::new(random_hosts(rng, nodes), seed);
    net.aliases_work = rng.bool();
    if rng.bool() {
        net.crash_detection = CrashDetection::OnSend;
    }

    let mut all: Vec<usize> = (0..net.hosts.len()).collect();
    rng.shuffle(&mut all);
    for &host in &all {
        net.start(host);
        pause(&mut net, rng);
    }

    for _ in 0..rng.usize(..10) {
        let node = rng.usize(..nodes);
        match rng.u8(..8) {
            0 => net.crash(node),
            1 | 2 => net.start(node),
            3 => net.partition(&[node], &all),
            4 => net.partition(&[node], &[rng.usize(..nodes)]),
            5 => net.env.heal(&all, &all),
            6 => net.aliases_work = !net.aliases_work,
            _ => net.add_block(ORIGIN),
        }
        pause(&mut net, rng);
    }

    net.env.heal(&all, &all);
    net.aliases_work = true;
    for &host in &all {
        if !net.env.is_up(host) {
            net.start(host);
        }
    }

    // The second block shows that the nodes keep following after their download.
    for _ in 0..2 {
        net.add_block(ORIGIN);
        let lengths = |net: &Network| Vec::from_iter((0..nodes).map(|node| net.blocks(node)));
        let expected = vec![net.hosts[ORIGIN].blocks; nodes];
        net.run_until(RECOVERY_TIME, |net| lengths(net) == expected);
        assert_eq!(lengths(&net), expected);
    }
}

#[test]
fn nodes_reach_the_tip_after_random_faults() {
    check_seeds(0..12, check_recovery);
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn nodes_reach_the_tip_after_random_faults_with_many_seeds() {
    check_seeds(0..1_000, check_recovery);
}
