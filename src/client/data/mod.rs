//! Typed handles to namespaces of the replicated store.

mod counter;
mod endorsements;
mod log;
mod scan;
mod set;

use core::fmt;
use core::marker::PhantomData;
use core::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use counter::Counter;
pub use endorsements::Endorsements;
pub use log::Log;
pub use scan::ScanStream;
pub use set::Set;

use super::decoding::ValueDecoder;
use super::{Bot, Pending, Subscription, millis};
use crate::api::{self, BatchReport, Entry, Error, Event, Json, MergeKind, Revision, ValueChange};
use crate::identity::BotId;
use crate::time::UnixMillis;

/// The number of entries that a bulk write sends in one request.
const BATCH_LEN: usize = 1_000;

impl Bot {
    /// Returns a handle to the map `name`, in which the last write to a key wins.
    ///
    /// Namespaces need no declaration, and every member replicates all of them. A name has 1 to 32
    /// characters of `a-z 0-9 - _ . :`, and does not start with `_`; otherwise every operation
    /// fails. A map, a per-author namespace and counters with the same name are unrelated.
    #[must_use]
    pub fn map<T>(&self, name: &str) -> Map<T> {
        Map(Values::new(self, name, MergeKind::LastWriterWins))
    }

    /// Returns a handle to the namespace `name`, in which each member has its own value for each
    /// key.
    #[must_use]
    pub fn per_author<T>(&self, name: &str) -> PerAuthor<T> {
        PerAuthor(Values::new(self, name, MergeKind::PerAuthor))
    }
}

/// The operations that the handles of last-writer-wins and per-author namespaces share.
struct Values<T> {
    bot: Bot,
    name: String,
    kind: MergeKind,
    value: PhantomData<fn(T) -> T>,
}

impl<T> Values<T> {
    fn new(bot: &Bot, name: &str, kind: MergeKind) -> Self {
        Self {
            bot: bot.clone(),
            name: name.into(),
            kind,
            value: PhantomData,
        }
    }

    fn delete(&self, key: &str) -> Pending<bool> {
        self.bot.request(api::Delete {
            namespace: self.name.clone(),
            kind: self.kind,
            key: key.into(),
        })
    }

    fn raw_entry(&self, author: Option<BotId>, key: &str) -> Pending<Option<Entry>> {
        self.bot.request(api::Get {
            namespace: self.name.clone(),
            kind: self.kind,
            key: key.into(),
            author,
        })
    }

    fn raw_scan(&self, prefix: &str) -> BoxStream<'static, Result<Entry, Error>> {
        let first = api::Scan::new(&self.name)
            .with_kind(self.kind)
            .with_prefix(prefix);
        scan::pages(&self.bot, move |cursor| api::Scan {
            cursor,
            ..first.clone()
        })
    }
}

impl<T: Serialize> Values<T> {
    fn put(&self, key: &str, value: &T) -> PutBuilder {
        let request = Json::encode(value)
            .map(|value| api::Put::new(&self.name, key, value).with_kind(self.kind));
        PutBuilder {
            bot: self.bot.clone(),
            request,
        }
    }

    async fn put_many(
        &self,
        entries: impl IntoIterator<Item = (impl Into<String>, T)>,
    ) -> Result<BatchReport, Error> {
        let mut entries = entries.into_iter().peekable();
        let mut report = BatchReport::default();
        while entries.peek().is_some() {
            let mut batch = api::PutBatch::new(&self.name, Vec::new()).with_kind(self.kind);
            for (key, value) in entries.by_ref().take(BATCH_LEN) {
                let key = key.into();
                match Json::encode(&value) {
                    Ok(value) => batch.entries.push(api::BatchEntry {
                        key,
                        value,
                        expires_at: None,
                        written_at: None,
                        sequence: None,
                    }),
                    Err(error) => report.rejected.push(api::RejectedEntry { key, error }),
                }
            }

            let part = self.bot.request(batch).await?;
            report.written += part.written;
            report.rejected.extend(part.rejected);
        }
        Ok(report)
    }
}

