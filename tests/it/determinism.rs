//! The same seed and inputs give the same bytes: twice, in two processes, and with nothing in the
//! core that could differ.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use interbot::crypto::RustCrypto;
use interbot::protocol::ledger::Vote;
use interbot::sim::Network;
use interbot::trace::{TraceEvent, Tracer};
use interbot::{CommunityId, Config};
use sha2::{Digest, Sha256};

use crate::membership::{Town, rules};

/// A busy run with faults, real crypto, and pieces cut at random; all that the bots put out,
/// hashed.
fn transcript() -> String {
    let mut net = Network::new(77);
    net.set_crypto(RustCrypto);
    let bots = net.add_members("determinism", 6);
    for index in 1..6 {
        net.dial(bots[index], bots[(index - 1) / 2]);
    }
    net.run_for(Duration::from_secs(3));
    for n in 0..40u8 {
        net.publish(bots[usize::from(n) % 6], &[n; 300])
            .expect("nothing is busy");
        net.run_for(Duration::from_millis(7));
    }
    net.partition(&[&bots[..2]]);
    net.run_for(Duration::from_secs(40));
    net.heal();
    net.crash(bots[3]);
    net.run_for(Duration::from_secs(10));
    net.restart(bots[3]);
    net.dial(bots[3], bots[1]);
    net.jump_clock(bots[4], 5_000);
    net.set_drift(bots[5], 40_000);
    net.run_for(Duration::from_secs(120));
    net.transcript()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// The traces of a small run with posts, a fault, a restart and a link that stays down, as lines of
/// JSON.
fn traces() -> String {
    let mut net = Network::new(78);
    let config = Config::new(
        CommunityId::from_name("traces"),
        (0..4).map(|index| Network::identity_of(index).id()),
        Network::START_TIME,
    );
    let (to, events) = mpsc::channel::<TraceEvent>();
    let bots = [0; 4].map(|_| {
        let (mut config, to) = (config.clone(), to.clone());
        config
            .monitors
            .push(Arc::new(Tracer::new(move |event| drop(to.send(event)))));
        net.add_bot(config)
    });
    for index in 1..4 {
        net.dial(bots[index], bots[0]);
    }
    net.run_for(Duration::from_secs(3));
    for n in 0..8u8 {
        net.publish(bots[usize::from(n) % 4], &[n; 300])
            .expect("nothing is busy");
        net.run_for(Duration::from_millis(7));
    }
    net.partition(&[&bots[..2]]);
    net.run_for(Duration::from_secs(60));
    net.crash(bots[3]);
    net.heal();
    net.restart(bots[3]);
    net.dial(bots[3], bots[1]);
    net.run_for(Duration::from_secs(60));
    let mut lines = String::new();
    events
        .try_iter()
        .for_each(|event| event.to_json_line(&mut lines));
    lines
}

/// Three founders and a fourth bot that they admit: what is on their disks, and all that happened
/// to them, as their recorders wrote it down.
fn admission() -> String {
    let recordings = recorded::Recordings::default();
    let all = recordings.clone();
    let mut network =
        Town::found_configured(rules(), 3, Box::new(move |_, config| all.record(config)));
    network.everybody_says(Vote::Yes);
    let line = network.invite(1);
    let applicant = network.invited(&line);
    assert!(network.run_until(400, |network| {
        (0..4).all(|index| network.is_member(index, applicant))
    }));
    let mut lines = String::new();
    for (index, bot) in network.bots.iter().enumerate() {
        for (key, value) in &bot.disk {
            lines += &format!(
                "bot {index}, {}: {:x?}\n",
                String::from_utf8_lossy(key),
                Sha256::digest(value)
            );
        }
        lines += &format!("bot {index} {:?}\n", bot.events);
    }
    drop(network);
    recordings.describe(&mut lines);
    lines
}

mod recorded {
    use std::io::{self, Write};
    use std::sync::{Arc, Mutex};

    use interbot::Config;
    use interbot::recording::Recorder;
    use sha2::{Digest, Sha256};

    #[derive(Clone, Default)]
    struct MemoryFile(Arc<Mutex<Vec<u8>>>);

    impl Write for MemoryFile {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("no panic").write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// What the bots were told and what they answered, whole.
    #[derive(Clone, Default)]
    pub(crate) struct Recordings(Arc<Mutex<Vec<MemoryFile>>>);

    impl Recordings {
        pub(crate) fn record(&self, config: &mut Config) {
            let file = MemoryFile::default();
            config.monitors.push(Arc::new(Recorder::new(file.clone())));
            self.0.lock().expect("no panic").push(file);
        }

        pub(crate) fn describe(&self, lines: &mut String) {
            for file in &*self.0.lock().expect("no panic") {
                let bytes = file.0.lock().expect("no panic");
                *lines += &format!(
                    "recording of {} bytes: {:x?}\n",
                    bytes.len(),
                    Sha256::digest(&**bytes)
                );
            }
        }
    }
}

/// All that must be the same.
fn deterministic_output() -> String {
    format!("transcript {}\n{}{}", transcript(), admission(), traces())
}

fn assert_same(expected: &str, actual: &str) {
    for (index, (expected, actual)) in expected.lines().zip(actual.lines()).enumerate() {
        assert_eq!(expected, actual, "line {}", index + 1);
    }
    assert_eq!(expected.len(), actual.len());
}

#[test]
fn two_processes_produce_identical_output() {
    const CHILD: &str = "INTERBOT_TEST_CHILD";
    const SEPARATOR: &str = "===\n";
    if std::env::var_os(CHILD).is_some() {
        print!("{SEPARATOR}{}{SEPARATOR}", deterministic_output());
        return;
    }
    let expected = deterministic_output();
    assert!(
        expected.contains("bot 3, ledger/self: "),
        "the newcomer has a ledger"
    );
    assert!(
        expected.lines().count() > 300,
        "{} lines",
        expected.lines().count()
    );
    assert_same(&expected, &deterministic_output());
    // Each process draws hash seeds and addresses of its own.
    for _ in 0..2 {
        let child = Command::new(std::env::current_exe().expect("this test"))
            .args([
                "--exact",
                "determinism::two_processes_give_the_same_bytes_and_traces",
                "--nocapture",
            ])
            .env(CHILD, "1")
            .output()
            .expect("it runs again");
        let out = String::from_utf8(child.stdout).expect("a text");
        assert_same(
            &expected,
            out.split(SEPARATOR).nth(1).expect("what it said"),
        );
    }
}

fn sources(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).expect("a folder").flatten() {
        let path = entry.path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// What nothing may reach for.
const BANNED: [&str; 14] = [
    "SystemTime",
    "UNIX_EPOCH",
    "HashMap",
    "HashSet",
    "hashbrown",
    "RandomState",
    "getrandom",
    "libc",
    "thread_local",
    "print!",
    "println!",
    "eprint!",
    "eprintln!",
    "dbg!",
];

/// The lines that may name the standard library. The core has none: it is `no_std`, and its tests
/// do not count.
const STD_ALLOWLIST: [(&str, &[&str]); 8] = [
    // What a host's clock showed is converted, and no clock is read.
    (
        "src/time.rs",
        &[
            "impl From<std::time::SystemTime> for UnixMillis {",
            "fn from(time: std::time::SystemTime) -> Self {",
            "let since = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();",
        ],
    ),
    // The recorder writes to where the host says.
    (
        "src/tape/mod.rs",
        &[
            "use std::io::{self, BufWriter, Write};",
            "use std::sync::{Mutex, MutexGuard, PoisonError};",
        ],
    ),
    ("src/tape/file.rs", &["use std::io;"]),
    // Where events go is the host's.
    (
        "src/trace/tracer.rs",
        &["use std::sync::{Mutex, MutexGuard, PoisonError};"],
    ),
    ("src/sim/replay.rs", &["use std::sync::mpsc;"]),
    // The key cache is behind a mutex. It never affects the result of a verification.
    (
        "src/crypto/key_cache.rs",
        &["use std::sync::{Mutex, MutexGuard, PoisonError};"],
    ),
    // A run that panics is a failure of its checks.
    (
        "src/sim/runner.rs",
        &["use std::panic::{AssertUnwindSafe, catch_unwind};"],
    ),
    // What the recorder writes to, in a simulated network.
    (
        "src/sim/recordings.rs",
        &[
            "use std::io::{self, Write};",
            "use std::sync::{Mutex, PoisonError};",
        ],
    ),
];

/// Whether a name stands in a line by itself; in quotes it is a feature's.
fn mentions(line: &str, name: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_' || c == '"';
    line.match_indices(name).any(|(index, _)| {
        let (before, after) = (
            line[..index].chars().next_back(),
            line[index + name.len()..].chars().next(),
        );
        !(before.is_some_and(is_part)
            || after.is_some_and(is_part) && name.ends_with(char::is_alphanumeric))
    })
}

/// The code without its test module; what follows that stays, at its place.
fn without_tests(text: &str) -> String {
    let Some((code, tests)) = text.split_once("#[cfg(test)]\nmod tests {\n") else {
        return text.into();
    };
    let (tests, rest) = tests.split_once("\n}\n").expect("the module ends");
    format!("{code}{}{rest}", "\n".repeat(tests.lines().count() + 3))
}

/// Lines of code that use something banned: comments and test modules do not count.
fn violations(path: &str, text: &str) -> Vec<String> {
    let allowed = STD_ALLOWLIST
        .iter()
        .find(|(file, _)| *file == path)
        .map_or(&[][..], |(_, lines)| lines);
    let is_wrong = |line: &str| {
        !allowed.contains(&line)
            && (mentions(line, "std") || BANNED.iter().any(|word| mentions(line, word)))
    };
    let code = without_tests(text);
    let lines = code
        .lines()
        .map(str::trim)
        .enumerate()
        .filter(|(_, line)| !line.starts_with("//"));
    lines
        .filter(|(_, line)| is_wrong(line))
        .map(|(number, line)| format!("{path}:{}: {line}", number + 1))
        .collect()
}

#[test]
fn sans_io_check_detects_planted_violations() {
    for line in [
        "use std::{env, fs, thread, time};",
        "use std::time::Instant;",
        "use std as s;",
        "use ::std::process;",
        "extern crate std;",
        "pub use std::*;",
        "let at = std :: time::Instant::now();",
        "let born = UNIX_EPOCH;",
        "use alloc::{vec::Vec}; use std::fs;",
        "map: HashMap<u8, u8>,",
        "print!(\"?\");",
        "println!();",
        "eprint!(\"?\");",
        "eprintln!(\"?\");",
        "dbg!(x);",
        "thread_local! {",
    ] {
        assert_eq!(
            violations("src/x.rs", &format!("fn f() {{\n    {line}\n}}\n")),
            [format!("src/x.rs:2: {line}")]
        );
        let after = format!("#[cfg(test)]\nmod tests {{\n    use std::fs;\n}}\n{line}\n");
        assert_eq!(
            violations("src/x.rs", &after),
            [format!("src/x.rs:5: {line}")],
            "after the tests"
        );
    }
    for line in [
        "// use std::fs;",
        "//! HashMap",
        "#![cfg_attr(not(feature = \"std\"), no_std)]",
        "use core::time::Duration;",
        "let stdout = 1;",
        "my_print!(1);",
    ] {
        assert_eq!(violations("src/x.rs", line), [""; 0]);
    }
    let allowed = "use std::io::{self, BufWriter, Write};";
    assert_eq!(violations("src/tape/mod.rs", allowed), [""; 0]);
    assert_eq!(
        violations("src/tape/shade.rs", allowed),
        [format!("src/tape/shade.rs:1: {allowed}")]
    );
    let more = "use std::io::{self, Read, Write};";
    assert_eq!(
        violations("src/tape/mod.rs", more),
        [format!("src/tape/mod.rs:1: {more}")],
        "a line is allowed, not a file"
    );
}

/// Files that are no core: the ready host, the program on it, and what is only compiled for tests.
fn is_test_only(path: &str) -> bool {
    path.starts_with("src/host/")
        || path.starts_with("src/bin/")
        || path.ends_with("/tests.rs")
        || path.contains("/tests/")
        || ["src/vectors.rs", "src/protocol/link/vectors.rs"].contains(&path)
}

#[test]
fn core_uses_no_clock_randomness_threads_or_files() {
    let root = Path::new(crate::ROOT);
    let mut files = Vec::new();
    sources(&root.join("src"), &mut files);
    assert!(files.len() > 40, "{} files", files.len());
    let (mut wrong, mut unused) = (
        Vec::new(),
        STD_ALLOWLIST.map(|(file, lines)| (file, lines.to_vec())),
    );
    for file in files {
        let path = file
            .strip_prefix(root)
            .expect("below it")
            .to_str()
            .expect("a text")
            .replace('\\', "/");
        if is_test_only(&path) {
            continue;
        }
        let text = std::fs::read_to_string(&file).expect("a source");
        wrong.extend(violations(&path, &text));
        for (_, lines) in unused.iter_mut().filter(|(file, _)| *file == path) {
            lines.retain(|line| !text.lines().any(|expected| expected.trim() == *line));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(
        unused.iter().all(|(_, lines)| lines.is_empty()),
        "allowed and not there: {unused:?}"
    );
}
