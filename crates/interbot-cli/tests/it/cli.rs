//! The program `interbot` as its users have it: real processes, real sockets, real kills.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    reason = "a test that panics has failed; its helpers are no tests to clippy"
)]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use interbot_host::{RecordFile, RecordStore};
use serde_json::Value;

/// Longest wait for anything: many times what a slow, busy machine takes.
const DEADLINE: Duration = Duration::from_secs(60);

fn bot() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_interbot"));
    command.stdin(Stdio::null());
    command
}

/// A directory of its own for each test.
struct Place {
    path: PathBuf,
}

impl Place {
    fn new(test: &str) -> Self {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("bot-{test}"));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).unwrap();
        Self { path }
    }

    fn run(&self, args: &[&str]) -> Output {
        bot().current_dir(&self.path).args(args).output().unwrap()
    }

    /// Makes a key and returns its bot's id.
    fn keygen(&self, name: &str) -> String {
        let output = self.run(&["keygen", &format!("{name}.key")]);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_string()
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.path.join(file), text).unwrap();
    }

    /// Makes keys, and a list of all of them.
    fn members<const N: usize>(&self, names: [&str; N]) -> [String; N] {
        let ids = names.map(|name| self.keygen(name));
        self.write(
            "members.txt",
            &format!(
                "\u{feff}# everybody\n\n{}  # and their names\n",
                ids.join("\n")
            ),
        );
        ids
    }

    fn start(&self, name: &'static str, args: &[&str]) -> Running {
        let key = format!("{name}.key");
        self.start_with(
            name,
            &[&["--key", &key, "--members", "members.txt"], args].concat(),
        )
    }

    fn start_with(&self, name: &'static str, args: &[&str]) -> Running {
        self.spawn(name, &[&["run", "--community", "test"], args].concat())
    }

    /// A bot in a community that votes.
    fn settle(&self, name: &'static str, how: &[&str]) -> Running {
        let key = format!("{name}.key");
        self.spawn(
            name,
            &[how, &["--key", &key, "--listen", "127.0.0.1:0"]].concat(),
        )
    }

    fn spawn(&self, name: &'static str, args: &[&str]) -> Running {
        let mut child = bot()
            .current_dir(&self.path)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdin = child.stdin.take();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (lines, events) = channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if lines.send(line).is_err() {
                    break;
                }
            }
        });
        Running {
            name,
            child,
            stdin,
            events,
            seen: Vec::new(),
        }
    }

    /// What a bot says that does not start, with its exit status.
    fn refusal(&self, args: &[&str]) -> (Option<i32>, String) {
        let output = self.run(args);
        assert!(output.stdout.is_empty(), "{output:?}");
        (
            output.status.code(),
            String::from_utf8(output.stderr).unwrap(),
        )
    }
}

/// A bot that runs; killed when the test is over.
struct Running {
    name: &'static str,
    child: Child,
    stdin: Option<ChildStdin>,
    events: Receiver<String>,
    /// All events so far, and whether the test waited for them.
    seen: Vec<(Value, bool)>,
}

impl Running {
    /// The first event of this kind that the test wants and has not had yet.
    fn wait_for(&mut self, event: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let until = Instant::now() + DEADLINE;
        loop {
            let found = self
                .seen
                .iter_mut()
                .find(|(value, had)| !had && value["event"] == event && wanted(value));
            if let Some((value, had)) = found {
                *had = true;
                return value.clone();
            }
            match self
                .events
                .recv_timeout(until.saturating_duration_since(Instant::now()))
            {
                Ok(line) => self.take(&line),
                Err(error) => panic!(
                    "{}: no `{event}` ({error}), but {:#?}",
                    self.name, self.seen
                ),
            }
        }
    }

    /// Takes what was said meanwhile; whether there is such an event among all.
    fn has_said(&mut self, event: &str, wanted: impl Fn(&Value) -> bool) -> bool {
        while let Ok(line) = self.events.try_recv() {
            self.take(&line);
        }
        self.seen
            .iter()
            .any(|(value, _)| value["event"] == event && wanted(value))
    }

    fn invite(&mut self) -> String {
        self.say("invite");
        self.wait_for("invitation", |_| true)["line"]
            .as_str()
            .unwrap()
            .to_string()
    }

    fn take(&mut self, line: &str) {
        let value: Value = serde_json::from_str(line)
            .unwrap_or_else(|error| panic!("{}: {error}: {line}", self.name));
        self.seen.push((value, false));
    }

    fn address(&mut self) -> String {
        self.wait_for("listening", |_| true)["address"]
            .as_str()
            .unwrap()
            .to_string()
    }

    fn link_up(&mut self, peer: &str) -> Value {
        self.wait_for("link_up", |event| event["peer"] == peer)
    }

    fn say(&mut self, command: &str) {
        writeln!(self.stdin.as_mut().unwrap(), "{command}").unwrap();
    }

    /// Posts, and returns the post's boot and number.
    fn post(&mut self, text: &str) -> (String, u64) {
        self.say(&format!("post {text}"));
        let event = self.wait_for("published", |_| true);
        (event["boot"].to_string(), event["seq"].as_u64().unwrap())
    }

    /// Waits for the end, and returns how often each post came.
    fn posts_until_end(mut self) -> BTreeMap<(String, String), u32> {
        let until = Instant::now() + DEADLINE;
        loop {
            match self
                .events
                .recv_timeout(until.saturating_duration_since(Instant::now()))
            {
                Ok(line) => self.take(&line),
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => panic!("{} does not end", self.name),
            }
        }
        assert!(self.child.wait().unwrap().success(), "{}", self.name);
        let mut posts = BTreeMap::new();
        for event in self
            .seen
            .iter()
            .map(|(event, _)| event)
            .filter(|event| event["event"] == "post")
        {
            let [origin, text] =
                ["origin", "text"].map(|field| event[field].as_str().unwrap().to_string());
            *posts.entry((origin, text)).or_default() += 1;
        }
        posts
    }

    fn quit(mut self) -> BTreeMap<(String, String), u32> {
        self.say("quit");
        self.posts_until_end()
    }

    fn signal(&self, name: &str) {
        let done = Command::new("kill")
            .args([name, &self.child.id().to_string()])
            .status()
            .unwrap();
        assert!(done.success());
    }

