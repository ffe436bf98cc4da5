//! When a bot that is starting or outdated must not sign (M-29 and M-31 to M-33).

use super::restarts::restart_together;
use super::*;

/// Returns the leader of the first round, which proposes a block as soon as its startup ends.
fn starting_leader() -> Subject {
    let mut subject = Subject::starting(&founders(), 1);
    subject.propose(admit(STRANGER));
    subject
}

/// Opens a member link with each of `peers`, and delivers `messages` on it.
fn greet(subject: &mut Subject, peers: &[usize], messages: &[MembershipMessage]) {
    for &peer in peers {
        subject.link(peer, LinkAccess::Member);
        for message in messages {
            subject.exchange(peer, message.clone());
        }
    }
}

/// Returns the messages of a founder in `round` that has nothing to offer.
fn nothing_new(round: u32) -> Vec<MembershipMessage> {
    vec![status(founders().tip(), round), have(&[])]
}

/// Returns the whole seconds that pass until the bot signs, or `None` if a minute does not suffice.
fn seconds_until_signing(subject: &mut Subject) -> Option<u32> {
    for seconds in 0..60 {
        if !subject.signed.is_empty() {
            return Some(seconds);
        }
        subject.wait(SECOND);
    }
    None
}

/// Returns the votes that move a founder other than 0 and 1 to round 1, which key 2 leads.
fn votes_of_round_1() -> [GossipItem; 2] {
    [0, 1].map(|voter| founders().vote_item(Prevote, 1, voter, None))
}

/// One message moves a restored voter to the round that it leads, and returns what it had signed.
#[test]
fn leader_that_receives_its_forgotten_message_signs_no_proposal_at_or_before_it() {
    let chain = founders();
    let mut control = Subject::new(&chain, 2);
    control.deliver(&[chain.operation_item(3)]);
    control.deliver(&votes_of_round_1());
    assert_ne!(control.signed, []);

    for forgotten in [
        chain.proposal_item(1, Some(0), &chain.block_by(1)),
        chain.vote_item(Prevote, 1, 2, None),
    ] {
        let mut subject = Subject::new(&chain, 2);
        subject.deliver(&[chain.operation_item(3)]);

        let [first, second] = votes_of_round_1();
        subject.deliver(&[first, second, forgotten]);

        assert_eq!(subject.signed, []);
    }
}

#[test]
fn voter_that_receives_its_forgotten_precommit_is_locked() {
    let chain = founders();
    let mut subject = Subject::new(&chain, 3);
    subject.deliver(&[chain.operation_item(4)]);
    subject.deliver(&[chain.vote_item(Precommit, 0, 3, Some(&chain.block_by(1)))]);

    subject.deliver(&votes_of_round_1());
    subject.deliver(&[chain.proposal_item(1, None, &chain.block_by(2))]);

    let signed = Vec::from_iter(subject.signed.into_iter().map(GossipItem::Consensus));
    assert_eq!(signed, [chain.vote_item(Prevote, 1, 3, None)]);
}

#[test]
fn voter_counts_as_heard_only_once_it_has_supplied_everything() {
    let same_tip = status(founders().tip(), 0);
    let incomplete = MembershipMessage::Have {
        lane: GossipLane::Consensus,
        ids: Vec::new(),
        is_complete: false,
    };
    let withheld = have(&[founders().operation_item(4)]);

    for messages in [
        vec![same_tip.clone()],
        vec![same_tip.clone(), incomplete],
        vec![same_tip, withheld],
        vec![status(every_role().tip(), 0), have(&[])],
        nothing_new(1),
    ] {
        // One such voter delays the end of the startup, and it never ends if all are like that.
        let mut subject = starting_leader();
        greet(&mut subject, &[0, 2, 3], &nothing_new(0));
        greet(&mut subject, &[4], &messages);
        assert_eq!(seconds_until_signing(&mut subject), Some(5), "{messages:?}");

        let mut subject = starting_leader();
        greet(&mut subject, &[0, 2, 3, 4], &messages);
        assert_eq!(seconds_until_signing(&mut subject), None, "{messages:?}");
    }
}

#[test]
fn startup_ends_at_once_only_if_all_voters_are_in_round_0() {
    for (round, seconds) in [(0, 0), (1, 5)] {
        let mut subject = Subject::starting(&founders(), 2);
        subject.propose(admit(STRANGER));
        greet(&mut subject, &[0], &nothing_new(round));
        subject.deliver(&votes_of_round_1());

        greet(&mut subject, &[1, 3, 4], &nothing_new(round));

        assert_eq!(seconds_until_signing(&mut subject), Some(seconds));
    }
}

