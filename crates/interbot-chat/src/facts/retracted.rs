//! A text that its own author has forgotten is *retracted*. It may be a password that was pasted by
//! mistake, so a visitor can neither read nor restore it.
//!
//! Suppose that Bob stores a password, forgets it, and stores the right text. A bot that is off
//! meanwhile receives only the last version, and sees no `forget`. A text that its author has
//! replaced therefore counts as retracted too, except at the bot that knows better.

use interbot::{BotId, UnixMillis};

use super::{FORGOTTEN_TTL, Fact, FactVersion};
use crate::case::fold;

impl Fact {
    /// Returns `true` if the chat user `nick` has written the text.
    pub(crate) fn is_by(&self, nick: &str) -> bool {
        !nick.is_empty() && fold(&self.by) == fold(nick)
    }
}

/// Returns the indices of the versions with retracted texts. `history` starts with the current one,
/// and is that of the bot `local`.
///
/// If Bob corrects a typo beside his password before he forgets it, both texts are retracted. So are
/// earlier copies of them.
pub(super) fn retracted(history: &[FactVersion], local: BotId, now: UnixMillis) -> Vec<usize> {
    let may_follow_a_forget = |version: &FactVersion| {
        // The bot that has stored a text keeps the previous version for this long.
        let age_ms = now.0.saturating_sub(version.written_at.0);
        let is_recent = u128::from(age_ms) < FORGOTTEN_TTL.as_millis();
        !(version.bot.id == local && is_recent)
    };

    let mut texts = Vec::new();
    let mut indices = Vec::new();
    for (index, version) in history.iter().enumerate() {
        if version
            .fact
            .as_ref()
            .is_some_and(|it| texts.contains(&&it.text))
        {
            indices.push(index);
        }

        // A version with an editor only locks, unlocks or restores a text.
        let retracts = match &version.fact {
            Some(fact) => fact.editor.is_none() && may_follow_a_forget(version),
            None => true,
        };
        if retracts {
            // Two bots can have stored the same `forget`, so versions without a text are skipped.
            let earlier = history[index + 1..]
                .iter()
                .filter_map(|it| it.fact.as_ref());
            let own = earlier.take_while(|it| it.is_by(&version.user));
            texts.extend(own.map(|it| &it.text));
        }
    }
    indices
}
