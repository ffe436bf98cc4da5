//! Who has the newest data? One bot asks all, and each answers under its own signature.

use alloc::vec::Vec;

use crate::crypto::{CryptoProvider, Signer, sha256};
use crate::identity::{BotId, CommunityId};
use crate::ids::hash_name;
use crate::protocol::data::{EntryVersion, Root};
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

const ROOT_QUERY_DOMAIN: &[u8] = b"interbot poll 1\0";
const ROOT_REPORT_DOMAIN: &[u8] = b"interbot claim 1\0";

const IS_SYNCHRONISED: u8 = 1;
const HAS_ROOT: u8 = 2;
const HAS_NEWER_ENTRIES: u8 = 4;

/// Where a bot's data stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootSummary {
    /// The moment that [`root`](Self::root) is of: what is newer may still be on its way and does not count.
    pub cutoff: EntryVersion,
    /// The hash of all entries as they were then; nothing when the bot cannot tell any more.
    pub root: Option<Root>,
    /// How many entries there are now.
    pub entries: u64,
    /// The newest of them.
    pub newest: EntryVersion,
    /// Whether the bot believes that it has everything.
    pub is_synchronised: bool,
    /// Whether it has had newer entries for long: who asks about this moment lacks them.
    pub has_newer_entries: bool,
}

impl RootSummary {
    pub(super) fn to_bytes(self) -> Vec<u8> {
        let flags = [
            (self.is_synchronised, IS_SYNCHRONISED),
            (self.root.is_some(), HAS_ROOT),
            (self.has_newer_entries, HAS_NEWER_ENTRIES),
        ];
        let flags: u8 = flags
            .iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, flag)| flag)
            .sum();
        let mut out = alloc::vec![flags];
        out.extend(self.root.map_or([0; 32], |root| root.0));
        out.extend(
            [self.cutoff.0, self.entries, self.newest.0]
                .map(u64::to_be_bytes)
                .as_flattened(),
        );
        out
    }

    /// Refuses another encoding of the same.
    pub(super) fn decode(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        let (flags, root) = (r.u8()?, *r.array()?);
        let summary = Self {
            root: (flags & HAS_ROOT != 0).then_some(Root(root)),
            cutoff: EntryVersion(r.u64()?),
            entries: r.u64()?,
            newest: EntryVersion(r.u64()?),
            is_synchronised: flags & IS_SYNCHRONISED != 0,
            has_newer_entries: flags & HAS_NEWER_ENTRIES != 0,
        };
        let is_canonical = flags <= IS_SYNCHRONISED | HAS_ROOT | HAS_NEWER_ENTRIES
            && (summary.root.is_some() || root == [0; 32]);
        if is_canonical {
            Ok(summary)
        } else {
            Err(DecodeError)
        }
    }
}

hash_name! {
    /// Names a poll.
    RootQueryId, 16
}

/// The question to everybody, signed by who asks: nobody can ask in another's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootQuery {
    /// Who asks.
    pub requester: BotId,
    /// When, by its clock; each poll of a bot is later than the one before.
    pub timestamp: UnixMillis,
    /// The moment that roots are to be of.
    pub cutoff: EntryVersion,
    /// So that no two polls are the same.
    pub nonce: [u8; 8],
    signature: [u8; 64],
}

impl RootQuery {
    pub(super) fn new(
        community: &CommunityId,
        signer: &dyn Signer,
        requester: BotId,
        timestamp: UnixMillis,
        cutoff: EntryVersion,
        nonce: [u8; 8],
    ) -> Self {
        let mut query = Self {
            requester,
            timestamp,
            cutoff,
            nonce,
            signature: [0; 64],
        };
        query.signature = signer.sign(&query.signed_bytes(community));
        query
    }

    pub(super) fn id(&self) -> RootQueryId {
        let hash = sha256(&[ROOT_QUERY_DOMAIN, &self.to_bytes()]);
        RootQueryId(*hash.first_chunk().expect("32 is more than 16"))
    }

    pub(super) fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        crypto.verify(
            self.requester.as_bytes(),
            &self.signed_bytes(community),
            &self.signature,
        )
    }

    fn body(&self) -> Vec<u8> {
        let (timestamp, cutoff) = (self.timestamp.0.to_be_bytes(), self.cutoff.0.to_be_bytes());
        [
            &self.requester.as_bytes()[..],
            &timestamp,
            &cutoff,
            &self.nonce,
        ]
        .concat()
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&self.body()[..], &self.signature].concat()
    }

    pub(super) fn decode(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            requester: BotId::from_bytes_unchecked(*r.array()?),
            timestamp: UnixMillis(r.u64()?),
            cutoff: EntryVersion(r.u64()?),
            nonce: *r.array()?,
            signature: *r.array()?,
        })
    }

    fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        [ROOT_QUERY_DOMAIN, community.as_bytes(), &self.body()].concat()
    }
}

/// A member's answer to a poll, signed by it: whoever carries it can neither change it nor make another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootReport {
    /// The poll that it answers.
    pub query: RootQueryId,
    /// Who answers.
    pub member: BotId,
    /// Where its data stand.
    pub summary: RootSummary,
    signature: [u8; 64],
}

impl RootReport {
    pub(super) fn new(
        community: &CommunityId,
        signer: &dyn Signer,
        query: RootQueryId,
        member: BotId,
        summary: RootSummary,
    ) -> Self {
        let mut report = Self {
            query,
            member,
            summary,
            signature: [0; 64],
        };
        report.signature = signer.sign(&report.signed_bytes(community));
        report
    }

    pub(super) fn verify(&self, community: &CommunityId, crypto: &dyn CryptoProvider) -> bool {
        crypto.verify(
            self.member.as_bytes(),
            &self.signed_bytes(community),
            &self.signature,
        )
    }

    fn body(&self) -> Vec<u8> {
        [
            &self.query.0[..],
            self.member.as_bytes(),
            &self.summary.to_bytes(),
        ]
        .concat()
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&self.body()[..], &self.signature].concat()
    }

    pub(super) fn decode(r: &mut FixedReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            query: RootQueryId(*r.array()?),
            member: BotId::from_bytes_unchecked(*r.array()?),
            summary: RootSummary::decode(r)?,
            signature: *r.array()?,
        })
    }

    fn signed_bytes(&self, community: &CommunityId) -> Vec<u8> {
        [ROOT_REPORT_DOMAIN, community.as_bytes(), &self.body()].concat()
    }
}
