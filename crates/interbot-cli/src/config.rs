//! The data directory and the configuration file.
//!
//! Each setting comes from the first of: an option, an environment variable, the configuration
//! file, the default.
//!
//! A direct dial reveals the bot's IP address, which cannot be undone. So a proxy is always saved
//! in the data directory, and a configuration file that cannot be read prevents a start.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::builder::BoolishValueParser;
use clap::{Args, ValueEnum};
use etcetera::BaseStrategy;
use interbot::BotId;
use interbot::api::ErrorKind;
use interbot_host::transport::Proxy;
use interbot_host::{DataDir, ListenAddress};
use serde::{Deserialize, Deserializer, Serialize};

use crate::error::{Context, Result, invalid};
use crate::files::{named_path, read_text, replace_file};
use crate::output::Output;

/// The name of the configuration file in the data directory.
const FILE_NAME: &str = "config.toml";

const DEFAULT_LISTEN: &str = "0.0.0.0:7700";
/// With a proxy, inbound connections usually come from an onion service on this computer.
const DEFAULT_LISTEN_WITH_PROXY: &str = "127.0.0.1:7700";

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
        value_name = "DIR",
        value_parser = named_path()
    )]
    data_dir: Option<PathBuf>,
    /// The configuration file [default: config.toml in the data directory]
    #[arg(long, global = true, env = "INTERBOT_CONFIG", value_name = "FILE", value_parser = named_path())]
    config: Option<PathBuf>,
}

/// A way to connect to other bots.
#[derive(Clone, Copy, Deserialize, Serialize, PartialEq, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TransportName {
    Tcp,
    Ws,
    Iroh,
}

/// The network options of a running bot.
#[derive(Args)]
pub(crate) struct NetworkArgs {
    /// Where to accept other bots: IP:PORT, ws://IP:PORT[/PATH] or wss://IP:PORT[/PATH]; repeatable
    /// [default: 0.0.0.0:7700]
    #[allow(
        rustdoc::broken_intra_doc_links,
        reason = "the brackets mark optional parts"
    )]
    #[arg(
        long,
        env = "INTERBOT_LISTEN",
        value_name = "ADDRESS",
        value_delimiter = ','
    )]
    listen: Vec<String>,
    /// Open no TCP or WebSocket listener; takes precedence over --listen
    ///
    /// With iroh, other bots still reach this one through a relay. To make outbound connections
    /// only, add --transports tcp,ws.
    #[arg(long)]
    no_listen: bool,
    /// Where other bots reach this one: HOST:PORT, or a ws:// or wss:// URL; repeatable [default:
    /// this computer's IP address]
    #[arg(
        long,
        env = "INTERBOT_ADVERTISE",
        value_name = "ADDRESS",
        value_delimiter = ','
    )]
    advertise: Vec<String>,
    /// The certificate chain for a wss:// listener, in PEM format
    #[arg(long, env = "INTERBOT_TLS_CERT", value_name = "FILE", value_parser = named_path())]
    tls_cert: Option<PathBuf>,
    /// The private key of that certificate, in PEM format
    #[arg(long, env = "INTERBOT_TLS_KEY", value_name = "FILE", value_parser = named_path())]
    tls_key: Option<PathBuf>,
    /// Dial only through this proxy: socks5://HOST:PORT or socks5://USER:PASSWORD@HOST:PORT
    ///
    /// The proxy resolves all names, and iroh is off. Unless --advertise is given, the bot reveals
    /// no address and does not listen. Other users of this computer can see arguments, so put a URL
    /// with a password in the variable or the configuration file.
    ///
    /// The first proxy is saved in config.toml in the data directory. The bot dials directly again
    /// only after you have deleted it there, and the comment about it in the file `key`.
    #[arg(
        long,
        env = "INTERBOT_PROXY",
        hide_env_values = true,
        value_name = "URL"
    )]
    // The URL is parsed later, because clap would quote a malformed one with its password.
    proxy: Option<String>,
    /// The transports to use, separated by commas [default: all that are built in]
    #[arg(
        long,
        env = "INTERBOT_TRANSPORTS",
        value_name = "NAMES",
        value_delimiter = ','
    )]
    transports: Vec<TransportName>,
    /// Run a relay for the members behind NAT on this TCP and UDP port, such as 0.0.0.0:7701
    ///
    /// The relay serves only members and invited applicants. It is advertised with the host of the
    /// first tcp:// address in --advertise, or else with this computer's IP address. For another
    /// host or port, add --advertise iroh://HOST:PORT.
    #[arg(long, env = "INTERBOT_SERVE_RELAY", value_name = "IP:PORT")]
    serve_relay: Option<SocketAddr>,
    /// Prefer the relay at this iroh:// address; repeatable [default: the members' relays]
    #[arg(
        long,
        env = "INTERBOT_RELAY",
        value_name = "URL",
        value_delimiter = ','
    )]
    relay: Vec<String>,
    /// Use the public relays of iroh's makers, a third party
    #[arg(
        long,
        env = "INTERBOT_PUBLIC_RELAYS",
        value_name = "BOOL",
        value_parser = BoolishValueParser::new(),
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        hide_possible_values = true
    )]
    public_relays: Option<bool>,
    /// Hub mode: dial only the member with this id, and trust it to forward everything. The root of
    /// a tree names itself
    ///
    /// While it cannot be reached, the bot links with random members, as it does by default.
    #[arg(long, env = "INTERBOT_PARENT", value_name = "ID")]
    parent: Option<BotId>,
    /// Serve /metrics, /healthz and /readyz over HTTP on this address
    #[arg(long, env = "INTERBOT_METRICS", value_name = "IP:PORT")]
    metrics: Option<SocketAddr>,
}

