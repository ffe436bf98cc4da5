//! Tests of the conformance check for hosts: each planted mistake is reported as what it is.
#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic too")]

mod memory_host;

use interbot::sim::{HostDefectKind, check_host};
use memory_host::{MemoryHost, Mistake};

#[test]
fn correct_host_passes() {
    assert_eq!(check_host(&mut MemoryHost::new(None)), Ok(()));
}

#[test]
fn each_planted_mistake_is_identified() {
    use HostDefectKind::*;

    let cases = [
        (Mistake::NeverPolls, NotPolled),
        (Mistake::IgnoresDeadlines, MissedTimeout),
        (Mistake::WallClockInSeconds, WrongClock),
        (Mistake::ClockRunsBackwards, WrongClock),
        (Mistake::OmitsWrittenReports, WrongWrittenReport),
        (Mistake::ReportsWholeBufferAsWritten, WrongWrittenReport),
        (Mistake::DropsRestOfPartialWrite, CorruptedStream),
        (Mistake::IgnoresFailedDials, UnansweredDial),
        (Mistake::BindsOnlyDiallingEnd, WrongChannelBinding),
        (Mistake::UsesConstantBinding, WrongChannelBinding),
        (Mistake::ReusesSeed, ReusedSeed),
        (Mistake::NeverConfirmsWrites, UnconfirmedWrite),
        (Mistake::ConfirmsInReverse, MisorderedConfirmation),
        (Mistake::ConfirmsBeforeFlush, EarlyConfirmation),
        (Mistake::LoadsFromDiskOnly, WrongLoad),
        (Mistake::IgnoresLoads, WrongLoad),
        (Mistake::IgnoresDeletions, WrongStoredState),
        (Mistake::UsesEmptyPlaceholders, WrongStoredState),
        (Mistake::DropsResponses, StepFailed),
    ];
    let wrong: Vec<_> = cases
        .into_iter()
        .map(|(mistake, kind)| {
            (
                mistake,
                kind,
                check_host(&mut MemoryHost::new(Some(mistake))).err(),
            )
        })
        .filter(|(_, kind, found)| found.as_ref().map(|defect| defect.kind) != Some(*kind))
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