#[test]
fn startup_needs_a_quorum_at_both_ends_of_its_delay() {
    let mut subject = starting_leader();
    greet(&mut subject, &[0, 2, 3], &nothing_new(0));
    subject.unlink(3);
    subject.wait(MINUTE + 2 * SECOND);

    greet(&mut subject, &[3], &nothing_new(0));

    assert_eq!(seconds_until_signing(&mut subject), Some(5));
}

#[test]
fn block_or_round_prolongs_the_startup_and_a_mere_claim_does_not() {
    type News = fn(&mut Subject);
    // In each case, the bot leads the round that it ends up in.
    let cases: [(usize, News, u32); 3] = [
        (
            2,
            |subject| subject.catch_up(&Chain::with_open_proposal()),
            5,
        ),
        (2, |subject| subject.deliver(&votes_of_round_1()), 5),
        (1, |subject| subject.announce(0, every_role().tip()), 1),
    ];
    for (local, news, seconds) in cases {
        let mut subject = Subject::starting(&founders(), local);
        subject.propose(admit(STRANGER));
        greet(&mut subject, &[0, 3, 4], &nothing_new(0));
        subject.wait(4 * SECOND);

        news(&mut subject);

        assert_eq!(seconds_until_signing(&mut subject), Some(seconds));
    }
}

#[test]
fn recovery_repeats_the_startup_and_earlier_offers_do_not_count() {
    let mut subject = Subject::new(&founders(), 2);
    subject.recover(0);
    subject.propose(admit(STRANGER));
    for peer in [0, 1, 3, 4] {
        subject.announce(peer, subject.ledger().tip());
    }
    assert_eq!(seconds_until_signing(&mut subject), None);

    subject.link_members();
    assert_eq!(seconds_until_signing(&mut subject), Some(0));
}

#[test]
fn attestation_and_activation_wait_for_the_end_of_the_startup() {
    let promotion = founders().with_decision(set_role(5, MemberRole::Voter, ""));
    for (chain, local) in [(Chain::with_open_proposal(), 0), (promotion, 5)] {
        let mut subject = Subject::starting(&chain, local);
        greet(&mut subject, &[1, 2, 3, 4], &[]);
        subject.wait(PERIOD + DAY);
        assert_eq!(subject.inventory(), []);

        subject.link_members();
        assert_eq!(subject.inventory().len(), 1);
    }
}

/// M-68
#[test]
fn outdated_bot_neither_leads_its_round_nor_requests_blocks() {
    let mut rules = Rules::default();
    rules.protocol_version = 2;
    let mut subject = Subject::new(&founders(), 2);
    subject.propose(admit(STRANGER));

    subject.catch_up(&founders().with_decision(Change::Amend(rules)));

    assert_eq!(subject.signed, []);
    assert_eq!(subject.claim(3, every_role().tip()), []);
}

#[test]
fn vote_that_becomes_durable_after_its_height_is_discarded() {
    let proposal = [founders().proposal_item(0, None, &founders().block_by(1))];
    let next = Chain::with_open_proposal();
    let mut subject = Subject::new(&founders(), 0);
    subject.exchange(1, have(&proposal));
    subject.announce(2, next.tip());

    // The write of the prevote is not executed until the block has arrived.
    subject
        .machine
        .handle_message(subject.now, LinkId(1), response_with(&proposal))
        .unwrap();
    subject.exchange(2, MembershipMessage::Blocks(next.encodings().split_off(1)));

    assert_eq!(subject.signed.len(), 1);
    assert_eq!(subject.inventory(), []);
}

#[test]
fn restart_with_all_voters_linked_signs_at_once() {
    let mut community = Community::new(4, 1);
    let parent = community.ledger(0).tip();
    community.restart(1);
    community.submit(0, admission(0));
    community.reach(1, SECOND);
    assert_eq!(community.statements_of(1, parent).len(), 3);
}

#[test]
fn restart_with_a_voter_missing_signs_after_five_seconds() {
    let mut community = Community::new(4, 1);
    community.crash(3);
    community.restart(1);
    community.submit(0, admission(0));
    community.run_for(5 * SECOND);
    assert_eq!(community.last_round(1), None);
    community.reach(1, 2 * SECOND);
}

#[test]
fn restart_without_a_quorum_signs_nothing() {
    let mut community = Community::stopped(4, Rules::default(), 1);
    restart_together(&mut community, &[0, 1]);
    community.submit(0, admission(0));
    community.run_for(DAY);
    assert!(community.statements.is_empty());
    community.restart(2);
    community.reach(2, 15 * SECOND);
}

#[test]
fn restart_counts_voters_with_recent_heads_as_reachable() {
    let mut community = Community::stopped(4, Rules::default(), 1);
    community.start_all();
    community.link(0, 1);
    community.submit(0, admission(0));
    community.run_for(MINUTE);
    assert_eq!(community.last_round(1), None);
    community.set_present(1, [2]);
    community.run_for(6 * SECOND);
    assert_eq!(community.last_round(1), Some(0));
}
