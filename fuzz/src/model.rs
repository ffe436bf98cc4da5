//! A reference model of broadcast in a network of three bots.
//!
//! [`Model`] derives from the schedule alone which posts each bot must receive, which it may
//! receive, and in what order. It does not model links, storage or queues. Times are milliseconds
//! since the start of the schedule.

use std::time::Duration;

use interbot::protocol::broadcast::MAX_POST_BODY;
use interbot::sim::{FaultPoint, Scenario, Schedule, ScheduleStep, SimTopology, TimedStep};

/// Number of bots in the network.
pub const BOTS: usize = 3;
/// Deadline for the delivery of a post on an undisturbed path: 3 s of waiting for missing
/// predecessors, plus a wide margin for two hops of 10 ms and a storage write of 1 ms.
const ARRIVES_MS: u64 = 4_500;
/// Time to recover from a dead link: 35 s for the keepalive to detect it, plus the backoff from the
/// dials that fail meanwhile.
const FOUND_OUT_MS: u64 = 160_000;
/// Maximum dial backoff: 10 min plus 50 % jitter, measured by a slow clock.
const LONGEST_WAIT_MS: u64 = 1_080_000;
/// Time for which a link must stay open to reset its dial backoff: 60 s, measured by a slow clock.
const FORGIVEN_MS: u64 = 75_000;
/// Volume of posts within [`FLOOD_MS`] up to which backpressure cannot delay an author.
const FLOOD_BYTES: usize = 128 * 1024;
/// Length of the window to which [`FLOOD_BYTES`] applies.
const FLOOD_MS: u64 = 60_000;

/// A post that was delivered to a bot's application.
#[derive(Clone, Debug)]
pub struct Handed {
    /// Time of delivery, relative to the start of the schedule.
    pub at: Duration,
    /// Index of the author.
    pub author: usize,
    /// Body of the post.
    pub body: Vec<u8>,
}

/// A post that the schedule publishes.
#[derive(Debug)]
struct Post {
    at: u64,
    author: usize,
    body: Vec<u8>,
    /// Whether the author is able to send the post.
    leaves: bool,
}

/// The posts and link outages that follow from a schedule.
#[derive(Debug)]
pub struct Model<'a> {
    scenario: &'a Scenario,
    steps: &'a [TimedStep],
    /// The time at which all faults are healed.
    end: u64,
    posts: Vec<Post>,
}

