//! Soak tests: a voting community with a Byzantine member lives through a series of mishaps.
//!
//! Each episode lasts eight minutes, in which the bots post, write and vote while something goes
//! wrong. All hosts are then suspended for up to twelve days, so that 60 episodes span about a
//! year.
//!
//! The test plays the owners, and does only what the owners' guide asks of them. They vote, start
//! bots that are down, and invite those that are not members. At the end, they recover if the quorum
//! is gone for good. They pass on no address except in an invitation or with a checkpoint.
//!
//! `INTERBOT_SEED` repeats one seed. A failure is shrunk to the episodes that matter.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use interbot::api::{Choice, MemberStatus, ProposalSubject, ProposedChange, Rules};
use interbot::prelude::*;
use interbot::sim::{Attack, Fault, FaultPoint, Sim, strategies};
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use crate::sim_faults::{Posts, numbered, running};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR_MS: i64 = 3_600_000;

#[derive(Clone, Debug)]
struct Episode {
    before: Vec<Work>,
    /// Selects the bot that has the mishap.
    victim: usize,
    mishap: Mishap,
    after: Vec<Work>,
    idle_hours: u32,
}

/// A delay in milliseconds, the selector of a bot, and what that bot does.
type Work = (u64, usize, Operation);

#[derive(Clone, Copy, Debug)]
enum Operation {
    Post,
    /// Reads a key, and then writes a value of this size or deletes it.
    Write {
        is_shared: bool,
        key: u8,
        bytes: Option<usize>,
    },
}

#[derive(Clone, Copy, Debug)]
enum Mishap {
    /// A fault that lasts for at most a minute.
    Brief(Fault),
    /// The wall clock is wrong by this many milliseconds until the next episode.
    WrongClock(i64),
    /// The bot writes while it is cut off, and then stays down for this many episodes.
    Absence(usize),
    /// The bot is backed up, writes, and is restored at once.
    RecentBackup,
    RollingRestart,
    NewAddress,
    /// The bot crashes for good in the middle of a write, and is voted out.
    LostKey,
    /// The bot is voted out, and is invited again after this many episodes.
    Removal(usize),
    Applicant,
}

fn episode() -> impl Strategy<Value = Episode> {
    let write = (
        any::<bool>(),
        0..4_u8,
        prop::option::weighted(0.7, 0..3_000_usize),
    );
    let operation = prop_oneof![
        2 => Just(Operation::Post),
        3 => write.prop_map(|(is_shared, key, bytes)| Operation::Write { is_shared, key, bytes }),
    ];
    let work = || prop::collection::vec((0..10_000_u64, 0..1_000_usize, operation.clone()), 0..6);
    let disk = prop_oneof![
        Just(Fault::BackUp),
        Just(Fault::RestoreBackup),
        Just(Fault::LoseDisk),
        Just(Fault::Crash(FaultPoint::TornWrite)),
    ];
    // An offset of years is a dead clock battery, which only sets a clock back.
    let offset = prop_oneof![
        -HOUR_MS / 2..HOUR_MS / 2,
        -14 * HOUR_MS..14 * HOUR_MS,
        -20 * 365 * 24 * HOUR_MS..0,
    ];
    let mishap = prop_oneof![
        8 => strategies::recoverable_fault().prop_map(Mishap::Brief),
        4 => disk.prop_map(Mishap::Brief),
        2 => offset.prop_map(Mishap::WrongClock),
        2 => prop_oneof![1..5_usize, 10..30_usize].prop_map(Mishap::Absence),
        1 => Just(Mishap::RecentBackup),
        1 => Just(Mishap::RollingRestart),
        2 => Just(Mishap::NewAddress),
        1 => Just(Mishap::LostKey),
        1 => (1..5_usize).prop_map(Mishap::Removal),
        1 => Just(Mishap::Applicant),
    ];
    (work(), 0..1_000_usize, mishap, work(), 0..12 * 24_u32).prop_map(
        |(before, victim, mishap, after, idle_hours)| Episode {
            before,
            victim,
            mishap,
            after,
            idle_hours,
        },
    )
}

