//! Crashes and restored backups: the write-ahead log, resuming, and the check at startup (rules
//! M-31 to M-33).
//!
//! The harness fails a test as soon as an honest bot equivocates or sends an unlogged message.

use interbot::internal::protocol::membership::GossipItem;
use interbot::internal::protocol::membership::consensus::VoteKind::{Precommit, Prevote};
use interbot::internal::protocol::membership::consensus::{ConsensusMessage, Statement};
use interbot::membership::Rules;

use super::harness::{
    Community, DAY, ItemFilter, LOG_PREFIX, MINUTE, SECOND, Simulation, admission, has_proposal,
    proposal_item, vote_item,
};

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
fn restart_together(community: &mut Community, bots: &[usize]) {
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
fn restart_with_all_voters_linked_signs_at_once() {
    let mut community = Community::new(4, 1);
    let parent = community.ledger(0).tip();
    community.restart(1);
    community.submit(0, admission(0));
    community.reach(1, SECOND);
    assert_eq!(community.statements_of(1, parent).len(), 3);
}

#[test]
fn restart_with_a_voter_missing_signs_after_five_seconds() {
    let mut community = Community::new(4, 1);
    community.crash(3);
    community.restart(1);
    community.submit(0, admission(0));
    community.run_for(5 * SECOND);
    assert_eq!(community.last_round(1), None);
    community.reach(1, 2 * SECOND);
}

#[test]
fn restart_without_a_quorum_signs_nothing() {
    let mut community = Community::stopped(4, Rules::default(), 1);
    restart_together(&mut community, &[0, 1]);
    community.submit(0, admission(0));
    community.run_for(DAY);
    assert!(community.statements.is_empty());
    community.restart(2);
    community.reach(2, 15 * SECOND);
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

#[test]
fn restart_counts_voters_with_recent_heads_as_reachable() {
    let mut community = Community::stopped(4, Rules::default(), 1);
    community.start_all();
    community.link(0, 1);
    community.submit(0, admission(0));
    community.run_for(MINUTE);
    assert_eq!(community.last_round(1), None);
    community.set_present(1, [2]);
    community.run_for(6 * SECOND);
    assert_eq!(community.last_round(1), Some(0));
}