    /// As `kill -9` does.
    fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn posts(expected: &[(&String, &str)]) -> BTreeMap<(String, String), u32> {
    expected
        .iter()
        .map(|(origin, text)| (((*origin).clone(), (*text).to_string()), 1))
        .collect()
}

/// What one puts, all have; whoever was killed has what it was told was put, and catches up with
/// the rest.
#[test]
fn three_bots_share_data_across_kills() {
    let place = Place::new("data");
    let [hub_id, ann_id, bob_id] = place.members(["hub", "ann", "bob"]);
    let mut hub = place.start("hub", &["--listen", "127.0.0.1:0"]);
    let at = format!("{hub_id}@{}", hub.address());
    let start = |name| place.start(name, &["--no-listen", "--dial", &at]);
    let [mut ann, mut bob] = ["ann", "bob"].map(start);
    let is_there = |event: &Value| event["state"] == "synchronised";
    for (leaf, id) in [(&mut ann, &ann_id), (&mut bob, &bob_id)] {
        hub.link_up(id);
        leaf.wait_for("data_state", is_there);
    }

    ann.say("put all/topic tea");
    ann.wait_for("put", |_| true);
    let heard = bob.wait_for("changed", |event| event["place"] == "all/topic");
    assert_eq!(
        (&heard["value"], &heard["by"]),
        (&"tea".into(), &ann_id.as_str().into())
    );
    let long = "long ".repeat(200);
    bob.say(&format!("put own/story {long}"));
    bob.wait_for("put", |_| true);
    ann.wait_for("changed", |event| event["by"] == bob_id);
    ann.say(&format!("get own/story@{bob_id}"));
    assert_eq!(
        ann.wait_for("value", |event| event["value"].is_string())["value"],
        long.trim()
    );

    // Killed while it writes: all that it said was put is there when it starts again, and reaches
    // the others.
    let mut put = 0;
    for round in 0..3 {
        for number in 0..40 {
            ann.say(&format!("put own/{round}-{number} {number}"));
        }
        for _ in 0..5 + 10 * round {
            ann.wait_for("put", |_| true);
        }
        let mut before = ann;
        before.child.kill().unwrap();
        before.child.wait().unwrap();
        // What it said before it died is still to be read.
        while let Ok(line) = before.events.recv() {
            before.take(&line);
        }
        put += before
            .seen
            .iter()
            .filter(|(event, _)| event["event"] == "put")
            .count();
        if round == 1 {
            bob.say(&format!("put all/{round} while ann was away"));
            bob.wait_for("put", |_| true);
        }
        ann = start("ann");
        ann.wait_for("data_state", is_there);
    }
    // The first was `all/topic`.
    put -= 1;
    let listed = |bot: &mut Running| {
        bot.say("list own");
        bot.wait_for("listed", |_| true)["values"].as_u64().unwrap()
    };
    let kept = listed(&mut ann);
    assert!(
        kept > put as u64,
        "bob's story, and at least {put} of ann's: {kept}"
    );
    ann.say("get all/1");
    assert_eq!(
        ann.wait_for("value", |event| event["place"] == "all/1")["value"],
        "while ann was away"
    );
    for other in [&mut hub, &mut bob] {
        while listed(other) != kept {
            other.wait_for("changed", |_| true);
        }
    }

    // Two members' word puts a ban in effect.
    ann.say("put bans/eve spam");
    ann.wait_for("put", |_| true);
    hub.wait_for("changed", |event| event["place"] == "bans/eve");
    hub.say("get bans/eve");
    assert!(
        hub.wait_for("error", |_| true)["message"]
            .as_str()
            .unwrap()
            .contains("nothing at bans/eve")
    );
    bob.say("put bans/eve spam");
    hub.wait_for("changed", |event| {
        event["place"] == "bans/eve" && event["by"] == bob_id
    });
    hub.say("get bans/eve");
    assert_eq!(
        hub.wait_for("value", |event| event["place"] == "bans/eve")["by"],
        "2 voters"
    );
    hub.say("why bans/eve");
    assert_eq!(hub.wait_for("why", |_| true)["holds"], "spam");
    // What was typed before `quit` is done before the bot stops.
    (0..50).for_each(|number| ann.say(&format!("put own/last-{number} word")));
    ann.say("quit");
    ann.wait_for("put", |event| event["place"] == "own/last-49");
    hub.wait_for("changed", |event| {
        event["place"].as_str().unwrap().starts_with("own/last-49@")
    });
    hub.say("put own/mail@host hub");
    hub.wait_for("put", |_| true);
    hub.say("get own/mail@host");
    assert_eq!(
        hub.wait_for("value", |event| event["place"] == "own/mail@host")["value"],
        "hub"
    );
    hub.say(&format!("put own/story@{bob_id} mine"));
    assert!(
        hub.wait_for("error", |_| true)["message"]
            .as_str()
            .unwrap()
            .contains("only the bot itself")
    );
}

/// Everybody knows how everybody is, and what each offers; a call runs once, also at one that was
/// paused when it came.
#[test]
fn members_know_each_other_and_run_commands_on_each_other() {
    let place = Place::new("calls");
    let [hub_id, ann_id, bob_id] = place.members(["hub", "ann", "bob"]);
    let mut hub = place.start("hub", &["--listen", "127.0.0.1:0"]);
    let at = format!("{hub_id}@{}", hub.address());
    let [mut ann, mut bob] =
        ["ann", "bob"].map(|name| place.start(name, &["--no-listen", "--dial", &at]));
    for (bot, other) in [
        (&mut ann, &bob_id),
        (&mut bob, &ann_id),
        (&mut hub, &ann_id),
    ] {
        bot.wait_for("head", |event| {
            event["what"] == "appeared" && event["member"] == other.as_str()
        });
    }
    ann.say("who");
    assert_eq!(ann.wait_for("listed", |_| true)["not_heard"], 0);
    let seen = ann.wait_for("member", |event| event["member"] == bob_id);
    assert_eq!(
        (&seen["is"], &seen["hops"], &seen["free_slots"]),
        (&"there".into(), &2.into(), &0.into())
    );
    ann.say("tree");
    assert_eq!(ann.wait_for("branch", |_| true)["behind_it"][0][0], bob_id);

    bob.say("offer tea with milk");
    bob.say("offer weather");
    ann.wait_for("head", |event| {
        event["says"] == "it offers tea, weather: `call` runs it"
    });
    ann.say("offers");
    assert_eq!(
        ann.wait_for("listed", |event| event["offers"].is_number())["offers"],
        2
    );
    ann.say("call any tea");
    let answer = ann.wait_for("answer", |event| event["says"] == "done");
    assert_eq!(
        (&answer["from"], &answer["text"]),
        (&bob_id.as_str().into(), &"with milk".into())
    );

    // It was asleep when it was called.
    bob.signal("-STOP");
    ann.say(&format!("call {bob_id} weather tomorrow"));
    ann.wait_for("calling", |event| event["command"] == "weather");
    // The hub read the call before this post, and passed it on.
    ann.post("wake up");
    hub.wait_for("post", |event| event["text"] == "wake up");
    bob.signal("-CONT");
    let called = bob.wait_for("called", |event| event["command"] == "weather");
    assert_eq!(
        (&called["by"], &called["text"]),
        (&ann_id.as_str().into(), &"tomorrow".into())
    );
    bob.say(&format!("answer {} rain", called["call"].as_str().unwrap()));
    assert_eq!(
        ann.wait_for("answer", |event| event["text"] == "rain")["from"],
        bob_id
    );
    let calls = bob
        .seen
        .iter()
        .filter(|(event, _)| event["event"] == "called" && event["command"] == "weather");
    assert_eq!(calls.count(), 1);
    for (typed, message) in [
        (
            "call all Tea",
            "`Tea`: invalid command name: expected a lower-case letter",
        ),
        ("call bot1no tea", "no member is named `bot1no`: see `who`"),
        (
            "call any dance",
            "nobody else offers `dance`: `offers` shows what there is",
        ),
        (
            "unoffer dance",
            "this bot does not offer `dance`: see `offers`",
        ),
        (
            "invite",
            "`invite` is for communities that vote; here the members are a fixed list",
        ),
        ("answer 12 no", "no call named `12` waits for an answer"),
    ] {
        ann.say(typed);
        let told = ann.wait_for("error", |_| true);
        assert!(
            told["message"].as_str().unwrap().starts_with(message),
            "{typed}: {told}"
        );
    }
}

/// One says something, and all others hear it.
fn talk(bots: &mut [Running], from: usize, text: &str) {
    bots[from].post(text);
    for (at, bot) in bots.iter_mut().enumerate() {
        if at != from {
            bot.wait_for("post", |post| post["text"] == text);
        }
    }
}

/// All know one address, and who has it dies; then each dies and comes back, and one stands still
/// until the others give it up.
#[test]
fn bots_that_find_each_other_stay_together_whoever_dies_or_stands_still() {
    let place = Place::new("find");
    let names = ["b1", "b2", "b3", "b4", "b5"];
    let ids = place.members(names);
    let start = |name, contact: Option<&String>| {
        let dial = contact.map_or(vec![], |contact| vec!["--dial", contact]);
        place.start(
            name,
            &[&["--find", "--listen", "127.0.0.1:0"], &dial[..]].concat(),
        )
    };
    let mut bots = vec![start(names[0], None)];
    let first = format!("{}@{}", ids[0], bots[0].address());
    bots.extend(names[1..].iter().map(|name| start(name, Some(&first))));
    for (at, bot) in bots.iter_mut().enumerate() {
        for id in ids.iter().filter(|id| **id != ids[at]) {
            bot.wait_for("head", |event| {
                event["what"] == "appeared" && event["member"] == id.as_str()
            });
        }
    }
    bots.remove(0).kill();
    talk(&mut bots, 0, "b1 is dead");

    let mut contact = format!("{}@{}", ids[1], bots[0].address());
    for at in (0..4).rev() {
        bots.remove(at).kill();
        bots.insert(at, start(names[at + 1], Some(&contact)));
        contact = format!("{}@{}", ids[at + 1], bots[at].address());
        talk(&mut bots, at, &format!("{} is back", names[at + 1]));
    }

    bots[1].signal("-STOP");
    bots[0].wait_for("closed", |event| event["peer"] == ids[2].as_str());
    bots[0].post("b3 stands still");
    bots[2].wait_for("post", |post| post["text"] == "b3 stands still");
    bots[1].signal("-CONT");
    bots[1].wait_for("post", |post| post["text"] == "b3 stands still");
    talk(&mut bots, 1, "b3 is back");
    bots[0].say("peers");
    let peer = bots[0].wait_for("peer", |event| event["is"] != "a visitor");
    assert!(
        ["the parent", "a child", "in reserve"]
            .map(Value::from)
            .contains(&peer["is"]),
        "{peer}"
    );
}

/// A hub and two leaves: everybody gets each post of the others exactly once, also across a kill.
fn three_bots(test: &str, tls: bool) {
    let place = Place::new(test);
    let [hub_id, ann_id, bob_id] = place.members(["hub", "ann", "bob"]);
    let plain: &[&str] = if tls { &[] } else { &["--plain"] };
    let mut hub = place.start("hub", &[&["--listen", "127.0.0.1:0"], plain].concat());
    let dial = format!("{hub_id}@{}", hub.address());
    let leaf = [&["--no-listen", "--dial", &dial], plain].concat();
    let server = [&["--listen", "127.0.0.1:0", "--dial", &dial], plain].concat();
    let mut ann = place.start("ann", &leaf);
    let up = hub.link_up(&ann_id);
    assert_eq!((&up["side"], &up["tls"]), (&"server".into(), &tls.into()));
    let mut bob = place.start("bob", &server);
    hub.link_up(&bob_id);
    let up = bob.link_up(&hub_id);
    assert_eq!((&up["side"], &up["tls"]), (&"client".into(), &tls.into()));
    ann.link_up(&hub_id);

    let (_, first) = hub.post("from the hub");
    let (stream, second) = ann.post("from ann");
    assert_eq!((first, second), (1, 1));
    bob.post("from bob: ü \"\\ \u{7}");
    for (bot, text) in [
        (&mut hub, "from bob: ü \"\\ \u{7}"),
        (&mut ann, "from bob: ü \"\\ \u{7}"),
        (&mut bob, "from ann"),
    ] {
        bot.wait_for("post", |post| post["text"] == text);
    }
    hub.say("links");
    let links = hub.wait_for("links", |_| true);
    let peers: Vec<&Value> = links["links"]
        .as_array()
        .unwrap()
        .iter()
        .map(|link| &link["peer"])
        .collect();
    assert_eq!(peers, [&ann_id, &bob_id]);

    ann.kill();
    hub.wait_for("closed", |event| event["peer"] == ann_id.as_str());
    let mut ann = place.start("ann", &leaf);
    ann.link_up(&hub_id);
    hub.link_up(&ann_id);
    let (next_life, number) = ann.post("ann is back");
    assert!(
        next_life > stream && number == 2,
        "a killed bot goes on where it was"
    );
    hub.wait_for("post", |post| post["text"] == "ann is back");
    bob.wait_for("post", |post| post["text"] == "ann is back");
    hub.post("welcome back");
    ann.wait_for("post", |post| post["text"] == "welcome back");
    bob.wait_for("post", |post| post["text"] == "welcome back");

    // An orderly stop is told to the others, by whichever way it is asked for.
    ann.say("post last words\nquit");
    bob.wait_for("post", |post| post["text"] == "last words");
    let closed = hub.wait_for("closed", |event| event["peer"] == ann_id.as_str());
    assert_eq!(
        closed["reason"],
        "link closed by the peer: bot is shutting down or disconnecting"
    );
    assert_eq!(ann.posts_until_end(), posts(&[(&hub_id, "welcome back")]));
    let kill = format!("kill -TERM {}", bob.child.id());
    assert!(
        Command::new("sh")
            .args(["-c", &kill])
            .status()
            .unwrap()
            .success()
    );
    let from_others = [
        (&hub_id, "from the hub"),
        (&ann_id, "from ann"),
        (&ann_id, "ann is back"),
        (&hub_id, "welcome back"),
        (&ann_id, "last words"),
    ];
    assert_eq!(bob.posts_until_end(), posts(&from_others));
    let closed = hub.wait_for("closed", |event| event["peer"] == bob_id.as_str());
    assert_eq!(
        closed["reason"],
        "link closed by the peer: bot is shutting down or disconnecting"
    );
    let bobs = (&bob_id, "from bob: ü \"\\ \u{7}");
    // The terminal is closed; under `nohup` nobody cares.
    let is_ignored = std::fs::read_to_string("/proc/self/status")
        .unwrap_or_default()
        .lines()
        .any(|line| {
            line.strip_prefix("SigIgn:")
                .is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).unwrap() & 1 != 0)
        });
    hub.signal(if is_ignored { "-TERM" } else { "-HUP" });
    assert_eq!(
        hub.posts_until_end(),
        posts(&[
            (&ann_id, "from ann"),
            bobs,
            (&ann_id, "ann is back"),
            (&ann_id, "last words")
        ])
    );

    // An orderly stop keeps the counter too; and what nobody took is no success.
    let mut ann = place.start("ann", &leaf);
    assert_eq!(ann.post("nobody hears this").1, 4);
    ann.say("quit");
    assert_eq!(ann.child.wait().unwrap().code(), Some(1));
}

