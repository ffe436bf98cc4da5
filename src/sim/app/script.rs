//! Scripts: an application's own operations, interleaved with faults.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::rc::Rc;
use alloc::vec::Vec;
use core::cell::RefCell;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Sim;
use crate::client::Bot;
use crate::sim::host::FaultPoint;

/// The time that operations get to complete after the last step of a script has been played and the
/// faults have been lifted. It exceeds the default timeout of a call.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(120);

/// A sequence of faults and of an application's own operations of type `Op`, for [`Sim::play`]
/// and [`Sim::play_in_channel`].
///
/// The feature `proptest` generates and shrinks scripts, and the feature `arbitrary` derives them
/// from a fuzzer's bytes. To keep a failing script as a regression test, deserialise the JSON text
/// in the last line of its [`SimFailure`](super::SimFailure).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Script<Op> {
    /// The seed to pass to [`Sim::try_run`].
    pub seed: u64,
    /// The steps, in the order in which they are played.
    pub steps: Vec<ScriptStep<Op>>,
}

/// One step of a [`Script`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct ScriptStep<Op> {
    /// The time between the end of the previous step and this one, in milliseconds.
    ///
    /// [`Fault::Stop`] and [`Fault::Restart`] end when the bot has shut down, and
    /// [`Fault::FastForward`] when its time has passed, so no step falls into a shutdown. All other
    /// steps end at once.
    pub after_ms: u16,
    /// The bot that the step concerns, as an index into [`Sim::bots`], modulo their number.
    pub bot: u8,
    /// The operation or fault.
    #[serde(rename = "do")]
    pub action: ScriptAction<Op>,
}

/// What a [`ScriptStep`] does to its bot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[serde(rename_all = "snake_case")]
pub enum ScriptAction<Op> {
    /// Starts an operation of the application, without waiting for its result. If the bot is down,
    /// it is restarted first.
    Run(Op),
    /// Injects a fault.
    Fault(Fault),
}

/// A fault that a [`Script`], or [`Sim::inject`], injects into one bot.
///
/// Only [`RestoreBackup`](Self::RestoreBackup), [`LoseDisk`](Self::LoseDisk) and a crash at
/// [`FaultPoint::TornWrite`] can destroy a write that was confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Fault {
    /// Cuts the bot off from all others, until the next [`Heal`](Self::Heal). Bots that were cut
    /// off earlier stay so, and can reach this one.
    Partition,
    /// Holds up the traffic from one other bot to this one, until the next [`Heal`](Self::Heal).
    Block {
        /// The sender, as an index into [`Sim::bots`], modulo their number.
        from: u8,
    },
    /// Holds up the traffic from all other bots to this one, until the next [`Heal`](Self::Heal).
    BlockInbound,
    /// Ends the partition and the blocks, for all bots.
    Heal,
    /// Crashes the bot at the given point. It stays down until its next operation or restart.
    Crash(FaultPoint),
    /// Stops the bot in an orderly way. It stays down until its next operation or restart.
    Stop,
    /// Restarts the bot, after an orderly shutdown if it is running.
    Restart,
    /// Resets all connections of the bot, and loses the bytes in flight.
    ResetConnections,
    /// Suspends the bot's host.
    Pause {
        /// The length of the suspension in milliseconds.
        ms: u16,
    },
    /// Keeps the bot's writes from becoming durable.
    FillDisk {
        /// How long the disk stays full, in milliseconds.
        ms: u16,
    },
    /// Sets the bot's wall clock wrong, until the end of the script.
    SetClockOffset {
        /// The offset from the true time in seconds.
        seconds: i16,
    },
    /// Makes the bot's monotonic clock jump forward, so that its timers fire early.
    JumpClock {
        /// The size of the jump in seconds.
        seconds: u16,
    },
    /// Makes the bot's monotonic clock run fast or slow, until the end of the script.
    SetDrift {
        /// The milliseconds that the clock gains per second.
        per_mille: i8,
    },
    /// Sets the latency of all connections of all bots, until the end of the script.
    SetLatency {
        /// The time for one direction in milliseconds.
        ms: u16,
    },
    /// Sets how long a write takes on all bots, until the end of the script.
    SetDiskLatency {
        /// The time in milliseconds.
        ms: u16,
    },
    /// Takes a backup of the bot's stored state.
    BackUp,
    /// Crashes the bot and restarts it from its latest backup. Every bot has a backup from the
    /// beginning of the script. Outside of a script, a bot without one loses its disk.
    RestoreBackup,
    /// Crashes the bot and restarts it with an empty disk. It keeps its key and its options.
    LoseDisk,
    /// [Skips time](Sim::fast_forward) for all bots.
    FastForward {
        /// The time in hours.
        hours: u8,
    },
}

/// An operation that a [`Script`] has started on one bot, and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlayedOperation<Op, R> {
    /// The index in [`Sim::bots`] of the bot that ran the operation.
    pub bot: usize,
    /// The operation.
    pub operation: Op,
    /// What the handler returned, or `None` if the bot crashed first or the handler never finished.
    /// In that case the operation may or may not have taken effect.
    pub result: Option<R>,
}

