//! A scenario: a community, what goes wrong in it, and what must hold all the same; plain data, for a file or a test.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::checks::Check;
use super::line::{Latency, Line};
use super::puppet::Lie;
use super::schedule::{Act, ActTimes, Faults, Schedule, Sittings};
use super::values::Key;
use super::votes::Votes;
use crate::crypto::Random;
use crate::protocol::data::Namespaces;
use crate::protocol::neighbours::Topology;

/// Who dials whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Shape {
    /// A tree whose bots have so many children.
    Tree {
        /// How many.
        children: usize,
    },
    /// Everybody dials the first.
    Star,
    /// Each dials the one before.
    Chain,
    /// A chain whose ends are linked.
    Ring,
    /// Nobody is told whom to dial: each bot knows one other at its start, announces itself, and finds its place in a tree.
    Hub,
    /// The same, in a graph without a middle.
    PeerToPeer,
}

impl Shape {
    /// Whom the bot at this place dials.
    pub(super) fn dials(self, at: usize, bots: usize) -> Option<usize> {
        match self {
            Self::Tree { children } => (at > 0).then(|| (at - 1) / children.max(1)),
            Self::Star => (at > 0).then_some(0),
            Self::Chain => at.checked_sub(1),
            Self::Ring => (bots > 1).then(|| (at + bots - 1) % bots),
            Self::Hub | Self::PeerToPeer => None,
        }
    }

    /// What bots make by themselves, where they do.
    pub(super) fn topology(self) -> Option<Topology> {
        match self {
            Self::Hub => Some(Topology::Hub),
            Self::PeerToPeer => Some(Topology::PeerToPeer),
            _ => None,
        }
    }
}

/// Posts at random times, of random honest bots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Posts {
    /// How many in all.
    pub count: u32,
    /// Size of each body.
    pub bytes: usize,
}

/// Values that random honest bots put, change and delete, at random times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Writes {
    /// How many in all; every third one deletes.
    pub count: u32,
    /// How many keys each has of its own, and how many all share.
    pub keys: u32,
    /// Longest value.
    pub bytes: usize,
}

/// What people write to the bots' programs, at random times, each to a random honest bot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Chat {
    /// How many texts in all.
    pub count: u32,
    /// The texts, of which each time one is drawn.
    pub texts: Vec<String>,
}

/// A hostile member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Liar {
    /// Its place.
    pub bot: usize,
    /// What it does.
    pub lie: Lie,
}

/// A defect that is put into the simulator on purpose, to see whether it is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Planted {
    /// Hosts say that a record is durable before it is.
    ConfirmsEarly,
    /// A machine panics at the third step.
    Panics,
}

/// What is simulated, for how long, and what must hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// What it is about, for people.
    #[serde(default)]
    pub about: String,
    /// How many bots, liars included.
    pub bots: usize,
    /// Who dials whom.
    pub shape: Shape,
    /// What all lines are like.
    #[serde(default)]
    pub line: Line,
    /// Milliseconds until a write is durable.
    #[serde(default = "one")]
    pub disk_ms: u64,
    /// For how long things happen; steps of the schedule may come later.
    pub seconds: u64,
    /// For how long nothing goes wrong any more before the checks are made.
    #[serde(default = "settle")]
    pub settle_seconds: u64,
    /// Posts at random times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub posts: Option<Posts>,
    /// How many posts a second a bot takes from a link; what a node takes by itself when it is not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub posts_budget: Option<u32>,
    /// Shared data; without it bots share none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<Writes>,
    /// What the bots' programs share, as in [`Config::data`](crate::Config::data).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Namespaces>,
    /// What people write to the bots' programs, where [there are any](super::Network::set_app).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chat: Option<Chat>,
    /// Members by vote, who find their neighbours themselves; without it all are members all the time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub votes: Option<Votes>,
    /// When everything happens that does so at random times; at any time when it is not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sittings: Option<Sittings>,
    /// Faults at random times.
    #[serde(default)]
    pub faults: Faults,
    /// What happens in every run.
    #[serde(default)]
    pub schedule: Schedule,
    /// Hostile members.
    #[serde(default)]
    pub liars: Vec<Liar>,
    /// What must hold.
    pub checks: Vec<Check>,
    /// Real signatures and ciphers, in place of [`ToyCrypto`](super::ToyCrypto).
    #[serde(default)]
    pub real_crypto: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) planted: Option<Planted>,
}

