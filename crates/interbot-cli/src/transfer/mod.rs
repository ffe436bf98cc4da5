//! The subcommands `import` and `export`, which move the values of a namespace to and from files.

mod facts;
mod format;
mod import;
mod limnoria;

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use interbot::api::{Json, MergeKind};

pub(crate) use self::facts::ImportFactsArgs;
pub(crate) use self::format::FORMATS_HELP;
use self::format::{Format, Row};
pub(crate) use self::import::ImportArgs;
use crate::error::{Context, Result};
use crate::output::count;
use crate::session::Session;
use crate::verbs::{Kind, scan_counters, scan_entries};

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
    /// How writes merge in the namespace [default: as in the existing data]
    #[arg(long, value_enum)]
    kind: Option<Kind>,
    /// Export only the keys with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
}

impl ExportArgs {
    pub(crate) async fn execute(self, session: &Session) -> Result<()> {
        let Self {
            namespace,
            file,
            prefix,
            ..
        } = &self;
        let rows: Vec<Row> = match Kind::resolve(self.kind, session, namespace).await? {
            MergeKind::Counter => {
                let counters = scan_counters(session, namespace, prefix).await?.into_iter();
                counters
                    .map(|counter| Row::new(counter.key, Json::from_raw(counter.total.to_string())))
                    .collect()
            }
            kind => scan_entries(session, namespace, kind, prefix)
                .await?
                .into_iter()
                .map(Row::from)
                .collect(),
        };
        let bytes = self
            .format
            .or(Format::of_file(file))
            .unwrap_or(Format::Jsonl)
            .write(&rows)?;
        if file == Path::new("-") {
            return session.output.raw(&bytes);
        }
        File::create_new(file)
            .and_then(|mut file| file.write_all(&bytes))
            .context(format_args!("cannot create {}", file.display()))?;
        session
            .output
            .print(&serde_json::json!({ "exported": rows.len() }), || {
                format!("Exported {}.", count(rows.len() as u64, "entry", "entries"))
            })
    }
}
