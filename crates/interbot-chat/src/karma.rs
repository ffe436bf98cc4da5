//! Karma scores, stored as PN-counters.

use interbot::api::Error;
use interbot::client::{Bot, Counter};

use crate::facts::Key;

pub(crate) const NAMESPACE: &str = "chat-karma";

/// The community's karma scores. Concurrent changes on different bots all count.
#[derive(Clone, Debug)]
pub struct Karma(Counter);

impl Karma {
    /// Returns a handle to the scores in the namespace `chat-karma`.
    #[must_use]
    pub fn new(bot: &Bot) -> Self {
        Self(bot.counter(NAMESPACE))
    }

    /// Returns the score of `key`, which is 0 if it was never changed.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot has stopped.
    pub async fn get(&self, key: &Key) -> Result<i64, Error> {
        self.0.get(key.folded()).await
    }

    /// Adds `amount`, which may be negative, and returns the new score.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot cannot write.
    pub async fn add(&self, key: &Key, amount: i64) -> Result<i64, Error> {
        self.0.add(key.folded(), amount).await
    }

    /// Returns at most `count` case-folded keys with their scores, highest first.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot has stopped.
    pub async fn top(&self, count: usize) -> Result<Vec<(String, i64)>, Error> {
        let mut scores = self.0.scan("").collect_valid().await?;
        scores.sort_by_key(|score| std::cmp::Reverse(score.total));
        Ok(scores
            .into_iter()
            .take(count)
            .map(|score| (score.key, score.total))
            .collect())
    }
}