#[test]
fn posts_over_tls_arrive_once_across_process_kill() {
    three_bots("tls", true);
}

#[test]
fn three_bots_over_bare_tcp_get_every_post_once_also_across_a_kill() {
    three_bots("plain", false);
}

#[test]
fn idle_connections_keep_no_member_out() {
    let place = Place::new("idle");
    let [hub_id, ann_id] = place.members(["hub", "ann"]);
    let mut hub = place.start("hub", &["--listen", "127.0.0.1:0"]);
    let address = hub.address();
    // More than the host lets wait for TLS; each stays open to the end.
    let idle: Vec<_> = (0..300)
        .map(|_| std::net::TcpStream::connect(&address).unwrap())
        .collect();
    let mut ann = place.start(
        "ann",
        &["--no-listen", "--dial", &format!("{hub_id}@{address}")],
    );
    ann.link_up(&hub_id);
    hub.link_up(&ann_id);
    drop(idle);
}

/// What a client of TLS says first.
fn hello() -> Vec<u8> {
    let provider = std::sync::Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13]);
    let config = config
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let mut client =
        rustls::ClientConnection::new(config.into(), "interbot".try_into().unwrap()).unwrap();
    let mut hello = Vec::new();
    client.write_tls(&mut hello).unwrap();
    hello
}

