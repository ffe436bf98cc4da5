//! The running bot's log on standard output.

use interbot::api::Event;
use interbot::client::Bot;
use serde_json::{Value, json};

use crate::log_queue::LogQueue;
use crate::output::{Output, Tone, describe_event, escape_lines, now, time, views};

/// Queues each entry as JSON, and as text that is empty if people need not see it.
#[derive(Clone)]
pub(super) struct Log(LogQueue<(Value, String)>);

impl Log {
    /// Starts the log. If standard output is reserved for JSON-RPC, it goes to standard error.
    pub(super) fn new(output: Output, is_rpc: bool) -> Self {
        Self(LogQueue::start(move |(value, text): (Value, String)| {
            if is_rpc {
                output.note(&text);
            } else {
                let _ = output.try_print(&value, || text);
            }
        }))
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
        self.0.push((value, text.unwrap_or_default()));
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
        let queue = self.0.clone();
        let _ = tokio::task::spawn_blocking(move || queue.flush()).await;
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
