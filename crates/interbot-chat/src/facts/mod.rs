//! Factoids: short texts that chat users teach under a key.

mod bulk;
mod key;
mod retracted;
mod revert;

use std::borrow::Cow;
use std::time::Duration;

use futures_util::{Stream, TryStreamExt, stream};
use interbot::UnixMillis;
use interbot::api::{self, Entry, Error, ErrorKind, NamedBot};
use interbot::client::{Bot, Map, Requester};
use serde::{Deserialize, Serialize};

pub(crate) use bulk::exported_entry;
pub use bulk::{ImportOptions, ImportReport, date_factoids, factoid_entry};
pub(crate) use key::{CHANNEL_SEPARATOR, KeyScope};
pub use key::{InvalidKey, Key};
use retracted::Versions;
pub use retracted::delete;
pub use revert::RevertReport;
pub(crate) use revert::{Confidence, Revert};

use crate::case::fold;
use crate::message::Role;
use crate::{invalid, text};

pub(crate) const NAMESPACE: &str = "chat-facts";
pub(crate) const ALIAS_TAG: &str = "<alias>";
const MAX_TEXT_LEN: usize = 4_000;
pub(crate) const MAX_NICK_LEN: usize = 64;
const MAX_ALIAS_DEPTH: usize = 5;
/// Other requests wait for one page of each running scan, and visitors can start dozens of scans.
const PAGE_LEN: u32 = 128;
/// A forgotten factoid is stored with an empty text for as long as the history is kept (E-11).
/// Unlike a tombstone, that version names the user, and a scan finds it.
const FORGOTTEN_TTL: Duration = Duration::from_hours(30 * 24);

json_types! {
    "ChatFact":
    /// A factoid.
    #[non_exhaustive]
    pub struct Fact {
        /// The key in its original spelling.
        pub key: String,
        /// One line of at most 4,000 bytes. It may start with `<reply>` to be shown without its
        /// key, `<action>` to be shown as an action, or `<alias>` to refer to another key.
        pub text: String,
        /// The chat user who wrote the text, as reported by the bot that stored it. It may be
        /// empty.
        #[serde(default)]
        pub by: String,
        /// `true` if the factoid must be unlocked before it can be changed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub locked: bool,
        /// The chat user who last restored, locked or unlocked this factoid without writing its
        /// text, or `None` if the last change was the one by `by`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub editor: Option<String>,
        /// When a chat user last wrote or restored the text, or `None` if it came from another
        /// bot's database. Imports and moves to another community keep this time.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub changed_at: Option<UnixMillis>,
    }

    "ChatFactVersion":
    /// One version in the history of a factoid.
    #[non_exhaustive]
    pub struct FactVersion {
        /// The factoid, or `None` if this version forgot it.
        pub fact: Option<Fact>,
        /// The chat user who made the change. It may be empty.
        pub user: String,
        /// The member that stored the change.
        pub bot: NamedBot,
        /// When the change was made.
        pub written_at: UnixMillis,
    }
}

