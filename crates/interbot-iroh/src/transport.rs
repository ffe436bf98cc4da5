//! The implementation of the host's `Transport` trait.

use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use interbot::BotId;
use interbot_host::transport::{
    BotHandle, BoxFuture, Connection, DialTarget, Incoming, Roster, Transport,
};
use iroh::SecretKey;
use tokio::sync::{Mutex as AsyncMutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::address::iroh_url;
use crate::client::{PROBE_TIMEOUT, RelayClient};
use crate::policy::Policy;
use crate::protocol::{self, Purpose};
#[cfg(feature = "relay")]
use crate::server::RelayServer;
use crate::session::{HANDSHAKE_TIMEOUT, Session, SessionContext};
use crate::table::SessionTable;
use crate::{RelayAddress, RelayMonitor, lock};

/// How often the members' addresses are searched for relays.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// Number of connection attempts that can wait for the host. Further ones are ignored.
const INBOUND_QUEUE_LEN: usize = 64;
/// How long a stopping bot waits for its peers to learn that their connections are closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The transport for `iroh://` addresses. [`IrohConfig`](crate::IrohConfig) creates it.
#[derive(Debug)]
pub struct IrohTransport {
    key: SecretKey,
    relays: Arc<Relays>,
    sender: mpsc::Sender<Incoming>,
    inbound: AsyncMutex<mpsc::Receiver<Incoming>>,
    /// Set when the bot has started.
    context: OnceLock<SessionContext>,
    tasks: Mutex<JoinSet<()>>,
}

/// The relays of a bot.
#[derive(Debug)]
pub(crate) struct Relays {
    configured: Vec<RelayAddress>,
    /// Number of home relays, including the bot's own.
    homes: usize,
    #[cfg(feature = "relay")]
    server: Option<RelayServer>,
    /// The session with the relay that this bot runs.
    own_session: OnceLock<Arc<Session>>,
    table: Mutex<SessionTable>,
    /// The home relays that are advertised besides this bot's own.
    advertised: Mutex<Vec<RelayAddress>>,
    /// The other relays that the bot has or wants as its home, each with its current failure.
    pub(crate) tried: Mutex<Vec<(RelayClient, Option<String>)>>,
}

impl IrohTransport {
    pub(crate) fn new(
        key: SecretKey,
        configured: Vec<RelayAddress>,
        homes: usize,
        #[cfg(feature = "relay")] server: Option<RelayServer>,
    ) -> Self {
        let (sender, inbound) = mpsc::channel(INBOUND_QUEUE_LEN);
        let relays = Relays {
            advertised: Mutex::new(configured.iter().take(homes).cloned().collect()),
            tried: Mutex::default(),
            configured,
            homes,
            #[cfg(feature = "relay")]
            server,
            own_session: OnceLock::new(),
            table: Mutex::default(),
        };
        Self {
            key,
            relays: Arc::new(relays),
            sender,
            inbound: inbound.into(),
            context: OnceLock::new(),
            tasks: Mutex::default(),
        }
    }

    /// Returns a handle that reports on the bot's home relays.
    #[must_use]
    pub fn monitor(&self) -> RelayMonitor {
        RelayMonitor(Arc::downgrade(&self.relays))
    }

    /// Returns the session through which to dial `target`.
    async fn session_for(&self, target: &DialTarget) -> io::Result<Arc<Session>> {
        let address: RelayAddress = target.address.parse().map_err(io::Error::other)?;
        let not_running = || io::Error::other("the bot is not running");
        let context = self.context.get().ok_or_else(not_running)?;
        if let Some(session) = self.relays.own_session_at(&address) {
            return Ok(session.clone());
        }

        let roster = context.bot.roster().await.ok_or_else(not_running)?;
        let policy = self.relays.policy(context.bot.id(), &roster);
        let client = policy.for_dial(&target.peer, &address, target.filter)?;
        lock(&self.relays.table).for_dial(client, context)
    }
}

impl Relays {
    /// Returns the address of the relay that this bot runs, if it does and has an IP address.
    pub(crate) fn served_address(&self) -> Option<RelayAddress> {
        #[cfg(feature = "relay")]
        return self.server.as_ref()?.public_address();
        #[cfg(not(feature = "relay"))]
        None
    }

    fn own_session_at(&self, address: &RelayAddress) -> Option<&Arc<Session>> {
        let session = self.own_session.get();
        session.filter(|session| session.client.address.is_same_relay(address))
    }

    fn policy<'a>(&self, own_id: BotId, roster: &'a Roster) -> Policy<'a> {
        Policy::new(
            own_id,
            &self.configured,
            self.served_address().as_ref(),
            roster,
        )
    }

    /// Keeps the bot connected to its home relays, until it stops.
    async fn maintain(self: Arc<Self>, context: SessionContext) {
        // The bot's own relay counts as one of its homes.
        let has_own = self.own_session.get().is_some();
        let wanted = self.homes.saturating_sub(usize::from(has_own));

        while let Some(roster) = context.bot.roster().await {
            let policy = self.policy(context.bot.id(), &roster);
            lock(&self.table).enforce(&policy);
            let homes = lock(&self.table).choose_homes(policy.candidates(), wanted, &context);

            *lock(&self.tried) = homes.tried;
            let previous =
                std::mem::replace(&mut *lock(&self.advertised), homes.advertised.clone());
            if previous != homes.advertised {
                context.bot.refresh_addresses().await;
            }
            for warning in homes.warnings {
                context.bot.warn(warning).await;
            }

            // A session announces its changes, but the roster has to be polled.
            let _ = timeout(REFRESH_INTERVAL, context.changed.notified()).await;
        }
    }
}

