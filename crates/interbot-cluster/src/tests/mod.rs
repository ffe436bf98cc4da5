//! Tests of whole cluster networks in virtual time. `CONFORMANCE.md` maps the requirements to these
//! tests.

mod election;
mod exhaustion;
mod friends;
mod harness;
mod hostile;
mod joining;
mod model;
mod recovery;
mod scale;
mod texts;

use core::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
