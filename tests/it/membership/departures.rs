//! A departing voter commits last (M-28.4), whatever its peers do.

use interbot::internal::protocol::membership::consensus::{ConsensusMessage, VoteKind};
use interbot_testkit::network::LinkConfig;

use super::*;

const LEAVER: usize = 0;

fn leave(community: &mut Community, bot: usize) {
    community
        .call(bot, |machine, now| machine.leave(now, Departure::Exit))
        .expect("the request is valid");
}

fn has_left(community: &Community, bot: usize) -> bool {
    community.state(bot).member(&community.id(bot)).is_none()
}

/// Crashes each of `leavers` at the instant at which it commits its departure.
#[track_caller]
fn switch_off_when_gone(community: &mut Community, leavers: &[usize]) {
    let next = |community: &Community| {
        let mut leavers = leavers.iter().copied();
        leavers.find(|&bot| community.net.is_up(bot) && has_left(community, bot))
    };
    for _ in leavers {
        community.run_until(MINUTE, |community| next(community).is_some());
        community.crash(next(community).expect("the departure is committed"));
    }
}

/// Returns a community in which only the leaver has decided its departure.
fn with_decided_departure(voters: usize) -> Community {
    let mut community = Community::new(voters, 1);
    community.filter = Some(Box::new(|_, to, item| {
        let is_precommit = matches!(item, GossipItem::Consensus(ConsensusMessage::Vote(vote))
            if vote.kind == VoteKind::Precommit);
        !is_precommit || to == LEAVER
    }));
    leave(&mut community, LEAVER);
    community.run_for(10 * SECOND);
    community.filter = None;
    community
}

/// Sends the leaver a STATUS in the name of `from`.
fn announce(community: &mut Community, from: usize, tip: Checkpoint, round: u32) {
    community.send(from, LEAVER, &status(tip, round));
}

/// Replaces the link between the leaver and `bot`, which then fetches the precommits that it lacks.
fn relink(community: &mut Community, bot: usize) {
    community.unlink(LEAVER, bot);
    community.run_for(SECOND / 2);
    community.link(LEAVER, bot);
}

/// Returns the block in which the leaver departs from four voters, as another run has decided it.
fn block_of_departure() -> CommittedBlock {
    let mut community = Community::new(4, 1);
    leave(&mut community, LEAVER);
    community.reach(1, MINUTE);
    let mut blocks = community.ledger(1).blocks_after(0);
    blocks.next().expect("the height is reached").clone()
}

/// Lets the scripted bot `from` supply `committed` to the leaver alone.
fn supply(community: &mut Community, from: usize, committed: &CommittedBlock) {
    let id = committed.block.id();
    announce(community, from, Checkpoint { height: 1, id }, 0);
    community.run_for(SECOND / 10);
    let blocks = MembershipMessage::Blocks(vec![committed.encoded().into()]);
    community.send(from, LEAVER, &blocks);
    community.run_for(SECOND / 10);
}

#[test]
fn leaver_confirms_without_delay_once_the_remaining_voters_have_the_block() {
    let mut community = Community::new(4, 1);
    leave(&mut community, LEAVER);
    community.reach(1, SECOND);
}

#[test]
fn leaver_whose_peer_vanishes_confirms_nothing_until_it_returns() {
    for has_crashed_too in [false, true] {
        let mut community = with_decided_departure(2);
        // The grace period that this starts must end with the link.
        let tip = community.ledger(1).tip();
        announce(&mut community, 1, tip, 1);
        community.run_for(SECOND);
        community.unlink(LEAVER, 1);
        community.crash(1);
        community.run_for(60 * MINUTE);
        assert!(!has_left(&community, LEAVER));

        if has_crashed_too {
            community.restart(LEAVER);
        }
        community.restart(1);
        switch_off_when_gone(&mut community, &[LEAVER]);
        assert_eq!(community.state(1).voters(), [community.id(1)]);
    }
}

#[test]
fn quorum_that_leaves_in_one_block_waits_for_the_voter_that_stays() {
    // Bot 1 would lead the first round, so the second one has all three departures.
    let leavers = [LEAVER, 2, 3];
    let mut community = Community::new(4, 1);
    community.crash(1);
    for bot in leavers {
        leave(&mut community, bot);
    }
    community.run_for(MINUTE);

    // A fellow leaver may have entered the next round before it has decided.
    let tip = community.ledger(2).tip();
    announce(&mut community, 2, tip, 2);
    community.run_for(MINUTE);
    assert_eq!(leavers.map(|bot| community.height(bot)), [0; 3]);

    community.restart(1);
    switch_off_when_gone(&mut community, &leavers);
    assert_eq!(community.state(1).voters(), [community.id(1)]);
    assert_eq!(community.height(1), 1);
}

#[test]
fn member_that_lies_about_its_round_or_supplies_only_the_leaver_strands_no_voter() {
    for supplies_block in [false, true] {
        let mut community = with_decided_departure(4);
        community.take_over(3);
        community.link_config = LinkConfig::new(SECOND / 5);
        relink(&mut community, 1);

        if supplies_block {
            supply(&mut community, 3, &block_of_departure());
        } else {
            let tip = community.ledger(LEAVER).tip();
            announce(&mut community, 3, tip, u32::MAX);
        }

        switch_off_when_gone(&mut community, &[LEAVER]);
        assert_eq!([community.height(1), community.height(2)], [1, 1]);
        let is_request = |it: &MembershipMessage| matches!(it, MembershipMessage::GetBlocks { .. });
        assert_eq!(
            community.count_received(3, is_request),
            usize::from(supplies_block)
        );
    }
}

