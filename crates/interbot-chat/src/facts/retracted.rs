//! A text is *retracted* if its author or a trusted user has forgotten it, or an owner has deleted
//! it. It may be a password that was pasted by mistake, so a visitor can neither read nor restore it.
//!
//! Suppose that Bob stores a password through Ann's bot. Through Cat's, he forgets it and stores the
//! right text. A bot that joins later receives each member's last version: the password and the
//! right text, but no `forget`. So Cat's bot also writes a *record*, which names the version with
//! the password by its bot and its date.

use std::collections::BTreeMap;

use interbot::api::{self, Error, Json};
use interbot::client::Requester;

use super::{Fact, FactVersion, NAMESPACE, read_history};
use crate::case::fold;
use crate::text::hash;

/// Has the user who has forgotten each retracted version, or an empty name for a deletion.
const RECORDS: &str = "chat-retractions";

impl Fact {
    /// Returns `true` if the chat user `nick` has written the text.
    pub(crate) fn is_by(&self, nick: &str) -> bool {
        !nick.is_empty() && fold(&self.by) == fold(nick)
    }
}

/// Deletes a key like [`api::Delete`]. If it is a factoid, all bots then hide its text from visitors.
///
/// # Errors
///
/// Returns the error of the deletion.
pub async fn delete(bot: &impl Requester, request: api::Delete) -> Result<bool, Error> {
    let is_factoid =
        request.namespace == NAMESPACE && request.kind == api::MergeKind::LastWriterWins;
    let stored_key = request.key.clone();
    let is_deleted = bot.request(request).await?;
    if is_deleted && is_factoid {
        record(bot, &stored_key, "", true).await;
    }
    Ok(is_deleted)
}

/// Records what the latest `forget` of `user` has retracted. The `forget` stands without a record,
/// so a failure is only logged.
pub(super) async fn record(bot: &impl Requester, stored_key: &str, user: &str, is_trusted: bool) {
    let write = async {
        let versions = Versions::read(bot, stored_key).await?;
        for key in versions.unrecorded(user, is_trusted) {
            let put = api::Put::new(RECORDS, key, Json::encode(user)?);
            bot.request(put).await?;
        }
        Ok::<(), Error>(())
    };
    if let Err(error) = write.await {
        tracing::debug!(%error, "cannot record a retraction");
    }
}

/// Deletes the records of a text that has been restored. A failure is only logged.
pub(super) async fn end(bot: &impl Requester, stored_key: &str, text: &str) {
    let delete = async {
        let versions = Versions::read(bot, stored_key).await?;
        for version in &versions.history {
            if text_of(version) == Some(text) && versions.retracted_by(version).is_some() {
                let request = api::Delete::new(RECORDS, versions.record_key(version));
                bot.request(request).await?;
            }
        }
        Ok::<(), Error>(())
    };
    if let Err(error) = delete.await {
        tracing::debug!(%error, "cannot end a retraction");
    }
}

/// The history of one factoid at this bot, and the community's records about it.
pub(crate) struct Versions {
    /// Starts with the current version.
    pub(crate) history: Vec<FactVersion>,
    /// The start of the records' keys.
    prefix: String,
    records: BTreeMap<String, String>,
}

impl Versions {
    pub(super) async fn read(bot: &impl Requester, stored_key: &str) -> Result<Self, Error> {
        let history = read_history(bot, stored_key).await?;
        let prefix = format!("{}/", hash(stored_key, 32));

        let mut records = BTreeMap::new();
        let mut scan = api::Scan::new(RECORDS).with_prefix(prefix.clone());
        loop {
            let page = bot.request(scan.clone()).await?;
            for entry in page.items {
                records.insert(entry.key, entry.value.decode().unwrap_or_default());
            }
            match page.next {
                Some(cursor) => scan = scan.with_cursor(cursor),
                None => break,
            }
        }
        Ok(Self {
            history,
            prefix,
            records,
        })
    }

    /// Returns the user whom a record names as having retracted `version`.
    pub(super) fn retracted_by(&self, version: &FactVersion) -> Option<&str> {
        self.records.get(&self.record_key(version)).map(|it| &**it)
    }

    /// Returns the indices of the versions with retracted texts. An earlier copy of such a text,
    /// as from before it was locked, is retracted too.
    pub(super) fn retracted(&self) -> Vec<usize> {
        let mut secrets = Vec::new();
        let mut restored = Vec::new();
        let mut indices = Vec::new();

        for (index, version) in self.history.iter().enumerate() {
            let Some(fact) = &version.fact else {
                // Only a record shows that a user was trusted. A deletion has no user.
                secrets.extend(self.covered(index + 1, &version.user, version.user.is_empty()));
                continue;
            };
            // Everybody can read the current text.
            if index > 0
                && let Some(user) = self.retracted_by(version)
            {
                secrets.extend(self.covered(index, user, true));
            }

            let text = fact.text.as_str();
            if secrets.contains(&text) && !restored.contains(&text) {
                indices.push(index);
            } else if fact.editor.is_some() {
                restored.push(text);
            }
        }
        indices
    }

    /// Returns the texts that a `forget` by `user` retracts, if it follows the version at `index`.
    ///
    /// If Bob corrects a typo beside his password before he forgets it, both texts are retracted.
    /// A trusted user retracts only the last text of somebody else.
    fn covered(&self, index: usize, user: &str, is_trusted: bool) -> Vec<&str> {
        // Two bots can have stored the same `forget`, so versions without a text are skipped.
        let earlier = self.history[index..].iter();
        let mut facts = earlier.filter_map(|it| it.fact.as_ref()).peekable();
        match facts.next_if(|it| is_trusted && !it.is_by(user)) {
            Some(fact) => vec![&fact.text],
            None => facts
                .take_while(|it| it.is_by(user))
                .map(|it| it.text.as_str())
                .collect(),
        }
    }

    /// Returns the keys of the records that the latest `forget` of `user` still lacks.
    fn unrecorded(&self, user: &str, is_trusted: bool) -> Vec<String> {
        let is_forget = |it: &FactVersion| it.fact.is_none() && fold(&it.user) == fold(user);
        let Some(index) = self.history.iter().position(is_forget) else {
            return Vec::new();
        };
        let (later, earlier) = self.history.split_at(index);

        let mut texts = self.covered(index, user, is_trusted);
        let restored = later.iter().filter_map(|it| it.fact.as_ref());
        for fact in restored.filter(|it| it.editor.is_some()) {
            texts.retain(|text| *text != fact.text);
        }

        earlier
            .iter()
            .filter(|it| text_of(it).is_some_and(|text| texts.contains(&text)))
            .filter(|it| self.retracted_by(it).is_none())
            .map(|it| self.record_key(it))
            .collect()
    }

    fn record_key(&self, version: &FactVersion) -> String {
        format!("{}{}/{}", self.prefix, version.written_at.0, version.bot.id)
    }
}

fn text_of(version: &FactVersion) -> Option<&str> {
    Some(&version.fact.as_ref()?.text)
}