const fn one() -> u64 {
    1
}

const fn settle() -> u64 {
    900
}

/// Why a scenario cannot be run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{key}` is {value}: {allowed}")]
#[non_exhaustive]
pub struct ScenarioError {
    /// What is wrong, as it is named in the file.
    pub key: String,
    /// What it says.
    pub value: String,
    /// What may stand there.
    pub allowed: String,
}

impl Scenario {
    /// Most bots of a scenario; a million of idle ones fit 16 GiB.
    pub const MAX_BOTS: usize = 1_000_000;
    /// Longest time, in seconds: a year.
    pub const MAX_SECONDS: u64 = 366 * 24 * 3600;

    /// An honest tree of so many bots in which nothing goes wrong; everything can be changed.
    #[must_use]
    pub fn new(bots: usize) -> Self {
        Self {
            about: String::new(),
            bots,
            shape: Shape::Tree { children: 2 },
            line: Line::default(),
            disk_ms: one(),
            seconds: 60,
            settle_seconds: settle(),
            posts: Some(Posts {
                count: 20,
                bytes: 100,
            }),
            posts_budget: None,
            writes: None,
            data: None,
            chat: None,
            votes: None,
            sittings: None,
            faults: Faults::default(),
            schedule: Schedule::default(),
            liars: Vec::new(),
            checks: Check::ALWAYS.to_vec(),
            real_crypto: false,
            planted: None,
        }
    }

    /// A year of so many founders, ordinary owners who post, vote, and share what they know: laptops sleep and crash, disks fill up, die and
    /// come back from old copies, clocks are wrong for days, addresses change, keys get lost, newcomers come, and people go on holiday.
    #[must_use]
    pub fn year_of_accidents(founders: usize) -> Self {
        let each = u32::try_from(founders).unwrap_or(u32::MAX);
        let some = founders.div_ceil(10);
        Self {
            about: "A year of ordinary owners: nothing that somebody wrote is lost, comes back, or is said twice, and nobody is out \
                    without a vote."
                .into(),
            shape: Shape::Hub,
            line: Line { latency: Latency::Between { min_ms: 10, max_ms: 100 }, ..Line::default() },
            seconds: 365 * 24 * 3600,
            settle_seconds: 2 * 3600,
            posts: Some(Posts { count: 20 * each, bytes: 100 }),
            writes: Some(Writes { count: 30 * each, keys: 4, bytes: 100 }),
            votes: Some(Votes { window_seconds: 1200, newcomers: 2 * some, lost_keys: some, removals: some }),
            sittings: Some(Sittings { count: 60, seconds: 600 }),
            faults: Faults {
                crashes: 4 * each,
                partitions: 4,
                pauses: each,
                rolling_restarts: 2,
                breaks: 4,
                wrong_clocks: each,
                holidays: each,
                full_disks: each,
                old_copies: each.div_ceil(2),
                lost_disks: each.div_ceil(2),
                moves: each,
                ..Faults::default()
            },
            checks: [
                Check::Kept,
                Check::Ended,
                Check::SameData,
                Check::Voted,
                Check::Decided,
                Check::Once,
                Check::InOrder,
                Check::Authentic,
                Check::Heals,
            ]
            .into(),
            ..Self::new(founders + 2 * some)
        }
    }

