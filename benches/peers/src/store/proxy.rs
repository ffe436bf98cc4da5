//! A TCP proxy that counts the bytes of its connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// The bytes that the clients of a proxy have sent and received.
#[derive(Default)]
pub(super) struct Traffic {
    uploaded: AtomicU64,
    downloaded: AtomicU64,
}

impl Traffic {
    /// Returns the bytes that the clients have sent, divided by those that they have received.
    pub(super) fn upload_ratio(&self) -> f64 {
        self.uploaded.load(Ordering::Relaxed) as f64
            / self.downloaded.load(Ordering::Relaxed) as f64
    }
}

/// Forwards each connection from `listener` to `server`.
pub(super) async fn serve(
    listener: TcpListener,
    server: SocketAddr,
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
                forward(from_client, to_server, &traffic.uploaded),
                forward(from_server, to_client, &traffic.downloaded),
            );
        });
    }
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    count: &AtomicU64,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    while let length @ 1.. = from.read(&mut buffer).await? {
        count.fetch_add(length as u64, Ordering::Relaxed);
        to.write_all(&buffer[..length]).await?;
    }
    to.shutdown().await
}
