//! The texts that wait for a friend to answer a call.

use alloc::vec::Vec;

use bytes::Bytes;
use interbot::{BotId, Now};

use super::Cluster;
use super::events::{ClusterError, ClusterEvent};
use super::message::MAX_TEXT_LEN;

/// Maximum number of texts that wait for a session with one friend.
pub const MAX_UNSENT_TEXTS: usize = 16;

impl Cluster {
    /// Sends `text` to a friend. If there is no session, this bot [calls](Self::call) the friend,
    /// and keeps the text for up to a minute.
    ///
    /// The friend's bot receives the text at most once. Unless it acknowledges the text, this bot
    /// emits [`ClusterEvent::TextUnsent`] or [`ClusterEvent::TextUnconfirmed`]. Texts are kept in
    /// memory only, so check [`unsent_texts`](Self::unsent_texts) and
    /// [`unconfirmed_texts`](Self::unconfirmed_texts) before stopping.
    ///
    /// # Errors
    ///
    /// After an error, the text has been neither sent nor kept.
    ///
    /// - [`ClusterError::EmptyText`] or [`ClusterError::TextTooLong`] unless `text` has 1 to
    ///   [`MAX_TEXT_LEN`] bytes.
    /// - [`ClusterError::InvalidFriend`] if `friend` is not on the friend list.
    /// - [`ClusterError::TooManyUnsent`] if [`MAX_UNSENT_TEXTS`] texts already wait for `friend`.
    /// - [`ClusterError::TooManyTexts`] if `friend` is behind with its acknowledgements.
    /// - [`ClusterError::NoController`] or [`ClusterError::RateLimited`] if there is no direct link
    ///   and the controller cannot be used now.
    pub fn send_text(&mut self, now: Now, friend: &BotId, text: &[u8]) -> Result<(), ClusterError> {
        self.advance_clock(now);
        if text.is_empty() {
            return Err(ClusterError::EmptyText);
        }
        if text.len() > MAX_TEXT_LEN {
            return Err(ClusterError::TextTooLong);
        }

        // A text must not overtake those that are already waiting.
        let text = Bytes::copy_from_slice(text);
        if let Some(waiting) = self.unsent.get_mut(friend) {
            if waiting.len() >= MAX_UNSENT_TEXTS {
                return Err(ClusterError::TooManyUnsent);
            }
            waiting.push(text);
        } else if self.is_connected(friend) {
            self.send_next_text(*friend, text)?;
        } else {
            self.call(now, *friend)?;
            self.unsent.insert(*friend, [text].into());
        }

        self.drive();
        Ok(())
    }

    /// Returns the texts that wait for a session, each with its recipient.
    pub fn unsent_texts(&self) -> impl Iterator<Item = (&BotId, &Bytes)> {
        self.unsent
            .iter()
            .flat_map(|(friend, texts)| texts.iter().map(move |text| (friend, text)))
    }

    /// Sends the waiting texts of the friends that have answered.
    pub(super) fn flush_unsent(&mut self) {
        let friends = self.unsent.keys().copied();
        let connected: Vec<_> = friends.filter(|friend| self.is_connected(friend)).collect();
        for friend in connected {
            for text in self.unsent.remove(&friend).unwrap_or_default() {
                if let Err(reason) = self.send_next_text(friend, text.clone()) {
                    self.notify(ClusterEvent::TextUnsent {
                        friend,
                        text,
                        reason,
                    });
                }
            }
        }
    }

    /// Reports and drops the texts that wait for `friend`.
    pub(super) fn abandon_unsent(&mut self, friend: BotId, reason: ClusterError) {
        for text in self.unsent.remove(&friend).unwrap_or_default() {
            self.notify(ClusterEvent::TextUnsent {
                friend,
                text,
                reason,
            });
        }
    }
}
