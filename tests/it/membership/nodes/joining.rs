//! All the ways in which a bot becomes a member, or fails to (rules M-51 to M-54).

use super::*;

const VOTER: InvitedRole = InvitedRole::Voter;
const ACTIVE_VOTER: Option<MemberStatus> = Some(MemberStatus::Voter);

fn join_requests(community: &mut Community, index: usize) -> Vec<api::JoinRequest> {
    let requests = community.call(index, api::ListJoinRequests::new());
    requests.expect("the bot has a ledger")
}

#[test]
fn invitation_of_second_member_works_at_once() {
    let mut community = Community::new(1);
    community.put(0, "motd", "welcome");
    let second = community.admit(&[0], MemberRole::Voter);
    let third = community.admit(&[second, 0], MemberRole::Voter);
    community.assert_connected(third, 0);
    community.wait(MINUTE, |community| community.get(third, "motd").is_some());
    assert_eq!(community.state(0).member(&id(third)).unwrap().name, "bot2");
}

#[test]
fn applicant_learns_of_admission_within_seconds() {
    // The restricted link is renewed every two minutes.
    for delay in [15 * SECOND, 119 * SECOND, 120 * SECOND, 20 * MINUTE] {
        let mut community = Community::new(3);
        let invitation = community.invite(0, VOTER);
        let applicant = community.apply(invitation);
        community.run(delay);
        assert_eq!(
            community.node(applicant).join_state(),
            Some(JoinState::Voting { number: 1 })
        );
        let proposal = community.proposal_about(1, applicant);
        community.vote(&[1], proposal, Choice::Yes);
        community.wait_for_join_state(3 * SECOND, applicant, JoinState::Member);
        community.wait_for_status(10 * SECOND, &[0, 1, 2, applicant], applicant, ACTIVE_VOTER);
    }
}

#[test]
fn applicant_gets_no_posts_or_data_before_admission() {
    let mut community = Community::new(3);
    let invitation = community.invite(0, VOTER);
    let applicant = community.apply(invitation);
    community.run(10 * SECOND);
    community.put(0, "secret", "value");
    community.net.publish(bot(0), b"secret");
    community.run(5 * MINUTE);
    assert_eq!(community.ledger(applicant).tip(), community.ledger(0).tip());
    assert!(
        community.get(applicant, "secret").is_none() && !community.has_post(applicant, "secret")
    );
}

#[test]
fn application_survives_restarts_of_applicant_and_inviter() {
    let mut community = Community::new(3);
    let invitation = community.invite(0, VOTER);
    community.net.crash(bot(0));
    let applicant = community.apply(invitation);
    community.run(10 * SECOND);
    assert_eq!(community.join_state(applicant), Some(JoinState::Connecting));
    community.restart(0);
    let proposal = community.proposal_about(1, applicant);
    community.run(10 * SECOND);
    community.restart(0);
    community.net.crash(bot(applicant));
    community.vote(&[1], proposal, Choice::Yes);

    // The quorum does not grow until the new voter's bot runs.
    community.wait_for_status(MINUTE, &[0, 1, 2], applicant, Some(MemberStatus::Candidate));
    assert_eq!(community.state(0).thresholds().voters, 3);
    community.restart(applicant);
    community.wait_for_status(15 * SECOND, &[0, 1, 2, applicant], applicant, ACTIVE_VOTER);
    assert_eq!(community.ledger(0).decisions().count(), 1);
}

#[test]
fn invitation_of_learner_is_forwarded_to_voters() {
    let mut community = Community::new(3);
    let learner = community.admit(&[0, 1], MemberRole::Learner);
    community.run(10 * SECOND);
    let invitation = community.invite(learner, VOTER);
    let applicant = community.apply(invitation);
    community.wait(5 * SECOND, |community| {
        (0..3).all(|index| join_requests(community, index).len() == 1)
    });
    community.wait_for_join_state(SECOND, applicant, JoinState::Pending);
    let request = join_requests(&mut community, 2).remove(0);
    assert_eq!(
        (request.sponsor.id, request.applicant.id),
        (id(learner), id(applicant))
    );
    assert_eq!(community.state(0).proposals().count(), 0);

    community.pass(&[2, 1], admission(applicant, request.role));
    community.wait_for_status(
        15 * SECOND,
        &[0, learner, applicant],
        applicant,
        ACTIVE_VOTER,
    );
    assert_eq!(join_requests(&mut community, 0), []);
}

#[test]
fn learner_is_promoted_and_demoted_by_vote() {
    let mut community = Community::new(3);
    let learner = community.admit(&[0, 1], MemberRole::Learner);
    community.assert_connected(learner, 2);
    community.pass(&[0, 1], admission(learner, MemberRole::Voter));
    community.wait_for_status(15 * SECOND, &[0, learner], learner, ACTIVE_VOTER);
    community.pass(&[learner, 0, 1], admission(2, MemberRole::Learner));
    community.wait_for_status(SECOND, &[2], 2, Some(MemberStatus::Learner));
    community.assert_connected(2, learner);
}

#[test]
fn bare_key_joins_without_second_vote() {
    for is_decided in [false, true] {
        let mut community = Community::new(3);
        let invitation = community.invite(2, InvitedRole::Rejoin);
        let proposal = community.propose(0, admission(3, MemberRole::Voter));
        if !is_decided {
            community.run(SECOND);
            community.apply(invitation.clone());
            community.wait_for_join_state(5 * SECOND, 3, JoinState::Voting { number: 1 });
        }
        community.vote(&[1], proposal, Choice::Yes);
        if is_decided {
            community.run(MINUTE);
            community.apply(invitation);
        }
        community.wait_for_status(15 * SECOND, &[0, 3], 3, ACTIVE_VOTER);
        assert_eq!(community.ledger(0).decisions().count(), 1);
    }
}

