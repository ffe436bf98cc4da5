//! What this bot offers to the other members: its addresses and its commands.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::Core;
use crate::api::Allow;
use crate::node::Options;
use crate::protocol::commands::{CommandName, ShortText};
use crate::protocol::heads::{BotInfo, BotInfoError, CommandInfo};

pub(super) struct Advertisement {
    /// The bot info without the commands.
    info: BotInfo,
    allow_lists: BTreeMap<CommandName, Allow>,
}

impl Advertisement {
    pub(super) fn new(options: &Options) -> Result<Self, BotInfoError> {
        let info = BotInfo::new(options.software.clone(), options.addresses.clone());
        info.to_bytes()?;
        Ok(Self {
            info,
            allow_lists: BTreeMap::new(),
        })
    }

    pub(super) fn allow_list(&self, command: &CommandName) -> Option<&Allow> {
        self.allow_lists.get(command)
    }
}

impl Core {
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