impl Transport for IrohTransport {
    fn name(&self) -> &'static str {
        "iroh"
    }

    fn start(&self, bot: BotHandle) {
        let context = self.context.get_or_init(|| SessionContext {
            key: self.key.clone(),
            bot,
            inbound: self.sender.clone(),
            changed: Arc::default(),
        });
        let mut tasks = lock(&self.tasks);
        #[cfg(feature = "relay")]
        if let Some(server) = &self.relays.server {
            let spawn = || Arc::new(Session::spawn(server.local_client(), context.clone()));
            let session = self.relays.own_session.get_or_init(spawn);
            server.start(context.bot.clone(), session.clone());
        }
        tasks.spawn(self.relays.clone().maintain(context.clone()));
    }

    fn supports(&self, address: &str) -> bool {
        iroh_url(address).is_some()
    }

    fn is_fallback(&self) -> bool {
        true
    }

    fn dial(&self, target: DialTarget) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let session = self.session_for(&target).await?;
            let connection = session.connect(target.peer, Purpose::Link).await?;
            protocol::link(&connection, connection.open_bi().await?, session.lease())
        })
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Incoming>> {
        Box::pin(async {
            let attempt = self.inbound.lock().await.recv().await;
            attempt.ok_or_else(|| io::ErrorKind::NotConnected.into())
        })
    }

    fn addresses(&self) -> Vec<String> {
        let served = self.relays.served_address();
        let homes = lock(&self.relays.advertised);
        served
            .iter()
            .chain(&*homes)
            .map(|it| it.to_string())
            .collect()
    }

    fn connect_timeout(&self) -> Duration {
        PROBE_TIMEOUT + HANDSHAKE_TIMEOUT + Duration::from_secs(1)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let mut tasks = std::mem::take(&mut *lock(&self.tasks));
            tasks.shutdown().await;

            let mut sessions = lock(&self.relays.table).take();
            sessions.extend(self.relays.own_session.get().cloned());
            // The sessions close in a task of their own, so that the timeout ends only the wait,
            // and does not cancel them.
            let closed = tokio::spawn(join_all(sessions.iter().map(|session| session.close())));
            let _ = timeout(CLOSE_TIMEOUT, closed).await;
            #[cfg(feature = "relay")]
            if let Some(server) = &self.relays.server {
                server.close().await;
            }
        })
    }
}
