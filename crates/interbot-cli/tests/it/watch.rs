//! `interbot watch` and `interbot page`: what they show of a community, and who may vote.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    reason = "a test that panics has failed; its helpers are no tests to clippy"
)]

#[allow(dead_code, reason = "the program uses the rest")]
#[path = "../../src/look/screen.rs"]
mod screen;
#[allow(dead_code, reason = "the same")]
#[path = "../../src/look/snapshot.rs"]
mod snapshot;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::KeyCode;
use screen::{Screen, ScreenCommand};
use serde_json::{Value, json};
use snapshot::Snapshot;

/// Longest wait for anything: many times what a slow, busy machine takes.
const DEADLINE: Duration = Duration::from_secs(60);

fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + DEADLINE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < end, "{what} did not come");
        sleep(Duration::from_millis(50));
    }
}

fn picture(screen: &mut Screen, now: &Snapshot, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| screen.draw(frame, now)).unwrap();
    terminal.backend().to_string()
}

#[test]
fn a_terminal_shows_the_community() {
    let golden = |file: &str| {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/golden/watch")
            .join(file)
    };
    let now: Snapshot =
        serde_json::from_slice(&std::fs::read(golden("snapshot.json")).unwrap()).unwrap();
    let mut screen = Screen::default();
    let mut shown = picture(&mut screen, &now, 80, 24) + &picture(&mut screen, &now, 120, 40);

    // A vote is confirmed first, and is the one that was shown.
    screen.on_key(KeyCode::Tab, &now);
    assert_eq!(screen.on_key(KeyCode::Char('y'), &now), None);
    shown += &picture(&mut screen, &now, 80, 24);
    let proposal = now.proposals[0]["proposal_id"]
        .as_str()
        .unwrap()
        .to_string();
    let later = Snapshot {
        proposals: Vec::new(),
        ..now.clone()
    };
    assert_eq!(
        screen.on_key(KeyCode::Enter, &later),
        Some(ScreenCommand::Vote {
            proposal,
            choice: "yes"
        })
    );
    // Decisions stand below the open proposals.
    now.proposals
        .iter()
        .for_each(|_| drop(screen.on_key(KeyCode::Down, &now)));
    assert_eq!(screen.on_key(KeyCode::Char('n'), &now), None);
    assert_eq!(
        screen.notice,
        "choose an open proposal first, with Tab and the arrows"
    );
    screen.on_key(KeyCode::Enter, &now);
    shown += &picture(&mut screen, &now, 80, 24);
    assert_eq!(
        (
            screen.on_key(KeyCode::Esc, &now),
            screen.on_key(KeyCode::Esc, &now)
        ),
        (None, Some(ScreenCommand::Quit))
    );

    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        std::fs::write(golden("screens.txt"), &shown).unwrap();
    }
    let expected =
        std::fs::read_to_string(golden("screens.txt")).expect("INTERBOT_WRITE_GOLDEN=1 writes it");
    assert!(shown == expected, "{shown}");

    // Whatever the size, and with nothing to show.
    for (width, height) in [(1, 1), (7, 3), (20, 9), (300, 100)] {
        for now in [&now, &Snapshot::default()] {
            screen.on_key(KeyCode::Enter, now);
            picture(&mut screen, now, width, height);
        }
    }
}

/// Ends with the test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Village {
    path: PathBuf,
    _bots: Vec<Process>,
}

