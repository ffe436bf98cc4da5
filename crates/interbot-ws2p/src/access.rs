//! Access control: connection limits, peer priorities, bans, and limits on links that download the
//! blockchain (WS-7 to WS-9).

use alloc::collections::BTreeSet;
use core::time::Duration;

use interbot::Instant;

use crate::expiring_map::ExpiringMap;
use crate::text::{PubKey, Ws2pId};

/// The reason why this node rejected a peer.
///
/// As in Duniter, the reason is not sent to a version 1 peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RejectReason {
    /// The connection would be a loop or a duplicate: the peer is this node itself, or it reflects
    /// one of this node's challenges, or it uses this node's public key and a link to its node id
    /// (WS2PID) already exists.
    OwnNode,
    /// The peer's key is banned for repeatedly sending the same invalid document.
    Banned,
    /// The peer's public key is not on the list of preferred peers, and
    /// [`LinkPolicy::only_preferred`] forbids all others.
    NotPreferred,
    /// This node already has a link to a peer with the same public key.
    AlreadyLinked,
    /// The link limit is reached, and no linked peer has a lower priority.
    Full,
    /// The peer opened a sync link (for downloading the blockchain) too recently, or too many such
    /// links are open.
    SyncLimitReached,
    /// The peer belongs to the network of another Duniter currency.
    CurrencyMismatch,
    /// The peer presented a key other than the one that was dialled or that it presented earlier.
    KeyMismatch,
    /// The signature of the peer's CONNECT is invalid.
    BadSignature,
    /// The peer advertises the low-bandwidth feature, which this node does not support (WS2P
    /// version 2 only).
    LowBandwidthUnsupported,
}

/// The connection limit and the peer priorities for either inbound or outbound links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkPolicy {
    /// Maximum number of links in one direction. Links that only download the blockchain do not
    /// count, nor do links to other nodes that use this node's key pair.
    ///
    /// The links of [`Ws2p::dial`](crate::Ws2p::dial) count, but may exceed the limit.
    pub max_links: usize,
    /// The public keys of preferred peers. When the connection limit is reached, they have priority
    /// over other peers, including members of the currency's web of trust.
    pub preferred: BTreeSet<PubKey>,
    /// Whether to reject all keys that are not in [`preferred`](Self::preferred).
    pub only_preferred: bool,
}

// WS-8: a key's priority is the sum of these weights.
const MEMBER_PRIORITY: u8 = 1;
const PREFERRED_PRIORITY: u8 = 2;
const OWN_KEY_PRIORITY: u8 = 4;
const MAX_PRIORITY: u8 = MEMBER_PRIORITY + PREFERRED_PRIORITY + OWN_KEY_PRIORITY;

/// How long a peer's public key stays banned after the peer repeatedly sent an invalid document.
const BAN_DURATION: Duration = Duration::from_secs(120);
/// Maximum number of public keys in the ban list, and in the list of peers that recently downloaded
/// the blockchain.
const MAX_BANNED: usize = 1_024;
/// Maximum number of inbound links on which peers download the blockchain. Only peers that
/// reconnect to resume a download may exceed it.
const MAX_SYNC_LINKS: usize = 15;
/// Maximum number of blockchain download links per peer public key. Multiplied by `MAX_SYNC_LINKS`,
/// it also gives the total number of such links at which even reconnecting peers are rejected.
pub(super) const MAX_SYNC_LINKS_PER_KEY: usize = 4;
/// How long a blockchain download (sync) link may stay open, and how long its peer may reconnect.
pub(super) const SYNC_LINK_LIFETIME: Duration = Duration::from_secs(1_200);
/// How long a peer must wait, from the start of one blockchain download from this node, before it
/// may start another.
const SYNC_RECORD_TTL: Duration = Duration::from_secs(2_400);

/// The identity of a connected peer whose link counts towards the connection limits.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkPeer {
    pub(super) key: PubKey,
    /// The peer's node id (WS2PID), which distinguishes nodes that share a key, if known.
    pub(super) node: Option<Ws2pId>,
    pub(super) is_dialled: bool,
    /// Whether the link was dialled to an address that the host supplied (WS-12).
    pub(super) is_persistent: bool,
}

/// Access control state that outlives links, by public key: the currency's members, bans, and peers
/// that recently downloaded the blockchain.
#[derive(Debug)]
pub(super) struct AccessControl {
    own_key: PubKey,
    own_node: Ws2pId,
    /// The public keys of the members of the currency's web of trust, or `None` if the host has not
    /// supplied them.
    pub(super) members: Option<BTreeSet<PubKey>>,
    pub(super) banned: ExpiringMap<PubKey, ()>,
    /// Public keys of peers that recently opened a link to download the blockchain.
    pub(super) sync_clients: ExpiringMap<PubKey, ()>,
}

