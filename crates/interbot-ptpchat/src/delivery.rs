//! Store-and-forward delivery with hop-by-hop acknowledgements (PT-8 to PT-12).

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use interbot::Instant;
use interbot::macros::{debug, trace};
use serde_json::{Value, json};

use crate::ids::{ChatNode, Guid};
use crate::message::{
    MAX_MESSAGE_LEN, MAX_TTL, Message, Object, is_flood_verb, object, parse_base64, parse_node,
    to_base64,
};
use crate::{ChatTransport, MessageError, Ptpchat, PtpchatEvent};

/// Maximum number of queued messages from one neighbour, each counted once per 8 KiB. Further ones
/// are not acknowledged, which applies backpressure.
const MAX_FORWARDED_PER_NEIGHBOUR: usize = 32;
/// Maximum number of queued messages from all former neighbours together, counted likewise.
const MAX_FORWARDED_OF_FORMER_NEIGHBOURS: usize = 256;
/// After this many transmissions, the host must take them before more follow. Otherwise a full
/// queue of flooded messages would become a gigabyte of copies at once.
const MAX_TRANSMISSIONS_PER_CALL: usize = 512;
/// Maximum number of queued messages that this node originated, each counted once per 8 KiB.
const MAX_LOCAL_IN_FLIGHT: usize = 1_024;
/// Maximum number of recently seen messages that are remembered in order to drop duplicates.
const MAX_SEEN: usize = 4_096;
/// How many of the latest copies of this node's texts are remembered whatever their age, because a
/// node that was suspended reports a loss late.
const MIN_SENT_COPIES: usize = 4_096;
/// How long any further copies are remembered: a TTL for the text, one for its NACK, and a spare.
const SENT_COPY_LIFETIME: Duration = Duration::from_secs(3 * MAX_TTL as u64);
/// How long to wait for the next hop to acknowledge a message's first transmission. The timeout
/// doubles with each retransmission on the same route.
const INITIAL_ACK_TIMEOUT: Duration = Duration::from_millis(500);
/// How many times a message is sent to one next hop without acknowledgement before another route is
/// tried. The attempts take 3.5 s in total.
const ATTEMPTS_PER_ROUTE: u32 = 3;
/// How long a forwarded message is sure to keep its place in a full queue. This bridges a short
/// stall, and leaves the neighbour half of its 32 s to repeat a message that was refused meanwhile.
const STUCK_AFTER: Duration = Duration::from_secs(15);
/// How often a message without a route is retried.
const ROUTE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The key by which duplicate messages are detected: the originator's id and the message id. For a
/// message that this node only forwards, it also includes the previous hop and the TTL.
pub(super) type SeenMessage = (Guid, Guid, Option<(SocketAddr, u8)>);

/// A copy of one of this node's texts, whose loss may have to be reported.
pub(super) struct SentCopy {
    id: Guid,
    to: ChatNode,
    sent_at: Instant,
}

/// A message that the next hop has not acknowledged yet.
pub(super) struct InFlight {
    /// The queued message without its JSON body, which is kept serialised in `data` to save memory.
    message: Message,
    data: Box<str>,
    /// The neighbour from which the message arrived, or `None` if this node originated it. The
    /// message is never forwarded back to that neighbour.
    source: Option<SocketAddr>,
    /// The neighbour towards whose queue limit the message counts: its source or, for a NACK, the
    /// source of the undeliverable message. `None` stands for this node.
    charged_to: Option<SocketAddr>,
    /// The neighbours that have yet to acknowledge a flooded message.
    unacked: Vec<SocketAddr>,
    /// The neighbours to which the message has been sent. In a routing loop, any other's ACK is for
    /// an earlier pass of the same message.
    sent_to: BTreeSet<SocketAddr>,
    attempts: u32,
    queued_at: Instant,
    pub(super) due_at: Instant,
}

impl InFlight {
    /// Returns how many places of a queue the message takes: one for every 8 KiB.
    fn places(&self) -> usize {
        self.data.len().div_ceil(MAX_MESSAGE_LEN)
    }

