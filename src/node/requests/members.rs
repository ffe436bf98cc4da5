//! The member list: names, lookup by name or id, and presence.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::proposals::name_in_ledger;
use super::{Reply, millis};
use crate::api::{self, Error, ErrorKind, MemberStatus, NamedBot, Presence, Response};
use crate::identity::BotId;
use crate::node::Node;
use crate::protocol::heads::Freshness;
use crate::protocol::membership::{JoinState, Ledger};
use crate::time::Instant;

/// The start of every id's text form.
const ID_PREFIX: &str = "bot1";
/// Minimum length of a prefix that denotes an id. Shorter texts, such as `bot12`, are names.
const MIN_ID_PREFIX_LEN: usize = ID_PREFIX.len() + 4;

/// Returns `true` if `text` can only be meant as the start of an id.
fn is_id_prefix(text: &str) -> bool {
    text.len() >= MIN_ID_PREFIX_LEN && text.to_lowercase().starts_with(ID_PREFIX)
}

impl Node {
    pub(super) fn is_member(&self) -> bool {
        !self.has_ledger() || self.members.contains(&self.id())
    }

    /// Returns `true` if this bot is the only member.
    pub(super) fn is_alone(&self) -> bool {
        self.is_member() && self.members.iter().all(|member| *member == self.id())
    }

    pub(super) fn own_status(&self) -> Option<MemberStatus> {
        self.member_status(&self.id())
    }

    fn member_status(&self, member: &BotId) -> Option<MemberStatus> {
        Some(self.ledger()?.state().member(member)?.status)
    }

    /// Returns an error that explains the situation if this bot is not a member.
    pub(super) fn require_membership(&self) -> Result<(), Error> {
        if self.is_member() {
            return Ok(());
        }
        let error = |message| Error::new(ErrorKind::NotAMember, message);
        Err(match self.join_state() {
            None => error("this bot is not a member").with_hint("ask a member for an invitation"),
            Some(state) if state.is_failure() => {
                error("this bot's application has failed").with_hint(self.join_message(state))
            }
            Some(state) => {
                error("this bot is not a member yet").with_hint(self.join_message(state))
            }
        })
    }

    /// Returns the ledger, or an error that says why there is none.
    pub(super) fn voted_ledger(&self) -> Result<&Ledger, Error> {
        if let Some(ledger) = self.ledger() {
            return Ok(ledger);
        }
        self.require_membership()?;
        let message = "this community has a fixed member list, and does not vote";
        Err(Error::new(ErrorKind::InvalidState, message))
    }

    /// Returns sentences about the state of this bot's application.
    pub(super) fn join_message(&self, state: JoinState) -> String {
        match &self.requests.feed.inviter_failure {
            Some(failure) if state == JoinState::Connecting => format!(
                "The inviter cannot be reached ({failure}). This bot keeps trying. Ask the \
                 inviter's owner whether it is running and reachable at that address."
            ),
            _ => state.to_string(),
        }
    }

    /// Returns the ids of all members in ascending order.
    pub(super) fn member_ids(&self) -> Vec<BotId> {
        match self.ledger() {
            Some(ledger) => ledger.state().members().map(|(key, _)| key).collect(),
            None => self.machines.heads.members().to_vec(),
        }
    }

    fn name_of(&self, id: &BotId) -> &str {
        let settings = &self.requests.settings;
        let listed = match self.ledger() {
            Some(ledger) => name_in_ledger(ledger, id),
            None => settings.fixed_name(id),
        };
        listed.unwrap_or(if *id == self.id() { &settings.name } else { "" })
    }

    /// Returns `id` together with its name, which is empty if the bot has never been a member.
    pub(super) fn named(&self, id: BotId) -> NamedBot {
        NamedBot {
            id,
            name: self.name_of(&id).into(),
        }
    }

    pub(super) fn all_named(&self, ids: &[BotId]) -> Vec<NamedBot> {
        ids.iter().map(|id| self.named(*id)).collect()
    }

    /// Returns the member that `text` denotes: its id, its name, or a prefix of its id.
    pub(super) fn find_member(&self, text: &str) -> Result<BotId, Error> {
        self.find_among(&self.member_ids(), text)
    }

    /// Works like [`Node::find_member`], and falls back on the former members.
    pub(super) fn find_current_or_former_member(&self, text: &str) -> Result<BotId, Error> {
        match (self.find_member(text), self.ledger()) {
            (Err(error), Some(ledger)) if error.kind == ErrorKind::NotFound => {
                let former: Vec<BotId> = ledger
                    .state()
                    .former_members()
                    .map(|(key, _)| key)
                    .collect();
                self.find_among(&former, text)
            }
            (result, _) => result,
        }
    }