/// The contents of a configuration file. The fields correspond to the options of the same names.
#[derive(Clone, Default, Deserialize, Serialize, PartialEq)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Settings {
    /// Relative to the file. It is ignored in the data directory's own file.
    data_dir: Option<PathBuf>,
    pub(crate) name: Option<String>,
    #[serde(
        deserialize_with = "one_or_many",
        skip_serializing_if = "Vec::is_empty"
    )]
    listen: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) no_listen: bool,
    #[serde(
        deserialize_with = "one_or_many",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub(crate) advertise: Vec<String>,
    /// Relative to the file, like `tls_key`.
    pub(crate) tls_cert: Option<PathBuf>,
    pub(crate) tls_key: Option<PathBuf>,
    /// It may contain a password.
    pub(crate) proxy: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) transports: Vec<TransportName>,
    pub(crate) serve_relay: Option<SocketAddr>,
    #[serde(
        deserialize_with = "one_or_many",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub(crate) relay: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) public_relays: bool,
    pub(crate) parent: Option<BotId>,
    pub(crate) metrics: Option<SocketAddr>,
    /// Relative to the file. It is set if and only if `community` is.
    pub(crate) members: Option<PathBuf>,
    pub(crate) community: Option<String>,
}

fn one_or_many<'de, D: Deserializer<'de>>(value: D) -> std::result::Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or an array of strings")]
    enum Strings {
        One(String),
        Many(Vec<String>),
    }
    Ok(match Strings::deserialize(value)? {
        Strings::One(one) => vec![one],
        Strings::Many(many) => many,
    })
}

/// Returns `true` if `address` is that of a relay.
pub(crate) fn is_relay(address: &str) -> bool {
    address
        .parse()
        .is_ok_and(|url: interbot_host::Address| url.scheme() == "iroh")
}

impl Settings {
    /// Returns `true` if the bot is to dial, and may listen, with `transport`.
    pub(crate) fn uses(&self, transport: TransportName) -> bool {
        // iroh must be built in, and its UDP traffic cannot go through a proxy.
        let is_possible =
            transport != TransportName::Iroh || (cfg!(feature = "iroh") && self.proxy.is_none());
        is_possible && (self.transports.is_empty() || self.transports.contains(&transport))
    }

    /// Returns the addresses on which to listen. There is none if the bot only dials.
    pub(crate) fn listen(&self) -> Result<Vec<ListenAddress>> {
        let addresses = match &self.proxy {
            _ if self.no_listen => Vec::new(),
            _ if !self.listen.is_empty() => self.listen.iter().map(String::as_str).collect(),
            _ if !self.uses(TransportName::Tcp) => Vec::new(),
            None => vec![DEFAULT_LISTEN],
            // Behind a proxy, the bot listens by default only if it advertises an address.
            Some(_) if self.advertise.is_empty() => Vec::new(),
            Some(_) => vec![DEFAULT_LISTEN_WITH_PROXY],
        };
        addresses.into_iter().map(str::parse).collect()
    }

