//! The running bot's log on standard output.

use interbot::api::{Event, Status};
use interbot::client::Bot;
use serde_json::{Value, json};

use crate::error::Result;
use crate::log_queue::LogQueue;
use crate::output::{
    Output, Tone, bot_options, complete_commands, describe_event, escape_lines, now, time, views,
};

/// Queues each entry as JSON, and as text that is empty if people need not see it.
#[derive(Clone)]
pub(super) struct Log(LogQueue<(Value, String)>);

impl Log {
    /// Starts the log. If standard output is reserved for JSON-RPC, it goes to standard error.
    pub(super) fn new(output: Output, is_rpc: bool) -> Self {
        Self(LogQueue::start(move |(value, text): (Value, String)| {
            if is_rpc {
                output.completed_note(&text);
            } else {
                let _ = output.try_print(&value, || text);
            }
        }))
    }

    /// Logs a message of the program itself.
    pub(super) fn notice(&self, message: &str) {
        let message = complete_commands(message);
        self.entry(
            json!({ "type": "notice", "message": message }),
            Some(escape_lines(&message)),
        );
    }

    pub(super) fn entry(&self, value: Value, text: Option<String>) {
        let muted = Tone::Muted.style();
        let text = text.map(|text| format!("{muted}{}{muted:#} {text}", time(now())));
        self.0.push((value, text.unwrap_or_default()));
    }

    /// Passes the status of `bot` to `announce`, and then logs its events in the background until
    /// it stops.
    pub(super) async fn follow(&self, bot: &Bot, announce: impl FnOnce(&Status)) -> Result<()> {
        // The bot is already running. Subscribe first, so that no event after the status is missed.
        let mut events = bot.events();
        announce(&bot.status().await?);

        let log = self.clone();
        let bot = bot.clone();
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                if let Ok(event) = event {
                    let text = describe_event(&event);
                    let prompt = vote_prompt(&bot, &event).await.unwrap_or_default();
                    log.entry(json!(event), text.map(|text| text + &prompt));
                }
            }
        });
        Ok(())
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
            " Vote with `interbot vote {} yes{}` or `no`.",
            proposal.number,
            bot_options()
        )
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use interbot::api::ProposedChange;
    use tokio::runtime::Handle;
    use tokio::task::block_in_place;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn event_during_the_announcement_is_logged() {
        let dir = tempfile::tempdir().unwrap();
        let builder = interbot_host::Builder::new(dir.path()).name("ann");
        let bot = builder.create().start().await.unwrap();
        let (sender, entries) = mpsc::channel();
        let log = Log(LogQueue::start(move |(entry, _)| drop(sender.send(entry))));

        let decide = async {
            let mut events = bot.events();
            let change = ProposedChange::rename("ann", "anna");
            bot.propose(change, "").await.unwrap();
            while !matches!(events.next().await.unwrap(), Ok(Event::Decided { .. })) {}
        };
        let announce = |_: &Status| block_in_place(|| Handle::current().block_on(decide));
        log.follow(&bot, announce).await.unwrap();

        // The entries end when the bot has stopped and the log is dropped.
        bot.stop().await.unwrap();
        drop(log);
        assert!(entries.iter().any(|entry| entry["type"] == "decided"));
    }
}
