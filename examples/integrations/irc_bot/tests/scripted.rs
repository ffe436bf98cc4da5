//! Tests against a scripted server, for input that ngIRCd cannot produce: account tags, cloaks and
//! malformed lines. The tests with a real server are in `tests/system/integrations`.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use interbot::api;
use interbot_host::control::Client;
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(60);
const OWNERS: &str = r#"owners = [["$a:ann", "*!*@ann.example"], ["*!*@2001:db8:1:*"]]"#;

struct Bot {
    process: Child,
    listener: TcpListener,
    dir: TempDir,
}

impl Bot {
    fn start(more_settings: &str) -> Self {
        Self::start_with_tls(false, more_settings)
    }

    fn start_with_tls(tls: bool, more_settings: &str) -> Self {
        let (dir, listener) = (
            TempDir::new().unwrap(),
            TcpListener::bind("127.0.0.1:0").unwrap(),
        );
        let port = listener.local_addr().unwrap().port();
        let settings = format!(
            "server = '127.0.0.1'\nport = {port}\ntls = {tls}\nnickname = 'teabot'\n\
             channels = ['#tea', '#milk']\nlisten = '127.0.0.1:0'\n{more_settings}"
        );
        let file = dir.path().join("irc_bot.toml");
        std::fs::write(&file, settings).unwrap();
        let process = Command::new(env!("CARGO_BIN_EXE_irc_bot"))
            .arg(file)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Self {
            process,
            listener,
            dir,
        }
    }

    fn accept(&self) -> Server {
        let (stream, _) = self.listener.accept().unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Server(BufReader::new(stream))
    }

    /// Accepts the bot's connection, and lets it join `#tea`.
    fn welcome(&self) -> Server {
        let mut server = self.accept();
        server.expect("USER teabot");
        server.send(":server 001 teabot :Welcome");
        server.send(":server 422 teabot :No message of the day");
        assert_eq!(server.expect("JOIN"), "JOIN #tea,#milk");
        server.send(":teabot!~teabot@bot.example JOIN #tea");
        // The channel's history precedes the PONG. No test expects an answer to it.
        server.send(":eve!eve@old.example PRIVMSG #tea :history++");
        server.expect("PING interbot-");
        server
    }

    /// Renames the bot, which causes two notices: a proposal is opened, and it passes.
    #[tokio::main(flavor = "current_thread")]
    async fn cause_two_notices(&mut self) {
        let dir = self.dir.path().join("state");
        let client = Client::connect(&dir).await.unwrap();
        let change = api::ProposedChange::rename("teabot", "kettle");
        client.request(api::Propose::new(change)).await.unwrap();
        assert!(self.log().any(|line| line.starts_with("Proposal 1 passed")));
    }

    fn log(&mut self) -> impl Iterator<Item = String> {
        let lines = BufReader::new(self.process.stderr.as_mut().unwrap()).lines();
        lines.map(Result::unwrap)
    }

    fn first_log_line(&mut self) -> String {
        self.log().next().unwrap()
    }
}

impl Drop for Bot {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The server's end of a connection.
struct Server(BufReader<TcpStream>);

impl Server {
    fn send(&mut self, line: impl AsRef<[u8]>) {
        self.0
            .get_mut()
            .write_all(&[line.as_ref(), b"\r\n"].concat())
            .unwrap();
    }

    /// Returns the next line that contains `text`.
    fn expect(&mut self, text: &str) -> String {
        loop {
            let mut line = String::new();
            assert_ne!(
                self.0.read_line(&mut line).unwrap(),
                0,
                "no line with {text}"
            );
            if let Some(token) = line.strip_prefix("PING") {
                self.send(format!("PONG{}", token.trim_end()));
            }
            if line.contains(text) {
                return line.trim_end().to_owned();
            }
        }
    }

    #[track_caller]
    fn assert_answer(&mut self, line: impl AsRef<[u8]>, expected: &str) {
        let line = line.as_ref();
        let is_private = String::from_utf8_lossy(line).contains("PRIVMSG teabot");
        self.send(line);
        let answer = self.expect(if is_private { "NOTICE" } else { "PRIVMSG" });
        assert!(answer.contains(expected), "{answer}");
    }

