//! End-to-end tests that run the server and the peers as separate processes.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use interbot_testkit::process::capture_stderr;
use serde_json::{Value, json};

const PROGRAM: &str = env!("CARGO_BIN_EXE_interbot-microblog");
/// How long the test waits for a child process to print a line. It is generous, to allow for a
/// loaded computer.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(60);

/// A running instance of the program, which is killed on drop.
struct Program {
    child: Child,
    input: ChildStdin,
    lines: Receiver<Value>,
}

impl Program {
    /// Starts the rendezvous server, and returns it with its URL.
    fn server(directory: &Path) -> (Self, String) {
        let address = "127.0.0.1:0";
        let server = Self::start(
            directory,
            &["--serve", address, "--udp", address, "--key", "server.key"],
        );
        let url = server.next()["url"]
            .as_str()
            .expect("the server prints its URL")
            .into();
        (server, url)
    }

    fn start(directory: &Path, arguments: &[&str]) -> Self {
        Self::start_with(Command::new(PROGRAM), directory, arguments)
    }

    fn start_with(mut command: Command, directory: &Path, arguments: &[&str]) -> Self {
        command.arg("--json");
        Self::spawn(command, directory, arguments)
    }

    /// Starts the program. A line of its output that is not a JSON object becomes a JSON string.
    fn spawn(mut command: Command, directory: &Path, arguments: &[&str]) -> Self {
        command
            .current_dir(directory)
            .args(arguments)
            .args(["--ca", "server.pem"]);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program starts");
        capture_stderr(&mut child);

        let input = child.stdin.take().expect("stdin is piped");
        let output = child.stdout.take().expect("stdout is piped");
        let (to, lines) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let _ = to.send(serde_json::from_str(&line).unwrap_or(Value::String(line)));
            }
        });
        Self {
            child,
            input,
            lines,
        }
    }

    fn next(&self) -> Value {
        self.lines
            .recv_timeout(OUTPUT_TIMEOUT)
            .expect("the program prints another line")
    }

    /// Waits until the child process has printed `count` more posts, and returns their authors and
    /// texts.
    fn posts(&self, count: usize) -> Vec<(String, String)> {
        let text = |value: &Value| value.as_str().expect("the field is a string").to_string();
        let posts = std::iter::repeat_with(|| self.next()).filter(|line| line["event"] == "post");
        posts
            .take(count)
            .map(|line| (text(&line["peer"]), text(&line["text"])))
            .collect()
    }

    /// Waits for a line of text that contains `text`.
    fn wait_for_text(&self, text: &str) {
        while !self.next().as_str().is_some_and(|line| line.contains(text)) {}
    }

    fn type_line(&mut self, line: &str) {
        writeln!(self.input, "{line}").expect("the program reads its input");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn temp_directory(test: &str) -> PathBuf {
    let directory = std::env::temp_dir().join(format!("microblog-{test}-{}", std::process::id()));
    let _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir_all(&directory).expect("the directory can be created");
    directory
}

fn post(peer: &str, text: &str) -> (String, String) {
    (peer.into(), text.into())
}

#[test]
fn peer_processes_exchange_posts() {
    let directory = temp_directory("two");
    let (server, url) = Program::server(&directory);
    let peer = |name: &str, more: &[&str]| {
        let key = format!("{name}.key");
        let own = [
            "--name",
            name,
            "--key",
            &key,
            "--server",
            &url,
            "--udp",
            "127.0.0.1:0",
            "--every",
            "1",
        ];
        Program::start(&directory, &[&own[..], more].concat())
    };

    let mut ann = peer(
        "ann",
        &["--follow", "bob", "--post", "one", "--post", "two"],
    );
    assert_eq!(ann.posts(2), [post("ann", "one"), post("ann", "two")]);
    assert_eq!(ann.next(), json!({ "event": "registered", "name": "ann" }));
    let mut bob = peer("bob", &["--follow", "ann"]);
    assert_eq!(bob.posts(2), [post("ann", "one"), post("ann", "two")]);
    ann.type_line("/three");
    bob.type_line("hello, ann");
    for peer in [&ann, &bob] {
        let mut delivered = peer.posts(2);
        delivered.sort();
        assert_eq!(
            delivered,
            [post("ann", "/three"), post("bob", "hello, ann")]
        );
    }

    // A restarted peer does not deliver old posts again.
    drop(bob);
    ann.type_line("four");
    assert_eq!(ann.posts(1), [post("ann", "four")]);
    let bob = peer("bob", &["--follow", "ann"]);
    assert_eq!(bob.posts(1), [post("ann", "four")]);

    // The server refuses the name with a new key.
    std::fs::remove_file(directory.join("ann.key")).expect("the key file exists");
    drop(ann);
    let mut thief = peer("ann", &[]);
    assert_eq!(
        thief.child.wait().expect("the program exits").code(),
        Some(1)
    );
    drop((server, bob, thief));
    std::fs::remove_dir_all(&directory).expect("the directory exists");
}

#[test]
fn reply_typed_in_terminal_is_shown_below_its_post() {
    let directory = temp_directory("terminal");
    let (server, url) = Program::server(&directory);
    // Clients that never finish their handshake do not keep the peers from registering.
    let address = url.trim_start_matches("https://");
    let idle: Vec<_> = (0..300)
        .map(|_| std::net::TcpStream::connect(address).unwrap())
        .collect();
    let [mut ann, mut bob] = ["ann", "bob"].map(|name| {
        let arguments = ["--name", name, "--key", name, "--server", &url];
        let peer = Program::spawn(Command::new(PROGRAM), &directory, &arguments);
        peer.wait_for_text("You are registered");
        peer
    });
    assert_eq!(
        std::io::Read::read(&mut &idle[0], &mut [0]).unwrap(),
        0,
        "the oldest was closed"
    );

    ann.type_line("/peers");
    ann.wait_for_text("Peers on the server: ann, bob");
    ann.type_line("/follow bob");
    bob.type_line("/follow ann");
    ann.type_line("Who feeds the gulls?");
    bob.wait_for_text("ann: Who feeds the gulls?");
    bob.type_line("/reply 1 I do.");
    ann.wait_for_text("  bob: I do.  (reply to 1)");
    ann.type_line("/read");
    ann.wait_for_text("ann: Who feeds the gulls?");
    ann.type_line("/quit");
    assert!(ann.child.wait().unwrap().success());
    drop((server, ann, bob));
    std::fs::remove_dir_all(&directory).expect("the directory exists");
}

#[test]
#[cfg(unix)]
fn server_starts_after_a_kill_while_it_created_a_key_or_certificate() {
    let directory = temp_directory("first-start");
    drop(Program::server(&directory));

    let files = ["server.pem.key", "server.pem", "server.key"];
    for created in 0..files.len() {
        for file in &files[created..] {
            std::fs::remove_file(directory.join(file)).unwrap();
        }

        // The limit on file sizes kills the process at its first write.
        let killed = Command::new("sh")
            .args(["-c", r#"ulimit -c 0; ulimit -f 0; exec "$0" "$@""#])
            .arg(PROGRAM)
            .args(["--serve", "127.0.0.1:0"])
            .args(["--key", "server.key", "--ca", "server.pem"])
            .current_dir(&directory)
            .output();
        assert!(!killed.unwrap().status.success());

        let (_server, url) = Program::server(&directory);
        let arguments = ["--name", "ann", "--key", "ann.key", "--server", &url];
        let ann = Program::start(&directory, &arguments);
        assert_eq!(ann.next()["event"], "registered");
    }
    std::fs::remove_dir_all(&directory).unwrap();
}

#[test]
#[cfg(unix)]
fn standard_input_and_default_certificate_of_server_are_refused() {
    let directory = temp_directory("refusals");
    let peer = "--name ann --server https://localhost";
    for (mode, files, cause) in [
        (peer, "--key -", "standard input"),
        (peer, "--key /dev/stdin", "standard input"),
        (peer, "--key ann.key --ca -", "standard input"),
        ("--serve nowhere", "--key server.key", "--ca <PEM>"),
    ] {
        let output = Command::new(PROGRAM)
            .args(mode.split(' ').chain(files.split(' ')))
            .current_dir(&directory)
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(cause), "{error}");
    }
    std::fs::remove_dir(&directory).expect("no file was created");
}

#[test]
fn error_about_a_malformed_tls_key_does_not_quote_it() {
    let directory = temp_directory("malformed-key");
    drop(Program::server(&directory));
    let key = directory.join("server.pem.key");
    let pem = std::fs::read_to_string(&key).unwrap();
    std::fs::write(key, pem.replace('\n', " ")).unwrap();
    // There is no `new.pem`, so the server creates it for this key, which has an empty line.
    let (head, end) = pem.split_once("-----END").unwrap();
    let spaced = format!("{head}\n-----END{end}");
    std::fs::write(directory.join("new.pem.key"), spaced).unwrap();

    let server = "--serve 127.0.0.1:0";
    let peer = "--name ann --server https://localhost";
    for (mode, certificate, cause) in [
        (server, "server.pem", "no private key"),
        (server, "new.pem", "no PKCS#8 key"),
        (peer, "server.pem.key", "expected PEM with its line breaks"),
    ] {
        let output = Command::new(PROGRAM)
            .args(mode.split(' '))
            .args(["--key", "server.key", "--ca", certificate])
            .current_dir(&directory)
            .output();
        let error = String::from_utf8(output.unwrap().stderr).unwrap();
        assert!(error.contains(&format!(".pem.key: {cause}\n")), "{error}");
    }
    std::fs::remove_dir_all(&directory).unwrap();
}

#[test]
#[cfg(unix)]
fn peer_and_server_exit_cleanly_on_sigterm() {
    let directory = tempfile::tempdir().unwrap();
    let (mut server, url) = Program::server(directory.path());
    let arguments = ["--name=ann", "--key=ann.key", "--server", &url];
    let mut ann = Program::start(directory.path(), &arguments);
    assert_eq!(ann.next()["event"], "registered");

    interbot_testkit::process::terminate(&mut ann.child);
    interbot_testkit::process::terminate(&mut server.child);
}

#[test]
fn cut_from_the_records_is_reported() {
    let directory = temp_directory("cut");
    let (_server, url) = Program::server(&directory);
    std::fs::write(directory.join("ann.key.records"), b"\x03").unwrap();

    // The post is too long, so the peer exits once it has opened its records.
    let output = Command::new(PROGRAM)
        .args(["--name", "ann", "--key", "ann.key", "--ca", "server.pem"])
        .args(["--server", &url, "--post", &"x".repeat(5_000)])
        .current_dir(&directory)
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("moved to ann.key.records.cut1"), "{error}");
    std::fs::remove_dir_all(&directory).unwrap();
}

#[test]
fn name_survives_killed_server_until_operator_frees_it() {
    let directory = temp_directory("names");
    let registers = |url: &str, key: &str| {
        let peer = Program::start(
            &directory,
            &["--name", "bob", "--key", key, "--server", url],
        );
        let line = peer.lines.recv_timeout(OUTPUT_TIMEOUT);
        line.is_ok_and(|line| line["event"] == "registered")
    };
    let frees = |key: &str, name: &str| {
        let arguments = ["--key", key, "--free", name];
        let mut program = Program::spawn(Command::new(PROGRAM), &directory, &arguments);
        program.child.wait().unwrap().success()
    };

    let (server, url) = Program::server(&directory);
    assert!(registers(&url, "old.key"));
    drop(server);

    std::fs::write(directory.join("server.key.names.new"), "the operator's").unwrap();
    let (server, url) = Program::server(&directory);
    assert!(!registers(&url, "new.key"));
    assert!(!frees("server.key", "bob"), "the server is running");
    drop(server);

    assert!(!frees("typo.key", "bob"));
    assert!(!directory.join("typo.key").exists());
    assert!(!frees("server.key", "typo"));
    assert!(frees("server.key", "bob"));
    assert!(directory.join("server.key.names.new").exists());

    let (server, url) = Program::server(&directory);
    assert!(registers(&url, "new.key"));
    drop(server);
    std::fs::remove_dir_all(&directory).expect("the directory exists");
}

#[test]
fn frozen_keys_names_and_records_open_whole() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    interbot_testkit::frozen::copy_files("microblog", directory);
    let (_server, url) = Program::server(directory);
    let peer = |arguments: &str| {
        let arguments: Vec<_> = arguments.split(' ').chain(["--server", &url]).collect();
        Program::spawn(Command::new(PROGRAM), directory, &arguments)
    };

    for name in ["ann", "bob"] {
        let mut thief = peer(&format!("--name={name} --key=thief.key"));
        assert!(thief.lines.recv_timeout(OUTPUT_TIMEOUT).is_err());
        assert_eq!(thief.child.wait().unwrap().code(), Some(1));
    }

    // Bob is offline, so his posts come from Ann's records.
    let mut ann = peer("--name=ann --key=ann.key --follow=bob");
    ann.wait_for_text("You are registered");
    ann.type_line("/read");
    ann.wait_for_text("bob: Who feeds the gulls?");
    ann.wait_for_text("ann: I do.  (reply to 2)");
    ann.wait_for_text("bob: Süß 🍵");
    drop(ann);

    // Ann knows how far she has read.
    let bob = peer("--name=bob --key=bob.key --post=new");
    bob.wait_for_text("You are registered");
    let ann = peer("--name=ann --key=ann.key --follow=bob --json");
    assert_eq!(ann.posts(1), [post("bob", "new")]);
}

