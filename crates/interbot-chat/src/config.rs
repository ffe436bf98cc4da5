//! What an integration tells the chat layer about its bot and its channels.

use serde::{Deserialize, Serialize};

use crate::case::CaseMapping;

json_types! {
    "ChatConfig":
    /// The settings of one bot on one chat network.
    #[serde(deny_unknown_fields)]
    #[non_exhaustive]
    pub struct Config {
        /// The name of the network, such as `libera` or `matrix`. Case is ignored. All bots on a
        /// network must use the same name, or each of them answers.
        pub network: String,
        /// The bot's current nickname. A message that starts with it and `:` or `,` is a command.
        pub nick: String,
        /// The chat protocol, which determines the masks that apply. Defaults to IRC.
        #[serde(default)]
        pub protocol: Protocol,
        /// The bot's `nick!user@host`. Bans by host are not set until it is known.
        pub hostmask: Option<String>,
        /// The bot's services account if it is logged in, or its Matrix user id.
        pub account: Option<String>,
        /// The bot's IRC real name. Bans by real name are not set unless it is known.
        pub real_name: Option<String>,
        /// The users that no ban may match, such as the bot's owners. Each is a list of that user's
        /// hostmasks, accounts (`$a:ann`), real names (`$r:Ann`) or Matrix user ids. Add the IP
        /// address behind a cloak too, because servers match both.
        ///
        /// A wildcard protects every user that it matches, so `*!*@home.example` rules out all bans
        /// by nickname. Bans by host are set only if each list has a hostmask, bans by account only
        /// if each has an account, and bans by real name only if each has a real name. An empty
        /// list prevents all bans. So does a mask that is malformed or an unknown extban, which a
        /// `log` event then names.
        #[serde(default)]
        pub owners: Vec<Vec<String>>,
        /// The server's `CASEMAPPING`. Defaults to `rfc1459`.
        #[serde(default)]
        pub case_mapping: CaseMapping,
        /// The text that marks a message as a command. Defaults to `!`. If it is empty, the bot
        /// must be addressed.
        #[serde(default = "default_prefix")]
        pub prefix: String,
        /// Commands that this bot ignores, for example because another plugin has the same name.
        /// Disabling `karma` also disables `name++`. Disabling `learn` or `forget` also disables
        /// the commands that can have the same effect, and `offers` those of all other members.
        ///
        /// Each item is one name without a prefix. A `log` event names any other, and each word in
        /// it counts as a name. One that contains `*` disables all commands.
        #[serde(default)]
        pub disabled_commands: Vec<String>,
        /// If `true`, all commands except those for factoids and karma need the word `interbot` in
        /// front, which leaves their names to the bot's other plugins. Defaults to `false`.
        #[serde(default)]
        pub require_command_word: bool,
        /// Whether the commands for shared factoids are on. Defaults to `true`.
        #[serde(default = "enabled")]
        pub factoids: bool,
        /// Whether `karma` and `name++` are on. Defaults to `true`.
        #[serde(default = "enabled")]
        pub karma: bool,
        /// Whether the commands and notices about shared bans are on. Defaults to `true`.
        #[serde(default = "enabled")]
        pub bans: bool,
        /// The commands of this bot's own plugins that the users of all other bots may run. Their
        /// names, with a space between each two, may have 255 bytes.
        #[serde(default)]
        pub offers: Vec<Offer>,
        /// If `true`, a command in a channel that the session does not know runs at a member that
        /// offers it. The integration must then leave out the commands that it handles itself.
        /// Defaults to `false`.
        #[serde(default)]
        pub call_offers: bool,
        /// `true` if the integration carries out `ping` events, and reports its joins, pongs, sent,
        /// throttled and refused lines, and disconnections. Set it on IRC: otherwise a muted bot
        /// silences the others, and a channel's replayed history is executed. `say_once` needs it
        /// on any network. Defaults to `false`.
        #[serde(default)]
        pub ping: bool,
        /// The channels that have factoids and karma of their own, or `*` for all. Other channels
        /// and private messages use the common ones, unless another member in such a channel lists it.
        ///
        /// On IRC and Matrix, a `log` event names an item that cannot be a channel, such as `tea`,
        /// `#tea,` or the alias of a room. Factoids and karma are then off in all channels that are
        /// not listed. Without `ping`, the item is logged when it first causes a refusal.
        #[serde(default)]
        pub separate_channels: Vec<String>,
        /// Thresholds and rate limits.
        #[serde(default)]
        pub limits: Limits,
    }

    "ChatOffer":
    /// A command that the owner wants to offer to the other bots.
    #[serde(deny_unknown_fields)]
    pub struct Offer {
        /// The name without a prefix: at most 32 bytes of letters, digits, `-` and `_`. Case is
        /// ignored.
        pub name: String,
        /// Why the integration refuses the offer, such as `no plugin has it`. The owners are told.
        pub refusal: Option<String>,
    }

    "ChatProtocol":
    /// A chat protocol.
    #[derive(Copy, Default)]
    #[non_exhaustive]
    pub enum Protocol {
        /// IRC. Hostmasks and extbans apply.
        #[default]
        Irc,
        /// Matrix. Masks of the form `@user:server` apply.
        Matrix,
        /// Any other platform. No ban applies.
        Other,
    }

    "ChatLimits":
    /// Thresholds and rate limits.
    ///
    /// The daily limits apply to each visitor, identified by account or else by host. All visitors
    /// together get ten times as much. They are kept in memory, and reset when the session ends.
    #[derive(Copy)]
    #[serde(default, deny_unknown_fields)]
    #[non_exhaustive]
    pub struct Limits {
        /// The number of voters that must endorse a ban before it is active, at least 1. Defaults
        /// to 2.
        pub ban_threshold: u32,
        /// The maximum number of masks in one `ban` or `unban` event, at least 1: the server's
        /// `MODES`. Defaults to 3.
        pub bans_per_line: u32,
        /// The number of lines that the bot may send at once, at least 1. Defaults to 4.
        pub line_burst: u32,
        /// The time between lines after a burst. Defaults to 2 seconds.
        pub line_interval_ms: u64,
        /// The number of changes to factoids that a visitor may make per day. Defaults to 30.
        pub edits_per_day: u32,
        /// How many of those may overwrite or forget a text, other than the visitor's own of the
        /// last day. Defaults to 10.
        pub removals_per_day: u32,
        /// The number of karma changes that a visitor may make per day. Defaults to 30.
        pub karma_per_day: u32,
    }

    "ChatChannel":
    /// The state of a channel or room that the bot is in.
    #[serde(deny_unknown_fields)]
    #[non_exhaustive]
    pub struct Channel {
        /// The name of the channel, or the id of the room.
        pub name: String,
        /// If `true`, changes of shared bans are announced here. Defaults to `false`.
        #[serde(default)]
        pub announce: bool,
        /// If `true`, `ban` and `unban` events keep the channel's ban list up to date. Set it only
        /// while the bot has the privilege and `bans` is complete. Defaults to `false`.
        #[serde(default)]
        pub apply_bans: bool,
        /// The channel's current ban list. A shared ban that an operator removes from it is not set
        /// again, even after a restart, unless an owner endorses it again or the mask was there first.
        #[serde(default)]
        pub bans: Vec<ListedBan>,
        /// The capacity of the ban list: the server's `MAXLIST`. By default it is unlimited.
        pub max_bans: Option<u32>,
    }

    "ChatListedBan":
    /// An entry of a channel's ban list.
    #[serde(deny_unknown_fields)]
    pub struct ListedBan {
        /// The mask as the server lists it.
        pub mask: String,
        /// `true` if the integration set it because of a `ban` event, in this run or an earlier
        /// one. Only such bans are ever removed. Defaults to `false`.
        #[serde(default)]
        pub managed: bool,
    }
}

