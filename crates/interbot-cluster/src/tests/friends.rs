//! Tests of connection requests and text messages between bots on each other's friend lists, and of
//! public key lookups.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;
use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::link::CloseCode;
use interbot::{BotId, Identity, LinkId};
use interbot_testkit::network::Simulation;

use super::SECOND;
use super::harness::{ClusterNetwork, RELAY};
use crate::friends::FriendMessage;
use crate::links::LinkPurpose;
use crate::message::{ClusterMessage, KeyLookup, SEALED_INFO};
use crate::{ClusterAction, ClusterError, ClusterEvent, Incoming, MAX_TEXT_LEN};

const SEALED: u8 = 92;
const POLL: u8 = 94;
const BALLOT: u8 = 95;
const TEXT: u8 = 96;

/// Builds a simulated network of three clusters with four bots each. Returns it with the indices of
/// two non-controller bots in different clusters.
pub(super) fn new_network() -> (ClusterNetwork, usize, usize) {
    let mut net = ClusterNetwork::new(30 * SECOND);
    net.max_members = 4;
    let members = net.add_members(12);
    assert_eq!(net.lease_holders().len(), 3);
    (net, members[3], members[7])
}

pub(super) fn befriend(net: &mut ClusterNetwork, one: usize, other: usize) {
    for (bot, friend) in [(one, net.id(other)), (other, net.id(one))] {
        net.with(bot, |cluster, now| cluster.add_friend(now, friend))
            .expect("the friend list is not full");
    }
}

pub(super) fn call(net: &mut ClusterNetwork, from: usize, to: usize) {
    let friend = net.id(to);
    net.with(from, |cluster, now| cluster.call(now, friend))
        .expect("the callee is a friend");
}

pub(super) fn send_text(net: &mut ClusterNetwork, from: usize, to: usize, text: &[u8]) {
    let friend = net.id(to);
    net.with(from, |cluster, now| cluster.send_text(now, &friend, text))
        .expect("the text is accepted");
}

/// Returns the texts that a bot has received, with their senders.
pub(super) fn received_texts(net: &ClusterNetwork, bot: usize) -> Vec<(BotId, Bytes)> {
    let text = |event: &ClusterEvent| match event {
        ClusterEvent::Text { friend, text } => Some((*friend, text.clone())),
        _ => None,
    };
    net.bots[bot].events.iter().filter_map(text).collect()
}

pub(super) fn is_connected(
    net: &ClusterNetwork,
    bot: usize,
    friend: usize,
    is_direct: bool,
) -> bool {
    net.bots[bot]
        .events
        .contains(&ClusterEvent::FriendConnected {
            friend: net.id(friend),
            is_direct,
        })
}

/// Returns the one-time password that `friend` must currently present to connect to `bot`.
fn password(net: &ClusterNetwork, bot: usize, friend: usize) -> [u8; 16] {
    net.cluster(bot).sessions[&net.id(friend)].password
}

fn look_up(
    net: &mut ClusterNetwork,
    requester: usize,
    subject: usize,
) -> (Option<BotId>, (usize, usize)) {
    let handle = net
        .directory(subject)
        .and_then(|directory| directory.get(&net.id(subject)))
        .expect("the directory lists the bot")
        .handle();
    net.with(requester, |cluster, now| cluster.look_up_key(now, &handle))
        .expect("no other lookup is in progress");
    net.run_for(11 * SECOND);
    match net.bots[requester].events.last() {
        Some(ClusterEvent::KeyLookupFinished { key, votes, .. }) => (*key, *votes),
        other => panic!("{other:?}"),
    }
}

#[test]
fn inter_cluster_messages_pass_through_controllers() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    net.traffic.clear();
    call(&mut net, ann, bob);
    net.run_for(SECOND);
    assert!(is_connected(&net, ann, bob, true));
    // One copy goes to the caller's controller, one to each other controller, and one to the
    // friend.
    assert_eq!(net.traffic[&SEALED].0, 1 + 2 + 1);
}

