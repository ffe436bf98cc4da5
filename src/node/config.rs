//! The node's configuration: the community, the members, and every limit.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::monitor::Monitor;
use crate::crypto::CryptoProvider;
use crate::identity::{BotId, CommunityId};
use crate::protocol::data::Namespaces;
use crate::protocol::heads::{BotInfo, BotInfoError};
use crate::protocol::join::{Invitation, Origin};
use crate::protocol::ledger::{Genesis, Journal};
use crate::protocol::link::Capabilities;
use crate::protocol::link_table::Limits;
use crate::protocol::overlay::OverlayConfig;
use crate::time::UnixMillis;

/// What a node is made from. With `serde` its provider, its monitors and the token of an invitation
/// are left out.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Config {
    /// The community.
    pub community: CommunityId,
    /// Everybody who is let in; this bot's own id may be among them. Shared, so that many bots of
    /// one process keep one list. With a ledger it says who they are, and this is empty.
    pub members: Arc<BTreeSet<BotId>>,
    /// The wall clock's time at the start. Tell it again with
    /// [`Node::set_wall_clock`](super::Node::set_wall_clock) when the clock is set, and from time
    /// to time.
    pub wall_clock: UnixMillis,
    /// Where the ledger begins, by which members are admitted and removed; nothing when `members`
    /// stay who they are.
    pub ledger: Option<Origin>,
    /// What this community shares, the same in all its bots; nothing in one that takes no part in
    /// it.
    pub namespaces: Option<Namespaces>,
    /// What this bot tells everybody about itself; one that is too long is not told, see
    /// [`Config::announcing`].
    pub info: BotInfo,
    /// How this bot finds its neighbours by itself; nothing in one that dials only whom it is told
    /// to.
    pub overlay: Option<OverlayConfig>,
    /// The crypto provider.
    #[cfg_attr(feature = "serde", serde(skip, default = "default_crypto"))]
    pub crypto: Arc<dyn CryptoProvider>,
    /// Whether this machine has AES instructions; it then prefers AES-256-GCM.
    pub prefer_aes: bool,
    /// What this bot says it can do.
    pub capabilities: Capabilities,
    /// Bounds on time and memory.
    pub limits: Limits,
    /// Who hears everything that the node is told and answers: with the feature `trace` a
    /// `Recorder` for replays, and a `Tracer` for tools.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub monitors: Vec<Arc<dyn Monitor>>,
}

fn default_crypto() -> Arc<dyn CryptoProvider> {
    #[cfg(feature = "std")]
    let provider = crate::crypto::CachingRustCrypto::default();
    #[cfg(not(feature = "std"))]
    let provider = crate::crypto::RustCrypto;
    Arc::new(provider)
}

impl Config {
    /// A server member with the pure provider, no AES instructions, and the default limits. `wall`
    /// is the wall clock's time at the start: a bot without records tells its lives apart by it.
    #[must_use]
    pub fn new(
        community: CommunityId,
        members: impl IntoIterator<Item = BotId>,
        wall: UnixMillis,
    ) -> Self {
        Self {
            community,
            members: Arc::new(members.into_iter().collect()),
            wall_clock: wall,
            ledger: None,
            namespaces: None,
            info: BotInfo::default(),
            overlay: None,
            crypto: default_crypto(),
            prefer_aes: false,
            capabilities: Capabilities::NONE,
            limits: Limits::default(),
            monitors: Vec::new(),
        }
    }

    /// A founder, also one whose records are lost: begins at the genesis.
    ///
    /// Another member whose records are lost comes with an invitation instead: nobody votes on it;
    /// it reads the ledger and finds itself among the members.
    #[must_use]
    pub fn from_genesis(genesis: Genesis, journal: Journal, wall: UnixMillis) -> Self {
        Self::with_ledger(
            Origin::Genesis {
                genesis: Box::new(genesis),
                journal,
            },
            wall,
        )
    }

    /// An applicant: begins with an invitation, and asks the inviter to speak for it with these
    /// words, in UTF-8, of which the others read the first
    /// [`MAX_TEXT`](crate::protocol::ledger::MAX_TEXT) bytes.
    ///
    /// A new invitation is followed whatever the records say, as the members may have removed this
    /// bot while it was off; the one that it came in with is nothing new.
    #[must_use]
    pub fn from_invitation(
        invitation: Invitation,
        reason: impl Into<Bytes>,
        wall: UnixMillis,
    ) -> Self {
        Self::with_ledger(
            Origin::Invitation {
                invitation: Box::new(invitation),
                words: reason.into(),
            },
            wall,
        )
    }

    /// A bot that starts again where members are voted in: goes on from its records. With a fixed
    /// list, use [`Config::new`] again.
    #[must_use]
    pub fn from_storage(community: CommunityId, wall: UnixMillis) -> Self {
        Self::with_ledger(Origin::Records { community }, wall)
    }

    /// The same, and this bot shares data. All bots of a community declare the same namespaces.
    #[must_use]
    pub fn with_namespaces(mut self, namespaces: Namespaces) -> Self {
        self.namespaces = Some(namespaces);
        self
    }

    /// The same, and this bot tells everybody this about itself.
    ///
    /// # Errors
    /// [`BotInfoError`].
    pub fn with_info(mut self, info: &BotInfo) -> Result<Self, BotInfoError> {
        info.to_bytes()?;
        self.info = info.clone();
        Ok(self)
    }

    /// The same, and this bot finds its neighbours by itself. Whom the host dials besides stays
    /// linked.
    #[must_use]
    pub fn with_overlay(mut self, overlay: OverlayConfig) -> Self {
        self.overlay = Some(overlay);
        self
    }

    fn with_ledger(origin: Origin, wall: UnixMillis) -> Self {
        Self {
            ledger: Some(origin.clone()),
            ..Self::new(origin.community(), [], wall)
        }
    }
}
