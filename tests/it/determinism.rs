//! Tests that the same seed and inputs produce the same bytes in every run and process, and that
//! the sans-IO crates use no source of nondeterminism.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use interbot::crypto::RustCrypto;
use interbot::sim::{Attack, Fault, Network, Sim};

use crate::modules::{SANS_IO_SOURCES, source_files};

/// Returns the hash of all outputs of a simulation with faults, real cryptography and randomly
/// split reads.
fn transcript() -> String {
    let mut net = Network::new(77);
    net.set_crypto(RustCrypto);
    let bots = net.open_fixed("determinism", 6, |_| {});
    for index in 1..6 {
        net.dial(bots[index], bots[(index - 1) / 2]);
    }
    net.run_for(Duration::from_secs(3));
    for n in 0..40u8 {
        net.publish(bots[usize::from(n) % 6], &[n; 300]);
        net.run_for(Duration::from_millis(7));
    }
    net.partition(&[&bots[..2]]);
    net.run_for(Duration::from_secs(40));
    net.heal();
    net.crash(bots[3]);
    net.run_for(Duration::from_secs(10));
    net.restart(bots[3]);
    net.jump_clock(bots[4], 5_000);
    net.set_drift(bots[5], 40_000);
    net.run_for(Duration::from_secs(120));
    net.transcript()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// Returns the timelines of a community with a Byzantine founder, which admits a bot after a fault.
fn admission() -> String {
    Sim::run(46, async |sim| {
        sim.on_start(async |bot| {
            let _events = bot.events();
            bot.stopped().await
        });
        let [ann, bob, _, eve] = sim.community(["ann", "bob", "cat", "eve"]).await;
        let founding = sim.timeline();
        sim.corrupt(&eve, Attack::Replayer);
        sim.inject(&bob, Fault::Restart).await;
        sim.settle().await;
        sim.admit("dan", &ann).await;
        founding + &sim.timeline()
    })
}

/// Returns the combined output of the determinism test's simulations, which must be identical in
/// every process.
fn deterministic_output() -> String {
    format!("transcript {}\n{}", transcript(), admission())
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
        expected.contains("event member_added member=\"dan\""),
        "the applicant has joined"
    );
    assert_same(&expected, &deterministic_output());
    // Each process has its own hash seeds and address space layout.
    for _ in 0..2 {
        let child = Command::new(std::env::current_exe().expect("the test binary has a path"))
            .args([
                "--exact",
                "determinism::two_processes_produce_identical_output",
                "--nocapture",
            ])
            .env(CHILD, "1")
            .output()
            .expect("the child process starts");
        let out = String::from_utf8(child.stdout).expect("the text is UTF-8");
        assert_same(
            &expected,
            out.split(SEPARATOR)
                .nth(1)
                .expect("the child prints its output"),
        );
    }
}

/// Names that sans-IO code must not use: clocks, randomness, unordered collections, thread-locals
/// and terminal output.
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

/// The exceptions to the test that keeps the sans-IO code deterministic: for each file, the source
/// lines that may use `std` or a banned identifier.
const STD_ALLOWLIST: &[(&str, &[&str])] = &[
    // Only for the optional tokio host.
    ("crates/interbot-cluster/src/lib.rs", &["extern crate std;"]),
    // Converts a time that the host has read. No clock is read here.
    (
        "src/time.rs",
        &[
            "impl From<std::time::SystemTime> for UnixMillis {",
            "fn from(time: std::time::SystemTime) -> Self {",
            ".duration_since(std::time::UNIX_EPOCH)",
        ],
    ),
    // The recorder writes to a sink that the host provides.
    (
        "src/recording/mod.rs",
        &[
            "use std::io::{self, BufWriter, Write};",
            "use std::sync::{Mutex, MutexGuard, PoisonError};",
        ],
    ),
    ("src/recording/file.rs", &["use std::io;"]),
    // The key cache is behind a mutex. It never affects the result of a verification.
    (
        "src/crypto/key_cache.rs",
        &["use std::sync::{Mutex, MutexGuard, PoisonError};"],
    ),
    // Handles on any thread share state with the driver.
    ("src/client/driver.rs", &["use std::sync::OnceLock;"]),
    ("src/client/request.rs", &["use std::sync::OnceLock;"]),
    (
        "src/client/subscription.rs",
        &["use std::sync::{Mutex, MutexGuard, PoisonError};"],
    ),
    // Monitors and task spawners must be `Send`.
    ("src/sim/app/world.rs", &["use std::sync::mpsc;"]),
    ("src/sim/network.rs", &["use std::sync::mpsc;"]),
    ("src/sim/observation.rs", &["use std::sync::mpsc;"]),
    (
        "src/sim/conformance/auditor.rs",
        &["use std::sync::{Mutex, MutexGuard, PoisonError};"],
    ),
    (
        "src/sim/contract.rs",
        &["use std::sync::{Mutex, MutexGuard, PoisonError};"],
    ),
    // A failure names its test and the location of the panic, and an environment variable replays
    // it.
    (
        "src/sim/app/failure.rs",
        &[
            "if let Some(test) = std::thread::current().name().filter(|name| *name != \"main\") {",
            "let text = std::env::var(SEED_VARIABLE).ok()?;",
        ],
    ),
    (
        "src/sim/panics.rs",
        &[
            "use std::panic::{self, AssertUnwindSafe};",
            "use std::sync::Once;",
            "std::thread_local! {",
            "if is_captured != Ok(Some(())) || std::env::var_os(BACKTRACE_VARIABLE).is_some() {",
        ],
    ),
    (
        "src/sim/strategies.rs",
        &["if let Ok(text) = std::env::var(SCRIPT_VARIABLE) {"],
    ),
];