#[test]
fn identity_and_friends_survive_restart() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    net.run_for(SECOND);
    net.crash(ann);
    net.start(ann);
    net.run_for(5 * SECOND);
    let cluster = net.cluster(ann);
    assert_eq!(
        cluster.friends().copied().collect::<Vec<_>>(),
        [net.id(bob)]
    );
    net.traffic.clear();
    call(&mut net, ann, bob);
    net.run_for(SECOND);
    assert!(is_connected(&net, ann, bob, true) && !net.traffic.contains_key(&POLL));
    let other = net.id(ann);
    net.with(bob, |cluster, now| cluster.remove_friend(now, &other));
    assert_eq!(
        net.with(bob, |cluster, now| cluster.call(now, other)),
        Err(ClusterError::InvalidFriend)
    );
}

#[test]
fn connection_request_from_non_friend_is_reported_and_not_answered() {
    let (mut net, ann, bob) = new_network();
    let friend = net.id(bob);
    net.with(ann, |cluster, now| cluster.add_friend(now, friend))
        .expect("the friend list is not full");

    // Each call is repeated, but reported once.
    for _ in 0..2 {
        net.bots[ann].events.clear();
        net.bots[bob].events.clear();
        call(&mut net, ann, bob);
        net.run_for(61 * SECOND);
        assert_eq!(
            net.bots[bob].events,
            [ClusterEvent::UnknownSender(net.id(ann))]
        );
        assert_eq!(
            net.bots[ann].events,
            [ClusterEvent::FriendUnreachable(friend)]
        );
    }
}

/// Delivers `text` to a simulated bot as an end-to-end encrypted message. Returns `true` if the bot
/// reacted by emitting an event or dialling a peer.
fn reacts_to(net: &mut ClusterNetwork, to: usize, text: &[u8]) -> bool {
    let state = |net: &ClusterNetwork| {
        (
            net.bots[to].events.len(),
            net.bots[to]
                .cluster
                .as_ref()
                .map(|cluster| cluster.last_link),
        )
    };
    let before = state(net);
    let sealed = RustCrypto.hpke_seal(net.id(to).as_bytes(), SEALED_INFO, text, &[1; 32]);
    deliver(net, to, &sealed.expect("the key is valid").into());
    state(net) != before
}

#[test]
fn connection_request_reencrypted_to_another_recipient_is_ignored() {
    let (mut net, ann, bob) = new_network();
    let other = net.backup(bob);
    befriend(&mut net, ann, bob);
    befriend(&mut net, ann, other);
    let sealed = intercept_call(&mut net, ann, bob);
    let text = RustCrypto
        .hpke_open(net.bots[bob].identity.seed(), SEALED_INFO, &sealed)
        .expect("the box is sealed to bob");
    assert!(!reacts_to(&mut net, other, &text));
    assert!(reacts_to(&mut net, bob, &text));
}

#[test]
fn cluster_controller_cannot_forge_connection_request() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    let address = SocketAddr::new(net.bots[ann].ip, 7700);
    let call = FriendMessage::Call {
        address,
        password: [1; 16],
        number: u64::MAX,
        accepted: 0,
        reply_to: None,
    }
    .to_bytes();
    let text = [&net.id(ann).as_bytes()[..], &call].concat();
    let signed = [net.id(bob).as_bytes(), &text[..]].concat();
    for (signer, is_accepted) in [(net.controller(bob), false), (ann, true)] {
        let signature = net.with(signer, |cluster, _| cluster.sign("sealed", &signed));
        assert_eq!(
            reacts_to(&mut net, bob, &[&text[..], &signature].concat()),
            is_accepted
        );
    }
}

#[test]
fn friends_exchange_texts_over_direct_link() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    call(&mut net, ann, bob);
    let elapsed = net
        .run_until(SECOND, |net| is_connected(net, ann, bob, true))
        .expect("the friend connects");
    assert!(elapsed < SECOND / 2, "{elapsed:?}");
    net.run_for(SECOND);
    assert!(is_connected(&net, bob, ann, true));
    net.traffic.clear();
    send_text(&mut net, ann, bob, b"hello");
    send_text(&mut net, bob, ann, b"hello yourself");
    net.run_for(SECOND);
    assert_eq!(
        received_texts(&net, bob),
        [(net.id(ann), Bytes::from_static(b"hello"))]
    );
    assert_eq!(received_texts(&net, ann).len(), 1);
    // Two texts and their acknowledgements.
    assert!(net.traffic[&TEXT].0 == 4 && !net.traffic.contains_key(&SEALED));
    let friend = net.id(bob);
    let long = net.with(ann, |cluster, now| {
        cluster.send_text(now, &friend, &[0; MAX_TEXT_LEN + 1])
    });
    assert_eq!(long, Err(ClusterError::TextTooLong));
}

