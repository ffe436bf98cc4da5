//! Drives one node: its sockets, its disk and its timers.

use std::collections::BTreeSet;
use std::fmt;
use std::future::poll_fn;
use std::io::{Error, ErrorKind};
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{self, error::TryRecvError};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, timeout, timeout_at};

use super::clock::{HostClock, WallWatch};
use super::disk::{DiskWorker, Errand};
use super::listener;
use super::sockets::{connect_by_hearsay, dial};
use super::store::{RecordStore, StoreError};
use super::tls::{ByteStream, Tls, wrap};
use super::wires::{LINGER, WireSet};
use interbot::Instant;
use interbot::LinkId;
use interbot::node::{Action, Event, Node, Output, PersistId, StorageItem};
use interbot::protocol::link::ChannelBinding;

/// How long a TCP connection with its TLS handshake may take.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Commands that follow each other at once are carried out together for this long: it is not felt,
/// and a runtime that is busy with other tasks gets to some dozens meanwhile.
const TOGETHER: Duration = Duration::from_millis(10);

/// What happens around the node.
pub(super) enum Happened {
    Bytes(LinkId, Bytes),
    Written(LinkId, usize),
    Ended(LinkId),
    Unreachable(LinkId, Error),
    Dialled(LinkId, Box<dyn ByteStream>, ChannelBinding),
    Accepted(Box<dyn ByteStream>, ChannelBinding),
    Persisted(PersistId),
    /// The host has something to write down.
    Noted(StorageItem),
    Loaded(Bytes, Option<Bytes>),
}

/// Which records the node gave out, and which of them are durable.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Durability {
    /// The last one that was given out.
    pub asked: Option<PersistId>,
    /// The last one that is durable, with all before it.
    pub durable: Option<PersistId>,
}

impl Durability {
    /// Whether all records are durable: what waited for them may be shown.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.asked == self.durable
    }
}

/// What the application decides after an event or a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Then {
    /// The node runs on.
    GoOn,
    /// It stops cleanly.
    Stop,
}

/// One node with its sockets and its disk.
pub struct Host {
    /// The node.
    pub node: Node,
    /// Whether the owner keeps this bot on this machine, as in tests and demos: then others may say
    /// that they are here, too.
    pub is_local: bool,
    /// Addresses that the owner gave to [`Node::add_peer_address`]: they are dialled as they are,
    /// and not as what other members say.
    pub own_addresses: BTreeSet<String>,
    clock: HostClock,
    tls: Option<Tls>,
    wires: WireSet,
    inputs: mpsc::Sender<Happened>,
    queue: mpsc::Receiver<Happened>,
    disk: DiskWorker,
    /// Why a dial failed, from its end to the event that tells it.
    cause: Option<(LinkId, Error)>,
    /// Closed links that still write their last bytes.
    closing: JoinSet<bool>,
    writes: Durability,
}

impl Host {
    /// A host whose node keeps its records in a store; without TLS its links show that they are
    /// links of bots.
    #[must_use]
    pub fn new(node: Node, clock: HostClock, tls: Option<Tls>, store: impl RecordStore) -> Self {
        let (inputs, queue) = mpsc::channel(64);
        Self {
            node,
            is_local: false,
            own_addresses: BTreeSet::new(),
            clock,
            tls,
            wires: WireSet::default(),
            inputs,
            queue,
            disk: DiskWorker::new(store),
            cause: None,
            closing: JoinSet::new(),
            writes: Durability::default(),
        }
    }

    pub(super) fn inputs(&self) -> mpsc::Sender<Happened> {
        self.inputs.clone()
    }

