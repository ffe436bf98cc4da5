//! The bot as a service of systemd.

use std::ffi::OsString;
use std::path::Path;

use crate::{CliError, RunArgs, files};

/// Prints a unit that runs the bot as this command line says, from here, and as whoever typed it.
pub(crate) fn unit(args: &RunArgs) -> Result<String, CliError> {
    let Some(folder) = args.bot.folder.as_deref() else {
        return Err(CliError::Input(
            "a service has a folder of its own: name it with --folder <DIR>".to_string(),
        ));
    };
    let system = |error: std::io::Error| CliError::System(error.to_string());
    if args.members.is_none() {
        files::check_begun(folder)?;
    }
    files::in_folder(folder)?;
    let folder = folder.canonicalize().map_err(system)?;
    let (program, here) = (
        std::env::current_exe().map_err(system)?,
        std::env::current_dir().map_err(system)?,
    );
    // As they were typed: relative paths hold from where they were.
    let mut command: Vec<OsString> = [program.into_os_string()]
        .into_iter()
        .chain(std::env::args_os().skip(1))
        .collect();
    command
        .iter_mut()
        .find(|word| *word == "service")
        .into_iter()
        .for_each(|word| *word = "run".into());
    if !args.bot.json {
        eprintln!(
            "warning: nobody can type to a service; with --json `interbot ask`, `watch` and `page` speak with it, and vote"
        );
    }
    let command = command
        .iter()
        .map(|word| quoted(&word.to_string_lossy()))
        .collect::<Vec<_>>()
        .join(" ");
    let ports = args
        .listen
        .listen
        .filter(|address| (1..1024).contains(&address.port()));
    let capabilities = if ports.is_some() {
        "CAP_NET_BIND_SERVICE"
    } else {
        ""
    };
    Ok(format!(
        "# Save it as /etc/systemd/system/interbot.service, then: systemctl enable --now interbot\n\
         # Its events are in the journal: journalctl -u interbot -f\n\
         [Unit]\n\
         Description=A bot in its community\n\
         Wants=network-online.target\n\
         After=network-online.target\n\
         \n\
         [Service]\n\
         ExecStart={command}\n\
         WorkingDirectory={here}\n\
         User={user}\n\
         Restart=on-failure\n\
         RestartSec=10\n\
         # It sends what waits first, for some seconds.\n\
         TimeoutStopSec=30\n\
         UMask=0077\n\
         LimitNOFILE=65536\n\
         \n\
         # It may write to its folder, and speak to the network.\n\
         ProtectSystem=strict\n\
         ProtectHome=read-only\n\
         ReadWritePaths={folder}\n\
         CapabilityBoundingSet={capabilities}\n\
         AmbientCapabilities={capabilities}\n\
         NoNewPrivileges=yes\n\
         PrivateTmp=yes\n\
         PrivateDevices=yes\n\
         ProtectClock=yes\n\
         ProtectControlGroups=yes\n\
         ProtectHostname=yes\n\
         ProtectKernelLogs=yes\n\
         ProtectKernelModules=yes\n\
         ProtectKernelTunables=yes\n\
         ProtectProc=invisible\n\
         RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK\n\
         RestrictNamespaces=yes\n\
         RestrictRealtime=yes\n\
         RestrictSUIDSGID=yes\n\
         LockPersonality=yes\n\
         MemoryDenyWriteExecute=yes\n\
         SystemCallArchitectures=native\n\
         SystemCallFilter=@system-service\n\
         \n\
         [Install]\n\
         WantedBy=multi-user.target\n",
        here = path(&here),
        folder = quoted(&folder.to_string_lossy()),
        user = owner(&folder).map_err(system)?,
    ))
}

/// Who has the folder: the service runs as the same user.
#[cfg(unix)]
fn owner(folder: &Path) -> std::io::Result<String> {
    use std::os::unix::fs::MetadataExt;
    Ok(folder.metadata()?.uid().to_string())
}

#[cfg(not(unix))]
fn owner(_: &Path) -> std::io::Result<String> {
    Ok("interbot".to_string())
}

/// A path where systemd takes the whole line as it is, but for what it replaces.
fn path(path: &Path) -> String {
    path.to_string_lossy().replace('%', "%%")
}

/// A word of a command line as systemd reads it.
fn quoted(word: &str) -> String {
    let safe = |letter: char| letter.is_alphanumeric() || "-_./:@,=+".contains(letter);
    if !word.is_empty() && word.chars().all(safe) {
        return word.to_string();
    }
    let escaped = word
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('%', "%%")
        .replace('$', "$$");
    format!("\"{escaped}\"")
}
