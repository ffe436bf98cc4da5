//! Looking up proposals.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{Reply, RequestContext, invalid_argument, millis};
use crate::api::text::label;
use crate::api::{self, Error, ErrorKind, ProposalId, Response};
use crate::node::core::Core;
use crate::protocol::membership::{Change, Decision, Ledger, ProposalRecord};

/// The proposal that an owner has referred to.
pub(super) struct FoundProposal<'a> {
    pub(super) ledger: &'a Ledger,
    pub(super) proposal: &'a ProposalRecord,
    /// `None` if the proposal is open.
    pub(super) decision: Option<&'a Decision>,
    /// `true` if the owner has given the full id, and not only the number.
    pub(super) is_exact: bool,
}

/// Returns the open or closed proposal with the number or id `text`.
pub(super) fn find<'a>(cx: &'a RequestContext<'_>, text: &str) -> Result<FoundProposal<'a>, Error> {
    let (number, id) = parse_proposal(text)?;
    let ledger = cx.ledger()?;
    let decision = ledger.decision(number);
    let proposal = decision
        .map(|decision| &decision.proposal)
        .or(ledger.state().proposal(number))
        .filter(|proposal| id.is_none_or(|id| id == proposal.id))
        .ok_or_else(|| Error::new(ErrorKind::NotFound, format!("there is no proposal {text}")))?;
    Ok(FoundProposal {
        ledger,
        proposal,
        decision,
        is_exact: id.is_some(),
    })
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

/// Describes a proposal of this bot's `ledger`. `decision` is `None` if the proposal is open.
pub(super) fn describe(
    core: &Core,
    ledger: &Ledger,
    proposal: &ProposalRecord,
    decision: Option<&Decision>,
) -> api::Proposal {
    let membership = core.machines().membership.as_ref();
    let remaining = membership
        .and_then(|membership| membership.voting_time_left(core.now().instant, proposal.id.number))
        .unwrap_or(ledger.state().rules().voting_period);
    let pending = membership.and_then(|membership| membership.own_vote(proposal.id));
    let committed = proposal.votes.get(&core.id()).map(|vote| vote.choice);
    api::Proposal {
        own_vote: pending.or(committed),
        remaining_ms: decision.is_none().then(|| millis(remaining)),
        warnings: match decision {
            None => warnings(core, ledger, &proposal.change),
            Some(_) => Vec::new(),
        },
        ..api::text::describe_proposal(ledger, proposal, decision)
    }
}

pub(super) fn get(cx: &RequestContext<'_>, params: &api::GetProposal) -> Result<Reply, Error> {
    let found = find(cx, &params.proposal)?;
    let proposal = describe(cx.core, found.ledger, found.proposal, found.decision);
    Ok(Reply::Now(Response::GetProposal(proposal)))
}

pub(super) fn list(cx: &RequestContext<'_>, params: &api::ListProposals) -> Result<Reply, Error> {
    let ledger = cx.ledger()?;
    let open = ledger.state().proposals().map(|proposal| (proposal, None));
    let closed = ledger
        .decisions()
        .take_while(|_| params.include_closed)
        .map(|decision| (&decision.proposal, Some(decision)));
    let mut proposals: Vec<_> = open
        .chain(closed)
        .map(|(proposal, decision)| describe(cx.core, ledger, proposal, decision))
        .collect();
    proposals.sort_unstable_by_key(|proposal| proposal.number);
    Ok(Reply::Now(Response::ListProposals(proposals)))
}

pub(super) fn get_proof(cx: &RequestContext<'_>, params: &api::GetProof) -> Result<Reply, Error> {
    let found = find(cx, &params.proposal)?;
    let number = found.proposal.id.number;
    let Some(file) = found.ledger.proof(number) else {
        let message = format!("proposal {number} is still open");
        return Err(Error::new(ErrorKind::InvalidState, message));
    };
    Ok(Reply::Now(Response::GetProof(api::ProofFile {
        hex: hex::encode(file),
        community: cx.core.community().to_string(),
        checkpoint: found.ledger.tip(),
    })))
}

/// Returns the sentences that this bot's owner should read before agreeing to `change`.
pub(super) fn warnings(core: &Core, ledger: &Ledger, change: &Change) -> Vec<String> {
    let mut warnings = api::text::warnings(ledger, change, core.id());
    let Change::Amend(new) = change else {
        return warnings;
    };

    // Only a member itself knows which of its entries are spare, and so do not count (E-4.1).
    let old = ledger.state().rules();
    let exceeds = |used, old, new| new < old && new < used;
    let affected = core.store().usage_by_author().filter(|(author, usage)| {
        ledger.state().role(author).is_some()
            && (exceeds(usage.entries, old.max_entries, new.max_entries)
                || exceeds(usage.bytes, old.max_bytes, new.max_bytes))
    });
    let names = Vec::from_iter(affected.map(|(id, _)| label(&core.members().named(id))));
    if !names.is_empty() {
        warnings.push(format!(
            "The new quota is below what is stored by {}. Nothing is deleted, but a member can add \
             data only while its current values fit.",
            names.join(", ")
        ));
    }
    warnings
}
