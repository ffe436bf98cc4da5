//! Writing the values of a namespace to a file.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use interbot::UnixMillis;
use interbot::api::{self, Json};
use interbot_chat::import::{Requirement, obstacle};
use interbot_host::transfer;

use super::format::Format;
use super::row::Row;
use crate::error::Result;
use crate::files::create_file;
use crate::kind::Kind;
use crate::output::{count, millis, now, parse_rfc3339};
use crate::session::Session;

#[derive(Args)]
pub(crate) struct ExportArgs {
    /// The namespace, such as facts
    namespace: String,
    /// A new file, or - for standard output
    #[arg(default_value = "-")]
    file: PathBuf,
    /// The file's format [default: by its extension, or else jsonl]
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Export only the namespace of this kind [default: all that have the name]
    #[arg(long, value_enum)]
    kind: Option<Kind>,
    /// Export only the keys with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Export what this bot had at an earlier time, including data that is void now: a duration
    /// ago, such as 2h, or a time with Z or an offset, such as 2026-01-31T18:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<UnixMillis>,
}

fn parse_time(text: &str) -> std::result::Result<UnixMillis, &'static str> {
    if let Ok(age) = humantime::parse_duration(text) {
        return Ok(UnixMillis(now().0.saturating_sub(millis(age))));
    }
    match parse_rfc3339(text) {
        Some(time) if time > now() => Err("that is in the future"),
        Some(time) => Ok(time),
        None => Err(
            "expected a duration such as 2h, or a time with Z or an offset, such as \
             2026-01-31T18:00:00Z",
        ),
    }
}

impl ExportArgs {
    /// Exports the namespace. Unlike an import, this does not wait for the bot to catch up.
    pub(crate) async fn execute(self, session: &Session) -> Result<()> {
        let output = session.output;
        let file = &self.file;
        if let Some(obstacle) = obstacle(&session.client, Requirement::Synchronised).await? {
            output.warning(&format!("the export may be outdated, because {obstacle}"));
        }

        // Namespaces of several kinds can have the same name.
        let mut kinds = match self.at {
            // A namespace that had values at that time may have none now, so try every kind.
            Some(_) => Kind::value_variants().to_vec(),
            None => Kind::existing(session, &self.namespace).await?,
        };
        kinds.retain(|kind| self.kind.is_none_or(|chosen| chosen == *kind));
        if kinds.is_empty() {
            // The namespace has no values of the wanted kind. Scan all the same, so that an invalid
            // name is reported as an error. Any kind will do for that.
            kinds.push(self.kind.unwrap_or(Kind::Map));
        }

        let mut rows = Vec::new();
        for kind in kinds {
            rows.extend(self.scan(session, kind).await?);
        }
        if rows.is_empty() {
            let namespace = &self.namespace;
            output.warning(&match self.at {
                Some(_) => format!("this bot had no such values in `{namespace}` at that time"),
                None => format!("`{namespace}` has no such values"),
            });
        }

        let format = self.format.or(Format::of_file(file));
        let text = format.unwrap_or(Format::Jsonl).write(&rows)?;
        if file == Path::new("-") {
            return output.raw(text.as_bytes());
        }
        create_file(file, text.as_bytes())?;
        output.print(&serde_json::json!({ "exported": rows.len() }), || {
            format!("Exported {}.", count(rows.len() as u64, "entry", "entries"))
        })
    }

    /// Returns the rows of the namespace of this `kind`.
    async fn scan(&self, session: &Session, kind: Kind) -> Result<Vec<Row>> {
        let bot = &session.client;
        let namespace = &self.namespace;
        let prefix = &self.prefix;

        // A counter is exported as its total, which has no author or date.
        let counter_row = |key, total| Row {
            kind: Some(Kind::Counter),
            ..Row::new(key, total)
        };

        // Present counters have a request of their own. Past ones arrive like any other entries,
        // with the total as the value, and are converted below.
        let entries = match self.at {
            Some(at) => transfer::export_past(bot, namespace, kind.into(), prefix, at).await?,
            None if kind == Kind::Counter => {
                let counters = transfer::scan_counters(bot, namespace, prefix).await?;
                let rows = (counters.into_iter())
                    .map(|it| counter_row(it.key, Json::from_raw(it.total.to_string())));
                return Ok(rows.collect());
            }
            None => transfer::export(bot, namespace, kind.into(), prefix).await?,
        };
        if kind == Kind::Counter {
            let rows = entries.into_iter().map(|it| counter_row(it.key, it.value));
            return Ok(rows.collect());
        }

        // Mark this bot's own rows, because an import selects per-author rows by that mark.
        let own = session.request(api::GetStatus::new()).await?.bot.id;
        let rows = entries.into_iter().map(|entry| Row {
            key: entry.key,
            value: entry.value,
            kind: Some(kind),
            expires_at: entry.expires_at,
            written_at: Some(entry.written_at),
            author: Some(entry.author.id),
            own: entry.author.id == own,
        });
        Ok(rows.collect())
    }
}
