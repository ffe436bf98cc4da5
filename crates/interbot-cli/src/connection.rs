//! A running bot as its owner's other programs meet it: on the socket in its folder.

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::json_lines::SOCKET;
use crate::{CliError, words};

/// How long a bot may take: others have half a minute to answer a call.
const PATIENCE: Duration = Duration::from_secs(35);

/// One question after the other, and what happens meanwhile.
pub(crate) struct Connection {
    stream: BufReader<UnixStream>,
    /// Since somebody took them; the first is `ready`.
    pub(crate) events: Vec<Value>,
    /// How many were asked. The answer to one that was given up may still come.
    asked: u64,
}

impl Connection {
    /// The error says how to start a bot that can be spoken with.
    pub(crate) fn open(folder: &Path) -> Result<Self, CliError> {
        let shown = folder.display();
        let stream = UnixStream::connect(folder.join(SOCKET)).map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => CliError::System(format!("the bot in {shown} is another user's: ask it as that one")),
            ErrorKind::NotFound | ErrorKind::ConnectionRefused if folder.join("key").exists() => CliError::System(format!(
                "no bot in {shown} can be spoken with: start it with `interbot run --json --folder {shown} --listen 0.0.0.0:7700`; one that \
                 runs without --json is to be stopped first"
            )),
            ErrorKind::NotFound => CliError::Input(format!("{shown} is no bot's folder: name the one with its key")),
            _ => CliError::System(format!("the bot in {shown} cannot be reached: {error}")),
        })?;
        let system = |error: std::io::Error| CliError::System(error.to_string());
        stream.set_read_timeout(Some(PATIENCE)).map_err(system)?;
        stream.set_write_timeout(Some(PATIENCE)).map_err(system)?;
        let mut bot = Self {
            stream: BufReader::new(stream),
            events: Vec::new(),
            asked: 0,
        };
        let ready = bot.read()?;
        bot.events.push(ready);
        Ok(bot)
    }

    /// What the bot answers. It may refuse, which is wrong input; all else ends the connection.
    pub(crate) fn ask(&mut self, request: &Value) -> Result<Value, CliError> {
        self.asked += 1;
        let mut request = request.clone();
        request["id"] = json!(self.asked);
        self.stream
            .get_mut()
            .write_all(format!("{request}\n").as_bytes())
            .map_err(|_| has_stopped())?;
        loop {
            let mut line = self.read()?;
            if line.get("event").is_some() {
                self.events.push(line);
                continue;
            }
            if !line["id"].is_null() && line["id"] != self.asked {
                continue;
            }
            return match line["error"]["message"].as_str() {
                Some(message) => Err(CliError::Input(message.to_string())),
                None => Ok(line["result"].take()),
            };
        }
    }

    fn read(&mut self) -> Result<Value, CliError> {
        let mut line = String::new();
        match self.stream.read_line(&mut line) {
            Ok(0) => Err(has_stopped()),
            Ok(_) => serde_json::from_str(&line)
                .map_err(|error| CliError::System(format!("the bot speaks no JSON: {error}"))),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                let why = "the bot has not answered yet: this takes longer, as an invitation does from a bot that is still on its way in; or \
                           16 others speak with it already, or it hangs";
                Err(CliError::System(why.to_string()))
            }
            Err(_) => Err(has_stopped()),
        }
    }
}

fn has_stopped() -> CliError {
    CliError::System("the bot has stopped".to_string())
}

/// Asks a running bot one thing: a method without fields by its name, or a whole request.
pub(crate) fn ask(folder: &Path, request: &str) -> Result<String, CliError> {
    let request = match serde_json::from_str::<Value>(request) {
        Ok(request) if request.is_object() => request,
        _ => json!({ "method": request }),
    };
    let answer = Connection::open(folder)?.ask(&request)?;
    Ok(words::harmless(&answer.to_string()))
}
