//! What a post costs where nothing else is: the nodes alone, TLS alone, sockets alone, records alone.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::time::Duration;

use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::protocol::data::{MergePolicy, Quota};
use interbot::{
    Action, BotInfo, ChannelBinding, CommunityId, Config, Event, Identity, Instant, LinkId,
    Namespaces, Node, Output, StorageItem, UnixMillis,
};
use interbot_host::{RecordFile, RecordStore};
use rustls::crypto::ring;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::{BODY, Folder, OTHERS, cpu_micros};
use crate::timing::cpu_nanos;
use crate::tls::{Tls, pass};

/// How often each part runs in a round.
const TIMES: usize = 60;

/// CPU time of each part for one post, in microseconds.
pub(super) struct Costs {
    /// One signature, and as many checks as there are others.
    pub(super) checks: f64,
    pub(super) node: f64,
    pub(super) tls: f64,
    pub(super) sockets: f64,
    pub(super) records: f64,
}

/// One post's worth of a part.
type Work = Box<dyn FnMut() + Send>;

/// All parts, ready to take turns with the whole.
pub(super) struct Parts {
    checks: Work,
    star: Star,
    tls: Work,
    sockets: Sockets,
    records: Work,
}

impl Parts {
    pub(super) async fn new() -> Self {
        let mut star = Star::new();
        star.post();
        let (tls, sockets) = (tls(star.frame), Sockets::new(star.frame).await);
        Self {
            checks: checks(),
            star,
            tls,
            sockets,
            records: records(),
        }
    }

    pub(super) async fn measure(&mut self) -> Costs {
        Costs {
            records: thread_micros(&mut self.records),
            tls: thread_micros(&mut self.tls),
            sockets: self.sockets.micros().await,
            checks: thread_micros(&mut self.checks),
            node: thread_micros(|| self.star.post()),
        }
    }
}

/// CPU time of this thread for one run, in microseconds.
fn thread_micros(mut run: impl FnMut()) -> f64 {
    // Caches are warm for what counts.
    (0..TIMES / 4).for_each(|_| run());
    let start = cpu_nanos();
    (0..TIMES).for_each(|_| run());
    (cpu_nanos() - start) / TIMES as f64 / 1e3
}

fn checks() -> Work {
    let (identity, mut number) = (Identity::from_seed([1; 32]), 0_u64);
    let signer = identity.signer(&RustCrypto);
    Box::new(move || {
        number += 1;
        let text = [&number.to_be_bytes()[..], &[b'p'; BODY + 80]].concat();
        let signature = signer.sign(&text);
        assert!((0..OTHERS).all(|_| RustCrypto.verify(
            identity.id().as_bytes(),
            &text,
            &signature
        )));
    })
}

/// The author's node, and the others' linked with it; what one sends, the other is handed.
struct Star {
    nodes: Vec<Node>,
    /// Where each link ends.
    ends: HashMap<(usize, LinkId), (usize, LinkId)>,
    now: Instant,
    heard: usize,
    /// Bytes of what was sent last.
    frame: usize,
}

impl Star {
    fn new() -> Self {
        let identities: Vec<Identity> = (0..=OTHERS as u8)
            .map(|at| Identity::from_seed([at + 1; 32]))
            .collect();
        let facts = Namespaces::default()
            .declare("facts", MergePolicy::LastWriterWins, Quota::default())
            .expect("a good name");
        let ids = identities.iter().map(Identity::id);
        let mut config = Config::new(
            CommunityId::from_name("star"),
            ids,
            UnixMillis(1_800_000_000_000),
        )
        .with_namespaces(facts);
        config.prefer_aes = true;
        let config = config.with_info(&BotInfo::default()).expect("a short card");
        let now = Instant::from_millis(1);
        let start =
            |(at, own): (usize, &Identity)| Node::new(config.clone(), own, [at as u8; 32], now);
        let nodes = identities.iter().enumerate().map(start).collect();
        let mut star = Self {
            nodes,
            ends: HashMap::new(),
            now,
            heard: 0,
            frame: 0,
        };
        for other in 1..=OTHERS {
            star.nodes[other]
                .dial(now, identities[0].id(), "the author")
                .expect("a member");
        }
        // HEADs are exchanged, and what else there is to say at first.
        for _ in 0..100 {
            star.settle();
            star.now = star.now + Duration::from_millis(100);
        }
        assert_eq!(star.ends.len(), 2 * OTHERS);
        star
    }

