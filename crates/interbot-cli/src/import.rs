//! Data that exist already move into a community.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use interbot::protocol::data::{
    MAX_INLINE_LEN, MAX_KEY_LEN, MAX_VALUE_LEN, Value as Said, is_valid_key,
};
use interbot::{MergeKind, Namespace, Quota};
use interbot_host::{Community, CommunityError, Hint, wall_clock};
use serde_json::Value;

use crate::{CliError, data};

/// Entries that are compared and written at a time: the node does nothing else meanwhile.
const BATCH: usize = 256;
/// How often a long import says how far it is.
const PACE: Duration = Duration::from_secs(2);

/// How long others may take to link up, and to take what is new: as long as the node counts a value
/// that nobody has fetched.
const SHARE: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(100);

type Entries = BTreeMap<String, Vec<u8>>;

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// JSON objects, one or many, of keys and texts, such as `{"tea": "hot"}`; bytes that are no
    /// text stand as `{"base64": "…"}`. With `-` they come from standard input.
    file: PathBuf,
    /// The folder of a bot that has founded or joined a community; the bot must not be running.
    #[arg(long, value_name = "DIR")]
    folder: PathBuf,
    /// Where to take links meanwhile, as with `run`; without it the bot only dials others.
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
    /// Where they go: the name of a namespace.
    #[arg(long, default_value = "all")]
    namespace: String,
}

/// Writes what is not there yet.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(args: ImportArgs) -> Result<(), CliError> {
    let namespace = data::namespace(&args.namespace).map_err(CliError::Input)?;
    crate::files::check_begun(&args.folder)?;
    // All of it, so that a mistake in the middle is found before anything is written.
    let entries = read(&args.file)?;
    let mut builder = Community::open(args.folder).stop_on_signals();
    if let Some(listen) = args.listen {
        builder = builder.listen(listen);
    }
    let village = builder.start().await?;
    let voted = village
        .with(|node, _| {
            node.ledger()
                .map(|ledger| ledger.state().rules().max_entries)
        })
        .await;
    let (count, limit) = (
        entries.len() as u64,
        voted.ok().flatten().unwrap_or(Quota::default().max_entries),
    );
    if count > limit {
        village
            .stop()
            .await
            .map_err(|error| CliError::System(error.to_string()))?;
        return Err(CliError::Input(format!(
            "{count} entries are more than the {limit} keys that each bot may have: raise the quota by vote, or import a part with each of several bots; nothing was written"
        )));
    }
    let (began, has_long) = (
        Instant::now(),
        entries.values().any(|value| value.len() > MAX_INLINE_LEN),
    );
    let written = write(&village, namespace, entries).await;
    let is_shared = matches!(
        tokio::time::timeout(SHARE, village.synchronised()).await,
        Ok(Ok(()))
    );
    let is_fetched = is_shared && is_fetched_by(&village, began + SHARE).await;
    let is_alone = village
        .members()
        .await
        .is_ok_and(|members| members == [village.id()]);
    let ended = village.stop().await;
    let (new, old) = written.map_err(|error| {
        CliError::System(format!("{error}; then run the same again: it goes on here"))
    })?;
    ended.map_err(|error| CliError::System(error.to_string()))?;
    println!("{new} entries written, {old} were there already");
    if !is_shared {
        println!("nobody else was reached: the others get them when the bot runs again");
    } else if has_long && !is_alone && (!is_fetched || old > 0) {
        // Nobody remembers which values of an earlier run were fetched.
        println!(
            "long values may still be on their way: the others fetch the rest when the bot runs again"
        );
    }
    Ok(())
}

/// Waits until each long value is at a neighbour: they travel behind their entries.
async fn is_fetched_by(village: &Community, end: Instant) -> bool {
    while Instant::now() < end {
        match village
            .with(|node, _| {
                (
                    node.pending_blobs(),
                    node.links().any(|it| it.open_since.is_some()),
                )
            })
            .await
        {
            // None is counted when nobody is there to fetch it.
            Ok((0, is_linked)) => return is_linked,
            Ok(_) => tokio::time::sleep(LOOK).await,
            Err(_) => break,
        }
    }
    false
}

fn read(file: &Path) -> Result<Entries, CliError> {
    let shown = file.display();
    let mut text = String::new();
    let read = if file.as_os_str() == "-" {
        std::io::stdin().read_to_string(&mut text)
    } else {
        std::fs::File::open(file).and_then(|mut file| file.read_to_string(&mut text))
    };
    read.map_err(|error| {
        CliError::Input(format!(
            "{shown} cannot be read: {error}; name a file with JSON in UTF-8"
        ))
    })?;
    parse(&text).map_err(|why| CliError::Input(format!("{shown}: {why}; nothing was written")))
}

/// Of a key that comes twice the last value counts.
fn parse(text: &str) -> Result<Entries, String> {
    let mut entries = Entries::new();
    for object in serde_json::Deserializer::from_str(text).into_iter::<BTreeMap<String, Value>>() {
        let object = object.map_err(|error| {
            format!("{error}; write objects of keys and texts, such as {{\"tea\": \"hot\"}}")
        })?;
        for (key, value) in object {
            let value = match &value {
                Value::String(text) => Some(text.clone().into_bytes()),
                value => value["base64"]
                    .as_str()
                    .and_then(|text| STANDARD.decode(text).ok()),
            };
            let value = value
                .ok_or_else(|| format!("the value of `{key}` is no text: put it in quotes"))?;
            if !is_valid_key(&key) {
                return Err(format!(
                    "{key:?} is no key: one has 1 to {MAX_KEY_LEN} bytes, and no control characters"
                ));
            }
            if value.len() > MAX_VALUE_LEN {
                return Err(format!(
                    "the value of `{key}` has {} bytes, and may have {MAX_VALUE_LEN}: split it",
                    value.len()
                ));
            }
            entries.insert(key, value);
        }
    }
    Ok(entries)
}

/// How many entries were written, and how many were there already.
async fn write(
    village: &Community,
    namespace: Namespace,
    entries: Entries,
) -> Result<(usize, usize), String> {
    let (all, mut new, mut said) = (entries.len(), 0, Instant::now());
    let mut entries = entries.into_iter();
    let mut done = 0;
    // Elsewhere it is what this bot says that counts.
    let owner = (namespace.kind() != MergeKind::LastWriterWins).then(|| village.id());
    while done < all {
        let batch: Vec<_> = entries.by_ref().take(BATCH).collect();
        done += batch.len();

        let missing = village.with(move |node, _| {
            let is_there = |(key, value): &(String, Vec<u8>)| {
                let found = node
                    .data()
                    .and_then(|data| data.get(wall_clock(), namespace, owner.as_ref(), key));
                found.is_some_and(|reading| Some(reading.value) == Said::from_bytes(value))
            };
            batch
                .into_iter()
                .filter(|entry| !is_there(entry))
                .collect::<Vec<_>>()
        });
        let missing = missing.await.map_err(|error| error.to_string())?;
        let written = village
            .put_many(namespace.name(), missing, |_| {})
            .await
            .map_err(|error| match error {
                CommunityError::PutMany { kept, key, why } => {
                    format!(
                        "`{key}` is not taken: {}; {} new entries are kept",
                        why.with_hint(),
                        new + kept
                    )
                }
                error => error.to_string(),
            });
        new += written?;
        if said.elapsed() >= PACE {
            said = Instant::now();
            eprintln!("{done} of {all} entries");
        }
    }
    Ok((new, all - new))
}
