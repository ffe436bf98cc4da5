//! Invitations, proposals, votes and departures.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::text::hex;
use super::{Awaited, Reply, invalid_argument};
use crate::api::{
    self, Choice, Error, ErrorKind, InvitedRole, MemberRole, NamedBot, ProposalId, ProposedChange,
    RequestId, Response,
};
use crate::node::Node;
use crate::protocol::membership::{
    Change, Departure, InvalidTransaction, InvitationOptions, InviteError, JoinRequest,
    SubmissionId,
};
use crate::time::Instant;
use crate::util::address::is_private_address;
use crate::util::address_list::AddressList;

/// How long a receipt waits for its submission to be committed. It covers a failed leader.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The response to a submission that has not been committed yet.
pub(super) struct PendingReceipt {
    submission: SubmissionId,
    receipt: api::Receipt,
    /// The variant of [`Response`] for the request's method.
    response: fn(api::Receipt) -> Response,
}

/// Parses the number of a proposal, or its full id.
fn parse_proposal(text: &str) -> Result<(u64, Option<ProposalId>), Error> {
    if text.contains(':') {
        let id: ProposalId = text.parse().map_err(invalid_argument)?;
        return Ok((id.number, Some(id)));
    }
    let number = text.strip_prefix('#').unwrap_or(text).parse();
    let number =
        number.map_err(|_| invalid_argument(format!("{text:?} is not a proposal number")))?;
    Ok((number, None))
}

impl Node {
    /// Returns `true` if a quorum of validators is reachable.
    pub(super) fn can_decide(&self) -> bool {
        self.health().is_some_and(|health| health.can_decide())
    }

    pub(super) fn describe_health(&self) -> Result<api::Health, Error> {
        let checkpoint = self.voted_ledger()?.tip();
        let health = self.health().ok_or(InvalidTransaction::NotAMember)?;
        let mut summary = String::new();
        // Writing to a string cannot fail.
        let _ = health.describe(&mut summary, &|bot| self.named(*bot).to_string());
        Ok(api::Health {
            can_decide: health.can_decide(),
            thresholds: health.thresholds,
            reachable: self.all_named(&health.reachable),
            unreachable: self.all_named(&health.unreachable),
            suspended: self.all_named(&health.suspended),
            diverged: self.all_named(&health.diverged),
            pending_submissions: health.pending_submissions as u64,
            checkpoint,
            summary,
        })
    }

    pub(super) fn on_invite(&mut self, now: Instant, params: &api::Invite) -> Result<Reply, Error> {
        self.voted_ledger()?;
        self.require_membership()?;
        let list: AddressList = self.info.endpoints.iter().collect();
        let first = list.iter().next().ok_or(InviteError::ClientOnly)?;
        let mut options = InvitationOptions::new(first);
        options.addresses = list.iter().map(Into::into).collect();
        options.role = match params.role {
            InvitedRole::Voter => Some(MemberRole::Voter),
            InvitedRole::Learner => Some(MemberRole::Learner),
            InvitedRole::Rejoin => None,
        };
        if let Some(lifetime) = params.lifetime_ms {
            options.lifetime = Duration::from_millis(lifetime);
        }
        let invitation = self.create_invitation(now, &options)?;
        let warning = list.iter().all(is_private_address).then(|| {
            format!(
                "{} is not reachable from the internet; for that, advertise a public address, or \
                 let a member that has one run a relay",
                options.addresses.join(", ")
            )
        });
        Ok(Reply::Durable(Response::Invite(api::NewInvitation {
            invitation: invitation.to_string(),
            addresses: options.addresses,
            warning,
            expires_at: invitation.expires_at(),
        })))
    }

    pub(super) fn describe_join_request(&self, request: &JoinRequest) -> api::JoinRequest {
        api::JoinRequest {
            applicant: NamedBot {
                id: request.applicant,
                name: request.name.clone(),
            },
            sponsor: self.named(request.sponsor),
            role: request.role,
            reason: request.reason.clone(),
            expires_at: request.expires_at,
        }
    }

    pub(super) fn on_list_join_requests(&self) -> Result<Reply, Error> {
        self.voted_ledger()?;
        let requests = self
            .join_requests()
            .map(|request| self.describe_join_request(request));
        Ok(Reply::Now(Response::ListJoinRequests(requests.collect())))
    }

