//! What a node did, as small events for tools: one schema, no payloads.
//!
//! A [`Tracer`] watches a node and hands each event on at once. An event has names, numbers, kinds and sizes, never the body of a post, a
//! key, or an address.
//!
//! ```
//! use std::sync::{Arc, mpsc};
//! use interbot::trace::Tracer;
//! use interbot::{CommunityId, Config, Identity, Instant, Node, UnixMillis};
//!
//! let (ann, bob) = (Identity::from_seed([1; 32]), Identity::from_seed([2; 32]));
//! let mut config = Config::new(CommunityId::from_name("example"), vec![bob.id()], UnixMillis(1_700_000_000_000));
//! let (to, events) = mpsc::channel();
//! config.monitors.push(Arc::new(Tracer::new(move |event| drop(to.send(event)))));
//! let mut node = Node::new(config, &ann, [3; 32], Instant::ZERO);
//! assert!(node.dial(Instant::from_millis(5), ann.id(), "my own address").is_err());
//!
//! let mut lines = String::new();
//! events.try_iter().for_each(|event| event.to_json_line(&mut lines));
//! assert!(lines.starts_with(r#"{"schema":1,"node":"bot1"#) && lines.contains(r#""t_mono":5000000,"t_wall":1700000000005,"kind":"refused""#));
//! ```
//!
//! # The schema, version 1
//! | member | type | meaning |
//! | --- | --- | --- |
//! | `schema` | number | [`SCHEMA`] |
//! | `node` | text | the bot's id, whole |
//! | `t_mono` | number | nanoseconds on the host's clock, since its origin |
//! | `t_wall` | number | milliseconds since the Unix epoch, by the [wall clock](crate::node::Node::set_wall_clock) |
//! | `kind` | text | see below |
//! | `peer` | text or null | the id of the bot at the other end; before the link is up, the one that is expected there |
//! | `span` | number or null | the link's number: all events of one link have it |
//! | `fields` | object | see below |
//!
//! A field that says nothing of an event is null. Events are in the order in which the node was
//! told something, did it, and was polled.
//!
//! | kind | when | fields |
//! | --- | --- | --- |
//! | `started` | the node starts | `members` |
//! | `dial` | the host is asked to open a stream | |
//! | `dialled` | it is open | `bound` (to a TLS session) |
//! | `refused` | an input was refused, and changed nothing | `input` (its name in [`Input`]), `reason` |
//! | `bytes_in`, `bytes_out` | bytes of a link came; are to be written | `bytes` |
//! | `message_in`, `message_out` | a message came inside them; waits to be sealed | `message` ([`MessageKind`]), `bytes`; of a post also `origin`, `boot`, `post_seq` |
//! | `link_up` | a link is open | `side` (`client`, `server`), `suite`, `bound` |
//! | `closed` | a link, open or not yet, is closed | `reason`, `retry_at` (on the host's clock; null when it is not dialled again) |
//! | `published` | an own post is durable, and leaves | `boot`, `post_seq` |
//! | `persist` | the host is asked to store a record | `write`, `key`, `bytes` |
//! | `persisted` | it is durable | `write` |
//! | `pause`, `resume` | the host is asked to stop, to go on reading a link | |
//! | `ready` | publishing was refused and is possible again | |
//! | `shut_down` | the host asked for it | |
//! | `ledger` | something happened in the ledger, or on the way into it | `what` ([the event's name](crate::protocol::ledger::LedgerEvent::name); `applied`, when somebody asks this bot's owner to speak for it, who is the `peer`; `joining`), `height` (of `height`), `state` (of `joining`: [the state's name](crate::node::JoinState::name)) |
//! | `data` | something happened to the shared data | `what` ([the event's name](crate::protocol::data::DataEvent::name); `damaged`, when records cannot be read), `state` (of `state`: [the state's name](crate::protocol::data::replica::SyncState::name)) |
//! | `head` | something was heard of a member, who is the `peer` | `what` ([the event's name](crate::protocol::heads::HeadEvent::name)) |
//! | `command` | somebody calls a command of this bot, or answers a call of its own, who is the `peer` | `what` ([the event's name](crate::protocol::commands::CommandEvent::name)) |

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
#[cfg(doc)]
use crate::wire::MessageKind;

