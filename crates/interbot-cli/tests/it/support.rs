//! Runs the program as real processes, each bot in a temporary data directory.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_interbot");
/// The root of the repository.
pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The longest wait for anything. It is many times what a busy computer needs.
pub(crate) const DEADLINE: Duration = Duration::from_secs(90);

/// Polls until `probe` returns a value.
#[track_caller]
pub(crate) fn wait_for<T>(mut probe: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = probe() {
            return value;
        }
        assert!(start.elapsed() < DEADLINE, "the condition is still false");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Polls until `condition` is true.
#[track_caller]
pub(crate) fn wait_until(mut condition: impl FnMut() -> bool) {
    wait_for(|| condition().then_some(()));
}

/// Returns a command that is not affected by the settings of the user who runs the tests.
pub(crate) fn isolated(program: impl AsRef<OsStr>, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap())
        .env("HOME", dir);
    command.current_dir(dir).stdin(Stdio::null());
    command
}

/// Returns the standard output of a command that must succeed.
#[track_caller]
pub(crate) fn stdout(command: &mut Command) -> String {
    let Output {
        status,
        stdout,
        stderr,
    } = command.output().unwrap();
    let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert!(status.success(), "{command:?}: {status}\n{stdout}{stderr}");
    stdout
}

/// A background process whose output goes to files. It is killed when the value is dropped.
pub(crate) struct Process {
    pub(crate) child: Child,
    output: TempDir,
}

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let output = TempDir::new().unwrap();
        let file = |name| File::create(output.path().join(name)).unwrap();
        Self {
            child: command
                .stdout(file("out"))
                .stderr(file("err"))
                .spawn()
                .unwrap(),
            output,
        }
    }

    /// Starts a process whose standard output and standard error go to `output` instead.
    pub(crate) fn spawn_with_output(command: &mut Command, output: OwnedFd) -> Self {
        command.stdout(output.try_clone().unwrap()).stderr(output);
        Self {
            child: command.spawn().unwrap(),
            output: TempDir::new().unwrap(),
        }
    }

    pub(crate) fn stdout(&self) -> String {
        fs::read_to_string(self.output.path().join("out")).unwrap()
    }

    pub(crate) fn stderr(&self) -> String {
        fs::read_to_string(self.output.path().join("err")).unwrap()
    }

    /// Waits for the first line of standard output, and parses it as JSON.
    #[track_caller]
    pub(crate) fn first_json(&mut self) -> Value {
        wait_for(|| {
            let has_ended = self.child.try_wait().unwrap().is_some();
            let line = self
                .stdout()
                .split_once('\n')
                .map(|(line, _)| serde_json::from_str(line).unwrap());
            assert!(
                line.is_some() || !has_ended,
                "the process has ended: {}",
                self.stderr()
            );
            line
        })
    }

    /// Waits for the process to end, and returns its exit status.
    #[track_caller]
    pub(crate) fn wait(&mut self) -> Option<i32> {
        wait_for(|| self.child.try_wait().unwrap()).code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A bot's working directory, with the data directory `bot`, and its process if it is running.
///
/// Methods take a command line whose arguments are separated by spaces, unless they are in single
/// quotes.
pub(crate) struct TestBot {
    pub(crate) process: Option<Process>,
    home: TempDir,
}

impl TestBot {
    /// Returns a bot that has not been started, and has no data directory.
    pub(crate) fn new() -> Self {
        Self {
            process: None,
            home: TempDir::new().unwrap(),
        }
    }

    /// Starts a bot that creates a community.
    pub(crate) fn create(name: &str) -> Self {
        let mut bot = Self::new();
        bot.start(&format!("create --name {name} --listen 127.0.0.1:0"));
        bot
    }

    /// Starts a bot that this one invites in `role`, and waits until it is ready. This bot must be
    /// the only voter.
    pub(crate) fn admit(&self, name: &str, role: &str) -> Self {
        let mut bot = Self::new();
        let invitation = self.run(&format!("invite --role {role}"));
        bot.start(&format!(
            "join {} --name {name} --listen 127.0.0.1:0",
            invitation.trim()
        ));
        bot.run("ready --timeout 90s");
        if role == "voter" {
            wait_until(|| {
                [self, &bot].iter().all(|bot| {
                    bot.run("status")
                        .contains("2 of 2, quorum 2. Decisions are possible.")
                })
            });
        }
        bot
    }

    /// Starts the bot, and returns its `started` event.
    #[track_caller]
    pub(crate) fn start(&mut self, line: &str) -> Value {
        self.process = None;
        self.process
            .insert(self.spawn(&format!("--json {line}")))
            .first_json()
    }

    pub(crate) fn stop(&mut self) {
        self.run("stop");
        assert_eq!(self.process.take().unwrap().wait(), Some(0));
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.home.path().join(file)
    }

    pub(crate) fn write(&self, file: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.path(file), contents).unwrap();
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = isolated(PROGRAM, self.home.path());
        command.env("INTERBOT_DATA_DIR", "bot");
        for (index, part) in line.split('\'').enumerate() {
            if index % 2 == 1 {
                command.arg(part)
            } else {
                command.args(part.split_whitespace())
            };
        }
        command
    }

    pub(crate) fn spawn(&self, line: &str) -> Process {
        Process::spawn(&mut self.command(line))
    }

    /// Starts a subcommand that prints events, and waits until it has subscribed.
    pub(crate) fn subscribe(&self, line: &str) -> Process {
        let process = self.spawn(line);
        wait_until(|| process.stderr().contains("Waiting"));
        process
    }

    /// Runs a subcommand that must succeed, and returns its standard output.
    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        stdout(&mut self.command(line))
    }

    /// Like [`run`](Self::run), but returns `None` if the subcommand fails.
    pub(crate) fn try_run(&self, line: &str) -> Option<String> {
        let output = self.command(line).output().unwrap();
        output
            .status
            .success()
            .then(|| String::from_utf8(output.stdout).unwrap())
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("--json {line}"))).unwrap()
    }

    /// Asserts that a subcommand exits with `status`, and that its error output contains
    /// `expected`. Returns its standard output.
    #[track_caller]
    pub(crate) fn fails(&self, line: &str, status: i32, expected: &str) -> String {
        let mut process = self.spawn(line);
        let (actual, stderr) = (process.wait(), process.stderr());
        assert!(
            actual == Some(status) && stderr.contains(expected),
            "{line:.200}: {actual:?}, {stderr}"
        );
        process.stdout()
    }

    pub(crate) fn address(&self) -> String {
        self.json("status")["addresses"][0].as_str().unwrap().into()
    }
}

/// Sends an HTTP request, and returns the status and the whole response.
pub(crate) fn http(address: &str, request_line: &str, token: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let headers = format!("host: {address}\r\nconnection: close\r\nauthorization: Bearer {token}");
    let request = format!(
        "{request_line} HTTP/1.1\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    // A server that does not read the body may reset the connection after its response.
    let _ = stream.read_to_string(&mut response);
    (
        response["HTTP/1.1 ".len()..][..3].parse().unwrap(),
        response,
    )
}
