//! The bots, owners, network and adversary around the model's state. One step is one day.

use std::collections::{BTreeMap, BTreeSet};

use interbot::protocol::membership::{Choice, MemberStatus, Rules};

use super::checker::{BlockRecord, History, Outcome, Stop, check, tolerated};
use super::keys::{KEY_COUNT, Key, Keys, Rng};
use super::lockstep::Lockstep;
use super::state::{
    Body, Change, Id, Observation, Operation, REVISIONS, SLOTS, State, Transaction,
};
use super::variant::{Property, Variant};

/// The voting period in days.
pub(super) const W: usize = 7;
/// The number of days before the network heals.
const DAYS: usize = 120;
/// The day on which a bot that has vanished returns.
const NEVER: usize = usize::MAX;
/// The key that is kept for the final admission.
const LAST_KEY: Key = KEY_COUNT - 1;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// As many voters as tolerated are malicious.
    Hostile,
    /// The same, and all honest owners are idle.
    Unattended,
    /// No founder is malicious.
    Friendly,
    /// All owners are idle, and a voter vanishes every two voting periods.
    Attrition,
    SimpleMajority,
    FixedThreshold,
}

/// What happens on a day besides the bots' own work.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Faults occur, and both the owners and the adversary act at random.
    Turbulent,
    /// The adversary's bots look reachable, but take no part in consensus.
    Obstructed,
}

/// The part of a bot that a backup restores.
#[derive(Clone, Default)]
struct Storage {
    mempool: Vec<Transaction>,
    /// The online days since the bot executed each proposal.
    ages: BTreeMap<Id, usize>,
    height: usize,
}

/// An honest bot and its owner.
#[derive(Clone, Default)]
struct Bot {
    has_active_owner: bool,
    returns_on: usize,
    storage: Storage,
    backup: Storage,
    /// The online days for which each member has been unreachable.
    absences: [usize; KEY_COUNT],
    /// The members whose removal has been proposed during their present absence.
    removal_proposed: Keys,
    /// The owner's future votes, each with its day.
    intentions: Vec<(usize, Id, Choice)>,
}

/// One community from its genesis on. The seed determines its size, its scenario and every event.
pub(super) struct Simulation {
    variant: Variant,
    scenario: Scenario,
    rng: Rng,
    state: State,
    /// An earlier state of the present branch, to which a recovery may roll back.
    snapshot: Option<State>,
    pub(super) history: History,
    bots: Vec<Bot>,
    honest: Keys,
    next_key: Key,
    day: usize,
    height: usize,
    /// The first day after the latest outage of the whole network.
    outage_end: usize,
    days_without_quorum: usize,
    /// Every operation that the adversary has seen, and can replay.
    signed: Vec<Transaction>,
    /// The honest signers of every observation so far, by branch.
    attested: BTreeMap<(usize, Observation), Keys>,
    /// The proposals that have lost a pending vote, for [`Variant::WaitForEveryVote`].
    lost_votes: BTreeSet<Id>,
    /// The pending transactions, with the number of blocks that have omitted each.
    omissions: Vec<(Transaction, usize)>,
}

