//! The subcommands `backup` and `restore`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use clap::Args;
use interbot::api::{self, ErrorKind};
use interbot_host::control::Client;
use interbot_host::{Backup, DataDir};
use serde_json::json;

use crate::config::Config;
use crate::error::{Context, Result, invalid};
use crate::files::named_path;
use crate::output::{Output, time};
use crate::session::connect;

#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// The file that `interbot backup` has written
    #[arg(value_parser = named_path())]
    file: PathBuf,
    /// Replace the stored state of the same bot. It is kept in the data directory
    #[arg(long)]
    replace: bool,
}

/// Writes a backup to the new `file`, whether or not the bot is running.
pub(crate) async fn back_up(config: &Config, file: &Path, output: Output) -> Result<()> {
    // Unlike `exists`, this also finds a symbolic link whose target is missing.
    if file.symlink_metadata().is_ok() {
        return Err(invalid(format_args!("{} already exists", file.display()))
            .with_hint("a backup overwrites nothing; choose another name"));
    }

    // A running bot has locked its directory, and must write the backup itself.
    let backup = match connect(&config.data_dir).await {
        Ok(client) => {
            warn_of_future_entries(&client, output).await;
            fetch(&client, &config.data_dir, file).await?
        }
        // No bot is running, so this process can lock the directory and read it.
        Err(error) if error.kind == ErrorKind::Stopped => {
            let dir = DataDir::open(&config.data_dir)?;
            dir.back_up(file)?;
            // `state` holds the ledger and the data. After `keygen`, there is only the key.
            if !dir.path().join("state").exists() {
                output.warning("the data directory has no stored state, so the backup has no data");
            }
            Backup::open(file)?
        }
        Err(error) => return Err(error),
    };

    let bot = backup.bot();
    output.print(
        &json!({ "bot": bot, "file": file.to_string_lossy() }),
        || format!("Wrote {}.", file.display()),
    )?;
    output.note("It contains the bot's secret key. Keep it private, and on another computer.");
    // The only configuration file in a backup is `config.toml` in the data directory.
    if let Some(explicit) = &config.explicit_file
        && !config.is_default_file(explicit)
    {
        output.warning(&format!("{} is not in the backup", explicit.display()));
    }
    if let Some(list) = &config.settings.members {
        output.warning(&format!("{} is not in the backup", list.display()));
    }
    Ok(())
}

/// Warns if the bot may have entries from a fast clock, which a restore would date anew.
async fn warn_of_future_entries(client: &Client, output: Output) {
    // A bot that cannot report its status may need the backup all the more.
    let Ok(status) = client.request(api::GetStatus::default()).await else {
        return;
    };
    let is_fast = status.clock_warning.is_some() && status.clock_offset_s > Some(0);
    if is_fast || status.paused.is_some() {
        output.warning(
            "this bot is paused or its clock is fast; entries that are dated in the future can \
             bring old values back, so back up again once `interbot doctor` reports neither",
        );
    }
}

/// Lets the running bot write to its own directory, because a service may write nowhere else.
async fn fetch(client: &Client, data_dir: &Path, file: &Path) -> Result<Backup> {
    let name: PathBuf = client.call("backup", json!({})).await?;

    // This command may run as root, and the bot as another user. Only the file name of its response
    // is used, so that it cannot make root read or delete a file outside the data directory.
    let written = data_dir.join(name.file_name().unwrap_or_default());
    let source = File::open(&written).context(format_args!("cannot read {}", written.display()))?;

    // The bot would delete this copy too, but may be killed first. The open file stays readable.
    let _ = fs::remove_file(written);
    Backup::save(source, file)
}

/// Installs a backup in `data_dir`, and tells the owner what to expect from the restored bot.
pub(crate) fn restore(data_dir: &Path, args: &RestoreArgs, output: Output) -> Result<()> {
    let backup = Backup::open(&args.file)?;
    // Only `replace` can set stored state aside. It returns the path where that is kept.
    let restored = match args.replace {
        true => backup.replace(data_dir),
        false => backup.restore(data_dir).map(|()| None),
    };
    let previous = restored.map_err(|error| match error.kind {
        // The directory already has stored state.
        ErrorKind::InvalidState => {
            error.with_hint("add --replace, or use an empty --data-dir; nothing was changed")
        }
        _ => error,
    })?;

    let previous = previous.map(|path| path.display().to_string());
    let bot = backup.bot();
    let created_at = backup.created_at();
    let result = json!({ "bot": bot, "created_at": created_at, "previous_state": previous });
    output.print(&result, || {
        let kept = match &previous {
            Some(path) => format!(" Its previous state is in {path}."),
            None => String::new(),
        };
        format!("Restored {bot} as of {}.{kept}", time(created_at))
    })?;

    output.note(
        "Make sure that it runs nowhere else, and start it as usual. Its unused \
         invitations are void. If it is the only voter, it decides nothing until it has heard from \
         all other members or gets `interbot resume`; `interbot doctor` says which is needed.",
    );
    Ok(())
}
