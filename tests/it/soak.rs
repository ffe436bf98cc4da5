//! Years in the life of a community, in virtual time: lost keys, old backups, wrong clocks, and weeks away. These are the longest tests; by their name
//! they start first.

use interbot::lab::{Scenario, Sittings};

/// Every second seed beside a member that lies about what all share.
fn live_through_years(bots: usize, seeds: u64) {
    for seed in 1..=seeds {
        let mut year = Scenario::year_of_accidents(bots);
        if bots > 7 {
            // With all of them one year takes three minutes: `.ci/long` has those.
            year.sittings = Some(Sittings {
                count: 20,
                seconds: 600,
            });
        }
        if seed % 2 == 0 {
            year = year.beside_a_liar();
        }
        let run = year.run(seed).expect("a good scenario");
        assert_eq!(run.failures, [], "seed {seed} of {bots} bots");
        assert!(
            run.figures.delivered > 0 && run.figures.ends > bots,
            "{:?}",
            run.figures
        );
    }
}

#[test]
fn a_year_among_25() {
    live_through_years(25, 1);
}

#[test]
fn a_year_among_3() {
    live_through_years(3, 20);
}

#[test]
fn a_year_among_4() {
    live_through_years(4, 20);
}

#[test]
fn a_year_among_7() {
    live_through_years(7, 3);
}
