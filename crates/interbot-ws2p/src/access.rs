//! Who may have a link: own nodes first, then preferred keys and members, as many as there is room for.

use alloc::collections::BTreeSet;
use core::time::Duration;

use super::remembered::Remembered;
use super::text::{PubKey, Ws2pId};
use interbot::Instant;

/// Why a peer was refused. It is not told: the reference stays silent, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rejection {
    /// It is this very node, or another one of its key that is linked already.
    OwnNode,
    /// It sent the same wrong document again and again.
    Banned,
    /// Only certain keys are accepted, and it is none of them.
    NotListed,
    /// Its key has a link already.
    AlreadyLinked,
    /// There is no room, and nobody who counts less.
    Full,
    /// It fetched the chain lately, or too many do so now.
    SyncTooOften,
    /// It is of another currency.
    OtherCurrency,
    /// It has another key than before, or than was dialled.
    OtherKey,
    /// It does not have the key that it says.
    BadSignature,
    /// It needs a peer that spares slow lines, and this one does not; only in version 2.
    SlowLine,
}

/// How many links of one direction there may be, and who comes first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Level {
    /// Most links; those with nodes of the own key do not count.
    pub most: usize,
    /// Keys that count more than members.
    pub preferred: BTreeSet<PubKey>,
    /// Whether nobody else is accepted.
    pub only_preferred: bool,
}

/// How much a key counts, by the reference: a sum.
const MEMBER: u8 = 1;
const PREFERRED: u8 = 2;
const OWN_KEY: u8 = 4;
const HIGHEST: u8 = MEMBER + PREFERRED + OWN_KEY;

/// How long somebody is banned, and how many are remembered.
const BAN: Duration = Duration::from_secs(120);
const MAX_BANNED: usize = 1_024;
/// Most links at once for fetching the chain, how long each lives, and how long after the first a key may not come again.
const MAX_SYNCS: usize = 15;
/// Most of them of one key. Keys that come again are let in until there are so many for each of the fifteen.
pub(super) const MAX_SYNCS_OF_ONE: usize = 4;
pub(super) const SYNC_LIFE: Duration = Duration::from_secs(1_200);
const SYNC_BAN: Duration = Duration::from_secs(2_400);

/// A link that counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holder {
    pub(super) key: PubKey,
    /// Which node of the key, if that is known.
    pub(super) node: Option<Ws2pId>,
    pub(super) is_dialled: bool,
}

/// What is remembered of keys, linked or not.
#[derive(Debug)]
pub(super) struct Access {
    own: PubKey,
    node: Ws2pId,
    /// Nothing when nobody told who is a member.
    pub(super) members: Option<BTreeSet<PubKey>>,
    pub(super) banned: Remembered<PubKey, ()>,
    /// Who fetched the chain.
    pub(super) syncs: Remembered<PubKey, ()>,
}

impl Access {
    pub(super) fn new(own: PubKey, node: Ws2pId) -> Self {
        let (banned, syncs) = (
            Remembered::new(BAN, MAX_BANNED),
            Remembered::new(SYNC_BAN, MAX_BANNED),
        );
        Self {
            own,
            node,
            members: None,
            banned,
            syncs,
        }
    }

    pub(super) fn is_member(&self, key: &PubKey) -> bool {
        self.members
            .as_ref()
            .is_some_and(|members| members.contains(key))
    }

    pub(super) fn weight(&self, level: &Level, key: &PubKey) -> u8 {
        u8::from(self.is_member(key)) * MEMBER
            + u8::from(level.preferred.contains(key)) * PREFERRED
            + u8::from(*key == self.own) * OWN_KEY
    }

    /// Whether a key may fetch the chain: it may come again as long as its first link would live, and then not for as long.
    pub(super) fn admits_sync(
        &mut self,
        now: Instant,
        key: &PubKey,
        open: usize,
    ) -> Result<(), Rejection> {
        match self.syncs.since(now, key) {
            Some(since) if now.since(since) < SYNC_LIFE && open < MAX_SYNCS * MAX_SYNCS_OF_ONE => {
                Ok(())
            }
            None if open < MAX_SYNCS => Ok(()),
            _ => Err(Rejection::SyncTooOften),
        }
    }

    /// Whether a key may have a link in one direction. `holders` are all that are linked in earnest.
    pub(super) fn admits(
        &mut self,
        now: Instant,
        level: &Level,
        wanted: Holder,
        holders: impl Iterator<Item = Holder> + Clone,
    ) -> Result<(), Rejection> {
        let Holder {
            key,
            node,
            is_dialled,
        } = wanted;
        // Whoever dials does so only if the key has no link at all.
        let mut same = holders
            .clone()
            .filter(|held| held.key == key && (is_dialled || !held.is_dialled));
        if key == self.own {
            let is_free = node
                .is_none_or(|node| node != self.node && same.all(|held| held.node != Some(node)));
            return if is_free {
                Ok(())
            } else {
                Err(Rejection::OwnNode)
            };
        }
        if self.banned.since(now, &key).is_some() {
            return Err(Rejection::Banned);
        }
        if level.only_preferred && !level.preferred.contains(&key) {
            return Err(Rejection::NotListed);
        }
        if same.next().is_some() {
            return Err(Rejection::AlreadyLinked);
        }
        let others = holders.filter(|held| held.is_dialled == is_dialled && held.key != self.own);
        let least = others
            .clone()
            .map(|held| self.weight(level, &held.key))
            .min()
            .unwrap_or(HIGHEST);
        let has_room =
            others.count() < level.most || (level.most > 0 && self.weight(level, &key) > least);
        if has_room {
            Ok(())
        } else {
            Err(Rejection::Full)
        }
    }
}
