//! The slots and limits of inbound restricted links (L-18, M-57).

use super::*;

fn open_restricted(node: &mut Host, seed: u8) -> Vec<(BotId, CloseCode)> {
    open(node, seed, LinkKind::Restricted, None)
}

#[test]
fn restricted_links_of_voters_and_outsiders_leave_room_for_an_applicant() {
    let mut node = linked_founder();
    for seed in [2, 3, 10] {
        assert_eq!(open(&mut node, seed, LinkKind::Restricted, None), []);
    }
    assert_eq!(
        open(&mut node, 11, LinkKind::Restricted, None),
        [(id(11), CloseCode::Full)]
    );
    let invitation = invite(&mut node);
    assert_eq!(
        open(&mut node, 12, LinkKind::Restricted, Some(&invitation)),
        []
    );
}

#[test]
fn one_invitation_with_many_keys_occupies_one_slot() {
    let mut node = linked_founder();
    let [honest, abused] = [(); 2].map(|()| invite(&mut node));
    assert_eq!(open(&mut node, 10, LinkKind::Restricted, Some(&honest)), []);
    assert_eq!(open(&mut node, 20, LinkKind::Restricted, Some(&abused)), []);
    for seed in 21..30 {
        let closed = open(&mut node, seed, LinkKind::Restricted, Some(&abused));
        assert_eq!(closed, [(id(seed - 1), CloseCode::Replaced)]);
    }
}

#[test]
fn handshake_of_an_applicant_survives_a_hundred_later_ones() {
    let mut node = linked_founder();
    let invitation = invite(&mut node);
    for seed in 10..=110 {
        let mut peer = accept(
            &mut node,
            seed,
            LinkKind::Restricted,
            (seed == 10).then_some(&invitation),
        );
        node.receive(T0, peer.id, &peer.link.take_output());
        assert_eq!(node.drain(T0).closed, []);
    }
}

#[test]
fn node_without_slots_refuses_even_a_voter() {
    let mut node = founder_with(|options| options.limits.max_restricted_links = 0);
    assert_eq!(
        open_restricted(&mut node, 2),
        [(id(2), CloseCode::UnknownMember)]
    );
}

#[test]
fn key_has_one_restricted_link_besides_its_member_link() {
    let mut node = linked_founder();
    assert_eq!(open_restricted(&mut node, 2), []);
    assert_eq!(
        open_restricted(&mut node, 2),
        [(id(2), CloseCode::Replaced)]
    );
}

#[test]
fn slot_passes_to_a_higher_priority_at_once_and_to_an_equal_one_after_15_seconds() {
    let [learner, stranger, other_stranger] = [2, 10, 11];
    for (holder, newcomer, millis, code) in [
        (stranger, learner, 0, CloseCode::LowerPriority),
        (stranger, other_stranger, 14_999, CloseCode::Full),
        (stranger, other_stranger, 15_000, CloseCode::LowerPriority),
        (learner, stranger, 15_000, CloseCode::Full),
    ] {
        let mut node = sole_voter(&[learner]);
        assert_eq!(open_restricted(&mut node, holder), []);
        node.input(at(millis), Input::Flush);
        let loser = if code == CloseCode::Full {
            newcomer
        } else {
            holder
        };
        assert_eq!(open_restricted(&mut node, newcomer), [(id(loser), code)]);
    }
}

#[test]
fn lingering_link_of_a_removed_member_takes_no_slot() {
    let mut node = sole_voter(&[2]);
    link_as(&mut node, 2, LinkKind::Member);
    remove(&mut node, 2);
    assert_eq!(open_restricted(&mut node, 10), []);
}

#[test]
fn unknown_message_or_post_closes_a_restricted_link() {
    let post = encoded(&author(2, 1).sign(crate::POST_TIME, "", b"x"));
    for message in [UNKNOWN_MESSAGE, &post] {
        let mut node = founder();
        let mut peer = link_as(&mut node, 2, LinkKind::Restricted);
        assert_eq!(
            send(&mut node, &mut peer, message).reasons(),
            [PeerError::BadMessage.into()]
        );
    }
}

