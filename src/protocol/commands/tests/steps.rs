//! What can happen in the town.

use proptest::prelude::*;

use super::MAX_CALL_TIMEOUT_MS;
use super::network::BOTS;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

#[derive(Clone, Debug)]
pub(super) enum CommandStep {
    Call {
        who: usize,
        target: u8,
        name: u8,
        timeout_ms: u64,
    },
    /// Does that many of a bot's actions.
    Work {
        who: usize,
        most: u8,
    },
    Deliver(prop::sample::Index),
    Lose(prop::sample::Index),
    /// Hands in again what was sent at any time, to anybody.
    Replay(prop::sample::Index, usize),
    Sync(usize),
    Finish {
        who: usize,
        how: u8,
    },
    Wait {
        ms: u64,
    },
    /// A wall clock jumps.
    Clock {
        who: usize,
        by_ms: i64,
    },
    /// Of the writes that are not confirmed the bits say which survive.
    Restart {
        who: usize,
        survivors: u64,
    },
    /// An owner changes who may do what.
    Allow {
        who: usize,
        name: u8,
        is_allowed: bool,
    },
    Offer {
        who: usize,
        name: u8,
        is_offered: bool,
    },
    /// One round in which nothing is lost, and no run ends.
    Round,
}

pub(super) fn step() -> impl Strategy<Value = CommandStep> {
    let (member, name) = (0..BOTS, 0_u8..2);
    let span = prop_oneof![Just(1), 1_u64..60_000, Just(MAX_CALL_TIMEOUT_MS)];
    let jump = prop_oneof![-120_000..120_000_i64, -3 * DAY_MS..3 * DAY_MS];
    prop_oneof![
        4 => (member.clone(), 0_u8..8, name.clone(), span)
            .prop_map(|(member, target, name, timeout_ms)| CommandStep::Call { who: member, target, name, timeout_ms }),
        12 => (member.clone(), 1_u8..6).prop_map(|(member, most)| CommandStep::Work { who: member, most }),
        12 => any::<prop::sample::Index>().prop_map(CommandStep::Deliver),
        2 => any::<prop::sample::Index>().prop_map(CommandStep::Lose),
        6 => (any::<prop::sample::Index>(), member.clone()).prop_map(|(letter, to)| CommandStep::Replay(letter, to)),
        6 => member.clone().prop_map(CommandStep::Sync),
        4 => (member.clone(), 0_u8..3).prop_map(|(member, how)| CommandStep::Finish { who: member, how }),
        4 => prop_oneof![0_u64..5_000, 0_u64..200_000_000].prop_map(|ms| CommandStep::Wait { ms }),
        1 => (member.clone(), jump).prop_map(|(member, by_ms)| CommandStep::Clock { who: member, by_ms }),
        2 => (member.clone(), prop_oneof![Just(0), any::<u64>()]).prop_map(|(member, survivors)| CommandStep::Restart { who: member, survivors }),
        1 => (member.clone(), name.clone(), any::<bool>())
            .prop_map(|(member, name, is_allowed)| CommandStep::Allow { who: member, name, is_allowed }),
        1 => (member, name, any::<bool>()).prop_map(|(member, name, is_offered)| CommandStep::Offer { who: member, name, is_offered }),
        8 => Just(CommandStep::Round),
    ]
}
