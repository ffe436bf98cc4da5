//! `!tell NICK TEXT` and `!remind SECONDS TEXT`, for several bots in the same channels.
//!
//! Each note is stored once and delivered once. During a partition, or if a bot goes down in the
//! middle of either, it can be delivered twice, but it is not lost.
//!
//! The bot's program opens a `Chat` and sends the lines of its events. It spawns [`Notes::run`] at
//! the start, and [`Notes::on_message`] for every message, as `cargo test --test notes` does.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use interbot::prelude::*;
use interbot_chat::{Chat, Message};

const SECOND: Duration = Duration::from_secs(1);
/// Notes for users who never return would otherwise fill the bots' quotas.
const LIFETIME: Duration = Duration::from_secs(90 * 86_400);

#[derive(serde::Serialize, serde::Deserialize)]
struct Note {
    channel: String,
    to: String,
    text: String,
    /// When a reminder is due, in Unix milliseconds. Other notes wait until their recipient speaks.
    due: Option<u64>,
}

pub struct Notes<S> {
    bot: Bot,
    chat: Chat,
    log: Log<Note>,
    send: S,
    /// How long a bot that has started waits for absent members, before it delivers without them.
    patience: Duration,
    has_caught_up: AtomicBool,
}

impl<S: Fn(String, String) -> F, F: Future<Output = bool>> Notes<S> {
    /// `send(channel, text)` must return `true` only when the line has left the bot.
    /// `Chat::announce` will not do, because a crash loses its queue.
    pub fn new(bot: &Bot, chat: &Chat, send: S) -> Self {
        let network = chat.config().network.to_lowercase();
        Self {
            bot: bot.clone(),
            chat: chat.clone(),
            log: bot.log("notes").scope(&network),
            send,
            patience: 600 * SECOND,
            has_caught_up: AtomicBool::new(false),
        }
    }

    /// Delivers notes until the bot stops.
    pub async fn run(&self) -> Result<(), Error> {
        // This bot may still have notes that were delivered while it was off. Alone, it is ready
        // after ten seconds, so wait until all members have confirmed its data.
        self.bot.ready().await?;
        let deadline = self.bot.now().await?.instant + self.patience;
        while self.bot.now().await?.instant < deadline
            && !self.bot.request(api::CompareData::new()).await?.is_empty()
        {
            self.bot.sleep(5 * SECOND).await?;
        }
        self.has_caught_up.store(true, Ordering::Relaxed);

        loop {
            let now = self.bot.now().await?.wall.0;
            let is_due = |note: &Note| note.due.is_some_and(|due| due <= now);
            self.deliver(is_due).await?;
            self.bot.sleep(5 * SECOND).await?;
        }
    }

    /// Delivers the sender's notes, and stores that of a command. Returns `true` if this bot has
    /// stored one. Private messages are ignored, because all members can read the notes.
    pub async fn on_message(&self, message: Message) -> Result<bool, Error> {
        let Some(channel) = message.channel.as_deref().map(str::to_lowercase) else {
            return Ok(false);
        };
        let nick = message.nick.to_lowercase();
        self.deliver(|note| note.due.is_none() && note.channel == channel && note.to == nick)
            .await?;

        let (to, text, delay) = match message.text.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["!tell", to, text] => (to, format!("Note for {to} from {nick}: {text}"), None),
            ["!remind", seconds, text] => match seconds.parse::<u32>() {
                Ok(delay) => (&*nick, format!("Reminder for {nick}: {text}"), Some(delay)),
                Err(_) => return Ok(false),
            },
            _ => return Ok(false),
        };
        let now = self.bot.now().await?.wall.0;
        let note = Note {
            channel,
            to: to.to_lowercase(),
            text,
            due: delay.map(|seconds| now + u64::from(seconds) * 1_000),
        };

        // A bot that has just started has no link yet. It would win its own claim, or miss another
        // bot's and store the note again. So wait until this bot is ready, and others have linked.
        self.bot.ready().await?;
        self.bot.sleep(SECOND).await?;
        let Some(responder) = self.chat.claim(message).await? else {
            return Ok(false);
        };
        let ttl = delay.unwrap_or(0) * SECOND + LIFETIME;
        self.log.append_for(&note, ttl).await?;
        responder.reply("Noted.");
        Ok(true)
    }

    async fn deliver(&self, is_due: impl Fn(&Note) -> bool) -> Result<(), Error> {
        if !self.has_caught_up.load(Ordering::Relaxed) {
            return Ok(());
        }
        let records = self.log.scan().collect_valid().await?;
        for record in records.into_iter().filter(|record| is_due(&record.value)) {
            let Some(claim) = self.bot.claim("notes", &record.id, 5 * SECOND).await?.won() else {
                continue;
            };
            // Read the note again, because an earlier holder may have removed it. Send it first, so
            // that a crash does not lose it. If that fails, dropping the claim lets others try.
            if self.log.get(&record.id).await?.is_some()
                && (self.send)(record.value.channel, record.value.text).await
            {
                self.log.remove(&record.id).await?;
                claim.done().await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
