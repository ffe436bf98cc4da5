//! Crashes and restored backups: the write-ahead log, and what a bot remembers after a crash
//! between two writes (rules M-31 to M-33, M-49, M-50 and M-55).
//!
//! The harness fails a test as soon as an honest bot equivocates or sends an unlogged message.

use interbot::internal::protocol::membership::consensus::{ConsensusMessage, Statement};

use super::*;

/// Returns a filter that keeps peers from returning the votes of the founder `bot` to it.
fn without_own_votes(bot: usize) -> ItemFilter {
    Box::new(move |_, to, item| match item {
        GossipItem::Consensus(ConsensusMessage::Vote(vote)) => {
            to != bot || usize::from(vote.signer) != bot
        }
        _ => true,
    })
}

/// Restarts `bots` at once, so that none of them keeps the mempool.
pub(super) fn restart_together(community: &mut Community, bots: &[usize]) {
    for &bot in bots {
        community.crash(bot);
    }
    for &bot in bots {
        community.restart(bot);
    }
}

/// Crashes `victims` when the first of them has requested its write number `write`, of which it
/// keeps `kept` pending ones. Returns `false` if two blocks take fewer writes.
fn crash_at_write(victims: &[usize], write: usize, kept: usize) -> bool {
    let mut community = Community::new(4, 1);
    // The first proposal is lost. A bot that forgot its nil votes would vote for it after the
    // restart, and a leader that forgot it would propose another block.
    community.filter = Some(Box::new(
        |_, _, item| !matches!(item, GossipItem::Consensus(message) if has_proposal(item) && message.round() == 0),
    ));
    community.submit(3, admission(0));
    let last_write = community.bots[victims[0]].writes + write;
    community.run_until(MINUTE, |community| {
        community.bots[victims[0]].writes >= last_write
    });
    if community.bots[victims[0]].writes < last_write {
        return false;
    }
    for &victim in victims {
        community.crash_keeping_writes(victim, |position| position < kept);
    }
    community.filter = Some(without_own_votes(victims[0]));
    restart_together(&mut community, victims);
    community.submit(victims[0], admission(1));
    let is_done = |community: &Community| {
        let is_complete = |bot| {
            community
                .state(bot)
                .proposals()
                .filter(|open| open.votes.len() == 1)
                .count()
                == 2
        };
        community.honest().all(is_complete)
    };
    let elapsed = community.run_until(MINUTE, is_done);
    assert!(
        elapsed.is_some(),
        "stalled after write {write}, with {kept} kept"
    );
    true
}

fn crash_at_every_write(victims: &[usize]) {
    for kept in [0, 1, usize::MAX] {
        let writes = (1..).take_while(|&write| crash_at_write(victims, write, kept));
        assert!(writes.count() >= 20);
    }
}

#[test]
fn leader_crashing_at_any_write_never_signs_twice() {
    crash_at_every_write(&[1]);
}

#[test]
fn all_voters_crashing_at_any_write_never_sign_twice() {
    crash_at_every_write(&[0, 1, 2, 3]);
}

#[test]
fn message_is_neither_sent_nor_counted_before_it_is_durable() {
    let mut community = Community::new(1, 1);
    community.net.disk_latency = None;
    community.submit(0, admission(0));
    // The submission, the block proposal, the prevote and the precommit each need a write.
    for _ in 0..4 {
        community.run_for(SECOND / 4);
        assert_eq!(community.height(0), 0);
        community.sync_disk(0);
    }
    assert_eq!(community.height(0), 1);
}

#[test]
fn log_is_deleted_after_the_commit() {
    let mut community = Community::new(4, 1);
    let has_log = |community: &Community| {
        community
            .backup(0)
            .keys()
            .any(|key| key.starts_with(LOG_PREFIX))
    };
    community.submit(0, admission(0));
    assert!(community.run_until(SECOND, has_log).is_some());
    community.run_for(SECOND);
    assert_eq!((community.height(0), has_log(&community)), (2, false));
}

