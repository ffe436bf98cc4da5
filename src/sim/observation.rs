//! What the simulator sees of its bots: their requests, their actions, and what a [`Monitor`] sees.

use std::sync::mpsc;

use bytes::Bytes;

use super::invariants::Violation;
use crate::api::{self, Error, Request, RequestId, Response};
use crate::identity::BotId;
use crate::node::{Direction, Event, LinkId, Monitor};
use crate::protocol::broadcast::Post;

/// An observation, with the index of its bot.
pub(super) type BotObservation = (usize, SimObservation);

/// Something that has happened on the host of an honest bot.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "each is consumed within one step"
)]
pub(super) enum SimObservation {
    /// The bot was asked to execute a request.
    Request(RequestId, Request),
    Response(RequestId, Result<Response, Error>),
    /// The bot has delivered an event to the subscription with this id.
    Delivery(RequestId, api::Event),
    /// The bot has stopped in an orderly way.
    Stopped,
    Protocol(Event),
    /// The bot has queued one of its own posts on a link.
    PostSent(Post),
    /// A post has arrived on a link. The bot has yet to validate it.
    PostReceived(Post),
    /// Durable items were destroyed, or replaced by older ones.
    StorageLost,
    /// The checker has rejected the previous observation.
    Violation(Violation),
}

/// The monitor that the simulator attaches to every node.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) bot: usize,
    pub(super) id: BotId,
    pub(super) sink: mpsc::Sender<(usize, SimObservation)>,
}

impl Probe {
    fn report(&self, observation: SimObservation) {
        // The receiver is gone only while the network is being dropped.
        let _ = self.sink.send((self.bot, observation));
    }
}

impl Monitor for Probe {
    fn on_event(&self, event: &Event) {
        self.report(SimObservation::Protocol(event.clone()));
    }

    fn on_message(&self, _: LinkId, _: Option<BotId>, direction: Direction, message: &Bytes) {
        let Ok(post) = Post::decode(message) else {
            return;
        };
        if direction == Direction::Inbound {
            self.report(SimObservation::PostReceived(post));
        } else if post.id().author == self.id {
            self.report(SimObservation::PostSent(post));
        }
    }
}
