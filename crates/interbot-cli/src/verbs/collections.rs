//! Subcommands for logs and sets.
//!
//! A *log* is a namespace of records, each of which gets a short id when it is appended. A *scope*,
//! such as a channel, selects a separate log within the namespace.

use std::time::Duration;

use clap::{Args, Subcommand};
use interbot::api::{self, Error, ErrorKind, Json, LogRecord, MergeKind};
use interbot_host::transfer::{all_pages, scan_entries};

use super::ValueArg;
use super::data::{CHAT_INTERNAL_NAMESPACES, print_value};
use crate::error::{Result, invalid};
use crate::output::{escape, millis, views};
use crate::session::Session;

#[derive(Args)]
pub(crate) struct LogArgs {
    #[command(subcommand)]
    verb: LogVerb,
    /// Use the separate log of this channel, user or other scope
    #[arg(long, global = true, default_value = "", hide_default_value = true)]
    scope: String,
}

#[derive(Subcommand)]
enum LogVerb {
    /// Add a record, and print its id
    Append {
        /// The log, such as quotes
        namespace: String,
        #[command(flatten)]
        value: ValueArg,
        /// Let the record expire after this time, such as 2h
        #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
        ttl: Option<Duration>,
    },
    /// Print the value of a record
    Get {
        /// The log, such as quotes
        namespace: String,
        /// The id of the record
        id: String,
    },
    /// Remove a record
    Remove {
        /// The log, such as quotes
        namespace: String,
        /// The id of the record
        id: String,
    },
    /// List the records, oldest first
    List {
        /// The log, such as quotes
        namespace: String,
    },
    /// Show a record that is chosen at random
    Random {
        /// The log, such as quotes
        namespace: String,
    },
    /// Print the number of records
    Len {
        /// The log, such as quotes
        namespace: String,
    },
}

impl LogArgs {
    pub(super) async fn execute(self, session: &Session) -> Result<()> {
        let scope = self.scope;
        let output = session.output;
        let table = |records: &[LogRecord]| views::records(records).to_string();

        match self.verb {
            LogVerb::Append {
                namespace,
                value,
                ttl,
            } => {
                check_not_chat(&namespace)?;
                let request = api::Append::new(namespace, value.read()?)
                    .with_scope(scope)
                    .with_ttl_ms(ttl.map(millis));
                session.show(request, String::clone).await
            }
            LogVerb::Get { namespace, id } => {
                let missing = not_in(&namespace, &id);
                let request = api::GetRecord::new(namespace, id).with_scope(scope);
                let record = session.request(request).await?.ok_or(missing)?;
                print_value(session, &record, &record.value)
            }
            LogVerb::Remove { namespace, id } => {
                let missing = not_in(&namespace, &id);
                let request = api::RemoveRecord::new(namespace, id).with_scope(scope);
                confirm(session, session.request(request).await?, missing)
            }
            LogVerb::List { namespace } => {
                let request = |cursor| {
                    api::ScanRecords::new(namespace.clone())
                        .with_scope(scope.clone())
                        .with_cursor(cursor)
                };
                let records = all_pages(&session.client, request).await?;
                output.print(&records, || table(&records))
            }
            LogVerb::Random { namespace } => {
                let empty = Error::new(ErrorKind::NotFound, format!("`{namespace}` is empty"));
                let request = api::RandomRecord::new(namespace).with_scope(scope);
                let record = session.request(request).await?.ok_or(empty)?;
                output.print(&record, || table(std::slice::from_ref(&record)))
            }
            LogVerb::Len { namespace } => {
                let request = api::CountRecords::new(namespace).with_scope(scope);
                session.show(request, u64::to_string).await
            }
        }
    }
}

#[derive(Subcommand)]
pub(crate) enum SetVerb {
    /// Add an element
    Add(ElementArgs),
    /// Remove an element
    Remove(ElementArgs),
    /// Exit with 0 if an element is in the set, and otherwise with 4
    Contains(ElementArgs),
    /// List the elements
    List {
        /// The set, such as ignored
        namespace: String,
    },
    /// Print the number of elements
    Len {
        /// The set, such as ignored
        namespace: String,
    },
}

#[derive(Args)]
pub(crate) struct ElementArgs {
    /// The set, such as ignored
    namespace: String,
    /// The element, at most 512 bytes
    #[arg(value_name = "ELEMENT")]
    key: String,
}

impl SetVerb {
    pub(super) async fn execute(self, session: &Session) -> Result<()> {
        // A set is a map whose keys are the elements, each with the value `true`. A map is also the
        // default of the requests that name no kind.
        let kind = MergeKind::LastWriterWins;

        match self {
            Self::Add(ElementArgs { namespace, key }) => {
                check_not_chat(&namespace)?;
                let value = Json::encode(&true)?;
                let request = api::Put::new(namespace, key, value);
                session.perform(request).await
            }
            Self::Remove(ElementArgs { namespace, key }) => {
                let missing = not_in(&namespace, &key);
                let request = api::Delete::new(namespace, key).with_kind(kind);
                confirm(session, session.request(request).await?, missing)
            }
            Self::Contains(ElementArgs { namespace, key }) => {
                let missing = not_in(&namespace, &key);
                let request = api::Get::new(namespace, key);
                confirm(session, session.request(request).await?.is_some(), missing)
            }
            Self::List { namespace } => {
                // The empty prefix selects all keys.
                let entries = scan_entries(&session.client, &namespace, kind, "").await?;
                let elements: Vec<_> = entries.into_iter().map(|entry| entry.key).collect();
                session.output.print(&elements, || {
                    let lines: Vec<_> = elements.iter().map(|element| escape(element)).collect();
                    lines.join("\n")
                })
            }
            Self::Len { namespace } => {
                let request = api::Count::new(namespace);
                session.show(request, u64::to_string).await
            }
        }
    }
}

/// Refuses the namespaces of the chat layer, where an element of a set would replace a factoid.
fn check_not_chat(namespace: &str) -> Result<()> {
    if interbot_chat::import::kind(namespace).is_some()
        || CHAT_INTERNAL_NAMESPACES.contains(&namespace)
    {
        return Err(invalid(format_args!(
            "`{namespace}` belongs to the chat commands, and is neither a log nor a set"
        )));
    }
    Ok(())
}

fn not_in(namespace: &str, item: &str) -> Error {
    Error::new(
        ErrorKind::NotFound,
        format!("`{item}` is not in `{namespace}`"),
    )
}

/// Succeeds without text if an item `was_found`, and otherwise fails with `missing`.
fn confirm(session: &Session, was_found: bool, missing: Error) -> Result<()> {
    if !was_found {
        return Err(missing);
    }
    session.output.print(&true, String::new)
}
