//! The implementation of the application's [requests](crate::api).

use super::{Action, Node};
use crate::api::{Error, Request, RequestId};
use crate::time::Now;

impl Node {
    /// Starts a request, which [`Action::Respond`] answers exactly once.
    pub fn request(&mut self, _now: Now, _request: Request) -> RequestId {
        let id = RequestId(0);
        self.outbox.push(Action::Respond {
            id,
            result: Err(Error::stopped()),
        });
        id
    }
}