    /// Rebuilds the complete queued message from its header and its serialised JSON body.
    pub(super) fn to_message(&self) -> Message {
        Message {
            data: serde_json::from_str(&self.data).unwrap_or_default(),
            ..self.message.clone()
        }
    }
}

impl Ptpchat {
    /// Signs a message and queues it for delivery to the node `to`, or for flooding if `to` is
    /// `None`. Returns the message id, or `None` if the queue is full.
    pub(super) fn send_signed(
        &mut self,
        verb: &'static str,
        to: Option<ChatNode>,
        data: Object,
    ) -> Option<Guid> {
        let mut message = self.new_message(verb, to, MAX_TTL, data);
        if is_flood_verb(verb) {
            message.data.insert(
                "certificate".into(),
                to_base64(&self.keys.certificate.bytes).into(),
            );
        }
        self.keys.sign(&mut message);
        self.enqueue(message, None)
    }

    /// Queues a message for transmission to its next hop. `source` is the neighbour that it came
    /// from, or `None` if this node originated it. Returns the message id, or `None` if the queue
    /// is full.
    fn enqueue(&mut self, mut message: Message, source: Option<SocketAddr>) -> Option<Guid> {
        // PT-23: peers can trigger control messages, so half of the queue is reserved for texts.
        let max = if message.verb == "MESSAGE" {
            MAX_LOCAL_IN_FLIGHT
        } else {
            MAX_LOCAL_IN_FLIGHT / 2
        };
        if source.is_none() && self.count_in_flight(source) >= max {
            debug!("dropping a local message because the send queue is full");
            if message.verb == "MESSAGE" {
                return None;
            }

            // The oldest control message makes way. Otherwise responses that a stranger never
            // acknowledges would keep keys and announcements from being sent at all.
            let oldest = self
                .in_flight
                .iter()
                .position(|entry| entry.charged_to.is_none() && entry.message.verb != "MESSAGE")?;
            self.in_flight.remove(oldest);
        }

        let id = message.id;
        let queued_at = self.now.instant;
        let data = Value::Object(core::mem::take(&mut message.data)).to_string();
        let others = self
            .neighbours
            .keys()
            .copied()
            .filter(|address| message.to.is_none() && Some(*address) != source);
        let unacked = others.collect();

        self.in_flight.push(InFlight {
            message,
            data: data.into(),
            source,
            charged_to: source,
            unacked,
            sent_to: BTreeSet::new(),
            attempts: 0,
            queued_at,
            due_at: queued_at,
        });
        id
    }

    /// Returns the number of queued messages from a neighbour, or from this node if `source` is
    /// `None`, weighted by their size.
    fn count_in_flight(&self, source: Option<SocketAddr>) -> usize {
        self.in_flight
            .iter()
            .filter(|entry| entry.charged_to == source)
            .map(InFlight::places)
            .sum()
    }

    /// Drops the oldest messages of former neighbours that exceed their common limit (PT-23).
    /// Otherwise each new connection would add a full queue.
    pub(super) fn trim_queue_of_former_neighbours(&mut self) {
        let is_former = |address| !self.neighbours.contains_key(&address);
        let is_counted = |entry: &&InFlight| entry.charged_to.is_some_and(is_former);
        let places: usize = self
            .in_flight
            .iter()
            .filter(is_counted)
            .map(InFlight::places)
            .sum();

        let mut excess = places.saturating_sub(MAX_FORWARDED_OF_FORMER_NEIGHBOURS);
        self.in_flight.retain(|entry| {
            let is_dropped = excess > 0 && entry.charged_to.is_some_and(is_former);
            if is_dropped {
                excess = excess.saturating_sub(entry.places());
            }
            !is_dropped
        });
    }

