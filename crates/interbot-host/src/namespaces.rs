//! Maps the namespace names that this host accepts to the library's namespaces.

use interbot::data::{EntryStore, InvalidNamespace, ResolvedValue};
use interbot::{BotId, MergeKind, Namespace, UnixMillis};

use super::bans::{BAN_LIST, BAN_THRESHOLD, BANS};

/// Returns the namespace that `name` stands for in this host and in the `interbot` program.
///
/// In `own` and in [`bans`](BANS), each member has its own values. In every other namespace, the
/// last writer wins.
///
/// # Errors
///
/// Returns [`InvalidNamespace`] unless `name` is 1 to 32 lower-case letters, digits and `-`.
pub fn namespace(name: &str) -> Result<Namespace, InvalidNamespace> {
    match name {
        "own" | BANS => Namespace::new(MergeKind::PerAuthor, name),
        _ => Namespace::new(MergeKind::LastWriterWins, name),
    }
}

/// Reads a key like [`EntryStore::get`]. In [`bans`](BANS), a read without an author returns the
/// value on which two voters agree.
#[must_use]
pub fn read_value(
    data: &EntryStore,
    now: UnixMillis,
    namespace: Namespace,
    author: Option<&BotId>,
    key: &str,
) -> Option<ResolvedValue> {
    if namespace == BAN_LIST && author.is_none() {
        data.endorsed(now, namespace, key, BAN_THRESHOLD)
    } else {
        data.get(now, namespace, author, key)
    }
}

/// Iterates in key order over the values that [`read_value`] finds in a namespace,
/// as `(author, key, value)`.
#[must_use]
pub fn list_values(
    data: &EntryStore,
    now: UnixMillis,
    namespace: Namespace,
) -> Box<dyn Iterator<Item = (Option<BotId>, &str, ResolvedValue)> + '_> {
    if namespace == BAN_LIST {
        let bans = data.scan_endorsed(now, namespace, "", None, BAN_THRESHOLD);
        return Box::new(bans.map(|(key, value)| (None, key, value)));
    }
    let items = data.scan(now, namespace, "", None);
    Box::new(items.map(|item| {
        (
            item.author,
            item.key,
            ResolvedValue {
                value: item.value,
                source: item.source,
            },
        )
    }))
}
