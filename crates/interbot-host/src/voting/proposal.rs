//! A snapshot of an open proposal, for display.

use std::fmt;
use std::time::Duration;

use interbot::Node;
use interbot::membership::{Choice, Proposal, ProposalId, Tally};

use super::rules::describe_thresholds;
use super::text::{describe_change, describe_tally, label};

/// An open proposal with everything that an owner needs in order to vote on it.
///
/// The `Display` text is one line for a chat:
///
/// ```text
/// Proposal 7: admit bot1rqzac4sy54knc5me ("bob") as a voter. Proposed by bot175pfkcqq…: "karma bot". …
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenProposal {
    /// The proposal as recorded in the ledger.
    pub proposal: Proposal,
    /// The change as a phrase, such as `admit bot1… as a voter`.
    pub subject: String,
    /// The votes so far, and the number that the proposal needs.
    pub tally: Tally,
    /// The rest of the voting period, which runs only while a quorum is online.
    pub time_left: Duration,
    /// This bot's committed vote, if it has one.
    pub own_vote: Option<Choice>,
    /// `true` if this bot is a voter.
    pub can_vote: bool,
    /// `true` if the owner should be asked to vote.
    needs_vote: bool,
    author: String,
}

impl OpenProposal {
    /// Returns all open proposals of `node`, in order of their numbers.
    #[must_use]
    pub fn all(node: &Node) -> Vec<Self> {
        node.ledger()
            .into_iter()
            .flat_map(|ledger| ledger.state().proposals())
            .filter_map(|proposal| Self::find(node, proposal.id))
            .collect()
    }

    /// Returns the proposal with this id, or `None` if it is not open.
    #[must_use]
    pub fn find(node: &Node, id: ProposalId) -> Option<Self> {
        let state = node.ledger()?.state();
        let proposal = state
            .proposal(id.number)
            .filter(|proposal| proposal.id == id)?;
        let own_vote = proposal.votes.get(&node.id()).map(|vote| vote.choice);
        let can_vote = state.is_voter(&node.id());
        // The yes vote that follows an owner's own proposal is committed one block later (M-49).
        let is_vote_pending = proposal.author == node.id()
            && node
                .health()
                .is_some_and(|health| health.pending_submissions > 0);
        Some(Self {
            proposal: proposal.clone(),
            subject: describe_change(state, &proposal.change),
            tally: state.tally(proposal),
            time_left: node
                .voting_time_left(id.number)
                .unwrap_or(state.rules().voting_period),
            own_vote,
            can_vote,
            needs_vote: can_vote && own_vote.is_none() && !is_vote_pending,
            author: label(state, &proposal.author),
        })
    }

    /// Returns the proposal's number and hash, for [`Community::vote`](crate::Community::vote).
    #[must_use]
    pub const fn id(&self) -> ProposalId {
        self.proposal.id
    }

    /// Returns the `Display` text, followed by the commands to vote if the owner has yet to do so.
    #[must_use]
    pub fn prompt(&self) -> String {
        let number = self.id().number;
        if self.needs_vote {
            format!("{self} Type `vote {number} yes` or `vote {number} no`.")
        } else {
            self.to_string()
        }
    }
}

impl fmt::Display for OpenProposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Proposal {}: {}. Proposed by {}",
            self.id().number,
            self.subject,
            self.author
        )?;
        if !self.proposal.reason.is_empty() {
            write!(f, ": {:?}", self.proposal.reason)?;
        }
        let needed = describe_thresholds(self.tally.thresholds, self.time_left);
        write!(f, ". So far {}. {needed}", describe_tally(self.tally))?;
        f.write_str(match self.own_vote {
            _ if !self.can_vote => " This bot has no vote.",
            Some(Choice::Yes) => " This bot voted yes.",
            Some(Choice::No) => " This bot voted no.",
            None => "",
        })
    }
}
