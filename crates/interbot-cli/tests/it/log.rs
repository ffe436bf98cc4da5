//! A bot whose log cannot be written.

use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use crate::support::{Process, TestBot, wait_until};

/// Checks that a bot which logs everything to `log` starts, admits a member and stops.
fn check_bot_works(log: OwnedFd) {
    let mut bot = TestBot::new();
    bot.start("create --name ann --listen 127.0.0.1:0");
    bot.stop();

    // This start warns of an option that is not saved.
    let mut command = bot.command("create --listen 127.0.0.1:0 --transports tcp");
    command.env("RUST_LOG", "trace");
    bot.process = Some(Process::spawn_with_output(&mut command, log));

    wait_until(|| bot.spawn("ready").wait() == Some(0));
    bot.admit("bob", "learner");
    bot.stop();
}

#[test]
fn bot_works_if_the_reader_of_its_log_has_gone() {
    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    check_bot_works(writer.into());
}

#[test]
fn bot_works_if_the_reader_of_its_log_is_stuck() {
    // Unlike a pipe, a socket can be filled without blocking.
    let (_reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(b"\n").is_ok() {}
    writer.set_nonblocking(false).unwrap();
    check_bot_works(writer.into());
}
