//! `backup` and `restore`. `tests/system/test_guide.py` restores bots in a community.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::TestBot;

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
    assert!(!bot.path("new").exists());

    let other = bot.run("-d other keygen");
    bot.fails("-d other restore bot.backup --replace", 2, other.trim());
    assert_eq!(bot.run("-d other id"), other);
    assert!(!bot.path("other/state").exists());
}