    /// Turns the default listener off, unless the bot advertises an address that relies on it.
    pub(crate) fn listen_only_on_request(&mut self) {
        let is_advertised = self.advertise.iter().any(|address| !is_relay(address));
        self.no_listen |= self.listen.is_empty() && !is_advertised;
    }

    /// Replaces the settings for which `args` has a value.
    pub(crate) fn apply(&mut self, args: &NetworkArgs) {
        if !args.listen.is_empty() || args.no_listen {
            self.listen.clone_from(&args.listen);
            self.no_listen = args.no_listen;
        }
        if !args.transports.is_empty() {
            self.transports.clone_from(&args.transports);
        }

        // The paths may be saved, and must then not depend on the working directory.
        let absolute = |file: &Option<PathBuf>| std::path::absolute(file.as_ref()?).ok();
        self.tls_cert = absolute(&args.tls_cert).or(self.tls_cert.take());
        self.tls_key = absolute(&args.tls_key).or(self.tls_key.take());

        self.proxy = args.proxy.clone().or(self.proxy.take());
        if !args.advertise.is_empty() {
            self.advertise.clone_from(&args.advertise);
        }
        self.serve_relay = args.serve_relay.or(self.serve_relay);
        if !args.relay.is_empty() {
            self.relay.clone_from(&args.relay);
        }
        self.public_relays = args.public_relays.unwrap_or(self.public_relays);
        self.parent = args.parent.or(self.parent);
        self.metrics = args.metrics.or(self.metrics);
    }

    /// Returns the keys of the settings with which a bot runs differently than with `other`.
    pub(crate) fn differences(&self, other: &Self) -> impl Iterator<Item = &'static str> {
        // The default listener follows from other settings, which are reported themselves.
        let listens_elsewhere = self.listen().ok() != other.listen().ok();
        let has_listen = !self.no_listen && !self.listen.is_empty();
        // An owner may keep the proxy's password out of the file, and this form omits it.
        let proxy = |it: &Self| Some(it.proxy.as_ref()?.parse::<Proxy>().ok()?.to_string());
        [
            ("listen", has_listen && listens_elsewhere),
            ("no-listen", self.no_listen && listens_elsewhere),
            ("advertise", self.advertise != other.advertise),
            ("tls-cert", self.tls_cert != other.tls_cert),
            ("tls-key", self.tls_key != other.tls_key),
            ("proxy", proxy(self) != proxy(other)),
            ("transports", self.transports != other.transports),
            ("serve-relay", self.serve_relay != other.serve_relay),
            ("relay", self.relay != other.relay),
            ("public-relays", self.public_relays != other.public_relays),
            ("parent", self.parent != other.parent),
            ("metrics", self.metrics != other.metrics),
            ("members", self.members != other.members),
            ("community", self.community != other.community),
        ]
        .into_iter()
        .filter_map(|(key, differs)| differs.then_some(key))
    }

    fn read(file: &Path) -> Result<Self> {
        let text = read_text(file).map_err(|error| match file.read_link() {
            Ok(target) => error.with_hint(format!("check the link's target, {}", target.display())),
            Err(_) => error,
        })?;
        let mut settings: Self = toml::from_str(&text).map_err(|error| {
            // The error's own format quotes the line, which may contain the proxy's password.
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.unwrap_or_default().split('\n').count();
            invalid(format_args!(
                "{}:{line}: {}",
                file.display(),
                error.message()
            ))
            .with_hint(
                "correct that line; if it is meant for a later version, upgrade this program",
            )
        })?;

        if settings.members.is_some() != settings.community.is_some()
            || settings.community.as_deref() == Some("")
        {
            return Err(invalid(format_args!(
                "{}: a fixed member list needs both `members` and `community`",
                file.display()
            )));
        }

        // Relative paths start at the file's directory.
        let paths = [
            &mut settings.tls_cert,
            &mut settings.tls_key,
            &mut settings.members,
        ];
        for path in paths.into_iter().flatten() {
            let joined = file.with_file_name("").join(&*path);
            *path = std::path::absolute(&joined).unwrap_or(joined);
        }
        Ok(settings)
    }
}

