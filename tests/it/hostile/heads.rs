//! What a node concludes from the HEADs that it receives.

use interbot::api::{Presence, WarningKind};
use interbot::internal::protocol::heads::{HeadMessage, RawHead, RelayedHead};

use super::dials::dial_across_branches;
use super::*;

fn latest_head(node: &mut Host, seed: u8) -> RawHead {
    run_timers(node, at(2_000));
    let entry = node.heads().get(&id(seed)).expect("the node has a HEAD");
    RawHead(*entry.head.as_bytes())
}

/// Returns a HEAD of the key `seed`. Its contents depend on `address`, but its version does not.
fn head_of(seed: u8, address: &str) -> RawHead {
    let mut options = fixed_members(&[1, 2, 3, 4]);
    options.addresses = vec![address.into()];
    latest_head(&mut Host::start(options, seed, 9), seed)
}

fn relayed(head: RawHead, hops: u8) -> Bytes {
    let message = HeadMessage::Heads(vec![RelayedHead { hops, age: 0, head }]);
    bytes_of(|out| message.encode(out))
}

fn warnings(drained: &Drained) -> Vec<WarningKind> {
    let kinds = drained.delivered.iter().filter_map(|event| match event {
        api::Event::Warning(warning) => Some(warning.kind),
        _ => None,
    });
    kinds.collect()
}

#[test]
fn forged_head_closes_the_link() {
    let mut node = node();
    let mut peer = connect(&mut node, 2);
    let mut head = head_of(3, "here");
    *head.0.last_mut().unwrap() ^= 1;
    assert_eq!(
        send(&mut node, &mut peer, &relayed(head, 1)).reasons(),
        [PeerError::BadSignature.into()]
    );
}

#[test]
fn conflicting_heads_accuse_their_author_or_reveal_a_second_process() {
    for (seed, kind) in [
        (3, WarningKind::Misbehaviour),
        (1, WarningKind::DuplicateIdentity),
    ] {
        let mut node = node();
        let mut peer = connect(&mut node, 2);
        node.call(T0, api::Events::new()).unwrap();
        let proof = HeadMessage::Proof(Box::new([head_of(seed, "here"), head_of(seed, "there")]));
        let drained = send(&mut node, &mut peer, &bytes_of(|out| proof.encode(out)));
        assert_eq!(warnings(&drained), [kind]);
    }
}

#[test]
fn voter_is_reachable_through_a_relay_only_if_its_head_is_on_the_same_branch() {
    for (has_recovered, has_voter_recovered) in
        [(false, false), (false, true), (true, false), (true, true)]
    {
        let mut node = founder();
        let mut options = Options::default();
        options.start =
            interbot::Start::Genesis(Box::new(node.ledger().unwrap().genesis().clone()));
        let mut voter = Host::start(options, 2, 9);
        if has_recovered {
            recover(&mut node, &[1, 2, 3, 4]);
        }
        if has_voter_recovered {
            recover(&mut voter, &[2, 3]);
        }

        let mut relay = link_as(&mut node, 3, LinkKind::Member);
        node.call(T0, api::Events::new()).unwrap();
        let drained = send(
            &mut node,
            &mut relay,
            &relayed(latest_head(&mut voter, 2), 1),
        );
        let is_reachable = node.health().unwrap().reachable.contains(&id(2));
        assert_eq!(is_reachable, !has_recovered && !has_voter_recovered);
        assert_eq!(warnings(&drained), [], "no member list is misconfigured");
    }
}

#[test]
fn member_stays_online_after_a_needless_link_and_a_broken_handshake() {
    for (code, presence) in [
        (CloseCode::NotNeeded, Presence::Online),
        (CloseCode::GoingAway, Presence::Offline),
    ] {
        let mut node = node();
        let [mut peer, _] = [2, 3].map(|seed| connect(&mut node, seed));
        send(&mut node, &mut peer, &relayed(head_of(2, "here"), 0));
        peer.link.close(T0, code, Duration::ZERO);
        exchange(&mut node, &mut peer, T0);
        let handshake = answer_dial(&mut node, T0, 5).id;
        node.input(T0, Input::Disconnected(handshake));

        let response = node.call(T0, api::GetMember::new(id(2).to_string()));
        let Ok(api::Response::GetMember(member)) = response else {
            panic!("{response:?}");
        };
        assert_eq!(member.presence, presence);
    }
}

#[test]
fn silent_neighbour_without_a_head_is_reported_as_a_callee() {
    let mut node = Host::start(fixed_members(&[1, 2]), 1, 9);
    connect(&mut node, 2);
    node.request(T0, api::CallAll::new("echo").with_timeout_ms(2_000));
    let mut events = (1..20).flat_map(|secs| run_timers(&mut node, at(secs * 1_000)).delivered);
    assert!(events.any(|event| event.name() == "call_result"));
}

#[test]
fn head_of_an_online_voter_restores_the_quorum_at_once() {
    let mut node = founder();
    let mut options = Options::default();
    options.start = interbot::Start::Genesis(Box::new(node.ledger().unwrap().genesis().clone()));
    let [mut astray, mut returned] = [(); 2].map(|()| Host::start(options.clone(), 2, 9));
    recover(&mut astray, &[2, 3]);
    // Each new address raises the version of the HEAD.
    for step in 1..5 {
        returned.request(T0, api::SetAddresses::new(vec![format!("host{step}")]));
        run_timers(&mut returned, at(step * 2_000));
    }

    // The health report reads the HEADs itself. But it counts a voter that has named another branch
    // only once membership has been told of its return.
    dial_across_branches(&mut node, 2);
    let mut relay = link_as(&mut node, 3, LinkKind::Member);
    for (mut voter, is_reachable) in [(astray, false), (returned, true)] {
        send(
            &mut node,
            &mut relay,
            &relayed(latest_head(&mut voter, 2), 1),
        );
        assert_eq!(
            node.health().unwrap().reachable.contains(&id(2)),
            is_reachable
        );
    }
}
