//! Structured trace events that describe what a node does, for logs and analysis tools.
//!
//! The idea is that of qlog for QUIC: one versioned schema, written as JSON lines. A [`Tracer`]
//! observes a node and passes each event to a callback as it occurs. Events contain ids, counters,
//! kinds and sizes, but never a post body, a secret key or an address.
//!
//! ```
//! use std::sync::{Arc, mpsc};
//!
//! use interbot::trace::{TraceKind, Tracer};
//! use interbot::{CommunityId, Config, Identity, Instant, Node, UnixMillis};
//!
//! let ann = Identity::from_seed([1; 32]);
//! let community = CommunityId::from_name("example");
//! let mut config = Config::new(community, [ann.id()], UnixMillis(1_700_000_000_000));
//! let (sender, events) = mpsc::channel();
//! config.monitors.push(Arc::new(Tracer::new(move |event| {
//!     let _ = sender.send(event);
//! })));
//! let mut node = Node::new(config, &ann, [3; 32], Instant::ZERO);
//!
//! // A bot cannot dial itself.
//! assert!(node.dial(Instant::from_millis(5), ann.id(), "ann.example:7700").is_err());
//!
//! assert_eq!(events.try_recv()?.kind, TraceKind::Started);
//! let mut line = String::new();
//! events.try_recv()?.to_json_line(&mut line);
//! assert!(line.starts_with(r#"{"schema":2,"node":"bot1"#));
//! assert!(line.contains(r#""t_mono":5000000,"t_wall":1700000000005,"kind":"refused""#));
//! # Ok::<(), mpsc::TryRecvError>(())
//! ```
//!
//! # Schema
//!
//! Each event is a JSON object with these keys:
//!
//! | key | type | meaning |
//! | --- | --- | --- |
//! | `schema` | number | The schema version, [`SCHEMA`]. |
//! | `node` | string | The id of the traced bot. |
//! | `t_mono` | number | The host's monotonic clock, in nanoseconds. |
//! | `t_wall` | number | The wall clock, in milliseconds since the Unix epoch. |
//! | `kind` | string | The kind of event; see the next table. |
//! | `peer` | string or null | The id of the remote bot. Before a dialled link is open, this is the expected peer. |
//! | `link` | number or null | The id of the link that the event concerns. |
//! | `fields` | object | Data that depends on the kind. A field that does not apply is null or absent. |
//!
//! Events for inputs and messages are emitted while the input is processed, and events for actions
//! when the host polls them.
//!
//! | kind | when | fields |
//! | --- | --- | --- |
//! | `started` | The node starts. | `members` (size of the fixed member list) |
//! | `dial` | The host is asked to open a stream. | |
//! | `dialled` | The host reports that the stream is open. | `channel_bound` |
//! | `refused` | An input failed and changed nothing. | `input` (its variant in [`Input`]), `reason` |
//! | `bytes_in`, `bytes_out` | Bytes were received, or are to be sent. | `bytes` |
//! | `message_in`, `message_out` | A message was decrypted, or was queued for sending. | `message` (its kind), `bytes`; for a post also `author`, `incarnation`, `post_seq` |
//! | `link_up` | A link has opened. | `side` (`client` or `server`), `suite`, `channel_bound` |
//! | `link_down` | A link was closed or could not be established. | `reason`, `retry_at` (monotonic clock; null if there is no redial) |
//! | `published` | A local post is durable and is being sent. | `incarnation`, `post_seq` |
//! | `post_gap` | Posts of the `peer` will not be delivered. | `count` |
//! | `persist` | The host is asked to write a storage item. | `write`, `key`, `bytes` |
//! | `persisted` | The host reports that a write is durable. | `write` |
//! | `pause`, `resume` | The host is asked to stop or resume reading a link. | |
//! | `publish_ready` | A `publish` that failed with `Busy` can be retried. | |
//! | `shut_down` | The host shuts the node down. | |
//! | `ledger` | The ledger or an application for membership has changed. | `event` (the membership event, which may concern the `peer`), `height` (of a committed block), `state` (the join state, a proposal's outcome or a member's status) |
//! | `data` | The shared data has changed. | `event` (the data event, or `storage_corrupted`), `state` (the sync state) |
//! | `head` | HEAD gossip has news about the `peer`. | `event` (the HEAD event) |
//! | `command` | The `peer` has called a command or responded to a call. | `event` (the command event) |

mod tracer;

use alloc::string::String;
use core::fmt;

use serde::Serialize;
use serde_json::Value;
pub use tracer::Tracer;

use crate::identity::BotId;
use crate::ids::LinkId;
#[cfg(doc)]
use crate::node::Input;
use crate::time::Instant;
pub use crate::time::UnixMillis;

/// The version of the trace events' JSON schema. It increases when an event kind or field is
/// removed or changes its meaning, but not when one is added.
pub const SCHEMA: u32 = 2;

