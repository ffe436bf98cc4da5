//! Saves failing simulation runs to files, and loads them again.

use std::path::Path;

use interbot::sim::{RunReport, Scenario, Schedule};
use serde::{Deserialize, Serialize};

use crate::json::parse;

/// The content of `failure.json`, from which a failing simulation run can be reproduced.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FailureFile {
    /// Identifies the file type and its schema version.
    interbot_failure: u32,
    pub(crate) seed: u64,
    /// The description of the first invariant violation in the failing run.
    pub(crate) message: String,
    pub(crate) schedule: Schedule,
    pub(crate) scenario: Scenario,
}

const VERSION: u32 = 2;

impl FailureFile {
    pub(crate) fn new(
        scenario: &Scenario,
        seed: u64,
        schedule: Schedule,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let run = scenario.run_schedule(seed, &schedule, |_| {})?;
        let text = run.violations.first().map_or_else(
            || "the failure did not reproduce".into(),
            ToString::to_string,
        );
        Ok(Self {
            interbot_failure: VERSION,
            seed,
            message: text,
            schedule,
            scenario: scenario.clone(),
        })
    }

    pub(crate) fn read(file: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(file)
            .map_err(|error| format!("failed to read {}: {error}", file.display()))?;
        let failure_file: Self =
            parse(&text).map_err(|error| format!("{}: {error}", file.display()))?;
        if failure_file.interbot_failure != VERSION {
            return Err(format!(
                "{}: unsupported schema version {}, expected {VERSION}",
                file.display(),
                failure_file.interbot_failure
            ));
        }
        Ok(failure_file)
    }

    /// Repeats the failing simulation run with logging and input recording enabled.
    pub(crate) fn run(&self) -> Result<RunReport, Box<dyn std::error::Error>> {
        Ok(self
            .scenario
            .run_schedule(self.seed, &self.schedule, |net| {
                net.enable_log();
                net.enable_recording();
            })?)
    }
}

/// Creates the output directory. Called up front, so that a bad path fails before a long run.
pub(crate) fn create_dir(dir: &Path) -> Result<(), String> {
    std::fs::create_dir_all(dir)
        .map_err(|error| format!("failed to create {}: {error}", dir.display()))
}

pub(crate) fn save(
    failure_file: &FailureFile,
    dir: &Path,
) -> Result<(), Box<dyn std::error::Error>> {
    let seed_dir = dir.join(format!("seed-{}", failure_file.seed));
    std::fs::create_dir_all(&seed_dir)?;
    let file = seed_dir.join("failure.json");
    std::fs::write(&file, serde_json::to_string_pretty(failure_file)? + "\n")?;
    let mut net = failure_file.run()?.net;
    for bot in net.bots() {
        // A recording is complete only after its incarnation has ended.
        net.crash(bot);
        for (incarnation, recording) in net.recordings(bot).into_iter().enumerate() {
            std::fs::write(
                seed_dir.join(format!(
                    "bot-{}-incarnation-{}.rec",
                    bot.index(),
                    incarnation + 1
                )),
                recording,
            )?;
        }
    }
    outln!(
        "saved the failure and the recordings of all bots in {}",
        seed_dir.display()
    );
    outln!(
        "to replay it: cargo run --release -p simulator -- replay {}",
        file.display()
    );
    Ok(())
}