/// The bots that the owners want to vote out.
type Unwanted = Rc<RefCell<BTreeSet<BotId>>>;

/// Votes on every proposal twice a minute, and proposes the removals that are wanted.
async fn owner(bot: Bot, unwanted: Unwanted) -> Result<(), Error> {
    loop {
        bot.sleep(MINUTE / 2).await?;
        // An applicant has no ledger yet.
        let (Ok(proposals), Ok(health)) = (bot.proposals().await, bot.health().await) else {
            continue;
        };
        let mut to_propose = unwanted.borrow().clone();
        for proposal in proposals {
            let is_wanted = match &proposal.change {
                ProposalSubject::Remove { bot, .. } => to_propose.remove(&bot.id),
                _ => true,
            };
            if proposal.own_vote.is_none() {
                let choice = if is_wanted { Choice::Yes } else { Choice::No };
                // This fails on a bot that has no vote.
                bot.vote(proposal.id, choice).detach();
            }
        }
        let members = bot.members().await?;
        to_propose.retain(|id| members.iter().any(|member| member.id == *id));
        if let Some(member) = to_propose
            .first()
            .filter(|_| health.pending_submissions == 0)
        {
            // With a cutoff, the entries of the member would be in doubt.
            let (member, cutoff_at) = (member.to_string(), Some(UnixMillis(u64::MAX)));
            bot.propose(ProposedChange::remove(member, cutoff_at), "")
                .detach();
        }
    }
}

struct Soak {
    sim: Sim,
    posts: Posts,
    unwanted: Unwanted,
    byzantine: BotId,
    dead: BTreeSet<BotId>,
    /// The episode in which each absent bot returns, or each removed bot is invited again.
    returns: BTreeMap<BotId, usize>,
    applicants: usize,
    writes: Rc<RefCell<usize>>,
}

impl Soak {
    /// Returns the honest bots that have kept their keys, and are not absent or voted out.
    fn present(&self) -> Vec<Bot> {
        let mut bots = self.sim.bots();
        bots.retain(|bot| {
            let id = bot.id();
            id != self.byzantine && !self.dead.contains(&id) && !self.returns.contains_key(&id)
        });
        bots
    }

    fn pick(&self, selector: usize) -> Bot {
        let bots = self.present();
        bots[selector % bots.len()].clone()
    }

    fn start(&self, bot: &Bot, operation: Operation) {
        let (handle, posts, writes) = (bot.clone(), self.posts.clone(), self.writes.clone());
        let unique = self.sim.now().as_nanos();
        // An operation can fail, for example on a bot that is not a member or has a wrong clock.
        self.sim.spawn(bot, async move {
            let Operation::Write {
                is_shared,
                key,
                bytes,
            } = operation
            else {
                return drop(posts.publish(handle).await);
            };
            let kind = if is_shared {
                api::MergeKind::LastWriterWins
            } else {
                api::MergeKind::PerAuthor
            };
            let (namespace, key) = (String::from("soak"), key.to_string());
            // The model learns from this read which value the write supersedes.
            let get = api::Get::new(namespace.clone(), key.clone()).with_kind(kind);
            let _ = handle.request(get).await;
            let request: api::Request = match bytes {
                None => api::Delete::new(namespace, key).with_kind(kind).into(),
                Some(bytes) => {
                    let value = api::Json::from_raw(format!("\"{unique:<bytes$}\""));
                    api::Put::new(namespace, key, value).with_kind(kind).into()
                }
            };
            if handle.send_request(request).await.is_ok() {
                *writes.borrow_mut() += 1;
            }
        });
    }

    async fn work(&self, work: &[Work]) {
        for &(after_ms, bot, operation) in work {
            self.sim.sleep(Duration::from_millis(after_ms + 1)).await;
            self.start(&self.pick(bot), operation);
        }
    }

    /// Returns the running member with the newest ledger, and the height of that ledger.
    async fn best_informed(&self) -> Option<(Bot, u64)> {
        let mut best: Option<(Bot, u64)> = None;
        for bot in running(&self.sim) {
            if let Some(Ok(status)) = self.sim.timeout(SECOND, bot.status()).await
                && let Some(height) = status.height.filter(|_| status.is_member)
                && best.as_ref().is_none_or(|(_, best)| *best < height)
            {
                best = Some((bot, height));
            }
        }
        best
    }

