//! Finds a key that was stored with the other apostrophe.
//!
//! Phones type `don’t` where keyboards type `don't`, and these are different keys. A lookup that
//! finds nothing tries the other spelling. A change applies only to the key as it was typed.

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
    /// Gives the key of a lookup the spelling under which it is stored. A new factoid gets that of
    /// a locked one, so that it is refused instead of hiding that.
    pub(super) async fn respell(
        &self,
        mut command: Command,
        message: &Message,
    ) -> Result<Command, Error> {
        let (key, subject) = match &mut command {
            Command::What(key) => (key, Subject::Factoid),
            Command::Learn { key, .. } | Command::Alias { key, .. } => (key, Subject::Lock),
            Command::History(key) => (key, Subject::Versions),
            Command::Karma(Some(key)) => (key, Subject::Score),
            _ => return Ok(command),
        };
        let Some(Ok(other)) = with_other_apostrophe(&key.to_string()).map(Key::try_from) else {
            return Ok(command);
        };

        let (facts, karma) = (self.facts(message), self.karma(message));
        let means_other = match subject {
            Subject::Factoid => {
                facts.get(key).await?.is_none() && facts.get(&other).await?.is_some()
            }
            Subject::Lock => {
                facts.get(key).await?.is_none()
                    && facts.get(&other).await?.is_some_and(|fact| fact.locked)
            }
            Subject::Versions => {
                facts.stored(key).await?.is_none() && facts.stored(&other).await?.is_some()
            }
            Subject::Score => karma.get(key).await? == 0 && karma.get(&other).await? != 0,
        };
        if means_other {
            *key = other;
        }
        Ok(command)
    }
}

/// What a command looks for under the other spelling.
enum Subject {
    Factoid,
    Lock,
    /// A factoid, even if it is forgotten.
    Versions,
    Score,
}
