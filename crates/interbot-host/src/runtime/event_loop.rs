//! The task that owns a node, and connects it to its streams, storage, timers and handles.
//!
//! A *link* is the node's connection to one peer, and runs on one stream of a transport. Its
//! *route*, or path, says how that stream reaches the peer. On some transports it can change while
//! the stream is open.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_executor::block_on;
use interbot::api::{self, Error};
use interbot::client::Driver;
use interbot::{Action, Input, Instant, LinkId, LinkPath, Node, Output};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Sleep;

use super::addresses::Network;
use super::paths::Paths;
use super::storage_thread::StorageThread;
use super::streams::Streams;
use crate::transport::handle::{BotHandle, HandleMessage};
use crate::transport::{self, BoxFuture, Connection, DialError, DialTarget, listener};
use crate::{AddressFilter, Clock};

/// How often the host checks whether its addresses have changed, and the node whether the wall
/// clock was set.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Replaces [`CHECK_INTERVAL`] while there is a connection whose route can change.
const PATH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the task may work without yielding to the other tasks of its thread.
const TIME_SLICE: Duration = Duration::from_millis(2);
/// Number of accepted connections that can wait for the node.
const ACCEPT_QUEUE_LEN: usize = 64;

type DialResult = Result<(Connection, LinkPath), DialError>;

pub(super) struct EventLoop {
    node: Node,
    driver: Driver,
    clock: Clock,
    storage: StorageThread,
    network: Network,
    streams: Streams,
    paths: Paths,
    listeners: JoinSet<()>,
    accepted: mpsc::Receiver<Connection>,
    from_transports: mpsc::Receiver<HandleMessage>,
    dials: JoinSet<(LinkId, DialResult)>,
    /// The dials that the node is still waiting for.
    pending_dials: HashMap<LinkId, AbortHandle>,
    /// The streams of closed links that are delivering their last bytes.
    closing: JoinSet<()>,
    /// Completes when the process is asked to end.
    signal: Option<BoxFuture<'static, ()>>,
    timer: Pin<Box<Sleep>>,
    /// The time for which `timer` is set. A running timer is reset only for an earlier deadline,
    /// which is rare. For a later one it fires early, and `poll_timer` then sets it again.
    timer_at: Instant,
    /// The node's latest deadline.
    wake_at: Option<Instant>,
    /// When the routes of the links and the addresses of the transports are next checked.
    check_at: Instant,
    is_stopped: bool,
}

impl EventLoop {
    /// Starts the transports, and a task for each that accepts its connections. The node does not
    /// run until [`spawn`](Self::spawn).
    pub(super) fn new(
        node: Node,
        driver: Driver,
        clock: Clock,
        storage: StorageThread,
        network: Network,
        signal: Option<BoxFuture<'static, ()>>,
    ) -> Self {
        // Through this handle a transport can query the node, warn the owner, and report new
        // addresses.
        let (handle, from_transports) = BotHandle::channel(node.id());
        for transport in network.transports.iter() {
            transport.start(handle.clone());
        }

        let (sender, accepted) = mpsc::channel(ACCEPT_QUEUE_LEN);
        let serve = |transport: &Arc<_>| listener::serve(Arc::clone(transport), sender.clone());

        Self {
            listeners: network.transports.iter().map(serve).collect(),
            check_at: clock.now().instant + CHECK_INTERVAL,
            node,
            driver,
            clock,
            storage,
            network,
            streams: Streams::default(),
            paths: Paths::default(),
            accepted,
            from_transports,
            dials: JoinSet::new(),
            pending_dials: HashMap::new(),
            closing: JoinSet::new(),
            signal,
            // A placeholder that elapses at once, after which `poll_timer` sets the real deadline.
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            timer_at: Instant::ZERO,
            wake_at: None,
            is_stopped: false,
        }
    }

    /// Runs the node in a new task until it stops. Before that, stores what the node has written
    /// while it was opened, and fails if the storage does.
    pub(super) async fn spawn(mut self) -> Result<(), Error> {
        // Those writes can be a new community, member list or application. If the process were
        // killed without them, a bot that has reported its start would have nothing to resume.
        if let Err(error) = self.store_pending_writes().await {
            self.close(Err(error.clone())).await;
            return Err(error);
        }

        let mut guard = StopOnDrop(Some(self));
        tokio::spawn(async move {
            let Some(event_loop) = &mut guard.0 else {
                return;
            };
            let outcome = event_loop.run().await;
            if let Some(event_loop) = guard.0.take() {
                event_loop.close(outcome).await;
            }
        });
        Ok(())
    }

