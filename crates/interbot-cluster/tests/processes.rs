//! End-to-end tests with real processes, started as the README describes.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use interbot_testkit::process::capture_stderr;
use serde_json::{Value, json};

const PROGRAM: &str = env!("CARGO_BIN_EXE_interbot-cluster");
/// Generous, to allow for a loaded computer.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A running relay or node, which is killed with SIGKILL on drop.
struct Process {
    args: Vec<String>,
    child: Child,
    events: Receiver<Value>,
    /// The first event, `listening`.
    started: Value,
}

impl Process {
    fn start(dir: &Path, args: &[&str]) -> Self {
        let dir = dir.to_str().expect("the path is UTF-8");
        let args = [args, &["--json", "--data-dir", dir, "--listen"]].concat();
        Self::spawn(args.into_iter().map(String::from).collect(), "127.0.0.1:0")
    }

    fn node(dir: &Path, name: &str, relay: &Self, options: &[&str]) -> Self {
        let args = [
            "node",
            "--name",
            name,
            "--relay",
            text(&relay.started["relay"]),
        ];
        Self::start(&dir.join(name), &[&args, options].concat())
    }

    fn spawn(args: Vec<String>, address: &str) -> Self {
        let mut command = Command::new(PROGRAM);
        command
            .args(&args)
            .arg(address)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("the program starts");
        capture_stderr(&mut child);
        let lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        let (sender, events) = channel();
        std::thread::spawn(move || {
            let parse = |line: String| serde_json::from_str(&line).expect("each line is JSON");
            lines
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(parse(line)))
        });
        let mut process = Self {
            args,
            child,
            events,
            started: Value::Null,
        };
        process.started = process.wait("listening");
        process
    }

    fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    fn restart(&mut self) {
        self.kill();
        *self = Self::spawn(self.args.clone(), text(&self.started["address"]));
    }

    fn type_line(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().expect("stdin is piped"), "{line}").expect("it runs");
    }

    /// Skips events until one of this kind is printed.
    #[track_caller]
    fn wait(&self, kind: &str) -> Value {
        let mut skipped = Vec::new();
        while let Ok(event) = self.events.recv_timeout(TIMEOUT) {
            if event["event"] == kind {
                return event;
            }
            skipped.push(event);
        }
        panic!("no event `{kind}` from {:?} after {skipped:?}", self.args);
    }

    #[track_caller]
    fn ask(&mut self, line: &str, kind: &str) -> Value {
        self.type_line(line);
        self.wait(kind)
    }

    /// Lists the cluster's members until `condition` holds.
    #[track_caller]
    fn members_when(&mut self, condition: impl Fn(&Value) -> bool) -> Value {
        let start = Instant::now();
        loop {
            let members = self.ask("/members", "members");
            if condition(&members) {
                return members;
            }
            assert!(start.elapsed() < TIMEOUT, "{members}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Sends a message, and repeats it while the node has no controller.
    fn deliver(&mut self, name: &str, to: &Self, message: &str) {
        let start = Instant::now();
        while start.elapsed() < TIMEOUT {
            self.type_line(&format!("/msg {name} {message}"));
            while let Ok(event) = to.events.recv_timeout(Duration::from_secs(6)) {
                if event["text"] == message && event["id"] == self.started["id"] {
                    return;
                }
            }
        }
        panic!(
            "{message:?} was not delivered: {:?}",
            self.events.try_iter().collect::<Vec<_>>()
        );
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("the field is a string")
}

fn size(members: &Value) -> usize {
    members["members"].as_array().map_or(0, Vec::len)
}

fn controller(members: &Value) -> &Value {
    let mut list = members["members"].as_array().into_iter().flatten();
    &list
        .find(|member| member["role"] == "controller")
        .expect("there is a controller")["id"]
}

#[test]
#[cfg(unix)]
fn relay_exits_cleanly_on_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let mut relay = Process::start(dir.path(), &["relay"]);
    interbot_testkit::process::terminate(&mut relay.child);
}

/// Runs with the default lease of 30 s.
#[test]
#[ignore = "slow; run by .ci/long"]
fn nine_nodes_survive_the_death_of_their_controller_and_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut relay = Process::start(&dir.path().join("relay"), &["relay"]);
    let (mut nodes, mut handles) = (Vec::new(), Vec::new());
    for number in 1..=9 {
        let node = Process::node(dir.path(), &format!("node{number}"), &relay, &[]);
        handles.push(node.wait("joined")["handle"].clone());
        if number == 1 {
            // Let the new controller link to the relay.
            std::thread::sleep(Duration::from_secs(2));
        }
        nodes.push(node);
    }
    for node in &mut nodes {
        node.members_when(|members| size(members) == 9);
    }
    let [first, .., ann, ben] = &mut nodes[..] else {
        unreachable!()
    };

    ann.type_line(&format!("/add {}", text(&handles[8])));
    let confirmed = ben.ask(&format!("/add {}", text(&handles[7])), "key_confirmed");
    assert_eq!(
        (&confirmed["id"], &confirmed["members"]),
        (&ann.started["id"], &json!(9))
    );
    let code = ben.wait("friend_added")["safety_code"].clone();
    assert_eq!(ann.wait("friend_added")["safety_code"], code);
    // Both write at once, and neither repeats its text.
    ann.type_line("/msg node9 hello");
    ben.type_line("/msg node8 hello yourself");
    assert_eq!(ben.wait("message")["text"], "hello");
    assert_eq!(ann.wait("message")["text"], "hello yourself");

    assert_eq!(
        controller(&ann.ask("/members", "members")),
        &first.started["id"]
    );
    first.kill();
    let after = ann.members_when(|members| controller(members) != &first.started["id"]);
    assert!(after["term"].as_u64() > Some(1));

    for node in nodes.iter_mut().chain([&mut relay]) {
        node.kill();
    }
    relay.restart();
    for node in &mut nodes {
        node.restart();
    }
    let [first, .., ann, ben] = &mut nodes[..] else {
        unreachable!()
    };
    let restored = ann.ask("/members", "members");
    assert_eq!(restored["cluster"], after["cluster"]);
    assert!(restored["term"].as_u64() >= after["term"].as_u64());
    assert_eq!(
        ann.ask("/friends", "friends")["friends"][0]["handle"],
        handles[8]
    );
    ben.deliver("node8", ann, "still there?");
    first.members_when(|members| members["term"].as_u64() >= after["term"].as_u64());
}

#[test]
fn friends_in_different_clusters_connect_after_a_friend_request() {
    let dir = tempfile::tempdir().unwrap();
    let relay = Process::start(&dir.path().join("relay"), &["relay"]);
    // Connections that never start a handshake must not block the relay.
    let address = text(&relay.started["address"]);
    let _idle: Vec<_> = (0..300)
        .map(|_| TcpStream::connect(address).unwrap())
        .collect();
    let [mut ann, mut ben] =
        ["ann", "ben"].map(|name| Process::node(dir.path(), name, &relay, &["--max-members", "1"]));
    let joined = ben.wait("joined");
    assert_ne!(ann.wait("joined")["cluster"], joined["cluster"]);

    // A cluster of one cannot confirm a key.
    let error = ann.ask(&format!("/add {}", text(&joined["handle"])), "error");
    assert!(text(&error["message"]).contains("1 of 1"), "{error}");

    ann.ask(
        &format!("/add {} ben", text(&ben.started["id"])),
        "friend_added",
    );
    ann.type_line("/msg ben sent before the answer");
    let request = ben.wait("friend_request");
    let message = ben.ask(&format!("/add {} ann", text(&request["id"])), "message");
    assert_eq!(message["text"], "sent before the answer");

    let too_long = format!("/msg ben {}", "x".repeat(5_000));
    for line in [
        "hello",
        "/add",
        "/add ben#",
        "/msg cleo hi",
        "/msg ben",
        "/remove",
        &too_long,
    ] {
        ann.ask(line, "error");
    }
    // A node that quits first waits for its message, and one that cannot deliver it says so.
    ben.type_line("/msg ann goodbye\n/quit");
    assert_eq!(ann.wait("message")["text"], "goodbye");
    ann.wait("disconnected");
    let error = ann.ask("/msg ben too late\n/quit", "error");
    assert!(text(&error["message"]).ends_with(": too late"), "{error}");
    assert_eq!(ben.child.wait().unwrap().code(), Some(0));
    assert_eq!(ann.child.wait().unwrap().code(), Some(1));
    ann.restart();
    ben.restart();
    ann.deliver("ben", &ben, "back again");

    ann.ask("/remove ben", "friend_removed");
    ben.wait("disconnected");
    ann.restart();
    assert_eq!(ann.ask("/friends", "friends")["friends"], json!([]));
}

#[test]
fn wrong_relay_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut relay = Process::start(&dir.path().join("relay"), &["relay", "--network", "other"]);
    let error = Process::node(dir.path(), "ann", &relay, &[]).wait("error");
    assert!(text(&error["message"]).contains("network name"), "{error}");
    relay.kill();
    let error = Process::node(dir.path(), "ann", &relay, &[]).wait("error");
    assert!(
        text(&error["message"]).contains("cannot reach the relay"),
        "{error}"
    );

    let args = [
        "node",
        "--name",
        "ann",
        "--relay",
        "127.0.0.1:7800",
        "--data-dir",
    ];
    let output = Command::new(PROGRAM)
        .args(args)
        .arg(dir.path().join("new"))
        .output()
        .unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        message.starts_with("error: --relay") && message.contains("\nhint: "),
        "{message}"
    );
    assert!(!output.status.success() && !dir.path().join("new").exists());
}
