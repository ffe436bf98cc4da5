//! Measures the CPU time that a post costs in each component on its own: signatures, sans-IO nodes,
//! TLS, sockets and storage.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::time::Duration;

use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::internal::protocol::data::Quota;
use interbot::{
    Action, BotInfo, ChannelBinding, CommunityId, Config, Event, Identity, Instant, LinkId, Node,
    Output, StorageItem, UnixMillis,
};
use interbot_host::{DataDir, Storage};
use rustls::crypto::ring;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::{BODY_LEN, RECEIVERS, TempDir, cpu_micros};
use crate::timing::cpu_nanos;
use crate::tls::{Tls, transfer};

/// The number of times that each component's workload (signatures, TLS and so on) is timed in one
/// benchmark round.
const ITERATIONS: usize = 60;

/// The CPU time that one broadcast post costs in each layer of the stack, summed over all bots, in
/// microseconds.
pub(super) struct ComponentCosts {
    /// The CPU time to sign a post once and to verify it once per receiver, in microseconds. The
    /// `node` field includes this time.
    pub(super) signatures: f64,
    pub(super) node: f64,
    pub(super) tls: f64,
    pub(super) sockets: f64,
    pub(super) storage: f64,
}

/// A benchmark workload: a closure that does the work that one post causes in one layer, such as
/// TLS or storage.
type Work = Box<dyn FnMut() + Send>;

/// The benchmark workloads that measure each layer's cost per post in isolation: signatures, nodes,
/// TLS, sockets and storage.
pub(super) struct Components {
    signatures: Work,
    star: Star,
    tls: Work,
    sockets: Sockets,
    storage: Work,
}

impl Components {
    pub(super) async fn new() -> Self {
        let mut star = Star::new();
        star.post();
        let (tls, sockets) = (tls(star.frame_len), Sockets::new(star.frame_len).await);
        Self {
            signatures: signatures(),
            star,
            tls,
            sockets,
            storage: storage(),
        }
    }

    pub(super) async fn measure(&mut self) -> ComponentCosts {
        ComponentCosts {
            storage: thread_micros(&mut self.storage),
            tls: thread_micros(&mut self.tls),
            sockets: self.sockets.micros().await,
            signatures: thread_micros(&mut self.signatures),
            node: thread_micros(|| self.star.post()),
        }
    }
}

/// Returns the mean thread CPU time of `run`, in microseconds.
fn thread_micros(mut run: impl FnMut()) -> f64 {
    // Warm up the caches.
    for _ in 0..ITERATIONS / 4 {
        run();
    }
    let start = cpu_nanos();
    for _ in 0..ITERATIONS {
        run();
    }
    (cpu_nanos() - start) / ITERATIONS as f64 / 1e3
}

/// Returns a benchmark workload that signs a post and verifies the signature once per receiver.
fn signatures() -> Work {
    let (identity, mut number) = (Identity::from_seed([1; 32]), 0_u64);
    let signer = identity.signer(&RustCrypto);
    Box::new(move || {
        number += 1;
        let payload = [&number.to_be_bytes()[..], &[b'p'; BODY_LEN + 80]].concat();
        let signature = signer.sign(&payload);
        assert!((0..RECEIVERS).all(|_| RustCrypto.verify(
            identity.id().as_bytes(),
            &payload,
            &signature
        )));
    })
}

/// A benchmark network of sans-IO nodes, connected in memory as a star around the node that
/// publishes posts (index 0).
struct Star {
    nodes: Vec<Node>,
    /// Maps each end of a link, as a node index and link id, to the other end.
    ends: HashMap<(usize, LinkId), (usize, LinkId)>,
    now: Instant,
    deliveries: usize,
    /// The size in bytes of the latest frame that a node sent, which the TLS and socket benchmarks
    /// use as their message size.
    frame_len: usize,
}

impl Star {
    fn new() -> Self {
        let identities: Vec<Identity> = (0..=RECEIVERS as u8)
            .map(|index| Identity::from_seed([index + 1; 32]))
            .collect();
        let ids = identities.iter().map(Identity::id);
        let mut config = Config::new(
            CommunityId::from_name("star"),
            ids,
            UnixMillis(1_800_000_000_000),
        )
        .with_data(Quota::default());
        config.prefer_aes = true;
        let config = config
            .with_info(&BotInfo::default())
            .expect("the default bot info is valid");
        let now = Instant::from_millis(1);
        let start = |(index, identity): (usize, &Identity)| {
            Node::new(config.clone(), identity, [index as u8; 32], now)
        };
        let nodes = identities.iter().enumerate().map(start).collect();
        let mut star = Self {
            nodes,
            ends: HashMap::new(),
            now,
            deliveries: 0,
            frame_len: 0,
        };
        for receiver in 1..=RECEIVERS {
            star.nodes[receiver]
                .dial(now, identities[0].id(), "author")
                .expect("the author is a member");
        }
        // Let the handshakes, the HEAD exchange and the initial data sync finish.
        for _ in 0..100 {
            star.run_until_idle();
            star.now = star.now + Duration::from_millis(100);
        }
        assert_eq!(star.ends.len(), 2 * RECEIVERS);
        star
    }

