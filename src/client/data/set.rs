//! The handle of a set.

use futures_util::{StreamExt, TryStreamExt};

use super::{Map, PutBuilder, ScanStream};
use crate::api::Error;
use crate::client::{Bot, Pending};

impl Bot {
    /// Returns a handle to the set `name`, whose elements are the keys of the map of that name.
    #[must_use]
    pub fn set(&self, name: &str) -> Set {
        Set(self.map(name))
    }
}

/// A replicated set of strings. Created by [`Bot::set`].
///
/// Changes of different elements never conflict. If one element is added and removed at the same
/// time, the later change wins. An element has 1 to 512 bytes without control characters; every
/// operation fails for any other.
#[derive(Clone, Debug)]
pub struct Set(Map<bool>);

impl Set {
    /// Adds an element. The future completes when that is durable on this bot.
    ///
    /// # Errors
    ///
    /// Returns an error if this bot is a reader or no member, or its quota is used up.
    pub fn add(&self, element: &str) -> PutBuilder {
        self.0.put(element, &true)
    }

    /// Removes an element. Returns `false` if it was not in the set.
    pub fn remove(&self, element: &str) -> Pending<bool> {
        self.0.delete(element)
    }

    /// Returns `true` if the element is in the set.
    ///
    /// # Errors
    ///
    /// Returns an error if the element is invalid, or the bot has stopped.
    pub async fn contains(&self, element: &str) -> Result<bool, Error> {
        Ok(self.0.0.raw_entry(None, element).await?.is_some())
    }

    /// Returns the elements that start with `prefix`, in order.
    pub fn scan(&self, prefix: &str) -> ScanStream<String> {
        ScanStream(self.0.0.raw_scan(prefix).map_ok(|entry| entry.key).boxed())
    }

    /// Returns the number of elements that start with `prefix`.
    pub fn len(&self, prefix: &str) -> Pending<u64> {
        self.0.len(prefix)
    }
}
