//! Runs each bot in a thread of its own, so that it can have its own network namespace.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use interbot::{BotId, Identity, Now};
use interbot_cluster::{Cluster, ClusterConfig, ClusterEvent, Directory, Host, HostEvent};
use interbot_host::MemoryStorage;
use interbot_host::transport::TcpTransport;
use tokio::sync::{mpsc, oneshot};

use crate::{Fallible, namespaces};

/// How often a bot refreshes its snapshot. Acquiring a lease causes no event.
const SNAPSHOT_INTERVAL: Duration = Duration::from_millis(50);

/// A closure to run on a bot's state machine, or `None` to stop the bot.
type Command = Option<Box<dyn FnOnce(&mut Cluster, Now) + Send>>;

/// The part of a bot's state that other threads can read.
#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) events: Vec<ClusterEvent>,
    pub(crate) directory: Option<Directory>,
    /// Whether the bot is its cluster's controller and holds the leader lease.
    pub(crate) can_act: bool,
}

/// A handle to a bot that runs in its own thread.
pub(crate) struct Bot {
    pub(crate) id: BotId,
    pub(crate) address: SocketAddr,
    commands: mpsc::UnboundedSender<Command>,
    snapshot: Arc<Mutex<Snapshot>>,
}

impl Bot {
    /// Starts a bot that listens on `ip`, inside the given network namespace if there is one.
    pub(crate) async fn start(
        identity: Identity,
        ip: IpAddr,
        namespace: Option<String>,
        config: ClusterConfig,
    ) -> Fallible<Self> {
        let (id, snapshot) = (identity.id(), Arc::<Mutex<Snapshot>>::default());
        let ((commands, queue), (ready, address)) = (mpsc::unbounded_channel(), oneshot::channel());
        let shared = snapshot.clone();
        let thread = move || -> Fallible {
            namespace.as_deref().map(namespaces::enter).transpose()?;
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(async {
                let transport = TcpTransport::bind(&SocketAddr::new(ip, 0).to_string())?;
                let _ = ready.send(transport.local_address());
                let host = Host::start(config, &identity, transport, MemoryStorage::default())?;
                run(host, queue, &shared).await
            })
        };
        std::thread::spawn(move || thread().unwrap_or_else(|error| eprintln!("error: {error}")));
        let address = address
            .await
            .ok()
            .flatten()
            .ok_or("a bot failed to start")?;
        Ok(Self {
            id,
            address,
            commands,
            snapshot,
        })
    }

    /// Runs a closure on the bot's state machine.
    pub(crate) fn execute(&self, command: impl FnOnce(&mut Cluster, Now) + Send + 'static) {
        let _ = self.commands.send(Some(Box::new(command)));
    }

    pub(crate) fn snapshot(&self) -> MutexGuard<'_, Snapshot> {
        lock(&self.snapshot)
    }

    /// Stops the bot without notifying its peers, like a crash.
    pub(crate) fn kill(&self) {
        let _ = self.commands.send(None);
    }
}

fn lock(snapshot: &Mutex<Snapshot>) -> MutexGuard<'_, Snapshot> {
    snapshot.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn run(
    mut host: Host,
    mut commands: mpsc::UnboundedReceiver<Command>,
    snapshot: &Mutex<Snapshot>,
) -> Fallible {
    loop {
        let mut events = Vec::new();
        tokio::select! {
            event = host.next_event() => {
                if let HostEvent::Cluster(event) = event? {
                    events.push(event);
                }
            }
            command = commands.recv() => match command.flatten() {
                Some(command) => host.update(command)?,
                None => break,
            },
            () = tokio::time::sleep(SNAPSHOT_INTERVAL) => {}
        }
        let mut snapshot = lock(snapshot);
        snapshot.events.extend(events);
        snapshot.can_act = host.cluster().can_act();
        snapshot.directory = host.cluster().directory().cloned();
    }
    *lock(snapshot) = Snapshot::default();
    Ok(())
}
