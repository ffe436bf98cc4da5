//! The replicated state of a community: its rules, members and open proposals.
//!
//! Only the [`governance`](super::governance) module changes it.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;

use super::block::{BlockId, Checkpoint};
use super::genesis::Genesis;
use super::rules::{Rules, Thresholds};
use super::transaction::{Change, Choice, MemberRole, ProposalId, VoterIndex};
use crate::identity::BotId;
use crate::time::UnixMillis;

/// A member's part in voting and consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum MemberStatus {
    /// The member has no vote, and cannot write, post, claim, invite or offer commands.
    Reader,
    /// The member has no vote.
    Learner,
    /// The member was granted the vote. Its bot takes it up as soon as it is online and has caught
    /// up with the ledger.
    Candidate,
    /// The member votes and takes part in consensus.
    Voter,
}

impl MemberStatus {
    /// Returns `true` if a member with this status may propose and vote.
    #[must_use]
    pub const fn is_voter(self) -> bool {
        matches!(self, Self::Voter)
    }

    /// Returns the role that a member with this status was given.
    #[must_use]
    pub const fn role(self) -> MemberRole {
        match self {
            Self::Reader => MemberRole::Reader,
            Self::Learner => MemberRole::Learner,
            Self::Candidate | Self::Voter => MemberRole::Voter,
        }
    }

    /// Returns the name of the status in lower case, such as `voter`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reader => "reader",
            Self::Learner => "learner",
            Self::Candidate => "candidate",
            Self::Voter => "voter",
        }
    }
}

/// The ledger's record of a current member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct MemberRecord {
    /// The member's display name, at most 32 bytes. It may be empty and need not be unique, so show
    /// it together with the key.
    pub name: String,
    /// The member's part in voting and consensus.
    pub status: MemberStatus,
    /// A number that changes whenever the member proposes or its status is set, and that protects
    /// transactions from replay (M-8).
    pub stamp: u64,
    /// The number of the first proposal that could be opened after the member last became a voter
    /// (M-20).
    pub voter_since: u64,
    /// For a reader, the time after which its entries in the shared data are void. Otherwise
    /// `None`.
    pub cutoff: Option<UnixMillis>,
}

/// The ledger's record of a bot that has left the community or was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct FormerMember {
    /// The bot's entries in the shared data that are dated after this time are void.
    pub cutoff: UnixMillis,
    /// The height of the block that ended the bot's membership.
    pub height: u64,
}

/// A voter's latest vote on a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct RecordedVote {
    /// The vote.
    pub choice: Choice,
    /// The vote's revision, 1 to 3. A vote with revision 3 cannot be changed.
    pub revision: u8,
}

/// The ledger's record of a change that has been put to the vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct ProposalRecord {
    /// The proposal's number and hash.
    pub id: ProposalId,
    /// The voter that made the proposal.
    pub author: BotId,
    /// The change that takes effect if the proposal passes.
    pub change: Change,
    /// The author's explanation: one line of at most 256 bytes, without control characters.
    pub reason: String,
    /// The height of the block that opened the proposal.
    pub height: u64,
    /// The committed votes. Only those of current voters count.
    pub votes: BTreeMap<BotId, RecordedVote>,
    /// `true` if the proposal was withdrawn or superseded, and can no longer pass.
    pub is_void: bool,
}

/// The votes on a proposal, counted among the current voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Tally {
    /// The number of yes votes.
    pub yes: usize,
    /// The number of no votes.
    pub no: usize,
    /// The number of voters, and the yes votes that the proposal needs.
    pub thresholds: Thresholds,
}

/// The way in which a proposal was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum ProposalOutcome {
    /// The proposal passed, and its change took effect.
    Passed,
    /// The proposal passed but had no effect, because it would have left no voter or
    /// exceeded the maximum number of voters or members.
    Inapplicable,
    /// The voting period ended without enough yes votes.
    Rejected,
    /// The author withdrew the proposal.
    Withdrawn,
    /// Another proposal about the same key passed, the rules were amended, or the member whose role
    /// or name was to change has resigned, left or been removed.
    Superseded,
    /// A recovery deleted the proposal.
    Cancelled,
}

