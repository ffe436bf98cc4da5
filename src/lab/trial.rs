//! Searches for a run in which a bot's own program fails.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use core::fmt;

use super::app::{App, start_app};
use super::checks::Check;
use super::host::FaultPoint;
use super::network::Network;
use super::scenario::Scenario;
use super::schedule::{Act, Schedule};
use super::world::catch_panic;

/// How many runs may be spent on making a schedule smaller.
const TRIES: usize = 300;

/// A run in which something did not hold, with the shortest schedule that was found for it.
///
/// [`Scenario::run_schedule`] plays it again, on a network with the same program.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counterexample {
    /// The seed of the run.
    pub seed: u64,
    /// What did not hold.
    pub failure: String,
    /// What has to happen for it.
    pub schedule: Schedule,
    /// How many steps the run had when it was found.
    pub steps: usize,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            failure,
            schedule,
            steps,
        } = self;
        write!(
            f,
            "seed {seed}: {failure}\nthe shortest schedule found, {} of {steps} steps:",
            schedule.steps.len()
        )?;
        schedule
            .steps
            .iter()
            .try_for_each(|step| write!(f, "\n  {:>6} ms  {:?}", step.at_ms, step.act))
    }
}

/// As tests print it that return it.
impl fmt::Debug for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl core::error::Error for Counterexample {}

impl Scenario {
    /// Runs the scenario once for each seed with a program beside every honest bot, [started](Network::set_app) by `start`, until something
    /// does not hold; then makes the schedule of that run as short as it can.
    ///
    /// `holds` looks at the network when nothing has gone wrong for [`settle_seconds`](Scenario::settle_seconds) and all bots but the [dead](crate::lab::Faults::deaths) are up again. The
    /// scenario's own checks are made too, and a program that panics is found like any other mistake. Crashes leave what was durable as
    /// it was: no program can keep what a damaged disk alone had. (Scenarios that are [run](Scenario::run) by themselves tear records, too.)
    ///
    /// # Errors
    /// [`Counterexample`].
    ///
    /// # Panics
    /// The scenario [makes no sense](Scenario::validate).
    pub fn test_app<A: App>(
        &self,
        seeds: impl IntoIterator<Item = u64>,
        start: impl Fn(Option<&A>) -> A + Send + Sync + 'static,
        holds: impl Fn(&mut Network) -> Result<(), String>,
    ) -> Result<(), Counterexample> {
        self.validate()
            .unwrap_or_else(|error| panic!("the scenario makes no sense: {error}"));
        let start = start_app(start);
        let fault = |seed, schedule: &Schedule| -> Option<(Option<Check>, String)> {
            let run = self.run_schedule(seed, schedule, |net| net.app = Some(Arc::clone(&start)));
            let mut run =
                run.unwrap_or_else(|error| panic!("the scenario makes no sense: {error}"));
            match run.failures.first() {
                Some(failure) => Some((Some(failure.check), failure.to_string())),
                // It asks the programs, which may panic.
                None => match catch_panic(|| holds(&mut run.net)) {
                    Ok(held) => held.err().map(|text| (None, text)),
                    Err(text) => Some((Some(Check::Survives), text)),
                },
            }
        };
        for seed in seeds {
            let mut schedule = self.draw(seed);
            for step in &mut schedule.steps {
                if let Act::Crash { point, .. } = &mut step.act
                    && *point == FaultPoint::TornRecord
                {
                    *point = FaultPoint::Now;
                }
            }
            let Some((kind, mut failure)) = fault(seed, &schedule) else {
                continue;
            };
            let steps = schedule.steps.len();
            let schedule = schedule.shrink(TRIES, |candidate| {
                let same = fault(seed, candidate).filter(|(other, _)| *other == kind);
                same.map(|(_, text)| failure = text).is_some()
            });
            return Err(Counterexample {
                seed,
                failure,
                schedule,
                steps,
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::lab::{Chat, Faults};
    use crate::node::Node;
    use crate::protocol::data::{Namespaces, Quota, Rule};
    use crate::time::{Instant, UnixMillis};

    /// Says that it learned something before that is durable.
    struct Hasty;

    impl App for Hasty {
        fn handle_text(&mut self, node: &mut Node, now: Instant, key: &str) -> Option<String> {
            node.put(now, "facts", key, "so it is", None).ok()?;
            Some(key.into())
        }
    }

    fn village() -> Scenario {
        let mut village = Scenario::new(4);
        let facts = Namespaces::default().declare("facts", Rule::Shared, Quota::default());
        village.data = Some(facts.expect("a good name"));
        village.chat = Some(Chat {
            count: 20,
            texts: (0..20).map(|n| format!("key{n}")).collect(),
        });
        village.faults = Faults {
            crashes: 10,
            partitions: 2,
            ..Faults::default()
        };
        (village.posts, village.settle_seconds) = (None, 120);
        village
    }

    #[test]
    fn a_bot_that_promises_too_early_is_found_and_the_schedule_is_short() {
        let found = village().test_app(
            1..=100,
            |_| Hasty,
            |net| {
                let said: Vec<String> = net
                    .bots()
                    .flat_map(|bot| net.said(bot))
                    .map(|(_, key)| key.clone())
                    .collect();
                let knows = |bot, key: &str| {
                    let data = net.node(bot).data();
                    data.is_some_and(|data| data.get(UnixMillis(0), "facts", None, key).is_some())
                };
                let lost = said
                    .iter()
                    .find(|key| !net.bots().all(|bot| knows(bot, key)));
                lost.map_or(Ok(()), |key| Err(format!("{key} is lost")))
            },
        );
        let found = found.expect_err("a crash comes between the promise and the disk");
        let acts: Vec<&Act> = found.schedule.steps.iter().map(|step| &step.act).collect();
        assert!(
            matches!(
                acts[..],
                [Act::Crash { .. }, Act::Tell { .. }] | [Act::Tell { .. }, Act::Crash { .. }]
            ),
            "{found}"
        );
        assert!(
            found
                .to_string()
                .contains("the shortest schedule found, 2 of "),
            "{found}"
        );
    }

    /// Panics when it is told a third text in one life.
    struct Brittle(u32);

    impl App for Brittle {
        fn handle_text(&mut self, _: &mut Node, _: Instant, _: &str) -> Option<String> {
            self.0 += 1;
            assert!(self.0 < 3, "one text too many");
            None
        }
    }

    #[test]
    fn a_bot_that_panics_is_found_like_any_other() {
        let found = village()
            .test_app([1], |_| Brittle(0), |_| Ok(()))
            .expect_err("there are 20 texts for 4 bots");
        assert!(
            found.failure.contains("one text too many") && found.schedule.steps.len() == 3,
            "{found}"
        );
    }
}
