//! What this bot offers to the other members: its addresses and its commands.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use super::Core;
use crate::api::text::Notice;
use crate::api::{Allow, MemberStatus};
use crate::identity::BotId;
use crate::node::Options;
use crate::node::grantees::Grantees;
use crate::node::members::is_id_prefix;
use crate::node::open::StartContext;
use crate::protocol::commands::{CommandName, ShortText};
use crate::protocol::heads::{BotInfo, BotInfoError, CommandInfo};

pub(super) struct Advertisement {
    /// The bot info without the commands.
    info: BotInfo,
    allow_lists: BTreeMap<CommandName, Allow>,
    grantees: Grantees,
    /// The names in allow lists that wait to be looked up until this bot is a member.
    new_names: BTreeSet<String>,
}

impl Advertisement {
    pub(super) fn restore(
        options: &Options,
        start: &mut StartContext<'_>,
    ) -> Result<Self, BotInfoError> {
        let info = BotInfo::new(options.software.clone(), options.addresses.clone());
        info.to_bytes()?;
        Ok(Self {
            info,
            allow_lists: BTreeMap::new(),
            grantees: Grantees::restore(start),
            new_names: BTreeSet::new(),
        })
    }
}

impl Core {
    /// Returns `true` if the member `caller` may call this bot's `command` (K-5).
    pub(super) fn allows(&self, command: &CommandName, caller: &BotId) -> bool {
        let resolve = |text: &str| {
            if is_id_prefix(text) {
                // An attacker can generate keys until one has a given prefix, so only a complete id
                // grants a permission.
                text.parse().ok()
            } else if self.machines.is_voted() {
                self.advertisement.grantees.get(text)
            } else {
                // The names in a fixed member list come from the owner, so they can be trusted.
                self.members().find(text).ok()
            }
        };

        // With a fixed member list there is no status, and every member counts as a voter.
        let status = self.machines.status(caller);
        match self.advertisement.allow_lists.get(command) {
            None => false,
            Some(_) if self.machines.is_reader(&self.id()) => false,
            Some(Allow::Readers) => true,
            Some(Allow::Members) => status != Some(MemberStatus::Reader),
            Some(Allow::Voters) => status.is_none_or(MemberStatus::is_voter),
            Some(Allow::Only(names)) => names.iter().any(|name| resolve(name) == Some(*caller)),
        }
    }

    /// Stores the keys of the new names in allow lists, once this bot is a member (M-62). Returns
    /// a notice for each name that does not stand for a member which has it.
    pub(in crate::node) fn resolve_grantees(&mut self) -> Vec<Notice> {
        let mut notices = Vec::new();
        while self.machines.is_member()
            && let Some(name) = self.advertisement.new_names.pop_first()
        {
            let local = self.id();
            let holder = self.members().find(&name).ok();
            let grantees = &mut self.advertisement.grantees;
            grantees.bind(&name, holder, &local, &mut self.outbox);

            match (grantees.get(&name), holder) {
                (None, _) => notices.push(Notice::UnknownGrantee(name)),
                (Some(stored), Some(holder)) if stored != holder => {
                    notices.push(Notice::FormerGrantee(name, self.members().named(stored)));
                }
                (Some(_), _) => {}
            }
        }
        notices
    }

    pub(in crate::node) fn addresses(&self) -> &[String] {
        &self.advertisement.info.endpoints
    }

    pub(in crate::node) fn own_info(&self) -> BotInfo {
        let commands = self.machines.commands.registered_commands();
        let commands = commands.map(|(name, help)| CommandInfo {
            name: name.as_str().into(),
            help: help.as_str().into(),
        });
        BotInfo {
            commands: commands.collect(),
            ..self.advertisement.info.clone()
        }
    }

    /// Fails without effect if the bot info would become too large.
    pub(in crate::node) fn set_addresses(
        &mut self,
        endpoints: Vec<String>,
    ) -> Result<(), BotInfoError> {
        let info = BotInfo {
            endpoints,
            ..self.own_info()
        };
        info.to_bytes()?;

        // Links that used a withdrawn address are probably dead. Probing finds that out sooner than
        // the idle timeout (N-9.6).
        let has_withdrawn = self
            .addresses()
            .iter()
            .any(|old| !info.endpoints.contains(old));
        if has_withdrawn {
            self.links.probe_all(self.now.instant);
        }

        self.advertisement.info.endpoints = info.endpoints;
        self.publish_info();
        Ok(())
    }

    /// Fails without effect if the bot info would become too large.
    pub(in crate::node) fn register_command(
        &mut self,
        name: CommandName,
        help: &str,
        allow: Allow,
    ) -> Result<(), BotInfoError> {
        // Check the size of the new bot info before changing anything.
        let mut info = self.own_info();
        info.commands
            .retain(|command| command.name != name.as_str());
        info.commands.push(CommandInfo {
            name: name.as_str().into(),
            help: ShortText::new(help).as_str().into(),
        });
        info.to_bytes()?;

        // With voted membership, `resolve_grantees` has to bind each name to a key (M-62).
        if let Allow::Only(members) = &allow
            && self.machines.is_voted()
        {
            let names = members.iter().filter(|text| !is_id_prefix(text));
            self.advertisement.new_names.extend(names.cloned());
        }

        self.advertisement.allow_lists.insert(name.clone(), allow);
        self.machines.commands.register_command(name, help);
        self.publish_info();
        Ok(())
    }

    pub(in crate::node) fn unregister_command(&mut self, name: &CommandName) {
        self.advertisement.allow_lists.remove(name);
        self.machines.commands.unregister_command(name.as_str());
        if !self.links.is_shutting_down() {
            self.publish_info();
        }
    }

    pub(super) fn publish_info(&mut self) {
        // Every change has been checked against the size limit.
        if let Ok(info) = self.own_info().to_bytes() {
            self.machines.heads.set_info_bytes(self.now, info);
        }
    }
}
