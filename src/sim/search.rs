//! Searches for a random seed with which an application fails in simulation, and minimises the
//! failing run's list of operations and faults.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use core::fmt;

use super::app::{App, app_factory};
use super::host::FaultPoint;
use super::invariants::Invariant;
use super::network::Network;
use super::runner::catch_panic;
use super::scenario::Scenario;
use super::schedule::{Schedule, ScheduleStep};

/// Maximum number of simulation runs spent on minimising one failing schedule.
pub(super) const MAX_SHRINK_RUNS: usize = 300;

/// A failing run found by [`Scenario::test_app`], with its shrunk schedule.
///
/// To reproduce it, pass `seed` and `schedule` to [`Scenario::run_schedule`] and install the same
/// application with [`Network::set_app`].
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counterexample {
    /// The seed of the failing run.
    pub seed: u64,
    /// A description of why the simulation run failed: the violated invariant, the error from the
    /// test's own check, or the panic message.
    pub failure: String,
    /// The shortest list of operations and faults found that still makes the simulation run fail.
    pub schedule: Schedule,
    /// Number of steps in the failing schedule before it was minimised.
    pub original_steps: usize,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            failure,
            schedule,
            original_steps,
        } = self;
        write!(
            f,
            "seed {seed}: {failure}\nschedule shrunk from {original_steps} to {} steps:",
            schedule.steps.len()
        )?;
        for timed in &schedule.steps {
            write!(f, "\n  {:>6} ms  {:?}", timed.at_ms, timed.step)?;
        }
        Ok(())
    }
}

/// Formats like `Display`, because a test that returns an error prints it with `Debug`.
impl fmt::Debug for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl core::error::Error for Counterexample {}

impl Scenario {
    /// Tests an application by simulating this scenario once per random seed.
    ///
    /// Each honest bot runs an application created by `factory`, as described for
    /// [`Network::set_app`]. At the end of each run, when the network has settled and all bots
    /// except [permanently crashed](super::Faults::permanent_crashes) ones are up, the scenario's
    /// invariants are checked and then `property` is called.
    ///
    /// Unlike [`run`](Self::run), this never injects [torn writes](FaultPoint::TornWrite), because
    /// no application can preserve data whose only copy was corrupted.
    ///
    /// # Errors
    ///
    /// Returns a [`Counterexample`] for the first seed at which an invariant is violated,
    /// `property` returns an error, or the application panics.
    ///
    /// # Panics
    ///
    /// Panics if the scenario is [invalid](Self::validate).
    pub fn test_app<A: App>(
        &self,
        seeds: impl IntoIterator<Item = u64>,
        factory: impl Fn(Option<&A>) -> A + Send + Sync + 'static,
        property: impl Fn(&mut Network) -> Result<(), String>,
    ) -> Result<(), Counterexample> {
        if let Err(error) = self.validate() {
            panic!("invalid scenario: {error}");
        }
        let factory = app_factory(factory);
        let find_failure = |seed, schedule: &Schedule| -> Option<(Option<Invariant>, String)> {
            let run = self.run_schedule(seed, schedule, |net| {
                net.app_factory = Some(Arc::clone(&factory))
            });
            let mut run = run.unwrap_or_else(|error| panic!("invalid scenario: {error}"));
            match run.violations.first() {
                Some(violation) => Some((Some(violation.invariant), violation.to_string())),
                // The property may call into the applications, which may panic.
                None => match catch_panic(|| property(&mut run.net)) {
                    Ok(result) => result.err().map(|text| (None, text)),
                    Err(text) => Some((Some(Invariant::NoPanic), text)),
                },
            }
        };
        for seed in seeds {
            let mut schedule = self.generate_schedule(seed);
            for step in &mut schedule.steps {
                if let ScheduleStep::Crash { point, .. } = &mut step.step
                    && *point == FaultPoint::TornWrite
                {
                    *point = FaultPoint::Now;
                }
            }
            let Some((kind, mut failure)) = find_failure(seed, &schedule) else {
                continue;
            };
            let original_steps = schedule.steps.len();
            let schedule = schedule.shrink(MAX_SHRINK_RUNS, |candidate| {
                match find_failure(seed, candidate) {
                    Some((other, message)) if other == kind => {
                        failure = message;
                        true
                    }
                    _ => false,
                }
            });
            return Err(Counterexample {
                seed,
                failure,
                schedule,
                original_steps,
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::node::Node;
    use crate::protocol::data::{Namespace, Quota};
    use crate::sim::ChatWorkload;
    use crate::time::{Instant, UnixMillis};

    const FACTS: Namespace = Namespace::map("facts");

    /// A deliberately buggy test application that acknowledges a write before it is durable.
    struct EarlyAckApp;

    impl App for EarlyAckApp {
        fn handle_text(&mut self, node: &mut Node, now: Instant, key: &str) -> Option<String> {
            node.put(now, FACTS, key, "value", None).ok()?;
            Some(key.into())
        }
    }

    fn chat_scenario() -> Scenario {
        let mut scenario = Scenario::new(4);
        scenario.data = Some(Quota::default());
        scenario.chat = Some(ChatWorkload::new(20, (0..20).map(|n| format!("key{n}"))));
        scenario.faults.crashes = 10;
        scenario.faults.partitions = 2;
        scenario.posts = None;
        scenario.settle_seconds = 120;
        scenario
    }

    #[test]
    fn app_that_acks_before_write_is_durable_yields_minimal_counterexample() {
        let counterexample = chat_scenario().test_app(
            1..=100,
            |_| EarlyAckApp,
            |net| {
                let acknowledged: Vec<String> = net
                    .bots()
                    .flat_map(|bot| net.replies(bot))
                    .map(|(_, key)| key.clone())
                    .collect();
                let knows = |bot, key: &str| {
                    let data = net.node(bot).data();
                    data.is_some_and(|data| data.get(UnixMillis(0), FACTS, None, key).is_some())
                };
                let lost = acknowledged
                    .iter()
                    .find(|key| !net.bots().all(|bot| knows(bot, key)));
                lost.map_or(Ok(()), |key| Err(format!("{key} is lost")))
            },
        );
        let counterexample =
            counterexample.expect_err("some seed crashes a bot before its write is durable");
        let steps: Vec<&ScheduleStep> = counterexample
            .schedule
            .steps
            .iter()
            .map(|step| &step.step)
            .collect();
        assert!(
            matches!(
                steps[..],
                [ScheduleStep::Crash { .. }, ScheduleStep::SendText { .. }]
                    | [ScheduleStep::SendText { .. }, ScheduleStep::Crash { .. }]
            ),
            "{counterexample}"
        );
        assert!(
            counterexample.to_string().contains(" to 2 steps:"),
            "{counterexample}"
        );
    }

    /// A deliberately buggy test application that panics on the third user message since its last
    /// start.
    struct PanickingApp(u32);

    impl App for PanickingApp {
        fn handle_text(&mut self, _: &mut Node, _: Instant, _: &str) -> Option<String> {
            self.0 += 1;
            assert!(self.0 < 3, "one text too many");
            None
        }
    }

    #[test]
    fn panic_in_simulated_app_is_reported_as_counterexample() {
        let counterexample = chat_scenario()
            .test_app([1], |_| PanickingApp(0), |_| Ok(()))
            .expect_err("some bot receives three of the 20 messages");
        assert!(
            counterexample.failure.contains("one text too many")
                && counterexample.schedule.steps.len() == 3,
            "{counterexample}"
        );
    }
}
