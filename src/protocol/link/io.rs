//! The inputs and actions of a [`Link`].

use alloc::collections::VecDeque;
use core::time::Duration;

use bytes::Bytes;

use super::{
    AuthenticatedPeer, CloseCode, CloseReason, Link, LinkKind, LinkStep, PeerError, State,
};
use crate::convention::{MAX_UNPOLLED, Output, UsageError};
use crate::identity::BotId;
use crate::time::Instant;

/// Something that has happened to a link. The host passes it to [`Link::handle`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LinkInput<'a> {
    /// These bytes were read from the stream. They must be in order, and may be split anywhere.
    Bytes(&'a [u8]),
    /// The stream has ended, or a read or write has failed. The link closes with
    /// [`CloseReason::Disconnected`], after the messages that it has already received.
    Disconnected,
    /// The deadline from [`Output::Idle`] has passed. An early or repeated timeout has no effect.
    Timeout,
}

/// What the host of a link must do. The enum is exhaustive because it must handle every case.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum LinkAction {
    /// Write these bytes to the stream. They precede all other pending actions.
    Send(Bytes),
    /// At the server: the client has proved its identity. Call [`Link::admit`] or [`Link::refuse`].
    ///
    /// [`Link::peer`] has the rest of what the client has sent.
    PeerAuthenticated {
        /// The client.
        peer: BotId,
        /// The kind of link that it asks for.
        kind: LinkKind,
    },
    /// At both ends: the handshake is complete, and the link carries messages.
    Open {
        /// The bot at the other end.
        peer: BotId,
        /// The kind of the link, which is the same at both ends.
        kind: LinkKind,
    },
    /// A message was received and decrypted.
    Message(Bytes),
    /// The link has closed. Close the stream once the earlier bytes are written. This is the last
    /// action, whichever end has closed.
    Closed(CloseReason),
}

/// The pending actions other than `Send`. They need no queue, because their order is fixed.
#[derive(Default)]
pub(super) struct Unpolled {
    /// `true` if the host has been asked whether to admit the client.
    pub(super) is_decision_requested: bool,
    pub(super) has_opened: bool,
    messages: VecDeque<Bytes>,
    pub(super) close_reason: Option<CloseReason>,
}

impl Link {
    /// Processes an input at once. [Poll](Self::poll) the link afterwards.
    ///
    /// A protocol violation by the peer closes the link. A closed link ignores its inputs.
    ///
    /// # Errors
    ///
    /// Returns [`UsageError::Busy`] for [`LinkInput::Bytes`], without consuming anything, if 65,536
    /// received messages have not been polled.
    pub fn handle(&mut self, now: Instant, input: LinkInput<'_>) -> Result<(), UsageError> {
        match input {
            LinkInput::Bytes(_) if self.cold.unpolled.messages.len() >= MAX_UNPOLLED => {
                return Err(UsageError::Busy);
            }
            LinkInput::Bytes(bytes) => self.read(now, bytes),
            LinkInput::Disconnected => {
                self.out.clear();
                self.close(now, CloseReason::Disconnected, Duration::ZERO);
            }
            LinkInput::Timeout => _ = self.handle_timeout(now),
        }
        Ok(())
    }

    /// Returns the next action, or [`Output::Idle`] with the next deadline if there is none.
    pub fn poll(&mut self) -> Output<LinkAction> {
        match self.next_action() {
            Some(action) => Output::Do(action),
            None => Output::Idle {
                wake_at: self.wake_at(),
            },
        }
    }

    /// Returns why the link has closed, unless that has been polled.
    pub(crate) fn close_reason(&self) -> Option<CloseReason> {
        self.cold.unpolled.close_reason
    }

    /// Processes all of `bytes`, and keeps the messages in them for the host to poll.
    fn read(&mut self, now: Instant, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            match self.step(now, &mut bytes) {
                LinkStep::Message(message) => self.cold.unpolled.messages.push_back(message),
                // The server now has to respond, and an honest client sends nothing until it has
                // that response (L-21). Further bytes are therefore a violation.
                LinkStep::ConnectReceived | LinkStep::PeerAuthenticated if !bytes.is_empty() => {
                    self.end(PeerError::BadFrame.into());
                }
                // Without pacing, the host is not asked whether to answer CONNECT.
                LinkStep::ConnectReceived if !self.config.is_paced => {
                    let answered = self.send_connect_ack();
                    invariant!(answered.is_ok(), "the link has no CONNECT to answer");
                }
                LinkStep::PeerAuthenticated => self.refuse_invalid_key(now),
                // The link has already recorded for `next_action` that it has opened or closed.
                _ => {}
            }
        }
    }

    /// Refuses the authenticated client unless its key has prime order (L-5).
    ///
    /// A key of mixed order can make valid signatures, but is not a valid [`BotId`] and cannot be a
    /// member's. The link refuses it by itself, so that the host never sees such an id.
    fn refuse_invalid_key(&mut self, now: Instant) {
        let is_valid = |id: BotId| BotId::from_bytes(*id.as_bytes()).is_ok();
        if !self.peer_id().is_some_and(is_valid) {
            let refused = self.refuse(now, CloseCode::UnknownMember, Duration::ZERO);
            invariant!(refused.is_ok(), "the link waits for no verdict");
        }
    }

    /// Returns the first pending action, in this fixed order: the bytes to send, the request for an
    /// admission decision, the opening, the received messages, and the close.
    fn next_action(&mut self) -> Option<LinkAction> {
        if !self.out.is_empty() {
            return Some(LinkAction::Send(self.take_output()));
        }

        let unpolled = &mut self.cold.unpolled;
        if let State::PeerAuthenticated(pending) = &self.state {
            // The link stays in this state until the host decides, but asks it only once.
            let AuthenticatedPeer { peer, kind, .. } = pending.authenticated;
            let was_requested = core::mem::replace(&mut unpolled.is_decision_requested, true);
            return (!was_requested).then_some(LinkAction::PeerAuthenticated { peer, kind });
        }

        if core::mem::take(&mut unpolled.has_opened)
            && let Some(AuthenticatedPeer { peer, kind, .. }) = self.cold.peer
        {
            return Some(LinkAction::Open { peer, kind });
        }
        if let Some(message) = unpolled.messages.pop_front() {
            return Some(LinkAction::Message(message));
        }
        unpolled.close_reason.take().map(LinkAction::Closed)
    }
}