impl ProposalOutcome {
    /// Returns the name of the outcome in lower case, such as `passed`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Inapplicable => "inapplicable",
            Self::Rejected => "rejected",
            Self::Withdrawn => "withdrawn",
            Self::Superseded => "superseded",
            Self::Cancelled => "cancelled",
        }
    }
}

/// A closed proposal with its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Decision {
    /// The proposal, with the votes that counted when it was closed.
    pub proposal: ProposalRecord,
    /// The way in which the proposal was closed.
    pub outcome: ProposalOutcome,
    /// The final count of the votes.
    pub tally: Tally,
    /// The height of the block that closed the proposal.
    pub height: u64,
    /// If the proposal was to rename a member, the name that the member had until it was closed.
    pub renamed_from: Option<String>,
    /// If the proposal was to amend the rules, those that were in force until it was closed.
    pub amended_from: Option<Rules>,
}

/// The rules, members and open proposals of a community after some block of its ledger.
///
/// All bots that have executed the same blocks have the same state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MembershipState {
    pub(super) tip: Checkpoint,
    pub(super) branch: BlockId,
    pub(super) rules: Rules,
    /// The greatest `max_entries` and `max_bytes` of all rules so far.
    pub(super) highest_quota: (u64, u64),
    pub(super) members: BTreeMap<BotId, MemberRecord>,
    pub(super) former_members: BTreeMap<BotId, FormerMember>,
    /// The open proposals by number, and the void ones whose voting period has not ended.
    pub(super) proposals: BTreeMap<u64, ProposalRecord>,
    pub(super) last_proposal_number: u64,
    pub(super) last_stamp: u64,
    /// The height of the latest block in which a member left, or was removed or demoted, or 0. It
    /// has no bearing on the validity of blocks (M-61).
    pub(super) last_sanction: u64,
    /// The voters in key order, derived from `members`.
    pub(super) voters: Arc<[BotId]>,
}

impl MembershipState {
    /// Returns the state at height 0, in which all founders are voters (M-6).
    #[doc(hidden)]
    pub fn from_genesis(genesis: &Genesis) -> Self {
        let founder = |name: &str| MemberRecord {
            name: name.into(),
            status: MemberStatus::Voter,
            stamp: 0,
            // Proposals are numbered from 1, so a founder is a voter for all of them (M-20).
            voter_since: 1,
            cutoff: None,
        };
        let draft = genesis.draft();
        let tip = genesis.checkpoint();

        Self {
            tip,
            branch: tip.id,
            rules: *draft.rules(),
            highest_quota: (draft.rules().max_entries, draft.rules().max_bytes),
            members: draft
                .founders()
                .map(|(key, name)| (key, founder(name)))
                .collect(),
            former_members: BTreeMap::new(),
            proposals: BTreeMap::new(),
            last_proposal_number: 0,
            last_stamp: 0,
            last_sanction: 0,
            voters: draft.founders().map(|(key, _)| key).collect(),
        }
    }

    /// Returns the height and id of the latest executed block.
    #[must_use]
    pub const fn tip(&self) -> Checkpoint {
        self.tip
    }

    /// Returns the id of the latest recovery block, or of the genesis if there is none.
    ///
    /// Transactions are signed for one branch, so that none survives a recovery (M-9).
    #[must_use]
    #[doc(hidden)]
    pub const fn branch(&self) -> BlockId {
        self.branch
    }

    /// Returns the community's current rules.
    #[must_use]
    pub const fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns the greatest `max_entries` and the greatest `max_bytes` that the rules have had.
    pub(crate) const fn highest_quota(&self) -> (u64, u64) {
        self.highest_quota
    }

    pub(super) fn set_rules(&mut self, rules: Rules) {
        let (entries, bytes) = self.highest_quota;
        self.highest_quota = (entries.max(rules.max_entries), bytes.max(rules.max_bytes));
        self.rules = rules;
    }

    /// Returns the current quorum and voting thresholds.
    #[must_use]
    pub fn thresholds(&self) -> Thresholds {
        self.rules.thresholds(self.voters.len())
    }