impl Village {
    /// Starts three voters with the default rules.
    fn new(test: &str) -> Self {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("watch-{test}"));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).unwrap();
        let mut village = Self {
            path,
            _bots: Vec::new(),
        };
        village.start("ann", &["found"]);
        for (name, voters) in [("bob", 2), ("cleo", 3)] {
            let invitation = village.ask("ann", json!({ "method": "invite" }));
            village.start(name, &["join", invitation["line"].as_str().unwrap()]);
            until("the admission", || {
                village.ask(
                    "bob",
                    json!({ "method": "vote", "proposal": 2, "choice": "yes" }),
                );
                let has_all = |bot: &&str| {
                    village.ask(bot, json!({ "method": "status" }))["voters"] == voters
                };
                ["ann", "bob", name].iter().all(has_all).then_some(())
            });
        }
        village
    }

    fn interbot(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_interbot"));
        command
            .current_dir(&self.path)
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        command
    }

    fn start(&mut self, name: &str, how: &[&str]) {
        let args = [
            how,
            &["--json", "--folder", name, "--listen", "127.0.0.1:0"],
        ]
        .concat();
        let log = std::fs::File::create(self.path.join(format!("{name}.log"))).unwrap();
        self._bots
            .push(Process(self.interbot(&args).stdout(log).spawn().unwrap()));
        until(name, || {
            UnixStream::connect(self.path.join(name).join("socket")).ok()
        });
    }

    fn ask(&self, name: &str, request: Value) -> Value {
        let mut stream = UnixStream::connect(self.path.join(name).join("socket")).unwrap();
        writeln!(stream, "{request}").unwrap();
        let lines = BufReader::new(stream)
            .lines()
            .map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        let answer = lines
            .into_iter()
            .find(|line| line.get("event").is_none())
            .unwrap();
        answer["result"].clone()
    }

    /// Opens a proposal that needs one more vote, and returns its number.
    fn propose(&self) -> Value {
        let request = json!({ "method": "propose", "amend": { "min-yes": "3" }, "reason": "<b onclick=x>we are few</b>" });
        self.ask("ann", request)["proposal"].clone()
    }

    /// The page of a bot, its address, and its token.
    fn page(&self, name: &str) -> (Process, String, String) {
        let mut page = Process(
            self.interbot(&["page", "--folder", name, "--listen", "127.0.0.1:0"])
                .spawn()
                .unwrap(),
        );
        let mut lines = BufReader::new(page.0.stdout.take().unwrap())
            .lines()
            .map(Result::unwrap);
        let address = lines.next().unwrap()["http://".len()..]
            .split('/')
            .next()
            .unwrap()
            .to_string();
        let token = lines
            .next()
            .unwrap()
            .split(['#', ' '])
            .nth(1)
            .unwrap()
            .to_string();
        (page, address, token)
    }
}