    pub(super) fn on_list_proposals(&self, params: &api::ListProposals) -> Result<Reply, Error> {
        let ledger = self.voted_ledger()?;
        let open = ledger.state().proposals().map(|proposal| (proposal, None));
        let closed = ledger
            .decisions()
            .filter(|_| params.include_closed)
            .map(|decision| (&decision.proposal, Some(decision)));
        let mut proposals: Vec<_> = open
            .chain(closed)
            .map(|(proposal, decision)| self.describe_proposal(ledger, proposal, decision))
            .collect();
        proposals.sort_unstable_by_key(|proposal| proposal.number);
        Ok(Reply::Now(Response::ListProposals(proposals)))
    }

    /// Returns the open or closed proposal with the number or id `text`.
    pub(super) fn lookup_proposal(&self, text: &str) -> Result<api::Proposal, Error> {
        let (number, id) = parse_proposal(text)?;
        let ledger = self.voted_ledger()?;
        let decision = ledger.decision(number);
        let proposal = decision
            .map(|decision| &decision.proposal)
            .or(ledger.state().proposal(number))
            .filter(|proposal| id.is_none_or(|id| id == proposal.id))
            .ok_or_else(|| {
                Error::new(ErrorKind::NotFound, format!("there is no proposal {text}"))
            })?;
        Ok(self.describe_proposal(ledger, proposal, decision))
    }

    /// Returns the open proposal that the owner means by `text` (M-50).
    fn open_proposal(&self, text: &str) -> Result<api::Proposal, Error> {
        let proposal = self.lookup_proposal(text)?;
        if let Some(outcome) = proposal.outcome {
            let message = format!("proposal {} is closed: {}", proposal.number, outcome.name());
            return Err(Error::new(ErrorKind::InvalidState, message));
        }
        if let (number, None) = parse_proposal(text)? {
            self.find_proposal(number)?;
        }
        Ok(proposal)
    }

    pub(super) fn on_get_proof(&self, params: &api::GetProof) -> Result<Reply, Error> {
        let number = self.lookup_proposal(&params.proposal)?.number;
        let ledger = self.voted_ledger()?;
        let file = ledger.proof(number).ok_or_else(|| {
            Error::new(
                ErrorKind::InvalidState,
                format!("proposal {number} is still open"),
            )
        })?;
        Ok(Reply::Now(Response::GetProof(api::ProofFile {
            hex: hex(&file),
            community: hex(self.community.as_bytes()),
            checkpoint: ledger.tip(),
        })))
    }

    pub(super) fn on_propose(
        &mut self,
        now: Instant,
        id: RequestId,
        params: api::Propose,
    ) -> Result<Reply, Error> {
        let ledger = self.voted_ledger()?;
        let state = ledger.state();
        let mut reason = params.reason;
        let change = match params.change {
            ProposedChange::Admit { bot, .. } if state.member(&bot).is_some() => {
                let message = format!("{} is already a member", self.named(bot));
                return Err(Error::new(ErrorKind::InvalidState, message));
            }
            ProposedChange::Admit {
                bot,
                role,
                mut name,
            } => {
                if let Some(request) = self
                    .join_requests()
                    .find(|request| request.applicant == bot)
                {
                    for (text, default) in
                        [(&mut name, &request.name), (&mut reason, &request.reason)]
                    {
                        if text.is_empty() {
                            text.clone_from(default);
                        }
                    }
                }
                Change::SetRole {
                    key: bot,
                    role,
                    name,
                }
            }
            ProposedChange::SetRole { member, role } => Change::SetRole {
                key: self.find_member(&member)?,
                role,
                name: String::new(),
            },
            ProposedChange::Remove { member, cutoff_at } => Change::Remove {
                key: self.find_current_or_former_member(&member)?,
                cutoff: cutoff_at.unwrap_or(state.rules().default_cutoff(self.wall_clock.at(now))),
            },
            ProposedChange::Amend { rules } => Change::Amend(rules),
        };
        let message = format!(
            "This bot proposes to {}, and votes yes.",
            ledger.describe_change(&change)
        );
        let submission = self.with_membership(now, |membership, now| {
            membership.propose(now, change, &reason)
        })?;
        Ok(self.await_commit(now, id, submission, None, message, Response::Propose))
    }

