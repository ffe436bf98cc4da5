//! Random schedules, checked against a record of all writes.
//!
//! A schedule first runs for months with absences, partitions, restored backups and changes of the
//! quota. Then a vandal and a wrong clock cause trouble, within the limits that E-10 states, and the
//! owners undo it. The quota is so small that the bots have to make room all the time.

use std::collections::{BTreeMap, BTreeSet};

use interbot::api::{Json, MergeKind};
use interbot::sim::{Backup, Invariant};

use super::*;

/// The voter, a busy learner, and another learner.
const HONEST: [&str; 3] = ["ann", "bob", "cleo"];
const MAX_ENTRIES: u64 = 16;
const MAX_BYTES: u64 = 24_000;
/// An upper bound for the size of an entry without its value.
const OVERHEAD: u64 = 200;
const COUNTERS: [&str; 2] = ["exact", "deleted"];

/// A key, with its owner if it is in the per-author namespace.
type Key = (String, Option<&'static str>);

/// The latest write to a key.
struct LastWrite {
    /// `None` for a deletion.
    value: Option<Json>,
    expires_at: Option<UnixMillis>,
    /// The values of the key that the writer had seen, none of which may come back.
    seen: Vec<Json>,
}

struct Schedule {
    sim: Sim,
    random: u64,
    /// `true` if the quota limits the bytes instead of the number of entries.
    is_by_size: bool,
    keys: u64,
    record: BTreeMap<Key, LastWrite>,
    /// The total of the counter that no honest bot deletes.
    total: i64,
    backup: Option<Backup>,
    /// `true` after something that excuses the return of a deleted value.
    may_resurrect: bool,
}

fn kind_of((_, owner): &Key) -> MergeKind {
    owner.map_or(MergeKind::LastWriterWins, |_| MergeKind::PerAuthor)
}

impl Schedule {
    async fn start(sim: Sim, seed: u64) -> Self {
        // The record is the stricter model: the built-in one does not know the quota.
        sim.ignore(Invariant::NoResurrection);
        let schedule = Self {
            sim,
            random: seed,
            is_by_size: seed % 2 == 1,
            keys: [8, 30, 90][seed as usize % 3],
            record: BTreeMap::new(),
            total: 0,
            backup: None,
            may_resurrect: false,
        };
        let rules = schedule.rules(1);
        community(&schedule.sim, rules, ["bob", "cleo", "mallory"]).await;
        schedule
    }

    /// Returns a random number below `bound`, by SplitMix64.
    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
    }

    /// Returns the rules with the highest quota divided by `divisor`.
    fn rules(&self, divisor: u64) -> Rules {
        let mut rules = Rules::default();
        if self.is_by_size {
            rules.max_bytes = MAX_BYTES / divisor;
        } else {
            rules.max_entries = MAX_ENTRIES / divisor;
        }
        rules
    }

    fn random_key(&mut self, name: &'static str) -> Key {
        let owner = self.pick(&[None, None, None, Some(name)]);
        (self.below(self.keys).to_string(), owner)
    }

    async fn quota(&self, name: &str) -> api::QuotaStatus {
        self.sim.bot(name).status().await.unwrap().quota
    }

    /// Checks local progress: a bot that had room for `size` bytes must not have been refused.
    fn succeeded<T>(result: &Result<T, api::Error>, quota: &api::QuotaStatus, size: u64) -> bool {
        let had_room = quota.entries < quota.max_entries && quota.bytes + size <= quota.max_bytes;
        if let Err(error) = result {
            assert!(
                error.kind == ErrorKind::QuotaExceeded && !had_room,
                "{error:?} with {quota:?}"
            );
        }
        result.is_ok()
    }

    /// Writes a unique value or a tombstone, and returns `false` if that was not possible.
    async fn write(&mut self, name: &str, key: Key, is_value: bool, ttl: Option<Duration>) -> bool {
        // The record orders writes by the true time.
        self.sim.sleep(SECOND / 100).await;
        let (bot, quota) = (self.sim.bot(name), self.quota(name).await);
        let (namespace, kind) = ("model".to_string(), kind_of(&key));
        let history = api::History::new(namespace.clone(), key.0.clone())
            .with_kind(kind)
            .with_author(key.1.map(|_| bot.id()));
        let revisions = bot.request(history).await.unwrap().into_iter();
        let seen = revisions.filter_map(|revision| Some(revision.entry?.value));
        let mut write = LastWrite {
            value: None,
            expires_at: None,
            seen: seen.collect(),
        };
        let is_written = if is_value {
            // Some values are blobs.
            let length = self.pick(&[20, 900, 1_300]);
            let value = Json::encode(&format!("{:-<length$}", self.random)).unwrap();
            let now = bot.request(api::GetTime::new()).await.unwrap().wall;
            write.expires_at = ttl.map(|ttl| UnixMillis(now.0 + ttl.as_millis() as u64));
            write.value = Some(value.clone());
            let put = api::Put::new(namespace, key.0.clone(), value)
                .with_kind(kind)
                .with_expires_at(write.expires_at);
            Self::succeeded(&bot.request(put).await, &quota, OVERHEAD + length as u64)
        } else {
            let key = key.0.clone();
            let result = bot
                .request(api::Delete::new(namespace, key).with_kind(kind))
                .await;
            Self::succeeded(&result, &quota, OVERHEAD) && result == Ok(true)
        };
        if is_written {
            self.record.insert(key, write);
        }
        is_written
    }

    /// Writes a new key that expires at once, and so leaves a spare entry.
    async fn write_temporary(&mut self, name: &'static str) -> bool {
        let key = (format!("temporary {}", self.below(u64::MAX)), Some(name));
        let is_written = self
            .write(name, key.clone(), true, Some(SECOND / 100))
            .await;
        // A wrong clock may have set the expiry time.
        self.record.remove(&key);
        is_written
    }

    async fn increment(&mut self, name: &str) {
        let (key, quota) = (self.pick(&COUNTERS), self.quota(name).await);
        let result = self.sim.bot(name).counter("model").add(key, 1).await;
        if Self::succeeded(&result, &quota, OVERHEAD) && key == "exact" {
            self.total += 1;
        }
    }

    /// Starts all bots that are down, and waits until they agree.
    async fn reunite(&self, names: &[&str]) {
        for bot in names.iter().map(|name| self.sim.bot(name)) {
            if !self.sim.is_running(&bot) {
                self.sim.restart(&bot).await;
            }
        }
        self.sim.heal_and_settle().await;
    }

    async fn calm_step(&mut self) {
        let name = self.pick(&["ann", "bob", "bob", "bob", "cleo"]);
        let (sim, bot) = (self.sim.clone(), self.sim.bot(name));
        let roll = self.below(100);
        if !sim.is_running(&bot) {
            if roll < 15 || name == "bob" {
                sim.restart(&bot).await;
            }
            return;
        }
        match roll {
            0..2 => sim.stop(&bot).await,
            2..4 => sim.crash(&bot),
            4..6 => sim.partition([&bot], []),
            6..9 => sim.heal_and_settle().await,
            9..13 => pass_days(&sim, self.pick(&[1, 12, 45])).await,
            13..15 if name == "ann" => {
                let divisor = self.pick(&[1, 1, 8]);
                amend(&bot, self.rules(divisor)).await;
            }
            13..15 if name == "bob" => self.back_up_or_restore().await,
            15..22 => self.increment(name).await,
            22..24 => drop(bot.counter("model").delete("deleted").await),
            24..45 => drop(self.write_temporary(name).await),
            _ => {
                let (key, is_value) = (self.random_key(name), self.below(3) > 0);
                let ttl = self.pick(&[None, None, Some(SECOND), Some(2 * DAY), Some(90 * DAY)]);
                self.write(name, key, is_value, ttl).await;
            }
        }
    }

    async fn back_up_or_restore(&mut self) {
        // What no other bot has is lost in any design.
        self.reunite(&HONEST).await;
        let bob = self.sim.bot("bob");
        let Some(backup) = self.backup.take() else {
            // With this write, a synchronised bot restores the headroom that the backup needs.
            if self.write_temporary("bob").await {
                self.backup = Some(self.sim.back_up(&bob));
            }
            return;
        };
        self.may_resurrect = true;
        self.sim.partition([&bob], []);
        self.sim.restore(&bob, &backup).await;
        // These writes take less than a quarter of the quota.
        self.increment("bob").await;
        for _ in 0..2 {
            let key = self.random_key("bob");
            self.write("bob", key, true, None).await;
        }
        self.reunite(&HONEST).await;
    }

    /// Lets the vandal delete or overwrite all that it can, and gives `bob` a wrong clock. Each
    /// honest bot then adds `writes` entries.
    async fn cause_trouble(&mut self, writes: usize) {
        self.may_resurrect = true;
        self.reunite(&["ann", "bob", "cleo", "mallory"]).await;
        amend(&self.sim.bot("ann"), self.rules(1)).await;
        self.sim.settle().await;
        let (mallory, before) = (self.sim.bot("mallory"), self.quota("bob").await);
        drop(mallory.counter("model").delete("exact").await);
        let shared = self.record.keys().filter(|(_, owner)| owner.is_none());
        for key in shared.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            let map = mallory.map::<Json>("model");
            if let Some(value) = map.get(&key).await.unwrap() {
                // The vandal has a quota too.
                match self.below(3) {
                    0 => drop(map.delete(&key).await),
                    1 => drop(map.put(&key, &value).await),
                    _ => drop(map.put(&key, &value).ttl(SECOND).await),
                }
            }
        }
        self.sim.settle().await;
        let after = self.quota("bob").await;
        assert!(
            after.entries <= before.entries,
            "only a bot's own writes use its quota"
        );

        let days = self.pick(&[0, 0, 40, 365, -3]);
        let bob = self.sim.bot("bob");
        self.sim
            .set_clock_offset(&bob, days * DAY.as_millis() as i64);
        for _ in 0..writes {
            for name in HONEST {
                if name == "bob" && days < 0 {
                    // A bot whose clock is slow may refuse to write.
                    drop(bob.per_author("slow").put("key", &true).await);
                } else {
                    self.write_temporary(name).await;
                }
            }
        }
        self.sim.fast_forward(28 * DAY).await;
        self.sim.sleep(MINUTE).await;
        self.sim.set_clock_offset(&bob, 0);
        expel(&self.sim.bot("ann"), &mallory).await;
        self.sim.crash(&mallory);
    }

    /// Returns the properties that the settled bots violate.
    async fn check(&self) -> BTreeSet<String> {
        self.reunite(&HONEST).await;
        let (ann, mut violations) = (self.sim.bot("ann"), BTreeSet::new());
        for (key, write) in &self.record {
            let get = api::Get::new("model", key.0.clone())
                .with_kind(kind_of(key))
                .with_author(key.1.map(|owner| self.sim.bot(owner).id()));
            let found = ann.request(get).await.unwrap().map(|entry| entry.value);
            let now = ann.request(api::GetTime::new()).await.unwrap().wall;
            if write.value.is_some() && write.expires_at.is_none_or(|expiry| expiry > now) {
                if found != write.value {
                    violations.insert(format!("{key:?} was destroyed"));
                }
            } else if !self.may_resurrect && found.is_some_and(|old| write.seen.contains(&old)) {
                violations.insert(format!("{key:?} was resurrected"));
            }
        }
        let total = ann.counter("model").get("exact").await.unwrap();
        if total != self.total {
            violations.insert(format!("the counter is {total} instead of {}", self.total));
        }
        violations
    }

    /// Checks that no deletion uses the quota for good.
    async fn check_draining(&self) {
        // Values expire, then the values that they hide are collected, and so on down each chain.
        for _ in 0..4 {
            pass_days(&self.sim, 91).await;
        }
        for name in HONEST {
            assert_eq!(self.quota(name).await.deletions, [], "{name}");
        }
    }
}