impl Simulation {
    pub(super) fn new(variant: Variant, seed: u64) -> Self {
        let mut rng = Rng(seed);
        let founders = seed as usize % 10 + 1;
        let (scenario, rules) = match seed / 10 % 8 {
            0..=2 => (Scenario::Hostile, Rules::default()),
            3 => (Scenario::Unattended, Rules::default()),
            4 => (Scenario::Friendly, Rules::default()),
            5 => (Scenario::Attrition, Rules::default()),
            6 => (Scenario::SimpleMajority, Rules::simple_majority()),
            _ => (Scenario::FixedThreshold, Rules::fixed_threshold(51, 3)),
        };
        let state = State::new(variant, founders, rules);
        let mut keys: Vec<Key> = (0..founders).collect();
        rng.shuffle(&mut keys);
        let malicious = match scenario {
            Scenario::Hostile | Scenario::Unattended => keys.drain(..tolerated(founders)).collect(),
            _ => Keys::default(),
        };
        let attention = match scenario {
            Scenario::Unattended | Scenario::Attrition => 0.0,
            _ => rng.pick(&[0.3, 0.6, 1.0]),
        };
        let mut bots = vec![Bot::default(); KEY_COUNT];
        for &key in &keys {
            bots[key].has_active_owner = rng.chance(attention);
        }
        Self {
            variant,
            scenario,
            rng,
            history: History::new(state.members, malicious),
            honest: state.members - malicious,
            state,
            snapshot: None,
            bots,
            next_key: founders,
            day: 0,
            height: 1,
            outage_end: 0,
            days_without_quorum: 0,
            signed: Vec::new(),
            attested: BTreeMap::new(),
            lost_votes: BTreeSet::new(),
            omissions: Vec::new(),
        }
    }

    /// Works like [`new`](Self::new), and compares every step with the library.
    pub(super) fn in_lockstep(variant: Variant, seed: u64) -> Self {
        let mut simulation = Self::new(variant, seed);
        let state = &mut simulation.state;
        state.lockstep = Some(Lockstep::new(seed, state.members.len(), state.rules));
        simulation
    }

    /// Runs until the end, or until a property or an assumption fails.
    pub(super) fn run(&mut self) -> Outcome {
        while self.day < DAYS {
            self.step(Phase::Turbulent)?;
            if self.day.is_multiple_of(40) {
                self.flood()?;
            }
        }
        self.heal()?;
        self.overcome_adversary()
    }

    fn step(&mut self, phase: Phase) -> Outcome {
        self.day += 1;
        let is_turbulent = phase == Phase::Turbulent;
        if is_turbulent {
            self.inject_faults()?;
        }
        let (day, malicious) = (self.day, self.history.malicious);
        let online = (self.honest & self.state.members)
            .filter(|key| self.bots[key].returns_on.max(self.outage_end) <= day);
        let helpers = if is_turbulent && self.rng.chance(0.85) {
            malicious
        } else {
            Keys::default()
        };
        let looks_reachable = !is_turbulent || !(day / (3 * W)).is_multiple_of(3);
        let reachable = online | if looks_reachable { malicious } else { helpers };
        let has_quorum = (reachable & self.state.validators).len() >= self.state.quorum();
        self.history.online = online;
        self.history.online_days += usize::from(has_quorum);
        self.history.was_absent = self.history.was_absent | (self.state.members - online);
        self.days_without_quorum = if has_quorum {
            0
        } else {
            self.days_without_quorum + 1
        };
        check(
            has_quorum || self.scenario != Scenario::Attrition,
            Property::SurvivesAttrition,
        )?;

        if is_turbulent {
            self.run_owners();
        }
        self.run_observers(reachable, has_quorum);
        if self.variant == Variant::AutomaticPromotion && has_quorum && day.is_multiple_of(W) {
            for key in (self.state.members - self.state.voters).iter() {
                self.state.set_status(key, Some(MemberStatus::Candidate));
            }
        }
        let mut mempool = self.gossip(phase);
        let max_blocks = if is_turbulent {
            1 + self.rng.below(6)
        } else {
            30
        };
        for _ in 0..max_blocks {
            if !self.produce_block(&mut mempool, online | helpers)? {
                break;
            }
        }
        for key in online.iter() {
            self.bots[key].storage.mempool.clone_from(&mempool);
        }
        Ok(())
    }