impl Fact {
    /// Returns an unlocked factoid. It is validated when it is stored.
    pub fn new(key: impl Into<String>, text: impl Into<String>, by: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            text: text.into(),
            by: by.into(),
            locked: false,
            editor: None,
            changed_at: None,
        }
    }

    /// Returns the text after `tag`, if the text starts with it in any case.
    pub(crate) fn strip_tag(&self, tag: &str) -> Option<&str> {
        let (start, rest) = self.text.split_at_checked(tag.len())?;
        start.eq_ignore_ascii_case(tag).then(|| rest.trim_start())
    }

    /// Removes formatting and control characters. Any member can write any value, so this applies
    /// to reads as well as writes.
    fn sanitised(self) -> Result<(Key, Self), Error> {
        let key = self.key.parse::<Key>()?;
        let text = text::plain(&self.text);
        if text.len() > MAX_TEXT_LEN {
            let message = format!(
                "the text has {} bytes, and the limit is {MAX_TEXT_LEN}",
                text.len()
            );
            return Err(Error::new(ErrorKind::TooLarge, message));
        }

        let fact = Self {
            key: key.to_string(),
            text,
            by: text::excerpt(&self.by, MAX_NICK_LEN),
            locked: self.locked,
            changed_at: self.changed_at,
            editor: self
                .editor
                .map(|editor| text::excerpt(&editor, MAX_NICK_LEN)),
        };
        Ok((key, fact))
    }

    /// Validates a value that is stored under `stored_key`. The text of the result may be empty.
    fn validated(self, stored_key: &str) -> Option<Self> {
        let (key, fact) = self.sanitised().ok()?;
        (key.folded() == stored_key).then_some(fact)
    }

    fn unless_forgotten(self) -> Option<Self> {
        (!self.text.is_empty()).then_some(self)
    }

    /// Returns `true` if a revert has forgotten the factoid at a bot that may have lacked its text.
    fn is_provisionally_forgotten(&self) -> bool {
        self.text.is_empty() && self.by.is_empty() && self.editor.is_some()
    }

    /// Returns `true` if both texts stem from the same write. Locking and unlocking do not count.
    fn is_same_change(&self, other: &Self) -> bool {
        self.text == other.text && self.changed_at == other.changed_at
    }

    /// Returns the user whose undo or revert has led to this text, if any.
    fn restored_by<'a>(&'a self, history: &'a [FactVersion]) -> Option<&'a str> {
        // Locking and unlocking set `editor` too, but keep `changed_at`. So the oldest version with
        // this text and time is the one that wrote or restored the text.
        let mut facts = history.iter().filter_map(|version| version.fact.as_ref());
        let origin = facts.rfind(|it| it.is_same_change(self));
        let origin = origin.unwrap_or(self);
        origin.editor.as_deref().filter(|_| !origin.locked)
    }
}

/// The community's factoids. For each key, the last writer wins.
///
/// These methods respect locks, but apply no rate limits and check no roles: [`Chat`](crate::Chat)
/// does that for chat users, and hides the texts that were taken back from visitors. A lock
/// protects against chat users, not against members of the community. Each method fails if the bot
/// has stopped, and each write if the bot is not a member or its quota is used up.
#[derive(Clone, Debug)]
pub struct Facts {
    bot: Bot,
    map: Map<Fact>,
    scope: KeyScope,
    /// The role of the user whose command is executed, or `None` for a program's own calls.
    role: Option<Role>,
}

impl Facts {
    /// Returns a handle to the common factoids in the namespace `chat-facts`.
    #[must_use]
    pub fn new(bot: &Bot) -> Self {
        Self {
            bot: bot.clone(),
            map: bot.map(NAMESPACE),
            scope: KeyScope::default(),
            role: None,
        }
    }

    /// Selects the separate factoids of `channel`, or the common ones if it is `None`. The channel
    /// and a key together may have 510 bytes.
    #[must_use]
    pub fn in_channel(self, channel: Option<&str>) -> Self {
        Self {
            scope: KeyScope::new(channel),
            ..self
        }
    }

    /// Returns a handle for the commands of a user with this `role`.
    pub(crate) fn for_role(self, role: Role) -> Self {
        Self {
            role: Some(role),
            ..self
        }
    }

    /// Returns the [`history`](Self::history), and the indices of the versions in it that the user
    /// must neither read nor restore.
    pub(crate) async fn history_with_hidden(
        &self,
        key: &Key,
    ) -> Result<(Vec<FactVersion>, Vec<usize>), Error> {
        if self.role != Some(Role::Visitor) {
            return Ok((self.history(key).await?, Vec::new()));
        }
        let versions = self.versions(key).await?;
        let hidden = versions.retracted();
        Ok((versions.history, hidden))
    }

    async fn versions(&self, key: &Key) -> Result<Versions, Error> {
        Versions::read(&self.bot, &self.scope.stored(key)).await
    }

    /// Tells all bots which texts the latest `forget` of the chat user `by` has retracted.
    pub(crate) async fn record_retraction(&self, key: &Key, by: &str) {
        let user = text::excerpt(by, MAX_NICK_LEN);
        let is_trusted = self.role >= Some(Role::Trusted);
        retracted::record(&self.bot, &self.scope.stored(key), &user, is_trusted).await;
    }

