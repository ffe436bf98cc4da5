//! Reverts a vandal's changes.
//!
//! A bot has only the versions of a factoid that it has received, so one that is new or was offline
//! can lack the text to restore. A [`Revert`] therefore has steps that are safe to repeat, and that
//! several bots can take side by side.

use std::time::Duration;

use futures_util::TryStreamExt;
use interbot::UnixMillis;
use interbot::api::Error;

use super::{Fact, FactVersion, Facts, Key, MAX_NICK_LEN, peek};
use crate::case::fold;
use crate::text;

/// What [`Facts::revert`] has done with the factoids that the user had changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RevertReport {
    /// The factoids that have their earlier text again.
    pub restored: Vec<Key>,
    /// The factoids that were forgotten, because no earlier text was found.
    pub forgotten: Vec<Key>,
    /// The factoids that had been forgotten, and stay so because no earlier text was found.
    pub still_forgotten: Vec<Key>,
    /// The factoids that were skipped, because they are locked.
    pub locked: Vec<Key>,
    /// The factoids that were skipped, because another user has changed them since.
    pub superseded: Vec<Key>,
}

/// How well this bot knows the state of a factoid before the user's changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Confidence {
    /// It has no earlier version. Either the user has created the factoid, or the bot was absent.
    Unknown,
    /// It has an earlier version, but may have missed a later one.
    Probable,
    /// The user has made the change through this bot, which therefore has the previous version.
    Certain,
}

/// The reversal of one user's changes.
#[derive(Clone)]
pub(crate) struct Revert {
    facts: Facts,
    /// The case-folded nickname of the user whose changes are reverted.
    user: String,
    since: UnixMillis,
    /// The user who has asked for it.
    by: String,
    /// The factoids to revert, as they were at the start.
    targets: Vec<(Key, Fact)>,
    report: RevertReport,
}

impl Facts {
    /// Undoes what the chat user `user` has done within the last `period`, on behalf of the user
    /// `by`.
    ///
    /// A factoid that is locked, or that another user has changed since, is left as it is. One for
    /// which this bot has no earlier version is forgotten. If another bot has one, the same call
    /// there still restores it.
    pub async fn revert(
        &self,
        user: &str,
        period: Duration,
        by: &str,
    ) -> Result<RevertReport, Error> {
        Revert::plan(self, user, period, by).await?.finish().await
    }
}

impl Revert {
    /// Finds the factoids that [`Facts::revert`] would change or skip, and writes nothing.
    pub(crate) async fn plan(
        facts: &Facts,
        user: &str,
        period: Duration,
        by: &str,
    ) -> Result<Self, Error> {
        let period = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
        let mut revert = Self {
            facts: facts.clone(),
            user: fold(&text::excerpt(user, MAX_NICK_LEN)),
            since: UnixMillis(facts.bot.now().await?.wall.0.saturating_sub(period)),
            by: by.into(),
            targets: Vec::new(),
            report: RevertReport::default(),
        };

        let mut entries = facts.scan();
        while let Some(entry) = entries.try_next().await? {
            if peek(&entry).is_some_and(|it| it.changed_at >= Some(revert.since))
                && let Some(current) = facts.decode(&entry)
            {
                revert.classify(current).await?;
            }
        }
        Ok(revert)
    }

    /// Records a factoid as a target or as skipped, if the user has changed it.
    async fn classify(&mut self, current: Fact) -> Result<(), Error> {
        let key: Key = current.key.parse()?;
        let history = self.history(&key).await?;
        let Some(last_change) = history.iter().position(|it| self.is_unwanted(it)) else {
            return Ok(());
        };

        // A target may already have its earlier text. That is written again all the same, or a bot
        // with fewer versions would forget it or restore an older one.
        let is_repeated = last_change == 1 && current.is_provisionally_forgotten();
        let is_superseded = !self.involves_user(&current) && !is_repeated;
        if !is_superseded && !current.locked {
            self.targets.push((key, current));
            return Ok(());
        }

        let (earlier, confidence) = self.before_changes(&history);
        if confidence > Confidence::Unknown && text_of(earlier.as_ref()) == current.text {
            return Ok(());
        }
        if is_superseded {
            self.report.superseded.push(key);
        } else {
            self.report.locked.push(key);
        }
        Ok(())
    }

