//! `!tell NICK TEXT` and `!remind SECONDS TEXT`, for several bots.
//!
//! Each note is stored once, and delivered once by a bot that is in its channel. It is not lost, but
//! can be stored twice during a partition or if a bot goes down just then, and delivered twice in
//! the cases that [`Chat::say_once`] lists. It stays in every member's history for 30 days.
//!
//! The bot's program opens a `Chat` with `Config::ping`, and reports its channels and lines. It
//! spawns [`Notes::run`] at the start, and [`Notes::on_message`] for every message, as
//! `cargo test --test notes` does.

use std::time::Duration;

use interbot::prelude::*;
use interbot_chat::{Chat, Message};

const SECOND: Duration = Duration::from_secs(1);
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

pub struct Notes {
    bot: Bot,
    chat: Chat,
    log: Log<Note>,
}

impl Notes {
    pub fn new(bot: &Bot, chat: &Chat) -> Self {
        let network = chat.config().network.to_lowercase();
        Self {
            bot: bot.clone(),
            chat: chat.clone(),
            log: bot.log("notes").scope(&network),
        }
    }

    /// Delivers reminders until the bot stops.
    pub async fn run(&self) -> Result<(), Error> {
        self.bot.ready().await?;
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
        let mut records = self.log.scan().collect_valid().await?;
        records.retain(|record| is_due(&record.value));
        for record in records {
            let note = &record.value;
            let key = format!("note {}", record.id);
            if self.chat.say_once(&note.channel, &key, &note.text).await? {
                // A reader may not remove the note, and leaves that to the others.
                let _ = self.log.remove(&record.id).await;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
