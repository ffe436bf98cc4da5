//! Attacks on a community by members, former members and outsiders, and races that have the same
//! effect.

use std::collections::BTreeSet;

use interbot::UnixMillis;
use interbot::internal::protocol::membership::consensus::{ConsensusMessage, VoteKind};
use interbot::internal::protocol::membership::{
    Bootstrap, CheckpointPreview, GossipItem, InvitationOptions, MembershipEvent, SlotPriority,
    Token,
};
use interbot::membership::{BlockId, Change, Checkpoint, Choice, Departure, MemberRole};

use super::harness::{Community, MINUTE, SECOND, Simulation, admission};
use super::subject::status;

/// Makes `bot` the only voter on its own ledger.
fn recover_alone(community: &mut Community, bot: usize) {
    let voters = BTreeSet::from([community.id(bot)]);
    community.call(bot, |machine, now| {
        let preview = machine
            .prepare_recovery(voters, None)
            .expect("the request is valid");
        machine
            .confirm_checkpoint(now, preview.checkpoint)
            .expect("the request is valid");
    });
    community.run_for(10 * SECOND);
}

fn fetch(community: &mut Community, bot: usize, checkpoint: Checkpoint) {
    community
        .call(bot, |machine, now| {
            machine.fetch_checkpoint(now, checkpoint, None)
        })
        .expect("the request is valid");
}

fn fetched_preview(community: &Community, bot: usize) -> Option<&CheckpointPreview> {
    let mut events = community.bots[bot].events.iter();
    events.find_map(|event| match event {
        MembershipEvent::CheckpointFetched(preview) => Some(&**preview),
        _ => None,
    })
}

#[test]
fn outsiders_that_claim_a_longer_ledger_do_not_delay_block_sync() {
    let mut community = Community::new(4, 1);
    let outsiders: Vec<usize> = (0..8).map(|_| community.add_bot()).collect();
    for &outsider in &outsiders {
        community.take_over(outsider);
    }
    // Bot 3 is needed for the quorum, and learns of every block by block sync.
    community.crash(0);
    community.filter = Some(Box::new(|_, to, item| {
        let is_precommit = matches!(item, GossipItem::Consensus(ConsensusMessage::Vote(vote))
            if vote.kind == VoteKind::Precommit);
        to != 3 || !is_precommit
    }));
    for number in 0..3 {
        community.submit(1, admission(number));
    }
    let (key, cutoff) = (community.id(0), UnixMillis(0));
    community.submit(1, Change::Remove { key, cutoff });
    let tip = Checkpoint {
        height: u64::MAX,
        id: BlockId([1; 32]),
    };
    let claim = status(tip, 0);
    for &outsider in &outsiders {
        community.send(outsider, 3, &claim);
    }
    for &outsider in outsiders.iter().cycle().take(10) {
        community.run_for(SECOND);
        community.unlink(outsider, 3);
        community.link(outsider, 3);
        community.send(outsider, 3, &claim);
    }
    assert_eq!(community.state(3).proposals().count(), 4);
}

#[test]
fn voter_that_has_left_supplies_the_block_of_its_departure() {
    let mut community = Community::new(2, 1);
    let departure = Departure::Exit;
    community.filter = Some(Box::new(|from, _, item| {
        let is_precommit = matches!(item, GossipItem::Consensus(ConsensusMessage::Vote(vote))
            if vote.kind == VoteKind::Precommit);
        from != 0 || !is_precommit
    }));
    community
        .call(0, |machine, now| machine.leave(now, departure))
        .expect("the request is valid");
    // Bot 0 commits first only because its peer announces a later round (M-28.4).
    community.run_for(10 * SECOND);
    let status = status(community.ledger(1).tip(), 1);
    community.send(1, 0, &status);
    community.run_until(MINUTE, |community| community.height(0) == 1);
    community.unlink(0, 1);
    community.run_for(SECOND / 2);
    assert_eq!((community.height(0), community.height(1)), (1, 0));

    let outsider = community.add_bot();
    let priority = |bot| {
        let wall = community.now(0).wall;
        community
            .machine(0)
            .slot_priority(wall, community.id(bot), &[])
    };
    assert_eq!(priority(1), Some(SlotPriority::Expected));
    assert_eq!(priority(outsider), None);
    community.link(1, 0);
    community.run_for(SECOND);
    assert_eq!(community.state(1).voters(), [community.id(1)]);
}

#[test]
fn preview_of_checkpoint_with_a_candidate_lists_it_as_voter() {
    let mut community = Community::new(4, 1);
    let accomplice = community.add_bot();
    let set_role = |role| Change::SetRole {
        key: community.id(accomplice),
        role,
        name: String::new(),
    };
    let (admit, promote) = (set_role(MemberRole::Learner), set_role(MemberRole::Voter));
    let proposal = community.propose(0, admit);
    community.run_for(SECOND);
    community.vote(1, proposal, Choice::Yes);
    community.vote(2, proposal, Choice::Yes);
    community.run_for(SECOND);

    // The accomplice takes up its vote only after the other owners have followed the checkpoint.
    recover_alone(&mut community, 0);
    community.propose(0, promote);
    community.run_for(SECOND);
    let checkpoint = community.ledger(0).tip();
    fetch(&mut community, 1, checkpoint);
    community.run_for(SECOND);

    let preview = fetched_preview(&community, 1).expect("the request is valid");
    assert!(preview.admitted.is_empty());
    assert!(preview.voters.contains(&community.id(accomplice)));
}

#[test]
fn fetch_that_is_repeated_during_the_download_completes() {
    let mut community = Community::new(2, 1);
    recover_alone(&mut community, 0);
    for number in 0..50 {
        community.propose(0, admission(number));
    }
    community.run_for(SECOND);
    let checkpoint = community.ledger(0).tip();
    fetch(&mut community, 1, checkpoint);
    // The first of two responses has arrived, and the second has been requested.
    community.run_for(SECOND / 20);
    assert_eq!(fetched_preview(&community, 1), None);
    fetch(&mut community, 1, checkpoint);
    community.run_for(SECOND);
    assert!(fetched_preview(&community, 1).is_some());
}

#[test]
fn redeemed_invitation_does_not_overturn_the_owners_no() {
    let mut community = Community::new(4, 1);
    let applicant = community.add_bot();
    let invitation = community.call(0, |machine, now| {
        let mut options = InvitationOptions::new("inviter");
        options.role = Some(MemberRole::Voter);
        machine.invite(now, Token::from_bytes([1; 16]), &options)
    });
    let change = Change::SetRole {
        key: community.id(applicant),
        role: MemberRole::Voter,
        name: String::new(),
    };
    let proposal = community.propose(1, change);
    community.run_for(SECOND);
    community.vote(0, proposal, Choice::No);

    community.bots[applicant].bootstrap = Bootstrap::Invitation {
        invitation: Box::new(invitation.expect("the request is valid")),
        name: String::new(),
        reason: String::new(),
    };
    community.start(applicant);
    community.run_for(10 * SECOND);
    assert_eq!(community.ledger(applicant).tip(), community.ledger(0).tip());
    let votes = &community
        .state(0)
        .proposal(proposal.number)
        .expect("the request is valid")
        .votes;
    assert_eq!(votes[&community.id(0)].choice, Choice::No);
}
