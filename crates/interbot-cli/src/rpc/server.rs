//! Accepts clients for as long as the bot runs.

use std::io::Write;
use std::time::Duration;

use interbot::api::{Error, ErrorKind};
use interbot::client::Bot;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::connection::{self, OnClose};
use super::message::Notification;
use super::methods::Session;
use super::socket::ControlSocket;
use super::stdio;
use crate::run::{Migrator, Network};

/// Maximum number of simultaneous connections.
const MAX_CONNECTIONS: usize = 128;
/// The pause after a failed `accept`, which usually means that no file descriptor is left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long the server tries to tell a client that it is refused.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(100);

/// Serves `socket`, if there is one, until the bot has stopped and the clients have been told.
///
/// If `use_stdio` is `true`, it also serves standard input and output, and stops the bot when
/// either is closed. Returns the error that stopped the bot, if any.
pub(crate) async fn serve(
    bot: Bot,
    mut socket: Option<ControlSocket>,
    use_stdio: bool,
    migrator: Migrator,
    network: Network,
) -> Result<(), Error> {
    let session = || Session::new(bot.clone(), migrator.clone(), network.clone());
    let mut connections = JoinSet::new();
    if use_stdio {
        connections.spawn(stdio::serve(session()));
    }
    let outcome = loop {
        let accepted = tokio::select! {
            outcome = bot.stopped() => break outcome,
            Some(accepted) = async { Some(socket.as_mut()?.accept().await) } => accepted,
        };
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok(stream) if connections.len() < MAX_CONNECTIONS => {
                let (input, output) = tokio::io::split(stream);
                connections.spawn(connection::serve(
                    session(),
                    input,
                    output,
                    OnClose::KeepBot,
                ));
            }
            Ok(mut stream) => {
                let message = format!("the bot already has {MAX_CONNECTIONS} clients");
                let line = stopped_line(Error::new(ErrorKind::Busy, message));
                let _ = timeout(REFUSAL_TIMEOUT, stream.write_all(line.as_bytes())).await;
            }
            Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
        }
    };
    drop(socket);
    while connections.join_next().await.is_some() {}
    outcome
}

/// Tells the client on standard output why the bot could not start.
pub(crate) fn report_start_failure(error: &Error) {
    // The caller also reports the error on standard error and in the exit code.
    let _ = std::io::stdout().write_all(stopped_line(error.clone()).as_bytes());
}

fn stopped_line(error: Error) -> String {
    Notification::Stopped { error: Some(error) }.line()
}
