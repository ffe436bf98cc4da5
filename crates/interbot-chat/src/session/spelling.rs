//! Finds a key that was stored with the other apostrophe.
//!
//! Phones type `don’t` where keyboards type `don't`, and these are different keys. A command whose
//! key does not exist refers to the other spelling if that does. This also holds for changes, so
//! `learn` cannot hide a locked factoid behind a second one.

use interbot::api::Error;

use super::Chat;
use crate::commands::Command;
use crate::facts::Key;
use crate::message::Message;

/// Returns `text` with the other kind of apostrophe, or `None` if it has neither.
pub(super) fn with_other_apostrophe(text: &str) -> Option<String> {
    if text.contains('’') {
        Some(text.replace('’', "'"))
    } else {
        text.contains('\'').then(|| text.replace('\'', "’"))
    }
}

impl Chat {
    /// Gives the keys of `command` the spelling under which they are stored.
    pub(super) async fn respell(
        &self,
        mut command: Command,
        message: &Message,
    ) -> Result<Command, Error> {
        let (keys, subject) = match &mut command {
            Command::What(key)
            | Command::Learn { key, .. }
            | Command::Forget(key)
            | Command::Lock(key)
            | Command::Unlock(key) => (vec![key], Subject::Factoid),
            Command::Alias { key, target } => (vec![key, target], Subject::Factoid),
            Command::History(key) | Command::Undo { key, .. } => (vec![key], Subject::Versions),
            Command::Karma(Some(key)) | Command::AddKarma { key, .. } => {
                (vec![key], Subject::Score)
            }
            _ => return Ok(command),
        };

        for key in keys {
            if let Some(Ok(other)) = with_other_apostrophe(&key.to_string()).map(Key::try_from)
                && !self.has(subject, key, message).await?
                && self.has(subject, &other, message).await?
            {
                *key = other;
            }
        }
        Ok(command)
    }

    async fn has(&self, subject: Subject, key: &Key, message: &Message) -> Result<bool, Error> {
        Ok(match subject {
            Subject::Factoid => self.facts(message).get(key).await?.is_some(),
            Subject::Versions => self.facts(message).stored(key).await?.is_some(),
            Subject::Score => self.karma(message).get(key).await? != 0,
        })
    }
}

/// What a command looks for under its key.
#[derive(Clone, Copy)]
enum Subject {
    Factoid,
    /// A factoid, even if it is forgotten.
    Versions,
    Score,
}
