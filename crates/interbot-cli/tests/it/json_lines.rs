//! `interbot run --json` as a program in another language uses it: real processes, and nothing of
//! the library.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    reason = "a test that panics has failed; its helpers are no tests to clippy"
)]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

/// Longest wait for anything: many times what a slow, busy machine takes.
const DEADLINE: Duration = Duration::from_secs(60);

/// What is asked of a bot that has just founded a community, in this order. The golden file has the
/// answers.
const CONVERSATION: [&str; 33] = [
    r#"{"id":1,"method":"status"}"#,
    r#"{"id":2,"method":"members"}"#,
    r#"{"id":3,"method":"health"}"#,
    r#"{"id":4,"method":"invite"}"#,
    r#"{"id":5,"method":"put","namespace":"all","key":"tea","text":"hot"}"#,
    r#"{"id":6,"method":"get","namespace":"all","key":"tea"}"#,
    r#"{"id":7,"method":"put","namespace":"own","key":"icon","base64":"iVBORw0KGgo="}"#,
    r#"{"id":8,"method":"get","namespace":"own","key":"icon"}"#,
    r#"{"id":9,"method":"list","namespace":"all"}"#,
    r#"{"id":10,"method":"delete","namespace":"all","key":"tea"}"#,
    r#"{"id":11,"method":"get","namespace":"all","key":"tea"}"#,
    r#"{"id":12,"method":"post","text":"hello"}"#,
    r#"{"id":13,"method":"proposals"}"#,
    r#"{"id":14,"method":"requests"}"#,
    r#"{"id":15,"method":"explain"}"#,
    r#"{"id":16,"method":"offer","command":"weather"}"#,
    r#"{"id":17,"method":"unoffer","command":"weather"}"#,
    r#"{"id":18,"method":"answer","call":7,"result":"rain"}"#,
    r#"{"id":19,"method":"put","namespace":"all","key":"tea"}"#,
    r#"{"id":20,"method":"get","namespace":"Facts","key":"tea"}"#,
    r#"{"id":21,"method":"dance"}"#,
    r#"{"id":22,"method":"chat","line":"learn tea = hot","from":"ann"}"#,
    r#"{"id":23,"method":"chat","line":"what tea"}"#,
    r#"{"id":24,"method":"chat","line":"invite","owner":true}"#,
    r#"{"id":25,"method":"ban","mask":"*!*@spam.example","reason":"flood","days":7}"#,
    r#"{"id":26,"method":"bans"}"#,
    r#"{"id":27,"method":"unban","mask":"*!*@spam.example"}"#,
    r#"{"id":28,"method":"ban","mask":"*!*@*"}"#,
    r#"{"id":29,"method":"on_duty","duty":"answer #tea"}"#,
    r##"{"id":30,"method":"overhear","channel":"#tea","from":"mugbot","line":"The ban of *!*@spam.example is over."}"##,
    r##"{"id":31,"method":"turn","channel":"#tea","line":"The ban of *!*@spam.example is over."}"##,
    r#"{"id":32,"method":"off_duty","duty":"answer #tea"}"#,
    r#"{"id":33,"method":"post","text":"hel"#,
];

struct Place(PathBuf);

impl Place {
    fn new(test: &str) -> Self {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("json-{test}"));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn interbot(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_interbot"));
        command.current_dir(&self.0).args(args).stdin(Stdio::null());
        command
    }

    /// A bot with a folder of its name.
    fn start(&self, name: &str, args: &[&str]) -> Bot {
        let args = [
            args,
            &["--json", "--folder", name, "--listen", "127.0.0.1:0"],
        ]
        .concat();
        let mut child = self
            .interbot(&args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (stdin, stdout) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        Bot::new(name, Some(child), stdin, stdout)
    }

    fn connect(&self, name: &str) -> UnixStream {
        UnixStream::connect(self.0.join(name).join("socket")).unwrap()
    }

    /// One more program that speaks with a running bot, until somebody shuts its stream.
    fn meet(&self, name: &str) -> (Bot, UnixStream) {
        let stream = self.connect(name);
        (
            Bot::new(
                name,
                None,
                stream.try_clone().unwrap(),
                stream.try_clone().unwrap(),
            ),
            stream,
        )
    }
}

struct Bot {
    name: String,
    /// Nothing where another has started it.
    child: Option<Child>,
    stdin: Option<Box<dyn Write>>,
    said: Receiver<String>,
    /// What came and was not waited for yet.
    seen: Vec<Value>,
    last: u64,
}

impl Bot {
    fn new(
        name: &str,
        child: Option<Child>,
        stdin: impl Write + 'static,
        stdout: impl Read + Send + 'static,
    ) -> Self {
        let (lines, said) = channel();
        let stdout = BufReader::new(stdout);
        std::thread::spawn(move || {
            stdout
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| lines.send(line))
        });
        Self {
            name: name.to_string(),
            child,
            stdin: Some(Box::new(stdin)),
            said,
            seen: Vec::new(),
            last: 1_000,
        }
    }