#[test]
fn leaver_finishes_if_its_link_is_lost_between_the_announcement_and_the_block() {
    let mut community = with_decided_departure(2);
    relink(&mut community, 1);
    community.run_until(MINUTE, |community| community.height(1) == 1);
    community.run_for(community.link_config.latency * 3 / 2);
    community.crash(1);
    switch_off_when_gone(&mut community, &[LEAVER]);
}

#[test]
fn startup_does_not_end_while_a_supplied_block_is_held_back() {
    let mut community = Community::new(4, 1);
    community.take_over(3);
    community.restart(LEAVER);
    community.run_for(4 * SECOND);
    supply(&mut community, 3, &block_of_departure());
    community.run_for(2 * SECOND);

    let health = community.call(LEAVER, |machine, now| {
        machine.health(now.instant, &[].into())
    });
    assert_eq!(
        health.map(|it| it.next_step),
        Some(NextStep::WaitForStartup)
    );
}

#[test]
fn round_of_a_stranger_does_not_hurry_a_departure() {
    let mut community = with_decided_departure(2);
    let stranger = community.add_bot();
    community.take_over(stranger);
    let tip = community.ledger(LEAVER).tip();
    announce(&mut community, stranger, tip, u32::MAX);
    community.run_for(MINUTE);
    assert!(!has_left(&community, LEAVER));
}

#[test]
fn block_of_a_departure_needs_a_valid_certificate() {
    let mut community = Community::new(4, 1);
    community.take_over(3);
    let mut forged = block_of_departure();
    forged.certificate.as_mut().expect("it is certified").round += 1;
    supply(&mut community, 3, &forged);
    community.run_for(MINUTE);

    let violation = MembershipViolation::from(InvalidBlock::InvalidCertificate);
    assert_eq!(community.violations, [(3, LEAVER, violation)]);
    assert!(!has_left(&community, LEAVER));
}

#[test]
fn conflicting_precommits_do_not_stall_a_departure() {
    for [attacker, ann, bob] in [[1, 2, 3], [2, 3, 1], [3, 1, 2]] {
        let mut community = Community::new(4, 1);
        community.take_over(attacker);
        let state = community.state(LEAVER).clone();

        // Bob's precommit is lost, so only the attacker's can complete a certificate.
        let lost = state.voter_index(&community.id(bob));
        community.filter = Some(Box::new(move |_, _, item| {
            !matches!(item, GossipItem::Consensus(ConsensusMessage::Vote(vote))
                if vote.kind == VoteKind::Precommit && vote.block.is_some()
                    && Some(vote.signer) == lost)
        }));
        leave(&mut community, LEAVER);
        let precommit = |community: &Community| {
            let mut signed = community.statements_of(LEAVER, state.tip()).into_iter();
            signed.find(|it| it.step == VoteKind::Precommit.into() && it.block.is_some())
        };
        community.run_until(MINUTE, |community| precommit(community).is_some());
        community.crash(bob);

        let decisive = precommit(&community).expect("the leaver has precommitted");
        for (to, block) in [(ann, None), (LEAVER, decisive.block)] {
            let kind = VoteKind::Precommit;
            let vote = community.sign_vote(attacker, &state, kind, decisive.round, block);
            community.offer(attacker, to, [vote_item(vote)]);
        }
        community.run_for(MINUTE);
        assert_eq!([community.height(LEAVER), community.height(ann)], [1, 1]);
    }
}

#[test]
fn confirmed_departure_survives_a_crash_of_both_voters() {
    let mut community = with_decided_departure(2);
    community.net.disk_latency = Some(SECOND);
    relink(&mut community, 1);
    switch_off_when_gone(&mut community, &[LEAVER]);
    community.restart(1);
    assert_eq!(community.state(1).voters(), [community.id(1)]);
}

#[test]
fn leaver_waits_for_a_voter_that_crashes_while_it_writes_the_block() {
    let mut community = with_decided_departure(2);
    community.net.disk_latency = Some(SECOND);
    relink(&mut community, 1);
    community.run_until(MINUTE, |community| community.height(1) == 1);
    community.run_for(SECOND / 2);
    community.crash(1);
    community.run_for(MINUTE);
    assert!(!has_left(&community, LEAVER));

    community.restart(1);
    switch_off_when_gone(&mut community, &[LEAVER]);
    assert_eq!(community.state(1).voters(), [community.id(1)]);
}

#[test]
fn leaver_waits_three_seconds_for_lagging_voters_if_a_learner_supplies_its_block() {
    let mut chain = every_role();
    let mut subject = Subject::new(&chain, 0);
    let before = chain.tip();
    chain.leave(0, Departure::Exit);
    chain.commit();
    let block = chain.encodings().pop().unwrap();
    subject.announce(LEARNER, chain.tip());
    subject.exchange(LEARNER, MembershipMessage::Blocks(vec![block]));

    subject.wait(2 * SECOND);
    assert_eq!(subject.tip(), Some(before));
    subject.wait(SECOND);
    assert_eq!(subject.tip(), Some(chain.tip()));
}