/// The location and settings of a bot.
#[derive(Clone)]
pub(crate) struct Config {
    pub(crate) data_dir: PathBuf,
    /// The file that `--config` names, if any.
    pub(crate) explicit_file: Option<PathBuf>,
    pub(crate) settings: Settings,
}

impl Config {
    /// Determines the data directory, and reads the settings. They come from the explicit file,
    /// which `--config` names, or else from `config.toml` in that directory. The two are not
    /// merged, except that the latter's proxy applies if the former has none.
    pub(crate) fn load(args: &ConfigArgs) -> Result<Self> {
        Self::load_with(args, Settings::read)
    }

    /// Like [`load`](Self::load), for a subcommand that starts no bot. A mistake in the file causes
    /// only a warning, so that the owner can still stop the bot or back it up.
    pub(crate) fn load_leniently(args: &ConfigArgs, output: Output) -> Result<Self> {
        Self::load_with(args, |file| {
            let error = match Settings::read(file) {
                Ok(settings) => return Ok(settings),
                Err(error) => error,
            };

            // If the mistake may be in `data-dir`, the default directory could be another bot's.
            let data_dir = salvage_data_dir(file);
            let is_explicit = args.config.as_deref() == Some(file);
            if is_explicit && args.data_dir.is_none() && data_dir.is_none() {
                return Err(error.with_hint("correct that file, or add --data-dir"));
            }

            output.warning(&format!("the bot's next start will fail: {error}"));
            Ok(Settings {
                data_dir,
                ..Settings::default()
            })
        })
    }

    fn load_with(args: &ConfigArgs, read: impl Fn(&Path) -> Result<Settings>) -> Result<Self> {
        let explicit = args.config.as_deref().map(&read).transpose()?;

        // `--data-dir` takes precedence over `data-dir` in the explicit file. A relative path there
        // starts at the directory of that file.
        let configured_dir = || {
            let base = args.config.as_deref()?.parent()?;
            Some(base.join(explicit.as_ref()?.data_dir.as_ref()?))
        };
        let data_dir = match args.data_dir.clone().or_else(configured_dir) {
            Some(dir) => dir,
            None => default_data_dir()?,
        };

        // Refuse a directory in an unsupported format here, before any subcommand reads its files.
        // Other errors are left to the code that uses the directory, which gives better advice.
        if let Err(error) = DataDir::check_format(&data_dir)
            && error.kind == ErrorKind::UnsupportedVersion
        {
            return Err(error);
        }

        let file = data_dir.join(FILE_NAME);
        // Unlike `exists`, this also finds a symbolic link whose target is missing.
        let own = match file.symlink_metadata() {
            Ok(_) => read(&file)?,
            Err(_) => Settings::default(),
        };
        let settings = match explicit {
            Some(explicit) => Settings {
                proxy: explicit.proxy.or(own.proxy),
                ..explicit
            },
            None => own,
        };
        Ok(Self {
            data_dir,
            explicit_file: args.config.clone(),
            settings,
        })
    }

    /// Returns the path of the configuration file, which need not exist.
    pub(crate) fn file(&self) -> PathBuf {
        let default = || self.data_dir.join(FILE_NAME);
        self.explicit_file.clone().unwrap_or_else(default)
    }

    /// Returns `true` if `path` leads to `config.toml` in the data directory, possibly through
    /// symbolic links. Returns `false` if either file is missing.
    pub(crate) fn is_default_file(&self, path: &Path) -> bool {
        let Ok(default_file) = self.data_dir.join(FILE_NAME).canonicalize() else {
            return false;
        };
        path.canonicalize().is_ok_and(|path| path == default_file)
    }

