//! Somebody at an IRC client, who plays from a script.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use super::{DEADLINE, sign};

/// How long a bot may take for an answer before it is asked again: what others have said may be on
/// its way to it.
const PATIENCE: Duration = Duration::from_secs(6);

/// A line from the server.
#[derive(Clone, Debug)]
pub(crate) struct Heard {
    pub(crate) from: String,
    pub(crate) command: String,
    pub(crate) to: String,
    pub(crate) text: String,
}

impl Heard {
    fn new(line: &str) -> Self {
        let (from, rest) = line
            .strip_prefix(':')
            .and_then(|line| line.split_once(' '))
            .unwrap_or(("", line));
        let (head, text) = rest.split_once(" :").unwrap_or((rest, ""));
        let mut words = head.splitn(3, ' ').map(str::to_owned);
        let (command, to) = (
            words.next().unwrap_or_default(),
            words.next().unwrap_or_default(),
        );
        // The last word may stand without its sign.
        let text = words
            .next()
            .into_iter()
            .chain([text.to_owned()])
            .collect::<Vec<_>>()
            .join(" ");
        Self {
            from: from.split('!').next().unwrap_or_default().to_owned(),
            command,
            to,
            text: text.trim().to_owned(),
        }
    }

    pub(crate) fn is_said_in(&self, channel: &str) -> bool {
        self.command == "PRIVMSG" && self.to == channel
    }
}

pub(crate) struct Person {
    pub(crate) nick: String,
    chat: TcpStream,
    lines: Receiver<String>,
    /// Everything from the beginning on.
    pub(crate) heard: Vec<Heard>,
}

impl Person {
    /// Comes to the server and into the channel.
    pub(crate) fn join(port: u16, nick: &str, user: &str, channel_name: &str) -> Self {
        let chat = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let (sender, lines) = channel();
        let reader = BufReader::new(chat.try_clone().unwrap());
        std::thread::spawn(move || {
            reader
                .split(b'\n')
                .map_while(Result::ok)
                .try_for_each(|line| {
                    sender.send(String::from_utf8_lossy(&line).trim_end().to_owned())
                })
        });
        let mut person = Self {
            nick: nick.to_owned(),
            chat,
            lines,
            heard: Vec::new(),
        };
        person.write(format!("NICK {nick}\r\nUSER {user} 0 * :{nick}"));
        person.wait_for("a welcome", 0, |heard| heard.command == "001");
        person.write(format!("JOIN {channel_name}"));
        person.wait_for("the channel", 0, |heard| heard.command == "366");
        person
    }

    pub(crate) fn write(&mut self, line: impl AsRef<[u8]>) {
        self.chat
            .write_all(&[line.as_ref(), b"\r\n"].concat())
            .unwrap();
    }

    pub(crate) fn say(&mut self, to: &str, text: &str) {
        self.write(format!("PRIVMSG {to} :{text}"));
    }

    /// The first such line after `since` lines, if it comes in time.
    fn hear(
        &mut self,
        since: usize,
        patience: Duration,
        is_it: impl Fn(&Heard) -> bool,
    ) -> Option<Heard> {
        let (until, mut at) = (Instant::now() + patience, since);
        loop {
            while let Some(heard) = self.heard.get(at) {
                if is_it(heard) {
                    return Some(heard.clone());
                }
                at += 1;
            }
            match self
                .lines
                .recv_timeout(until.saturating_duration_since(Instant::now()))
            {
                Ok(line) if line.starts_with("PING") => {
                    self.write(line.replacen("PING", "PONG", 1))
                }
                Ok(line) => {
                    if std::env::var_os("IRC_LOG").is_some() {
                        eprintln!("{} hears {line}", self.nick);
                    }
                    self.heard.push(Heard::new(&line));
                }
                Err(RecvTimeoutError::Timeout) => return None,
                Err(RecvTimeoutError::Disconnected) => {
                    panic!("the server has closed the connection of {}", self.nick)
                }
            }
        }
    }

    pub(crate) fn wait_for(
        &mut self,
        what: &str,
        since: usize,
        is_it: impl Fn(&Heard) -> bool,
    ) -> Heard {
        let found = self.hear(since, DEADLINE, is_it);
        found.unwrap_or_else(|| {
            panic!(
                "{} waited in vain for {what}; the last lines were {:#?}",
                self.nick,
                self.last()
            )
        })
    }

    /// Does nothing but listen.
    pub(crate) fn listen(&mut self, time: Duration) {
        self.hear(self.heard.len(), time, |_| false);
    }

    fn last(&self) -> &[Heard] {
        &self.heard[self.heard.len().saturating_sub(20)..]
    }

    /// Asks a bot in a query until its answer has these words.
    pub(crate) fn ask(&mut self, bot: &str, command: &str, wanted: &str) -> String {
        let line = format!("{}{command}", sign(bot));
        let until = Instant::now() + DEADLINE;
        loop {
            let since = self.heard.len();
            self.say(bot, &line);
            let is_it = |heard: &Heard| {
                heard.from == bot && !heard.to.starts_with('#') && heard.text.contains(wanted)
            };
            if let Some(answer) = self.hear(since, PATIENCE, is_it) {
                return answer.text;
            }
            assert!(
                Instant::now() < until,
                "{bot} was asked `{line}` for `{wanted}`, and said {:#?}",
                self.last()
            );
        }
    }

    /// All that bots say in the channel until this moment.
    pub(crate) fn catch_up(&mut self) {
        let since = self.heard.len();
        self.write("PING now");
        self.wait_for("an echo", since, |heard| heard.command == "PONG");
    }
}
