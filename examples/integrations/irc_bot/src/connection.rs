//! Keeps a connection to the IRC server.

use std::io;
use std::time::Duration;

use irc_proto::{Command, Message, Response};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::link::Link;
use crate::log;
use crate::registration::Registration;
use crate::settings::Settings;

/// The time for the name lookup, the TCP connection and the TLS handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const MIN_RECONNECT_DELAY: Duration = Duration::from_secs(5);
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(300);
/// The bot sends this many commands at once, and then one in each interval, as most servers allow.
const COMMAND_BURST: u32 = 4;
const COMMAND_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two background commands.
const BACKGROUND_INTERVAL: Duration = Duration::from_secs(2);
/// The bot sends a `PING` after this much silence, and reconnects after twice as much.
const MAX_SILENCE: Duration = Duration::from_secs(90);
/// How long the server may take to close the connection after `QUIT`.
const QUIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Commands beyond this number in one queue are dropped.
const QUEUE_LEN: usize = 512;

/// What happens on the connection.
#[expect(clippy::large_enum_variant, reason = "most reports are messages")]
pub enum Report {
    /// The server has sent a message. `ERROR` marks the end of each connection.
    Received(Message),
    /// The line with this receipt has left the queue.
    Sent(u64),
}

/// A command, and the receipt to report for it.
type Outgoing = (Command, Option<u64>);

/// Sends commands to the server, within its flood limit. Those that are queued while it is
/// unreachable are dropped.
pub struct Connection {
    urgent: mpsc::Sender<Outgoing>,
    background: mpsc::Sender<Command>,
    task: JoinHandle<()>,
}

impl Connection {
    /// Connects, and reconnects whenever necessary.
    pub fn open(settings: Settings) -> (Self, mpsc::Receiver<Report>) {
        let (urgent, urgent_queue) = mpsc::channel(QUEUE_LEN);
        let (background, background_queue) = mpsc::channel(QUEUE_LEN);
        let (reporter, reports) = mpsc::channel(QUEUE_LEN);
        let worker = Worker {
            urgent: urgent_queue,
            background: background_queue,
            reporter,
        };
        (
            Self {
                urgent,
                background,
                task: tokio::spawn(worker.run(settings)),
            },
            reports,
        )
    }

    /// Sends a command as soon as the flood limit allows.
    pub fn send(&self, command: Command) {
        self.send_with_receipt(command, None);
    }

    /// Like [`send`](Self::send), and reports `receipt` then.
    pub fn send_with_receipt(&self, command: Command, receipt: Option<u64>) {
        let _ = self.urgent.try_send((command, receipt));
    }

    /// Queues a command behind the other background commands, which use half of the flood limit.
    pub fn send_in_background(&self, command: Command) {
        let _ = self.background.try_send(command);
    }

    /// Sends `QUIT`, and waits briefly for the server to close the connection.
    pub async fn quit(self) {
        self.send(Command::QUIT(None));
        let _ = timeout(QUIT_TIMEOUT, self.task).await;
    }
}

/// Allows a burst of commands, and then one in each interval.
struct FloodLimit {
    interval: Duration,
    /// How far the sender may be ahead of that rate.
    allowance: Duration,
    /// When the next command would be due without the allowance.
    due_at: Instant,
}

impl FloodLimit {
    fn new(burst: u32, interval: Duration) -> Self {
        Self {
            interval,
            allowance: (burst - 1) * interval,
            due_at: Instant::now(),
        }
    }

    fn charge(&mut self) {
        self.due_at = self.due_at.max(Instant::now()) + self.interval;
    }

    /// Waits until another command is allowed.
    async fn ready(&self) {
        let ahead = self.due_at.saturating_duration_since(Instant::now());
        if ahead > self.allowance {
            sleep(ahead - self.allowance).await;
        }
    }
}

struct Worker {
    urgent: mpsc::Receiver<Outgoing>,
    background: mpsc::Receiver<Command>,
    reporter: mpsc::Sender<Report>,
}

