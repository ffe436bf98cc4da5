//! Fuzzes a simulated network of three bots with an arbitrary schedule of posts and faults.
//!
//! Checks the simulator's invariants, and compares the delivered posts with a [`Model`] that
//! derives the required and the permitted deliveries from the schedule alone.
//!
//! An input has two bytes for the seed, one for the topology and one for the adversary, followed by
//! the steps.
#![no_main]

use interbot::Event;
use interbot::internal::protocol::broadcast::MAX_POST_BODY;
use interbot::sim::{
    AdversarySpec, Attack, BotRef, FaultPoint, RunReport, Scenario, Schedule, ScheduleStep,
    SimTopology, TimedStep,
};
use interbot_fuzz::model::{BOTS, Delivery, Model};
use libfuzzer_sys::fuzz_target;

/// Maximum number of steps (posts and faults) in a fuzzed simulation schedule. Further input is
/// ignored.
const MAX_STEPS: usize = 40;
/// Length in bytes of one schedule step in the fuzz input: two for the time, one for the kind of
/// step, one for the bot, and two for a parameter.
const STEP_LEN: usize = 6;

/// Decodes one step of the simulation schedule, a post or a fault, from the fuzz input.
/// `late_tick_ms` is passed to [`at_ms`].
fn step(bytes: [u8; STEP_LEN], late_tick_ms: u64) -> TimedStep {
    let [time @ .., kind, bot, high, low] = bytes;
    let (bot, amount) = (usize::from(bot) % BOTS, u16::from_be_bytes([high, low]));
    let step = match kind % 16 {
        // Squaring favours small posts but still reaches the maximum size.
        0..6 => ScheduleStep::Publish {
            bot,
            bytes: (usize::from(high) * usize::from(high)).min(MAX_POST_BODY),
        },
        6 => {
            let points = [
                FaultPoint::Now,
                FaultPoint::BeforePersist,
                FaultPoint::AfterPersist,
                FaultPoint::TornWrite,
            ];
            ScheduleStep::Crash {
                bot,
                point: points[usize::from(high) % 4],
            }
        }
        7..9 => ScheduleStep::Restart { bot },
        9 => ScheduleStep::Stop { bot },
        10 => ScheduleStep::Partition {
            partitions: vec![(0..BOTS).filter(|bot| high >> bot & 1 == 1).collect()],
        },
        // `to` always differs from `from`.
        11 => ScheduleStep::Block {
            from: bot,
            to: (bot + 1 + usize::from(high) % (BOTS - 1)) % BOTS,
        },
        12 => ScheduleStep::Heal,
        13 => ScheduleStep::Pause {
            bot,
            ms: u64::from(amount),
        },
        14 => ScheduleStep::JumpClock {
            bot,
            ms: i64::from(amount.cast_signed()) * 4,
        },
        _ => ScheduleStep::SetDrift {
            bot,
            ppm: i32::from(amount.cast_signed()) * 3,
        },
    };
    TimedStep {
        at_ms: at_ms(u16::from_be_bytes(time), late_tick_ms),
        step,
    }
}

/// Converts a 16-bit time from the fuzz input to milliseconds since the start of the simulation
/// schedule.
///
/// The lower half of the range covers the first 33 s in steps of 1 ms. The upper half continues in
/// steps of `late_tick_ms`, for up to half an hour, so that links can recover between faults.
fn at_ms(time: u16, late_tick_ms: u64) -> u64 {
    let (early, late) = (
        u64::from(time).min(0x8000),
        u64::from(time.saturating_sub(0x8000)),
    );
    early + late_tick_ms * late
}

/// Returns the posts that were delivered to the application of `bot`, in order.
fn deliveries(run: &RunReport, bot: BotRef) -> Vec<Delivery> {
    let author = |id| {
        run.net
            .bots()
            .find(|bot| run.net.id(*bot) == id)
            .expect("author is in the network")
            .index()
    };
    let posts = run
        .net
        .events(bot)
        .iter()
        .filter_map(|(at, event)| match event {
            Event::Post { post, .. } => Some(Delivery {
                at: at.since(run.started),
                author: author(post.id().author),
                body: post.body().to_vec(),
            }),
            _ => None,
        });
    posts.collect()
}

fuzz_target!(|data: &[u8]| {
    let [seed_high, seed_low, topology, adversary, steps @ ..] = data else {
        return;
    };
    let mut scenario = Scenario::new(BOTS);
    scenario.posts = None;
    scenario.topology =
        [SimTopology::Star, SimTopology::Chain, SimTopology::Ring][usize::from(*topology) % 3];
    // Allow enough time for a clock to catch up even if every step sets it back.
    (scenario.seconds, scenario.settle_seconds) = (60, 7_200);
    let mut late_tick_ms = 50;
    let attacks = [
        Attack::Equivocator,
        Attack::Replayer,
        Attack::Silent,
        Attack::FastClock,
    ];
    if let Some(attack) = attacks.get(usize::from(adversary / BOTS as u8) % 8) {
        scenario
            .adversaries
            .push(AdversarySpec::new(usize::from(*adversary) % BOTS, *attack));
        // An adversary is always active, which makes simulated time expensive.
        (scenario.settle_seconds, late_tick_ms) = (150, 1);
    }
    let steps = steps
        .as_chunks::<STEP_LEN>()
        .0
        .iter()
        .take(MAX_STEPS)
        .map(|bytes| step(*bytes, late_tick_ms));
    let steps = steps.filter(|step| {
        scenario.adversaries.is_empty() || !matches!(step.step, ScheduleStep::JumpClock { .. })
    });
    let mut schedule = Schedule {
        steps: steps.collect(),
    };
    schedule.sort();
    let seed = u64::from(u16::from_be_bytes([*seed_high, *seed_low]));
    let run = scenario
        .run_schedule(seed, &schedule, |_| {})
        .expect("valid schedule");
    assert!(
        run.violations.is_empty(),
        "{:?}\n{schedule:#?}",
        run.violations
    );
    let model = Model::new(&scenario, &schedule);
    for bot in run.net.bots().filter(|bot| run.net.attack(*bot).is_none()) {
        let violations = model.violations(bot.index(), &deliveries(&run, bot));
        assert!(violations.is_empty(), "{violations:#?}\n{schedule:#?}");
    }
});