#[test]
fn inbound_link_from_friend_is_refused_unless_requested() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    let (key, ip) = (net.id(bob), net.bots[bob].ip);
    for credentials in [&[][..], &[0; 16], &[0; 15], &[30, 20]] {
        assert_eq!(
            net.connect_as(ann, key, ip, credentials),
            Err(CloseCode::UnknownMember)
        );
    }
}

#[test]
fn one_time_password_is_valid_for_one_friend_and_one_connection_request() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    let (key, ip) = (net.id(bob), net.bots[bob].ip);
    call(&mut net, ann, bob);
    let old = password(&net, ann, bob);
    // Another bot presents the password.
    assert_eq!(
        net.connect_as(ann, net.id(5), ip, &old),
        Err(CloseCode::UnknownMember)
    );
    intercept_call(&mut net, ann, bob);
    assert_eq!(password(&net, ann, bob), old, "the request is repeated");
    net.with(ann, |cluster, now| cluster.remove_friend(now, &key));
    befriend(&mut net, ann, bob);
    call(&mut net, ann, bob);
    let new = password(&net, ann, bob);
    assert_ne!(old, new);
    assert_eq!(
        net.connect_as(ann, key, ip, &old),
        Err(CloseCode::UnknownMember)
    );
    assert!(net.connect_as(ann, key, ip, &new).is_ok());
    assert_eq!(
        net.connect_as(ann, key, ip, &new),
        Err(CloseCode::UnknownMember),
        "the password has been used"
    );
    // Three wrong passwords invalidate the correct one.
    let (other, friend) = (net.id(ann), net.bots[ann].ip);
    net.crash(ann);
    net.run_for(SECOND);
    call(&mut net, bob, ann);
    for _ in 0..3 {
        assert_eq!(
            net.connect_as(bob, other, friend, &[1; 16]),
            Err(CloseCode::UnknownMember)
        );
    }
    let right = password(&net, bob, ann);
    assert_eq!(
        net.connect_as(bob, other, friend, &right),
        Err(CloseCode::UnknownMember)
    );
}

#[test]
fn friends_connect_in_reverse_direction_if_requester_is_behind_nat() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    net.bots[ann].is_behind_nat = true;
    call(&mut net, ann, bob);
    net.run_for(3 * SECOND);
    assert!(is_connected(&net, ann, bob, true) && is_connected(&net, bob, ann, true));
}

#[test]
fn texts_are_relayed_by_controllers_if_no_direct_link_is_possible() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    net.partition(&[ann], &[bob]);
    call(&mut net, ann, bob);
    net.run_for(5 * SECOND);
    assert!(is_connected(&net, ann, bob, false) && is_connected(&net, bob, ann, false));
    for number in 0..5 {
        send_text(&mut net, ann, bob, &[number]);
        send_text(&mut net, bob, ann, &[number]);
    }
    net.run_for(SECOND);
    assert_eq!(
        (
            received_texts(&net, ann).len(),
            received_texts(&net, bob).len()
        ),
        (5, 5)
    );
    // Exceeding the rate limit returns an error instead of losing texts.
    let friend = net.id(bob);
    let sent = (0..50)
        .filter(|_| {
            net.with(ann, |cluster, now| cluster.send_text(now, &friend, b"x"))
                .is_ok()
        })
        .count();
    assert_eq!(
        net.with(ann, |cluster, now| cluster.send_text(now, &friend, b"x")),
        Err(ClusterError::RateLimited)
    );
    net.run_for(SECOND);
    assert_eq!(received_texts(&net, bob).len(), 5 + sent);
    send_text(&mut net, ann, bob, b"x");
}

