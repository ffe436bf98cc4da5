//! Random episodes of wrong clocks among three bots.
//!
//! After each, the clocks are corrected, and the owners run `resume` where their bots ask for it.
//! From then on every bot must accept writes, and every confirmed write must last, also past the
//! date that the wrong clock showed.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use interbot::sim::Invariant;
use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::*;

/// What happens besides the wrong clock.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Twist {
    None,
    /// The clock is two hours fast for about three, so that early entries become due. The other
    /// clocks are ahead by `skew`.
    Lasts {
        skew: Duration,
    },
    /// The clock is half an hour fast for about as long, and the bots restart meanwhile. Their first
    /// writes are then too little ahead to be redated.
    LastsAsLongAsItsSize,
    /// Some bot is switched off from after the correction until the future date has passed.
    OffAfter,
    /// One of the fast bots is switched off from before the correction until then.
    OffBefore,
    /// A backup that was made with the fast clock is restored after the correction.
    Backup,
    /// The clock is slow instead, and nobody writes or resumes meanwhile.
    Slow,
}

/// A write whose value a key may have.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    author: usize,
    had_fast_clock: bool,
    /// `None` if the write was a deletion.
    value: Option<u64>,
}

/// A backup that was made with a fast clock, just after this write.
struct FastBackup {
    backup: Backup,
    key: String,
    write: Candidate,
}

/// A log and a counter that only one bot writes, so that their contents are defined with any clock.
#[derive(Default)]
struct OwnCollections {
    /// The ids of the records, oldest first.
    records: VecDeque<String>,
    total: i64,
}

struct Episodes {
    sim: Sim,
    random: TestRng,
    /// Writes with fast clocks have no defined order among bots, so a key can have several.
    candidates: BTreeMap<String, Vec<Candidate>>,
    total: i64,
    own: [OwnCollections; NAMES.len()],
    /// The number of writes so far, which makes each value unique.
    count: u64,
}

impl Episodes {
    fn bot(&self, index: usize) -> Bot {
        self.sim.bot(NAMES[index])
    }

    fn running(&self) -> Vec<usize> {
        let is_running = |index: &usize| self.sim.is_running(&self.bot(*index));
        (0..NAMES.len()).filter(is_running).collect()
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }

    /// Writes or deletes a key of the bot's own or a shared one, and adds to a counter.
    async fn write(&mut self, author: usize, had_fast_clock: bool) -> (String, Candidate) {
        self.sim.sleep(2 * SECOND).await;
        self.count += 1;
        let bot = self.bot(author);
        let owner = self.pick(&[NAMES[author], NAMES[author], "shared"]);
        let key = format!("{owner}{}", self.pick(&[0, 1]));

        let facts = bot.map::<u64>("facts");
        facts.put(&key, &self.count).await.unwrap();
        let is_deleted = self.random.random_ratio(1, 5) && facts.delete(&key).await.unwrap();
        let amount = self.count as i64;
        bot.counter("karma").add("rust", amount).await.unwrap();
        self.total += amount;

        // Another bot's write can still win if that bot has yet to redate it.
        let running = self.running();
        let candidates = self.candidates.entry(key.clone()).or_default();
        candidates.retain(|earlier| {
            let awaits_redating = had_fast_clock || !running.contains(&earlier.author);
            earlier.author != author && earlier.had_fast_clock && awaits_redating
        });
        let write = Candidate {
            author,
            had_fast_clock,
            value: (!is_deleted).then_some(self.count),
        };
        candidates.push(write);
        (key, write)
    }

    /// Appends to the bot's own log, and adds to its own counter or deletes it.
    async fn write_own_collections(&mut self, author: usize) {
        let bot = self.bot(author);
        let own = &mut self.own[author];

        // The log is trimmed to stay within the quota.
        let log = bot.log(NAMES[author]);
        own.records
            .push_back(log.append(&self.count).await.unwrap());
        if own.records.len() > 12 {
            log.remove(&own.records.pop_front().unwrap()).await.unwrap();
        }

        let streaks = bot.counter("streaks");
        if self.random.random_ratio(1, 4) {
            streaks.delete(NAMES[author]).await.unwrap();
            own.total = 0;
        } else {
            streaks.add(NAMES[author], 1).await.unwrap();
            own.total += 1;
        }
    }

    async fn write_with_right_clocks(&mut self) {
        for _ in 0..self.random.random_range(2..7) {
            let author = self.pick(&self.running());
            self.write(author, false).await;
        }
    }

