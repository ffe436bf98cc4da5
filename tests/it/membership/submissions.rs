//! The limits on a bot's own proposals, and when one supports another (M-49 and M-63).

use super::*;

#[test]
fn pending_proposals_occupy_slots_even_after_a_crash() {
    let mut subject = Subject::starting(&every_role(), 0);
    for (change, refusal) in [
        (admit(10), None),
        (admit(10), Some(MembershipError::AlreadySubmitted)),
        (admit(11), None),
        (admit(12), None),
        (admit(13), Some(MembershipError::SlotReserved)),
        (remove(LEARNER, 0), None),
        (
            remove(READER, 0),
            Some(InvalidTransaction::TooManyProposals.into()),
        ),
    ] {
        assert_eq!(
            subject.machine.propose(subject.now, change, "").err(),
            refusal
        );
        subject.drain();
        subject.crash();
    }
}

/// M-63.2
#[test]
fn default_cutoff_supports_another_proposal_only_with_a_plausible_cutoff() {
    let latest = wall_after(10 * MINUTE).0;
    let earliest = START.0 - PERIOD.as_millis() as u64;
    for (cutoff, votes) in [
        (earliest - 1, 1),
        (earliest, 2),
        (latest, 2),
        (latest + 1, 1),
    ] {
        let own = remove(4, START.0);
        let mut subject = Subject::new(&founders(), 0);
        subject.propose(own.clone());

        subject.catch_up(
            &founders()
                .with_proposal(1, remove(4, cutoff))
                .with_proposal(0, own),
        );

        assert_eq!(subject.health().pending_submissions, votes, "{cutoff}");
    }
}

/// M-63.1
#[test]
fn rename_does_not_support_another_name_for_the_same_member() {
    let [own, other] = ["ann", "bob"].map(|name| set_role(4, MemberRole::Voter, name));
    let mut subject = Subject::new(&founders(), 0);
    subject.propose(own.clone());

    subject.catch_up(&founders().with_proposal(1, other).with_proposal(0, own));

    assert_eq!(subject.health().pending_submissions, 1);
}

#[test]
fn command_is_pending_only_once() {
    let open = every_role().open_proposal().unwrap();
    let Subject {
        mut machine, now, ..
    } = Subject::starting(&every_role(), 4);
    for (departure, refusal) in [
        (Departure::Resign, None),
        (Departure::Exit, Some(MembershipError::AlreadySubmitted)),
    ] {
        assert_eq!(machine.vote(now, open, Choice::Yes).err(), refusal);
        assert_eq!(machine.withdraw(now, open).err(), refusal);
        assert_eq!(machine.leave(now, departure).err(), refusal);
    }
}