#[test]
fn strangers_hellos_are_answered_a_hundred_times_a_second_and_a_member_comes_in() {
    let place = Place::new("hellos");
    let [hub_id, _] = place.members(["hub", "ann"]);
    let mut hub = place.start("hub", &["--listen", "127.0.0.1:0"]);
    let (address, hello, answered) = (hub.address(), hello(), AtomicUsize::new(0));
    let (begin, is_over) = (Instant::now(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    let mut stream = std::net::TcpStream::connect(&address).unwrap();
                    stream.write_all(&hello).unwrap();
                    let is_answered = stream.read(&mut [0; 64]).is_ok_and(|read| read > 0);
                    answered.fetch_add(is_answered.into(), Ordering::Relaxed);
                }
            });
        }
        while answered.load(Ordering::Relaxed) < 50 {
            std::thread::yield_now();
        }
        let mut ann = place.start(
            "ann",
            &["--no-listen", "--dial", &format!("{hub_id}@{address}")],
        );
        ann.link_up(&hub_id);
        is_over.store(true, Ordering::Relaxed);
    });
    let most = 2 + begin.elapsed().as_millis() / 10;
    assert!(
        answered.load(Ordering::Relaxed) as u128 <= most,
        "{answered:?} of {most}"
    );
}

#[test]
fn of_strangers_a_bot_tells_ten_times_a_minute() {
    let place = Place::new("strangers");
    let [hub_id, ann_id] = place.members(["hub", "ann"]);
    let mut hub = place.start("hub", &["--listen", "127.0.0.1:0", "--plain"]);
    let address = hub.address();
    for _ in 0..30 {
        let mut stranger = std::net::TcpStream::connect(&address).unwrap();
        stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        // Closed, with or without a reset.
        let _ = stranger.read_to_end(&mut Vec::new());
    }
    let _ann = place.start(
        "ann",
        &[
            "--no-listen",
            "--plain",
            "--dial",
            &format!("{hub_id}@{address}"),
        ],
    );
    hub.link_up(&ann_id);
    assert_eq!(
        hub.seen
            .iter()
            .filter(|(event, _)| event["event"] == "closed")
            .count(),
        10
    );
}

/// Another name, or TLS at one end only: both ends are told apart, and what to do.
#[test]
fn bots_that_were_started_differently_are_told_how() {
    let place = Place::new("mismatch");
    let [tls_id, bare_id, _] = place.members(["tls", "bare", "ann"]);
    let mut tls = place.start("tls", &["--listen", "127.0.0.1:0"]);
    let mut bare = place.start("bare", &["--listen", "127.0.0.1:0", "--plain"]);
    let (tls_at, bare_at) = (
        format!("{tls_id}@{}", tls.address()),
        format!("{bare_id}@{}", bare.address()),
    );
    for (at, community, plain, expected) in [
        (
            &tls_at,
            "test",
            &["--plain"][..],
            "the bot there speaks TLS, and this one runs without",
        ),
        (
            &bare_at,
            "test",
            &[],
            "the bot there runs without TLS, and this one does not",
        ),
        (&tls_at, "toast", &[], "compare its name at both ends"),
        (
            &bare_at,
            "toast",
            &["--plain"],
            "compare its name at both ends",
        ),
    ] {
        let args = [
            "run",
            "--key",
            "ann.key",
            "--members",
            "members.txt",
            "--no-listen",
            "--dial",
            at,
            "--community",
            community,
        ];
        let closed = place
            .spawn("ann", &[&args, plain].concat())
            .wait_for("closed", |_| true);
        assert!(closed.to_string().contains(expected), "{closed}");
    }
    let came = tls.wait_for("closed", |closed| {
        closed["reason"] == "peer error: wrong community or channel binding"
    });
    assert!(
        came["says"]
            .as_str()
            .unwrap()
            .starts_with("whoever came names another community"),
        "{came}"
    );
}

#[test]
fn a_liar_leads_nobody_into_its_own_machine() {
    let place = Place::new("hearsay");
    let [hub_id, liar_id, _] = place.members(["hub", "liar", "ann"]);
    let mut hub = place.start("hub", &["--listen", "127.0.0.1:0"]);
    let at = format!("{hub_id}@{}", hub.address());
    let trap = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    trap.set_nonblocking(true).unwrap();
    let find = |name, address: &str| {
        place.start(
            name,
            &[
                "--listen",
                "127.0.0.1:0",
                "--find",
                "--dial",
                &at,
                "--address",
                address,
            ],
        )
    };
    let _liar = find("liar", &trap.local_addr().unwrap().to_string());
    // Others reach it from afar, as far as its owner says.
    let mut ann = find("ann", "192.0.2.7:7000");
    let closed = ann.wait_for("closed", |closed| closed["peer"] == liar_id);
    assert!(
        closed["says"]
            .as_str()
            .unwrap()
            .ends_with("which leads nowhere from here"),
        "{closed}"
    );
    assert_eq!(
        trap.accept().unwrap_err().kind(),
        std::io::ErrorKind::WouldBlock
    );
}

#[test]
fn as_many_lines_as_anybody_pastes_are_posted_in_their_order() {
    let place = Place::new("paste");
    let [hub_id, _] = place.members(["hub", "ann"]);
    let mut hub = place.start("hub", &["--listen", "127.0.0.1:0"]);
    let mut ann = place.start(
        "ann",
        &[
            "--no-listen",
            "--dial",
            &format!("{hub_id}@{}", hub.address()),
        ],
    );
    ann.link_up(&hub_id);
    let lines: Vec<String> = (0..1500).map(|number| format!("line {number}")).collect();
    ann.say(
        &lines
            .iter()
            .map(|line| format!("post {line}\n"))
            .collect::<String>(),
    );
    hub.wait_for("post", |post| post["text"] == "line 1499");
    let posts = hub
        .seen
        .iter()
        .filter(|(event, _)| event["event"] == "post");
    assert!(
        posts
            .map(|(post, _)| post["text"].as_str().unwrap())
            .eq(&lines)
    );
    ann.say(
        &(0..1500)
            .map(|number| format!("put own/{number} value\n"))
            .collect::<String>(),
    );
    ann.wait_for("put", |put| put["place"] == "own/1499");
    assert!(!ann.has_said("error", |_| true));
    ann.say("put nowhere it goes");
    assert_eq!(
        ann.wait_for("error", |_| true)["typed"],
        "put nowhere it goes"
    );
    ann.stdin = None;
    let told = ann.wait_for("no_more_commands", |_| true);
    assert!(
        told["says"]
            .as_str()
            .unwrap()
            .contains("Ctrl-C or SIGTERM stops it"),
        "{told}"
    );
}

