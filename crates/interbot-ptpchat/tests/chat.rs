//! End-to-end tests with real chat client processes: the three-user example from the README, and
//! clients behind NATs.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use interbot_testkit::process::capture_stderr;
use serde_json::Value;

/// How long the test waits for a client process to print an event. It is generous, to allow for a
/// loaded computer.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

/// A running client, which is killed on drop.
struct Terminal {
    child: Child,
    input: ChildStdin,
    lines: Receiver<Value>,
    address: String,
}

impl Terminal {
    fn open(name: &str, key: &Path, extra: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_interbot-ptpchat"));
        command
            .args(["--name", name, "--join", "tea", "--json", "--key"])
            .arg(key)
            .args(extra);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("failed to start the client");
        capture_stderr(&mut child);
        let (input, output) = (
            child.stdin.take().expect("stdin is piped"),
            child.stdout.take().expect("stdout is piped"),
        );
        let (to, lines) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let _ = to.send(serde_json::from_str(&line).expect("each line is JSON"));
            }
        });
        let mut terminal = Self {
            child,
            input,
            lines,
            address: String::new(),
        };
        terminal.address = terminal.next("listening")["address"]
            .as_str()
            .expect("`address` is a string")
            .into();
        terminal
    }

    fn next(&self, event: &str) -> Value {
        loop {
            let line = self
                .lines
                .recv_timeout(EVENT_TIMEOUT)
                .unwrap_or_else(|_| panic!("timed out waiting for the `{event}` event"));
            if line["event"] == event {
                return line;
            }
        }
    }

    fn wait_for_members(&self, count: usize) {
        while self.next("channel")["members"]
            .as_array()
            .expect("`members` is an array")
            .len()
            != count
        {}
    }

    fn type_line(&mut self, line: &str) {
        writeln!(self.input, "{line}").expect("failed to write to the client");
    }

    fn expect_message(&self, name: &str, text: &str) {
        let message = self.next("message");
        assert_eq!(
            (&message["name"], &message["text"]),
            (&name.into(), &text.into())
        );
    }
}

impl Drop for Terminal {
    /// Kills the chat client process abruptly, so that it cannot announce that it is leaving the
    /// channel.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs an end-to-end test in which three chat client processes exchange messages, and one of them
/// is killed and restarted. `kind` holds extra command-line arguments for the clients.
fn chat(transport: &str, kind: &[&str]) {
    let dir = tempfile::tempdir().expect("failed to create the temporary directory");
    let open = |name: &str, listen: &str, dial: &[&str]| {
        let network = ["--transport", transport, "--listen", listen];
        Terminal::open(
            name,
            &dir.path().join(name),
            &[&network, kind, dial].concat(),
        )
    };
    let mut ann = open("ann", "127.0.0.1:0", &[]);
    let dial = ["--dial", &ann.address.clone()];
    let mut bob = open("bob", "127.0.0.1:0", &dial);
    let mut cleo = open("cleo", "127.0.0.1:0", &dial);
    for terminal in [&ann, &bob, &cleo] {
        terminal.wait_for_members(3);
    }
    ann.type_line("who is there?");
    for terminal in [&bob, &cleo] {
        terminal.expect_message("ann", "who is there?");
    }
    bob.type_line("Böb 🍵");
    for terminal in [&ann, &cleo] {
        terminal.expect_message("bob", "Böb 🍵");
    }

    let address = bob.address.clone();
    drop(bob);
    cleo.type_line("where is bob?");
    ann.expect_message("cleo", "where is bob?");
    let mut bob = open("bob", &address, &dial);
    bob.wait_for_members(3);
    bob.type_line("here again");
    for terminal in [&ann, &cleo] {
        terminal.expect_message("bob", "here again");
    }
}

#[test]
fn three_processes_chat_and_killed_member_rejoins() {
    std::thread::scope(|scope| {
        for transport in ["udp", "tcp"] {
            for kind in [&[][..], &["--closed"]] {
                scope.spawn(move || chat(transport, kind));
            }
        }
    });
}

#[test]
fn commands_list_join_attach_save_leave_and_quit() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let mut ann = Terminal::open("ann", &path("ann"), &["--listen", "127.0.0.1:0"]);
    let by_name = ann.address.replace("127.0.0.1", "localhost");
    let mut bob = Terminal::open(
        "bob",
        &path("bob"),
        &["--listen", "127.0.0.1:0", "--dial", &by_name],
    );
    bob.wait_for_members(2);
    ann.type_line("/join milk");
    ann.type_line("/channels");
    assert_eq!(ann.next("channels")["channels"][0]["channel"], "milk");
    bob.type_line("/join milk");
    while ann.next("channel")["members"].as_array().unwrap().len() < 2 {}

