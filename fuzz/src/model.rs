//! A reference model that predicts which broadcast posts are delivered in a fuzzed simulation of
//! three bots.
//!
//! [`Model`] derives from the schedule alone which posts each bot must receive, which it may
//! receive, and in what order. It does not model links, storage or queues. Times are milliseconds
//! since the start of the schedule.

use std::time::Duration;

use interbot::internal::protocol::broadcast::MAX_POST_BODY;
use interbot::sim::{FaultPoint, Scenario, Schedule, ScheduleStep, SimTopology, TimedStep};

/// Number of bots in the simulated network that is fuzzed.
pub const BOTS: usize = 3;
/// Deadline for the delivery of a post on an undisturbed path: 3 s of waiting for missing
/// predecessors, plus a wide margin for two hops of 10 ms and a storage write of 1 ms.
const DELIVERY_DEADLINE_MS: u64 = 4_500;
/// Time to recover from a dead link: 35 s for the keepalive to detect it, plus the backoff from the
/// dials that fail meanwhile.
const RECOVERY_MS: u64 = 160_000;
/// Longest delay before a bot redials a peer, in milliseconds: 10 min plus 50 % jitter, plus a
/// margin for a clock that runs slow.
const MAX_BACKOFF_MS: u64 = 1_080_000;
/// Milliseconds for which a link must stay open to reset its redial backoff: 60 s, plus a margin
/// for a clock that runs slow.
const BACKOFF_RESET_MS: u64 = 75_000;
/// Bytes of posts within [`FLOOD_MS`] above which backpressure may delay them, so that the
/// reference model no longer requires timely delivery.
const FLOOD_BYTES: usize = 128 * 1024;
/// Length in milliseconds of the window over which posted bytes are summed and compared with
/// [`FLOOD_BYTES`].
const FLOOD_MS: u64 = 60_000;

/// A post that was delivered to a bot's application.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// Time at which the post was delivered, relative to the start of the simulation schedule.
    pub at: Duration,
    /// Index of the simulated bot that published the post.
    pub author: usize,
    /// Payload of the delivered post.
    pub body: Vec<u8>,
}

/// A broadcast post that a simulated bot is scheduled to publish.
#[derive(Debug)]
struct Post {
    at: u64,
    author: usize,
    body: Vec<u8>,
    /// Whether the post's author can send it, which is not the case if the author is down or paused
    /// at that time.
    is_sent: bool,
}

/// A reference model that predicts, from a simulation's schedule of posts and faults, which posts
/// each bot must and may receive.
#[derive(Debug)]
pub struct Model<'a> {
    scenario: &'a Scenario,
    steps: &'a [TimedStep],
    /// The time at which the simulator heals all injected faults, in milliseconds since the start
    /// of the schedule.
    end: u64,
    posts: Vec<Post>,
}

impl<'a> Model<'a> {
    /// Builds the reference model of post deliveries for a `schedule` of posts and faults, which
    /// must be sorted by time.
    #[must_use]
    pub fn new(scenario: &'a Scenario, schedule: &'a Schedule) -> Self {
        let steps = &schedule.steps[..];
        let end = steps
            .last()
            .map_or(0, |step| step.at_ms)
            .max(scenario.seconds * 1000);
        let mut model = Self {
            scenario,
            steps,
            end,
            posts: Vec::new(),
        };
        for (index, step) in steps.iter().enumerate() {
            if let ScheduleStep::Publish { bot, bytes } = step.step {
                let mut body = format!("{index}:").into_bytes();
                body.resize(bytes.max(body.len()), b'.');
                body.truncate(MAX_POST_BODY);
                let is_sent = model.is_adversary(bot) || model.can_send(index, bot);
                model.posts.push(Post {
                    at: step.at_ms,
                    author: bot,
                    body,
                    is_sent,
                });
            }
        }
        // The simulator makes each honest bot publish one more post after the network has settled.
        let at = end + scenario.settle_seconds * 1000;
        for author in 0..BOTS {
            if !model.is_adversary(author) {
                model.posts.push(Post {
                    at,
                    author,
                    body: format!("last post of {author}").into_bytes(),
                    is_sent: true,
                });
            }
        }
        model
    }