    /// Reverts the targets whose earlier state this bot knows with at least the confidence `min`.
    pub(crate) async fn apply(&self, min: Confidence) -> Result<(), Error> {
        for (key, unwanted) in &self.targets {
            let (earlier, confidence) = self.before_changes(&self.history(key).await?);
            let Some(current) = self.facts.stored(key).await? else {
                continue;
            };

            // What another bot has restored meanwhile stays, and so does another user's change.
            let is_rewritten = current.editor.is_none() && self.involves_user(&current);
            let is_pending = current.is_same_change(unwanted)
                || is_rewritten
                || current.is_provisionally_forgotten();
            if confidence < min || !is_pending || current.locked {
                continue;
            }

            if earlier.is_some() || confidence == Confidence::Certain {
                self.facts.restore(key, earlier, &self.by).await?;
            } else if !current.text.is_empty() {
                let provisional = Fact::new(key.to_string(), "", "");
                self.facts.restore(key, Some(provisional), &self.by).await?;
            }
        }
        Ok(())
    }

    /// Returns the number of targets that no bot has changed yet.
    pub(crate) async fn remaining(&self) -> Result<usize, Error> {
        let mut count = 0;
        for (key, unwanted) in &self.targets {
            let current = self.facts.stored(key).await?;
            count += usize::from(current.is_some_and(|it| it.is_same_change(unwanted)));
        }
        Ok(count)
    }

    /// Reverts the remaining targets, and reports on all, whichever bot has reverted them.
    pub(crate) async fn finish(self) -> Result<RevertReport, Error> {
        self.apply(Confidence::Unknown).await?;

        let mut report = self.report;
        for (key, unwanted) in self.targets {
            match self.facts.get(&key).await? {
                None if unwanted.text.is_empty() => report.still_forgotten.push(key),
                None => report.forgotten.push(key),
                // A user has intervened since the start.
                Some(fact) if fact.editor.is_none() => report.superseded.push(key),
                Some(fact) if fact.text != unwanted.text => report.restored.push(key),
                Some(fact) if fact.locked => report.locked.push(key),
                // The user had only repeated the earlier text.
                Some(_) => {}
            }
        }
        Ok(report)
    }

    /// Returns the versions of `key`. A text that another user has retracted counts as forgotten,
    /// because this bot may have missed that `forget`, and must not bring the text back.
    async fn history(&self, key: &Key) -> Result<Vec<FactVersion>, Error> {
        let versions = self.facts.versions(key).await?;
        let mut history = versions.history.clone();
        for version in history.iter_mut().skip(1) {
            let retractor = versions.retracted_by(version);
            if retractor.is_some_and(|it| fold(it) != self.user) && !self.is_unwanted(version) {
                version.fact = None;
            }
        }
        Ok(history)
    }

    /// Returns the factoid as it was before the user's latest run of changes, or `None` if it did
    /// not exist. `history` starts with the current version.
    fn before_changes(&self, history: &[FactVersion]) -> (Option<Fact>, Confidence) {
        let last_change = history.iter().position(|it| self.is_unwanted(it));
        let mut rest = &history[last_change.unwrap_or(0)..];
        let mut confidence = Confidence::Probable;

        while let [version, older @ ..] = rest {
            if !self.is_unwanted(version) {
                return (version.fact.clone(), confidence);
            }
            confidence = if version.bot.id == self.facts.bot.id() {
                Confidence::Certain
            } else {
                Confidence::Probable
            };

            // If this version restores a text of the user, whoever restored it has rejected the
            // versions in between. They must not return, so continue where the text was first
            // written. That version is examined next, and stays if it is older than `since`.
            let original = older.iter().position(|it| self.restores(version, it));
            rest = &older[original.unwrap_or(0)..];
        }
        (None, Confidence::Unknown)
    }

    /// Returns `true` if `version` is recent, and the user has made it or has written its text.
    fn is_unwanted(&self, version: &FactVersion) -> bool {
        // A factoid's own date is used, because an import or a move keeps it. One from another
        // bot's database has none, and so is never recent. A version that forgot the factoid has
        // only the date of its write.
        match &version.fact {
            Some(fact) => fact.changed_at >= Some(self.since) && self.involves_user(fact),
            None => version.written_at >= self.since && fold(&version.user) == self.user,
        }
    }

    /// Returns `true` if the user has written or last edited `fact`.
    fn involves_user(&self, fact: &Fact) -> bool {
        let mut names = fact.editor.iter().chain([&fact.by]);
        names.any(|name| fold(name) == self.user)
    }

    /// Returns `true` if `version` repeats a text that the user has written in `original`.
    fn restores(&self, version: &FactVersion, original: &FactVersion) -> bool {
        let (Some(old), Some(new)) = (&original.fact, &version.fact) else {
            return false;
        };
        // `editor` is set if a version restores, locks or unlocks an earlier text, and is `None` in
        // the version that wrote the text.
        let repeats_users_text = fold(&new.by) == self.user && new.editor.is_some();
        repeats_users_text && old.editor.is_none() && old.text == new.text && old.by == new.by
    }
}

/// Returns the stored text of a factoid, which is empty if it is forgotten.
fn text_of(fact: Option<&Fact>) -> &str {
    fact.map_or("", |fact| &fact.text)
}