impl AccessControl {
    pub(super) fn new(own_key: PubKey, own_node: Ws2pId) -> Self {
        Self {
            own_key,
            own_node,
            members: None,
            banned: ExpiringMap::new(BAN_DURATION, MAX_BANNED),
            sync_clients: ExpiringMap::new(SYNC_RECORD_TTL, MAX_BANNED),
        }
    }

    /// Returns whether `key` belongs to a member of the currency's web of trust. Returns `false` if
    /// the host has supplied no member list.
    pub(super) fn is_member(&self, key: &PubKey) -> bool {
        self.members
            .as_ref()
            .is_some_and(|members| members.contains(key))
    }

    /// Returns whether `peer` has both the key and the WS2PID of this node.
    pub(super) fn is_own_node(&self, peer: LinkPeer) -> bool {
        peer.key == self.own_key && peer.node == Some(self.own_node)
    }

    /// Returns the priority of the peer with the public key `key` when peers compete for the
    /// limited connection slots. Higher values win (WS-8).
    pub(super) fn priority(&self, policy: &LinkPolicy, key: &PubKey) -> u8 {
        u8::from(self.is_member(key)) * MEMBER_PRIORITY
            + u8::from(policy.preferred.contains(key)) * PREFERRED_PRIORITY
            + u8::from(*key == self.own_key) * OWN_KEY_PRIORITY
    }

    /// Checks whether the peer `key` may open a blockchain download (sync) link, given the number
    /// of open ones (WS-9).
    pub(super) fn check_sync(
        &mut self,
        now: Instant,
        key: &PubKey,
        open_links: usize,
    ) -> Result<(), RejectReason> {
        match self.sync_clients.inserted_at(now, key) {
            Some(since)
                if now.since(since) < SYNC_LINK_LIFETIME
                    && open_links < MAX_SYNC_LINKS * MAX_SYNC_LINKS_PER_KEY =>
            {
                Ok(())
            }
            None if open_links < MAX_SYNC_LINKS => Ok(()),
            _ => Err(RejectReason::SyncLimitReached),
        }
    }

    /// Checks whether the peer `candidate` may connect, given the currently connected peers. Links
    /// that only download the blockchain are not counted (WS-7).
    pub(super) fn check(
        &mut self,
        now: Instant,
        policy: &LinkPolicy,
        candidate: LinkPeer,
        active_links: impl Iterator<Item = LinkPeer> + Clone,
    ) -> Result<(), RejectReason> {
        let LinkPeer {
            key,
            node,
            is_dialled,
            is_persistent,
        } = candidate;

        // An outbound link conflicts with any link to the key, an inbound link only with another
        // inbound one.
        let mut same_key = active_links
            .clone()
            .filter(|peer| peer.key == key && (is_dialled || !peer.is_dialled));

        // Several nodes may share this node's key. They differ by WS2PID, and no limit applies to
        // them.
        if key == self.own_key {
            let is_free = node.is_none_or(|node| {
                node != self.own_node && same_key.all(|peer| peer.node != Some(node))
            });
            return if is_free {
                Ok(())
            } else {
                Err(RejectReason::OwnNode)
            };
        }

        if self.banned.inserted_at(now, &key).is_some() {
            return Err(RejectReason::Banned);
        }
        if policy.only_preferred && !policy.preferred.contains(&key) {
            return Err(RejectReason::NotPreferred);
        }

        // WS-12: only another persistent link can stand in for a persistent one, which needs no
        // free slot either.
        if same_key.any(|peer| peer.is_persistent || !is_persistent) {
            return Err(RejectReason::AlreadyLinked);
        }
        if is_persistent {
            return Ok(());
        }

        // At the limit, the candidate needs a higher priority than the peer that it will evict.
        let others =
            active_links.filter(|peer| peer.is_dialled == is_dialled && peer.key != self.own_key);
        let min_priority = others
            .clone()
            .filter(|peer| !peer.is_persistent)
            .map(|peer| self.priority(policy, &peer.key))
            .min()
            .unwrap_or(MAX_PRIORITY);
        let has_capacity = others.count() < policy.max_links
            || (policy.max_links > 0 && self.priority(policy, &key) > min_priority);
        if has_capacity {
            Ok(())
        } else {
            Err(RejectReason::Full)
        }
    }
}
