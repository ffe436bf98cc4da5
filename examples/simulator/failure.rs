//! A failure as a folder: the scenario with its smallest schedule, to be played again and looked at.

use std::path::Path;

use interbot::sim::{RunReport, Scenario, Schedule};
use serde::{Deserialize, Serialize};

use crate::json::parse;

/// What `failure.json` holds.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FailureFile {
    /// What this is, and the version of its form.
    interbot_failure: u32,
    pub(crate) seed: u64,
    /// What did not hold, as it was told.
    pub(crate) message: String,
    pub(crate) schedule: Schedule,
    pub(crate) scenario: Scenario,
}

const VERSION: u32 = 1;

impl FailureFile {
    pub(crate) fn new(
        scenario: &Scenario,
        seed: u64,
        schedule: Schedule,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let run = scenario.run_schedule(seed, &schedule, |_| {})?;
        let text = run
            .violations
            .first()
            .map_or_else(|| "it held the second time".into(), ToString::to_string);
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
            .map_err(|error| format!("{} cannot be read: {error}", file.display()))?;
        let failure_file: Self =
            parse(&text).map_err(|error| format!("{}: {error}", file.display()))?;
        if failure_file.interbot_failure != VERSION {
            return Err(format!(
                "{}: `interbot_failure` is {}: this program reads version {VERSION}",
                file.display(),
                failure_file.interbot_failure
            ));
        }
        Ok(failure_file)
    }

    /// Plays it again, with a log and recordings.
    pub(crate) fn run(&self) -> Result<RunReport, Box<dyn std::error::Error>> {
        std::panic::set_hook(Box::new(|_| {}));
        Ok(self
            .scenario
            .run_schedule(self.seed, &self.schedule, |net| {
                net.enable_log();
                net.enable_recording();
            })?)
    }
}

/// Makes the folder for failures, before anything is run for it.
pub(crate) fn create_dir(dir: &Path) -> Result<(), String> {
    std::fs::create_dir_all(dir)
        .map_err(|error| format!("{} cannot be made: {error}", dir.display()))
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
        // Only a life that is over has a whole recording.
        net.crash(bot);
        for (incarnation, recording) in net.recordings(bot).into_iter().enumerate() {
            std::fs::write(
                seed_dir.join(format!("bot-{}-life-{}.tape", bot.index(), incarnation + 1)),
                recording,
            )?;
        }
    }
    say!(
        "kept in {}, with a recording of each life of each bot",
        seed_dir.display()
    );
    say!(
        "play it again: cargo run --release -p lab -- replay {}",
        file.display()
    );
    Ok(())
}
