//! The data directory and the configuration file.
//!
//! Each setting comes from the first of: an option, an environment variable, the configuration
//! file, the default.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use etcetera::BaseStrategy;
use serde::{Deserialize, Serialize};

use crate::error::{Context, Result, invalid};

/// The name of the configuration file in the data directory.
const FILE_NAME: &str = "config.toml";

const DEFAULT_LISTEN: &str = "0.0.0.0:7700";

#[derive(Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct ConfigArgs {
    /// The directory with the bot's key and state [default: `interbot` in the user's data
    /// directory]
    #[arg(
        short,
        long,
        global = true,
        env = "INTERBOT_DATA_DIR",
        value_name = "DIR"
    )]
    data_dir: Option<PathBuf>,
    /// The configuration file [default: config.toml in the data directory]
    #[arg(long, global = true, env = "INTERBOT_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
}

/// The network options of a running bot.
#[derive(Args)]
pub(crate) struct NetworkArgs {
    /// The address on which to accept other bots [default: 0.0.0.0:7700]
    #[arg(long, env = "INTERBOT_LISTEN", value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Make outbound connections only; takes precedence over --listen
    #[arg(long)]
    no_listen: bool,
    /// An address at which other bots reach this one; repeatable [default: this computer's IP]
    #[arg(
        long,
        env = "INTERBOT_ADVERTISE",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    advertise: Vec<String>,
    /// Serve /metrics, /healthz and /readyz over HTTP on this address
    #[arg(long, env = "INTERBOT_METRICS", value_name = "IP:PORT")]
    metrics: Option<SocketAddr>,
}

/// The contents of a configuration file. The fields correspond to the options of the same names.
#[derive(Default, Deserialize, Serialize, PartialEq)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Settings {
    /// Relative to the file. It is ignored in the data directory's own file.
    data_dir: Option<PathBuf>,
    pub(crate) name: Option<String>,
    listen: Option<SocketAddr>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    no_listen: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) advertise: Vec<String>,
    pub(crate) metrics: Option<SocketAddr>,
}

impl Settings {
    /// Returns the address on which to listen, or `None` if the bot only dials.
    pub(crate) fn listen(&self) -> Option<SocketAddr> {
        let address = self.listen.or_else(|| DEFAULT_LISTEN.parse().ok());
        address.filter(|_| !self.no_listen)
    }

    /// Replaces the settings for which `args` has a value.
    pub(crate) fn apply(&mut self, args: &NetworkArgs) {
        if args.listen.is_some() || args.no_listen {
            (self.listen, self.no_listen) = (args.listen, args.no_listen);
        }
        if !args.advertise.is_empty() {
            self.advertise.clone_from(&args.advertise);
        }
        self.metrics = args.metrics.or(self.metrics);
    }

    fn read(file: &Path) -> Result<Self> {
        toml::from_str(&read_text(file)?).map_err(|error| {
            invalid(format_args!(
                "{}: {}",
                file.display(),
                error.to_string().trim_end()
            ))
        })
    }
}

/// The location and settings of a bot.
pub(crate) struct Config {
    pub(crate) data_dir: PathBuf,
    /// The file that `--config` names, if any.
    pub(crate) explicit_file: Option<PathBuf>,
    pub(crate) settings: Settings,
}

impl Config {
    pub(crate) fn load(args: &ConfigArgs) -> Result<Self> {
        let explicit = args.config.as_deref().map(Settings::read).transpose()?;
        let configured_dir = || {
            let base = args.config.as_deref()?.parent()?;
            Some(base.join(explicit.as_ref()?.data_dir.as_ref()?))
        };
        let data_dir = match args.data_dir.clone().or_else(configured_dir) {
            Some(dir) => dir,
            None => default_data_dir()?,
        };
        let file = data_dir.join(FILE_NAME);
        let settings = match explicit {
            Some(settings) => settings,
            None if file.exists() => Settings::read(&file)?,
            None => Settings::default(),
        };
        Ok(Self {
            data_dir,
            explicit_file: args.config.clone(),
            settings,
        })
    }

    /// Writes the settings to the data directory, so that a later `run` needs no options. Does
    /// nothing if they are the defaults, or if the bot already has a configuration file.
    pub(crate) fn save_if_new(&self) -> Result<()> {
        let file = self.data_dir.join(FILE_NAME);
        if self.explicit_file.is_some() || file.exists() || self.settings == Settings::default() {
            return Ok(());
        }
        let text = toml::to_string(&self.settings).map_err(invalid)?;
        write_file(&self.data_dir, FILE_NAME, &text)
            .context(format_args!("cannot write {}", file.display()))
    }
}

fn default_data_dir() -> Result<PathBuf> {
    let platform = etcetera::base_strategy::choose_native_strategy()
        .map_err(|error| invalid(error).with_hint("name the data directory with --data-dir"))?;
    Ok(platform.data_dir().join("interbot"))
}

/// Writes the file `name` in `dir` atomically. If the process runs as root, the file is given to
/// the owner of `dir`.
pub(crate) fn write_file(dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let unfinished = dir.join(format!("{name}.new"));
    // The directory may belong to another user, so an existing name must not be followed.
    let _ = fs::remove_file(&unfinished);
    let mut file = File::create_new(&unfinished)?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, fchown};
        let owner = dir.metadata()?;
        // This fails, and is not needed, unless the process runs as root.
        let _ = fchown(&file, Some(owner.uid()), Some(owner.gid()));
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(unfinished, dir.join(name))
}

/// Reads a UTF-8 file, or standard input if `file` is `-`, and removes a byte order mark.
pub(crate) fn read_text(file: &Path) -> Result<String> {
    let mut text = if file == Path::new("-") {
        io::read_to_string(io::stdin()).context("cannot read standard input")?
    } else {
        fs::read_to_string(file).context(format_args!("cannot read {}", file.display()))?
    };
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    Ok(text)
}
