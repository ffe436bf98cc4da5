//! What a bot remembers after a crash between two writes (M-31, M-33, M-49, M-50 and M-55).

use super::super::fixture::apply_write;
use super::*;

/// Runs `input`, and returns the bot as it restarts after each of the resulting writes.
fn after_each_write(mut subject: Subject, input: impl FnOnce(&mut Subject)) -> Vec<Subject> {
    let mut storage = subject.storage.clone();
    subject.writes.clear();
    input(&mut subject);
    assert!(subject.writes.len() > 1);

    let restart = |write| {
        apply_write(&mut storage, write);
        subject.reopen(storage.clone())
    };
    subject.writes.iter().map(restart).collect()
}

fn stored_keys(subject: &Subject, prefix: &str) -> Vec<Bytes> {
    let keys = subject.storage.keys();
    keys.filter(|key| key.starts_with(prefix.as_bytes()))
        .cloned()
        .collect()
}

#[test]
fn block_ends_its_submission_and_its_log_wherever_the_bot_crashes() {
    let next = founders().with_proposal(1, admit(STRANGER));
    let vote = Operation::Vote {
        proposal: next.open_proposal().unwrap(),
        choice: Choice::Yes,
        revision: 1,
    };
    let vote = GossipItem::Operation(next.sign(1, vote));
    let mut subject = Subject::new(&founders(), 1);
    subject.propose(admit(STRANGER));
    assert_eq!(stored_keys(&subject, "membership/log/").len(), 2);

    for mut restarted in after_each_write(subject, |subject| subject.catch_up(&next)) {
        assert_eq!(restarted.inventory(), [vote.id()]);
        assert_eq!(stored_keys(&restarted, "membership/log/").len(), 0);
    }
}

#[test]
fn events_of_a_block_are_not_repeated_once_all_its_writes_are_durable() {
    assert_eq!(Subject::starting(&every_role(), 0).events, []);
}

#[test]
fn recovery_takes_effect_entirely_or_not_at_all() {
    let old = Chain::with_open_proposal();
    // The first recovery discards the old proposal, so that its number is used again.
    for (base, is_ambiguous) in [(founders(), true), (old.clone(), false)] {
        let height = base.tip().height;
        let new = base.with_recovery(&[0, 1, 2, 3, 4]);
        let continued = new.clone().with_proposal(1, admit(NOMINEE));
        let mut subject = Subject::new(&old, 0);
        subject.propose(admit(STRANGER));

        let restarts = after_each_write(subject, |subject| subject.recover(height));
        for (index, mut restarted) in restarts.into_iter().enumerate() {
            // The anchor is written after the local state and the recovery block.
            let is_adopted = index >= 2;
            let tip = if is_adopted { new.tip() } else { old.tip() };
            assert_eq!(restarted.tip(), Some(tip));
            assert_eq!(
                restarted.health().pending_submissions,
                usize::from(!is_adopted)
            );
            assert_eq!(
                stored_keys(&restarted, "membership/block/").len() as u64,
                tip.height
            );

            if is_adopted {
                restarted.catch_up(&continued);
                let number = continued.open_proposal().unwrap().number;
                assert_eq!(
                    restarted.machine.find_proposal(number).is_err(),
                    is_ambiguous
                );
            }
        }
    }
}

#[test]
fn recovery_deletes_the_blocks_that_it_discards() {
    let mut subject = Subject::new(&every_role(), 0);
    subject.recover(1);
    assert_eq!(stored_keys(&subject, "membership/block/").len(), 2);
}

/// Returns a community of the voter 1 and the learner 0.
fn sole_voter() -> Chain {
    let mut chain = Chain::new(2, Rules::default());
    chain.leave(0, Departure::Resign);
    chain.commit();
    chain
}

#[test]
fn sole_voter_that_rejoins_has_either_no_ledger_or_all_of_it_and_is_paused() {
    let chain = sole_voter();
    let subject = Subject::invited(&chain, 1, Storage::new());

    let restarts = after_each_write(subject, |subject| subject.download(&chain));

    let mut states: Vec<_> = restarts
        .iter()
        .map(|it| (it.tip(), it.machine.is_paused()))
        .collect();
    states.dedup();
    assert_eq!(states, [(None, false), (Some(chain.tip()), true)]);
}

#[test]
fn end_of_a_pause_survives_a_crash() {
    let resume: fn(&mut Subject) = |subject| subject.machine.resume(subject.now);
    for end_pause in [resume, Subject::link_members] {
        let mut subject = Subject::invited(&sole_voter(), 1, Storage::new());
        subject.download(&sole_voter());
        assert!(subject.machine.is_paused());

        end_pause(&mut subject);
        subject.drain();
        subject.crash();

        assert!(!subject.machine.is_paused());
    }
}

#[test]
fn log_keeps_the_polka_behind_a_precommit() {
    let block = founders().block_by(1);
    let polka = [founders().polka_item(0, &[1, 2, 3, 4], &block)];
    let mut subject = Subject::new(&founders(), 0);
    subject.deliver(&polka);

    subject.crash();

    assert!(subject.holds(&founders().vote_item(Precommit, 0, 0, Some(&block))));
    assert!(subject.holds(&polka[0]));
}

#[test]
fn gap_in_the_log_does_not_cause_an_entry_to_be_overwritten() {
    let mut subject = Subject::new(&founders(), 1);
    subject.propose(admit(STRANGER));
    let prevote = GossipItem::Consensus(subject.signed[1].clone());
    let first_entry = stored_keys(&subject, "membership/log/").remove(0);
    subject.storage.insert(first_entry, "damaged".into());
    subject.restart();

    subject.deliver(&[0, 2, 3, 4].map(|voter| founders().vote_item(Prevote, 0, voter, None)));
    subject.crash();

    assert!(subject.holds(&prevote));
    assert!(subject.holds(&founders().vote_item(Precommit, 0, 1, None)));
}