#[test]
fn a_stranger_and_a_second_bot_with_one_key_are_refused() {
    let place = Place::new("refused");
    let [hub_id, ann_id] = place.members(["hub", "ann"]);
    let mut hub = place.start("hub", &["--listen", "127.0.0.1:0"]);
    let dial = format!("{hub_id}@{}", hub.address());

    let stranger_id = place.keygen("stranger");
    let mut stranger = place.start("stranger", &["--no-listen", "--dial", &dial]);
    let closed = stranger.wait_for("closed", |_| true);
    assert_eq!(
        closed["reason"],
        "link closed by the peer: key is not a member of the community"
    );
    assert_eq!(closed["peer"], hub_id.as_str());
    assert!(closed["retry_in_ms"].as_u64().unwrap() > 0);
    let closed = hub.wait_for("closed", |_| true);
    assert_eq!(
        (&closed["reason"], &closed["peer"]),
        (
            &"link closed locally: key is not a member of the community".into(),
            &stranger_id.into()
        )
    );

    let leaf = ["--no-listen", "--dial", &dial];
    let mut ann = place.start("ann", &leaf);
    ann.link_up(&hub_id);
    let again = [
        "run",
        "--community",
        "test",
        "--key",
        "ann.key",
        "--members",
        "members.txt",
    ];
    let (status, message) = place.refusal(&[&again[..], &leaf].concat());
    assert_eq!(status, Some(1), "{message}");
    assert!(
        message.contains("ann.key.records is in use by another process"),
        "{message}"
    );
    let mut second = place.start(
        "ann",
        &[&leaf[..], &["--records", "second.records"]].concat(),
    );
    let closed = second.wait_for("closed", |_| true);
    assert_eq!(
        closed["reason"],
        "link closed by the peer: a link between these bots already exists"
    );
    assert!(
        closed["says"]
            .as_str()
            .unwrap()
            .contains("a second bot runs with the same key"),
        "{closed}"
    );
    hub.post("to ann");
    ann.wait_for("post", |post| post["origin"] == hub_id.as_str());
    assert!(
        ann.seen.iter().all(|(event, _)| event["event"] != "closed"),
        "the first link of {ann_id} is not disturbed"
    );
    assert!(second.quit().is_empty());
}

#[test]
fn a_bot_goes_on_without_stdin_and_tells_what_it_does_not_understand() {
    let place = Place::new("commands");
    let [hub_id, ann_id] = place.members(["hub", "ann"]);
    let mut hub = place.start("hub", &["--listen", "127.0.0.1:0"]);
    let dial = format!("{hub_id}@{}", hub.address());
    let mut ann = place.start("ann", &["--no-listen", "--dial", &dial]);
    hub.link_up(&ann_id);
    for (command, message) in [
        ("\n\nfrob", "`frob` is no command; type `help`"),
        ("post ", "there is nothing to post: write `post TEXT`"),
    ] {
        hub.say(command);
        assert_eq!(hub.wait_for("error", |_| true)["message"], message);
    }
    let long = "x".repeat(64 * 1024);
    hub.say(&format!("post {long}"));
    let refused = hub.wait_for("error", |_| true);
    assert_eq!(
        refused["message"],
        "post body of 65536 bytes exceeds the limit of 64512 bytes"
    );
    ann.stdin
        .as_mut()
        .unwrap()
        .write_all(b"post \xff\x00\n")
        .unwrap();
    assert_eq!(hub.wait_for("post", |_| true)["hex"], "ff00");

    ann.say("stats");
    let stats = ann.wait_for("stats", |_| true);
    assert_eq!(
        (&stats["handshakes"], &stats["posts"], &stats["strangers"]),
        (&1.into(), &0.into(), &0.into())
    );

    ann.stdin = None;
    for text in ["one", "two"] {
        hub.post(text);
        ann.wait_for("post", |post| post["text"] == text);
    }
}

#[test]
fn a_dial_that_fails_says_why_and_when_it_is_tried_again() {
    let place = Place::new("unreachable");
    let [nobody_id, _] = place.members(["nobody", "ann"]);
    let mut ann = place.start(
        "ann",
        &["--no-listen", "--dial", &format!("{nobody_id}@127.0.0.1:1")],
    );
    let closed = ann.wait_for("closed", |closed| closed["peer"] == nobody_id);
    let reason = closed["reason"].as_str().expect("a text");
    assert!(
        reason.starts_with("the address could not be reached: Connection refused"),
        "{reason}"
    );
    assert!(
        closed["retry_in_ms"]
            .as_u64()
            .is_some_and(|wait| wait <= 1_500),
        "{closed}"
    );
}

#[test]
fn keys_are_made_once_and_for_their_owner_only() {
    let place = Place::new("keys");
    let id = place.keygen("ann");
    let file = place.path.join("ann.key");
    let mode = |name| {
        std::fs::metadata(place.path.join(name))
            .unwrap()
            .permissions()
            .mode()
            & 0o777
    };
    assert_eq!(mode("ann.key"), 0o600);
    let text = std::fs::read_to_string(&file).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    assert!(
        lines[0].starts_with("# SECRET") && lines[0].contains("never copy it to a second bot"),
        "{text}"
    );
    assert_eq!((lines.len(), lines[1].starts_with("botsecret1")), (2, true));

    let (status, message) = place.refusal(&["keygen", "ann.key"]);
    assert_eq!(status, Some(2));
    assert!(message.contains("ann.key is there already"), "{message}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), text);

    let output = place.run(&["id", "ann.key"]);
    assert_eq!(String::from_utf8(output.stdout).unwrap().trim(), id);
    assert!(output.stderr.is_empty());
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
    let output = place.run(&["id", "ann.key"]);
    assert_eq!(String::from_utf8(output.stdout).unwrap().trim(), id);
    assert!(
        String::from_utf8(output.stderr)
            .unwrap()
            .contains("other users could open ann.key, mode 644")
    );
    assert_eq!(mode("ann.key"), 0o600);

    // As a full disk or a crash leaves it.
    for none in ["", "# SECRET\n"] {
        place.write("new.key", none);
        let (status, message) = place.refusal(&["id", "new.key"]);
        assert!(
            status == Some(2)
                && message
                    .contains("new.key holds no key: make one with `interbot keygen new.key`")
        );
        let made = place.keygen("new");
        assert_eq!(
            String::from_utf8(place.run(&["id", "new.key"]).stdout)
                .unwrap()
                .trim(),
            made
        );
        assert_eq!(mode("new.key"), 0o600);
    }
    let script = "ulimit -f 0; trap '' XFSZ; \"$0\" keygen full.key";
    let full = Command::new("sh")
        .current_dir(&place.path)
        .args(["-c", script])
        .arg(bot().get_program())
        .output()
        .unwrap();
    let message = String::from_utf8(full.stderr).unwrap();
    assert!(
        full.status.code() == Some(1)
            && message.contains("there is no key: make room and try again"),
        "{message}"
    );
    assert!(!place.path.join("full.key").exists());
}

/// Records hold invitations that are not used yet.
#[test]
fn records_are_for_their_owner_only_also_those_of_before() {
    let place = Place::new("private");
    place.keygen("ann");
    place.settle("ann", &["found"]).invite();
    let records = place.path.join("ann.key.records");
    let mode = || std::fs::metadata(&records).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(), 0o600);
    std::fs::set_permissions(&records, PermissionsExt::from_mode(0o664)).unwrap();
    place.settle("ann", &["run"]).address();
    assert_eq!(mode(), 0o600);
}

