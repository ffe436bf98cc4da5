//! The `replay` command, which repeats a saved failing simulation run or replays a bot's recorded
//! inputs.

use std::path::Path;

use interbot::Instant;
use interbot::recording::Recording;
use interbot::sim::replay::{Replay, ReplayOutcome};

use crate::failure::FailureFile;
use crate::{Outcome, ReplayArgs};

pub(crate) fn replay(args: &ReplayArgs) -> Outcome {
    if args
        .file
        .extension()
        .is_some_and(|extension| extension == "json")
    {
        if args.until.is_some() || args.steps {
            return Err("--until and --steps require a recording (`*.rec`)".into());
        }
        return failure(&args.file);
    }
    recording(args)
}

/// Repeats a saved failing run, and returns `true` if it reproduces the same invariant violation.
fn failure(file: &Path) -> Outcome {
    let failure_file = FailureFile::read(file)?;
    let run = failure_file.run()?;
    for failure in &run.violations {
        outln!("{failure}");
    }
    let same = run
        .violations
        .first()
        .is_some_and(|failure| failure.to_string() == failure_file.message);
    outln!(
        "{}",
        if same {
            "the failure reproduced"
        } else {
            "the failure did not reproduce"
        }
    );
    Ok(same)
}

/// Reads a bot's recording of inputs and outputs from `file`, which may be truncated.
pub(crate) fn read(file: &Path) -> Result<Recording, String> {
    let bytes = std::fs::read(file)
        .map_err(|error| format!("failed to read {}: {error}", file.display()))?;
    Recording::read(&bytes).map_err(|error| format!("{}: {error}", file.display()))
}

/// Replays a bot's recorded inputs, and returns `true` if the outputs match the recorded ones.
fn recording(args: &ReplayArgs) -> Outcome {
    let mut replay = Replay::new(read(&args.file)?);
    let until = args
        .until
        .map(|seconds| Instant::from_nanos((seconds * 1e9) as u64));
    if until.is_none() && !args.steps {
        let outcome = replay.run();
        outln!("{outcome}");
        return Ok(matches!(outcome, ReplayOutcome::Identical { .. }));
    }
    while replay
        .next_at()
        .is_some_and(|at| until.is_none_or(|until| at <= until))
    {
        let Some(step) = replay.step() else { break };
        if args.steps {
            outln!("{step}");
        } else if let Some(divergence) = &step.divergence {
            outln!("{divergence}");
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
    outln!("no divergence in the replayed inputs");
    Ok(true)
}