    /// Returns the factoid of `key` without following an alias, or `None` if there is none.
    pub async fn get(&self, key: &Key) -> Result<Option<Fact>, Error> {
        Ok(self.stored(key).await?.and_then(Fact::unless_forgotten))
    }

    /// Like [`get`](Self::get), but returns a forgotten factoid too.
    pub(crate) async fn stored(&self, key: &Key) -> Result<Option<Fact>, Error> {
        match self.map.get(&self.scope.stored(key)).await {
            Err(error) if error.kind == ErrorKind::InvalidValue => Ok(None),
            fact => Ok(fact?.and_then(|fact| fact.validated(key.folded()))),
        }
    }

    /// Like [`get`](Self::get), but follows up to five aliases.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidValue`] if there are more, or if they form a cycle.
    pub async fn resolve(&self, key: &Key) -> Result<Option<Fact>, Error> {
        let mut next = key.clone();
        for _ in 0..=MAX_ALIAS_DEPTH {
            let fact = self.get(&next).await?;
            match fact
                .as_ref()
                .and_then(|fact| fact.strip_tag(ALIAS_TAG)?.parse().ok())
            {
                Some(target) => next = target,
                None => return Ok(fact),
            }
        }

        let message = format!(
            "the aliases of `{key}` form a cycle or a chain of more than {MAX_ALIAS_DEPTH}"
        );
        Err(Error::new(ErrorKind::InvalidValue, message))
    }

    /// Stores `text` as written by the chat user `by`, and returns the factoid that it replaces.
    ///
    /// # Errors
    ///
    /// Returns an error if the text is empty or too long, or the factoid is locked.
    pub async fn learn(&self, key: &Key, text: &str, by: &str) -> Result<Option<Fact>, Error> {
        let fact = Fact::new(key.to_string(), text::plain(text), by).unless_forgotten();
        self.replace(key, fact.ok_or_else(|| invalid("the text is empty"))?)
            .await
    }

    /// Forgets a factoid for the chat user `by`, and returns it. It stays in the
    /// [`history`](Self::history), but if `by` has written it, no bot shows it to a visitor.
    ///
    /// # Errors
    ///
    /// Returns an error if the factoid does not exist or is locked.
    pub async fn forget(&self, key: &Key, by: &str) -> Result<Fact, Error> {
        let fact = self.get(key).await?.ok_or_else(|| unknown(key))?;
        self.replace(key, Fact::new(key.to_string(), "", by))
            .await?;
        self.record_retraction(key, by).await;
        Ok(fact)
    }

    /// Locks or unlocks a factoid for the chat user `by`.
    ///
    /// # Errors
    ///
    /// Returns an error if the factoid does not exist.
    pub async fn set_locked(&self, key: &Key, locked: bool, by: &str) -> Result<(), Error> {
        let fact = self.get(key).await?.ok_or_else(|| unknown(key))?;
        self.write(Fact {
            locked,
            editor: Some(by.into()),
            ..fact
        })
        .await
    }

    /// Returns the versions of a factoid that this bot has received, starting with the current one.
    /// An earlier version is kept for at least 30 days. If another bot has replaced it, it can stay
    /// for as long as the community lasts, and also reach later members.
    pub async fn history(&self, key: &Key) -> Result<Vec<FactVersion>, Error> {
        read_history(&self.bot, &self.scope.stored(key)).await
    }

    /// Restores an earlier version for the chat user `by`, and returns it.
    ///
    /// `version` is an index into the [`history`](Self::history). The default is the latest version
    /// with a different text. If there is no such version, the factoid is left as it is.
    ///
    /// # Errors
    ///
    /// Returns an error if the version is not known, or the factoid is locked. Without a `version`,
    /// it also does if the current text is itself the result of an undo or a revert.
    pub async fn undo(
        &self,
        key: &Key,
        version: Option<usize>,
        by: &str,
    ) -> Result<Option<Fact>, Error> {
        let fact = self.undo_target(key, version).await?;
        self.restore(key, fact.clone(), by).await?;
        Ok(fact)
    }

