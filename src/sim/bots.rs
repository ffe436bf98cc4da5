//! Starting the bots of a [`Network`], and sending requests to them.

use alloc::boxed::Box;
use alloc::format;
use alloc::rc::Rc;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Display;
use core::time::Duration;

use super::adversary::{Actor, Adversary, AdversaryConfig, Attack};
use super::contract::NodeContract;
use super::host::RestartOutcome;
use super::invariants::Subject;
use super::network::{BotRef, Network};
use super::observation::SimObservation;
use crate::api::{self, Error, ErrorKind, Method, NamedBot, Request, RequestId, Response, Rules};
use crate::node::{Node, Options, Start};
use crate::protocol::membership::{Genesis, Invitation};
use crate::time::Instant;

/// How long [`Network::call`] waits for a response.
const CALL_TIMEOUT: Duration = Duration::from_secs(3600);

/// Adjusts the options of a bot that is starting.
pub(super) type OptionsHook = Rc<dyn Fn(&mut Options)>;

impl Network {
    /// Adds a bot, and starts it with [`Node::open`] on an empty disk.
    ///
    /// `configure` is called at every start. It receives options with the name `bot0`, `bot1` and
    /// so on, the bot's [address](Self::address), and the network's crypto provider, and must at
    /// least set [`Options::start`]. The bot's key is [`identity_of`](Self::identity_of) its index.
    ///
    /// # Errors
    ///
    /// Returns the error of [`Node::open`]. The bot has then been added, but is down.
    pub fn open(&mut self, configure: impl Fn(&mut Options) + 'static) -> Result<BotRef, Error> {
        let bot = self.add_stopped_host();
        self.reconfigure(bot, configure);
        self.try_restart(bot).map(|()| bot)
    }

    /// Adds a Byzantine member that carries out `attack` in the community that `configure` sets.
    ///
    /// It dials [`Options::peers`] at every start, has no ledger, and takes no requests.
    ///
    /// # Panics
    ///
    /// Panics unless [`Options::start`] is [`Start::Fixed`] or [`Start::Genesis`].
    pub fn open_adversary(
        &mut self,
        attack: Attack,
        configure: impl Fn(&mut Options) + 'static,
    ) -> BotRef {
        let bot = self.add_stopped_host();
        self.hosts[bot.0].cold.attack = Some(attack);
        self.reconfigure(bot, configure);
        self.restart(bot);
        bot
    }

    /// [Opens](Self::open) `count` bots that form a community with a fixed member list.
    ///
    /// They are [subscribed](Self::keep_subscribed) to all events and posts. None knows the address
    /// of another until it is told to [`dial`](Self::dial), or `configure` sets [`Options::peers`].
    ///
    /// # Panics
    ///
    /// Panics if a bot cannot start with its options.
    pub fn open_fixed(
        &mut self,
        community: &str,
        count: usize,
        configure: impl Fn(&mut Options) + 'static,
    ) -> Vec<BotRef> {
        self.open_fixed_with(community, count, |_| None, configure)
    }

    /// Like [`open_fixed`](Self::open_fixed), but a member is an [adversary](Self::open_adversary)
    /// if `attack` returns one for its index.
    ///
    /// # Panics
    ///
    /// Panics if a bot cannot start with its options.
    pub fn open_fixed_with(
        &mut self,
        community: &str,
        count: usize,
        attack: impl Fn(usize) -> Option<Attack>,
        configure: impl Fn(&mut Options) + 'static,
    ) -> Vec<BotRef> {
        let member = |index| NamedBot {
            id: Self::identity_of(index).id(),
            name: default_name(index),
        };
        let start = Start::Fixed {
            community: community.into(),
            members: (self.hosts.len()..).take(count).map(member).collect(),
        };
        self.open_all(count, start, attack, configure)
    }

    /// Like [`open_fixed`](Self::open_fixed), for the founders of a community that votes.
    ///
    /// # Panics
    ///
    /// Panics if `count` is 0, if `rules` are invalid, or if a bot cannot start with its options.
    pub fn open_founders(
        &mut self,
        rules: Rules,
        count: usize,
        configure: impl Fn(&mut Options) + 'static,
    ) -> Vec<BotRef> {
        let indices = (self.hosts.len()..).take(count);
        let founders: Vec<_> = indices
            .map(|index| (Self::identity_of(index), default_name(index)))
            .collect();
        let founders: Vec<_> = founders.iter().map(|(key, name)| (key, &**name)).collect();
        let genesis = Genesis::create(rules, [0; 16], "simulation", &founders, &**self.crypto())
            .unwrap_or_else(|error| panic!("cannot create the community: {error}"));

        self.open_all(
            count,
            Start::Genesis(Box::new(genesis)),
            |_| None,
            configure,
        )
    }

