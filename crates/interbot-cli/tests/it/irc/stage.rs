//! A folder with an IRC server and bots, each with a configuration and a folder of its own.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getuid, kill_process, kill_process_group};

use super::wires::{Wires, processes};
use super::{CHANNEL, DEADLINE, OWNER, OWNER_MASK};

/// The user `nobody`: eggdrop refuses to run as root.
const NOBODY: u32 = 65_534;
use crate::ROOT;

pub(crate) struct Stage {
    pub(crate) folder: PathBuf,
    pub(crate) port: u16,
    pub(crate) wires: Wires,
    irc_bot: PathBuf,
    running: BTreeMap<String, Child>,
    /// How each bot is started: a program, and its arguments.
    bots: BTreeMap<String, Vec<String>>,
}

/// A port that is free now.
fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port()
}

/// Whether this bot runs as `nobody`.
fn is_humble(name: &str) -> bool {
    name == "egg" && getuid().is_root()
}

impl Stage {
    pub(crate) fn open() -> Self {
        // First, as it may take minutes, and the server closes connections that are silent for so
        // long.
        let irc_bot = irc_bot();
        let folder = std::env::temp_dir().join(format!("interbot-irc-{}", std::process::id()));
        fs::create_dir_all(folder.join("server")).unwrap();
        fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
        // Where `nobody` may read it.
        fs::copy(env!("CARGO_BIN_EXE_interbot"), folder.join("interbot")).unwrap();
        let port = free_port();
        let mut stage = Self {
            folder,
            port,
            wires: Wires::default(),
            irc_bot,
            running: BTreeMap::new(),
            bots: BTreeMap::new(),
        };
        let config = format!(
            "[Global]\nName = irc.example.org\nListen = 127.0.0.1\nPorts = {port}\nServerUID = nobody\nServerGID = nogroup\n\
             [Limits]\nMaxConnectionsIP = 0\nMaxNickLength = 30\nMaxPenaltyTime = 0\n[Options]\nDNS = no\nIdent = no\nPAM = no\n"
        );
        stage.write("server", "ngircd.conf", &config);
        stage.bots.insert(
            "server".into(),
            ["ngircd", "-n", "-f", "ngircd.conf"]
                .map(String::from)
                .into(),
        );
        stage.start("server");
        let until = Instant::now() + DEADLINE;
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(
                Instant::now() < until,
                "ngircd does not listen:\n{}",
                stage.log("server")
            );
            std::thread::sleep(Duration::from_millis(50));
        }
        stage
    }

    fn write(&self, bot: &str, file: &str, text: &str) {
        let path = self.folder.join(bot).join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Starts what has its folder and its command, in a process group of its own.
    pub(crate) fn start(&mut self, name: &str) {
        let (folder, line) = (self.folder.join(name), &self.bots[name]);
        let log = File::options()
            .create(true)
            .append(true)
            .open(folder.join("log"))
            .unwrap();
        let path = format!(
            "{}:{}",
            self.folder.display(),
            std::env::var("PATH").unwrap()
        );
        let mut command = Command::new(&line[0]);
        command.env("PATH", path);
        command
            .args(&line[1..])
            .current_dir(&folder)
            .env("HOME", &folder)
            .process_group(0);
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        if is_humble(name) {
            give_to_nobody(&folder);
            command.uid(NOBODY).gid(NOBODY);
        }
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("{}: {error}; `.ci/run irc` installs it", line[0]));
        self.wires.plug(child.id(), name);
        self.running.insert(name.to_owned(), child);
    }

    /// Ends a bot with everything that it has started, and without a warning.
    pub(crate) fn kill(&mut self, name: &str) {
        let mut child = self.running.remove(name).unwrap();
        end(&mut child);
    }

    /// Ends only the program that connects a bot with the others.
    pub(crate) fn kill_program(&mut self, name: &str) {
        let group = self.running[name].id();
        let programs = processes().filter(|it| it.group == group && it.name == "interbot");
        let program = programs
            .map(|it| it.id)
            .next()
            .unwrap_or_else(|| panic!("{name} has no program:\n{}", self.log(name)));
        kill_process(Pid::from_raw(program).unwrap(), Signal::KILL).unwrap();
    }

    pub(crate) fn log(&self, name: &str) -> String {
        let log = fs::read(self.folder.join(name).join("log")).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        log.lines()
            .skip(log.lines().count().saturating_sub(30))
            .map(|line| format!("{line}\n"))
            .collect()
    }

    /// Where a bot listens, and the port through which others reach it.
    fn ports(&self, bot: &str) -> (u16, u16) {
        let listen = free_port();
        (listen, self.wires.lead_to(bot, listen))
    }

    /// Adds an eggdrop, which creates a community when it starts.
    pub(crate) fn add_eggdrop(&mut self, name: &str) {
        let (listen, reached) = self.ports(name);
        let interbot = self.folder.join("interbot");
        let script =
            fs::read_to_string(Path::new(ROOT).join("examples/eggdrop/interbot.tcl")).unwrap();
        self.write(name, "scripts/interbot.tcl", &script);
        let port = self.port;
        let config = format!(
            r#"set username "{name}"; set admin "test"; set network "test"; set net-type 5; set offset "0"; set timezone "UTC"
set nick "{name}"; set altnick "{name}_"; set realname "{name}"
set mod-path "/usr/lib/eggdrop/modules/"; set help-path "/usr/share/eggdrop/help/"; set text-path "/usr/share/eggdrop/text/"
set temp-path "."; set userfile "users"; set chanfile "channels"; set pidfile "pid"
set vhost4 "127.0.0.1"; set servers {{ 127.0.0.1:{port} }}
foreach module {{blowfish dns channels server ctcp irc}} {{ loadmodule $module }}
set flood-msg 0:0
channel add {CHANNEL} {{ -dynamicbans flood-chan 0:0 }}
adduser {OWNER} {OWNER_MASK}
chattr {OWNER} +n
set interbot(program) {}
set interbot(listen) 127.0.0.1:{listen}
set interbot(address) 127.0.0.1:{reached}
set interbot(bans) apply
set interbot(offers) weather
proc weather {{place}} {{ return "rain in $place" }}
source scripts/interbot.tcl
"#,
            interbot.display()
        );
        self.write(name, "eggdrop.conf", &config);
        self.bots.insert(
            name.into(),
            ["eggdrop", "-m", "-n", "eggdrop.conf"]
                .map(String::from)
                .into(),
        );
    }

    pub(crate) fn add_limnoria(&mut self, name: &str) {
        let (listen, reached) = self.ports(name);
        for file in ["__init__.py", "config.py", "interbot.py", "plugin.py"] {
            let source = Path::new(ROOT)
                .join("examples/limnoria/Interbot")
                .join(file);
            self.write(
                name,
                &format!("plugins/Interbot/{file}"),
                &fs::read_to_string(source).unwrap(),
            );
        }
        let plugins = [
            "Admin",
            "Channel",
            "Config",
            "Interbot",
            "Misc",
            "Owner",
            "User",
            "Utilities",
        ];
        let mut config = format!(
            "supybot.nick: {name}\nsupybot.ident: {name}\nsupybot.networks: test\nsupybot.networks.test.servers: 127.0.0.1:{}\n\
             supybot.networks.test.ssl: False\nsupybot.networks.test.channels: {CHANNEL}\nsupybot.directories.conf: conf\n\
             supybot.directories.data: data\nsupybot.directories.log: logs\nsupybot.directories.plugins: plugins\n\
             supybot.reply.whenAddressedBy.chars: !\nsupybot.reply.withNoticeWhenPrivate: False\nsupybot.abuse.flood.command: False\n\
             supybot.plugins: {}\nsupybot.plugins.Interbot.program: {}\nsupybot.plugins.Interbot.listen: 127.0.0.1:{listen}\n\
             supybot.plugins.Interbot.address: 127.0.0.1:{reached}\n",
            self.port,
            plugins.join(" "),
            self.folder.join("interbot").display(),
        );
        plugins
            .iter()
            .for_each(|plugin| config += &format!("supybot.plugins.{plugin}: True\n"));
        self.write(name, "limnoria.conf", &config);
        let users = format!(
            "user 1\n  name {OWNER}\n  hashed True\n  password x|y\n  capability owner\n  hostmask {OWNER_MASK}\n\n"
        );
        self.write(name, "conf/users.conf", &users);
        self.bots.insert(
            name.into(),
            ["supybot", "--allow-root", "limnoria.conf"]
                .map(String::from)
                .into(),
        );
    }

    /// The 20 lines of Python that use the module of Limnoria's plugin.
    pub(crate) fn add_small_bot(&mut self, name: &str) {
        let (listen, reached) = self.ports(name);
        for file in ["small_bot.py", "Interbot/interbot.py"] {
            let source = Path::new(ROOT).join("examples/limnoria").join(file);
            self.write(
                name,
                file.trim_start_matches("Interbot/"),
                &fs::read_to_string(source).unwrap(),
            );
        }
        let line = format!(
            "python3 small_bot.py 127.0.0.1 {} {name} {CHANNEL} 127.0.0.1 --listen 127.0.0.1:{listen} --address 127.0.0.1:{reached}",
            self.port
        );
        self.bots
            .insert(name.into(), line.split(' ').map(String::from).collect());
    }

    pub(crate) fn add_irc_bot(&mut self, name: &str, bans: &str) {
        let (listen, reached) = self.ports(name);
        let config = format!(
            "server = \"127.0.0.1\"\nport = {}\ntls = false\nnickname = \"{name}\"\nchannels = [\"{CHANNEL}\"]\n\
             owners = [\"{OWNER_MASK}\"]\nlisten = \"127.0.0.1:{listen}\"\naddress = \"127.0.0.1:{reached}\"\nbans = \"{bans}\"\n",
            self.port
        );
        self.write(name, "irc_bot.toml", &config);
        self.bots
            .insert(name.into(), vec![self.irc_bot.display().to_string()]);
    }
}