impl<T: DeserializeOwned + 'static> Values<T> {
    async fn entry(&self, author: Option<BotId>, key: &str) -> Result<Option<Entry<T>>, Error> {
        let entry = self.raw_entry(author, key).await?;
        entry
            .map(|entry| decode_entry(&self.bot.decoder, entry))
            .transpose()
    }

    fn scan(&self, prefix: &str) -> ScanStream<Entry<T>> {
        let entries = self.raw_scan(prefix);
        let decoder = self.bot.decoder.clone();
        ScanStream(
            entries
                .map(move |entry| decode_entry(&decoder, entry?))
                .boxed(),
        )
    }

    fn watch(&self, prefix: &str) -> Subscription<ValueChange<T>> {
        let request = api::Watch {
            namespace: self.name.clone(),
            kind: self.kind,
            prefix: prefix.into(),
        };
        self.bot.stream(request, |decoder, event| match event {
            Event::Changed(change) => Some(decode_change(decoder, change)),
            _ => None,
        })
    }

    async fn history(&self, key: &str) -> Result<Vec<Result<Revision<T>, Error>>, Error> {
        let request = api::History {
            namespace: self.name.clone(),
            kind: self.kind,
            key: key.into(),
            author: None,
        };
        let revisions = self.bot.request(request).await?;
        let decode = |revision| decode_revision(&self.bot.decoder, revision);
        Ok(revisions.into_iter().map(decode).collect())
    }
}

impl<T> Clone for Values<T> {
    fn clone(&self) -> Self {
        Self::new(&self.bot, &self.name, self.kind)
    }
}

fn decode_entry<T: DeserializeOwned>(
    decoder: &ValueDecoder,
    entry: Entry,
) -> Result<Entry<T>, Error> {
    let Entry {
        key,
        value,
        author,
        written_at,
        expires_at,
    } = entry;
    let context = |error: Error| error.context(format!("invalid value of {key:?} by {author}"));
    let value = decoder.decode(&value).map_err(context)?;
    Ok(Entry {
        key,
        value,
        author,
        written_at,
        expires_at,
    })
}

fn decode_change<T: DeserializeOwned>(
    decoder: &ValueDecoder,
    change: ValueChange<Json>,
) -> Result<ValueChange<T>, Error> {
    let entry = change.entry.map(|entry| decode_entry(decoder, entry));
    Ok(ValueChange {
        key: change.key,
        entry: entry.transpose()?,
        author: change.author,
        written_at: change.written_at,
        cause: change.cause,
    })
}

fn decode_revision<T: DeserializeOwned>(
    decoder: &ValueDecoder,
    revision: Revision<Json>,
) -> Result<Revision<T>, Error> {
    let entry = revision.entry.map(|entry| decode_entry(decoder, entry));
    Ok(Revision {
        author: revision.author,
        written_at: revision.written_at,
        entry: entry.transpose()?,
    })
}

/// Defines a typed handle with the methods that maps and per-author namespaces share.
macro_rules! value_handle {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        pub struct $name<T>(Values<T>);

        impl<T: Serialize> $name<T> {
            /// Writes a value. The future completes when the write is durable on this bot.
            ///
            /// A key has 1 to 512 bytes without control characters, and a value at most 65,024
            /// bytes of JSON.
            ///
            /// # Errors
            ///
            /// Returns an error if the key or value is invalid, this bot is not a member, or its
            /// quota is used up.
            pub fn put(&self, key: &str, value: &T) -> PutBuilder {
                self.0.put(key, value)
            }

            /// Writes any number of values, with one disk flush for each thousand.
            ///
            /// The write is not atomic. An entry that cannot be written is listed in the report,
            /// and does not affect the others.
            ///
            /// In a spawned task, pass a `Vec`. The compiler cannot prove that the future is `Send`
            /// if it holds an iterator with a closure, such as `rows.iter().map(..)`.
            ///
            /// # Errors
            ///
            /// Returns an error if this bot cannot write at all.
            pub async fn put_many(
                &self,
                entries: impl IntoIterator<Item = (impl Into<String>, T)>,
            ) -> Result<BatchReport, Error> {
                self.0.put_many(entries).await
            }
        }

        impl<T: DeserializeOwned + 'static> $name<T> {
            /// Returns the entries whose keys start with `prefix`, ordered by key.
            pub fn scan(&self, prefix: &str) -> ScanStream<Entry<T>> {
                self.0.scan(prefix)
            }

            /// Subscribes to changes of the keys that start with `prefix`, including this bot's own
            /// writes and expiry. To miss nothing, call it before [`scan`](Self::scan).
            pub fn watch(&self, prefix: &str) -> Subscription<ValueChange<T>> {
                self.0.watch(prefix)
            }

            /// Returns the writes and deletions of `key` that this bot has seen, most recent first.
            /// [`api::History`](crate::api::History) says how long overwritten values are kept.
            ///
            /// # Errors
            ///
            /// Returns an error if the key is invalid. A revision of the wrong type is an error in
            /// the list.
            pub async fn history(
                &self,
                key: &str,
            ) -> Result<Vec<Result<Revision<T>, Error>>, Error> {
                self.0.history(key).await
            }
        }

        impl<T> $name<T> {
            /// Returns the number of entries whose keys start with `prefix`, including those of the
            /// wrong type.
            pub fn len(&self, prefix: &str) -> Pending<u64> {
                self.0.bot.request(api::Count {
                    namespace: self.0.name.clone(),
                    kind: self.0.kind,
                    prefix: prefix.into(),
                })
            }
        }

        impl<T> Clone for $name<T> {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }

        impl<T> fmt::Debug for $name<T> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($name)).field(&self.0.name).finish()
            }
        }
    };
}

