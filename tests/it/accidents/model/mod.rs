//! Random sequences of restores, wrong clocks and absences in a community that grows from one bot
//! to three, checked against a record of all writes.
//!
//! The steps stay within the manual's limits: the other members have all that a bot has written
//! before it loses its disk, and no backup is made while a clock is fast. [`episodes`] covers
//! clocks that are wrong together, for long, or while a bot is away.

mod episodes;

use std::collections::BTreeMap;

use interbot::api::{self, Choice, ProposedChange};
use interbot::sim::Backup;
use interbot::{Instant, UnixMillis};
use proptest::prelude::*;

use super::*;

const NAMES: [&str; 3] = ["ann", "bob", "cleo"];
const KEYS: [&str; 2] = ["tea", "rust"];

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Overwrites a key that all bots write, adds to a counter, and posts.
    Write(&'static str),
    Restart,
    Stop,
    Partition,
    /// Lets the bot fold its counter, and run for long enough to collect garbage.
    Months,
    Admit,
    Decide,
    BackUp,
    /// Restores the latest backup, and carries on at once.
    Restore {
        are_others_away: bool,
    },
    /// Copies the latest backup back by hand, so that the bot does not know of it.
    CopyBack,
    SlowClock {
        is_at_start: bool,
    },
    FastClock {
        is_at_start: bool,
        is_backed_up: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => prop::sample::select(&KEYS[..]).prop_map(Step::Write),
        3 => Just(Step::Restart),
        1 => Just(Step::Stop),
        1 => Just(Step::Partition),
        2 => Just(Step::Months),
        3 => Just(Step::Admit),
        2 => Just(Step::Decide),
        1 => Just(Step::BackUp),
        3 => any::<bool>().prop_map(|are_others_away| Step::Restore { are_others_away }),
        1 => Just(Step::CopyBack),
        1 => any::<bool>().prop_map(|is_at_start| Step::SlowClock { is_at_start }),
        2 => any::<(bool, bool)>().prop_map(|(is_at_start, is_backed_up)| Step::FastClock {
            is_at_start,
            is_backed_up
        }),
    ]
}

/// What every bot must read once all have met.
#[derive(Clone, Default)]
struct Record {
    /// The latest value of each key, and the true time just before it was written.
    values: BTreeMap<&'static str, (u64, UnixMillis)>,
    total: i64,
}

struct Community {
    sim: Sim,
    has_sole_voter: bool,
    /// The true time at the start of the simulation, less a second for rounding.
    epoch: UnixMillis,
    record: Record,
    /// Each bot's latest backup, and the record at that time.
    backups: BTreeMap<usize, (Backup, Record)>,
    /// The number of values, posts and amendments so far, which makes each of them unique.
    count: u64,
}

impl Community {
    async fn found(sim: Sim, has_sole_voter: bool) -> Self {
        let now = sim
            .create(NAMES[0])
            .await
            .request(api::GetTime::new())
            .await
            .unwrap();
        let elapsed = sim.now().since(Instant::ZERO) + SECOND;
        let mut community = Self {
            epoch: UnixMillis(now.wall.0 - elapsed.as_millis() as u64),
            sim,
            has_sole_voter,
            record: Record::default(),
            backups: BTreeMap::new(),
            count: 0,
        };
        // The first backup has enough shards of the counter for a fold.
        for _ in 0..3 {
            community.play(0, Step::Restart).await;
        }
        community.back_up(0);
        community
    }

    fn bot(&self, index: usize) -> Bot {
        self.sim.bot(NAMES[index])
    }

    fn others(&self, index: usize) -> Vec<Bot> {
        let mut bots = self.sim.bots();
        bots.remove(index);
        bots
    }

