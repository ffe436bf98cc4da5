//! Tests of outbound links: whom a node dials as members, roles and branches change, an unexpected
//! peer at the dialled address, and retry-after hints.

use super::restricted::outdated_node;
use super::*;

#[test]
fn dial_that_reaches_wrong_member_is_closed_and_retried() {
    let mut node = node();
    let link = dial(&mut node, 2);
    node.input(T0, Input::Dialled(link, ChannelBinding::None));
    let mut impostor = TestLink::from(Link::accept(
        handshake_config(3),
        T0,
        [5; 32],
        ChannelBinding::None,
    ));
    let sent = node
        .drain(T0)
        .sent
        .remove(&link)
        .expect("the node sends CONNECT");
    assert_eq!(impostor.receive(T0, &sent), []);
    let bytes = impostor.take_output();
    node.receive(T0, link, &bytes);
    let drained = node.drain(T0);
    assert!(
        drained.sent.is_empty(),
        "the node does not reveal its identity"
    );
    let [
        Event::LinkDown {
            reason,
            peer,
            retry_at: Some(retry),
            ..
        },
    ] = &drained.events[..]
    else {
        panic!("{drained:?}")
    };
    assert_eq!((*reason, *peer), (PeerError::WrongPeer.into(), Some(id(2))));
    assert!(*retry >= at(500) && *retry <= at(1_500));
}

#[test]
fn client_aborts_handshake_silently_if_server_is_non_member_or_itself() {
    for (responder, error) in [(8, PeerError::WrongPeer), (1, PeerError::SelfConnection)] {
        let mut node = node();
        let link = dial(&mut node, 2);
        node.input(T0, Input::Dialled(link, ChannelBinding::None));
        let mut other = TestLink::from(Link::accept(
            handshake_config(responder),
            T0,
            [5; 32],
            ChannelBinding::None,
        ));
        let sent = node
            .drain(T0)
            .sent
            .remove(&link)
            .expect("the node sends CONNECT");
        assert_eq!(other.receive(T0, &sent), []);
        let bytes = other.take_output();
        node.receive(T0, link, &bytes);
        let drained = node.drain(T0);
        assert!(drained.sent.is_empty() && drained.closed == [link]);
        assert_eq!(drained.reasons(), [error.into()]);
        retry_at(&drained);
    }
}

fn retry_at(drained: &Drained) -> Instant {
    match &drained.events[..] {
        [
            Event::LinkDown {
                retry_at: Some(at), ..
            },
        ] => *at,
        other => panic!("{other:?}"),
    }
}

#[test]
fn authenticated_retry_after_is_honoured() {
    let mut node = node();
    let mut scripted = answer_dial(&mut node, T0, 5);
    scripted
        .link
        .refuse(T0, CloseCode::Full, Duration::from_secs(120))
        .expect("a client waits");
    let bytes = scripted.link.take_output();
    node.receive(T0, scripted.id, &bytes);
    assert_eq!(retry_at(&node.drain(T0)), at(120_000));
}

/// Checks that a client caps the retry-after hint of a cleartext handshake rejection (KO), because
/// such a rejection can be forged (L-29, L-58).
#[test]
fn unauthenticated_retry_after_is_capped_at_one_minute() {
    for (seconds, obeyed) in [(45, 45_000), (3_600, 60_000)] {
        let mut node = node();
        let link = dial(&mut node, 2);
        node.input(T0, Input::Dialled(link, ChannelBinding::None));
        node.drain(T0);
        let mut refusal = vec![0, 0, 0, 6, 4, 2];
        refusal.extend(u32::to_be_bytes(seconds));
        node.receive(T0, link, &refusal);
        assert_eq!(retry_at(&node.drain(T0)), at(obeyed));
    }
}

#[test]
fn dial_to_already_connected_peer_is_deferred_until_existing_link_closes() {
    let mut node = node();
    let scripted = connect(&mut node, 2);
    assert!(node.call(T0, connect_request(2)).is_ok());
    assert_eq!(node.links().count(), 1);
    node.input(at(1), Input::Disconnected(scripted.id));
    let retry = retry_at(&node.drain(at(1)));
    assert_eq!(run_timers(&mut node, retry).dialled.len(), 1);
}

/// Returns the only member of a community, which has addresses for the keys 2 to 7.
fn node_with_addresses() -> Host {
    founder_with(|options| {
        options.start = create();
        options.peers = (2..8).map(|seed| (id(seed), "somewhere".into())).collect();
    })
}