    std::fs::write(path("large"), [0; 32_769]).unwrap();
    ann.type_line(&format!("/attach {}", path("large").display()));
    assert!(
        ann.next("refused")["why"]
            .as_str()
            .unwrap()
            .ends_with("larger than 32768 bytes")
    );
    std::fs::write(path("cup.png"), [7; 32_768]).unwrap();
    ann.type_line(&format!("/attach {}", path("cup.png").display()));
    let message = bob.next("message");
    let file = &message["attachments"][0];
    assert_eq!(
        [&message["channel"], &file["name"], &file["type"]],
        ["milk", "cup.png", "image/png"]
    );
    for event in ["saved", "refused"] {
        bob.type_line(&format!("/save 1 {}", path("copy").display()));
        bob.next(event);
    }
    assert_eq!(std::fs::read(path("copy")).unwrap(), [7; 32_768]);

    ann.type_line("/leave");
    ann.type_line("//back in tea");
    bob.expect_message("ann", "/back in tea");
    ann.type_line("/quit");
    // One of her attachments was refused.
    assert_eq!(ann.child.wait().unwrap().code(), Some(1));
    assert_eq!(bob.next("channel")["members"].as_array().unwrap().len(), 1);
}

#[test]
fn quit_waits_for_messages_and_fails_if_one_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let open = |name: &str, extra: &[&str]| {
        let args = [&["--listen", "127.0.0.1:0", "--closed"], extra].concat();
        Terminal::open(name, &dir.path().join(name), &args)
    };
    let ann = open("ann", &[]);
    let dial = ["--dial", &ann.address.clone()];
    let mut bob = open("bob", &dial);
    bob.wait_for_members(2);

    // In a closed channel, the job learns of Ann and Bob one by one.
    for (name, channel_events) in [("early", 0), ("late", 2)] {
        let mut job = open(name, &dial);
        for _ in 0..channel_events {
            job.next("channel");
        }
        job.type_line("hello\n/quit");
        job.next("held");
        assert_eq!(job.child.wait().unwrap().code(), Some(0));
        ann.expect_message(name, "hello");
        bob.expect_message(name, "hello");
    }

    // Ann is dead but still a member, so she acknowledges nothing.
    drop(ann);
    bob.type_line("hello\n/quit");
    for script in ["hello", "hello\n/leave", "/leave\nhello", "/attach missing"] {
        let mut job = open("job", &[]);
        job.type_line(&format!("{script}\n/quit"));
        job.next("refused");
        assert_eq!(job.child.wait().unwrap().code(), Some(1), "{script}");
    }
    bob.next("undelivered");
    assert_eq!(bob.child.wait().unwrap().code(), Some(1));
}

#[test]
#[cfg(unix)]
fn key_on_standard_input_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    std::fs::write(&path, "").unwrap();
    for key in ["-", "/dev/stdin", "key"] {
        let output = Command::new(env!("CARGO_BIN_EXE_interbot-ptpchat"))
            .args(["--name", "ann", "--dial", "nowhere", "--key", key])
            .current_dir(&dir)
            .stdin(std::fs::File::open(&path).unwrap())
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains("are sent as messages"), "{error}");
    }
}

#[test]
fn frozen_key_yields_the_same_id() {
    let dir = tempfile::tempdir().unwrap();
    interbot_testkit::frozen::copy_files("ptpchat", dir.path());
    let ann = Terminal::open(
        "ann",
        &dir.path().join("ann.key"),
        &["--listen", "127.0.0.1:0"],
    );
    assert_eq!(
        ann.next("channel")["members"][0],
        "9bb9c38b-07cd-4624-b2fd-d47e8cfffb05"
    );
}