#[test]
fn a_bot_that_does_not_start_says_why_and_what_to_do() {
    let place = Place::new("refusals");
    let [ann_id, bob_id] = place.members(["ann", "bob"]);
    place.write(
        "cut.txt",
        &format!("# everybody\n{ann_id}\n{}\n", &bob_id[..50]),
    );
    place.write("empty.txt", "# nobody yet\n");
    place.write("only-ann.txt", &ann_id);
    place.write("none.key", "# SECRET\n");
    place.write("cut.key", "# SECRET\nbotsecret1qqqq\n");
    place.write("public.key", &format!("{ann_id}\n"));
    let (bob, cut) = (
        format!("{bob_id}@127.0.0.1:1"),
        format!("{}@127.0.0.1:1", &bob_id[..50]),
    );
    let (no_port, itself) = (
        format!("{bob_id}@example.org"),
        format!("{ann_id}@127.0.0.1:1"),
    );
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();

    let listen = ["--listen", "127.0.0.1:0"];
    let dial = |peer| ["--no-listen", "--dial", peer];
    let wrong: [(i32, &str, &str, &[&str], &str); 15] = [
        (
            2,
            "missing.key",
            "members.txt",
            &listen,
            "missing.key cannot be read",
        ),
        (
            2,
            "none.key",
            "members.txt",
            &listen,
            "none.key holds no key: make one with `interbot keygen none.key`",
        ),
        (
            2,
            "cut.key",
            "members.txt",
            &listen,
            "cut.key:2: a bot's secret key must have 68 characters, found 14; copy it again in full",
        ),
        (
            2,
            "public.key",
            "members.txt",
            &listen,
            "public.key:1: a bot's secret key must start with `botsecret1`",
        ),
        (
            2,
            "ann.key",
            "missing.txt",
            &listen,
            "missing.txt cannot be read",
        ),
        (
            2,
            "ann.key",
            "empty.txt",
            &listen,
            "empty.txt names no bot: write one id a line",
        ),
        (
            2,
            "ann.key",
            "cut.txt",
            &listen,
            "cut.txt:3: a bot id must have 62 characters, found 50; copy it again in full",
        ),
        (2, "ann.key", "members.txt", &[], "--listen <ADDR>"),
        (
            2,
            "ann.key",
            "members.txt",
            &["--no-listen"],
            "--dial <ID@ADDR>",
        ),
        (
            2,
            "ann.key",
            "members.txt",
            &dial(&cut),
            "a bot id must have 62 characters, found 50; copy it again in full",
        ),
        (
            2,
            "ann.key",
            "members.txt",
            &dial(&bob_id),
            "there is no `@`",
        ),
        (
            2,
            "ann.key",
            "members.txt",
            &dial(&no_port),
            "behind the `@`: `example.org` is no address that others can dial: write HOST:PORT, such as",
        ),
        (
            2,
            "ann.key",
            "members.txt",
            &dial(&itself),
            "cannot dial the local bot's own id",
        ),
        (
            2,
            "ann.key",
            "only-ann.txt",
            &dial(&bob),
            "is to be dialled, but not in only-ann.txt: add it there first",
        ),
        (
            1,
            "ann.key",
            "members.txt",
            &["--listen", &taken],
            "name another address with --listen",
        ),
    ];
    for (status, key, members, more, expected) in wrong {
        let args = [
            &[
                "run",
                "--community",
                "test",
                "--key",
                key,
                "--members",
                members,
            ],
            more,
        ]
        .concat();
        let (found, message) = place.refusal(&args);
        assert!(message.contains(expected), "{args:?}: {message}");
        assert_eq!(found, Some(status), "{message}");
    }

    // Records of another bot, and a file that is none.
    let mut ann = place.start("ann", &listen);
    ann.address();
    ann.post("hello");
    ann.kill();
    place.write("text.records", "no database");
    for (records, expected) in [
        (
            "ann.key.records",
            format!("the stored state belongs to another bot, {ann_id}"),
        ),
        (
            "text.records",
            "text.records are damaged: it is no file with records".to_string(),
        ),
    ] {
        let args = [
            &[
                "run",
                "--community",
                "test",
                "--key",
                "bob.key",
                "--members",
                "members.txt",
            ],
            &listen[..],
        ]
        .concat();
        let (status, message) = place.refusal(&[&args[..], &["--records", records]].concat());
        assert!(message.contains(&expected), "{message}");
        assert_eq!(status, Some(2), "{message}");
    }
}

