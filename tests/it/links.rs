//! Tests of the links between whole nodes: refusals, duplicates, timeouts and dialling again.

use std::time::Duration;

use interbot::internal::node::Event;
use interbot::link::{Capabilities, CloseCode, CloseReason, PeerError, Side};
use interbot::sim::{BotRef, Network, PathConfig};
use interbot::{Instant, Start};

use crate::fixed::{close_reasons, tree};
use crate::unadvertised;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn links_time_out_in_partition_and_recover_after_heal() {
    let (mut net, bots) = tree(3, 7);
    net.partition(&[&[bots[1], bots[3], bots[4]]]);
    net.run_for(60 * SECOND);
    assert!(close_reasons(&net, bots[0]).contains(&PeerError::IdleTimeout.into()));
    assert!(close_reasons(&net, bots[1]).contains(&PeerError::IdleTimeout.into()));
    net.publish(bots[3], b"in here");
    net.run_for(SECOND);
    assert_eq!((net.posts(bots[4]).len(), net.posts(bots[6]).len()), (1, 0));
    net.heal();
    net.run_for(120 * SECOND);
    assert!(net.peers(bots[0]).contains(&net.id(bots[1])));
    net.publish(bots[3], b"everywhere");
    net.run_for(SECOND);
    assert_eq!(
        (net.posts(bots[4]).len(), net.posts(bots[6]).len()),
        (2, 2),
        "the post from during the partition is delivered too"
    );
}

fn assert_idle_network_stays_linked(duration: Duration) {
    let (mut net, bots) = tree(4, 7);
    net.enable_fast_mode();
    net.run_for(duration);
    for bot in &bots {
        assert_eq!(close_reasons(&net, *bot), []);
    }
    net.publish(bots[5], b"still here");
    net.run_for(SECOND);
    assert_eq!(net.posts(bots[3]).len(), 1);
}

#[test]
fn idle_network_stays_linked_for_two_hours() {
    assert_idle_network_stays_linked(2 * 3600 * SECOND);
}

#[test]
#[ignore = "simulates every keepalive of a day; run by .ci/long"]
fn idle_network_stays_linked_for_a_day() {
    assert_idle_network_stays_linked(24 * 3600 * SECOND);
}

#[test]
fn non_member_receives_authenticated_refusal() {
    let mut net = Network::new(7);
    let bots = net.open_fixed("test", 2, unadvertised);
    let non_member = add_stranger(&mut net, "test", bots[0]);
    net.dial(non_member, bots[0]);
    net.run_for(SECOND / 4);
    let expected = CloseReason::Peer {
        code: CloseCode::UnknownMember,
        retry_after: Duration::ZERO,
    };
    assert_eq!(close_reasons(&net, non_member), [expected]);
    assert_eq!(
        close_reasons(&net, bots[0]),
        [CloseReason::Local(CloseCode::UnknownMember)]
    );
    assert_eq!(net.peers(bots[0]), []);
}

#[test]
fn peer_from_other_community_gets_no_response() {
    let mut net = Network::new(8);
    let bots = net.open_fixed("test", 2, unadvertised);
    let other = add_stranger(&mut net, "other", bots[0]);
    net.dial(other, bots[0]);
    net.run_for(SECOND / 4);
    assert_eq!(close_reasons(&net, bots[0]), [PeerError::BadTag.into()]);
    assert_eq!(close_reasons(&net, other), [CloseReason::Disconnected]);
}

#[test]
fn simultaneous_dials_keep_link_dialled_by_lower_id() {
    for seed in 0..20 {
        let mut net = Network::new(100 + seed);
        let bots = net.open_fixed("test", 2, unadvertised);
        net.dial(bots[0], bots[1]);
        net.run_for(Duration::from_millis(seed * 4));
        net.dial(bots[1], bots[0]);
        net.run_for(30 * SECOND);
        let (low, high) = if net.id(bots[0]) < net.id(bots[1]) {
            (0, 1)
        } else {
            (1, 0)
        };
        let links: Vec<_> = [low, high]
            .map(|index| net.node(bots[index]).links().collect::<Vec<_>>())
            .into();
        assert_eq!(
            (links[0].len(), links[1].len()),
            (1, 1),
            "seed {seed}: {links:?}"
        );
        let sides = (links[0][0].side, links[1][0].side);
        assert!(
            matches!(
                sides,
                (Side::Client, Side::Server) | (Side::Server, Side::Client)
            ),
            "seed {seed}"
        );
        if seed == 0 {
            assert_eq!(sides, (Side::Client, Side::Server));
        }
        net.publish(bots[0], b"once");
        net.run_for(SECOND);
        assert_eq!(net.posts(bots[1]).len(), 1);
    }
}