    fn inject_faults(&mut self) -> Outcome {
        if self.scenario == Scenario::Attrition {
            let alive: Vec<Key> = (self.state.voters & self.history.online).iter().collect();
            if self.day % (2 * W) == 1 && alive.len() > self.state.max_faulty() + 2 {
                self.bots[self.rng.pick(&alive)].returns_on = NEVER;
            }
            return Ok(());
        }
        if self.rng.chance(0.01) {
            self.outage_end = self.day + 1 + self.rng.below(3 * W);
        }
        for key in self.honest.iter() {
            let bot = &mut self.bots[key];
            match self.rng.fraction() {
                ..0.002 => bot.returns_on = NEVER,
                // An outage, an eclipse, or the minority side of a partition.
                0.002..0.015 => {
                    bot.returns_on = bot.returns_on.max(self.day + 1 + self.rng.below(3 * W))
                }
                0.015..0.03 => bot.backup = bot.storage.clone(),
                0.03..0.045 => self.restore_backup(key)?,
                // The wall clock jumps ahead.
                0.045..0.08 if self.variant == Variant::WallClock => {
                    for proposal in self.state.proposals.values() {
                        *bot.storage.ages.entry(proposal.id).or_default() += W;
                    }
                }
                _ => {}
            }
        }
        if self.rng.chance(0.05) {
            self.snapshot = Some(self.state.clone());
        }
        if self.rng.chance(if self.days_without_quorum > 2 * W {
            0.1
        } else {
            0.004
        }) {
            let base = self.snapshot.take().filter(|_| self.rng.chance(0.5));
            self.recover(base);
        }
        if self.variant == Variant::RecoveryFromPeer
            && !(self.history.malicious & self.state.members).is_empty()
        {
            self.state.recover(self.history.malicious);
            check(
                !(self.state.voters & self.honest).is_empty(),
                Property::Consent,
            )?;
        }
        Ok(())
    }

    /// Restores a bot's backup, which is empty if it has made none.
    fn restore_backup(&mut self, key: Key) -> Outcome {
        let height_of = |other: Key| self.bots[other].storage.height;
        let peers_height = (self.history.online - Keys::of(key))
            .iter()
            .map(height_of)
            .max();
        let mut restored = self.bots[key].backup.clone();
        if self.variant != Variant::NoStartupSync {
            restored.height = restored.height.max(peers_height.unwrap_or(0));
        }
        if let Some(last) = self.history.last_block
            && last.signers.contains(key)
            && restored.height < last.height
        {
            // These validators would certify a second block at the last height. If no peer could
            // have corrected the bot, it counts as faulty (section 16).
            let behind = (last.validators & self.honest).filter(|other| {
                height_of(other) < last.height && self.bots[other].returns_on != NEVER
            });
            let willing = behind | (last.validators & self.history.malicious) | Keys::of(key);
            let is_faulty = peers_height < Some(last.height);
            check(
                is_faulty || willing.len() < last.quorum.max(2),
                Property::Agreement,
            )?;
        }
        self.bots[key].storage = restored;
        self.history.delivered.clear();
        Ok(())
    }

    /// Lets the active owners recover from `base`, or from the present state.
    fn recover(&mut self, base: Option<State>) {
        let members = base.as_ref().unwrap_or(&self.state).members;
        let voters = (self.honest & members)
            .filter(|key| self.bots[key].has_active_owner && self.bots[key].returns_on != NEVER);
        let is_refused =
            self.variant == Variant::RecoveryOnlyWithoutQuorum && self.days_without_quorum == 0;
        if voters.is_empty() || is_refused {
            return;
        }
        if let Some(base) = base {
            self.state = base;
        }
        self.state.recover(voters);
        self.history.handle_recovery(voters);
        self.height += 1;
        self.days_without_quorum = 0;
        // An unattended bot does not follow.
        for key in (self.honest - voters).iter() {
            self.bots[key].returns_on = NEVER;
        }
    }

    fn submit(&mut self, author: Key, operation: Operation) {
        let transaction = self.state.sign(author, operation);
        insert(&mut self.bots[author].storage.mempool, transaction);
        self.signed.push(transaction);
    }

