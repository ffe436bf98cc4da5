//! Runs a [`Cluster`] on tokio, with the TLS transport and the storage of `interbot-host`.

mod links;
mod stream;

use std::boxed::Box;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::string::{String, ToString};
use std::sync::Arc;
use std::vec::Vec;
use std::{fmt, format, io};

use bytes::{Bytes, BytesMut};
use interbot::api::{Error, ErrorKind};
use interbot::crypto::RustCrypto;
use interbot::link::{ChallengeCache, LinkConfig};
use interbot::macros::redacted_debug;
use interbot::{BotId, Identity, LinkId, Now, StorageItem};
use interbot_host::transport::{self, Connection, DialTarget, TcpTransport, Transport};
use interbot_host::{AddressFilter, Clock, Storage, has_aes, random_seed};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use self::links::LinkStream;
use crate::{Cluster, ClusterAction, ClusterConfig, ClusterEvent};

/// Capacity of the queues from the I/O tasks. When they are full, the tasks stop reading.
const QUEUE_LEN: usize = 64;

/// Identifies a connection. Later connections have greater ids.
type StreamId = u64;

/// A report from an I/O task.
enum Input {
    Dialled(LinkId, io::Result<Connection>),
    Bytes(StreamId, BytesMut),
    Disconnected(StreamId),
}

/// The connection behind a link id.
enum Route {
    Dialling {
        peer: BotId,
        credentials: Bytes,
        task: AbortHandle,
    },
    Stream(StreamId),
}

/// An event for the application.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostEvent {
    /// An event of the state machine.
    Cluster(ClusterEvent),
    /// An attempt to connect to the relay failed, for the given reason. It will be repeated.
    RelayUnreachable(String),
    /// The stored state was damaged. Holds a description for the owner.
    StorageRepaired(String),
}

/// One bot of a cluster network, with its sockets, timers and storage.
///
/// The bot makes progress only while [`next_event`](Self::next_event) is awaited. Storage writes
/// block the calling thread; they occur only when the cluster's members or controller change, and
/// for calls between friends. Dropping the host closes all connections.
///
/// # Examples
///
/// ```no_run
/// use interbot::CommunityId;
/// use interbot_cluster::{ClusterConfig, Host};
/// use interbot_host::{DataDir, transport::TcpTransport};
///
/// # async fn run(relay: (interbot::BotId, std::net::SocketAddr)) -> Result<(), interbot::api::Error> {
/// let dir = DataDir::open_or_create("state")?;
/// let config = ClusterConfig::new(CommunityId::from_name("demo"), Some(relay), "ann", 7801);
/// let transport = TcpTransport::bind("0.0.0.0:7801")?;
/// let mut host = Host::start(config, dir.identity(), transport, dir.storage()?)?;
/// host.update(|cluster, now| cluster.join(now))?;
/// loop {
///     println!("{:?}", host.next_event().await?);
/// }
/// # }
/// ```
pub struct Host {
    cluster: Cluster,
    clock: Clock,
    storage: Box<dyn Storage>,
    transport: Arc<TcpTransport>,
    relay: Option<BotId>,
    handshake: Arc<LinkConfig>,
    challenges: ChallengeCache,
    streams: BTreeMap<StreamId, LinkStream>,
    last_stream: StreamId,
    routes: BTreeMap<LinkId, Route>,
    events: VecDeque<HostEvent>,
    accepted: mpsc::Receiver<Connection>,
    inputs: mpsc::Receiver<Input>,
    input_sender: mpsc::Sender<Input>,
    tasks: JoinSet<()>,
}