/// Admits a learner, and returns the dials that follow at once.
fn admit(node: &mut Host, seed: u8) -> Vec<LinkId> {
    decide(node, api::ProposedChange::admit(id(seed), None, "")).dialled
}

/// Answers the dial `id` as the key 2, and refuses the node with `code`. Returns the kind of link
/// that it has asked for.
fn refuse(node: &mut Host, id: LinkId, code: CloseCode) -> LinkKind {
    let mut peer = answer_as(node, id, config_of(node, 2), 5);
    let kind = peer.link.peer().expect("the node has authenticated").kind;

    assert_eq!(peer.link.refuse(T0, code, Duration::ZERO), Ok(()));
    exchange(node, &mut peer, T0);
    kind
}

/// Asks for a member link as the key `seed`, which is on another branch.
pub(super) fn dial_across_branches(node: &mut Host, seed: u8) -> ScriptedPeer {
    dial_on_branch(node, seed, 9, [7; 32])
}

fn dial_on_branch(node: &mut Host, seed: u8, height: u32, block: [u8; 32]) -> ScriptedPeer {
    let mut params = PeerParams::default();
    params.branch_height = height;
    params.branch_id = block;
    let config = config_of(node, seed)
        .with_params(params)
        .expect("there are no credentials");
    let mut peer = accept_from(node, config, seed);
    exchange(node, &mut peer, T0);
    peer
}

#[test]
fn voter_dials_another_voter_although_learners_fill_its_four_places() {
    let mut node = node_with_addresses();
    // A node without any link would dial everybody.
    admit(&mut node, 10);
    link_as(&mut node, 10, LinkKind::Member);
    let dials = [2, 3, 4, 5, 6].map(|seed| admit(&mut node, seed).len());
    assert_eq!(dials, [1, 1, 1, 1, 0]);

    let voter = api::ProposedChange::admit(id(7), Some(api::MemberRole::Voter), "");
    assert_eq!(decide(&mut node, voter).dialled.len(), 1);
}

#[test]
fn member_is_not_dialled_while_it_has_a_link_across_branches() {
    let mut node = node_with_addresses();
    let failed = admit(&mut node, 2)[0];
    end(&mut node, failed);
    let peer = dial_across_branches(&mut node, 2);
    assert_eq!(run_timers(&mut node, at(2_000)).dialled, []);
    assert_eq!(admit(&mut node, 3).len(), 1, "other members are dialled");
    assert_eq!(end(&mut node, peer.id).dialled.len(), 1);
}

#[test]
fn link_across_branches_needs_a_slot() {
    for (slots, is_open) in [(0, false), (1, true)] {
        let mut node = founder_with(|options| options.limits.max_restricted_links = slots);
        assert_eq!(dial_across_branches(&mut node, 2).link.is_open(), is_open);
    }
}

#[test]
fn recovery_ends_backoffs_and_restricted_links_but_no_pending_dial() {
    let mut node = node_with_addresses();
    let [failed, _] = [2, 3].map(|seed| admit(&mut node, seed)[0]);
    end(&mut node, failed);
    let stranger = link_as(&mut node, 10, LinkKind::Restricted);

    let drained = recover(&mut node, &[1]);
    assert_eq!(drained.closed, [stranger.id]);
    assert_eq!(drained.dialled.len(), 1);
}

#[test]
fn backoff_and_refusal_of_a_member_are_forgotten_only_at_its_removal() {
    for (removed, dials, kind) in [(2, 1, LinkKind::Member), (10, 0, LinkKind::Restricted)] {
        let mut node = node_with_addresses();
        admit(&mut node, 10);
        let link = admit(&mut node, 2)[0];
        refuse(&mut node, link, CloseCode::UnknownMember);

        assert_eq!(remove(&mut node, removed).dialled, []);
        let mut dialled = admit(&mut node, removed);
        assert_eq!(dialled.len(), dials);
        dialled.extend(run_timers(&mut node, at(2_000)).dialled);
        assert_eq!(
            refuse(&mut node, dialled[0], CloseCode::UnknownMember),
            kind
        );
    }
}

#[test]
fn unsupported_address_of_a_member_is_forgotten_at_its_removal() {
    let mut node = node_with_addresses();
    let link = admit(&mut node, 2)[0];
    node.input(T0, Input::Unsupported(link, String::new()));
    remove(&mut node, 2);
    assert_eq!(admit(&mut node, 2).len(), 1);
}