    /// Handles a multi-hop (routed or flooded) message by delivering it locally or forwarding it.
    /// Acknowledges it to the previous hop, except after a temporary failure that a retransmission
    /// could overcome (PT-8).
    pub(super) fn handle_routed(
        &mut self,
        via: SocketAddr,
        mut message: Message,
    ) -> Result<(), MessageError> {
        let (from, id) = message.dedup_key()?;
        let is_broadcast = message.to.is_none();
        let is_for_me = message.to.as_ref() == Some(&self.local);
        // PT-11: a message that returns through a routing loop has another TTL. It is forwarded
        // again, so that it expires and causes a NACK.
        let transit = (!is_broadcast && !is_for_me).then_some((via, message.ttl));

        let mut result = Ok(true);
        // PT-11: a duplicate is acknowledged but not processed.
        let is_echo = from == self.local.id && transit.is_none();
        if is_echo || self.seen.contains(&(from, id, transit)) {
            trace!(%via, %id, "ignoring duplicate message");
        } else {
            if !is_for_me && self.count_in_flight(Some(via)) >= MAX_FORWARDED_PER_NEIGHBOUR {
                debug!(%via, %id, "dropping message because the forwarding queue is full");
                if let Some(to) = &message.to {
                    self.expire_stuck_message(via, to);
                }
                return Ok(());
            }

            if transit.is_none() {
                result = self.deliver(&message);
            }
            if is_for_me && result == Ok(false) {
                debug!(%via, %id, "withholding ACK: missing certificate, key or membership");
                return Ok(());
            }

            if result.is_ok() {
                self.mark_seen((from, id, transit));
                if !is_for_me {
                    message.ttl -= 1;
                    self.enqueue(message, Some(via));
                }
            }
        }

        // PT-8: the reference implementation expects no ACK for a flooded message.
        if !is_broadcast
            || self
                .neighbours
                .get(&via)
                .is_some_and(|neighbour| neighbour.relays)
        {
            self.send_to_neighbour(via, "ACK", json!({"msg_id": id.to_string()}));
        }
        result.map(|_| ())
    }

    /// Lets a neighbour's oldest stuck message expire, to make room for one to `recipient` (PT-8).
    ///
    /// A recipient that has not admitted the sender never acknowledges. Its messages would
    /// otherwise hold the neighbour's places for their whole TTL, and block all the others. Those
    /// for `recipient` itself stay, because the new one would be just as stuck. NACKs count too,
    /// because a stranger can cause ones that nobody acknowledges.
    fn expire_stuck_message(&mut self, source: SocketAddr, recipient: &ChatNode) {
        let now = self.now.instant;
        let is_stuck = |entry: &&mut InFlight| {
            entry.charged_to == Some(source)
                && entry.message.to.as_ref() != Some(recipient)
                && entry.message.ttl > 0
                && now.since(entry.queued_at) >= STUCK_AFTER
        };
        if let Some(entry) = self.in_flight.iter_mut().find(is_stuck) {
            entry.message.ttl = 0;
            entry.due_at = now;
        }
    }

    /// Adds a message to the duplicate filter, and evicts the oldest entry if it is full (PT-11).
    fn mark_seen(&mut self, key: SeenMessage) {
        self.seen.push_back(key);
        if self.seen.len() > MAX_SEEN {
            self.seen.pop_front();
        }
    }

    /// Processes a message for this node. Returns `Ok(false)` if it cannot be processed yet and
    /// must be retransmitted.
    fn deliver(&mut self, message: &Message) -> Result<bool, MessageError> {
        let from = message
            .from
            .as_ref()
            .ok_or(MessageError::InvalidField("node_id"))?;
        match message.verb {
            "RELAY" => return self.deliver_relayed(message),
            "NACK" => {
                let id = message
                    .acked_id()
                    .ok_or(MessageError::InvalidField("msg_id"))?;
                message.required_field("recipient_id", parse_node)?;
                self.report_undelivered(id);
            }
            "GETCERTIFICATE" => {
                let certificate = to_base64(&self.keys.certificate.bytes);
                let recipient = self.config.transport.format_node_id(from);
                let data = json!({"recipient_id": recipient, "certificate": certificate});
                let response =
                    self.new_message("CERTIFICATE", Some(from.clone()), MAX_TTL, object(data));
                self.enqueue(
                    Message {
                        id: message.id,
                        ..response
                    },
                    None,
                );
            }
            "CERTIFICATE" if self.certificates.contains_key(&from.id) => {
                self.store_certificate(from, message.required_field("certificate", parse_base64)?)?;
            }
            "CERTIFICATE" => {}
            _ => return self.handle_channel_message(from, message),
        }
        Ok(true)
    }