/// Makes a simulated bot send one connection request to a friend, and intercepts and returns the
/// encrypted request, so that the test can deliver it later.
fn intercept_call(net: &mut ClusterNetwork, from: usize, to: usize) -> Bytes {
    let (friend, now) = (net.id(to), net.clock(from));
    let cluster = net.cluster_mut(from);
    cluster.advance_clock(now);
    cluster
        .request_session(friend)
        .expect("the callee is a friend");
    let intercepted = core::iter::from_fn(|| cluster.poll()).find_map(|action| match action {
        ClusterAction::Send { bytes, .. } => ClusterMessage::decode(&bytes).ok(),
        _ => None,
    });
    let Some(ClusterMessage::Sealed { sealed, .. }) = intercepted else {
        panic!("{intercepted:?}")
    };
    sealed
}

/// Delivers an encrypted connection request, which the test intercepted earlier, to the simulated
/// bot `to`.
fn deliver(net: &mut ClusterNetwork, to: usize, call: &Bytes) {
    net.with(to, |cluster, now| {
        cluster.handle_timeout(now);
        cluster.handle_sealed(call);
    });
}

#[test]
fn replayed_connection_request_is_ignored() {
    for is_routed in [false, true] {
        let (mut net, ann, bob) = new_network();
        befriend(&mut net, ann, bob);
        if is_routed {
            net.partition(&[ann], &[bob]);
        }
        let (caller, old) = (net.id(ann), intercept_call(&mut net, ann, bob));
        deliver(&mut net, bob, &old);
        net.run_for(5 * SECOND);
        assert!(is_connected(&net, bob, ann, !is_routed));
        // Replay the call during the session, after the session, and after a restart.
        for round in 0..3 {
            match round {
                0 => {}
                1 => net.with(bob, |cluster, _| cluster.lose_session(caller)),
                _ => {
                    net.crash(bob);
                    net.start(bob);
                }
            }
            net.run_for(5 * SECOND);
            net.bots[bob].events.clear();
            let links = net.cluster(bob).last_link;
            deliver(&mut net, bob, &old);
            if round == 0 {
                send_text(&mut net, ann, bob, b"1");
                send_text(&mut net, bob, ann, b"2");
            }
            net.run_for(70 * SECOND);
            assert_eq!(
                net.cluster(bob).last_link,
                links,
                "a replay must not cause a dial"
            );
            assert_eq!(
                (net.bots[bob].events.len(), received_texts(&net, ann).len()),
                (usize::from(round == 0), 1)
            );
        }
    }
}

#[test]
fn delayed_connection_request_neither_opens_nor_ends_session() {
    for is_routed in [false, true] {
        let (mut net, ann, bob) = new_network();
        befriend(&mut net, ann, bob);
        let late = intercept_call(&mut net, ann, bob);
        net.run_for(3_600 * SECOND);
        deliver(&mut net, bob, &late);
        net.run_for(70 * SECOND);
        let is_connect_event =
            |event: &&ClusterEvent| matches!(event, ClusterEvent::FriendConnected { .. });
        assert_eq!(
            net.bots[bob].events.iter().filter(is_connect_event).count(),
            0
        );
        if is_routed {
            net.partition(&[ann], &[bob]);
        }
        let late = intercept_call(&mut net, ann, bob);
        // Deliver the delayed call after a newer call in each direction. The second finds the
        // session open.
        for (from, to) in [(ann, bob), (bob, ann)] {
            call(&mut net, from, to);
            net.run_for(5 * SECOND);
            deliver(&mut net, bob, &late);
            net.run_for(SECOND / 20);
            send_text(&mut net, bob, ann, b"1");
            net.run_for(70 * SECOND);
            send_text(&mut net, ann, bob, b"2");
            net.run_for(SECOND);
        }
        assert_eq!(
            (
                received_texts(&net, ann).len(),
                received_texts(&net, bob).len()
            ),
            (2, 2)
        );
        assert_eq!(
            net.bots[bob].events.iter().filter(is_connect_event).count(),
            1
        );
    }
}

