//! A TCP proxy that counts and delays the bytes of its connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The bytes that the clients of a proxy have sent and received.
#[derive(Default)]
pub(crate) struct Traffic {
    uploaded: AtomicU64,
    downloaded: AtomicU64,
}

impl Traffic {
    /// Returns the bytes that the clients have sent, divided by those that they have received.
    pub(crate) fn upload_ratio(&self) -> f64 {
        self.uploaded.load(Ordering::Relaxed) as f64
            / self.downloaded.load(Ordering::Relaxed) as f64
    }
}

/// Forwards each connection from `listener` to `server`, and adds half of `round_trip` in each
/// direction. Bandwidth is not limited.
pub(crate) async fn serve(
    listener: TcpListener,
    server: SocketAddr,
    round_trip: Duration,
    traffic: Arc<Traffic>,
) -> io::Result<()> {
    loop {
        let (client, _) = listener.accept().await?;
        let server = TcpStream::connect(server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ((from_client, to_client), (from_server, to_server)) =
            (client.into_split(), server.into_split());
        let traffic = traffic.clone();
        tokio::spawn(async move {
            // An error ends the connection, which the nodes notice.
            let _ = tokio::try_join!(
                forward(from_client, to_server, round_trip / 2, &traffic.uploaded),
                forward(from_server, to_client, round_trip / 2, &traffic.downloaded),
            );
        });
    }
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
    count: &AtomicU64,
) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 64 * 1024];
        while let length @ 1.. = from.read(&mut buffer).await? {
            count.fetch_add(length as u64, Ordering::Relaxed);
            sender
                .send((Instant::now() + delay, buffer[..length].to_vec()))
                .map_err(io::Error::other)?;
        }
        io::Result::Ok(())
    };
    let write = async move {
        while let Some((due, bytes)) = receiver.recv().await {
            // The timer would round even an elapsed deadline up to the next millisecond.
            if due > Instant::now() {
                sleep_until(due).await;
            }
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
