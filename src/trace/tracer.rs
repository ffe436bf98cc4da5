//! The monitor that converts a node's inputs, outputs and messages into trace events.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use serde_json::{Value, json};

use super::{TraceEvent, TraceKind};
use crate::crypto::CryptoProviders;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::node::{Action, Config, Direction, Event, Input, Monitor, Output};
use crate::protocol::broadcast::{Post, PostId};
use crate::protocol::data::DataEvent;
use crate::protocol::link::ChannelBinding;
use crate::protocol::membership::MembershipEvent;
use crate::storage::StorageItem;
use crate::time::{Instant, WallClock};
use crate::wire::MessageKind;

/// A [`Monitor`] that passes a [`TraceEvent`] to a callback for everything that a node does. Use
/// one tracer per bot; it can be reused when that bot restarts.
pub struct Tracer(Mutex<TracerState>);

/// The mutable state of a [`Tracer`].
struct TracerState {
    sink: Box<dyn FnMut(TraceEvent) + Send>,
    /// The id of the traced bot, or `None` until the node has started.
    node: Option<BotId>,
    now: Instant,
    wall: WallClock,
    /// The input that the node is processing, kept so that a trace event can name the input if the
    /// node rejects it.
    input: Option<Input>,
}

impl Tracer {
    /// Creates a tracer that passes each event to `sink`, synchronously from within the node's
    /// methods.
    #[must_use]
    pub fn new(sink: impl FnMut(TraceEvent) + Send + 'static) -> Self {
        Self(Mutex::new(TracerState {
            sink: Box::new(sink),
            node: None,
            now: Instant::ZERO,
            wall: WallClock::default(),
            input: None,
        }))
    }

    fn lock(&self) -> MutexGuard<'_, TracerState> {
        // Poisoning is harmless here: a panic in the sink cannot leave the state inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TracerState {
    /// Timestamps a trace event and passes it to the tracer's callback.
    fn emit(&mut self, kind: TraceKind, peer: Option<BotId>, link: Option<LinkId>, fields: Value) {
        let Some(node) = self.node else { return };
        let (t_mono, t_wall) = (self.now, self.wall.at(self.now));
        (self.sink)(TraceEvent {
            node,
            t_mono,
            t_wall,
            kind,
            peer,
            link,
            fields,
        });
    }
}

impl Monitor for Tracer {
    fn on_start(
        &self,
        node: BotId,
        now: Instant,
        config: &Config,
        _: Option<&[StorageItem]>,
        providers: CryptoProviders,
    ) -> CryptoProviders {
        let mut state = self.lock();
        state.node = Some(node);
        state.now = now;
        state.wall = WallClock {
            sampled_at: now,
            sample: config.wall_clock,
        };
        state.emit(
            TraceKind::Started,
            None,
            None,
            json!({ "members": config.members.len() }),
        );
        providers
    }

    fn on_input(&self, now: Instant, input: &Input) {
        let mut state = self.lock();
        state.now = state.now.max(now);
        state.input = Some(input.clone());
        let (kind, link, fields) = match input {
            Input::Dialled(link, binding) => (
                TraceKind::Dialled,
                Some(*link),
                json!({ "channel_bound": *binding != ChannelBinding::None }),
            ),
            Input::Bytes(link, bytes) => (
                TraceKind::BytesIn,
                Some(*link),
                json!({ "bytes": bytes.len() }),
            ),
            Input::Persisted(id) => (TraceKind::Persisted, None, json!({ "write": id.0 })),
            Input::ShutDown => (TraceKind::ShutDown, None, json!({})),
            Input::SetWallClock(wall) => {
                state.wall = WallClock {
                    sampled_at: state.now,
                    sample: *wall,
                };
                return;
            }
            _ => return,
        };
        state.emit(kind, None, link, fields);
    }

    fn on_result(&self, result: Result<&dyn fmt::Debug, &dyn fmt::Display>) {
        let mut state = self.lock();
        if let (Err(reason), Some(input)) = (result, &state.input) {
            // Keep only the variant name, because the arguments may be private.
            let name = format!("{input:?}")
                .chars()
                .take_while(|character| character.is_alphanumeric())
                .collect::<String>();
            state.emit(
                TraceKind::Refused,
                None,
                None,
                json!({ "input": name, "reason": reason.to_string() }),
            );
        }
    }

    fn on_output(&self, output: &Output) {
        if let Output::Do(action) = output
            && let Some((kind, peer, link, fields)) = action_parts(action)
        {
            self.lock().emit(kind, peer, link, fields);
        }
    }