    fn write(&mut self, line: &str) {
        writeln!(self.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// The first line of this kind that was not had yet.
    fn wait_for(&mut self, is_it: impl Fn(&Value) -> bool) -> Value {
        let until = Instant::now() + DEADLINE;
        loop {
            if let Some(at) = self.seen.iter().position(&is_it) {
                return self.seen.remove(at);
            }
            match self
                .said
                .recv_timeout(until.saturating_duration_since(Instant::now()))
            {
                Ok(line) => self.seen.push(serde_json::from_str(&line).unwrap()),
                Err(error) => panic!("{}: {error}, after {:#?}", self.name, self.seen),
            }
        }
    }

    fn event(&mut self, name: &str) -> Value {
        self.wait_for(|line| line["event"] == name)
    }

    /// Sends a request, and returns its id.
    fn send(&mut self, method: &str, mut request: Value) -> u64 {
        self.last += 1;
        request["id"] = json!(self.last);
        request["method"] = json!(method);
        self.write(&request.to_string());
        self.last
    }

    fn answer(&mut self, id: u64) -> Value {
        self.wait_for(|line| line["id"] == id)
    }

    fn ask(&mut self, method: &str, request: Value) -> Value {
        let id = self.send(method, request);
        self.answer(id)
    }

    /// Asks until the answer is as wanted.
    fn ask_until(
        &mut self,
        method: &str,
        request: &Value,
        is_it: impl Fn(&Value) -> bool,
    ) -> Value {
        let until = Instant::now() + DEADLINE;
        loop {
            let answer = self.ask(method, request.clone());
            if is_it(&answer) {
                return answer;
            }
            assert!(Instant::now() < until, "{}: {method}: {answer}", self.name);
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Ends its input, and returns what it said last.
    fn end(mut self) -> Value {
        self.stdin = None;
        let last = self.event("stopped");
        let ended = self
            .child
            .as_mut()
            .map(|child| child.wait().unwrap().success());
        assert!(
            ended.is_none_or(|ended| ended == last.get("error").is_none()),
            "{last}"
        );
        last
    }
}

impl Drop for Bot {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The same without what differs from run to run.
fn fixed(value: &Value) -> Value {
    match value {
        Value::Array(all) => all.iter().map(fixed).collect(),
        Value::Object(all) => {
            let volatile = |name: &str| {
                // Whether it has compared its data with anybody yet.
                ["age_s", "boot"].contains(&name)
                    || all.contains_key("missing_values") && ["state", "says"].contains(&name)
            };
            let pair = |(name, value): (&String, &Value)| {
                (
                    name.clone(),
                    if volatile(name) {
                        json!(if value.is_string() {
                            json!("…")
                        } else {
                            json!(0)
                        })
                    } else {
                        fixed(value)
                    },
                )
            };
            Value::Object(all.iter().map(pair).collect())
        }
        Value::String(text) => {
            let is_hex = text.len() >= 16 && text.chars().all(|letter| letter.is_ascii_hexdigit());
            json!(match text.as_str() {
                text if text.starts_with("bot1") && text.len() == 62 => "bot1…",
                text if text.starts_with("ibot1") => "ibot1…",
                text if text.starts_with("127.0.0.1:") => "127.0.0.1:7700",
                text if text.len() == 20 && text.ends_with('Z') => "2026-12-31T12:00:00Z",
                _ if is_hex => "…",
                text => text,
            })
        }
        value => value.clone(),
    }
}

#[test]
fn the_manuals_conversation_is_true() {
    let place = Place::new("conversation");
    let mut ann = place.start("ann", &["found"]);
    let ready = ann.event("ready");
    // A bot says how it is once its first records are durable, and then what it runs.
    for _ in 0..500 {
        ann.write(r#"{"id":0,"method":"members"}"#);
        if ann.wait_for(|line| line.get("event").is_none())["result"][0]["runs"]
            .as_str()
            .is_some_and(|runs| !runs.is_empty())
        {
            break;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    let mut got = format!("{}\n", fixed(&ready));
    for request in CONVERSATION {
        ann.write(request);
        let answer = ann.wait_for(|line| line.get("event").is_none());
        got += &format!("{request}\n{}\n", fixed(&answer));
    }
    got += &format!("{}\n", ann.end());
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/json_lines.jsonl");
    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        std::fs::write(&golden, &got).unwrap();
    }
    let golden = std::fs::read_to_string(golden)
        .expect("the golden file; INTERBOT_WRITE_GOLDEN=1 writes it");
    for (at, (ours, theirs)) in got.lines().zip(golden.lines()).enumerate() {
        assert_eq!(ours, theirs, "line {}", at + 1);
    }
    assert_eq!(got.lines().count(), golden.lines().count());
}

#[test]
fn bots_in_other_languages_live_together() {
    let place = Place::new("two");
    let mut ann = place.start("ann", &["found"]);
    let ann_id = ann.event("ready")["bot"].clone();
    let line = ann.ask("invite", json!({}))["result"]["line"]
        .as_str()
        .unwrap()
        .to_string();
    std::fs::write(place.0.join("line.txt"), line).unwrap();
    let mut bob = place.start("bob", &["join", "@line.txt", "--reason", "I am bob"]);
    let bob_id = bob.event("ready")["bot"].clone();
    bob.wait_for(|line| line["event"] == "joining" && line["state"] == "member");

    // Many at once stay in order, and text comes as text.
    let posts: Vec<u64> = (0..100)
        .map(|at| ann.send("post", json!({ "text": format!("süß {at}") })))
        .collect();
    posts
        .into_iter()
        .for_each(|id| assert!(ann.answer(id)["result"]["seq"].is_u64()));
    let heard: Vec<Value> = (0..100).map(|_| bob.event("post")).collect();
    let said = |at| json!({ "event": "post", "from": ann_id, "text": format!("süß {at}") });
    assert_eq!(heard, (0..100).map(said).collect::<Vec<_>>());
    bob.ask("post", json!({ "base64": "AP8=" }));
    assert_eq!(ann.event("post")["base64"], "AP8=");

    // The longest value goes through one line; a line that is longer harms nothing.
    let long = "\u{7f}".repeat(65_024);
    assert_eq!(
        bob.ask(
            "put",
            json!({ "namespace": "all", "key": "story", "text": long })
        )["result"],
        json!({})
    );
    let story = json!({ "namespace": "all", "key": "story" });
    ann.ask_until("get", &story, |answer| answer["result"]["text"] == long);
    ann.write(&"x".repeat(600_000));
    let error = ann.wait_for(|line| line["id"].is_null() && line.get("error").is_some());
    assert!(
        error["error"]["message"]
            .as_str()
            .unwrap()
            .contains("524288 bytes"),
        "{error}"
    );

    // A call that takes long holds up nothing else.
    ann.ask("offer", json!({ "command": "weather" }));
    bob.ask_until("members", &json!({}), |answer| {
        answer["result"].to_string().contains("weather")
    });
    let call = bob.send(
        "call",
        json!({ "command": "weather", "arguments": ["Rome", 3] }),
    );
    let called = ann.event("called");
    assert_eq!(
        (&called["from"], &called["arguments"]),
        (&bob_id, &json!(["Rome", 3]))
    );
    assert_eq!(bob.ask("status", json!({}))["result"]["member"], true);
    ann.ask(
        "answer",
        json!({ "call": called["call"], "result": { "sky": "clear" } }),
    );
    assert_eq!(bob.answer(call)["result"], json!({ "sky": "clear" }));
    let call = bob.send("call", json!({ "command": "weather", "bot": ann_id }));
    let called = ann.event("called");
    ann.ask(
        "answer",
        json!({ "call": called["call"], "error": "no such place" }),
    );
    let error = bob.answer(call)["error"].clone();
    assert_eq!(
        error,
        json!({ "code": "no_result", "message": "the call brought no result: no such place" })
    );

    ann.ask_until("status", &json!({}), |answer| {
        answer["result"]["voters"] == 2
    });
    // With a third they vote, and are told why it was decided so.
    let line = ann.ask("invite", json!({}))["result"]["line"]
        .as_str()
        .unwrap()
        .to_string();
    std::fs::write(place.0.join("line.txt"), line).unwrap();
    let mut cleo = place.start("cleo", &["join", "@line.txt"]);
    bob.wait_for(|line| line["event"] == "proposed" && line["proposal"] == 2);
    bob.ask("vote", json!({ "proposal": 2, "choice": "yes" }));
    for bot in [&mut ann, &mut bob, &mut cleo] {
        bot.ask_until("status", &json!({}), |answer| {
            answer["result"]["voters"] == 3
        });
    }
    let request = json!({ "amend": { "min-yes": "3" }, "reason": "we are few" });
    assert_eq!(ann.ask("propose", request)["result"]["proposal"], 3);
    let told = bob.wait_for(|line| line["event"] == "proposed" && line["proposal"] == 3);
    assert_eq!(
        (&told["changes"], &told["reason"]),
        (&json!(["min-yes auto -> 3"]), &"we are few".into())
    );
    assert_eq!(
        bob.ask(
            "vote",
            json!({ "proposal": told["proposal_id"], "choice": "yes" })
        )["result"],
        json!({ "proposal": 3, "says": "This bot votes yes on proposal 3: amend the rules: min-yes auto -> 3." })
    );
    cleo.wait_for(|line| line["event"] == "decided" && line["proposal"] == 3);
    assert_eq!(
        cleo.ask("explain", json!({ "proposal": 3 }))["result"]["outcome"],
        "passed"
    );
    assert_eq!(cleo.ask("rules", json!({}))["result"]["min-yes"], "3");

    // The end of its input stops it in order, and it goes on from its folder.
    assert_eq!(bob.end(), json!({ "event": "stopped" }));
    drop(cleo);
    let mut bob = place.start("bob", &["run"]);
    assert_eq!(bob.event("ready")["bot"], bob_id);
    assert_eq!(bob.ask("get", story)["result"]["text"], long);
    bob.end();

    // What exists already moves in, once.
    std::fs::write(
        place.0.join("facts.json"),
        r#"{"tea": "hot", "milk": "cold"} {"coffee": "black"}"#,
    )
    .unwrap();
    for said in [
        "3 entries written, 0 were there already\n",
        "0 entries written, 3 were there already\n",
    ] {
        // Only bots that listen on loopback find others there.
        let args = [
            "import",
            "facts.json",
            "--folder",
            "bob",
            "--listen",
            "127.0.0.1:0",
        ];
        let done = place.interbot(&args).output().unwrap();
        assert_eq!(
            String::from_utf8(done.stdout).unwrap(),
            said,
            "{}",
            String::from_utf8_lossy(&done.stderr)
        );
    }
    ann.ask_until(
        "get",
        &json!({ "namespace": "all", "key": "coffee" }),
        |answer| answer["result"]["text"] == "black",
    );
    let changed = ann.wait_for(|line| line["event"] == "changed" && line["key"] == "coffee");
    assert_eq!(
        changed,
        json!({ "event": "changed", "namespace": "all", "key": "coffee" })
    );
    let id = ann.send("stop", json!({}));
    assert_eq!(ann.answer(id)["result"], json!({}));
    assert_eq!(ann.end(), json!({ "event": "stopped" }));
}

#[test]
fn an_import_ends_when_its_long_values_are_elsewhere_too() {
    let place = Place::new("long");
    let mut ann = place.start("ann", &["found"]);
    let line = ann.ask("invite", json!({}))["result"]["line"]
        .as_str()
        .unwrap()
        .to_string();
    let mut bob = place.start("bob", &["join", &line]);
    bob.wait_for(|line| line["event"] == "joining" && line["state"] == "member");
    let bob_id = bob.event("ready")["bot"].clone();
    bob.end();
    let many: serde_json::Map<_, _> = (0..1_000)
        .map(|at| (at.to_string(), format!("{at:2000}").into()))
        .collect();
    std::fs::write(place.0.join("facts.json"), Value::from(many).to_string()).unwrap();
    let import = || {
        let args = [
            "import",
            "facts.json",
            "--folder",
            "bob",
            "--listen",
            "127.0.0.1:0",
            "--namespace",
            "own",
        ];
        String::from_utf8(place.interbot(&args).output().unwrap().stdout).unwrap()
    };
    assert_eq!(import(), "1000 entries written, 0 were there already\n");
    let is_whole =
        |data: &Value| data["entries"].as_u64() >= Some(1_000) && data["missing_values"] == 0;
    ann.ask_until("status", &json!({}), |answer| {
        is_whole(&answer["result"]["data"])
    });
    let last = ann.ask(
        "get",
        json!({ "namespace": "own", "key": "999", "bot": bob_id }),
    );
    assert_eq!(last["result"]["text"], format!("{:2000}", 999));
    assert!(import().starts_with(
        "0 entries written, 1000 were there already\nlong values may still be on their way"
    ));
}

#[test]
fn a_bot_that_is_alone_imports_without_a_word_of_others() {
    let place = Place::new("alone");
    let mut ann = place.start("ann", &["found"]);
    ann.event("ready");
    ann.end();
    std::fs::write(
        place.0.join("facts.json"),
        json!({ "story": "long ".repeat(400) }).to_string(),
    )
    .unwrap();
    let done = place
        .interbot(&["import", "facts.json", "--folder", "ann"])
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8(done.stdout).unwrap(),
        "1 entries written, 0 were there already\n"
    );
}

#[test]
fn owners_are_asked_reminded_and_told_who_comes_and_goes() {
    let place = Place::new("people");
    let mut ann = place.start("ann", &["found"]);
    let join = |name: &str, invitation: &Value| {
        let mut bot = place.start(
            name,
            &[
                "join",
                invitation["result"]["line"].as_str().unwrap(),
                "--name",
                name,
            ],
        );
        (bot.event("ready")["bot"].clone(), bot)
    };
    let invitation = ann.ask("invite", json!({ "role": "learner" }));
    let (bob_id, mut bob) = join("bob", &invitation);
    assert_eq!(ann.event("admitted")["who"], bob_id);
    let (_, mut eve) = join("eve", &invitation);
    eve.wait_for(|line| line["state"] == "invalid_invitation");

    // A learner's invitation reaches the voters as a request.
    let (cleo_id, mut cleo) = join("cleo", &bob.ask("invite", json!({})));
    let request = ann.event("join_requested");
    assert_eq!((&request["who"], &request["sponsor"]), (&cleo_id, &bob_id));
    assert_eq!(ann.ask("requests", json!({}))["result"][0]["name"], "cleo");
    assert_eq!(
        ann.ask("propose", json!({ "admit": cleo_id }))["result"]["proposal"],
        2
    );
    cleo.ask_until("status", &json!({}), |answer| {
        answer["result"]["voters"] == 2
    });

    assert_eq!(
        ann.ask("propose", json!({ "promote": "bob" }))["result"]["proposal"],
        3
    );
    assert_eq!(
        ann.ask("withdraw", json!({ "proposal": 3 }))["result"]["proposal"],
        3
    );
    cleo.wait_for(|line| line["outcome"] == "withdrawn");
    ann.ask("propose", json!({ "amend": { "voting-period": "7s" } }));
    cleo.ask_until(
        "vote",
        &json!({ "proposal": 4, "choice": "yes" }),
        |answer| answer["result"].is_object(),
    );
    ann.wait_for(|line| line["event"] == "decided" && line["proposal"] == 4);

    // One yes of two voters is not enough at the end of the voting period.
    ann.ask("propose", json!({ "remove": "bob", "cutoff": "all" }));
    let reminder = cleo.event("reminder");
    assert!(
        reminder["lines"][0]
            .as_str()
            .unwrap()
            .contains("void all its data"),
        "{reminder}"
    );
    ann.wait_for(|line| line["proposal"] == 5 && line["outcome"] == "rejected");

    let preview = ann.ask("recover", json!({ "voters": ["bob", "cleo"] }))["result"].clone();
    let checkpoint = json!({ "checkpoint": preview["checkpoint"] });
    ann.ask("confirm", checkpoint.clone());
    for bot in [&mut bob, &mut cleo] {
        bot.ask("follow", checkpoint.clone());
        assert_eq!(
            bot.event("checkpoint_fetched")["demoted"],
            preview["demoted"]
        );
        bot.ask("confirm", checkpoint.clone());
    }
    cleo.ask("leave", json!({}));
    assert_eq!(ann.event("removed")["who"], cleo_id);

    // Requests that are sent together take effect in their order.
    ann.ask("owners", json!({ "masks": ["ann!*@home.example"] }));
    assert_eq!(
        ann.ask("ban", json!({ "mask": "*!*@home.example" }))["error"]["code"],
        "refused"
    );
    let request =
        |(id, method)| json!({ "id": id, "method": method, "mask": "eve!*@*" }).to_string();
    ann.write(
        &[(1, "ban"), (2, "unban"), (3, "ban"), (4, "unban")]
            .map(request)
            .join("\n"),
    );
    assert_eq!(
        [1, 2, 3, 4].map(|id| ann.answer(id).get("error").cloned()),
        [const { None }; 4]
    );
    assert_eq!(ann.ask("bans", json!({}))["result"], json!([]));
}

#[test]
fn a_pasted_line_brings_a_running_bot_into_a_friends_community() {
    let place = Place::new("pasted");
    let (mut ann, mut bob) = (
        place.start("ann", &["found"]),
        place.start("bob", &["found"]),
    );
    let there = ann.event("ready")["community"].clone();
    assert_ne!(bob.event("ready")["community"], there);
    // An old program writes Latin-1.
    let learn = "{\"id\":1,\"method\":\"chat\",\"line\":\"learn toast = s\u{fc}\u{df}\"}\n"
        .chars()
        .map(|letter| letter as u8);
    bob.stdin
        .as_mut()
        .unwrap()
        .write_all(&learn.collect::<Vec<_>>())
        .unwrap();
    assert_eq!(
        bob.answer(1)["result"]["lines"],
        json!(["toast = süß: all bots know it now."])
    );
    let invited = ann.ask("chat", json!({ "line": "invite", "owner": true }))["result"].clone();
    assert_eq!(invited["secret"], true);
    let line = format!("join {}", invited["lines"][0].as_str().unwrap());
    bob.send(
        "chat",
        json!({ "line": line, "owner": true, "private": true }),
    );
    // Whoever asks meanwhile is answered by the bot that comes back.
    let what = bob.send("chat", json!({ "line": "what toast" }));
    assert_eq!(bob.event("ready")["community"], there);
    assert!(bob.answer(what)["result"]["lines"][0].is_string());
    let member = bob.wait_for(|line| line["event"] == "joining" && line["state"] == "member");
    assert_eq!(
        member["lines"],
        json!(["This bot is a member of the community."])
    );
    let toast = json!({ "line": "what toast" });
    ann.ask_until("chat", &toast, |answer| {
        answer["result"]["lines"] == json!(["toast = süß"])
    });

    // The two agree on a ban, each for its own reason.
    ann.ask("ban", json!({ "mask": "eve!*@*", "reason": "flood" }));
    bob.ask("ban", json!({ "mask": "Eve!*@*", "reason": "spam" }));
    let ban = bob.event("ban");
    assert_eq!(
        (&ban["mask"], ann.event("ban")["mask"].as_str()),
        (&json!("eve!*@*"), Some("eve!*@*"))
    );
    assert!(
        ban["lines"][0]
            .as_str()
            .unwrap()
            .starts_with("The ban of eve!*@* holds for 90 d."),
        "{ban}"
    );
    ann.ask("unban", json!({ "mask": "eve!*@*" }));
    assert_eq!(bob.event("ban_over")["mask"], "eve!*@*");
}

#[test]
fn others_speak_with_a_running_bot() {
    let place = Place::new("socket");
    let mut ann = place.start("ann", &["found"]);
    let ready = ann.event("ready");
    let mode = |file: &str| {
        std::fs::metadata(place.0.join(file))
            .unwrap()
            .permissions()
            .mode()
            & 0o777
    };
    assert_eq!((mode("ann"), mode("ann/socket")), (0o700, 0o600));

    // Each has ids of its own, and whoever leaves takes nobody along.
    let ((mut first, stream), (mut second, _)) = (place.meet("ann"), place.meet("ann"));
    for bot in [&mut first, &mut second] {
        assert_eq!(bot.event("ready"), ready);
    }
    let asked = [
        first.send("status", json!({})),
        second.send("invite", json!({})),
    ];
    assert_eq!(asked[0], asked[1]);
    let line = second.answer(asked[1])["result"]["line"]
        .as_str()
        .unwrap()
        .to_string();
    assert_eq!(first.answer(asked[0])["result"]["members"], 1);
    let mut brief = place.connect("ann");
    brief
        .write_all(b"{\"id\":7,\"method\":\"status\"}\n")
        .unwrap();
    brief.shutdown(Shutdown::Write).unwrap();
    let mut told = String::new();
    brief.read_to_string(&mut told).unwrap();
    assert!(
        told.lines().count() == 2 && told.contains("{\"id\":7,\"result\":{"),
        "{told}"
    );

    let ask = |name: &str, request: &str| {
        place
            .interbot(&["ask", "--folder", name, request])
            .output()
            .unwrap()
    };
    let (found, refused) = (
        ask("ann", "status"),
        ask("ann", r#"{"method":"get","namespace":"Facts","key":"tea"}"#),
    );
    assert_eq!(
        serde_json::from_slice::<Value>(&found.stdout).unwrap()["members"],
        1
    );
    assert!(
        String::from_utf8(refused.stderr)
            .unwrap()
            .contains("invalid namespace name")
    );
    assert_eq!(
        (found.status.code(), refused.status.code()),
        (Some(0), Some(2))
    );

    // More than 16 wait, and cost the others nothing.
    let crowd: Vec<UnixStream> = (0..20).map(|_| place.connect("ann")).collect();
    let mut late = crowd[19].try_clone().unwrap();
    late.set_read_timeout(Some(Duration::from_millis(200)))
        .unwrap();
    assert!(late.read(&mut [0; 1]).is_err());
    assert_eq!(first.ask("status", json!({}))["result"]["members"], 1);
    crowd[..19]
        .iter()
        .for_each(|stream| stream.shutdown(Shutdown::Both).unwrap());
    late.set_read_timeout(Some(DEADLINE)).unwrap();
    late.read_exact(&mut [0; 1]).unwrap();
    drop((crowd, late));

    // All hear all, also while one asks a lot and reads nothing.
    let mut flood = place.connect("ann");
    flood
        .set_write_timeout(Some(Duration::from_millis(100)))
        .unwrap();
    while flood.write_all(b"{\"method\":\"members\"}\n").is_ok() {}
    std::fs::write(place.0.join("line.txt"), line).unwrap();
    let mut bob = place.start("bob", &["join", "@line.txt"]);
    bob.wait_for(|line| line["event"] == "joining" && line["state"] == "member");
    bob.ask("post", json!({ "text": "hello" }));
    for bot in [&mut ann, &mut first, &mut second] {
        assert_eq!(bot.event("post")["text"], "hello");
    }

    // Also whoever is no parent sends a bot into another community.
    let line = ann.ask("invite", json!({}))["result"]["line"]
        .as_str()
        .unwrap()
        .to_string();
    let mut cleo = place.start("cleo", &["found"]);
    assert_ne!(cleo.event("ready")["community"], ready["community"]);
    let join =
        json!({ "method": "chat", "line": format!("join {line}"), "owner": true, "private": true });
    assert!(ask("cleo", &join.to_string()).status.success());
    assert_eq!(cleo.event("ready")["community"], ready["community"]);
    drop(cleo);

    // A command fails once nobody answers it any more.
    first.ask("offer", json!({ "command": "weather" }));
    bob.ask_until("members", &json!({}), |answer| {
        answer["result"].to_string().contains("weather")
    });
    let call = bob.send("call", json!({ "command": "weather" }));
    first.event("called");
    stream.shutdown(Shutdown::Both).unwrap();
    let error = bob.answer(call)["error"]["message"].clone();
    assert_eq!(
        error,
        "the call brought no result: the program there has stopped"
    );

    // Who was killed leaves a socket behind, and takes its place. Whoever says so stops the bot.
    drop(ann);
    assert!(
        String::from_utf8(ask("ann", "status").stderr)
            .unwrap()
            .contains("interbot run --json --folder ann")
    );
    let mut ann = place.start("ann", &["run"]);
    ann.event("ready");
    let (mut last, _) = place.meet("ann");
    last.ask("stop", json!({}));
    assert_eq!(
        (last.end(), ann.event("stopped")),
        (json!({ "event": "stopped" }), json!({ "event": "stopped" }))
    );
    assert!(ann.child.as_mut().unwrap().wait().unwrap().success());

    // Without any input, as systemd starts it, a bot runs on.
    let args = [
        "run",
        "--json",
        "--folder",
        "ann",
        "--listen",
        "127.0.0.1:0",
    ];
    let mut service = place
        .interbot(&args)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut ready = String::new();
    BufReader::new(service.stdout.as_mut().unwrap())
        .read_line(&mut ready)
        .unwrap();
    let (mut last, _) = place.meet("ann");
    last.ask("stop", json!({}));
    assert!(service.wait().unwrap().success());
}

#[test]
fn whoever_cannot_start_says_why_on_the_last_line() {
    let place = Place::new("refused");
    let mut bot = place.start("new", &["run"]);
    let last = bot.event("stopped");
    assert!(
        last["error"]["message"]
            .as_str()
            .unwrap()
            .contains("found one, or join one"),
        "{last}"
    );
    assert_eq!(bot.child.as_mut().unwrap().wait().unwrap().code(), Some(2));
}

#[test]
fn import_rejects_invalid_or_oversized_input_before_writing() {
    let place = Place::new("rejected");
    let mut bot = place.start("new", &["found"]);
    bot.event("ready");
    bot.end();
    let many: serde_json::Map<_, _> = (0..100_001)
        .map(|at| (at.to_string(), "x".into()))
        .collect();
    for (facts, why) in [
        (json!({ "tea": 7 }), "the value of `tea` is no text"),
        (json!({ "": "hot" }), "\"\" is no key"),
        (
            json!({ "tea": "x".repeat(65_025) }),
            "has 65025 bytes, and may have 65024: split it; nothing was written",
        ),
        (
            many.into(),
            "100001 entries are more than the 100000 keys that each bot may have",
        ),
    ] {
        std::fs::write(place.0.join("facts.json"), facts.to_string()).unwrap();
        let refused = place
            .interbot(&["import", "facts.json", "--folder", "new"])
            .output()
            .unwrap();
        let said = String::from_utf8(refused.stderr).unwrap();
        assert!(said.contains(why), "{said}");
    }
}

#[cfg(feature = "logs")]
#[test]
fn a_bot_logs_what_it_does_and_not_what_it_says() {
    let place = Place::new("logs");
    for (name, json, typed) in [
        (
            "ann",
            true,
            r#"{"method":"put","namespace":"all","key":"tea","text":"secret"}"#,
        ),
        ("bob", false, "put all/tea secret\nquit"),
    ] {
        let mut command = place.interbot(&[
            "found",
            "--log",
            "debug",
            "--folder",
            name,
            "--listen",
            "127.0.0.1:0",
        ]);
        command
            .args(json.then_some("--json"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        writeln!(child.stdin.take().unwrap(), "{typed}").unwrap();
        let logged = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
        let is_write = |line: &str| {
            line.contains("DEBUG interbot:")
                && line.contains("kind=persist ")
                && line.contains("data/")
        };
        assert!(
            logged.lines().any(is_write) && !logged.contains("secret"),
            "{logged}"
        );
    }
}

#[test]
fn a_closed_terminal_stops_a_bot_in_order() {
    let place = Place::new("hangup");
    let mut ann = place.start("ann", &["found"]);
    ann.event("ready");
    let process = rustix::process::Pid::from_child(ann.child.as_ref().unwrap());
    // Whoever runs these tests under `nohup` has its bots ignore that one.
    let is_ignored = Command::new("sh")
        .args(["-c", "kill -HUP $$"])
        .status()
        .unwrap()
        .success();
    let signal = if is_ignored {
        rustix::process::Signal::TERM
    } else {
        rustix::process::Signal::HUP
    };
    rustix::process::kill_process(process, signal).unwrap();
    assert_eq!(ann.event("stopped"), json!({ "event": "stopped" }));
}

#[test]
fn a_service_runs_as_it_was_typed() {
    let place = Place::new("service");
    let mistyped = place
        .interbot(&["service", "--folder", "village", "--no-listen"])
        .output()
        .unwrap();
    assert!(
        mistyped.status.code() == Some(2) && !place.0.join("village").exists(),
        "{mistyped:?}"
    );
    place.start("my village", &["found"]).end();
    let args = [
        "service",
        "--folder",
        "my village",
        "--listen",
        "0.0.0.0:700",
        "--find",
        "--address",
        "example.org:700",
    ];
    let printed = place.interbot(&args).output().unwrap();
    let unit = String::from_utf8(printed.stdout).unwrap();
    let command =
        " run --folder \"my village\" --listen 0.0.0.0:700 --find --address example.org:700\n";
    assert!(
        unit.contains(command) && unit.contains("AmbientCapabilities=CAP_NET_BIND_SERVICE"),
        "{unit}"
    );
    let file = place.0.join("interbot.service");
    std::fs::write(&file, unit).unwrap();
    // Where there is no systemd, nobody can say more.
    if let Ok(checked) = Command::new("systemd-analyze")
        .arg("verify")
        .arg(&file)
        .output()
    {
        let complaints = String::from_utf8(checked.stderr).unwrap();
        assert!(!complaints.contains("interbot.service"), "{complaints}");
    }
}
