//! An IRC bot that shares factoids, karma and bans with an `interbot` community.
//!
//! [`interbot_chat`] implements the commands. This program only translates between it and IRC.

mod bot;
mod connection;
mod link;
mod network;
mod registration;
mod settings;

use std::error::Error;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use settings::{Settings, TEMPLATE};

const DEFAULT_FILE: &str = "irc_bot.toml";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match &arguments[..] {
        [] => run(Path::new(DEFAULT_FILE)).await,
        [verb] if verb == "init" => init(),
        [file] if !file.starts_with('-') => run(Path::new(file)).await,
        _ => Err(format!(
            "usage: `irc_bot init` creates {DEFAULT_FILE}, and `irc_bot [FILE]` runs the bot"
        )
        .into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn init() -> Result<(), Box<dyn Error>> {
    let mut options = OpenOptions::new();
    // The file will contain passwords.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.write(true).create_new(true).open(DEFAULT_FILE);
    file.and_then(|mut file| file.write_all(TEMPLATE.as_bytes()))
        .map_err(|error| format!("cannot create {DEFAULT_FILE}: {error}"))?;
    println!("Created {DEFAULT_FILE}. Edit it, and then run `irc_bot` in this directory.");
    Ok(())
}

async fn run(file: &Path) -> Result<(), Box<dyn Error>> {
    Ok(bot::run(&Settings::read(file)?).await?)
}

/// Writes a line to standard error. Unlike `eprintln!`, this does not panic if that fails.
fn log(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}
