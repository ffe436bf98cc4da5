//! The download of the ledger that ends at a trusted checkpoint (M-23, M-54 and M-55).

use super::*;
use MembershipMessage::{Blocks, GetBlocks};

fn fetch(subject: &mut Subject, chain: &Chain) {
    let result = subject
        .machine
        .fetch_checkpoint(subject.now, chain.tip(), None);
    assert_eq!(result, Ok(()));
    subject.drain();
}

/// Returns the ledger of `chain` with an invalid last signature at `height`.
fn forged_at(chain: &Chain, height: usize) -> Vec<Bytes> {
    let mut encodings = chain.encodings();
    let mut forged = encodings[height].to_vec();
    *forged.last_mut().expect("a signature") ^= 1;
    encodings[height] = forged.into();
    encodings
}

#[test]
fn applicant_adopts_only_the_valid_ledger_that_ends_at_its_checkpoint() {
    let honest = Chain::with_open_proposal();
    let foreign = Chain::new(1, Rules::default());
    for (case, blocks, expected) in [
        ("honest", honest.encodings(), Ok(Some(honest.tip()))),
        (
            "recovery above",
            honest.clone().with_recovery(&[1]).encodings(),
            Ok(Some(honest.tip())),
        ),
        (
            "recovery instead",
            founders().with_recovery(&[1]).encodings(),
            Ok(None),
        ),
        ("too short", founders().encodings(), Ok(None)),
        (
            "foreign",
            foreign.encodings(),
            Err(MembershipViolation::WrongCommunity),
        ),
        (
            "forged genesis",
            forged_at(&honest, 0),
            Err(InvalidGenesis::NotSignedBy(key(4)).into()),
        ),
        (
            "forged certificate",
            forged_at(&honest, 1),
            Err(InvalidBlock::InvalidCertificate.into()),
        ),
    ] {
        // The inviter is honest, but another member responds first.
        let mut subject = Subject::invited(&honest, STRANGER, Storage::new());
        subject.claim(1, honest.tip());

        let result = subject.receive(1, Blocks(blocks));

        assert_eq!(result.map(|()| subject.tip()), expected, "{case}");
    }
}

#[test]
fn peer_without_the_checkpoint_is_not_asked_again_and_only_the_inviter_ends_the_application() {
    let chain = Chain::with_open_proposal();
    for (peer, state) in [(0, JoinState::LedgerMismatch), (1, JoinState::Connecting)] {
        let mut subject = Subject::invited(&chain, STRANGER, Storage::new());
        assert_eq!(subject.claim(peer, founders().tip()), []);

        subject.claim(peer, chain.tip());
        assert_eq!(subject.exchange(peer, Blocks(Vec::new())), []);
        assert_eq!(subject.exchange(peer, status(chain.tip(), 1)), []);
        assert_eq!(subject.machine.join_state(), Some(state));
    }
}

#[test]
fn partial_download_belongs_to_its_peer_and_outlives_only_the_link_with_the_inviter() {
    let chain = Chain::with_open_proposal();
    let anchor = chain.tip();
    for (first, second, from) in [(0, 0, 1), (1, 1, 0), (1, 0, 0)] {
        let mut subject = Subject::invited(&chain, STRANGER, Storage::new());
        subject.claim(first, anchor);
        subject.exchange(first, Blocks(founders().encodings()));

        assert_eq!(subject.claim(second, anchor), [GetBlocks { from, anchor }]);
    }
}

#[test]
fn response_for_an_abandoned_checkpoint_is_ignored() {
    let abandoned = founders().with_recovery(&[0]);
    let mut subject = Subject::starting(&founders(), 1);
    fetch(&mut subject, &abandoned);
    subject.claim(0, abandoned.tip());

    fetch(&mut subject, &founders().with_recovery(&[1]));
    subject.exchange(0, Blocks(abandoned.encodings()));

    assert_eq!(subject.events, []);
}

#[test]
fn download_is_abandoned_after_a_minute_without_progress() {
    let chain = founders().with_recovery(&[0]);
    let mut subject = Subject::starting(&founders(), 1);
    fetch(&mut subject, &chain);
    subject.wait(30 * SECOND);
    subject.claim(0, chain.tip());
    subject.exchange(0, Blocks(founders().encodings()));

    subject.wait(59 * SECOND);
    assert_eq!(subject.events, []);

    subject.wait(SECOND);
    let failure = MembershipEvent::CheckpointUnavailable {
        checkpoint: chain.tip(),
        later_version: None,
    };
    assert_eq!(subject.events, [failure]);
}

#[test]
fn invitation_needs_confirmation_if_it_takes_a_member_to_another_history() {
    let extended = every_role().with_period_over();
    let recovered = every_role().with_recovery(&[0]);
    let forked = founders().with_decision(admit(FORMER_MEMBER));
    let reinstating = forked.clone().with_recovery(&[0]);

    for (local, has_ledger, target, needs_confirmation) in [
        (STRANGER, false, &recovered, false),
        (LEARNER, false, &extended, false),
        (LEARNER, false, &recovered, true),
        (LEARNER, true, &extended, false),
        (LEARNER, true, &recovered, true),
        (LEARNER, true, &forked, true),
        (FORMER_MEMBER, true, &recovered, false),
        (FORMER_MEMBER, true, &reinstating, true),
    ] {
        let storage = has_ledger.then(|| Subject::new(&every_role(), local).storage);
        let mut subject = Subject::invited(target, local, storage.unwrap_or_default());
        subject.download(target);

        let case = (local, has_ledger, target.tip());
        let is_asking = subject.machine.join_state() == Some(JoinState::ConfirmationRequired);
        assert_eq!(is_asking, needs_confirmation, "{case:?}");
        assert_eq!(
            subject.tip() != Some(target.tip()),
            needs_confirmation,
            "{case:?}"
        );
    }
}

#[test]
fn fetched_recovery_is_followed_only_when_its_own_checkpoint_is_confirmed() {
    let fetched = every_role().with_recovery(&[0]);
    let other = every_role().with_recovery(&[1]);
    for local in [LEARNER, FORMER_MEMBER] {
        let mut subject = Subject::starting(&every_role(), local);
        fetch(&mut subject, &fetched);
        subject.download(&fetched);

        for (chain, expected) in [
            (&other, Err(MembershipError::CheckpointNotFetched)),
            (&fetched, Ok(())),
            (&fetched, Err(MembershipError::CheckpointKnown)),
        ] {
            assert_eq!(
                subject.machine.confirm_checkpoint(subject.now, chain.tip()),
                expected
            );
        }
    }
}
