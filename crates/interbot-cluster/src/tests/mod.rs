//! The requirements of the source, by their numbers, and what hostile bots try; all in virtual time.

mod election;
mod friends;
mod hostile;
mod joining;
mod model;
mod scale;
mod world;

use core::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