    fn post(&mut self) {
        // As fast as its budget allows for ever.
        self.now = self.now + Duration::from_millis(3);
        self.heard = 0;
        self.nodes[0]
            .publish(self.now, &[b'p'; BODY])
            .expect("it is within the budget");
        self.settle();
        assert_eq!(self.heard, OTHERS);
    }

    fn settle(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for me in 0..self.nodes.len() {
                loop {
                    match self.nodes[me].poll() {
                        Output::Do(action) => self.carry_out(me, action),
                        Output::Idle { wake_at: Some(at) } if at <= self.now => {
                            self.nodes[me].handle_timeout(self.now)
                        }
                        Output::Idle { .. } => break,
                    }
                    is_busy = true;
                }
            }
        }
    }

    fn carry_out(&mut self, me: usize, action: Action) {
        let now = self.now;
        match action {
            Action::Dial { link, .. } => {
                let there = self.nodes[0]
                    .handle_accepted(now, ChannelBinding::None)
                    .expect("it takes links");
                self.ends
                    .extend([((me, link), (0, there)), ((0, there), (me, link))]);
                self.nodes[me].handle_dialled(now, link, ChannelBinding::None);
            }
            Action::Send { link, bytes } => {
                let (other, there) = self.ends[&(me, link)];
                self.nodes[other]
                    .handle_bytes(now, there, &bytes)
                    .expect("it was drained");
                self.nodes[me].handle_written(now, link, bytes.len());
                self.frame = bytes.len();
            }
            Action::Persist { id, .. } => self.nodes[me].handle_persisted(now, id),
            Action::Notify(Event::Post { .. }) => self.heard += 1,
            Action::CloseLink { .. } => panic!("all links stay open"),
            _ => {}
        }
    }
}

/// Sealing, passing on and opening a frame for each of the others.
fn tls(frame: usize) -> Work {
    let tls = Tls::with_certificates(ring::default_provider(), ring::kx_group::X25519);
    let (mut client, mut server) = tls.handshake();
    let (text, mut wire, mut read) = (vec![7; frame], Vec::new(), vec![0; frame]);
    Box::new(move || {
        for _ in 0..OTHERS {
            client
                .writer()
                .write_all(&text)
                .expect("memory takes all bytes");
            pass(&mut client, &mut server, &mut wire);
            server
                .reader()
                .read_exact(&mut read)
                .expect("all of it came");
        }
    })
}

/// Writing a frame to each of the others, each of whom says that it has it.
struct Sockets {
    streams: Vec<TcpStream>,
    heard: mpsc::UnboundedReceiver<()>,
    text: Vec<u8>,
}

impl Sockets {
    async fn new(frame: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let (tell, heard) = mpsc::unbounded_channel();
        let mut streams = Vec::new();
        for _ in 0..OTHERS {
            let stream = TcpStream::connect(listener.local_addr().expect("it listens"))
                .await
                .expect("it listens");
            let (mut other, tell) = (
                listener.accept().await.expect("somebody came").0,
                tell.clone(),
            );
            stream.set_nodelay(true).expect("a socket");
            streams.push(stream);
            tokio::spawn(async move {
                let mut read = vec![0; frame];
                while other.read_exact(&mut read).await.is_ok() {
                    let _ = tell.send(());
                }
            });
        }
        Self {
            streams,
            heard,
            text: vec![7; frame],
        }
    }

    async fn micros(&mut self) -> f64 {
        self.run(TIMES / 4).await;
        let start = cpu_micros();
        self.run(TIMES).await;
        (cpu_micros() - start) / TIMES as f64
    }

    async fn run(&mut self, times: usize) {
        for _ in 0..times {
            for stream in &mut self.streams {
                stream.write_all(&self.text).await.expect("somebody reads");
            }
            for _ in 0..OTHERS {
                self.heard.recv().await.expect("all of it came");
            }
        }
    }
}

/// The author's counter, and a mark at each of the others.
fn records() -> Work {
    let folder = Folder::new("parts");
    let mut file = RecordFile::open(&folder.path().join("records")).expect("a new file");
    let mut number = 0_u64;
    Box::new(move || {
        let _stays = &folder;
        for _ in 0..=OTHERS {
            number += 1;
            let value = [&number.to_be_bytes()[..], &[7; 80]].concat();
            let record = StorageItem {
                key: b"posts/counter".to_vec().into(),
                value: value.into(),
            };
            file.put(&[record]).expect("there is room");
        }
    })
}