    fn next(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    async fn restart(&self, bot: &Bot, offset_ms: i64) {
        let bot = restart(&self.sim, bot, offset_ms).await;
        assert_eq!(bot.ready_within(MINUTE).await, Ok(()));
    }

    async fn set_clock(&self, index: usize, offset_ms: i64, is_at_start: bool) {
        if is_at_start {
            self.restart(&self.bot(index), offset_ms).await;
        } else {
            self.sim.set_clock_offset(&self.bot(index), offset_ms);
        }
        self.sim.sleep(20 * SECOND).await;
    }

    async fn write(&mut self, index: usize, key: &'static str) {
        self.sim.sleep(SECOND).await;
        let (bot, value) = (self.bot(index), self.next());
        let time =
            UnixMillis(self.epoch.0 + self.sim.now().since(Instant::ZERO).as_millis() as u64);
        bot.map("facts").put(key, &value).await.unwrap();
        self.record.values.insert(key, (value, time));
        bot.counter("karma").add("rust", 1).await.unwrap();
        self.record.total += 1;
        bot.topic("news").publish(&value).await.unwrap();
    }

    /// Tries to amend the rules, which fails or waits while too few bots are online.
    async fn decide(&mut self) {
        let mut rules = api::Rules::default();
        rules.max_entries += self.next();
        drop(self.bot(0).propose(ProposedChange::amend(rules), "").await);
        self.sim.sleep(10 * SECOND).await;
        for bot in self.others(0) {
            for proposal in bot.proposals().await.unwrap_or_default() {
                drop(bot.vote(proposal.number, Choice::Yes).await);
            }
        }
    }

    fn back_up(&mut self, index: usize) {
        let backup = self.sim.back_up(&self.bot(index));
        self.backups.insert(index, (backup, self.record.clone()));
        self.sim
            .with_network(|net| net.back_up_disk(net.bots().nth(index).unwrap()));
    }

    /// Does what the owner of the only member is told to do, if its bot has paused.
    async fn resume_if_alone(&self) {
        if self.sim.bots().len() == 1 {
            self.bot(0).resume().await.unwrap();
        }
    }

    async fn restore(&mut self, index: usize, is_marked: bool) {
        let (backup, record) = self.backups[&index].clone();
        if is_marked {
            self.sim.restore(&self.bot(index), &backup).await;
        } else {
            self.sim.crash(&self.bot(index));
            self.sim
                .with_network(|net| net.replace_disk(net.bots().nth(index).unwrap(), false));
            self.sim.restart(&self.bot(index)).await;
        }
        if self.sim.bots().len() == 1 {
            self.record = record;
        }
        self.resume_if_alone().await;
    }

    async fn play(&mut self, index: usize, step: Step) {
        let (sim, bot) = (self.sim.clone(), self.bot(index));
        if !sim.is_running(&bot) {
            self.restart(&bot, 0).await;
        }
        match step {
            Step::Write(key) => self.write(index, key).await,
            Step::Restart => {
                self.restart(&bot, 0).await;
                self.write(index, KEYS[1]).await;
            }
            Step::Stop => sim.stop(&bot).await,
            Step::Partition => sim.partition([&bot], []),
            Step::Months => {
                for _ in 0..2 {
                    self.restart(&bot, 0).await;
                    self.write(index, KEYS[1]).await;
                    sim.settle().await;
                    sim.fast_forward(70 * DAY).await;
                    sim.settle().await;
                }
            }
            Step::Admit => {
                let (index, ann) = (sim.bots().len(), NAMES[0]);
                self.reunite().await;
                match NAMES.get(index) {
                    Some(name) if self.has_sole_voter => admit(&sim, name, &sim.bot(ann)).await,
                    // Amendments may have used up Ann's proposals, so the newest voter invites.
                    Some(name) => sim.admit(name, &self.bot(index - 1)).await,
                    None => return,
                };
                sim.settle().await;
                self.back_up(index);
            }
            Step::Decide => self.decide().await,
            Step::BackUp => self.back_up(index),
            Step::Restore { are_others_away } => {
                self.reunite().await;
                sim.crash(&bot);
                for other in self.others(index).iter().filter(|_| are_others_away) {
                    sim.stop(other).await;
                }
                self.restore(index, true).await;
                self.decide().await;
                self.write(index, KEYS[1]).await;
                sim.fast_forward(2 * HOUR).await;
                sim.sleep(SECOND).await;
            }
            Step::CopyBack => {
                self.reunite().await;
                self.restore(index, false).await;
                self.reunite().await;
            }
            Step::SlowClock { is_at_start } => {
                self.set_clock(index, -ahead(365 * DAY), is_at_start).await;
                self.set_clock(index, 0, false).await;
            }
            Step::FastClock {
                is_at_start,
                is_backed_up,
            } => {
                self.reunite().await;
                self.set_clock(index, ahead(DAY), is_at_start).await;
                // The first value stays in the history.
                self.write(index, KEYS[0]).await;
                self.write(index, KEYS[0]).await;
                for other in self.others(index) {
                    self.restart(&other, 0).await;
                }
                self.set_clock(index, 0, false).await;
                self.resume_if_alone().await;
                self.reunite().await;
                if is_backed_up {
                    self.back_up(index);
                    self.write(index, KEYS[0]).await;
                }
            }
        }
    }

    /// Brings all bots together, and checks their ledgers, their data and their posts.
    async fn reunite(&mut self) {
        for bot in self.sim.bots() {
            if !self.sim.is_running(&bot) {
                self.sim.restart(&bot).await;
            }
        }
        self.sim.heal_and_settle().await;
        let checkpoint = self.bot(0).health().await.unwrap().checkpoint;
        for (index, bot) in self.sim.bots().iter().enumerate() {
            assert_eq!(bot.health().await.unwrap().checkpoint, checkpoint);
            assert_eq!(paused(bot).await, None);
            assert_eq!(
                bot.counter("karma").get("rust").await,
                Ok(self.record.total)
            );
            for (key, (value, time)) in &self.record.values {
                let entry = entry(bot, key).await;
                assert_eq!(entry.value.decode(), Ok(*value), "{key}");
                assert!(entry.written_at >= *time, "{key} was dated back");
            }
            self.check_posts(index).await;
        }
    }

    async fn check_posts(&mut self, author: usize) {
        for other in self.others(author) {
            let (mut posts, number) = (other.topic::<u64>("news").subscribe(), self.next());
            self.bot(author)
                .topic("news")
                .publish(&number)
                .await
                .unwrap();
            loop {
                let post = self.sim.timeout(MINUTE, posts.next()).await.flatten();
                if post
                    .expect("a post arrives")
                    .is_ok_and(|post| post.body == number)
                {
                    break;
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn accidents_lose_no_data_and_fork_no_ledger(
        has_sole_voter in prop::bool::weighted(0.7),
        steps in prop::collection::vec((prop::sample::select(&[0, 0, 0, 1, 2][..]), step()), 10..30),
    ) {
        Sim::run(1, async |sim| {
            let mut community = Community::found(sim, has_sole_voter).await;
            for &(index, step) in &steps {
                community.play(index % community.sim.bots().len(), step).await;
            }
            community.reunite().await;
        });
    }
}