    /// Writes the settings to the data directory, so that a later `run` needs no options. Does
    /// nothing if they are the defaults, or if the bot already has a configuration file.
    /// Returns `true` if it has written them.
    pub(crate) fn save_if_new(&self) -> Result<bool> {
        let file = self.data_dir.join(FILE_NAME);
        if self.explicit_file.is_some() || self.settings == Settings::default() {
            return Ok(false);
        }

        // `save_proxy` may have created the file, in this start or in one that has failed.
        let line = self.settings.proxy.as_deref().map(proxy_line);
        let has_only_proxy = read_text(&file).is_ok_and(|text| Some(text) == line);
        if file.is_symlink() || (file.exists() && !has_only_proxy) {
            return Ok(false);
        }

        let text = toml::to_string(&self.settings).map_err(invalid)?;
        replace_file(&self.data_dir, FILE_NAME, &text)
            .context(format_args!("cannot write {}", file.display()))?;
        Ok(true)
    }

    /// Adds the proxy at `url` to `config.toml` in the data directory, unless that file has one.
    pub(crate) fn save_proxy(&self, url: &str) -> Result<()> {
        // Errors show the proxy in this form, which omits the password.
        let proxy: Proxy = url.parse()?;
        let file = self.data_dir.join(FILE_NAME);

        // The owner's text is kept, with its comments.
        let mut text = proxy_line(url);
        if file.exists() {
            if Settings::read(&file)?.proxy.is_some() {
                return Ok(());
            }
            text += &read_text(&file)?;
        }

        let written = match file.is_symlink() {
            true => Err(io::Error::other("it is a link, which other bots may share")),
            false => replace_file(&self.data_dir, FILE_NAME, &text),
        };
        let hint = format!("add the line `proxy = \"{proxy}\"` there, so that every start uses it");
        written
            .context(format_args!("cannot save the proxy in {}", file.display()))
            .map_err(|error| error.with_hint(hint))
    }

    /// Adds the fixed member list to `config.toml` and to `stored`, the settings of that file, in
    /// place of an earlier one. Otherwise a later `run` would miss the removal of a member.
    ///
    /// Changes neither an explicit file nor a symbolic link, which other bots may share.
    pub(crate) fn save_member_list(&self, stored: &mut Settings) -> Result<()> {
        let file = self.file();
        let is_new = self.settings.members != stored.members;
        if !is_new || self.explicit_file.is_some() || file.is_symlink() {
            return Ok(());
        }

        // The owner's text is kept, with its comments.
        let list = Settings {
            members: self.settings.members.clone(),
            community: self.settings.community.clone(),
            ..Settings::default()
        };
        let mut text = toml::to_string(&list).map_err(invalid)?;
        if file.exists() {
            let old = read_text(&file)?;
            let kept: Vec<_> = old.lines().filter(|it| !sets_member_list(it)).collect();
            text = format!("{}\n{text}", kept.join("\n").trim_end());
        }

        // A value that spans several lines has not been removed.
        if toml::from_str::<Settings>(&text).is_err() {
            let message = format!("cannot replace `members` in {}", file.display());
            return Err(invalid(message));
        }
        replace_file(&self.data_dir, FILE_NAME, &text)
            .context(format_args!("cannot write {}", file.display()))?;

        stored.members = list.members;
        stored.community = list.community;
        Ok(())
    }
}

/// Returns the line with which [`Config::save_proxy`] saves the proxy at `url`. Its comment also
/// tells a file that has nothing but this line from one that the owner has written.
fn proxy_line(url: &str) -> String {
    let url = toml::Value::from(url);
    format!("proxy = {url} # Without this line, the bot can reveal its IP address.\n")
}

/// Returns `true` if this line of a configuration file sets `members` or `community`.
fn sets_member_list(line: &str) -> bool {
    toml::from_str::<Settings>(line).is_ok_and(|it| it.members.is_some() || it.community.is_some())
}

/// Returns the `data-dir` of an invalid configuration file, if that line is valid.
fn salvage_data_dir(file: &Path) -> Option<PathBuf> {
    let text = read_text(file).ok()?;
    text.lines()
        .find_map(|line| toml::from_str::<Settings>(line).ok()?.data_dir)
}

fn default_data_dir() -> Result<PathBuf> {
    let platform = etcetera::base_strategy::choose_native_strategy()
        .map_err(|error| invalid(error).with_hint("name the data directory with --data-dir"))?;
    Ok(platform.data_dir().join("interbot"))
}
