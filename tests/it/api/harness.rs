//! Five named bots on a [`Network`] whose paths and disks have no latency, and common requests.

use std::collections::BTreeMap;
use std::time::Duration;

use interbot::api::{
    self, Error, ErrorKind, Event, InvitedRole, Json, Method, NamedBot, RequestId, Response,
    WarningKind,
};
use interbot::crypto::RustCrypto;
use interbot::sim::{AddressRoute, BotRef, Network};
use interbot::{BotId, DialAddress, Identity, Options, Start, StorageItem};

pub(super) const ANN: usize = 0;
pub(super) const BOB: usize = 1;
pub(super) const CAT: usize = 2;
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// Also the bots' addresses.
const NAMES: [&str; 5] = ["ann", "bob", "cat", "dan", "eve"];

pub(super) fn at(bot: usize) -> BotRef {
    BotRef::from_index(bot)
}

pub(super) fn identity(bot: usize) -> Identity {
    Network::identity_of(bot)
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
    api::Put::new("facts", key, value)
}

pub(super) fn get(key: &str) -> api::Get {
    api::Get::new("facts", key)
}

pub(super) struct Hosts {
    pub(super) net: Network,
    /// The first event of the current run of each bot.
    first_events: [usize; NAMES.len()],
    /// The number of events of each subscription that [`events`](Self::events) has returned.
    taken_events: BTreeMap<(usize, RequestId), usize>,
}

impl Default for Hosts {
    fn default() -> Self {
        let mut net = Network::new(1);
        net.set_crypto(RustCrypto);
        net.set_latency(Duration::ZERO);
        net.set_disk_latency(Duration::ZERO);
        for name in NAMES {
            let bot = net.add_stopped_host();
            net.set_route(name, AddressRoute::To(bot));
        }
        Self {
            net,
            first_events: Default::default(),
            taken_events: BTreeMap::new(),
        }
    }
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
        let invitation = hosts.ok(ANN, super::invite_voter());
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

    /// Crashes `bot` if it is running, and opens it from its disk.
    pub(super) fn open(&mut self, bot: usize, options: Options) -> Result<(), Error> {
        self.crash(bot);
        self.first_events[bot] = self.net.delivered(at(bot)).len();
        self.taken_events.retain(|(other, _), _| *other != bot);
        self.net
            .reconfigure(at(bot), move |all| all.clone_from(&options));
        self.net.try_restart(at(bot))
    }

    #[track_caller]
    pub(super) fn start(&mut self, bot: usize, start: Start) {
        self.open(bot, options(bot, start)).expect("the bot starts");
    }

    /// Ends the process of `bot`, which keeps only its durable writes.
    pub(super) fn crash(&mut self, bot: usize) {
        self.net.crash(at(bot));
        self.run(Duration::ZERO);
    }

    pub(super) fn send(&mut self, bot: usize, request: impl Into<api::Request>) -> RequestId {
        self.net.request(at(bot), request)
    }

    /// Returns the response to a request if it needs no time.
    pub(super) fn response(
        &mut self,
        bot: usize,
        id: RequestId,
    ) -> Option<Result<Response, Error>> {
        self.run(Duration::ZERO);
        self.net.response(at(bot), id).cloned()
    }

