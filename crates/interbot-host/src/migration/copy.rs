//! Copies the values that are in effect from one community to another, through the client API.
//!
//! Copying is idempotent, so that an interrupted migration can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use futures_util::future::join_all;
use interbot::BotId;
use interbot::api::{self, BatchEntry, Entry, Error, ErrorKind, MergeKind, WriteMode};
use interbot::client::Bot;
use serde::{Deserialize, Serialize};

use super::{InheritedValue, counters};

/// A value of this many bytes takes about as much of the default quota as one more entry.
const BYTES_PER_ENTRY: usize = 2_048;
/// Number of keys of each kind that the text of a report lists.
const MAX_LISTED_KEYS: usize = 10;

/// What a [`Migration`](super::Migration) did with the values of the old community. `Display`
/// writes a summary for the bot's owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MigrationReport {
    /// The number of values and counters that are now in effect in the new community.
    pub taken: u64,
    /// The number of other members' per-author values that the bot keeps as [`InheritedValue`]s.
    pub inherited: u64,
    /// The keys for which the new community has kept its own value, or its own deletion.
    pub kept: Vec<ValueKey>,
    /// The values that could not be written in the new community.
    pub dropped: Vec<DroppedValue>,
    /// `true` if the old community has other members and has not confirmed that the bot left.
    pub is_still_member: bool,
    /// The directory that holds the state from before the move.
    pub previous_state: Option<PathBuf>,
}

/// The location of a value in the shared data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueKey {
    /// The name of the namespace.
    pub namespace: String,
    /// The key within the namespace.
    pub key: String,
}

/// A value that a migration could not carry over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DroppedValue {
    /// The location of the value.
    pub value: ValueKey,
    /// The reason, such as an exhausted quota.
    pub error: Error,
}

impl fmt::Display for ValueKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.key)
    }
}

impl fmt::Display for DroppedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.value, self.error)
    }
}

impl fmt::Display for MigrationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "The bot has moved. Values taken along: {}.", self.taken)?;
        if self.inherited > 0 {
            write!(
                f,
                "\nOther members' own values, such as their bans, which now count only on this bot: {}.",
                self.inherited
            )?;
        }
        write_list(
            f,
            "Keys where the new community's version was kept",
            &self.kept,
        )?;
        write_list(f, "Values dropped", &self.dropped)?;
        if self.is_still_member {
            f.write_str("\nThe old community still lists this bot. Ask its members to remove it.")?;
        }
        match &self.previous_state {
            Some(path) => write!(f, "\nThe previous data is in {}.", path.display()),
            None => Ok(()),
        }
    }
}

fn write_list(f: &mut fmt::Formatter<'_>, title: &str, items: &[impl fmt::Display]) -> fmt::Result {
    if items.is_empty() {
        return Ok(());
    }
    let listed: Vec<_> = items
        .iter()
        .take(MAX_LISTED_KEYS)
        .map(ToString::to_string)
        .collect();
    let rest = if items.len() > listed.len() {
        ", …"
    } else {
        ""
    };
    write!(
        f,
        "\n{title}: {} ({}{rest}).",
        items.len(),
        listed.join(", ")
    )
}

/// Copies all values that `source` reads to `target`, which has the same key in another community.
pub(super) async fn copy_values(source: &Bot, target: &Bot) -> Result<MigrationReport, Error> {
    let (community, mut report) = (source.status().await?.community, MigrationReport::default());
    let members = source.members().await?.into_iter();
    let voters = members
        .filter(|member| member.status.is_none_or(api::MemberStatus::is_voter))
        .map(|member| member.id)
        .collect();
    let mut namespaces = source.request(api::ListNamespaces {}).await?;
    namespaces.retain(|info| info.namespace != counters::JOURNAL);
    for origins in plan_passes(source, &namespaces).await? {
        for api::NamespaceInfo {
            namespace, kind, ..
        } in &namespaces
        {
            let mut copier = Copier {
                source,
                target,
                namespace,
                kind: *kind,
                report: &mut report,
            };
            if *kind != MergeKind::Counter {
                copier.copy_entries(&origins, &voters).await?;
            } else if origins.contains(&Origin::Counters) {
                copier.copy_counters(&community).await?;
            }
        }
    }
    Ok(report)
}

/// A part of the old community's data.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Author(BotId),
    /// All counters, whose totals have no single author.
    Counters,
}

/// Groups the data into passes: first the bot's own values, and then the others by the order of
/// magnitude of their size. All of it must fit one quota, so this keeps one member's bulk from
/// displacing the rest.
async fn plan_passes(
    source: &Bot,
    namespaces: &[api::NamespaceInfo],
) -> Result<Vec<BTreeSet<Origin>>, Error> {
    let mut sizes = BTreeMap::<Origin, usize>::new();
    for info in namespaces {
        if info.kind == MergeKind::Counter {
            let totals = source
                .counter(&info.namespace)
                .scan("")
                .collect_valid()
                .await?;
            // Each counter also needs a record in the journal.
            *sizes.entry(Origin::Counters).or_default() += 2 * totals.len();
            continue;
        }
        let mut pages = Pages::new(&info.namespace, info.kind);
        while let Some(page) = pages.next(source).await? {
            for entry in page {
                *sizes.entry(Origin::Author(entry.author.id)).or_default() +=
                    1 + entry.value.as_bytes().len() / BYTES_PER_ENTRY;
            }
        }
    }
    let mut passes = BTreeMap::<_, BTreeSet<_>>::new();
    for (origin, size) in sizes {
        let magnitude = size
            .checked_ilog(4)
            .filter(|_| origin != Origin::Author(source.id()));
        passes.entry(magnitude).or_default().insert(origin);
    }
    Ok(passes.into_values().collect())
}