/// Returns `true` if the source `line` contains `name` as a whole identifier. An occurrence in
/// quotes, such as the name of a Cargo feature, does not count.
fn mentions(line: &str, name: &str) -> bool {
    let is_identifier_char = |c: char| c.is_alphanumeric() || c == '_' || c == '"';
    line.match_indices(name).any(|(index, _)| {
        let (before, after) = (
            line[..index].chars().next_back(),
            line[index + name.len()..].chars().next(),
        );
        !(before.is_some_and(is_identifier_char)
            || after.is_some_and(is_identifier_char) && name.ends_with(char::is_alphanumeric))
    })
}

/// Replaces the inline test module of a file with blank lines, which preserves the line numbers.
fn without_tests(text: &str) -> String {
    let Some((code, tests)) = text.split_once("#[cfg(test)]\nmod tests {\n") else {
        return text.into();
    };
    let (tests, rest) = tests
        .split_once("\n}\n")
        .expect("the test module is closed");
    format!("{code}{}{rest}", "\n".repeat(tests.lines().count() + 3))
}

/// Returns the lines of a source file that break the sans-IO rules by using `std` or a banned
/// identifier. Comments, tests and allowlisted lines are ignored.
fn violations(path: &str, text: &str) -> Vec<String> {
    let allowed = STD_ALLOWLIST
        .iter()
        .find(|(file, _)| *file == path)
        .map_or(&[][..], |(_, lines)| lines);
    let is_violation = |line: &str| {
        !allowed.contains(&line)
            && (mentions(line, "std") || BANNED.iter().any(|name| mentions(line, name)))
    };
    let code = without_tests(text);
    let lines = code
        .lines()
        .map(str::trim)
        .enumerate()
        .filter(|(_, line)| !line.starts_with("//"));
    lines
        .filter(|(_, line)| is_violation(line))
        .map(|(number, line)| format!("{path}:{}: {line}", number + 1))
        .collect()
}

#[test]
fn source_check_for_sans_io_rules_detects_planted_violations() {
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
    assert_eq!(violations("src/recording/mod.rs", allowed), [""; 0]);
    assert_eq!(
        violations("src/recording/replay.rs", allowed),
        [format!("src/recording/replay.rs:1: {allowed}")]
    );
    let more = "use std::io::{self, Read, Write};";
    assert_eq!(
        violations("src/recording/mod.rs", more),
        [format!("src/recording/mod.rs:1: {more}")],
        "the allowlist applies to lines, not to whole files"
    );
}

/// Returns `true` for files that are not part of a sans-IO library: programs, hosts, and code that
/// is compiled only for tests.
fn is_exempt(path: &str) -> bool {
    path.contains("/bin/")
        || path.starts_with("crates/interbot-cluster/src/host/")
        || path.contains("/tests/")
        || path.ends_with("/tests.rs")
        || path.ends_with("/vectors.rs")
}

#[test]
fn core_uses_no_clock_randomness_threads_or_files() {
    let root = Path::new(crate::ROOT);
    let mut found = Vec::new();
    let mut unused = Vec::from_iter(
        STD_ALLOWLIST
            .iter()
            .map(|(file, lines)| (*file, lines.to_vec())),
    );
    for directory in SANS_IO_SOURCES {
        let files = source_files(&root.join(directory));
        assert!(
            files.len() > 5,
            "{directory} has only {} files",
            files.len()
        );
        for file in files {
            let path = file
                .strip_prefix(root)
                .expect("the file is in the repository");
            let path = path.to_string_lossy().replace('\\', "/");
            if is_exempt(&path) {
                continue;
            }
            let text = std::fs::read_to_string(&file).expect("the file is readable");
            found.extend(violations(&path, &text));
            for (_, lines) in unused.iter_mut().filter(|(file, _)| *file == path) {
                lines.retain(|allowed| !text.lines().any(|line| line.trim() == *allowed));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
    assert!(
        unused.iter().all(|(_, lines)| lines.is_empty()),
        "stale allowlist entries: {unused:?}"
    );
}
