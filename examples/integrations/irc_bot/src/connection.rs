//! Keeps a connection to the IRC server.

use std::error::Error as _;
use std::time::Duration;

use futures_util::StreamExt;
use irc::client::prelude::{Capability, Client, Command, Config, Message, Response};
use irc::error::Error;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

const MIN_RECONNECT_DELAY: Duration = Duration::from_secs(5);
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(300);
/// The time between two background commands.
const BACKGROUND_INTERVAL: Duration = Duration::from_secs(2);
/// How long the server may take to close the connection after `QUIT`.
const QUIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Commands beyond this number in one queue are dropped.
const QUEUE_LEN: usize = 512;

/// Sends commands to the server. Those that are queued while it is unreachable are dropped.
pub struct Connection {
    immediate: mpsc::Sender<Command>,
    background: mpsc::Sender<Command>,
    task: JoinHandle<()>,
}

impl Connection {
    /// Connects, and reconnects whenever necessary. Returns the handle and the server's messages,
    /// in which `ERROR` marks the end of each connection.
    pub fn open(config: Config) -> (Self, mpsc::Receiver<Message>) {
        let (immediate, immediate_queue) = mpsc::channel(QUEUE_LEN);
        let (background, background_queue) = mpsc::channel(QUEUE_LEN);
        let (received, messages) = mpsc::channel(QUEUE_LEN);
        let worker = Worker {
            config,
            immediate: immediate_queue,
            background: background_queue,
            received,
        };
        (
            Self {
                immediate,
                background,
                task: tokio::spawn(worker.run()),
            },
            messages,
        )
    }

    /// Sends a command at once. The caller must respect the server's flood limit.
    pub fn send(&self, command: Command) {
        let _ = self.immediate.try_send(command);
    }

    /// Queues a command behind the other background commands, which are paced.
    pub fn send_in_background(&self, command: Command) {
        let _ = self.background.try_send(command);
    }

    /// Sends `QUIT`, and waits briefly for the server to close the connection.
    pub async fn quit(self) {
        self.send(Command::QUIT(None));
        let _ = timeout(QUIT_TIMEOUT, self.task).await;
    }
}

struct Worker {
    config: Config,
    immediate: mpsc::Receiver<Command>,
    background: mpsc::Receiver<Command>,
    received: mpsc::Sender<Message>,
}

impl Worker {
    async fn run(mut self) {
        let mut delay = MIN_RECONNECT_DELAY;
        loop {
            let started = Instant::now();
            let Err(cause) = self.serve().await else {
                return;
            };
            if started.elapsed() > MAX_RECONNECT_DELAY {
                delay = MIN_RECONNECT_DELAY;
            }
            let (server, port) = (self.config.server().unwrap_or_default(), self.config.port());
            eprintln!(
                "{server}:{port}: {cause}; reconnecting in {} s",
                delay.as_secs()
            );
            let _ = self.received.send(Command::ERROR(cause).into()).await;
            sleep(delay).await;
            delay = (2 * delay).min(MAX_RECONNECT_DELAY);
        }
    }

    /// Runs one connection. Returns `Ok` after `QUIT`, and otherwise the cause of its end.
    async fn serve(&mut self) -> Result<(), String> {
        let mut client = Client::from_config(self.config.clone())
            .await
            .map_err(describe)?;
        client
            .send_cap_req(&[Capability::AccountTag])
            .map_err(describe)?;
        client.identify().map_err(describe)?;
        let mut stream = client.stream().map_err(describe)?;
        let mut pace = interval(BACKGROUND_INTERVAL);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut is_registered, mut is_quitting, mut may_send_background) = (false, false, true);
        let mut had_parse_error = false;
        loop {
            let command = tokio::select! {
                message = stream.next() => match message {
                    // After a parse error the stream yields `None` once, and resumes only when
                    // more data arrives.
                    Some(Err(Error::InvalidMessage { .. })) => {
                        had_parse_error = true;
                        Command::PING("resume".into(), None)
                    }
                    None if std::mem::take(&mut had_parse_error) => continue,
                    Some(Ok(_)) if is_quitting => continue,
                    _ if is_quitting => return Ok(()),
                    None => return Err("the server has closed the connection".into()),
                    Some(Err(error)) => return Err(describe(error)),
                    Some(Ok(message)) => {
                        is_registered |= self.receive(message, is_registered).await?;
                        continue;
                    }
                },
                Some(command) = self.immediate.recv(), if is_registered => command,
                _ = pace.tick(), if !may_send_background => {
                    may_send_background = true;
                    continue;
                }
                Some(command) = self.background.recv(), if is_registered && may_send_background => {
                    may_send_background = false;
                    pace.reset();
                    command
                }
            };
            is_quitting |= matches!(command, Command::QUIT(_));
            client.send(command).map_err(describe)?;
        }
    }

    /// Passes a message on, and returns `true` if it completes the registration.
    async fn receive(&mut self, message: Message, is_registered: bool) -> Result<bool, String> {
        let completes_registration = match &message.command {
            Command::ERROR(text) => return Err(text.clone()),
            Command::Response(Response::ERR_PASSWDMISMATCH, _) => {
                return Err("the server has rejected `server_password`".into());
            }
            Command::Response(Response::RPL_ENDOFMOTD | Response::ERR_NOMOTD, _) => !is_registered,
            _ => false,
        };
        // Discard the commands that were meant for the previous connection.
        while completes_registration
            && (self.immediate.try_recv().is_ok() || self.background.try_recv().is_ok())
        {}
        let _ = self.received.send(message).await;
        Ok(completes_registration)
    }
}

fn describe(error: Error) -> String {
    match (&error, error.source()) {
        (Error::NoUsableNick, _) => "the nickname and its alternatives are taken".into(),
        (_, Some(cause)) => format!("{error}: {cause}"),
        (_, None) => error.to_string(),
    }
}