#[test]
fn friends_connect_despite_wrong_clocks() {
    const YEAR: u64 = 365 * 86_400_000;
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    let friends = [net.id(ann), net.id(bob)];
    let reach = |net: &mut ClusterNetwork, from: usize, to: usize, should_connect: bool| {
        call(net, from, to);
        net.run_for(5 * SECOND);
        assert_eq!(is_connected(net, from, to, true), should_connect);
        for bot in [ann, bob] {
            for friend in friends {
                net.with(bot, |cluster, _| cluster.lose_session(friend));
            }
            net.run_for(SECOND);
            net.bots[bot].events.clear();
        }
    };
    // One clock is in 1970 and the other in 2070. Then both are corrected and the bots restart.
    (net.bots[ann].epoch, net.bots[bob].epoch) = (0, 100 * YEAR);
    for _ in 0..2 {
        reach(&mut net, ann, bob, true);
        reach(&mut net, bob, ann, true);
        (net.bots[ann].epoch, net.bots[bob].epoch) = (50 * YEAR, 50 * YEAR);
        for bot in [ann, bob] {
            net.crash(bot);
            net.start(bot);
        }
        net.run_for(5 * SECOND);
    }
    let forget = |net: &mut ClusterNetwork, one: usize, other: usize| {
        let friend = net.id(other);
        net.with(one, |cluster, now| cluster.remove_friend(now, &friend));
        net.with(one, |cluster, now| cluster.add_friend(now, friend))
            .expect("the friend list is not full");
    };
    // After losing its call numbers, a bot whose clock was ahead is ignored until the friend calls
    // it.
    forget(&mut net, bob, ann);
    reach(&mut net, bob, ann, false);
    reach(&mut net, ann, bob, true);
    reach(&mut net, bob, ann, true);
    forget(&mut net, ann, bob);
    // A restart puts the call numbers about a minute ahead of the clock.
    net.run_for(70 * SECOND);
    reach(&mut net, ann, bob, true);
}

#[test]
fn delayed_connection_request_does_not_disrupt_next_request() {
    for (is_partitioned, is_offline, is_swapped) in [
        (false, false, false),
        (false, false, true),
        (true, false, false),
        (false, true, false),
    ] {
        let (mut net, mut ann, mut bob) = new_network();
        if is_swapped {
            (ann, bob) = (bob, ann);
        }
        befriend(&mut net, ann, bob);
        let late = intercept_call(&mut net, ann, bob);
        net.run_for(70 * SECOND);
        if is_partitioned {
            net.partition(&[ann], &[bob]);
        }
        if is_offline {
            net.crash(ann);
        }
        call(&mut net, bob, ann);
        deliver(&mut net, bob, &late);
        net.run_for(10 * SECOND);
        if is_offline {
            assert!(!is_connected(&net, bob, ann, true) && !is_connected(&net, bob, ann, false));
            continue;
        }
        send_text(&mut net, bob, ann, b"1");
        send_text(&mut net, ann, bob, b"2");
        net.run_for(SECOND);
        assert_eq!(
            (
                received_texts(&net, ann).len(),
                received_texts(&net, bob).len()
            ),
            (1, 1),
            "{is_partitioned} {is_swapped}"
        );
    }
}

#[test]
fn connection_request_after_crash_is_not_treated_as_replay() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    call(&mut net, ann, bob);
    net.run_for(70 * SECOND);
    let friend = net.id(bob);
    net.with(ann, |cluster, _| cluster.lose_session(friend));
    net.run_for(SECOND);
    // The clock goes back, and the next call is not persisted before the crash.
    net.bots[ann].epoch = 0;
    let first = intercept_call(&mut net, ann, bob);
    net.crash(ann);
    net.start(ann);
    net.run_for(5 * SECOND);
    let second = intercept_call(&mut net, ann, bob);
    for call in [first, second] {
        let links = |net: &ClusterNetwork| net.cluster(bob).last_link;
        let before = links(&net);
        deliver(&mut net, bob, &call);
        assert!(links(&net) > before, "the friend is dialled");
    }
}

#[test]
fn incoming_connection_request_persists_only_its_senders_state() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    for other in (1..12).filter(|other| *other != bob) {
        befriend(&mut net, other, bob);
    }
    net.run_for(SECOND);
    let (call, now) = (intercept_call(&mut net, ann, bob), net.clock(bob));
    let cluster = net.cluster_mut(bob);
    cluster.handle_timeout(now);
    cluster.handle_sealed(&call);
    let written = core::iter::from_fn(|| cluster.poll()).filter_map(|action| match action {
        ClusterAction::Persist { value, .. } => Some(value.len()),
        _ => None,
    });
    assert_eq!(written.collect::<Vec<_>>(), [33 + 32 + 2 * 8 + 8]);
}

