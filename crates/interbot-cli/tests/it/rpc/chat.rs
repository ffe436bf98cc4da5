//! The `chat.*` methods, and the import of factoids.

use serde_json::{Value, json};

use super::{Connection, failure};
use crate::support::{TestBot, wait_until};

/// A connection with a chat session, whose events can arrive between responses.
struct Session {
    connection: Connection,
    events: Vec<Value>,
}

impl Session {
    fn open(bot: &TestBot) -> Self {
        let mut session = Self {
            connection: Connection::open(bot),
            events: Vec::new(),
        };
        let limits = json!({ "ban_threshold": 1, "line_interval_ms": 0 });
        let config = json!({ "network": "Test", "nick": "teabot", "hostmask": "teabot!bot@bots.example", "limits": limits });
        session
            .connection
            .call(0, "chat.open", json!({ "config": config }));
        session.event("opened");
        session
    }

    /// Reads a message, and returns it unless it is an event.
    fn read(&mut self) -> Option<Value> {
        let mut message = self.connection.read();
        assert!(!message.is_null(), "the connection is closed");
        if message.get("id").is_some() {
            return Some(message);
        }
        self.events.push(message["params"]["event"].take());
        None
    }

    fn exchange(&mut self, method: &str, params: Value) -> Value {
        self.connection.send(1, method, params);
        loop {
            if let Some(response) = self.read() {
                return response;
            }
        }
    }

    #[track_caller]
    fn call(&mut self, method: &str, params: Value) -> Value {
        let mut response = self.exchange(method, params);
        assert!(response.get("result").is_some(), "{response}");
        response["result"].take()
    }

    /// Removes and returns the first event of a type.
    fn event(&mut self, kind: &str) -> Value {
        loop {
            if let Some(index) = self.events.iter().position(|event| event["type"] == kind) {
                return self.events.remove(index);
            }
            assert_eq!(self.read(), None);
        }
    }

    /// Sends a private message as an owner, and returns the first line of the answer.
    fn ask(&mut self, text: &str) -> Value {
        let message = json!({ "nick": "ann", "role": "owner", "text": text });
        assert_eq!(
            self.call(
                "chat.message",
                json!({ "network": "test", "message": message })
            ),
            true
        );
        self.event("say")["text"].take()
    }

    fn wait_for_notice(&mut self, expected: &str) {
        while !self.event("notify_owners")["text"]
            .as_str()
            .unwrap()
            .contains(expected)
        {}
    }
}

#[test]
fn chat_commands_and_methods_share_facts_karma_and_bans() {
    let bot = TestBot::create("teabot");
    let mut session = Session::open(&bot);
    session.call(
        "chat.learn",
        json!({ "key": "Straße", "text": "a road", "by": "bob" }),
    );
    assert_eq!(session.ask("what STRASSE"), "Straße = a road");
    session.ask("Rust++");
    assert_eq!(
        session.call("chat.karma", json!({ "key": "RUST", "amount": 2 })),
        3
    );

    let channel = json!({ "name": "#tea", "apply_bans": true });
    session.call(
        "chat.update_channel",
        json!({ "network": "test", "channel": channel }),
    );
    session.call(
        "chat.ban",
        json!({ "network": "test", "ban": { "mask": "$a:Troll", "reason": "spam" } }),
    );
    let bans = json!([{ "mask": "$a:Troll", "reason": "spam", "expires_at": null }]);
    assert_eq!(
        session.event("ban"),
        json!({ "type": "ban", "channel": "#tea", "bans": bans })
    );
    session.ask("ban remove $a:troll");
    assert_eq!(session.event("unban")["masks"], json!(["$a:Troll"]));
}

#[test]
fn chat_claim_is_answered_once_and_ends_with_its_session() {
    let bot = TestBot::create("teabot");
    let mut session = Session::open(&bot);
    let question = |id| json!({ "network": "test", "message": { "channel": "#tea", "nick": "bob", "text": "why?", "id": id } });
    let claim = session.call("chat.claim", question("$1"));
    session.call("chat.reply", json!({ "claim": claim, "text": "because" }));
    let line = json!({ "type": "say", "target": "#tea", "private": false, "text": "\u{200b}because", "action": false, "addressee": "\u{200b}bob", "in_reply_to": "$1", "receipt": null });
    assert_eq!(session.event("say"), line);
    assert_eq!(session.call("chat.claim", question("$1")), Value::Null);

    let claim = session.call("chat.claim", question("$2"));
    let twice = session.exchange(
        "chat.open",
        json!({ "config": { "network": "TEST", "nick": "x" } }),
    );
    assert_eq!(failure(&twice)[2], "invalid_argument");
    session.call("cancel", json!({ "request": 0 }));
    session.event("ended");
    for (method, params) in [
        ("chat.release", json!({ "claim": claim })),
        ("chat.bans", json!({ "network": "test" })),
    ] {
        assert_eq!(failure(&session.exchange(method, params))[2], "not_found");
    }
}

