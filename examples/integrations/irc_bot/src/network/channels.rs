//! Tracks the users, the operators and the ban list of each channel.

use std::collections::{BTreeMap, BTreeSet};

use interbot_chat::{Channel, Chat, ListedBan};
use irc_proto::{Command, Message, Response};

use super::Network;
use crate::log;
use crate::settings::BanMode;

#[derive(Default)]
pub(super) struct ChannelState {
    name: String,
    /// Case-folded nicknames.
    users: BTreeSet<String>,
    /// Case-folded nicknames.
    operators: BTreeSet<String>,
    /// The ban list, by case-folded mask.
    bans: BTreeMap<String, ListedBan>,
    has_complete_ban_list: bool,
}

impl Network<'_> {
    pub(super) fn is_operator(&self, channel: &str, nick: &str) -> bool {
        let channel = self.channels.get(&self.fold(channel));
        channel.is_some_and(|channel| channel.operators.contains(&self.fold(nick)))
    }

    pub(super) fn shares_channel_with(&self, nick: &str) -> bool {
        let nick = self.fold(nick);
        let mut channels = self.channels.values();
        channels.any(|channel| channel.users.contains(&nick))
    }

    /// Passes the state of a channel to the chat session.
    pub(super) fn report(&self, chat: &Chat, state: &ChannelState) {
        let mut channel = Channel::new(&state.name);
        channel.announce = self.settings.bans != BanMode::Ignore;
        channel.apply_bans =
            state.has_complete_ban_list && self.is_operator(&state.name, &self.config.nick);
        channel.bans = state.bans.values().cloned().collect();
        channel.max_bans = self.max_bans;
        chat.update_channel(channel);
    }

    pub(super) fn track_channels(&mut self, chat: &Chat, message: &Message) {
        let nick = message.source_nickname().unwrap_or_default();
        match &message.command {
            Command::JOIN(name, ..) if self.is_own(nick) => self.enter(chat, name),
            Command::JOIN(name, ..) => self.add_user(name, nick),
            Command::PART(name, _) => self.remove_user(chat, name, nick),
            Command::KICK(name, user, _) => self.remove_user(chat, name, user),
            Command::QUIT(_) => self.rename_user(nick, None),
            Command::NICK(new) => self.rename_user(nick, Some(new)),
            Command::ERROR(_) => {
                for channel in std::mem::take(&mut self.channels).values() {
                    chat.leave_channel(&channel.name);
                }
            }
            Command::Raw(command, arguments) if command == "MODE" => {
                if let [name, words @ ..] = &arguments[..] {
                    self.update(chat, name, |this, channel| {
                        this.apply_modes(channel, nick, words)
                    });
                }
            }
            Command::Response(response, arguments) => {
                self.track_response(chat, *response, arguments)
            }
            _ => {}
        }
    }

    fn track_response(&mut self, chat: &Chat, response: Response, arguments: &[String]) {
        match (response, arguments) {
            (Response::RPL_NAMREPLY, [_, _, name, users]) => {
                for user in users.split(' ') {
                    self.add_user(name, user.trim_start_matches(['~', '&', '@', '%', '+']));
                }
                self.update(chat, name, |this, channel| {
                    let operators = users
                        .split(' ')
                        .filter_map(|user| user.strip_prefix(['~', '&', '@']));
                    channel
                        .operators
                        .extend(operators.map(|nick| this.fold(nick)));
                })
            }
            (Response::RPL_BANLIST, [_, name, mask, rest @ ..]) => {
                self.update(chat, name, |this, channel| {
                    this.add_ban(channel, mask, rest.first().map_or("", String::as_str));
                })
            }
            (Response::RPL_ENDOFBANLIST, [_, name, ..]) => {
                self.update(chat, name, |this, channel| {
                    channel.has_complete_ban_list = this.settings.bans == BanMode::Apply;
                })
            }
            (Response::ERR_BANLISTFULL, [_, name, rest @ ..]) => {
                // Some servers name the mode instead of the mask.
                let mask = rest
                    .first()
                    .filter(|mask| mask.len() > 1)
                    .and_then(|mask| mask.parse().ok());
                chat.handle_ban_list_full(name, mask.as_ref());
            }
            _ => {}
        }
    }

    fn enter(&mut self, chat: &Chat, name: &str) {
        let channel = ChannelState {
            name: name.to_owned(),
            ..ChannelState::default()
        };
        chat.handle_join(name);
        self.report(chat, &channel);
        self.channels.insert(self.fold(name), channel);
        // WHO finds the owners that are already there.
        self.connection
            .send_in_background(Command::WHO(Some(name.to_owned()), None));
        if self.settings.bans == BanMode::Apply {
            self.connection.send_in_background(Command::Raw(
                "MODE".into(),
                vec![name.to_owned(), "+b".into()],
            ));
        }
    }

    fn add_user(&mut self, name: &str, nick: &str) {
        let (key, nick) = (self.fold(name), self.fold(nick));
        if let Some(channel) = self.channels.get_mut(&key) {
            channel.users.insert(nick);
        }
    }

    fn remove_user(&mut self, chat: &Chat, name: &str, nick: &str) {
        let (key, folded_nick) = (self.fold(name), self.fold(nick));
        if self.is_own(nick) {
            log(&format!(
                "Left {name}. An owner can bring the bot back with /invite {nick} {name}"
            ));
            self.channels.remove(&key);
            chat.leave_channel(name);
        } else if let Some(channel) = self.channels.get_mut(&key) {
            channel.users.remove(&folded_nick);
            channel.operators.remove(&folded_nick);
        }
    }

    /// Gives a user the nickname `new` in all channels, or removes the user from them.
    fn rename_user(&mut self, old: &str, new: Option<&str>) {
        let (old, new) = (self.fold(old), new.map(|nick| self.fold(nick)));
        for channel in self.channels.values_mut() {
            for nicks in [&mut channel.users, &mut channel.operators] {
                if nicks.remove(&old) {
                    nicks.extend(new.clone());
                }
            }
        }
    }

    /// Changes the state of a channel that the bot is in, and reports the result.
    fn update(&mut self, chat: &Chat, name: &str, change: impl FnOnce(&Self, &mut ChannelState)) {
        let key = self.fold(name);
        if let Some(mut channel) = self.channels.remove(&key) {
            change(self, &mut channel);
            self.channels.insert(key.clone(), channel);
            self.report(chat, &self.channels[&key]);
        }
    }

    /// Applies the parameters of a `MODE` after the channel, such as `["-lo", "bob"]`.
    fn apply_modes(&self, channel: &mut ChannelState, setter: &str, words: &[String]) {
        let mut words = words.iter();
        let modes = words.next().map_or("", String::as_str);
        let mut sign = '+';
        let mut has_demoted = false;
        for mode in modes.chars() {
            if matches!(mode, '+' | '-') {
                sign = mode;
            } else if self.has_argument(sign, mode)
                && let Some(argument) = words.next()
            {
                match (sign, mode) {
                    // Admins and founders count as operators. On some servers, `q` is a list.
                    ('+', 'o' | 'a' | 'q') if self.prefix.contains(mode) => {
                        channel.operators.insert(self.fold(argument));
                    }
                    ('-', 'o' | 'a' | 'q') if self.prefix.contains(mode) => {
                        channel.operators.remove(&self.fold(argument));
                        has_demoted = true;
                    }
                    ('+', 'b') => self.add_ban(channel, argument, setter),
                    ('-', 'b') => _ = channel.bans.remove(&self.fold(argument)),
                    _ => {}
                }
            }
        }

        // A list of names shows only the highest rank, so the server must say who has another.
        if has_demoted && self.prefix.contains(['a', 'q']) {
            let names = Command::NAMES(Some(channel.name.clone()), None);
            self.connection.send_in_background(names);
        }
    }

    fn has_argument(&self, sign: char, mode: char) -> bool {
        // The types are lists, settings, settings that are removed without an argument, and flags.
        match self.chanmodes.split(',').position(|it| it.contains(mode)) {
            Some(0 | 1) => true,
            Some(2) => sign == '+',
            _ => self.prefix.contains(mode),
        }
    }

    /// This bot sets no bans but shared ones, so the setter shows which bans it manages.
    fn add_ban(&self, channel: &mut ChannelState, mask: &str, setter: &str) {
        let setter = self.fold(setter.split('!').next().unwrap_or_default());
        let managed = self.is_own(&setter)
            || self
                .settings
                .nicknames()
                .iter()
                .any(|nick| self.fold(nick) == setter);
        channel.bans.insert(
            self.fold(mask),
            ListedBan {
                mask: mask.to_owned(),
                managed,
            },
        );
    }
}
