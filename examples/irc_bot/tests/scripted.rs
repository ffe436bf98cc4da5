//! The bot against a server that says what the test wants: accounts, imitators, floods, and lines
//! that are broken.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(60);

struct Bot(Child, PathBuf);

impl Bot {
    /// Starts the bot in an empty folder.
    fn start(name: &str, port: u16, more: &str) -> Self {
        let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
        let _ = std::fs::remove_dir_all(&folder);
        std::fs::create_dir_all(&folder).expect("the folder is writable");
        let settings = format!(
            "server = \"127.0.0.1\"\nport = {port}\ntls = false\nnickname = \"teabot\"\nchannels = [\"#tea\", \"#milk\"]\n\
             owners = [\"account:ann\", \"*!*@ann.example\"]\nlisten = \"127.0.0.1:0\"\n{more}"
        );
        std::fs::write(folder.join("irc_bot.toml"), settings).expect("the folder is writable");
        let mut command = Command::new(env!("CARGO_BIN_EXE_irc_bot"));
        Self(
            command
                .current_dir(&folder)
                .stderr(Stdio::piped())
                .spawn()
                .expect("it was built"),
            folder,
        )
    }
}

impl Drop for Bot {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
        let _ = std::fs::remove_dir_all(&self.1);
    }
}

/// The server's end of a connection.
struct Server(BufReader<TcpStream>);

impl Server {
    fn accept(listener: &TcpListener) -> Self {
        let (stream, _) = listener.accept().expect("the bot comes");
        stream.set_read_timeout(Some(SOON)).expect("a socket");
        Self(BufReader::new(stream))
    }

    fn say(&mut self, line: &[u8]) {
        self.0
            .get_mut()
            .write_all(&[line, b"\r\n"].concat())
            .expect("the bot is there");
    }

    /// The next line with this in it.
    fn hear(&mut self, wanted: &str) -> String {
        loop {
            let mut line = String::new();
            assert!(
                self.0.read_line(&mut line).expect("the bot says it soon") > 0,
                "the bot left before {wanted}"
            );
            if let Some(ping) = line.strip_prefix("PING") {
                self.say(format!("PONG{}", ping.trim_end()).as_bytes());
            }
            if line.contains(wanted) {
                return line.trim_end().to_owned();
            }
        }
    }

    fn welcome(listener: &TcpListener) -> Self {
        let mut server = Self::accept(listener);
        server.hear("USER teabot");
        server.say(b":server 001 teabot :Welcome");
        server.say(b":server 422 teabot :No message of the day");
        assert_eq!(server.hear("JOIN"), "JOIN #tea,#milk");
        server.say(b":teabot!~teabot@bot.example JOIN #tea");
        server
    }
}

#[test]
fn owners_are_known_by_account_or_host_and_nothing_that_people_write_ends_the_bot() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let _bot = Bot::start(
        "owners",
        listener.local_addr().expect("it listens").port(),
        "",
    );
    let mut server = Server::welcome(&listener);
    // Neither a nickname nor the tag of another account makes an owner.
    for line in [
        ":ann!~ann@eve.example",
        "@account=eve :ann!~ann@eve.example",
    ] {
        server.say(format!("{line} PRIVMSG teabot :!invite").as_bytes());
        assert_eq!(
            server.hear("PRIVMSG"),
            "PRIVMSG ann :`invite` is for this bot's owner: ask them"
        );
    }
    for line in [
        "@time=x;account=Ann :ann_!~x@eve.example",
        ":ann_!~x@ann.example",
    ] {
        server.say(format!("{line} PRIVMSG #tea :!invite").as_bytes());
        let invitation = server.hear("PRIVMSG");
        assert!(invitation.starts_with("PRIVMSG ann_ ibot1"), "{invitation}");
    }
    // Whoever is known by an account is spared from bans, too.
    server.say(b"@account=ann :ann_!~x@eve.example PRIVMSG teabot :!ban add *!*@eve.example spam");
    assert!(
        server
            .hear("PRIVMSG")
            .contains("could hit this bot's owner, who is ann_!~x@eve.example")
    );
    server.say(b":bob!~b@bob.example PRIVMSG #tea :!what caf\xe9");
    assert!(
        server
            .hear("PRIVMSG")
            .starts_with("PRIVMSG #tea :bob: some letters of this line cannot be read")
    );
    for broken in [
        &b"\xff\xfe"[..],
        b"",
        b":",
        b"@",
        b": :",
        b"MODE",
        b":x MODE #tea +zzz",
        b"\x01",
    ] {
        server.say(broken);
    }
    server.say(b":bob!~b@bob.example PRIVMSG #tea :\x02!learn\x02 tea = \x0304hot");
    assert_eq!(
        server.hear("PRIVMSG"),
        "PRIVMSG #tea :bob: tea = hot: all bots know it now."
    );
}

#[test]
fn a_flood_of_commands_makes_no_flood_of_answers() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let _bot = Bot::start(
        "flood",
        listener.local_addr().expect("it listens").port(),
        "",
    );
    let mut server = Server::welcome(&listener);
    let began = Instant::now();
    for n in 0..1_000 {
        server.say(format!(":eve{}!~e@eve.example PRIVMSG teabot :!help", n % 100).as_bytes());
    }
    let mut counted = Duration::ZERO;
    while began.elapsed() < Duration::from_secs(15) {
        let line = server.hear("PRIVMSG");
        // As servers count it.
        counted += Duration::from_secs(2)
            + Duration::from_secs(1) * u32::try_from(line.len()).expect("it is short") / 120;
        assert!(
            counted < began.elapsed() + Duration::from_secs(14),
            "{counted:?} after {:?}",
            began.elapsed()
        );
    }
}

#[test]
fn strangers_do_not_lock_the_owner_out() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let _bot = Bot::start(
        "crowd",
        listener.local_addr().expect("it listens").port(),
        "",
    );
    let mut server = Server::welcome(&listener);
    for n in 0..20 {
        server.say(format!(":eve{n}!~e@eve.example PRIVMSG teabot :!what tea").as_bytes());
    }
    server.say(b":ann!~ann@ann.example PRIVMSG teabot :!what tea");
    assert!(
        server
            .hear("PRIVMSG ann ")
            .contains("nobody has said what `tea` is")
    );
}

#[test]
fn a_wrong_password_is_said_with_the_next_step() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("it listens").port();
    let mut bot = Bot::start("password", port, "password = \"wrong\"\n");
    let mut server = Server::accept(&listener);
    server.hear("PASS wrong");
    server.say(b":server 464 teabot :Password incorrect");
    let mut said = BufReader::new(bot.0.stderr.take().expect("it is piped")).lines();
    let said = said.next().expect("it says why").expect("a text");
    assert_eq!(
        said,
        format!(
            "127.0.0.1:{port} wants another password: write it as `password` into the file; trying again in 5 s"
        )
    );
}
