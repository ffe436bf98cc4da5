//! Starts a node from its configuration and its stored records.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use zeroize::Zeroizing;

use super::Node;
use super::config::Config;
use super::drain::{Outbox, Work};
use super::interface::Event;
use super::machines::Machines;
use crate::crypto::{Providers, Random};
use crate::identity::Identity;
use crate::protocol::join::Origin;
use crate::protocol::ledger::RestoreError;
use crate::protocol::link::{Facts, Setup, Strings};
use crate::protocol::link_table::Links;
use crate::storage::{Record, Records};
use crate::time::{Instant, Now, Wall};
use crate::util::token_bucket::Budget;

/// What machines begin with.
pub(super) struct Start<'a> {
    pub(super) identity: &'a Identity,
    pub(super) crypto: Providers,
    pub(super) now: Now,
    pub(super) records: Records,
    /// From which each draws a seed.
    pub(super) seed: &'a Zeroizing<[u8; 32]>,
    /// Keys of records that cannot be read, and without which the bot goes on.
    pub(super) damaged: Vec<String>,
}

impl Start<'_> {
    fn random(&self, purpose: &str) -> Random {
        Random::child(self.seed, purpose).shown_to(&self.crypto.links)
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
        records: impl IntoIterator<Item = Record>,
    ) -> Result<Self, RestoreError> {
        Self::start(
            config,
            identity,
            seed,
            now,
            Some(records.into_iter().collect()),
        )
    }

    fn start(
        mut config: Config,
        identity: &Identity,
        seed: [u8; 32],
        now: Instant,
        records: Option<Records>,
    ) -> Result<Self, RestoreError> {
        let seed = Zeroizing::new(seed);
        let mut crypto = Providers::new(config.crypto.clone());
        for monitor in &config.monitors {
            let records = records.as_ref().map(Records::to_vec);
            crypto = monitor.start(identity.id(), now, &config, records.as_deref(), crypto);
        }
        let facts = Facts {
            capabilities: config.capabilities.named(),
            ..Facts::default()
        };
        let setup = Setup::new(
            crypto.links.clone(),
            identity,
            config.community,
            config.aes,
            facts,
        );
        let wall = Wall {
            told_at: now,
            told: config.wall,
        };
        let mut start = Start {
            identity,
            crypto,
            now: Now {
                instant: now,
                wall: config.wall,
            },
            records: records.unwrap_or_default(),
            seed: &seed,
            damaged: Vec::new(),
        };
        let machines = Machines::begin(&mut config, &mut start)?;
        let mut node = Self {
            setup: Arc::new(setup.expect("there are no credentials yet")),
            handshakes: Budget::new(config.limits.handshakes, now),
            limits: config.limits,
            members: config.members,
            now,
            random: start.random("node"),
            links: Links::default(),
            own_strings: Strings::default(),
            peer_strings: BTreeMap::new(),
            strings_key: start.random("strings").secret(),
            outbox: Outbox::default(),
            last_persist: 0,
            publish_refused: false,
            handshakes_done: 0,
            wall,
            strangers_to: BTreeSet::new(),
            card: config.card,
            machines,
            work: Work::default(),
            monitors: config.monitors,
        };
        if !start.damaged.is_empty() {
            node.outbox.notify(Event::DamagedData {
                records: start.damaged,
            });
        }
        node.follow_members(now);
        node.seek_inviter(now);
        node.say_capabilities(now);
        node.show_card(now);
        if node.machines.heads.has_old_records() {
            node.machines.live.forget_past(now);
        }
        node.work.is_joining_news = true;
        node.run_link_timers(now);
        node.settle(now);
        Ok(node)
    }
}