    /// Returns `true` if the voters still have a quorum once `victim` is gone.
    ///
    /// A lost key or a removal is left out otherwise: the Byzantine member never signs, so nothing
    /// would be decided in the remaining episodes.
    async fn can_spare(&self, victim: &Bot) -> bool {
        let Some((witness, _)) = self.best_informed().await else {
            return false;
        };
        let (Ok(members), Ok(health)) = (witness.members().await, witness.health().await) else {
            return false;
        };
        let signers = members.iter().filter(|member| {
            member.status == Some(MemberStatus::Voter)
                && ![victim.id(), self.byzantine].contains(&member.id)
                && !self.unwanted.borrow().contains(&member.id)
        });
        self.present().len() > 2 && signers.count() >= health.thresholds.quorum
    }

    async fn befall(&mut self, number: usize, bot: Bot, mishap: Mishap) {
        let sim = self.sim.clone();
        let write = Operation::Write {
            is_shared: true,
            key: 0,
            bytes: Some(2_000),
        };
        match mishap {
            Mishap::Brief(fault) => sim.inject(&bot, fault).await,
            Mishap::WrongClock(offset_ms) => sim.set_clock_offset(&bot, offset_ms),
            // Somebody has to stay, to do the work.
            Mishap::Absence(_) if self.present().len() <= 2 => {}
            Mishap::Absence(episodes) => {
                sim.partition([&bot], []);
                self.start(&bot, write);
                sim.sleep(SECOND).await;
                sim.stop(&bot).await;
                sim.heal();
                self.returns.insert(bot.id(), number + episodes);
            }
            Mishap::RecentBackup => {
                let backup = sim.back_up(&bot);
                self.start(&bot, write);
                self.start(&self.pick(number), Operation::Post);
                sim.sleep(10 * SECOND).await;
                sim.restore(&bot, &backup).await;
            }
            Mishap::RollingRestart => {
                for bot in self.present() {
                    sim.inject(&bot, Fault::Restart).await;
                    sim.sleep(5 * SECOND).await;
                }
            }
            Mishap::NewAddress => drop(sim.change_address(&bot).await),
            Mishap::LostKey | Mishap::Removal(_) if !self.can_spare(&bot).await => {}
            Mishap::LostKey => {
                self.start(&bot, write);
                sim.sleep(Duration::from_millis(20)).await;
                sim.crash(&bot);
                self.dead.insert(bot.id());
                self.unwanted.borrow_mut().insert(bot.id());
                self.invite_applicant().await;
            }
            Mishap::Removal(episodes) => {
                self.unwanted.borrow_mut().insert(bot.id());
                self.returns.insert(bot.id(), number + episodes);
            }
            Mishap::Applicant => self.invite_applicant().await,
        }
    }

    async fn invite_applicant(&mut self) {
        if self.applicants > 0 && self.invite(self.sim.bots().len()).await {
            self.applicants -= 1;
        }
    }

    /// Starts the bot with this index with a new invitation, unless there is no quorum for one.
    async fn invite(&self, index: usize) -> bool {
        let Some((sponsor, _)) = self.best_informed().await else {
            return false;
        };
        // A member that has lost its disk may itself be needed for the quorum.
        let role = match self.sim.bots().get(index) {
            Some(bot) if sponsor.member(bot.id()).await.is_ok() => api::InvitedRole::Rejoin,
            _ => api::InvitedRole::Voter,
        };
        let ask = async |bot: &Bot| self.sim.timeout(MINUTE, bot.invite_as(role)).await?.ok();
        let Some(mut invitation) = ask(&sponsor).await else {
            return false;
        };
        for other in running(&self.sim) {
            let warning = invitation.warning.as_deref().unwrap_or_default();
            if warning.contains("let another voter invite") {
                invitation = ask(&other).await.unwrap_or(invitation);
            }
        }
        self.sim.join(&format!("bot{index}"), invitation).await;
        true
    }