    /// Publishes one post at the centre of the in-memory star network, and delivers it to all other
    /// nodes.
    fn post(&mut self) {
        // Advance the clock enough to stay within the sustained rate limit.
        self.now = self.now + Duration::from_millis(3);
        self.deliveries = 0;
        self.nodes[0]
            .publish(self.now, &[b'p'; BODY_LEN])
            .expect("the post is within the rate limit");
        self.run_until_idle();
        assert_eq!(self.deliveries, RECEIVERS);
    }

    fn run_until_idle(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for local in 0..self.nodes.len() {
                loop {
                    match self.nodes[local].poll() {
                        Output::Do(action) => self.perform(local, action),
                        Output::Idle {
                            wake_at: Some(deadline),
                        } if deadline <= self.now => self.nodes[local].handle_timeout(self.now),
                        Output::Idle { .. } => break,
                    }
                    is_busy = true;
                }
            }
        }
    }

    fn perform(&mut self, local: usize, action: Action) {
        let now = self.now;
        match action {
            Action::Dial { link, .. } => {
                let remote_link = self.nodes[0]
                    .handle_accepted(now, ChannelBinding::None)
                    .expect("the author accepts the connection");
                self.ends.extend([
                    ((local, link), (0, remote_link)),
                    ((0, remote_link), (local, link)),
                ]);
                self.nodes[local].handle_dialled(now, link, ChannelBinding::None);
            }
            Action::Send { link, bytes } => {
                let (receiver, remote_link) = self.ends[&(local, link)];
                self.nodes[receiver]
                    .handle_bytes(now, remote_link, &bytes)
                    .expect("the output queue is not full");
                self.nodes[local].handle_written(now, link, bytes.len());
                self.frame_len = bytes.len();
            }
            Action::Persist { id, .. } => self.nodes[local].handle_persisted(now, id),
            Action::Notify(Event::Post { .. }) => self.deliveries += 1,
            Action::CloseLink { .. } => panic!("a link was closed unexpectedly"),
            _ => {}
        }
    }
}

/// Returns a benchmark workload that encrypts and decrypts one frame with TLS for each receiver of
/// a post.
fn tls(frame_len: usize) -> Work {
    let tls = Tls::with_certificates(ring::default_provider(), ring::kx_group::X25519);
    let (mut client, mut server) = tls.handshake();
    let (payload, mut wire, mut read) = (vec![7; frame_len], Vec::new(), vec![0; frame_len]);
    Box::new(move || {
        for _ in 0..RECEIVERS {
            client
                .writer()
                .write_all(&payload)
                .expect("the frame fits in the TLS buffer");
            transfer(&mut client, &mut server, &mut wire);
            server
                .reader()
                .read_exact(&mut read)
                .expect("the whole frame was transferred");
        }
    })
}

/// A workload that writes one frame to each receiver over loopback TCP, and waits until all have
/// read it.
struct Sockets {
    streams: Vec<TcpStream>,
    deliveries: mpsc::UnboundedReceiver<()>,
    payload: Vec<u8>,
}

impl Sockets {
    async fn new(frame_len: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("failed to listen on loopback");
        let (sender, deliveries) = mpsc::unbounded_channel();
        let mut streams = Vec::new();
        for _ in 0..RECEIVERS {
            let stream =
                TcpStream::connect(listener.local_addr().expect("the listener has an address"))
                    .await
                    .expect("failed to connect");
            let (mut receiver, sender) = (
                listener.accept().await.expect("failed to accept").0,
                sender.clone(),
            );
            stream.set_nodelay(true).expect("failed to set TCP_NODELAY");
            streams.push(stream);
            tokio::spawn(async move {
                let mut read = vec![0; frame_len];
                while receiver.read_exact(&mut read).await.is_ok() {
                    let _ = sender.send(());
                }
            });
        }
        Self {
            streams,
            deliveries,
            payload: vec![7; frame_len],
        }
    }

    /// Runs the loopback socket workload, and returns the mean CPU time that the process spends per
    /// post, in microseconds.
    async fn micros(&mut self) -> f64 {
        self.run(ITERATIONS / 4).await;
        let start = cpu_micros();
        self.run(ITERATIONS).await;
        (cpu_micros() - start) / ITERATIONS as f64
    }

    async fn run(&mut self, iterations: usize) {
        for _ in 0..iterations {
            for stream in &mut self.streams {
                stream
                    .write_all(&self.payload)
                    .await
                    .expect("failed to write a frame");
            }
            for _ in 0..RECEIVERS {
                self.deliveries
                    .recv()
                    .await
                    .expect("a receiver task has stopped");
            }
        }
    }
}

/// Returns a benchmark workload that performs the storage writes of one post: the author's sequence
/// number, and each receiver's record of the last delivered post.
fn storage() -> Work {
    let dir = TempDir::new("components");
    let mut file = DataDir::open_or_create(dir.path())
        .and_then(|dir| dir.storage())
        .expect("failed to create the storage");
    let mut number = 0_u64;
    Box::new(move || {
        let _keep_alive = &dir;
        for _ in 0..=RECEIVERS {
            number += 1;
            let value = [&number.to_be_bytes()[..], &[7; 80]].concat();
            let item = StorageItem {
                key: b"posts/counter".to_vec().into(),
                value: value.into(),
            };
            file.write(&[item]).expect("failed to write a storage item");
        }
    })
}