    /// Processes the message inside a RELAY, like [`deliver`](Self::deliver) (PT-12).
    fn deliver_relayed(&mut self, message: &Message) -> Result<bool, MessageError> {
        let inner = Message::from_json(
            message.required_field("message", |inner| inner.as_object().cloned())?,
            &self.local,
        )?;
        if inner.verb == "RELAY" || inner.to.as_ref() != Some(&self.local) {
            return Err(MessageError::InvalidField("message"));
        }

        // A new wrapper must not get an old message past the duplicate filter.
        let (from, id) = inner.dedup_key()?;
        if (from, id) != message.dedup_key()? && self.seen.contains(&(from, id, None)) {
            return Ok(true);
        }

        let is_processed = self.deliver(&inner)?;
        if is_processed {
            self.mark_seen((from, id, None));
        }
        Ok(is_processed)
    }

    /// Handles the next hop's acknowledgement of a queued message, after which that neighbour is
    /// responsible for delivering it.
    pub(super) fn handle_ack(&mut self, from: SocketAddr, id: Option<Guid>) {
        let is_acked = |entry: &InFlight| entry.message.id == id && entry.sent_to.contains(&from);
        let Some(index) = self.in_flight.iter().position(is_acked) else {
            return;
        };

        self.in_flight[index]
            .unacked
            .retain(|unacked| *unacked != from);
        if self.in_flight[index].unacked.is_empty() {
            let InFlight {
                message, source, ..
            } = self.in_flight.remove(index);
            if source.is_none()
                && message.verb == "MESSAGE"
                && let (Some(id), Some(to)) = (message.id, message.to)
            {
                self.notify(PtpchatEvent::Acked(to, id));
            }
        }
    }

    /// Transmits the queued messages that are due. If there are too many, the rest stay due.
    pub(super) fn transmit_due(&mut self) {
        let now = self.now.instant;
        let limit = self.outbox.len() + MAX_TRANSMISSIONS_PER_CALL;
        while self.outbox.len() < limit && self.in_flight.iter().any(|entry| entry.due_at <= now) {
            for mut entry in core::mem::take(&mut self.in_flight) {
                let must_wait = entry.due_at > now || self.outbox.len() >= limit;
                if must_wait || self.transmit(&mut entry) {
                    self.in_flight.push(entry);
                }
            }
        }
    }