#[test]
fn challenges_of_a_member_are_forgotten_only_at_its_removal() {
    for (removed, is_open) in [(2, true), (3, false)] {
        let mut node = sole_voter(&[2, 3]);
        let first = link_as(&mut node, 2, LinkKind::Member);
        end(&mut node, first.id);
        remove(&mut node, removed);
        admit(&mut node, removed);

        // This handshake repeats the challenge of the first.
        let mut second = accept(&mut node, 2, LinkKind::Member, None);
        exchange(&mut node, &mut second, T0);
        assert_eq!(second.link.is_open(), is_open);
    }
}

#[test]
fn source_of_a_checkpoint_keeps_its_handshake_and_its_redial_when_the_members_change() {
    let mut node = sole_voter(&[]);
    let link = fetch(&mut node);
    node.input(T0, Input::Dialled(link, ChannelBinding::None));

    admit(&mut node, 3);
    assert_eq!(end(&mut node, link).reasons(), [CloseReason::Disconnected]);
    assert_eq!(run_timers(&mut node, at(2_000)).dialled.len(), 1);
}

#[test]
fn outdated_node_asks_for_a_restricted_link() {
    let mut options = Options::default();
    options.peers = vec![(id(2), "somewhere".into())];
    let mut node = outdated_node(options);
    let link = run_timers(&mut node, at(2_000)).dialled[0];
    assert_eq!(
        refuse(&mut node, link, CloseCode::UnknownMember),
        LinkKind::Restricted
    );
}

#[test]
fn unpinned_member_that_stays_unreachable_is_reported_only_for_a_failed_handshake() {
    let mut node = node();
    node.call(T0, api::Events::new()).unwrap();
    dial(&mut node, 2);
    node.call(T0, disconnect_request(2)).unwrap();

    let link = run_timers(&mut node, at(10_000)).dialled[0];
    assert_eq!(end(&mut node, link).delivered, []);

    let link = run_timers(&mut node, at(20_000)).dialled[0];
    node.input(T0, Input::Dialled(link, ChannelBinding::None));
    assert!(matches!(
        end(&mut node, link).delivered[..],
        [api::Event::LinkDown { .. }]
    ));
}

/// Starts to fetch an unknown checkpoint from the key 2, and returns the dial.
fn fetch(node: &mut Host) -> LinkId {
    let tip = node.ledger().expect("the node has a ledger").tip();
    let fetch = api::FetchCheckpoint::new(api::Checkpoint { height: 9, ..tip });
    node.request(T0, fetch.with_source(format!("{}@somewhere", id(2))));
    node.drain(T0).dialled[0]
}

#[test]
fn end_of_a_download_keeps_other_restricted_links() {
    let mut node = sole_voter(&[]);
    fetch(&mut node);
    run_timers(&mut node, at(59_000));
    let stranger = link_as(&mut node, 10, LinkKind::Restricted);
    let drained = run_timers(&mut node, at(60_000));
    assert_eq!(drained.responses.len(), 1);
    assert!(!drained.closed.contains(&stranger.id));
}

#[test]
fn inbound_link_from_the_source_of_a_checkpoint_does_not_end_its_backoff() {
    let mut node = sole_voter(&[]);
    let link = fetch(&mut node);
    end(&mut node, link);
    for millis in [10_000, 20_000, 40_000] {
        let link = run_timers(&mut node, at(millis)).dialled[0];
        end(&mut node, link);
    }

    let inbound = link_as(&mut node, 2, LinkKind::Restricted);
    let events = end(&mut node, inbound.id).events;
    let [Event::LinkDown { retry_at, .. }] = events[..] else {
        panic!("{events:?}");
    };
    assert!(retry_at > Some(at(41_000)), "{retry_at:?}");
}

#[test]
fn only_a_voter_has_extra_places_for_voters() {
    let dials = [&[1, 7][..], &[7]].map(|voters| {
        let mut node = node_with_addresses();
        let seeds = [2, 3, 4, 5, 6, 7, 10];
        let mut pending = seeds.map(|seed| admit(&mut node, seed)).concat();
        pending.extend(recover(&mut node, voters).dialled);

        // A node without any link would dial everybody.
        let branch = node.ledger().unwrap().tip();
        dial_on_branch(
            &mut node,
            10,
            branch.height.try_into().unwrap(),
            branch.id.0,
        );
        while let Some(link) = pending.pop() {
            pending.extend(end(&mut node, link).dialled);
        }
        run_timers(&mut node, at(4_000)).dialled.len()
    });
    assert_eq!(dials, [5, 4]);
}