#[test]
fn join_in_chat_moves_the_facts_and_bans_and_reports_to_the_owner() {
    let (bot, friend) = (TestBot::create("teabot"), TestBot::create("friend"));
    let mut session = Session::open(&bot);
    session.ask("learn Tea = hot");
    session.ask("ban add troll permanent spam");
    session.ask(&format!("join {}", bot.run("invite").trim()));
    session.wait_for_notice("has not moved");

    session.ask(&format!(
        "join {}",
        friend.run("invite --role voter").trim()
    ));
    let community = friend.json("status")["community"].take();
    wait_until(|| {
        bot.try_run("--json status")
            .is_some_and(|status| status.contains(community.as_str().unwrap()))
    });
    let report = std::fs::read_to_string(bot.path("bot/last-migration.txt")).unwrap();
    let mut session = Session::open(&bot);
    session.wait_for_notice(report.lines().next().unwrap());
    assert!(!bot.path("bot/last-migration.unread").exists());
    assert_eq!(session.ask("what tea"), "Tea = hot");
    assert_eq!(
        session.ask("bans"),
        "The ban of troll is active (permanent). Endorsed by teabot (ann: \"spam\")."
    );
    wait_until(|| friend.try_run("get chat-facts tea").is_some());
}

#[test]
fn bot_runs_on_after_a_failed_move_and_tells_the_owner_why() {
    let (mut bot, mut friend) = (TestBot::create("teabot"), TestBot::new());
    friend.start("create --listen 127.0.0.1:0 --rule max-entries=20");
    let rows = (0..30).map(|n| (n.to_string(), n));
    bot.write("rows.json", Value::from_iter(rows).to_string());
    bot.run("import facts rows.json");
    let migrate = format!("migrate {}", friend.run("invite"));
    bot.run(&migrate);
    wait_until(|| {
        bot.try_run("migrate")
            .is_some_and(|it| it.contains("has not moved"))
    });
    Session::open(&bot).wait_for_notice("quota");

    friend.stop();
    bot.run(&migrate);
    // This kills the running process.
    bot.start("run");
    Session::open(&bot).wait_for_notice("interrupted");
    assert_eq!(bot.run("export facts").lines().count(), 30);
}

#[test]
fn exported_facts_karma_and_bans_work_in_another_community() {
    let (old, new) = (TestBot::create("old"), TestBot::create("new"));
    let mut session = Session::open(&old);
    for command in ["learn Tea = hot", "Rust++", "ban add troll permanent spam"] {
        session.ask(command);
    }
    for namespace in ["chat-facts", "chat-karma", "chat-bans"] {
        new.write(
            "rows.csv",
            old.run(&format!("export {namespace} --format csv")),
        );
        new.run(&format!("import {namespace} rows.csv"));
    }
    new.write("list.json", r#"{"*!*@flood.example": "flooding"}"#);
    new.run("import chat-bans list.json");

    let mut session = Session::open(&new);
    assert_eq!(session.ask("what tea"), "Tea = hot");
    assert_eq!(session.call("chat.karma", json!({ "key": "RUST" })), 1);
    let bans = session.call("chat.bans", json!({ "network": "test" }));
    let summary = |ban: &Value| json!([ban["active"], ban["endorsements"][0]["reason"]]);
    let bans: Value = bans.as_array().unwrap().iter().map(summary).collect();
    assert_eq!(bans, json!([[true, "spam"], [true, "flooding"]]));
}

#[test]
fn imported_facts_are_found_in_any_case_and_later_edits_are_kept() {
    let bot = TestBot::create("teabot");
    bot.write(
        "old.fact",
        "OpenTea => a free recipe
FAQ => see the wiki
",
    );
    assert!(
        bot.run("import-facts old.fact")
            .starts_with("2 written, 0 skipped, 0 rejected")
    );
    bot.write(
        "tea.fact",
        "Kettle => on the shelf\nnonsense\nKETTLE => again\n",
    );
    let report = bot.fails("import-facts tea.fact", 2, "2 entries were not imported");
    assert!(
        report.contains("1 written") && report.contains("`line 2`"),
        "{report}"
    );
    bot.write("tea.json", r#"{"Sugar": "in the tin"}"#);
    let report = bot.fails("import chat-facts tea.json", 2, "not imported");
    assert!(report.contains("interbot import-facts"), "{report}");
    bot.run("import-facts tea.json");

    let mut session = Session::open(&bot);
    assert_eq!(session.ask("what kettle"), "Kettle = on the shelf");
    assert_eq!(session.ask("what SUGAR"), "Sugar = in the tin");
    session.ask("forget opentea");
    assert!(
        bot.run("import-facts old.fact")
            .starts_with("0 written, 2 skipped")
    );
    bot.run("export chat-facts backup.jsonl");
    assert!(
        bot.run("import-facts backup.jsonl --overwrite")
            .starts_with("3 written, 1 skipped, 0 rejected")
    );
}
