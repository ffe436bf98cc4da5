//! Years in the life of a community under the default rules, one random day at a time.
//!
//! Owners lose and regain interest. Bots crash, die, are partitioned and are restored from backups.
//! Up to f voters are malicious. If the quorum is lost, owners recover the community, sometimes in
//! two competing ways. Besides the harness's invariants, a run checks the properties in section 15
//! of the specification: consent, the length of the voting period, revocation and liveness.

mod adversary;
mod checks;
mod owners;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use interbot::BotId;
use interbot::membership::{Change, Checkpoint, Choice, Ledger, ProposalId, Rules};

use super::harness::{Community, DAY, MINUTE, SECOND, Simulation, admission};

/// The reason of every proposal of the adversary. No honest owner votes for such a proposal.
const HOSTILE_REASON: &str = "hostile";
/// The number of days without a quorum after which an owner recovers the community.
const DAYS_UNTIL_RECOVERY: u32 = 10;

/// An honest bot and its owner.
#[derive(Default)]
struct Owner {
    is_idle: bool,
    is_dead: bool,
    /// The day on which the bot is started again, if it is down.
    back_on: u32,
    backup: Option<BTreeMap<Bytes, Bytes>>,
    /// A competing recovery that the owner follows, and the day on which the owner gives it up.
    rival: Option<(Checkpoint, u32)>,
}

/// How often each kind of event has happened, to show that the runs are not vacuous.
type Coverage = BTreeMap<&'static str, usize>;

struct World {
    community: Community,
    day: u32,
    /// The honest bots, by number.
    owners: BTreeMap<usize, Owner>,
    malicious: Vec<usize>,
    /// The number of living honest bots that the owners aim for.
    size: usize,
    /// The latest recovery that all owners follow in the end, or the genesis.
    checkpoint: Checkpoint,
    /// The one member that the owners want to remove at present.
    unwanted: Option<BotId>,
    partitioned_until: Option<u32>,
    days_without_quorum: u32,
    /// The yes votes that honest owners have commanded.
    approvals: BTreeSet<(BotId, ProposalId)>,
    /// The changes that honest owners have proposed, which is a yes vote on the same one (M-63).
    proposed: Vec<(BotId, Change)>,
    /// The time at which each proposal was first committed.
    opened_at: BTreeMap<ProposalId, Duration>,

    /// The inviter and applicant of every invitation, which implies a yes vote.
    invitations: BTreeSet<(BotId, BotId)>,
    /// The proposals that any honest bot has closed.
    decided: BTreeSet<ProposalId>,
    /// The blocks that any honest bot has committed.
    blocks: BTreeSet<Checkpoint>,
    coverage: Coverage,
}

impl World {
    fn new(founders: usize, malicious: usize, rules: Rules, seed: u64) -> Self {
        let mut community = Community::with_rules(founders, rules, seed);
        let malicious: Vec<usize> = (0..malicious)
            .map(|n| (seed as usize + n) % founders)
            .collect();
        for &bot in &malicious {
            community.take_over(bot);
        }
        let owners: BTreeMap<_, _> = community
            .honest()
            .map(|bot| (bot, Owner::default()))
            .collect();
        Self {
            checkpoint: Ledger::new(community.genesis.clone()).tip(),
            community,
            day: 0,
            size: owners.len() + 1,
            owners,
            malicious,
            unwanted: None,
            partitioned_until: None,
            days_without_quorum: 0,
            approvals: BTreeSet::new(),
            proposed: Vec::new(),
            opened_at: BTreeMap::new(),
            invitations: BTreeSet::new(),
            decided: BTreeSet::new(),
            blocks: BTreeSet::new(),
            coverage: Coverage::new(),
        }
    }

    fn below(&mut self, limit: u32) -> u32 {
        self.community.net.rng.u32(..limit)
    }

    /// Returns `true` with a probability of one in `odds`.
    fn chance(&mut self, odds: u32) -> bool {
        self.below(odds) == 0
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        self.community.net.rng.choice(items).cloned()
    }

