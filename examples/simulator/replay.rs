//! `replay`: a failure or a recording, played again.

use std::path::Path;

use interbot::Instant;
use interbot::recording::Recording;
use interbot::sim::replay::{Replay, ReplayOutcome as Played};

use crate::failure::FailureFile;
use crate::{Outcome, ReplayArgs};

pub(crate) fn replay(args: &ReplayArgs) -> Outcome {
    if args
        .file
        .extension()
        .is_some_and(|extension| extension == "json")
    {
        if args.until.is_some() || args.steps {
            return Err(
                "--until and --steps are for a bot's recording, `bot-….tape` beside the failure"
                    .into(),
            );
        }
        return failure(&args.file);
    }
    recording(args)
}

/// Plays a failure again; good when it fails in the same way.
fn failure(file: &Path) -> Outcome {
    let failure_file = FailureFile::read(file)?;
    let run = failure_file.run()?;
    for failure in &run.violations {
        say!("{failure}");
    }
    let same = run
        .violations
        .first()
        .is_some_and(|failure| failure.to_string() == failure_file.message);
    say!(
        "{}",
        if same {
            "the same failure as before"
        } else {
            "not the failure of before"
        }
    );
    Ok(same)
}

/// Reads a recording, as far as it goes.
pub(crate) fn read(file: &Path) -> Result<Recording, String> {
    let bytes = std::fs::read(file)
        .map_err(|error| format!("{} cannot be read: {error}", file.display()))?;
    Recording::read(&bytes).map_err(|error| format!("{}: {error}", file.display()))
}

/// Runs a recording against this code; good when nothing differs.
fn recording(args: &ReplayArgs) -> Outcome {
    let mut replay = Replay::new(read(&args.file)?);
    let until = args
        .until
        .map(|seconds| Instant::from_nanos((seconds * 1e9) as u64));
    if until.is_none() && !args.steps {
        let outcome = replay.run();
        say!("{outcome}");
        return Ok(matches!(outcome, Played::Identical { .. }));
    }
    while replay
        .next_at()
        .is_some_and(|at| until.is_none_or(|until| at <= until))
    {
        let Some(step) = replay.step() else { break };
        if args.steps {
            say!("{step}");
        } else if let Some(divergence) = &step.divergence {
            say!("{divergence}");
        }
        if step.divergence.is_some() {
            return Ok(false);
        }
        if args.pause {
            let mut line = String::new();
            if std::io::stdin().read_line(&mut line)? == 0 {
                break;
            }
        }
    }
    say!("the same as far as it went");
    Ok(true)
}
