//! Custom transports, and the admission control that all transports share.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use interbot::{ChannelBinding, api};
use interbot_host::transport::{
    BoxFuture, Connection, DialTarget, Incoming, PathStatus, Transport,
};
use interbot_host::{AddressFilter, Builder};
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
    /// The route of all outbound pipes.
    path: Arc<Mutex<PathStatus>>,
}

impl Pipes {
    /// Returns an instance that accepts, and one that dials it.
    fn pair() -> [Self; 2] {
        let (sender, receiver) = mpsc::unbounded_channel();
        [Some(receiver.into()), None].map(|receiver| Self {
            sender: sender.clone(),
            receiver,
            filters: Arc::default(),
            path: Arc::default(),
        })
    }

    fn add_to(self, builder: Builder) -> Builder {
        builder.transport(|_| async { Ok(self) })
    }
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
        let path = Arc::clone(&self.path);
        let connection =
            Connection::new(local, ChannelBinding::None).with_path(move || *path.lock().unwrap());
        Box::pin(async { sent.map(|()| connection) })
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
    let (dirs, [hub, leaf]) = (Dirs::new(), Pipes::pair());
    let (sender, filters) = (leaf.sender.clone(), Arc::clone(&leaf.filters));
    let ann = start(hub.add_to(dirs.client("ann")).create()).await;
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
    let bob = join(leaf.add_to(dirs.client("bob")), &ann).await;
    assert_eq!(get(&bob, "story").await, Some(value));
    assert_eq!(filters.lock().unwrap()[0], AddressFilter::Trusted);
}

#[tokio::test]
async fn peers_show_the_transport_and_follow_the_path_of_a_connection() {
    let (dirs, [hub, leaf]) = (Dirs::new(), Pipes::pair());
    let path = Arc::clone(&leaf.path);
    let ann = start(hub.add_to(dirs.client("ann")).create()).await;
    let bob = join(leaf.add_to(dirs.client("bob")), &ann).await;
    for (is_relayed, millis) in [(true, 8_000), (false, 2_000)] {
        let round_trip = Some(Duration::from_millis(millis));
        *path.lock().unwrap() = PathStatus {
            is_relayed,
            round_trip,
        };
        let peer = eventually(async || {
            let peer = bob.request(api::ListPeers::new()).await.unwrap().pop()?;
            (peer.round_trip_ms == Some(millis)).then_some(peer)
        })
        .await;
        assert_eq!(
            (peer.transport.as_deref(), peer.is_relayed),
            (Some("pipe"), is_relayed)
        );
    }
    let inbound = ann.request(api::ListPeers::new()).await.unwrap().remove(0);
    assert_eq!(
        (inbound.transport.as_deref(), inbound.is_relayed),
        (Some("pipe"), false)
    );
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn only_a_mobile_bot_dials_without_tcp_keepalive() {
    use interbot::link::Capabilities;
    // In the kernel's table of sockets, the timer 02 is the keepalive, and 00 is none.
    for (capabilities, timer) in [(Capabilities::NONE, "02"), (Capabilities::MOBILE, "00")] {
        let dirs = Dirs::new();
        let ann = dirs.create("ann").await;
        let mut options = interbot::Options::default();
        options.capabilities = capabilities;
        let _bob = join(dirs.client("bob").options(options).name("bob"), &ann).await;

        let ann_address: interbot_host::Address = address(&ann).await.parse().unwrap();
        let idle_link = format!(":{:04X} 01 00000000:00000000 {timer}:", ann_address.port());
        let sockets = || std::fs::read_to_string("/proc/net/tcp").unwrap();
        eventually(async || sockets().contains(&idle_link).then_some(())).await;
    }
}