value_handle! {
    /// A replicated map in which the last write to a key wins. Created by [`Bot::map`].
    ///
    /// Reads return what this bot has received so far. Two bots that read, change and write the
    /// same key can lose one of the updates, because there is no compare-and-set. Use a
    /// [`Counter`] to count, and a [`Log`] or a [`Set`] in place of a list.
    Map
}

impl<T> Map<T> {
    /// Deletes a key on all members. Returns `false` if it had no value.
    pub fn delete(&self, key: &str) -> Pending<bool> {
        self.0.delete(key)
    }
}

impl<T: DeserializeOwned + 'static> Map<T> {
    /// Returns the value of `key`, or `None` if it has none.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidValue`](api::ErrorKind::InvalidValue), with the key and its author, if the
    /// value is not a `T`.
    pub async fn get(&self, key: &str) -> Result<Option<T>, Error> {
        Ok(self.entry(key).await?.map(|entry| entry.value))
    }

    /// Like [`get`](Self::get), with the author and the times of writing and expiry.
    ///
    /// # Errors
    ///
    /// Fails like [`get`](Self::get).
    pub async fn entry(&self, key: &str) -> Result<Option<Entry<T>>, Error> {
        self.0.entry(None, key).await
    }
}

value_handle! {
    /// A replicated map in which each member has its own value for each key. Created by
    /// [`Bot::per_author`].
    ///
    /// A bot writes only its own values, and reads those of all members.
    PerAuthor
}

impl<T> PerAuthor<T> {
    /// Deletes this bot's value of `key`. Returns `false` if it had none.
    pub fn delete(&self, key: &str) -> Pending<bool> {
        self.0.delete(key)
    }
}

impl<T: DeserializeOwned + 'static> PerAuthor<T> {
    /// Returns the value that `author` has under `key`, or `None` if it has none.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidValue`](api::ErrorKind::InvalidValue) if the value is not a `T`.
    pub async fn get(&self, author: BotId, key: &str) -> Result<Option<T>, Error> {
        Ok(self
            .0
            .entry(Some(author), key)
            .await?
            .map(|entry| entry.value))
    }

    /// Returns the values of all members under `key`, ordered by their ids.
    pub fn get_all(&self, key: &str) -> ScanStream<Entry<T>> {
        let entries = self.0.raw_scan(key);
        let key = key.to_owned();
        // A scan also returns the longer keys with this prefix. They sort after the key itself, so
        // stop at the first of them.
        let entries = entries.take_while(move |entry| {
            core::future::ready(!matches!(entry, Ok(entry) if entry.key != key))
        });
        let decoder = self.0.bot.decoder.clone();
        ScanStream(
            entries
                .map(move |entry| decode_entry(&decoder, entry?))
                .boxed(),
        )
    }
}

/// A write that starts when it is awaited. By default, the value does not expire.
#[derive(Debug)]
#[must_use = "nothing is written until this is awaited"]
pub struct PutBuilder {
    bot: Bot,
    request: Result<api::Put, Error>,
}

impl PutBuilder {
    /// Lets the value expire `ttl` after the write.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.expiry(Some(millis(ttl)), None)
    }

    /// Lets the value expire at the wall-clock time `time`.
    pub fn expires_at(self, time: UnixMillis) -> Self {
        self.expiry(None, Some(time))
    }

    fn expiry(self, ttl_ms: Option<u64>, expires_at: Option<UnixMillis>) -> Self {
        Self {
            request: self.request.map(|put| api::Put {
                ttl_ms,
                expires_at,
                ..put
            }),
            ..self
        }
    }
}

impl IntoFuture for PutBuilder {
    type Output = Result<(), Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.bot.request(self.request?).await })
    }
}
