//! Tests of claims, direct messages and calls, through the client API in the simulator.

mod call_cost;
mod calls;
mod claims;
mod direct;
mod hold;
mod privacy;

use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
