//! Test fixtures, and an adapter that runs one [`Replica`] per bot on the test network.

use std::fmt::Write as _;

use bytes::BytesMut;
use interbot_testkit::network::{Input, Interceptor, Link, LinkConfig, Simulation, TestNetwork};

use super::*;
use crate::crypto::InsecureCrypto;
use crate::protocol::data::Quota;
use crate::protocol::data::replica::message::MAX_DATA_MESSAGE_LEN;
use crate::wire::MessageKind;

/// The wall-clock time at which a test starts, in Unix milliseconds.
pub(super) const START: u64 = 20_000 * 24 * 3_600 * 1000;

pub(super) fn identity(bot: usize) -> Identity {
    let mut seed = [9; 32];
    seed[..8].copy_from_slice(&(bot as u64).to_be_bytes());
    Identity::from_seed(seed)
}

pub(super) fn community() -> CommunityId {
    CommunityId::from_name("test")
}

pub(super) const NOTES: Namespace = Namespace::per_author("notes");
pub(super) const TOPICS: Namespace = Namespace::map("topics");

pub(super) fn encode(message: &DataMessage) -> Bytes {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    assert!(out.len() <= MAX_DATA_MESSAGE_LEN);
    assert_eq!(MessageKind::of(&out), Some(MessageKind::Data));
    out.freeze()
}

pub(super) struct Bot {
    /// The simulated bot's replica, or `None` while the bot is down.
    replica: Option<Replica>,
    /// The membership and quota with which the simulated bot starts.
    pub(super) policy: DataPolicy,
    pub(super) events: Vec<DataEvent>,
    /// The errors with which the bot has rejected messages.
    pub(super) errors: Vec<DataMessageError>,
    timeouts: u128,
}

pub(super) struct ReplicaSim {
    pub(super) net: TestNetwork<Bytes>,
    pub(super) bots: Vec<Bot>,
    /// The bandwidth of new links, in bytes per second.
    pub(super) bandwidth: u64,
}

impl Simulation for ReplicaSim {
    type Message = Bytes;
    type Event = ();

    fn network(&mut self) -> &mut TestNetwork<Bytes> {
        &mut self.net
    }

    fn handle(&mut self, bot: usize, input: Input<Bytes>) {
        let now = self.clock(bot);
        match input {
            Input::Start => self.restore(bot),
            Input::Crash => self.bots[bot].replica = None,
            Input::Timeout => {
                self.bots[bot].timeouts += 1;
                let limit = 100 + self.net.now().as_millis() / 100;
                assert!(
                    self.bots[bot].timeouts < limit,
                    "bot {bot} wakes up more than ten times per second: {}",
                    self.describe()
                );
                self.replica(bot).handle_timeout(now);
            }
            Input::LinkUp { link, peer, .. } => {
                let peer = identity(peer).id();
                self.replica(bot).handle_link_up(now, LinkId(link.0), peer);
            }
            Input::LinkDown { link } => self.replica(bot).handle_link_down(now, LinkId(link.0)),
            Input::Message { link, message } => self.receive(bot, link, &message),
            Input::Writable { link } => self.fill_window(bot, link),
            Input::Persisted { write } => self.replica(bot).handle_persisted(now, write),
            other => unreachable!("{other:?}"),
        }
    }

    fn poll(&mut self, bot: usize) -> Option<Duration> {
        let now = self.clock(bot);
        while let Some(action) = self.replica(bot).poll() {
            match action {
                DataAction::HasMessages(link) => self.fill_window(bot, Link(link.0)),
                DataAction::Persist { write, key, value } => {
                    assert!(key.len() <= 64 && value.len() <= 66_000);
                    self.net.persist(bot, write, key, value);
                }
                DataAction::Flush => {}
                DataAction::Load { key } => {
                    let value = self.net.disk(bot).read(&key);
                    self.replica(bot).handle_loaded(now, &key, value);
                }
                DataAction::Notify(event) => self.bots[bot].events.push(event),
            }
        }
        let wake_at = self.replica(bot).wake_at();
        assert!(
            wake_at > now.instant,
            "bot {bot} has a deadline in the past"
        );
        Some(wake_at.since(Instant::ZERO))
    }
}