    fn count(&mut self, event: &'static str) {
        *self.coverage.entry(event).or_default() += 1;
    }

    fn owner(&mut self, bot: usize) -> &mut Owner {
        self.owners.get_mut(&bot).expect("the bot is honest")
    }

    fn is_honest(&self, key: &BotId) -> bool {
        self.malicious
            .iter()
            .all(|bot| self.community.id(*bot) != *key)
    }

    fn living(&self) -> Vec<usize> {
        self.owners
            .iter()
            .filter(|(_, owner)| !owner.is_dead)
            .map(|(bot, _)| *bot)
            .collect()
    }

    /// Returns the running honest bots that are members in their own ledgers.
    fn members(&self) -> Vec<usize> {
        let is_member = |bot: &usize| {
            self.community
                .state(*bot)
                .member(&self.community.id(*bot))
                .is_some()
        };
        self.community.honest().filter(is_member).collect()
    }

    /// Returns the running member with the longest ledger on the branch that starts at
    /// `checkpoint`.
    fn most_advanced(&self, checkpoint: Checkpoint) -> Option<usize> {
        let members = self.members().into_iter();
        members
            .filter(|bot| self.community.state(*bot).branch() == checkpoint.id)
            .max_by_key(|bot| self.community.height(*bot))
    }

    /// Runs for `duration`. After each block, checks the events and lets the adversary act.
    fn run(&mut self, duration: Duration) {
        let end = self.community.net.now() + duration;
        let has_events =
            |community: &Community| community.bots.iter().any(|bot| !bot.events.is_empty());
        while self
            .community
            .run_until(end - self.community.net.now(), has_events)
            .is_some()
        {
            if self.check_events() {
                self.attack(false);
            }
        }
    }

    /// Starts and ends the faults that last for days.
    fn inject_faults(&mut self) {
        let (day, members) = (self.day, self.members());
        let Some(bot) = self.pick(&members) else {
            return;
        };
        let is_calm = self.partitioned_until.is_none()
            && self.days_without_quorum == 0
            && members == self.living()
            && self.owners.values().all(|owner| owner.rival.is_none());
        match self.below(240) {
            0..8 => {
                self.owner(bot).back_on = day + 1 + self.below(30);
                self.community.crash(bot);
            }
            // The living bots include applicants. Without a member, nobody could admit them.
            8..10 if self.living().len() > 3 && members.len() > 1 => {
                self.owner(bot).is_dead = true;
                self.community.crash(bot);
                self.count("death");
            }
            10..15 if self.partitioned_until.is_none() => {
                let (left, right): (Vec<_>, Vec<_>) = self
                    .owners
                    .keys()
                    .copied()
                    .collect::<Vec<_>>()
                    .into_iter()
                    .partition(|_| self.chance(2));
                // The adversary stays connected to both sides.
                self.community.partition(&left, &right);

                self.partitioned_until = Some(day + 1 + self.below(15));
                self.count("partition");
            }
            15..25 => self.owner(bot).is_idle ^= true,
            25..65 => self.owner(bot).backup = Some(self.community.backup(bot)),
            // A backup that no peer can correct counts as a malicious voter (section 16).
            65..85 if is_calm => {
                if let Some(backup) = self.owner(bot).backup.clone() {
                    self.community.restore(bot, backup);
                    self.count("restored backup");
                }
            }
            _ => {}
        }
    }

    fn end_faults(&mut self) {
        if self
            .partitioned_until
            .take_if(|until| *until <= self.day)
            .is_some()
        {
            self.community.heal();
        }
        for (&bot, owner) in &self.owners {
            if !self.community.net.is_up(bot) && !owner.is_dead && owner.back_on <= self.day {
                self.community.start(bot);
            }
        }
        self.community.link_all();
    }

