//! Writing the values of a namespace to a file.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use interbot::api::{self, Json};
use interbot_host::transfer;

use super::catch_up::{Requirement, obstacle};
use super::format::{Format, Row};
use crate::error::{Context, Result};
use crate::output::count;
use crate::session::Session;
use crate::verbs::Kind;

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
}

impl ExportArgs {
    pub(crate) async fn execute(self, session: &Session) -> Result<()> {
        let (output, file) = (session.output, &self.file);
        if let Some(obstacle) = obstacle(session, Requirement::Synchronised).await? {
            output.warning(&format!("the export may be outdated, because {obstacle}"));
        }
        let mut kinds = Kind::existing(session, &self.namespace).await?;
        kinds.retain(|kind| self.kind.is_none_or(|chosen| chosen == *kind));
        if kinds.is_empty() {
            // The scan then checks the name.
            kinds.push(self.kind.unwrap_or(Kind::Map));
        }
        let mut rows = Vec::new();
        for kind in kinds {
            rows.extend(self.scan(session, kind).await?);
        }
        if rows.is_empty() {
            output.warning(&format!("`{}` has no such values", self.namespace));
        }
        let format = self.format.or(Format::of_file(file));
        let text = format.unwrap_or(Format::Jsonl).write(&rows)?;
        if file == Path::new("-") {
            return output.raw(text.as_bytes());
        }
        File::create_new(file)
            .and_then(|mut file| {
                file.write_all(text.as_bytes())?;
                file.sync_all()
            })
            .context(format_args!("cannot create {}", file.display()))?;
        output.print(&serde_json::json!({ "exported": rows.len() }), || {
            format!("Exported {}.", count(rows.len() as u64, "entry", "entries"))
        })
    }

    async fn scan(&self, session: &Session, kind: Kind) -> Result<Vec<Row>> {
        let (namespace, prefix) = (&self.namespace, &self.prefix);
        if kind == Kind::Counter {
            let counters = transfer::scan_counters(&session.client, namespace, prefix).await?;
            let rows = counters.into_iter().map(|counter| Row {
                kind: Some(kind),
                ..Row::new(counter.key, Json::from_raw(counter.total.to_string()))
            });
            return Ok(rows.collect());
        }
        let entries = transfer::export(&session.client, namespace, kind.into(), prefix).await?;
        let own = session.request(api::GetStatus {}).await?.bot.id;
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
