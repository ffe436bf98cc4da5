//! The member list and the community's health.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{Reply, RequestContext, millis};
use crate::api::text::describe_change;
use crate::api::{self, Choice, Error, ErrorKind, Response};
use crate::identity::BotId;
use crate::node::core::Core;
use crate::protocol::membership::{Departure, InvalidTransaction, Ledger, Operation};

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

    /// Works like [`Self::require_membership`], but also fails if this bot is a reader or leaving.
    pub(super) fn require_writer(&self) -> Result<(), Error> {
        self.require_membership()?;
        self.refuse_reader()?;
        if self.core.is_leaving() {
            let message =
                "this bot is leaving its community, and cannot write, post, send, claim or invite";
            return Err(Error::new(ErrorKind::PermissionDenied, message)
                .with_hint("use another member's bot"));
        }
        Ok(())
    }

    pub(super) fn refuse_reader(&self) -> Result<(), Error> {
        if !self.core.machines().is_reader(&self.core.id()) {
            return Ok(());
        }
        let message =
            "this bot is a reader, and cannot write, post, send, claim, invite or offer commands";
        Err(Error::new(ErrorKind::PermissionDenied, message)
            .with_hint("ask a voter to propose that it becomes a learner"))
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

/// Describes a member from the member list, its newest HEAD and its bot info.
pub(super) fn describe(core: &Core, id: BotId) -> api::Member {
    let machines = core.machines();
    let members = core.members();
    let head = machines.heads.get(&id);

    // The bot info of another member may not have arrived yet, and is then shown as empty.
    let info = if id == core.id() {
        core.own_info()
    } else {
        machines.heads.info(&id).unwrap_or_default()
    };
    // A reader offers no commands, whatever its bot info lists (M-64).
    let commands = if machines.is_reader(&id) {
        Vec::new()
    } else {
        info.commands
    };

    api::Member {
        id,
        name: members.named(id).name,
        status: machines.status(&id),
        presence: members.presence(&id),
        last_seen: machines.heads.last_seen(&id),
        is_linked: core.links().is_linked(&id),
        head_age_ms: head.as_ref().map(|entry| millis(entry.age)),
        hops: head.as_ref().and_then(|entry| entry.hops),
        // The epoch of a HEAD has the height of its author's ledger. With a fixed member list, that
        // is always 0 and means nothing.
        height: head
            .filter(|_| machines.is_voted())
            .map(|entry| entry.head.state().epoch.height.into()),
        software: info.software,
        addresses: info.endpoints,
        commands,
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

    // Announce the differences between the two lists.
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
    let ledger = cx.ledger()?;
    let members = cx.core.members();
    let health = cx.core.machines().health(cx.core.now());
    let health = health.ok_or(InvalidTransaction::NotAMember)?;

    let mut summary = String::new();
    // Writing to a string cannot fail.
    let _ = health.describe(&mut summary, &|bot| members.named(*bot).to_string());

    let membership = cx.core.machines().membership.iter();
    let pending = membership.flat_map(|membership| membership.pending_operations());

    Ok(api::Health {
        can_decide: health.can_decide(),
        thresholds: health.thresholds,
        reachable: members.all_named(&health.reachable),
        unreachable: members.all_named(&health.unreachable),
        diverged: members.all_named(&health.diverged),
        pending_submissions: health.pending_submissions as u64,
        pending_summaries: pending.map(|it| describe_operation(ledger, it)).collect(),
        checkpoint: ledger.tip(),
        summary,
    })
}

/// Describes an operation of this bot as a phrase, such as `withdraw proposal 4`.
fn describe_operation(ledger: &Ledger, operation: &Operation) -> String {
    match operation {
        Operation::Propose { change, .. } => {
            format!("propose to {}", describe_change(ledger, change))
        }
        Operation::Vote {
            proposal, choice, ..
        } => match choice {
            Choice::Yes => format!("vote yes on proposal {}", proposal.number),
            Choice::No => format!("vote no on proposal {}", proposal.number),
        },
        Operation::Withdraw { proposal } => format!("withdraw proposal {}", proposal.number),
        Operation::Leave { departure, .. } => match departure {
            Departure::Resign => "give up the vote".into(),
            Departure::Exit => "leave the community".into(),
        },
        Operation::Activate { .. } => "become a voter".into(),
    }
}
