//! The view of a per-author namespace in which values need the support of several voters.

use core::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{PerAuthor, PutBuilder, ScanStream, Values};
use crate::api::{self, EndorsedEntry, EndorsementChange, Error, Event, MergeKind};
use crate::client::decoding::ValueDecoder;
use crate::client::{Bot, Pending, Subscription};

impl Bot {
    /// Returns a view of the [per-author](Self::per_author) namespace `name` in which a value
    /// counts once `threshold` current voters have written it.
    #[must_use]
    pub fn endorsements<T>(&self, name: &str, threshold: u32) -> Endorsements<T> {
        Endorsements {
            values: Values::new(self, name, MergeKind::PerAuthor),
            threshold,
        }
    }
}

/// A replicated map in which a value counts once enough voters have written it. Created by
/// [`Bot::endorsements`].
///
/// Values are equal if their JSON forms are. If several values of a key qualify, the one with the
/// most voters wins.
pub struct Endorsements<T> {
    values: Values<T>,
    threshold: u32,
}

impl<T> Endorsements<T> {
    /// Withdraws this bot's endorsement of `key`. Returns `false` if it had none.
    pub fn delete(&self, key: &str) -> Pending<bool> {
        self.values.delete(key)
    }

    /// Returns a handle to the individual members' values and their history.
    #[must_use]
    pub fn by_author(&self) -> PerAuthor<T> {
        PerAuthor(self.values.clone())
    }
}

impl<T: Serialize> Endorsements<T> {
    /// Endorses `value` for `key`, in place of this bot's earlier endorsement.
    ///
    /// # Errors
    ///
    /// Fails like [`Map::put`](super::Map::put).
    pub fn put(&self, key: &str, value: &T) -> PutBuilder {
        self.values.put(key, value)
    }
}

impl<T: DeserializeOwned + 'static> Endorsements<T> {
    /// Returns the endorsed value of `key` with its endorsers, or `None` if no value has enough.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidValue`](api::ErrorKind::InvalidValue) if the value is not a `T`.
    pub async fn get(&self, key: &str) -> Result<Option<EndorsedEntry<T>>, Error> {
        let request = api::GetEndorsed {
            namespace: self.values.name.clone(),
            key: key.into(),
            threshold: self.threshold,
        };
        self.values
            .bot
            .request(request)
            .await?
            .map(|entry| decode_endorsed(&self.values.bot.decoder, entry))
            .transpose()
    }

    /// Returns the endorsed values whose keys start with `prefix`, ordered by key.
    pub fn scan(&self, prefix: &str) -> ScanStream<EndorsedEntry<T>> {
        let first = api::ScanEndorsed::new(&self.values.name, self.threshold).with_prefix(prefix);
        let request = move |cursor| api::ScanEndorsed {
            cursor,
            ..first.clone()
        };
        ScanStream::new(&self.values.bot, request, decode_endorsed)
    }

    /// Subscribes to changes of the endorsed values whose keys start with `prefix`.
    pub fn watch(&self, prefix: &str) -> Subscription<EndorsementChange<T>> {
        let request = api::WatchEndorsed {
            namespace: self.values.name.clone(),
            threshold: self.threshold,
            prefix: prefix.into(),
        };
        self.values.bot.stream(request, |decoder, event| {
            let Event::EndorsementChanged(EndorsementChange { key, entry }) = event else {
                return None;
            };
            let entry = entry
                .map(|entry| decode_endorsed(decoder, entry))
                .transpose();
            Some(entry.map(|entry| EndorsementChange { key, entry }))
        })
    }
}

impl<T> Clone for Endorsements<T> {
    fn clone(&self) -> Self {
        Self {
            values: self.values.clone(),
            threshold: self.threshold,
        }
    }
}

impl<T> fmt::Debug for Endorsements<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Endorsements")
            .field(&self.values.name)
            .field(&self.threshold)
            .finish()
    }
}

fn decode_endorsed<T: DeserializeOwned>(
    decoder: &ValueDecoder,
    entry: EndorsedEntry,
) -> Result<EndorsedEntry<T>, Error> {
    let EndorsedEntry {
        key,
        value,
        endorsers,
    } = entry;
    let value = decoder.decode(&value).map_err(|error| {
        let authors: Vec<String> = endorsers.iter().map(ToString::to_string).collect();
        error.context(format!(
            "invalid value of {key:?} by {}",
            authors.join(", ")
        ))
    })?;
    Ok(EndorsedEntry {
        key,
        value,
        endorsers,
    })
}