    /// Votes on the proposal that the owner was shown, if one with its number exists.
    fn vote(&mut self, voter: Key, id: Id, choice: Choice) {
        if let Some(proposal) = self.state.proposals.get(&id.number) {
            let operation = Operation::Vote(id, choice, proposal.revisions[voter] + 1);
            self.history
                .commanded_votes
                .insert((voter, id, choice == Choice::Yes));
            self.submit(voter, operation);
        }
    }

    fn run_owners(&mut self) {
        for key in (self.honest & self.state.members).iter() {
            let bot = &mut self.bots[key];
            if !bot.has_active_owner || bot.returns_on == NEVER {
                continue;
            }
            let due: Vec<_> = bot
                .intentions
                .extract_if(.., |(day, ..)| *day <= self.day)
                .collect();
            for (_, id, choice) in due {
                self.vote(key, id, choice);
            }
            if !self.history.online.contains(key) {
                continue;
            }
            let (stamp, draw) = (self.state.stamp(key), self.rng.fraction());
            if draw < 0.03 && self.state.voters.contains(key) {
                let change = self.random_change(key);
                self.submit(key, Operation::Propose(stamp, change));
            } else if draw < 0.034
                && self
                    .history
                    .is_tolerable(self.history.entitled - Keys::of(key))
            {
                let operation = self
                    .rng
                    .pick(&[Operation::Resign(stamp), Operation::Exit(stamp)]);
                self.history
                    .commanded_departures
                    .push(self.state.sign(key, operation));
                self.submit(key, operation);
            } else if draw < 0.05 && !self.state.proposals.is_empty() {
                let ids: Vec<Id> = self
                    .state
                    .proposals
                    .values()
                    .map(|proposal| proposal.id)
                    .collect();
                let id = self.rng.pick(&ids);
                self.submit(key, Operation::Withdraw(id));
            }
        }
    }

    const fn uses_preset(&self) -> bool {
        matches!(
            self.scenario,
            Scenario::SimpleMajority | Scenario::FixedThreshold
        )
    }

    fn random_change(&mut self, author: Key) -> Change {
        let draw = self.rng.fraction();
        if draw < 0.1 {
            let mut rules = Rules::default();
            rules.early_threshold = self.rng.pick(&[Some(25), Some(51), Some(66), None]);
            return Change::Amend(rules);
        }
        if draw >= 0.4 || self.next_key == LAST_KEY {
            let key = self.rng.below(self.next_key);
            let promotion = Change::MakeVoter(key);
            return self.rng.pick(&[
                Change::Remove(key),
                Change::MakeLearner(key),
                promotion,
                promotion,
            ]);
        }
        let key = self.next_key;
        self.next_key += 1;
        if !self.honest.contains(author)
            || (self.scenario == Scenario::Hostile && self.rng.chance(0.3))
        {
            self.history.malicious.set(key, true);
        } else {
            self.honest.set(key, true);
            self.bots[key].has_active_owner = self.rng.chance(0.7);
            self.bots[key].returns_on = if self.rng.chance(0.2) { NEVER } else { 0 };
        }
        if self.uses_preset() || self.rng.chance(0.5) {
            Change::MakeVoter(key)
        } else {
            Change::MakeLearner(key)
        }
    }

    /// Returns `false` for a proposal with which an owner would knowingly give up control.
    fn is_acceptable(&self, author: Key, change: Change) -> bool {
        let Some(subject) = change.subject() else {
            return self.honest.contains(author) && !self.uses_preset();
        };
        let mut voters = self.history.entitled;
        voters.set(subject, change == Change::MakeVoter(subject));
        self.history.is_tolerable(voters)
    }

