//! The handle of a log.

use core::fmt;
use core::marker::PhantomData;
use core::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ScanStream;
use crate::api::{self, Error, Json, LogRecord};
use crate::client::decoding::ValueDecoder;
use crate::client::{Bot, Pending, millis};

impl Bot {
    /// Returns a handle to the log `name`, which is stored in the map of that name.
    #[must_use]
    pub fn log<T>(&self, name: &str) -> Log<T> {
        Log {
            bot: self.clone(),
            name: name.into(),
            scope: String::new(),
            value: PhantomData,
        }
    }
}

/// A replicated list of records with short ids, such as quotes or notes. Created by [`Bot::log`].
///
/// Members can append at the same time, also during a partition, and no record replaces
/// another. Every operation fails if the name or the scope is invalid.
///
/// # Examples
///
/// ```
/// # async fn run(bot: interbot::client::Bot) -> Result<(), interbot::api::Error> {
/// let quotes = bot.log::<String>("quotes").scope("#tea");
/// let id = quotes.append(&"milk first".into()).await?;
/// if let Some(quote) = quotes.random().await? {
///     println!("{}: {}", quote.id, quote.value);
/// }
/// quotes.remove(&id).await?;
/// # Ok(()) }
/// ```
pub struct Log<T> {
    bot: Bot,
    name: String,
    scope: String,
    value: PhantomData<fn(T) -> T>,
}

impl<T> Log<T> {
    /// Returns the separate log that has this log's name and `scope`, such as a channel or a user.
    /// A scope has at most 500 bytes without control characters.
    #[must_use]
    pub fn scope(&self, scope: &str) -> Self {
        Self {
            scope: scope.into(),
            ..self.bot.log(&self.name)
        }
    }

    /// Removes any member's record. Returns `false` if none has this id.
    pub fn remove(&self, id: &str) -> Pending<bool> {
        self.bot.request(api::RemoveRecord {
            namespace: self.name.clone(),
            scope: self.scope.clone(),
            id: id.into(),
        })
    }

    /// Returns the number of records, including those of the wrong type.
    pub fn len(&self) -> Pending<u64> {
        self.bot.request(api::CountRecords {
            namespace: self.name.clone(),
            scope: self.scope.clone(),
        })
    }
}

impl<T: Serialize> Log<T> {
    /// Adds a record, and returns its id when it is durable on this bot. The id is 8 random
    /// characters; see [`api::Append`].
    ///
    /// # Errors
    ///
    /// Returns an error if the value exceeds 65,024 bytes of JSON, this bot is a reader or no
    /// member, or its quota is used up.
    pub fn append(&self, value: &T) -> impl Future<Output = Result<String, Error>> + Send + use<T> {
        self.append_with(value, None)
    }

    /// Like [`append`](Self::append), for a record that expires after `ttl`.
    pub fn append_for(
        &self,
        value: &T,
        ttl: Duration,
    ) -> impl Future<Output = Result<String, Error>> + Send + use<T> {
        self.append_with(value, Some(millis(ttl)))
    }

    fn append_with(
        &self,
        value: &T,
        ttl_ms: Option<u64>,
    ) -> impl Future<Output = Result<String, Error>> + Send + use<T> {
        let sent = Json::encode(value).map(|value| {
            self.bot.request(api::Append {
                namespace: self.name.clone(),
                scope: self.scope.clone(),
                value,
                ttl_ms,
            })
        });
        async move { sent?.await }
    }
}

impl<T: DeserializeOwned + 'static> Log<T> {
    /// Returns the record with this id, or `None` if there is none or it was removed.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidValue`](api::ErrorKind::InvalidValue), with the id and the author, if the
    /// value is not a `T`.
    pub async fn get(&self, id: &str) -> Result<Option<LogRecord<T>>, Error> {
        let request = api::GetRecord {
            namespace: self.name.clone(),
            scope: self.scope.clone(),
            id: id.into(),
        };
        self.bot
            .request(request)
            .await?
            .map(|record| decode_record(&self.bot.decoder, record))
            .transpose()
    }

    /// Returns a record that is chosen at random, or `None` if the log is empty.
    ///
    /// # Errors
    ///
    /// Fails like [`get`](Self::get).
    pub async fn random(&self) -> Result<Option<LogRecord<T>>, Error> {
        let request = api::RandomRecord {
            namespace: self.name.clone(),
            scope: self.scope.clone(),
        };
        self.bot
            .request(request)
            .await?
            .map(|record| decode_record(&self.bot.decoder, record))
            .transpose()
    }

    /// Returns the records, oldest first. See [`api::ScanRecords`] for the order.
    pub fn scan(&self) -> ScanStream<LogRecord<T>> {
        self.scan_in_order(false)
    }

    /// Returns the records, newest first.
    pub fn scan_newest_first(&self) -> ScanStream<LogRecord<T>> {
        self.scan_in_order(true)
    }

    fn scan_in_order(&self, newest_first: bool) -> ScanStream<LogRecord<T>> {
        let namespace = self.name.clone();
        let scope = self.scope.clone();
        let request = move |cursor| api::ScanRecords {
            namespace: namespace.clone(),
            scope: scope.clone(),
            newest_first,
            cursor,
            limit: None,
        };
        ScanStream::new(&self.bot, request, decode_record)
    }
}

impl<T> Clone for Log<T> {
    fn clone(&self) -> Self {
        self.scope(&self.scope)
    }
}

impl<T> fmt::Debug for Log<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Log")
            .field(&self.name)
            .field(&self.scope)
            .finish()
    }
}

fn decode_record<T: DeserializeOwned>(
    decoder: &ValueDecoder,
    record: LogRecord,
) -> Result<LogRecord<T>, Error> {
    let id = record.id;
    let author = record.author;
    let context = |error: Error| error.context(format!("invalid record {id:?} by {author}"));
    Ok(LogRecord {
        value: decoder.decode(&record.value).map_err(context)?,
        id,
        author,
        written_at: record.written_at,
        expires_at: record.expires_at,
    })
}