impl ReplicaSim {
    /// Creates a simulated community of `bots` members that are not yet linked to each other.
    pub(super) fn new(bots: usize, seed: u64) -> Self {
        // No test reaches this quota unless it sets a smaller one.
        let policy = DataPolicy::fixed(
            (0..bots).map(|bot| identity(bot).id()),
            Quota::new(200_000, 1 << 30),
        );
        let new_bot = |_| Bot {
            replica: None,
            policy: policy.clone(),
            events: Vec::new(),
            errors: Vec::new(),
            timeouts: 0,
        };
        let mut sim = Self {
            net: TestNetwork::new(bots, seed),
            bots: (0..bots).map(new_bot).collect(),
            bandwidth: 10_000_000,
        };
        sim.net.disk_latency = Some(Duration::from_millis(3));
        sim.start_all();
        sim
    }

    pub(super) fn clock(&self, bot: usize) -> Now {
        Now {
            instant: Instant::ZERO + self.net.now(),
            wall: UnixMillis(self.net.wall_clock_ms(bot, START)),
        }
    }

    pub(super) fn all_bots(&self) -> Vec<usize> {
        (0..self.bots.len()).collect()
    }

    /// Modifies the membership and quota of `bots`, as a committed block does.
    pub(super) fn change_policy(&mut self, bots: &[usize], change: impl Fn(&mut DataPolicy)) {
        for &bot in bots {
            change(&mut self.bots[bot].policy);
            let policy = self.bots[bot].policy.clone();
            if self.bots[bot].replica.is_some() {
                self.with(bot, |replica, now| replica.set_policy(now, policy));
            }
        }
    }

    pub(super) fn replica(&mut self, bot: usize) -> &mut Replica {
        self.bots[bot].replica.as_mut().expect("bot is down")
    }

    /// Calls `f` on the replica of the simulated `bot`, and then executes the output actions that
    /// result.
    pub(super) fn with<R>(&mut self, bot: usize, f: impl FnOnce(&mut Replica, Now) -> R) -> R {
        let now = self.clock(bot);
        let result = f(self.replica(bot), now);
        self.flush(bot);
        result
    }

    /// Makes the simulated `bot` write `key` in the test namespace `notes`, in which each author
    /// has its own values.
    pub(super) fn put(&mut self, bot: usize, key: &str, value: impl Into<Bytes>) {
        self.put_in(bot, NOTES, key, value.into());
    }

    pub(super) fn put_in(&mut self, bot: usize, namespace: Namespace, key: &str, value: Bytes) {
        self.with(bot, |replica, now| {
            replica.put(now, namespace, key, value, None).unwrap();
        });
    }

    /// Reads a value from the store of `bot`. Only a per-author namespace needs the `author`.
    pub(super) fn get(
        &mut self,
        bot: usize,
        namespace: Namespace,
        author: Option<usize>,
        key: &str,
    ) -> Option<Value> {
        let now = self.clock(bot).wall;
        let author = author.map(|author| identity(author).id());
        let store = self.replica(bot).store();
        Some(store.get(now, namespace, author.as_ref(), key)?.value)
    }

    /// Connects two simulated bots by a link with a random latency from 10 to 49 ms and a 32 KiB
    /// send window.
    pub(super) fn link(&mut self, from: usize, to: usize) -> Link {
        let config = LinkConfig {
            bandwidth: Some(self.bandwidth),
            window: Some(32 * 1024),
            ..LinkConfig::new(Duration::from_millis(self.net.rng.u64(10..50)))
        };
        self.connect(from, to, config)
    }

    /// Connects the simulated `bots` in a tree topology with the given fan-out, rooted at the first
    /// bot. A fan-out of 1 gives a chain.
    pub(super) fn connect_tree(&mut self, bots: core::ops::Range<usize>, fan_out: usize) {
        for offset in 1..bots.len() {
            self.link(bots.start + (offset - 1) / fan_out, bots.start + offset);
        }
    }

