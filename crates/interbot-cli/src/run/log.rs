//! The running bot's log on standard output.

use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;

use interbot::api::Event;
use interbot::client::Bot;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::output::{Output, Tone, describe_event, escape_lines, now, time, views};

/// Maximum number of entries that wait for a slow reader. Further ones are dropped.
const QUEUE_LEN: usize = 4_096;
/// How long the program waits at its end for the remaining entries to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

enum Message {
    /// An entry as JSON, and as text that is empty if people need not see it.
    Entry(Value, String),
    Flush(oneshot::Sender<()>),
}

/// Writes on a thread of its own, so that a blocked or closed pipe does not affect the bot.
#[derive(Clone)]
pub(super) struct Log(SyncSender<Message>);

impl Log {
    /// Starts the log. If standard output is reserved for JSON-RPC, it goes to standard error.
    pub(super) fn new(output: Output, is_rpc: bool) -> Self {
        let (sender, messages) = mpsc::sync_channel(QUEUE_LEN);
        std::thread::spawn(move || {
            for message in messages {
                match message {
                    Message::Entry(_, text) if is_rpc => output.note(&text),
                    Message::Entry(value, text) => drop(output.try_print(&value, || text)),
                    Message::Flush(done) => drop(done),
                }
            }
        });
        Self(sender)
    }

    /// Logs a message of the program itself.
    pub(super) fn notice(&self, message: &str) {
        self.entry(
            json!({ "type": "notice", "message": message }),
            Some(escape_lines(message)),
        );
    }

    pub(super) fn entry(&self, value: Value, text: Option<String>) {
        let muted = Tone::Muted.style();
        let text = text.map(|text| format!("{muted}{}{muted:#} {text}", time(now())));
        let _ = self
            .0
            .try_send(Message::Entry(value, text.unwrap_or_default()));
    }

    /// Logs the events of `bot` until it stops.
    pub(super) fn follow(&self, bot: &Bot) {
        let log = self.clone();
        let bot = bot.clone();
        let mut events = bot.events();
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                if let Ok(event) = event {
                    let text = describe_event(&event);
                    let prompt = vote_prompt(&bot, &event).await.unwrap_or_default();
                    log.entry(json!(event), text.map(|text| text + &prompt));
                }
            }
        });
    }

    pub(super) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        let _ = self.0.try_send(Message::Flush(done));
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, flushed).await;
    }
}

/// Returns the request to vote that follows `event`, if it shows a proposal that awaits this bot.
async fn vote_prompt(bot: &Bot, event: &Event) -> Option<String> {
    let (Event::Proposed { proposal } | Event::Reminder { proposal }) = event else {
        return None;
    };
    let is_due = proposal.own_vote.is_none() && views::is_voter(&bot.status().await.ok()?);
    is_due.then(|| {
        format!(
            " Vote with `interbot vote {} yes` or `no`.",
            proposal.number
        )
    })
}