/// Runs a schedule in which each bot adds `writes` entries after the trouble has begun, and returns
/// the violations.
fn run(seed: u64, writes: usize) -> BTreeSet<String> {
    Sim::run(seed, async |sim| {
        let mut schedule = Schedule::start(sim, seed).await;
        let mallory = schedule.sim.bot("mallory");
        schedule.sim.stop(&mallory).await;
        for _ in 0..300 {
            schedule.calm_step().await;
        }
        let mut violations = schedule.check().await;
        if writes > 0 {
            schedule.cause_trouble(writes).await;
            violations.extend(schedule.check().await);
        }
        schedule.check_draining().await;
        violations.extend(schedule.check().await);
        violations
    })
}

fn check_seeds(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        // With the bases of the two counters, five writes stay below half a quota.
        let writes = if seed % 5 == 0 { 0 } else { 5 };
        assert_eq!(run(seed, writes), BTreeSet::new(), "seed {seed}");
    }
}

#[test]
fn random_schedules_keep_the_promises() {
    check_seeds(0..4);
}

#[test]
#[ignore = "takes minutes"]
fn many_random_schedules_keep_the_promises() {
    check_seeds(4..200);
}

#[test]
fn checker_notices_values_that_are_lost_beyond_the_stated_limit() {
    let violations = run(2, 3 * MAX_ENTRIES as usize);
    assert!(
        violations.iter().any(|text| text.ends_with("destroyed")),
        "{violations:?}"
    );
}
