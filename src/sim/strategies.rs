//! [proptest] strategies that interleave faults with an application's own operations.
//!
//! When a test fails, proptest shrinks the whole [`Script`]: it drops faults and operations,
//! simplifies those that remain, and shortens the delays between them.
//!
//! Use [`Sim::try_run`](super::Sim::try_run) with `?` in a property test. It prints nothing for the
//! many failing runs of the shrinking phase, so the report has the timeline of the minimal script
//! only. The [tutorial](crate::manual::tutorial) has a complete test.
//!
//! # Examples
//!
//! ```
//! use interbot::sim::{Sim, strategies};
//! use proptest::prelude::*;
//!
//! proptest!(ProptestConfig::with_cases(4), |(script in strategies::script(2, "[a-c]"))| {
//!     Sim::try_run(script.seed, async |sim| {
//!         sim.community(["ann", "bob"]).await;
//!         let played = sim
//!             .play(&script, |bot, key: String| async move {
//!                 bot.map::<bool>("seen").put(&key, &true).await
//!             })
//!             .await;
//!
//!         let seen = sim.bot("bob").map::<bool>("seen");
//!         for write in played.iter().filter(|write| write.is_confirmed()) {
//!             assert_eq!(seen.get(&write.operation).await.unwrap(), Some(true));
//!         }
//!     })?;
//! });
//! ```
//!
//! [proptest]: https://docs.rs/proptest

use alloc::vec::Vec;
use core::fmt::Debug;

use proptest::prelude::*;
use serde::de::DeserializeOwned;

use super::app::{Fault, SCRIPT_VARIABLE, Script, ScriptAction, ScriptStep};
use super::host::FaultPoint;

/// The maximum number of operations and faults that are drawn for a script.
const MAX_STEPS: usize = 30;
/// How long a bot stays off before it [returns alone](lone_return).
const ABSENCE_MS: u16 = 60_000;
/// How long it is then alone. `Bot::ready` waits for the others for 10 seconds.
const SOLITUDE_MS: u16 = 30_000;

/// Generates scripts of up to 30 operations and faults for `bots` bots. Three in five are drawn from
/// `operation`, and the others from [`recoverable_fault`].
///
/// Half of the restarts become several steps, which let a bot act on old data: it stays off for a
/// minute, and then runs for 30 seconds while all others are off.
///
/// If the environment variable `INTERBOT_SCRIPT` is set, the strategy yields only the script in it.
/// The last line of a [`SimFailure`](super::SimFailure) sets that variable.
///
/// # Panics
///
/// Panics if `bots` is 0, or if `INTERBOT_SCRIPT` is not a script with operations of this type.
pub fn script<Op>(
    bots: u8,
    operation: impl Strategy<Value = Op> + 'static,
) -> BoxedStrategy<Script<Op>>
where
    Op: Clone + Debug + DeserializeOwned + 'static,
{
    script_with_faults(bots, operation, recoverable_fault())
}

/// Generates scripts like [`script`], but draws the faults from `fault`.
///
/// # Panics
///
/// Panics under the same conditions as [`script`].
pub fn script_with_faults<Op>(
    bots: u8,
    operation: impl Strategy<Value = Op> + 'static,
    fault: impl Strategy<Value = Fault> + 'static,
) -> BoxedStrategy<Script<Op>>
where
    Op: Clone + Debug + DeserializeOwned + 'static,
{
    assert!(bots > 0, "a script needs at least one bot");
    // The report of a failure sets this variable, to replay its script and no other.
    if let Ok(text) = std::env::var(SCRIPT_VARIABLE) {
        let script = serde_json::from_str(&text)
            .unwrap_or_else(|error| panic!("{SCRIPT_VARIABLE} does not fit this test: {error}"));
        return Just(script).boxed();
    }

    // A delay is shorter than a round trip, longer than one, or long enough for links to time out.
    // The numbers before the arrows are relative weights.
    let after_ms = prop_oneof![4 => 0..50_u16, 4 => 50..2_000_u16, 1 => 2_000..60_000_u16];
    let action = prop_oneof![
        3 => operation.prop_map(ScriptAction::Run),
        2 => fault.prop_map(ScriptAction::Fault),
    ];
    let step = (after_ms, 0..bots, action).prop_map(|(after_ms, bot, action)| ScriptStep {
        after_ms,
        bot,
        action,
    });
    let step = (step, any::<bool>()).prop_map(move |(step, returns_alone)| match step.action {
        ScriptAction::Fault(Fault::Restart) if returns_alone => {
            lone_return(step.after_ms, step.bot, bots)
        }
        _ => alloc::vec![step],
    });
    let steps = proptest::collection::vec(step, 1..=MAX_STEPS);

    // Proptest tries to delete steps first, and simplifies the remaining ones afterwards. That can
    // make a step needless when it is too late to delete it. These flags give each step a second
    // chance: they start as `true` (probability 1.0), and shrink to `false`. They come last in the
    // tuple below, so they are shrunk last.
    let is_kept = alloc::vec![proptest::bool::weighted(1.0); MAX_STEPS];
    // The seed is not shrunk: a smaller one yields a different run, not a simpler one. It has only
    // 32 bits, and so is short in a report.
    (any::<u32>().no_shrink(), steps, is_kept)
        .prop_map(|(seed, steps, is_kept)| Script {
            seed: seed.into(),
            steps: (steps.into_iter().zip(is_kept))
                .filter_map(|(step, is_kept)| is_kept.then_some(step))
                .flatten()
                .collect(),
        })
        .boxed()
}