    fn on_message(&self, link: LinkId, peer: Option<BotId>, direction: Direction, message: &Bytes) {
        let kind = MessageKind::of(message);
        let mut fields = json!({ "message": kind.map(lowercase_name), "bytes": message.len() });
        if kind == Some(MessageKind::Post)
            && let Ok(post) = Post::decode(message)
        {
            fields["author"] = json!(post.id().author);
            add_post_id(&mut fields, post.id());
        }
        let kind = match direction {
            Direction::Inbound => TraceKind::MessageIn,
            Direction::Outbound => TraceKind::MessageOut,
        };
        self.lock().emit(kind, peer, Some(link), fields);
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracer").finish_non_exhaustive()
    }
}

/// Returns the name of a unit enum variant in lower case.
fn lowercase_name(value: impl fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
}

/// Adds the incarnation and sequence number of a post to an event's fields.
fn add_post_id(fields: &mut Value, id: PostId) {
    fields["incarnation"] = json!(id.incarnation);
    fields["post_seq"] = json!(id.seq);
}

/// The parts from which a trace event is built: its kind, the peer and link that it concerns, and
/// its JSON fields.
type EventParts = (TraceKind, Option<BotId>, Option<LinkId>, Value);

/// Converts an action that the node requests from its host into a trace event, or returns `None` if
/// such actions are not traced.
fn action_parts(action: &Action) -> Option<EventParts> {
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
        Action::Persist { id, item } => {
            let key = String::from_utf8_lossy(&item.key);
            (
                TraceKind::Persist,
                None,
                None,
                json!({ "write": id.0, "key": key, "bytes": item.value.len() }),
            )
        }
        Action::Notify(event) => return event_parts(event),
        _ => return None,
    })
}

/// Describes an application event as a trace event, or returns `None` if it is not traced.
fn event_parts(event: &Event) -> Option<EventParts> {
    Some(match event {
        Event::LinkUp {
            link,
            peer,
            side,
            suite,
            channel_bound,
            ..
        } => {
            let fields = json!({
                "side": lowercase_name(side),
                "suite": suite.to_string(),
                "channel_bound": channel_bound,
            });
            (TraceKind::LinkUp, Some(*peer), Some(*link), fields)
        }
        Event::LinkDown {
            link,
            peer,
            reason,
            retry_at,
        } => (
            TraceKind::LinkDown,
            *peer,
            Some(*link),
            json!({ "reason": reason.to_string(), "retry_at": retry_at }),
        ),
        Event::Published { id } => {
            let mut fields = json!({});
            add_post_id(&mut fields, *id);
            (TraceKind::Published, None, None, fields)
        }
        Event::PostGap { author, count } => (
            TraceKind::PostGap,
            Some(*author),
            None,
            json!({ "count": count }),
        ),
        Event::PublishReady => (TraceKind::PublishReady, None, None, json!({})),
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
                json!({ "event": event.name(), "state": state }),
            )
        }
        Event::StorageCorrupted { .. } => (
            TraceKind::Data,
            None,
            None,
            json!({ "event": "storage_corrupted" }),
        ),
        Event::Head(event) => (
            TraceKind::Head,
            Some(event.member()),
            None,
            json!({ "event": event.name() }),
        ),
        Event::Command(event) => (
            TraceKind::Command,
            event.peer(),
            None,
            json!({ "event": event.name() }),
        ),
        Event::Membership(event) => {
            let name = event.name();
            let (peer, fields) = match &**event {
                MembershipEvent::Committed(block) | MembershipEvent::CheckpointAdopted(block) => {
                    (None, json!({ "event": name, "height": block.height }))
                }
                MembershipEvent::JoinProgress(state) => {
                    (None, json!({ "event": name, "state": state.name() }))
                }
                MembershipEvent::MemberChanged { member, status, .. } => (
                    Some(*member),
                    json!({ "event": name, "state": status.map_or("removed", |status| status.name()) }),
                ),
                MembershipEvent::Decided(decision) => (
                    None,
                    json!({ "event": name, "state": decision.outcome.name() }),
                ),
                MembershipEvent::JoinRequested(request) => {
                    (Some(request.applicant), json!({ "event": name }))
                }
                MembershipEvent::Misbehaviour(evidence) => {
                    (Some(evidence.voter()), json!({ "event": name }))
                }
                _ => (None, json!({ "event": name })),
            };
            (TraceKind::Ledger, peer, None, fields)
        }
        _ => return None,
    })
}
