//! Translates between IRC messages and the chat layer.

mod channels;
mod owners;

use std::collections::{BTreeMap, BTreeSet};

use interbot_chat::{self as chat, Chat, Config, Event, Line, Role};
use irc_proto::{ChannelExt, Command, Message, Prefix, Response};
use serde::Deserialize;
use serde::de::value::{Error as ValueError, StrDeserializer};

use crate::connection::Connection;
use crate::log;
use crate::settings::{REAL_NAME, Settings};
use channels::ChannelState;
use owners::Owners;

/// The name of a network whose server does not announce one. All integrations use the same.
const DEFAULT_NETWORK: &str = "irc";
/// The line of a `WHOIS` reply that names the user's account. `irc_proto` has no name for it.
const RPL_WHOISACCOUNT: &str = "330";
/// The numerics with which servers refuse a line to a channel or a user.
const REFUSALS: [u16; 13] = [
    401, 403, 404, 415, 439, 442, 477, 486, 489, 494, 531, 707, 716,
];

/// The bot's view of one IRC network.
pub struct Network<'a> {
    settings: &'a Settings,
    connection: &'a Connection,
    /// The settings of the chat session, without the owners.
    config: Config,
    /// The capacity of a channel's ban list, if the server has announced it.
    max_bans: Option<u32>,
    /// The server's `CHANMODES` and `PREFIX`, which say which channel modes have an argument.
    chanmodes: String,
    prefix: String,
    /// The channels that the bot is in, by case-folded name.
    channels: BTreeMap<String, ChannelState>,
    /// The channels that have refused the bot since it has connected or logged in.
    refused_channels: BTreeSet<String>,
    owners: Owners,
    /// Whether the server has ever repeated a token in its reply to `NAMES`.
    has_echoed: bool,
}

impl<'a> Network<'a> {
    pub fn new(settings: &'a Settings, connection: &'a Connection) -> Self {
        let mut config = Config::new(DEFAULT_NETWORK, &settings.nickname);
        config.prefix = settings.prefix.clone().unwrap_or(config.prefix);
        (config.call_offers, config.ping) = (true, true);
        config
            .separate_channels
            .clone_from(&settings.separate_channels);
        config.real_name = Some(REAL_NAME.into());
        // Until the server names the account, protect the most likely one.
        config.account = Some(settings.account().into());
        Self {
            settings,
            connection,
            config,
            max_bans: None,
            chanmodes: "beI,k,l,imnpst".into(),
            prefix: "(qaohv)~&@%+".into(),
            channels: BTreeMap::new(),
            refused_channels: BTreeSet::new(),
            owners: Owners::default(),
            has_echoed: false,
        }
    }

    /// Returns the current settings of the chat session.
    pub fn config(&self) -> Config {
        let mut config = self.config.clone();
        for masks in &self.settings.owners {
            let texts = masks.iter().map(ToString::to_string);
            config.owners.push(texts.collect());
        }
        for (owner, mask) in self.owners.hostmasks() {
            config.owners[*owner].push(mask.to_string());
        }
        config
    }

    /// Carries out an event of the chat session.
    pub fn handle_event(&mut self, chat: &Chat, event: Event) {
        match event {
            Event::Opened => self
                .channels
                .values()
                .for_each(|channel| self.report(chat, channel)),
            Event::Say(line) => {
                let receipt = line.receipt;
                self.connection.send_with_receipt(say(line), receipt);
            }
            Event::Ping { token } => {
                // A bouncer answers a `PING` itself, even without a server. Twitch has no `NAMES`.
                if !self.has_echoed {
                    self.connection.send(Command::PING(token.clone(), None));
                }
                self.connection.send(Command::NAMES(Some(token), None));
            }
            Event::NotifyOwners { text } => {
                log(&text);
                self.owners.notify(self.connection, text);
            }
            Event::Log { text } => log(&text),
            Event::Ban { channel, bans } => {
                self.connection
                    .send(ban_modes(channel, '+', bans.iter().map(|ban| &ban.mask)));
            }
            Event::Unban { channel, masks } => {
                self.connection.send(ban_modes(channel, '-', masks.iter()))
            }
            _ => {}
        }
    }