    /// Checks that no notice precedes the answer to a visitor.
    #[track_caller]
    fn assert_no_notice(&mut self) {
        self.assert_answer(
            ":bob!~b@bob.example PRIVMSG teabot :karma tea",
            "NOTICE bob",
        );
    }
}

#[test]
fn owner_is_recognised_only_by_account_or_host() {
    let bot = Bot::start(OWNERS);
    let mut server = bot.welcome();
    for impostor in [
        ":ann!~ann@eve.example",
        "@account=eve :ann!~ann@eve.example",
        "@account=* :ann!~ann@*",
        ":ann!~ann@2001:db8:2::1",
    ] {
        server.assert_answer(
            format!("{impostor} PRIVMSG teabot :vote 1 yes"),
            "only for this bot's owners",
        );
    }
    for owner in [
        "@time=x;account=Ann :ann_!~x@cafe.example",
        ":ann_!~x@ann.example",
    ] {
        server.send(format!("{owner} PRIVMSG #tea :!invite"));
        server.expect("NOTICE ann_ :Send this invitation");
        assert!(server.expect("NOTICE").starts_with("NOTICE ann_ ibot1"));
    }
}

#[test]
fn ban_of_owners_current_host_or_bots_cloak_is_refused() {
    let bot = Bot::start(OWNERS);
    let mut server = bot.welcome();
    let ban =
        |mask| format!("@account=ann :ann!~x@cafe.example PRIVMSG teabot :ban add {mask} spam");
    server.assert_answer(ban("x*!*@cafe.example"), "endorses");
    server.assert_answer(ban("*!*@cafe.example"), "this bot's owner");
    server.send(":server 396 teabot bots/tea :is now your visible host");
    server.assert_answer(ban("*!*@bots/*"), "matches this bot");
}

#[test]
fn malformed_lines_do_not_end_the_connection() {
    let bot = Bot::start(OWNERS);
    let mut server = bot.welcome();
    server.assert_answer(
        b":bob!~b@bob.example PRIVMSG #tea :!what caf\xe9",
        "not valid UTF-8",
    );
    for line in [
        &b"\xff\xfe"[..],
        b"",
        b":",
        b"@",
        b": :",
        b"MODE",
        b":x MODE #tea +zzz",
        b"\x01",
    ] {
        server.send(line);
    }
    server.assert_answer(
        ":bob!~b@bob.example PRIVMSG #tea :\x02!learn\x02 tea = \x0304hot",
        "#tea :\u{200b}bob: \u{200b}Learned `tea`",
    );
}

#[test]
fn flood_of_visitors_does_not_lock_out_the_owner() {
    let bot = Bot::start(OWNERS);
    let mut server = bot.welcome();
    for number in 0..1_000 {
        server.send(format!(
            ":eve{number}!~e@host{number}.example PRIVMSG teabot :help"
        ));
    }
    server.send(":ann!~ann@ann.example PRIVMSG teabot :status");
    let is_for_owner = |_: &u32| server.expect("NOTICE").starts_with("NOTICE ann ");
    assert!((0..20).find(is_for_owner).is_some());
}

#[test]
fn notices_wait_until_the_owner_is_known_to_be_present() {
    let check = |lines: &[&str]| {
        let mut bot = Bot::start(OWNERS);
        let mut server = bot.welcome();
        lines.iter().for_each(|line| server.send(line));
        server.assert_no_notice();
        bot.cause_two_notices();
        server.expect("WHOIS ann");
        server.expect("WHOIS ann");

        // Neither the owner's departure nor a stranger with her nickname releases a notice.
        server.send(":ann!~ann@ann.example QUIT :bye");
        server.send(":server 311 teabot ann ~eve eve.example * :Eve");
        server.send(":server 330 teabot ann eve :is logged in as");
        server.assert_no_notice();

        server.send(":server 330 teabot ann ann :is logged in as");
        server.expect("NOTICE ann :Proposal 1");
        server.expect("WHOIS ann");
        server.send(":server 311 teabot ann ~ann ann.example * :Ann");
        server.expect("NOTICE ann :Proposal 1 passed");
    };

    let join = ":ann!~ann@ann.example JOIN #tea";
    let absences: [&[&str]; 6] = [
        &[":ann!~ann@ann.example NOTICE teabot :in private"],
        &[join, ":ann!~ann@ann.example PART #tea"],
        &[join, ":ann!~ann@ann.example QUIT :bye"],
        &[join, ":ann!~ann@cafe.example NICK away"],
        &[join, ":op!~op@op.example KICK #tea ANN"],
        &[join, ":op!~op@op.example KICK #tea teabot"],
    ];
    std::thread::scope(|scope| {
        for lines in absences {
            scope.spawn(move || check(lines));
        }
    });
}

#[test]
fn refused_channel_is_reported_and_joined_after_the_login() {
    let mut bot = Bot::start(OWNERS);
    let mut server = bot.welcome();
    server.send(":server 477 teabot #tea :You need an account to speak");
    server.send(":server 477 teabot bob :You need an account to message this user");
    server.send(":server 477 teabot #milk :You need an account to join");
    server.send(":server 900 teabot teabot!~teabot@bot.example teabot :You are logged in");
    assert_eq!(server.expect("JOIN"), "JOIN #milk");

    let refusal = bot.log().find(|line| line.starts_with("Cannot join"));
    assert_eq!(
        refusal.unwrap(),
        "Cannot join #milk: You need an account to join"
    );
}

#[test]
fn ping_is_left_out_once_the_server_has_answered_names() {
    let bot = Bot::start(OWNERS);
    let mut server = bot.welcome();
    assert_eq!(server.expect("NAMES"), "NAMES interbot-1");
    server.send(":server 366 teabot interbot-1 :End of NAMES");

    server.send(":teabot!~teabot@bot.example JOIN #milk");
    assert_eq!(server.expect("interbot-"), "NAMES interbot-2");
    server.send(":eve!eve@old.example PRIVMSG #milk :history++");
    server.send(":server 366 teabot interbot-2 :End of NAMES");
    server.assert_answer(":eve!eve@old.example PRIVMSG #milk :tea++", "`tea`");
}

#[test]
fn unavailable_nickname_is_replaced_and_unavailable_channel_reported() {
    let mut bot = Bot::start(OWNERS);
    let mut server = bot.accept();
    server.expect("USER teabot");
    server.send(":server 437 * teabot :Nick/channel is temporarily unavailable");
    assert_eq!(server.expect("NICK"), "NICK teabot_");

    server.send(":server 001 teabot_ :Welcome");
    server.send(":server 437 teabot_ #tea :Nick/channel is temporarily unavailable");
    server.send("PING :next");
    assert_eq!(server.expect(""), "PONG next");
    assert!(bot.log().any(|line| line.starts_with("Cannot join #tea")));
}

#[test]
fn server_that_is_silent_in_the_tls_handshake_is_given_up() {
    let mut bot = Bot::start_with_tls(true, OWNERS);
    let mut server = bot.accept();
    // This fails after `TIMEOUT`, unless the bot closes the connection.
    std::io::copy(&mut server.0, &mut std::io::sink()).unwrap();
    let line = bot.first_log_line();
    assert!(line.ends_with("the server does not answer; reconnecting in 5 s"));
}

#[test]
fn wrong_server_password_is_reported() {
    let mut bot = Bot::start(&format!("{OWNERS}\nserver_password = 'wrong'"));
    let mut server = bot.accept();
    server.expect("PASS wrong");
    server.send(":server 464 teabot :Password incorrect");
    assert!(
        bot.first_log_line()
            .ends_with("the server has rejected `server_password`; reconnecting in 5 s")
    );
}

#[test]
fn error_in_the_settings_names_the_line_but_not_the_password() {
    for slip in ["= hunter4711", "= 'hunter4711", ": 'hunter4711'", "= 4711"] {
        let mut bot = Bot::start(&format!("nickserv_password {slip}\n{OWNERS}"));
        let output: String = bot.log().collect();
        let (_, message) = output.split_once("irc_bot.toml:7: ").expect(&output);
        assert!(!message.contains("4711"), "{message}");
    }
}

#[test]
fn owner_without_host_is_rejected() {
    for (owners, expected) in [
        ("[]", "add your account"),
        ("[['ann']]", "any user could match"),
        ("[['$a:*']]", "any user could match"),
    ] {
        let message = Bot::start(&format!("owners = {owners}")).first_log_line();
        assert!(message.contains(expected), "{message}");
    }
}
