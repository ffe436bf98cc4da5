//! The subcommands for data, messages, links and voting.

use std::fs;

use serde_json::json;

use crate::support::{Process, TestBot, wait_until};

#[test]
fn put_get_and_delete_keep_types_and_history() {
    let bot = TestBot::create("ann");
    let mut watch = bot.subscribe("watch facts t -n 2");
    bot.run("put facts answer 42");
    assert_eq!(bot.json("get facts answer")["value"], "42");
    bot.run("put facts answer --parse -42");
    assert_eq!(bot.json("get facts answer")["value"], -42);
    bot.run("put facts tea 'hot\nand sweet' --ttl 1h");
    assert_eq!(bot.run("get facts tea"), "hot\nand sweet\n");
    assert!(bot.json("get facts tea")["expires_at"].is_u64());
    assert_eq!(bot.json("list facts t").as_array().unwrap().len(), 1);

    bot.run("delete facts tea");
    bot.fails("get facts tea", 4, "`tea` has no value in `facts`");
    bot.fails("delete facts tea", 4, "has no value");
    assert!(bot.run("history facts tea").contains("(deleted)"));
    assert_eq!(watch.wait(), Some(0));
    assert!(
        watch.stdout().contains("tea = hot\\nand sweet\n"),
        "{}",
        watch.stdout()
    );
}

#[test]
fn reads_find_the_kind_of_a_namespace() {
    let ann = TestBot::create("ann");
    ann.run("increment karma rust 5");
    ann.run("put --kind per-author moods today calm");
    let bob = ann.admit("bob", "learner");
    assert_eq!(bob.run("increment karma rust -2"), "3\n");
    assert_eq!(bob.run("get karma rust"), "3\n");
    assert_eq!(bob.run("list karma"), "KEY   TOTAL\nrust  3\n");
    assert_eq!(bob.run("get moods today --author ann"), "calm\n");
    assert_eq!(
        bob.run("list"),
        "NAMESPACE  KIND\nmoods      per-author\nkarma      counter\n"
    );
}

