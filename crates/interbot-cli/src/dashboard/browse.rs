//! Reads the pages of the data browser.
//!
//! A log is a map whose keys are random ids, each after the log's scope if it has one. The store
//! does not tell the two apart, so keys of that form are listed in the order of their writes.

use interbot::BotId;
use interbot::api::{self, LogRecord, MergeKind};
use interbot_host::control::Client;
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::output::{Cell, Table, escape, views};

/// The number of keys on one page.
const PAGE_LEN: Option<u32> = Some(100);
/// The length of the id of a log's record.
const ID_LEN: usize = 8;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Query {
    namespace: String,
    kind: MergeKind,
    prefix: String,
    /// The `next` of the previous page.
    cursor: Option<Cursor>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Cursor {
    Key(String),
    Record { scope: String, position: String },
}

#[derive(Default, Serialize)]
pub(super) struct Page {
    table: Table,
    /// The key of each row, not escaped.
    keys: Vec<String>,
    /// The author of each row. Counters have none.
    authors: Vec<BotId>,
    /// The expiry of each row. Counters have none.
    expiries: Vec<Cell>,
    /// `true` if the rows are in the order of their writes, and not of their keys.
    is_log: bool,
    /// The logs that a page in the order of the keys mixes: each one's prefix, also escaped.
    logs: Vec<(String, String)>,
    /// The cursor of the next page, or `None` if this is the last.
    next: Option<Cursor>,
}

impl Query {
    pub(super) async fn read(&self, client: &Client) -> Result<Page> {
        let cursor = match &self.cursor {
            None => None,
            Some(Cursor::Key(key)) => Some(key.clone()),
            Some(Cursor::Record { scope, position }) => {
                return self.read_log(client, scope, Some(position.clone())).await;
            }
        };
        if self.kind == MergeKind::Counter {
            return self.read_counters(client, cursor).await;
        }

        let request = api::Scan::new(&self.namespace)
            .with_kind(self.kind)
            .with_prefix(&self.prefix)
            .with_cursor(cursor)
            .with_limit(PAGE_LEN);
        let found = client.request(request).await?;
        let entries = &found.items;

        let is_map = self.kind == MergeKind::LastWriterWins;
        let scopes = entries.iter().map(|entry| scope_of(&entry.key));
        let scopes: Option<Vec<&str>> = scopes.collect();
        let may_be_log = is_map && !entries.iter().all(|entry| ends_in_hex(&entry.key));
        let mut scopes = scopes.filter(|_| may_be_log).unwrap_or_default();
        scopes.dedup();
        if let [scope] = scopes[..]
            && self.cursor.is_none()
            && self.matches_log(client, scope).await?
        {
            return self.read_log(client, scope, None).await;
        }

        let prefixes = scopes.into_iter().map(key_prefix);
        let others = prefixes.filter(|prefix| prefix.len() > self.prefix.len());
        Ok(Page {
            table: views::entries(entries),
            keys: entries.iter().map(|entry| entry.key.clone()).collect(),
            authors: entries.iter().map(|entry| entry.author.id).collect(),
            expiries: entries
                .iter()
                .map(|entry| views::optional_time(entry.expires_at))
                .collect(),
            is_log: false,
            logs: others
                .map(|prefix| (prefix.clone(), escape(&prefix)))
                .collect(),
            next: found.next.map(Cursor::Key),
        })
    }

    /// Returns `true` if the keys with the query's prefix are just the records of the log `scope`.
    async fn matches_log(&self, client: &Client, scope: &str) -> Result<bool> {
        let keys = api::Count::new(&self.namespace).with_prefix(&self.prefix);
        let keys = client.request(keys).await?;
        // The records are counted last, so that one that is appended meanwhile does no harm. The
        // request fails if the key of a map is too long for a scope.
        let records = api::CountRecords::new(&self.namespace).with_scope(scope);
        let has_all = client.request(records).await.is_ok_and(|it| it >= keys);
        Ok(has_all && key_prefix(scope).starts_with(&self.prefix))
    }

    async fn read_log(&self, client: &Client, scope: &str, cursor: Option<String>) -> Result<Page> {
        let request = api::ScanRecords::new(&self.namespace)
            .with_scope(scope)
            .with_cursor(cursor)
            .with_limit(PAGE_LEN);
        let found = client.request(request).await?;
        let records = &found.items;

        let key = |record: &LogRecord| key_prefix(scope) + &record.id;
        let next = found.next.map(|position| Cursor::Record {
            scope: scope.into(),
            position,
        });
        Ok(Page {
            table: views::records(records),
            keys: records.iter().map(key).collect(),
            authors: records.iter().map(|record| record.author.id).collect(),
            expiries: records
                .iter()
                .map(|record| views::optional_time(record.expires_at))
                .collect(),
            is_log: true,
            logs: Vec::new(),
            next,
        })
    }

    async fn read_counters(&self, client: &Client, cursor: Option<String>) -> Result<Page> {
        let request = api::ScanCounters::new(&self.namespace)
            .with_prefix(&self.prefix)
            .with_cursor(cursor)
            .with_limit(PAGE_LEN);
        let found = client.request(request).await?;
        Ok(Page {
            table: views::counters(&found.items),
            keys: found.items.into_iter().map(|entry| entry.key).collect(),
            next: found.next.map(Cursor::Key),
            ..Page::default()
        })
    }
}

/// Returns the scope in `key`, or `None` if it does not have the form of a record's key.
fn scope_of(key: &str) -> Option<&str> {
    let (scope, id) = key.rsplit_once('/').unwrap_or(("", key));
    // Ids lack the letters that are mistaken for digits.
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'z') && !b"ilou".contains(&byte);
    (id.len() == ID_LEN && id.bytes().all(is_digit)).then_some(scope)
}

/// Returns `true` if `key` ends like a date, a number or a short hash. Only one id in 256 does.
fn ends_in_hex(key: &str) -> bool {
    let mut end = key.bytes().rev().take(ID_LEN);
    end.all(|byte| byte.is_ascii_hexdigit())
}

/// Returns what precedes the id in the key of each record of the log `scope`.
fn key_prefix(scope: &str) -> String {
    match scope {
        "" => String::new(),
        scope => format!("{scope}/"),
    }
}