/// Returns the steps in which `bot` misses what the others do, and then runs alone with its old
/// data. Independent faults hardly ever add up to that, because each operation restarts its bot.
fn lone_return<Op>(after_ms: u16, bot: u8, bots: u8) -> Vec<ScriptStep<Op>> {
    let others: Vec<u8> = (0..bots).filter(|other| *other != bot).collect();
    let phases = [
        (after_ms, &[bot][..], Fault::Stop),
        (ABSENCE_MS, &others, Fault::Stop),
        (0, &[bot], Fault::Restart),
        (SOLITUDE_MS, &others, Fault::Restart),
    ];

    let mut steps = Vec::new();
    for (mut after_ms, bots, fault) in phases {
        for &bot in bots {
            steps.push(ScriptStep {
                // Only the first bot of a phase waits.
                after_ms: core::mem::take(&mut after_ms),
                bot,
                action: ScriptAction::Fault(fault),
            });
        }
    }
    steps
}

/// Generates the faults that every confirmed write must survive: partitions, crashes, restarts,
/// reset connections, suspended hosts and full disks.
pub fn recoverable_fault() -> impl Strategy<Value = Fault> {
    let point = prop_oneof![
        Just(FaultPoint::Now),
        Just(FaultPoint::BeforePersist),
        Just(FaultPoint::AfterPersist),
    ];
    prop_oneof![
        3 => Just(Fault::Partition),
        2 => Just(Fault::Heal),
        3 => point.prop_map(Fault::Crash),
        2 => Just(Fault::Restart),
        1 => Just(Fault::ResetConnections),
        1 => any::<u16>().prop_map(|ms| Fault::Pause { ms }),
        1 => any::<u16>().prop_map(|ms| Fault::FillDisk { ms }),
    ]
}

/// Generates every kind of [`Fault`], including wrong clocks, torn writes and lost disks.
///
/// A wrong clock can make an earlier write win over a later one. A damaged or replaced disk loses
/// the writes that had not reached another bot.
pub fn any_fault() -> impl Strategy<Value = Fault> {
    let network = prop_oneof![
        any::<u8>().prop_map(|from| Fault::Block { from }),
        Just(Fault::BlockInbound),
        (0..3_000_u16).prop_map(|ms| Fault::SetLatency { ms }),
    ];
    let clock = prop_oneof![
        3 => any::<i16>().prop_map(|seconds| Fault::SetClockOffset { seconds }),
        1 => (0..3_600_u16).prop_map(|seconds| Fault::JumpClock { seconds }),
        1 => any::<i8>().prop_map(|per_mille| Fault::SetDrift { per_mille }),
        1 => any::<u8>().prop_map(|hours| Fault::FastForward { hours }),
    ];
    let disk = prop_oneof![
        2 => Just(Fault::BackUp),
        2 => Just(Fault::RestoreBackup),
        1 => Just(Fault::LoseDisk),
        1 => Just(Fault::Crash(FaultPoint::TornWrite)),
        1 => (0..1_000_u16).prop_map(|ms| Fault::SetDiskLatency { ms }),
    ];
    prop_oneof![9 => recoverable_fault(), 1 => Just(Fault::Stop), 2 => network, 2 => clock, 3 => disk]
}
