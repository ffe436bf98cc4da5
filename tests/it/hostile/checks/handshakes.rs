//! Dials and handshakes during which something changes.

use super::*;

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
fn removal_ends_a_handshake_at_once_and_an_open_link_after_five_seconds() {
    let mut node = sole_voter(&[2, 3]);
    let link = dial(&mut node, 2);
    node.input(T0, Input::Dialled(link, ChannelBinding::None));
    assert_eq!(remove(&mut node, 2).closed, [link]);

    let peer = link_as(&mut node, 3, LinkKind::Member);
    assert_eq!(remove(&mut node, 3).closed, []);
    assert_eq!(run_timers(&mut node, at(4_999)).closed, []);
    assert_eq!(run_timers(&mut node, at(5_000)).closed, [peer.id]);
}

#[test]
fn removal_from_a_fixed_list_closes_the_link_at_once() {
    let mut node = node();
    let [removed, _] = [2, 3].map(|seed| connect(&mut node, seed));
    node.request(T0, api::SetMembers::new(vec![id(3).into()]));
    assert_eq!(node.drain(T0).closed, [removed.id]);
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
fn bytes_do_not_postpone_the_verdict_on_a_second_process() {
    let mut node = linked_founder();
    // The invitation only makes the credentials differ from those of the first link.
    let invitation = invite(&mut node);
    let mut second = accept(&mut node, 2, LinkKind::Member, Some(&invitation));
    assert_eq!(exchange(&mut node, &mut second, T0).0.closed, []);
    node.receive(at(1_000), second.id, &[]);
    assert_eq!(run_timers(&mut node, at(1_999)).closed, []);
    assert_eq!(run_timers(&mut node, at(2_000)).closed, [second.id]);
}

#[test]
fn only_a_member_can_report_a_second_process() {
    for (seed, is_believed) in [(2, true), (10, false)] {
        let mut node = founder();
        let mut peer = link_as(&mut node, seed, LinkKind::Restricted);
        peer.link
            .close(T0, CloseCode::SecondProcess, Duration::ZERO);
        exchange(&mut node, &mut peer, T0);
        let Ok(api::Response::GetStatus(status)) = node.call(T0, api::GetStatus::new()) else {
            panic!("the node has a status");
        };
        assert_eq!(status.duplicate_seen_ms.is_some(), is_believed);
    }
}

#[test]
fn lack_of_a_common_version_causes_one_warning_per_run() {
    let mut node = node();
    node.call(T0, api::Events::new()).unwrap();
    // A CONNECT for the versions 2 to 3, with its tag in this community.
    let tag = interbot_testkit::vectors::unhex("5175540829da52f461d65caec72adf1f");
    let connect = [&[0, 0, 0, 87, 1, 2, 3, 0, 2, 1, 2][..], &[9; 64], &tag].concat();
    for warnings in [1, 0] {
        let link = node.accept(T0);
        node.receive(T0, link, &connect);
        assert_eq!(node.drain(T0).delivered.len(), warnings);
    }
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
fn inbound_link_ends_a_begun_handshake_unless_that_would_win_the_tie_break() {
    let seeds: Vec<u8> = (2..10).collect();
    for would_win in [false, true] {
        let seed = *seeds
            .iter()
            .find(|seed| (id(1) < id(**seed)) == would_win)
            .unwrap();
        let mut node = Host::start(fixed_members(&seeds), 1, 9);
        let link = dial(&mut node, seed);
        node.input(T0, Input::Dialled(link, ChannelBinding::None));
        assert_eq!(
            connect_at(&mut node, seed, seed, T0).1.closed.is_empty(),
            would_win
        );
    }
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
fn restricted_link_does_not_wait_for_the_probe_of_a_member_link() {
    let mut node = linked_founder();
    let invitation = invite(&mut node);
    let mut peer = accept(&mut node, 2, LinkKind::Restricted, Some(&invitation));
    assert!(has_opened(&exchange(&mut node, &mut peer, T0).1));
}

#[test]
fn refusal_as_an_unknown_member_makes_only_the_next_dial_a_restricted_one() {
    let mut node = sole_voter(&[2]);
    let community = node.ledger().unwrap().genesis().community();
    let config = Arc::new(LinkConfig::new(&identity(2), community));
    for (kind, refusal) in [
        (LinkKind::Member, CloseCode::Full),
        (LinkKind::Member, CloseCode::UnknownMember),
        (LinkKind::Restricted, CloseCode::UnknownMember),
        (LinkKind::Member, CloseCode::Full),
    ] {
        let link = Link::accept(config.clone(), T0, [5; 32], ChannelBinding::None).into();
        let mut peer = ScriptedPeer {
            link,
            id: dial(&mut node, 2),
        };
        node.input(T0, Input::Dialled(peer.id, ChannelBinding::None));
        exchange(&mut node, &mut peer, T0);
        assert_eq!(peer.link.peer().unwrap().kind, kind);

        peer.link.refuse(T0, refusal, Duration::ZERO).unwrap();
        exchange(&mut node, &mut peer, T0);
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

#[test]
fn open_links_are_probed_only_if_an_address_is_withdrawn() {
    for (addresses, is_probed) in [(["old", "new"], false), (["new", "newer"], true)] {
        let mut node = node_with(|options| options.addresses = vec!["old".into()]);
        let silent = connect(&mut node, 2);
        node.call(T0, api::SetAddresses::new(addresses.map(Into::into).into()))
            .unwrap();
        let has_closed =
            (1..=11).any(|secs| run_timers(&mut node, at(secs * 1_000)).closed == [silent.id]);
        assert_eq!(has_closed, is_probed);
    }
}
