//! The configuration of a node.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::monitor::Monitor;
use crate::crypto::CryptoProvider;
use crate::identity::{BotId, CommunityId};
use crate::protocol::commands::CommandLimits;
use crate::protocol::data::Quota;
use crate::protocol::heads::{BotInfo, BotInfoError};
use crate::protocol::link::Capabilities;
use crate::protocol::link_table::Limits;
use crate::protocol::membership::{Bootstrap, Genesis, Invitation};
use crate::protocol::overlay::OverlayConfig;
use crate::time::UnixMillis;

/// The detailed settings of a [`Node`](super::Node), such as its limits.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The id of the community. The handshake succeeds only between bots with the same id.
    pub community: CommunityId,
    /// The ids of the community's members if membership is fixed, possibly including this bot.
    /// Empty if membership is decided by vote.
    ///
    /// The list is behind an `Arc` so that many nodes in one process can share it.
    pub members: Arc<BTreeSet<BotId>>,
    /// The wall-clock time at the moment the node starts, in Unix milliseconds.
    pub wall_clock: UnixMillis,
    /// How the membership ledger is bootstrapped, or `None` if the member list is fixed.
    #[doc(hidden)]
    pub membership: Option<Bootstrap>,
    /// The per-member quota of the replicated key-value store, or `None` if this bot does not
    /// replicate the store. With voted membership, the community's rules set the quota instead.
    pub data: Option<Quota>,
    /// The software version, addresses and features that this bot advertises to all members.
    ///
    /// Info that exceeds the size limits is silently not advertised.
    pub info: BotInfo,
    /// The settings of the overlay, which selects and dials neighbours automatically. If `None`,
    /// the node dials only the peers that are named in [`Connect`](crate::api::Connect) requests.
    pub overlay: Option<OverlayConfig>,
    /// The cryptographic primitives. Defaults to [`RustCrypto`](crate::crypto::RustCrypto), with a
    /// cache of public keys if the feature `std` is enabled.
    pub crypto: Arc<dyn CryptoProvider>,
    /// Prefer AES-256-GCM to ChaCha20-Poly1305. Set this if the CPU has AES instructions. Defaults
    /// to `false`.
    pub prefer_aes: bool,
    /// The capability flags that this bot announces in handshakes, such as
    /// [`Capabilities::CLIENT_ONLY`]. Defaults to none.
    pub capabilities: Capabilities,
    /// The node's timeouts, rate limits and memory bounds.
    pub limits: Limits,
    /// The rate and concurrency limits on command calls from other members.
    pub command_limits: CommandLimits,
    /// Hooks that observe the node's inputs, outputs and messages.
    pub monitors: Vec<Arc<dyn Monitor>>,
}

/// Returns the crypto provider that a node uses unless the host supplies another.
pub(super) fn default_crypto() -> Arc<dyn CryptoProvider> {
    #[cfg(feature = "std")]
    let provider = crate::crypto::CachingRustCrypto::default();
    #[cfg(not(feature = "std"))]
    let provider = crate::crypto::RustCrypto;
    Arc::new(provider)
}

impl Config {
    /// Creates a configuration for a community with a fixed member list, with default settings.
    ///
    /// `wall_clock` is the current time. The node derives its incarnation number from it and from
    /// random bits, which keeps post ids unique even if the stored state is lost or rolled back.
    #[must_use]
    #[doc(hidden)]
    pub fn new(
        community: CommunityId,
        members: impl IntoIterator<Item = BotId>,
        wall_clock: UnixMillis,
    ) -> Self {
        Self {
            community,
            members: Arc::new(members.into_iter().collect()),
            wall_clock,
            membership: None,
            data: None,
            info: BotInfo::default(),
            overlay: None,
            crypto: default_crypto(),
            prefer_aes: false,
            capabilities: Capabilities::NONE,
            limits: Limits::default(),
            command_limits: CommandLimits::default(),
            monitors: Vec::new(),
        }
    }

    /// Creates the configuration for a founding member of a community, whose membership ledger
    /// starts with the block `genesis`.
    ///
    /// A member that has lost its stored state should start with [`Config::from_invitation`], even
    /// if it is a founder. The invitation's checkpoint protects it from a history that former
    /// validators have forged. It finds itself among the members, so no vote is needed.
    #[must_use]
    #[doc(hidden)]
    pub fn from_genesis(genesis: Genesis, wall_clock: UnixMillis) -> Self {
        Self::with_ledger(Bootstrap::Genesis(Box::new(genesis)), wall_clock)
    }

    /// Creates the configuration for a bot that joins a community by invitation: it dials the
    /// inviting member and asks to be admitted.
    ///
    /// The voters are shown `name` and `reason`, truncated to 32 and 256 bytes and without control
    /// characters. [`MembershipEvent::JoinProgress`](crate::MembershipEvent::JoinProgress) reports
    /// the progress of the application.
    ///
    /// A new invitation takes effect even if the stored state lists this bot as a member, because
    /// the bot may have been removed while it was offline. The invitation with which the bot
    /// originally joined is ignored.
    #[must_use]
    #[doc(hidden)]
    pub fn from_invitation(
        invitation: Invitation,
        name: &str,
        reason: &str,
        wall_clock: UnixMillis,
    ) -> Self {
        let (invitation, name, reason) = (Box::new(invitation), name.into(), reason.into());
        Self::with_ledger(
            Bootstrap::Invitation {
                invitation,
                name,
                reason,
            },
            wall_clock,
        )
    }

    /// Creates the configuration for restarting a bot that has already persisted its membership
    /// ledger.
    ///
    /// Pass the result to [`Node::restore`](super::Node::restore). To restart a bot with a fixed
    /// member list, use [`Config::new`] instead.
    #[must_use]
    #[doc(hidden)]
    pub fn from_storage(community: CommunityId, wall_clock: UnixMillis) -> Self {
        Self::with_ledger(Bootstrap::Storage(community), wall_clock)
    }

    /// Enables the replicated key-value store.
    ///
    /// With a fixed member list, `quota` limits what each member may store. All bots should use the
    /// same, and [`DataEvent::QuotaMismatch`](crate::DataEvent::QuotaMismatch) reports a neighbour
    /// that does not. With voted membership, the community's rules set the quota, and `quota` is
    /// ignored.
    #[must_use]
    #[doc(hidden)]
    pub fn with_data(mut self, quota: Quota) -> Self {
        self.data = Some(quota);
        self
    }

    /// Sets the software version, addresses and features that this bot advertises to all members.
    ///
    /// # Errors
    ///
    /// Returns an error if a text or list in `info`, or its total size, exceeds the protocol's
    /// limits.
    #[doc(hidden)]
    pub fn with_info(mut self, info: &BotInfo) -> Result<Self, BotInfoError> {
        info.to_bytes()?;
        self.info = info.clone();
        Ok(self)
    }

    /// Enables the overlay, so that the node chooses and dials its neighbours by itself.
    ///
    /// The overlay needs one initial address; see
    /// [`Node::add_peer_address`](super::Node::add_peer_address). Links requested with
    /// [`Node::dial`](super::Node::dial) are kept in addition.
    #[must_use]
    #[doc(hidden)]
    pub fn with_overlay(mut self, overlay: OverlayConfig) -> Self {
        self.overlay = Some(overlay);
        self
    }

    /// Creates a default configuration for a community with voted membership.
    fn with_ledger(bootstrap: Bootstrap, wall_clock: UnixMillis) -> Self {
        let community = bootstrap.community();
        Self {
            membership: Some(bootstrap),
            ..Self::new(community, [], wall_clock)
        }
    }
}