#[test]
fn new_connection_request_replaces_lost_link_to_friend() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    call(&mut net, ann, bob);
    net.run_for(SECOND);
    // Bob has not noticed yet that the link is closed.
    let friend = net.id(bob);
    net.with(ann, |cluster, _| cluster.lose_session(friend));
    call(&mut net, ann, bob);
    net.run_for(5 * SECOND);
    send_text(&mut net, bob, ann, b"1");
    send_text(&mut net, ann, bob, b"2");
    net.run_for(SECOND);
    assert_eq!(
        (
            received_texts(&net, ann).len(),
            received_texts(&net, bob).len()
        ),
        (1, 1)
    );
    let links = net.cluster(bob).links_of(LinkPurpose::Friend);
    assert_eq!(links.len(), 1);
}

#[test]
fn connection_flood_during_key_lookup_does_not_block_voters() {
    let (mut net, ann, bob) = new_network();
    let handle = net
        .directory(bob)
        .and_then(|directory| directory.get(&net.id(bob)))
        .expect("the directory lists the bot")
        .handle();
    net.with(ann, |cluster, now| cluster.look_up_key(now, &handle))
        .expect("no other lookup is in progress");
    let lookup = net.cluster(ann).lookup.as_ref();
    let (password, ip) = (
        lookup.expect("the lookup is in progress").password,
        net.bots[RELAY].ip,
    );
    for number in 0..300_u16 {
        let mut seed = [9; 32];
        seed[..2].copy_from_slice(&number.to_be_bytes());
        let key = Identity::from_seed(seed).id();
        // Each key connects twice. Most of the attempts are refused.
        for _ in 0..2 {
            let _ = net.connect_as(ann, key, ip, &password);
        }
    }
    let links = net.cluster(ann).links_of(LinkPurpose::Voter);
    assert_eq!(links.len(), 4);
    net.run_for(11 * SECOND);
    let key = ClusterEvent::KeyLookupFinished {
        handle,
        key: Some(net.id(bob)),
        votes: (4, 4),
    };
    assert_eq!(net.bots[ann].events.last(), Some(&key));
}

#[test]
fn simultaneous_connection_requests_keep_one_link_in_each_direction() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    call(&mut net, ann, bob);
    call(&mut net, bob, ann);
    net.run_for(10 * SECOND);
    send_text(&mut net, ann, bob, b"1");
    send_text(&mut net, bob, ann, b"2");
    net.run_for(SECOND);
    assert_eq!(
        (
            received_texts(&net, ann).len(),
            received_texts(&net, bob).len()
        ),
        (1, 1)
    );
    let links = net.cluster(ann).links_of(LinkPurpose::Friend);
    assert_eq!(links.len(), 2);
}

#[test]
fn looked_up_public_key_is_accepted_only_if_cluster_majority_confirms_it() {
    let (mut net, ann, bob) = new_network();
    net.traffic.clear();
    assert_eq!(look_up(&mut net, ann, bob), (Some(net.id(bob)), (4, 4)));
    assert_eq!((net.traffic[&POLL].0, net.traffic[&BALLOT].0), (3, 4));
    // Half of the members are not a majority.
    let controller = net.controller(bob);
    let voters: Vec<usize> = (1..13)
        .filter(|index| net.controller(*index) == controller && *index != bob)
        .collect();
    net.partition(&voters[..2], &[ann]);
    assert_eq!(look_up(&mut net, ann, bob), (None, (2, 4)));
}

#[test]
fn member_that_restarts_with_another_port_can_be_looked_up_and_look_up() {
    // The controller, the backup, and an ordinary member with and without its stored state.
    for (position, is_wiped) in [(0, false), (1, false), (5, false), (5, true)] {
        for checks_addresses in [true, false] {
            let mut net = ClusterNetwork::new(30 * SECOND);
            let members = net.add_members(6);
            let moved = members[position];
            let other = members[4];
            for &bot in &members {
                net.bots[bot].config.checks_addresses = checks_addresses;
                net.cluster_mut(bot).config.checks_addresses = checks_addresses;
            }

            net.crash(moved);
            if is_wiped {
                net.env.disk_mut(moved).items.clear();
            }
            net.bots[moved].config.port = 7701;
            net.start(moved);
            net.join(moved);
            net.run_for(20 * SECOND);

            for (requester, subject) in [(other, moved), (moved, other)] {
                let result = look_up(&mut net, requester, subject);
                assert_eq!(result, (Some(net.id(subject)), (5, 6)), "{position}");
            }
        }
    }
}

