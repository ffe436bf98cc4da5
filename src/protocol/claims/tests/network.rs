//! Checks the guarantees of rule C-4 on randomly timed claims of several bots.

use proptest::prelude::*;
use proptest::test_runner::TestRunner;

use super::*;

const BOTS: usize = 4;

/// The timing of one contest, in milliseconds.
#[derive(Clone, Debug)]
struct Timing {
    claims_at: [u64; BOTS],
    clock_offsets: [u64; BOTS],
    /// The one-way delay from each bot to each other bot.
    delays: [[u64; BOTS]; BOTS],
    /// How long a winner works before it finishes the task.
    work: u64,
}

fn timings(max_delay: u64, max_offset: u64) -> impl Strategy<Value = Timing> {
    use prop::array::uniform;
    let delays = uniform(uniform(prop_oneof![Just(max_delay), 0..=max_delay]));
    let parts = (
        uniform(0..1_500_u64),
        uniform(0..=max_offset),
        delays,
        1..5_000_u64,
    );
    parts.prop_map(|(claims_at, clock_offsets, delays, work)| Timing {
        claims_at,
        clock_offsets,
        delays,
        work,
    })
}

/// Lets every bot claim one task. Returns the times of the wins, and the number of losers.
fn run(timing: &Timing) -> (Vec<u64>, usize) {
    let mut bots: Vec<Claims> = (0..BOTS as u8)
        .map(|index| bot(index, BOTS as u8))
        .collect();
    let mut in_flight: BTreeMap<(u64, usize), Vec<(usize, ClaimMessage)>> = BTreeMap::new();
    let (mut wins, mut losers, mut finish_at) = (Vec::new(), 0, [None; BOTS]);
    for ms in 0..9_000 {
        for (index, bot) in bots.iter_mut().enumerate() {
            let wall = UnixMillis(WALL + ms + timing.clock_offsets[index]);
            let now = Now { wall, ..now(ms) };
            for (from, message) in in_flight.remove(&(ms, index)).unwrap_or_default() {
                bot.handle_message(now, id(from as u8), &message);
            }
            if timing.claims_at[index] == ms {
                bot.claim(now, task(1), Ticket(1), LEASE).unwrap();
            }
            if finish_at[index] == Some(ms) {
                bot.finish(now, task(1), MINUTE).unwrap();
            }
            if bot.wake_at().is_some_and(|at| at <= now.instant) {
                bot.handle_timeout(now);
            }
            while let Some(action) = bot.poll() {
                match action {
                    ClaimAction::Broadcast(message) => {
                        for to in (0..BOTS).filter(|to| *to != index) {
                            let arrival = (ms + timing.delays[index][to].max(1), to);
                            in_flight
                                .entry(arrival)
                                .or_default()
                                .push((index, message.clone()));
                        }
                    }
                    ClaimAction::Notify(_, ClaimUpdate::Won) => {
                        wins.push(ms);
                        finish_at[index] = Some(ms + timing.work);
                    }
                    ClaimAction::Notify(_, ClaimUpdate::AlreadyDone) => losers += 1,
                    ClaimAction::Notify(..) => {}
                }
            }
        }
    }
    (wins, losers)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn one_claimant_wins_with_any_clocks_if_delay_is_below_half_window(
        timing in timings(299, 100_000),
    ) {
        let (wins, losers) = run(&timing);
        prop_assert_eq!((wins.len(), losers), (1, BOTS - 1));
        prop_assert!(wins[0] < timing.claims_at.iter().min().unwrap() + 1_000);
    }

    #[test]
    fn one_claimant_wins_if_delay_and_clock_offset_fit_in_window(timing in timings(499, 100)) {
        let (wins, losers) = run(&timing);
        prop_assert_eq!((wins.len(), losers), (1, BOTS - 1));
    }
}

#[test]
fn two_claimants_can_win_if_delay_exceeds_window() {
    let result = TestRunner::deterministic().run(&timings(2_000, 0).no_shrink(), |timing| {
        prop_assert_eq!(run(&timing).0.len(), 1);
        Ok(())
    });
    assert!(result.is_err());
}