    /// Executes the node's actions, and waits until their writes are durable.
    async fn store_pending_writes(&mut self) -> Result<(), Error> {
        self.drain();
        if self.storage.submit() {
            for input in poll_fn(|cx| self.storage.poll_batch(cx)).await? {
                let _ = self.node.handle(self.clock.now(), input);
                self.drain();
            }
        }
        Ok(())
    }

    /// Returns when the node has stopped, or the storage has failed.
    async fn run(&mut self) -> Result<(), Error> {
        let mut yield_at = Instant::ZERO;
        self.drain();
        while !self.is_stopped {
            self.storage.submit();
            poll_fn(|cx| self.poll_progress(cx)).await?;
            // Under constant load `poll_progress` is always ready, so the task has to yield
            // explicitly, or it would starve the other tasks of its thread.
            if self.clock.until(yield_at).is_zero() {
                // A yield lasts until the runtime has polled its sockets and timers, unless
                // something else wakes the task, as each request of a scan would. So it is left to
                // a task that nothing else wakes.
                let _ = tokio::spawn(tokio::task::yield_now()).await;
                yield_at = self.clock.now().instant + TIME_SLICE;
            }
        }

        // The node has stopped. Finish the storage actions that are running or queued.
        while self.storage.submit() {
            poll_fn(|cx| self.storage.poll_batch(cx)).await?;
        }
        Ok(())
    }

    /// Polls each source of inputs once, so that none can starve another.
    fn poll_progress(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        // Storage. An operation such as a backup must also see the writes that the node has
        // postponed, so it is preceded by a flush.
        let mut inputs = match self.storage.poll_batch(cx) {
            Poll::Ready(inputs) => inputs?,
            Poll::Pending => Vec::new(),
        };
        if self.storage.poll_operation(cx) {
            inputs.push(Input::Flush);
        }

        // Requests, signals, new connections and transports. Some of these call the node directly.
        // Their actions are executed now, so that the streams can write the resulting bytes in the
        // same round.
        let mut has_progress = !inputs.is_empty();
        has_progress |= self
            .driver
            .poll_requests(cx, &mut self.node, self.clock.now())
            .is_ready();
        let is_signalled = self
            .signal
            .as_mut()
            .is_some_and(|signal| signal.as_mut().poll(cx).is_ready());
        if is_signalled {
            // A future that has completed must not be polled again.
            self.signal = None;
            self.request(api::Stop::new());
            has_progress = true;
        }
        has_progress |= self.poll_new_connections(cx, &mut inputs);
        has_progress |= self.poll_transports(cx, &mut inputs);
        if has_progress {
            self.drain();
        }

        // The streams come before the timer. After the computer was suspended, the node must see
        // the bytes that arrived meanwhile before the timeout, or it would close live links as
        // idle.
        self.streams.poll(cx, &mut inputs);
        if self.poll_timer(cx, &mut inputs) {
            inputs.push(Input::Timeout);
        }

        if !has_progress && inputs.is_empty() {
            return Poll::Pending;
        }
        for input in inputs {
            // A stream that has ended must not be polled again, so it is removed at once.
            if let Input::Disconnected(link) = input {
                self.close_link(link);
            }
            // The node ignores inputs for links that it has closed. It returns an error only if its
            // output queue is full, which draining after each input rules out.
            let _ = self.node.handle(self.clock.now(), input);
            self.drain();
        }
        Poll::Ready(Ok(()))
    }

    /// Handles one message from a transport. Returns `false` if there is none.
    fn poll_transports(&mut self, cx: &mut Context<'_>, inputs: &mut Vec<Input>) -> bool {
        let Poll::Ready(Some(message)) = self.from_transports.poll_recv(cx) else {
            return false;
        };
        match message {
            HandleMessage::Query(query) => query(&self.node, self.clock.now()),
            HandleMessage::Warn(warning) => inputs.push(Input::Warning(warning)),
            HandleMessage::RefreshAddresses => self.check_at = Instant::ZERO,
        }
        true
    }