#[test]
fn reconnecting_peer_is_refused_until_its_dead_link_times_out() {
    let mut net = Network::new(9);
    let bots = net.open_fixed("test", 2, |_| {});
    let mut slow = PathConfig::default();
    slow.bytes_per_second = Some(1_000);
    net.set_path(bots[1], bots[0], slow);
    net.dial(bots[1], bots[0]);
    net.run_for(5 * SECOND);
    // The client restarts before the server notices: the end of the old stream is stuck behind a
    // long post.
    net.publish(bots[1], &[7; 60_000]);
    net.run_for(SECOND);
    net.crash(bots[1]);
    net.restart(bots[1]);
    net.set_path(bots[1], bots[0], PathConfig::default());
    net.dial(bots[1], bots[0]);
    // The probe times out after 10 s. Without it, the old link would stay until its 35 s idle
    // timeout.
    net.run_for(11 * SECOND);
    let refused = CloseReason::Local(CloseCode::AlreadyConnected);
    let (refusals, others): (Vec<_>, Vec<_>) = close_reasons(&net, bots[0])
        .into_iter()
        .partition(|reason| *reason == refused);
    assert_eq!(
        (refusals.is_empty(), others),
        (false, vec![PeerError::IdleTimeout.into()])
    );
    net.run_for(20 * SECOND);
    assert_eq!(net.peers(bots[0]), [net.id(bots[1])]);
    net.publish(bots[1], b"back");
    // Wait out the reorder timeout, because the preceding long post was lost.
    net.run_for(5 * SECOND);
    assert_eq!(net.posts(bots[0]).len(), 1);
}

#[test]
fn client_only_bot_dials_but_accepts_no_links() {
    let mut net = Network::new(10);
    let bots = net.open_fixed("test", 2, |options| {
        if options.name == "bot1" {
            options.capabilities = Capabilities::CLIENT_ONLY;
        }
    });
    let (server, client) = (bots[0], bots[1]);
    net.dial(server, client);
    net.run_for(2 * SECOND);
    assert_eq!(net.peers(server), []);
    assert!(
        close_reasons(&net, server)
            .iter()
            .all(|reason| *reason == CloseReason::Unreachable)
    );
    net.dial(client, server);
    net.run_for(5 * SECOND);
    assert_eq!(net.peers(server), [net.id(client)]);
}

/// Returns the intervals between the failed dials of `bot`.
fn redial_intervals(net: &Network, bot: BotRef) -> Vec<Duration> {
    let failures = net
        .events(bot)
        .iter()
        .filter_map(|(at, event)| match event {
            Event::LinkDown { reason, .. } if *reason == CloseReason::Unreachable => Some(*at),
            _ => None,
        });
    let times: Vec<Instant> = failures.collect();
    times
        .windows(2)
        .map(|pair| pair[1].since(pair[0]))
        .collect()
}

#[test]
fn unreachable_peer_is_redialled_within_30_seconds() {
    let (mut net, bots) = tree(13, 2);
    net.crash(bots[0]);
    net.run_for(3600 * SECOND);
    let waits = redial_intervals(&net, bots[1]);
    assert!((160..200).contains(&waits.len()), "{waits:?}");
    // The backoff starts when a dial has failed, which takes one round trip.
    let limit = 30 * SECOND + Duration::from_millis(20);
    assert!(waits.iter().all(|wait| *wait <= limit), "{waits:?}");
}

/// Adds a bot that counts `member` among the members of its own `community`.
fn add_stranger(net: &mut Network, community: &'static str, member: BotRef) -> BotRef {
    let start = Start::Fixed {
        community: community.into(),
        members: vec![net.id(member).into()],
    };
    let stranger = net.open(move |options| options.start = start.clone());
    stranger.expect("the options are valid")
}

#[test]
fn manual_and_automatic_dials_to_same_peer_result_in_one_link() {
    let mut net = Network::new(10);
    let bots = net.open_fixed("test", 3, |_| {});
    let first = net.id(bots[0]);
    for index in 1..3 {
        net.dial(bots[index], bots[0]);
    }
    // Wait until the address books have been persisted.
    net.run_for(120 * SECOND);
    for bot in &bots[1..] {
        net.crash(*bot);
        net.restart(*bot);
        net.dial(*bot, bots[0]);
        net.run_for(20 * SECOND);
        assert_eq!(
            net.peers(*bot)
                .iter()
                .filter(|peer| **peer == first)
                .count(),
            1
        );
    }
}
