//! The member list, the community's health, and invitations.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::{Reply, RequestContext, millis};
use crate::api::{self, Error, ErrorKind, InvitedRole, MemberRole, NamedBot, Response};
use crate::identity::BotId;
use crate::node::core::Core;
use crate::protocol::membership::{
    InvalidTransaction, InvitationOptions, InviteError, JoinRequest, Ledger,
};
use crate::util::address::is_private_address;
use crate::util::address_list::AddressList;

impl RequestContext<'_> {
    /// Returns an error that explains the situation if this bot is not a member.
    pub(super) fn require_membership(&self) -> Result<(), Error> {
        if self.core.machines().is_member() {
            return Ok(());
        }
        let error = |message| Error::new(ErrorKind::NotAMember, message);
        Err(match self.core.machines().join_state() {
            None => error("this bot is not a member").with_hint("ask a member for an invitation"),
            Some(state) if state.is_failure() => {
                error("this bot's application has failed").with_hint(self.feed.join_message(state))
            }
            Some(state) => {
                error("this bot is not a member yet").with_hint(self.feed.join_message(state))
            }
        })
    }

    /// Returns the ledger, or an error that says why there is none.
    pub(super) fn ledger(&self) -> Result<&Ledger, Error> {
        if let Some(ledger) = self.core.machines().ledger() {
            return Ok(ledger);
        }
        self.require_membership()?;
        let message = "this community has a fixed member list, and does not vote";
        Err(Error::new(ErrorKind::InvalidState, message))
    }
}

pub(super) fn list(core: &Core) -> Vec<api::Member> {
    let ids = core.members().ids().into_iter();
    ids.map(|id| describe(core, id)).collect()
}

pub(super) fn describe(core: &Core, id: BotId) -> api::Member {
    let (machines, members) = (core.machines(), core.members());
    let head = machines.heads.get(&id);
    let info = if id == core.id() {
        core.own_info()
    } else {
        machines.heads.info(&id).unwrap_or_default()
    };
    let commands = info.commands.into_iter();
    api::Member {
        id,
        name: members.named(id).name,
        status: machines.status(&id),
        presence: members.presence(&id),
        last_seen: machines.heads.last_seen(&id),
        is_linked: core.links().is_linked(&id),
        head_age_ms: head.as_ref().map(|entry| millis(entry.age)),
        hops: head.as_ref().and_then(|entry| entry.hops),
        height: head
            .filter(|_| machines.is_voted())
            .map(|entry| entry.head.state().epoch.height.into()),
        software: info.software,
        addresses: info.endpoints,
        commands: commands
            .map(|command| api::CommandInfo {
                name: command.name,
                help: command.help,
            })
            .collect(),
    }
}

pub(super) fn set(cx: &mut RequestContext<'_>, params: api::SetMembers) -> Result<Reply, Error> {
    if cx.core.machines().is_voted() {
        let message = "the members of this community are decided by vote";
        return Err(Error::new(ErrorKind::InvalidState, message)
            .with_hint("invite a new member, or propose a removal"));
    }
    let everyone = |core: &Core| core.members().all_named(&core.members().ids());
    let old = everyone(cx.core);
    cx.core.set_fixed_members(params)?;
    for member in everyone(cx.core) {
        if !old.iter().any(|other| other.id == member.id) {
            cx.announce(api::Event::MemberAdded { member });
        }
    }
    for member in old {
        if !cx.core.machines().members().contains(&member.id) {
            let message = format!("{member} is no longer on the member list.");
            cx.announce(api::Event::MemberRemoved { member, message });
        }
    }
    Ok(Reply::Durable(Response::SetMembers(())))
}

pub(super) fn health(cx: &RequestContext<'_>) -> Result<api::Health, Error> {
    let (checkpoint, members) = (cx.ledger()?.tip(), cx.core.members());
    let health = cx.core.machines().health(cx.core.now());
    let health = health.ok_or(InvalidTransaction::NotAMember)?;
    let mut summary = String::new();
    // Writing to a string cannot fail.
    let _ = health.describe(&mut summary, &|bot| members.named(*bot).to_string());
    Ok(api::Health {
        can_decide: health.can_decide(),
        thresholds: health.thresholds,
        reachable: members.all_named(&health.reachable),
        unreachable: members.all_named(&health.unreachable),
        suspended: members.all_named(&health.suspended),
        diverged: members.all_named(&health.diverged),
        pending_submissions: health.pending_submissions as u64,
        checkpoint,
        summary,
    })
}

pub(super) fn invite(cx: &mut RequestContext<'_>, params: &api::Invite) -> Result<Reply, Error> {
    cx.ledger()?;
    cx.require_membership()?;
    let list: AddressList = cx.core.addresses().iter().collect();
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
    let invitation = cx.core.invite(&options)?;
    let warning = list.iter().all(is_private_address).then(|| {
        format!(
            "{} is not reachable from the internet; for that, advertise a public address, or let a \
             member that has one run a relay",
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

/// Returns the join requests that learners have forwarded, and that no voter has proposed yet.
pub(super) fn join_requests(core: &Core) -> impl Iterator<Item = &JoinRequest> {
    let membership = core.machines().membership.iter();
    membership.flat_map(|membership| membership.join_requests(core.now().wall))
}

pub(super) fn describe_join_request(core: &Core, request: &JoinRequest) -> api::JoinRequest {
    api::JoinRequest {
        applicant: NamedBot {
            id: request.applicant,
            name: request.name.clone(),
        },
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