impl Worker {
    async fn run(mut self, settings: Settings) {
        let mut delay = MIN_RECONNECT_DELAY;
        loop {
            let started = Instant::now();
            let Err(cause) = self.serve(&settings).await else {
                return;
            };
            if started.elapsed() > MAX_RECONNECT_DELAY {
                delay = MIN_RECONNECT_DELAY;
            }
            log(&format!(
                "{}:{}: {cause}; reconnecting in {} s",
                settings.server,
                settings.port,
                delay.as_secs()
            ));
            self.report(Report::Received(Command::ERROR(cause.to_string()).into()))
                .await;
            sleep(delay).await;
            delay = (2 * delay).min(MAX_RECONNECT_DELAY);
        }
    }

    /// Runs one connection. Returns `Ok` after `QUIT`, and otherwise the cause of its end.
    async fn serve(&mut self, settings: &Settings) -> io::Result<()> {
        let link = timeout(CONNECT_TIMEOUT, Link::connect(settings)).await;
        let mut link = link.map_err(|_| io::Error::other("the server does not answer"))??;
        let (mut registration, commands) = Registration::start(settings);
        link.send(commands).await?;

        let mut all_commands = FloodLimit::new(COMMAND_BURST, COMMAND_INTERVAL);
        let mut background_commands = FloodLimit::new(1, BACKGROUND_INTERVAL);
        let mut is_registered = false;
        let mut ping_at = Instant::now() + MAX_SILENCE;
        let mut has_pinged = false;

        loop {
            let sasl_deadline = registration.sasl_deadline;
            let next_urgent = async {
                all_commands.ready().await;
                self.urgent.recv().await
            };
            let next_background = async {
                all_commands.ready().await;
                background_commands.ready().await;
                self.background.recv().await
            };

            let (command, receipt) = tokio::select! {
                message = link.receive() => {
                    let message = message?;
                    ping_at = Instant::now() + MAX_SILENCE;
                    has_pinged = false;
                    let replies = match &message.command {
                        Command::ERROR(text) => return Err(io::Error::other(text.clone())),
                        Command::PING(token, _) => vec![Command::PONG(token.clone(), None)],
                        command => registration.handle(command).map_err(io::Error::other)?,
                    };
                    link.send(replies).await?;
                    is_registered |= self.receive(message, is_registered).await;
                    continue;
                }
                () = sleep_until(sasl_deadline.unwrap_or(ping_at)), if sasl_deadline.is_some() => {
                    link.send(registration.fail_sasl("the services do not answer")).await?;
                    continue;
                }
                () = sleep_until(ping_at) => {
                    if has_pinged {
                        return Err(io::Error::other("the server does not answer"));
                    }
                    ping_at = Instant::now() + MAX_SILENCE;
                    has_pinged = true;
                    (Command::PING("keepalive".into(), None), None)
                }
                Some(outgoing) = next_urgent, if is_registered => outgoing,
                Some(command) = next_background, if is_registered => {
                    background_commands.charge();
                    (command, None)
                }
            };

            all_commands.charge();
            let is_quitting = matches!(command, Command::QUIT(_));
            link.send(vec![command]).await?;
            if is_quitting {
                while link.receive().await.is_ok() {}
                return Ok(());
            }
            if let Some(receipt) = receipt {
                self.report(Report::Sent(receipt)).await;
            }
        }
    }

    async fn report(&self, report: Report) {
        // An error means that the bot is stopping.
        let _ = self.reporter.send(report).await;
    }

    /// Passes a message on, and returns `true` if it completes the registration.
    async fn receive(&mut self, message: Message, is_registered: bool) -> bool {
        let completes_registration = match &message.command {
            Command::Response(Response::RPL_ENDOFMOTD | Response::ERR_NOMOTD, _) => !is_registered,
            _ => false,
        };
        // Discard the commands that were meant for the previous connection.
        while completes_registration
            && (self.urgent.try_recv().is_ok() || self.background.try_recv().is_ok())
        {}
        self.report(Report::Received(message)).await;
        completes_registration
    }
}