    /// Returns the bot with this full id, or the only member with this name. A key with a given
    /// prefix can be found by trial, so a prefix denotes no bot here.
    pub(super) fn member_by_id_or_name(&self, text: &str) -> Option<BotId> {
        if is_id_prefix(text) {
            text.parse().ok()
        } else {
            self.find_member(text).ok()
        }
    }

    fn find_among(&self, bots: &[BotId], text: &str) -> Result<BotId, Error> {
        let wanted = text.trim_end_matches('…').to_lowercase();
        let bots = bots.iter().copied();
        let matches: Vec<BotId> = if wanted.len() >= BotId::TEXT_LEN {
            let id: BotId = text.parse()?;
            bots.filter(|bot| *bot == id).collect()
        } else if is_id_prefix(&wanted) {
            // Bots choose their own names, so a name must not be able to imitate an id.
            bots.filter(|bot| bot.to_string().starts_with(&wanted))
                .collect()
        } else {
            bots.filter(|bot| !wanted.is_empty() && self.name_of(bot).to_lowercase() == wanted)
                .collect()
        };
        match matches[..] {
            [bot] => Ok(bot),
            [] => Err(Error::new(
                ErrorKind::NotFound,
                format!("no member has the name or id {text:?}"),
            )),
            _ => {
                let message = format!("{text:?} matches {} members", matches.len());
                Err(Error::new(ErrorKind::Ambiguous, message).with_hint("use the member's id"))
            }
        }
    }

    pub(super) fn presence(&self, member: &BotId) -> Presence {
        if *member == self.id() || self.is_linked(member) {
            return Presence::Online;
        }
        match self.machines.heads.get(member) {
            None => Presence::Unknown,
            Some(entry) if self.has_departed(&entry) => Presence::Offline,
            Some(entry) => match entry.freshness() {
                Freshness::Fresh => Presence::Online,
                Freshness::Stale => Presence::Stale,
                Freshness::Silent => Presence::Offline,
            },
        }
    }

    pub(super) fn list_members(&self) -> Vec<api::Member> {
        self.member_ids()
            .into_iter()
            .map(|id| self.describe_member(id))
            .collect()
    }

    pub(super) fn describe_member(&self, id: BotId) -> api::Member {
        let heads = &self.machines.heads;
        let head = heads.get(&id);
        let info = if id == self.id() {
            self.info_with_commands()
        } else {
            heads.info(&id).unwrap_or_default()
        };
        let commands = info.commands.into_iter();
        api::Member {
            id,
            name: self.name_of(&id).into(),
            status: self.member_status(&id),
            presence: self.presence(&id),
            is_linked: self.is_linked(&id),
            head_age_ms: head.as_ref().map(|entry| millis(entry.age)),
            hops: head.as_ref().map(|entry| entry.hops),
            height: head
                .filter(|_| self.has_ledger())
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

    pub(super) fn on_set_members(
        &mut self,
        now: Instant,
        params: api::SetMembers,
    ) -> Result<Reply, Error> {
        if self.has_ledger() {
            let message = "the members of this community are decided by vote";
            return Err(Error::new(ErrorKind::InvalidState, message)
                .with_hint("invite a new member, or propose a removal"));
        }
        let old = self.all_named(&self.member_ids());
        let local_id = self.id();
        self.requests
            .settings
            .set_fixed_members(local_id, params.members)?;
        self.save_settings();
        self.replace_members(now, self.requests.settings.fixed_ids().collect());
        for member in self.all_named(&self.member_ids()) {
            if !old.iter().any(|other| other.id == member.id) {
                self.announce(api::Event::MemberAdded { member });
            }
        }
        for member in old {
            if !self.members.contains(&member.id) {
                let message = format!("{member} is no longer on the member list.");
                self.announce(api::Event::MemberRemoved { member, message });
            }
        }
        Ok(Reply::Durable(Response::SetMembers(())))
    }

    /// Updates everything that depends on the member list.
    pub(in crate::node) fn handle_members_changed(&mut self, now: Instant) {
        let (is_member, is_alone) = (self.is_member(), self.is_alone());
        self.requests.readiness.set_member(now, is_member, is_alone);
        self.update_grants();
        self.use_known_peers(now);
    }
}