    #[track_caller]
    pub(super) fn wait(&mut self, bot: usize, id: RequestId) -> Result<Response, Error> {
        self.run(Duration::ZERO);
        let response = self.net.wait_for(at(bot), id, 120 * SECOND);
        response.expect("the request is answered")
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

    /// Returns the events that a subscription has had since the previous call.
    pub(super) fn events(&mut self, bot: usize, subscription: RequestId) -> Vec<Event> {
        self.run(Duration::ZERO);
        let taken = self.taken_events.entry((bot, subscription)).or_default();
        let all = self.net.delivered(at(bot))[self.first_events[bot]..].iter();
        let own = all.filter(|one| one.subscription == subscription);
        let events: Vec<_> = own.skip(*taken).map(|one| one.event.clone()).collect();
        *taken += events.len();
        events
    }

    pub(super) fn run(&mut self, duration: Duration) {
        self.net.run_for(duration);
    }

    /// Returns the number of requests of `bot` that have not been answered.
    pub(super) fn unanswered(&mut self, bot: usize) -> usize {
        self.run(Duration::ZERO);
        self.net.unanswered(at(bot))
    }

    /// Returns `true` if `bot` has stopped and has closed its connections.
    pub(super) fn has_stopped(&self, bot: usize) -> bool {
        !self.net.is_up(at(bot)) && self.net.connections(at(bot)).next().is_none()
    }

    /// Returns the addresses of all dials of `bot` in this run, and whether each was untrusted.
    pub(super) fn dials(&self, bot: usize) -> Vec<(String, bool)> {
        let pair = |one: &DialAddress| (one.address.clone(), one.is_untrusted);
        self.net.dials(at(bot)).iter().flatten().map(pair).collect()
    }

    /// Removes the first byte of each stored value of `bot` whose key starts with `prefix`.
    #[track_caller]
    pub(super) fn corrupt(&mut self, bot: usize, prefix: &[u8]) {
        let items = self.net.stored_items(at(bot));
        let items = items.filter(|item| item.key.starts_with(prefix));
        let items: Vec<StorageItem> = items.cloned().collect();
        assert!(!items.is_empty(), "no such item is stored");
        for StorageItem { key, value } in items {
            let value = value.slice(1..);
            self.net.overwrite_item(at(bot), StorageItem { key, value });
        }
    }

    /// Starts only Ann, of a fixed list of `members` bots. She knows no addresses.
    pub(super) fn isolated(members: usize) -> Self {
        let mut hosts = Self::default();
        hosts.start(ANN, fixed(members));
        hosts.run(Duration::ZERO);
        hosts
    }

    /// Starts a community in which Ann is the founder, and Bob has `role`.
    pub(super) fn with_bob_as(role: InvitedRole) -> Self {
        let mut hosts = Self::founder();
        let invitation = hosts.ok(ANN, api::Invite::new().with_role(role));
        hosts.start(BOB, join(&invitation));
        hosts.ok(BOB, api::Ready::new());
        hosts
    }

    /// Starts Bob with an invitation of Ann, who has crashed since.
    pub(super) fn with_applicant() -> Self {
        let mut hosts = Self::founder();
        let invitation = hosts.ok(ANN, api::Invite::new());
        hosts.crash(ANN);
        hosts.start(BOB, join(&invitation));
        hosts
    }

    #[track_caller]
    pub(super) fn assert_all_fail(
        &mut self,
        bot: usize,
        kind: ErrorKind,
        requests: &[api::Request],
    ) {
        for request in requests {
            let id = self.send(bot, request.clone());
            assert_eq!(self.failure(bot, id), Some(kind), "{request:?}");
        }
    }

    /// Returns how long `bot` takes to answer `request`, successfully or not.
    pub(super) fn time_to_answer(
        &mut self,
        bot: usize,
        request: impl Into<api::Request>,
    ) -> Duration {
        let started = self.net.now();
        let id = self.send(bot, request);
        self.failure(bot, id);
        self.net.now().since(started)
    }

    pub(super) fn status(&mut self, bot: usize) -> api::Status {
        self.ok(bot, api::GetStatus::new())
    }

    /// Returns the kinds of the warnings that nobody has read.
    pub(super) fn warnings(&mut self, bot: usize) -> Vec<WarningKind> {
        let feed = self.subscribe(bot, api::Events::new());
        self.ok(bot, api::Cancel::new(feed));
        let kinds = self
            .events(bot, feed)
            .into_iter()
            .filter_map(|event| match event {
                Event::Warning(warning) => Some(warning.kind),
                _ => None,
            });
        kinds.collect()
    }

    /// Returns the names of the new events of `subscription` that start with `prefix`.
    pub(super) fn event_names(
        &mut self,
        bot: usize,
        subscription: RequestId,
        prefix: &str,
    ) -> Vec<&'static str> {
        let events = self.events(bot, subscription);
        events
            .iter()
            .map(Event::name)
            .filter(|name| name.starts_with(prefix))
            .collect()
    }

    /// Returns the storage item with Ann's settings.
    pub(super) fn stored_settings(&self) -> StorageItem {
        let mut items = self.net.stored_items(at(ANN));
        items
            .find(|item| item.key == "node/settings")
            .expect("Ann has started")
            .clone()
    }

    /// Restarts Ann as if her storage had been restored from a backup.
    pub(super) fn restore(&mut self) {
        self.run(Duration::ZERO);
        self.crash(ANN);
        for mark in StorageItem::restore_marks(&id(ANN)) {
            self.net.overwrite_item(at(ANN), mark);
        }
        self.start(ANN, Start::Resume);
    }

    pub(super) fn count_stored(&mut self, bot: usize, prefix: &str) -> usize {
        self.run(Duration::ZERO);
        let items = self.net.stored_items(at(bot));
        items
            .filter(|item| item.key.starts_with(prefix.as_bytes()))
            .count()
    }
}
