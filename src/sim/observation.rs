//! What the simulator sees of its bots: their requests, their actions, and what a [`Monitor`] sees.

use alloc::collections::VecDeque;
use std::sync::mpsc;

use bytes::Bytes;

use super::invariants::Violation;
use crate::api::{self, Error, Request, RequestId, Response};
use crate::identity::BotId;
use crate::node::{Direction, Event, LinkId, Monitor};
use crate::protocol::broadcast::Post;
use crate::protocol::data::DataMessage;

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
    /// A message about the shared data has arrived from this peer, or was queued for it.
    Data(LinkId, BotId, Direction, DataMessage),
    /// Durable items were destroyed, or replaced by older ones.
    StorageLost,
    /// The checker has rejected the previous observation.
    Violation(Violation),
}

/// The observations that are on their way from the [`Probe`]s to the checker, and from there to a
/// [`Sim`](super::Sim).
pub(super) struct ObservationQueues {
    probe_sink: mpsc::Sender<BotObservation>,
    from_probes: mpsc::Receiver<BotObservation>,
    /// `None` without a `Sim`. The hosts then keep a history instead.
    for_sim: Option<VecDeque<BotObservation>>,
}

impl ObservationQueues {
    pub(super) fn new() -> Self {
        let (probe_sink, from_probes) = mpsc::channel();
        Self {
            probe_sink,
            from_probes,
            for_sim: None,
        }
    }

    /// Returns a monitor for the node with the key `id` on the host of `bot`.
    pub(super) fn probe(&self, bot: usize, id: BotId) -> Probe {
        let sink = self.probe_sink.clone();
        Probe { bot, id, sink }
    }

    /// Removes the oldest observation that a probe has reported.
    pub(super) fn pop_probed(&self) -> Option<BotObservation> {
        self.from_probes.try_recv().ok()
    }

    /// Makes later observations wait for a `Sim`, instead of going into the hosts' histories.
    pub(super) fn attach_sim(&mut self) {
        self.for_sim = Some(VecDeque::new());
    }

    pub(super) fn has_sim(&self) -> bool {
        self.for_sim.is_some()
    }

    /// Returns the observations that wait for the `Sim` to process them, if one is attached.
    pub(super) fn sim_queue(&mut self) -> Option<&mut VecDeque<BotObservation>> {
        self.for_sim.as_mut()
    }
}

/// The monitor that the simulator attaches to every node.
#[derive(Debug)]
pub(super) struct Probe {
    bot: usize,
    id: BotId,
    sink: mpsc::Sender<BotObservation>,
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

    fn on_message(&self, link: LinkId, peer: Option<BotId>, direction: Direction, message: &Bytes) {
        if let (Some(peer), Ok(message)) = (peer, DataMessage::decode(message)) {
            return self.report(SimObservation::Data(link, peer, direction, message));
        }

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
