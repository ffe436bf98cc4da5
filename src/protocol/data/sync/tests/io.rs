//! Tests of the initiator's public interface.

use super::*;
use crate::convention::{Output, UsageError};

const IDLE: Output<SyncAction> = Output::Idle { wake_at: None };

#[test]
fn response_is_refused_until_earlier_entries_are_merged() {
    let mut local = TestStore::new([]);
    let mut remote = TestStore::new((0..1_000).map(|number| entry(number, 1)));
    let mut session = SyncInitiator::new(&mut local, 0);
    let (mut responses, mut refusals, mut ends) = (Vec::new(), 0, Vec::new());
    loop {
        match session.poll() {
            Output::Do(SyncAction::Send(request)) => {
                serve(&mut remote, &request, &mut responses).expect("the request is valid");
            }
            Output::Do(SyncAction::Merge(entries)) => local.merge(entries),
            Output::Do(SyncAction::Finished(result)) => ends.push(result),
            Output::Idle { .. } if responses.is_empty() => break,
            Output::Idle { .. } => {
                while let Some(response) = responses.first() {
                    if session.handle(&mut local, response) == Err(UsageError::Busy) {
                        refusals += 1;
                        break;
                    }
                    responses.remove(0);
                }
            }
        }
    }
    assert!(refusals > 0);
    assert_eq!(ends, [Ok(SyncOutcome::Converged)]);
    assert_eq!(local.entries(), remote.entries());
}

#[test]
fn estimate_above_4_096_does_not_change_first_requests() {
    let first_requests = |diff_estimate| {
        let mut session = SyncInitiator::new(&mut TestStore::new([]), diff_estimate);
        core::iter::repeat_with(|| session.poll())
            .take_while(|output| *output != IDLE)
            .collect::<Vec<_>>()
    };
    assert_eq!(first_requests(u32::MAX), first_requests(4_096));
}

#[test]
fn malformed_response_ends_session_once() {
    let mut local = TestStore::new([entry(1, 1)]);
    let mut session = SyncInitiator::new(&mut local, 0);
    assert!(matches!(session.poll(), Output::Do(SyncAction::Send(_))));
    for expected in [Output::Do(SyncAction::Finished(Err(DecodeError))), IDLE] {
        assert_eq!(session.handle(&mut local, &[]), Ok(()));
        assert_eq!([session.poll(), session.poll()], [expected, IDLE]);
    }
}