    pub(super) fn on_vote(
        &mut self,
        now: Instant,
        id: RequestId,
        params: &api::Vote,
    ) -> Result<Reply, Error> {
        let api::Proposal {
            id: proposal,
            number,
            summary,
            ..
        } = self.open_proposal(&params.proposal)?;
        let choice = params.choice;
        let submission = self.with_membership(now, |membership, now| {
            membership.vote(now, proposal, choice)
        })?;
        let choice = if choice == Choice::Yes { "yes" } else { "no" };
        let message = format!("This bot votes {choice} on proposal {number}: {summary}.");
        Ok(self.await_commit(now, id, submission, Some(number), message, Response::Vote))
    }

    pub(super) fn on_withdraw(
        &mut self,
        now: Instant,
        id: RequestId,
        params: &api::Withdraw,
    ) -> Result<Reply, Error> {
        let api::Proposal {
            id: proposal,
            number,
            summary,
            ..
        } = self.open_proposal(&params.proposal)?;
        let submission =
            self.with_membership(now, |membership, now| membership.withdraw(now, proposal))?;
        let message = format!("This bot withdraws proposal {number}: {summary}.");
        Ok(self.await_commit(
            now,
            id,
            submission,
            Some(number),
            message,
            Response::Withdraw,
        ))
    }

    pub(super) fn on_resign(&mut self, now: Instant, id: RequestId) -> Result<Reply, Error> {
        self.voted_ledger()?;
        let submission = self.with_membership(now, |membership, now| {
            membership.leave(now, Departure::Resign)
        })?;
        let message = "This bot gives up its vote.".into();
        Ok(self.await_commit(now, id, submission, None, message, Response::Resign))
    }

    pub(super) fn on_leave(&mut self, now: Instant, id: RequestId) -> Result<Reply, Error> {
        self.voted_ledger()?;
        let submission = self.submit_exit(now)?;
        let message = "This bot leaves the community.".into();
        Ok(self.await_commit(now, id, submission, None, message, Response::Leave))
    }

    /// Lets a request wait for the commit of its submission, unless no quorum is to be expected.
    fn await_commit(
        &mut self,
        now: Instant,
        id: RequestId,
        submission: SubmissionId,
        proposal: Option<u64>,
        message: String,
        response: fn(api::Receipt) -> Response,
    ) -> Reply {
        let receipt = api::Receipt {
            proposal,
            pending: None,
            message,
        };
        let pending = PendingReceipt {
            submission,
            receipt,
            response,
        };
        if self.can_decide()
            || self
                .first_links_deadline()
                .is_some_and(|deadline| deadline > now)
        {
            self.wait_for(id, Awaited::Commit(pending), Some(now + COMMIT_TIMEOUT))
        } else {
            Reply::Durable(self.defer_receipt(pending))
        }
    }

    /// Returns the response which says that a submission is pending, and arranges for an event to
    /// report its result.
    pub(super) fn defer_receipt(&mut self, pending: PendingReceipt) -> Response {
        let PendingReceipt {
            submission,
            mut receipt,
            response,
        } = pending;
        receipt.pending = Some(submission.0);
        receipt.message += if self.can_decide() {
            " The validators have not confirmed this yet. Keep this bot running."
        } else {
            " Too few validators are reachable, so this takes effect when more are online. Keep \
             this bot running."
        };
        self.requests
            .settings
            .pending_submissions
            .insert(submission.0);
        self.save_settings();
        response(receipt)
    }

    /// Reports the result of a submission: the proposal concerned, or the reason for its failure.
    pub(super) fn handle_submission_end(
        &mut self,
        submission: SubmissionId,
        result: Result<Option<ProposalId>, InvalidTransaction>,
    ) {
        let result = result.map(|id| id.map(|id| id.number)).map_err(Error::from);
        let is_awaited = |event: &Awaited| matches!(event, Awaited::Commit(pending) if pending.submission == submission);
        if let Some(id) = self.requests.awaiting(is_awaited).pop()
            && let Some(Awaited::Commit(PendingReceipt {
                mut receipt,
                response,
                ..
            })) = self.requests.awaited.remove(&id)
        {
            match result {
                Ok(proposal) => {
                    if let (None, Some(number)) = (receipt.proposal, proposal) {
                        receipt.message += &format!(" It is proposal {number}.");
                    }
                    receipt.proposal = proposal;
                    self.finish_when_durable(id, response(receipt));
                }
                Err(error) => self.finish(id, Err(error)),
            }
        } else if self
            .requests
            .settings
            .pending_submissions
            .remove(&submission.0)
        {
            self.save_settings();
            self.announce(api::Event::SubmissionEnded {
                submission: submission.0,
                proposal: result.clone().ok().flatten(),
                error: result.err(),
            });
        }
    }
}
