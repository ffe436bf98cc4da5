//! UDP and TCP sockets behind one interface, with peers identified by their address.

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::sync::mpsc::{
    Receiver, Sender, UnboundedReceiver, UnboundedSender, channel, unbounded_channel,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::AbortHandle;
use tokio::time::timeout;

/// Maximum number of bytes queued for one stream. Further messages are dropped, as on UDP.
const SEND_QUEUE_BYTES: usize = 1 << 20;
/// Timeout for opening a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// An event from the network.
pub(crate) enum Input {
    Datagram(SocketAddr, Vec<u8>),
    Connected(SocketAddr),
    Bytes(SocketAddr, Vec<u8>),
    Disconnected(SocketAddr),
}

/// An event from a background TCP task. Its stream id distinguishes a new connection to a peer from
/// an earlier one.
enum StreamEvent {
    Dialled(SocketAddr, Option<TcpStream>),
    Bytes(SocketAddr, u64, Vec<u8>),
    Ended(SocketAddr, u64),
}

pub(crate) enum Net {
    Udp(UdpSocket),
    Tcp(Streams),
}

/// A message that waits for its stream, and its share of [`SEND_QUEUE_BYTES`].
type Queued = (Vec<u8>, OwnedSemaphorePermit);

struct Stream {
    id: u64,
    queue: UnboundedSender<Queued>,
    /// One permit for each byte that can still be queued.
    room: Arc<Semaphore>,
    task: AbortHandle,
}

impl Stream {
    /// Queues a message, or drops it if there is no room. The state machine retransmits it then.
    fn send(&self, bytes: Vec<u8>) {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        if let Ok(share) = self.room.clone().try_acquire_many_owned(length) {
            // This fails only if the stream has ended, which its task reports.
            let _ = self.queue.send((bytes, share));
        }
    }
}

pub(crate) struct Streams {
    listener: TcpListener,
    local_addr: SocketAddr,
    open: HashMap<SocketAddr, Stream>,
    dialling: HashSet<SocketAddr>,
    last_id: u64,
    event_sender: Sender<StreamEvent>,
    events: Receiver<StreamEvent>,
}

/// Binds a TCP socket with address reuse. Hole punching requires dialling from the listening port.
fn reusable_socket(local_addr: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if local_addr.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    socket.set_reuseaddr(true)?;
    #[cfg(unix)]
    socket.set_reuseport(true)?;
    socket.bind(local_addr)?;
    Ok(socket)
}

async fn connect(local_addr: SocketAddr, to: SocketAddr) -> io::Result<TcpStream> {
    reusable_socket(local_addr)?.connect(to).await
}

impl Net {
    pub(crate) async fn udp(local_addr: SocketAddr) -> io::Result<Self> {
        Ok(Self::Udp(UdpSocket::bind(local_addr).await?))
    }

    pub(crate) async fn tcp(local_addr: SocketAddr) -> io::Result<Self> {
        // With port reuse, a second client could listen here too, and take half of the connections.
        // An ordinary socket finds out whether the port is free.
        drop(TcpListener::bind(local_addr).await?);

        let listener = reusable_socket(local_addr)?.listen(64)?;
        let local_addr = listener.local_addr()?;
        let (event_sender, events) = channel(64);
        Ok(Self::Tcp(Streams {
            listener,
            local_addr,
            open: HashMap::new(),
            dialling: HashSet::new(),
            last_id: 0,
            event_sender,
            events,
        }))
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Udp(socket) => socket.local_addr(),
            Self::Tcp(streams) => Ok(streams.local_addr),
        }
    }

    /// Waits for the next event. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> Input {
        loop {
            match self {
                Self::Udp(socket) => {
                    let mut buffer = vec![0; 65_536];
                    // An error reports that an earlier datagram was undeliverable, which is not
                    // fatal.
                    if let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                        buffer.truncate(length);
                        return Input::Datagram(from, buffer);
                    }
                }
                Self::Tcp(streams) => {
                    if let Some(input) = streams.next().await {
                        return input;
                    }
                }
            }
        }
    }

    pub(crate) async fn send(&self, to: SocketAddr, bytes: Vec<u8>) {
        match self {
            Self::Udp(socket) => {
                // The state machine retransmits lost messages.
                let _ = socket.send_to(&bytes, to).await;
            }
            Self::Tcp(streams) => {
                if let Some(stream) = streams.open.get(&to) {
                    stream.send(bytes);
                }
            }
        }
    }

    /// Opens a TCP stream, unless one is open or being dialled.
    pub(crate) fn connect(&mut self, to: SocketAddr) {
        let Self::Tcp(streams) = self else { return };
        let local_addr = streams.local_addr;
        let event_sender = streams.event_sender.clone();
        if !streams.open.contains_key(&to) && streams.dialling.insert(to) {
            tokio::spawn(async move {
                let stream = timeout(CONNECT_TIMEOUT, connect(local_addr, to))
                    .await
                    .ok()
                    .and_then(Result::ok);
                let _ = event_sender.send(StreamEvent::Dialled(to, stream)).await;
            });
        }
    }

    pub(crate) fn disconnect(&mut self, peer: SocketAddr) {
        if let Self::Tcp(streams) = self
            && let Some(stream) = streams.open.remove(&peer)
        {
            stream.task.abort();
        }
    }
}

