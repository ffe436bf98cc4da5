//! Construction of a node from its configuration and stored state.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use zeroize::Zeroizing;

use super::Node;
use super::config::Config;
use super::consensus_links::ConsensusTimers;
use super::drain::{Outbox, PendingWork};
use super::io::Event;
use super::machines::Machines;
use super::requests::Requests;
use super::voter_addresses::VoterAddresses;
use crate::crypto::{CryptoProvider, HpkeSealer, Random};
use crate::identity::Identity;
use crate::protocol::data::mailbox::Mailbox;
use crate::protocol::link::{ChallengeCache, HandshakeConfig, PeerParams};
use crate::protocol::link_table::LinkTable;
use crate::protocol::membership::Bootstrap;
use crate::storage::{RestoreError, StorageItem, StoredState};
use crate::time::{Instant, Now, WallClock};
use crate::util::token_bucket::TokenBucket;

/// The resources from which a starting node initialises its state machines, such as the stored
/// state and the random seed.
pub(super) struct StartContext<'a> {
    pub(super) identity: &'a Identity,
    pub(super) crypto: Arc<dyn CryptoProvider>,
    pub(super) now: Now,
    /// The restored storage items that no state machine has consumed yet during startup.
    pub(super) stored: StoredState,
    /// The random seed that the host supplied, from which each state machine derives a separate
    /// seed.
    pub(super) seed: &'a Zeroizing<[u8; 32]>,
    /// The keys of storage items that were found corrupted at startup, but are not essential for
    /// starting the node.
    pub(super) corrupted_keys: Vec<String>,
}

impl StartContext<'_> {
    /// Derives an independent random generator from the host's seed and the label `purpose`.
    fn random(&self, purpose: &str) -> Random {
        Random::derive(self.seed, purpose)
    }

    /// Derives an independent 32-byte seed from the host's seed and the label `purpose`.
    pub(super) fn seed(&self, purpose: &str) -> [u8; 32] {
        let mut seed = [0; 32];
        self.random(purpose).fill(&mut seed);
        seed
    }
}

impl Node {
    /// Starts a node that has no stored state.
    ///
    /// `seed` must be 32 fresh bytes from the system's random generator at every start, because all
    /// ephemeral keys are derived from it. `now` is the host's monotonic clock.
    ///
    /// The new node already has actions queued, so poll it before waiting for input. To restart a
    /// bot, use [`Node::restore`]; a configuration from [`Config::from_storage`] would give a node
    /// without any members here.
    #[must_use]
    #[doc(hidden)]
    pub fn new(mut config: Config, identity: &Identity, seed: [u8; 32], now: Instant) -> Self {
        config
            .membership
            .take_if(|bootstrap| matches!(bootstrap, Bootstrap::Storage(_)));
        Self::start(config, identity, seed, now, None)
            .expect("only stored state can make the start fail")
    }

    /// Starts a node from the storage items that earlier runs have persisted, given in any order.
    ///
    /// `seed` must be 32 fresh bytes from the system's random generator at every start. `now` is
    /// the host's monotonic clock, whose origin may differ from that of earlier runs.
    ///
    /// # Errors
    ///
    /// Returns an error if an essential item is corrupted or missing, or if the items belong to
    /// another bot or community. Corrupted items that are not essential are reported by
    /// [`Event::StorageCorrupted`] instead.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::collections::BTreeMap;
    ///
    /// use interbot::{Action, CommunityId, Config, Identity, Instant, Node, Output, UnixMillis};
    ///
    /// let identity = Identity::from_seed([1; 32]);
    /// let config = Config::new(CommunityId::from_name("example"), [], UnixMillis(1 << 40));
    /// let now = Instant::ZERO;
    ///
    /// let mut node = Node::new(config.clone(), &identity, [2; 32], now);
    /// assert_eq!(node.publish(now, b"first")?.seq, 1);
    /// let mut storage = BTreeMap::new();
    /// while let Output::Do(action) = node.poll() {
    ///     if let Action::Persist { id, item } = action {
    ///         if item.value.is_empty() {
    ///             storage.remove(&item.key);
    ///         } else {
    ///             storage.insert(item.key.clone(), item);
    ///         }
    ///         node.handle_persisted(now, id);
    ///     }
    /// }
    /// drop(node);
    ///
    /// // The restarted bot continues its sequence numbers.
    /// let mut node = Node::restore(config, &identity, [3; 32], now, storage.into_values())?;
    /// assert_eq!(node.publish(now, b"second")?.seq, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(hidden)]
    pub fn restore(
        config: Config,
        identity: &Identity,
        seed: [u8; 32],
        now: Instant,
        items: impl IntoIterator<Item = StorageItem>,
    ) -> Result<Self, RestoreError> {
        Self::start(
            config,
            identity,
            seed,
            now,
            Some(items.into_iter().collect()),
        )
    }

    /// Initialises all state machines and queues the node's first actions. `items` is the persisted
    /// state, or `None` on a first start.
    fn start(
        mut config: Config,
        identity: &Identity,
        seed: [u8; 32],
        now: Instant,
        items: Option<StoredState>,
    ) -> Result<Self, RestoreError> {
        let seed = Zeroizing::new(seed);
        let crypto = config.crypto.clone();
        let params = PeerParams {
            // L-20: undefined capability bits are sent as 0.
            capabilities: config.capabilities.known(),
            ..PeerParams::default()
        };
        let handshake_config = HandshakeConfig::new(
            crypto.clone(),
            identity,
            config.community,
            config.prefer_aes,
            params,
        );
        let wall = WallClock {
            sampled_at: now,
            sample: config.wall_clock,
        };
        let mut start = StartContext {
            identity,
            crypto,
            now: Now {
                instant: now,
                wall: config.wall_clock,
            },
            stored: items.unwrap_or_default(),
            seed: &seed,
            corrupted_keys: Vec::new(),
        };
        let machines = Machines::init(&mut config, &mut start)?;
        let mut node = Self {
            handshake_config: Arc::new(handshake_config.expect("empty credentials fit")),
            handshake_limiter: TokenBucket::new(config.limits.handshake_rate, now),
            community: config.community,
            limits: config.limits,
            members: config.members,
            now,
            random: start.random("node"),
            links: LinkTable::default(),
            sent_challenges: ChallengeCache::default(),
            received_challenges: BTreeMap::new(),
            challenge_cache_key: start.random("strings").secret(),
            sealer: HpkeSealer::new(
                start.crypto.clone(),
                config.community.as_bytes(),
                (identity.id().as_bytes(), identity.seed()),
                start.random("sealing").secret(),
            ),
            mailbox: Mailbox::new(identity.id()),
            outbox: Outbox::default(),
            last_persist_id: 0,
            last_durable_id: 0,
            requests: Requests::new(now),
            publish_refused: false,
            completed_handshakes: 0,
            wall_clock: wall,
            rejected_by: BTreeSet::new(),
            dial_history: BTreeMap::new(),
            departed: BTreeMap::new(),
            restricted_target: None,
            fallbacks: super::restricted::restore_fallbacks(&mut start),
            consensus_timers: ConsensusTimers::new(now),
            voter_addresses: VoterAddresses::restore(&mut start),
            info: config.info,
            machines,
            work: PendingWork::default(),
            monitors: config.monitors,
        };
        if !start.corrupted_keys.is_empty() {
            node.outbox.notify(Event::StorageCorrupted {
                keys: start.corrupted_keys,
            });
        }
        node.propagate_members(now);
        node.publish_capabilities(now);
        node.publish_info(now);
        node.run_link_timers(now);
        node.settle(now);
        Ok(node)
    }
}
