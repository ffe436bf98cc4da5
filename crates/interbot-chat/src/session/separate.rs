//! Makes a channel that is separate at one of its bots separate at all of them.
//!
//! Any bot in a channel may execute a `learn`, so one that lacked the setting would publish some of
//! the channel's factoids. A bot that has the setting therefore writes a *record*, which the others
//! read before each command about factoids or karma. It is in a map, so that any owner can delete
//! the record of a bot that has gone.

use std::collections::BTreeSet;

use futures_channel::mpsc::Receiver;
use futures_util::StreamExt;
use interbot::api::{self, Error};

use super::{Chat, Signal, State};
use crate::commands::describe;
use crate::message::{Event, Message};
use crate::text::{fold_channel, hash};

/// A key names a channel and the bot that asks, and its value the network.
const NAMESPACE: &str = "chat-separate-channels";

/// Both sets have case-folded names.
pub(super) struct SeparateChannels {
    /// The channels in which the bot has been, and that its own settings keep separate.
    own: BTreeSet<String>,
    /// The other channels that had a record at their latest command.
    followed: BTreeSet<String>,
    wake: Signal,
}

impl SeparateChannels {
    pub(super) fn new() -> (Self, Receiver<()>) {
        let (wake, signals) = Signal::new();
        let channels = Self {
            own: BTreeSet::new(),
            followed: BTreeSet::new(),
            wake,
        };
        (channels, signals)
    }
}

impl State {
    /// Notes that the bot is in `channel`, which is then recorded if it is separate.
    pub(super) fn note_channel(&mut self, channel: &str) {
        if self.config.separates(channel) && self.separate.own.insert(fold_channel(channel)) {
            self.separate.wake.raise();
        }
    }

    /// Applies new settings to the records.
    pub(super) fn review_separate_channels(&mut self) {
        self.separate.own.clear();
        self.separate.wake.raise();
        let reported = self.channels.values().map(|it| it.channel.name.clone());
        for channel in Vec::from_iter(reported.chain(self.joined.names())) {
            self.note_channel(&channel);
        }
    }

    /// Returns the channel of `message` if that has factoids and karma of its own.
    pub(super) fn separate_channel<'a>(&self, message: &'a Message) -> Option<&'a str> {
        message.channel.as_deref().filter(|channel| {
            self.config.separates(channel)
                || self.separate.followed.contains(&fold_channel(channel))
        })
    }
}

impl Chat {
    /// Finds out whether a record makes `channel` separate, and logs when that changes.
    pub(super) async fn follow_separation(&self, channel: &str) -> Result<(), Error> {
        if self.state().config.separates(channel) {
            return Ok(());
        }
        let scan = api::Scan::new(NAMESPACE).with_prefix(self.record_prefix(channel));
        let records = self.bot().request(scan).await?.items;

        let state = &mut *self.state();
        let followed = &mut state.separate.followed;
        if records.is_empty() {
            if followed.remove(&fold_channel(channel)) {
                let text = format!("{channel:?} uses the common factoids and karma again");
                state.emit(Event::Log { text });
            }
        } else if followed.insert(fold_channel(channel)) {
            for record in records {
                let text = format!(
                    "{channel:?} has factoids and karma of its own, as {} has asked with the key {:?} \
                     in {NAMESPACE}",
                    describe::bot(&record.author),
                    record.key
                );
                state.emit(Event::Log { text });
            }
        }
        Ok(())
    }

    /// Keeps this bot's records for the network equal to its settings.
    pub(super) async fn publish_separation(self, mut signals: Receiver<()>) -> Result<(), Error> {
        loop {
            // A bot that may not write is working as intended, so this is no warning.
            if let Err(error) = self.update_records().await {
                tracing::debug!(%error, "cannot record the separate channels");
                // The next message in each channel causes another attempt.
                self.state().separate.own.clear();
            }
            signals.next().await.ok_or_else(Error::stopped)?;
        }
    }

    async fn update_records(&self) -> Result<(), Error> {
        let bot = self.bot();
        bot.ready().await?;
        let records = bot.map::<String>(NAMESPACE);
        let stored = records.scan("").collect_valid().await?;

        let config = self.config();
        let network = hash(&config.network.to_ascii_lowercase(), 8);
        let key_of = |channel: &String| format!("{}{}", self.record_prefix(channel), bot.id());
        let own = stored.iter().filter(|it| it.author.id == bot.id());
        let stored = BTreeSet::from_iter(own.filter(|it| it.value == network).map(|it| &it.key));

        let visited = self.state().separate.own.clone();
        for key in Vec::from_iter(visited.iter().map(key_of)) {
            if !stored.contains(&key) {
                records.put(&key, &network).await?;
            }
        }

        // A record does not reveal its channel, so it is compared with each one that is listed.
        if !config.may_separate_unlisted() {
            let listed = BTreeSet::from_iter(config.separate_channels.iter().map(key_of));
            for key in stored {
                if !listed.contains(key) {
                    records.delete(key).await?;
                }
            }
        }
        Ok(())
    }

    fn record_prefix(&self, channel: &str) -> String {
        format!("{}/", hash(&self.group(channel), 32))
    }
}