impl Host {
    /// Restores the bot from `storage`, and starts accepting connections. The port in `config` is
    /// replaced by that of `transport`.
    ///
    /// # Errors
    ///
    /// Fails with [`ErrorKind::Io`] if `storage` cannot be read.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    pub fn start(
        mut config: ClusterConfig,
        identity: &Identity,
        transport: TcpTransport,
        mut storage: impl Storage,
    ) -> Result<Self, Error> {
        let items = storage.load().map_err(storage_error)?;
        let items = items.into_iter().map(|item| (item.key, item.value));

        config.port = transport
            .local_address()
            .map_or(0, |address| address.port());
        let crypto = Arc::new(RustCrypto);
        let handshake = LinkConfig::new_with_crypto(crypto.clone(), identity, config.network)
            .with_prefer_aes(has_aes());
        let clock = Clock::start();

        let transport = Arc::new(transport);
        let mut tasks = JoinSet::new();
        let (accepted_sender, accepted) = mpsc::channel(QUEUE_LEN);
        let (input_sender, inputs) = mpsc::channel(QUEUE_LEN);
        tasks.spawn(transport::serve(transport.clone(), accepted_sender));

        let reports = storage.take_damage_reports();
        Ok(Self {
            relay: config.relay.map(|(key, _)| key),
            cluster: Cluster::new(config, crypto, identity, random_seed(), clock.now(), items),
            clock,
            storage: Box::new(storage),
            transport,
            handshake: Arc::new(handshake),
            challenges: ChallengeCache::new(),
            streams: BTreeMap::new(),
            last_stream: 0,
            routes: BTreeMap::new(),
            events: reports
                .into_iter()
                .map(HostEvent::StorageRepaired)
                .collect(),
            accepted,
            inputs,
            input_sender,
            tasks,
        })
    }

    /// Returns the state machine, for reading its state.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Calls `change` with the state machine and the current time. When this method returns, the
    /// change is durable.
    ///
    /// # Errors
    ///
    /// Fails if the storage does. The host must then be dropped.
    pub fn update<T>(&mut self, change: impl FnOnce(&mut Cluster, Now) -> T) -> Result<T, Error> {
        let result = change(&mut self.cluster, self.clock.now());
        self.execute_actions()?;
        Ok(result)
    }

    /// Runs the bot until it has an event. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the storage does. The host must then be dropped.
    pub async fn next_event(&mut self) -> Result<HostEvent, Error> {
        loop {
            self.execute_actions()?;
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }

            // A `JoinSet` keeps finished tasks until they are joined.
            while self.tasks.try_join_next().is_some() {}

            // Expired timers come before any input, so that a busy peer cannot delay them.
            let links = self.streams.values().filter_map(|stream| stream.wake_at);
            let wait = links
                .chain(self.cluster.wake_at())
                .min()
                .map(|at| self.clock.until(at));
            if wait.is_some_and(|wait| wait.is_zero()) {
                self.handle_link_timeouts();
                self.cluster.handle_timeout(self.clock.now());
                continue;
            }

            tokio::select! {
                Some(connection) = self.accepted.recv() => self.accept(connection),
                Some(input) = self.inputs.recv() => match input {
                    Input::Dialled(link, result) => self.handle_dialled(link, result),
                    Input::Bytes(stream, bytes) => self.receive(stream, &bytes)?,
                    Input::Disconnected(stream) => self.disconnect(stream, None),
                },
                () = tokio::time::sleep(wait.unwrap_or_default()), if wait.is_some() => {}
            }
        }
    }

    fn execute_actions(&mut self) -> Result<(), Error> {
        while let Some(action) = self.cluster.poll() {
            match action {
                ClusterAction::Send { link, bytes } => self.send(link, &bytes),
                ClusterAction::Close { link, code } => self.close(link, code),
                ClusterAction::Dial {
                    link,
                    peer,
                    address,
                    credentials,
                } => {
                    let task = self.dial(link, peer, address);
                    self.routes.insert(
                        link,
                        Route::Dialling {
                            peer,
                            credentials,
                            task,
                        },
                    );
                }
                ClusterAction::Persist { write, key, value } => {
                    self.storage
                        .write(&[StorageItem { key, value }])
                        .map_err(storage_error)?;
                    let reports: Vec<_> = self.storage.take_damage_reports();
                    self.events
                        .extend(reports.into_iter().map(HostEvent::StorageRepaired));
                    self.cluster.handle_persisted(self.clock.now(), write);
                }
                ClusterAction::Notify(event) => self.events.push_back(HostEvent::Cluster(event)),
            }
        }
        Ok(())
    }

    fn dial(&mut self, link: LinkId, peer: BotId, address: SocketAddr) -> AbortHandle {
        // Every address but the relay's comes from a peer. Loopback addresses are legitimate only
        // if the whole network is on this computer.
        let filter = match self.cluster.relay_address() {
            Some(relay) if relay == address => AddressFilter::Trusted,
            Some(relay) if relay.ip().is_loopback() => AddressFilter::UntrustedLocal,
            _ => AddressFilter::Untrusted,
        };

        let transport = self.transport.clone();
        let inputs = self.input_sender.clone();
        // The state machine cancels a dial that takes too long.
        self.tasks.spawn(async move {
            let result = transport
                .dial(DialTarget::new(peer, address.to_string(), filter))
                .await;
            let _ = inputs.send(Input::Dialled(link, result)).await;
        })
    }

    /// Emits [`HostEvent::RelayUnreachable`] if `peer` is the relay.
    fn report_failed_dial(&mut self, peer: BotId, reason: impl fmt::Display) {
        if self.relay == Some(peer) {
            self.events
                .push_back(HostEvent::RelayUnreachable(reason.to_string()));
        }
    }
}

redacted_debug!(Host: cluster);

fn storage_error(error: io::Error) -> Error {
    let kind = match error.kind() {
        io::ErrorKind::StorageFull => ErrorKind::StorageFull,
        _ => ErrorKind::Io,
    };
    Error::new(kind, format!("cannot access the stored state: {error}"))
        .with_hint("check the free space and the permissions of the data directory")
}
