//! Helpers for tests that run a program.

use std::io::{BufRead, BufReader};
use std::process::Child;

/// Passes the piped standard error of `child` to the test harness, which shows it only if the test
/// fails.
pub fn capture_stderr(child: &mut Child) {
    let errors = child.stderr.take().expect("stderr is piped");
    std::thread::spawn(move || {
        for line in BufReader::new(errors).lines().map_while(Result::ok) {
            eprintln!("{line}");
        }
    });
}

/// Sends SIGTERM to `child`, and asserts that it exits with success.
#[cfg(unix)]
pub fn terminate(child: &mut Child) {
    use rustix::process::{Pid, Signal, kill_process};
    kill_process(Pid::from_child(child), Signal::TERM).expect("the program runs");
    let status = child.wait().expect("the program exits");
    assert!(status.success(), "{status}");
}