/// The schema's version: it grows when a kind, a member or a field changes its meaning or goes away, not when one is added.
pub const SCHEMA: u32 = 1;

/// What happened; the fields of each are in the [table](self). It is written as there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TraceKind {
    /// The node starts.
    Started,
    /// The host is asked to open a stream.
    Dial,
    /// That stream is open.
    Dialled,
    /// An input was refused and changed nothing.
    Refused,
    /// Bytes of a link came.
    BytesIn,
    /// Bytes are to be written to a link.
    BytesOut,
    /// A message came inside the bytes.
    MessageIn,
    /// A message waits to be sealed.
    MessageOut,
    /// A link is open.
    LinkUp,
    /// A link, open or not yet, is closed.
    LinkDown,
    /// An own post is durable, and leaves.
    Published,
    /// The host is asked to store a record.
    Persist,
    /// That record is durable.
    Persisted,
    /// The host is asked to stop reading a link.
    Pause,
    /// The host is asked to read it again.
    Resume,
    /// Publishing is possible again.
    PublishReady,
    /// The host asked for an end of everything.
    ShutDown,
    /// Something happened in the ledger, or on the way into it.
    Ledger,
    /// Something happened to the shared data.
    Data,
    /// Something was heard of a member.
    Head,
    /// Somebody calls a command of this bot, or answers a call of its own.
    Command,
}

impl fmt::Display for TraceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// One thing that a node did or was told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TraceEvent {
    /// Whose event it is.
    pub node: BotId,
    /// When, on the host's clock.
    pub t_mono: Instant,
    /// When, for people.
    pub t_wall: UnixMillis,
    /// What.
    pub kind: TraceKind,
    /// The bot at the other end.
    pub peer: Option<BotId>,
    /// The link.
    pub link: Option<LinkId>,
    /// What else is to be said: an object.
    pub fields: Value,
}

impl TraceEvent {
    /// Writes the event as one line of JSON with its line feed at the end of `out`.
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
        out.push_str(&line.expect("numbers and texts have their JSON"));
        out.push('\n');
    }
}

/// Hands an event to the current [`tracing`] subscriber: target `interbot`, the members as key/values, the fields as JSON; bytes at level `TRACE`, messages
/// and writes at `DEBUG`, links and the ledger at `INFO`, what was refused at `WARN`.
#[cfg(feature = "tracing")]
#[cfg_attr(docsrs, doc(cfg(feature = "tracing")))]
pub fn emit(event: &TraceEvent) {
    macro_rules! at {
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
        TraceKind::BytesIn | TraceKind::BytesOut => at!(TRACE),
        TraceKind::MessageIn
        | TraceKind::MessageOut
        | TraceKind::Published
        | TraceKind::Persist
        | TraceKind::Persisted => at!(DEBUG),
        TraceKind::Refused => at!(WARN),
        _ => at!(INFO),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kind's name as it is written.
    fn snake_case(kind: &str) -> String {
        let letters = kind.char_indices().flat_map(|(at, character)| {
            let gap = (at > 0 && character.is_ascii_uppercase()).then_some('_');
            gap.into_iter().chain([character.to_ascii_lowercase()])
        });
        letters.collect()
    }

    #[test]
    fn every_kind_is_documented_in_exactly_one_row() {
        let source = include_str!("mod.rs");
        let (_, kinds) = source
            .split_once("pub enum TraceKind {\n")
            .expect("it is here");
        let kinds = kinds
            .lines()
            .take_while(|line| *line != "}")
            .filter_map(|line| line.trim().strip_suffix(','));
        assert_eq!(snake_case("BytesIn"), TraceKind::BytesIn.to_string());
        assert!(kinds.clone().count() > 20);
        for kind in kinds.filter(|kind| !kind.starts_with("//")) {
            let rows = source.lines().filter(|line| line.starts_with("//! | `"));
            let name = alloc::format!("`{}`", snake_case(kind));
            let first = |row: &str| {
                row.split(" | ")
                    .nth(1)
                    .is_some_and(|cell| cell.contains(&name))
            };
            assert_eq!(rows.filter(|row| first(row)).count(), 1, "{kind}");
        }
    }
}
