//! Tracks which owners are online, and holds notices until one is.
//!
//! The server reports that a user has quit or changed nickname only to those who share a channel
//! with that user. So only an owner in one of the bot's channels counts as online. Any other may
//! have left the nickname to a stranger, and the bot checks with `WHOIS` before each notice.

use std::collections::{BTreeSet, VecDeque};

use interbot_chat::Mask;
use irc_proto::Command;

use crate::connection::Connection;

const MAX_PENDING_NOTICES: usize = 20;
const MAX_HOSTMASKS: usize = 16;

#[derive(Default)]
pub(super) struct Owners {
    online: BTreeSet<String>,
    /// The nickname under which the bot has last seen an owner.
    last_nick: Option<String>,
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

    pub(super) fn add_hostmask(&mut self, owner: usize, hostmask: &str) {
        if let Ok(seen) = hostmask.parse().map(|mask| (owner, mask))
            && !self.hostmasks.contains(&seen)
        {
            self.hostmasks.push_front(seen);
            self.hostmasks.truncate(MAX_HOSTMASKS);
        }
    }

    pub(super) fn online(&self) -> &BTreeSet<String> {
        &self.online
    }

    pub(super) fn set_online(&mut self, connection: &Connection, nick: &str) {
        self.online.insert(nick.to_owned());
        self.last_nick = Some(nick.to_owned());
        for text in self.pending.drain(..) {
            connection.send_in_background(Command::NOTICE(nick.to_owned(), text));
        }
    }

    pub(super) fn set_offline(&mut self, nick: &str) {
        self.online.remove(nick);
    }

    /// Sends the oldest notice to an owner who is present now, but in none of the bot's channels.
    pub(super) fn send_one_notice(&mut self, connection: &Connection, nick: &str) {
        self.last_nick = Some(nick.to_owned());
        if let Some(text) = self.pending.pop_front() {
            connection.send(Command::NOTICE(nick.to_owned(), text));
        }
        if !self.pending.is_empty() {
            self.look_for_owner(connection);
        }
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
            self.look_for_owner(connection);
        }
    }

    fn look_for_owner(&self, connection: &Connection) {
        if let Some(nick) = &self.last_nick {
            connection.send_in_background(Command::WHOIS(None, nick.clone()));
        }
    }
}
