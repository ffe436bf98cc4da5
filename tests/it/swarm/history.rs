//! Checks what has become of the script's increments, direct messages, calls and claims.

use interbot::prelude::*;
use interbot::sim::{PlayedOperation, Sim};

use super::application::Application;
use super::owners::Members;
use super::schedule::{Operation, Schedule};

pub(super) async fn check(
    sim: &Sim,
    schedule: &Schedule,
    members: &Members,
    application: &Application,
    played: &[PlayedOperation<Operation, Result<(), Error>>],
) {
    assert_eq!(application.open_operations(), 0, "an operation never ends");
    let digits = members.all[0].counter("karma").get("digits").await.unwrap();
    let bots = sim.bots();
    let record = application.record();

    // "Writes that have reached no member when the bot departs never will." The simulator's model
    // checks the values that have reached one.
    let stays = |bot: usize| members.contains(&bots[bot]) && !schedule.may_exclude(bot);
    // "A bot that was restored from a backup can lose its own later values and increments."
    let keeps_writes = |bot: usize| stays(bot) && !schedule.loses_state(bot);

    for (serial, played) in (0..).zip(played) {
        let must_last = played.is_confirmed() && keeps_writes(played.bot);

        let counted = digits / 4_i64.pow(serial) % 4;
        let allowed = match played.operation {
            Operation::Increment => i64::from(must_last)..=1,
            _ => 0..=0,
        };
        assert!(
            allowed.contains(&counted),
            "increment {serial} counts {counted} times"
        );

        for (index, bot) in bots.iter().enumerate() {
            let to = index as u8;

            // "At least once until they expire."
            let has_arrived = record.messages.contains(&(bot.id(), serial));
            if played.operation != (Operation::Send { to }) {
                assert!(!has_arrived, "message {serial} has reached the wrong bot");
            } else if must_last && stays(index) && !schedule.may_last_a_week() {
                assert!(has_arrived, "message {serial} is lost");
            }

            // "A call that has run since the backup can run again if its caller is still waiting."
            let max_runs = if schedule.loses_state(index) {
                u32::MAX
            } else {
                1
            };
            let is_callee = played.operation == Operation::Call { to };
            let allowed = match &played.result {
                _ if played.operation == Operation::CallAll => 0..=max_runs,
                _ if !is_callee => 0..=0,
                Some(Ok(())) => 1..=max_runs,
                Some(Err(error)) if error.kind == ErrorKind::Unavailable => 0..=0,
                _ => 0..=max_runs,
            };
            let runs = record.calls.get(&(bot.id(), serial)).unwrap_or(&0);
            assert!(
                allowed.contains(runs),
                "call {serial} has run {runs} times at bot{index}"
            );
        }
    }

    // "During a partition, or over a path that is too slow, each side may have one" winner, so only
    // the probe counts those.
    assert!(
        record.named_winners.is_subset(&record.winners),
        "a claim names a bot that has not won it"
    );
}
