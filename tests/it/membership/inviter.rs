//! The inviter's side of joining (M-51 to M-53, M-57 and M-61).

use super::*;
use JoinStatus::{InvalidInvitation, Pending, Rejected};

/// Tries to make an invitation for seven days, and returns `true` on success.
fn invite(subject: &mut Subject, token_number: u16) -> bool {
    let options = InvitationOptions::new("a:1");
    let result = subject
        .machine
        .invite(subject.now, token(token_number), &options);
    subject.drain();
    result.is_ok()
}

/// Returns a member of `every_role` that has made the invitation with token 1.
fn inviter(local: usize) -> Subject {
    let mut subject = Subject::new(&every_role(), local);
    assert!(invite(&mut subject, 1));
    subject
}

/// Presents a token on a new link, and returns the inviter's report.
fn apply(subject: &mut Subject, applicant: usize, token_number: u16) -> JoinStatus {
    subject.link(applicant, LinkAccess::Restricted);
    match subject.exchange(applicant, join(token_number))[..] {
        [MembershipMessage::JoinStatus(status), ..] => status,
        ref other => panic!("unexpected {other:?}"),
    }
}

fn may_read(subject: &mut Subject, peer: usize) -> bool {
    let anchor = founders().tip();
    let request = MembershipMessage::GetBlocks { from: 0, anchor };
    let mut messages = subject.exchange(peer, request).into_iter();
    messages.any(|it| matches!(it, MembershipMessage::Blocks(blocks) if !blocks.is_empty()))
}

#[test]
fn invitation_and_its_use_each_survive_a_crash() {
    for local in [0, LEARNER] {
        let mut subject = inviter(local);
        for (applicant, status) in [(10, Pending), (11, InvalidInvitation), (10, Pending)] {
            subject.restart();
            assert_eq!(apply(&mut subject, applicant, 1), status, "inviter {local}");
        }
    }
}

#[test]
fn invitation_works_until_it_expires() {
    for (elapsed, status) in [(7 * DAY - SECOND, Pending), (7 * DAY, InvalidInvitation)] {
        let mut subject = inviter(0);
        subject.now.wall = wall_after(elapsed);
        assert_eq!(apply(&mut subject, STRANGER, 1), status);
    }
}

#[test]
fn member_does_not_use_up_an_invitation() {
    let mut subject = inviter(0);
    assert_eq!(apply(&mut subject, READER, 1), JoinStatus::Member);
    assert_eq!(apply(&mut subject, STRANGER, 1), Pending);
}

#[test]
fn at_most_256_invitations_are_remembered_and_those_that_are_over_make_room() {
    let mut subject = inviter(LEARNER);
    let mut numbers = 2..600;
    let mut fill = |subject: &mut Subject| {
        numbers
            .by_ref()
            .take_while(|number| invite(subject, *number))
            .count()
    };
    assert_eq!(fill(&mut subject), 255);

    // A key holds only the invitation that it has redeemed last.
    for (applicant, number) in [(10, 1), (10, 2), (11, 3)] {
        apply(&mut subject, applicant, number);
    }
    assert_eq!(fill(&mut subject), 1);

    subject.catch_up(&every_role().with_decision(admit(11)));
    assert_eq!(fill(&mut subject), 1);

    // The unused invitations expire before the request of key 10.
    subject.now.wall = wall_after(8 * DAY);
    assert_eq!(fill(&mut subject), 255);
    subject.now.wall = wall_after(2 * PERIOD);
    assert_eq!(fill(&mut subject), 1);
}

#[test]
fn invitation_needs_a_member_a_quorum_and_a_free_seat() {
    assert!(!invite(&mut Subject::new(&every_role(), FORMER_MEMBER), 1));
    assert!(!invite(&mut Subject::starting(&founders(), 0), 1));

    let mut subject = Subject::new(&Chain::new(MAX_VOTERS, Rules::default()), 0);
    let mut options = InvitationOptions::new("a:1");
    options.role = Some(MemberRole::Voter);
    assert!(
        subject
            .machine
            .invite(subject.now, token(1), &options)
            .is_err()
    );
    assert!(invite(&mut subject, 1));
}

#[test]
fn learner_forwards_four_requests_at_a_time_and_a_reader_none() {
    for (local, forwarded) in [(LEARNER, 4), (READER, 0)] {
        let mut subject = Subject::new(&every_role(), local);
        for number in 10..16 {
            invite(&mut subject, number);
            apply(&mut subject, number.into(), number);
        }
        assert_eq!(subject.inventory().len(), forwarded);
    }
}

#[test]
fn request_that_no_voter_proposes_lapses_after_two_periods() {
    let mut subject = inviter(LEARNER);
    apply(&mut subject, STRANGER, 1);

    for (elapsed, status, listed) in [(2 * PERIOD - SECOND, Pending, 1), (2 * PERIOD, Rejected, 0)]
    {
        subject.now.wall = wall_after(elapsed);
        assert_eq!(apply(&mut subject, STRANGER, 1), status);
        assert_eq!(
            subject.machine.join_requests(subject.now.wall).count(),
            listed
        );
    }
}

