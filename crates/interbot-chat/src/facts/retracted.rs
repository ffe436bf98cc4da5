//! A text that its own author has forgotten is *retracted*. It may be a password that was pasted by
//! mistake, so a visitor can neither read nor restore it.

use super::{Fact, FactVersion};
use crate::case::fold;

impl Fact {
    /// Returns `true` if the chat user `nick` has written the text.
    pub(crate) fn is_by(&self, nick: &str) -> bool {
        fold(&self.by) == fold(nick)
    }
}

/// Returns `true` if the version at `index` of `history`, which starts with the current one, has a
/// retracted text.
///
/// If Bob stores a password, corrects a typo beside it, and forgets the factoid, both texts are
/// retracted. So are earlier copies of them.
pub(crate) fn is_retracted(history: &[FactVersion], index: usize) -> bool {
    let Some(fact) = history.get(index).and_then(|it| it.fact.as_ref()) else {
        return false;
    };

    let newer = history[..index].iter().enumerate();
    let mut forgets = newer.filter(|(_, it)| it.fact.is_none() && fact.is_by(&it.user));
    forgets.any(|(position, forget)| {
        // Two bots can have stored the same `forget`, so versions without a text are skipped.
        let earlier = history[position..].iter().filter_map(|it| it.fact.as_ref());
        let mut own_texts = earlier.take_while(|it| it.is_by(&forget.user));
        own_texts.any(|it| it.text == fact.text)
    })
}