/// What a server says to a plain client.
fn http(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn a_page_is_for_all_to_read_and_for_its_owner_to_vote() {
    let village = Village::new("page");
    let proposal = village.propose();
    let (_page, address, token) = village.page("bob");
    until("the proposal", || {
        let all = village.ask("bob", json!({ "method": "proposals" }));
        (all[0]["proposal"] == proposal).then_some(())
    });

    let page = http(
        &address,
        &format!("GET / HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n"),
    );
    assert!(
        page.starts_with("HTTP/1.1 200")
            && page.contains("content-security-policy: default-src 'none'"),
        "{page}"
    );
    assert!(!page.contains("NONCE") && !page.contains(&token));
    // No other site reads it under its own name.
    let stolen = http(
        &address,
        "GET /events HTTP/1.1\r\nhost: evil.example\r\nconnection: close\r\n\r\n",
    );
    assert!(stolen.starts_with("HTTP/1.1 403"), "{stolen}");

    // What happens comes by itself.
    let mut events = TcpStream::connect(&address).unwrap();
    write!(events, "GET /events HTTP/1.1\r\nhost: {address}\r\n\r\n").unwrap();
    let mut snapshots = BufReader::new(events)
        .lines()
        .map(Result::unwrap)
        .filter_map(|line| {
            let json = line.strip_prefix("data: ")?.to_string();
            Some(serde_json::from_str::<Snapshot>(&json).unwrap())
        });
    assert!(snapshots.any(|now| now.proposals.len() == 1 && now.members.len() == 3));

    // More browsers than 64 wait for their turn.
    let crowd: Vec<TcpStream> = (0..70)
        .map(|_| TcpStream::connect(&address).unwrap())
        .collect();
    let mut late = TcpStream::connect(&address).unwrap();
    write!(late, "GET / HTTP/1.1\r\nhost: {address}\r\n\r\n").unwrap();
    late.set_read_timeout(Some(Duration::from_millis(200)))
        .unwrap();
    assert!(late.read(&mut [0; 1]).is_err());
    drop(crowd);
    late.set_read_timeout(Some(DEADLINE)).unwrap();
    late.read_exact(&mut [0; 1]).unwrap();
    drop(late);

    let vote = |given: &str, more: &str| {
        let ballot = json!({ "proposal": proposal, "choice": "yes" }).to_string();
        let length = ballot.len();
        let head = format!(
            "POST /vote HTTP/1.1\r\nhost: {address}\r\nauthorization: Bearer {given}\r\n{more}"
        );
        http(
            &address,
            &format!("{head}content-length: {length}\r\nconnection: close\r\n\r\n{ballot}"),
        )
    };
    for (given, more, why) in [
        ("", "", "open the link with the token"),
        (&token[1..], "", "open the link with the token"),
        (&token, "origin: http://evil.example\r\n", "another site"),
        (&token, "origin: null\r\n", "another site"),
    ] {
        let refused = vote(given, more);
        assert!(
            refused.starts_with("HTTP/1.1 403") && refused.contains(why),
            "{refused}"
        );
    }
    let head = format!(
        "POST /vote HTTP/1.1\r\nhost: {address}\r\nauthorization: Bearer {token}\r\nconnection: close\r\n"
    );
    let long = http(
        &address,
        &format!("{head}content-length: 2000\r\n\r\n{}", "x".repeat(2_000)),
    );
    assert!(long.starts_with("HTTP/1.1 400"), "{long}");
    assert_eq!(
        village.ask("bob", json!({ "method": "proposals" }))[0]["your_vote"],
        Value::Null
    );
    let taken = vote(&token, &format!("origin: http://{address}\r\n"));
    assert!(taken.starts_with("HTTP/1.1 200"), "{taken}");
    assert!(
        snapshots.any(|now| now.proposals.is_empty() || now.proposals[0]["your_vote"] == "yes")
    );
}

/// A browser, spoken to over its pipe: one JSON object after the other, each ended by a zero byte.
struct Browser {
    process: Process,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
    session: Value,
    last: u64,
    /// What the page complained of.
    complaints: Vec<Value>,
}

impl Browser {
    fn open(profile: &Path) -> Self {
        let command = r#"exec chromium --headless=new --no-sandbox --disable-gpu --disable-dev-shm-usage --remote-debugging-pipe \
            --user-data-dir="$0" 3<&0 4>&1 >/dev/null 2>&1 </dev/null"#;
        let mut process = Command::new("sh");
        process
            .args(["-c", command])
            .arg(profile)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = Process(process.spawn().unwrap());
        let (to, from) = (
            process.0.stdin.take().unwrap(),
            BufReader::new(process.0.stdout.take().unwrap()),
        );
        let mut browser = Self {
            process,
            to,
            from,
            session: Value::Null,
            last: 0,
            complaints: Vec::new(),
        };
        let tab = browser.tell("Target.createTarget", json!({ "url": "about:blank" }))["targetId"]
            .clone();
        let session = browser.tell(
            "Target.attachToTarget",
            json!({ "targetId": tab, "flatten": true }),
        );
        browser.session = session["sessionId"].clone();
        for part in ["Page.enable", "Log.enable", "Runtime.enable"] {
            browser.tell(part, json!({}));
        }
        browser
    }

    fn write(&mut self, method: &str, params: &Value) -> u64 {
        self.last += 1;
        let mut message = json!({ "id": self.last, "method": method, "params": params });
        if self.session.is_string() {
            message["sessionId"] = self.session.clone();
        }
        write!(self.to, "{message}\0").unwrap();
        self.last
    }

    fn tell(&mut self, method: &str, params: Value) -> Value {
        let id = self.write(method, &params);
        loop {
            let mut message = Vec::new();
            self.from.read_until(0, &mut message).unwrap();
            message.pop();
            let message: Value = serde_json::from_slice(&message).expect("the browser runs");
            match message["method"].as_str() {
                // The owner is sure.
                Some("Page.javascriptDialogOpening") => {
                    self.write("Page.handleJavaScriptDialog", &json!({ "accept": true }));
                }
                Some("Log.entryAdded" | "Runtime.exceptionThrown") => self.complaints.push(message),
                _ if message["id"] == id => return message["result"].clone(),
                _ => {}
            }
        }
    }

    fn read(&mut self, expression: &str) -> Value {
        let answer = self.tell(
            "Runtime.evaluate",
            json!({ "expression": expression, "returnByValue": true }),
        );
        answer["result"]["value"].clone()
    }

    fn wait_for(&mut self, expression: &str) {
        until(expression, || (self.read(expression) == true).then_some(()));
    }
}

/// Texts whose colour is too near to what is behind them, by the 4.5 : 1 of WCAG 2.2 (1.4.3).
const PALE: &str = r#"(() => {
    const parts = colour => colour.match(/[\d.]+/g).map(Number);
    const light = colour => {
        const [red, green, blue] = parts(colour).map(part => part / 255)
            .map(part => part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4);
        return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
    };
    const behind = node => {
        const colour = getComputedStyle(node).backgroundColor;
        return parts(colour)[3] === 0 ? behind(node.parentElement) : colour;
    };
    const hasText = node => [...node.childNodes].some(part => part.nodeType === Node.TEXT_NODE && part.data.trim());
    const texts = [...document.querySelectorAll("body *")].filter(node => hasText(node) && node.checkVisibility());
    const ratio = node => {
        const [one, other] = [light(getComputedStyle(node).color), light(behind(node))];
        return Math.max(one, other) / Math.min(one, other);
    };
    return texts.length < 20 ? "there are few texts" : texts.filter(node => ratio(node) < 4.5).map(node => `${ratio(node)}: ${node.textContent}`).join();
})()"#;

