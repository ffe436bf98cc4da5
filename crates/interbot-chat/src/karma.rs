//! Karma scores, stored as PN-counters.

use std::collections::BTreeMap;

use futures_util::TryFutureExt;
use interbot::api::{BatchEntry, Error, Json, MergeKind};
use interbot::client::{Bot, Counter};

use crate::catch_up::DEFAULT_TIMEOUT;
use crate::commands::karma_key;
use crate::exclusion::exclusively;
use crate::facts::{ImportOptions, ImportReport, Key, KeyScope};
use crate::rejection::Rejection;

pub(crate) const NAMESPACE: &str = "chat-karma";
/// The greatest limit of [`Counter::top`].
const MAX_RANKED: u32 = 1_000;

/// The community's karma scores. Concurrent changes on different bots all count.
#[derive(Clone, Debug)]
pub struct Karma {
    bot: Bot,
    counter: Counter,
    scope: KeyScope,
}

impl Karma {
    /// Returns a handle to the common scores in the namespace `chat-karma`.
    #[must_use]
    pub fn new(bot: &Bot) -> Self {
        Self {
            bot: bot.clone(),
            counter: bot.counter(NAMESPACE),
            scope: KeyScope::default(),
        }
    }

    /// Selects the separate scores of `channel`, or the common ones if it is `None`. The channel and
    /// a key together may have 510 bytes.
    #[must_use]
    pub fn in_channel(self, channel: Option<&str>) -> Self {
        Self {
            scope: KeyScope::new(channel),
            ..self
        }
    }

    /// Returns the score of `key`, which is 0 if it was never changed.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot has stopped.
    pub async fn get(&self, key: &Key) -> Result<i64, Error> {
        self.counter.get(&self.scope.stored(key)).await
    }

    /// Adds `amount`, which may be negative, and returns the new score.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot cannot write.
    pub async fn add(&self, key: &Key, amount: i64) -> Result<i64, Error> {
        self.counter.add(&self.scope.stored(key), amount).await
    }

    /// Stores the scores of the names that have never had one, so a second import changes nothing.
    /// The spellings of a name, such as `Bob`, `@bob` and `bob:`, are added up.
    ///
    /// A score that only another member has would be doubled. So this first waits up to 30 s until
    /// all members that can write have confirmed this bot's data. It waits as long again for
    /// another bot's import, which counts as running for 22 s after its end.
    ///
    /// # Errors
    ///
    /// Fails with [`Unavailable`](interbot::api::ErrorKind::Unavailable), and names the members, if
    /// some have not confirmed or one is importing. Also fails if this bot cannot write at all.
    /// Problems with single names are reported.
    pub async fn import(&self, scores: Vec<(String, i64)>) -> Result<ImportReport, Error> {
        if scores.is_empty() {
            return Ok(ImportReport::default());
        }
        let subscribe = |claim| {
            let (opened, subscription) = self.bot.subscribe(claim);
            opened.map_ok(|_| subscription)
        };
        let write = self.import_no_wait(scores);
        exclusively(
            &self.bot,
            subscribe,
            NAMESPACE,
            DEFAULT_TIMEOUT,
            |_| {},
            write,
        )
        .await
    }

    /// Like [`import`](Self::import), but does not wait for other members. A score that one of them
    /// has, and that this bot lacks, is added to the imported one.
    ///
    /// # Errors
    ///
    /// Returns an error if this bot cannot write at all. Problems with single names are reported.
    pub async fn import_no_wait(&self, scores: Vec<(String, i64)>) -> Result<ImportReport, Error> {
        let mut report = ImportReport::default();
        let mut totals = BTreeMap::<_, i64>::new();
        for (name, score) in scores {
            match karma_key(&name) {
                Ok(key) => {
                    let total = totals.entry(self.scope.stored(&key)).or_default();
                    *total = total.saturating_add(score);
                }
                Err(error) => report.rejected.push(Rejection::new(&name, error)),
            }
        }

        let mut entries = Vec::new();
        for (key, total) in totals {
            entries.push(BatchEntry::new(key, Json::encode(&total)?));
        }
        let options = ImportOptions::default();
        report
            .write(&self.bot, NAMESPACE, MergeKind::Counter, &entries, options)
            .await?;
        Ok(report)
    }

    /// Returns at most `count` case-folded keys with their scores, highest first.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot has stopped.
    pub async fn top(&self, count: usize) -> Result<Vec<(String, i64)>, Error> {
        let prefix = self.scope.prefix();
        let mut scores = self.counter.top(prefix, MAX_RANKED).await?;

        // The common scores have an empty prefix, which matches the channels' scores too. If those
        // leave too few places in the ranking, all scores are needed.
        let in_scope = scores.iter().filter_map(|it| self.scope.strip(&it.key));
        if in_scope.count() < count && scores.len() == MAX_RANKED as usize {
            scores = self.counter.scan(prefix).collect_valid().await?;
            scores.sort_by_key(|score| std::cmp::Reverse(score.total));
        }
        Ok(scores
            .into_iter()
            .filter_map(|score| Some((self.scope.strip(&score.key)?.into(), score.total)))
            .take(count)
            .collect())
    }
}