    /// Compares the posts that the honest `bot` received, in order of delivery, with the reference
    /// model. Returns a description of each missing, duplicate, reordered or unexpected post.
    #[must_use]
    pub fn violations(&self, bot: usize, deliveries: &[Delivery]) -> Vec<String> {
        let mut violations = Vec::new();
        let mut delivered: Vec<(usize, u64)> = Vec::new();
        for Delivery { at, author, body } in deliveries {
            let at = u64::try_from(at.as_millis()).unwrap_or(u64::MAX);
            let mut report = |problem: &str| {
                violations.push(format!(
                    "bot {bot} at {at} ms: post by bot {author} {problem}"
                ))
            };
            let Some(index) = self
                .posts
                .iter()
                .position(|post| post.author == *author && self.matches_body(post, body))
            else {
                report("was never published");
                continue;
            };
            let post = &self.posts[index];
            if *author == bot {
                report("was delivered to its author");
            }
            if !post.is_sent || post.at > at {
                report("was delivered before it could be sent");
            }
            if delivered
                .iter()
                .any(|(other, since)| *other == index && !self.may_lose_cursors(bot, *since, at))
            {
                report("was delivered twice");
            }
            let overtaken = delivered
                .iter()
                .any(|(other, _)| *other > index && self.posts[*other].author == *author);
            if overtaken && self.is_honest_tree() {
                report("was delivered out of order");
            }
            delivered.push((index, at));
        }
        for (index, post) in self
            .posts
            .iter()
            .enumerate()
            .filter(|(index, _)| self.must_reach(*index, bot))
        {
            let latest = post.at + DELIVERY_DEADLINE_MS;
            if !delivered
                .iter()
                .any(|(other, at)| *other == index && *at <= latest)
            {
                violations.push(format!(
                    "bot {bot}: post by bot {} at {} ms was not delivered by {latest} ms",
                    post.author, post.at
                ));
            }
        }
        violations
    }

    /// Returns `true` if the post with the given index must be delivered to `bot`.
    fn must_reach(&self, index: usize, bot: usize) -> bool {
        let post = &self.posts[index];
        let in_window = |other: &&Post| {
            other.at + FLOOD_MS >= post.at && other.at <= post.at + DELIVERY_DEADLINE_MS
        };
        let bytes: usize = self
            .posts
            .iter()
            .filter(in_window)
            .map(|post| post.body.len())
            .sum();
        if bot == post.author
            || self.is_adversary(post.author)
            || !post.is_sent
            || bytes > FLOOD_BYTES
        {
            return false;
        }
        let relay = BOTS - bot - post.author;
        let carries = |a, b| self.is_linked(a, b) && self.is_link_stable(a, b, post.at);
        carries(post.author, bot) || (carries(post.author, relay) && carries(relay, bot))
    }

    fn is_adversary(&self, bot: usize) -> bool {
        self.scenario
            .adversaries
            .iter()
            .any(|adversary| adversary.bot == bot)
    }

    /// Returns `true` if there is no adversary and only one path between any two bots.
    fn is_honest_tree(&self) -> bool {
        self.scenario.adversaries.is_empty() && !matches!(self.scenario.topology, SimTopology::Ring)
    }

    /// Returns `true` if the simulated bots `a` and `b` are both honest and are neighbours in the
    /// network topology.
    fn is_linked(&self, a: usize, b: usize) -> bool {
        let neighbours = match self.scenario.topology {
            SimTopology::Star => a.min(b) == 0,
            SimTopology::Chain => a.abs_diff(b) == 1,
            _ => true,
        };
        neighbours && !self.is_adversary(a) && !self.is_adversary(b)
    }

    /// Returns `true` if `body` is the body of `post`, or the conflicting version that an
    /// equivocating author signs.
    fn matches_body(&self, post: &Post, body: &[u8]) -> bool {
        body == post.body
            || (self.is_adversary(post.author)
                && body.strip_suffix(b" (twin)") == Some(&post.body[..]))
    }

    /// Returns `true` if `bot` can send the post that schedule step `index` publishes: the bot is
    /// running, is not paused, and keeps running until the post is durable.
    fn can_send(&self, index: usize, bot: usize) -> bool {
        let at = self.steps[index].at_ms;
        let is_up = self.steps[..index]
            .iter()
            .rev()
            .find_map(|step| match step.step {
                ScheduleStep::Restart { bot: target } if target == bot => Some(true),
                // A crash that waits for a storage write is triggered by the post's own write.
                ScheduleStep::Crash { bot: target, .. } | ScheduleStep::Stop { bot: target }
                    if target == bot =>
                {
                    Some(false)
                }
                _ => None,
            });
        let mut is_paused = false;
        for step in &self.steps[..index] {
            match step.step {
                ScheduleStep::Pause { bot: target, ms } if target == bot => {
                    is_paused |= step.at_ms + ms > at
                }
                ScheduleStep::Crash { bot: target, .. } | ScheduleStep::Stop { bot: target }
                    if target == bot =>
                {
                    is_paused = false
                }
                _ => {}
            }
        }
        let ends = |step: &TimedStep| match step.step {
            ScheduleStep::Crash { bot: target, point } => target == bot && point == FaultPoint::Now,
            ScheduleStep::Stop { bot: target } => target == bot,
            _ => false,
        };
        let durable = !self.steps[index..]
            .iter()
            .take_while(|step| step.at_ms == at)
            .any(ends);
        // A restart at the same instant cancels a crash that has not been triggered yet.
        let crash_cancelled = self.restart_after(index, bot) == at;
        (is_up != Some(false) || crash_cancelled) && !is_paused && durable
    }