#[test]
fn restricted_link_receives_at_most_64_kib() {
    let mut node = founder();
    let peer = link_as(&mut node, 10, LinkKind::Restricted);
    node.receive(T0, peer.id, &vec![0; 64 * 1024 + 1]);
    assert_eq!(
        node.drain(T0).reasons(),
        [PeerError::RateLimitExceeded.into()]
    );
}

#[test]
fn restricted_link_sends_about_one_mebibyte() {
    let seeds: Vec<u8> = (2..12).collect();
    let mut node = sole_voter(&seeds);
    let mut peer = link_as(&mut node, 2, LinkKind::Restricted);
    let anchor = node.ledger().unwrap().tip();
    let request = bytes_of(|out| MembershipMessage::GetBlocks { from: 0, anchor }.encode(out));
    let reason = (0..600).find_map(|_| send(&mut node, &mut peer, &request).reasons().pop());
    assert_eq!(reason, Some(CloseReason::Local(CloseCode::Full)));
    assert!((1 << 20..1_100_000).contains(&node.stats().sent_bytes));
}

#[test]
fn lingering_link_of_a_removed_member_carries_no_posts_or_data() {
    let mut node = sole_voter(&[2, 3]);
    let mut peer = link_as(&mut node, 2, LinkKind::Member);
    remove(&mut node, 2);
    node.request(T0, publish_request(b"1"));
    node.request(T0, api::Put::new("facts", "tea", Json::NULL));
    let post = author(2, 1).sign(crate::POST_TIME, "", b"x");
    assert_eq!(send(&mut node, &mut peer, post.message()).sent.len(), 0);
    assert_eq!(run_timers(&mut node, at(2_000)).sent.len(), 0);
    assert_eq!(
        run_timers(&mut node, at(5_000)).reasons(),
        [CloseReason::Local(CloseCode::Timeout)]
    );
}

/// Returns a node with the learners 2 and 3, whose community has moved to the next version.
pub(super) fn outdated_node(restart_options: Options) -> Host {
    let mut options = Options::default();
    options.start = create();
    options.simulate_next_version = true;
    let mut node = Host::open(options, 1, 9, []).expect("the options are valid");
    let mut rules = api::Rules::default();
    rules.protocol_version += 1;
    let admit = |seed| api::ProposedChange::admit(id(seed), None, "");
    let changes = [admit(2), admit(3), api::ProposedChange::amend(rules)];
    let items = changes
        .map(|change| decide(&mut node, change).written)
        .concat();
    Host::open(restart_options, 1, 9, items).expect("the storage is intact")
}

#[test]
pub(super) fn outdated_node_keeps_only_the_newest_link_of_a_member_and_only_for_five_seconds() {
    let mut node = outdated_node(Options::default());
    assert_eq!(open_restricted(&mut node, 2), []);
    for seed in [2, 3] {
        assert_eq!(open(&mut node, seed, LinkKind::Member, None), []);
    }

    let config = config_of(&node, 2);
    let mut newest = accept_from(&mut node, config, 99);
    assert_eq!(
        exchange(&mut node, &mut newest, T0).0.reasons(),
        [CloseReason::Local(CloseCode::Replaced)]
    );
    assert_eq!(
        run_timers(&mut node, at(5_000)).reasons(),
        [CloseReason::Local(CloseCode::Version); 2]
    );
}

#[test]
fn outdated_node_resumes_a_link_that_was_over_its_rate_limit() {
    let mut options = Options::default();
    options.limits.link_message_rate = Rate::new(100, 100);
    let mut node = outdated_node(options);
    let mut peer = link_as(&mut node, 2, LinkKind::Restricted);
    let anchor = node.ledger().unwrap().tip();
    let request = bytes_of(|out| MembershipMessage::GetBlocks { from: 0, anchor }.encode(out));
    send(&mut node, &mut peer, &request);
    assert_eq!(send(&mut node, &mut peer, &request).paused, [peer.id]);
    assert_eq!(run_timers(&mut node, at(2_000)).resumed, [peer.id]);
}