fn enabled() -> bool {
    true
}

fn default_prefix() -> String {
    "!".into()
}

impl Config {
    /// Returns the default settings for a bot with this nickname on this network.
    pub fn new(network: impl Into<String>, nick: impl Into<String>) -> Self {
        Self {
            network: network.into(),
            nick: nick.into(),
            protocol: Protocol::default(),
            hostmask: None,
            account: None,
            real_name: None,
            owners: Vec::new(),
            case_mapping: CaseMapping::default(),
            prefix: default_prefix(),
            disabled_commands: Vec::new(),
            require_command_word: false,
            factoids: true,
            karma: true,
            bans: true,
            offers: Vec::new(),
            call_offers: false,
            ping: false,
            separate_channels: Vec::new(),
            limits: Limits::default(),
        }
    }

    /// Returns `true` if `separate_channels` covers `channel`.
    pub(crate) fn separates(&self, channel: &str) -> bool {
        let folded = self.case_mapping.fold(channel);
        let matches = |name: &String| name == "*" || self.case_mapping.fold(name) == folded;
        self.separate_channels.iter().any(matches)
    }

    pub(crate) fn validate(&self) -> Result<(), interbot::api::Error> {
        let Limits {
            ban_threshold,
            bans_per_line,
            line_burst,
            ..
        } = self.limits;

        if self.network.is_empty() {
            return Err(crate::invalid("the network name is empty"));
        }
        if [ban_threshold, bans_per_line, line_burst].contains(&0) {
            return Err(crate::invalid(
                "ban_threshold, bans_per_line and line_burst must be at least 1",
            ));
        }
        Ok(())
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            ban_threshold: 2,
            bans_per_line: 3,
            line_burst: 4,
            line_interval_ms: 2_000,
            edits_per_day: 30,
            removals_per_day: 10,
            karma_per_day: 30,
        }
    }
}

impl Channel {
    /// Returns a channel in which bans are neither announced nor applied.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            announce: false,
            apply_bans: false,
            bans: Vec::new(),
            max_bans: None,
        }
    }
}
