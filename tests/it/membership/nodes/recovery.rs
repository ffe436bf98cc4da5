//! Recovery by checkpoint (rules M-23 and M-55).

use interbot::internal::protocol::membership::{CheckpointPreview, MembershipError};
use interbot::membership::BlockId;

use super::*;

/// Returns the request to fetch `checkpoint`, from the bot `source` or else from the neighbours.
fn fetch_request(checkpoint: Checkpoint, source: Option<usize>) -> api::FetchCheckpoint {
    let source = source.map(|index| format!("{}@{index}", id(index)));
    api::FetchCheckpoint::new(checkpoint).with_source(source)
}

impl Community {
    /// Fetches `checkpoint` on the bot `owner`, and returns the preview.
    #[track_caller]
    fn fetch(
        &mut self,
        owner: usize,
        checkpoint: Checkpoint,
        source: Option<usize>,
    ) -> CheckpointPreview {
        let skipped = self.events(owner).count();
        self.submit(owner, fetch_request(checkpoint, source));
        let find = |community: &Self| {
            community
                .events(owner)
                .skip(skipped)
                .find_map(|event| match event {
                    MembershipEvent::CheckpointFetched(preview) => Some((**preview).clone()),
                    _ => None,
                })
        };
        self.wait(10 * SECOND, |community| find(community).is_some());
        find(self).expect("the checkpoint was fetched")
    }

    /// Fetches and confirms `checkpoint` on the bot `owner`, and returns the preview.
    #[track_caller]
    fn follow(
        &mut self,
        owner: usize,
        checkpoint: Checkpoint,
        source: Option<usize>,
    ) -> CheckpointPreview {
        let preview = self.fetch(owner, checkpoint, source);
        self.confirm(owner, checkpoint)
            .expect("the preview is current");
        preview
    }
}

fn sorted_ids(indices: &[usize]) -> Vec<BotId> {
    let mut ids: Vec<BotId> = indices.iter().copied().map(id).collect();
    ids.sort();
    ids
}

#[test]
fn recovery_after_lost_quorum_keeps_community_and_data() {
    let mut community = Community::new(5);
    community.put(4, "legacy", "kept");
    let stuck = community.propose(0, amendment(0));
    community.run(SECOND);
    for index in 2..5 {
        community.net.crash(bot(index));
    }
    community.run(11 * MINUTE);
    assert_eq!(community.health(0).next_step, NextStep::StartVoters(2));

    let checkpoint = community.recover(0, &[0, 1], None);
    community.run(MINUTE);
    // No message makes a bot follow a recovery, or prompts its owner to.
    assert!(!community.ledger(1).contains(checkpoint));
    assert!(
        !community
            .events(1)
            .any(|event| matches!(event, MembershipEvent::CheckpointFetched(_)))
    );
    assert_eq!(community.health(1).diverged, [id(0)]);
    assert_eq!(community.health(0).unreachable, [id(1)]);

    let preview = community.fetch(1, checkpoint, None);
    assert_eq!((preview.dropped_blocks, preview.added_blocks), (0, 1));
    assert_eq!(
        (preview.voters, preview.demoted),
        (sorted_ids(&[0, 1]), sorted_ids(&[2, 3, 4]))
    );
    assert!(!community.ledger(1).contains(checkpoint));
    community.confirm(1, checkpoint).unwrap();

    assert_eq!(
        community.outcome(1, stuck),
        Some(ProposalOutcome::Cancelled)
    );
    community.run(SECOND);
    community.restart(1);
    community.wait(15 * SECOND, |community| {
        community.health(1).next_step == NextStep::None
    });
    let new = community.admit(&[1, 0], MemberRole::Voter);
    community.wait(MINUTE, |community| community.get(new, "legacy").is_some());
}

#[test]
fn member_that_missed_recovery_follows_it_later() {
    let mut community = Community::new(4);
    community.net.stop(bot(2));
    community.net.stop(bot(3));
    let checkpoint = community.recover(0, &[0], None);
    community.pass(&[0], amendment(0));
    community.restart(3);
    community.net.dial(bot(3), bot(0));
    community.run(MINUTE);
    assert_eq!(community.ledger(3).tip().height, 0);
    assert_eq!(community.health(3).diverged, [id(0)]);

    community.follow(3, checkpoint, None);
    community.wait(5 * SECOND, |community| {
        community.ledger(3).tip() == community.ledger(0).tip()
    });
    assert_eq!(community.status(3, 3), Some(MemberStatus::Learner));
    assert!(!community.health(3).diverged.contains(&id(0)));
}

