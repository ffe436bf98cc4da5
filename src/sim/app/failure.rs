//! The report of a failed simulation.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use core::fmt;

use super::journal::{Journal, seconds};
use crate::sim::invariants::Violation;
use crate::time::Instant;

/// The environment variable that overrides the seed of every [`Sim`](super::Sim).
const SEED_VARIABLE: &str = "INTERBOT_SEED";
/// The environment variable that replaces all generated scripts with the one that it contains.
pub(in crate::sim) const SCRIPT_VARIABLE: &str = "INTERBOT_SCRIPT";

/// A failed run of a [`Sim`](super::Sim). Both `Display` and `Debug` print the complete report:
///
/// ```text
/// simulation with seed 7 failed at 9.420 s: panicked at tests/karma.rs:31:9: lost an update
///     1.000 s  ann  started
///     1.000 s  bob  started
///     3.250 s       partition: ann | bob
///     3.250 s  ann  put key="rust" namespace="karma" value=1
///     3.252 s  ann  put -> ok
///     ...
/// replay: INTERBOT_SEED=7 cargo test karma_survives_a_partition
/// ```
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SimFailure {
    /// The seed of the run.
    pub seed: u64,
    /// The virtual time at which the run ended.
    pub at: Instant,
    /// What went wrong. For a panic, this has the source location and the message.
    pub cause: String,
    /// The invariant that was violated, if that is the cause.
    pub violation: Option<Box<Violation>>,
    /// The [timeline](super::Sim::timeline) at the end of the run.
    pub timeline: String,
    /// A command for a POSIX shell that repeats the run, including a generated
    /// [`Script`](super::Script).
    pub replay: String,
    diagram: Box<str>,
}

impl SimFailure {
    pub(super) fn new(
        seed: u64,
        at: Instant,
        cause: String,
        violation: Option<Violation>,
        journal: &Journal,
    ) -> Self {
        let mut replay = String::new();
        // A script contains a seed. The seed variable is needed only if there is no script, or if
        // the test has run with another seed.
        let script_has_seed = journal.script.as_ref().is_some_and(|(own, _)| *own == seed);
        if !script_has_seed {
            replay += &format!("{SEED_VARIABLE}={seed} ");
        }
        if let Some((_, json)) = &journal.script {
            // An apostrophe would end the shell's quoting. In JSON it can only be inside a string,
            // where this escape is valid.
            replay += &format!("{SCRIPT_VARIABLE}='{}' ", json.replace('\'', "\\u0027"));
        }
        replay += "cargo test";
        // The test harness names each thread after its test.
        if let Some(test) = std::thread::current().name().filter(|name| *name != "main") {
            replay += &format!(" {test}");
        }

        Self {
            seed,
            at,
            cause,
            violation: violation.map(Box::new),
            timeline: journal.timeline(),
            replay,
            diagram: journal.mermaid().into(),
        }
    }

    /// Returns the timeline as a [sequence diagram](super::Sim::mermaid).
    #[must_use]
    pub fn mermaid(&self) -> &str {
        &self.diagram
    }
}

impl fmt::Display for SimFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            at,
            cause,
            timeline,
            replay,
            ..
        } = self;
        writeln!(
            f,
            "simulation with seed {seed} failed at {:.3} s: {cause}",
            seconds(*at)
        )?;
        writeln!(f, "{timeline}replay: {replay}")
    }
}

impl fmt::Debug for SimFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl core::error::Error for SimFailure {}

/// Returns the seed that the environment prescribes, if any.
pub(super) fn seed_override() -> Option<u64> {
    let text = std::env::var(SEED_VARIABLE).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{SEED_VARIABLE} is not a number: {text:?}")),
    )
}
