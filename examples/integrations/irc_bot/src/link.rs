//! Reads and writes IRC messages on one socket.

use std::io;
use std::time::Duration;

use irc_proto::{Command, IrcCodec, Message};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_native_tls::{TlsConnector, TlsStream, native_tls};
use tokio_util::either::Either;

use crate::settings::Settings;

const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Link {
    socket: BufReader<Either<TcpStream, TlsStream<TcpStream>>>,
    /// The part of a line that has arrived. Keeping it here makes `receive` safe to cancel.
    line: Vec<u8>,
}

impl Link {
    pub async fn connect(settings: &Settings) -> io::Result<Self> {
        let tcp = TcpStream::connect((settings.server.as_str(), settings.port)).await?;
        let socket = if settings.tls {
            let connector = native_tls::TlsConnector::new().map_err(io::Error::other)?;
            let connector = TlsConnector::from(connector);
            let tls = connector.connect(&settings.server, tcp).await;
            Either::Right(tls.map_err(io::Error::other)?)
        } else {
            Either::Left(tcp)
        };
        Ok(Self {
            socket: BufReader::new(socket),
            line: Vec::new(),
        })
    }

    /// Writes once. If the server has closed with `ERROR`, a second write would fail and hide that.
    pub async fn send(&mut self, commands: Vec<Command>) -> io::Result<()> {
        let format = |command| IrcCodec::sanitize(Message::from(command).to_string());
        let lines: String = commands.into_iter().map(format).collect();
        timeout(WRITE_TIMEOUT, self.socket.write_all(lines.as_bytes())).await??;
        timeout(WRITE_TIMEOUT, self.socket.flush()).await?
    }

    /// Returns the next message, and skips malformed lines.
    pub async fn receive(&mut self) -> io::Result<Message> {
        loop {
            self.socket.read_until(b'\n', &mut self.line).await?;
            let line = std::mem::take(&mut self.line);
            if !line.ends_with(b"\n") {
                return Err(io::Error::other("the server has closed the connection"));
            }
            if let Some(message) = parse(&String::from_utf8_lossy(&line)) {
                return Ok(message);
            }
        }
    }
}

/// Takes only the tags and the prefix from `irc_proto`'s parser, which merges the 14th parameter
/// with later ones. `MODE` stays raw, since only the server knows which modes have an argument.
fn parse(line: &str) -> Option<Message> {
    let mut message: Message = line.parse().ok()?;
    let skipped = usize::from(message.tags.is_some()) + usize::from(message.prefix.is_some());
    let line = line.trim_end_matches(['\r', '\n']);
    let rest = line.splitn(skipped + 1, ' ').last()?;

    let mut parts = rest.splitn(2, " :");
    let words = parts.next()?.split(' ').filter(|word| !word.is_empty());
    let mut words = words.chain(parts);
    message.command = match words.next()? {
        "MODE" => Command::Raw("MODE".into(), words.map(Into::into).collect()),
        name => Command::new(name, words.collect()).ok()?,
    };
    Some(message)
}
