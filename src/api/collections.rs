//! Requests and results for logs, and for counting and ranking keys.

use alloc::format;
use alloc::string::String;

use super::{Json, MergeKind, NamedBot};
use crate::time::UnixMillis;

request_types! {
    /// Adds a record to a log, and responds with its id when it is durable on this bot.
    ///
    /// The id is 8 random digits and lower-case letters, such as `k3f9a2x1`, and differs from all
    /// that this bot knows. Two records that are appended without knowledge of each other get the
    /// same id with a probability of one in 2^40.
    ///
    /// A log is a view of the last-writer-wins namespace with its name. The key of a record is its
    /// id, or `SCOPE/ID` if the log has a scope.
    pub struct Append {
        /// The namespace: 1 to 32 characters of `a-z 0-9 - _ . :`, the first not `_`.
        pub namespace: String,
        /// Selects one of several logs in the namespace, such as that of a channel: at most 500
        /// bytes without control characters. Defaults to the empty scope.
        #[cfg_attr(feature = "serde", serde(default))]
        pub scope: String,
        /// The value, at most 65,024 bytes when encoded.
        pub value: Json,
        /// The time after which the record expires, counted from now. By default it does not.
        pub ttl_ms: Option<u64>,
    }

    /// Reads a record of a log. The result is `None` if no record has the id, or it was removed.
    pub struct GetRecord {
        /// The namespace: 1 to 32 characters of `a-z 0-9 - _ . :`, the first not `_`.
        pub namespace: String,
        /// Selects one of several logs in the namespace, such as that of a channel: at most 500
        /// bytes without control characters. Defaults to the empty scope.
        #[cfg_attr(feature = "serde", serde(default))]
        pub scope: String,
        /// The id of the record. It may be any text, such as what a user has typed.
        pub id: String,
    }

    /// Removes any member's record from a log, and responds when that is durable. The result is
    /// `false` if no record has the id.
    pub struct RemoveRecord {
        /// The namespace: 1 to 32 characters of `a-z 0-9 - _ . :`, the first not `_`.
        pub namespace: String,
        /// Selects one of several logs in the namespace, such as that of a channel: at most 500
        /// bytes without control characters. Defaults to the empty scope.
        #[cfg_attr(feature = "serde", serde(default))]
        pub scope: String,
        /// The id of the record. It may be any text, such as what a user has typed.
        pub id: String,
    }

    /// Reads one page of the records of a log, in the order of time.
    ///
    /// Members with the same records see the same order. A record comes after those that its author
    /// had received, unless a clock is wrong by more than 5 minutes. Records from the other side
    /// of a partition take their places between the others.
    pub struct ScanRecords {
        /// The namespace: 1 to 32 characters of `a-z 0-9 - _ . :`, the first not `_`.
        pub namespace: String,
        /// Selects one of several logs in the namespace, such as that of a channel: at most 500
        /// bytes without control characters. Defaults to the empty scope.
        #[cfg_attr(feature = "serde", serde(default))]
        pub scope: String,
        /// If `true`, the scan starts with the newest record, and otherwise with the oldest.
        #[cfg_attr(feature = "serde", serde(default))]
        pub newest_first: bool,
        /// The `next` cursor of the previous page, or `None` to start at the first record.
        pub cursor: Option<String>,
        /// The maximum number of items in the page, 1 to 1,000. Defaults to 1,000. A page also ends
        /// after about 1 MiB of values.
        pub limit: Option<u32>,
    }

    /// Reads a record of a log that is chosen uniformly at random. The result is `None` if the log
    /// is empty.
    pub struct RandomRecord {
        /// The namespace: 1 to 32 characters of `a-z 0-9 - _ . :`, the first not `_`.
        pub namespace: String,
        /// Selects one of several logs in the namespace, such as that of a channel: at most 500
        /// bytes without control characters. Defaults to the empty scope.
        #[cfg_attr(feature = "serde", serde(default))]
        pub scope: String,
    }

    /// Returns the number of records in a log.
    pub struct CountRecords {
        /// The namespace: 1 to 32 characters of `a-z 0-9 - _ . :`, the first not `_`.
        pub namespace: String,
        /// Selects one of several logs in the namespace, such as that of a channel: at most 500
        /// bytes without control characters. Defaults to the empty scope.
        #[cfg_attr(feature = "serde", serde(default))]
        pub scope: String,
    }

    /// Returns the number of values or counters whose keys start with a prefix, which is the number
    /// of items that a scan would return.
    pub struct Count {
        /// The namespace: 1 to 32 characters of `a-z 0-9 - _ . :`, the first not `_`.
        pub namespace: String,
        /// How writes merge in the namespace. Defaults to last writer wins.
        #[cfg_attr(feature = "serde", serde(default))]
        pub kind: MergeKind,
        /// The prefix of the keys. Defaults to the empty prefix, which matches all keys.
        #[cfg_attr(feature = "serde", serde(default))]
        pub prefix: String,
    }

    /// Returns the counters with the highest totals, highest first. Equal totals are ordered by key.
    pub struct TopCounters {
        /// The namespace: 1 to 32 characters of `a-z 0-9 - _ . :`, the first not `_`.
        pub namespace: String,
        /// The prefix of the keys. Defaults to the empty prefix, which matches all keys.
        #[cfg_attr(feature = "serde", serde(default))]
        pub prefix: String,
        /// The maximum number of counters, 1 to 1,000.
        pub limit: u32,
        /// If `true`, those with the lowest totals are returned, lowest first.
        #[cfg_attr(feature = "serde", serde(default))]
        pub lowest: bool,
    }
}

api_types! {
    /// A record of a log.
    #[non_exhaustive]
    pub struct LogRecord<T = Json> {
        /// The id, which is unique within the log.
        pub id: String,
        /// The value.
        pub value: T,
        /// The member that appended the record.
        #[cfg_attr(feature = "serde", serde(deserialize_with = "super::author_serde::deserialize"))]
        pub author: NamedBot,
        /// When the record was appended, by its author's clock.
        pub written_at: UnixMillis,
        /// When the record expires, or `None` if it does not.
        pub expires_at: Option<UnixMillis>,
    }
}

/// Returns the key of the record `id` in the log `scope`, or `None` if no record can have that id.
pub(crate) fn record_key(scope: &str, id: &str) -> Option<String> {
    (!id.is_empty() && !id.contains('/')).then(|| record_prefix(scope) + id)
}

/// Returns the text that precedes the id in the key of each record of the log `scope`.
pub(crate) fn record_prefix(scope: &str) -> String {
    match scope {
        "" => String::new(),
        scope => format!("{scope}/"),
    }
}