impl<'a> Model<'a> {
    /// Builds the model for `schedule`, which must be sorted by time.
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
        for (number, step) in steps.iter().enumerate() {
            if let ScheduleStep::Publish { bot, bytes } = step.step {
                let mut body = format!("{number}:").into_bytes();
                body.resize(bytes.max(body.len()), b'.');
                body.truncate(MAX_POST_BODY);
                let leaves = model.is_liar(bot) || model.lets_leave(number, bot);
                model.posts.push(Post {
                    at: step.at_ms,
                    author: bot,
                    body,
                    leaves,
                });
            }
        }
        // The simulator makes each honest bot publish one more post after the network has settled.
        let at = end + scenario.settle_seconds * 1000;
        for author in 0..BOTS {
            if !model.is_liar(author) {
                model.posts.push(Post {
                    at,
                    author,
                    body: format!("last post of {author}").into_bytes(),
                    leaves: true,
                });
            }
        }
        model
    }

    /// Checks the posts that were delivered to the honest bot `bot`, given in order of delivery,
    /// and returns a description of each violation.
    #[must_use]
    pub fn complaints(&self, bot: usize, handed: &[Handed]) -> Vec<String> {
        let mut complaints = Vec::new();
        let mut before: Vec<(usize, u64)> = Vec::new();
        for Handed { at, author, body } in handed {
            let at = u64::try_from(at.as_millis()).unwrap_or(u64::MAX);
            let mut complain = |what: &str| {
                complaints.push(format!("bot {bot} at {at} ms: post by bot {author} {what}"))
            };
            let Some(number) = self
                .posts
                .iter()
                .position(|post| post.author == *author && self.says(post, body))
            else {
                complain("was never published");
                continue;
            };
            let post = &self.posts[number];
            if *author == bot {
                complain("was delivered to its author");
            }
            if !post.leaves || post.at > at {
                complain("was delivered before it could be sent");
            }
            if before
                .iter()
                .any(|(other, since)| *other == number && !self.forgets(bot, *since, at))
            {
                complain("was delivered twice");
            }
            let overtaken = before
                .iter()
                .any(|(other, _)| *other > number && self.posts[*other].author == *author);
            if overtaken && self.is_honest_tree() {
                complain("was delivered out of order");
            }
            before.push((number, at));
        }
        for (number, post) in self
            .posts
            .iter()
            .enumerate()
            .filter(|(number, _)| self.must_reach(*number, bot))
        {
            let latest = post.at + ARRIVES_MS;
            if !before
                .iter()
                .any(|(other, at)| *other == number && *at <= latest)
            {
                complaints.push(format!(
                    "bot {bot}: post by bot {} at {} ms was not delivered by {latest} ms",
                    post.author, post.at
                ));
            }
        }
        complaints
    }

    /// Returns `true` if the post with the given index must be delivered to `bot`.
    fn must_reach(&self, number: usize, bot: usize) -> bool {
        let post = &self.posts[number];
        let around =
            |other: &&Post| other.at + FLOOD_MS >= post.at && other.at <= post.at + ARRIVES_MS;
        let bytes: usize = self
            .posts
            .iter()
            .filter(around)
            .map(|post| post.body.len())
            .sum();
        if bot == post.author || self.is_liar(post.author) || !post.leaves || bytes > FLOOD_BYTES {
            return false;
        }
        let relay = BOTS - bot - post.author;
        let carries = |a, b| self.is_linked(a, b) && self.is_calm(a, b, post.at);
        carries(post.author, bot) || (carries(post.author, relay) && carries(relay, bot))
    }

    fn is_liar(&self, bot: usize) -> bool {
        self.scenario.adversaries.iter().any(|liar| liar.bot == bot)
    }

    /// Returns `true` if there is no adversary and only one path between any two bots.
    fn is_honest_tree(&self) -> bool {
        self.scenario.adversaries.is_empty() && !matches!(self.scenario.topology, SimTopology::Ring)
    }

    /// Returns `true` if `a` and `b` are honest and are neighbours in the topology.
    fn is_linked(&self, a: usize, b: usize) -> bool {
        let neighbours = match self.scenario.topology {
            SimTopology::Star => a.min(b) == 0,
            SimTopology::Chain => a.abs_diff(b) == 1,
            _ => true,
        };
        neighbours && !self.is_liar(a) && !self.is_liar(b)
    }

    /// Returns `true` if `body` is the body of `post`, or the conflicting version that an
    /// equivocating author signs.
    fn says(&self, post: &Post, body: &[u8]) -> bool {
        body == post.body
            || (self.is_liar(post.author) && body.strip_suffix(b" (twin)") == Some(&post.body[..]))
    }

    /// Returns `true` if `bot` can send the post of step `index`: it is running, is not paused, and
    /// keeps running until the post is durable.
    fn lets_leave(&self, number: usize, bot: usize) -> bool {
        let at = self.steps[number].at_ms;
        let is_up = self.steps[..number]
            .iter()
            .rev()
            .find_map(|step| match step.step {
                ScheduleStep::Restart { bot: of } if of == bot => Some(true),
                // A crash that waits for a storage write is triggered by the post's own write.
                ScheduleStep::Crash { bot: of, .. } | ScheduleStep::Stop { bot: of }
                    if of == bot =>
                {
                    Some(false)
                }
                _ => None,
            });
        let mut asleep = false;
        for step in &self.steps[..number] {
            match step.step {
                ScheduleStep::Pause { bot: of, ms } if of == bot => asleep |= step.at_ms + ms > at,
                ScheduleStep::Crash { bot: of, .. } | ScheduleStep::Stop { bot: of }
                    if of == bot =>
                {
                    asleep = false
                }
                _ => {}
            }
        }
        let ends = |step: &TimedStep| match step.step {
            ScheduleStep::Crash { bot: of, point } => of == bot && point == FaultPoint::Now,
            ScheduleStep::Stop { bot: of } => of == bot,
            _ => false,
        };
        let durable = !self.steps[number..]
            .iter()
            .take_while(|step| step.at_ms == at)
            .any(ends);
        // A restart at the same instant cancels a crash that has not been triggered yet.
        let spared = self.restart_after(number, bot) == at;
        (is_up != Some(false) || spared) && !asleep && durable
    }

    /// Returns `true` if a crash between `from` and `to` may have lost the delivery cursors of
    /// `bot`. A clean shutdown preserves them.
    fn forgets(&self, bot: usize, from: u64, to: u64) -> bool {
        self.steps.iter().enumerate().any(|(number, step)| {
            let crashes = matches!(step.step, ScheduleStep::Crash { bot: of, .. } if of == bot);
            crashes && step.at_ms <= to && self.restart_after(number, bot) >= from
        })
    }

    /// Returns the time of the first restart of `bot` after step `index`.
    fn restart_after(&self, number: usize, bot: usize) -> u64 {
        self.next(
            number,
            |act| matches!(act, ScheduleStep::Restart { bot: of } if *of == bot),
        )
    }

    /// Returns the time of the first step after step `index` that satisfies `predicate`, or the
    /// time at which all faults are healed if there is none.
    fn next(&self, number: usize, is_it: impl Fn(&ScheduleStep) -> bool) -> u64 {
        self.steps[number + 1..]
            .iter()
            .find(|step| is_it(&step.step))
            .map_or(self.end, |step| step.at_ms)
    }

    /// Returns `true` if the link between `a` and `b` has recovered from all earlier outages by
    /// time `at`, and has no new outage before the delivery deadline.
    fn is_calm(&self, a: usize, b: usize, at: u64) -> bool {
        let mut trouble: Option<(u64, u64)> = None;
        for number in 0..self.steps.len() {
            let from = self.steps[number].at_ms;
            let Some(to) = self
                .troubled_until(number, a, b)
                .filter(|_| from <= at + ARRIVES_MS)
            else {
                continue;
            };
            trouble = match trouble {
                Some((since, until)) if from <= open_again(since, until) + FORGIVEN_MS => {
                    Some((since, until.max(to)))
                }
                _ => Some((from, to)),
            };
        }
        trouble.is_none_or(|(since, until)| open_again(since, until) < at)
    }

    /// Returns the end of the outage that step `index` causes on the link between `a` and `b`, or
    /// `None` if it causes none.
    fn troubled_until(&self, number: usize, a: usize, b: usize) -> Option<u64> {
        let TimedStep { at_ms, step: act } = &self.steps[number];
        let is_end = |bot: &usize| *bot == a || *bot == b;
        match act {
            ScheduleStep::Crash { bot, .. } | ScheduleStep::Stop { bot } => {
                is_end(bot).then(|| self.restart_after(number, *bot))
            }
            ScheduleStep::Pause { bot, ms } => is_end(bot).then_some(at_ms + ms),
            // A node makes no progress until its clock, which may be slow, has made up for all
            // backward jumps.
            ScheduleStep::JumpClock { bot, .. } => {
                is_end(bot).then(|| at_ms + 2 * self.behind(number, *bot))
            }
            ScheduleStep::Partition { partitions } => {
                let partition = |bot: usize| {
                    partitions
                        .iter()
                        .position(|partition| partition.contains(&bot))
                };
                let joined = |act: &ScheduleStep| {
                    matches!(act, ScheduleStep::Partition { .. } | ScheduleStep::Heal)
                };
                (partition(a) != partition(b)).then(|| self.next(number, joined))
            }
            ScheduleStep::Block { from, to } => (is_end(from) && is_end(to))
                .then(|| self.next(number, |act| matches!(act, ScheduleStep::Heal))),
            ScheduleStep::Publish { .. }
            | ScheduleStep::Restart { .. }
            | ScheduleStep::Heal
            | ScheduleStep::SetDrift { .. } => None,
            _ => Some(self.end),
        }
    }

    /// Returns the sum of the backward jumps of the clock of `bot`, up to and including step
    /// `index`.
    fn behind(&self, number: usize, bot: usize) -> u64 {
        let back = |step: &TimedStep| match step.step {
            ScheduleStep::JumpClock { bot: of, ms } if of == bot => ms.min(0).unsigned_abs(),
            _ => 0,
        };
        self.steps[..=number].iter().map(back).sum()
    }
}

/// Returns the time by which a link has reopened after an outage from `since` to `until`.
///
/// Dials that fail during the outage raise the backoff to at most three times its duration, and a
/// slow clock stretches that further.
fn open_again(since: u64, until: u64) -> u64 {
    until + FOUND_OUT_MS + (4 * (until - since)).min(LONGEST_WAIT_MS)
}