    /// Lets the bots in `fast` write and collect garbage. Returns a backup of the first writer.
    async fn write_with_fast_clocks(&mut self, fast: &[usize], twist: Twist) -> FastBackup {
        let (key, write) = self.write(fast[0], true).await;
        let backup = self.sim.back_up(&self.bot(fast[0]));

        let writes = match twist {
            Twist::Lasts { .. } => 60,
            Twist::LastsAsLongAsItsSize => 10,
            _ => self.random.random_range(1..7),
        };
        for _ in 0..writes {
            let author = self.pick(fast);
            self.write(author, true).await;
            self.write_own_collections(author).await;

            if matches!(twist, Twist::Lasts { .. } | Twist::LastsAsLongAsItsSize) {
                self.sim
                    .sleep(self.random.random_range(0..360) * SECOND)
                    .await;
            } else if self.random.random_ratio(1, 12) {
                self.raise_floor(author).await;
            }
            if twist == Twist::LastsAsLongAsItsSize && self.random.random() {
                self.sim.restart(&self.bot(author)).await;
            }
        }
        FastBackup { backup, key, write }
    }

    /// Writes more than twice the quota.
    async fn raise_floor(&self, index: usize) {
        let queue = self.bot(index).map::<bool>("queue");
        for key in (0..150).map(|key| format!("{}-{key}", self.count)) {
            queue.put(&key, &true).await.unwrap();
            queue.delete(&key).await.unwrap();
        }
    }

    /// Does what the owners of paused bots are told to do.
    async fn resume(&self) {
        for index in self.running().repeat(2) {
            self.sim.sleep(MINUTE).await;
            if paused(&self.bot(index)).await.is_some() {
                self.bot(index).resume().await.unwrap();
            }
        }
    }

    /// Returns what is wrong with the data of the running bots.
    async fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        let mut roots = Vec::new();
        for index in self.running() {
            let bot = self.bot(index);
            roots.push(bot.status().await.unwrap().data.root);
            for (key, candidates) in &self.candidates {
                let found = bot.map::<u64>("facts").get(key).await.unwrap();
                if candidates.iter().all(|write| write.value != found) {
                    faults.push(format!("{key} is {found:?} at {index}, not {candidates:?}"));
                }
            }
            let found = bot.counter("karma").get("rust").await.unwrap();
            if found != self.total {
                faults.push(format!(
                    "the counter is {found} at {index}, not {}",
                    self.total
                ));
            }

            for (name, own) in NAMES.into_iter().zip(&self.own) {
                let records = bot.log::<u64>(name).scan().collect_valid().await.unwrap();
                if !records.iter().map(|record| &record.id).eq(&own.records) {
                    faults.push(format!("the log of {name} is {records:?} at {index}"));
                }
                let found = bot.counter("streaks").get(name).await.unwrap();
                if found != own.total {
                    faults.push(format!(
                        "{name} counts {found} at {index}, not {}",
                        own.total
                    ));
                }
            }
        }
        if roots.iter().any(|root| *root != roots[0]) {
            faults.push("the replicas differ".into());
        }
        faults
    }

    /// Waits until the data is right, for longer than the backoff of sync sessions.
    async fn verify(&self, stage: &str) {
        for _ in 0..90 {
            self.sim.sleep(MINUTE).await;
            if self.faults().await.is_empty() {
                return;
            }
        }
        panic!("after {stage}: {:?}", self.faults().await);
    }

    async fn restore(&mut self, FastBackup { backup, key, write }: FastBackup) {
        // The manual's limit: the write in the backup may be redated once more.
        self.candidates.entry(key).or_default().push(write);
        self.sim.restore(&self.bot(write.author), &backup).await;
        self.resume().await;
        self.verify("the restore").await;
    }

    /// Sets the clocks of the bots in `wrong`, and restarts some of them.
    async fn set_wrong_clocks(&mut self, wrong: &[usize], error: Duration, twist: Twist) {
        for index in 0..NAMES.len() {
            let offset_ms = match (wrong.contains(&index), twist) {
                (true, Twist::Slow) => -ahead(error),
                (true, _) => ahead(error),
                (false, Twist::Lasts { skew }) => ahead(skew),
                (false, _) => 0,
            };
            self.sim.set_clock_offset(&self.bot(index), offset_ms);
        }
        for &index in wrong {
            if self.random.random() {
                self.sim.restart(&self.bot(index)).await;
            }
        }
        self.sim.sleep(3 * MINUTE).await;
    }

    async fn play(&mut self, sharers: usize, twist: Twist) {
        let sim = self.sim.clone();
        self.write_with_right_clocks().await;
        self.verify("the first writes").await;

        // The clocks are wrong.
        let error = match twist {
            Twist::Lasts { .. } => 2 * HOUR,
            Twist::LastsAsLongAsItsSize => 30 * MINUTE,
            _ => self.pick(&[2 * HOUR, 365 * DAY]),
        };
        let first = self.random.random_range(0..NAMES.len());
        let wrong: Vec<usize> = (first..first + sharers)
            .map(|index| index % NAMES.len())
            .collect();
        self.set_wrong_clocks(&wrong, error, twist).await;
        let mut backup = None;
        if twist != Twist::Slow {
            backup = Some(self.write_with_fast_clocks(&wrong, twist).await);
        }
        backup = backup.filter(|_| twist == Twist::Backup);
        if twist == Twist::OffBefore {
            sim.sleep(MINUTE).await;
            sim.stop(&self.bot(first)).await;
        }

        // They are corrected. The others cannot have what a bot that is off has yet to redate.
        for &index in &wrong {
            sim.set_clock_offset(&self.bot(index), 0);
        }
        self.resume().await;
        if twist != Twist::OffBefore {
            self.verify("the correction").await;
        }
        self.write_with_right_clocks().await;
        if twist != Twist::OffBefore {
            self.verify("the next writes").await;
        }
        if twist == Twist::OffAfter {
            let index = self.pick(&self.running());
            sim.stop(&self.bot(index)).await;
        }

        // The date that they showed comes and goes.
        if let Some(backup) = backup.take_if(|_| self.random.random()) {
            self.restore(backup).await;
        }
        sim.sleep(MINUTE).await;
        sim.fast_forward(error + HOUR).await;
        sim.sleep(5 * MINUTE).await;
        if let Some(backup) = backup {
            self.restore(backup).await;
        }
        for index in 0..NAMES.len() {
            if !self.running().contains(&index) || self.random.random() {
                sim.stop(&self.bot(index)).await;
                sim.restart(&self.bot(index)).await;
            }
        }
        self.resume().await;
        self.verify("the future date").await;
    }
}