#[test]
fn lock_survives_a_restart() {
    let mut community = Community::new(4, 1);
    let state = community.state(0).clone();
    for bot in 1..4 {
        community.take_over(bot);
    }
    let (locked, other) = (
        community.block_by(1, &state, 0),
        community.block_by(2, &state, 1),
    );
    let mut items = vec![proposal_item(community.sign_proposal(1, 0, None, &locked))];
    items.extend(
        [1, 2]
            .map(|bot| vote_item(community.sign_vote(bot, &state, Prevote, 0, Some(locked.id())))),
    );
    community.offer(1, 0, items);
    community.run_for(SECOND);

    community.restart(0);
    for bot in 1..4 {
        let precommit = vote_item(community.sign_vote(bot, &state, Precommit, 0, None));
        community.offer(bot, 0, [precommit]);
    }
    community.offer(
        2,
        0,
        [proposal_item(community.sign_proposal(2, 1, None, &other))],
    );
    // This is shorter than the propose timeout.
    community.run_for(SECOND);
    community.fetch_offered(3, 0);
    assert_eq!(
        community.statements_of(0, state.tip()),
        [
            Statement::vote(Prevote, 0, Some(locked.id())),
            Statement::precommit(0, locked.id()),
            Statement::vote(Prevote, 1, None),
        ]
    );
}

/// Returns a community that needs bot 0 for its quorum. That bot has voted in several failed
/// rounds, and is down with storage from before the previous two blocks.
fn community_with_restored_backup() -> Community {
    let mut community = Community::new(4, 1);
    let backup = community.backup(0);
    community.submit(1, admission(0));
    community.reach(2, SECOND);
    community.crash(3);
    community.filter = Some(Box::new(|_, _, item| !has_proposal(item)));
    community.submit(1, admission(1));
    community.run_until(MINUTE, |community| community.last_round(0) == Some(3));
    community.run_for(SECOND);
    community.restore(0, backup);
    community.filter = None;
    community
}

#[test]
fn restored_backup_continues_after_its_last_message() {
    let mut community = community_with_restored_backup();
    community.restart(0);
    community.reach(4, MINUTE);
    assert_eq!(community.accused_by(1), []);
}

#[test]
fn restored_backup_on_slow_links_continues_after_its_last_message() {
    let mut community = community_with_restored_backup();
    // Catching up with the rounds then takes longer than the startup delay.
    community.link_config.latency = SECOND;
    community.restart(0);
    community.reach(4, 10 * MINUTE);
    assert_eq!(community.accused_by(1), []);
}

#[test]
fn restored_backup_that_no_peer_corrects_is_reported() {
    let mut community = community_with_restored_backup();
    community.bots[0].is_faulty = true;
    community.filter = Some(without_own_votes(0));
    community.restart(0);
    community.run_for(MINUTE);
    assert_eq!(community.accused_by(1), [community.id(0)]);
}

#[test]
fn corrupted_log_entry_is_supplied_by_peers() {
    for entry in 0..6 {
        let mut community = Community::new(4, 1);
        community.crash(3);
        community.filter = Some(Box::new(|_, _, item| !has_proposal(item)));
        community.submit(1, admission(0));
        community.run_until(MINUTE, |community| community.last_round(0) == Some(2));
        community.run_for(SECOND);
        let mut backup = community.backup(0);
        let mut log = backup
            .iter_mut()
            .filter(|(key, _)| key.starts_with(LOG_PREFIX));
        let (_, value) = log.nth(entry).expect("three rounds take six entries");
        value.truncate(value.len() / 2);
        community.restore(0, backup);
        community.filter = None;
        community.restart(0);
        community.reach(2, MINUTE);
    }
}

#[test]
fn restart_that_loses_the_only_transaction_ends_the_rounds() {
    let mut community = Community::new(4, 1);
    community.filter = Some(Box::new(|_, _, item| !has_proposal(item)));
    community.submit(1, admission(0));
    community.run_until(MINUTE, |community| community.last_round(0).is_some());
    community.crash(1);
    community.filter = None;
    restart_together(&mut community, &[0, 2, 3]);
    community.run_for(60 * MINUTE);
    assert_eq!(community.last_round(0), Some(0));
    community.submit(0, admission(1));
    community.reach(2, 10 * SECOND);
}

#[test]
fn laggard_without_a_transaction_reaches_a_proposal_in_a_later_round() {
    let mut community = Community::new(4, 1);
    community.crash(1);
    community.filter = Some(Box::new(|_, _, item| match item {
        GossipItem::Consensus(ConsensusMessage::Vote(vote)) => vote.round < 2,
        GossipItem::Consensus(message) => message.round() == 2,
        _ => true,
    }));
    community.submit(2, admission(0));
    community.run_until(MINUTE, |community| community.last_round(0) == Some(2));
    // From here on, the transaction exists only in the block proposal of round 2.
    community.crash(2);
    community.filter = None;
    restart_together(&mut community, &[0, 1, 3]);
    community.reach(1, MINUTE);
}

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