    /// Like [`open_fixed`](Self::open_fixed), for one bot that applies with `invitation`.
    ///
    /// # Panics
    ///
    /// Panics if the invitation is malformed, or if the bot cannot start with its options.
    pub fn open_joining(
        &mut self,
        invitation: impl Display,
        configure: impl Fn(&mut Options) + 'static,
    ) -> BotRef {
        self.open_all(1, join_with(invitation), |_| None, configure)[0]
    }

    fn open_all(
        &mut self,
        count: usize,
        start: Start,
        attack: impl Fn(usize) -> Option<Attack>,
        configure: impl Fn(&mut Options) + 'static,
    ) -> Vec<BotRef> {
        let configure = Rc::new(move |options: &mut Options| {
            options.start = start.clone();
            configure(options);
        });

        let open = |_| {
            let configure = Rc::clone(&configure);
            if let Some(attack) = attack(self.hosts.len()) {
                return self.open_adversary(attack, move |options| configure(options));
            }
            let bot = self
                .open(move |options| configure(options))
                .unwrap_or_else(|error| panic!("cannot start a bot: {error:?}"));
            self.keep_subscribed(bot, api::Events {});
            self.keep_subscribed(bot, api::Subscribe { topic: "*".into() });
            bot
        };
        (0..count).map(open).collect()
    }

    /// Adds a computer with the key, options, subscriptions and present disk of `original`, but
    /// with an address of its own. It is down until it is [restarted](Self::restart).
    ///
    /// The protocol promises nothing for a key that runs twice, so the invariants treat both bots
    /// as Byzantine from now on.
    pub fn copy_bot(&mut self, original: BotRef) -> BotRef {
        self.distrust(original);
        let copy = self.add_stopped_host();
        let (hosts, new) = self.hosts.split_at_mut(copy.0);
        let from = &hosts[original.0].cold;
        let to = &mut new[0].cold;
        to.identity = Self::identity_of(original.0);
        to.options.clone_from(&from.options);
        to.subscriptions.clone_from(&from.subscriptions);
        to.disk.clone_from(&from.disk);
        copy
    }

    /// Adds a function that adjusts the options of `bot` at every later start, after the functions
    /// that were given earlier.
    pub fn reconfigure(&mut self, bot: BotRef, configure: impl Fn(&mut Options) + 'static) {
        self.hosts[bot.0].cold.options.push(Rc::new(configure));
    }

    /// [Restarts](Self::restart) `bot` with `invitation`. It keeps its key and its disk.
    ///
    /// # Panics
    ///
    /// Panics if the invitation is malformed, or if the bot cannot start with it.
    pub fn rejoin(&mut self, bot: BotRef, invitation: impl Display) {
        let start = join_with(invitation);
        self.reconfigure(bot, move |options| options.start = start.clone());
        self.restart(bot);
    }

    /// Starts `bot` from its disk with a new seed, after crashing it if it is up.
    ///
    /// # Errors
    ///
    /// Returns the error of [`Node::open`]. The bot is then down, and its disk is unchanged.
    pub fn try_restart(&mut self, bot: BotRef) -> Result<(), Error> {
        self.power_off(bot.0);

        let mut options = self.default_options(bot);
        for configure in &self.hosts[bot.0].cold.options {
            configure(&mut options);
        }

        if let Some(attack) = self.attack(bot) {
            self.start_adversary(bot, attack, options);
            return Ok(());
        }

        let node = self.open_node(bot, options)?;
        self.power_on(bot.0, Actor::Node(Box::new(node)));
        for request in self.hosts[bot.0].cold.subscriptions.clone() {
            // A request to a bot that is no longer up would panic.
            if self.is_up(bot) {
                self.request(bot, request);
            }
        }
        Ok(())
    }