    /// Starts the bots that are down, and invites those that are not members. Returns `true` if all
    /// were members.
    async fn tend(&self) -> bool {
        let (mut are_members, present) = (true, self.present());
        for (index, bot) in self.sim.bots().iter().enumerate() {
            if present.iter().all(|other| other.id() != bot.id()) {
                continue;
            }
            if !self.sim.is_running(bot) {
                self.sim.restart(bot).await;
            }
            let bot = self.sim.bots()[index].clone();
            if !bot.status().await.is_ok_and(|status| status.is_member) {
                are_members = false;
                self.invite(index).await;
            }
        }
        are_members
    }

    fn welcome_back(&mut self, episode: usize) {
        let mut unwanted = self.unwanted.borrow_mut();
        self.returns.retain(|id, at| {
            if *at <= episode {
                unwanted.remove(id);
            }
            *at > episode
        });
    }

    async fn live(&mut self, number: usize, episode: &Episode) {
        let sim = self.sim.clone();
        self.welcome_back(number);
        self.tend().await;
        sim.sleep(MINUTE).await;
        self.work(&episode.before).await;
        sim.lift_faults();
        self.befall(number, self.pick(episode.victim), episode.mishap)
            .await;
        self.work(&episode.after).await;
        sim.sleep(MINUTE).await;
        if !matches!(episode.mishap, Mishap::WrongClock(_)) {
            sim.lift_faults();
        }
        self.tend().await;
        sim.sleep(5 * MINUTE).await;
        sim.fast_forward(60 * MINUTE * episode.idle_hours).await;
    }

    /// Starts a new branch if the ledger has too few voters that will ever sign again.
    ///
    /// A lost key and the Byzantine member together can exceed the tolerance for liveness, which is
    /// less than a third of the voters. A community that stalls for any other reason gets no help.
    async fn recover_lost_quorum(&self) -> Result<(), Error> {
        let (leader, _) = self.best_informed().await.expect("a member is running");
        let mut honest = leader.members().await?;
        honest.retain(|member| member.id != self.byzantine);
        let has_lost_key = honest.iter().any(|member| self.dead.contains(&member.id));
        honest.retain(|member| !self.dead.contains(&member.id));
        let signers = honest
            .iter()
            .filter(|member| member.status == Some(MemberStatus::Voter));
        if !has_lost_key || signers.count() >= leader.health().await?.thresholds.quorum {
            return Ok(());
        }

        println!("the owners recover from a lost quorum");
        let prepare =
            api::PrepareRecovery::new(honest.iter().map(|member| member.id.to_string()).collect());
        let checkpoint = leader.request(prepare).await?.checkpoint;
        leader
            .request(api::ConfirmCheckpoint::new(checkpoint))
            .await?;
        let source = format!("{}@{}", leader.id(), leader.status().await?.addresses[0]);
        for bot in self.present() {
            if bot.status().await?.is_member {
                let source = Some(source.clone());
                let fetch = api::FetchCheckpoint::new(checkpoint).with_source(source);
                if bot.request(fetch).await?.is_some() {
                    bot.request(api::ConfirmCheckpoint::new(checkpoint)).await?;
                }
            }
        }
        Ok(())
    }

    /// Asserts that the community recovers, and can still decide.
    async fn finish(mut self) {
        let sim = self.sim.clone();
        sim.lift_faults();
        self.welcome_back(usize::MAX);
        // Entries that were written with a fast clock become due.
        sim.fast_forward(14 * 60 * MINUTE).await;
        self.tend().await;
        sim.sleep(10 * MINUTE).await;
        assert_eq!(self.recover_lost_quorum().await, Ok(()));
        for attempt in 1.. {
            sim.sleep(10 * MINUTE).await;
            if self.tend().await {
                sim.settle().await;
                // A bot learns of its removal only when it has caught up.
                if self.tend().await {
                    break;
                }
            }
            assert!(attempt < 12, "not all bots are members after two hours");
        }

        let mut rules = self.pick(0).rules().await.expect("it is a member");
        rules.max_entries += 1;
        for proposer in self.present() {
            match proposer.propose(ProposedChange::amend(rules), "").await {
                Ok(_) => break,
                // M-12: void proposals can hold all slots of a voter.
                Err(error) => assert_eq!(error.kind, api::ErrorKind::Busy, "{error}"),
            }
        }
        self.posts.assert_recovered(&sim).await;
        let expected: BTreeSet<_> = self
            .present()
            .iter()
            .map(Bot::id)
            .chain([self.byzantine])
            .collect();
        for bot in self.present() {
            assert_eq!(bot.rules().await, Ok(rules), "the amendment has not passed");
            let members = bot.members().await.expect("it is running");
            assert_eq!(
                members
                    .iter()
                    .map(|member| member.id)
                    .collect::<BTreeSet<_>>(),
                expected
            );
        }
    }
}

