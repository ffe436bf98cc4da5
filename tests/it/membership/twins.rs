//! Byzantine behaviour by the Twins method (Bano et al., "Twins: BFT systems made robust", 2021).
//!
//! A Byzantine voter is two unmodified bots with the same key. Random partitions make them
//! equivocate and forget their locks, while the honest bots crash and restart.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use interbot::internal::protocol::membership::GossipItem;
use interbot::internal::protocol::membership::consensus::{
    ConsensusMessage, RoundStep, Statement, VoteKind,
};
use interbot::membership::Checkpoint;
use interbot_testkit::network::Rng;

use super::harness::{Community, ItemFilter, MINUTE, SECOND, Simulation, admission};

/// The number of different partitions in one run.
const PHASES: usize = 6;

/// How many runs have reached the interesting cases.
#[derive(Debug, Default)]
struct Coverage {
    equivocations: usize,
    reproposals: usize,
}

/// Returns a community in which the voters from 1 to `twins` run twice, and every bot has a
/// transaction of its own.
fn community_with_twins(voters: usize, twins: usize, seed: u64) -> Community {
    let mut community = Community::new(voters, seed);
    for bot in 1..=twins {
        let twin = community.add_twin(bot);
        community.restart(twin);
    }
    community.run_for(SECOND);
    for bot in 0..community.bots.len() {
        community.submit(bot, admission(bot));
    }
    community
}

/// Returns a filter that splits the bots in two, in a different way for each type of item.
fn random_partitions(rng: &mut Rng) -> ItemFilter {
    let sides: [u16; 4] = std::array::from_fn(|_| rng.u16(..) & rng.u16(..));
    Box::new(move |from, to, item| {
        let side = sides[match item {
            GossipItem::Consensus(ConsensusMessage::Proposal(_)) => 0,
            GossipItem::Consensus(ConsensusMessage::Vote(vote))
                if vote.kind == VoteKind::Precommit =>
            {
                1
            }
            GossipItem::Consensus(_) => 2,
            _ => 3,
        }];
        (side >> from) & 1 == (side >> to) & 1
    })
}

/// Replaces all links with new ones of random latency, on which everything is offered again.
fn relink(community: &mut Community) {
    for bot in 0..community.bots.len() {
        for peer in 0..bot {
            community.link_config.latency = Duration::from_millis(community.net.rng.u64(1..250));
            community.unlink(bot, peer);
            community.link(bot, peer);
        }
    }
}

/// Asserts that `bot` has precommitted, and has prevoted against its lock, only after a polka.
fn assert_locks_respected(community: &Community, bot: usize, parent: Checkpoint) {
    let state = community.state(bot);
    // The bot may have crashed before it sent its own prevote.
    let has_polka = |round, block| {
        let prevote = Statement::vote(VoteKind::Prevote, round, block);
        let supporters = state.voters().iter().filter(|key| {
            match community
                .statements
                .get(&(parent, **key, round, RoundStep::Prevote))
            {
                Some(statements) => statements.contains(&prevote),
                None => **key == community.id(bot),
            }
        });
        supporters.count() >= state.thresholds().quorum
    };
    let mut lock: Option<Statement> = None;
    for statement in community.statements_of(bot, parent) {
        let Statement { round, block, .. } = statement;
        match (statement.step, lock) {
            _ if block.is_none() => {}
            (RoundStep::Precommit, _) => {
                assert!(has_polka(round, block), "bot {bot}: {statement:?}");
                lock = Some(statement);
            }
            (RoundStep::Prevote, Some(lock)) if lock.block != block => {
                let is_unlocked = (lock.round..round).any(|round| has_polka(round, block));
                assert!(is_unlocked, "bot {bot}: {statement:?} after {lock:?}");
            }
            _ => {}
        }
    }
}

/// Runs one random scenario. The harness asserts agreement throughout.
fn run(voters: usize, twins: usize, seed: u64, coverage: &mut Coverage) {
    let mut community = community_with_twins(voters, twins, seed);
    for _ in 0..PHASES {
        community.filter = Some(random_partitions(&mut community.net.rng));
        relink(&mut community);
        let rng = &mut community.net.rng;
        let (duration_ms, victim, kept) =
            (rng.u64(100..6_000), rng.usize(..2 * voters), rng.usize(..3));
        community.run_for(Duration::from_millis(duration_ms));
        if victim < voters {
            community.crash_keeping_writes(victim, |position| position < kept);
            community.start(victim);
        }
    }

    // The honest voters must finish without any help from the others.
    for bot in 0..community.bots.len() {
        if community.bots[bot].is_faulty {
            community.crash(bot);
        }
    }
    community.filter = None;
    relink(&mut community);
    let honest: Vec<usize> = community.honest().collect();
    let has_all_proposals = |community: &Community, bot| {
        let open = community
            .state(bot)
            .proposals()
            .filter(|open| !open.votes.is_empty());
        let authors: BTreeSet<_> = open.map(|open| open.author).collect();
        honest
            .iter()
            .all(|&author| authors.contains(&community.id(author)))
    };
    let elapsed = community.run_until(10 * MINUTE, |community| {
        honest.iter().all(|&bot| has_all_proposals(community, bot))
    });
    assert!(elapsed.is_some(), "the honest voters stall");

    let parents: BTreeSet<Checkpoint> = community.statements.keys().map(|slot| slot.0).collect();
    for &bot in &honest {
        for &parent in &parents {
            assert_locks_respected(&community, bot, parent);
        }
        let accused = community.accused_by(bot);
        assert!(
            honest
                .iter()
                .all(|&other| !accused.contains(&community.id(other)))
        );
    }
    let statements = || community.statements.values();
    coverage.equivocations += usize::from(statements().any(|signed| signed.len() > 1));
    coverage.reproposals += usize::from(
        statements()
            .flatten()
            .any(|signed| signed.valid_round.is_some()),
    );
}

fn run_all(voters: usize, twins: usize, seeds: Range<u64>) -> Coverage {
    let mut coverage = Coverage::default();
    for seed in seeds {
        run(voters, twins, seed, &mut coverage);
    }
    coverage
}

#[test]
fn one_twin_among_four_voters_neither_forks_nor_stalls() {
    let coverage = run_all(4, 1, 0..25);
    assert!(
        coverage.equivocations >= 5 && coverage.reproposals >= 5,
        "{coverage:?}"
    );
}

#[test]
fn two_twins_among_seven_voters_neither_fork_nor_stall() {
    let coverage = run_all(7, 2, 0..4);
    assert!(coverage.equivocations >= 1, "{coverage:?}");
}

#[test]
#[ignore = "takes minutes"]
fn many_twins_scenarios_neither_fork_nor_stall() {
    for (voters, twins, seeds) in [
        (2, 0, 200),
        (3, 0, 200),
        (4, 1, 600),
        (5, 1, 100),
        (7, 2, 50),
    ] {
        run_all(voters, twins, 0..seeds);
        println!("consensus, {twins} twins among {voters} voters, {seeds} seeds");
    }
}

#[test]
#[should_panic(expected = "forks at height 1")]
fn two_twins_among_four_voters_can_fork() {
    let mut community = community_with_twins(4, 2, 1);
    community.partition(&[0, 1, 2], &[3, 4, 5]);
    community.run_for(MINUTE);
}
