//! The way to the IRC server: it comes back by itself, and is never faster than servers bear.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use irc::client::prelude::*;
use irc::error::Error;
use irc::proto::caps::Capability;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

/// Servers count 2 seconds for every command and one more for every 120 bytes, and cut off who is
/// more than 10 seconds ahead of the clock. Some room is left for the answers to their pings.
const AHEAD: Duration = Duration::from_secs(7);
/// How long it waits before it comes back, at first and at most.
const WAIT: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(300)];

/// Commands that wait for the server.
const MAX_WAITING: usize = 16;

/// Writes to the server, no faster than it bears.
#[derive(Clone)]
pub struct Writer {
    to_server: mpsc::Sender<Command>,
    /// Up to when the server has counted this bot's commands.
    counted_to: Arc<Mutex<Instant>>,
}

impl Writer {
    /// Writes a command when its turn comes. Whoever stops waiting before has written nothing.
    pub async fn write(&self, command: Command) {
        let bytes = u32::try_from(String::from(&command).len()).unwrap_or(u32::MAX);
        let mut counted_to = self.counted_to.lock().await;
        sleep_until(*counted_to - AHEAD).await;
        *counted_to = (*counted_to).max(Instant::now())
            + Duration::from_secs(2)
            + Duration::from_secs(1) * bytes / 120;
        drop(counted_to);
        let _ = self.to_server.send(command).await;
    }

    /// Says good-bye, whatever waits.
    pub fn quit(&self) {
        let _ = self
            .to_server
            .try_send(Command::QUIT(Some("see you later".into())));
    }
}

/// Keeps up a connection until it is told to quit. The end of each one is heard as an ERROR.
pub fn open(config: Config) -> (Writer, mpsc::Receiver<Message>, JoinHandle<()>) {
    let ((to_server, to_send), (hear, heard)) = (mpsc::channel(MAX_WAITING), mpsc::channel(64));
    let writer = Writer {
        to_server,
        counted_to: Arc::new(Mutex::new(Instant::now() + AHEAD)),
    };
    (writer, heard, tokio::spawn(keep(config, to_send, hear)))
}

async fn keep(config: Config, mut to_send: mpsc::Receiver<Command>, heard: mpsc::Sender<Message>) {
    let mut wait = WAIT[0];
    loop {
        let began = Instant::now();
        let Some(why) = connect(&config, &mut to_send, &heard).await else {
            return;
        };
        if began.elapsed() > WAIT[1] {
            wait = WAIT[0];
        }
        eprintln!("{why}; trying again in {} s", wait.as_secs());
        let _ = heard.send(Command::ERROR(why).into()).await;
        sleep(wait).await;
        wait = (2 * wait).min(WAIT[1]);
    }
}

/// Says why the connection ended; nothing when that was wanted.
async fn connect(
    config: &Config,
    to_send: &mut mpsc::Receiver<Command>,
    heard: &mpsc::Sender<Message>,
) -> Option<String> {
    let (server, port) = (config.server().unwrap_or_default(), config.port());
    let told = |error: Error| {
        let cause =
            std::error::Error::source(&error).map_or(String::new(), |cause| format!(": {cause}"));
        format!("{server}:{port}: {error}{cause}")
    };
    let opened = async {
        let mut client = Client::from_config(config.clone()).await?;
        // Servers that know no accounts say so, and go on.
        client.send_cap_req(&[Capability::AccountTag])?;
        client.identify()?;
        let stream = client.stream()?;
        Ok((client, stream))
    };
    let (client, mut stream) = match opened.await {
        Ok(opened) => opened,
        Err(error) => return Some(told(error)),
    };
    let (mut is_ready, mut is_garbled, mut is_leaving) = (false, false, false);
    let mut why = format!("{server}:{port} ended the connection");
    loop {
        tokio::select! {
            message = stream.next() => match message {
                Some(Ok(message)) => {
                    match &message.command {
                        Command::ERROR(words) => {
                            why = format!("{server}:{port} says: {words}");
                            continue;
                        }
                        // Now it takes commands, and this client has joined the channels. What
                        // waited is of before.
                        Command::Response(Response::RPL_ENDOFMOTD | Response::ERR_NOMOTD, _) => {
                            is_ready = true;
                            while to_send.try_recv().is_ok() {}
                        }
                        Command::Response(Response::ERR_PASSWDMISMATCH, _) => {
                            return Some(format!("{server}:{port} wants another password: write it as `password` into the file"));
                        }
                        _ => {}
                    }
                    heard.send(message).await.ok()?;
                }
                // After a line that cannot be read the stream pauses once, and goes on when more
                // comes: the answer to a ping.
                Some(Err(Error::InvalidMessage { .. })) => {
                    is_garbled = true;
                    let _ = client.send(Command::PING("more".into(), None));
                }
                None if std::mem::take(&mut is_garbled) => {}
                _ if is_leaving => return None,
                Some(Err(Error::NoUsableNick)) => return Some(format!("{server}:{port}: the nickname is taken: write another one")),
                Some(Err(error)) => return Some(told(error)),
                None => return Some(why),
            },
            command = to_send.recv(), if is_ready && !is_leaving => {
                let command = command?;
                is_leaving = matches!(command, Command::QUIT(_));
                if let Err(error) = client.send(command) {
                    return Some(told(error));
                }
            }
        }
    }
}
