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
                // A key with a given prefix can be found by trial, so a prefix denotes no bot here.
                text.parse().ok()
            } else if self.machines.is_voted() {
                self.advertisement.grantees.get(text)
            } else {
                // The owner has written the names in a fixed list.
                self.members().find(text).ok()
            }
        };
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
            let (local, holder) = (self.id(), self.members().find(&name).ok());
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
        // N-9.6: the links that used a withdrawn address are probably dead.
        if self
            .addresses()
            .iter()
            .any(|old| !info.endpoints.contains(old))
        {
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
        let mut info = self.own_info();
        info.commands
            .retain(|command| command.name != name.as_str());
        info.commands.push(CommandInfo {
            name: name.as_str().into(),
            help: ShortText::new(help).as_str().into(),
        });
        info.to_bytes()?;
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