impl Streams {
    async fn next(&mut self) -> Option<Input> {
        let event = tokio::select! {
            Some(event) = self.events.recv() => event,
            Ok((stream, peer)) = self.listener.accept() => return self.open(peer, stream),
        };

        match event {
            StreamEvent::Dialled(peer, stream) => {
                self.dialling.remove(&peer);
                match stream {
                    Some(stream) => self.open(peer, stream),
                    None => (!self.open.contains_key(&peer)).then_some(Input::Disconnected(peer)),
                }
            }
            StreamEvent::Bytes(peer, id, bytes) => {
                self.is_open(peer, id).then_some(Input::Bytes(peer, bytes))
            }
            StreamEvent::Ended(peer, id) if self.is_open(peer, id) => {
                self.open.remove(&peer);
                Some(Input::Disconnected(peer))
            }
            StreamEvent::Ended(..) => None,
        }
    }

    /// Registers a new TCP stream, or drops it if a stream to that peer is already open.
    fn open(&mut self, peer: SocketAddr, stream: TcpStream) -> Option<Input> {
        // The next stream to this peer needs the same pair of ports. A reset frees it at once,
        // whereas an orderly close can hold it for minutes.
        let _ = stream.set_zero_linger();
        if self.open.contains_key(&peer) {
            return None;
        }

        self.last_id += 1;
        let id = self.last_id;
        let (queue, messages) = unbounded_channel();
        let task = tokio::spawn(run_stream(
            stream,
            peer,
            id,
            self.event_sender.clone(),
            messages,
        ))
        .abort_handle();
        let room = Arc::new(Semaphore::new(SEND_QUEUE_BYTES));
        self.open.insert(
            peer,
            Stream {
                id,
                queue,
                room,
                task,
            },
        );
        Some(Input::Connected(peer))
    }

    fn is_open(&self, peer: SocketAddr, id: u64) -> bool {
        self.open.get(&peer).is_some_and(|open| open.id == id)
    }
}

/// Runs the read and write loops of a TCP stream, until either of them ends.
async fn run_stream(
    mut stream: TcpStream,
    peer: SocketAddr,
    id: u64,
    event_sender: Sender<StreamEvent>,
    mut messages: UnboundedReceiver<Queued>,
) {
    let (mut from, mut to) = stream.split();
    let reading = async {
        let mut buffer = vec![0; 16_384];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            if event_sender
                .send(StreamEvent::Bytes(peer, id, buffer[..length].to_vec()))
                .await
                .is_err()
            {
                break;
            }
        }
    };

    let writing = async {
        while let Some((message, _share)) = messages.recv().await {
            if to.write_all(&message).await.is_err() {
                break;
            }
        }
    };

    tokio::select! {
        () = reading => {}
        () = writing => {}
    }
    let _ = event_sender.send(StreamEvent::Ended(peer, id)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn listen() -> (Net, SocketAddr) {
        let net = Net::tcp(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = net.local_addr().unwrap();
        (net, address)
    }

    #[tokio::test]
    async fn port_of_another_client_is_refused() {
        let (_ann, address) = listen().await;
        assert!(Net::tcp(address).await.is_err());
    }

    #[tokio::test]
    async fn burst_beyond_the_queue_is_dropped_and_leaves_the_stream_open() {
        const LEN: usize = 63_000;
        let (mut ann, address) = listen().await;
        let mut bob = TcpStream::connect(address).await.unwrap();
        let bob_address = bob.local_addr().unwrap();
        assert!(matches!(ann.next().await, Input::Connected(_)));

        // The runtime has one thread, so nothing is written during the burst.
        for _ in 0..100 {
            ann.send(bob_address, vec![0; LEN]).await;
        }
        let mut queued = vec![0; SEND_QUEUE_BYTES / LEN * LEN];
        bob.read_exact(&mut queued).await.unwrap();

        ann.send(bob_address, vec![1; LEN]).await;
        assert_eq!(bob.read_u8().await.unwrap(), 1);
    }

    #[tokio::test]
    async fn peer_is_redialled_from_the_listening_port() {
        let (mut ann, ann_address) = listen().await;
        let bob = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bob_address = bob.local_addr().unwrap();

        // As in an outage, Bob does not close his ends.
        let mut streams = Vec::new();
        for _ in 0..2 {
            ann.connect(bob_address);
            assert!(matches!(ann.next().await, Input::Connected(_)));
            let (mut stream, from) = bob.accept().await.unwrap();
            assert_eq!(from, ann_address);

            ann.disconnect(bob_address);
            assert!(stream.read_u8().await.is_err());
            streams.push(stream);
        }
    }
}