    /// Handles a message from the server.
    pub fn handle_message(&mut self, chat: &Chat, message: &Message) {
        let nick = message.source_nickname().unwrap_or_default();
        let hostmask = message
            .prefix
            .as_ref()
            .map(Prefix::to_string)
            .unwrap_or_default();
        let is_own = self.is_own(nick);
        let is_owner = !is_own && self.observe_user(&hostmask, account(message));
        let mut present_owner = is_owner.then_some(nick);
        match &message.command {
            Command::JOIN(..) if is_own => self.config.hostmask = Some(hostmask),
            Command::NICK(new) if is_own => {
                self.config.nick.clone_from(new);
                self.config.hostmask = Some(hostmask.replacen(nick, new, 1));
            }
            Command::NICK(new) => {
                self.owners.set_offline(nick);
                present_owner = self
                    .observe_user(&hostmask.replacen(nick, new, 1), account(message))
                    .then_some(new);
            }
            Command::PART(..) | Command::QUIT(_) => present_owner = None,
            Command::INVITE(_, channel) if is_owner => {
                self.connection
                    .send(Command::JOIN(channel.clone(), None, None))
            }
            Command::PONG(first, second) => chat.handle_pong(second.as_ref().unwrap_or(first)),
            Command::ERROR(_) => chat.handle_disconnection(),
            Command::Response(response, arguments) => {
                self.handle_response(chat, *response, arguments)
            }
            Command::Raw(code, arguments) if code == RPL_WHOISACCOUNT => {
                let mapping = self.config.case_mapping;
                if let [_, nick, account, _] = &arguments[..]
                    && self
                        .settings
                        .find_owner("", Some(account), mapping)
                        .is_some()
                {
                    self.handle_present_owner(nick);
                }
            }
            _ => {}
        }
        if let Some(target) = refused_target(&message.command) {
            chat.handle_refusal(target);
        }
        if let Err(error) = chat.configure(self.config()) {
            log(&error.to_string());
        }
        self.track_channels(chat, message);
        self.forget_owners_outside_channels();
        if let Some(nick) = present_owner {
            self.handle_present_owner(nick);
        }
        if let (Command::PRIVMSG(target, text), Some(Prefix::Nickname(_, _, host))) =
            (&message.command, &message.prefix)
            && !text.starts_with('\x01')
        {
            let mut line = chat::Message::private(nick, text);
            // Operators can address a channel as `@#name`.
            let name = target.trim_start_matches(['@', '%']);
            line.channel = name.is_channel_name().then(|| name.to_owned());
            (line.host, line.account) = (Some(host.clone()), account(message).map(Into::into));
            line.role = match (is_owner, self.is_operator(name, nick)) {
                (true, _) => Role::Owner,
                (false, true) => Role::Trusted,
                (false, false) => Role::Visitor,
            };
            chat.handle_message(line);
        }
    }

    fn handle_response(&mut self, chat: &Chat, response: Response, arguments: &[String]) {
        match (response, arguments) {
            (Response::RPL_WELCOME, [nick, ..]) => {
                // A second welcome means that a bouncer has reconnected.
                chat.handle_disconnection();
                (self.config.nick, self.config.hostmask) = (nick.clone(), None);
                self.refused_channels.clear();
                log(&format!("Connected to IRC as {nick}."));
            }
            (Response::RPL_ENDOFNAMES, [_, token, ..]) if token.starts_with("interbot-") => {
                self.has_echoed = true;
                chat.handle_pong(token);
            }
            (Response::RPL_ISUPPORT, [_, tokens @ .., _]) => {
                for (name, value) in tokens.iter().filter_map(|token| token.split_once('=')) {
                    self.handle_isupport(name, value);
                }
            }
            // The server has applied a cloak. Some servers send `user@host`.
            (Response::RPL_HOSTHIDDEN, [nick, host, ..]) => {
                let host = host.rsplit('@').next().unwrap_or(host);
                self.config.hostmask = Some(format!("{nick}!*@{host}"));
            }
            (Response::RPL_LOGGEDIN, [_, _, account, ..]) => {
                self.config.account = Some(account.clone());
                // The first JOIN does not wait for NickServ, and some channels need an account.
                for channel in std::mem::take(&mut self.refused_channels) {
                    log(&format!("Logged in as {account}. Trying {channel} again."));
                    self.connection
                        .send_in_background(Command::JOIN(channel, None, None));
                }
            }
            (Response::RPL_WHOREPLY, [_, _, user, host, _, nick, ..])
            | (Response::RPL_WHOISUSER, [_, nick, user, host, ..]) => {
                let hostmask = format!("{nick}!{user}@{host}");
                if !self.is_own(nick) && self.observe_user(&hostmask, None) {
                    self.handle_present_owner(nick);
                }
            }
            (Response::ERR_NOSUCHNICK, [_, nick, ..]) => self.owners.set_offline(nick),
            (
                Response::ERR_INVITEONLYCHAN
                | Response::ERR_BANNEDFROMCHAN
                | Response::ERR_BADCHANNELKEY
                | Response::ERR_CHANNELISFULL
                | Response::ERR_NOSUCHCHANNEL,
                [_, channel, reason],
            ) => self.handle_refused_join(channel, reason),
            // Most servers use the first for "you need an account", also to refuse a message. The
            // second can refuse a nickname too.
            (Response::ERR_NOCHANMODES | Response::ERR_UNAVAILRESOURCE, [_, channel, reason])
                if channel.is_channel_name()
                    && !self.channels.contains_key(&self.fold(channel)) =>
            {
                self.handle_refused_join(channel, reason)
            }
            _ => {}
        }
    }

