//! Tracks which owners are online, and holds notices until one is.

use std::collections::{BTreeSet, VecDeque};

use interbot_chat::Mask;
use irc::client::prelude::Command;

use crate::connection::Connection;

const MAX_PENDING_NOTICES: usize = 20;
const MAX_HOSTMASKS: usize = 16;

#[derive(Default)]
pub(super) struct Owners {
    online: BTreeSet<String>,
    /// The hostmasks that owners have had most recently, each with the owner's index in the
    /// settings.
    hostmasks: VecDeque<(usize, Mask)>,
    pending: VecDeque<String>,
}

impl Owners {
    /// Returns the hostmasks to protect from bans. An owner who is configured only by account
    /// would otherwise have none.
    pub(super) fn hostmasks(&self) -> impl Iterator<Item = &(usize, Mask)> {
        self.hostmasks.iter()
    }

    pub(super) fn set_online(
        &mut self,
        connection: &Connection,
        owner: usize,
        nick: &str,
        hostmask: &str,
    ) {
        self.online.insert(nick.to_owned());
        for text in self.pending.drain(..) {
            connection.send_in_background(Command::NOTICE(nick.to_owned(), text));
        }
        if let Ok(seen) = hostmask.parse().map(|mask| (owner, mask))
            && !self.hostmasks.contains(&seen)
        {
            self.hostmasks.push_front(seen);
            self.hostmasks.truncate(MAX_HOSTMASKS);
        }
    }

    pub(super) fn set_offline(&mut self, nick: &str) {
        self.online.remove(nick);
    }

    pub(super) fn set_all_offline(&mut self) {
        self.online.clear();
    }

    pub(super) fn notify(&mut self, connection: &Connection, text: String) {
        for nick in &self.online {
            connection.send(Command::NOTICE(nick.clone(), text.clone()));
        }
        if self.online.is_empty() {
            if self.pending.len() == MAX_PENDING_NOTICES {
                self.pending.pop_front();
            }
            self.pending.push_back(text);
        }
    }
}