    /// Handles one accepted connection and one finished dial. Returns `false` if there is neither.
    fn poll_new_connections(&mut self, cx: &mut Context<'_>, inputs: &mut Vec<Input>) -> bool {
        let mut has_progress = false;

        if let Poll::Ready(Some(connection)) = self.accepted.poll_recv(cx) {
            has_progress = true;
            // If the node refuses the connection, dropping it closes it.
            if let Ok(link) = self.node.accept(self.clock.now(), connection.binding) {
                let path = LinkPath::new(connection.transport);
                inputs.push(self.add_connection(link, connection, path));
            }
        }

        if let Poll::Ready(Some(dial)) = self.dials.poll_join_next(cx) {
            has_progress = true;
            // If the node has closed the link meanwhile, its dial was aborted, or has finished but
            // is no longer pending. Either result is discarded.
            if let Ok((link, result)) = dial
                && self.pending_dials.remove(&link).is_some()
            {
                match result {
                    Ok((connection, path)) => {
                        // The node must get the route before `Dialled`, or it assumes that the
                        // first address has connected.
                        let dialled = Input::Dialled(link, connection.binding);
                        inputs.extend([self.add_connection(link, connection, path), dialled]);
                    }
                    // No transport supports any of the addresses. Unlike after a failure, the node
                    // does not dial them again by itself.
                    Err(DialError::Unsupported(cause)) => {
                        inputs.push(Input::Unsupported(link, cause))
                    }
                    Err(DialError::Failed(cause)) => inputs.push(Input::Failed(link, cause)),
                }
            }
        }

        has_progress
    }

    /// Starts to serve `connection`, and returns the report of its route.
    fn add_connection(&mut self, link: LinkId, connection: Connection, path: LinkPath) -> Input {
        self.streams.insert(link, connection.stream);
        if connection.path.is_some() {
            self.check_at = self
                .check_at
                .min(self.clock.now().instant + PATH_CHECK_INTERVAL);
        }
        self.paths.insert(link, path, connection.path)
    }

    /// Returns `true` if the node is to handle a timeout. Otherwise arranges to wake the task then.
    fn poll_timer(&mut self, cx: &mut Context<'_>, inputs: &mut Vec<Input>) -> bool {
        let now = self.clock.now().instant;
        let deadline = self
            .wake_at
            .map_or(self.check_at, |at| at.min(self.check_at));

        // The periodic check of routes and addresses. It also counts as a timeout, at which the
        // node notices if the wall clock was set. `deadline` still has the old `check_at`, and so
        // is due.
        if now >= self.check_at {
            // `paths` has only the links whose routes can change.
            let interval = if self.paths.is_empty() {
                CHECK_INTERVAL
            } else {
                PATH_CHECK_INTERVAL
            };
            self.check_at = now + interval;
            self.paths.refresh(inputs);
            if self.network.refresh_addresses() {
                self.request(api::SetAddresses::new(self.network.addresses.clone()));
            }
        }
        if now >= deadline {
            return true;
        }

        // A timer that is running and fires no later than the deadline is left alone, which saves a
        // reset for most inputs.
        if deadline < self.timer_at || self.timer.is_elapsed() {
            self.timer_at = deadline;
            self.timer
                .as_mut()
                .reset(tokio::time::Instant::now() + deadline.since(now));
        }
        self.timer.as_mut().poll(cx).is_ready()
    }

    /// Makes a request on the host's own behalf. The driver ignores the response.
    fn request(&mut self, request: impl Into<api::Request>) {
        let request: api::Request = request.into();
        self.node.request(self.clock.now(), request);
    }

    /// Executes the node's actions until it is idle.
    fn drain(&mut self) {
        self.wake_at = loop {
            match self.node.poll() {
                Output::Do(action) => self.execute(action),
                Output::Idle { wake_at } => break wake_at,
            }
        };
    }