#[test]
fn public_key_lookup_of_offline_member_gets_no_votes() {
    let (mut net, ann, bob) = new_network();
    let handle = net
        .directory(bob)
        .and_then(|directory| directory.get(&net.id(bob)))
        .expect("the directory lists the bot")
        .handle();
    net.crash(bob);
    net.with(ann, |cluster, now| cluster.look_up_key(now, &handle))
        .expect("no other lookup is in progress");
    assert_eq!(
        net.with(ann, |cluster, now| cluster.look_up_key(now, &handle)),
        Err(ClusterError::LookupInProgress)
    );
    net.run_for(11 * SECOND);
    let key = ClusterEvent::KeyLookupFinished {
        handle,
        key: None,
        votes: (0, 0),
    };
    assert_eq!(net.bots[ann].events.last(), Some(&key));
}

#[test]
fn members_behind_one_ip_address_count_as_one_key_lookup_vote() {
    let (mut net, ann, bob) = new_network();
    let controller = net.controller(bob);
    let voters: Vec<usize> = (1..13)
        .filter(|index| net.controller(*index) == controller && *index != bob)
        .collect();
    // The voters listen on separate addresses, but connect from the same one.
    let ip = net.bots[voters[0]].ip;
    for voter in voters {
        net.bots[voter].seen_from = Some(ip);
    }
    assert_eq!(look_up(&mut net, ann, bob), (None, (2, 4)));
}

#[test]
fn connecting_to_known_friend_needs_no_public_key_lookup() {
    let (mut net, ann, bob) = new_network();
    for (one, other) in [(ann, bob), (bob, ann)] {
        let (key, _) = look_up(&mut net, one, other);
        net.with(one, |cluster, now| {
            cluster.add_friend(now, key.expect("a majority confirmed the key"))
        })
        .expect("the friend list is not full");
    }
    let code = |bot: usize, friend| net.cluster(bot).safety_code(&net.id(friend));
    assert!(
        code(ann, bob) == code(bob, ann)
            && code(ann, bob) != code(ann, 1)
            && code(ann, bob).len() == 24
    );
    net.traffic.clear();
    call(&mut net, ann, bob);
    net.run_for(SECOND);
    assert!(is_connected(&net, bob, ann, true) && !net.traffic.contains_key(&POLL));
}

#[test]
fn debug_output_shows_no_password() {
    let password = [b'p'; 16];
    let credentials = Bytes::copy_from_slice(&password);
    let key = Identity::from_seed([1; 32]).id();
    let address = SocketAddr::from(([192, 0, 2, 1], 7700));
    let link = LinkId(1);

    let lookup =
        KeyLookup::new(key, address, password, "ann#70tm60gc").expect("the handle is valid");
    let message = ClusterMessage::Lookup(lookup);
    let send = ClusterAction::Send {
        link,
        bytes: message.encode(),
    };
    let dial = ClusterAction::Dial {
        link,
        peer: key,
        address,
        credentials: credentials.clone(),
    };
    let incoming = Incoming {
        key,
        ip: address.ip(),
        credentials,
        round_trip: SECOND,
    };

    let log = format!("{message:?} {send:?} {dial:?} {incoming:?}");
    assert!(log.contains("Dial") && log.contains("192.0.2.1"), "{log}");
    assert!(!log.contains("pppp") && !log.contains("112, 112"), "{log}");
}

#[test]
fn public_key_lookup_rejects_malformed_bot_handle() {
    let (mut net, ann, _) = new_network();
    for handle in [
        "",
        "ann",
        "ann#",
        "ann#70tm60g",
        "ann#70tm60gcc",
        "an n#70tm60gc",
        "ann#70tm#0gc",
    ] {
        assert_eq!(
            net.with(ann, |cluster, now| cluster.look_up_key(now, handle)),
            Err(ClusterError::InvalidHandle)
        );
    }
}

