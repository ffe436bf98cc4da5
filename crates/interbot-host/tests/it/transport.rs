//! Custom transports, and the admission control that all transports share.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use interbot::ChannelBinding;
use interbot_host::AddressFilter;
use interbot_host::transport::{BoxFuture, Connection, DialTarget, Incoming, Transport};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, DuplexStream};
use tokio::sync::mpsc;

use crate::support::*;

const PIPE_ADDRESS: &str = "pipe://hub";

/// A transport of in-memory pipes, all of which lead to the one instance that has a receiver.
struct Pipes {
    sender: mpsc::UnboundedSender<DuplexStream>,
    receiver: Option<tokio::sync::Mutex<mpsc::UnboundedReceiver<DuplexStream>>>,
    /// The filter of each dial.
    filters: Arc<Mutex<Vec<AddressFilter>>>,
}

impl Transport for Pipes {
    fn name(&self) -> &'static str {
        "pipe"
    }

    fn supports(&self, address: &str) -> bool {
        address == PIPE_ADDRESS
    }

    fn dial(&self, target: DialTarget) -> BoxFuture<'_, io::Result<Connection>> {
        self.filters.lock().unwrap().push(target.filter);
        let (local, remote) = tokio::io::duplex(1_000);
        let sent = self.sender.send(remote).map_err(io::Error::other);
        Box::pin(async { sent.map(|()| Connection::new(local, ChannelBinding::None)) })
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Incoming>> {
        Box::pin(async {
            let Some(receiver) = &self.receiver else {
                return std::future::pending().await;
            };
            let mut stream = BufReader::new(receiver.lock().await.recv().await.unwrap());
            Ok(Incoming::new(None, |limiter| async move {
                stream.fill_buf().await?;
                limiter.wait().await;
                Ok(Connection::new(stream, ChannelBinding::None))
            }))
        })
    }

    fn addresses(&self) -> Vec<String> {
        self.receiver.iter().map(|_| PIPE_ADDRESS.into()).collect()
    }

    fn connect_timeout(&self) -> Duration {
        Duration::from_secs(3_600)
    }
}

#[tokio::test]
async fn bot_joins_over_a_custom_transport_that_is_flooded_with_idle_connections() {
    let (dirs, (sender, receiver), filters) =
        (Dirs::new(), mpsc::unbounded_channel(), Arc::default());
    let [hub, leaf] = [Some(receiver.into()), None].map(|receiver| {
        let pipes = Pipes {
            sender: sender.clone(),
            receiver,
            filters: Arc::clone(&filters),
        };
        |_: &interbot::Identity| async { Ok(pipes) }
    });
    let ann = start(dirs.client("ann").transport(hub).create()).await;
    let value = "larger than the pipe ".repeat(1_000);
    put(&ann, "story", &value).await;

    let (mut idle, remote_ends): (Vec<_>, Vec<_>) = (0..300).map(|_| tokio::io::duplex(1)).unzip();
    for remote in remote_ends {
        sender.send(remote).unwrap();
    }
    // Only the newest 256 are kept.
    for evicted in &mut idle[..44] {
        assert_eq!(soon(evicted.read(&mut [0])).await.unwrap(), 0);
    }
    let bob = join(dirs.client("bob").transport(leaf), &ann).await;
    assert_eq!(get(&bob, "story").await, Some(value));
    assert_eq!(filters.lock().unwrap()[0], AddressFilter::Trusted);
}