    /// Transmits a queued message to its next hops. Returns `false` if it is to be removed from the
    /// queue.
    fn transmit(&mut self, entry: &mut InFlight) -> bool {
        let now = self.now.instant;
        // PT-10: each full second in the queue counts as one hop.
        let seconds = now.since(entry.queued_at).as_secs();
        let ttl =
            u8::try_from(seconds).map_or(0, |seconds| entry.message.ttl.saturating_sub(seconds));
        let mut message = Message {
            ttl,
            ..entry.to_message()
        };
        if ttl == 0 {
            debug!(verb = message.verb, id = ?message.id, "dropping expired message");
            self.handle_undeliverable(&message, entry.source);
            return false;
        }

        let mut next = entry.unacked.clone();
        if let Some(to) = &message.to {
            let mut routes: Vec<_> = self
                .routes_to(to)
                .filter(|(.., address)| Some(*address) != entry.source)
                .collect();
            routes.sort();
            let Some((hops, _, next_hop)) = routes
                .iter()
                .cycle()
                .nth((entry.attempts / ATTEMPTS_PER_ROUTE) as usize)
            else {
                // PT-9: a user should learn at once that a text cannot be delivered.
                let is_route_expected = entry.source.is_none() && now < self.routes_expected_until;
                if message.inner_verb() == "MESSAGE" && !is_route_expected {
                    debug!(id = ?message.id, "dropping chat message without a route");
                    self.handle_undeliverable(&message, entry.source);
                    return false;
                }
                entry.due_at = now + ROUTE_RETRY_INTERVAL;
                return true;
            };

            // PT-12: on UDP, only RELAY travels beyond a neighbour.
            if *hops > 0 && self.config.transport == ChatTransport::Udp && message.verb != "RELAY" {
                message.data =
                    object(json!({"message": message.to_json(ChatTransport::Udp), "delay": 0}));
                message.verb = "RELAY";
            }

            // The first dialect does not define RELAY, so the last hop removes it.
            if !self.neighbours[next_hop].relays
                && let Some(text) = message.relayed_text()
            {
                message = text;
            }
            next.push(*next_hop);
        }

        if let Some(delay) = message.data.get_mut("delay") {
            *delay = delay.as_u64().unwrap_or(0).saturating_add(seconds).into();
        }

        // PT-1: escapes, a complete header or a RELAY can take a message beyond the limits, and a
        // field in its data can replace one of its header.
        let json = message.encode(self.config.transport);
        let is_valid =
            || Message::decode(&json, &self.local).is_ok_and(|read| read.id == message.id);
        if entry.source.is_some() && !is_valid() {
            debug!(verb = message.verb, id = ?message.id, "dropping unforwardable message");
            self.handle_undeliverable(&message, entry.source);
            return false;
        }

        for address in next {
            self.send(address, &json);
            entry.sent_to.insert(address);
        }

        // Only relays acknowledge a flooded message.
        entry.unacked.retain(|address| {
            self.neighbours
                .get(address)
                .is_some_and(|neighbour| neighbour.relays)
        });
        entry.due_at = now + INITIAL_ACK_TIMEOUT * 2_u32.pow(entry.attempts % ATTEMPTS_PER_ROUTE);
        entry.attempts += 1;
        message.to.is_some() || (!entry.unacked.is_empty() && entry.attempts <= ATTEMPTS_PER_ROUTE)
    }

    /// Reports that a message has expired or has no route: by a NACK to its originator, or by an
    /// event if this node is the originator. An undeliverable NACK is not reported (PT-10).
    fn handle_undeliverable(&mut self, message: &Message, source: Option<SocketAddr>) {
        let (Some(id), Some(to)) = (message.id, message.to.clone()) else {
            return;
        };

        let from = message.from.clone();
        let verb = message.inner_verb();
        if from.as_ref() != Some(&self.local) && verb != "NACK" {
            let recipient = self.config.transport.format_node_id(&to);
            let data = json!({"msg_id": id.to_string(), "recipient_id": recipient});
            let mut nack = self.new_message("NACK", from, MAX_TTL, object(data));
            // PT-10: on UDP, a NACK travels under the id that it reports, so its ACK has that id.
            if self.config.transport == ChatTransport::Udp {
                nack.id = Some(id);
            }

            // PT-23: otherwise a neighbour could fill this node's own queue with NACKs.
            if self.enqueue(nack, None).is_some()
                && let Some(queued) = self.in_flight.last_mut()
            {
                queued.charged_to = source;
            }
        } else if verb == "MESSAGE" {
            self.report_undelivered(id);
        }
    }

    /// Remembers a copy of a text that this node has queued, and forgets outdated ones (PT-10).
    pub(super) fn remember_copy(&mut self, to: ChatNode, id: Guid) {
        let sent_at = self.now.instant;
        while self.sent_copies.len() >= MIN_SENT_COPIES
            && sent_at.since(self.sent_copies[0].sent_at) > SENT_COPY_LIFETIME
        {
            self.sent_copies.pop_front();
        }
        self.sent_copies.push_back(SentCopy { id, to, sent_at });
    }

    /// Emits [`PtpchatEvent::Undelivered`] for a chat message that this node sent, at most once.
    ///
    /// Retransmission can create several copies of a text, each of which may cause a NACK.
    fn report_undelivered(&mut self, id: Guid) {
        let index = self.sent_copies.iter().position(|copy| copy.id == id);
        if let Some(copy) = index.and_then(|index| self.sent_copies.remove(index)) {
            self.notify(PtpchatEvent::Undelivered(copy.to, id));
        }
    }
}