#[test]
fn writes_to_the_namespaces_of_the_chat_use_its_keys() {
    let bot = TestBot::create("ann");
    bot.fails("increment chat-karma '#Tea  @Alice' 5", 0, "`#tea  alice`");
    assert_eq!(bot.run("get chat-karma '#tea  alice'"), "5\n");
    bot.run(r#"put chat-facts Tea --parse '{"key": "Tea", "text": "hot"}'"#);
    assert_eq!(bot.json("get chat-facts tea")["value"]["text"], "hot");
    bot.run("put chat-bans troll spam --kind per-author");
    assert_eq!(bot.json("list chat-bans")[0]["value"]["mask"], "troll");
}

#[test]
fn logs_sets_and_rankings_have_subcommands() {
    let bot = TestBot::create("ann");
    let id = bot.run("log append quotes 'milk first'");
    bot.run("log append quotes 'tea first' --scope '#tea'");
    assert_eq!(bot.run(&format!("log get quotes {id}")), "milk first\n");
    assert_eq!(bot.json("log random quotes")["id"], id.trim());
    assert!(
        bot.run("log list quotes --scope '#tea'")
            .ends_with("tea first\n")
    );
    bot.run(&format!("log remove quotes {id}"));
    bot.fails(&format!("log remove quotes {id}"), 4, "is not in `quotes`");
    assert_eq!(bot.run("log len quotes"), "0\n");

    bot.run("set add ignored eve");
    bot.run("set add ignored dan");
    assert_eq!(bot.run("set list ignored"), "dan\neve\n");
    bot.run("set remove ignored dan");
    bot.run("set contains ignored eve");
    bot.fails("set contains ignored dan", 4, "is not in `ignored`");
    assert_eq!(bot.run("set len ignored"), "1\n");

    bot.run("increment karma rust 5");
    bot.run("increment karma go 2");
    assert_eq!(bot.run("top karma -n 1"), "KEY   TOTAL\nrust  5\n");
    assert_eq!(bot.json("top karma --lowest")[0]["key"], "go");
    assert_eq!(bot.run("len karma"), "2\n");
}

#[test]
fn text_from_other_members_cannot_control_the_terminal() {
    let bot = TestBot::create("ann");
    bot.run("put facts 'a\u{202e}b' '\u{1b}[2J\u{9b}2J'");
    for line in [
        "list facts",
        "--json list facts",
        "history facts a\u{202e}b",
        r#"rpc scan {"namespace":"facts"}"#,
    ] {
        let output = bot.run(line);
        assert!(
            output.contains("2J") && !output.contains(['\u{1b}', '\u{9b}', '\u{202e}']),
            "{output:?}"
        );
    }
}

#[test]
fn posts_messages_and_calls_reach_another_bot() {
    let ann = TestBot::create("ann");
    let bob = ann.admit("bob", "learner");
    let mut posts = bob.subscribe("subscribe news.* -n 1");
    ann.run("publish weather ignored");
    ann.run("publish news.rust released");
    assert_eq!(posts.wait(), Some(0));
    assert!(
        posts.stdout().ends_with(" on news.rust: released\n"),
        "{}",
        posts.stdout()
    );

    for text in ["first", "second"] {
        ann.run(&format!("send bob {text}"));
        assert_eq!(bob.json("inbox --acknowledge -n 1")["body"], text);
    }

    ann.fails("call weather", 4, "weather");
    let _replies = bob.subscribe("reply weather rain");
    wait_until(|| ann.run("members").contains("weather"));
    assert_eq!(ann.run("call weather Rome --on bob"), "rain\n");
    assert_eq!(ann.json("call weather --all")["result"], "rain");
    ann.fails(
        "call dance --all",
        4,
        "no other member has registered `dance`",
    );
}

#[test]
fn closed_pipe_ends_a_stream_but_hides_no_failure() {
    let ann = TestBot::create("ann");
    let bob = ann.admit("bob", "learner");
    bob.run("send ann hello");
    ann.write("rows.json", r#"{"": "no key"}"#);
    ann.run("keygen --data-dir stopped");
    for (line, status) in [
        ("inbox --acknowledge", 0),
        ("members", 0),
        ("doctor --data-dir stopped", 1),
        ("import facts rows.json --no-wait", 2),
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut process = Process::spawn_with_output(&mut ann.command(line), writer.into());
        assert_eq!(process.wait(), Some(status), "{line}");
    }
    // Nobody has read the message, so it was not acknowledged.
    assert_eq!(ann.json("inbox -n 1")["body"], "hello");
}

#[test]
fn subscriber_exits_with_3_when_the_bot_stops() {
    let mut bot = TestBot::create("ann");
    let mut events = bot.subscribe("events");
    bot.stop();
    assert_eq!(events.wait(), Some(3));
}

#[test]
fn invitation_with_only_private_addresses_comes_with_a_warning_that_shows_them() {
    let hub = TestBot::create("hub");
    hub.run("ready --timeout 90s");
    let mut invite = hub.spawn("invite");
    assert_eq!(invite.wait(), Some(0));
    let expected = format!("{} is not reachable from the internet", hub.address());
    assert!(invite.stderr().contains(&expected), "{}", invite.stderr());
}

#[test]
fn invitation_to_rejoin_says_that_it_admits_no_new_member() {
    let hub = TestBot::create("hub");
    hub.run("ready --timeout 90s");
    let mut invite = hub.spawn("invite --role rejoin");
    assert_eq!(invite.wait(), Some(0));
    let notes = invite.stderr();
    assert!(notes.contains("It admits no new member"), "{notes}");
    assert!(!notes.contains("It admits one bot"), "{notes}");
}

#[test]
fn bot_that_only_dials_can_be_given_a_new_address() {
    let (mut hub, mut leaf) = (TestBot::create("hub"), TestBot::new());
    leaf.start(&format!(
        "join --no-listen {}",
        hub.run("invite --role learner")
    ));
    leaf.run("ready --timeout 90s");
    hub.stop();
    hub.start("run");
    leaf.fails("connect hub gopher://hub:70", 2, "gopher://hub:70");
    leaf.run(&format!("connect hub {}", hub.address()));
    let peers = leaf.run("peers");
    assert!(
        peers.contains("open") && peers.contains("tcp direct") && peers.contains(&hub.address()),
        "{peers}"
    );
}

#[test]
fn mistakes_are_explained_with_their_exit_status() {
    let ann = TestBot::create("ann");
    let _twin = ann.admit("twin", "learner");
    ann.run("rename --member twin ann");
    wait_until(|| !ann.run("members").contains("twin"));
    for (line, status, expected) in [
        ("send ann hello", 2, "ann"),
        ("send bot1 hello", 4, "bot1"),
        ("send '' hello", 4, "no member has"),
        ("send nobody hello", 4, "nobody"),
        ("put Facts tea hot", 2, "namespace"),
        ("put facts tea --parse hot", 2, "omit --parse"),
        ("put --kind counter karma rust 1", 2, "`interbot increment "),
        ("put chat-facts tea hot", 2, "`interbot import-facts "),
        ("put chat-karma troll 0", 2, "only the kind counter"),
        ("increment chat-karma 'Dr.  Mug'", 2, "write one space"),
        ("put chat-bans troll spam", 2, "only the kind per-author"),
        ("put chat-nicks libera ann", 2, "only the chat commands"),
        ("increment chat-facts tea", 2, "only the kind map"),
        ("set add chat-facts tea", 2, "neither a log nor a set"),
        ("log append chat-karma tea", 2, "neither a log nor a set"),
        (
            &format!("put facts tea {}", "x".repeat(70_000)),
            2,
            "65,024",
        ),
        ("vote 12 maybe", 2, "possible values: yes, no"),
        ("vote 12 yes", 4, "12"),
        ("explain 12", 4, "12"),
        (
            "propose remove ann --cutoff soon",
            2,
            "expected `all`, `now`, `none` or a duration",
        ),
        (
            "propose admit missing.pem",
            2,
            "neither a file nor a bot id",
        ),
        ("propose amend threshold=50", 2, "51"),
        ("leave", 2, "hint: add --yes"),
        ("leave --yes", 1, "no voter would remain"),
        ("follow ibot1x", 2, "ibotcp1"),
        ("rpc frobnicate", 2, "unknown method"),
        ("rpc get {", 2, "not JSON"),
    ] {
        assert_eq!(ann.fails(line, status, expected), "");
    }
}

#[test]
fn proof_of_amendment_verifies_unless_modified() {
    let ann = TestBot::create("ann");
    let bob = ann.admit("bob", "voter");
    let number = ann.json("propose amend voting-period=3d --reason faster")["proposal"].take();
    wait_until(|| bob.run("proposals").contains("voting-period"));
    assert!(
        bob.run(&format!("vote {number} YES"))
            .contains("voting-period")
    );
    wait_until(|| ann.json(&format!("explain {number}"))["outcome"] == "passed");
    assert!(ann.run("rules").contains("3d"));

    ann.fails(
        &format!("explain {number} --proof bot/key"),
        1,
        "cannot create bot/key",
    );
    let explanation = ann.run(&format!("explain {number} --proof proof"));
    let verify = explanation.rsplit_once("interbot ").unwrap().1;
    let verified = ann.json(verify);
    assert_eq!(
        [&verified["outcome"], &verified["reason"]],
        [&json!("passed"), &json!("faster")]
    );

    ann.fails(
        &format!("verify proof --community {}", "0".repeat(64)),
        2,
        "another community",
    );
    ann.fails(
        "verify proof --community c0ffee",
        2,
        "64 hexadecimal digits",
    );
    ann.write(
        "proof",
        fs::read(ann.path("proof")).unwrap().split_last().unwrap().1,
    );
    ann.fails(verify, 2, "not a valid proof");
}

#[test]
fn message_without_a_link_and_parent_that_is_no_member_cause_warnings() {
    let mut ann = TestBot::create("ann");
    ann.admit("bob", "learner").stop();
    ann.stop();
    let stranger = TestBot::new().run("keygen");
    let process = ann.spawn(&format!("run --parent {}", stranger.trim()));
    wait_until(|| process.stderr().contains("is not a member"));
    wait_until(|| ann.try_run("status").is_some());
    ann.fails("send bob hello", 0, "no other member is connected");
    ann.fails("--json send bob hello", 0, r#"{"warning":"no other member"#);
    ann.fails("history karma rust --kind counter", 2, "no history");
}

#[test]
#[cfg(target_os = "linux")]
fn interrupted_command_is_cancelled_or_says_that_it_is_too_late() {
    use rustix::process::{Pid, Signal, kill_process};

    use crate::support::{PROGRAM, isolated};

    let signal = |process: &Process, signal| {
        kill_process(Pid::from_child(&process.child), signal).unwrap();
    };

    let ann = TestBot::create("ann");
    let bob = ann.admit("bob", "learner");
    bob.run("put facts tea hot");
    // The only voter keeps its link, but confirms and commits nothing.
    signal(ann.process.as_ref().unwrap(), Signal::STOP);

    for (line, is_pending, outcome) in [
        ("leave --yes", false, "has not left"),
        ("leave --yes --force", true, "has submitted its departure"),
    ] {
        // The tests may run as a background job, which ignores the signal.
        let mut command = Process::spawn(
            isolated("env", &bob.path(""))
                .args(["--default-signal=INT", PROGRAM, "-d", "bot"])
                .args(line.split(' ')),
        );
        let leaving = || bob.json("status")["leaving"].take();
        wait_until(|| leaving()["is_pending"] == is_pending);
        signal(&command, Signal::INT);

        // The signal ends the process, so it has no exit status.
        assert_eq!(command.wait(), None);
        assert!(command.stderr().contains(outcome), "{}", command.stderr());
        assert_eq!(leaving().is_null(), !is_pending);
    }
}