    /// Advances the timers (M-39), and submits removals and activations (M-42, M-43).
    fn run_observers(&mut self, reachable: Keys, has_quorum: bool) {
        let members = self.state.members;
        for key in (self.honest & members).iter() {
            let (bot, is_online) = (&mut self.bots[key], self.history.online.contains(key));
            let is_counting = (is_online && has_quorum)
                || (self.variant == Variant::OfflineTime && bot.returns_on != NEVER);
            if !is_counting {
                continue;
            }
            for proposal in self.state.proposals.values() {
                *bot.storage.ages.entry(proposal.id).or_default() += 1;
            }
            for other in members.iter() {
                if other == key || (is_online && reachable.contains(other)) {
                    bot.absences[other] = 0;
                    bot.removal_proposed.set(other, false);
                } else {
                    bot.absences[other] += 1;
                }
            }
            let overdue = (members - bot.removal_proposed)
                .iter()
                .find(|other| bot.absences[*other] >= 4 * W);
            let stamp = self.state.stamp(key);
            match (self.state.status(key), overdue) {
                (Some(MemberStatus::Candidate | MemberStatus::Suspended), _) => {
                    self.submit(key, Operation::Activate(stamp));
                }
                (Some(MemberStatus::Validator), Some(other)) => {
                    self.submit(key, Operation::Propose(stamp, Change::Remove(other)));
                }
                _ => {}
            }
        }
    }

    /// Returns the common mempool of the bots that are online (M-34).
    fn gossip(&mut self, phase: Phase) -> Vec<Transaction> {
        let mut mempool = Vec::new();
        for key in self.history.online.iter() {
            for transaction in &self.bots[key].storage.mempool {
                insert(&mut mempool, *transaction);
            }
        }
        if phase == Phase::Turbulent && !self.history.malicious.is_empty() {
            for transaction in self.attacks() {
                if self.rng.chance(0.3) {
                    insert(&mut mempool, transaction);
                }
            }
        }
        mempool.retain(|transaction| self.state.is_valid(transaction));

        let offline = (self.honest & self.state.members) - self.history.online;
        if offline.iter().all(|key| self.bots[key].returns_on == NEVER) {
            for transaction in &mempool {
                if let Body::Signed(voter, Operation::Vote(id, _, revision)) = transaction.body
                    && self.honest.contains(voter)
                    && !self
                        .attested
                        .contains_key(&(self.state.branch, Observation::PeriodOver(id)))
                {
                    self.history.delivered.insert((id, voter), revision);
                }
            }
        }
        mempool
    }

    /// Lets the honest validators attest (M-40, M-41), and returns the resulting transactions.
    fn attest(&mut self, mempool: &[Transaction]) -> Vec<Transaction> {
        let state = &self.state;
        let is_blocked = |id| {
            let has_vote = mempool
                .iter()
                .any(|transaction| voted_on(transaction) == Some(id));
            (has_vote && self.variant != Variant::IgnorePendingVotes)
                || self.lost_votes.contains(&id)
        };
        let attesters = self.history.online & state.validators;
        let periods = state
            .proposals
            .values()
            .filter(|proposal| !is_blocked(proposal.id))
            .map(|proposal| {
                let is_due = |key: Key| self.bots[key].storage.ages.get(&proposal.id) > Some(&W);
                (
                    attesters.filter(is_due),
                    Observation::PeriodOver(proposal.id),
                )
            });
        let absences = state.validators.iter().map(|subject| {
            let is_due = |key: Key| self.bots[key].absences[subject] >= W;
            (
                attesters.filter(is_due),
                Observation::Absent(subject, state.stamp(subject)),
            )
        });
        let mut transactions = Vec::new();
        for (signers, observation) in periods
            .chain(absences)
            .filter(|(signers, _)| !signers.is_empty())
        {
            let all = self
                .attested
                .entry((state.branch, observation))
                .or_default();
            *all = *all | signers;
            transactions.push(Transaction {
                branch: state.branch,
                body: Body::Attested(signers, observation),
            });
        }
        transactions
    }

