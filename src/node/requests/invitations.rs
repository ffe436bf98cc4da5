//! Invitations, and the join requests that learners forward.
//!
//! An invitation has this bot's addresses and a secret *token*, which the applicant presents. An
//! invitation to *rejoin* admits nobody, and only says where to download the ledger. It is for a
//! member that has lost its storage, or for a bot whose key was proposed directly.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::{Reply, RequestContext};
use crate::api::text::TWO_VOTERS;
use crate::api::{self, Error, ErrorKind, InvitedRole, MemberRole, NamedBot, Response};
use crate::node::core::Core;
use crate::protocol::membership::submissions::UNRESERVED_SLOTS;
use crate::protocol::membership::{
    Invitation, InvitationOptions, JoinRequest, OpenInvitation, TokenHash,
};
use crate::util::address::is_private_address;
use crate::util::address_list::AddressList;

/// The number of bytes of a token's hash that form the id of its invitation.
const ID_LEN: usize = 5;

fn id_of(token: &TokenHash) -> String {
    hex::encode(&token.0[..ID_LEN])
}

pub(super) fn invite(cx: &mut RequestContext<'_>, params: &api::Invite) -> Result<Reply, Error> {
    // Fail early if there is no ledger, as in a community with a fixed member list.
    cx.ledger()?;
    // A reader may not invite, except to rejoin: such an invitation admits nobody, and the reader
    // may be the only member that is left to make it.
    if params.role != InvitedRole::Rejoin {
        cx.require_writer()?;
    }

    // The applicant dials this bot, so a bot that accepts no links has no address to give.
    let is_reachable = !cx.core.links().is_client_only();
    let advertised = cx.core.addresses().iter().filter(|_| is_reachable);
    let list: AddressList = advertised.collect();

    // `new` requires one address. The next line replaces this placeholder.
    let mut options = InvitationOptions::new("");
    options.addresses = list.iter().map(Into::into).collect();
    options.role = match params.role {
        InvitedRole::Voter => Some(MemberRole::Voter),
        InvitedRole::Learner => Some(MemberRole::Learner),
        InvitedRole::Reader => Some(MemberRole::Reader),
        InvitedRole::Rejoin => None,
    };
    if let Some(lifetime) = params.lifetime_ms {
        options.lifetime = Duration::from_millis(lifetime);
    }
    let invitation = cx.core.invite(&options)?;

    // Warn the owner of addresses that may not work, of a fragile number of voters, and of an
    // admission that cannot be proposed at once. `all` also holds for an empty list, which only an
    // invitation to rejoin can have.
    let unreachable = list.iter().all(is_private_address).then(|| {
        // M-54.7: this bot dials the other one, which may itself be the only one to run a relay.
        if params.role == InvitedRole::Rejoin {
            return "this bot is not reachable from the internet, and dials the returning bot at \
                    its earlier address; if that has changed, give it the new one with `connect`"
                .into();
        }
        format!(
            "{} is not reachable from the internet; for that, advertise a public address, or let a \
             member that has one run a relay",
            options.addresses.join(", ")
        )
    });

    let state = cx.ledger()?.state();
    let local = cx.core.id();
    // With two voters, every decision needs both.
    let makes_two = params.role == InvitedRole::Voter && state.voter_seats() == 1;
    // A voter proposes the admission itself. It may have only a few proposals at a time, and keeps
    // its last slot for a removal or a demotion to reader (M-49.5). A learner leaves the proposal
    // to the voters, and an invitation to rejoin needs none.
    let must_wait = params.role != InvitedRole::Rejoin
        && state.is_voter(&local)
        && state.used_slots(&local) >= UNRESERVED_SLOTS;
    let delayed = must_wait.then(|| {
        format!(
            "this bot has reached its limit of {UNRESERVED_SLOTS} proposals, so the \
             applicant may wait for a whole voting period; to avoid that, let another voter invite it"
        )
    });
    let two_voters = makes_two.then(|| format!("this {TWO_VOTERS}"));

    let warnings = [unreachable, two_voters, delayed];
    let warning = warnings
        .into_iter()
        .flatten()
        .reduce(|first, second| first + "; " + &second);

    Ok(Reply::Durable(Response::Invite(api::NewInvitation {
        invitation: invitation.to_string(),
        id: id_of(&invitation.token().hash()),
        addresses: options.addresses,
        warning,
        expires_at: invitation.expires_at(),
    })))
}

fn open(core: &Core) -> impl Iterator<Item = OpenInvitation<'_>> {
    let membership = core.machines().membership.iter();
    membership.flat_map(|membership| membership.invitations(core.now().wall))
}

pub(super) fn list(cx: &RequestContext<'_>) -> Result<Reply, Error> {
    cx.ledger()?;
    let describe = |open: OpenInvitation<'_>| api::OpenInvitation {
        id: id_of(&open.token),
        role: open.role,
        expires_at: open.expires_at,
        applicant: open.request.map(applicant),
        includes_vote: open.includes_vote,
    };
    let mut invitations: Vec<_> = open(cx.core).map(describe).collect();
    invitations.sort_by_key(|invitation| invitation.expires_at);
    Ok(Reply::Now(Response::ListInvitations(invitations)))
}

pub(super) fn revoke(
    cx: &mut RequestContext<'_>,
    params: &api::RevokeInvitation,
) -> Result<Reply, Error> {
    // A community with a fixed member list has no invitations. Say so, instead of "not found".
    cx.ledger()?;

    // The owner may give the invitation's short id, which has two hexadecimal digits per byte, or
    // the whole invitation.
    let text = params.invitation.trim();
    let id = if text.len() <= 2 * ID_LEN {
        text.to_ascii_lowercase()
    } else {
        id_of(&text.parse::<Invitation>()?.token().hash())
    };

    let Some(found) = open(cx.core).find(|open| id_of(&open.token) == id) else {
        let message = format!("this bot has no open invitation with the id {id:?}");
        return Err(Error::new(ErrorKind::NotFound, message).with_hint(
            "it may have been used, revoked or made by another bot, or have expired; an invitation \
             to rejoin admits nobody, and cannot be revoked",
        ));
    };
    // Once an applicant has presented the token, its admission is up to the voters.
    if let Some(request) = found.request {
        let message = format!("{} has already used that invitation", request.applicant);
        return Err(Error::new(ErrorKind::InvalidState, message)
            .with_hint("vote no on its admission, or ask the voters to"));
    }

    let now = cx.core.now();
    let token = found.token;
    cx.core.membership()?.revoke(now, &token);
    Ok(Reply::Durable(Response::RevokeInvitation(())))
}

fn applicant(request: &JoinRequest) -> NamedBot {
    NamedBot {
        id: request.applicant,
        name: request.name.clone(),
    }
}

/// Returns the join requests that learners have forwarded, and that no voter has proposed yet.
fn join_requests(core: &Core) -> impl Iterator<Item = &JoinRequest> {
    let membership = core.machines().membership.iter();
    membership.flat_map(|membership| membership.join_requests(core.now().wall))
}

pub(super) fn describe_join_request(core: &Core, request: &JoinRequest) -> api::JoinRequest {
    api::JoinRequest {
        applicant: applicant(request),
        sponsor: core.members().named(request.sponsor),
        role: request.role,
        reason: request.reason.clone(),
        expires_at: request.expires_at,
    }
}

pub(super) fn list_join_requests(cx: &RequestContext<'_>) -> Result<Reply, Error> {
    cx.ledger()?;
    let requests = join_requests(cx.core).map(|request| describe_join_request(cx.core, request));
    Ok(Reply::Now(Response::ListJoinRequests(requests.collect())))
}
