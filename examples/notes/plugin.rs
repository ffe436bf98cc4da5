//! `!tell NICK TEXT` and `!remind SECONDS TEXT`, for several bots in the same channels.
//!
//! Each note is stored once and delivered once. It can be delivered twice, but is not lost, during
//! a partition, if a bot goes down or is suspended in the middle of either step, or if a bot
//! returns with old data while the one that delivered stays off for longer than the patience: ten
//! minutes after a start, and 30 seconds after a suspension.
//!
//! While any member is off, a bot delivers nothing in its first ten minutes, and waits 30 seconds
//! before each later delivery. A delivered note stays in every member's history for 30 days.
//!
//! The bot's program opens a `Chat` and sends the lines of its events. It spawns [`Notes::run`] at
//! the start, and [`Notes::on_message`] for every message, as `cargo test --test notes` does.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use interbot::prelude::*;
use interbot_chat::{Chat, Message};

const SECOND: Duration = Duration::from_secs(1);
/// How long a bot waits for absent members after its start, before it delivers without them.
const START_PATIENCE: Duration = Duration::from_secs(600);
/// How long it waits for them before each delivery.
const PATIENCE: Duration = Duration::from_secs(30);
/// Notes for users who never return would otherwise fill the bots' quotas.
const LIFETIME: Duration = Duration::from_hours(90 * 24);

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
    start_patience: Duration,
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
            start_patience: START_PATIENCE,
            has_caught_up: AtomicBool::new(false),
        }
    }

    /// Delivers notes until the bot stops.
    pub async fn run(&self) -> Result<(), Error> {
        self.bot.ready().await?;
        self.catch_up(self.start_patience).await?;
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
        // Store first, because a delivery can wait for long.
        let has_stored = self.store(message, &channel, &nick).await;
        self.deliver(|note| note.due.is_none() && note.channel == channel && note.to == nick)
            .await?;
        has_stored
    }

    async fn store(&self, message: Message, channel: &str, nick: &str) -> Result<bool, Error> {
        let (to, text, delay) = match message.text.splitn(3, ' ').collect::<Vec<_>>()[..] {
            [_, first, text] if first.is_empty() || text.trim().is_empty() => return Ok(false),
            ["!tell", to, text] => (to, format!("Note for {to} from {nick}: {text}"), None),
            ["!remind", seconds, text] => match seconds.parse::<u32>() {
                Ok(delay) => (nick, format!("Reminder for {nick}: {text}"), Some(delay)),
                Err(_) => return Ok(false),
            },
            _ => return Ok(false),
        };
        let now = self.bot.now().await?.wall.0;
        let note = Note {
            channel: channel.into(),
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
        let mut records = self.log.scan().collect_valid().await?;
        records.retain(|record| is_due(&record.value));
        if !records.is_empty() {
            self.catch_up(PATIENCE).await?;
        }
        for record in records {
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

    /// Waits until all members have confirmed this bot's data, which may still have notes that were
    /// delivered while it was off or suspended. `ready` takes only ten seconds if the bot is alone.
    async fn catch_up(&self, patience: Duration) -> Result<(), Error> {
        // Count the attempts, because a deadline could pass during a suspension.
        for _ in 0..patience.as_secs() {
            if self.bot.request(api::CompareData::new()).await?.is_empty() {
                break;
            }
            self.bot.sleep(SECOND).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
