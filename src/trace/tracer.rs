//! Makes events of what a node is told, says, and reads and writes on its links.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use serde_json::{Value, json};

use super::{TraceEvent, TraceKind};
use crate::crypto::Providers;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::node::{Action, Event, Input, Output};
use crate::node::{Config, MessageWay, Monitor};
use crate::protocol::data::DataEvent;
use crate::protocol::link::Binding;
use crate::protocol::live::{Post, PostId};
use crate::storage::Record;
use crate::time::{Instant, Wall};
use crate::wire::MessageKind;

/// A [`Monitor`] that hands each event to a function: one for each node, also when that starts again.
pub struct Tracer(Mutex<TracerState>);

struct TracerState {
    tell: Box<dyn FnMut(TraceEvent) + Send>,
    /// Nothing before the node starts.
    node: Option<BotId>,
    now: Instant,
    wall: Wall,
    input: Option<Input>,
}

impl Tracer {
    /// Traces to this function, which is called inside the node's methods.
    #[must_use]
    pub fn new(tell: impl FnMut(TraceEvent) + Send + 'static) -> Self {
        let (tell, wall) = (Box::new(tell), Wall::default());
        Self(Mutex::new(TracerState {
            tell,
            node: None,
            now: Instant::ZERO,
            wall,
            input: None,
        }))
    }

    fn lock(&self) -> MutexGuard<'_, TracerState> {
        // Nothing is left half done by a panic of the function.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TracerState {
    fn note(&mut self, kind: TraceKind, peer: Option<BotId>, span: Option<LinkId>, fields: Value) {
        let Some(node) = self.node else { return };
        let (t_mono, t_wall) = (self.now, self.wall.at(self.now));
        (self.tell)(TraceEvent {
            node,
            t_mono,
            t_wall,
            kind,
            peer,
            span,
            fields,
        });
    }
}

impl Monitor for Tracer {
    fn start(
        &self,
        node: BotId,
        now: Instant,
        config: &Config,
        _: Option<&[Record]>,
        providers: Providers,
    ) -> Providers {
        let mut shared = self.lock();
        (shared.node, shared.now) = (Some(node), now);
        shared.wall = Wall {
            told_at: now,
            told: config.wall,
        };
        shared.note(
            TraceKind::Started,
            None,
            None,
            json!({ "members": config.members.len() }),
        );
        providers
    }

    fn input(&self, now: Instant, input: &Input) {
        let mut shared = self.lock();
        shared.now = shared.now.max(now);
        shared.input = Some(input.clone());
        let (kind, link, fields) = match input {
            Input::Dialled(link, binding) => (
                TraceKind::Dialled,
                Some(*link),
                json!({ "bound": *binding != Binding::None }),
            ),
            Input::Bytes(link, bytes) => (
                TraceKind::BytesIn,
                Some(*link),
                json!({ "bytes": bytes.len() }),
            ),
            Input::Persisted(id) => (TraceKind::Persisted, None, json!({ "write": id.0 })),
            Input::ShutDown => (TraceKind::ShutDown, None, json!({})),
            Input::SetWallClock(wall) => {
                return shared.wall = Wall {
                    told_at: shared.now,
                    told: *wall,
                };
            }
            _ => return,
        };
        shared.note(kind, None, link, fields);
    }

    fn result(&self, result: Result<&dyn fmt::Debug, &dyn fmt::Display>) {
        let mut shared = self.lock();
        if let (Err(reason), Some(input)) = (result, &shared.input) {
            let name = format!("{input:?}")
                .chars()
                .take_while(|letter| letter.is_alphanumeric())
                .collect::<String>();
            shared.note(
                TraceKind::Refused,
                None,
                None,
                json!({ "input": name, "reason": reason.to_string() }),
            );
        }
    }

    fn output(&self, output: &Output) {
        if let Output::Do(action) = output
            && let Some((kind, peer, link, fields)) = told(action)
        {
            self.lock().note(kind, peer, link, fields);
        }
    }