    /// Runs the node until the application says stop, or nobody can send commands any more.
    /// `on_event` sees every event, with the system's word on why a dial failed, `on_command` every
    /// command; both have the node at hand. Returns false when all links were dead at the end, so
    /// that what was sent last may not have arrived.
    ///
    /// # Errors
    /// [`StoreError`]: the records cannot be kept, and all links are cut, as nothing that waits for them may ever be sent.
    pub async fn run<C>(
        &mut self,
        listener: Option<TcpListener>,
        commands: mpsc::Receiver<C>,
        on_event: impl FnMut(&mut Node, Instant, Event, Option<Error>) -> Then,
        on_command: impl FnMut(&mut Node, Instant, C) -> Then,
    ) -> Result<bool, StoreError> {
        self.run_with(listener, commands, on_event, on_command, |_, _| Then::GoOn)
            .await
    }

    /// The same, and `on_idle` hears after all that was to be done which records are durable: for
    /// what may be shown only then.
    ///
    /// # Errors
    /// As [`Host::run`].
    pub async fn run_with<C>(
        &mut self,
        listener: Option<TcpListener>,
        mut commands: mpsc::Receiver<C>,
        mut on_event: impl FnMut(&mut Node, Instant, Event, Option<Error>) -> Then,
        mut on_command: impl FnMut(&mut Node, Instant, C) -> Then,
        mut on_idle: impl FnMut(&Node, Durability) -> Then,
    ) -> Result<bool, StoreError> {
        // Ends with this method.
        let mut accepting = JoinSet::new();
        if let Some(listener) = listener {
            accepting.spawn(listener::serve(
                listener,
                self.tls.clone(),
                self.inputs.clone(),
            ));
        }
        let mut wall = WallWatch::new(self.clock);
        // The timer is set anew only for an earlier deadline. So most inputs leave it alone, and
        // sometimes it rings in vain.
        let (mut alarm, mut rings_at) = (pin!(sleep(Duration::ZERO)), None);
        let mut happened = Vec::new();
        loop {
            let wake_at = loop {
                match self.node.poll() {
                    Output::Do(Action::Notify(event)) => {
                        let cause = self.cause_of(&event);
                        if on_event(&mut self.node, self.clock.now(), event, cause) == Then::Stop {
                            return self.stop(on_event).await;
                        }
                    }
                    Output::Do(action) => self.carry_out(action),
                    Output::Idle { wake_at } => {
                        let done = self.disk.work()?;
                        if done.is_empty() {
                            break wake_at;
                        }
                        done.into_iter().for_each(|input| self.take(input));
                    }
                }
            };
            if on_idle(&self.node, self.writes) == Then::Stop {
                return self.stop(on_event).await;
            }
            let at = wake_at.map_or(wall.look_at(), |at| at.min(wall.look_at()));
            if rings_at.is_none_or(|rings_at| at < rings_at) {
                alarm.as_mut().reset(self.clock.deadline(at));
                rings_at = Some(at);
            }
            tokio::select! {
                () = poll_fn(|cx| self.wires.poll(cx, &mut happened)) => {
                    happened.drain(..).for_each(|input| self.take(input));
                }
                done = self.disk.done() => done?.into_iter().for_each(|input| self.take(input)),
                Some(input) = self.queue.recv() => self.take(input),
                command = commands.recv() => {
                    if self.obey(command, &mut commands, &mut on_command).await == Then::Stop {
                        return self.stop(on_event).await;
                    }
                }
                () = &mut alarm => {
                    rings_at = None;
                    let now = self.clock.now();
                    if let Some(time) = wall.look(now) {
                        self.node.set_wall_clock(now, time);
                    }
                    self.node.handle_timeout(now);
                }
            }
        }
    }

    /// Carries out a command and those that follow it at once, so that they are written and sent
    /// together.
    async fn obey<C>(
        &mut self,
        mut next: Option<C>,
        commands: &mut mpsc::Receiver<C>,
        on_command: &mut impl FnMut(&mut Node, Instant, C) -> Then,
    ) -> Then {
        let end = self.clock.now() + TOGETHER;
        loop {
            let then = next.map_or(Then::Stop, |command| {
                on_command(&mut self.node, self.clock.now(), command)
            });
            if then == Then::Stop || self.clock.now() >= end {
                return then;
            }
            // Whoever was answered may have more to say.
            yield_now().await;
            next = match commands.try_recv() {
                Err(TryRecvError::Empty) => return Then::GoOn,
                next => next.ok(),
            };
        }
    }