    fn handle_refused_join(&mut self, channel: &str, reason: &str) {
        log(&format!("Cannot join {channel}: {reason}"));
        self.refused_channels.insert(channel.to_owned());
    }

    fn handle_isupport(&mut self, name: &str, value: &str) {
        match name {
            "NETWORK" if !value.is_empty() => self.config.network = value.into(),
            "CASEMAPPING" => {
                let mapping = Deserialize::deserialize(StrDeserializer::<ValueError>::new(value));
                self.config.case_mapping = mapping.unwrap_or_default();
            }
            "CHANMODES" => self.chanmodes = value.into(),
            "PREFIX" => self.prefix = value.into(),
            "MODES" => self.config.limits.bans_per_line = value.parse().unwrap_or(3).max(1),
            "MAXLIST" => {
                let mut limits = value.split(',').filter_map(|limit| limit.split_once(':'));
                self.max_bans = limits
                    .find(|(modes, _)| modes.contains('b'))
                    .and_then(|(_, max)| max.parse().ok());
            }
            _ => {}
        }
    }

    /// Returns `true` if the user is an owner, and then protects the hostmask from bans.
    fn observe_user(&mut self, hostmask: &str, account: Option<&str>) -> bool {
        if !hostmask.contains('!') {
            return false;
        }
        let owner = self
            .settings
            .find_owner(hostmask, account, self.config.case_mapping);
        if let Some(owner) = owner {
            self.owners.add_hostmask(owner, hostmask);
        }
        owner.is_some()
    }

    /// Delivers notices to `nick`, which the server has just shown to be an owner's.
    fn handle_present_owner(&mut self, nick: &str) {
        if self.shares_channel_with(nick) {
            self.owners.set_online(self.connection, nick);
        } else {
            self.owners.send_one_notice(self.connection, nick);
        }
    }

    fn forget_owners_outside_channels(&mut self) {
        for nick in self.owners.online().clone() {
            if !self.shares_channel_with(&nick) {
                self.owners.set_offline(&nick);
            }
        }
    }

    fn is_own(&self, nick: &str) -> bool {
        self.fold(nick) == self.fold(&self.config.nick)
    }

    fn fold(&self, name: &str) -> String {
        self.config.case_mapping.fold(name)
    }
}

/// Returns the sender's services account, from the IRCv3 `account` tag.
fn account(message: &Message) -> Option<&str> {
    let tag = message
        .tags
        .iter()
        .flatten()
        .find(|tag| tag.0 == "account")?;
    tag.1.as_deref()
}

/// Returns the channel or nickname to which the server has refused a line.
fn refused_target(command: &Command) -> Option<&str> {
    let (numeric, arguments) = match command {
        Command::Response(response, arguments) => (*response as u16, arguments),
        Command::Raw(name, arguments) => (name.parse().ok()?, arguments),
        _ => return None,
    };
    let target = arguments.get(1).filter(|_| REFUSALS.contains(&numeric))?;
    // ngIRCd's 486 has no argument for the nickname, but ends its text with it.
    target.rsplit(' ').next()
}

fn say(line: Line) -> Command {
    let text = match line.addressee {
        _ if line.action => format!("\x01ACTION {}\x01", line.text),
        _ if line.private => return Command::NOTICE(line.target, line.text),
        Some(nick) => format!("{nick}: {}", line.text),
        None => line.text,
    };
    Command::PRIVMSG(line.target, text)
}

fn ban_modes<'a>(
    channel: String,
    sign: char,
    masks: impl ExactSizeIterator<Item = &'a chat::Mask>,
) -> Command {
    let modes = format!("{sign}{}", "b".repeat(masks.len()));
    Command::Raw(
        "MODE".into(),
        [channel, modes]
            .into_iter()
            .chain(masks.map(ToString::to_string))
            .collect(),
    )
}