    fn message(&self, link: LinkId, peer: Option<BotId>, way: MessageWay, message: &Bytes) {
        let kind = MessageKind::of(message);
        let mut fields = json!({ "message": kind.map(word), "bytes": message.len() });
        if kind == Some(MessageKind::Post)
            && let Ok(post) = Post::decode(message)
        {
            fields["origin"] = json!(post.id().origin);
            name_post(&mut fields, post.id());
        }
        let kind = if way == MessageWay::In {
            TraceKind::MessageIn
        } else {
            TraceKind::MessageOut
        };
        self.lock().note(kind, peer, Some(link), fields);
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracer").finish_non_exhaustive()
    }
}

/// A value without data, by its name.
fn word(value: impl fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
}

fn name_post(fields: &mut Value, id: PostId) {
    fields["boot"] = json!(id.boot);
    fields["post_seq"] = json!(id.seq);
}

type EventParts = (TraceKind, Option<BotId>, Option<LinkId>, Value);

/// What the host is told to do.
fn told(action: &Action) -> Option<EventParts> {
    Some(match action {
        Action::Dial { link, peer, .. } => (TraceKind::Dial, Some(*peer), Some(*link), json!({})),
        Action::Send { link, bytes } => (
            TraceKind::BytesOut,
            None,
            Some(*link),
            json!({ "bytes": bytes.len() }),
        ),
        Action::PauseReading { link } => (TraceKind::Pause, None, Some(*link), json!({})),
        Action::ResumeReading { link } => (TraceKind::Resume, None, Some(*link), json!({})),
        Action::Persist { id, record } => {
            let key = String::from_utf8_lossy(&record.key);
            (
                TraceKind::Persist,
                None,
                None,
                json!({ "write": id.0, "key": key, "bytes": record.value.len() }),
            )
        }
        Action::Notify(event) => return told_event(event),
        _ => return None,
    })
}

fn told_event(event: &Event) -> Option<EventParts> {
    Some(match event {
        Event::LinkUp {
            link,
            peer,
            side,
            suite,
            bound,
            ..
        } => {
            let fields = json!({ "side": word(side), "suite": suite.to_string(), "bound": bound });
            (TraceKind::LinkUp, Some(*peer), Some(*link), fields)
        }
        Event::Closed {
            link,
            peer,
            reason,
            retry_at,
        } => (
            TraceKind::Closed,
            *peer,
            Some(*link),
            json!({ "reason": reason.to_string(), "retry_at": retry_at }),
        ),
        Event::Published { id } => {
            let mut fields = json!({});
            name_post(&mut fields, *id);
            (TraceKind::Published, None, None, fields)
        }
        Event::Ready => (TraceKind::Ready, None, None, json!({})),
        Event::Data(event) => {
            let state = if let DataEvent::State(state) = &**event {
                Some(state.name())
            } else {
                None
            };
            (
                TraceKind::Data,
                None,
                None,
                json!({ "what": event.name(), "state": state }),
            )
        }
        Event::DamagedData { .. } => (TraceKind::Data, None, None, json!({ "what": "damaged" })),
        Event::Head(event) => (
            TraceKind::Head,
            Some(event.member()),
            None,
            json!({ "what": event.name() }),
        ),
        Event::Command(event) => (
            TraceKind::Command,
            event.peer(),
            None,
            json!({ "what": event.name() }),
        ),
        Event::Ledger(event) => {
            let height = event.height().map(|height| height.0);
            (
                TraceKind::Ledger,
                None,
                None,
                json!({ "what": event.name(), "height": height }),
            )
        }
        Event::Applied { applicant, .. } => (
            TraceKind::Ledger,
            Some(*applicant),
            None,
            json!({ "what": "applied" }),
        ),
        Event::Joining(state) => (
            TraceKind::Ledger,
            None,
            None,
            json!({ "what": "joining", "state": state.name() }),
        ),
        _ => return None,
    })
}
