//! Keeps the bots of a community from answering each other.
//!
//! One bot's answer can be a question to another, which then replies, and so on. IRC does not
//! reliably mark bots, so each session records its nickname in the shared data.

use interbot::api::Error;
use interbot::client::PerAuthor;

use super::Chat;
use crate::commands::describe;
use crate::config::Config;
use crate::message::{Event, Message, Role};
use crate::text;

/// Each member's nickname, under the name of the network in lower case.
const NAMESPACE: &str = "chat-nicks";

impl Chat {
    fn nicks(&self) -> PerAuthor<String> {
        self.bot().per_author(NAMESPACE)
    }

    /// Records this bot's current nickname, once it is a member.
    pub(super) async fn publish_nick(self) -> Result<(), Error> {
        let network = self.config().network.to_ascii_lowercase();
        let bot = self.bot();
        let nicks = self.nicks();

        let publish = async {
            bot.ready().await?;
            let stored = nicks.get(bot.id(), &network).await.ok().flatten();
            // The nickname may have changed meanwhile.
            let nick = self.config().nick;
            if stored.as_ref() != Some(&nick) {
                nicks.put(&network, &nick).await?;
            }
            Ok::<(), Error>(())
        };

        // A bot that may not write is working as intended, so this is no warning.
        if let Err(error) = publish.await {
            tracing::debug!(%error, "cannot record this bot's nickname");
        }
        Ok(())
    }

    /// Returns `true` if a current member has the nickname of the message's sender.
    pub(super) async fn is_from_member(&self, message: &Message) -> bool {
        // A member must not be able to silence an owner by recording the owner's nickname.
        if message.role == Role::Owner {
            return false;
        }
        let network = self.state().config.network.clone();
        self.is_member(&network, &message.nick).await
    }

    /// Returns `true` if a current member has `nick` on `network`.
    pub(super) async fn is_member(&self, network: &str, nick: &str) -> bool {
        let config = self.state().config.clone();
        let sender = config.case_mapping.fold(nick);
        let nicks = self.nicks().get_all(&network.to_ascii_lowercase());
        for entry in nicks.collect_valid().await.unwrap_or_default() {
            if config.case_mapping.fold(&entry.value) == sender
                && self.bot().member(entry.author.id).await.is_ok()
            {
                // A member can silence a user by recording that user's nickname, so the log names
                // the member.
                let member = describe::bot(&entry.author);
                let text = format!("not answering {nick:?}, the nickname of {member}");
                self.state().emit(Event::Log { text });
                return true;
            }
        }
        false
    }
}

/// Returns `true` if `message` is this bot's own, or another bot has marked it.
pub(super) fn is_own_or_marked(message: &Message, config: &Config) -> bool {
    let mapping = config.case_mapping;
    mapping.fold(&message.nick) == mapping.fold(&config.nick)
        || message.text.starts_with(text::BOT_MARK)
}