/// Checks that a broadcast connection request reaches each controller once, by counting the
/// delivered copies in a simulated network of 20 clusters.
#[test]
fn broadcast_connection_request_reaches_each_cluster_controller_once() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    net.max_members = 3;
    let members = net.add_members(60);
    let (ann, bob) = (members[2], members[59]);
    befriend(&mut net, ann, bob);
    for _ in 0..3 {
        // The first calls build the broadcast tree.
        let friend = net.id(bob);
        net.with(ann, |cluster, now| cluster.call(now, friend))
            .expect("the callee is a friend");
        net.run_for(5 * SECOND);
        net.with(ann, |cluster, now| cluster.remove_friend(now, &friend));
        net.with(ann, |cluster, now| cluster.add_friend(now, friend))
            .expect("the friend list is not full");
        net.run_for(Duration::from_secs(1));
    }
    net.traffic.clear();
    call(&mut net, ann, bob);
    net.run_for(5 * SECOND);
    assert!(is_connected(&net, ann, bob, true));
    let copies = net.traffic[&SEALED].0 as f64 / 20.0;
    assert!(copies <= 1.1, "{copies}");
}

/// Looks up `subject`, while `forgers` outsiders at different addresses each claim a cluster of
/// their own size and vote for a key with the same handle.
fn look_up_with_forgers(
    net: &mut ClusterNetwork,
    requester: usize,
    subject: usize,
    forgers: u8,
) -> Option<BotId> {
    let entry = net
        .directory(subject)
        .and_then(|directory| directory.get(&net.id(subject)));
    let handle = entry.expect("the directory lists the bot").handle();
    let mut forged = *net.id(subject).as_bytes();
    forged[20] ^= 1;
    let ballot = ClusterMessage::Ballot {
        cluster: crate::ClusterId([7; 16]),
        members: forgers,
        key: BotId::from_bytes_unchecked(forged),
    };
    net.with(requester, |cluster, now| cluster.look_up_key(now, &handle))
        .expect("no other lookup is in progress");
    let password = net
        .cluster(requester)
        .lookup
        .as_ref()
        .expect("the lookup has started")
        .password;
    for number in 0..forgers {
        let (key, ip) = (
            Identity::from_seed([200 + number; 32]).id(),
            [198, 51, 100, number],
        );
        let link = net.connect_as(requester, key, ip.into(), &password);
        let link = link.expect("the password is valid");
        net.with(requester, |cluster, now| {
            cluster.handle_message(now, link, &ballot.encode())
        })
        .expect("the ballot is well formed");
    }
    net.run_for(11 * SECOND);
    match net.bots[requester].events.last() {
        Some(ClusterEvent::KeyLookupFinished { key, .. }) => *key,
        other => panic!("{other:?}"),
    }
}

#[test]
fn ballots_that_claim_a_tiny_cluster_neither_confirm_nor_dispute_a_key() {
    let (mut net, ann, bob) = new_network();
    for forgers in [1, 2] {
        assert_eq!(
            look_up_with_forgers(&mut net, ann, bob, forgers),
            Some(net.id(bob))
        );
    }
    assert_eq!(look_up_with_forgers(&mut net, ann, bob, 3), None);
    // The forged ballots are now the only ones.
    net.partition(
        &[bob],
        &(0..13).filter(|bot| *bot != bob).collect::<Vec<_>>(),
    );
    for forgers in [1, 2] {
        assert_eq!(look_up_with_forgers(&mut net, ann, bob, forgers), None);
    }
}

#[test]
fn controllers_link_again_after_a_partition() {
    for side in [1, 8] {
        let mut net = ClusterNetwork::new(30 * SECOND);
        net.max_members = 1;
        let controllers = net.add_members(2 * side);
        let (left, right) = controllers.split_at(side);
        net.partition(left, right);
        net.run_for(100 * SECOND);

        net.env.heal(left, right);
        net.run_for(35 * SECOND);
        for (&ann, &bob) in left.iter().zip(right) {
            befriend(&mut net, ann, bob);
            call(&mut net, ann, bob);
            net.run_for(5 * SECOND);
            assert!(is_connected(&net, ann, bob, true), "{side} on a side");
        }
    }
}
