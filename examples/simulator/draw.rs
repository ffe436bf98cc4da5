//! `draw`: a failure or a recording as pictures.

use std::path::{Path, PathBuf};
use std::time::Duration;

use interbot::Instant;
use interbot::sim::replay::Replay;
use interbot::sim::timeline::Timeline;

use crate::failure::FailureFile;
use crate::{DrawArgs, Outcome, replay};

pub(crate) fn draw(args: &DrawArgs) -> Outcome {
    let timeline = if args
        .file
        .extension()
        .is_some_and(|extension| extension == "json")
    {
        failure(&args.file, &args.out)?
    } else {
        recording(&args.file)?
    };
    let at = |seconds: Option<f64>, or| {
        seconds.map_or(or, |seconds| Instant::from_nanos((seconds * 1e9) as u64))
    };
    let timeline = match (args.from, args.to) {
        (None, None) => timeline,
        (from, to) => timeline.between(
            at(from, Instant::ZERO),
            at(to, Instant::from_nanos(u64::MAX)),
        ),
    };
    let is_mermaid = args
        .out
        .extension()
        .is_some_and(|extension| extension == "mmd");
    write(
        &args.out,
        &if is_mermaid {
            timeline.mermaid()
        } else {
            timeline.html()
        },
    )?;
    Ok(true)
}

/// From a little before the first step to a little after what failed; the maps show everything.
fn failure(file: &Path, out: &Path) -> Result<Timeline, Box<dyn std::error::Error>> {
    let failure_file = FailureFile::read(file)?;
    let net = failure_file.run()?;
    let (failures, net) = (net.violations, net.net);
    if out.is_dir() {
        return Err(format!(
            "{} is a folder: name a file in it, such as {}",
            out.display(),
            out.join("failure.html").display()
        )
        .into());
    }
    write(
        &sibling_path(out, "links.svg"),
        &net.link_map("Who was linked with whom"),
    )?;
    write(
        &sibling_path(out, "spread.svg"),
        &net.convergence("How fast posts spread"),
    )?;
    let timeline = net.timeline(&failure_file.message);
    let Some(failure) = failures.first() else {
        return Ok(timeline);
    };
    // Times of a schedule begin when the bots had time to link up.
    let first = failure_file
        .schedule
        .steps
        .first()
        .map_or(0, |step| step.at_ms);
    let from = Instant::from_millis(first + 15_000);
    Ok(timeline.between(from.min(failure.at), failure.at + Duration::from_secs(5)))
}

fn recording(file: &Path) -> Result<Timeline, Box<dyn std::error::Error>> {
    let mut replay = Replay::new(replay::read(file)?);
    let mut events = Vec::new();
    while let Some(step) = replay.step() {
        events.extend(step.events);
        if let Some(divergence) = step.divergence {
            eprintln!("{divergence}");
        }
    }
    Ok(Timeline::from_trace(&file.display().to_string(), &events))
}

/// `out.html` and `links.svg` make `out-links.svg`.
fn sibling_path(out: &Path, name: &str) -> PathBuf {
    let mut stem = out.file_stem().unwrap_or_default().to_os_string();
    stem.push("-");
    stem.push(name);
    out.with_file_name(stem)
}

fn write(file: &Path, text: &str) -> Result<(), String> {
    std::fs::write(file, text)
        .map_err(|error| format!("{} cannot be written: {error}", file.display()))?;
    say!("{}", file.display());
    Ok(())
}
