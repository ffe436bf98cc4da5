//! Exports all namespaces from one community, and imports them in another.

use std::collections::HashMap;

use interbot::api::{self, Error, Json, MergeKind, WriteMode};
use interbot::client::Bot;

use super::{MigrationReport, ValueKey};
use crate::transfer::{self, Order, writable};

/// Copies the data of `source` to `target`, which has the same key in another community.
///
/// `target` must be offline, and its state must be discarded after an error.
pub(super) async fn copy_data(source: &Bot, target: &Bot) -> Result<MigrationReport, Error> {
    let mut report = MigrationReport::default();
    for api::NamespaceInfo {
        namespace, kind, ..
    } in source.request(api::ListNamespaces::new()).await?
    {
        // `left_behind` counts the per-author values of other bots, which this one cannot write.
        let (mut entries, left_behind) = writable(source, &namespace, kind, Order::Date).await?;
        report.left_behind += left_behind;
        let (existing, _) = writable(target, &namespace, kind, Order::Key).await?;
        let existing: HashMap<_, _> = existing.into_iter().map(|it| (it.key, it.value)).collect();

        // A key that already has the same value would be skipped, and reported as a conflict. It
        // counts as taken along instead.
        let count = entries.len();
        entries.retain(|entry| existing.get(&entry.key) != Some(&entry.value));
        report.taken += (count - entries.len()) as u64;

        // Two totals of a counter may have a common past, so they are never added. The greater
        // one probably includes the other. Otherwise the new community keeps its own values and
        // deletions.
        let magnitude = |total: &Json| total.decode().map_or(0, i64::unsigned_abs);
        let (greater, others): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| {
            let there = existing.get(&entry.key);
            kind == MergeKind::Counter
                && there.is_some_and(|there| magnitude(&entry.value) > magnitude(there))
        });
        report.replaced.extend(greater.iter().map(|entry| ValueKey {
            namespace: namespace.clone(),
            key: entry.key.clone(),
        }));

        for (entries, mode) in [
            (greater, WriteMode::Overwrite),
            (others, WriteMode::SkipExistingAndDeleted),
        ] {
            let batch = api::PutBatch::new(&namespace, entries)
                .with_kind(kind)
                .with_mode(mode);
            write(target, batch, &mut report).await?;
        }
    }
    Ok(report)
}

/// Imports `batch`, and fails if an entry is rejected.
async fn write(bot: &Bot, batch: api::PutBatch, report: &mut MigrationReport) -> Result<(), Error> {
    let namespace = batch.namespace.clone();
    let locate = |key| ValueKey {
        namespace: namespace.clone(),
        key,
    };

    let mut first_rejected: Option<api::RejectedEntry> = None;
    let on_report = |part: api::BatchReport| {
        report.taken += part.written;
        report.kept.extend(part.skipped.into_iter().map(locate));
        if first_rejected.is_none() {
            first_rejected = part.rejected.into_iter().next();
        }
    };
    transfer::import(bot, batch, on_report).await?;

    match first_rejected {
        Some(entry) => Err(entry.error.context(locate(entry.key))),
        None => Ok(()),
    }
}
