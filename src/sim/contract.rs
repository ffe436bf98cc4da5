//! Checks what a node promises its host about requests and about stopping.

use alloc::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::api::{Event, RequestId};
use crate::node::{Action, Input, Monitor, Output, PersistId};
use crate::time::Now;

/// A monitor that panics if one run of a node breaks its contract.
///
/// Each request is answered once, and events follow only the successful response to a subscription.
/// A node that has stopped has no request, subscription or write left.
#[derive(Debug, Default)]
pub(super) struct NodeContract(Mutex<OpenWork>);

#[derive(Debug, Default)]
struct OpenWork {
    /// The number of requests so far, which is also the id of the latest.
    requests: u64,
    /// The unanswered requests, and whether each opens a subscription.
    unanswered: BTreeMap<RequestId, bool>,
    subscriptions: BTreeSet<RequestId>,
    last_write: Option<PersistId>,
    last_durable: Option<PersistId>,
    has_stopped: bool,
}

impl NodeContract {
    pub(super) fn unanswered(&self) -> usize {
        self.state().unanswered.len()
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.state().has_stopped
    }

    fn state(&self) -> MutexGuard<'_, OpenWork> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Monitor for NodeContract {
    fn on_input(&self, _: Now, input: &Input) {
        match input {
            Input::Request(request) => {
                let mut state = self.state();
                state.requests += 1;
                let id = RequestId(state.requests);
                state.unanswered.insert(id, request.is_subscription());
            }
            Input::Persisted(id) => {
                let mut state = self.state();
                state.last_durable = state.last_durable.max(Some(*id));
            }
            _ => {}
        }
    }

    fn on_output(&self, output: &Output<Action>) {
        let mut state = self.state();
        match output {
            Output::Do(Action::Respond { id, result }) => {
                let Some(is_subscription) = state.unanswered.remove(id) else {
                    panic!("{id:?} was answered twice")
                };
                // A subscription has the id of its request, and is open from a successful response
                // until `Event::Ended`.
                if is_subscription && result.is_ok() {
                    state.subscriptions.insert(*id);
                }
            }
            Output::Do(Action::Deliver {
                subscription,
                event,
            }) => {
                let is_open = state.subscriptions.contains(subscription);
                assert!(is_open, "{event:?} belongs to no subscription");
                if *event == Event::Ended {
                    state.subscriptions.remove(subscription);
                }
            }
            Output::Do(Action::Persist { id, .. }) => {
                assert!(!state.has_stopped, "a stopped node writes");
                state.last_write = Some(*id);
            }
            Output::Do(Action::Stopped) => {
                assert!(!state.has_stopped, "the node has stopped twice");
                // Writes become durable in order, so confirming the last one confirms all.
                let is_durable = state.last_durable >= state.last_write;
                assert!(is_durable, "stopped before its writes were durable");
                state.has_stopped = true;
            }
            // This cannot be checked at `Stopped`: a request that was passed after the stop, but
            // before the next poll, is answered after that action.
            Output::Idle { .. } if state.has_stopped => {
                let is_done = state.unanswered.is_empty() && state.subscriptions.is_empty();
                assert!(is_done, "stopped with open requests: {state:?}");
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;

    use super::*;
    use crate::api::{self, Error, Request, Response};
    use crate::storage::StorageItem;
    use crate::time::{Instant, UnixMillis};

    const ID: RequestId = RequestId(1);

    fn check(request: impl Into<Request>, actions: impl IntoIterator<Item = Action>) {
        let contract = NodeContract::default();
        let now = Now {
            instant: Instant::ZERO,
            wall: UnixMillis(0),
        };
        contract.on_input(now, &Input::Request(Box::new(request.into())));
        for action in actions {
            contract.on_output(&Output::Do(action));
        }
        contract.on_output(&Output::Idle { wake_at: None });
    }

    fn respond(result: Result<Response, Error>) -> Action {
        Action::Respond { id: ID, result }
    }

    fn end() -> Action {
        Action::Deliver {
            subscription: ID,
            event: Event::Ended,
        }
    }

    #[test]
    fn subscription_may_end_before_the_stop() {
        let opened = respond(Ok(Response::Events(())));
        check(api::Events {}, [opened, end(), Action::Stopped]);
    }

    #[test]
    #[should_panic = "answered twice"]
    fn second_response_is_caught() {
        check(
            api::Stop {},
            [(); 2].map(|()| respond(Err(Error::stopped()))),
        );
    }

    #[test]
    #[should_panic = "belongs to no subscription"]
    fn event_after_a_refusal_is_caught() {
        check(api::Events {}, [respond(Err(Error::stopped())), end()]);
    }

    #[test]
    #[should_panic = "stopped with open requests"]
    fn unanswered_request_is_caught() {
        check(api::Stop {}, [Action::Stopped]);
    }

    #[test]
    #[should_panic = "before its writes were durable"]
    fn early_stop_is_caught() {
        let item = StorageItem {
            key: "key".into(),
            value: "value".into(),
        };
        let id = PersistId(1);
        check(
            api::Stop {},
            [Action::Persist { id, item }, Action::Stopped],
        );
    }
}
