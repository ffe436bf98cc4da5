//! The use of one relay: an iroh endpoint, and the task that keeps it connected.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use interbot::BotId;
use interbot_host::transport::{BotHandle, Incoming};
use iroh::endpoint as quic;
use iroh::{Endpoint, EndpointAddr, EndpointId, SecretKey, Watcher};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, interval, sleep, timeout};
use tracing::debug;

use crate::client::{RelayClient, refusal, unresponsive};
use crate::protocol::{self, Purpose};

/// Delay before the first repetition of a failed probe. It doubles with each failure.
const MIN_PROBE_DELAY: Duration = Duration::from_millis(500);
const MAX_PROBE_DELAY: Duration = Duration::from_secs(8);
/// How long an endpoint without links may be disconnected from its relay before it is replaced.
/// Probes notice the relay's return sooner than iroh does, and report more precise errors.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a peer may take to complete the QUIC handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a dial goes on while the relay is down, because iroh may know a direct path.
const DIRECT_DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps a session's endpoint open for a connection.
pub(crate) type Lease = Arc<()>;

/// What all sessions of a bot share.
#[derive(Clone, Debug)]
pub(crate) struct SessionContext {
    pub(crate) key: SecretKey,
    pub(crate) bot: BotHandle,
    pub(crate) inbound: mpsc::Sender<Incoming>,
    /// Notified when the status of a session changes.
    pub(crate) changed: Arc<Notify>,
}

/// The state of the connection with a relay.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionStatus {
    endpoint: Option<Endpoint>,
    pub(crate) is_connected: bool,
    /// The latest failure. It is cleared when the relay is connected.
    pub(crate) error: Option<String>,
    /// When the connection was lost, or `None` if it is up or has never been.
    pub(crate) lost_at: Option<Instant>,
}

/// Connects to a relay, and accepts connections through it, until it is dropped.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) client: RelayClient,
    status: watch::Receiver<SessionStatus>,
    /// Ends the wait for the next probe.
    retry: Arc<Notify>,
    lease: Lease,
    is_retired: Arc<AtomicBool>,
    task: AbortHandle,
}

impl Session {
    pub(crate) fn spawn(client: RelayClient, context: SessionContext) -> Self {
        let (sender, status) = watch::channel(SessionStatus::default());
        let retry = Arc::new(Notify::new());
        let lease = Lease::default();
        let task = SessionTask {
            client: client.clone(),
            context,
            status: sender,
            retry: retry.clone(),
            lease: Arc::downgrade(&lease),
            is_retired: Arc::default(),
        };
        Self {
            client,
            status,
            retry,
            lease,
            is_retired: task.is_retired.clone(),
            task: tokio::spawn(task.run()).abort_handle(),
        }
    }

    pub(crate) fn status(&self) -> SessionStatus {
        self.status.borrow().clone()
    }

    pub(crate) fn lease(&self) -> Lease {
        self.lease.clone()
    }

    pub(crate) fn has_connections(&self) -> bool {
        Arc::strong_count(&self.lease) > 1
    }

    /// Returns `true` if the session only serves its open connections, and accepts no new ones.
    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    pub(crate) fn set_retired(&self, is_retired: bool) {
        self.is_retired.store(is_retired, Ordering::Relaxed);
    }

    /// Opens a QUIC connection to a bot that uses this relay.
    pub(crate) async fn connect(
        &self,
        peer: BotId,
        purpose: Purpose,
    ) -> io::Result<quic::Connection> {
        let endpoint = self.endpoint().await?;
        let url = self.client.url()?;
        let id = EndpointId::from_bytes(peer.as_bytes()).map_err(io::Error::other)?;
        let address = EndpointAddr::new(id).with_relay_url(url);
        let alpn = purpose.alpn(&id);

        // If the relay is down, the dial fails early and with the relay's error. It first gets some
        // time, because iroh may know a direct path to the peer.
        let relay_error = async {
            sleep(DIRECT_DIAL_TIMEOUT).await;
            let mut status = self.status.clone();
            let failed = status.wait_for(|status| status.error.is_some()).await;
            failed.ok()?.error.clone()
        };

        let handshake = timeout(HANDSHAKE_TIMEOUT, endpoint.connect(address, &alpn));
        let message = tokio::select! {
            result = handshake => match result {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => format!("the QUIC handshake failed: {error:#}"),
                Err(_) => "the bot is offline, or the relay does not forward its packets".into(),
            },
            Some(error) = relay_error => error,
        };
        Err(io::Error::other(message))
    }

    /// Returns the endpoint. If there is none, waits for the result of a probe.
    async fn endpoint(&self) -> io::Result<Endpoint> {
        let mut status = self.status.clone();
        if let Some(endpoint) = &status.borrow_and_update().endpoint {
            return Ok(endpoint.clone());
        }

        self.retry.notify_one();
        status.changed().await.map_err(io::Error::other)?;
        let SessionStatus {
            endpoint, error, ..
        } = self.status();
        endpoint.ok_or_else(|| error.map_or_else(unresponsive, io::Error::other))
    }