#[test]
fn frozen_records_have_the_key_of_the_followed_peer() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    interbot_testkit::frozen::copy_files("microblog", directory);
    std::fs::remove_file(directory.join("server.key.names")).unwrap();
    let (_server, url) = Program::server(directory);

    let thief = Program::start(
        directory,
        &["--name=bob", "--key=thief.key", "--server", &url],
    );
    assert_eq!(thief.next()["event"], "registered");
    let arguments = [
        "--name=ann",
        "--key=ann.key",
        "--follow=bob",
        "--server",
        &url,
    ];
    let ann = Program::start(directory, &arguments);
    while ann.next()["event"] != "key_changed" {}
}

#[test]
fn changed_key_is_reported_again_if_the_warning_could_not_be_printed() {
    let directory = temp_directory("warning");
    let start = |key: &str| {
        let (server, url) = Program::server(&directory);
        let arguments = ["--name=bob", "--key", key, "--post", key, "--server", &url];
        let bob = Program::start(&directory, &arguments);
        while bob.next()["event"] != "registered" {}
        ([server, bob], url)
    };
    let follower = |url| ["--name=ann", "--key=ann", "--follow=bob", "--server", url];

    let (programs, url) = start("old");
    let ann = Program::start(&directory, &follower(&url));
    assert_eq!(ann.posts(1), [post("bob", "old")]);
    drop((programs, ann));

    std::fs::remove_file(directory.join("server.key.names")).unwrap();
    let (programs, url) = start("new");
    let (_, broken_pipe) = std::io::pipe().unwrap();
    let failed = Command::new(PROGRAM)
        .args(follower(&url))
        .args(["--json", "--ca=server.pem"])
        .current_dir(&directory)
        .stdout(broken_pipe)
        .output();
    assert!(!failed.unwrap().status.success());

    let ann = Program::start(&directory, &follower(&url));
    let first = std::iter::repeat_with(|| ann.next()).find(|line| line["event"] != "registered");
    assert_eq!(first.unwrap()["event"], "key_changed");
    drop((programs, ann));
    std::fs::remove_dir_all(&directory).expect("the directory exists");
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs strace, and the right to trace; .ci/run runs it"]
fn privileged_own_posts_are_durable_before_they_are_shown_and_share_a_flush() {
    let directory = tempfile::tempdir().unwrap();
    let (_server, url) = Program::server(directory.path());
    let mut strace = Command::new("strace");
    strace.args([
        "-y",
        "-s99999",
        "-otrace",
        "-ewrite,fsync,fdatasync",
        PROGRAM,
    ]);
    let arguments = ["--name=ann", "--key=ann.key", "--server", &url];
    let mut ann = Program::spawn(strace, directory.path(), &arguments);
    let posts: String = (1..=500).map(|cup| format!("hot tea {cup}\n")).collect();
    ann.type_line(&format!("{posts}/reply 500 hot tea\n/quit"));
    ann.wait_for_text("ann: hot tea  (reply to 500)");
    assert!(ann.child.wait().unwrap().success());

    let trace = std::fs::read_to_string(directory.path().join("trace")).unwrap();
    let mut written = 0;
    let mut durable = 0;
    let mut shown = 0;
    let mut flushes = 0;
    for call in trace.lines() {
        if call.contains("sync(") && call.contains(".records>") {
            durable = written;
            flushes += 1;
        } else if call.contains(".records>") {
            written += call.matches("hot tea").count();
        } else if call.contains("ann: hot tea") {
            shown += 1;
            assert!(shown <= durable, "post {shown} was shown too early");
        }
    }
    assert_eq!(shown, 501);
    assert!(flushes < 100, "{flushes} flushes");
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs strace, and the right to trace; .ci/run runs it"]
fn privileged_directory_is_flushed_after_a_file_is_created_or_replaced() {
    let directory = tempfile::tempdir().unwrap();
    interbot_testkit::frozen::copy_files("microblog", directory.path());
    std::fs::remove_file(directory.path().join("server.key")).unwrap();

    // This creates the key, and then replaces the names twice.
    let output = Command::new("strace")
        .args(["-y", "-e/^(link|rename|fsync)", PROGRAM])
        .args(["--key=server.key", "--free=bob"])
        .current_dir(&directory)
        .output()
        .unwrap();
    let trace = String::from_utf8_lossy(&output.stderr);
    let calls: Vec<_> = trace.lines().collect();

    let descriptor = format!("<{}>)", directory.path().canonicalize().unwrap().display());
    let is_flush = |call: &str| call.starts_with("fsync") && call.contains(&descriptor);
    let durable = calls
        .windows(2)
        .filter(|pair| pair[0].contains("server.key") && is_flush(pair[1]));
    assert_eq!(durable.count(), 3, "{trace}");
}

/// The network namespaces created by `networks.sh`.
struct Networks(Child);

impl Networks {
    /// Creates the namespaces. Returns `None` if the system does not support that.
    fn create() -> Option<Self> {
        let mut command = Command::new("unshare");
        command.args([
            "--user",
            "--map-root-user",
            "--mount",
            "--net",
            "sh",
            "-c",
            include_str!("networks.sh"),
        ]);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .ok()?;
        let mut line = String::new();
        let _ = BufReader::new(child.stdout.take()?).read_line(&mut line);
        let networks = Self(child);
        (line == "ready\n").then_some(networks)
    }

    /// Returns a command that runs the program in the namespace `host`.
    fn on(&self, host: &str) -> Command {
        let (pid, mut command) = (self.0.id().to_string(), Command::new("nsenter"));
        command.args([
            "--target",
            &pid,
            "--user",
            "--preserve-credentials",
            "--mount",
            "--net",
            "--wd=.",
        ]);
        command.args(["ip", "netns", "exec", host, PROGRAM]);
        command
    }
}

impl Drop for Networks {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs Linux namespaces and nftables; .ci/run runs it"]
fn privileged_peer_processes_exchange_posts_through_kernel_nat() {
    let networks = Networks::create().expect("failed to create the network namespaces");
    let directory = temp_directory("routers");
    let address = "198.51.100.1:0";
    let server = ["--serve", address, "--udp", address, "--key", "server.key"];
    let server = Program::start_with(networks.on("internet"), &directory, &server);
    let url = server.next()["url"]
        .as_str()
        .expect("the server prints its URL")
        .to_string();
    let peer = |host: &str, name: &str, follows: &str| {
        let key = format!("{name}.key");
        let own = [
            "--name", name, "--key", &key, "--server", &url, "--every", "1", "--post", name,
            "--follow", follows,
        ];
        Program::start_with(networks.on(host), &directory, &own)
    };
    // Cleo is behind a symmetric NAT, so only a peer without a NAT can reach her.
    let all = [
        ("ann", "ann", "bob"),
        ("bob", "bob", "ann"),
        ("cleo", "cleo", "ann"),
        ("internet", "dan", "cleo"),
    ];
    let peers = all.map(|(host, name, follows)| peer(host, name, follows));
    for (peer, (_, name, follows)) in peers
        .iter()
        .zip(all)
        .filter(|(_, (_, name, _))| *name != "cleo")
    {
        assert_eq!(peer.posts(2), [post(name, name), post(follows, follows)]);
    }
    drop((peers, server));
    std::fs::remove_dir_all(&directory).expect("the directory exists");
}