    /// Passes one action of the node to the streams, the dials, the next storage batch or the
    /// driver of the handles. It never waits: results return as inputs in `poll_progress`.
    fn execute(&mut self, action: Action) {
        match action {
            Action::Send { link, bytes } => self.streams.send(link, &bytes),
            Action::CloseLink { link } => self.close_link(link),
            Action::Dial {
                link,
                peer,
                addresses,
            } => {
                let listeners = &self.network.listeners;
                let advertised = &self.network.addresses;
                // An address is untrusted if another member has supplied it. The filter keeps that
                // member from directing this bot at services on its own computer, unless the bot's
                // own addresses show that the community runs on loopback.
                let targets = addresses.into_iter().map(|candidate| {
                    let filter =
                        AddressFilter::for_dial(candidate.is_untrusted, listeners, advertised);
                    let mut target = DialTarget::new(peer, candidate.address, filter);
                    target.is_mobile = self.network.is_mobile;
                    target
                });
                let dial = transport::dial(self.network.transports.clone(), targets.collect());
                let task = self.dials.spawn(async move { (link, dial.await) });
                // `close_link` aborts the dial if the node gives up first.
                self.pending_dials.insert(link, task);
            }
            Action::PauseReading { link } => self.streams.set_paused(link, true),
            Action::ResumeReading { link } => self.streams.set_paused(link, false),
            Action::Persist { id, item } => self.storage.next.persist(id, item),
            Action::Load { key } => self.storage.next.load(key),
            Action::Respond { id, result } => self.driver.respond(id, result),
            Action::Deliver {
                subscription,
                event,
            } => self.driver.deliver(subscription, event),
            Action::Stopped => self.is_stopped = true,
        }
    }

    fn close_link(&mut self, link: LinkId) {
        if let Some(dial) = self.pending_dials.remove(&link) {
            dial.abort();
        }
        self.paths.remove(link);
        if let Some(stream) = self.streams.remove(link) {
            while self.closing.try_join_next().is_some() {}
            self.closing.spawn(stream.close());
        }
    }

    /// Releases the port and the data directory, and then reports `outcome` to the handles.
    async fn close(mut self, outcome: Result<(), Error>) {
        // A node that has stopped has closed its links, so streams remain only after a storage
        // failure. They are dropped at once, because the writes that they wait for will never be
        // durable.
        drop((self.streams, self.paths));
        self.listeners.shutdown().await;
        self.dials.shutdown().await;
        drop((self.accepted, self.from_transports));

        // The transports are closed only when their last streams have finished.
        while self.closing.join_next().await.is_some() {}
        for transport in self.network.transports.iter() {
            transport.close().await;
        }
        drop(self.network);

        // The handles are told last, because the application may then start the bot again at once.
        self.storage.close().await;
        self.driver.close(outcome);
    }

    /// Stops the node as far as that is possible without a runtime: its writes become durable, and
    /// the streams get what they accept at once. Blocks until the storage is closed.
    fn stop_without_runtime(mut self) {
        if self.flush_without_runtime().is_ok() {
            let _ = self.node.handle(self.clock.now(), Input::ShutDown);
            let _ = self.flush_without_runtime();
        }
        block_on(self.storage.close());
    }

    /// Executes the node's actions, and reports completed writes to it, until nothing is left to
    /// do. Blocks on the storage, but never on a stream.
    fn flush_without_runtime(&mut self) -> Result<(), Error> {
        loop {
            // Dialling and the graceful close of a stream would spawn tasks, which needs a runtime.
            while let Output::Do(action) = self.node.poll() {
                match action {
                    Action::Dial { .. } => {}
                    Action::CloseLink { link } => drop(self.streams.remove(link)),
                    action => self.execute(action),
                }
            }

            // Received bytes are discarded, because they would only cause more work.
            let mut inputs = Vec::new();
            self.streams
                .poll(&mut Context::from_waker(Waker::noop()), &mut inputs);
            inputs.retain(|input| matches!(input, Input::Written(..)));
            if self.storage.submit() {
                inputs.extend(block_on(poll_fn(|cx| self.storage.poll_batch(cx)))?);
            }

            if inputs.is_empty() {
                return Ok(());
            }
            for input in inputs {
                let _ = self.node.handle(self.clock.now(), input);
            }
        }
    }
}

/// Stops the node if its task is dropped, which happens when `main` returns before the bot stopped.
struct StopOnDrop(Option<EventLoop>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        if let Some(event_loop) = self.0.take()
            && !std::thread::panicking()
        {
            event_loop.stop_without_runtime();
        }
    }
}