    /// Like [`undo`](Self::undo), but fails unless the [stored](Self::stored) factoid is still the
    /// one that the user has `seen`.
    pub(crate) async fn undo_unless_changed(
        &self,
        key: &Key,
        version: Option<usize>,
        seen: Option<Fact>,
        by: &str,
    ) -> Result<Option<Fact>, Error> {
        let fact = self.undo_target(key, version).await?;
        if self.stored(key).await? != seen {
            let message = format!("`{key}` has just been changed again, so nothing was undone");
            let hint = "`history KEY` lists the versions";
            return Err(Error::new(ErrorKind::InvalidState, message).with_hint(hint));
        }
        self.restore(key, fact.clone(), by).await?;
        Ok(fact)
    }

    /// Returns the version that [`undo`](Self::undo) would restore.
    pub(crate) async fn undo_target(
        &self,
        key: &Key,
        version: Option<usize>,
    ) -> Result<Option<Fact>, Error> {
        // In this order, an undo that arrives between the two reads is repeated, and not reversed.
        let current = self.stored(key).await?;
        let (history, hidden) = self.history_with_hidden(key).await?;

        // Two users who react to the same vandalism must not bring it back.
        if version.is_none()
            && let Some(user) = current.as_ref().and_then(|it| it.restored_by(&history))
        {
            let message = format!("the last change of `{key}` has already been undone by {user}");
            let hint = "`history KEY` lists the versions, and `undo KEY #VERSION` restores one";
            return Err(Error::new(ErrorKind::InvalidState, message).with_hint(hint));
        }

        let text = current.and_then(Fact::unless_forgotten).map(|it| it.text);
        let mut targets = history
            .iter()
            .enumerate()
            .filter(|(index, it)| match version {
                Some(version) => *index == version,
                None => it.fact.as_ref().map(|fact| &fact.text) != text.as_ref(),
            });
        if targets.clone().next().is_none() {
            let message = format!("this bot has no such earlier version of `{key}`");
            return Err(Error::new(ErrorKind::NotFound, message));
        }

        // A vandal who forgets their own text must not get in the way of an undo. If the factoid
        // has a text, however, the user means the one directly before it.
        let target = targets.find(|(index, _)| text.is_some() || !hidden.contains(index));
        let Some((_, target)) = target.filter(|(index, _)| !hidden.contains(index)) else {
            let message = "only a trusted user can restore a text that has been taken back";
            return Err(Error::new(ErrorKind::PermissionDenied, message));
        };
        Ok(target.fact.clone())
    }

    /// Returns at most `limit` factoids whose key or text contains `query` in any case, matches in
    /// the key first.
    pub async fn search(&self, query: &str, limit: usize) -> Result<Vec<Fact>, Error> {
        let query = fold(&text::plain(query));
        let mut by_key = Vec::new();
        let mut by_text = Vec::new();

        // A later match in a key displaces one in a text, so only the former can end the scan.
        let mut entries = self.scan();
        while by_key.len() < limit
            && let Some(entry) = entries.try_next().await?
        {
            let Some(key) = self.scope.strip(&entry.key) else {
                continue;
            };
            let has_query = |fact: Preview<'_>| fold(&text::plain(&fact.text)).contains(&query);
            if key.contains(&query) {
                by_key.extend(self.decode(&entry).and_then(Fact::unless_forgotten));
            } else if by_text.len() < limit
                && may_contain(&entry, &query)
                && peek(&entry).is_some_and(has_query)
            {
                by_text.extend(self.decode(&entry).and_then(Fact::unless_forgotten));
            }
        }

        Ok(by_key.into_iter().chain(by_text).take(limit).collect())
    }

    /// Returns the entries that may belong to this scope.
    fn scan(&self) -> impl Stream<Item = Result<Entry, Error>> + Unpin {
        let first = api::Scan::new(NAMESPACE).with_prefix(self.scope.prefix());
        let pages = stream::try_unfold(Some(first.with_limit(PAGE_LEN)), async |request| {
            let Some(request) = request else {
                return Ok::<_, Error>(None);
            };
            let page = self.bot.request(request.clone()).await?;
            let next = page.next.map(|cursor| request.with_cursor(cursor));
            Ok(Some((stream::iter(page.items.into_iter().map(Ok)), next)))
        });
        Box::pin(pages.try_flatten())
    }

