//! Starts a node from its configuration and its stored records.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use zeroize::Zeroizing;

use super::Node;
use super::config::Config;
use super::drain::{Outbox, PendingWork};
use super::io::Event;
use super::machines::Machines;
use crate::crypto::{CryptoProviders, Random};
use crate::identity::Identity;
use crate::protocol::join::Origin;
use crate::protocol::ledger::RestoreError;
use crate::protocol::link::{ChallengeCache, HandshakeConfig, PeerParams};
use crate::protocol::link_table::LinkTable;
use crate::storage::{StorageItem, StoredState};
use crate::time::{Instant, Now, WallClock};
use crate::util::token_bucket::TokenBucket;

/// What machines begin with.
pub(super) struct StartContext<'a> {
    pub(super) identity: &'a Identity,
    pub(super) crypto: CryptoProviders,
    pub(super) now: Now,
    pub(super) stored: StoredState,
    /// From which each draws a seed.
    pub(super) seed: &'a Zeroizing<[u8; 32]>,
    /// Keys of records that cannot be read, and without which the bot goes on.
    pub(super) corrupted_keys: Vec<String>,
}

impl StartContext<'_> {
    fn random(&self, purpose: &str) -> Random {
        Random::derive(self.seed, purpose).observed_by(&self.crypto.links)
    }

    pub(super) fn seed(&self, purpose: &str) -> [u8; 32] {
        let mut seed = [0; 32];
        self.random(purpose).fill(&mut seed);
        seed
    }
}

impl Node {
    /// Starts a bot that has no records. `seed` is 32 bytes from the system's generator, new at every start.
    /// With [`Config::remembered`] there is nothing to go on from, and nobody is a member: that is for [`Node::restore`].
    #[must_use]
    pub fn new(mut config: Config, identity: &Identity, seed: [u8; 32], now: Instant) -> Self {
        config
            .ledger
            .take_if(|origin| matches!(origin, Origin::Records { .. }));
        Self::start(config, identity, seed, now, None)
            .expect("without records there are none to refuse")
    }

    /// Starts a bot with the records that the host stored for it, in any order.
    ///
    /// # Errors
    /// [`RestoreError`] when a record is damaged or another bot's.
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

    fn start(
        mut config: Config,
        identity: &Identity,
        seed: [u8; 32],
        now: Instant,
        items: Option<StoredState>,
    ) -> Result<Self, RestoreError> {
        let seed = Zeroizing::new(seed);
        let mut crypto = CryptoProviders::new(config.crypto.clone());
        for monitor in &config.monitors {
            let items = items.as_ref().map(StoredState::to_vec);
            crypto = monitor.on_start(identity.id(), now, &config, items.as_deref(), crypto);
        }
        let params = PeerParams {
            capabilities: config.capabilities.known(),
            ..PeerParams::default()
        };
        let handshake_config = HandshakeConfig::new(
            crypto.links.clone(),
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
            handshake_config: Arc::new(handshake_config.expect("there are no credentials yet")),
            handshake_limiter: TokenBucket::new(config.limits.handshake_rate, now),
            limits: config.limits,
            members: config.members,
            now,
            random: start.random("node"),
            links: LinkTable::default(),
            sent_challenges: ChallengeCache::default(),
            received_challenges: BTreeMap::new(),
            challenge_cache_key: start.random("strings").secret(),
            outbox: Outbox::default(),
            last_persist_id: 0,
            publish_refused: false,
            completed_handshakes: 0,
            wall_clock: wall,
            rejected_by: BTreeSet::new(),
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
        node.dial_inviter(now);
        node.publish_capabilities(now);
        node.publish_info(now);
        if node.machines.heads.is_rollback_detected() {
            node.machines.broadcast.skip_backlog(now);
        }
        node.work.join_state_changed = true;
        node.run_link_timers(now);
        node.settle(now);
        Ok(node)
    }
}