/// Plays two episodes for each seed, in which `sharers` bots have the same wrong clock.
fn check(seeds: Range<u64>, sharers: usize, twist: Twist) {
    for seed in seeds {
        println!("seed {seed}: {sharers} wrong, {twist:?}");
        Sim::run(seed, async |sim| {
            // These assume that the clocks order the writes. The candidates take their place.
            sim.ignore(Invariant::NoLostWrites);
            sim.ignore(Invariant::NoResurrection);
            let mut rules = api::Rules::default();
            rules.max_entries = 64;
            sim.set_rules(rules);
            sim.community(NAMES).await;

            let mut episodes = Episodes {
                sim,
                random: TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4)),
                candidates: BTreeMap::new(),
                total: 0,
                own: Default::default(),
                count: 0,
            };
            for _ in 0..2 {
                episodes.play(sharers, twist).await;
            }
        });
    }
}

/// The number of bots that share the wrong clock, and what else happens.
const SCENARIOS: [(usize, Twist); 13] = [
    (1, Twist::None),
    (2, Twist::None),
    (3, Twist::None),
    (
        1,
        Twist::Lasts {
            skew: Duration::ZERO,
        },
    ),
    (
        1,
        Twist::Lasts {
            skew: Duration::from_secs(120),
        },
    ),
    (1, Twist::LastsAsLongAsItsSize),
    (2, Twist::LastsAsLongAsItsSize),
    (1, Twist::OffAfter),
    (2, Twist::OffAfter),
    (2, Twist::OffBefore),
    (1, Twist::Backup),
    (2, Twist::Slow),
    (3, Twist::Slow),
];

#[test]
fn wrong_clocks_lose_no_write() {
    for (sharers, twist) in SCENARIOS {
        check(1..3, sharers, twist);
    }
}

#[test]
#[ignore = "further seeds"]
fn wrong_clocks_lose_no_write_with_further_seeds() {
    for (sharers, twist) in SCENARIOS {
        check(3..41, sharers, twist);
    }
}