    /// Returns the factoid in `entry` if it is valid and of this scope, even if it is forgotten.
    fn decode(&self, entry: &Entry) -> Option<Fact> {
        let fact: Fact = entry.value.decode().ok()?;
        fact.validated(self.scope.strip(&entry.key)?)
    }

    /// Makes `fact` the current version again for the chat user `by`. `None` forgets the factoid.
    async fn restore(&self, key: &Key, fact: Option<Fact>, by: &str) -> Result<(), Error> {
        let fact = Fact {
            locked: false,
            editor: Some(by.into()),
            ..fact.unwrap_or_else(|| Fact::new(key.to_string(), "", by))
        };
        let text = fact.text.clone();
        let old = self.replace(key, fact).await?;

        if !text.is_empty() {
            retracted::end(&self.bot, &self.scope.stored(key), &text).await;
        } else if old.is_some_and(|old| old.is_by(by)) {
            // An author who undoes the first text of a key has forgotten it.
            self.record_retraction(key, by).await;
        }
        Ok(())
    }

    /// Stores `fact` with the present time unless the key is locked, and returns the old factoid.
    async fn replace(&self, key: &Key, fact: Fact) -> Result<Option<Fact>, Error> {
        let old = self.get(key).await?;
        if old.as_ref().is_some_and(|old| old.locked) {
            return Err(Error::new(
                ErrorKind::PermissionDenied,
                format!("`{key}` is locked"),
            ));
        }
        let changed_at = Some(self.bot.now().await?.wall);
        self.write(Fact { changed_at, ..fact }).await?;
        Ok(old)
    }

    async fn write(&self, fact: Fact) -> Result<(), Error> {
        let (key, fact) = fact.sanitised()?;
        let put = self.map.put(&self.scope.stored(&key), &fact);
        if fact.text.is_empty() {
            put.ttl(FORGOTTEN_TTL).await
        } else {
            put.await
        }
    }
}

/// Returns the versions of the factoid under `stored_key`, starting with the current one.
async fn read_history(bot: &impl Requester, stored_key: &str) -> Result<Vec<FactVersion>, Error> {
    let (_, key) = KeyScope::split(stored_key);
    let revisions = bot.request(api::History::new(NAMESPACE, stored_key));

    let versions = revisions.await?.into_iter().filter_map(|revision| {
        // A value that is no valid factoid must not be taken for a deletion.
        let fact = match revision.entry {
            Some(entry) => Some(entry.value.decode::<Fact>().ok()?.validated(key)?),
            None => None,
        };
        let user = fact
            .as_ref()
            .map(|fact| fact.editor.as_ref().unwrap_or(&fact.by).clone());
        Some(FactVersion {
            fact: fact.and_then(Fact::unless_forgotten),
            user: user.unwrap_or_default(),
            bot: revision.author,
            written_at: revision.written_at,
        })
    });
    Ok(versions.collect())
}

/// The fields of a [`Fact`] by which a scan selects entries.
#[derive(Deserialize)]
struct Preview<'a> {
    #[serde(borrow)]
    text: Cow<'a, str>,
    changed_at: Option<UnixMillis>,
}

/// Returns `false` if the JSON of `entry` shows without parsing that it lacks the folded `query`.
fn may_contain(entry: &Entry, query: &str) -> bool {
    // Any other byte can change when the text is unescaped, cleaned or folded.
    let is_plain = |all, byte: &u8| all & matches!(byte, b' '..=b'[' | b']'..=b'~');
    let json = entry.value.as_bytes();
    !json.iter().fold(true, is_plain)
        || String::from_utf8(json.to_ascii_lowercase()).is_ok_and(|json| json.contains(query))
}

/// Reads a factoid without the checks of [`Facts::decode`], which cost several times as much.
fn peek(entry: &Entry) -> Option<Preview<'_>> {
    serde_json::from_slice(entry.value.as_bytes()).ok()
}

pub(crate) fn unknown(key: &Key) -> Error {
    Error::new(ErrorKind::NotFound, format!("there is no factoid `{key}`"))
}
