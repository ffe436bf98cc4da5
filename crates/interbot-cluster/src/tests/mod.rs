//! The requirements of the source, by their numbers, and what hostile bots try; all in virtual time.

mod figures;
mod hostile;
mod joining;
mod model;
mod succession;
mod talking;
mod world;

use core::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
