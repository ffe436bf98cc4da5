//! The subcommands `keygen` and `id`.

use std::path::{Path, PathBuf};

use interbot::api::{Error, ErrorKind};
use interbot_host::{DataDir, read_key};

use crate::error::{Result, invalid};
use crate::output::Output;

/// Returns the path of the key file in a data directory.
pub(crate) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("key")
}

/// Fails with [`ErrorKind::NoCommunity`] unless a bot has used `data_dir`.
pub(crate) fn require(data_dir: &Path) -> Result<()> {
    // Other errors surface, with their cause, when the key is read.
    if path(data_dir).try_exists().unwrap_or(true) {
        return Ok(());
    }
    let message = format!("{} holds no key", data_dir.display());
    Err(Error::new(ErrorKind::NoCommunity, message).with_hint(
        "check --data-dir, or begin with `interbot create`, `interbot join` or `interbot keygen`",
    ))
}

pub(crate) fn generate(data_dir: &Path, output: Output) -> Result<()> {
    if path(data_dir).exists() {
        return Err(
            invalid(format_args!("{} already has a key", data_dir.display()))
                .with_hint("`interbot id` prints its id; for another bot, use another --data-dir"),
        );
    }
    DataDir::open_or_create(data_dir)?;
    print_id(data_dir, output)
}

pub(crate) fn print_id(data_dir: &Path, output: Output) -> Result<()> {
    require(data_dir)?;
    let id = read_key(path(data_dir))?.id();
    output.print(&id, || id.to_string())
}
