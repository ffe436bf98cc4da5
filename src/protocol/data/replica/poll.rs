//! Who has the newest data? One bot asks all, and each answers under its own signature.

use alloc::vec::Vec;

use crate::crypto::{Crypto, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::ids::hash_name;
use crate::protocol::data::{EntryVersion, Root};
use crate::time::UnixMillis;
use crate::wire::{FixedReader, LayoutError};

const POLL_DOMAIN: &[u8] = b"interbot poll 1\0";
const CLAIM_DOMAIN: &[u8] = b"interbot claim 1\0";

const IS_SYNCHRONISED: u8 = 1;
const HAS_ROOT: u8 = 2;
const IS_FURTHER: u8 = 4;

/// Where a bot's data stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataHead {
    /// The moment that [`root`](Self::root) is of: what is newer may still be on its way and does not count.
    pub cut: EntryVersion,
    /// The hash of all entries as they were then; nothing when the bot cannot tell any more.
    pub root: Option<Root>,
    /// How many entries there are now.
    pub entries: u64,
    /// The newest of them.
    pub newest: EntryVersion,
    /// Whether the bot believes that it has everything.
    pub is_synchronised: bool,
    /// Whether it has had newer entries for long: who asks about this moment lacks them.
    pub is_further: bool,
}

impl DataHead {
    pub(super) fn to_bytes(self) -> Vec<u8> {
        let flags = [
            (self.is_synchronised, IS_SYNCHRONISED),
            (self.root.is_some(), HAS_ROOT),
            (self.is_further, IS_FURTHER),
        ];
        let flags: u8 = flags
            .iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, flag)| flag)
            .sum();
        let mut out = alloc::vec![flags];
        out.extend(self.root.map_or([0; 32], |root| root.0));
        out.extend(
            [self.cut.0, self.entries, self.newest.0]
                .map(u64::to_be_bytes)
                .as_flattened(),
        );
        out
    }

    /// Refuses another encoding of the same.
    pub(super) fn read(r: &mut FixedReader<'_>) -> Result<Self, LayoutError> {
        let (flags, root) = (r.u8()?, *r.array()?);
        let head = Self {
            root: (flags & HAS_ROOT != 0).then_some(Root(root)),
            cut: EntryVersion(r.u64()?),
            entries: r.u64()?,
            newest: EntryVersion(r.u64()?),
            is_synchronised: flags & IS_SYNCHRONISED != 0,
            is_further: flags & IS_FURTHER != 0,
        };
        let is_plain = flags <= IS_SYNCHRONISED | HAS_ROOT | IS_FURTHER
            && (head.root.is_some() || root == [0; 32]);
        if is_plain { Ok(head) } else { Err(LayoutError) }
    }
}

hash_name! {
    /// Names a poll.
    PollId, 16
}

/// The question to everybody, signed by who asks: nobody can ask in another's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Poll {
    /// Who asks.
    pub asker: BotId,
    /// When, by its clock; each poll of a bot is later than the one before.
    pub at: UnixMillis,
    /// The moment that roots are to be of.
    pub cut: EntryVersion,
    /// So that no two polls are the same.
    pub nonce: [u8; 8],
    signature: [u8; 64],
}

impl Poll {
    pub(super) fn new(
        community: &CommunityId,
        signer: &dyn Signer,
        asker: BotId,
        at: UnixMillis,
        cut: EntryVersion,
        nonce: [u8; 8],
    ) -> Self {
        let mut poll = Self {
            asker,
            at,
            cut,
            nonce,
            signature: [0; 64],
        };
        poll.signature = signer.sign(&poll.signed(community));
        poll
    }

    pub(super) fn id(&self) -> PollId {
        let hash = sha256(&[POLL_DOMAIN, &self.to_bytes()]);
        PollId(*hash.first_chunk().expect("32 is more than 16"))
    }

    pub(super) fn is_genuine(&self, community: &CommunityId, crypto: &dyn Crypto) -> bool {
        crypto.verify(
            self.asker.as_bytes(),
            &self.signed(community),
            &self.signature,
        )
    }

    fn question(&self) -> Vec<u8> {
        let (at, cut) = (self.at.0.to_be_bytes(), self.cut.0.to_be_bytes());
        [&self.asker.as_bytes()[..], &at, &cut, &self.nonce].concat()
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&self.question()[..], &self.signature].concat()
    }

    pub(super) fn read(r: &mut FixedReader<'_>) -> Result<Self, LayoutError> {
        Ok(Self {
            asker: BotId::proved(*r.array()?),
            at: UnixMillis(r.u64()?),
            cut: EntryVersion(r.u64()?),
            nonce: *r.array()?,
            signature: *r.array()?,
        })
    }

    fn signed(&self, community: &CommunityId) -> Vec<u8> {
        [POLL_DOMAIN, community.as_bytes(), &self.question()].concat()
    }
}

/// A member's answer to a poll, signed by it: whoever carries it can neither change it nor make another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The poll that it answers.
    pub poll: PollId,
    /// Who answers.
    pub member: BotId,
    /// Where its data stand.
    pub head: DataHead,
    signature: [u8; 64],
}

impl Claim {
    pub(super) fn new(
        community: &CommunityId,
        signer: &dyn Signer,
        poll: PollId,
        member: BotId,
        head: DataHead,
    ) -> Self {
        let mut claim = Self {
            poll,
            member,
            head,
            signature: [0; 64],
        };
        claim.signature = signer.sign(&claim.signed(community));
        claim
    }

    pub(super) fn is_genuine(&self, community: &CommunityId, crypto: &dyn Crypto) -> bool {
        crypto.verify(
            self.member.as_bytes(),
            &self.signed(community),
            &self.signature,
        )
    }

    fn answer(&self) -> Vec<u8> {
        [
            &self.poll.0[..],
            self.member.as_bytes(),
            &self.head.to_bytes(),
        ]
        .concat()
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&self.answer()[..], &self.signature].concat()
    }

    pub(super) fn read(r: &mut FixedReader<'_>) -> Result<Self, LayoutError> {
        Ok(Self {
            poll: PollId(*r.array()?),
            member: BotId::proved(*r.array()?),
            head: DataHead::read(r)?,
            signature: *r.array()?,
        })
    }

    fn signed(&self, community: &CommunityId) -> Vec<u8> {
        [CLAIM_DOMAIN, community.as_bytes(), &self.answer()].concat()
    }
}