    /// Makes `bot` Byzantine: `interceptor` replaces each message that it sends.
    pub(super) fn intercept(&mut self, bot: usize, mut interceptor: Interceptor<DataMessage>) {
        self.net.set_interceptor(
            bot,
            Box::new(move |rng, bytes| {
                let message = DataMessage::decode(&bytes).unwrap();
                interceptor(rng, message).iter().map(encode).collect()
            }),
        );
    }

    /// Makes `bot` send only the messages for which `keep` returns `true`.
    pub(super) fn filter_sent(&mut self, bot: usize, keep: fn(&DataMessage) -> bool) {
        self.intercept(
            bot,
            Box::new(move |_, message| Vec::from_iter(keep(&message).then_some(message))),
        );
    }

    /// Runs the simulation until the replicas of `bots` are [synced](Self::is_synced), and returns
    /// the elapsed time. Panics if that takes `timeout` or longer.
    #[track_caller]
    pub(super) fn run_until_synced(&mut self, bots: &[usize], timeout: Duration) -> Duration {
        let start = self.net.now();
        while self.net.now() - start < timeout {
            if self.is_synced(bots) {
                return self.net.now() - start;
            }
            self.run_for(Duration::from_millis(100));
        }
        panic!("not synced after {timeout:?}: {}", self.describe());
    }

    /// Returns `true` if `bots` have the same Merkle root, and each reports that it is
    /// synchronised.
    pub(super) fn is_synced(&mut self, bots: &[usize]) -> bool {
        let all: Vec<DataStatus> = bots.iter().map(|bot| self.replica(*bot).status()).collect();
        all.iter().all(|status| {
            status.root == all[0].root && matches!(status.state, SyncState::Synchronised { .. })
        })
    }

    /// Returns the status of every bot, for failure messages.
    pub(super) fn describe(&mut self) -> String {
        let mut text = String::from("\n");
        for (index, bot) in self.bots.iter_mut().enumerate() {
            let status = bot.replica.as_mut().map(|replica| replica.status());
            writeln!(text, "bot {index}: {status:?}, {} errors", bot.errors.len()).unwrap();
        }
        text
    }

    fn restore(&mut self, bot: usize) {
        let now = self.clock(bot);
        let mut seed = [0; 32];
        self.net.rng.fill(&mut seed);
        let (mut replica, corrupted) = Replica::restore(
            Arc::new(InsecureCrypto),
            &identity(bot),
            community(),
            seed,
            now,
            self.net.disk(bot).items.clone(),
        );
        assert!(corrupted.is_empty(), "{corrupted:?}");
        replica.set_policy(now, self.bots[bot].policy.clone());
        self.bots[bot].replica = Some(replica);
    }

    /// Delivers a message to a simulated bot's replica, and closes the link if the message violates
    /// the protocol, as a real node would.
    fn receive(&mut self, bot: usize, link: Link, bytes: &Bytes) {
        let (now, message) = (self.clock(bot), DataMessage::decode(bytes).unwrap());
        let replica = self.replica(bot);
        let Err(error) = replica.handle_message(now, LinkId(link.0), message.clone()) else {
            return;
        };
        self.bots[bot].errors.push(error);
        if error != DataMessageError::Dropped {
            let sender = self.net.peer(bot, link);
            assert!(
                self.net.has_interceptor(sender),
                "bot {bot} blames honest bot {sender} for {error:?}: {message:?}"
            );
            self.disconnect(link);
        }
    }

    /// Sends the queued messages of the simulated `bot` on `link` until the link's send window is
    /// full.
    fn fill_window(&mut self, bot: usize, link: Link) {
        let now = self.clock(bot).instant;
        while self.net.is_writable(bot, link)
            && let Some(message) = self.replica(bot).next_message(now, LinkId(link.0))
        {
            self.net.send(bot, link, encode(&message));
        }
    }
}