    fn run_day(&mut self, has_faults: bool) {
        self.day += 1;
        if has_faults {
            self.inject_faults();
        }
        self.end_faults();
        self.run(MINUTE);
        self.recover_if_needed(has_faults);
        self.follow_checkpoints();
        self.invite();
        self.community.link_all();
        self.run(MINUTE);

        let revoked = self.revoked_links();
        self.propose();
        self.vote();
        let is_proposing = self.chance(10);
        self.attack(is_proposing);
        if has_faults && self.chance(4) {
            // This crash hits a bot in the middle of consensus.
            let (delay, members) = (self.below(300), self.members());
            self.run(SECOND / 1000 * delay);
            if let Some(bot) = self.pick(&members) {
                self.community.restart(bot);
            }
        }
        self.run(10 * MINUTE);
        self.check_liveness();
        self.check_revocation(&revoked);
        self.run(DAY * self.day + SECOND - self.community.net.now());
    }

    /// Simulates `years`, then ends all faults and checks that the community can still decide.
    fn run_years(mut self, years: u32) -> Coverage {
        for _ in 0..365 * years {
            self.run_day(true);
        }
        self.partitioned_until = self.partitioned_until.map(|_| 0);
        for owner in self.owners.values_mut() {
            (owner.is_idle, owner.back_on, owner.rival) = (false, 0, None);
        }
        let period = Rules::default().voting_period.as_secs() / DAY.as_secs();
        let has_passed = |world: &Self| world.coverage.get("passed").copied();
        for _ in 0..2 * period {
            self.run_day(false);
        }
        let (before, deadline) = (has_passed(&self), self.day + 100);
        while has_passed(&self) == before {
            assert!(self.day < deadline, "nothing passes any more");
            self.run_day(false);
        }
        self.coverage
    }
}

/// Runs one community per seed, with 3 to 8 founders of which up to f are malicious.
fn run_communities(seeds: std::ops::Range<u64>, years: u32) -> Coverage {
    let mut total = Coverage::new();
    for seed in seeds {
        let (founders, malicious) =
            [(5, 1), (7, 2), (3, 0), (4, 1), (5, 0), (8, 2)][seed as usize % 6];
        for (event, count) in
            World::new(founders, malicious, Rules::default(), seed).run_years(years)
        {
            *total.entry(event).or_default() += count;
        }
    }
    println!("years, {total:?}");
    total
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn properties_hold_for_a_year_in_three_communities() {
    let coverage = run_communities(0..3, 1);
    for event in [
        "passed",
        "rejected",
        "withdrawn",
        "passed at the end of the period",
        "equivocation",
        "death",
        "partition",
        "restored backup",
        "recovery",
        "competing recovery",
        "revoked link",
    ] {
        assert!(coverage.contains_key(event), "no {event} in {coverage:?}");
    }
}

#[test]
#[ignore = "takes minutes; run by .ci/long"]
fn properties_hold_for_five_years_in_sixty_communities() {
    run_communities(3..63, 5);
}

#[test]
#[should_panic(expected = "passed without consent")]
fn consent_check_fails_if_rules_let_one_voter_decide() {
    let mut rules = Rules::default();
    rules.min_yes = Some(1);
    let mut world = World::new(5, 1, rules, 1);
    for owner in world.owners.values_mut() {
        owner.is_idle = true;
    }
    for _ in 0..365 {
        world.run_day(false);
    }
}

#[test]
fn vanished_voter_counts_towards_the_quorum_until_it_is_removed() {
    for is_removed in [false, true] {
        let mut community = Community::new(5, 1);
        community.crash(4);
        community.run_for(14 * DAY);
        if is_removed {
            let (key, cutoff) = (community.id(4), interbot::UnixMillis(0));
            let proposal = community.propose(0, Change::Remove { key, cutoff });
            community.run_for(MINUTE);
            for voter in 1..4 {
                community.vote(voter, proposal, Choice::Yes);
            }
            community.run_for(MINUTE);
        }
        community.crash(3);
        community.submit(0, admission(0));
        community.run_for(MINUTE);
        let opened = community.state(2).proposals().count();
        assert_eq!(opened, usize::from(is_removed));
    }
}