    /// Like [`try_restart`](Self::try_restart), but erases the disk if the stored state is damaged.
    ///
    /// # Panics
    ///
    /// Panics if the bot cannot start for another reason.
    pub fn restart(&mut self, bot: BotRef) -> RestartOutcome {
        let (started, outcome) = match self.try_restart(bot) {
            Err(error) if error.kind == ErrorKind::StorageCorrupted => {
                self.replace_disk(bot, true);
                (self.try_restart(bot), RestartOutcome::StateDiscarded(error))
            }
            started => (started, RestartOutcome::Restored),
        };
        started.unwrap_or_else(|error| panic!("bot {} cannot start: {error:?}", bot.0));
        outcome
    }

    pub(super) fn default_options(&self, bot: BotRef) -> Options {
        Options {
            name: default_name(bot.0),
            addresses: [self.address(bot)].into(),
            crypto: Some(Arc::clone(self.crypto())),
            ..Options::default()
        }
    }

    /// Opens a node on the disk of `bot`, without running it yet.
    pub(super) fn open_node(&mut self, bot: BotRef, mut options: Options) -> Result<Node, Error> {
        let seed = *self.rng.secret();
        let now = self.clocks(bot.0);
        let host = &self.hosts[bot.0].cold;

        let probe = self.observations.probe(bot.0, host.identity.id());
        options.monitors.push(Arc::new(probe));
        let contract = Arc::new(NodeContract::default());
        options.monitors.push(Arc::clone(&contract) as _);

        let items = host.disk.values().cloned();
        let name = options.name.clone();
        let rate = options.limits.link_message_rate;
        let invitation = match &options.start {
            Start::Join { invitation, .. } => Some(invitation.clone()),
            _ => None,
        };
        let node = Node::open(options, &host.identity, seed, now, items)?;

        let subject = Subject {
            name,
            community: node.community(),
            invitation,
        };
        self.checker
            .borrow_mut()
            .on_start(self, bot.0, subject, rate);
        self.hosts[bot.0].cold.contract = contract;
        Ok(node)
    }

    /// Runs an adversary on the host of `bot`, which must be down.
    fn start_adversary(&mut self, bot: BotRef, attack: Attack, options: Options) {
        let seed = *self.rng.secret();
        let now = self.clocks(bot.0);
        let identity = match attack {
            Attack::DuplicateIdentity { of } => Self::identity_of(of),
            _ => Self::identity_of(bot.0),
        };

        // With a duplicated identity, the invariants no longer hold at the key's original holder
        // either.
        self.distrust(bot);
        self.checker.get_mut().distrust(identity.id());

        let config = AdversaryConfig::new(&options, Arc::clone(self.crypto()), now.wall);
        let mut adversary = Adversary::new(attack, config, &identity, &seed, now.instant);
        for (peer, address) in options.peers {
            adversary.dial(now.instant, peer, address);
        }
        self.power_on(bot.0, Actor::Adversary(Box::new(adversary)));
    }

    /// Passes `request` to `bot`, and returns at once. [`response`](Self::response) has the result.
    ///
    /// # Panics
    ///
    /// Panics if `bot` is down or an adversary.
    #[track_caller]
    pub fn request(&mut self, bot: BotRef, request: impl Into<Request>) -> RequestId {
        let id = self.submit(bot, request.into());
        self.drain(bot.0);
        id
    }

    /// Passes `request` to `bot`, which the caller must drain.
    #[track_caller]
    pub(super) fn submit(&mut self, bot: BotRef, request: Request) -> RequestId {
        let now = self.clocks(bot.0);
        let copy = request.clone();
        let Some(node) = self.hosts[bot.0].node_mut() else {
            panic!("bot {} is down or an adversary", bot.0)
        };
        let id = node.request(now, request);
        self.observe(bot.0, SimObservation::Request(id, copy));
        id
    }

    /// Returns the response to a [`request`](Self::request) since the latest start of `bot`, or
    /// `None` if there is none yet. Under a [`Sim`](super::Sim), responses are not kept.
    #[must_use]
    pub fn response(&self, bot: BotRef, id: RequestId) -> Option<&Result<Response, Error>> {
        self.hosts[bot.0].cold.responses.get(&id)
    }

    /// Passes `request` to `bot`, and runs the network until it is answered. Reads take no time.
    ///
    /// # Errors
    ///
    /// Returns the bot's error, or one of the kind `Stopped` if the bot crashes first.
    ///
    /// # Panics
    ///
    /// Panics if `bot` is down or an adversary, or does not answer within an hour.
    #[track_caller]
    pub fn call<M: Method>(&mut self, bot: BotRef, request: M) -> Result<M::Output, Error> {
        let id = self.request(bot, request);
        let Some(result) = self.wait_for(bot, id, CALL_TIMEOUT) else {
            panic!("bot {} does not answer `{}`", bot.0, M::NAME)
        };
        self.hosts[bot.0].cold.responses.remove(&id);
        Ok(M::output(result?).expect("a response has the type of its request"))
    }

