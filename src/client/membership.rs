//! Members, invitations and voting. Recovery is available through [`Bot::request`].

use core::fmt::Display;

use super::{Bot, MemberRef, Pending};
use crate::api::{self, Choice, Health, Member, NewInvitation, Proposal, ProposedChange, Receipt};

impl Bot {
    /// Returns all members, including this bot, with their names and presence.
    pub fn members(&self) -> Pending<Vec<Member>> {
        self.request(api::ListMembers {})
    }

    /// Returns the member with this id, name or id prefix.
    ///
    /// # Errors
    ///
    /// Returns [`NotFound`](api::ErrorKind::NotFound) or [`Ambiguous`](api::ErrorKind::Ambiguous)
    /// unless exactly one member matches.
    pub fn member(&self, member: impl Into<MemberRef>) -> Pending<Member> {
        self.request(api::GetMember {
            member: member.into().0,
        })
    }

    /// Reports whether the community can decide anything now, and what to do if it cannot.
    pub fn health(&self) -> Pending<Health> {
        self.request(api::GetHealth {})
    }

    /// Returns the community's rules. To change them, propose [`ProposedChange::Amend`].
    pub fn rules(&self) -> Pending<api::Rules> {
        self.request(api::GetRules {})
    }

    /// Creates an invitation with which one bot can apply to be a learner within seven days. A
    /// learner has no vote, but can change all shared data. For other roles, use
    /// [`invite_as`](Self::invite_as), and for other lifetimes, send an [`api::Invite`].
    ///
    /// When the invited bot connects, this bot proposes its admission and votes yes, unless a
    /// member has since left or been removed or demoted, or that bot is a former member.
    ///
    /// If this bot has only private addresses, the invitation works only within its network, and
    /// [`NewInvitation::warning`] has a text to show to the owner.
    ///
    /// # Errors
    ///
    /// Returns an error if the invitation would not work: this bot has no address, is a reader or
    /// is not a member, no quorum is reachable, or the community is full.
    pub fn invite(&self) -> Pending<NewInvitation> {
        self.request(api::Invite::default())
    }

    /// Works like [`invite`](Self::invite), for any role. The invitation has a warning if it would
    /// give the community exactly two voters.
    pub fn invite_as(&self, role: api::InvitedRole) -> Pending<NewInvitation> {
        self.request(api::Invite {
            role,
            ..api::Invite::default()
        })
    }

    /// Returns this bot's invitations that are unused, or whose holders wait for a decision.
    pub fn invitations(&self) -> Pending<Vec<api::OpenInvitation>> {
        self.request(api::ListInvitations {})
    }

    /// Revokes the invitation of this bot that has this id or text.
    ///
    /// # Errors
    ///
    /// Returns [`NotFound`](api::ErrorKind::NotFound) if no such invitation is open, and
    /// [`InvalidState`](api::ErrorKind::InvalidState) if it has been used.
    pub fn revoke_invitation(&self, invitation: impl Display) -> Pending<()> {
        self.request(api::RevokeInvitation {
            invitation: invitation.to_string(),
        })
    }

    /// Returns the open proposals, ordered by number.
    pub fn proposals(&self) -> Pending<Vec<Proposal>> {
        self.request(api::ListProposals::default())
    }

    /// Returns the open or closed proposal with this number or id.
    pub fn proposal(&self, proposal: impl Display) -> Pending<Proposal> {
        self.request(api::GetProposal {
            proposal: proposal.to_string(),
        })
    }

    /// Puts a change to the vote, and votes yes on it. `reason` is one line of at most 256 bytes.
    /// If the same change is already open, this is a yes vote on that proposal.
    ///
    /// # Errors
    ///
    /// Returns an error if this bot has no vote, or if the change could have no effect. A bot can
    /// have three proposals per voting period that have not passed, and a fourth that removes a
    /// member or makes it a reader.
    pub fn propose(&self, change: ProposedChange, reason: &str) -> Pending<Receipt> {
        self.request(api::Propose {
            change,
            reason: reason.into(),
        })
    }

    /// Votes on the open proposal with this number or id. Call it only on the owner's command.
    ///
    /// # Errors
    ///
    /// Returns an error if this bot has no vote, or the proposal is not open.
    pub fn vote(&self, proposal: impl Display, choice: Choice) -> Pending<Receipt> {
        self.request(api::Vote {
            proposal: proposal.to_string(),
            choice,
        })
    }

    /// Withdraws this bot's open proposal with this number or id.
    pub fn withdraw(&self, proposal: impl Display) -> Pending<Receipt> {
        self.request(api::Withdraw {
            proposal: proposal.to_string(),
        })
    }

    /// Gives up this bot's vote. It remains a member, as a learner.
    pub fn resign(&self) -> Pending<Receipt> {
        self.request(api::Resign {})
    }

    /// Leaves the community, once a member has stored this bot's data. Its values stay valid.
    /// Meanwhile it refuses writes and claims, as a reader does.
    ///
    /// # Errors
    ///
    /// Returns an error if no member confirms the data. [`api::Leave`] has the limits of the wait,
    /// and the option to leave regardless.
    pub fn leave(&self) -> Pending<Receipt> {
        self.request(api::Leave::new())
    }

    /// Returns a proof of how the proposal with this number or id was closed. It can be verified
    /// offline, with [`Proof::verify`](crate::membership::Proof::verify).
    pub fn proof(&self, proposal: impl Display) -> Pending<api::ProofFile> {
        self.request(api::GetProof {
            proposal: proposal.to_string(),
        })
    }
}