async fn run<const FOUNDERS: usize>(sim: Sim, seed: u64, episodes: &[Episode]) -> usize {
    if seed.is_multiple_of(2) {
        // Only the time with a quorum counts, so that no period of the default length ever ends.
        let mut rules = Rules::default();
        rules.voting_period = 20 * MINUTE;
        sim.set_rules(rules);
    }
    let (posts, unwanted) = (Posts::subscribe(&sim), Unwanted::default());
    let wishes = Rc::clone(&unwanted);
    sim.on_start(move |bot| owner(bot, wishes.clone()));
    let founders = numbered::<FOUNDERS>(&sim, true).await;
    let attacks = [
        Attack::DataReplayer,
        Attack::SelectiveForwarder { drops_one_in: 2 },
        Attack::HeadForger,
    ];
    sim.corrupt(&founders[FOUNDERS - 1], attacks[(seed % 3) as usize]);

    let mut soak = Soak {
        sim,
        posts,
        unwanted,
        byzantine: founders[FOUNDERS - 1].id(),
        dead: BTreeSet::new(),
        returns: BTreeMap::new(),
        applicants: 2 + FOUNDERS / 5,
        writes: Rc::default(),
    };
    for (number, episode) in episodes.iter().enumerate() {
        soak.live(number, episode).await;
    }
    let writes = *soak.writes.borrow();
    soak.finish().await;
    writes
}

fn soak<const FOUNDERS: usize>(episodes: usize, seeds: RangeInclusive<u64>) {
    let only = std::env::var("INTERBOT_SEED").ok();
    let seeds = only.map_or(seeds, |seed| {
        let seed = seed.parse().expect("the seed is a number");
        seed..=seed
    });
    for seed in seeds {
        let config = ProptestConfig {
            failure_persistence: None,
            max_shrink_time: 60_000,
            ..ProptestConfig::with_cases(1)
        };
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed.to_be_bytes(); 4].concat());
        // Shrinking replaces an episode with `None`.
        let lives = prop::collection::vec(
            prop::option::weighted(0.999, episode().no_shrink()),
            episodes,
        );
        let lives = lives.prop_map(|episodes| episodes.into_iter().flatten().collect::<Vec<_>>());
        let writes = RefCell::new(0);
        let result = TestRunner::new_with_rng(config, rng).run(&lives, |life| {
            writes.replace(Sim::try_run(seed, async |sim| {
                run::<FOUNDERS>(sim, seed, &life).await
            })?);
            Ok(())
        });
        result.unwrap_or_else(|error| panic!("{error}"));
        assert!(
            writes.take() > episodes,
            "seed {seed} has written too little"
        );
    }
}

#[test]
fn seven_founders_survive_15_mishaps() {
    soak::<7>(15, 1..=1);
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn seven_founders_survive_15_mishaps_for_more_seeds() {
    soak::<7>(15, 2..=3);
}

#[test]
#[ignore = "takes minutes"]
fn four_founders_survive_60_mishaps() {
    soak::<4>(60, 1..=40);
}

#[test]
#[ignore = "takes minutes"]
fn seven_founders_survive_60_mishaps() {
    soak::<7>(60, 1..=20);
}

#[test]
#[ignore = "takes minutes"]
fn twenty_five_founders_survive_60_mishaps() {
    soak::<25>(60, 1..=3);
}