    /// The same, and the last founder lies about what all share. Nobody votes there: of three or four voters, one that is silent for ever is as
    /// many as they bear, and others lose their disks.
    #[must_use]
    pub fn beside_a_liar(mut self) -> Self {
        self.bots = self.founders();
        self.votes = None;
        self.checks
            .retain(|check| !matches!(check, Check::Voted | Check::Decided));
        self.liars.push(Liar {
            bot: self.bots - 1,
            lie: Lie::FalseData,
        });
        self
    }

    /// Checks that every value makes sense.
    ///
    /// # Errors
    /// [`ScenarioError`], with the key, the value and what is allowed.
    pub fn validate(&self) -> Result<(), ScenarioError> {
        let number = |key: &str, value: u64, least: u64, most: u64| {
            let allowed = || format!("allowed is {least} to {most}");
            if (least..=most).contains(&value) {
                Ok(())
            } else {
                Err(wrong(key, value, allowed()))
            }
        };
        let bot = |key: &str, value: usize| {
            number(key, value as u64, 0, self.bots.saturating_sub(1) as u64)
        };
        number("bots", self.bots as u64, 1, Self::MAX_BOTS as u64)?;
        number("seconds", self.seconds, 1, Self::MAX_SECONDS)?;
        number("settle_seconds", self.settle_seconds, 0, Self::MAX_SECONDS)?;
        number("disk_ms", self.disk_ms, 0, 60_000)?;
        number(
            "line.capacity_bytes",
            self.line.capacity_bytes as u64,
            1,
            1 << 30,
        )?;
        check_latency("line.latency", self.line.latency)?;
        if let Some(rate) = self.line.bytes_per_second {
            number(
                "line.bytes_per_second",
                u64::from(rate),
                1,
                u64::from(u32::MAX),
            )?;
        }
        if let Shape::Tree { children } = self.shape {
            number("shape.tree.children", children as u64, 1, 32)?;
        }
        if let (Shape::Star, true) = (self.shape, self.bots > 33) {
            return Err(wrong(
                "shape",
                "star",
                "a bot takes 32 children, so a star has at most 33 bots".to_string(),
            ));
        }
        if let Some(posts) = self.posts {
            number("posts.count", u64::from(posts.count), 0, 1_000_000)?;
            number(
                "posts.bytes",
                posts.bytes as u64,
                0,
                crate::protocol::live::MAX_POST_BODY as u64,
            )?;
        }
        if let Some(writes) = self.writes {
            number("writes.count", u64::from(writes.count), 0, 1_000_000)?;
            number("writes.keys", u64::from(writes.keys), 1, 1_000)?;
            number(
                "writes.bytes",
                writes.bytes as u64,
                0,
                crate::protocol::data::MAX_VALUE as u64,
            )?;
            if self.data.is_some() {
                return Err(wrong(
                    "data",
                    "given",
                    "`writes` brings its own namespaces: leave out one of the two".into(),
                ));
            }
        }
        for check in &self.checks {
            let (is_possible, takes) = match check {
                Check::Kept | Check::Ended => (self.writes.is_some(), "`writes`"),
                Check::SameData => (
                    self.writes.is_some() || self.data.is_some(),
                    "`data` or `writes`",
                ),
                Check::Voted | Check::Decided => (self.votes.is_some(), "`votes`"),
                _ => continue,
            };
            if !is_possible {
                return Err(wrong(
                    "checks",
                    format!("{check:?}"),
                    format!("this one takes {takes}"),
                ));
            }
        }
        if let Some(chat) = &self.chat {
            number("chat.count", u64::from(chat.count), 0, 1_000_000)?;
            number("chat.texts", chat.texts.len() as u64, 1, 1_000_000)?;
        }
        if let Some(votes) = self.votes {
            if self.shape.topology().is_none() {
                let allowed =
                    "with votes bots find their neighbours themselves: hub or peer_to_peer"
                        .to_string();
                return Err(wrong("shape", format!("{:?}", self.shape), allowed));
            }
            number(
                "votes.window_seconds",
                votes.window_seconds,
                1,
                366 * 86_400,
            )?;
            number(
                "votes.newcomers",
                votes.newcomers as u64,
                0,
                self.bots.saturating_sub(1) as u64,
            )?;
            number(
                "votes.lost_keys",
                votes.lost_keys as u64,
                0,
                votes.newcomers as u64,
            )?;
            number("votes.removals", votes.removals as u64, 0, 10_000)?;
        }
        if let Some(sittings) = self.sittings {
            number("sittings.count", u64::from(sittings.count), 1, 10_000)?;
            number("sittings.seconds", sittings.seconds, 1, 24 * 3600)?;
        }
        let f = &self.faults;
        for (name, count) in [
            ("crashes", f.crashes),
            ("partitions", f.partitions),
            ("blocks", f.blocks),
            ("pauses", f.pauses),
            ("clock_jumps", f.clock_jumps),
            ("drifts", f.drifts),
            ("rolling_restarts", f.rolling_restarts),
            ("one_way", f.one_way),
            ("breaks", f.breaks),
            ("wrong_dates", f.wrong_dates),
            ("wrong_clocks", f.wrong_clocks),
            ("holidays", f.holidays),
            ("full_disks", f.full_disks),
            ("old_copies", f.old_copies),
            ("lost_disks", f.lost_disks),
            ("moves", f.moves),
        ] {
            number(&format!("faults.{name}"), u64::from(count), 0, 10_000)?;
        }
        number(
            "faults.deaths",
            u64::from(f.deaths),
            0,
            self.bots.saturating_sub(1) as u64,
        )?;
        if let Some(rate) = self.posts_budget {
            number("posts_budget", u64::from(rate), 1, 1_000_000)?;
        }
        if self.checks.is_empty() {
            return Err(wrong(
                "checks",
                "empty",
                "name at least one check, or nothing is looked at".to_string(),
            ));
        }
        for (at, liar) in self.liars.iter().enumerate() {
            bot(&format!("liars[{at}].bot"), liar.bot)?;
            if liar.bot >= self.founders() {
                return Err(wrong(
                    &format!("liars[{at}].bot"),
                    liar.bot,
                    "liars are founders".to_string(),
                ));
            }
            let key = |name: &str| format!("liars[{at}].lie.{name}");
            match liar.lie {
                Lie::Flooder { posts_per_second } => {
                    number(
                        &key("flooder.posts_per_second"),
                        u64::from(posts_per_second),
                        1,
                        10_000,
                    )?;
                }
                Lie::SelectiveForwarder { drops_one_in } => {
                    number(
                        &key("selective_forwarder.drops_one_in"),
                        u64::from(drops_one_in),
                        1,
                        u64::from(u32::MAX),
                    )?;
                }
                Lie::WrongDate { days } => {
                    number(
                        &key("wrong_date.days"),
                        days.unsigned_abs().into(),
                        0,
                        10_000,
                    )?;
                }
                Lie::SecondLife { of } => {
                    bot(&key("second_life.of"), of)?;
                    if self.lie_of(of).is_some() {
                        let allowed = "the first life is honest".to_string();
                        return Err(wrong(&key("second_life.of"), of, allowed));
                    }
                }
                Lie::Sybil { links } => number(&key("sybil.links"), links.into(), 1, 1_000)?,
                _ => {}
            }
            if self.liars[..at].iter().any(|other| other.bot == liar.bot) {
                let allowed = "a bot tells one lie".to_string();
                return Err(wrong(&format!("liars[{at}].bot"), liar.bot, allowed));
            }
        }
        if self.liars.len() == self.bots {
            return Err(wrong(
                "liars",
                self.bots,
                "at least one bot is honest, or nothing can be checked".to_string(),
            ));
        }
        self.check_schedule(&self.schedule)
    }

