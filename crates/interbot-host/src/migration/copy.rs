//! Exports all namespaces from one community, and imports them in another.

use std::collections::HashMap;

use interbot::api::{self, Error, Json, MergeKind, WriteMode};
use interbot::client::Bot;

use super::{MigrationReport, ValueKey};
use crate::transfer::{self, Order, writable};

/// The per-author namespace whose keys are the communities from which a bot has added counters. It
/// is replicated, so that it outlasts a restored backup. A bot reads only its own markers.
const MARKERS: &str = "migrated-counters";

/// Copies the data of `source` to `target`, which has the same key in another community.
///
/// `target` must be offline, and its state must be discarded after an error.
pub(super) async fn copy_data(source: &Bot, target: &Bot) -> Result<MigrationReport, Error> {
    // A bot that was restored from a backup can repeat its move. A marker shows that `target` has
    // the counters of this community already, which must not be added twice.
    let community = source.status().await?.community;
    let markers = target.per_author::<Json>(MARKERS);
    let is_repeated = markers.get(target.id(), &community).await?.is_some();

    let mut report = MigrationReport::default();
    for api::NamespaceInfo {
        namespace, kind, ..
    } in source.request(api::ListNamespaces::new()).await?
    {
        // The markers describe the counters of `source`, so they are not data to take along.
        if (&*namespace, kind) == (MARKERS, MergeKind::PerAuthor) {
            continue;
        }

        // `left_behind` counts the per-author values of other bots, which this one cannot write.
        let (mut entries, left_behind) = writable(source, &namespace, kind, Order::Date).await?;
        report.left_behind += left_behind;
        let (existing, _) = writable(target, &namespace, kind, Order::Key).await?;
        let existing: HashMap<_, _> = existing.into_iter().map(|it| (it.key, it.value)).collect();

        // A batch sets the total of a counter, so adding to it means writing the sum. For
        // everything else, the new community keeps its own values and deletions. That includes the
        // counters of a repeated move, of which only the missing ones are written.
        let mode = if kind == MergeKind::Counter && !is_repeated {
            // Only the marker's presence matters. It can precede the counters, because all these
            // writes are discarded after an error.
            markers.put(&community, &Json::from_raw("{}")).await?;
            for entry in &mut entries {
                let total: i64 = existing.get(&entry.key).map_or(Ok(0), Json::decode)?;
                entry.value = Json::encode(&total.saturating_add(entry.value.decode()?))?;
            }
            WriteMode::Overwrite
        } else {
            WriteMode::SkipExistingAndDeleted
        };

        // A key that already has the same value would be skipped, and reported as a conflict. It
        // counts as taken along instead.
        let count = entries.len();
        entries.retain(|entry| existing.get(&entry.key) != Some(&entry.value));
        report.taken += (count - entries.len()) as u64;

        let batch = api::PutBatch::new(namespace, entries)
            .with_kind(kind)
            .with_mode(mode);
        write(target, batch, &mut report).await?;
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