#[test]
fn member_that_lost_its_storage_rejoins_and_restores_quorum() {
    let mut community = Community::new(4);
    community.put(3, "own", "value");
    community.pass(&[3, 0, 1], amendment(0));
    community.net.replace_disk(bot(3), true);
    community.net.crash(bot(2));
    community.run(11 * MINUTE);
    assert!(!community.health(0).can_decide());

    let invitation = community.invite(0, InvitedRole::Rejoin);
    community.reapply(3, invitation);
    community.wait_for_join_state(5 * SECOND, 3, JoinState::Member);
    community.pass(&[3, 0, 1], amendment(1));
    community.wait(MINUTE, |community| community.get(3, "own").is_some());
    assert_eq!(community.node(0).evidence().count(), 0);
}

#[test]
fn expired_invitation_serves_member_but_not_outsider() {
    let mut community = Community::new(3);
    let invite = api::Invite::new().with_role(VOTER).with_lifetime_ms(60_000);
    let invitation = community.call(0, invite).unwrap().invitation;
    let invitation: Invitation = invitation.parse().unwrap();
    community.run(2 * MINUTE);

    let outsider = community.apply(invitation.clone());
    community.wait_for_join_state(5 * SECOND, outsider, JoinState::InvalidInvitation);
    community.run(MINUTE);
    assert!(community.node(outsider).ledger().is_none());
    assert_eq!(community.net.peers(bot(outsider)), []);
    assert_eq!(community.ledger(0).tip().height, 0);

    community.net.replace_disk(bot(2), true);
    community.reapply(2, invitation);
    community.wait_for_join_state(5 * SECOND, 2, JoinState::Member);
}

#[test]
fn invitation_admits_only_first_key_that_presents_it() {
    let mut community = Community::new(3);
    let invitation = community.invite(0, VOTER);
    let first = community.apply(invitation.clone());
    community.run(SECOND);
    let second = community.apply(invitation);
    community.wait_for_join_state(5 * SECOND, second, JoinState::InvalidInvitation);
    let subjects: Vec<_> = community
        .state(1)
        .proposals()
        .map(|open| open.change.subject())
        .collect();
    assert_eq!(subjects, [Some(id(first))]);
    assert!(community.node(second).ledger().is_none());
}

#[test]
fn rejected_applicant_is_informed_and_can_apply_again() {
    let mut community = Community::new(3);
    let invitation = community.invite(0, VOTER);
    let applicant = community.apply(invitation);
    let proposal = community.proposal_about(0, applicant);
    community.vote(&[1, 2], proposal, Choice::No);
    community.fast_forward(WEEK + DAY);
    assert_eq!(
        community.outcome(0, proposal),
        Some(ProposalOutcome::Rejected)
    );
    assert_eq!(community.join_state(applicant), Some(JoinState::Rejected));

    // The used invitation causes no second proposal.
    community.restart(applicant);
    community.run(MINUTE);
    assert_eq!(community.state(0).proposals().count(), 0);

    let invitation = community.invite(1, VOTER);
    community.reapply(applicant, invitation);
    let proposal = community.proposal_about(2, applicant);
    community.vote(&[2], proposal, Choice::Yes);
    community.wait_for_status(15 * SECOND, &[0, applicant], applicant, ACTIVE_VOTER);
}

#[test]
fn member_removed_while_offline_rejoins_by_invitation() {
    let mut community = Community::new(4);
    community.net.stop(bot(3));
    community.pass(&[0, 1, 2], community.removal(3));
    let invitation = community.invite(0, VOTER);
    community.reapply(3, invitation);
    let proposal = community.proposal_about(1, 3);
    community.run(MINUTE);
    assert_eq!(
        community.join_state(3),
        Some(JoinState::Voting { number: 2 })
    );
    assert_eq!(community.status(3, 3), None);

    // M-61: an invitation is no vote for a former member.
    community.vote(&[0, 1], proposal, Choice::Yes);
    community.wait_for_status(15 * SECOND, &[0, 3], 3, ACTIVE_VOTER);
    community.assert_connected(3, 2);
}

#[test]
fn new_member_links_with_member_that_missed_its_admission() {
    let mut community = Community::new(3);
    community.net.stop(bot(2));
    let new = community.admit(&[0, 1], MemberRole::Learner);
    community.run(MINUTE);
    community.net.stop(bot(0));
    community.net.stop(bot(1));
    community.restart(2);
    community.net.dial(bot(new), bot(2));
    community.wait_for_status(15 * SECOND, &[2], new, Some(MemberStatus::Learner));
    community.assert_connected(new, 2);
}

#[test]
fn applicant_whose_inviter_vanishes_learns_of_admission_from_another_member() {
    for is_restarted in [false, true] {
        let mut community = Community::new(4);
        let invitation = community.invite(0, VOTER);
        let applicant = community.apply(invitation);
        let proposal = community.proposal_about(1, applicant);
        community.run(10 * SECOND);
        community.net.crash(bot(0));
        if is_restarted {
            community.restart(applicant);
        }
        community.run(5 * MINUTE);
        community.vote(&[1, 2], proposal, Choice::Yes);
        community.wait_for_status(2 * MINUTE, &[1, 2, 3, applicant], applicant, ACTIVE_VOTER);
        assert_eq!(community.join_state(applicant), Some(JoinState::Member));
    }
}