    /// Returns what the adversary signs, replays or assembles from old attestations.
    fn attacks(&mut self) -> Vec<Transaction> {
        let malicious = self.history.malicious;
        let mut transactions = Vec::new();
        for key in (malicious & self.state.members).iter() {
            let stamp = self.state.stamp(key);
            let mut operations = vec![Operation::Activate(stamp)];
            if self.rng.chance(0.15) {
                operations.push(Operation::Propose(stamp, self.random_change(key)));
            }
            if self.rng.chance(0.003) {
                operations.push(Operation::Resign(stamp));
            }
            for proposal in self.state.proposals.values() {
                if self.rng.chance(0.3) {
                    let mut choices = [Choice::Yes, Choice::No];
                    if !malicious.contains(proposal.author) {
                        self.rng.shuffle(&mut choices);
                    }
                    // Signing both choices is an equivocation.
                    for &choice in &choices[..1 + usize::from(self.rng.chance(0.1))] {
                        operations.push(Operation::Vote(
                            proposal.id,
                            choice,
                            proposal.revisions[key] + 1,
                        ));
                    }
                }
                if proposal.author == key && self.rng.chance(0.02) {
                    operations.push(Operation::Withdraw(proposal.id));
                }
            }
            transactions.extend(
                operations
                    .into_iter()
                    .map(|operation| self.state.sign(key, operation)),
            );
        }
        for _ in 0..self.signed.len().min(6) {
            transactions.push(self.rng.pick(&self.signed));
        }
        let periods = self
            .state
            .proposals
            .values()
            .map(|proposal| (self.state.branch, Observation::PeriodOver(proposal.id)));
        let absences = self
            .attested
            .keys()
            .copied()
            .filter(|(_, observation)| matches!(observation, Observation::Absent(..)));
        for (branch, observation) in periods.chain(absences).filter(|_| self.rng.chance(0.7)) {
            let honest = self
                .attested
                .get(&(branch, observation))
                .copied()
                .unwrap_or_default();
            transactions.push(Transaction {
                branch,
                body: Body::Attested(honest | malicious, observation),
            });
        }
        transactions
    }

    /// Checks on a copy of the state that the adversary runs out of transactions while no time
    /// passes.
    fn flood(&self) -> Outcome {
        let mut state = self.state.clone();
        let attackers = (self.history.malicious & self.history.entitled).len();
        let open = state.proposals.len();
        let votes = usize::from(REVISIONS) * (attackers * SLOTS + open);
        let bound = open + attackers * (1 + 2 * SLOTS + votes);
        let mut total = 0;
        loop {
            let before = total;
            for key in (self.history.malicious & state.members).iter() {
                let stamp = state.stamp(key);
                let mut operations = vec![
                    Operation::Activate(stamp),
                    Operation::Propose(stamp, Change::Remove(key)),
                ];
                for proposal in state.proposals.values() {
                    let revision = proposal.revisions[key].saturating_add(1);
                    operations.push(Operation::Vote(proposal.id, Choice::No, revision));
                    if proposal.author == key && revision > REVISIONS {
                        operations.push(Operation::Withdraw(proposal.id));
                    }
                }
                for operation in operations {
                    let transaction = state.sign(key, operation);
                    let is_valid = state.is_valid(&transaction);
                    if is_valid {
                        state.execute(&transaction, u64::MAX - total as u64);
                    }
                    total += usize::from(is_valid || self.variant == Variant::FailedTransactions);
                }
            }
            check(total <= bound, Property::BoundedGrowth)?;
            if total == before {
                return Ok(());
            }
        }
    }