/// Starts one voter per name, in a community with the default rules.
fn voters(place: &Place, names: &[&'static str]) -> Vec<Running> {
    let mut bots = vec![place.settle(names[0], &["found", "--name", names[0]])];
    for name in &names[1..] {
        let line = bots[0].invite();
        let mut applicant = place.settle(name, &["join", &line, "--name", name]);
        let id = applicant.wait_for("community", |_| true)["this_bot"].clone();
        approve(&mut bots[1..], "make a voter", id.as_str().unwrap());
        bots.push(applicant);
        for bot in &mut bots {
            bot.wait_for("member_changed", |it| {
                it["who"] == id && it["status"] == "validator"
            });
        }
    }
    bots
}

/// Has each bot vote yes as soon as it shows the proposal with this `action` and subject.
fn approve(bots: &mut [Running], action: &str, who: &str) {
    for bot in bots {
        let proposed = bot.wait_for("proposed", |it| it["action"] == action && it["who"] == who);
        bot.say(&format!("vote {} yes", proposed["proposal"]));
    }
}

#[test]
fn proof_of_removal_verifies_unless_modified() {
    let place = Place::new("proof");
    let ids = ["ann", "bob", "cleo"].map(|name| place.keygen(name));
    let mut bots = voters(&place, &["ann", "bob", "cleo"]);
    let community = bots[0].wait_for("community", |_| true)["community"]
        .as_str()
        .unwrap()
        .to_string();
    bots[0].say("propose remove cleo cutoff=all the key was stolen");
    approve(&mut bots[1..2], "remove a member", &ids[2]);
    let removed = bots[2].wait_for("removed", |_| true);
    assert!(
        removed["says"]
            .as_str()
            .unwrap()
            .starts_with("This bot was removed by proposal 3 of "),
        "{removed}"
    );

    bots[0].wait_for("removed", |it| it["who"] == ids[2]);
    bots[0].say("explain 3 removal.proof\nexplain 3 ann.key");
    let explained = bots[0].wait_for("explanation", |_| true);
    bots[0].wait_for("error", |it| {
        it["message"]
            .as_str()
            .unwrap()
            .starts_with("cannot write ann.key")
    });
    let verified = place.run(&["verify", "removal.proof", "--community", &community]);
    let printed = String::from_utf8(verified.stdout).unwrap();
    assert_eq!(Value::from_iter(printed.lines()), explained["says"]);
    assert!(
        printed.contains("and void all its data passed (2 yes, 0 no of 3 voters)."),
        "{printed}"
    );

    let proof = std::fs::read(place.path.join("removal.proof")).unwrap();
    std::fs::write(place.path.join("cut.proof"), &proof[..proof.len() - 1]).unwrap();
    for (file, community, expected) in [
        ("cut.proof", &*community, "malformed proof file"),
        (
            "removal.proof",
            &"0".repeat(64),
            "belongs to another community",
        ),
        ("removal.proof", "c0ffee", "64 hexadecimal digits"),
    ] {
        let (status, message) = place.refusal(&["verify", file, "--community", community]);
        assert!(status == Some(2) && message.contains(expected), "{message}");
    }
}

/// The lines of JSON that `examples/README.md` shows: each one's event, and the names of its
/// fields.
fn shown_in_the_examples() -> Vec<(String, Vec<String>)> {
    let text = std::fs::read_to_string(Path::new(crate::ROOT).join("examples/README.md")).unwrap();
    let line = |rest: &str| {
        let (event, fields) = rest.split_once("}\n").unwrap().0.split_once('"').unwrap();
        let names = fields
            .split("\":")
            .filter_map(|before| Some(before.rsplit_once('"')?.1.to_owned()));
        (
            event.to_owned(),
            names.take(fields.matches("\":").count()).collect(),
        )
    };
    text.split("{\"event\":\"").skip(1).map(line).collect()
}

#[test]
fn the_examples_show_what_bots_print() {
    let place = Place::new("examples");
    let ids = ["ann", "bob", "cleo"].map(|name| place.keygen(name));
    let mut bots = voters(&place, &["ann", "bob", "cleo"]);
    bots[1].say("post hello\nput all/rules be kind\noffer weather rain till noon");
    bots[0].wait_for("post", |_| true);
    bots[0].wait_for("changed", |_| true);
    let until = Instant::now() + DEADLINE;
    while !bots[0].has_said("calling", |_| true) && Instant::now() < until {
        bots[0].say("call any weather");
        std::thread::sleep(Duration::from_millis(500));
    }
    bots[0].wait_for("call_over", |_| true);
    bots[0].say(&format!(
        "get all/rules\ndata\npropose remove {} too loud",
        ids[2]
    ));
    approve(&mut bots[1..2], "remove a member", &ids[2]);
    bots[0].wait_for("decided", |it| it["action"] == "remove a member");
    bots[0].say("health\nrecover ann");
    bots[0].wait_for("preview", |_| true);
    bots[0].wait_for("closed", |it| it["peer"] == ids[2]);
    let shown = shown_in_the_examples();
    assert!(shown.len() > 15, "{shown:?}");
    for (event, names) in shown {
        let has_all = |line: &Value| names.iter().all(|name| line.get(name).is_some());
        assert!(
            !names.is_empty() && bots.iter_mut().any(|bot| bot.has_said(&event, has_all)),
            "{event}: {names:?}"
        );
    }

    // Whoever founds again goes on.
    let before = bots[0].wait_for("community", |_| true)["community"].clone();
    bots.remove(0).quit();
    let mut again = place.settle("ann", &["found"]);
    assert_eq!(again.wait_for("community", |_| true)["community"], before);
    again.quit();
    // Other options change nothing, and it says so. It cannot listen there, and ends.
    let (_, said) = place.refusal(&[
        "found",
        "--key",
        "ann.key",
        "--listen",
        "192.0.2.7:1",
        "--preset",
        "simple-majority",
    ]);
    assert!(
        said.starts_with("warning: this bot resumes its existing community"),
        "{said}"
    );
    place.keygen("eve");
    let mut eve = place.settle("eve", &["found", "--preset", "simple-majority"]);
    eve.wait_for("community", |_| true);
    eve.quit();
    for (preset, is_warned) in [("simple-majority", false), ("default", true)] {
        let (_, said) = place.refusal(&[
            "found",
            "--key",
            "eve.key",
            "--listen",
            "192.0.2.7:1",
            "--preset",
            preset,
        ]);
        assert_eq!(said.starts_with("warning: "), is_warned, "{said}");
    }
}

#[test]
fn vote_cast_without_quorum_survives_a_kill() {
    let place = Place::new("killed");
    let [_, ann_id] = ["hub", "ann"].map(|name| place.keygen(name));
    let [mut hub, mut ann] = <[Running; 2]>::try_from(voters(&place, &["hub", "ann"]))
        .ok()
        .unwrap();
    hub.say("propose amend preset=fixed-threshold threshold=75 min-available=2 be careful");
    let proposed = ann.wait_for("proposed", |it| it["reason"] == "be careful");
    assert_eq!(
        proposed["changes"],
        Value::from_iter([
            "threshold 66 -> 75",
            "min-yes auto -> all",
            "min-available 1 -> 2"
        ])
    );
    ann.wait_for("voted", |it| it["proposal"] == 2);

    hub.signal("-STOP");
    ann.say("vote 2 yes");
    ann.wait_for("submitted", |it| it["proposal"] == 2);
    ann.kill();
    hub.signal("-CONT");
    let mut ann = place.settle("ann", &["run"]);
    hub.wait_for("voted", |it| it["proposal"] == 2 && it["voter"] == ann_id);
    ann.wait_for("decided", |it| {
        it["proposal"] == 2 && it["outcome"] == "passed"
    });
    ann.say("rules\nexplain");
    assert_eq!(ann.wait_for("rules", |_| true)["threshold"], "75");
    assert_eq!(ann.wait_for("decisions", |_| true)["count"], 2);
}

#[test]
fn invalid_membership_commands_are_refused_with_advice() {
    let place = Place::new("mistakes");
    let [ann_id, other_id] = ["ann", "other"].map(|name| place.keygen(name));
    let mut ann = place.settle("ann", &["found", "--name", "ann"]);
    for (command, message) in [
        ("vote yes 12", "type `vote NUMBER yes` or `vote NUMBER no`"),
        ("vote x yes", "`x` is not a proposal number"),
        ("withdraw 12", "proposal 12 is not open; `proposals` lists"),
        ("explain 12", "proposal 12 has not been decided"),
        (
            "propose remove bot1no",
            "no known bot has the name or id `bot1no`",
        ),
        (
            "propose remove ann cutoff=soon",
            "cutoff must be now, all or a duration",
        ),
        (
            "propose remove ann",
            "the change would leave too few validators",
        ),
        (
            &format!("propose admit {ann_id}"),
            "that bot is already a member",
        ),
        (
            &format!("propose promote {other_id}"),
            "that bot is not a member",
        ),
        (
            "propose admit missing.pem",
            "`missing.pem` is not a bot id, and cannot be read",
        ),
        (
            "propose amend colour=red",
            "unknown rule `colour`; the rules are: preset, voting-period,",
        ),
        (
            "propose amend threshold=50",
            "early threshold must be 51 to 100 percent",
        ),
        ("leave", "too few validators would remain; admit or promote"),
        ("leave now", "type `leave` alone"),
        (
            "recover ann height=9",
            "the ledger has no block at height 9",
        ),
        (
            "follow ibot1x",
            "expected a code that starts with `ibotcp1`",
        ),
        (
            "invite nowhere",
            "`nowhere` is no address that others can dial",
        ),
        ("invite for ever", "`ever` is not a duration"),
        ("health now", "usage: health: "),
        ("frob", "`frob` is not a command; type `help`"),
    ] {
        ann.say(command);
        let refusal = ann.wait_for("error", |_| true);
        assert!(
            refusal["message"].as_str().unwrap().starts_with(message),
            "{command}: {refusal}"
        );
    }
}

#[test]
fn a_bot_whose_community_cannot_be_says_why_and_what_to_do() {
    let place = Place::new("no-community");
    let [ann_id, bob_id] = place.members(["ann", "bob"]);
    let mut ann = place.settle("ann", &["found", "--records", "one.records"]);
    ann.say("invite 192.0.2.7:7000 for 1h");
    let line = ann.wait_for("invitation", |_| true)["line"]
        .as_str()
        .unwrap()
        .to_string();
    ann.quit();
    place
        .settle("ann", &["found", "--records", "two.records"])
        .invite();

    std::fs::copy(
        place.path.join("one.records"),
        place.path.join("damaged.records"),
    )
    .unwrap();
    let mut damaged = RecordFile::open(&place.path.join("damaged.records")).unwrap();
    damaged
        .put(&[interbot::StorageItem {
            key: "membership/genesis".into(),
            value: "?".into(),
        }])
        .unwrap();
    drop(damaged);

    let (ann, bob) = (
        ["--key", "ann.key", "--listen", "127.0.0.1:0"],
        ["--key", "bob.key", "--listen", "127.0.0.1:0"],
    );
    let (one, two) = (["--records", "one.records"], ["--records", "two.records"]);
    let list = ["--members", "members.txt", "--community", "test"];
    let long = "a".repeat(257);
    type Refused<'a> = (&'a [&'a str], &'a [&'a [&'a str]], &'a str);
    let refused: [Refused<'_>; 12] = [
        (
            &["found", "--text", &long],
            &[&ann],
            "the description one of at most 256",
        ),
        (
            &["join", &line, "--reason", &long],
            &[&bob],
            "--reason has 257 bytes, and the limit is 256",
        ),
        (
            &["join", &line],
            &[&ann, &["--records", "three.records"]],
            "the invitation is this bot's own: give it to",
        ),
        (&["join", &line[..120]], &[&ann], "the code was cut off"),
        (
            &["join", &line],
            &[&ann, &two],
            "two.records: the stored state belongs to another community",
        ),
        (
            &["run"],
            &[&list, &ann, &one],
            "one.records holds a community that votes on its members: go on in it with `interbot run",
        ),
        (
            &["run"],
            &[&ann],
            "ann.key.records holds no community: found one with `interbot found`, join one with",
        ),
        (
            &["run"],
            &[&bob, &one],
            &format!("the stored state belongs to another bot, {ann_id}"),
        ),
        (
            &["run"],
            &[&ann, &["--records", "damaged.records"]],
            "storage item `membership/genesis` is corrupted; move the file away",
        ),
        (
            &["found", "--voting-period", "10ms"],
            &[&ann],
            "`10ms` is not a duration",
        ),
        (
            &["found", "--voting-period", "0s"],
            &[&ann],
            "voting period must be 1 s to 366 days",
        ),
        (
            &["run"],
            &[&ann, &one, &["--dial", &format!("{ann_id}@127.0.0.1:1")]],
            "cannot dial the local bot's own id",
        ),
    ];
    for (command, args, expected) in refused {
        let (status, message) = place.refusal(&[command, &args.concat()].concat());
        assert!(
            message.contains(expected),
            "{command:?} {args:?}: {message}"
        );
        assert_eq!(status, Some(2), "{message}");
    }
    assert_ne!(ann_id, bob_id);
}

#[test]
fn a_start_that_came_to_nothing_is_begun_again() {
    let place = Place::new("begun");
    ["ann", "bob"]
        .iter()
        .for_each(|name| drop(place.keygen(name)));
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    // As a crash leaves it that comes while the file is made.
    place.write("ann.key.records.new", "interbot");
    let (status, message) = place.refusal(&["found", "--key", "ann.key", "--listen", &taken]);
    assert!(
        status == Some(1) && message.contains("name another address with --listen"),
        "{message}"
    );
    let (status, message) = place.refusal(&["run", "--key", "ann.key", "--no-listen"]);
    assert!(
        status == Some(2) && message.contains("ann.key.records holds no community: found one"),
        "{message}"
    );
    let mut ann = place.settle("ann", &["found"]);
    let line = ann.invite();
    let (status, message) = place.refusal(&["join", &line, "--key", "bob.key", "--listen", &taken]);
    assert!(
        status == Some(1) && message.contains("name another address with --listen"),
        "{message}"
    );
    // Not on the command line, which every user of the machine can read.
    place.write("line.txt", &format!("{line}\n"));
    place
        .settle("bob", &["join", "@line.txt"])
        .wait_for("joining", |it| it["state"] == "member");
}

#[test]
fn a_bot_with_a_damaged_file_says_so_and_comes_back_by_an_invitation() {
    let place = Place::new("damaged");
    let ids = ["ann", "bob", "cleo"].map(|name| place.keygen(name));
    let [mut ann, bob, _cleo] = <[Running; 3]>::try_from(voters(&place, &["ann", "bob", "cleo"]))
        .ok()
        .unwrap();
    bob.kill();
    let (whole, name) = (
        std::fs::read(place.path.join("bob.key.records")).unwrap(),
        b"membership/genesis",
    );
    let mut altered = whole.clone();
    // In every page that has it, the newest one among them.
    (0..whole.len())
        .filter(|at| whole[*at..].starts_with(name))
        .for_each(|at| altered[at] ^= 1);
    for odd in [&altered[..], &whole[..whole.len() / 2], &whole[..100], &[]] {
        std::fs::write(place.path.join("odd.records"), odd).unwrap();
        let (status, message) = place.refusal(&[
            "run",
            "--key",
            "bob.key",
            "--no-listen",
            "--records",
            "odd.records",
        ]);
        assert!(
            status == Some(2) && message.contains("the records odd.records are damaged"),
            "{message}"
        );
        assert!(
            message.contains("ask a member to type `invite rejoin`"),
            "{message}"
        );
    }
    std::fs::remove_file(place.path.join("bob.key.records")).unwrap();
    ann.say("invite rejoin");
    let invitation = ann.wait_for("invitation", |_| true);
    let mut bob = place.settle("bob", &["join", invitation["line"].as_str().unwrap()]);
    bob.wait_for("joining", |it| it["state"] == "member");
    // It is a voter as before, and its return took no proposal.
    bob.say("propose amend min-yes=3");
    assert_eq!(
        ann.wait_for("proposed", |it| it["author"] == ids[1])["proposal"],
        3
    );
}