    /// Returns the member with this key, or `None` if the key is not a member's.
    #[must_use]
    pub fn member(&self, key: &BotId) -> Option<&MemberRecord> {
        self.members.get(key)
    }

    /// Returns all members in key order.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (BotId, &MemberRecord)> {
        self.members.iter().map(|(key, member)| (*key, member))
    }

    /// Returns the bots that were members and no longer are, in key order.
    pub fn former_members(&self) -> impl Iterator<Item = (BotId, FormerMember)> {
        self.former_members
            .iter()
            .map(|(key, former)| (*key, *former))
    }

    /// Returns the record of the bot with this key if it was a member and no longer is.
    #[must_use]
    pub fn former_member(&self, key: &BotId) -> Option<FormerMember> {
        self.former_members.get(key).copied()
    }

    /// Returns the time after which the entries of a reader or former member are void, or `None`
    /// for any other key.
    #[must_use]
    pub fn cutoff(&self, key: &BotId) -> Option<UnixMillis> {
        match self.member(key) {
            Some(member) => member.cutoff,
            None => Some(self.former_member(key)?.cutoff),
        }
    }

    /// Returns the role of the member with this key, or `None` if the key is not a member's.
    #[must_use]
    pub fn role(&self, key: &BotId) -> Option<MemberRole> {
        self.status(key).map(MemberStatus::role)
    }

    /// Returns `true` if the bot with this key may propose and vote.
    #[must_use]
    pub fn is_voter(&self, key: &BotId) -> bool {
        self.status(key).is_some_and(MemberStatus::is_voter)
    }

    /// Returns the members that may propose and vote. They are in key order, which determines their
    /// indices in consensus.
    #[must_use]
    pub fn voters(&self) -> &[BotId] {
        &self.voters
    }

    /// Returns the proposals that can be voted on, in order of their numbers.
    pub fn proposals(&self) -> impl Iterator<Item = &ProposalRecord> {
        self.proposals.values().filter(|proposal| !proposal.is_void)
    }

    /// Returns the proposal with this number if it can be voted on.
    #[must_use]
    pub fn proposal(&self, number: u64) -> Option<&ProposalRecord> {
        self.proposals
            .get(&number)
            .filter(|proposal| !proposal.is_void)
    }

    /// Counts the votes of the current voters on `proposal` (M-18).
    #[must_use]
    pub fn tally(&self, proposal: &ProposalRecord) -> Tally {
        let count = |choice| {
            let votes = proposal.votes.iter();
            votes
                .filter(|(key, vote)| vote.choice == choice && self.is_voter(key))
                .count()
        };
        Tally {
            yes: count(Choice::Yes),
            no: count(Choice::No),
            thresholds: self.thresholds(),
        }
    }

    /// Returns the position of `key` among the voters, or `None` if it is not a voter's.
    #[must_use]
    #[doc(hidden)]
    pub fn voter_index(&self, key: &BotId) -> Option<VoterIndex> {
        self.voters.binary_search(key).ok()?.try_into().ok()
    }

    /// Returns the proposals that occupy a slot, which includes void ones (M-12).
    #[doc(hidden)]
    pub fn proposal_slots(&self) -> impl Iterator<Item = &ProposalRecord> {
        self.proposals.values()
    }

    pub(super) fn status(&self, key: &BotId) -> Option<MemberStatus> {
        self.members.get(key).map(|member| member.status)
    }

    /// Returns the number of proposal slots that `author` occupies (M-10).
    pub(crate) fn used_slots(&self, author: &BotId) -> usize {
        self.proposal_slots()
            .filter(|proposal| proposal.author == *author)
            .count()
    }

    /// Returns the number of voters and candidates, which `MAX_VOTERS` limits (M-7).
    pub(crate) fn voter_seats(&self) -> usize {
        self.members
            .values()
            .filter(|member| member.status.role() == MemberRole::Voter)
            .count()
    }

    /// Returns the open proposals that would give `key` a role.
    pub(super) fn admissions_of(&self, key: BotId) -> impl Iterator<Item = &ProposalRecord> {
        self.proposals().filter(move |proposal| {
            matches!(proposal.change, Change::SetRole { key: subject, .. } if subject == key)
        })
    }
}