    /// Runs the network until `bot` has answered the [`request`](Self::request) `id`, and returns
    /// the response, or `None` if that would take longer than `timeout`.
    ///
    /// If the bot crashes first, the response is an error of the kind `Stopped`.
    pub fn wait_for(
        &mut self,
        bot: BotRef,
        id: RequestId,
        timeout: Duration,
    ) -> Option<Result<Response, Error>> {
        let deadline = self.now + timeout;
        loop {
            if let Some(result) = self.response(bot, id) {
                return Some(result.clone());
            }
            if !self.is_up(bot) {
                return Some(Err(Error::stopped()));
            }
            let next = self.next_event_at().filter(|next| *next <= deadline)?;
            self.run_until(next);
        }
    }

    /// Returns the number of requests that `bot` has not answered since its latest start.
    #[must_use]
    pub fn unanswered(&self, bot: BotRef) -> usize {
        self.hosts[bot.0].cold.contract.unanswered()
    }

    /// Opens a subscription on `bot` now if it is up, and again at each of its later starts.
    pub fn keep_subscribed(&mut self, bot: BotRef, request: impl Into<Request>) {
        let request = request.into();
        self.hosts[bot.0].cold.subscriptions.push(request.clone());
        if self.is_up(bot) {
            self.request(bot, request);
        }
    }

    /// Returns the events of all subscriptions of `bot`, across its restarts and in order.
    #[must_use]
    pub fn delivered(&self, bot: BotRef) -> &[Delivered] {
        &self.hosts[bot.0].cold.delivered
    }

    /// Returns the posts among the events that were [delivered](Self::delivered) to `bot`.
    #[must_use]
    pub fn delivered_posts(&self, bot: BotRef) -> Vec<api::Post> {
        let events = self.delivered(bot).iter();
        let posts = events.filter_map(|delivered| match &delivered.event {
            api::Event::Post(post) => Some(post.clone()),
            _ => None,
        });
        posts.collect()
    }
}

/// An event that a bot of a [`Network`] has delivered to one of its subscriptions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivered {
    /// The true virtual time of the delivery.
    pub at: Instant,
    /// The request that opened the subscription. Ids start again when the bot restarts.
    pub subscription: RequestId,
    /// The event.
    pub event: api::Event,
}

fn default_name(index: usize) -> String {
    format!("bot{index}")
}

pub(super) fn join_with(invitation: impl Display) -> Start {
    let invitation: Invitation = match invitation.to_string().parse() {
        Ok(invitation) => invitation,
        Err(error) => panic!("cannot join: {error}"),
    };
    Start::Join {
        invitation: Box::new(invitation),
        reason: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Json;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn subscriptions_and_data_survive_a_restart() {
        let mut net = Network::new(1);
        let bots = net.open_fixed("test", 2, |_| {});
        net.dial(bots[1], bots[0]);
        let (namespace, key) = (String::from("karma"), String::from("rust"));
        let increment = api::Increment {
            namespace: namespace.clone(),
            key: key.clone(),
            amount: 2,
        };
        assert_eq!(net.call(bots[0], increment), Ok(2));

        net.stop(bots[1]);
        assert_eq!(net.restart(bots[1]), RestartOutcome::Restored);
        net.run_for(30 * SECOND);
        let publish = api::Publish {
            topic: "news".into(),
            body: Json::default(),
        };
        let id = net.request(bots[0], publish);
        assert_eq!(net.response(bots[0], id), Some(&Ok(Response::Publish(()))));
        net.run_for(SECOND);
        assert_eq!(net.delivered_posts(bots[1]).len(), 1);
        assert_eq!(net.call(bots[1], api::GetCounter { namespace, key }), Ok(2));
    }

    #[test]
    fn invited_bot_joins_a_founder() {
        let mut net = Network::new(1);
        let founder = net.open_founders(Rules::default(), 1, |_| {})[0];
        let invitation = net.call(founder, api::Invite::default()).unwrap();
        let joiner = net.open_joining(invitation, |_| {});
        assert_eq!(net.call(joiner, api::Ready::default()), Ok(()));
        assert_eq!(net.call(founder, api::ListMembers {}).unwrap().len(), 2);
    }
}
