//! A bot for IRC channels that is in a community with others, and answers for it. `irc_bot.toml`
//! says where and whose it is.

mod bot;
mod connection;
mod settings;

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use interbot_host::create_private;
use settings::{Settings, TEMPLATE};

const FILE: &str = "irc_bot.toml";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let done = match args[..] {
        [] => start(Path::new(FILE)).await,
        ["init"] => init(),
        [file] if !file.starts_with('-') => start(Path::new(file)).await,
        _ => Err(format!(
            "write `irc_bot init` for a new {FILE}, and then `irc_bot`, or `irc_bot FILE` for another one"
        )),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn init() -> Result<(), String> {
    // There will be passwords in it.
    let written =
        create_private(Path::new(FILE)).and_then(|mut file| file.write_all(TEMPLATE.as_bytes()));
    written.map_err(|error| {
        format!("{FILE} cannot be written: {error}; go to an empty folder, or start the bot that is here")
    })?;
    println!("{FILE} is written: fill it in, and start the bot with `irc_bot` in this folder");
    Ok(())
}

async fn start(file: &Path) -> Result<(), String> {
    bot::run(Settings::read(file)?)
        .await
        .map_err(|error| error.to_string())
}