    /// Stops the session. The future tells the peers that their connections are closed.
    pub(crate) fn close(&self) -> impl Future<Output = ()> + use<> {
        self.task.abort();
        let endpoint = self.status().endpoint;
        async {
            if let Some(endpoint) = endpoint {
                endpoint.close().await;
            }
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let closed = self.close();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(closed);
        }
    }
}

struct SessionTask {
    client: RelayClient,
    context: SessionContext,
    status: watch::Sender<SessionStatus>,
    retry: Arc<Notify>,
    lease: Weak<()>,
    is_retired: Arc<AtomicBool>,
}

impl SessionTask {
    /// Binds an endpoint and serves it, and replaces it if it stays disconnected from the relay.
    async fn run(self) {
        loop {
            let endpoint = self.bind().await;
            self.update(|status| {
                status.endpoint = Some(endpoint.clone());
                status.error = None;
            });
            tokio::select! {
                () = self.accept(&endpoint) => {}
                () = self.watch_relay(&endpoint) => {}
            }
            self.update(|status| status.endpoint = None);
            endpoint.close().await;
        }
    }

    /// Probes the relay until it admits this bot, and then binds an endpoint.
    async fn bind(&self) -> Endpoint {
        let mut delay = Duration::ZERO;
        loop {
            let attempt = async {
                let key = &self.context.key;
                let resolver = self.client.resolve().await?;
                drop(self.client.connect(key, resolver.clone()).await?);
                self.client.bind(key, resolver).await
            };
            match attempt.await {
                Ok(endpoint) => return endpoint,
                Err(error) => self.fail(&error),
            }

            // Back off exponentially. A dial can cut the wait short, but not its fixed part, which
            // limits the rate of probes.
            sleep(MIN_PROBE_DELAY).await;
            let _ = timeout(delay, self.retry.notified()).await;
            delay = (2 * delay).clamp(MIN_PROBE_DELAY, MAX_PROBE_DELAY);
        }
    }

    /// Passes connection attempts to the host. They are ignored while its queue is full, or the
    /// session is retired.
    async fn accept(&self, endpoint: &Endpoint) {
        while let Some(attempt) = endpoint.accept().await {
            match self.context.inbound.try_reserve() {
                Ok(slot) if !self.is_retired.load(Ordering::Relaxed) => {
                    let lease = self.lease.clone();
                    let bot = self.context.bot.clone();
                    slot.send(protocol::accept(attempt, lease, bot, endpoint.id()));
                }
                _ => attempt.ignore(),
            }
        }
    }

    /// Mirrors the endpoint's connection with the relay in the status. Returns when the endpoint is
    /// to be replaced: the connection has been down for [`RECONNECT_TIMEOUT`], and no link uses the
    /// endpoint.
    async fn watch_relay(&self, endpoint: &Endpoint) {
        let mut updates = endpoint.home_relay_status().stream();
        // A new endpoint counts as down until it has connected.
        let mut down_since = Some(Instant::now());
        let mut checks = interval(RECONNECT_TIMEOUT / 4);

        loop {
            tokio::select! {
                Some(relays) = updates.next() => match relays.first() {
                    Some(relay) if relay.is_connected() => {
                        down_since = None;
                        self.update(|status| {
                            status.is_connected = true;
                            status.error = None;
                            status.lost_at = None;
                        });
                    }
                    Some(relay) if relay.auth_denied_reason().is_some() => {
                        down_since.get_or_insert_with(Instant::now);
                        self.fail(&refusal(relay.auth_denied_reason().unwrap_or_default()));
                    }
                    // An attempt to connect has failed, or an open connection was lost.
                    Some(relay) if relay.last_error().is_some() || down_since.is_none() => {
                        down_since.get_or_insert_with(Instant::now);
                        self.fail(&io::Error::other("the connection with the relay is down"));
                    }
                    _ => {}
                },
                _ = checks.tick() => {
                    if down_since.is_some_and(|since| since.elapsed() >= RECONNECT_TIMEOUT) {
                        if self.status.borrow().error.is_none() {
                            self.fail(&unresponsive());
                        }
                        // The session itself holds one lease, and each link another. Links may have
                        // direct paths, which must outlive the relay's outage.
                        if self.lease.strong_count() <= 1 {
                            return;
                        }
                    }
                }
            }
        }
    }

    fn fail(&self, error: &io::Error) {
        debug!(relay = %self.client.address, %error, "relay is unavailable");
        self.update(|status| {
            if std::mem::take(&mut status.is_connected) {
                status.lost_at = Some(Instant::now());
            }
            status.error = Some(error.to_string());
        });
    }

    fn update(&self, change: impl FnOnce(&mut SessionStatus)) {
        self.status.send_modify(change);
        self.context.changed.notify_one();
    }
}
