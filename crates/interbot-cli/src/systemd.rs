//! The subcommand `systemd-unit`.

use std::path::Path;

use clap::Args;

use crate::config::Config;
use crate::error::{Context, Result, invalid};
use crate::output::Output;

/// The directives that confine the bot to its data directory and the network. See systemd.exec(5).
const SANDBOX: &str = "\
ProtectSystem=strict
ProtectHome=read-only
PrivateTmp=yes
PrivateDevices=yes
NoNewPrivileges=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
ProtectProc=invisible
ProcSubset=pid
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
MemoryDenyWriteExecute=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM
UMask=0077";

#[derive(Args)]
pub(crate) struct UnitArgs {
    /// The user that runs the bot [default: the owner of the data directory]
    #[arg(long, value_parser = parse_user)]
    user: Option<String>,
}

/// Prints a unit that runs the bot with its configuration file.
pub(crate) fn print_unit(config: &Config, args: &UnitArgs, output: Output) -> Result<()> {
    // The unit executes `interbot run`, which fails unless the bot already has a key.
    crate::keys::require(&config.data_dir)?;

    let user = match &args.user {
        Some(user) => user.clone(),
        None => owner(&config.data_dir)?,
    };
    if user == "0" || user == "root" {
        output.warning("the bot would run as root; give the data directory to another user first");
    }

    // The service does not inherit this environment, so it would silently bypass the proxy.
    if config.settings.proxy.is_none() && std::env::var_os("INTERBOT_PROXY").is_some() {
        let error = invalid("the service would not get INTERBOT_PROXY, and would dial directly");
        return Err(error.with_hint("set `proxy` in the configuration file"));
    }

    let program = std::env::current_exe().context("cannot find this program")?;
    let program = quote(&program)?;
    let dir = quote(&config.data_dir)?;
    let mut arguments = format!("run --data-dir {dir}");
    if let Some(file) = &config.explicit_file {
        arguments += &format!(" --config {}", quote(file)?);
    }

    // The bot gets no capability, unless it must bind a port below 1024.
    let listeners = config.settings.listen()?.into_iter();
    let ports = listeners
        .map(|address| address.socket)
        .chain(config.settings.metrics)
        .chain(config.settings.serve_relay);
    // Port 0 lets the system choose a free port, which needs no privilege.
    let is_privileged = ports
        .map(|address| address.port())
        .any(|port| (1..1024).contains(&port));
    let capabilities = if is_privileged {
        "CAP_NET_BIND_SERVICE"
    } else {
        ""
    };

    let environment = certificate_environment()?;

    // The prefix `:` in ExecStart disables the expansion of variables.
    let unit = format!(
        "\
# Save this as /etc/systemd/system/interbot.service, and run `systemctl enable --now interbot`.
[Unit]
Description=interbot
Wants=network-online.target
After=network-online.target
RequiresMountsFor={dir}

[Service]
Type=exec
ExecStart=:{program} {arguments}
User={user}
{environment}Restart=on-failure
RestartSec=10
# Status 2 means that the configuration is wrong or the data directory is empty.
RestartPreventExitStatus=2
TimeoutStopSec=30
LimitNOFILE=65536

ReadWritePaths={dir}
CapabilityBoundingSet={capabilities}
AmbientCapabilities={capabilities}
{SANDBOX}

[Install]
WantedBy=multi-user.target"
    );
    output.print(&unit, || unit.clone())
}

/// Returns the lines that give the service this process's certificate authorities, for which the
/// configuration file has no setting.
fn certificate_environment() -> Result<String> {
    let mut lines = String::new();
    for name in ["SSL_CERT_FILE", "SSL_CERT_DIR"] {
        // The service has another working directory. An empty path has no absolute form.
        let value = std::env::var_os(name).unwrap_or_default();
        let paths = std::env::split_paths(&value)
            .filter_map(|path| std::path::absolute(path).ok())
            .map(|path| escape(&path))
            .collect::<Result<Vec<_>>>()?;
        if !paths.is_empty() {
            lines += &format!("Environment=\"{name}={}\"\n", paths.join(":"));
        }
    }
    Ok(lines)
}

/// Returns the absolute form of `path` as one quoted word of a unit file.
fn quote(path: &Path) -> Result<String> {
    let absolute = path
        .canonicalize()
        .context(format_args!("cannot resolve {}", path.display()))?;
    Ok(format!("\"{}\"", escape(&absolute)?))
}

/// Escapes the specifiers in `path`. Rejects the characters that systemd cannot represent in all
/// directives.
fn escape(path: &Path) -> Result<String> {
    let is_supported =
        |text: &&str| !text.contains(|c: char| c.is_control() || "\"'\\".contains(c));
    let text = path.to_str().filter(is_supported).ok_or_else(|| {
        invalid(format_args!("{path:?} cannot be used in a unit"))
            .with_hint("use a path in UTF-8 without control characters, quotes or backslashes")
    })?;
    Ok(text.replace('%', "%%"))
}

fn parse_user(text: &str) -> std::result::Result<String, &'static str> {
    let is_valid = !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
    is_valid
        .then(|| text.into())
        .ok_or("expected letters, digits, `_`, `-` and `.`")
}

#[cfg(unix)]
fn owner(dir: &Path) -> Result<String> {
    let metadata = dir
        .metadata()
        .context(format_args!("cannot read {}", dir.display()))?;
    Ok(std::os::unix::fs::MetadataExt::uid(&metadata).to_string())
}

#[cfg(not(unix))]
fn owner(_: &Path) -> Result<String> {
    Err(invalid("this system has no user ids").with_hint("name the user with --user"))
}
