//! `backup` and `restore`. `tests/system/test_guide.py` restores bots in a community.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{TestBot, isolated, stdout, wait_until};

/// Returns a running bot, whose `bot.backup` has the value `old` and lacks the value `new`.
fn backed_up() -> TestBot {
    let bot = TestBot::create("ann");
    bot.run("put facts tea old");
    bot.run("backup bot.backup");
    bot.run("put facts tea new");
    bot
}

#[test]
fn backup_is_private_overwrites_nothing_and_leaves_nothing_behind() {
    let mut bot = backed_up();
    let original = fs::read(bot.path("bot.backup")).unwrap();
    bot.fails("backup bot.backup", 2, "already exists");
    bot.fails("backup missing/bot.backup", 4, "cannot write");
    assert_eq!(fs::read(bot.path("bot.backup")).unwrap(), original);
    for entry in fs::read_dir(bot.path("bot")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(!name.contains("backup"), "{name}");
    }
    bot.stop();
    bot.run("backup stopped.backup");
    for file in ["bot.backup", "stopped.backup"] {
        let mode = bot.path(file).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    fs::remove_dir_all(bot.path("bot")).unwrap();
    bot.fails("backup none.backup", 2, "holds no bot");
    bot.run("restore stopped.backup");
    bot.start("run");
    assert_eq!(bot.run("get facts tea"), "new\n");
}

#[test]
fn backup_method_writes_a_named_file_relative_to_the_data_directory() {
    let mut bot = backed_up();
    let request = r#"rpc backup {"file":"named.backup"}"#;
    assert_eq!(bot.json(request), "named.backup");
    bot.fails(request, 2, "already exists");
    bot.stop();
    bot.run("restore bot/named.backup --replace");
    bot.start("run");
    assert_eq!(bot.run("get facts tea"), "new\n");
}

#[test]
fn backup_warns_while_the_bot_is_paused() {
    let mut bot = backed_up();
    bot.stop();
    bot.run("restore bot.backup --replace");
    bot.start("run");
    let warns = |line| {
        let mut backup = bot.spawn(line);
        assert_eq!(backup.wait(), Some(0));
        backup.stderr().contains("paused")
    };
    assert!(warns("backup first.backup"));
    bot.run("resume");
    assert!(!warns("backup second.backup"));
}

#[test]
fn backup_warns_only_of_a_configuration_file_that_it_lacks() {
    let bot = TestBot::create("ann");
    fs::copy(bot.path("bot/config.toml"), bot.path("config.toml")).unwrap();
    symlink("bot", bot.path("link")).unwrap();
    let warns = |config| {
        let mut backup = bot.spawn(&format!("--config {config} backup bot.backup"));
        assert_eq!(backup.wait(), Some(0), "{}", backup.stderr());
        fs::remove_file(bot.path("bot.backup")).unwrap();
        backup.stderr().contains("is not in the backup")
    };
    assert!(warns("config.toml"));
    assert!(!warns("bot/config.toml"));
    assert!(!warns("link/config.toml"));

    fs::rename(bot.path("bot/config.toml"), bot.path("bot/other.toml")).unwrap();
    assert!(warns("bot/other.toml"));
}

#[test]
fn restored_sole_member_imports_only_after_resume() {
    let mut bot = backed_up();
    bot.run("export facts facts.jsonl");
    bot.stop();
    bot.run("restore bot.backup --replace");
    bot.start("run");
    let import = "import copy facts.jsonl --timeout 0s";
    assert_eq!(bot.try_run(import), None);
    bot.run("resume");
    bot.run(import);
}

#[test]
#[cfg_attr(
    not(target_os = "linux"),
    ignore = "`cp` may keep the times of creation"
)]
fn copied_sole_member_waits_for_resume_but_reads_writes_and_wins_claims() {
    let mut bot = backed_up();
    bot.stop();
    fs::rename(bot.path("bot"), bot.path("original")).unwrap();
    stdout(isolated("cp", &bot.path("")).args(["-a", "original", "bot"]));
    bot.start("run");
    bot.fails("invite", 6, "restored, copied or partly lost");

    bot.run("ready");
    assert_eq!(bot.run("get facts tea"), "new\n");
    bot.run("put facts tea newer");
    let claim = bot.json(r#"rpc claim {"group":"chat","key":"line","lease_ms":1000}"#);
    assert_eq!(claim["is_won"], true);

    bot.run("resume");
    bot.stop();
    bot.start("run");
    bot.run("invite");
}

#[test]
fn restore_over_a_bot_is_refused_and_replacing_keeps_its_state() {
    let mut bot = backed_up();
    bot.fails("restore bot.backup", 1, "in use by a running bot");
    bot.fails("restore bot.backup --replace", 1, "in use by a running bot");
    bot.stop();
    bot.fails("restore bot.backup", 1, "add --replace");
    bot.start("run");
    assert_eq!(bot.run("get facts tea"), "new\n");

    bot.stop();
    let previous = bot.json("restore bot.backup --replace")["previous_state"].take();
    bot.start("run");
    assert_eq!(bot.run("get facts tea"), "old\n");
    bot.stop();
    fs::remove_dir_all(bot.path("bot/state")).unwrap();
    fs::rename(bot.path(previous.as_str().unwrap()), bot.path("bot/state")).unwrap();
    bot.start("run");
    assert_eq!(bot.run("get facts tea"), "new\n");
}

#[test]
fn truncated_or_foreign_backup_changes_nothing() {
    let bot = backed_up();
    let bytes = fs::read(bot.path("bot.backup")).unwrap();
    bot.write("short.backup", &bytes[..bytes.len() - 1]);
    bot.fails("-d new restore short.backup", 2, "truncated or damaged");
    bot.fails("-d new restore bot/key", 2, "is not a backup");
    bot.fails("-d new restore missing", 4, "cannot read missing");
    stdout(isolated("mkfifo", &bot.path("")).arg("pipe"));
    bot.fails("-d new restore pipe", 2, "is not a regular file");
    assert!(!bot.path("new").exists());

    let other = bot.run("-d other keygen");
    bot.fails("-d other restore bot.backup --replace", 2, other.trim());
    assert_eq!(bot.run("-d other id"), other);
    assert!(!bot.path("other/state").exists());
}

/// Returns the names in the bot's working directory and in its data directory.
fn names(bot: &TestBot) -> BTreeSet<OsString> {
    let entries = ["", "bot"].map(|dir| fs::read_dir(bot.path(dir)).unwrap());
    entries
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().file_name())
        .collect()
}