/// A phone and a desk, by day and by night.
fn check_looks(browser: &mut Browser) {
    let mut backs = Vec::new();
    for (width, height) in [(390, 844), (1_280, 800)] {
        let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 1_000 });
        browser.tell("Emulation.setDeviceMetricsOverride", size);
        for scheme in ["light", "dark"] {
            let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
            browser.tell(
                "Emulation.setEmulatedMedia",
                json!({ "features": features }),
            );
            // What is too wide makes a phone's whole page wider.
            assert_eq!(browser.read("innerWidth"), width, "{scheme}");
            assert_eq!(
                browser.read("document.documentElement.scrollWidth <= innerWidth"),
                true,
                "{scheme}, {width} wide"
            );
            assert_eq!(browser.read(PALE), "", "{scheme}, {width} wide");
            backs.push(browser.read("getComputedStyle(document.body).backgroundColor"));
        }
    }
    assert!(
        backs[0] != backs[1] && backs[..2] == backs[2..],
        "{backs:?}"
    );
}

#[test]
#[ignore = "it takes Chromium, which `.ci/run browser` installs"]
fn a_browser_shows_the_community_and_votes() {
    let village = Village::new("browser");
    village.propose();
    let (page, address, token) = village.page("bob");
    let mut browser = Browser::open(&village.path.join("profile"));
    browser.tell(
        "Page.navigate",
        json!({ "url": format!("http://{address}/") }),
    );
    browser.wait_for("document.querySelectorAll('#members li').length === 3");
    browser.wait_for(
        "document.querySelector('#proposals').textContent.includes('<b onclick=x>we are few</b>')",
    );
    assert_eq!(
        browser.read("document.querySelectorAll('button').length"),
        0,
        "only its token lets vote"
    );
    check_looks(&mut browser);

    browser.tell("Page.navigate", json!({ "url": "about:blank" }));
    browser.tell(
        "Page.navigate",
        json!({ "url": format!("http://{address}/#{token}") }),
    );
    browser.wait_for("document.querySelectorAll('#proposals button').length === 2");
    assert_eq!(
        browser.read("location.hash"),
        "",
        "the token does not stay in sight"
    );
    check_looks(&mut browser);
    browser.read("document.querySelector('#proposals button').click()");
    browser
        .wait_for("document.querySelector('#notice').textContent.startsWith('This bot votes yes')");
    // Two of three decide it, after two admissions.
    browser.wait_for("document.querySelectorAll('#decisions li').length === 3");
    browser.wait_for(
        "document.querySelector('#decisions li').textContent.includes('2 yes, 0 no of 3 voters')",
    );
    browser.read("document.querySelectorAll('details').forEach(one => one.open = true)");
    check_looks(&mut browser);
    assert!(browser.complaints.is_empty(), "{:#?}", browser.complaints);

    drop(page);
    browser.wait_for("document.querySelector('#trouble').textContent.includes('is not reached')");
    browser.session = Value::Null;
    browser.write("Browser.close", &json!({}));
    let _ = browser.process.0.wait();
}
