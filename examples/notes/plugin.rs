//! `!tell NICK TEXT` and `!remind SECONDS TEXT`, for several bots in the same channels.
//!
//! Each note is stored once and delivered once. During a partition, or if a bot goes down in the
//! middle of either, it can be delivered twice, but it is not lost.
//!
//! The bot's program opens a `Chat` and sends the lines of its events. It spawns [`Notes::run`] at
//! the start, and [`Notes::on_message`] for every message. `cargo test --test notes` does so in the
//! simulator.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use interbot::prelude::*;
use interbot_chat::{Chat, Message};
use serde::{Deserialize, Serialize};

/// How long a bot that has started waits for absent members, before it delivers without them.
const PATIENCE: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long the others wait for a bot that dies during a delivery.
const LEASE: Duration = Duration::from_secs(5);
/// Notes for users who never return would otherwise fill the bots' quotas.
const LIFETIME: Duration = Duration::from_secs(90 * 86_400);

#[derive(Serialize, Deserialize)]
struct Note {
    channel: String,
    to: String,
    text: String,
    /// When a reminder is due. Any other note waits until its recipient speaks.
    due: Option<UnixMillis>,
}

pub struct Notes<S> {
    bot: Bot,
    chat: Chat,
    log: Log<Note>,
    send: S,
    is_delivering: AtomicBool,
}

impl<S: Fn(String, String) -> F, F: Future<Output = bool>> Notes<S> {
    /// `send(channel, text)` must return `true` only when the line has left the bot.
    /// `Chat::announce` will not do, because a crash loses its queue.
    pub fn new(bot: &Bot, chat: &Chat, send: S) -> Self {
        Self {
            bot: bot.clone(),
            chat: chat.clone(),
            log: bot
                .log("notes")
                .scope(&chat.config().network.to_lowercase()),
            send,
            is_delivering: AtomicBool::new(false),
        }
    }

    /// Delivers notes until the bot stops.
    pub async fn run(&self) -> Result<(), Error> {
        self.catch_up().await?;
        self.keep_delivering().await
    }

    /// Stores a command's note, and delivers those for the sender. Returns `true` if this bot has
    /// stored one. Private messages are ignored, because all members can read the notes.
    pub async fn on_message(&self, message: Message) -> Result<bool, Error> {
        let Some(channel) = message.channel.as_deref().map(str::to_lowercase) else {
            return Ok(false);
        };
        let has_stored = self.store(&channel, &message).await?;

        let nick = message.nick.to_lowercase();
        self.deliver(|note| note.due.is_none() && note.channel == channel && note.to == nick)
            .await?;
        Ok(has_stored)
    }

    async fn store(&self, channel: &str, message: &Message) -> Result<bool, Error> {
        let nick = &message.nick;
        let (to, text, delay) = match message.text.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["!tell", to, text] => (to, format!("Note for {to} from {nick}: {text}"), None),
            ["!remind", seconds, text] => {
                let Ok(seconds) = seconds.parse::<u32>() else {
                    return Ok(false);
                };
                let delay = Duration::from_secs(seconds.into());
                (&**nick, format!("Reminder for {nick}: {text}"), Some(delay))
            }
            _ => return Ok(false),
        };
        let now = self.bot.now().await?.wall;
        let note = Note {
            channel: channel.into(),
            to: to.to_lowercase(),
            text,
            due: delay.map(|delay| UnixMillis(now.0 + delay.as_secs() * 1_000)),
        };

        // A bot that has no link yet would win every claim.
        self.bot.ready().await?;
        let Some(responder) = self.chat.claim(message.clone()).await? else {
            return Ok(false);
        };
        let ttl = delay.unwrap_or_default() + LIFETIME;
        self.log.append_for(&note, ttl).await?;
        responder.reply("Noted.");
        Ok(true)
    }

    /// Waits until all members have confirmed this bot's data. It may still have notes that were
    /// delivered while it was off, and `Bot::ready` waits for only ten seconds if it is alone.
    async fn catch_up(&self) -> Result<(), Error> {
        self.bot.ready().await?;
        let deadline = self.bot.now().await?.instant + PATIENCE;
        while self.bot.now().await?.instant < deadline
            && !self.bot.request(api::CompareData::new()).await?.is_empty()
        {
            self.bot.sleep(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    async fn keep_delivering(&self) -> Result<(), Error> {
        self.is_delivering.store(true, Ordering::Relaxed);
        loop {
            let now = self.bot.now().await?.wall;
            self.deliver(|note| note.due.is_some_and(|due| due <= now))
                .await?;
            self.bot.sleep(POLL_INTERVAL).await?;
        }
    }

    async fn deliver(&self, is_due: impl Fn(&Note) -> bool) -> Result<(), Error> {
        if !self.is_delivering.load(Ordering::Relaxed) {
            return Ok(());
        }
        for record in self.log.scan().collect_valid().await? {
            if is_due(&record.value) {
                self.take(&record.id).await?;
            }
        }
        Ok(())
    }

    /// Sends and removes a note, unless another bot does.
    async fn take(&self, id: &str) -> Result<(), Error> {
        let Some(claim) = self.bot.claim("notes", id, LEASE).await?.won() else {
            return Ok(());
        };
        // The previous holder may have removed the note, and gone down before it reported that.
        if let Some(record) = self.log.get(id).await? {
            // Send first, so that a crash repeats the note and does not lose it.
            if !(self.send)(record.value.channel, record.value.text).await {
                // Dropping the claim lets another bot try.
                return Ok(());
            }
            self.log.remove(id).await?;
        }
        claim.done().await
    }
}

#[cfg(test)]
mod tests;
