//! Applies the settings `disabled_commands` and `separate_channels`, even if they have a mistake.
//!
//! A malformed item would match nothing, and so protect nothing. Refusing the whole configuration
//! would end the session, and with it answering once. So the session logs the item, and switches
//! off what it may have been meant to protect.

use interbot::api::{Error, ErrorKind};

use super::offers::is_valid_name;
use super::{Chat, State};
use crate::commands::WORD;
use crate::config::{Config, Protocol};
use crate::message::{Event, Message};

impl Config {
    /// Returns `true` if `disabled_commands` has a name that `matches`. Each word of a malformed
    /// item, such as `!learn forget`, counts as a name, and `++` as `karma`.
    pub(crate) fn disables(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.disabled_commands.iter().any(|item| {
            let item = item.to_lowercase().replace("++", " karma ");
            let mut words = item.split(|c: char| !c.is_alphanumeric() && !"-_".contains(c));
            means_all(&item) || words.any(|word| matches(word.trim_start_matches(['-', '_'])))
        })
    }

    /// Returns `true` if `separate_channels` may be meant for a channel that it does not name.
    pub(super) fn may_separate_unlisted(&self) -> bool {
        // Without `ping`, only the form of an item shows that the names are those of IRC or Matrix.
        let mut items = self.separate_channels.iter();
        self.separates("*") || items.any(|it| self.malformed_channels(Some(it)).next().is_some())
    }

    /// Returns a line for the log about each malformed item of `disabled_commands`.
    fn malformed_commands(&self) -> impl Iterator<Item = String> {
        self.disabled_commands.iter().filter_map(|item| {
            let disabled = if means_all(item) {
                "all commands are"
            } else if !item.is_empty() && !is_valid_name(item) {
                "each command that it names is"
            } else {
                return None;
            };
            Some(format!(
                "disabled_commands has {item:?}, but each item must be one command without a \
                 prefix, such as learn; until it is corrected, {disabled} disabled"
            ))
        })
    }

    /// Does the same for `separate_channels`. `channel` is that of the present message, if any.
    fn malformed_channels(&self, channel: Option<&str>) -> impl Iterator<Item = String> {
        // Other platforms have channels with any name, and their integrations often keep the
        // default protocol. So the items are checked only with `ping`, which is for IRC, or if
        // `channel` has the form of IRC or Matrix.
        let has_prefix = channel.is_some_and(|name| name.starts_with(['#', '&', '!']));
        let is_checked = self.protocol != Protocol::Other && (self.ping || has_prefix);

        // An alias, such as `#tea:example.org`, does not match the id of its room.
        let has_room_id = channel.is_some_and(|name| name.starts_with('!'));
        let (prefixes, form) = match self.protocol {
            Protocol::Matrix if has_room_id => (&['!'][..], "room id, which starts with !"),
            _ => (&['#', '&', '+', '!'][..], "channel, such as #tea"),
        };

        let is_well_formed = move |item: &str| {
            let is_one_name = !item.contains(|c: char| c == ',' || c.is_whitespace());
            matches!(item, "" | "*") || (item.starts_with(prefixes) && is_one_name)
        };
        let items = self.separate_channels.iter();
        let malformed = items.filter(move |item| is_checked && !is_well_formed(item));
        malformed.map(move |item| {
            format!(
                "separate_channels has {item:?}, but each item must be one {form}, or a bare *; \
                 until it is corrected, factoids and karma are off in the channels that are not \
                 listed correctly"
            )
        })
    }
}

/// Returns `true` if an item of `disabled_commands` is the command word, or has a wildcard.
fn means_all(item: &str) -> bool {
    item.eq_ignore_ascii_case(WORD) || item.contains('*')
}

impl State {
    /// Names each item that is newly found to be malformed.
    pub(super) fn log_malformed_items(&mut self, channel: Option<&str>) {
        let commands = self.config.malformed_commands();
        let texts: Vec<_> = commands
            .chain(self.config.malformed_channels(channel))
            .collect();
        for text in &texts {
            if !self.malformed_items.contains(text) {
                self.emit(Event::Log { text: text.clone() });
            }
        }
        self.malformed_items = texts;
    }
}

impl Chat {
    /// Fails if `message` would use the common factoids or karma, although a malformed item may be
    /// meant for its channel. A published text cannot be taken back, so this does not guess.
    pub(super) fn check_separate_channels(&self, message: &Message) -> Result<(), Error> {
        let mut state = self.state();
        let channel = message.channel.as_deref();
        let is_common = channel.is_some() && state.separate_channel(message).is_none();
        if !is_common || state.config.malformed_channels(channel).next().is_none() {
            return Ok(());
        }

        // The item may name a secret channel, so only the log has it.
        state.log_malformed_items(channel);
        let message = "factoids and karma are off here, because a setting of this bot is malformed";
        Err(Error::new(ErrorKind::PermissionDenied, message).with_hint("its log has the details"))
    }
}