    /// Checks a schedule that is to be run in place of this scenario's own.
    ///
    /// # Errors
    /// [`ScenarioError`], as from [`Scenario::validate`].
    pub fn check_schedule(&self, schedule: &Schedule) -> Result<(), ScenarioError> {
        for (at, step) in schedule.steps.iter().enumerate() {
            let key = |name: &str| format!("schedule[{at}].{name}");
            if step.at_ms > Self::MAX_SECONDS * 1000 {
                return Err(wrong(
                    &key("at_ms"),
                    step.at_ms,
                    format!("allowed is 0 to {}", Self::MAX_SECONDS * 1000),
                ));
            }
            if let Some(bot) = step.act.bots().into_iter().find(|bot| *bot >= self.bots) {
                let allowed = format!("allowed is 0 to {}", self.bots.saturating_sub(1));
                return Err(wrong(&key("do.bot"), bot, allowed));
            }
            let within = |name: &str, value: i64, most: i64| {
                let allowed = format!("allowed is {} to {most}", if value < 0 { -most } else { 0 });
                if value.unsigned_abs() <= most.unsigned_abs() {
                    Ok(())
                } else {
                    Err(wrong(&key(name), value, allowed))
                }
            };
            let most_ms = (Self::MAX_SECONDS * 1000).cast_signed();
            let span = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
            match &step.act {
                Act::JumpClock { ms, .. } => within("do.jump_clock.ms", *ms, most_ms)?,
                // An empty battery sets a clock back to the year of its machine.
                Act::Misdate { ms, .. } => within("do.misdate.ms", *ms, 50 * most_ms)?,
                Act::Break { percent } => within("do.break.percent", i64::from(*percent), 100)?,
                Act::Drift { ppm, .. } => within("do.drift.ppm", i64::from(*ppm), 900_000)?,
                Act::Pause { ms, .. } => within("do.pause.ms", span(*ms), most_ms)?,
                Act::Fill { ms, .. } => within("do.fill.ms", span(*ms), most_ms)?,
                Act::Put { bytes, .. } => within(
                    "do.put.bytes",
                    span(*bytes as u64),
                    crate::protocol::data::MAX_VALUE as i64,
                )?,
                Act::Disk { ms } => within("do.disk.ms", span(*ms), 60_000)?,
                Act::Block { from, to } if from == to => {
                    return Err(wrong(
                        &key("do.block.to"),
                        to,
                        "a bot has no line to itself".to_string(),
                    ));
                }
                Act::Partition { partitions } => {
                    let mut seen = alloc::collections::BTreeSet::new();
                    if let Some(twice) = partitions.iter().flatten().find(|bot| !seen.insert(**bot))
                    {
                        return Err(wrong(
                            &key("do.partition"),
                            twice,
                            "a bot is in one partition".to_string(),
                        ));
                    }
                }
                Act::Latency { line } => check_latency(&key("do.latency.line"), *line)?,
                Act::Publish { bytes, .. } if *bytes > crate::protocol::live::MAX_POST_BODY => {
                    let allowed =
                        format!("allowed is 0 to {}", crate::protocol::live::MAX_POST_BODY);
                    return Err(wrong(&key("do.publish.bytes"), bytes, allowed));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Everything that happens in the run of this seed: the fixed steps, posts and faults.
    #[must_use]
    pub fn draw(&self, seed: u64) -> Schedule {
        let mut full = [0x5c; 32];
        full[..8].copy_from_slice(&seed.to_be_bytes());
        let random = &mut Random::child(&full, "scenario");
        let (mut schedule, span_ms) = (self.schedule.clone(), self.seconds * 1000);
        let times = ActTimes::new(span_ms, self.sittings, random);
        schedule.add_faults(&self.faults, self.bots, &times, random);
        let honest: Vec<usize> = (0..self.bots)
            .filter(|bot| self.lie_of(*bot).is_none())
            .collect();
        if let (Some(posts), false) = (self.posts, honest.is_empty()) {
            for _ in 0..posts.count {
                let bot = honest[usize::try_from(random.below(honest.len() as u64)).unwrap_or(0)];
                schedule.push(
                    times.any(random),
                    Act::Publish {
                        bot,
                        bytes: posts.bytes,
                    },
                );
            }
        }
        if let Some(writes) = self.writes {
            // A liar would forget what it brings again.
            schedule
                .steps
                .retain(|step| step.act.bots().iter().all(|bot| honest.contains(bot)));
            for _ in 0..writes.count {
                let bot = honest[usize::try_from(random.below(honest.len() as u64)).unwrap_or(0)];
                let number = u32::try_from(random.below(writes.keys.into())).unwrap_or(0);
                let key = if random.below(2) == 0 {
                    Key::Own(number)
                } else {
                    Key::Shared(number)
                };
                let bytes = usize::try_from(random.below(writes.bytes as u64 + 1)).unwrap_or(0);
                let act = if random.below(3) == 0 {
                    Act::Delete { bot, key }
                } else {
                    Act::Put { bot, key, bytes }
                };
                schedule.push(times.any(random), act);
            }
        }
        if let (Some(chat), false) = (&self.chat, honest.is_empty()) {
            for _ in 0..chat.count {
                let [bot, text] = [honest.len(), chat.texts.len()]
                    .map(|of| usize::try_from(random.below(of as u64)).unwrap_or(0));
                schedule.push(
                    times.any(random),
                    Act::Tell {
                        bot: honest[bot],
                        text: chat.texts[text].clone(),
                    },
                );
            }
        }
        // An equivocator lies by publishing.
        for liar in self
            .liars
            .iter()
            .filter(|liar| liar.lie == Lie::Equivocator)
        {
            for _ in 0..self.posts.map_or(0, |posts| posts.count.div_ceil(4)) {
                schedule.push(
                    random.below(span_ms),
                    Act::Publish {
                        bot: liar.bot,
                        bytes: 16,
                    },
                );
            }
        }
        if let Some(votes) = self.votes {
            let founders: Vec<usize> = honest
                .iter()
                .copied()
                .filter(|bot| *bot < self.founders())
                .collect();
            let votes = if self.liars.is_empty() {
                votes
            } else {
                Votes {
                    lost_keys: 0,
                    ..votes
                }
            };
            schedule.add_votes(
                &votes,
                &founders,
                self.founders()..self.bots,
                &times,
                random,
            );
        }
        if self.sittings.is_some() {
            // Who is still on holiday comes back when everything has to settle.
            schedule.steps.retain(|step| step.at_ms < span_ms);
        }
        schedule.sort();
        schedule
    }

    /// How many bots are there from the start.
    pub(super) fn founders(&self) -> usize {
        self.bots - self.votes.map_or(0, |votes| votes.newcomers.min(self.bots))
    }

    pub(super) fn lie_of(&self, bot: usize) -> Option<Lie> {
        self.liars
            .iter()
            .find(|liar| liar.bot == bot)
            .map(|liar| liar.lie)
    }
}

fn wrong(key: &str, value: impl ToString, allowed: String) -> ScenarioError {
    ScenarioError {
        key: key.to_string(),
        value: value.to_string(),
        allowed,
    }
}

fn check_latency(key: &str, latency: Latency) -> Result<(), ScenarioError> {
    const MOST: u64 = 600_000;
    let (values, ordered) = match latency {
        Latency::Fixed { ms } => ([ms, 0], true),
        Latency::Between { min_ms, max_ms } => ([min_ms, max_ms], min_ms <= max_ms),
        Latency::LongTail {
            ms,
            rare_ms,
            one_in,
        } => ([ms, rare_ms], one_in > 0),
    };
    if let Some(ms) = values.into_iter().find(|ms| *ms > MOST) {
        return Err(wrong(
            key,
            format!("{ms} ms"),
            format!("allowed is at most {MOST} ms"),
        ));
    }
    if !ordered {
        let allowed = "min_ms is at most max_ms, and one_in at least 1".to_string();
        return Err(wrong(key, format!("{latency:?}"), allowed));
    }
    Ok(())
}