#[test]
fn admit_takes_an_id_and_opens_one_channel() {
    let dir = tempfile::tempdir().unwrap();
    let open = |name: &str, extra: &[&str]| {
        let args = [&["--listen", "127.0.0.1:0", "--closed"], extra].concat();
        Terminal::open(name, &dir.path().join(name), &args)
    };
    let mut ann = open("ann", &["--ask"]);
    ann.type_line("/join the lobby");
    let mut eve = open("eve", &["--dial", &ann.address]);
    let request = ann.next("asks");
    let id = request["node_id"].as_str().unwrap();
    ann.type_line(&format!("/admit {id}"));
    assert_eq!(
        ann.next("refused")["why"],
        format!("{id} is not waiting to join the lobby")
    );

    eve.type_line("/join the lobby");
    ann.next("asks");
    ann.type_line("/admit eve");
    ann.next("refused");

    ann.type_line(&format!("/admit {id} the lobby"));
    assert_eq!(ann.next("admitted")["channel"], "the lobby");
    ann.type_line("/channels");
    let channels = &ann.next("channels")["channels"];
    assert_eq!([&channels[0]["members"], &channels[1]["members"]], [1, 2]);
}

#[test]
#[cfg(unix)]
fn client_starts_after_a_kill_while_it_created_its_key() {
    let dir = tempfile::tempdir().unwrap();
    // The limit on file sizes kills the process at its first write.
    let killed = Command::new("sh")
        .args(["-c", r#"ulimit -c 0; ulimit -f 0; exec "$0" "$@""#])
        .arg(env!("CARGO_BIN_EXE_interbot-ptpchat"))
        .args(["--name", "ann", "--key", "key"])
        .current_dir(&dir)
        .output();
    assert!(!killed.unwrap().status.success());

    Terminal::open("ann", &dir.path().join("key"), &["--listen", "127.0.0.1:0"]);
}

#[test]
#[cfg(unix)]
fn client_leaves_its_channel_on_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let ann = Terminal::open("ann", &dir.path().join("ann"), &["--listen", "127.0.0.1:0"]);
    let network = ["--listen", "127.0.0.1:0", "--dial", &ann.address];
    let mut bob = Terminal::open("bob", &dir.path().join("bob"), &network);
    ann.wait_for_members(2);

    interbot_testkit::process::terminate(&mut bob.child);
    ann.wait_for_members(1);
}

#[test]
#[cfg(unix)]
fn sigterm_ends_a_client_whose_output_nobody_reads() {
    let dir = tempfile::tempdir().unwrap();
    let mut child = Command::new(env!("CARGO_BIN_EXE_interbot-ptpchat"))
        .args(["--name", "ann", "--key", "key", "--listen", "127.0.0.1:0"])
        .current_dir(&dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let input = child.stdin.as_mut().unwrap();
    input.write_all(&b"/help\n".repeat(2_000)).unwrap();
    let mut output = BufReader::new(child.stdout.take().unwrap());
    output.read_line(&mut String::new()).unwrap();
    std::thread::sleep(Duration::from_secs(3));

    let pid = child.id().to_string();
    assert!(
        Command::new("sh")
            .args(["-c", "kill $0", &pid])
            .status()
            .unwrap()
            .success()
    );
    let (exited, exit) = channel();
    std::thread::spawn(move || exited.send(child.wait().unwrap()));
    assert!(exit.recv_timeout(EVENT_TIMEOUT).is_ok());
}

#[test]
fn dialled_address_that_does_not_respond_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let ann = Terminal::open(
        "ann",
        &dir.path().join("key"),
        &["--listen", "127.0.0.1:0", "--dial", &address],
    );
    assert_eq!(ann.next("unreachable")["address"], address);
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs Linux namespaces and nftables; .ci/run runs it"]
fn privileged_hole_punching_works_through_linux_nats() {
    for transport in ["udp", "tcp"] {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nat");
        let run = Command::new("bash")
            .args([script, env!("CARGO_BIN_EXE_interbot-ptpchat"), transport])
            .output()
            .expect("failed to run bash");
        let stdout = String::from_utf8_lossy(&run.stdout);
        print!("{stdout}");
        assert!(
            run.status.success(),
            "{}",
            String::from_utf8_lossy(&run.stderr)
        );
    }
}