    /// Closes all links with their reason, tells the application, and writes what is still to be
    /// written. Returns false when there were links, and nobody at their other ends showed that
    /// this arrived.
    async fn stop(
        &mut self,
        mut on_event: impl FnMut(&mut Node, Instant, Event, Option<Error>) -> Then,
    ) -> Result<bool, StoreError> {
        // Links that ended earlier say nothing about the last words.
        while self.closing.try_join_next().is_some() {}
        // What waits for its records, or for room, leaves before the links close.
        let end = tokio::time::Instant::now() + LINGER;
        loop {
            self.finish(&mut on_event).await?;
            // The time is looked at, too: a peer that takes nothing and never stops talking always
            // has something ready.
            let is_over = self.wires.is_written() || tokio::time::Instant::now() >= end;
            if is_over || timeout_at(end, self.write()).await.is_err() {
                break;
            }
        }
        self.node.shut_down(self.clock.now());
        self.finish(&mut on_event).await?;
        let (mut closed, mut heard) = (0, 0);
        while let Some(is_heard) = self.closing.join_next().await {
            closed += 1;
            heard += usize::from(matches!(is_heard, Ok(true)));
        }
        Ok(closed == 0 || heard > 0)
    }

    /// Does all that the node asks for, until everything is durable.
    async fn finish(
        &mut self,
        on_event: &mut impl FnMut(&mut Node, Instant, Event, Option<Error>) -> Then,
    ) -> Result<(), StoreError> {
        loop {
            while let Output::Do(action) = self.node.poll() {
                match action {
                    Action::Notify(event) => {
                        on_event(&mut self.node, self.clock.now(), event, None);
                    }
                    action => self.carry_out(action),
                }
            }
            let done = self.disk.finish().await?;
            if done.is_empty() {
                return Ok(());
            }
            done.into_iter().for_each(|input| self.take(input));
        }
    }

    /// Stops as far as that goes without a runtime: records are written, and the links get what
    /// they take at once.
    pub(super) fn stop_at_once(&mut self) {
        self.flush();
        self.node.shut_down(self.clock.now());
        self.flush();
    }

    fn flush(&mut self) {
        let mut cx = Context::from_waker(Waker::noop());
        loop {
            while let Output::Do(action) = self.node.poll() {
                if matches!(action, Action::Send { .. } | Action::Persist { .. }) {
                    self.carry_out(action);
                }
            }
            let Ok(mut done) = self.disk.finish_blocking() else {
                return;
            };
            let _ = self.wires.poll(&mut cx, &mut done);
            done.retain(|input| matches!(input, Happened::Persisted(_) | Happened::Written(..)));
            if done.is_empty() {
                return;
            }
            done.into_iter().for_each(|input| self.take(input));
        }
    }

    /// Waits until the links took something. What comes on them is for a later life.
    async fn write(&mut self) {
        let mut happened = Vec::new();
        poll_fn(|cx| self.wires.poll(cx, &mut happened)).await;
        let is_news = |input: &Happened| matches!(input, Happened::Bytes(..));
        happened
            .into_iter()
            .filter(|input| !is_news(input))
            .for_each(|input| self.take(input));
    }

    /// Gives the node back once all that it wrote is durable, and the store is closed.
    pub async fn close(mut self) -> Node {
        // An error ended the run, and was told.
        let _ = self.disk.finish().await;
        self.node
    }

    fn cause_of(&mut self, event: &Event) -> Option<Error> {
        let closed = |(link, _): &mut (LinkId, _)| matches!(event, Event::LinkDown { link: closed, .. } if closed == link);
        self.cause.take_if(closed).map(|(_, cause)| cause)
    }

