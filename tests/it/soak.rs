//! Years in the life of a community, in virtual time: lost keys, old backups, wrong clocks, and weeks away. These are the longest tests; by their name
//! they start first.

use interbot::sim::{ActivityWindows, Scenario};

/// Every second seed beside a member that lies about what all share.
fn run_soak(bots: usize, seeds: u64) {
    for seed in 1..=seeds {
        let mut scenario = Scenario::soak(bots);
        if bots > 7 {
            // With all of them one year takes three minutes: `.ci/long` has those.
            scenario.activity_windows = Some(ActivityWindows {
                count: 20,
                seconds: 600,
            });
        }
        if seed % 2 == 0 {
            scenario = scenario.with_byzantine_member();
        }
        let run = scenario.run(seed).expect("a good scenario");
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
