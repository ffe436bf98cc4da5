//! Accepts connections, and limits what strangers can cost. The node hears of a stream once TLS is
//! done.

use std::collections::VecDeque;
use std::io::{Error, ErrorKind, Result};
use std::net::IpAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio::task::AbortHandle;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;

use super::address::who_yields;
use super::driver::{Happened, OPEN_TIMEOUT};
use super::sockets::CalmStream;
use super::tls::{ByteStream, Tls, export};
use interbot::protocol::link::ChannelBinding;
use interbot::util::address::source_prefix;

/// One handshake of TLS begins in this time, so 100 a second, some percent of one core. The others
/// wait.
const TURN: Duration = Duration::from_millis(10);
/// Streams that wait for their turn or are in the middle of it; the last of them has it within 2.6
/// s.
const MAX_OPENING: usize = 256;
/// The first byte of whoever speaks TLS, and what it is told by a bot that does not: the alert
/// `protocol version`.
const TLS_HELLO: u8 = 22;
const NO_TLS: [u8; 7] = [21, 3, 3, 0, 2, 2, 70];

/// Takes links, for as long as this is polled.
pub(super) async fn serve(listener: TcpListener, tls: Option<Tls>, inputs: mpsc::Sender<Happened>) {
    let mut turns = interval(TURN);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let turns = std::sync::Arc::new(Mutex::new(turns));
    let mut opening = VecDeque::<(IpAddr, AbortHandle)>::new();
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            // Out of descriptors, most likely: let some close first.
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        opening.retain(|(_, task)| !task.is_finished());
        if opening.len() >= MAX_OPENING {
            let owners: Vec<IpAddr> = opening.iter().map(|(owner, _)| *owner).collect();
            let yields = who_yields(&owners).and_then(|at| opening.remove(at));
            yields.into_iter().for_each(|(_, task)| task.abort());
        }
        let (inputs, tls, turns) = (inputs.clone(), tls.clone(), turns.clone());
        let task = tokio::spawn(async move {
            if let Ok(Ok((stream, binding))) =
                timeout(OPEN_TIMEOUT, open(stream, tls, &turns)).await
            {
                let _ = inputs.send(Happened::Accepted(stream, binding)).await;
            }
        });
        opening.push_back((source_prefix(from.ip()), task.abort_handle()));
    }
}

async fn open(
    mut stream: TcpStream,
    tls: Option<Tls>,
    turns: &Mutex<Interval>,
) -> Result<(Box<dyn ByteStream>, ChannelBinding)> {
    stream.set_nodelay(true)?;
    let mut byte = [0];
    let Some(tls) = tls else {
        stream.peek(&mut byte).await?;
        if byte == [TLS_HELLO] {
            // What is not read would make the system throw the answer away.
            let _ = stream.read(&mut [0; 4096]).await?;
            stream.write_all(&NO_TLS).await?;
            return Err(ErrorKind::InvalidData.into());
        }
        return Ok((Box::new(CalmStream::new(stream)), ChannelBinding::None));
    };
    // So far nothing is computed. Whoever leaves before its turn has none.
    let hello = LazyConfigAcceptor::new(Default::default(), CalmStream::new(stream)).await?;
    tokio::select! {
        biased;
        _ = hello.io.tcp.peek(&mut byte) => return Err(Error::from(ErrorKind::ConnectionAborted)),
        _ = async { turns.lock().await.tick().await } => {}
    }
    let stream = hello.into_stream(tls.server).await?;
    let secret = export(stream.get_ref().1)?;
    Ok((Box::new(stream), ChannelBinding::TlsExporter(secret)))
}