    fn take(&mut self, input: Happened) {
        let now = self.clock.now();
        match input {
            Happened::Bytes(link, bytes) => {
                self.node
                    .handle_bytes(now, link, &bytes)
                    .expect("outputs are drained after every batch");
            }
            Happened::Written(link, bytes) => self.node.handle_written(now, link, bytes),
            Happened::Ended(link) => {
                self.let_go(link);
                self.node.handle_disconnected(now, link);
            }
            Happened::Unreachable(link, cause) => {
                self.let_go(link);
                self.cause = Some((link, cause));
                self.node.handle_disconnected(now, link);
            }
            // The node may have given up this link meanwhile.
            Happened::Dialled(link, ..) if !self.node.links().any(|info| info.link == link) => {}
            Happened::Dialled(link, stream, binding) => {
                self.start_wire(link, stream);
                self.node.handle_dialled(now, link, binding);
            }
            Happened::Accepted(stream, binding) => {
                // Refused: the stream is closed by dropping it.
                if let Ok(link) = self.node.handle_accepted(now, binding) {
                    self.start_wire(link, stream);
                }
            }
            Happened::Persisted(id) => {
                self.writes.durable = Some(id);
                self.node.handle_persisted(now, id);
            }
            Happened::Noted(note) => self.disk.add(Errand::Write(None, note)),
            Happened::Loaded(key, value) => self.node.handle_loaded(now, &key, value),
        }
    }

    fn carry_out(&mut self, action: Action) {
        match action {
            Action::Send { link, bytes } => self.wires.send(link, &bytes),
            Action::CloseLink { link } => self.let_go(link),
            Action::Dial {
                link,
                address,
                untrusted_address: is_hearsay,
                ..
            } => {
                let is_hearsay = is_hearsay && !self.own_addresses.contains(&address);
                let (inputs, tls, is_local) =
                    (self.inputs.clone(), self.tls.clone(), self.is_local);
                tokio::spawn(async move {
                    let opened = async {
                        if is_hearsay {
                            return wrap(connect_by_hearsay(&address, is_local).await?, tls).await;
                        }
                        dial(&address, tls).await
                    };
                    let opened = timeout(OPEN_TIMEOUT, opened).await;
                    let input = match opened {
                        Ok(Ok((stream, binding))) => Happened::Dialled(link, stream, binding),
                        Ok(Err(cause)) => Happened::Unreachable(link, at(&address, cause)),
                        Err(_) => {
                            Happened::Unreachable(link, at(&address, ErrorKind::TimedOut.into()))
                        }
                    };
                    let _ = inputs.send(input).await;
                });
            }
            Action::PauseReading { link } => self.wires.set_paused(link, true),
            Action::ResumeReading { link } => self.wires.set_paused(link, false),
            Action::Persist { id, item: record } => {
                self.writes.asked = Some(id);
                self.disk.add(Errand::Write(Some(id), record));
            }
            Action::Load { key } => self.disk.add(Errand::Read(key)),
            Action::Notify(_) => {}
        }
    }

    /// Lets the stream end by itself, beside the node.
    fn let_go(&mut self, link: LinkId) {
        self.wires
            .remove(link)
            .into_iter()
            .for_each(|wire| drop(self.closing.spawn(wire.close())));
    }

    fn start_wire(&mut self, link: LinkId, stream: Box<dyn ByteStream>) {
        // Those that have ended leave no trace.
        while self.closing.try_join_next().is_some() {}
        self.wires.add(link, stream, self.tls.is_none());
    }
}

/// The system says why a dial failed, and not where; the host's own words are whole.
fn at(address: &str, cause: Error) -> Error {
    if cause.kind() == ErrorKind::Other {
        return cause;
    }
    Error::new(
        cause.kind(),
        format!("{cause}, at {}", address.escape_debug()),
    )
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}
