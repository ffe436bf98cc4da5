//! The handle of a namespace of counters.

use super::ScanStream;
use crate::api::{self, CounterChange, CounterEntry, Event, MergeKind};
use crate::client::{Bot, Pending, Subscription};

impl Bot {
    /// Returns a handle to the counters in the namespace `name`.
    #[must_use]
    pub fn counter(&self, name: &str) -> Counter {
        Counter {
            bot: self.clone(),
            name: name.into(),
        }
    }
}

/// Replicated counters, to which all members can add concurrently (PN-counters). Created by
/// [`Bot::counter`].
///
/// A total is only what this bot has received so far, and nothing can keep it above zero. Counters
/// therefore do not suit balances, stock or unique numbers.
#[derive(Clone, Debug)]
pub struct Counter {
    bot: Bot,
    name: String,
}

impl Counter {
    /// Adds `amount`, which may be negative, and returns the total that this bot then sees. The
    /// future completes when the increment is durable on this bot.
    ///
    /// # Errors
    ///
    /// Returns an error if the key is invalid, the total would overflow, or this bot cannot write.
    pub fn add(&self, key: &str, amount: i64) -> Pending<i64> {
        self.bot.request(api::Increment {
            namespace: self.name.clone(),
            key: key.into(),
            amount,
        })
    }

    /// Returns the total of a counter, which is 0 if it does not exist.
    pub fn get(&self, key: &str) -> Pending<i64> {
        self.bot.request(api::GetCounter {
            namespace: self.name.clone(),
            key: key.into(),
        })
    }

    /// Deletes a counter on all members. Returns `false` if it did not exist. Increments that
    /// follow start at 0; see [`api::Delete`] for concurrent ones.
    pub fn delete(&self, key: &str) -> Pending<bool> {
        self.bot.request(api::Delete {
            namespace: self.name.clone(),
            kind: MergeKind::Counter,
            key: key.into(),
        })
    }

    /// Returns the counters whose keys start with `prefix`, ordered by key.
    pub fn scan(&self, prefix: &str) -> ScanStream<CounterEntry> {
        let first = api::ScanCounters::new(&self.name).with_prefix(prefix);
        ScanStream::new(
            &self.bot,
            move |cursor| api::ScanCounters {
                cursor,
                ..first.clone()
            },
            |_, entry| Ok(entry),
        )
    }

    /// Returns the number of counters whose keys start with `prefix`.
    pub fn len(&self, prefix: &str) -> Pending<u64> {
        self.bot.request(api::Count {
            namespace: self.name.clone(),
            kind: MergeKind::Counter,
            prefix: prefix.into(),
        })
    }

    /// Returns the `limit` counters with the highest totals among those whose keys start with
    /// `prefix`, highest first. Equal totals are ordered by key.
    ///
    /// # Errors
    ///
    /// Returns an error unless `limit` is 1 to 1,000.
    pub fn top(&self, prefix: &str, limit: u32) -> Pending<Vec<CounterEntry>> {
        self.rank(prefix, limit, false)
    }

    /// Like [`top`](Self::top), for the lowest totals.
    pub fn bottom(&self, prefix: &str, limit: u32) -> Pending<Vec<CounterEntry>> {
        self.rank(prefix, limit, true)
    }

    fn rank(&self, prefix: &str, limit: u32, lowest: bool) -> Pending<Vec<CounterEntry>> {
        self.bot.request(api::TopCounters {
            namespace: self.name.clone(),
            prefix: prefix.into(),
            limit,
            lowest,
        })
    }

    /// Subscribes to changes of the counters whose keys start with `prefix`.
    pub fn watch(&self, prefix: &str) -> Subscription<CounterChange> {
        let request = api::Watch {
            namespace: self.name.clone(),
            kind: MergeKind::Counter,
            prefix: prefix.into(),
        };
        self.bot.stream(request, |_, event| match event {
            Event::CounterChanged(change) => Some(Ok(change)),
            _ => None,
        })
    }
}
