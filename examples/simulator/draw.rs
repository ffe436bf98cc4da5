//! The `draw` command, which renders a saved failing simulation run or a bot's recorded inputs as
//! diagrams.

use std::path::{Path, PathBuf};
use std::time::Duration;

use interbot::Instant;
use interbot::sim::replay::Replay;
use interbot::sim::timeline::Timeline;

use crate::failure::FailureFile;
use crate::{DrawArgs, Outcome, charts, replay, svg, trace_timeline};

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
            svg::html(&timeline)
        },
    )?;
    Ok(true)
}

/// Writes two charts for a failing simulation run: link lifetimes and delivery latencies. Returns
/// the events to draw in the sequence diagram, from shortly before the first scheduled step to
/// shortly after the invariant violation.
fn failure(file: &Path, out: &Path) -> Result<Timeline, Box<dyn std::error::Error>> {
    let failure_file = FailureFile::read(file)?;
    let report = failure_file.run()?;
    let (failures, net) = (report.violations, report.net);
    if out.is_dir() {
        return Err(format!(
            "{} is a directory: expected a file such as {}",
            out.display(),
            out.join("failure.html").display()
        )
        .into());
    }
    write(
        &sibling_path(out, "links.svg"),
        &charts::link_map(&net, "Link lifetimes"),
    )?;
    write(
        &sibling_path(out, "latency.svg"),
        &charts::delivery_latency(&net, "Delivery latency"),
    )?;
    let timeline = net.timeline(&failure_file.message);
    let Some(failure) = failures.first() else {
        return Ok(timeline);
    };
    // Step times are relative to the end of the warm-up phase, which lasts at least 20 s.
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
    Ok(trace_timeline::from_trace(
        &file.display().to_string(),
        &events,
    ))
}

/// Derives the path of an additional output file from that of the main one: `out.html` and
/// `links.svg` give `out-links.svg`.
fn sibling_path(out: &Path, name: &str) -> PathBuf {
    let mut stem = out.file_stem().unwrap_or_default().to_os_string();
    stem.push("-");
    stem.push(name);
    out.with_file_name(stem)
}

fn write(file: &Path, text: &str) -> Result<(), String> {
    std::fs::write(file, text)
        .map_err(|error| format!("failed to write {}: {error}", file.display()))?;
    outln!("{}", file.display());
    Ok(())
}