#[test]
fn takeover_is_undone_by_recovery_from_earlier_height_with_source() {
    let (victims, usurpers) = ([0, 1], [2, 3, 4, 5]);
    let mut community = Community::new(6);
    community.put(0, "fact", "true");
    community.run(SECOND);
    for victim in victims {
        community.pass(
            &usurpers,
            Change::Remove {
                key: id(victim),
                cutoff: UnixMillis(0),
            },
        );
    }
    community.run(MINUTE);

    let checkpoint = community.recover(0, &victims, Some(0));
    // A removed bot has no links, so it needs the address of a source.
    let error = community.call(1, fetch_request(checkpoint, None));
    assert_eq!(error.unwrap_err().kind, ErrorKind::Unavailable);
    let preview = community.follow(1, checkpoint, Some(0));
    assert_eq!(preview.reinstated, sorted_ids(&victims));

    // Number 1 meant a removal on the discarded branch (M-50).
    let proposal = community.propose(0, community.removal(2));
    community.run(SECOND);
    let error = community.call(1, vote_request(1, Choice::Yes));
    assert_eq!(error.unwrap_err().kind, ErrorKind::Ambiguous);
    community.submit(1, vote_request(proposal, Choice::Yes));
    community.wait_for_outcome(15 * SECOND, &victims, proposal, ProposalOutcome::Passed);
    community.assert_connected(1, 0);
    for victim in victims {
        assert_eq!(community.get(victim, "fact").as_deref(), Some("true"));
    }
}

#[test]
fn owner_changes_between_competing_recoveries() {
    let mut community = Community::new(4);
    let first = community.recover(0, &[0, 1], None);
    let second = community.recover(2, &[2, 3], None);
    community.follow(1, first, Some(0));
    community.follow(3, second, Some(2));
    community.pass(&[0, 1], amendment(0));
    community.pass(&[2, 3], amendment(1));
    assert_ne!(community.state(1).rules(), community.state(3).rules());

    for owner in [3, 2] {
        let preview = community.follow(owner, first, Some(0));
        assert_eq!(preview.demoted, sorted_ids(&[2, 3]));
    }
    community.wait(15 * SECOND, |community| {
        (0..4).all(|index| community.ledger(index).tip() == community.ledger(0).tip())
    });
    for index in 0..4 {
        assert_eq!(community.health(index).diverged, []);
        assert_eq!(community.node(index).evidence().count(), 0);
    }
    community.assert_connected(3, 1);
}

#[test]
fn unknown_checkpoint_is_reported_and_changes_nothing() {
    let mut community = Community::new(3);
    community.pass(&[0, 1], amendment(0));
    let checkpoint = Checkpoint {
        height: 1,
        id: BlockId([7; 32]),
    };
    let started = community.net.now();
    let error = community.call(0, fetch_request(checkpoint, Some(1)));
    assert_eq!(error.unwrap_err().kind, ErrorKind::Unavailable);
    assert!(community.net.now() <= started + 61 * SECOND);
    assert_eq!(
        community.confirm(0, checkpoint).unwrap_err().message,
        MembershipError::CheckpointNotFetched.to_string()
    );
    community.pass(&[0, 1], amendment(1));
}

#[test]
fn confirmation_is_repeated_only_for_removal_that_no_preview_showed() {
    let mut community = Community::new(3);
    let checkpoint = community.prepare_recovery(0, &[0], None);
    community.pass(&[0, 1], community.removal(2));
    assert_eq!(
        community.confirm(0, checkpoint).unwrap_err().message,
        MembershipError::PreviewOutdated.to_string()
    );
    assert_eq!(community.ledger(0).tip(), community.ledger(1).tip());
    let Some(MembershipEvent::CheckpointFetched(renewed)) = community.events(0).last() else {
        panic!("no new preview was emitted");
    };
    assert_eq!(renewed.reinstated, [id(2)]);

    // Further blocks cannot keep the owner from recovering.
    community.pass(&[0, 1], admission(9, MemberRole::Learner));
    assert_eq!(community.confirm(0, checkpoint), Ok(()));
}

#[test]
fn preview_shows_cutoff_of_removal_that_this_bot_has_not_seen() {
    let mut community = Community::new(3);
    community.recover(0, &[0], None);
    let cutoff = UnixMillis(0);
    community.submit_proposal(0, Change::Remove { key: id(2), cutoff });
    community.run(MINUTE);
    let checkpoint = community.ledger(0).tip();
    let preview = community.fetch(1, checkpoint, Some(0));
    assert_eq!(
        (preview.removed, preview.cutoffs),
        (vec![id(2)], vec![(id(2), cutoff)])
    );
}

#[test]
fn invitation_to_recovered_ledger_needs_confirmation_by_member() {
    let mut community = Community::new(3);
    community.net.stop(bot(2));
    let checkpoint = community.recover(0, &[0], None);
    let invitation = community.invite(0, InvitedRole::Rejoin);
    community.reapply(2, invitation);
    community.wait_for_join_state(5 * SECOND, 2, JoinState::ConfirmationRequired);
    community.run(5 * MINUTE);
    assert!(!community.ledger(2).contains(checkpoint));

    community.confirm(2, checkpoint).unwrap();
    community.wait_for_join_state(5 * SECOND, 2, JoinState::Member);
    community.assert_connected(2, 0);
}
