//! Hosts for nodes that exchange bytes in memory and without delay, in virtual time.
//!
//! The hosts check the contract of requests throughout: each is answered at most once, events
//! follow only a successful response, and nothing is left open when a node stops. Tests can pause a
//! host's storage in order to observe what waits for it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use interbot::api::{self, Error, ErrorKind, Event, Json, Method, NamedBot, RequestId, Response};
use interbot::bytes::Bytes;
use interbot::{
    Action, BotId, ChannelBinding, DialAddress, Identity, Input, Instant, LinkId, LinkPath, Node,
    Now, Options, Output, PersistId, Start, StorageItem, UnixMillis,
};

pub(super) const ANN: usize = 0;
pub(super) const BOB: usize = 1;
pub(super) const CAT: usize = 2;
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// Also the bots' addresses.
const NAMES: [&str; 5] = ["ann", "bob", "cat", "dan", "eve"];
const START_TIME_MS: u64 = 1_700_000_000_000;

pub(super) fn identity(bot: usize) -> Identity {
    Identity::from_seed([bot as u8 + 1; 32])
}

pub(super) fn id(bot: usize) -> BotId {
    identity(bot).id()
}

pub(super) fn named(bot: usize) -> NamedBot {
    NamedBot {
        id: id(bot),
        name: NAMES[bot].into(),
    }
}

pub(super) fn options(bot: usize, start: Start) -> Options {
    let mut options = Options::default();
    options.start = start;
    options.name = NAMES[bot].into();
    options.addresses = vec![NAMES[bot].into()];
    options
}

pub(super) fn create() -> Start {
    Start::Create {
        rules: api::Rules::default(),
        description: String::new(),
    }
}

pub(super) fn fixed(members: usize) -> Start {
    Start::Fixed {
        community: "test".into(),
        members: (0..members).map(named).collect(),
    }
}

pub(super) fn join(invitation: &api::NewInvitation) -> Start {
    let invitation = invitation
        .invitation
        .parse()
        .expect("the invitation is valid");
    Start::Join {
        invitation: Box::new(invitation),
        reason: "hello".into(),
    }
}

pub(super) fn json(text: &str) -> Json {
    Json::encode(text).expect("a string is JSON")
}

/// Returns a value that is stored as a blob.
pub(super) fn blob(letter: char) -> Json {
    json(&letter.to_string().repeat(2_000))
}

pub(super) fn put(key: &str, value: Json) -> api::Put {
    api::Put {
        namespace: "facts".into(),
        key: key.into(),
        value,
        ..Default::default()
    }
}

pub(super) fn get(key: &str) -> api::Get {
    api::Get {
        namespace: "facts".into(),
        key: key.into(),
        ..Default::default()
    }
}

/// What happens to a connection to an address.
#[derive(Clone, Copy)]
pub(super) enum Route {
    /// It reaches this bot.
    To(usize),
    /// It opens, but nobody answers.
    Silent,
    Refused,
}

#[derive(Default)]
pub(super) struct Host {
    node: Option<Node>,
    pub(super) disk: BTreeMap<Bytes, Bytes>,
    /// While `true`, writes do not become durable and reads do not complete.
    pub(super) is_storage_paused: bool,
    writes: Vec<(PersistId, StorageItem)>,
    pub(super) loads: Vec<Bytes>,
    /// The other end of each link.
    pub(super) links: BTreeMap<LinkId, (usize, LinkId)>,
    /// The addresses of all dials, and whether each was untrusted.
    pub(super) dials: Vec<(String, bool)>,
    /// The URL schemes that this host can dial, or `None` if it can dial everything.
    pub(super) schemes: Option<&'static [&'static str]>,
    pub(super) unsupported_dials: usize,
    pub(super) clock_offset_ms: u64,
    wake_at: Option<Instant>,
    /// The unanswered requests, and whether each opens a subscription.
    pending: BTreeMap<RequestId, bool>,
    subscriptions: BTreeSet<RequestId>,
    responses: BTreeMap<RequestId, Result<Response, Error>>,
    events: BTreeMap<RequestId, Vec<Event>>,
    pub(super) has_stopped: bool,
}