#[test]
fn dial_to_a_member_that_has_been_removed_starts_no_handshake() {
    let mut node = node();
    let link = dial(&mut node, 2);
    node.call(T0, api::SetMembers::new(Vec::new())).unwrap();
    node.input(T0, Input::Dialled(link, ChannelBinding::None));
    let drained = node.drain(T0);
    assert_eq!(
        drained.reasons(),
        [CloseReason::Local(CloseCode::UnknownMember)]
    );
    assert!(drained.sent.is_empty());
}

#[test]
fn dial_to_a_member_that_has_linked_meanwhile_starts_no_handshake() {
    for seed in 2..=4 {
        let mut node = node();
        let link = dial(&mut node, seed);
        assert_eq!(connect_at(&mut node, seed, seed, T0).1.closed, [link]);
        node.input(T0, Input::Dialled(link, ChannelBinding::None));
        assert!(node.drain(T0).sent.is_empty());
    }
}

#[test]
fn late_report_about_a_dial_does_not_restart_its_handshake() {
    let mut node = node();
    let link = answer_dial(&mut node, T0, 5).id;
    node.input(T0, Input::Dialled(link, ChannelBinding::None));
    assert!(node.drain(T0).sent.is_empty());
    node.input(T0, Input::Unsupported(link, String::new()));
    assert_eq!(node.drain(T0).reasons(), [CloseReason::Disconnected]);
}

#[test]
fn connect_outlasts_a_refusal_as_a_duplicate_and_times_out_after_a_minute() {
    let mut node = node();
    let mut peer = answer_dial(&mut node, T0, 5);
    peer.link
        .refuse(T0, CloseCode::AlreadyConnected, Duration::ZERO)
        .unwrap();
    assert!(exchange(&mut node, &mut peer, T0).0.responses.is_empty());
    assert!(run_timers(&mut node, at(59_999)).responses.is_empty());
    let (_, result) = run_timers(&mut node, at(60_000))
        .responses
        .pop_first()
        .unwrap();
    assert_eq!(result.unwrap_err().kind, ErrorKind::Timeout);
}

#[test]
fn timeout_of_ready_says_whether_a_member_has_been_reached() {
    let mut node = node();
    let timeout = |node: &mut Host| {
        let request = node.request(T0, api::Ready::new().with_timeout_ms(0));
        run_timers(node, T0).responses[&request]
            .clone()
            .unwrap_err()
            .message
    };
    assert!(timeout(&mut node).contains("has not reached"));
    connect(&mut node, 2);
    assert!(timeout(&mut node).contains("still synchronising"));
}

#[test]
fn member_that_has_relayed_a_forgery_is_not_dialled_during_its_penalty() {
    let mut node = node();
    let mut peer = connect(&mut node, 2);
    node.call(T0, connect_request(2)).unwrap();
    let mut forged = encoded(&author(3, 1).sign(crate::POST_TIME, "", b"x"));
    *forged.last_mut().unwrap() ^= 1;
    send(&mut node, &mut peer, &forged);
    assert_eq!(run_timers(&mut node, at(599_999)).dialled, []);
    assert_eq!(run_timers(&mut node, at(600_000)).dialled.len(), 1);
}

#[test]
fn refusal_as_an_unknown_member_makes_only_the_next_dial_a_restricted_one() {
    let mut node = sole_voter(&[2]);
    for (kind, refusal) in [
        (LinkKind::Member, CloseCode::Full),
        (LinkKind::Member, CloseCode::UnknownMember),
        (LinkKind::Restricted, CloseCode::UnknownMember),
        (LinkKind::Member, CloseCode::Full),
    ] {
        let link = dial(&mut node, 2);
        assert_eq!(refuse(&mut node, link, refusal), kind);
    }
}

#[test]
fn pinned_member_is_not_dialled_after_its_removal() {
    let mut node = node();
    let link = dial(&mut node, 2);
    node.input(T0, Input::Disconnected(link));
    node.call(T0, api::SetMembers::new(Vec::new())).unwrap();
    assert_eq!(run_timers(&mut node, at(60_000)).dialled, []);
}