    /// Commits a block if a quorum is among the `participants`. Returns `false` if there is none,
    /// or if the leader has no valid transaction.
    fn produce_block(
        &mut self,
        mempool: &mut Vec<Transaction>,
        participants: Keys,
    ) -> Result<bool, Stop> {
        let (validators, quorum) = (self.state.validators, self.state.quorum());
        let signers = validators & participants;
        if signers.len() < quorum || self.history.online.is_empty() {
            return Ok(false);
        }
        let first = match self.variant {
            Variant::FixedLeader => 0,
            _ => self.height % validators.len(),
        };
        let mut leaders = validators.iter().chain(validators.iter()).skip(first);
        let leader = leaders
            .find(|key| signers.contains(*key))
            .expect("a quorum is not empty");
        let mut block = [mempool.clone(), self.attest(mempool)].concat();
        if !self.honest.contains(leader) {
            let mut censored = self.attacks();
            censored.extend(block.iter().filter(|_| self.rng.chance(0.2)));
            self.rng.shuffle(&mut censored);
            // If the adversary has nothing to propose, the next honest leader takes over.
            if censored
                .iter()
                .any(|transaction| self.state.is_valid(transaction))
            {
                block = censored;
            }
        }
        let record = BlockRecord {
            height: self.height,
            validators,
            quorum,
            signers,
        };
        let mut committed = Vec::new();
        for transaction in block {
            if !committed.contains(&transaction) && self.state.is_valid(&transaction) {
                self.history.last_block = Some(record);
                self.commit(&transaction)?;
                committed.push(transaction);
            }
        }
        if committed.is_empty() {
            return Ok(false);
        }
        mempool.retain(|transaction| !committed.contains(transaction));
        for invalid in mempool.extract_if(.., |transaction| !self.state.is_valid(transaction)) {
            if self.variant == Variant::WaitForEveryVote {
                self.lost_votes.extend(voted_on(&invalid));
            }
        }
        self.count_omissions(mempool, validators)?;
        for key in self.history.online.iter() {
            self.bots[key].storage.height = self.height;
        }
        self.height += 1;
        Ok(true)
    }

    /// Checks that no transaction has waited for a whole rotation of the same `validators`.
    fn count_omissions(&mut self, mempool: &[Transaction], validators: Keys) -> Outcome {
        let previous = std::mem::take(&mut self.omissions);
        if self.state.validators == validators {
            for transaction in mempool {
                let earlier = previous.iter().find(|(other, _)| other == transaction);
                let count = earlier.map_or(1, |(_, count)| count + 1);
                check(count <= validators.len(), Property::NoCensorship)?;
                self.omissions.push((*transaction, count));
            }
        }
        Ok(())
    }