#[derive(Default)]
pub(super) struct Hosts {
    pub(super) hosts: [Host; NAMES.len()],
    pub(super) now: Instant,
    /// The addresses that do not simply lead to the bot of that name.
    pub(super) routes: BTreeMap<String, Route>,
    starts: u8,
}

impl Hosts {
    /// Starts Ann as the only member of a community with voting.
    pub(super) fn founder() -> Self {
        let mut hosts = Self::default();
        hosts.start(ANN, create());
        hosts
    }

    /// Starts a community with voting, in which Ann and Bob are ready.
    pub(super) fn pair() -> Self {
        let mut hosts = Self::founder();
        let invitation = hosts.ok(ANN, api::Invite::default());
        hosts.start(BOB, join(&invitation));
        hosts.ok(BOB, api::Ready::default());
        hosts
    }

    /// Starts a community with a fixed list of `members` bots, all of which are ready.
    pub(super) fn fixed(members: usize) -> Self {
        let mut hosts = Self::default();
        for bot in 0..members {
            let mut options = options(bot, fixed(members));
            options.peers = vec![(id(ANN), NAMES[ANN].into())];
            hosts.open(bot, options).expect("the options are valid");
        }
        for bot in 0..members {
            hosts.ok(bot, api::Ready::default());
        }
        hosts
    }

    pub(super) fn clocks(&self, bot: usize) -> Now {
        let elapsed = self.now.as_nanos() / 1_000_000;
        let wall =
            UnixMillis((START_TIME_MS + elapsed).saturating_add(self.hosts[bot].clock_offset_ms));
        Now {
            instant: self.now,
            wall,
        }
    }

    /// Crashes `bot` if it is running, and opens it from its disk.
    pub(super) fn open(&mut self, bot: usize, options: Options) -> Result<(), Error> {
        self.crash(bot);
        self.starts += 1;
        let disk = self.hosts[bot].disk.clone().into_iter();
        let items = disk.map(|(key, value)| StorageItem { key, value });
        let node = Node::open(
            options,
            &identity(bot),
            [self.starts; 32],
            self.clocks(bot),
            items,
        )?;
        self.hosts[bot].node = Some(node);
        Ok(())
    }

    #[track_caller]
    pub(super) fn start(&mut self, bot: usize, start: Start) {
        self.open(bot, options(bot, start)).expect("the bot starts");
    }

    /// Ends the process of `bot`, which keeps only its durable writes.
    pub(super) fn crash(&mut self, bot: usize) {
        let old = std::mem::take(&mut self.hosts[bot]);
        self.hosts[bot].disk = old.disk;
        for (peer, link) in old.links.into_values() {
            self.hosts[peer].links.remove(&link);
            self.input(peer, Input::Disconnected(link));
        }
    }

    /// Makes the streams of `bot` lose all bytes, without telling either end.
    pub(super) fn drop_packets(&mut self, bot: usize) {
        for (peer, link) in std::mem::take(&mut self.hosts[bot].links).into_values() {
            self.hosts[peer].links.remove(&link);
        }
    }

    pub(super) fn input(&mut self, bot: usize, input: Input) {
        let now = self.clocks(bot);
        if let Some(node) = &mut self.hosts[bot].node {
            node.handle(now, input).expect("the node was polled");
        }
    }

    /// Passes a request to the node, without executing any action.
    pub(super) fn send(&mut self, bot: usize, request: impl Into<api::Request>) -> RequestId {
        let (now, request) = (self.clocks(bot), request.into());
        let host = &mut self.hosts[bot];
        let is_subscription = request.is_subscription();
        let id = host
            .node
            .as_mut()
            .expect("the bot is running")
            .request(now, request);
        assert!(!host.responses.contains_key(&id), "{id:?} was reused");
        assert_eq!(host.pending.insert(id, is_subscription), None);
        id
    }

    /// Executes all actions, and returns the response to a request if there is one.
    pub(super) fn response(
        &mut self,
        bot: usize,
        id: RequestId,
    ) -> Option<Result<Response, Error>> {
        self.execute_all();
        self.hosts[bot].responses.get(&id).cloned()
    }