/// Builds the package that stands beside the other examples.
fn irc_bot() -> PathBuf {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    let manifest = Path::new(ROOT).join("examples/irc_bot/Cargo.toml");
    let mut build = Command::new(env!("CARGO"));
    build
        .args(["build", "--quiet", "--locked", "--manifest-path"])
        .arg(manifest)
        .arg("--target-dir")
        .arg(target);
    assert!(
        build.status().unwrap().success(),
        "examples/irc_bot is not built"
    );
    target.join("debug/irc_bot")
}

fn give_to_nobody(folder: &Path) {
    if !getuid().is_root() {
        return;
    }
    chown(folder, Some(NOBODY), Some(NOBODY)).unwrap();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            give_to_nobody(&path)
        } else {
            chown(&path, Some(NOBODY), Some(NOBODY)).unwrap()
        }
    }
}

fn end(child: &mut Child) {
    let group = Pid::from_child(child);
    let _ = kill_process_group(group, Signal::KILL);
    let _ = child.wait();
}

impl Drop for Stage {
    fn drop(&mut self) {
        for name in self.running.keys() {
            if std::thread::panicking() {
                eprintln!("the last words of {name}:\n{}", self.log(name));
            }
        }
        self.running.values_mut().for_each(end);
        let _ = fs::remove_dir_all(&self.folder);
    }
}