    /// Executes a valid transaction, and lets the bots and their owners react to it.
    fn commit(&mut self, transaction: &Transaction) -> Outcome {
        self.history.execute(&mut self.state, transaction)?;
        let Body::Signed(author, operation) = transaction.body else {
            return Ok(());
        };
        if !self.honest.contains(author) {
            self.signed.push(*transaction);
        }
        match operation {
            Operation::Propose(_, change) => {
                let id = self.state.proposals[&self.state.last_number].id;
                let is_acceptable = self.is_acceptable(author, change);
                for key in self.honest.iter() {
                    let bot = &mut self.bots[key];
                    if let Change::Remove(subject) = change {
                        bot.removal_proposed
                            .set(subject, self.variant != Variant::RepeatedRemoval);
                    }
                    let votes = if bot.has_active_owner {
                        self.rng.pick(&[0, 1, 1, 1, 2])
                    } else {
                        0
                    };
                    for _ in 0..votes {
                        let choice = if is_acceptable && self.rng.chance(0.8) {
                            Choice::Yes
                        } else {
                            Choice::No
                        };
                        bot.intentions
                            .push((self.day + 1 + self.rng.below(W + 1), id, choice));
                    }
                }
            }
            Operation::Activate(_) => {
                for bot in &mut self.bots {
                    bot.absences[author] = 0;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn wait(&mut self, days: usize) -> Outcome {
        (0..days).try_for_each(|_| self.step(Phase::Obstructed))
    }

    fn has_honest_quorum(&self) -> bool {
        (self.history.online & self.state.validators).len() >= self.state.quorum()
    }

    /// Ends all outages, and checks that the open proposals are closed.
    fn heal(&mut self) -> Outcome {
        for bot in self.bots.iter_mut().filter(|bot| bot.returns_on != NEVER) {
            bot.returns_on = 0;
        }
        self.outage_end = 0;
        // A validator that learns of a proposal late delays its end by up to W.
        self.wait(2 * W + 3)?;
        let is_overdue = self
            .state
            .proposals
            .values()
            .any(|proposal| self.history.age(proposal.id) > 2 * W + 2);
        check(
            !(is_overdue && self.has_honest_quorum()),
            Property::Liveness,
        )?;
        if self.history.malicious.is_empty()
            && self.scenario != Scenario::SimpleMajority
            && self.rng.chance(0.2)
        {
            self.wait(7 * W + 2 * W * (self.state.members - self.history.online).len())?;
            check(
                self.state.proposals.is_empty() || self.days_without_quorum > 0,
                Property::Quiescence,
            )?;
        }
        Ok(())
    }

    /// Checks that the active owners can remove a malicious member, or else admit a learner, while
    /// the adversary obstructs them.
    fn overcome_adversary(&mut self) -> Outcome {
        let active = |this: &Self| {
            this.history
                .online
                .filter(|key| this.bots[key].has_active_owner)
        };
        let owners = |this: &Self| active(this) & this.state.voters;
        let can_decide = |this: &Self| {
            owners(this).len() >= this.state.minimum(this.state.voters) && this.has_honest_quorum()
        };
        if self.scenario == Scenario::SimpleMajority || active(self).is_empty() {
            return Ok(());
        }
        if !can_decide(self) {
            self.recover(None);
            self.wait(1)?;
            check(can_decide(self), Property::NoDeadEnd)?;
        }
        let (target, goal) = match (self.history.malicious & self.state.members).iter().next() {
            Some(key) => (key, Change::Remove(key)),
            None => (LAST_KEY, Change::MakeLearner(LAST_KEY)),
        };
        let was_member = self.state.members.contains(target);
        for _ in 0..2 * W + 6 {
            if self.state.members.contains(target) != was_member {
                return Ok(());
            }
            // The adversary occupies the subject with its own proposals, and votes no on all.
            for key in (self.history.malicious & self.state.voters).iter() {
                let mut operations = vec![Operation::Propose(
                    self.state.stamp(key),
                    Change::MakeVoter(target),
                )];
                let proposals = self.state.proposals.values();
                operations.extend(
                    proposals.map(|proposal| Operation::Vote(proposal.id, Choice::No, REVISIONS)),
                );
                for operation in operations {
                    let transaction = self.state.sign(key, operation);
                    if self.state.is_valid(&transaction) {
                        self.commit(&transaction)?;
                    }
                }
            }
            let mut wanted: Vec<_> = self.state.proposals.values().copied().collect();
            wanted.retain(|proposal| {
                proposal.change == goal
                    && !proposal.is_void
                    && self.honest.contains(proposal.author)
            });
            for key in owners(self).iter() {
                if wanted.is_empty() {
                    self.submit(key, Operation::Propose(self.state.stamp(key), goal));
                }
                for proposal in wanted.iter().filter(|proposal| !proposal.yes.contains(key)) {
                    self.vote(key, proposal.id, Choice::Yes);
                }
            }
            self.wait(1)?;
        }
        Err(Stop::Violation(Property::Liveness))
    }
}

fn insert(mempool: &mut Vec<Transaction>, transaction: Transaction) {
    if !mempool.contains(&transaction) {
        mempool.push(transaction);
    }
}

/// Returns the proposal on which `transaction` votes, if it is a vote.
const fn voted_on(transaction: &Transaction) -> Option<Id> {
    match transaction.body {
        Body::Signed(_, Operation::Vote(id, ..)) => Some(id),
        _ => None,
    }
}
