//! Rules, thresholds and the genesis (M-4 to M-6).

use std::time::Duration;

use interbot::BotId;
use interbot::membership::{
    Change, FaultModel, Genesis, GenesisDraft, InvalidGenesis, InvalidRules, MemberStatus, Rules,
};
use interbot::sim::InsecureCrypto;

use super::chain::{Chain, genesis, key, rules_with, signer, weak_key};

const DAY: Duration = Duration::from_hours(24);
const MILLISECOND: Duration = Duration::from_millis(1);

fn draft(founders: impl IntoIterator<Item = BotId>) -> Result<GenesisDraft, InvalidGenesis> {
    GenesisDraft::new(
        Rules::default(),
        [1; 16],
        "",
        founders.into_iter().map(|key| (key, "")),
    )
}

/// M-4
#[test]
fn rules_at_their_limits_are_valid() {
    let lowest = rules_with(|rules| {
        rules.voting_period = Duration::from_secs(1);
        (rules.early_threshold, rules.min_yes, rules.min_available) = (Some(51), Some(1), 1);
        (rules.max_entries, rules.max_bytes) = (1, 1);
    });
    let highest = rules_with(|rules| {
        rules.voting_period = 366 * DAY;
        (rules.early_threshold, rules.min_yes, rules.min_available) =
            (Some(100), Some(u16::MAX), 100);
        (rules.max_entries, rules.max_bytes) = (u64::MAX, u64::MAX);
    });
    for rules in [lowest, highest] {
        let mut chain = Chain::new(1);
        chain.decide(Change::Amend(rules));
        assert_eq!(*chain.state().rules(), rules);
        assert_eq!(*genesis(1, rules).draft().rules(), rules);
    }
}

/// M-4, M-6 and M-10
#[test]
fn rules_out_of_range_are_rejected_in_genesis_and_amendment() {
    use InvalidRules::*;
    let cases = [
        (
            rules_with(|rules| rules.voting_period = 999 * MILLISECOND),
            VotingPeriodOutOfRange,
        ),
        (
            rules_with(|rules| rules.voting_period = 366 * DAY + MILLISECOND),
            VotingPeriodOutOfRange,
        ),
        (
            rules_with(|rules| rules.voting_period = DAY + MILLISECOND / 2),
            VotingPeriodOutOfRange,
        ),
        (
            rules_with(|rules| rules.early_threshold = Some(50)),
            EarlyThresholdOutOfRange,
        ),
        (
            rules_with(|rules| rules.early_threshold = Some(101)),
            EarlyThresholdOutOfRange,
        ),
        (rules_with(|rules| rules.min_yes = Some(0)), ZeroMinYes),
        (
            rules_with(|rules| rules.min_available = 0),
            MinAvailableOutOfRange,
        ),
        (
            rules_with(|rules| rules.min_available = 101),
            MinAvailableOutOfRange,
        ),
        (rules_with(|rules| rules.max_entries = 0), ZeroQuota),
        (rules_with(|rules| rules.max_bytes = 0), ZeroQuota),
    ];
    let chain = Chain::new(1);
    for (rules, error) in cases {
        assert_eq!(
            GenesisDraft::new(rules, [1; 16], "", [(key(0), "")]),
            Err(error.into())
        );
        assert_eq!(
            chain.error(chain.proposal(0, Change::Amend(rules))),
            Some(error.into())
        );
    }
}

/// M-4
#[test]
fn presets_match_the_specified_table() {
    use FaultModel::{Byzantine, Crash};
    let table = [
        (Rules::default(), (Byzantine, Some(66), None, 1, false)),
        (Rules::simple_majority(), (Crash, None, Some(1), 1, true)),
        (
            Rules::fixed_threshold(75, 3),
            (Byzantine, Some(75), Some(65_535), 3, false),
        ),
    ];
    for (rules, row) in table {
        let Rules {
            fault_model,
            early_threshold,
            min_yes,
            min_available,
            remove_non_voters,
            ..
        } = rules;
        assert_eq!(
            (
                fault_model,
                early_threshold,
                min_yes,
                min_available,
                remove_non_voters
            ),
            row
        );
        assert_eq!(rules.voting_period, 7 * DAY);
        assert_eq!(
            (rules.max_entries, rules.max_bytes),
            (100_000, 256 * 1024 * 1024)
        );
    }
}