    #[track_caller]
    pub(super) fn wait(&mut self, bot: usize, id: RequestId) -> Result<Response, Error> {
        let deadline = self.now + 120 * SECOND;
        loop {
            if let Some(response) = self.response(bot, id) {
                return response;
            }
            assert!(self.now < deadline, "{id:?} was not answered");
            self.advance(deadline);
        }
    }

    #[track_caller]
    pub(super) fn call<M: Method>(&mut self, bot: usize, params: M) -> Result<M::Output, Error> {
        let id = self.send(bot, params);
        Ok(M::output(self.wait(bot, id)?).expect("the response matches the method"))
    }

    #[track_caller]
    pub(super) fn ok<M: Method>(&mut self, bot: usize, params: M) -> M::Output {
        self.call(bot, params).expect("the request succeeds")
    }

    #[track_caller]
    pub(super) fn error(&mut self, bot: usize, request: impl Into<api::Request>) -> Error {
        let id = self.send(bot, request);
        self.wait(bot, id).expect_err("the request fails")
    }

    /// Waits for the response to `id`, and returns the kind of its error if it is one.
    #[track_caller]
    pub(super) fn failure(&mut self, bot: usize, id: RequestId) -> Option<ErrorKind> {
        self.wait(bot, id).err().map(|error| error.kind)
    }

    #[track_caller]
    pub(super) fn subscribe(&mut self, bot: usize, request: impl Into<api::Request>) -> RequestId {
        let id = self.send(bot, request);
        self.wait(bot, id).expect("the subscription opens");
        id
    }

    #[track_caller]
    pub(super) fn value(&mut self, bot: usize, key: &str) -> Option<Json> {
        self.ok(bot, get(key)).map(|entry| entry.value)
    }

    /// Executes all actions, and removes the events that a subscription has had so far.
    pub(super) fn events(&mut self, bot: usize, subscription: RequestId) -> Vec<Event> {
        self.execute_all();
        self.hosts[bot]
            .events
            .remove(&subscription)
            .unwrap_or_default()
    }

    pub(super) fn run(&mut self, duration: Duration) {
        let deadline = self.now + duration;
        self.execute_all();
        while self.now < deadline {
            self.advance(deadline);
        }
    }

    /// Advances the time to the next timer, or to `limit` if that is earlier.
    fn advance(&mut self, limit: Instant) {
        let next = self
            .hosts
            .iter()
            .filter_map(|host| host.wake_at)
            .fold(limit, Instant::min);
        assert!(next >= self.now, "a timer lies in the past");
        self.now = next;
        for bot in 0..NAMES.len() {
            if self.hosts[bot].wake_at.is_some_and(|at| at <= next) {
                self.input(bot, Input::Timeout);
            }
        }
        self.execute_all();
    }

    fn execute_all(&mut self) {
        while (0..NAMES.len()).any(|bot| self.execute_next(bot)) {}
    }

    /// Executes one action or storage operation of `bot`. Returns `false` if there is none.
    fn execute_next(&mut self, bot: usize) -> bool {
        let host = &mut self.hosts[bot];
        match host.node.as_mut().map(Node::poll) {
            None => return false,
            Some(Output::Do(action)) => self.execute(bot, action),
            Some(Output::Idle { wake_at }) => {
                host.wake_at = wake_at.map(|at| at.max(self.now));
                return !host.is_storage_paused && self.run_storage(bot);
            }
        }
        true
    }

    fn run_storage(&mut self, bot: usize) -> bool {
        let host = &mut self.hosts[bot];
        let durable = host.writes.last().map(|(id, _)| Input::Persisted(*id));
        for (_, StorageItem { key, value }) in host.writes.drain(..) {
            if value.is_empty() {
                host.disk.remove(&key);
            } else {
                host.disk.insert(key, value);
            }
        }
        // In reverse, because a host may complete reads in any order.
        let loads = host.loads.drain(..).rev();
        let loaded = loads.map(|key| Input::Loaded(key.clone(), host.disk.get(&key).cloned()));
        let inputs: Vec<Input> = durable.into_iter().chain(loaded).collect();
        let has_worked = !inputs.is_empty();
        for input in inputs {
            self.input(bot, input);
        }
        has_worked
    }

