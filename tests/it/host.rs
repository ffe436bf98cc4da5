//! A single node whose host is the test itself, which decides when each action completes.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, Mutex};

use interbot::api::{self, Error, NamedBot, Request, RequestId, Response};
use interbot::bytes::Bytes;
use interbot::internal::node::Event;
use interbot::link::CloseReason;
use interbot::{
    Action, BotId, ChannelBinding, Identity, Input, Instant, LinkId, Monitor, Node, Now, Options,
    Output, Start, StorageItem, UnixMillis,
};

/// The time at which the node starts.
pub(crate) const T0: Instant = Instant::from_millis(1_000);
/// The wall clock at [`T0`].
pub(crate) const WALL_T0: UnixMillis = UnixMillis(1_700_000_000_000);

pub(crate) fn identity(seed: u8) -> Identity {
    Identity::from_seed([seed; 32])
}

pub(crate) fn id(seed: u8) -> BotId {
    identity(seed).id()
}

/// Returns the options for the community `test`, whose members have the keys `members`.
pub(crate) fn fixed_members(members: &[u8]) -> Options {
    let member = |seed: &u8| NamedBot::from(id(*seed));
    let mut options = Options::default();
    options.start = Start::Fixed {
        community: "test".into(),
        members: members.iter().map(member).collect(),
    };
    options
}

fn clocks(instant: Instant) -> Now {
    let wall = UnixMillis(WALL_T0.0 + instant.since(T0).as_millis() as u64);
    Now { instant, wall }
}

/// Collects the events of links and posts.
#[derive(Debug, Default)]
struct EventLog(Mutex<Vec<Event>>);

impl Monitor for EventLog {
    fn on_event(&self, event: &Event) {
        if matches!(
            event,
            Event::LinkUp { .. } | Event::LinkDown { .. } | Event::Broadcast(_)
        ) {
            self.0.lock().expect("not poisoned").push(event.clone());
        }
    }
}

/// What a node has asked for and reported since it was last drained.
#[derive(Debug, Default)]
pub(crate) struct Drained {
    pub(crate) sent: BTreeMap<LinkId, Vec<u8>>,
    pub(crate) dialled: Vec<LinkId>,
    pub(crate) closed: Vec<LinkId>,
    pub(crate) paused: Vec<LinkId>,
    pub(crate) resumed: Vec<LinkId>,
    pub(crate) written: Vec<StorageItem>,
    pub(crate) responses: BTreeMap<RequestId, Result<Response, Error>>,
    pub(crate) delivered: Vec<api::Event>,
    pub(crate) events: Vec<Event>,
}

impl Drained {
    /// Returns why links have closed.
    pub(crate) fn reasons(&self) -> Vec<CloseReason> {
        let reasons = self.events.iter().filter_map(|event| match event {
            Event::LinkDown { reason, .. } => Some(*reason),
            _ => None,
        });
        reasons.collect()
    }

    pub(crate) fn append(&mut self, later: Self) {
        for (link, bytes) in later.sent {
            self.sent.entry(link).or_default().extend(bytes);
        }
        self.dialled.extend(later.dialled);
        self.closed.extend(later.closed);
        self.paused.extend(later.paused);
        self.resumed.extend(later.resumed);
        self.written.extend(later.written);
        self.responses.extend(later.responses);
        self.delivered.extend(later.delivered);
        self.events.extend(later.events);
    }
}

/// A node whose wall clock advances with its monotonic clock.
pub(crate) struct Host {
    node: Node,
    events: Arc<EventLog>,
}

impl Host {
    /// Opens the node of the key `bot` without stored state, and executes its first actions.
    pub(crate) fn start(options: Options, bot: u8, seed: u8) -> Self {
        let mut host = Self::open(options, bot, seed, []).expect("the options are valid");
        host.drain(T0);
        host
    }

    /// Opens the node of the key `bot` from the stored `items`.
    pub(crate) fn open(
        mut options: Options,
        bot: u8,
        seed: u8,
        items: impl IntoIterator<Item = StorageItem>,
    ) -> Result<Self, Error> {
        let events = Arc::new(EventLog::default());
        options.monitors.push(events.clone());
        let node = Node::open(options, &identity(bot), [seed; 32], clocks(T0), items)?;
        Ok(Self { node, events })
    }

    pub(crate) fn try_accept(&mut self, now: Instant) -> Result<LinkId, Error> {
        self.node.accept(clocks(now), ChannelBinding::None)
    }

    #[track_caller]
    pub(crate) fn accept(&mut self, now: Instant) -> LinkId {
        self.try_accept(now).expect("the node accepts streams")
    }

    pub(crate) fn try_input(&mut self, now: Instant, input: Input) -> Result<(), Error> {
        self.node.handle(clocks(now), input)
    }

    #[track_caller]
    pub(crate) fn input(&mut self, now: Instant, input: Input) {
        self.try_input(now, input)
            .expect("the output queue has room");
    }

    /// Passes `input` at [`T0`], with a wall clock that has been set to `wall`.
    pub(crate) fn input_with_wall_clock(&mut self, wall: UnixMillis, input: Input) {
        let result = self.node.handle(Now { instant: T0, wall }, input);
        result.expect("the output queue has room");
    }

    #[track_caller]
    pub(crate) fn receive(&mut self, now: Instant, link: LinkId, bytes: &[u8]) {
        self.input(now, Input::Bytes(link, Bytes::copy_from_slice(bytes)));
    }

    pub(crate) fn request(&mut self, now: Instant, request: impl Into<Request>) -> RequestId {
        self.node.request(clocks(now), request)
    }

    /// Makes a request that needs no peer and no time, and returns its result.
    #[track_caller]
    pub(crate) fn call(
        &mut self,
        now: Instant,
        request: impl Into<Request>,
    ) -> Result<Response, Error> {
        let id = self.request(now, request);
        let response = self.drain(now).responses.remove(&id);
        response.expect("the request is answered at once")
    }

    pub(crate) fn poll(&mut self) -> Output<Action> {
        self.node.poll()
    }

    /// Executes all actions at once, and collects them. Dials stay pending.
    pub(crate) fn drain(&mut self, now: Instant) -> Drained {
        self.drain_stalled(now, |_| false)
    }

    /// Like [`drain`](Self::drain), but reports no write on the links whose peers do not read.
    pub(crate) fn drain_stalled(
        &mut self,
        now: Instant,
        is_stalled: impl Fn(LinkId) -> bool,
    ) -> Drained {
        let mut drained = Drained::default();
        while let Output::Do(action) = self.poll() {
            match action {
                Action::Send { link, bytes } => {
                    assert!(!drained.closed.contains(&link), "sent after CloseLink");
                    if !is_stalled(link) {
                        self.input(now, Input::Written(link, bytes.len()));
                    }
                    drained.sent.entry(link).or_default().extend(bytes);
                }
                Action::Dial { link, .. } => drained.dialled.push(link),
                Action::CloseLink { link } => drained.closed.push(link),
                Action::PauseReading { link } => drained.paused.push(link),
                Action::ResumeReading { link } => drained.resumed.push(link),
                Action::Persist { id, item } => {
                    drained.written.push(item);
                    self.input(now, Input::Persisted(id));
                }
                Action::Respond { id, result } => {
                    drained.responses.insert(id, result);
                }
                Action::Deliver { event, .. } => drained.delivered.push(event),
                _ => {}
            }
        }
        drained.events = std::mem::take(&mut self.events.0.lock().expect("not poisoned"));
        drained
    }
}

impl Deref for Host {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}