/// M-5
#[test]
fn thresholds_match_worked_examples() {
    let default = Rules::default();
    // The rules and n, then f, q, the early threshold in votes, and the minimum.
    let table = [
        (default, 1, (0, 1, Some(1), 1)),
        (default, 2, (0, 2, Some(2), 2)),
        (default, 3, (0, 2, Some(2), 2)),
        (default, 4, (1, 3, Some(3), 2)),
        (default, 5, (1, 4, Some(4), 2)),
        (default, 6, (1, 4, Some(4), 2)),
        (default, 7, (2, 5, Some(5), 3)),
        (default, 50, (16, 34, Some(33), 17)),
        (default, 100, (33, 67, Some(66), 34)),
        (Rules::simple_majority(), 7, (0, 4, None, 1)),
        (Rules::fixed_threshold(75, 6), 7, (2, 6, Some(6), 7)),
        (Rules::fixed_threshold(75, 6), 4, (1, 4, Some(3), 4)),
    ];
    for (rules, voters, expected) in table {
        let actual = rules.thresholds(voters);
        let actual = (
            actual.max_faulty,
            actual.quorum,
            actual.early_yes,
            actual.min_yes,
        );
        assert_eq!(actual, expected, "{voters} voters");
    }
}

/// M-5 and section 15, for every size that M-7 allows.
#[test]
fn quorums_of_any_size_share_an_honest_voter() {
    for rules in [Rules::default(), Rules::fixed_threshold(51, 40)] {
        for voters in 1..=100 {
            let all = rules.thresholds(voters);
            assert!(
                all.early_yes > Some(all.max_faulty.max(voters / 2)),
                "{all:?}"
            );
            assert!(all.min_yes > all.max_faulty, "{all:?}");
            assert!(all.quorum <= voters, "{all:?}");
            assert!(2 * all.quorum > voters + all.max_faulty, "{all:?}");
        }
    }
}

/// M-5
#[test]
fn default_quorum_is_reached_without_the_malicious_voters() {
    for voters in 1..=100 {
        let thresholds = Rules::default().thresholds(voters);
        assert!(
            thresholds.quorum + thresholds.max_faulty <= voters,
            "{thresholds:?}"
        );
    }
}

/// M-6
#[test]
fn genesis_state_has_every_founder_as_voter() {
    let chain = Chain::new(3);
    let state = chain.state();
    assert_eq!(state.voters(), [key(0), key(1), key(2)]);
    for (_, member) in state.members() {
        assert_eq!(
            (member.status, member.stamp, member.voter_since),
            (MemberStatus::Voter, 0, 1)
        );
        assert_eq!(member.name, "founder");
    }
    assert_eq!((state.tip().height, state.tip().id), (0, state.branch()));
}

/// M-6
#[test]
fn genesis_with_invalid_founders_or_texts_is_rejected() {
    assert_eq!(draft([]), Err(InvalidGenesis::FounderCountOutOfRange(0)));
    assert!(draft((0..100).map(key)).is_ok());
    assert_eq!(
        draft((0..101).map(key)),
        Err(InvalidGenesis::FounderCountOutOfRange(101))
    );
    assert_eq!(draft([key(0), weak_key()]), Err(InvalidGenesis::InvalidKey));

    let error = |name: &str, description: &str| {
        GenesisDraft::new(Rules::default(), [1; 16], description, [(key(0), name)]).err()
    };
    assert_eq!(error(&"n".repeat(32), &"d".repeat(256)), None);
    assert_eq!(
        error(&"n".repeat(33), ""),
        Some(InvalidGenesis::InvalidText)
    );
    assert_eq!(
        error("", &"d".repeat(257)),
        Some(InvalidGenesis::InvalidText)
    );
    assert_eq!(error("a\nb", ""), Some(InvalidGenesis::InvalidText));
}

/// M-6
#[test]
fn genesis_without_one_founders_signature_is_rejected() {
    let (ours, other) = (draft([key(0), key(1)]).unwrap(), draft([key(1)]).unwrap());
    let first = (key(0), ours.sign(signer(0)));
    for second in [
        None,
        Some(ours.sign(signer(0))),
        Some(other.sign(signer(1))),
    ] {
        let signatures = [first]
            .into_iter()
            .chain(second.map(|signature| (key(1), signature)));
        let result = Genesis::new(ours.clone(), signatures, &InsecureCrypto);
        assert_eq!(result, Err(InvalidGenesis::NotSignedBy(key(1))));
    }
    // The encoding has its own count of signatures, which must not fall short of the founders.
    let bytes = [&ours.to_bytes()[..], &[0, 1], &first.1].concat();
    assert!(matches!(
        Genesis::from_bytes(&bytes, &InsecureCrypto),
        Err(InvalidGenesis::Malformed(_))
    ));
}