impl<Op, T, E> PlayedOperation<Op, Result<T, E>> {
    /// Returns `true` if the handler returned `Ok`.
    #[must_use]
    pub const fn is_confirmed(&self) -> bool {
        matches!(self.result, Some(Ok(_)))
    }
}

/// Shows one step per line, also in the report of a property test.
impl<Op: fmt::Debug> fmt::Debug for Script<Op> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "script with seed {}:", self.seed)?;
        for step in &self.steps {
            write!(f, "\n  after {:>5} ms, bot {}: ", step.after_ms, step.bot)?;
            match &step.action {
                ScriptAction::Run(operation) => write!(f, "run {operation:?}")?,
                ScriptAction::Fault(fault) => write!(f, "{fault:?}")?,
            }
        }
        Ok(())
    }
}

impl Sim {
    /// Plays `script` on the bots of this simulation, and returns its operations with their
    /// results, in the order in which they started.
    ///
    /// `handler` executes one operation. It runs as a task of the bot, concurrently with the later
    /// steps, and is cancelled if the bot crashes. After the last step all faults are lifted, all
    /// bots are running, and the simulation has [settled](Self::settle). Handles from before the
    /// call may be stale, so get the current ones from [`bots`](Self::bots).
    ///
    /// # Panics
    ///
    /// Panics if the simulation has no bots.
    pub async fn play<Op, F>(
        &self,
        script: &Script<Op>,
        handler: impl Fn(Bot, Op) -> F,
    ) -> Vec<PlayedOperation<Op, F::Output>>
    where
        Op: Clone + fmt::Debug + Serialize,
        F: Future<Output: fmt::Debug> + 'static,
    {
        let start = |bot: Bot, operation: &Op| {
            self.note(&bot, format!("run {operation:?}"));
            alloc::vec![(bot.clone(), handler(bot, operation.clone()))]
        };
        let played = self.play_with(script, Duration::ZERO, start).await;
        played.into_iter().flatten().collect()
    }

    /// Plays `script`. `start` gets each operation with the bot of its step, and returns the bots
    /// that run it, each with a future that begins the work within `max_lag`.
    pub(super) async fn play_with<Op, F>(
        &self,
        script: &Script<Op>,
        max_lag: Duration,
        mut start: impl FnMut(Bot, &Op) -> Vec<(Bot, F)>,
    ) -> Vec<Vec<PlayedOperation<Op, F::Output>>>
    where
        Op: Clone + fmt::Debug + Serialize,
        F: Future<Output: fmt::Debug> + 'static,
    {
        self.world().journal.set_script(script);
        let count = self.bots().len();
        assert!(count > 0, "create a community before playing a script");

        // Give every bot a backup that `Fault::RestoreBackup` can return to.
        let backups = self
            .bots()
            .iter()
            .map(|bot| self.copy_disk(bot))
            .enumerate()
            .collect();
        self.world().faults.backups = backups;

        // The furthest that any wall clock has been set ahead, for the wait at the end.
        let mut max_seconds_ahead = 0;
        // For each operation in the order of starting, the bots that run it.
        let mut played = Vec::new();
        // The results, by position in `played`. The task of each run holds a reference until it
        // finishes or is cancelled, so the reference count tells when all have ended.
        let results = Rc::new(RefCell::new(BTreeMap::new()));

        for step in &script.steps {
            self.sleep(Duration::from_millis(step.after_ms.into()))
                .await;
            let index = usize::from(step.bot) % count;
            let bot = &self.bots()[index];
            match step.action.clone() {
                ScriptAction::Run(operation) => {
                    let mut runs = Vec::new();
                    for (bot, future) in start(self.ensure_running(bot), &operation) {
                        let position = (played.len(), runs.len());
                        runs.push(PlayedOperation {
                            bot: self.world().index_of(&bot),
                            operation: operation.clone(),
                            result: None,
                        });

                        let sim = self.clone();
                        let results = results.clone();
                        let label = format!("{operation:?}");
                        self.spawn(&bot.clone(), async move {
                            let result = future.await;
                            sim.note(&bot, format!("{label} returned {result:?}"));
                            results.borrow_mut().insert(position, result);
                        });
                    }
                    played.push(runs);
                }
                ScriptAction::Fault(fault) => {
                    if let Fault::SetClockOffset { seconds } = fault {
                        max_seconds_ahead = max_seconds_ahead.max(seconds);
                    }
                    self.inject(bot, fault).await;
                }
            }
        }

        // Let the last operations meet the faults that are still in effect.
        self.sleep(max_lag + Duration::from_secs(1)).await;
        self.lift_faults();
        for bot in self.bots() {
            self.ensure_running(&bot);
        }

        // A timeout is no failure. An operation that is still running just has no result.
        self.wait_until(COMPLETION_TIMEOUT, || Rc::strong_count(&results) == 1)
            .await;
        if max_seconds_ahead > 0 {
            // Bots refuse the entries that a fast clock has dated in their future (E-6, E-7). The
            // replicas can differ until that time has come, so skip to it.
            let ahead = Duration::from_secs(max_seconds_ahead.unsigned_abs().into());
            self.fast_forward(ahead).await;
        }
        self.settle().await;

        for ((operation, run), result) in results.take() {
            played[operation][run].result = Some(result);
        }
        played
    }
}