    /// Returns `true` if a crash between the times `from` and `to` may have made `bot` forget which
    /// posts it has delivered. A clean shutdown never does.
    fn may_lose_cursors(&self, bot: usize, from: u64, to: u64) -> bool {
        self.steps.iter().enumerate().any(|(index, step)| {
            let crashes =
                matches!(step.step, ScheduleStep::Crash { bot: target, .. } if target == bot);
            crashes && step.at_ms <= to && self.restart_after(index, bot) >= from
        })
    }

    /// Returns the time in milliseconds at which the simulated `bot` first restarts after schedule
    /// step `index`.
    fn restart_after(&self, index: usize, bot: usize) -> u64 {
        self.next_step_time(
            index,
            |step| matches!(step, ScheduleStep::Restart { bot: target } if *target == bot),
        )
    }

    /// Returns the time of the first schedule step after step `index` that satisfies `predicate`.
    /// If there is none, returns the time at which the simulator heals all faults.
    fn next_step_time(&self, index: usize, predicate: impl Fn(&ScheduleStep) -> bool) -> u64 {
        self.steps[index + 1..]
            .iter()
            .find(|step| predicate(&step.step))
            .map_or(self.end, |step| step.at_ms)
    }

    /// Returns `true` if the link between the bots `a` and `b` has recovered from all earlier
    /// outages by time `at`, and stays up long enough to deliver a post sent at that time.
    fn is_link_stable(&self, a: usize, b: usize, at: u64) -> bool {
        let mut outage: Option<(u64, u64)> = None;
        for index in 0..self.steps.len() {
            let from = self.steps[index].at_ms;
            let Some(to) = self
                .outage_end(index, a, b)
                .filter(|_| from <= at + DELIVERY_DEADLINE_MS)
            else {
                continue;
            };
            outage = match outage {
                Some((since, until)) if from <= reopened_by(since, until) + BACKOFF_RESET_MS => {
                    Some((since, until.max(to)))
                }
                _ => Some((from, to)),
            };
        }
        outage.is_none_or(|(since, until)| reopened_by(since, until) < at)
    }

    /// Returns the time at which the outage that schedule step `index` causes on the link between
    /// the bots `a` and `b` ends, or `None` if the step causes no outage.
    fn outage_end(&self, index: usize, a: usize, b: usize) -> Option<u64> {
        let TimedStep { at_ms, step } = &self.steps[index];
        let is_end = |bot: &usize| *bot == a || *bot == b;
        match step {
            ScheduleStep::Crash { bot, .. } | ScheduleStep::Stop { bot } => {
                is_end(bot).then(|| self.restart_after(index, *bot))
            }
            ScheduleStep::Pause { bot, ms } => is_end(bot).then_some(at_ms + ms),
            // A node makes no progress until its clock, which may be slow, has made up for all
            // backward jumps.
            ScheduleStep::JumpClock { bot, .. } => {
                is_end(bot).then(|| at_ms + 2 * self.total_backward_jump(index, *bot))
            }
            ScheduleStep::Partition { partitions } => {
                let partition = |bot: usize| {
                    partitions
                        .iter()
                        .position(|partition| partition.contains(&bot))
                };
                let joined = |step: &ScheduleStep| {
                    matches!(step, ScheduleStep::Partition { .. } | ScheduleStep::Heal)
                };
                (partition(a) != partition(b)).then(|| self.next_step_time(index, joined))
            }
            ScheduleStep::Block { from, to } => (is_end(from) && is_end(to))
                .then(|| self.next_step_time(index, |step| matches!(step, ScheduleStep::Heal))),
            ScheduleStep::Publish { .. }
            | ScheduleStep::Restart { .. }
            | ScheduleStep::Heal
            | ScheduleStep::SetDrift { .. } => None,
            _ => Some(self.end),
        }
    }

    /// Returns the total milliseconds by which the clock of the simulated `bot` has been set back,
    /// up to and including schedule step `index`.
    fn total_backward_jump(&self, index: usize, bot: usize) -> u64 {
        let backward_jump = |step: &TimedStep| match step.step {
            ScheduleStep::JumpClock { bot: target, ms } if target == bot => {
                ms.min(0).unsigned_abs()
            }
            _ => 0,
        };
        self.steps[..=index].iter().map(backward_jump).sum()
    }
}

/// Returns the time by which a link has reopened after an outage from `since` to `until`.
///
/// Dials that fail during the outage raise the backoff to at most three times its duration, and a
/// slow clock stretches that further.
fn reopened_by(since: u64, until: u64) -> u64 {
    until + RECOVERY_MS + (4 * (until - since)).min(MAX_BACKOFF_MS)
}