    fn execute(&mut self, bot: usize, action: Action) {
        let host = &mut self.hosts[bot];
        match action {
            Action::Dial {
                link, addresses, ..
            } => {
                let all = addresses
                    .iter()
                    .map(|one| (one.address.clone(), one.is_untrusted));
                host.dials.extend(all);
                self.dial(bot, link, addresses);
            }
            Action::Send { link, bytes } => {
                if let Some(&(peer, remote)) = host.links.get(&link) {
                    self.input(bot, Input::Written(link, bytes.len()));
                    self.input(peer, Input::Bytes(remote, bytes));
                }
            }
            Action::CloseLink { link } => {
                if let Some((peer, remote)) = host.links.remove(&link) {
                    self.hosts[peer].links.remove(&remote);
                    self.input(peer, Input::Disconnected(remote));
                }
            }
            Action::Persist { id, item } => {
                assert!(!host.has_stopped, "a stopped node writes");
                host.writes.push((id, item));
            }
            Action::Load { key } => host.loads.push(key),
            Action::Respond { id, result } => {
                let is_subscription = host.pending.remove(&id).expect("the request is unanswered");
                if is_subscription && result.is_ok() {
                    host.subscriptions.insert(id);
                }
                host.responses.insert(id, result);
            }
            Action::Deliver {
                subscription,
                event,
            } => {
                assert!(
                    host.subscriptions.contains(&subscription),
                    "stray {event:?}"
                );
                if event == Event::Ended {
                    host.subscriptions.remove(&subscription);
                }
                host.events.entry(subscription).or_default().push(event);
            }
            Action::Stopped => {
                assert!(!host.has_stopped && host.writes.is_empty() && host.links.is_empty());
                assert_eq!(host.subscriptions, BTreeSet::new());
                host.has_stopped = true;
            }
            Action::PauseReading { .. } | Action::ResumeReading { .. } => {}
        }
    }

    /// Connects to the first of `addresses` that accepts.
    fn dial(&mut self, bot: usize, link: LinkId, mut addresses: Vec<DialAddress>) {
        if let Some(schemes) = self.hosts[bot].schemes {
            addresses.retain(|one| schemes.iter().any(|scheme| one.address.starts_with(scheme)));
        }
        let Some(first) = addresses.first() else {
            self.hosts[bot].unsupported_dials += 1;
            return self.input(bot, Input::Unsupported(link, "no transport".into()));
        };
        let cause = format!("{} refused the connection", first.address);
        let Some(winner) = addresses
            .into_iter()
            .find(|one| self.connect(bot, link, &one.address))
        else {
            return self.input(bot, Input::Failed(link, cause));
        };
        let mut path = LinkPath::new("memory");
        path.address = Some(winner.address);
        self.input(bot, Input::Path(link, path));
        self.input(bot, Input::Dialled(link, ChannelBinding::None));
    }

    /// Opens the stream of `link` to `address`. Returns `false` if that is refused.
    fn connect(&mut self, bot: usize, link: LinkId, address: &str) -> bool {
        let by_name = NAMES
            .iter()
            .position(|name| *name == address)
            .map(Route::To);
        let peer = match self.routes.get(address).copied().or(by_name) {
            Some(Route::To(peer)) => peer,
            Some(Route::Silent) => return true,
            Some(Route::Refused) | None => return false,
        };
        let now = self.clocks(peer);
        let node = self.hosts[peer].node.as_mut();
        let Some(Ok(remote)) = node.map(|node| node.accept(now, ChannelBinding::None)) else {
            return false;
        };
        self.hosts[bot].links.insert(link, (peer, remote));
        self.hosts[peer].links.insert(remote, (bot, link));
        true
    }

    /// Returns the number of requests of `bot` that have not been answered.
    pub(super) fn unanswered(&mut self, bot: usize) -> usize {
        self.execute_all();
        self.hosts[bot].pending.len()
    }
}
