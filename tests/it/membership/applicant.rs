//! What an applicant believes, reveals and remembers (M-52 and M-54).

use interbot::internal::storage::RestoreError;

use super::*;

fn report(subject: &mut Subject, peer: usize, status: JoinStatus) -> Option<JoinState> {
    subject.link(peer, LinkAccess::Restricted);
    subject.exchange(peer, MembershipMessage::JoinStatus(status));
    subject.machine.join_state()
}

/// Returns an applicant whose stored ledger lists it as a member.
fn returning_member() -> Subject {
    let storage = Subject::new(&founders(), 1).storage;
    Subject::invited(&founders(), 1, storage)
}

#[test]
fn token_is_sent_only_to_the_inviter_and_not_after_a_failure() {
    let mut subject = Subject::invited(&founders(), STRANGER, Storage::new());
    for peer in [0, 1] {
        subject.link(peer, LinkAccess::Restricted);
    }
    assert_eq!(subject.sent, [(0, join(1))]);

    report(&mut subject, 0, JoinStatus::Rejected);
    subject.link(0, LinkAccess::Restricted);
    assert_eq!(subject.sent, []);
}

#[test]
fn only_the_inviter_reports_on_an_application_and_a_failure_is_final() {
    let mut subject = Subject::invited(&founders(), STRANGER, Storage::new());
    subject.download(&founders());

    for (peer, status, expected) in [
        (1, JoinStatus::Rejected, JoinState::Connecting),
        // Not even the inviter's word admits a bot that the ledger does not list.
        (0, JoinStatus::Member, JoinState::Downloading),
        (0, JoinStatus::Rejected, JoinState::Rejected),
        (0, JoinStatus::Pending, JoinState::Rejected),
    ] {
        assert_eq!(report(&mut subject, peer, status), Some(expected));
    }
}

#[test]
fn applicant_accepts_only_its_inviter_and_only_until_its_application_fails() {
    let mut subject = Subject::invited(&founders(), STRANGER, Storage::new());
    let accepted = |subject: &Subject| {
        let priority = |peer| subject.machine.slot_priority(START, key(peer), &[]);
        [0, 1].map(|peer| priority(peer).is_some())
    };
    assert_eq!(accepted(&subject), [true, false]);

    subject.link(0, LinkAccess::Restricted);
    report(&mut subject, 0, JoinStatus::Rejected);
    assert_eq!(accepted(&subject), [false, false]);
}

/// A higher priority would reveal the members' addresses (M-54.3).
#[test]
fn member_with_an_open_application_ranks_a_removed_inviter_as_a_former_member() {
    let storage = Subject::new(&founders().with_decision(remove(0, 0)), 1).storage;
    let subject = Subject::invited(&founders(), 1, storage);
    assert!(subject.machine.join_state().is_some());
    let priority = subject.machine.slot_priority(START, key(0), &[]);
    assert_eq!(priority, Some(SlotPriority::FormerMember));
}

#[test]
fn join_that_reaches_a_bot_without_a_ledger_is_answered_after_the_download() {
    let mut subject = Subject::invited(&founders(), STRANGER, Storage::new());
    subject.link(1, LinkAccess::Restricted);
    assert_eq!(subject.receive(1, join(1)), Ok(()));
    assert_eq!(subject.sent_to(1), []);

    subject.download(&founders());
    let status = MembershipMessage::JoinStatus(JoinStatus::Member);
    assert!(subject.sent_to(1).contains(&status));
}

/// M-54.5
#[test]
fn stored_membership_counts_once_a_member_has_the_same_tip() {
    for (peer, tip, expected) in [
        (STRANGER, founders().tip(), Some(JoinState::Connecting)),
        (2, every_role().tip(), Some(JoinState::Connecting)),
        (2, founders().tip(), None),
    ] {
        let mut subject = returning_member();
        subject.claim(peer, tip);
        assert_eq!(subject.machine.join_state(), expected);
    }
}

#[test]
fn application_of_a_member_survives_a_crash_until_it_has_ended() {
    for (status, expected) in [
        (JoinStatus::Pending, Some(JoinState::Connecting)),
        (JoinStatus::Member, None),
        (JoinStatus::InvalidInvitation, None),
    ] {
        let mut subject = returning_member();
        report(&mut subject, 0, status);

        subject.crash();
        assert_eq!(subject.machine.join_state(), expected, "{status:?}");

        // The host may also pass the same invitation at every start.
        let subject = Subject::invited(&founders(), 1, subject.storage);
        assert_eq!(subject.machine.join_state(), expected, "{status:?}");
    }
}

#[test]
fn start_from_storage_needs_a_ledger_or_an_application_of_that_community() {
    let other = Chain::new(1, Rules::default()).ledger.genesis().community();
    let member = Subject::new(&founders(), 1);
    let applicant = Subject::invited(&founders(), 1, Storage::new());

    for (storage, error) in [
        (member.storage, RestoreError::WrongCommunity),
        (applicant.storage, RestoreError::WrongCommunity),
        (Storage::new(), RestoreError::NoLedger),
    ] {
        assert_eq!(
            Subject::open(Bootstrap::Storage(other), 1, storage).err(),
            Some(error)
        );
    }
}
