//! Who may have a link: own nodes first, then preferred keys and members, as many as there is room for.

use alloc::collections::BTreeSet;
use core::time::Duration;

use super::expiring_map::ExpiringMap;
use super::text::{PubKey, Ws2pId};
use interbot::Instant;

/// Why a peer was refused. It is not told: the reference stays silent, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RejectReason {
    /// It is this very node, or another one of its key that is linked already.
    OwnNode,
    /// It sent the same wrong document again and again.
    Banned,
    /// Only certain keys are accepted, and it is none of them.
    NotPreferred,
    /// Its key has a link already.
    AlreadyLinked,
    /// There is no room, and nobody who counts less.
    Full,
    /// It fetched the chain lately, or too many do so now.
    SyncLimitReached,
    /// It is of another currency.
    CurrencyMismatch,
    /// It has another key than before, or than was dialled.
    KeyMismatch,
    /// It does not have the key that it says.
    BadSignature,
    /// It needs a peer that spares slow lines, and this one does not; only in version 2.
    LowBandwidthUnsupported,
}

/// How many links of one direction there may be, and who comes first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkPolicy {
    /// Most links; those with nodes of the own key do not count.
    pub max_links: usize,
    /// Keys that count more than members.
    pub preferred: BTreeSet<PubKey>,
    /// Whether nobody else is accepted.
    pub only_preferred: bool,
}

/// How much a key counts, by the reference: a sum.
const MEMBER_PRIORITY: u8 = 1;
const PREFERRED_PRIORITY: u8 = 2;
const OWN_KEY_PRIORITY: u8 = 4;
const MAX_PRIORITY: u8 = MEMBER_PRIORITY + PREFERRED_PRIORITY + OWN_KEY_PRIORITY;

/// How long somebody is banned, and how many are remembered.
const BAN_DURATION: Duration = Duration::from_secs(120);
const MAX_BANNED: usize = 1_024;
/// Most links at once for fetching the chain, how long each lives, and how long after the first a key may not come again.
const MAX_SYNC_LINKS: usize = 15;
/// Most of them of one key. Keys that come again are let in until there are so many for each of the fifteen.
pub(super) const MAX_SYNC_LINKS_PER_KEY: usize = 4;
pub(super) const SYNC_LINK_LIFETIME: Duration = Duration::from_secs(1_200);
const SYNC_RECORD_TTL: Duration = Duration::from_secs(2_400);

/// A link that counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkPeer {
    pub(super) key: PubKey,
    /// Which node of the key, if that is known.
    pub(super) node: Option<Ws2pId>,
    pub(super) is_dialled: bool,
}

/// What is remembered of keys, linked or not.
#[derive(Debug)]
pub(super) struct AccessControl {
    own_key: PubKey,
    own_node: Ws2pId,
    /// Nothing when nobody told who is a member.
    pub(super) members: Option<BTreeSet<PubKey>>,
    pub(super) banned: ExpiringMap<PubKey, ()>,
    /// Who fetched the chain.
    pub(super) sync_clients: ExpiringMap<PubKey, ()>,
}

impl AccessControl {
    pub(super) fn new(own: PubKey, node: Ws2pId) -> Self {
        let (banned, syncs) = (
            ExpiringMap::new(BAN_DURATION, MAX_BANNED),
            ExpiringMap::new(SYNC_RECORD_TTL, MAX_BANNED),
        );
        Self {
            own_key: own,
            own_node: node,
            members: None,
            banned,
            sync_clients: syncs,
        }
    }

    pub(super) fn is_member(&self, key: &PubKey) -> bool {
        self.members
            .as_ref()
            .is_some_and(|members| members.contains(key))
    }

    pub(super) fn priority(&self, policy: &LinkPolicy, key: &PubKey) -> u8 {
        u8::from(self.is_member(key)) * MEMBER_PRIORITY
            + u8::from(policy.preferred.contains(key)) * PREFERRED_PRIORITY
            + u8::from(*key == self.own_key) * OWN_KEY_PRIORITY
    }

    /// Whether a key may fetch the chain: it may come again as long as its first link would live, and then not for as long.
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

    /// Whether a key may have a link in one direction. `holders` are all that are linked in earnest.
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
        } = candidate;
        // Whoever dials does so only if the key has no link at all.
        let mut same_key = active_links
            .clone()
            .filter(|peer| peer.key == key && (is_dialled || !peer.is_dialled));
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
        if same_key.next().is_some() {
            return Err(RejectReason::AlreadyLinked);
        }
        let others =
            active_links.filter(|peer| peer.is_dialled == is_dialled && peer.key != self.own_key);
        let min_priority = others
            .clone()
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