/// The kind of a [`TraceEvent`]. The [module documentation](self) lists the serialised name and the
/// fields of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TraceKind {
    /// The node has started.
    Started,
    /// The node has asked its host to open a connection to a peer.
    Dial,
    /// The host has reported to the node that an outbound connection is established.
    Dialled,
    /// A call into the node has returned an error and changed nothing.
    Refused,
    /// Bytes were received on a link.
    BytesIn,
    /// The host is asked to write bytes to a link.
    BytesOut,
    /// A message was received and decrypted.
    MessageIn,
    /// A message was added to a link's send queue.
    MessageOut,
    /// A link has opened.
    LinkUp,
    /// A link was closed or could not be established.
    LinkDown,
    /// A post by this bot has been persisted and is being broadcast.
    Published,
    /// Posts of another member will not be delivered.
    PostGap,
    /// The host is asked to write a storage item.
    Persist,
    /// The host has reported that a write is durable.
    Persisted,
    /// The node has asked its host to stop reading from a link, to apply backpressure.
    Pause,
    /// The node has asked its host to resume reading from a link after backpressure.
    Resume,
    /// A `publish` that failed with `Busy` can be retried.
    PublishReady,
    /// The host has shut the node down.
    ShutDown,
    /// The membership ledger or the state of an application for membership has changed.
    Ledger,
    /// The replicated key-value store or its synchronisation state has changed.
    Data,
    /// The gossip of signed status reports (HEADs) has brought news about a member.
    Head,
    /// Another member has invoked a command on this bot, or responded to a command that this bot
    /// invoked.
    Command,
}

impl fmt::Display for TraceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// One event in the trace of a node. The [module documentation](self) describes the schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TraceEvent {
    /// The id of the traced bot.
    pub node: BotId,
    /// The time of the event on the host's monotonic clock.
    pub t_mono: Instant,
    /// The time of the event on the wall clock.
    pub t_wall: UnixMillis,
    /// The kind of trace event, which determines the keys in the JSON object `fields`.
    pub kind: TraceKind,
    /// The remote bot that the event concerns, if any.
    pub peer: Option<BotId>,
    /// The link that the event concerns, if any.
    pub link: Option<LinkId>,
    /// A JSON object with the data that is specific to the kind of event.
    pub fields: Value,
}

impl TraceEvent {
    /// Appends the event to `out` as one line of JSON, including the line feed.
    pub fn to_json_line(&self, out: &mut String) {
        #[derive(Serialize)]
        struct JsonLine<'a> {
            schema: u32,
            #[serde(flatten)]
            event: &'a TraceEvent,
        }
        let line = serde_json::to_string(&JsonLine {
            schema: SCHEMA,
            event: self,
        });
        out.push_str(&line.expect("a trace event always serialises to JSON"));
        out.push('\n');
    }
}

/// Forwards a trace event to the current [`tracing`] subscriber, with the target `interbot`.
///
/// The level is `TRACE` for bytes, `DEBUG` for messages and writes, `WARN` for failed inputs, and
/// `INFO` for all other events. `fields` is formatted as JSON.
#[cfg(feature = "tracing")]
#[cfg_attr(docsrs, doc(cfg(feature = "tracing")))]
pub fn emit(event: &TraceEvent) {
    macro_rules! emit_at {
        ($level:ident) => {
            tracing::event!(
                target: "interbot",
                tracing::Level::$level,
                node = %event.node,
                t_mono = event.t_mono.as_nanos(),
                t_wall = event.t_wall.0,
                kind = %event.kind,
                peer = event.peer.map(tracing::field::display),
                link = event.link.map(|link| link.0),
                fields = %event.fields,
            )
        };
    }
    match event.kind {
        TraceKind::BytesIn | TraceKind::BytesOut => emit_at!(TRACE),
        TraceKind::MessageIn
        | TraceKind::MessageOut
        | TraceKind::Published
        | TraceKind::Persist
        | TraceKind::Persisted => emit_at!(DEBUG),
        TraceKind::Refused => emit_at!(WARN),
        _ => emit_at!(INFO),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Converts a variant name to `snake_case`, as serde does.
    fn snake_case(variant: &str) -> String {
        let mut name = String::new();
        for character in variant.chars() {
            if character.is_ascii_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(character.to_ascii_lowercase());
        }
        name
    }

    #[test]
    fn every_trace_event_kind_has_exactly_one_row_in_docs() {
        let source = include_str!("mod.rs");
        let (_, kinds) = source
            .split_once("pub enum TraceKind {\n")
            .expect("this file declares the enum");
        let kinds = kinds
            .lines()
            .take_while(|line| *line != "}")
            .filter_map(|line| line.trim().strip_suffix(','));
        assert_eq!(snake_case("BytesIn"), TraceKind::BytesIn.to_string());
        assert!(kinds.clone().count() > 20);
        for kind in kinds.filter(|kind| !kind.starts_with("//")) {
            let rows = source.lines().filter(|line| line.starts_with("//! | `"));
            let name = alloc::format!("`{}`", snake_case(kind));
            let names_kind = |row: &str| {
                row.split(" | ")
                    .nth(1)
                    .is_some_and(|cell| cell.contains(&name))
            };
            assert_eq!(rows.filter(|row| names_kind(row)).count(), 1, "{kind}");
        }
    }
}