#[test]
fn invitation_leads_to_one_vote_and_opens_the_ledger_until_that_is_lost() {
    let proposed = every_role().with_proposal(0, admit(STRANGER));
    for (local, applicant, chain) in [
        (0, STRANGER, &proposed),
        (LEARNER, STRANGER, &proposed),
        (0, NOMINEE, &every_role()),
    ] {
        let mut subject = inviter(local);
        apply(&mut subject, applicant, 1);
        assert!(may_read(&mut subject, applicant));

        subject.catch_up(&chain.clone().with_period_over());
        subject.restart();

        assert_eq!(apply(&mut subject, applicant, 1), Rejected);
        assert_eq!(subject.inventory(), []);
        assert!(!may_read(&mut subject, applicant));
    }
}

/// M-47
#[test]
fn nominee_without_an_invitation_cannot_read_the_ledger() {
    let mut subject = inviter(0);
    assert_eq!(apply(&mut subject, NOMINEE, 2), JoinStatus::Voting(5));
    assert!(!may_read(&mut subject, NOMINEE));
}

/// M-61
#[test]
fn invitation_is_no_vote_after_a_sanction_or_for_a_former_member() {
    let restriction = Change::Restrict {
        key: key(LEARNER),
        cutoff: START,
    };
    let demotion = set_role(4, MemberRole::Learner, "");
    for (decision, applicant, votes) in [
        (admit(20), STRANGER, 1),
        (admit(20), FORMER_MEMBER, 0),
        (remove(LEARNER, 0), STRANGER, 0),
        (restriction, STRANGER, 0),
        (demotion, STRANGER, 0),
    ] {
        let decided = every_role().with_decision(decision.clone());
        let mut subject = inviter(0);
        subject.catch_up(&decided.with_proposal(1, admit(applicant)));

        apply(&mut subject, applicant, 1);

        assert_eq!(subject.health().pending_submissions, votes, "{decision:?}");
    }
}

/// M-61
#[test]
fn invitation_is_no_vote_after_a_recovery() {
    // The first recovery also discards the block at which the invitation was made.
    for base in [founders(), every_role()] {
        let mut subject = inviter(0);
        assert!(invite(&mut subject, 2));
        apply(&mut subject, STRANGER, 1);
        assert_eq!(subject.health().pending_submissions, 1);

        subject.recover(base.tip().height);
        assert_eq!(apply(&mut subject, 11, 2), JoinStatus::Revoked);

        let recovered = base.with_recovery(&[0, 1, 2, 3, 4]);
        subject.catch_up(&recovered.with_proposal(0, admit(STRANGER)));
        assert_eq!(subject.health().pending_submissions, 0);
    }
}

/// M-20 and M-61
#[test]
fn invitation_is_no_vote_after_a_removal_for_not_voting() {
    let mut chain = Chain::new(5, Rules::simple_majority());
    let mut subject = Subject::new(&chain, 0);
    assert!(invite(&mut subject, 1));
    chain.approve(&[0, 1, 2, 3], admit(20));
    subject.catch_up(&chain.with_period_over().with_proposal(1, admit(STRANGER)));

    assert_eq!(apply(&mut subject, STRANGER, 1), JoinStatus::Voting(2));
    assert_eq!(subject.health().pending_submissions, 0);
}

/// M-57
#[test]
fn claim_to_a_restricted_link_follows_from_the_ledger_and_an_unused_token() {
    let mut subject = inviter(0);
    invite(&mut subject, 2);
    apply(&mut subject, 11, 2);

    // Token 1 is unused, token 2 is used, and token 3 is unknown.
    for (peer, token_number, expected) in [
        (1, 3, SlotPriority::Expected),
        (11, 3, SlotPriority::Expected),
        (NOMINEE, 3, SlotPriority::Expected),
        (LEARNER, 3, SlotPriority::Learner),
        (READER, 3, SlotPriority::Learner),
        (FORMER_MEMBER, 3, SlotPriority::FormerMember),
        (STRANGER, 1, SlotPriority::Invited),
        (STRANGER, 2, SlotPriority::Unknown),
        (STRANGER, 3, SlotPriority::Unknown),
    ] {
        let credentials = token(token_number).hash().0;
        let priority = subject
            .machine
            .slot_priority(START, key(peer), &credentials);
        assert_eq!(
            priority,
            Some(expected),
            "key {peer} with token {token_number}"
        );
    }

    let outsider = Subject::new(&founders(), STRANGER);
    assert_eq!(outsider.machine.slot_priority(START, key(1), &[]), None);
}

#[test]
fn used_invitation_is_kept_for_as_long_as_its_vote_is_open() {
    let mut subject = inviter(LEARNER);
    apply(&mut subject, NOMINEE, 1);

    subject.now.wall = wall_after(3 * PERIOD);
    assert!(invite(&mut subject, 2));

    assert!(may_read(&mut subject, NOMINEE));
}

/// M-62
#[test]
fn note_on_a_taken_name_does_not_make_the_longest_reason_invalid() {
    let mut subject = inviter(0);
    subject.propose(set_role(11, MemberRole::Learner, "ivy"));
    let join = MembershipMessage::Join {
        name: "ivy".into(),
        reason: "x".repeat(256),
        token: token(1),
    };

    subject.link(STRANGER, LinkAccess::Restricted);
    subject.exchange(STRANGER, join);

    assert_eq!(subject.health().pending_submissions, 2);
}