/// Returns a running bot with 6 MB of data, which exceeds its cache.
fn filled() -> TestBot {
    let bot = TestBot::create("ann");
    for number in 0..100 {
        bot.run(&format!(
            "put facts {number} {}",
            format!("tea{number:03}").repeat(10_000)
        ));
    }
    bot
}

#[test]
fn backup_of_a_damaged_bot_fails_and_repairs_nothing() {
    use std::os::unix::fs::FileExt;

    let mut bot = filled();
    let (path, before) = (bot.path("bot/state/items.v4.redb"), names(&bot));
    let file = fs::File::options().write(true).open(&path).unwrap();
    for (page, bytes) in (0..).zip(fs::read(&path).unwrap().chunks(4096)) {
        if bytes[100..].starts_with(b"tea0") || bytes[101..].starts_with(b"tea0") {
            file.write_all_at(b"sea", page * 4096 + 100).unwrap();
        }
    }
    bot.fails("backup bot.backup", 1, "is damaged");
    bot.run("put facts coffee hot");
    bot.stop();
    let bytes = fs::read(&path).unwrap();
    bot.fails("backup bot.backup", 1, "is damaged");
    bot.fails("run", 1, "interbot restore FILE --replace");
    assert!(fs::read(&path).unwrap() == bytes);
    assert_eq!(names(&bot), before);
}

/// Starts a backup, and sends `signal` to it or to the bot as soon as that process has opened a
/// file without a name.
#[cfg(target_os = "linux")]
fn interrupt_backup(bot: &TestBot, is_bot_hit: bool, is_bot_watched: bool, signal: Signal) {
    let mut client = bot.spawn("backup bot.backup");
    let [hit, watched] = [is_bot_hit, is_bot_watched].map(|is_bot| match is_bot {
        true => bot.process.as_ref().unwrap().child.id(),
        false => client.child.id(),
    });
    let is_writing = || {
        let files = fs::read_dir(format!("/proc/{watched}/fd"))
            .into_iter()
            .flatten()
            .flatten();
        files
            .filter_map(|file| file.path().read_link().ok())
            .any(|path| {
                path.file_name()
                    .is_some_and(|name| name.as_encoded_bytes()[0] == b'#')
            })
    };
    while !is_writing() && client.child.try_wait().unwrap().is_none() {}
    if client.child.try_wait().unwrap().is_none() {
        kill_process(Pid::from_raw(hit.try_into().unwrap()).unwrap(), signal).unwrap();
    }
    client.wait();
    // The signal may have come too late.
    if bot.path("bot.backup").exists() {
        interbot_host::Backup::open(bot.path("bot.backup")).unwrap();
        fs::remove_file(bot.path("bot.backup")).unwrap();
    }
}

#[test]
#[cfg(target_os = "linux")]
fn interrupted_backup_leaves_no_file() {
    let mut bot = filled();
    let before = names(&bot);
    for is_bot_watched in [true, false] {
        for signal in [Signal::TERM, Signal::KILL] {
            interrupt_backup(&bot, false, is_bot_watched, signal);
            // This write waits for the bot's part of the backup.
            bot.run("put facts tea hot");
            wait_until(|| names(&bot) == before);
        }
    }
    interrupt_backup(&bot, true, true, Signal::KILL);
    bot.process = None;
    // This remains if the bot is killed before its client has opened the file.
    bot.write("bot/temporary-backup-0123456789abcdef", "a backup");
    interrupt_backup(&bot, false, false, Signal::KILL);
    assert_eq!(names(&bot), before);
}

#[test]
fn backup_to_a_full_disk_leaves_no_file() {
    let mut bot = TestBot::create("ann");
    bot.run(&format!("put facts tea {}", "x".repeat(60_000)));
    let before = names(&bot);
    for is_running in [true, false] {
        // A limit on the file size fails writes like a full disk, and needs no privileges.
        let mut command = crate::support::isolated("sh", &bot.path(""));
        let script = "trap '' XFSZ; ulimit -f 20; exec \"$0\" -d bot backup bot.backup";
        let output = command
            .args(["-c", script, crate::support::PROGRAM])
            .output()
            .unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(stderr.contains("cannot write bot.backup"), "{stderr}");
        assert_eq!(names(&bot), before);
        if is_running {
            bot.stop();
        }
    }
}

#[test]
fn backup_has_the_value_that_another_member_has_just_pushed() {
    let mut ann = TestBot::create("ann");
    let mut bob = ann.admit("bob", "learner");
    ann.run("put facts tea hot");
    wait_until(|| bob.try_run("get facts tea").is_some());
    bob.run("backup bot.backup");
    ann.stop();
    bob.stop();
    bob.run("restore bot.backup --replace");
    bob.start("run");
    assert_eq!(bob.run("get facts tea"), "hot\n");
}
