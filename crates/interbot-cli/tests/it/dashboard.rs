//! The web dashboard's server. `tests/system/dashboard` tests the page itself.

use std::net::TcpStream;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::support::{Process, TestBot, http, wait_until};

/// Starts the dashboard, and returns it with its address and token.
pub(crate) fn serve(bot: &TestBot, options: &str) -> (Process, String, String) {
    let mut process = bot.spawn(&format!("--json web --listen 127.0.0.1:0 {options}"));
    let url = process.first_json()["url"].take();
    let (address, token) = url.as_str().unwrap()["http://".len()..]
        .split_once("/#")
        .unwrap();
    (process, address.into(), token.into())
}

#[test]
fn nothing_is_revealed_or_changed_without_the_token() {
    let bot = TestBot::create("secret-name");
    let (_web, address, token) = serve(&bot, "");
    let (status, page) = http(&address, "GET /", "", "");
    assert!(
        status == 200 && page.contains("content-security-policy: default-src 'none'"),
        "{page}"
    );
    assert!(!page.contains("secret-name") && !page.contains(&token));

    let invite = json!({ "type": "invite", "role": "voter" }).to_string();
    for wrong in ["", &token[1..], &format!("{token}0")] {
        assert_eq!(http(&address, "GET /snapshot", wrong, "").0, 401);
        assert_eq!(http(&address, "POST /action", wrong, &invite).0, 401);
    }
    assert!(
        http(&address, "GET /snapshot", &token, "")
            .1
            .contains("secret-name")
    );
    assert!(
        http(&address, "POST /action", &token, &invite)
            .1
            .contains("ibot1")
    );
    for malformed in ["{", r#"{"type": "stop"}"#, &" ".repeat(5_000)] {
        assert_eq!(http(&address, "POST /action", &token, malformed).0, 400);
    }
}

#[test]
fn read_only_dashboard_browses_but_changes_nothing() {
    let bot = TestBot::create("ann");
    bot.run("increment karma rust 41");
    let (_web, address, token) = serve(&bot, "--read-only");
    let perform =
        |action: serde_json::Value| http(&address, "POST /action", &token, &action.to_string()).1;
    let rename = json!({ "type": "rename", "member": "ann", "name": "eve" });
    for action in [
        json!({ "type": "invite", "role": "voter" }),
        json!({ "type": "propose", "change": rename, "reason": "" }),
        json!({ "type": "increment", "namespace": "karma", "key": "rust", "amount": "1" }),
        json!({ "type": "delete", "namespace": "karma", "kind": "counter", "key": "rust" }),
    ] {
        assert!(perform(action).contains("read-only"));
    }
    let browse = json!({ "type": "browse", "namespace": "karma", "kind": "counter", "prefix": "" });
    assert!(perform(browse).contains(r#""text":"41""#));
}

#[test]
fn entry_for_the_chat_is_normalised_or_refused() {
    let bot = TestBot::create("ann");
    let (_web, address, token) = serve(&bot, "");
    let put = |namespace: &str, text: &str, is_json: bool| {
        json!({
            "type": "put", "namespace": namespace, "kind": "last_writer_wins",
            "key": "Tea", "text": text, "is_json": is_json, "seen": [],
        })
    };
    let fact = json!(interbot_chat::Fact::new("Tea", "hot", "ann")).to_string();
    let facts = json!({ "type": "browse", "namespace": "chat-facts", "kind": "last_writer_wins", "prefix": "" });
    let karma =
        |key| json!({ "type": "increment", "namespace": "chat-karma", "key": key, "amount": "2" });
    bot.run(r#"rpc chat.karma '{"key": "kim:", "amount": 7}'"#);

    for (action, expected) in [
        (put("notes", "hot", false), "Saved Tea."),
        (put("chat-facts", "hot", false), "not an exported factoid"),
        (put("chat-facts", &fact, true), "Saved Tea."),
        (put("chat-facts", &fact, true), "tea already has a value"),
        (facts, r#""keys":["tea"]"#),
        (put("chat-karma", "2", true), "only the kind counter"),
        (karma("Tea"), "tea is now 2."),
        (karma("kim:"), "kim: is now 9."),
        (karma("joe\t"), "joe is now 2."),
    ] {
        let (_, response) = http(&address, "POST /action", &token, &action.to_string());
        assert!(response.contains(expected), "{action}: {response}");
    }
}

#[test]
fn unauthenticated_connections_do_not_lock_the_owner_out() {
    use std::io::{BufRead, BufReader, Write};

    let bot = TestBot::create("ann");
    let (_web, address, token) = serve(&bot, "");
    let mut owner = BufReader::new(TcpStream::connect(&address).unwrap());
    let mut use_open_connection = || {
        write!(
            owner.get_mut(),
            "GET /missing HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {token}\r\n\r\n"
        )
        .unwrap();
        (&mut owner)
            .lines()
            .map_while(Result::ok)
            .any(|line| line == "not found")
    };
    assert!(use_open_connection());
    let connect = |_| {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.write_all(b"GET /snapshot HTTP/1.1\r\n").unwrap();
        stream
    };
    let _slow: Vec<_> = (0..300).map(connect).collect();
    assert_eq!(http(&address, "GET /snapshot", &token, "").0, 200);
    assert!(use_open_connection());
}

#[test]
fn dashboard_reconnects_after_a_restart() {
    let mut bot = TestBot::create("ann");
    let (_web, address, token) = serve(&bot, "");
    let is_current = || {
        http(&address, "GET /snapshot", &token, "")
            .1
            .contains(r#""problem":null"#)
    };
    bot.stop();
    wait_until(|| !is_current());
    bot.start("run");
    wait_until(is_current);
}

#[test]
fn dashboard_reports_a_frozen_bot_until_it_continues() {
    let bot = TestBot::create("ann");
    let (_web, address, token) = serve(&bot, "");
    let snapshot = || http(&address, "GET /snapshot", &token, "").1;
    let pid = Pid::from_child(&bot.process.as_ref().unwrap().child);

    kill_process(pid, Signal::STOP).unwrap();
    bot.fails("web --listen 127.0.0.1:0", 6, "has not responded");
    wait_until(|| snapshot().contains("Out of date: the bot has not responded"));
    kill_process(pid, Signal::CONT).unwrap();
    wait_until(|| snapshot().contains(r#""problem":null"#));
}
