//! Soak tests that simulate a year of lost keys, restored backups, wrong clocks and long outages.

use interbot::sim::{ActivityWindows, Scenario};

/// Runs the one-year soak simulation once per random seed. Runs with an even seed include a
/// Byzantine member. Every second run of the others has a voting period of 20 minutes, so that
/// periods end and absent validators are suspended.
fn run_soak(bots: usize, seeds: u64) {
    for seed in 1..=seeds {
        let mut scenario = Scenario::soak(bots);
        if bots > 7 {
            // With all 60 windows, one seed takes three minutes. `.ci/long` runs that version.
            scenario.activity_windows = Some(ActivityWindows::new(20, 600));
        }
        if seed % 2 == 0 {
            scenario = scenario.with_byzantine_member();
        }
        if let Some(voting) = scenario.voting.as_mut().filter(|_| seed % 4 == 3) {
            voting.voting_period_seconds = 1200;
        }
        let run = scenario.run(seed).expect("valid scenario");
        assert_eq!(run.violations, [], "seed {seed} of {bots} bots");
        assert!(
            run.stats.delivered > 0 && run.stats.shutdowns > bots,
            "{:?}",
            run.stats
        );
    }
}

#[test]
fn invariants_hold_for_a_year_with_25_bots() {
    run_soak(25, 1);
}

#[test]
fn invariants_hold_for_a_year_with_3_bots() {
    run_soak(3, 20);
}

#[test]
fn invariants_hold_for_a_year_with_4_bots() {
    run_soak(4, 20);
}

#[test]
fn invariants_hold_for_a_year_with_7_bots() {
    run_soak(7, 3);
}
