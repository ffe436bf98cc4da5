//! The arguments of [`Node::open`] in a form that can be serialised.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

use crate::api::{Error, FormerBot, NamedBot, Rules};
use crate::crypto::CryptoProvider;
use crate::identity::{BotId, Identity};
use crate::node::{Limits, Node, Options, Start, StorageItem};
use crate::protocol::commands::CommandLimits;
use crate::protocol::data::Quota;
use crate::protocol::link::Capabilities;
use crate::protocol::membership::{Genesis, Invitation};
use crate::time::Now;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OpenArguments {
    identity_seed: [u8; 32],
    seed: [u8; 32],
    pub(super) now: Now,
    items: Vec<StorageItem>,
    start: RecordedStart,
    name: String,
    addresses: Vec<String>,
    peers: Vec<(BotId, String)>,
    software: String,
    limits: Limits,
    command_limits: CommandLimits,
    former_members: Vec<FormerBot>,
    quota: Quota,
    parent: Option<BotId>,
    prefer_aes: bool,
    capabilities: Capabilities,
}

/// A [`Start`] whose genesis is still encoded, because only the crypto provider of the replay can
/// verify its signatures.
#[derive(Clone, Serialize, Deserialize)]
enum RecordedStart {
    Resume,
    Create(Rules, String),
    Genesis(Bytes),
    Join(Box<Invitation>, String),
    Fixed(String, Vec<NamedBot>),
}

impl OpenArguments {
    pub(super) fn new(
        options: &Options,
        identity: &Identity,
        seed: &[u8; 32],
        now: Now,
        items: &[StorageItem],
    ) -> Self {
        // The pattern is exhaustive, so that a new option cannot be forgotten here.
        let Options {
            start,
            name,
            addresses,
            peers,
            software,
            crypto: _,
            monitors: _,
            limits,
            command_limits,
            former_members,
            quota,
            parent,
            prefer_aes,
            capabilities,
        } = options.clone();
        let start = match start {
            Start::Resume => RecordedStart::Resume,
            Start::Create { rules, description } => RecordedStart::Create(rules, description),
            Start::Genesis(genesis) => RecordedStart::Genesis(genesis.to_bytes().into()),
            Start::Join { invitation, reason } => RecordedStart::Join(invitation, reason),
            Start::Fixed { community, members } => RecordedStart::Fixed(community, members),
        };
        Self {
            identity_seed: *identity.seed(),
            seed: *seed,
            now,
            items: items.to_vec(),
            start,
            name,
            addresses,
            peers,
            software,
            limits,
            command_limits,
            former_members,
            quota,
            parent,
            prefer_aes,
            capabilities,
        }
    }

    pub(super) fn identity(&self) -> Identity {
        Identity::from_seed(self.identity_seed)
    }

    /// Opens a node with these arguments.
    pub(super) fn open(&self, crypto: Arc<dyn CryptoProvider>) -> Result<Node, Error> {
        let start = match self.start.clone() {
            RecordedStart::Resume => Start::Resume,
            RecordedStart::Create(rules, description) => Start::Create { rules, description },
            RecordedStart::Genesis(bytes) => {
                Start::Genesis(Box::new(Genesis::from_bytes(&bytes, &*crypto)?))
            }
            RecordedStart::Join(invitation, reason) => Start::Join { invitation, reason },
            RecordedStart::Fixed(community, members) => Start::Fixed { community, members },
        };
        let options = Options {
            start,
            name: self.name.clone(),
            addresses: self.addresses.clone(),
            peers: self.peers.clone(),
            software: self.software.clone(),
            crypto: Some(crypto),
            monitors: Vec::new(),
            limits: self.limits.clone(),
            command_limits: self.command_limits,
            former_members: self.former_members.clone(),
            quota: self.quota,
            parent: self.parent,
            prefer_aes: self.prefer_aes,
            capabilities: self.capabilities,
        };
        let items = self.items.iter().cloned();
        Node::open(options, &self.identity(), self.seed, self.now, items)
    }
}

impl Drop for OpenArguments {
    fn drop(&mut self) {
        self.identity_seed.zeroize();
        self.seed.zeroize();
    }
}