/// The request for the next page of a scan, or `None` after the last.
struct Pages(Option<api::Scan>);

impl Pages {
    fn new(namespace: &str, kind: MergeKind) -> Self {
        Self(Some(api::Scan {
            namespace: namespace.into(),
            kind,
            ..api::Scan::default()
        }))
    }

    async fn next(&mut self, bot: &Bot) -> Result<Option<Vec<Entry>>, Error> {
        let Some(scan) = self.0.take() else {
            return Ok(None);
        };
        let page = bot.request(scan.clone()).await?;
        self.0 = page.next.is_some().then_some(api::Scan {
            cursor: page.next,
            ..scan
        });
        Ok(Some(page.items))
    }
}

/// Copies one namespace.
struct Copier<'a> {
    source: &'a Bot,
    target: &'a Bot,
    namespace: &'a str,
    kind: MergeKind,
    report: &'a mut MigrationReport,
}

impl Copier<'_> {
    /// Copies the values of the authors in `origins`. `voters` are those of the old community.
    async fn copy_entries(
        &mut self,
        origins: &BTreeSet<Origin>,
        voters: &BTreeSet<BotId>,
    ) -> Result<(), Error> {
        let mut pages = Pages::new(self.namespace, self.kind);
        while let Some(page) = pages.next(self.source).await? {
            let (mut batch, mut copies) = (Vec::new(), Vec::new());
            for entry in page {
                let author = entry.author.id;
                if !origins.contains(&Origin::Author(author)) {
                    continue;
                }
                if self.kind != MergeKind::PerAuthor || author == self.target.id() {
                    batch.push(BatchEntry {
                        key: entry.key,
                        value: entry.value,
                        expires_at: entry.expires_at,
                        written_at: None,
                        sequence: None,
                    });
                } else if self.namespace != InheritedValue::NAMESPACE {
                    copies.push(InheritedValue::copy_of(
                        self.namespace,
                        entry,
                        voters.contains(&author),
                        voters.contains(&self.target.id()),
                    )?);
                }
            }
            self.write_new(batch).await?;
            self.write_inherited(copies).await?;
        }
        Ok(())
    }

    async fn write_inherited(&mut self, entries: Vec<BatchEntry>) -> Result<(), Error> {
        if entries.is_empty() {
            return Ok(());
        }
        let namespace = InheritedValue::NAMESPACE.to_owned();
        let batch = api::PutBatch {
            namespace: namespace.clone(),
            kind: MergeKind::PerAuthor,
            entries,
            ..api::PutBatch::default()
        };
        let result = self.target.request(batch).await?;
        self.report.inherited += result.written;
        for api::RejectedEntry { key, error, .. } in result.rejected {
            let value = ValueKey {
                namespace: namespace.clone(),
                key,
            };
            self.report.dropped.push(DroppedValue { value, error });
        }
        Ok(())
    }

    /// Writes the entries whose keys no other member of the new community has written or deleted.
    async fn write_new(&mut self, entries: Vec<BatchEntry>) -> Result<(), Error> {
        let skipped = self
            .write(entries.clone(), WriteMode::SkipExistingAndDeleted)
            .await?;
        let mut outdated = Vec::new();
        for entry in entries
            .into_iter()
            .filter(|entry| skipped.contains(&entry.key))
        {
            let (namespace, key) = (self.namespace.into(), entry.key.clone());
            match self
                .target
                .request(api::Get {
                    namespace,
                    kind: self.kind,
                    key,
                    author: None,
                })
                .await?
            {
                Some(existing) if existing.value == entry.value => self.report.taken += 1,
                // An interrupted attempt wrote it, and the value has changed since.
                Some(existing) if existing.author.id == self.target.id() => outdated.push(entry),
                _ => self.report.kept.push(self.location(entry.key)),
            }
        }
        self.write(outdated, WriteMode::Overwrite).await.map(drop)
    }

    /// Writes a batch, and returns the keys that `mode` has skipped.
    async fn write(
        &mut self,
        entries: Vec<BatchEntry>,
        mode: WriteMode,
    ) -> Result<Vec<String>, Error> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let namespace = self.namespace.into();
        let batch = api::PutBatch {
            namespace,
            kind: self.kind,
            entries,
            mode,
            dry_run: false,
        };
        let result = self.target.request(batch).await?;
        self.report.taken += result.written;
        for rejected in result.rejected {
            self.drop_value(rejected.key, rejected.error);
        }
        Ok(result.skipped)
    }

    /// Adds the totals of the counters. `community` is the id of the old community.
    async fn copy_counters(&mut self, community: &str) -> Result<(), Error> {
        let totals = self
            .source
            .counter(self.namespace)
            .scan("")
            .collect_valid()
            .await?;
        for chunk in totals.chunks(counters::BATCH_LEN) {
            let additions: Vec<_> = chunk
                .iter()
                .map(|counter| {
                    counters::carry_over(self.target, community, self.namespace, counter)
                })
                .collect();
            for (counter, result) in chunk.iter().zip(join_all(additions).await) {
                match result {
                    Ok(()) => self.report.taken += 1,
                    Err(error)
                        if matches!(
                            error.kind,
                            ErrorKind::QuotaExceeded | ErrorKind::InvalidArgument
                        ) =>
                    {
                        self.drop_value(counter.key.clone(), error);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    fn drop_value(&mut self, key: String, error: Error) {
        self.report.dropped.push(DroppedValue {
            value: self.location(key),
            error,
        });
    }

    fn location(&self, key: String) -> ValueKey {
        ValueKey {
            namespace: self.namespace.into(),
            key,
        }
    }
}
