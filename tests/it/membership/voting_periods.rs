//! What a bot does when online time has passed (M-39 to M-42).

use super::*;

/// The interval at which timers are updated and stored.
const TICK: Duration = MINUTE.saturating_mul(60);

fn has_attested(subject: &mut Subject, local: usize) -> bool {
    let chain = every_role();
    subject
        .holds(&chain.attestation_item(local, chain.open_proposal().expect("a proposal is open")))
}

#[test]
fn voting_period_counts_only_online_time_and_a_crash_loses_less_than_a_tick() {
    type Interruption = fn(&mut Subject);
    let stop: Interruption = |subject| {
        subject.machine.shut_down(subject.now);
        subject.drain();
        subject.restart();
    };
    let suspend: Interruption = |subject| {
        subject.now.instant = subject.now.instant + PERIOD;
        subject.machine.handle_timeout(subject.now);
    };
    let lose_quorum: Interruption = |subject| {
        subject.unlink(3);
        subject.unlink(4);
        subject.wait(PERIOD);
        subject.link_members();
    };

    let before = DAY + TICK / 2;
    for (interrupt, counted) in [
        (stop, before),
        (lose_quorum, before),
        (Subject::restart, DAY),
        (suspend, DAY + 2 * TICK),
    ] {
        let mut subject = Subject::new(&every_role(), 0);
        subject.wait(before);
        interrupt(&mut subject);

        subject.wait(PERIOD - counted - SECOND);
        assert!(!has_attested(&mut subject, 0), "{counted:?}");
        subject.wait(SECOND);
        assert!(has_attested(&mut subject, 0), "{counted:?}");
    }
}

#[test]
fn learner_attests_nothing() {
    let mut subject = Subject::new(&every_role(), LEARNER);
    subject.wait(PERIOD + DAY);
    assert_eq!(subject.inventory(), []);
}

#[test]
fn attestation_waits_for_a_vote_even_if_that_has_arrived_after_the_period() {
    let mut chain = every_role();
    let vote = Operation::Vote {
        proposal: chain.open_proposal().unwrap(),
        choice: Choice::No,
        revision: 1,
    };
    let mut subject = Subject::new(&chain, 0);
    subject.deliver(&[chain.operation_item(1)]);
    subject.wait(PERIOD + DAY);
    subject.deliver(&[GossipItem::Operation(chain.sign(2, vote.clone()))]);

    chain = chain.with_proposal(1, admit(STRANGER));
    subject.catch_up(&chain);
    assert!(!has_attested(&mut subject, 0));

    chain.operate(2, vote);
    chain.commit();
    subject.catch_up(&chain);
    assert!(has_attested(&mut subject, 0));
}

#[test]
fn attestation_waits_for_the_end_of_another_period_only_if_a_quorum_has_attested_that() {
    let chain = every_role().with_proposal(1, admit(STRANGER));
    let other = chain.draft.proposals().last().unwrap().id;
    for (signers, expected) in [(1..4, true), (1..5, false)] {
        let mut subject = Subject::new(&chain, 0);
        subject.deliver(&Vec::from_iter(
            signers.map(|by| chain.attestation_item(by, other)),
        ));
        subject.wait(PERIOD + DAY);
        assert_eq!(has_attested(&mut subject, 0), expected);
    }
}

#[test]
fn removal_of_each_absent_member_is_proposed_once_and_of_two_at_most() {
    for (absent, proposals) in [(&[READER][..], 1), (&[4, LEARNER, READER], 2)] {
        let mut subject = Subject::new(&every_role(), 0);
        for &member in absent {
            subject.unlink(member);
        }
        subject.wait(4 * PERIOD - SECOND);
        assert_eq!(subject.health().pending_submissions, 0);

        // A second proposal for the same member would have another cutoff.
        subject.wait(SECOND);
        subject.now.wall = wall_after(DAY);
        subject.wait(DAY);
        assert_eq!(subject.health().pending_submissions, proposals);
    }
}
